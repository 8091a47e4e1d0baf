//! The jobs with which a repair gets its batches (docs/design/recovery.md#corrupt-ranges). A log job then
//! applies them.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::types::Offset;
use ottla_storage::StorageError;
use ottla_storage::log::Recopy;
use ottla_storage::remote::{RemoteError, RemoteSegment, RemoteStorage};

use crate::message::JobQueue;

/// Size in bytes from which a download takes no further batch.
const DOWNLOAD_SIZE: usize = 1 << 20;

/// A blocking step of a repair.
#[derive(Debug)]
pub enum RepairJob {
    /// Download the intact batches of a remote segment from this offset on.
    Download(Arc<RemoteStorage>, Arc<RemoteSegment>, Offset),
    /// Add fetched batches to a recopy.
    Append(Box<Recopy>, Bytes),
    /// Remove the files of a recopy.
    Discard(Box<Recopy>),
}

/// The result of a [`RepairJob`].
#[derive(Debug)]
pub enum RepairJobDone {
    /// The batches of a download.
    Downloaded(Result<Vec<u8>, RemoteError>),
    /// The recopy, and the result of the append.
    Appended(Box<Recopy>, Result<(), StorageError>),
    /// The recopy has ended.
    Discarded,
}

impl RepairJob {
    pub(super) fn queue(&self) -> JobQueue<'_> {
        match self {
            Self::Download(..) => JobQueue::RemoteRead,
            Self::Append(recopy, _) | Self::Discard(recopy) => JobQueue::Bulk(recopy.dir()),
        }
    }

    pub(super) fn run(self) -> RepairJobDone {
        match self {
            Self::Download(storage, segment, offset) => {
                RepairJobDone::Downloaded(storage.read_intact(&segment, offset, DOWNLOAD_SIZE))
            }
            Self::Append(mut recopy, records) => {
                let result = recopy.append(&records);
                RepairJobDone::Appended(recopy, result)
            }
            Self::Discard(recopy) => {
                if let Err(error) = recopy.discard() {
                    tracing::warn!(%error, "failed to delete the files of a recopy; will retry at the next start");
                }
                RepairJobDone::Discarded
            }
        }
    }
}
