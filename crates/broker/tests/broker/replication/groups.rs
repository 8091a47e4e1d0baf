//! Group coordinators on replicated partitions.

use std::path::Path;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::sync_group_request::SyncGroupRequest;
use ottla_protocol::types::Offset;

use super::*;

const GROUP: &str = "readers";

fn with_offsets(cluster: &mut Cluster) {
    let log =
        with_configs(assigned("__consumer_offsets", &[&[1, 2, 3]]), &[("cleanup.policy", Some("compact"))]);
    cluster.controller().create_ok(log);
    cluster.publish();
    cluster.advance(seconds(1));
}

fn commit_request(offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic = OffsetCommitRequestTopic {
        name: TOPIC.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

fn commit(cluster: &mut Cluster, to: i32, offset: i64) {
    let ticket = cluster.send(to, 9, &commit_request(offset));
    cluster.advance(millis(100));
    let response = cluster.take::<OffsetCommitRequest>(ticket).expect("a coordinator that serves");
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Returns the committed offset that a broker reports, or its error.
fn committed(cluster: &mut Cluster, from: i32, require_stable: bool) -> Result<i64, ErrorCode> {
    let ticket = send_offset_fetch(cluster, from, require_stable);
    cluster.advance(millis(100));
    let response = cluster.take::<OffsetFetchRequest>(ticket).expect("a response");
    match ErrorCode(response.groups[0].error_code) {
        ErrorCode::NONE => Ok(response.groups[0].topics[0].partitions[0].committed_offset),
        error => Err(error),
    }
}

fn send_offset_fetch(cluster: &mut Cluster, from: i32, require_stable: bool) -> Ticket {
    let topic =
        OffsetFetchRequestTopics { name: TOPIC.to_owned(), partition_indexes: vec![0], ..Default::default() };
    let group = OffsetFetchRequestGroup {
        group_id: GROUP.to_owned(),
        member_epoch: -1,
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = OffsetFetchRequest { groups: vec![group], require_stable, ..Default::default() };
    cluster.send(from, 9, &request)
}

/// Returns a broker's error for the heartbeat of an unknown member.
fn heartbeat(cluster: &mut Cluster, to: i32) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "unknown".to_owned(),
        ..Default::default()
    };
    let ticket = cluster.send(to, 4, &request);
    cluster.advance(millis(100));
    ErrorCode(cluster.take::<HeartbeatRequest>(ticket).expect("a response").error_code)
}

#[test]
fn coordinator_with_a_corrupt_log_loads_as_soon_as_that_is_repaired() {
    let cluster = &mut Cluster::new(3, 1, &[]);
    create(cluster, &[1, 2, 3], &[]);
    with_offsets(cluster);
    [5, 6, 7].into_iter().for_each(|offset| commit(cluster, 1, offset));
    for id in [3, 2] {
        cluster.stop(id);
        cluster.fence(id);
    }

    // Recovery would restore the batch from the journal.
    cluster.stop(1);
    ottla_storage::journal::remove_files(cluster.disk(1), Path::new("/data")).unwrap();
    let segment = Path::new("/data/__consumer_offsets-0/00000000000000000000.log");
    cluster.disk(1).corrupt(segment, |bytes| bytes[70] ^= 1);
    cluster.start_trusted(1);

    // The next attempt to load is then almost a minute away.
    cluster.advance(seconds(70));
    assert!(committed(cluster, 1, false).is_err());

    cluster.start_trusted(2);
    cluster.advance(seconds(8));
    assert_eq!(committed(cluster, 1, false), Ok(7));
}

#[test]
fn replaced_coordinator_stops_serving_heartbeats() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        commit(cluster, 1, 7);
        assert_eq!(heartbeat(cluster, 1), ErrorCode::UNKNOWN_MEMBER_ID);
        [0, 2, 3].into_iter().for_each(|other| cluster.partition(1, other));
        cluster.fence(1);
        cluster.advance(seconds(2));
        assert_eq!(heartbeat(cluster, 1), ErrorCode::UNKNOWN_MEMBER_ID, "the grace period has not ended");
        cluster.advance(seconds(10));
        assert_eq!(heartbeat(cluster, 1), ErrorCode::COORDINATOR_NOT_AVAILABLE, "long enough to be replaced");
        cluster.heal();
        cluster.partition(0, 1);
        assert_eq!(
            heartbeat(cluster, 1),
            ErrorCode::NOT_COORDINATOR,
            "another replica reports a newer epoch"
        );
        assert_eq!(heartbeat(cluster, 2), ErrorCode::UNKNOWN_MEMBER_ID);
    });
}

