//! Periodic tasks of the active controller and probes of broker listeners: crashed or unresponsive brokers
//! are fenced, which triggers leader elections.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{BrokerRegistration, MetadataImage};
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

use crate::node::controller::failure_detector::{FailureDetector, ProbeResult};
use crate::node::controller::silence_detector::Action;
use crate::node::{Node, NodeEffect, Phase};
use crate::peer::{PeerAddress, PeerBody, PeerChannel, PeerError, PeerRequest, PeerResponse};
use crate::request::ConnectionId;

/// Timeout of one probe of a broker's listener.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
// A response carries only the id of its request, so the id of a probe encodes all that its handler needs:
//
//     id = base of the kind of probe + endpoint index * ENDPOINT_ID_STEP + broker id

/// First request id of failure probes; the broker id is added. Lower ids belong to the other requests on the
/// lifecycle channel.
const FAILURE_PROBE_ID_BASE: u64 = 1 << 32;
/// Amount added to a probe's request id for each endpoint index.
const ENDPOINT_ID_STEP: u64 = 1 << 33;
/// First request id of the probes of silent brokers.
const SILENCE_PROBE_ID_BASE: u64 = 1 << 61;
/// First request id of reachability probes, which go to live brokers.
const REACHABILITY_PROBE_ID_BASE: u64 = 1 << 62;
/// First request id of the reachability probes that are repeated on a new connection.
const REPEATED_PROBE_ID_BASE: u64 = 1 << 63;

impl Node {
    /// Runs the controller's periodic tasks if they are due. Brokers that the metadata log lists from an
    /// earlier run are fenced when their sessions expire.
    pub(in crate::node) fn run_periodic_tasks(&mut self) {
        if self.periodic_tasks_deadline() > self.now.mono {
            return;
        }

        let id = self.identity.node_id;
        let now = self.now.mono;
        if self.controller_channel.is_none() {
            // In single-node mode the local broker sends no heartbeats, so its session is renewed here.
            self.control().controller.broker_registered(id, now);
        }

        self.fence_silent_brokers();

        let time = self.now;
        let swept = self.control().controller.sweep_delegation_tokens(time);
        self.append(swept);
        let checked_time = self.shared_clock().check(time);
        let swept = self.control().controller.sweep_trash(now, checked_time);
        self.append(swept);

        // Each step builds on the records of the previous one. Its response is `true` if another step is due.
        loop {
            let outcome = self.control().controller.run_periodic_tasks(now);
            let has_more = outcome.response;
            if self.append(outcome).is_none() || !has_more {
                return;
            }
        }
    }

    /// Returns the time at which [`Self::run_periodic_tasks`] is due; never, unless this node is the active
    /// controller.
    pub(in crate::node) fn periodic_tasks_deadline(&self) -> Monotonic {
        let may_decide = self.controller_channel.is_some() || self.phase == Phase::Running;
        let Some(control) = self.control.as_ref().filter(|control| may_decide && control.is_active()) else {
            return Monotonic::NEVER;
        };

        // The only broker of a single node has no session that could expire, so an idle node need not wake
        // for it.
        let mut unfenced = control.controller.image().cluster.unfenced_brokers();
        let has_sessions =
            unfenced.any(|broker| self.controller_channel.is_some() || broker.id != self.identity.node_id);
        let of_brokers = if has_sessions {
            control.controller.periodic_tasks_deadline()
        } else {
            control.controller.partition_tasks_deadline()
        };

        let detectors = self.failure_detector.poll_deadline().min(self.silence_detector.poll_deadline());
        let sweeps = control.controller.token_sweep_deadline().min(control.controller.trash_sweep_deadline());
        of_brokers.min(detectors).min(sweeps)
    }

    /// Performs the actions of the silence detector that are due.
    fn fence_silent_brokers(&mut self) {
        while let Some(control) = &self.control
            && let Some(action) =
                self.silence_detector.poll(&control.controller.image().cluster, self.now.mono)
        {
            match action {
                Action::Probe(id) => {
                    if let Some(endpoint) = self.reachable_brokers.reached_endpoint(id) {
                        self.send_probe(id, endpoint, SILENCE_PROBE_ID_BASE);
                    }
                }
                Action::Fence(id) => {
                    tracing::warn!(broker = %id, "broker is not responding; fencing it before its session expires");
                    let outcome = control.controller.fence_broker(id);
                    self.append(outcome);
                }
            }
        }
    }

