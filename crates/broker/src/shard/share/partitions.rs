//! The lifecycle of this shard's share partitions, from a member's first fetch to the end of the last
//! member's session. A share partition also stays loaded while it has dead letters to write, or records that
//! back off.
//!
//! ```text
//!   first fetch ──► loading ──► starting: start offset is written ──► active ──► idle: removed
//!                      └── failed: the error is returned once, then the state is reloaded
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_coordinator::share_partition::{DeadLetterRange, SharePartition, Write, WriteOutcome, WriteToken};
use ottla_coordinator::share_state::{PartitionState, ShareStateResponse};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::config::OffsetReset;
use super::summaries::Summarizer;
use super::{SharePartitionManager, persister};
use crate::request::{RequestId, ShardId};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::outbound::OutboundRequestKind;
use crate::shard::rpc::share::{Acknowledge, Member, ShareError, SharePartitionId, share_error};

pub(super) enum EntryState {
    /// The state is being read from the share coordinator.
    Loading,
    /// The state is loaded, and the start offset is being looked up by timestamp.
    FindingStart(PartitionState),
    /// The start offset is being written.
    Starting(Box<SharePartition>),
    Active(Box<SharePartition>),
    /// The share partition is unusable. The next fetch gets this error, and the one after it loads the state
    /// again.
    Failed(ShareError),
}

/// A share partition on this shard, in any stage of its lifecycle.
pub(super) struct Entry {
    /// The number of this load of the share partition. Results for an earlier one do not match, and are
    /// ignored.
    pub generation: u64,
    pub state: EntryState,
    /// The members that fetch from this share partition.
    pub members: BTreeSet<Arc<str>>,
    /// For each member, the last fetch that acquired nothing.
    watchers: BTreeMap<Arc<str>, (ShardId, DelayedOperationId)>,
    /// The high watermark when a fetch last acquired nothing.
    seen: Offset,
    /// The state writes in flight, each with the acknowledgement that waits for it.
    writes: BTreeMap<WriteToken, Option<RequestId>>,
    /// `true` while the dead-letter writer has this share partition queued, in flight or in backoff.
    has_dead_letters: bool,
    /// The reason why the last attempts to write the dead letters have failed.
    pub dead_letter_failure: Option<String>,
    pub summarizer: Summarizer,
    /// During a reload, the share partition that it replaces. The new one inherits its backoffs.
    previous: Option<Box<SharePartition>>,
}

/// Keyed by partition and group.
pub(super) type Entries = BTreeMap<(PartitionId, Arc<str>), Entry>;

/// The share partitions of one shard.
pub(crate) struct SharePartitions {
    pub(super) entries: Entries,
    generation_count: u64,
    /// No acquisition lock or backoff ends before this time.
    pub deadline: Monotonic,
}

impl Default for SharePartitions {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), generation_count: 0, deadline: Monotonic::NEVER }
    }
}

impl SharePartitions {
    pub(super) fn entry(&mut self, key: &SharePartitionId) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(&(key.id, Arc::clone(&key.group)))?;
        (entry.generation == key.generation).then_some(entry)
    }

    /// Returns the state machine of a share partition, if it is active.
    pub(super) fn active(&mut self, key: &SharePartitionId) -> Option<&mut SharePartition> {
        match &mut self.entry(key)?.state {
            EntryState::Active(active) => Some(active),
            _ => None,
        }
    }

    /// Returns the ids of a partition's share partitions.
    fn keys_of(&self, id: PartitionId) -> Vec<SharePartitionId> {
        let from = (id, Arc::from(""));
        let entries = self.entries.range(from..).take_while(|((partition, _), _)| *partition == id);
        entries
            .map(|((id, group), entry)| SharePartitionId {
                id: *id,
                group: Arc::clone(group),
                generation: entry.generation,
            })
            .collect()
    }

    fn keys(&self) -> Vec<SharePartitionId> {
        let entries = self.entries.iter();
        entries
            .map(|((id, group), entry)| SharePartitionId {
                id: *id,
                group: Arc::clone(group),
                generation: entry.generation,
            })
            .collect()
    }
}

