//! The diagnosis rule for an advertised address that clients cannot reach.
//!
//! A broker cannot see the failed attempts, so the rule needs three signs together: clients keep
//! bootstrapping on the listener, none has ever arrived at the address, and the node cannot connect to it
//! either. Each alone is normal: an idle producer only bootstraps, and a container cannot reach its own
//! mapped port.

use std::collections::VecDeque;

use ottla_client::Address;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::usage::{ConnectionSample, Stage};

/// Number of samples that the rule considers.
const WINDOW_SAMPLES: usize = 8;
/// Minimum number of those samples with a client that has only bootstrapped.
const BOOTSTRAP_SAMPLES_MIN: usize = 3;

/// The evidence about the advertised address of one listener.
#[derive(Default)]
pub(super) struct Arrivals {
    address: Option<Address>,
    /// The time at which `address` has replaced another one. Older connections prove nothing about it.
    changed_at: Monotonic,
    /// `true` once a client or this node has connected to `address`.
    is_confirmed: bool,
    has_failed_probe: bool,
    /// A client that has only bootstrapped, in the sample in progress.
    current: Option<String>,
    /// The same for the completed samples, newest first.
    completed: VecDeque<Option<String>>,
    /// The latest client that has kept bootstrapping. It stays after that client has gone, because librdkafka
    /// closes its bootstrap connection, and then keeps trying the advertised address alone.
    stuck_client: Option<String>,
}

impl Arrivals {
    /// Adds a connection of an application to the sample in progress.
    pub fn observe(&mut self, connection: &ConnectionSample) {
        if self.is_confirmed || connection.opened_at < self.changed_at || connection.principal.is_none() {
            return;
        }

        match connection.stage {
            Stage::Connected => {}
            Stage::Bootstrapped => {
                let host = connection.address.ip().to_canonical();
                self.current = Some(format!("{} at {host}", connection.client_id));
            }
            Stage::Arrived => self.is_confirmed = true,
        }
    }

    /// Completes the sample in progress. `address` is the one that the listener advertises now.
    pub fn end_sample(&mut self, address: &Address, now: Monotonic) {
        if self.address.as_ref().is_some_and(|previous| previous != address) {
            *self = Self { changed_at: now, ..Self::default() };
        }
        self.address = Some(address.clone());

        self.completed.push_front(self.current.take());
        self.completed.truncate(WINDOW_SAMPLES);

        if self.completed.iter().flatten().count() >= BOOTSTRAP_SAMPLES_MIN {
            self.stuck_client = self.completed.iter().flatten().next().cloned();
        }
    }

    /// Returns `true` if the clients suggest a wrong address, which the node should then probe.
    pub fn is_suspect(&self) -> bool {
        !self.is_confirmed && self.stuck_client.is_some()
    }

    pub fn on_probe(&mut self, is_reachable: bool) {
        self.is_confirmed |= is_reachable;
        self.has_failed_probe = !is_reachable;
    }

    pub fn finding(&self, node: BrokerId, listener: &str) -> Option<Finding> {
        if !self.is_suspect() || !self.has_failed_probe {
            return None;
        }

        let address = self.address.as_ref()?;
        let client = self.stuck_client.as_ref()?;
        let summary =
            format!("Clients seem unable to reach broker {node} at its advertised address {address}.");
        let evidence = vec![
            format!("Client {client} has received the address on listener {listener}."),
            "No client has sent more than its bootstrap requests on that listener.".to_owned(),
            "The broker cannot connect to the address either.".to_owned(),
        ];
        let remedy = "Set `advertised.listeners` to an address that the clients can reach. If the address is \
                      right, the first client that reads or writes ends this finding.";
        let subject = Subject::Broker(node.0);
        Some(Finding::new("wrong_advertised_address", Severity::Warning, subject, summary, evidence, remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_outlasts_the_bootstrap_connection_until_the_address_is_confirmed() {
        let address: Address = "broker:9092".parse().unwrap();
        let mut arrivals = Arrivals::default();
        for _ in 0..BOOTSTRAP_SAMPLES_MIN {
            arrivals.current = Some("shop at 10.0.0.1".to_owned());
            arrivals.end_sample(&address, Monotonic::default());
        }
        arrivals.on_probe(false);

        for _ in 0..2 * WINDOW_SAMPLES {
            arrivals.end_sample(&address, Monotonic::default());
        }
        assert!(arrivals.finding(BrokerId(1), "PLAINTEXT").is_some());

        arrivals.on_probe(true);
        assert!(arrivals.finding(BrokerId(1), "PLAINTEXT").is_none());
    }
}
