//! The durable state of a partition of a delay topic, which is stored as a group's committed offset.

use std::fmt::Write;
use std::ops::Range;

use ottla_protocol::record::queue_headers::due_time;
use ottla_protocol::record::reader::StoredRecord;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::refusals::Refusals;

/// The first word of the metadata.
const VERSION: &str = "delay1";
/// Maximum number of default delays, so that the metadata stays small. A further change applies once the
/// records of the oldest are released and the scheduler is started again.
const DEFAULTS_MAX: usize = 64;

/// Maximum number of earlier ranks, so that the metadata stays small. One is added when the clock is set
/// back, and replaces those that are not higher.
const EARLIER_RANKS_MAX: usize = 16;

/// A committed offset of the group of a delay topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredOffset {
    /// The committed offset, which is [`Checkpoint::start`] for a checkpoint.
    pub offset: Offset,
    /// The leader epoch that was committed with it.
    pub leader_epoch: LeaderEpoch,
    /// The metadata, which is empty if there is none.
    pub metadata: String,
}

/// The error for a committed offset that does not show which records were released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the committed offset of its group is not a checkpoint")]
pub struct UnreadableCheckpoint;

/// The position of a record in the order of release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub due: Timestamp,
    pub offset: Offset,
}

/// The set of released records: those before `start`, and those before `scanned_end` whose rank is at most
/// `released`, or at most one of the earlier ranks that cover them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The offset to commit. No pending record precedes it.
    pub start: Offset,
    /// The leader epoch to commit: that of the last scanned batch.
    pub leader_epoch: LeaderEpoch,
    /// The first offset that was not scanned. No record from here on is released.
    pub(super) scanned_end: Offset,
    /// The rank of the last released record.
    pub(super) released: Rank,
    /// Higher values that `released` had before a clock went back, each with the end of the offsets it
    /// covers.
    earlier_ranks: Vec<(Offset, Rank)>,
    /// The `ottla.delay.default.ms` from each offset on. A change must not alter the rank of a scanned
    /// record.
    defaults: Vec<(Offset, i64)>,
    /// The offsets that a mirror has copied after the scanned end of its source's checkpoint. The records
    /// before their end are *inherited*: the source may have copied them since. The first load sets that end.
    /// The records of a restored backup are inherited from the lost cluster in the same way.
    pub(super) inherited: Option<Range<Offset>>,
    /// `true` if the inherited records had a shared target, so that a copy without a tag proves nothing.
    pub(super) needs_source_tag: bool,
}

/// The records that another cluster may have released after a checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct Inheritance {
    /// Their end. The first load lowers it to that of the log.
    pub end: Offset,
    /// `true` unless that cluster's target is known to have no other delay topic.
    pub is_target_shared: bool,
}

impl Default for Checkpoint {
    /// Returns the checkpoint of a partition that has released nothing.
    fn default() -> Self {
        Self {
            start: Offset::ZERO,
            leader_epoch: LeaderEpoch::UNKNOWN,
            scanned_end: Offset::ZERO,
            released: Rank { due: Timestamp::NONE, offset: Offset::UNKNOWN },
            earlier_ranks: Vec::new(),
            defaults: Vec::new(),
            inherited: None,
            needs_source_tag: false,
        }
    }
}

impl Checkpoint {
    /// Returns the checkpoint from which a partition of the topic `topic_id` continues. It has released
    /// nothing if there is no offset, or only the checkpoint of a deleted topic with the same name.
    ///
    /// Errors: the offset is anything else, for example from a reset of the group or from a newer version.
    pub fn load(topic_id: TopicId, stored: Option<&StoredOffset>) -> Result<Self, UnreadableCheckpoint> {
        let Some(stored) = stored else { return Ok(Self::default()) };

        let owner = stored.metadata.split(' ').nth(1).and_then(|word| word.parse().ok());
        let owner = TopicId(owner.ok_or(UnreadableCheckpoint)?);
        let checkpoint = Self::parse(owner, stored.offset, stored.leader_epoch, &stored.metadata)
            .ok_or(UnreadableCheckpoint)?;
        Ok(if owner == topic_id { checkpoint } else { Self::default() })
    }

