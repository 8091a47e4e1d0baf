//! The conclusions from everything that the check has collected, without I/O.

use std::collections::BTreeSet;

use ottla_config::problem::Problem;
use ottla_metadata::image::ZOOKEEPER_ROLLBACK_ENABLE;
use ottla_migration::import::Summary;
use ottla_operations::migrate::program::Program;
use ottla_operations::migrate::survey::{Node, Survey};
use ottla_protocol::passwords::hide_passwords;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::counted;
use ottla_server::preflight::{Inspection, LocalNode, Progress, ZooKeeperState};

use super::inventory::Inventory;
use super::plan::{self, NodeOptions, Situation, Stage};
use super::report::{NodeRow, Report, Verdict};
use super::settings::{self, Known};
use super::{abbreviated, health, identity};
use crate::commands::migrate::finalize::raises_levels;

const OLD_CLIENTS: &str = "Clients older than Kafka 2.1 cannot connect to Ottla, as with Kafka 4 (KIP-896).";
const ZOOKEEPER_TOOLS: &str = "Tools that read ZooKeeper will see the state at the takeover, and no brokers.";
const PAUSE: &str = "The cluster is unavailable from the stop of Kafka until Ottla has started.";

/// Everything that the check has collected.
pub struct Facts {
    /// The local node, if the options describe one.
    pub local: Option<Inspection>,
    /// The running cluster or the reason that it is unreachable, or `None` if no connection was attempted.
    pub live: Option<Result<LiveCluster, String>>,
    /// The options that describe the local node.
    pub node_options: NodeOptions,
    /// The options that reach the cluster, with a space before each.
    pub connection_options: String,
}

/// A cluster as its APIs show it.
pub struct LiveCluster {
    /// The cluster id.
    pub cluster_id: Option<String>,
    /// The nodes and the partitions.
    pub survey: Survey,
    /// The configs.
    pub inventory: Inventory,
    /// The warnings about the contents of `_schemas`.
    pub schema_warnings: Vec<Problem>,
    /// Whether the connection needed TLS or a login.
    pub is_secured: bool,
}

/// The parts of the cluster that the check could not examine.
#[derive(Default)]
struct Gaps {
    /// One sentence for each part.
    not_checked: Vec<String>,
    /// `true` if more is missing than the machines of the other nodes, which no single run can examine.
    is_partial: bool,
}

/// Returns the report.
pub fn assess(facts: &Facts) -> Report {
    let node = facts.node();
    let zookeeper = facts.zookeeper();
    let live = facts.cluster();
    let stage = facts.stage();

    let downtime = match live {
        Some(live) if stage == Stage::Kraft => health::downtime(&live.survey, &live.inventory),
        _ => Vec::new(),
    };
    let has_downtime = !downtime.is_empty();

    // The set sorts the problems and removes duplicates. A reason may quote a config, and so a password.
    let mut problems = BTreeSet::new();
    for problem in facts.problems(stage).into_iter().chain(downtime) {
        problems.insert(Problem { reason: hide_passwords(&problem.reason).into_owned(), ..problem });
    }
    let (blockers, warnings): (Vec<_>, Vec<_>) = problems.into_iter().partition(Problem::is_blocker);

    let nodes = facts.node_rows();
    let others: Vec<_> =
        nodes.iter().map(|row| row.id).filter(|id| node.is_none_or(|local| local.id.0 != *id)).collect();
    let Gaps { not_checked, is_partial } =
        if stage.is_complete() { Gaps::default() } else { facts.gaps(&others) };

    let has_zookeeper = stage.has_zookeeper();
    let reported_connect = || {
        live?
            .inventory
            .nodes
            .values()
            .find_map(|configs| configs.value("zookeeper.connect"))
            .map(str::to_owned)
    };
    let connect = if has_zookeeper {
        zookeeper.map(|state| state.connect.clone()).or_else(reported_connect)
    } else {
        None
    };
    let is_dynamic =
        |live: &LiveCluster| live.survey.features.get("kraft.version").is_some_and(|level| *level > 0);

    // The plan must not start Ottla with a file that is not of this cluster.
    let is_member = node.is_some_and(|node| live.is_none_or(|live| identity::mismatch(node, live).is_none()));
    let quorum = live.filter(|live| !live.survey.is_zookeeper_mode);

    Report {
        verdict: match (blockers.is_empty(), is_partial) {
            (false, _) => Verdict::Unsafe,
            (true, true) => Verdict::Partial,
            (true, false) => Verdict::Safe,
        },
        kind: (stage != Stage::Unknown).then_some(if has_zookeeper { "zookeeper" } else { "kraft" }),
        cluster_id: live.and_then(|live| live.cluster_id.clone()).or_else(|| node?.cluster_id.clone()),
        state: stage.description(),
        zookeeper: connect,
        quorum: quorum.map(|live| if is_dynamic(live) { "dynamic" } else { "static" }),
        features: quorum.map(|live| live.survey.features.clone()).unwrap_or_default(),
        local_node: node.map(|node| node.id.0),
        added_controller_listener: zookeeper
            .filter(|state| state.progress != Progress::Complete)
            .and_then(|state| Some(state.controller.as_ref()?.to_string())),
        nodes,
        import: facts.summary().cloned(),
        notes: match stage {
            Stage::ZooKeeperRunning | Stage::ZooKeeperStopped => vec![PAUSE, OLD_CLIENTS, ZOOKEEPER_TOOLS],
            Stage::Kraft => vec![OLD_CLIENTS],
            _ => Vec::new(),
        },
        not_checked,
        plan: plan::steps(&Situation {
            stage,
            node_options: is_member.then(|| facts.node_options.clone()),
            connection_options: facts.connection_options.clone(),
            has_blockers: !blockers.is_empty(),
            has_other_nodes: !others.is_empty() || live.is_none() && facts.summary().is_none(),
            has_downtime,
            has_old_levels: live.is_some_and(|live| raises_levels(&live.survey.features)),
        }),
        blockers,
        warnings,
    }
}

