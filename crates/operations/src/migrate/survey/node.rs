//! The state of one node in a survey.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ottla_client::{Address, ApiVersions};
use ottla_protocol::types::BrokerId;

use super::probe::Failure;
use crate::migrate::program::Program;

/// A broker, a controller, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// `node.id`.
    pub id: BrokerId,
    /// Whether the node is registered as a broker, or has replicas.
    pub is_broker: bool,
    /// Whether the node has the role of a controller.
    pub is_controller: bool,
    /// Whether the node is a voter of the quorum.
    pub is_voter: bool,
    /// Whether a broker has listed this one. Kafka 3 lists only unfenced brokers.
    pub is_registered: bool,
    /// The advertised address of the broker listener.
    pub address: Option<Address>,
    /// The address of the controller listener.
    pub controller_address: Option<Address>,
    /// The program, if a listener has responded.
    pub program: Option<Program>,
    /// The feature levels that the program supports, by name.
    pub supported_features: BTreeMap<String, RangeInclusive<i16>>,
    /// Whether a listener has responded in this survey or in an earlier one.
    pub was_reachable: bool,
    /// Whether the broker listener has responded.
    pub is_serving: bool,
    /// Whether every broker lists this one as unfenced.
    pub is_unfenced: bool,
    /// Whether the node has just fetched from the active controller.
    pub is_fetching: bool,
    /// Whether the node is fetching, and has the whole metadata log.
    pub is_caught_up: bool,
    /// The reason that the node has not responded.
    pub error: Option<String>,
    /// Whether the node's host has refused the connection.
    pub is_refused: bool,
    /// A description of the other node that has responded at this node's address.
    pub replaced_by: Option<String>,
}

impl Node {
    /// Creates a node of which only the id is known.
    pub fn new(id: BrokerId) -> Self {
        Self {
            id,
            is_broker: false,
            is_controller: false,
            is_voter: false,
            is_registered: false,
            address: None,
            controller_address: None,
            program: None,
            supported_features: BTreeMap::new(),
            was_reachable: false,
            is_serving: false,
            is_unfenced: false,
            is_fetching: false,
            is_caught_up: false,
            error: None,
            is_refused: false,
            replaced_by: None,
        }
    }

    /// Returns `true` if the node's process has shown any sign of running.
    pub fn is_running(&self) -> bool {
        self.program.is_some() || self.is_fetching
    }

    /// Returns `true` if the node serves its roles, whether or not the quorum has a leader. A controller that
    /// was never reachable from here counts as up if it fetches from the active controller.
    pub fn is_up(&self) -> bool {
        if self.is_broker {
            return self.is_serving && self.is_unfenced;
        }
        self.program.is_some() || (!self.was_reachable && self.is_fetching)
    }

    /// Returns `true` if the node is up and has the current metadata.
    pub fn is_ready(&self) -> bool {
        self.is_up() && self.is_caught_up
    }

    /// Returns the host of the broker listener, or otherwise that of the controller listener.
    pub fn host(&self) -> Option<&str> {
        self.address.as_ref().or(self.controller_address.as_ref()).map(|address| address.host.as_str())
    }

    /// Returns the roles, as in `process.roles`. A node that only replicates the metadata log is a controller
    /// or a broker that has not registered yet.
    pub fn roles(&self) -> &'static str {
        match (self.is_broker, self.is_controller) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, true) => "controller",
            (false, false) => "observer",
        }
    }

    /// Returns the state for tables and JSON: `up`, `unreachable`, `fenced` or `down`.
    pub fn state(&self) -> &'static str {
        match self {
            _ if self.is_up() => "up",
            _ if !self.is_running() => "down",
            _ if self.is_broker && !self.is_unfenced => "fenced",
            _ => "unreachable",
        }
    }

    /// Records the response of one of the node's listeners.
    pub(super) fn identify(&mut self, versions: &ApiVersions, ottla_version: Option<String>) {
        self.program = Some(match Program::infer(versions) {
            Program::Ottla(_) => Program::Ottla(ottla_version),
            kafka => kafka,
        });
        self.supported_features.clone_from(versions.supported_features());
        self.was_reachable = true;
    }

    pub(super) fn record_failure(&mut self, failure: &Failure) {
        self.error = Some(failure.message.clone());
        self.is_refused = failure.is_refused;
    }
}
