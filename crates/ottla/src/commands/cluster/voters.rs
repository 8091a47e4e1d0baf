//! What the quorum's description means: who is missing, who can be spared, and how many failures it survives. No I/O.

use std::time::Duration;

use anyhow::bail;
use ottla_client::{QuorumDescription, QuorumReplica};
use ottla_protocol::types::BrokerId;

/// A node that has not fetched for longer is away. Source: the default of Kafka's `controller.quorum.fetch.timeout.ms`.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);
/// A voter that has not had the whole log for longer is lagging.
const LAG_MAX: Duration = Duration::from_secs(10);
/// The fewest voters that survive a failure. Nodes that join vote until there are so many.
const VOTERS_WANTED: usize = 3;

/// Voters that do not fetch.
pub fn away(quorum: &QuorumDescription) -> Vec<BrokerId> {
    quorum.voters.iter().filter(|voter| !is_present(voter)).map(|voter| voter.id).collect()
}

/// Voters that fetch, and stay far behind.
pub fn lagging(quorum: &QuorumDescription) -> Vec<BrokerId> {
    let lagging = quorum.voters.iter().filter(|voter| is_present(voter) && !is_in_step(voter));
    lagging.map(|voter| voter.id).collect()
}

/// Whether `node` fetches the metadata log, with a vote or without.
pub fn is_heard_of(quorum: &QuorumDescription, node: BrokerId) -> bool {
    quorum.voters.iter().chain(&quorum.observers).any(|replica| replica.id == node && is_present(replica))
}

/// Whether `node` may be stopped, and then be taken out of the quorum.
///
/// Errors: it is the last voter, the voters are fixed, or the others are no majority while it still counts.
pub fn check_dispensable(quorum: &QuorumDescription, node: BrokerId) -> anyhow::Result<()> {
    let Some(voter) = quorum.voters.iter().find(|voter| voter.id == node) else { return Ok(()) };
    let count = quorum.voters.len();
    if count == 1 {
        bail!("node {node} is the only voter: let two more nodes --join first");
    }
    if voter.directory_id.is_none() {
        bail!(
            "node {node} is one of the fixed controller.quorum.voters: `kafka-features.sh upgrade --feature \
             kraft.version=1` makes them changeable"
        );
    }
    let others = quorum.voters.iter().filter(|voter| voter.id != node && is_in_step(voter)).count();
    if others < majority(count) {
        bail!(
            "without node {node} only {others} of {count} voters would be in step, which is no majority: first start \
             those that are away, or let another node --join"
        );
    }
    Ok(())
}

/// How many failures the quorum survives and, if it has too few voters, how it gets more. For people.
pub fn outlook(quorum: &QuorumDescription) -> String {
    let voters: Vec<BrokerId> = quorum.voters.iter().map(|voter| voter.id).collect();
    let in_step = quorum.voters.iter().filter(|voter| is_in_step(voter)).count();
    let survives = match in_step.saturating_sub(majority(voters.len())) {
        0 => "no failure".to_owned(),
        1 => "1 failure".to_owned(),
        count => format!("{count} failures"),
    };
    let outlook = format!("the quorum of {} survives {survives}", super::ids(&voters));
    if voters.len() >= VOTERS_WANTED {
        return outlook;
    }
    match quorum.observers.iter().find(|observer| is_present(observer)) {
        Some(QuorumReplica { id, .. }) => {
            format!(
                "{outlook}: node {id} votes once it is started again with --join and a running node's address"
            )
        }
        None => format!("{outlook}: the next node to --join will vote"),
    }
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

fn is_present(replica: &QuorumReplica) -> bool {
    replica.since_fetch.is_some_and(|since| since <= SILENCE_MAX)
}

fn is_in_step(replica: &QuorumReplica) -> bool {
    is_present(replica) && replica.since_caught_up.is_some_and(|since| since <= LAG_MAX)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::{DirectoryId, LeaderEpoch, Offset, Uuid};

    use super::*;

    /// `1 2:away 3:lagging 4:fixed 5:unheard`.
    fn quorum(voters: &str, observers: &str) -> QuorumDescription {
        let replica = |item: &str| {
            let (id, state) = item.split_once(':').unwrap_or((item, ""));
            let since =
                |is_long| (state != "unheard").then_some(Duration::from_secs(if is_long { 60 } else { 0 }));
            QuorumReplica {
                id: BrokerId(id.parse().unwrap()),
                log_end_offset: None,
                directory_id: (state != "fixed").then_some(DirectoryId(Uuid::from_u128(1000))),
                since_fetch: since(state == "away"),
                since_caught_up: since(state == "away" || state == "lagging"),
            }
        };
        QuorumDescription {
            leader: Some(BrokerId(1)),
            leader_address: None,
            leader_epoch: LeaderEpoch(1),
            high_watermark: Offset(0),
            voters: voters.split_whitespace().map(replica).collect(),
            observers: observers.split_whitespace().map(replica).collect(),
        }
    }

    #[test]
    fn only_voters_are_missed() {
        let quorum = quorum("1 2:away 3:lagging 4:unheard", "5:away 6");
        assert_eq!(away(&quorum), [BrokerId(2), BrokerId(4)]);
        assert_eq!(lagging(&quorum), [BrokerId(3)]);
        assert_eq!((1..=7).filter(|id| is_heard_of(&quorum, BrokerId(*id))).collect::<Vec<_>>(), [1, 3, 6]);
    }

    #[test]
    fn a_voter_may_go_if_the_others_are_a_majority() {
        for (voters, refusal) in [
            ("1 2 3", None),
            ("1 2 3:away", None),
            ("1:fixed", None),
            ("3", Some("the only voter")),
            ("1 3", Some("only 1 of 2 voters")),
            ("1 2:away 3", Some("only 1 of 3 voters")),
            ("1 2:lagging 3", Some("only 1 of 3 voters")),
            ("1:fixed 2:fixed 3:fixed", Some("kraft.version=1")),
        ] {
            let said =
                check_dispensable(&quorum(voters, ""), BrokerId(3)).err().map(|error| error.to_string());
            assert_eq!(said.is_some(), refusal.is_some(), "{voters}: {said:?}");
            assert!(said.unwrap_or_default().contains(refusal.unwrap_or_default()), "{voters}");
        }
    }

    #[test]
    fn the_outlook_counts_who_is_there_and_names_who_could_vote() {
        for (voters, observers, expected) in [
            ("1 2 3 4 5", "", "the quorum of 1,2,3,4,5 survives 2 failures"),
            ("1 2 3", "4", "the quorum of 1,2,3 survives 1 failure"),
            ("1 2 3:away", "", "the quorum of 1,2,3 survives no failure"),
            ("1 2", "3:away", "the quorum of 1,2 survives no failure: the next node"),
            ("1 2", "3:away 4", "the quorum of 1,2 survives no failure: node 4 votes once"),
        ] {
            let said = outlook(&quorum(voters, observers));
            assert!(said.starts_with(expected), "{said}");
        }
    }
}
