//! Retention, and the delayed removal of files that no log uses any more.
//!
//! While a log directory is full, retention runs every second, an active segment without live records is
//! deleted too, and files are removed at once.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::log::{Retained, Unlink};

use super::{LogEvent, LogManager, Logs, ManagedLog};
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// Interval of retention in a full log directory.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a removal that waits for a flush is tried again.
const FLUSH_WAIT: Duration = Duration::from_millis(100);
/// Number of logs that a step could check in the time that it takes to delete one segment.
const LOGS_PER_DELETED_SEGMENT: usize = 8;

/// A log that waits for a retention check.
#[derive(Clone, Copy)]
pub(super) struct DueRetention {
    id: PartitionId,
    /// `true` if the log's directory is full, so that the log also gives up the segments that it keeps only
    /// while there is space.
    is_reclaimed: bool,
}

/// Files to remove at a given time.
pub(crate) struct Removal {
    pub due_at: Monotonic,
    pub unlink: Unlink,
    /// The log start offset that must be flushed first, if the files are segments that retention has deleted.
    awaited_start: Option<AwaitedStart>,
}

/// A log start offset that retention has left.
///
/// Until it is flushed, only the `.deleted` files show that the first segments were deleted, and not lost
/// (docs/design/recovery.md#suspected-holes).
#[derive(Clone, Copy)]
struct AwaitedStart {
    id: PartitionId,
    offset: Offset,
}

/// Pending removals, earliest first. Most have the same delay, and are added at the end.
#[derive(Default)]
pub(super) struct Removals(VecDeque<Removal>);

impl Removals {
    pub fn push(&mut self, removal: Removal) {
        let index = self.0.partition_point(|other| other.due_at <= removal.due_at);
        self.0.insert(index, removal);
    }

    /// Returns the time of the earliest removal.
    pub fn first_due(&self) -> Option<Monotonic> {
        self.0.front().map(|removal| removal.due_at)
    }

    /// Takes the earliest removal, if it is due.
    pub fn pop_due(&mut self, now: Monotonic) -> Option<Removal> {
        self.0.pop_front_if(|removal| removal.due_at <= now)
    }
}

impl LogManager {
    /// Returns `true` if retention must be applied now, and schedules the next check.
    pub(crate) fn is_retention_due(&mut self, cx: &ShardContext, now: Now) -> bool {
        if self.next_retention > now.mono {
            return false;
        }

        self.next_retention = now.mono + millis(cx.config.log_manager.retention_check_interval_ms);
        self.postponed_retention.clear();
        true
    }

    /// Makes [`Self::run_retention`] check these logs.
    pub(crate) fn schedule_retention(&mut self, ids: &[PartitionId]) {
        self.due_retention.extend(ids.iter().map(|&id| DueRetention { id, is_reclaimed: false }));
    }

    /// Applies retention to the next logs for which it is due, as far as one step allows.
    pub(crate) fn run_retention(&mut self, cx: &ShardContext, logs: &mut Logs<impl ManagedLog>, now: Now) {
        let mut deleted = 0;
        let count_max = cx.step_size.div_ceil(LOGS_PER_DELETED_SEGMENT);
        for _ in 0..cx.step_size {
            if deleted >= count_max {
                break;
            }
            let Some(due) = self.due_retention.pop_front() else { break };

            let count = self.retain_log(cx, logs, due.id, count_max, now);
            deleted += count;

            if count > 0 {
                // It may have more to delete. Other logs must not wait for one that has many segments.
                self.due_retention.push_back(due);
            } else if due.is_reclaimed && self.release_segments(logs, due.id, now) {
                // Delete the released segments next.
                self.due_retention.push_front(DueRetention { id: due.id, is_reclaimed: false });
            }
        }
    }

    /// Finds the log directories that are full, if that is due or `is_forced`. Returns `true` if it did; the
    /// caller then passes all logs to [`Self::reclaim_space`].
    pub(crate) fn begin_reclaim(&mut self, cx: &ShardContext, is_forced: bool, now: Now) -> bool {
        if self.next_reclaim > now.mono && !is_forced {
            return false;
        }

        let dir_count = self.log_dirs.iter().count();
        let is_full = |dir_index| self.is_full(cx, dir_index, now.mono) && !cx.is_stopping;
        self.is_reclaimed = (0..dir_count).map(is_full).collect();

        let is_needed = self.is_reclaimed.contains(&true);
        self.next_reclaim = if is_needed { now.mono + RECLAIM_INTERVAL } else { Monotonic::NEVER };
        self.expedite_removals(now);
        true
    }

