//! The ListOffsets and Fetch requests of a scan.
//!
//! Each request is sent once, to all leaders at the same time. A leader that fails affects only its own
//! partitions, and the user can retry those with the cursor.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use ottla_client::{Client, IsolationLevel, TopicFetch};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::types::{BrokerId, Offset, TopicId, Uuid};

use super::params::Until;
use crate::topics::metadata::REQUEST_TIMEOUT;

/// The timestamps of ListOffsets that select the log start offset and the end of the visible records.
pub(super) const EARLIEST: i64 = -2;
pub(super) const LATEST: i64 = -1;
/// `max_wait_ms`. A scan only fetches offsets that exist, so a fetch rarely waits.
const FETCH_WAIT_MS: i32 = 100;

/// The leaders of one topic's partitions.
pub(super) struct Leaders {
    /// The session's client, for requests that complete at once.
    pub shared: Client,
    /// A client with separate connections, for requests that may wait for a disk or a quota. It connects on
    /// first use, and dropping it closes the connections.
    pub own: Client,
    pub topic: String,
    pub topic_id: Uuid,
    pub is_read_committed: bool,
}

/// One result per partition, or the reason why there is none.
pub(super) type ByPartition<T> = BTreeMap<i32, Result<T, String>>;

/// The part of one partition that a fetch reads.
pub(super) struct PartitionRead {
    pub partition: i32,
    pub offset: Offset,
    pub max_bytes: i32,
}

impl Leaders {
    pub fn new(client: &Client, topic: &str, topic_id: Uuid, is_read_committed: bool) -> Self {
        let shared = client.clone();
        let own = client.with_own_connections();
        Self { shared, own, topic: topic.to_owned(), topic_id, is_read_committed }
    }

    /// Lowers the end offsets `ends` of `partitions` to `until`.
    pub async fn limit_ends(
        &self,
        partitions: &[(i32, BrokerId)],
        ends: ByPartition<i64>,
        until: Until,
    ) -> ByPartition<i64> {
        let bounds = match until {
            Until::End => return ends,
            Until::Offset(offset) => ends.keys().map(|index| (*index, Ok(offset))).collect_map(),
            Until::Time(time) => self.list_offsets(partitions, time).await,
        };

        // A lookup by time returns -1 if no record is that new. The end then stays.
        let limit = |index, end: i64| {
            offset_of(&bounds, index).map(|bound| if bound < 0 { end } else { end.min(bound) })
        };
        ends.into_iter().map(|(index, end)| (index, end.and_then(|end| limit(index, end)))).collect_map()
    }

    /// Returns the offset for `timestamp` in each of `partitions`, or -1 if no record is that new.
    pub async fn list_offsets(&self, partitions: &[(i32, BrokerId)], timestamp: i64) -> ByPartition<i64> {
        let mut by_leader: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
        for (index, leader) in partitions {
            by_leader.entry(*leader).or_default().push(*index);
        }

        // `EARLIEST` and `LATEST` complete at once, but a lookup by time may wait for a disk.
        let client = if timestamp < 0 { &self.shared } else { &self.own };
        let requests = by_leader.into_iter().map(|(leader, indexes)| async move {
            let partition =
                |&partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
            let partitions = indexes.iter().map(partition).collect();
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: self.is_read_committed.into(),
                topics: vec![ListOffsetsTopic { name: self.topic.clone(), partitions }],
                timeout_ms: REQUEST_TIMEOUT.as_millis() as i32,
            };

            let response = send(client, leader, &request, Instant::now() + REQUEST_TIMEOUT).await;
            let response = response.unwrap_or_else(|| Err(format!("broker {} did not respond", leader.0)));
            match response {
                Ok(response) => (response.topics.into_iter().flat_map(|topic| topic.partitions))
                    .map(|listed| (listed.partition_index, check(listed.error_code).map(|()| listed.offset)))
                    .collect::<Vec<_>>(),
                Err(reason) => indexes.into_iter().map(|index| (index, Err(reason.clone()))).collect(),
            }
        });
        join_all(requests).await.into_iter().flatten().collect_map()
    }

    /// Fetches `partitions` from `leader`. The result is empty if the deadline passes, or if the broker
    /// throttles the client.
    pub async fn fetch(
        &self,
        leader: BrokerId,
        partitions: Vec<PartitionRead>,
        deadline: Instant,
    ) -> ByPartition<PartitionData> {
        let indexes: Vec<i32> = partitions.iter().map(|partition| partition.partition).collect();
        let isolation = if self.is_read_committed {
            IsolationLevel::ReadCommitted
        } else {
            IsolationLevel::ReadUncommitted
        };
        let mut fetch = TopicFetch::new(&self.topic, TopicId(self.topic_id));
        for PartitionRead { partition, offset, max_bytes } in partitions {
            fetch = fetch.partition(partition, offset, max_bytes);
        }
        let request = fetch.isolation(isolation).wait_for(1, FETCH_WAIT_MS).into_request();

        let Some(response) = send(&self.own, leader, &request, deadline).await else {
            return BTreeMap::new();
        };

        match response.and_then(|response| check(response.error_code).map(|()| response)) {
            Ok(response) => {
                // A throttled fetch has no records. Such a partition is left out, because the scan would take
                // an empty result for a gap in the log.
                let is_throttled = response.throttle_time_ms > 0;
                (response.responses.into_iter().flat_map(|topic| topic.partitions))
                    .filter(|data| !is_throttled || data.error_code != 0 || size_of_records(data) > 0)
                    .map(|data| (data.partition_index, Ok(data)))
                    .collect_map()
            }
            Err(reason) => indexes.into_iter().map(|index| (index, Err(reason.clone()))).collect_map(),
        }
    }
}

pub(super) fn offset_of(offsets: &ByPartition<i64>, partition: i32) -> Result<i64, String> {
    offsets.get(&partition).cloned().unwrap_or_else(|| Err("the leader returned no offset".to_owned()))
}

pub(super) fn size_of_records(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, |records| records.len())
}

/// Converts an error code to the reason that a scan reports.
pub(super) fn check(code: i16) -> Result<(), String> {
    ottla_client::ApiError::check(code, None).map_err(|error| match error.code {
        ErrorCode::OFFSET_OUT_OF_RANGE => "the records were deleted during the scan".to_owned(),
        _ => error.to_string(),
    })
}

/// Sends one request. Returns `None` if the deadline passes.
async fn send<R: Request>(
    client: &Client,
    leader: BrokerId,
    request: &R,
    deadline: Instant,
) -> Option<Result<R::Response, String>> {
    if leader == BrokerId::NONE {
        return Some(Err("the partition has no leader".to_owned()));
    }
    let response = tokio::time::timeout_at(deadline.into(), client.send_to(leader, request)).await.ok()?;
    Some(response.map_err(|error| error.to_string()))
}
