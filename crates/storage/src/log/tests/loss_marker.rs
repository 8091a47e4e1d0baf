//! The evidence that a log may lack records.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::role::{Leadership, Role};
use ottla_protocol::types::Offset;

use crate::config::LogConfig;
use crate::io::{Disk, OpenMode};
use crate::layout::PARTITION_METADATA;
use crate::log::Log;
use crate::proof::DeletedPrefix;
use crate::testing::*;

const LOG_0: &str = "00000000000000000000.log";

/// Opens the log as after a kill.
fn may_lack_records(log: &mut Fixture, end_min: i64) -> bool {
    log.log = None;
    let opened = Log::open_checked(
        log.disk.shared(),
        Path::new(DIR),
        Arc::clone(&log.config),
        &log.open,
        Offset(end_min),
    );
    opened.unwrap().1.may_lack_records
}

fn delete_up_to_one(log: &mut Log) {
    let leader = Role { leadership: Leadership::Local, ..Role::default() };
    log.delete_prefix(DeletedPrefix::by_order(leader, Offset(1), Offset(1)).unwrap());
}

#[test]
fn untouched_log_is_not_marked() {
    let mut log = Fixture::new(small_segments(1 << 20));
    assert!(!may_lack_records(&mut log, 0));
    assert!(!may_lack_records(&mut log, 0), "recovery must not modify an empty segment");
    log.reopen().unwrap();
    log.append(&batch(0, &["a"]));
    assert!(!may_lack_records(&mut log, 0));
}

#[test]
fn emptied_log_is_reported_until_its_marker_is_removed() {
    let ways: [fn(&dyn Disk, &Path); 2] = [
        |disk, path| assert!(disk.remove_file(path).unwrap()),
        |disk, path| drop(disk.open(path, OpenMode::Truncate).unwrap()),
    ];
    for empty in ways {
        for names in [&[LOG_0][..], &[LOG_0, PARTITION_METADATA]] {
            let mut log = Fixture::new(small_segments(1 << 20));
            log.append(&batch(0, &["a"]));
            for name in names {
                empty(&log.disk, &Path::new(DIR).join(name));
            }
            assert!(may_lack_records(&mut log, 0) && may_lack_records(&mut log, 0), "{names:?}");
            assert!(log.reopen().unwrap().may_lack_records);
            log.log().remove_loss_marker().unwrap();
            assert!(!log.reopen().unwrap().may_lack_records);
        }
    }
}

#[test]
fn shortened_log_is_reported_after_its_checkpoint_is_lowered() {
    let mut log = Fixture::new(small_segments(1 << 20));
    log.append(&batch(0, &["a"]));
    assert_eq!([1, 2, 1].map(|end_min| may_lack_records(&mut log, end_min)), [false, true, true]);
}

/// Seed 9000065: a killed broker left the ELR with such a log, and a replica that had lost power was elected.
#[test]
fn log_that_has_emptied_itself_is_not_marked() {
    type Way = (&'static str, fn(&mut Log));
    let ways: [Way; 5] = [
        ("retention", |log| drop(log.delete_old_segments(Offset(1), at(1 << 50).wall).unwrap())),
        ("deleted records", delete_up_to_one),
        ("deleted records and segment", |log| {
            delete_up_to_one(log);
            drop(log.delete_old_segments(Offset(1), at(0).wall).unwrap());
        }),
        ("truncation", |log| drop(log.truncate_to(Offset(0), at(0).wall).unwrap())),
        ("full truncation", |log| {
            drop(log.truncate_fully_and_start_at(Offset(7), None, at(0).wall).unwrap())
        }),
    ];

    let mut marked = Vec::new();
    for (name, empty) in ways {
        let mut log = Fixture::new(LogConfig { retention_ms: Some(1), ..small_segments(1 << 20) });
        log.append(&batch(1, &["a"]));
        empty(log.log());

        let start = log.log().log_start_offset();
        assert_eq!(log.log().log_end_offset(), start, "{name}");
        log.open.log_start_offset = start;
        if may_lack_records(&mut log, 0) {
            marked.push(name);
        }
    }
    assert_eq!(marked, [""; 0]);
}

#[test]
fn log_that_is_emptied_by_hand_after_it_has_emptied_itself_is_marked() {
    let mut log = Fixture::new(small_segments(1 << 20));
    log.append(&batch(0, &["a"]));
    drop(log.log().truncate_to(Offset(0), at(0).wall).unwrap());

    log.append(&batch(0, &["b"]));
    log.disk.open(&Path::new(DIR).join(LOG_0), OpenMode::Truncate).unwrap();
    assert!(may_lack_records(&mut log, 0));
}

#[test]
fn log_that_is_cut_back_to_its_deleted_records_is_marked() {
    let mut log = Fixture::new(small_segments(1 << 20));
    log.append(&batch(0, &["a"]));
    delete_up_to_one(log.log());
    let size = log.log().size();

    log.append(&batch(0, &["b"]));
    log.disk.open(&Path::new(DIR).join(LOG_0), OpenMode::Existing).unwrap().set_len(size).unwrap();
    log.open.log_start_offset = Offset(1);
    assert!(may_lack_records(&mut log, 0));
}

#[test]
fn log_that_has_lost_the_segment_after_its_deleted_records_is_marked() {
    let mut log = Fixture::new(small_segments(batch(0, &["a"]).len() as u32));
    log.append(&batch(0, &["a"]));
    delete_up_to_one(log.log());

    let former_entries = log.disk.list(Path::new(DIR)).unwrap();
    log.append(&batch(0, &["b"]));
    for entry in log.disk.list(Path::new(DIR)).unwrap() {
        if former_entries.iter().all(|former| former.name != entry.name) {
            log.disk.remove_file(&log.path(&entry.name)).unwrap();
        }
    }

    log.open.log_start_offset = Offset(1);
    assert!(may_lack_records(&mut log, 0));
}
