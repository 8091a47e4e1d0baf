//! The state of the controller quorum, and its rules.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::{QuorumDescription, QuorumReplica};
use ottla_protocol::types::BrokerId;
use serde::Serialize;

use crate::format::{ids, plural};
use crate::report::{Finding, Severity, Subject};

/// Time without a fetch after which a node is away. The leader holds a fetch for at most 500 ms.
///
/// Source: the default of Kafka's `controller.quorum.fetch.timeout.ms`.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum number of voters that tolerates one failure. Joining nodes become voters until it is reached.
pub const TARGET_VOTER_COUNT: usize = 3;
/// The remedy for voters that are away or lagging.
pub const VOTER_REMEDY: &str = "Start the node, or check its disk and network. If it is gone for good, run \
    `ottla cluster remove NODE`. If it has replicas, first start a replacement with \
    `ottla serve --join HOST:PORT`, and run `ottla cluster drain NODE`.";

/// The kind of the finding for a quorum without a leader.
pub(crate) const NO_CONTROLLER: &str = "no_controller";

/// The controller quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// The voters, or none if they are unknown.
    pub voters: Vec<BrokerId>,
    /// The leader's report.
    pub status: QuorumStatus,
}

/// The report of the quorum's leader. No other node knows which voters keep up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QuorumStatus {
    /// No report was requested, or the cluster uses ZooKeeper.
    #[default]
    NotChecked,
    /// The state of each voter and observer.
    Described(BTreeMap<BrokerId, ReplicaState>),
    /// No leader can be reached, for this reason.
    NoLeader(String),
    /// The user may not describe the quorum. The text is the error.
    Denied(String),
    /// The request has failed with another error.
    Failed(String),
}

/// The state of a replica of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// It fetches, and has the whole log, or had it within the fetch timeout.
    Up,
    /// It fetches, but is behind.
    Lagging,
    /// It has not fetched within the fetch timeout. A frozen broker is away long before it is fenced.
    Away,
}

impl ReplicaState {
    /// Returns the state of a voter or an observer of `quorum`, with the default [`FETCH_TIMEOUT`].
    #[must_use]
    pub fn of(quorum: &QuorumDescription, replica: &QuorumReplica) -> Self {
        Self::with_timeout(quorum, replica, FETCH_TIMEOUT)
    }

    fn with_timeout(quorum: &QuorumDescription, replica: &QuorumReplica, fetch_timeout: Duration) -> Self {
        let is_recent = |since: Option<Duration>| since.is_some_and(|since| since <= fetch_timeout);

        // The leader does not fetch, so it has no time of a last fetch to judge it by.
        if quorum.leader == Some(replica.id) && quorum.voters.contains(replica) {
            Self::Up
        } else if !is_recent(replica.since_fetch) {
            Self::Away
        } else if replica.log_end_offset >= Some(quorum.high_watermark) || is_recent(replica.since_caught_up)
        {
            Self::Up
        } else {
            Self::Lagging
        }
    }

    /// Returns `up`, `lagging` or `away`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Lagging => "lagging",
            Self::Away => "away",
        }
    }
}

impl Quorum {
    /// Evaluates a leader's report. `fetch_timeout` is `controller.quorum.fetch.timeout.ms`.
    #[must_use]
    pub fn described(quorum: &QuorumDescription, fetch_timeout: Duration) -> Self {
        let mut states = BTreeMap::new();

        // A node with a new disk is listed twice. A voter counts only with the disk that has the vote, and an
        // observer with the disk that fetches.
        for replica in &quorum.observers {
            let state = ReplicaState::with_timeout(quorum, replica, fetch_timeout);
            if state != ReplicaState::Away || !states.contains_key(&replica.id) {
                states.insert(replica.id, state);
            }
        }

        for voter in &quorum.voters {
            states.insert(voter.id, ReplicaState::with_timeout(quorum, voter, fetch_timeout));
        }

        Self {
            voters: quorum.voters.iter().map(|voter| voter.id).collect(),
            status: QuorumStatus::Described(states),
        }
    }

    /// Returns the state of the node `id`, or `None` without a report of the leader.
    #[must_use]
    pub fn state_of(&self, id: BrokerId) -> Option<ReplicaState> {
        let QuorumStatus::Described(states) = &self.status else { return None };
        Some(states.get(&id).copied().unwrap_or(ReplicaState::Away))
    }

    /// Returns the voters in `state`.
    #[must_use]
    pub fn voters_in(&self, state: ReplicaState) -> Vec<BrokerId> {
        self.voters.iter().copied().filter(|id| self.state_of(*id) == Some(state)).collect()
    }

    /// Returns the number of voters that elect a leader and commit a record.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Returns `true` if the quorum has no leader whenever one voter is stopped.
    #[must_use]
    pub fn needs_all_voters(&self) -> bool {
        (1..TARGET_VOTER_COUNT).contains(&self.voters.len())
    }

