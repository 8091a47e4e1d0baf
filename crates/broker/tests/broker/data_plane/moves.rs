//! Moving replicas between log directories, under load and with faults.

use std::path::Path;
use std::time::Duration;

use ottla_broker::message::NodeMessage;
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{self, ORDERS};
use ottla_broker::testkit::requests::{
    batch, fetch, fetched, idempotent, list_offsets, produce, produce_to, produced,
};
use ottla_broker::testkit::wire::newest;
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ottla_protocol::messages::delete_records_request::DeleteRecordsRequest;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::types::DirectoryId;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};
use ottla_storage::io::{Disk, Operation};
use ottla_storage::log::Unlink;

use crate::data_plane::setup;

const CRASH_MODES: [CrashMode; 4] = [
    CrashMode::ProcessKill,
    CrashMode::LoseUnsynced,
    CrashMode::KeepPrefix,
    CrashMode::KeepSectors { size: 512 },
];

fn with_two_dirs() -> BrokerHost {
    setup::start(Options { log_dirs: 2, ..Options::default() })
}

/// Requests a move of partition 0 of `topic` to the log directory `path`.
fn alter(host: &mut BrokerHost, topic: &str, path: &str) -> ErrorCode {
    let topics = vec![AlterReplicaLogDirTopic { name: topic.to_owned(), partitions: vec![0] }];
    let dirs = vec![AlterReplicaLogDir { path: path.to_owned(), topics }];
    let response = host.call(&AlterReplicaLogDirsRequest { dirs });
    ErrorCode(response.results[0].partitions[0].error_code)
}

/// Applies the reported directory assignments to the image, as the controller does. Returns `true` if there
/// were any.
fn assign(host: &mut BrokerHost) -> bool {
    let (placed, others): (Vec<_>, Vec<_>) = std::mem::take(&mut host.to_node)
        .into_iter()
        .partition(|it| matches!(it, NodeMessage::ReplicasPlaced { .. }));
    host.to_node = others;
    let mut records = Vec::new();
    for input in placed {
        let NodeMessage::ReplicasPlaced { replicas } = input else { continue };
        records.extend(replicas.iter().map(|(id, directory)| {
            MetadataRecord::PartitionChange(PartitionChangeRecord {
                partition_id: id.partition,
                topic_id: id.topic_id.0,
                directories: Some(vec![directory.0]),
                ..Default::default()
            })
        }));
    }
    if !records.is_empty() {
        host.publish(&records);
    }
    !records.is_empty()
}

/// Runs until no move is in progress.
fn finish(host: &mut BrokerHost) {
    for _ in 0..200 {
        host.run_jobs();
        if !assign(host) && host.jobs.is_empty() && copies(host) == 0 {
            return;
        }
        host.advance(Duration::from_millis(100));
    }
    panic!("the replica does not arrive: {:?}", partition_dirs(host));
}

/// Returns the directory names of partition 0 in both log directories.
fn partition_dirs(host: &BrokerHost) -> [Vec<String>; 2] {
    ["/data", "/more"].map(|dir| {
        let names = host.disk.list(Path::new(dir)).unwrap_or_default().into_iter().map(|entry| entry.name);
        names.filter(|name| name.starts_with("orders-0")).collect()
    })
}

fn copies(host: &BrokerHost) -> usize {
    partition_dirs(host).iter().flatten().filter(|name| name.ends_with("-future")).count()
}

/// Returns whether each log directory holds the current replica.
fn current_dirs(host: &BrokerHost) -> [bool; 2] {
    partition_dirs(host).map(|names| names.iter().any(|name| name == "orders-0"))
}

/// Produces a record with `acks=all`. An immediate acknowledgement yields the offset, an error `NoResponse`.
fn write(host: &mut BrokerHost, value: &str) -> Outcome<i64> {
    let records = batch(host.now, &[value]);
    match host.send(newest(ottla_protocol::api::ApiKey::Produce), &produce(-1, records)) {
        Outcome::Response(response) if produced(&response).0 == 0 => Outcome::Response(produced(&response).1),
        Outcome::Pending(id) => Outcome::Pending(id),
        _ => Outcome::NoResponse,
    }
}

