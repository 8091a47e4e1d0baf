//! The state machine that coordinates one partition of `__share_group_state`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::ShareCoordinatorConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::interface::{
    Effect, Input, Operation, PartitionState, SharePartitionKey, ShareStateRequest, ShareStateResponse,
    StateBatch, StateSummary, StateWrite,
};
use super::record::{self, LoadError};
use super::state::{Change, ShareState};
use crate::group::from_append;
use crate::host::{AppendToken, RequestToken};
use crate::journal::{Batch, BatchKind, Decision, Journal, WriteResult, default_batch_size_max};
use crate::memory::{self, Growth, MemoryBudget, adjust};

/// Upper bound of the size of a key without its group id, in bytes.
const KEY_SIZE: usize = 32;
/// Upper bound of the size of a log batch with one snapshot, without its key and state batches, in bytes.
const SNAPSHOT_SIZE: usize = 160;
/// Upper bound of the size of one state batch in a record, in bytes.
const STATE_BATCH_SIZE: usize = 20;
/// The delivery states that a state batch may have, from available to archived.
const DELIVERY_STATES: RangeInclusive<i8> = 0..=4;
/// Number of state batches that a share partition may have while the memory is full.
const PREPAID_STATE_BATCHES: usize = 16;

/// The coordinator of the share partitions of one partition of `__share_group_state`, on the broker that
/// leads it.
///
/// Lifecycle: call [`new`](Self::new); pass every record of the log in order to [`load`](Self::load); call
/// [`loaded`](Self::loaded); then pass inputs to [`handle`](Self::handle). The host passes all available
/// inputs and then drains [`poll_effect`](Self::poll_effect), so that their decisions share one batch. When
/// the broker loses leadership of the partition, [`unload`](Self::unload) fails all pending requests.
///
/// Every request gets exactly one response. It is sent when all earlier decisions are committed, or fails
/// with COORDINATOR_NOT_AVAILABLE after the write timeout.
#[derive(Debug)]
pub struct ShareStateCoordinator {
    config: ShareCoordinatorConfig,
    /// Maximum size of a batch in bytes: `max.message.bytes` of `__share_group_state`.
    batch_size_max: usize,
    phase: Phase,
    now: Now,
    image: Arc<MetadataImage>,
    /// The state of each share partition, including uncommitted records.
    states: BTreeMap<SharePartitionKey, Arc<ShareState>>,
    /// Offset of the last committed snapshot of each share partition.
    snapshots: BTreeMap<SharePartitionKey, Offset>,
    /// Offset of the last committed snapshot or tombstone.
    last_snapshot: Offset,
    /// The offset up to which the log is pruned.
    pruned: Offset,
    next_prune: Monotonic,
    next_cold_snapshots: Monotonic,
    journal: Journal<Replay, Done>,
    budget: MemoryBudget,
    /// Memory of `states` and `snapshots`.
    memory: Reservation,
    effects: VecDeque<Effect>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Loading,
    Active,
    Unloaded,
}

/// The type of a record, for tracking snapshot offsets when it is committed.
#[derive(Debug)]
enum Replay {
    Snapshot(SharePartitionKey),
    Update,
    Tombstone(SharePartitionKey),
}

/// The action to take when a decision is committed, rejected or timed out.
#[derive(Debug)]
struct Done {
    /// The pending response. `None` once it is sent, or if no request caused the decision.
    reply: Option<(RequestToken, ShareStateResponse)>,
    /// The previous state, to restore if the log rejects the record.
    undo: Option<(SharePartitionKey, Option<Arc<ShareState>>)>,
}

