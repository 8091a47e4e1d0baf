//! Partitions that are led elsewhere: their records are fetched from the leader, and what it does not have is cut.
//!
//! Every step of an answer is in this order: cut, append, high watermark (KAFKA-9491, KAFKA-14704).
//! Source: Kafka `ReplicaFetcherThread`, `AbstractFetcherThread`.

use std::sync::Arc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId};
use ottla_replication::divergence::EpochEnd;
use ottla_replication::partition::follower::{self, LogBounds, OutOfRange};
use ottla_storage::append::{AppendError, FollowerContext};
use ottla_storage::log::Log;

use super::ReplicaManager;
use super::fetcher::{Fetcher, Identity, Next, Position, Readiness};
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::shard::context::ShardContext;
use crate::shard::rpc::outbound::{BoundsQuestion, FetcherKey, OutboundRequestKind};

/// Fetchers of one shard from one leader, at most: who is new is not to wait until a request is answered that waits for
/// records of others.
const FETCHERS_MAX: u16 = 4;
/// Fetchers, and so connections, of the whole broker to one leader. Every shard may have one in any case.
const BROKER_FETCHERS_MAX: u16 = 8;
/// First version of Fetch that names topics by id.
const FETCH_VERSION_MIN: i16 = 13;
/// Newest version of Fetch that brokers speak among themselves; the next one is of the metadata log alone.
const FETCH_VERSION_MAX: i16 = 17;
/// `Timestamp` of a ListOffsets that asks for the log's end and its beginning.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

fn bounds_of(log: &Log, high_watermark: Offset) -> LogBounds {
    LogBounds {
        log_start: log.log_start_offset(),
        log_end: log.log_end_offset(),
        latest_epoch: log.latest_epoch(),
        high_watermark,
    }
}

impl ReplicaManager {
    /// Begins to fetch a partition from its leader.
    pub(super) fn follow(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        leader: BrokerId,
        leader_epoch: LeaderEpoch,
    ) {
        self.unfollow(id);
        let fetchers_max = (BROKER_FETCHERS_MAX / cx.shard_count).clamp(1, FETCHERS_MAX);
        let of_leader = (leader, 0)..=(leader, FETCHERS_MAX - 1);
        let idle = self.fetchers.range(of_leader.clone()).find(|(_, fetcher)| !fetcher.is_busy());
        let count = u16::try_from(self.fetchers.range(of_leader).count()).unwrap_or(FETCHERS_MAX);
        let at = match idle {
            Some((key, _)) => key.1,
            None if count < fetchers_max => count,
            None => id.partition.unsigned_abs() as u16 % fetchers_max,
        };
        self.fetchers.entry((leader, at)).or_insert_with(Fetcher::new).follow(id, leader_epoch);
    }

    /// Fetches a partition no longer.
    pub(super) fn unfollow(&mut self, id: PartitionId) {
        self.fetchers.values_mut().for_each(|fetcher| fetcher.forget(id));
    }

    /// Sends what fetchers have to ask.
    pub(super) fn run_fetchers(&mut self, cx: &mut ShardContext, now: Now) {
        if self.fetchers.is_empty() || cx.is_stopping {
            return;
        }
        let mut fetchers = std::mem::take(&mut self.fetchers);
        let (config, node_id) = (Arc::clone(&cx.config), cx.identity.node_id);
        let epoch = cx.image.cluster.broker(node_id).map_or(BrokerEpoch::UNKNOWN, |broker| broker.epoch);
        let who = Identity { broker: node_id, epoch };
        for (key, fetcher) in &mut fetchers {
            if fetcher.deadline() > now.mono {
                continue;
            }
            if cx.broker_address(key.0).is_none() {
                fetcher.put_off(&config.replication, now.mono);
                continue;
            }
            let position = |id| self.fetch_readiness(cx, id, now);
            let Some((request, body)) = fetcher.poll_request(who, &config.replication, now.mono, position)
            else {
                continue;
            };
            let body = PeerBody::within(body, FETCH_VERSION_MIN..=FETCH_VERSION_MAX);
            cx.send_to_broker(
                key.0,
                self.fetch_channel(cx, *key),
                body,
                OutboundRequestKind::Fetch(*key, request),
            );
        }
        // One that has nothing left to fetch would only keep a connection open.
        fetchers.retain(|_, fetcher| !fetcher.is_empty() || fetcher.is_busy());
        self.fetchers = fetchers;
    }

    fn fetch_channel(&self, cx: &ShardContext, (_, at): FetcherKey) -> PeerChannel {
        PeerChannel::Fetcher(cx.id.0 * FETCHERS_MAX + at)
    }

