//! The `ThrottleTimeMs` field of an encoded response.
//!
//! The broker sets the field after a handler has encoded its response, and a client's connection reads it
//! without knowing the response's type. Both functions take a response frame without its size field.
//!
//! Source: KIP-124, KIP-219.

use crate::api::ApiKey;
use crate::error::ErrorCode;
use crate::frame::decode_response_head;
use crate::messages::api_versions_response::ApiVersion;
use crate::messages::produce_response::TopicProduceResponse;
use crate::wire::Reader;

/// Size of the field in bytes.
const SIZE: usize = 4;

/// Returns the throttle time in milliseconds, or `None` if this version of the response has none or the frame
/// is malformed.
#[must_use]
pub fn read(frame: &[u8], api: ApiKey, version: i16) -> Option<i32> {
    let field = frame.get(position(frame, api, version)?..)?.first_chunk()?;
    Some(i32::from_be_bytes(*field))
}

/// Replaces the throttle time. Does nothing if this version of the response has none.
pub fn write(frame: &mut [u8], api: ApiKey, version: i16, throttle_time_ms: i32) {
    let field = position(frame, api, version).and_then(|start| frame.get_mut(start..)?.first_chunk_mut());
    if let Some(field) = field {
        *field = throttle_time_ms.to_be_bytes();
    }
}

/// Returns the byte position of the field in `frame`, or `None` if this version has no such field or the
/// frame is malformed.
fn position(frame: &[u8], api: ApiKey, version: i16) -> Option<usize> {
    if version < first_version(api)? {
        return None;
    }

    let mut reader = Reader::new(frame).trusted();
    decode_response_head(&mut reader, api, version).ok()?;
    reader.set_flexible(api.is_flexible(version));

    // In most responses the field is the first one of the body. In the others, the fields before it are
    // skipped.
    match api {
        ApiKey::Produce => drop(reader.array(version, TopicProduceResponse::decode).ok()?),
        ApiKey::ApiVersions => {
            // The response to an unknown version is encoded in version 0.
            if ErrorCode::from(reader.i16().ok()?) == ErrorCode::UNSUPPORTED_VERSION {
                return None;
            }
            reader.array(version, ApiVersion::decode).ok()?;
        }
        ApiKey::OffsetDelete => _ = reader.i16().ok()?,
        // The field is the last one. In a flexible version, one byte follows it: the count of tagged fields,
        // of which these responses have none.
        ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => {
            return frame.len().checked_sub(SIZE + usize::from(reader.is_flexible()));
        }
        _ => {}
    }

    Some(reader.position())
}

/// Returns the first version of a response that has the field, or `None` if no version has it.
fn first_version(api: ApiKey) -> Option<i16> {
    match api {
        ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::WriteTxnMarkers
        | ApiKey::Vote
        | ApiKey::BeginQuorumEpoch
        | ApiKey::EndQuorumEpoch
        | ApiKey::DescribeQuorum
        | ApiKey::Envelope
        | ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState
        | ApiKey::ReadShareGroupStateSummary => None,
        ApiKey::ApiVersions
        | ApiKey::FindCoordinator
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::SyncGroup
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups => Some(1),
        ApiKey::ListOffsets | ApiKey::JoinGroup => Some(2),
        ApiKey::Metadata | ApiKey::OffsetCommit | ApiKey::OffsetFetch => Some(3),
        // The others have it in every supported version. For example, Produce gained it in version 1, but its
        // oldest supported version is 3.
        _ => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{FRAME_LENGTH_SIZE, begin_response};
    use crate::fuzzing::{CATALOG, Random};
    use crate::messages::response::ResponseKind;
    use crate::wire::Writer;

    fn frame(response: &ResponseKind, version: i16) -> Vec<u8> {
        let mut writer = Writer::new();
        let _ = begin_response(&mut writer, response.api_key(), version, 7);
        response.encode(&mut writer, version);
        writer.into_vec().split_off(FRAME_LENGTH_SIZE)
    }

    #[test]
    fn field_is_found_in_every_version_of_every_response() {
        let mut random = Random::new(26);
        for api in ApiKey::ALL.iter().copied() {
            let name = format!("{}Response", api.name());
            let entry = CATALOG.iter().find(|entry| entry.name == name).unwrap();
            for version in entry.versions.clone().flat_map(|version| [version; 5]) {
                let body = (entry.random)(&mut random, version);
                let mut response =
                    ResponseKind::decode(api, &mut Reader::new(&body).trusted(), version).unwrap();
                if let ResponseKind::ApiVersions(response) = &mut response {
                    response.error_code = 0;
                }
                response.set_throttle_time_ms(0);
                let mut written = frame(&response, version);
                response.set_throttle_time_ms(0x0102_0304);
                let expected = frame(&response, version);
                let field = (written != expected).then_some(0x0102_0304);
                write(&mut written, api, version, 0x0102_0304);
                assert_eq!((read(&written, api, version), written), (field, expected), "{name} {version}");
            }
        }
    }

    #[test]
    fn truncated_response_and_rejected_api_versions_have_no_throttle_time() {
        assert_eq!(read(&[0, 0, 0, 7, 0, 0, 1], ApiKey::Heartbeat, 1), None);
        assert_eq!(read(&[0, 0, 0, 7, 0, 35, 1, 0, 0, 0, 9, 0], ApiKey::ApiVersions, 3), None);
    }
}
