//! Tests of the journal with several logs. `crash_tests` crashes one log and its journal at every operation.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Barrier};

use ottla_protocol::record::BatchMut;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, Uuid};

use super::format::{BLOCK_SIZE, Predecessor, commit_header};
use super::{Journal, JournalContents};
use crate::config::{CleanupPolicy, LogConfig};
use crate::io::simulated::{CrashMode, Fault, FaultKind, SimulatedDisk};
use crate::io::{Disk, OpenMode, Operation};
use crate::log::{Log, OpenContext, ScanDepth};
use crate::recovery::{OpenError, RecoveryReport};
use crate::repair::remove_corrupt_ranges;
use crate::testing::*;

const LOG_DIR: &str = "/data";
const SEGMENT: &str = "00000000000000000000.log";
const BLOCK: u64 = BLOCK_SIZE as u64;

/// A log directory with the logs `orders-0` and so on.
struct Directory {
    disk: SimulatedDisk,
    journal: Journal,
    file_size: u64,
    logs: Vec<Fixture>,
    salt: u64,
}

impl Directory {
    fn new(log_count: usize, file_size: u64) -> Self {
        Self::with_config(log_count, file_size, small_segments(1 << 20))
    }

    fn with_config(log_count: usize, file_size: u64, config: LogConfig) -> Self {
        let first = Fixture::new(config);
        let disk = first.disk.clone();
        let config = Arc::clone(&first.config);
        let open = first.open.clone();
        let mut logs = vec![first];
        for index in 1..log_count {
            let (log, _) = Log::open(disk.shared(), &log_path(index), Arc::clone(&config), &open).unwrap();
            let disk = disk.clone();
            let config = Arc::clone(&config);
            let open = open.clone();
            logs.push(Fixture { disk, config, log: Some(log), open, epoch: 0 });
        }
        let journal = Journal::new(disk.shared(), Path::new(LOG_DIR), file_size, JournalContents::default());
        Self { disk, journal, file_size, logs, salt: 0 }
    }

    /// Appends a record to every log, and commits. Returns `false` if the journal declined.
    fn write(&mut self, value: &str) -> bool {
        for log in &mut self.logs {
            log.append(&batch(0, &[value]));
        }
        self.commit()
    }

    fn commit(&mut self) -> bool {
        let tickets = self.logs.iter_mut().map(|log| log.log().journal_ticket().unwrap()).collect();
        self.salt += 1;
        let results = self.journal.commit(tickets, self.salt).unwrap();
        for (log, flushed) in self.logs.iter_mut().zip(&results) {
            flushed.iter().for_each(|flushed| log.log().mark_flushed(flushed));
        }
        results.iter().all(Option::is_some)
    }

    fn maybe_trim(&mut self) {
        self.salt += 1;
        if self.journal.claim_trim() {
            self.journal.trim(self.salt).unwrap();
        }
    }

    fn contents(&self) -> JournalContents {
        JournalContents::read(&self.disk, Path::new(LOG_DIR)).unwrap()
    }

    fn file(&self, index: usize) -> PathBuf {
        self.contents().files[index].in_dir(Path::new(LOG_DIR))
    }

    /// Checkpoints the open logs, crashes, and reads the journal. The logs stay closed.
    fn crash(&mut self, mode: CrashMode) {
        for fixture in &mut self.logs {
            if let Some(log) = fixture.log.take() {
                fixture.open.recovery_point = log.recovery_point_checkpoint();
            }
        }
        self.disk.crash(mode);
        self.journal = Journal::new(self.disk.shared(), Path::new(LOG_DIR), self.file_size, self.contents());
    }

    fn open(&mut self, index: usize) -> Result<RecoveryReport, OpenError> {
        let name = format!("orders-{index}");
        let fixture = &mut self.logs[index];
        let context = OpenContext { journaled: self.journal.unreplayed(&name), ..fixture.open.clone() };
        let (log, report) =
            Log::open(self.disk.shared(), &log_path(index), Arc::clone(&fixture.config), &context)?;
        fixture.log = Some(log);
        self.journal.mark_replayed(&name);
        Ok(report)
    }

