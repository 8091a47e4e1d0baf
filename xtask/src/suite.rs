//! Runner of the test tiers (`test`, `check`, `compat` and `full`).
//!
//! A tier is a fixed table of suites. Every selected suite runs, however slow the machine is. A suite that
//! exceeds its timeout, or lacks a program that it needs, fails: nothing is skipped.

use std::io::{self, BufRead, BufReader, Read};
use std::process::{self, Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// One row of a tier's table.
pub struct Suite {
    /// The name that selects it on the command line.
    pub name: &'static str,
    /// One line for `--list`.
    pub description: &'static str,
    /// Command lines, run in order from the root of the checkout. Words are separated by spaces. A command
    /// that runs pytest must print `N passed, N failed`.
    pub commands: &'static [&'static str],
    /// Limit for all its commands together, in minutes.
    pub timeout_minutes: u64,
    /// Whether it must run with no other suite beside it, because it asserts latencies or uses every CPU.
    pub is_exclusive: bool,
}

impl Suite {
    /// A suite that may run beside others.
    pub const fn new(
        name: &'static str,
        timeout_minutes: u64,
        description: &'static str,
        commands: &'static [&'static str],
    ) -> Self {
        Self { name, description, commands, timeout_minutes, is_exclusive: false }
    }

    /// The same suite, run alone.
    pub const fn exclusive(self) -> Self {
        Self { is_exclusive: true, ..self }
    }
}

/// The command-line options that choose suites from a tier.
#[derive(clap::Args)]
pub struct Selection {
    /// Suites to run (default: all).
    suites: Vec<String>,
    /// Do not run this suite. May be repeated.
    #[arg(long, value_name = "SUITE")]
    except: Vec<String>,
    /// Print the suites and exit.
    #[arg(long)]
    pub list: bool,
}

impl Selection {
    /// Returns the chosen suites in table order, or `None` after printing them for `--list`. Errors: an
    /// unknown name.
    pub fn of<'a>(&self, tier: &'a [Suite]) -> anyhow::Result<Option<Vec<&'a Suite>>> {
        let suites = self.chosen(tier)?;
        if self.list {
            for suite in &suites {
                println!("{:20} {}", suite.name, suite.description);
            }
            return Ok(None);
        }
        Ok(Some(suites))
    }

    /// Returns the chosen suites in table order. Errors: an unknown name.
    pub fn chosen<'a>(&self, tier: &'a [Suite]) -> anyhow::Result<Vec<&'a Suite>> {
        let names: Vec<&str> = tier.iter().map(|suite| suite.name).collect();
        for name in self.suites.iter().chain(&self.except) {
            ensure!(names.contains(&name.as_str()), "no suite `{name}`; the suites are {}", names.join(", "));
        }

        let is_chosen = |suite: &&Suite| {
            let is_in = |names: &[String]| names.iter().any(|name| name == suite.name);
            (self.suites.is_empty() || is_in(&self.suites)) && !is_in(&self.except)
        };
        Ok(tier.iter().filter(is_chosen).collect())
    }
}

/// Adds a tier's arguments and environment to a command, given its command line from the table.
pub type Configure<'a> = &'a (dyn Fn(&str, &mut Command) + Sync);

/// Runs `suites`, at most `jobs` at a time with the exclusive ones first, and prints a summary.
///
/// Errors: a suite failed. The other suites still run.
pub fn run(suites: &[&Suite], jobs: usize, configure: Configure<'_>) -> anyhow::Result<()> {
    let (exclusive, shared): (Vec<&Suite>, Vec<&Suite>) = suites.iter().partition(|suite| suite.is_exclusive);
    let mut reports = run_concurrently(&exclusive, 1, configure);
    reports.extend(run_concurrently(&shared, jobs.clamp(1, shared.len().max(1)), configure));

    println!();
    for report in &reports {
        let result = if report.error.is_some() { "FAILED" } else { "passed" };
        let cases =
            if report.passed > 0 { format!(", {} cases passed", report.passed) } else { String::new() };
        println!("{:20} {result} in {} s{cases}", report.name, report.elapsed.as_secs());
        if let Some(error) = &report.error {
            println!("    {error:#}");
        }
        for line in &report.failure_lines {
            println!("    {line}");
        }
    }

    let failed = reports.iter().filter(|report| report.error.is_some()).count();
    println!("suites: {} passed, {failed} failed", reports.len() - failed);
    ensure!(failed == 0, "to repeat one suite, add its name to the command");
    Ok(())
}

