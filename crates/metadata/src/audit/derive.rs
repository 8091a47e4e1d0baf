//! The derivation of events from the records of a controller decision.
//!
//! An event is the difference between the images before and after the records, for one resource that they
//! name. No request handler takes part, so none can forget an event. Records that change nothing have none.

use std::collections::BTreeSet;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::passwords::hide_passwords;
use ottla_protocol::types::{BrokerId, TopicId, Uuid};

use super::{Action, Author, Change, EVENT_SIZE_MAX, Event, Resource, Value};
use crate::config::describe::def_of;
use crate::config::mirrors::MIRROR_ID_PREFIX;
use crate::delta::MetadataChanges;
use crate::features::KRAFT_VERSION;
use crate::image::{
    ClientQuotaEntity, ConfigMap, ConfigResource, ConfigResourceType, MetadataImage, PartitionRegistration,
    ScramMechanism, TopicImage,
};
use crate::record::MetadataRecord;

/// Size in bytes of the events of one decision, beyond which further events have no changes. A small request
/// can delete thousands of topics with large configs.
const EVENTS_SIZE_MAX: usize = 4 << 20;

/// The facts about a decision that its records do not contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The sender of the request.
    pub author: Author,
    /// The kind of decision.
    pub operation: Operation,
}

/// The kinds of decisions whose records alone would be misread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// The initial state of a new cluster, which is not a change.
    Bootstrap,
    /// An ElectLeaders request. Other changes of leaders have no events.
    Election,
    /// An UpdateFeatures request that raises `kraft.version`, which is not in the image.
    KRaftUpgrade {
        /// The level before.
        from: i16,
        /// The level after.
        to: i16,
    },
    /// Any other decision.
    Other,
}

impl Origin {
    /// Returns the origin of a decision that the controller has made by itself.
    #[must_use]
    pub fn controller(operation: Operation) -> Self {
        Self { author: Author::service("controller"), operation }
    }

    /// Returns `true` if `records` may have events.
    #[must_use]
    pub fn is_audited(&self, records: &[MetadataRecord]) -> bool {
        self.operation == Operation::Election || records.iter().any(is_administrative)
    }
}

/// Returns `true` if `record` may be a change that has an event, whichever request has caused it.
pub(super) fn is_administrative(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::Topic(_)
        | MetadataRecord::RemoveTopic(_)
        | MetadataRecord::Partition(_)
        | MetadataRecord::Config(_)
        | MetadataRecord::ClientQuota(_)
        | MetadataRecord::FeatureLevel(_)
        | MetadataRecord::AccessControlEntry(_)
        | MetadataRecord::RemoveAccessControlEntry(_)
        | MetadataRecord::UserScramCredential(_)
        | MetadataRecord::RemoveUserScramCredential(_)
        | MetadataRecord::DelegationToken(_)
        | MetadataRecord::RemoveDelegationToken(_)
        | MetadataRecord::UnregisterBroker(_)
        | MetadataRecord::UnregisterController(_) => true,

        MetadataRecord::PartitionChange(change) => {
            change.replicas.is_some() || change.removing_replicas.is_some()
        }
        // Ottla writes a `NoOpRecord` without events for an upgrade of `kraft.version`. An idle controller of
        // Apache Kafka writes them too, so they reveal that it was the active controller, even if it only
        // elected leaders.
        MetadataRecord::NoOp(record) => record.ottla_audit_events.is_empty(),

        MetadataRecord::RegisterBroker(_)
        | MetadataRecord::BrokerRegistrationChange(_)
        | MetadataRecord::FenceBroker(_)
        | MetadataRecord::UnfenceBroker(_)
        | MetadataRecord::RegisterController(_)
        | MetadataRecord::ClearElr(_)
        | MetadataRecord::ProducerIds(_)
        | MetadataRecord::ZkMigrationState(_)
        | MetadataRecord::BeginTransaction(_)
        | MetadataRecord::EndTransaction(_)
        | MetadataRecord::AbortTransaction(_) => false,
    }
}

/// The effect of one decision on the metadata.
#[derive(Debug)]
pub struct Difference<'a> {
    before: &'a MetadataImage,
    after: MetadataImage,
    changes: MetadataChanges,
    records: &'a [MetadataRecord],
    origin: &'a Origin,
}

/// An event without its time and its author.
struct Draft {
    action: Action,
    resource: Resource,
    changes: Vec<Change>,
}

