//! The ISR changes that a shard's leaders send to the controller.
//!
//! Source: Kafka `DefaultAlterPartitionManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData, TopicData,
};
use ottla_protocol::messages::alter_partition_response::{self, AlterPartitionResponse};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, TopicId};
use ottla_replication::partition::IsrChange;

use super::fetcher::Identity;
use super::partition::Partition;
use super::resignation::{Resignations, Successors};
use crate::shard::context::ShardContext;
use crate::shard::log_manager::Logs;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// Timeout of an AlterPartition. The controller may still have applied the changes; they are sent again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Backoff before a rejected change is sent again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The pending ISR changes of a shard's leaders.
///
/// Invariant: at most one AlterPartition is in flight. The changes that come up meanwhile share the next one.
#[derive(Debug, Default)]
pub(super) struct IsrChanges {
    /// The partitions whose leader may have a change to send.
    pending: BTreeSet<PartitionId>,
    resignations: Resignations,
    in_flight: Option<InFlight>,
    /// The earliest time of the next request, which a rejection postpones.
    not_before: Monotonic,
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
    /// Returns the time of the next request, or of the timeout of the one in flight.
    pub fn deadline(&self) -> Monotonic {
        match &self.in_flight {
            Some(request) => request.deadline,
            None if self.pending.is_empty() => self.resignations.deadline().max(self.not_before),
            None => self.not_before,
        }
    }

    /// Returns the number of changes that the controller has rejected, or that have timed out.
    pub fn failed_count(&self) -> u64 {
        self.failed_count
    }

    /// Records that a partition has an ISR change to send.
    pub fn want(&mut self, id: PartitionId) {
        self.pending.insert(id);
    }

    /// Records the resignation of a leader, if it has a successor.
    pub fn resign(&mut self, cx: &ShardContext, id: PartitionId, successors: Successors) {
        self.resignations.add(cx, id, successors);
    }

    /// Cancels the request in flight if it has timed out, and returns `true` in that case. The caller must
    /// then pass its failure to [`Self::on_response`].
    pub fn cancel_if_overdue(&self, cx: &mut ShardContext, now: Monotonic) -> bool {
        let Some(request) = &self.in_flight else { return false };
        let is_overdue = request.deadline <= now;
        if is_overdue {
            reach("a change of the ISR is overdue");
            cx.rpc.cancel(request.sequence);
        }
        is_overdue
    }

    /// Sends the pending changes to the controller, unless a request is in flight or a backoff lasts.
    pub fn maybe_send(&mut self, cx: &mut ShardContext, partitions: &mut Logs<Partition>, now: Now) {
        let is_due = !self.pending.is_empty() || self.resignations.deadline() <= now.mono;
        if !is_due || self.in_flight.is_some() || self.not_before > now.mono {
            return;
        }

        // A resignation is not added to `sent`, because its response is not needed: the metadata log brings
        // the new leader. If the same partition also has an ordinary change, that one is sent instead.
        let mut changes = self.resignations.take_due(cx, partitions, now.mono).into_iter().collect_map();
        let mut sent = Vec::new();
        for id in std::mem::take(&mut self.pending) {
            let replicas = partitions.get_mut(&id).and_then(|partition| partition.replicas_mut());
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
        self.in_flight = Some(InFlight { sequence, partitions: sent, deadline });
    }

    /// Passes the results of the request in flight to the leaders; `response` is `None` if it has failed.
    /// Returns the partitions whose leader has got a result.
    pub fn on_response(
        &mut self,
        partitions: &mut Logs<Partition>,
        response: Option<AlterPartitionResponse>,
        now: Now,
    ) -> Vec<PartitionId> {
        let Some(request) = self.in_flight.take() else { return Vec::new() };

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

        let mut changed = Vec::with_capacity(request.partitions.len());
        let mut is_rejected = false;
        for id in request.partitions {
            // The partition may have been deleted, or have got another leader, since the request.
            let Some(partition) = partitions.get_mut(&id) else { continue };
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
                    self.failed_count += 1;
                    leader.on_alter_partition_error(error, now.mono);
                    // This is no warning: either the proposal has lost a race with a change by the
                    // controller, or the whole request has failed, which is logged above.
                    tracing::debug!(partition = partition.name(), %error, "AlterPartition rejected; ISR unchanged");
                }
            }

            // With either result, the set of replicas that the high watermark waits for may have shrunk.
            partition.advance_high_watermark(now.mono);
            changed.push(id);
        }

        if is_rejected {
            self.not_before = now.mono + RETRY_BACKOFF;
        }
        changed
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
