//! Tests of the simulated disk.

use std::io::IoSlice;
use std::path::Path;

use super::*;

fn put(disk: &SimulatedDisk, path: &str, bytes: &[u8]) -> Arc<dyn DiskFile> {
    let file = disk.open(Path::new(path), OpenMode::Create).unwrap();
    let end = file.len().unwrap();
    file.write_at(&[IoSlice::new(bytes)], end).unwrap();
    file
}

fn contents(disk: &SimulatedDisk, path: &str) -> Option<Vec<u8>> {
    disk.contents(Path::new(path))
}

/// Builds a disk on which `/d/a` holds a synced `old` followed by an unsynced `new`.
fn with_unsynced_tail(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.create_dir_all(Path::new("/d")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    put(&disk, "/d/a", b"old").sync_data().unwrap();
    disk.sync_dir(Path::new("/d")).unwrap();
    put(&disk, "/d/a", b"new");
    disk
}

#[test]
fn crash_keeps_synced_data() {
    let disk = with_unsynced_tail(1);
    assert_eq!(disk.synced_files(Path::new("/d")), [("a".to_owned(), b"old".to_vec())].into());
    disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(contents(&disk, "/d/a").unwrap(), b"old");
}

#[test]
fn process_kill_keeps_page_cache() {
    let disk = with_unsynced_tail(1);
    disk.crash(CrashMode::ProcessKill);
    assert_eq!(contents(&disk, "/d/a").unwrap(), b"oldnew");
}

#[test]
fn torn_write_can_end_at_any_byte() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..200 {
        let disk = with_unsynced_tail(seed);
        disk.crash(CrashMode::KeepPrefix);
        seen.insert(contents(&disk, "/d/a").unwrap());
    }
    let expected = [&b"old"[..], b"oldn", b"oldne", b"oldnew"].map(<[u8]>::to_vec);
    assert_eq!(seen, expected.into());
}

#[test]
fn lost_sectors_read_as_zeros() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..400 {
        let disk = with_unsynced_tail(seed);
        disk.crash(CrashMode::KeepSectors { size: 4 });
        seen.insert(contents(&disk, "/d/a").unwrap());
    }
    // The write lies at 3..6: one byte in the first sector, two in the second.
    let expected =
        [&b"old"[..], b"oldn", b"old\0\0\0", b"oldn\0\0", b"old\0ew", b"oldnew"].map(<[u8]>::to_vec);
    assert_eq!(seen, expected.into());
}

#[test]
fn synced_file_without_synced_entry_is_lost() {
    let disk = SimulatedDisk::new(1);
    disk.create_dir_all(Path::new("/d")).unwrap();
    put(&disk, "/d/a", b"x").sync_data().unwrap();
    disk.sync_dir(Path::new("/d")).unwrap();
    disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(contents(&disk, "/d/a"), None, "the root directory was not synced");
}

#[test]
fn rename_is_durable_only_after_directory_sync() {
    let disk = with_unsynced_tail(1);
    disk.rename(Path::new("/d/a"), Path::new("/d/b")).unwrap();
    disk.crash(CrashMode::LoseUnsynced);
    assert_eq!((contents(&disk, "/d/a").is_some(), contents(&disk, "/d/b").is_some()), (true, false));
    disk.rename(Path::new("/d/a"), Path::new("/d/b")).unwrap();
    disk.sync_dir(Path::new("/d")).unwrap();
    disk.crash(CrashMode::LoseUnsynced);
    assert_eq!((contents(&disk, "/d/a").is_some(), contents(&disk, "/d/b").is_some()), (false, true));
}

