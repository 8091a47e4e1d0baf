//! Log operations of a follower or observer: appending fetched batches, truncating, and restarting from a
//! fetched snapshot.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::snapshot::{self, Snapshot};
use ottla_protocol::record::{BatchView, batches};
use ottla_protocol::time::Now;
use ottla_protocol::types::Offset;
use ottla_replication::quorum::{ControlRecord, Input, KRaftVersion, OffsetAndEpoch};
use ottla_storage::StorageError;
use ottla_storage::append::{AppendError, FollowerContext};
use ottla_storage::io::{Disk, DiskFile, OpenMode, read_file};
use ottla_storage::layout::{CHECKPOINT_SUFFIX, PART_SUFFIX, SnapshotName};
use ottla_storage::log::Unlink;
use ottla_storage::proof::{Divergence, Superseded};

use super::history::Registrations;
use super::open::snapshot_image;
use super::repair::Repair;
use super::snapshots::{SNAPSHOT_SIZE_MAX, SnapshotWritten};
use super::tail::Tail;
use super::{MetadataLog, MetadataReadError, QuorumError, QuorumEvent, QuorumJob, former_log};

/// A snapshot that is being fetched from the leader in chunks.
#[derive(Debug)]
pub(super) struct Receiving {
    name: SnapshotName,
    /// Path of the temporary file. It is unique, because a task may still be reading an abandoned one.
    part: PathBuf,
    file: Arc<dyn DiskFile>,
}

/// A blocking task that completes a snapshot whose last chunk was written.
#[derive(Debug)]
pub(crate) struct ReceivedTask {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    name: SnapshotName,
    part: PathBuf,
    file: Arc<dyn DiskFile>,
    /// The registrations of the local log, which [`MetadataLog::prepare_job`] sets.
    known: Registrations,
}

/// A fetched snapshot that is on disk under its final name.
#[derive(Debug)]
pub(crate) struct Received {
    name: SnapshotName,
    /// `None` if the snapshot was invalid and has been deleted.
    content: Option<(SnapshotWritten, Box<Snapshot>)>,
    /// The offset at which it contradicts committed records, so that it was deleted.
    conflict: Option<Offset>,
}

impl ReceivedTask {
    /// Syncs the file, decodes it and renames it. Blocks on disk I/O.
    pub(crate) fn run(self) -> Result<Received, StorageError> {
        let Self { disk, dir, name, part, file, known } = self;

        file.sync_data()?;
        drop(file);

        let bytes = read_file(&*disk, &part, SNAPSHOT_SIZE_MAX)?.unwrap_or_default();
        let snapshot = match snapshot::decode(&bytes) {
            Ok(snapshot) => snapshot,
            Err(error) => {
                tracing::warn!(%name, %error, "fetched snapshot is invalid; deleting it");
                disk.remove_file(&part)?;
                return Ok(Received { name, content: None, conflict: None });
            }
        };

        // The check precedes the rename, after which a restart would use the snapshot.
        if let Some(offset) = known.conflict(&snapshot.records, name.offset) {
            disk.remove_file(&part)?;
            return Ok(Received { name, content: None, conflict: Some(offset) });
        }

        disk.rename(&part, &dir.join(name.to_string()))?;
        disk.sync_dir(&dir)?;

        let written = SnapshotWritten::new(name, bytes.len() as u64, snapshot.last_contained_log_timestamp);
        Ok(Received { name, content: Some((written, Box::new(snapshot))), conflict: None })
    }
}

/// Returns the name of a temporary snapshot file in Kafka's format, because Kafka parses the offset and epoch
/// of these files too when it starts in the directory. Source: Kafka `Snapshots.createTempFile`.
fn part_name(name: SnapshotName, number: u64) -> String {
    let name = name.to_string();
    let stem = name.trim_end_matches(CHECKPOINT_SUFFIX);
    format!("{stem}-{number}{CHECKPOINT_SUFFIX}{PART_SUFFIX}")
}

fn file_name(name: OffsetAndEpoch) -> SnapshotName {
    SnapshotName { offset: name.offset, epoch: name.epoch.0 }
}

