//! The changes of configs, quotas, ACLs and credentials between two images. Secrets are never included.

use imbl::ordmap::DiffItem;
use ottla_metadata::config::{broker_def, client_metrics_def, group_def, topic_def};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{
    ClientQuotaEntity, ConfigMap, ConfigResource, ConfigResourceType, MetadataImage, QuotaMap, ScramMechanism,
};
use ottla_protocol::passwords::hide_passwords;

use super::burst::Burst;
use super::change::{Change, Kind};

/// Adds the changes of configs, quotas, ACLs and credentials from `before` to `after` to the burst.
pub(super) fn collect(
    burst: &mut Burst,
    before: &MetadataImage,
    after: &MetadataImage,
    changes: &MetadataChanges,
) {
    for resource in &changes.configs {
        let old = before.configs.get(resource);
        let new = after.configs.get(resource);
        let topic_id = |image: &MetadataImage| image.topics.by_name(&resource.name).map(|topic| topic.id);

        // The creation and the deletion of a topic include its configs.
        let is_of_other_topic =
            resource.kind == ConfigResourceType::Topic && topic_id(before) != topic_id(after);
        if old != new && !is_of_other_topic {
            burst.add(Kind::ConfigChanged, || {
                let name = if resource.name.is_empty() { "<default>" } else { &resource.name };
                let subject = format!("{} {name}", resource.kind.name().to_lowercase());
                Change::of(subject).details(config_differences(resource, old, new).join(", "))
            });
        }
    }

    for entity in &changes.client_quotas {
        let old = before.client_quotas.get(entity);
        let new = after.client_quotas.get(entity);
        if old != new {
            burst.add(Kind::QuotaChanged, || quota_change(entity, new));
        }
    }

    collect_security(burst, before, after);
}

/// Adds the changes of ACLs, SCRAM credentials and delegation tokens to the burst. They are found with
/// `diff`, which skips the parts that two maps share, so its cost depends only on the changes.
fn collect_security(burst: &mut Burst, before: &MetadataImage, after: &MetadataImage) {
    for difference in before.acls.by_id().diff(after.acls.by_id()) {
        match difference {
            DiffItem::Add(_, acl) | DiffItem::Update { new: (_, acl), .. } => {
                burst.add(Kind::AclCreated, || Change::of(acl));
            }
            DiffItem::Remove(_, acl) => burst.add(Kind::AclDeleted, || Change::of(acl)),
        }
    }

    for difference in before.scram.credentials.diff(&after.scram.credentials) {
        let (kind, (mechanism, user)) = match difference {
            DiffItem::Add(key, _) | DiffItem::Update { new: (key, _), .. } => (Kind::CredentialSet, key),
            DiffItem::Remove(key, _) => (Kind::CredentialDeleted, key),
        };
        let mechanism = if *mechanism == ScramMechanism::SHA_256 { "SCRAM-SHA-256" } else { "SCRAM-SHA-512" };
        burst.add(kind, || Change::of(user).details(mechanism));
    }

    for difference in before.delegation_tokens.by_id.diff(&after.delegation_tokens.by_id) {
        match difference {
            DiffItem::Add(_, token) => burst.add(Kind::TokenCreated, || Change::of(&token.owner)),
            DiffItem::Remove(_, token) => burst.add(Kind::TokenRemoved, || Change::of(&token.owner)),
            // A renewal is routine.
            DiffItem::Update { .. } => {}
        }
    }
}

/// Describes each key whose value differs. The value of a sensitive or unknown key is hidden.
pub(super) fn config_differences(
    resource: &ConfigResource,
    old: Option<&ConfigMap>,
    new: Option<&ConfigMap>,
) -> Vec<String> {
    let definition = match resource.kind {
        ConfigResourceType::Topic => topic_def,
        ConfigResourceType::Group => group_def,
        ConfigResourceType::ClientMetrics => client_metrics_def,
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => broker_def,
    };

    let old = old.cloned().unwrap_or_default();
    let new = new.cloned().unwrap_or_default();
    let differences = old.diff(&new).map(|difference| match difference {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
            let is_public = definition(key).is_some_and(|definition| !definition.is_sensitive());
            format!("{key}={}", if is_public { hide_passwords(value) } else { "[hidden]".into() })
        }
        DiffItem::Remove(key, _) => format!("{key} deleted"),
    });
    differences.collect()
}

/// Describes all quotas that `entity` has after the change.
fn quota_change(entity: &ClientQuotaEntity, quotas: Option<&QuotaMap>) -> Change {
    let names = entity.entries.iter();
    let names = names.map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("<default>")));
    let quotas: Vec<_> = quotas.into_iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
    let details = if quotas.is_empty() { "no quotas".to_owned() } else { quotas.join(", ") };
    Change::of(names.collect::<Vec<_>>().join(", ")).details(details)
}
