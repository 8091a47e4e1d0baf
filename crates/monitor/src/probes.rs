//! The probes of this node: whether it is alive, ready, in sync and safe to stop.

mod in_sync;
mod quorum;

use std::sync::atomic::Ordering;

use ottla_broker::node::status::NodeState;
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::plural;
use ottla_reports::health::{self, Downtime, Quorum, QuorumStatus};
use ottla_reports::report::{Health, Reason, SafeToStopQuery};
use tokio::sync::oneshot;

pub use self::in_sync::catch_up;
pub use self::quorum::{QuorumState, describe_quorum};
pub(crate) use self::quorum::{control_plane_report, staleness};
use crate::Monitor;
use crate::partitions::replication::Replication;
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Checks that the shards and the control plane run their event loops. O(shards).
pub fn liveness(sources: &Sources) -> Health {
    let blocked = sources.host.blocked_threads().into_iter();
    blocked.map(|thread| Reason::new("blocked", format!("{thread} is blocked"))).collect()
}

/// Checks that the node serves clients. O(voters).
///
/// A broker that has lost contact with the controller stays ready, because it keeps serving its logs, and
/// the loss of the quorum would otherwise take all brokers out of service at once.
pub fn readiness(sources: &Sources) -> Health {
    let status = sources.node_status();
    let reason = match status.state {
        NodeState::Starting => Some(("starting", "the broker is registering and loading the metadata")),
        NodeState::Recovering => Some(("recovering", "the broker is opening its logs")),
        NodeState::Fenced => Some(("fenced", "the controller has fenced the broker")),
        NodeState::ControlledShutdown | NodeState::Stopping => {
            Some(("stopping", "the node is shutting down"))
        }
        NodeState::Running if status.is_stalled => {
            Some(("blocked", "a shard or the metadata log is blocked"))
        }
        NodeState::Running if sources.has_started.load(Ordering::Relaxed) => None,
        NodeState::Running => Some(("starting", "the node does not accept clients yet")),
    };

    let warnings =
        staleness(sources).map(|reason| Reason::new("stale_metadata", reason)).into_iter().collect();
    Health { warnings, ..reason.map(|(kind, message)| Reason::new(kind, message)).into_iter().collect() }
}

/// Returns the number of a state in Kafka's `BrokerState`, in which a fenced broker stays `RUNNING`.
pub fn broker_state(state: NodeState) -> u8 {
    match state {
        NodeState::Starting => 1,
        NodeState::Recovering => 2,
        NodeState::Running | NodeState::Fenced => 3,
        NodeState::ControlledShutdown => 6,
        NodeState::Stopping => 7,
    }
}

/// Checks that stopping `node` harms no partition and not the quorum. It scans the image, so it must run on a
/// blocking thread. The reasons name only topics for which `may_name` returns `true`.
pub fn safety_of_stop(
    monitor: &Monitor,
    node: BrokerId,
    quorum: Result<&QuorumState, &str>,
    may_name: &dyn Fn(&str) -> bool,
) -> Health {
    let sources = &monitor.sources;
    let image = monitor.sources.image();
    let recovery = if node == sources.config.node.id { local_recovery(monitor) } else { None };
    let staleness = quorum.ok().and_then(|state| state.staleness(&image));
    let quorum = match quorum {
        Ok(state) => state.quorum.clone(),
        Err(error) => Quorum { voters: Vec::new(), status: QuorumStatus::NoLeader(error.to_owned()) },
    };
    let cluster = Replication::new(sources, &image).snapshot(quorum, may_name);
    recovery
        .into_iter()
        .chain(staleness)
        .chain(health::stop_reasons(&cluster, node, Downtime::Rejected))
        .collect()
}

/// Responds to a query, on a blocking thread.
///
/// Errors: `CLUSTER_AUTHORIZATION_FAILED`; `BROKER_ID_NOT_REGISTERED` if the cluster has no such node.
pub(crate) fn query_safe_to_stop(
    monitor: &Monitor,
    viewer: &Viewer<'_>,
    query: &SafeToStopQuery,
) -> Result<Health, ErrorCode> {
    viewer.check_cluster(AclOperation::Describe)?;

    let node = BrokerId(query.node);
    let voters = monitor.sources.node_status().quorum.voters;
    let cluster = &viewer.image.cluster;
    let is_registered = cluster.brokers.contains_key(&node) || cluster.controllers.contains_key(&node);
    if !is_registered && voters.iter().all(|voter| voter.id != node) {
        return Err(ErrorCode::BROKER_ID_NOT_REGISTERED);
    }

    // `Handle::block_on` would panic if the runtime shuts down meanwhile.
    let (sender, result) = oneshot::channel();
    let describing = describe_quorum(&monitor.sources);
    tokio::spawn(async move { drop(sender.send(describing.await)) });
    let quorum = result.blocking_recv().map_err(|_| ErrorCode::BROKER_NOT_AVAILABLE)?;
    Ok(safety_of_stop(monitor, node, quorum.as_ref().map_err(String::as_str), &|topic| {
        viewer.sees_topic(topic)
    }))
}

/// Returns a reason if this node is recovering its logs, which the next start would have to repeat.
fn local_recovery(monitor: &Monitor) -> Option<Reason> {
    if matches!(monitor.sources.node_status().state, NodeState::Starting | NodeState::Recovering) {
        return Some(Reason::new("recovering", "the broker is still starting"));
    }

    let count = monitor.partitions.latest().unrecovered_count();
    if count == 0 {
        return None;
    }
    Some(Reason::new("recovering", format!("the broker has {} to recover", plural(count, "log"))))
}
