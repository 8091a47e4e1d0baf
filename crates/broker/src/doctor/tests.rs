//! Tests of the doctor on a log directory with various faults.

use std::io::IoSlice;

use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicId, TopicPartition, Uuid};
use ottla_storage::config::LogConfig;
use ottla_storage::io::OpenMode;
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::journal::{Journal, JournalContents};
use ottla_storage::layout::Seal;
use ottla_storage::log::Log;
use ottla_storage::log_dir::{CheckpointKind, LogDir, MetaProperties};

use super::*;

const LOG: &str = "/data/orders-0/00000000000000000000.log";
const EPOCHS: &str = "/data/orders-0/leader-epoch-checkpoint";

/// Returns a cleanly stopped, formatted directory with one partition of five records and no metadata log.
fn directory() -> SimulatedDisk {
    let (disk, dir, log) = running_directory(|_| {});
    log.close().unwrap().run().unwrap();
    dir.write_clean_shutdown(7).unwrap();
    disk
}

/// Returns such a directory after a power loss. Each record was committed to the journal.
fn directory_after_power_loss() -> SimulatedDisk {
    let mut journal = None;
    let (disk, ..) = running_directory(|(disk, log)| {
        let new = || Journal::new(disk.shared(), Path::new("/data"), 1 << 20, JournalContents::default());
        let flushed = journal.get_or_insert_with(new).commit(vec![log.journal_ticket().unwrap()], 1).unwrap();
        log.mark_flushed(flushed[0].as_ref().unwrap());
    });
    disk.crash(CrashMode::LoseUnsynced);
    disk
}

