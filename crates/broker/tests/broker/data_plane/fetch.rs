//! Fetch: completion of delayed fetches, and reads that wait for the disk.

use std::time::Duration;

use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{self, ORDERS, ORDERS_AGAIN};
use ottla_broker::testkit::requests::{
    batch, fetch, fetch_from, fetched, fetched_bytes, produce, produce_to, produced,
};
use ottla_broker::testkit::wire::encode;
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchRequest, ReplicaState};
use ottla_protocol::messages::fetch_response::EpochEndOffset;
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind};

use crate::data_plane::setup;

/// Starts a broker whose partition 0 spans several index entries and pages.
fn with_long_log() -> BrokerHost {
    let mut host = setup::with_configs(&[("segment.bytes", "1048576")]);
    let text = "x".repeat(5000);
    for offset in 0..300 {
        let records = batch(host.now, &[&text]);
        assert_eq!(produced(&host.call(&produce(1, records))), (0, offset));
    }
    host
}

fn warm_jobs(host: &BrokerHost) -> usize {
    host.jobs.iter().filter(|job| matches!(job, (_, Job::Warm { .. }))).count()
}

#[test]
fn fetch_waits_for_cold_records_even_with_zero_max_wait() {
    let mut host = with_long_log();
    host.disk.evict();
    let id = host.send(12, &fetch(10, 0, 1)).pending();
    assert_eq!(warm_jobs(&host), 1);
    host.advance(Duration::from_millis(1));
    assert_eq!(host.take_response::<FetchRequest>(id, 12), None, "the read has not completed");
    host.run_jobs();
    let response = host.take_response::<FetchRequest>(id, 12).unwrap();
    assert_eq!(fetched(&response).high_watermark, 300);
    assert!(fetched_bytes(&response) > 5000);
}

/// Otherwise a consumer that is catching up would wait at the end of every segment. Source: Kafka
/// `DelayedFetch.tryComplete`, case F.
#[test]
fn fetch_in_closed_segment_ignores_min_bytes() {
    let mut host = with_long_log();
    let response = host.send(12, &fetch(200, 500, 1_000_000)).response();
    let read = fetched_bytes(&response);
    assert!((5000..100_000).contains(&read), "the rest of the first segment: {read}");
    host.send(12, &fetch(250, 500, 1_000_000)).pending();
}

#[test]
fn appends_do_not_repeat_pending_disk_read() {
    let mut host = with_long_log();
    host.disk.evict();
    let id = host.send(12, &fetch(10, 500, 1)).pending();
    for _ in 0..3 {
        host.call(&produce(1, batch(host.now, &["a"])));
    }
    assert_eq!(warm_jobs(&host), 1);
    host.run_jobs();
    assert!(host.take_response::<FetchRequest>(id, 12).is_some());
}

#[test]
fn hanging_read_fails_fetch_after_30_seconds() {
    let mut host = with_long_log();
    host.disk.evict();
    let id = host.send(12, &fetch_from(ORDERS, &[(1, 0), (0, 10)], 500, 1)).pending();
    host.advance(Duration::from_secs(29));
    assert_eq!(host.take_response::<FetchRequest>(id, 12), None);
    host.advance(Duration::from_secs(1));
    let response = host.take_response::<FetchRequest>(id, 12).unwrap();
    let partitions = &response.responses[0].partitions;
    let seen: Vec<_> =
        partitions.iter().map(|p| (p.partition_index, p.error_code, p.high_watermark)).collect();
    assert_eq!(seen, [(1, 0, 0), (0, 56, -1)], "the shard must not repeat the read that hangs");
    host.run_jobs();
    assert_eq!(host.responses.len(), 0, "no second response");
}

#[test]
fn fetch_does_not_wait_for_stalled_directory() {
    let mut host = with_long_log();
    host.disk.evict();
    host.handle_all(|| ottla_broker::shard::ShardInput::LogDirStalled { log_dir: 0, is_stalled: true });
    let response = host.send(12, &fetch_from(ORDERS, &[(1, 0), (0, 10)], 500, 1)).response();
    let errors: Vec<_> = response.responses[0].partitions.iter().map(|it| it.error_code).collect();
    assert_eq!(errors, [0, 56]);
}

