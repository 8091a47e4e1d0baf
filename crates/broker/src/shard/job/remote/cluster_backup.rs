//! The part of a metadata image that a restore needs.

use std::collections::BTreeMap;

use ottla_metadata::config::{ConfigDef, TopicConfig, broker_def};
use ottla_metadata::image::{
    ACCEPTED_CLOCK, ConfigResource, ConfigResourceType, MetadataImage, SUSPECT_CLOCK_BROKERS, TopicImage,
};
use ottla_metadata::topic_name::{REMOTE_LOG_METADATA, is_listed_as_internal};
use ottla_protocol::collect::CollectTree;
use ottla_storage::remote::backup::{AclBackup, CLAIM_ID_CONFIG, ClusterBackup, TopicBackup};
use ottla_storage::remote::writers::PROBE_ID_CONFIG;

/// Returns the backup of `image`, without a timestamp. Secrets and unknown broker configs are left out.
pub(super) fn of(image: &MetadataImage, defaults: &TopicConfig) -> ClusterBackup {
    let configs = |resource: &ConfigResource| -> BTreeMap<String, String> {
        let configs = image.configs.get_or_empty(resource);
        configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect_map()
    };

    let backup_of = |topic: &TopicImage| TopicBackup {
        id: topic.id.to_string(),
        partition_count: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replication_factor: topic.partition(0).map_or(1, |first| {
            i16::try_from(first.replicas.len().saturating_sub(first.removing_replicas.len())).unwrap_or(1)
        }),
        leader_epoch: topic.partitions.values().map(|partition| partition.leader_epoch.0).max().unwrap_or(0),
        configs: configs(&ConfigResource::topic(&topic.name)),
    };

    let topics = image
        .topics
        .iter()
        .filter(|topic| !is_listed_as_internal(&topic.name) && &*topic.name != REMOTE_LOG_METADATA);
    let groups = image.configs.iter().filter(|(resource, _)| resource.kind == ConfigResourceType::Group);
    let acls = image.acls.by_id().values().map(|acl| AclBackup {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    });

    let mut broker_configs = configs(&ConfigResource::cluster_default());
    broker_configs.retain(|key, _| !broker_def(key).is_none_or(ConfigDef::is_sensitive));
    // The claim identifies this cluster, and not the one that is restored from it.
    broker_configs.retain(|key, _| key != CLAIM_ID_CONFIG && key != PROBE_ID_CONFIG);
    // The restored cluster has other clocks.
    broker_configs.retain(|key, _| key != ACCEPTED_CLOCK && key != SUSPECT_CLOCK_BROKERS);

    ClusterBackup {
        timestamp_ms: 0,
        topics: topics.map(|topic| (topic.name.to_string(), backup_of(topic))).collect_map(),
        broker_configs,
        retention_defaults: retention(defaults),
        group_configs: groups.map(|(group, _)| (group.name.to_string(), configs(group))).collect_map(),
        acls: acls.collect(),
        next_producer_id: image.producer_ids.next_producer_id.map_or(0, |id| id.0),
    }
}

/// Returns the configs of `config` that decide which records are deleted, by name.
fn retention(config: &TopicConfig) -> BTreeMap<String, String> {
    let policies = [(config.cleanup_policy.compact, "compact"), (config.cleanup_policy.delete, "delete")];
    let policies: Vec<_> = policies.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect();
    BTreeMap::from([
        ("cleanup.policy".to_owned(), policies.join(",")),
        ("retention.bytes".to_owned(), config.retention_bytes.to_string()),
        ("retention.ms".to_owned(), config.retention_ms.to_string()),
    ])
}
