//! `ottla topic skip-corrupt`: gives up the corrupt ranges of partitions, on the running brokers.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use ottla_client::{ConfigChange, ConfigResource, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::format::{bytes, plural};
use ottla_reports::report::{CorruptRangeReport, CorruptRangesQuery};
use serde_json::json;

use super::Topics;
use crate::cli::{Confirmation, TopicPartitions};
use crate::commands::output::print_json;
use crate::commands::{lookup, terminal};

/// The config with which the brokers are instructed.
const KEY: &str = "ottla.skip.corrupt.ranges";
/// Maximum time from a read that finds a corrupt range until the broker's monitor reports that range.
const SAMPLE_DELAY_MAX: Duration = Duration::from_secs(7);
/// Maximum time to wait for the brokers, which copy whole segments.
const REWRITE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Corrupt ranges, each with the broker that has it.
type Ranges = Vec<(BrokerId, CorruptRangeReport)>;

impl Topics {
    /// Lists the corrupt ranges of `topics`, and after a confirmation has the brokers rewrite their segments
    /// without them. Unless `is_forced`, it refuses while a replica is down.
    pub(super) async fn skip_corrupt(
        &self,
        topics: &[TopicPartitions],
        is_forced: bool,
        confirmation: Confirmation,
    ) -> anyhow::Result<ExitCode> {
        let cluster = Cluster::new(self.admin.client().clone());
        let mode = confirmation.mode;
        let mut selected = BTreeSet::new();
        for TopicPartitions { topic, partitions } in topics {
            selected.extend(lookup::partitions(cluster.client(), topic, partitions).await?);
        }

        let is_selected = |range: &CorruptRangeReport| {
            selected.contains(&TopicPartition::new(&*range.topic, range.partition))
        };
        let ranges = find_ranges(&cluster, &is_selected).await?;
        if ranges.is_empty() {
            bail!(
                "no corrupt records are known in these partitions\n  A broker finds them when they are read, and \
                 `ottla diagnose` then reports them."
            );
        }

        for (broker, range) in &ranges {
            eprintln!("broker {broker}: {range} ({}): {}", bytes(range.size_bytes), range.reason);
        }

        if !is_forced {
            self.check_replicas_are_up(&ranges).await?;
        }
        if ranges.iter().any(|(_, range)| range.may_hold_marker) {
            eprintln!(
                "warning: a transaction marker may be lost. If these partitions have transactions, one of them may \
                 stay open (see `ottla txn`), or get the outcome of its producer's next transaction."
            );
        }
        eprintln!(
            "note: if a topic is compacted, a key may get an older value back, even if it was deleted."
        );
        confirmation.confirm("Give up these records forever?")?;

        if !mode.is_dry_run {
            // The request is an entry in a list that is a cluster-wide config.
            let names = ranges.iter().map(|(_, range)| name_of(range)).collect_set();
            let name = KEY.to_owned();
            let value = Vec::from_iter(names.iter().cloned()).join(",");
            let resource = ConfigResource::BrokerDefault;
            let request = ConfigChange::Append { name: name.clone(), value: value.clone() };
            self.admin.alter_configs(&resource, &[request]).await?;
            let rewritten = wait_for_rewrites(&cluster, &ranges).await;

            // The entries are withdrawn even if the wait has failed. The config itself is deleted only if it
            // has no entries of another command.
            self.admin.alter_configs(&resource, &[ConfigChange::Subtract { name, value }]).await?;
            let configs = self.admin.describe_configs(&resource).await?;
            let mut entries =
                configs.iter().filter(|config| config.name == KEY).flat_map(|config| config.value.iter());
            if entries.all(|list| list.split(',').all(|entry| entry.is_empty() || names.contains(entry))) {
                self.admin.alter_configs(&resource, &[ConfigChange::delete(KEY)]).await?;
            }

            rewritten?;
        }

        if self.is_json {
            print_json(
                &ranges.iter().map(|(broker, range)| json!({"broker": broker.0, "range": range})).collect(),
            )?;
        } else {
            let count = plural(ranges.len(), "corrupt range");
            writeln!(terminal::stdout(), "{} {count}", mode.select("skipped", "would skip"))?;
        }
        mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Errors: a broker with a replica of one of the `ranges` is down, and so may have the only intact copy.
    async fn check_replicas_are_up(&self, ranges: &Ranges) -> anyhow::Result<()> {
        let brokers = self.admin.describe_cluster().await?.brokers;
        let topics = self.admin.list_topics().await?;
        for (_, range) in ranges {
            let of_topic = topics.iter().filter(|topic| *topic.name == *range.topic);
            let partitions = of_topic.flat_map(|topic| &topic.partitions);
            let affected = partitions.filter(|partition| partition.index == range.partition);

            for id in affected.flat_map(|partition| &partition.replicas) {
                ensure!(
                    brokers.iter().any(|broker| broker.id == *id && !broker.is_fenced),
                    "broker {id} is down, and may have an intact copy of {}-{}\n  Start it, and the records are \
                     repaired. If it is gone for good, add --force.",
                    range.topic,
                    range.partition
                );
            }
        }
        Ok(())
    }
}

/// Returns the entry for `range` in the config [`KEY`], such as `orders-0@1742`.
fn name_of(range: &CorruptRangeReport) -> String {
    format!("{}-{}@{}", range.topic, range.partition, range.offset)
}

/// Returns the selected ranges of all brokers, as soon as there are any, or none after [`SAMPLE_DELAY_MAX`].
async fn find_ranges(
    cluster: &Cluster,
    is_selected: &dyn Fn(&CorruptRangeReport) -> bool,
) -> anyhow::Result<Ranges> {
    let started = Instant::now();
    loop {
        let all = cluster.query_all(&CorruptRangesQuery {}).await?;
        let ranges =
            all.results.into_iter().flat_map(|(id, ranges)| ranges.into_iter().map(move |range| (id, range)));
        let ranges: Ranges = ranges.filter(|(_, range)| is_selected(range)).collect();

        if !ranges.is_empty() || started.elapsed() > SAMPLE_DELAY_MAX {
            return Ok(ranges);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until each broker of `ranges` responds, and no broker reports one of the ranges.
///
/// Errors: a broker of `ranges` is fenced or unreachable, or [`REWRITE_TIMEOUT`] has passed.
async fn wait_for_rewrites(cluster: &Cluster, ranges: &Ranges) -> anyhow::Result<()> {
    let brokers = ranges.iter().map(|(broker, _)| *broker).collect_set();
    let names = ranges.iter().map(|(_, range)| name_of(range)).collect_set();

    let started = Instant::now();
    loop {
        let all = cluster.query_all(&CorruptRangesQuery {}).await?;
        let has_responded = |broker: &BrokerId| all.results.iter().any(|(id, _)| id == broker);

        // A broker that is only slow may still finish. One that has stopped is not awaited, because after a
        // restart it may report no range until the records are read again, and so would seem to be done.
        for broker in &brokers {
            let is_slow = all.unavailable.iter().any(|other| other.node == broker.0 && other.has_timed_out);
            ensure!(
                has_responded(broker) || is_slow,
                "broker {broker} is unavailable, and may not have rewritten its segment\n  Once it is up, \
                 read the records, and run this command again if they are still corrupt."
            );
        }

        let mut reported = all.results.iter().flat_map(|(_, reported)| reported);
        if brokers.iter().all(has_responded) && !reported.any(|range| names.contains(&name_of(range))) {
            return Ok(());
        }

        ensure!(
            started.elapsed() <= REWRITE_TIMEOUT,
            "a broker has not rewritten its segment\n  It needs free space for a copy of the segment, and \
             for a tiered topic access to the bucket. Its log has the reason."
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
