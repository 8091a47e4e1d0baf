//! The lag of a group in one partition, and its progress over the samples.

use std::sync::Arc;

use ottla_metadata::image::TopicImage;
use ottla_protocol::types::PartitionId;
use ottla_reports::report::{LogRange, NextRecord};

use super::history::BLOCK_SAMPLES;

/// Maximum number of samples for which a timestamp is interpolated from an earlier lookup, when a sample has
/// more lookups than its limit.
const INTERPOLATED_SAMPLES_MAX: u32 = 60;

/// Number of samples without an offset after which the first record is looked up. A new member usually
/// commits sooner, which saves the lookup.
const UNCOMMITTED_LOOKUP_SAMPLES: u32 = 7;

/// Maximum number of samples between two commits of a group that commits often: 40 seconds by default.
const FREQUENT_COMMIT_SAMPLES_MAX: u32 = 8;

/// The state of a group's members in a sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Membership {
    Empty,
    /// A partition may have no owner, although the members subscribe to it.
    Rebalancing,
    Stable,
}

/// The position of a group in a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Position {
    /// The group has no offset.
    None,
    /// The coordinator that has the offset did not respond.
    Unknown,
    /// The committed offset or a share partition's start offset, and the number of records after it that a
    /// share group has completed.
    At(i64, u32),
}

impl Position {
    /// Converts a stored offset, which is negative if there is none.
    pub fn new(offset: i64, completed_count: u32) -> Self {
        if offset < 0 { Self::None } else { Self::At(offset, completed_count) }
    }

    pub fn offset(self) -> Option<i64> {
        if let Self::At(offset, _) = self { Some(offset) } else { None }
    }
}

/// The growth of a partition's offsets from one sample to the next, in offsets.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Movement {
    /// The advance of the group's position.
    pub consumed: u64,
    /// The advance of the log's end.
    pub produced: u64,
}

/// One partition of a group.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub topic: Arc<TopicImage>,
    pub index: i32,
    /// Index of the member to which it is assigned.
    pub owner: Option<u32>,
    pub position: Position,
    /// The offsets of the log, or `None` if the leader did not respond.
    pub range: Option<Arc<LogRange>>,
    pub progress: Progress,
}

/// The state that a partition keeps from sample to sample. Samples with an unknown lag do not count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    lookup: Option<Lookup>,
    /// Number of samples for which a lookup has been needed and not attempted.
    pub lookup_wait: u32,
    /// The number of completed offsets and the end offset in the last sample.
    last: Option<(i64, i64)>,
    /// Number of samples with lag since the position last moved, and the time of the first one.
    pub unmoved_samples: u32,
    pub unmoved_since: i64,
    /// Number of those samples in which the partition had an owner.
    pub stalled_samples: u32,
    /// Number of samples since an open transaction last held back all unread records.
    readable_samples: u32,
    /// Number of samples since the position last moved, or `None` if it has not moved yet.
    pub samples_since_commit: Option<u32>,
    /// Number of consecutive commits that came within [`FREQUENT_COMMIT_SAMPLES_MAX`] of the previous one.
    frequent_commit_count: u32,
    /// The longest recent run of unmoved samples that ended in a commit. It shrinks with each faster commit.
    pub commit_wait_samples: u32,
    /// `true` if the partition has had an owner or a commit since a stable group last left it unassigned. The
    /// members of a crash loop may be too brief for a sample to see them as owners.
    pub is_subscribed: bool,
    /// Number of samples in which the partition has had records and no offset, and the end offset in the
    /// first one.
    pub uncommitted_samples: u32,
    uncommitted_end: i64,
    /// Number of samples since the end offset last grew, or `None` if it has not grown yet.
    pub quiet_samples: Option<u32>,
    /// Number of consecutive samples in which the offset was below the log start offset.
    lost_samples: u32,
    /// Number of offsets that the last loss has deleted unread, and the number of samples since it ended.
    pub last_loss: Option<(u64, u32)>,
    /// An earlier end offset that the group has not reached yet, the lag at that time, and the number of
    /// samples since then.
    target_offset: i64,
    target_lag: u64,
    target_samples: u32,
    /// Number of samples that the group needed to reach the previous target.
    previous_target_samples: u32,
}

