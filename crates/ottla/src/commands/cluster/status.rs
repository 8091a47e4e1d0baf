//! `ottla cluster status`: the brokers with their load, and the findings of the health rules.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::bail;
use ottla_client::{
    Error, FeatureDescription, QuorumDescription, QuorumReplica, RequestError, Topic, TopicPartition,
};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::diagnosis::fold_effects;
use ottla_reports::format::{bytes, ids, list_partitions};
use ottla_reports::health::{self, FETCH_TIMEOUT, Quorum, QuorumStatus, Snapshot};
use ottla_reports::report::{BalancerReport, Finding};
use serde_json::{Value, json};

use super::features::level_of;
use super::{ClusterAdmin, raw_ids, voters};
use crate::commands::broker::status::{BrokerState, BrokerStatus};
use crate::commands::broker::{self, optional_bytes};
use crate::commands::output::{align_right, print_json, print_table, table};
use crate::commands::{diagnose, terminal};

/// Maximum number of the balancer's moves that are listed.
const MOVES_MAX: usize = 10;

/// The state of a cluster, as far as the client may describe it.
pub struct Status {
    /// The cluster id.
    pub cluster_id: String,
    /// The registered brokers.
    pub brokers: Vec<BrokerStatus>,
    /// All topics, including internal ones.
    pub topics: Vec<Arc<Topic>>,
    /// The quorum, or the reason that it is unknown.
    pub quorum: Result<QuorumDescription, Error>,
    /// The reason why the leaders, the ISRs and the fencing of brokers may be out of date.
    pub staleness: Option<String>,
    /// The replicas that each reassignment in progress adds.
    pub adding: BTreeMap<TopicPartition, Vec<BrokerId>>,
    /// `min.insync.replicas` of each topic.
    pub min_isrs: BTreeMap<String, usize>,
    /// The features, if a broker has reported them.
    pub features: Option<Vec<FeatureDescription>>,
    /// The balancer, if it runs on a broker's node.
    pub balancer: Option<BalancerReport>,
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
        let status = self.describe().await?;
        let snapshot = status.snapshot();
        let mut findings = health::findings(&snapshot);

        // A broker that does not trust its clock cannot be elected, so these remedies would fail.
        if status.brokers.iter().any(BrokerStatus::has_suspect_clock) {
            findings
                .retain(|finding| !matches!(finding.kind.as_str(), "not_preferred" | "unbalanced_leaders"));
        }

        let findings = fold_effects(findings);
        if self.is_json {
            print_json(&status.to_json(&snapshot, &findings))?;
        } else {
            status.print(&snapshot, &findings)?;
        }

        if let Err(Error::TimedOut { .. }) = status.quorum {
            bail!("no controller responded: metadata changes need a running majority of the voters");
        }
        Ok(if findings.iter().any(Finding::is_problem) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }

