//! The coordinator of one partition of `__consumer_offsets`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, ProducerId};

use super::classic::{Assignments, ClassicGroup, StaticReplacement};
use super::config::GroupConfig;
use super::consumer::ConsumerGroup;
use super::error::{from_append, offset_fetch_error};
use super::groups::{Group, Groups};
use super::interface::{BatchContents, Effect, GroupResponse, Input, OffsetFetch, RequestContext, TxnResult};
use super::member_ids::MemberIds;
use super::modern::{GroupUpdate, MemberTimer};
use super::offsets::{CommittedOffset, DeletedTopics, DeletionRetry, ExpiryScan, OffsetKey, Offsets};
use super::records::{self, GroupRecord, LoadError};
use super::share::{ShareGroup, ShareGroups};
use super::streams::StreamsGroup;
use super::topics::TopicsView;
use crate::host::{AppendToken, Record, RequestToken};
use crate::journal::{Batch, BatchKind, Decision, Fate, Journal};
use crate::memory::MemoryBudget;
use crate::messages::ErrorCode;
use crate::timers::Timers;

/// The batch that a record of the log is in, as far as replay needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadedBatch {
    /// The producer whose transaction the batch is part of, or [`ProducerId::NONE`] if it is not transactional.
    pub producer_id: ProducerId,
}

/// The coordinator of the groups of one partition of `__consumer_offsets`, on the broker that leads it.
///
/// Life: [`new`](Self::new); every record and transaction marker of the log in order through [`load`](Self::load) and
/// [`load_marker`](Self::load_marker); [`loaded`](Self::loaded); then facts through [`handle`](Self::handle). The host
/// hands over every fact it has at hand, then performs [`poll_effect`](Self::poll_effect) until `None`: what was
/// decided in between shares one batch. When the broker stops to lead the partition, [`unload`](Self::unload) answers
/// everything that waits.
///
/// Every request gets exactly one response. A response that promises something leaves when its records are committed,
/// or after `offsets.commit.timeout.ms` with COORDINATOR_NOT_AVAILABLE.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(super) phase: Phase,
    pub(super) groups: Groups,
    pub(super) share: ShareGroups,
    pub(super) topics: TopicsView,
    pub(super) offsets: Offsets,
    pub(super) expiry: ExpiryScan,
    pub(super) deletion_retry: DeletionRetry,
    /// Consumer, streams and share groups with uncommitted records, each with its last batch.
    pub(super) uncommitted_groups: BTreeMap<Arc<str>, AppendToken>,
    pub(super) shared: Shared,
}

/// Where a coordinator is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The log is being replayed.
    Loading,
    /// It serves its groups.
    Active,
    /// The partition is led elsewhere.
    Unloaded,
}

/// What every part of a coordinator works with.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: GroupConfig,
    pub(super) now: Now,
    pub(super) member_ids: MemberIds,
    pub(super) timers: Timers<TimerKey>,
    pub(super) journal: Journal<Replay, Done>,
    pub(super) memory: MemoryBudget,
    /// Responses, and work for other threads.
    responses: VecDeque<Effect>,
}

/// What a timer is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TimerKey {
    /// The session of a member, or of a member id that was given out: group, member id.
    Session(Arc<str>, Arc<str>),
    /// The end of a group's join phase.
    Join(Arc<str>),
    /// The end of a group's wait for SyncGroup.
    Sync(Arc<str>),
    /// A timeout of a member of a consumer, streams or share group: group id, member id.
    Member(MemberTimer, Arc<str>, Arc<str>),
    /// The first assignment of a streams group.
    StreamsAssignment(Arc<str>),
    /// The scan for expired offsets.
    Expiry,
    /// The next attempt to delete the offsets of deleted topics.
    DeletionRetry,
}

/// How a committed record is replayed.
#[derive(Debug)]
pub(super) enum Replay {
    /// An offset, or its tombstone.
    Offset(OffsetKey, Option<CommittedOffset>),
    /// A record of a group: the group in memory knows already, or knows better.
    Group,
}

