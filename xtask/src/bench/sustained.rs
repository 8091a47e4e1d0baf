//! The suite `sustained`: the latency of a steady load that lasts long enough for the disk to matter.
//!
//! ```text
//! minute  0 ─────────────────── 5 ──────────── 6.5 ─────────── 8 ──────────── 10
//!         retention, throughout   compaction     cold read       replica rebuilt
//! ```

mod plot;

use std::fs::{self, File};
use std::ops::Range;
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::fs::{Advice, fadvise};

use super::broker::{self, BASELINE, Broker, Kind, Program};
use super::clients::{Clients, PROMPT_CLEANER};
use super::figures::Figures;
use super::report::{Cell, Report};
use super::workload::Shape;
use super::{Bench, machine};

const SECONDS: f64 = 600.0;
/// Duration of the unmeasured load before that. Kafka's is longer, because its JVMs must warm up.
const LEAD_IN_SECONDS: f64 = 5.0;
const KAFKA_LEAD_IN_SECONDS: f64 = 60.0;
/// Time after an event that still counts toward it, because writeback and deletions follow it.
const AFTERMATH_SECONDS: f64 = 5.0;
/// Duration of the floor's run. It deletes nothing, so ten minutes would need 90 GB.
const FLOOR_SECONDS: f64 = 60.0;
const FLOOR: &str = "appends to files";
const NODE_COUNT: usize = 3;
/// Requests per second. With [`SHAPE`], these are 50 MB/s.
const RATE: u32 = 800;
const SHAPE: Shape = Shape { partitions: 1, connections: 4, depth: 5, each: 1, records: 60, size: 1024 };

/// Retention keeps one or two segments of the default size, and so deletes one every 21 seconds.
const TOPIC_CONFIGS: &str = "min.insync.replicas=2,retention.bytes=1073741824";
const BROKER_CONFIGS: [&str; 4] = [
    PROMPT_CLEANER,
    "log.retention.check.interval.ms=5000",
    "log.segment.delete.delay.ms=1000",
    "log.initial.task.delay.ms=100",
];

const COMPACTED_TOPIC: &str = "compacted";
const COMPACTED_RECORD_COUNT: u64 = 1_000_000;
/// The topic that is read from the disk and rebuilt. It has one replica, at first on node 1.
const OLD_TOPIC: &str = "old";
/// Number of requests that fill it with 1 GB.
const OLD_REQUEST_COUNT: u64 = 16_000;
const LATENCIES_FILE: &str = "latencies";

/// Other work that the brokers do beside the load.
#[derive(Clone, Copy)]
enum Event {
    Compaction,
    ColdRead,
    Rebuild,
}

impl Event {
    const ALL: [Self; 3] = [Self::Compaction, Self::ColdRead, Self::Rebuild];

    fn name(self) -> &'static str {
        match self {
            Self::Compaction => "compaction",
            Self::ColdRead => "cold read",
            Self::Rebuild => "replica rebuilt",
        }
    }

    /// Returns the part of the run after which the event begins.
    fn start_share(self) -> f64 {
        match self {
            Self::Compaction => 0.5,
            Self::ColdRead => 0.65,
            Self::Rebuild => 0.8,
        }
    }
}

/// The latency of one request or write.
#[derive(Clone, Copy)]
struct Sample {
    /// Seconds from the start of the measurement to the time at which it was due.
    due_seconds: f64,
    latency_ms: f64,
}

/// The results of one program, or of the floor.
struct Series {
    name: String,
    figures: Figures,
    samples: Vec<Sample>,
    /// The seconds in which each of [`Event::ALL`] ran. Empty for the floor.
    events: Vec<Range<f64>>,
}

impl Series {
    /// Returns the 99th percentile in milliseconds of the samples that were due in `seconds`, or NaN.
    fn p99_ms(&self, seconds: &Range<f64>) -> f64 {
        let samples = self.samples.iter().filter(|sample| seconds.contains(&sample.due_seconds));
        p99(samples.map(|sample| sample.latency_ms).collect())
    }
}

/// Returns the lowest value that 99 % of `values` do not exceed, or NaN if there are none.
fn p99(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let rank = (values.len() * 99).div_ceil(100);
    rank.checked_sub(1).map_or(f64::NAN, |index| values[index])
}

