//! The local size, remote size and upload lag of tiered topics, from the monitors of their leaders.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{Client, ConfigEntry, Topic};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::report::{ReplicasQuery, TieringReport};
use tokio::task::JoinSet;

use super::output::bytes;

/// The headings of [`cells`].
pub const HEADER: [&str; 3] = ["LOCAL", "REMOTE", "UPLOAD-LAG"];
/// Number of partitions in one query, which is below the limit of a monitor.
const QUERY_PARTITIONS: usize = 5_000;

/// A reader of the tiers of topics. A command waits for each unavailable broker only once.
pub struct TieringReader {
    cluster: Cluster,
    unavailable: BTreeSet<BrokerId>,
}

/// The tiers of a topic.
pub struct Tiers {
    /// The reports by partition index. A leader that is unavailable or runs Apache Kafka provides none.
    pub partitions: BTreeMap<i32, TieringReport>,
    /// Their sum, or `None` if a partition is missing.
    pub total: Option<TieringReport>,
}

impl TieringReader {
    /// Creates a reader without failures.
    pub fn new(client: &Client) -> Self {
        Self { cluster: Cluster::new(client.clone()), unavailable: BTreeSet::new() }
    }

    /// Returns the tiers of `topic`, or `None` unless it is tiered. `configs` are all its configs.
    pub async fn read(&mut self, topic: &Topic, configs: &[ConfigEntry]) -> Option<Tiers> {
        let enable = configs.iter().find(|config| config.name == "remote.storage.enable")?;
        if !enable.value.as_deref()?.trim().eq_ignore_ascii_case("true") {
            return None;
        }

        let mut partitions = BTreeMap::new();
        for page in topic.partitions.chunks(QUERY_PARTITIONS) {
            let query = ReplicasQuery {
                topic: topic.name.to_string(),
                first_partition: page[0].index,
                limit: page.len(),
            };

            let leaders = page.iter().filter_map(|partition| partition.leader).collect_set();
            let mut queries = JoinSet::new();
            for &leader in leaders.difference(&self.unavailable) {
                let cluster = self.cluster.clone();
                let query = query.clone();
                queries.spawn(async move { (leader, cluster.query(leader, &query).await) });
            }

            for (leader, result) in queries.join_all().await {
                let Ok(replicas) = result else {
                    self.unavailable.insert(leader);
                    continue;
                };
                partitions.extend(
                    replicas.into_iter().filter_map(|replica| Some((replica.partition, replica.tiering?))),
                );
            }
        }

        let mut total = TieringReport::default();
        partitions.values().for_each(|report| total.add(report));
        Some(Tiers { total: (partitions.len() == topic.partitions.len()).then_some(total), partitions })
    }
}

/// Returns the local size, the remote size and the upload lag as text. Unknown ones are `?`.
pub fn cells(report: Option<&TieringReport>) -> [String; 3] {
    let Some(report) = report else { return ["?"; 3].map(str::to_owned) };
    let state = report.upload_state().map(|state| format!(" ({state})")).unwrap_or_default();
    [
        bytes(report.local_bytes),
        bytes(report.remote_bytes),
        format!("{}{state}", bytes(report.upload_lag_bytes)),
    ]
}
