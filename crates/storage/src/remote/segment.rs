//! The description of a remote segment, and the keys of its objects.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, Uuid};
use ottla_protocol::wire::{DecodeError, Reader};

use crate::leader_epochs::EpochEntry;

/// Key suffixes of a segment's objects.
pub(super) const LOG: &str = ".log";
pub(super) const INDEXES: &str = ".indexes";
pub(super) const MANIFEST: &str = ".rsm-manifest";

/// Tags in the custom metadata of Aiven's plug-in.
const PREFIX_TAG: u32 = 1;
const KEY_TAG: u32 = 2;

/// A partition with its topic's name. Source: Kafka `TopicIdPartition`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemotePartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id, and the partition's index.
    pub id: PartitionId,
}

/// One copy of a segment in the object store. Source: Kafka `RemoteLogSegmentMetadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    /// The partition.
    pub partition: RemotePartition,
    /// The id of the copy. Each leader uses new ones, so that none overwrites the objects of another.
    pub id: Uuid,
    /// The segment's base offset.
    pub start_offset: Offset,
    /// The offset after its last record. Kafka's records and the manifest have the last offset instead.
    pub end_offset: Offset,
    /// The largest timestamp of its records.
    pub max_timestamp: Timestamp,
    /// Size of its batches in bytes.
    pub size: u32,
    /// Its leader epochs in ascending order. Never empty.
    pub epochs: Box<[EpochEntry]>,
    /// `false` if it is known to have no abort markers.
    pub may_have_aborts: bool,
    /// The plug-in's own data, which may override the keys.
    pub custom_metadata: Option<Bytes>,
}

impl RemotePartition {
    /// Returns the directory of the partition's objects, with a final slash.
    #[must_use]
    pub fn dir(&self, prefix: &str) -> String {
        format!("{prefix}{}-{}/{}/", self.topic, self.id.topic_id, self.id.partition)
    }
}

impl RemoteSegment {
    /// Returns the leader epoch of the last record.
    #[must_use]
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epoch_ranges().last().map_or(LeaderEpoch::UNKNOWN, |(epoch, _)| epoch)
    }

    /// Returns the offsets of each leader epoch that has records in the segment, in ascending order.
    pub fn epoch_ranges(&self) -> impl Iterator<Item = (LeaderEpoch, Range<Offset>)> + '_ {
        let ends = self.epochs.iter().skip(1).map(|next| next.start_offset).chain([self.end_offset]);
        let range = |(entry, end): (&EpochEntry, Offset)| {
            (entry.epoch, entry.start_offset.max(self.start_offset)..end.min(self.end_offset))
        };
        self.epochs.iter().zip(ends).map(range).filter(|(_, range)| !range.is_empty())
    }

    /// Returns `true` if a batch has no leader epoch, or the one that the segment has at its offset. Below
    /// the log start offset at the time of the copy, only an upper bound is known.
    pub(super) fn allows_epoch_of(&self, header: &AnyHeader) -> bool {
        let AnyHeader::Current(header) = header else { return true };
        let count = self.epochs.partition_point(|entry| entry.start_offset <= header.base_offset);
        match count.checked_sub(1) {
            _ if header.leader_epoch == LeaderEpoch::UNKNOWN => true,
            Some(index) => header.leader_epoch == self.epochs[index].epoch,
            None => header.leader_epoch <= self.epochs[0].epoch,
        }
    }

    /// Returns the key of the segment's object with this suffix.
    pub(super) fn key(&self, prefix: &str, suffix: &str) -> String {
        let custom = self.custom_metadata.as_deref().and_then(|bytes| custom_key(bytes).ok());
        let (custom_prefix, custom_key) = custom.unwrap_or_default();
        let prefix = custom_prefix.as_deref().unwrap_or(prefix);
        match custom_key {
            Some(key) => format!("{prefix}{key}{suffix}"),
            None => format!("{}{:020}-{}{suffix}", self.partition.dir(prefix), self.start_offset.0, self.id),
        }
    }
}

/// Returns the key prefix and the key in custom metadata, which is a section of tagged fields.
fn custom_key(bytes: &[u8]) -> Result<(Option<String>, Option<String>), DecodeError> {
    let mut reader = Reader::new(bytes);
    let mut prefix = None;
    let mut key = None;
    for _ in 0..reader.unsigned_varint()? {
        let tag = reader.unsigned_varint()?;
        let size = reader.unsigned_varint()?;
        let mut field = Reader::new(reader.raw(size as usize)?);
        field.set_flexible(true);
        match tag {
            PREFIX_TAG => prefix = Some(field.string()?),
            KEY_TAG => key = Some(field.string()?),
            _ => {}
        }
    }
    Ok((prefix, key))
}
