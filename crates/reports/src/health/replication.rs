//! The rules for partitions that lack replicas or their preferred leader.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;

use super::{BrokerState, Partition, SUBJECTS_MAX, Snapshot};
use crate::format::{count, plural, shell_word};
use crate::health::affected::Affected;
use crate::report::{Finding, Severity, Subject};

/// Minimum difference between the leader counts of two unbalanced brokers. Small topics cause less by chance.
const LEADER_GAP_MIN: usize = 10;

/// A rule for partitions that reject requests. Its findings are grouped by topic.
struct Outage {
    kind: &'static str,
    applies: fn(&Partition<'_>) -> bool,
    /// The start of the summary.
    problem: &'static str,
    /// The remedy, with `TOPIC` for the name of the topic.
    remedy: &'static str,
}

const OUTAGES: [Outage; 2] = [
    Outage {
        kind: "offline_partitions",
        applies: |partition| partition.is_offline(),
        problem: "Reads and writes fail, because there is no leader",
        remedy: "Start the brokers that hold these replicas, or repair their disks. If their data is lost \
                 for good, another replica can be elected, which may lack acknowledged records: \
                 `ottla cluster elect-leaders --unclean --topic TOPIC`. With `--dry-run` it lists the candidates.",
    },
    Outage {
        kind: "under_min_isr",
        applies: |partition| partition.is_under_min_isr(),
        problem: "Writes with acks=all fail, because the ISR is smaller than min.insync.replicas",
        remedy: "Bring the missing replicas back. Lowering the topic's `min.insync.replicas` lets writes \
                 continue until then, with fewer copies. That change needs a working controller quorum.",
    },
];

/// Returns the findings for offline partitions and those under min ISR by topic, and for under-replicated
/// ones by the broker whose replicas are missing.
pub(super) fn findings(cluster: &Snapshot<'_>) -> Vec<Finding> {
    let mut findings: Vec<_> = OUTAGES.iter().flat_map(|rule| rule.findings(cluster)).collect();

    let mut missing = BTreeMap::<BrokerId, (Affected, BTreeSet<BrokerId>)>::new();
    for (topic, partition) in cluster.select(|partition| partition.is_under_replicated()) {
        for id in partition.out_of_sync() {
            let (affected, lost_leaders) = missing.entry(id).or_default();
            affected.add(Some(topic.name), partition.index);

            // A running replica cannot catch up with a leader that is down, so that leader is the cause.
            if cluster.is_up(id) {
                lost_leaders.extend(partition.leader.filter(|leader| !cluster.is_up(*leader)));
            }
        }
    }
    for (id, (affected, lost_leaders)) in missing.into_iter().take(SUBJECTS_MAX) {
        let causes = lost_leaders.into_iter().map(|leader| Subject::Broker(leader.0));
        findings.push(under_replicated(cluster, id, &affected).involving(causes));
    }

    findings.extend(not_preferred(cluster));
    findings
}

/// Finds a broker that leads far more partitions than another. There is none while a broker is out of service
/// or replicas are missing or moving: the leaders are then uneven for a reason that has its own finding.
pub(super) fn unbalanced_leaders(cluster: &Snapshot<'_>) -> Option<Finding> {
    let is_in_service = |broker: &super::Broker| {
        broker.state == BrokerState::Up && !broker.is_cordoned && !broker.is_in_maintenance
    };
    if !cluster.brokers.values().all(is_in_service) {
        return None;
    }

    // Count the partitions that each broker leads, and those whose preferred leader it is. An offline
    // partition or an unknown broker also ends the search without a finding.
    let mut actual: BTreeMap<BrokerId, usize> = cluster.brokers.keys().map(|id| (*id, 0)).collect_map();
    let mut preferred = actual.clone();
    for partition in cluster.topics.iter().flat_map(|topic| &topic.partitions) {
        if partition.is_under_replicated() || partition.is_reassigning {
            return None;
        }
        *actual.get_mut(&partition.leader?)? += 1;
        *preferred.get_mut(partition.replicas.first()?)? += 1;
    }

    // An election restores the preferred leaders, so it helps only if those are balanced.
    let Imbalance { busiest, most, idlest, fewest } = Imbalance::of(&actual)?;
    let remedy = match Imbalance::of(&preferred) {
        None => "The preferred leaders are spread evenly, so run `ottla cluster elect-leaders`.",
        Some(_) => {
            "Run `ottla cluster rebalance`, which may copy replicas; with `--dry-run` it shows the plan. Uneven \
             counts remain if they even out the load, or if the partitions are pinned."
        }
    };

    let total = plural(actual.values().sum::<usize>(), "partition");
    Some(Finding::new(
        "unbalanced_leaders",
        Severity::Notice,
        Subject::Cluster,
        format!("The leaders are unbalanced: broker {busiest} leads {}.", plural(most, "partition")),
        vec![format!("Broker {idlest} leads {} of the {total}.", count(fewest))],
        remedy,
    ))
}

/// The brokers that lead the most and the fewest partitions, with those numbers.
struct Imbalance {
    busiest: BrokerId,
    most: usize,
    idlest: BrokerId,
    fewest: usize,
}

impl Imbalance {
    /// Returns `None` unless one broker has twice the count of another, and at least [`LEADER_GAP_MIN`] more.
    fn of(leader_counts: &BTreeMap<BrokerId, usize>) -> Option<Self> {
        let counts = || leader_counts.iter().map(|(id, count)| (*count, *id));
        let (most, busiest) = counts().max()?;
        let (fewest, idlest) = counts().min()?;

        if most < (2 * fewest).max(fewest + LEADER_GAP_MIN) {
            return None;
        }
        Some(Self { busiest, most, idlest, fewest })
    }
}

impl Outage {
    /// Returns a finding for each of the first topics, and one for all others.
    fn findings(&self, cluster: &Snapshot<'_>) -> Vec<Finding> {
        // The key `None` collects the topics beyond the first `SUBJECTS_MAX`.
        let mut groups = BTreeMap::<Option<&str>, (Affected, BTreeSet<BrokerId>)>::new();
        for (topic, partition) in cluster.select(self.applies) {
            let name = Some(topic.name);
            let has_own_finding = groups.len() < SUBJECTS_MAX || groups.contains_key(&name);
            let key = if has_own_finding { name } else { None };
            let (affected, brokers) = groups.entry(key).or_default();
            affected.add(name, partition.index);

            // Remember the brokers whose replicas are missing. Without a leader, that is all of them.
            if partition.is_offline() {
                brokers.extend(partition.replicas);
            } else {
                brokers.extend(partition.out_of_sync());
            }
        }

        let finding = |(topic, (affected, brokers)): (Option<&str>, (Affected, BTreeSet<BrokerId>))| {
            let related = brokers.iter().map(|id| Subject::Broker(id.0)).collect();
            let states = brokers.into_iter().take(SUBJECTS_MAX).map(|id| broker_state(cluster, id));
            let place = topic.map_or("other topics".to_owned(), |name| format!("topic {name}"));
            Finding {
                kind: self.kind.to_owned(),
                severity: Severity::Critical,
                subject: topic.map_or(Subject::Cluster, |name| Subject::Topic(name.to_owned())),
                summary: format!("{} in {} of {place}.", self.problem, affected.total()),
                evidence: std::iter::once(affected.evidence()).chain(states).collect(),
                remedy: self
                    .remedy
                    .replace("TOPIC", topic.and_then(shell_word).as_deref().unwrap_or("TOPIC")),
                record: None,
                related,
                effects: Vec::new(),
            }
        };
        groups.into_iter().map(finding).collect()
    }
}

/// Returns the finding for the broker `id`, which is missing from the ISRs of the `affected` partitions. The
/// remedy depends on whether it is in maintenance, running or down.
fn under_replicated(cluster: &Snapshot<'_>, id: BrokerId, affected: &Affected) -> Finding {
    let remedy = match cluster.is_up(id) {
        true if cluster.brokers.get(&id).is_some_and(|broker| broker.is_in_maintenance) => format!(
            "A broker in maintenance with --slow stays out of the ISRs. When the work is done, run `ottla \
             cluster maintenance {id} --end`."
        ),
        true => {
            "A restarted broker catches up by itself. If this one does not, check its disks, its network \
                 and the replication throttle `follower.replication.throttled.rate`."
                .to_owned()
        }
        false => format!(
            "Start broker {id}. If it is gone for good, start a replacement with `ottla serve --join \
             HOST:PORT`, and run `ottla cluster drain {id}`."
        ),
    };

    Finding {
        kind: "under_replicated".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Broker(id.0),
        summary: format!("Broker {id} is missing from the ISR of {}.", affected.total()),
        evidence: vec![affected.evidence(), broker_state(cluster, id)],
        remedy,
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    }
}

/// Finds partitions whose preferred replica is in sync, but does not lead.
fn not_preferred(cluster: &Snapshot<'_>) -> Option<Finding> {
    let is_in_maintenance = |id: &BrokerId| {
        cluster.brokers.get(id).is_some_and(|broker: &super::Broker| broker.is_in_maintenance)
    };
    let is_electable = |partition: &Partition<'_>| {
        partition.has_other_leader()
            && !partition.is_reassigning
            && partition
                .replicas
                .first()
                .is_some_and(|id| partition.isr.contains(id) && !is_in_maintenance(id))
    };

