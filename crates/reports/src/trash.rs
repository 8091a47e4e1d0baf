//! Listing, restoring and erasing deleted topics, for the console and the command line
//! (docs/design/storage.md#trash).

mod restore;

use std::time::Duration;

use ottla_client::{Admin, Error, Topic};
use ottla_metadata::trash;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::TopicId;
use tokio::time::Instant;

pub use self::restore::{Restore, Restored, RestoredPartition};
use crate::format::duration;
use crate::report::{TrashQuery, TrashReport, TrashedTopic};
use crate::{Cluster, QueryError};

/// Maximum time to wait until a broker's metadata has a deletion.
const DELETION_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the entries with the names `topics`, or all if there are none. A cluster of Apache Kafka has an
/// empty trash that is unavailable.
///
/// Errors: no broker responds.
pub async fn load(cluster: &Cluster, topics: &[&str]) -> Result<TrashReport, QueryError> {
    let query = TrashQuery { topics: topics.iter().map(|name| (*name).to_owned()).collect() };
    match cluster.query_any(&query).await {
        Err(QueryError::Unsupported) => Ok(TrashReport {
            why_unavailable: Some("the cluster runs Apache Kafka".to_owned()),
            ..TrashReport::default()
        }),
        result => result,
    }
}

/// Returns the entries of `deleted`, which were just deleted. Omits those that do not appear in time.
pub async fn wait_for_entries(cluster: &Cluster, deleted: &[&Topic]) -> Vec<TrashedTopic> {
    let names: Vec<&str> = deleted.iter().map(|topic| &*topic.name).collect();
    let ids: Vec<String> = deleted.iter().map(|topic| topic.id.to_string()).collect();
    let deadline = Instant::now() + DELETION_WAIT;

    loop {
        let mut entries = load(cluster, &names).await.unwrap_or_default().entries;
        entries.retain(|entry| ids.contains(&entry.topic_id));
        if entries.len() == ids.len() || Instant::now() >= deadline {
            return entries;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the sentence that states whether a topic can be restored if it is deleted now.
#[must_use]
pub fn deletion_consequence(report: &TrashReport) -> String {
    if !report.is_on() {
        return "It cannot be undone.".to_owned();
    }
    let retention = duration(report.retention_ms as f64 / 1000.0);
    format!("It can be restored from the trash for {retention}, unless the trash needs the space earlier.")
}

/// Erases an entry with all its records.
///
/// Errors: the entry is gone, or the user has neither deleted it nor `ALTER` on the cluster.
pub async fn purge(admin: &Admin, entry: &TrashedTopic) -> Result<(), Error> {
    let id = TopicId(entry.topic_id.parse().map_err(|_| Error::MissingResult)?);
    let what = format!("erase topic `{}` from the trash", entry.topic);
    delete(admin, &trash::name_of(id), what).await
}

/// Deletes a live topic without keeping it in the trash, whose state is `report`.
///
/// Errors: those of DeleteTopics.
pub async fn delete_and_purge(admin: &Admin, topic: &Topic, report: &TrashReport) -> Result<(), Error> {
    let what = || format!("delete topic `{}`", topic.name);

    if report.why_unavailable.is_none() {
        let result = delete(admin, &trash::bypass_name_of(topic.id), what()).await;

        // The coded name selects the topic by its id. A controller of Apache Kafka does not know such names,
        // so the topic is then deleted by its real name. But an Ottla controller returns the same error if
        // the topic is gone, and another topic that has its name by now must not be deleted.
        let is_unknown = |error: &Error| error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        if !result.as_ref().is_err_and(is_unknown) || !exists(admin, topic).await? {
            return result;
        }
    }

    delete(admin, &topic.name, what()).await
}

async fn exists(admin: &Admin, topic: &Topic) -> Result<bool, Error> {
    let described = admin.describe_topics(&[&topic.name]).await?;
    Ok(described.iter().any(|(_, current)| current.as_ref().is_ok_and(|current| current.id == topic.id)))
}

/// Sends DeleteTopics for `name`. A rejection names the operation `what`, because `name` may be a coded one.
async fn delete(admin: &Admin, name: &str, what: String) -> Result<(), Error> {
    let result = match admin.delete_topics(&[name]).await {
        Ok(mut results) => results.pop().map_or(Err(Error::MissingResult), |(_, result)| result),
        Err(error) => Err(error),
    };
    match result {
        Err(Error::Api { error, .. }) => Err(Error::Api { what, error }),
        other => other,
    }
}
