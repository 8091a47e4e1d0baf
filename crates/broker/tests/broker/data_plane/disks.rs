//! Full disks, failed disks, corrupt logs, and shutdown with them.

use std::path::Path;

use ottla_broker::message::NodeMessage;
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{self, ORDERS, PAYMENTS};
use ottla_broker::testkit::requests::{
    batch, fetch, fetch_from, fetched, fetched_bytes, produce, produce_to, produced,
};
use ottla_broker::testkit::wire::newest;
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::types::{Offset, TopicId, Uuid};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use crate::data_plane::setup;

const STORAGE_ERROR: i16 = ErrorCode::KAFKA_STORAGE_ERROR.0;
const PAYMENTS_ELSEWHERE: metadata::Topic = metadata::Topic { log_dir: 1, ..PAYMENTS };

/// Starts a broker with `orders` in one log directory and `payments` in the other.
fn with_two_dirs() -> BrokerHost {
    let topics = vec![ORDERS, PAYMENTS_ELSEWHERE];
    setup::start(Options { topics, log_dirs: 2, ..Options::default() })
}

fn fail(host: &BrokerHost, operation: Operation) {
    host.disk.inject(Fault {
        operation: Some(operation),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
}

fn failed_dirs(host: &BrokerHost) -> Vec<usize> {
    let reported = host.to_node.iter().filter_map(|input| match input {
        NodeMessage::LogDirFailed { log_dir } => Some(*log_dir),
        _ => None,
    });
    reported.collect()
}

#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.disk.set_capacity(host.disk.space_used() + 10);
    for _ in 0..3 {
        assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (STORAGE_ERROR, -1));
        assert!(fetched_bytes(&host.send(12, &fetch(0, 0, 1)).response()) > 0, "reads go on");
    }
    assert!(failed_dirs(&host).is_empty());
    host.disk.set_capacity(1 << 30);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))), (0, 1));
    host.restart();
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).high_watermark, 2);
}

fn with_reserve(bytes: &'static str) -> BrokerHost {
    let broker_configs = vec![("ottla.disk.reserve.bytes", bytes)];
    setup::start(Options { broker_configs, ..Options::default() })
}

#[test]
fn client_records_do_not_use_disk_reserve() {
    let mut host = with_reserve("50000");
    let capacity = 1_500_000;
    host.disk.set_capacity(capacity);
    let value = "x".repeat(10_000);
    let mut count = 0;
    while produced(&host.call(&produce(1, batch(host.now, &[&value])))).0 == 0 {
        count += 1;
        assert!(count < 200, "the disk never fills up");
    }
    // A smaller record may still fit.
    while produced(&host.call(&produce(1, batch(host.now, &["small"])))).0 == 0 {
        count += 1;
        assert!(count < 1000, "the reserve is not left alone");
    }
    let free = capacity - host.disk.space_used();
    assert!((50_000..60_000).contains(&free), "{free} bytes are free");
    assert!(fetched_bytes(&host.send(12, &fetch(0, 0, 1)).response()) > 0, "reads go on");
    host.advance(std::time::Duration::from_secs(120));
    host.run_jobs();
    assert!(failed_dirs(&host).is_empty(), "checkpoints and syncs have the reserve");
    host.disk.set_capacity(2 * capacity);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (0, count));
}

#[test]
fn completely_full_disk_takes_nothing_offline() {
    let mut host = with_reserve("0");
    host.call(&produce(1, batch(host.now, &["a"])));
    host.disk.set_capacity(host.disk.space_used());
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    let rejected = host.send(version, &produce(-1, batch(host.now, &["b"]))).response();
    assert_eq!(produced(&rejected), (STORAGE_ERROR, -1));
    for _ in 0..10 {
        host.advance(std::time::Duration::from_secs(60));
        host.run_jobs();
    }
    assert!(failed_dirs(&host).is_empty());
    assert!(fetched_bytes(&host.send(12, &fetch(0, 0, 1)).response()) > 0, "reads go on");
    host.disk.set_capacity(1 << 30);
    let waiting = host.send(version, &produce(-1, batch(host.now, &["c"]))).pending();
    host.run_jobs();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(waiting, version).unwrap()), (0, 1));
}

