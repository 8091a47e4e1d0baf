//! Lookups of the names on a command line, whose errors suggest the nearest name that exists.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use ottla_client::{Client, ConfigResource, Error, Topic, TopicPartition, TransactionFilter};
use ottla_protocol::error::ErrorCode;

/// Maximum time to spend on listing the names for a suggestion.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the metadata of the topic `name`.
///
/// Errors: the topic does not exist.
pub async fn topic(client: &Client, name: &str) -> anyhow::Result<Arc<Topic>> {
    match client.topic(name).await {
        Err(error) => Err(topic_error(client, name, error).await),
        Ok(topic) => Ok(topic),
    }
}

/// Returns the partitions of the topic `name` that have these `indexes`, or all if `indexes` is empty.
///
/// Errors: the topic or a partition does not exist.
pub async fn partitions(client: &Client, name: &str, indexes: &[i32]) -> anyhow::Result<Vec<TopicPartition>> {
    let topic = topic(client, name).await?;
    if let Some(missing) = indexes.iter().find(|&&index| topic.partition(index).is_none()) {
        bail!("topic `{name}` has no partition {missing}, only 0 to {}", topic.partition_count() - 1);
    }

    let all = topic.partitions.iter().map(|partition| partition.index);
    let wanted = all.filter(|index| indexes.is_empty() || indexes.contains(index));
    Ok(wanted.map(|index| TopicPartition::new(Arc::clone(&topic.name), index)).collect())
}

/// Checks that `resource` has the configs `keys`. Brokers accept the deletion of any key.
pub async fn config_keys(client: &Client, resource: &ConfigResource, keys: &[String]) -> anyhow::Result<()> {
    if keys.is_empty() {
        return Ok(());
    }

    // A user may have the right to alter configs without that to describe them, so a failure skips the check.
    let Ok(configs) = client.admin().describe_configs(resource).await else { return Ok(()) };
    let names = || configs.iter().map(|config| &config.name);
    match keys.iter().find(|&key| !names().any(|name| name == key)) {
        Some(key) => Err(unknown("config", key, names())),
        None => Ok(()),
    }
}

/// Explains `error` if it means that the topic `name` does not exist.
pub async fn topic_error(client: &Client, name: &str, error: Error) -> anyhow::Error {
    if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
        return error.into();
    }
    unknown("topic", name, topic_names(client).await)
}

/// Explains `error` if it means that the group `id` does not exist.
pub async fn group_error(client: &Client, id: &str, error: Error) -> anyhow::Error {
    if error.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND) {
        return error.into();
    }

    let groups = listed(client.admin().list_groups()).await;
    // Brokers also return this code for a group of another type.
    if groups.iter().any(|group| group.id == id) {
        return error.into();
    }
    unknown("group", id, groups.iter().map(|group| &group.id))
}

/// Explains `error` if it means that the transactional ID `id` does not exist.
pub async fn transaction_error(client: &Client, id: &str, error: Error) -> anyhow::Error {
    if error.code() != Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) {
        return error.into();
    }
    let transactions = listed(client.admin().list_transactions(&TransactionFilter::default())).await;
    unknown("transactional ID", id, transactions.iter().map(|transaction| &transaction.transactional_id))
}

/// Returns the names of the topics, or none if they cannot be listed.
pub async fn topic_names(client: &Client) -> Vec<Arc<str>> {
    listed(client.admin().list_topics()).await.iter().map(|topic| Arc::clone(&topic.name)).collect()
}

/// Returns the error for the `name` of a `kind` of object, such as "topic", that is not among `names`.
pub fn unknown(kind: &str, name: &str, names: impl IntoIterator<Item = impl AsRef<str>>) -> anyhow::Error {
    match suggestion(name, names) {
        Some(suggestion) => anyhow!("{kind} `{name}` does not exist\n  {suggestion}"),
        None => anyhow!("{kind} `{name}` does not exist"),
    }
}

/// Returns a sentence with the one of `names` that `name` is most likely a misspelling of.
pub fn suggestion(name: &str, names: impl IntoIterator<Item = impl AsRef<str>>) -> Option<String> {
    let names: Vec<_> = names.into_iter().collect();
    if let Some(key) = in_milliseconds(name).filter(|key| names.iter().any(|other| other.as_ref() == key)) {
        return Some(format!("Did you mean `{}`? Its value is in milliseconds.", key.escape_debug()));
    }

    // A candidate differs in at most a third of the characters, or starts with `name`. Case is ignored.
    let lowercase = name.to_lowercase();
    let distance_max = name.len().div_ceil(3);
    let distances = names.into_iter().filter(|other| other.as_ref() != name).filter_map(|other| {
        let other_lowercase = other.as_ref().to_lowercase();
        let distance = strsim::damerau_levenshtein(&lowercase, &other_lowercase);
        let is_prefix = name.len() >= 3 && other_lowercase.starts_with(&lowercase);
        (distance <= distance_max || is_prefix).then_some((distance, other))
    });

    let (_, nearest) = distances.min_by_key(|(distance, _)| *distance)?;
    // Clients choose the ids of groups, and must not be able to control the terminal.
    Some(format!("Did you mean `{}`?", nearest.as_ref().escape_debug()))
}

/// Returns the config key that has the suffix `.ms` instead of the time unit of `key`, if `key` has one.
pub fn in_milliseconds(key: &str) -> Option<String> {
    let (stem, unit) = key.rsplit_once('.')?;
    ["days", "hours", "minutes", "seconds"].contains(&unit).then(|| format!("{stem}.ms"))
}

async fn listed<T>(listing: impl Future<Output = Result<Vec<T>, Error>>) -> Vec<T> {
    tokio::time::timeout(LISTING_TIMEOUT, listing).await.ok().and_then(Result::ok).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let suggest = |name| suggestion(name, ["orders", "orders.archive", "payments-eu"]);
        for name in ["order", "odrers", "ORDERS"] {
            assert_eq!(suggest(name).as_deref(), Some("Did you mean `orders`?"), "{name}");
        }
        assert_eq!(suggest("pay").as_deref(), Some("Did you mean `payments-eu`?"));
        assert_eq!(suggest("users"), None);
        assert!(suggestion("retention.hours", ["retention.bytes", "retention.ms"]).unwrap().contains(".ms`"));
    }
}