/// Measures the floor, and then one program after the other.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "50 MB/s in batches of 60 KB to one partition with three replicas, `acks=all` and `min.insync.replicas=2`.\n\
         Retention deletes a segment of 1 GiB on each node every 21 seconds. Latency counts from the time at which a\n\
         request was due. The three nodes share one disk and the machine's cores, which hurts three JVMs most.\n\
         The *floor* is that of three threads that only append the same bytes for a minute, and never sync or delete.\n\
         Its tail is no lower bound, because it meets the kernel's writeback. Each broker has one run, without a spread.\n\
         A broker that falls behind in the unmeasured warm-up begins with that backlog. The plot ends at 10 s.",
    );
    let clients = Clients::build(bench)?;

    let mut all = vec![measure_floor(bench)?];
    report.round(FLOOR, &all[0].figures);
    for program in bench.programs()? {
        bench.case(report, &program.name, |report| {
            let series = measure(bench, &clients, &program)?;
            report.round(&series.name, &series.figures);
            all.push(series);
            Ok(())
        });
    }

    let seconds = bench.scaled_seconds(SECONDS);
    report_whole_run(report, &all);
    report_events(report, &all, seconds);
    report.picture("The 99th percentile of the latency in each second", &plot::draw(&all, seconds)?)
}

fn find<'a>(all: &'a [Series], name: &str) -> Option<&'a Series> {
    all.iter().find(|series| series.name == name)
}

/// Formats a cost of Ottla and of Kafka.
fn pair(all: &[Series], figure: impl Fn(&Series) -> f64) -> Cell {
    let of_kind = |kind: Kind| find(all, &kind.to_string()).map_or(f64::NAN, &figure).into();
    Cell::costs(of_kind(Kind::Ottla), of_kind(Kind::Kafka))
}

fn report_whole_run(report: &mut Report, all: &[Series]) {
    const FIGURES: [&str; 5] = ["p50_ms", "p99_ms", "p999_ms", "max_ms", "cpu_s_per_gb"];
    report.table(&["the whole run", "p50, ms", "p99, ms", "p99.9, ms", "maximum, ms", "CPU s/GB"]);

    let cells = FIGURES.map(|figure| pair(all, |series| series.figures.get(figure)));
    report.row("Ottla / Kafka", &cells);

    for (label, name) in [(BASELINE, BASELINE), ("floor", FLOOR)] {
        if let Some(series) = find(all, name) {
            report.row(label, &FIGURES.map(|figure| series.figures.get(figure).into()));
        }
    }
}

/// Adds the table of the p99 and the duration of each event, and of the period before the first one.
fn report_events(report: &mut Report, all: &[Series], seconds: f64) {
    report.text(
        "In the second half, the nodes also compact a million records each, serve a consumer 1 GB from the disk, and\n\
         copy a replica of 1 GB from the disk to another node. None of this is throttled. Each p99 includes the next 5 s.",
    );
    let baseline = find(all, BASELINE);
    let mut columns = vec!["during", "p99, ms", "duration, s"];
    if baseline.is_some() {
        columns.extend(["before: p99, ms", "before: duration, s"]);
    }
    report.table(&columns);

    let mut add_row = |label: &str, period: &dyn Fn(&Series) -> Range<f64>| {
        let p99_ms =
            |series: &Series| series.p99_ms(&(period(series).start..period(series).end + AFTERMATH_SECONDS));
        let duration = |series: &Series| period(series).end - period(series).start;

        let mut cells = vec![pair(all, p99_ms), pair(all, duration)];
        if let Some(baseline) = baseline {
            cells.extend([p99_ms(baseline).into(), duration(baseline).into()]);
        }
        report.row(label, &cells);
    };

    add_row("retention alone", &|_| 0.0..Event::ALL[0].start_share() * seconds - AFTERMATH_SECONDS);
    for (index, event) in Event::ALL.into_iter().enumerate() {
        add_row(event.name(), &|series| series.events[index].clone());
    }
}

fn measure_floor(bench: &Bench<'_>) -> anyhow::Result<Series> {
    machine::quiesce(0);
    let figures = bench.load(&format!(
        "appends --file floor --writers {NODE_COUNT} --rate {RATE} --size {} --seconds {} \
         --latencies {LATENCIES_FILE}",
        SHAPE.request_size(),
        bench.scaled_seconds(FLOOR_SECONDS),
    ))?;
    Ok(Series { name: FLOOR.to_owned(), figures, samples: read_samples(bench)?, events: Vec::new() })
}

