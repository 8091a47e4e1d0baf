//! A lost segment is repaired, and is neither served around nor replicated (docs/design/recovery.md#holes).

use std::path::Path;

use ottla_metadata::image::ConfigResource;
use ottla_protocol::error::ErrorCode;
use ottla_storage::io::Disk;
use ottla_storage::layout::SEAL_GUARD;

use super::long_polls::reassign;
use super::*;

const MIDDLE: &str = "/data/orders-0/00000000000000000001.log";

/// Returns a cluster whose partition has three segments. The second has `middle`, with one batch per value.
fn written(replicas: &[i32], middle: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(3, 1, &[]);
    create(&mut cluster, replicas, &[("segment.ms", "1000")]);
    for segment in [&["a"][..], middle, &["z"][..]] {
        for value in segment {
            acknowledged(&mut cluster, 1, &[value]);
        }
        cluster.advance(seconds(6));
    }
    cluster
}

/// Empties the second segment of a running broker, and returns the error of the first fetch of it.
fn empty_middle(cluster: &mut Cluster, id: i32) -> ErrorCode {
    cluster.disk(id).corrupt(Path::new(MIDDLE), Vec::clear);
    ErrorCode(fetch(cluster, id, 1).error_code)
}

fn has_stray(cluster: &mut Cluster, id: i32) -> bool {
    cluster.disk(id).list(Path::new("/data")).unwrap().iter().any(|entry| entry.name.ends_with("-stray"))
}

#[test]
fn large_segment_that_was_removed_is_fetched_again() {
    let value = "b".repeat(800_000);
    let mut cluster = written(&[1, 2], &[value.as_str(); 4]);
    cluster.stop(2);
    assert!(cluster.disk(2).remove_file(Path::new(MIDDLE)).unwrap());

    cluster.start_trusted(2);
    cluster.advance(seconds(6));
    assert_equal_logs(&cluster, &[1, 2]);
}

#[test]
fn running_leader_repairs_emptied_segment_and_keeps_its_directory() {
    let mut cluster = written(&[1, 2], &["b"]);
    empty_middle(&mut cluster, 1);

    cluster.advance(seconds(2));
    assert_eq!(state(&mut cluster), "1 / 1,2");
    assert_eq!(values(&fetch(&mut cluster, 1, 1)), ["b"]);
}

#[test]
fn new_replica_passes_hole_only_after_skip() {
    let mut cluster = written(&[1], &["b", "c"]);
    assert_ne!(empty_middle(&mut cluster, 1), ErrorCode::NONE);
    reassign(&mut cluster, &[2]);
    cluster.advance(seconds(10));
    assert_eq!(state(&mut cluster), "1 / 1");

    let resource = ConfigResource::cluster_default();
    cluster.controller().store_config(&resource, "ottla.skip.corrupt.ranges", Some("orders-0@1"));
    cluster.publish();
    cluster.advance(seconds(15));
    assert_eq!(state(&mut cluster), "2 / 2");
    assert_eq!(values(&fetch(&mut cluster, 2, 3)), ["z"]);
}

#[test]
fn surplus_replica_is_deleted_only_if_another_is_intact() {
    for has_hole in [false, true] {
        let mut cluster = written(&[1, 2], &["b"]);
        if has_hole {
            // With the same hole on both, no repair precedes the reassignment.
            cluster.disk(2).corrupt(Path::new(MIDDLE), Vec::clear);
            assert_ne!(empty_middle(&mut cluster, 1), ErrorCode::NONE);
        }

        reassign(&mut cluster, &[1]);
        cluster.advance(seconds(30));
        assert!(cluster.log(2, 0).is_empty());
        assert_eq!(has_stray(&mut cluster, 2), has_hole);
    }
}

/// Removes a segment and the evidence of all seals during a restart.
fn restart_without(cluster: &mut Cluster, id: i32, segment: &str) {
    cluster.stop(id);
    assert!(cluster.disk(id).remove_file(Path::new(segment)).unwrap());
    assert!(cluster.disk(id).remove_file(&Path::new(segment).with_file_name(SEAL_GUARD)).unwrap());
    cluster.start_trusted(id);
}

#[test]
fn segment_without_seal_is_fetched_again() {
    for segment in ["/data/orders-0/00000000000000000000.log", MIDDLE] {
        let mut cluster = written(&[1, 2], &["b"]);
        restart_without(&mut cluster, 2, segment);
        cluster.advance(seconds(6));
        assert_equal_logs(&cluster, &[1, 2]);
    }
}

#[test]
fn suspected_hole_becomes_gap_if_all_replicas_lack_it() {
    let mut cluster = written(&[1, 2], &["b"]);
    cluster.disk(1).corrupt(Path::new(MIDDLE), Vec::clear);
    restart_without(&mut cluster, 2, MIDDLE);

    // The file of a hole has one byte.
    cluster.advance(seconds(1));
    assert_eq!(cluster.disk(2).contents(Path::new(MIDDLE)), Some(vec![0]));
    cluster.advance(seconds(5));
    assert_eq!(cluster.disk(2).contents(Path::new(MIDDLE)), Some(Vec::new()));
}

#[test]
fn suspected_hole_waits_for_replica_that_is_down() {
    let mut cluster = written(&[1, 2, 3], &["b"]);
    cluster.stop(3);
    cluster.disk(1).corrupt(Path::new(MIDDLE), Vec::clear);
    restart_without(&mut cluster, 2, MIDDLE);

    cluster.advance(seconds(60));
    assert_eq!(cluster.disk(2).contents(Path::new(MIDDLE)), Some(vec![0]));

    cluster.start_trusted(3);
    cluster.advance(seconds(15));
    assert_equal_logs(&cluster, &[1, 2, 3]);
}

/// Seeds 9006041 and 9006616: without the deleted files and without the new log start offset, the next open
/// suspected that the first segment was lost.
#[test]
fn deleted_segment_is_unlinked_only_after_the_log_start_offset_is_flushed() {
    let has_deleted_file = |cluster: &Cluster| {
        let entries = cluster.disk(1).list(Path::new("/data/orders-0")).unwrap();
        entries.iter().any(|entry| entry.name.ends_with(".log.deleted"))
    };

    let configs = [("log.retention.check.interval.ms", "1000"), ("log.initial.task.delay.ms", "0")];
    let mut cluster = Cluster::new(3, 1, &configs);
    create(&mut cluster, &[1, 2], &[("retention.ms", "5000"), ("file.delete.delay.ms", "0")]);
    acknowledged(&mut cluster, 1, &["a"]);
    cluster.advance(seconds(4));

    cluster.held_flushes = Some(Vec::new());
    cluster.advance(seconds(4));
    assert_eq!(cluster.replica(1).log_start_offset.0, 1);
    assert!(has_deleted_file(&cluster));

    cluster.release_flushes();
    cluster.advance(seconds(2));
    assert!(!has_deleted_file(&cluster));
}