    /// Reports the brokers that `image` is the first to show as fenced to the silence detector.
    pub(in crate::node) fn track_fences(&mut self, image: &MetadataImage, changes: &MetadataChanges) {
        let changed = changes.brokers.iter().filter_map(|id| image.cluster.broker(*id));
        for broker in changed.filter(|broker| broker.fenced) {
            if self.published.cluster.broker(broker.id).is_some_and(|before| !before.fenced) {
                self.silence_detector.on_fenced(broker, self.now.mono);
            }
        }
    }

    /// Handles the closing of a connection that carried a broker's heartbeats.
    pub(in crate::node) fn on_heartbeat_connection_closed(&mut self, connection: ConnectionId) {
        self.failure_detector.connection_closed(connection, self.now.mono);
        self.probe_brokers();
    }

    /// Probes all unfenced brokers. A new active controller has no connection to the brokers that crashed
    /// together with its predecessor, so no closed connection would reveal them.
    pub(in crate::node) fn suspect_brokers(&mut self) {
        // Connections recorded in an earlier epoch are out of date.
        self.failure_detector = FailureDetector::default();

        let own = self.identity.node_id;
        let now = self.now.mono;
        let control = self.control.as_ref().expect("the metadata log is open");
        let cluster = &control.controller.image().cluster;
        let predecessor = control.metadata_log.quorum().predecessor().and_then(|id| cluster.broker(id));
        self.silence_detector.activate(predecessor.map(|broker| &**broker), now);

        let brokers = cluster.unfenced_brokers().map(|broker| broker.id);
        for id in brokers.filter(|id| *id != own).collect::<Vec<_>>() {
            self.failure_detector.suspect(id, now);
        }
        self.probe_brokers();
    }

    /// Sends the failure probes that are due.
    pub(in crate::node) fn probe_brokers(&mut self) {
        while let Some(id) = self.failure_detector.poll_probe(self.now.mono) {
            if !self.probe(id, 0) {
                self.failure_detector.on_probe_result(id, ProbeResult::Inconclusive, self.now.mono);
            }
        }
    }

    /// Probes newly unfenced brokers to learn whether this node can reach them; otherwise a refused
    /// connection proves nothing later. Every controller does this, because any of them may become the active
    /// one.
    pub(in crate::node) fn probe_new_brokers(&mut self) {
        let own = self.identity.node_id;
        let is_controller = self.registration_info.as_ref().is_some_and(|info| info.controller.is_some())
            || self.controller_channel.as_ref().is_some_and(|channel| channel.controller.is_some());
        if !is_controller {
            return;
        }

        let published = Arc::clone(&self.published);
        for broker in published.cluster.unfenced_brokers().filter(|broker| broker.id != own) {
            if self.reachable_brokers.track(broker.id, broker.epoch.0) {
                self.send_probe(broker.id, 0, REACHABILITY_PROBE_ID_BASE);
            }
        }
    }

    /// Handles an accepted broker heartbeat.
    pub(in crate::node) fn on_heartbeat(&mut self, broker: BrokerId, connection: ConnectionId) {
        self.failure_detector.on_heartbeat(broker, connection);
        if broker != self.identity.node_id && self.reachable_brokers.should_retry(broker) {
            self.send_probe(broker, 0, REACHABILITY_PROBE_ID_BASE);
        }
    }

    /// Probes one endpoint of a suspected broker. Returns `false` if the broker has no endpoint with that
    /// index.
    fn probe(&mut self, id: BrokerId, endpoint: u64) -> bool {
        self.send_probe(id, endpoint, FAILURE_PROBE_ID_BASE)
    }