#[test]
fn failed_write_takes_only_its_directory_offline() {
    let mut host = with_two_dirs();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.call(&produce_to(PAYMENTS, 0, 1, batch(host.now, &["a"])));
    fail(&host, Operation::Write);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (STORAGE_ERROR, -1));
    assert_eq!(failed_dirs(&host), [0], "the control plane is notified");
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).error_code, STORAGE_ERROR);
    let old = host.send(5, &fetch(0, 0, 1)).response();
    assert_eq!(
        fetched(&old).error_code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER.0,
        "version 5 knows no storage error"
    );
    assert_eq!(produced(&host.call(&produce_to(ORDERS, 1, 1, batch(host.now, &["b"])))).0, STORAGE_ERROR);
    assert_eq!(produced(&host.call(&produce_to(PAYMENTS, 0, 1, batch(host.now, &["b"])))), (0, 1));
    assert!(fetched_bytes(&host.send(12, &fetch_from(PAYMENTS, &[(0, 0)], 0, 1)).response()) > 0);
    let dirs = host.call(&DescribeLogDirsRequest { topics: None });
    let dirs: Vec<_> =
        dirs.results.iter().map(|dir| (&*dir.log_dir, dir.error_code, dir.topics.len())).collect();
    assert_eq!(dirs, [("/data", STORAGE_ERROR, 0), ("/more", 0, 1)]);
}

#[test]
fn directory_failure_completes_delayed_requests_at_once() {
    let mut host = setup::broker();
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    let reader = host.send(12, &fetch_from(ORDERS, &[(1, 0)], 500, 1)).pending();
    let first = host.send(version, &produce(-1, batch(host.now, &["a"]))).pending();
    let second = host.send(version, &produce(-1, batch(host.now, &["b"]))).pending();
    fail(&host, Operation::Sync);
    host.run_jobs_once();
    for id in [first, second] {
        let response = host.take_response::<ProduceRequest>(id, version).unwrap();
        assert_eq!(produced(&response), (STORAGE_ERROR, -1));
    }
    let response =
        host.take_response::<ottla_protocol::messages::fetch_request::FetchRequest>(reader, 12).unwrap();
    assert_eq!(fetched(&response).error_code, STORAGE_ERROR);
    assert_eq!(failed_dirs(&host), [0]);
}

/// A disk hangs for 30 seconds.
#[test]
fn hanging_sync_delays_only_requests_that_wait_for_it() {
    let mut host = with_two_dirs();
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    let send = |host: &mut BrokerHost, topic| {
        let request = produce_to(topic, 0, -1, batch(host.now, &["a"]));
        host.send(version, &request).pending()
    };
    send(&mut host, ORDERS);
    let hanging = std::mem::take(&mut host.jobs);
    assert!(matches!(hanging[..], [(_, Job::Commit { .. })]));
    for offset in 0..6 {
        let waiting = send(&mut host, ORDERS);
        let served = send(&mut host, PAYMENTS_ELSEWHERE);
        host.run_jobs();
        let response = host.take_response::<ProduceRequest>(served, version).unwrap();
        assert_eq!(produced(&response), (0, offset), "the other directory serves");
        assert!(host.take_response::<ProduceRequest>(waiting, version).is_none(), "it is not on the disk");
        host.advance(std::time::Duration::from_secs(5));
        let response = host.take_response::<ProduceRequest>(waiting, version).unwrap();
        assert_eq!(produced(&response).0, ErrorCode::REQUEST_TIMED_OUT.0);
    }
    for (shard, job) in hanging {
        host.handle_at(shard, ShardInput::JobDone(job.run()));
    }
    let last = send(&mut host, ORDERS);
    host.run_jobs();
    let response = host.take_response::<ProduceRequest>(last, version).unwrap();
    assert_eq!((produced(&response), failed_dirs(&host).len()), ((0, 7), 0));
}

