//! A tiered partition's view of its remote segments, and its reads of them.
//!
//! Source: KIP-405; Kafka `RemoteLogManager.read`, `ReplicaManager.handleOffsetOutOfRangeError`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, Uuid};
use ottla_storage::leader_epochs::EpochEntry;
use ottla_storage::log::ReadRequest;
use ottla_storage::remote::{RemoteError, RemoteLog, RemoteRead, RemoteSegment};

use super::{LogState, Partition};
use crate::log_event::LogEvent;
use crate::log_throttle::LogThrottle;
use crate::quota::wait::QuotaWait;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::PermittedRead;

/// Time after which a read that could not start is tried again.
pub(crate) const READ_BACKOFF: Duration = Duration::from_millis(100);
/// Time for which the error of a read is returned to further readers of its offset.
const FAILURE_TTL: Duration = Duration::from_secs(1);

/// The state that only a replica of a tiered topic has.
#[derive(Default)]
pub(crate) struct RemoteReplica {
    /// The partition's finished segments, of any lineage.
    finished: Arc<[Arc<RemoteSegment>]>,
    /// The highest end offset in `finished`.
    finished_end: Offset,
    /// The part of `finished` that belongs to the log, with the state of the log for which it was built.
    log: Option<(Lineage, Arc<RemoteLog>)>,
    /// The leader epoch in which `finished` has caught up with all that earlier leaders copied.
    pub loaded_in: Option<LeaderEpoch>,
    /// The leader epoch in which this follower last tried to skip the remote records (KIP-1023).
    pub skip_tried_in: Option<LeaderEpoch>,
    /// The leader's progress at its last check.
    pub copy_status: CopyStatus,
    /// The verification of the remote copies, which local retention waits for.
    pub verification: CopyVerification,
    /// The reads in flight.
    reads: Vec<ReadInFlight>,
    /// The wait of the partition's share groups for the quota of remote reads.
    quota_wait: QuotaWait,
    last_failure: Option<ReadFailure>,
    /// The limit on the log messages about failed reads.
    failure_log: LogThrottle,
    /// The error and the time of the last read that failed, other than for a missing or corrupt object.
    pub read_error: Option<(Arc<str>, Monotonic)>,
}

/// A read of remote records whose job has not ended.
struct ReadInFlight {
    offset: Offset,
    /// The time after which its request no longer waits for it, so that the read is overdue.
    deadline: Monotonic,
}

/// A failed read of remote records. Further readers of its offset get the same error, without a new read.
struct ReadFailure {
    offset: Offset,
    error: ErrorCode,
    /// The time from which the offset may be read again.
    expires_at: Monotonic,
}

impl RemoteReplica {
    /// Returns the earliest deadline of the reads in flight.
    pub fn read_deadline(&self) -> Option<Monotonic> {
        self.reads.iter().map(|read| read.deadline).min()
    }
}

/// A replica's progress in verifying the remote copies of its expired segments.
#[derive(Default)]
pub(crate) struct CopyVerification {
    /// The offset below which the copies were intact, and the leader epoch of that result. In a later epoch,
    /// the log may have other records or other copies.
    pub verified: Option<(LeaderEpoch, Offset)>,
    /// The offset up to which local retention waits for a verification.
    pub awaited_end: Option<Offset>,
    /// The earliest time of the next job; never while one is in flight.
    pub not_before: Monotonic,
    /// The finished segments with a missing or corrupt object.
    pub corrupt: BTreeSet<Uuid>,
}

/// A leader's progress in copying its segments.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopyStatus {
    /// The offset below which all records are in remote storage.
    pub copied_end: Offset,
    /// Size in bytes and number of the remote segments at or above the log start offset.
    pub remote_size: (u64, usize),
    /// The time since which a segment is due for its copy.
    pub pending_since: Option<Monotonic>,
    /// The reason why copying makes no progress.
    pub failure: Option<Arc<str>>,
}

