//! The search for the copies that a mirror's source has made after the last checkpoint that the mirror has
//! copied (docs/design/copies.md#mirrored-queues). Without it, those records would be released again. For a
//! restored backup, the source is the cluster that was lost (docs/design/storage.md#restores).
//!
//! A survey reads the inherited records of the delay topic, and then the target from the time at which the
//! first pending one was due. A copy that it misses is only made again, so its memory and its work are
//! bounded.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::queue_headers::{DELAY_FORWARDED, DELAY_ORIGIN, DELAY_SOURCE};
use ottla_protocol::record::reader::{RecordReader, StoredRecord};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::checkpoint::{Checkpoint, Rank};
use super::committed::{UnreadableBatch, visit_committed};
use super::effects::Effect;
use super::record::{Identity, Origin, PendingRecord, source_tag};
use super::settings::Settings;

/// Estimated memory of an entry of [`Copies`], in bytes.
const ENTRY_SIZE: usize = 40;
/// Number of entries that any budget allows.
const ENTRIES_MIN: usize = 4_096;
/// Size in bytes of the target's records after which no more are read. All releases wait for the survey.
const TARGET_SIZE_MAX: usize = 1 << 30;

/// The copies that the source has made of inherited records.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The end of the inherited records.
    end: Offset,
    /// The offset of a record's last copy in the delay topic.
    forwarded: BTreeMap<Identity, Offset>,
    /// The timestamp of a record's copy in the target.
    released: BTreeMap<Identity, Timestamp>,
}

impl Copies {
    /// Returns `true` if a pending record of `partition` needs no further copy.
    pub fn contains(&self, partition: i32, rank: Rank, record: &PendingRecord) -> bool {
        if rank.offset >= self.end {
            return false;
        }

        // A record that was itself copied forward is in `forwarded` too, so only a later offset counts.
        let identity = record.identity(Origin { partition, offset: rank.offset });
        self.forwarded.get(&identity).is_some_and(|offset| *offset > rank.offset)
            || self.released.get(&identity).is_some_and(|timestamp| *timestamp >= rank.due)
    }

    fn count(&self) -> usize {
        self.forwarded.len() + self.released.len()
    }
}

/// A search in progress.
#[derive(Debug)]
pub(super) struct Survey {
    checkpoint: Checkpoint,
    /// The first offset at which a copy in the delay topic may have a pending original.
    forwarded_from: Offset,
    /// The prefix `PARTITION:` that the origins of this partition's records have.
    origin_prefix: String,
    /// The value of the header [`DELAY_SOURCE`] in the releases of this delay topic.
    source_tag: Bytes,
    /// The offsets of the delay topic that are not read yet.
    unread: Range<Offset>,
    /// The earliest time at which the source may have released a pending record.
    since: Option<Timestamp>,
    /// The target's partitions that are left. The last is being read.
    partitions: Vec<i32>,
    /// The offsets of that one which are not read yet, once they are looked up.
    target_unread: Option<Range<Offset>>,
    /// Size of the target's records that were read so far, in bytes.
    target_size: usize,
    /// Maximum number of entries in `copies`.
    entry_count_max: usize,
    pub copies: Copies,
}

impl Survey {
    /// Returns `None` if the `checkpoint` of the delay topic `topic` has no inherited records.
    pub fn new(topic: &str, checkpoint: &Checkpoint, settings: &Settings) -> Option<Self> {
        let inherited = checkpoint.inherited.clone()?;
        let target = &settings.target;
        let is_destination = |index: &i32| !target.has_same_partitions || *index == settings.partition;

        Some(Self {
            checkpoint: checkpoint.clone(),
            forwarded_from: inherited.start,
            origin_prefix: format!("{}:", settings.partition),
            source_tag: source_tag(topic),
            unread: checkpoint.start..inherited.end,
            since: None,
            partitions: (0..target.partition_count).filter(is_destination).collect(),
            target_unread: None,
            target_size: 0,
            entry_count_max: ENTRIES_MIN.max(settings.cache_size_max / ENTRY_SIZE),
            copies: Copies { end: inherited.end, ..Copies::default() },
        })
    }

