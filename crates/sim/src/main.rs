//! `cargo xtask sim`: runs seeds and reports their outcomes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use clap::Parser;
use ottla_sim::faults::ClusterFault;
use ottla_sim::kernel::SECOND;
use ottla_sim::parts::Parts;
use ottla_sim::{Outcome, RunOptions, minimize, run};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Runs seeds of the simulated cluster.
#[derive(Parser)]
#[command(name = "cargo xtask sim")]
struct Arguments {
    /// Number of nodes in the cluster.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// Inject no faults.
    #[arg(long)]
    no_faults: bool,
    /// Make half of the faults of this kind: `bit-flip`, `bad-sector`, `lost-segment`, `metadata-flip`,
    /// `low-space`, `drain`, `rebuild` or `pause`. Needs at least three nodes.
    #[arg(long, value_parser = ClusterFault::from_argument, conflicts_with = "no_faults")]
    force: Option<ClusterFault>,
    /// Multiply the clients' think times by this factor. Seeds run much faster and have the same number of
    /// faults.
    #[arg(long, default_value_t = 1)]
    think_time_factor: u64,
    /// Percentage of the seeds that run with an authorizer and changing ACLs.
    #[arg(long, default_value_t = RunOptions::NODE.authorizer_percent)]
    authorizer_percent: u64,
    /// Percentage of the seeds that run with tiered storage.
    #[arg(long, default_value_t = RunOptions::NODE.tiering_percent)]
    tiering_percent: u64,
    /// Run every seed with tiered storage.
    #[arg(long, conflicts_with = "tiering_percent")]
    tiering: bool,
    /// Percentage of the seeds in which a topic has an Iceberg table. With a mirror, the source has it.
    #[arg(long, default_value_t = RunOptions::NODE.table_percent)]
    table_percent: u64,
    /// Run every seed with an Iceberg table.
    #[arg(long, conflicts_with = "table_percent")]
    table: bool,
    /// Add an operator who restores, clones, replaces and misconfigures nodes. Needs `--nodes 3`.
    #[arg(long)]
    operator: bool,
    /// Add a second cluster with its own faults, which the first mirrors and is promoted to replace.
    #[arg(long, conflicts_with = "operator")]
    mirror: bool,
    /// Run the standard workload in one cluster. Otherwise, with `--nodes 3`, each seed draws its own
    /// combination of queues, a mirror, compaction, transactions, the balancer and the operator.
    /// `--operator`, `--mirror` and `--force` draw none either.
    #[arg(long)]
    plain: bool,
    /// Run the small profile: only producers, few partitions, tiny segments, short timeouts, and a fault
    /// every second.
    #[arg(long, conflicts_with_all = ["operator", "mirror", "tiering", "table", "force"])]
    small: bool,
    /// Run one seed and print its trace.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// With `--seed`: remove faults and clients while the same invariant is still violated, and print the
    /// rest.
    #[arg(long, requires = "seed")]
    minimize: bool,
    /// Run only these client kinds and numbered faults, for example `producers,share,3,7`.
    #[arg(long, default_value_t = Parts::ALL)]
    only: Parts,
    /// Run the seeds `A..B` (excluding B).
    #[arg(long, value_parser = range, default_value = "0..100")]
    seeds: (u64, u64),
    /// Run every Nth seed twice and compare the traces; 0 disables the check.
    #[arg(long, default_value_t = 50)]
    determinism_check_every: u64,
    /// With `--seed`: print the broker's log, at this level or with a filter such as
    /// `ottla_coordinator=debug`.
    #[arg(long, num_args = 0..=1, default_missing_value = "info")]
    logs: Option<String>,
    /// Plant a bug, or `all` bugs one at a time, and print the first seed that finds it. Fails if no seed
    /// does. `--small`, `--operator`, `--tiering`, `--table` and `--mirror` select the bugs that need them;
    /// the others run without. With `--seed`, print the trace of that seed.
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
    const fn options(&self) -> RunOptions {
        let options = RunOptions {
            nodes: self.nodes,
            has_faults: !self.no_faults,
            think_time_factor: self.think_time_factor,
            authorizer_percent: self.authorizer_percent,
            tiering_percent: if self.tiering { 100 } else { self.tiering_percent },
            table_percent: if self.table { 100 } else { self.table_percent },
            has_operator: self.operator,
            has_mirror: self.mirror,
            forced_fault: self.force,
            only: self.only,
            is_small: self.small,
            draws_combination: false,
        };
        RunOptions { draws_combination: options.may_draw_combination() && !self.plain, ..options }
    }
}

