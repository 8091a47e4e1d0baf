//! `cargo xtask compat`: other people's clients and tools against a broker, Ottla's or the real Apache Kafka.
//!
//! The suites are the scripts of `compat/`; each prints its own figures and ends with `N passed, N failed`. This chore
//! builds the broker, runs them and adds up.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::ValueEnum;

use crate::optimised;

/// Options of `cargo xtask compat`.
#[derive(clap::Args)]
pub struct Options {
    /// Suites to run, in this order; all of them unless some are named.
    suites: Vec<Suite>,
    /// Which broker: `ottla` (built first) or `kafka` (the real one, from Maven Central).
    #[arg(long, default_value = "ottla")]
    kind: String,
    /// The most telling part of each suite, for every change: small text, few cycles.
    #[arg(long)]
    quick: bool,
    /// Try a build with overflow checks and debug assertions, which takes less time to build than a release.
    #[arg(long)]
    checked: bool,
    /// Use the program that $OTTLA_BIN names, or target/release/ottla, without building it.
    #[arg(long)]
    no_build: bool,
    /// So many scripts at once, each of which is shown when it ends; those that hold the broker to a time run alone after them.
    #[arg(long, default_value_t = 1)]
    lanes: usize,
    /// Begin no further script when so many seconds have passed, and name those that are left out.
    #[arg(long)]
    seconds: Option<u64>,
}

/// Scripts that run both kinds side by side, or Ottla's alone, whatever is asked for.
const BOTH_KINDS: [&str; 8] = [
    "compat/metadata/run",
    "compat/storage/compaction",
    "compat/groups/handover",
    "compat/directories/run",
    "compat/directories/moves",
    "compat/cluster/expansion",
    "compat/quorum/run",
    "compat/cluster/mixed",
];

/// One script of `compat/`.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Suite {
    /// Real text in by every client with every codec, out by every other.
    TextMatrix,
    /// Kafka's command line tools, their output compared with the real Kafka's.
    Tools,
    /// Broken requests: the answer, the broker's memory, and that it goes on serving.
    BadInput,
    /// Limits of connections and of the memory they hold.
    Limits,
    /// kill -9 under load, and torn tails: no acknowledged record is lost.
    Kill9,
    /// Disks that fill up, turn read-only, fail or vanish under a running broker.
    Faults,
    /// One directory, used in turn by Ottla and by the real Kafka.
    Metadata,
    /// Consumers of the consumer protocol, and of both protocols in one group.
    Groups,
    /// Share groups, and kill -9 while they work.
    Share,
    /// Exactly once: what clients and tools see of transactions, and kill -9 between them.
    Transactions,
    /// Kafka Streams works exactly once while it and the broker are killed, in groups of both protocols; and its groups'
    /// tool.
    Streams,
    /// Distributed Kafka Connect, while workers and the broker are killed.
    Connect,
    /// The same logs, compacted by Ottla's cleaner and by the real Kafka's.
    Compaction,
    /// Data directories of Kafka 3.9, 4.0 and 4.3 in place, both ways; replicas that move between log directories.
    Directories,
    /// Three nodes are one cluster: Kafka's administration tools, deaths under load, growth, rolling restarts, failing networks.
    Cluster,
    /// Controller quorums of Ottla's and the real Kafka's nodes, whose voters are lost, added and removed.
    Quorum,
    /// ACLs are kept, found and deleted as by the real Kafka, also by nodes of both kinds together.
    Acls,
    /// Brokers of both kinds under controllers of either.
    Mixed,
}

/// What must not be missing first: where the time is up, the last are left out.
const ALL: &[Suite] = &[
    Suite::Directories,
    Suite::BadInput,
    Suite::Kill9,
    Suite::TextMatrix,
    Suite::Transactions,
    Suite::Faults,
    Suite::Streams,
    Suite::Groups,
    Suite::Tools,
    Suite::Quorum,
    Suite::Metadata,
    Suite::Compaction,
    Suite::Share,
    Suite::Connect,
    Suite::Limits,
    Suite::Acls,
    Suite::Mixed,
    Suite::Cluster,
];

impl Suite {
    /// Whether it asks for answers within a time, which others would take from it.
    const fn is_timed(self) -> bool {
        matches!(self, Self::Cluster)
    }

