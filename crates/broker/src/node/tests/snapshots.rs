//! Tests of metadata snapshots.

use ottla_metadata::controller::Outcome;
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_storage::io::simulated::CrashMode;
use ottla_storage::layout::{DELETED_TOPICS, TEMPORARY_SUFFIX};

use super::*;
use crate::node::metadata_log::{BOOTSTRAP_SNAPSHOT, QuorumJobDone, SnapshotWritten};

fn checkpoints(disk: &SimulatedDisk) -> Vec<String> {
    let entries = disk.shared().list(Path::new("/a/__cluster_metadata-0")).unwrap();
    entries.into_iter().map(|entry| entry.name).filter(|name| name.contains(".checkpoint")).collect()
}

#[test]
fn snapshot_is_taken_one_hour_after_change() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 3);
    harness.advance(Duration::from_secs(3599));
    assert_eq!(checkpoints(&disk).len(), 1, "only the bootstrap snapshot");
    harness.advance(Duration::from_secs(2));
    let end = harness.node.image().provenance.last_contained_offset.next();
    assert_eq!(checkpoints(&disk)[1], format!("{:020}-0000000001.checkpoint", end.0));
    assert_eq!(
        harness.node.poll_deadline(),
        harness.node.snapshots.clean_at,
        "an idle node has only the retention deadline"
    );
}

#[test]
fn due_snapshot_waits_for_end_of_transaction_without_busy_loop() {
    let commit = |harness: &mut Harness, record| {
        let outcome = Outcome { records: vec![record], response: (), atomic: false };
        let now = harness.now.wall;
        assert!(harness.node.control().append(outcome, now).is_ok());
        harness.handle(NodeInput::Tick);
        harness.run();
    };
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    commit(&mut harness, MetadataRecord::BeginTransaction(Default::default()));
    assert!(harness.node.control().in_transaction());

    harness.set_time(harness.now.mono + Duration::from_secs(3601));
    harness.handle(NodeInput::Tick);
    harness.run();
    assert!(harness.node.poll_deadline() > harness.now.mono, "the host would spin");
    assert_eq!(checkpoints(&disk).len(), 1, "only the bootstrap snapshot");

    commit(&mut harness, MetadataRecord::EndTransaction(Default::default()));
    assert_eq!(checkpoints(&disk).len(), 2);
}

#[test]
fn restarts_do_not_grow_log_without_bound() {
    let disk = SimulatedDisk::new(0);
    let limits = "metadata.log.max.record.bytes.between.snapshots=20000\nmetadata.max.retention.bytes=50000\n\
                  metadata.log.segment.bytes=8388608\n";
    let mut harness = Harness::start(&disk, &setup(limits), 1);
    harness.create_topic("orders", 30);
    harness.stop();
    // Each restart appends two records per partition, as in Kafka: about 3 kB.
    for seed in 2..30 {
        Harness::start(&disk, &setup(limits), seed).stop();
    }
    let formatted = "00000000000000000000-0000000000.checkpoint";
    assert!(checkpoints(&disk).iter().all(|name| name != formatted), "{:?}", checkpoints(&disk));
}

#[test]
fn image_from_snapshot_equals_image_from_log() {
    let disk = SimulatedDisk::new(0);
    let small = setup("metadata.log.max.record.bytes.between.snapshots=1000\n");
    let mut harness = Harness::start(&disk, &small, 1);
    for at in 0..20 {
        harness.create_topic(&format!("topic-{at}"), 3);
    }
    let image = Arc::clone(harness.node.image());
    assert!(checkpoints(&disk).len() > 3, "{:?}", checkpoints(&disk));
    drop(harness);
    disk.crash(CrashMode::ProcessKill);

    // Boot from the newest snapshot and the records after it, then from the log alone.
    let from_snapshot = Harness::boot_with(&disk, &small, 2).unwrap().booted.image;
    let expect_same = |other: &MetadataImage| {
        assert_eq!(topic_names(other), topic_names(&image));
        let ids = |image: &MetadataImage| image.topics.iter().map(|topic| topic.id).collect::<Vec<_>>();
        assert_eq!(
            (ids(other), &other.configs, &other.features),
            (ids(&image), &image.configs, &image.features)
        );
    };
    expect_same(&from_snapshot);
    disk.crash(CrashMode::ProcessKill);
    for name in &checkpoints(&disk)[1..] {
        disk.shared().remove_file(&Path::new("/a/__cluster_metadata-0").join(name)).unwrap();
    }
    let from_log = Harness::boot_with(&disk, &small, 2).unwrap().booted.image;
    expect_same(&from_log);
    // Booting twice with the same seed from the same state appends the same records.
    assert_eq!(lasting(&from_snapshot).configs, lasting(&from_log).configs);
}

