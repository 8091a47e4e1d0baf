//! The heartbeats of a share consumer. Source: Kafka 4.4 `ShareHeartbeatRequestManager`.

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;

use super::catalog::Partition;
use super::member::{GROUP, Request};
use super::modern::{Assignment, Dialect, Heartbeat};

pub const DIALECT: Dialect = Dialect { request, read };

fn request(heartbeat: &Heartbeat<'_>) -> Request {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: heartbeat.member_id.to_owned(),
        member_epoch: heartbeat.epoch,
        rack_id: None,
        subscribed_topic_names: heartbeat.subscription.map(|subscription| subscription.names()),
    };
    (1, GroupRequest::ShareGroupHeartbeat(Box::new(request)))
}

fn read(response: GroupResponse) -> (i32, Option<Assignment>) {
    let GroupResponse::ShareGroupHeartbeat(response) = response else { panic!("{response:?}") };
    let assignment = response.assignment.map(|assignment| {
        let partitions = assignment.topic_partitions.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| Partition::from_id(topic.topic_id, *index))
        });
        Assignment { active: partitions.collect(), ..Assignment::default() }
    });
    (response.member_epoch, assignment)
}
