//! Several log directories: where replicas lie, and what becomes of them when a directory fails.

use ottla_metadata::delta::MetadataDelta;
use ottla_metadata::image::{LeaderRecoveryState, PartitionRegistration};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::types::{BrokerId, PartitionId, TopicId, Uuid};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind, Survival};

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

    /// Tells where the topic's replicas lie, as the shards do: in turn in every directory.
    fn place(&mut self, topic: &str) {
        let directories = self.directories();
        let image = Arc::clone(self.node.image());
        let placed = partitions(&image, topic).into_iter().enumerate();
        let replicas = placed.map(|(at, (id, _))| (id, directories[at % directories.len()])).collect();
        self.tell(NodeInput::FromShard(NodeMessage::ReplicasPlaced { replicas }));
        self.run();
    }

    fn fail(&mut self, log_dir: usize) {
        self.tell(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir }));
        self.run();
    }

    fn leaders(&self, topic: &str) -> Vec<i32> {
        partitions(self.node.image(), topic).iter().map(|(_, partition)| partition.leader.0).collect()
    }
}

#[test]
fn the_image_knows_the_directory_of_every_replica() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 3);
    let [a, b] = harness.directories()[..] else { panic!("two directories") };
    let of = |harness: &Harness| -> Vec<_> {
        let partitions = partitions(harness.node.image(), "orders");
        partitions.into_iter().map(|(_, partition)| partition.directories).collect()
    };
    assert_eq!(of(&harness), [[DirectoryId::UNASSIGNED]; 3]);
    harness.place("orders");
    assert_eq!(of(&harness), [[a], [b], [a]]);
    // What is known makes no records when it is told again.
    let end = harness.node.image().provenance;
    harness.place("orders");
    assert_eq!(harness.node.image().provenance, end);
    harness.stop();
    assert_eq!(of(&Harness::start(&disk, &setup(""), 2)), [[a], [b], [a]]);
}

#[test]
fn one_directory_is_assigned_by_the_controller_itself() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup("log.dirs=/a\n"), 1);
    harness.create_topic("orders", 1);
    let [(_, partition)] = &partitions(harness.node.image(), "orders")[..] else { panic!("one partition") };
    assert_eq!(partition.directories, harness.directories());
}

#[test]
fn a_failed_directory_takes_its_partitions_offline_and_leaves_the_others() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 4);
    harness.place("orders");
    let a = harness.directories()[0];
    harness.fail(1);
    assert_eq!(harness.leaders("orders"), [1, -1, 1, -1]);
    assert_eq!(harness.node.image().cluster.broker(BrokerId(1)).unwrap().log_dirs, [a]);
    // A topic that is created now knows where it goes.
    harness.create_topic("later", 1);
    assert_eq!(partitions(harness.node.image(), "later")[0].1.directories, [a]);
}

#[test]
fn a_directory_that_fails_before_the_broker_serves_is_reported_when_it_does() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 4);
    harness.place("orders");
    harness.stop();
    let mut harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    harness.tell(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 1 }));
    harness.shards_ready();
    harness.run();
    assert_eq!(harness.leaders("orders"), [1, -1, 1, -1]);
    assert_eq!(harness.node.image().cluster.broker(BrokerId(1)).unwrap().log_dirs.len(), 1);
}

#[test]
fn a_directory_whose_checkpoints_cannot_be_written_has_failed_for_the_shards_too() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 2);
    harness.place("orders");
    let entry = PartitionCheckpoint {
        log_dir: 1,
        topic: "orders".into(),
        partition: 1,
        recovery_point: Offset(7),
        log_start_offset: Offset(0),
        high_watermark: Offset(7),
        cleaned_up_to: None,
    };
    harness.tell(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(0), entries: vec![entry] }));
    harness.tell(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(1), entries: Vec::new() }));
    harness.set_time(harness.now.mono + Duration::from_secs(60));
    harness.tell(NodeInput::Tick);
    harness.poll();
    disk.inject(Fault {
        operation: Some(Operation::Write),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    harness.run();
    let told = |effect: &NodeEffect| matches!(effect, NodeEffect::LogDirFailed { log_dir: 1 });
    assert_eq!(harness.effects.iter().filter(|effect| told(effect)).count(), 1);
    assert_eq!(harness.leaders("orders"), [1, -1]);
}

#[test]
fn a_shard_without_logs_does_not_vouch_for_the_others() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.tell(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(0), entries: Vec::new() }));
    harness.tell(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(2), entries: Vec::new() }));
    harness.set_time(harness.now.mono + Duration::from_secs(60));
    harness.tell(NodeInput::Tick);
    harness.poll();
    let operations = disk.operations();
    harness.run();
    assert_eq!(disk.operations(), operations, "shard 1 has said nothing yet");
}

