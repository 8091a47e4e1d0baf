//! Neither a partition that joins a fetcher nor a consumer of a follower waits for the fetcher's long poll.

use ottla_broker::testkit::{metadata, requests};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};

use super::*;

/// Runs a scenario on three brokers, on each shard of which a long poll of 20 s for the idle partitions of
/// each leader has just begun.
fn with_long_polls(scenario: impl Fn(&mut Cluster)) {
    for shard_count in [1, 3] {
        let mut cluster = Cluster::new(3, shard_count, &[("replica.fetch.wait.max.ms", "20000")]);
        for round in 0..4 {
            for replicas in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
                let name = format!("idle-{round}-{}", replicas[0]);
                cluster.controller().create_ok(assigned(&name, &[&replicas[..]; 3]));
            }
            cluster.publish();
        }
        scenario(&mut cluster);
    }
}

pub(super) fn reassign(cluster: &mut Cluster, replicas: &[i32]) {
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.to_vec()),
        ..Default::default()
    }];
    let topics = vec![ReassignableTopic { name: TOPIC.into(), partitions }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    cluster.controller().run(|controller, _| controller.alter_partition_reassignments(&request));
    cluster.publish();
}

#[test]
fn first_write_to_new_topic_is_acknowledged_at_once() {
    with_long_polls(|cluster| {
        create(cluster, &[1, 2, 3], &[]);
        assert_eq!(acknowledged(cluster, 1, &["a"]), 0);
    });
}

#[test]
fn first_write_to_added_partition_is_acknowledged_at_once() {
    with_long_polls(|cluster| {
        create(cluster, &[2, 3, 1], &[]);
        let assignments = Some(vec![CreatePartitionsAssignment { broker_ids: vec![1, 2, 3] }]);
        let topics = vec![CreatePartitionsTopic { name: TOPIC.into(), count: 2, assignments }];
        let request = CreatePartitionsRequest { topics, ..Default::default() };
        cluster.controller().run(|controller, context| controller.create_partitions(&request, context));
        cluster.publish();
        let ticket = produce_to(cluster, 1, 1, -1, &["a"]);
        assert_eq!(produced(cluster, ticket), Some((0, 0)));
    });
}

#[test]
fn first_write_to_new_leader_is_acknowledged_at_once_although_follower_must_truncate() {
    with_long_polls(|cluster| {
        create(cluster, &[1, 2, 3], &[]);
        acknowledged(cluster, 1, &["a"]);
        cluster.partition(1, 2);
        produce(cluster, 1, 1, &["b"]);
        produce(cluster, 1, 1, &["only on broker 3"]);
        cluster.kill(1, None);
        cluster.fence(1);
        assert_eq!(state(cluster), "2 / 2,3");
        assert_eq!(acknowledged(cluster, 2, &["c"]), 2);
        assert_equal_logs(cluster, &[2, 3]);
    });
}

#[test]
fn replica_that_reassignment_adds_joins_isr_at_once() {
    with_long_polls(|cluster| {
        create(cluster, &[1, 2], &[]);
        acknowledged(cluster, 1, &["a"]);
        reassign(cluster, &[1, 2, 3]);
        assert_eq!(state(cluster), "1 / 1,2,3");
    });
}

#[test]
fn replica_below_leaders_log_start_joins_isr_at_once() {
    with_long_polls(|cluster| {
        create(cluster, &[1, 2], &[("retention.ms", "60000")]);
        acknowledged(cluster, 1, &["a"]);
        cluster.advance(seconds(600));
        assert_eq!(fetch(cluster, 1, 0).error_code, 1, "the first segment is gone");
        reassign(cluster, &[1, 2, 3]);
        assert_eq!(state(cluster), "1 / 1,2,3");
    });
}

/// The followers' fetches are rejected, and their backoff ends during the next long poll.
#[test]
fn write_to_leader_that_learns_of_topic_late_waits_no_longer_than_leader_was_late() {
    for late in [3, 20, 300].map(millis) {
        with_long_polls(|cluster| {
            cluster.partition(0, 1);
            create(cluster, &[1, 2, 3], &[]);
            cluster.advance(late);
            cluster.heal();
            let ticket = produce(cluster, 1, -1, &["a"]);
            cluster.advance(late);
            assert_eq!(produced(cluster, ticket), Some((0, 0)), "the leader is {late:?} late");
        });
    }
}