#[test]
fn coordinator_without_lease_needs_the_response_of_one_replica() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        assert_eq!(heartbeat(cluster, 1), ErrorCode::UNKNOWN_MEMBER_ID);
        cluster.expire_session(1);
        let request = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: "unknown".to_owned(),
            ..Default::default()
        };
        cluster.pause(2);
        assert_eq!(call(cluster, 4, &request, millis(300)).error_code, ErrorCode::UNKNOWN_MEMBER_ID.0);
        cluster.pause(3);
        assert_eq!(call(cluster, 4, &request, seconds(5)).error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE.0);
    });
}

/// Sends a request to broker 1, which must respond within `time`.
fn call<R: ottla_protocol::message::Request>(
    cluster: &mut Cluster,
    version: i16,
    request: &R,
    time: Duration,
) -> R::Response {
    let ticket = cluster.send(1, version, request);
    cluster.advance(time);
    cluster.take::<R>(ticket).expect("a response in time")
}

#[test]
fn paused_follower_does_not_evict_classic_member() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        let join = JoinGroupRequest {
            group_id: GROUP.to_owned(),
            session_timeout_ms: 6_000,
            rebalance_timeout_ms: 30_000,
            protocol_type: "connect".to_owned(),
            protocols: vec![JoinGroupRequestProtocol { name: "default".to_owned(), metadata: Bytes::new() }],
            ..Default::default()
        };
        let joined = call(cluster, 3, &join, seconds(4));
        let group_id = join.group_id;
        let generation_id = joined.generation_id;
        let member_id = joined.member_id;
        let heartbeat = HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() };
        let HeartbeatRequest { group_id, member_id, .. } = heartbeat.clone();
        let sync = SyncGroupRequest { group_id, generation_id, member_id, ..Default::default() };
        assert_eq!(call(cluster, 3, &sync, seconds(1)).error_code, 0);

        // Without the controller the follower stays in the ISR.
        cluster.partition(0, 1);
        cluster.pause(3);
        for _ in 0..25 {
            assert_eq!(call(cluster, 4, &heartbeat, millis(300)).error_code, 0);
            cluster.advance(millis(2_700));
        }
    });
}

#[test]
fn consumer_heartbeat_does_not_wait_for_paused_follower_to_replicate_offset_commits() {
    on_three_brokers(&[], |cluster| {
        let feature = FeatureLevelRecord { name: "group.version".to_owned(), feature_level: 1 };
        cluster.controller().append(&[feature.into()]);
        with_offsets(cluster);
        let mut heartbeat = ConsumerGroupHeartbeatRequest {
            group_id: "consumers".to_owned(),
            member_id: "a".to_owned(),
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        heartbeat.member_epoch = call(cluster, 1, &heartbeat, seconds(1)).member_epoch;

        cluster.pause(3);
        cluster.advance(seconds(2));
        cluster.send(1, 9, &commit_request(7));
        assert_eq!(call(cluster, 1, &heartbeat, millis(300)).error_code, 0);
    });
}

/// A held OffsetFetch also delays the heartbeats that follow it on its connection.
#[test]
fn offset_fetch_waits_for_paused_follower_only_once() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        cluster.pause(3);
        let tickets = [send_offset_fetch(cluster, 1, true), send_offset_fetch(cluster, 1, true)];
        cluster.advance(millis(2_100));
        for ticket in tickets {
            let response = cluster.take::<OffsetFetchRequest>(ticket).expect("a response after one timeout");
            assert_eq!(response.groups[0].error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0);
        }
        assert_eq!(committed(cluster, 1, true), Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
        cluster.fence(3);
        cluster.advance(seconds(3));
        assert_eq!(committed(cluster, 1, true), Ok(-1));
    });
}

#[test]
fn idle_time_does_not_count_against_leadership_check() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        assert_eq!(heartbeat(cluster, 1), ErrorCode::UNKNOWN_MEMBER_ID);
        cluster.advance(seconds(20));
        cluster.partition(1, 3);
        assert_eq!(heartbeat(cluster, 1), ErrorCode::UNKNOWN_MEMBER_ID, "no check was sent while idle");
    });
}

