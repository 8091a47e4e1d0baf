//! Crashes in every state of a transaction. Acknowledged results survive, and the others are atomic.

use std::path::Path;

use ottla_broker::message::{NodeMessage, StopOutcome};
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{ORDERS, PAYMENTS, TRANSACTIONS, Topic, feature};
use ottla_broker::testkit::requests::{batch, fetch_from, fetched, produce_to, produced};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use super::producer::{
    Producer, TRANSACTIONAL_ID, broker, call, committed, committed_of, end_offsets, run_briefly,
};

const CRASH_MODES: [CrashMode; 3] = [CrashMode::LoseUnsynced, CrashMode::ProcessKill, CrashMode::KeepPrefix];

/// Runs at most `steps` jobs, one at a time, in the order in which they were queued.
fn run_jobs(host: &mut BrokerHost, steps: usize) {
    for _ in 0..steps {
        if host.jobs.is_empty() {
            host.handle_all(|| ShardInput::Tick);
        }
        if host.jobs.is_empty() {
            return;
        }
        let (shard, job) = host.jobs.remove(0);
        host.handle_at(shard, ShardInput::JobDone(job.run()));
    }
}

/// Initializes the same transactional id again, which ends its previous transaction.
fn reinitialize(host: &mut BrokerHost, level: i16) -> Producer {
    run_briefly(host);
    let producer = Producer::named(host, level, TRANSACTIONAL_ID);
    for index in [0, 1] {
        let (high_watermark, last_stable_offset) = end_offsets(host, index);
        assert_eq!(high_watermark, last_stable_offset, "nothing is open");
    }
    producer
}

#[test]
fn transaction_open_at_crash_is_aborted() {
    for level in [0, 2] {
        for crash_mode in CRASH_MODES {
            let mut host = broker(level);
            let mut producer = Producer::new(&mut host, level);
            producer.send(&mut host, 0, &["a"]);
            producer.commit(&mut host);
            producer.send(&mut host, 0, &["b"]);
            host.crash(crash_mode);
            let mut next = reinitialize(&mut host, level);
            assert_eq!(committed(&mut host), ["a"], "level {level}, {crash_mode:?}");
            let late = producer.send(&mut host, 0, &["c"]).0;
            assert_eq!(late, ErrorCode::INVALID_PRODUCER_EPOCH.0, "the one from before is fenced");
            next.send(&mut host, 0, &["d"]);
            next.commit(&mut host);
            assert_eq!(committed(&mut host), ["a", "d"]);
        }
    }
}

#[test]
fn acknowledged_end_txn_survives_crash_at_every_step() {
    for level in [0, 2] {
        for crash_mode in CRASH_MODES {
            for is_commit in [true, false] {
                for steps in 0..12 {
                    let mut host = broker(level);
                    let mut producer = Producer::new(&mut host, level);
                    producer.send(&mut host, 0, &["a"]);
                    producer.send(&mut host, 1, &["b"]);
                    let (version, request) = producer.end_request(is_commit);
                    let end = host.send(version, &request).pending();
                    run_jobs(&mut host, steps);
                    let response = host.take_response::<super::end_txn::EndTxn>(end, version);
                    host.crash(crash_mode);
                    reinitialize(&mut host, level);
                    let seen = (committed(&mut host), committed_of(&mut host, 1));
                    let all = (vec!["a".to_owned()], vec!["b".to_owned()]);
                    let what = format!("level {level}, {crash_mode:?}, commit {is_commit}, {steps} steps");
                    match response {
                        Some(response) => {
                            assert_eq!(response.error_code, 0, "{what}");
                            assert_eq!(seen, if is_commit { all } else { Default::default() }, "{what}");
                        }
                        None => assert!(
                            seen == Default::default() || (is_commit && seen == all),
                            "{what}: all or nothing, not {seen:?}"
                        ),
                    }
                }
            }
        }
    }
}

#[test]
fn end_txn_is_acknowledged_before_markers_are_synced() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    let (version, request) = producer.end_request(true);
    let end = host.send(version, &request).pending();
    run_jobs(&mut host, 1);
    assert!(host.take_response::<super::end_txn::EndTxn>(end, version).is_some());
    host.crash(CrashMode::LoseUnsynced);
    run_briefly(&mut host);
    assert_eq!(committed(&mut host), ["a"], "the coordinator goes on where it was");
}