/// The result of one suite.
#[derive(Default)]
struct Report {
    name: &'static str,
    elapsed: Duration,
    /// Sum of the passed cases that its scripts reported.
    passed: u64,
    error: Option<anyhow::Error>,
    /// The first output lines that report a failed case. The summary repeats them, because the full output is
    /// long.
    failure_lines: Vec<String>,
}

const FAILURE_LINES_MAX: usize = 10;

/// Runs `suites` on `jobs` threads, each of which takes the next suite that has not started. With one job the
/// output is printed as it arrives; with more, each suite's output is printed when it ends.
fn run_concurrently(suites: &[&Suite], jobs: usize, configure: Configure<'_>) -> Vec<Report> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut reports = Vec::new();
        while let Some(suite) = suites.get(next.fetch_add(1, Ordering::Relaxed)) {
            println!("== {}: {}", suite.name, suite.description);
            let mut output = format!("\n== output of {}\n", suite.name);
            let mut print = |line: &str| match jobs {
                1 => println!("{line}"),
                _ => output.extend([line, "\n"]),
            };
            let timeout = Duration::from_secs(suite.timeout_minutes * 60);
            reports.push(run_suite(suite, timeout, configure, &mut print));
            println!("{}", if jobs == 1 { "" } else { &output });
        }
        reports
    };

    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker panicked")).collect()
    })
}

/// Runs the commands of `suite` until one fails, and passes each line of their output to `print`. `timeout`
/// applies to all of them together.
fn run_suite(
    suite: &Suite,
    timeout: Duration,
    configure: Configure<'_>,
    print: &mut (dyn FnMut(&str) + Send),
) -> Report {
    let started = Instant::now();
    let mut report = Report { name: suite.name, ..Report::default() };

    let result = suite.commands.iter().try_for_each(|line| {
        print(&format!("$ {line}"));

        // The numbers of passed and failed cases, from the last line that reports them.
        let mut counts = None;
        let mut on_line = |text: &str| {
            print(text);
            counts = case_counts(text).or(counts);
            let is_failure = text.trim_start().starts_with("FAIL") || text.ends_with("... FAILED");
            if is_failure && report.failure_lines.len() < FAILURE_LINES_MAX {
                report.failure_lines.push(text.trim().to_owned());
            }
        };

        let status = run_command(line, configure, started + timeout, &mut on_line)?
            .with_context(|| format!("`{line}` timed out after {} minutes", suite.timeout_minutes))?;
        report.passed += counts.map_or(0, |(passed, _)| passed);
        check_result(line, status, counts)
    });
    Report { elapsed: started.elapsed(), error: result.err(), ..report }
}

fn check_result(line: &str, status: ExitStatus, counts: Option<(u64, u64)>) -> anyhow::Result<()> {
    match counts {
        Some((_, failed @ 1..)) => bail!("`{line}`: {failed} cases failed"),
        _ if !status.success() => bail!("`{line}` failed ({status})"),
        None | Some((0, _)) if line.starts_with("pytest ") => bail!("`{line}` ran no case"),
        _ => Ok(()),
    }
}

/// Parses the line `N passed, N failed`.
fn case_counts(line: &str) -> Option<(u64, u64)> {
    let (passed, failed) = line.trim().split_once(" passed, ")?;
    Some((passed.parse().ok()?, failed.strip_suffix(" failed")?.parse().ok()?))
}

