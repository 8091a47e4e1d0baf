//! Requests for a partition while a job opens or repairs its log. The host panics if a shard syncs.

use std::path::Path;
use std::time::Duration;

use ottla_broker::message::{NodeMessage, StopOutcome};
use ottla_broker::request::RequestId;
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{self, ORDERS, ORDERS_AGAIN, PAYMENTS, Topic};
use ottla_broker::testkit::requests::{
    TOPIC, batch, fetch, fetched, fetched_bytes, idempotent, list_offsets, produce, produce_to, produced,
};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};
use ottla_storage::io::{Disk, Operation};

use crate::data_plane::setup;

const STORAGE_ERROR: i16 = ErrorCode::KAFKA_STORAGE_ERROR.0;

/// Returns a broker that was killed with one flushed record in `orders-0`, and has opened no log since.
fn after_kill() -> BrokerHost {
    let mut host = setup::broker();
    host.call_deferred(&produce(-1, batch(host.now, &["a"])));
    // A torn write, whose removal needs a sync.
    host.disk.corrupt(Path::new("/data/orders-0/00000000000000000000.log"), |bytes| bytes.extend([7; 20]));
    host.crash(CrashMode::ProcessKill);
    host.queues_log_jobs = true;
    host
}

/// Returns a restarted broker whose `orders-0` has three segments of one record each. The first two have lost
/// their offset indexes.
fn without_indexes() -> BrokerHost {
    let mut host = setup::with_configs(&[("segment.ms", "1000"), ("retention.ms", "60000")]);
    for value in ["a", "b", "c"] {
        host.call(&produce(1, batch(host.now, &[value])));
        host.advance(Duration::from_secs(2));
    }
    host.run_until_idle();
    host.restart();
    host.run_until_idle();
    for offset in [0, 1] {
        assert!(host.disk.remove_file(Path::new(&format!("/data/orders-0/{offset:020}.index"))).unwrap());
    }
    host.queues_log_jobs = true;
    host
}

fn log_job_count(host: &BrokerHost) -> usize {
    host.jobs.iter().filter(|(_, job)| matches!(job, Job::Log { .. })).count()
}

fn take_produced(host: &mut BrokerHost, id: RequestId) -> Option<(i16, i64)> {
    host.take_response::<ProduceRequest>(id, 9).as_ref().map(produced)
}

fn take_listed(host: &mut BrokerHost, id: RequestId) -> Option<(i16, i64)> {
    let response = host.take_response::<ListOffsetsRequest>(id, 9)?;
    Some((response.topics[0].partitions[0].error_code, response.topics[0].partitions[0].offset))
}

#[test]
fn requests_wait_for_recovery_while_other_partitions_are_served() {
    let mut host = after_kill();
    let fetching = host.send(12, &fetch(0, 0, 1)).pending();
    host.connect();
    let listing = host.send(9, &list_offsets(0, -1)).pending();
    assert_eq!(log_job_count(&host), 1);
    host.publish(&metadata::create(PAYMENTS));
    assert_eq!(produced(&host.call(&produce_to(PAYMENTS, 0, 1, batch(host.now, &["x"])))), (0, 0));
    host.run_jobs();
    let response = host.take_response::<FetchRequest>(fetching, 12).unwrap();
    assert_eq!(fetched_bytes(&response), batch(host.now, &["a"]).len());
    assert_eq!(take_listed(&mut host, listing), Some((0, 1)));
}

#[test]
fn batches_that_wait_for_recovery_are_appended_in_order() {
    let mut host = after_kill();
    let requests = [0, 1, 2]
        .map(|sequence| host.send(9, &produce(1, idempotent(host.now, 7, 0, sequence, &["b"]))).pending());
    assert_eq!(host.jobs.len(), 1);
    host.run_jobs_once();
    assert_eq!(requests.map(|id| take_produced(&mut host, id)), [1, 2, 3].map(|offset| Some((0, offset))));
}

#[test]
fn first_roll_after_crash_waits_for_sync_in_job() {
    let mut host = setup::with_configs(&[("segment.ms", "1000")]);
    host.call_deferred(&produce(-1, batch(host.now, &["a"])));
    host.advance(Duration::from_secs(6));
    host.crash(CrashMode::ProcessKill);
    host.run_until_idle();
    host.queues_log_jobs = true;
    let rolling = host.send(9, &produce(1, batch(host.now, &["b"]))).pending();
    assert_eq!(log_job_count(&host), 1);
    host.run_jobs();
    assert_eq!(take_produced(&mut host, rolling), Some((0, 1)));
    assert!(host.disk.exists(Path::new("/data/orders-0/00000000000000000001.log")).unwrap());
}

