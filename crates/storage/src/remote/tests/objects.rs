//! Tests of the owner, the backups, and the listing and deletion of objects.

use super::super::backup::{ClusterBackup, OffsetsBackup, Owner, Series};
use super::*;

fn owner(cluster_id: &str, metadata_topic_id: &str) -> Owner {
    Owner { cluster_id: cluster_id.into(), metadata_topic_id: metadata_topic_id.into(), ..Owner::default() }
}

#[test]
fn prefix_belongs_to_first_cluster_until_it_is_taken_over() {
    let storage = Tiered::new().storage;
    let first = owner("a", "x");
    assert_eq!(storage.owner(), Ok(None));
    assert_eq!([storage.claim(&first), storage.claim(&first)], [Ok(()), Ok(())]);
    for (other, reason) in [(owner("b", "x"), "cluster a"), (owner("a", "y"), "the same id")] {
        let error = storage.claim(&other).unwrap_err();
        assert!(error.kind == RemoteErrorKind::Foreign && error.reason.contains(reason), "{error}");
    }
    storage.take_over(&owner("b", "y")).unwrap();
    assert_eq!(storage.claim(&first).unwrap_err().kind, RemoteErrorKind::Foreign);
}

#[test]
fn unreadable_owner_is_not_replaced() {
    let Tiered { storage, store, .. } = Tiered::new();
    store.set("prefix/_ottla/owner.json", Some("{".into()));
    assert_eq!(storage.claim(&owner("a", "x")).unwrap_err().kind, RemoteErrorKind::Corrupt);
}

#[test]
fn backup_with_highest_number_counts_and_three_are_kept() {
    let Tiered { storage, store, .. } = Tiered::new();
    let own = owner("a", "x");
    let cluster = |timestamp_ms| ClusterBackup { timestamp_ms, ..ClusterBackup::default() };
    let offsets = |timestamp_ms| OffsetsBackup { timestamp_ms, ..OffsetsBackup::default() };
    for number in [8, 9, 10, 11, 2] {
        storage.put_backup(&own, (Series::Cluster, number), &cluster(number)).unwrap();
        for index in [1, 10] {
            let backup = offsets(number * i64::from(index));
            storage.put_backup(&own, (Series::Offsets(index), number), &backup).unwrap();
        }
    }
    assert_eq!(store.objects().len(), 9);
    assert_eq!(storage.cluster_backup(&own), Ok(Some(cluster(11))));
    assert_eq!(storage.offsets_backups(&own), Ok([(1, offsets(11)), (10, offsets(110))].into()));
    assert_eq!(storage.cluster_backup(&owner("a", "y")), Ok(None));
}

#[test]
fn log_continues_after_empty_segment() {
    let mut log = Tiered::new();
    let end = (LeaderEpoch(4), Offset(100));
    let segment = log.storage.put_empty_segment(&partition(), Uuid::from_u128(1 << 64), end, NOW).unwrap();
    let start = log.storage.start_after(&segment).unwrap();
    drop(log.local.log().restart_at(&start, NOW).unwrap());
    log.segments.push(Arc::new(segment));
    assert_eq!(state(&mut log.local), (99, 100, 100, epochs(&[(4, 99)])));
    let (bytes, _) = log.read(99..100, 1).unwrap();
    let header = *batches(&bytes).next().unwrap().unwrap().header();
    assert_eq!((header.record_count, header.next_offset()), (0, Offset(100)));
    assert_eq!(log.search(99..100, 0), Ok(None));
}

#[test]
fn listing_describes_segments_and_deletion_spares_unknown_objects() {
    let log = Tiered::with_three_segments().offload();
    let unknown = ["notes", "00000000000000000000-x.log"].map(|name| partition().dir(PREFIX) + name);
    unknown.iter().for_each(|key| log.store.set(key, Some("".into())));
    log.storage.put_log_start(&partition(), (LeaderEpoch(0), Offset(1)), None).unwrap();
    log.storage.put_log_start(&partition(), (LeaderEpoch(0), Offset(5)), Some(Offset(1))).unwrap();
    log.storage.delete_segments(&log.segments[..1]).unwrap();
    let listed = log.storage.list(&partition()).unwrap();
    assert_eq!(listed.log_start_offsets, [Offset(5)]);
    assert!(listed.segments.iter().all(ListedSegment::is_complete));
    let describe = |it| Arc::new(log.storage.describe(&partition(), it).unwrap());
    assert_eq!(listed.segments.iter().map(describe).collect::<Vec<_>>(), log.segments[1..]);
    log.storage.delete_listed(&partition(), &listed).unwrap();
    assert_eq!(log.store.objects().into_keys().rev().collect::<Vec<_>>(), unknown);
}

#[test]
fn failed_copies_leave_no_manifest_without_data_and_can_be_swept() {
    let mut log = Tiered::with_three_segments();
    let segment = log.next_segment().unwrap();
    log.store.set_faults(&StoreFault::ALL, 30);
    for id in 1..50 {
        let _ = log.copy(Arc::new(RemoteSegment { id: Uuid::from_u128(id << 64), ..(*segment).clone() }));
    }
    log.store.set_faults(&[], 0);
    log.store.apply_late_writes();
    let listed = log.storage.list(&partition()).unwrap();
    let has_manifest = |it: &ListedSegment| it.suffixes.iter().any(|suffix| suffix == MANIFEST);
    assert!(listed.segments.iter().all(|it| it.is_complete() == has_manifest(it)));
    assert!(!log.store.unfinished_uploads().is_empty());
    log.storage.delete_listed(&partition(), &listed).unwrap();
    assert_eq!((log.store.objects().len(), log.store.unfinished_uploads().len()), (0, 0));
}