impl Facts {
    fn node(&self) -> Option<&LocalNode> {
        self.local.as_ref()?.node.as_ref()
    }

    fn zookeeper(&self) -> Option<&ZooKeeperState> {
        self.node()?.zookeeper.as_ref()
    }

    fn summary(&self) -> Option<&Summary> {
        self.zookeeper()?.summary.as_ref()
    }

    fn cluster(&self) -> Option<&LiveCluster> {
        self.live.as_ref()?.as_ref().ok()
    }

    /// Returns the stage. A state in ZooKeeper from before the end of a takeover, or from a rollback, takes
    /// precedence over what the running cluster shows.
    fn stage(&self) -> Stage {
        match (self.zookeeper().map(|state| (state.progress, state.kafka_brokers.is_empty())), self.cluster())
        {
            (Some((Progress::Unclaimed, true)), _) => Stage::ZooKeeperStopped,
            (Some((Progress::Unclaimed, false)), _) | (Some((Progress::Unknown, _)), None) => {
                Stage::ZooKeeperRunning
            }
            (Some((Progress::Claimed, _)), _) => Stage::TakingOver,
            (Some((Progress::RollingBack, _)), _) => Stage::RollingBack,
            (Some((Progress::Complete, _)), None) => Stage::TakenOver,
            (_, Some(LiveCluster { survey, inventory, .. })) => {
                let mut defaults = inventory.nodes.values().map(|configs| &configs.cluster_default);
                let is_ottla = |node: &Node| node.program.as_ref().is_some_and(Program::is_ottla);
                match survey.nodes.values().all(is_ottla) {
                    _ if survey.is_zookeeper_mode => Stage::ZooKeeperRunning,
                    _ if defaults.any(|configs| configs.contains_key(ZOOKEEPER_ROLLBACK_ENABLE)) => {
                        Stage::TakenOver
                    }
                    true => Stage::Done,
                    false => Stage::Kraft,
                }
            }
            (None, None) if self.node().is_some() => Stage::Kraft,
            (None, None) => Stage::Unknown,
        }
    }

    fn problems(&self, stage: Stage) -> Vec<Problem> {
        let mut problems = self.local.as_ref().map(|local| local.problems.clone()).unwrap_or_default();
        match &self.live {
            Some(Ok(live @ LiveCluster { survey, inventory, .. })) => {
                let file = self.node().map(|node| (node.id, &node.static_config));
                let known = Known { file, has_znodes: self.summary().is_some() };
                problems.extend(settings::problems(survey, inventory, known));
                problems.extend(live.schema_warnings.iter().cloned());
                problems
                    .extend(health::blockers(survey).into_iter().chain(inventory.failures.iter().cloned()));

                // The import reports the reassignments in ZooKeeper.
                if !known.has_znodes && !stage.is_complete() {
                    problems.extend(health::reassignments(inventory));
                }

                if let Some(node) = self.node() {
                    match identity::mismatch(node, live) {
                        Some(blocker) => problems.push(blocker),
                        None => problems.extend(identity::changed_addresses(node, survey)),
                    }
                }
            }
            Some(Err(error)) => {
                problems.push(Problem::blocker("cluster", format!("cannot be checked: {error}")))
            }
            None => problems.extend(self.summary().into_iter().flat_map(shrunk_isrs)),
        }
        problems
    }

