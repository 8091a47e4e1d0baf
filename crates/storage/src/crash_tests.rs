//! Crashes small logs, and their journal, at every disk operation, on the simulated disk.
//!
//! A workload runs once. Before each disk operation, the test keeps a copy of the disk and of the log's
//! guarantees at that point. It then crashes each copy in several ways, opens it, and checks that:
//!
//! * everything below the last completed flush is present;
//! * the log is a byte-exact prefix of the appended batches;
//! * epochs, producers, aborted transactions and lookups equal those of a log that holds only these batches;
//! * after a kill, which loses no write, the open reports no loss;
//! * the log accepts further appends and closes cleanly.

mod random;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::record::{BatchMut, batches};
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::append::AppendOrigin;
use crate::config::{LogConfig, TieringConfig};
use crate::io::simulated::{CrashMode, DiskFork, Fault, FaultKind, SimulatedDisk};
use crate::io::{Disk, Operation};
use crate::journal::{self, Journal, JournalContents};
use crate::log::{Log, OpenContext};
use crate::recovery::OnCorruption;
use crate::testing::*;

/// The log directory.
const LOG_DIR: &str = "/data";
/// Size of a journal file: two commits.
const JOURNAL_FILE_SIZE: u64 = 8192;

/// The log's guarantees during one step of a workload.
#[derive(Clone, Debug)]
struct Guarantee {
    /// Number of disk operations before the step.
    from: u64,
    /// The stamped batches in order, including the one that the step appends.
    batches: Vec<Vec<u8>>,
    /// Histories that were truncated, but that a crash may restore until the next flush, or for as long as
    /// the journal has their batches.
    ended: Vec<Vec<Vec<u8>>>,
    /// End offset of the flushed records.
    durable: i64,
    log_start: i64,
    /// Highest log start offset that the workload has requested.
    deleted_to: i64,
    recovery_point: i64,
    /// The checkpointed high watermark.
    high_watermark: i64,
    /// Lowest truncation offset since the checkpoint files were written.
    truncated_to: i64,
}

/// A step of a workload.
#[derive(Clone, Debug)]
enum Step {
    /// A client's batch, appended in this leader epoch.
    Append(i32, Vec<u8>),
    /// A transaction marker.
    Mark(i32, Vec<u8>),
    Flush,
    /// Flush through the journal, if the log fits it.
    Commit,
    /// Trim the journal, if it has a full file.
    Trim,
    /// Checkpoint the recovery point and the log start offset.
    Checkpoint,
    Truncate(i64),
    DeleteBefore(i64),
    /// Apply the retention. All segments of a tiered log count as copied.
    Retain,
    Roll,
    /// Close cleanly and reopen.
    Restart,
}

struct Run {
    log: Fixture,
    journal: Journal,
    has_committed: bool,
    guarantee: Guarantee,
    guarantees: Vec<Guarantee>,
}

impl Run {
    fn new(config: LogConfig) -> Self {
        let disk = SimulatedDisk::new(1);
        let log = Fixture::on(disk, config);
        let guarantee = Guarantee {
            from: 0,
            batches: Vec::new(),
            ended: Vec::new(),
            durable: 0,
            log_start: 0,
            deleted_to: 0,
            recovery_point: 0,
            high_watermark: 0,
            truncated_to: i64::MAX,
        };
        log.disk.record_forks();
        Self {
            journal: empty_journal(&log.disk),
            has_committed: false,
            log,
            guarantee,
            guarantees: Vec::new(),
        }
    }

