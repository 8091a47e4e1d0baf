//! `cargo xtask sim`: lives through seeds, and tells what came of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

use clap::Parser;
use ottla_sim::kernel::SECOND;
use ottla_sim::parts::Parts;
use ottla_sim::{Outcome, Setting, minimise, run};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Lives through seeds of the simulated cluster.
#[derive(Parser)]
#[command(name = "cargo xtask sim")]
struct Arguments {
    /// Nodes of the cluster.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// Let nothing go wrong.
    #[arg(long)]
    calm: bool,
    /// Let clients take so many times longer over everything: far more seeds and hours in the same time, each of them with as many faults.
    #[arg(long, default_value_t = 1)]
    leisure: u64,
    /// Live through one seed and print everything that happens.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// With `--seed`: leave out faults and clients as long as the same rule breaks, and tell what remains.
    #[arg(long, requires = "seed")]
    minimise: bool,
    /// Of a seed's kinds of clients and numbered faults, leave out all but these: `producers,share,3,7`.
    #[arg(long, default_value_t = Parts::ALL)]
    only: Parts,
    /// Live through these seeds: `A..B`, without B, and through those that broke a rule once.
    #[arg(long, value_parser = range, default_value = "0..100")]
    seeds: (u64, u64),
    /// Live through every so manieth seed twice, and compare the traces. 0 is none.
    #[arg(long, default_value_t = 50)]
    twice: u64,
    /// Show what the broker itself logs, with `--seed`: from this level on, or what a filter such as `ottla_coordinator=debug` lets
    /// through.
    #[arg(long, num_args = 0..=1, default_missing_value = "info")]
    logs: Option<String>,
    /// Plant a deliberate bug, or `all` one after the other, and tell which of the seeds finds it. Fails if none does.
    #[cfg(feature = "planted-bugs")]
    #[arg(long)]
    plant: Option<String>,
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").ok_or("a range is written A..B")?;
    let number = |text: &str| text.parse().map_err(|error| format!("{text}: {error}"));
    Ok((number(from)?, number(to)?))
}

impl Arguments {
    const fn setting(&self) -> Setting {
        Setting { nodes: self.nodes, is_calm: self.calm, leisure: self.leisure, only: self.only }
    }
}

fn main() {
    let arguments = Arguments::parse();
    #[cfg(feature = "planted-bugs")]
    if let Some(name) = &arguments.plant {
        std::process::exit(i32::from(!plant(name, arguments.setting(), arguments.seeds)));
    }
    let is_clean = match arguments.seed {
        Some(seed) if arguments.minimise => run_smallest(seed, arguments.setting()),
        Some(seed) => run_one(seed, arguments.setting(), arguments.logs.as_deref()),
        None => run_all(&arguments),
    };
    if !is_clean {
        std::process::exit(1);
    }
}

/// Which seeds find the bugs of this name, or all. Returns whether each is found.
#[cfg(feature = "planted-bugs")]
fn plant(name: &str, setting: Setting, seeds: (u64, u64)) -> bool {
    use ottla_protocol::planted::{Bug, plant};
    std::panic::set_hook(Box::new(|_| {}));
    let (mut planted, mut found_count) = (0, 0);
    let bugs = if setting.nodes > 1 { &Bug::OF_CLUSTERS[..] } else { &Bug::ALL };
    // A partition stays offline long enough for this one only if the quorum can do without its replicas.
    let is_in_reach = |bug: &Bug| *bug != Bug::AbandonElr || setting.nodes > 3;
    let is_in_all = |bug: &Bug| name == "all" && is_in_reach(bug);
    for bug in bugs.iter().copied().filter(|bug| is_in_all(bug) || name == format!("{bug:?}")) {
        plant(Some(bug));
        let found = (seeds.0..seeds.1).find_map(|seed| Some((seed, run(setting, seed, false).violation?)));
        planted += 1;
        found_count += u32::from(found.is_some());
        match found {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => println!("{bug:?}: not found"),
        }
    }
    println!("{found_count} of {planted} planted bugs found");
    found_count == planted
}

fn run_one(seed: u64, setting: Setting, logs: Option<&str>) -> bool {
    if let Some(filter) = logs {
        let level = tracing_subscriber::EnvFilter::new(filter);
        tracing_subscriber::fmt().without_time().with_env_filter(level).init();
    }
    let outcome = run(setting, seed, true);
    let counts = |counts: &BTreeMap<&str, u64>| {
        let counts = counts.iter().filter(|(_, count)| **count > 0);
        counts.map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
    };
    println!("faults: {}", counts(&outcome.faults));
    println!("achieved: {}", counts(&outcome.achieved));
    println!("trace {:016x}, {} events", outcome.hash, outcome.events);
    match &outcome.violation {
        None => println!("seed {seed} keeps every promise"),
        Some(violation) => println!("seed {seed} breaks a rule: {violation}\n  {}", setting.command(seed)),
    }
    outcome.violation.is_none()
}

