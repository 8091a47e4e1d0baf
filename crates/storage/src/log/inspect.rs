//! Read-only inspection of a log: the recovery that opening it would do, its corrupt ranges, and derived
//! files that disagree with its batches.
//!
//! The log is opened on an [`OverlayDisk`], so the report comes from the real recovery code.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::types::{LeaderEpoch, Offset};

use super::Log;
use super::epoch_check::{EpochCheck, checkpoint_complete_to};
use super::gap_evidence::GapEvidence;
use super::open::{Extent, OpenContext};
use super::overlap::{SegmentEnd, locate_corruption};
use super::recover::{BadBatch, BatchBounds, Previous};
use crate::batch_scanner::{Access, BatchFault, CHUNK_SIZE, HeaderReader, SCAN_SIZE};
use crate::checkpoint::read_epochs;
use crate::config::LogConfig;
use crate::error::StorageError;
use crate::index::transaction::AbortedTransactionEntry;
use crate::io::overlay::OverlayDisk;
use crate::io::{Disk, DiskFile, OpenMode};
use crate::layout::{FileKind, FileName, FileState, LEADER_EPOCH_CHECKPOINT};
use crate::leader_epochs::LeaderEpochs;
use crate::recovery::{OnCorruption, OpenError, RecoveryReport, Search};

/// Amount of a log that an inspection reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ScanDepth {
    /// Only the data that a broker reads at startup.
    Quick,
    /// Every batch.
    #[default]
    Thorough,
}

/// A byte range of a segment that holds no valid batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptRange {
    /// The segment's file.
    pub path: PathBuf,
    /// Byte position at which the corruption starts.
    pub from: u64,
    /// Byte position of the next valid batch, or the end of the file.
    pub to: u64,
    /// First offset that is lost.
    pub offset: Offset,
    /// Offset of the next valid batch, or `None` if the corruption extends to the end of the log.
    pub resumes_at: Option<Offset>,
    /// Leader epoch of the preceding batch, or the right one if only the epoch is wrong.
    pub epoch: LeaderEpoch,
    /// Only the batch's leader epoch is wrong. Its records are intact.
    pub is_epoch_only: bool,
    /// Description of the first invalid batch.
    pub reason: String,
    /// The batches of the range that the journal or another replica has, in order. A repair puts them back.
    pub intact_batches: Vec<Vec<u8>>,
}

/// A derived file that disagrees with the batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleFile {
    /// Path of the derived file, such as a transaction index.
    pub path: PathBuf,
    /// Description of the disagreement.
    pub reason: String,
}

/// Result of inspecting a log.
#[derive(Debug)]
pub struct LogInspection {
    /// Size of all batches in bytes.
    pub size: u64,
    /// Number of segments.
    pub segment_count: usize,
    /// The log start offset and log end offset, or `None` if the log cannot be opened.
    pub offsets: Option<(Offset, Offset)>,
    /// The result that opening the log would have.
    pub open_result: Result<RecoveryReport, OpenError>,
    /// The corrupt ranges, in log order.
    pub corruption: Vec<CorruptRange>,
    /// The offsets whose segment files were removed or cut short, in log order. They are not in `corruption`.
    pub holes: Vec<CorruptRange>,
    /// Derived files that should be rebuilt from the batches.
    pub stale: Vec<StaleFile>,
}

