//! The counts of an import, for reports and logs.

use std::collections::BTreeMap;

use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::collect::CollectTree;
use serde::Serialize;

use super::Import;

/// The numbers of imported objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// Number of topics, including internal ones.
    pub topic_count: usize,
    /// Number of their partitions.
    pub partition_count: usize,
    /// Number of partitions whose ISR is smaller than their replica list.
    pub under_replicated_partition_count: usize,
    /// Number of topics that are omitted, because their deletion is pending.
    pub deleted_topic_count: usize,
    /// Number of values in topic configs.
    pub topic_config_count: usize,
    /// Number of values in dynamic broker configs, including passwords.
    pub broker_config_count: usize,
    /// Number of quota values.
    pub quota_count: usize,
    /// Number of users with SCRAM credentials.
    pub scram_user_count: usize,
    /// Number of ACLs.
    pub acl_count: usize,
    /// Number of delegation tokens.
    pub delegation_token_count: usize,
    /// The first unallocated producer id.
    pub next_producer_id: i64,
    /// Number of metadata records.
    pub record_count: usize,
    /// The brokers that have replicas, by id.
    pub brokers: BTreeMap<i32, BrokerSummary>,
}

/// The replicas of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct BrokerSummary {
    /// Number of assigned replicas.
    pub replica_count: usize,
    /// Number of those that are not in their partition's ISR.
    pub out_of_sync_count: usize,
    /// Number of partitions with several replicas whose ISR is only this broker. They have no leader until
    /// this broker starts.
    pub only_in_sync_count: usize,
}

impl Summary {
    pub(super) fn of(import: &Import) -> Self {
        let image = &import.image;
        let config_count = |kind: ConfigResourceType| -> usize {
            let resources = image.configs.iter().filter(|(resource, _)| resource.kind == kind);
            resources.map(|(_, configs)| configs.len()).sum()
        };
        let users = image.scram.credentials.keys().map(|(_, user)| user).collect_set();

        let mut summary = Self {
            topic_count: image.topics.len(),
            deleted_topic_count: import.topics.values().filter(|topic| topic.is_deleted).count(),
            topic_config_count: config_count(ConfigResourceType::Topic),

            // The import adds the rollback's config itself, so that one is not counted.
            broker_config_count: config_count(ConfigResourceType::Broker)
                - usize::from(image.is_zookeeper_rollback_enabled()),
            quota_count: image.client_quotas.iter().map(|(_, quotas)| quotas.len()).sum(),
            scram_user_count: users.len(),
            acl_count: image.acls.by_id().len(),
            delegation_token_count: image.delegation_tokens.by_id.len(),
            next_producer_id: image.producer_ids.next_producer_id.map_or(0, |id| id.0),
            record_count: import.bootstrap.records.len(),
            ..Self::default()
        };

        for partition in image.topics.iter().flat_map(|topic| topic.partitions.values()) {
            let is_under_replicated = partition.isr.len() < partition.replicas.len();
            summary.partition_count += 1;
            summary.under_replicated_partition_count += usize::from(is_under_replicated);
            for id in &partition.replicas {
                let broker = summary.brokers.entry(id.0).or_default();
                broker.replica_count += 1;
                broker.out_of_sync_count += usize::from(!partition.isr.contains(id));
                broker.only_in_sync_count += usize::from(is_under_replicated && partition.isr == [*id]);
            }
        }
        summary
    }
}