impl Progress {
    /// Returns the number of samples that the group needs to reach a new record. Unlike the age of a record,
    /// it does not depend on the timestamps that producers set.
    pub fn delay_samples(&self) -> u32 {
        self.target_samples.max(self.previous_target_samples)
    }

    /// Returns `true` if the group is known to commit more often than a stall lasts. One short period would
    /// not show that, because a consumer also commits when it gives up a partition.
    pub fn is_committed_often(&self) -> bool {
        self.frequent_commit_count >= 2
    }

    /// Counts a sample in which the position has moved.
    fn track_commit(&mut self) {
        self.commit_wait_samples = self.unmoved_samples.max(self.commit_wait_samples.saturating_mul(7) / 8);

        let is_frequent =
            self.samples_since_commit.is_some_and(|samples| samples <= FREQUENT_COMMIT_SAMPLES_MAX);
        self.frequent_commit_count =
            if is_frequent { self.frequent_commit_count.saturating_add(1) } else { 0 };
        self.samples_since_commit = Some(0);
        self.is_subscribed = true;
    }

    /// Counts a sample in which the offset is `lost_count` below the log start offset.
    ///
    /// A consumer that keeps up has read the deleted records, and commits within a block of samples. One that
    /// is far behind soon resets its offset, so two samples suffice for it. One would not: records may be
    /// committed and deleted between the reads of a sample.
    fn track_loss(&mut self, lost_count: u64) {
        self.lost_samples = if lost_count > 0 { self.lost_samples.saturating_add(1) } else { 0 };
        let samples_min = if self.delay_samples() >= BLOCK_SAMPLES { 2 } else { BLOCK_SAMPLES };
        self.last_loss = if self.lost_samples >= samples_min {
            Some((lost_count, 0))
        } else {
            self.last_loss.map(|(count, samples)| (count, samples.saturating_add(1)))
        };
    }
}

/// The cached first unread record.
#[derive(Clone, Copy, Debug)]
struct Lookup {
    /// The result applies to the offsets in `from..=to`. `to` is the record's offset, or else the log's end.
    from: i64,
    to: i64,
    /// The record's timestamp, or `None` if the log had no record for consumers.
    timestamp: Option<i64>,
    /// `true` if an open transaction preceded or contained the record, which may be aborted.
    is_unstable: bool,
    age_samples: u32,
}

impl Partition {
    pub fn new(topic: &Arc<TopicImage>, index: i32, position: Position) -> Self {
        let topic = Arc::clone(topic);
        Self { topic, index, owner: None, position, range: None, progress: Progress::default() }
    }

    pub fn id(&self) -> PartitionId {
        PartitionId { topic_id: self.topic.id, partition: self.index }
    }

    /// Returns the key by which the partitions of a group are sorted.
    pub fn key(&self) -> (&str, i32) {
        (&self.topic.name, self.index)
    }

    /// Returns the number of unread offsets. Deleted ones do not count, and neither do transaction markers
    /// and aborted records if no other record follows them.
    pub fn lag(&self) -> Option<u64> {
        let range = self.range.as_deref()?;
        let (offset, completed_count) = match self.position {
            // The completed records may be among the deleted ones.
            Position::At(offset, count) => {
                (offset.max(range.start), u64::from(count).saturating_sub(distance(offset, range.start)))
            }
            Position::None if range.start >= range.end => return Some(0),
            Position::None | Position::Unknown => return None,
        };

        // The lookup has found no record for consumers before the end, so only markers or aborted records
        // remain.
        if self.current_lookup().is_some_and(|lookup| lookup.to >= range.end) {
            return Some(0);
        }
        Some(distance(offset, range.end).saturating_sub(completed_count))
    }

    /// Returns the age of the first unread record at the time `now`, in milliseconds. It is 0 without lag.
    pub fn age_ms(&self, now: i64) -> Option<i64> {
        if self.lag()? == 0 {
            return Some(0);
        }

        let lookup = self.progress.lookup?;
        let age_ms = now.saturating_sub(lookup.timestamp.filter(|timestamp| *timestamp >= 0)?).max(0);
        if self.current_lookup().is_some() {
            return Some(age_ms);
        }

        // The lookup is for an earlier offset. Assume that the records since then were written at an even
        // rate: if half of them are still unread, the first unread one has half the age.
        let (offset, range) = self.first_unread()?;
        let unread_share = distance(offset, range.end) as f64 / distance(lookup.to, range.end).max(1) as f64;
        let is_recent = lookup.to <= offset && lookup.age_samples <= INTERPOLATED_SAMPLES_MAX;
        is_recent.then_some((age_ms as f64 * unread_share) as i64)
    }

