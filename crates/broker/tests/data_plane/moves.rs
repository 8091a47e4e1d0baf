//! Replicas move between log directories while they serve, whatever happens meanwhile.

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
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};
use ottla_storage::io::{Disk, Operation};

use crate::setup;

const SURVIVALS: [CrashMode; 4] = [
    CrashMode::ProcessKill,
    CrashMode::LoseUnsynced,
    CrashMode::KeepPrefix,
    CrashMode::KeepSectors { size: 512 },
];

fn with_two_dirs() -> BrokerHost {
    setup::start(Options { log_dirs: 2, ..Options::default() })
}

/// Asks for partition 0 of `orders` to lie in a directory.
fn alter(client: &mut BrokerHost, topic: &str, path: &str) -> ErrorCode {
    let topics = vec![AlterReplicaLogDirTopic { name: topic.to_owned(), partitions: vec![0] }];
    let dirs = vec![AlterReplicaLogDir { path: path.to_owned(), topics }];
    let response = client.call(&AlterReplicaLogDirsRequest { dirs });
    ErrorCode(response.results[0].partitions[0].error_code)
}

/// Takes over into the cluster's state where replicas are said to lie, as the controller does.
fn assign(client: &mut BrokerHost) -> bool {
    let (placed, others): (Vec<_>, Vec<_>) = std::mem::take(&mut client.to_node)
        .into_iter()
        .partition(|it| matches!(it, NodeMessage::ReplicasPlaced { .. }));
    client.to_node = others;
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
        client.publish(&records);
    }
    !records.is_empty()
}

/// Goes on until no replica moves any more.
fn finish(client: &mut BrokerHost) {
    for _ in 0..200 {
        client.run_jobs();
        if !assign(client) && client.jobs.is_empty() && copies(client) == 0 {
            return;
        }
        client.advance(Duration::from_millis(100));
    }
    panic!("the replica does not arrive: {:?}", folders(client));
}

/// The folders of partition 0 in both directories.
fn folders(client: &BrokerHost) -> [Vec<String>; 2] {
    ["/data", "/more"].map(|dir| {
        let names = client.disk.list(Path::new(dir)).unwrap_or_default().into_iter().map(|entry| entry.name);
        names.filter(|name| name.starts_with("orders-0")).collect()
    })
}

fn copies(client: &BrokerHost) -> usize {
    folders(client).iter().flatten().filter(|name| name.ends_with("-future")).count()
}

/// The replica's own folder in each directory.
fn own_folders(client: &BrokerHost) -> [bool; 2] {
    folders(client).map(|names| names.iter().any(|name| name == "orders-0"))
}

/// Writes a record with acks=all as far as the disk lets it. Its offset, if it was acknowledged at once.
fn write(client: &mut BrokerHost, value: &str) -> Outcome<i64> {
    let records = batch(client.now, &[value]);
    match client.send(newest(ottla_protocol::api::ApiKey::Produce), &produce(-1, records)) {
        Outcome::Response(response) if produced(&response).0 == 0 => Outcome::Response(produced(&response).1),
        Outcome::Pending(id) => Outcome::Pending(id),
        _ => Outcome::NoResponse,
    }
}

fn assert_has(client: &mut BrokerHost, offset: i64, value: &str, what: &str) {
    let answer = match client.send(12, &fetch(offset, 0, 1)) {
        // What a start may have brought from the disk is checked first.
        Outcome::Pending(id) => {
            client.run_jobs_once();
            client.take_response::<FetchRequest>(id, 12).expect("answered once it is checked")
        }
        got => got.response(),
    };
    let partition = fetched(&answer);
    assert_eq!(partition.error_code, 0, "{what}: {value} at {offset}");
    let bytes = partition.records.as_deref().unwrap_or_default();
    assert_eq!(bytes.get(..8), Some(&offset.to_be_bytes()[..]), "{what}: {value} at {offset}");
    let is_there = bytes.windows(value.len()).any(|window| window == value.as_bytes());
    assert!(is_there, "{what}: {value} was acknowledged at {offset} and is gone");
}

