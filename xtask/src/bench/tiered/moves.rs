//! The time to move a partition to another node, with and without a history.

use std::cell::Cell;
use std::fs;

use anyhow::ensure;
use ottla_seaweedfs::SeaweedFs;

use super::{RECORDS_PER_BATCH, SEGMENT_BATCHES_MIN, Topic, megabytes, start_nodes, wait_until};
use crate::bench::broker::{self, Broker};
use crate::bench::compare::{self, Contestant};
use crate::bench::figures::Figures;
use crate::bench::report::Report;
use crate::bench::{Bench, machine};

/// The active segment has 10 MB.
const TAIL_BATCHES: u64 = 160;
/// A history of 25 segments, each four times the size of the tail, is 100 times that size.
const SEGMENT_COUNT: u64 = 25;
const TAILS_PER_SEGMENT: u64 = 4;

/// The cases: the label, the topic's name, whether it is tiered, and its number of full segments.
const CASES: [(&str, &str, bool, u64); 3] = [
    ("tiered, no history", "short", true, 0),
    ("tiered, history 100 times the local data", "long", true, SEGMENT_COUNT),
    ("not tiered, the same history", "untiered", false, SEGMENT_COUNT),
];

/// The only partition of a topic.
struct Partition {
    topic: Topic,
    /// The index of the node with its only replica.
    node_index: Cell<usize>,
}

/// Moves each partition to the next node in each round.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let store = SeaweedFs::start()?;
    let nodes = start_nodes(bench, 3, &store)?;

    let tail_batches = bench.scaled(TAIL_BATCHES).max(SEGMENT_BATCHES_MIN.div_ceil(TAILS_PER_SEGMENT));
    let segment_batches = tail_batches * TAILS_PER_SEGMENT;
    let mut partitions = Vec::new();
    for (case, name, is_tiered, segment_count) in CASES {
        let topic = Topic { name, is_tiered, segment_count, segment_batches, tail_batches };
        topic.create(bench, &nodes)?;
        reassign(bench, &nodes, topic, 0)?;
        topic.fill(bench, &nodes[0], &store)?;
        partitions.push(Contestant::new(case, Partition { topic, node_index: Cell::new(0) }, Vec::new()));
    }

    let medians = compare::measure(bench, report, "move", &partitions, |partition, _| {
        partition.subject.move_to_next_node(bench, &nodes)
    })?;

    report.text(
        "**Moves.** The only replica of an idle partition is reassigned to another of three nodes, without a\n\
         throttle. A move lasts from the request until the new node is the leader. The nodes share one disk, and\n\
         the loopback interface is faster than a network. After the last move, a consumer reads every record.",
    );
    report.table(&["partition", "remote, MB", "local on the new node, MB", "move, ms", "÷ no history"]);
    for Contestant { name, subject: Partition { topic, node_index }, .. } in &partitions {
        topic.consume(bench, &nodes[node_index.get()], medians.get(name, "end_offset") as u64)?;
        let remote_mb = if topic.is_tiered { megabytes(topic.history_size()) } else { 0.0 };
        let [local_mb, move_ms] = ["local_mb", "move_ms"].map(|figure| medians.get(name, figure));
        let ratio = move_ms / medians.get(CASES[0].0, "move_ms");
        report.row(name, &[remote_mb, local_mb, move_ms, ratio].map(Into::into));
    }
    Ok(())
}

impl Partition {
    /// Moves the replica, checks that it has all records, and adds the figure `local_mb`: its size on the new
    /// node.
    fn move_to_next_node(&self, bench: &Bench<'_>, nodes: &[Broker]) -> anyhow::Result<Figures> {
        let topic = self.topic;
        self.node_index.update(|index| (index + 1) % nodes.len());
        machine::quiesce(topic.history_size());
        let figures = reassign(bench, nodes, topic, self.node_index.get())?;

        let produced = (topic.segment_count * topic.segment_batches + topic.tail_batches) * RECORDS_PER_BATCH;
        let end = figures.get("end_offset");
        ensure!(end > produced as f64, "{} ends at offset {end} after {produced} records", topic.name);

        let mut local_size = 0;
        for (_, path) in topic.local_segments(&nodes[self.node_index.get()])? {
            local_size += fs::metadata(path)?.len();
        }

        nodes.iter().for_each(Broker::record_longest_step);
        Ok(figures.with("local_mb", megabytes(local_size)))
    }
}

/// Makes the node at `index` the only replica, and waits until the others have deleted theirs.
fn reassign(bench: &Bench<'_>, nodes: &[Broker], topic: Topic, index: usize) -> anyhow::Result<Figures> {
    let target = broker::target(nodes);
    let figures = bench.load(&format!("reassign {target} --topic {} --node {}", topic.name, index + 1))?;

    // The prefix also matches a directory that has been renamed for its deletion.
    let prefix = format!("{}-0", topic.name);
    for other in nodes.iter().filter(|node| node.port != nodes[index].port) {
        wait_until("the old replica is deleted", || {
            let mut entries = fs::read_dir(other.dir.join("data"))?.flatten();
            Ok(!entries.any(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)))
        })?;
    }
    Ok(figures)
}
