//! The jobs of tiered storage. All but those on local files block on the object store.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Reservation;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId, Uuid};
use ottla_storage::deleted_topics;
use ottla_storage::io::Disk;
use ottla_storage::log::{LocalStart, TimestampLookup};
use ottla_storage::remote::backup::{ClusterBackup, OffsetsBackup, Owner, Series};
use ottla_storage::remote::proof::{AnnouncedDeletion, DeletedTopic, Orphan};
use ottla_storage::remote::writers::{Renewal, Writer};
use ottla_storage::remote::{
    ListedPartition, MarkedStart, ReadAhead, RemoteError, RemoteErrorKind, RemoteLog, RemotePartition,
    RemoteRange, RemoteRead, RemoteRecords, RemoteSearch, RemoteSegment, RemoteStorage, SegmentUpload,
    UploadError,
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
    /// Read the ids of the deleted topics in the metadata directory.
    LoadDeletedTopics(Arc<dyn Disk>, PathBuf),
    /// Download the state with which a replica continues after a segment.
    Start {
        storage: Arc<RemoteStorage>,
        segment: Arc<RemoteSegment>,
        /// `true` to read the partition's log start offset too.
        is_leader: bool,
    },
    Claim(Arc<RemoteStorage>, Owner, ClaimStep),
    /// Check that the store has a segment.
    Audit(Arc<RemoteStorage>, Arc<RemoteSegment>),
    /// Download a copy, and check that it is intact.
    Verify(Arc<RemoteStorage>, CopyToVerify),
    /// Check that the prefix belongs to the owner, and only then change it.
    Write(Arc<RemoteStorage>, Owner, Write),
}

/// The part of a remote segment that is about to replace local records.
#[derive(Debug)]
pub(crate) struct CopyToVerify {
    pub range: RemoteRange,
    /// The replica's leader epoch when the job began.
    pub leader_epoch: LeaderEpoch,
}

/// One step of getting and keeping the right to write.
#[derive(Debug)]
pub(crate) enum ClaimStep {
    /// Claim the prefix unless it has an owner, and get the broker confirmed.
    Begin {
        writer: Writer,
        /// `true` to leave a prefix without an owner to `ottla restore`.
        awaits_restore: bool,
    },
    Renew(Writer),
    /// Check the result of another shard's steps.
    Check,
    /// Record that two copies of the cluster have written.
    Contest,
}

/// A change of the object store.
#[derive(Debug)]
pub(crate) enum Write {
    Upload {
        id: (PartitionId, Uuid),
        upload: SegmentUpload,
        broker: BrokerId,
        now: Timestamp,
    },
    /// Copy a segment whose deletion has begun by mistake.
    Rescue {
        source: Arc<RemoteSegment>,
        copy: Arc<RemoteSegment>,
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
    MarkLogStart((LeaderEpoch, Offset), Option<Offset>),
    Delete(Vec<AnnouncedDeletion>),
    List,
    /// Delete the listed markers and leftovers, and the other segments if this log has all of their batches.
    Sweep(ListedPartition, Option<Arc<RemoteLog>>),
    /// Delete the segments of a deleted topic, and whatever else is in the partition's directory.
    Purge(Vec<AnnouncedDeletion>, DeletedTopic),
}

/// The result of a [`RemoteJob`].
#[derive(Debug)]
pub struct RemoteJobDone(pub(crate) RemoteOutcome);

/// The result of each kind of [`RemoteWork`].
#[derive(Debug)]
pub(crate) enum RemoteOutcome {
    SnapshotLoaded(Option<MetadataSnapshot>),
    SnapshotWritten,
    DeletedTopicsLoaded(Vec<TopicId>),
    Start(Arc<RemoteSegment>, Result<(LocalStart, MarkedStart), RemoteError>),
    Audited(Arc<RemoteSegment>, Result<(), RemoteError>),
    Verified(CopyToVerify, Result<(), RemoteError>),
    Claimed(Owner, Result<Renewal, RemoteError>),
    Uploaded((PartitionId, Uuid), Result<(), UploadError>),
    Cleaned(PartitionId, Cleanup, Result<Found, RemoteError>),
    ClusterBackedUp(Result<Arc<ClusterBackup>, RemoteError>),
    OffsetsBackedUp(i32, Offset, Result<(), RemoteError>),
}

/// The listing of a [`Cleanup::List`], or the objects that a [`Cleanup::Sweep`] has deleted.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub listed: ListedPartition,
    pub start: MarkedStart,
}

