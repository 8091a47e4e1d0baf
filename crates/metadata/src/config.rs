//! Configuration: the table of config keys, static and dynamic values, and the typed configs resolved from
//! them.
//!
//! * [`ConfigDef`] is a row of the table. Look one up with [`broker_def`], [`topic_def`] and the like.
//! * [`StaticConfig`] holds the values from the configuration file and the command line.
//! * [`ConfigLayers`] overlays those with the dynamic broker configs of the metadata image.
//! * [`BrokerConfig`] and [`TopicConfig`] are the typed results that the rest of the program uses.
//! * [`support`] rejects, or warns about, the settings that Ottla cannot honor.
//! * [`describe`] builds DescribeConfigs responses; [`markdown`] generates the reference documentation.

mod broker;
pub(crate) mod cordons;
mod definition;
pub mod describe;
pub mod flows;
pub mod followed;
mod layers;
mod listeners;
pub mod markdown;
pub mod min_isr;
pub mod mirrors;
mod number_set;
pub mod partial_defaults;
mod placeholder;
pub mod protection;
pub mod queues;
pub(crate) mod reconcilers;
pub mod schemas;
mod section;
mod static_config;
pub mod support;
mod table;
pub mod tables;
mod token_secret;
mod topic;
pub mod usage;
pub mod validate;
mod value;

pub use broker::{
    AuditConfig, AuditedEvents, AuthorizerConfig, BalancerConfig, Bounded, BrokerConfig, CatalogConfig,
    ClockConfig, ConsumerGroupConfig, DeadLetterConfig, DelayConfig, DelegationTokenConfig,
    GroupCoordinatorConfig, InterNodeConfig, LogManagerConfig, MetadataLogConfig, MigrationPolicy,
    MirrorConfig, MonitorConfig, NetworkConfig, NodeConfig, ProcessRoles, QuorumConfig, QuorumVoter,
    QuotaConfig, QuotaWindows, ReadOnlyConsole, RegistryConfig, RemoteMetadataTopicConfig,
    RemoteStorageConfig, ReplicationConfig, ScrubberConfig, ShareCoordinatorConfig, ShareGroupConfig,
    StreamsGroupConfig, TableConfig, TopicDefaults, TransactionConfig, TrashConfig,
};
pub use definition::{ConfigDef, ConfigType, DefaultValue, EmptyList, Status, UpdateMode, Validator};
pub use layers::{ConfigLayers, ConfigSource, Resolved};
pub use listeners::{Listener, parse_listeners};
pub use number_set::NumberSet;
pub use ottla_protocol::properties::{PropertiesError, parse_properties};
pub use placeholder::{Placeholder, placeholders};
pub use static_config::{StaticConfig, StaticConfigError};
pub use token_secret::TokenSecret;
pub use topic::{AckDurability, TopicConfig};
pub use value::{ConfigValue, InvalidConfig, double_text};

/// The group config that names a share group's dead-letter topic. Source: KIP-1191.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The group config with which a dead letter has the contents of its record. Source: KIP-1191.
pub const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";

/// Runs the startup checks that go beyond the validation of individual values.
///
/// Errors: a setting is unsupported, or the static settings violate a rule that spans several keys.
pub fn check_startup(layers: &ConfigLayers) -> Result<(), StaticConfigError> {
    support::check(layers)?;
    let static_layers = ConfigLayers::of_static(layers.static_config().clone());
    match validate::broker_errors(&static_layers).into_iter().next() {
        Some(error) => Err(StaticConfigError::Conflict(error)),
        None => Ok(()),
    }
}

/// Returns the definition of a broker key, including dynamic-only and Ottla-specific keys.
#[must_use]
pub fn broker_def(name: &str) -> Option<&'static ConfigDef> {
    find(&table::BROKER_CONFIGS, name)
        .or_else(|| find(&table::DYNAMIC_ONLY_BROKER_CONFIGS, name))
        .or_else(|| find(&table::OTTLA_BROKER_CONFIGS, name))
}

