//! The suite `shards`: what a request costs with 1, 4 and 8 shards, and a model of larger machines.
//! docs/design/scaling.md explains the model.
//!
//! The figures are counts, so they do not depend on the number of cores. Callgrind counts the instructions,
//! because most virtual machines have no hardware counters.

use std::process::Command;
use std::{fs, slice};

use anyhow::{Context, ensure};

use super::Bench;
use super::broker::{self, Broker, Kind};
use super::figures::Figures;
use super::report::{Cell, Report, short};

pub(super) const SHARD_COUNTS: [u32; 3] = [1, 4, 8];
/// The modeled machines, which have one shard for each core but one.
const MODEL_CORE_COUNTS: [u32; 2] = [16, 64];
/// Number of connections and of partitions. It is a multiple of every shard count, so each shard gets the
/// same share of both.
const WIDTH: u64 = 16;
/// Number of times that each connection uses each partition.
const CYCLE_COUNT: u64 = 8;

/// One kind of request.
struct Case {
    name: &'static str,
    /// The load generator's operation.
    operation: &'static str,
    /// Number of partitions in a request. They are consecutive, and so on different shards.
    partition_count: u32,
}

const CASES: [Case; 4] = [
    Case { name: "produce one record", operation: "produce", partition_count: 1 },
    Case { name: "fetch one record", operation: "tail", partition_count: 1 },
    Case { name: "produce a 16 KB batch", operation: "produce --records 150", partition_count: 1 },
    Case { name: "produce one record to each of 16 partitions", operation: "produce", partition_count: 16 },
];

/// Measures every case with every shard count, and fits the model.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let measured = SHARD_COUNTS.into_iter().map(|shard_count| measure(bench, report, shard_count));
    let measured: Vec<Vec<Figures>> = measured.collect::<Result<_, _>>()?;

    report.text(
        "Costs per request, with `acks=1`. Every connection uses every partition equally often. One request is\n\
         in flight at a time, so each message wakes a thread; under load, messages share their wakeups.\n\
         Instructions are those of all threads in user space. CPU time includes the kernel, and is from a run\n\
         without Callgrind.",
    );
    report.table(&[
        "request",
        "shards",
        "messages between shards",
        "copied bytes",
        "instructions",
        "CPU, µs",
    ]);

    let mut models = Vec::new();
    for (index, case) in CASES.iter().enumerate() {
        let mut points = Vec::new();
        for (shard_count, figures) in SHARD_COUNTS.into_iter().zip(measured.iter().map(|all| &all[index])) {
            let mut cells = vec![Cell::from(u64::from(shard_count))];
            cells.extend(
                ["messages", "copied_bytes", "instructions", "cpu_us"].map(|name| figures.get(name).into()),
            );
            report.row(case.name, &cells);
            points.push((other_shards(case.partition_count, shard_count), figures.get("instructions")));
        }
        models.push(Model::fit(&points));
    }

    report_models(report, &models);
    Ok(())
}

fn report_models(report: &mut Report, models: &[Model]) {
    report.text(
        "**The next table is a model, not a measurement;** [a note](../docs/design/scaling.md) explains it and\n\
         its limits. Instructions are a + b·min(k, S)·(1 − 1/S), for k partitions in a request and S shards. The\n\
         speedup is the rate of requests relative to one shard, with a shard for each core but one.",
    );

    let headings =
        MODEL_CORE_COUNTS.map(|cores| [format!("{cores} cores: instructions"), "speedup".to_owned()]);
    let mut columns = vec!["request", "a", "b", "largest error of the fit"];
    columns.extend(headings.iter().flatten().map(String::as_str));
    report.table(&columns);

    for (case, model) in CASES.iter().zip(models) {
        let error = format!("{} %", short(model.error_max * 100.0));
        let mut cells = vec![model.base.into(), model.per_shard.into(), error.as_str().into()];
        for shard_count in MODEL_CORE_COUNTS.map(|cores| cores - 1) {
            let instructions = model.base + model.per_shard * other_shards(case.partition_count, shard_count);
            cells.extend([instructions, f64::from(shard_count) * model.base / instructions].map(Cell::from));
        }
        report.row(case.name, &cells);
    }
}

/// Returns the average number of shards, besides that of its connection, that a request involves.
fn other_shards(partition_count: u32, shard_count: u32) -> f64 {
    f64::from(partition_count.min(shard_count)) * (1.0 - 1.0 / f64::from(shard_count))
}

/// The instructions of a request as a linear function of the other shards that it involves.
#[derive(Debug, PartialEq)]
struct Model {
    base: f64,
    per_shard: f64,
    /// Largest relative difference from a measurement.
    error_max: f64,
}

impl Model {
    /// Fits a line by least squares through the first of the points `(other shards, instructions)`, which is
    /// that of a single shard.
    fn fit(points: &[(f64, f64)]) -> Self {
        let base = points[0].1;
        let products: f64 = points.iter().map(|(x, y)| x * (y - base)).sum();
        let per_shard = products / points.iter().map(|(x, _)| x * x).sum::<f64>();
        let errors = points.iter().map(|(x, y)| ((base + per_shard * x) / y - 1.0).abs());
        Self { base, per_shard, error_max: errors.fold(0.0, f64::max) }
    }
}

