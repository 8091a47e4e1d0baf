//! Tests of the repair of a corrupt metadata log (docs/design/recovery.md#metadata-repair).

use std::ops::Range;

use ottla_protocol::record::batches;
use ottla_storage::layout::{CORRUPT_METADATA_DIR, FORMER_METADATA_LOG, SnapshotName};

use super::*;

const DIR: &str = "/a/__cluster_metadata-0";
const TOPICS: [&str; 2] = ["a", "b"];
/// Positions in a batch of its base offset, length, epoch, magic, checksum, offset delta and first record.
const FIELDS: [usize; 10] = [0, 7, 9, 11, 13, 15, 16, 18, 26, 62];
const RECORD: usize = 62;

pub(super) fn segment() -> PathBuf {
    Path::new(DIR).join("00000000000000000000.log")
}

/// Returns the positions of the batches in the first segment.
fn positions(disk: &SimulatedDisk) -> Vec<Range<usize>> {
    let mut positions = Vec::new();
    let mut start = 0;
    for batch in batches(&disk.contents(&segment()).unwrap()) {
        let end = start + batch.unwrap().bytes().len();
        positions.push(start..end);
        start = end;
    }
    positions
}

fn flip(disk: &SimulatedDisk, batch: usize, byte: usize) {
    let position = positions(disk)[batch].start + byte;
    disk.flip_bit(&segment(), position as u64 * 8 + 1);
}

fn newest_snapshot(disk: &SimulatedDisk) -> PathBuf {
    let newest = disk.names(Path::new(DIR)).iter().filter_map(|name| SnapshotName::parse(name)).max();
    Path::new(DIR).join(newest.unwrap().to_string())
}

fn repair_count(host: &NodeHost) -> u64 {
    host.node.control.as_ref().unwrap().metadata_log.repair_count()
}

fn has_lost_records(host: &NodeHost) -> bool {
    host.node.control.as_ref().unwrap().metadata_log.quorum().has_lost_records()
}

fn with_topics(ids: &[i32], setup: fn(i32) -> NodeSetup) -> Cluster {
    let mut cluster = start(ids, setup);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    for name in TOPICS {
        cluster.create_topic(1, name);
    }
    cluster.advance(Duration::from_secs(1));
    cluster
}

fn kill(cluster: &mut Cluster, id: i32) -> SimulatedDisk {
    cluster.kill(id, Some(CrashMode::ProcessKill));
    cluster.disk(id).clone()
}

fn wait_for_repair(cluster: &mut Cluster, id: i32) {
    cluster.run_until("the log is repaired", |cluster| {
        repair_count(&cluster.nodes[&id]) > 0
            && cluster.knows_topics(&TOPICS)
            && cluster.is_every_broker_unfenced()
    });
    assert_eq!(cluster.disk(id).contents(&Path::new(DIR).join(FORMER_METADATA_LOG)), None);
}

/// Returns a single node whose snapshot has the topic `a`, and whose log then adds `b`.
fn only_voter(properties: &str) -> Harness {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(properties), 1);
    harness.create_topic("a", 1);
    harness.advance(Duration::from_secs(3601));
    harness.create_topic("b", 1);
    harness
}

#[test]
fn flipped_bit_in_any_field_shortens_log_to_its_intact_batches() {
    let original = kill(&mut with_topics(&[1, 2, 3], combined), 3);
    let intact = original.contents(&segment()).unwrap();
    let positions = positions(&original);
    for batch in [0, 1, positions.len() / 2, positions.len() - 1] {
        for byte in FIELDS {
            let disk = original.copy(None);
            flip(&disk, batch, byte);
            let host = Harness::boot_with(&disk, &combined(3), 1).unwrap();
            assert!(has_lost_records(&host), "batch {batch}, byte {byte}");
            assert_eq!(disk.contents(&segment()).unwrap(), intact[..positions[batch].start], "byte {byte}");
        }
    }
}

#[test]
fn torn_write_is_no_corruption() {
    let original = kill(&mut with_topics(&[1, 2, 3], combined), 3);
    let intact = original.contents(&segment()).unwrap();
    let last = &intact[positions(&original).pop().unwrap()];
    for torn in [Vec::new(), last[..last.len() - 1].to_vec(), vec![0; 700], [&[0; 1024], last].concat()] {
        let disk = original.copy(None);
        disk.corrupt(&segment(), |bytes| bytes.extend(&torn));
        let host = Harness::boot_with(&disk, &combined(3), 1).unwrap();
        assert_eq!((has_lost_records(&host), repair_count(&host)), (false, 0));
        assert_eq!(disk.contents(&segment()).unwrap(), intact);
    }
}

#[test]
fn loss_of_acknowledged_batch_is_noticed_above_committed_offset() {
    let original = kill(&mut with_topics(&[1, 2, 3], combined), 3);
    let last = positions(&original).pop().unwrap();

    // This voids the first line, so that no record is known to be committed.
    original.flip_bit(Path::new("/a/.ottla_committed_metadata"), 0);
    for size in [last.start, last.end - 1, last.end] {
        let disk = original.copy(None);
        disk.corrupt(&segment(), |bytes| bytes.truncate(size));
        let host = Harness::boot_with(&disk, &combined(3), 1).unwrap();
        assert_eq!(has_lost_records(&host), size < last.end, "size {size}");
    }
}