/// The properties of a log that decide which remote segments belong to it.
#[derive(PartialEq)]
struct Lineage {
    /// The log's counter of truncations and renames.
    generation: u32,
    first_and_last_epoch: (Option<EpochEntry>, Option<EpochEntry>),
    /// The log end offset, but at most the end of the finished segments, so that appends do not change it.
    end: Offset,
}

/// The way in which a read of remote records continues.
pub(crate) enum RemoteAccess {
    /// The read may start.
    Read(PermittedRead),
    /// No read can start before this time: a quota is exhausted, or the store is slow.
    Held(Monotonic),
}

impl RemoteReplica {
    /// Returns the partition's finished segments, of any lineage.
    pub fn finished(&self) -> &[Arc<RemoteSegment>] {
        &self.finished
    }

    /// Returns the last result of [`Partition::remote_log`], unless the segments have changed since.
    pub fn cached_log(&self) -> Option<&RemoteLog> {
        self.log.as_ref().map(|(_, log)| &**log)
    }

    /// Replaces the finished segments. O(1) if `finished` is the current list.
    pub fn set_finished(&mut self, finished: Arc<[Arc<RemoteSegment>]>) {
        if Arc::ptr_eq(&self.finished, &finished) {
            return;
        }

        self.finished_end = finished.iter().map(|segment| segment.end_offset).max().unwrap_or(Offset::ZERO);
        self.verification.corrupt.retain(|id| finished.iter().any(|segment| segment.id == *id));
        self.finished = finished;
        self.log = None;
    }
}

impl Partition {
    /// Returns `true` if the topic is tiered, but the broker has no remote storage. The replica is offline
    /// then, and its log must stay unchanged.
    pub fn lacks_remote_storage(&self) -> bool {
        self.topic_config.lacks_remote_storage
    }

    /// Creates or drops [`Self::remote`], after the topic's config has changed.
    pub fn update_tiering(&mut self) {
        if self.topic_config.log.tiering.is_none() || self.lacks_remote_storage() {
            self.remote = None;
        } else {
            self.remote.get_or_insert_default();
        }
    }

    /// Returns `true` if this replica leads a tiered partition, and knows all that earlier leaders copied.
    pub fn is_remote_loaded(&self) -> bool {
        self.is_leader
            && self.remote.as_ref().is_some_and(|remote| remote.loaded_in == Some(self.leader_epoch))
    }

    /// Returns `true` if this leader has an empty log, and does not know the remote segments yet. Its log may
    /// have to continue after them, so it serves nothing meanwhile. That happens after a restore or an
    /// unclean election. The log counts as empty at any offset, because as a follower it may have moved to
    /// its leader's log start offset. In the first leader epoch, no earlier leader can have copied anything.
    pub fn awaits_remote_start(&self) -> bool {
        self.remote.is_some()
            && self.is_leader
            && self.leader_epoch > LeaderEpoch(0)
            && !self.is_remote_loaded()
            && matches!(&self.log, LogState::Open(log) if log.log_end_offset() == log.log_start_offset())
    }

    /// Returns `true` if the high watermark must not pass the recovery point, although the partition has only
    /// one replica. Its readers act on what they read, and could not undo that if a power loss removed the
    /// record. This applies to:
    ///
    /// * `__remote_log_metadata`, whose records let brokers delete local segments;
    /// * a delay topic, whose records are released to its target;
    /// * the mirror of a delay topic's target, whose end offset lets the mirror copy a checkpoint.
    pub fn commits_only_flushed(&self) -> bool {
        let is_copied_target = self.is_mirror() && !self.topic_config.topic.delay_source.is_empty();
        self.replicas.is_none()
            && (&*self.topic == REMOTE_LOG_METADATA || self.is_delay_topic() || is_copied_target)
    }

