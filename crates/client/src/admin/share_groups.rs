//! Admin operations on the members and offsets of share groups (KIP-932).

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use ottla_protocol::messages::share_group_describe_response::Member;
use ottla_protocol::types::{BrokerId, Offset, TopicPartition};

use super::assignment::partitions_of;
use super::by_leader::by_topic;
use super::group_offsets::partition_results;
use super::groups::{GroupDescription, GroupMember};
use super::{Admin, EachResult};
use crate::BoxFuture;
use crate::error::{ApiError, Error};

/// A share group's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareGroupOffset {
    /// The share-partition start offset. All earlier records are complete.
    pub start: Offset,
    /// Number of incomplete records from `start` on, or `None` if the broker does not report it.
    pub lag: Option<i64>,
}

impl Admin {
    pub(super) async fn describe_share_group(
        &self,
        group: &str,
        coordinator: BrokerId,
    ) -> Result<GroupDescription, Error> {
        let request = ShareGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
        let response = self.client.send_to(coordinator, &request).await?;
        let described = response.groups.into_iter().next().ok_or(Error::MissingResult)?;
        ApiError::check(described.error_code, described.error_message)
            .map_err(|error| Error::api(format!("describe group `{group}`"), error))?;

        Ok(GroupDescription {
            id: described.group_id,
            state: described.group_state,
            protocol_type: "share".to_owned(),
            group_type: "share".to_owned(),
            assignor: described.assignor_name,
            coordinator,
            members: described.members.into_iter().map(member).collect(),
        })
    }

    /// Returns the share group's progress in each partition that has a start offset.
    pub fn list_share_group_offsets<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, ShareGroupOffset>, Error>> {
        self.describe_share_offsets(group, |_| true)
    }

    /// Like [`Admin::list_share_group_offsets`], for a caller that acts on the absence of an offset.
    ///
    /// Errors: also if the state of a partition is unavailable, unless its topic is deleted or hidden.
    pub fn list_complete_share_group_offsets<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, ShareGroupOffset>, Error>> {
        self.describe_share_offsets(group, |code| {
            matches!(
                code,
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    | ErrorCode::UNKNOWN_TOPIC_ID
                    | ErrorCode::TOPIC_AUTHORIZATION_FAILED
            )
        })
    }

    /// Omits the partitions whose error satisfies `is_ignored`, and fails for any other error.
    fn describe_share_offsets<'a>(
        &'a self,
        group: &'a str,
        is_ignored: fn(ErrorCode) -> bool,
    ) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, ShareGroupOffset>, Error>> {
        Box::pin(async move {
            let request_group =
                DescribeShareGroupOffsetsRequestGroup { group_id: group.to_owned(), topics: None };
            let request = DescribeShareGroupOffsetsRequest { groups: vec![request_group] };

            let what = || format!("list the offsets of group `{group}`");
            self.client
                .retry(&what(), || async {
                    let coordinator = self.client.group_coordinator(group).await?;
                    let response = self.client.send_to(coordinator, &request).await?;
                    let described = response.groups.into_iter().next().ok_or(Error::MissingResult)?;
                    ApiError::check(described.error_code, described.error_message)
                        .map_err(|error| Error::api(what(), error))?;

                    let mut offsets = BTreeMap::new();
                    for topic in described.topics {
                        for partition in &topic.partitions {
                            if !is_ignored(ErrorCode(partition.error_code)) {
                                ApiError::check(partition.error_code, None)
                                    .map_err(|error| Error::api(what(), error))?;
                            }
                        }

                        // A negative start offset or lag means that the partition has none.
                        let valid =
                            topic.partitions.into_iter().filter(|partition| partition.error_code == 0);
                        for partition in valid.filter(|partition| partition.start_offset >= 0) {
                            let key =
                                TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                            let lag = Some(partition.lag).filter(|lag| *lag >= 0);
                            let start = Offset(partition.start_offset);
                            offsets.insert(key, ShareGroupOffset { start, lag });
                        }
                    }
                    Ok(offsets)
                })
                .await
        })
    }

    /// Sets the share group's start offsets. The group must be empty; otherwise the coordinator returns
    /// `NON_EMPTY_GROUP`.
    pub fn alter_share_group_offsets<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a [(TopicPartition, Offset)],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, Error>> {
        Box::pin(async move {
            let partition = |(partition_index, offset): (i32, &Offset)| {
                AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: offset.0 }
            };
            let topic =
                |(name, partitions): (&str, Vec<(i32, &Offset)>)| AlterShareGroupOffsetsRequestTopic {
                    topic_name: name.to_owned(),
                    partitions: partitions.into_iter().map(partition).collect(),
                };
            let topics = by_topic(offsets).into_iter().map(topic).collect();
            let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics };

            let what = || format!("set the offsets of group `{group}`");
            let response = self
                .client
                .retry(&what(), || async {
                    let coordinator = self.client.group_coordinator(group).await?;
                    let response = self.client.send_to(coordinator, &request).await?;
                    ApiError::check(response.error_code, response.error_message.clone())
                        .map_err(|error| Error::api(what(), error))?;
                    Ok(response)
                })
                .await?;

            let mut codes = BTreeMap::new();
            for topic in response.responses {
                for partition in topic.partitions {
                    let key = TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                    codes.insert(key, partition.error_code);
                }
            }
            Ok(partition_results(offsets.iter().map(|(partition, _)| partition), &codes, "set the offset of"))
        })
    }
}

fn member(member: Member) -> GroupMember {
    let topics = member.assignment.topic_partitions.iter();
    GroupMember {
        assignment: topics.flat_map(|topic| partitions_of(&topic.topic_name, &topic.partitions)).collect(),
        id: member.member_id,
        instance_id: None,
        client_id: member.client_id,
        host: member.client_host,
    }
}
