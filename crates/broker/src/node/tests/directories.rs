//! Tests of several log directories: replica placement and directory failures.

use ottla_metadata::delta::MetadataDelta;
use ottla_metadata::image::{LeaderRecoveryState, PartitionRegistration};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::types::{BrokerId, PartitionId, TopicId, Uuid};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use super::*;

fn partitions(image: &MetadataImage, topic: &str) -> Vec<(PartitionId, PartitionRegistration)> {
    let topic = image.topics.by_name(topic).unwrap();
    let id = |index: i32| PartitionId { topic_id: topic.id, partition: index };
    topic.partitions.iter().map(|(index, partition)| (id(*index), (**partition).clone())).collect()
}

impl Harness {
    fn directories(&self) -> Vec<DirectoryId> {
        self.booted.log_dirs.iter().map(|dir| dir.directory_id).collect()
    }

    /// Reports a round-robin placement of the topic's replicas, as the shards do.
    fn report_placement(&mut self, topic: &str) {
        let directories = self.directories();
        let image = Arc::clone(self.node.image());
        let placed = partitions(&image, topic).into_iter().enumerate();
        let replicas = placed.map(|(at, (id, _))| (id, directories[at % directories.len()])).collect();
        self.handle(NodeInput::FromShard(NodeMessage::ReplicasPlaced { replicas }));
        self.run();
    }

    fn fail(&mut self, log_dir: usize) {
        self.handle(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir }));
        self.run();
    }

    fn leaders(&self, topic: &str) -> Vec<i32> {
        partitions(self.node.image(), topic).iter().map(|(_, partition)| partition.leader.0).collect()
    }
}

#[test]
fn image_records_directory_of_every_replica() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 3);
    let [a, b] = harness.directories()[..] else { panic!("two directories") };
    let of = |harness: &Harness| -> Vec<_> {
        let partitions = partitions(harness.node.image(), "orders");
        partitions.into_iter().map(|(_, partition)| partition.directories).collect()
    };
    assert_eq!(of(&harness), [[DirectoryId::UNASSIGNED]; 3]);
    harness.report_placement("orders");
    assert_eq!(of(&harness), [[a], [b], [a]]);
    // Reporting the same placement again appends no records.
    let end = harness.node.image().provenance;
    harness.report_placement("orders");
    assert_eq!(harness.node.image().provenance, end);
    harness.stop();
    assert_eq!(of(&Harness::start(&disk, &setup(""), 2)), [[a], [b], [a]]);
}

#[test]
fn single_directory_is_assigned_by_controller() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup("log.dirs=/a\n"), 1);
    harness.create_topic("orders", 1);
    let [(_, partition)] = &partitions(harness.node.image(), "orders")[..] else { panic!("one partition") };
    assert_eq!(partition.directories, harness.directories());
}

#[test]
fn failed_directory_takes_only_its_partitions_offline() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 4);
    harness.report_placement("orders");
    let a = harness.directories()[0];
    harness.fail(1);
    assert_eq!(harness.leaders("orders"), [1, -1, 1, -1]);
    assert_eq!(harness.node.image().cluster.broker(BrokerId(1)).unwrap().log_dirs, [a]);
    // With one directory left, the controller assigns it to a new topic.
    harness.create_topic("later", 1);
    assert_eq!(partitions(harness.node.image(), "later")[0].1.directories, [a]);
}

#[test]
fn directory_failure_during_startup_is_reported_before_unfencing() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 4);
    harness.report_placement("orders");
    harness.stop();
    let mut harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    harness.handle(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 1 }));
    harness.shards_ready();
    harness.run();
    assert_eq!(harness.leaders("orders"), [1, -1, 1, -1]);
    assert_eq!(harness.node.image().cluster.broker(BrokerId(1)).unwrap().log_dirs.len(), 1);
}

#[test]
fn failed_checkpoint_write_fails_directory_for_shards() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 2);
    harness.report_placement("orders");
    let entry = PartitionCheckpoint {
        log_dir: 1,
        topic: "orders".into(),
        partition: 1,
        recovery_point: Offset(7),
        log_start_offset: Offset(0),
        high_watermark: Offset(7),
        cleaned_up_to: None,
    };
    harness
        .handle(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(0), entries: vec![entry] }));
    harness.handle(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(1), entries: Vec::new() }));
    harness.set_time(harness.now.mono + Duration::from_secs(60));
    harness.handle(NodeInput::Tick);
    harness.poll();
    disk.inject(Fault {
        operation: Some(Operation::Write),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    harness.run();
    let is_notification = |effect: &NodeEffect| matches!(effect, NodeEffect::LogDirFailed { log_dir: 1 });
    assert_eq!(harness.effects.iter().filter(|effect| is_notification(effect)).count(), 1);
    assert_eq!(harness.leaders("orders"), [1, -1]);
}

#[test]
fn report_of_shard_without_logs_does_not_complete_checkpoints() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.handle(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(0), entries: Vec::new() }));
    harness.handle(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(2), entries: Vec::new() }));
    harness.set_time(harness.now.mono + Duration::from_secs(60));
    harness.handle(NodeInput::Tick);
    harness.poll();
    let operations = disk.operations();
    harness.run();
    assert_eq!(disk.operations(), operations, "shard 1 has not reported yet");
}

