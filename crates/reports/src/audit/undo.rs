//! Undo: the request that restores the values from before an event, sent with the caller's rights.
//!
//! [`prepare`] reads the current values, [`Plan::new`] decides, and [`apply`] sends the request, which is an
//! event in turn. Kafka's requests have no conditions, so a change between the two calls is overwritten.

mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{
    AclFilter, Admin, AutoCreate, BoxFuture, ConfigChange, ConfigEntry, ConfigResource, ConfigSource,
    IsolationLevel, Offset, OffsetSpec, ResetError, TopicPartition,
};
use ottla_metadata::audit::{Change, Event, Value};

use self::plan::{ACL_EXISTS, ACL_KEY, topic_of};
pub use self::plan::{Current, OnConflict, Plan, Refusal, Target};
use crate::format::plural;

/// The configs of a topic by which its records are deleted.
const RETENTION_KEYS: [&str; 3] = ["retention.ms", "retention.bytes", "cleanup.policy"];

/// The reason why an undo has not taken place, or not completely.
#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    /// The event or the state of its resource rules it out.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The offsets of some partitions were restored, and those of others were not.
    #[error("only {restored_count} of {total_count} offsets were restored: {error}")]
    Incomplete {
        /// Number of restored offsets.
        restored_count: usize,
        /// Number of offsets in the plan.
        total_count: usize,
        /// The error of the first other partition.
        error: ottla_client::Error,
    },
    /// The group has members, or its offsets cannot be read.
    #[error(transparent)]
    Group(#[from] ResetError),
    /// A request has failed.
    #[error(transparent)]
    Client(#[from] ottla_client::Error),
}

/// Reads the current values of the event's resource, and returns the plan. It changes nothing.
///
/// Errors: all of [`UndoError`] except `Incomplete`.
pub fn prepare<'a>(
    admin: &'a Admin,
    event: &'a Event,
    on_conflict: OnConflict,
) -> BoxFuture<'a, Result<Plan, UndoError>> {
    Box::pin(async move {
        let target = Target::of(event)?;
        let mut current = Current::default();

        // The configs of a deleted topic cannot be described, so this comes first.
        let mut names = BTreeSet::new();
        for (name, _) in event.changes.iter().filter_map(|change| topic_of(event, change)) {
            names.insert(name);
        }
        let names = Vec::from_iter(names);
        if !names.is_empty() {
            let metadata = admin.client().refresh(&names, AutoCreate::Forbidden).await?;
            let topics = names.iter().filter_map(|name| metadata.topics.get(*name));
            current.topic_ids.extend(topics.map(|topic| (topic.name.to_string(), topic.id.0)));
        }

        // If all topics of the event are deleted, there is nothing to read, and the plan reports that.
        if names.is_empty() || !current.topic_ids.is_empty() {
            current.values = read_values(admin, &target).await?;
        }

        Ok(Plan::new(event, &current, on_conflict)?)
    })
}

/// Returns the error that [`apply`] would return, as far as the brokers can tell without a change. They
/// cannot for ACLs and offsets.
pub fn validate<'a>(admin: &'a Admin, plan: &'a Plan) -> BoxFuture<'a, Result<(), UndoError>> {
    Box::pin(async move {
        match &plan.target {
            Target::Configs(resource) => admin.validate_configs(resource, &config_changes(plan)).await?,
            Target::Quotas(entity) => admin.validate_client_quotas(entity, &quota_changes(plan)?).await?,
            Target::Acl(_) | Target::Offsets(_) | Target::ShareOffsets(_) => {}
        }
        Ok(())
    })
}

/// Sends the requests of `plan`.
///
/// Errors: a request has failed. Only [`UndoError::Incomplete`] and a timeout can leave a change behind.
pub fn apply<'a>(admin: &'a Admin, plan: &'a Plan) -> BoxFuture<'a, Result<(), UndoError>> {
    Box::pin(async move {
        match &plan.target {
            Target::Configs(resource) => admin.alter_configs(resource, &config_changes(plan)).await?,
            Target::Quotas(entity) => admin.alter_client_quotas(entity, &quota_changes(plan)?).await?,
            Target::Acl(acl) if plan.changes.iter().any(|change| change.after == Value::Absent) => {
                admin.delete_acls(&[AclFilter::from(acl.clone())]).await?;
            }
            Target::Acl(acl) => admin.create_acls(std::slice::from_ref(acl)).await?,
            Target::Offsets(group) | Target::ShareOffsets(group) => {
                restore_offsets(admin, group, plan).await?
            }
        }
        Ok(())
    })
}

/// Returns a sentence about the records that a topic has lost, if `plan` restores its retention.
pub fn lost_records<'a>(admin: &'a Admin, plan: &'a Plan) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        let Target::Configs(ConfigResource::Topic(topic)) = &plan.target else { return None };
        if !plan.changes.iter().any(|change| RETENTION_KEYS.contains(&change.key.as_str())) {
            return None;
        }

        // The event does not have the log start offsets of its time, so earlier deletions count too.
        Some(match count_expired_records(admin, topic).await {
            Ok(0) => format!("No record has been deleted from the start of topic {topic}."),
            Ok(count) => format!(
                "Topic {topic} has lost its first {}, before or after the change. An undo restores none.",
                plural(count, "record")
            ),
            Err(error) => format!("It is unknown how many records topic {topic} has lost: {error}."),
        })
    })
}