/// Runs the steady load on a new cluster of `program`, with each of [`Event::ALL`] at its time.
fn measure(bench: &Bench<'_>, clients: &Clients<'_>, program: &Program) -> anyhow::Result<Series> {
    let nodes = bench.start(program, NODE_COUNT, &BROKER_CONFIGS)?;
    let target = broker::target(&nodes);
    let Shape { connections, depth, records, size, .. } = SHAPE;
    let batches = format!("--connections {connections} --depth {depth} --records {records} --size {size}");

    // The topics of the events are written first, so that the events only read.
    clients.fill_for_compaction(&nodes, COMPACTED_TOPIC, bench.scaled(COMPACTED_RECORD_COUNT))?;
    let old_request_count = bench.scaled(OLD_REQUEST_COUNT);
    bench.load(&format!("create {target} --topic {OLD_TOPIC} --partitions 1"))?;
    bench.load(&format!("reassign {target} --topic {OLD_TOPIC} --node 1"))?;
    bench.load(&format!(
        "produce {target} --topic {OLD_TOPIC} {batches} --acks 1 --requests {old_request_count}"
    ))?;
    bench.load(&format!("create {target} --topic steady --partitions 1 --config {TOPIC_CONFIGS}"))?;
    machine::quiesce(0);

    let lead_in = if program.kind == Kind::Kafka { KAFKA_LEAD_IN_SECONDS } else { LEAD_IN_SECONDS };
    let lead_in = bench.scaled_seconds(lead_in);
    let seconds = bench.scaled_seconds(SECONDS);
    let mut command = bench.load_command(&format!(
        "produce {target} --topic steady {batches} --acks -1 --rate {RATE} --lead-in {lead_in} \
         --seconds {seconds} --latencies {LATENCIES_FILE}"
    ));
    let mut producer = Producer(command.stdout(Stdio::piped()).spawn()?);
    let started = Instant::now() + Duration::from_secs_f64(lead_in);

    let mut events = Vec::new();
    for event in Event::ALL {
        wait_until(started + Duration::from_secs_f64(event.start_share() * seconds), &nodes);

        // The cold read and the rebuild must read this topic from the disk.
        evict(&nodes[0], OLD_TOPIC)?;

        let event_start = started.elapsed().as_secs_f64();
        match event {
            Event::Compaction => clients.compact(&nodes, COMPACTED_TOPIC)?,
            Event::ColdRead => {
                let end = old_request_count * records;
                bench
                    .load(&format!("consume --broker {} --topic {OLD_TOPIC} --end {end}", nodes[0].address))?
            }
            Event::Rebuild => bench.load(&format!("reassign {target} --topic {OLD_TOPIC} --node 2"))?,
        };
        events.push(event_start..started.elapsed().as_secs_f64());
    }

    wait_until(started + Duration::from_secs_f64(seconds), &nodes);
    let figures = producer.finish()?;
    Ok(Series { name: program.name.clone(), figures, samples: read_samples(bench)?, events })
}

/// The load generator in the background. Dropping it kills it.
struct Producer(Child);

impl Producer {
    fn finish(&mut self) -> anyhow::Result<Figures> {
        let printed = std::io::read_to_string(self.0.stdout.take().context("no output")?)?;
        ensure!(self.0.wait()?.success(), "the producer failed; its error is on stderr");
        Figures::parse(&printed)
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // A failed cleanup must not hide the result.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sleeps until `end`. Meanwhile it collects the longest step of each node, which covers only a minute.
fn wait_until(end: Instant, nodes: &[Broker]) {
    while let Some(remaining) = end.checked_duration_since(Instant::now()) {
        thread::sleep(remaining.min(Duration::from_secs(50)));
        nodes.iter().for_each(Broker::record_longest_step);
    }
}

/// Removes a topic's synced segments from the page cache.
fn evict(node: &Broker, topic: &str) -> anyhow::Result<()> {
    for path in node.segments(topic)? {
        fadvise(File::open(path)?, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}

fn read_samples(bench: &Bench<'_>) -> anyhow::Result<Vec<Sample>> {
    let parse = |line: &str| {
        let (due_ms, latency_us) = line.split_once(' ').context("a latency has no due time")?;
        Ok(Sample { due_seconds: due_ms.parse::<f64>()? / 1e3, latency_ms: latency_us.parse::<f64>()? / 1e3 })
    };
    fs::read_to_string(bench.dir.join(LATENCIES_FILE))?.lines().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p99_leaves_out_only_the_slowest_hundredth() {
        let descending = |count: u32| (1..=count).rev().map(f64::from).collect();
        assert_eq!(
            [1, 99, 100, 101, 1000].map(|count| p99(descending(count))),
            [1.0, 99.0, 99.0, 100.0, 990.0]
        );
        assert!(p99(Vec::new()).is_nan());
    }
}
