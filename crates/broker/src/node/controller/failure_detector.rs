//! Failure detector that fences a crashed broker without waiting for `broker.session.timeout.ms`.
//!
//! When a broker's heartbeat connection closes, the active controller probes the broker's listener.
//! "Connection refused" means that the process is gone, and the broker is fenced at once. Any other result is
//! inconclusive, and is left to the `silence_detector`. Apache Kafka always waits for the session timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

use crate::request::ConnectionId;

/// Delay before each probe, counted from the previous result. An exiting process needs a moment to close its
/// listener.
const PROBE_DELAYS: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(20), Duration::from_millis(100), Duration::from_millis(400)];

/// The result of probing a broker's listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The connection was refused.
    Refused,
    /// The broker responded, or the probe timed out. Neither proves a crash.
    Inconclusive,
}

/// The next probe of a suspected broker. `attempt` is an index into [`PROBE_DELAYS`].
#[derive(Clone, Copy, Debug)]
enum Probe {
    Due { at: Monotonic, attempt: usize },
    InFlight { attempt: usize },
}

/// Record of which live brokers this controller has been able to reach. For any other broker a refused
/// connection proves nothing: it may advertise an address, such as `localhost`, that leads elsewhere from
/// here.
#[derive(Debug, Default)]
pub struct ReachableBrokers(BTreeMap<BrokerId, Reachability>);

#[derive(Debug)]
struct Reachability {
    broker_epoch: i64,
    /// Index of the endpoint that a probe has reached.
    endpoint: Option<u64>,
    /// Number of retries so far.
    retries: u32,
}

/// Maximum number of retries for an unreached broker. Apache Kafka's brokers open their listeners shortly
/// after they are unfenced.
const RETRIES_MAX: u32 = 5;

impl ReachableBrokers {
    /// Tracks an unfenced broker. Returns `true` if `broker_epoch` is new, so that the broker must be probed.
    pub fn track(&mut self, broker: BrokerId, broker_epoch: i64) -> bool {
        let is_new = self.0.get(&broker).is_none_or(|known| known.broker_epoch != broker_epoch);
        if is_new {
            self.0.insert(broker, Reachability { broker_epoch, endpoint: None, retries: 0 });
        }
        is_new
    }

    /// Called on a heartbeat. Returns `true`, and counts the retry, if the broker is unreached and has
    /// retries left.
    pub fn should_retry(&mut self, broker: BrokerId) -> bool {
        let Some(known) = self.0.get_mut(&broker) else { return false };
        if known.endpoint.is_some() || known.retries >= RETRIES_MAX {
            return false;
        }

        known.retries += 1;
        true
    }

    /// Records that a probe has reached the broker's endpoint with this index.
    pub fn mark_reached(&mut self, broker: BrokerId, endpoint: u64) {
        if let Some(known) = self.0.get_mut(&broker) {
            known.endpoint = Some(endpoint);
        }
    }

    /// Returns the index of the endpoint at which a probe has reached the broker in its current epoch.
    #[must_use]
    pub fn reached_endpoint(&self, broker: BrokerId) -> Option<u64> {
        self.0.get(&broker)?.endpoint
    }
}

/// The failure detector of one active controller.
#[derive(Debug, Default)]
pub struct FailureDetector {
    /// The connection of each broker's last heartbeat.
    connections: BTreeMap<BrokerId, ConnectionId>,
    probes: BTreeMap<BrokerId, Probe>,
}

impl FailureDetector {
    /// Records a heartbeat, and cancels any probe of that broker.
    pub fn on_heartbeat(&mut self, broker: BrokerId, connection: ConnectionId) {
        self.connections.insert(broker, connection);
        self.probes.remove(&broker);
    }

    /// Returns `true` if the connection of the broker's last heartbeat is still open.
    #[must_use]
    pub fn is_connected(&self, broker: BrokerId) -> bool {
        self.connections.contains_key(&broker)
    }

