//! Followers: reads, truncation, throttling and backoff.

use ottla_metadata::image::ConfigResource;

use super::*;

#[test]
fn follower_serves_committed_records() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a", "b"]);
        cluster.advance(seconds(1));
        assert_eq!(read(cluster, 2), ["a", "b"]);
        assert_eq!(fetch(cluster, 2, 3).error_code, 1, "OFFSET_OUT_OF_RANGE sends them back to the leader");
    });
}

/// After a power loss, truncated records can reappear below the checkpointed high watermark.
#[test]
fn restarted_follower_serves_consumers_only_after_divergence_check() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a", "b"]);
        cluster.advance(seconds(6));
        cluster.kill(2, None);
        cluster.partition(1, 2);
        cluster.start(2);
        cluster.advance(seconds(1));
        assert_eq!(fetch(cluster, 2, 0).error_code, 6, "NOT_LEADER_OR_FOLLOWER sends them to the leader");
        cluster.heal();
        cluster.advance(seconds(5));
        assert_eq!(read(cluster, 2), ["a", "b"]);
    });
}

#[test]
fn empty_follower_without_a_divergence_check_serves_only_offset_zero() {
    on_three_brokers(&[], |cluster| {
        cluster.kill(2, None);
        cluster.partition(1, 2);
        cluster.start(2);
        cluster.advance(seconds(1));
        assert_eq!(fetch(cluster, 2, 0).error_code, 0);
        assert_eq!(fetch(cluster, 2, 3).error_code, 6, "OFFSET_OUT_OF_RANGE would make a consumer reset");
    });
}

#[test]
fn follower_behind_log_start_restarts_at_leaders_log_start() {
    on_three_brokers(&[("segment.bytes", "1048576"), ("retention.ms", "60000")], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.partition(1, 3);
        produce(cluster, 1, 1, &["b"]);
        cluster.advance(seconds(50));
        let large = "x".repeat(300_000);
        for _ in 0..8 {
            acknowledged(cluster, 1, &[&large]);
        }
        cluster.advance(seconds(600));
        assert!(fetch(cluster, 1, 0).error_code == 1, "the first segments are gone");
        cluster.heal();
        cluster.advance(seconds(5));
        assert_eq!(state(cluster), "1 / 1,2,3");
        assert_eq!(fetch(cluster, 3, 0).error_code, 1);
    });
}

#[test]
fn leader_applies_a_lowered_retention_at_once_only_while_a_follower_is_out_of_sync() {
    let cluster = &mut Cluster::new(3, 1, &[]);
    create(cluster, &[1, 2, 3], &[]);
    acknowledged(cluster, 1, &["a"]);
    cluster.advance(seconds(3));

    tiered::set_config(cluster, "retention.ms", "2000");
    cluster.advance(seconds(1));
    assert_eq!(cluster.replica(2).log_start_offset.0, 0);

    tiered::crash(cluster, 3, None);
    tiered::set_config(cluster, "retention.ms", "1000");
    cluster.advance(seconds(1));
    assert_eq!(cluster.replica(1).log_start_offset.0, 1);
}

#[test]
fn follower_deletes_by_retention_only_below_its_leaders_log_start() {
    let cluster = &mut Cluster::new(2, 1, &[("log.retention.check.interval.ms", "5000")]);
    create(cluster, &[1, 2], &[("retention.ms", "60000")]);
    acknowledged(cluster, 1, &["a"]);

    // The error is too small for a suspension.
    cluster.wall_errors.insert(2, 120_000);
    cluster.advance(seconds(50));
    assert_equal_logs(cluster, &[1, 2]);

    cluster.advance(seconds(30));
    assert!(cluster.log(2, 0).is_empty());
}

