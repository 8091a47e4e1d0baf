//! Blocking disk jobs of the metadata log.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_replication::quorum::SyncPoint;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, replace_file};
use ottla_storage::log::{FlushTicket, Flushed, Unlink};

use super::follower::{Received, ReceivedTask};
use super::former_log::keep_copies;
use super::snapshots::{SnapshotTask, SnapshotWritten};
use super::verification::{Verified, VerifyTask};

/// A blocking disk job of the metadata log.
#[derive(Debug)]
pub(crate) enum QuorumJob {
    /// Writes the vote and the epoch to `quorum-state`.
    Persist(PersistTask),
    /// Syncs the log at least up to this point.
    Sync(FlushTicket, SyncPoint),
    /// Writes a snapshot.
    Snapshot(Box<SnapshotTask>),
    /// Completes a fetched snapshot.
    Received(ReceivedTask),
    /// Verifies the log and its newest snapshot.
    Verify(VerifyTask),
    /// Copies the corrupt file `path` of the log in `dir` aside.
    KeepCopy { disk: Arc<dyn Disk>, dir: PathBuf, path: PathBuf },
    /// Unlinks obsolete files.
    Unlink { disk: Arc<dyn Disk>, unlink: Unlink },
}

/// The next content of `quorum-state`.
#[derive(Debug)]
pub(crate) struct PersistTask {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    pub(super) content: String,
    pub(super) sequence: u64,
}

/// The result of a [`QuorumJob`].
#[derive(Debug)]
pub(crate) enum QuorumJobDone {
    Persisted(Result<u64, StorageError>),
    /// The write failed with a transient error and must be retried.
    NotPersisted(PersistTask, StorageError),
    Synced(Result<(SyncPoint, Flushed), StorageError>),
    Snapshot(Result<SnapshotWritten, StorageError>),
    Received(Result<Received, StorageError>),
    Verified(Verified),
    CopyKept,
    Unlinked(Result<(), StorageError>),
}

impl QuorumJob {
    /// Runs the job. Blocks on disk I/O.
    pub(crate) fn run(self) -> QuorumJobDone {
        match self {
            Self::Persist(task) => match replace_file(&*task.disk, &task.path, task.content.as_bytes()) {
                Err(error) if error.is_transient() => QuorumJobDone::NotPersisted(task, error),
                written => QuorumJobDone::Persisted(written.map(|()| task.sequence)),
            },
            Self::Sync(ticket, point) => QuorumJobDone::Synced(ticket.run().map(|flushed| (point, flushed))),
            Self::Snapshot(task) => QuorumJobDone::Snapshot(task.run()),
            Self::Received(task) => QuorumJobDone::Received(task.run()),
            Self::Verify(task) => QuorumJobDone::Verified(task.run()),
            Self::KeepCopy { disk, dir, path } => {
                keep_copies(&*disk, &dir, &[path]);
                QuorumJobDone::CopyKept
            }
            Self::Unlink { disk, unlink } => QuorumJobDone::Unlinked(unlink.run(&*disk)),
        }
    }
}
