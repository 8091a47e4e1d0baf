//! Leader replicas: detection of lagging followers, and ISR changes through the controller.
//!
//! The [`FollowerTracker`](super::FollowerTracker) decides when the leaders check their followers, and
//! [`IsrChanges`](super::IsrChanges) sends what they propose.
//! Source: Kafka `ReplicaManager.maybeShrinkIsr`.

use ottla_protocol::messages::alter_partition_response::AlterPartitionResponse;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use super::sweeps::Task;
use crate::request::ConnectionId;
use crate::shard::context::ShardContext;
use crate::shard::rpc::InterShardMessage;

impl ReplicaManager {
    /// Proposes to shrink the ISR of a partition with a lagging follower, and schedules the next check. Does
    /// nothing unless this replica leads a partition with several replicas.
    pub(super) fn check_lag(&mut self, cx: &ShardContext, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if let Some(leader) = partition.replicas_mut().and_then(|replicas| replicas.leading_mut()) {
            leader.maybe_shrink_isr(now.mono);
            partition.advance_high_watermark(now.mono);
            self.mark_changed(id);
            self.followers.schedule_lag_check(cx, now.mono);
        }
    }

    /// Returns the number of ISR changes that the controller has rejected, or that have timed out.
    pub(crate) fn failed_isr_updates(&self) -> u64 {
        self.isr_changes.failed_count()
    }

    /// Records that a follower fetches on this connection. If it closes, the follower may have failed.
    pub(crate) fn track_follower_connection(&mut self, connection: ConnectionId) {
        self.followers.track(connection);
    }

    /// Returns `true` if a follower has fetched on this connection.
    pub(crate) fn is_follower_connection(&self, connection: ConnectionId) -> bool {
        self.followers.is_tracked(connection)
    }

    /// Handles a closed connection of this shard. If a follower used it, all shards are notified.
    pub(crate) fn on_connection_closed(&mut self, cx: &mut ShardContext, connection: ConnectionId, now: Now) {
        if self.followers.untrack(connection) {
            for shard in cx.other_shards() {
                cx.rpc.send_to_shard(shard, InterShardMessage::FollowerClosed(connection));
            }
            self.on_follower_disconnected(cx, connection, now);
        }
    }

    /// Handles the closing of a follower's connection on any shard.
    pub(crate) fn on_follower_disconnected(
        &mut self,
        cx: &mut ShardContext,
        connection: ConnectionId,
        now: Now,
    ) {
        self.followers.on_disconnected(connection);
        self.start_sweep(cx, Task::Disconnections, now);
    }

    /// Sends the pending ISR changes to the controller, unless a request is in flight and has not timed out.
    pub(super) fn send_isr_changes(&mut self, cx: &mut ShardContext, now: Now) {
        if self.isr_changes.cancel_if_overdue(cx, now.mono) {
            self.on_alter_partition_response(None, now);
        }
        self.isr_changes.maybe_send(cx, &mut self.partitions, now);
    }

    /// Handles the AlterPartition response; `None` if the request failed.
    pub(crate) fn on_alter_partition_response(&mut self, response: Option<AlterPartitionResponse>, now: Now) {
        for id in self.isr_changes.on_response(&mut self.partitions, response, now) {
            self.mark_changed(id);
        }
    }
}
