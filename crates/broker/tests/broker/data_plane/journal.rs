//! The journal: the number of syncs, power losses, trims and a full disk.

use std::path::Path;
use std::time::Duration;

use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{self, ORDERS, ORDERS_AGAIN, Topic};
use ottla_broker::testkit::requests::{batch, fetch_from, produce_to, produced};
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};
use ottla_storage::io::{Disk, Operation};
use ottla_storage::journal::JournalContents;

use crate::data_plane::setup;

fn start(topic: Topic) -> BrokerHost {
    setup::start(Options { topics: vec![topic], journal_file_bytes: 64 << 10, ..Options::default() })
}

/// Writes one record to every partition with one `acks=all` request, which must succeed.
fn write(host: &mut BrokerHost, topic: Topic) {
    let mut request = produce_to(topic, 0, -1, batch(host.now, &["a"]));
    let first = request.topic_data[0].partition_data.remove(0);
    for index in 0..topic.partitions {
        request.topic_data[0].partition_data.push(first.clone());
        request.topic_data[0].partition_data.last_mut().unwrap().index = index;
    }
    let response = host.call_deferred(&request);
    assert!(response.responses[0].partition_responses.iter().all(|it| it.error_code == 0), "{response:?}");
}

/// Returns the distinct log end offsets of the topic's partitions.
fn ends(host: &mut BrokerHost, topic: Topic) -> Vec<i64> {
    let offsets: Vec<_> = (0..topic.partitions).map(|index| (index, 0)).collect();
    let response = match host.send(12, &fetch_from(topic, &offsets, 0, 0)) {
        Outcome::Pending(id) => {
            host.run_until_idle();
            host.take_response::<FetchRequest>(id, 12).unwrap()
        }
        outcome => outcome.response(),
    };
    let mut ends: Vec<_> = response.responses[0].partitions.iter().map(|it| it.high_watermark).collect();
    ends.dedup();
    ends
}

fn journal(host: &BrokerHost) -> JournalContents {
    JournalContents::read(&host.disk, Path::new("/data")).unwrap()
}

/// The count includes the first write to each partition.
#[test]
fn sync_count_does_not_grow_with_partitions() {
    const REQUESTS: u64 = 5;
    let counts = [16, 64, 512].map(|partitions| {
        let topic = Topic { partitions, ..ORDERS };
        let mut host = setup::start(Options { topics: vec![topic], ..Options::default() });
        let before = host.disk.sync_count();
        (0..REQUESTS).for_each(|_| write(&mut host, topic));
        let count = host.disk.sync_count() - before;
        host.crash(CrashMode::LoseUnsynced);
        assert_eq!(ends(&mut host, topic), [REQUESTS as i64]);
        count
    });
    // Each shard syncs the log directory once. This host runs one job at a time, so shards share no sync.
    assert_eq!(counts, [u64::from(setup::shard_count()) * (REQUESTS + 1); 3]);
}

#[test]
fn acknowledged_records_survive_power_losses_between_trims() {
    let topic = Topic { partitions: 7, ..ORDERS };
    let modes = [CrashMode::LoseUnsynced, CrashMode::KeepSectors { size: 512 }, CrashMode::ProcessKill];
    let mut host = start(topic);
    let mut count = 0;
    for round in 0..12 {
        for _ in 0..round * 3 + 2 {
            write(&mut host, topic);
            count += 1;
        }
        host.advance(Duration::from_secs(round % 2 * 10));
        host.run_jobs();
        host.crash(modes[round as usize % modes.len()]);
        assert_eq!(ends(&mut host, topic), [count], "round {round}");
    }
}

#[test]
fn journal_of_earlier_process_is_removed_once_its_logs_are_open_or_deleted() {
    let mut host = start(ORDERS);
    write(&mut host, ORDERS);
    host.crash(CrashMode::LoseUnsynced);
    assert_eq!(journal(&host).files.len(), 1);
    host.run_until_idle();
    host.advance(Duration::from_secs(10));
    host.run_jobs();
    assert_eq!(journal(&host).files, []);
    host.disk.sync_dir(Path::new("/data")).unwrap();
    host.crash(CrashMode::LoseUnsynced);
    assert_eq!(ends(&mut host, ORDERS), [1]);
}

#[test]
fn records_of_deleted_topic_do_not_return_in_its_successor() {
    let mut host = start(ORDERS);
    write(&mut host, ORDERS);
    host.publish(&[metadata::delete(ORDERS)]);
    host.publish(&metadata::create(ORDERS_AGAIN));
    host.run_until_idle();
    assert_eq!(ends(&mut host, ORDERS_AGAIN), [0]);
    host.crash(CrashMode::ProcessKill);
    assert_eq!(ends(&mut host, ORDERS_AGAIN), [0]);
}

#[test]
fn log_is_synced_itself_if_journal_has_no_space() {
    let mut host = start(ORDERS);
    let pending = host.send(9, &produce_to(ORDERS, 0, -1, batch(host.now, &["a"]))).pending();
    let kind = FaultKind::Full { torn: 10 };
    host.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
    host.run_jobs_once();
    assert!(host.responses.is_empty() && matches!(host.jobs[..], [(_, Job::Flush { .. })]));
    host.run_jobs();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(pending, 9).unwrap()), (0, 0));
    host.crash(CrashMode::LoseUnsynced);
    assert_eq!(ends(&mut host, ORDERS), [1, 0]);
}

#[test]
fn large_write_bypasses_journal() {
    let mut host = start(ORDERS);
    host.call_deferred(&produce_to(ORDERS, 0, -1, batch(host.now, &[&"a".repeat(900 << 10)])));
    assert_eq!(journal(&host).files, []);
    host.crash(CrashMode::LoseUnsynced);
    assert_eq!(ends(&mut host, ORDERS), [1, 0]);
}
