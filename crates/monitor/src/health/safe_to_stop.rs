//! The decision whether a node is safe to stop: a pure function of the metadata image and the quorum's state.

use ottla_metadata::image::{LeaderRecoveryState, MetadataImage};
use ottla_protocol::types::BrokerId;

use super::QuorumState;
use crate::format::plural;
use crate::partitions::affected::Affected;
use crate::partitions::replication::Replication;
use crate::report::Reason;

/// Returns the reasons not to stop `node`, which are none if that is safe. `quorum` is an error message if
/// there is no active controller. O(partitions).
///
/// All partitions are counted, but only topics for which `may_name` returns `true` are named.
pub(super) fn obstacles(
    node: BrokerId,
    replication: Replication<'_>,
    quorum: Result<&QuorumState, &str>,
    may_name: &dyn Fn(&str) -> bool,
) -> Vec<Reason> {
    let mut reasons = Vec::new();
    match quorum {
        Ok(quorum) => {
            let lag = quorum.lag_of(replication.image);
            if lag > 0 {
                let message = format!("this node's metadata is {} behind", plural(lag, "record"));
                reasons.push(Reason::new("stale_metadata", message));
            }
            reasons.extend(lost_majority(node, quorum, replication.image));
        }
        Err(error) => reasons.push(Reason::new("no_controller", format!("no active controller: {error}"))),
    }
    // The ISR still contains a broker that has just failed.
    let is_available = |id: BrokerId| {
        replication.image.cluster.is_active(id) && quorum.ok().is_none_or(|it| it.caught_up.contains(&id))
    };
    reasons.extend(harmed_partitions(node, replication, &is_available, may_name));
    reasons
}

fn lost_majority(node: BrokerId, quorum: &QuorumState, image: &MetadataImage) -> Option<Reason> {
    let (count, majority) = (quorum.voters.len(), quorum.voters.len() / 2 + 1);
    // A voter that has just stopped still counts as caught up, but its broker is fenced at once.
    let has_stopped = |id: BrokerId| image.cluster.broker(id).is_some_and(|broker| !broker.is_active());
    let others = quorum.voters.iter().filter(|id| **id != node && quorum.caught_up.contains(id));
    let remaining = others.filter(|id| !has_stopped(**id)).count();
    (quorum.voters.contains(&node) && remaining < majority).then(|| {
        let voters = plural(count, "voter");
        Reason::new(
            "quorum_majority",
            format!("the quorum needs {majority} of {voters}, and {remaining} would remain"),
        )
    })
}

fn harmed_partitions(
    node: BrokerId,
    replication: Replication<'_>,
    is_available: &dyn Fn(BrokerId) -> bool,
    may_name: &dyn Fn(&str) -> bool,
) -> Vec<Reason> {
    let [mut offline, mut under_min_isr, mut reassigning, mut recovering] = <[Affected; 4]>::default();
    for topic in replication.image.topics.iter() {
        let name = Some(&*topic.name).filter(|name| may_name(name));
        for partition in replication.partitions(topic).filter(|it| it.registration.replicas.contains(&node)) {
            let (registration, index) = (partition.registration, partition.index);
            if registration.is_reassigning() {
                reassigning.add(name, index);
            }
            if registration.leader == node
                && registration.leader_recovery_state != LeaderRecoveryState::Recovered
            {
                recovering.add(name, index);
            }
            if registration.isr.contains(&node) && !partition.is_offline() {
                match registration.isr.iter().filter(|id| **id != node && is_available(**id)).count() {
                    0 => offline.add(name, index),
                    remaining if remaining < partition.min_isr => under_min_isr.add(name, index),
                    _ => {}
                }
            }
        }
    }
    let harmed = [
        ("offline_partitions", offline, "would go offline"),
        ("under_min_isr", under_min_isr, "would fall below min.insync.replicas"),
        ("reassignment", reassigning, "would stall in a reassignment"),
        ("recovering", recovering, "would repeat the recovery from an unclean election"),
    ];
    let reason = |(kind, affected, effect): (&str, Affected, &str)| {
        let names = affected.names().map(|names| format!(": {names}")).unwrap_or_default();
        Reason::new(kind, format!("{} {effect}{names}", affected.total()))
    };
    harmed.into_iter().filter(|(_, affected, _)| !affected.is_empty()).map(reason).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::Offset;

    use super::*;

    fn check(node: i32, quorum: Result<&QuorumState, &str>) -> Vec<String> {
        let replication = Replication { image: &MetadataImage::default(), default_min_isr: 1 };
        obstacles(BrokerId(node), replication, quorum, &|_| true).into_iter().map(|it| it.kind).collect()
    }

    fn quorum(voter_count: i32, caught_up: &[i32]) -> QuorumState {
        let (voters, caught_up) = ((1..=voter_count).map(BrokerId), caught_up.iter().copied().map(BrokerId));
        let (high_watermark, applied) = (Offset(0), Offset(0));
        QuorumState { voters: voters.collect(), caught_up: caught_up.collect(), high_watermark, applied }
    }

    #[test]
    fn voter_is_safe_to_stop_if_the_other_caught_up_voters_are_a_majority() {
        assert!(check(1, Ok(&quorum(3, &[1, 2, 3]))).is_empty());
        assert!(check(1, Ok(&quorum(5, &[1, 2, 3, 4]))).is_empty());
        assert!(check(3, Ok(&quorum(3, &[1, 2]))).is_empty(), "the voter that is down already");
        assert!(check(4, Ok(&quorum(3, &[1, 2, 4]))).is_empty(), "an observer");
        assert_eq!(check(1, Ok(&quorum(3, &[1, 2, 4]))), ["quorum_majority"]);
        assert_eq!(check(1, Ok(&quorum(2, &[1, 2]))), ["quorum_majority"]);
    }

    #[test]
    fn no_node_is_safe_to_stop_without_a_controller_or_with_stale_metadata() {
        assert_eq!(check(4, Err("timed out")), ["no_controller"]);
        let ahead = QuorumState { high_watermark: Offset(1), ..quorum(3, &[1, 2, 3]) };
        assert_eq!(check(4, Ok(&ahead)), ["stale_metadata"]);
        // A control record, such as a change of the voters, is applied without a new image.
        assert!(check(4, Ok(&QuorumState { applied: Offset(1), ..ahead })).is_empty());
    }
}
