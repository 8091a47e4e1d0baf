//! Internal topics, the configs of automatically created topics, and the context of internal requests.

use std::net::{IpAddr, Ipv4Addr};

use ottla_metadata::config::BrokerConfig;
use ottla_metadata::topic_name::{
    CONSUMER_OFFSETS, REMOTE_LOG_METADATA, SHARE_GROUP_STATE, TRANSACTION_STATE,
};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use crate::request::RequestContext;
use crate::security::Principal;

fn entry(name: &str, value: &impl ToString) -> CreatableTopicConfig {
    CreatableTopicConfig { name: name.to_owned(), value: Some(value.to_string()) }
}

/// Returns the creation request for `__consumer_offsets`.
/// Source: Kafka `GroupCoordinatorService.groupMetadataTopicConfigs`.
#[must_use]
pub fn consumer_offsets(config: &BrokerConfig) -> CreatableTopic {
    CreatableTopic {
        name: CONSUMER_OFFSETS.to_owned(),
        num_partitions: config.groups.offsets_topic_partitions,
        replication_factor: config.groups.offsets_topic_replication_factor,
        configs: vec![
            entry("cleanup.policy", &"compact"),
            entry("segment.bytes", &config.groups.offsets_topic_segment_bytes),
            entry("compression.type", &"producer"),
        ],
        ..CreatableTopic::default()
    }
}

/// Returns the creation request for `__transaction_state`.
/// Source: Kafka `TransactionStateManager.transactionTopicConfigs`.
#[must_use]
pub fn transaction_state(config: &BrokerConfig) -> CreatableTopic {
    let transactions = &config.transactions;
    CreatableTopic {
        name: TRANSACTION_STATE.to_owned(),
        num_partitions: transactions.topic_partitions,
        replication_factor: transactions.topic_replication_factor,
        configs: vec![
            entry("unclean.leader.election.enable", &false),
            entry("compression.type", &"uncompressed"),
            entry("cleanup.policy", &"compact"),
            entry("min.insync.replicas", &transactions.topic_min_isr),
            entry("segment.bytes", &transactions.topic_segment_bytes),
        ],
        ..CreatableTopic::default()
    }
}

/// Returns the creation request for `__share_group_state`.
/// Source: Kafka `ShareCoordinatorService.shareGroupStateTopicConfigs`.
#[must_use]
pub fn share_group_state(config: &BrokerConfig) -> CreatableTopic {
    let coordinator = &config.share_coordinator;
    CreatableTopic {
        name: SHARE_GROUP_STATE.to_owned(),
        num_partitions: coordinator.topic_partitions,
        replication_factor: coordinator.topic_replication_factor,
        configs: vec![
            entry("cleanup.policy", &"delete"),
            entry("compression.type", &"producer"),
            entry("segment.bytes", &coordinator.topic_segment_bytes),
            entry("min.insync.replicas", &coordinator.topic_min_isr),
            entry("retention.ms", &-1),
        ],
        ..CreatableTopic::default()
    }
}

/// Returns the creation request for `__remote_log_metadata`.
/// Source: Kafka `TopicBasedRemoteLogMetadataManager.createRemoteLogMetadataTopicRequest`.
#[must_use]
pub fn remote_log_metadata(config: &BrokerConfig) -> CreatableTopic {
    let topic = &config.remote_storage.metadata_topic;

    // Without its own setting, the topic gets the replication factor of `__consumer_offsets`. With -1, the
    // controller chooses it.
    let is_automatic = config.topics.has_automatic_replication_factor[0];
    let factor = if is_automatic { -1 } else { config.groups.offsets_topic_replication_factor };

    CreatableTopic {
        name: REMOTE_LOG_METADATA.to_owned(),
        num_partitions: topic.partition_count,
        replication_factor: topic.replication_factor.unwrap_or(factor),
        configs: vec![
            entry("cleanup.policy", &"delete"),
            entry("retention.ms", &topic.retention_ms),
            entry("retention.bytes", &-1),
            entry("remote.storage.enable", &false),
            entry("unclean.leader.election.enable", &false),
            entry("min.insync.replicas", &topic.isr_size_min.unwrap_or(config.transactions.topic_min_isr)),
        ],
        ..CreatableTopic::default()
    }
}

/// Returns the creation request for a missing topic that a client has named. The controller's defaults apply,
/// unless this broker's config file sets others.
/// Source: Kafka `DefaultAutoTopicCreationManager`.
#[must_use]
pub fn auto_created(name: &str, config: &BrokerConfig) -> CreatableTopic {
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: config.topics.num_partitions_set.unwrap_or(-1),
        replication_factor: config.topics.replication_factor_set.unwrap_or(-1),
        ..CreatableTopic::default()
    }
}

/// The listener name of requests that a broker sends to itself. No real listener has this name.
pub const INTERNAL_LISTENER: &str = "";

/// Returns the context of a request that the broker sends to itself, in the API's newest version.
#[must_use]
pub fn internal_context(api_key: ApiKey) -> RequestContext {
    RequestContext {
        api_key,
        api_version: api_key.max_version(),
        correlation_id: 0,
        client_id: None,
        client_address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        listener: INTERNAL_LISTENER.into(),
        principal: Principal::Internal,
        usage: None,
    }
}