#[test]
fn a_replica_moves_while_it_serves() {
    let mut client = with_two_dirs();
    for at in 0..20 {
        assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["a"])))), (0, at));
    }
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE);
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE, "it is on its way");
    client.run_jobs_once();
    let dirs = client.call(&DescribeLogDirsRequest { topics: None }).results;
    let shown: Vec<_> = dirs[1].topics.iter().flat_map(|topic| &topic.partitions).collect();
    assert!(shown.iter().any(|it| it.partition_index == 0 && it.is_future_key), "{shown:?}");
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (0, 20));
    finish(&mut client);
    assert_eq!(own_folders(&client), [false, true]);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["c"])))), (0, 21));
    for (offset, value) in [(0, "a"), (20, "b"), (21, "c")] {
        assert_has(&mut client, offset, value, "moved");
    }
    let dirs = client.call(&DescribeLogDirsRequest { topics: None }).results;
    let has = |at: usize| {
        dirs[at].topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.partition_index == 0)
    };
    assert_eq!([has(0), has(1)], [false, true]);
    client.advance(Duration::from_secs(61));
    client.run_jobs();
    assert_eq!(folders(&client), [vec![], vec!["orders-0".to_owned()]], "nothing is left behind");
    client.restart();
    assert_has(&mut client, 21, "c", "restarted");
}

#[test]
fn a_producer_is_known_where_its_records_are_gone() {
    let mut client = setup::start(Options {
        log_dirs: 2,
        topic_configs: vec![("segment.bytes", "1048576")],
        ..Options::default()
    });
    let first = idempotent(client.now, 7, 0, 0, &["a"]);
    assert_eq!(produced(&client.call(&produce(1, first.clone()))), (0, 0));
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE);
    finish(&mut client);
    assert_eq!(produced(&client.call(&produce(1, first))), (0, 0), "it is a duplicate there too");
    client.crash(CrashMode::ProcessKill);
    let next = idempotent(client.now, 7, 0, 1, &["b"]);
    assert_eq!(produced(&client.call(&produce(1, next))), (0, 1));
}

#[test]
fn what_cannot_be_moved_is_refused_by_name() {
    let mut client = with_two_dirs();
    assert_eq!(alter(&mut client, "orders", "/elsewhere"), ErrorCode::LOG_DIR_NOT_FOUND);
    assert_eq!(alter(&mut client, "unknown", "/more"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(alter(&mut client, &"x".repeat(249), "/more"), ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(alter(&mut client, "orders", "/data"), ErrorCode::NONE, "it is there");
    assert_eq!(copies(&client), 0);
}

#[test]
fn a_move_that_is_taken_back_leaves_nothing() {
    let mut client = with_two_dirs();
    client.call(&produce(1, batch(client.now, &["a"])));
    for path in ["/more", "/data"] {
        assert_eq!(alter(&mut client, "orders", path), ErrorCode::NONE);
    }
    finish(&mut client);
    client.run_until_idle();
    assert_eq!(own_folders(&client), [true, false]);
    // So does a topic that is deleted on its way.
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE);
    client.run_jobs_once();
    client.publish(&[metadata::delete(ORDERS)]);
    client.run_jobs();
    client.advance(Duration::from_secs(61));
    client.run_jobs();
    assert_eq!(folders(&client), [Vec::<String>::new(), vec![]]);
}

#[test]
fn a_full_directory_delays_a_move_and_a_failed_one_ends_it() {
    let mut client = with_two_dirs();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.disk.set_capacity(client.disk.space_used() + 10);
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE);
    client.run_jobs();
    assert_eq!(own_folders(&client), [true, false]);
    client.disk.set_capacity(1 << 30);
    client.advance(Duration::from_secs(5));
    finish(&mut client);
    assert_eq!(own_folders(&client), [false, true]);
    assert_eq!(alter(&mut client, "orders", "/data"), ErrorCode::NONE);
    let kind = FaultKind::Io { torn: 0 };
    client.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
    client.run_jobs();
    assert_eq!(
        produced(&client.call(&produce(1, batch(client.now, &["b"])))),
        (0, 1),
        "it serves where it is"
    );
    assert_eq!(alter(&mut client, "orders", "/data"), ErrorCode::KAFKA_STORAGE_ERROR);
}

/// What a failed sync has lost is still in memory, and looks whole to the next one.
#[test]
fn a_copy_that_finds_no_room_when_it_is_synced_ends_its_directory() {
    let mut client = with_two_dirs();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.run_jobs();
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE);
    let kind = FaultKind::Full { torn: 0 };
    client.disk.inject(Fault { operation: Some(Operation::Sync), after: 0, count: 1, kind });
    client.run_jobs();
    assert!(!client.disk.has_faults());
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(own_folders(&client)[0], "it serves where it is");
}

