//! Tests of startup: fresh, after a restart, and on foreign directories.

use std::io::IoSlice;

use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::{ConfigResource, LeaderRecoveryState};
use ottla_protocol::types::{BrokerId, TopicId};
use ottla_storage::io::OpenMode;
use ottla_storage::io::simulated::{Fault, FaultKind};
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};
use ottla_storage::log_dir::LogDir;
use ottla_storage::partition_metadata;

use super::*;

#[test]
fn fresh_node_formats_directories_and_forms_cluster() {
    let disk = SimulatedDisk::new(0);
    let harness = Harness::start(&disk, &setup(""), 1);
    assert_eq!(harness.booted.cluster_id, "MkU3OEVBNTcwNTJENDM2Qg");
    assert_eq!(harness.booted.kraft_version, 1);
    let image = harness.node.image();
    assert_eq!(image.features.metadata_version, Some(MetadataVersion::DEFAULT));
    assert_eq!(image.features.finalized().len(), 6);
    let cluster = image.configs.get(&ConfigResource::cluster_default()).unwrap();
    assert_eq!(cluster.get("min.insync.replicas").map(|value| &**value), Some("1"));
    let broker = image.cluster.broker(BrokerId(1)).unwrap();
    assert_eq!((broker.fenced, broker.epoch.0), (false, harness.booted.broker_epoch));
    let directory_ids: Vec<_> = harness.booted.log_dirs.iter().map(|dir| dir.directory_id).collect();
    assert_eq!(broker.log_dirs, directory_ids);
    assert_eq!(image.cluster.controllers.len(), 1);
    // The records: LeaderChange, KRaftVersion and Voters; nine of the bootstrap transaction; the controller
    // and broker registrations; the unfencing.
    assert_eq!(harness.booted.broker_epoch, 13);
    assert_eq!(image.provenance.last_contained_offset, Offset(14));
    assert_eq!(
        harness.file("/a/__cluster_metadata-0/quorum-state").unwrap(),
        r#"{"leaderId":1,"leaderEpoch":1,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#
    );
}

#[test]
fn release_version_applies_only_to_new_cluster() {
    let levels = |harness: &Harness| {
        ["metadata.version", "share.version"].map(|name| harness.node.image().features.level(name))
    };
    let newer = NodeSetup { release_version: "4.4".parse().ok(), ..setup("") };
    assert_eq!(levels(&Harness::start(&SimulatedDisk::new(0), &newer, 1)), [33, 2]);
    let disk = Harness::start(&SimulatedDisk::new(0), &setup(""), 1).stop();
    assert_eq!(levels(&Harness::start(&disk, &newer, 2)), [30, 1]);
}

/// Kafka 4.4 formats a directory in this way.
#[test]
fn bootstrap_records_of_bootstrap_snapshot_are_written_to_log() {
    let disk = SimulatedDisk::new(0);
    let setup = setup("controller.quorum.voters=1@localhost:9093");
    let options = format::FormatOptions {
        cluster_id: None,
        node_id: BrokerId(1),
        log_dirs: vec!["/a".into(), "/b".into()],
        metadata_log_dir: "/a".into(),
        metadata_version: MetadataVersion::LATEST_PRODUCTION,
        features: Default::default(),
        quorum: format::InitialQuorum::Static,
        scram_credentials: Vec::new(),
        ignore_formatted: false,
    };
    format::format(&disk.shared(), &options, start_time().wall, 1).unwrap();
    let snapshot = Path::new("/a/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint");
    disk.create_dir_all(snapshot.parent().unwrap()).unwrap();
    disk.rename(Path::new("/a/bootstrap.checkpoint"), snapshot).unwrap();
    let harness = Harness::start(&disk, &setup, 1);
    let features = harness.node.image().features.clone();
    assert_eq!((features.level("metadata.version"), features.level("share.version")), (33, 2));
    // Other nodes never receive this snapshot, so the log alone must have the levels.
    let disk = harness.stop();
    disk.remove_file(snapshot).unwrap();
    assert_eq!(Harness::start(&disk, &setup, 2).node.image().features, features);
}