fn main() {
    let arguments = Arguments::parse();
    assert!(!arguments.operator || arguments.nodes == 3, "--operator needs --nodes 3");
    assert!(arguments.force.is_none() || arguments.nodes >= 3, "--force needs --nodes 3 or more");

    #[cfg(feature = "planted-bugs")]
    if let Some(name) = &arguments.plant {
        std::process::exit(i32::from(!plant(name, &arguments)));
    }

    let is_clean = match arguments.seed {
        Some(seed) if arguments.minimize => run_minimized(seed, arguments.options()),
        Some(seed) => run_one(seed, arguments.options(), arguments.logs.as_deref()),
        None => run_all(&arguments),
    };
    if !is_clean {
        std::process::exit(1);
    }
}

/// Searches the seeds for each selected planted bug. Returns `true` if all of them were found.
#[cfg(feature = "planted-bugs")]
fn plant(name: &str, arguments: &Arguments) -> bool {
    use ottla_protocol::planted::{Bug, plant};
    std::panic::set_hook(Box::new(|_| {}));

    let options = arguments.options();
    let seeds = arguments.seed.map_or(arguments.seeds, |seed| (seed, seed + 1));
    let is_verbose = arguments.seed.is_some();
    let mut planted = 0;
    let mut found_count = 0;

    // The options select the bugs. Features that those bugs do not need are switched off.
    let table_percent = if options.table_percent == 100 { 100 } else { 0 };
    let options = RunOptions { draws_combination: false, table_percent, ..options };
    let (bugs, options) = match options {
        RunOptions { is_small: true, .. } => (&Bug::SMALL[..], options),
        RunOptions { table_percent: 100, .. } => (&Bug::TABLES[..], options),
        RunOptions { has_mirror: true, .. } => (&Bug::MIRRORED[..], options),
        RunOptions { has_operator: true, .. } => (&Bug::OPERATED[..], options),
        RunOptions { tiering_percent: 100, .. } => (&Bug::TIERED[..], options),
        RunOptions { nodes: 1, .. } => (&Bug::ALL[..], RunOptions { tiering_percent: 0, ..options }),
        _ => (&Bug::MULTI_NODE[..], RunOptions { tiering_percent: 0, ..options }),
    };

    // This bug needs a partition that stays offline for long, so the quorum must work without the partition's
    // replicas.
    let is_reachable = |bug: &Bug| *bug != Bug::AbandonElr || options.nodes > 3;
    let is_in_all = |bug: &Bug| name == "all" && is_reachable(bug);

    for bug in bugs.iter().copied().filter(|bug| is_in_all(bug) || name == format!("{bug:?}")) {
        // These bugs need one kind of fault, which most seeds draw rarely or not at all.
        let needed_fault = match bug {
            Bug::IgnoreShortPause => Some(ClusterFault::Pause),
            Bug::FillDisks => Some(ClusterFault::LowSpace),
            Bug::Hole => Some(ClusterFault::LostSegment),
            _ => None,
        };
        let forced_fault = options.forced_fault.or(needed_fault);

        // This bug needs a failover while the source still releases jobs. Faults mostly delay the mirror
        // until the source's workload is over.
        let has_faults = options.has_faults && bug != Bug::CheckpointAheadOfCopy;
        let options = RunOptions { has_faults, forced_fault, ..options };

        plant(Some(bug));
        let found =
            (seeds.0..seeds.1).find_map(|seed| Some((seed, run(options, seed, is_verbose).violation?)));
        planted += 1;
        plant(None);

        // A seed that fails without the bug too proves nothing about the bug.
        match found {
            Some((seed, _)) if run(options, seed, false).violation.is_some() => {
                println!("{bug:?}: seed {seed} also fails without the bug\n  {}", options.command(seed));
            }
            Some((seed, violation)) => {
                found_count += 1;
                println!("{bug:?}: seed {seed}: {violation}");
            }
            None => println!("{bug:?}: not found"),
        }
    }

    println!("{found_count} of {planted} planted bugs found");
    planted > 0 && found_count == planted
}

fn run_one(seed: u64, options: RunOptions, logs: Option<&str>) -> bool {
    ottla_sim::trash::reports::subscribe(logs);
    let outcome = run(options, seed, true);

    let counts = |counts: &BTreeMap<&str, u64>| {
        let counts = counts.iter().filter(|(_, count)| **count > 0);
        counts.map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
    };
    println!("faults: {}", counts(&outcome.faults));
    println!("operations: {}", counts(&outcome.operations));
    println!("trace {:016x}, {} events", outcome.hash, outcome.events);

    match &outcome.violation {
        None => println!("seed {seed} passed"),
        Some(violation) => println!("seed {seed} failed: {violation}\n  {}", options.command(seed)),
    }
    outcome.violation.is_none()
}

fn run_minimized(seed: u64, options: RunOptions) -> bool {
    std::panic::set_hook(Box::new(|_| {}));
    let Some((options, Outcome { parts, violation: Some(violation), .. })) = minimize(options, seed) else {
        println!("seed {seed} passed");
        return true;
    };
    for (_, line) in &parts {
        println!("{line}");
    }

    println!("with only these parts, seed {seed} failed: {violation}\n  {}", options.command(seed));
    false
}