    /// Loses power, and returns the values in the first log.
    fn values_after_power_loss(&mut self) -> Vec<String> {
        self.crash(CrashMode::LoseUnsynced);
        self.open(0).unwrap();
        self.values(0)
    }

    fn values(&mut self, index: usize) -> Vec<String> {
        self.logs[index].records_from(0).into_iter().map(|(_, value)| value).collect()
    }

    fn fail_next(&self, operation: Operation, kind: FaultKind) {
        self.disk.inject(Fault { operation: Some(operation), after: 0, count: 1, kind });
    }
}

fn log_path(index: usize) -> PathBuf {
    Path::new(LOG_DIR).join(format!("orders-{index}"))
}

/// Builds a batch as a leader in `epoch` has stamped it.
fn stamped(offset: i64, epoch: i32, value: &str) -> Vec<u8> {
    let mut bytes = batch(0, &[value]);
    let mut batch = BatchMut::first_of(&mut bytes).unwrap();
    batch.set_base_offset(Offset(offset));
    batch.set_leader_epoch(LeaderEpoch(epoch));
    bytes
}

#[test]
fn commit_of_any_number_of_new_logs_takes_two_syncs_and_later_ones_take_one() {
    for log_count in [1, 10, 300] {
        let mut dir = Directory::new(log_count, 1 << 20);
        let before = dir.disk.sync_count();
        dir.write("a");
        assert_eq!(dir.disk.sync_count() - before, 2, "the log directory and the journal");
        dir.write("b");
        assert_eq!(dir.disk.sync_count() - before, 3);
        dir.crash(CrashMode::LoseUnsynced);
        for index in 0..log_count {
            let report = dir.open(index).unwrap();
            assert!(report.bytes_replayed > 0 && !report.lacks_synced_records, "{report}");
            assert_eq!(dir.values(index), ["a", "b"]);
        }
    }
}

#[test]
fn segments_are_complete_without_journal_after_process_kill() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    dir.write("b");
    dir.disk.crash(CrashMode::ProcessKill);
    dir.logs[0].restart_uncleanly().unwrap();
    assert_eq!(dir.values(0), ["a", "b"]);
}

#[test]
fn journal_reuses_two_files_and_loses_nothing() {
    let mut dir = Directory::new(2, 3 * BLOCK);
    let values: Vec<String> = (0..40).map(|index| index.to_string()).collect();
    for value in &values {
        assert!(dir.write(value));
        dir.maybe_trim();
        let contents = dir.contents();
        assert!(contents.files.len() <= 2 && contents.corruption.is_empty(), "{contents:?}");
    }
    assert_eq!(dir.disk.contents(&dir.file(0)).unwrap().len() as u64, 3 * BLOCK);
    assert_eq!(dir.values_after_power_loss(), values);
}

#[test]
fn commits_are_declined_while_trim_lags_far_behind() {
    let mut dir = Directory::new(1, BLOCK);
    let accepted = (0..20).take_while(|_| dir.write("a")).count();
    assert_eq!(accepted, 1 + 4, "one full file, and one at four times its size");
    dir.maybe_trim();
    assert!(dir.commit());
    assert_eq!(dir.values_after_power_loss().len(), accepted + 1);
}

#[test]
fn commit_is_declined_on_full_disk_and_next_one_succeeds() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    dir.logs[0].append(&batch(0, &[&"b".repeat(10_000)]));
    dir.fail_next(Operation::Write, FaultKind::Full { torn: 9_000 });
    assert!(!dir.commit());
    assert_eq!(dir.logs[0].log().recovery_point(), Offset(1));
    dir.logs[0].log().bypass_journal();
    assert!(!dir.logs[0].log().fits_journal());
    dir.logs[0].flush();
    assert!(dir.write("c"));
    assert_eq!(dir.contents().corruption, []);
    assert_eq!(dir.values_after_power_loss().len(), 3);
}

#[test]
fn failed_sync_fails_every_later_commit() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    dir.logs[0].append(&batch(0, &["b"]));
    dir.fail_next(Operation::Sync, FaultKind::Full { torn: 0 });
    for _ in 0..2 {
        let error = dir.journal.commit(vec![dir.logs[0].log().journal_ticket().unwrap()], 9).unwrap_err();
        assert!(!error.is_transient(), "{error}");
    }
}

