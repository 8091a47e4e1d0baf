//! The groups that read a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::{Admin, Error, GroupListing, TopicPartition};
use ottla_protocol::error::ErrorCode;

/// Maximum number of groups whose offsets are requested concurrently.
const IN_FLIGHT_MAX: usize = 64;

/// Returns the ids of those `groups` that have a position in each topic. A group that is gone, or that the
/// user may not describe, has none.
///
/// Errors: the positions of a group are unknown.
pub async fn readers_by_topic(
    admin: &Admin,
    groups: &[GroupListing],
) -> Result<BTreeMap<Arc<str>, BTreeSet<String>>, Error> {
    let mut readers = BTreeMap::<Arc<str>, BTreeSet<String>>::new();
    for page in groups.chunks(IN_FLIGHT_MAX) {
        let results = join_all(page.iter().map(|group| partitions_of(admin, group))).await;
        for (group, result) in page.iter().zip(results) {
            let partitions = match result {
                Err(error) if error.code().is_some_and(is_gone_or_denied) => continue,
                result => result?,
            };
            for partition in partitions {
                readers.entry(partition.topic).or_default().insert(group.id.clone());
            }
        }
    }
    Ok(readers)
}

async fn partitions_of(admin: &Admin, group: &GroupListing) -> Result<Vec<TopicPartition>, Error> {
    if group.group_type.eq_ignore_ascii_case("share") {
        Ok(admin.list_complete_share_group_offsets(&group.id).await?.into_keys().collect())
    } else {
        Ok(admin.list_group_offsets(&group.id).await?.into_keys().collect())
    }
}

fn is_gone_or_denied(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::GROUP_AUTHORIZATION_FAILED)
}
