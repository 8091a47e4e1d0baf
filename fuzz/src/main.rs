//! Runner of the fuzz targets. It feeds them valid inputs and mutated copies, and checks the rules that all
//! targets share.
//!
//! A target must not panic, must return within a second, and must allocate no more than its bound (for
//! decoders, 32 times the input size plus 1 MiB). An execution's input depends only on the seed and the
//! execution's number, so a failure can be reproduced by that number.

mod amplification;
mod jaas;
mod record_targets;
mod remote_targets;
mod schema_targets;
mod tls_targets;
mod watchdog;

use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, process};

use anyhow::{Context, ensure};
use clap::Parser;
use ottla_protocol::fuzzing::{Random, TARGETS, Target};

/// Number of executions per valid input: the first uses it unchanged, and the others mutate it.
const EXECUTIONS_PER_INPUT: u64 = 16;
const EXECUTION_TIME_MAX: Duration = Duration::from_secs(1);

/// Runs the fuzz targets on mutated inputs.
#[derive(Parser)]
struct Arguments {
    /// Run only this target (repeatable).
    #[arg(long)]
    target: Vec<String>,
    /// Skip this target (repeatable).
    #[arg(long)]
    skip: Vec<String>,
    /// Number of executions per target.
    #[arg(long, default_value_t = 100_000)]
    executions: u64,
    /// Seed of the inputs. The same seed gives the same inputs.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of the first execution, to reproduce a failure.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Run the selected targets on the contents of this file instead.
    #[arg(long)]
    input: Option<PathBuf>,
    /// List the targets.
    #[arg(long)]
    list: bool,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();

    let targets = TARGETS.iter().chain(record_targets::TARGETS).chain(ottla_broker::fuzzing::TARGETS);
    let targets =
        targets.chain(remote_targets::TARGETS).chain(tls_targets::TARGETS).chain(schema_targets::TARGETS);
    let all: Vec<Target> =
        targets.copied().chain([jaas::TARGET, jaas::KERBEROS_TARGET, amplification::TARGET]).collect();

    if arguments.list {
        for target in &all {
            println!("{}", target.name);
        }
        return Ok(());
    }

    for name in &arguments.target {
        ensure!(all.iter().any(|target| target.name == name), "no target {name}: see --list");
    }
    let chosen = |target: &&Target| {
        arguments.target.is_empty() || arguments.target.iter().any(|name| name == target.name)
    };
    let targets: Vec<&Target> = all
        .iter()
        .filter(chosen)
        .filter(|target| !arguments.skip.iter().any(|name| name == target.name))
        .collect();

    if let Some(path) = &arguments.input {
        let input = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        for target in targets {
            println!("{}: {}", target.name, if (target.run)(&input) { "accepted" } else { "rejected" });
        }
        return Ok(());
    }

    // A panic is reported with its execution, not by the default hook, which would allocate while it is
    // measured.
    panic::set_hook(Box::new(|_| {}));
    watchdog::start();

    println!("target                    executions   accepted   per second   slowest   peak memory");
    let mut failed = false;
    for target in targets {
        failed |= !fuzz(target, &arguments)?;
    }

    if failed {
        process::exit(1);
    }
    Ok(())
}

/// Statistics of one target.
#[derive(Default)]
struct Report {
    executions: u64,
    accepted: u64,
    slowest: Duration,
    /// The execution that came closest to its memory bound.
    peak_memory: MemoryUse,
}

/// The allocations of one execution. The order is that of `percent` first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct MemoryUse {
    /// `allocated_bytes` in percent of the target's bound for this input.
    percent: u64,
    allocated_bytes: u64,
    input_size: usize,
}

/// Fuzzes one target and prints its statistics. Returns `true` if no execution violated a rule.
fn fuzz(target: &Target, arguments: &Arguments) -> anyhow::Result<bool> {
    let mut report = Report::default();
    let began = Instant::now();
    let mut valid = Vec::new();

    for number in arguments.first..arguments.first + arguments.executions {
        // Consecutive executions share one valid input. A run that starts with `--first` in the middle of
        // such a group must generate it too.
        if number % EXECUTIONS_PER_INPUT == 0 || valid.is_empty() {
            let input_number = number / EXECUTIONS_PER_INPUT;
            valid = (target.seed)(&mut Random::new(
                arguments.seed.wrapping_mul(1 << 40).wrapping_add(input_number),
            ));
        }
        let mut random = Random::new(!arguments.seed.wrapping_mul(1 << 40).wrapping_add(number));
        let is_valid = number % EXECUTIONS_PER_INPUT == 0;
        let input = if is_valid { valid.clone() } else { random.mutated(valid.clone()) };

        watchdog::begin(target.name, number);
        let start = Instant::now();
        let mut outcome = Ok(false);
        let execute = || outcome = panic::catch_unwind(AssertUnwindSafe(|| (target.run)(&input)));
        let memory = allocation_counter::measure(execute).bytes_total;
        let elapsed = start.elapsed();

        let violation = match outcome {
            Err(_) => Some("panicked".to_owned()),
            Ok(_) if elapsed > EXECUTION_TIME_MAX => Some(format!("took {elapsed:?}")),
            Ok(_) if memory > (target.memory_max)(input.len()) => Some(format!("allocated {memory} bytes")),
            Ok(_) => None,
        };

        if let Some(violation) = violation {
            let path = save(target, number, &input)?;
            println!("{}: execution {number} {violation}: {}", target.name, path.display());
            return Ok(false);
        }

        report.executions += 1;
        report.accepted += u64::from(outcome.unwrap_or(false));
        report.slowest = report.slowest.max(elapsed);
        let percent = (100 * memory).checked_div((target.memory_max)(input.len())).unwrap_or_default();
        let memory_use = MemoryUse { percent, allocated_bytes: memory, input_size: input.len() };
        report.peak_memory = report.peak_memory.max(memory_use);
    }

    print(target, &report, began.elapsed());
    Ok(true)
}

fn print(target: &Target, report: &Report, elapsed: Duration) {
    let per_second = report.executions as f64 / elapsed.as_secs_f64();
    let MemoryUse { percent: share, allocated_bytes: memory, input_size: size } = report.peak_memory;
    println!(
        "{:<24} {:>11}   {:>7.1}%   {per_second:>10.0}   {:>7?}   {share}% of the bound: {memory} bytes for {size} of input",
        target.name,
        report.executions,
        100.0 * report.accepted as f64 / report.executions.max(1) as f64,
        Duration::from_micros(report.slowest.as_micros() as u64),
    );
}

/// Saves a failing input and returns its path.
fn save(target: &Target, number: u64, input: &[u8]) -> anyhow::Result<PathBuf> {
    let dir = std::env::temp_dir().join("ottla-fuzz");
    fs::create_dir_all(&dir)?;
    let path = dir.join(format!("{}-{number}", target.name));
    fs::write(&path, input)?;
    Ok(path)
}
