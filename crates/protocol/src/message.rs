//! The traits that all messages implement, and helpers shared by the generated code.

use std::ops::RangeInclusive;

use crate::api::ApiKey;
use crate::wire::{DecodeError, Reader, Writer};

/// A versioned message or stored record.
pub trait Message: Sized {
    /// Kafka's name for the message.
    const NAME: &'static str;
    /// The supported versions.
    const VERSIONS: RangeInclusive<i16>;
    /// The first version with compact lengths and tagged fields.
    const FLEXIBLE_FROM: Option<i16>;

    /// Decodes the message in `version` from `reader`. Unknown tagged fields are discarded, and fields that
    /// the version lacks get their default.
    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError>;

    /// Encodes the message in `version`, which must be supported. Fields that the version lacks are omitted.
    /// A null in a field that is not nullable in this version is written as empty.
    fn encode(&self, writer: &mut Writer, version: i16);

    /// Returns `true` if `version` has compact lengths and tagged fields.
    #[must_use]
    fn is_flexible(version: i16) -> bool {
        Self::FLEXIBLE_FROM.is_some_and(|from| version >= from)
    }

    /// Decodes a message that fills all of `bytes`, without the limits for untrusted requests.
    fn from_bytes(bytes: &[u8], version: i16) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes).trusted();
        let message = Self::decode(&mut reader, version)?;
        reader.finish()?;
        Ok(message)
    }

    /// Encodes the message in `version` into a new vector.
    #[must_use]
    fn to_vec(&self, version: i16) -> Vec<u8> {
        let mut writer = Writer::new();
        self.encode(&mut writer, version);
        writer.into_vec()
    }
}

/// The body of a request.
pub trait Request: Message {
    /// The API of the request.
    const API_KEY: ApiKey;
    /// Whether the newest version is hidden unless `unstable.api.versions.enable` is set.
    const IS_NEWEST_UNSTABLE: bool;
    /// The response type. A response uses the version of its request.
    type Response: Response;
}

/// The body of a response.
pub trait Response: Message {
    /// The API of the response.
    const API_KEY: ApiKey;

    /// Sets the time for which a quota throttles the client, in milliseconds. Does nothing if the response
    /// has no such field. Source: Kafka `AbstractResponse.maybeSetThrottleTimeMs`.
    fn set_throttle_time_ms(&mut self, throttle_time_ms: i32);
}

/// A record of an internal topic, or the key or value of one.
pub trait StoredRecord: Message {
    /// The type number, unique within the topic. The key and the value of a coordinator record share one
    /// number.
    const RECORD_TYPE: i16;
}

/// Checks `version` and selects the classic or flexible encoding. Every generated `decode` calls this first.
pub(crate) fn begin_decode<M: Message>(reader: &mut Reader<'_>, version: i16) -> Result<(), DecodeError> {
    if !M::VERSIONS.contains(&version) {
        return Err(DecodeError::UnsupportedVersion { message: M::NAME, version });
    }
    reader.set_flexible(M::is_flexible(version));
    Ok(())
}

/// Selects the classic or flexible encoding. Every generated `encode` calls this first.
pub(crate) fn begin_encode<M: Message>(writer: &mut Writer, version: i16) {
    debug_assert!(M::VERSIONS.contains(&version), "{} has no version {version}", M::NAME);
    writer.set_flexible(M::is_flexible(version));
}

/// Version of the frame around metadata and remote log metadata records.
const FRAME_VERSION: u32 = 1;

/// Decodes the frame of a metadata record and returns the record type and version. The body follows in
/// `reader`.
///
/// Source: Kafka `AbstractApiMessageSerde`.
pub fn decode_frame(reader: &mut Reader<'_>) -> Result<(i16, i16), DecodeError> {
    let position = reader.position();
    let frame_version = reader.unsigned_varint()?;
    if frame_version != FRAME_VERSION {
        return Err(DecodeError::UnsupportedVersion {
            message: "record frame",
            version: i16::try_from(frame_version).unwrap_or(i16::MAX),
        });
    }

    let number = reader.unsigned_varint()?;
    let record_type = i16::try_from(number).map_err(|_| DecodeError::UnknownType {
        position,
        number: i32::try_from(number).unwrap_or(i32::MAX),
    })?;

    let version = i16::try_from(reader.unsigned_varint()?).unwrap_or(i16::MAX);
    Ok((record_type, version))
}

/// Encodes the frame of a metadata record. The caller appends the body in `version`.
pub fn encode_frame(writer: &mut Writer, record_type: i16, version: i16) {
    writer.unsigned_varint(FRAME_VERSION);
    writer.unsigned_varint(record_type.cast_unsigned().into());
    writer.unsigned_varint(version.cast_unsigned().into());
}
