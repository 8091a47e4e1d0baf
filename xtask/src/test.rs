//! `cargo xtask test`: every check and test of the project, in the order in which failures are found soonest.
//!
//! Steps that run other people's programs need those programs' tools. Where a tool is missing the step is left out and
//! the summary says so; with `CI` set in the environment that is a failure.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::{arrows, configs, optimised, root};

/// What to run.
#[derive(clap::Args)]
pub struct Options {
    /// Run only the steps whose name contains this text.
    #[arg(long)]
    only: Option<String>,
    /// Show the steps and stop.
    #[arg(long)]
    list: bool,
}

/// One step of the run.
struct Step {
    name: &'static str,
    what: &'static str,
    /// Programs that must be on the PATH.
    needs: &'static [&'static str],
    run: Run,
}

enum Run {
    /// A command line of cargo.
    Cargo(&'static [&'static str]),
    /// The same, and behind it how many seconds are left.
    InTheRest(&'static [&'static str]),
    /// A check of this program.
    Check(fn() -> anyhow::Result<()>),
}

/// After so much time nothing begins that can be left out: all ends within forty minutes, however slow the machine.
const TIME: Duration = Duration::from_secs(34 * 60);

const STEPS: &[Step] = &[
    Step {
        name: "format",
        what: "the code is formatted",
        needs: &[],
        run: Run::Cargo(&["fmt", "--all", "--check"]),
    },
    Step {
        name: "arrows",
        what: "crates use only what the design lets them",
        needs: &[],
        run: Run::Check(arrows::check),
    },
    Step {
        name: "configs",
        what: "the config table says which keys take effect",
        needs: &[],
        run: Run::Check(configs::check),
    },
    Step {
        name: "lints",
        what: "no warning anywhere",
        needs: &[],
        run: Run::Cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]),
    },
    Step {
        name: "tests",
        what: "the rules hold, the quorum's simulation finds deliberate bugs, and no bytes break a decoder",
        needs: &[],
        run: Run::Cargo(&[
            "test",
            "--workspace",
            "--no-fail-fast",
            "--features",
            "ottla-replication/planted-bugs",
        ]),
    },
    Step {
        name: "build",
        what: "the programs build with optimisation",
        needs: &[],
        run: Run::Check(|| optimised::build(optimised::BROKERS, &[]).map(|_| ())),
    },
    Step {
        name: "sim",
        what: "a simulated broker keeps its promises whatever fails",
        needs: &[],
        run: Run::Cargo(&["xtask", "sim", "--seeds", "0..60", "--twice", "20", "--seconds", "60"]),
    },
    Step {
        name: "cluster-sim",
        what: "three simulated nodes lose nothing under load",
        needs: &[],
        run: Run::Cargo(&[
            "xtask",
            "sim",
            "--nodes",
            "3",
            "--seeds",
            "0..250",
            "--twice",
            "20",
            "--seconds",
            "120",
        ]),
    },
    Step {
        name: "long-sim",
        what: "a day of three simulated nodes whose clients take their time",
        needs: &[],
        run: Run::Cargo(&[
            "xtask",
            "sim",
            "--nodes",
            "3",
            "--leisure",
            "50",
            "--seeds",
            "1000..2100",
            "--twice",
            "50",
        ]),
    },
    Step {
        name: "oracle",
        what: "Kafka's own classes agree with the codec",
        needs: &["java", "javac", "mvn"],
        run: Run::Cargo(&["xtask", "oracle"]),
    },
    Step {
        name: "compat",
        what: "Kafka's tools and everybody's clients work",
        needs: &["java", "javac", "mvn", "python3", "go", "node", "npm"],
        run: Run::InTheRest(&["xtask", "compat", "--quick", "--checked", "--lanes", "2", "--seconds"]),
    },
];

enum Outcome {
    Passed(Duration),
    Failed(anyhow::Error),
    LeftOut(String),
}

/// Runs the steps. Errors: at least one failed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let is_wanted = |step: &&Step| options.only.as_ref().is_none_or(|text| step.name.contains(text.as_str()));
    let steps: Vec<&Step> = STEPS.iter().filter(is_wanted).collect();
    if options.list {
        for step in steps {
            println!("{:11} {}", step.name, step.what);
        }
        return Ok(());
    }
    if steps.is_empty() {
        bail!("no step is named like that: see --list");
    }
    let is_ci = std::env::var_os("CI").is_some();
    let until = Instant::now() + TIME;
    let mut outcomes = Vec::new();
    for step in steps {
        println!("\n== {}: {}", step.name, step.what);
        let outcome = run_step(step, is_ci, until);
        if let Outcome::Failed(error) = &outcome {
            println!("== {} failed: {error:#}", step.name);
        }
        outcomes.push((step, outcome));
    }
    summarise(&outcomes)
}

/// Runs a step. What can be left out does not begin after `until`.
fn run_step(step: &Step, is_ci: bool, until: Instant) -> Outcome {
    let missing: Vec<&str> = step.needs.iter().copied().filter(|program| !is_on_path(program)).collect();
    if !missing.is_empty() {
        let reason = format!("needs {}", missing.join(", "));
        return if is_ci { Outcome::Failed(anyhow::anyhow!(reason)) } else { Outcome::LeftOut(reason) };
    }
    let start = Instant::now();
    let result = match &step.run {
        Run::Cargo(arguments) => cargo(arguments),
        Run::InTheRest(arguments) => {
            let rest = until.saturating_duration_since(start).as_secs().to_string();
            cargo(&[arguments, &[rest.as_str()][..]].concat())
        }
        Run::Check(check) => check(),
    };
    match result {
        Ok(()) => Outcome::Passed(start.elapsed()),
        Err(error) => Outcome::Failed(error),
    }
}

fn cargo(arguments: &[&str]) -> anyhow::Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status =
        Command::new(cargo).args(arguments).current_dir(root()).status().context("cannot run cargo")?;
    if !status.success() {
        bail!("`cargo {}` ended with {status}", arguments.join(" "));
    }
    Ok(())
}

fn is_on_path(program: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).any(|dir: std::path::PathBuf| Path::new(&dir).join(program).is_file())
}

fn summarise(outcomes: &[(&Step, Outcome)]) -> anyhow::Result<()> {
    println!();
    let mut failed = Vec::new();
    for (step, outcome) in outcomes {
        match outcome {
            Outcome::Passed(time) => println!("{:11} passed in {:.1} s", step.name, time.as_secs_f64()),
            Outcome::LeftOut(reason) => println!("{:11} LEFT OUT: {reason}", step.name),
            Outcome::Failed(error) => {
                println!("{:11} FAILED: {error:#}", step.name);
                failed.push(step.name);
            }
        }
    }
    if !failed.is_empty() {
        bail!("failed: {}", failed.join(", "));
    }
    Ok(())
}
