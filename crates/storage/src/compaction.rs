//! Log compaction, which retains the latest record of each key.
//!
//! A round is planned on the log's thread, runs in slices on another thread, and is swapped in one group of
//! segments at a time:
//!
//! ```text
//!  the log's thread                             any other thread
//!  Log::cleanable_stats ─► plan_cleaning ─────► map pass: last offset of every key in the dirty section
//!                                               clean pass: rewrites a group as one synced .cleaned segment
//!  Log::swap_in  .cleaned ─► .swap, the old ◄── Ready
//!                ones ─► .deleted, .swap ─► live
//!                └────────────────────────────► sync of the directory; next group …
//!  Log::mark_cleaned ◄───────────────────────── Done
//! ```
//!
//! A round reads only closed segments below the last stable offset, which are immutable. If they are
//! truncated or deleted meanwhile, [`crate::log::Log::swap_in`] rejects the result. File names follow Kafka's
//! protocol, so a crash at any point is recoverable. Every batch read is verified: corruption ends the round
//! with an error that names the file, and changes nothing.
//!
//! Source: Kafka `LogCleaner`, `Cleaner`, `LogCleanerManager`; KIP-58, KIP-98, KIP-354, KIP-534.

mod aborted_transactions;
mod filter;
mod key_hash;
mod offset_map;
mod pass;
mod source;
#[cfg(test)]
mod tests;
mod transactions;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerId};

pub(crate) use aborted_transactions::{AbortedTransactions, IndexedAborts};
pub(crate) use filter::LastRecord;
pub use key_hash::HashSecret;
pub(crate) use source::Source;
pub(crate) use writer::cleaned;

use crate::config::LogConfig;
use crate::error::StorageError;
use crate::io::Disk;
use crate::layout::FileKind;
use crate::leader_epochs::LeaderEpochs;
use crate::segment::Segment;
use pass::{CleanPass, MapPass};

/// Resource limits and options of a compaction round.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerOptions {
    /// Memory for the offset map in bytes (`log.cleaner.dedupe.buffer.size`, per round).
    pub dedupe_buffer_size: u64,
    /// Fraction of the offset map that may fill before the round ends early
    /// (`log.cleaner.io.buffer.load.factor`).
    pub load_factor: f64,
    /// Size of one read in bytes (half of `log.cleaner.io.buffer.size` per round).
    pub io_buffer_size: usize,
    /// Secret that makes key hashes unpredictable.
    pub hash_secret: HashSecret,
    /// Retain tombstones and markers past their delete horizon, because a replica may not have fetched them
    /// yet and still holds the records that they delete or end.
    pub keeps_deletions: bool,
    /// Maximum size of a cleaned segment in bytes; at most [`SEGMENT_SIZE_MAX`]. Rewritten batches can be
    /// larger than they were, and the rest of a group then goes into a further segment.
    pub segment_size_max: u32,
}

/// Maximum size of a segment in bytes. Kafka's offset index stores positions as signed 32-bit numbers.
pub const SEGMENT_SIZE_MAX: u32 = i32::MAX.cast_unsigned();

/// Clean and dirty sections of a log. Source: Kafka `LogToClean`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanableStats {
    /// Start of the dirty section. Everything below has been compacted.
    pub first_dirty: Offset,
    /// End of the dirty section, which is always the base offset of a segment.
    pub first_uncleanable: Offset,
    /// Size of the segments that begin below the dirty section, in bytes.
    pub clean_bytes: u64,
    /// Size of the segments of the dirty section, in bytes.
    pub dirty_bytes: u64,
    /// Milliseconds by which the oldest dirty record has exceeded `max.compaction.lag.ms`.
    pub overdue_ms: i64,
}

impl CleanableStats {
    /// Returns the dirty ratio, from 0 to 1.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        let total = self.clean_bytes + self.dirty_bytes;
        if total == 0 { 0.0 } else { self.dirty_bytes as f64 / total as f64 }
    }

    /// Returns `true` if the dirty ratio exceeds `ratio_min` (`min.cleanable.dirty.ratio`) or compaction is
    /// overdue.
    #[must_use]
    pub fn needs_cleaning(&self, ratio_min: f64) -> bool {
        (self.overdue_ms > 0 && self.dirty_bytes > 0) || self.ratio() > ratio_min
    }
}

