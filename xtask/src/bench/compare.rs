//! The procedure of a comparison: warm up every JVM, then alternate the brokers round by round, because the
//! speed of a machine changes by the minute.

use std::cell::Cell;
use std::fs;
use std::time::Instant;

use super::Bench;
use super::broker::{self, Kind};
use super::figures::{Figures, Median};
use super::report::{Report, short};

/// A JVM counts as warm once its rate has stopped rising, and its compiler threads are busy for less than
/// this share of a round.
const WARM_JIT_SHARE: f64 = 0.03;
/// The factor by which the latest rounds must exceed all earlier ones for the rate to count as rising.
const RISE_MIN: f64 = 1.05;
/// Number of such latest rounds, and the maximum number of rounds: in a JVM's first case, and in later ones.
const FIRST_WARM_UP: (usize, u64) = (6, 50);
const LATER_WARM_UP: (usize, u64) = (2, 8);
/// The figures that are a rate. A load has at least one, unless its rate is fixed.
const RATES: [&str; 4] = ["mb_per_s", "requests_per_s", "records_per_s", "messages_per_s"];

/// One side of a comparison.
pub struct Contestant<T> {
    /// The name in the log, and in [`Medians`].
    pub name: String,
    /// The brokers, or their client.
    pub subject: T,
    jvm_pids: Vec<u32>,
    is_first_case: Cell<bool>,
}

impl<T> Contestant<T> {
    /// Creates a contestant. `jvm_pids` are its brokers and lasting clients that need a warm-up.
    pub fn new(name: &str, subject: T, jvm_pids: Vec<u32>) -> Self {
        Self { name: name.to_owned(), subject, jvm_pids, is_first_case: Cell::new(true) }
    }

    /// Runs `load`, and adds the figure `jit_share`: the average share of its duration for which the compiler
    /// of each JVM was busy.
    pub fn watch_jit(&self, load: impl FnOnce() -> anyhow::Result<Figures>) -> anyhow::Result<Figures> {
        let total = || self.jvm_pids.iter().map(|&pid| jit_cpu_seconds(pid)).sum::<anyhow::Result<f64>>();
        let before = total()?;
        let started = Instant::now();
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

/// The figures of each contestant's measured rounds in one case.
pub struct Medians {
    rounds: Vec<(String, Vec<Figures>)>,
    /// `false` if the rate of a JVM was still rising at the end of its warm-up.
    pub is_steady: bool,
}

impl Medians {
    /// Returns a contestant's figure with its spread. It is NaN if it was not measured.
    pub fn median(&self, contestant: &str, figure: &str) -> Median {
        let rounds = self.rounds.iter().filter(|(name, _)| name == contestant).flat_map(|(_, all)| all);
        Median::of(&rounds.map(|round| round.get(figure)).collect::<Vec<_>>())
    }

    /// Returns a contestant's figure, or NaN if it was not measured.
    pub fn get(&self, contestant: &str, figure: &str) -> f64 {
        self.median(contestant, figure).value
    }

    /// Formats a figure of Ottla and Kafka with `Cell::rates` or `Cell::costs`, or combines them otherwise.
    pub fn pair<T>(&self, figure: &str, combine: impl FnOnce(Median, Median) -> T) -> T {
        let [ottla, kafka] = [Kind::Ottla, Kind::Kafka].map(|kind| self.median(&kind.to_string(), figure));
        combine(ottla, kafka)
    }
}

/// Returns `true` if the highest of the last `window` rates exceeds all earlier ones by [`RISE_MIN`], or if
/// there are no earlier ones yet.
fn is_rising(rates: &[f64], window: usize) -> bool {
    let (earlier, latest) = rates.split_at(rates.len().saturating_sub(window));
    let highest = |rates: &[f64]| rates.iter().copied().fold(0.0, f64::max);
    earlier.is_empty() || highest(latest) > RISE_MIN * highest(earlier)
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
    // Warm up each contestant that has a JVM, until its rate is steady and its compiler is nearly idle.
    let mut is_steady = true;
    for contestant in contestants.iter().filter(|contestant| !contestant.jvm_pids.is_empty()) {
        let (window, count_max) =
            if contestant.is_first_case.replace(false) { FIRST_WARM_UP } else { LATER_WARM_UP };

        let mut rates = Vec::new();
        for _ in 0..bench.scaled(count_max) {
            let figures = round(contestant, Round::WarmUp)?;
            report.round(&format!("{case}, {}, warm-up", contestant.name), &figures);
            rates.push(RATES.iter().map(|name| figures.get(name)).find(|rate| *rate > 0.0).unwrap_or(0.0));

            if !is_rising(&rates, window) && figures.get("jit_share") < WARM_JIT_SHARE {
                break;
            }
        }
        is_steady &= !is_rising(&rates, window);
    }

    // The contestants take turns, so that a change in the machine's speed affects all of them alike.
    let mut rounds: Vec<_> = contestants.iter().map(|contestant| (contestant, Vec::new())).collect();
    for _ in 0..bench.options.repetitions {
        for (contestant, all) in &mut rounds {
            let figures = round(contestant, Round::Measured)?;
            report.round(&format!("{case}, {}", contestant.name), &figures);
            all.push(figures);
        }
    }

    Ok(Medians {
        rounds: rounds.into_iter().map(|(contestant, all)| (contestant.name.clone(), all)).collect(),
        is_steady,
    })
}

/// Returns the paragraph on Kafka's warm-up in a suite. `rising` has the quoted names of the cases that were
/// not steady, and `jit_share_max` is the highest `jit_share` of any case.
pub fn describe_warm_up(rising: &[String], jit_share_max: f64) -> String {
    let steady = if rising.is_empty() {
        "was steady after every warm-up".to_owned()
    } else {
        format!("was still rising after the warm-up of {}", rising.join(" and "))
    };
    let percent = short(jit_share_max * 100.0);
    format!(
        "Kafka's rate {steady}.\nIn its least warm case, its JIT compiler used {percent} % of a core per node."
    )
}

/// Returns the CPU time of a HotSpot JVM's compiler threads, in seconds.
fn jit_cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?;
    // A thread may end while the directory is read.
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    stats.filter(|stat| stat.contains(" CompilerThre")).map(|stat| broker::cpu_seconds(&stat)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_rises_until_a_whole_window_brings_no_gain() {
        let rates = [10.0, 13.0, 12.0, 20.0, 19.0, 20.5, 18.0];
        let rising = [0, 1, 2, 3, 4, 5, 6, 7].map(|count| is_rising(&rates[..count], 2));
        assert_eq!(rising, [true, true, true, true, true, true, false, false]);
    }
}