impl RemoteJob {
    pub(super) fn queue(&self) -> JobQueue<'_> {
        match &self.0 {
            RemoteWork::LoadSnapshot(_, path)
            | RemoteWork::LoadDeletedTopics(_, path)
            | RemoteWork::WriteSnapshot(_, path, _) => JobQueue::Bulk(path),
            RemoteWork::Start { .. } => JobQueue::RemoteRead,
            RemoteWork::Verify(..) | RemoteWork::Write(_, _, Write::Upload { .. } | Write::Rescue { .. }) => {
                JobQueue::RemoteCopy
            }
            RemoteWork::Audit(..) | RemoteWork::Claim(..) | RemoteWork::Write(..) => {
                JobQueue::RemoteExpiration
            }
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
            RemoteWork::LoadDeletedTopics(disk, dir) => {
                RemoteOutcome::DeletedTopicsLoaded(deleted_topics::read(&*disk, &dir).unwrap_or_default())
            }
            RemoteWork::Start { storage, segment, is_leader } => {
                let result = download_start(&storage, &segment, is_leader);
                RemoteOutcome::Start(segment, result)
            }
            RemoteWork::Claim(storage, owner, step) => {
                let result = step.run(&storage, &owner);
                RemoteOutcome::Claimed(owner, result)
            }
            RemoteWork::Audit(storage, segment) => {
                let result = storage.check_exists(&segment);
                RemoteOutcome::Audited(segment, result)
            }
            RemoteWork::Verify(storage, copy) => {
                let result = storage.verify(&copy.range.segment, copy.range.offsets.clone());
                RemoteOutcome::Verified(copy, result)
            }
            RemoteWork::Write(storage, owner, write) => write.run(&storage, &owner),
        })
    }
}

/// Downloads the state with which a replica continues after `segment`. For a leader, it also reads the log
/// start offset that is recorded in the store.
fn download_start(
    storage: &RemoteStorage,
    segment: &RemoteSegment,
    is_leader: bool,
) -> Result<(LocalStart, MarkedStart), RemoteError> {
    let marked = if is_leader {
        Cleanup::List.run(storage, &segment.partition)?.start
    } else {
        MarkedStart::default()
    };

    match storage.start_after(segment) {
        // The segment is gone because it has expired: the store's log start offset is past it. Only the
        // metadata record of its deletion was lost.
        Err(error) if error.is_data_loss() && marked.offset >= segment.end_offset => {
            Ok((LocalStart::empty_at(marked.offset), marked))
        }
        start => Ok((start?, marked)),
    }
}

impl ClaimStep {
    fn run(self, storage: &RemoteStorage, owner: &Owner) -> Result<Renewal, RemoteError> {
        let writer = match self {
            Self::Begin { writer, awaits_restore } => {
                if storage.has_probe(owner)? {
                    storage.delete_probe(owner)?;
                }

                if awaits_restore {
                    storage.check_restored(owner)?;
                } else {
                    storage.claim(owner)?;
                }
                writer
            }
            Self::Renew(writer) => {
                storage.check_claimed(owner)?;
                writer
            }
            Self::Check if has_bug(Bug::SweepUnknownSegments) => return Ok(Renewal::Confirmed),
            Self::Check => return storage.check_may_write(owner).map(|()| Renewal::Confirmed),
            Self::Contest => {
                storage.contest(owner)?;
                return Ok(Renewal::Unconfirmed("another process writes to it with this broker's id"));
            }
        };

        if has_bug(Bug::SweepUnknownSegments) {
            return Ok(Renewal::Confirmed);
        }
        storage.renew(owner, &writer)
    }
}