impl Entry {
    fn has_backoffs(&self) -> bool {
        matches!(&self.state, EntryState::Active(active) if active.record_counts().backing_off > 0)
    }

    /// Registers a fetch that acquired nothing, to be notified when records may be available.
    pub fn watch(
        &mut self,
        member: &Arc<str>,
        watcher: (ShardId, DelayedOperationId),
        high_watermark: Offset,
    ) {
        self.watchers.insert(Arc::clone(member), watcher);
        self.seen = high_watermark;
    }
}

/// Adds a member to a share partition of this shard, and starts loading it if necessary.
pub(super) fn open(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    id: PartitionId,
    member: &Member,
) {
    let Member { group, id: member } = member;

    let entry = share.share_partitions.entries.get(&(id, Arc::clone(group)));
    // A share partition without members may have been kept only for its dead letters or backoffs. Its state
    // may be stale, because the offsets of a group without members can be reset, so it is loaded again. The
    // exception is a write of dead letters in flight: a reload would duplicate those, and the state write
    // that follows them detects a reset.
    let is_usable = entry.is_some_and(|entry| {
        let key = || SharePartitionId { id, group: Arc::clone(group), generation: entry.generation };
        let is_kept = (entry.has_dead_letters || entry.has_backoffs())
            && entry.members.is_empty()
            && entry.writes.is_empty();
        !is_kept || share.dead_letters.is_writing(&key())
    });
    if !is_usable {
        load(share, cx, replicas, id, group);
    }

    let is_leader = replicas.partition(id).is_some_and(|partition| partition.is_leader());
    if is_leader && let Some(entry) = share.share_partitions.entries.get_mut(&(id, Arc::clone(group))) {
        entry.members.insert(Arc::clone(member));
    }
}

/// Loads a share partition that is not in use, so that its dead letters are written.
pub(super) fn recover(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    id: PartitionId,
    group: &Arc<str>,
) {
    let entry = share.share_partitions.entries.get(&(id, Arc::clone(group)));
    if entry.is_none_or(|entry| matches!(entry.state, EntryState::Failed(_))) {
        load(share, cx, replicas, id, group);
    }
}

/// Starts loading a share partition if this broker leads it. This replaces an existing entry.
fn load(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    id: PartitionId,
    group: &Arc<str>,
) {
    let Some(partition) = replicas.partition(id).filter(|partition| partition.is_leader()) else { return };

    let partitions = &mut share.share_partitions;
    partitions.generation_count += 1;
    let generation = partitions.generation_count;
    let previous = match partitions.entries.remove(&(id, Arc::clone(group))).map(|entry| entry.state) {
        Some(EntryState::Active(active)) => Some(active),
        _ => None,
    };

    let entry = Entry {
        previous,
        generation,
        state: EntryState::Loading,
        members: BTreeSet::new(),
        watchers: BTreeMap::new(),
        seen: Offset::UNKNOWN,
        writes: BTreeMap::new(),
        has_dead_letters: false,
        dead_letter_failure: None,
        summarizer: Summarizer::default(),
    };
    partitions.entries.insert((id, Arc::clone(group)), entry);

    let key = SharePartitionId { id, group: Arc::clone(group), generation };
    persister::load(share, cx, &key, partition.leader_epoch());
}

/// Resumes the dead letters of a share partition after its load has ended, or else removes it if it is idle.
pub(super) fn finish_load(
    share: &mut SharePartitionManager,
    cx: &ShardContext,
    key: &SharePartitionId,
    now: Now,
) {
    queue_dead_letters(share, key);
    recover_if_failed(share, cx, key, now);
    forget_idle(share, key);
}

/// Schedules another load of a failed share partition whose state may contain unwritten dead letters.
fn recover_if_failed(share: &mut SharePartitionManager, cx: &ShardContext, key: &SharePartitionId, now: Now) {
    let has_failed =
        share.share_partitions.entry(key).is_some_and(|entry| matches!(entry.state, EntryState::Failed(_)));
    if has_failed {
        share.recovery.retry(cx, &key.group, key.id, now);
    }
}

