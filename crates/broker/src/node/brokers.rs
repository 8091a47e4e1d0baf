//! The active controller looks after its brokers: it fences those that are dead or silent, and elections follow.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::image::BrokerRegistration;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

use super::suspicion::{ProbeResult, Suspicions};
use super::{Node, NodeEffect, Phase};
use crate::peer::{PeerAddress, PeerBody, PeerChannel, PeerError, PeerRequest, PeerResponse};
use crate::request::ConnectionId;

/// How long a broker's listener may take to say that somebody is there.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Probes are numbered by their brokers, from here on: the lifecycle's channel has other messages, too.
const PROBES: u64 = 1 << 32;
/// What the number grows by with each endpoint of the broker.
const NEXT_ENDPOINT: u64 = 1 << 33;
/// Those of brokers that live are numbered from here on.
const GREETINGS: u64 = 1 << 62;

impl Node {
    /// What the controller does of its own accord. Other brokers that a log of former days has registered are fenced when
    /// their sessions end.
    pub(super) fn upkeep(&mut self) {
        if self.upkeep_deadline() > self.now.mono {
            return;
        }
        let (id, now) = (self.identity.node_id, self.now.mono);
        if self.member.is_none() {
            // This process need not prove to itself that it lives.
            self.control().controller.broker_registered(id, now);
        }
        loop {
            let outcome = self.control().controller.upkeep(now);
            let goes_on = outcome.response;
            if self.append(outcome).is_none() || !goes_on {
                return;
            }
        }
    }

    pub(super) fn upkeep_deadline(&self) -> Monotonic {
        let may_decide = self.member.is_some() || self.phase == Phase::Running;
        let Some(control) = self.control.as_ref().filter(|control| may_decide && control.is_active()) else {
            return Monotonic::NEVER;
        };
        let mut unfenced = control.controller.image().cluster.unfenced_brokers();
        let of_brokers = if unfenced.any(|broker| self.member.is_some() || broker.id != self.identity.node_id)
        {
            control.controller.next_upkeep()
        } else {
            control.controller.next_round()
        };
        of_brokers.min(self.suspicions.poll_deadline())
    }

    /// A connection through which a broker sent its heartbeats is gone.
    pub(super) fn heartbeats_ended(&mut self, connection: ConnectionId) {
        self.suspicions.connection_closed(connection, self.now.mono);
        self.probe_brokers();
    }

    /// A new controller never heard the heartbeats of the brokers that died with the last one: it tries them all.
    pub(super) fn suspect_brokers(&mut self) {
        // What an earlier term of this controller knew of connections is out of date.
        self.suspicions = Suspicions::default();
        let (own, now) = (self.identity.node_id, self.now.mono);
        let brokers = self.control().controller.image().cluster.unfenced_brokers().map(|broker| broker.id);
        for id in brokers.filter(|id| *id != own).collect::<Vec<_>>() {
            self.suspicions.suspect(id, now);
        }
        self.probe_brokers();
    }

    /// Tries the listeners of brokers that may be dead.
    pub(super) fn probe_brokers(&mut self) {
        while let Some(id) = self.suspicions.poll_probe(self.now.mono) {
            if !self.probe(id, 0) {
                self.suspicions.probed(id, ProbeResult::Unclear, self.now.mono);
            }
        }
    }

    /// Tries the brokers that have begun to serve, so that it is known later what a refusal proves. Every controller does: any may become the
    /// active one.
    pub(super) fn greet_brokers(&mut self) {
        let own = self.identity.node_id;
        let is_controller = self.introduction.as_ref().is_some_and(|own| own.controller.is_some())
            || self.member.as_ref().is_some_and(|own| own.controller.is_some());
        if !is_controller {
            return;
        }
        let published = Arc::clone(&self.published);
        for broker in published.cluster.unfenced_brokers().filter(|broker| broker.id != own) {
            if self.acquaintances.meet(broker.id, broker.epoch.0) {
                self.try_listener(broker.id, 0, GREETINGS);
            }
        }
    }

    /// A broker has sent its heartbeat.
    pub(super) fn heard_of(&mut self, broker: BrokerId, connection: ConnectionId) {
        self.suspicions.heard_of(broker, connection);
        if broker != self.identity.node_id && self.acquaintances.tries_again(broker) {
            self.try_listener(broker, 0, GREETINGS);
        }
    }

    /// Tries an endpoint of a broker that may be dead. `false` if it has no more.
    fn probe(&mut self, id: BrokerId, endpoint: u64) -> bool {
        self.try_listener(id, endpoint, PROBES)
    }

    fn try_listener(&mut self, id: BrokerId, endpoint: u64, first_number: u64) -> bool {
        let image = if first_number == PROBES { self.control().controller.image() } else { &*self.published };
        let Some(to) = image.cluster.broker(id).and_then(|broker| address(broker, endpoint)) else {
            return false;
        };
        self.effects.push_back(NodeEffect::SendToPeer(PeerRequest {
            to,
            channel: PeerChannel::Lifecycle,
            id: first_number + u64::from(id.0.unsigned_abs()) + endpoint * NEXT_ENDPOINT,
            body: PeerBody::new(ApiVersionsRequest::default()),
            timeout: PROBE_TIMEOUT,
        }));
        true
    }

    /// What a broker's listener said.
    pub(super) fn broker_probed(&mut self, response: &PeerResponse) {
        let Ok(id) = i32::try_from(response.id % PROBES).map(BrokerId) else { return };
        let (is_greeting, endpoint) = (response.id >= GREETINGS, response.id % GREETINGS / NEXT_ENDPOINT);
        let is_refused = match response.result {
            Err(PeerError::Refused | PeerError::Unreachable) if is_greeting => {
                self.try_listener(id, endpoint + 1, GREETINGS);
                return;
            }
            Err(PeerError::Refused) => true,
            Err(PeerError::Unreachable | PeerError::Overloaded) => false,
            _ => {
                self.acquaintances.reached(id);
                false
            }
        };
        if is_greeting || !self.control().is_active() {
            return;
        }
        let result = match is_refused {
            // Some endpoints are only for clients elsewhere: what this node finds at such an address is not the broker.
            true if self.probe(id, endpoint + 1) => return,
            true if self.acquaintances.has_reached(id) => ProbeResult::Refused,
            _ => ProbeResult::Unclear,
        };
        if !self.suspicions.probed(id, result, self.now.mono) {
            return;
        }
        tracing::info!(broker = %id, "the broker's process is gone");
        self.control().controller.end_session(id);
        self.upkeep();
    }
}

/// Whether this answers an attempt to reach a broker that may be dead.
pub(super) fn is_probe(response: &PeerResponse) -> bool {
    response.id >= PROBES
}

/// Where a broker listens, by one of its endpoints.
fn address(broker: &BrokerRegistration, endpoint: u64) -> Option<PeerAddress> {
    let endpoint = broker.endpoints.get(usize::try_from(endpoint).ok()?)?;
    Some(PeerAddress {
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        listener: endpoint.listener.as_str().into(),
    })
}
