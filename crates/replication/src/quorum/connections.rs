//! Tracking of in-flight requests and retry backoff for each peer.
//!
//! A peer has at most one request in flight. A follower has at most one Fetch in flight in total, so no batch
//! is fetched twice. After a failure, the peer gets no request until the backoff has passed. A role change
//! forgets all in-flight requests, so their responses are ignored. Source: Kafka `RequestManager`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::random::Random;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

use super::rpc::CorrelationId;

/// The recipient of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The node id, or a unique negative id for a bootstrap server, whose node id is unknown.
    pub id: BrokerId,
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

#[derive(Clone, Copy, Debug)]
enum Connection {
    Awaiting { correlation_id: CorrelationId, until: Monotonic },
    BackingOff { until: Monotonic },
}

/// The readiness of a peer for a new request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Ready,
    Awaiting { until: Monotonic },
    TimedOut,
    BackingOff { until: Monotonic },
}

/// The requests in flight and the backoffs. A peer without an entry is ready.
#[derive(Debug)]
pub(super) struct Connections {
    /// The servers that a replica asks for the leader.
    bootstrap: Vec<Destination>,
    connections: BTreeMap<BrokerId, Connection>,
    request_timeout: Duration,
    retry_backoff: Duration,
    last_correlation_id: u64,
}

impl Connections {
    pub(super) fn new(
        bootstrap: Vec<Destination>,
        request_timeout: Duration,
        retry_backoff: Duration,
    ) -> Self {
        let connections = BTreeMap::new();
        Self { bootstrap, connections, request_timeout, retry_backoff, last_correlation_id: 0 }
    }

    pub(super) fn status(&self, id: BrokerId, now: Monotonic) -> Status {
        match self.connections.get(&id) {
            None => Status::Ready,
            Some(Connection::Awaiting { until, .. }) if *until <= now => Status::TimedOut,
            Some(Connection::Awaiting { until, .. }) => Status::Awaiting { until: *until },
            Some(Connection::BackingOff { until }) if *until <= now => Status::Ready,
            Some(Connection::BackingOff { until }) => Status::BackingOff { until: *until },
        }
    }

    /// Registers a request that is sent now, and returns its correlation id. `Err` holds the time until which
    /// the peer is busy or backing off.
    pub(super) fn begin(&mut self, id: BrokerId, now: Monotonic) -> Result<CorrelationId, Monotonic> {
        match self.status(id, now) {
            Status::Awaiting { until } | Status::BackingOff { until } => return Err(until),
            Status::Ready | Status::TimedOut => {}
        }

        self.last_correlation_id += 1;
        let correlation_id = CorrelationId(self.last_correlation_id);
        let until = now + self.request_timeout;
        self.connections.insert(id, Connection::Awaiting { correlation_id, until });
        Ok(correlation_id)
    }

    /// Returns the time at which the in-flight request to the peer times out, if there is one.
    pub(super) fn busy_until(&self, id: BrokerId) -> Option<Monotonic> {
        match self.connections.get(&id) {
            Some(Connection::Awaiting { until, .. }) => Some(*until),
            _ => None,
        }
    }

    /// Returns the peer from which a response with `correlation_id` is expected.
    pub(super) fn expects(&self, correlation_id: CorrelationId) -> Option<BrokerId> {
        self.connections.iter().find_map(|(id, connection)| match connection {
            Connection::Awaiting { correlation_id: expected, .. } if *expected == correlation_id => Some(*id),
            _ => None,
        })
    }

    /// Completes a request, and starts the backoff if it failed. An unexpected response changes nothing.
    pub(super) fn finish(&mut self, correlation_id: CorrelationId, is_success: bool, now: Monotonic) {
        let Some(id) = self.expects(correlation_id) else { return };
        if is_success {
            self.connections.remove(&id);
        } else {
            let until = now + self.retry_backoff;
            self.connections.insert(id, Connection::BackingOff { until });
        }
    }

    /// Forgets the in-flight request or backoff of one peer.
    pub(super) fn reset(&mut self, id: BrokerId) {
        self.connections.remove(&id);
    }