/// The error code of a rejected request, and a message that overrides the default one.
type Rejection = (ErrorCode, Option<&'static str>);

impl ShareStateCoordinator {
    /// Creates an empty coordinator, which responds with COORDINATOR_LOAD_IN_PROGRESS until
    /// [`loaded`](Self::loaded) is called.
    #[must_use]
    pub fn new(config: ShareCoordinatorConfig, image: Arc<MetadataImage>) -> Self {
        Self::with_limits(config, image, default_batch_size_max(), MemoryBudget::default())
    }

    /// Like [`Self::new`], with the topic's `max.message.bytes` as `batch_size_max`, and with the state
    /// charged to `budget`.
    #[must_use]
    pub fn with_limits(
        config: ShareCoordinatorConfig,
        image: Arc<MetadataImage>,
        batch_size_max: usize,
        mut budget: MemoryBudget,
    ) -> Self {
        // Brokers send the requests. The group coordinator charges each share partition to its owner.
        budget.usage = budget.usage.of(&Tenant::ShareGroups);
        let journal = Journal::new(batch_size_max, millis(config.write_timeout_ms));
        Self {
            config,
            batch_size_max,
            phase: Phase::Loading,
            now: Now::default(),
            image,
            states: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            last_snapshot: Offset::ZERO,
            pruned: Offset::ZERO,
            next_prune: Monotonic::NEVER,
            next_cold_snapshots: Monotonic::NEVER,
            journal,
            memory: budget.charge(0),
            budget,
            effects: VecDeque::new(),
        }
    }

    /// Applies changes of the topic's `max.message.bytes` and of `ottla.coordinator.memory.max.bytes`.
    pub fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize) {
        self.batch_size_max = batch_size_max;
        self.journal.set_batch_size_max(batch_size_max);
        self.budget.limit = memory_size_max;
    }

    /// Returns the estimated bytes that the response to `request` copies from the coordinator's state.
    #[must_use]
    pub fn response_size(&self, request: &ShareStateRequest) -> usize {
        match request.operation {
            Operation::Read { .. } => {
                self.states.get(&request.key).map_or(0, |state| size_of_val(&*state.batches))
            }
            _ => 0,
        }
    }

    /// Replays one record of the log. Records of newer types and versions are skipped.
    ///
    /// Errors: the record cannot be decoded. The partition must not be served then.
    pub fn load(&mut self, offset: Offset, key: &[u8], value: Option<&[u8]>) -> Result<(), LoadError> {
        if let Some((mut key, change)) = record::decode(offset, key, value)? {
            // The partitions of a group share one copy of its id.
            let neighbors = [self.states.range(..&key).next_back(), self.states.range(&key..).next()];
            if let Some((known, _)) =
                neighbors.into_iter().flatten().find(|(neighbor, _)| neighbor.group == key.group)
            {
                key.group = Arc::clone(&known.group);
            }

            self.committed_record(offset, replay_of(&key, &change));
            self.replay(&key, change);
        }
        Ok(())
    }

    /// Activates the coordinator. The whole log must be replayed and committed.
    pub fn loaded(&mut self, now: Now) {
        assert_eq!(self.phase, Phase::Loading, "the log is loaded only once");
        self.now = now;
        self.phase = Phase::Active;
        self.next_prune = now.mono + millis(self.config.prune_interval_ms);
        self.next_cold_snapshots = now.mono + millis(self.config.cold_snapshot_interval_ms);
        self.clean_up_missing_topics();
    }

    /// Deletes the state of topics that are missing from the image, such as those deleted while no
    /// coordinator was active.
    fn clean_up_missing_topics(&mut self) {
        // An image without topics may mean that no metadata has arrived yet.
        if self.image.topics.is_empty() {
            return;
        }
        let topics: BTreeSet<TopicId> = self.states.keys().map(|key| key.topic_id).collect_set();
        let lost: Vec<TopicId> = topics.into_iter().filter(|id| !self.image.keeps_topic(*id)).collect();
        self.topics_deleted(&lost);
    }

    /// Fails all pending requests with NOT_COORDINATOR after the broker has lost leadership of the partition.
    /// Drain the effects once more afterwards; they are only responses.
    pub fn unload(&mut self) {
        self.phase = Phase::Unloaded;
        self.effects.retain(|effect| matches!(effect, Effect::Respond { .. }));
        for mut done in self.journal.drain() {
            self.finish(&mut done, WriteResult::Rejected(ErrorCode::NOT_COORDINATOR));
        }
        self.states = BTreeMap::new();
        self.memory.resize(0);
        self.next_prune = Monotonic::NEVER;
        self.next_cold_snapshots = Monotonic::NEVER;
    }

    /// Handles one input. The resulting effects are returned by [`Self::poll_effect`].
    pub fn handle(&mut self, input: Input, now: Now) {
        self.now = now;
        match input {
            Input::Request { token, request } => self.request(token, &request),
            Input::Metadata(image) => self.image = image,
            _ if self.phase != Phase::Active => {}
            Input::Appended { batch, result: Ok(base_offset) } => self.journal.appended(batch, base_offset),
            Input::Appended { batch, result: Err(error) } => self.rejected(batch, error),
            Input::Committed { end_offset } => {
                while let Some(batch) = self.journal.pop_committed(end_offset) {
                    self.committed(batch);
                }
            }
            Input::TopicsDeleted(topics) => self.topics_deleted(&topics),
            Input::Timer => self.timer(),
        }
    }

    /// Returns the summary of a share partition's state, including uncommitted records, for monitoring.
    /// It starts at the first incomplete record. Returns `None` unless the coordinator is active.
    #[must_use]
    pub fn summary(&self, key: &SharePartitionKey) -> Option<StateSummary> {
        (self.phase == Phase::Active).then(|| progress(self.states.get(key)))
    }

    /// Returns the next effect that the host must perform, if any.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if let Some(effect) = self.effects.pop_front() {
            return Some(effect);
        }
        let (batch, _, records) = self.journal.poll(|replay| match replay {
            Replay::Tombstone(key) => record::to_record(key, &Change::Tombstone),
            Replay::Snapshot(_) | Replay::Update => unreachable!("only tombstones are encoded late"),
        })?;
        Some(Effect::Append { batch, timestamp: self.now.wall, records })
    }

    /// Returns the deadline for the next [`Input::Timer`], or [`Monotonic::NEVER`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        self.next_prune.min(self.next_cold_snapshots).min(self.journal.deadline())
    }

    fn request(&mut self, token: RequestToken, request: &ShareStateRequest) {
        let decided = match self.phase {
            Phase::Active => self.decide(&request.key, &request.operation),
            Phase::Loading => Err((ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, None)),
            Phase::Unloaded => Err((ErrorCode::NOT_COORDINATOR, None)),
        };

        match decided {
            Ok((change, response)) => self.write(&request.key, change, Some((token, response))),
            Err((error, text)) => {
                let response =
                    ShareStateResponse::Rejected(error, text.unwrap_or(error.message()).to_owned());
                self.effects.push_back(Effect::Respond { token, response });
            }
        }
    }

    /// Returns the change to write for a request, if any, and its response.
    fn decide(
        &self,
        key: &SharePartitionKey,
        operation: &Operation,
    ) -> Result<(Option<Change>, ShareStateResponse), Rejection> {
        if key.partition < 0 {
            return Err((ErrorCode::INVALID_REQUEST, Some("The partition id cannot be a negative number.")));
        }

        let state = self.states.get(key);
        match operation {
            Operation::Initialize { state_epoch, start_offset } => {
                if *state_epoch < 0 {
                    return Err((
                        ErrorCode::INVALID_REQUEST,
                        Some("The state epoch cannot be a negative number."),
                    ));
                }
                check_state_epoch(state, *state_epoch)?;
                self.check_exists(key)?;

                if let Some(state) = state
                    && is_initialized(state, *state_epoch, *start_offset)?
                {
                    return Ok((None, ShareStateResponse::Done));
                }

                if state.is_none() && self.budget.is_full(Growth::Existing) {
                    return Err((memory::EXHAUSTED, Some(memory::EXHAUSTED_MESSAGE)));
                }
                check_offset(*start_offset)?;

                let snapshot = self.initial(state, *state_epoch, *start_offset);
                Ok((Some(Change::Snapshot(snapshot)), ShareStateResponse::Done))
            }
            Operation::Read { leader_epoch } => {
                let state = state.ok_or((
                    ErrorCode::INVALID_REQUEST,
                    Some("Read operation on uninitialized share partition not allowed."),
                ))?;
                check_leader_epoch(state, *leader_epoch)?;
                self.check_exists(key)?;

                let response = ShareStateResponse::State(PartitionState {
                    state_epoch: state.state_epoch,
                    start_offset: state.start_offset,
                    batches: state.batches.clone(),
                });

                // The read of a new leader records its epoch, which fences the writes of the previous leader.
                if *leader_epoch == LeaderEpoch::UNKNOWN || *leader_epoch == state.leader_epoch_max {
                    return Ok((None, response));
                }
                Ok((Some(self.leader_epoch_change(state, *leader_epoch)), response))
            }
            Operation::Write(write) => {
                let known = state.ok_or((
                    ErrorCode::INVALID_REQUEST,
                    Some("Write operation on uninitialized share partition not allowed."),
                ))?;
                check_leader_epoch(known, write.leader_epoch)?;
                check_state_epoch(state, write.state_epoch)?;
                self.check_exists(key)?;

                check_offset(write.start_offset)?;
                write.batches.iter().try_for_each(check_batch)?;
                self.check_growth(key, known, write)?;

                let change = self.write_change(known, write, LeaderEpoch::UNKNOWN);
                Ok((Some(change), ShareStateResponse::Done))
            }
            Operation::ReadSummary => {
                self.check_exists(key)?;
                Ok((None, ShareStateResponse::Summary(summary(state))))
            }
            Operation::ReadProgress => {
                self.check_exists(key)?;
                Ok((None, ShareStateResponse::Summary(progress(state))))
            }
            Operation::Delete => {
                self.check_exists(key)?;
                Ok((state.map(|_| Change::Tombstone), ShareStateResponse::Done))
            }
        }
    }

    /// Checks that the state after `write` fits the memory budget and one snapshot record. Updates alone
    /// could grow a state until no snapshot of it can be written, and then the log could never be pruned.
    fn check_growth(
        &self,
        key: &SharePartitionKey,
        state: &ShareState,
        write: &StateWrite,
    ) -> Result<(), Rejection> {
        let fits = |count: usize| {
            SNAPSHOT_SIZE + KEY_SIZE + key.group.len() + count * STATE_BATCH_SIZE <= self.batch_size_max
        };

        // Combining n ranges yields fewer than 2n. So most writes are accepted without combining them.
        if fits(2 * (state.batches.len() + write.batches.len())) && !self.budget.is_full(Growth::Existing) {
            return Ok(());
        }

        let too_large =
            (from_append(ErrorCode::RECORD_LIST_TOO_LARGE), Some("The state does not fit one record."));
        if !fits(write.batches.len()) {
            return Err(too_large);
        }

        // A write that does not grow the state is always accepted, so that a share partition can shrink it.
        let batches = state.batches.iter().chain(&write.batches).copied();
        match super::combine(batches, state.start_offset.max(write.start_offset)).len() {
            count if count <= state.batches.len() => Ok(()),
            count if !fits(count) => Err(too_large),
            count if count > PREPAID_STATE_BATCHES && self.budget.is_full(Growth::Existing) => {
                Err((memory::EXHAUSTED, Some(memory::EXHAUSTED_MESSAGE)))
            }
            _ => Ok(()),
        }
    }

    fn check_exists(&self, key: &SharePartitionKey) -> Result<(), Rejection> {
        let topic = self.image.topics.by_id(key.topic_id);
        let exists = topic.is_some_and(|topic| topic.partitions.contains_key(&key.partition));
        if exists { Ok(()) } else { Err((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None)) }
    }

    /// Returns the state after an initialization, which has no batches.
    fn initial(
        &self,
        before: Option<&Arc<ShareState>>,
        state_epoch: i32,
        start_offset: Offset,
    ) -> ShareState {
        let now_ms = self.now.wall.0;
        ShareState {
            snapshot_epoch: before.map_or(0, |before| before.snapshot_epoch.wrapping_add(1)),
            state_epoch,
            leader_epoch: LeaderEpoch(0),
            start_offset,
            delivery_complete_count: if start_offset == Offset::UNKNOWN { -1 } else { 0 },
            batches: Vec::new(),
            create_timestamp: now_ms,
            write_timestamp: now_ms,
            leader_epoch_max: LeaderEpoch(0),
            state_epoch_max: state_epoch,
            updates: 0,
        }
    }

    /// Returns the change that records a new leader epoch, which fences writes of the previous leader.
    fn leader_epoch_change(&self, state: &ShareState, leader_epoch: LeaderEpoch) -> Change {
        let write = StateWrite {
            state_epoch: state.state_epoch,
            leader_epoch,
            start_offset: state.start_offset,
            delivery_complete_count: state.delivery_complete_count,
            batches: Vec::new(),
        };
        self.write_change(state, &write, leader_epoch)
    }

    fn write_change(&self, state: &ShareState, write: &StateWrite, leader_epoch: LeaderEpoch) -> Change {
        state.write(write, leader_epoch, self.config.updates_per_snapshot, self.now.wall.0)
    }

    /// Writes `change`, if any, and sends `reply` when it and all earlier records are committed.
    fn write(
        &mut self,
        key: &SharePartitionKey,
        change: Option<Change>,
        reply: Option<(RequestToken, ShareStateResponse)>,
    ) {
        // A response without a change may still reflect records that are not committed yet.
        let Some(change) = change else {
            if let Err(mut done) = self.journal.push_after_all(Done { reply, undo: None }, self.now) {
                self.finish(&mut done, WriteResult::Committed);
            }
            return;
        };

        // The change is replayed at once, so that later decisions see it. A tombstone is encoded only when
        // its batch is appended.
        let replay = replay_of(key, &change);
        let record = (change != Change::Tombstone).then(|| record::to_record(key, &change));
        let before = self.replay(key, change);
        let done = Done { reply, undo: Some((key.clone(), before)) };

        match record {
            None => self.journal.push_tombstone(replay, KEY_SIZE + key.group.len(), Some(done), self.now),
            Some(record) => {
                let records = vec![(record, replay)];
                self.journal.push(Decision { kind: BatchKind::Plain, records, done }, self.now);
            }
        }
    }

    /// Applies a change and returns the previous state. Apart from rollbacks, this is the only writer of
    /// `states`.
    fn replay(&mut self, key: &SharePartitionKey, change: Change) -> Option<Arc<ShareState>> {
        let before = self.states.get(key).map(|state| &**state);
        let state = change.replay(before);
        self.replace_state(key.clone(), state.map(Arc::new))
    }

    /// Sets or removes a state, and returns the previous one.
    fn replace_state(
        &mut self,
        key: SharePartitionKey,
        state: Option<Arc<ShareState>>,
    ) -> Option<Arc<ShareState>> {
        // The group id counts for each partition, because each periodic snapshot copies it.
        let base_size = 350 + key.group.len();
        let size = |state: &Option<Arc<ShareState>>| {
            state.as_ref().map_or(0, |state| base_size + state.batches.len() * size_of::<StateBatch>())
        };

        let added = size(&state);
        let before = match state {
            Some(state) => self.states.insert(key, state),
            None => self.states.remove(&key),
        };
        adjust(&mut self.memory, added, size(&before));
        before
    }

    fn committed(&mut self, batch: Batch<Replay, Done>) {
        let mut offset = batch.base_offset;
        for replay in batch.replays {
            self.committed_record(offset, replay);
            offset = offset.next();
        }

        for mut done in batch.done {
            self.finish(&mut done, WriteResult::Committed);
        }
    }

    fn committed_record(&mut self, offset: Offset, replay: Replay) {
        match replay {
            Replay::Update => return,
            Replay::Snapshot(key) => self.snapshots.insert(key, offset),
            Replay::Tombstone(key) => self.snapshots.remove(&key),
        };
        self.last_snapshot = offset;
    }

    /// Handles a rejected batch, which also fails all later decisions. Their requests get errors in order.
    /// The decisions are rolled back in reverse order, so that each rollback finds the state that its
    /// decision left.
    fn rejected(&mut self, batch: AppendToken, error: ErrorCode) {
        let (mut batches, errors) = self.journal.rejected(batch, error);
        for (at, batch) in batches.iter_mut().enumerate() {
            for (index, done) in batch.done.iter_mut().enumerate() {
                self.finish(done, WriteResult::Rejected(errors.of(at, index)));
            }
        }

        for done in batches.into_iter().rev().flat_map(|batch| batch.done.into_iter().rev()) {
            if let Some((key, before)) = done.undo {
                self.replace_state(key, before);
            }
        }
    }

    fn finish(&mut self, done: &mut Done, result: WriteResult) {
        let Some((token, response)) = done.reply.take() else { return };
        let response = match result.error() {
            None => response,
            Some(error) => {
                let error = from_append(error);
                ShareStateResponse::Rejected(error, error.message().to_owned())
            }
        };
        self.effects.push_back(Effect::Respond { token, response });
    }

    /// Deletes the state of deleted topics. Source: Kafka `ShareCoordinatorShard.maybeCleanupShareState`.
    fn topics_deleted(&mut self, topics: &[TopicId]) {
        let topics = topics.iter().collect_set();
        let deleted = self.states.keys().filter(|key| topics.contains(&key.topic_id));
        for key in deleted.cloned().collect::<Vec<_>>() {
            self.write(&key, Some(Change::Tombstone), None);
        }
    }

    fn timer(&mut self) {
        let now = self.now.mono;

        // The requests get an error, but the rollback entries stay, because the log may still reject the
        // batch.
        for (batch, mut dones) in self.journal.take_expired(now) {
            for done in &mut dones {
                self.finish(done, WriteResult::TimedOut);
            }
            self.journal.put_back(batch, dones);
        }

        if self.next_prune <= now {
            self.next_prune = now + millis(self.config.prune_interval_ms);
            // The log may have rejected the tombstones of a deleted topic.
            self.clean_up_missing_topics();
            self.prune();
        }

        if self.next_cold_snapshots <= now {
            self.next_cold_snapshots = now + millis(self.config.cold_snapshot_interval_ms);
            self.snapshot_cold();
        }
    }

    /// Requests the deletion of all records before the oldest snapshot that is still needed.
    /// Source: Kafka `ShareCoordinatorOffsetsManager`.
    fn prune(&mut self) {
        // Without any share partition, everything before the last tombstone can go.
        let before = self.snapshots.values().min().copied().unwrap_or(self.last_snapshot);
        if before > self.pruned {
            self.pruned = before;
            self.effects.push_back(Effect::DeleteRecords { before });
        }
    }

    /// Writes new snapshots of idle share partitions, so that they do not block pruning.
    /// Source: Kafka `ShareCoordinatorShard.snapshotColdPartitions`.
    fn snapshot_cold(&mut self) {
        // Without any new record, further snapshots would not make the log shorter. Source: KAFKA-21228.
        if self.states.values().all(|state| state.is_unchanged_since_cold_snapshot()) {
            return;
        }

        let now_ms = self.now.wall.0;
        let interval_ms = i64::from(self.config.cold_snapshot_interval_ms);
        let cold = self.states.iter().filter(|(_, state)| now_ms - state.write_timestamp >= interval_ms);
        let cold = cold.map(|(key, state)| {
            let snapshot = ShareState {
                snapshot_epoch: state.snapshot_epoch.wrapping_add(1),
                write_timestamp: now_ms,
                ..(**state).clone()
            };
            (key.clone(), snapshot)
        });

        for (key, snapshot) in cold.collect::<Vec<_>>() {
            self.write(&key, Some(Change::Snapshot(snapshot)), None);
        }
    }
}