    /// Returns the next lookup or read of `size` bytes, or `None` at the end of the survey.
    pub fn next_effect(&self, size: usize) -> Option<Effect> {
        if !self.unread.is_empty() {
            return Some(Effect::Read { offset: self.unread.start, size });
        }
        if self.target_size >= TARGET_SIZE_MAX || self.copies.count() >= self.entry_count_max {
            return None;
        }

        let partition = *self.partitions.last()?;
        Some(match &self.target_unread {
            None => Effect::SearchTarget { partition, since: self.since? },
            Some(unread) => Effect::ReadTarget { partition, offset: unread.start, size },
        })
    }

    /// Returns `true` once the delay topic is read.
    pub fn is_in_target(&self) -> bool {
        self.unread.is_empty()
    }

    /// Continues with the target's next partition.
    pub fn end_partition(&mut self) {
        self.partitions.pop();
        self.target_unread = None;
    }

    /// Handles the result of [`Effect::SearchTarget`].
    pub fn on_searched(&mut self, first: Option<Offset>) {
        match first {
            Some(first) => self.target_unread = Some(first..Offset(i64::MAX)),
            None => self.end_partition(),
        }
    }

    /// Handles the response to a read. Returns `false` if it had no batch, or `reader` is busy.
    pub fn on_read(&mut self, data: &PartitionData, reader: &RecordReader) -> Result<bool, UnreadableBatch> {
        // Until an offset of the target has been looked up, the reads are those of the delay topic.
        let Some(mut unread) = self.target_unread.clone() else {
            let unread = self.unread.clone();
            let read =
                visit_committed(data, reader, unread, usize::MAX, &mut |record| self.add_delayed(&record))?;
            self.unread.start = read.map_or(self.unread.start, |read| read.end);
            return Ok(read.is_some());
        };

        // The promotion has ended the source's transactions, so its records precede the first stable end.
        if data.last_stable_offset >= 0 {
            unread.end = unread.end.min(Offset(data.last_stable_offset));
        }
        let read = visit_committed(data, reader, unread.clone(), usize::MAX, &mut |record| {
            self.add_released(&record)
        })?;
        if let Some(read) = read {
            unread.start = read.end;
            self.target_size += read.size;
        }

        if unread.is_empty() {
            self.end_partition();
            return Ok(true);
        }
        self.target_unread = Some(unread);
        Ok(read.is_some())
    }

    /// Handles a record of the delay topic.
    fn add_delayed(&mut self, record: &StoredRecord<'_>) {
        // A pending record cannot have been released before it was due, nor before it was appended.
        let rank = self.checkpoint.rank_of(record);
        if rank.offset >= self.checkpoint.scanned_end || !self.checkpoint.has_passed(rank) {
            let earliest = rank.due.max(record.timestamp).max(Timestamp(0));
            self.since = Some(self.since.map_or(earliest, |since| since.min(earliest)));
        }

        if record.offset >= self.forwarded_from
            && let Some(identity) = self.identity_to_keep(record, DELAY_FORWARDED)
        {
            self.copies.forwarded.insert(identity, record.offset);
        }
    }

    /// Handles a record of the target, which counts only if it comes from this delay topic.
    fn add_released(&mut self, record: &StoredRecord<'_>) {
        let tag = record.headers.filter(|header| header.key == DELAY_SOURCE.as_bytes()).last();
        let is_own = match tag {
            Some(tag) => tag.value == Some(&self.source_tag[..]),
            None => !self.checkpoint.needs_source_tag,
        };

        if is_own && let Some(identity) = self.identity_to_keep(record, DELAY_ORIGIN) {
            self.copies.released.insert(identity, record.timestamp);
        }
    }

    /// Returns the identity of a copy whose header `origin_name` names this partition, if there is room for
    /// it.
    fn identity_to_keep(&self, copy: &StoredRecord<'_>, origin_name: &str) -> Option<Identity> {
        let origin = copy.headers.filter(|header| header.key == origin_name.as_bytes()).last()?.value?;
        if !origin.starts_with(self.origin_prefix.as_bytes()) || self.copies.count() >= self.entry_count_max {
            return None;
        }
        Some(PendingRecord::new(copy).identity_with(origin))
    }
}