impl<'a> Difference<'a> {
    /// Applies `records` to a copy of `before`. The cost is proportional to the records.
    #[must_use]
    pub fn new(before: &'a MetadataImage, records: &'a [MetadataRecord], origin: &'a Origin) -> Self {
        let mut after = before.clone();
        let mut changes = MetadataChanges::default();
        for record in records {
            // The controller replays the same records next, and reports one that does not apply.
            let _ = after.replay(record, &mut changes);
        }
        Self { before, after, changes, records, origin }
    }

    /// Returns the image with the records.
    #[must_use]
    pub fn after(&self) -> &MetadataImage {
        &self.after
    }

    /// Returns one bounded event for each resource that has changed. `time_ms` is a Unix time.
    #[must_use]
    pub fn events(&self, time_ms: i64) -> Vec<Event> {
        if self.origin.operation == Operation::Bootstrap {
            return Vec::new();
        }

        let drafts = (self.features().into_iter())
            .chain(self.topic_ids().into_iter().filter_map(|id| self.topic(id)))
            .chain(self.changes.left_trash.values().filter_map(|topic| self.purge(topic)))
            .chain(self.changes.configs.iter().filter_map(|resource| self.other_configs(resource)))
            .chain(self.changes.client_quotas.iter().filter_map(|entity| self.quotas(entity)))
            .chain(self.user_names().into_iter().filter_map(|name| self.user(name)))
            .chain(self.records.iter().filter_map(|record| self.of_record(record)));

        let mut remaining_size = EVENTS_SIZE_MAX;
        let mut events = Vec::new();
        for Draft { action, resource, changes } in drafts {
            let event =
                Event { changes, ..Event::new(time_ms, self.origin.author.clone(), action, resource) };
            let event = event.bounded_to(remaining_size.min(EVENT_SIZE_MAX));
            remaining_size = remaining_size.saturating_sub(event.size());
            events.push(event);
        }
        events
    }

    fn features(&self) -> Option<Draft> {
        let mut changes = Vec::new();
        for record in self.records {
            let (name, before, after) = match (record, self.origin.operation) {
                (MetadataRecord::FeatureLevel(feature), _) => {
                    (feature.name.as_str(), self.before.features.level(&feature.name), feature.feature_level)
                }
                (MetadataRecord::NoOp(_), Operation::KRaftUpgrade { from, to }) => (KRAFT_VERSION, from, to),
                _ => continue,
            };
            changes.extend(change(name, Some(before), Some(after)));
        }
        Draft::if_changed(Action::FeatureUpdate, Resource::Cluster, changes)
    }

    /// Returns the topics that the records name, the deleted ones first.
    fn topic_ids(&self) -> Vec<TopicId> {
        let configured = self.changes.configs.iter();
        let configured = configured.filter(|resource| resource.kind == ConfigResourceType::Topic);
        let configured = configured.filter_map(|resource| self.after.topics.by_name(&resource.name));
        let existing = configured.map(|topic| topic.id).chain(self.changes.topics.keys().copied());

        self.changes.deleted_topics.keys().copied().chain(existing.collect_set()).collect()
    }

    /// Returns the event of a topic, which combines all its changes. For example, the event of a reassignment
    /// includes the config that pins the partitions.
    fn topic(&self, id: TopicId) -> Option<Draft> {
        let before = self.before.topics.by_id(id);
        let after = self.after.topics.by_id(id);
        let name = &after.or(before)?.name;

        let (action, mut changes) = match (before, after) {
            (Some(before), Some(after)) => self.partitions(before, after),
            (None, _) if self.before.trash.contains(id) => {
                (Action::TopicRestore, dimensions(None, after.map(AsRef::as_ref)))
            }
            (None, _) => (Action::TopicCreate, dimensions(None, after.map(AsRef::as_ref))),
            (_, None) => (Action::TopicDelete, dimensions(before.map(AsRef::as_ref), None)),
        };
        changes.extend(self.trash_expiration(id));

        // The name may belong to another topic in one of the images.
        let resource = ConfigResource::topic(name);
        let old_configs = before.and_then(|_| self.before.configs.get(&resource));
        let new_configs = after.and_then(|_| self.after.configs.get(&resource));
        changes.extend(config_changes(resource.kind, old_configs, new_configs));

        Draft::if_changed(action, Resource::Topic { name: name.to_string(), id: Some(id.0) }, changes)
    }

    /// Returns the event of a topic that has left the trash, unless it is restored.
    fn purge(&self, topic: &TopicImage) -> Option<Draft> {
        if self.after.keeps_topic(topic.id) {
            return None;
        }

        let resource = Resource::Topic { name: topic.name.to_string(), id: Some(topic.id.0) };
        Draft::if_changed(Action::TrashPurge, resource, Vec::from_iter(self.trash_expiration(topic.id)))
    }

