//! `ottla mirror verify`.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{bail, ensure};
use futures_util::stream::{self, StreamExt};
use ottla_operations::mirror::{Control, select};
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::format::{self, counted};
use ottla_reports::report::{SourceReply, SourceTask, Verified, VerifyRange};
use serde_json::json;
use tokio::time::sleep;

use super::print_lines;
use crate::cli::MirrorTopics;
use crate::commands::explain::print_notice;
use crate::commands::output::{align_right, bytes, print, print_json, print_table, table};

/// Number of partitions that are compared at a time, unless the mirror is throttled.
const CONCURRENCY: usize = 4;
/// Number of attempts of a step. A leader may change, or retention delete the next records.
const ATTEMPTS: usize = 3;
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run(cluster: &Cluster, options: &MirrorTopics, is_json: bool) -> anyhow::Result<bool> {
    let mirror = super::load_whole(cluster, &options.name).await?;
    let topics = select(&mirror, options.topic.as_deref())?;
    ensure!(
        !topics.is_empty(),
        "the mirror {} has no topics, so nothing was compared\n  `ottla mirror status` shows why.",
        options.name
    );

    let node = super::control(cluster, &options.name)?.broker(None).await?;
    let ranges = topics.iter().flat_map(|topic| {
        (0..).take(topic.partition_count).map(|partition| VerifyRange {
            topic: topic.name.clone(),
            partition,
            ..Default::default()
        })
    });
    let ranges = ranges.collect::<Vec<_>>();

    let done_count = Cell::new(0);
    let done_size = Cell::new(0);
    let verify = async |range: &VerifyRange| {
        // A connection serves one query at a time.
        let own = Cluster::new(cluster.client().with_own_connections());
        let verified =
            verify_partition(&Control { cluster: &own, name: &options.name }, node, range, &done_size).await;
        done_count.set(done_count.get() + 1);
        verified.unwrap_or_else(|error| Verified {
            difference: Some(format!("cannot compare: {error:#}")),
            ..Default::default()
        })
    };

    let concurrency = if mirror.bytes_per_second.is_some() { 1 } else { CONCURRENCY };
    let mut verifying =
        std::pin::pin!(stream::iter(&ranges).map(verify).buffered(concurrency).collect::<Vec<_>>());
    let mut results = loop {
        tokio::select! {
            results = &mut verifying => break results,
            () = sleep(NOTICE_INTERVAL) => {
                print_notice(&format!("compared {} of {} partitions, {}", done_count.get(), ranges.len(), bytes(done_size.get())));
            }
        }
    };

    // Only an audit can tell a missed tombstone from compaction, and its result is the partition's failure.
    for (range, verified) in
        ranges.iter().zip(&mut results).filter(|(_, verified)| verified.compacted_count > 0)
    {
        let topic = topics.iter().find(|topic| topic.name == range.topic);
        let partition = topic.and_then(|topic| {
            topic.partitions.iter().find(|partition| partition.partition == range.partition)
        });
        if let Some(failure) = partition.and_then(|partition| partition.failure.as_ref()) {
            verified
                .difference
                .get_or_insert_with(|| format!("the partition has failed: {}", failure.reason));
        }
    }

    let results: Vec<_> = ranges.iter().zip(&results).collect();
    if is_json {
        let rows = results
            .iter()
            .map(|(range, verified)| json!({ "topic": range.topic, "partition": range.partition, "result": verified }));
        print_json(&rows.collect())?;
    } else {
        print_results(&results)?;
    }
    Ok(results.iter().all(|(_, verified)| verified.difference.is_none()))
}

/// Has the broker `node` compare one partition with the source, in as many steps as that takes, and returns
/// the sum of the steps. Adds the equal bytes of each step to `done_size`.
async fn verify_partition(
    control: &Control<'_>,
    node: BrokerId,
    range: &VerifyRange,
    done_size: &Cell<u64>,
) -> anyhow::Result<Verified> {
    let mut range = range.clone();
    let mut sum = None::<Verified>;
    let mut failure_count = 0;
    loop {
        let step = match control.ask(node, SourceTask::Verify(range.clone())).await {
            Ok(SourceReply::Verified(step)) => step,
            Ok(reply) => bail!("unexpected reply {reply:?}"),
            Err(error) if failure_count + 1 == ATTEMPTS => return Err(error),
            Err(_) => {
                failure_count += 1;
                sleep(Duration::from_secs(1)).await;
                continue;
            }
        };

        done_size.set(done_size.get() + step.equal_bytes);
        range.offset = step.offset;
        range.end = Some(step.end);
        failure_count = 0;

        let before = sum.take().unwrap_or(Verified { start: step.start, ..Verified::default() });
        let total = Verified {
            start: before.start,
            equal_count: before.equal_count + step.equal_count,
            equal_bytes: before.equal_bytes + step.equal_bytes,
            compacted_count: before.compacted_count + step.compacted_count,
            ..step
        };
        if total.difference.is_some() || total.offset >= total.end {
            return Ok(total);
        }
        sum = Some(total);
    }
}

fn print_results(results: &[(&VerifyRange, &Verified)]) -> std::io::Result<()> {
    let mut rows = table(&["TOPIC", "RESULT", "EQUAL BATCHES", "SIZE", "COMPACTED BATCHES"]);
    for of_topic in results.chunk_by(|a, b| a.0.topic == b.0.topic) {
        let sum =
            |count: fn(&Verified) -> u64| of_topic.iter().map(|(_, verified)| count(verified)).sum::<u64>();
        let differs = of_topic.iter().any(|(_, verified)| verified.difference.is_some());
        rows.add_row([
            of_topic[0].0.topic.clone(),
            if differs { "NOT EQUAL" } else { "equal" }.to_owned(),
            format::count(sum(|verified| verified.equal_count)),
            bytes(sum(|verified| verified.equal_bytes)),
            format::count(sum(|verified| verified.compacted_count)),
        ]);
    }

    align_right(&mut rows, &[2, 3, 4]);
    print_table(&rows)?;

    let differences = results.iter().filter_map(|(range, verified)| {
        Some(format!("{}-{}: {}", range.topic, range.partition, verified.difference.as_ref()?))
    });
    let differences: Vec<_> = differences.collect();
    if differences.is_empty() {
        print(&format!(
            "{}: no difference in the offsets that both sides have\n",
            counted(results.len(), "partition")
        ))?;
    }
    print_lines("difference: ", &differences)
}
