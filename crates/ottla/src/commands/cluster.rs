//! `ottla cluster`: cluster status, and commands that redistribute replicas.

mod bandwidth;
mod cordon;
mod features;
mod moves;
mod plan;
mod remove;
mod voters;

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use ottla_client::{
    Admin, AutoCreate, BrokerDescription, ClusterDescription, Error, LogDir, QuorumDescription, Topic,
};
use ottla_protocol::types::BrokerId;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use self::plan::{BrokerInfo, Move};
use super::output::{align_right, bytes, or_broken_pipe, print_json, print_table, table};
use crate::cli::{ClusterArgs, ClusterCommand, MoveOptions};

/// Maximum number of partitions that are listed in one line of the status.
const LISTED_PARTITIONS_MAX: usize = 10;

/// Runs `ottla cluster`.
pub async fn run(args: ClusterArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let cluster = ClusterAdmin { admin: client.admin(), is_json: args.output.json };
    let result = match args.command.unwrap_or(ClusterCommand::Status) {
        ClusterCommand::Status => cluster.status().await,
        ClusterCommand::Rebalance { replicas, options } => cluster.rebalance(replicas, options).await,
        ClusterCommand::Drain { node, options } => cluster.drain(BrokerId(node), options).await,
        ClusterCommand::Uncordon { node } => cluster.uncordon(BrokerId(node)).await,
        ClusterCommand::Remove { node } => cluster.remove(BrokerId(node)).await,
        ClusterCommand::Features => cluster.features().await,
        ClusterCommand::Upgrade { release_version } => cluster.upgrade(release_version).await,
    };
    // The client is not closed, because that would wait for the responses to requests that timed out.
    or_broken_pipe(result).map_err(super::explain_timeout)
}

struct ClusterAdmin {
    admin: Admin,
    is_json: bool,
}

/// The leader and replica counts of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Load {
    leaders: usize,
    replicas: usize,
    /// Number of replicas that are not in the ISR.
    out_of_sync: usize,
}

/// The names of unhealthy partitions.
#[derive(Debug, Default, PartialEq, Eq)]
struct UnhealthyPartitions {
    /// Partitions without a leader.
    offline: Vec<String>,
    /// Partitions with replicas that are not in the ISR.
    under_replicated: Vec<String>,
    /// Partitions whose leader is not the preferred replica.
    not_preferred: Vec<String>,
}

impl ClusterAdmin {
    async fn status(&self) -> anyhow::Result<ExitCode> {
        let cluster = self.admin.describe_cluster().await?;
        let topics = self.admin.list_topics().await?;
        // The requests run concurrently, so that unresponsive nodes cost only one timeout in total.
        let (quorum, moves, dirs) = tokio::join!(
            self.admin.describe_quorum(),
            self.admin.list_reassignments(),
            self.log_dirs(&cluster)
        );
        // A user that may not describe the quorum can still see the brokers.
        let is_quorum_lost = matches!(quorum, Err(Error::TimedOut { .. }));
        let quorum = quorum.ok();
        let moving = moves.map_or(0, |moves| moves.len());
        let dirs = dirs.into_iter().filter_map(|(id, dirs)| Some((id, dirs.ok()?))).collect();
        let (loads, unhealthy) = summarize(&topics);
        if self.is_json {
            print_json(&status_json(&cluster, quorum.as_ref(), &loads, &unhealthy, &dirs, moving))?;
        } else {
            print_status(&cluster, quorum.as_ref(), &loads, &unhealthy, &dirs, moving)?;
        }
        if is_quorum_lost {
            bail!("no controller responded: metadata changes need a running majority of the voters");
        }
        let are_voters_healthy =
            quorum.is_none_or(|it| voters::unavailable(&it).is_empty() && voters::lagging(&it).is_empty());
        let is_healthy =
            are_voters_healthy && unhealthy.offline.is_empty() && unhealthy.under_replicated.is_empty();
        Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Returns the log directories of each unfenced broker.
    async fn log_dirs(&self, cluster: &ClusterDescription) -> BTreeMap<BrokerId, Result<Vec<LogDir>, Error>> {
        let mut requests = JoinSet::new();
        for id in cluster.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.id) {
            // Use separate connections, so that the request does not queue after one that waits for a
            // controller.
            let admin = self.admin.client().with_own_connections().admin();
            requests.spawn(async move { (id, admin.describe_log_dirs(id).await) });
        }
        requests.join_all().await.into_iter().collect()
    }