#[test]
fn index_rebuild_runs_as_job_and_acknowledges_nothing_unflushed() {
    let mut host = without_indexes();
    let producing = host.send(9, &produce(-1, batch(host.now, &["d"]))).pending();
    let flush = std::mem::take(&mut host.jobs);
    host.connect();
    let fetching = host.send(12, &fetch(0, 0, 1)).pending();
    let rebuild = std::mem::replace(&mut host.jobs, flush);
    assert!(matches!(rebuild[..], [(_, Job::Log { .. })]));
    // A change of the partition makes the shard check its waiting requests.
    host.publish(&[metadata::topic_config(TOPIC, "max.message.bytes", Some("5000"))]);
    assert_eq!(take_produced(&mut host, producing), None);
    host.run_jobs();
    host.jobs = rebuild;
    host.run_jobs();
    assert_eq!(take_produced(&mut host, producing), Some((0, 3)));
    let response = host.take_response::<FetchRequest>(fetching, 12).unwrap();
    assert_eq!(fetched_bytes(&response), batch(host.now, &["a"]).len());
}

#[test]
fn retention_continues_after_each_rebuilt_index() {
    let mut host = without_indexes();
    host.advance(Duration::from_secs(301));
    assert_eq!(log_job_count(&host), 1);
    host.run_jobs();
    assert_eq!(host.call(&list_offsets(0, -2)).topics[0].partitions[0].offset, 3);
}

#[test]
fn failed_job_fails_its_waiting_requests_once_and_is_retried_later() {
    let mut host = after_kill();
    let fetching = host.send(12, &fetch(0, 500, 1)).pending();
    let kind = FaultKind::TooManyFiles;
    host.disk.inject(Fault { operation: Some(Operation::Open), after: 0, count: 1, kind });
    host.run_jobs_once();
    assert_eq!(fetched(&host.take_response::<FetchRequest>(fetching, 12).unwrap()).error_code, STORAGE_ERROR);
    assert_eq!(log_job_count(&host), 0);
    host.advance(Duration::from_millis(100));
    host.run_jobs();
    assert_eq!(fetched(&host.call(&fetch(0, 0, 1))).high_watermark, 1);
}

#[test]
fn requests_do_not_wait_for_job_that_hangs() {
    let mut host = after_kill();
    let listing = host.send(9, &list_offsets(0, -1)).pending();
    host.advance(Duration::from_secs(20));
    assert_eq!(take_listed(&mut host, listing), Some((STORAGE_ERROR, -1)));
    host.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: true });
    assert_eq!(fetched(&host.call(&fetch(0, 500, 1))).error_code, STORAGE_ERROR);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))).0, STORAGE_ERROR);
}

#[test]
fn late_job_of_deleted_topic_does_not_touch_new_directory() {
    for mut host in [after_kill(), without_indexes()] {
        let fetching = host.send(12, &fetch(0, 500, 1)).pending();
        let late = std::mem::take(&mut host.jobs);
        assert!(matches!(late[..], [(_, Job::Log { .. })]));
        host.publish(&[metadata::delete(ORDERS)]);
        assert!(host.take_frame(fetching).is_some());
        host.publish(&metadata::create(ORDERS_AGAIN));
        host.call(&produce_to(ORDERS_AGAIN, 0, 1, batch(host.now, &["new"])));
        let operations = host.disk.operations();
        let done: Vec<_> = late.into_iter().map(|(shard, job)| (shard, job.run())).collect();
        assert_eq!(host.disk.operations(), operations);
        done.into_iter().for_each(|(shard, done)| host.handle_at(shard, ShardInput::JobDone(done)));
        assert_eq!(produced(&host.call(&produce_to(ORDERS_AGAIN, 0, 1, batch(host.now, &["b"])))), (0, 1));
    }
}

#[test]
fn stop_waits_for_job_and_closes_its_log_cleanly() {
    let mut host = without_indexes();
    host.send(12, &fetch(0, 0, 1)).pending();
    assert_eq!(log_job_count(&host), 1);
    assert!(host.stop());
    let entry = host.checkpoints().find(|entry| entry.partition == 0).unwrap();
    assert_eq!(entry.recovery_point.0, 3);
}

