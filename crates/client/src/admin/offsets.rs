//! Admin operations that list partition offsets and delete records.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicPartition};

use super::by_leader::{PartitionResults, by_topic, send_to_leaders};
use super::{Admin, EachResult};
use crate::BoxFuture;
use crate::error::{ApiError, Error};

/// The offset to look up in a partition. Source: Kafka `ListOffsetsRequest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the last stable offset with `read_committed`.
    Latest,
    /// The record with the largest timestamp.
    MaxTimestamp,
    /// The first record whose timestamp is this or later.
    AtTimestamp(Timestamp),
    /// The local log start offset.
    EarliestLocal,
    /// The last offset in tiered storage.
    LatestTiered,
}

impl OffsetSpec {
    fn wire_timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            Self::EarliestLocal => -4,
            Self::LatestTiered => -5,
            Self::AtTimestamp(timestamp) => timestamp.0,
        }
    }

    /// Returns the first ListOffsets version that supports this spec.
    fn version_min(self) -> i16 {
        match self {
            Self::Latest | Self::Earliest | Self::AtTimestamp(_) => 1,
            Self::MaxTimestamp => 7,
            Self::EarliestLocal => 8,
            Self::LatestTiered => 9,
        }
    }
}

/// The visibility of transactional records (`isolation.level`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Only non-transactional records and those of committed transactions.
    ReadCommitted,
}

impl IsolationLevel {
    pub(crate) fn wire(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset, or `None` if no record matches.
    pub offset: Option<Offset>,
    /// The record's timestamp, for lookups by timestamp.
    pub timestamp: Option<Timestamp>,
    /// The record's leader epoch, if the broker reported it.
    pub leader_epoch: LeaderEpoch,
}

impl Admin {
    /// Looks up the offset that `spec` selects in one partition.
    pub async fn list_offset(
        &self,
        partition: &TopicPartition,
        spec: OffsetSpec,
        isolation_level: IsolationLevel,
    ) -> Result<ListedOffset, Error> {
        super::topics::only(self.list_offsets(&[(partition.clone(), spec)], isolation_level).await)
    }

    /// Looks up one offset per partition at the partition leaders.
    pub fn list_offsets<'a>(
        &'a self,
        partitions: &'a [(TopicPartition, OffsetSpec)],
        isolation_level: IsolationLevel,
    ) -> BoxFuture<'a, EachResult<TopicPartition, ListedOffset>> {
        Box::pin(async move {
            send_to_leaders(&self.client, "list offsets", partitions, |leader, group| {
                self.list_offsets_at(leader, group, isolation_level)
            })
            .await
        })
    }

    async fn list_offsets_at(
        &self,
        leader: BrokerId,
        group: Vec<(TopicPartition, OffsetSpec)>,
        isolation_level: IsolationLevel,
    ) -> Result<PartitionResults<ListedOffset>, Error> {
        let partition = |(partition_index, spec): (i32, &OffsetSpec)| ListOffsetsPartition {
            partition_index,
            timestamp: spec.wire_timestamp(),
            ..Default::default()
        };
        let topic = |(name, partitions): (&str, Vec<(i32, &OffsetSpec)>)| ListOffsetsTopic {
            name: name.to_owned(),
            partitions: partitions.into_iter().map(partition).collect(),
        };
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation_level.wire(),
            topics: by_topic(&group).into_iter().map(topic).collect(),
            timeout_ms: self.timeout_ms(),
        };

        // An older version does not know the special timestamp that stands for a newer spec.
        let version_min = group.iter().map(|(_, spec)| spec.version_min()).max().unwrap_or(1);
        let connection = self.client.connection(leader).await?;
        let version = connection.versions().pick_within::<ListOffsetsRequest>(version_min, i16::MAX)?;
        let timeout = connection.options().request_timeout;
        let response = connection.enqueue(&request, version, timeout).await?.response().await?;

        let mut results = PartitionResults::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let listed = ListedOffset {
                    offset: Some(Offset(partition.offset)).filter(|&offset| offset != Offset::UNKNOWN),
                    timestamp: Some(Timestamp(partition.timestamp))
                        .filter(|&timestamp| timestamp != Timestamp::NONE),
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                };
                let result = ApiError::check(partition.error_code, None).map(|()| listed);
                results.insert(TopicPartition::new(topic.name.as_str(), partition.partition_index), result);
            }
        }
        Ok(results)
    }

    /// Deletes the records before the given offset in each partition, or before the high watermark for
    /// `None`. Returns the new log start offsets.
    pub fn delete_records<'a>(
        &'a self,
        partitions: &'a [(TopicPartition, Option<Offset>)],
    ) -> BoxFuture<'a, EachResult<TopicPartition, Offset>> {
        Box::pin(async move {
            send_to_leaders(&self.client, "delete records", partitions, |leader, group| {
                self.delete_records_at(leader, group)
            })
            .await
        })
    }

    async fn delete_records_at(
        &self,
        leader: BrokerId,
        group: Vec<(TopicPartition, Option<Offset>)>,
    ) -> Result<PartitionResults<Offset>, Error> {
        let partition = |(partition_index, before): (i32, &Option<Offset>)| DeleteRecordsPartition {
            partition_index,
            // -1 selects the high watermark.
            offset: before.unwrap_or(Offset::UNKNOWN).0,
        };
        let topic = |(name, partitions): (&str, Vec<(i32, &Option<Offset>)>)| DeleteRecordsTopic {
            name: name.to_owned(),
            partitions: partitions.into_iter().map(partition).collect(),
        };
        let request = DeleteRecordsRequest {
            topics: by_topic(&group).into_iter().map(topic).collect(),
            timeout_ms: self.timeout_ms(),
        };

        let response = self.client.send_to(leader, &request).await?;

        let mut results = PartitionResults::new();
        for topic in response.topics {
            for partition in topic.partitions {
                // The response has no field for a message, so the client supplies the reason.
                let is_forbidden = ErrorCode(partition.error_code) == ErrorCode::POLICY_VIOLATION;
                let reason = is_forbidden
                    .then(|| "The topic is compacted, or is a read-only mirror topic.".to_owned());
                let result =
                    ApiError::check(partition.error_code, reason).map(|()| Offset(partition.low_watermark));
                results.insert(TopicPartition::new(topic.name.as_str(), partition.partition_index), result);
            }
        }
        Ok(results)
    }
}