    /// Returns `true` if the lag is known to include a record, and not only transaction markers.
    pub fn has_unread_record(&self) -> bool {
        // Apache Kafka does not report the next record. A lag of 1 is the marker of a finished transaction.
        let is_kafka = self.range.as_ref().is_some_and(|range| range.stable_end.is_none());
        self.lag()
            .is_some_and(|lag| if is_kafka { lag > 1 } else { lag > 0 && self.current_lookup().is_some() })
    }

    /// Returns the offset of the record that the group reads next, or `None` if there is none or it is
    /// unknown. Without a committed offset that is the first record of the log.
    pub fn next_record(&self) -> Option<i64> {
        let range = self.range.as_deref()?;
        let offset = match self.position {
            Position::At(offset, _) => offset.max(range.start),
            Position::None => range.start,
            Position::Unknown => return None,
        };
        Some(self.current_lookup().map_or(offset, |lookup| lookup.to)).filter(|next| *next < range.end)
    }

    /// Returns `true` if records have arrived while the partition had an owner and no offset.
    pub fn has_grown_uncommitted(&self) -> bool {
        self.range.as_ref().is_some_and(|range| range.end > self.progress.uncommitted_end)
    }

    /// Returns `true` if a consumer with `read_committed` has read everything before an open transaction.
    pub fn is_blocked_by_transaction(&self) -> bool {
        let stable_end = self
            .range
            .as_ref()
            .and_then(|range| range.stable_end.filter(|stable_end| *stable_end < range.end));
        stable_end.zip(self.current_lookup()).is_some_and(|(stable_end, lookup)| lookup.to >= stable_end)
    }

    /// Returns how many of the last `samples` samples came after an open transaction last blocked the group.
    pub fn readable_of(&self, samples: u32) -> u32 {
        samples.min(self.progress.readable_samples)
    }

    /// Returns the number of offsets that were deleted before the group read them.
    pub fn lost_count(&self) -> u64 {
        let (Some(offset), Some(range)) = (self.position.offset(), &self.range) else { return 0 };
        let lookup = self.progress.lookup.filter(|lookup| (lookup.from..=lookup.to).contains(&offset));
        let lost_count = distance(lookup.map_or(offset, |lookup| lookup.to), range.start);
        // A single offset that was never looked up is most likely the marker of the last transaction.
        if lost_count == 1 && lookup.is_none() { 0 } else { lost_count }
    }

    /// Returns `true` if the group has recently moved, and its lag is smaller than it was.
    pub fn is_catching_up(&self, recent_samples: u32) -> bool {
        self.progress.unmoved_samples < recent_samples && self.lag() < Some(self.progress.target_lag)
    }

    /// Returns the offset for which the leader must find the next record, if the cached one does not apply.
    pub fn needed_lookup(&self) -> Option<i64> {
        let (offset, range) = self.first_unread()?;
        let is_needed = offset < range.end && range.stable_end.is_some() && self.current_lookup().is_none();
        is_needed.then_some(offset)
    }

    /// Stores the leader's result for [`Self::needed_lookup`], which is `None` if no request was sent.
    pub fn set_lookup(&mut self, from: i64, result: Option<Option<&LogRange>>) {
        self.progress.lookup_wait =
            if result.is_some() { 0 } else { self.progress.lookup_wait.saturating_add(1) };

        let Some(range) = result.flatten() else { return };
        let (to, timestamp) = match range.next_record {
            Some(NextRecord::At { offset, timestamp }) => (offset, Some(timestamp)),
            Some(NextRecord::None) => (range.end, None),
            None => return,
        };
        let is_unstable = timestamp.is_some() && range.stable_end.is_some_and(|stable_end| stable_end <= to);
        self.progress.lookup = Some(Lookup { from, to, timestamp, is_unstable, age_samples: 0 });
    }

