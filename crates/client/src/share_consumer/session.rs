//! A share session with one leader. Source: KIP-932; Kafka `ShareSessionHandler`.
//!
//! A broker ties a session to its connection, and releases the member's records when that closes. Each
//! session therefore owns a connection, and is dropped after any failed request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use ottla_protocol::messages::share_acknowledge_response::ShareAcknowledgeResponse;
use ottla_protocol::messages::share_fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};
use ottla_protocol::messages::share_fetch_response::ShareFetchResponse;
use ottla_protocol::types::{TopicId, Uuid};

use super::acknowledgements::{Origin, Ranges};
use super::membership::Member;
use crate::connection::Connection;
use crate::error::{ApiError, Error};

/// `ShareSessionEpoch` of a request that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// `ShareSessionEpoch` of a request that closes a session.
const FINAL_EPOCH: i32 = -1;
/// The `ShareAcquireMode` in which `MaxRecords` is a strict limit. Source: KIP-1206.
const RECORD_LIMIT: i8 = 1;
/// First ShareFetch version with `ShareAcquireMode`.
const RECORD_LIMIT_VERSION: i16 = 2;

/// The identifier of a session within one consumer. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionId(pub(super) u64);

/// The limits of one fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchLimits {
    pub(super) records_max: usize,
    pub(super) bytes_max: i32,
    pub(super) wait: Duration,
}

/// The client's state of one share session.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) id: SessionId,
    connection: Connection,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the broker has in the session.
    partitions: BTreeSet<Origin>,
}

impl Session {
    /// Creates a session, which its first fetch opens on the broker.
    pub(super) fn new(id: SessionId, connection: Connection) -> Self {
        Self { id, connection, epoch: INITIAL_EPOCH, partitions: BTreeSet::new() }
    }

    /// Acquires records of `partitions`. The request lists only the changes since the previous fetch.
    pub(super) async fn fetch(
        &mut self,
        member: &Member,
        partitions: &BTreeSet<Origin>,
        limits: FetchLimits,
    ) -> Result<ShareFetchResponse, Error> {
        let added = by_topic(partitions.difference(&self.partitions)).map(|(topic_id, indexes)| {
            let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
            FetchTopic { topic_id, partitions: indexes.into_iter().map(partition).collect() }
        });
        let forgotten = by_topic(self.partitions.difference(partitions))
            .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions });

        let records_max = i32::try_from(limits.records_max).unwrap_or(i32::MAX);
        let request = ShareFetchRequest {
            group_id: Some(member.group_id.clone()),
            member_id: Some(member.id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(limits.wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: limits.bytes_max,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: RECORD_LIMIT,
            is_renew_ack: false,
            topics: added.collect(),
            forgotten_topics_data: forgotten.collect(),
        };

        self.advance_epoch();
        self.partitions.clone_from(partitions);

        let versions = self.connection.versions();
        let version = versions.pick_within::<ShareFetchRequest>(RECORD_LIMIT_VERSION, i16::MAX)?;
        let timeout = self.connection.options().request_timeout + limits.wait;
        let response = self.connection.enqueue(&request, version, timeout).await?.response().await?;
        ApiError::check(response.error_code, response.error_message.clone())
            .map_err(|error| Error::api(format!("fetch for share group `{}`", member.group_id), error))?;
        Ok(response)
    }

    /// Sends acknowledgements. The response has a result for each partition.
    pub(super) async fn acknowledge(
        &mut self,
        member: &Member,
        partitions: &BTreeMap<Origin, Ranges>,
    ) -> Result<ShareAcknowledgeResponse, Error> {
        let mut topics = BTreeMap::<TopicId, Vec<AcknowledgePartition>>::new();
        for (origin, ranges) in partitions {
            topics.entry(origin.topic_id).or_default().push(AcknowledgePartition {
                partition_index: origin.partition.partition,
                acknowledgement_batches: ranges.to_batches(),
            });
        }

        let topic = |(id, partitions): (TopicId, _)| AcknowledgeTopic { topic_id: id.0, partitions };
        let request = ShareAcknowledgeRequest {
            group_id: Some(member.group_id.clone()),
            member_id: Some(member.id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: false,
            topics: topics.into_iter().map(topic).collect(),
        };

        self.advance_epoch();
        let response = self.connection.send(&request).await?;
        ApiError::check(response.error_code, response.error_message.clone())
            .map_err(|error| Error::api("share session", error))?;
        Ok(response)
    }

    /// Closes the session, which makes the broker release the records that were not acknowledged.
    pub(super) async fn close(mut self, member: &Member) {
        self.epoch = FINAL_EPOCH;
        if let Err(error) = self.acknowledge(member, &BTreeMap::new()).await {
            tracing::debug!(%error, "failed to close a share session; closing its connection");
        }
        self.connection.close().await;
    }

    /// Increments the epoch. It wraps to 1, because 0 would open a new session.
    fn advance_epoch(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(INITIAL_EPOCH + 1);
    }
}

/// Groups partition indexes by topic id.
fn by_topic<'a>(origins: impl Iterator<Item = &'a Origin>) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    for origin in origins {
        topics.entry(origin.topic_id.0).or_default().push(origin.partition.partition);
    }
    topics.into_iter()
}