/// Runs one command line and passes each line of its output to `on_line`. Returns `None` if it exceeded
/// `deadline`. Every process that it started has been killed when this returns.
fn run_command(
    line: &str,
    configure: Configure<'_>,
    deadline: Instant,
    on_line: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<Option<ExitStatus>> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);

    // Every descendant inherits this variable, by which `kill_marked` finds it.
    let marker = format!("OTTLA_SUITE_{}_{}", process::id(), NEXT.fetch_add(1, Ordering::Relaxed));

    let mut words = line.split(' ');
    let program = words.next().unwrap_or_default();
    let mut command = match program {
        "cargo" => Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into())),
        _ => Command::new(program),
    };

    let (reader, writer) = io::pipe()?;
    command.args(words).current_dir(crate::root()).env(&marker, "1").env("PYTHONUNBUFFERED", "1");
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    configure(line, &mut command);

    let mut child = command.spawn().with_context(|| format!("cannot run `{line}`"))?;
    // `command` holds the pipe's write end, and the reader only finishes once that is closed.
    drop(command);

    thread::scope(|scope| {
        scope.spawn(|| read_lines(reader, on_line));

        // The kills also end the reader, because a surviving descendant would keep the pipe open.
        let status = wait_until(&mut child, deadline);
        let _ = child.kill();
        let _ = child.wait();
        kill_marked(&marker);
        Ok(status?)
    })
}

fn read_lines(reader: impl Read, on_line: &mut dyn FnMut(&str)) {
    for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
        on_line(&String::from_utf8_lossy(&line));
    }
}

fn wait_until(child: &mut Child, deadline: Instant) -> io::Result<Option<ExitStatus>> {
    loop {
        let status = child.try_wait()?;
        if status.is_some() || Instant::now() >= deadline {
            return Ok(status);
        }
        thread::sleep(Duration::from_millis(50));
    }
}

/// Kills every process with the environment variable `marker`. A process group would not do: the scripts
/// start brokers in sessions of their own, and a separate group would not receive Ctrl-C.
fn kill_marked(marker: &str) {
    let entry = format!("{marker}=1");
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = process.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
        let Some(pid) = pid else { continue };
        let environment = fs::read(process.path().join("environ")).unwrap_or_default();
        if environment.split(|&byte| byte == 0).any(|variable| variable == entry.as_bytes()) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    fn error_of(commands: &'static [&'static str], timeout: Duration) -> Option<String> {
        let suite = Suite::new("test", 0, "", commands);
        run_suite(&suite, timeout, &|_, _| {}, &mut |_| {}).error.map(|error| error.to_string())
    }

    #[test]
    fn except_removes_only_the_named_suite() {
        let tier = [Suite::new("a", 0, "", &[]), Suite::new("b", 0, "", &[])];
        let except = |name: &str| Selection { suites: Vec::new(), except: vec![name.into()], list: false };
        let chosen = except("a").of(&tier).unwrap().unwrap();
        assert_eq!(chosen.iter().map(|suite| suite.name).collect::<Vec<_>>(), ["b"]);
        assert!(except("c").of(&tier).is_err());
    }

    #[test]
    fn timeout_fails_suite() {
        assert_eq!(error_of(&["true"], Duration::from_secs(600)), None);
        assert!(error_of(&["sleep 3600"], Duration::ZERO).unwrap().contains("timed out"));
    }

    #[test]
    fn missing_program_fails_suite() {
        assert!(error_of(&["no-such-program"], Duration::from_secs(600)).unwrap().contains("cannot run"));
    }

    #[test]
    fn detached_process_is_killed_when_its_command_ends() {
        // The detached process holds the output pipe, so the call returns only if it is killed.
        let script: Configure<'_> = &|_, command| _ = command.arg("setsid sleep 3600 & sleep 1");
        let status = run_command("sh -c", script, Instant::now() + Duration::from_secs(600), &mut |_| {});
        assert!(status.unwrap().unwrap().success());
    }

    #[test]
    fn script_must_report_passed_cases_and_no_failed_one() {
        let passes = |code, counts| check_result("pytest x", ExitStatus::from_raw(code << 8), counts).is_ok();
        assert!(passes(0, Some((3, 0))));
        assert!(!passes(1, Some((3, 0))));
        assert!(!passes(0, Some((3, 1))));
        assert!(!passes(0, Some((0, 0))));
        assert!(!passes(0, None));
    }

    #[test]
    fn only_summary_line_is_parsed_as_counts() {
        assert_eq!(case_counts("245 passed, 0 failed"), Some((245, 0)));
        assert_eq!(case_counts("topics: 55 as the real Kafka, 0 different"), None);
        assert_eq!(case_counts("x passed, 0 failed"), None);
        assert_eq!(case_counts("1 passed, 2 failed now"), None);
    }
}
