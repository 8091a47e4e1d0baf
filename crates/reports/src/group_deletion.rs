//! The checks before the deletion of a group.

use ottla_client::{Admin, ApiError, ConfigResource, Error};
use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::config::mirrors::{self, MIRROR_ID_PREFIX};
use ottla_metadata::config::queues::{DELAY_ID_PREFIX, DELAY_TARGET, REDRIVE_GROUP_SUFFIX};
use ottla_protocol::error::ErrorCode;

use crate::format::shell_word;
use crate::{Cluster, trash};

/// The config that decides where a share group without progress starts.
const OFFSET_RESET: &str = "share.auto.offset.reset";

/// Checks that the deletion of `group` makes no finished job run again. A group's configs outlive it, so its
/// next worker would start where `share.auto.offset.reset` says. The coordinator cannot refuse that, because
/// Kafka's request has no way to insist.
///
/// Errors: `group` is an idle share group with progress, and is not known to start at the latest record.
pub async fn check_no_job_repeats(admin: &Admin, group: &str) -> Result<(), Error> {
    match admin.describe_group(group).await {
        Ok(described) if described.group_type == "share" && described.members.is_empty() => {}
        // The coordinator rejects the deletion of a group that has members, or does not exist.
        Ok(_) => return Ok(()),
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => return Ok(()),
        Err(error) => return Err(error),
    }

    let start = config(admin, ConfigResource::Group(group.to_owned()), OFFSET_RESET).await;
    if start.as_deref() == Some("latest") || admin.list_complete_share_group_offsets(group).await?.is_empty()
    {
        return Ok(());
    }

    let start = start.as_deref().unwrap_or("(unknown)");
    let word = shell_word(group).unwrap_or_else(|| "GROUP".to_owned());
    let reason = format!(
        "The group stores which jobs of a queue are finished. It keeps {OFFSET_RESET}={start}, so its next \
         worker would run them again. First delete the queue's topics, or accept that with `ottla group \
         delete {word} --repeat-jobs`."
    );
    Err(refusal(group, reason))
}

/// Predicts the coordinator's refusal to delete a group with Ottla's own progress
/// (docs/design/groups.md#service-progress). DeleteGroups has no dry run. The prediction is limited to what
/// the user may describe, so unlike the coordinator's refusal it can name a topic.
///
/// Errors: that refusal, or the offsets of such a group are unavailable.
pub async fn check_unprotected(cluster: &Cluster, group: &str) -> Result<(), Error> {
    let admin = &cluster.admin();
    let topic_config =
        async |topic: &str, key: &str| config(admin, ConfigResource::Topic(topic.to_owned()), key).await;

    if group.starts_with(MIRROR_ID_PREFIX) {
        let offsets = admin.list_group_offsets(group).await?;
        let mut topics: Vec<&str> = offsets.keys().map(|partition| &*partition.topic).collect();
        topics.dedup();
        for topic in topics {
            if topic_config(topic, mirrors::NAME).await.is_some() {
                let reason = "The group stores the progress of a mirror. Promote the mirror's topics, or \
                              delete them, instead.";
                return Err(refusal(group, reason.to_owned()));
            }
        }
        return Ok(());
    }

    let (topic, is_in_use, reason) = if let Some(topic) = group.strip_prefix(DELAY_ID_PREFIX) {
        let reason = format!(
            "The group stores which records {topic} has forwarded, and they would be forwarded again. Delete \
             the delay topic instead."
        );
        (topic.to_owned(), topic_config(topic, DELAY_TARGET).await.is_some(), reason)
    } else if let Some(queue) = group.strip_suffix(REDRIVE_GROUP_SUFFIX)
        && let Some(topic) = config(admin, ConfigResource::Group(queue.to_owned()), DEAD_LETTER_TOPIC).await
    {
        let reason = format!(
            "The group stores which dead letters were sent back, and they would be sent again. First delete \
             the topic {topic}, or the config {DEAD_LETTER_TOPIC} of the group {queue}."
        );
        (topic, true, reason)
    } else {
        return Ok(());
    };

    let offsets = admin.list_group_offsets(group).await?;
    if is_in_use && offsets.keys().any(|partition| *partition.topic == *topic) {
        return Err(refusal(group, reason));
    }

    // The offsets of a topic in the trash are not listed.
    if trash::load(cluster, &[topic.as_str()]).await.is_ok_and(|report| !report.entries.is_empty()) {
        let reason = format!(
            "The group stores the progress of a queue whose topic is in the trash, and a restore would repeat \
             its jobs. First erase that topic with `ottla trash empty {topic}`."
        );
        return Err(refusal(group, reason));
    }
    Ok(())
}

/// Returns the value of `key`, or `None` if it is empty or cannot be read.
async fn config(admin: &Admin, resource: ConfigResource, key: &str) -> Option<String> {
    let entries = admin.describe_configs(&resource).await.ok()?;
    let value = entries.into_iter().find(|entry| entry.name == key)?.value?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

fn refusal(group: &str, reason: String) -> Error {
    let error = ApiError { code: ErrorCode::POLICY_VIOLATION, message: Some(reason) };
    Error::Api { what: format!("delete group `{group}`"), error }
}
