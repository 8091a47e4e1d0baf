//! The scheduler of one partition of a delay topic: it decides which records to read and to release
//! (docs/design/groups.md#delay-topics).
//!
//! ```text
//!  delay topic   │ block │   │ block │ block │ not scanned yet
//!                ▲ start                     ▲ scanned end
//!  cache         the pending records that are due first, up to a budget
//! ```
//!
//! A [`Releaser`] drives it, and commits each [`Release`] with its [`Checkpoint`] in one transaction. The
//! scheduler assumes that every release is committed, in order. If one is not, a new scheduler must start
//! from the committed checkpoint.
//!
//! Records are released in the order of their *ranks*: by due time, and then by offset. A record is *pending*
//! until it is released.
//!
//! Memory does not grow with the number of pending records. A block keeps only the lowest rank of its records
//! that are not cached, and is read again before that record is due.

mod checkpoint;
mod committed;
mod deletions;
mod effects;
mod record;
mod refusals;
mod releaser;
mod route;
mod settings;
mod survey;

use std::collections::BTreeMap;

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::Compression;
use ottla_protocol::record::queue_headers::{
    DELAY_FORWARDED, DELAY_ORIGIN, DELAY_REFUSALS, DELAYED_SIZE_MAX, DELIVER_AT, NUMBER_MAX, batch_size,
    needs_default_delay,
};
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use checkpoint::Rank;
pub use checkpoint::{Checkpoint, Inheritance, StoredOffset, UnreadableCheckpoint};
use committed::visit_committed;
pub use committed::{Stranded, UnreadableBatch};
pub use deletions::deletion_fence;
pub use effects::{Conditions, Effect, Input, LogRange, ProducerLimits, Status, Transaction, Write};
pub use record::RecordCopy;
use record::{Origin, PendingRecord};
use refusals::Refusals;
pub use releaser::Releaser;
pub use route::Blocker;
use route::{Route, route};
pub use settings::{Assignment, Settings, Target};
use survey::Copies;

/// Minimum time between two checkpoints that release nothing, in milliseconds.
const IDLE_CHECKPOINT_INTERVAL_MS: i64 = 10_000;

/// The records and the checkpoint of one transaction.
#[derive(Clone, Debug)]
pub struct Release {
    /// The records that are due, each with its partition of the target, in the order of their due times.
    pub due: Vec<(i32, RecordCopy)>,
    /// The records to append to the delay topic's own partition again.
    pub forwarded: Vec<RecordCopy>,
    /// Number of records in `forwarded` that are due, but which the target would reject.
    pub refused_count: usize,
    /// The estimated memory of the records in `due` and `forwarded`, in bytes.
    pub size: usize,
    /// The codec for the copies.
    pub compression: Compression,
    /// The checkpoint after the release. Once it is committed, the records before its start can be deleted.
    pub checkpoint: Checkpoint,
}

/// The pending records of a scheduler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Number of pending records, as far as the log is scanned.
    pub count: u64,
    /// The earliest due time, or `None` if no record waits for its release.
    pub next_due: Option<Timestamp>,
    /// The stranded ones, which `count` includes. They have no due time.
    pub stranded: Option<Stranded>,
    /// `true` if one of them waits for another attempt, because the target would have rejected it.
    pub has_refused_records: bool,
}

/// A range of records, which begins at its key in [`Scheduler::blocks`].
#[derive(Clone, Copy, Debug, Default)]
struct Block {
    /// The offset after the block's last record.
    end: Offset,
    /// The size of all its records in bytes, including the released ones, without compression.
    size: usize,
    /// Number of its records that are neither released nor held for the next release.
    pending_count: u64,
    /// The estimated memory of those records, in bytes.
    pending_size: usize,
    /// An upper bound of its due times.
    last_due: Timestamp,
    /// Invariant: exactly the block's pending records below this rank are cached. `None` if all are.
    uncached_from: Option<Rank>,
}

