//! Error messages about nodes of another cluster. The usual cause is a node that formed a new cluster on an
//! empty disk.

use ottla_protocol::time::Monotonic;

use crate::log_event::{ForeignNode, LogEvent};
use crate::log_throttle::LogThrottle;
use crate::peer::PeerAddress;
use crate::request::RequestContext;

/// Maximum number of characters that are logged of a cluster id from the wire. A generated one has 22.
const LOGGED_ID_LENGTH_MAX: usize = 64;

/// Rate-limited log of cluster id mismatches, in both directions.
#[derive(Debug)]
pub(crate) struct MismatchLog {
    cluster_id: String,
    received: LogThrottle,
    sent: LogThrottle,
}

impl MismatchLog {
    /// Creates the log for a node of the cluster `cluster_id`.
    pub(crate) fn new(cluster_id: String) -> Self {
        Self { cluster_id, received: LogThrottle::default(), sent: LogThrottle::default() }
    }

    /// Logs an error if `cluster_id`, from a received request, is that of another cluster.
    pub(crate) fn check_request(
        &mut self,
        context: &RequestContext,
        cluster_id: Option<&str>,
        now: Monotonic,
    ) {
        if let Some(other) = cluster_id.filter(|id| *id != self.cluster_id)
            && let Some(suppressed) = self.received.allow(now)
        {
            let other: String = other.chars().take(LOGGED_ID_LENGTH_MAX).collect();
            let node = ForeignNode::Host(context.client_address.to_string());
            tracing::error!(
                event = LogEvent::ClusterIdMismatch { node, cluster_id: Some(other.clone()) }.as_field(),
                cluster_id = self.cluster_id,
                other_cluster_id = other,
                remote_addr = %context.client_address,
                api = %context.api_key,
                suppressed,
                "cluster id mismatch: rejected a request from a node of another cluster; if this node was started \
                 on an empty disk, it has formed a second cluster"
            );
        }
    }

    /// Logs that the node at `address` has responded with `INCONSISTENT_CLUSTER_ID`.
    pub(crate) fn rejected_by(&mut self, address: &PeerAddress, now: Monotonic) {
        if let Some(suppressed) = self.sent.allow(now) {
            let node = ForeignNode::Host(address.host.to_string());
            tracing::error!(
                event = LogEvent::ClusterIdMismatch { node, cluster_id: None }.as_field(),
                cluster_id = self.cluster_id,
                host = &*address.host,
                port = address.port,
                suppressed,
                "cluster id mismatch: the node at this address belongs to another cluster (INCONSISTENT_CLUSTER_ID)"
            );
        }
    }
}