/// Passes a share partition to the dead-letter writer if it has records for it.
fn queue_dead_letters(share: &mut SharePartitionManager, key: &SharePartitionId) {
    if let Some(Entry { state: EntryState::Active(active), has_dead_letters, .. }) =
        share.share_partitions.entry(key)
        && !*has_dead_letters
        && active.dead_letters().next().is_some()
    {
        *has_dead_letters = true;
        share.dead_letters.enqueue(key.clone(), super::dead_letters::Failures::default());
    }
}

/// Archives records whose dead letters are committed, and queues the remaining ones.
pub(super) fn archive_dead_letters(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &SharePartitionId,
    ranges: &[DeadLetterRange],
) {
    let Some(Entry { state: EntryState::Active(active), has_dead_letters, dead_letter_failure, .. }) =
        share.share_partitions.entry(key)
    else {
        return;
    };
    *has_dead_letters = false;
    *dead_letter_failure = None;

    if let Some(write) = active.archive_dead_letters(ranges) {
        persist(share, cx, key, write, None);
    }
    queue_dead_letters(share, key);
}

/// Handles the state that the share coordinator has returned. Source: Kafka `SharePartition.maybeInitialize`.
pub(super) fn loaded(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    key: &SharePartitionId,
    response: ShareStateResponse,
    now: Now,
) {
    let state = match response {
        ShareStateResponse::State(state) => state,
        ShareStateResponse::Rejected(error, text) => return fail(share, cx, key, &to_client(error, text)),
        _ => return fail(share, cx, key, &share_error(ErrorCode::UNKNOWN_SERVER_ERROR)),
    };

    // A group that has used the partition continues at its stored start offset.
    if state.start_offset != Offset::UNKNOWN {
        let start_offset = state.start_offset;
        return start(share, cx, replicas, key, &state, start_offset);
    }

    // Otherwise `share.auto.offset.reset` decides.
    let Some(partition) = replicas.partition_mut(key.id) else {
        return fail(share, cx, key, &share_error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    };
    // Open the log first. Until then, its offsets are those of old checkpoints.
    let log_start = match partition.get_or_open_log(cx, now) {
        Ok(log) => log.log_start_offset(),
        Err(error) => return fail(share, cx, key, &share_error(error)),
    };
    let high_watermark = partition.high_watermark();
    let topic = partition.topic().to_string();
    let duration = match cx.share_offset_reset(&key.group) {
        OffsetReset::Latest => return start(share, cx, replicas, key, &state, high_watermark),
        OffsetReset::Earliest => return start(share, cx, replicas, key, &state, log_start),
        OffsetReset::ByDuration(duration) => duration,
    };

    // A duration needs a trusted clock: by one that is ahead, the group would skip records forever. Until the
    // clock has been compared with those of other nodes, the client gets an error after which it retries. If
    // the clock is not trusted then, the group starts at the beginning.
    if cx.identity.clock.awaits_comparison() {
        return fail(share, cx, key, &share_error(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    }
    let Some(wall) = cx.identity.clock.check(now).trusted() else {
        return start(share, cx, replicas, key, &state, log_start);
    };

    // Look up the first offset that is not older than the duration.
    if let Some(entry) = share.share_partitions.entry(key) {
        entry.state = EntryState::FindingStart(state);
    }
    let age_ms = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let partition = ListOffsetsPartition {
        partition_index: key.id.partition,
        current_leader_epoch: LeaderEpoch::UNKNOWN.0,
        timestamp: wall.0.saturating_sub(age_ms).max(0),
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic { name: topic, partitions: vec![partition] }],
        ..ListOffsetsRequest::default()
    };
    cx.rpc.send_internal(&request, OutboundRequestKind::ShareStart(key.clone()));
}

/// Handles the result of the start offset lookup by timestamp. If no record is that recent, the group starts
/// at the high watermark.
pub(super) fn start_found(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    key: &SharePartitionId,
    response: Option<&ListOffsetsResponse>,
) {
    let found = response.and_then(|response| response.topics.first()?.partitions.first());
    let Some(found) = found.filter(|found| found.error_code == 0) else {
        return fail(share, cx, key, &share_error(ErrorCode::UNKNOWN_SERVER_ERROR));
    };

    let latest = replicas.partition(key.id).map_or(Offset::ZERO, |partition| partition.high_watermark());
    let start_offset = if found.offset < 0 { latest } else { Offset(found.offset) };
    let entry = share.share_partitions.entry(key);
    if let Some(EntryState::FindingStart(state)) = entry.map(|entry| &entry.state) {
        let state = state.clone();
        start(share, cx, replicas, key, &state, start_offset);
    }
}

/// Creates the state machine of a loaded share partition, which begins at `start_offset`.
fn start(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    key: &SharePartitionId,
    state: &PartitionState,
    start_offset: Offset,
) {
    let limits = cx.share_limits(&key.group);
    let Some(partition) = replicas.partition(key.id).filter(|partition| partition.is_leader()) else {
        return fail(share, cx, key, &share_error(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    };

    let leader_epoch = partition.leader_epoch();
    let mut active = match SharePartition::new(state, start_offset, leader_epoch, limits) {
        Ok(active) => Box::new(active),
        Err(error) => {
            let partition = partition.name();
            let group = &*key.group;
            tracing::error!(partition, group, %error, "failed to load share partition");
            return fail(share, cx, key, &share_error(ErrorCode::UNKNOWN_SERVER_ERROR));
        }
    };

    // A new start offset is written before any record is delivered, so that the next leader does not choose
    // another one.
    let is_new = state.start_offset == Offset::UNKNOWN;
    let write = if is_new { Some(active.write_start()) } else { None };

    let Some(entry) = share.share_partitions.entry(key) else { return };
    if let Some(previous) = entry.previous.take() {
        active.inherit_backoffs(&previous);
    }
    let deadline = active.poll_deadline();
    entry.state = if is_new { EntryState::Starting(active) } else { EntryState::Active(active) };
    share.share_partitions.deadline = share.share_partitions.deadline.min(deadline);

    match write {
        Some(write) => persist(share, cx, key, write, None),
        None => notify(share, cx, key),
    }
}

/// Writes a state change. `waiter` gets its response when the write has ended.
pub(super) fn persist(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &SharePartitionId,
    write: Write,
    waiter: Option<RequestId>,
) {
    if let Some(entry) = share.share_partitions.entry(key) {
        entry.writes.insert(write.token, waiter);
        count_events(share, cx, key);
        persister::write(share, cx, key, write);
    }
}

/// Adds the events of a share partition to the metrics.
fn count_events(share: &mut SharePartitionManager, cx: &mut ShardContext, key: &SharePartitionId) {
    let Some(events) = share.share_partitions.active(key).map(SharePartition::take_events) else { return };
    cx.metrics.backed_off_records += events.backed_off;
    cx.metrics.expired_records += events.expired;
    count_dropped(share, cx, key, events.dropped);
}

/// Counts records that have ended without success, and without a dead letter.
pub(super) fn count_dropped(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &SharePartitionId,
    count: u64,
) {
    if count > 0 {
        cx.metrics.dropped_records += count;
        share.dropped.add(&key.group, key.id.topic_id, count);
    }
}

/// Handles the share coordinator's response to a write.
pub(super) fn written(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &SharePartitionId,
    token: WriteToken,
    response: ShareStateResponse,
    now: Now,
) {
    let error = match response {
        ShareStateResponse::Rejected(error, text) => Some((error, to_client(error, text))),
        _ => None,
    };

    let Some(entry) = share.share_partitions.entry(key) else { return };
    let waiter = entry.writes.remove(&token).flatten();

    // Pass the outcome to the share partition. `Loading` is only a placeholder while its state is moved.
    let mut may_have_records = false;
    let mut deadline = Monotonic::NEVER;
    entry.state = match std::mem::replace(&mut entry.state, EntryState::Loading) {
        EntryState::Starting(active) => {
            may_have_records = true;
            match &error {
                None => EntryState::Active(active),
                Some((_, failure)) => EntryState::Failed(failure.clone()),
            }
        }
        EntryState::Active(mut active) => {
            let outcome = if error.is_none() { WriteOutcome::Written } else { WriteOutcome::Failed };
            may_have_records = active.written(token, outcome, now.mono);
            deadline = active.poll_deadline();
            EntryState::Active(active)
        }
        state => state,
    };
    share.share_partitions.deadline = share.share_partitions.deadline.min(deadline);
    count_events(share, cx, key);

    if let Some(reply_to) = waiter {
        let error = error.as_ref().map(|(_, failure)| failure.clone());
        cx.rpc.reply(reply_to, SubResponse::ShareAcknowledge { partition: key.id, error });
    }

    match error {
        // Another broker leads the partition, or the group's offsets were reset or deleted: the local state
        // is stale.
        Some((
            ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::FENCED_STATE_EPOCH
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::INVALID_REQUEST,
            failure,
        )) => fail(share, cx, key, &failure),
        _ if may_have_records => notify(share, cx, key),
        _ => {}
    }

    queue_dead_letters(share, key);
    recover_if_failed(share, cx, key, now);
    forget_idle(share, key);
}

/// Applies a member's acknowledgements to a share partition of this shard.
pub(super) fn acknowledge(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    reply_to: RequestId,
    request: Acknowledge,
    now: Now,
) {
    let Acknowledge { member: Member { group, id: member }, partition: id, acknowledgements } = request;

    let entry = share.share_partitions.entries.get_mut(&(id, Arc::clone(&group)));
    let (generation, result) = match entry {
        Some(Entry { generation, state: EntryState::Active(active), .. }) => {
            let result = active.acknowledge(&member, &acknowledgements, now.mono);
            let deadline = active.poll_deadline();
            share.share_partitions.deadline = share.share_partitions.deadline.min(deadline);
            (*generation, result.map_err(|rejection| (rejection.code(), rejection.text().to_owned())))
        }
        // The broker has restarted or the last session has ended, so no records are acquired.
        _ => (0, Err(share_error(SharePartitionManager::inactive_partition_error(cx, replicas, id)))),
    };

    let key = SharePartitionId { id, group: Arc::clone(&group), generation };

    // A change of the state is confirmed once it is written. Anything else gets its response at once.
    match result {
        Ok(Some(write)) => persist(share, cx, &key, write, Some(reply_to)),
        result => {
            cx.rpc.reply(reply_to, SubResponse::ShareAcknowledge { partition: id, error: result.err() })
        }
    }
}

/// Releases the records of a member whose session has ended.
pub(super) fn end_session(share: &mut SharePartitionManager, cx: &mut ShardContext, member: &Member) {
    for key in share.share_partitions.keys() {
        if key.group != member.group {
            continue;
        }
        let Some(entry) = share.share_partitions.entry(&key) else { continue };
        if !entry.members.remove(&member.id) {
            continue;
        }

        entry.watchers.remove(&member.id);
        if let EntryState::Active(active) = &mut entry.state
            && let Some(write) = active.release(&member.id)
        {
            persist(share, cx, &key, write, None);
        }
        forget_idle(share, &key);
    }
}

/// Removes a share partition that has no members, no writes in flight, no backoffs and no dead letters. One
/// that is loading stays too, because its state may turn out to have dead letters.
fn forget_idle(share: &mut SharePartitionManager, key: &SharePartitionId) {
    let is_idle = |entry: &mut Entry| {
        let is_busy = entry.has_dead_letters || matches!(entry.state, EntryState::Loading);
        entry.members.is_empty() && entry.writes.is_empty() && !is_busy && !entry.has_backoffs()
    };
    if share.share_partitions.entry(key).is_some_and(is_idle) {
        share.share_partitions.entries.remove(&(key.id, Arc::clone(&key.group)));
    }
}

/// Marks a share partition as failed. Its delayed fetches are retried, and get the error.
fn fail(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    key: &SharePartitionId,
    failure: &ShareError,
) {
    let Some(entry) = share.share_partitions.entry(key) else { return };
    entry.state = EntryState::Failed(failure.clone());
    entry.has_dead_letters = false;

    // The acknowledgements that wait for a write get the error too.
    let waiting = std::mem::take(&mut entry.writes);
    for reply_to in waiting.into_values().flatten() {
        let error = Some(failure.clone());
        cx.rpc.reply(reply_to, SubResponse::ShareAcknowledge { partition: key.id, error });
    }
    notify(share, cx, key);
}

/// Notifies the delayed fetches of a share partition that records may be available.
pub(super) fn notify(share: &mut SharePartitionManager, cx: &mut ShardContext, key: &SharePartitionId) {
    let Some(entry) = share.share_partitions.entry(key) else { return };
    for (watcher, waiter) in std::mem::take(&mut entry.watchers).into_values() {
        cx.rpc.send_to_shard(watcher, InterShardMessage::ShareRecordsAvailable { waiter });
    }
}

impl SharePartitionManager {
    /// Returns the error for an acknowledgement of a share partition that is not active on this shard.
    fn inactive_partition_error(cx: &ShardContext, replicas: &ReplicaManager, id: PartitionId) -> ErrorCode {
        match replicas.partition(id) {
            Some(partition) if !partition.is_leader() => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            None => cx.missing_partition_error(id),
        }
    }

    /// Ends the acquisition locks and the backoffs that are due.
    pub(super) fn expire_locks(&mut self, cx: &mut ShardContext, now: Now) {
        if self.share_partitions.deadline > now.mono {
            return;
        }

        let mut deadline = Monotonic::NEVER;
        for key in self.share_partitions.keys() {
            let Some(entry) = self.share_partitions.entry(&key) else { continue };
            let EntryState::Active(active) = &mut entry.state else { continue };

            let has_available = active.end_backoffs(now.mono);
            let write = active.expire(now.mono);
            deadline = deadline.min(active.poll_deadline());

            if has_available || write.is_some() {
                if let Some(write) = write {
                    persist(self, cx, &key, write, None);
                }
                notify(self, cx, &key);
                forget_idle(self, &key);
            }
        }
        self.share_partitions.deadline = deadline;
    }

    /// Notifies the delayed fetches of a partition if its high watermark has changed.
    pub(crate) fn on_partition_changed(
        &mut self,
        cx: &mut ShardContext,
        replicas: &ReplicaManager,
        id: PartitionId,
    ) {
        if self.share_partitions.entries.is_empty() {
            return;
        }
        let Some(high_watermark) = replicas.partition(id).map(|partition| partition.high_watermark()) else {
            return;
        };

        for key in self.share_partitions.keys_of(id) {
            let has_moved = |entry: &mut Entry| entry.seen != high_watermark;
            if self.share_partitions.entry(&key).is_some_and(has_moved) {
                notify(self, cx, &key);
            }
        }
    }

    /// Notifies the fetches that could not read a partition while a job had its log.
    pub(crate) fn on_log_job_ended(&mut self, cx: &mut ShardContext, id: PartitionId) {
        for key in self.share_partitions.keys_of(id) {
            notify(self, cx, &key);
        }
    }

    /// Fails and removes the share partitions of a partition that is led elsewhere or deleted.
    pub(crate) fn drop_partition(
        &mut self,
        cx: &mut ShardContext,
        replicas: &ReplicaManager,
        id: PartitionId,
    ) {
        let is_here = replicas.partition(id).is_some();
        let error = if is_here { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { cx.missing_partition_error(id) };
        let error = share_error(error);
        for key in self.share_partitions.keys_of(id) {
            fail(self, cx, &key, &error);
            self.share_partitions.entries.remove(&(key.id, key.group));
        }
    }

    /// Applies changed group configs and features.
    pub(super) fn apply_group_configs(&mut self, cx: &ShardContext) {
        for key in self.share_partitions.keys() {
            let limits = cx.share_limits(&key.group);
            if let Some(Entry { state: EntryState::Active(active) | EntryState::Starting(active), .. }) =
                self.share_partitions.entry(&key)
            {
                active.set_limits(limits);
            }
        }
    }
}

/// Maps a share coordinator's error to the error for a client. Source: Kafka
/// `SharePartition.fetchPersisterError`.
fn to_client(error: ErrorCode, text: String) -> ShareError {
    let code = match error {
        ErrorCode::NOT_COORDINATOR
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => error,
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ => ErrorCode::UNKNOWN_SERVER_ERROR,
    };
    (code, text)
}
