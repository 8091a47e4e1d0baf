//! Random workloads, crashed in random ways at every operation until a target number of crashes is reached.
//!
//! `cargo xtask crashes --count 1000000` runs this in an optimized build. A normal test run does a small
//! part.

use ottla_protocol::random::Random;

use super::*;

/// Number of crashes in a normal test run.
const COUNT_DEFAULT: u64 = 3_000;
/// Number of crashes per operation.
const WAYS: usize = 8;

/// Seeded generator with helpers for the workload.
struct Dice(Random);

impl Dice {
    fn below(&mut self, range: u64) -> u64 {
        self.0.next_u64() % range.max(1)
    }

    fn offset(&mut self, from: i64, to: i64) -> i64 {
        from + self.below((to - from + 1) as u64) as i64
    }
}

/// The producers of a workload. They are replaced after a truncation, which rolls their state back.
struct Producers {
    first_id: i64,
    sequences: [i32; 2],
    in_transaction: [bool; 2],
}

impl Producers {
    fn next() -> Self {
        Self { first_id: 1, sequences: [0; 2], in_transaction: [false; 2] }
    }

    fn renew(&mut self) {
        *self = Self { first_id: self.first_id + 10, ..Self::next() };
    }

    /// Generates an idempotent batch, a transactional batch, or a transaction marker.
    fn step(&mut self, dice: &mut Dice, epoch: i32) -> Step {
        let at = dice.below(2) as usize;
        let id = self.first_id + at as i64;
        if at == 1 && self.in_transaction[at] && dice.below(3) == 0 {
            self.in_transaction[at] = false;
            let result =
                if dice.below(2) == 0 { TransactionResult::Abort } else { TransactionResult::Commit };
            return Step::Mark(epoch, marker(id, 0, result));
        }

        let count = 1 + dice.below(3) as usize;
        let sequence = self.sequences[at];
        self.sequences[at] += count as i32;
        self.in_transaction[at] = at == 1;
        Step::Append(
            epoch,
            if at == 1 { transactional(id, 0, sequence, count) } else { idempotent(id, 0, sequence, count) },
        )
    }
}

/// Runs the random steps of `seed` on a new log. Returns the run, whose disk has a fork for each of its
/// operations, and the log's config.
fn workload(seed: u64) -> (Run, LogConfig) {
    let mut dice = Dice(Random::new(seed));
    let tiering = TieringConfig { local_retention_bytes: Some(1), ..TieringConfig::default() };
    let tiering = (seed % 3 == 2).then_some(tiering);
    let retention_bytes = (seed % 3 == 1).then(|| dice.below(1500));
    let config = LogConfig { tiering, retention_bytes, ..small_segments(400 + dice.below(2000) as u32) };
    let mut run = Run::new(config.clone());
    let mut epoch = 0;
    let mut producers = Producers::next();

    for _ in 0..12 + dice.below(20) {
        let start = run.log.log().log_start_offset().0;
        let end = run.log.log().log_end_offset().0;
        let step = match dice.below(29) {
            0..8 => plain(epoch, dice.below(250) as usize),
            8..14 => producers.step(&mut dice, epoch),
            14 => Step::Flush,
            15..17 | 24..28 => Step::Commit,
            28 => Step::Trim,
            17..19 => Step::Checkpoint,
            19 => Step::Roll,
            20 => Step::Retain,
            21 => Step::DeleteBefore(dice.offset(start, end)),
            22 => Step::Restart,
            _ => {
                // A replica truncates only when it follows a new leader.
                epoch += 1;
                producers.renew();
                Step::Truncate(dice.offset(run.log.log().local_log_start_offset().0, end))
            }
        };
        run.step(&step);
    }

    run.begin();
    (run, config)
}

/// Runs the workload of `seed` and crashes it at every operation. Returns the number of crashes.
fn crash_everywhere(seed: u64) -> u64 {
    let (run, config) = workload(seed);
    let forks = run.log.disk.take_forks();
    let config = Arc::new(config);
    let mut dice = Dice(Random::new(!seed));
    let mut count = 0;

    for fork in &forks {
        // A crash must preserve what the last step that began before this operation has guaranteed.
        let at = run.guarantees.iter().rposition(|guarantee| guarantee.from < fork.operation);
        let guarantee = &run.guarantees[at.unwrap_or(0)];
        let size = fork.write_size().unwrap_or(0);

        // A crash during a write leaves only the first `torn` bytes of that write.
        for way in 0..WAYS {
            let torn = dice.below(size as u64 + 1) as usize;
            let crash_mode = match way {
                0 => CrashMode::ProcessKill,
                1 => CrashMode::LoseUnsynced,
                2 | 3 => CrashMode::KeepPrefix,
                _ => CrashMode::KeepSectors { size: [512, 4096][way % 2] },
            };
            let disk = fork.crash(torn, crash_mode, dice.below(u64::MAX));
            let name = format!("seed {seed}, operation {}, {torn} bytes, {crash_mode:?}", fork.operation);
            check_crash(&disk, &config, guarantee, &name);
            if crash_mode == CrashMode::ProcessKill {
                check_no_loss_after_kill(fork, torn, &config, guarantee, &name);
            }
            count += 1;
        }
    }
    count
}

// The environment sets the number of crashes and the first seed.
#[allow(clippy::disallowed_methods)]
#[test]
fn random_workloads_survive_every_crash() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let wanted = number("OTTLA_CRASHES").unwrap_or(COUNT_DEFAULT);
    let first: u64 = number("OTTLA_CRASH_SEED").unwrap_or(0);

    let mut count = 0;
    let mut seed = first;
    while count < wanted {
        let before = count;
        count += crash_everywhere(seed);
        seed += 1;
        if count / 100_000 != before / 100_000 {
            println!("{count} crashes of {} workloads", seed - first);
        }
    }
    println!("{count} crashes of {} workloads, nothing flushed was lost", seed - first);
}