impl Log {
    /// Inspects the log in `dir`, opening it with `context`. Changes nothing. Blocks on disk I/O.
    ///
    /// Errors: the disk fails.
    pub fn inspect(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        config: &Arc<LogConfig>,
        context: &OpenContext,
        depth: ScanDepth,
    ) -> Result<LogInspection, StorageError> {
        let files = segment_files(&**disk, dir)?;
        let size = files.iter().map(|file| file.size).sum();

        let try_open = |extent| {
            let disk = OverlayDisk::new(Arc::clone(disk)).shared();
            if extent == Extent::Whole {
                // Force the leader epochs to be rebuilt from the batches.
                disk.remove_file(&dir.join(LEADER_EPOCH_CHECKPOINT))?;
            }
            Self::open_reading(disk, dir, Arc::clone(config), context, extent)
        };

        let startup_extent = if context.had_clean_shutdown { Extent::End } else { Extent::Unsynced };
        let mut found = LogInspection {
            size,
            segment_count: files.len(),
            offsets: None,
            open_result: Ok(RecoveryReport::default()),
            corruption: Vec::new(),
            holes: Vec::new(),
            stale: Vec::new(),
        };

        let mut opened = match try_open(startup_extent) {
            Ok((log, report)) => {
                found.offsets = Some((log.log_start_offset, log.log_end_offset));
                found.open_result = Ok(report);
                Some(log)
            }
            Err(error) => {
                found.open_result = Err(error);
                None
            }
        };

        let mut is_corrupt = match &found.open_result {
            Ok(report) => report.corrupt_range_count > 0,
            Err(error) => matches!(error, OpenError::Corrupt(_)),
        };
        if depth == ScanDepth::Thorough {
            // Only the first open has compared the last batch with the leader epoch checkpoint, because the
            // second runs without that file. So the results of both count.
            let torn_tail = found.open_result.as_ref().ok().and_then(|report| report.torn_tail.as_ref());
            is_corrupt |= torn_tail.is_some_and(|tail| tail.below_recovery_point);
            match try_open(Extent::Whole) {
                Ok((mut whole, report)) => {
                    is_corrupt |= report.torn_tail.is_some_and(|tail| tail.below_recovery_point);
                    if let Some(log) = &mut opened
                        && !is_corrupt
                    {
                        found.stale = log.stale_files(&mut whole)?;
                    }
                }
                Err(_) => is_corrupt = true,
            }
        }

        if is_corrupt {
            found.corruption = find_corrupt_ranges(disk, dir, &files, context)?;

            found.holes = Self::find_holes(disk, dir, config, context);
            for hole in &found.holes {
                found.corruption.retain(|range| range.path != hole.path || range.from < hole.from);
            }
        }
        Ok(found)
    }

    /// Returns the holes that a broker would keep. The caller reports a log that cannot be opened.
    fn find_holes(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        config: &Arc<LogConfig>,
        context: &OpenContext,
    ) -> Vec<CorruptRange> {
        let overlay = OverlayDisk::new(Arc::clone(disk)).shared();
        let keeping =
            OpenContext { on_corruption: OnCorruption::Keep { redundant: None }, ..context.clone() };
        let Ok((log, _)) = Self::open(overlay, dir, Arc::clone(config), &keeping) else { return Vec::new() };

        // Only other replicas can confirm a new suspicion.
        let is_sealed = |segment| {
            log.seals.of(segment).is_some_and(|seal| disk.exists(&seal.in_dir(dir)).unwrap_or(false))
        };
        let holes = log.corrupt_ranges().iter().filter(|range| range.is_hole);
        holes
            .filter(|hole| hole.suspicion.is_none() || is_sealed(hole.segment))
            .map(|hole| hole.bytes.clone())
            .collect()
    }