    /// Returns the unfenced brokers.
    ///
    /// Errors: a broker does not report its log directories, which show whether it is cordoned.
    async fn brokers(&self, cluster: &ClusterDescription) -> anyhow::Result<Vec<BrokerInfo>> {
        // Brokers may have restarted since the client fetched its metadata.
        self.admin.client().refresh(&[], AutoCreate::Forbidden).await?;
        let mut brokers = Vec::new();
        for (id, dirs) in self.log_dirs(cluster).await {
            let rack = broker(cluster, id)?.rack.clone();
            brokers.push(BrokerInfo { id, rack, is_cordoned: cordon::is_cordoned(&dirs?) });
        }
        Ok(brokers)
    }

    async fn rebalance(&self, replicas: Option<u16>, options: MoveOptions) -> anyhow::Result<ExitCode> {
        moves::wait_for_existing(&self.admin, options, None).await?;
        let brokers = self.brokers(&self.admin.describe_cluster().await?).await?;
        let topics = self.admin.list_topics().await?;
        let replicas = usize::from(replicas.unwrap_or(0));
        let plan = plan::rebalance(&brokers, topics.iter().map(Arc::as_ref), replicas)?;
        let (plan, _) = skip_offline(plan, &topics);
        self.apply_plan(plan, options, "the cluster is already balanced").await
    }

    async fn drain(&self, node: BrokerId, options: MoveOptions) -> anyhow::Result<ExitCode> {
        moves::wait_for_existing(&self.admin, options, Some(node)).await?;
        let cluster = self.admin.describe_cluster().await?;
        let (broker, brokers) = (broker(&cluster, node)?, self.brokers(&cluster).await?);
        if !options.mode.is_dry_run {
            // Check the plan first, so that a broker that cannot be drained is not cordoned.
            plan::drain(node, &brokers, self.admin.list_topics().await?.iter().map(Arc::as_ref))?;
            let others = brokers.iter().filter(|info| info.id != node && !info.is_cordoned).count();
            self.print_message(&cordon::cordon(&self.admin, broker, others).await?)?;
        }
        let empty = format!("broker {node} has no replicas");
        let mut has_run = false;
        loop {
            let topics = self.admin.list_topics().await?;
            let plan = plan::drain(node, &brokers, topics.iter().map(Arc::as_ref))?;
            let (plan, is_complete) = skip_offline(plan, &topics);
            if plan.is_empty() && !is_complete {
                return Ok(ExitCode::FAILURE);
            }
            if has_run && plan.is_empty() {
                self.print_message(&self.next_step(node).await)?;
                return Ok(ExitCode::SUCCESS);
            }
            let exit = self.apply_plan(plan, options, &empty).await?;
            if options.mode.is_dry_run || exit != ExitCode::SUCCESS {
                return Ok(exit);
            }
            // Plan again, because new partitions may have been assigned to the broker meanwhile.
            has_run = true;
        }
    }

    async fn uncordon(&self, node: BrokerId) -> anyhow::Result<ExitCode> {
        cordon::uncordon(&self.admin, broker(&self.admin.describe_cluster().await?, node)?).await?;
        self.print_message(&format!(
            "broker {node} is uncordoned; `ottla cluster rebalance` moves replicas to it"
        ))?;
        Ok(ExitCode::SUCCESS)
    }

    /// Prints a human-readable line: to standard error if standard output carries JSON.
    fn print_message(&self, line: &str) -> std::io::Result<()> {
        if self.is_json {
            writeln!(std::io::stderr(), "{line}")
        } else {
            writeln!(std::io::stdout(), "{line}")
        }
    }