#[test]
fn coordinator_syncs_loaded_state_before_acting_on_it() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    let (version, request) = producer.end_request(true);
    host.send(version, &request).pending();
    // The commit is written but not synced. It survives the kill in the page cache.
    host.crash(CrashMode::ProcessKill);
    host.handle_all(|| ShardInput::Tick);
    assert_eq!(end_offsets_now(&mut host), (1, 0), "no marker is written for it");
    run_briefly(&mut host);
    assert_eq!(committed(&mut host), ["a"]);
}

/// Returns the high watermark and the last stable offset of `orders-0`, without running jobs.
fn end_offsets_now(host: &mut BrokerHost) -> (i64, i64) {
    let response = host.send(12, &fetch_from(ORDERS, &[(0, 0)], 0, 1)).response();
    let partition = fetched(&response);
    (partition.high_watermark, partition.last_stable_offset)
}

#[test]
fn transaction_continues_after_clean_restart() {
    for level in [0, 2] {
        let mut host = broker(level);
        let mut producer = Producer::new(&mut host, level);
        producer.send(&mut host, 0, &["a"]);
        host.restart();
        run_briefly(&mut host);
        let request = producer.produce(&host, ORDERS, 0, &["b"]);
        assert_eq!(produced(&call(&mut host, producer.produce_version(), &request)), (0, 1));
        producer.commit(&mut host);
        assert_eq!(committed(&mut host), ["a", "b"], "level {level}");
    }
}

/// A stop completes the writes that wait for verification, and so may find that a disk has failed.
#[test]
fn stop_waits_for_log_job_even_if_it_finds_another_directory_failed() {
    let topics = vec![Topic { log_dir: 1, ..ORDERS }, PAYMENTS, TRANSACTIONS];
    let mut host = BrokerHost::start(Options { topics, log_dirs: 2, ..Options::default() });
    host.publish(&[feature("transaction.version", 2)]);

    // The recovery of `payments`, in the first directory, stays in flight.
    host.connect();
    host.call_deferred(&produce_to(PAYMENTS, 0, -1, batch(host.now, &["a"])));
    host.disk.corrupt(Path::new("/data/payments-0/00000000000000000000.log"), |bytes| bytes.extend([7; 20]));
    host.crash(CrashMode::ProcessKill);
    host.queues_log_jobs = true;
    host.connect();
    host.send(12, &fetch_from(PAYMENTS, &[(0, 0)], 0, 1)).pending();
    let is_recovery =
        |job: &Job| matches!(job, Job::Log { partition, .. } if partition.topic_id == PAYMENTS.id);
    let recovery: Vec<_> = host.jobs.extract_if(.., |(_, job)| is_recovery(job)).collect();
    assert_eq!(recovery.len(), 1);
    host.queues_log_jobs = false;
    run_briefly(&mut host);

    // The first write adds `orders-0` to the transaction. The second one has a batch for that partition too,
    // but waits until `orders-1` is added.
    host.connect();
    let mut producer = Producer::new(&mut host, 2);
    let first = ProduceRequest { acks: 1, ..producer.produce(&host, ORDERS, 0, &["a"]) };
    producer.advance(0, 1);
    let mut second = producer.produce(&host, ORDERS, 0, &["b"]);
    let more = producer.produce(&host, ORDERS, 1, &["c"]).topic_data.remove(0).partition_data;
    second.topic_data[0].partition_data.extend(more);
    let first = host.send(12, &first).pending();
    host.send(12, &second).pending();
    while host.take_frame(first).is_none() {
        assert!(!host.jobs.is_empty());
        host.run_jobs_once();
    }

    let kind = FaultKind::Io { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
    host.handle_all(|| ShardInput::Stop);
    assert!(host.to_node.iter().any(|message| matches!(message, NodeMessage::LogDirFailed { log_dir: 1 })));

    host.jobs.extend(recovery);
    host.run_jobs();
    let outcome = host.to_node.iter().find_map(|message| match message {
        NodeMessage::ShardStopped { outcome, .. } => Some(*outcome),
        _ => None,
    });
    assert_eq!(outcome, Some(StopOutcome::Clean));
}
