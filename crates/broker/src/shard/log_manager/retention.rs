//! Retention, and the delayed removal of files that no log uses any more.
//!
//! While a log directory is full, retention runs every second, an active segment without live records is
//! deleted too, and files are removed at once.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::PartitionId;
use ottla_storage::log::Unlink;

use super::{LogEvent, LogManager, Logs, ManagedLog};
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// Interval of retention in a full log directory.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// Files to remove at a given time.
pub(crate) struct Removal {
    pub due_at: Monotonic,
    pub unlink: Unlink,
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

    pub fn pop(&mut self) -> Option<Removal> {
        self.0.pop_front()
    }
}

impl LogManager {
    /// Returns `true` if retention must be applied now, and schedules the next check.
    ///
    /// After a jump of the wall clock, segments may only appear to be old. The new time must then last for a
    /// whole interval before anything is deleted because of it.
    pub(crate) fn is_retention_due(&mut self, cx: &ShardContext, now: Now) -> bool {
        if self.next_retention > now.mono {
            return false;
        }
        self.next_retention = now.mono + millis(cx.config.log_manager.retention_check_interval_ms);
        self.postponed_retention.clear();
        let jump_ms = self.retention_clock.jump_ms(now);
        if let Some(jump_ms) = jump_ms {
            tracing::warn!(jump_ms, "wall clock jumped; skipping retention until the next check");
        }
        self.has_clock_jumped = jump_ms.is_some();
        jump_ms.is_none()
    }

    /// Applies retention to every open log.
    pub(crate) fn retain(&mut self, logs: &mut Logs<impl ManagedLog>, now: Now) {
        let ids: Vec<PartitionId> = logs.keys().copied().collect();
        for id in ids {
            self.retain_log(logs, id, now);
        }
    }

    /// Frees what can be freed in the log directories that are full, if that is due or `is_forced`.
    pub(crate) fn reclaim_space(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        is_forced: bool,
        now: Now,
    ) {
        if self.next_reclaim > now.mono && !is_forced {
            return;
        }
        let is_full: Vec<_> =
            (0..self.log_dirs.iter().count()).map(|it| self.is_full(cx, it, now.mono)).collect();
        let is_needed = is_full.contains(&true) && !cx.is_stopping;
        self.next_reclaim = if is_needed { now.mono + RECLAIM_INTERVAL } else { Monotonic::NEVER };
        let mut ids = Vec::new();
        for (id, partition) in logs.iter_mut() {
            match is_needed && is_full[partition.log_dir()] {
                true => ids.push(*id),
                false => *partition.has_lowered_retention() = false,
            }
        }
        // The wall clock may have jumped since the last regular check.
        let mut clock = self.retention_clock;
        if clock.jump_ms(now).is_none() && !self.has_clock_jumped {
            ids.into_iter().for_each(|id| self.reclaim_log(logs, id, now));
        }
        let full: Vec<_> =
            self.log_dirs.iter().zip(is_full).filter(|(_, it)| *it).map(|(it, _)| &it.path).collect();
        if !full.is_empty() {
            for removal in &mut self.removals.0 {
                if removal.unlink.path().is_some_and(|path| full.iter().any(|dir| path.starts_with(dir))) {
                    removal.due_at = removal.due_at.min(now.mono);
                }
            }
            self.removals.0.make_contiguous().sort_by_key(|removal| removal.due_at);
        }
    }

    fn reclaim_log(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, now: Now) {
        self.retain_log(logs, id, now);
        let Some(partition) = logs.get_mut(&id).filter(|_| !self.cleaner.is_cleaning(id)) else { return };
        let (high_watermark, is_lowered) = (partition.high_watermark(), *partition.has_lowered_retention());
        let Some(log) = partition.log_if_open() else { return };
        let before = (log.log_start_offset(), log.segment_count());
        let is_pending = is_lowered && !log.enforce_retention_bytes(high_watermark);
        if let Err(error) = log.release_active_segment(now.wall) {
            self.events.push_back(LogEvent::Failed { id, error });
        }
        let is_changed = before != (log.log_start_offset(), log.segment_count());
        *partition.has_lowered_retention() = is_pending;
        if is_changed {
            self.retain_log(logs, id, now);
        }
    }

    /// Applies retention to a log whose job has ended, if the last check had to skip the log.
    pub(crate) fn resume_retention(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, now: Now) {
        // The wall clock may have jumped since that check.
        let mut clock = self.retention_clock;
        if self.postponed_retention.remove(&id) && clock.jump_ms(now).is_none() {
            self.retain_log(logs, id, now);
        }
    }

    fn retain_log(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, now: Now) {
        let is_stalled =
            logs.get(&id).is_some_and(|partition| self.log_dirs.get(partition.log_dir()).is_stalled);
        if self.cleaner.is_cleaning(id) || is_stalled {
            return;
        }
        let Some(partition) = logs.get_mut(&id) else { return };
        let (high_watermark, copied_end) = (partition.high_watermark(), partition.confirmed_copied_end());
        let copied_end = if has_bug(Bug::DeleteBeforeCopied) { high_watermark } else { copied_end };
        let delay = partition.topic_config().log.file_delete_delay;

        if partition.has_log_job() {
            self.postponed_retention.insert(id);
        }
        let Some(log) = partition.log_if_open() else { return };
        log.expire_producers(now.wall);
        let checked = log.check_transaction_indexes();
        let retained = checked.and_then(|()| log.apply_retention(high_watermark, copied_end, now.wall));
        // The flush makes the log start offset durable, which distinguishes retention from a removal by hand.
        if log.has_unsynced_segment() || retained.as_ref().is_ok_and(|it| !it.dropped.is_empty()) {
            self.events.push_back(LogEvent::Rolled { id, end: log.active_segment_base_offset() });
        }
        match retained {
            Ok(retained) if retained.dropped.is_empty() => {}
            Ok(retained) => {
                tracing::info!(partition = partition.name(), dropped = ?retained.dropped, "segments deleted");
                self.remove_later(retained.unlink, now.mono + delay);
            }
            Err(error) => {
                if error.is_would_block() {
                    self.postponed_retention.insert(id);
                }
                self.events.push_back(LogEvent::Failed { id, error });
            }
        }
    }

    pub(crate) fn remove_later(&mut self, unlink: Unlink, due_at: Monotonic) {
        if !unlink.is_empty() {
            self.removals.push(Removal { due_at, unlink });
        }
    }

    pub(crate) fn run_removals(&mut self, cx: &mut ShardContext, now: Monotonic) {
        while self.removals.first_due().is_some_and(|due_at| due_at <= now) {
            if let Some(removal) = self.removals.pop() {
                let disk = Arc::clone(&cx.disk);
                cx.rpc.push(ShardEffect::Run(Job::Remove { disk, unlink: removal.unlink }));
            }
        }
    }
}