#[test]
fn describe_log_dirs_returns_sizes_of_requested_partitions() {
    let mut host = with_two_dirs();
    let records = batch(host.now, &["a"]);
    host.call(&produce(1, records.clone()));
    host.restart();
    let requested = DescribableLogDirTopic { topic: ORDERS.name.to_owned(), partitions: vec![0, 7] };
    let response = host.call(&DescribeLogDirsRequest { topics: Some(vec![requested]) });
    assert_eq!(response.error_code, 0);
    let sizes = response.results.iter().map(|dir| {
        let partitions = dir.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|p| (p.partition_index, p.partition_size, p.offset_lag)).collect::<Vec<_>>()
    });
    let size = i64::try_from(records.len()).unwrap();
    assert_eq!(sizes.collect::<Vec<_>>(), [vec![(0, size, 0)], vec![]], "even before the log is used");
    assert!(response.results.iter().all(|dir| dir.total_bytes > 0 && dir.usable_bytes > 0));
}

#[test]
fn stop_waits_for_results_of_in_flight_syncs() {
    let mut host = setup::broker();
    host.send(9, &produce(-1, batch(host.now, &["a"]))).pending();
    let flush = std::mem::take(&mut host.jobs);
    assert!(matches!(flush[..], [(_, Job::Commit { .. })]));
    host.handle_all(|| ShardInput::Stop);
    host.run_jobs();
    assert!(!host.has_stopped(), "the sync in flight may still fail");
    fail(&host, Operation::Sync);
    for (shard, job) in flush {
        host.handle_at(shard, ShardInput::JobDone(job.run()));
    }
    assert!(host.has_stopped());
    assert_eq!(failed_dirs(&host), [0], "its directory gets no clean shutdown");
}

/// Seed 105 with three nodes.
#[test]
fn failed_topic_deletion_takes_directory_offline() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    fail(&host, Operation::Rename);
    host.publish(&[metadata::delete(ORDERS)]);
    assert_eq!(failed_dirs(&host), [0], "a new topic of this name would find its directory");
}

/// Otherwise deleted records would reappear after a clean stop.
#[test]
fn slow_stop_keeps_last_checkpoints() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    let reports = |host: &BrokerHost| {
        host.to_node.iter().filter(|input| matches!(input, NodeMessage::Checkpoints { .. })).count()
    };
    host.handle_all(|| ShardInput::Stop);
    let last = reports(&host);
    host.advance(std::time::Duration::from_secs(60));
    assert_eq!(reports(&host), last, "closed logs are not reported");
    assert!(host.poll_deadline() > host.now.mono, "the shard spins on an expired deadline");
}

#[test]
fn topic_created_during_stop_accepts_no_record() {
    let mut host = setup::broker();
    host.publish(&[metadata::delete(ORDERS)]);
    host.handle_all(|| ShardInput::Stop);
    host.publish(&metadata::create(metadata::Topic { id: TopicId(Uuid::from_u128(77)), ..ORDERS }));
    host.run_jobs();
    let response = host.send(9, &produce(1, batch(host.now, &["a"]))).response();
    assert_ne!(response.responses[0].partition_responses[0].error_code, 0, "nothing would flush the log");
}

#[test]
fn topic_deleted_during_stop_keeps_checkpoints_of_others() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.handle_all(|| ShardInput::Stop);
    let brief = metadata::Topic { name: "brief", id: TopicId(Uuid::from_u128(77)), ..ORDERS };
    host.publish(&metadata::create(brief));
    host.publish(&[metadata::delete(brief)]);
    let reports = host.to_node.iter().filter_map(|input| match input {
        NodeMessage::Checkpoints { shard, entries } => Some((*shard, entries)),
        _ => None,
    });
    // Keep the last report of each shard.
    let last: std::collections::BTreeMap<_, _> = reports.collect();
    let mut last = last.into_values().flatten();
    let entry = last.find(|entry| &*entry.topic == "orders" && entry.partition == 0).unwrap();
    assert_eq!((entry.recovery_point, entry.high_watermark), (Offset(1), Offset(1)));
}

#[test]
fn failure_to_close_log_makes_stop_unclean() {
    for operation in [Operation::Sync, Operation::SyncDir] {
        let mut host = setup::broker();
        host.call(&produce(1, batch(host.now, &["a"])));
        fail(&host, operation);
        assert!(!host.stop(), "{operation:?}");
    }
}