/// Failure of a compaction round. The log is unchanged, except for groups that were already swapped in.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// A segment is corrupt.
    #[error("{path} is corrupt at position {position}: {reason}", path = path.display())]
    Corrupt {
        /// The segment's file.
        path: PathBuf,
        /// Byte position of the corrupt batch.
        position: u64,
        /// Description of the corruption.
        reason: String,
    },
    /// A transaction index is missing or corrupt. [`crate::log::Log::recover_transaction_index`] rebuilds it.
    #[error("the transaction index of the segment at {base_offset} lacks entries")]
    TransactionIndex {
        /// Base offset of the segment.
        base_offset: Offset,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Counters of a compaction round. Source: Kafka `CleanerStats`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleaningStats {
    /// Bytes read to build the offset map.
    pub bytes_mapped: u64,
    /// Bytes of batches that were filtered.
    pub bytes_read: u64,
    /// Bytes of batches that were retained.
    pub bytes_written: u64,
    /// Number of records that were filtered.
    pub records_read: u64,
    /// Number of records that were retained.
    pub records_written: u64,
    /// Number of records without a key. They are invalid in a compacted log and are removed.
    pub records_without_key: u64,
    /// Number of distinct keys in the offset map.
    pub keys: u64,
    /// Number of cleaned segments written.
    pub segments_written: u64,
}

/// Result of a successful round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleaned {
    /// First dirty offset before the round.
    pub first_dirty: Offset,
    /// First dirty offset after the round. Below the planned end if the offset map filled up.
    pub end_offset: Offset,
    /// Counters of the round.
    pub stats: CleaningStats,
    /// The log's generation when the round was planned.
    pub generation: u32,
}

/// Result of one slice of a round.
#[derive(Debug)]
pub enum CleaningStep {
    /// The round needs another slice.
    More(Box<Cleaning>),
    /// A group is ready for [`crate::log::Log::swap_in`]. The round continues afterwards.
    Ready(Box<Cleaning>),
    /// The round is complete.
    Done(Cleaned),
}

/// A compaction round in progress.
#[derive(Debug)]
pub struct Cleaning {
    plan: Plan,
    phase: Phase,
    stats: CleaningStats,
    /// A swap has happened, and the directory has not been synced since.
    syncs_dir: bool,
}

/// Inputs of a round, captured when it was planned.
#[derive(Debug)]
pub(crate) struct Plan {
    pub disk: Arc<dyn Disk>,
    pub dir: Arc<Path>,
    pub config: Arc<LogConfig>,
    /// The log's generation when the round was planned. A truncation changes it.
    pub generation: u32,
    /// The start of the round, if the clock is trusted.
    pub now: Option<Timestamp>,
    pub first_dirty: Offset,
    pub first_uncleanable: Offset,
    /// The log's segments below the first uncleanable offset.
    pub sources: Vec<Source>,
    /// The log's leader epochs, against which those of the batches are checked.
    pub epochs: LeaderEpochs,
    pub aborted: AbortedTransactions,
    pub last_records: BTreeMap<ProducerId, LastRecord>,
    pub options: CleanerOptions,
}

#[derive(Debug)]
enum Phase {
    /// Before the first step.
    New,
    Map(Box<MapPass>),
    Clean(Box<CleanPass>),
}

/// The cleaned segments that are ready to replace a group of source segments.
#[derive(Debug)]
pub(crate) struct ReadyGroup {
    /// Indexes into [`Plan::sources`].
    pub sources: Range<usize>,
    /// The cleaned segments in offset order, complete and synced under their `.cleaned` names. The first has
    /// the base offset of the first source. There are more only if the batches have outgrown one segment.
    pub segments: Vec<Segment>,
}