fn assert_has(host: &mut BrokerHost, offset: i64, value: &str, what: &str) {
    let response = match host.send(12, &fetch(offset, 0, 1)) {
        // After a restart, a job verifies the records before they are served.
        Outcome::Pending(id) => {
            host.run_jobs_once();
            host.take_response::<FetchRequest>(id, 12).expect("a response after verification")
        }
        outcome => outcome.response(),
    };
    let partition = fetched(&response);
    assert_eq!(partition.error_code, 0, "{what}: {value} at {offset}");
    let bytes = partition.records.as_deref().unwrap_or_default();
    assert_eq!(bytes.get(..8), Some(&offset.to_be_bytes()[..]), "{what}: {value} at {offset}");
    let is_there = bytes.windows(value.len()).any(|window| window == value.as_bytes());
    assert!(is_there, "{what}: {value} was acknowledged at {offset} and is gone");
}

#[test]
fn replica_moves_while_it_serves() {
    let mut host = with_two_dirs();
    for at in 0..20 {
        assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["a"])))), (0, at));
    }
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE, "the move is in progress");
    host.run_jobs_once();
    let dirs = host.call(&DescribeLogDirsRequest { topics: None }).results;
    let shown: Vec<_> = dirs[1].topics.iter().flat_map(|topic| &topic.partitions).collect();
    assert!(shown.iter().any(|it| it.partition_index == 0 && it.is_future_key), "{shown:?}");
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (0, 20));
    finish(&mut host);
    assert_eq!(current_dirs(&host), [false, true]);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))), (0, 21));
    for (offset, value) in [(0, "a"), (20, "b"), (21, "c")] {
        assert_has(&mut host, offset, value, "moved");
    }
    let dirs = host.call(&DescribeLogDirsRequest { topics: None }).results;
    let has = |at: usize| {
        dirs[at].topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.partition_index == 0)
    };
    assert_eq!([has(0), has(1)], [false, true]);
    host.advance(Duration::from_secs(61));
    host.run_jobs();
    assert_eq!(partition_dirs(&host), [vec![], vec!["orders-0".to_owned()]], "nothing is left behind");
    host.restart();
    assert_has(&mut host, 21, "c", "restarted");
}

#[test]
fn producer_state_moves_with_replica() {
    let mut host = setup::start(Options {
        log_dirs: 2,
        topic_configs: vec![("segment.bytes", "1048576")],
        ..Options::default()
    });
    let first = idempotent(host.now, 7, 0, 0, &["a"]);
    assert_eq!(produced(&host.call(&produce(1, first.clone()))), (0, 0));
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    finish(&mut host);
    assert_eq!(produced(&host.call(&produce(1, first))), (0, 0), "it is a duplicate there too");
    host.crash(CrashMode::ProcessKill);
    let next = idempotent(host.now, 7, 0, 1, &["b"]);
    assert_eq!(produced(&host.call(&produce(1, next))), (0, 1));
}

