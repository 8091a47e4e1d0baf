//! A leader's retention of remote segments, and its deletion of those that no replica needs.
//!
//! ```text
//!  raise the log start offset ─► flush ─► mark it in the store ─► DELETE_SEGMENT_STARTED is committed
//!                                                               ─► delete ─► DELETE_SEGMENT_FINISHED
//! ```
//! Source: Kafka `RemoteLogManager.RLMExpirationTask`; KIP-950.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, Uuid};
use ottla_storage::proof::DeletedPrefix;
use ottla_storage::remote::proof::AnnouncedDeletion;
use ottla_storage::remote::record::{SegmentEvent, SegmentState};
use ottla_storage::remote::{MarkedStart, RemoteError, RemoteSegment};

use super::slots::JobKind;
use super::sweep::on_swept;
use super::{Backoff, LeaderTask, RETRY_BACKOFF, RemoteLogManager, SETUP_INTERVAL, start_write};
use crate::metrics::TopicCounters;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::{Cleanup, Found, Write};
use crate::shard::log_manager::ManagedLog;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;

/// Maximum number of segments that one job deletes.
pub(super) const DELETE_BATCH_MAX: usize = 100;

#[derive(Default)]
pub(super) struct ExpirationTask {
    /// The log start offset that this task has recorded in the store.
    pub marked_start: Option<Offset>,
    backoff: Backoff,
    /// The segments that are deleted because tiered storage is disabled, with the states that they had before
    /// the controller last confirmed the leader epoch.
    pub discarded: BTreeMap<Uuid, SegmentState>,
}

impl RemoteLogManager {
    /// Advances the expiration. Returns the time at which it must run again.
    pub(super) fn run_expiration(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        task: &mut LeaderTask,
        now: Now,
    ) -> Monotonic {
        let id = task.partition.id;
        let (Some(owner), Some(partition)) = (self.owner(cx, now), replicas.partition_mut(id)) else {
            return now.mono + SETUP_INTERVAL;
        };

        // Raise the log start offset first, because objects are deleted only below it.
        let start = self.next_log_start(cx, partition, task, now);
        let high_watermark = partition.high_watermark();
        let deleted = start.and_then(|start| {
            DeletedPrefix::by_order(partition.role(), start.min(high_watermark), high_watermark)
        });
        let Some(log) = partition.log_if_open() else { return Monotonic::NEVER };
        if let Some(deleted) = deleted
            && deleted.end() > log.log_start_offset()
        {
            let start = deleted.end();
            log.delete_prefix(deleted);
            tracing::info!(partition = partition.name(), log_start_offset = %start, "remote segments expired");
            replicas.mark_changed(id);
            return now.mono + RETRY_BACKOFF;
        }

        // Wait for the flush of the log start offset, for the end of any backoff, and for a free slot.
        let start = log.log_start_offset();
        let state = &task.expiration;
        if !log.is_log_start_known() {
            return now.mono + RETRY_BACKOFF;
        }
        if state.backoff.until > now.mono {
            return state.backoff.until;
        }
        if self.cleaning.contains(&id) || !self.may_start(cx, JobKind::Cleanup, id, now) {
            return Monotonic::NEVER;
        }

        // Choose the next job. A broker whose claim is new only lists the objects. Otherwise the log start
        // offset is recorded in the store, then obsolete segments are deleted, and then the sweep continues.
        let is_held_back = self.deletes_from() > now.mono;
        let step = if is_held_back {
            task.sweep.listing.is_none().then_some(Cleanup::List)
        } else if task.is_tiered && start > state.marked_start.unwrap_or(Offset::ZERO) {
            Some(Cleanup::MarkLogStart((task.leader_epoch, start), state.marked_start))
        } else {
            let replaced = partition.replaced_remote_segments();
            let obsolete = self.obsolete_segments(partition, task, start, &replaced);
            let is_needed = |segment: &Arc<RemoteSegment>| {
                segment.end_offset > start
                    && !replaced.contains(&segment.id)
                    && self.segments.state(id, segment.id) == Some(SegmentState::CopyFinished)
            };
            debug_assert!(
                !task.is_tiered || !obsolete.iter().any(is_needed) || has_bug(Bug::ExpireBeyondLogStart),
                "a finished segment is deleted only below the log start offset, or after it was replaced"
            );

            self.begin_deletion(id, obsolete)
                .map(Cleanup::Delete)
                .or_else(|| self.sweep(cx, partition, task, now))
        };

        if let Some(step) = step {
            self.cleaning.insert(id);
            self.slots(JobKind::Cleanup).in_flight += 1;
            start_write(cx, owner, Write::Cleanup(task.partition.clone(), step));
        }

        if is_held_back { self.deletes_from() } else { task.sweep.deadline().max(now.mono + RETRY_BACKOFF) }
    }

