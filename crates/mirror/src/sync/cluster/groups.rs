//! Requests for groups and their offsets. A result is definite: an error of any part fails the whole.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, ensure};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use ottla_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicPartition};

use super::{Cluster, To, by_topic, check};

/// Maximum number of groups of a cluster.
const GROUPS_MAX: usize = 100_000;
/// Maximum size in bytes of a group's id. A listing omits the groups with longer ones.
const ID_SIZE_MAX: usize = 1_000;

/// A group of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its `group.id`, of 1 to 1,000 bytes.
    pub id: String,
    /// `true` for a share group, which has start offsets instead of committed ones.
    pub is_share_group: bool,
    /// Its state, such as `Empty`. Kafka lists it from 2.6 on.
    pub state: String,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The next offset to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record.
    pub leader_epoch: LeaderEpoch,
    /// The consumer's own text.
    pub metadata: String,
}

impl Cluster<'_> {
    /// Returns the groups of all live brokers that the user may describe, by id. A group whose coordinator is
    /// moving may be missing.
    pub async fn list_groups(self) -> anyhow::Result<Vec<Group>> {
        let mut groups = BTreeMap::new();
        for broker in self.metadata_of(Some(Vec::new())).await?.brokers {
            let listing = self.call(To::Broker(broker), ListGroupsRequest::default(), |response| {
                check(response.error_code, None).map(|()| response.groups)
            });
            let listed =
                listing.await.with_context(|| format!("cannot list the groups of broker {broker}"))?;

            for group in listed.into_iter().filter(|group| (1..=ID_SIZE_MAX).contains(&group.group_id.len()))
            {
                let id = group.group_id;
                let is_share_group = group.protocol_type == "share";
                groups.insert(id.clone(), Group { id, is_share_group, state: group.group_state });
            }
            ensure!(groups.len() <= GROUPS_MAX, "the cluster has more than {GROUPS_MAX} groups");
        }
        Ok(groups.into_values().collect())
    }

    /// Returns `true` if a listed group has members.
    pub async fn has_members(self, group: &Group) -> anyhow::Result<bool> {
        if !group.state.is_empty() {
            return Ok(!["Empty", "Dead"].contains(&&*group.state));
        }

        let request = DescribeGroupsRequest { groups: vec![group.id.clone()], ..Default::default() };
        self.call(To::Coordinator(&group.id), request, |response| {
            let described = response.groups.first().context("the response lacks the group")?;
            check_group(described.error_code).map(|()| !described.members.is_empty())
        })
        .await
    }

    /// Returns the committed offsets of `group`. A group that does not exist has none.
    pub async fn offsets(self, group: &str) -> anyhow::Result<BTreeMap<TopicPartition, Committed>> {
        self.fetch_offsets(group, false).await
    }

    /// Like [`Self::offsets`], but waits for the transactions that are committing some.
    pub async fn stable_offsets(self, group: &str) -> anyhow::Result<BTreeMap<TopicPartition, Committed>> {
        self.fetch_offsets(group, true).await
    }

    async fn fetch_offsets(
        self,
        group: &str,
        require_stable: bool,
    ) -> anyhow::Result<BTreeMap<TopicPartition, Committed>> {
        // Version 8 and later have a list of groups.
        let entry =
            OffsetFetchRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest {
            group_id: group.to_owned(),
            topics: None,
            groups: vec![entry],
            require_stable,
        };
        self.call(To::Coordinator(group), request, fetched_offsets).await
    }

    /// Commits `offsets`. Errors: `UNKNOWN_MEMBER_ID` if the group has members.
    pub async fn commit_offsets(
        self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Committed>,
    ) -> anyhow::Result<()> {
        self.commit_offsets_as(group, String::new(), offsets).await
    }

    /// Like [`Self::commit_offsets`], with a member id, which can be a condition.
    pub async fn commit_offsets_as(
        self,
        group: &str,
        member_id: String,
        offsets: &BTreeMap<TopicPartition, Committed>,
    ) -> anyhow::Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }

        let entry = |partition: &TopicPartition| OffsetCommitRequestPartition {
            partition_index: partition.partition,
            committed_offset: offsets[partition].offset.0,
            committed_leader_epoch: offsets[partition].leader_epoch.0,
            committed_metadata: Some(offsets[partition].metadata.clone()),
        };
        let partitions: Vec<_> = offsets.keys().cloned().collect();
        let topics = by_topic(&partitions).map(|(name, partitions)| OffsetCommitRequestTopic {
            name: name.to_owned(),
            partitions: partitions.iter().map(entry).collect(),
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: group.to_owned(),
            member_id,
            topics: topics.collect(),
            ..Default::default()
        };

        self.call(To::Coordinator(group), request, |response| {
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            results.try_for_each(|result| check(result.error_code, None))
        })
        .await
    }

    /// Deletes the offsets of `partitions`, which are grouped by topic.
    ///
    /// Errors: `GROUP_SUBSCRIBED_TO_TOPIC` or `NON_EMPTY_GROUP` if members use them.
    pub async fn delete_offsets(self, group: &str, partitions: &[TopicPartition]) -> anyhow::Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }

        let entry = |partition: &TopicPartition| OffsetDeleteRequestPartition {
            partition_index: partition.partition,
        };
        let topics = by_topic(partitions).map(|(name, partitions)| OffsetDeleteRequestTopic {
            name: name.to_owned(),
            partitions: partitions.iter().map(entry).collect(),
        });
        let request = OffsetDeleteRequest { group_id: group.to_owned(), topics: topics.collect() };

        self.call(To::Coordinator(group), request, |response| {
            check_group(response.error_code)?;
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            results.try_for_each(|result| check(result.error_code, None))
        })
        .await
    }

    /// Deletes a group. Errors: `NON_EMPTY_GROUP` if it has members or progress.
    pub async fn delete_group(self, group: &str) -> anyhow::Result<()> {
        let request = DeleteGroupsRequest { groups_names: vec![group.to_owned()] };
        self.call(To::Coordinator(group), request, |response| {
            response.results.iter().try_for_each(|result| check_group(result.error_code))
        })
        .await
    }
}

/// Checks the error code of a group, which need not exist.
pub(super) fn check_group(code: i16) -> anyhow::Result<()> {
    if ErrorCode(code) == ErrorCode::GROUP_ID_NOT_FOUND { Ok(()) } else { check(code, None) }
}

fn fetched_offsets(response: OffsetFetchResponse) -> anyhow::Result<BTreeMap<TopicPartition, Committed>> {
    let mut offsets = BTreeMap::new();
    // The layouts before and from version 8 have the same fields in different types.
    macro_rules! add {
        ($group:ident) => {
            check_group($group.error_code)?;
            for topic in $group.topics {
                let name = Arc::<str>::from(topic.name);
                for entry in topic.partitions {
                    check(entry.error_code, None)?;
                    let committed = Committed {
                        offset: Offset(entry.committed_offset),
                        leader_epoch: LeaderEpoch(entry.committed_leader_epoch),
                        metadata: entry.metadata.unwrap_or_default(),
                    };
                    offsets.insert(TopicPartition::new(Arc::clone(&name), entry.partition_index), committed);
                }
            }
        };
    }

    add!(response);
    for group in response.groups {
        add!(group);
    }
    offsets.retain(|_, committed| committed.offset >= Offset::ZERO);
    Ok(offsets)
}