fn replay_of(key: &SharePartitionKey, change: &Change) -> Replay {
    match change {
        Change::Snapshot(_) => Replay::Snapshot(key.clone()),
        Change::Update(_) => Replay::Update,
        Change::Tombstone => Replay::Tombstone(key.clone()),
    }
}

fn check_leader_epoch(state: &ShareState, leader_epoch: LeaderEpoch) -> Result<(), Rejection> {
    if leader_epoch != LeaderEpoch::UNKNOWN && state.leader_epoch_max > leader_epoch {
        return Err((ErrorCode::FENCED_LEADER_EPOCH, None));
    }
    Ok(())
}

fn check_state_epoch(state: Option<&Arc<ShareState>>, state_epoch: i32) -> Result<(), Rejection> {
    if state_epoch != -1 && state.is_some_and(|state| state.state_epoch_max > state_epoch) {
        return Err((ErrorCode::FENCED_STATE_EPOCH, None));
    }
    Ok(())
}

/// Returns `true` if an initialization must succeed without changing `state`, because it is a retry. A retry
/// may arrive long after the successful attempt, and must not undo later acknowledgements.
///
/// Errors: `FENCED_STATE_EPOCH` if the initialization may be a retry as well as a new reset.
/// Source: KAFKA-21516.
fn is_initialized(state: &ShareState, state_epoch: i32, start_offset: Offset) -> Result<bool, Rejection> {
    // A retry without a start offset can have a higher epoch: the group epoch of its time.
    if start_offset == Offset::UNKNOWN {
        return Ok(state.state_epoch == state_epoch || state.start_offset != Offset::UNKNOWN);
    }
    if state.state_epoch != state_epoch {
        return Ok(false);
    }

    // The group coordinator of Kafka 4.4 sends consecutive resets in one epoch. Such a reset cannot be told
    // from a retry, so it succeeds only if the state already is the requested one.
    if state.start_offset != start_offset || !state.batches.is_empty() {
        let text = "The offsets were already set in this group epoch. Delete them, and then set them again.";
        return Err((ErrorCode::FENCED_STATE_EPOCH, Some(text)));
    }
    Ok(true)
}