#[test]
fn invalid_moves_are_rejected_with_specific_errors() {
    let mut host = with_two_dirs();
    assert_eq!(alter(&mut host, "orders", "/elsewhere"), ErrorCode::LOG_DIR_NOT_FOUND);
    assert_eq!(alter(&mut host, "unknown", "/more"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(alter(&mut host, &"x".repeat(249), "/more"), ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(alter(&mut host, "orders", "/data"), ErrorCode::NONE, "it is there");
    assert_eq!(copies(&host), 0);
}

#[test]
fn canceled_move_leaves_no_directory() {
    let mut host = with_two_dirs();
    host.call(&produce(1, batch(host.now, &["a"])));
    for path in ["/more", "/data"] {
        assert_eq!(alter(&mut host, "orders", path), ErrorCode::NONE);
    }
    finish(&mut host);
    host.run_until_idle();
    assert_eq!(current_dirs(&host), [true, false]);
    // Deleting the topic during a move also leaves no directory.
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    host.run_jobs_once();
    host.publish(&[metadata::delete(ORDERS)]);
    host.run_jobs();
    host.advance(Duration::from_secs(61));
    host.run_jobs();
    assert_eq!(partition_dirs(&host), [Vec::<String>::new(), vec![]]);
}

#[test]
fn full_target_delays_move_and_failed_target_ends_it() {
    let mut host = with_two_dirs();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.disk.set_capacity(host.disk.space_used() + 10);
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    host.run_jobs();
    assert_eq!(current_dirs(&host), [true, false]);
    host.disk.set_capacity(1 << 30);
    host.advance(Duration::from_secs(5));
    finish(&mut host);
    assert_eq!(current_dirs(&host), [false, true]);
    assert_eq!(alter(&mut host, "orders", "/data"), ErrorCode::NONE);
    let kind = FaultKind::Io { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
    host.run_jobs();
    assert_eq!(
        produced(&host.call(&produce(1, batch(host.now, &["b"])))),
        (0, 1),
        "the source keeps serving"
    );
    assert_eq!(alter(&mut host, "orders", "/data"), ErrorCode::KAFKA_STORAGE_ERROR);
}

/// The offline directory keeps its copy, and the job of its move may still be in flight.
#[test]
fn move_to_healthy_directory_is_rejected_after_target_fails() {
    let mut host = setup::start(Options { log_dirs: 3, ..Options::default() });
    host.call(&produce(1, batch(host.now, &["a"])));
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    host.handle_all(|| ShardInput::LogDirFailed { log_dir: 1 });
    assert_eq!(alter(&mut host, "orders", "/third"), ErrorCode::KAFKA_STORAGE_ERROR);
}

/// The data that a failed sync lost is still in the page cache, so a second sync would appear to succeed.
#[test]
fn full_disk_during_sync_of_copy_takes_target_offline() {
    let mut host = with_two_dirs();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.run_jobs();
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    let kind = FaultKind::Full { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Sync), after: 0, count: 1, kind });
    host.run_jobs();
    assert!(!host.disk.has_faults());
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(current_dirs(&host)[0], "the source keeps serving");
}

/// The controller has the replica in the target directory. It must learn that the replica was lost in the
/// source, or it would elect no new leader.
#[test]
fn source_failure_at_end_of_move_reports_replica_in_source() {
    let mut host = with_two_dirs();
    host.call(&produce(1, batch(host.now, &["a"])));
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    let reported = |host: &BrokerHost| {
        let placed = host.to_node.iter().filter_map(|input| match input {
            NodeMessage::ReplicasPlaced { replicas } => Some(replicas),
            _ => None,
        });
        placed.flatten().filter(|(id, _)| id.partition == 0).map(|(_, at)| at.0.as_u128()).last()
    };
    while reported(&host) != Some(1001) {
        host.run_jobs_once();
        host.advance(Duration::from_millis(100));
    }
    assert_eq!(current_dirs(&host), [true, false], "the move is in progress");
    let kind = FaultKind::Io { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
    host.call(&produce(1, batch(host.now, &["b"])));
    assert_eq!(reported(&host), Some(1000));
}

/// Moves a replica under load, with a power loss at disk operation `fail_at` of the move. Returns the
/// acknowledged records, and whether the move completed.
fn move_until_power_loss(host: &mut BrokerHost, fail_at: u64) -> (Vec<(i64, String)>, bool) {
    let mut acknowledged = Vec::new();
    for at in 0..3 {
        let value = format!("before-{at}");
        let Outcome::Pending(id) = write(host, &value) else { panic!("the disk works") };
        host.run_jobs();
        let response = host.take_response::<ProduceRequest>(id, newest(ottla_protocol::api::ApiKey::Produce));
        acknowledged.push((produced(&response.unwrap()).1, value));
    }
    host.disk.lose_power_at(host.disk.operations() + fail_at, 31);
    alter(host, "orders", "/more");
    let mut waiting = Vec::new();
    for at in 0..25 {
        let value = format!("during-{at}");
        match write(host, &value) {
            Outcome::Response(offset) => acknowledged.push((offset, value)),
            Outcome::Pending(id) => waiting.push((id, value)),
            _ => {}
        }
        host.run_jobs_once();
        assign(host);
        host.advance(Duration::from_millis(20));
        waiting.retain(|(id, value)| {
            match host.take_response::<ProduceRequest>(*id, newest(ottla_protocol::api::ApiKey::Produce)) {
                Some(response) if produced(&response).0 == 0 => {
                    acknowledged.push((produced(&response).1, value.clone()));
                    false
                }
                Some(_) => false,
                None => true,
            }
        });
    }
    (acknowledged, current_dirs(host) == [false, true])
}

/// The copy serves for a moment under its `-future` name. No later write flushes what it acknowledges then.
#[test]
fn power_loss_after_move_loses_no_record_written_at_any_step() {
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    // The bits of `writes` select the steps of the move before which a record is written.
    for writes in 0..1 << 6 {
        let mut host = with_two_dirs();
        alter(&mut host, "orders", "/more");
        let mut waiting = Vec::new();
        for step in 0..6 {
            waiting.extend((writes >> step & 1 == 1).then(|| write(&mut host, "during").pending()));
            host.run_jobs_once();
            assign(&mut host);
        }
        finish(&mut host);
        let responses =
            waiting.into_iter().map(|id| host.take_response::<ProduceRequest>(id, version).unwrap());
        let offsets: Vec<_> = responses.map(|response| produced(&response).1).collect();
        host.crash(CrashMode::LoseUnsynced);
        for offset in offsets {
            assert_has(&mut host, offset, "during", &format!("writes {writes:06b}"));
        }
    }
}

#[test]
fn power_loss_at_any_step_of_move_loses_no_acknowledged_record() {
    let mut fail_at = 0;
    loop {
        let mut has_ended = false;
        // Two of the four crash modes per operation. The neighboring operations get the other two.
        for crash_mode in [CRASH_MODES[fail_at as usize % 4], CRASH_MODES[(fail_at as usize + 1) % 4]] {
            let what = format!("power loss at operation {fail_at} of the move, {crash_mode:?} survived");
            let mut host = with_two_dirs();
            let (acknowledged, arrived) = move_until_power_loss(&mut host, fail_at);
            has_ended = arrived;
            host.crash(crash_mode);
            for (offset, value) in &acknowledged {
                assert_has(&mut host, *offset, value, &what);
            }
            host.run_jobs();
            finish(&mut host);
            let [old, new] = current_dirs(&host);
            assert!(old != new, "{what}: {:?}", partition_dirs(&host));
            for (offset, value) in &acknowledged {
                assert_has(&mut host, *offset, value, &what);
            }
            let response = host.call(&produce(1, batch(host.now, &["after"])));
            assert_eq!(produced(&response).0, 0, "{what}");
        }
        if has_ended && fail_at > 100 {
            return;
        }
        fail_at += 1;
        assert!(fail_at < 2000, "the move does not end");
    }
}

/// The end of a move waits until no flush is in flight, which on a slow disk might never be the case.
#[test]
fn background_flushes_pause_while_move_ends() {
    let mut host = with_two_dirs();
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    host.run_jobs();
    assert_eq!(copies(&host), 1, "the move waits for the controller");

    let records = batch(host.now, &[&"a".repeat(512 << 10)]);
    for _ in 0..20 {
        host.send(9, &produce(1, records.clone()));
        host.drain();
    }
    assert!(!host.jobs.iter().any(|(_, job)| matches!(job, Job::Flush { .. })));

    finish(&mut host);
    assert_eq!(current_dirs(&host), [false, true]);
    assert_eq!(produced(&host.call(&produce(1, records))), (0, 20));
}

#[test]
fn log_directory_never_has_two_copies_of_one_partition() {
    for is_job_queued in [false, true] {
        let mut host = with_two_dirs();
        assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
        if !is_job_queued {
            host.run_jobs();
        }
        assert_eq!(alter(&mut host, "orders", "/data"), ErrorCode::NONE);
        assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
        host.to_node.clear();

        // The jobs run in the reverse order, and no removal gets its turn.
        for _ in 0..20 {
            host.jobs.retain(|(_, job)| !matches!(job, Job::Remove { .. }));
            host.jobs.reverse();
            host.run_jobs_once();
            assert!(copies(&host) <= 1, "{:?}", partition_dirs(&host));

            assign(&mut host);
            host.advance(Duration::from_millis(100));
        }
        assert_eq!(current_dirs(&host), [false, true]);
    }
}

/// A canceled copy may be left in a third log directory, or by an earlier version.
#[test]
fn crash_with_canceled_copy_left_loses_no_acknowledged_record() {
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    let mut crashes_with_two_copies = 0;

    // The name of a copy is random, and decides which one a start finds first.
    for canceled_id in [0, u128::MAX] {
        for step_count in 0..16 {
            let mut host = with_two_dirs();
            assert_eq!(produced(&host.call_deferred(&produce(-1, batch(host.now, &["first"])))), (0, 0));
            assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
            host.run_jobs();
            assert_eq!(alter(&mut host, "orders", "/data"), ErrorCode::NONE);
            host.to_node.clear();

            // The copy escapes its removal, and comes back before the crash.
            let hidden = Path::new("/more/hidden");
            host.disk.rename(&Path::new("/more").join(&partition_dirs(&host)[1][0]), hidden).unwrap();

            assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
            let mut waiting = Vec::new();
            for step in 0..step_count {
                let value = format!("during-{step}");
                if step % 2 == 0
                    && let Outcome::Pending(id) = write(&mut host, &value)
                {
                    waiting.push((id, value));
                }
                host.run_jobs_once();
                assign(&mut host);
                host.advance(Duration::from_millis(20));
            }

            let mut acknowledged = vec![(0, "first".to_owned())];
            for (id, value) in waiting {
                if let Some(response) = host.take_response::<ProduceRequest>(id, version) {
                    assert_eq!(produced(&response).0, 0);
                    acknowledged.push((produced(&response).1, value));
                }
            }

            host.disk
                .rename(hidden, Path::new(&format!("/more/orders-0.{canceled_id:032x}-future")))
                .unwrap();
            crashes_with_two_copies += usize::from(copies(&host) == 2);

            host.crash(CrashMode::ProcessKill);
            finish(&mut host);
            for (offset, value) in acknowledged {
                assert_has(&mut host, offset, &value, &format!("crash after {step_count} steps"));
            }
        }
    }
    assert!(crashes_with_two_copies > 0);
}

/// Returns a broker that has lost power after the copy in `/more` took over. The original in `/data` has the
/// records `a` and `b`. Only the copy has `c`, which was acknowledged too.
fn crashed_after_takeover() -> BrokerHost {
    let mut host = with_two_dirs();
    assert_eq!(produced(&host.call_deferred(&produce(-1, batch(host.now, &["a"])))), (0, 0));
    assert_eq!(produced(&host.call_deferred(&produce(-1, batch(host.now, &["b"])))), (0, 1));
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);

    // The deletion of the original is never synced, so the power loss brings it back.
    for _ in 0..20 {
        host.jobs.retain(|(_, job)| !matches!(job, Job::SyncDir { .. }));
        host.run_jobs_once();
        assign(&mut host);
        host.advance(Duration::from_millis(20));
    }
    assert_eq!(current_dirs(&host), [false, false]);
    assert_eq!(produced(&host.call_deferred(&produce(-1, batch(host.now, &["c"])))), (0, 2));

    host.disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(current_dirs(&host), [true, false]);
    assert_eq!(copies(&host), 1);
    host
}

/// Uses the partition of [`crashed_after_takeover`] in the ways that would lose `c` if the original served.
/// Returns `true` if the partition has accepted a record.
fn write_and_move_again(host: &mut BrokerHost, what: &str) -> bool {
    host.run_jobs();
    host.advance(Duration::from_secs(1));
    let (error, offset) = produced(&host.call(&produce(1, batch(host.now, &["d"]))));
    assert!(error != 0 || offset == 3, "{what}: the offset {offset} was acknowledged twice");
    assert_ne!(last_reported_directory(host), Some(1000), "{what}: the original is reported as the replica");

    alter(host, "orders", "/more");
    host.run_jobs();
    error == 0
}

fn assert_next_start_has_all_records(host: &mut BrokerHost, what: &str) {
    host.crash(CrashMode::ProcessKill);
    finish(host);
    assert_eq!(current_dirs(host), [false, true], "{what}");
    for (offset, value) in [(0, "a"), (1, "b"), (2, "c")] {
        assert_has(host, offset, value, what);
    }
}

/// Fails each disk operation of a start in turn. Some open the copy, and others the original.
fn check_start_after_takeover(kind: FaultKind) {
    let mut offline_count = 0;
    for after in 0.. {
        let what = format!("{kind:?} at operation {after} of the start");
        let mut host = crashed_after_takeover();
        let dirs = host.scan_dirs(false);
        host.disk.inject(Fault { operation: None, after, count: 1, kind });
        host.boot_with(&dirs);
        if host.disk.clear_faults() > 0 {
            break;
        }

        offline_count += usize::from(!write_and_move_again(&mut host, &what));
        assert_next_start_has_all_records(&mut host, &what);
    }
    assert!(offline_count > 0);
}

#[test]
fn start_without_free_descriptors_loses_no_record_of_copy() {
    check_start_after_takeover(FaultKind::TooManyFiles);
}

#[test]
fn start_on_full_disk_loses_no_record_of_copy() {
    check_start_after_takeover(FaultKind::Full { torn: 0 });
}

#[test]
fn start_with_io_error_loses_no_record_of_copy() {
    check_start_after_takeover(FaultKind::Io { torn: 0 });
}

#[test]
fn original_does_not_serve_while_assigned_directory_is_offline() {
    // The id is unknown if the directory's `meta.properties` could not be read.
    for is_id_known in [true, false] {
        let mut host = crashed_after_takeover();
        let mut dirs = host.scan_dirs(false);
        dirs[1].is_offline = true;
        dirs[1].copies.clear();
        if !is_id_known {
            dirs[1].directory_id = DirectoryId::LOST;
        }
        host.boot_with(&dirs);

        assert!(!write_and_move_again(&mut host, "offline"));
        assert_next_start_has_all_records(&mut host, "online again");
    }
}

/// Flips a bit in the first batch of the copy in `/more`. A second call repairs it.
fn flip_bit_in_copy(host: &BrokerHost) {
    let copy = Path::new("/more").join(&partition_dirs(host)[1][0]);
    host.disk.flip_bit(&copy.join("00000000000000000000.log"), 30 * 8);
}

#[test]
fn corrupt_copy_that_has_taken_over_is_kept() {
    let mut host = crashed_after_takeover();
    flip_bit_in_copy(&host);
    host.boot(false);
    assert!(!write_and_move_again(&mut host, "corrupt"));

    flip_bit_in_copy(&host);
    assert_next_start_has_all_records(&mut host, "repaired");
}

#[test]
fn corrupt_copy_is_copied_again_if_metadata_names_the_source() {
    let mut host = with_two_dirs();
    assign(&mut host);
    assert_eq!(produced(&host.call_deferred(&produce(-1, batch(host.now, &["a"])))), (0, 0));
    assert_eq!(produced(&host.call_deferred(&produce(-1, batch(host.now, &["b"])))), (0, 1));
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    host.run_jobs();

    flip_bit_in_copy(&host);
    host.crash(CrashMode::ProcessKill);
    finish(&mut host);
    assert_eq!(current_dirs(&host), [false, true]);
    assert_has(&mut host, 0, "a", "moved");
}

/// A copy that has lost its first segments must not pass for one that has served a DeleteRecords.
#[test]
fn interrupted_removal_of_canceled_copy_deletes_no_record() {
    let mut host = setup::start(Options {
        log_dirs: 2,
        topic_configs: vec![("segment.bytes", "1048576"), ("max.message.bytes", "1048576")],
        ..Options::default()
    });
    for at in 0..6 {
        assert_eq!(produced(&host.call(&produce(1, batch(host.now, &[&"a".repeat(700_000)])))), (0, at));
    }
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    host.run_jobs();
    assert_eq!(copies(&host), 1);

    let unlink = Unlink::future_dir(Path::new("/more").join(&partition_dirs(&host)[1][0]));
    let kind = FaultKind::Io { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Remove), after: 0, count: 1, kind });
    assert!(unlink.run_gradually(&host.disk).is_err());

    host.crash(CrashMode::LoseUnsynced);
    assert_eq!(copies(&host), 0, "the copy has durably lost its name before any of its files");
}

