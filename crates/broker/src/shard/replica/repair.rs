//! Repair of a log's corrupt ranges with the batches of other replicas (docs/decisions/0060).
//!
//! A *round* requests each range from one replica after another, as a consumer, so it gets only committed
//! batches. A job then applies all patches at once. A range that no replica provides is skipped if
//! `ottla.skip.corrupt.ranges` names it, and is otherwise left for the next round.

use std::collections::btree_map::Entry;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, Offset, PartitionId};
use ottla_storage::log::{KeptRange, Patch};

use super::ReplicaManager;
use super::partition::{LogState, Partition, REPAIR_TIME};
use crate::log_event::LogEvent;
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::shard::context::ShardContext;
use crate::shard::rpc::fetch::REPAIR_REPLICA_ID;
use crate::shard::rpc::outbound::{OutboundRequestKind, decode_response};

/// Time between two rounds, during [`REPAIR_TIME`] and after it.
const INTERVALS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(3)];
/// Time after which a round continues that had to wait for a job.
const BUSY_BACKOFF: Duration = Duration::from_millis(20);
/// Time after which a leader resigns whose followers cannot get past a range.
const RESIGNATION_DELAY: Duration = Duration::from_secs(5);
/// Maximum size in bytes of one response, unless its first batch is larger.
const FETCH_SIZE: i32 = 1 << 20;
/// Size in bytes of the ranges from which a round takes no further one.
const ROUND_SIZE_MAX: u64 = 64 << 20;
/// The errors of a replica whose copy of the offset is corrupt too.
const UNREADABLE: [ErrorCode; 2] = [ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::CORRUPT_MESSAGE];
/// Number of patches after which a range that comes back is not fetched again.
const PATCHES_MAX: usize = 2;

/// The repair of one log.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The time of the next step; never while a fetch is in flight.
    next_step: Monotonic,
    /// The ranges that this round has yet to request, the last one first.
    pending: Vec<KeptRange>,
    /// The patch that is being fetched.
    current: Option<Patch>,
    /// The replicas that have not failed to provide it. The last one is the source.
    sources: Vec<BrokerId>,
    /// The results of this round.
    patches: Vec<Patch>,
    /// `true` if one of the failed sources has a corrupt copy of the offset, and so may have the next.
    has_unreadable_copy: bool,
    /// The first offsets of the ranges that earlier rounds have patched.
    patched: Vec<Offset>,
}

impl ReplicaManager {
    /// Starts the verification of a log that background work has requested, or its repair if no job has.
    pub(super) fn find_corruption(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.maybe_run_deferred_work(cx, now);
        if partition.log_if_open().is_some_and(|log| !log.corrupt_ranges().is_empty()) {
            self.track_corruption(id, now.mono);
        }
    }

