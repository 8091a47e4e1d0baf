//! Snapshots of a shard's replicas and log directories, for the node's monitor. Taking one opens no log and
//! accesses no file.

use std::path::PathBuf;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, Offset, PartitionId, ProducerId};
use ottla_replication::partition::delay::ReplicationDelay;
use ottla_storage::log::KeptRange;

use super::ReplicaManager;
use super::partition::LogState;
use super::scrubber::schedule::ScrubSchedule;

/// Maximum number of corrupt ranges in the snapshot of a log.
const CORRUPT_RANGES_MAX: usize = 100;

/// The state of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaSnapshot {
    /// The shard has no such replica, has not created its log yet, or has handed the open log to a job.
    Unknown,
    /// The log exists and is yet to be opened, so nothing is known about its records.
    Unopened,
    /// The log is unusable: its directory has failed, or it is corrupt.
    Offline,
    /// The log is open.
    Open(LogSnapshot),
}

/// The offsets and sizes of a replica whose log is open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSnapshot {
    /// `true` if the replica is the leader.
    pub is_leader: bool,
    /// `true` if a compaction has failed, so that the cleaner skips the log.
    pub is_uncleanable: bool,
    /// Index in [`LogManagerSnapshot::dirs`].
    pub log_dir: u32,
    /// Number of segments.
    pub segment_count: u32,
    /// Number of producers that the log has state for.
    pub producer_count: u32,
    /// Size of all batches in bytes.
    pub size: u64,
    /// The first readable offset.
    pub log_start_offset: Offset,
    /// The offset of the next append.
    pub log_end_offset: Offset,
    /// Offset below which the replica knows every record to be committed.
    pub high_watermark: Offset,
    /// Offset below which no transaction is undecided.
    pub last_stable_offset: Offset,
    /// Number of committed offsets that a follower lacked after its last fetch. It is 0 for a leader.
    pub follower_lag: u64,
    /// The delays of a leader's in-sync followers.
    pub follower_delays: Box<[(BrokerId, ReplicationDelay)]>,
    /// The open transaction with the lowest first offset. It is boxed because most logs have none.
    pub oldest_transaction: Option<Box<OpenTransaction>>,
    /// The first corrupt ranges.
    pub corrupt_ranges: Box<[KeptRange]>,
    /// The state of a tiered log.
    pub tiering: Option<Box<TieringSnapshot>>,
}

/// The tiers of a log. A follower reports only `local_log_start_offset` and its reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TieringSnapshot {
    /// The first offset on the broker's disk.
    pub local_log_start_offset: Offset,
    /// The offset below which all records are in remote storage.
    pub copied_end_offset: Offset,
    /// Size of the remote segments in bytes. Each offset counts once.
    pub remote_size: u64,
    /// Number of remote segments.
    pub remote_segment_count: u32,
    /// Size in bytes of the closed segments that are not copied yet.
    pub copy_lag_size: u64,
    /// Number of those segments.
    pub copy_lag_segment_count: u32,
    /// The time since which the next segment is due for its copy.
    pub copy_pending_since: Option<Monotonic>,
    /// The reason why copying makes no progress.
    pub copy_failure: Option<std::sync::Arc<str>>,
    /// The error and the time of the last read that failed, other than for a missing or corrupt object.
    pub read_error: Option<(std::sync::Arc<str>, Monotonic)>,
    /// The earliest deadline of the reads in flight.
    pub read_deadline: Option<Monotonic>,
}

/// A transaction without a marker in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer that has begun the transaction.
    pub producer_id: ProducerId,
    /// Offset of the transaction's first record in the log.
    pub first_offset: Offset,
    /// Sequence number of its last record. It changes while the producer keeps writing.
    pub last_sequence: i32,
}

/// The state of a shard's log directories and of the background work on them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogManagerSnapshot {
    /// The log directories, in the same order on every shard.
    pub dirs: Vec<LogDirSnapshot>,
    /// Number of logs that have not been opened yet after an unclean shutdown.
    pub unrecovered_count: usize,
    /// Time of the cleaner's last scan for a log to compact, or of the shard's start.
    pub last_cleaner_scan: Monotonic,
    /// The passes of the scrubber, or `None` if it is off or has not read its stored progress yet.
    pub scrubber: Option<ScrubSchedule>,
}

