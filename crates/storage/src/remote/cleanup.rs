//! Listing and deleting the objects of a partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId, Uuid};

use super::segment::{INDEXES, LOG, MANIFEST};
use super::{ObjectInfo, RemoteError, RemotePartition, RemoteSegment, RemoteStorage};
use crate::leader_epochs::EpochEntry;

/// Key suffix of the object that records a log start offset.
const LOG_START: &str = ".log-start";

/// The objects in the directory of a partition. Those with other names are left out, and never deleted.
#[derive(Debug, Default)]
pub struct ListedPartition {
    /// The segments that have any object, by start offset.
    pub segments: Vec<ListedSegment>,
    /// The recorded log start offsets, in ascending order.
    pub log_start_offsets: Vec<Offset>,
}

/// The objects of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedSegment {
    /// The segment's base offset.
    pub start_offset: Offset,
    /// The id of the copy.
    pub id: Uuid,
    /// Its keys without their suffixes.
    pub key_stem: String,
    /// The suffixes of its objects, with their dots.
    pub suffixes: Vec<String>,
}

/// A log start offset that a leader has recorded in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MarkedStart {
    /// The offset.
    pub offset: Offset,
    /// That leader's epoch; `None` if an older version has written the object.
    pub epoch: Option<LeaderEpoch>,
}

impl MarkedStart {
    /// Returns the offset below which it deletes the records of a log with these `epochs`. A later leader may
    /// have used the same offsets for other records, after an unclean election.
    #[must_use]
    pub fn applied_to(&self, epochs: &[EpochEntry]) -> Offset {
        let later = epochs.iter().find(|entry| self.epoch.is_some_and(|epoch| entry.epoch > epoch));
        later.map_or(self.offset, |entry| entry.start_offset.min(self.offset))
    }
}

impl ListedSegment {
    /// Returns `true` if the objects are the rest of an upload or of a deletion, and not of a complete
    /// segment.
    #[must_use]
    pub fn is_leftover(&self) -> bool {
        !self.has_manifest() || !self.suffixes.iter().any(|suffix| suffix == LOG || suffix == INDEXES)
    }

    /// Returns `true` if the segment has all three objects.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        [LOG, INDEXES, MANIFEST].iter().all(|wanted| self.suffixes.iter().any(|suffix| suffix == wanted))
    }

    /// Returns `true` if the segment has a manifest: its upload was completed, and its deletion has not
    /// begun.
    #[must_use]
    pub fn has_manifest(&self) -> bool {
        self.suffixes.iter().any(|suffix| suffix == MANIFEST)
    }
}

impl ListedPartition {
    fn new(dir: &str, objects: Vec<ObjectInfo>) -> Self {
        let mut segments = BTreeMap::<_, Vec<_>>::new();
        let mut log_start_offsets = Vec::new();
        for object in objects {
            // A name is `<20-digit offset>.log-start`, or `<20-digit offset>-<segment id>.<suffix>`.
            let Some((digits, rest)) =
                object.key.strip_prefix(dir).and_then(|name| name.split_at_checked(20))
            else {
                continue;
            };
            let Ok(offset) = digits.parse().map(Offset) else { continue };

            let segment = rest.strip_prefix('-').and_then(|rest| rest.split_at_checked(rest.find('.')?));
            if rest == LOG_START {
                log_start_offsets.push(offset);
            } else if let Some((id, suffix)) = segment
                && let Ok(id) = id.parse::<Uuid>()
            {
                segments.entry((offset, id)).or_default().push(suffix.to_owned());
            }
        }

        log_start_offsets.sort_unstable();
        let segment = |((start_offset, id), suffixes): ((Offset, Uuid), _)| ListedSegment {
            start_offset,
            id,
            key_stem: format!("{dir}{:020}-{id}", start_offset.0),
            suffixes,
        };
        Self { segments: segments.into_iter().map(segment).collect(), log_start_offsets }
    }
}

/// Returns the topic's name and the partition of a key without its prefix, or `None` if it has another form.
fn partition_of(key: &str) -> Option<(&str, PartitionId)> {
    let (topic, rest) = key.split_once('/')?;
    // The id has 22 characters, which may include hyphens.
    let (name, id) = topic.split_at_checked(topic.len().checked_sub(23)?)?;
    let topic_id = TopicId(id.strip_prefix('-')?.parse().ok()?);
    let partition = rest.split_once('/')?.0.parse().ok().filter(|index| *index >= 0)?;
    Some((name, PartitionId { topic_id, partition }))
}