#[test]
fn failed_read_is_storage_error() {
    let mut host = with_long_log();
    host.disk.evict();
    let id = host.send(12, &fetch(10, 500, 1)).pending();
    host.disk.inject(Fault {
        operation: Some(Operation::Read),
        after: 0,
        count: 2,
        kind: FaultKind::Io { torn: 0 },
    });
    host.run_jobs();
    let response = host.take_response::<FetchRequest>(id, 12).unwrap();
    assert_eq!(fetched(&response).error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
}

#[test]
fn unknown_partition_does_not_end_wait_for_others() {
    let mut host = setup::broker();
    let id = host.send(12, &fetch_from(ORDERS, &[(9, 0), (0, 0)], 500, 1)).pending();
    host.call(&produce(1, batch(host.now, &["a"])));
    let response = host.take_response::<FetchRequest>(id, 12).unwrap();
    let partitions = &response.responses[0].partitions;
    let seen: Vec<_> = partitions.iter().map(|p| (p.partition_index, p.error_code)).collect();
    assert_eq!(seen, [(9, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0), (0, 0)]);
    let alone = host.send(12, &fetch_from(ORDERS, &[(9, 0)], 500, 1)).response();
    assert_eq!(fetched(&alone).error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    let unknown_id = host.send(13, &fetch_from(ORDERS_AGAIN, &[(0, 0)], 500, 1)).response();
    assert_eq!(fetched(&unknown_id).error_code, ErrorCode::UNKNOWN_TOPIC_ID.0);
}

#[test]
fn delayed_fetch_is_woken_when_another_is_delayed_in_same_round() {
    let mut host = setup::broker();
    let first = host.send(12, &fetch(0, 500, 1)).pending();
    host.send_in_round(&encode("test", 12, &produce(1, batch(host.now, &["a"]))));
    assert!(matches!(host.send_in_round(&encode("test", 12, &fetch(1, 500, 1))), Outcome::Pending(_)));
    host.drain();
    assert!(host.take_response::<FetchRequest>(first, 12).is_some());
}

#[test]
fn delayed_fetch_completes_on_leader_loss_or_topic_deletion() {
    let mut host = setup::broker();
    let id = host.send(13, &fetch(0, 500, 1)).pending();
    host.publish(&[metadata::leader(ORDERS, 0, -1)]);
    let response = host.take_response::<FetchRequest>(id, 13).unwrap();
    assert_eq!(fetched(&response).error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
    let id = host.send(13, &fetch_from(ORDERS, &[(1, 0)], 500, 1)).pending();
    host.publish(&[metadata::delete(ORDERS)]);
    let response = host.take_response::<FetchRequest>(id, 13).unwrap();
    assert_eq!(fetched(&response).error_code, ErrorCode::UNKNOWN_TOPIC_ID.0);
}

#[test]
fn recreated_topic_is_empty_and_has_new_id() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a", "b"])));
    let mut records = vec![metadata::delete(ORDERS)];
    records.extend(metadata::create(ORDERS_AGAIN));
    host.publish(&records);
    let by_name = host.send(12, &fetch(0, 0, 1)).response();
    assert_eq!((fetched(&by_name).error_code, fetched(&by_name).high_watermark), (0, 0), "it is empty");
    let old = host.send(13, &fetch(0, 0, 1)).response();
    assert_eq!(fetched(&old).error_code, ErrorCode::UNKNOWN_TOPIC_ID.0);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))).0, ErrorCode::UNKNOWN_TOPIC_ID.0);
    let again = produce_to(ORDERS_AGAIN, 0, 1, batch(host.now, &["c"]));
    assert_eq!(produced(&host.call(&again)), (0, 0));
    // The old directory is deleted after one minute.
    host.run_jobs();
    assert!(host.disk.space_used() > 0);
    host.advance(Duration::from_secs(61));
    host.run_jobs();
    host.restart();
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).high_watermark, 1);
}

