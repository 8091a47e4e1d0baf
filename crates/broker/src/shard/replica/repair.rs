//! Repair of a log's corrupt ranges with the batches of other copies
//! (docs/design/recovery.md#corrupt-ranges).
//!
//! A *round* requests each range from its [`sources`], and a job then applies all patches at once. A range
//! that no source provides is skipped if `ottla.skip.corrupt.ranges` names it, and is otherwise left for the
//! next round. If the sources have compacted a range differently, a [`recopy`] replaces the whole log.

use std::collections::btree_map::Entry;
use std::time::Duration;

use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::layout::Suspicion;
use ottla_storage::log::{KeptRange, Log, Patch};
use ottla_storage::proof::{ApprovedPatch, is_skip_ordered};
use ottla_storage::remote::{RemoteError, RemoteErrorKind};

use super::partition::{LogState, Partition, REPAIR_TIME};
use super::resignation::Successors;
use super::{ReplicaEvent, ReplicaManager};
use crate::log_event::LogEvent;
use crate::peer::PeerResponseBody;
use crate::shard::context::ShardContext;
use crate::shard::job::log::Replacement;
use crate::shard::job::repair::RepairJobDone;
use crate::shard::log_manager::LogManager;
use crate::shard::rpc::fetch::RepairScope;
use crate::shard::rpc::outbound::decode_response;
use recopy::{Recopying, Step};
use sources::{Failure, Sources};

mod recopy;
mod sources;

/// Time between the first two recopies of a log. It doubles, because each may transfer the whole log.
const RECOPY_BACKOFF: Duration = Duration::from_secs(2);
/// Maximum time between two recopies.
const RECOPY_BACKOFF_MAX: Duration = Duration::from_secs(600);
/// Time between two rounds while the log has been corrupt for less than [`REPAIR_TIME`].
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two rounds after that.
const LATE_ROUND_INTERVAL: Duration = Duration::from_secs(3);
/// Time after which a round continues that had to wait for a job.
const BUSY_BACKOFF: Duration = Duration::from_millis(20);
/// Time after which a leader resigns if its followers cannot fetch past a corrupt range.
const RESIGNATION_DELAY: Duration = Duration::from_secs(5);
/// Minimum time between two resignations of the last member of the ISR, which may win the election again.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of incomplete patches that a log keeps for later rounds.
const SUSPENDED_MAX: usize = 4;
/// Total size in bytes of a round's patches from which it requests no further range.
const ROUND_SIZE_MAX: u64 = 64 << 20;
/// The errors of a replica whose copy of the offset is corrupt too.
const UNREADABLE: [ErrorCode; 2] = [ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::CORRUPT_MESSAGE];
/// Number of patches after which a range that is still corrupt is not fetched again.
const PATCHES_MAX: usize = 2;
/// Minimum time before a suspected hole is dismissed. A follower must first learn the log start offset.
const SUSPICION_TIME_MIN: Duration = Duration::from_secs(2);

/// The repair of one log.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The time of the next step; never while a fetch or a job is in flight.
    next_step: Monotonic,
    /// The time at which the repair began, or last applied patches.
    progressed_at: Monotonic,
    /// The ranges that this round has yet to request. They are taken from the end, lowest offsets first.
    pending: Vec<KeptRange>,
    /// The patch that is being fetched.
    current: Option<Patch>,
    /// Large patches that earlier rounds could not complete.
    suspended: Vec<Patch>,
    /// The sources that have been tried for the current patch.
    sources: Sources,
    /// The results of this round.
    patches: Vec<Patch>,
    /// `true` if this round has rejected a patch or a gap that may undo a deletion.
    needs_recopy: bool,
    /// `true` if the last step had patches or a recopy to apply, but the log was not free for that.
    awaits_log: bool,
    /// The recopy in progress. No round runs meanwhile.
    recopying: Option<Recopying>,
    /// Number of recopies that have ended.
    recopy_count: u32,
    /// The earliest time of the next one.
    next_recopy: Monotonic,
    /// The earliest time at which the leader leaves the partition to a replica outside the ISR.
    next_handover: Monotonic,
    /// The first offsets of the ranges that earlier rounds have patched.
    patched: Vec<Offset>,
}

