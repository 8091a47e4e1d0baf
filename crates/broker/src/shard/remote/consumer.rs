//! A shard's consumer of `__remote_log_metadata`. It uses Fetch and ListOffsets, so the leaders may be
//! Kafka's.
//!
//! Source: Kafka `ConsumerTask`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::fetch_response::EpochEndOffset;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::record::{BatchView, batches, records};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use ottla_storage::remote::record::{SegmentEvent, metadata_partition};

use super::segments::Segments;
use super::{RETRY_BACKOFF, send, start_job};
use crate::log_throttle::LogThrottle;
use crate::peer::PeerResponseBody;
use crate::shard::context::{ShardContext, owner_of};
use crate::shard::job::remote::{MetadataSnapshot, RemoteWork};
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::outbound::{RemoteRequest, decode_response};

/// Maximum duration of a long poll. A partition that gets another leader waits for the poll at that leader.
const POLL_WAIT: Duration = Duration::from_secs(1);
/// Maximum bytes of one response, which is decoded on the shard.
const FETCH_BYTES_MAX: i32 = 256 << 10;
/// Maximum decompressed size of a batch in bytes.
const BATCH_SIZE_MAX: usize = 64 << 20;
/// Minimum number of records between two snapshots.
const SNAPSHOT_RECORDS_MIN: usize = 100;
/// The ListOffsets timestamps of the high watermark and of the log start offset.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// A point in time. It is passed for a partition once all its events that were committed before it are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Barrier(u64);

#[derive(Default)]
pub(super) struct MetadataConsumer {
    topic_id: Option<TopicId>,
    partitions: Vec<Cursor>,
    snapshot_path: PathBuf,
    is_loading_snapshot: bool,
    is_writing_snapshot: bool,
    records_since_snapshot: usize,
    /// `true` if records were deleted or unreadable, so that some segments may be unknown.
    is_incomplete: bool,
    /// The fetches in flight by leader, with their topic and the position of each partition.
    fetches: BTreeMap<BrokerId, (TopicId, BTreeMap<i32, Offset>)>,
    /// The ListOffsets requests in flight by leader, with their topic and the barrier of each partition.
    /// There is none for a request of the log start offset.
    listings: BTreeMap<BrokerId, (TopicId, BTreeMap<i32, Option<Barrier>>)>,
    last_barrier: Barrier,
    /// Partitions that have passed a barrier since the last [`Self::take_passed`].
    passed: BTreeSet<i32>,
    next_run: Option<Monotonic>,
    failure_log: LogThrottle,
}

/// The state of one partition of the topic.
#[derive(Clone, Default)]
struct Cursor {
    /// The next offset to fetch.
    position: Offset,
    /// The leader epoch of the record before `position`.
    epoch: Option<LeaderEpoch>,
    /// `true` if the leader's log lacks `position`, or has diverged before it.
    is_out_of_range: bool,
    /// The latest barrier that was requested.
    wanted: Barrier,
    /// A barrier, and the high watermark after it.
    target: Option<(Barrier, Offset)>,
    /// The latest barrier that was passed.
    passed: Barrier,
    /// The end of the backoff after a failed Fetch.
    next_fetch: Monotonic,
    /// The end of the backoff after a failed ListOffsets.
    next_listing: Monotonic,
}

impl MetadataConsumer {
    pub fn deadline(&self) -> Monotonic {
        self.next_run.unwrap_or(Monotonic::NEVER)
    }

    fn wake(&mut self) {
        self.next_run = Some(Monotonic(0));
    }

    /// Applies a new image. Returns `true` if the topic was created or deleted, so that all state is void.
    pub fn on_metadata(&mut self, cx: &mut ShardContext, replicas: &ReplicaManager) -> bool {
        let topic = cx.image.topics.by_name(REMOTE_LOG_METADATA);
        let topic_id = topic.map(|topic| topic.id);
        let count = topic.map_or(0, |topic| topic.partitions.len());

        let is_replaced = topic_id != self.topic_id;
        if is_replaced {
            self.topic_id = topic_id;
            self.is_incomplete = false;
            self.partitions.clear();

            // Load the snapshot of the new topic, from the first log directory that is online.
            if topic_id.is_some()
                && !self.is_loading_snapshot
                && let Some(dir) = replicas.log_dirs().iter().find(|dir| !dir.is_offline)
            {
                self.snapshot_path = dir.path.join(format!("remote-log-metadata-{}.snapshot", cx.id.0));
                self.is_loading_snapshot = true;
                start_job(cx, RemoteWork::LoadSnapshot(Arc::clone(&cx.disk), self.snapshot_path.clone()));
            }
        }

        // The partition count decides where a partition's events are written. After a change, the earlier
        // ones are in another partition of the topic, which its barriers do not cover.
        if !self.partitions.is_empty() && self.partitions.len() != count {
            tracing::error!(
                "the partition count of __remote_log_metadata has changed; orphaned objects are kept"
            );
            self.is_incomplete = true;
        }

        self.partitions.resize(count, Cursor { wanted: self.last_barrier, ..Cursor::default() });
        self.wake();
        is_replaced
    }