    /// Returns the offset to which the log start offset may be raised, or `None` if there is no reason to.
    fn next_log_start(
        &self,
        cx: &ShardContext,
        partition: &mut Partition,
        task: &LeaderTask,
        now: Now,
    ) -> Option<Offset> {
        let id = task.partition.id;

        // Retention sees only finished copies. It would pass over a segment that must be rescued, whatever
        // the age of its records, if a later segment has expired.
        let log = partition.log_if_open()?;
        let remote_offsets = log.log_start_offset()..log.local_log_start_offset();
        let has_hidden_segment = self.segments.of(id).any(|(segment, state)| {
            let has_remote_offsets =
                segment.start_offset.max(remote_offsets.start) < segment.end_offset.min(remote_offsets.end);
            state == SegmentState::DeleteStarted && has_remote_offsets
        });
        let retained = if has_hidden_segment || partition.is_cleanup_held(now.mono) {
            None
        } else {
            retained_start(partition, cx.identity.clock.check(now))
        };

        // The offsets before the first known segment have probably expired under an earlier leader. But
        // segments are also unknown if their records were lost, so a listing of the store must confirm their
        // deletion. In all of the following, `None` is the lowest value, and confirms nothing.
        let mut listing = task.sweep.listing;
        if self.segment_to_rescue(partition, task).is_some() {
            listing = None;
        }
        let unlisted_end =
            if self.consumer.is_incomplete() { None } else { listing.map(|listing| listing.first_unknown) };

        // That the store has no earlier segment is not enough if there are other replicas. This one may have
        // lost segments that were never copied, and the others would then delete theirs. So a record must
        // have deleted them.
        let has_followers =
            cx.image.topics.partition(id).is_some_and(|registration| registration.replicas.len() > 1);
        let deleted_end = if has_followers { self.segments.deleted_end(id) } else { Offset(i64::MAX) };
        let confirmed = listing.map(|listing| listing.start.offset).max(unlisted_end.min(Some(deleted_end)));
        let available = available_start(partition).min(confirmed);

        retained.max(available).max(marked_start(partition, task))
    }

    /// Returns the oldest segments that no replica needs. Only finished copies count as needed (KAFKA-17062).
    ///
    /// `start` is the log start offset, and `replaced` has the corrupt segments that were copied again.
    fn obsolete_segments(
        &mut self,
        partition: &mut Partition,
        task: &LeaderTask,
        start: Offset,
        replaced: &[Uuid],
    ) -> Vec<Arc<RemoteSegment>> {
        let id = task.partition.id;

        // After tiered storage is disabled, each step of a deletion needs the controller to confirm the
        // leader epoch. Request that for the segments whose present state it has not confirmed.
        let is_disabled = !task.is_tiered && partition.topic_config().topic.remote_log_delete_on_disable;
        let is_discarded =
            |segment: &RemoteSegment, state| task.expiration.discarded.get(&segment.id) == Some(&state);
        if is_disabled && self.segments.of(id).any(|(segment, state)| !is_discarded(segment, state)) {
            self.discards.waiting.insert(id);
        }

        let is_rescue_over = task.is_tiered
            && task.sweep.listing.is_some()
            && self.segment_to_rescue(partition, task).is_none();
        let local_start = partition.log_if_open().map_or(Offset::ZERO, |log| log.local_log_start_offset());
        let remote = partition.remote_log();
        let log = partition.log_if_open().map(|log| (log.leader_epochs().to_vec(), log.log_end_offset()));

        // After a restore or an unclean election, the log may have other records at the same offsets.
        let is_shared = |segment: &RemoteSegment| {
            let shared = log.as_ref().and_then(|(epochs, end)| segment.shared_offsets(epochs, *end));
            shared.is_some_and(|shared| shared.end == segment.end_offset)
        };

        let is_obsolete = |(segment, state): &(&Arc<RemoteSegment>, SegmentState)| {
            if (is_disabled && is_discarded(segment, *state))
                || segment.end_offset <= start
                || replaced.contains(&segment.id)
                || (has_bug(Bug::ExpireBeyondLogStart)
                    && start > Offset::ZERO
                    && segment.start_offset <= start)
            {
                return true;
            }

            let is_redundant = || {
                let copied_end =
                    remote.as_ref().map(|remote| remote.copied_end(segment.start_offset.max(start)));
                copied_end >= Some(segment.end_offset)
            };
            match state {
                SegmentState::CopyFinished => false,
                // Replicas may have relied on a segment that is being deleted. It stays until finished copies
                // cover it, or until it needs no rescue.
                SegmentState::DeleteStarted => {
                    is_redundant()
                        || (is_rescue_over && segment.end_offset <= local_start)
                        || task.copy.is_rescued(segment.id)
                        || has_bug(Bug::DeleteReenabledSegments)
                }
                // A leader may still finish a started copy. It stays until finished copies have its records.
                _ => is_redundant() && is_shared(segment),
            }
        };

        let segments = self.segments.of(id).filter(|(segment, _)| !task.copy.is_copying(segment.id));
        let mut obsolete: Vec<_> = segments.filter(is_obsolete).map(|(segment, _)| segment).collect();

        // Delete the oldest segments first, so that an interrupted deletion leaves no gap.
        obsolete.sort_by_key(|segment| segment.start_offset);
        obsolete.into_iter().take(DELETE_BATCH_MAX).cloned().collect()
    }