    /// The command lines, from the root of the checkout, without the kind of broker.
    fn commands(self, quick: bool) -> &'static [&'static [&'static str]] {
        match (self, quick) {
            (Self::TextMatrix, true) => &[&["compat/text-matrix", "--size", "0.5"]],
            (Self::TextMatrix, false) => &[
                &["compat/text-matrix", "--size", "2"],
                &["compat/text-matrix", "--size", "100", "--consumers", "2"],
            ],
            (Self::Tools, _) => &[&["compat/tools/run"]],
            (Self::Groups, _) => &[&["compat/groups/run"], &[BOTH_KINDS[2]]],
            (Self::Share, true) => &[&["compat/share/run"], &["compat/share/kill9", "--kills", "5"]],
            (Self::Share, false) => &[&["compat/share/run"], &["compat/share/kill9"]],
            (Self::Limits, _) => &[&["compat/limits"]],
            (Self::Acls, true) => &[&["compat/cluster/acls", "--quick"]],
            (Self::Acls, false) => &[&["compat/cluster/acls"]],
            (Self::BadInput, true) => &[&["compat/bad-input/suite"]],
            (Self::BadInput, false) => &[&["compat/bad-input/suite", "--heavy"]],
            (Self::Faults, _) => &[&["compat/faults"]],
            (Self::Directories, true) => &[&[BOTH_KINDS[3], "--quick"]],
            (Self::Kill9, true) => &[&["compat/kill9", "--cycles", "20", "--dump"]],
            (Self::Metadata, _) => &[&[BOTH_KINDS[0]]],
            (Self::Transactions, true) => &[
                &["compat/transactions/run"],
                &["compat/transactions/kill9", "--kills", "5", "--records", "20000"],
            ],
            (Self::Streams, true) => &[
                &["compat/streams/run", "--protocol", "streams", "--kills", "3", "--lines", "20000"],
                &["compat/streams/tool"],
            ],
            (Self::Streams, false) => &[
                &["compat/streams/run"],
                &["compat/streams/run", "--protocol", "streams"],
                &["compat/streams/run", "--program", "join"],
                &["compat/streams/run", "--program", "join", "--protocol", "streams"],
                &["compat/streams/tool"],
            ],
            (Self::Connect, true) => &[&["compat/connect/run", "--lines", "5000"]],
            (Self::Connect, false) => &[&["compat/connect/run"]],
            (Self::Transactions, false) => &[&["compat/transactions/run"], &["compat/transactions/kill9"]],
            (Self::Compaction, true) => &[&[BOTH_KINDS[1], "--quick"]],
            (Self::Compaction, false) => &[&[BOTH_KINDS[1]]],
            (Self::Kill9, false) => &[&["compat/kill9", "--cycles", "500", "--dump"]],
            (Self::Cluster, true) => &[&["compat/cluster/failover", "--quick"], &[BOTH_KINDS[5], "--quick"]],
            (Self::Cluster, false) => &[
                &["compat/cluster/admin"],
                &["compat/cluster/failover"],
                &[BOTH_KINDS[5]],
                &["compat/cluster/faults", "--minutes", "30"],
            ],
            (Self::Quorum, true) => &[&[BOTH_KINDS[6], "--quick"]],
            (Self::Quorum, false) => &[&[BOTH_KINDS[6]]],
            // For its length: CI has forty minutes.
            (Self::Mixed, true) => &[],
            (Self::Mixed, false) => &[&[BOTH_KINDS[7]]],
            (Self::Directories, false) => &[&[BOTH_KINDS[3]], &[BOTH_KINDS[4]]],
        }
    }
}

/// Runs the suites; fails if one case of one of them fails.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let program = match (options.kind.as_str(), options.no_build) {
        ("ottla", false) if options.checked => Some(optimised::build(optimised::BROKERS, &[])?.join("ottla")),
        ("ottla", false) => Some(build()?),
        _ => None,
    };
    self_test()?;
    let suites = if options.suites.is_empty() { ALL } else { &options.suites };
    let until = options.seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let setting = Setting { kind: &options.kind, program: program.as_deref(), until };
    let (timed, others): (Vec<Suite>, Vec<Suite>) =
        suites.iter().copied().partition(|suite| suite.is_timed());
    let commands = |suites: &[Suite]| -> Vec<&'static [&'static str]> {
        suites.iter().flat_map(|suite| suite.commands(options.quick)).copied().collect()
    };
    let mut summary = run_at_once(&commands(&timed), 1, setting);
    summary.extend(run_at_once(&commands(&others), options.lanes, setting));
    println!();
    for outcome in &summary {
        println!(
            "{}: {} passed, {} failed, {} s",
            outcome.command, outcome.passed, outcome.failed, outcome.seconds
        );
    }
    let passed: u64 = summary.iter().map(|outcome| outcome.passed).sum();
    let failed: u64 = summary.iter().map(|outcome| outcome.failed).sum();
    println!("compat: {passed} passed, {failed} failed");
    for outcome in &summary {
        outcome.complaints.iter().for_each(|line| println!("{}: {line}", outcome.command));
    }
    ensure!(failed == 0, "{failed} cases failed");
    Ok(())
}

/// What one script said at its end.
struct Outcome {
    command: String,
    passed: u64,
    failed: u64,
    seconds: u64,
    /// Its first lines that begin with `FAILED`, for the end of a long run.
    complaints: Vec<String>,
}

/// So many complaints of a script are told again at the end.
const COMPLAINTS_MAX: usize = 10;

