//! The producer snapshots in the directory of a log.
//!
//! A snapshot is named after an offset, and holds the producer state of the batches before that offset.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::types::Offset;

use super::untrusted_snapshots::UntrustedSnapshots;
use crate::error::StorageError;
use crate::io::{Disk, OpenMode, replace_file};
use crate::layout::{FileKind, FileName};

/// The offsets of the producer snapshots of one log.
///
/// Invariant: no snapshot is both trusted and [untrusted](super::untrusted_snapshots). A flush deletes the
/// untrusted ones on another thread, so an offset leaves that set before its file is written again.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// The snapshots that may be loaded. The queries of this type return only these.
    trusted: BTreeSet<Offset>,
    untrusted: UntrustedSnapshots,
}

impl Snapshots {
    /// Returns the snapshots of a log that is being opened, and whose directory has those at `offsets`.
    pub(super) fn new(offsets: BTreeSet<Offset>) -> Self {
        Self { trusted: offsets, untrusted: UntrustedSnapshots::default() }
    }

    /// Returns the path of the snapshot at `offset` of the log in `dir`.
    pub(super) fn path(dir: &Path, offset: Offset) -> PathBuf {
        FileName::live(offset, FileKind::ProducerSnapshot).in_dir(dir)
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.trusted.contains(&offset)
    }

    pub(super) fn oldest(&self) -> Option<Offset> {
        self.trusted.first().copied()
    }

    pub(super) fn newest(&self) -> Option<Offset> {
        self.trusted.last().copied()
    }

    /// Returns the newest snapshot at or below `offset`.
    pub(super) fn floor(&self, offset: Offset) -> Option<Offset> {
        self.trusted.range(..=offset).next_back().copied()
    }

    /// Returns the oldest snapshot at or above `offset`.
    pub(super) fn ceiling(&self, offset: Offset) -> Option<Offset> {
        self.trusted.range(offset..).next().copied()
    }

    /// Returns the snapshots within `offsets`, the oldest first.
    pub(super) fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = Offset> {
        self.trusted.range(offsets).copied()
    }

    /// Returns the snapshots that the next flush must delete.
    pub(super) const fn untrusted(&self) -> &UntrustedSnapshots {
        &self.untrusted
    }

    /// Writes the snapshot at `offset` in place. Does not sync. After an error, the file may be incomplete.
    pub(super) fn write(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        offset: Offset,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        debug_assert!(!self.contains(offset), "a failed write must not tear a trusted snapshot");

        self.untrusted.forget(offset);
        disk.open(&Self::path(dir, offset), OpenMode::Truncate)?.write_at(&[IoSlice::new(bytes)], 0)?;
        self.trusted.insert(offset);
        Ok(())
    }

    /// Atomically and durably creates or replaces the snapshot at `offset`. Blocks on disk I/O.
    pub(super) fn replace(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        offset: Offset,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        self.untrusted.forget(offset);
        replace_file(disk, &Self::path(dir, offset), bytes)?;
        self.trusted.insert(offset);
        Ok(())
    }

    /// Forgets the snapshot at `offset`, and leaves its file to the caller. Returns `false` if there is none.
    pub(super) fn forget(&mut self, offset: Offset) -> bool {
        self.trusted.remove(&offset)
    }

    /// Undoes a call of [`Self::forget`] that has returned `true`. The file must be unchanged.
    pub(super) fn remember(&mut self, offset: Offset) {
        debug_assert!(!self.untrusted.contains(offset), "a flush would delete the snapshot");
        self.trusted.insert(offset);
    }

    /// Forgets the snapshots above `offset`, and returns them. Their files are left to the caller.
    pub(super) fn forget_above(&mut self, offset: Offset) -> BTreeSet<Offset> {
        self.trusted.split_off(&offset.next())
    }

    /// Makes the snapshots above `offset` untrusted.
    pub(super) fn distrust_above(&mut self, offset: Offset) {
        let later = self.forget_above(offset);
        self.untrusted.add(later);
    }

    /// Makes the snapshot at `offset` untrusted, also if it is not known whether its file exists.
    pub(super) fn distrust(&mut self, offset: Offset) {
        self.forget(offset);
        self.untrusted.add([offset].into());
    }

    /// Durably removes the snapshots below `end`. Blocks on disk I/O.
    pub(super) fn remove_below(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        end: Offset,
    ) -> Result<(), StorageError> {
        while let Some(offset) = self.oldest().filter(|oldest| *oldest < end) {
            disk.remove_file(&Self::path(dir, offset))?;
            self.forget(offset);
        }
        disk.sync_dir(dir)
    }
}