    fn node_rows(&self) -> Vec<NodeRow> {
        let Some(LiveCluster { survey, inventory, .. }) = self.cluster() else {
            // Only a stopped cluster is listed from ZooKeeper, and not one to which the connection has
            // failed.
            let stopped = self.summary().filter(|_| self.live.is_none()).into_iter();
            let ids = stopped.flat_map(|summary| summary.brokers.keys());
            return ids
                .map(|&id| node_row(&Node { is_broker: true, ..Node::new(BrokerId(id)) }, None))
                .collect();
        };

        let row = |node: &Node| {
            let configs = inventory.nodes.get(&node.id).filter(|_| survey.is_zookeeper_mode);
            node_row(node, configs.and_then(|configs| configs.value("inter.broker.protocol.version")))
        };
        survey.nodes.values().map(row).collect()
    }

    /// Returns what was not checked. `others` are the ids of all nodes except the local one.
    fn gaps(&self, others: &[i32]) -> Gaps {
        let mut gaps = Vec::new();
        let live = self.cluster();
        let is_stopped = self.live.is_none() && self.summary().is_some();

        if live.is_none() && !is_stopped {
            gaps.push(
                "The other nodes, the partitions and the dynamic configs: no broker was reached.".to_owned(),
            );
        }
        if live.is_some_and(|live| live.survey.is_zookeeper_mode) && self.summary().is_none() {
            gaps.push("The znodes, and so the import of ACLs, users, quotas and passwords.".to_owned());
        }

        let has_configs = |id: i32| live.is_some_and(|live| live.inventory.nodes.contains_key(&BrokerId(id)));
        let unread: Vec<_> = others.iter().filter(|id| !has_configs(**id)).collect();
        if !unread.is_empty() {
            gaps.push(format!("The static configs of {}.", nodes(&unread)));
        }

        let is_partial = !gaps.is_empty() || self.node().is_none();

        if !others.is_empty() {
            let parts = "directories, key stores, JAAS files, config providers, Java agents and free ports";
            gaps.push(format!("The {parts} of {}.", nodes(others)));
        }
        Gaps { not_checked: gaps, is_partial }
    }
}

/// Returns the warnings about a stopped cluster whose brokers stopped one after the other.
fn shrunk_isrs(summary: &Summary) -> impl Iterator<Item = Problem> {
    summary.brokers.iter().filter(|(_, broker)| broker.only_in_sync_count > 0).map(|(id, broker)| {
        let partitions = counted(broker.only_in_sync_count, "partition");
        let reason =
            format!("it is the only in-sync replica of {partitions}, which are offline until it starts");
        Problem::warning(format!("node {id}"), reason)
    })
}

fn node_row(node: &Node, protocol_version: Option<&str>) -> NodeRow {
    NodeRow {
        id: node.id.0,
        roles: node.roles(),
        state: node.state(),
        address: node.address.as_ref().or(node.controller_address.as_ref()).map(ToString::to_string),
        program: node.program.as_ref().map(Program::name),
        version: node.program.as_ref().and_then(Program::version),
        is_version_inferred: matches!(node.program, Some(Program::Kafka(Some(_)))),
        inter_broker_protocol_version: protocol_version.map(str::to_owned),
    }
}

fn nodes(ids: &[impl std::fmt::Display]) -> String {
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, abbreviated(ids))
}

#[cfg(test)]
mod tests {
    use ottla_client::Address;
    use ottla_metadata::config::StaticConfig;
    use ottla_operations::migrate::survey::example::{cluster, finalized};

    use super::super::inventory::NodeConfigs;
    use super::*;