#[test]
fn corrupt_batch_of_only_replica_leaves_the_rest_usable() {
    let mut host = setup::broker();
    (0..3).for_each(|_| _ = host.call(&produce(1, batch(host.now, &["a"]))));
    host.disk.corrupt(Path::new("/data/orders-0/00000000000000000000.log"), |bytes| bytes[80] ^= 0xff);
    host.crash(CrashMode::ProcessKill);
    for end in [3, 4] {
        assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (0, end));
        let errors = [0, 1, 2].map(|offset| fetched(&host.call(&fetch(offset, 0, 1))).error_code);
        assert_eq!(errors, [0, ErrorCode::CORRUPT_MESSAGE.0, 0]);
        host.restart();
    }
}

#[test]
fn full_disk_is_freed_at_once_when_retention_is_lowered() {
    for (key, value) in [("retention.ms", "1"), ("retention.bytes", "10000")] {
        let mut host = with_reserve("50000");
        host.disk.set_capacity(1_500_000);
        let value_of_record = "x".repeat(10_000);
        let error =
            |host: &mut BrokerHost| produced(&host.call(&produce(1, batch(host.now, &[&value_of_record])))).0;
        while error(&mut host) == 0 {}
        host.publish(&[metadata::topic_config("orders", "retention.bytes", Some("400000"))]);
        for _ in 0..3 {
            host.advance(std::time::Duration::from_secs(3));
            host.run_until_idle();
        }
        assert_eq!(error(&mut host), STORAGE_ERROR, "the only segment has records that must stay");
        host.publish(&[metadata::topic_config("orders", key, Some(value))]);
        for _ in 0..3 {
            host.advance(std::time::Duration::from_secs(1));
            host.run_until_idle();
        }
        assert_eq!(error(&mut host), 0, "{key}");
    }
}

/// An operator's usual remedy is to delete the topic and create it again.
#[test]
fn topic_with_corrupt_log_can_be_recreated() {
    let mut host = setup::broker();
    for _ in 0..2 {
        for _ in 0..2 {
            host.send(9, &produce(-1, batch(host.now, &["a"]))).pending();
            host.run_jobs();
        }
        host.advance(std::time::Duration::from_secs(60));
        host.crash(CrashMode::ProcessKill);
    }
    host.call(&produce(1, batch(host.now, &["b"])));
    host.disk.corrupt(Path::new("/data/orders-0/00000000000000000000.log"), |bytes| bytes[80] ^= 0xff);
    host.crash(CrashMode::ProcessKill);
    host.publish(&[metadata::delete(ORDERS)]);
    let id = ottla_protocol::types::TopicId(ottla_protocol::types::Uuid::from_u128(77));
    let again = metadata::Topic { id, ..ORDERS };
    host.publish(&metadata::create(again));
    assert_eq!(produced(&host.call(&produce_to(again, 0, 1, batch(host.now, &["c"])))), (0, 0));
}

#[test]
fn open_files_stay_within_budget() {
    let wide = metadata::Topic { partitions: 100, ..ORDERS };
    let mut host = setup::start(Options { topics: vec![wide], files_max: 8, ..Options::default() });
    host.run_until_idle();
    let budget = 8;
    for round in 0..3 {
        for index in 0..100 {
            let response = host.call(&produce_to(wide, index, 1, batch(host.now, &["a"])));
            assert_eq!(produced(&response), (0, round));
            host.now.mono = host.now.mono + std::time::Duration::from_millis(1);
            assert!(host.disk.open_files() <= budget, "{} files are open", host.disk.open_files());
        }
    }
    let all: Vec<_> = (0..100).map(|index| (index, 0)).collect();
    let mut request = fetch_from(wide, &all, 0, 1);
    request.max_bytes = i32::MAX;
    let response = host.send(12, &request).response();
    assert!(
        response.responses[0]
            .partitions
            .iter()
            .all(|p| p.high_watermark == 3 && !p.records.as_ref().unwrap().is_empty())
    );
    host.restart();
    assert!(host.disk.open_files() <= budget);
}

fn flushes(host: &BrokerHost) -> usize {
    host.jobs.iter().filter(|(_, job)| job.is_waited_for()).count()
}

