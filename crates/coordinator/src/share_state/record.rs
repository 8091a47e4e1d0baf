//! Encoding of the records of `__share_group_state`, in the versions that Kafka 4.3.1 writes.
//! Source: Kafka `ShareCoordinatorRecordHelpers`, `ShareCoordinatorRecordSerde`.

use ottla_protocol::message::{Message, StoredRecord};
use ottla_protocol::messages::share_snapshot_key::ShareSnapshotKey;
use ottla_protocol::messages::share_snapshot_value::{ShareSnapshotValue, StateBatch as SnapshotBatch};
use ottla_protocol::messages::share_update_key::ShareUpdateKey;
use ottla_protocol::messages::share_update_value::{ShareUpdateValue, StateBatch as UpdateBatch};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};
use ottla_protocol::wire::{DecodeError, Reader};

use super::interface::{SharePartitionKey, StateBatch};
use super::state::{Change, ShareState, Update};
use crate::host::Record;
use crate::record::record;

/// The error for a record that cannot be replayed. The partition must not be served without it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The key cannot be decoded.
    #[error("unreadable key of the record at offset {offset}: {source}")]
    Key {
        /// Log offset of the record.
        offset: Offset,
        /// The decoding error.
        source: DecodeError,
    },
    /// The value cannot be decoded.
    #[error("unreadable share state at offset {offset}: {source}")]
    Value {
        /// Log offset of the record.
        offset: Offset,
        /// The decoding error.
        source: DecodeError,
    },
}

/// Converts between the coordinator's batches and those of a message, which have the same fields.
macro_rules! batches {
    ($to:ident, $from:ident, $batch:ident) => {
        fn $to(batches: &[StateBatch]) -> Vec<$batch> {
            let batch = |batch: &StateBatch| $batch {
                first_offset: batch.first_offset.0,
                last_offset: batch.last_offset.0,
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            };
            batches.iter().map(batch).collect()
        }

        fn $from(batches: Vec<$batch>) -> Vec<StateBatch> {
            let batch = |batch: $batch| StateBatch {
                first_offset: Offset(batch.first_offset),
                last_offset: Offset(batch.last_offset),
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            };
            batches.into_iter().map(batch).collect()
        }
    };
}

batches!(to_snapshot, from_snapshot, SnapshotBatch);
batches!(to_update, from_update, UpdateBatch);

/// Encodes a change of the share partition `key`.
pub(super) fn to_record(key: &SharePartitionKey, change: &Change) -> Record {
    let group_id = key.group.to_string();
    let topic_id = key.topic_id.0;
    let partition = key.partition;

    match change {
        Change::Snapshot(state) => {
            let value = ShareSnapshotValue {
                snapshot_epoch: state.snapshot_epoch,
                state_epoch: state.state_epoch,
                leader_epoch: state.leader_epoch.0,
                start_offset: state.start_offset.0,
                delivery_complete_count: state.delivery_complete_count,
                create_timestamp: state.create_timestamp,
                write_timestamp: state.write_timestamp,
                state_batches: to_snapshot(&state.batches),
            };
            record(&ShareSnapshotKey { group_id, topic_id, partition }, Some(&value))
        }
        Change::Update(update) => {
            let value = ShareUpdateValue {
                snapshot_epoch: update.snapshot_epoch,
                leader_epoch: update.leader_epoch.0,
                start_offset: update.start_offset.0,
                delivery_complete_count: update.delivery_complete_count,
                state_batches: to_update(&update.batches),
            };
            record(&ShareUpdateKey { group_id, topic_id, partition }, Some(&value))
        }
        Change::Tombstone => {
            record(&ShareSnapshotKey { group_id, topic_id, partition }, None::<&ShareSnapshotValue>)
        }
    }
}

/// Decodes a record of the log. Returns `None` for an unknown type or version, and for the tombstone of an
/// update.
pub(super) fn decode(
    offset: Offset,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<(SharePartitionKey, Change)>, LoadError> {
    let key_error = |source| LoadError::Key { offset, source };
    let value_error = |source| LoadError::Value { offset, source };

    let mut reader = Reader::new(key);
    match reader.i16().map_err(key_error)? {
        ShareSnapshotKey::RECORD_TYPE => {
            let key = ShareSnapshotKey::decode(&mut reader, 0).map_err(key_error)?;
            let change = match value {
                None => Change::Tombstone,
                Some(value) => match decode_value::<ShareSnapshotValue>(value).map_err(value_error)? {
                    Some(value) => Change::Snapshot(state(value)),
                    None => return Ok(None),
                },
            };
            Ok(Some((partition_key(key.group_id, key.topic_id, key.partition), change)))
        }
        ShareUpdateKey::RECORD_TYPE => {
            let key = ShareUpdateKey::decode(&mut reader, 0).map_err(key_error)?;
            let value = value.map(decode_value::<ShareUpdateValue>).transpose().map_err(value_error)?;
            let Some(value) = value.flatten() else { return Ok(None) };

            let update = Update {
                snapshot_epoch: value.snapshot_epoch,
                leader_epoch: LeaderEpoch(value.leader_epoch),
                start_offset: Offset(value.start_offset),
                delivery_complete_count: value.delivery_complete_count,
                batches: from_update(value.state_batches),
            };
            let key = partition_key(key.group_id, key.topic_id, key.partition);
            Ok(Some((key, Change::Update(update))))
        }
        _ => Ok(None),
    }
}

fn partition_key(group: String, topic_id: ottla_protocol::types::Uuid, partition: i32) -> SharePartitionKey {
    SharePartitionKey { group: group.into(), topic_id: TopicId(topic_id), partition }
}

/// Decodes a value. Returns `None` for an unknown version.
fn decode_value<M: Message>(bytes: &[u8]) -> Result<Option<M>, DecodeError> {
    let mut reader = Reader::new(bytes).trusted();
    let version = reader.i16()?;
    if M::VERSIONS.contains(&version) { M::decode(&mut reader, version).map(Some) } else { Ok(None) }
}

fn state(value: ShareSnapshotValue) -> ShareState {
    ShareState {
        snapshot_epoch: value.snapshot_epoch,
        state_epoch: value.state_epoch,
        leader_epoch: LeaderEpoch(value.leader_epoch),
        start_offset: Offset(value.start_offset),
        delivery_complete_count: value.delivery_complete_count,
        batches: from_snapshot(value.state_batches),
        create_timestamp: value.create_timestamp,
        write_timestamp: value.write_timestamp,
        leader_epoch_max: LeaderEpoch(value.leader_epoch),
        state_epoch_max: value.state_epoch,
        updates: 0,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::{batches, records};

    use super::*;

    /// A segment of `__share_group_state` that Apache Kafka 4.3.1 wrote during the share group compatibility
    /// tests.
    const LOG: &[u8] = include_bytes!("../../tests/fixtures/share_group_state_4_3_1.log");

    #[test]
    fn kafka_records_round_trip_byte_for_byte() {
        let mut kinds = std::collections::BTreeSet::new();
        for batch in batches(LOG).map(Result::unwrap) {
            for record in records(batch.records_bytes(), batch.header().record_count).map(Result::unwrap) {
                let key = record.key.unwrap();
                let (partition, change) = decode(Offset::ZERO, key, record.value).unwrap().unwrap();
                let again = to_record(&partition, &change);
                assert_eq!((&*again.key, again.value.as_deref()), (key, record.value), "{change:?}");
                kinds.insert(key[..2].to_vec());
            }
        }
        assert_eq!(kinds.len(), 2, "snapshots and updates");
    }
}