#[test]
fn size_retention_deletes_old_snapshots_and_keeps_one() {
    let disk = SimulatedDisk::new(0);
    let small = setup(
        "metadata.log.max.record.bytes.between.snapshots=1000\nmetadata.max.retention.bytes=1000\n\
         metadata.log.segment.bytes=8388608\n",
    );
    let mut harness = Harness::start(&disk, &small, 1);
    for at in 0..20 {
        harness.create_topic(&format!("topic-{at}"), 3);
    }
    assert_eq!(checkpoints(&disk).len(), 1, "{:?}", checkpoints(&disk));
    let names = topic_names(harness.node.image());
    drop(harness);
    disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(topic_names(Harness::start(&disk, &small, 2).node.image()), names);
}

#[test]
fn expired_snapshot_is_deleted_on_time() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup("metadata.max.retention.ms=86400000\n"), 1);
    harness.advance(Duration::from_secs(3600));
    assert_eq!(checkpoints(&disk).len(), 2);
    harness.advance(Duration::from_secs(23 * 3600 + 1));
    assert_eq!(checkpoints(&disk).len(), 1, "the bootstrap snapshot has expired");
    assert_eq!(harness.node.poll_deadline(), Monotonic::NEVER);
}

/// Found by the simulator: on a slow disk a fetched snapshot overtook the node's own, and the node spun on
/// its retention deadline.
#[test]
fn snapshot_completed_below_log_start_is_deleted() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup("metadata.max.retention.ms=1000\n"), 1);
    harness.advance(Duration::from_secs(3602));
    assert_eq!(checkpoints(&disk).len(), 1);
    let now = harness.node.now;
    let late = SnapshotWritten::new(BOOTSTRAP_SNAPSHOT, 100, start_time().wall);
    let quorum = &mut harness.node.control().metadata_log;
    quorum.handle(QuorumJobDone::Snapshot(Ok(late)), now).unwrap();
    quorum.clean(now).unwrap();
    assert_eq!(quorum.clean_at(), None);
}

#[test]
fn corrupt_obsolete_snapshot_is_deleted() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    for name in ["orders", "sales"] {
        harness.create_topic(name, 1);
        harness.advance(Duration::from_secs(3601));
    }
    harness.stop();
    let [_formatted, old, newest] = checkpoints(&disk).try_into().unwrap();
    let dir = Path::new("/a/__cluster_metadata-0");
    disk.shared().remove_file(&dir.join("00000000000000000000-0000000000.checkpoint")).unwrap();
    disk.flip_bit(&dir.join(old), 8 * 100);
    let mut harness = Harness::start(&disk, &setup(""), 2);
    harness.advance(Duration::from_secs(1));
    assert_eq!(checkpoints(&disk), [newest]);
    assert_eq!(topic_names(harness.node.image()), ["orders", "sales"]);
}

#[test]
fn corrupt_newest_snapshot_is_set_aside_and_partial_one_is_removed() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.advance(Duration::from_secs(3600));
    let newest = checkpoints(&disk).pop().unwrap();
    harness.stop();
    let dir = Path::new("/a/__cluster_metadata-0");
    let part = dir.join(format!("{newest}.part"));
    disk.shared().open(&part, ottla_storage::io::OpenMode::Create).unwrap();
    Harness::start(&disk, &setup(""), 2).stop();
    assert_eq!(disk.contents(&part), None);
    disk.flip_bit(&dir.join(&newest), 8 * 100);
    Harness::start(&disk, &setup(""), 3);
    assert_eq!(disk.names(&dir.join("corrupt")), [newest]);
}

/// Only the record of a deletion or the list allows the removal of a topic's remote segments.
#[test]
fn snapshot_waits_until_failed_write_of_deleted_topics_is_repeated() {
    let disk = SimulatedDisk::new(0);
    let listed = || ottla_storage::deleted_topics::read(&disk, Path::new("/a")).unwrap();
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic(REMOTE_LOG_METADATA, 1);
    harness.create_topic("orders", 1);
    let id = harness.node.image().topics.by_name("orders").unwrap().id;

    // A directory in the place of the temporary file fails only the writes of the list.
    let obstacle = PathBuf::from(format!("/a/{DELETED_TOPICS}{TEMPORARY_SUFFIX}"));
    disk.shared().create_dir_all(&obstacle).unwrap();
    let records = vec![RemoveTopicRecord { topic_id: id.0 }.into()];
    let now = harness.now.wall;
    assert!(harness.node.control().append(Outcome { records, response: (), atomic: false }, now).is_ok());
    harness.handle(NodeInput::Tick);
    harness.run();

    harness.advance(Duration::from_secs(3602));
    assert!(listed().is_empty());
    assert_eq!(checkpoints(&disk).len(), 1, "only the bootstrap snapshot");

    assert!(disk.shared().remove_dir_all(&obstacle).unwrap());
    harness.create_topic("other", 1);
    assert_eq!(listed(), [id]);
}