impl Cleaning {
    pub(crate) fn new(plan: Plan) -> Self {
        Self { plan, phase: Phase::New, stats: CleaningStats::default(), syncs_dir: false }
    }

    /// Runs until about `bytes_max` bytes have been read and written, or a group is ready. Returns the number
    /// of bytes processed and the next step. Blocks on disk I/O.
    ///
    /// On an error, the files of the unfinished group are removed.
    pub fn run(mut self: Box<Self>, bytes_max: u64) -> (u64, Result<CleaningStep, CleanError>) {
        let before = self.bytes_done();
        match self.advance(before.saturating_add(bytes_max)) {
            Ok(progress) => {
                let done = self.bytes_done() - before;
                let step = match progress {
                    Progress::More => CleaningStep::More(self),
                    Progress::Ready => CleaningStep::Ready(self),
                    Progress::Done(end_offset) => CleaningStep::Done(Cleaned {
                        first_dirty: self.plan.first_dirty,
                        end_offset,
                        stats: self.stats,
                        generation: self.plan.generation,
                    }),
                };
                (done, Ok(step))
            }
            Err(error) => {
                let done = self.bytes_done() - before;
                self.abandon();
                (done, Err(error))
            }
        }
    }

    /// Aborts the round and removes the files of the unfinished group. Blocks on disk I/O.
    pub fn abandon(mut self: Box<Self>) {
        reach("a compaction is abandoned");
        self.remove_cleaned();
    }

    /// Returns the value of [`crate::log::Log::generation`] when the round was planned.
    #[must_use]
    pub const fn generation(&self) -> u32 {
        self.plan.generation
    }