    /// Starts or ends the repair of a log that a job has returned.
    pub(super) fn track_corruption(&mut self, id: PartitionId, now: Monotonic) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let LogState::Open(log) = partition.log_state() else { return };
        let Entry::Vacant(entry) = self.repairs.entry(id) else {
            // Requests may have waited for the job that has patched the log.
            return self.changed_partitions.push(id);
        };
        if let Some(range) = log.corrupt_ranges().first() {
            let path = range.bytes.path.display();
            let count = log.corrupt_ranges().len();
            let offsets = format!("{}..{}", range.offsets.start, range.offsets.end);
            let reason = &range.bytes.reason;
            tracing::error!(partition = partition.name(), %path, offsets, reason, count, "log has corrupt ranges; the other records are served");
            partition.corrupt_for(now);
            entry.insert(Repair::default());
        } else {
            partition.mark_intact();
        }
    }

    pub(super) fn next_repair(&self, cx: &ShardContext) -> Monotonic {
        let steps = self.repairs.values().map(|repair| repair.next_step);
        steps.min().filter(|_| !cx.is_stopping).unwrap_or(Monotonic::NEVER)
    }

    pub(super) fn tick_repairs(&mut self, cx: &mut ShardContext, now: Now) {
        let due = self.repairs.iter().filter(|(_, repair)| repair.next_step <= now.mono && !cx.is_stopping);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.continue_repair(cx, id, now);
        }
    }

    /// Handles the response to a repair's fetch; `None` if the request failed.
    pub(crate) fn on_repair_response(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        body: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let Some(repair) = self.repairs.get_mut(&id) else { return };
        let data = decode_response::<FetchRequest>(body)
            .and_then(|response| response.responses.into_iter().next()?.partitions.into_iter().next());
        let is_unreadable =
            data.as_ref().is_some_and(|data| UNREADABLE.contains(&ErrorCode(data.error_code)));
        let records =
            data.filter(|data| data.error_code == 0).and_then(|data| data.records).unwrap_or_default();
        if let Some(log) = self.partitions.get_mut(&id).and_then(Partition::log_if_open)
            && let Some(patch) = &mut repair.current
            && !log.extend_patch(patch, &records)
        {
            // The next replica continues the patch: it may have other corrupt batches.
            repair.sources.pop();
            repair.has_unreadable_copy |= is_unreadable;
        }
        self.continue_repair(cx, id, now);
    }

    fn continue_repair(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let Some(mut repair) = self.repairs.remove(&id) else { return };
        let Some(partition) = self.partitions.get_mut(&id).filter(|it| it.is_online()) else { return };
        repair.next_step = now.mono + BUSY_BACKOFF;
        let is_stalled = self.logs.dirs().get(partition.log_dir()).is_stalled;
        if is_stalled || partition.get_or_open_log(cx, now).is_err() {
            self.repairs.insert(id, repair);
            return;
        }
        let ranges = partition.log_if_open().map_or_else(Vec::new, |log| log.corrupt_ranges().to_vec());
        let Some(last) = ranges.last() else {
            self.logs.cleaner().retry(id);
            return partition.mark_intact();
        };
        let corrupt_for = partition.corrupt_for(now.mono);
        let blocks_followers =
            last.offsets.end > partition.high_watermark() && corrupt_for >= RESIGNATION_DELAY;
        let is_irreparable = ranges.iter().any(|range| repair.has_come_back(range));
        if repair.current.is_none() && repair.patches.is_empty() {
            repair.pending = ranges.into_iter().rev().collect();
        }
        if repair.fetch_next(cx, partition) {
            repair.next_step = Monotonic::NEVER;
        } else if !repair.patches.is_empty() && self.logs.cleaner().is_cleaning(id) {
            self.logs.cleaner().cancel(id);
        } else if repair.patches.is_empty() || repair.apply_patches(cx, partition, now) {
            repair.next_step = now.mono + INTERVALS[usize::from(corrupt_for >= REPAIR_TIME)];
        }
        self.repairs.insert(id, repair);
        // The next leader may discard records that are not committed, and has an irreparable range intact.
        if blocks_followers || is_irreparable {
            self.resign(cx, id);
        }
    }
}

impl Repair {
    /// Returns `true` if the batches of other replicas have not made the range readable.
    fn has_come_back(&self, range: &KeptRange) -> bool {
        self.patched.iter().filter(|it| **it == range.offsets.start).count() >= PATCHES_MAX
    }