#[test]
fn write_that_reaches_flush_messages_is_acknowledged_after_its_sync() {
    for acks in [1, -1] {
        let mut host = setup::with_configs(&[("flush.messages", "3"), ("ack.durability", "replicated")]);
        host.call(&produce(acks, batch(host.now, &["a", "b"])));
        assert_eq!(flushes(&host), 0);
        host.send(9, &produce(acks, batch(host.now, &["c"]))).pending();
        assert_eq!((flushes(&host), host.responses.len()), (1, 0));
        host.run_jobs();
        assert_eq!(host.responses.len(), 1);
        host.call(&produce(acks, batch(host.now, &["d", "e"])));
        assert_eq!(flushes(&host), 0, "the sync that has ended counts");
    }
}

/// Kafka ignores `flush.ms` unless `log.flush.scheduler.interval.ms` is set too.
#[test]
fn no_record_stays_unsynced_for_longer_than_flush_ms() {
    let second = std::time::Duration::from_secs(1);
    let mut host = setup::with_configs(&[("flush.ms", "5000")]);
    for _ in 0..2 {
        assert_eq!(flushes(&host), 0);
        host.call(&produce(1, batch(host.now, &["a"])));
        host.advance(second * 3);
    }
    assert_eq!(flushes(&host), 1);
    host.run_jobs();
    host.advance(second * 20);
    assert_eq!(flushes(&host), 0, "there is nothing new");
    host.call(&produce(1, batch(host.now, &["b"])));
    host.publish(&[metadata::topic_config("orders", "flush.ms", Some("0"))]);
    host.advance(std::time::Duration::ZERO);
    assert_eq!(flushes(&host), 1, "a lower value applies to records that are already written");
    assert!(host.poll_deadline() > host.now.mono, "the shard is idle while the sync runs");
}

#[test]
fn too_many_open_files_rejects_write_and_takes_nothing_offline() {
    let mut host = setup::broker();
    let too_many =
        Fault { operation: Some(Operation::Open), after: 0, count: 1, kind: FaultKind::TooManyFiles };
    host.disk.inject(too_many);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["a"])))), (STORAGE_ERROR, -1));
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["a"])))), (0, 0));
    host.restart();
    host.disk.inject(too_many);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (STORAGE_ERROR, -1));
    // The backoff after a failed log job.
    host.advance(std::time::Duration::from_millis(100));
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (0, 1));
    host.advance(std::time::Duration::from_secs(60));
    assert!(failed_dirs(&host).is_empty());
}

#[test]
fn disk_failure_while_opening_log_takes_directory_offline() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.restart();
    fail(&host, Operation::Read);
    fail(&host, Operation::List);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (STORAGE_ERROR, -1));
    host.advance(std::time::Duration::from_secs(60));
    assert_eq!(failed_dirs(&host), [0]);
}