/// What every script is told.
#[derive(Clone, Copy)]
struct Setting<'a> {
    /// Which broker it starts.
    kind: &'a str,
    /// The program under test, unless the script is to find it.
    program: Option<&'a Path>,
    /// From when on none begins.
    until: Option<Instant>,
}

/// Runs scripts in so many lanes, and shows what each has said when it ends; that of a single lane at once.
fn run_at_once(commands: &[&[&str]], lanes: usize, setting: Setting<'_>) -> Vec<Outcome> {
    if lanes == 1 {
        let run = |command: &&[&str]| run_to_the_end(command, setting, &mut |line| println!("{line}"));
        return commands.iter().map(run).collect();
    }
    let (next, summary) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let lane = || {
        while let Some(command) = commands.get(next.fetch_add(1, Ordering::Relaxed)) {
            let mut said = String::new();
            let outcome = run_to_the_end(command, setting, &mut |line| said += &format!("{line}\n"));
            let mut summary = summary.lock().unwrap_or_else(PoisonError::into_inner);
            print!("{said}");
            summary.push(outcome);
        }
    };
    thread::scope(|scope| (0..lanes).for_each(|_| drop(scope.spawn(lane))));
    summary.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a script, if there is time. One that breaks off has failed, and does not keep the others from their turn.
fn run_to_the_end(command: &[&str], setting: Setting<'_>, show: &mut dyn FnMut(&str)) -> Outcome {
    let started = Instant::now();
    let ended = |failed, complaint| Outcome {
        command: command.join(" "),
        passed: 0,
        failed,
        seconds: started.elapsed().as_secs(),
        complaints: vec![complaint],
    };
    if setting.until.is_some_and(|until| started > until) {
        return ended(0, "LEFT OUT: the time is up".to_owned());
    }
    run_one(command, setting, show).unwrap_or_else(|error| {
        let complaint = format!("{error:#}");
        show(&complaint);
        ended(1, complaint)
    })
}

/// Runs a script, shows what it says, and reads its last line.
fn run_one(command: &[&str], setting: Setting<'_>, show: &mut dyn FnMut(&str)) -> anyhow::Result<Outcome> {
    let kind: &[&str] = if BOTH_KINDS.contains(&command[0]) { &[] } else { &["--kind", setting.kind] };
    let shown = [command, kind].concat().join(" ");
    show(&format!("\n== {shown}"));
    let started = Instant::now();
    let mut child = Command::new(command[0])
        .args(&command[1..])
        .args(kind)
        .envs(setting.program.map(|path| ("OTTLA_BIN", path)))
        .current_dir(crate::root())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("{} needs python3", command[0]))?;
    let (mut counts, mut complaints) = (None, Vec::new());
    if let Some(output) = child.stdout.take() {
        for line in BufReader::new(output).lines() {
            let line = line?;
            show(&line);
            counts = passed_and_failed(&line).or(counts);
            if line.starts_with("FAILED") && complaints.len() < COMPLAINTS_MAX {
                complaints.push(line);
            }
        }
    }
    let status = child.wait()?;
    let Some((passed, failed)) = counts else { bail!("{shown} ended without a result ({status})") };
    ensure!(status.success() == (failed == 0), "{shown}: {failed} failed, yet it ended with {status}");
    ensure!(passed + failed > 0, "{shown} ran nothing");
    Ok(Outcome { command: shown, passed, failed, seconds: started.elapsed().as_secs(), complaints })
}

/// Reads `N passed, N failed`.
fn passed_and_failed(line: &str) -> Option<(u64, u64)> {
    let (passed, failed) = line.trim().split_once(" passed, ")?;
    Some((passed.parse().ok()?, failed.strip_suffix(" failed")?.parse().ok()?))
}

/// The checkers of `kill9` and `cluster/faults` must find violations that are planted for them.
fn self_test() -> anyhow::Result<()> {
    let output = Command::new("python3")
        .args(["-m", "unittest", "test_numbered", "test_anomalies"])
        .current_dir(crate::root().join("compat/lib"))
        .output()
        .context("python3 is missing (Debian: apt-get install python3 python3-venv)")?;
    ensure!(
        output.status.success(),
        "a checker of histories fails its own test:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Builds the broker as users run it, and says where it is.
pub fn build() -> anyhow::Result<PathBuf> {
    let status = Command::new(env!("CARGO"))
        .args(["build", "--release", "--package", "ottla"])
        .current_dir(crate::root())
        .status()?;
    ensure!(status.success(), "the broker does not build");
    Ok(crate::root().join("target/release/ottla"))
}

#[cfg(test)]
mod tests {
    use super::passed_and_failed;

    #[test]
    fn only_the_closing_line_is_a_result() {
        assert_eq!(passed_and_failed("245 passed, 0 failed"), Some((245, 0)));
        assert_eq!(passed_and_failed("topics: 55 as the real Kafka, 0 different"), None);
        assert_eq!(passed_and_failed("x passed, 0 failed"), None);
        assert_eq!(passed_and_failed("1 passed, 2 failed now"), None);
    }
}