/// Returns the control records of a snapshot.
pub(super) fn membership_of(snapshot: &Snapshot) -> Vec<ControlRecord> {
    let Some(voters) = &snapshot.voters else { return Vec::new() };
    let version = snapshot.kraft_version.and_then(KRaftVersion::from_level).unwrap_or(KRaftVersion::Static);
    vec![ControlRecord::KRaftVersion(version.to_record()), ControlRecord::Voters(voters.clone())]
}

impl MetadataLog {
    /// Appends fetched batches to the log, and reports each as [`QuorumEvent::Fetched`].
    pub(super) fn append_fetched(
        &mut self,
        base_offset: Offset,
        bytes: &Bytes,
        now: Now,
    ) -> Result<(), QuorumError> {
        // This may be a retry after a transient error, and the first batches may already be in the log.
        let end = self.log.log_end_offset();
        assert!(base_offset <= end, "fetched records at {base_offset} follow the log, which ends at {end}");
        let is_appended = |batch: &BatchView<'_>| batch.header().base_offset < end;
        let known = batches(bytes).map_while(Result::ok).take_while(is_appended);
        let rest = bytes.slice(known.map(|batch| batch.bytes().len()).sum::<usize>()..);
        self.write_fetched(&rest, now)?;
        self.next_offset = self.log.log_end_offset();

        // The failed attempt has reported nothing, so these steps take all batches.
        self.tail.append(bytes);
        for batch in batches(bytes).map_while(Result::ok) {
            let batch = self.read_batch(&batch, &self.dir, |_, _| {})?;
            self.events.push_back(QuorumEvent::Fetched(batch));
        }
        Ok(())
    }

    fn write_fetched(&mut self, bytes: &Bytes, now: Now) -> Result<(), QuorumError> {
        let context = FollowerContext { leader_epoch: self.quorum.epoch(), now };
        match self.log.append_as_follower(bytes, &context) {
            Ok(appended) => {
                assert_eq!(appended.size, bytes.len() as u64, "the quorum passes on only complete batches")
            }
            Err(AppendError::Storage(error)) => return Err(error.into()),
            Err(error) => panic!("the log rejected batches that the quorum accepted: {error}"),
        }
        Ok(())
    }

    /// Truncates the log to `offset`, where it diverges from the leader's. Fails if that would remove
    /// committed records.
    pub(super) fn truncate(&mut self, offset: Offset, now: Now) -> Result<(), QuorumError> {
        tracing::info!(%offset, "truncating the metadata log to match the leader");
        let divergence = Divergence::uncommitted(offset, self.high_watermark())
            .ok_or_else(|| self.lacks_committed(offset))?;
        self.repair.iter_mut().for_each(Repair::on_truncated);

        // The synced end is lowered first. Otherwise, after a crash, the truncated records would look lost.
        self.committed.lower_synced_end(&*self.disk, self.end_at(offset))?;

        // If the tail has a batch at `offset`, the log must have one too. A corrupt header on the disk can
        // make the log fail to find it, or truncate elsewhere. The log is then rebuilt from the tail.
        let starts_batch = self.tail.index_of(offset).is_some();
        match self.log.truncate(divergence, now.wall) {
            Ok(unlink) => self.unlink(unlink),
            Err(error) if starts_batch => self.begin_repair(error.into())?,
            Err(error) => return Err(error.into()),
        }
        if starts_batch && self.log.log_end_offset() != offset {
            self.restart_with_tail(offset, now)?;
        }

        self.tail.truncate(offset);
        self.next_offset = self.log.log_end_offset();
        self.events.push_back(QuorumEvent::Truncated(offset));
        Ok(())
    }

    /// Replaces a log in which corruption hides the offset `end` with the uncommitted batches before it. The
    /// snapshot of the repair replaces the committed ones.
    fn restart_with_tail(&mut self, end: Offset, now: Now) -> Result<(), QuorumError> {
        let reason = "no batch starts at the truncation offset".to_owned();
        let error = MetadataReadError::Corrupt { path: self.dir.clone(), offset: end, reason };

        // Until that snapshot is written, a restart finds a log that lacks records.
        if !self.quorum.has_lost_records() {
            former_log::write_end(&*self.disk, &self.dir, self.quorum.log().end(), &[])?;
            self.shortened_by = Some(error.to_string());
        }
        self.begin_repair(error)?;

        let start = self.tail.start_offset().unwrap_or(end);
        let unlink = self.log.restart(&Superseded::by_metadata_image(start), now.wall)?;
        self.unlink(unlink);
        match self.tail.read(start, end, usize::MAX) {
            Some(bytes) if start < end => self.write_fetched(&bytes.into(), now),
            _ => Ok(()),
        }
    }