#[test]
fn consumer_is_redirected_to_replica_in_its_rack() {
    // KIP-392.
    for shard_count in [1, 3] {
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        let mut cluster = Cluster::new(3, shard_count, &[("replica.selector.class", selector)]);
        create(&mut cluster, &[1, 2, 3], &[]);
        acknowledged(&mut cluster, 1, &["a"]);
        let mut nearest = |from: i32, rack: &str| {
            let consumer = FetchRequest { rack_id: rack.to_owned(), ..Default::default() };
            let data = fetch_with(&mut cluster, from, 0, consumer);
            (data.preferred_read_replica, data.records.is_some_and(|records| !records.is_empty()))
        };
        assert_eq!(nearest(1, "rack3"), (3, false));
        assert_eq!(nearest(1, "rack1"), (-1, true));
        assert_eq!(nearest(1, "elsewhere"), (-1, true));
        assert_eq!(nearest(1, ""), (-1, true));
        cluster.advance(seconds(1));
        let data = fetch(&mut cluster, 3, 0);
        assert_eq!(values(&data), ["a"], "the replica serves redirected consumers");
    }
}

#[test]
fn stopped_follower_has_no_fetch_deadline() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.stop(2);
        // Panics if a shard spins on an expired deadline.
        cluster.advance(seconds(60));
    });
}