#[test]
fn partitions_of_directory_missing_at_startup_are_offline_until_it_returns() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 4);
    harness.report_placement("orders");
    harness.stop();
    let properties = disk.contents(Path::new("/b/meta.properties")).unwrap();
    disk.corrupt(Path::new("/b/meta.properties"), |bytes| bytes.truncate(3));
    let harness = Harness::start(&disk, &setup(""), 2);
    let seen: Vec<_> = harness.booted.log_dirs.iter().map(|dir| (dir.index, dir.is_offline)).collect();
    assert_eq!(seen, [(0, false), (1, true)]);
    assert_eq!(harness.leaders("orders"), [1, -1, 1, -1]);
    // As in Kafka, the previous shutdown counts as unclean: an offline directory has no readable marker.
    let state = |at: usize| partitions(harness.node.image(), "orders")[at].1.leader_recovery_state;
    assert_eq!([state(0), state(1)], [LeaderRecoveryState::Recovering, LeaderRecoveryState::Recovered]);
    harness.stop();
    disk.corrupt(Path::new("/b/meta.properties"), |bytes| bytes.clone_from(&properties));
    assert_eq!(Harness::start(&disk, &setup(""), 3).leaders("orders"), [1, 1, 1, 1]);
}

/// A killed process leaves its writes in the page cache.
#[test]
fn killed_single_node_needs_no_unclean_election_unless_machine_or_directory_failed() {
    use CrashMode::{LoseUnsynced, ProcessKill};
    use LeaderRecoveryState::{Recovered, Recovering};
    for (crash_mode, has_failed, expected) in
        [(ProcessKill, false, Recovered), (LoseUnsynced, false, Recovering), (ProcessKill, true, Recovering)]
    {
        let disk = SimulatedDisk::new(0);
        let mut harness = Harness::start(&disk, &setup(""), 1);
        harness.create_topic("orders", 1);
        if has_failed {
            harness.handle(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 1 }));
            harness.run();
        }
        drop(harness);
        disk.crash(crash_mode);
        let harness = Harness::start(&disk, &setup(""), 2);
        assert!(harness.booted.log_dirs.iter().all(|dir| !dir.clean_shutdown), "logs are recovered");
        let state = partitions(harness.node.image(), "orders")[0].1.leader_recovery_state;
        assert_eq!(state, expected, "{crash_mode:?}, a directory failed: {has_failed}");
    }
}

#[test]
fn leaders_report_recovery_after_unclean_shutdown() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 2);
    drop(harness);
    disk.crash(CrashMode::LoseUnsynced);
    let mut harness = Harness::start(&disk, &setup(""), 2);
    let states = |harness: &Harness| -> Vec<_> {
        let partitions = partitions(harness.node.image(), "orders");
        partitions.into_iter().map(|(_, partition)| partition.leader_recovery_state).collect()
    };
    assert_eq!(states(&harness), [LeaderRecoveryState::Recovering; 2], "the election was unclean");
    let ids: Vec<_> = partitions(harness.node.image(), "orders").into_iter().map(|(id, _)| id).collect();
    harness.handle(NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions: ids[1..].to_vec() }));
    harness.run();
    assert_eq!(states(&harness), [LeaderRecoveryState::Recovering, LeaderRecoveryState::Recovered]);
    let end = harness.node.image().provenance;
    harness.handle(NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions: ids[1..].to_vec() }));
    harness.run();
    assert_eq!(harness.node.image().provenance, end, "a repeated report appends nothing");
    harness.handle(NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions: ids }));
    harness.run();
    assert_eq!(states(&harness), [LeaderRecoveryState::Recovered; 2]);
}

#[test]
fn cordoned_directories_are_reported_to_controller() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup("cordoned.log.dirs=/b\n"), 1);
    let [a, b] = harness.directories()[..] else { panic!("two directories") };
    let cordoned = |harness: &Harness| {
        harness.node.image().cluster.broker(BrokerId(1)).unwrap().cordoned_log_dirs.clone()
    };
    assert_eq!(cordoned(&harness), Some(vec![b]));
    let set = |value: &str| IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configs: vec![AlterableConfig {
                name: "cordoned.log.dirs".into(),
                config_operation: 0,
                value: Some(value.into()),
            }],
        }],
        validate_only: false,
    };
    for (value, expected) in [("*", vec![a, b]), ("/a", vec![a]), ("", vec![])] {
        let response = harness.call(&set(value), 1);
        assert_eq!(response.responses[0].error_code, 0, "{:?}", response.responses[0].error_message);
        harness.run();
        assert_eq!(cordoned(&harness), Some(expected));
    }
}