    /// Makes [`Self::run_retention`] free what can be freed in those of these logs whose directories are
    /// full.
    pub(crate) fn reclaim_space(&mut self, logs: &mut Logs<impl ManagedLog>, ids: &[PartitionId]) {
        for id in ids {
            let Some(partition) = logs.get_mut(id) else { continue };
            if self.is_reclaimed[partition.log_dir()] {
                self.due_retention.push_back(DueRetention { id: *id, is_reclaimed: true });
            } else {
                *partition.has_lowered_retention() = false;
            }
        }
    }

    /// Makes the removals in the full directories due.
    fn expedite_removals(&mut self, now: Now) {
        let full: Vec<_> = self
            .log_dirs
            .iter()
            .zip(&self.is_reclaimed)
            .filter(|(_, is_full)| **is_full)
            .map(|(dir, _)| &dir.path)
            .collect();

        if !full.is_empty() {
            for removal in &mut self.removals.0 {
                if removal.unlink.path().is_some_and(|path| full.iter().any(|dir| path.starts_with(dir))) {
                    removal.due_at = removal.due_at.min(now.mono);
                }
            }
            self.removals.0.make_contiguous().sort_by_key(|removal| removal.due_at);
        }
    }

    /// Gives up the segments that retention keeps only while there is space. Returns `true` if that has
    /// changed the log, so that retention has more to delete.
    fn release_segments(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, now: Now) -> bool {
        if self.cleaner.is_cleaning(id) {
            return false;
        }
        let Some(partition) = logs.get_mut(&id) else { return false };

        let deletable_end = deletable_end(partition, now.mono);
        let is_lowered = *partition.has_lowered_retention();
        let Some(log) = partition.log_if_open() else { return false };

        let before = (log.log_start_offset(), log.segment_count());

        // An operator who has just lowered `retention.bytes` far below the log's size wants to empty the log,
        // so its oldest segment is given up. The flag stays set while that segment is not committed yet.
        let is_pending = is_lowered && !log.enforce_retention_bytes(deletable_end);
        if let Err(error) = log.release_active_segment(now.wall) {
            self.events.push_back(LogEvent::Failed { id, error });
        }

        let is_changed = before != (log.log_start_offset(), log.segment_count());
        *partition.has_lowered_retention() = is_pending;
        is_changed
    }

    /// Applies retention to a log whose job has ended, if the last check had to skip the log.
    pub(crate) fn resume_retention(
        &mut self,
        cx: &ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        now: Now,
    ) {
        if self.postponed_retention.remove(&id) {
            self.due_retention.push_front(DueRetention { id, is_reclaimed: false });
            self.run_retention(cx, logs, now);
        }
    }