    /// Returns the change of the Unix time in milliseconds until which the topic is in the trash.
    fn trash_expiration(&self, id: TopicId) -> Option<Change> {
        let expiration = |image: &MetadataImage| Some(image.trash.get(id)?.expires_at.0);
        change("trash.expiration.ms", expiration(self.before), expiration(&self.after))
    }

    /// Returns the action of a topic that is in both images, and the changes of its partitions.
    fn partitions(&self, before: &TopicImage, after: &TopicImage) -> (Action, Vec<Change>) {
        if let Some(added) = change("partitions", Some(before.partitions.len()), Some(after.partitions.len()))
        {
            return (Action::PartitionsAdd, vec![added]);
        }

        // The completion of a reassignment leaves its target as it is, and so has no event.
        let (action, value): (_, fn(&PartitionRegistration) -> Value) = match self.origin.operation {
            Operation::Election => (Action::ElectLeaders, leader),
            _ => (Action::Reassign, target_replicas),
        };
        let indexes = self.changes.topics.get(&after.id).into_iter().flat_map(|topic| &topic.partitions);
        let mut changes = Vec::new();
        for index in indexes {
            let (Some(old), Some(new)) = (before.partition(*index), after.partition(*index)) else {
                continue;
            };
            let old = value(old);
            let new = value(new);
            if old != new {
                changes.push(Change::of_partition(&after.name, *index, old, new));
            }
        }

        if changes.is_empty() { (Action::TopicAlter, changes) } else { (action, changes) }
    }

    /// Returns the event of a config resource, unless it is a topic.
    fn other_configs(&self, resource: &ConfigResource) -> Option<Draft> {
        let name = resource.name.to_string();
        let (action, audited) = match resource.kind {
            ConfigResourceType::Topic | ConfigResourceType::BrokerLogger => return None,
            ConfigResourceType::Broker => match name.parse() {
                Ok(id) => (Action::ConfigAlter, Resource::Node(BrokerId(id))),
                Err(_) => (Action::ConfigAlter, Resource::Cluster),
            },
            ConfigResourceType::ClientMetrics => (Action::ConfigAlter, Resource::ClientMetrics(name)),
            ConfigResourceType::Group => match name.strip_prefix(MIRROR_ID_PREFIX) {
                Some(mirror) => (Action::MirrorAlter, Resource::Mirror(mirror.to_owned())),
                None => (Action::ConfigAlter, Resource::Group(name)),
            },
        };

        let before = self.before.configs.get(resource);
        let after = self.after.configs.get(resource);
        Draft::if_changed(action, audited, config_changes(resource.kind, before, after))
    }

    fn quotas(&self, entity: &ClientQuotaEntity) -> Option<Draft> {
        let before = self.before.client_quotas.get(entity).cloned().unwrap_or_default();
        let after = self.after.client_quotas.get(entity).cloned().unwrap_or_default();

        let keys = before.keys().chain(after.keys()).collect_set();
        let changes = keys.into_iter().filter_map(|key| change(key, before.get(key), after.get(key)));
        Draft::if_changed(Action::QuotaAlter, Resource::Quota(entity.clone()), changes.collect())
    }

    /// Returns the users whose SCRAM credentials the records name.
    fn user_names(&self) -> BTreeSet<&str> {
        let names = self.records.iter().filter_map(|record| match record {
            MetadataRecord::UserScramCredential(credential) => Some(credential.name.as_str()),
            MetadataRecord::RemoveUserScramCredential(credential) => Some(credential.name.as_str()),
            _ => None,
        });
        names.collect_set()
    }

    fn user(&self, name: &str) -> Option<Draft> {
        let mechanisms =
            [(ScramMechanism::SHA_256, "SCRAM-SHA-256"), (ScramMechanism::SHA_512, "SCRAM-SHA-512")];
        let hidden = |exists: bool| if exists { Value::Hidden } else { Value::Absent };

        let mut changes = Vec::new();
        for (mechanism, key) in mechanisms {
            let id = (mechanism, name.into());
            let before = self.before.scram.credentials.get(&id);
            let after = self.after.scram.credentials.get(&id);
            if before != after {
                changes.push(Change::new(key, hidden(before.is_some()), hidden(after.is_some())));
            }
        }
        Draft::if_changed(Action::UserAlter, Resource::User(name.to_owned()), changes)
    }

