//! The state machine that coordinates the groups of one partition of `__consumer_offsets`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::budget::Tenant;
use ottla_protocol::clock::SharedClock;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, ProducerId};

use super::classic::{Assignments, ClassicGroup, StaticReplacement};
use super::config::GroupConfigs;
use super::consumer::ConsumerGroup;
use super::error::{from_append, from_commit_append, offset_fetch_error};
use super::groups::{Group, Groups};
use super::interface::{BatchContents, Effect, GroupResponse, Input, OffsetFetch, RequestContext, TxnResult};
use super::member_ids::MemberIds;
use super::modern::{GroupUpdate, MemberTimer};
use super::offsets::{
    CommittedOffset, DeletedTopics, DeletionRetry, ExpiryScan, OffsetKey, Offsets, TrashMoves,
};
use super::rebalances::Rebalances;
use super::records::{self, GroupRecord, LoadError};
use super::share::{PendingShareOperations, ShareGroup};
use super::streams::StreamsGroup;
use super::topics::TopicsView;
use crate::host::{AppendToken, Record, RequestToken};
use crate::journal::{Batch, BatchKind, Decision, Journal, WriteResult};
use crate::memory::MemoryBudget;
use crate::messages::ErrorCode;
use crate::timers::Timers;

/// The properties of a record's batch that replay needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadedBatch {
    /// The producer id of a transactional batch, or [`ProducerId::NONE`] for other batches.
    pub producer_id: ProducerId,
}

/// The coordinator of the groups of one partition of `__consumer_offsets`, on the broker that leads it.
///
/// Lifecycle: call [`new`](Self::new); pass every record and transaction marker of the log in order to
/// [`load`](Self::load) and [`load_marker`](Self::load_marker); call [`loaded`](Self::loaded); then pass
/// inputs to [`handle`](Self::handle). The host passes all available inputs and then drains
/// [`poll_effect`](Self::poll_effect), so that their decisions share one batch. When the broker loses
/// leadership of the partition, [`unload`](Self::unload) fails all pending requests.
///
/// Every request gets exactly one response. A response that depends on records is sent when they are
/// committed, or fails with COORDINATOR_NOT_AVAILABLE after `offsets.commit.timeout.ms`.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(super) phase: Phase,
    pub(super) groups: Groups,
    pub(super) share: PendingShareOperations,
    pub(super) topics: TopicsView,
    pub(super) offsets: Offsets,
    pub(super) expiry: ExpiryScan,
    pub(super) deletion_retry: DeletionRetry,
    /// The moves of offsets into the trash and back.
    pub(super) trash_moves: TrashMoves,
    /// Consumer, streams and share groups with uncommitted records, each with its last batch.
    pub(super) uncommitted_groups: BTreeMap<Arc<str>, AppendToken>,
    pub(super) clock: SharedClock,
    /// The sender of the current request.
    pub(super) sender: Tenant,
    pub(super) shared: Shared,
}

/// The lifecycle phase of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The log is being replayed.
    Loading,
    /// The coordinator serves requests.
    Active,
    /// The broker no longer leads the partition.
    Unloaded,
}

/// State that the handlers of all group types use, borrowed separately from the groups.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: GroupConfigs,
    pub(super) now: Now,
    pub(super) member_ids: MemberIds,
    pub(super) timers: Timers<TimerKey>,
    pub(super) journal: Journal<Replay, Done>,
    pub(super) memory: MemoryBudget,
    pub(super) rebalances: Rebalances,
    /// Pending effects other than appends: responses and jobs.
    effects: VecDeque<Effect>,
}

/// The owner and purpose of a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TimerKey {
    /// The session of a classic member or of a pending member id: group id, member id.
    Session(Arc<str>, Arc<str>),
    /// The join timeout of a classic group.
    Join(Arc<str>),
    /// The SyncGroup timeout of a classic group.
    Sync(Arc<str>),
    /// A timeout of a member of a consumer, streams or share group: group id, member id.
    Member(MemberTimer, Arc<str>, Arc<str>),
    /// The initial rebalance delay of a streams group.
    StreamsAssignment(Arc<str>),
    /// The scan for expired offsets.
    Expiry,
    /// The next attempt to delete the offsets of deleted topics.
    DeletionRetry,
    /// The moves of offsets into the trash and back.
    TrashMoves,
}