    let affected = cluster.affected(&|_| true, &is_electable)?;
    Some(Finding::new(
        "not_preferred",
        Severity::Notice,
        Subject::Cluster,
        format!("Another replica than the preferred one leads {}.", affected.total()),
        vec![affected.evidence()],
        "Run `ottla cluster elect-leaders`.",
    ))
}

fn broker_state(cluster: &Snapshot<'_>, id: BrokerId) -> String {
    let state = match cluster.brokers.get(&id).map(|broker| &broker.state) {
        None => "is not registered",
        Some(BrokerState::Fenced { .. }) => "is fenced",
        Some(BrokerState::ShuttingDown) => "is shutting down",
        Some(BrokerState::Unreachable { .. }) => "does not respond",
        Some(BrokerState::Up) => "is running, but its replicas are behind or offline",
    };
    format!("Broker {id} {state}.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Broker, Quorum, QuorumStatus, Topic};

    /// Returns the resources that the finding about the follower 2 involves, if its leader 1 has `state`.
    fn causes_of_lag(state: BrokerState) -> Vec<Subject> {
        let replicas = [BrokerId(1), BrokerId(2)];
        let partition = Partition {
            index: 0,
            leader: Some(replicas[0]),
            replicas: &replicas,
            isr: &replicas[..1],
            adding: &[],
            is_reassigning: false,
            is_recovering: false,
            configured_min_isr: 1,
        };
        let brokers = [state, BrokerState::Up].map(|state| Broker { state, ..Broker::default() });
        let cluster = Snapshot {
            brokers: replicas.into_iter().zip(brokers).collect_map(),
            quorum: Quorum { voters: Vec::new(), status: QuorumStatus::NotChecked },
            topics: vec![Topic { name: "orders", is_internal: false, partitions: vec![partition] }],
            has_share_groups: true,
            is_visible: &|_| true,
        };
        findings(&cluster).into_iter().find(|finding| finding.kind == "under_replicated").unwrap().related
    }

    #[test]
    fn lag_behind_a_leader_that_is_down_involves_that_leader() {
        assert_eq!(causes_of_lag(BrokerState::Fenced { has_shut_down: None }), [Subject::Broker(1)]);
        assert_eq!(causes_of_lag(BrokerState::Up), []);
    }
}
