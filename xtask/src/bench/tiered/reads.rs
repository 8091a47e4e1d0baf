//! Cold reads: their throughput next to the store's own, their memory, and their effect on another client.

use std::process::Command;
use std::time::Instant;
use std::{slice, thread};

use anyhow::{Context, ensure};
use ottla_seaweedfs::{ACCESS_KEY_ID, BUCKET, SECRET_ACCESS_KEY, SeaweedFs};

use super::{SEGMENT_BATCHES_MIN, TIERED, Topic, megabytes, start_nodes};
use crate::bench::broker::{self, Broker};
use crate::bench::compare::{self, Contestant, Medians};
use crate::bench::figures::Figures;
use crate::bench::report::{Report, short};
use crate::bench::{Bench, machine};

/// The history is 32 segments of 65 MB.
const SEGMENT_COUNT: u64 = 32;
const SEGMENT_BATCHES: u64 = 1000;
/// The size of the history relative to each cache. At full scale, the larger is about the largest default.
const HISTORY_PER_CACHE: [u64; 2] = [32, 4];

/// The other client's topic, and the duration of its rounds.
const LIVE_TOPIC: &str = "live";
const LIVE_SECONDS: f64 = 3.0;
/// Time for which the cold read runs before and after the other client's measurement.
const MARGIN_SECONDS: f64 = 0.5;

/// A client that reads the whole history.
#[derive(Clone, Copy)]
enum Reader {
    /// Downloads this many objects at a time, without a broker.
    Plain(u32),
    /// Fetches from a broker with a cache of this many bytes.
    Consumer(u64),
}

/// A node, and a history that is only in its store.
struct History {
    node: Broker,
    store: SeaweedFs,
    topic: Topic,
    /// The first offset on the node's disk.
    end: u64,
}

/// Measures all readers in alternating rounds, and then the other client.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let mut history = History::write(bench)?;
    let size = history.topic.history_size();

    let [small, large] = HISTORY_PER_CACHE.map(|ratio| Reader::Consumer((size / ratio).max(1 << 20)));
    let readers = [Reader::Plain(1), Reader::Plain(8), small, large];
    let readers = readers.map(|reader| Contestant::new(&reader.label(), reader, Vec::new()));
    let medians = compare::measure(bench, report, "cold read", &readers, |reader, _| match reader.subject {
        Reader::Plain(count) => history.download(count),
        Reader::Consumer(cache_size) => history.consume(bench, cache_size),
    })?;

    report.text(&format!(
        "**Cold reads.** A partition has {} MB in {SEGMENT_COUNT} segments that are only in the store. One consumer reads\n\
         all of them from a node that has just started, with one fetch of 1 MiB in flight. The store's own\n\
         throughput is that of the faster `curl`, which downloads the same objects and discards them.",
        short(megabytes(size))
    ));
    report_throughput(report, &readers, &medians);
    report_memory(report, &readers, &medians, size);
    measure_other_client(bench, report, &history)
}

fn report_throughput(report: &mut Report, readers: &[Contestant<Reader>], medians: &Medians) {
    let plain = readers.iter().filter(|reader| matches!(reader.subject, Reader::Plain(_)));
    let limit = plain.map(|reader| medians.get(&reader.name, "mb_per_s")).fold(0.0, f64::max);
    report.table(&["reader", "MB/s", "share of the store's, %", "broker CPU s/GB"]);
    for Contestant { name, .. } in readers {
        let [rate, cpu] = ["mb_per_s", "cpu_s_per_gb"].map(|figure| medians.median(name, figure));
        let share = rate.value / limit * 100.0;
        report.row(name, &[rate.into(), share.into(), cpu.into()]);
    }
}

fn report_memory(report: &mut Report, readers: &[Contestant<Reader>], medians: &Medians, history_size: u64) {
    report.table(&[
        "`ottla.remote.cache.bytes`, MB",
        "history ÷ cache",
        "resident before the read, MB",
        "peak, MB",
        "growth beyond the cache, MB",
    ]);
    for Contestant { name, subject, .. } in readers {
        let Reader::Consumer(cache_size) = *subject else { continue };
        let [before, peak] = ["before_mb", "peak_mb"].map(|figure| medians.get(name, figure));
        let cache = megabytes(cache_size);
        let ratio = history_size / cache_size;
        report
            .row(&short(cache), &[ratio.into(), before.into(), peak.into(), (peak - before - cache).into()]);
    }
}