    async fn apply_plan(
        &self,
        plan: Vec<Move>,
        options: MoveOptions,
        empty: &str,
    ) -> anyhow::Result<ExitCode> {
        if plan.is_empty() && !self.is_json {
            writeln!(std::io::stdout(), "nothing to do: {empty}")?;
            return Ok(ExitCode::SUCCESS);
        }
        if !options.mode.is_dry_run {
            return moves::run(&self.admin, plan, options, self.is_json).await;
        }
        if self.is_json {
            print_json(&plan.iter().map(move_json).collect::<Vec<_>>().into())?;
            return Ok(ExitCode::SUCCESS);
        }
        let mut table = table(&["PARTITION", "REPLICAS", "WILL BE"]);
        for step in &plan {
            table.add_row([step.partition.to_string(), ids(&step.from), ids(&step.to)]);
        }
        print_table(&table)?;
        let copies: usize = plan.iter().map(Move::copies).sum();
        writeln!(std::io::stdout(), "\n{copies} replicas to copy")?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Removes offline partitions from the plan and lists them, because they have no leader to copy from. Returns
/// the remaining plan, and `true` if nothing was removed.
fn skip_offline(plan: Vec<Move>, topics: &[Arc<Topic>]) -> (Vec<Move>, bool) {
    let is_offline = |step: &Move| {
        let topic = topics.iter().find(|topic| topic.name == step.partition.topic);
        let mut partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
        partitions.any(|it| it.index == step.partition.partition && it.leader.is_none())
    };
    let (offline, plan): (Vec<_>, Vec<_>) = plan.into_iter().partition(is_offline);
    if !offline.is_empty() {
        let names: Vec<String> = offline.iter().map(|step| step.partition.to_string()).collect();
        eprintln!("skipped offline partitions: {}", list_partitions(&names));
    }
    (plan, offline.is_empty())
}

fn broker(cluster: &ClusterDescription, id: BrokerId) -> anyhow::Result<&BrokerDescription> {
    cluster.brokers.iter().find(|broker| broker.id == id).with_context(|| format!("unknown broker {id}"))
}

/// Returns the total size in bytes of the replicas in a broker's directories.
fn size(dirs: &[LogDir]) -> u64 {
    let replicas = dirs.iter().flat_map(|dir| &dir.replicas);
    replicas.map(|replica| u64::try_from(replica.size_bytes).unwrap_or(0)).sum()
}

fn summarize(topics: &[Arc<Topic>]) -> (BTreeMap<BrokerId, Load>, UnhealthyPartitions) {
    let mut loads: BTreeMap<BrokerId, Load> = BTreeMap::new();
    let mut unhealthy = UnhealthyPartitions::default();
    for (topic, partition) in topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)))
    {
        let name = || format!("{}-{}", topic.name, partition.index);
        for replica in &partition.replicas {
            let load = loads.entry(*replica).or_default();
            load.replicas += 1;
            load.out_of_sync += usize::from(!partition.isr.contains(replica));
        }
        match partition.leader {
            None => unhealthy.offline.push(name()),
            Some(leader) => {
                loads.entry(leader).or_default().leaders += 1;
                if partition.replicas.first() != Some(&leader) {
                    unhealthy.not_preferred.push(name());
                }
            }
        }
        if partition.isr.len() < partition.replicas.len() {
            unhealthy.under_replicated.push(name());
        }
    }
    (loads, unhealthy)
}

fn print_status(
    cluster: &ClusterDescription,
    quorum: Option<&QuorumDescription>,
    loads: &BTreeMap<BrokerId, Load>,
    unhealthy: &UnhealthyPartitions,
    dirs: &BTreeMap<BrokerId, Vec<LogDir>>,
    moving: usize,
) -> std::io::Result<()> {
    let mut out = std::io::stdout();
    writeln!(out, "cluster {}", cluster.cluster_id)?;
    if let Some(quorum) = quorum {
        let leader = quorum.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
        let voters: Vec<BrokerId> = quorum.voters.iter().map(|voter| voter.id).collect();
        writeln!(out, "controller {leader} of {} (epoch {})", ids(&voters), quorum.leader_epoch)?;
    }
    writeln!(out)?;
    let mut table = table(&["BROKER", "ADDRESS", "RACK", "STATE", "LEADERS", "REPLICAS", "BEHIND", "SIZE"]);
    for broker in &cluster.brokers {
        let load = loads.get(&broker.id).copied().unwrap_or_default();
        table.add_row([
            broker.id.to_string(),
            ottla_client::Address::new(&broker.host, u16::try_from(broker.port).unwrap_or(0)).to_string(),
            broker.rack.clone().unwrap_or_default(),
            state(broker, dirs).to_owned(),
            load.leaders.to_string(),
            load.replicas.to_string(),
            load.out_of_sync.to_string(),
            dirs.get(&broker.id).map_or_else(|| "?".to_owned(), |dirs| bytes(size(dirs))),
        ]);
    }
    align_right(&mut table, &[0, 4, 5, 6, 7]);
    print_table(&table)?;
    writeln!(out)?;
    let known: Vec<BrokerId> = cluster.brokers.iter().map(|broker| broker.id).collect();
    let lost = loads.keys().filter(|id| !known.contains(id)).copied().collect::<Vec<_>>();
    if !lost.is_empty() {
        writeln!(out, "replicas on brokers that are down: {}", ids(&lost))?;
    }
    if let Some(quorum) = quorum {
        for (label, affected) in [("away", voters::unavailable(quorum)), ("lagging", voters::lagging(quorum))]
        {
            if !affected.is_empty() {
                writeln!(out, "voters {label}: {}; {}", ids(&affected), voters::fault_tolerance(quorum))?;
            }
        }
    }
    for (label, partitions) in [
        ("offline", &unhealthy.offline),
        ("under-replicated", &unhealthy.under_replicated),
        ("not led by the preferred replica", &unhealthy.not_preferred),
    ] {
        writeln!(out, "partitions {label}: {}", list_partitions(partitions))?;
    }
    if moving > 0 {
        writeln!(out, "partitions being reassigned: {moving}")?;
    }
    Ok(())
}

