//! The reset of a group's offsets: the checks, the new offsets, and their commit.
//!
//! Source: Kafka `ConsumerGroupCommand.resetOffsets`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicPartition};

use super::{Admin, EachResult, IsolationLevel, OffsetSpec};
use crate::BoxFuture;
use crate::error::Error;

/// The position to which a partition is reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTo {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The committed offset, or the latest offset if there is none.
    Current,
    /// This offset.
    Offset(Offset),
    /// The committed offset plus this number, which may be negative.
    Shift(i64),
    /// The first record at or after this time, or the latest offset if there is none.
    Time(Timestamp),
}

/// The planned change of one offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedOffset {
    /// The partition.
    pub partition: TopicPartition,
    /// The committed offset, if there is one.
    pub old: Option<Offset>,
    /// The offset that [`ResetTo`] selects, which may lie outside of the log.
    pub requested: Offset,
    /// `requested`, limited to the range of the log.
    pub new: Offset,
    /// The log start offset.
    pub start: Offset,
    /// The high watermark.
    pub end: Offset,
}

/// The reason why offsets cannot be reset.
#[derive(Debug, thiserror::Error)]
pub enum ResetError {
    /// The group has members, which would continue from their own positions.
    #[error(
        "group {group} has members (its state is {state}): stop them first, or they will overwrite the reset"
    )]
    HasMembers {
        /// The group id.
        group: String,
        /// The group's state.
        state: String,
    },
    /// A selected partition does not exist.
    #[error("topic `{}` has no partition {}, only 0 to {last}", .partition.topic, .partition.partition)]
    UnknownPartition {
        /// The selected partition.
        partition: TopicPartition,
        /// The index of the topic's last partition.
        last: i32,
    },
    /// A shift has no offset to start from.
    #[error("the offset of {0} cannot be shifted: the group has committed none")]
    NothingToShift(TopicPartition),
    /// A request failed.
    #[error(transparent)]
    Client(#[from] Error),
}

/// A group without members, and its offsets. [`Admin::begin_reset`] creates it.
#[derive(Debug)]
pub struct GroupReset {
    admin: Admin,
    group: String,
    is_share_group: bool,
    committed: BTreeMap<TopicPartition, Offset>,
}

impl Admin {
    /// Reads the offsets of a group of any type for a reset. The group need not exist, because a commit
    /// creates it.
    ///
    /// Errors: [`ResetError::HasMembers`].
    pub fn begin_reset<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<GroupReset, ResetError>> {
        Box::pin(async move {
            let is_share_group = match self.describe_group(group).await {
                Ok(described) if described.members.is_empty() => described.group_type == "share",
                Ok(described) => {
                    return Err(ResetError::HasMembers { group: group.into(), state: described.state });
                }
                Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => false,
                Err(error) => return Err(error.into()),
            };

            let committed = if is_share_group {
                let offsets = self.list_share_group_offsets(group).await?;
                offsets.into_iter().map(|(partition, offset)| (partition, offset.start)).collect_map()
            } else {
                let offsets = self.list_group_offsets(group).await?;
                offsets.into_iter().map(|(partition, committed)| (partition, committed.offset)).collect_map()
            };

            Ok(GroupReset { admin: self.clone(), group: group.into(), is_share_group, committed })
        })
    }
}

impl GroupReset {
    /// Returns `true` if the group exists, and is a share group.
    #[must_use]
    pub const fn is_share_group(&self) -> bool {
        self.is_share_group
    }

    /// Returns the committed offsets, or the start offsets of a share group.
    #[must_use]
    pub const fn committed_offsets(&self) -> &BTreeMap<TopicPartition, Offset> {
        &self.committed
    }

    /// Returns the partitions for which the group has an offset.
    #[must_use]
    pub fn committed_partitions(&self) -> Vec<TopicPartition> {
        self.committed.keys().cloned().collect()
    }