/// The pending record with the lowest rank that is not cached. No record after it may be released until its
/// block has been read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Uncached {
    rank: Rank,
    /// The first offset of its block.
    block_start: Offset,
}

/// The schedule of one partition of a delay topic.
#[derive(Debug)]
pub struct Scheduler {
    settings: Settings,
    /// The checkpoint of the last release.
    checkpoint: Checkpoint,
    /// The time of the last release.
    checkpoint_at: Timestamp,
    /// `true` if the next checkpoint must be committed even if it releases nothing.
    needs_checkpoint: bool,
    /// The first offset that was not read.
    position: Offset,
    /// The leader epoch of the batch before `position`.
    leader_epoch: LeaderEpoch,
    /// The last stable offset of the partition.
    stable_end: Offset,
    /// Contiguous blocks up to `position`.
    blocks: BTreeMap<Offset, Block>,
    /// The pending records that are due first.
    cache: BTreeMap<Rank, PendingRecord>,
    /// The estimated memory of `cache`, in bytes.
    cache_size: usize,
    /// The result of `first_uncached` that a read could not cache, because the record is too large.
    oversized: Option<Uncached>,
    /// Records that were scanned only after the checkpoint had passed their ranks. The next checkpoint counts
    /// them as released, so the next release must include them all.
    overdue: Vec<(Rank, PendingRecord)>,
    /// The pending records of blocks that were dropped. The next release must append them all again.
    forwarded: Vec<(Rank, PendingRecord)>,
    /// The estimated memory of `overdue` and `forwarded`, in bytes.
    held_size: usize,
    /// The stranded records before `position`. Invariant: no checkpoint starts after the first.
    stranded: Option<Stranded>,
    /// The highest rank of a scanned record that was refused before.
    last_refused: Option<Rank>,
    /// The partition of the target for the next record that may go to any.
    turn: i32,
    /// The copies that a mirror's source has made of pending records.
    source_copies: Copies,
    /// The codec of the last compressed batch that was scanned. Without it, the copies of a producer's
    /// records could take a thousand times the space that its quota allows.
    codec: Compression,
}

impl Scheduler {
    /// Creates a scheduler that continues from the committed `checkpoint`.
    ///
    /// `log_start` is the log start offset; earlier records were deleted by a command or after their release.
    /// `epoch_end` is the end offset of the checkpoint's leader epoch. If that is before the checkpoint, the
    /// log has lost records, and their offsets belong to new ones.
    #[must_use]
    pub fn new(mut checkpoint: Checkpoint, log_start: Offset, epoch_end: Offset, settings: Settings) -> Self {
        // If the log has lost records, the stored checkpoint covers offsets that new records will get. So the
        // shortened one must be committed, even if nothing is due.
        let needs_checkpoint = epoch_end < checkpoint.scanned_end;
        checkpoint.restrict(log_start, epoch_end);
        checkpoint.set_default(settings.default_ms);

        // The round robin starts at a varying partition of the target. Otherwise all partitions, and each new
        // leader, would begin with the same one.
        let seed = checkpoint.scanned_end.0.wrapping_add(settings.partition.into());
        let turn = seed.rem_euclid(settings.target.partition_count.into()) as i32;

        Self {
            settings,
            turn,
            position: checkpoint.start,
            leader_epoch: checkpoint.leader_epoch,
            stable_end: checkpoint.start,
            checkpoint,
            checkpoint_at: Timestamp::NONE,
            needs_checkpoint,
            blocks: BTreeMap::new(),
            cache: BTreeMap::new(),
            cache_size: 0,
            oversized: None,
            overdue: Vec::new(),
            forwarded: Vec::new(),
            held_size: 0,
            stranded: None,
            last_refused: None,
            source_copies: Copies::default(),
            codec: Compression::None,
        }
    }