#[test]
fn trim_keeps_journal_if_segment_writes_were_lost() {
    let mut dir = Directory::new(1, BLOCK);
    dir.write("a");
    dir.write("b");
    dir.logs[0].append(&batch(0, &["c"]));
    dir.fail_next(Operation::Sync, FaultKind::Io { torn: 0 });
    dir.logs[0].log().flush_ticket().unwrap().unwrap().run().unwrap_err();
    assert!(dir.journal.claim_trim());
    dir.journal.trim(9).unwrap_err();
    assert!(!dir.journal.claim_trim());
    assert_eq!(format!("{:?}", dir.contents().logs["orders-0"]), "[0..1, 1..2]");
}

/// The kernel keeps pages that it has failed to write, and treats them as clean.
#[test]
fn lost_segment_writes_are_repeated_after_restart_of_process() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    dir.logs[0].append(&batch(0, &["b"]));
    dir.logs[0].flush();
    dir.write("c");
    dir.fail_next(Operation::Sync, FaultKind::Io { torn: 0 });
    let segment = dir.disk.open(&dir.logs[0].path(SEGMENT), OpenMode::Existing).unwrap();
    segment.sync_data().unwrap_err();
    dir.disk.sync_all(Path::new(LOG_DIR)).unwrap_err();
    dir.crash(CrashMode::ProcessKill);
    dir.open(0).unwrap();
    dir.maybe_trim();
    assert_eq!(dir.contents().files, []);
    dir.disk.sync_dir(Path::new(LOG_DIR)).unwrap();
    assert_eq!(dir.values_after_power_loss(), ["a", "b", "c"]);
}

#[test]
fn corrupt_end_of_full_file_is_reported_if_next_file_has_commits() {
    let mut dir = Directory::new(1, 2 * BLOCK);
    ["a", "b", "c"].iter().for_each(|value| _ = dir.write(value));
    let path = dir.file(0);
    for size in [BLOCK, 0] {
        dir.disk.corrupt(&path, |bytes| bytes.truncate(size as usize));
        let [corrupt] = &dir.contents().corruption[..] else { panic!("{:?}", dir.contents()) };
        assert_eq!((&corrupt.path, corrupt.from, corrupt.to), (&path, size, 2 * BLOCK));
        corrupt.discard(&dir.disk).unwrap();
        assert_eq!(dir.contents().corruption, []);
    }
}

#[test]
fn repair_of_corrupt_batch_leaves_journaled_hole_to_replay() {
    let mut dir = Directory::new(1, 1 << 20);
    let value = "v".repeat(2000);
    (0..3).for_each(|_| _ = dir.logs[0].append(&batch(0, &[&value])));
    dir.logs[0].flush();
    (0..3).for_each(|_| _ = dir.write(&value));
    let path = dir.logs[0].path(SEGMENT);
    dir.crash(CrashMode::ProcessKill);
    dir.disk.corrupt(&path, |bytes| {
        bytes[3000] ^= 1;
        bytes[8704..10240].fill(0);
    });
    let context = OpenContext { journaled: dir.journal.unreplayed("orders-0"), ..dir.logs[0].open.clone() };
    let disk = dir.disk.shared();
    let config = &dir.logs[0].config;
    let found = Log::inspect(&disk, Path::new(DIR), config, &context, ScanDepth::Quick).unwrap();
    remove_corrupt_ranges(&*disk, &path, &found.corruption).unwrap();
    dir.open(0).unwrap();
    assert_eq!(dir.values(0).len(), 5, "only the corrupt batch is lost");
}

#[test]
fn truncated_batches_are_not_replayed_after_deleted_replacements() {
    let mut dir = Directory::new(1, 1 << 20);
    ["kept", "truncated", "truncated too"].iter().for_each(|value| _ = dir.write(value));
    drop(dir.logs[0].log().truncate_to(Offset(1), at(0).wall).unwrap());
    dir.logs[0].epoch = 2;
    dir.logs[0].append(&batch(0, &["replacement"]));
    dir.logs[0].log().delete_records_before(Offset(2));
    dir.logs[0].flush();
    dir.crash(CrashMode::ProcessKill);
    assert_eq!(dir.open(0).unwrap().bytes_replayed, 0);
}