/// The state of one log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirSnapshot {
    /// The absolute path.
    pub path: PathBuf,
    /// `true` if the directory has failed. It is not used until the broker restarts.
    pub is_offline: bool,
    /// `true` if a job in the directory is overdue.
    pub is_stalled: bool,
}

impl ReplicaManager {
    /// Returns the state of a replica.
    pub(crate) fn snapshot(&self, id: PartitionId) -> ReplicaSnapshot {
        let Some(partition) = self.partitions.get(&id) else { return ReplicaSnapshot::Unknown };
        let log = match partition.log_state() {
            _ if !partition.is_online() => return ReplicaSnapshot::Offline,
            LogState::Open(log) => log,
            // A repair closes the log too.
            LogState::Closed { is_new: false, .. }
                if !partition.standing().is_quarantined() && !partition.is_known_corrupt() =>
            {
                return ReplicaSnapshot::Unopened;
            }
            LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline(_) => {
                return ReplicaSnapshot::Unknown;
            }
        };

        let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);

        // A follower knows the leader's high watermark from its last fetch.
        let lag = partition.leader_high_watermark().0.saturating_sub(log.log_end_offset().0);
        let oldest_transaction = log.oldest_open_transaction().and_then(|producer| {
            Some(Box::new(OpenTransaction {
                producer_id: producer.producer_id,
                first_offset: producer.transaction_first_offset?,
                last_sequence: producer.last_sequence,
            }))
        });

        let tiering = partition.remote().map(|remote| {
            // Only the leader copies segments, and it knows what is left to copy only once it has loaded
            // them.
            let status = if partition.is_leader() { remote.copy_status.clone() } else { Default::default() };
            let active = log.active_segment_base_offset();
            let is_loaded = partition.is_remote_loaded();
            let (copy_lag_size, copy_lag_segment_count) =
                if is_loaded { log.size_between(status.copied_end, active) } else { (0, 0) };
            let (remote_size, remote_segment_count) = status.remote_size;

            Box::new(TieringSnapshot {
                local_log_start_offset: log.local_log_start_offset(),
                copied_end_offset: status.copied_end,
                remote_size,
                remote_segment_count: narrow(remote_segment_count),
                copy_lag_size,
                copy_lag_segment_count: narrow(copy_lag_segment_count),
                copy_pending_since: status.pending_since,
                copy_failure: status.failure,
                read_error: remote.read_error.clone(),
                read_deadline: remote.read_deadline(),
            })
        });

        let leader = partition.replicas().and_then(|replicas| replicas.leading());
        ReplicaSnapshot::Open(LogSnapshot {
            follower_delays: leader.map(|leader| leader.follower_delays()).unwrap_or_default(),
            tiering,
            corrupt_ranges: log.corrupt_ranges().iter().take(CORRUPT_RANGES_MAX).cloned().collect(),
            is_leader: partition.is_leader(),
            is_uncleanable: self.logs.is_uncleanable(id),
            log_dir: narrow(partition.log_dir()),
            segment_count: narrow(log.segment_count()),
            producer_count: narrow(log.producer_count()),
            size: log.size(),
            log_start_offset: log.log_start_offset(),
            log_end_offset: log.log_end_offset(),
            high_watermark: partition.high_watermark(),
            last_stable_offset: log.last_stable_offset(partition.high_watermark()),
            follower_lag: if partition.is_leader() { 0 } else { u64::try_from(lag).unwrap_or(0) },
            oldest_transaction,
        })
    }

    /// Returns the state of the log directories. O(directories).
    pub(crate) fn log_manager_snapshot(&self) -> LogManagerSnapshot {
        let dirs = self.logs.dirs().iter().map(|dir| LogDirSnapshot {
            path: dir.path.clone(),
            is_offline: dir.is_offline,
            is_stalled: dir.is_stalled,
        });

        LogManagerSnapshot {
            dirs: dirs.collect(),
            unrecovered_count: self.open_queue.unrecovered_count(),
            last_cleaner_scan: self.logs.last_cleaner_scan(),
            scrubber: self.scrubber.schedule().cloned(),
        }
    }
}
