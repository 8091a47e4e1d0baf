//! The decision whether a node is safe to stop.

use ottla_metadata::topic_name::is_node_owned;
use ottla_protocol::types::BrokerId;

use super::affected::Affected;
use super::{QuorumStatus, ReplicaState, Snapshot};
use crate::format::plural;
use crate::report::Reason;

/// The operator's choice about downtime that no waiting avoids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Downtime {
    /// Any downtime is a reason not to stop.
    Rejected,
    /// A partition or a quorum that needs all its members may be unavailable, if all others are in sync.
    Accepted,
}

impl Downtime {
    /// Returns the number of members that must remain after the stop. The service has `member_count` members,
    /// and needs `required` of them. For example, a quorum of two needs both, but with accepted downtime it
    /// is enough that the other one remains.
    fn needed(self, required: usize, member_count: usize) -> usize {
        match self {
            Self::Rejected => required,
            Self::Accepted => required.min(member_count.saturating_sub(1)),
        }
    }
}

/// Returns the reasons not to stop `node`, which are none if that is safe. O(partitions).
///
/// All partitions are counted, but only those of visible topics are named.
#[must_use]
pub fn stop_reasons(cluster: &Snapshot<'_>, node: BrokerId, downtime: Downtime) -> Vec<Reason> {
    let of_quorum = match &cluster.quorum.status {
        QuorumStatus::Described(_) => lost_majority(cluster, node, downtime),
        QuorumStatus::NoLeader(error) | QuorumStatus::Denied(error) | QuorumStatus::Failed(error) => {
            Some(Reason::new("no_controller", format!("no active controller: {error}")))
        }
        QuorumStatus::NotChecked => None,
    };
    of_quorum.into_iter().chain(harmed_partitions(cluster, node, downtime)).collect()
}

/// Returns a reason if `node` is a voter, and too few other voters are caught up.
fn lost_majority(cluster: &Snapshot<'_>, node: BrokerId, downtime: Downtime) -> Option<Reason> {
    let quorum = &cluster.quorum;
    if !quorum.voters.contains(&node) {
        return None;
    }

    // A voter that has just stopped still counts as caught up, but its broker is fenced at once.
    let has_stopped = |id: BrokerId| cluster.brokers.contains_key(&id) && !cluster.is_up(id);
    let up = quorum.voters_in(ReplicaState::Up);
    let remaining = up.into_iter().filter(|id| *id != node && !has_stopped(*id)).count();

    let majority = quorum.majority();
    if remaining >= downtime.needed(majority, quorum.voters.len()) {
        return None;
    }

    let voters = plural(quorum.voters.len(), "voter");
    Some(Reason::new(
        "quorum_majority",
        format!("the quorum needs {majority} of {voters}, and {remaining} would remain"),
    ))
}

/// Returns one reason for each kind of harm that stopping `node` would do to partitions.
fn harmed_partitions(cluster: &Snapshot<'_>, node: BrokerId, downtime: Downtime) -> Vec<Reason> {
    // The ISR still contains a broker that has just failed. The quorum's leader notices that earlier, because
    // the broker no longer fetches the metadata log.
    let is_available = |id: BrokerId| {
        cluster.is_up(id) && cluster.quorum.state_of(id).is_none_or(|state| state == ReplicaState::Up)
    };
    let [mut offline, mut under_min_isr, mut reassigning, mut recovering] = <[Affected; 4]>::default();

    // No client waits for a node-owned topic.
    for topic in cluster.topics.iter().filter(|topic| !is_node_owned(topic.name)) {
        let name = Some(topic.name).filter(|name| (cluster.is_visible)(name));
        for partition in topic.partitions.iter().filter(|partition| partition.replicas.contains(&node)) {
            if partition.is_reassigning {
                reassigning.add(name, partition.index);
            }
            if partition.leader == Some(node) && partition.is_recovering {
                recovering.add(name, partition.index);
            }

            // Stopping a replica outside the ISR, or one of an offline partition, takes no availability away.
            if partition.isr.contains(&node) && !partition.is_offline() {
                let needed = downtime.needed(partition.min_isr().max(1), partition.replicas.len());
                match partition.isr.iter().filter(|id| **id != node && is_available(**id)).count() {
                    remaining if remaining >= needed => {}
                    0 => offline.add(name, partition.index),
                    _ => under_min_isr.add(name, partition.index),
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
    use super::*;
    use crate::health::Quorum;

    fn check(node: i32, quorum: Quorum) -> Vec<String> {
        let cluster = Snapshot {
            brokers: [].into(),
            quorum,
            topics: Vec::new(),
            has_share_groups: true,
            is_visible: &|_| true,
        };
        stop_reasons(&cluster, BrokerId(node), Downtime::Rejected).into_iter().map(|it| it.kind).collect()
    }

    fn quorum(voter_count: i32, caught_up: &[i32]) -> Quorum {
        let states = caught_up.iter().map(|id| (BrokerId(*id), ReplicaState::Up)).collect();
        Quorum { voters: (1..=voter_count).map(BrokerId).collect(), status: QuorumStatus::Described(states) }
    }

    #[test]
    fn voter_is_safe_to_stop_if_the_other_caught_up_voters_are_a_majority() {
        assert!(check(1, quorum(3, &[1, 2, 3])).is_empty());
        assert!(check(1, quorum(5, &[1, 2, 3, 4])).is_empty());
        assert!(check(3, quorum(3, &[1, 2])).is_empty(), "the voter that is down already");
        assert!(check(4, quorum(3, &[1, 2, 4])).is_empty(), "an observer");
        assert_eq!(check(1, quorum(3, &[1, 2, 4])), ["quorum_majority"]);
        assert_eq!(check(1, quorum(2, &[1, 2])), ["quorum_majority"]);
    }

    #[test]
    fn no_node_is_safe_to_stop_without_a_controller() {
        let status = QuorumStatus::NoLeader("timed out".to_owned());
        assert_eq!(check(4, Quorum { status, ..quorum(3, &[]) }), ["no_controller"]);
    }
}
