//! Work that waits for the disk, or takes long, handed out so that no shard does.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_coordinator::group::{RegexJob, ResolvedRegexes};
use ottla_protocol::types::PartitionId;
use ottla_storage::compaction::{CleanError, Cleaning, CleaningStep};
use ottla_storage::io::{Disk, StorageError};
use ottla_storage::log::{ColdRead, FlushTicket, Flushed, TimestampLookup, TimestampedOffset, Unlink};

use crate::message::JobQueue;
use crate::request::RequestId;
use crate::shard::purgatory::ParkedId;
use describe_configs::DescribeConfigsJob;
use list_transactions::TransactionListing;
use load::LoadRead;
use replica_copy::{Copied, CopyError, CopyTask};
use validation::{Validated, ValidationJob};

pub(crate) mod describe_configs;
pub(crate) mod list_transactions;
pub(crate) mod load;
pub(crate) mod replica_copy;
pub(crate) mod validation;

/// Something to do on another thread.
#[derive(Debug)]
pub enum Job {
    /// Make a log durable up to where it stood when the ticket was made.
    Flush {
        /// The partition.
        partition: PartitionId,
        /// Its unsynced files.
        ticket: FlushTicket,
    },
    /// Make closed logs of one directory durable.
    Close {
        /// The file system.
        disk: Arc<dyn Disk>,
        /// The log directory.
        path: PathBuf,
        /// One of each log.
        tickets: Vec<FlushTicket>,
    },
    /// Bring what a fetch needs into the page cache.
    Warm {
        /// The fetch.
        waiter: ParkedId,
        /// What it needs.
        read: ColdRead,
    },
    /// Read the records that a ShareFetch needs into the page cache.
    WarmShare {
        /// The delayed read in the share partition manager.
        waiter: ParkedId,
        /// The records.
        read: ColdRead,
    },
    /// Look for a timestamp.
    Search {
        /// The request that waits.
        waiter: ParkedId,
        /// Which of its partitions.
        place: Place,
        /// The search.
        lookup: TimestampLookup,
    },
    /// Read ahead of searches for timestamps.
    ReadTimestamps(TimestampLookup),
    /// Read a slice of a coordinator's log.
    Load {
        /// The coordinator's partition.
        partition: PartitionId,
        /// What to read.
        read: LoadRead,
    },
    /// Go on with the compaction of a log.
    Clean {
        /// The partition.
        partition: PartitionId,
        /// The round.
        cleaning: Box<Cleaning>,
        /// What to do.
        task: CleanTask,
    },
    /// Go on with the copy of a replica in another log directory.
    Copy {
        /// The partition.
        partition: PartitionId,
        /// Which of its moves.
        number: u64,
        /// What to do.
        task: Box<CopyTask>,
    },
    /// Make the names of replica folders durable, after a move.
    SyncDir {
        /// The partition that has moved.
        partition: PartitionId,
        /// Which of its moves.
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
        regexes: Box<RegexJob>,
    },
    /// Decompress and validate produced batches.
    Validate(ValidationJob),
    /// Build a large DescribeConfigs response.
    DescribeConfigs(Box<DescribeConfigsJob>),
    /// Match the ids in a ListTransactions response against the request's pattern.
    FilterTransactions(Box<TransactionListing>),
    /// Remove files and folders that nobody reads any more.
    Remove {
        /// The file system.
        disk: Arc<dyn Disk>,
        /// What to remove.
        unlink: Unlink,
    },
}

/// What to do with a round of compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanTask {
    /// Go on, until about so many bytes are read and written.
    Slice(u64),
    /// Remove what it has written.
    Abandon,
}

/// What a [`Job`] came to.
#[derive(Debug)]
pub enum JobDone {
    /// A flush ended. After an error the partition's log directory can no longer be trusted.
    Flushed {
        /// The partition.
        partition: PartitionId,
        /// Everything below is on the disk.
        result: Result<Flushed, StorageError>,
    },
    /// The logs of a directory are closed.
    Closed(Result<(), StorageError>),
    /// A fetch can be tried again.
    Warmed {
        /// The fetch.
        waiter: ParkedId,
        /// Whether the disk gave the bytes.
        result: Result<(), StorageError>,
    },
    /// A read for a ShareFetch can be retried.
    ShareWarmed {
        /// The delayed read in the share partition manager.
        waiter: ParkedId,
        /// `false` if the disk failed.
        is_read: bool,
    },
    /// A search ended.
    Searched {
        /// The request that waits.
        waiter: ParkedId,
        /// Which of its partitions.
        place: Place,
        /// What was found.
        result: Result<Option<TimestampedOffset>, StorageError>,
    },
    /// A slice of a coordinator's log was read.
    Load {
        /// The coordinator's partition.
        partition: PartitionId,
        /// The records, or `None` if they can be looked for again.
        result: Result<Option<Vec<u8>>, StorageError>,
    },
    /// A part of a log's compaction was done.
    Cleaned {
        /// The partition.
        partition: PartitionId,
        /// Bytes read and written.
        bytes: u64,
        /// What has come of the round; `None` if it was given up.
        result: Option<Result<CleaningStep, CleanError>>,
    },
    /// A part of a replica was copied.
    Copied {
        /// The partition.
        partition: PartitionId,
        /// Which of its moves.
        number: u64,
        /// The copy.
        result: Result<Copied, CopyError>,
    },
    /// The names of replica folders are durable.
    DirSynced {
        /// The partition that has moved.
        partition: PartitionId,
        /// Which of its moves.
        number: u64,
        /// Whether the disk did it.
        result: Result<(), StorageError>,
    },
    /// Regular expressions are resolved.
    RegexesResolved {
        /// The coordinator's partition.
        partition: PartitionId,
        /// What they match.
        resolved: ResolvedRegexes,
    },
    /// Produced batches were validated.
    Validated(Validated),
    /// A DescribeConfigs response was built.
    Described {
        /// The request.
        request: RequestId,
        /// The whole response frame.
        frame: Vec<u8>,
    },
    /// A ListTransactions response is ready.
    TransactionsFiltered(Box<TransactionListing>),
    /// Something that nobody waits for. Whether it succeeded changes nothing that is served.
    Unawaited,
}