/// What follows when a decision's records are committed, or refused, or take too long.
#[derive(Debug)]
pub(super) enum Done {
    /// Nothing.
    Nothing,
    /// A request is answered. `None` once it is.
    Respond(Option<Reply>),
    /// An OffsetFetch looks at what is committed then. `None` once it did.
    StableFetch(Option<Box<StableFetch>>),
    /// A group exists, and a request is answered.
    GroupCreated {
        /// Its id.
        group: Arc<str>,
        /// `None` once it is answered, or if it waits in the group.
        reply: Option<Reply>,
    },
    /// Groups are gone. They are restored if the log rejects their tombstones.
    GroupsRemoved(Box<Group>),
    /// The offsets of topics are gone. The deletion is repeated if the log rejects their tombstones.
    TopicsDeleted(DeletedTopics),
    /// A consumer group has changed, or has told what it was before.
    Consumer(Box<GroupUpdate<ConsumerGroup>>),
    /// The same of a streams group.
    Streams(Box<GroupUpdate<StreamsGroup>>),
    /// A share group has changed, or has told what it was before.
    Share(Box<GroupUpdate<ShareGroup>>),
    /// A generation has its assignments.
    Synced(Assignments),
    /// A static member has another id. `None` once that is settled.
    StaticReplaced(Option<Box<StaticReplacement>>),
}

impl Done {
    /// A response that waits.
    pub(super) fn respond(token: RequestToken, api_version: i16, response: GroupResponse) -> Self {
        Self::Respond(Some(Reply { token, api_version, response }))
    }
}

/// A response that waits for its records.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) token: RequestToken,
    pub(super) api_version: i16,
    /// If all goes well.
    pub(super) response: GroupResponse,
}

/// An OffsetFetch that waits for what was decided before it.
#[derive(Debug)]
pub(super) struct StableFetch {
    pub(super) token: RequestToken,
    pub(super) api_version: i16,
    pub(super) request: OffsetFetch,
}

impl GroupCoordinator {
    /// A coordinator that knows no groups and answers COORDINATOR_LOAD_IN_PROGRESS until it has
    /// [`loaded`](Self::loaded). `seed` is where member ids come from: take it from the machine's randomness.
    #[must_use]
    pub fn new(config: GroupConfig, seed: u64) -> Self {
        Self::with_memory(config, seed, MemoryBudget::default())
    }

    /// Like [`Self::new`], with the state charged to `memory`.
    #[must_use]
    pub fn with_memory(config: GroupConfig, seed: u64, memory: MemoryBudget) -> Self {
        let timeout_ms = u64::try_from(config.offsets_commit_timeout_ms).unwrap_or(0);
        let journal = Journal::new(config.batch_size_max, Duration::from_millis(timeout_ms));
        Self {
            phase: Phase::Loading,
            groups: Groups::default(),
            share: ShareGroups::default(),
            topics: TopicsView::default(),
            offsets: Offsets::new(&memory),
            expiry: ExpiryScan::default(),
            deletion_retry: DeletionRetry::default(),
            uncommitted_groups: BTreeMap::new(),
            shared: Shared {
                config,
                now: Now::default(),
                member_ids: MemberIds::new(seed),
                timers: Timers::default(),
                journal,
                memory,
                responses: VecDeque::new(),
            },
        }
    }

