//! Partitions that are led here with followers elsewhere: who is in sync is agreed with the controller.
//!
//! One AlterPartition is under way at a time, with the changes of all partitions that want one.
//! Source: Kafka `DefaultAlterPartitionManager`, `ReplicaManager.maybeShrinkIsr`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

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
use super::resignation::Resignations;
use crate::request::ConnectionId;
use crate::shard::context::ShardContext;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// How long the controller may take. It may have taken the changes all the same: they are asked for again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait before a change is asked for again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The changes of in-sync replicas that a shard's leaders want.
#[derive(Debug)]
pub(super) struct IsrChanges {
    wanted: BTreeSet<PartitionId>,
    pub resignations: Resignations,
    /// The request under way, by its sequence number, with its partitions and the time when it is given up.
    asked: Option<(u64, Vec<PartitionId>, Monotonic)>,
    not_before: Monotonic,
    /// When to look for followers that lag. Never, if there is none.
    next_lag_check: Monotonic,
    /// Connections on which followers fetch.
    followers: BTreeSet<ConnectionId>,
}

impl IsrChanges {
    pub fn new() -> Self {
        Self {
            wanted: BTreeSet::new(),
            resignations: Resignations::default(),
            asked: None,
            not_before: Monotonic(0),
            next_lag_check: Monotonic::NEVER,
            followers: BTreeSet::new(),
        }
    }

    /// When there is something to do.
    pub fn deadline(&self) -> Monotonic {
        let next = match &self.asked {
            Some((.., deadline)) => *deadline,
            None if self.wanted.is_empty() => self.resignations.deadline().max(self.not_before),
            None => self.not_before,
        };
        next.min(self.next_lag_check)
    }

    /// Looks for followers that lag at `at`, at the latest.
    pub fn check_lag_at(&mut self, at: Monotonic) {
        self.next_lag_check = self.next_lag_check.min(at);
    }

    /// A partition wants a change.
    pub fn want(&mut self, id: PartitionId) {
        self.wanted.insert(id);
    }
}

impl ReplicaManager {
    /// How often followers are looked at: Kafka's half of `replica.lag.time.max.ms`.
    pub(super) fn lag_check_interval(&self, cx: &ShardContext) -> Duration {
        let lag_max = u64::try_from(cx.config.replication.lag_ms_max).unwrap_or(0);
        Duration::from_millis((lag_max / 2).max(1))
    }

    /// Looks for followers that are in sync no longer.
    pub(super) fn check_lag(&mut self, cx: &mut ShardContext, now: Now) {
        if self.isr_changes.next_lag_check > now.mono {
            return;
        }
        let mut led = Vec::new();
        for (id, partition) in &mut self.partitions {
            let leading = partition.replicas.as_mut().and_then(|replicas| replicas.leading_mut());
            if let Some(leader) = leading {
                leader.maybe_shrink_isr(now.mono);
                partition.advance_high_watermark(now.mono);
                led.push(*id);
            }
        }
        self.isr_changes.next_lag_check =
            if led.is_empty() { Monotonic::NEVER } else { now.mono + self.lag_check_interval(cx) };
        led.into_iter().for_each(|id| self.touch(id));
    }

    /// A follower fetches on this connection: when it closes, the follower has perhaps gone.
    pub(crate) fn note_follower(&mut self, connection: ConnectionId) {
        self.isr_changes.followers.insert(connection);
    }

    /// Returns `true` if a follower has fetched on this connection.
    pub(crate) fn is_follower_connection(&self, connection: ConnectionId) -> bool {
        self.isr_changes.followers.contains(&connection)
    }

    /// A connection has closed.
    pub(crate) fn follower_closed(&mut self, cx: &mut ShardContext, connection: ConnectionId, now: Now) {
        if self.isr_changes.followers.remove(&connection) {
            for shard in cx.other_shards() {
                cx.rpc.send_to_shard(shard, InterShardMessage::FollowerClosed(connection));
            }
            self.follower_gone(connection, now);
        }
    }

    /// A follower's connection has closed, on whatever shard.
    pub(crate) fn follower_gone(&mut self, connection: ConnectionId, now: Now) {
        let replicas = self.partitions.values_mut().filter_map(|partition| partition.replicas.as_mut());
        let gone = replicas.map(|replicas| replicas.disconnected(connection, now.mono));
        if gone.fold(false, |any, is_gone| any | is_gone) {
            self.isr_changes.check_lag_at(now.mono + RECONNECT_TIMEOUT);
        }
    }