#[test]
fn write_to_leader_that_learns_of_election_late_waits_no_longer_than_leader_was_late() {
    with_long_polls(|cluster| {
        create(cluster, &[1, 2, 3], &[]);
        cluster.partition(0, 2);
        cluster.kill(1, None);
        cluster.fence(1);
        cluster.advance(millis(3));
        cluster.heal();
        let ticket = produce(cluster, 2, -1, &["a"]);
        cluster.advance(millis(3));
        assert_eq!(produced(cluster, ticket), Some((0, 0)));
    });
}

#[test]
fn steady_replication_interrupts_no_long_poll() {
    with_long_polls(|cluster| {
        create(cluster, &[1, 2, 3], &[]);
        cluster.delivered.clear();
        for _ in 0..5 {
            acknowledged(cluster, 1, &["a"]);
            cluster.advance(seconds(15));
        }
        assert_eq!(cluster.delivered.keys().collect::<Vec<_>>(), [&ApiKey::Fetch]);
    });
}

/// Kafka's leaders let a long poll run to its end.
#[test]
fn follower_interrupts_long_poll_once_and_continues_if_leader_does_not_end_it() {
    let mut cluster = Cluster::new(2, 1, &[]);
    cluster.controller().create_ok(assigned("idle", &[&[1, 2]]));
    cluster.publish();
    cluster.ignores_interrupts = true;
    cluster.controller().create_ok(assigned("other", &[&[1, 2]]));
    cluster.publish();
    create(&mut cluster, &[1, 2], &[]);
    let ticket = produce(&mut cluster, 1, -1, &["a"]);
    cluster.advance(millis(499));
    assert_eq!(produced(&mut cluster, ticket), None);
    cluster.advance(millis(1));
    assert_eq!(produced(&mut cluster, ticket), Some((0, 0)));
    assert_eq!(cluster.delivered[&ApiKey::ApiVersions], 1);
}

/// Sends a consumer's long poll to broker 2, which is a follower.
fn wait_on_follower(cluster: &mut Cluster, offset: i64) -> Ticket {
    let topic = metadata::Topic { name: TOPIC, id: cluster.id(0).topic_id, ..metadata::ORDERS };
    cluster.send(2, 12, &requests::fetch_from(topic, &[(0, offset)], 30_000, 1))
}

fn received(cluster: &mut Cluster, ticket: Ticket) -> Option<Vec<String>> {
    cluster.take::<FetchRequest>(ticket).map(|response| values(requests::fetched(&response)))
}

#[test]
fn consumer_of_follower_gets_record_within_milliseconds() {
    with_long_polls(|cluster| {
        create(cluster, &[1, 2, 3], &[]);
        acknowledged(cluster, 1, &["first"]);
        cluster.advance(seconds(21));
        let early = wait_on_follower(cluster, 1);
        acknowledged(cluster, 1, &["a"]);
        cluster.advance(millis(2));
        assert_eq!(received(cluster, early).unwrap(), ["a"]);
        cluster.advance(seconds(1));
        acknowledged(cluster, 1, &["b"]);
        let late = wait_on_follower(cluster, 2);
        cluster.advance(millis(2));
        assert_eq!(received(cluster, late).unwrap(), ["b"]);
    });
}

#[test]
fn follower_backs_off_while_the_high_watermark_waits_for_another_follower() {
    let mut cluster = Cluster::new(3, 1, &[]);
    create(&mut cluster, &[1, 2, 3], &[]);
    cluster.advance(seconds(1));
    cluster.pause(3);
    let ticket = wait_on_follower(&mut cluster, 0);
    cluster.delivered.clear();
    produce(&mut cluster, 1, 1, &["a"]);
    cluster.advance(seconds(2));
    assert_eq!(received(&mut cluster, ticket), None);
    assert!((10..=14).contains(&cluster.delivered[&ApiKey::Fetch]), "{:?}", cluster.delivered);
}

#[test]
fn follower_without_consumers_fetches_once_for_each_record() {
    let mut cluster = Cluster::new(2, 1, &[]);
    create(&mut cluster, &[1, 2], &[]);
    cluster.delivered.clear();
    for _ in 0..5 {
        acknowledged(&mut cluster, 1, &["a"]);
        cluster.advance(millis(100));
    }
    assert_eq!(Vec::from_iter(cluster.delivered), [(ApiKey::Fetch, 5)]);
}