impl Job {
    /// Whether acknowledgements wait for it: it must not queue behind work that takes long.
    #[must_use]
    pub const fn is_waited_for(&self) -> bool {
        matches!(self, Self::Flush { .. })
    }

    /// The threads that it should run on.
    #[must_use]
    pub fn queue(&self) -> JobQueue<'_> {
        match self {
            Self::Flush { ticket, .. } => JobQueue::Sync(ticket.dir()),
            Self::SyncDir { path, .. } => JobQueue::Sync(path),
            Self::Warm { read, .. }
            | Self::WarmShare { read, .. }
            | Self::Load { read: LoadRead::Index(read), .. } => JobQueue::Read(read.path()),
            Self::Load { read: LoadRead::Records { file, .. }, .. } => JobQueue::Read(file.path()),
            Self::Clean { cleaning, .. } => JobQueue::Read(cleaning.dir()),
            Self::Copy { task, .. } => JobQueue::Read(task.path()),
            // A search may visit every segment of a log.
            Self::Search { lookup, .. } | Self::ReadTimestamps(lookup) => JobQueue::Bulk(lookup.dir()),
            Self::Close { path, .. } => JobQueue::Bulk(path),
            Self::Remove { unlink, .. } => unlink.path().map_or(JobQueue::General, JobQueue::Bulk),
            Self::ResolveRegexes { .. }
            | Self::Validate(_)
            | Self::DescribeConfigs(_)
            | Self::FilterTransactions(_) => JobQueue::General,
        }
    }

    /// Does the work. Blocks for as long as the disk takes.
    #[must_use]
    pub fn run(self) -> JobDone {
        match self {
            Self::Flush { partition, ticket } => JobDone::Flushed { partition, result: ticket.run() },
            Self::Close { disk, path, tickets } => {
                JobDone::Closed(FlushTicket::run_all(&*disk, &path, tickets).map(drop))
            }
            Self::Warm { waiter, read } => JobDone::Warmed { waiter, result: read.run() },
            Self::WarmShare { waiter, read } => JobDone::ShareWarmed { waiter, is_read: read.run().is_ok() },
            Self::Search { waiter, place, lookup } => {
                JobDone::Searched { waiter, place, result: lookup.run() }
            }
            Self::ReadTimestamps(lookup) => {
                // A search that somebody waits for meets the same error, and tells it.
                let _ = lookup.run();
                JobDone::Unawaited
            }
            Self::Load { partition, read } => JobDone::Load { partition, result: read.run() },
            Self::Clean { partition, cleaning, task: CleanTask::Slice(bytes_max) } => {
                let (bytes, result) = cleaning.run(bytes_max);
                JobDone::Cleaned { partition, bytes, result: Some(result) }
            }
            Self::Clean { partition, cleaning, task: CleanTask::Abandon } => {
                cleaning.abandon();
                JobDone::Cleaned { partition, bytes: 0, result: None }
            }
            Self::Copy { partition, number, task } => {
                JobDone::Copied { partition, number, result: task.run() }
            }
            Self::SyncDir { partition, number, disk, path } => {
                JobDone::DirSynced { partition, number, result: disk.sync_dir(&path) }
            }
            // Without an authorizer everybody may see every topic.
            Self::ResolveRegexes { partition, regexes } => {
                JobDone::RegexesResolved { partition, resolved: regexes.run(|_| true) }
            }
            Self::Validate(job) => JobDone::Validated(job.run()),
            Self::DescribeConfigs(job) => job.run(),
            Self::FilterTransactions(mut listing) => {
                listing.apply_pattern();
                JobDone::TransactionsFiltered(listing)
            }
            Self::Remove { disk, unlink } => {
                if let Err(error) = unlink.run(&*disk) {
                    tracing::warn!(%error, "left behind until the next start");
                }
                JobDone::Unawaited
            }
        }
    }
}

/// Indexes of a topic and of a partition in the response.
pub(crate) type Place = (usize, usize);
