//! The rules for a cluster that cannot survive one failure.

use std::collections::BTreeSet;

use ottla_metadata::image::MetadataImage;

use crate::format::plural;
use crate::partitions::affected::Affected;
use crate::partitions::replication::{PartitionState, Replication};
use crate::report::{Finding, Severity, Subject};

/// Returns the only finding of these rules for a cluster of one node, which is probably intended.
pub(super) fn single_node() -> Finding {
    Finding {
        kind: "single_node".to_owned(),
        severity: Severity::Notice,
        subject: Subject::Cluster,
        summary: "The cluster has one node, so it cannot survive a failure.".to_owned(),
        evidence: vec!["One broker is registered, and the quorum has one voter.".to_owned()],
        remedy: "For production, start two more nodes with `ottla serve --join HOST:PORT`, and then run \
                 `ottla cluster rebalance --replicas 3`."
            .to_owned(),
    }
}

/// Returns a finding if a majority of the voters is all of them. A count of 0 means unknown.
pub(super) fn of_quorum(voter_count: usize) -> Option<Finding> {
    (1..3).contains(&voter_count).then(|| {
        warning(
            "small_quorum",
            "The cluster has no active controller if one voter fails.".to_owned(),
            format!("The quorum has {}, and needs all of them for a majority.", plural(voter_count, "voter")),
            "Add controllers until there are three, for example with `ottla serve --join HOST:PORT`.",
        )
    })
}

/// Returns one finding for each cause that lets a single failure stop partitions.
pub(super) fn of_partitions(replication: Replication<'_>, is_visible: &dyn Fn(&str) -> bool) -> Vec<Finding> {
    let image = replication.image;
    let affected = |applies: &dyn Fn(PartitionState<'_>) -> bool| {
        let mut affected = Affected::default();
        // The replicas during a reassignment are not those that the operator has chosen.
        let settled = |it: PartitionState<'_>| !it.registration.is_reassigning() && applies(it);
        for (topic, partition) in replication.select(settled, is_visible) {
            affected.add(Some(&topic.name), partition.index);
        }
        Some(affected).filter(|it| !it.is_empty())
    };
    let single_replica = affected(&|it| it.replication_factor() == 1).map(|affected| {
        warning(
            "single_replica",
            format!("There is only one replica of {}, so one lost disk loses records.", affected.total()),
            affected.evidence(),
            "With three brokers or more, run `ottla cluster rebalance --replicas 3`.",
        )
    });
    let needs_all = |it: PartitionState<'_>| it.min_isr > 1 && it.min_isr == it.replication_factor();
    let no_spare_replica = affected(&needs_all).map(|affected| {
        warning(
            "no_spare_replica",
            format!("Writes with acks=all to {} fail if one broker stops.", affected.total()),
            format!("`min.insync.replicas` requires every replica. {}", affected.evidence()),
            "Use one replica more than `min.insync.replicas`: usually 3 replicas and a minimum of 2.",
        )
    });
    let racks: BTreeSet<_> = image.cluster.brokers.values().filter_map(|it| it.rack.as_deref()).collect();
    let single_rack = affected(&|it| racks.len() > 1 && is_in_one_rack(image, it)).map(|affected| {
        warning(
            "single_rack",
            format!("All replicas of {} are in one rack.", affected.total()),
            format!("The brokers are in {}. {}", plural(racks.len(), "rack"), affected.evidence()),
            "Reassign these partitions to brokers in different racks.",
        )
    });
    [single_replica, no_spare_replica, single_rack].into_iter().flatten().collect()
}

/// Returns `true` if the partition has several replicas, and all their brokers name the same rack.
fn is_in_one_rack(image: &MetadataImage, partition: PartitionState<'_>) -> bool {
    let replicas = &partition.registration.replicas;
    let mut racks = replicas.iter().map(|id| image.cluster.broker(*id)?.rack.as_deref());
    let first = racks.next().flatten();
    replicas.len() > 1 && first.is_some() && racks.all(|rack| rack == first)
}

fn warning(kind: &str, summary: String, evidence: String, remedy: &str) -> Finding {
    let (kind, evidence, remedy) = (kind.to_owned(), vec![evidence], remedy.to_owned());
    Finding { kind, severity: Severity::Warning, subject: Subject::Cluster, summary, evidence, remedy }
}
