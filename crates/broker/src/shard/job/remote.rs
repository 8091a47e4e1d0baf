//! The jobs of tiered storage. All but those on the metadata snapshot block on the object store.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Reservation;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, Offset, PartitionId, TopicId, Uuid};
use ottla_storage::io::Disk;
use ottla_storage::log::{LocalStart, TimestampLookup, TimestampedOffset};
use ottla_storage::remote::backup::{ClusterBackup, OffsetsBackup, Owner, Series};
use ottla_storage::remote::{
    ListedPartition, ReadAhead, RemoteError, RemotePartition, RemoteRead, RemoteRecords, RemoteSearch,
    RemoteSegment, RemoteStorage, SegmentUpload, UploadError,
};

use super::{JobDone, ResponseIndex};
use crate::message::JobQueue;
use crate::shard::purgatory::DelayedOperationId;
pub(crate) use snapshot::MetadataSnapshot;

mod cluster_backup;
mod snapshot;

/// A job of the `RemoteLogManager`.
#[derive(Debug)]
pub struct RemoteJob(pub(crate) RemoteWork);

/// The work of a [`RemoteJob`].
#[derive(Debug)]
pub(crate) enum RemoteWork {
    LoadSnapshot(Arc<dyn Disk>, PathBuf),
    WriteSnapshot(Arc<dyn Disk>, PathBuf, MetadataSnapshot),
    /// Download the state with which a replica continues after a segment.
    Start(Arc<RemoteStorage>, Arc<RemoteSegment>),
    /// Check that the store has a segment.
    Audit(Arc<RemoteStorage>, Arc<RemoteSegment>),
    /// Check that the prefix belongs to the owner, and only then change it.
    Write(Arc<RemoteStorage>, Owner, Write),
}

/// A change of the object store.
#[derive(Debug)]
pub(crate) enum Write {
    /// No change besides the claim of the prefix.
    Claim {
        /// `true` to leave a prefix without an owner to `ottla restore`.
        awaits_restore: bool,
    },
    Upload {
        id: (PartitionId, Uuid),
        upload: SegmentUpload,
        broker: BrokerId,
        now: Timestamp,
    },
    Cleanup(RemotePartition, Cleanup),
    ClusterBackup {
        image: Arc<MetadataImage>,
        defaults: Box<TopicConfig>,
        previous: Option<Arc<ClusterBackup>>,
        now: Timestamp,
    },
    OffsetsBackup {
        partition: i32,
        end: Offset,
        backup: OffsetsBackup,
    },
}

/// One step of removing a partition's objects.
#[derive(Debug)]
pub(crate) enum Cleanup {
    /// Record the log start offset, and remove the record of the previous one.
    MarkLogStart(Offset, Option<Offset>),
    Delete(Vec<Arc<RemoteSegment>>),
    List,
    DeleteListed(ListedPartition),
    /// Delete the segments of a deleted topic, and whatever else is in the partition's directory.
    Purge(Vec<Arc<RemoteSegment>>),
}

/// The result of a [`RemoteJob`].
#[derive(Debug)]
pub struct RemoteJobDone(pub(crate) RemoteOutcome);

/// The result of each kind of [`RemoteWork`].
#[derive(Debug)]
pub(crate) enum RemoteOutcome {
    SnapshotLoaded(Option<MetadataSnapshot>),
    SnapshotWritten,
    Start(Arc<RemoteSegment>, Result<LocalStart, RemoteError>),
    Audited(Arc<RemoteSegment>, Result<(), RemoteError>),
    Claimed(Owner, Result<(), RemoteError>),
    Uploaded((PartitionId, Uuid), Result<(), UploadError>),
    /// The step, and the listing of a [`Cleanup::List`].
    Cleaned(PartitionId, Cleanup, Result<ListedPartition, RemoteError>),
    ClusterBackedUp(Result<Arc<ClusterBackup>, RemoteError>),
    OffsetsBackedUp(i32, Offset, Result<(), RemoteError>),
}

impl RemoteJob {
    pub(super) fn queue(&self) -> JobQueue<'_> {
        match &self.0 {
            RemoteWork::LoadSnapshot(_, path) | RemoteWork::WriteSnapshot(_, path, _) => JobQueue::Bulk(path),
            RemoteWork::Start(..) => JobQueue::RemoteRead,
            RemoteWork::Write(_, _, Write::Upload { .. }) => JobQueue::RemoteCopy,
            RemoteWork::Audit(..) | RemoteWork::Write(..) => JobQueue::RemoteExpiration,
        }
    }

    pub(super) fn run(self) -> RemoteJobDone {
        RemoteJobDone(match self.0 {
            RemoteWork::LoadSnapshot(disk, path) => {
                RemoteOutcome::SnapshotLoaded(MetadataSnapshot::read(&*disk, &path))
            }
            RemoteWork::WriteSnapshot(disk, path, snapshot) => {
                snapshot.write(&*disk, &path);
                RemoteOutcome::SnapshotWritten
            }
            RemoteWork::Start(storage, segment) => {
                let result = storage.start_after(&segment);
                RemoteOutcome::Start(segment, result)
            }
            RemoteWork::Audit(storage, segment) => {
                let result = storage.check_exists(&segment);
                RemoteOutcome::Audited(segment, result)
            }
            RemoteWork::Write(storage, owner, write) => write.run(&storage, owner),
        })
    }
}