    fn fetch_readiness(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> Readiness {
        if self.is_fetch_paused(cx, id, now) {
            return Readiness::Unusable;
        }
        match cx.budgets.replication.follower.exceeded_until(now.mono) {
            Some(until) if self.is_throttled(cx, id) => Readiness::Throttled(until),
            _ => match self.fetch_position(cx, id, now) {
                Some(position) => self.sync_before_fetch(cx, id, position),
                None => Readiness::Unusable,
            },
        }
    }

    /// Starts the sync that the leader must wait for, if there is one: it takes a fetch position as durable.
    fn sync_before_fetch(&mut self, cx: &mut ShardContext, id: PartitionId, position: Position) -> Readiness {
        let Some(partition) = self.partitions.get_mut(&id) else { return Readiness::Unusable };
        let must_sync = partition.must_sync_before_fetch();
        partition.is_fetcher_waiting =
            must_sync || partition.open_log().is_some_and(|log| log.has_unsynced_deletion());
        partition.limit_unsynced();
        if partition.is_fetcher_waiting && partition.wants_sync() {
            self.logs.sync_in_turn(cx, &mut self.partitions, id);
        }
        if must_sync { Readiness::Syncing } else { Readiness::At(position) }
    }

    /// Notifies the partition's fetcher if the sync that it waits for has ended.
    pub(super) fn maybe_resume_fetching(&mut self, id: PartitionId) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.is_fetcher_waiting && !partition.must_sync_before_fetch() {
            partition.is_fetcher_waiting =
                partition.open_log().is_some_and(|log| log.has_unsynced_deletion());
            self.fetchers.values_mut().for_each(|fetcher| fetcher.synced(id));
        }
    }

    /// Whether our replica is copied at a limited rate: it is one of those that shall be, and not in sync.
    /// Source: Kafka `ReplicaFetcherThread.shouldFollowerThrottle`.
    fn is_throttled(&self, cx: &ShardContext, id: PartitionId) -> bool {
        let node_id = cx.identity.node_id;
        let throttled = self.partitions.get(&id).map(|partition| &partition.settings.topic);
        throttled.is_some_and(|topic| {
            topic.follower_replication_throttled_replicas.contains(id.partition, node_id)
        }) && !cx.is_in_sync(id, node_id)
    }

    /// Whether the replica is sent to a follower at a limited rate. Source: Kafka `ReplicaManager.shouldLeaderThrottle`.
    pub(crate) fn is_throttled_for(&self, cx: &ShardContext, id: PartitionId, follower: BrokerId) -> bool {
        let throttled = self.partitions.get(&id).map(|partition| &partition.settings.topic);
        throttled.is_some_and(|topic| {
            topic.leader_replication_throttled_replicas.contains(id.partition, cx.identity.node_id)
        }) && !cx.is_in_sync(id, follower)
    }