    /// Returns the derived files of this log that lack entries found in `whole`, a fully scanned copy.
    fn stale_files(&mut self, whole: &mut Self) -> Result<Vec<StaleFile>, StorageError> {
        let mut stale = Vec::new();
        let is_known = |entry: &crate::leader_epochs::EpochEntry| {
            entry.start_offset < self.local_log_start_offset()
                || self.epoch_at(entry.start_offset) == Some(entry.epoch)
        };
        let unknown = whole.leader_epochs().iter().find(|entry| !is_known(entry));
        let mut reason =
            unknown.map(|entry| format!("epoch {} begins at offset {}", entry.epoch, entry.start_offset));

        let local = whole.local_log_start_offset()..whole.log_end_offset;
        for entry in self.leader_epochs().iter().filter(|entry| local.contains(&entry.start_offset)) {
            // Compaction may have removed the epoch's first batch.
            let first =
                whole.find_batch(whole.segment_of(entry.start_offset), entry.start_offset, Access::Wait);
            if let Some(offset) = first.ok().flatten().map(|batch| batch.base_offset.max(entry.start_offset))
                && whole.epoch_at(offset).is_some_and(|epoch| epoch < entry.epoch)
            {
                reason.get_or_insert(format!("epoch {} begins after offset {offset}", entry.epoch));
            }
        }

        if let Some(reason) = reason {
            stale.push(StaleFile { path: self.dir.join(LEADER_EPOCH_CHECKPOINT), reason });
        }

        for index in 0..whole.segments.len().min(self.segments.len()) {
            let base_offset = whole.segments[index].base_offset;
            let known = whole.segments[index].transactions.known().map(<[_]>::to_vec);
            let expected: Vec<AbortedTransactionEntry> = match known {
                Some(entries) => entries,
                None => whole.transaction_entries(index)?.to_vec(),
            };
            let found = if self.segments[index].transactions.is_empty() {
                Vec::new()
            } else {
                self.transaction_entries(index)?.to_vec()
            };

            let is_missing = |entry: &&AbortedTransactionEntry| {
                !found.iter().any(|known| known.last_offset == entry.last_offset)
            };
            let missing = expected.iter().filter(is_missing).count();
            if missing > 0 {
                let path = FileName::live(base_offset, FileKind::TransactionIndex).in_dir(&self.dir);
                let reason = format!(
                    "{missing} aborted transactions are missing; consumers would treat them as committed"
                );
                stale.push(StaleFile { path, reason });
            }
        }
        Ok(stale)
    }
}

/// The log file of a segment.
struct SegmentFile {
    base_offset: Offset,
    path: PathBuf,
    size: u64,
}

fn segment_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentFile>, StorageError> {
    let mut files = Vec::new();
    for entry in disk.list(dir)? {
        let name = FileName::parse(&entry.name);
        let Some(name) = name.filter(|name| name.kind == FileKind::Log && name.state == FileState::Live)
        else {
            continue;
        };
        let path = dir.join(&entry.name);
        let size = disk.stat(&path)?.map_or(0, |stat| stat.size);
        files.push(SegmentFile { base_offset: name.offset, path, size });
    }
    files.sort_by_key(|file| file.base_offset);
    Ok(files)
}

/// Finds every corrupt range of a log. Invalid bytes after the last valid batch that are not known to be
/// synced are a torn tail, not corruption.
fn find_corrupt_ranges(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    files: &[SegmentFile],
    context: &OpenContext,
) -> Result<Vec<CorruptRange>, StorageError> {
    let journaled = context.journaled.as_ref();
    let recovery_point = journaled
        .map_or(context.recovery_point, |batches| batches.segments_synced_to(context.recovery_point));

    let mut corruption = Vec::new();
    let mut epoch = None;
    let entries = read_epochs(&**disk, &dir.join(LEADER_EPOCH_CHECKPOINT)).ok().flatten();
    let checkpoint = LeaderEpochs::new(entries.unwrap_or_default());

    // A close leaves a producer snapshot at the log end offset.
    let listing = disk.list(dir)?;
    let gaps = GapEvidence::load(&listing);
    let names = listing.iter().filter_map(|entry| FileName::parse(&entry.name));
    let snapshots = names.filter(|name| name.kind == FileKind::ProducerSnapshot).map(|name| name.offset);
    let closed_at = snapshots.fold(context.recovery_point, Offset::max);

    for (index, segment) in files.iter().enumerate() {
        let next = files.get(index + 1).map(|next| next.base_offset);
        let end = match next {
            Some(next) => SegmentEnd::Known(next),
            None if context.had_clean_shutdown => SegmentEnd::Known(closed_at),
            None => SegmentEnd::Unknown { base_offset: segment.base_offset, gaps: &gaps },
        };
        let file = disk.open(&segment.path, OpenMode::ReadOnly)?;
        let size = u32::try_from(segment.size).unwrap_or(u32::MAX);
        let check = EpochCheck {
            disk: Arc::clone(disk),
            file: Arc::clone(&file),
            previous_segment: None,
            next_segment: files[index + 1..].iter().find(|next| next.size > 0).map(|next| next.path.clone()),
            epoch_before: epoch,
            epochs: checkpoint.clone(),
            complete_to: checkpoint_complete_to(&checkpoint, recovery_point, context),
            epoch_max: context.leader_epoch_max,
        };

        for range in find_corrupt_ranges_in_segment(
            &file,
            (segment.base_offset, size),
            next,
            end,
            (&mut epoch, &check),
        )? {
            // Recovery truncates the log at such a hole, and replays the journal. A repair would fill the
            // hole with an empty batch instead.
            let is_unsynced = journaled.is_some() && range.offset >= recovery_point;
            let from = range.from as u32;
            let search = Search {
                file: &file,
                segment: segment.base_offset,
                size,
                from,
                expected: range.offset,
                may_be_torn: true,
            };
            if is_unsynced
                && search.is_lost_write(&search.run()?, range.to as u32, context.may_have_lost_writes)?
            {
                return Ok(corruption);
            }
            corruption.push(range);
        }
    }

    let is_tail = |range: &CorruptRange| range.resumes_at.is_none() && range.offset >= recovery_point;
    corruption.retain(|range| !is_tail(range));
    Ok(corruption)
}