impl ReplicaManager {
    /// Starts the job that verifies a log, if background work has suspected a corruption. Starts the repair
    /// if the log already has corrupt ranges.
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
            entry.insert(Repair { progressed_at: now, ..Repair::default() });
        } else {
            partition.mark_intact();
        }
    }

    /// Returns the time of the next step of any repair. A stopping shard takes none.
    pub(super) fn next_repair(&self, cx: &ShardContext) -> Monotonic {
        if cx.is_stopping {
            return Monotonic::NEVER;
        }
        self.repairs.values().map(|repair| repair.next_step).min().unwrap_or(Monotonic::NEVER)
    }

    /// Continues the repairs that are due.
    pub(super) fn tick_repairs(&mut self, cx: &mut ShardContext, now: Now) {
        if cx.is_stopping {
            return;
        }

        let due = self.repairs.iter().filter(|(_, repair)| repair.next_step <= now.mono);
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

        // The failure applies only if the response turns out not to advance the patch.
        let failure = data.as_ref().map_or(Failure::Absent, failure_of);
        let records =
            data.filter(|data| data.error_code == 0).and_then(|data| data.records).unwrap_or_default();

        if let Some(recopying) = &mut repair.recopying {
            if records.is_empty() {
                // The source may be busy, or may not have committed the end of this log yet.
                repair.next_step = now.mono + ROUND_INTERVAL;
                return;
            }
            recopying.on_fetched(records);
        } else if let Some(log) = self.partitions.get_mut(&id).and_then(Partition::log_if_open) {
            repair.extend_patch(failure, |patch| _ = log.extend_patch(patch, &records));
        }

        self.continue_repair(cx, id, now);
    }

    /// Handles the result of a [`Job::Repair`](crate::shard::job::Job::Repair).
    pub(crate) fn on_repair_job_done(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        done: RepairJobDone,
        now: Now,
    ) {
        let Some(repair) = self.repairs.get_mut(&id) else { return };
        match done {
            RepairJobDone::Downloaded(result) => {
                if let Some(log) = self.partitions.get_mut(&id).and_then(Partition::log_if_open) {
                    repair.on_downloaded(log, result);
                }
            }
            RepairJobDone::Appended(recopy, result) => {
                if let Some(recopying) = &mut repair.recopying {
                    recopying.on_appended(recopy, result);
                }
            }
            RepairJobDone::Discarded => {}
        }

        if !cx.is_stopping {
            self.continue_repair(cx, id, now);
        }
    }

    /// Runs the next step of the repair's recopy, and hands a complete one to the log's job.
    fn continue_recopy(&mut self, cx: &mut ShardContext, id: PartitionId, repair: &mut Repair, now: Now) {
        let (Some(partition), Some(recopying)) = (self.partitions.get_mut(&id), &mut repair.recopying) else {
            return;
        };

        // A compaction would replace the same segments. The step is tried again when it has ended.
        if self.logs.cleaner().is_cleaning(id) {
            return self.logs.cleaner().cancel(id);
        }

        match recopying.step(cx, &self.logs, partition, now) {
            Step::InFlight => repair.next_step = Monotonic::NEVER,
            Step::Failed => {
                repair.end_recopy(now);

                // The leader cannot repair its log. A follower has the range intact, or no recopy would have
                // begun, so that follower should lead.
                self.resign(cx, id);
            }
            Step::Complete if partition.may_begin_patching(cx, now) && !self.moves.is_assigned(id) => {
                let Some(recopy) = repair.end_recopy(now).and_then(Recopying::finish) else { return };
                let ranges =
                    partition.log_if_open().map_or_else(Vec::new, |log| log.corrupt_ranges().to_vec());
                ranges.iter().for_each(|range| report_repair(cx, partition, range));
                partition.begin_patching(cx, Replacement::Recopy(recopy), now);
                self.events.push_back(ReplicaEvent::LogPatching(id));

                // The copy in the other directory would mix the old segments with the new ones.
                self.cancel_move(cx, id, None, now);
            }
            Step::Complete => repair.awaits_log = true,
            Step::Waiting => {}
        }
    }

    /// Lets a repair take the log at the end of a flush. Under load the next flush starts in the same round,
    /// so a repair that only retried by its timer would never find the log free.
    pub(super) fn continue_repair_after_flush(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        if !cx.is_stopping && self.repairs.get(&id).is_some_and(|repair| repair.awaits_log) {
            self.continue_repair(cx, id, now);
        }
    }

    /// Takes the next step of a repair: sends a request, applies the round's patches, or waits for the next
    /// round. Ends the repair if the log has no corrupt range left, or is gone.
    fn continue_repair(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        // The repair is taken out of the table for this step. It ends wherever it is not put back.
        let Some(mut repair) = self.repairs.remove(&id) else { return };
        let Some(partition) = self.partitions.get_mut(&id).filter(|partition| partition.is_online()) else {
            return;
        };

        // Unless a step below sets another time, the repair is tried again soon.
        repair.next_step = now.mono + BUSY_BACKOFF;
        repair.awaits_log = false;
        let is_stalled = self.logs.dirs().get(partition.log_dir()).is_stalled;
        if is_stalled || partition.get_or_open_log(cx, now).is_err() {
            self.repairs.insert(id, repair);
            return;
        }
        if repair.recopying.is_some() {
            self.continue_recopy(cx, id, &mut repair, now);
            self.repairs.insert(id, repair);
            return;
        }

        let ranges = partition.log_if_open().map_or_else(Vec::new, |log| log.corrupt_ranges().to_vec());
        let Some(last) = ranges.last() else {
            self.logs.cleaner().retry(id);
            return partition.mark_intact();
        };

        // Followers cannot fetch past a corrupt range, so an uncommitted one keeps the high watermark from
        // rising.
        let corrupt_for = partition.corrupt_for(now.mono);
        let blocks_followers =
            last.offsets.end > partition.high_watermark() && corrupt_for >= RESIGNATION_DELAY;
        let is_irreparable = ranges.iter().any(|range| repair.has_come_back(range));

        // Without a patch in progress or one to apply, a new round begins.
        if repair.current.is_none() && repair.patches.is_empty() {
            repair.suspended.retain(|patch| ranges.contains(patch.range()));
            repair.pending = ranges.into_iter().rev().collect();
            repair.needs_recopy = false;
        }

        let interval = if corrupt_for < REPAIR_TIME { ROUND_INTERVAL } else { LATE_ROUND_INTERVAL };
        let next_round = now.mono + interval;
        if repair.fetch_next(cx, &self.logs, partition, now.mono) {
            // The response continues the round.
            repair.next_step = Monotonic::NEVER;
        } else if repair.patches.is_empty() {
            // The round has ended without a patch. A recopy takes committed batches, so it needs a log that
            // the leader has validated.
            if repair.needs_recopy && repair.next_recopy <= now.mono && partition.serves_consumers() {
                repair.recopying = Some(Recopying::new(cx, id));
            } else {
                repair.next_step = next_round;
            }
        } else if self.logs.cleaner().is_cleaning(id) {
            // A compaction may be rewriting the segments that the patches are for.
            self.logs.cleaner().cancel(id);
        } else if partition.may_begin_patching(cx, now) {
            repair.apply_patches(cx, partition, now);
            repair.next_step = next_round;
            self.events.push_back(ReplicaEvent::LogPatching(id));
        } else {
            repair.awaits_log = true;
        }

        let hands_over =
            blocks_followers && repair.next_handover <= now.mono && has_ready_standby(cx, partition);
        if hands_over {
            repair.next_handover = now.mono + HANDOVER_INTERVAL;
        }
        self.repairs.insert(id, repair);

        // Another leader helps in both cases. It may discard the records that are not committed, and it has
        // an intact copy of a range that patches have not made readable here.
        if hands_over {
            self.isr_changes.resign(cx, id, Successors::InSyncOrStandby);
        } else if blocks_followers || is_irreparable {
            self.resign(cx, id);
        }
    }
}

