//! Leader replicas: detection of lagging followers, and ISR changes through the controller.
//!
//! One AlterPartition is in flight at a time, with the pending changes of all partitions.
//! Source: Kafka `DefaultAlterPartitionManager`, `ReplicaManager.maybeShrinkIsr`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData, TopicData,
};
use ottla_protocol::messages::alter_partition_response::{self, AlterPartitionResponse};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, TopicId};
use ottla_replication::partition::IsrChange;
use ottla_replication::partition::leader::RECONNECT_TIMEOUT;

use super::ReplicaManager;
use super::fetcher::Identity;
use super::resignation::Resignations;
use super::sweeps::Task;
use crate::request::ConnectionId;
use crate::shard::context::ShardContext;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// Timeout of an AlterPartition. The controller may still have applied the changes; they are sent again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Backoff before a rejected change is sent again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The pending ISR changes of a shard's leaders.
#[derive(Debug)]
pub(super) struct IsrChanges {
    /// The partitions whose leader may have a change to send.
    pending: BTreeSet<PartitionId>,
    pub resignations: Resignations,
    in_flight: Option<InFlight>,
    /// The earliest time of the next request, which a rejection postpones.
    not_before: Monotonic,
    /// Time of the next check for lagging followers. Never, if no leader has followers.
    next_lag_check: Monotonic,
    /// Connections on which followers fetch.
    followers: BTreeSet<ConnectionId>,
    /// The connections of followers, on any shard, that have closed since the current sweep began.
    closed: BTreeSet<ConnectionId>,
    /// The closed connections that the current sweep passes to the leaders.
    swept: BTreeSet<ConnectionId>,
    /// Number of changes that have failed.
    failed_count: u64,
}

/// The AlterPartition request in flight.
#[derive(Debug)]
struct InFlight {
    /// The sequence number of the outbound request.
    sequence: u64,
    /// The partitions whose leader waits for the result. Those that only resign are not among them.
    partitions: Vec<PartitionId>,
    /// The time at which the request counts as failed.
    deadline: Monotonic,
}

impl IsrChanges {
    pub fn new() -> Self {
        Self {
            pending: BTreeSet::new(),
            resignations: Resignations::default(),
            in_flight: None,
            not_before: Monotonic(0),
            next_lag_check: Monotonic::NEVER,
            followers: BTreeSet::new(),
            closed: BTreeSet::new(),
            swept: BTreeSet::new(),
            failed_count: 0,
        }
    }

    /// Returns the time of the next request, timeout or lag check.
    pub fn deadline(&self) -> Monotonic {
        let next = match &self.in_flight {
            Some(request) => request.deadline,
            None if self.pending.is_empty() => self.resignations.deadline().max(self.not_before),
            None => self.not_before,
        };
        next.min(self.next_lag_check)
    }

    /// Schedules a check for lagging followers at `time`, at the latest.
    pub fn check_lag_at(&mut self, time: Monotonic) {
        self.next_lag_check = self.next_lag_check.min(time);
    }

    /// Returns `true` if a check for lagging followers is due. That check schedules the next one.
    pub fn take_due_lag_check(&mut self, now: Monotonic) -> bool {
        let is_due = self.next_lag_check <= now;
        if is_due {
            self.next_lag_check = Monotonic::NEVER;
        }
        is_due
    }

    /// Selects the closed connections for a new sweep.
    pub fn begin_disconnections(&mut self) {
        self.swept = std::mem::take(&mut self.closed);
    }

    /// Records that a partition has an ISR change to send.
    pub fn want(&mut self, id: PartitionId) {
        self.pending.insert(id);
    }
}

impl ReplicaManager {
    /// Returns the interval of lag checks: half of `replica.lag.time.max.ms`, as in Kafka.
    pub(super) fn lag_check_interval(cx: &ShardContext) -> Duration {
        let lag_max = u64::try_from(cx.config.replication.lag_ms_max).unwrap_or(0);
        Duration::from_millis((lag_max / 2).max(1))
    }