#[test]
fn copy_with_truncated_segment_is_copied_again() {
    let mut host = setup::start(Options {
        log_dirs: 2,
        topic_configs: vec![("segment.bytes", "1048576"), ("max.message.bytes", "1048576")],
        ..Options::default()
    });
    let value = |at: usize| format!("{at}").repeat(700_000);
    for at in 0..6 {
        assert_eq!(produced(&host.call(&produce(1, batch(host.now, &[&value(at)])))), (0, at as i64));
    }
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    for _ in 0..4 {
        host.run_jobs_once();
    }
    // A power loss removes the unsynced end of a segment.
    let copy = partition_dirs(&host)[1][0].clone();
    let first = Path::new("/more").join(copy).join("00000000000000000001.log");
    host.disk.corrupt(&first, |bytes| bytes.clear());
    host.crash(CrashMode::ProcessKill);
    finish(&mut host);
    assert_eq!(current_dirs(&host), [false, true]);
    for at in 0..6 {
        assert_has(&mut host, at as i64, &value(at), "moved");
    }
}

#[test]
fn full_target_blocks_no_acknowledgement() {
    for after in 0..60 {
        let mut host = with_two_dirs();
        host.call(&produce(1, batch(host.now, &["a"])));
        let kind = FaultKind::Full { torn: 0 };
        host.disk.inject(Fault { operation: Some(Operation::Write), after, count: 1, kind });
        alter(&mut host, "orders", "/more");
        for at in 0..6 {
            let Outcome::Pending(id) = write(&mut host, &format!("{at}")) else { continue };
            // The clock does not advance.
            for _ in 0..50 {
                host.run_jobs();
                assign(&mut host);
            }
            let version = newest(ottla_protocol::api::ApiKey::Produce);
            let response = host.take_response::<ProduceRequest>(id, version);
            assert!(response.is_some(), "write {at} with a full disk at write {after} of the disk");
        }
    }
}

