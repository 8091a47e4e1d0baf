//! Reports of every log's offsets to the control plane, which writes the checkpoint files.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::BrokerConfig;

use super::ReplicaManager;
use super::partition::{LogState, Partition};
use crate::message::{NodeMessage, PartitionCheckpoint};
use crate::shard::context::{ShardContext, millis};
use crate::shard::log_manager::dirs;
use crate::shard::rpc::ShardEffect;

/// The logs that were deleted since the last checkpoint report.
///
/// Checkpoint entries go by name, so those of a deleted log must not be applied to a later log of the same
/// name. A report visits every partition, so a deletion waits for the periodic one unless the name is reused
/// first. After a crash in between, the start drops the entries of every partition that has a `-delete`
/// directory.
#[derive(Default)]
pub(super) struct DeletedLogs {
    pub names: BTreeSet<(Arc<str>, i32)>,
    /// Whether a `-delete` directory may be gone before the next periodic report, or no such report will
    /// come.
    pub is_urgent: bool,
}

impl ReplicaManager {
    /// Sends the checkpoint entries of every log to the control plane.
    pub(super) fn report_checkpoints(&mut self, cx: &mut ShardContext) {
        self.deleted_logs = DeletedLogs::default();
        let entries = if self.has_closed_logs {
            // The logs are closed. The last report is still valid, except for deleted logs.
            let names = self
                .partitions
                .values()
                .map(|partition| (Arc::clone(partition.topic()), partition.id().partition));
            let names: BTreeSet<_> = names.collect();
            self.last_report.retain(|entry| names.contains(&(Arc::clone(&entry.topic), entry.partition)));
            self.last_report.clone()
        } else {
            let logs =
                self.partitions.values().filter_map(|partition| checkpoint(self.logs.dirs(), partition));
            logs.chain(self.copy_checkpoints()).collect()
        };
        let shard = cx.id;
        cx.rpc.push(ShardEffect::ToNode(NodeMessage::Checkpoints { shard, entries }));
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
            if let Some(mut entry) = checkpoint(self.logs.dirs(), partition) {
                if let LogState::Open(log) = partition.log_state() {
                    (entry.recovery_point, entry.log_start_offset) =
                        (log.log_end_offset(), log.log_start_offset());
                }
                entries.push(entry);
            }
        }
        entries.extend(self.copy_checkpoints());
        self.last_report.clone_from(&entries);
        let shard = cx.id;
        cx.rpc.push(ShardEffect::ToNode(NodeMessage::Checkpoints { shard, entries }));
    }
}

fn checkpoint(log_dirs: &dirs::LogDirs, partition: &Partition) -> Option<PartitionCheckpoint> {
    let (recovery_point, log_start_offset) = match partition.log_state() {
        LogState::Open(log) => (log.recovery_point_checkpoint(), log.log_start_checkpoint()),
        LogState::Closed { open, is_new: false, .. } => (open.recovery_point, open.log_start_offset),
        LogState::Closed { .. } | LogState::Offline => return None,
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
            LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline => partition.cleaned_up_to(),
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