#[test]
fn partitions_of_a_directory_that_is_gone_at_start_are_offline_until_it_is_back() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 4);
    harness.place("orders");
    harness.stop();
    let properties = disk.contents(Path::new("/b/meta.properties")).unwrap();
    disk.corrupt(Path::new("/b/meta.properties"), |bytes| bytes.truncate(3));
    let harness = Harness::start(&disk, &setup(""), 2);
    let seen: Vec<_> = harness.booted.log_dirs.iter().map(|dir| (dir.index, dir.is_offline)).collect();
    assert_eq!(seen, [(0, false), (1, true)]);
    assert_eq!(harness.leaders("orders"), [1, -1, 1, -1]);
    // As in Kafka the stop before counts as unclean: what is offline can vouch for nothing.
    let state = |at: usize| partitions(harness.node.image(), "orders")[at].1.leader_recovery_state;
    assert_eq!([state(0), state(1)], [LeaderRecoveryState::Recovering, LeaderRecoveryState::Recovered]);
    harness.stop();
    disk.corrupt(Path::new("/b/meta.properties"), |bytes| bytes.clone_from(&properties));
    assert_eq!(Harness::start(&disk, &setup(""), 3).leaders("orders"), [1, 1, 1, 1]);
}

/// A killed process leaves everything in the page cache: its replicas may go on leading, as after a clean stop. (Found by the
/// simulation: with one broker killed, one without power and one away, the one that had forgotten was elected.)
#[test]
fn a_killed_broker_is_trusted_unless_its_machine_or_a_directory_failed() {
    use LeaderRecoveryState::{Recovered, Recovering};
    use Survival::{Everything, Nothing};
    for (survival, has_failed, expected) in
        [(Everything, false, Recovered), (Nothing, false, Recovering), (Everything, true, Recovering)]
    {
        let disk = SimulatedDisk::new(0);
        let mut harness = Harness::start(&disk, &setup(""), 1);
        harness.create_topic("orders", 1);
        if has_failed {
            harness.tell(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 1 }));
            harness.run();
        }
        drop(harness);
        disk.crash(survival);
        let harness = Harness::start(&disk, &setup(""), 2);
        assert!(harness.booted.log_dirs.iter().all(|dir| !dir.clean_shutdown), "logs are recovered");
        let state = partitions(harness.node.image(), "orders")[0].1.leader_recovery_state;
        assert_eq!(state, expected, "{survival:?}, a directory failed: {has_failed}");
    }
}

#[test]
fn leaders_that_have_recovered_after_an_unclean_stop_say_so() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 2);
    drop(harness);
    disk.crash(Survival::Nothing);
    let mut harness = Harness::start(&disk, &setup(""), 2);
    let states = |harness: &Harness| -> Vec<_> {
        let partitions = partitions(harness.node.image(), "orders");
        partitions.into_iter().map(|(_, partition)| partition.leader_recovery_state).collect()
    };
    assert_eq!(states(&harness), [LeaderRecoveryState::Recovering; 2], "the election was unclean");
    let ids: Vec<_> = partitions(harness.node.image(), "orders").into_iter().map(|(id, _)| id).collect();
    harness.tell(NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions: ids[1..].to_vec() }));
    harness.run();
    assert_eq!(states(&harness), [LeaderRecoveryState::Recovering, LeaderRecoveryState::Recovered]);
    let end = harness.node.image().provenance;
    harness.tell(NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions: ids[1..].to_vec() }));
    harness.run();
    assert_eq!(harness.node.image().provenance, end, "it is said once");
    harness.tell(NodeInput::FromShard(NodeMessage::LeadersRecovered { partitions: ids }));
    harness.run();
    assert_eq!(states(&harness), [LeaderRecoveryState::Recovered; 2]);
}

