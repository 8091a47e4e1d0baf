//! The rules for partitions that cannot survive one failure. That may be intended, except in an internal
//! topic.

use ottla_protocol::collect::CollectTree;

use super::affected::Affected;
use super::{MIN_ISR, Partition, Snapshot, Topic};
use crate::format::plural;
use crate::report::{Finding, Severity, Subject};

/// Returns one finding for each cause that lets a single failure stop partitions.
pub(super) fn findings(cluster: &Snapshot<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for is_internal in [true, false] {
        findings.extend(below_min_isr(cluster, is_internal));
        if !cluster.is_single_node() {
            findings.extend(single_replica(cluster, is_internal));
        }
    }
    findings.extend(no_spare_replica(cluster));
    findings.extend(single_rack(cluster));
    findings
}

/// Summarizes the partitions for which `applies` returns `true`. The replicas during a reassignment are not
/// those that the operator has chosen, so such partitions are left out.
fn assigned(
    cluster: &Snapshot<'_>,
    includes: &dyn Fn(&Topic<'_>) -> bool,
    applies: &dyn Fn(&Partition<'_>) -> bool,
) -> Option<Affected> {
    cluster.affected(&|topic| includes(topic), &|partition| !partition.is_reassigning && applies(partition))
}

fn total(affected: &Affected, is_internal: bool) -> String {
    affected.total() + if is_internal { " of internal topics" } else { "" }
}

/// Finds partitions with one replica, in the internal topics or in the others. That is a warning only in an
/// internal topic, and only if the cluster has brokers for more replicas.
fn single_replica(cluster: &Snapshot<'_>, is_internal: bool) -> Option<Finding> {
    let affected = assigned(cluster, &|topic| topic.is_internal == is_internal, &|partition| {
        partition.has_single_replica()
    })?;

    // The remedy must be possible. Only open brokers accept new replicas: those that are up and not cordoned.
    let factor = cluster.open_broker_count().min(3);
    let remedy = match factor {
        0 | 1 => "Add brokers, and then run `ottla cluster rebalance --replicas 3`.".to_owned(),
        _ => format!(
            "Run `ottla topic alter {} --replication-factor {factor}`, or give all topics at least that many \
             replicas with `ottla cluster rebalance --replicas {factor}`.",
            affected.first_topic()
        ),
    };

    Some(Finding::new(
        "single_replica",
        if is_internal && factor > 1 { Severity::Warning } else { Severity::Notice },
        Subject::Cluster,
        format!(
            "There is only one replica of {}, so one lost disk loses records.",
            total(&affected, is_internal)
        ),
        vec![affected.evidence()],
        remedy,
    ))
}

fn below_min_isr(cluster: &Snapshot<'_>, is_internal: bool) -> Option<Finding> {
    let is_below = |partition: &Partition<'_>| partition.replication_factor() < partition.configured_min_isr;
    let affected = assigned(cluster, &|topic| topic.is_internal == is_internal, &is_below)?;

    Some(Finding::new(
        "min_isr_above_replicas",
        if is_internal { Severity::Warning } else { Severity::Notice },
        Subject::Cluster,
        format!("There are fewer replicas of {} than {MIN_ISR}.", total(&affected, is_internal)),
        vec![format!("Their records have fewer copies than required. {}", affected.evidence())],
        format!(
            "Add replicas with `ottla topic alter {topic} --replication-factor N`, or lower the minimum with \
             `ottla topic alter {topic} --set {MIN_ISR}=N`.",
            topic = affected.first_topic()
        ),
    ))
}

fn no_spare_replica(cluster: &Snapshot<'_>) -> Option<Finding> {
    let affected = assigned(cluster, &|_| true, &|partition| partition.needs_all_replicas())?;
    Some(Finding::new(
        "no_spare_replica",
        Severity::Notice,
        Subject::Cluster,
        format!("Writes with acks=all to {} fail if one broker stops.", affected.total()),
        vec![format!("`{MIN_ISR}` requires every replica. {}", affected.evidence())],
        format!(
            "Use one replica more than `{MIN_ISR}`, usually 3 replicas and a minimum of 2: `ottla topic alter \
             {} --replication-factor N`.",
            affected.first_topic()
        ),
    ))
}

fn single_rack(cluster: &Snapshot<'_>) -> Option<Finding> {
    let racks = cluster.brokers.values().filter_map(|broker| broker.rack.as_deref()).collect_set();
    let affected =
        assigned(cluster, &|_| true, &|partition| racks.len() > 1 && is_in_one_rack(cluster, partition))?;
    Some(Finding::new(
        "single_rack",
        Severity::Notice,
        Subject::Cluster,
        format!("All replicas of {} are in one rack.", affected.total()),
        vec![format!("The brokers are in {}. {}", plural(racks.len(), "rack"), affected.evidence())],
        "Run `ottla cluster rebalance`, which spreads each partition that is not pinned over the racks.",
    ))
}

/// Returns `true` if the partition has several replicas, and all their brokers name the same rack.
fn is_in_one_rack(cluster: &Snapshot<'_>, partition: &Partition<'_>) -> bool {
    let mut racks = partition.replicas.iter().map(|id| cluster.brokers.get(id)?.rack.as_deref());
    let first = racks.next().flatten();
    partition.replicas.len() > 1 && first.is_some() && racks.all(|rack| rack == first)
}