impl Repair {
    /// Returns `true` if the range is still corrupt after [`PATCHES_MAX`] patches.
    fn has_come_back(&self, range: &KeptRange) -> bool {
        self.patched.iter().filter(|start| **start == range.offsets.start).count() >= PATCHES_MAX
    }

    /// Lets `extend` add a source's batches to the current patch, and records `failure` if there are none.
    fn extend_patch(&mut self, failure: Failure, extend: impl FnOnce(&mut Patch)) {
        let Some(patch) = &mut self.current else { return };
        let before = patch.missing_from();
        extend(patch);

        if patch.missing_from() == before {
            self.sources.on_failed(failure);
        } else {
            self.sources.on_advanced();
        }
    }

    /// Adds the batches of a remote segment to the current patch, or records why there are none.
    fn on_downloaded(&mut self, log: &Log, result: Result<Vec<u8>, RemoteError>) {
        reach("a repair reads the bucket");
        match (result, self.sources.remote_end()) {
            // Compaction before the topic was tiered may have removed the last batches of the segment.
            (Ok(records), Some(end)) if records.is_empty() => {
                self.extend_patch(Failure::Absent, |patch| log.extend_patch_with_gap(patch, end));
            }
            (Ok(records), _) => {
                self.extend_patch(Failure::Absent, |patch| _ = log.extend_patch(patch, &records))
            }
            (Err(error), _) => self.sources.on_failed(match error.kind {
                RemoteErrorKind::Missing => Failure::Absent,
                RemoteErrorKind::Corrupt => Failure::Unreadable,
                _ => Failure::Outage,
            }),
        }
    }