    /// Returns the offset to commit.
    #[must_use]
    pub fn to_stored(&self, topic_id: TopicId) -> StoredOffset {
        StoredOffset {
            offset: self.start,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata(topic_id),
        }
    }

    /// Parses a committed offset of the topic `topic_id`. Returns `None` if it is no evidence of a release: a
    /// reset of the group has committed it, or it belongs to a deleted topic with the same name.
    #[must_use]
    pub fn parse(
        topic_id: TopicId,
        start: Offset,
        leader_epoch: LeaderEpoch,
        metadata: &str,
    ) -> Option<Self> {
        // See `Self::metadata` for the format.
        let (head, tail) = metadata.strip_prefix(&format!("{VERSION} {topic_id}"))?.split_once(';')?;
        let (earlier, inherited) = tail.split_once(';').unwrap_or((tail, ""));
        let numbers = |text: &str| -> Option<Vec<i64>> {
            text.split_whitespace().map(|word| word.parse().ok()).collect()
        };

        let (inherited, needs_source_tag) = match numbers(inherited)?[..] {
            [] => (None, false),
            [first, end] => (Some(Offset(first)..Offset(end)), false),
            [first, end, 1] => (Some(Offset(first)..Offset(end)), true),
            _ => return None,
        };

        let head = numbers(head)?;
        let earlier = numbers(earlier)?;
        let [own_start, scanned_end, due, offset, defaults @ ..] = &head[..] else { return None };
        if !defaults.len().is_multiple_of(2) || !earlier.len().is_multiple_of(3) {
            return None;
        }

        // The metadata repeats the start, so an offset that was changed without it is detected.
        if *own_start != start.0 || start.0 > *scanned_end {
            return None;
        }

        let rank = |due, offset| Rank { due: Timestamp(due), offset: Offset(offset) };
        Some(Self {
            start,
            leader_epoch,
            scanned_end: Offset(*scanned_end),
            released: rank(*due, *offset),
            earlier_ranks: earlier
                .chunks_exact(3)
                .map(|triple| (Offset(triple[0]), rank(triple[1], triple[2])))
                .collect(),
            defaults: defaults.chunks_exact(2).map(|pair| (Offset(pair[0]), pair[1])).collect(),
            inherited,
            needs_source_tag,
        })
    }

    /// Returns the metadata to commit with [`Self::start`]. Braces mark repeated parts, and brackets optional
    /// ones. The final `1` stands for `needs_source_tag`.
    ///
    /// ```text
    /// delay1 TOPIC_ID START SCANNED_END DUE OFFSET {FROM DEFAULT_MS}; {END DUE OFFSET}[; FIRST END [1]]
    /// ```
    #[must_use]
    pub fn metadata(&self, topic_id: TopicId) -> String {
        let Self { start, scanned_end, released: Rank { due, offset }, .. } = self;
        let mut text = format!("{VERSION} {topic_id} {start} {scanned_end} {due} {offset}");
        for (from, default_ms) in &self.defaults {
            let _ = write!(text, " {from} {default_ms}");
        }

        text.push(';');
        for (end, Rank { due, offset }) in &self.earlier_ranks {
            let _ = write!(text, " {end} {due} {offset}");
        }

        if let Some(Range { start, end }) = &self.inherited {
            let _ = write!(text, "; {start} {end}");
            if self.needs_source_tag {
                text.push_str(" 1");
            }
        }
        text
    }

    /// Makes the next scheduler look for what another cluster has released after this checkpoint.
    pub fn inherit(&mut self, inheritance: Inheritance) {
        let inherited = self.inherited.get_or_insert(self.scanned_end..inheritance.end);
        inherited.end = inherited.end.max(inheritance.end);
        self.needs_source_tag |= inheritance.is_target_shared;
    }