/// The controller knows the replica where it goes, and must hear that it was lost where it lay: it would look for no new leader.
#[test]
fn a_directory_that_fails_at_the_end_of_a_move_takes_the_replica_along() {
    let mut client = with_two_dirs();
    client.call(&produce(1, batch(client.now, &["a"])));
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE);
    let told = |client: &BrokerHost| {
        let placed = client.to_node.iter().filter_map(|input| match input {
            NodeMessage::ReplicasPlaced { replicas } => Some(replicas),
            _ => None,
        });
        placed.flatten().filter(|(id, _)| id.partition == 0).map(|(_, at)| at.0.as_u128()).last()
    };
    while told(&client) != Some(1001) {
        client.run_jobs_once();
        client.advance(Duration::from_millis(100));
    }
    assert_eq!(own_folders(&client), [true, false], "it is on its way");
    let kind = FaultKind::Io { torn: 0 };
    client.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
    client.call(&produce(1, batch(client.now, &["b"])));
    assert_eq!(told(&client), Some(1000));
}

/// Moves a replica under writes until the power goes at an operation, counted from the beginning of the move. What was
/// acknowledged, and whether the move had ended before.
fn live(client: &mut BrokerHost, cut_at: u64) -> (Vec<(i64, String)>, bool) {
    let mut acknowledged = Vec::new();
    for at in 0..3 {
        let value = format!("before-{at}");
        let Outcome::Pending(id) = write(client, &value) else { panic!("the disk works") };
        client.run_jobs();
        let response =
            client.take_response::<ProduceRequest>(id, newest(ottla_protocol::api::ApiKey::Produce));
        acknowledged.push((produced(&response.unwrap()).1, value));
    }
    client.disk.lose_power_at(client.disk.operations() + cut_at, 31);
    alter(client, "orders", "/more");
    let mut waiting = Vec::new();
    for at in 0..25 {
        let value = format!("during-{at}");
        match write(client, &value) {
            Outcome::Response(offset) => acknowledged.push((offset, value)),
            Outcome::Pending(id) => waiting.push((id, value)),
            _ => {}
        }
        client.run_jobs_once();
        assign(client);
        client.advance(Duration::from_millis(20));
        waiting.retain(|(id, value)| {
            match client.take_response::<ProduceRequest>(*id, newest(ottla_protocol::api::ApiKey::Produce)) {
                Some(response) if produced(&response).0 == 0 => {
                    acknowledged.push((produced(&response).1, value.clone()));
                    false
                }
                Some(_) => false,
                None => true,
            }
        });
    }
    (acknowledged, own_folders(client) == [false, true])
}