    fn begin(&mut self) {
        self.guarantee.from = self.log.disk.operations();
        self.guarantees.push(self.guarantee.clone());
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Append(epoch, bytes) => self.append(AppendOrigin::Client, *epoch, bytes),
            Step::Mark(epoch, bytes) => self.append(AppendOrigin::Coordinator, *epoch, bytes),
            Step::Flush => {
                self.begin();
                let had_something = self.log.log().recovery_point() < self.log.log().log_end_offset();
                self.log.flush();
                self.guarantee.durable = self.log.log().recovery_point().0;
                if had_something && !self.has_committed {
                    self.guarantee.ended.clear();
                }
            }
            Step::Commit => self.commit(),
            Step::Trim => {
                self.begin();
                self.journal.trim(self.log.disk.operations()).unwrap();
            }
            Step::Checkpoint => {
                self.guarantee.recovery_point = self.log.log().recovery_point_checkpoint().0;
                self.guarantee.high_watermark = self.log.log().log_end_offset().0;
                self.guarantee.truncated_to = i64::MAX;
                self.guarantee.log_start = self.log.log().log_start_checkpoint().0;
                self.begin();
            }
            Step::Truncate(offset) => {
                self.guarantee.ended.push(self.guarantee.batches.clone());
                self.guarantee.batches.retain(|batch| last_offset(batch) < *offset);
                // A batch that spans the offset is removed entirely.
                let end = self.guarantee.batches.last().map_or(0, |batch| last_offset(batch) + 1);
                self.guarantee.truncated_to = self.guarantee.truncated_to.min(end);
                self.guarantee.durable = self.guarantee.durable.min(end);
                self.begin();
                let unlink = self.log.log().truncate_to(Offset(*offset), at(0).wall).unwrap();
                unlink.run(&*self.log.disk.shared()).unwrap();
            }
            Step::DeleteBefore(offset) => {
                self.guarantee.deleted_to = self.guarantee.deleted_to.max(*offset);
                self.begin();
                self.log.log().advance_log_start_offset(Offset(*offset));
            }
            Step::Retain => {
                self.begin();
                let end = self.log.log().log_end_offset();
                let retained = self.log.log().apply_retention(end, end, usize::MAX, at(0).wall).unwrap();

                // A broker unlinks the files only once the new log start offset is flushed or marked.
                if !retained.unlink.is_empty() && !self.log.log().is_log_start_known() {
                    self.log.log().mark_log_start();
                }
                retained.unlink.run(&*self.log.disk.shared()).unwrap();
            }
            Step::Roll => {
                self.begin();
                self.log.log().roll(at(0).wall).unwrap();
            }
            Step::Restart => {
                // A broker writes its checkpoints before a clean start removes the truncation markers.
                let end = self.log.log().log_end_offset().0;
                self.guarantee.high_watermark = end;
                self.guarantee.recovery_point = self.guarantee.recovery_point.min(end);
                self.begin();
                self.log.restart_cleanly();
                self.guarantee.durable = self.log.log().log_end_offset().0;
                self.guarantee.recovery_point = self.guarantee.durable;
                journal::remove_files(&self.log.disk, Path::new(LOG_DIR)).unwrap();
                self.log.disk.sync_dir(Path::new(LOG_DIR)).unwrap();
                self.journal = empty_journal(&self.log.disk);
                self.has_committed = false;
                self.guarantee.ended.clear();
            }
        }
    }

    fn commit(&mut self) {
        self.begin();
        let tickets = self.log.log().journal_ticket().into_iter().collect();
        let Some(Some(flushed)) = self.journal.commit(tickets, self.log.disk.operations()).unwrap().pop()
        else {
            return self.step(&Step::Flush);
        };
        self.log.log().mark_flushed(&flushed);
        self.has_committed = true;
        self.guarantee.durable = self.log.log().recovery_point().0;
    }

    fn append(&mut self, origin: AppendOrigin, epoch: i32, bytes: &[u8]) {
        let mut stamped = bytes.to_vec();
        let mut batch = BatchMut::first_of(&mut stamped).unwrap();
        batch.set_base_offset(self.log.log().log_end_offset());
        batch.set_leader_epoch(LeaderEpoch(epoch));
        self.guarantee.batches.push(stamped);
        self.begin();
        self.log.epoch = epoch;
        self.log.append_from(origin, bytes).unwrap();
    }
}

fn empty_journal(disk: &SimulatedDisk) -> Journal {
    Journal::new(disk.shared(), Path::new(LOG_DIR), JOURNAL_FILE_SIZE, JournalContents::default())
}

fn last_offset(batch: &[u8]) -> i64 {
    batches(batch).next().unwrap().unwrap().header().last_offset().0
}

fn base_offset(batch: &[u8]) -> i64 {
    batches(batch).next().unwrap().unwrap().header().base_offset.0
}