#[test]
fn data_dropped_by_failed_sync_stays_lost() {
    let disk = with_unsynced_tail(1);
    let file = disk.open(Path::new("/d/a"), OpenMode::Existing).unwrap();
    disk.inject(Fault {
        operation: Some(Operation::Sync),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    assert!(file.sync_data().is_err());
    file.sync_data().unwrap();
    disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(contents(&disk, "/d/a").unwrap(), b"old");
}

#[test]
fn fault_hits_selected_operation() {
    let disk = with_unsynced_tail(1);
    let file = disk.open(Path::new("/d/a"), OpenMode::Existing).unwrap();
    disk.inject(Fault {
        operation: Some(Operation::Write),
        after: 1,
        count: 1,
        kind: FaultKind::Full { torn: 1 },
    });
    file.write_at(&[IoSlice::new(b"1")], 6).unwrap();
    assert!(file.write_at(&[IoSlice::new(b"22")], 7).unwrap_err().is_full());
    file.write_at(&[IoSlice::new(b"3")], 8).unwrap();
    assert_eq!(
        contents(&disk, "/d/a").unwrap(),
        b"oldnew123"[..7].iter().chain(b"23").copied().collect::<Vec<_>>()
    );
}

#[test]
fn full_disk_writes_partial_data() {
    let disk = with_unsynced_tail(1);
    disk.set_capacity(8);
    let file = disk.open(Path::new("/d/a"), OpenMode::Existing).unwrap();
    assert!(file.write_at(&[IoSlice::new(b"1234")], 6).unwrap_err().is_full());
    assert_eq!(contents(&disk, "/d/a").unwrap(), b"oldnew12");
    file.write_at(&[IoSlice::new(b"OLD")], 0).unwrap();
    disk.set_capacity(100);
    file.write_at(&[IoSlice::new(b"1234")], 6).unwrap();
    assert_eq!(disk.space(Path::new("/")).unwrap(), DiskSpace { total: 100, usable: 90 });
}

#[test]
fn volumes_fill_independently() {
    let disk = SimulatedDisk::new(1);
    let [small, large] = [("/small", 10), ("/large", 100)].map(|(dir, total)| {
        let dir = Path::new(dir);
        disk.create_dir_all(&dir.join("t-0")).unwrap();
        disk.mount(dir, Volume { total, foreign: 4 });
        disk.open(&dir.join("t-0/a"), OpenMode::Create).unwrap()
    });

    small.write_at(&[IoSlice::new(b"1234")], 0).unwrap();
    assert!(small.write_at(&[IoSlice::new(b"5678")], 4).unwrap_err().is_full());
    large.write_at(&[IoSlice::new(b"12345678")], 0).unwrap();
    assert_eq!(contents(&disk, "/small/t-0/a").unwrap(), b"123456");
    assert_eq!(disk.space(Path::new("/large")).unwrap(), DiskSpace { total: 100, usable: 88 });

    disk.remove_dir_all(Path::new("/small/t-0")).unwrap();
    assert_eq!(disk.space(Path::new("/small")).unwrap(), DiskSpace { total: 10, usable: 6 });
}

#[test]
fn crash_invalidates_handles_and_locks() {
    let disk = with_unsynced_tail(1);
    let file = disk.open(Path::new("/d/a"), OpenMode::Existing).unwrap();
    let lock = disk.lock(Path::new("/d/.lock")).unwrap().unwrap();
    assert!(disk.lock(Path::new("/d/.lock")).unwrap().is_none());
    disk.crash(CrashMode::ProcessKill);
    assert!(file.len().is_err());
    let again = disk.lock(Path::new("/d/.lock")).unwrap();
    assert!(again.is_some());
    drop(lock);
    assert!(disk.lock(Path::new("/d/.lock")).unwrap().is_none(), "the old lock does not free the new one");
}

#[test]
fn power_is_lost_at_selected_operation() {
    let disk = with_unsynced_tail(1);
    let file = disk.open(Path::new("/d/a"), OpenMode::Existing).unwrap();
    disk.lose_power_at(disk.operations() + 2, 1);
    file.write_at(&[IoSlice::new(b"12")], 6).unwrap();
    assert!(file.write_at(&[IoSlice::new(b"34")], 8).is_err());
    assert!(file.write_at(&[IoSlice::new(b"34")], 8).is_err());
    disk.crash(CrashMode::ProcessKill);
    assert_eq!(contents(&disk, "/d/a").unwrap(), b"oldnew123");
}

#[test]
fn evicted_file_is_cold_until_read() {
    let disk = with_unsynced_tail(1);
    let file = disk.open(Path::new("/d/a"), OpenMode::ReadOnly).unwrap();
    let mut buffer = [0; 3];
    assert_eq!(file.read_cached_at(&mut buffer, 0).unwrap(), Some(3));
    disk.evict();
    assert_eq!(file.read_cached_at(&mut buffer, 0).unwrap(), None);
    file.read_at(&mut buffer, 0).unwrap();
    assert_eq!(file.read_cached_at(&mut buffer, 0).unwrap(), Some(3));
    assert!(file.set_len(0).is_err(), "opened for reading");
}