fn state(broker: &BrokerDescription, dirs: &BTreeMap<BrokerId, Vec<LogDir>>) -> &'static str {
    match dirs.get(&broker.id) {
        _ if broker.is_fenced => "fenced",
        Some(dirs) if cordon::is_cordoned(dirs) => "cordoned",
        _ => "up",
    }
}

/// Formats a count and at most [`LISTED_PARTITIONS_MAX`] names, as in `3 (a-0, a-1, b-0)`.
fn list_partitions(partitions: &[String]) -> String {
    if partitions.is_empty() {
        return "0".to_owned();
    }
    let shown = partitions[..partitions.len().min(LISTED_PARTITIONS_MAX)].join(", ");
    let more = if partitions.len() > LISTED_PARTITIONS_MAX { ", ..." } else { "" };
    format!("{} ({shown}{more})", partitions.len())
}

fn status_json(
    cluster: &ClusterDescription,
    quorum: Option<&QuorumDescription>,
    loads: &BTreeMap<BrokerId, Load>,
    unhealthy: &UnhealthyPartitions,
    dirs: &BTreeMap<BrokerId, Vec<LogDir>>,
    moving: usize,
) -> Value {
    let broker = |broker: &BrokerDescription| {
        let load = loads.get(&broker.id).copied().unwrap_or_default();
        json!({
            "id": broker.id.0,
            "host": broker.host,
            "port": broker.port,
            "rack": broker.rack,
            "state": state(broker, dirs),
            "leaders": load.leaders,
            "replicas": load.replicas,
            "replicas_behind": load.out_of_sync,
            "size_bytes": dirs.get(&broker.id).map(|dirs| size(dirs)),
        })
    };
    let brokers: Vec<Value> = cluster.brokers.iter().map(broker).collect();
    let quorum = quorum.map(|quorum| {
        json!({
            "leader": quorum.leader.map(|leader| leader.0),
            "epoch": quorum.leader_epoch.0,
            "high_watermark": quorum.high_watermark.0,
            "voters": quorum.voters.iter().map(|voter| voter.id.0).collect::<Vec<_>>(),
            "voters_unavailable": voters::unavailable(quorum).iter().map(|id| id.0).collect::<Vec<_>>(),
            "voters_lagging": voters::lagging(quorum).iter().map(|id| id.0).collect::<Vec<_>>(),
            "observers": quorum.observers.iter().map(|observer| observer.id.0).collect::<Vec<_>>(),
        })
    });
    json!({
        "cluster_id": cluster.cluster_id,
        "quorum": quorum,
        "brokers": brokers,
        "offline": unhealthy.offline,
        "under_replicated": unhealthy.under_replicated,
        "not_led_by_preferred": unhealthy.not_preferred,
        "moving": moving,
    })
}

fn move_json(step: &Move) -> Value {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect::<Vec<_>>();
    json!({
        "topic": &*step.partition.topic,
        "partition": step.partition.partition,
        "replicas": ids(&step.from),
        "target_replicas": ids(&step.to),
    })
}

fn ids(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_partition_lists_are_truncated() {
        let names: Vec<String> = (0..12).map(|index| format!("a-{index}")).collect();
        assert_eq!(list_partitions(&[]), "0");
        assert_eq!(list_partitions(&names[..2]), "2 (a-0, a-1)");
        assert!(list_partitions(&names).ends_with("a-9, ...)"));
    }
}
