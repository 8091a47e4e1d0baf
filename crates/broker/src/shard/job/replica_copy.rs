//! The copy of a replica in another log directory, as it grows: work for another thread, slice by slice.
//!
//! Source: KIP-113; Kafka `ReplicaAlterLogDirsThread`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_storage::append::{AppendError, FollowerContext};
use ottla_storage::config::LogConfig;
use ottla_storage::io::{Disk, StorageError, read_exact_at};
use ottla_storage::log::{ColdRead, Log, OpenContext, ReadError, ReadRequest, Region};
use ottla_storage::recovery::OpenError;

/// Bytes that are read at once when a copy is finished.
pub(crate) const REST_BYTES: u32 = 256 << 10;

/// The copy's log.
#[derive(Debug)]
pub(crate) enum CopyLog {
    /// Its folder may hold what an earlier life of the broker copied, or not exist.
    Closed { folder: PathBuf, open: OpenContext, config: Arc<LogConfig> },
    /// In use.
    Open(Box<Log>),
}

/// What to do in a step. One with nothing to do opens the copy.
#[derive(Debug, Default)]
pub(crate) struct Step {
    /// What lies behind is not the original's.
    pub truncate_to: Option<Offset>,
    /// What must be in the page cache for the next step.
    pub warm: Option<ColdRead>,
    /// Batches of the original to append.
    pub region: Option<Region>,
    /// Whether all of the copy shall be on the disk afterwards.
    pub syncs: bool,
}

/// A step of the copying, for another thread.
#[derive(Debug)]
pub struct CopyTask {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: CopyLog,
    /// Where the original begins.
    pub(crate) start: Offset,
    pub(crate) step: Step,
    pub(crate) now: Now,
}

/// What a step came to.
#[derive(Debug)]
pub struct Copied {
    /// The copy.
    pub(crate) log: Box<Log>,
    /// Bytes appended.
    pub(crate) bytes: u64,
}

/// Why a copy does not go on.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The original cannot be read.
    #[error("the original cannot be read: {0}")]
    Original(StorageError),
    /// The disk of the copy failed, or is full.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// What was to be appended is damaged.
    #[error("the original is damaged: {0}")]
    Damaged(AppendError),
    /// The original's next batch is not taken.
    #[error("the copy does not get past offset {0}")]
    Stuck(Offset),
}

impl CopyTask {
    /// A path on the disk that the step mainly waits for: the source if it must be read, else the target.
    pub(crate) fn path(&self) -> &Path {
        match (&self.step.warm, &self.log) {
            (Some(read), _) => read.path(),
            (None, CopyLog::Open(log)) => log.dir(),
            (None, CopyLog::Closed { folder, .. }) => folder,
        }
    }

    /// Does the step. Waits for both disks. After an error the copy is closed; its files stay.
    pub(crate) fn run(self) -> Result<Copied, CopyError> {
        let Self { disk, log, start, step, now } = self;
        let mut log = match log {
            CopyLog::Open(log) => log,
            CopyLog::Closed { folder, open: context, config } => {
                Box::new(open(&disk, &folder, config, &context)?)
            }
        };
        let end = step.truncate_to.unwrap_or(log.log_end_offset());
        if end < log.log_end_offset() {
            log.truncate_to(end, now.wall)?.run(&*disk)?;
        }
        if log.log_end_offset() < start {
            log.truncate_fully_and_start_at(start, None, now.wall)?.run(&*disk)?;
        }
        log.delete_records_before(start);
        if let Some(warm) = step.warm {
            warm.run().map_err(CopyError::Original)?;
        }
        let bytes = match &step.region {
            Some(region) => append(&mut log, region, now)?,
            None => 0,
        };
        if step.syncs
            && let Some(ticket) = log.flush_ticket()?
        {
            let flushed = ticket.run()?;
            log.mark_flushed(&flushed);
        }
        Ok(Copied { log, bytes })
    }
}

/// Opens what there is of the copy. What cannot be read is worth nothing: the copy begins anew.
pub(crate) fn open(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    config: Arc<LogConfig>,
    context: &OpenContext,
) -> Result<Log, StorageError> {
    match Log::open(Arc::clone(disk), folder, Arc::clone(&config), context) {
        Ok((log, _)) => Ok(log),
        Err(OpenError::Storage(error)) if !error.is_corruption() => Err(error),
        Err(error) => {
            tracing::warn!(folder = %folder.display(), %error, "the copy of a replica is begun anew");
            disk.remove_dir_all(folder)?;
            let OpenContext { topic_id, log_start_offset, now, seed, .. } = *context;
            Log::create(Arc::clone(disk), folder, config, topic_id, log_start_offset, now, seed)
        }
    }
}

/// Copies what the copy still lacks, which must be little, and lets it take over what batches do not tell.
pub(crate) fn finish(copy: &mut Log, original: &mut Log, now: Now) -> Result<(), CopyError> {
    let end = original.log_end_offset();
    while copy.log_end_offset() < end {
        let request = ReadRequest {
            offset: copy.log_end_offset().max(original.log_start_offset()),
            upper_bound: end,
            max_bytes: REST_BYTES,
            min_one_batch: true,
        };
        let region = original.read(&request).map_err(|error| match error {
            ReadError::Storage(error) => CopyError::Original(error),
            ReadError::OffsetOutOfRange { .. } => unreachable!("the offset was clamped to the log"),
        })?;
        // The original may end behind its last batch.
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
    // What the original has, the copy takes, whoever led then.
    let context = FollowerContext { leader_epoch: LeaderEpoch(i32::MAX), now };
    match log.append_as_follower(&bytes, &context) {
        Ok(appended) => Ok(appended.size),
        Err(AppendError::Storage(error)) => Err(error.into()),
        Err(error) => Err(CopyError::Damaged(error)),
    }
}