    async fn describe(&self) -> anyhow::Result<Status> {
        let cluster = self.admin.describe_cluster().await?;
        let topics = self.admin.list_topics().await?;

        // The requests run concurrently, so that unresponsive nodes cost only one timeout in total. Those
        // that need no controller use other connections.
        let local = Self { admin: self.admin.client().with_own_connections().admin(), is_json: self.is_json };
        let monitors = Cluster::new(self.admin.client().with_own_connections());
        let (quorum, moves, brokers, min_isrs, features, balancer, staleness) = tokio::join!(
            self.admin.describe_quorum(),
            self.admin.list_reassignments(),
            broker::status::of_brokers(&self.admin, cluster.brokers),
            local.min_isrs(&topics),
            local.admin.describe_features(),
            monitors.balancer(),
            monitors.staleness(),
        );

        let staleness = match &quorum {
            Err(Error::TimedOut { .. }) => Some("no controller responded".to_owned()),
            _ => staleness,
        };
        let adding =
            moves.into_iter().flatten().map(|moving| (moving.partition, moving.adding)).collect_map();
        let min_isrs = min_isrs.unwrap_or_default();
        let features = features.ok();

        Ok(Status {
            cluster_id: cluster.cluster_id,
            brokers,
            topics,
            quorum,
            staleness,
            adding,
            min_isrs,
            features,
            balancer,
        })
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

impl Status {
    /// Returns the input of the health rules.
    fn snapshot(&self) -> Snapshot<'_> {
        let mut brokers = self.brokers.iter().map(|broker| (broker.id, broker.health())).collect_map();
        // Kafka 3 does not list a fenced broker.
        for id in loads(&self.topics).into_keys() {
            let state = health::BrokerState::Fenced { has_shut_down: None };
            brokers.entry(id).or_insert(health::Broker { state, ..health::Broker::default() });
        }

        let has_share_groups = self.features.as_ref().is_none_or(|all| level_of(all, "share.version") > 0);
        let topics = self.topics.iter().map(|topic| self.topic_health(topic)).collect();
        Snapshot { brokers, quorum: self.quorum_health(), topics, has_share_groups, is_visible: &|_| true }
    }

    fn topic_health<'a>(&'a self, topic: &'a Topic) -> health::Topic<'a> {
        let configured_min_isr = self.min_isrs.get(&*topic.name).copied().unwrap_or(1);
        let partitions = topic.partitions.iter().map(|partition| {
            let adding = self.adding.get(&TopicPartition::new(Arc::clone(&topic.name), partition.index));
            health::Partition {
                index: partition.index,
                leader: partition.leader,
                replicas: &partition.replicas,
                isr: &partition.isr,
                adding: adding.map_or(&[], Vec::as_slice),
                is_reassigning: adding.is_some(),
                is_recovering: false,
                configured_min_isr,
            }
        });
        health::Topic { name: &topic.name, is_internal: topic.is_internal, partitions: partitions.collect() }
    }

    fn quorum_health(&self) -> Quorum {
        let status = match &self.quorum {
            Ok(quorum) => return Quorum::described(quorum, FETCH_TIMEOUT),
            // Kafka with ZooKeeper has no quorum.
            Err(Error::Request(RequestError::UnsupportedVersion { .. })) => QuorumStatus::NotChecked,
            Err(error @ Error::TimedOut { .. }) => QuorumStatus::NoLeader(error.to_string()),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                QuorumStatus::Denied(error.to_string())
            }
            Err(error) => QuorumStatus::Failed(error.to_string()),
        };
        Quorum { voters: Vec::new(), status }
    }

    /// Returns a figure that follows from the metadata, unless that is stale.
    fn if_current<T>(&self, figure: T) -> Option<T> {
        self.staleness.is_none().then_some(figure)
    }

    fn unreachable(&self) -> Vec<BrokerId> {
        self.brokers
            .iter()
            .filter(|broker| broker.state() == BrokerState::Unreachable)
            .map(|broker| broker.id)
            .collect()
    }

    fn led_by_unreachable(&self, snapshot: &Snapshot<'_>) -> Vec<String> {
        let unreachable = self.unreachable();
        snapshot.names(&|partition| partition.leader.is_some_and(|id| unreachable.contains(&id)))
    }

    /// Returns the names of three kinds of partitions: the offline ones, the under-replicated ones, and those
    /// that another replica than the preferred one leads. `None` means that the list is unknown.
    fn unhealthy(&self, snapshot: &Snapshot<'_>) -> [Option<Vec<String>>; 3] {
        let has_lost_leader = !self.led_by_unreachable(snapshot).is_empty();
        let unreachable = self.unreachable();
        let has_lost_replica = snapshot
            .select(|partition| partition.isr.iter().any(|id| unreachable.contains(id)))
            .next()
            .is_some();

        // An empty list proves nothing while the metadata still counts on an unreachable broker. For example,
        // the partitions that such a broker leads may be offline, although the metadata shows a leader.
        [
            (snapshot.names(&|partition| partition.is_offline()), has_lost_leader),
            (snapshot.names(&|partition| partition.is_under_replicated()), has_lost_replica),
            (snapshot.names(&|partition| partition.has_other_leader()), false),
        ]
        .map(
            |(names, is_in_doubt)| {
                if is_in_doubt && names.is_empty() { None } else { self.if_current(names) }
            },
        )
    }