#[test]
fn broker_is_fenced_in_first_image_and_ready_follows_unfencing() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::boot_with(&disk, &setup(""), 1).unwrap();
    assert!(harness.booted.image.cluster.broker(BrokerId(1)).unwrap().fenced);
    harness.run();
    assert_eq!(harness.effects.len(), 0, "nothing happens before the shards are ready");
    harness.handle(NodeInput::FromShard(NodeMessage::ShardReady { shard: ShardId(1) }));
    harness.handle(NodeInput::FromShard(NodeMessage::ShardReady { shard: ShardId(1) }));
    harness.run();
    assert_eq!(harness.effects.len(), 0, "only one of two shards is ready");
    harness.handle(NodeInput::FromShard(NodeMessage::ShardReady { shard: ShardId(0) }));
    harness.run();
    let [NodeEffect::Publish { image, changes }, NodeEffect::Ready] = harness.effects.as_slice() else {
        panic!("{:?}", harness.effects)
    };
    assert!(!image.cluster.broker(BrokerId(1)).unwrap().fenced);
    let expected = MetadataChanges { brokers: [BrokerId(1)].into(), ..MetadataChanges::default() };
    assert_eq!(**changes, expected);
}

#[test]
fn startup_syncs_vote_with_first_batch_and_rest_in_one_sync() {
    let disk = SimulatedDisk::new(0);
    Harness::start(&disk, &setup(""), 1).stop();
    let mut harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    harness.shards_ready();
    harness.poll();
    assert_eq!(harness.jobs.len(), 2, "{:?}", harness.jobs);
    for _ in 0..2 {
        let done = harness.jobs.remove(0).run();
        harness.handle(NodeInput::JobDone(done));
    }
    harness.poll();
    assert_eq!(harness.jobs.len(), 1, "{:?}", harness.jobs);
    let done = harness.jobs.remove(0).run();
    harness.handle(NodeInput::JobDone(done));
    harness.poll();
    assert!(matches!(harness.effects.last(), Some(NodeEffect::Ready)));
}

#[test]
fn restart_keeps_state_and_starts_new_epoch() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 3);
    let before = Arc::clone(harness.node.image());
    let first_epoch = harness.booted.broker_epoch;
    harness.stop();

    let harness = Harness::start(&disk, &setup(""), 2);
    let after = harness.node.image();
    assert!(harness.booted.broker_epoch > first_epoch);
    assert!(harness.booted.log_dirs.iter().all(|dir| dir.clean_shutdown));
    assert_eq!(after.provenance.last_contained_epoch.0, 2);
    let old = before.topics.by_name("orders").unwrap();
    let new = after.topics.by_name("orders").unwrap();
    assert_eq!(old.id, new.id);
    for (index, partition) in &new.partitions {
        let old = old.partition(*index).unwrap();
        assert_eq!((partition.leader, &partition.isr), (BrokerId(1), &old.isr));
        assert_eq!(partition.leader_recovery_state, LeaderRecoveryState::Recovered, "a clean election");
        assert!(partition.leader_epoch > old.leader_epoch);
    }
    let without_topics =
        |image: &MetadataImage| MetadataImage { topics: Default::default(), ..lasting(image) };
    assert_eq!(without_topics(&before), without_topics(after));
}

#[test]
fn power_loss_is_remembered_until_a_clean_shutdown() {
    use ottla_storage::io::simulated::CrashMode::{LoseUnsynced, ProcessKill};

    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);

    let topic_id = Some(harness.node.image().topics.by_name("orders").unwrap().id);
    let dir = harness.booted.log_dirs[0].path.join("orders-0");
    let start = ottla_protocol::types::Offset::ZERO;
    let now = ottla_protocol::time::Now::default();
    let log = ottla_storage::log::Log::create(disk.shared(), &dir, Arc::default(), topic_id, start, now, 1);
    log.unwrap().close().unwrap().run().unwrap();

    let steps = [
        (Some(ProcessKill), false),
        (Some(LoseUnsynced), true),
        (Some(ProcessKill), true),
        (None, false),
        (Some(ProcessKill), false),
    ];
    for (seed, (crash, expected)) in (2..).zip(steps) {
        if let Some(mode) = crash {
            drop(harness);
            disk.crash(mode);
        } else {
            harness.stop();
        }
        harness = Harness::start(&disk, &setup(""), seed);
        assert_eq!(harness.booted.log_dirs[0].may_have_lost_writes, expected, "start {seed}");
    }
}