    /// Returns a phrase such as `the quorum of 1,2,3 survives 1 failure`.
    #[must_use]
    pub fn fault_tolerance(&self) -> String {
        let survives = match self.voters_in(ReplicaState::Up).len().saturating_sub(self.majority()) {
            0 => "no failure".to_owned(),
            count => plural(count, "failure"),
        };
        format!("the quorum of {} survives {survives}", ids(&self.voters))
    }
}

/// Finds a quorum without a leader. The metadata then no longer changes, so no other rule can detect a
/// failure.
pub(crate) fn no_controller(quorum: &Quorum) -> Option<Finding> {
    let QuorumStatus::NoLeader(reason) = &quorum.status else { return None };

    let mut evidence = vec![format!("Cause: {reason}.")];
    if !quorum.voters.is_empty() {
        evidence.push(format!(
            "The quorum needs {} of {}.",
            quorum.majority(),
            plural(quorum.voters.len(), "voter")
        ));
    }
    evidence.push("Until there is one, it is unknown which partitions are offline or in sync.".to_owned());

    let summary = "No active controller can be reached, so failed leaders are not replaced.";
    let remedy = "Start the stopped controllers. If a majority runs, check the network to their listeners. \
                  Only if a majority is lost for good, stop all nodes and rebuild the quorum with `ottla storage \
                  recover-quorum`, as docs/guide/backups.md#recover-a-lost-quorum describes. That can lose recent metadata changes.";
    Some(Finding::new(NO_CONTROLLER, Severity::Critical, Subject::Cluster, summary, evidence, remedy))
}

/// Returns the findings about the voters.
pub(super) fn findings(quorum: &Quorum, is_single_node: bool) -> impl Iterator<Item = Finding> {
    let unknown = |severity, error: &str, remedy: &str| {
        let evidence = vec![format!("The request failed: {error}.")];
        Finding::new(
            "quorum_unknown",
            severity,
            Subject::Cluster,
            "The quorum was not checked.",
            evidence,
            remedy,
        )
    };

    let status = match &quorum.status {
        QuorumStatus::Denied(error) => Some(unknown(
            Severity::Notice,
            error,
            "For a complete check, use a principal with Describe and DescribeConfigs on the cluster.",
        )),
        QuorumStatus::Failed(error) => {
            Some(unknown(Severity::Warning, error, "Check the logs of the controllers."))
        }
        _ => missing_voters(quorum),
    };

    let size = if !quorum.needs_all_voters() {
        None
    } else if is_single_node {
        Some(single_node())
    } else {
        Some(small(quorum))
    };

    status.into_iter().chain(size)
}

/// Finds voters that are away or lagging.
pub(crate) fn missing_voters(quorum: &Quorum) -> Option<Finding> {
    // The summary names the voters that are away, or the lagging ones if none is away. The evidence has both.
    let states = [ReplicaState::Away, ReplicaState::Lagging].map(|state| (state, quorum.voters_in(state)));
    let (state, first) = states.iter().find(|(_, voters)| !voters.is_empty())?;
    let (noun, verb) = if first.len() == 1 { ("Voter", "is") } else { ("Voters", "are") };
    let summary = format!("{noun} {} {verb} {}; {}.", ids(first), state.name(), quorum.fault_tolerance());

    let [(_, away), (_, lagging)] = &states;
    let away = away.iter().map(|id| format!("Controller {id} does not fetch from the leader."));
    let lagging = lagging.iter().map(|id| format!("Controller {id} is behind the leader's log."));
    let evidence = away.chain(lagging).collect();

    let finding =
        Finding::new("missing_voter", Severity::Warning, Subject::Cluster, summary, evidence, VOTER_REMEDY);
    Some(finding.involving(first.iter().map(|id| Subject::Broker(id.0))))
}

fn single_node() -> Finding {
    Finding::new(
        "single_node",
        Severity::Notice,
        Subject::Cluster,
        "The cluster has one node, so it cannot survive a failure.",
        vec!["One broker is registered, and the quorum has one voter.".to_owned()],
        "For production, start two more nodes with `ottla serve --join HOST:PORT`, and then run \
         `ottla cluster rebalance --replicas 3`.",
    )
}

fn small(quorum: &Quorum) -> Finding {
    let voters = plural(quorum.voters.len(), "voter");
    Finding::new(
        "small_quorum",
        Severity::Notice,
        Subject::Cluster,
        "The cluster has no active controller if one voter fails.",
        vec![format!("The quorum has {voters}, and needs all of them for a majority.")],
        "Add controllers until there are three, for example with `ottla serve --join HOST:PORT`. \
         `ottla cluster quorum` names the next step.",
    )
}