/// Measures a producer and a consumer at the tail of another topic, with and without a cold read.
fn measure_other_client(bench: &Bench<'_>, report: &mut Report, history: &History) -> anyhow::Result<()> {
    let live = format!("{} --topic {LIVE_TOPIC}", broker::target(slice::from_ref(&history.node)));
    bench.load(&format!("create {live} --partitions 1 --config {TIERED}"))?;

    report.text(
        "**Another client** produces 2,000 records/s of 1 KiB to another topic of the node, and reads its tail.\n\
         Both latencies are counted from the time at which a record is due. The cold read has the larger cache,\n\
         and no quota.",
    );
    report.table(&["case", "produce p99, ms", "tail read p99, ms", "cold read, MB/s"]);

    let seconds = bench.scaled_seconds(LIVE_SECONDS);
    // A history that exceeds the cache is cold again when the consumer starts over.
    let consume = history.topic.consume_arguments(&history.node, history.end);
    let consume = format!("{consume} --seconds {}", seconds + 2.0 * MARGIN_SECONDS);

    let sides = [("alone", false), ("during a cold read", true)];
    let sides = sides.map(|(name, has_cold_read)| Contestant::new(name, has_cold_read, Vec::new()));
    for (case, acks) in [("acks=1", 1), ("acks=all", -1)] {
        let load = format!("--rate 2000 --size 1024 --acks {acks} --lead-in {MARGIN_SECONDS}");
        let medians = compare::measure(bench, report, case, &sides, |side, _| {
            machine::quiesce(0);
            thread::scope(|scope| {
                // The cold read runs on a second thread, from before the measurement until after it.
                let has_cold_read = side.subject;
                let cold = if has_cold_read { Some(scope.spawn(|| bench.load(&consume))) } else { None };
                let figures = bench.load(&format!("latency {live} {load} --seconds {seconds}"))?;
                let Some(cold) = cold else { return Ok(figures) };
                let cold = cold.join().expect("running a program does not panic")?;
                Ok(figures.with("cold_mb_per_s", cold.get("mb_per_s")))
            })
        })?;

        history.node.record_longest_step();
        for Contestant { name, .. } in &sides {
            let figures =
                ["produce_p99_ms", "p99_ms", "cold_mb_per_s"].map(|figure| medians.median(name, figure));
            report.row(&format!("{case}, {name}"), &figures.map(Into::into));
        }
    }
    Ok(())
}

impl Reader {
    fn label(self) -> String {
        match self {
            Self::Plain(count) => format!("`curl`, {count} at a time"),
            Self::Consumer(size) => format!("consumer, cache of {} MB", short(megabytes(size))),
        }
    }
}

impl History {
    fn write(bench: &Bench<'_>) -> anyhow::Result<Self> {
        let topic = Topic {
            name: "history",
            is_tiered: true,
            segment_count: SEGMENT_COUNT,
            segment_batches: bench.scaled(SEGMENT_BATCHES).max(SEGMENT_BATCHES_MIN),
            tail_batches: 1,
        };

        let store = SeaweedFs::start()?;
        let node = start_nodes(bench, 1, &store)?.remove(0);
        topic.create(bench, slice::from_ref(&node))?;
        topic.fill(bench, &node, &store)?;
        let end = topic.local_segments(&node)?[0].0;
        machine::quiesce(0);
        Ok(Self { node, store, topic, end })
    }

    /// Restarts the node with an empty cache of `cache_size` bytes, and consumes the history.
    fn consume(&mut self, bench: &Bench<'_>, cache_size: u64) -> anyhow::Result<Figures> {
        self.node.stop()?;
        self.node.configs.push(format!("ottla.remote.cache.bytes={cache_size}"));
        machine::quiesce(2 * cache_size);
        self.node.start()?;

        let before_mb = self.node.rss_mb()?;
        let figures = self.topic.consume(bench, &self.node, self.end)?;

        let local_start = self.topic.local_segments(&self.node)?.first().map(|(offset, _)| *offset);
        ensure!(local_start == Some(self.end), "the disk has offsets from {local_start:?}, not {}", self.end);
        Ok(figures.with("before_mb", before_mb).with("peak_mb", self.node.rss_peak_mb()?))
    }

    /// Downloads the history's objects through the S3 API, `count` at a time.
    fn download(&self, count: u32) -> anyhow::Result<Figures> {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--no-progress-meter", "--fail", "--noproxy", "*"]);
        curl.args(["--parallel", "--parallel-immediate", "--parallel-max", &count.to_string()]);
        curl.args([
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "--header",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]);
        curl.args(["--user", &format!("{ACCESS_KEY_ID}:{SECRET_ACCESS_KEY}")]);
        curl.args(["--write-out", "%{size_download}\n"]);
        for key in self.topic.remote_segments(&self.store)? {
            curl.args(["--output", "/dev/null", &format!("{}/{BUCKET}/{key}", self.store.endpoint())]);
        }

        let started = Instant::now();
        let output = curl.output().context("cannot run curl: install version 7.75 or newer")?;
        let seconds = started.elapsed().as_secs_f64();
        ensure!(output.status.success(), "curl failed: {}", String::from_utf8_lossy(&output.stderr));

        let size =
            String::from_utf8(output.stdout)?.lines().map(str::parse::<u64>).sum::<Result<u64, _>>()?;
        ensure!(size >= self.topic.history_size(), "curl has downloaded only {size} bytes");
        Ok(Figures::default().with("mb_per_s", megabytes(size) / seconds))
    }
}
