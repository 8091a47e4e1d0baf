//! The intact parts of the metadata log's segments. A *run* is a sequence of intact batches without a gap, so
//! a healthy log is one run.
//!
//! The checksum of a batch covers neither its base offset nor its epoch. But the metadata log is never
//! compacted, so its offsets are consecutive, and its epoch changes exactly at a LeaderChange record.

use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_replication::quorum::VoterSet;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::layout::{FileKind, FileName};
use ottla_storage::leader_epochs::LeaderEpochs;

use super::scan::{Content, Piece, SegmentReader, Span};

/// The facts about a log that its segments are compared with.
#[derive(Debug)]
pub(super) struct Expected {
    /// The epochs at the last sync.
    pub(super) epochs: LeaderEpochs,
    /// The epoch in `quorum-state`.
    pub(super) quorum_epoch: LeaderEpoch,
    /// The offset below which the records are synced and committed.
    pub(super) committed: Offset,
    /// The end offset of the snapshot that the log continues.
    pub(super) snapshot_end: Offset,
    /// The epoch of that snapshot's last record, if it is known.
    pub(super) snapshot_epoch: Option<LeaderEpoch>,
}

/// A range of intact bytes in one segment. Each segment starts with an empty one.
#[derive(Debug)]
pub(super) struct Part {
    /// Base offset of the segment.
    pub(super) segment: Offset,
    pub(super) positions: Range<u64>,
    pub(super) offsets: Range<Offset>,
}

/// The reason why a run ends before the files do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Break {
    /// Bytes that a crash can leave: an incomplete batch, or a sector that was never written.
    TornWrite,
    /// Any other invalid bytes.
    Corruption,
    /// The next segment starts at another offset.
    Gap,
}

/// A sequence of intact batches with consecutive offsets. It may be empty.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) offsets: Range<Offset>,
    /// The epoch of the last batch.
    pub(super) epoch: Option<LeaderEpoch>,
    /// The ranges of bytes that hold the batches, in order. Never empty.
    pub(super) parts: Vec<Part>,
    /// The last voters in these batches, with the offset of their batch.
    pub(super) voters: Option<(Offset, VoterSet)>,
    /// `None` if the run reaches the end of the files so far.
    pub(super) broken_by: Option<Break>,
}

impl Run {
    fn new(start: Offset) -> Self {
        Self { offsets: start..start, epoch: None, parts: Vec::new(), voters: None, broken_by: None }
    }

    pub(super) fn last_part(&self) -> &Part {
        self.parts.last().expect("a run has a part")
    }

    /// Returns `true` if the run starts at or before `offset`, and ends at or after it.
    pub(super) fn reaches(&self, offset: Offset) -> bool {
        (self.offsets.start..=self.offsets.end).contains(&offset)
    }

    /// Returns `true` if `span` can be the run's next batches: it has the next offset, and its epoch is
    /// higher if it begins with a LeaderChange record, and otherwise the same.
    fn is_continued_by(&self, span: &Span) -> bool {
        let may_follow = |epoch| if span.starts_epoch { span.epoch > epoch } else { span.epoch == epoch };
        self.broken_by.is_none()
            && self.offsets.end == span.offsets.start
            && self.epoch.is_none_or(may_follow)
    }
}

/// Returns the path of the segment with this base offset.
pub(super) fn segment_path(dir: &Path, base_offset: Offset) -> PathBuf {
    FileName::live(base_offset, FileKind::Log).in_dir(dir)
}

/// Returns the base offsets of the segments in `dir`, in ascending order.
pub(super) fn list_segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<Offset>, StorageError> {
    let names = disk.list(dir)?.into_iter().filter_map(|entry| FileName::parse(&entry.name));
    let segments = names.filter(|name| *name == FileName::live(name.offset, FileKind::Log));
    Ok(segments.map(|name| name.offset).collect())
}