    /// Returns the partitions of a topic with these indexes, or all of them if `indexes` is empty.
    ///
    /// Errors: [`ResetError::UnknownPartition`].
    pub fn partitions_of<'a>(
        &'a self,
        topic: &'a str,
        indexes: &'a [i32],
    ) -> BoxFuture<'a, Result<Vec<TopicPartition>, ResetError>> {
        Box::pin(async move {
            let topic = self.admin.describe_topics(&[topic]).await?;
            let topic = super::topics::only(topic)?;

            let named = |index| TopicPartition::new(Arc::clone(&topic.name), index);
            if let Some(&missing) = indexes.iter().find(|&&index| topic.partition(index).is_none()) {
                let last = topic.partition_count() - 1;
                return Err(ResetError::UnknownPartition { partition: named(missing), last });
            }

            let all = topic.partitions.iter().map(|partition| partition.index);
            Ok(all.filter(|index| indexes.is_empty() || indexes.contains(index)).map(named).collect())
        })
    }

    /// Computes the new offsets, and changes nothing.
    ///
    /// Errors: [`ResetError::NothingToShift`].
    pub fn plan<'a>(
        &'a self,
        targets: &'a BTreeMap<TopicPartition, ResetTo>,
    ) -> BoxFuture<'a, Result<Vec<PlannedOffset>, ResetError>> {
        Box::pin(async move {
            let earliest = self.look_up(targets, |_| Some(OffsetSpec::Earliest)).await?;
            let latest = self.look_up(targets, |_| Some(OffsetSpec::Latest)).await?;
            let by_time =
                |to| if let ResetTo::Time(time) = to { Some(OffsetSpec::AtTimestamp(time)) } else { None };
            let at_time = self.look_up(targets, by_time).await?;

            // A reset is limited to the range of the log. For example, if the log has the offsets 10 to 20, a
            // shift from 12 by -5 requests 7, and results in 10.
            let plan = |(partition, to): (&TopicPartition, &ResetTo)| {
                let start = earliest.get(partition).copied().unwrap_or(Offset::ZERO);
                let end = latest.get(partition).copied().unwrap_or(Offset::ZERO);
                let old = self.committed.get(partition).copied();
                let requested = match *to {
                    ResetTo::Earliest => start,
                    ResetTo::Latest => end,
                    ResetTo::Current => old.unwrap_or(end),
                    ResetTo::Offset(offset) => offset,
                    ResetTo::Shift(count) => {
                        let old = old.ok_or_else(|| ResetError::NothingToShift(partition.clone()))?;
                        Offset(old.0.saturating_add(count))
                    }
                    ResetTo::Time(_) => at_time.get(partition).copied().unwrap_or(end),
                };
                let new = requested.max(start).min(end);
                Ok(PlannedOffset { partition: partition.clone(), old, requested, new, start, end })
            };

            targets.iter().map(plan).collect()
        })
    }

    /// Commits `offsets`, or sets them as the start offsets of a share group.
    pub fn commit<'a>(
        &'a self,
        offsets: &'a [(TopicPartition, Offset)],
    ) -> BoxFuture<'a, Result<EachResult<TopicPartition, ()>, ResetError>> {
        Box::pin(async move {
            if self.is_share_group {
                Ok(self.admin.alter_share_group_offsets(&self.group, offsets).await?)
            } else {
                Ok(self.admin.alter_group_offsets(&self.group, offsets).await?)
            }
        })
    }

    /// Lists the offsets of the partitions for whose target `spec` returns a lookup.
    async fn look_up(
        &self,
        targets: &BTreeMap<TopicPartition, ResetTo>,
        spec: fn(ResetTo) -> Option<OffsetSpec>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let queries: Vec<_> =
            targets.iter().filter_map(|(partition, to)| Some((partition.clone(), spec(*to)?))).collect();
        let mut offsets = BTreeMap::new();
        if queries.is_empty() {
            return Ok(offsets);
        }

        for (partition, result) in self.admin.list_offsets(&queries, IsolationLevel::ReadUncommitted).await {
            offsets.extend(result?.offset.map(|offset| (partition, offset)));
        }
        Ok(offsets)
    }
}
