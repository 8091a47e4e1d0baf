//! Warnings about metadata that is stored but has no effect on this node (docs/decisions/0033).

use std::collections::BTreeSet;

use ottla_metadata::config::support::why_ignored;
use ottla_metadata::config::{ConfigLayers, ConfigSource};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage};
use ottla_protocol::types::BrokerId;

/// Logs a warning for each ignored setting that differs between `before` and `after`.
pub(super) fn warn_of_ignored(
    before: &MetadataImage,
    after: &MetadataImage,
    changes: &MetadataChanges,
    node_id: BrokerId,
) {
    if changes.acls && after.acls != Default::default() {
        tracing::warn!("ACLs are stored but not enforced: every client has full access");
    }
    if changes.client_quotas.iter().any(|entity| after.client_quotas.get(entity).is_some()) {
        tracing::warn!("client quotas are stored but not enforced");
    }
    if changes.scram && after.scram != Default::default() {
        tracing::warn!("SCRAM credentials are stored but not enforced: clients are not authenticated");
    }
    let own = ConfigResource::broker(node_id);
    let applies = |resource: &&ConfigResource| {
        resource.kind != ConfigResourceType::Broker || resource.name.is_empty() || **resource == own
    };
    // Thousands of topics can have the same key; one line for each key is enough.
    let mut warned = BTreeSet::new();
    for resource in changes.configs.iter().filter(applies) {
        let old = before.configs.get_or_empty(resource);
        for (key, value) in after.configs.get(resource).into_iter().flatten() {
            if old.get(key) != Some(value)
                && let Some(reason) = why_ignored(resource.kind, key, value)
                && warned.insert(key)
            {
                tracing::warn!(%resource, %key, reason, "dynamic config has no effect");
            }
        }
    }
}

/// Warns if `min.insync.replicas` in the configuration file is hidden by a dynamic value. The first
/// controller stores its own value as the cluster default, so a later edit of the file changes nothing, as in
/// Kafka.
pub(super) fn warn_of_overridden_min_isr(layers: &ConfigLayers) {
    let values: Vec<_> = layers.set_in("min.insync.replicas").collect();
    if let [(_, dynamic), .., (ConfigSource::StaticBroker, configured)] = values[..]
        && dynamic.trim() != configured.trim()
    {
        tracing::warn!(
            configured,
            dynamic,
            "min.insync.replicas in the configuration file has no effect: a dynamic broker config overrides it. \
             Change that with kafka-configs.sh"
        );
    }
}
