//! Jobs: work that waits for the disk or takes long, and runs on other threads so that it blocks no shard.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_coordinator::group::ResolvedRegexes;
use ottla_protocol::budget::Reservation;
use ottla_protocol::types::PartitionId;
use ottla_storage::compaction::{CleanError, Cleaning, CleaningStep};
use ottla_storage::io::{Disk, StorageError};
use ottla_storage::journal::Journal;
use ottla_storage::log::{
    ColdRead, FlushTicket, Flushed, JournalTicket, Log, TimestampLookup, TimestampedOffset, Unlink,
};
use ottla_storage::remote::ReadAhead;

use crate::message::JobQueue;
use crate::request::RequestId;
use crate::security::sasl::{Verification, Verified};
use crate::shard::purgatory::DelayedOperationId;
use dead_letters::{CopyRecords, DeadLetterBatch};
use describe_configs::DescribeConfigsJob;
use list_transactions::TransactionListing;
use load::LoadRead;
use log::{LogJob, LogJobDone};
use regexes::RegexResolution;
use remote::{RemoteJob, RemoteJobDone, RemoteReadDone, RemoteReadJob, TieredSearch};
use repair::{RepairJob, RepairJobDone};
use replica_copy::{Copied, CopyError, CopyTask};
use scrub::{ScrubJob, ScrubJobDone};
use summaries::{Summarized, SummaryJob};
use validation::{Validated, ValidationJob};

pub(crate) mod dead_letters;
pub(crate) mod describe_configs;
pub(crate) mod list_transactions;
pub(crate) mod load;
pub(crate) mod log;
pub(crate) mod regexes;
pub(crate) mod remote;
pub(crate) mod repair;
pub(crate) mod replica_copy;
pub(crate) mod scrub;
pub(crate) mod summaries;
pub(crate) mod truncation;
pub(crate) mod validation;

/// A unit of work for another thread.
#[derive(Debug)]
pub enum Job {
    /// Flush a log up to the end offset that it had when the ticket was created.
    Flush {
        /// The partition whose log is flushed.
        partition: PartitionId,
        /// The files to sync.
        ticket: FlushTicket,
        /// For a background flush, its place in the directory's limit on those.
        permit: Option<Reservation>,
    },
    /// Flush logs of one log directory together, through its journal.
    Commit {
        /// Index of the directory in the shard's list.
        dir_index: usize,
        /// The directory's journal.
        journal: Arc<Journal>,
        /// A secret random number, for a new journal file.
        salt: u64,
        /// The partition of each ticket. Never empty.
        partitions: Vec<PartitionId>,
        /// The unflushed batches of each log.
        tickets: Vec<JournalTicket>,
    },
    /// Sync a log directory's file system, and reuse the journal's full file.
    TrimJournal {
        /// Index of the directory in the shard's list.
        dir_index: usize,
        /// The directory's journal.
        journal: Arc<Journal>,
        /// A secret random number, for the reused file.
        salt: u64,
    },
    /// Open, truncate or repair a log.
    Log {
        /// The partition that owns the log, and gets it back with the result.
        partition: PartitionId,
        /// The work, with the log that it needs.
        job: Box<LogJob>,
    },
    /// Close and flush logs of one log directory.
    Close {
        /// The file system.
        disk: Arc<dyn Disk>,
        /// The log directory.
        path: PathBuf,
        /// The logs to close, which are all in that directory.
        logs: Vec<Log>,
    },
    /// Read the data that a Fetch needs into the page cache.
    Warm {
        /// The delayed Fetch.
        waiter: DelayedOperationId,
        /// The data to read.
        read: ColdRead,
    },
    /// Read the records that a ShareFetch needs into the page cache.
    WarmShare {
        /// The delayed read in the share partition manager.
        waiter: DelayedOperationId,
        /// The part of the log that is not cached.
        read: ColdRead,
    },
    /// Read records of a share partition, and build their dead letters.
    CopyDeadLetters {
        /// The number of the write to the dead-letter topic.
        number: u64,
        /// The location of the records, and the details for their dead letters.
        copy: Box<CopyRecords>,
    },
    /// Read the keys and expiry times of records of a share partition.
    Summarize(Box<SummaryJob>),
    /// Search a log for a timestamp.
    Search {
        /// The delayed ListOffsets.
        waiter: DelayedOperationId,
        /// The position of the partition in the response.
        index: ResponseIndex,
        /// The timestamp, and the local segments to search.
        lookup: TimestampLookup,
    },
    /// Search both tiers of a log for a timestamp.
    SearchTiers {
        /// The delayed ListOffsets.
        waiter: DelayedOperationId,
        /// The position of the partition in the response.
        index: ResponseIndex,
        /// The timestamp, and the remote and local segments to search.
        search: Box<TieredSearch>,
    },
    /// Read records from remote storage.
    RemoteRead(Box<RemoteReadJob>),
    /// Download a block of a remote segment into the cache.
    ReadAhead(ReadAhead),
    /// Other work of tiered storage.
    Remote(Box<RemoteJob>),
    /// Get the batches for the repair of a partition's log.
    Repair(PartitionId, RepairJob),
    /// Read a log's timestamps ahead of later searches.
    ReadTimestamps(TimestampLookup),
    /// Read a slice of a coordinator's log.
    Load {
        /// The coordinator's partition.
        partition: PartitionId,
        /// The id of the loader that started the read.
        loader_id: u64,
        /// The data to read.
        read: LoadRead,
    },
    /// Continue the compaction of a log.
    Clean {
        /// The partition whose log is compacted.
        partition: PartitionId,
        /// The state of the compaction round, which passes from one job to the next.
        cleaning: Box<Cleaning>,
        /// The next step of the round.
        task: CleanTask,
    },
    /// Continue the scrubber's pass.
    Scrub(Box<ScrubJob>),
    /// Continue copying a replica to another log directory.
    Copy {
        /// The partition whose replica moves.
        partition: PartitionId,
        /// The sequence number of the move.
        number: u64,
        /// The next step of the copy.
        task: Box<CopyTask>,
    },
    /// Sync a log directory after a move, so that the renames in it are durable.
    SyncDir {
        /// The partition that has moved.
        partition: PartitionId,
        /// The sequence number of the move.
        number: u64,
        /// The file system.
        disk: Arc<dyn Disk>,
        /// The log directory.
        path: PathBuf,
    },
    /// Find the topics that regular expressions match.
    ResolveRegexes {
        /// The coordinator's partition.
        partition: PartitionId,
        /// The expressions and the topics.
        regexes: Box<RegexResolution>,
    },
    /// Decompress and validate produced batches.
    Validate(ValidationJob),
    /// Build a large DescribeConfigs response.
    DescribeConfigs(Box<DescribeConfigsJob>),
    /// Match the ids in a ListTransactions response against the request's pattern.
    FilterTransactions(Box<TransactionListing>),
    /// Check the credential of a SASL login.
    VerifyLogin {
        /// The delayed login.
        waiter: DelayedOperationId,
        /// The work that checks the credential.
        verification: Verification,
    },
    /// Measure the directories in the trash of a log directory.
    MeasureTrash {
        /// The file system.
        disk: Arc<dyn Disk>,
        /// Index of the directory in the shard's list.
        dir_index: usize,
        /// The log directory.
        path: PathBuf,
    },
    /// Remove files and directories that have no readers any more.
    Remove {
        /// The file system.
        disk: Arc<dyn Disk>,
        /// The paths to remove.
        unlink: Unlink,
    },
}

