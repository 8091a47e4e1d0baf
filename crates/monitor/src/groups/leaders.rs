//! The offsets of partitions and the timestamps of records, from the partitions' leaders: this node's shards,
//! other Ottla nodes, or Apache Kafka.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_broker::shard::{ReadableRange, owner_of};
use ottla_client::Connection;
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::ottla_query_request::OttlaQueryRequest;
use ottla_protocol::types::{BrokerId, Offset, PartitionId, TopicId};
use ottla_reports::report::{AnyQuery, LogRange, LogRangesQuery, LogRangesTopic, NextRecord};
use ottla_storage::log::{self, NextRecordLookup};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::peers::Peers;
use super::{Groups, SHARD_TIMEOUT, blocking};
use crate::Monitor;
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Maximum number of partitions in one request to a node, and in one call to a shard.
const REQUEST_PARTITIONS_MAX: usize = 5_000;
const PAGE_PARTITIONS_MAX: usize = 250;
/// Time after which the remaining lookups of one request are skipped, and the maximum time to wait for them.
const LOOKUP_TIME_MAX: Duration = Duration::from_millis(250);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// A partition, with the offset for [`LogRange::next_record`] if that is needed.
pub(super) type RangeRequest = (PartitionId, Option<i64>);

/// The access to leaders.
pub(super) struct Leaders {
    pub peers: Peers,
    /// One permit, so that a disk that hangs blocks only one of the monitor's threads.
    disk_reads: Arc<Semaphore>,
}

impl Default for Leaders {
    fn default() -> Self {
        Self { peers: Peers::default(), disk_reads: Arc::new(Semaphore::new(1)) }
    }
}

impl Groups {
    /// Responds to the query of another node's monitor. It must run on a blocking thread of the runtime.
    ///
    /// Errors: `CLUSTER_AUTHORIZATION_FAILED`; `INVALID_REQUEST` for a malformed id or too many partitions;
    /// `BROKER_NOT_AVAILABLE` if the node is stopping.
    pub fn log_ranges(
        monitor: &Arc<Monitor>,
        viewer: &Viewer<'_>,
        query: &LogRangesQuery,
    ) -> Result<Vec<Option<LogRange>>, ErrorCode> {
        viewer.check_cluster(AclOperation::ClusterAction)?;

        let mut requests = Vec::new();
        for topic in &query.topics {
            if requests.len() + topic.partitions.len() > REQUEST_PARTITIONS_MAX {
                return Err(ErrorCode::INVALID_REQUEST);
            }
            let topic_id = TopicId(topic.id.parse().map_err(|_| ErrorCode::INVALID_REQUEST)?);
            let partitions = topic.partitions.iter();
            requests
                .extend(partitions.map(|&(partition, offset)| (PartitionId { topic_id, partition }, offset)));
        }

        // `Handle::block_on` would panic if the runtime shuts down meanwhile.
        let monitor = Arc::clone(monitor);
        let image = Arc::clone(&viewer.image);
        let (sender, result) = oneshot::channel();
        tokio::spawn(async move {
            drop(sender.send(monitor.groups.leaders.local(&monitor.sources, &image, &requests).await));
        });
        result.blocking_recv().map_err(|_| ErrorCode::BROKER_NOT_AVAILABLE)
    }
}