    /// Returns the remote part of the log, or `None` unless the log is tiered and open.
    pub fn remote_log(&mut self) -> Option<Arc<RemoteLog>> {
        let (Some(remote), LogState::Open(log)) = (&mut self.remote, &self.log) else { return None };
        let epochs = log.leader_epochs();
        let lineage = Lineage {
            generation: log.generation(),
            first_and_last_epoch: (epochs.first().copied(), epochs.last().copied()),
            end: log.log_end_offset().min(remote.finished_end),
        };

        // The result is cached. It is built again only if the segments or the log's lineage have changed.
        if remote.log.as_ref().is_none_or(|(built_for, _)| *built_for != lineage) {
            let remote_log = RemoteLog::new(&remote.finished, epochs, lineage.end);
            remote.log = Some((lineage, Arc::new(remote_log)));
        }
        remote.log.as_ref().map(|(_, log)| Arc::clone(log))
    }

    /// Returns the offset below which remote storage has all records of the local log.
    pub fn copied_end(&mut self) -> Offset {
        let start = self.log_if_open().map_or(Offset::ZERO, |log| log.local_log_start_offset());
        self.remote_log().map_or(start, |remote| remote.copied_end(start))
    }

    /// Like [`Self::remote_log`], without the segments that are known to be corrupt.
    fn intact_remote_log(&mut self) -> Option<Arc<RemoteLog>> {
        let (Some(remote), LogState::Open(log)) = (&self.remote, &self.log) else { return None };
        let corrupt = &remote.verification.corrupt;
        if corrupt.is_empty() {
            return self.remote_log();
        }

        let mut intact = remote.finished.to_vec();
        intact.retain(|segment| !corrupt.contains(&segment.id));
        Some(Arc::new(RemoteLog::new(&intact, log.leader_epochs(), log.log_end_offset())))
    }

    /// Returns the first local offset that has no remote copy, or only one that is known to be corrupt.
    pub fn next_offset_to_copy(&mut self) -> Offset {
        let start = self.log_if_open().map_or(Offset::ZERO, |log| log.local_log_start_offset());
        self.intact_remote_log().map_or(start, |remote| remote.copied_end(start))
    }

    /// Returns the ids of the corrupt remote segments whose records are all in other finished segments.
    pub fn replaced_remote_segments(&mut self) -> Vec<Uuid> {
        let Some(intact) = self.intact_remote_log() else { return Vec::new() };
        let (Some(remote), LogState::Open(log)) = (&self.remote, &self.log) else { return Vec::new() };

        let mut replaced = Vec::new();
        for id in &remote.verification.corrupt {
            let Some(segment) = remote.finished.iter().find(|segment| segment.id == *id) else { continue };

            // After an unclean election, the segment may end with records that this log does not have.
            let shared = segment.shared_offsets(log.leader_epochs(), log.log_end_offset());
            let is_shared = shared.is_some_and(|shared| shared.end == segment.end_offset);
            let start = segment.start_offset.max(log.log_start_offset());
            if is_shared && intact.copied_end(start) >= segment.end_offset {
                replaced.push(*id);
            }
        }
        replaced
    }

    /// Prepares the read of an offset that is only in remote storage. `is_committed` selects
    /// `read_committed`.
    ///
    /// Errors: no known segment has the offset, or a read of it has just failed.
    pub fn prepare_remote_read(
        &mut self,
        cx: &ShardContext,
        tenant: &Tenant,
        request: ReadRequest,
        is_committed: bool,
        now: Now,
    ) -> Result<RemoteAccess, ErrorCode> {
        if let Some(remote) = &mut self.remote {
            if let Some(until) = cx.budgets.remote_read_io.held_until(&mut remote.quota_wait, now.mono) {
                return Ok(RemoteAccess::Held(until));
            }
            remote.quota_wait.end();
        }
        self.prepare_admitted_remote_read(cx, tenant, request, is_committed, now)
    }