    /// Ends the recopy in progress and returns it. The next one may begin only after a backoff.
    fn end_recopy(&mut self, now: Now) -> Option<Recopying> {
        let backoff = ExponentialBackoff::new(RECOPY_BACKOFF, RECOPY_BACKOFF_MAX);
        self.next_recopy = now.mono + backoff.delay(self.recopy_count);
        self.recopy_count = self.recopy_count.saturating_add(1);
        self.recopying.take()
    }

    /// Returns the kind of batches that may replace `range`, or `None` if it must not be requested now.
    fn scope(&self, partition: &Partition, log: &Log, range: &KeptRange) -> Option<RepairScope> {
        if self.has_come_back(range) {
            return None;
        }

        // A batch with the right offset and leader epoch is the right batch, even if it is not committed.
        if log.knows_epochs_of(range) {
            return Some(RepairScope::Written);
        }

        // Otherwise only committed batches are certain to be the same on every validated replica.
        let is_committed = range.offsets.end <= partition.high_watermark() && partition.serves_consumers();
        if is_committed { Some(RepairScope::Committed) } else { None }
    }

    /// Returns `true` if the operator has ordered a skip of `range`, and no other way to its records is left:
    /// the remote segments are known and reachable, and a recopy has been tried if one may help.
    fn may_skip(&self, cx: &ShardContext, partition: &Partition, range: &KeptRange) -> bool {
        let leader_epoch = partition.leader_epoch();
        let knows_remote = partition.remote().is_none_or(|remote| remote.loaded_in == Some(leader_epoch));
        let awaits_recopy = self.needs_recopy && self.recopy_count == 0;
        is_skipped(cx, partition, range)
            && knows_remote
            && !self.sources.has_failure(Failure::Outage)
            && !awaits_recopy
    }

    /// Returns `true` if `patch`, which no source continues, is for a suspected hole that no copy can fill.
    /// There is no timeout, because a replica that has not responded may have the only copy.
    fn may_dismiss(&self, cx: &ShardContext, id: PartitionId, patch: &Patch, now: Monotonic) -> bool {
        let Some(suspicion) = patch.range().suspicion else { return false };
        let waited = now.since(self.progressed_at);
        let has_no_batch = patch.size() == 0;
        let is_nowhere = waited >= SUSPICION_TIME_MIN
            && self.sources.all_replicas_lack(cx, id)
            && !self.sources.has_failure(Failure::Outage);

        match suspicion {
            Suspicion::Gap => is_nowhere,
            // A dismissal raises the log start offset past the hole. If a source has provided some of its
            // batches, that source would then delete them too.
            Suspicion::LateStart => is_nowhere && has_no_batch,
        }
    }