    /// Forgets the in-flight request to `peer`, and backs off from it until `until`, also as a bootstrap
    /// server.
    pub(super) fn avoid(&mut self, peer: &Destination, until: Monotonic) {
        let aliases =
            self.bootstrap.iter().filter(|server| server.host == peer.host && server.port == peer.port);
        for id in aliases.map(|alias| alias.id).chain([peer.id]) {
            self.connections.insert(id, Connection::BackingOff { until });
        }
    }

    /// Forgets all in-flight requests and backoffs.
    pub(super) fn reset_all(&mut self) {
        self.connections.clear();
    }

    /// Replaces the bootstrap servers.
    pub(super) fn set_bootstrap(&mut self, bootstrap: Vec<Destination>) {
        self.bootstrap = bootstrap;
    }

    /// Returns the timeout of an in-flight request, or `None` if there is none. It first forgets the requests
    /// that have timed out, so that their responses are ignored.
    pub(super) fn any_in_flight(&mut self, now: Monotonic) -> Option<Monotonic> {
        self.connections.retain(|_, connection| match connection {
            Connection::Awaiting { until, .. } | Connection::BackingOff { until } => *until > now,
        });

        self.connections.values().find_map(|connection| match connection {
            Connection::Awaiting { until, .. } => Some(*until),
            Connection::BackingOff { .. } => None,
        })
    }

    /// Returns a random bootstrap server that is ready for a request. `Err` holds the earliest time at which
    /// one can be.
    pub(super) fn ready_bootstrap_server(
        &mut self,
        random: &mut Random,
        now: Monotonic,
    ) -> Result<Destination, Monotonic> {
        if let Some(until) = self.any_in_flight(now) {
            return Err(until);
        }

        // Try each server once, starting at a random one.
        let count = self.bootstrap.len();
        let first = random.below(count.max(1));
        let mut soonest = Monotonic::NEVER;
        for step in 0..count {
            let server = &self.bootstrap[(first + step) % count];
            match self.status(server.id, now) {
                Status::Ready | Status::TimedOut => return Ok(server.clone()),
                Status::Awaiting { until } | Status::BackingOff { until } => soonest = soonest.min(until),
            }
        }
        Err(soonest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn connections() -> Connections {
        let server = |id: i32| Destination {
            id: BrokerId(id),
            host: "host".into(),
            port: u16::try_from(-id).unwrap(),
        };
        let bootstrap = [-2, -3].map(server).to_vec();
        Connections::new(bootstrap, Duration::from_secs(2), Duration::from_secs(1))
    }

    #[test]
    fn peer_has_one_request_in_flight_and_backs_off_after_failure() {
        let mut connections = connections();
        let peer = BrokerId(1);
        let first = connections.begin(peer, Monotonic(0)).unwrap();
        assert_eq!(connections.begin(peer, Monotonic(SECOND)), Err(Monotonic(2 * SECOND)));
        connections.finish(first, false, Monotonic(SECOND));
        assert_eq!(
            connections.status(peer, Monotonic(SECOND)),
            Status::BackingOff { until: Monotonic(2 * SECOND) }
        );
        let second = connections.begin(peer, Monotonic(2 * SECOND)).unwrap();
        assert_eq!((connections.expects(first), connections.expects(second)), (None, Some(peer)));
        assert_eq!(connections.status(peer, Monotonic(4 * SECOND)), Status::TimedOut);
        connections.reset_all();
        assert_eq!(connections.expects(second), None, "a role change forgets the request");
    }

    #[test]
    fn bootstrap_server_is_not_chosen_while_request_is_in_flight() {
        let mut connections = connections();
        let mut random = Random::new(1);
        connections.begin(BrokerId(1), Monotonic(0)).unwrap();
        let busy = connections.ready_bootstrap_server(&mut random, Monotonic(1));
        assert_eq!(busy, Err(Monotonic(2 * SECOND)));
        let server = connections.ready_bootstrap_server(&mut random, Monotonic(2 * SECOND)).unwrap();
        let correlation_id = connections.begin(server.id, Monotonic(2 * SECOND)).unwrap();
        connections.finish(correlation_id, false, Monotonic(2 * SECOND));
        let other = connections.ready_bootstrap_server(&mut random, Monotonic(2 * SECOND)).unwrap();
        assert_ne!(server, other, "the failed server is backing off");
    }
}