#[test]
fn broker_leads_again_after_crash() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    drop(harness);
    disk.crash(ottla_storage::io::simulated::CrashMode::LoseUnsynced);
    let harness = Harness::start(&disk, &setup(""), 2);
    assert!(harness.booted.log_dirs.iter().all(|dir| !dir.clean_shutdown));
    let partition = Arc::clone(harness.node.image().topics.by_name("orders").unwrap().partition(0).unwrap());
    assert_eq!((partition.leader, partition.isr.as_slice()), (BrokerId(1), &[BrokerId(1)][..]));
}

#[test]
fn static_single_voter_quorum_opens_with_and_without_config() {
    let disk = SimulatedDisk::new(0);
    let fixed = setup("controller.quorum.voters=1@localhost:9093\n");
    Harness::start(&disk, &fixed, 1).stop();
    assert_eq!(
        String::from_utf8(disk.contents(Path::new("/a/__cluster_metadata-0/quorum-state")).unwrap()).unwrap(),
        r#"{"clusterId":"","leaderId":1,"leaderEpoch":1,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1}],"data_version":0}"#
    );
    Harness::start(&disk, &fixed, 2).stop();
    let harness = Harness::start(&disk, &setup(""), 3);
    assert_eq!(harness.booted.kraft_version, 0);
}

#[test]
fn one_of_several_voters_waits_for_quorum() {
    let disk = SimulatedDisk::new(0);
    let several = setup("controller.quorum.voters=1@localhost:9093,2@localhost:9094\n");
    let mut booted = Node::boot(disk.shared(), &several, start_time(), 1).unwrap();
    assert!(booted.is_cluster_mode);
    assert_eq!((booted.broker_epoch, booted.log_dirs.len()), (-1, 0));
    let is_serving = |effect| matches!(effect, NodeEffect::Ready | NodeEffect::StartShards(_));
    assert!(!std::iter::from_fn(|| booted.node.poll_effect()).any(is_serving));
}

#[test]
fn foreign_directories_are_rejected_with_reason() {
    let disk = SimulatedDisk::new(0);
    Harness::start(&disk, &setup(""), 1).stop();

    let other_node = setup("node.id=2\n");
    let expected = "/a belongs to node 1, and this is node 2: set node.id=1, or use another directory";
    assert_eq!(boot_error(&disk, &other_node).to_string(), expected);

    let held = LogDir::open(disk.shared(), Path::new("/b")).unwrap();
    let expected = "log directory /b is locked: another broker is using it";
    assert_eq!(boot_error(&disk, &setup("")).to_string(), expected);
    drop(held);

    let other = SimulatedDisk::new(0);
    let fresh = NodeSetup {
        auto_format: AutoFormat::Always { cluster_id: None, scram_credentials: Vec::new() },
        ..setup("")
    };
    Harness::start(&other, &fresh, 5).stop();
    let foreign = other.contents(Path::new("/b/meta.properties")).unwrap();
    let own = disk.contents(Path::new("/b/meta.properties")).unwrap();
    disk.corrupt(Path::new("/b/meta.properties"), |bytes| bytes.clone_from(&foreign));
    assert_eq!(boot_error(&disk, &setup("")).to_string(), "/a and /b belong to different clusters");
    disk.corrupt(Path::new("/b/meta.properties"), |bytes| bytes.clone_from(&own));
    Harness::start(&disk, &setup(""), 2).stop();
}