#[test]
fn diverging_fetcher_gets_diverging_epoch() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a", "b"])));
    let mut request = fetch(3, 500, 1);
    request.topics[0].partitions[0].last_fetched_epoch = 0;
    let response = host.send(12, &request).response();
    let partition = fetched(&response);
    assert_eq!(partition.diverging_epoch, EpochEndOffset { epoch: 0, end_offset: 2 });
    assert_eq!((partition.error_code, partition.high_watermark, partition.last_stable_offset), (0, 2, 2));
    request.topics[0].partitions[0].last_fetched_epoch = 5;
    let response = host.send(12, &request).response();
    assert_eq!(fetched(&response).error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0, "unknown epoch");
}

#[test]
fn follower_fetch_from_non_replica_is_rejected() {
    let mut host = setup::broker();
    for (epoch, error) in [(-1, ErrorCode::NOT_LEADER_OR_FOLLOWER), (0, ErrorCode::UNKNOWN_LEADER_EPOCH)] {
        let mut request = fetch(0, 500, 1);
        request.replica_id = 7;
        request.replica_state = ReplicaState { replica_id: 7, replica_epoch: 1 };
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        for version in [12, 17] {
            let response = host.send(version, &request).response();
            assert_eq!(fetched(&response).error_code, error.0, "version {version}, epoch {epoch}");
        }
    }
}

#[test]
fn closed_connection_gets_no_response() {
    let mut host = setup::broker();
    let connection = host.connect();
    host.send(12, &fetch(0, 500, 1)).pending();
    host.disconnect(connection);
    host.connect();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.advance(Duration::from_secs(1));
    assert_eq!(host.responses.len(), 0);
}

#[test]
fn batches_that_do_not_fit_count_towards_min_bytes() {
    let topic = metadata::Topic { partitions: 6, ..ORDERS };
    let mut host = setup::start(Options { topics: vec![topic], ..Default::default() });
    let records = batch(host.now, &[&"x".repeat(6000)]);
    let partitions: Vec<(i32, i64)> = (0..6).map(|index| (index, 0)).collect();
    for (index, _) in partitions.iter().cycle().take(18) {
        assert_eq!(produced(&host.call(&produce_to(topic, *index, 1, records.clone()))).0, 0);
    }
    for (min_bytes, max_bytes, partition_max_bytes, is_enough) in
        [(30_000, 1 << 20, 5_000, true), (15_000, 15_000, 10_000, true), (40_000, 1 << 20, 5_000, false)]
    {
        let mut request = FetchRequest { max_bytes, ..fetch_from(topic, &partitions, 500, min_bytes) };
        request.topics[0].partitions.iter_mut().for_each(|it| it.partition_max_bytes = partition_max_bytes);
        assert_eq!(host.send(12, &request).is_response(), is_enough, "min_bytes {min_bytes}");
    }
}

#[test]
fn half_close_shortens_long_poll_but_does_not_cancel_it() {
    let mut host = setup::broker();
    let connection = host.connect();
    let waiting =
        [0, 1].map(|index| host.send(12, &fetch_from(ORDERS, &[(index, 0)], i32::MAX, 1)).pending());
    host.handle_at(connection.shard(), ShardInput::ConnectionHalfClosed(connection));
    host.advance(Duration::from_secs(1));
    host.connect();
    host.call(&produce(1, batch(host.now, &["a"])));
    assert!(fetched_bytes(&host.take_response::<FetchRequest>(waiting[0], 12).unwrap()) > 0);
    assert_eq!(host.take_response::<FetchRequest>(waiting[1], 12), None);
    host.advance(Duration::from_secs(1));
    assert_eq!(fetched_bytes(&host.take_response::<FetchRequest>(waiting[1], 12).unwrap()), 0);
}