#[test]
fn topic_recreated_at_any_step_of_move_keeps_its_new_log() {
    for steps in 0..8 {
        let mut host = with_two_dirs();
        host.call(&produce(1, batch(host.now, &["old"])));
        alter(&mut host, "orders", "/more");
        for _ in 0..steps {
            host.run_jobs_once();
            // The copy has an unsynced record when it takes over, so the source log stays for a step.
            host.call(&produce(1, batch(host.now, &["old"])));
            assign(&mut host);
        }
        host.publish(&[vec![metadata::delete(ORDERS)], metadata::create(metadata::ORDERS_AGAIN)].concat());
        let request = produce_to(metadata::ORDERS_AGAIN, 0, 1, batch(host.now, &["new"]));
        assert_eq!(produced(&host.call(&request)), (0, 0), "{steps} steps");
        host.advance(Duration::from_secs(61));
        host.run_until_idle();
        assert_eq!(partition_dirs(&host), [vec!["orders-0".to_owned()], vec![]], "{steps} steps");
    }
}

/// Returns the directory that the shard last reported for `orders-0`.
fn last_reported_directory(host: &BrokerHost) -> Option<u128> {
    host.to_node.iter().rev().find_map(|input| match input {
        NodeMessage::ReplicasPlaced { replicas } => {
            replicas.last().map(|(_, directory)| directory.0.as_u128())
        }
        _ => None,
    })
}

