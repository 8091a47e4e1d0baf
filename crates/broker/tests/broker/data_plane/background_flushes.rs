//! The flushes of busy logs that no request requires (docs/design/durability.md#steady-latency).

use std::path::Path;
use std::time::Duration;

use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{ORDERS, Topic, broker_config};
use ottla_broker::testkit::requests::{batch, fetch, fetched, list_offsets, produce_to, produced};
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use crate::data_plane::setup;

/// Size of a record in bytes.
const RECORD_SIZE: usize = 512 << 10;
/// Number of records below the shortest interval between two flushes, and above the longest.
const FEW: usize = 7;
const MANY: usize = 17;
const LATEST: i64 = -1;

fn start(topic: Topic) -> BrokerHost {
    setup::start(Options { topics: vec![topic], ..Options::default() })
}

/// Writes records with `acks=1`, and runs no job. Each must be acknowledged.
fn write(host: &mut BrokerHost, topic: Topic, partition: i32, count: usize) {
    let records = batch(host.now, &[&"a".repeat(RECORD_SIZE)]);
    for _ in 0..count {
        let response = match host.send(9, &produce_to(topic, partition, 1, records.clone())) {
            Outcome::Pending(id) => {
                host.drain();
                host.take_response::<ProduceRequest>(id, 9).expect("the response waits for no job")
            }
            outcome => outcome.response(),
        };
        assert_eq!(produced(&response).0, 0);
    }
}

fn flush_count(host: &BrokerHost) -> usize {
    host.jobs.iter().filter(|(_, job)| matches!(job, Job::Flush { .. })).count()
}

#[test]
fn busy_log_is_flushed_every_few_megabytes() {
    let mut host = start(ORDERS);
    write(&mut host, ORDERS, 0, FEW);
    assert_eq!(flush_count(&host), 0);

    write(&mut host, ORDERS, 0, 2 * MANY);
    assert_eq!(flush_count(&host), 1, "a log has one flush in flight, and appends do not wait for it");

    // The end of that flush starts the one that has become due meanwhile.
    host.run_until_idle();
    host.crash(CrashMode::LoseUnsynced);
    let response = host.call(&list_offsets(0, LATEST));
    assert_eq!(response.topics[0].partitions[0].offset, (FEW + 2 * MANY) as i64);
}

#[test]
fn directory_has_at_most_eight_background_flushes() {
    let topic = Topic { partitions: 10, ..ORDERS };
    let mut host = start(topic);
    for partition in 0..topic.partitions {
        write(&mut host, topic, partition, MANY);
    }
    assert_eq!(flush_count(&host), 8);

    host.run_until_idle();
    write(&mut host, topic, 9, 1);
    assert_eq!(flush_count(&host), 1, "the next append starts the postponed flush");
}

#[test]
fn failed_background_flush_is_not_followed_by_acknowledgment() {
    let mut host = start(ORDERS);
    write(&mut host, ORDERS, 0, MANY);
    let kind = FaultKind::Io { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Sync), after: 0, count: 1, kind });
    host.run_until_idle();

    let response = host.call(&produce_to(ORDERS, 0, -1, batch(host.now, &["a"])));
    assert_ne!(produced(&response).0, 0);
}

/// Returns the error code of a Fetch from offset 1. At most one round of jobs runs meanwhile.
fn fetch_error(host: &mut BrokerHost) -> i16 {
    let response = match host.send(12, &fetch(1, 0, 1)) {
        Outcome::Pending(id) => {
            host.run_jobs_once();
            host.take_response::<FetchRequest>(id, 12).expect("a response after the read")
        }
        outcome => outcome.response(),
    };
    fetched(&response).error_code
}

#[test]
fn repair_takes_log_between_two_background_flushes() {
    let mut host = start(ORDERS);
    write(&mut host, ORDERS, 0, 3);
    host.restart();
    let segment = Path::new("/data/orders-0/00000000000000000000.log");
    host.disk.corrupt(segment, |bytes| bytes[RECORD_SIZE * 3 / 2] ^= 1);
    host.disk.evict();
    assert_ne!(fetch_error(&mut host), 0);
    host.advance(Duration::from_secs(61));
    host.run_until_idle();

    write(&mut host, ORDERS, 0, MANY);
    host.publish(&[broker_config("ottla.skip.corrupt.ranges", Some("orders-0@1"))]);

    // The repair's timer always finds a flush in flight, and the next flush is due when that one ends.
    for _ in 0..2 {
        write(&mut host, ORDERS, 0, MANY);
        assert_eq!(flush_count(&host), 1);
        host.advance(Duration::from_secs(10));
        host.run_jobs_once();
    }
    assert_eq!(fetch_error(&mut host), 0);
}
