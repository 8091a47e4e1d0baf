//! The background verification of the metadata log and its newest snapshot, which a running node otherwise
//! reads only for other nodes (docs/design/recovery.md#metadata-repair).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::ScrubberConfig;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::layout::SnapshotName;
use ottla_storage::leader_epochs::LeaderEpochs;

use super::batch::MetadataReadError;
use super::runs::{Expected, find_runs, list_segments, segment_path};
use super::snapshots::read_snapshot;
use super::{MetadataLog, QuorumJob};

/// Maximum time between two passes of the scrubber. The log is small, and the only voter can repair it only
/// while it runs.
const SCRUB_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The verification reads at an average of the scrubber's rate divided by this number.
const RATE_DIVISOR: u64 = 10;
/// Minimum time between two verifications that fetches of a snapshot cause.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The schedule of the verifications.
#[derive(Debug)]
pub(super) struct Schedule {
    scrubber: ScrubberConfig,
    /// The end of the last verification, or the start of the node. `None` while one is in progress.
    idle_since: Option<Monotonic>,
    /// `true` if a verification is needed soon, typically because another node has begun to fetch a snapshot.
    /// Its chunks cannot be verified one by one.
    pub(super) is_requested: bool,
}

impl Schedule {
    pub(super) fn new(scrubber: ScrubberConfig, now: Monotonic) -> Self {
        Self { scrubber, idle_since: Some(now), is_requested: false }
    }
}

/// The part of the log's state that changes whenever committed files are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Files {
    log_start_offset: Offset,
    snapshot: Option<SnapshotName>,
    repair_count: u64,
}

/// A blocking task that verifies the committed records.
#[derive(Debug)]
pub(crate) struct VerifyTask {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: Files,
    expected: Expected,
}

/// The result of a [`VerifyTask`].
#[derive(Debug)]
pub(crate) struct Verified {
    files: Files,
    result: Result<(), MetadataReadError>,
}

impl VerifyTask {
    /// Reads the files. Blocks on disk I/O.
    pub(super) fn run(self) -> Verified {
        Verified { files: self.files, result: self.verify_snapshot().and_then(|()| self.verify_segments()) }
    }

    fn verify_snapshot(&self) -> Result<(), MetadataReadError> {
        let Some(name) = self.files.snapshot else { return Ok(()) };
        let path = self.dir.join(name.to_string());
        self.evict(&path)?;
        read_snapshot(&*self.disk, &path).map(drop)
    }

    fn verify_segments(&self) -> Result<(), MetadataReadError> {
        let read = || {
            for segment in list_segments(&*self.disk, &self.dir)? {
                self.evict(&segment_path(&self.dir, segment))?;
            }
            find_runs(&*self.disk, &self.dir, &self.expected)
        };
        let runs = match read() {
            // A truncation has removed a listed segment. The next pass does not list it.
            Err(error) if error.is_not_found() => return Ok(()),
            runs => runs?,
        };

        // The log is intact if one run reaches from its start to the committed end.
        let start = self.files.log_start_offset;
        let (path, offset) = match runs.iter().rfind(|run| run.reaches(start)) {
            Some(run) if run.offsets.end >= self.expected.committed => return Ok(()),
            Some(run) => (segment_path(&self.dir, run.last_part().segment), run.offsets.end),
            None => (self.dir.clone(), start),
        };
        Err(MetadataReadError::Corrupt { path, offset, reason: "invalid or missing batch".into() })
    }

    /// Drops a file from the page cache, which would hide the content of the disk.
    fn evict(&self, path: &Path) -> Result<(), StorageError> {
        self.disk.open(path, OpenMode::ReadOnly).map(|file| file.evict_clean_pages(0))
    }
}

impl MetadataLog {
    /// Applies the dynamic configs of the scrubber.
    pub(crate) fn set_scrubber(&mut self, scrubber: ScrubberConfig) {
        self.verification.scrubber = scrubber;
    }

    /// Returns the time at which the next verification is due.
    pub(super) fn verification_deadline(&self) -> Monotonic {
        let Schedule { scrubber, idle_since: Some(idle_since), is_requested } = self.verification else {
            return Monotonic::NEVER;
        };
        if is_requested {
            return idle_since + REQUEST_INTERVAL_MIN;
        }
        if !scrubber.is_enabled {
            return Monotonic::NEVER;
        }

        // The pause is long enough to keep the average rate of reading below its share of the scrubber's.
        let snapshot_size =
            self.quorum.log().latest_snapshot().and_then(|name| self.quorum.log().snapshot_size(name));
        let size = self.log.size() + snapshot_size.unwrap_or(0);
        let by_rate = Duration::from_millis(size * RATE_DIVISOR * 1000 / scrubber.bytes_per_second_max);
        let interval = Duration::from_millis(scrubber.interval_ms.unsigned_abs());
        idle_since + interval.min(SCRUB_INTERVAL_MAX).max(by_rate)
    }

    /// Starts a verification if one is due.
    pub(super) fn maybe_verify(&mut self, now: Monotonic) {
        if now < self.verification_deadline() {
            return;
        }
        self.verification.idle_since = None;
        self.verification.is_requested = false;

        // Only committed records are verified, because no truncation changes those while the job reads them.
        let files = self.files();
        let expected = Expected {
            epochs: LeaderEpochs::new(self.log.leader_epochs().to_vec()),
            quorum_epoch: self.quorum.epoch(),
            committed: self.high_watermark().min(self.log.recovery_point()),
            snapshot_end: files.log_start_offset,
            snapshot_epoch: None,
        };
        let task = VerifyTask { disk: Arc::clone(&self.disk), dir: self.dir.clone(), files, expected };
        self.jobs.push_back(QuorumJob::Verify(task));
    }

    /// Handles the result of a verification.
    pub(super) fn on_verified(&mut self, verified: Verified, now: Monotonic) {
        debug_assert!(self.verification.idle_since.is_none(), "a verification ended that had not begun");
        self.verification.idle_since = Some(now);
        let Err(error) = verified.result else { return };

        if verified.files != self.files() {
            // The job may have missed a file that was deleted on purpose while it ran, so it is repeated.
            self.verification.is_requested = true;
        } else if let Err(error) = self.begin_repair(error) {
            tracing::warn!(%error, "failed to verify the metadata log");
        }
    }

    fn files(&self) -> Files {
        Files {
            log_start_offset: self.log.log_start_offset(),
            snapshot: self.snapshots.newest(),
            repair_count: self.repair_count,
        }
    }
}