    /// Applies changed settings, except for `default_ms`.
    pub fn set_settings(&mut self, settings: Settings, now: Timestamp) {
        self.settings = settings;
        self.evict(now);
    }

    /// Returns the estimated memory of the records, in bytes. Only large records bring it above the cache's
    /// budget plus two blocks.
    #[must_use]
    pub fn size(&self) -> usize {
        self.cache_size + self.held_size
    }

    /// Sets the partition's last stable offset.
    pub fn set_stable_end(&mut self, stable_end: Offset) {
        self.stable_end = stable_end;
    }

    /// Returns the first offset that the scheduler may still need. If the log starts later, a new scheduler
    /// must take over.
    #[must_use]
    pub fn first_needed(&self) -> Offset {
        let first = self.blocks.keys().next().copied().unwrap_or(self.position);
        self.stranded.map_or(first, |stranded| stranded.first.min(first))
    }

    /// Counts the pending records. O(blocks).
    #[must_use]
    pub fn backlog(&self) -> Backlog {
        let held_ranks = self.overdue.iter().chain(&self.forwarded).map(|(rank, _)| *rank);
        let held_count = (self.overdue.len() + self.forwarded.len()) as u64;
        let block_record_count: u64 = self.blocks.values().map(|block| block.pending_count).sum();
        let stranded_count = self.stranded.map_or(0, |stranded| stranded.count);

        let first_cached = self.cache.keys().next().copied();
        let first_uncached = self.first_uncached().map(|uncached| uncached.rank);
        let first = held_ranks.chain(first_cached).chain(first_uncached).min();

        Backlog {
            count: held_count + block_record_count + stranded_count,
            next_due: first.map(|rank| rank.due),
            stranded: self.stranded,
            has_refused_records: self.last_refused.is_some_and(|rank| !self.checkpoint.has_passed(rank)),
        }
    }

    /// Returns the offset to fetch from next, if a read is useful now.
    #[must_use]
    pub fn next_read(&self, now: Timestamp) -> Option<Offset> {
        // A scan and the copying of a block can add held records, which cannot be evicted. So both wait while
        // the held records fill a release.
        let can_hold_more = self.held_size < self.settings.block_size;
        let can_scan = can_hold_more && self.position < self.stable_end;
        if self.is_loading() {
            return can_scan.then_some(self.position);
        }

        // The most urgent read is that of a record which is due and precedes the cached ones, because the
        // next release waits for it.
        let uncached = self.first_uncached();
        if let Some(uncached) = uncached
            && uncached.rank.due <= now
            && self.cache.keys().next().is_none_or(|first_cached| uncached.rank <= *first_cached)
        {
            return Some(uncached.block_start);
        }

        if can_scan {
            return Some(self.position);
        }

        // Otherwise the cache is filled ahead of time, unless the last read could not cache this record.
        if let Some(uncached) = uncached
            && self.oversized != Some(uncached)
            && self.is_worth_caching(uncached.rank, now)
        {
            return Some(uncached.block_start);
        }

        if can_hold_more { self.block_to_forward(now) } else { None }
    }

    /// Handles the response to a `read_committed` fetch from `offset`, which [`Self::next_read`] has
    /// returned. Releases may have been taken since, but no other response. Returns `false` if it had no
    /// batch, or `reader` is busy. The reader's bound must be at most `DELAYED_BATCH_SIZE_MAX`.
    ///
    /// Errors: a batch cannot be read. The scheduler must then be dropped.
    pub fn on_read(
        &mut self,
        offset: Offset,
        data: &PartitionData,
        reader: &RecordReader,
        now: Timestamp,
    ) -> Result<bool, UnreadableBatch> {
        let has_read = if offset == self.position {
            self.scan(data, reader, now)?
        } else if let Some(block) = self.blocks.get(&offset) {
            self.reread(offset, *block, data, reader, now)?
        } else {
            // A release has dropped the block.
            true
        };

        self.drop_released_blocks();
        Ok(has_read)
    }