    /// Where a partition's log ends. `None` if it cannot be used.
    fn fetch_position(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> Option<Position> {
        let disk = Arc::clone(&cx.disk);
        let partition = self.partitions.get_mut(&id).filter(|partition| !partition.is_leader)?;
        partition.log(&disk, now).ok()?;
        let high_watermark = partition.high_watermark;
        let mut bounds = bounds_of(partition.open_log()?, high_watermark);
        if let Some(cut) = follower::begin(&bounds) {
            tracing::info!(partition = partition.name(), %cut, "a log without leader epochs is cut to what is committed");
            self.truncate(cx, id, cut, now)?;
            let partition = self.partitions.get_mut(&id)?;
            let high_watermark = partition.high_watermark;
            bounds = bounds_of(partition.open_log()?, high_watermark);
        }
        let last_epoch = bounds.latest_epoch.unwrap_or(LeaderEpoch::UNKNOWN);
        // The leader acknowledges a DeleteRecords once its followers report the offset.
        let log_start = self.partitions.get_mut(&id)?.open_log()?.log_start_checkpoint();
        Some(Position { offset: bounds.log_end, last_epoch, log_start })
    }

    /// A leader has answered a fetch; `None` if it did not.
    pub(crate) fn fetch_answered(
        &mut self,
        cx: &mut ShardContext,
        key: FetcherKey,
        request: u64,
        answer: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let config = Arc::clone(&cx.config);
        let response = answer.and_then(|answer| match answer.decode::<FetchRequest>() {
            Ok(response) => Some(response),
            Err(error) => {
                tracing::error!(leader = %key.0, %error, "a fetch response cannot be read");
                None
            }
        });
        let Some(fetcher) = self.fetchers.get_mut(&key) else { return };
        let fetched = fetcher.answered(request, response, &config.replication, now.mono);
        for (id, at, data) in fetched {
            if let Some(records) = data.records.as_ref().filter(|_| self.is_throttled(cx, id)) {
                let (bytes, rate) = (records.len() as u64, config.replication.throttled_bytes_in_max);
                cx.budgets.replication.follower.record(bytes, rate, now.mono);
            }
            let next = self.take_fetched(cx, id, at, &data, now);
            if let Some(fetcher) = self.fetchers.get_mut(&key) {
                fetcher.taken(id, next, &config.replication, now.mono);
            }
            if next == Next::AskBounds
                && let Some(leader_epoch) = self.partitions.get(&id).map(|partition| partition.leader_epoch)
            {
                let question = BoundsQuestion { fetcher: key, partition: id, leader_epoch, leader_end: None };
                self.ask_bounds(cx, question);
            }
        }
    }

    /// Takes what a leader says of a partition whose log ended `at` when it was asked.
    fn take_fetched(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        at: Position,
        data: &PartitionData,
        now: Now,
    ) -> Next {
        let records = data.records.as_deref().filter(|records| !records.is_empty());
        let is_rejected = records.is_some() && !self.follower_may_append(cx, id, now);
        let Some(partition) = self.partitions.get_mut(&id).filter(|partition| !partition.is_leader) else {
            return Next::Forget;
        };
        let (leader_epoch, high_watermark) = (partition.leader_epoch, partition.high_watermark);
        let (topic, index) = (Arc::clone(&partition.topic), id.partition);
        let name = || format!("{topic}-{index}");
        let Some(log) = partition.open_log() else { return Next::Wait };
        if log.log_end_offset() != at.offset {
            return Next::Fetch;
        }
        match ErrorCode::from(data.error_code) {
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_OUT_OF_RANGE => return Next::AskBounds,
            // Restarting the log at the leader's first local offset would raise the log start offset.
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE => {
                tracing::error!(
                    partition = name(),
                    "cannot replicate: the next records are in tiered storage, which Ottla does not support yet"
                );
                return Next::Wait;
            }
            error => {
                tracing::debug!(partition = name(), %error, "the leader refuses a fetch");
                return Next::Retry;
            }
        }
        if data.diverging_epoch != EpochEndOffset::default() {
            let leader = EpochEnd {
                epoch: LeaderEpoch(data.diverging_epoch.epoch),
                end_offset: Offset(data.diverging_epoch.end_offset),
            };
            let own = log.end_offset_for_epoch(leader.epoch);
            let own = own.map(|own| EpochEnd { epoch: own.epoch, end_offset: own.end_offset });
            let cut = follower::truncation(leader, own, at.offset);
            tracing::info!(partition = name(), from = %at.offset, to = %cut, %high_watermark, "the log parts from the leader's and is cut");
            return if self.truncate(cx, id, cut, now).is_some() { Next::Fetch } else { Next::Wait };
        }
        let mut next = if is_rejected { Next::Wait } else { Next::Fetch };
        if let Some(records) = records.filter(|_| !is_rejected) {
            let segment = log.active_segment_base_offset();
            let appended = log.append_as_follower(records, &FollowerContext { leader_epoch, now });
            let complete = log.active_segment_base_offset();
            if complete != segment
                && let Some(partition) = self.partitions.get_mut(&id)
            {
                // Segments that are complete are synced, as on the leader.
                partition.sync_up_to(complete);
            }
            match appended {
                Ok(_) => {}
                Err(AppendError::Storage(error)) => {
                    self.append_failed(cx, id, &error);
                    next = Next::Wait;
                }
                Err(error) => {
                    tracing::error!(partition = name(), %error, "what the leader sent cannot be appended: it is asked again");
                    next = Next::Wait;
                }
            }
        }
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.is_vouched_for = true;
        }
        self.follow_watermarks(id, Offset(data.high_watermark), Offset(data.log_start_offset));
        next
    }

