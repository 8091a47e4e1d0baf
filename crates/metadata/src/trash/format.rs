//! The stored form of a trash entry: Base64 text, split into config values.
//!
//! The value of the key `ottla.trash.2/3` is the second of three chunks. The decoded bytes are a version, the
//! entry's fields, its configs, and one PartitionRecord for each partition.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicId};
use ottla_protocol::wire::{Reader, Writer};

use super::TrashEntry;
use crate::image::{ConfigMap, TopicImage, partition_of_record};
use crate::snapshot::partition_record;

const KEY_PREFIX: &str = "ottla.trash.";
const VERSION: i8 = 0;
/// The version of PartitionRecord that has the directories and the eligible leader replicas.
const PARTITION_RECORD_VERSION: i16 = 2;
/// Bytes of an entry in one chunk. Their Base64 text fits a config value.
const CHUNK_SIZE: usize = 24_000;

/// Returns the keys and values that store `entry`.
pub(super) fn encode(entry: &TrashEntry) -> Vec<(String, String)> {
    let mut writer = Writer::new();
    writer.i8(VERSION);
    write_text(&mut writer, &entry.topic.name);
    write_text(&mut writer, &entry.principal);
    writer.i64(entry.deleted_at.0);
    writer.i64(entry.expires_at.0);
    writer.i64(entry.offset.0);

    write_count(&mut writer, entry.configs.len());
    for (key, value) in &entry.configs {
        write_text(&mut writer, key);
        write_text(&mut writer, value);
    }

    write_count(&mut writer, entry.topic.partitions.len());
    for (index, partition) in &entry.topic.partitions {
        let mut encoded = Writer::new();
        let record = MetadataRecord::from(partition_record(entry.topic.id, *index, partition));
        record.encode(&mut encoded, PARTITION_RECORD_VERSION);
        write_bytes(&mut writer, encoded.as_slice());
    }

    let chunks = writer.as_slice().chunks(CHUNK_SIZE);
    let count = chunks.len();
    (1..).zip(chunks).map(|(number, chunk)| (chunk_key(number, count), STANDARD.encode(chunk))).collect()
}

/// Returns the entry that `values` store, or `None` if a chunk is missing or invalid.
pub(super) fn decode(id: TopicId, values: &ConfigMap) -> Option<TrashEntry> {
    let bytes = join_chunks(values)?;
    let mut reader = Reader::new(&bytes);
    if reader.i8().ok()? != VERSION {
        return None;
    }

    let name = read_text(&mut reader)?.into();
    let principal = read_text(&mut reader)?.to_owned();
    let deleted_at = Timestamp(reader.i64().ok()?);
    let expires_at = Timestamp(reader.i64().ok()?);
    let offset = Offset(reader.i64().ok()?);

    let mut configs = ConfigMap::new();
    for _ in 0..reader.unsigned_varlong().ok()? {
        let key = read_text(&mut reader)?.into();
        configs.insert(key, read_text(&mut reader)?.into());
    }

    let mut topic = TopicImage { name, id, partitions: imbl::OrdMap::new() };
    for _ in 0..reader.unsigned_varlong().ok()? {
        let (MetadataRecord::Partition(record), _) = MetadataRecord::decode(read_bytes(&mut reader)?).ok()?
        else {
            return None;
        };
        topic.partitions.insert(record.partition_id, Arc::new(partition_of_record(&record).ok()?));
    }

    Some(TrashEntry { topic: Arc::new(topic), configs, principal, deleted_at, expires_at, offset })
}

fn join_chunks(values: &ConfigMap) -> Option<Vec<u8>> {
    // Each key contains the number of chunks, so no lookup succeeds until all are stored. For example, with
    // only `1/3` and `2/3` stored, the first lookup is for `1/2`.
    let count = values.len();
    let mut bytes = Vec::new();
    for number in 1..=count {
        let chunk = values.get(chunk_key(number, count).as_str())?;
        STANDARD.decode_vec(&**chunk, &mut bytes).ok()?;
    }
    Some(bytes)
}

fn chunk_key(number: usize, count: usize) -> String {
    format!("{KEY_PREFIX}{number}/{count}")
}

fn write_count(writer: &mut Writer, count: usize) {
    writer.unsigned_varlong(count as u64);
}

fn write_bytes(writer: &mut Writer, bytes: &[u8]) {
    write_count(writer, bytes.len());
    writer.raw(bytes);
}

fn write_text(writer: &mut Writer, text: &str) {
    write_bytes(writer, text.as_bytes());
}

fn read_bytes<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let size = usize::try_from(reader.unsigned_varlong().ok()?).ok()?;
    reader.raw(size).ok()
}

fn read_text<'a>(reader: &mut Reader<'a>) -> Option<&'a str> {
    str::from_utf8(read_bytes(reader)?).ok()
}