    /// Sends an ApiVersions request to the broker's endpoint with this index. `id_base` selects the kind of
    /// probe. Returns `false` if the broker has no such endpoint.
    fn send_probe(&mut self, id: BrokerId, endpoint: u64, id_base: u64) -> bool {
        // Only the active controller sends failure probes, and it has the newest registration.
        let image = if id_base == FAILURE_PROBE_ID_BASE {
            self.control().controller.image()
        } else {
            &*self.published
        };
        let Some(to) = image.cluster.broker(id).and_then(|broker| address(broker, endpoint)) else {
            return false;
        };

        self.effects.push_back(NodeEffect::SendToPeer(PeerRequest {
            to,
            channel: PeerChannel::Lifecycle,
            id: id_base + u64::from(id.0.unsigned_abs()) + endpoint * ENDPOINT_ID_STEP,
            body: PeerBody::new(ApiVersionsRequest {
                client_software_name: "ottla".to_owned(),
                client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
                ..Default::default()
            }),
            timeout: PROBE_TIMEOUT,
        }));
        true
    }

    /// Handles the result of a probe, and fences the broker if its process is gone.
    pub(in crate::node) fn on_probe_response(&mut self, response: &PeerResponse) {
        let Ok(id) = i32::try_from(response.id % FAILURE_PROBE_ID_BASE).map(BrokerId) else { return };

        // A response to the probe of a silent broker shows that the broker does not hang.
        if (SILENCE_PROBE_ID_BASE..REACHABILITY_PROBE_ID_BASE).contains(&response.id) {
            if response.result.is_ok() {
                self.silence_detector.on_probe_response(id, self.now.mono);
            }
            return;
        }

        // Any other probe may show that this node can reach the endpoint. A reachability probe that fails is
        // repeated once on a new connection, or moves on to the broker's next endpoint.
        let is_reachability_probe = response.id >= REACHABILITY_PROBE_ID_BASE;
        let endpoint = response.id % REACHABILITY_PROBE_ID_BASE / ENDPOINT_ID_STEP;
        let is_repeated = response.id >= REPEATED_PROBE_ID_BASE;
        match response.result {
            Ok(_) | Err(PeerError::UnsupportedVersion) => self.reachable_brokers.mark_reached(id, endpoint),
            // A listener that requires a login may close the connection after the handshake.
            Err(PeerError::Disconnected) if is_repeated => self.reachable_brokers.mark_reached(id, endpoint),
            // The connection may have led to the broker's previous process.
            Err(PeerError::Disconnected | PeerError::TimedOut) if is_reachability_probe && !is_repeated => {
                self.send_probe(id, endpoint, REPEATED_PROBE_ID_BASE);
            }
            Err(PeerError::Refused | PeerError::Unreachable | PeerError::TimedOut)
                if is_reachability_probe =>
            {
                self.send_probe(id, endpoint + 1, REACHABILITY_PROBE_ID_BASE);
            }
            Err(_) => {}
        }

        // The rest handles failure probes. A refused connection proves a crash only if every endpoint refuses
        // it, and if this node has reached the broker before.
        if is_reachability_probe || !self.control().is_active() {
            return;
        }
        let result = match response.result {
            // Some endpoints are meant for clients on other networks, and do not lead to the broker from
            // here. Try the next one.
            Err(PeerError::Refused) if self.probe(id, endpoint + 1) => return,
            Err(PeerError::Refused) if self.reachable_brokers.reached_endpoint(id).is_some() => {
                ProbeResult::Refused
            }
            _ => ProbeResult::Inconclusive,
        };
        if !self.failure_detector.on_probe_result(id, result, self.now.mono) {
            return;
        }

        if self.control().controller.image().cluster.is_active(id) {
            tracing::info!(broker = %id, "broker process is gone (connection refused); ending its session");
        }
        self.control().controller.end_session(id);
        self.run_periodic_tasks();
    }
}

/// Returns `true` if `response` belongs to a probe.
pub(in crate::node) fn is_probe(response: &PeerResponse) -> bool {
    response.id >= FAILURE_PROBE_ID_BASE
}

/// Returns the address of the broker's endpoint with this index.
fn address(broker: &BrokerRegistration, endpoint: u64) -> Option<PeerAddress> {
    let endpoint = broker.endpoints.get(usize::try_from(endpoint).ok()?)?;
    Some(PeerAddress {
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        listener: endpoint.listener.as_str().into(),
    })
}
