//! The state that the control plane's thread publishes for the monitor.

use ottla_broker::metrics::Histogram;
use ottla_broker::node::status::NodeStatus;
use ottla_broker::peer::{PeerChannel, PeerRequest, PeerResponse};
use ottla_protocol::wire::Writer;

/// The status of the control plane, and the measurements of its thread.
#[derive(Clone, Debug, Default)]
pub struct ControlPlane {
    /// The state of the node and of its quorum.
    pub status: NodeStatus,
    /// The time for which each input may have waited: the time since the inbox was last empty.
    pub queue_time: Histogram,
    /// The time that each input has taken.
    pub processing_time: Histogram,
    /// The traffic of the quorum.
    pub raft_channel: RaftChannel,
}

/// The quorum requests that this node has sent, and their responses. Sizes exclude the headers.
#[derive(Clone, Copy, Debug, Default)]
pub struct RaftChannel {
    /// Number of requests.
    pub requests: u64,
    /// Total size of the requests.
    pub request_bytes: u64,
    /// Number of responses.
    pub responses: u64,
    /// Total size of the responses.
    pub response_bytes: u64,
}

impl RaftChannel {
    /// Counts `request` if it belongs to the quorum.
    pub fn count_request(&mut self, request: &PeerRequest) {
        if request.channel == PeerChannel::Quorum {
            // The connection encodes the request later and on another thread. Quorum requests are small.
            let mut writer = Writer::new();
            request.body.encode(&mut writer, *request.body.versions().end());
            self.requests += 1;
            self.request_bytes += writer.into_vec().len() as u64;
        }
    }

    /// Counts `response` if it belongs to the quorum.
    pub fn count_response(&mut self, response: &PeerResponse) {
        if let (PeerChannel::Quorum, Ok(received)) = (response.channel, &response.result) {
            self.responses += 1;
            self.response_bytes += received.body.len() as u64;
        }
    }
}