#[test]
fn cordoned_directories_are_told_to_the_controller() {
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

/// The folder of the first partition of a topic with a record in it, as a shard makes it.
fn make_folder(disk: &SimulatedDisk, image: &MetadataImage, topic: &str) {
    let id = image.topics.by_name(topic).unwrap().id;
    let folder = Path::new("/a").join(format!("{topic}-0"));
    disk.create_dir_all(&folder).unwrap();
    for (name, content) in [
        ("partition.metadata", ottla_storage::partition_metadata::format(id).into_bytes()),
        ("00000000000000000000.log", vec![1; 100]),
    ] {
        ottla_storage::io::replace_file(disk, &folder.join(name), &content).unwrap();
    }
    disk.sync_dir(Path::new("/a")).unwrap();
}

/// Else a crash soon after would have a new partition of the name begin, or be synced, where the old one did.
#[test]
fn what_checkpoints_say_of_a_stray_replica_goes_with_it() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    for topic in ["orders", "other"] {
        harness.create_topic(topic, 1);
        make_folder(&disk, harness.node.image(), topic);
    }
    drop(harness);
    let folder = Path::new("/a/orders-0/partition.metadata");
    let other = ottla_storage::partition_metadata::format(TopicId(Uuid::from_u128(7)));
    disk.corrupt(folder, |bytes| *bytes = other.into_bytes());
    let path = Path::new("/a/log-start-offset-checkpoint");
    ottla_storage::io::replace_file(&disk, path, b"0\n2\norders 0 500\nother 0 7\n").unwrap();
    let harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    let names: Vec<_> = harness.booted.log_dirs[0].replicas.iter().map(|replica| &replica.name).collect();
    assert_eq!(names, ["other-0"], "it is set aside");
    assert_eq!(disk.contents(path).unwrap(), b"0\n1\nother 0 7\n");
}

/// Seed 2000339 of three nodes: a power cut left a hole in the replica that was fetched anew, below the old one's recovery point.
#[test]
fn what_checkpoints_say_of_a_folder_that_was_removed_is_forgotten_before_another_is_made() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    harness.create_topic("other", 1);
    make_folder(&disk, harness.node.image(), "other");
    drop(harness);
    let paths = ["/a/recovery-point-offset-checkpoint", "/a/replication-offset-checkpoint"].map(Path::new);
    for path in paths {
        ottla_storage::io::replace_file(&disk, path, b"0\n2\norders 0 500\nother 0 7\n").unwrap();
    }
    drop(Harness::boot_with(&disk, &setup(""), 2).unwrap());
    disk.crash(Survival::Nothing);
    assert_eq!(paths.map(|path| disk.contents(path).unwrap()), [b"0\n1\nother 0 7\n"; 2]);
}

#[test]
fn what_checkpoints_say_of_a_deleted_partition_is_not_taken_for_a_new_one_of_its_name() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    for topic in ["orders", "other"] {
        harness.create_topic(topic, 1);
        make_folder(&disk, harness.node.image(), topic);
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
        disk.crash(Survival::Nothing);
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
fn a_replica_whose_topic_id_is_damaged_keeps_its_folder() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    let image = Arc::clone(harness.node.image());
    make_folder(&disk, &image, "orders");
    let folder = Path::new("/a/orders-0");
    let name = ottla_storage::layout::ReplicaDirName::parse("orders-0").unwrap();
    let path = folder.join("partition.metadata");
    let good = disk.contents(&path).unwrap();
    let why_stray = || why_stray(&disk, &image, BrokerId(1), &name, folder).unwrap();
    for bit in 0..good.len() as u64 * 8 {
        disk.flip_bit(&path, bit);
        if why_stray().is_some() {
            assert!(mend_topic_id(&disk, &image, BrokerId(1), &name, folder, true).unwrap(), "bit {bit}");
            assert_eq!(why_stray(), None, "bit {bit}");
        }
        disk.corrupt(&path, |bytes| bytes.clone_from(&good));
    }
    let other = ottla_storage::partition_metadata::format(TopicId(Uuid::from_u128(7)));
    disk.corrupt(&path, |bytes| *bytes = other.into_bytes());
    assert!(
        !mend_topic_id(&disk, &image, BrokerId(1), &name, folder, true).unwrap(),
        "it is another topic's"
    );
}

/// A topic that was deleted and made again while this broker was down: it is a replica, and not in sync.
#[test]
fn a_folder_without_a_topic_id_is_taken_over_only_by_a_topic_that_this_broker_is_in_sync_with() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    let ours = Arc::clone(harness.node.image());
    make_folder(&disk, &ours, "orders");
    let folder = Path::new("/a/orders-0");
    let path = folder.join("partition.metadata");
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
    // As a start of the only replica finds it: the registration has taken it out of the in-sync ones.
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
        assert_eq!(mend_topic_id(&disk, image, BrokerId(1), &name, folder, true).unwrap(), is_ours);
        assert_eq!(disk.contents(&path).is_some(), is_ours);
    }
}