/// Seeds 1303 and 2000339 with three nodes: followers truncated their logs forever.
#[test]
fn epoch_of_trimmed_batches_is_recovered_if_log_looks_closed_or_has_rolled() {
    type Change = fn(&mut Fixture);
    let changes: [Change; 2] =
        [|log| drop(log.log.take().unwrap().close()), |log| log.log().roll(at(0).wall).unwrap()];
    for (index, change) in changes.iter().enumerate() {
        let mut dir = Directory::new(1, 1 << 20);
        dir.logs[0].append(&batch(0, &["a"]));
        dir.logs[0].flush();
        dir.logs[0].epoch = 3;
        dir.write("b");
        let log = &mut dir.logs[0];
        log.open.recovery_point = log.log().recovery_point_checkpoint();
        change(log);
        // As after a trim, the journal has no entry of the log.
        log.disk.sync_all(Path::new(LOG_DIR)).unwrap();
        log.disk.crash(CrashMode::LoseUnsynced);
        log.reopen().unwrap();
        let epochs: Vec<_> =
            log.log().leader_epochs().iter().map(|it| (it.epoch.0, it.start_offset.0)).collect();
        assert_eq!(epochs, [(0, 0), (3, 1)], "change {index}");
    }
}

#[test]
fn files_of_earlier_process_stay_until_every_log_is_replayed() {
    let mut dir = Directory::new(2, 1 << 20);
    dir.write("a");
    dir.crash(CrashMode::LoseUnsynced);
    dir.open(0).unwrap();
    assert!(!dir.journal.claim_trim());
    dir.crash(CrashMode::LoseUnsynced);
    dir.open(0).unwrap();
    dir.open(1).unwrap();
    dir.maybe_trim();
    assert_eq!(dir.contents().files, []);
    dir.disk.sync_dir(Path::new(LOG_DIR)).unwrap();
    dir.crash(CrashMode::LoseUnsynced);
    for index in 0..2 {
        assert_eq!(dir.open(index).unwrap().bytes_replayed, 0);
        assert_eq!(dir.values(index), ["a"]);
    }
}

#[test]
fn every_corrupt_byte_before_last_commit_is_reported() {
    let mut dir = Directory::new(1, 3 * BLOCK);
    ["a", "b", "c"].iter().for_each(|value| _ = dir.write(value));
    let path = dir.file(0);
    let used =
        dir.disk.contents(&path).unwrap()[BLOCK_SIZE..][..BLOCK_SIZE].iter().rposition(|byte| *byte != 0);
    for position in BLOCK..=BLOCK + used.unwrap() as u64 {
        dir.disk.flip_bit(&path, position * 8);
        let found: Vec<_> = dir.contents().corruption.iter().map(|it| (it.from, it.to)).collect();
        assert_eq!(found, [(BLOCK, 2 * BLOCK)], "position {position}");
        dir.disk.flip_bit(&path, position * 8);
    }
}

#[test]
fn corrupt_last_commit_is_reported_by_recovery_point() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    dir.write("b");
    dir.disk.flip_bit(&dir.file(0), (BLOCK + 40) * 8);
    dir.crash(CrashMode::LoseUnsynced);
    assert!(dir.open(0).unwrap().lacks_synced_records);
}

#[test]
fn discarded_commit_ends_log_without_gap() {
    let mut dir = Directory::new(1, 1 << 20);
    ["a", "b", "c"].iter().for_each(|value| _ = dir.write(value));
    dir.disk.flip_bit(&dir.file(0), (BLOCK + 40) * 8);
    dir.contents().corruption[0].discard(&dir.disk).unwrap();
    dir.crash(CrashMode::LoseUnsynced);
    assert_eq!(dir.contents().corruption, []);
    assert!(dir.open(0).unwrap().lacks_synced_records);
    assert_eq!(dir.values(0), ["a"]);
}