impl Write {
    fn run(self, storage: &RemoteStorage, owner: Owner) -> RemoteOutcome {
        // A restore may take the prefix over while this cluster still runs.
        let check = || storage.check_claimed(&owner);
        match self {
            Self::Claim { awaits_restore } => {
                let result =
                    if awaits_restore { storage.check_restored(&owner) } else { storage.claim(&owner) };
                RemoteOutcome::Claimed(owner, result)
            }
            Self::Upload { id, upload, broker, now } => {
                let result =
                    check().map_err(UploadError::from).and_then(|()| upload.run(storage, broker, now));
                RemoteOutcome::Uploaded(id, result)
            }
            Self::Cleanup(partition, step) => {
                let result = check().and_then(|()| step.run(storage, &partition));
                RemoteOutcome::Cleaned(partition.id, step, result)
            }
            Self::ClusterBackup { image, defaults, previous, now } => {
                let backup = cluster_backup::of(&image, &defaults);
                let result = if previous.is_some_and(|previous| *previous == backup) {
                    Ok(())
                } else {
                    let name = (Series::Cluster, image.provenance.last_contained_offset.0);
                    let dated = ClusterBackup { timestamp_ms: now.0, ..backup.clone() };
                    check().and_then(|()| storage.put_backup(&owner, name, &dated))
                };
                RemoteOutcome::ClusterBackedUp(result.map(|()| Arc::new(backup)))
            }
            Self::OffsetsBackup { partition, end, backup } => {
                let name = (Series::Offsets(partition), end.0);
                let result = check().and_then(|()| storage.put_backup(&owner, name, &backup));
                RemoteOutcome::OffsetsBackedUp(partition, end, result)
            }
        }
    }
}

impl Cleanup {
    fn run(
        &self,
        storage: &RemoteStorage,
        partition: &RemotePartition,
    ) -> Result<ListedPartition, RemoteError> {
        match self {
            Self::MarkLogStart(offset, previous) => storage.put_log_start(partition, *offset, *previous)?,
            Self::Delete(segments) => storage.delete_segments(segments)?,
            Self::List => return storage.list(partition),
            Self::DeleteListed(listed) => storage.delete_listed(partition, listed)?,
            Self::Purge(segments) => {
                storage.delete_segments(segments)?;
                storage.delete_listed(partition, &storage.list(partition)?)?;
            }
        }
        Ok(ListedPartition::default())
    }
}

/// The request that waits for a [`RemoteReadJob`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum RemoteReader {
    /// A delayed Fetch, with the partition's index in it.
    Fetch(DelayedOperationId, usize),
    /// A delayed read in the share partition manager.
    Share(DelayedOperationId),
}

/// A read of records that are only in remote storage.
#[derive(Debug)]
pub struct RemoteReadJob {
    pub(crate) partition: PartitionId,
    pub(crate) reader: RemoteReader,
    pub(crate) read: PermittedRead,
}

/// A read with its share of `remote.log.reader.max.pending.tasks`.
#[derive(Debug)]
pub(crate) struct PermittedRead {
    pub read: RemoteRead,
    pub _permit: Reservation,
}

/// The result of a [`RemoteReadJob`].
#[derive(Debug)]
pub struct RemoteReadDone {
    pub(crate) partition: PartitionId,
    pub(crate) reader: RemoteReader,
    pub(crate) offset: Offset,
    pub(crate) result: Result<(RemoteRecords, Vec<ReadAhead>), RemoteError>,
}

impl RemoteReadJob {
    pub(super) fn run(self) -> RemoteReadDone {
        let Self { partition, reader, read: PermittedRead { read, _permit } } = self;
        RemoteReadDone { partition, reader, offset: read.request.offset, result: read.run() }
    }
}

/// A search by timestamp in both tiers of a log.
#[derive(Debug)]
pub struct TieredSearch {
    pub(crate) remote: RemoteSearch,
    pub(crate) local: TimestampLookup,
    /// `true` if `local` finds the largest local timestamp, and `remote` the largest remote one.
    pub(crate) finds_maximum: bool,
    pub(crate) _permit: Reservation,
}

impl TieredSearch {
    pub(super) fn run(self, waiter: DelayedOperationId, index: ResponseIndex) -> JobDone {
        let Self { remote, local, finds_maximum, _permit } = self;
        let is_larger = |found: &TimestampedOffset| finds_maximum && found.timestamp > remote.target;
        let result = match local.run() {
            Ok(Some(found)) if is_larger(&found) => Ok(Some(found)),
            Ok(local) => remote.run().map(|found| found.or(local)).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        JobDone::Searched { waiter, index, result }
    }
}

/// Returns the owner of a cluster's objects.
pub(crate) fn owner(cluster_id: &str, metadata_topic: TopicId) -> Owner {
    Owner { cluster_id: cluster_id.to_owned(), metadata_topic_id: metadata_topic.to_string() }
}