    /// Returns the end of the offsets about which the checkpoint decides.
    #[must_use]
    pub const fn scanned_end(&self) -> Offset {
        self.scanned_end
    }

    /// Counts all records before `log_start` as released.
    pub fn skip_to(&mut self, log_start: Offset) {
        self.restrict(log_start, Offset(i64::MAX));
    }

    /// Returns `true` if a scanned record of this rank counts as released.
    pub(super) fn has_passed(&self, rank: Rank) -> bool {
        let is_covered = |(end, earlier): &(Offset, Rank)| rank.offset < *end && rank <= *earlier;
        rank <= self.released || self.earlier_ranks.iter().any(is_covered)
    }

    /// Lowers the released rank to `now` for the records from `first` on, so that a clock that was ahead does
    /// not make them early. All records before `first` must have been scanned.
    pub(super) fn go_back(&mut self, first: Offset, now: Timestamp) {
        // The current rank covers more offsets than every earlier one, and so replaces those that are not
        // higher.
        self.earlier_ranks.retain(|(_, rank)| *rank > self.released);
        if self.earlier_ranks.len() < EARLIER_RANKS_MAX {
            self.earlier_ranks.push((first, self.released));
            self.released = Rank { due: now, offset: Offset::UNKNOWN };
        }
    }

    /// Returns the rank of a record. One that preceded the topic's validation may have no valid due time, and
    /// is due at once.
    pub(super) fn rank_of(&self, record: &StoredRecord<'_>) -> Rank {
        let default = self.defaults.iter().rfind(|(from, _)| *from <= record.offset);
        let due =
            due_time(record.headers, record.timestamp, default.map_or(0, |(_, default_ms)| *default_ms));
        let due = due.unwrap_or(Timestamp(0));

        let backoff_ms = Refusals::of(record).backoff_ms();
        Rank { due: Timestamp(due.0.saturating_add(backoff_ms)), offset: record.offset }
    }

    /// Limits the checkpoint to the records that the log still has.
    pub(super) fn restrict(&mut self, log_start: Offset, epoch_end: Offset) {
        self.scanned_end = self.scanned_end.min(epoch_end).max(log_start);
        self.start = self.start.clamp(log_start, self.scanned_end);
        for (end, _) in &mut self.earlier_ranks {
            *end = self.scanned_end.min(*end);
        }
    }

    /// Sets the default delay of the records that are not scanned yet.
    pub(super) fn set_default(&mut self, default_ms: i64) {
        self.defaults.retain(|(from, _)| *from < self.scanned_end);
        if self.defaults.last().map_or(0, |(_, last)| *last) != default_ms
            && self.defaults.len() < DEFAULTS_MAX
        {
            self.defaults.push((self.scanned_end, default_ms));
        }
    }

    /// Moves the start and the scanned end forward, and drops the parts that concern only released records.
    pub(super) fn advance(&mut self, start: Offset, scanned_end: Offset, leader_epoch: LeaderEpoch) {
        assert!(start >= self.start, "the start of a delay checkpoint decreased: {} -> {start}", self.start);
        assert!(scanned_end >= self.scanned_end);
        debug_assert!(
            start <= scanned_end,
            "a checkpoint that starts after its scanned end cannot be parsed"
        );

        self.start = start;
        self.scanned_end = scanned_end;
        self.leader_epoch = leader_epoch;

        self.inherited.take_if(|inherited| inherited.end <= start);
        self.needs_source_tag &= self.inherited.is_some();
        self.earlier_ranks.retain(|(end, rank)| *end > start && *rank > self.released);

        // The last default that begins at or before `start` still applies to the records from there on.
        let passed = self.defaults.partition_point(|(from, _)| *from <= start);
        self.defaults.drain(..passed.saturating_sub(1));
    }
}
