//! Binary encoding of coordinator records.
//!
//! ```text
//!   key:    i16 record type,    body of the key in version 0
//!   value:  i16 value version,  body of the value           or null: a tombstone
//! ```
//! Source: Kafka `CoordinatorRecordSerde`.

use bytes::Bytes;
use ottla_metadata::inventory::CoordinatorKey;
use ottla_protocol::message::Message;
use ottla_protocol::wire::{DecodeError, Reader, Writer};

use crate::host::Record;

/// Builds a record with a value of version 0, or a tombstone for `None`.
pub(crate) fn record(key: &impl CoordinatorKey, value: Option<&impl Message>) -> Record {
    Record { key: encode_key(key), value: value.map(|value| encode_value(value, 0)) }
}

/// Like [`record`], with the record type of `K`. `key` is a message with the fields of `K`.
pub(crate) fn record_as<K: CoordinatorKey>(key: &impl Message, value: Option<&impl Message>) -> Record {
    Record { key: encode(K::RECORD_TYPE, key, 0), value: value.map(|value| encode_value(value, 0)) }
}

/// Encodes a key after its record type. The bound admits only keys that have a row in the inventory.
pub(crate) fn encode_key<K: CoordinatorKey>(key: &K) -> Bytes {
    encode(K::RECORD_TYPE, key, 0)
}

/// Encodes a value after its version.
pub(crate) fn encode_value(value: &impl Message, version: i16) -> Bytes {
    encode(version, value, version)
}

/// Encodes `message` after `prefix`, which is the record type of a key or the version of a value.
fn encode(prefix: i16, message: &impl Message, version: i16) -> Bytes {
    let mut writer = Writer::new();
    writer.i16(prefix);
    message.encode(&mut writer, version);
    writer.into_vec().into()
}

/// Decodes a value with its leading version. The size limits for requests do not apply, because every stored
/// record must load.
pub(crate) fn decode_value<M: Message>(bytes: &[u8]) -> Result<M, DecodeError> {
    let mut reader = Reader::new(bytes).trusted();
    let version = reader.i16()?;
    M::decode(&mut reader, version)
}

/// The part of a record that failed to decode.
pub(crate) enum Unreadable {
    Key(DecodeError),
    Value(DecodeError),
}

/// Decodes the part of a key after the record type.
pub(crate) fn read_key<K: Message>(reader: &mut Reader<'_>) -> Result<K, Unreadable> {
    K::decode(reader, 0).map_err(Unreadable::Key)
}

/// Decodes a value. Returns `None` for a tombstone.
pub(crate) fn read_value<V: Message>(value: Option<&[u8]>) -> Result<Option<V>, Unreadable> {
    value.map(decode_value).transpose().map_err(Unreadable::Value)
}