/// Returns the definition of a topic key.
#[must_use]
pub fn topic_def(name: &str) -> Option<&'static ConfigDef> {
    find(&table::TOPIC_CONFIGS, name).or_else(|| find(&table::OTTLA_TOPIC_CONFIGS, name))
}

/// Returns the definition of a group key.
#[must_use]
pub fn group_def(name: &str) -> Option<&'static ConfigDef> {
    find(&table::GROUP_CONFIGS, name)
}

/// Returns the definition of a client metrics subscription key.
#[must_use]
pub fn client_metrics_def(name: &str) -> Option<&'static ConfigDef> {
    find(&table::CLIENT_METRICS_CONFIGS, name)
}

/// Returns Kafka's broker keys followed by Ottla's, each sorted by name. Dynamic-only keys are excluded.
pub fn broker_defs() -> impl Iterator<Item = &'static ConfigDef> {
    table::BROKER_CONFIGS.iter().chain(table::OTTLA_BROKER_CONFIGS.iter())
}

/// Returns Kafka's topic keys followed by Ottla's, each sorted by name.
pub fn topic_defs() -> impl Iterator<Item = &'static ConfigDef> {
    table::TOPIC_CONFIGS.iter().chain(table::OTTLA_TOPIC_CONFIGS.iter())
}

/// Returns the group keys, sorted by name.
pub fn group_defs() -> impl Iterator<Item = &'static ConfigDef> {
    table::GROUP_CONFIGS.iter()
}

/// Returns the client metrics subscription keys, sorted by name.
pub fn client_metrics_defs() -> impl Iterator<Item = &'static ConfigDef> {
    table::CLIENT_METRICS_CONFIGS.iter()
}

/// Returns every definition in the config table.
pub fn all_defs() -> impl Iterator<Item = &'static ConfigDef> {
    broker_defs()
        .chain(table::DYNAMIC_ONLY_BROKER_CONFIGS.iter())
        .chain(topic_defs())
        .chain(group_defs())
        .chain(client_metrics_defs())
}

fn find(table: &'static [ConfigDef], name: &str) -> Option<&'static ConfigDef> {
    let index = table.binary_search_by(|def| def.name.cmp(name)).ok()?;
    Some(&table[index])
}

/// Returns `true` for the group ids and transactional ids in which the nodes keep the progress of delay
/// topics and mirrors.
#[must_use]
pub fn is_service_id(id: &str) -> bool {
    id.starts_with(queues::DELAY_ID_PREFIX) || id.starts_with(mirrors::MIRROR_ID_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_sorted_by_name_without_duplicates() {
        let tables: [&[ConfigDef]; 7] = [
            &table::BROKER_CONFIGS,
            &table::DYNAMIC_ONLY_BROKER_CONFIGS,
            &table::OTTLA_BROKER_CONFIGS,
            &table::TOPIC_CONFIGS,
            &table::OTTLA_TOPIC_CONFIGS,
            &table::GROUP_CONFIGS,
            &table::CLIENT_METRICS_CONFIGS,
        ];
        for table in tables {
            assert!(table.is_sorted_by(|a, b| a.name < b.name), "{}", table[0].name);
        }
    }

    #[test]
    fn synonyms_refer_to_defined_keys() {
        for synonyms in &table::TOPIC_SYNONYMS {
            assert!(topic_def(synonyms.topic_key).is_some(), "{}", synonyms.topic_key);
            for (broker_key, _) in synonyms.broker_keys {
                assert!(broker_def(broker_key).is_some(), "{broker_key}");
            }
        }
        for (group_key, broker_key) in table::GROUP_SYNONYMS {
            let group = group_def(group_key).unwrap();
            let broker = broker_def(broker_key).unwrap();
            // This key selects one item of the broker's list, and has no default of its own.
            if group_key != "streams.assignor.name" {
                assert_eq!(group.default, broker.default, "{group_key}");
            }
        }
        for key in table::BROKER_SYNONYMS.iter().copied().flatten() {
            assert!(broker_def(key).is_some(), "{key}");
        }
    }

    #[test]
    fn every_key_is_documented() {
        for def in all_defs() {
            assert!(!def.doc.is_empty(), "{}", def.name);
        }
    }
}