    /// Returns the time at which [`Self::take_release`] has work, unless a read comes first. It is
    /// [`Timestamp::NONE`], which precedes every time, if there is work at once.
    #[must_use]
    pub fn next_release(&self) -> Option<Timestamp> {
        if self.is_loading() || self.overdue_blocker().is_some() {
            return None;
        }
        if self.needs_checkpoint || !self.overdue.is_empty() || !self.forwarded.is_empty() {
            return Some(Timestamp::NONE);
        }

        let mut next = None;
        let limit = self.first_uncached().map(|uncached| uncached.rank);
        if let Some((rank, record)) = self.cache.first_key_value()
            && self.blocker_of(record).is_none()
            && limit.is_none_or(|limit| *rank < limit)
        {
            next = Some(rank.due);
        }

        // Records can be deleted only after a checkpoint has moved its start past them. So a checkpoint is
        // also committed without any release, but rarely.
        if self.first_needed() > self.checkpoint.start {
            let idle = Timestamp(self.checkpoint_at.0 + IDLE_CHECKPOINT_INTERVAL_MS);
            next = Some(next.map_or(idle, |due| due.min(idle)));
        }
        next
    }

    /// Returns the reason why the first record that is due cannot be released.
    #[must_use]
    pub fn blocker(&self, now: Timestamp) -> Option<Blocker> {
        let first = self.cache.first_key_value().filter(|(rank, _)| rank.due <= now);
        self.overdue_blocker().or_else(|| self.blocker_of(first?.1))
    }

    /// Returns the next transaction, if `now` allows a release and there is work.
    pub fn take_release(&mut self, now: CheckedTime) -> Option<Release> {
        let now = now.for_release()?;
        if self.next_release()? > now {
            return None;
        }

        // The overdue records come first. The checkpoint has already passed their ranks.
        let mut records = std::mem::take(&mut self.overdue);
        let mut size = std::mem::take(&mut self.held_size);
        records.sort_by_key(|(rank, _)| *rank);

        // The checkpoint has only one rank for all released records, so none may be skipped. The release ends
        // before the first record that is not cached, or that is blocked.
        let limit = self.first_uncached().map(|uncached| uncached.rank);
        while size < self.settings.block_size
            && let Some(first) = self.cache.first_entry()
            && first.key().due <= now
            && limit.is_none_or(|limit| *first.key() < limit)
            && route(first.get(), &self.settings, self.turn).is_ok()
        {
            let (rank, record) = first.remove_entry();
            assert!(rank > self.checkpoint.released, "a released record was cached");
            self.cache_size -= record.size();

            let block = self.block_of(rank.offset);
            block.pending_count -= 1;
            block.pending_size -= record.size();

            size += record.size();
            self.checkpoint.released = rank;
            records.push((rank, record));
        }

        self.drop_released_blocks();
        self.checkpoint.advance(self.first_needed(), self.position, self.leader_epoch);
        self.checkpoint_at = now;
        self.needs_checkpoint = false;

        let mut release = Release {
            due: Vec::new(),
            forwarded: Vec::new(),
            refused_count: 0,
            size,
            compression: self.codec_for(&records),
            checkpoint: self.checkpoint.clone(),
        };

        // After a promotion or a restore, the other cluster may already have copied some of these records.
        // Its copies are no longer needed once the checkpoint's start has passed the inherited records.
        for list in [&mut self.forwarded, &mut records] {
            list.retain(|(rank, record)| {
                !self.source_copies.contains(self.settings.partition, *rank, record)
            });
        }
        if self.checkpoint.inherited.is_none() {
            self.source_copies = Copies::default();
        }

        for (rank, record) in std::mem::take(&mut self.forwarded) {
            release.forwarded.push(self.forward(rank, &record, record.refusals));
        }
        for (rank, record) in records {
            self.add_due(&mut release, rank, &record, now);
        }

        Some(release)
    }