impl RemoteStorage {
    /// Lists the objects of a partition.
    pub fn list(&self, partition: &RemotePartition) -> Result<ListedPartition, RemoteError> {
        let dir = partition.dir(&self.prefix);
        Ok(ListedPartition::new(&dir, self.store.list(&dir)?))
    }

    /// Lists the objects of all partitions, in the order of their topics' names.
    pub fn list_partitions(&self) -> Result<Vec<(RemotePartition, ListedPartition)>, RemoteError> {
        // The prefix of Aiven's plug-in need not end with a slash.
        let root = &self.prefix[..self.prefix.rfind('/').map_or(0, |slash| slash + 1)];
        let mut partitions = BTreeMap::<(Arc<str>, PartitionId), Vec<_>>::new();
        for object in self.store.list(root)? {
            if let Some((topic, id)) = object.key.strip_prefix(&self.prefix).and_then(partition_of) {
                partitions.entry((topic.into(), id)).or_default().push(object);
            }
        }

        let listed = partitions.into_iter().map(|((topic, id), objects)| {
            let partition = RemotePartition { topic, id };
            let listed = ListedPartition::new(&partition.dir(&self.prefix), objects);
            (partition, listed)
        });
        Ok(listed.collect())
    }

    /// Checks that the `.log` object of a segment exists, without downloading it.
    pub fn check_exists(&self, segment: &RemoteSegment) -> Result<(), RemoteError> {
        self.store.get(&segment.key(&self.prefix, LOG), Some(0..0)).map(drop)
    }

    /// Deletes the objects of segments.
    pub(super) fn delete_segments(&self, segments: &[Arc<RemoteSegment>]) -> Result<(), RemoteError> {
        self.delete_stems(&segments.iter().map(|segment| segment.key(&self.prefix, "")).collect::<Vec<_>>())
    }

    /// Deletes listed objects of a partition.
    pub(super) fn delete_listed(
        &self,
        partition: &RemotePartition,
        listed: &ListedPartition,
    ) -> Result<(), RemoteError> {
        self.delete_stems(
            &listed.segments.iter().map(|segment| segment.key_stem.clone()).collect::<Vec<_>>(),
        )?;
        self.delete_log_starts(partition, &listed.log_start_offsets)
    }

    /// Deletes the objects that record these log start offsets.
    pub fn delete_log_starts(
        &self,
        partition: &RemotePartition,
        offsets: &[Offset],
    ) -> Result<(), RemoteError> {
        let markers = offsets.iter().map(|offset| self.log_start_key(partition, *offset));
        self.store.delete(&markers.collect::<Vec<_>>())
    }

    /// Records a partition's log start offset for a restore and for later leaders, and removes the record of
    /// the `previous` one. `epoch` is the leader's.
    pub fn put_log_start(
        &self,
        partition: &RemotePartition,
        (epoch, offset): (LeaderEpoch, Offset),
        previous: Option<Offset>,
    ) -> Result<(), RemoteError> {
        self.store.put(&self.log_start_key(partition, offset), Bytes::from(epoch.0.to_string()))?;

        if let Some(previous) = previous
            && previous < offset
        {
            self.store.delete(&[self.log_start_key(partition, previous)])?;
        }
        Ok(())
    }

    /// Returns the highest log start offset of a listing, or the default if it has none.
    pub fn marked_start(
        &self,
        partition: &RemotePartition,
        listed: &ListedPartition,
    ) -> Result<MarkedStart, RemoteError> {
        let Some(&offset) = listed.log_start_offsets.last() else { return Ok(MarkedStart::default()) };
        let bytes = self.store.get(&self.log_start_key(partition, offset), None)?;
        Ok(MarkedStart { offset, epoch: String::from_utf8_lossy(&bytes).parse().ok().map(LeaderEpoch) })
    }

    /// Deletes all objects of the segments whose keys begin with `stems`. The manifests go first, so that a
    /// restore never finds one whose segment is partly deleted.
    pub(super) fn delete_stems(&self, stems: &[String]) -> Result<(), RemoteError> {
        let keys = |suffix: &'static str| stems.iter().map(move |stem| format!("{stem}{suffix}"));
        self.store.delete(&keys(MANIFEST).collect::<Vec<_>>())?;
        keys(LOG).try_for_each(|key| self.store.abort_upload(&key))?;
        self.store.delete(&keys(LOG).chain(keys(INDEXES)).collect::<Vec<_>>())
    }

    fn log_start_key(&self, partition: &RemotePartition, offset: Offset) -> String {
        format!("{}{:020}{LOG_START}", partition.dir(&self.prefix), offset.0)
    }
}