    /// Continues after a snapshot, if it fits. Returns its events.
    pub fn on_snapshot_loaded(
        &mut self,
        cx: &ShardContext,
        snapshot: Option<MetadataSnapshot>,
    ) -> Vec<SegmentEvent> {
        self.is_loading_snapshot = false;
        self.wake();

        // Another number of shards would give this shard other partitions, whose segments the snapshot lacks.
        let fits = |snapshot: &MetadataSnapshot| {
            Some(snapshot.topic_id) == self.topic_id && snapshot.shard_count == cx.shard_count
        };
        let Some(snapshot) = snapshot.filter(fits) else { return Vec::new() };

        self.is_incomplete |= snapshot.is_incomplete || snapshot.positions.len() != self.partitions.len();
        for (cursor, (offset, epoch)) in self.partitions.iter_mut().zip(snapshot.positions) {
            cursor.position = offset;
            cursor.epoch = Some(epoch);
        }
        snapshot.events
    }

    /// Writes a snapshot once the records since the last one outnumber a tenth of the segments.
    pub fn maybe_write_snapshot(&mut self, cx: &mut ShardContext, segments: &Segments) {
        let is_due = self.records_since_snapshot >= SNAPSHOT_RECORDS_MIN.max(segments.count() / 10);
        let is_idle = !self.is_writing_snapshot && !cx.is_stopping;
        if !is_due || !is_idle {
            return;
        }
        let Some(topic_id) = self.topic_id else { return };

        self.is_writing_snapshot = true;
        self.records_since_snapshot = 0;
        let snapshot = MetadataSnapshot {
            topic_id,
            shard_count: cx.shard_count,
            is_incomplete: self.is_incomplete,
            positions: self
                .partitions
                .iter()
                .map(|cursor| (cursor.position, cursor.epoch.unwrap_or(LeaderEpoch::UNKNOWN)))
                .collect(),
            events: segments.events(),
        };
        start_job(cx, RemoteWork::WriteSnapshot(Arc::clone(&cx.disk), self.snapshot_path.clone(), snapshot));
    }

    pub fn on_snapshot_written(&mut self) {
        self.is_writing_snapshot = false;
    }

    /// Returns `true` if some segments may be unknown, so that nothing may be concluded from their absence.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Returns the partition of the topic that has the events of `id`, or `None` if there is no topic.
    pub fn partition_of(&self, id: PartitionId) -> Option<i32> {
        let count = i32::try_from(self.partitions.len()).ok().filter(|count| *count > 0)?;
        Some(metadata_partition(id, count))
    }

    /// Returns a barrier at the present time, for the events of `id`.
    pub fn barrier(&mut self, id: PartitionId) -> Barrier {
        self.last_barrier.0 += 1;
        if let Some(index) = self.partition_of(id) {
            self.partitions[index as usize].wanted = self.last_barrier;
            self.wake();
        }
        self.last_barrier
    }

    /// Returns `true` if all events of `id` that were committed before `barrier` have been read.
    pub fn is_passed(&self, barrier: Barrier, id: PartitionId) -> bool {
        self.partition_of(id).is_some_and(|index| self.partitions[index as usize].passed >= barrier)
    }

    /// Returns the partitions of the topic that have passed a barrier since the last call.
    pub fn take_passed(&mut self) -> BTreeSet<i32> {
        std::mem::take(&mut self.passed)
    }

