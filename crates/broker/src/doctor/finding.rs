//! Findings of the doctor, and their repairs.

use std::fmt;
use std::path::{Path, PathBuf};

use ottla_storage::StorageError;
use ottla_storage::io::Disk;
use ottla_storage::journal::CorruptCommit;
use ottla_storage::log::CorruptRange;
use ottla_storage::repair::{remove_corrupt_ranges, set_aside};

const DOES_NOT_START: &str = "the broker does not start";

/// Severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// Informational; the next startup handles it.
    Note,
    /// Records are lost or unreachable, or the broker will not start.
    Problem,
}

/// One observation about a file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The severity: a note, or a problem for the operator.
    pub severity: Severity,
    /// The file or directory concerned.
    pub path: PathBuf,
    /// Byte position in the file.
    pub position: Option<u64>,
    /// The description: a sentence in lower case, without a full stop.
    pub description: String,
    /// The action that the next startup takes.
    pub at_start: Option<String>,
    /// The action that the operator can take: a sentence in lower case, without a full stop.
    pub remedy: Option<String>,
    /// The repair that the doctor offers.
    pub repair: Option<Repair>,
}

impl Finding {
    /// Creates a finding with [`Severity::Note`].
    #[must_use]
    pub fn note(path: &Path, description: impl Into<String>) -> Self {
        Self {
            severity: Severity::Note,
            path: path.to_path_buf(),
            position: None,
            description: description.into(),
            at_start: None,
            remedy: None,
            repair: None,
        }
    }

    /// Creates a finding with [`Severity::Problem`].
    #[must_use]
    pub fn problem(path: &Path, description: impl Into<String>) -> Self {
        Self { severity: Severity::Problem, ..Self::note(path, description) }
    }

    /// Sets [`Self::at_start`].
    #[must_use]
    pub fn with_start(self, at_start: impl Into<String>) -> Self {
        Self { at_start: Some(at_start.into()), ..self }
    }

    /// Marks the finding as a reason for which the broker does not start.
    #[must_use]
    pub fn preventing_start(self) -> Self {
        self.with_start(DOES_NOT_START)
    }

    /// Returns `true` if the broker does not start because of this finding.
    #[must_use]
    pub fn prevents_start(&self) -> bool {
        self.at_start.as_deref() == Some(DOES_NOT_START)
    }

    /// Sets [`Self::remedy`].
    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    pub(super) fn with_repair(self, repair: Repair) -> Self {
        Self { repair: Some(repair), ..self }
    }

    pub(super) fn at(self, position: u64) -> Self {
        Self { position: Some(position), ..self }
    }
}

/// A repair for a finding. Replaced or removed files are kept under another name; removed directories are
/// not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Removes corrupt bytes from a segment, and keeps the valid batches around them.
    RemoveCorruptBytes(Vec<CorruptRange>),
    /// Replaces corrupt commits of the journal with empty ones, so that the others can be replayed.
    DiscardCommits(CorruptCommit),
    /// Renames derived files, so that the next startup rebuilds them.
    SetAside(Vec<PathBuf>),
    /// Removes a stray replica directory, including its records.
    RemoveDir(PathBuf),
}

impl Repair {
    /// Returns `true` if the repair permanently deletes readable records.
    #[must_use]
    pub const fn loses_records(&self) -> bool {
        matches!(self, Self::RemoveDir(_))
    }

    /// Runs the repair. The caller must hold the log directory's lock. Blocks on disk I/O.
    pub fn run(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        match self {
            Self::RemoveCorruptBytes(ranges) => match ranges.first() {
                Some(first) => remove_corrupt_ranges(disk, &first.path, ranges).map(drop),
                None => Ok(()),
            },
            Self::DiscardCommits(corrupt) => corrupt.discard(disk),
            Self::SetAside(paths) => {
                for path in paths {
                    match set_aside(disk, path) {
                        Err(error) if !error.is_not_found() => return Err(error),
                        _ => {}
                    }
                }
                Ok(())
            }
            Self::RemoveDir(path) => disk.remove_dir_all(path).map(drop),
        }
    }
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RemoveCorruptBytes(ranges) => {
                let bytes: u64 = ranges.iter().map(|range| range.to - range.from).sum();
                write!(
                    f,
                    "remove the {bytes} corrupt bytes, and keep the original file with the suffix .corrupt"
                )
            }
            Self::DiscardCommits(_) => f.write_str(
                "discard the corrupt bytes, and keep the original file with the suffix .corrupt; a log that lacks their records ends before them",
            ),
            Self::SetAside(_) => {
                f.write_str("rename the file with the suffix .corrupt; the next start rebuilds it")
            }
            Self::RemoveDir(_) => f.write_str("remove the directory and the records in it"),
        }
    }
}