    /// Asks the controller for the changes that are wanted.
    pub(super) fn ask_isr_changes(&mut self, cx: &mut ShardContext, now: Now) {
        if let Some((sequence, _, deadline)) = self.isr_changes.asked
            && deadline <= now.mono
        {
            cx.rpc.cancel(sequence);
            self.isr_answered(None, now);
        }
        let changes = &self.isr_changes;
        let is_due = !changes.wanted.is_empty() || changes.resignations.deadline() <= now.mono;
        if !is_due || changes.asked.is_some() || changes.not_before > now.mono {
            return;
        }
        let node_id = cx.identity.node_id;
        let own_epoch = cx.image.cluster.broker(node_id).map_or(BrokerEpoch::UNKNOWN, |broker| broker.epoch);
        // The response to a resignation is not needed: the metadata log brings the new leader.
        let mut changes: BTreeMap<_, _> = self.take_resignations(cx, now.mono).into_iter().collect();
        let (mut topics, mut asked) = (Vec::<TopicData>::new(), Vec::new());
        for id in std::mem::take(&mut self.isr_changes.wanted) {
            let replicas = self.partitions.get_mut(&id).and_then(|partition| partition.replicas.as_mut());
            let Some(change) = replicas.and_then(|replicas| replicas.poll_change()) else { continue };
            asked.push(id);
            changes.insert(id, change);
        }
        for (id, change) in changes {
            let data = partition_data(id.partition, &change, (node_id, own_epoch));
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
        self.isr_changes.asked = Some((sequence, asked, now.mono + ANSWER_TIMEOUT));
    }

    /// The controller has answered; `None` if it did not.
    pub(crate) fn isr_answered(&mut self, response: Option<AlterPartitionResponse>, now: Now) {
        let Some((_, asked, _)) = self.isr_changes.asked.take() else { return };

        let error = match &response {
            None => ErrorCode::REQUEST_TIMED_OUT,
            Some(response) => ErrorCode::from(response.error_code),
        };
        if error != ErrorCode::NONE {
            tracing::warn!(%error, "the controller does not change in-sync replicas: it is asked again");
        }
        let answers: Vec<_> = response.into_iter().flat_map(|response| response.topics).collect();
        let mut is_refused = false;
        for id in asked {
            let of_topic = answers.iter().filter(|topic| TopicId(topic.topic_id) == id.topic_id);
            let mut partitions = of_topic.flat_map(|topic| &topic.partitions);
            let answer = partitions.find(|partition| partition.partition_index == id.partition);
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let leader_epoch = partition.leader_epoch;
            let leading = partition.replicas.as_mut().and_then(|replicas| replicas.leading_mut());
            let Some(leader) = leading else { continue };
            match taken(answer, error, leader_epoch) {
                Ok(answer) => {
                    let isr = answer.isr.iter().map(|id| BrokerId(*id)).collect();
                    leader.on_alter_partition_success(answer.partition_epoch, isr, now.mono);
                }
                Err(error) => {
                    tracing::info!(partition = %id, %error, "the in-sync replicas stay as they are");
                    is_refused = true;
                    leader.on_alter_partition_error(error, now.mono);
                }
            }
            partition.advance_high_watermark(now.mono);
            self.touch(id);
        }
        if is_refused {
            self.isr_changes.not_before = now.mono + RETRY_BACKOFF;
        }
    }
}

/// The controller's word on a partition, if it has taken the change in this leader's reign.
fn taken(
    answer: Option<&alter_partition_response::PartitionData>,
    error: ErrorCode,
    leader_epoch: LeaderEpoch,
) -> Result<&alter_partition_response::PartitionData, ErrorCode> {
    let Some(answer) = answer else {
        return Err(if error == ErrorCode::NONE { ErrorCode::UNKNOWN_SERVER_ERROR } else { error });
    };
    match ErrorCode::from(answer.error_code) {
        ErrorCode::NONE if LeaderEpoch(answer.leader_epoch) == leader_epoch => Ok(answer),
        ErrorCode::NONE => Err(ErrorCode::NEW_LEADER_ELECTED),
        error => Err(error),
    }
}

fn partition_data(index: i32, change: &IsrChange, own: (BrokerId, BrokerEpoch)) -> PartitionData {
    let epoch_of = |id: BrokerId, epoch: BrokerEpoch| if id == own.0 { own.1 } else { epoch };
    let members = change
        .isr
        .iter()
        .map(|(id, epoch)| BrokerState { broker_id: id.0, broker_epoch: epoch_of(*id, *epoch).0 });
    PartitionData {
        partition_index: index,
        leader_epoch: change.leader_epoch.0,
        new_isr: change.isr.iter().map(|(id, _)| id.0).collect(),
        new_isr_with_epochs: members.collect(),
        // Whoever leads has recovered its log.
        leader_recovery_state: 0,
        partition_epoch: change.partition_epoch,
    }
}