#[test]
fn target_that_fills_up_or_stalls_during_assignment_blocks_no_acknowledgement() {
    for is_stalled in [false, true] {
        let mut host = with_two_dirs();
        host.call(&produce(1, batch(host.now, &["a"])));
        alter(&mut host, "orders", "/more");
        host.run_jobs();
        assert_eq!(last_reported_directory(&host), Some(1001), "the controller has yet to assign it");
        let waiting = write(&mut host, "b").pending();
        let (copy, flush): (Vec<_>, Vec<_>) =
            std::mem::take(&mut host.jobs).into_iter().partition(|(_, job)| matches!(job, Job::Copy { .. }));
        host.jobs = flush;
        host.run_jobs();
        assert_eq!(host.responses.len(), 0, "the acknowledgement waits for the copy");
        let mut hanging = Vec::new();
        if is_stalled {
            hanging = copy;
            host.handle_all(|| ShardInput::LogDirStalled { log_dir: 1, is_stalled });
        } else {
            let kind = FaultKind::Full { torn: 0 };
            host.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
            host.jobs = copy;
            host.run_jobs();
        }
        let version = newest(ottla_protocol::api::ApiKey::Produce);
        assert_eq!(produced(&host.take_response::<ProduceRequest>(waiting, version).unwrap()), (0, 1));
        assert_eq!(last_reported_directory(&host), Some(1000), "the source is the replica again");

        host.jobs = hanging;
        host.handle_all(|| ShardInput::LogDirStalled { log_dir: 1, is_stalled: false });
        finish(&mut host);
        assert_eq!(current_dirs(&host), [false, true]);
        assert_has(&mut host, 1, "b", "moved after the target recovered");
    }
}

