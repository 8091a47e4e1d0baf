//! The job that copies a replica to another log directory, one slice at a time.
//!
//! Source: KIP-113; Kafka `ReplicaAlterLogDirsThread`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_storage::append::{AppendError, FollowerContext};
use ottla_storage::config::LogConfig;
use ottla_storage::io::{Disk, StorageError, read_exact_at};
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};
use ottla_storage::log::{ColdRead, Log, OpenContext, ReadError, ReadRequest, Region, Unlink};
use ottla_storage::proof::{DeletedPrefix, Divergence, Superseded};
use ottla_storage::recovery::OpenError;

/// Bytes that are read at once when a copy is finished.
pub(crate) const REST_BYTES: u32 = 256 << 10;

/// The copy's log.
#[derive(Debug)]
pub(crate) enum CopyLog {
    /// Not open. The directory may not exist, or may hold data that was copied before the broker restarted.
    Closed { partition_dir: PathBuf, open: OpenContext, config: Arc<LogConfig> },
    /// Open.
    Open(Box<Log>),
}

/// The work of one copy step. An empty step only opens the copy.
#[derive(Debug, Default)]
pub(crate) struct Step {
    /// The records of the copy that the original may not have.
    pub divergence: Option<Divergence>,
    /// The restart at the first local record of a tiered original, if the copy ends before it.
    pub restart: Option<Superseded>,
    /// Data to read into the page cache for the next step.
    pub warm: Option<ColdRead>,
    /// Batches of the original to append.
    pub region: Option<Region>,
    /// `true` if the copy is flushed at the end of the step.
    pub flushes: bool,
}

/// A copy step with everything that another thread needs to run it.
#[derive(Debug)]
pub struct CopyTask {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: CopyLog,
    /// The records that the original has deleted, if it is open.
    pub(crate) deleted: Option<DeletedPrefix>,
    pub(crate) step: Step,
    pub(crate) now: Now,
}

/// The result of a successful step.
#[derive(Debug)]
pub struct Copied {
    /// The copy.
    pub(crate) log: Box<Log>,
    /// Bytes appended.
    pub(crate) bytes: u64,
}

/// An error of a copy step.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The original cannot be read.
    #[error("failed to read the source log: {0}")]
    Original(StorageError),
    /// The disk of the copy failed, or is full.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The batches to append are corrupt.
    #[error("the source log is corrupt: {0}")]
    Corrupt(AppendError),
    /// The copy does not accept the original's next batch.
    #[error("the copy makes no progress at offset {0}")]
    Stuck(Offset),
}

impl CopyTask {
    /// A path on the disk that the step mainly waits for: the source if it must be read, else the target.
    pub(crate) fn path(&self) -> &Path {
        match (&self.step.warm, &self.log) {
            (Some(read), _) => read.path(),
            (None, CopyLog::Open(log)) => log.dir(),
            (None, CopyLog::Closed { partition_dir, .. }) => partition_dir,
        }
    }

    /// Runs the step. Blocks on both disks. After an error the copy is closed; its files stay.
    pub(crate) fn run(self) -> Result<Copied, CopyError> {
        let Self { disk, log, deleted, step, now } = self;
        let mut log = match log {
            CopyLog::Open(log) => log,
            CopyLog::Closed { partition_dir, open: context, config } => {
                rename_canceled_copies(&*disk, &partition_dir)?;
                Box::new(open_or_recreate(&disk, &partition_dir, config, &context)?)
            }
        };

        // Make the copy a prefix of the original, before anything is appended.
        if let Some(divergence) = step.divergence {
            log.truncate(divergence, now.wall)?.run(&*disk)?;
            // `finish` rolls the copy on the shard, which must not sync. So the truncation is synced here.
            log.sync_truncation()?;
        }
        if let Some(superseded) = &step.restart {
            log.restart(superseded, now.wall)?.run(&*disk)?;
            log.sync_truncation()?;
        }

        // Follow the original's log start offset. If the original has deleted all that the copy has, the copy
        // restarts there.
        if let Some(deleted) = deleted {
            if let Some(superseded) = Superseded::by_deletion(&log, deleted) {
                log.restart(&superseded, now.wall)?.run(&*disk)?;
            }
            log.delete_prefix(deleted);
        }

        if let Some(warm) = step.warm {
            warm.run().map_err(CopyError::Original)?;
        }
        let bytes = match &step.region {
            Some(region) => append(&mut log, region, now)?,
            None => 0,
        };

        if step.flushes
            && let Some(ticket) = log.flush_ticket()?
        {
            let flushed = ticket.run()?;
            log.mark_flushed(&flushed);
        }
        Ok(Copied { log, bytes })
    }
}

