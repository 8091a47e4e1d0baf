//! The disk work of the scrubber (docs/design/recovery.md#scrubber).

use std::path::Path;

use ottla_storage::log::{ScrubRead, ScrubStep};
use ottla_storage::scrub_progress::{ProgressFile, ScrubProgress};

/// One job of a shard's scrubber.
#[derive(Debug)]
pub enum ScrubJob {
    /// Read the stored progress.
    Load(ProgressFile),
    /// Store the progress.
    Store(ProgressFile, ScrubProgress),
    /// Verify a part of a segment.
    Verify(ScrubStep),
}

/// The result of each [`ScrubJob`].
#[derive(Debug)]
pub enum ScrubJobDone {
    /// The stored progress, which is empty if there is none.
    Loaded(ScrubProgress),
    /// The progress was stored, or the attempt has failed.
    Stored,
    /// The result of a step.
    Verified(ScrubRead),
}

impl ScrubJob {
    /// Returns the file that the job accesses.
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Load(file) | Self::Store(file, _) => file.path(),
            Self::Verify(step) => step.path(),
        }
    }

    /// Runs the job. Blocks on disk I/O.
    pub(crate) fn run(self) -> ScrubJobDone {
        match self {
            Self::Load(file) => ScrubJobDone::Loaded(file.read().unwrap_or_default()),
            Self::Store(file, progress) => {
                if let Err(error) = file.write(&progress) {
                    tracing::debug!(%error, "failed to store the scrubber's progress; a restart repeats some work");
                }
                ScrubJobDone::Stored
            }
            Self::Verify(step) => ScrubJobDone::Verified(step.run()),
        }
    }
}