/// Returns the arguments with which a broker would open the log after a power loss.
fn open_context(disk: &SimulatedDisk, guarantee: &Guarantee, name: &str) -> OpenContext {
    let mut journal = JournalContents::read(disk, Path::new(LOG_DIR)).unwrap();
    assert_eq!(journal.corruption, [], "{name}");
    OpenContext {
        topic_id: Some(TOPIC_ID),
        recovery_point: Offset(guarantee.recovery_point),
        former_end: None,
        log_start_offset: Offset(guarantee.log_start),
        was_compacted: false,
        had_clean_shutdown: false,
        may_have_lost_writes: true,
        leader_epoch_max: None,
        on_corruption: OnCorruption::Fail,
        journaled: journal.logs.remove("orders-0").map(Arc::new),
        now: at(0),
        seed: 1,
    }
}

/// Checks that neither a sole replica nor one of several finds a loss after a kill at `fork`.
fn check_no_loss_after_kill(
    fork: &DiskFork,
    torn: usize,
    config: &Arc<LogConfig>,
    guarantee: &Guarantee,
    name: &str,
) {
    for on_corruption in [OnCorruption::KeepAll, OnCorruption::Keep { redundant: None }] {
        let disk = fork.crash(torn, CrashMode::ProcessKill, 0);
        let context = OpenContext {
            former_end: Some(Offset(guarantee.recovery_point.max(guarantee.high_watermark))),
            may_have_lost_writes: false,
            on_corruption,
            ..open_context(&disk, guarantee, name)
        };
        let (log, report) = Log::open(disk.shared(), Path::new(DIR), Arc::clone(config), &context)
            .unwrap_or_else(|error| panic!("{name}: {error}"));

        // A log that was truncated below its start offset restarts there, and has had no record to lose.
        let has_records = guarantee.batches.iter().any(|batch| last_offset(batch) >= guarantee.deleted_to);
        let is_emptied = report.started_over && has_records;
        let has_loss = report.lacks_synced_records || report.lacks_newest_segments || is_emptied;
        assert!(!has_loss, "{name}, {on_corruption:?}: {report:?}");
        assert!(log.corrupt_ranges().is_empty(), "{name}, {on_corruption:?}: {:?}", log.corrupt_ranges());
    }
}

/// Opens the log of a crashed disk as a broker would.
fn open(disk: &SimulatedDisk, config: &Arc<LogConfig>, guarantee: &Guarantee, name: &str) -> Fixture {
    let open = open_context(disk, guarantee, name);
    let (log, _) = Log::open(disk.shared(), Path::new(DIR), Arc::clone(config), &open)
        .unwrap_or_else(|error| panic!("{name}: {error}; durable up to {}", guarantee.durable));
    let open = OpenContext { journaled: None, ..open };
    Fixture { disk: disk.clone(), config: Arc::clone(config), log: Some(log), open, epoch: 99 }
}

/// Reads all batches of a log.
fn contents(log: &mut Fixture) -> Vec<Vec<u8>> {
    let end = log.log().log_end_offset().0;
    let mut next = log.log().local_log_start_offset().0;
    let mut found = Vec::new();
    while next < end {
        let bytes = log.read_up_to(next, end, u32::MAX);
        if bytes.is_empty() {
            break;
        }
        for batch in batches(&bytes) {
            let batch = batch.expect("whole batches");
            next = batch.header().next_offset().0;
            found.push(batch.bytes().to_vec());
        }
    }
    found
}

/// Formats the state that a log derives from its batches.
fn derived(log: &mut Fixture) -> String {
    let start = log.log().log_start_offset();
    let end = log.log().log_end_offset();
    log.log().on_high_watermark(end);
    let aborted = log.log().aborted_transactions(start, end).unwrap();
    let stable = log.log().last_stable_offset(end);
    let epochs = log.log().leader_epochs().to_vec();
    let producers = log.log().producers();
    format!("{start} {end} {aborted:?} {stable} {epochs:?} {producers:?}")
}