#[test]
fn unreadable_data_directory_is_offline_and_unreadable_metadata_directory_is_fatal() {
    let disk = SimulatedDisk::new(0);
    Harness::start(&disk, &setup(""), 1).stop();
    disk.corrupt(Path::new("/b/meta.properties"), |bytes| bytes.truncate(3));
    let harness = Harness::start(&disk, &setup(""), 2);
    let dirs: Vec<_> = harness.booted.log_dirs.iter().map(|dir| (dir.path.clone(), dir.is_offline)).collect();
    assert_eq!(dirs, [(PathBuf::from("/a"), false), (PathBuf::from("/b"), true)]);
    assert_eq!(harness.node.image().cluster.broker(BrokerId(1)).unwrap().log_dirs.len(), 1);
    harness.stop();
    disk.corrupt(Path::new("/a/meta.properties"), |bytes| bytes.truncate(3));
    assert!(matches!(boot_error(&disk, &setup("")), BootError::LogDir(_)));
}

/// Source: Kafka `LogManager`, which exits in this case.
#[test]
fn node_without_usable_data_directory_does_not_start() {
    let disk = SimulatedDisk::new(0);
    let separate = setup("log.dirs=/a\nmetadata.log.dir=/m\n");
    Harness::start(&disk, &separate, 1).stop();
    let mut failures = 0;
    for after in 0..100 {
        disk.inject(Fault { operation: None, after, count: 1, kind: FaultKind::Io { torn: 0 } });
        match Harness::boot_with(&disk, &separate, 2) {
            Ok(harness) => assert!(!harness.booted.log_dirs[0].is_offline, "fault after {after} operations"),
            Err(error) => failures += u32::from(matches!(error, BootError::NoLogDirs(_))),
        }
        disk.clear_faults();
    }
    assert!(failures > 0);
}

#[test]
fn auto_format_requires_permission_and_empty_directories() {
    let disk = SimulatedDisk::new(0);
    let strict = NodeSetup { auto_format: AutoFormat::Never, ..setup("") };
    assert!(matches!(boot_error(&disk, &strict), BootError::NotFormatted(path) if path == Path::new("/a")));

    disk.shared().create_dir_all(Path::new("/b/orders-0")).unwrap();
    assert!(
        matches!(boot_error(&disk, &setup("")), BootError::DataWithoutIdentity(path) if path == Path::new("/b"))
    );

    // The disk of the metadata directory is not mounted.
    let disk = SimulatedDisk::new(0);
    Harness::start(&disk, &setup(""), 1).stop();
    let moved = setup("metadata.log.dir=/m\n");
    assert!(matches!(boot_error(&disk, &moved), BootError::MetadataDirectoryMissing { .. }));
}

#[test]
fn metadata_log_outside_metadata_directory_is_rejected() {
    let disk = SimulatedDisk::new(0);
    Harness::start(&disk, &setup(""), 1).stop();
    let swapped = setup("metadata.log.dir=/b\n");
    let error = boot_error(&disk, &swapped);
    assert!(
        matches!(&error, BootError::UnexpectedMetadataLog { found, .. } if found.starts_with("/a")),
        "{error}"
    );
}

#[test]
fn added_directory_is_formatted_and_registered() {
    let disk = SimulatedDisk::new(0);
    Harness::start(&disk, &setup("log.dirs=/a\n"), 1).stop();
    let harness = Harness::start(&disk, &setup(""), 2);
    assert_eq!(harness.node.image().cluster.broker(BrokerId(1)).unwrap().log_dirs.len(), 2);
    assert_eq!(harness.booted.log_dirs[1].path, Path::new("/b"));
}

#[test]
fn unknown_partition_directories_become_stray_and_deleted_ones_are_removed() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    harness.stop();
    let gone = "/b/gone-0.00000000000000000000000000000007-delete";
    for replica_dir in ["/a/orders-0", "/a/orders-1", "/b/unknown-0", gone] {
        disk.shared().create_dir_all(Path::new(replica_dir)).unwrap();
    }
    let mut harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    harness.run();
    let found: Vec<_> = harness.booted.log_dirs.iter().map(|dir| dir.replicas.len()).collect();
    assert_eq!(found, [1, 0]);
    let names = |dir: &str| -> Vec<String> {
        let entries = disk.shared().list(Path::new(dir)).unwrap();
        let replica_dirs =
            entries.into_iter().filter(|entry| entry.kind == ottla_storage::io::EntryKind::Directory);
        replica_dirs.map(|entry| entry.name).collect()
    };
    let a = names("/a");
    assert_eq!((&a[0][..], &a[1][..]), ("__cluster_metadata-0", "orders-0"));
    assert!(a[2].starts_with("orders-1.") && a[2].ends_with("-stray"), "{a:?}");
    let b = names("/b");
    assert!(b.len() == 1 && b[0].starts_with("unknown-0.") && b[0].ends_with("-stray"), "{b:?}");
}

