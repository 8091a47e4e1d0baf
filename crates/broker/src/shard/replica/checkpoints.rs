//! Reports of every log's offsets to the control plane, which writes the checkpoint files.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::BrokerConfig;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use super::future_replicas::ReplicaMoves;
use super::partition::{LogState, Partition};
use crate::message::{CheckpointChange, NodeMessage, PartitionCheckpoint};
use crate::shard::context::{ShardContext, millis};
use crate::shard::log_manager::Logs;
use crate::shard::log_manager::dirs::LogDirs;
use crate::shard::rpc::ShardEffect;

/// Number of times in a row that a deletion or a move may outdate the periodic report during its sweep. After
/// that, the report is collected in one step, which nothing can interrupt.
const OUTDATED_REPORTS_MAX: usize = 3;

/// The state of a shard's checkpoint reports.
///
/// The checkpoint files identify a log by its topic name and partition index. The entry of a deleted log must
/// therefore be removed before a new log gets the same name. A removal rewrites the files, so it waits for
/// the periodic report, unless the name is used again before that. If the broker crashes meanwhile, the next
/// start ignores the entries of every partition that has a `-delete` directory.
///
/// Invariant: no report has an entry that was collected before the deletion or the move of its log, and the
/// control plane gets a complete report before any change.
pub(super) struct CheckpointReports {
    /// The time at which the next periodic report begins.
    next_report: Monotonic,
    /// The topic names and partition indexes of the logs that were deleted since the last report.
    deleted: BTreeSet<(Arc<str>, i32)>,
    /// `true` if the removal of those entries cannot wait for the periodic report. Never set without any.
    is_urgent: bool,
    /// Set once the control plane has a complete report.
    has_reported: bool,
    /// The entries of the periodic report that is being collected; `None` if some may be outdated.
    collected: Option<Vec<PartitionCheckpoint>>,
    /// Number of consecutive periodic reports that were outdated, at most [`OUTDATED_REPORTS_MAX`].
    outdated_count: usize,
}

/// The logs that have checkpoint entries.
#[derive(Clone, Copy)]
pub(super) struct ReportedLogs<'a> {
    pub partitions: &'a Logs<Partition>,
    /// The moves, whose copies have entries too.
    pub moves: &'a ReplicaMoves,
    pub dirs: &'a LogDirs,
}

impl CheckpointReports {
    /// Creates the state of a shard that has sent no report yet.
    pub fn new(config: &BrokerConfig, now: Monotonic) -> Self {
        Self {
            next_report: now + checkpoint_interval(config),
            deleted: BTreeSet::new(),
            is_urgent: false,
            has_reported: false,
            collected: None,
            outdated_count: 0,
        }
    }

    /// Returns the time at which the next periodic report begins.
    pub fn deadline(&self) -> Monotonic {
        self.next_report
    }

    /// Makes the next periodic report begin at `time`, at the latest.
    pub fn report_by(&mut self, time: Monotonic) {
        self.next_report = self.next_report.min(time);
    }

    /// Returns `true` if a periodic report is due, and then schedules the one after it.
    pub fn take_due_report(&mut self, config: &BrokerConfig, now: Monotonic) -> bool {
        let is_due = self.next_report <= now;
        if is_due {
            self.next_report = now + checkpoint_interval(config);
        }
        is_due
    }

    /// Begins to collect the entries of a periodic report.
    pub fn begin_report(&mut self) {
        self.collected = Some(Vec::new());
    }

    /// Adds the entry of a log to the periodic report.
    pub fn collect(&mut self, dirs: &LogDirs, partition: &Partition) {
        if let Some(entries) = &mut self.collected {
            entries.extend(checkpoint(dirs, partition));
        }
    }

    /// Sends the periodic report. Returns `false` if it is outdated, and must be collected again.
    pub fn finish_report(&mut self, cx: &mut ShardContext, logs: ReportedLogs<'_>) -> bool {
        assert!(self.outdated_count <= OUTDATED_REPORTS_MAX, "a report was postponed too often");

        match self.collected.take() {
            Some(entries) => self.send_report(cx, logs, entries),
            None if self.outdated_count == OUTDATED_REPORTS_MAX => self.report_in_one_step(cx, logs),
            None => {
                self.outdated_count += 1;
                return false;
            }
        }
        true
    }

    /// Records the deletion of a log. The report that is being collected may have its entry, and is dropped.
    pub fn on_deleted(&mut self, cx: &ShardContext, partition: &Partition) {
        self.deleted.insert((Arc::clone(partition.topic()), partition.id().partition));
        self.collected = None;

        // After a crash, only the `-delete` directory shows that the old entry is void. So the entry must be
        // removed at once if that directory may be gone before the periodic report, or if none will come.
        let file_delete_delay = partition.topic_config().log.file_delete_delay;
        self.is_urgent |= cx.is_stopping || file_delete_delay < 2 * checkpoint_interval(&cx.config);
    }

    /// Returns `true` if the checkpoint files may still have the entry of a deleted log with this name.
    pub fn has_deleted(&self, topic: &Arc<str>, partition: i32) -> bool {
        self.deleted.contains(&(Arc::clone(topic), partition))
    }

