//! Frames of requests and responses.

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::{begin_request, decode_response_head, end_frame};
use ottla_protocol::messages::{Message, Request};
use ottla_protocol::wire::{DecodeError, Reader, Writer};

/// Bytes that are enough for most requests without records.
const USUAL_SIZE: usize = 256;

/// The whole frame of a request, whose body `write` writes. Errors: its size, if it does not fit the length field.
pub(super) fn encode(
    (api, version): (ApiKey, i16),
    correlation_id: i32,
    client_id: &str,
    write: impl FnOnce(&mut Writer),
) -> Result<Vec<u8>, usize> {
    let mut writer = Writer::from(Vec::with_capacity(USUAL_SIZE));
    let start = begin_request(&mut writer, api, version, correlation_id, Some(client_id));
    write(&mut writer);
    end_frame(&mut writer, start, 0).map_err(|too_long| too_long.0)?;
    Ok(writer.into_vec())
}

/// The bytes behind a response's header.
pub(super) fn response_body(frame: &Bytes, api: ApiKey, version: i16) -> Result<Bytes, DecodeError> {
    let mut reader = Reader::new(frame);
    decode_response_head(&mut reader, api, version)?;
    Ok(frame.slice(reader.position()..))
}

/// The body of a response frame, header checked off. Bytes after the body are ignored, as Kafka's clients do. A broker that
/// was connected to is trusted with as much memory as its honest answers need.
pub(super) fn decode_response<R: Request>(frame: &Bytes, version: i16) -> Result<R::Response, DecodeError> {
    let mut reader = Reader::shared(frame).trusted();
    decode_response_head(&mut reader, R::API_KEY, version)?;
    R::Response::decode(&mut reader, version)
}
