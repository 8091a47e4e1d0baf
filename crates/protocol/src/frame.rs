//! Request and response framing: the length prefix and the headers that follow it.
//!
//! ```text
//! size i32 | header | body        size counts header and body
//! ```

use std::borrow::Cow;

use crate::api::ApiKey;
use crate::message::Message;
use crate::messages::request_header::RequestHeader;
use crate::messages::response_header::ResponseHeader;
use crate::wire::{DecodeError, Reader, Writer};

/// Size of the length prefix in bytes.
pub const FRAME_LENGTH_SIZE: usize = 4;
/// Minimum size of a request in bytes: API key, version, correlation id and a null client id.
pub const REQUEST_SIZE_MIN: usize = 10;

/// An invalid frame length. The broker closes the connection, as Kafka does (`NetworkReceive`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameLengthError {
    /// Too small to hold a header, or negative.
    #[error("frame of {0} bytes is too short for a header")]
    TooSmall(i32),
    /// Larger than the listener accepts.
    #[error("frame of {size} bytes is larger than {size_max}")]
    TooLarge {
        /// The declared size in bytes.
        size: i32,
        /// The maximum accepted size in bytes.
        size_max: usize,
    },
}

/// Decodes the length `prefix` of a request and returns the request's size in bytes. `size_max` is
/// `socket.request.max.bytes`.
pub fn request_size(prefix: [u8; FRAME_LENGTH_SIZE], size_max: usize) -> Result<usize, FrameLengthError> {
    let claimed = i32::from_be_bytes(prefix);
    let size = usize::try_from(claimed).map_err(|_| FrameLengthError::TooSmall(claimed))?;
    if size < REQUEST_SIZE_MIN {
        return Err(FrameLengthError::TooSmall(claimed));
    }
    if size > size_max {
        return Err(FrameLengthError::TooLarge { size: claimed, size_max });
    }
    Ok(size)
}

/// Zero-copy view of a request header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHead<'a> {
    /// The API, which determines the type of the body.
    pub api_key: ApiKey,
    /// Version of the body. Always a supported version, except for ApiVersions: see
    /// [`RequestHead::is_version_known`].
    pub api_version: i16,
    /// The id that the response must echo.
    pub correlation_id: i32,
    /// The client id, for quotas and logs.
    pub client_id: Option<Cow<'a, str>>,
    /// Byte position of the body in the frame.
    pub body_start: usize,
}

impl RequestHead<'_> {
    /// Returns `true` if the body can be decoded. The response to an ApiVersions request of an unknown
    /// version must use version 0 and contain `UNSUPPORTED_VERSION` and only the version range of ApiVersions
    /// itself (KIP-511).
    #[must_use]
    pub fn is_version_known(&self) -> bool {
        self.api_key.has_version(self.api_version)
    }
}

/// An invalid request header. The broker closes the connection, as Kafka does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestHeadError {
    /// The API key is unknown.
    #[error("api key {0} is unknown")]
    UnknownApi(i16),
    /// The API does not have this version.
    #[error("{api_key} has no version {version}")]
    UnsupportedVersion {
        /// The API key.
        api_key: ApiKey,
        /// The requested version.
        version: i16,
    },
    /// The header cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
}

/// Decodes the header at the start of `frame`, which excludes the length prefix. Allocates only for a client
/// id with malformed UTF-8. Skips up to [`TAGGED_FIELDS_MAX`](crate::wire::TAGGED_FIELDS_MAX) unknown tagged
/// fields.
///
/// Errors: the header is malformed, the API is unknown, or the version is unsupported (except for
/// ApiVersions).
pub fn decode_request_head(frame: &[u8]) -> Result<RequestHead<'_>, RequestHeadError> {
    let mut reader = Reader::new(frame);
    let key = reader.i16()?;
    let api_version = reader.i16()?;
    let correlation_id = reader.i32()?;

    // A client sends ApiVersions before it knows the broker's versions, so any version of it gets a response.
    let api_key = ApiKey::try_from(key).map_err(|unknown| RequestHeadError::UnknownApi(unknown.0))?;
    if !api_key.has_version(api_version) && api_key != ApiKey::ApiVersions {
        return Err(RequestHeadError::UnsupportedVersion { api_key, version: api_version });
    }

    // The client id has the classic encoding in every version of the header.
    let client_id = reader.classic_nullable_str()?;

    // An unknown version may have an unknown header, so nothing else of it is read (KAFKA-21160).
    if api_key.has_version(api_version) {
        reader.set_flexible(RequestHeader::is_flexible(api_key.request_header_version(api_version)));
        reader.skip_tagged_fields()?;
    }

    Ok(RequestHead { api_key, api_version, correlation_id, client_id, body_start: reader.position() })
}