    /// Returns a segment whose deletion has begun, although the log needs it: it has the records just before
    /// the first readable offset, and those are above the log start offset. That happens if the announcement
    /// commits after tiered storage is enabled again. Its objects then still exist.
    pub(super) fn segment_to_rescue(
        &self,
        partition: &mut Partition,
        task: &LeaderTask,
    ) -> Option<Arc<RemoteSegment>> {
        // Only a listing shows whether an earlier leader has raised the log start offset past the segment.
        if task.sweep.listing.is_none() || has_bug(Bug::DeleteReenabledSegments) {
            return None;
        }

        let remote = partition.remote_log()?;
        let marked = marked_start(partition, task);
        let log = partition.log_if_open()?;
        let readable_from = remote.contiguous_start(log.local_log_start_offset());
        if Some(readable_from) <= marked.max(Some(log.log_start_offset())) {
            return None;
        }

        let (segment, _) = self.segments.of(task.partition.id).find(|(segment, state)| {
            *state == SegmentState::DeleteStarted
                && segment.start_offset < readable_from
                && readable_from <= segment.end_offset
                && !task.copy.is_rescued(segment.id)
        })?;
        Some(Arc::clone(segment))
    }

    /// Announces the deletion of segments. Returns those whose objects can be deleted now, if there are any.
    pub(super) fn begin_deletion(
        &mut self,
        id: PartitionId,
        segments: Vec<Arc<RemoteSegment>>,
    ) -> Option<Vec<AnnouncedDeletion>> {
        let mut announced = Vec::new();
        for segment in segments {
            match AnnouncedDeletion::check(&segment, self.segments.state(id, segment.id)) {
                None => self.writer.write(SegmentEvent::new(&segment, SegmentState::DeleteStarted)),
                Some(deletion) if self.writer.pending_state(segment.id).is_none() => announced.push(deletion),
                // The objects are already deleted, and that record is not read back yet.
                Some(_) => {}
            }
        }
        (!announced.is_empty()).then_some(announced)
    }

    /// Handles the result of a cleanup job.
    pub(super) fn on_cleaned(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        step: &Cleanup,
        result: Result<Found, RemoteError>,
        now: Now,
    ) {
        self.cleaning.remove(&id);
        self.wake(id);

        // Record the end of each deletion, even if the task has ended meanwhile.
        if let Cleanup::Delete(segments) | Cleanup::Purge(segments, _) = step {
            let mut counts = TopicCounters::default();
            for segment in segments.iter().map(AnnouncedDeletion::segment) {
                counts.remote.delete.count(segment.size.into(), result.is_ok());
                if result.is_ok() {
                    self.writer.write(SegmentEvent::new(segment, SegmentState::DeleteFinished));
                }
            }
            cx.count_traffic(id.topic_id, &counts);
        }

        if let Err(error) = &result {
            self.on_write_failed("delete objects", error, now);
        }

        // A purge belongs to no task, and uses no slot.
        if let Cleanup::Purge(..) = step {
            return self.on_purged(id, result.is_ok(), now);
        }

        self.slots(JobKind::Cleanup).in_flight -= 1;
        let Some(mut task) = self.tasks.remove(&id) else { return };
        match result {
            Ok(found) => {
                task.expiration.backoff = Backoff::default();
                match step {
                    Cleanup::MarkLogStart((_, offset), _) => task.expiration.marked_start = Some(*offset),
                    Cleanup::List => self.on_listed(cx, &mut task, found, now),
                    Cleanup::Sweep(..) => on_swept(&mut task, &found.listed),
                    Cleanup::Delete(_) | Cleanup::Purge(..) => {}
                }
            }
            Err(_) => {
                if let Cleanup::Sweep(..) = step {
                    task.sweep.restart();
                }
                task.expiration.backoff.fail(cx, now);
            }
        }
        self.tasks.insert(id, task);
    }
}