#[test]
fn loss_is_remembered_after_power_loss_at_any_step_of_start() {
    let original = kill(&mut with_topics(&[1, 2, 3], combined), 3);
    // Only the corrupt log itself shows that the node has had the later records.
    original.remove_file(Path::new("/a/.ottla_committed_metadata")).unwrap();
    original.sync_all(Path::new("/a")).unwrap();
    flip(&original, 2, RECORD);
    original.record_forks();
    drop(Harness::boot_with(&original, &combined(3), 1).unwrap());

    for fork in original.take_forks() {
        let disk = fork.crash(0, CrashMode::LoseUnsynced, 1);
        assert!(has_lost_records(&Harness::boot_with(&disk, &combined(3), 2).unwrap()));
    }
}

#[test]
fn voter_and_observer_fetch_lost_records_and_keep_corrupt_file() {
    let setup = |id| if id == 4 { node_setup(id, "broker", STATIC_VOTERS) } else { combined(id) };
    let mut cluster = with_topics(&[1, 2, 3, 4], setup);
    for id in [3, 4] {
        let disk = kill(&mut cluster, id);
        flip(&disk, 2, RECORD);
        let corrupt = disk.contents(&segment());
        cluster.boot(id);
        wait_for_repair(&mut cluster, id);

        let aside = Path::new(DIR).join(CORRUPT_METADATA_DIR).join(segment().file_name().unwrap());
        assert_eq!(disk.contents(&aside), corrupt);
    }
}

#[test]
fn voters_that_are_corrupt_at_different_offsets_repair_each_other() {
    let mut cluster = with_topics(&[1, 2, 3], combined);
    for (id, batch) in [(1, 0), (2, 2), (3, 4)] {
        flip(&kill(&mut cluster, id), batch, RECORD);
    }
    for id in 1..=3 {
        cluster.boot(id);
    }
    for id in 1..=3 {
        wait_for_repair(&mut cluster, id);
    }
}

#[test]
fn leader_repairs_batch_that_it_reads_for_follower() {
    for byte in [7, 15, RECORD] {
        let mut cluster = with_topics(&[1, 2, 3], combined);
        let leader = cluster.leader().unwrap();
        let follower = leader % 3 + 1;
        kill(&mut cluster, follower).corrupt(&segment(), Vec::clear);
        flip(cluster.disk(leader), 2, byte);

        // The third voter would send its records as soon as the leader fails to.
        cluster.partition(follower, follower % 3 + 1);
        cluster.boot(follower);

        wait_for_repair(&mut cluster, leader);
        assert_eq!(cluster.leader(), Some(leader));
        assert_eq!(cluster.disk(leader).contents(&segment()), None);

        // The follower's log now starts at the leader's snapshot, so no local record can replace that.
        let disk = kill(&mut cluster, follower);
        disk.flip_bit(&newest_snapshot(&disk), 800);
        cluster.boot(follower);
        wait_for_repair(&mut cluster, follower);
    }
}

#[test]
fn only_voter_starts_only_if_snapshot_covers_corruption() {
    let disk = only_voter("").stop();
    let uncovered = disk.copy(None);
    flip(&disk, 1, RECORD);
    for seed in [2, 3] {
        let harness = Harness::start(&disk, &setup(""), seed);
        assert_eq!(topic_names(harness.node.image()), TOPICS);
        harness.stop();
    }

    flip(&uncovered, positions(&uncovered).len() - 2, RECORD);
    let before = uncovered.synced_files(Path::new(DIR));
    let error = boot_error(&uncovered, &setup(""));
    assert!(matches!(error, BootError::Quorum(OpenMetadataLogError::Corrupt(_))), "{error}");
    assert_eq!(uncovered.synced_files(Path::new(DIR)), before);
}

#[test]
fn scrubber_repairs_log_and_snapshot_of_running_node() {
    let faults: [fn(&SimulatedDisk); 4] = [
        |disk| flip(disk, positions(disk).len() - 1, RECORD),
        |disk| disk.corrupt(&segment(), Vec::clear),
        |disk| assert!(disk.remove_file(&segment()).unwrap()),
        |disk| disk.flip_bit(&newest_snapshot(disk), 800),
    ];
    for fault in faults {
        let mut harness = only_voter("ottla.scrubber.enable=true\nottla.scrubber.interval.ms=600000\n");
        assert_eq!(repair_count(&harness), 0);
        fault(&harness.disk);
        harness.advance(Duration::from_secs(1800));
        assert_eq!(repair_count(&harness), 1);

        let restarted = Harness::start(&harness.stop(), &setup(""), 2);
        assert_eq!(topic_names(restarted.node.image()), TOPICS);
        assert_eq!(repair_count(&restarted), 0);
    }
}