    /// Sends the next request of this round. Returns `false` if the round is over. Each pass of the loop
    /// takes the current patch, and either puts it back, or is done with it for this round.
    fn fetch_next(
        &mut self,
        cx: &mut ShardContext,
        logs: &LogManager,
        partition: &Partition,
        now: Monotonic,
    ) -> bool {
        let LogState::Open(log) = partition.log_state() else { return false };
        loop {
            // Without a patch in progress, begin or resume that of the next range.
            let Some(mut patch) = self.current.take() else {
                let size: u64 = self.patches.iter().map(Patch::size).sum();
                if size >= ROUND_SIZE_MAX {
                    self.pending.clear();
                }
                let Some(range) = self.pending.pop() else { return false };

                // A later gap may have had the tombstones for the keys in this one, and is filled first.
                if log.awaits_later_gap(&range) {
                    continue;
                }

                self.sources = Sources::default();
                let resumed = self.suspended.extract_if(.., |patch| *patch.range() == range).next();
                self.current = Some(resumed.unwrap_or_else(|| log.new_patch(range)));
                continue;
            };

            let Some(offset) = patch.missing_from() else {
                self.on_patch_complete(cx, partition, log, patch);
                continue;
            };

            // The batches of a hole of unknown size may not fit one segment, so the hole is split first.
            if patch.needs_split() {
                self.patches.push(patch.into_split());
                continue;
            }

            // A large patch keeps its batches in a file, and cannot continue if that fails.
            if patch.needs_staging() && !stage(cx, logs, partition, &mut patch) {
                self.suspend(patch);
                continue;
            }

            if let Some(scope) = self.scope(partition, log, patch.range())
                && self.sources.request(cx, partition, offset.max(log.log_start_offset()), scope)
            {
                self.current = Some(patch);
                return true;
            }

            // No source is left for the patch's next offset. The range is dismissed, skipped, or left for a
            // later round.
            if self.may_dismiss(cx, partition.id(), &patch, now) {
                let offsets = &patch.range().offsets;
                tracing::warn!(
                    partition = partition.name(),
                    offsets = format!("{}..{}", offsets.start, offsets.end),
                    "no other copy has provided the missing offsets; serving the log without them"
                );
                self.patches.push(patch.into_dismissal());
                continue;
            }

            self.needs_recopy |= log.may_recopy_past_gap(&patch);
            if !self.may_skip(cx, partition, patch.range()) {
                self.suspend(patch);
                continue;
            }

            // The operator has ordered a skip, but it should lose as little as possible. A source whose own
            // copy is corrupt here may have the later offsets, so give up only those before them.
            if let Some(end) = self.sources.unreadable_end(offset) {
                patch.give_up_before(end);
                self.current = Some(patch);
                self.sources.on_advanced();
            } else {
                self.patches.push(patch);
            }
        }
    }

    /// Keeps an incomplete patch for the next round, if it is large.
    fn suspend(&mut self, patch: Patch) {
        if patch.is_worth_resuming() && self.suspended.len() < SUSPENDED_MAX {
            self.suspended.push(patch);
        }
    }

    /// Keeps a patch for the end of the round, unless it may bring back deleted records.
    fn on_patch_complete(&mut self, cx: &ShardContext, partition: &Partition, log: &Log, patch: Patch) {
        // A skip means that the operator accepts the risk of bringing back deleted records. A compacted log
        // still tries one recopy first, which has no such risk. In any other log, the source has most likely
        // skipped the range already.
        let awaits_recopy = self.recopy_count == 0 && log.shows_compaction_of(patch.range());
        let is_accepted = patch.is_skip() || (!awaits_recopy && is_skipped(cx, partition, patch.range()));
        if is_accepted || !log.may_undo_deletion(&patch) {
            return self.patches.push(patch);
        }

        // Another source may have compacted the range like this replica, which spares the recopy.
        self.needs_recopy = true;
        if self.sources.exclude_current() {
            self.current = Some(log.new_patch(patch.range().clone()));
        }
    }