/// Returns the log start offset that an earlier leader has recorded in the store. This replica may have
/// missed it.
fn marked_start(partition: &mut Partition, task: &LeaderTask) -> Option<Offset> {
    let is_earlier = |start: &MarkedStart| start.epoch.is_some_and(|epoch| epoch <= task.leader_epoch);
    let marked = task.sweep.listing.map(|listing| listing.start).filter(is_earlier)?;
    partition.log_if_open().map(|log| marked.applied_to(log.leader_epochs()))
}

/// Extends the log's leader epochs down to its start. A lost checkpoint is rebuilt from the local batches
/// only.
pub(super) fn complete_epochs(partition: &mut Partition) {
    // Each iteration prepends the epochs of one segment.
    loop {
        let Some(log) = partition.log_if_open() else { return };
        let first =
            |log: &ottla_storage::log::Log| log.leader_epochs().first().map(|first| first.start_offset);
        let known_from = first(log).unwrap_or(log.local_log_start_offset());
        if known_from <= log.log_start_offset() {
            return;
        }

        // Take the segment that has the record before the first known epoch. Of several, the one with the
        // latest epoch counts.
        let finished = partition.remote().into_iter().flat_map(|remote| remote.finished());
        let before =
            finished.filter(|segment| segment.start_offset < known_from && known_from <= segment.end_offset);
        let Some(segment) = before.max_by_key(|segment| segment.last_epoch()).cloned() else { return };

        let Some(log) = partition.log_if_open() else { return };
        if !log.prepend_epochs(&segment) || first(log) >= Some(known_from) {
            return;
        }
    }
}

/// Returns the first offset that the total retention keeps, if any remote segment has expired. Each offset
/// counts once.
fn retained_start(partition: &mut Partition, now: CheckedTime) -> Option<Offset> {
    let remote = partition.remote_log()?;
    if !partition.is_high_watermark_current() {
        return None;
    }
    let copied_end = partition.copied_end();
    let log = partition.log_if_open().filter(|log| log.config().cleanup_policy.delete)?;
    let config = log.config();
    let start = log.log_start_offset();

    // The total size is that of the remote segments, and of the local records that are not copied yet.
    let live = || {
        remote.ranges().iter().filter(|range| range.offsets.end > start && range.offsets.start < copied_end)
    };
    let size =
        live().map(|range| range.size()).sum::<u64>() + log.size_between(copied_end, log.log_end_offset()).0;
    let mut excess = config.retention_bytes.map_or(0, |limit| size.saturating_sub(limit));
    let oldest = config.retention_ms.zip(now.trusted()).map(|(ms, now)| now.0.saturating_sub(ms));

    // The oldest segments expire while the log exceeds its size by a whole segment, or while they are too
    // old.
    let expired = live().take_while(|range| {
        let is_expired = excess >= range.size().max(1)
            || oldest.is_some_and(|oldest| range.segment.max_timestamp.0 < oldest);
        excess = excess.saturating_sub(range.size());
        is_expired
    });
    expired.last().map(|range| range.offsets.end)
}

/// Returns the first offset that the local log or a known segment has. It exceeds the log start offset if the
/// previous leader expired segments before this replica had learned of it.
fn available_start(partition: &mut Partition) -> Option<Offset> {
    let log = partition.log_if_open()?;
    let start = log.log_start_offset();
    let local_start = log.local_log_start_offset();
    let live = partition.remote()?.finished().iter().filter(|segment| segment.end_offset > start);
    live.map(|segment| segment.start_offset).chain([local_start]).min()
}