/// Returns `true` if both paths are copies of one partition in one log directory. Their names then differ
/// only after the last dot, as in `orders-0.<id>-future`.
pub(crate) fn are_siblings(copy: &Path, other: &Path) -> bool {
    copy != other && copy.with_extension("") == other.with_extension("")
}

/// Durably takes the `-future` name from the copies of canceled moves that are beside `partition_dir`.
///
/// Their removal may wait for minutes. Meanwhile a crash must not leave two copies in one log directory: the
/// trash and Apache Kafka would take either of them for the replica.
fn rename_canceled_copies(disk: &dyn Disk, partition_dir: &Path) -> Result<(), StorageError> {
    let Some(log_dir) = partition_dir.parent() else { return Ok(()) };

    for entry in disk.list(log_dir)? {
        let path = log_dir.join(&entry.name);
        let is_copy =
            ReplicaDirName::parse(&entry.name).is_some_and(|name| name.kind == ReplicaDirKind::Future);
        if is_copy && are_siblings(partition_dir, &path) {
            Unlink::future_dir(path).rename_future_dir(disk)?;
        }
    }
    Ok(())
}

/// Opens the existing copy.
pub(crate) fn open(
    disk: &Arc<dyn Disk>,
    partition_dir: &Path,
    config: Arc<LogConfig>,
    context: &OpenContext,
) -> Result<Log, OpenError> {
    let (mut log, _) = Log::open(Arc::clone(disk), partition_dir, config, context)?;
    // `finish` rolls the copy on the shard, which must not sync. So a truncation is synced here.
    log.sync_truncation()?;
    Ok(log)
}

/// Opens a copy that has not taken over. A corrupt one is deleted, and the copy restarts from an empty log.
pub(crate) fn open_or_recreate(
    disk: &Arc<dyn Disk>,
    partition_dir: &Path,
    config: Arc<LogConfig>,
    context: &OpenContext,
) -> Result<Log, StorageError> {
    match open(disk, partition_dir, Arc::clone(&config), context) {
        Ok(log) => Ok(log),
        Err(OpenError::Storage(error)) if !error.is_corruption() => Err(error),
        Err(error) => {
            tracing::warn!(partition_dir = %partition_dir.display(), %error, "failed to open future replica; recreating it");
            Unlink::future_dir(partition_dir.to_path_buf()).run(&**disk)?;
            let OpenContext { topic_id, log_start_offset, now, seed, .. } = *context;
            Log::create(Arc::clone(disk), partition_dir, config, topic_id, log_start_offset, now, seed)
        }
    }
}

/// Copies the remaining records, which must be few, and the state that cannot be derived from batches. Runs
/// on the shard, and leaves the copy nonblocking.
pub(crate) fn finish(copy: &mut Log, original: &mut Log, now: Now) -> Result<(), CopyError> {
    copy.set_nonblocking(true);

    let end = original.log_end_offset();
    while copy.log_end_offset() < end {
        let request = ReadRequest {
            offset: copy.log_end_offset().max(original.local_log_start_offset()),
            upper_bound: end,
            max_bytes: REST_BYTES,
            min_one_batch: true,
        };
        let region = original.read(&request).map_err(|error| match error {
            ReadError::Storage(error) => CopyError::Original(error),
            ReadError::OffsetOutOfRange { .. } => unreachable!("the offset was clamped to the log"),
        })?;

        // The original's log end offset may be after its last batch.
        let Some(region) = region else { break };
        if append(copy, &region, now)? == 0 {
            return Err(CopyError::Stuck(copy.log_end_offset()));
        }
    }

    copy.inherit_from(original, now.wall)?;
    Ok(())
}

/// Appends the whole batches of a region of the original. Returns their size in bytes.
fn append(log: &mut Log, region: &Region, now: Now) -> Result<u64, CopyError> {
    let mut bytes = vec![0; region.size as usize];
    read_exact_at(&*region.file, &mut bytes, region.position).map_err(CopyError::Original)?;

    // The copy accepts the original's batches of any leader epoch.
    let context = FollowerContext { leader_epoch: LeaderEpoch(i32::MAX), now };
    match log.append_as_follower(&bytes, &context) {
        Ok(appended) => Ok(appended.size),
        Err(AppendError::Storage(error)) => Err(error.into()),
        Err(error) => Err(CopyError::Corrupt(error)),
    }
}