/// The action that applies a record when it is committed.
#[derive(Debug)]
pub(super) enum Replay {
    /// Stores an offset, or deletes it for `None`.
    Offset(OffsetKey, Option<CommittedOffset>),
    /// No action: the group in memory already has this state or a newer one.
    Group,
}

/// The action to take when a decision is committed, rejected or timed out.
#[derive(Debug)]
pub(super) enum Done {
    /// No action.
    Nothing,
    /// Sends a response. `None` once it is sent.
    Respond(Option<Reply>),
    /// Serves an OffsetFetch from the offsets that are committed by then. `None` once it is served.
    StableFetch(Option<Box<StableFetch>>),
    /// Completes the creation of a classic group, which is removed if the log rejects the records.
    GroupCreated {
        /// The group id.
        group: Arc<str>,
        /// The pending response. `None` once it is sent, or if the request waits in the group.
        reply: Option<Reply>,
    },
    /// A deleted group. It is restored if the log rejects its tombstones.
    GroupDeleted(Box<Group>),
    /// Topics whose offsets were deleted. The deletion is retried if the log rejects the tombstones.
    TopicsDeleted(DeletedTopics),
    /// Ends a round of moves of offsets into the trash and back.
    TrashMoves,
    /// Completes or rolls back an update of a consumer group.
    Consumer(Box<GroupUpdate<ConsumerGroup>>),
    /// Completes or rolls back an update of a streams group.
    Streams(Box<GroupUpdate<StreamsGroup>>),
    /// Completes or rolls back an update of a share group.
    Share(Box<GroupUpdate<ShareGroup>>),
    /// Distributes the assignments of a generation.
    Synced(Assignments),
    /// Completes or rolls back the replacement of a static member. `None` once that is done.
    StaticReplaced(Option<Box<StaticReplacement>>),
}

impl Done {
    /// Creates an action that sends `response`.
    pub(super) fn respond(token: RequestToken, api_version: i16, response: GroupResponse) -> Self {
        Self::Respond(Some(Reply { token, api_version, response }))
    }
}

/// A response that waits for its records to be committed.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) token: RequestToken,
    pub(super) api_version: i16,
    /// The response to send on success.
    pub(super) response: GroupResponse,
}

/// An OffsetFetch with `require_stable` that waits for all earlier decisions to be committed.
#[derive(Debug)]
pub(super) struct StableFetch {
    pub(super) token: RequestToken,
    pub(super) api_version: i16,
    pub(super) request: OffsetFetch,
}

impl GroupCoordinator {
    /// Creates an empty coordinator, which responds with COORDINATOR_LOAD_IN_PROGRESS until
    /// [`loaded`](Self::loaded) is called. `seed` seeds the generator of member ids and should be random.
    #[must_use]
    pub fn new(config: GroupConfigs, seed: u64) -> Self {
        Self::with_memory(config, seed, MemoryBudget::default())
    }

    /// Like [`Self::new`], with the state charged to `memory`.
    #[must_use]
    pub fn with_memory(config: GroupConfigs, seed: u64, memory: MemoryBudget) -> Self {
        let timeout_ms = u64::try_from(config.groups.offsets_commit_timeout_ms).unwrap_or(0);
        let journal = Journal::new(config.batch_size_max, Duration::from_millis(timeout_ms));
        Self {
            phase: Phase::Loading,
            groups: Groups::default(),
            share: PendingShareOperations::default(),
            topics: TopicsView::default(),
            offsets: Offsets::new(&memory),
            expiry: ExpiryScan::default(),
            deletion_retry: DeletionRetry::default(),
            trash_moves: TrashMoves::default(),
            uncommitted_groups: BTreeMap::new(),
            clock: SharedClock::default(),
            sender: Tenant::Unknown,
            shared: Shared {
                config,
                now: Now::default(),
                member_ids: MemberIds::new(seed),
                timers: Timers::default(),
                journal,
                memory,
                rebalances: Rebalances::default(),
                effects: VecDeque::new(),
            },
        }
    }

    /// Sets the node's decision whether its wall clock is trusted. Without one, no offset expires.
    pub fn set_clock(&mut self, clock: SharedClock) {
        self.clock = clock;
    }

