//! The checks before a change of the voters, and the advice on the next one. Pure functions.

use anyhow::bail;
use ottla_client::{QuorumDescription, QuorumReplica};
use ottla_protocol::types::BrokerId;
use ottla_reports::health::{FETCH_TIMEOUT, Quorum, ReplicaState, TARGET_VOTER_COUNT};

/// The error for a change of the voters of a static quorum.
pub const STATIC_QUORUM: &str = "the quorum is static (controller.quorum.voters)\n  \
    Run `ottla cluster upgrade --feature kraft.version=1` to make it dynamic.";

/// Returns the voters that are away.
pub fn unavailable(quorum: &QuorumDescription) -> Vec<BrokerId> {
    Quorum::described(quorum, FETCH_TIMEOUT).voters_in(ReplicaState::Away)
}

/// Returns the voters that fetch, but are behind.
pub fn lagging(quorum: &QuorumDescription) -> Vec<BrokerId> {
    Quorum::described(quorum, FETCH_TIMEOUT).voters_in(ReplicaState::Lagging)
}

/// Returns `true` if `node` fetches the metadata log, as a voter or an observer.
pub fn is_fetching(quorum: &QuorumDescription, node: BrokerId) -> bool {
    quorum
        .voters
        .iter()
        .chain(&quorum.observers)
        .any(|replica| replica.id == node && is_available(quorum, replica))
}

/// Checks that `node` can be stopped and then removed from the quorum.
///
/// Errors: it is the last voter, the quorum is static, or the other caught-up voters are not a majority of
/// the current voters.
pub fn check_voter_removable(quorum: &QuorumDescription, node: BrokerId) -> anyhow::Result<()> {
    check_others(quorum, node, quorum.voters.len() / 2 + 1)
}

/// Like [`check_voter_removable`], for a node that is not stopped first. Then a majority of the other voters
/// is enough, because the removal takes effect before it is committed.
pub fn check_voter_demotable(quorum: &QuorumDescription, node: BrokerId) -> anyhow::Result<()> {
    check_others(quorum, node, quorum.voters.len().saturating_sub(1) / 2 + 1)
}

/// Checks that the voters can change, and that `needed` of them other than `node` are caught up.
fn check_others(quorum: &QuorumDescription, node: BrokerId, needed: usize) -> anyhow::Result<()> {
    let Some(voter) = quorum.voters.iter().find(|voter| voter.id == node) else { return Ok(()) };
    let count = quorum.voters.len();
    if count == 1 {
        bail!("node {node} is the only voter\n  First add two more: {}.", add_voter(quorum));
    }
    if voter.directory_id.is_none() {
        bail!(STATIC_QUORUM);
    }

    let others = quorum
        .voters
        .iter()
        .filter(|voter| voter.id != node && ReplicaState::of(quorum, voter) == ReplicaState::Up)
        .count();
    if others < needed {
        bail!(
            "without node {node} only {others} of {count} voters would be caught up, which is no majority\n  \
             First start the voters that are away, or add one: {}.",
            add_voter(quorum)
        );
    }
    Ok(())
}

/// Describes how many failures the quorum tolerates and, if it has too few voters, how to add one.
pub fn fault_tolerance(quorum: &QuorumDescription) -> String {
    let summary = Quorum::described(quorum, FETCH_TIMEOUT).fault_tolerance();
    if quorum.voters.len() >= TARGET_VOTER_COUNT {
        return summary;
    }
    if quorum.voters.iter().any(|voter| voter.directory_id.is_none()) {
        return format!(
            "{summary}: to add voters, first run `ottla cluster upgrade --feature kraft.version=1`"
        );
    }
    format!("{summary}: to add a voter, {}", add_voter(quorum))
}

/// Returns the step that adds a voter.
fn add_voter(quorum: &QuorumDescription) -> String {
    match quorum.observers.iter().find(|observer| is_available(quorum, observer)) {
        Some(QuorumReplica { id, .. }) => format!("run `ottla cluster quorum add-voter {id}`"),
        None => "start a node with `ottla serve --join HOST:PORT`".to_owned(),
    }
}

fn is_available(quorum: &QuorumDescription, replica: &QuorumReplica) -> bool {
    ReplicaState::of(quorum, replica) != ReplicaState::Away
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_protocol::types::{DirectoryId, LeaderEpoch, Offset, Uuid};

    use super::*;

    /// Parses voters and observers such as `1 2:unavailable 3:lagging 4:fixed 5:unseen`.
    fn quorum(voters: &str, observers: &str) -> QuorumDescription {
        let replica = |item: &str| {
            let (id, state) = item.split_once(':').unwrap_or((item, ""));
            let since =
                |is_long| (state != "unseen").then_some(Duration::from_secs(if is_long { 60 } else { 0 }));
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
            listener_name: None,
            leader_epoch: LeaderEpoch(1),
            high_watermark: Offset(0),
            voters: voters.split_whitespace().map(replica).collect(),
            observers: observers.split_whitespace().map(replica).collect(),
        }
    }

    #[test]
    fn only_voters_are_reported_as_unavailable() {
        let quorum = quorum("1 2:away 3:lagging 4:unseen", "5:away 6");
        assert_eq!(unavailable(&quorum), [BrokerId(2), BrokerId(4)]);
        assert_eq!(lagging(&quorum), [BrokerId(3)]);
        assert_eq!((1..=7).filter(|id| is_fetching(&quorum, BrokerId(*id))).collect::<Vec<_>>(), [1, 3, 6]);
    }

    #[test]
    fn voter_is_removable_if_others_form_majority() {
        for (voters, rejection) in [
            ("1 2 3", None),
            ("1 2 3:away", None),
            ("1:fixed", None),
            ("3", Some("the only voter")),
            ("1 3", Some("only 1 of 2 voters")),
            ("1 2:away 3", Some("only 1 of 3 voters")),
            ("1 2:lagging 3", Some("only 1 of 3 voters")),
            ("1:fixed 2:fixed 3:fixed", Some("kraft.version=1")),
        ] {
            let message =
                check_voter_removable(&quorum(voters, ""), BrokerId(3)).err().map(|error| error.to_string());
            assert_eq!(message.is_some(), rejection.is_some(), "{voters}: {message:?}");
            assert!(message.unwrap_or_default().contains(rejection.unwrap_or_default()), "{voters}");
        }
    }

    #[test]
    fn running_voter_is_demotable_if_others_form_majority_without_it() {
        assert!(check_voter_demotable(&quorum("1 3", ""), BrokerId(3)).is_ok());
        assert!(check_voter_demotable(&quorum("1 2:away 3", ""), BrokerId(3)).is_err());
    }

    #[test]
    fn fault_tolerance_counts_caught_up_voters_and_names_next_voter() {
        for (voters, observers, expected) in [
            ("1 2 3 4 5", "", "the quorum of 1,2,3,4,5 survives 2 failures"),
            ("1 2 3", "4", "the quorum of 1,2,3 survives 1 failure"),
            ("1 2 3:away", "", "the quorum of 1,2,3 survives no failure"),
            ("1 2", "3:away", "the quorum of 1,2 survives no failure: to add a voter, start a node"),
            (
                "1 2",
                "3:away 4",
                "the quorum of 1,2 survives no failure: to add a voter, run `ottla cluster quorum add-voter \
                 4`",
            ),
        ] {
            let message = fault_tolerance(&quorum(voters, observers));
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
