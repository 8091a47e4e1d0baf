//! A mirrored partition's operations on its local log.

use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::config::mirrors::MirrorState;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::mirror::{MirrorAction, MirrorPosition, MirrorRequest};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::Offset;

use super::Partition;
use crate::batches::Operation;
use crate::fetcher::Settings;
use crate::fetcher::call::ShardError;
use crate::state::FailureKind;

/// Maximum size in bytes of the appends that are not committed. A faster leader would push its followers out
/// of the ISR.
const UNCOMMITTED_SIZE_MAX: usize = 16 << 20;
/// Time between two requests for the committed offset, while a chunk or the stop waits for it.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time between two such requests while records are uncommitted, but nothing waits for them.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which a chunk that cannot be appended is dropped. It holds up the other partitions of its
/// stream.
const STALL_TIME: Duration = Duration::from_secs(2);

/// Pause for each new segment that an append has begun beyond those that its size allows. A source could
/// otherwise use up the inodes, with small batches that each begin a segment.
const ROLL_PAUSE: Duration = Duration::from_millis(100);
/// Bytes of an append that allow one new segment without a pause.
const ROLL_SIZE_MIN: usize = 64 << 10;

/// The operation in flight.
#[derive(Debug)]
pub(super) enum Running {
    Describe,
    /// A poll or a deletion of records, neither of which changes the log's end.
    Poll,
    /// An append of this size, with this last batch.
    Append(usize, BatchHeader),
    Stop,
}

impl Partition {
    /// Returns the next operation for the shard, unless one is in flight.
    pub fn take_operation(&mut self, settings: Settings, now: Now) -> Option<Operation> {
        if !self.pending.is_empty()
            && self.running.is_none()
            && now.mono.since(self.waiting_since) > STALL_TIME
        {
            self.drop_pending();
            if !self.has_room() {
                self.back_off("the local replicas or their disks are behind", now);
            }
        }

        if self.running.is_some() || self.retry_at > now.mono {
            return None;
        }

        let mut batches = Bytes::new();
        let is_poll_due = self.next_describe().is_some_and(|at| at <= now.mono);
        // Only the synchronizer knows whether the target's copy has the releases of a delay topic's records.
        let follows_log_start = settings.follows_log_start && self.is_delay_topic(now.mono) == Some(false);
        let start = self.first_offset().max(if follows_log_start { self.source_start } else { Offset::ZERO });

        let (running, action) = match self.position {
            None => (Running::Describe, MirrorAction::Describe),
            _ if self.must_stop() => {
                if !is_poll_due {
                    return None;
                }
                (Running::Stop, MirrorAction::Stop)
            }
            Some(position) if self.is_active() && position.log_start < start.min(position.committed_end) => {
                (Running::Poll, MirrorAction::DeleteBefore(start))
            }
            Some(position) => {
                if self.has_room()
                    && let Some(chunk) = self.pending.front()
                {
                    self.note_epoch(chunk.last.leader_epoch, chunk.start.max(position.log_end));
                }

                // A new epoch must be saved before the append, so `has_room` may have changed.
                let next = if self.has_room() { self.pending.pop_front() } else { None };
                match next {
                    Some(chunk) => {
                        self.pending_size -= chunk.bytes.len();
                        batches = chunk.bytes;
                        let expected_end = position.log_end;
                        let skips_gap = chunk.skips_gap;
                        let action = MirrorAction::Append { expected_end, batches: Vec::new(), skips_gap };
                        (Running::Append(batches.len(), chunk.last), action)
                    }
                    None if is_poll_due => (Running::Poll, MirrorAction::Poll),
                    None => return None,
                }
            }
        };

        let reads_remote_batch = self.reads_remote_batch && matches!(running, Running::Describe);
        self.running = Some(running);
        let partition = self.assignment.id;
        let leader_epoch = self.assignment.leader_epoch;
        Some(Operation {
            request: MirrorRequest { partition, leader_epoch, action },
            batches,
            reads_remote_batch,
        })
    }