fn check_crash(disk: &SimulatedDisk, config: &Arc<LogConfig>, guarantee: &Guarantee, name: &str) {
    let mut log = open(disk, config, guarantee, name);
    let start = log.log().log_start_offset().0;
    let end = log.log().log_end_offset().0;
    assert!(end >= guarantee.durable, "{name}: ends at {end}, durable up to {}", guarantee.durable);
    let least = guarantee.log_start.min(guarantee.truncated_to);
    assert!(start >= least, "{name}: begins at {start}, deleted up to {least}");
    if log.log().is_tiered() {
        check_remote_part(log.log(), guarantee, name);
    }
    let start = log.log().local_log_start_offset().0;
    let found = contents(&mut log);
    let histories = std::iter::once(&guarantee.batches).chain(&guarantee.ended);
    let is_prefix = |history: &Vec<Vec<u8>>| {
        let expected: Vec<_> = history
            .iter()
            .filter(|batch| base_offset(batch).max(start) <= last_offset(batch).min(end - 1))
            .collect();
        found.iter().collect::<Vec<_>>() == expected
    };
    assert!(histories.clone().any(is_prefix), "{name}: offsets {start}..{end} match no history");
    let mut durable =
        guarantee.batches.iter().filter(|it| (start..guarantee.durable).contains(&last_offset(it)));
    assert!(
        durable.all(|batch| found.contains(batch)),
        "{name}: a truncated batch has replaced a durable one"
    );
    let covered = found.first().is_none_or(|batch| base_offset(batch) <= start);
    assert!(covered, "{name}: first readable batch is after the log start offset {start}");
    if start == 0 {
        check_derived(&mut log, config, &found, name);
    }
    // The recovered log accepts appends.
    let next = log.append(&batch(0, &["goes on"]));
    assert_eq!(next, end, "{name}");
    log.flush();
    let report = log.restart_cleanly();
    assert!(report.is_clean(), "{name}: {report}");
    assert_eq!(log.records_from(next), [(next, "goes on".to_owned())], "{name}");
}

/// Checks that a tiered log has kept its remote records, and the leader epochs by which they are found.
fn check_remote_part(log: &Log, guarantee: &Guarantee, name: &str) {
    let start = log.log_start_offset().0;
    assert!(start <= guarantee.deleted_to, "{name}: the log start offset has risen to {start}");
    for batch in guarantee.batches.iter().map(|bytes| batches(bytes).next().unwrap().unwrap()) {
        let offset = batch.header().last_offset();
        let epoch = batch.header().leader_epoch;
        assert!(!log.is_remote(offset) || log.epoch_at(offset) == Some(epoch), "{name}: epoch at {offset}");
    }
}

/// Compares the derived state with that of a log that received the same batches and never crashed.
fn check_derived(log: &mut Fixture, config: &Arc<LogConfig>, found: &[Vec<u8>], name: &str) {
    let mut oracle = Fixture::new((**config).clone());
    oracle.epoch = 99;
    for batch in found {
        oracle.append_as_follower(batch).unwrap();
    }
    assert_eq!(derived(log), derived(&mut oracle), "{name}");
}

/// Lists the crashes to try at an operation, as (bytes of the torn write, crash mode, seed).
pub(crate) fn crashes(fork: &DiskFork) -> Vec<(usize, CrashMode, u64)> {
    let mut ways = Vec::new();
    let size = fork.write_size().unwrap_or(0);
    let torn: BTreeSet<_> = [0, 1, size / 3, size / 2, size.saturating_sub(1), size].into();
    for torn in torn {
        ways.push((torn, CrashMode::ProcessKill, 0));
        ways.push((torn, CrashMode::LoseUnsynced, 0));
    }
    for seed in 0..4 {
        ways.push((size, CrashMode::KeepPrefix, seed));
        ways.push((size / 2, CrashMode::KeepPrefix, seed + 10));
    }
    for seed in 0..8 {
        ways.push((size, CrashMode::KeepSectors { size: 512 }, seed + 20));
        ways.push((size, CrashMode::KeepSectors { size: 4096 }, seed + 40));
    }
    ways
}

fn check(workload: &str, config: LogConfig, steps: &[Step]) {
    let mut run = Run::new(config.clone());
    for step in steps {
        run.step(step);
    }
    run.begin();
    let forks = run.log.disk.take_forks();
    let config = Arc::new(config);
    let mut points = 0;
    let mut count = 0;
    for fork in &forks {
        let at = run.guarantees.iter().rposition(|guarantee| guarantee.from < fork.operation);
        let guarantee = &run.guarantees[at.unwrap_or(0)];
        points += 1;
        for (torn, crash_mode, seed) in crashes(fork) {
            let disk = fork.crash(torn, crash_mode, seed);
            let name = format!(
                "{workload}, operation {}, {torn} bytes, {crash_mode:?}, seed {seed}",
                fork.operation
            );
            check_crash(&disk, &config, guarantee, &name);
            if crash_mode == CrashMode::ProcessKill {
                check_no_loss_after_kill(fork, torn, &config, guarantee, &name);
            }
            count += 1;
        }
    }
    println!("{workload}: {points} operations, {count} crashes, all recovered");
}