#[test]
fn directory_failure_during_produce_fails_its_earlier_partitions() {
    let mut host = setup::broker();
    let records = batch(host.now, &["a"]);
    host.call(&produce_to(ORDERS, 0, 1, records.clone()));
    host.call(&produce_to(ORDERS, 1, 1, records.clone()));
    host.run_jobs();
    let mut request = produce_to(ORDERS, 0, -1, records);
    let mut other = request.topic_data[0].partition_data[0].clone();
    other.index = 1;
    request.topic_data[0].partition_data.push(other);
    host.disk.inject(Fault {
        operation: Some(Operation::Write),
        after: 1,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    let response = match host.send(9, &request) {
        Outcome::Response(response) => response,
        outcome => {
            let id = outcome.pending();
            host.run_jobs();
            host.take_response::<ProduceRequest>(id, 9).unwrap()
        }
    };
    let errors: Vec<_> = response.responses[0].partition_responses.iter().map(|p| p.error_code).collect();
    assert_eq!(errors, [STORAGE_ERROR, STORAGE_ERROR], "neither is on the disk, and neither can be read");
}

#[test]
fn rolled_segment_is_synced_without_waiting_request() {
    let mut host = setup::with_configs(&[("segment.bytes", "1048576")]);
    let large = "x".repeat(600_000);
    host.call(&produce(1, batch(host.now, &[&large])));
    assert_eq!(flushes(&host), 0);
    host.call(&produce(1, batch(host.now, &[&large])));
    assert_eq!(flushes(&host), 1, "the log has rolled");
    host.run_jobs();
    host.call(&produce(1, batch(host.now, &["a"])));
    assert_eq!(flushes(&host), 0);
}

/// Otherwise a broker that is killed repeatedly has more to recover at each start, and eventually makes no
/// progress.
#[test]
fn recovery_point_advances_soon_after_recovery() {
    let mut host = setup::with_configs(&[("segment.bytes", "1048576")]);
    let large = "x".repeat(600_000);
    for _ in 0..3 {
        host.call(&produce(1, batch(host.now, &[&large])));
    }
    host.crash(CrashMode::ProcessKill);
    host.to_node.clear();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.run_jobs();
    host.advance(std::time::Duration::from_secs(1));
    let synced = host.to_node.iter().filter_map(|input| match input {
        NodeMessage::Checkpoints { entries, .. } => entries.iter().map(|entry| entry.recovery_point.0).max(),
        _ => None,
    });
    assert_eq!(synced.max(), Some(4));
}

#[test]
fn unsent_responses_and_queued_flushes_keep_no_more_files_open_than_budget() {
    let wide = metadata::Topic { partitions: 100, ..ORDERS };
    let mut host = setup::start(Options { topics: vec![wide], files_max: 16, ..Options::default() });
    host.run_until_idle();
    for index in 0..100 {
        host.send(9, &produce_to(wide, index, -1, batch(host.now, &["a"]))).pending();
    }
    assert!(host.disk.open_files() <= 16, "{} files are open", host.disk.open_files());
    host.run_jobs();

    let all: Vec<_> = (0..100).map(|index| (index, 0)).collect();
    let waiting = host.send(12, &fetch_from(wide, &all, 100, i32::MAX)).pending();
    host.advance(std::time::Duration::from_millis(100));
    assert!(host.disk.open_files() <= 16, "{} files are open", host.disk.open_files());
    let response = host.take_response::<FetchRequest>(waiting, 12).unwrap();
    let expected = fetched(&host.send(12, &fetch(0, 0, 1)).response()).records.clone();
    assert!(response.responses[0].partitions.iter().all(|it| it.error_code == 0 && it.records == expected));
}

#[test]
fn directory_sync_without_file_descriptor_takes_nothing_offline() {
    let mut host = setup::broker();
    let waiting = host.send(9, &produce(-1, batch(host.now, &["a"]))).pending();
    let kind = FaultKind::TooManyFiles;
    host.disk.inject(Fault { operation: Some(Operation::SyncDir), after: 0, count: 1, kind });
    host.run_jobs();
    assert_eq!(failed_dirs(&host), [0; 0]);
    host.advance(std::time::Duration::from_millis(100));
    host.run_jobs();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(waiting, 9).unwrap()), (0, 0));
}

#[test]
fn stalled_directory_rejects_records_without_any_io_until_it_recovers() {
    let mut host = with_two_dirs();
    host.run_until_idle();
    host.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: true });
    let operations = host.disk.operations();
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["a"])))), (STORAGE_ERROR, -1));
    assert_eq!(host.disk.operations(), operations);
    assert_eq!(produced(&host.call(&produce_to(PAYMENTS, 0, 1, batch(host.now, &["a"])))), (0, 0));
    host.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: false });
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["a"])))), (0, 0));
    assert!(failed_dirs(&host).is_empty());
}

#[test]
fn hanging_coordinator_syncs_do_not_delay_other_directory() {
    let hanging = metadata::Topic { partitions: 9, ..metadata::SHARE_STATES };
    let healthy = metadata::Topic { log_dir: 1, ..metadata::OFFSETS };
    let mut host =
        setup::start(Options { topics: vec![ORDERS, hanging, healthy], log_dirs: 2, ..Options::default() });
    host.run_until_idle();
    for partition in 0..9 {
        let mut request = produce_to(hanging, partition, -1, batch(host.now, &["a"]));
        request.timeout_ms = 60_000;
        host.send_as("__admin_client", 9, &request).pending();
    }
    let hung = std::mem::take(&mut host.jobs);
    assert_eq!(hung.len(), usize::from(setup::shard_count()), "one commit per shard");
    host.call_deferred(&super::groups::commit(&[(ORDERS.name, ORDERS.id, &[0])], 1));
}
