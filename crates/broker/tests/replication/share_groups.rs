//! Share groups whose records, members and deliveries are kept by three different brokers.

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

/// Broker 1 has the records, 2 the group, 3 what was delivered.
fn on_three_brokers(scenario: impl Fn(&mut Cluster)) {
    // Every request comes by a connection of its own, and sessions live on the shards of their connections: one shard each.
    let mut cluster = Cluster::new(3, 1, &[("group.share.assignment.interval.ms", "0")]);
    create(&mut cluster, &[1, 2, 3], &[]);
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
    let (error, epoch, _) = beat(&mut cluster, 0);
    assert_eq!(error, 0);
    let (error, _, partitions) = beat(&mut cluster, epoch);
    assert_eq!((error, partitions), (0, Some(1)), "the state is made by now");
    scenario(&mut cluster);
}

fn ask<R: Request>(cluster: &mut Cluster, to: i32, request: &R) -> Option<R::Response> {
    let ticket = cluster.send(to, R::API_KEY.max_stable_version(), request);
    cluster.advance(seconds(1));
    cluster.take::<R>(ticket)
}

/// Error, epoch, and how many partitions the member has if it is told.
fn beat(cluster: &mut Cluster, epoch: i32) -> (i16, i32, Option<usize>) {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "a".to_owned(),
        member_epoch: epoch,
        subscribed_topic_names: (epoch == 0).then(|| vec![TOPIC.to_owned()]),
        ..Default::default()
    };
    let answer = ask(cluster, 2, &request).expect("a coordinator that serves");
    let partitions =
        answer.assignment.map(|it| it.topic_partitions.iter().map(|it| it.partitions.len()).sum());
    (answer.error_code, answer.member_epoch, partitions)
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

/// First and last offset, and how often these were delivered.
type Acquired = (i64, i64, i16);

/// What a member is given by the partition's leader, and the error of its acknowledgements.
fn fetch(
    cluster: &mut Cluster,
    member: &str,
    epoch: i32,
    accepted: &[(i64, i64)],
) -> Option<(Vec<Acquired>, i16)> {
    let request = share_fetch(cluster, member, epoch, accepted);
    let answer = ask(cluster, 1, &request)?;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
    let (mut acquired, mut error) = (Vec::new(), 0);
    for partition in partitions {
        assert_eq!(partition.error_code, 0, "{answer:?}");
        error = partition.acknowledge_error_code;
        let records = partition.acquired_records.iter();
        acquired.extend(records.map(|it| (it.first_offset, it.last_offset, it.delivery_count)));
    }
    Some((acquired, error))
}

/// Where the group is, and how much is left.
fn progress(cluster: &mut Cluster) -> (i64, i64) {
    let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: None };
    let answer = ask(cluster, 2, &DescribeShareGroupOffsetsRequest { groups: vec![group] }).unwrap();
    let partition = &answer.groups[0].topics[0].partitions[0];
    assert_eq!(partition.error_code, 0, "{answer:?}");
    (partition.start_offset, partition.lag)
}

fn write(cluster: &mut Cluster, values: &[&str]) {
    let ticket = produce(cluster, 1, -1, values);
    cluster.advance(seconds(1));
    assert_eq!(produced(cluster, ticket).map(|(error, _)| error), Some(0));
}

#[test]
fn deliveries_are_kept_by_the_broker_that_leads_their_log() {
    on_three_brokers(|cluster| {
        write(cluster, &["a", "b", "c"]);
        assert_eq!(fetch(cluster, "a", 0, &[]), Some((vec![(0, 2, 1)], 0)));
        assert_eq!(fetch(cluster, "a", 1, &[(0, 1)]), Some((vec![], 0)));
        // The start that is known is that of the last write, before it counted.
        assert_eq!(progress(cluster), (0, 1));
        // Whoever leads the partition next knows it from there.
        cluster.kill(1, None);
        cluster.fence(1);
        cluster.start(1);
        cluster.advance(seconds(2));
        let leader = state(cluster).split(' ').next().unwrap().parse().unwrap();
        let request = share_fetch(cluster, "b", 0, &[]);
        let answer = ask(cluster, leader, &request).unwrap();
        let record = &answer.responses[0].partitions[0].acquired_records[0];
        assert_eq!((record.first_offset, record.last_offset, record.delivery_count), (2, 2, 1));
    });
}

#[test]
fn acknowledgements_wait_for_a_share_coordinator_that_cannot_be_reached() {
    on_three_brokers(|cluster| {
        write(cluster, &["a"]);
        assert_eq!(fetch(cluster, "a", 0, &[]), Some((vec![(0, 0, 1)], 0)));
        cluster.partition(1, 3);
        let request = share_fetch(cluster, "a", 1, &[(0, 0)]);
        let ticket = cluster.send(1, ShareFetchRequest::API_KEY.max_stable_version(), &request);
        cluster.advance(seconds(3));
        assert!(cluster.take::<ShareFetchRequest>(ticket).is_none(), "nobody has written it");
        cluster.heal();
        cluster.advance(seconds(10));
        let answer = cluster.take::<ShareFetchRequest>(ticket).expect("it is written");
        assert_eq!(answer.responses[0].partitions[0].acknowledge_error_code, 0);
        assert_eq!(progress(cluster), (0, 0));
    });
}

#[test]
fn a_broker_that_stops_confirms_no_acknowledgement_that_is_not_written() {
    on_three_brokers(|cluster| {
        write(cluster, &["a"]);
        assert_eq!(fetch(cluster, "a", 0, &[]), Some((vec![(0, 0, 1)], 0)));
        write(cluster, &["b"]);
        cluster.partition(1, 3);
        let request = share_fetch(cluster, "a", 1, &[(0, 0)]);
        let ticket = cluster.send(1, ShareFetchRequest::API_KEY.max_stable_version(), &request);
        cluster.advance(seconds(1));
        cluster.stop(1);
        let answer = cluster.take::<ShareFetchRequest>(ticket).expect("whoever waits is answered");
        let error = ErrorCode(answer.responses[0].partitions[0].acknowledge_error_code);
        assert_eq!(error, ErrorCode::REQUEST_TIMED_OUT);
    });
}