    /// Returns `true` if the caller must call [`Self::report_changes`] without waiting for the periodic
    /// report.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Removes the entries of the deleted logs, and replaces those of a log that has `moved` between
    /// directories.
    pub fn report_changes(
        &mut self,
        cx: &mut ShardContext,
        logs: ReportedLogs<'_>,
        moved: Option<PartitionId>,
    ) {
        assert!(!self.is_urgent || !self.deleted.is_empty(), "an urgent report has no deletion");

        // A change is relative to the last complete report, so the first message must be such a report.
        if !self.has_reported {
            return self.report_in_one_step(cx, logs);
        }

        let mut change = CheckpointChange { names: std::mem::take(&mut self.deleted), entries: Vec::new() };
        self.is_urgent = false;

        if let Some(partition) = moved.and_then(|id| logs.partitions.get(&id)) {
            change.names.insert((Arc::clone(partition.topic()), partition.id().partition));
            change.entries.extend(checkpoint(logs.dirs, partition));
            self.collected = None;
        }

        cx.rpc.push(ShardEffect::ToNode(NodeMessage::CheckpointsChanged { shard: cx.id, change }));
    }

    /// Sends the final entries of a stopping shard. Every log is flushed up to its end before they are
    /// written.
    pub fn report_at_end(&mut self, cx: &mut ShardContext, logs: ReportedLogs<'_>) {
        let mut entries: Vec<PartitionCheckpoint> = Vec::new();
        for partition in logs.partitions.values() {
            let Some(mut entry) = checkpoint(logs.dirs, partition) else { continue };
            if let LogState::Open(log) = partition.log_state() {
                entry.recovery_point = log.log_end_offset();
                entry.log_start_offset = log.log_start_offset();
            }
            entries.push(entry);
        }

        self.send_report(cx, logs, entries);
    }

    /// Collects and sends the entries of every log, without a sweep.
    fn report_in_one_step(&mut self, cx: &mut ShardContext, logs: ReportedLogs<'_>) {
        let entries = logs.partitions.values().filter_map(|partition| checkpoint(logs.dirs, partition));
        self.send_report(cx, logs, entries.collect());
    }

    /// Sends a complete report, which replaces all earlier entries of this shard. `entries` are those of the
    /// partitions.
    fn send_report(
        &mut self,
        cx: &mut ShardContext,
        logs: ReportedLogs<'_>,
        mut entries: Vec<PartitionCheckpoint>,
    ) {
        entries.extend(copy_checkpoints(logs));

        self.deleted.clear();
        self.is_urgent = false;
        self.has_reported = true;
        self.collected = None;
        self.outdated_count = 0;

        cx.rpc.push(ShardEffect::ToNode(NodeMessage::Checkpoints { shard: cx.id, entries }));
    }
}

impl ReplicaManager {
    /// Removes the entries of the deleted logs, and replaces those of a log that has `moved` between
    /// directories.
    pub(super) fn report_changed_checkpoints(&mut self, cx: &mut ShardContext, moved: Option<PartitionId>) {
        // Once the logs are closed, their last report is final.
        let moved = if self.shutdown.has_closed_logs() { None } else { moved };

        let logs = ReportedLogs { partitions: &self.partitions, moves: &self.moves, dirs: self.logs.dirs() };
        self.checkpoints.report_changes(cx, logs, moved);
    }
}

/// Returns the entries of future replicas. No client has read them, so their high watermark is their end
/// offset.
fn copy_checkpoints(logs: ReportedLogs<'_>) -> impl Iterator<Item = PartitionCheckpoint> + '_ {
    logs.moves.copies().filter_map(move |(id, dir_index, copy)| {
        Some(PartitionCheckpoint {
            log_dir: logs.dirs.get(dir_index).index,
            topic: Arc::clone(logs.partitions.get(&id)?.topic()),
            partition: id.partition,
            recovery_point: copy.recovery_point,
            log_start_offset: copy.log_start_offset,
            high_watermark: copy.end_offset,
            cleaned_up_to: None,
        })
    })
}

/// Returns the checkpoint entry of a replica. Returns `None` if its log has not been created yet, or is
/// offline and has kept no checkpoints.
fn checkpoint(log_dirs: &LogDirs, partition: &Partition) -> Option<PartitionCheckpoint> {
    // A log that is not open repeats the offsets that it had before, so that the files do not lose them.
    let (recovery_point, log_start_offset) = match partition.log_state() {
        LogState::Open(log) => (log.recovery_point_checkpoint(), log.log_start_checkpoint()),
        LogState::Closed { open, is_new: false, .. } => (open.recovery_point, open.log_start_offset),
        LogState::Offline(Some(kept)) => (kept.recovery_point, kept.log_start_offset),
        LogState::Closed { .. } | LogState::Offline(None) => return None,
        LogState::Busy { recovery_point, log_start_offset, .. } => (*recovery_point, *log_start_offset),
    };

    Some(PartitionCheckpoint {
        log_dir: log_dirs.get(partition.log_dir()).index,
        topic: Arc::clone(partition.topic()),
        partition: partition.id().partition,
        recovery_point,
        log_start_offset,
        high_watermark: partition.high_watermark(),
        cleaned_up_to: match partition.log_state() {
            LogState::Open(log) => log.cleaner_checkpoint(),
            LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline(_) => {
                partition.cleaned_up_to()
            }
        },
    })
}

/// Returns the interval of checkpoint reports: the shortest of Kafka's intervals for its checkpoint files.
fn checkpoint_interval(config: &BrokerConfig) -> Duration {
    let logs = &config.log_manager;
    let intervals = [
        i64::from(logs.recovery_point_checkpoint_interval_ms),
        i64::from(logs.log_start_checkpoint_interval_ms),
        logs.high_watermark_checkpoint_interval_ms,
    ];
    millis(intervals.into_iter().min().unwrap_or(5_000)).max(Duration::from_secs(1))
}