#[test]
fn a_power_cut_at_any_time_of_a_move_loses_nothing_acknowledged() {
    let mut cut_at = 0;
    loop {
        let mut has_ended = false;
        // Two of the four at each operation: the neighbours have the others.
        for survival in [SURVIVALS[cut_at as usize % 4], SURVIVALS[(cut_at as usize + 1) % 4]] {
            let what = format!("power cut at operation {cut_at} of the move, {survival:?} survived");
            let mut client = with_two_dirs();
            let (acknowledged, arrived) = live(&mut client, cut_at);
            has_ended = arrived;
            client.crash(survival);
            for (offset, value) in &acknowledged {
                assert_has(&mut client, *offset, value, &what);
            }
            client.run_jobs();
            finish(&mut client);
            let [old, new] = own_folders(&client);
            assert!(old != new, "{what}: {:?}", folders(&client));
            for (offset, value) in &acknowledged {
                assert_has(&mut client, *offset, value, &what);
            }
            let response = client.call(&produce(1, batch(client.now, &["after"])));
            assert_eq!(produced(&response).0, 0, "{what}");
        }
        if has_ended && cut_at > 100 {
            return;
        }
        cut_at += 1;
        assert!(cut_at < 2000, "the move does not end");
    }
}

#[test]
fn a_copy_that_lost_the_end_of_a_segment_is_not_taken_for_whole() {
    let mut client = setup::start(Options {
        log_dirs: 2,
        topic_configs: vec![("segment.bytes", "1048576"), ("max.message.bytes", "1048576")],
        ..Options::default()
    });
    let value = |at: usize| format!("{at}").repeat(700_000);
    for at in 0..6 {
        assert_eq!(produced(&client.call(&produce(1, batch(client.now, &[&value(at)])))), (0, at as i64));
    }
    assert_eq!(alter(&mut client, "orders", "/more"), ErrorCode::NONE);
    for _ in 0..4 {
        client.run_jobs_once();
    }
    // The power goes, and takes the end of a segment that had not been synced.
    let copy = folders(&client)[1][0].clone();
    let first = Path::new("/more").join(copy).join("00000000000000000001.log");
    client.disk.corrupt(&first, |bytes| bytes.clear());
    client.crash(CrashMode::ProcessKill);
    finish(&mut client);
    assert_eq!(own_folders(&client), [false, true]);
    for at in 0..6 {
        assert_has(&mut client, at as i64, &value(at), "moved");
    }
}

#[test]
fn a_copy_that_finds_no_room_holds_up_no_acknowledgement() {
    for after in 0..60 {
        let mut client = with_two_dirs();
        client.call(&produce(1, batch(client.now, &["a"])));
        let kind = FaultKind::Full { torn: 0 };
        client.disk.inject(Fault { operation: Some(Operation::Write), after, count: 1, kind });
        alter(&mut client, "orders", "/more");
        for at in 0..6 {
            let Outcome::Pending(id) = write(&mut client, &format!("{at}")) else { continue };
            // No time passes.
            for _ in 0..50 {
                client.run_jobs();
                assign(&mut client);
            }
            let version = newest(ottla_protocol::api::ApiKey::Produce);
            let answer = client.take_response::<ProduceRequest>(id, version);
            assert!(answer.is_some(), "write {at} with no room at write {after} of the disk");
        }
    }
}

#[test]
fn a_topic_recreated_at_any_step_of_a_move_keeps_its_new_log() {
    for steps in 0..8 {
        let mut client = with_two_dirs();
        client.call(&produce(1, batch(client.now, &["old"])));
        alter(&mut client, "orders", "/more");
        for _ in 0..steps {
            client.run_jobs_once();
            // The copy has an unsynced record when it takes over, so the source log stays for a step.
            client.call(&produce(1, batch(client.now, &["old"])));
            assign(&mut client);
        }
        client.publish(&[vec![metadata::delete(ORDERS)], metadata::create(metadata::ORDERS_AGAIN)].concat());
        let request = produce_to(metadata::ORDERS_AGAIN, 0, 1, batch(client.now, &["new"]));
        assert_eq!(produced(&client.call(&request)), (0, 0), "{steps} steps");
        client.advance(Duration::from_secs(61));
        client.run_until_idle();
        assert_eq!(folders(&client), [vec!["orders-0".to_owned()], vec![]], "{steps} steps");
    }
}