    /// Adds a copy of a record to `release`: for the target, or for the delay topic if it must be tried
    /// later.
    fn add_due(&mut self, release: &mut Release, rank: Rank, record: &PendingRecord, now: Timestamp) {
        // The clock has gone back since this record was found overdue. The checkpoint counts it as released,
        // so only a new copy in the delay topic can wait for its time.
        if rank.due > now && batch_size(record.copy_size()) <= self.settings.batch_size_max {
            release.forwarded.push(self.forward(rank, record, record.refusals));
            return;
        }

        let index = match route(record, &self.settings, self.turn).expect("a release has no blocked record") {
            Route::Fixed(index) => index,
            Route::RoundRobin(index) => {
                self.turn = index + 1;
                index
            }
            // A record that the target would reject must not hold up the records after it. Its copy in the
            // delay topic is due again after a backoff.
            Route::Refused => {
                let refusals = record.refusals.next();
                let due = Timestamp(now.0 + refusals.backoff_ms());
                release.forwarded.push(self.forward(Rank { due, ..rank }, record, refusals));
                release.refused_count += 1;
                return;
            }
        };

        let copy = record.copy(DELAY_ORIGIN, self.origin_of(rank), rank.due);
        release.due.push((index, copy));
    }

    fn origin_of(&self, rank: Rank) -> Origin {
        Origin { partition: self.settings.partition, offset: rank.offset }
    }

    fn blocker_of(&self, record: &PendingRecord) -> Option<Blocker> {
        route(record, &self.settings, self.turn).err()
    }

    /// Returns the blocker of an overdue record. It prevents every release, because each must include them
    /// all.
    fn overdue_blocker(&self) -> Option<Blocker> {
        self.overdue.iter().find_map(|(_, record)| self.blocker_of(record))
    }

    /// Returns a copy for the delay topic, whose rank will have the due time of `rank`.
    fn forward(&self, rank: Rank, record: &PendingRecord, refusals: Refusals) -> RecordCopy {
        let mut copy = record.copy(DELAY_FORWARDED, self.origin_of(rank), rank.due);

        // A scan adds the backoff of the refusals to the time in the header, so it is subtracted here.
        let deliver_at = NUMBER_MAX.min(rank.due.0 - refusals.backoff_ms());
        copy.headers.push((DELIVER_AT.into(), Some(deliver_at.to_string().into())));
        if refusals.count() > 0 {
            copy.headers.push((DELAY_REFUSALS.into(), Some(refusals.count().to_string().into())));
        }
        copy
    }

    /// Returns `true` until the records that the checkpoint covers are read. Any of them may be due first.
    fn is_loading(&self) -> bool {
        self.position < self.checkpoint.scanned_end
    }

    /// Returns the first record that is pending but not cached. O(blocks).
    fn first_uncached(&self) -> Option<Uncached> {
        let uncached_of = |(start, block): (&Offset, &Block)| {
            Some(Uncached { rank: block.uncached_from?, block_start: *start })
        };
        self.blocks.iter().filter_map(uncached_of).min()
    }

    /// Returns `true` if the cache is half empty, or holds records that are due much later than `rank`. For
    /// example, a record that is due in 10 minutes is worth a read if a cached one is due in more than 15.
    fn is_worth_caching(&self, rank: Rank, now: Timestamp) -> bool {
        let Some((last_cached, _)) = self.cache.last_key_value() else { return true };
        let has_space = self.cache_size + self.settings.block_size <= self.settings.cache_size_max / 2;

        let until_due_ms = rank.due.0.saturating_sub(now.0).max(0);
        let last_cached_later_ms = last_cached.due.0.saturating_sub(rank.due.0);
        has_space || last_cached_later_ms > until_due_ms / 2
    }