fn stop_outcome(host: &BrokerHost) -> Option<StopOutcome> {
    let outcomes = host.to_node.iter().filter_map(|message| match message {
        NodeMessage::ShardStopped { outcome, .. } => Some(*outcome),
        _ => None,
    });
    outcomes.max()
}

#[test]
fn stop_before_recovery_is_unclean_but_no_failure() {
    let mut host = after_kill();
    host.stop();
    assert_eq!(stop_outcome(&host), Some(StopOutcome::Unrecovered));
}

#[test]
fn stop_after_log_failed_to_open_is_unclean_but_no_failure() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.restart();
    let other = ottla_storage::partition_metadata::format(ORDERS_AGAIN.id).into_bytes();
    host.disk.corrupt(Path::new("/data/orders-0/partition.metadata"), |bytes| bytes.clone_from(&other));
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (STORAGE_ERROR, -1));
    host.stop();
    assert_eq!(stop_outcome(&host), Some(StopOutcome::Unrecovered));
}

#[test]
fn stop_just_after_disk_failed_in_recovery_is_a_failure() {
    let mut host = after_kill();
    host.send(12, &fetch(0, 500, 1)).pending();
    let kind = FaultKind::Io { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Read), after: 0, count: 1, kind });
    host.handle_all(|| ShardInput::Stop);
    host.run_jobs();
    assert!(!host.disk.has_faults());
    assert_eq!(stop_outcome(&host), Some(StopOutcome::Failed));
}

#[test]
fn unused_logs_are_opened_a_few_at_a_time() {
    let topics = vec![Topic { partitions: 100, ..ORDERS }];
    let mut host = setup::start(Options { topics, ..Options::default() });
    host.run_until_idle();
    host.restart();
    host.queues_log_jobs = true;
    (0..3).for_each(|_| host.advance(Duration::ZERO));
    assert_eq!(log_job_count(&host), 16 * usize::from(setup::shard_count()));
    assert!(host.poll_deadline() > host.now.mono, "no shard spins while its jobs run");
    host.run_until_idle();
    assert!(host.send(9, &list_offsets(99, -1)).is_response());
}

#[test]
fn describe_log_dirs_waits_for_logs_to_be_opened_a_few_at_a_time() {
    let topics = vec![Topic { partitions: 200, ..ORDERS }];
    let mut host = setup::start(Options { topics, ..Options::default() });
    host.call(&produce_to(ORDERS, 199, 1, batch(host.now, &["a"])));
    host.run_until_idle();
    host.restart();
    host.queues_log_jobs = true;
    let describing = host.send(4, &DescribeLogDirsRequest { topics: None }).pending();
    assert_eq!(log_job_count(&host), 0);
    host.run_until_idle();
    let response = host.take_response::<DescribeLogDirsRequest>(describing, 4).unwrap();
    assert!(response.results[0].topics[0].partitions[199].partition_size > 0);
}

#[test]
fn stop_flushes_other_logs_if_job_hangs_in_stalled_directory() {
    let mut host = without_indexes();
    host.send(12, &fetch(0, 0, 1)).pending();
    let hanging = std::mem::take(&mut host.jobs);
    host.handle_all(|| ShardInput::Stop);
    host.run_jobs();
    assert!(!host.has_stopped());
    host.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: true });
    host.run_jobs();
    assert!(host.has_stopped());
    assert_eq!(stop_outcome(&host), Some(StopOutcome::Failed));
    drop(hanging);
}

#[test]
fn unreadable_segment_in_rebuild_leaves_only_replica_online() {
    let mut host = without_indexes();
    host.send(12, &fetch(0, 0, 1)).pending();
    let kind = FaultKind::Io { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Read), after: 0, count: 1, kind });
    host.run_jobs_once();
    assert!(!host.disk.has_faults());
    assert!(!host.to_node.iter().any(|it| matches!(it, NodeMessage::LogDirFailed { .. })));
}

#[test]
fn many_batches_that_waited_for_recovery_are_validated_by_jobs() {
    let mut host = after_kill();
    let records = batch(host.now, &[&"v".repeat(1_000_000)]);
    let requests: Vec<_> = (0..70).map(|_| host.send(9, &produce(1, records.clone())).pending()).collect();
    host.run_jobs_once();
    assert!(host.jobs.iter().any(|(_, job)| matches!(job, Job::Validate(_))));
    host.run_jobs();
    assert_eq!(take_produced(&mut host, requests[69]), Some((0, 70)));
}
