//! The inspection of the metadata log's files at a start, and their reduction to the part that can be
//! replayed: the newest intact snapshot, and the run that continues it
//! (docs/design/recovery.md#metadata-repair).
//!
//! ```text
//!                      snapshot           kept end            former end
//! ── run ──╳──────── run ─┴───────────────────╳──── run ──────────┘
//!      covered            │       kept        │     salvaged
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::snapshot::Snapshot;
use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_replication::quorum::{FormerLog, OffsetAndEpoch, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::checkpoint::{CheckpointError, read_epochs};
use ottla_storage::io::{Disk, OpenMode, read_exact_at, replace_file};
use ottla_storage::layout::{
    CORRUPT_METADATA_DIR, CorruptionMarker, FileKind, FileName, LEADER_EPOCH_CHECKPOINT, Seal, SnapshotName,
};
use ottla_storage::leader_epochs::LeaderEpochs;

use super::batch::MetadataReadError;
use super::former_log::{self, SALVAGED_SIZE_MAX};
use super::runs::{Break, Expected, Part, Run, find_runs, list_segments, segment_path};
use super::snapshots::{BOOTSTRAP_SNAPSHOT, Snapshots, offset_and_epoch};

/// The state of the files of a metadata log.
#[derive(Debug)]
pub(super) struct Inspection {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The snapshots up to the newest intact one.
    pub(super) snapshots: Snapshots,
    /// The content of that one.
    pub(super) snapshot: Option<Snapshot>,
    /// The later snapshots, newest first.
    corrupt_snapshots: Vec<SnapshotName>,
    runs: Vec<Run>,
    expected: Expected,
    /// The end of the records that were synced and committed, according to the file of that end.
    committed: OffsetAndEpoch,
    /// The former end and the salvaged batches of an earlier start.
    recorded: Option<(OffsetAndEpoch, Bytes)>,
    pub(super) recorded_voters: Option<(Offset, VoterSet)>,
}

impl Inspection {
    /// Reads the log in `dir`, whose records were synced and committed up to `committed`. Removes only
    /// temporary files. Blocks on disk I/O.
    ///
    /// Errors: the disk failed, or a file is from a newer version.
    pub(super) fn run(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        committed: OffsetAndEpoch,
        quorum_epoch: LeaderEpoch,
    ) -> Result<Self, MetadataReadError> {
        // Find the newest snapshot that is intact.
        let mut snapshots = Snapshots::open(Arc::clone(disk), dir)?;
        let mut corrupt_snapshots = Vec::new();
        let snapshot = loop {
            let Some(name) = snapshots.newest() else { break None };
            match snapshots.read(name) {
                Err(MetadataReadError::Corrupt { .. }) => {
                    snapshots.forget(name);
                    corrupt_snapshots.push(name);
                }
                read => break Some(read?),
            }
        };

        // The checkpoint only helps to judge the epochs of batches, so a corrupt one counts as empty.
        let epochs = match read_epochs(&**disk, &dir.join(LEADER_EPOCH_CHECKPOINT)) {
            Err(CheckpointError::Storage(error)) if !error.is_corruption() => return Err(error.into()),
            read => read.ok().flatten().unwrap_or_default(),
        };
        let expected = Expected {
            epochs: LeaderEpochs::new(epochs),
            quorum_epoch,
            committed: committed.offset,
            snapshot_end: snapshots.newest().map_or(Offset::ZERO, |name| name.offset),
            snapshot_epoch: snapshots.newest().map(|name| LeaderEpoch(name.epoch)),
        };

        Ok(Self {
            runs: find_runs(&**disk, dir, &expected)?,
            recorded: former_log::read_end(&**disk, dir, quorum_epoch)?,
            recorded_voters: former_log::read_voters(&**disk, dir)?,
            disk: Arc::clone(disk),
            dir: dir.to_path_buf(),
            snapshots,
            snapshot,
            corrupt_snapshots,
            expected,
            committed,
        })
    }

    /// Describes a corrupt file, if there is one.
    pub(super) fn corruption(&self) -> Option<String> {
        if let Some(name) = self.corrupt_snapshots.first() {
            return Some(format!("the snapshot {} is corrupt", self.snapshots.path(*name).display()));
        }
        let run = self.runs.iter().rfind(|run| self.ends_in_corruption(run))?;
        let path = segment_path(&self.dir, run.last_part().segment);
        Some(format!("{} is corrupt at offset {}", path.display(), run.offsets.end))
    }

    /// Returns `true` if the only snapshot is that of formatting, and is corrupt. It may have had bootstrap
    /// records that are not in the log yet.
    pub(super) fn has_lost_bootstrap(&self) -> bool {
        self.corrupt_snapshots == [BOOTSTRAP_SNAPSHOT]
    }

    /// Returns `true` if an earlier start has recorded a former end.
    pub(super) fn has_recorded_end(&self) -> bool {
        self.recorded.is_some()
    }

    /// Returns the end of the records that can be replayed.
    pub(super) fn kept_end(&self) -> OffsetAndEpoch {
        let of_run = |run: &Run| Some(OffsetAndEpoch { epoch: run.epoch?, offset: run.offsets.end });
        self.kept_run().and_then(of_run).unwrap_or(OffsetAndEpoch::ZERO).max(self.snapshot_end())
    }

    /// Returns the end of the records that the log is known to have had, if that is beyond the kept end. The
    /// evidence is a former end from an earlier start, a corrupt snapshot, intact batches after the
    /// corruption, and the committed end.
    pub(super) fn lost_end(&self) -> Option<OffsetAndEpoch> {
        let kept_end = self.kept_end();
        let ends = [
            self.recorded.as_ref().map(|(end, _)| *end),
            self.corrupt_snapshots.first().copied().map(offset_and_epoch),
            self.later_run().map(|run| self.end_in(run, run.offsets.end)),
        ];

        let committed = Some(self.committed).filter(|end| end.offset > kept_end.offset);
        ends.into_iter().flatten().filter(|end| *end > kept_end).max().max(committed)
    }

    /// Returns the latest voters of a dynamic quorum in any file, with the offset of their record.
    pub(super) fn voters(&self) -> Option<(Offset, VoterSet)> {
        let record = self.snapshot.as_ref().and_then(|snapshot| snapshot.voters.as_ref());
        let of_snapshot =
            record.map(|record| (self.expected.snapshot_end.plus(-1), VoterSet::from_record(record)));
        let of_log = self.runs.iter().rev().find_map(|run| run.voters.clone());
        [self.recorded_voters.clone(), of_snapshot, of_log]
            .into_iter()
            .flatten()
            .max_by_key(|(offset, _)| *offset)
    }

    /// Copies the segments with invalid bytes aside.
    pub(super) fn keep_copies(&self) {
        if self.is_damaged() {
            let corrupt = self.runs.iter().filter(|run| self.ends_in_corruption(run));
            let mut paths: Vec<_> =
                corrupt.map(|run| segment_path(&self.dir, run.last_part().segment)).collect();
            paths.dedup();
            former_log::keep_copies(&*self.disk, &self.dir, &paths);
        }
    }

    /// Durably records and returns the remains of the log, if this replica may have acknowledged records
    /// beyond the kept end. Call it before [`Self::reduce`], which removes the evidence.
    ///
    /// `synced` is the end up to which the log is known to have been synced.
    pub(super) fn record_former_log(
        &self,
        synced: OffsetAndEpoch,
    ) -> Result<Option<FormerLog>, StorageError> {
        // A synced end at or below the snapshot shows no loss, even if its epoch is higher: a fetched
        // snapshot may have replaced uncommitted records of that epoch.
        let is_lost = synced > self.kept_end() && synced.offset > self.expected.snapshot_end;
        let end = self.lost_end().max(self.end_of_corrupt_tail()).max(is_lost.then_some(synced));
        let Some(end) = end else { return Ok(None) };

        // An earlier start has already removed the batches that it salvaged from the segments.
        let salvaged = match &self.recorded {
            Some((recorded, salvaged)) if *recorded == end => salvaged.clone(),
            _ => self.salvage()?,
        };

        let voters = self.voters();
        if let Some((offset, voters)) = &voters {
            former_log::write_voters_durably(&*self.disk, &self.dir, *offset, voters)?;
        }
        former_log::write_end(&*self.disk, &self.dir, end, &salvaged)?;
        Ok(Some(FormerLog { end, voters: voters.map(|(_, voters)| voters).unwrap_or_default(), salvaged }))
    }

    /// Reduces the files to the snapshot and the kept run. After a crash, the next start finds the same run.
    pub(super) fn reduce(&self) -> Result<(), StorageError> {
        // The log would reject a segment that differs from its seal, even one that the snapshot covers.
        self.remove_files(|name| Seal::parse(name).is_some())?;

        // Opening the log truncates a torn tail.
        if self.runs.len() <= 1 && !self.is_damaged() {
            return Ok(());
        }

        // Remove everything after the kept run.
        self.remove_files(is_derived)?;
        let parts = self.kept_parts();
        if let Some(last) = parts.last() {
            self.discard_segments(|segment| segment > last.segment)?;
            let file = self.disk.open(&segment_path(&self.dir, last.segment), OpenMode::Existing)?;
            file.set_len(last.positions.end)?;
            file.sync_data()?;
        } else {
            self.discard_segments(|_| true)?;
        }

        // A segment must start with an intact batch. So the kept batches of the first one get a new file.
        let start = parts.first().map_or(self.expected.snapshot_end, |first| first.offsets.start);
        if parts.first().is_none_or(|first| first.segment != start) {
            let count = parts.iter().take_while(|part| part.segment < start).count();
            replace_file(&*self.disk, &segment_path(&self.dir, start), &self.read(&parts[..count])?)?;
        }
        self.discard_segments(|segment| segment < start)?;

        for name in &self.corrupt_snapshots {
            self.discard(&self.snapshots.path(*name))?;
        }

        // The epoch checkpoint is evidence against a corrupt epoch, which a start after a crash would need
        // again. So it is removed last. The log rebuilds it.
        self.disk.remove_file(&self.dir.join(LEADER_EPOCH_CHECKPOINT))?;
        self.disk.sync_dir(&self.dir)
    }

    /// Returns `true` if no crash can explain the state of the files.
    fn is_damaged(&self) -> bool {
        self.corruption().is_some() || self.lost_end().is_some()
    }

    fn snapshot_end(&self) -> OffsetAndEpoch {
        self.snapshots.newest().map_or(OffsetAndEpoch::ZERO, offset_and_epoch)
    }

    /// Returns the run that continues the snapshot, and so can be replayed.
    fn kept_run(&self) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.reaches(self.expected.snapshot_end))
    }

    /// Returns the whole kept run if the log starts with it, and otherwise its parts after the snapshot.
    fn kept_parts(&self) -> &[Part] {
        let Some(run) = self.kept_run() else { return &[] };
        if run.offsets.start == self.runs[0].offsets.start {
            return &run.parts;
        }
        let covered = run.parts.partition_point(|part| part.offsets.end <= self.expected.snapshot_end);
        &run.parts[covered..]
    }

    /// Returns `true` if invalid bytes follow `run` that no crash explains. A torn write below the committed
    /// end is corruption too, because those records were synced.
    fn ends_in_corruption(&self, run: &Run) -> bool {
        match run.broken_by {
            Some(Break::Corruption) => true,
            Some(Break::TornWrite) => run.offsets.end < self.committed.offset,
            Some(Break::Gap) | None => false,
        }
    }

    /// Returns `true` if nothing after the kept run can have been synced, and so acknowledged.
    fn ends_with_kept_run(&self) -> bool {
        self.kept_run().is_some_and(|run| {
            run.broken_by != Some(Break::Corruption) && run.offsets.end >= self.committed.offset
        })
    }

    /// Returns the last run, if it is beyond the kept one and may have been synced.
    fn later_run(&self) -> Option<&Run> {
        if self.ends_with_kept_run() {
            return None;
        }
        self.runs.last().filter(|run| run.offsets.start > self.expected.snapshot_end)
    }

    /// Returns the end of the first record of a corrupt last batch, if that is beyond the kept end. Batches
    /// are replicated whole, so a log with that record has the others too.
    fn end_of_corrupt_tail(&self) -> Option<OffsetAndEpoch> {
        if self.ends_with_kept_run() {
            return None;
        }
        let run = self.runs.last().filter(|run| self.ends_in_corruption(run))?;
        Some(self.end_in(run, run.offsets.end.next())).filter(|end| *end > self.kept_end())
    }

    /// Returns the end of a log that has `run`, and all records below `offset`.
    fn end_in(&self, run: &Run, offset: Offset) -> OffsetAndEpoch {
        let known = run.epoch.unwrap_or(self.kept_end().epoch);
        if run.epoch.is_some() && offset == run.offsets.end {
            return OffsetAndEpoch { epoch: known, offset };
        }

        // The sync that precedes an acknowledgement has written the epoch to the checkpoint.
        let recorded = self.expected.epochs.epoch_at(offset.plus(-1));
        OffsetAndEpoch { epoch: recorded.unwrap_or(known).max(known), offset }
    }

    /// Returns the batches of the last run, if they are not kept.
    fn salvage(&self) -> Result<Bytes, StorageError> {
        // A client can put bytes that look like a batch inside a record, and the scan may find those after a
        // corrupt header. Invalid bytes follow such a forged batch, so only a run that ends cleanly is
        // salvaged.
        let Some(run) = self.later_run().filter(|run| run.broken_by.is_none()) else {
            return Ok(Bytes::new());
        };

        let size: u64 = run.parts.iter().map(|part| part.positions.end - part.positions.start).sum();
        if size > SALVAGED_SIZE_MAX {
            return Ok(Bytes::new());
        }
        self.read(&run.parts).map(Bytes::from)
    }

    /// Returns the bytes of `parts`, concatenated.
    fn read(&self, parts: &[Part]) -> Result<Vec<u8>, StorageError> {
        let mut bytes = Vec::new();
        for Part { segment, positions, .. } in parts.iter().filter(|part| !part.positions.is_empty()) {
            let file = self.disk.open(&segment_path(&self.dir, *segment), OpenMode::ReadOnly)?;
            let filled = bytes.len();
            bytes.resize(filled + (positions.end - positions.start) as usize, 0);
            read_exact_at(&*file, &mut bytes[filled..], positions.start)?;
        }
        Ok(bytes)
    }

    fn remove_files(&self, is_selected: fn(&str) -> bool) -> Result<(), StorageError> {
        for entry in self.disk.list(&self.dir)? {
            if is_selected(&entry.name) {
                self.disk.remove_file(&self.dir.join(&entry.name))?;
            }
        }
        Ok(())
    }

    /// Durably removes the segments whose base offsets are selected.
    fn discard_segments(&self, is_selected: impl Fn(Offset) -> bool) -> Result<(), StorageError> {
        for segment in list_segments(&*self.disk, &self.dir)?.into_iter().rev() {
            if is_selected(segment) {
                self.discard(&segment_path(&self.dir, segment))?;
            }
        }
        self.disk.sync_dir(&self.dir)
    }

    /// Moves a file aside. Deletes it if it has a copy there, or is only the leftover of a crash.
    fn discard(&self, path: &Path) -> Result<(), StorageError> {
        let aside = former_log::aside_path(&self.dir, path);
        if !self.is_damaged() || self.disk.exists(&aside)? {
            return self.disk.remove_file(path).map(drop);
        }

        let aside_dir = self.dir.join(CORRUPT_METADATA_DIR);
        self.disk.create_dir_all(&aside_dir)?;
        self.disk.rename(path, &aside)?;
        self.disk.sync_dir(&aside_dir)
    }
}

/// Returns `true` for the name of a file that describes the content of a segment. The log rebuilds those.
fn is_derived(name: &str) -> bool {
    FileName::parse(name).is_some_and(|file| file.kind != FileKind::Log)
        || CorruptionMarker::parse(name).is_some()
}