fn plain(epoch: i32, size: usize) -> Step {
    Step::Append(epoch, batch(0, &[&"v".repeat(size), "w"]))
}

#[test]
fn appends_rolls_and_flushes_survive_every_crash() {
    let mut steps = Vec::new();
    for round in 0..10 {
        steps.push(plain(round / 4, 150));
        steps.push(Step::Append(round / 4, idempotent(1, 0, round * 2, 2)));
        if round % 3 == 1 {
            steps.push(Step::Flush);
        }
        if round % 4 == 3 {
            steps.push(Step::Checkpoint);
        }
    }
    check("appends, rolls and flushes", small_segments(900), &steps);
}

#[test]
fn transactions_survive_every_crash() {
    let mut steps = Vec::new();
    for round in 0..5 {
        steps.push(Step::Append(0, transactional(1, 0, round, 1)));
        steps.push(Step::Append(0, transactional(2, 0, round * 2, 2)));
        let result = if round % 2 == 0 { TransactionResult::Abort } else { TransactionResult::Commit };
        steps.push(Step::Mark(0, marker(1, 0, result)));
        if round == 2 {
            steps.extend([Step::Flush, Step::Checkpoint]);
        }
        steps.push(Step::Mark(0, marker(2, 0, TransactionResult::Abort)));
    }
    check("transactions", small_segments(500), &steps);
}

#[test]
fn truncations_survive_every_crash() {
    let mut steps = Vec::new();
    for round in 0..6 {
        steps.push(plain(0, 120 + round * 10));
    }
    steps.extend([Step::Flush, Step::Checkpoint, plain(0, 100), Step::Truncate(9)]);
    steps.extend([plain(1, 130), plain(1, 60), Step::Flush, plain(1, 170), Step::Truncate(11)]);
    steps.extend([plain(2, 150), Step::Checkpoint, Step::Flush, plain(2, 90)]);
    check("truncations", small_segments(700), &steps);
}

#[test]
fn retention_and_restarts_survive_every_crash() {
    let mut steps = Vec::new();
    for round in 0..4 {
        steps.extend([plain(round, 200), plain(round, 100), plain(round, 150)]);
        match round {
            1 => steps.extend([Step::Flush, Step::DeleteBefore(3), Step::Checkpoint, Step::Retain]),
            2 => steps.extend([Step::Restart, Step::Roll]),
            _ => steps.extend([Step::Flush, Step::Checkpoint]),
        }
    }
    check("retention and restarts", small_segments(600), &steps);
}

#[test]
fn commits_and_trims_survive_every_crash() {
    let mut steps = Vec::new();
    for round in 0..9 {
        steps.extend([plain(round / 4, 300), Step::Append(round / 4, idempotent(1, 0, round * 2, 2))]);
        steps.push(Step::Commit);
        if round % 3 == 2 {
            steps.extend([Step::Checkpoint, Step::Trim]);
        }
    }
    check("commits and trims", small_segments(3000), &steps);
}

#[test]
fn truncations_of_journaled_batches_survive_every_crash() {
    let mut steps = Vec::new();
    for round in 0..4 {
        steps.extend([plain(0, 400 + round * 10), Step::Commit]);
    }
    steps.extend([Step::Checkpoint, Step::Truncate(4), plain(1, 130), Step::Commit]);
    steps.extend([plain(1, 600), Step::Commit, Step::Trim, Step::Checkpoint, Step::Truncate(6)]);
    steps.extend([plain(2, 150), Step::Commit, Step::Restart, plain(2, 90), Step::Commit, Step::Roll]);
    check("truncations of journaled batches", small_segments(5000), &steps);
}

/// Checks `steps` on a tiered log with the remote batch 0..2 and the local batches 2..4 and 4..6.
fn check_tiered(workload: &str, steps: &[Step]) {
    let tiering = Some(TieringConfig { local_retention_bytes: Some(1), ..TieringConfig::default() });
    let before = [plain(0, 10), Step::Roll, plain(0, 10), plain(0, 10), Step::Flush, Step::Retain];
    let after = [Step::Flush, plain(1, 10), Step::Commit, Step::Restart];
    check(workload, LogConfig { tiering, ..small_segments(900) }, &[&before, steps, &after].concat());
}