#[test]
fn move_may_use_brokers_whole_rate() {
    let broker_configs = vec![("replica.alter.log.dirs.io.max.bytes.per.second", "1000000")];
    let mut host = setup::start(Options { log_dirs: 2, broker_configs, ..Options::default() });
    for _ in 0..6 {
        host.call(&produce(1, batch(host.now, &[&"x".repeat(900_000)])));
    }
    let start = host.now.mono;
    alter(&mut host, "orders", "/more");
    finish(&mut host);
    // Four pauses of 0.9 s, in steps of 100 ms: the first batch and the last one do not wait.
    let elapsed = host.now.mono.since(start);
    assert!((3600..4500).contains(&elapsed.as_millis()), "{elapsed:?}");
}

#[test]
fn records_deleted_at_any_step_of_move_stay_deleted_after_crash() {
    for (steps, later_steps) in (0..10).flat_map(|steps| (0..4).map(move |later| (steps, later))) {
        for crash_mode in [CrashMode::ProcessKill, CrashMode::LoseUnsynced] {
            let mut host = with_two_dirs();
            write(&mut host, "deleted");
            write(&mut host, "kept");
            host.run_jobs();
            alter(&mut host, "orders", "/more");
            let step = |host: &mut BrokerHost| {
                host.run_jobs_once();
                assign(host);
                host.advance(Duration::from_millis(20));
            };
            (0..steps).for_each(|_| step(&mut host));
            let id = host.send(2, &super::offsets::delete("orders", &[(0, 1)])).pending();
            let response = loop {
                step(&mut host);
                if let Some(response) = host.take_response::<DeleteRecordsRequest>(id, 2) {
                    break response;
                }
            };
            assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
            (0..later_steps).for_each(|_| step(&mut host));
            host.crash(crash_mode);
            host.run_jobs();
            let earliest = host.call(&list_offsets(0, -2)).topics[0].partitions[0].offset;
            assert_eq!(earliest, 1, "{steps} and {later_steps} steps, {crash_mode:?} survived");
        }
    }
}

