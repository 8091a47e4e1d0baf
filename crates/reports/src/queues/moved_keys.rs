//! The warnings before partitions are added to a topic whose queue features rely on the partition of a key.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::{Admin, ConfigResource, Error};
use ottla_metadata::config::queues::{MOVED_KEYS_BREAK_ORDER, SHARE_ORDERING, consequence_of_moved_keys};
use tokio::time::timeout;

/// Maximum time to check the groups. An unavailable coordinator must not hold up the change.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns one warning for each feature that new partitions of `topic` would weaken, and one if that could
/// not be checked. It covers the groups that the user may describe.
pub async fn moved_key_warnings(admin: &Admin, topic: &str) -> Vec<String> {
    let mut consequences = Vec::new();
    let of_topic = check_topic(admin, topic, &mut consequences).await;
    let of_groups = timeout(GROUPS_TIMEOUT, check_groups(admin, topic, &mut consequences)).await;

    let error = match of_groups {
        Ok(of_groups) => of_topic.and(of_groups).err().map(|error| error.to_string()),
        Err(_) => Some("a coordinator has not responded".to_owned()),
    };
    if let Some(error) = error {
        consequences.push(format!("it is unknown whether a queue relies on their partitions ({error})"));
    }

    consequences
        .iter()
        .map(|consequence| format!("adding partitions to {topic} moves keys: {consequence}"))
        .collect()
}

async fn check_topic(admin: &Admin, topic: &str, consequences: &mut Vec<String>) -> Result<(), Error> {
    for config in admin.describe_configs(&ConfigResource::Topic(topic.to_owned())).await? {
        let consequence = config.value.and_then(|value| consequence_of_moved_keys(&config.name, &value));
        consequences.extend(consequence.map(str::to_owned));
    }
    Ok(())
}

/// Errors: a group could not be checked. The others are checked all the same.
async fn check_groups(admin: &Admin, topic: &str, consequences: &mut Vec<String>) -> Result<(), Error> {
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| group.group_type.eq_ignore_ascii_case("share"));

    let mut result = Ok(());
    for page in groups.chunks(16) {
        let checks = join_all(page.iter().map(|group| reads_in_order(admin, &group.id, topic))).await;
        for (group, check) in page.iter().zip(checks) {
            match check {
                Ok(true) => consequences.push(format!("in group {}, {MOVED_KEYS_BREAK_ORDER}", group.id)),
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
        }
    }
    result
}

async fn reads_in_order(admin: &Admin, group: &str, topic: &str) -> Result<bool, Error> {
    let offsets = admin.list_complete_share_group_offsets(group).await?;
    if !offsets.keys().any(|partition| &*partition.topic == topic) {
        return Ok(false);
    }

    let configs = admin.describe_configs(&ConfigResource::Group(group.to_owned())).await?;
    Ok(configs.iter().any(|config| config.name == SHARE_ORDERING && config.value.as_deref() == Some("key")))
}