/// Reads all segments in `dir`, and returns their runs in order. Blocks on disk I/O.
pub(super) fn find_runs(disk: &dyn Disk, dir: &Path, expected: &Expected) -> Result<Vec<Run>, StorageError> {
    let mut runs: Vec<Run> = Vec::new();
    for segment in list_segments(disk, dir)? {
        // A segment continues the last run only if its base offset is that run's end.
        if let Some(run) = runs.last_mut().filter(|run| run.offsets.end != segment) {
            run.broken_by.get_or_insert(Break::Gap);
        }
        add_part(&mut runs, Part { segment, positions: 0..0, offsets: segment..segment });

        let mut reader = SegmentReader::new(disk.open(&segment_path(dir, segment), OpenMode::ReadOnly)?)?;
        let pieces = reader.pieces(expected.snapshot_end)?;
        for (index, piece) in pieces.iter().enumerate() {
            let run = runs.last_mut().expect("the segment has started a run");
            let next = pieces.get(index + 1).and_then(span_of);
            let intact = span_of(piece).filter(|span| is_intact(span, run, next, expected));

            // The first piece that does not continue the run breaks it.
            if run.broken_by.is_none() && !intact.is_some_and(|span| run.is_continued_by(span)) {
                let is_torn = matches!(piece.content, Content::Incomplete)
                    || reader.has_unwritten_sector(&piece.positions, run.offsets.end)?;
                run.broken_by = Some(if is_torn { Break::TornWrite } else { Break::Corruption });
            }

            // Intact batches extend the run, or begin a new one after a break.
            if let Some(span) = intact {
                let part =
                    Part { segment, positions: piece.positions.clone(), offsets: span.offsets.clone() };
                let run = add_part(&mut runs, part);
                run.epoch = Some(span.epoch);
                run.voters = span.voters.clone().or(run.voters.take());
            }
        }
    }
    Ok(runs)
}

/// Adds `part` to the last run, or to a new one if that is broken. Returns the run.
fn add_part(runs: &mut Vec<Run>, part: Part) -> &mut Run {
    if runs.last().is_none_or(|run| run.broken_by.is_some()) {
        runs.push(Run::new(part.offsets.start));
    }
    let run = runs.last_mut().expect("there is a run");
    run.offsets.end = part.offsets.end;
    run.parts.push(part);
    run
}

fn span_of(piece: &Piece) -> Option<&Span> {
    match &piece.content {
        Content::Batches(span) => Some(span),
        Content::Invalid | Content::Incomplete => None,
    }
}

/// Returns `true` if `span`, which lies between `run` and `next`, has the offsets and the epoch with which it
/// was written.
fn is_intact(span: &Span, run: &Run, next: Option<&Span>, expected: &Expected) -> bool {
    // Two consecutive batches with the same epoch confirm each other's offset and epoch.
    let next = next.filter(|next| span.is_continued_by(next));
    if span.batch_count > 1 || next.is_some_and(|next| next.epoch == span.epoch) {
        return true;
    }

    // The span is a single batch. After a break it has no neighbor to compare with, so it must at least lie
    // beyond the break, and agree with the epoch checkpoint.
    if run.broken_by.is_some() {
        return span.offsets.start > run.offsets.end && has_recorded_epoch(span, expected);
    }

    if !run.is_continued_by(span) {
        return false;
    }
    if run.epoch == Some(span.epoch) {
        return true;
    }

    // The batch is the first of its epoch or of the log, so the run cannot confirm its epoch. If `next` is
    // still set, it should have the same epoch and does not. It wins if it has several batches.
    next.is_none_or(|next| next.batch_count == 1) && has_recorded_epoch(span, expected)
}

/// Returns `false` if the leader epoch checkpoint or the snapshot contradicts the epoch of `span`.
fn has_recorded_epoch(span: &Span, expected: &Expected) -> bool {
    // The checkpoint may be outdated for uncommitted records of the current epoch. A follower may have
    // truncated its log, appended these, and crashed before the sync that updates the checkpoint.
    let start = span.offsets.start;
    if start >= expected.committed && span.epoch == expected.quorum_epoch {
        return true;
    }

    // The checkpoint begins at the log start offset, which may be the end of the snapshot.
    if span.offsets.end == expected.snapshot_end
        && span.offsets.end <= expected.committed
        && let Some(epoch) = expected.snapshot_epoch
    {
        return span.epoch == epoch;
    }

    let recorded = if span.starts_epoch {
        let mut entries = expected.epochs.entries().iter();
        entries.find(|entry| entry.start_offset == start).map(|entry| entry.epoch)
    } else {
        expected.epochs.epoch_at(start)
    };
    recorded.is_none_or(|epoch| epoch == span.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_checks_the_epoch_of_a_single_batch_below_the_log_start() {
        let expected = Expected {
            epochs: LeaderEpochs::new(Vec::new()),
            quorum_epoch: LeaderEpoch(3),
            committed: Offset(20),
            snapshot_end: Offset(20),
            snapshot_epoch: Some(LeaderEpoch(2)),
        };
        let is_accepted = |epoch| {
            let offsets = Offset(10)..Offset(20);
            let span = Span {
                offsets,
                epoch: LeaderEpoch(epoch),
                starts_epoch: false,
                batch_count: 1,
                voters: None,
            };
            is_intact(&span, &Run::new(Offset(10)), None, &expected)
        };
        assert_eq!([0, 2, 3, 1 << 25].map(is_accepted), [false, true, false, false]);
    }
}