/// A client can put any bytes at a block boundary of the file, but does not know the salt.
#[test]
fn commits_of_previous_use_or_with_other_salt_are_ignored() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    let forged = commit_header(dir.contents().files[0].salt + 1, Predecessor::default(), &[]);
    dir.disk.corrupt(&dir.file(0), |bytes| bytes[2 * BLOCK_SIZE..][..forged.len()].copy_from_slice(&forged));
    assert_eq!(dir.contents().corruption, []);
}

/// The replacement has a lower epoch, so the order of epochs alone would accept the truncated batch.
#[test]
fn truncated_batches_are_not_replayed_after_their_replacements() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.logs[0].epoch = 9;
    for (offset, epoch, value) in [(0, 1, "kept"), (1, 3, "truncated"), (2, 3, "truncated too")] {
        dir.logs[0].append_as_follower(&stamped(offset, epoch, value)).unwrap();
        dir.commit();
    }
    drop(dir.logs[0].log().truncate_to(Offset(1), at(0).wall).unwrap());
    dir.logs[0].append_as_follower(&stamped(1, 2, "replacement")).unwrap();
    assert!(!dir.logs[0].log().fits_journal(), "the truncation must be synced");
    dir.logs[0].flush();
    assert_eq!(dir.values_after_power_loss(), ["kept", "replacement"]);
}

#[test]
fn ticket_from_before_truncation_is_declined() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    dir.logs[0].append(&batch(0, &["b"]));
    let ticket = dir.logs[0].log().journal_ticket().unwrap();
    drop(dir.logs[0].log().truncate_to(Offset(1), at(0).wall).unwrap());
    dir.logs[0].append(&batch(0, &["c"]));
    assert!(dir.journal.commit(vec![ticket], 9).unwrap()[0].is_none());
    assert_eq!(format!("{:?}", dir.contents().logs["orders-0"]), "[0..1]");
}

#[test]
fn batches_of_deleted_log_are_not_replayed_into_its_successor() {
    for topic_id in [TOPIC_ID, TopicId(Uuid::from_u128(7))] {
        let mut dir = Directory::new(1, 1 << 20);
        dir.write("old");
        dir.write("old");
        dir.logs[0]
            .log()
            .delete(crate::testing::topic_deletion(), Uuid::from_u128(1))
            .unwrap()
            .run(&dir.disk)
            .unwrap();
        dir.logs[0].open.topic_id = Some(topic_id);
        dir.logs[0].reopen().unwrap();
        dir.write("new");
        assert_eq!(dir.values_after_power_loss(), ["new"]);
    }
}

#[test]
fn batches_of_other_topic_id_are_not_replayed() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("old");
    dir.logs[0]
        .log()
        .delete(crate::testing::topic_deletion(), Uuid::from_u128(1))
        .unwrap()
        .run(&dir.disk)
        .unwrap();
    dir.logs[0].open.topic_id = Some(TopicId(Uuid::from_u128(7)));
    dir.logs[0].reopen().unwrap();
    assert_eq!(dir.values_after_power_loss(), [""; 0]);
}

/// In a compacted log, the lost end of a closed segment looks like a gap that compaction has left.
#[test]
fn lost_end_of_closed_segment_of_compacted_log_is_replayed() {
    let cleanup_policy = CleanupPolicy { delete: false, compact: true };
    let mut dir = Directory::with_config(1, 1 << 20, LogConfig { cleanup_policy, ..small_segments(1 << 20) });
    dir.write("a");
    dir.write("b");
    dir.logs[0].log().roll(at(0).wall).unwrap();
    dir.disk.sync_dir(Path::new(DIR)).unwrap();
    assert_eq!(dir.values_after_power_loss(), ["a", "b"]);
}

#[test]
fn hole_that_journal_does_not_cover_is_corruption() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.write("a");
    for _ in 0..3 {
        dir.logs[0].append(&batch(0, &[&"v".repeat(2000)]));
    }
    dir.logs[0].flush();
    dir.write("b");
    dir.disk.corrupt(&dir.logs[0].path(SEGMENT), |bytes| bytes[512..1536].fill(0));
    dir.crash(CrashMode::LoseUnsynced);
    assert!(matches!(dir.open(0), Err(OpenError::Corrupt(_))));
}