#[test]
fn request_to_controller_may_only_remove_cordons() {
    use super::authorization::{Via, call, user};
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    for (via, value, code) in [
        (Via::Controller, "/a", 40),
        (Via::Broker, "/a,/b", 0),
        (Via::Controller, "/a", 0),
        (Via::Controller, "/a,/b", 40),
        (Via::Envelope, "/a,/b", 0),
    ] {
        let request = super::configs::incremental("1", "cordoned.log.dirs", value);
        let response = call(&mut harness, via, &user("admin"), &request);
        assert_eq!(response.responses[0].error_code, code, "{via:?} {value}");
    }
}

#[test]
fn static_cordon_is_reported_once_metadata_version_supports_it() {
    use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
    let setup = NodeSetup { release_version: "4.2".parse().ok(), ..setup("cordoned.log.dirs=*\n") };
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup, 1);
    let is_open =
        |harness: &Harness| harness.node.image().cluster.broker(BrokerId(1)).unwrap().has_uncordoned_dir();
    assert!(is_open(&harness));

    let upgrade = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 30 };
    harness.node.append(Outcome { records: vec![upgrade.into()], response: (), atomic: true }).unwrap();
    harness.run();
    assert!(!is_open(&harness));
}

/// Creates the directory of a topic's first partition with a non-empty segment, as a shard would.
fn create_replica_dir(disk: &SimulatedDisk, image: &MetadataImage, topic: &str) {
    let id = image.topics.by_name(topic).unwrap().id;
    let replica_dir = Path::new("/a").join(format!("{topic}-0"));
    disk.create_dir_all(&replica_dir).unwrap();
    for (name, content) in [
        ("partition.metadata", ottla_storage::partition_metadata::format(id).into_bytes()),
        ("00000000000000000000.log", vec![1; 100]),
    ] {
        ottla_storage::io::replace_file(disk, &replica_dir.join(name), &content).unwrap();
    }
    disk.sync_dir(Path::new("/a")).unwrap();
}

/// Otherwise, after an early crash, a new partition of that name would inherit the old log start offset or
/// recovery point.
#[test]
fn checkpoint_entries_of_stray_replica_are_removed() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    for topic in ["orders", "other"] {
        harness.create_topic(topic, 1);
        create_replica_dir(&disk, harness.node.image(), topic);
    }
    drop(harness);
    let replica_dir = Path::new("/a/orders-0/partition.metadata");
    let other = ottla_storage::partition_metadata::format(TopicId(Uuid::from_u128(7)));
    disk.corrupt(replica_dir, |bytes| *bytes = other.into_bytes());
    let path = Path::new("/a/log-start-offset-checkpoint");
    ottla_storage::io::replace_file(&disk, path, b"0\n2\norders 0 500\nother 0 7\n").unwrap();
    let harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    let names: Vec<_> = harness.booted.log_dirs[0].replicas.iter().map(|replica| &replica.name).collect();
    assert_eq!(names, ["other-0"], "orders-0 is stray");
    assert_eq!(disk.contents(path).unwrap(), b"0\n1\nother 0 7\n");
}

/// Seed 2000339 with three nodes: a power loss left a hole in the refetched replica, below the old replica's
/// recovery point.
#[test]
fn checkpoint_entries_of_removed_directory_are_durably_removed_at_startup() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    harness.create_topic("other", 1);
    create_replica_dir(&disk, harness.node.image(), "other");
    drop(harness);
    let paths = ["/a/recovery-point-offset-checkpoint", "/a/replication-offset-checkpoint"].map(Path::new);
    for path in paths {
        ottla_storage::io::replace_file(&disk, path, b"0\n2\norders 0 500\nother 0 7\n").unwrap();
    }
    drop(Harness::boot_with(&disk, &setup(""), 2).unwrap());
    disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(paths.map(|path| disk.contents(path).unwrap()), [b"0\n1\nother 0 7\n"; 2]);
}

