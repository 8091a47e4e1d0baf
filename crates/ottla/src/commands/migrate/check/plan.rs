//! The steps of the move, without I/O.

use serde::Serialize;

/// The position of a cluster in its migration to Ottla.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Neither a configuration nor a node has revealed the kind of cluster.
    Unknown,
    /// Kafka with ZooKeeper is running.
    ZooKeeperRunning,
    /// Kafka with ZooKeeper has stopped, and no node has taken it over.
    ZooKeeperStopped,
    /// Another node has begun the takeover, and this one has not completed it.
    TakingOver,
    /// `ottla migrate rollback` has run on some nodes.
    RollingBack,
    /// The takeover is complete, and can be rolled back.
    TakenOver,
    /// Some or all nodes of a KRaft cluster run Kafka.
    Kraft,
    /// All nodes run Ottla.
    Done,
}

impl Stage {
    /// Returns `true` if the metadata is in ZooKeeper, or is moving from or to it.
    pub fn has_zookeeper(self) -> bool {
        matches!(self, Self::ZooKeeperRunning | Self::ZooKeeperStopped | Self::TakingOver | Self::RollingBack)
    }

    /// Returns `true` if nothing is left to move.
    pub fn is_complete(self) -> bool {
        matches!(self, Self::TakenOver | Self::Done)
    }

    /// Returns the text for the report.
    pub fn description(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::ZooKeeperRunning => "Kafka with ZooKeeper",
            Self::ZooKeeperStopped => "Kafka with ZooKeeper, stopped",
            Self::TakingOver => "the takeover from ZooKeeper has begun",
            Self::RollingBack => "the rollback to ZooKeeper has begun",
            Self::TakenOver => "taken over from ZooKeeper",
            Self::Kraft => "Kafka with KRaft",
            Self::Done => "every node runs Ottla",
        }
    }
}

/// The options that describe a node, with a space before each.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    /// Those of `ottla serve`.
    pub serve: String,
    /// Those of them that `ottla migrate rollback` takes.
    pub rollback: String,
}

/// The facts from which the plan follows.
#[derive(Clone, Debug)]
pub struct Situation {
    /// The position of the cluster.
    pub stage: Stage,
    /// The options of the local node, if it was checked.
    pub node_options: Option<NodeOptions>,
    /// The options with which a command reaches the cluster, with a space before each.
    pub connection_options: String,
    /// Whether the report has a blocker.
    pub has_blockers: bool,
    /// Whether there are nodes whose machine was not checked.
    pub has_other_nodes: bool,
    /// Whether a roll makes something unavailable.
    pub has_downtime: bool,
    /// Whether `ottla migrate finalize` would raise a feature level of the running cluster.
    pub has_old_levels: bool,
}

/// One step of the plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The instruction, as full sentences.
    pub action: &'static str,
    /// The command line, if the step has one.
    pub command: Option<String>,
}

/// Returns the remaining steps, in their order.
pub fn steps(situation: &Situation) -> Vec<Step> {
    let Situation { stage, connection_options: cluster, .. } = situation;
    let own = situation.node_options.as_ref();
    let example = " --config server.properties";
    let node = own.map_or(example, |options| &options.serve);

    let mut steps = Vec::new();
    let mut add = |action, command: &str| {
        steps.push(Step { action, command: (!command.is_empty()).then(|| command.to_owned()) });
    };

    if situation.has_blockers {
        add("Remove the blockers, and repeat this check.", "");
    }
    if situation.has_other_nodes
        && matches!(stage, Stage::ZooKeeperRunning | Stage::ZooKeeperStopped | Stage::Kraft)
    {
        let action = "Run the check on every node, as Kafka's user and with Kafka's environment.";
        add(action, &format!("ottla migrate check{node}"));
    }
    if *stage == Stage::ZooKeeperRunning {
        add(
            "Stop Kafka on all brokers, and keep it from restarting. Leave ZooKeeper running.",
            "kafka-server-stop.sh",
        );
    }

    let serve = format!("ottla serve{node}");
    let status = format!("ottla migrate status{cluster}");
    let rollback = format!("ottla migrate rollback{}", own.map_or(example, |options| &options.rollback));
    let finalize = format!("ottla migrate finalize{cluster}");
    let raise = "Raise the feature levels. Older releases of Kafka can then no longer return.";

    match stage {
        Stage::Done if situation.has_old_levels => {
            add(raise, &finalize);
            return steps;
        }
        Stage::Unknown | Stage::Done => return steps,
        Stage::ZooKeeperRunning | Stage::ZooKeeperStopped => {
            add("Start Ottla on all brokers, in any order.", &serve)
        }
        Stage::TakingOver => {
            add("Start Ottla on this broker, and on all others that do not run it yet.", &serve)
        }
        Stage::TakenOver => {}
        Stage::RollingBack => {
            add("Complete the rollback on every node. Then start Kafka, or repeat this check.", &rollback);
            return steps;
        }
        Stage::Kraft => {
            let downtime = if situation.has_downtime { " --accept-downtime" } else { "" };
            let roll = |to| format!("ottla migrate roll --to {to}{downtime}{cluster}");
            add("Replace one node at a time. The command prompts for each stop and start.", &roll("ottla"));
            add("When it prompts for a start, run Ottla on that node, with Kafka's file.", &serve);
            add("Confirm that every node runs Ottla.", &status);
            add(
                "Only to go back: roll in the other direction, before any feature level is raised.",
                &roll("kafka"),
            );
            add(raise, &finalize);
            return steps;
        }
    }

    // Only the stages of a takeover from ZooKeeper get here.
    add("Confirm that every node runs Ottla, and test the applications.", &status);
    add("Only to go back: stop all nodes, run this on each, and start Kafka.", &rollback);
    add("Give up the way back. ZooKeeper can then be retired.", &finalize);
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(stage: Stage, has_others: bool) -> String {
        let steps = steps(&Situation {
            stage,
            node_options: Some(NodeOptions { serve: " --config f".into(), rollback: " -c f".into() }),
            connection_options: " -b h:1".into(),
            has_blockers: false,
            has_other_nodes: has_others,
            has_downtime: !has_others,
            has_old_levels: false,
        });
        let commands: Vec<_> = steps.into_iter().filter_map(|step| step.command).collect();
        commands.join("; ").replace("ottla migrate ", "")
    }

    #[test]
    fn plan_omits_the_steps_that_are_done() {
        let end = "status -b h:1; rollback -c f; finalize -b h:1";
        let start = format!("ottla serve --config f; {end}");
        let all = format!("check --config f; kafka-server-stop.sh; {start}");
        assert_eq!(commands(Stage::ZooKeeperRunning, true), all);
        assert_eq!(commands(Stage::ZooKeeperStopped, false), start);
        assert_eq!(commands(Stage::TakingOver, true), start);
        assert_eq!(commands(Stage::TakenOver, true), end);
        assert_eq!(commands(Stage::RollingBack, true), "rollback -c f");
        assert!(commands(Stage::Kraft, true).ends_with("roll --to kafka -b h:1; finalize -b h:1"));
        assert_eq!(commands(Stage::Done, true), "");
    }

    #[test]
    fn roll_accepts_downtime_only_if_there_is_some() {
        assert!(commands(Stage::Kraft, false).starts_with("roll --to ottla --accept-downtime -b h:1; "));
        assert!(commands(Stage::Kraft, true).starts_with("check --config f; roll --to ottla -b h:1; "));
    }
}