/// Verifies the segment with this base offset and size. No batch may reach `next`, whereas `segment_end` only
/// decides between two overlapping batches. `epoch` is that of the preceding batch, and `check` has the
/// evidence for the leader epochs.
pub(super) fn find_corrupt_ranges_in_segment(
    file: &Arc<dyn DiskFile>,
    (base_offset, size): (Offset, u32),
    next: Option<Offset>,
    segment_end: SegmentEnd<'_>,
    (epoch, check): (&mut Option<LeaderEpoch>, &EpochCheck),
) -> Result<Vec<CorruptRange>, StorageError> {
    let epochs = &check.epochs;
    let mut headers = vec![0; SCAN_SIZE];
    let mut bytes = vec![0; CHUNK_SIZE];
    let mut reader = HeaderReader::new(file, size, Access::Wait, &mut headers);
    let end = next.unwrap_or(Offset(i64::MAX));
    let mut position = 0;
    let mut expected = base_offset;
    let mut previous: Option<Previous> = None;
    // The first of the consecutive batches whose epochs differ from `epochs`.
    let mut first_wrong: Option<Previous> = None;
    let mut corruption = Vec::new();

    while position < size {
        let bounds = BatchBounds { base_offset, expected, end, epoch: *epoch, checks_crc: true };
        let fault = match check.check_batch(&mut reader, position, &bounds, &mut bytes)? {
            Ok(header) => {
                let current = Previous::new(position, expected, *epoch, header);
                *epoch = Some(current.epoch());
                first_wrong = if current.agrees_with(epochs) == Some(false) {
                    first_wrong.or(Some(current))
                } else {
                    None
                };
                previous = Some(current);
                expected = header.next_offset();
                position += header.size_bytes() as u32;
                continue;
            }
            Err(fault) => fault,
        };

        let before = previous.take();
        let bad = BadBatch { position, expected, epoch_before: *epoch, fault };
        let bad = match (first_wrong.take(), &bad.fault) {
            (Some(first), BatchFault::Epoch { got, .. })
                if epochs.epoch_at(expected) == Some(LeaderEpoch(*got)) =>
            {
                first.with_raised_epoch(&bad, *got, expected)
            }
            _ => locate_corruption(&mut reader, before.as_ref(), bad, segment_end)?,
        };

        let search = Search {
            file,
            segment: base_offset,
            size,
            from: bad.position,
            expected: bad.expected,
            may_be_torn: false,
        };
        let next_valid = match bad.next_valid() {
            Some(next_valid) => Some(next_valid),
            None if matches!(bad.fault, BatchFault::OverlapAtEnd { .. }) => None,
            None => search.run()?.next_valid,
        };

        let to = next_valid.map_or(size, |next_valid| next_valid.position);
        let resumes_at = next_valid.map(|next_valid| next_valid.base_offset).or(next);
        corruption.push(bad.range_to(&**file, to, resumes_at));
        *epoch = bad.epoch_before;
        let Some(next_valid) = next_valid else { break };
        position = next_valid.position;
        expected = next_valid.base_offset;
    }
    Ok(corruption)
}
