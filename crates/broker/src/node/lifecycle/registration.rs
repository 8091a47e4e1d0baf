//! Registration requests of brokers and controllers.

use ottla_metadata::config::{BrokerConfig, Listener};
use ottla_metadata::features::{
    FAILURE_DETECTION, OTTLA_VERSION, OTTLA_VERSION_LOG_REPORTS, SYNCED_COPIES, TWO_COPIES, VersionRange,
    supported_features,
};
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::controller_registration_request::ControllerRegistrationRequest;
use ottla_protocol::messages::{broker_registration_request, controller_registration_request};
use ottla_protocol::types::{BrokerId, DirectoryId, Uuid};

use crate::node::boot::{Identity, NodeSetup};

/// Builds the registration of this controller incarnation.
pub(in crate::node) fn of_controller(
    setup: &NodeSetup,
    identity: &Identity,
) -> ControllerRegistrationRequest {
    let listener = |listener: &Listener| controller_registration_request::Listener {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol.0,
    };
    let feature = |(name, range): (&str, VersionRange)| controller_registration_request::Feature {
        name: name.to_string(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    };

    ControllerRegistrationRequest {
        controller_id: identity.node_id.0,
        incarnation_id: identity.incarnation_id,
        zk_migration_ready: false,
        listeners: setup.controller_listeners.iter().map(listener).collect(),
        features: features(None).map(feature).collect(),
    }
}

/// Builds the registration of this broker incarnation. `previous_epoch` is the epoch of the previous
/// incarnation, if that lost no data.
pub(in crate::node) fn of_broker(
    setup: &NodeSetup,
    config: &BrokerConfig,
    identity: &Identity,
    log_dirs: Vec<DirectoryId>,
    previous_epoch: Option<i64>,
) -> BrokerRegistrationRequest {
    let is_replicated =
        setup.static_config.get("ack.durability").is_some_and(|value| value.trim() == "replicated");
    let syncs_copies = config.topics.syncs_two_copies && !is_replicated;
    let synced_copies = syncs_copies.then_some((SYNCED_COPIES, VersionRange { min: 0, max: 1 }));

    BrokerRegistrationRequest {
        broker_id: identity.node_id.0,
        cluster_id: identity.cluster_id.clone(),
        incarnation_id: identity.incarnation_id,
        listeners: setup.advertised_listeners.iter().map(listener).collect(),
        features: features(Some(config)).chain(synced_copies).map(feature).collect(),
        rack: config.node.rack.clone(),
        is_migrating_zk_broker: false,
        log_dirs: log_dirs.into_iter().map(|id| id.0).collect(),
        previous_broker_epoch: previous_epoch.unwrap_or(-1),
    }
}

/// A new node that is about to claim a node id.
#[derive(Clone, Debug)]
pub struct JoiningNode<'a> {
    /// The cluster id.
    pub cluster_id: &'a str,
    /// The node id to claim.
    pub node_id: BrokerId,
    /// A unique incarnation id.
    pub incarnation: Uuid,
    /// The ids of the node's log directories, by which the controller recognizes its next registration.
    pub directories: Vec<DirectoryId>,
    /// The node's advertised listeners.
    pub listeners: &'a [Listener],
}

/// Builds the registration that claims a node id. It is sent to the active controller before the node starts.
#[must_use]
pub fn claim(node: &JoiningNode<'_>) -> BrokerRegistrationRequest {
    BrokerRegistrationRequest {
        broker_id: node.node_id.0,
        cluster_id: node.cluster_id.to_owned(),
        incarnation_id: node.incarnation,
        listeners: node.listeners.iter().map(listener).collect(),
        features: features(None).map(feature).collect(),
        log_dirs: node.directories.iter().map(|id| id.0).collect(),
        previous_broker_epoch: -1,
        ..BrokerRegistrationRequest::default()
    }
}

/// Returns Kafka's features, and Ottla's, which are never finalized. Those only tell the controller about
/// this node: its level of Ottla's protocol, and with the static config of a `broker`, its failure detection
/// time in milliseconds and whether it raises the default of `min.insync.replicas`.
fn features(broker: Option<&BrokerConfig>) -> impl Iterator<Item = (&'static str, VersionRange)> + use<> {
    let up_to = |max| VersionRange { min: 0, max };
    let failure_detection = broker.and_then(|config| config.node.failure_detection);
    let millis = failure_detection.map(|time| i16::try_from(time.as_millis()).unwrap_or(i16::MAX));
    let needs_two_copies = broker.is_some_and(|config| config.topics.min_isr.needs_two_copies());
    let own = [
        Some((OTTLA_VERSION, up_to(OTTLA_VERSION_LOG_REPORTS))),
        millis.map(|millis| (FAILURE_DETECTION, up_to(millis))),
        needs_two_copies.then_some((TWO_COPIES, up_to(1))),
    ];
    supported_features().into_iter().chain(own.into_iter().flatten())
}

fn listener(listener: &Listener) -> broker_registration_request::Listener {
    broker_registration_request::Listener {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol.0,
    }
}

fn feature((name, range): (&str, VersionRange)) -> broker_registration_request::Feature {
    broker_registration_request::Feature {
        name: name.to_string(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    }
}
