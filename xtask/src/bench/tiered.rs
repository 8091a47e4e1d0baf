//! The suite `tiered`: cold reads from a real S3 server, and the move of a partition with a remote history.

mod moves;
mod reads;

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use anyhow::{Context, ensure};
use ottla_seaweedfs::SeaweedFs;

use super::Bench;
use super::broker::{self, Broker, Kind};
use super::figures::Figures;
use super::report::Report;

/// Number of records in a batch, and the size of each value in bytes.
const RECORDS_PER_BATCH: u64 = 64;
const VALUE_SIZE: u64 = 1000;
/// Size of a batch in bytes. Its header has 61, and each record has 9 in addition to its value.
const BATCH_SIZE: u64 = 61 + RECORDS_PER_BATCH * (VALUE_SIZE + 9);
/// Number of batches that exceed the minimum of `segment.bytes`, one mebibyte.
const SEGMENT_BATCHES_MIN: u64 = (1_u64 << 20).div_ceil(BATCH_SIZE);
/// The topic configs with which only the active segment stays on the disk.
const TIERED: &str = "remote.storage.enable=true,local.retention.bytes=1";
/// The configs with which a history leaves the disk within seconds instead of minutes.
const CONFIGS: [&str; 4] = [
    "remote.log.manager.task.interval.ms=1000",
    "log.retention.check.interval.ms=1000",
    "log.initial.task.delay.ms=0",
    "log.segment.delete.delay.ms=0",
];
/// Maximum time for the upload of a history, or for the deletion of a replica.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs each case with a new store, so that the disk holds only one history at a time.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "The store is SeaweedFS, over plain HTTP on the same machine. It shares the cores with the broker and\n\
         the clients, and its files are in the page cache, so it has neither the latency nor the limits of a\n\
         cloud's store. Batches have 64 KB. Copies and retention are checked every second.",
    );
    bench.case(report, "cold reads", |report| reads::run(bench, report));
    bench.case(report, "moves", |report| moves::run(bench, report));
    Ok(())
}

/// A topic with one partition, whose log has full segments and then a part of one.
#[derive(Clone, Copy)]
struct Topic {
    name: &'static str,
    is_tiered: bool,
    /// Number of full segments.
    segment_count: u64,
    /// Number of batches in a full segment.
    segment_batches: u64,
    /// Number of batches in the active segment; at least 1.
    tail_batches: u64,
}

impl Topic {
    /// Returns the size of the full segments in bytes.
    fn history_size(self) -> u64 {
        self.segment_count * self.segment_batches * BATCH_SIZE
    }

    /// Creates the topic with a replica on each node. It gets one small record.
    fn create(self, bench: &Bench<'_>, nodes: &[Broker]) -> anyhow::Result<()> {
        // The extra bytes are for the small record.
        let mut configs = format!("segment.bytes={}", self.segment_batches * BATCH_SIZE + 1000);
        if self.is_tiered {
            configs += &format!(",{TIERED}");
        }
        let target = broker::target(nodes);
        bench.load(&format!("create {target} --topic {} --partitions 1 --config {configs}", self.name))?;
        Ok(())
    }

    /// Produces all batches. For a tiered topic, waits until the full segments are only in the store.
    fn fill(self, bench: &Bench<'_>, leader: &Broker, store: &SeaweedFs) -> anyhow::Result<()> {
        let count = self.segment_count * self.segment_batches + self.tail_batches;
        let load = format!("--requests {count} --records {RECORDS_PER_BATCH} --size {VALUE_SIZE}");
        let target = format!("--broker {} --topic {}", leader.address, self.name);
        bench.load(&format!("produce {target} {load} --acks 1 --depth 4"))?;

        if self.is_tiered {
            let has_only_tail = || Ok(self.local_segments(leader)?.len() == 1);
            wait_until("the history is only in the store", has_only_tail)
                .with_context(|| leader.output_tail())?;

            let object_count = self.remote_segments(store)?.len() as u64;
            ensure!(
                object_count == self.segment_count,
                "the store has {object_count} segments of {}, not {}",
                self.name,
                self.segment_count
            );
        }
        Ok(())
    }

    /// Consumes the offsets below `end`, and fails unless each arrives once.
    fn consume(self, bench: &Bench<'_>, node: &Broker, end: u64) -> anyhow::Result<Figures> {
        let figures = bench.load(&self.consume_arguments(node, end))?;
        let count = figures.get("records");
        ensure!(count == end as f64, "the consumer has read {count} records, not {end}");
        Ok(figures)
    }

    fn consume_arguments(self, node: &Broker, end: u64) -> String {
        format!("consume --broker {} --pid {} --topic {} --end {end}", node.address, node.pid(), self.name)
    }

    /// Returns the keys of the segments' records in the store.
    fn remote_segments(self, store: &SeaweedFs) -> anyhow::Result<Vec<String>> {
        let prefix = format!("{}-", self.name);
        let is_segment = |key: &String| key.starts_with(&prefix) && key.ends_with(".log");
        Ok(store.keys()?.into_iter().filter(is_segment).collect())
    }

    /// Returns the base offset and the path of each segment on a node's disk, in ascending order.
    fn local_segments(self, node: &Broker) -> io::Result<Vec<(u64, PathBuf)>> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(node.dir.join(format!("data/{}-0", self.name)))? {
            let entry = entry?;
            let offset = entry.file_name().to_str().and_then(|name| name.strip_suffix(".log")?.parse().ok());
            segments.extend(offset.map(|offset| (offset, entry.path())));
        }
        segments.sort();
        Ok(segments)
    }
}

/// Starts a cluster whose remote storage is `store`.
fn start_nodes(bench: &Bench<'_>, count: usize, store: &SeaweedFs) -> anyhow::Result<Vec<Broker>> {
    let mut nodes = bench.nodes(Kind::Ottla, count, &CONFIGS)?;
    for node in &mut nodes {
        node.configs.push(format!("ottla.remote.storage.url={}", store.url("")));
        node.configs.push(format!("rlmm.config.remote.log.metadata.topic.replication.factor={count}"));
        // The developer's own account must not be used. An empty variable counts as unset.
        let inherited = env::vars().filter(|(name, _)| name.starts_with("AWS_"));
        node.environment.extend(inherited.map(|(name, _)| (name, String::new())));
        node.environment.extend(SeaweedFs::credentials());
    }
    broker::start_all(&mut nodes)?;
    Ok(nodes)
}

fn wait_until(condition: &str, mut is_met: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let started = Instant::now();
    while !is_met()? {
        ensure!(started.elapsed() < TIMEOUT, "timed out before {condition}");
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn megabytes(size: u64) -> f64 {
    size as f64 / 1e6
}