    /// Proposes to shrink the ISR of a partition with a lagging follower, and schedules the next check. Does
    /// nothing unless this replica leads a partition with several replicas.
    pub(super) fn check_lag(&mut self, cx: &ShardContext, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if let Some(leader) = partition.replicas_mut().and_then(|replicas| replicas.leading_mut()) {
            leader.maybe_shrink_isr(now.mono);
            partition.advance_high_watermark(now.mono);
            self.mark_changed(id);
            self.isr_changes.check_lag_at(now.mono + Self::lag_check_interval(cx));
        }
    }

    /// Returns the number of ISR changes that the controller has rejected, or that have timed out.
    pub(crate) fn failed_isr_updates(&self) -> u64 {
        self.isr_changes.failed_count
    }

    /// Records that a follower fetches on this connection. If it closes, the follower may have failed.
    pub(crate) fn track_follower_connection(&mut self, connection: ConnectionId) {
        self.isr_changes.followers.insert(connection);
    }

    /// Returns `true` if a follower has fetched on this connection.
    pub(crate) fn is_follower_connection(&self, connection: ConnectionId) -> bool {
        self.isr_changes.followers.contains(&connection)
    }

    /// Handles a closed connection of this shard. If a follower used it, all shards are notified.
    pub(crate) fn on_connection_closed(&mut self, cx: &mut ShardContext, connection: ConnectionId, now: Now) {
        if self.isr_changes.followers.remove(&connection) {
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
        self.isr_changes.closed.insert(connection);
        self.start_sweep(cx, Task::Disconnections, now);
    }

    /// Notifies a partition's leader of the closed connections of the current sweep. A follower that used one
    /// leaves the ISR unless it fetches again within [`RECONNECT_TIMEOUT`], so a lag check is due then.
    pub(super) fn disconnect_followers(&mut self, id: PartitionId, now: Monotonic) {
        let replicas = self.partitions.get_mut(&id).and_then(|partition| partition.replicas_mut());
        if replicas.is_some_and(|replicas| replicas.disconnected(&self.isr_changes.swept, now)) {
            self.isr_changes.check_lag_at(now + RECONNECT_TIMEOUT);
        }
    }

    /// Sends the pending ISR changes to the controller, unless a request is in flight.
    pub(super) fn send_isr_changes(&mut self, cx: &mut ShardContext, now: Now) {
        if let Some(request) = &self.isr_changes.in_flight
            && request.deadline <= now.mono
        {
            cx.rpc.cancel(request.sequence);
            self.on_alter_partition_response(None, now);
        }

        let changes = &self.isr_changes;
        let is_due = !changes.pending.is_empty() || changes.resignations.deadline() <= now.mono;
        if !is_due || changes.in_flight.is_some() || changes.not_before > now.mono {
            return;
        }

        // A resignation is not added to `sent`, because its response is not needed: the metadata log brings
        // the new leader. If the same partition also has an ordinary change, that one is sent instead.
        let mut changes = self.take_resignations(cx, now.mono).into_iter().collect_map();
        let mut sent = Vec::new();
        for id in std::mem::take(&mut self.isr_changes.pending) {
            let replicas = self.partitions.get_mut(&id).and_then(|partition| partition.replicas_mut());
            let Some(change) = replicas.and_then(|replicas| replicas.poll_change()) else { continue };
            sent.push(id);
            changes.insert(id, change);
        }

        // The changes are sorted by partition id, so those of one topic are adjacent.
        let node_id = cx.identity.node_id;
        let own_epoch = cx.image.cluster.broker(node_id).map_or(BrokerEpoch::UNKNOWN, |broker| broker.epoch);
        let identity = Identity { broker: node_id, epoch: own_epoch };
        let mut topics = Vec::<TopicData>::new();
        for (id, change) in changes {
            let data = partition_data(id.partition, &change, identity);
            match topics.last_mut().filter(|topic| topic.topic_id == id.topic_id.0) {
                Some(topic) => topic.partitions.push(data),
                None => topics.push(TopicData { topic_id: id.topic_id.0, partitions: vec![data] }),
            }
        }
        if topics.is_empty() {
            return;
        }

        let request = AlterPartitionRequest { broker_id: node_id.0, broker_epoch: own_epoch.0, topics };
        let sequence = cx.rpc.send_to_controller(&request, OutboundRequestKind::AlterPartition);
        let deadline = now.mono + REQUEST_TIMEOUT;
        self.isr_changes.in_flight = Some(InFlight { sequence, partitions: sent, deadline });
    }

    /// Handles the AlterPartition response; `None` if the request failed.
    pub(crate) fn on_alter_partition_response(&mut self, response: Option<AlterPartitionResponse>, now: Now) {
        let Some(request) = self.isr_changes.in_flight.take() else { return };

        let error = match &response {
            None => ErrorCode::REQUEST_TIMED_OUT,
            Some(response) => ErrorCode::from(response.error_code),
        };
        if error != ErrorCode::NONE {
            tracing::warn!(%error, "AlterPartition failed; retrying");
        }

        let mut results = BTreeMap::new();
        for topic in response.into_iter().flat_map(|response| response.topics) {
            let id = |partition| PartitionId { topic_id: TopicId(topic.topic_id), partition };
            results.extend(topic.partitions.into_iter().map(|result| (id(result.partition_index), result)));
        }

        let mut is_rejected = false;
        for id in request.partitions {
            // The partition may have been deleted, or have got another leader, since the request.
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let leader_epoch = partition.leader_epoch();
            let leading = partition.replicas_mut().and_then(|replicas| replicas.leading_mut());
            let Some(leader) = leading else { continue };

            match accepted_change(results.get(&id), error, leader_epoch) {
                Ok(result) => {
                    let isr = result.isr.iter().map(|id| BrokerId(*id)).collect();
                    leader.on_alter_partition_success(result.partition_epoch, isr, now.mono);
                }
                Err(error) => {
                    is_rejected = true;
                    self.isr_changes.failed_count += 1;
                    leader.on_alter_partition_error(error, now.mono);
                    // This is no warning: either the proposal has lost a race with a change by the
                    // controller, or the whole request has failed, which is logged above.
                    tracing::debug!(partition = partition.name(), %error, "AlterPartition rejected; ISR unchanged");
                }
            }

            // With either result, the set of replicas that the high watermark waits for may have shrunk.
            partition.advance_high_watermark(now.mono);
            self.mark_changed(id);
        }

        if is_rejected {
            self.isr_changes.not_before = now.mono + RETRY_BACKOFF;
        }
    }
}

/// Returns the controller's result for a partition, if it has accepted the change in `leader_epoch`.
///
/// Errors: the partition's own error; `NEW_LEADER_ELECTED` if the result has another leader epoch; or, if the
/// response has no result for the partition, `error`, which is that of the whole request.
fn accepted_change(
    result: Option<&alter_partition_response::PartitionData>,
    error: ErrorCode,
    leader_epoch: LeaderEpoch,
) -> Result<&alter_partition_response::PartitionData, ErrorCode> {
    let Some(result) = result else {
        return Err(if error == ErrorCode::NONE { ErrorCode::UNKNOWN_SERVER_ERROR } else { error });
    };
    match ErrorCode::from(result.error_code) {
        ErrorCode::NONE if LeaderEpoch(result.leader_epoch) == leader_epoch => Ok(result),
        ErrorCode::NONE => Err(ErrorCode::NEW_LEADER_ELECTED),
        error => Err(error),
    }
}

/// Returns the entry of a partition in an AlterPartition request. The member that is this broker gets the
/// broker epoch in `local`.
fn partition_data(index: i32, change: &IsrChange, local: Identity) -> PartitionData {
    let epoch_of = |id: BrokerId, epoch: BrokerEpoch| if id == local.broker { local.epoch } else { epoch };
    let members = change
        .isr
        .iter()
        .map(|(id, epoch)| BrokerState { broker_id: id.0, broker_epoch: epoch_of(*id, *epoch).0 });

    PartitionData {
        partition_index: index,
        leader_epoch: change.leader_epoch.0,
        new_isr: change.isr.iter().map(|(id, _)| id.0).collect(),
        new_isr_with_epochs: members.collect(),
        // A leader that changes its ISR has recovered its log.
        leader_recovery_state: 0,
        partition_epoch: change.partition_epoch,
    }
}