    /// Handles a closed connection: the broker that sent heartbeats on it becomes suspected.
    pub fn connection_closed(&mut self, connection: ConnectionId, now: Monotonic) {
        let sender = self.connections.iter().find(|(_, used)| **used == connection);
        let Some(broker) = sender.map(|(broker, _)| *broker) else { return };
        self.connections.remove(&broker);
        self.suspect(broker, now);
    }

    /// Schedules a probe of the broker.
    pub fn suspect(&mut self, broker: BrokerId, now: Monotonic) {
        self.probes.entry(broker).or_insert(Probe::Due { at: now, attempt: 0 });
    }

    /// Returns the next broker to probe. The caller must report the result to [`Self::on_probe_result`].
    pub fn poll_probe(&mut self, now: Monotonic) -> Option<BrokerId> {
        let due = |probe: &Probe| matches!(probe, Probe::Due { at, .. } if *at <= now);
        let (broker, probe) = self.probes.iter_mut().find(|(_, probe)| due(probe))?;
        if let Probe::Due { attempt, .. } = *probe {
            *probe = Probe::InFlight { attempt };
        }
        Some(*broker)
    }

    /// Handles a probe result. Returns `true` if the broker has crashed and its session must be ended.
    pub fn on_probe_result(&mut self, broker: BrokerId, result: ProbeResult, now: Monotonic) -> bool {
        // No probe is in flight if a heartbeat has canceled it in the meantime.
        let Some(Probe::InFlight { attempt }) = self.probes.remove(&broker) else { return false };

        if result == ProbeResult::Refused {
            return true;
        }

        // After the last attempt, the broker is left to the silence detector and to its session.
        if let Some(wait) = PROBE_DELAYS.get(attempt + 1) {
            self.probes.insert(broker, Probe::Due { at: now + *wait, attempt: attempt + 1 });
        }
        false
    }

    /// Returns the time of the next probe.
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let due = self.probes.values().filter_map(|probe| match probe {
            Probe::Due { at, .. } => Some(*at),
            Probe::InFlight { .. } => None,
        });
        due.min().unwrap_or(Monotonic::NEVER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::ShardId;

    fn at(ms: u64) -> Monotonic {
        Monotonic(0) + Duration::from_millis(ms)
    }

    fn connection(number: u64) -> ConnectionId {
        ConnectionId::new(ShardId(0), number)
    }

    /// Returns a detector that is probing broker 1, whose heartbeat connection has closed.
    fn probing_detector() -> FailureDetector {
        let mut detector = FailureDetector::default();
        detector.on_heartbeat(BrokerId(1), connection(4));
        detector.on_heartbeat(BrokerId(1), connection(5));
        detector.on_heartbeat(BrokerId(2), connection(6));
        detector.connection_closed(connection(4), at(0));
        assert_eq!(detector.poll_deadline(), Monotonic::NEVER);
        detector.connection_closed(connection(5), at(0));
        assert_eq!(detector.poll_probe(at(0)), Some(BrokerId(1)));
        assert_eq!(detector.poll_probe(at(0)), None);
        detector
    }

    #[test]
    fn refused_probe_means_broker_has_crashed() {
        assert!(probing_detector().on_probe_result(BrokerId(1), ProbeResult::Refused, at(1)));
    }

    #[test]
    fn heartbeat_cancels_probe() {
        let mut detector = probing_detector();
        detector.on_heartbeat(BrokerId(1), connection(7));
        assert!(!detector.on_probe_result(BrokerId(1), ProbeResult::Refused, at(1)));
        assert_eq!(detector.poll_deadline(), Monotonic::NEVER);
    }

    #[test]
    fn inconclusive_probe_is_retried_and_then_left_to_session_timeout() {
        let mut detector = probing_detector();
        let mut probes = 1;
        while !detector.on_probe_result(BrokerId(1), ProbeResult::Inconclusive, at(1)) {
            let next = detector.poll_deadline();
            if next == Monotonic::NEVER {
                break;
            }
            assert_eq!(detector.poll_probe(next), Some(BrokerId(1)));
            probes += 1;
        }
        assert_eq!(probes, PROBE_DELAYS.len());
    }
}