/// Returns the configs of the rate and of the replicas for the throttle of one `side`.
fn throttle_configs(side: &str) -> (&'static str, &'static str) {
    match side {
        "leader" => ("leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
        _ => ("follower.replication.throttled.rate", "follower.replication.throttled.replicas"),
    }
}

/// Lets a throttled replica catch up on `batches` batches of 10 KB. It must be out of sync after `too_soon`
/// seconds, and in sync after `enough`.
fn copy_throttled(side: &str, rate: &'static str, batches: usize, [too_soon, enough]: [u64; 2]) {
    let (rate_config, replicas_config) = throttle_configs(side);
    // KIP-73: the rate is the broker's, however many shards it has.
    for shard_count in [1, 3] {
        let mut cluster =
            Cluster::new(3, shard_count, &[(rate_config, rate), ("replica.fetch.max.bytes", "1000")]);
        create(&mut cluster, &[1, 2, 3], &[(replicas_config, "*")]);
        acknowledged(&mut cluster, 1, &["a"]);
        cluster.partition(1, 3);
        produce(&mut cluster, 1, 1, &["b"]);
        cluster.advance(seconds(50));
        for _ in 0..batches {
            acknowledged(&mut cluster, 1, &[&"x".repeat(10_000)]);
        }
        assert_eq!(state(&mut cluster), "1 / 1,2");
        cluster.heal();
        cluster.advance(seconds(too_soon));
        assert_eq!(state(&mut cluster), "1 / 1,2");
        cluster.advance(seconds(enough - too_soon));
        assert_eq!(state(&mut cluster), "1 / 1,2,3");
    }
}

#[test]
fn follower_throttle_limits_catch_up_rate() {
    // 100 KB take ten seconds.
    copy_throttled("follower", "10000", 10, [7, 15]);
}

#[test]
fn leader_throttle_limits_catch_up_rate() {
    // 500 KB take five seconds.
    copy_throttled("leader", "100000", 50, [4, 7]);
}

/// Throttles the followers of partitions with these leaders and followers to one batch in a second, on the
/// `side` of the leader or of the follower. Each must get a part of its backlog, which outlasts the test.
fn share_throttle(side: &str, replicas: &[&[i32]]) {
    let (rate_config, replicas_config) = throttle_configs(side);
    for shard_count in [1, 3] {
        // A response has room for one batch.
        let configs = [(rate_config, "10000"), ("replica.fetch.response.max.bytes", "1000")];
        let mut cluster = Cluster::new(3, shard_count, &configs);
        cluster
            .controller()
            .create_ok(with_configs(assigned(TOPIC, replicas), &[(replicas_config, Some("*"))]));
        cluster.publish();
        cluster.advance(seconds(1));

        for (index, pair) in (0..).zip(replicas) {
            cluster.partition(pair[0], pair[1]);
            for _ in 0..60 {
                produce_to(&mut cluster, pair[0], index, 1, &[&"x".repeat(10_000)]);
            }
        }
        cluster.advance(seconds(50));
        cluster.heal();
        cluster.advance(seconds(50));

        let copied = (0..).zip(replicas).map(|(index, pair)| cluster.log(pair[1], index).len() / 10_000);
        let copied: Vec<usize> = copied.collect();
        assert!(copied.iter().all(|count| *count >= 3), "{shard_count} shards: {copied:?}");
        assert!(copied.iter().sum::<usize>() <= 60, "{shard_count} shards: {copied:?}");
    }
}

#[test]
fn partitions_and_leaders_share_the_follower_throttle() {
    share_throttle("follower", &[&[1, 3], &[2, 3], &[1, 3], &[2, 3], &[1, 3], &[2, 3]]);
}

#[test]
fn partitions_and_followers_share_the_leader_throttle() {
    share_throttle("leader", &[&[1, 2], &[1, 3], &[1, 2], &[1, 3], &[1, 2], &[1, 3]]);
}

/// Returns a cluster in which broker 2 follows `count` partitions of broker 1. A response has room for one
/// batch of [`lag_behind`], which exhausts the follower's quota for ten seconds.
fn cluster_with_small_responses(count: usize) -> Cluster {
    let configs = [(throttle_configs("follower").0, "1000"), ("replica.fetch.response.max.bytes", "1000")];
    let mut cluster = Cluster::new(3, 1, &configs);
    cluster.controller().create_ok(assigned(TOPIC, &vec![&[1, 2][..]; count]));
    cluster.publish();
    cluster.advance(seconds(1));
    cluster
}

fn set_throttled_followers(cluster: &mut Cluster, replicas: Option<&str>) {
    cluster.controller().store_config(
        &ConfigResource::topic(TOPIC),
        throttle_configs("follower").1,
        replicas,
    );
    cluster.publish();
}

/// Writes a batch to each of `indexes` while broker 2 is cut off. Returns when it has copied the first one.
fn lag_behind(cluster: &mut Cluster, indexes: &[i32], copied: impl Fn(&Cluster) -> usize) {
    // The fetch that the leader holds must end before there are records.
    cluster.partition(1, 2);
    cluster.advance(seconds(1));
    for index in indexes {
        produce_to(cluster, 1, *index, 1, &[&"x".repeat(10_000)]);
    }
    cluster.advance(seconds(50));

    let before = copied(cluster);
    cluster.heal();
    for _ in 0..60 {
        if copied(cluster) > before {
            return;
        }
        cluster.advance(seconds(1));
    }
    panic!("nothing is copied");
}

#[test]
fn partitions_without_room_in_a_response_wait_for_the_throttle_too() {
    let mut cluster = cluster_with_small_responses(5);
    let copied = |cluster: &Cluster| (0..5).map(|index| cluster.log(2, index).len() / 10_000).sum();
    set_throttled_followers(&mut cluster, Some("*"));
    lag_behind(&mut cluster, &[0, 1, 2, 3, 4], copied);

    cluster.advance(seconds(3));
    for count in 1..=5 {
        assert_eq!(copied(&cluster), count);
        cluster.advance(seconds(10));
    }
}

#[test]
fn wait_under_removed_throttle_does_not_shorten_a_later_one() {
    let mut cluster = cluster_with_small_responses(2);
    let copied = |cluster: &Cluster| (cluster.log(2, 0).len() + cluster.log(2, 1).len()) / 10_000;

    for before in [0, 4] {
        set_throttled_followers(&mut cluster, Some("*"));
        lag_behind(&mut cluster, &[0, 0, 1, 1], copied);
        cluster.advance(seconds(3));
        assert_eq!(copied(&cluster), before + 1);

        // Both partitions are waiting when the throttle is removed.
        set_throttled_followers(&mut cluster, None);
        cluster.advance(seconds(100));
        assert_eq!(copied(&cluster), before + 4);
    }
}

#[test]
fn followers_back_off_until_leader_has_partition() {
    let fetch = ottla_protocol::api::ApiKey::Fetch;
    for (late, timeout) in [(millis(10), millis(60)), (seconds(5), millis(1100))] {
        let mut cluster = Cluster::new(3, 1, &[]);
        cluster.partition(0, 1);
        create(&mut cluster, &[1, 2, 3], &[]);
        cluster.advance(late);
        assert!((2..=26).contains(&cluster.delivered[&fetch]), "{} fetches", cluster.delivered[&fetch]);
        cluster.heal();
        cluster.publish();
        let ticket = produce(&mut cluster, 1, -1, &["a"]);
        cluster.advance(timeout);
        assert_eq!(produced(&mut cluster, ticket), Some((0, 0)), "the leader is {late:?} late");
    }
}
