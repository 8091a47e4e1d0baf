//! The heartbeats of the consumer protocol. Source: Kafka 4.4 `ConsumerHeartbeatRequestManager`.

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};

use super::catalog::{Partition, indexes_by};
use super::member::{GROUP, Protocol, REBALANCE_TIMEOUT_MS, Request};
use super::modern::{Assignment, Dialect, Heartbeat};

pub const DIALECT: Dialect = Dialect { request, read };

fn request(heartbeat: &Heartbeat<'_>) -> Request {
    let Protocol::Consumer { assignor } = heartbeat.settings.protocol else { panic!("not a consumer") };
    let topic_partitions = heartbeat.owned.map(|owned| {
        let topics = indexes_by(&owned.active, Partition::topic_id).into_iter();
        topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions }).collect()
    });

    // Java omits a pattern or an assignor that it does not have, even when it joins.
    let pattern = heartbeat.subscription.and_then(|subscription| subscription.pattern);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: heartbeat.member_id.to_owned(),
        member_epoch: heartbeat.epoch,
        instance_id: heartbeat.settings.instance_id.clone(),
        rack_id: None,
        rebalance_timeout_ms: if heartbeat.is_full { REBALANCE_TIMEOUT_MS } else { -1 },
        subscribed_topic_names: if heartbeat.is_full || pattern.is_none() {
            heartbeat.subscription.map(|subscription| subscription.names())
        } else {
            None
        },
        subscribed_topic_regex: pattern.map(str::to_owned),
        server_assignor: if heartbeat.is_full { assignor.map(str::to_owned) } else { None },
        topic_partitions,
    };
    (1, GroupRequest::ConsumerGroupHeartbeat(Box::new(request)))
}

fn read(response: GroupResponse) -> (i32, Option<Assignment>) {
    let GroupResponse::ConsumerGroupHeartbeat(response) = response else { panic!("{response:?}") };
    let assignment = response.assignment.map(|assignment| {
        let partitions = assignment.topic_partitions.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| Partition::from_id(topic.topic_id, *index))
        });
        Assignment { active: partitions.collect(), ..Assignment::default() }
    });
    (response.member_epoch, assignment)
}