/// Creates a replica directory with one segment and, if given, a topic id.
fn create_replica_dir(disk: &SimulatedDisk, replica_dir: &str, topic_id: Option<TopicId>, records: &[u8]) {
    let replica_dir = Path::new(replica_dir);
    disk.shared().create_dir_all(replica_dir).unwrap();
    let write = |name: &str, content: &[u8]| {
        let file = disk.shared().open(&replica_dir.join(name), OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(content)], 0).unwrap();
    };
    if let Some(id) = topic_id {
        write("partition.metadata", partition_metadata::format(id).as_bytes());
    }
    write("00000000000000000000.log", records);
}

#[test]
fn directory_of_previous_topic_with_same_name_becomes_stray() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    for name in ["again", "same", "unsynced", "empty", "lost"] {
        harness.create_topic(name, 1);
    }
    let id = harness.node.image().topics.by_name("same").unwrap().id;
    harness.stop();
    // Simulate a crash, after which a directory without a topic id may never have been synced.
    disk.shared().remove_file(Path::new("/a/.kafka_cleanshutdown")).unwrap();
    let other = TopicId(ottla_protocol::types::Uuid::from_u128(4711));
    create_replica_dir(&disk, "/a/again-0", Some(other), b"records of the topic that was deleted");
    create_replica_dir(&disk, "/a/same-0", Some(id), b"records");
    create_replica_dir(&disk, "/a/unsynced-0", None, b"records that were never synced");
    create_replica_dir(&disk, "/a/empty-0", None, b"");
    create_replica_dir(&disk, "/a/lost-0", Some(id), b"another topic's");
    let harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    let found: Vec<_> =
        harness.booted.log_dirs[0].replicas.iter().map(|replica| replica.name.as_str()).collect();
    assert_eq!(found, ["empty-0", "same-0"]);
    let entries = disk.shared().list(Path::new("/a")).unwrap();
    let strays: Vec<_> = entries.iter().filter_map(|entry| ReplicaDirName::parse(&entry.name)).collect();
    let strays: Vec<_> = strays.into_iter().filter(|name| name.kind == ReplicaDirKind::Stray).collect();
    let partitions: Vec<_> = strays.iter().map(|name| name.topic_partition.to_string()).collect();
    assert_eq!(partitions, ["again-0", "lost-0", "unsynced-0"]);
    let kept = disk.contents(&Path::new("/a").join(strays[0].as_str()).join("00000000000000000000.log"));
    assert_eq!(kept.unwrap(), b"records of the topic that was deleted", "nothing is deleted");
}

#[test]
fn replica_in_two_directories_fails_startup_if_metadata_names_neither() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    let id = harness.node.image().topics.by_name("orders").unwrap().id;
    harness.stop();
    create_replica_dir(&disk, "/a/orders-0", Some(id), b"records");
    create_replica_dir(&disk, "/b/orders-0", Some(id), b"records");
    let error = boot_error(&disk, &setup("")).to_string();
    assert!(error.contains("orders-0 is in both /a and /b: the metadata names neither"), "{error}");
}

#[test]
fn records_of_newer_version_are_rejected_with_reason() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::boot_with(&disk, &setup(""), 1).unwrap();
    let record = ottla_protocol::messages::feature_level_record::FeatureLevelRecord {
        name: "metadata.version".into(),
        feature_level: 99,
    };
    let newer = [record.into()];
    harness.run();
    let quorum = &mut harness.node.control().metadata_log;
    quorum.append(&newer, MetadataVersion::MINIMUM, start_time().wall).unwrap();
    quorum.maybe_write(start_time()).unwrap();
    drop(harness);
    disk.crash(ottla_storage::io::simulated::CrashMode::ProcessKill);
    let error = boot_error(&disk, &setup(""));
    assert!(matches!(error, BootError::Feature { level: 99, .. }), "{error}");
}