    /// Sends the next fetch of this round. Returns `false` if the round is over.
    fn fetch_next(&mut self, cx: &mut ShardContext, partition: &Partition) -> bool {
        let LogState::Open(log) = partition.log_state() else { return false };
        loop {
            let Some(mut patch) = self.current.take() else {
                let size: u64 =
                    self.patches.iter().map(|it| it.range().bytes.to - it.range().bytes.from).sum();
                let Some(range) = self.pending.pop().filter(|_| size < ROUND_SIZE_MAX) else {
                    self.pending.clear();
                    return false;
                };
                let is_committed =
                    range.offsets.end <= partition.high_watermark() && partition.serves_consumers();
                let may_fetch = is_committed && !self.has_come_back(&range);
                self.sources = if may_fetch { sources(cx, partition.id()) } else { Vec::new() };
                self.has_unreadable_copy = false;
                self.current = Some(log.new_patch(range));
                continue;
            };
            match (patch.missing_from(), self.sources.last()) {
                (Some(offset), Some(source)) => {
                    send_fetch(cx, partition, *source, offset.max(log.log_start_offset()));
                    self.current = Some(patch);
                    return true;
                }
                (Some(_), None) if !is_skipped(cx, partition, patch.range()) => {}
                (Some(_), None) if std::mem::take(&mut self.has_unreadable_copy) => {
                    patch.give_up_offset();
                    self.current = Some(patch);
                    self.sources = sources(cx, partition.id());
                }
                _ => self.patches.push(patch),
            }
        }
    }

    /// Starts the job that applies the patches. Returns `false` if it must wait.
    fn apply_patches(&mut self, cx: &mut ShardContext, partition: &mut Partition, now: Now) -> bool {
        let results: Vec<_> = self.patches.iter().map(|it| (it.range().clone(), it.is_skip())).collect();
        if let Err(patches) = partition.begin_patching(cx, std::mem::take(&mut self.patches), now) {
            self.patches = patches;
            return false;
        }
        for (range, is_skip) in results {
            let name = partition.name();
            let offsets = format!("{}..{}", range.offsets.start, range.offsets.end);
            self.patched.push(range.offsets.start);
            if is_skip {
                tracing::warn!(
                    partition = name,
                    offsets,
                    "skipping a corrupt range, as ottla.skip.corrupt.ranges requests"
                );
            } else {
                let event = LogEvent::RepairedLog(
                    partition.failed_read(Some(range.offsets.start), &range.bytes.reason),
                );
                tracing::warn!(
                    event = event.as_field(),
                    partition = name,
                    offsets,
                    "repairing a corrupt range; no record is lost"
                );
                cx.metrics.repaired_ranges += 1;
            }
        }
        true
    }
}

fn is_skipped(cx: &ShardContext, partition: &Partition, range: &KeptRange) -> bool {
    cx.config.node.skipped_corrupt_ranges.contains(&format!("{}@{}", partition.name(), range.offsets.start))
}

/// Returns the other replicas that are running, with the most promising one last.
fn sources(cx: &ShardContext, id: PartitionId) -> Vec<BrokerId> {
    let Some(registration) = cx.image.topics.partition(id) else { return Vec::new() };
    let is_running = |id: &BrokerId| cx.image.cluster.broker(*id).is_some_and(|broker| !broker.fenced);
    let others = registration.replicas.iter().copied().filter(|id| *id != cx.identity.node_id);
    let mut sources: Vec<_> = others.filter(is_running).collect();
    sources.sort_by_key(|id| (registration.isr.contains(id), registration.leader == *id));
    sources
}

fn send_fetch(cx: &mut ShardContext, partition: &Partition, source: BrokerId, offset: Offset) {
    let id = partition.id();
    let partitions = vec![FetchPartition {
        partition: id.partition,
        current_leader_epoch: partition.leader_epoch().0,
        fetch_offset: offset.0,
        partition_max_bytes: FETCH_SIZE,
        ..FetchPartition::default()
    }];
    let request = FetchRequest {
        replica_id: REPAIR_REPLICA_ID,
        max_bytes: FETCH_SIZE,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic: partition.topic().to_string(),
            topic_id: id.topic_id.0,
            partitions,
        }],
        ..FetchRequest::default()
    };
    // These versions name the topic by its id, and have the replica id in the same field.
    let body = PeerBody::within(request, 13..=14);
    cx.send_to_broker(source, PeerChannel::Coordination, body, OutboundRequestKind::Repair(id));
}