/// Returns the API, the version and the body of a request frame, without decoding its client id. Returns
/// `None` if the header is truncated, or the API or the version is unknown.
#[must_use]
pub fn peek_request(frame: &[u8]) -> Option<(ApiKey, i16, &[u8])> {
    let mut reader = Reader::new(frame);
    let api_key = ApiKey::try_from(reader.i16().ok()?).ok()?;
    let version = reader.i16().ok()?;
    let _correlation_id = reader.i32().ok()?;
    if !api_key.has_version(version) {
        return None;
    }

    // A null client id has a negative size, and no bytes.
    let client_id_size = reader.i16().ok()?;
    reader.raw(usize::try_from(client_id_size).unwrap_or(0)).ok()?;

    reader.set_flexible(RequestHeader::is_flexible(api_key.request_header_version(version)));
    reader.skip_tagged_fields().ok()?;
    Some((api_key, version, reader.rest()))
}

/// Position of the length prefix of a frame that is being written.
#[derive(Clone, Copy, Debug)]
#[must_use = "a frame must be ended"]
pub struct FrameStart(usize);

/// Error for a frame whose size does not fit the length prefix (over 2 GiB).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("frame of {0} bytes exceeds the maximum frame size")]
pub struct FrameTooLong(pub usize);

/// Starts a request: reserves the length prefix and writes the header. The caller writes the body next.
pub fn begin_request(
    writer: &mut Writer,
    api_key: ApiKey,
    api_version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> FrameStart {
    let start = begin_frame(writer);
    writer.set_flexible(RequestHeader::is_flexible(api_key.request_header_version(api_version)));
    writer.i16(api_key.into());
    writer.i16(api_version);
    writer.i32(correlation_id);
    writer.classic_nullable_string(client_id);
    writer.no_tagged_fields();
    start
}

/// Starts a response: reserves the length prefix and writes the header. The caller writes the body next.
pub fn begin_response(
    writer: &mut Writer,
    api_key: ApiKey,
    api_version: i16,
    correlation_id: i32,
) -> FrameStart {
    let start = begin_frame(writer);
    ResponseHeader { correlation_id }.encode(writer, api_key.response_header_version(api_version));
    start
}

fn begin_frame(writer: &mut Writer) -> FrameStart {
    let start = FrameStart(writer.len());
    writer.i32(0);
    start
}

/// Finishes a frame by filling in its length. `out_of_line` is the number of bytes that belong to the frame
/// but are not in `writer`, such as spliced records.
///
/// Errors: the frame is longer than `i32::MAX` bytes.
pub fn end_frame(writer: &mut Writer, start: FrameStart, out_of_line: usize) -> Result<(), FrameTooLong> {
    let FrameStart(start) = start;
    let size = writer.len() - start - FRAME_LENGTH_SIZE + out_of_line;
    let length = i32::try_from(size).map_err(|_| FrameTooLong(size))?;
    writer.as_mut_slice()[start..start + FRAME_LENGTH_SIZE].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// Decodes a response header and returns the correlation id. The body follows in `reader`.
///
/// Errors: the header is malformed.
pub fn decode_response_head(
    reader: &mut Reader<'_>,
    api_key: ApiKey,
    api_version: i16,
) -> Result<i32, DecodeError> {
    let header = ResponseHeader::decode(reader, api_key.response_header_version(api_version))?;
    Ok(header.correlation_id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::TAGGED_FIELDS_MAX;

    #[test]
    fn request_size_must_be_within_bounds() {
        assert_eq!(request_size(100i32.to_be_bytes(), 100), Ok(100));
        assert_eq!(request_size(10i32.to_be_bytes(), 100), Ok(10));
        for length in [i32::MIN, -1, 0, 9] {
            assert_eq!(request_size(length.to_be_bytes(), 100), Err(FrameLengthError::TooSmall(length)));
        }
        for length in [101, i32::MAX] {
            let error = FrameLengthError::TooLarge { size: length, size_max: 100 };
            assert_eq!(request_size(length.to_be_bytes(), 100), Err(error));
        }
    }

    /// Builds a frame with correlation id 7 and client id "me", followed by `rest`.
    fn frame(key: i16, version: i16, rest: &[u8]) -> Vec<u8> {
        let mut frame = [key.to_be_bytes(), version.to_be_bytes()].concat();
        frame.extend([0, 0, 0, 7, 0, 2, b'm', b'e']);
        frame.extend(rest);
        frame
    }

    #[test]
    fn header_is_decoded_up_to_body() {
        let head = |api_key, api_version, body_start| RequestHead {
            api_key,
            api_version,
            correlation_id: 7,
            client_id: Some("me".into()),
            body_start,
        };
        assert_eq!(decode_request_head(&frame(0, 8, b"body")), Ok(head(ApiKey::Produce, 8, 12)));
        assert_eq!(decode_request_head(&frame(0, 9, b"\0body")), Ok(head(ApiKey::Produce, 9, 13)));
        // Two unknown tagged fields: 5 of size 3, 9 of size 0.
        let tagged = frame(0, 9, b"\x02\x05\x03abc\x09\x00body");
        assert_eq!(decode_request_head(&tagged), Ok(head(ApiKey::Produce, 9, 20)));
    }

    #[test]
    fn unknown_keys_and_versions_are_rejected_except_for_api_versions() {
        assert_eq!(decode_request_head(&frame(4, 0, &[])), Err(RequestHeadError::UnknownApi(4)));
        let error = RequestHeadError::UnsupportedVersion { api_key: ApiKey::Produce, version: 2 };
        assert_eq!(decode_request_head(&frame(0, 2, &[])), Err(error));
        for (version, rest) in [(6, &[0u8][..]), (i16::MAX, &[0]), (i16::MAX, b"\x7ffield"), (-1, &[])] {
            let frame = frame(18, version, rest);
            let head = decode_request_head(&frame).unwrap();
            assert_eq!((head.api_key, head.is_version_known()), (ApiKey::ApiVersions, false));
        }
    }

    #[test]
    fn forged_tagged_field_counts_are_rejected() {
        let count = TAGGED_FIELDS_MAX + 1;
        let mut many = vec![0x91, 0x4e];
        many.extend([0u8; 40_000]);
        assert_eq!(
            decode_request_head(&frame(18, 3, &many)),
            Err(DecodeError::TooManyTaggedFields { position: 12, count }.into())
        );
        let huge = frame(18, 3, &[0xff, 0xff, 0xff, 0xff, 0x0f]);
        let count = u32::MAX as usize;
        assert_eq!(
            decode_request_head(&huge),
            Err(DecodeError::TooManyTaggedFields { position: 12, count }.into())
        );
    }

    #[test]
    fn request_header_round_trips() {
        let mut writer = Writer::new();
        for version in [8, 9] {
            let from = writer.len();
            let start = begin_request(&mut writer, ApiKey::Produce, version, 7, Some("me"));
            writer.raw(b"body");
            end_frame(&mut writer, start, 0).unwrap();
            let (length, frame) = writer.as_slice()[from..].split_first_chunk().unwrap();
            assert_eq!(request_size(*length, 100), Ok(frame.len()));
            let head = decode_request_head(frame).unwrap();
            assert_eq!((head.api_version, head.client_id.as_deref()), (version, Some("me")));
            assert_eq!(&frame[head.body_start..], b"body");
        }
    }

    #[test]
    fn frame_length_includes_out_of_line_bytes() {
        let mut writer = Writer::new();
        let start = begin_response(&mut writer, ApiKey::Fetch, 12, 7);
        end_frame(&mut writer, start, 1000).unwrap();
        assert_eq!(writer.as_slice(), [0, 0, 3, 237, 0, 0, 0, 7, 0]);
        let mut reader = Reader::new(&writer.as_slice()[4..]);
        assert_eq!(decode_response_head(&mut reader, ApiKey::Fetch, 12), Ok(7));
        assert_eq!(end_frame(&mut writer, start, 1 << 31), Err(FrameTooLong((1 << 31) + 5)));
    }
}