    /// Handles the shard's result of the operation in flight.
    pub fn on_operation(&mut self, result: Result<MirrorPosition, ShardError>, now: Now) {
        let Some(running) = self.running.take() else { return };
        self.described_at = now.mono;
        let position = match result {
            Ok(position) => position,
            Err(error) => return self.on_operation_failed(error, now),
        };

        let previous_end = self.position.replace(position).map(|position| position.log_end);
        match running {
            Running::Append(size, last) => {
                self.uncommitted.push_back((position.log_end, size));
                let excess = position.roll_count.saturating_sub(size / ROLL_SIZE_MIN);
                self.retry_at = self.retry_at.max(now.mono + ROLL_PAUSE * excess as u32);
                self.last_batch = Some(last);
                self.reads_remote_batch = false;
                self.waiting_since = now.mono;
                self.errors = None;
            }
            Running::Describe => self.last_batch = position.last_batch,
            // A repair has truncated the log. Without a position, the next operation reads the new last
            // batch.
            Running::Poll if previous_end != Some(position.log_end) => {
                self.position = None;
                self.drop_pending();
            }
            Running::Poll | Running::Stop => {}
        }

        self.uncommitted.retain(|(end, _)| (position.committed_end.next()..=position.log_end).contains(end));
        if position.is_stopped {
            self.change_state(|state| state.stop_offset = Some(position.log_end.0));
        }

        // An inactive partition has no fetch or append that would end its series of errors.
        let is_saved = self.stored.as_ref().is_some_and(|stored| stored.saved_count == stored.change_count);
        if !self.is_active() && is_saved {
            self.errors = None;
        }
        self.advance_complete_at();
    }

    /// Starts a new pass with the last batch from remote storage. Returns `false` if that batch is known, or
    /// was requested in vain.
    pub(super) fn maybe_read_remote_batch(&mut self) -> bool {
        if self.last_batch.is_some() || self.reads_remote_batch {
            return false;
        }

        // Forgetting the position makes the next operation a describe, which reads the batch. That waits
        // while an operation is in flight, whose result would be mistaken for that of the read. The next pass
        // then tries again.
        if self.running.is_none() {
            self.reads_remote_batch = true;
            self.position = None;
        }
        self.start_over();
        true
    }

    fn on_operation_failed(&mut self, error: ShardError, now: Now) {
        match error {
            ShardError::Invalid(reason) => self.fail(FailureKind::InvalidBatch, &reason),
            ShardError::Rejected(ErrorCode::CORRUPT_MESSAGE) => {
                let detail = format!("a batch at or after offset {} has a wrong checksum", self.log_end());
                self.fail(FailureKind::InvalidBatch, &detail);
            }
            ShardError::Rejected(ErrorCode::INVALID_TXN_STATE) => {
                self.fail(FailureKind::InvalidBatch, "the source has too many open transactions");
            }
            ShardError::Rejected(ErrorCode::CONCURRENT_TRANSACTIONS) => {
                let detail = "the source has deleted records that may have ended a transaction, and their \
                              offsets are too few to abort all open transactions";
                self.fail(FailureKind::MissedMarker, detail);
            }
            ShardError::Rejected(ErrorCode::OPERATION_NOT_ATTEMPTED) => {
                self.drop_pending();
                self.back_off("the copy waits for the end of a restore: see `ottla diagnose`", now);
            }
            ShardError::Rejected(code) => {
                self.drop_pending();
                self.back_off(&format!("cannot append to the local log: {}", code.name()), now);
            }
        }

        // Some of the batches may have been appended.
        self.position = None;
    }

    /// Returns the time at which the shard is asked for the committed offset, if that is of interest.
    pub(super) fn next_describe(&self) -> Option<Monotonic> {
        if self.running.is_some() {
            return None;
        }

        let position = self.position?;
        let is_awaited = self.must_stop() || !self.pending.is_empty();
        let interval = if is_awaited { POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
        (is_awaited || position.committed_end < position.log_end).then(|| self.described_at + interval)
    }

    /// Returns `true` if the next append waits neither for the replicas nor for a saved epoch.
    pub(super) fn has_room(&self) -> bool {
        self.uncommitted.iter().map(|(_, size)| size).sum::<usize>() < UNCOMMITTED_SIZE_MAX
            && self.stored.as_ref().is_some_and(|stored| stored.saved_count >= stored.awaited_count)
    }

    /// Returns `true` if the topic is being promoted, and the partition's reset batch is not known to be
    /// committed.
    fn must_stop(&self) -> bool {
        self.assignment.state == MirrorState::Stopping
            && self.stored.as_ref().is_some_and(|stored| stored.state.stop_offset.is_none())
    }
}
