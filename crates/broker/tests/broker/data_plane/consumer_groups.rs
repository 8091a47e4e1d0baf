//! Groups of the consumer protocol: heartbeats, topic changes, regular expressions, and listing.

use std::time::Duration;

use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS, PAYMENTS};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;

use crate::data_plane::setup;

const GROUP: &str = "billing";

fn heartbeat(member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        ..Default::default()
    }
}

fn join(member: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
        topic_partitions: Some(Vec::new()),
        ..heartbeat(member, 0)
    }
}

/// Returns the error code, the member epoch, and the partitions of each topic if the response has an
/// assignment.
fn summary(response: &ConsumerGroupHeartbeatResponse) -> (i16, i32, Option<Vec<Vec<i32>>>) {
    let assignment = response.assignment.as_ref();
    let topics =
        assignment.map(|all| all.topic_partitions.iter().map(|topic| topic.partitions.clone()).collect());
    (response.error_code, response.member_epoch, topics)
}

fn start(configs: &[(&'static str, &'static str)]) -> BrokerHost {
    let mut host = setup::start(Options {
        topics: vec![ORDERS, OFFSETS],
        broker_configs: configs.to_vec(),
        ..Options::default()
    });
    host.publish(&[metadata::feature("group.version", 1)]);
    host
}

/// Returns the error code, the state and the member count of the group.
fn described(host: &mut BrokerHost) -> (i16, String, usize) {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![GROUP.to_owned()], ..Default::default() };
    let group = host.call_deferred(&request).groups.remove(0);
    (group.error_code, group.group_state, group.members.len())
}

#[test]
fn member_joins_gets_its_partitions_and_leaves() {
    let mut host = start(&[]);
    let response = host.call_deferred(&join("a", &[ORDERS.name]));
    let partitions: Vec<i32> = (0..ORDERS.partitions).collect();
    assert_eq!(summary(&response), (0, 2, Some(vec![partitions])));
    assert_eq!(response.heartbeat_interval_ms, 5_000);
    assert_eq!(summary(&host.call_deferred(&heartbeat("a", 2))), (0, 2, None));
    assert_eq!(described(&mut host), (0, "Stable".to_owned(), 1));
    host.restart();
    assert_eq!(described(&mut host), (0, "Stable".to_owned(), 1));
    assert_eq!(summary(&host.call_deferred(&heartbeat("a", -1))), (0, -1, None));
    assert_eq!(described(&mut host), (0, "Empty".to_owned(), 0));
}

#[test]
fn new_topic_is_assigned_with_next_heartbeat() {
    let mut host = start(&[("group.consumer.assignment.interval.ms", "0")]);
    host.call_deferred(&join("a", &[ORDERS.name, PAYMENTS.name]));
    host.publish(&metadata::create(PAYMENTS));
    let (error, epoch, topics) = summary(&host.call_deferred(&heartbeat("a", 2)));
    assert_eq!((error, epoch, topics.map(|topics| topics.len())), (0, 3, Some(2)));
    host.publish(&[metadata::delete(PAYMENTS)]);
    let response = host.call_deferred(&ConsumerGroupHeartbeatRequest {
        topic_partitions: Some(Vec::new()),
        ..heartbeat("a", 3)
    });
    assert_eq!(summary(&response).2.map(|topics| topics.len()), Some(1));
}

#[test]
fn assignment_interval_is_dynamic() {
    let mut host = start(&[]);
    host.call_deferred(&join("a", &[ORDERS.name]));
    assert_eq!(summary(&host.call_deferred(&join("b", &[ORDERS.name]))), (0, 2, Some(Vec::new())), "not yet");
    host.publish(&[metadata::broker_config("group.consumer.assignment.interval.ms", Some("0"))]);
    assert_eq!(summary(&host.call_deferred(&heartbeat("b", 2))), (0, 3, None), "the new target's epoch");
}

#[test]
fn regex_is_resolved_by_job() {
    let mut host = start(&[]);
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("ord.*".to_owned()),
        ..join("a", &[])
    };
    let response = host.call_deferred(&request);
    assert_eq!(summary(&response), (0, 1, Some(Vec::new())));
    host.run_until_idle();
    let (error, epoch, topics) = summary(&host.call_deferred(&heartbeat("a", 1)));
    assert_eq!((error, epoch, topics.map(|topics| topics.len())), (0, 2, Some(1)));
}

#[test]
fn expired_member_is_removed_and_group_stays_listed() {
    let mut host = start(&[]);
    host.call_deferred(&join("a", &[ORDERS.name]));
    host.advance(Duration::from_secs(46));
    assert_eq!(described(&mut host), (0, "Empty".to_owned(), 0));
    let listed = host.call_deferred(&ListGroupsRequest::default());
    let groups: Vec<_> = listed.groups.iter().map(|group| (&*group.group_id, &*group.group_type)).collect();
    assert_eq!(groups, [(GROUP, "consumer")]);
}

#[test]
fn disabled_consumer_protocol_is_unsupported() {
    let mut host = start(&[("group.coordinator.rebalance.protocols", "classic")]);
    let error = ErrorCode::UNSUPPORTED_VERSION.0;
    assert_eq!(host.call_deferred(&join("a", &[ORDERS.name])).error_code, error);
    assert_eq!(described(&mut host).0, error);
    let mut host = start(&[]);
    host.publish(&[metadata::feature("group.version", 0)]);
    assert_eq!(host.call_deferred(&join("a", &[ORDERS.name])).error_code, error);
}

#[test]
fn empty_group_id_is_rejected() {
    let mut host = start(&[]);
    let group_ids = vec![String::new(), "unknown".to_owned()];
    let response = host.call_deferred(&ConsumerGroupDescribeRequest { group_ids, ..Default::default() });
    let errors: Vec<_> = response.groups.iter().map(|group| group.error_code).collect();
    assert_eq!(errors, [ErrorCode::INVALID_GROUP_ID.0, ErrorCode::GROUP_ID_NOT_FOUND.0]);
    let nameless = ConsumerGroupHeartbeatRequest { group_id: String::new(), ..join("a", &[]) };
    assert_eq!(host.call_deferred(&nameless).error_code, ErrorCode::INVALID_REQUEST.0);
}