/// A node with a topic for the cases.
pub(super) struct Node<'a> {
    bench: &'a Bench<'a>,
    broker: Broker,
    request_count: u64,
}

impl<'a> Node<'a> {
    pub fn start(bench: &'a Bench<'a>, shard_count: u32) -> anyhow::Result<Self> {
        // The monitor's samples would count as the work of requests.
        let configs = [&format!("ottla.shard.count={shard_count}"), "ottla.monitor.interval.ms=60000"];
        let broker = bench.broker(Kind::Ottla, &configs)?;
        bench.load(&format!("create --broker {} --topic shards --partitions {WIDTH}", broker.address))?;
        Ok(Self { bench, broker, request_count: WIDTH * WIDTH * bench.scaled(CYCLE_COUNT) })
    }

    fn probe(&self, Case { operation, partition_count, .. }: &Case, count: u64) -> anyhow::Result<Figures> {
        let target = broker::target(slice::from_ref(&self.broker));
        self.bench.load(&format!(
            "probe {target} --topic shards --connections {WIDTH} --partitions {WIDTH} --requests {count} \
             --each {partition_count} --operation {operation}"
        ))
    }

    /// Restarts the node under Callgrind, and returns the name and the instructions of each case.
    pub fn count_instructions(&mut self) -> anyhow::Result<Vec<(&'static str, f64)>> {
        restart_under_callgrind(&mut self.broker)?;
        // Open the logs, and let the allocator's caches fill.
        self.probe(&CASES[0], WIDTH * WIDTH)?;
        let count = |case: &Case| {
            take_instructions(&self.broker)?;
            self.probe(case, self.request_count)?;
            Ok((case.name, take_instructions(&self.broker)? / self.request_count as f64))
        };
        CASES.iter().map(count).collect()
    }
}

/// Returns the figures of each of [`CASES`] on a node with `shard_count` shards.
fn measure(bench: &Bench<'_>, report: &Report, shard_count: u32) -> anyhow::Result<Vec<Figures>> {
    let mut node = Node::start(bench, shard_count)?;
    let mut all = Vec::new();

    // The counters and the CPU time come from a run at full speed, and the instructions from a second one.
    for case in &CASES {
        let before = counters(&node.broker)?;
        let figures = node.probe(case, node.request_count)?;
        let after = counters(&node.broker)?;
        let [messages, copied_bytes] =
            [0, 1].map(|index| (after[index] - before[index]) / node.request_count as f64);
        all.push(figures.with("messages", messages).with("copied_bytes", copied_bytes));
    }

    for ((name, instructions), figures) in node.count_instructions()?.into_iter().zip(&mut all) {
        *figures = figures.clone().with("instructions", instructions);
        report.round(&format!("{name}, {shard_count} shards"), figures);
    }
    Ok(all)
}

/// Returns the messages and the copied bytes of all shards.
fn counters(broker: &Broker) -> anyhow::Result<[f64; 2]> {
    let sum = |name| anyhow::Ok(broker.metric(name)?.iter().sum());
    Ok([sum("ottla_shard_messages_total")?, sum("ottla_shard_copied_bytes_total")?])
}

/// Stops a node, and starts it under Callgrind.
pub(super) fn restart_under_callgrind(broker: &mut Broker) -> anyhow::Result<()> {
    broker.stop()?;
    let output = format!("--callgrind-out-file={}", broker.dir.join("callgrind").display());
    broker.wrapper = vec!["valgrind".to_owned(), "--tool=callgrind".to_owned(), output];
    broker.start()
}

/// Returns the instructions that a node under Callgrind has executed since the last call.
pub(super) fn take_instructions(broker: &Broker) -> anyhow::Result<f64> {
    let mut vgdb = Command::new("vgdb");
    let output =
        vgdb.args([&format!("--pid={}", broker.pid()), "dump"]).output().context("cannot run vgdb")?;
    ensure!(output.status.success(), "vgdb: {}", String::from_utf8_lossy(&output.stderr));

    // Dumps are numbered from 1.
    let paths = (1..).map(|number| broker.dir.join(format!("callgrind.{number}")));
    let dump =
        fs::read_to_string(paths.take_while(|path| path.exists()).last().context("no dump of Callgrind")?)?;

    let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
    Ok(total.context("no total in the dump of Callgrind")?.trim().parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_involves_each_other_shard_at_most_once() {
        assert_eq!([(1, 1), (1, 4), (2, 4), (16, 8)].map(|(k, s)| other_shards(k, s)), [0.0, 0.75, 1.5, 7.0]);
    }

    #[test]
    fn fit_passes_through_single_shard_and_reports_its_error() {
        let model = Model::fit(&[(0.0, 100.0), (1.0, 120.0), (1.0, 200.0)]);
        assert_eq!((model.base, model.per_shard), (100.0, 60.0));
        assert!((model.error_max - 1.0 / 3.0).abs() < 1e-9, "{model:?}");
    }
}