/// A step of a compaction round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanTask {
    /// Continue until about this number of bytes is read and written.
    Slice(u64),
    /// Abort the round, and remove the files that it has written.
    Abandon,
}

/// The result of a [`Job`].
#[derive(Debug)]
pub enum JobDone {
    /// A flush ended. After an error the partition's log directory can no longer be trusted.
    Flushed {
        /// The partition whose log was flushed.
        partition: PartitionId,
        /// The flushed part of the log, or the error.
        result: Result<Flushed, StorageError>,
    },
    /// A commit to a journal ended. After an error the log directory can no longer be trusted.
    Committed {
        /// Index of the directory in the shard's list.
        dir_index: usize,
        /// The partitions of the commit.
        partitions: Vec<PartitionId>,
        /// For each partition the flushed part of its log, or `None` if the journal declined it.
        result: Result<Vec<Option<Flushed>>, StorageError>,
    },
    /// A journal was trimmed.
    JournalTrimmed {
        /// Index of the directory in the shard's list.
        dir_index: usize,
        /// The result of the trim.
        result: Result<(), StorageError>,
    },
    /// The work on a log ended.
    Log {
        /// The partition that owns the log.
        partition: PartitionId,
        /// The log, and the result of the work.
        done: Box<LogJobDone>,
    },
    /// The trash of a log directory was measured.
    TrashMeasured {
        /// Index of the directory in the shard's list.
        dir_index: usize,
        /// The sizes of its directories.
        result: Result<ottla_storage::trash::TrashSizes, StorageError>,
    },
    /// The logs of a directory are closed.
    Closed(Result<(), StorageError>),
    /// A delayed Fetch can be retried.
    Warmed {
        /// The delayed Fetch.
        waiter: DelayedOperationId,
        /// The result of the read.
        result: Result<(), StorageError>,
    },
    /// A read for a ShareFetch can be retried.
    ShareWarmed {
        /// The delayed read in the share partition manager.
        waiter: DelayedOperationId,
        /// `false` if the disk failed.
        is_read: bool,
    },
    /// Records of a share partition were summarized.
    Summarized(Box<Summarized>),
    /// Dead letters with copies of their records were built.
    DeadLettersCopied {
        /// The number of the write to the dead-letter topic.
        number: u64,
        /// The batch, or `None` if only the index was read and the lookup must be repeated.
        result: Result<Option<DeadLetterBatch>, String>,
    },
    /// A search ended.
    Searched {
        /// The delayed ListOffsets.
        waiter: DelayedOperationId,
        /// The position of the partition in the response.
        index: ResponseIndex,
        /// The offset that was found, if any, or the description of the error.
        result: Result<Option<TimestampedOffset>, String>,
    },
    /// Records were read from remote storage.
    RemoteRead(Box<RemoteReadDone>),
    /// Other work of tiered storage ended.
    Remote(Box<RemoteJobDone>),
    /// A step of a repair ended.
    Repair(PartitionId, Box<RepairJobDone>),
    /// A slice of a coordinator's log was read.
    Load {
        /// The coordinator's partition.
        partition: PartitionId,
        /// The id of the loader that started the read.
        loader_id: u64,
        /// The records, or `None` if only the index was read and the lookup must be repeated.
        result: Result<Option<Vec<u8>>, StorageError>,
    },
    /// A part of a log's compaction was done.
    Cleaned {
        /// The partition whose log is compacted.
        partition: PartitionId,
        /// Bytes read and written.
        bytes: u64,
        /// The round's next step; `None` if the round was abandoned.
        result: Option<Result<CleaningStep, CleanError>>,
    },
    /// A job of the scrubber ended.
    Scrubbed(Box<ScrubJobDone>),
    /// A part of a replica was copied.
    Copied {
        /// The partition whose replica moves.
        partition: PartitionId,
        /// The sequence number of the move.
        number: u64,
        /// The progress of the copy, or the error that has ended it.
        result: Result<Copied, CopyError>,
    },
    /// A log directory was synced after a move.
    DirSynced {
        /// The partition that has moved.
        partition: PartitionId,
        /// The sequence number of the move.
        number: u64,
        /// The result of the sync.
        result: Result<(), StorageError>,
    },
    /// Regular expressions are resolved.
    RegexesResolved {
        /// The coordinator's partition.
        partition: PartitionId,
        /// The matching topics.
        resolved: ResolvedRegexes,
    },
    /// Produced batches were validated.
    Validated(Validated),
    /// A DescribeConfigs response was built.
    Described {
        /// The request to which the response belongs.
        request: RequestId,
        /// The whole response frame.
        frame: Vec<u8>,
    },
    /// A ListTransactions response is ready.
    TransactionsFiltered(Box<TransactionListing>),
    /// The credential of a SASL login was checked.
    LoginVerified {
        /// The delayed login.
        waiter: DelayedOperationId,
        /// The result of the check.
        verified: Verified,
    },
    /// A job whose result no component needs.
    Unawaited,
}

