//! Admin operations that alter and delete a group's committed offsets.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::types::{Offset, TopicPartition};

use super::by_leader::by_topic;
use super::{Admin, CommittedOffset, EachResult};
use crate::BoxFuture;
use crate::error::{ApiError, Error};
use crate::producer::GroupMetadata;
use ottla_protocol::types::LeaderEpoch;

impl Admin {
    /// Sets the group's committed offsets, creating the group if necessary. The group must be empty;
    /// otherwise the coordinator returns `UNKNOWN_MEMBER_ID`.
    pub fn alter_group_offsets<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a [(TopicPartition, Offset)],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        let committed =
            |offset| CommittedOffset { offset, leader_epoch: LeaderEpoch::UNKNOWN, metadata: None };
        let offsets: Vec<_> =
            offsets.iter().map(|(partition, offset)| (partition.clone(), committed(*offset))).collect();
        Box::pin(async move { self.commit_group_offsets(group, &offsets).await })
    }

    /// Like [`Self::alter_group_offsets`], with a leader epoch and metadata for each offset.
    pub fn commit_group_offsets<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a [(TopicPartition, CommittedOffset)],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        Box::pin(async move { self.commit_as(&GroupMetadata::of_group(group), offsets).await })
    }

    /// Commits offsets in the name of `member`.
    pub(crate) fn commit_as<'a>(
        &'a self,
        member: &'a GroupMetadata,
        offsets: &'a [(TopicPartition, CommittedOffset)],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        Box::pin(async move {
            let group = member.group_id.as_str();
            let partition =
                |(partition_index, committed): (i32, &CommittedOffset)| OffsetCommitRequestPartition {
                    partition_index,
                    committed_offset: committed.offset.0,
                    committed_leader_epoch: committed.leader_epoch.0,
                    committed_metadata: Some(committed.metadata.clone().unwrap_or_default()),
                };
            let topic = |(name, partitions): (&str, Vec<(i32, &CommittedOffset)>)| OffsetCommitRequestTopic {
                name: name.to_owned(),
                partitions: partitions.into_iter().map(partition).collect(),
                ..Default::default()
            };
            let request = OffsetCommitRequest {
                group_id: group.to_owned(),
                generation_id_or_member_epoch: member.generation_id,
                member_id: member.member_id.clone(),
                topics: by_topic(offsets).into_iter().map(topic).collect(),
                ..Default::default()
            };

            let what = || format!("set the offsets of group `{group}`");
            let response = self
                .client
                .retry(&what(), || async {
                    let coordinator = self.client.group_coordinator(group).await?;
                    let connection = self.client.connection(coordinator).await?;

                    // Version 10 identifies topics only by id.
                    let version = connection.versions().pick_within::<OffsetCommitRequest>(2, 9)?;
                    let timeout = connection.options().request_timeout;
                    let response = connection.enqueue(&request, version, timeout).await?.response().await?;

                    // The response has no error code for the group, so such an error is reported on each
                    // partition. It fails the whole attempt, so that the next one looks up the coordinator
                    // again.
                    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                    let mut codes = partitions.map(|partition| partition.error_code);
                    if let Some(code) = codes.find(|&code| is_coordinator_error(code)) {
                        ApiError::check(code, None).map_err(|error| Error::api(what(), error))?;
                    }
                    Ok(response)
                })
                .await?;

            let mut codes = BTreeMap::new();
            for topic in response.topics {
                for partition in topic.partitions {
                    let key = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    codes.insert(key, partition.error_code);
                }
            }
            Ok(partition_results(offsets.iter().map(|(partition, _)| partition), &codes, "set the offset of"))
        })
    }

    /// Deletes the group's committed offsets for `partitions`. A topic that a member subscribes to fails with
    /// `GROUP_SUBSCRIBED_TO_TOPIC`.
    pub fn delete_group_offsets<'a>(
        &'a self,
        group: &'a str,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        Box::pin(async move {
            let items: Vec<(TopicPartition, ())> =
                partitions.iter().map(|partition| (partition.clone(), ())).collect();
            let topic = |(name, partitions): (&str, Vec<(i32, &())>)| OffsetDeleteRequestTopic {
                name: name.to_owned(),
                partitions: partitions
                    .into_iter()
                    .map(|(partition_index, ())| OffsetDeleteRequestPartition { partition_index })
                    .collect(),
            };
            let request = OffsetDeleteRequest {
                group_id: group.to_owned(),
                topics: by_topic(&items).into_iter().map(topic).collect(),
            };

            let what = || format!("delete offsets of group `{group}`");
            let response = self
                .client
                .retry(&what(), || async {
                    let coordinator = self.client.group_coordinator(group).await?;
                    let response = self.client.send_to(coordinator, &request).await?;
                    check_change(response.error_code).map_err(|error| Error::api(what(), error))?;
                    Ok(response)
                })
                .await?;

            let mut codes = BTreeMap::new();
            for topic in response.topics {
                for partition in topic.partitions {
                    let key = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    codes.insert(key, partition.error_code);
                }
            }
            Ok(partition_results(partitions.iter(), &codes, "delete the offset of"))
        })
    }
}

/// Returns `true` if the coordinator has moved, is loading or is unavailable, so that a retry may succeed.
fn is_coordinator_error(code: i16) -> bool {
    [
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_COORDINATOR,
    ]
    .contains(&ErrorCode::from(code))
}

/// Converts the coordinator's error codes into one result per partition.
pub(super) fn partition_results<'a>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
    codes: &BTreeMap<TopicPartition, i16>,
    what: &str,
) -> EachResult<TopicPartition, ()> {
    let result = |partition: &TopicPartition| match codes.get(partition) {
        None => Err(Error::MissingResult),
        Some(&code) => check_change(code).map_err(|error| Error::api(format!("{what} {partition}"), error)),
    };
    partitions.map(|partition| (partition.clone(), result(partition))).collect()
}

/// Checks the code of a commit or a deletion of offsets. Those responses have no message, so the one for a
/// protected group is added here.
fn check_change(code: i16) -> Result<(), ApiError> {
    const PROTECTED: &str = "The group stores the progress of a delay topic, a mirror or a redrive. Its offsets are \
                             deleted with their topic. To give up dead letters, use `ottla topic delete-records`.";

    let is_protected = code == ErrorCode::POLICY_VIOLATION.0;
    ApiError::check(code, is_protected.then(|| PROTECTED.to_owned()))
}
