//! The rules for partitions that lack replicas, and for fenced brokers.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::image::MetadataImage;
use ottla_protocol::types::BrokerId;

use super::SUBJECTS_MAX;
use crate::format::plural;
use crate::partitions::affected::Affected;
use crate::partitions::replication::{PartitionState, Replication};
use crate::report::{Finding, Severity, Subject};

/// A rule for partitions that reject requests. Its findings are grouped by topic.
struct Outage {
    kind: &'static str,
    applies: fn(PartitionState<'_>) -> bool,
    /// The start of the summary.
    problem: &'static str,
    remedy: &'static str,
}

const OUTAGES: [Outage; 2] = [
    Outage {
        kind: "offline_partitions",
        applies: |partition| partition.is_offline(),
        problem: "Reads and writes fail, because there is no leader",
        remedy: "Start the brokers that hold these replicas, or repair their disks. If their data is lost \
                 for good, `unclean.leader.election.enable=true` on the topic elects another replica, which \
                 may lack acknowledged records.",
    },
    Outage {
        kind: "under_min_isr",
        applies: |partition| partition.is_under_min_isr(),
        problem: "Writes with acks=all fail, because the ISR is smaller than min.insync.replicas",
        remedy: "Bring the missing replicas back. Lowering the topic's `min.insync.replicas` lets writes \
                 continue until then, with fewer copies.",
    },
];

/// Returns the findings for offline partitions and those under min ISR by topic, and for under-replicated
/// ones by the broker whose replicas are missing.
pub(super) fn of_partitions(replication: Replication<'_>, is_visible: &dyn Fn(&str) -> bool) -> Vec<Finding> {
    let mut findings: Vec<_> =
        OUTAGES.iter().flat_map(|rule| rule.findings(replication, is_visible)).collect();
    let mut missing = BTreeMap::<BrokerId, Affected>::new();
    for (topic, partition) in replication.select(|it| it.is_under_replicated(), is_visible) {
        for id in out_of_sync(partition) {
            missing.entry(id).or_default().add(Some(&topic.name), partition.index);
        }
    }
    let brokers = missing.iter().take(SUBJECTS_MAX);
    findings.extend(brokers.map(|(id, affected)| under_replicated(replication.image, *id, affected)));
    findings
}

impl Outage {
    /// Returns a finding for each of the first topics, and one for all others.
    fn findings(&self, replication: Replication<'_>, is_visible: &dyn Fn(&str) -> bool) -> Vec<Finding> {
        let mut groups = BTreeMap::<Option<&str>, (Affected, BTreeSet<BrokerId>)>::new();
        for (topic, partition) in replication.select(self.applies, is_visible) {
            let name = Some(&*topic.name);
            let key = name.filter(|_| groups.len() < SUBJECTS_MAX || groups.contains_key(&name));
            let (affected, brokers) = groups.entry(key).or_default();
            affected.add(name, partition.index);
            match partition.is_offline() {
                true => brokers.extend(&partition.registration.replicas),
                false => brokers.extend(out_of_sync(partition)),
            }
        }
        let finding = |(topic, (affected, brokers)): (Option<&str>, (Affected, BTreeSet<BrokerId>))| {
            let states = brokers.into_iter().take(SUBJECTS_MAX).map(|id| broker_state(replication.image, id));
            let place = topic.map_or("other topics".to_owned(), |name| format!("topic {name}"));
            Finding {
                kind: self.kind.to_owned(),
                severity: Severity::Critical,
                subject: topic.map_or(Subject::Cluster, |name| Subject::Topic(name.to_owned())),
                summary: format!("{} in {} of {place}.", self.problem, affected.total()),
                evidence: std::iter::once(affected.evidence()).chain(states).collect(),
                remedy: self.remedy.to_owned(),
            }
        };
        groups.into_iter().map(finding).collect()
    }
}

fn under_replicated(image: &MetadataImage, id: BrokerId, affected: &Affected) -> Finding {
    let remedy = match image.cluster.is_active(id) {
        true => {
            "A restarted broker catches up by itself. If this one does not, check its disks, its network \
                 and the replication throttle `follower.replication.throttled.rate`."
                .to_owned()
        }
        false => format!(
            "Start broker {id}. If it is gone for good, start a replacement with `ottla serve --join`, and \
             run `ottla cluster drain {id}`."
        ),
    };
    Finding {
        kind: "under_replicated".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Broker(id.0),
        summary: format!("Broker {id} is missing from the ISR of {}.", affected.total()),
        evidence: vec![affected.evidence(), broker_state(image, id)],
        remedy,
    }
}

/// Returns a finding for each of the first fenced brokers.
pub(super) fn fenced_brokers(image: &MetadataImage) -> impl Iterator<Item = Finding> {
    let fenced = image.cluster.brokers.values().filter(|broker| broker.fenced);
    fenced.take(SUBJECTS_MAX).map(|broker| {
        let (id, partitions) = (broker.id, image.topics.iter().flat_map(|topic| topic.partitions.values()));
        let replica_count = partitions.filter(|partition| partition.replicas.contains(&id)).count();
        let cause = match broker.in_controlled_shutdown {
            true => "It has completed a controlled shutdown.",
            false => "Its heartbeats have stopped, or it is still starting.",
        };
        Finding {
            kind: "fenced_broker".to_owned(),
            severity: Severity::Warning,
            subject: Subject::Broker(id.0),
            summary: format!("Broker {id} is fenced, and serves no clients."),
            evidence: vec![cause.to_owned(), format!("It holds {}.", plural(replica_count, "replica"))],
            remedy: format!(
                "Start the broker, or check its log and its connection to the controllers. If it is gone for \
                 good, start a replacement with `ottla serve --join`, and then run \
                 `ottla cluster drain {id}` and `ottla cluster remove {id}`."
            ),
        }
    })
}

/// Returns the replicas outside the ISR, except those that a reassignment is adding.
fn out_of_sync(partition: PartitionState<'_>) -> impl Iterator<Item = BrokerId> {
    let registration = partition.registration;
    let replicas = registration.replicas.iter().copied();
    replicas.filter(|id| !registration.isr.contains(id) && !registration.adding_replicas.contains(id))
}

fn broker_state(image: &MetadataImage, id: BrokerId) -> String {
    let state = match image.cluster.broker(id) {
        None => "is not registered",
        Some(broker) if broker.fenced => "is fenced",
        Some(broker) if broker.in_controlled_shutdown => "is shutting down",
        Some(_) => "is running, but its replicas are behind or offline",
    };
    format!("Broker {id} {state}.")
}