    /// Writes one chunk of a snapshot that is being fetched to its temporary file. After the last chunk, a
    /// job completes the snapshot.
    pub(super) fn write_snapshot(
        &mut self,
        name: OffsetAndEpoch,
        position: u64,
        bytes: &Bytes,
        is_last: bool,
    ) -> Result<(), QuorumError> {
        let name = file_name(name);

        // A first chunk begins a new file, and abandons any earlier fetch.
        if position == 0 {
            self.snapshot_fetches_started += 1;
            let part = self.dir.join(part_name(name, self.snapshot_fetches_started));
            let file = self.disk.open(&part, OpenMode::Truncate)?;
            if let Some(abandoned) = self.receiving.replace(Receiving { name, part, file }) {
                self.disk.remove_file(&abandoned.part)?;
            }
        }

        let receiving = self.receiving.as_ref().filter(|receiving| receiving.name == name);
        let file = &receiving.expect("a snapshot begins with its first chunk").file;
        file.write_at(&[IoSlice::new(bytes)], position)?;

        if is_last && let Some(Receiving { name, part, file }) = self.receiving.take() {
            let disk = Arc::clone(&self.disk);
            let dir = self.dir.clone();
            let task = ReceivedTask { disk, dir, name, part, file, known: Registrations::default() };
            self.jobs.push_back(QuorumJob::Received(task));
        }
        Ok(())
    }

    /// Gives a job that completes a fetched snapshot the state of the local log: `image`, and the `later`
    /// records.
    pub(crate) fn prepare_job<'a>(
        &self,
        job: &mut QuorumJob,
        image: &MetadataImage,
        later: impl Iterator<Item = &'a MetadataRecord>,
    ) {
        if let QuorumJob::Received(task) = job {
            task.known =
                Registrations::new(image, later, self.committed.end().offset.min(self.log.log_end_offset()));
        }
    }

    /// Handles a completed [`ReceivedTask`].
    pub(super) fn snapshot_received(&mut self, received: Received, now: Now) -> Result<(), QuorumError> {
        let Received { name, content, conflict } = received;
        if let Some(offset) = conflict {
            return Err(self.lacks_committed(offset).into());
        }

        let control = content.as_ref().map(|(_, snapshot)| membership_of(snapshot));
        if let Some((written, snapshot)) = content {
            self.snapshots.insert(written);
            self.received = Some((name, snapshot));
        }

        let name = super::snapshots::offset_and_epoch(name);
        self.quorum.handle(Input::SnapshotFetched { name, control }, now);
        Ok(())
    }

    /// Restarts the log at the end of a fetched snapshot, and reloads the image from it.
    pub(super) fn start_log_at(&mut self, name: OffsetAndEpoch, now: Now) -> Result<(), QuorumError> {
        let name = file_name(name);
        let (_, snapshot) =
            self.received.take_if(|(of, _)| *of == name).expect("the log starts at the fetched snapshot");

        let unlink = self.log.restart(&Superseded::by_snapshot(name), now.wall)?;
        self.unlink(unlink);
        self.next_offset = self.log.log_end_offset();

        self.tail = Tail::default();
        self.repair.iter_mut().for_each(Repair::on_truncated);
        self.snapshots.drop_before(name.offset)?;

        let image = snapshot_image(&snapshot, name, &self.snapshots.path(name))?;
        self.events.push_back(QuorumEvent::Reloaded(Box::new(image)));
        Ok(())
    }

    fn unlink(&mut self, unlink: Unlink) {
        if !unlink.is_empty() {
            self.jobs.push_back(QuorumJob::Unlink { disk: Arc::clone(&self.disk), unlink });
        }
    }
}