impl Leaders {
    /// Returns one result for each of `requests`, which is `None` if the leader did not respond.
    pub async fn ranges(
        &self,
        sources: &Sources,
        image: &MetadataImage,
        requests: &[RangeRequest],
    ) -> Vec<Option<LogRange>> {
        // Group the requests by leader, each with its index in `requests`. The loop yields now and then,
        // because the probes share this thread.
        let mut by_leader = BTreeMap::<BrokerId, (Vec<usize>, Vec<RangeRequest>)>::new();
        for (index, request) in requests.iter().enumerate() {
            if let Some(partition) =
                image.topics.partition(request.0).filter(|partition| partition.has_leader())
            {
                let (indexes, requests) = by_leader.entry(partition.leader).or_default();
                indexes.push(index);
                requests.push(*request);
            }
            if index % REQUEST_PARTITIONS_MAX == 0 {
                tokio::task::yield_now().await;
            }
        }

        // The leaders are read concurrently. After a failed exchange, the rest of that leader's results stay
        // unknown.
        let read = async |(node, (indexes, requests)): (BrokerId, (Vec<usize>, Vec<RangeRequest>))| {
            let mut ranges = Vec::with_capacity(requests.len());
            for requests in requests.chunks(REQUEST_PARTITIONS_MAX) {
                if node == sources.config.node.id {
                    ranges.extend(self.local(sources, image, requests).await);
                    continue;
                }
                let exchange = async |connection: &Connection| remote(connection, image, requests).await;
                let Some(found) = self.peers.call(sources, image, node, exchange).await else { break };
                ranges.extend(found);
            }
            indexes.into_iter().zip(ranges)
        };

        let mut results = vec![None; requests.len()];
        for (index, range) in join_all(by_leader.into_iter().map(read)).await.into_iter().flatten() {
            results[index] = range;
        }
        results
    }

    /// Returns one result for each of `requests` from this node's shards, or `None` if no shard has returned
    /// it.
    async fn local(
        &self,
        sources: &Sources,
        image: &MetadataImage,
        requests: &[RangeRequest],
    ) -> Vec<Option<LogRange>> {
        let shard_count = u16::try_from(sources.shard_count).unwrap_or(u16::MAX);
        let mut by_shard = vec![Vec::new(); sources.data_shards().len()];
        for (index, &(id, offset)) in requests.iter().enumerate() {
            let Some(topic) = image.topics.by_id(id.topic_id) else { continue };
            if let Some(requests) =
                by_shard.get_mut(usize::from(owner_of(&topic.name, id.partition, shard_count).0))
            {
                requests.push((index, id, offset.map(Offset)));
            }
        }

        let shards: Vec<_> = by_shard
            .iter()
            .enumerate()
            .map(|(shard, requests)| read_shard(sources, shard, requests))
            .collect();

        let mut results = vec![None; requests.len()];
        let mut lookups = Vec::new();
        for (index, range) in join_all(shards).await.into_iter().flatten() {
            lookups.extend(range.next_record.map(|lookup| (index, lookup)));
            results[index] = Some(LogRange {
                start: range.log_start_offset.0,
                end: range.high_watermark.0,
                stable_end: Some(range.last_stable_offset.0),
                retention_ms: range.retention_ms,
                size_and_retention_bytes: range.size_and_retention_bytes,
                next_record: (range.remote_record)
                    .map(|(offset, at)| NextRecord::At { offset: offset.0, timestamp: at.0 }),
            });
        }

        // The shards only prepare the lookups of the next records. The reads of the disk run on another
        // thread.
        if !lookups.is_empty() {
            let found = timeout(LOOKUP_TIMEOUT, self.run_lookups(lookups)).await;
            for (index, next_record) in found.ok().flatten().unwrap_or_default() {
                if let Some(range) = &mut results[index] {
                    range.next_record = Some(next_record);
                }
            }
        }
        results
    }

    /// Runs as many lookups as the time allows. Errors are left to the log's own reads, which report them.
    async fn run_lookups(&self, lookups: Vec<(usize, NextRecordLookup)>) -> Option<Vec<(usize, NextRecord)>> {
        let permit = Arc::clone(&self.disk_reads).acquire_owned().await.ok()?;
        blocking(move || {
            let _permit = permit;
            let deadline = Instant::now() + LOOKUP_TIME_MAX;
            let run = |(index, lookup): (usize, NextRecordLookup)| match lookup.run().ok()? {
                log::NextRecord::At(offset, at) => {
                    Some((index, NextRecord::At { offset: offset.0, timestamp: at.0 }))
                }
                log::NextRecord::None => Some((index, NextRecord::None)),
                log::NextRecord::Unknown => None,
            };
            lookups.into_iter().take_while(|_| Instant::now() < deadline).filter_map(run).collect()
        })
        .await
    }
}