    /// Applies changes of the topic's `max.message.bytes` and of `ottla.coordinator.memory.max.bytes`.
    pub fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize) {
        self.shared.config.batch_size_max = batch_size_max;
        self.shared.journal.set_batch_size_max(batch_size_max);
        self.shared.memory.limit = memory_size_max;
    }

    /// Replays one record of the log. Records of unknown types, as written by newer brokers, are skipped.
    ///
    /// Errors: the key or value cannot be decoded. The partition must not be served then.
    pub fn load(
        &mut self,
        offset: Offset,
        batch: LoadedBatch,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), LoadError> {
        match records::decode(offset, key, value)? {
            None => {}
            Some(GroupRecord::Offset { group, topic, partition, value }) => {
                let group = self.groups.intern(&group);
                let key = self.offsets.key(&group, &topic, partition);
                // An offset without a group creates a simple group.
                if value.is_some() && !self.groups.contains_any(&group) {
                    let now = self.shared.now.wall;
                    self.groups.insert(ClassicGroup::new(group, now, &self.shared.memory));
                }
                self.offsets.replay(offset, batch.producer_id, &key, value);
            }
            Some(GroupRecord::Group { group, value: None }) => {
                self.groups.remove::<ClassicGroup>(&group);
            }
            Some(GroupRecord::Group { group, value: Some(value) }) => {
                self.groups.insert(ClassicGroup::from_record(group.into(), value, &self.shared.memory));
            }
            Some(GroupRecord::Consumer { group, change }) => {
                self.load_change::<ConsumerGroup>(&group, change)
            }
            Some(GroupRecord::Streams { group, change }) => self.load_change::<StreamsGroup>(&group, change),
            Some(GroupRecord::Share { group, change }) => self.load_change::<ShareGroup>(&group, change),
        }
        Ok(())
    }

    /// Replays one transaction marker of the log.
    pub fn load_marker(&mut self, producer_id: ProducerId, result: TxnResult) {
        self.offsets.replay_marker(producer_id, result);
    }

    /// Activates the coordinator and starts its timers. The whole log must be replayed and committed: the
    /// host waits until the high watermark reaches the log end offset that it had when it became the leader.
    pub fn loaded(&mut self, now: Now) {
        assert_eq!(self.phase, Phase::Loading, "the log is loaded only once");
        self.shared.now = self.clock.for_timestamps(now);
        self.phase = Phase::Active;

        // Mix in the time, so that coordinators with the same seed generate different member ids.
        self.shared.member_ids.reseed(now.mono.0 ^ now.wall.0.cast_unsigned());

        let Self { groups, shared, .. } = self;
        for group in groups.values_mut::<ClassicGroup>() {
            if let Some(record) = group.loaded(shared) {
                shared.write_group(record, Done::Nothing);
            }
        }
        self.activate_groups::<ConsumerGroup>();
        self.activate_groups::<StreamsGroup>();
        self.share_loaded();

        self.clean_up_missing_topics();
        self.schedule_trash_moves();
        self.schedule_expiry();
    }

    /// Fails all pending requests with NOT_COORDINATOR after the broker has lost leadership of the partition.
    /// Drain the effects once more afterwards; they are only responses.
    pub fn unload(&mut self) {
        self.phase = Phase::Unloaded;
        let error = ErrorCode::NOT_COORDINATOR;

        // First fail the requests that wait for records.
        for done in self.shared.journal.drain() {
            match done {
                Done::Respond(Some(reply)) | Done::GroupCreated { reply: Some(reply), .. } => {
                    self.shared.fail(reply, error);
                }
                Done::StableFetch(Some(fetch)) => self.shared.fail_fetch(&fetch, error),
                Done::Consumer(done) => {
                    if let Some(reply) = done.reply {
                        self.shared.fail(reply, error);
                    }
                }
                Done::Streams(done) => {
                    if let Some(reply) = done.reply {
                        self.shared.fail(reply, error);
                    }
                }
                Done::Share(done) => {
                    let pending = done.follow_up.and_then(|job| job.completion.into_reply());
                    done.reply.into_iter().chain(pending).for_each(|reply| self.shared.fail(reply, error));
                }
                // The requests of the other actions wait in their classic groups, and fail below.
                _ => {}
            }
        }

        for group in std::mem::take(&mut self.groups).values_mut::<ClassicGroup>() {
            group.fail_pending_requests(&mut self.shared, error);
        }

        self.share.unload(&mut self.shared, error);
        self.offsets = Offsets::new(&self.shared.memory);
        self.shared.timers = Timers::default();
    }

    /// Handles one input. The resulting effects are returned by [`Self::poll_effect`].
    pub fn handle(&mut self, input: Input, now: Now) {
        self.shared.now = self.clock.for_timestamps(now);
        match input {
            Input::Request { token, context, request } => {
                // The state that a request adds is charged to the owner of its group, if it has one.
                let owner = self.owner_for(&request);
                let unowned = owner.map(|owner| std::mem::replace(&mut self.shared.memory.usage, owner));
                self.request(token, &context, request);
                if let Some(unowned) = unowned {
                    self.shared.memory.usage = unowned;
                }
            }
            Input::Metadata { image, changes } => {
                let has_trash_changed =
                    changes.as_ref().is_none_or(|changes| changes.has_trash_changed(&image));
                self.metadata_changed(image, changes.as_deref());
                if has_trash_changed && self.phase == Phase::Active {
                    self.on_trash_changed(changes.as_deref());
                }
            }
            Input::ConsumerGroupConfig(config) => {
                self.shared.config.consumer_groups = *config;
                self.update_configs::<ConsumerGroup>();
            }
            Input::StreamsGroupConfig(config) => {
                self.shared.config.streams_groups = *config;
                self.update_configs::<StreamsGroup>();
            }
            Input::ShareGroupConfig(config) => {
                self.shared.config.share_groups = *config;
                self.update_configs::<ShareGroup>();
            }

            // The inputs above also apply while the log is loading. Those below need an active coordinator.
            _ if self.phase != Phase::Active => {}
            Input::ShareStateDone { job, outcomes } => self.share_job_done(job, &outcomes),
            Input::RegexesResolved(found) => self.regexes_resolved(found),
            Input::Appended { batch, result: Ok(base_offset) } => {
                self.shared.journal.appended(batch, base_offset);
            }
            Input::Appended { batch, result: Err(error) } => self.rejected(batch, error),
            Input::Committed { end_offset } => {
                while let Some(batch) = self.shared.journal.pop_committed(end_offset) {
                    self.committed(batch);
                }
            }
            Input::TopicsDeleted { topics } => {
                self.topics_deleted(&topics);
                let ids = topics.iter().map(|(_, id)| *id).collect_set();
                self.remove_share_topics(|id| ids.contains(&id));
            }
            Input::Timer => self.timer(),
        }
    }

    /// Returns the next effect that the host must perform, if any. Responses come before appends.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if let Some(response) = self.shared.effects.pop_front() {
            return Some(response);
        }

        // Offset tombstones are encoded only now. All other records were encoded when they were decided.
        let (batch, kind, records) = self.shared.journal.poll(|replay| match replay {
            Replay::Offset(key, _) => records::offset_commit(key, None, false),
            Replay::Group => unreachable!("group records are encoded eagerly"),
        })?;

        let contents = match kind {
            BatchKind::Plain => BatchContents::Records(records),
            BatchKind::Transactional(producer_id, producer_epoch) => {
                BatchContents::Transactional { producer_id, producer_epoch, records }
            }
            BatchKind::Marker(marker) => BatchContents::Marker(marker),
        };
        Some(Effect::Append { batch, timestamp: self.shared.now.wall, contents })
    }

    /// Returns `true` if the last decision exceeds the batch size. Perform the effects before the next
    /// request: if the log rejects the decision, later ones fail with it.
    #[must_use]
    pub fn has_oversized_decision(&self) -> bool {
        self.shared.journal.has_oversized()
    }

    /// Returns the deadline for the next [`Input::Timer`], or [`Monotonic::NEVER`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        self.shared.timers.next().min(self.shared.journal.deadline())
    }

    /// Sends `response` once all earlier decisions are committed, because it may reflect them.
    pub(super) fn respond_after_all(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        response: GroupResponse,
    ) {
        let done = Done::respond(token, context.api_version, response);
        if let Err(mut done) = self.shared.journal.push_after_all(done, self.shared.now) {
            self.finish(&mut done, WriteResult::Committed);
        }
    }

    /// Writes a record of a classic group.
    pub(super) fn write_group(&mut self, record: Record, done: Done) {
        self.shared.write_group(record, done);
    }

    /// Writes a decision that may contain offsets and offset tombstones, and marks those as in flight.
    pub(super) fn write(&mut self, kind: BatchKind, records: Vec<(Record, Replay)>, done: Done) {
        for (_, replay) in &records {
            if let Replay::Offset(key, _) = replay {
                self.offsets.begin_write(key, &self.shared.memory.usage);
            }
        }
        self.shared.journal.push(Decision { kind, records, done }, self.shared.now);
    }

    /// Applies the offsets of a committed batch, and completes its decisions.
    fn committed(&mut self, batch: Batch<Replay, Done>) {
        let producer_id = match batch.kind() {
            BatchKind::Plain => ProducerId::NONE,
            BatchKind::Transactional(producer_id, _) => producer_id,
            BatchKind::Marker(marker) => {
                self.offsets.replay_marker(marker.producer_id, marker.result);
                self.on_marker_committed();
                marker.producer_id
            }
        };

        self.uncommitted_groups.retain(|_, last| *last > batch.token());

        let mut offset = batch.base_offset;
        for replay in batch.replays {
            if let Replay::Offset(key, value) = replay {
                // Replay first. If the write ended first, a group without other offsets would lose its entry,
                // and with it the tenant that its offsets are charged to.
                self.offsets.replay(offset, producer_id, &key, value);
                self.offsets.end_write(&key);
            }
            offset = offset.next();
        }

        for mut done in batch.done {
            self.finish(&mut done, WriteResult::Committed);
        }
    }

    /// Handles a rejected batch, which also fails all later decisions. First all their requests fail. Then
    /// the decisions are rolled back in reverse order, so that each rollback finds the state that its
    /// decision left.
    fn rejected(&mut self, batch: AppendToken, error: ErrorCode) {
        let (mut batches, errors) = self.shared.journal.rejected(batch, error);
        for (batch_index, batch) in batches.iter_mut().enumerate() {
            for (index, done) in batch.done.iter_mut().enumerate() {
                self.finish(done, WriteResult::Rejected(errors.of(batch_index, index)));
            }
        }

        for (batch_index, batch) in batches.into_iter().enumerate().rev() {
            for (index, done) in batch.done.into_iter().enumerate().rev() {
                self.undo(done, errors.of(batch_index, index));
            }
            for replay in batch.replays {
                if let Replay::Offset(key, _) = replay {
                    self.offsets.end_write(&key);
                }
            }
        }
    }

    /// Completes a decision: sends its responses, and takes the steps that depend on `result`. A decision
    /// that times out is completed again when it is committed or rejected, so each response is taken out of
    /// `done`.
    pub(super) fn finish(&mut self, done: &mut Done, result: WriteResult) {
        match done {
            Done::Consumer(done) => {
                self.record_rebalances(done, result);
                self.finish_consumer(done, result);
            }
            Done::Streams(done) => {
                self.record_rebalances(done, result);
                self.shared.finish_reply(&mut done.reply, result);
            }
            Done::Share(done) => {
                self.record_rebalances(done, result);
                self.finish_share(done, result);
            }
            Done::GroupDeleted(group) if result == WriteResult::Committed => {
                self.shared.rebalances.remove_if_missing(group.id(), &self.groups);
            }
            Done::TrashMoves if result == WriteResult::Committed => self.on_trash_moves_committed(),
            Done::Nothing | Done::GroupDeleted(_) | Done::TopicsDeleted(_) | Done::TrashMoves => {}
            Done::Respond(reply) => self.shared.finish_reply(reply, result),
            Done::StableFetch(fetch) => {
                if let Some(fetch) = fetch.take() {
                    self.finish_stable_fetch(&fetch, result);
                }
            }
            Done::GroupCreated { group, reply } => {
                self.shared.finish_reply(reply, result);
                let Self { groups, shared, .. } = self;
                if let (Some(error), Some(group)) = (result.error(), groups.get_mut::<ClassicGroup>(group)) {
                    group.fail_pending_joins(shared, from_append(error));
                }
            }
            Done::Synced(assignments) => self.finish_sync(assignments, result),
            Done::StaticReplaced(replacement) => {
                if let Some(replacement) = replacement.take() {
                    self.finish_static_replacement(*replacement, result);
                }
            }
        }
    }

    /// Rolls back the changes that a rejected decision has made in memory.
    pub(super) fn undo(&mut self, done: Done, error: ErrorCode) {
        match done {
            Done::GroupCreated { group, .. } => {
                if let Some(mut group) = self.groups.remove::<ClassicGroup>(&group) {
                    group.fail_pending_requests(&mut self.shared, from_append(error));
                    group.cancel_timers(&mut self.shared);
                    self.shared.rebalances.remove(&group.id);
                }
            }
            Done::TrashMoves => self.on_trash_moves_rejected(),
            Done::TopicsDeleted(topics) => self.retry_deletion_later(topics),
            Done::GroupDeleted(group) => {
                let replaced = self.groups.insert_any(*group);
                assert!(
                    replaced.is_none(),
                    "a group created after a deletion is rolled back before the deletion"
                );
            }
            Done::Consumer(done) => self.roll_back(*done, error),
            Done::Streams(done) => self.roll_back(*done, error),
            Done::Share(done) => self.roll_back(*done, error),
            Done::Nothing
            | Done::Respond(_)
            | Done::StableFetch(_)
            | Done::Synced(_)
            | Done::StaticReplaced(_) => {}
        }
    }

    /// Handles the writes and the timers that have expired.
    fn timer(&mut self) {
        let now = self.shared.now.mono;

        // The requests of a write that has timed out fail now. The write may still be committed or rejected,
        // so its decisions return to the journal.
        for (batch, mut dones) in self.shared.journal.take_expired(now) {
            for done in &mut dones {
                self.finish(done, WriteResult::TimedOut);
            }
            self.shared.journal.put_back(batch, dones);
        }

        while let Some((entry, key)) = self.shared.timers.pop(now) {
            match key {
                TimerKey::Expiry => self.on_expiry_timer(&entry),
                TimerKey::DeletionRetry => self.on_deletion_retry_timer(&entry),
                TimerKey::TrashMoves => self.on_trash_timer(&entry),
                TimerKey::Member(timer, group, member) => {
                    self.on_member_timer(&entry, timer, &group, &member)
                }
                TimerKey::StreamsAssignment(group) => self.on_streams_assignment_timer(&entry, &group),
                TimerKey::Session(..) | TimerKey::Join(_) | TimerKey::Sync(_) => {
                    self.on_group_timer(&entry, key)
                }
            }
        }
    }
}