    /// Sends the requests that are due.
    pub fn run(&mut self, cx: &mut ShardContext, now: Now) {
        if self.deadline() > now.mono {
            return;
        }
        self.next_run = None;

        // The snapshot decides the positions from which to fetch.
        if self.is_loading_snapshot {
            return;
        }
        let image = Arc::clone(&cx.image);
        let Some(topic) = image.topics.by_name(REMOTE_LOG_METADATA) else { return };

        // Group the partitions by leader. Each leader has at most one request of each kind in flight. For a
        // partition whose backoff has not ended, `is_due` schedules another run.
        let mut fetches = BTreeMap::<_, Vec<_>>::new();
        let mut listings = BTreeMap::<_, Vec<_>>::new();
        let mut next_run = Monotonic::NEVER;
        let mut is_due = |time: Monotonic| {
            if time > now.mono {
                next_run = next_run.min(time);
            }
            time <= now.mono
        };
        for (index, cursor) in (0..).zip(&self.partitions) {
            let Some(registration) = topic.partition(index).filter(|partition| partition.has_leader()) else {
                continue;
            };
            let leader = registration.leader;
            let current_leader_epoch = registration.leader_epoch.0;
            if leader != cx.identity.node_id && cx.broker_address(leader).is_none() {
                continue;
            }

            if !cursor.is_out_of_range && !self.fetches.contains_key(&leader) && is_due(cursor.next_fetch) {
                fetches.entry(leader).or_default().push(FetchPartition {
                    partition: index,
                    current_leader_epoch,
                    fetch_offset: cursor.position.0,
                    last_fetched_epoch: cursor.epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
                    partition_max_bytes: FETCH_BYTES_MAX,
                    ..FetchPartition::default()
                });
            }

            // A cursor that is out of range needs the log start offset, and a barrier needs the high
            // watermark.
            let needs_offset =
                cursor.is_out_of_range || (cursor.wanted > cursor.passed && cursor.target.is_none());
            if needs_offset && !self.listings.contains_key(&leader) && is_due(cursor.next_listing) {
                let timestamp = if cursor.is_out_of_range { EARLIEST } else { LATEST };
                let partition =
                    ListOffsetsPartition { partition_index: index, current_leader_epoch, timestamp };
                listings.entry(leader).or_default().push(partition);
            }
        }
        self.next_run = Some(next_run);

        for (leader, mut partitions) in fetches {
            // Without a shuffle, the first partitions could fill every response.
            cx.random.shuffle(&mut partitions);
            let positions =
                partitions.iter().map(|fetch| (fetch.partition, Offset(fetch.fetch_offset))).collect_map();
            self.fetches.insert(leader, (topic.id, positions));
            let request = FetchRequest {
                max_wait_ms: POLL_WAIT.as_millis() as i32,
                min_bytes: 1,
                max_bytes: FETCH_BYTES_MAX,
                session_epoch: -1,
                topics: vec![FetchTopic { topic: topic.name.to_string(), topic_id: topic.id.0, partitions }],
                ..FetchRequest::default()
            };
            send(cx, leader, request, RemoteRequest::Fetch(leader));
        }

        // The high watermark in the response is read after all barriers so far, so it stands for the latest
        // one.
        for (leader, partitions) in listings {
            let barrier =
                |listing: &ListOffsetsPartition| (listing.timestamp == LATEST).then_some(self.last_barrier);
            let barriers =
                partitions.iter().map(|listing| (listing.partition_index, barrier(listing))).collect_map();
            self.listings.insert(leader, (topic.id, barriers));
            let topics = vec![ListOffsetsTopic { name: topic.name.to_string(), partitions }];
            let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
            send(cx, leader, request, RemoteRequest::ListOffsets(leader));
        }
    }

    /// Handles a Fetch response. Returns the new events of the partitions that this shard would own.
    pub fn on_fetched(
        &mut self,
        cx: &ShardContext,
        leader: BrokerId,
        response: Option<&PeerResponseBody>,
        now: Now,
    ) -> Vec<SegmentEvent> {
        self.wake();

        // Ignore the response to a request for a topic that has since been replaced.
        let mut events = Vec::new();
        let fetch = self.fetches.remove(&leader).filter(|(topic_id, _)| Some(*topic_id) == self.topic_id);
        let Some((_, mut positions)) = fetch else { return events };

        let topics =
            decode_response::<FetchRequest>(response).map(|response| response.responses).unwrap_or_default();
        for data in topics.into_iter().flat_map(|topic| topic.partitions) {
            let index = data.partition_index;
            let error = ErrorCode::from(data.error_code);
            let Some(position) = positions.remove(&index) else { continue };

            // The partition may have been fetched from two leaders at once, and the other one may have
            // responded first.
            let cursor = &mut self.partitions[index as usize];
            if cursor.position != position {
                continue;
            }

            cursor.is_out_of_range =
                error == ErrorCode::OFFSET_OUT_OF_RANGE || data.diverging_epoch != EpochEndOffset::default();
            let result = match error {
                ErrorCode::NONE => {
                    self.consume(index, data.records.as_deref().unwrap_or_default(), &mut events)
                }
                ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CORRUPT_MESSAGE => {
                    Err(error.message().into())
                }
                _ => {
                    cursor.next_fetch = now.mono + RETRY_BACKOFF;
                    continue;
                }
            };

            if let Err(error) = result {
                self.partitions[index as usize].next_fetch = now.mono + POLL_WAIT;
                if let Some(suppressed) = self.failure_log.allow(now.mono) {
                    tracing::error!(partition = index, %error, suppressed, "cannot read __remote_log_metadata");
                }
            }
            self.maybe_pass(index);
        }

        // Retry the partitions that the response lacks, which are all if the request has failed.
        for index in positions.into_keys() {
            self.partitions[index as usize].next_fetch = now.mono + RETRY_BACKOFF;
        }

        events.retain(|event| {
            let partition = event.target().0;
            owner_of(&partition.topic, partition.id.partition, cx.shard_count) == cx.id
        });
        events
    }