    /// Returns the event of a record that describes its whole change.
    fn of_record(&self, record: &MetadataRecord) -> Option<Draft> {
        let unregister = |id| Draft::new(Action::NodeUnregister, Resource::Node(BrokerId(id)));
        match record {
            MetadataRecord::AccessControlEntry(acl) => acl_draft(Action::AclCreate, &self.after, acl.id),
            MetadataRecord::RemoveAccessControlEntry(acl) => {
                acl_draft(Action::AclDelete, self.before, acl.id)
            }
            MetadataRecord::DelegationToken(token) => self.token(&token.token_id),
            MetadataRecord::RemoveDelegationToken(token) => self.token(&token.token_id),
            MetadataRecord::UnregisterBroker(broker) => Some(unregister(broker.broker_id)),
            MetadataRecord::UnregisterController(controller) => Some(unregister(controller.controller_id)),
            _ => None,
        }
    }

    /// Returns the event of a delegation token. It omits the id, which is a part of the token's credentials.
    fn token(&self, id: &str) -> Option<Draft> {
        let before = self.before.delegation_tokens.by_id.get(id);
        let after = self.after.delegation_tokens.by_id.get(id);
        let action = match (before, after) {
            (None, _) => Action::TokenCreate,
            (_, None) => Action::TokenDelete,
            _ => Action::TokenRenew,
        };

        let owner = &after.or(before)?.owner;
        let user = Resource::User(owner.strip_prefix("User:").unwrap_or(owner).to_owned());
        let [before, after] = [before, after].map(|token| token.map(|token| token.expiration_timestamp));
        Draft::if_changed(action, user, change("expiration.ms", before, after).into_iter().collect())
    }
}

impl Draft {
    fn new(action: Action, resource: Resource) -> Self {
        Self { action, resource, changes: Vec::new() }
    }

    fn if_changed(action: Action, resource: Resource, changes: Vec<Change>) -> Option<Self> {
        if changes.is_empty() { None } else { Some(Self { action, resource, changes }) }
    }
}

fn acl_draft(action: Action, image: &MetadataImage, id: Uuid) -> Option<Draft> {
    let acl = image.acls.by_id().get(&id)?;
    Some(Draft::new(action, Resource::Acl((**acl).clone())))
}

/// Returns the change of a value that is no secret, or `None` if it is the same.
fn change<T: std::fmt::Display + PartialEq>(
    key: &str,
    before: Option<T>,
    after: Option<T>,
) -> Option<Change> {
    if before == after {
        return None;
    }
    Some(Change::new(key, Value::of_option(before), Value::of_option(after)))
}

/// Returns the changes of the partition count and of the first partition's replication factor.
fn dimensions(before: Option<&TopicImage>, after: Option<&TopicImage>) -> Vec<Change> {
    let partition_count = |topic: &TopicImage| topic.partitions.len();
    let replication_factor =
        |topic: &TopicImage| topic.partition(0).map_or(0, |first| targets(first).count());

    let partitions = change("partitions", before.map(partition_count), after.map(partition_count));
    let replicas =
        change("replication.factor", before.map(replication_factor), after.map(replication_factor));
    partitions.into_iter().chain(replicas).collect()
}

/// Returns the replicas that a partition has once its reassignment is complete.
fn targets(partition: &PartitionRegistration) -> impl Iterator<Item = &BrokerId> {
    partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id))
}

fn target_replicas(partition: &PartitionRegistration) -> Value {
    Value::Text(targets(partition).map(ToString::to_string).collect::<Vec<_>>().join(","))
}

fn leader(partition: &PartitionRegistration) -> Value {
    Value::of_option(partition.has_leader().then_some(partition.leader))
}

fn config_changes(
    kind: ConfigResourceType,
    before: Option<&ConfigMap>,
    after: Option<&ConfigMap>,
) -> Vec<Change> {
    let before = before.cloned().unwrap_or_default();
    let after = after.cloned().unwrap_or_default();

    let mut changes = Vec::new();
    for key in before.keys().chain(after.keys()).collect_set() {
        let old = before.get(key).map(AsRef::as_ref);
        let new = after.get(key).map(AsRef::as_ref);
        if old != new {
            changes.push(Change::new(&**key, config_value(kind, key, old), config_value(kind, key, new)));
        }
    }
    changes
}

/// Returns a config's value, unless it is a password or contains one. An unknown key may be a plug-in's
/// secret.
fn config_value(kind: ConfigResourceType, key: &str, value: Option<&str>) -> Value {
    let Some(value) = value else { return Value::Absent };

    let is_public = def_of(kind, key).is_some_and(|definition| !definition.is_sensitive());
    if is_public && hide_passwords(value) == value { Value::of(value) } else { Value::Hidden }
}

#[cfg(test)]
mod tests;