    /// Like [`Self::prepare_remote_read`], for a reader that has checked the quota itself.
    pub fn prepare_admitted_remote_read(
        &mut self,
        cx: &ShardContext,
        tenant: &Tenant,
        request: ReadRequest,
        is_committed: bool,
        now: Now,
    ) -> Result<RemoteAccess, ErrorCode> {
        let held = Ok(RemoteAccess::Held(now.mono + READ_BACKOFF));
        let is_loaded = self.is_remote_loaded();

        let (Some(remote_log), Some(storage)) = (self.remote_log(), cx.remote_storage.clone()) else {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        };
        let (Some(remote), LogState::Open(log)) = (&mut self.remote, &mut self.log) else { return held };

        let offset = request.offset;

        // If no known segment has the offset, a follower sends the client to the leader, and a new leader
        // waits until it has loaded all segments. After that, the records are lost.
        if remote_log.index_of(offset).is_none() {
            if !self.is_leader {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            } else if !is_loaded {
                return held;
            }

            if let Some(suppressed) = remote.failure_log.allow(now.mono) {
                let cause = "no remote segment has the offset";
                let event = LogEvent::CorruptRemoteLog(self.failed_read(Some(offset), &cause));
                tracing::error!(event = event.as_field(), partition = self.name(), %offset, suppressed, "{cause}");
            }
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }

        if let Some(failure) = &remote.last_failure
            && failure.offset == offset
            && failure.expires_at > now.mono
        {
            return Err(failure.error);
        }

        let permit =
            cx.budgets.remote_reads.of(tenant).try_reserve(1, cx.config.remote_storage.pending_reads_max);
        let Some(permit) = permit else { return held };

        // An overdue read of the same offset will fill the cache. Another one would only occupy a thread,
        // and delay the request.
        if remote.reads.iter().any(|read| read.offset == offset && read.deadline <= now.mono) {
            return held;
        }

        // A transaction may have its records in remote storage, and its abort marker in the local log. The
        // job has no access to that log, so it gets those transactions with its arguments.
        let local_start = log.local_log_start_offset();
        let mut locally_aborted = None;
        if is_committed {
            let aborted = log.aborted_transactions(local_start, local_start);
            locally_aborted = Some(aborted.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?);
        }

        let read = RemoteRead { storage, log: remote_log, request, local_start, locally_aborted };
        Ok(RemoteAccess::Read(PermittedRead { read, _permit: permit }))
    }

    /// Records the start of a job that reads `offset`, for which its request waits until `deadline`.
    pub fn on_remote_read_started(&mut self, offset: Offset, deadline: Monotonic) {
        if let Some(remote) = &mut self.remote {
            remote.reads.push(ReadInFlight { offset, deadline });
        }
    }

    /// Records the end of that job.
    pub fn on_remote_read_ended(&mut self, offset: Offset) {
        if let Some(remote) = &mut self.remote
            && let Some(index) = remote.reads.iter().position(|read| read.offset == offset)
        {
            remote.reads.remove(index);
        }
    }

    /// Logs a failed read, and returns the error for its readers. Clients retry after a storage error, and
    /// report a corrupt message.
    pub fn on_remote_read_failed(&mut self, offset: Offset, error: &RemoteError, now: Now) -> ErrorCode {
        let code = match (error.is_data_loss(), self.is_leader) {
            (true, true) => ErrorCode::CORRUPT_MESSAGE,
            // The leader may have expired the segment, which the follower has yet to learn.
            (true, false) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            (false, _) => ErrorCode::KAFKA_STORAGE_ERROR,
        };

        // If retention has deleted the offset during the read, the failure is expected.
        if !self.log_if_open().is_some_and(|log| log.is_remote(offset)) {
            return code;
        }
        let Some(remote) = &mut self.remote else { return code };

        remote.last_failure = Some(ReadFailure { offset, error: code, expires_at: now.mono + FAILURE_TTL });
        if !error.is_data_loss() {
            remote.read_error = Some((error.to_string().into(), now.mono));
        }

        if let Some(suppressed) = remote.failure_log.allow(now.mono) {
            let is_corrupt = code == ErrorCode::CORRUPT_MESSAGE;
            let event = if is_corrupt {
                Some(LogEvent::CorruptRemoteLog(self.failed_read(Some(offset), error)))
            } else {
                None
            };
            tracing::error!(
                event = event.as_ref().map(LogEvent::as_field),
                partition = self.name(),
                %offset,
                %error,
                is_corrupt,
                suppressed,
                "remote read failed"
            );
        }
        code
    }
}
