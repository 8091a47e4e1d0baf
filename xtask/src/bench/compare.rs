//! The procedure of a comparison: warm up every JVM, then alternate the brokers round by round, because the
//! speed of a machine changes by the minute.

use std::cell::Cell;
use std::fs;
use std::time::Instant;

use super::Bench;
use super::broker::{self, Kind};
use super::figures::Figures;
use super::report::Report;

/// A JVM counts as warm once its compiler threads are busy for less than this share of a round.
const WARM_JIT_SHARE: f64 = 0.03;
/// Budget of warm-up rounds: for each node at the start, and in addition for each case. It bounds the
/// duration of a suite. Rounds that a case does not need remain for the next ones.
const WARM_UP_ROUNDS_PER_NODE: u64 = 12;
const WARM_UP_ROUNDS_PER_CASE: u64 = 3;

/// One side of a comparison.
pub struct Contestant<T> {
    /// The name in the log, and in [`Medians`].
    pub name: String,
    /// The brokers, or their client.
    pub subject: T,
    jvm_pids: Vec<u32>,
    warm_up_rounds_left: Cell<u64>,
}

impl<T> Contestant<T> {
    /// Creates a contestant. `jvm_pids` are its brokers and lasting clients that need a warm-up.
    pub fn new(name: &str, subject: T, jvm_pids: Vec<u32>) -> Self {
        let warm_up_rounds_left = Cell::new(WARM_UP_ROUNDS_PER_NODE);
        Self { name: name.to_owned(), subject, jvm_pids, warm_up_rounds_left }
    }

    /// Extends the warm-up for a cluster, whose compilers share the machine's cores.
    pub fn with_node_count(self, count: u64) -> Self {
        Self { warm_up_rounds_left: Cell::new(count * WARM_UP_ROUNDS_PER_NODE), ..self }
    }

    /// Runs `load`, and adds the figure `jit_share`: the average share of its duration for which the compiler
    /// of each JVM was busy.
    pub fn watch_jit(&self, load: impl FnOnce() -> anyhow::Result<Figures>) -> anyhow::Result<Figures> {
        let total = || self.jvm_pids.iter().map(|&pid| jit_cpu_seconds(pid)).sum::<anyhow::Result<f64>>();
        let (before, started) = (total()?, Instant::now());
        let figures = load()?;
        let share = (total()? - before) / started.elapsed().as_secs_f64() / self.jvm_pids.len().max(1) as f64;
        Ok(figures.with("jit_share", share))
    }
}

/// The purpose of a round.
#[derive(Clone, Copy, PartialEq)]
pub enum Round {
    /// The figures are discarded, so the machine needs no preparation.
    WarmUp,
    /// The figures count.
    Measured,
}

/// The median figures of each contestant in one case.
pub struct Medians(Vec<(String, Figures)>);

impl Medians {
    /// Returns a contestant's figure, or NaN if it was not measured.
    pub fn get(&self, contestant: &str, figure: &str) -> f64 {
        self.0.iter().find(|(name, _)| name == contestant).map_or(f64::NAN, |(_, all)| all.get(figure))
    }

    /// Formats a figure of Ottla and Kafka with `Cell::rates` or `Cell::costs`, or combines them otherwise.
    pub fn pair<T>(&self, figure: &str, combine: impl FnOnce(f64, f64) -> T) -> T {
        let [ottla, kafka] = [Kind::Ottla, Kind::Kafka].map(|kind| self.get(&kind.to_string(), figure));
        combine(ottla, kafka)
    }
}

/// Measures one case. `round` runs it once, within [`Contestant::watch_jit`] if the contestant has JVMs.
///
/// Errors: a round failed.
pub fn measure<T>(
    bench: &Bench<'_>,
    report: &Report,
    case: &str,
    contestants: &[Contestant<T>],
    mut round: impl FnMut(&Contestant<T>, Round) -> anyhow::Result<Figures>,
) -> anyhow::Result<Medians> {
    for contestant in contestants.iter().filter(|contestant| !contestant.jvm_pids.is_empty()) {
        let rounds_left = &contestant.warm_up_rounds_left;
        rounds_left.update(|count| count + WARM_UP_ROUNDS_PER_CASE);
        for _ in 0..bench.scaled(rounds_left.get()) {
            rounds_left.update(|count| count.saturating_sub(1));
            let figures = round(contestant, Round::WarmUp)?;
            report.round(&format!("{case}, {}, warm-up", contestant.name), &figures);
            if figures.get("jit_share") < WARM_JIT_SHARE {
                break;
            }
        }
    }
    let mut rounds: Vec<_> = contestants.iter().map(|contestant| (contestant, Vec::new())).collect();
    for _ in 0..bench.options.repetitions {
        for (contestant, all) in &mut rounds {
            let figures = round(contestant, Round::Measured)?;
            report.round(&format!("{case}, {}", contestant.name), &figures);
            all.push(figures);
        }
    }
    Ok(Medians(rounds.iter().map(|(one, all)| (one.name.clone(), Figures::medians(all))).collect()))
}

/// Returns the CPU time of a HotSpot JVM's compiler threads, in seconds.
fn jit_cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?;
    // A thread may end while the directory is read.
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    stats.filter(|stat| stat.contains(" CompilerThre")).map(|stat| broker::cpu_seconds(&stat)).sum()
}
