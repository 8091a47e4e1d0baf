//! The records of `__remote_log_metadata`, which are the states of the remote segments.
//!
//! Source: KIP-405; Kafka `RemoteLogMetadataSerde`, `RemoteLogMetadataTopicPartitioner`.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::key_hash::partition_for_key;
use ottla_protocol::message::{Message, decode_frame, encode_frame};
use ottla_protocol::messages::remote_log_segment_metadata_record::{
    self as add, RemoteLogSegmentMetadataRecord, SegmentLeaderEpochEntry,
};
use ottla_protocol::messages::remote_log_segment_metadata_update_record::{
    self as update, RemoteLogSegmentMetadataUpdateRecord,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId, Uuid};
use ottla_protocol::wire::{DecodeError, Reader, Writer};

use super::{RemotePartition, RemoteSegment};
use crate::leader_epochs::EpochEntry;

const ADD_TYPE: i16 = 0;
const UPDATE_TYPE: i16 = 1;

/// The state of a remote segment. It only ever advances. Source: Kafka `RemoteLogSegmentState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    /// Its objects may be incomplete.
    CopyStarted = 0,
    /// It is readable.
    CopyFinished = 1,
    /// Some of its objects may be gone.
    DeleteStarted = 2,
    /// It is gone.
    DeleteFinished = 3,
}

/// A record of `__remote_log_metadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentEvent {
    /// A new segment, in the state [`SegmentState::CopyStarted`].
    Add(Arc<RemoteSegment>),
    /// A later state of a segment.
    Update {
        /// The partition.
        partition: RemotePartition,
        /// The segment's id.
        id: Uuid,
        /// The new state.
        state: SegmentState,
        /// The replacement of the segment's custom metadata.
        custom_metadata: Option<Bytes>,
    },
}

/// An invalid record.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The bytes are malformed.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A field has an impossible value.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

/// Returns the partition of `__remote_log_metadata` that has the records of `id`. Panics unless `count`, the
/// number of its partitions, is positive.
#[must_use]
pub fn metadata_partition(id: PartitionId, count: i32) -> i32 {
    // This is Java's hash code of the two halves of the topic id and the partition, so that Kafka chooses the
    // same partition.
    let bits = id.topic_id.0.as_u128();
    let fold = |half: u64| (half ^ (half >> 32)) as i32;
    let parts = [fold(bits as u64), fold((bits >> 64) as u64), id.partition];
    let hash = parts.into_iter().fold(1_i32, |hash, part| hash.wrapping_mul(31).wrapping_add(part));
    partition_for_key(&hash.to_be_bytes(), count)
}

impl SegmentEvent {
    /// Creates the event that moves `segment` to `state`.
    #[must_use]
    pub fn new(segment: &Arc<RemoteSegment>, state: SegmentState) -> Self {
        if state == SegmentState::CopyStarted {
            return Self::Add(Arc::clone(segment));
        }
        let RemoteSegment { partition, id, custom_metadata, .. } = &**segment;
        Self::Update {
            partition: partition.clone(),
            id: *id,
            state,
            custom_metadata: custom_metadata.clone(),
        }
    }

    /// Returns the segment's partition and id, and its new state.
    #[must_use]
    pub fn target(&self) -> (&RemotePartition, Uuid, SegmentState) {
        match self {
            Self::Add(segment) => (&segment.partition, segment.id, SegmentState::CopyStarted),
            Self::Update { partition, id, state, .. } => (partition, *id, *state),
        }
    }

