//! Logs after an unclean stop: those of which much must be read are recovered before the shard serves, the others when they are
//! needed, and soon in any case.
//!
//! So the time until the broker serves grows with what was not known to be on the disk, and not with the number of partitions.

use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use super::partition::{LogCheck, LogState};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// Logs with no more bytes to read are recovered in passing: that takes no longer than opening them does.
const IN_PASSING_MAX: u64 = 512 << 10;

impl ReplicaManager {
    /// Recovers the logs that would keep whoever needs them waiting.
    pub(super) fn recover_large_logs(&mut self, cx: &mut ShardContext, now: Now) {
        let unclean = self.partitions.values().filter(|partition| partition.needs_recovery());
        let unclean: Vec<PartitionId> = unclean.map(|partition| partition.id).collect();
        self.is_recovering = !unclean.is_empty();
        let disk = Arc::clone(&cx.disk);
        for id in unclean {
            if let Some(partition) = self.partitions.get_mut(&id)
                && partition.unsynced_size(&*disk) > IN_PASSING_MAX
            {
                // A log that cannot be opened says so and is offline; the others are served.
                let _ = partition.log(&disk, now);
            }
        }
    }

    /// Once every log was opened, the control plane is told of the leaders that have recovered.
    pub(super) fn note_recovered(&mut self, cx: &mut ShardContext) {
        if self.is_recovering && self.unopened.is_empty() {
            self.is_recovering = false;
            let image = Arc::clone(&cx.image);
            self.report_replicas(cx, image.topics.iter());
        }
    }

    /// Begins to check the logs for which this broker is still eligible to lead. No log may have been opened yet.
    pub(super) fn begin_log_checks(&mut self, cx: &mut ShardContext) {
        // The loss of a whole log directory is reported in a way of its own.
        for partition in self.partitions.values_mut().filter(|it| !it.has_lost_log) {
            let LogState::Closed { is_new, .. } = *partition.log_state() else { continue };
            let registration = cx.image.topics.partition(partition.id);
            let check = registration.and_then(|it| LogCheck::at_start(it, cx.identity.node_id));
            let Some(check) = check.filter(|_| !has_bug(Bug::TrustMissingLog)) else { continue };
            let recovery_point =
                self.logs.dirs().former_recovery_point(&partition.topic, partition.id.partition);
            partition.log_check =
                if is_new { check.missing(recovery_point) } else { Some(check.found(recovery_point)) };
        }
    }

    /// Opens some of the logs that nobody has touched yet, so that every partition has its folder soon.
    pub(super) fn open_some(&mut self, cx: &mut ShardContext, count: usize, now: Now) {
        let disk = Arc::clone(&cx.disk);
        let mut unusable = Vec::new();
        for _ in 0..count {
            let Some(id) = self.unopened.pop_front() else { break };
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            // Failures are logged there, and the partition is offline.
            let Ok(log) = partition.log(&disk, now) else {
                unusable.push(id);
                continue;
            };
            let lookup = log.read_timestamps_ahead();
            // A leader may need a sync before it commits what it has recovered.
            if partition.replicas.is_some() && partition.wants_sync() {
                self.touch(id);
            }
            if let Some(lookup) = lookup {
                cx.rpc.push(ShardEffect::Run(Job::ReadTimestamps(lookup)));
            }
        }
        self.report_quarantined_replicas(cx, &unusable);
    }
}
