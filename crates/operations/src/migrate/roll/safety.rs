//! The conditions that a roll waits for, and the signs of trouble that end it. Pure functions.
//!
//! A node is stopped only if the rule of `ottla health --safe-to-stop` allows it, and if all other replicas
//! are in sync, which also waits for reassignments.

use std::collections::BTreeSet;

use ottla_client::TopicPartition;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::list_partitions;
use ottla_reports::health::{Downtime, stop_reasons};

use super::limits::Limits;
use super::plan::Plan;
use crate::migrate::survey::{Node, Survey};

/// The state of the cluster that a roll must not make worse.
#[derive(Clone, Debug, Default)]
pub struct Baseline {
    /// The nodes that were down at the start, and are no part of the roll.
    excused: BTreeSet<BrokerId>,
    /// The nodes that have been up, and must stay up.
    watched: BTreeSet<BrokerId>,
    /// The partitions that have not had a leader since the start.
    offline: BTreeSet<TopicPartition>,
}

/// A sign of trouble.
#[derive(Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The description for the operator, such as "node 2 has gone down".
    pub message: String,
    /// `false` if a slow response or a leader election can cause the same sign for a moment.
    pub is_certain: bool,
}

impl Baseline {
    /// Returns the baseline of a roll that starts from `survey`.
    pub fn new(plan: &Plan, survey: &Survey) -> Self {
        let excused =
            survey.ids(|node| !node.is_running() && !plan.includes(node.id)).into_iter().collect_set();
        let offline = survey.partitions.iter().filter(|(_, state)| state.leaders.is_empty());
        let offline = offline.map(|(partition, _)| partition.clone()).collect_set();
        Self { excused, watched: survey.ids(Node::is_up).into_iter().collect_set(), offline }
    }

    /// Records that the node `id` is stopped on purpose. Its absence then is no sign of trouble, and
    /// neither are the partitions that go offline because it has their only replica.
    pub fn release(&mut self, id: BrokerId, survey: &Survey) {
        self.watched.remove(&id);
        let own = survey.partitions.iter().filter(|(_, state)| state.replicas == [id]);
        self.offline.extend(own.map(|(partition, _)| partition.clone()));
    }

    /// Returns the first sign of trouble in `survey`. Nodes and partitions that have recovered join the
    /// baseline, so that their next failure counts too.
    pub fn watch(&mut self, survey: &Survey) -> Option<Trouble> {
        self.watched.extend(survey.ids(Node::is_ready));
        self.offline.retain(|partition| {
            survey.partitions.get(partition).is_none_or(|state| state.leaders.is_empty())
        });

        let failed = survey.nodes.values().filter(|node| self.watched.contains(&node.id) && !node.is_up());
        // Without an active controller, nothing is known about a controller that cannot be reached.
        let failed = failed.filter(|node| node.was_reachable || survey.active_controller.is_some());

        // Prefer a node that refuses connections, because that sign is certain.
        if let Some(node) = failed.max_by_key(|node| node.is_refused) {
            let reason = node.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            let message = format!("node {} has gone down{reason}", node.id);
            return Some(Trouble { message, is_certain: node.is_refused && node.was_reachable });
        }

        let offline = survey.partitions.iter().filter(|(_, state)| state.leaders.is_empty());
        let new = offline.filter(|(partition, _)| !self.offline.contains(partition));
        let new: Vec<String> = new.map(|(partition, _)| partition.to_string()).collect();
        let message = format!("partitions have gone offline: {}", list_partitions(&new));
        if new.is_empty() { None } else { Some(Trouble { message, is_certain: false }) }
    }

    /// Returns the first reason that the cluster is not fully in sync, apart from the node `except`.
    pub fn lag(&self, survey: &Survey, except: Option<BrokerId>) -> Option<String> {
        if let Some(error) = &survey.quorum_error {
            return Some(format!("there is no active controller: {error}"));
        }

        let counts = |id: &BrokerId| Some(*id) != except && !self.excused.contains(id);
        if let Some(node) = survey.nodes.values().find(|node| counts(&node.id) && !node.is_ready()) {
            let state = if node.is_up() { "behind the metadata log" } else { node.state() };
            return Some(format!("node {} is {state}", node.id));
        }

        let lagging = survey
            .partitions
            .iter()
            .filter(|(_, state)| state.replicas.iter().any(|id| counts(id) && !state.isr.contains(id)));
        let lagging: Vec<String> = lagging.map(|(partition, _)| partition.to_string()).collect();
        if lagging.is_empty() {
            return None;
        }
        Some(format!("partitions are not in sync: {}", list_partitions(&lagging)))
    }

    /// Returns the first reason not to stop the node `id`, or `None` if that is safe.
    pub fn obstacle(&self, plan: &Plan, survey: &Survey, limits: &Limits, id: BrokerId) -> Option<String> {
        if let Some(lag) = self.lag(survey, Some(id)) {
            return Some(lag);
        }

        let downtime = if plan.accepts_downtime { Downtime::Accepted } else { Downtime::Rejected };
        // The survey's ISRs may be outdated, and a replica that is catching up may be the only one that can
        // restore a partition. So the node counts as in sync everywhere.
        let mut assumed = survey.clone();
        for state in assumed.partitions.values_mut().filter(|state| state.replicas.contains(&id)) {
            if !state.isr.contains(&id) {
                state.isr.extend([id]);
            }
            if state.leaders.is_empty() {
                state.leaders.extend([id]);
            }
        }

        let reasons = stop_reasons(&assumed.snapshot(&|topic| limits.min_isr(topic)), id, downtime);
        let hidden = || Some(format!("topic {} cannot be described", limits.hidden_topics.first()?));
        reasons.into_iter().next().map(|reason| reason.message).or_else(hidden)
    }
}

/// Returns the reason to assume that `node` still runs, or `None` if it has stopped.
///
/// A closed listener is not enough. A node fetches the metadata log until it has closed its logs. And a
/// broker that was killed stays in the ISRs until it is fenced, so its successor would seem to be in sync at
/// once.
pub fn sign_of_running(survey: &Survey, node: &Node) -> Option<String> {
    match &node.program {
        Some(program) => Some(format!("{program} still responds")),
        None if node.is_fetching => Some("it has just fetched from the active controller".to_owned()),
        None if survey.active_controller.is_some() => {
            node.is_unfenced.then(|| "it is not fenced yet".to_owned())
        }

        // With fewer than three voters, the quorum has no leader without this one, so none can confirm the
        // stop.
        None if survey.ids(|node| node.is_voter).len() < 3 && node.is_voter => None,
        None => Some("there is no active controller to confirm it".to_owned()),
    }
}

/// Returns the partitions whose preferred replica is in sync and ready, but does not lead.
pub fn not_preferred(survey: &Survey) -> Vec<TopicPartition> {
    let can_lead = |id: &BrokerId| survey.nodes.get(id).is_some_and(Node::is_ready);
    let partitions = survey.partitions.iter().filter(|(_, state)| {
        let preferred = state.replicas.first().filter(|id| state.isr.contains(id) && can_lead(id));
        preferred.is_some_and(|preferred| state.leaders.iter().any(|leader| leader != preferred))
    });
    partitions.map(|(partition, _)| partition.clone()).collect()
}