impl Shared {
    /// Sends a response.
    pub(super) fn respond(&mut self, token: RequestToken, response: GroupResponse) {
        self.effects.push_back(Effect::Respond { token, response });
    }

    /// Queues an effect for the host.
    pub(super) fn push_effect(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    pub(super) fn finish_reply(&mut self, reply: &mut Option<Reply>, result: WriteResult) {
        let Some(reply) = reply.take() else { return };
        let is_commit =
            matches!(reply.response, GroupResponse::OffsetCommit(_) | GroupResponse::TxnOffsetCommit(_));
        match result.error() {
            None => self.respond(reply.token, reply.response),
            Some(error) if is_commit => self.fail(reply, from_commit_append(error)),
            Some(error) => self.fail(reply, from_append(error)),
        }
    }

    /// Fails a pending request with `error`.
    pub(super) fn fail(&mut self, reply: Reply, error: ErrorCode) {
        let response = reply.response.failed(error, reply.api_version);
        self.respond(reply.token, response);
    }

    pub(super) fn fail_fetch(&mut self, fetch: &StableFetch, error: ErrorCode) {
        let response = offset_fetch_error(&fetch.request.group, error, fetch.api_version);
        self.respond(fetch.token, GroupResponse::OffsetFetch(response));
    }

    /// Writes a record of a classic group.
    pub(super) fn write_group(&mut self, record: Record, done: Done) {
        let records = vec![(record, Replay::Group)];
        self.journal.push(Decision { kind: BatchKind::Plain, records, done }, self.now);
    }
}
