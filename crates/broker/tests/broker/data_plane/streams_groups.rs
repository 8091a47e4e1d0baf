//! Topology descriptions of streams groups, from the broker's config to the responses on the wire.

use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_topology_description_update_request::{
    StreamsGroupTopologyDescriptionUpdateRequest, TopologyDescription, TopologyDescriptionSubtopology,
};

use super::coordinator_limits::{call, streams_join};
use crate::data_plane::setup;

const PLUGIN: (&str, &str) = (
    "group.streams.topology.description.plugin.class",
    "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin",
);

fn start(broker_configs: Vec<(&'static str, &'static str)>, streams_version: i16) -> BrokerHost {
    let mut host =
        setup::start(Options { topics: vec![ORDERS, OFFSETS], broker_configs, ..Options::default() });
    host.publish(&[metadata::feature("streams.version", streams_version)]);
    host.run_until_idle();
    host
}

/// Joins as Kafka Streams 4.4 does. Returns `true` if the response requests the description.
fn join(host: &mut BrokerHost) -> bool {
    let task_offsets = Some(Vec::new());
    let task_end_offsets = Some(Vec::new());
    let request = StreamsGroupHeartbeatRequest { task_offsets, task_end_offsets, ..streams_join(1, 1) };
    let response = call(host, 1, &request);
    assert_eq!((response.error_code, response.acceptable_recovery_lag), (0, 10_000));
    response.topology_description_required
}

fn update(host: &mut BrokerHost) -> ErrorCode {
    let subtopologies = vec![TopologyDescriptionSubtopology::default()];
    let request = StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: "streams".to_owned(),
        member_id: "a".to_owned(),
        topology_epoch: 0,
        topology_description: TopologyDescription { subtopologies, global_stores: Vec::new() },
    };
    ErrorCode(call(host, 0, &request).error_code)
}

/// Returns the description's status and number of subtopologies, for the group and for an unknown group.
fn describe(host: &mut BrokerHost, include_topology_description: bool) -> Vec<(i8, Option<usize>)> {
    let group_ids = vec!["streams".to_owned(), "unknown".to_owned()];
    let request =
        StreamsGroupDescribeRequest { group_ids, include_topology_description, ..Default::default() };
    let groups = call(host, 1, &request).groups;
    assert_eq!(groups[0].assignor_name.as_deref(), Some("sticky"));
    let groups = groups.into_iter().map(|group| {
        (group.topology_description_status, group.topology_description.map(|it| it.subtopologies.len()))
    });
    groups.collect()
}

#[test]
fn description_is_requested_stored_and_returned_with_in_memory_plugin() {
    let mut host = start(vec![PLUGIN], 1);
    assert!(join(&mut host));
    assert_eq!(describe(&mut host, true), [(1, None), (0, None)]);
    assert_eq!(update(&mut host), ErrorCode::NONE);
    assert_eq!(describe(&mut host, true), [(3, Some(1)), (0, None)]);
    assert_eq!(describe(&mut host, false), [(0, None), (0, None)]);
}

#[test]
fn description_update_is_unsupported_without_plugin_or_streams_groups() {
    let mut host = start(Vec::new(), 1);
    assert!(!join(&mut host));
    assert_eq!(update(&mut host), ErrorCode::UNSUPPORTED_VERSION);
    assert_eq!(describe(&mut host, true), [(1, None), (0, None)]);
    assert_eq!(update(&mut start(vec![PLUGIN], 0)), ErrorCode::UNSUPPORTED_VERSION);
}
