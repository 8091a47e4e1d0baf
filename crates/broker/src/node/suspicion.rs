//! Which brokers are dead: their broken connections raise the suspicion, their own listeners prove it.
//!
//! A process that was killed leaves nobody who listens: the attempt to connect is refused at once, where a session would
//! take seconds to end. A connection that broke for another reason proves nothing; the broker answers then, or nobody
//! does, and the session decides. Kafka waits for the session each time.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

use crate::request::ConnectionId;

/// When to ask again, counted from the answer before: a process needs a moment to die.
const PROBE_WAITS: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(20), Duration::from_millis(100), Duration::from_millis(400)];

/// What a broker's listener said to the attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// Nobody listens.
    Refused,
    /// Somebody answered, or nobody did: who is dead does neither.
    Unclear,
}

#[derive(Clone, Copy, Debug)]
enum Probe {
    Due { at: Monotonic, attempt: usize },
    UnderWay { attempt: usize },
}

/// The brokers that a controller has tried while they lived. Where it did not reach one, a refusal proves nothing later: the broker may
/// listen at an address that leads elsewhere from here, such as `localhost`.
#[derive(Debug, Default)]
pub struct Acquaintances(BTreeMap<BrokerId, Acquaintance>);

#[derive(Debug)]
struct Acquaintance {
    broker_epoch: i64,
    is_reached: bool,
    /// How often it was tried again.
    tries: u32,
}

/// So often a broker is tried again that was not reached: Apache Kafka's open their listeners a moment after they have begun to serve.
const TRIES_MAX: u32 = 5;

impl Acquaintances {
    /// The broker serves, in a life of this epoch. Whether it has not been tried in this life.
    pub fn meet(&mut self, broker: BrokerId, broker_epoch: i64) -> bool {
        let is_new = self.0.get(&broker).is_none_or(|known| known.broker_epoch != broker_epoch);
        if is_new {
            self.0.insert(broker, Acquaintance { broker_epoch, is_reached: false, tries: 0 });
        }
        is_new
    }

    /// The broker has spoken. Whether to try once more what was not reached.
    pub fn tries_again(&mut self, broker: BrokerId) -> bool {
        let known = self.0.get_mut(&broker).filter(|known| !known.is_reached && known.tries < TRIES_MAX);
        known.is_some_and(|known| {
            known.tries += 1;
            true
        })
    }

    /// Somebody answered where the broker says that it listens.
    pub fn reached(&mut self, broker: BrokerId) {
        if let Some(known) = self.0.get_mut(&broker) {
            known.is_reached = true;
        }
    }

    /// Whether somebody answered there in this life of the broker.
    #[must_use]
    pub fn has_reached(&self, broker: BrokerId) -> bool {
        self.0.get(&broker).is_some_and(|known| known.is_reached)
    }
}

/// The suspicions of one active controller.
#[derive(Debug, Default)]
pub struct Suspicions {
    /// By which connection each broker was last heard of.
    connections: BTreeMap<BrokerId, ConnectionId>,
    probes: BTreeMap<BrokerId, Probe>,
}

impl Suspicions {
    /// The broker spoke: it lives.
    pub fn heard_of(&mut self, broker: BrokerId, connection: ConnectionId) {
        self.connections.insert(broker, connection);
        self.probes.remove(&broker);
    }

    /// Whether the connection through which the broker was last heard of still stands.
    #[must_use]
    pub fn is_connected(&self, broker: BrokerId) -> bool {
        self.connections.contains_key(&broker)
    }

    /// A connection broke. Whoever spoke through it may be dead.
    pub fn connection_closed(&mut self, connection: ConnectionId, now: Monotonic) {
        let speaker = self.connections.iter().find(|(_, through)| **through == connection);
        let Some(broker) = speaker.map(|(broker, _)| *broker) else { return };
        self.connections.remove(&broker);
        self.suspect(broker, now);
    }

    /// The broker may be dead.
    pub fn suspect(&mut self, broker: BrokerId, now: Monotonic) {
        self.probes.entry(broker).or_insert(Probe::Due { at: now, attempt: 0 });
    }

    /// The next broker whose listener to try. [`Self::probed`] must follow.
    pub fn poll_probe(&mut self, now: Monotonic) -> Option<BrokerId> {
        let due = |probe: &Probe| matches!(probe, Probe::Due { at, .. } if *at <= now);
        let (broker, probe) = self.probes.iter_mut().find(|(_, probe)| due(probe))?;
        if let Probe::Due { attempt, .. } = *probe {
            *probe = Probe::UnderWay { attempt };
        }
        Some(*broker)
    }

    /// What the listener said. Whether the broker is dead: its session is to be ended.
    pub fn probed(&mut self, broker: BrokerId, result: ProbeResult, now: Monotonic) -> bool {
        // Without a probe it was heard of meanwhile.
        let Some(Probe::UnderWay { attempt }) = self.probes.remove(&broker) else { return false };
        if result == ProbeResult::Refused {
            return true;
        }
        if let Some(wait) = PROBE_WAITS.get(attempt + 1) {
            self.probes.insert(broker, Probe::Due { at: now + *wait, attempt: attempt + 1 });
        }
        false
    }

    /// When there is a listener to try.
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let due = self.probes.values().filter_map(|probe| match probe {
            Probe::Due { at, .. } => Some(*at),
            Probe::UnderWay { .. } => None,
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

    /// Broker 1 spoke through connection 5, which broke.
    fn suspicious() -> Suspicions {
        let mut suspicions = Suspicions::default();
        suspicions.heard_of(BrokerId(1), connection(4));
        suspicions.heard_of(BrokerId(1), connection(5));
        suspicions.heard_of(BrokerId(2), connection(6));
        suspicions.connection_closed(connection(4), at(0));
        assert_eq!(suspicions.poll_deadline(), Monotonic::NEVER);
        suspicions.connection_closed(connection(5), at(0));
        assert_eq!(suspicions.poll_probe(at(0)), Some(BrokerId(1)));
        assert_eq!(suspicions.poll_probe(at(0)), None);
        suspicions
    }

    #[test]
    fn a_broker_where_nobody_listens_any_more_is_dead() {
        assert!(suspicious().probed(BrokerId(1), ProbeResult::Refused, at(1)));
    }

    #[test]
    fn a_broker_that_was_heard_of_meanwhile_lives() {
        let mut suspicions = suspicious();
        suspicions.heard_of(BrokerId(1), connection(7));
        assert!(!suspicions.probed(BrokerId(1), ProbeResult::Refused, at(1)));
        assert_eq!(suspicions.poll_deadline(), Monotonic::NEVER);
    }

    #[test]
    fn a_process_gets_a_moment_to_die_and_then_its_session_decides() {
        let mut suspicions = suspicious();
        let mut probes = 1;
        while !suspicions.probed(BrokerId(1), ProbeResult::Unclear, at(1)) {
            let next = suspicions.poll_deadline();
            if next == Monotonic::NEVER {
                break;
            }
            assert_eq!(suspicions.poll_probe(next), Some(BrokerId(1)));
            probes += 1;
        }
        assert_eq!(probes, PROBE_WAITS.len());
    }
}