/// Found by seed 440: the truncation removes every leader epoch.
#[test]
fn tiered_truncation_below_flushed_log_start_survives_every_crash() {
    check_tiered("below a flushed start", &[Step::DeleteBefore(5), Step::Flush, Step::Truncate(5)]);
}

#[test]
fn tiered_truncation_below_unflushed_log_start_survives_every_crash() {
    check_tiered("below an unflushed start", &[Step::DeleteBefore(5), Step::Truncate(5)]);
}

#[test]
fn tiered_truncation_to_log_start_survives_every_crash() {
    check_tiered("to the start", &[Step::DeleteBefore(4), Step::Truncate(4)]);
}

/// Returns a log with the checkpointed log start offset 6. With [`Step::Retain`] as `deletion`, its first
/// segment begins at 4, and otherwise at 0.
fn with_checkpointed_start(deletion: &Step) -> Run {
    let mut steps = vec![plain(0, 10), plain(0, 10), Step::Roll, plain(0, 10), plain(0, 10)];
    steps.extend([Step::DeleteBefore(6), Step::Flush, deletion.clone(), Step::Flush, Step::Checkpoint]);
    let mut run = Run::new(small_segments(900));
    steps.iter().for_each(|step| run.step(step));
    run
}

fn offsets_after_kill(run: &Run) -> std::ops::Range<i64> {
    run.log.disk.crash(CrashMode::ProcessKill);
    let mut log = open(&run.log.disk, &run.log.config, &run.guarantee, "stale checkpoint");
    log.log().log_start_offset().0..log.log().log_end_offset().0
}

#[test]
fn truncation_below_log_start_is_completed_after_full_disk() {
    for deletion in [Step::Flush, Step::Retain] {
        let mut run = with_checkpointed_start(&deletion);
        let kind = FaultKind::Full { torn: 0 };
        run.log.disk.inject(Fault { operation: Some(Operation::Write), after: 0, count: 1, kind });
        assert!(run.log.log().truncate_to(Offset(2), at(0).wall).is_err_and(|error| error.is_full()));
        [Step::Truncate(2), plain(1, 10)].iter().for_each(|step| run.step(step));
        assert_eq!(offsets_after_kill(&run), 2..4, "{deletion:?}");
    }
}

#[test]
fn stale_checkpoint_hides_no_records_appended_below_it() {
    let appends = [Step::Flush, plain(1, 10), Step::Commit];
    for deletion in [Step::Flush, Step::Retain] {
        for after in [&appends[1..2], &appends[..2], &appends[..]] {
            let mut run = with_checkpointed_start(&deletion);
            [Step::Truncate(2)].iter().chain(after).for_each(|step| run.step(step));
            assert_eq!(offsets_after_kill(&run), 2..4, "{deletion:?}, then {} steps", after.len());
        }
    }
}

/// The checker detects a violated guarantee: here, a flush that never happened.
#[test]
#[should_panic(expected = "durable up to 4")]
fn checker_detects_missing_flush() {
    let mut run = Run::new(small_segments(900));
    run.step(&plain(0, 100));
    run.step(&plain(0, 100));
    run.guarantee.durable = run.log.log().log_end_offset().0;
    run.begin();
    run.log.append(&batch(0, &["next"]));
    let fork = run.log.disk.take_forks().pop().unwrap();
    let disk = fork.crash(0, CrashMode::LoseUnsynced, 0);
    check_crash(&disk, &Arc::clone(&run.log.config), &run.guarantee, "planted");
}

/// The checker detects a batch that differs from the appended one.
#[test]
#[should_panic(expected = "match no history")]
fn checker_detects_swapped_batches() {
    let mut run = Run::new(small_segments(900));
    run.step(&plain(0, 100));
    run.step(&plain(0, 100));
    run.guarantee.batches.swap(0, 1);
    run.begin();
    let fork = run.log.disk.take_forks().pop().unwrap();
    let disk = fork.crash(usize::MAX, CrashMode::ProcessKill, 0);
    check_crash(&disk, &Arc::clone(&run.log.config), &run.guarantee, "planted");
}
