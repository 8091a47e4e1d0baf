//! Share groups whose partition leader, group coordinator and share coordinator are three different brokers.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition as ShareFetchPartition, FetchTopic as ShareFetchTopic,
    ShareFetchRequest,
};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;

use super::*;

const GROUP: &str = "workers";
/// `ConfigResource.Type.GROUP`
const GROUP_CONFIG: i8 = 32;
const ACCEPT: i8 = 1;

/// Runs a scenario in which broker 1 leads the partition, 2 is the group coordinator, and 3 the share
/// coordinator.
fn on_three_brokers(scenario: impl Fn(&mut Cluster)) {
    let mut cluster = Cluster::new(3, 1, &[("group.share.assignment.interval.ms", "0")]);
    create(&mut cluster, &[1, 2, 3], &[]);
    join(&mut cluster);
    scenario(&mut cluster);
}

/// Creates the coordinators' topics, and joins the group.
pub fn join(cluster: &mut Cluster) {
    let compacted = [("cleanup.policy", Some("compact"))];
    cluster.controller().create_ok(with_configs(assigned("__consumer_offsets", &[&[2, 3]]), &compacted));
    cluster.controller().create_ok(assigned("__share_group_state", &[&[3, 2]]));
    cluster.controller().append(&[
        MetadataRecord::FeatureLevel(FeatureLevelRecord {
            name: "share.version".to_owned(),
            feature_level: 1,
        }),
        MetadataRecord::Config(ConfigRecord {
            resource_type: GROUP_CONFIG,
            resource_name: GROUP.to_owned(),
            name: "share.auto.offset.reset".to_owned(),
            value: Some("earliest".to_owned()),
        }),
    ]);
    cluster.publish();
    cluster.advance(seconds(1));
    let (error, epoch, _) = heartbeat(cluster, 0);
    assert_eq!(error, 0);
    let (error, _, partitions) = heartbeat(cluster, epoch);
    assert_eq!((error, partitions), (0, Some(1)), "the state is made by now");
}

fn call<R: Request>(cluster: &mut Cluster, to: i32, request: &R) -> Option<R::Response> {
    let ticket = cluster.send(to, R::API_KEY.max_stable_version(), request);
    cluster.advance(seconds(1));
    cluster.take::<R>(ticket)
}

/// Sends a heartbeat. Returns the error code, the member epoch, and the partition count if the response has
/// an assignment.
fn heartbeat(cluster: &mut Cluster, epoch: i32) -> (i16, i32, Option<usize>) {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "a".to_owned(),
        member_epoch: epoch,
        subscribed_topic_names: (epoch == 0).then(|| vec![TOPIC.to_owned()]),
        ..Default::default()
    };
    let response = call(cluster, 2, &request).expect("a coordinator that serves");
    let partitions =
        response.assignment.map(|it| it.topic_partitions.iter().map(|it| it.partitions.len()).sum());
    (response.error_code, response.member_epoch, partitions)
}

fn share_fetch(cluster: &Cluster, member: &str, epoch: i32, accepted: &[(i64, i64)]) -> ShareFetchRequest {
    let batches = accepted.iter().map(|(first_offset, last_offset)| AcknowledgementBatch {
        first_offset: *first_offset,
        last_offset: *last_offset,
        acknowledge_types: vec![ACCEPT],
    });
    let partition = ShareFetchPartition { acknowledgement_batches: batches.collect(), ..Default::default() };
    ShareFetchRequest {
        group_id: Some(GROUP.to_owned()),
        member_id: Some(member.to_owned()),
        share_session_epoch: epoch,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1 << 20,
        max_records: 500,
        batch_size: 500,
        topics: vec![ShareFetchTopic { topic_id: cluster.id(0).topic_id.0, partitions: vec![partition] }],
        ..Default::default()
    }
}

/// Sends a ShareFetch to the leader, on a new connection only if it opens a session.
fn send_in_session(cluster: &mut Cluster, request: &ShareFetchRequest) -> Ticket {
    let version = ShareFetchRequest::API_KEY.max_stable_version();
    match request.share_session_epoch {
        0 => cluster.send(1, version, request),
        _ => cluster.send_on_last_connection(1, version, request),
    }
}

/// First offset, last offset and delivery count.
type Acquired = (i64, i64, i16);