fn running_directory(
    mut after_append: impl FnMut((&SimulatedDisk, &mut Log)),
) -> (SimulatedDisk, LogDir, Log) {
    let disk = SimulatedDisk::new(1);
    let mut dir = LogDir::open(disk.shared(), Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let id = DirectoryId(Uuid::from_u128(1 << 70));
    dir.write_meta_properties(MetaProperties::new("cluster".into(), BrokerId(3), id)).unwrap();
    let now = Now::default();
    let topic_id = Some(TopicId(Uuid::from_u128(1 << 90)));
    let replica_dir = Path::new("/data/orders-0");
    let config = Arc::new(LogConfig::default());
    let mut log = Log::create(disk.shared(), replica_dir, config, topic_id, Offset::ZERO, now, 1).unwrap();
    for at in 0..5 {
        let mut batch =
            BatchBuilder::new(BatchOptions { base_offset: Offset(at), ..BatchOptions::default() });
        batch.append(Timestamp(at), None, Some(b"a record of some length"), &[]).unwrap();
        let context = ottla_storage::append::FollowerContext {
            leader_epoch: ottla_protocol::types::LeaderEpoch(0),
            now,
        };
        log.append_as_follower(&batch.build(), &context).unwrap();
        after_append((&disk, &mut log));
    }
    let partition = TopicPartition::new("orders", 0);
    for kind in [CheckpointKind::RecoveryPoint, CheckpointKind::HighWatermark] {
        dir.write_checkpoint(kind, [(&partition, Offset(5))]).unwrap();
    }
    (disk, dir, log)
}

fn diagnose(disk: &SimulatedDisk) -> Diagnosis {
    let paths = [PathBuf::from("/data")];
    examine(&disk.shared(), &paths, ScanDepth::Thorough, Now::default(), &mut |_| {})
}

fn repair(disk: &SimulatedDisk, diagnosis: &Diagnosis) {
    for repair in diagnosis.findings.iter().filter_map(|finding| finding.repair.as_ref()) {
        repair.run(disk).unwrap();
    }
}

#[test]
fn healthy_directory_is_described() {
    let disk = directory();
    let found = diagnose(&disk);
    assert_eq!(found.findings, []);
    let dir = &found.directories[0];
    assert_eq!((dir.cluster_id.as_deref(), dir.node_id), (Some("cluster"), Some(BrokerId(3))));
    assert!(dir.was_clean && !dir.is_in_use);
    assert_eq!(dir.replicas[0].offsets, Some((0, 5)));
    assert_eq!(dir.size(), disk.contents(Path::new(LOG)).unwrap().len() as u64);
}

#[test]
fn corruption_is_reported_with_file_and_position_and_repaired() {
    let disk = directory();
    let size = disk.contents(Path::new(LOG)).unwrap().len() / 5;
    disk.corrupt(Path::new(LOG), |bytes| bytes[2 * size + 70] ^= 1);
    let found = diagnose(&disk);
    assert!(found.has_problems());
    let [finding] = &found.findings[..] else { panic!("{:?}", found.findings) };
    assert_eq!((&*finding.path, finding.position), (Path::new(LOG), Some(2 * size as u64)));
    assert!(finding.description.contains("the record at offset 2 is lost"), "{}", finding.description);
    repair(&disk, &found);
    assert!(!diagnose(&disk).has_problems(), "{:?}", diagnose(&disk).findings);
}

#[test]
fn records_that_are_only_in_journal_are_no_problem() {
    let found = diagnose(&directory_after_power_loss());
    assert!(!found.has_problems(), "{:?}", found.findings);
    assert!(found.findings.iter().any(|it| it.description.ends_with("are only in the journal")));
    assert_eq!(found.directories[0].replicas[0].offsets, Some((0, 5)));
}

#[test]
fn corrupt_journal_stops_start_until_it_is_repaired() {
    let disk = directory_after_power_loss();
    let dir = Path::new("/data");
    let path = JournalContents::read(&disk, dir).unwrap().files[0].in_dir(dir);
    disk.corrupt(&path, |bytes| bytes[2 * 4096 + 70] ^= 1);
    let start = || crate::node::read_journal(&disk, dir, &MetadataImage::default(), false);
    let error = start().unwrap_err().to_string();
    assert!(
        error.contains("corrupt from position 8192 to 12288") && error.contains("ottla doctor"),
        "{error}"
    );
    let found = diagnose(&disk);
    assert_eq!((&found.findings[0].path, found.findings[0].position), (&path, Some(8192)));
    repair(&disk, &found);
    start().unwrap();
    assert_eq!(diagnose(&disk).directories[0].replicas[0].offsets, Some((0, 2)));
}

#[test]
fn corrupt_last_commit_loses_only_its_own_records() {
    let disk = directory_after_power_loss();
    let dir = Path::new("/data");
    let path = JournalContents::read(&disk, dir).unwrap().files[0].in_dir(dir);
    disk.corrupt(&path, |bytes| bytes[4 * 4096 + 70] ^= 1);
    let segment = disk.open(Path::new(LOG), OpenMode::Create).unwrap();
    segment.write_at(&[IoSlice::new(b"half a batch")], 0).unwrap();
    let found = diagnose(&disk);
    let problems = found.findings.iter().filter(|it| it.severity == Severity::Problem);
    let problems: Vec<_> = problems.map(|it| it.description.as_str()).collect();
    assert_eq!(problems, ["the records from offset 4 on are lost, although they had been synced"]);
}

#[test]
fn locked_directory_is_reported_as_in_use() {
    let disk = directory();
    let lock = disk.lock(Path::new("/data/.lock")).unwrap();
    assert!(diagnose(&disk).directories[0].is_in_use);
    drop(lock);
    assert!(!diagnose(&disk).directories[0].is_in_use);
}

#[test]
fn findings_that_startup_handles_are_notes() {
    let disk = directory();
    disk.remove_file(Path::new("/data/.kafka_cleanshutdown")).unwrap();
    disk.create_dir_all(Path::new("/data/old-1.0123456789abcdef0123456789abcdef-delete")).unwrap();
    let file = disk.open(Path::new(LOG), OpenMode::Existing).unwrap();
    file.write_at(&[IoSlice::new(b"half a batch")], file.len().unwrap()).unwrap();
    let found = diagnose(&disk);
    assert_eq!((found.findings.len(), found.has_problems()), (2, false), "{:?}", found.findings);
    assert!(!found.directories[0].was_clean);
}

#[test]
fn stray_directory_repair_removes_it_and_loses_records() {
    let disk = directory();
    let stray = Path::new("/data/gone-1.0123456789abcdef0123456789abcdef-stray");
    disk.create_dir_all(stray).unwrap();
    let found = diagnose(&disk);
    assert!(found.has_problems());
    let repair = found.findings[0].repair.clone().unwrap();
    assert!(repair.loses_records());
    repair.run(&disk).unwrap();
    assert!(!disk.exists(stray).unwrap() && !diagnose(&disk).has_problems());
}

#[test]
fn unreadable_log_directory_files_are_reported() {
    let disk = directory();
    disk.corrupt(Path::new("/data/recovery-point-offset-checkpoint"), |bytes| bytes[0] = b'x');
    let found = diagnose(&disk);
    assert!(found.findings[0].path.ends_with("recovery-point-offset-checkpoint"));
    disk.corrupt(Path::new("/data/meta.properties"), |bytes| bytes.truncate(3));
    assert!(diagnose(&disk).has_problems());
    assert!(diagnose(&SimulatedDisk::new(0)).has_problems(), "there is no such directory");
}

/// Returns a directory without a metadata log, whose log starts at offset 2 and has local records from 5 to 9
/// in the leader epoch 1. `epochs` is its leader epoch checkpoint.
fn tiered_directory(epochs: &str) -> SimulatedDisk {
    let (disk, dir, mut log) = running_directory(|_| {});
    let now = Now::default();
    let leader_epoch = ottla_protocol::types::LeaderEpoch(1);
    log.roll(now.wall).unwrap();
    for at in 5..10 {
        let mut batch = BatchBuilder::new(BatchOptions {
            base_offset: Offset(at),
            leader_epoch,
            ..BatchOptions::default()
        });
        batch.append(Timestamp(at), None, Some(b"a record of some length"), &[]).unwrap();
        log.append_as_follower(&batch.build(), &ottla_storage::append::FollowerContext { leader_epoch, now })
            .unwrap();
    }
    log.close().unwrap().run().unwrap();

    // Local retention removes the seal before the segment.
    let replica_dir = Path::new("/data/orders-0");
    let seal = disk.list(replica_dir).unwrap().iter().find_map(|entry| Seal::parse(&entry.name)).unwrap();
    disk.remove_file(&seal.in_dir(replica_dir)).unwrap();
    for suffix in ["log", "index", "timeindex"] {
        disk.remove_file(&Path::new(LOG).with_extension(suffix)).unwrap();
    }
    disk.corrupt(Path::new(EPOCHS), |bytes| *bytes = epochs.into());
    dir.write_checkpoint(CheckpointKind::LogStartOffset, [(&TopicPartition::new("orders", 0), Offset(2))])
        .unwrap();
    disk.create_dir_all(Path::new("/data/remote-log-index-cache")).unwrap();
    for name in ["/data/remote-log-metadata-0.snapshot", "/data/remote-log-metadata-0.snapshot.tmp"] {
        disk.open(Path::new(name), OpenMode::Create).unwrap();
    }
    dir.write_clean_shutdown(7).unwrap();
    disk
}

#[test]
fn tiered_log_is_repaired_and_keeps_its_log_start_and_epochs() {
    let epochs = "0\n2\n0 2\n1 5\n";
    let disk = tiered_directory(epochs);
    assert_eq!(diagnose(&disk).findings, []);
    disk.flip_bit(Path::new("/data/orders-0/00000000000000000005.log"), 8 * 70);
    assert!(diagnose(&disk).has_problems());
    repair(&disk, &diagnose(&disk));
    let found = diagnose(&disk);
    assert!(!found.has_problems(), "{:?}", found.findings);
    assert_eq!(found.directories[0].replicas[0].offsets, Some((2, 10)));
    assert_eq!(disk.contents(Path::new(EPOCHS)), Some(epochs.into()));
}

#[test]
fn wrong_epoch_checkpoint_is_set_aside_only_without_remote_epochs() {
    for (epochs, has_repair) in [("0\n2\n0 2\n1 7\n", false), ("0\n2\n0 5\n1 7\n", true)] {
        let found = diagnose(&tiered_directory(epochs));
        let [finding] = &found.findings[..] else { panic!("{:?}", found.findings) };
        assert_eq!((&*finding.path, finding.repair.is_some()), (Path::new(EPOCHS), has_repair));
    }
}