    /// Decodes the whole batches of `bytes`. Errors: a batch is corrupt; the cursor stays before it.
    fn consume(
        &mut self,
        index: i32,
        bytes: &[u8],
        events: &mut Vec<SegmentEvent>,
    ) -> Result<(), Box<dyn Error>> {
        for batch in batches(bytes).map_while(Result::ok) {
            batch.verify_crc()?;
            let position = self.partitions[index as usize].position;

            // Invalid records with a valid checksum would be the same in every attempt, so they are skipped.
            if let Err(error) = decode_batch(&batch, position, events) {
                let offset = batch.header().base_offset;
                tracing::error!(partition = index, %offset, %error, "skipping invalid records of __remote_log_metadata");
                self.is_incomplete = true;
            }

            self.records_since_snapshot += batch.header().record_count.max(0) as usize;
            let cursor = &mut self.partitions[index as usize];
            cursor.position = position.max(batch.header().next_offset());
            cursor.epoch = Some(batch.header().leader_epoch);
        }
        Ok(())
    }

    /// Handles a ListOffsets response. Returns the partitions that have lost records, and are read again.
    pub fn on_listed(&mut self, leader: BrokerId, response: Option<&PeerResponseBody>, now: Now) -> Vec<i32> {
        self.wake();

        let mut rewound = Vec::new();
        let listing = self.listings.remove(&leader).filter(|(topic_id, _)| Some(*topic_id) == self.topic_id);
        let Some((_, mut barriers)) = listing else { return rewound };

        let topics = decode_response::<ListOffsetsRequest>(response)
            .map(|response| response.topics)
            .unwrap_or_default();
        let found = topics.into_iter().flat_map(|topic| topic.partitions);
        for found in found.filter(|partition| partition.error_code == 0 && partition.offset >= 0) {
            let index = found.partition_index;
            let offset = Offset(found.offset);
            let Some(barrier) = barriers.remove(&index) else { continue };

            let cursor = &mut self.partitions[index as usize];
            match barrier {
                Some(barrier) => cursor.target = Some((barrier, offset)),
                // The log start offset. If it is above the position, records were deleted unread. Otherwise
                // the log has lost records that this shard has read, and has diverged or become shorter.
                None if cursor.is_out_of_range => {
                    let position = cursor.position;
                    tracing::error!(partition = index, %position, %offset, "__remote_log_metadata has lost records; reading it from its start");
                    self.is_incomplete |= offset > position;
                    rewound.push(index);

                    let wanted = self.last_barrier;
                    let next_fetch = now.mono + RETRY_BACKOFF;
                    *cursor = Cursor { position: offset, wanted, next_fetch, ..Cursor::default() };
                }
                None => {}
            }
            self.maybe_pass(index);
        }

        // Retry the partitions without an offset.
        for index in barriers.into_keys() {
            self.partitions[index as usize].next_listing = now.mono + RETRY_BACKOFF;
        }
        rewound
    }

    /// Passes the partition's barrier, if its records are read up to the high watermark of that barrier.
    fn maybe_pass(&mut self, index: i32) {
        let cursor = &mut self.partitions[index as usize];
        let position = cursor.position;
        if let Some((barrier, _)) = cursor.target.take_if(|(_, end)| *end <= position) {
            cursor.passed = cursor.passed.max(barrier);
            self.passed.insert(index);
        }
    }
}

/// Adds the events of the records from `position` on.
fn decode_batch(
    batch: &BatchView<'_>,
    position: Offset,
    events: &mut Vec<SegmentEvent>,
) -> Result<(), Box<dyn Error>> {
    let header = batch.header();
    if !header.attributes.is_control() {
        for record in records(&batch.uncompressed_records(BATCH_SIZE_MAX)?, header.record_count) {
            let record = record?;
            if record.offset(header) >= position {
                events.extend(SegmentEvent::decode(record.value.unwrap_or_default())?);
            }
        }
    }
    Ok(())
}