#[test]
fn log_needs_own_flush_after_roll_crash_or_deletion_and_for_large_append() {
    type Change = fn(&mut Directory);
    let changes: [Change; 4] = [
        |dir| dir.logs[0].log().roll(at(0).wall).unwrap(),
        |dir| _ = dir.values_after_power_loss(),
        |dir| dir.logs[0].log().delete_records_before(Offset(1)),
        |dir| _ = dir.logs[0].append(&batch(0, &[&"v".repeat(600 << 10)])),
    ];
    for (index, change) in changes.iter().enumerate() {
        let mut dir = Directory::new(1, 1 << 20);
        dir.write("a");
        dir.write("b");
        change(&mut dir);
        dir.logs[0].append(&batch(0, &["c"]));
        assert!(!dir.logs[0].log().fits_journal(), "change {index}");
        dir.logs[0].flush();
        assert!(dir.write("d"), "change {index}");
    }
}

#[test]
fn busy_log_syncs_its_segment_once_per_mebibyte() {
    let mut log = Fixture::new(small_segments(8 << 20));
    let journal = Journal::new(log.disk.shared(), Path::new("/data"), 8 << 20, JournalContents::default());
    let mut syncs = 0;
    for _ in 0..100 {
        log.append(&batch(0, &[&"v".repeat(32 << 10)]));
        if let Some(ticket) = log.log().journal_ticket() {
            log.log().mark_flushed(journal.commit(vec![ticket], 1).unwrap()[0].as_ref().unwrap());
        } else {
            log.flush();
            syncs += 1;
        }
    }
    assert_eq!(syncs, 3);
}

#[test]
fn log_fits_journal_at_once_after_clean_restart() {
    let mut dir = Directory::new(1, 1 << 20);
    dir.logs[0].append(&batch(0, &["a"]));
    dir.logs[0].restart_cleanly();
    dir.logs[0].open.had_clean_shutdown = false;
    assert!(dir.write("b"));
    assert_eq!(dir.values_after_power_loss(), ["a", "b"]);
}

// Threads stand in for the jobs of several shards.
#[allow(clippy::disallowed_methods)]
#[test]
fn concurrent_commits_and_trims_lose_nothing() {
    const ROUNDS: usize = 200;
    let mut dir = Directory::new(8, 16 * BLOCK);
    let journal = &dir.journal;
    let start = &Barrier::new(dir.logs.len());
    std::thread::scope(|scope| {
        for (index, log) in dir.logs.iter_mut().enumerate() {
            scope.spawn(move || {
                start.wait();
                for round in 0..ROUNDS {
                    let salt = (index * ROUNDS + round) as u64 * 2 + 1;
                    log.append(&batch(0, &["v"]));
                    match journal.commit(vec![log.log().journal_ticket().unwrap()], salt).unwrap().remove(0) {
                        Some(flushed) => log.log().mark_flushed(&flushed),
                        None => log.flush(),
                    }
                    if journal.claim_trim() {
                        journal.trim(salt + 1).unwrap();
                    }
                }
            });
        }
    });
    dir.crash(CrashMode::LoseUnsynced);
    assert_eq!(dir.contents().corruption, []);
    for index in 0..dir.logs.len() {
        dir.open(index).unwrap();
        assert_eq!(dir.values(index).len(), ROUNDS);
    }
}

#[test]
fn replay_can_undo_a_truncation_only_until_the_log_is_synced_up_to_its_former_end() {
    let mut dir = Directory::new(1, 1 << 20);
    for value in ["kept", "removed", "removed"] {
        dir.write(value);
    }
    drop(dir.logs[0].log().truncate_to(Offset(1), at(0).wall).unwrap());

    for _ in 0..2 {
        dir.logs[0].append(&batch(0, &["new"]));
        assert!(dir.logs[0].log().may_undo_truncation());
        dir.logs[0].flush();
    }
    assert!(!dir.logs[0].log().may_undo_truncation());

    dir.crash(CrashMode::LoseUnsynced);
    assert_eq!(dir.open(0).unwrap().bytes_replayed, 0);
    assert_eq!(dir.values(0), ["kept", "new", "new"]);
}
