//! Warnings about metadata that is stored but has no effect on this node
//! (docs/design/security.md#unsupported-configs).

use std::collections::BTreeSet;

use ottla_metadata::config::support::{why_ignored, why_static_only};
use ottla_metadata::config::{ConfigLayers, ConfigSource, DEAD_LETTER_TOPIC};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::features::SHARE_VERSION;
use ottla_metadata::image::{ConfigResource, ConfigResourceType, FeaturesImage, MetadataImage};
use ottla_protocol::types::BrokerId;

use crate::security::authorizer::Authorizer;

/// Logs a warning for each ignored setting that differs between `before` and `after`.
pub(super) fn warn_of_ignored(
    before: &MetadataImage,
    after: &MetadataImage,
    changes: &MetadataChanges,
    node_id: BrokerId,
) {
    // The configs of other brokers do not concern this node.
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
                    .or_else(|| why_static_only(key))
                    .or_else(|| missing_feature(after, key))
                && warned.insert(key)
            {
                tracing::warn!(%resource, %key, reason, "dynamic config has no effect");
            }
        }
    }
}

/// Warns if the cluster has ACLs and this node has no authorizer.
pub(super) fn warn_of_ignored_acls(
    authorizer: &Authorizer,
    image: &MetadataImage,
    changes: &MetadataChanges,
) {
    if changes.acls && !authorizer.is_enabled() && !image.acls.by_id().is_empty() {
        tracing::warn!("ACLs have no effect without authorizer.class.name: every client has full access");
    }
}

/// Warns if the cluster's feature levels differ from those that `--release-version` selects.
pub(super) fn warn_of_other_release(requested: MetadataVersion, features: &FeaturesImage) {
    let differing = requested.default_levels().filter(|(name, level)| features.level(name) != *level);
    let differences: Vec<_> =
        differing.map(|(name, level)| format!("{name} is {}, not {level}", features.level(name))).collect();
    if differences.is_empty() {
        return;
    }

    let differences = differences.join("; ");
    let is_upgrade = features.metadata_version <= Some(requested)
        && requested.default_levels().any(|(name, level)| features.level(name) < level);
    let remedy = if is_upgrade {
        format!("Upgrade it with `ottla cluster upgrade --release-version {requested}`")
    } else {
        format!("Omit the option, or run `kafka-features.sh downgrade --release-version {requested}`")
    };

    tracing::warn!(
        differences,
        "--release-version has no effect: the cluster already exists, with other feature levels. {remedy}"
    );
}

/// Returns the reason why `key` has no effect at the cluster's feature levels, if so.
fn missing_feature(image: &MetadataImage, key: &str) -> Option<&'static str> {
    (key == DEAD_LETTER_TOPIC && image.features.level(SHARE_VERSION) < 2).then_some(
        "dead-letter queues need share.version 2: run `ottla cluster upgrade --feature share.version=2`",
    )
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
             Change that with `ottla broker alter --all --set min.insync.replicas=N`"
        );
    }
}