impl Job {
    /// Returns `true` if acknowledgements wait for the job, so that it must not queue after slow work.
    #[must_use]
    pub const fn is_waited_for(&self) -> bool {
        matches!(self, Self::Flush { .. } | Self::Commit { .. })
    }

    /// Returns the queue that the job should run on.
    #[must_use]
    pub fn queue(&self) -> JobQueue<'_> {
        match self {
            Self::Flush { ticket, .. } => JobQueue::Sync(ticket.dir()),
            Self::Commit { journal, .. } => JobQueue::Sync(journal.dir()),
            Self::TrimJournal { journal, .. } => JobQueue::Bulk(journal.dir()),
            Self::SyncDir { path, .. } => JobQueue::Sync(path),
            Self::Log { job, .. } => JobQueue::Read(job.path()),
            Self::Warm { read, .. } | Self::WarmShare { read, .. } => JobQueue::Read(read.path()),
            Self::Load { read, .. } => JobQueue::Read(read.path()),
            Self::CopyDeadLetters { copy, .. } => copy.queue(),
            Self::Summarize(job) => job.queue(),
            Self::Validate(job) => job.queue(),
            Self::SearchTiers { .. } | Self::RemoteRead(_) | Self::ReadAhead(_) => JobQueue::RemoteRead,
            Self::Remote(job) => job.queue(),
            Self::Repair(_, job) => job.queue(),
            Self::Clean { cleaning, .. } => JobQueue::Read(cleaning.dir()),
            Self::Scrub(job) => JobQueue::Read(job.path()),
            Self::Copy { task, .. } => JobQueue::Read(task.path()),
            // A search may visit every segment of a log.
            Self::Search { lookup, .. } | Self::ReadTimestamps(lookup) => JobQueue::Bulk(lookup.dir()),
            Self::Close { path, .. } => JobQueue::Bulk(path),
            Self::MeasureTrash { path, .. } => JobQueue::Bulk(path),
            Self::Remove { unlink, .. } => unlink.path().map_or(JobQueue::General, JobQueue::Deletion),
            Self::ResolveRegexes { .. }
            | Self::VerifyLogin { .. }
            | Self::DescribeConfigs(_)
            | Self::FilterTransactions(_) => JobQueue::General,
        }
    }

    /// Runs the job. Blocks on disk I/O.
    #[must_use]
    pub fn run(self) -> JobDone {
        match self {
            Self::Flush { partition, ticket, permit } => {
                let result = ticket.run();
                drop(permit);
                JobDone::Flushed { partition, result }
            }
            Self::Commit { dir_index, journal, salt, partitions, tickets } => {
                JobDone::Committed { dir_index, partitions, result: journal.commit(tickets, salt) }
            }
            Self::TrimJournal { dir_index, journal, salt } => {
                JobDone::JournalTrimmed { dir_index, result: journal.trim(salt) }
            }
            Self::Log { partition, job } => JobDone::Log { partition, done: Box::new(job.run()) },
            Self::Close { disk, path, logs } => JobDone::Closed(close_logs(&*disk, &path, logs)),
            Self::Warm { waiter, read } => JobDone::Warmed { waiter, result: read.run() },
            Self::WarmShare { waiter, read } => JobDone::ShareWarmed { waiter, is_read: read.run().is_ok() },
            Self::CopyDeadLetters { number, copy } => {
                JobDone::DeadLettersCopied { number, result: copy.run() }
            }
            Self::Summarize(job) => JobDone::Summarized(Box::new(job.run())),
            Self::Search { waiter, index, lookup } => {
                JobDone::Searched { waiter, index, result: lookup.run().map_err(|error| error.to_string()) }
            }
            Self::SearchTiers { waiter, index, search } => search.run(waiter, index),
            Self::RemoteRead(job) => JobDone::RemoteRead(Box::new(job.run())),
            Self::ReadAhead(read) => {
                read.run();
                JobDone::Unawaited
            }
            Self::Repair(partition, job) => JobDone::Repair(partition, Box::new(job.run())),
            Self::Remote(job) => JobDone::Remote(Box::new(job.run())),
            Self::ReadTimestamps(lookup) => {
                // A client's search would hit the same error, and report it.
                let _ = lookup.run();
                JobDone::Unawaited
            }
            Self::Load { partition, loader_id, read } => {
                JobDone::Load { partition, loader_id, result: read.run() }
            }
            Self::Clean { partition, cleaning, task: CleanTask::Slice(bytes_max) } => {
                let (bytes, result) = cleaning.run(bytes_max);
                JobDone::Cleaned { partition, bytes, result: Some(result) }
            }
            Self::Clean { partition, cleaning, task: CleanTask::Abandon } => {
                cleaning.abandon();
                JobDone::Cleaned { partition, bytes: 0, result: None }
            }
            Self::Scrub(job) => JobDone::Scrubbed(Box::new(job.run())),
            Self::Copy { partition, number, task } => {
                JobDone::Copied { partition, number, result: task.run() }
            }
            Self::SyncDir { partition, number, disk, path } => {
                JobDone::DirSynced { partition, number, result: disk.sync_dir(&path) }
            }
            Self::ResolveRegexes { partition, regexes } => {
                JobDone::RegexesResolved { partition, resolved: regexes.run() }
            }
            Self::Validate(job) => JobDone::Validated(job.run()),
            Self::DescribeConfigs(job) => job.run(),
            Self::FilterTransactions(mut listing) => {
                listing.apply_pattern();
                JobDone::TransactionsFiltered(listing)
            }
            Self::VerifyLogin { waiter, verification } => {
                JobDone::LoginVerified { waiter, verified: verification.run() }
            }
            Self::MeasureTrash { disk, dir_index, path } => {
                JobDone::TrashMeasured { dir_index, result: ottla_storage::trash::measure(&*disk, &path) }
            }
            Self::Remove { disk, unlink } => {
                if let Err(error) = unlink.run_gradually(&*disk) {
                    tracing::warn!(%error, "failed to delete files; will retry at the next start");
                }
                JobDone::Unawaited
            }
        }
    }
}

/// Closes and flushes logs of the log directory at `path`. If one cannot be closed, the others are still
/// flushed.
fn close_logs(disk: &dyn Disk, path: &Path, logs: Vec<Log>) -> Result<(), StorageError> {
    let mut failure = None;
    let mut closed = Vec::new();
    for log in logs {
        match log.close() {
            Ok(ticket) => closed.push(ticket),
            Err(error) => failure = Some(error),
        }
    }

    FlushTicket::run_all(disk, path, closed)?;
    failure.map_or(Ok(()), Err)
}

/// Indexes of a topic and of a partition in the response.
pub(crate) type ResponseIndex = (usize, usize);