/// The directory that the shard last reported for `orders-0`.
fn last_reported_directory(client: &BrokerHost) -> Option<u128> {
    client.to_node.iter().rev().find_map(|input| match input {
        NodeMessage::ReplicasPlaced { replicas } => {
            replicas.last().map(|(_, directory)| directory.0.as_u128())
        }
        _ => None,
    })
}

#[test]
fn a_target_that_fills_up_or_stalls_during_the_assignment_blocks_no_acknowledgement() {
    for is_stalled in [false, true] {
        let mut client = with_two_dirs();
        client.call(&produce(1, batch(client.now, &["a"])));
        alter(&mut client, "orders", "/more");
        client.run_jobs();
        assert_eq!(last_reported_directory(&client), Some(1001), "the controller has yet to assign it");
        let waiting = write(&mut client, "b").pending();
        let (copy, flush): (Vec<_>, Vec<_>) = std::mem::take(&mut client.jobs)
            .into_iter()
            .partition(|(_, job)| matches!(job, Job::Copy { .. }));
        client.jobs = flush;
        client.run_jobs();
        assert_eq!(client.responses.len(), 0, "the acknowledgement waits for the copy");
        let mut hanging = Vec::new();
        if is_stalled {
            hanging = copy;
            client.handle_all(|| ShardInput::LogDirStalled { log_dir: 1, is_stalled });
        } else {
            let kind = FaultKind::Full { torn: 0 };
            client.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
            client.jobs = copy;
            client.run_jobs();
        }
        let version = newest(ottla_protocol::api::ApiKey::Produce);
        assert_eq!(produced(&client.take_response::<ProduceRequest>(waiting, version).unwrap()), (0, 1));
        assert_eq!(last_reported_directory(&client), Some(1000), "the source is the replica again");

        client.jobs = hanging;
        client.handle_all(|| ShardInput::LogDirStalled { log_dir: 1, is_stalled: false });
        finish(&mut client);
        assert_eq!(own_folders(&client), [false, true]);
        assert_has(&mut client, 1, "b", "moved after the target recovered");
    }
}

#[test]
fn a_move_may_use_the_brokers_whole_rate() {
    let broker_configs = vec![("replica.alter.log.dirs.io.max.bytes.per.second", "1000000")];
    let mut client = setup::start(Options { log_dirs: 2, broker_configs, ..Options::default() });
    for _ in 0..6 {
        client.call(&produce(1, batch(client.now, &[&"x".repeat(900_000)])));
    }
    let start = client.now.mono;
    alter(&mut client, "orders", "/more");
    finish(&mut client);
    // Four pauses of 0.9 s, in steps of 100 ms: the first batch and the last one do not wait.
    let elapsed = client.now.mono.since(start);
    assert!((3600..4500).contains(&elapsed.as_millis()), "{elapsed:?}");
}

#[test]
fn records_deleted_at_any_step_of_a_move_stay_deleted_after_a_crash() {
    for (steps, later_steps) in (0..10).flat_map(|steps| (0..4).map(move |later| (steps, later))) {
        for survival in [CrashMode::ProcessKill, CrashMode::LoseUnsynced] {
            let mut client = with_two_dirs();
            write(&mut client, "deleted");
            write(&mut client, "kept");
            client.run_jobs();
            alter(&mut client, "orders", "/more");
            let step = |client: &mut BrokerHost| {
                client.run_jobs_once();
                assign(client);
                client.advance(Duration::from_millis(20));
            };
            (0..steps).for_each(|_| step(&mut client));
            let id = client.send(2, &super::offsets::delete("orders", &[(0, 1)])).pending();
            let response = loop {
                step(&mut client);
                if let Some(response) = client.take_response::<DeleteRecordsRequest>(id, 2) {
                    break response;
                }
            };
            assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
            (0..later_steps).for_each(|_| step(&mut client));
            client.crash(survival);
            client.run_jobs();
            let earliest = client.call(&list_offsets(0, -2)).topics[0].partitions[0].offset;
            assert_eq!(earliest, 1, "{steps} and {later_steps} steps, {survival:?} survived");
        }
    }
}
