//! Single Fetch requests, for callers that need a partition's batches as the broker has stored them.
//!
//! There is no fetch session, no retry and no decoding. To read records, use a [`Consumer`](crate::Consumer).

use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};

use crate::{ApiError, BoxFuture, Client, Error, IsolationLevel};

/// A fetch from partitions of one topic that have the same leader.
#[derive(Clone, Debug)]
#[must_use]
pub struct TopicFetch {
    topic: FetchTopic,
    isolation: IsolationLevel,
    min_bytes: i32,
    max_wait_ms: i32,
}

impl TopicFetch {
    /// Creates a fetch without partitions, which reads uncommitted records too, and does not wait. Fetch
    /// names a topic by `name` up to version 12, and by `id` from version 13 on (KIP-516).
    pub fn new(name: &str, id: TopicId) -> Self {
        let topic = FetchTopic { topic: name.to_owned(), topic_id: id.0, partitions: Vec::new() };
        Self { topic, isolation: IsolationLevel::ReadUncommitted, min_bytes: 0, max_wait_ms: 0 }
    }

    /// Adds a partition, of which up to `max_bytes` are read, from the batch that contains `offset`. The
    /// first batch of a response is complete even if it is larger (KIP-74).
    pub fn partition(mut self, index: i32, offset: Offset, max_bytes: i32) -> Self {
        self.topic.partitions.push(FetchPartition {
            partition: index,
            fetch_offset: offset.0,
            partition_max_bytes: max_bytes,
            ..Default::default()
        });
        self
    }

    /// Makes the broker reject the partition that was added last, unless its leader epoch is `epoch`
    /// (KIP-320). Panics if there is no partition.
    pub fn current_leader_epoch(mut self, epoch: LeaderEpoch) -> Self {
        self.last_partition().current_leader_epoch = epoch.0;
        self
    }

    /// Names the epoch of the last batch that the caller has of the partition that was added last. The broker
    /// then reports whether its log has diverged (KIP-595). Panics if there is no partition.
    pub fn last_fetched_epoch(mut self, epoch: LeaderEpoch) -> Self {
        self.last_partition().last_fetched_epoch = epoch.0;
        self
    }

    /// Sets the offset at which reading ends: the high watermark, or the last stable offset. The batches of
    /// aborted transactions are returned with either level.
    pub fn isolation(self, isolation: IsolationLevel) -> Self {
        Self { isolation, ..self }
    }

    /// Makes the broker wait until it has `min_bytes`, for at most `max_wait_ms` milliseconds.
    pub fn wait_for(self, min_bytes: i32, max_wait_ms: i32) -> Self {
        Self { min_bytes, max_wait_ms, ..self }
    }

    /// Returns the request, for a caller that has its own connection.
    #[must_use]
    pub fn into_request(self) -> FetchRequest {
        let sizes = self.topic.partitions.iter().map(|partition| partition.partition_max_bytes);
        FetchRequest {
            max_wait_ms: self.max_wait_ms,
            min_bytes: self.min_bytes,
            max_bytes: sizes.fold(0, i32::saturating_add),
            isolation_level: self.isolation.wire(),
            topics: vec![self.topic],
            ..Default::default()
        }
    }

    /// Returns the first partition of a response, which has an error code of its own. Returns `None` if there
    /// is no partition, as in the response to a client that exceeds its quota.
    ///
    /// Errors: the broker has rejected the whole request.
    pub fn first_partition(response: FetchResponse) -> Result<Option<PartitionData>, Error> {
        let checked = ApiError::check(response.error_code, None);
        checked.map_err(|error| Error::Api { what: "cannot fetch".to_owned(), error })?;

        Ok(response.responses.into_iter().flat_map(|topic| topic.partitions).next())
    }

    fn last_partition(&mut self) -> &mut FetchPartition {
        self.topic.partitions.last_mut().expect("a partition was added")
    }
}

impl Client {
    /// Sends a fetch of one partition to `broker`, once. The result is that of
    /// [`TopicFetch::first_partition`].
    ///
    /// Errors: those of [`Self::send_to`], or the broker has rejected the whole request.
    pub fn fetch_partition(
        &self,
        broker: BrokerId,
        fetch: TopicFetch,
    ) -> BoxFuture<'_, Result<Option<PartitionData>, Error>> {
        Box::pin(async move {
            let response = self.send_to(broker, &fetch.into_request()).await?;
            TopicFetch::first_partition(response)
        })
    }
}
