//! `ottla cluster status`: the brokers with their load, and the problems of the cluster.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::bail;
use ottla_client::{
    Error, FeatureDescription, Partition, QuorumDescription, QuorumReplica, Topic, TopicPartition,
};
use ottla_monitor::format::{ids, list_partitions};
use ottla_protocol::types::BrokerId;
use serde_json::{Value, json};

use super::problems::{self, Problem};
use super::{ClusterAdmin, elections, raw_ids, voters};
use crate::commands::broker::optional_bytes;
use crate::commands::broker::status::{self, BrokerStatus};
use crate::commands::output::{align_right, print_json, print_table, table};

/// The state of a cluster, as far as the client may describe it.
pub struct Snapshot {
    /// The cluster id.
    pub cluster_id: String,
    /// The registered brokers.
    pub brokers: Vec<BrokerStatus>,
    /// All topics, including internal ones.
    pub topics: Vec<Arc<Topic>>,
    /// The quorum, or the reason that it is unknown.
    pub quorum: Result<QuorumDescription, Error>,
    /// The replicas that each reassignment in progress adds.
    pub adding: BTreeMap<TopicPartition, Vec<BrokerId>>,
    /// `min.insync.replicas` of each topic.
    pub min_isrs: BTreeMap<String, usize>,
    /// The features, if a broker has reported them.
    pub features: Option<Vec<FeatureDescription>>,
}

/// The leader and replica counts of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Number of partitions that the broker leads.
    pub leaders: usize,
    /// Number of replicas.
    pub replicas: usize,
    /// Number of replicas that are not in the ISR.
    pub out_of_sync: usize,
}

impl ClusterAdmin {
    pub(super) async fn status(&self) -> anyhow::Result<ExitCode> {
        let snapshot = self.snapshot().await?;
        let problems = problems::find(&snapshot);
        if self.is_json {
            print_json(&snapshot.to_json(&problems))?;
        } else {
            snapshot.print(&problems)?;
        }
        if let Err(Error::TimedOut { .. }) = snapshot.quorum {
            bail!("no controller responded: metadata changes need a running majority of the voters");
        }
        Ok(if problems.iter().all(|it| it.is_warning) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    async fn snapshot(&self) -> anyhow::Result<Snapshot> {
        let cluster = self.admin.describe_cluster().await?;
        let topics = self.admin.list_topics().await?;
        // The requests run concurrently, so that unresponsive nodes cost only one timeout in total. Those
        // that need no controller use other connections.
        let local = Self { admin: self.admin.client().with_own_connections().admin(), is_json: self.is_json };
        let (quorum, moves, brokers, min_isrs, features) = tokio::join!(
            self.admin.describe_quorum(),
            self.admin.list_reassignments(),
            status::of_brokers(&self.admin, cluster.brokers),
            local.min_isrs(&topics),
            local.admin.describe_features(),
        );
        let adding = moves.into_iter().flatten().map(|it| (it.partition, it.adding)).collect();
        let (min_isrs, features) = (min_isrs.unwrap_or_default(), features.ok());
        Ok(Snapshot { cluster_id: cluster.cluster_id, brokers, topics, quorum, adding, min_isrs, features })
    }
}

/// Returns the load of each broker that has replicas.
pub fn loads(topics: &[Arc<Topic>]) -> BTreeMap<BrokerId, Load> {
    let mut loads: BTreeMap<BrokerId, Load> = BTreeMap::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        for replica in &partition.replicas {
            let load = loads.entry(*replica).or_default();
            load.replicas += 1;
            load.leaders += usize::from(partition.leader == Some(*replica));
            load.out_of_sync += usize::from(!partition.isr.contains(replica));
        }
    }
    loads
}

impl Snapshot {
    /// Returns the partitions for which `applies` returns `true`. It receives the topic, the partition and
    /// its replicas without those that a reassignment is still copying.
    pub fn select(&self, applies: impl Fn(&Topic, &Partition, &[BrokerId]) -> bool) -> Vec<TopicPartition> {
        let mut selected = Vec::new();
        for topic in &self.topics {
            for partition in &topic.partitions {
                let name = TopicPartition::new(Arc::clone(&topic.name), partition.index);
                let mut replicas = partition.replicas.clone();
                replicas.retain(|id| self.adding.get(&name).is_none_or(|adding| !adding.contains(id)));
                if applies(topic, partition, &replicas) {
                    selected.push(name);
                }
            }
        }
        selected
    }