impl Write {
    fn run(self, storage: &RemoteStorage, owner: &Owner) -> RemoteOutcome {
        // Every write checks the owner first, because a restore may take the prefix over while this cluster
        // still runs.
        let check = || {
            if has_bug(Bug::SweepUnknownSegments) {
                storage.check_claimed(owner)
            } else {
                storage.check_may_write(owner)
            }
        };

        match self {
            Self::Rescue { source, copy } => {
                // If the object that names the owner is missing, the caller must not conclude that the source
                // segment is lost.
                let unavailable = |error: RemoteError| {
                    if error.is_data_loss() {
                        RemoteError { kind: RemoteErrorKind::Unavailable, ..error }
                    } else {
                        error
                    }
                };
                let result = check().map_err(unavailable).and_then(|()| storage.copy_segment(&source, &copy));
                RemoteOutcome::Uploaded((copy.partition.id, copy.id), result.map_err(UploadError::from))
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
                // An unchanged backup is not written again. Backups are compared without their timestamps.
                let backup = cluster_backup::of(&image, &defaults);
                let result = if previous.is_some_and(|previous| *previous == backup) {
                    Ok(())
                } else {
                    let name = (Series::Cluster, image.provenance.last_contained_offset.0);
                    let dated = ClusterBackup { timestamp_ms: now.0, ..backup.clone() };
                    check().and_then(|()| storage.put_backup(owner, name, &dated))
                };
                RemoteOutcome::ClusterBackedUp(result.map(|()| Arc::new(backup)))
            }
            Self::OffsetsBackup { partition, end, backup } => {
                let name = (Series::Offsets(partition), end.0);
                let result = check().and_then(|()| storage.put_backup(owner, name, &backup));
                RemoteOutcome::OffsetsBackedUp(partition, end, result)
            }
        }
    }
}

impl Cleanup {
    fn run(&self, storage: &RemoteStorage, partition: &RemotePartition) -> Result<Found, RemoteError> {
        match self {
            Self::MarkLogStart(start, previous) => storage.put_log_start(partition, *start, *previous)?,
            Self::Delete(segments) => storage.delete_announced(segments)?,
            Self::List => {
                let listed = storage.list(partition)?;
                return Ok(Found { start: storage.marked_start(partition, &listed)?, listed });
            }
            Self::Sweep(listed, log) => {
                let mut orphans = Vec::new();
                for segment in &listed.segments {
                    orphans.extend(Orphan::check(storage, partition, segment, log.as_deref())?);
                }

                let segments = storage.delete_orphans(orphans)?;
                storage.delete_log_starts(partition, &listed.log_start_offsets)?;
                let deleted =
                    ListedPartition { segments, log_start_offsets: listed.log_start_offsets.clone() };
                return Ok(Found { listed: deleted, ..Found::default() });
            }
            Self::Purge(segments, topic) => {
                storage.delete_announced(segments)?;
                storage.purge(topic)?;
            }
        }
        Ok(Found::default())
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
        let Self { mut remote, local, finds_maximum, _permit } = self;
        let result = local.run().map_err(|error| error.to_string()).and_then(|local| {
            // If a remote and a local record match equally, the remote one wins, because it has the lower
            // offset.
            let found = if finds_maximum {
                remote.target = local.as_ref().map_or(Timestamp(0), |largest| largest.timestamp);
                remote.find_largest()
            } else {
                remote.run()
            };
            found.map(|found| found.or(local)).map_err(|error| error.to_string())
        });

        JobDone::Searched { waiter, index, result }
    }
}