fn summary(state: Option<&Arc<ShareState>>) -> StateSummary {
    match state {
        Some(state) => StateSummary {
            state_epoch: state.state_epoch,
            leader_epoch: state.leader_epoch,
            start_offset: state.start_offset,
            delivery_complete_count: state.delivery_complete_count,
        },
        None => StateSummary {
            state_epoch: 0,
            leader_epoch: LeaderEpoch(0),
            start_offset: Offset::UNKNOWN,
            delivery_complete_count: -1,
        },
    }
}

/// Returns the summary that starts at the first incomplete record.
fn progress(state: Option<&Arc<ShareState>>) -> StateSummary {
    let mut summary = summary(state);
    summary.skip_complete(state.into_iter().flat_map(|state| state.batches.iter().copied()));
    summary
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Rejects a state batch with which the share partition could not be loaded.
fn check_batch(batch: &StateBatch) -> Result<(), Rejection> {
    let is_range = (Offset::ZERO..=batch.last_offset).contains(&batch.first_offset);
    if !is_range || batch.delivery_count < 0 || !DELIVERY_STATES.contains(&batch.delivery_state) {
        let text = "A state batch has invalid offsets, a negative delivery count or an unknown state.";
        return Err((ErrorCode::INVALID_REQUEST, Some(text)));
    }
    check_offset(batch.last_offset)
}

/// Rejects an offset with which the share partition could not be loaded.
fn check_offset(offset: Offset) -> Result<(), Rejection> {
    if offset > crate::share_partition::OFFSET_MAX {
        return Err((ErrorCode::INVALID_REQUEST, Some("The offset is too large.")));
    }
    Ok(())
}