    /// Encodes the record's value. Its key is null.
    #[must_use]
    pub fn encode(&self, broker: BrokerId, now: Timestamp) -> Vec<u8> {
        let (partition, id, state) = self.target();
        let name = partition.topic.to_string();
        let PartitionId { topic_id, partition } = partition.id;

        let mut writer = Writer::new();
        match self {
            Self::Add(segment) => {
                let topic_id_partition = add::TopicIdPartitionEntry { name, id: topic_id.0, partition };
                let epoch = |entry: &EpochEntry| SegmentLeaderEpochEntry {
                    leader_epoch: entry.epoch.0,
                    offset: entry.start_offset.0,
                };
                encode_frame(&mut writer, ADD_TYPE, 0);
                RemoteLogSegmentMetadataRecord {
                    remote_log_segment_id: add::RemoteLogSegmentIdEntry { topic_id_partition, id },
                    start_offset: segment.start_offset.0,

                    // Kafka's record has the last offset, which is inclusive.
                    end_offset: segment.end_offset.0 - 1,
                    broker_id: broker.0,
                    max_timestamp_ms: segment.max_timestamp.0,
                    event_timestamp_ms: now.0,
                    segment_leader_epochs: segment.epochs.iter().map(epoch).collect(),
                    segment_size_in_bytes: segment.size.cast_signed(),
                    custom_metadata: segment.custom_metadata.clone(),
                    remote_log_segment_state: state as i8,
                    txn_index_empty: !segment.may_have_aborts,
                }
                .encode(&mut writer, 0);
            }
            Self::Update { custom_metadata, .. } => {
                let topic_id_partition = update::TopicIdPartitionEntry { name, id: topic_id.0, partition };
                encode_frame(&mut writer, UPDATE_TYPE, 0);
                RemoteLogSegmentMetadataUpdateRecord {
                    remote_log_segment_id: update::RemoteLogSegmentIdEntry { topic_id_partition, id },
                    broker_id: broker.0,
                    event_timestamp_ms: now.0,
                    custom_metadata: custom_metadata.clone(),
                    remote_log_segment_state: state as i8,
                }
                .encode(&mut writer, 0);
            }
        }
        writer.into_vec()
    }

    /// Decodes a record's value. Returns `None` for the other record types, which change no segment.
    pub fn decode(value: &[u8]) -> Result<Option<Self>, RecordError> {
        let mut reader = Reader::new(value);
        Ok(match decode_frame(&mut reader)? {
            (ADD_TYPE, version) => Some(Self::Add(Arc::new(segment(
                RemoteLogSegmentMetadataRecord::decode(&mut reader, version)?,
            )?))),
            (UPDATE_TYPE, version) => {
                let record = RemoteLogSegmentMetadataUpdateRecord::decode(&mut reader, version)?;
                let update::RemoteLogSegmentIdEntry { topic_id_partition: of, id } =
                    record.remote_log_segment_id;
                let state = match record.remote_log_segment_state {
                    1 => SegmentState::CopyFinished,
                    2 => SegmentState::DeleteStarted,
                    3 => SegmentState::DeleteFinished,
                    _ => return Err(RecordError::Invalid("state")),
                };
                let partition = partition(&of.name, of.id, of.partition);
                Some(Self::Update { partition, id, state, custom_metadata: record.custom_metadata })
            }
            _ => None,
        })
    }
}

fn partition(topic: &str, topic_id: Uuid, partition: i32) -> RemotePartition {
    RemotePartition { topic: topic.into(), id: PartitionId { topic_id: TopicId(topic_id), partition } }
}

fn segment(record: RemoteLogSegmentMetadataRecord) -> Result<RemoteSegment, RecordError> {
    let add::RemoteLogSegmentIdEntry { topic_id_partition: of, id } = record.remote_log_segment_id;
    let epochs = record.segment_leader_epochs.iter().map(|entry| (entry.leader_epoch, entry.offset));
    let (offsets, epochs) = checked_offsets((record.start_offset, record.end_offset), epochs)?;

    Ok(RemoteSegment {
        partition: partition(&of.name, of.id, of.partition),
        id,
        start_offset: offsets.start,
        end_offset: offsets.end,
        max_timestamp: Timestamp(record.max_timestamp_ms),
        size: record.segment_size_in_bytes.try_into().map_err(|_| RecordError::Invalid("size"))?,
        epochs,
        may_have_aborts: !record.txn_index_empty,
        custom_metadata: record.custom_metadata,
    })
}

/// Validates a segment's first and last offset and its leader epochs, which may be in any order.
pub(super) fn checked_offsets(
    (first, last): (i64, i64),
    epochs: impl Iterator<Item = (i32, i64)>,
) -> Result<(std::ops::Range<Offset>, Box<[EpochEntry]>), RecordError> {
    if first < 0 || last < first || last == i64::MAX {
        return Err(RecordError::Invalid("offsets"));
    }

    let entry = |(epoch, offset)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(offset) };
    let mut epochs: Box<[_]> = epochs.map(entry).collect();
    epochs.sort_by_key(|entry| entry.epoch);

    let has_records = epochs.first().is_some_and(|entry| entry.epoch.0 >= 0 && entry.start_offset.0 <= last);
    if !has_records || !epochs.is_sorted_by_key(|entry| entry.start_offset) {
        return Err(RecordError::Invalid("leader epochs"));
    }
    Ok((Offset(first)..Offset(last + 1), epochs))
}