    fn print(&self, snapshot: &Snapshot<'_>, findings: &[Finding]) -> std::io::Result<()> {
        let mut out = terminal::stdout();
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
        if let Some(reason) = &self.staleness {
            writeln!(out, "the metadata may be out of date: {reason}")?;
        }

        writeln!(out)?;

        let shown =
            |count: usize| self.if_current(count).map_or_else(|| "?".to_owned(), |count| count.to_string());
        let loads = loads(&self.topics);
        let mut table =
            table(&["BROKER", "ADDRESS", "RACK", "STATE", "LEADERS", "REPLICAS", "BEHIND", "SIZE"]);
        for broker in &self.brokers {
            let load = loads.get(&broker.id).copied().unwrap_or_default();
            table.add_row([
                broker.id.to_string(),
                broker.address.to_string(),
                broker.rack.clone().unwrap_or_default(),
                broker.state_label(),
                shown(load.leaders),
                load.replicas.to_string(),
                shown(load.out_of_sync),
                optional_bytes(broker.size()),
            ]);
        }
        align_right(&mut table, &[0, 4, 5, 6, 7]);
        print_table(&table)?;

        writeln!(out)?;
        let labels = ["offline", "under-replicated", "not led by the preferred replica"];
        for (label, partitions) in labels.iter().zip(self.unhealthy(snapshot)) {
            let list = partitions.map_or_else(|| "unknown".to_owned(), |names| list_partitions(&names));
            writeln!(out, "partitions {label}: {list}")?;
        }
        let stranded = self.led_by_unreachable(snapshot);
        if !stranded.is_empty() {
            writeln!(out, "partitions last led by an unreachable broker: {}", list_partitions(&stranded))?;
        }

        if !self.adding.is_empty() {
            writeln!(
                out,
                "partitions being reassigned: {} (`ottla cluster reassignments`)",
                self.adding.len()
            )?;
        }

        if let Some(report) = &self.balancer {
            writeln!(out, "balancer: {}", report.summary())?;
            for step in report.moves.iter().take(MOVES_MAX) {
                let [from, to] = [&step.from, &step.to]
                    .map(|list| ids(&Vec::from_iter(list.iter().copied().map(BrokerId))));
                let from = if step.from.is_empty() { String::new() } else { format!(" from {from}") };
                let copied = bytes(step.copied_bytes);
                let size = bytes(step.size_bytes);
                writeln!(out, "  {}-{}{from} to {to}: {copied} of {size}", step.topic, step.partition)?;
            }
        }

        writeln!(out)?;
        diagnose::write_findings(&mut out, findings)
    }

    fn to_json(&self, snapshot: &Snapshot<'_>, findings: &[Finding]) -> Value {
        let loads = loads(&self.topics);
        let broker = |broker: &BrokerStatus| {
            let mut json = broker.to_json();
            let load = loads.get(&broker.id).copied().unwrap_or_default();
            json["leaders"] = self.if_current(load.leaders).into();
            json["replicas"] = load.replicas.into();
            json["replicas_behind"] = self.if_current(load.out_of_sync).into();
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

        let [offline, under_replicated, not_preferred] = self.unhealthy(snapshot);
        json!({
            "cluster_id": self.cluster_id,
            "quorum": quorum,
            "brokers": self.brokers.iter().map(broker).collect::<Value>(),
            "offline": offline,
            "under_replicated": under_replicated,
            "not_led_by_preferred": not_preferred,
            "led_by_unreachable": self.led_by_unreachable(snapshot),
            "is_stale": self.staleness.is_some(),
            "moving": self.if_current(self.adding.len()),
            "balancer": self.balancer,
            "problems": findings,
        })
    }
}

fn nodes(replicas: &[QuorumReplica]) -> Vec<BrokerId> {
    replicas.iter().map(|replica| replica.id).collect()
}
