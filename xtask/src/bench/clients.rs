//! Builds and runs the programs of `bench/clients`, which use franz-go and Kafka's Java client.

use std::os::unix::fs::MetadataExt;
use std::path::{self, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, ensure};

use super::Bench;
use super::broker::{self, Broker};
use super::figures::Figures;

/// The config with which a broker starts to compact a topic at once.
pub const PROMPT_CLEANER: &str = "log.cleaner.backoff.ms=100";
/// Number of records of each key in a topic that is compacted.
const RECORDS_PER_KEY: u64 = 10;
/// Number of bytes that such a record has in an lz4 batch, roughly, and the number of segments of the topic.
const STORED_RECORD_SIZE: u64 = 80;
const SEGMENT_COUNT: u64 = 10;
/// The lowest `segment.bytes` that Kafka accepts.
const SEGMENT_SIZE_MIN: u64 = 1 << 20;
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// The real clients of a suite.
pub struct Clients<'a> {
    bench: &'a Bench<'a>,
    /// The binary of the Go program.
    go: PathBuf,
}

impl<'a> Clients<'a> {
    /// Builds the Go program. Errors: Go is not installed, or the build failed.
    pub fn build(bench: &'a Bench<'a>) -> anyhow::Result<Self> {
        let go = path::absolute(bench.dir.join("clients"))?;
        let mut command = Command::new("go");
        command.args(["build", "-o"]).arg(&go).current_dir(crate::root().join("bench/clients"));

        let status = command.status().context("cannot run `go`, which this suite needs")?;
        ensure!(status.success(), "failed to build bench/clients");
        Ok(Self { bench, go })
    }

    /// Runs a command of the Go program on a topic. `arguments` are separated by spaces.
    pub fn go(&self, node: &Broker, topic: &str, arguments: &str) -> anyhow::Result<Figures> {
        let mut command = Command::new(&self.go);
        command.args(arguments.split_whitespace()).args(["--broker", &node.address, "--topic", topic]);
        command.args(["--pid", &node.pid().to_string()]);
        figures_of(command)
    }

    /// Runs `ShareGroup.java` on a topic. `arguments` are those after the topic, separated by spaces.
    pub fn java_share_group(node: &Broker, topic: &str, arguments: &str) -> anyhow::Result<Figures> {
        let source = crate::root().join("bench/clients/ShareGroup.java");
        let mut command = broker::kafka_tool(&source.to_string_lossy());
        command.args([&node.address, topic]).args(arguments.split_whitespace());
        figures_of(command)
    }

    /// Has franz-go compress `count` records into one batch, and saves it in a file of [`Bench::dir`].
    /// Returns the file's name.
    pub fn capture_batch(&self, node: &Broker, codec: &str, count: u64) -> anyhow::Result<String> {
        const ATTEMPTS_MAX: u32 = 5;

        // The client sometimes sends a part of the records before the flush.
        for attempt in 1..=ATTEMPTS_MAX {
            let name = format!("batch-{codec}-{count}-{attempt}");
            let target = format!("--broker {} --topic {name}", node.address);
            self.bench.load(&format!("create {target} --partitions 1"))?;
            self.go(node, &name, &format!("fill --records {count} --keys {count} --codec {codec}"))?;

            // `create` has written the record at offset 0.
            let captured = self.bench.load(&format!("capture {target} --offset 1 --file {name}"))?;
            if captured.get("records") == count as f64 {
                return Ok(name);
            }
        }
        anyhow::bail!("the client has split the batch in each of {ATTEMPTS_MAX} attempts")
    }

    /// Creates a topic on all nodes, and fills it with lz4 batches of 64 KB, for [`Self::compact`].
    pub fn fill_for_compaction(&self, nodes: &[Broker], topic: &str, count: u64) -> anyhow::Result<()> {
        let segment_size = (count * STORED_RECORD_SIZE / SEGMENT_COUNT).max(SEGMENT_SIZE_MIN);
        let configs = format!("segment.bytes={segment_size},min.cleanable.dirty.ratio=0.01");
        let target = broker::target(nodes);
        self.bench.load(&format!("create {target} --topic {topic} --partitions 1 --config {configs}"))?;

        let keys = count.div_ceil(RECORDS_PER_KEY);
        let fill = format!("fill --records {count} --keys {keys} --codec lz4 --batch-bytes 65536");
        self.go(&nodes[0], topic, &fill).map(drop)
    }

    /// Turns on compaction, and waits until all nodes have rewritten their closed segments. Returns the
    /// figures `operations`, which is the number of those records on the first node, and `records_per_s`.
    pub fn compact(&self, nodes: &[Broker], topic: &str) -> anyhow::Result<Figures> {
        let last_segments = nodes.iter().map(|node| LastClosedSegment::open(node, topic));
        let last_segments = last_segments.collect::<anyhow::Result<Vec<_>>>()?;

        // Both brokers replace the segments in order.
        let started = Instant::now();
        self.go(&nodes[0], topic, "configure --config cleanup.policy=compact")?;
        while !last_segments.iter().all(LastClosedSegment::is_replaced) {
            ensure!(started.elapsed() < COMPACTION_TIMEOUT, "{} did not compact {topic}", nodes[0].kind);
            thread::sleep(Duration::from_millis(5));
        }

        let count = last_segments[0].end_offset as f64;
        let rate = count / started.elapsed().as_secs_f64();
        Ok(Figures::default().with("operations", count).with("records_per_s", rate))
    }
}

/// The segment before the active one of a replica.
struct LastClosedSegment {
    path: PathBuf,
    inode: u64,
    /// The open file keeps its inode number from being reused.
    _file: fs::File,
    /// The base offset of the active segment.
    end_offset: u64,
}

impl LastClosedSegment {
    fn open(node: &Broker, topic: &str) -> anyhow::Result<Self> {
        let segments = node.segments(topic)?;
        let [.., path, active] = &segments[..] else {
            anyhow::bail!("the topic has no closed segment: raise --scale");
        };

        let file = fs::File::open(path)?;
        let end_offset = active.file_stem().unwrap_or_default().to_string_lossy().parse()?;
        Ok(Self { path: path.clone(), inode: file.metadata()?.ino(), _file: file, end_offset })
    }

    fn is_replaced(&self) -> bool {
        !fs::metadata(&self.path).is_ok_and(|current| current.ino() == self.inode)
    }
}

/// Runs a client, and parses the last line that it prints.
fn figures_of(mut command: Command) -> anyhow::Result<Figures> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Figures::parse(String::from_utf8(output.stdout)?.lines().last().unwrap_or_default())
}