    /// Deletes at most `count_max` segments of a log, and returns their number.
    fn retain_log(
        &mut self,
        cx: &ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        count_max: usize,
        now: Now,
    ) -> usize {
        let is_stalled =
            logs.get(&id).is_some_and(|partition| self.log_dirs.get(partition.log_dir()).is_stalled);
        if self.cleaner.is_cleaning(id) || is_stalled {
            return 0;
        }

        let Some(partition) = logs.get_mut(&id) else { return 0 };

        // Find the offsets below which segments may be deleted. A tiered log deletes a local segment only
        // once its remote copy is confirmed, and also verified if the config requires that.
        let deletable_end = deletable_end(partition, now.mono);
        let confirmed_end = partition.confirmed_copied_end();
        let copied_end = if cx.config.remote_storage.verifies_before_delete {
            confirmed_end.min(partition.verified_copy_end())
        } else {
            confirmed_end
        };
        let copied_end = if has_bug(Bug::DeleteBeforeCopied) { deletable_end } else { copied_end };

        let is_full = self.is_reclaimed.get(partition.log_dir()) == Some(&true);
        let delay = if is_full { Duration::ZERO } else { partition.topic_config().log.file_delete_delay };

        // While a job has the log, the check is skipped. `resume_retention` repeats it when the job ends.
        if partition.has_log_job() {
            self.postponed_retention.insert(id);
        }
        let Some(log) = partition.log_if_open() else { return 0 };

        let time = cx.identity.clock.check(now);
        log.expire_producers(time);

        // A lost file must not hold up the retention, which may have to free the space for restoring it.
        if let Err(error) = log.check_segment_files() {
            self.events.push_back(LogEvent::Failed { id, error });
        }

        let checked = log.check_transaction_indexes();
        let retained = checked.and_then(|()| log.apply_retention(deletable_end, copied_end, count_max, time));

        // Request a flush, which makes a new segment and the new log start offset durable.
        if log.has_unsynced_segment() || retained.as_ref().is_ok_and(|retained| !retained.dropped.is_empty())
        {
            self.events.push_back(LogEvent::Rolled { id, end: log.active_segment_base_offset() });
        }

        // If local retention has stopped at copies that are confirmed but not verified, request their
        // verification.
        if let Ok(Retained { awaited_copy_end: Some(end), .. }) = &retained
            && copied_end.max(log.local_log_start_offset()) < confirmed_end
        {
            self.events.push_back(LogEvent::AwaitsVerification { id, end: confirmed_end.min(*end) });
        }

        let log_start_offset = log.log_start_offset();
        let count = retained.as_ref().map_or(0, |retained| retained.dropped.len());
        match retained {
            Ok(retained) if retained.dropped.is_empty() => {}
            Ok(retained) => {
                tracing::info!(partition = partition.name(), dropped = ?retained.dropped, "segments deleted");
                self.removals.push(Removal {
                    due_at: now.mono + delay,
                    unlink: retained.unlink,
                    awaited_start: Some(AwaitedStart { id, offset: log_start_offset }),
                });
            }
            Err(error) => {
                if error.is_would_block() {
                    self.postponed_retention.insert(id);
                }
                self.events.push_back(LogEvent::Failed { id, error });
            }
        }
        count
    }

    /// Schedules the removal of files for `due_at`.
    pub(crate) fn remove_later(&mut self, unlink: Unlink, due_at: Monotonic) {
        if !unlink.is_empty() {
            self.removals.push(Removal { due_at, unlink, awaited_start: None });
        }
    }

    /// Starts a job for each removal that is due.
    pub(crate) fn run_removals(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        now: Monotonic,
    ) {
        while let Some(removal) = self.removals.pop_due(now) {
            if removal.awaited_start.is_some_and(|start| self.awaits_flush(logs, start)) {
                self.removals.push(Removal { due_at: now + FLUSH_WAIT, ..removal });
                continue;
            }

            let disk = Arc::clone(&cx.disk);
            cx.rpc.push(ShardEffect::Run(Job::Remove { disk, unlink: removal.unlink }));
        }
    }

    /// Returns `true` if the log has yet to flush `start`.
    fn awaits_flush(&self, logs: &mut Logs<impl ManagedLog>, start: AwaitedStart) -> bool {
        let Some(partition) = logs.get_mut(&start.id) else { return false };

        let is_full = self.is_reclaimed.get(partition.log_dir()) == Some(&true);

        // A truncation may have lowered the log start offset since.
        let Some(log) = partition.log_if_open() else { return false };
        let is_unflushed = log.log_start_checkpoint() < start.offset.min(log.log_start_offset());

        // On a full disk, the flush may need the space of these very files.
        if is_unflushed && is_full {
            log.mark_log_start();
        }
        is_unflushed && !is_full
    }
}

/// Returns the offset below which retention may delete a replica's segments.
///
/// Only the leader raises the log start offset. A follower that deleted by its own clock or config would stay
/// in the ISR, and as the next leader it would make all replicas delete the same records. Any replica may
/// apply the local retention of a tiered log, which does not change that offset and deletes only what the
/// bucket has.
///
/// The leader of a mirror topic raises it only under a cleanup lease.
fn deletable_end(partition: &mut impl ManagedLog, now: Monotonic) -> Offset {
    let high_watermark = partition.high_watermark();
    let may_raise_start = partition.is_leader() && !partition.is_cleanup_held(now);
    let Some(log) = partition.log_if_open() else { return Offset::ZERO };

    let has_local_retention = log.config().tiering.is_some_and(|tiering| !tiering.is_copy_disabled);
    if may_raise_start || has_local_retention {
        high_watermark
    } else {
        high_watermark.min(log.log_start_offset())
    }
}