async fn count_expired_records(admin: &Admin, topic: &str) -> Result<i64, ottla_client::Error> {
    let partition_count = admin.client().topic(topic).await?.partition_count();
    let query = |partition| (TopicPartition::new(topic, partition), OffsetSpec::Earliest);
    let queries: Vec<_> = (0..partition_count).map(query).collect();

    let mut count: i64 = 0;
    for (_, start) in admin.list_offsets(&queries, IsolationLevel::ReadUncommitted).await {
        count = count.saturating_add(start?.offset.map_or(0, |offset| offset.0));
    }
    Ok(count)
}

/// Returns the values that `target` has now, by the keys of its events.
async fn read_values(admin: &Admin, target: &Target) -> Result<BTreeMap<String, Value>, UndoError> {
    let mut values = BTreeMap::new();
    let offset_key = |partition: &TopicPartition| format!("{}-{}", partition.topic, partition.partition);

    match target {
        Target::Configs(resource) => {
            for entry in admin.describe_configs(resource).await? {
                values.insert(entry.name.clone(), own_value(resource, &entry));
            }
        }
        Target::Quotas(entity) => {
            let quotas = admin.describe_client_quotas().await?.remove(entity).unwrap_or_default();
            for (key, limit) in quotas {
                values.insert(key, Value::of(limit));
            }
        }
        Target::Acl(acl) => {
            if admin.describe_acls(&AclFilter::from(acl.clone())).await?.contains(acl) {
                values.insert(ACL_KEY.to_owned(), Value::of(ACL_EXISTS));
            }
        }
        Target::Offsets(group) | Target::ShareOffsets(group) => {
            let reset = admin.begin_reset(group).await?;
            if reset.is_share_group() != matches!(target, Target::ShareOffsets(_)) {
                return Err(Refusal::OtherGroupType.into());
            }
            for (partition, offset) in reset.committed_offsets() {
                values.insert(offset_key(partition), Value::of(offset.0));
            }
        }
    }
    Ok(values)
}

/// Returns the value of `entry` that is set on `resource` itself, as opposed to an inherited one.
fn own_value(resource: &ConfigResource, entry: &ConfigEntry) -> Value {
    let own_source = match resource {
        ConfigResource::Topic(_) => ConfigSource::Topic,
        ConfigResource::Broker(_) => ConfigSource::DynamicBroker,
        ConfigResource::BrokerDefault => ConfigSource::DynamicBrokerDefault,
        ConfigResource::BrokerLogger(_) => ConfigSource::DynamicBrokerLogger,
        ConfigResource::ClientMetrics(_) => ConfigSource::ClientMetrics,
        ConfigResource::Group(_) => ConfigSource::Group,
    };

    // The source of an entry may be that of another key. For example, `log.roll.ms` has the source of
    // `log.roll.hours` if only that is set.
    let is_set = if entry.synonyms.is_empty() {
        entry.source == own_source
    } else {
        entry.synonyms.iter().any(|synonym| synonym.source == own_source && synonym.name == entry.name)
    };

    match &entry.value {
        _ if !is_set => Value::Absent,
        Some(value) => Value::of(value),
        None => Value::Hidden,
    }
}

fn config_changes(plan: &Plan) -> Vec<ConfigChange> {
    let config_change = |change: &Change| match change.after.text() {
        Some(value) => ConfigChange::set(&change.key, value),
        None => ConfigChange::delete(&change.key),
    };
    plan.changes.iter().map(config_change).collect()
}

fn quota_changes(plan: &Plan) -> Result<Vec<(&str, Option<f64>)>, Refusal> {
    let mut changes = Vec::new();
    for change in &plan.changes {
        let limit = change.after.text().map(str::parse).transpose().map_err(|_| Refusal::Malformed)?;
        changes.push((change.key.as_str(), limit));
    }
    Ok(changes)
}

/// Commits the previous offsets, and deletes the offsets of the partitions that had none.
async fn restore_offsets(admin: &Admin, group: &str, plan: &Plan) -> Result<(), UndoError> {
    let mut commits = Vec::new();
    let mut deletions = Vec::new();
    for change in &plan.changes {
        let (topic, index) = change.partition().ok_or(Refusal::Malformed)?;
        let partition = TopicPartition::new(topic, index);
        match change.after.text() {
            Some(text) => commits.push((partition, Offset(text.parse().map_err(|_| Refusal::Malformed)?))),
            None => deletions.push(partition),
        }
    }

    let mut results = Vec::new();
    if !commits.is_empty() {
        results = match plan.target {
            Target::ShareOffsets(_) => admin.alter_share_group_offsets(group, &commits).await?,
            _ => admin.alter_group_offsets(group, &commits).await?,
        };
    }

    // The commits may have taken effect, so a failed deletion is collected like the error of one partition.
    if let Some(first) = deletions.first() {
        match admin.delete_group_offsets(group, &deletions).await {
            Ok(deleted) => results.extend(deleted),
            Err(error) => results.push((first.clone(), Err(error))),
        }
    }

    let restored_count = results.iter().filter(|(_, result)| result.is_ok()).count();
    match results.into_iter().find_map(|(_, result)| result.err()) {
        None => Ok(()),
        Some(error) if restored_count == 0 => Err(error.into()),
        Some(error) => Err(UndoError::Incomplete { restored_count, total_count: plan.changes.len(), error }),
    }
}
