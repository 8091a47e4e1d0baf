//! Follower replicas: they fetch records from the leader, and truncate what diverges from its log.
//!
//! A response is applied in this order: truncation, append, high watermark (KAFKA-9491, KAFKA-14704).
//! Source: Kafka `ReplicaFetcherThread`, `AbstractFetcherThread`.

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use ottla_replication::divergence::EpochEnd;
use ottla_replication::partition::follower::{self, LogBounds, OnDivergence, OutOfRange};
use ottla_storage::append::{AppendError, FollowerContext};
use ottla_storage::log::Log;
use ottla_storage::proof::{DeletedPrefix, Divergence, Follower, Superseded};

use super::fetcher::{Fetched, Next, Position, Readiness};
use super::fetchers::interrupt_long_poll;
use super::partition::Partition;
use super::tiered::PausedFollower;
use super::{ReplicaEvent, ReplicaManager};
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::quota::replication::ReplicationQuota;
use crate::shard::context::ShardContext;
use crate::shard::job::truncation::Truncation;
use crate::shard::rpc::outbound::{BoundsRequest, OutboundRequestKind};

/// The ListOffsets timestamps for the log end offset and the log start offset.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The limit on the fetches of a throttled replica.
struct Throttle<'a> {
    /// The quota that the fetched bytes are charged to.
    quota: &'a ReplicationQuota,
    bytes_per_second: i64,
}

/// Returns the offsets and the latest epoch of `log`, for the decisions of [`follower`].
fn bounds_of(log: &Log, high_watermark: Offset) -> LogBounds {
    LogBounds {
        log_start: log.log_start_offset(),
        log_end: log.log_end_offset(),
        latest_epoch: log.latest_epoch(),
        high_watermark,
    }
}

impl ReplicaManager {
    /// Makes a follower learn the high watermark soon, because a consumer has read all records below it.
    pub(crate) fn await_high_watermark(&mut self, id: PartitionId, now: Now) {
        self.fetchers.await_high_watermark(id, now.mono);
    }

    /// Sends the Fetch requests that are due.
    pub(super) fn run_fetchers(&mut self, cx: &mut ShardContext, now: Now) {
        if self.fetchers.is_empty() || cx.is_stopping {
            return;
        }

        // The fetchers are moved out of `self` meanwhile, because `fetch_readiness` borrows all of it.
        let mut fetchers = std::mem::take(&mut self.fetchers);
        fetchers.send_requests(cx, now.mono, |cx, id| self.fetch_readiness(cx, id, now));
        debug_assert!(self.fetchers.is_empty(), "a partition was followed while the fetchers were moved out");
        self.fetchers = fetchers;
    }

    /// Returns the position from which a partition can be fetched, or the reason why it must wait. May start
    /// the job that opens, truncates or flushes its log.
    fn fetch_readiness(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> Readiness {
        if self.is_fetch_paused(cx, id, now) {
            return Readiness::Unusable;
        }

        // Usually no quota is exhausted, and the partition's throttle then need not be looked up.
        let quotas = &cx.budgets.replication;
        let is_any_exhausted = quotas.follower.exceeded_until(now.mono).is_some()
            || quotas.balancer.exceeded_until(now.mono).is_some();
        if is_any_exhausted
            && let Some(throttle) = self.throttle(cx, id)
            && let Some(partition) = self.partitions.get_mut(&id)
            && let Some(until) = throttle.quota.held_until(&mut partition.throttle_wait, now.mono)
        {
            return Readiness::Throttled(until);
        }

        // After a start, the first fetch would otherwise begin to open all logs at once.
        if self.awaits_background_open(id) {
            return Readiness::InJob;
        }

        match self.fetch_position(cx, id, now) {
            Some(position) => self.flush_before_fetch(cx, id, position),
            None if self.awaits_log_job(id) => Readiness::InJob,
            None => Readiness::Unusable,
        }
    }

    /// Starts the flush that must precede the fetch, if there is one. The leader counts all records below a
    /// fetch position as replicated. So if the topic's durability requires flushes, the follower must not
    /// report a position before it has flushed the log up to there.
    fn flush_before_fetch(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        position: Position,
    ) -> Readiness {
        let Some(partition) = self.partitions.get_mut(&id) else { return Readiness::Unusable };
        let must_flush = partition.must_flush_before_fetch();

        // The fetcher also waits for the flush of a new log start offset, but fetches meanwhile.
        let is_waiting = partition.await_flush_for_fetcher();
        partition.limit_unflushed();
        if is_waiting && partition.needs_flush() {
            self.logs.flush(cx, &mut self.partitions, id);
        }

        if must_flush { Readiness::Flushing } else { Readiness::At(position) }
    }

    /// Notifies the partition's fetcher if the flush that it waits for has ended.
    pub(super) fn maybe_resume_fetching(&mut self, id: PartitionId) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.resume_fetcher() {
            self.fetchers.on_flushed(id);
        }
    }

