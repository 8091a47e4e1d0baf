//! Reports of every log's offsets to the control plane, which writes the checkpoint files.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::BrokerConfig;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use super::partition::{LogState, Partition};
use crate::message::{CheckpointChange, NodeMessage, PartitionCheckpoint};
use crate::shard::context::{ShardContext, millis};
use crate::shard::log_manager::dirs;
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
#[derive(Default)]
pub(super) struct CheckpointReports {
    /// The topic names and partition indexes of the logs that were deleted since the last report.
    pub deleted: BTreeSet<(Arc<str>, i32)>,
    /// `true` if the removal of those entries cannot wait for the periodic report: a `-delete` directory may
    /// be gone before then, or the shard is stopping.
    pub is_urgent: bool,
    /// Set once the control plane has a complete report.
    has_reported: bool,
    /// The entries of the periodic report that is being collected; `None` if some may be outdated.
    collected: Option<Vec<PartitionCheckpoint>>,
    /// Number of consecutive periodic reports that were outdated.
    outdated_count: usize,
}

impl CheckpointReports {
    /// Begins to collect the entries of a periodic report.
    pub fn begin_report(&mut self) {
        self.collected = Some(Vec::new());
    }

    /// Records the deletion of a log. The report that is being collected may have its entry, and is dropped.
    pub fn on_deleted(&mut self, partition: &Partition) {
        self.deleted.insert((Arc::clone(partition.topic()), partition.id().partition));
        self.collected = None;
    }
}

impl ReplicaManager {
    /// Adds the entry of a log to the periodic report.
    pub(super) fn collect_checkpoint(&mut self, id: PartitionId) {
        if let (Some(entries), Some(partition)) = (&mut self.checkpoints.collected, self.partitions.get(&id))
        {
            entries.extend(checkpoint(self.logs.dirs(), partition));
        }
    }

    /// Sends the periodic report. Returns `false` if it must be collected again.
    pub(super) fn finish_report(&mut self, cx: &mut ShardContext) -> bool {
        match self.checkpoints.collected.take() {
            Some(entries) => self.send_report(cx, entries),
            None if self.checkpoints.outdated_count >= OUTDATED_REPORTS_MAX => self.report_checkpoints(cx),
            None => self.checkpoints.outdated_count += 1,
        }

        // Sending a report resets the count.
        self.checkpoints.outdated_count == 0
    }

    /// Sends the entries of every log in one step.
    fn report_checkpoints(&mut self, cx: &mut ShardContext) {
        let entries =
            self.partitions.values().filter_map(|partition| checkpoint(self.logs.dirs(), partition));
        self.send_report(cx, entries.collect());
    }

    /// Sends a complete report, which replaces all earlier entries of this shard.
    fn send_report(&mut self, cx: &mut ShardContext, mut entries: Vec<PartitionCheckpoint>) {
        entries.extend(self.copy_checkpoints());
        self.checkpoints = CheckpointReports { has_reported: true, ..CheckpointReports::default() };
        cx.rpc.push(ShardEffect::ToNode(NodeMessage::Checkpoints { shard: cx.id, entries }));
    }

    /// Removes the entries of the deleted logs, and replaces those of a log that has `moved` between
    /// directories.
    pub(super) fn report_changed_checkpoints(&mut self, cx: &mut ShardContext, moved: Option<PartitionId>) {
        // A change is relative to the last complete report, so the first message must be such a report.
        if !self.checkpoints.has_reported {
            return self.report_checkpoints(cx);
        }

        let mut change =
            CheckpointChange { names: std::mem::take(&mut self.checkpoints.deleted), entries: Vec::new() };
        self.checkpoints.is_urgent = false;

        // Once the logs are closed, their last report is final.
        if !self.shutdown.has_closed_logs()
            && let Some(partition) = moved.and_then(|id| self.partitions.get(&id))
        {
            change.names.insert((Arc::clone(partition.topic()), partition.id().partition));
            change.entries.extend(checkpoint(self.logs.dirs(), partition));
            self.checkpoints.collected = None;
        }

        cx.rpc.push(ShardEffect::ToNode(NodeMessage::CheckpointsChanged { shard: cx.id, change }));
    }

    /// Returns the entries of future replicas. No client has read them, so their high watermark is their end
    /// offset.
    fn copy_checkpoints(&self) -> impl Iterator<Item = PartitionCheckpoint> + '_ {
        self.copies().filter_map(|(id, dir_index, copy)| {
            Some(PartitionCheckpoint {
                log_dir: self.logs.dirs().get(dir_index).index,
                topic: Arc::clone(self.partitions.get(&id)?.topic()),
                partition: id.partition,
                recovery_point: copy.recovery_point,
                log_start_offset: copy.log_start_offset,
                high_watermark: copy.end_offset,
                cleaned_up_to: None,
            })
        })
    }

    /// Sends the final checkpoint entries. Every log is flushed up to its end before they are written.
    pub(super) fn report_checkpoints_at_end(&mut self, cx: &mut ShardContext) {
        let mut entries: Vec<PartitionCheckpoint> = Vec::new();
        for partition in self.partitions.values() {
            let Some(mut entry) = checkpoint(self.logs.dirs(), partition) else { continue };
            if let LogState::Open(log) = partition.log_state() {
                entry.recovery_point = log.log_end_offset();
                entry.log_start_offset = log.log_start_offset();
            }
            entries.push(entry);
        }

        self.send_report(cx, entries);
    }
}

/// Returns the checkpoint entry of a replica. Returns `None` if its log has not been created yet, or is
/// offline and has kept no checkpoints.
fn checkpoint(log_dirs: &dirs::LogDirs, partition: &Partition) -> Option<PartitionCheckpoint> {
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
pub(super) fn checkpoint_interval(config: &BrokerConfig) -> Duration {
    let logs = &config.log_manager;
    let intervals = [
        i64::from(logs.recovery_point_checkpoint_interval_ms),
        i64::from(logs.log_start_checkpoint_interval_ms),
        logs.high_watermark_checkpoint_interval_ms,
    ];
    millis(intervals.into_iter().min().unwrap_or(5_000)).max(Duration::from_secs(1))
}