/// Returns the ranges of the partitions that one shard leads, each with the index of its request.
async fn read_shard(
    sources: &Sources,
    shard: usize,
    requests: &[(usize, PartitionId, Option<Offset>)],
) -> Vec<(usize, ReadableRange)> {
    let mut ranges = Vec::new();
    for page in requests.chunks(PAGE_PARTITIONS_MAX) {
        let page = page.to_vec();
        let reading = sources.read_shard(shard, move |shard, now| {
            let read = |(index, id, offset)| Some((index, shard.readable_range(id, offset, now)?));
            page.into_iter().filter_map(read).collect::<Vec<_>>()
        });
        let Ok(Some(page)) = timeout(SHARD_TIMEOUT, reading).await else { break };
        ranges.extend(page);
    }
    ranges
}

/// Returns one result for each of `requests` from another broker.
async fn remote(
    connection: &Connection,
    image: &MetadataImage,
    requests: &[RangeRequest],
) -> anyhow::Result<Vec<Option<LogRange>>> {
    // Apache Kafka lacks OttlaQuery, and reports only the start and the end of each log.
    if connection.versions().range(ApiKey::OttlaQuery).is_none() {
        let starts = list_offsets(connection, image, requests, EARLIEST).await?;
        let ends = list_offsets(connection, image, requests, LATEST).await?;
        let range =
            |id| Some(LogRange { start: *starts.get(id)?, end: *ends.get(id)?, ..LogRange::default() });
        return Ok(requests.iter().map(|(id, _)| range(id)).collect());
    }

    let topics = by_topic(requests).map(|(id, requests)| LogRangesTopic {
        id: id.0.to_string(),
        partitions: requests.iter().map(|(id, offset)| (id.partition, *offset)).collect(),
    });
    let query = serde_json::to_vec(&AnyQuery::from(LogRangesQuery { topics: topics.collect() }))?;
    let response = connection.send(&OttlaQueryRequest { query: query.into() }).await?;

    let error = ErrorCode(response.error_code);
    anyhow::ensure!(error == ErrorCode::NONE, "{}", error.message());
    let ranges: Vec<_> = serde_json::from_slice(&response.result)?;
    anyhow::ensure!(
        ranges.len() == requests.len(),
        "{} results for {} partitions",
        ranges.len(),
        requests.len()
    );
    Ok(ranges)
}

/// Returns the offsets at a special timestamp, without the partitions that have an error.
async fn list_offsets(
    connection: &Connection,
    image: &MetadataImage,
    requests: &[RangeRequest],
    timestamp: i64,
) -> anyhow::Result<BTreeMap<PartitionId, i64>> {
    let partition = |(id, _): &RangeRequest| ListOffsetsPartition {
        partition_index: id.partition,
        timestamp,
        ..ListOffsetsPartition::default()
    };
    let topics = by_topic(requests).filter_map(|(id, requests)| {
        let name = image.topics.by_id(id)?.name.to_string();
        Some(ListOffsetsTopic { name, partitions: requests.iter().map(partition).collect() })
    });
    let request =
        ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..ListOffsetsRequest::default() };

    let mut offsets = BTreeMap::new();
    for topic in connection.send(&request).await?.topics {
        let Some(topic_id) = image.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
        let valid = topic
            .partitions
            .iter()
            .filter(|result| ErrorCode(result.error_code) == ErrorCode::NONE && result.offset >= 0);
        offsets.extend(
            valid.map(|result| (PartitionId { topic_id, partition: result.partition_index }, result.offset)),
        );
    }
    Ok(offsets)
}

fn by_topic(requests: &[RangeRequest]) -> impl Iterator<Item = (TopicId, &[RangeRequest])> {
    let runs = requests.chunk_by(|a, b| a.0.topic_id == b.0.topic_id);
    runs.filter_map(|requests| Some((requests.first()?.0.topic_id, requests)))
}