    /// Returns the codec for a release of the records `due` and the forwarded ones.
    fn codec_for(&self, due: &[(Rank, PendingRecord)]) -> Compression {
        // The delay topic limits the size of a batch after decompression, and a copy is larger than its
        // record.
        let mut records = due.iter().chain(&self.forwarded);
        let fits = records.all(|(_, record)| batch_size(record.copy_size()) <= DELAYED_SIZE_MAX);
        if fits && self.settings.target.takes_codec { self.codec } else { Compression::None }
    }

    /// Returns the first block if its pending records should be copied to the end of the log: released
    /// records take most of the log, and the block keeps them there. On average, this copies at most one byte
    /// for each that it frees.
    fn block_to_forward(&self, now: Timestamp) -> Option<Offset> {
        let Settings { slack_size, forward_after_ms, .. } = self.settings;
        let (first, block) = self.blocks.first_key_value()?;

        // Only the checkpoint's start shows that a record was copied forward, and it cannot pass a stranded
        // record. A new leader would release both the record and its copy.
        if self.stranded.is_some_and(|stranded| stranded.first < block.end) {
            return None;
        }

        let size: usize = self.blocks.values().map(|block| block.size).sum();
        let pending_size: usize = self.blocks.values().map(|block| block.pending_size).sum();
        let is_mostly_released = size > 2 * pending_size + slack_size;

        let stays_long = block.last_due.0.saturating_sub(now.0) >= forward_after_ms;
        (stays_long && is_mostly_released).then_some(*first)
    }

    /// Adds the batches at the position to the last block, or to a new one if that is full. Returns `false`
    /// if no batch was read.
    fn scan(
        &mut self,
        data: &PartitionData,
        reader: &RecordReader,
        now: Timestamp,
    ) -> Result<bool, UnreadableBatch> {
        let from = self.position;
        let open = self.blocks.last_key_value().filter(|(_, block)| block.size < self.settings.block_size);
        let first = open.map_or(from, |(first, _)| *first);
        self.blocks.entry(first).or_insert(Block { end: from, ..Block::default() });

        let read =
            visit_committed(data, reader, from..Offset(i64::MAX), self.settings.block_size, &mut |record| {
                // A record is new if the checkpoint has not scanned it. A new record that is not due, but
                // whose rank has passed, shows that the clock was ahead at an earlier release.
                let rank = self.checkpoint.rank_of(&record);
                let is_new = rank.offset >= self.checkpoint.scanned_end && !has_bug(Bug::SkipOverdueRecords);
                if is_new && rank.due > now && self.checkpoint.has_passed(rank) {
                    self.checkpoint.go_back(rank.offset, now);
                }

                // A record without a due time is older than the topic's target, or an earlier version has
                // appended it. Only the checkpoint can keep the default delay that it gets now.
                self.needs_checkpoint |= is_new && needs_default_delay(record.headers);

                // A record whose rank has passed was released if the checkpoint covers it, and is overdue if
                // it is new.
                if !self.checkpoint.has_passed(rank) {
                    self.add_pending(rank, PendingRecord::new(&record), now);
                } else if is_new {
                    let record = PendingRecord::new(&record);
                    self.held_size += record.size();
                    self.overdue.push((rank, record));
                }
            })?;
        let Some(read) = read else { return Ok(false) };

        let block = self.block_of(first);
        block.end = read.end;
        block.size += read.size;
        self.position = read.end;
        self.leader_epoch = read.leader_epoch;
        self.codec = read.codec.unwrap_or(self.codec);
        if let Some(stranded) = read.stranded {
            stranded.add_to(&mut self.stranded);
        }
        Ok(true)
    }

