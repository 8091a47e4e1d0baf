//! The signs that a data directory is a copy, or was restored from one (docs/design/recovery.md#evidence).
//!
//! A node reads them once, when it starts, because its own writes erase them. An image of the whole device
//! shows none.

use std::path::Path;

use ottla_protocol::types::Offset;

use crate::io::Disk;
use crate::layout::{
    COMMITTED_METADATA, HIGH_WATERMARK_CHECKPOINT, INCARNATION, RECOVERY_POINT_CHECKPOINT, REMOTE_WRITER,
};
use crate::remote::writers;

/// The files that a running node keeps changing. A tool such as rsync replaces only files that differ.
pub const CHANGING_FILES: [&str; 4] =
    [INCARNATION, COMMITTED_METADATA, HIGH_WATERMARK_CHECKPOINT, RECOVERY_POINT_CHECKPOINT];

/// The origin of a data directory. The default shows no sign of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectoryOrigin {
    /// The directory's birth time in nanoseconds, if the file system records it.
    pub(crate) created_ns: Option<i64>,
    /// `true` if one of [`CHANGING_FILES`] was modified before it was created.
    pub(crate) has_restored_files: bool,
    /// `true` if the tokens for the bucket were written in a directory with another birth time, or their
    /// file was restored. This sign lasts until the bucket confirms the broker.
    has_foreign_tokens: bool,
    /// See [`Self::confirmed_at`].
    confirmed_at: Option<Offset>,
}

impl DirectoryOrigin {
    /// Examines the directory `dir`. Blocks on disk I/O.
    #[must_use]
    pub fn detect(disk: &dyn Disk, dir: &Path) -> Self {
        let created_ns = disk.origin(dir).and_then(|origin| origin.created_ns);
        let is_restored = |name: &str| disk.origin(&dir.join(name)).is_some_and(|origin| origin.is_copy);

        Self {
            created_ns,
            has_restored_files: CHANGING_FILES.into_iter().any(is_restored),
            has_foreign_tokens: writers::has_foreign_tokens(disk, dir, created_ns)
                || is_restored(REMOTE_WRITER),
            confirmed_at: writers::confirmed_at(disk, dir),
        }
    }

    /// Returns the metadata offset at which the bucket last confirmed the broker before this start, if ever.
    #[must_use]
    pub const fn confirmed_at(self) -> Option<Offset> {
        self.confirmed_at
    }

    /// Returns `true` if the directory showed any sign of a copy when the node started.
    #[must_use]
    pub const fn is_copy(self) -> bool {
        self.has_restored_files || self.has_foreign_tokens
    }

    /// Returns `true` for a copy in which the bucket has not confirmed the broker yet.
    #[must_use]
    pub const fn is_unconfirmed_copy(self) -> bool {
        // A restored checkpoint can stay unchanged long after the confirmation has replaced the tokens.
        if self.confirmed_at.is_some() { self.has_foreign_tokens } else { self.is_copy() }
    }
}