fn run_smallest(seed: u64, setting: Setting) -> bool {
    std::panic::set_hook(Box::new(|_| {}));
    let Some((setting, Outcome { parts, violation: Some(violation), .. })) = minimise(setting, seed) else {
        println!("seed {seed} keeps every promise");
        return true;
    };
    parts.iter().for_each(|(_, line)| println!("{line}"));
    println!("with no more than this, seed {seed} breaks a rule: {violation}\n  {}", setting.command(seed));
    false
}

/// A long run says how far it is after so many seeds.
const PROGRESS: u64 = 1000;

/// Sums over many seeds.
#[derive(Default)]
struct Totals {
    seeds: u64,
    virtual_time: u64,
    events: u64,
    twice: u64,
    faults: BTreeMap<&'static str, u64>,
    achieved: BTreeMap<&'static str, u64>,
}

impl Totals {
    fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.virtual_time += outcome.virtual_time;
        self.events += outcome.events;
        for (sums, counts) in [(&mut self.faults, &outcome.faults), (&mut self.achieved, &outcome.achieved)] {
            counts.iter().for_each(|(name, count)| *sums.entry(name).or_default() += count);
        }
    }

    fn hours(&self) -> f64 {
        self.virtual_time as f64 / (3600 * SECOND) as f64
    }

    fn print(&self) {
        let hours = self.hours();
        let faults: u64 = self.faults.values().sum();
        println!(
            "{} seeds, {hours:.2} simulated hours, {faults} faults, {} events; {} seeds lived twice the same",
            self.seeds, self.events, self.twice
        );
        self.faults.iter().for_each(|(name, count)| println!("  {count:>9} {name}"));
        println!("achieved:");
        self.achieved.iter().for_each(|(name, count)| println!("  {count:>9} {name}"));
    }
}

/// Seeds that broke a rule once, and the leisure with which they did: the first words of the lines of a file.
fn regressions(nodes: usize) -> impl Iterator<Item = (u64, u64)> {
    let file = match nodes {
        1 => include_str!("../seeds/regressions.txt"),
        _ => include_str!("../seeds/cluster-regressions.txt"),
    };
    let lines = file.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        let (seed, leisure) = line.split_whitespace().next()?.split_once('/')?;
        Some((seed.parse().ok()?, leisure.parse().ok()?))
    })
}

/// A seed's world and life, and whether a second one was the same, if there was one.
type Lived = (Setting, Outcome, Option<bool>);

fn run_all(arguments: &Arguments) -> bool {
    // Assertions are told with their seeds.
    std::panic::set_hook(Box::new(|_| {}));
    let mut totals = Totals::default();
    let mut failed = Vec::new();
    live_at_once(arguments, |(setting, outcome, is_same)| {
        let seed = outcome.seed;
        totals.add(&outcome);
        totals.twice += u64::from(is_same == Some(true));
        if totals.seeds.is_multiple_of(PROGRESS) {
            eprintln!("{} seeds, {:.1} simulated hours", totals.seeds, totals.hours());
        }
        if let Some(violation) = &outcome.violation {
            println!("seed {seed}: {violation}");
        }
        if is_same == Some(false) {
            println!("seed {seed}: two lives, two traces");
        }
        if outcome.violation.is_some() || is_same == Some(false) {
            println!("  {}", setting.command(seed));
            failed.push(seed);
        }
    });
    totals.print();
    if !failed.is_empty() {
        failed.sort_unstable();
        println!(
            "{} seeds failed: {failed:?}; the command under each shows it, and with `--minimise` makes it small",
            failed.len()
        );
    }
    failed.is_empty()
}

/// Lives through all seeds, each on one thread and as many at once as there are cores, and tells of each as it ends.
fn live_at_once(arguments: &Arguments, mut tell: impl FnMut(Lived)) {
    /// As much as a program's first thread has.
    const STACK: usize = 8 << 20;
    let range = (arguments.seeds.0..arguments.seeds.1).map(|seed| (seed, arguments.leisure));
    let seeds: Vec<(u64, u64)> = regressions(arguments.nodes).chain(range).collect();
    let next = AtomicUsize::new(0);
    let live = |lived: &mpsc::Sender<Lived>| {
        while let Some(&(seed, leisure)) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            let setting = Setting { leisure, ..arguments.setting() };
            let outcome = run(setting, seed, false);
            let is_twice = arguments.twice > 0 && seed.is_multiple_of(arguments.twice);
            let is_same = is_twice.then(|| run(setting, seed, false).hash == outcome.hash);
            if lived.send((setting, outcome, is_same)).is_err() {
                return;
            }
        }
    };
    let (lived, outcomes) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            let lived = lived.clone();
            let thread = thread::Builder::new().stack_size(STACK);
            thread.spawn_scoped(scope, move || live(&lived)).expect("a thread can be started");
        }
        drop(lived);
        outcomes.iter().for_each(&mut tell);
    });
}
