//! The decision whether a node has caught up with its cluster after a start.

use ottla_broker::node::status::QuorumRole;
use ottla_reports::format::plural;
use ottla_reports::report::{Health, Reason};

use crate::sources::Sources;

/// Checks that this node is in the ISRs of its partitions, and that it votes if it is to join the voters. It
/// scans the image, so it must run on a blocking thread. The reasons name no topics.
///
/// A partition without a leader does not count, because one lost partition would otherwise keep the brokers
/// of all its replicas out of service. Neither does a replica that a reassignment is adding.
pub fn catch_up(sources: &Sources) -> Health {
    let config = &sources.config;
    let image = sources.image();
    let node = config.node.id;
    let mut reasons = Vec::new();

    // An image from before the registration may still list the previous incarnation in the ISRs.
    if config.node.roles.broker && !image.cluster.is_active(node) {
        reasons.push(Reason::new("starting", "the broker is not active in its own metadata yet"));
    }

    let partitions =
        image.topics.iter().flat_map(|topic| topic.partitions.iter().map(|(_, partition)| partition));
    let lagging_count = partitions
        .filter(|partition| partition.has_leader() && partition.replicas.contains(&node))
        .filter(|partition| !partition.isr.contains(&node) && !partition.adding_replicas.contains(&node))
        .count();
    if lagging_count > 0 {
        let message = format!("the broker is not in the ISR of {}", plural(lagging_count, "partition"));
        reasons.push(Reason::new("out_of_sync", message));
    }

    // A voter with a replaced disk is an observer until it has replaced its entry in the voter set.
    let is_voting = matches!(sources.node_status().quorum.role, QuorumRole::Follower | QuorumRole::Leader);
    if config.node.roles.controller && config.quorum.auto_join && !is_voting {
        reasons.push(Reason::new("not_voting", "the node has not joined the voters of the quorum yet"));
    }

    reasons.into_iter().collect()
}