    /// Takes over the leader's high watermark and log start, as far as the log reaches.
    fn follow_watermarks(&mut self, id: PartitionId, high_watermark: Offset, log_start: Offset) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let Some(log) = partition.open_log() else { return };
        let bounds = (log.log_start_offset(), log.log_end_offset());
        let high_watermark = follower::high_watermark(high_watermark, bounds);
        // What the leader has deleted was committed: it is below the high watermark there.
        log.delete_records_before(log_start.min(high_watermark));
        partition.follow_high_watermark(high_watermark);
        self.touch(id);
    }

    /// Cuts a follower's log, and lowers what its readers see to the new end. `None` if the disk failed.
    fn truncate(&mut self, cx: &mut ShardContext, id: PartitionId, to: Offset, now: Now) -> Option<()> {
        self.cut(cx, id, now, |log| log.truncate_to(to, now.wall))
    }

    fn cut(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        now: Now,
        cut: impl FnOnce(&mut Log) -> Result<ottla_storage::log::Unlink, ottla_storage::StorageError>,
    ) -> Option<()> {
        let partition = self.partitions.get_mut(&id)?;
        let delay = partition.settings.log.file_delete_delay;
        let high_watermark = partition.high_watermark;
        match cut(partition.open_log()?) {
            Ok(unlink) => {
                let log = partition.open_log()?;
                let bounds = (log.log_start_offset(), log.log_end_offset());
                partition.follow_high_watermark(follower::high_watermark(high_watermark, bounds));
                self.logs.remove_later(unlink, now.mono + delay);
                self.touch(id);
                Some(())
            }
            Err(error) => {
                self.fail_directory(cx, id, &error);
                None
            }
        }
    }

    /// Asks a leader where its log ends, or if that is known, where it begins.
    fn ask_bounds(&mut self, cx: &mut ShardContext, question: BoundsQuestion) {
        let Some(partition) = self.partitions.get(&question.partition) else { return };
        let timestamp = if question.leader_end.is_none() { LATEST } else { EARLIEST };
        let asked = ListOffsetsPartition {
            partition_index: question.partition.partition,
            current_leader_epoch: question.leader_epoch.0,
            timestamp,
        };
        let topic = ListOffsetsTopic { name: partition.topic.to_string(), partitions: vec![asked] };
        let request = ListOffsetsRequest {
            replica_id: cx.identity.node_id.0,
            topics: vec![topic],
            ..ListOffsetsRequest::default()
        };
        let (leader, channel) = (question.fetcher.0, self.fetch_channel(cx, question.fetcher));
        cx.send_to_broker(leader, channel, PeerBody::new(request), OutboundRequestKind::Bounds(question));
    }

    /// A leader has said where its log ends or begins.
    pub(crate) fn bounds_answered(
        &mut self,
        cx: &mut ShardContext,
        question: BoundsQuestion,
        answer: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let BoundsQuestion { fetcher: key, partition: id, leader_epoch, leader_end } = question;
        if !self.fetchers.get(&key).is_some_and(|fetcher| fetcher.awaits_bounds(id, leader_epoch)) {
            return;
        }
        let response = answer.and_then(|answer| answer.decode::<ListOffsetsRequest>().ok());
        let found =
            response.and_then(|response| response.topics.into_iter().next()?.partitions.into_iter().next());
        let offset = found.filter(|found| found.error_code == 0 && found.offset >= 0);
        let next = match (offset.map(|found| Offset(found.offset)), leader_end) {
            (None, _) => Next::Wait,
            (Some(end), None) => {
                return self.ask_bounds(cx, BoundsQuestion { leader_end: Some(end), ..question });
            }
            (Some(start), Some(end)) => self.enter_range(cx, id, (start, end), now),
        };
        let config = Arc::clone(&cx.config);
        if let Some(fetcher) = self.fetchers.get_mut(&key) {
            fetcher.taken(id, next, &config.replication, now.mono);
        }
    }

    /// Brings a log to where the leader's can go on.
    fn enter_range(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        leader: (Offset, Offset),
        now: Now,
    ) -> Next {
        let Some(partition) = self.partitions.get_mut(&id) else { return Next::Forget };
        let name = partition.name();
        let Some(end) = partition.open_log().map(|log| log.log_end_offset()) else { return Next::Wait };
        let entered = match follower::out_of_range(end, leader) {
            // Whatever the reason was, it is not asked for in a hurry.
            OutOfRange::Continue => return Next::Wait,
            OutOfRange::Truncate(to) => {
                tracing::warn!(partition = name, from = %end, %to, "the leader's log is shorter: ours is cut");
                self.truncate(cx, id, to, now)
            }
            OutOfRange::TruncateFully(at) => {
                tracing::warn!(partition = name, from = %end, %at, "the leader has deleted what comes next: the log begins anew");
                self.cut(cx, id, now, |log| log.truncate_fully_and_start_at(at, None, now.wall))
            }
        };
        if entered.is_some() { Next::Fetch } else { Next::Wait }
    }

    /// When a fetcher has something to send. A shard that stops asks nobody: it would be woken for nothing, without end.
    pub(super) fn next_fetch(&self, cx: &ShardContext) -> ottla_protocol::time::Monotonic {
        if cx.is_stopping {
            return ottla_protocol::time::Monotonic::NEVER;
        }
        let deadlines = self.fetchers.values().map(Fetcher::deadline);
        deadlines.min().unwrap_or(ottla_protocol::time::Monotonic::NEVER)
    }
}