#[test]
fn replaced_coordinator_returns_no_stable_offsets() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        commit(cluster, 1, 7);
        assert_eq!(committed(cluster, 1, true), Ok(7));
        [0, 2, 3].into_iter().for_each(|other| cluster.partition(1, other));
        cluster.fence(1);
        cluster.advance(seconds(1));
        commit(cluster, 2, 9);
        assert_eq!(
            committed(cluster, 1, true),
            Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            "leadership cannot be confirmed"
        );
        assert_eq!(committed(cluster, 1, false), Ok(7), "unstable reads need no check");
        cluster.heal();
        cluster.partition(0, 1);
        assert_eq!(
            committed(cluster, 1, true),
            Err(ErrorCode::NOT_COORDINATOR),
            "another replica reports a newer epoch"
        );
        assert_eq!(committed(cluster, 2, true), Ok(9));
    });
}

/// Seed 30257 with three nodes and long think times.
#[test]
fn leadership_check_includes_eligible_leader_replicas() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        commit(cluster, 1, 7);
        let topic_id = cluster.controller().image().topics.by_name("__consumer_offsets").unwrap().id;
        let alone = PartitionChangeRecord {
            partition_id: 0,
            topic_id: topic_id.0,
            isr: Some(vec![1]),
            eligible_leader_replicas: Some(vec![2]),
            ..Default::default()
        };
        cluster.controller().append(&[alone.into()]);
        cluster.publish();
        cluster.partition(1, 2);
        assert_eq!(heartbeat(cluster, 1), ErrorCode::UNKNOWN_MEMBER_ID, "members go on");
        assert_eq!(committed(cluster, 1, true), Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
        cluster.partition(0, 1);
        cluster.expire_session(1);
        assert_eq!(heartbeat(cluster, 1), ErrorCode::COORDINATOR_NOT_AVAILABLE, "seed 3000931");
        let taken = PartitionChangeRecord {
            partition_id: 0,
            topic_id: topic_id.0,
            isr: Some(vec![2]),
            leader: 2,
            eligible_leader_replicas: Some(Vec::new()),
            ..Default::default()
        };
        cluster.controller().append(&[taken.into()]);
        cluster.publish();
        cluster.heal();
        cluster.partition(0, 1);
        assert_eq!(
            committed(cluster, 1, true),
            Err(ErrorCode::NOT_COORDINATOR),
            "the ELR member reports a newer epoch"
        );
    });
}

#[test]
fn requests_during_leadership_check_share_next_round() {
    on_three_brokers(&[], |cluster| {
        with_offsets(cluster);
        commit(cluster, 1, 7);
        cluster.delivered.clear();
        cluster.batches_requests = true;
        let tickets: Vec<Ticket> = (0..5).map(|_| send_offset_fetch(cluster, 1, true)).collect();
        cluster.batches_requests = false;
        cluster.advance(millis(100));
        for ticket in tickets {
            let response = cluster.take::<OffsetFetchRequest>(ticket).expect("a response");
            assert_eq!(response.groups[0].error_code, 0);
        }
        assert_eq!(cluster.delivered[&ApiKey::OffsetForLeaderEpoch], 4, "two rounds to two replicas");
    });
}

/// Only synced segments are compacted, so without the sync the log of a busy group would grow without bound.
#[test]
fn rolled_segments_of_coordinator_are_synced() {
    on_three_brokers(&[], |cluster| {
        let configs = [
            ("cleanup.policy", Some("compact")),
            ("min.insync.replicas", Some("2")),
            ("segment.ms", Some("1000")),
        ];
        cluster.controller().create_ok(with_configs(assigned("__consumer_offsets", &[&[1, 2, 3]]), &configs));
        cluster.publish();
        for offset in 0..3 {
            cluster.advance(seconds(2));
            commit(cluster, 1, offset);
        }
        cluster.advance(seconds(65));
        assert_eq!(cluster.recovery_point(1, "__consumer_offsets"), Some(Offset(2)));
    });
}

#[test]
fn offset_that_waits_for_its_flush_during_a_backup_is_in_the_next_one() {
    let cluster = &mut super::tiered::tiered_cluster(3, &[1], &[("ottla.remote.backup.interval.ms", "500")]);
    cluster.controller().create_ok(assigned("__consumer_offsets", &[&[1]]));
    cluster.publish();
    cluster.advance(seconds(1));
    cluster.held_flushes = Some(Vec::new());
    let ticket = cluster.send(1, 9, &commit_request(7));
    cluster.advance(seconds(2));
    assert!(cluster.take::<OffsetCommitRequest>(ticket).is_none());
    cluster.release_flushes();
    cluster.advance(seconds(2));
    let (_, newest) = cluster.store.objects().into_iter().rfind(|it| it.0.contains("/offsets/")).unwrap();
    assert!(String::from_utf8_lossy(&newest).contains(r#"{"0":7}"#), "{newest:?}");
}
