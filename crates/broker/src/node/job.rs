//! Blocking disk jobs of the control plane.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::clock::Suspension;
use ottla_protocol::types::{Offset, TopicPartition};
use ottla_storage::io::Disk;
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};
use ottla_storage::log::{FlushTicket, Unlink};
use ottla_storage::log_dir::{CheckpointKind, LogDir};
use ottla_storage::{StorageError, incarnation};

use crate::message::JobQueue;
use crate::node::clock;
use crate::node::metadata_log::{QuorumJob, QuorumJobDone};

/// A blocking disk job. The host runs it on another thread.
#[derive(Debug)]
pub struct NodeJob(pub(super) Work);

/// The result of a [`NodeJob`], to be passed back to the node that created the job.
#[derive(Debug)]
pub struct NodeJobDone(pub(super) WorkDone);

#[derive(Debug)]
pub(super) enum Work {
    Quorum(QuorumJob),
    /// Replaces checkpoint files of a log directory.
    Checkpoints {
        log_dir: usize,
        dir: Arc<LogDir>,
        files: Vec<CheckpointFile>,
    },
    /// Stores the suspension of deletions by time in the metadata directory.
    StoreSuspension {
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        suspension: Option<Suspension>,
    },
    /// Closes a log directory.
    Close(CloseLogDir),
    /// Removes replica directories whose deletion was pending when the broker stopped.
    RemoveDirs {
        disk: Arc<dyn Disk>,
        dirs: Vec<PathBuf>,
    },
}

#[derive(Debug)]
pub(super) enum WorkDone {
    Quorum(QuorumJobDone),
    Checkpoints { log_dir: usize, result: Result<(), StorageError> },
    Closed { log_dir: usize, result: Result<(), StorageError> },
    SuspensionStored(Result<Option<Suspension>, StorageError>),
    DirsRemoved(Result<(), StorageError>),
}

/// The content of one checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckpointFile {
    pub(super) kind: CheckpointKind,
    pub(super) entries: Vec<(TopicPartition, Offset)>,
}

/// The final job on a log directory: syncs the metadata log, writes the checkpoint files, and then writes the
/// clean shutdown marker.
#[derive(Debug)]
pub(super) struct CloseLogDir {
    pub(super) log_dir: usize,
    pub(super) dir: Arc<LogDir>,
    pub(super) metadata_log: Option<FlushTicket>,
    pub(super) files: Vec<CheckpointFile>,
    /// The broker epoch for the marker; `None` if a log in the directory was not closed cleanly.
    pub(super) clean_shutdown: Option<i64>,
}

impl NodeJob {
    /// Returns the thread pool for this job.
    #[must_use]
    pub fn queue(&self) -> JobQueue<'_> {
        match &self.0 {
            Work::Quorum(QuorumJob::Persist(_) | QuorumJob::Sync(..)) => JobQueue::Metadata,
            Work::Quorum(_) | Work::RemoveDirs { .. } | Work::StoreSuspension { .. } => JobQueue::General,
            Work::Checkpoints { dir, .. } => JobQueue::Sync(dir.path()),
            Work::Close(close) => JobQueue::Bulk(close.dir.path()),
        }
    }

    /// Runs the job. Blocks on disk I/O.
    #[must_use]
    pub fn run(self) -> NodeJobDone {
        NodeJobDone(match self.0 {
            Work::Quorum(job) => WorkDone::Quorum(job.run()),
            Work::Checkpoints { log_dir, dir, files } => {
                WorkDone::Checkpoints { log_dir, result: write_files(&dir, &files) }
            }
            Work::Close(close) => WorkDone::Closed { log_dir: close.log_dir, result: close.run() },
            Work::StoreSuspension { disk, dir, suspension } => {
                WorkDone::SuspensionStored(clock::store(&*disk, &dir, suspension).map(|()| suspension))
            }
            Work::RemoveDirs { disk, dirs } => {
                let result = dirs.into_iter().try_for_each(|dir| remove_dir(&*disk, dir));
                WorkDone::DirsRemoved(result)
            }
        })
    }
}

/// Removes the directory of a deleted replica, or of a copy that no move needs.
fn remove_dir(disk: &dyn Disk, dir: PathBuf) -> Result<(), StorageError> {
    let name = ReplicaDirName::parse(&dir.file_name().unwrap_or_default().to_string_lossy());
    if name.is_some_and(|name| name.kind == ReplicaDirKind::Future) {
        // A partly removed copy must not keep its name.
        Unlink::future_dir(dir).run(disk)
    } else {
        disk.remove_dir_all(&dir).map(drop)
    }
}

impl CloseLogDir {
    fn run(self) -> Result<(), StorageError> {
        let dir = Arc::clone(&self.dir);
        self.sync_and_mark().inspect_err(|_| {
            // Data may have been lost, so remove the incarnation file. If that fails too, the disk must be
            // remounted, which also invalidates the file.
            let _ = incarnation::remove(&**dir.disk(), dir.path());
        })
    }

    fn sync_and_mark(self) -> Result<(), StorageError> {
        if let Some(ticket) = self.metadata_log {
            ticket.run()?;
        }
        write_files(&self.dir, &self.files)?;
        match self.clean_shutdown {
            Some(broker_epoch) => self.dir.write_clean_shutdown(broker_epoch),
            None => Ok(()),
        }
    }
}

fn write_files(dir: &LogDir, files: &[CheckpointFile]) -> Result<(), StorageError> {
    files.iter().try_for_each(|file| {
        dir.write_checkpoint(file.kind, file.entries.iter().map(|(partition, offset)| (partition, *offset)))
    })
}