    /// Reports the round's patches, and starts the job that applies them. A skip that is no longer ordered is
    /// dropped.
    fn apply_patches(&mut self, cx: &mut ShardContext, partition: &mut Partition, now: Now) {
        let name = partition.name();
        let approve = |patch| ApprovedPatch::check(patch, &name, &cx.config.node.skipped_corrupt_ranges);
        let approved: Vec<_> = self.patches.drain(..).filter_map(approve).collect();

        self.progressed_at = now.mono;
        for patch in approved.iter().map(ApprovedPatch::patch).filter(|patch| patch.replaces_range()) {
            let range = patch.range();
            self.patched.push(range.offsets.start);
            if patch.is_skip() {
                tracing::warn!(
                    partition = partition.name(),
                    offsets = format!("{}..{}", range.offsets.start, range.offsets.end),
                    "skipping a corrupt range, as ottla.skip.corrupt.ranges requests"
                );
            } else {
                report_repair(cx, partition, range);
            }
        }

        partition.begin_patching(cx, Replacement::Patches(approved), now);
    }
}

/// Returns `true` if this broker leads alone, and the replicas that could succeed it have fetched all that it
/// can provide.
fn has_ready_standby(cx: &ShardContext, partition: &Partition) -> bool {
    let Some(leader) = partition.replicas().and_then(|replicas| replicas.leading()) else { return false };
    let Some(registration) = cx.image.topics.partition(partition.id()) else { return false };
    let LogState::Open(log) = partition.log_state() else { return false };

    let end = log.replicable_end(partition.high_watermark());
    registration.isr.len() == 1 && registration.has_standby(|id| leader.has_fetched_up_to(id, end))
}

/// Moves the batches of `patch` to a file. Returns `false` if the patch must wait.
fn stage(cx: &ShardContext, logs: &LogManager, partition: &Partition, patch: &mut Patch) -> bool {
    let LogState::Open(log) = partition.log_state() else { return false };

    // The job writes the segment again, with the patch. That must not take the space of produced records.
    let needed = usize::try_from(patch.range().bytes.from + patch.size()).unwrap_or(usize::MAX);
    if !logs.has_space_for_copy(cx, partition.log_dir(), needed) {
        tracing::warn!(
            partition = partition.name(),
            needed,
            "repair is paused: the disk has too little free space"
        );
        return false;
    }

    let staged = log.stage_patch(patch);
    if let Err(error) = &staged {
        tracing::warn!(partition = partition.name(), %error, "failed to store the records of a repair; retrying");
    }
    staged.is_ok()
}

/// Returns the meaning of a replica's response, for the case that it does not advance the patch.
fn failure_of(data: &PartitionData) -> Failure {
    let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());

    // Records that do not advance the patch are other batches than the lost ones. A replica with a hole at
    // the offset returns the end of that hole in `last_stable_offset`.
    if has_records || ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
        Failure::Lacking
    } else if !UNREADABLE.contains(&ErrorCode(data.error_code)) {
        Failure::Absent
    } else if data.last_stable_offset > 0 {
        Failure::Hole(Offset(data.last_stable_offset))
    } else {
        Failure::Unreadable
    }
}

/// Logs and counts the repair of a range.
fn report_repair(cx: &mut ShardContext, partition: &Partition, range: &KeptRange) {
    let event = LogEvent::RepairedLog(partition.failed_read(Some(range.offsets.start), &range.bytes.reason));
    tracing::warn!(
        event = event.as_field(),
        partition = partition.name(),
        offsets = format!("{}..{}", range.offsets.start, range.offsets.end),
        "repairing a corrupt range; no record is lost"
    );
    cx.metrics.repaired_ranges += 1;
}

/// Returns `true` if `ottla.skip.corrupt.ranges` names the range.
fn is_skipped(cx: &ShardContext, partition: &Partition, range: &KeptRange) -> bool {
    is_skip_ordered(range, &partition.name(), &cx.config.node.skipped_corrupt_ranges)
}