    /// Returns the directory of the log that is being compacted.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.plan.dir
    }

    /// Returns the counters so far.
    #[must_use]
    pub const fn stats(&self) -> &CleaningStats {
        &self.stats
    }

    pub(crate) const fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the group that is ready to be swapped in.
    pub(crate) fn ready(&self) -> Option<&ReadyGroup> {
        match &self.phase {
            Phase::Clean(pass) => pass.ready(),
            _ => None,
        }
    }

    /// Removes the ready group, which the caller swaps in.
    pub(crate) fn take_ready(&mut self) -> Option<ReadyGroup> {
        let Phase::Clean(pass) = &mut self.phase else { return None };
        self.syncs_dir = true;
        pass.take_ready()
    }

    /// Returns the bytes that the round has read and written so far, in both passes.
    const fn bytes_done(&self) -> u64 {
        self.stats.bytes_mapped + self.stats.bytes_read + self.stats.bytes_written
    }

    /// Runs the round until [`Self::bytes_done`] reaches `bytes_max`, a group is ready, or the round is done.
    /// `bytes_max` counts from the start of the round, and not of this slice.
    fn advance(&mut self, bytes_max: u64) -> Result<Progress, CleanError> {
        // The log's thread has renamed files to swap in the last group, and it never syncs.
        if std::mem::take(&mut self.syncs_dir) {
            self.plan.disk.sync_dir(&self.plan.dir)?;
        }

        loop {
            match &mut self.phase {
                Phase::New => {
                    remove_cleaned_files(&*self.plan.disk, &self.plan.dir)?;
                    self.phase = Phase::Map(Box::new(MapPass::new(&mut self.plan)?));
                }
                Phase::Map(pass) => {
                    while !pass.is_done() {
                        if self.stats.bytes_mapped >= bytes_max {
                            return Ok(Progress::More);
                        }
                        pass.step(&self.plan, &mut self.stats)?;
                    }

                    // If the map has filled up, it ends before the planned end. Only the segments that begin
                    // within the mapped offsets are rewritten.
                    let map = pass.take_map();
                    self.stats.keys = map.len();
                    let groups = self.group(map.latest().next())?;
                    self.phase = Phase::Clean(Box::new(CleanPass::new(&self.plan, map, groups)?));
                }
                Phase::Clean(pass) => {
                    if pass.ready().is_some() {
                        return Ok(Progress::Ready);
                    }
                    if pass.is_done() {
                        return Ok(Progress::Done(pass.end_offset().max(self.plan.first_dirty)));
                    }

                    if self.stats.bytes_mapped + self.stats.bytes_read + self.stats.bytes_written >= bytes_max
                    {
                        return Ok(Progress::More);
                    }
                    pass.step(&mut self.plan, &mut self.stats)?;
                }
            }
        }
    }

    /// Groups the segments below `end_offset` so that each group becomes one segment. This keeps segments
    /// from shrinking indefinitely. A group and its indexes stay within the size limits of one segment.
    ///
    /// Source: Kafka `Cleaner.groupSegmentsBySize`.
    fn group(&self, end_offset: Offset) -> Result<VecDeque<Range<usize>>, CleanError> {
        let config = &self.plan.config;
        let index_max = u64::from(config.segment_index_bytes);
        let mut groups: VecDeque<Range<usize>> = VecDeque::new();
        let mut group_sizes = FileSizes::default();

        let sources = self.plan.sources.iter().take_while(|source| source.base_offset < end_offset);
        for (index, source) in sources.enumerate() {
            let source_sizes = FileSizes {
                log: u64::from(source.size),
                offset_index: self.file_size(source.base_offset, FileKind::OffsetIndex)?,
                time_index: self.file_size(source.base_offset, FileKind::TimeIndex)?,
            };
            let joined_sizes = group_sizes.plus(source_sizes);

            let fits = groups.back().is_some_and(|group| {
                // Kafka measures from the base offset of the previous segment, but index entries are relative
                // to the group's first segment.
                let first = self.plan.sources[group.start].base_offset;
                let last_offset = source.end_offset.0 - 1;
                joined_sizes.log <= u64::from(config.segment_bytes)
                    && joined_sizes.offset_index <= index_max
                    && joined_sizes.time_index <= index_max
                    && (source.size == 0 || crate::segment::is_in_range(first, Offset(last_offset)))
            });

            if fits && let Some(group) = groups.back_mut() {
                group.end = index + 1;
                group_sizes = joined_sizes;
            } else {
                groups.push_back(index..index + 1);
                group_sizes = source_sizes;
            }
        }

        Ok(groups)
    }

    fn file_size(&self, base_offset: Offset, kind: FileKind) -> Result<u64, StorageError> {
        let path = crate::layout::FileName::live(base_offset, kind).in_dir(&self.plan.dir);
        Ok(self.plan.disk.stat(&path)?.map_or(0, |stat| stat.size))
    }

    fn remove_cleaned(&mut self) {
        let Phase::Clean(pass) = &self.phase else { return };
        for base_offset in pass.in_progress() {
            for kind in FileKind::OF_SEGMENT {
                // On failure, the next round or the next open removes the file.
                let _ = self.plan.disk.remove_file(&cleaned(*base_offset, kind).in_dir(&self.plan.dir));
            }
        }
    }
}

/// Removes `.cleaned` files left by an earlier round. They must be gone before any rename to `.swap`,
/// because recovery discards a `.swap` file that follows a `.cleaned` one as unfinished.
pub(crate) fn remove_cleaned_files(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    let mut removed = false;
    for entry in disk.list(dir)? {
        let name = crate::layout::FileName::parse(&entry.name);
        if name.is_some_and(|name| name.state == crate::layout::FileState::Cleaned) {
            removed |= disk.remove_file(&dir.join(&entry.name))?;
        }
    }

    if removed { disk.sync_dir(dir) } else { Ok(()) }
}

/// State of a round at the end of a slice.
enum Progress {
    More,
    Ready,
    /// The round is complete, and this is the new first dirty offset.
    Done(Offset),
}

/// Sizes in bytes of the files of a segment, or their sums for a group of segments.
#[derive(Clone, Copy, Default)]
struct FileSizes {
    log: u64,
    offset_index: u64,
    time_index: u64,
}

impl FileSizes {
    const fn plus(self, other: Self) -> Self {
        Self {
            log: self.log + other.log,
            offset_index: self.offset_index + other.offset_index,
            time_index: self.time_index + other.time_index,
        }
    }
}
