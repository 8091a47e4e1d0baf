//! `cargo xtask instructions`: fails if a request of the suite `shards`, a compressed batch or compaction
//! needs more instructions than recorded.
//!
//! The counts depend on the compiler, the C library and the architecture. Record them again after a change of
//! those, or of the code if the cost is worth it.

use std::fs;

use anyhow::{Context, ensure};

use super::broker::Kind;
use super::shards::{Node, SHARD_COUNTS};
use super::{Bench, REPETITIONS, production};

const RECORDED: &str = "bench/instructions.tsv";
/// The rise over a recorded count that fails the check, in percent.
const RISE_MAX: f64 = 3.0;

/// Options of `cargo xtask instructions`.
#[derive(clap::Args)]
pub struct Options {
    /// Write the counts to bench/instructions.tsv, instead of checking them.
    #[arg(long)]
    record: bool,
}

/// Counts the instructions of the release build, or of `$OTTLA_BIN`.
///
/// Errors: a count has risen by [`RISE_MAX`] or is not recorded, or a measurement failed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let repetitions = REPETITIONS;
    let bench_options = super::Options {
        suites: Vec::new(),
        kinds: vec![Kind::Ottla],
        repetitions,
        scale: 1.0,
        only: String::new(),
        name: None,
        resume: false,
        publish: false,
        release: false,
        baseline: None,
        port: 24_200,
    };
    let bench = Bench::new(&bench_options)?;

    let mut measured = "request\tshards\tinstructions\n".to_owned();
    for shard_count in SHARD_COUNTS {
        let rounds = (0..repetitions).map(|_| Node::start(&bench, shard_count)?.count_instructions());
        measured += &lowest_counts(shard_count, &rounds.collect::<anyhow::Result<Vec<_>>>()?);
    }

    let rounds = (0..repetitions).map(|_| production::count_instructions(&bench));
    measured += &lowest_counts(1, &rounds.collect::<anyhow::Result<Vec<_>>>()?);

    let path = crate::root().join(RECORDED);
    if options.record {
        print!("{measured}");
        return Ok(fs::write(path, measured)?);
    }
    check(&measured, &fs::read_to_string(path)?)
}

/// Returns a line for each case with its lowest count, because timers only add to a count, and more so on a
/// slow machine. Every round has the same cases in the same order.
fn lowest_counts(shard_count: u32, rounds: &[Vec<(&'static str, f64)>]) -> String {
    let line = |(index, (name, _)): (usize, &(&str, f64))| {
        let lowest = rounds.iter().map(|round| round[index].1).fold(f64::NAN, f64::min);
        format!("{name}\t{shard_count}\t{lowest:.0}\n")
    };
    rounds[0].iter().enumerate().map(line).collect()
}

/// Prints each count beside the recorded one. Errors: one has risen too much, or is not recorded.
fn check(measured: &str, recorded: &str) -> anyhow::Result<()> {
    let mut risen = Vec::new();
    for (case, count) in measured.lines().skip(1).filter_map(|line| line.rsplit_once('\t')) {
        let before = recorded.lines().find_map(|line| line.strip_prefix(case)?.strip_prefix('\t'));
        let label = case.replace('\t', ", shards: ");
        let before: f64 = before.with_context(|| format!("{RECORDED} lacks \"{label}\""))?.parse()?;

        let rise = (count.parse::<f64>()? / before - 1.0) * 100.0;
        println!("{label}: {count} instructions, {rise:+.1} %");
        if rise >= RISE_MAX {
            risen.push(label);
        }
    }

    ensure!(
        risen.is_empty(),
        "more instructions than in {RECORDED} for: {}. If the cost is worth it, run with --record",
        risen.join("; ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rise_of_three_percent_or_missing_record_fails() {
        let recorded = "request\tshards\tinstructions\nfetch\t1\t1000\nfetch\t16\t2000\n";
        let passes = |line| check(&format!("header\n{line}\n"), recorded).is_ok();
        let lines = ["fetch\t1\t500", "fetch\t1\t1029", "fetch\t1\t1031", "fetch\t16\t2000", "fetch\t4\t1"];
        assert_eq!(lines.map(passes), [true, true, false, true, false]);
    }
}
