//! The health rules: pure functions of a [`Snapshot`] of the cluster.
//!
//! ```text
//! a node's metadata image ──┐              ┌─► findings:     ottla diagnose, ottla cluster, the console
//! Kafka's APIs ─────────────┼─► Snapshot ──┼─► stop_reasons: ottla health --safe-to-stop, migrate roll
//! a migration's survey ─────┘              └─► predicates:   metrics, migrate check
//! ```
//!
//! A source fills in what it knows, and a rule reports nothing about the rest. Rules that need a node's
//! history, such as those for groups and uploads, are beside their samples.

pub mod affected;
pub(crate) mod brokers;
mod disks;
mod implicit_topics;
pub(crate) mod quorum;
mod redundancy;
mod replication;
mod safe_to_stop;
mod snapshot;

use std::cmp::Reverse;

pub use self::implicit_topics::CONFIG_KEYS;
pub use self::quorum::{FETCH_TIMEOUT, Quorum, QuorumStatus, ReplicaState, TARGET_VOTER_COUNT, VOTER_REMEDY};
pub use self::safe_to_stop::{Downtime, stop_reasons};
pub use self::snapshot::{Broker, BrokerState, Config, Disk, Partition, Snapshot, Topic, TopicSize};
use crate::report::Finding;

/// The key of the minimum number of in-sync replicas, on topics and brokers.
pub const MIN_ISR: &str = "min.insync.replicas";

/// Maximum number of findings of one kind that are each about one topic or broker.
pub const SUBJECTS_MAX: usize = 10;

/// Returns the findings about the cluster, most severe first.
#[must_use]
pub fn findings(cluster: &Snapshot<'_>) -> Vec<Finding> {
    let mut findings = partition_findings(cluster);
    findings.extend(implicit_topics::findings(cluster));
    findings.extend(quorum::findings(&cluster.quorum, cluster.is_single_node()));
    findings.extend(brokers::findings(cluster));
    findings.extend(replication::unbalanced_leaders(cluster));
    findings.extend(cluster.brokers.iter().flat_map(|(id, broker)| disks::of_broker(*id, &broker.disks)));

    sort(&mut findings);
    omit_stale(&mut findings);
    findings
}

/// Removes the findings about the choice of leaders if there is no active controller. The leaders are then
/// unknown, and no election can take place.
pub(crate) fn omit_stale(findings: &mut Vec<Finding>) {
    if findings.iter().any(|finding| finding.kind == quorum::NO_CONTROLLER) {
        findings.retain(|finding| !["not_preferred", "unbalanced_leaders"].contains(&finding.kind.as_str()));
    }
}

/// Returns the findings that need no right on the cluster, because any client of the visible topics can
/// observe their effects.
pub fn client_findings(cluster: &Snapshot<'_>) -> Vec<Finding> {
    let mut findings = partition_findings(cluster);
    findings.extend(implicit_topics::no_offsets_topic(cluster));
    findings
}

fn partition_findings(cluster: &Snapshot<'_>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(quorum::no_controller(&cluster.quorum));
    findings.extend(replication::findings(cluster));
    findings.extend(redundancy::findings(cluster));
    findings
}

/// Sorts `findings` by descending severity, and then by subject and kind.
pub(crate) fn sort(findings: &mut [Finding]) {
    findings.sort_by_cached_key(|finding| {
        (Reverse(finding.severity), finding.subject.clone(), finding.kind.clone())
    });
}