    /// Returns the facts on node 1 of a healthy cluster. `stored_id` is `None` for a check without a file.
    fn facts(programs: &str, stored_id: Option<&str>) -> Facts {
        let survey = cluster(programs);
        let nodes = survey.nodes.keys().map(|id| (*id, NodeConfigs::default())).collect();
        let inventory = Inventory { nodes, ..Inventory::default() };
        let node = |id: &str| LocalNode {
            id: BrokerId(1),
            cluster_id: Some(id.to_owned()),
            static_config: StaticConfig::default(),
            advertised: vec![Address::new("node-1", 9092)],
            inter_broker: None,
            broker_connection: None,
            controller_connection: None,
            zookeeper: None,
        };
        Facts {
            local: stored_id.map(|id| Inspection { problems: Vec::new(), node: Some(node(id)) }),
            live: Some(Ok(LiveCluster {
                cluster_id: Some("ours".into()),
                survey,
                inventory,
                schema_warnings: Vec::new(),
                is_secured: false,
            })),
            node_options: NodeOptions::default(),
            connection_options: String::new(),
        }
    }

    #[test]
    fn move_is_safe_only_with_the_local_node_and_all_configs() {
        assert_eq!(assess(&facts("kko", Some("ours"))).verdict, Verdict::Safe);
        assert_eq!(assess(&facts("kko", None)).verdict, Verdict::Partial);
        assert_eq!(assess(&facts("kko", Some("theirs"))).verdict, Verdict::Unsafe);

        let mut facts = facts("kkk", Some("ours"));
        facts.live.as_mut().unwrap().as_mut().unwrap().inventory.nodes.remove(&BrokerId(3));
        let report = assess(&facts);
        assert_eq!(
            (report.verdict, &*report.not_checked[0]),
            (Verdict::Partial, "The static configs of node 3.")
        );
        facts.live = Some(Err("connection refused".into()));
        assert_eq!(assess(&facts).verdict, Verdict::Unsafe);
    }

    fn local(facts: &mut Facts) -> &mut LocalNode {
        facts.local.as_mut().unwrap().node.as_mut().unwrap()
    }

    fn zookeeper(cluster_id: &str, registered: &[Address]) -> Option<ZooKeeperState> {
        Some(ZooKeeperState {
            connect: "zk:2181".into(),
            controller: None,
            progress: Progress::Unclaimed,
            kafka_brokers: vec![Address::new("node-1", 9092)],
            registered: registered.to_vec(),
            cluster_id: Some(cluster_id.into()),
            summary: None,
        })
    }

    #[test]
    fn file_of_another_node_or_cluster_is_a_blocker_and_is_not_in_the_plan() {
        for (id, ensemble, is_member) in
            [(1, Some("ours"), true), (1, Some("theirs"), false), (7, Some("ours"), false), (7, None, false)]
        {
            let mut facts = facts("kkk", Some("ours"));
            facts.node_options.serve = " --config given".into();
            let node = local(&mut facts);
            node.id = BrokerId(id);
            node.cluster_id = None;
            node.zookeeper = ensemble.and_then(|id| zookeeper(id, &[]));
            let report = assess(&facts);
            let is_planned = report.to_string().contains("--config given");
            assert_eq!((report.blockers.is_empty(), is_planned), (is_member, is_member), "{report}");
        }
    }

    #[test]
    fn registered_address_that_ottla_would_not_advertise_is_a_warning() {
        let warnings = |programs, host: &str, registered: &[Address]| {
            let mut facts = facts(programs, Some("ours"));
            let node = local(&mut facts);
            node.advertised = vec![Address::new(host, 9092)];
            node.zookeeper = zookeeper("ours", registered);
            assess(&facts).warnings.into_iter().map(|it| it.reason).collect::<Vec<_>>()
        };
        assert!(warnings("kkk", "NODE-1", &[]).is_empty() && warnings("okk", "other", &[]).is_empty());
        let found = warnings("kkk", "other", &[Address::new("node-1", 9092)]);
        let expected = "Kafka has registered node-1:9092, but Ottla would advertise other:9092";
        assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
        assert!(warnings("kkk", "node-1", &[Address::new("outside", 9094)])[0].contains("outside:9094"));
    }

    #[test]
    fn cluster_of_ottla_has_no_plan_once_it_is_finalized() {
        let mut facts = facts("ooo", None);
        assert_eq!(assess(&facts).plan[0].command.as_deref(), Some("ottla migrate finalize"));
        facts.live.as_mut().unwrap().as_mut().unwrap().survey = finalized();
        let report = assess(&facts);
        assert_eq!((report.verdict, report.plan, report.not_checked), (Verdict::Safe, vec![], vec![]));
    }
}
