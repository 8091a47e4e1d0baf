//! The configs that tools which manage topics as code must leave alone (docs/design/security.md#reconcilers).
//!
//! Such a *reconciler* removes every config that its own file lacks. Terraform's provider omits the key from
//! a legacy AlterConfigs. Strimzi's topic operator lists the configs, and deletes each one that it does not
//! know.

use super::describe::is_ottla_key;
use super::flows::FLOW_USER;
use super::followed::LINK_SCOPE;
use super::tables;
use crate::image::{
    ACCEPTED_CLOCK, CORDONED_BROKERS, ConfigResourceType, MAINTENANCE_BROKERS, PINNED_PARTITIONS,
    SLOW_BROKERS, SUSPECT_CLOCK_BROKERS, ZOOKEEPER_ROLLBACK_ENABLE,
};

/// The topic configs that DescribeConfigs returns only if the request names them, also to Ottla's own
/// clients.
pub(super) const UNLISTED_TOPIC_KEYS: [&str; 4] = [FLOW_USER, LINK_SCOPE, PINNED_PARTITIONS, tables::MEMO];

/// The broker configs in which the nodes and Ottla's commands keep their state.
const BROKER_STATE_KEYS: [&str; 10] = [
    "ottla.balancer.full.brokers",
    "ottla.remote.storage.claim.id",
    "ottla.remote.storage.probe.id",
    "ottla.skip.corrupt.ranges",
    ACCEPTED_CLOCK,
    CORDONED_BROKERS,
    MAINTENANCE_BROKERS,
    SLOW_BROKERS,
    SUSPECT_CLOCK_BROKERS,
    ZOOKEEPER_ROLLBACK_ENABLE,
];

/// The prefixes of the keys of queues that are newer than Kafka 4.3, and that `ottla queue create` sets.
const QUEUE_KEY_PREFIXES: [&str; 2] = ["errors.deadletterqueue.", "share.release.backoff."];

/// Returns `true` if only an explicit change may remove the config `key`, because it belongs to a feature
/// that a reconciler's file need not mention.
pub(crate) fn is_kept(key: &str) -> bool {
    is_ottla_key(key) || QUEUE_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Returns `true` if the config `key` holds state of the nodes or of Ottla's commands, and is no setting that
/// a user would write into a file.
pub(super) fn is_state(kind: ConfigResourceType, key: &str) -> bool {
    match kind {
        ConfigResourceType::Topic | ConfigResourceType::Group => {
            UNLISTED_TOPIC_KEYS.contains(&key) || key == tables::RESUME || key.starts_with("ottla.mirror.")
        }
        ConfigResourceType::Broker => BROKER_STATE_KEYS.contains(&key),
        ConfigResourceType::ClientMetrics | ConfigResourceType::BrokerLogger => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::broker_def;

    #[test]
    fn every_state_key_of_a_broker_is_defined() {
        for key in BROKER_STATE_KEYS {
            assert!(broker_def(key).is_some(), "{key}");
        }
    }
}