    /// Returns the partitions without a leader.
    pub fn offline(&self) -> Vec<TopicPartition> {
        self.select(|_, partition, _| partition.leader.is_none())
    }

    /// Returns the partitions with replicas that are not in the ISR.
    pub fn under_replicated(&self) -> Vec<TopicPartition> {
        self.select(|_, partition, replicas| replicas.iter().any(|id| !partition.isr.contains(id)))
    }

    /// Returns the names of the offline, the under-replicated and the wrongly led partitions.
    fn unhealthy(&self) -> [Vec<String>; 3] {
        let not_preferred = elections::not_preferred(&self.topics).map(|step| step.partition).collect();
        [self.offline(), self.under_replicated(), not_preferred]
            .map(|partitions| partitions.iter().map(ToString::to_string).collect())
    }

    fn print(&self, problems: &[Problem]) -> std::io::Result<()> {
        let mut out = std::io::stdout();
        writeln!(out, "cluster {}", self.cluster_id)?;
        if let Ok(quorum) = &self.quorum {
            let leader = quorum.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
            writeln!(
                out,
                "controller {leader} of {} (epoch {})",
                ids(&nodes(&quorum.voters)),
                quorum.leader_epoch
            )?;
        }
        writeln!(out)?;
        let loads = loads(&self.topics);
        let mut table =
            table(&["BROKER", "ADDRESS", "RACK", "STATE", "LEADERS", "REPLICAS", "BEHIND", "SIZE"]);
        for broker in &self.brokers {
            let load = loads.get(&broker.id).copied().unwrap_or_default();
            table.add_row([
                broker.id.to_string(),
                broker.address.to_string(),
                broker.rack.clone().unwrap_or_default(),
                broker.state().name().to_owned(),
                load.leaders.to_string(),
                load.replicas.to_string(),
                load.out_of_sync.to_string(),
                optional_bytes(broker.size()),
            ]);
        }
        align_right(&mut table, &[0, 4, 5, 6, 7]);
        print_table(&table)?;
        writeln!(out)?;
        let labels = ["offline", "under-replicated", "not led by the preferred replica"];
        for (label, partitions) in labels.iter().zip(self.unhealthy()) {
            writeln!(out, "partitions {label}: {}", list_partitions(&partitions))?;
        }
        if !self.adding.is_empty() {
            writeln!(
                out,
                "partitions being reassigned: {} (`ottla cluster reassignments`)",
                self.adding.len()
            )?;
        }
        problems
            .iter()
            .try_for_each(|it| writeln!(out, "\n{}: {}\n  {}", it.severity(), it.summary, it.remedy))
    }

    fn to_json(&self, problems: &[Problem]) -> Value {
        let loads = loads(&self.topics);
        let broker = |broker: &BrokerStatus| {
            let (mut json, load) = (broker.to_json(), loads.get(&broker.id).copied().unwrap_or_default());
            json["leaders"] = load.leaders.into();
            json["replicas"] = load.replicas.into();
            json["replicas_behind"] = load.out_of_sync.into();
            json
        };
        let quorum = self.quorum.as_ref().ok().map(|quorum| {
            json!({
                "leader": quorum.leader.map(|leader| leader.0),
                "epoch": quorum.leader_epoch.0,
                "high_watermark": quorum.high_watermark.0,
                "voters": raw_ids(&nodes(&quorum.voters)),
                "voters_unavailable": raw_ids(&voters::unavailable(quorum)),
                "voters_lagging": raw_ids(&voters::lagging(quorum)),
                "observers": raw_ids(&nodes(&quorum.observers)),
            })
        });
        let problem = |it: &Problem| {
            let Problem { kind, summary, remedy, .. } = it;
            json!({ "kind": kind, "severity": it.severity(), "summary": summary, "remedy": remedy })
        };
        let [offline, under_replicated, not_preferred] = self.unhealthy();
        json!({
            "cluster_id": self.cluster_id,
            "quorum": quorum,
            "brokers": self.brokers.iter().map(broker).collect::<Value>(),
            "offline": offline,
            "under_replicated": under_replicated,
            "not_led_by_preferred": not_preferred,
            "moving": self.adding.len(),
            "problems": problems.iter().map(problem).collect::<Value>(),
        })
    }
}

fn nodes(replicas: &[QuorumReplica]) -> Vec<BrokerId> {
    replicas.iter().map(|replica| replica.id).collect()
}