    /// Applies changes of the topic's `max.message.bytes` and of `ottla.coordinator.memory.max.bytes`.
    pub fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize) {
        self.shared.config.batch_size_max = batch_size_max;
        self.shared.journal.set_batch_size_max(batch_size_max);
        self.shared.memory.limit = memory_size_max;
    }

    /// Replays one record of the log. Records of types that are not served here (other kinds of groups, newer brokers)
    /// are skipped.
    ///
    /// Errors: the key or value cannot be read; the partition must not be served then.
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
                // Who commits offsets without being a member makes a simple group.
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

    /// The log is replayed up to its end, and all of it is committed: the host waits until its high watermark has
    /// reached where its log ended when it became the leader. Timers start.
    pub fn loaded(&mut self, now: Now) {
        assert_eq!(self.phase, Phase::Loading, "a log is loaded once");
        self.shared.now = now;
        self.phase = Phase::Active;
        self.shared.member_ids.stir(now.mono.0 ^ now.wall.0.cast_unsigned());
        let Self { groups, shared, .. } = self;
        for group in groups.values_mut::<ClassicGroup>() {
            if let Some(record) = group.loaded(shared) {
                shared.write_group(record, Done::Nothing);
            }
        }
        self.activate_groups::<ConsumerGroup>();
        self.activate_groups::<StreamsGroup>();
        self.share_loaded();
        self.forget_lost_topics();
        self.begin_expiry();
    }

    /// The broker leads the partition no longer: answers NOT_COORDINATOR to everything that waits. Poll the effects
    /// for the last time after this; there are only responses.
    pub fn unload(&mut self) {
        self.phase = Phase::Unloaded;
        let error = ErrorCode::NOT_COORDINATOR;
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
                    let pending = done.follow_up.and_then(|(_, follows)| follows.into_reply());
                    done.reply.into_iter().chain(pending).for_each(|reply| self.shared.fail(reply, error));
                }
                // The requests of these wait in the groups.
                _ => {}
            }
        }
        for group in std::mem::take(&mut self.groups).values_mut::<ClassicGroup>() {
            group.answer_all(&mut self.shared, error);
        }
        self.share.unload(&mut self.shared, error);
        self.offsets = Offsets::new(&self.shared.memory);
        self.shared.timers = Timers::default();
    }

    /// Takes a fact. What follows from it comes out of [`Self::poll_effect`].
    pub fn handle(&mut self, input: Input, now: Now) {
        self.shared.now = now;
        match input {
            Input::Request { token, context, request } => self.request(token, &context, request),
            Input::Metadata { image, changes } => self.metadata_changed(image, changes.as_deref()),
            Input::ConsumerGroupConfig(config) => {
                self.shared.config.consumer = *config;
                self.update_configs::<ConsumerGroup>();
            }
            Input::StreamsGroupConfig(config) => {
                self.shared.config.streams = *config;
                self.update_configs::<StreamsGroup>();
            }
            Input::ShareGroupConfig(config) => {
                self.shared.config.share = *config;
                self.update_configs::<ShareGroup>();
            }
            _ if self.phase != Phase::Active => {}
            Input::ShareStateDone { job, outcomes } => self.share_job_done(job, &outcomes),
            Input::RegexesResolved(found) => self.regexes_resolved(found),
            Input::Appended { batch, result: Ok(base_offset) } => {
                self.shared.journal.appended(batch, base_offset);
            }
            Input::Appended { batch, result: Err(error) } => self.refused(batch, error),
            Input::Committed { end_offset } => {
                while let Some(batch) = self.shared.journal.pop_committed(end_offset) {
                    self.committed(batch);
                }
            }
            Input::TopicsDeleted { topics } => {
                self.topics_deleted(&topics);
                let ids: BTreeSet<_> = topics.iter().map(|(_, id)| *id).collect();
                self.forget_share_topics(|id| ids.contains(&id));
            }
            Input::Timer => self.timer(),
        }
    }

    /// The next thing that the host must do, or `None` for now. Responses come before appends.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if let Some(response) = self.shared.responses.pop_front() {
            return Some(response);
        }
        let (batch, kind, records) = self.shared.journal.poll(|replay| match replay {
            Replay::Offset(key, _) => records::offset_commit(key, None),
            Replay::Group => unreachable!("records of groups are encoded when they are decided"),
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

    /// Whether the last request decided more than fits a batch. Its effects should be done before the next request: if the log refuses it,
    /// what others have decided on top of it falls, too.
    #[must_use]
    pub fn has_oversized_decision(&self) -> bool {
        self.shared.journal.has_oversized()
    }

    /// When to hand over [`Input::Timer`] at the latest, or [`Monotonic::NEVER`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        self.shared.timers.next().min(self.shared.journal.deadline())
    }

    /// Answers when everything that was decided is committed: the response may tell of it.
    pub(super) fn respond_after_all(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        response: GroupResponse,
    ) {
        let done = Done::respond(token, context.api_version, response);
        if let Err(mut done) = self.shared.journal.push_after_all(done, self.shared.now) {
            self.finish(&mut done, Fate::Committed);
        }
    }

    /// Writes a record of a group.
    pub(super) fn write_group(&mut self, record: Record, done: Done) {
        self.shared.write_group(record, done);
    }

    /// Writes offsets and tombstones, and what else belongs to the decision.
    pub(super) fn write(&mut self, kind: BatchKind, records: Vec<(Record, Replay)>, done: Done) {
        for (_, replay) in &records {
            if let Replay::Offset(key, _) = replay {
                self.offsets.decided(key);
            }
        }
        self.shared.journal.push(Decision { kind, records, done }, self.shared.now);
    }

    fn committed(&mut self, batch: Batch<Replay, Done>) {
        let producer_id = match batch.kind() {
            BatchKind::Plain => ProducerId::NONE,
            BatchKind::Transactional(producer_id, _) => producer_id,
            BatchKind::Marker(marker) => {
                self.offsets.replay_marker(marker.producer_id, marker.result);
                marker.producer_id
            }
        };
        self.uncommitted_groups.retain(|_, last| *last > batch.token());
        let mut offset = batch.base_offset;
        for replay in batch.replays {
            if let Replay::Offset(key, value) = replay {
                self.offsets.settled(&key);
                self.offsets.replay(offset, producer_id, &key, value);
            }
            offset = offset.next();
        }
        for mut done in batch.done {
            self.finish(&mut done, Fate::Committed);
        }
    }

    /// A batch was refused, and with it all that was decided on top of it. First everyone learns, then it is undone
    /// in reverse, so that each undo finds the state that its decision left.
    fn refused(&mut self, batch: AppendToken, error: ErrorCode) {
        let (mut batches, blame) = self.shared.journal.refused(batch, error);
        for (at, batch) in batches.iter_mut().enumerate() {
            for (index, done) in batch.done.iter_mut().enumerate() {
                self.finish(done, Fate::Refused(blame.of(at, index)));
            }
        }
        for (at, batch) in batches.into_iter().enumerate().rev() {
            for (index, done) in batch.done.into_iter().enumerate().rev() {
                self.undo(done, blame.of(at, index));
            }
            for replay in batch.replays {
                if let Replay::Offset(key, _) = replay {
                    self.offsets.settled(&key);
                }
            }
        }
    }

    pub(super) fn finish(&mut self, done: &mut Done, fate: Fate) {
        match done {
            Done::Consumer(done) => self.finish_consumer(done, fate),
            Done::Streams(done) => self.shared.finish_reply(&mut done.reply, fate),
            Done::Share(done) => self.finish_share(done, fate),
            Done::Nothing | Done::GroupsRemoved(_) | Done::TopicsDeleted(_) => {}
            Done::Respond(reply) => self.shared.finish_reply(reply, fate),
            Done::StableFetch(fetch) => {
                if let Some(fetch) = fetch.take() {
                    self.finish_stable_fetch(&fetch, fate);
                }
            }
            Done::GroupCreated { group, reply } => {
                self.shared.finish_reply(reply, fate);
                let Self { groups, shared, .. } = self;
                if let (Some(error), Some(group)) = (fate.error(), groups.get_mut::<ClassicGroup>(group)) {
                    group.answer_joins(shared, from_append(error));
                }
            }
            Done::Synced(assignments) => self.finish_sync(assignments, fate),
            Done::StaticReplaced(replacement) => {
                if let Some(replacement) = replacement.take() {
                    self.finish_static_replacement(*replacement, fate);
                }
            }
        }
    }

    pub(super) fn undo(&mut self, done: Done, error: ErrorCode) {
        match done {
            Done::GroupCreated { group, .. } => {
                if let Some(mut group) = self.groups.remove::<ClassicGroup>(&group) {
                    group.answer_all(&mut self.shared, from_append(error));
                    group.cancel_timers(&mut self.shared);
                }
            }
            Done::TopicsDeleted(topics) => self.retry_deletion_later(topics),
            Done::GroupsRemoved(group) => {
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

    fn timer(&mut self) {
        let now = self.shared.now.mono;
        for (batch, mut dones) in self.shared.journal.take_expired(now) {
            for done in &mut dones {
                self.finish(done, Fate::TimedOut);
            }
            self.shared.journal.put_back(batch, dones);
        }
        while let Some((entry, key)) = self.shared.timers.pop(now) {
            match key {
                TimerKey::Expiry => self.expiry_timer(&entry),
                TimerKey::DeletionRetry => self.deletion_retry_timer(&entry),
                TimerKey::Member(timer, group, member) => self.member_timer(&entry, timer, &group, &member),
                TimerKey::StreamsAssignment(group) => self.streams_assignment_timer(&entry, &group),
                TimerKey::Session(..) | TimerKey::Join(_) | TimerKey::Sync(_) => {
                    self.group_timer(&entry, key)
                }
            }
        }
    }
}

impl Shared {
    /// Sends a response.
    pub(super) fn respond(&mut self, token: RequestToken, response: GroupResponse) {
        self.responses.push_back(Effect::Respond { token, response });
    }

    /// Has the host do something else.
    pub(super) fn ask(&mut self, effect: Effect) {
        self.responses.push_back(effect);
    }

    pub(super) fn finish_reply(&mut self, reply: &mut Option<Reply>, fate: Fate) {
        if let Some(reply) = reply.take() {
            match fate.error() {
                None => self.respond(reply.token, reply.response),
                Some(error) => self.fail(reply, from_append(error)),
            }
        }
    }

    /// Answers a request that waited with an error.
    pub(super) fn fail(&mut self, reply: Reply, error: ErrorCode) {
        let response = reply.response.failed(error, reply.api_version);
        self.respond(reply.token, response);
    }

    pub(super) fn fail_fetch(&mut self, fetch: &StableFetch, error: ErrorCode) {
        let response = offset_fetch_error(&fetch.request.group, error, fetch.api_version);
        self.respond(fetch.token, GroupResponse::OffsetFetch(response));
    }

    /// Writes a record of a group.
    pub(super) fn write_group(&mut self, record: Record, done: Done) {
        let records = vec![(record, Replay::Group)];
        self.journal.push(Decision { kind: BatchKind::Plain, records, done }, self.now);
    }
}