/// Number of seeds between two progress lines.
const PROGRESS: u64 = 1000;

/// Totals over many seeds.
#[derive(Default)]
struct Totals {
    seeds: u64,
    virtual_time: u64,
    events: u64,
    deterministic: u64,
    faults: BTreeMap<&'static str, u64>,
    operations: BTreeMap<&'static str, u64>,
    marks: BTreeMap<&'static str, u64>,
}

impl Totals {
    fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.virtual_time += outcome.virtual_time;
        self.events += outcome.events;
        for (sums, counts) in [
            (&mut self.faults, &outcome.faults),
            (&mut self.operations, &outcome.operations),
            (&mut self.marks, &outcome.marks),
        ] {
            for (name, count) in counts {
                *sums.entry(name).or_default() += count;
            }
        }
    }

    fn hours(&self) -> f64 {
        self.virtual_time as f64 / (3600 * SECOND) as f64
    }

    fn print(&self) {
        let hours = self.hours();
        let faults: u64 = self.faults.values().sum();
        println!(
            "{} seeds, {hours:.2} simulated hours, {faults} faults, {} events; {} seeds passed the determinism check",
            self.seeds, self.events, self.deterministic
        );
        self.faults.iter().for_each(|(name, count)| println!("  {count:>9} {name}"));
        println!("operations:");
        self.operations.iter().for_each(|(name, count)| println!("  {count:>9} {name}"));
        println!("marks:");
        self.marks.iter().for_each(|(name, count)| println!("  {count:>9} {name}"));

        let all = ottla_sim::marks::in_source().expect("the simulator runs in its checkout");
        println!("marks that were never reached:");
        all.iter()
            .filter(|name| !self.marks.contains_key(name.as_str()))
            .for_each(|name| println!("  {name}"));

        let cpu_time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        let cpu_minutes = (cpu_time.tv_sec as f64 + cpu_time.tv_nsec as f64 / 1e9) / 60.0;
        println!("{cpu_minutes:.1} CPU-minutes, {:.0} seeds per CPU-minute", self.seeds as f64 / cpu_minutes);
    }
}

/// A seed's outcome, and, if it ran twice, whether both traces were equal.
type SeedResult = (Outcome, Option<bool>);

fn run_all(arguments: &Arguments) -> bool {
    // Failed assertions are reported with their seeds instead.
    std::panic::set_hook(Box::new(|_| {}));
    let mut totals = Totals::default();
    let mut failed = Vec::new();

    run_in_parallel(arguments, |(outcome, is_same)| {
        let seed = outcome.seed;
        totals.add(&outcome);
        totals.deterministic += u64::from(is_same == Some(true));
        if totals.seeds.is_multiple_of(PROGRESS) {
            eprintln!("{} seeds, {:.1} simulated hours", totals.seeds, totals.hours());
        }

        if let Some(violation) = &outcome.violation {
            println!("seed {seed}: {violation}");
        }
        if is_same == Some(false) {
            println!("seed {seed}: not deterministic: two runs gave different traces");
        }
        if outcome.violation.is_some() || is_same == Some(false) {
            println!("  {}", arguments.options().command(seed));
            failed.push(seed);
        }
    });

    totals.print();
    if !failed.is_empty() {
        failed.sort_unstable();
        println!(
            "{} seeds failed: {failed:?}; the command under each one reproduces it; add `--minimize` to shrink it",
            failed.len()
        );
    }
    failed.is_empty()
}

/// Runs all seeds on one thread per core, and passes each result to `report` as it completes.
fn run_in_parallel(arguments: &Arguments, mut report: impl FnMut(SeedResult)) {
    /// The stack size of a main thread.
    const STACK: usize = 8 << 20;

    let options = arguments.options();
    let (first, end) = arguments.seeds;
    let next = AtomicU64::new(first);
    let run_seeds = |sender: &mpsc::Sender<SeedResult>| {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for seed in seeds.take_while(|seed| *seed < end) {
            let outcome = run(options, seed, false);
            let is_twice = arguments.determinism_check_every > 0
                && seed.is_multiple_of(arguments.determinism_check_every);
            let is_same = is_twice.then(|| run(options, seed, false).hash == outcome.hash);
            if sender.send((outcome, is_same)).is_err() {
                return;
            }
        }
    };

    let (sender, outcomes) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            let sender = sender.clone();
            let thread = thread::Builder::new().stack_size(STACK);
            thread.spawn_scoped(scope, move || run_seeds(&sender)).expect("a thread can be started");
        }

        // The results end when the last sender is dropped.
        drop(sender);
        outcomes.iter().for_each(&mut report);
    });
}
