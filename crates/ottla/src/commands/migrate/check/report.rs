//! The report of `ottla migrate check`, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use ottla_config::problem::Problem;
use ottla_migration::import::Summary;
use ottla_operations::migrate::level_name;
use ottla_reports::format::counted;
use serde::Serialize;

use super::plan::Step;
use crate::commands::output::table;

/// The result of the check. No field contains a secret.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The conclusion.
    pub verdict: Verdict,
    /// `zookeeper` or `kraft`, if known.
    pub kind: Option<&'static str>,
    /// The cluster id, if known.
    pub cluster_id: Option<String>,
    /// A description of the progress of the move.
    pub state: &'static str,
    /// `zookeeper.connect`.
    pub zookeeper: Option<String>,
    /// `static` or `dynamic`, for a KRaft cluster.
    pub quorum: Option<&'static str>,
    /// The finalized feature levels, by name.
    pub features: BTreeMap<String, i16>,
    /// The id of the node whose configuration and directories were checked.
    pub local_node: Option<i32>,
    /// The controller listener that a takeover adds to that node.
    pub added_controller_listener: Option<String>,
    /// The nodes.
    pub nodes: Vec<NodeRow>,
    /// The objects that a takeover would import.
    pub import: Option<Summary>,
    /// The problems that make the move unsafe.
    pub blockers: Vec<Problem>,
    /// The differences after the move, and the downtime during it.
    pub warnings: Vec<Problem>,
    /// The facts that apply to every move.
    pub notes: Vec<&'static str>,
    /// The parts that this run has no access to.
    pub not_checked: Vec<String>,
    /// The remaining steps.
    pub plan: Vec<Step>,
}

/// The conclusion of a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The local node and the whole cluster have no blocker.
    Safe,
    /// There is no blocker, but the local node or the configs of another were not available.
    Partial,
    /// There is a blocker, or a check has failed.
    #[default]
    Unsafe,
}

/// One node of a report.
#[derive(Debug, Serialize)]
pub struct NodeRow {
    /// The node's `node.id`.
    pub id: i32,
    /// The node's roles, separated by commas as in `process.roles`.
    pub roles: &'static str,
    /// `up`, `down`, `fenced` or `unreachable`.
    pub state: &'static str,
    /// The address of the broker listener, or else of the controller listener.
    pub address: Option<String>,
    /// `kafka` or `ottla`.
    pub program: Option<&'static str>,
    /// The version of the program.
    pub version: Option<String>,
    /// Whether `version` follows from the supported APIs and features. Kafka does not report its version.
    pub is_version_inferred: bool,
    /// `inter.broker.protocol.version` of a broker with ZooKeeper.
    pub inter_broker_protocol_version: Option<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_cluster(f)?;
        self.write_nodes(f)?;
        write_list(f, "To import", self.import.iter().flat_map(import_lines))?;
        write_problems(f, "Blockers", &self.blockers)?;
        write_problems(f, "Warnings", &self.warnings)?;
        write_list(f, "Notes", &self.notes)?;
        write_list(f, "Not checked", &self.not_checked)?;

        let steps = self.plan.iter().zip(1..).map(|(Step { action, command }, number)| {
            let command = command.as_ref().map(|command| format!("\n       {command}"));
            format!("{number}. {action}{}", command.unwrap_or_default())
        });
        write_list(f, "Plan", steps)?;

        let warnings = counted(self.warnings.len(), "warning");
        match self.verdict {
            Verdict::Safe => writeln!(f, "\nThe move is safe: no blockers, {warnings}."),
            Verdict::Partial => writeln!(f, "\nThe check is partial: no blockers so far, {warnings}."),
            Verdict::Unsafe => {
                writeln!(f, "\nThe move is unsafe: {}, {warnings}.", counted(self.blockers.len(), "blocker"))
            }
        }
    }
}

impl Report {
    fn write_cluster(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let levels = self.features.iter().map(|(name, level)| format!("{name}={}", level_name(name, *level)));
        let local = self.local_node.map(|id| match &self.added_controller_listener {
            Some(address) => format!("{id}, which gets a controller listener at {address}"),
            None => id.to_string(),
        });

        let fields = [
            ("Cluster", self.cluster_id.clone()),
            ("State", Some(self.state.to_owned())),
            ("ZooKeeper", self.zookeeper.clone()),
            ("Quorum", self.quorum.map(str::to_owned)),
            ("Features", Some(levels.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())),
            ("This node", local),
        ];

        let mut fields = fields.into_iter().filter_map(|(name, value)| Some((format!("{name}:"), value?)));
        fields.try_for_each(|(name, value)| writeln!(f, "{name:11}{value}"))
    }

    fn write_nodes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes.is_empty() {
            return Ok(());
        }

        let has_protocol = self.nodes.iter().any(|node| node.inter_broker_protocol_version.is_some());
        let header = ["NODE", "ROLES", "STATE", "ADDRESS", "PROGRAM", "INTER-BROKER PROTOCOL"];
        let column_count = header.len() - usize::from(!has_protocol);
        let mut table = table(&header[..column_count]);

        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        for node in &self.nodes {
            let program = node.program.map(|name| {
                let name = if name == "ottla" { "Ottla" } else { "Apache Kafka" };
                let note = if node.is_version_inferred { " (inferred)" } else { "" };
                node.version
                    .as_ref()
                    .map_or_else(|| name.to_owned(), |version| format!("{name} {version}{note}"))
            });
            let id = node.id.to_string();
            let roles = node.roles.to_owned();
            let state = node.state.to_owned();
            let address = node.address.clone();
            let protocol = node.inter_broker_protocol_version.clone();
            table.add_row(
                &[id, roles, state, or_dash(address), or_dash(program), or_dash(protocol)][..column_count],
            );
        }

        writeln!(f)?;
        table.lines().try_for_each(|line| writeln!(f, "{line}"))
    }
}

fn import_lines(summary: &Summary) -> [String; 3] {
    let list = |counts: &[(usize, &str)]| {
        counts.iter().map(|(count, noun)| counted(count, noun)).collect::<Vec<_>>().join(", ")
    };
    [
        list(&[
            (summary.topic_count, "topic"),
            (summary.partition_count, "partition"),
            (summary.topic_config_count, "topic config"),
            (summary.broker_config_count, "dynamic broker config"),
        ]),
        list(&[
            (summary.acl_count, "ACL"),
            (summary.scram_user_count, "SCRAM user"),
            (summary.quota_count, "quota"),
            (summary.delegation_token_count, "delegation token"),
        ]),
        format!("the next producer id, {}", summary.next_producer_id),
    ]
}

fn write_problems(f: &mut fmt::Formatter<'_>, title: &str, problems: &[Problem]) -> fmt::Result {
    let entry = |problem: &Problem| {
        format!("* {}\n    {}", problem.subject, problem.reason.replace("\n  ", "\n    "))
    };
    write_list(f, title, problems.iter().map(entry))
}

fn write_list(
    f: &mut fmt::Formatter<'_>,
    title: &str,
    items: impl IntoIterator<Item = impl fmt::Display>,
) -> fmt::Result {
    for (index, item) in items.into_iter().enumerate() {
        if index == 0 {
            writeln!(f, "\n{title}:")?;
        }
        writeln!(f, "  {item}")?;
    }
    Ok(())
}