#[test]
fn tiered_replica_moves_with_its_history_in_remote_storage() {
    for mode in CRASH_MODES {
        let mut host =
            setup::start(setup::with_remote_storage(Options { log_dirs: 2, ..Options::default() }));
        host.call(&produce(1, batch(host.now, &["remote"])));
        setup::move_to_remote_storage(&mut host);
        host.call_deferred(&produce(-1, batch(host.now, &["local"])));
        assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
        finish(&mut host);
        assert_eq!(current_dirs(&host), [false, true]);
        host.crash(mode);
        host.connect();
        for _ in 0..5 {
            host.advance(Duration::from_millis(100));
            host.run_until_idle();
        }
        assert_has(&mut host, 0, "remote", "moved");
        assert_has(&mut host, 1, "local", "moved");
    }
}

#[test]
fn many_moves_keep_no_more_files_open_than_budget() {
    let wide = metadata::Topic { partitions: 60, ..ORDERS };
    let mut host =
        setup::start(Options { topics: vec![wide], log_dirs: 2, files_max: 16, ..Options::default() });
    let value = "a".repeat(200_000);
    for index in 0..60 {
        assert_eq!(produced(&host.call(&produce_to(wide, index, 1, batch(host.now, &[&value])))), (0, 0));
    }
    host.restart();
    host.run_until_idle();
    let topics = vec![AlterReplicaLogDirTopic { name: wide.name.to_owned(), partitions: (0..60).collect() }];
    let dirs = vec![AlterReplicaLogDir { path: "/more".to_owned(), topics }];
    host.send(2, &AlterReplicaLogDirsRequest { dirs });
    for round in 0..200 {
        let results = host.take_job_results();
        if round < 5 {
            host.disk.evict();
        }
        for (shard, done) in results {
            host.handle_at(shard, ShardInput::JobDone(done));
        }
        assert!(host.disk.open_files() <= 16, "{} files are open", host.disk.open_files());
        assign(&mut host);
        host.advance(Duration::from_millis(100));
    }
    let names = host.disk.list(Path::new("/more")).unwrap().into_iter().map(|entry| entry.name);
    assert_eq!(names.filter(|name| name.starts_with("orders-") && !name.ends_with("-future")).count(), 60);
}

#[test]
fn move_and_its_cancellation_are_audit_events() {
    let broker_configs = vec![("ottla.audit.enable", "true")];
    let mut host = setup::start(Options { log_dirs: 2, broker_configs, ..Options::default() });
    let queue = host.options.budgets.audit.clone();
    let mut changes_of = |path: &str| {
        assert_eq!(alter(&mut host, ORDERS.name, path), ErrorCode::NONE);
        queue.flush();
        let events = queue.peek(usize::MAX, ottla_protocol::time::Monotonic(0));
        queue.discard();
        events.iter().flat_map(|event| &event.changes).map(ToString::to_string).collect::<Vec<_>>()
    };

    assert_eq!(changes_of("/data"), [""; 0]);
    assert_eq!(changes_of("/more"), ["orders-0: /data -> /more"]);
    assert_eq!(changes_of("/more"), [""; 0]);
    assert_eq!(changes_of("/data"), ["orders-0: /more -> /data"]);
}

#[test]
fn stopping_shard_does_not_spin_on_paused_move() {
    let mut host = with_two_dirs();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.disk.set_capacity(host.disk.space_used() + 10);
    assert_eq!(alter(&mut host, "orders", "/more"), ErrorCode::NONE);
    host.run_jobs();
    host.disk.set_capacity(1 << 30);

    host.handle_all(|| ShardInput::Stop);
    host.advance(Duration::from_secs(60));
    assert!(host.poll_deadline() > host.now.mono, "the shard spins on an expired deadline");
}