    /// Returns the throttle of a follower's fetches, if it has one. A replica is throttled only while it is
    /// not in sync, and only if the topic's config lists it or the balancer is adding it.
    /// Source: Kafka `ReplicaFetcherThread.shouldFollowerThrottle`.
    fn throttle<'a>(&self, cx: &'a ShardContext, id: PartitionId) -> Option<Throttle<'a>> {
        let node_id = cx.identity.node_id;
        let quotas = &cx.budgets.replication;
        let config = &cx.config;
        let partition = self.partitions.get(&id)?;
        let topic = &partition.topic_config().topic;

        let throttle = if topic.follower_replication_throttled_replicas.contains(id.partition, node_id) {
            Throttle { quota: &quotas.follower, bytes_per_second: config.replication.throttled_bytes_in_max }
        } else if config.balancer.is_enabled
            && cx.image.topics.partition(id)?.adding_replicas.contains(&node_id)
            && !topic.pinned_partitions.contains(id.partition)
        {
            Throttle { quota: &quotas.balancer, bytes_per_second: config.balancer.bytes_per_second_max }
        } else {
            return None;
        };

        if cx.is_in_sync(id, node_id) { None } else { Some(throttle) }
    }

    /// Returns `true` if replication to `follower` is throttled. Source: Kafka
    /// `ReplicaManager.shouldLeaderThrottle`.
    pub(crate) fn is_throttled_for(&self, cx: &ShardContext, id: PartitionId, follower: BrokerId) -> bool {
        let Some(partition) = self.partitions.get(&id) else { return false };
        let throttled_replicas = &partition.topic_config().topic.leader_replication_throttled_replicas;
        throttled_replicas.contains(id.partition, cx.identity.node_id) && !cx.is_in_sync(id, follower)
    }

    /// Returns a partition's fetch position, or `None` if its log is unusable or a job has it.
    fn fetch_position(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> Option<Position> {
        let partition = self.partitions.get_mut(&id).filter(|partition| !partition.is_leader())?;
        partition.get_or_open_log(cx, now).ok()?;

        // The leader finds a divergence by the leader epochs. A log without any cannot be compared, so it
        // keeps only the records that are known to be committed.
        let high_watermark = partition.high_watermark();
        let bounds = bounds_of(partition.log_if_open()?, high_watermark);
        if let Some(truncation_offset) = follower::begin(&bounds) {
            tracing::info!(partition = partition.name(), %truncation_offset, "truncating a log without leader epochs to the high watermark");
            self.truncate(cx, id, truncation_offset, now);
            return None;
        }

        let last_epoch = bounds.latest_epoch.unwrap_or(LeaderEpoch::UNKNOWN);
        // The leader acknowledges a DeleteRecords once its followers report the new log start offset. So they
        // report only an offset that would survive a crash.
        let log_start = self.partitions.get_mut(&id)?.log_if_open()?.log_start_checkpoint();
        Some(Position { offset: bounds.log_end, last_epoch, log_start })
    }

    /// Handles a leader's Fetch response; `None` if the request failed.
    pub(crate) fn on_fetch_response(
        &mut self,
        cx: &mut ShardContext,
        leader: BrokerId,
        request: u64,
        body: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let config = Arc::clone(&cx.config);
        let response = body.and_then(|body| match body.decode::<FetchRequest>() {
            Ok(response) => Some(response),
            Err(error) => {
                tracing::error!(%leader, %error, "failed to decode a fetch response");
                None
            }
        });

        let Some(fetcher) = self.fetchers.get_mut(leader) else { return };
        let fetched = fetcher.on_response(request, response, &config.replication, now.mono);

        // The fetch size ignores throttled replicas. Larger responses would not speed them up, and would only
        // make their traffic come in larger bursts.
        let unthrottled = fetched.iter().filter(|part| self.throttle(cx, part.id).is_none());
        let records_size = unthrottled.filter_map(|part| Some(part.data.records.as_ref()?.len())).max();
        if let Some(fetcher) = self.fetchers.get_mut(leader) {
            fetcher.adapt_size(records_size.unwrap_or(0), &config.replication, now.mono);
        }

        let mut has_exhausted_quota = false;
        for Fetched { id, position, data } in fetched {
            if let Some(records) = &data.records
                && let Some(throttle) = self.throttle(cx, id)
            {
                throttle.quota.record(records.len() as u64, throttle.bytes_per_second, now.mono);
                has_exhausted_quota |= throttle.quota.exceeded_until(now.mono).is_some();
            }

            // A wait also ends if its throttle is gone, or its age would let the partition skip a later
            // delay. It continues only if the response had no room for the partition's backlog.
            let has_new_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
            let is_caught_up = data.error_code == 0 && Offset(data.high_watermark) <= position.offset;
            if (has_new_records || is_caught_up)
                && let Some(partition) = self.partitions.get_mut(&id)
            {
                partition.throttle_wait.end();
            }

            let next = self.apply_fetched(cx, id, position, &data, now);
            if let Some(fetcher) = self.fetchers.get_mut(leader) {
                fetcher.on_processed(id, next, &config.replication, now.mono);

                // While consumers wait for records that the log has but that are not known to be committed,
                // the fetcher uses short waits. New records start those waits over, from the shortest one.
                let uncommitted =
                    self.partitions.get(&id).filter(|partition| partition.has_uncommitted_records());
                if uncommitted.is_none() || has_new_records {
                    fetcher.end_watermark_wait(id);
                }
                if uncommitted.is_some_and(Partition::has_waiting_consumers) {
                    fetcher.await_high_watermark(id, now.mono);
                }
            }

            let Some(leader_epoch) = self.partitions.get(&id).map(Partition::leader_epoch) else { continue };
            if next == Next::RequestBounds {
                let bounds_request = BoundsRequest { leader, partition: id, leader_epoch, leader_end: None };
                self.request_bounds(cx, bounds_request);
            } else if let Next::Pause { is_optional } = next {
                let follower = PausedFollower { partition: id, leader, leader_epoch, is_optional };
                self.events.push_back(ReplicaEvent::FollowerPaused(follower));
            }
        }

        if has_exhausted_quota {
            self.recheck_throttled(cx, leader);
        }
    }

    /// Makes the next request to `leader` check the quota of each throttled partition. One that had no room
    /// in the last response would otherwise stay in the session, and be fetched. O(its partitions).
    fn recheck_throttled(&mut self, cx: &ShardContext, leader: BrokerId) {
        let mut ids = self.fetchers.get_mut(leader).map(|fetcher| fetcher.in_session()).unwrap_or_default();
        ids.retain(|id| self.throttle(cx, *id).is_some());
        if let Some(fetcher) = self.fetchers.get_mut(leader) {
            fetcher.recheck(ids);
        }
    }

    /// Applies the leader's data for a partition that was fetched from `position`: truncates the log if it
    /// diverges, and otherwise appends the records and adopts the high watermark.
    fn apply_fetched(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        position: Position,
        data: &PartitionData,
        now: Now,
    ) -> Next {
        let records = data.records.as_deref().filter(|records| !records.is_empty());
        let lacks_space =
            records.is_some_and(|records| !self.follower_may_append(cx, id, records.len(), now));
        let Some(partition) = self.partitions.get_mut(&id).filter(|partition| !partition.is_leader()) else {
            return Next::Forget;
        };
        let leader_epoch = partition.leader_epoch();
        let topic = Arc::clone(partition.topic());
        let index = id.partition;
        let name = || format!("{topic}-{index}");

        // The data is dropped while a job has the log. It is fetched again when the job has ended.
        if partition.has_log_job() {
            return Next::Fetch;
        }

        // An empty tiered log need not copy the records that are in remote storage already, and may restart
        // after them (KIP-1023). It tries that once in each leader epoch.
        let is_empty = partition.log_if_open().is_some_and(|log| log.is_tiered() && log.size() == 0);
        if is_empty
            && records.is_some()
            && cx.config.remote_storage.skips_tiered_records
            && !cx.is_in_sync(id, cx.identity.node_id)
            && let Some(remote) = partition.remote_mut()
            && remote.skip_tried_in.replace(leader_epoch) != Some(leader_epoch)
        {
            return Next::Pause { is_optional: true };
        }

        // If the log has changed since the request, the data no longer continues it.
        let Some(log) = partition.log_if_open() else { return Next::Wait };
        if log.log_end_offset() != position.offset {
            return Next::Fetch;
        }

        match ErrorCode::from(data.error_code) {
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_OUT_OF_RANGE => return Next::RequestBounds,
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE if log.is_tiered() => {
                return Next::Pause { is_optional: false };
            }
            error => {
                tracing::debug!(partition = name(), %error, "fetch rejected by the leader");
                return Next::Retry;
            }
        }

        // The leader has found that this log has records that its own lacks. It reports the end of the last
        // epoch that both may share, and the log is truncated to there.
        if data.diverging_epoch != EpochEndOffset::default() {
            let leader = EpochEnd {
                epoch: LeaderEpoch(data.diverging_epoch.epoch),
                end_offset: Offset(data.diverging_epoch.end_offset),
            };
            let own = log.end_offset_for_epoch(leader.epoch);
            let own = own.map(|own| EpochEnd { epoch: own.epoch, end_offset: own.end_offset });
            let truncation_offset = follower::truncation(leader, own, position.offset);
            if !admit_truncation(partition, position.offset, truncation_offset) {
                return Next::Wait;
            }
            return self.truncate(cx, id, truncation_offset, now);
        }

        let mut next = if lacks_space { Next::Wait } else { Next::Fetch };
        if !lacks_space && let Some(records) = records {
            let active_before = log.active_segment_base_offset();
            let appended = log.append_as_follower(records, &FollowerContext { leader_epoch, now });

            // If the append has rolled the log, flush the completed segments, as the leader does.
            let active_after = log.active_segment_base_offset();
            let has_appended = log.log_end_offset() > position.offset;
            if active_after != active_before {
                partition.request_flush(active_after);
            }
            if has_appended {
                partition.truncations_mut().on_append();
            }

            match appended {
                Ok(_) => cx.count_replicated_in(id, records.len() as u64),
                // The remaining records are fetched again after the job.
                Err(AppendError::Storage(error)) if error.is_would_block() => {}
                Err(AppendError::Storage(error)) => {
                    self.append_failed(cx, id, &error);
                    next = Next::Wait;
                }
                // The leader's batch begins below this log's end, although the epochs agree. That happens if
                // a restored cluster has used the same leader epoch again, for other batches.
                Err(AppendError::UnexpectedOffset { expected, got })
                    if expected == position.offset && (Offset::ZERO..expected).contains(&got) =>
                {
                    return self.truncate(cx, id, got, now);
                }
                Err(error) => {
                    tracing::error!(partition = name(), %error, "failed to append fetched records; retrying");
                    next = Next::Wait;
                }
            }
        }

        // The leader has reported no divergence, so consumers may read from this replica from now on.
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.on_log_validated();
        }
        self.follow_watermarks(id, Offset(data.high_watermark), Offset(data.log_start_offset));
        next
    }

    /// Adopts the leader's high watermark and log start offset, clamped to the local log.
    fn follow_watermarks(&mut self, id: PartitionId, high_watermark: Offset, log_start: Offset) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.set_leader_high_watermark(high_watermark);
        let role = partition.role();
        let Some(log) = partition.log_if_open() else { return };
        let bounds = (log.local_log_start_offset(), log.log_end_offset());
        let high_watermark = follower::high_watermark(high_watermark, bounds);

        // Records that the leader has deleted were committed: they are below its high watermark.
        if let Some(deleted) = DeletedPrefix::by_leader(role, log_start.min(high_watermark)) {
            log.delete_prefix(deleted);
            log.inherit_absent_prefix(deleted.end());
        }

        partition.follow_high_watermark(high_watermark);
        self.mark_changed(id);
    }

    /// Truncates a follower's log: in a job, unless only leader epochs without records are removed. The next
    /// fetch waits for the job.
    fn truncate(&mut self, cx: &mut ShardContext, id: PartitionId, offset: Offset, now: Now) -> Next {
        let Some(partition) = self.partitions.get_mut(&id) else { return Next::Forget };
        let Some(registration) = cx.image.topics.partition(id) else { return Next::Wait };
        let follower = Follower {
            role: partition.role(),
            high_watermark: partition.high_watermark(),
            unbroken_since: registration.unbroken_since.0,
        };
        let Some(log) = partition.log_if_open() else { return Next::Wait };
        let Some(divergence) = Divergence::from_leader(log, offset, follower) else { return Next::Wait };

        // No record is removed, so there is nothing to sync, and the shard can do the work itself.
        if offset >= log.log_end_offset() {
            let Err(error) = log.truncate(divergence, now.wall) else { return Next::Fetch };
            self.fail_directory(cx, id, &error);
            return Next::Wait;
        }

        // If no job could start, for example because the last one has just failed, the partition backs off.
        partition.begin_truncation(cx, Truncation::Tail(divergence), now);
        if partition.has_log_job() { Next::Fetch } else { Next::Wait }
    }

    /// Requests the leader's log end offset, or its log start offset if the end is already known.
    fn request_bounds(&mut self, cx: &mut ShardContext, bounds_request: BoundsRequest) {
        let Some(partition) = self.partitions.get(&bounds_request.partition) else { return };
        let timestamp = if bounds_request.leader_end.is_none() { LATEST } else { EARLIEST };
        let list_partition = ListOffsetsPartition {
            partition_index: bounds_request.partition.partition,
            current_leader_epoch: bounds_request.leader_epoch.0,
            timestamp,
        };
        let topic =
            ListOffsetsTopic { name: partition.topic().to_string(), partitions: vec![list_partition] };
        let request = ListOffsetsRequest {
            replica_id: cx.identity.node_id.0,
            topics: vec![topic],
            ..ListOffsetsRequest::default()
        };

        // The leader handles the requests of a connection in order, so this one would wait for a long poll.
        let leader = bounds_request.leader;
        if let Some(fetcher) = self.fetchers.get_mut(leader) {
            interrupt_long_poll(cx, leader, fetcher);
        }
        cx.send_to_broker(
            leader,
            PeerChannel::Fetcher,
            PeerBody::new(request),
            OutboundRequestKind::Bounds(bounds_request),
        );
    }

    /// Handles the response with a leader's log end offset or log start offset.
    pub(crate) fn on_bounds_response(
        &mut self,
        cx: &mut ShardContext,
        bounds_request: BoundsRequest,
        body: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let BoundsRequest { leader, partition: id, leader_epoch, leader_end } = bounds_request;
        if !self.fetchers.awaits_bounds(id, leader, leader_epoch) {
            return;
        }

        let response = body.and_then(|body| body.decode::<ListOffsetsRequest>().ok());
        let found =
            response.and_then(|response| response.topics.into_iter().next()?.partitions.into_iter().next());
        let offset = found.filter(|found| found.error_code == 0 && found.offset >= 0);

        // The two bounds take two requests: first the log end offset, and then the log start offset.
        let next = match (offset.map(|found| Offset(found.offset)), leader_end) {
            (None, _) => Next::Wait,
            (Some(end), None) => {
                return self.request_bounds(cx, BoundsRequest { leader_end: Some(end), ..bounds_request });
            }
            (Some(start), Some(end)) => self.handle_out_of_range(cx, id, start..end, now),
        };

        if let Some(fetcher) = self.fetchers.get_mut(leader) {
            fetcher.on_processed(id, next, &cx.config.replication, now.mono);
        }
    }

    /// Truncates a log so that its end is within `leader_offsets`, which reach from the leader's log start
    /// offset to its log end offset.
    fn handle_out_of_range(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        leader_offsets: Range<Offset>,
        now: Now,
    ) -> Next {
        reach("a follower is outside its leader's log");
        let Some(partition) = self.partitions.get_mut(&id) else { return Next::Forget };
        let name = partition.name();
        let role = partition.role();
        let Some(log) = partition.log_if_open() else { return Next::Wait };
        let end = log.log_end_offset();

        match follower::out_of_range(end, (leader_offsets.start, leader_offsets.end)) {
            // The offset is in range again. The cause is unknown, so back off before the next fetch.
            OutOfRange::Continue => Next::Wait,
            OutOfRange::Truncate(to) => {
                tracing::warn!(partition = name, from = %end, %to, "truncating the log to match the leader");
                self.truncate(cx, id, to, now)
            }
            OutOfRange::TruncateFully(start) => {
                let Some(deleted) = DeletedPrefix::by_leader(role, start) else { return Next::Wait };
                let Some(superseded) = Superseded::by_deletion(log, deleted) else { return Next::Wait };

                tracing::warn!(partition = name, from = %end, %start, "truncating the whole log: the leader has deleted the next records");
                partition.begin_truncation(cx, Truncation::Restart(superseded), now);
                if partition.has_log_job() { Next::Fetch } else { Next::Wait }
            }
        }
    }
}

/// Logs the truncation of a log that ends at `log_end` to `offset`, where it diverges from the leader's.
/// Returns `false` if the log must stay as it is, because the leader has required that too often.
fn admit_truncation(partition: &mut Partition, log_end: Offset, offset: Offset) -> bool {
    let leader_epoch = partition.leader_epoch();
    let decision = partition.truncations_mut().on_divergence(leader_epoch, offset);
    let name = || format!("{}-{}", partition.topic(), partition.id().partition);

    match decision {
        // If only an empty leader epoch diverges, no record is removed.
        OnDivergence::Truncate if offset < log_end => tracing::info!(
            partition = name(),
            from = %log_end,
            to = %offset,
            high_watermark = %partition.high_watermark(),
            "truncating the log: it diverges from the leader"
        ),
        OnDivergence::Report => tracing::error!(
            partition = name(),
            %offset,
            "replication has stopped: the leader rejects records that it has sent itself. Its leader epoch \
             checkpoint may be corrupt; stop it, and run `ottla doctor` there"
        ),
        OnDivergence::Truncate | OnDivergence::Keep => {}
    }
    decision == OnDivergence::Truncate
}