    /// Reads the block `old` at the offset `first` again, to cache more of its pending records or to copy
    /// them forward. Returns `false` if no batch was read.
    fn reread(
        &mut self,
        first: Offset,
        old: Block,
        data: &PartitionData,
        reader: &RecordReader,
        now: Timestamp,
    ) -> Result<bool, UnreadableBatch> {
        let is_forwarded =
            self.block_to_forward(now) == Some(first) && self.held_size < self.settings.block_size;

        let mut records = Vec::new();
        let read = visit_committed(data, reader, first..old.end, usize::MAX, &mut |record| {
            let rank = self.checkpoint.rank_of(&record);
            // The checkpoint has passed the overdue records too.
            if !self.checkpoint.has_passed(rank) {
                records.push((rank, PendingRecord::new(&record)));
            }
        })?;
        let Some(read) = read else { return Ok(false) };
        let count = records.len() as u64;
        let size: usize = records.iter().map(|(_, record)| record.size()).sum();

        // If the response has only the start of the block, the rest becomes a block of its own.
        if read.end < old.end {
            let pending_count = old.pending_count.saturating_sub(count);
            let pending_size = old.pending_size.saturating_sub(size);
            let rest = Block {
                size: old.size.saturating_sub(read.size),
                pending_count,
                pending_size,
                uncached_from: if pending_count > 0 { old.uncached_from } else { None },
                ..old
            };
            self.blocks.insert(read.end, rest);
        }

        // The part that was read starts again as an empty block, without cached records.
        self.blocks.insert(first, Block { end: read.end.min(old.end), size: read.size, ..Block::default() });
        for (rank, _) in &records {
            self.cache_size -= self.cache.remove(rank).map_or(0, |record| record.size());
        }

        // Its records either all go to the next release, which leaves `records` empty, or are all counted
        // again.
        if is_forwarded
            && records
                .iter()
                .all(|(_, record)| batch_size(record.copy_size()) <= self.settings.batch_size_max)
        {
            self.held_size += size;
            self.forwarded.append(&mut records);
        }
        for (rank, record) in records {
            self.add_pending(rank, record, now);
        }

        // If the read has cached nothing more, another one is useless until the record is due.
        if self.block_of(first).uncached_from == old.uncached_from {
            self.oversized = old.uncached_from.map(|rank| Uncached { rank, block_start: first });
        }

        // If the records were too large to be copied, they are still in the block. Without a due time,
        // `block_to_forward` does not choose it again.
        if is_forwarded {
            self.block_of(first).last_due = Timestamp::NONE;
        }
        Ok(true)
    }

    /// Counts a pending record in its block, and caches it if it is among the first.
    fn add_pending(&mut self, rank: Rank, record: PendingRecord, now: Timestamp) {
        if record.refusals.count() > 0 {
            self.last_refused = self.last_refused.max(Some(rank));
        }

        let block = self.block_of(rank.offset);
        let size = record.size();
        block.pending_count += 1;
        block.pending_size += size;
        block.last_due = block.last_due.max(rank.due);

        // A block's cached records must be those with its lowest ranks.
        if block.uncached_from.is_none_or(|from| rank < from) {
            self.cache.insert(rank, record);
            self.cache_size += size;
            self.evict(now);
        }
    }

    /// Removes the records that are due last, until the cache fits its budget. The only record stays if it is
    /// due, whatever its size, because it could otherwise never be released.
    fn evict(&mut self, now: Timestamp) {
        while self.cache_size > self.settings.cache_size_max
            && (self.cache.len() > 1 || self.cache.keys().any(|first| first.due > now))
            && let Some((rank, record)) = self.cache.pop_last()
        {
            self.cache_size -= record.size();
            self.block_of(rank.offset).uncached_from = Some(rank);
        }
    }

    /// Removes the blocks at the start that have no pending record.
    fn drop_released_blocks(&mut self) {
        while let Some(first) = self.blocks.first_entry().filter(|block| block.get().pending_count == 0) {
            first.remove();
        }
    }

    /// Returns the block that contains `offset`.
    fn block_of(&mut self, offset: Offset) -> &mut Block {
        self.blocks.range_mut(..=offset).next_back().expect("a pending record is in a block").1
    }
}