#[test]
fn checkpoint_entries_of_deleted_partition_do_not_apply_to_recreated_one() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    for topic in ["orders", "other"] {
        harness.create_topic(topic, 1);
        create_replica_dir(&disk, harness.node.image(), topic);
    }
    drop(harness);
    let deleted = "/a/orders-0.0123456789abcdef0123456789abcdef-delete";
    disk.create_dir_all(Path::new(deleted)).unwrap();
    disk.sync_dir(Path::new("/a")).unwrap();
    let entries = b"0\n2\norders 0 500\nother 0 7\n";
    for name in ["log-start-offset-checkpoint", "recovery-point-offset-checkpoint"] {
        ottla_storage::io::replace_file(&disk, &Path::new("/a").join(name), entries).unwrap();
    }
    for round in 0..2 {
        disk.crash(CrashMode::LoseUnsynced);
        let mut harness = Harness::boot_with(&disk, &setup(""), 2 + round).unwrap();
        let replica = harness.booted.log_dirs[0].replicas.iter().find(|it| it.name == "orders-0").unwrap();
        assert_eq!(replica.log_start_offset, Offset(0), "round {round}");
        assert_eq!(replica.recovery_point, Offset(0));
        harness.shards_ready();
        harness.run();
        assert!(
            disk.contents(Path::new("/a/log-start-offset-checkpoint")).unwrap().ends_with(b"other 0 7\n")
        );
    }
}

#[test]
fn corrupt_topic_id_is_repaired() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    let image = Arc::clone(harness.node.image());
    create_replica_dir(&disk, &image, "orders");
    let replica_dir = Path::new("/a/orders-0");
    let name = ottla_storage::layout::ReplicaDirName::parse("orders-0").unwrap();
    let path = replica_dir.join("partition.metadata");
    let good = disk.contents(&path).unwrap();
    let stray_reason = || stray_reason(&disk, &image, BrokerId(1), &name, replica_dir).unwrap();
    for bit in 0..good.len() as u64 * 8 {
        disk.flip_bit(&path, bit);
        if stray_reason().is_some() {
            assert!(
                repair_topic_id(&disk, &image, BrokerId(1), &name, replica_dir, true).unwrap(),
                "bit {bit}"
            );
            assert_eq!(stray_reason(), None, "bit {bit}");
        }
        disk.corrupt(&path, |bytes| bytes.clone_from(&good));
    }
    let other = ottla_storage::partition_metadata::format(TopicId(Uuid::from_u128(7)));
    disk.corrupt(&path, |bytes| *bytes = other.into_bytes());
    assert!(
        !repair_topic_id(&disk, &image, BrokerId(1), &name, replica_dir, true).unwrap(),
        "the id belongs to another topic"
    );
}

/// The topic was deleted and recreated while this broker was down, so the broker is a replica but not in
/// sync.
#[test]
fn directory_without_topic_id_is_adopted_only_if_broker_is_in_isr_or_elr() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    let ours = Arc::clone(harness.node.image());
    create_replica_dir(&disk, &ours, "orders");
    let replica_dir = Path::new("/a/orders-0");
    let path = replica_dir.join("partition.metadata");
    let name = ottla_storage::layout::ReplicaDirName::parse("orders-0").unwrap();
    let topic = ours.topics.by_name("orders").unwrap();
    let mut delta = MetadataDelta::new(&ours);
    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: topic.id.0,
        isr: Some(vec![2]),
        leader: 2,
        ..Default::default()
    };
    delta.replay(ours.provenance, &change.into()).unwrap();
    let others = delta.apply();
    // The state when the only replica restarts: its registration has moved it from the ISR to the ELR.
    let mut delta = MetadataDelta::new(&ours);
    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: topic.id.0,
        isr: Some(Vec::new()),
        eligible_leader_replicas: Some(vec![1]),
        leader: -1,
        ..Default::default()
    };
    delta.replay(ours.provenance, &change.into()).unwrap();
    let at_start = delta.apply();
    for (image, is_ours) in [(&*ours, true), (&others, false), (&at_start, true)] {
        disk.shared().open(&path, ottla_storage::io::OpenMode::Truncate).unwrap();
        disk.shared().remove_file(&path).unwrap();
        assert_eq!(repair_topic_id(&disk, image, BrokerId(1), &name, replica_dir, true).unwrap(), is_ours);
        assert_eq!(disk.contents(&path).is_some(), is_ours);
    }
}

/// The next topic with the name of a deleted one would begin at its end, and report lost records.
#[test]
fn checkpoint_entry_without_directory_is_missing_replica_only_if_its_topic_exists() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    drop(harness);
    for path in ["/a/recovery-point-offset-checkpoint", "/a/replication-offset-checkpoint"] {
        ottla_storage::io::replace_file(&disk, Path::new(path), b"0\n2\ndeleted 0 500\norders 0 7\n")
            .unwrap();
    }

    let harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    let orders = ottla_protocol::types::TopicPartition::new("orders", 0);
    assert_eq!(harness.booted.log_dirs[0].missing, [(orders, Offset(7))]);
}