/// Sends a ShareFetch to the leader. Returns the acquired ranges and the acknowledgement error code.
pub fn fetch(
    cluster: &mut Cluster,
    member: &str,
    epoch: i32,
    accepted: &[(i64, i64)],
) -> Option<(Vec<Acquired>, i16)> {
    let request = share_fetch(cluster, member, epoch, accepted);
    let ticket = send_in_session(cluster, &request);
    cluster.advance(seconds(1));
    let response = cluster.take::<ShareFetchRequest>(ticket)?;
    assert_eq!(response.error_code, 0, "{response:?}");
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let mut acquired = Vec::new();
    let mut error = 0;
    for partition in partitions {
        assert_eq!(partition.error_code, 0, "{response:?}");
        error = partition.acknowledge_error_code;
        let records = partition.acquired_records.iter();
        acquired.extend(records.map(|it| (it.first_offset, it.last_offset, it.delivery_count)));
    }
    Some((acquired, error))
}

/// Returns the group's start offset and lag.
fn progress(cluster: &mut Cluster) -> (i64, i64) {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: None };
    let response = call(cluster, 2, &DescribeShareGroupOffsetsRequest { groups: vec![group] }).unwrap();
    let partition = &response.groups[0].topics[0].partitions[0];
    assert_eq!(partition.error_code, 0, "{response:?}");
    (partition.start_offset, partition.lag)
}

fn write(cluster: &mut Cluster, values: &[&str]) {
    let ticket = produce(cluster, 1, -1, values);
    cluster.advance(seconds(1));
    assert_eq!(produced(cluster, ticket).map(|(error, _)| error), Some(0));
}

#[test]
fn offsets_of_a_partition_whose_leader_is_unreachable_have_a_retriable_error() {
    on_three_brokers(|cluster| {
        write(cluster, &["a"]);
        assert_eq!(fetch(cluster, "a", 0, &[]), Some((vec![(0, 0, 1)], 0)));
        cluster.kill(1, None);

        let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: None };
        let response = call(cluster, 2, &DescribeShareGroupOffsetsRequest { groups: vec![group] }).unwrap();
        let error = ErrorCode(response.groups[0].topics[0].partitions[0].error_code);
        assert_eq!(error, ErrorCode::LEADER_NOT_AVAILABLE);
    });
}

#[test]
fn delivery_state_survives_leader_change() {
    on_three_brokers(|cluster| {
        write(cluster, &["a", "b", "c"]);
        assert_eq!(fetch(cluster, "a", 0, &[]), Some((vec![(0, 2, 1)], 0)));
        assert_eq!(fetch(cluster, "a", 1, &[(0, 1)]), Some((vec![], 0)));
        // The persisted start offset is the one from before the last write was applied.
        assert_eq!(progress(cluster), (0, 1));
        // The next leader reads the state from the share coordinator.
        cluster.kill(1, None);
        cluster.fence(1);
        cluster.start(1);
        cluster.advance(seconds(2));
        let leader = state(cluster).split(' ').next().unwrap().parse().unwrap();
        let request = share_fetch(cluster, "b", 0, &[]);
        let response = call(cluster, leader, &request).unwrap();
        let record = &response.responses[0].partitions[0].acquired_records[0];
        assert_eq!((record.first_offset, record.last_offset, record.delivery_count), (2, 2, 1));
    });
}

#[test]
fn acknowledgements_wait_for_unreachable_share_coordinator() {
    on_three_brokers(|cluster| {
        write(cluster, &["a"]);
        assert_eq!(fetch(cluster, "a", 0, &[]), Some((vec![(0, 0, 1)], 0)));
        cluster.partition(1, 3);
        let request = share_fetch(cluster, "a", 1, &[(0, 0)]);
        let ticket = send_in_session(cluster, &request);
        cluster.advance(seconds(3));
        assert!(cluster.take::<ShareFetchRequest>(ticket).is_none(), "the acknowledgement is not written");
        cluster.heal();
        cluster.advance(seconds(10));
        let response = cluster.take::<ShareFetchRequest>(ticket).expect("it is written");
        assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);
        assert_eq!(progress(cluster), (0, 0));
    });
}

#[test]
fn stopping_broker_fails_unwritten_acknowledgements() {
    on_three_brokers(|cluster| {
        write(cluster, &["a"]);
        assert_eq!(fetch(cluster, "a", 0, &[]), Some((vec![(0, 0, 1)], 0)));
        let connection = cluster.client_connections[&1];
        write(cluster, &["b"]);
        cluster.client_connections.insert(1, connection);
        cluster.partition(1, 3);
        let request = share_fetch(cluster, "a", 1, &[(0, 0)]);
        let ticket = send_in_session(cluster, &request);
        cluster.advance(seconds(1));
        cluster.stop(1);
        let response =
            cluster.take::<ShareFetchRequest>(ticket).expect("the stop completes pending requests");
        let error = ErrorCode(response.responses[0].partitions[0].acknowledge_error_code);
        assert_eq!(error, ErrorCode::REQUEST_TIMED_OUT);
    });
}
