//! Injects a full disk, an I/O error or a failed sync at every operation of a workload.
//!
//! Rejected batches must be absent from the log, and acknowledged ones present. After a full disk, the log
//! must resume as soon as space is available.

use ottla_protocol::types::Offset;

use crate::append::AppendOrigin;
use crate::io::Operation;
use crate::io::simulated::{CrashMode, Fault, FaultKind, SimulatedDisk};
use crate::testing::*;

struct Run {
    log: Fixture,
    /// Offset and value of the first record of each acknowledged batch.
    acknowledged: Vec<(i64, String)>,
    /// End offset of the flushed records.
    durable: i64,
    sequence: i32,
    rejected: usize,
    /// Number of injected faults that never triggered.
    missed: usize,
}

impl Run {
    fn new() -> Self {
        let log = Fixture::on(SimulatedDisk::new(1), small_segments(400));
        Self { log, acknowledged: Vec::new(), durable: 0, sequence: 0, rejected: 0, missed: 0 }
    }

    /// Appends a batch and retries on failure, as a client would. Reopens the log after every second failure.
    fn append(&mut self) {
        let bytes = idempotent(1, 0, self.sequence, 1);
        for _ in 0..4 {
            match self.log.append_from(AppendOrigin::Client, &bytes) {
                Ok(appended) => {
                    assert!(!appended.is_duplicate || self.rejected > 0);
                    self.acknowledged.push((appended.base_offset.0, "value".into()));
                    self.sequence += 1;
                    return;
                }
                Err(_) => self.rejected += 1,
            }
            if self.rejected.is_multiple_of(2) {
                self.reopen();
            }
        }
        panic!("the append never succeeds");
    }

    /// Flushes the log. A failed flush is fatal, so it is followed by a power loss that drops the unsynced
    /// data.
    fn flush(&mut self) {
        let log = self.log.log();
        let flushed = match log.flush_ticket() {
            Ok(None) => return,
            Ok(Some(ticket)) => ticket.run(),
            Err(error) => Err(error),
        };
        match flushed {
            Ok(flushed) => {
                self.log.log().mark_flushed(&flushed);
                self.durable = self.log.log().recovery_point().0;
            }
            Err(_) => {
                self.rejected += 1;
                self.log.open.recovery_point = Offset(self.durable);
                self.log.disk.crash(CrashMode::LoseUnsynced);
                self.reopen();
                let end = self.log.log().log_end_offset().0;
                assert!(end >= self.durable, "{end} of {}", self.durable);
                self.acknowledged.retain(|(offset, _)| *offset < end);
                self.sequence = self.acknowledged.len() as i32;
            }
        }
    }

    fn reopen(&mut self) {
        self.log.open.recovery_point = Offset(self.durable);
        self.log.open.had_clean_shutdown = false;
        if self.log.reopen().is_err() {
            self.log.reopen().expect("there is one fault only");
        }
    }

    fn work(&mut self) {
        for round in 0..12 {
            self.append();
            if round % 5 == 3 {
                self.flush();
            }
            if round == 8 && self.log.log().roll(at(0).wall).is_err() {
                self.rejected += 1;
            }
        }
        self.flush();
        self.missed = self.log.disk.clear_faults();
        assert_eq!(self.log.records_from(0), self.acknowledged);
        self.reopen();
        assert_eq!(self.log.records_from(0), self.acknowledged);
        self.append();
        self.flush();
        self.log.disk.crash(CrashMode::LoseUnsynced);
        self.reopen();
        assert_eq!(self.log.records_from(0), self.acknowledged);
    }
}

fn check(kinds: &[FaultKind], operation: Option<Operation>) {
    let mut counting = Run::new();
    let before = counting.log.disk.operations();
    counting.work();
    let operations = counting.log.disk.operations() - before;
    let mut points = 0;
    let mut rejected = 0;
    for after in 0..operations {
        for kind in kinds {
            let mut run = Run::new();
            run.log.disk.inject(Fault { operation, after, count: 1, kind: *kind });
            run.work();
            points += usize::from(run.missed == 0);
            rejected += run.rejected;
        }
    }
    println!("{points} faults, {rejected} rejections, no acknowledged record lost");
    assert!(rejected > 0);
}

#[test]
fn full_disk_at_any_operation_rejects_append_and_recovers() {
    let full = [FaultKind::Full { torn: 0 }, FaultKind::Full { torn: 30 }, FaultKind::Full { torn: 72 }];
    check(&full, Some(Operation::Write));
    check(&[FaultKind::Full { torn: 0 }], Some(Operation::Open));
}

#[test]
fn io_error_at_any_operation_loses_no_acknowledged_record() {
    check(&[FaultKind::Io { torn: 0 }, FaultKind::Io { torn: 50 }], None);
}

#[test]
fn failed_sync_is_never_acknowledged() {
    check(&[FaultKind::Io { torn: 0 }], Some(Operation::Sync));
    check(&[FaultKind::Io { torn: 0 }], Some(Operation::SyncDir));
}

#[test]
fn appends_resume_when_full_disk_gains_space() {
    let mut run = Run::new();
    run.append();
    run.flush();
    let used = run.log.disk.space_used();
    let mut capacity = used;
    for _ in 0..200 {
        capacity += 7;
        run.log.disk.set_capacity(capacity);
        let bytes = idempotent(1, 0, run.sequence, 1);
        if let Ok(appended) = run.log.append_from(AppendOrigin::Client, &bytes) {
            run.acknowledged.push((appended.base_offset.0, "value".into()));
            run.sequence += 1;
        }
        assert_eq!(run.log.records_from(0), run.acknowledged);
    }
    assert!(run.acknowledged.len() > 10);
    run.log.disk.set_capacity(u64::MAX);
    run.append();
    run.flush();
    run.reopen();
    assert_eq!(run.log.records_from(0), run.acknowledged);
}

/// Found by seed 3643 of three nodes.
#[test]
fn restart_without_reboot_after_failed_sync_keeps_only_what_reaches_the_disk() {
    let mut run = Run::new();
    run.append();
    run.flush();
    run.append();
    let kind = FaultKind::Io { torn: 0 };
    run.log.disk.inject(Fault { operation: Some(Operation::Sync), after: 0, count: 1, kind });
    assert!(run.log.log().flush_ticket().unwrap().unwrap().run().is_err());
    run.log.disk.crash(CrashMode::ProcessKill);
    run.reopen();
    run.log.append(&batch(0, &["synced"]));
    run.flush();
    let synced = run.log.records_from(0);
    run.log.disk.crash(CrashMode::LoseUnsynced);
    run.reopen();
    assert_eq!(run.log.records_from(0), synced);
}