    /// Counts a sample. Returns the offsets that were consumed and produced since the last one.
    pub fn advance(&mut self, now: i64, membership: Membership) -> Movement {
        if let Some(lookup) = &mut self.progress.lookup {
            lookup.age_samples = lookup.age_samples.saturating_add(1);
        }
        self.track_uncommitted();

        self.progress.readable_samples = if self.is_blocked_by_transaction() {
            0
        } else {
            self.progress.readable_samples.saturating_add(1)
        };

        // In a group that is not stable, a missing owner does not show that the members have unsubscribed.
        if self.owner.is_some() || membership == Membership::Stable {
            self.progress.is_subscribed = self.owner.is_some();
        }

        // A sample with an unknown lag leaves the remaining counters as they are.
        let (Position::At(offset, completed_count), Some(range), Some(lag)) =
            (self.position, &self.range, self.lag())
        else {
            return Movement::default();
        };

        let position = offset.saturating_add(completed_count.into());
        let lost_count = self.lost_count();
        let count_if = |condition: bool, samples: u32| if condition { samples.saturating_add(1) } else { 0 };
        let progress = &mut self.progress;
        let (last_position, last_end) =
            progress.last.replace((position, range.end)).unwrap_or((position, range.end));
        let is_unmoved = lag > 0 && position == last_position;

        progress.samples_since_commit =
            progress.samples_since_commit.map(|samples| samples.saturating_add(1));
        if position != last_position {
            progress.track_commit();
        }

        progress.unmoved_samples = count_if(is_unmoved, progress.unmoved_samples);
        if progress.unmoved_samples <= 1 {
            progress.unmoved_since = now;
        }

        // During a rebalance a partition may have no owner, which must not end its stall.
        if self.owner.is_some() || membership != Membership::Rebalancing || !is_unmoved {
            progress.stalled_samples = count_if(is_unmoved && self.owner.is_some(), progress.stalled_samples);
        }

        let quiet_samples = progress.quiet_samples.map(|samples| samples.saturating_add(1));
        progress.quiet_samples = if range.end > last_end { Some(0) } else { quiet_samples };
        progress.track_loss(lost_count);

        // Measure the time that the group needs to reach an earlier end of the log. The current end becomes
        // the next target once the group has reached the old one, or if the log has been truncated below it.
        progress.target_samples = progress.target_samples.saturating_add(1);
        if lag == 0 || position >= progress.target_offset || range.end < progress.target_offset {
            progress.previous_target_samples = if lag == 0 { 0 } else { progress.target_samples };
            progress.target_offset = range.end;
            progress.target_lag = lag;
            progress.target_samples = 0;
        }

        Movement { consumed: distance(last_position, position), produced: distance(last_end, range.end) }
    }

    fn track_uncommitted(&mut self) {
        let Some(range) = self.range.as_deref() else { return };
        if self.position == Position::Unknown {
            return;
        }

        let progress = &mut self.progress;
        if progress.uncommitted_samples == 0 {
            progress.uncommitted_end = range.end;
        }
        let is_uncommitted = self.position == Position::None && range.start < range.end;
        progress.uncommitted_samples =
            if is_uncommitted { progress.uncommitted_samples.saturating_add(1) } else { 0 };
    }

    /// Returns the first offset that the group can still read, with the range of the log.
    fn first_unread(&self) -> Option<(i64, &LogRange)> {
        let range = self.range.as_deref()?;
        if self.position == Position::None && self.progress.uncommitted_samples > UNCOMMITTED_LOOKUP_SAMPLES {
            return Some((range.start, range));
        }
        Some((self.position.offset()?.max(range.start), range))
    }

    /// Returns the cached lookup if it applies to the current offset and log.
    fn current_lookup(&self) -> Option<Lookup> {
        let (offset, range) = self.first_unread()?;
        let lookup = self.progress.lookup?;

        // A record of an open transaction must be looked up again once the last stable offset has passed it,
        // because it may have been aborted. A lookup without a record is outdated once the log has grown.
        let has_changed = match lookup.timestamp {
            Some(_) => lookup.is_unstable && range.stable_end > Some(lookup.to),
            None => range.end > lookup.to,
        };
        ((lookup.from..=lookup.to).contains(&offset) && !has_changed).then_some(lookup)
    }
}

/// Returns the number of offsets in `from..to`.
fn distance(from: i64, to: i64) -> u64 {
    u64::try_from(to.saturating_sub(from)).unwrap_or(0)
}
