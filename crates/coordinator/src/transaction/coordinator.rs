//! The state machine that coordinates one partition of `__transaction_state`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::TransactionConfig;
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::clock::SharedClock;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use super::end::EndReply;
use super::error::{add_response, from_append, init_error};
use super::interface::{Effect, Input, MarkerToken, ProducerIds, TransactionRequest, TransactionResponse};
use super::markers::{Completion, MarkerRequest};
use super::metadata::Metadata;
use super::partitions::QueuedAdd;
use super::record::{self, LoadError};
use super::scans::Scans;
use super::state::TransactionState;
use crate::host::{AppendToken, RequestToken};
use crate::journal::{Batch, BatchKind, Decision, Journal, WriteResult, default_batch_size_max};
use crate::memory::{MemoryBudget, is_adopted};
use crate::messages::{ErrorCode, InitProducerIdResponse};
use crate::timers::{Timer, Timers};

/// Maximum time that a response waits for its record to be committed.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The coordinator of the transactional ids of one partition of `__transaction_state`, on the broker that
/// leads it.
///
/// Lifecycle: call [`new`](Self::new); pass every record of the log in order to [`load`](Self::load); call
/// [`loaded`](Self::loaded); then pass inputs to [`handle`](Self::handle). The host passes all available
/// inputs and then drains [`poll_effect`](Self::poll_effect). When the broker loses leadership of the
/// partition, [`unload`](Self::unload) fails all pending requests.
///
/// Every request gets exactly one response. If the request changes a transaction, the response is sent when
/// its record is committed, or fails with COORDINATOR_NOT_AVAILABLE after the append timeout. A transactional
/// id has at most one pending transition; meanwhile its other requests get CONCURRENT_TRANSACTIONS.
#[derive(Debug)]
pub struct TransactionCoordinator {
    pub(super) config: TransactionConfig,
    /// Level of the feature `transaction.version`: 1 writes flexible records, 2 bumps the epoch for each
    /// transaction.
    pub(super) transaction_version: i16,
    /// Leader epoch of the partition. Markers carry it, so that partition leaders can fence an old
    /// coordinator.
    pub(super) coordinator_epoch: LeaderEpoch,
    pub(super) phase: Phase,
    pub(super) now: Now,
    pub(super) transactions: BTreeMap<Arc<str>, Transaction>,
    /// In-flight [`Effect::WriteMarkers`] requests.
    pub(super) marker_requests: BTreeMap<MarkerToken, MarkerRequest>,
    /// The number of the next [`MarkerToken`]. Its high 32 bits start as the coordinator epoch.
    pub(super) next_marker_token: u64,
    pub(super) scans: Scans,
    pub(super) timers: Timers<TimerKey>,
    journal: Journal<Replay, Done>,
    pub(super) memory: MemoryBudget,
    pub(super) clock: SharedClock,
    /// The sender of the current request.
    pub(super) sender: Tenant,
    pub(super) effects: VecDeque<Effect>,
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

/// The owner and purpose of a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TimerKey {
    /// The scan for timed-out transactions.
    TimedOut,
    /// The scan for expired transactional ids.
    Expired,
    /// The retry of a transactional id's markers or completion record.
    Retry(Arc<str>),
    /// The timeout of a transactional id's queued AddPartitions requests.
    QueuedAdds(Arc<str>),
}

/// The state of one transactional id.
#[derive(Debug)]
pub(super) struct Transaction {
    /// The committed metadata. Only [`TransactionCoordinator::replay`] changes it, except that partitions are
    /// removed as their markers are written.
    pub(super) metadata: Metadata,
    /// The target state of the pending transition. No other transition may start while it is set.
    pub(super) pending: Option<TransactionState>,
    /// Set while the transaction's markers and completion record are being written.
    pub(super) completion: Option<Completion>,
    /// The backoff before failed markers, or a rejected completion record, are written again.
    pub(super) retry: Timer,
    /// AddPartitions requests that wait for the pending transition.
    pub(super) queued: Vec<QueuedAdd>,
    /// The timeout of `queued`, which starts with its first request.
    pub(super) queue_timer: Timer,
    /// The timeout of the open transaction, on the monotonic clock. The log stores the start in wall-clock
    /// time, which may jump.
    pub(super) times_out_at: Monotonic,
    /// `true` if one of the topics of the latest transaction was restored while it was open.
    pub(super) spans_restore: bool,
    /// The reservation for [`memory_size`], which is charged to the id's owner.
    pub(super) memory: Reservation,
}

/// Returns the estimated memory of a transactional id with `metadata`, in bytes.
pub(super) fn memory_size(id: &str, metadata: &Metadata) -> usize {
    600 + id.len() + metadata.partitions.iter().map(|partition| 80 + partition.topic.len()).sum::<usize>()
}

impl Transaction {
    pub(super) fn new(id: &str, metadata: Metadata, budget: &MemoryBudget) -> Self {
        Self {
            memory: budget.charge(memory_size(id, &metadata)),
            metadata,
            pending: None,
            completion: None,
            retry: Timer::default(),
            queued: Vec::new(),
            queue_timer: Timer::default(),
            times_out_at: Monotonic::NEVER,
            spans_restore: false,
        }
    }

    /// Returns `true` if the open transaction may only be aborted, because it spans a restore. The result of
    /// a two-phase transaction is left to its external coordinator.
    pub(super) fn is_commit_forbidden(&self) -> bool {
        self.spans_restore && !self.metadata.is_two_phase_commit()
    }

    /// Sets `times_out_at` from the transaction's start time. The elapsed time is clamped to the timeout,
    /// because the wall clock may have jumped.
    fn update_timeout(&mut self, now: Now) {
        let metadata = &self.metadata;
        if metadata.state != TransactionState::Ongoing {
            self.times_out_at = Monotonic::NEVER;
            return;
        }

        let timeout_ms = i64::from(metadata.timeout_ms).max(0);
        let elapsed_ms = now.wall.0.saturating_sub(metadata.start_timestamp.0).clamp(0, timeout_ms);
        self.times_out_at = now.mono + Duration::from_millis((timeout_ms - elapsed_ms).unsigned_abs());
    }
}

/// A committed record to replay: the transactional id and its metadata, or `None` for a tombstone.
type Replay = (Arc<str>, Option<Metadata>);

/// A request that waits for its record to be committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRequest {
    pub(super) token: RequestToken,
    /// Version of the request and of its response.
    pub(super) api_version: i16,
}

/// The action to take when a transition is committed, rejected or timed out. A request is removed once its
/// response is sent.
#[derive(Debug)]
pub(super) enum Done {
    /// Returns the id and epoch to a producer.
    Initialized { request: Option<PendingRequest>, producer_id: ProducerId, producer_epoch: ProducerEpoch },
    /// Responds to the AddPartitions requests of the transition.
    Added { requests: Vec<PendingRequest> },
    /// Starts writing the markers of a prepared transaction, and responds.
    Prepared { id: Arc<str>, reply: Option<EndReply> },
    /// Cleans up after a completed transaction.
    Completed { id: Arc<str> },
    /// No action, after the tombstone of an expired id.
    Removed,
}

impl TransactionCoordinator {
    /// Creates an empty coordinator, which responds with COORDINATOR_LOAD_IN_PROGRESS until
    /// [`loaded`](Self::loaded) is called. `transaction_version` is the level of the feature
    /// `transaction.version`, and `coordinator_epoch` is the leader epoch of the partition.
    #[must_use]
    pub fn new(config: TransactionConfig, transaction_version: i16, coordinator_epoch: LeaderEpoch) -> Self {
        Self::with_limits(
            config,
            transaction_version,
            coordinator_epoch,
            default_batch_size_max(),
            MemoryBudget::default(),
        )
    }

    /// Like [`Self::new`], with the topic's `max.message.bytes` as `batch_size_max`, and with the state
    /// charged to `memory`.
    #[must_use]
    pub fn with_limits(
        config: TransactionConfig,
        transaction_version: i16,
        coordinator_epoch: LeaderEpoch,
        batch_size_max: usize,
        memory: MemoryBudget,
    ) -> Self {
        let journal = Journal::new(batch_size_max, APPEND_TIMEOUT);
        Self {
            config,
            transaction_version,
            coordinator_epoch,
            phase: Phase::Loading,
            now: Now::default(),
            transactions: BTreeMap::new(),
            marker_requests: BTreeMap::new(),
            // Tokens include the epoch, because results for an earlier coordinator may still arrive.
            next_marker_token: u64::from(coordinator_epoch.0.cast_unsigned()) << 32,
            scans: Scans::default(),
            timers: Timers::default(),
            journal,
            memory,
            clock: SharedClock::default(),
            sender: Tenant::Unknown,
            effects: VecDeque::new(),
        }
    }

    /// Sets the node's decision whether its wall clock is trusted. Without one, no transactional id expires.
    pub fn set_clock(&mut self, clock: SharedClock) {
        self.clock = clock;
    }

    /// Applies changes of the topic's `max.message.bytes` and of `ottla.coordinator.memory.max.bytes`.
    pub fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize) {
        self.journal.set_batch_size_max(batch_size_max);
        self.memory.limit = memory_size_max;
    }

    /// Sets the sender of the following requests.
    pub fn set_sender(&mut self, sender: Tenant) {
        self.sender = sender;
    }

    /// Returns `true` if the last record exceeds a batch. Perform the effects before the next request: if the
    /// log rejects the record, later ones fail with it.
    #[must_use]
    pub fn has_oversized_decision(&self) -> bool {
        self.journal.has_oversized()
    }

    /// Returns the estimated bytes that the response to `request` copies from the coordinator's state.
    #[must_use]
    pub fn response_size(&self, request: &TransactionRequest) -> usize {
        match request {
            TransactionRequest::DescribeTransactions { transactional_ids: ids } => ids
                .iter()
                .filter_map(|id| self.transactions.get(id.as_str()))
                .map(|transaction| transaction.memory.amount())
                .sum(),
            TransactionRequest::ListTransactions(_) => {
                self.transactions.keys().map(|id| 100 + id.len()).sum()
            }
            _ => 0,
        }
    }

    /// Replays one record of the log. Records of newer types and versions are skipped.
    ///
    /// Errors: the record cannot be decoded. The partition must not be served then.
    pub fn load(&mut self, offset: Offset, key: &[u8], value: Option<&[u8]>) -> Result<(), LoadError> {
        if let Some((id, metadata)) = record::decode(offset, key, value)? {
            self.replay((id.into(), metadata));
        }
        Ok(())
    }

    /// Activates the coordinator and resumes prepared transactions. The whole log must be replayed and
    /// committed: the host waits until the high watermark reaches the log end offset that it had when it
    /// became the leader.
    pub fn loaded(&mut self, now: Now) {
        assert_eq!(self.phase, Phase::Loading, "the log is loaded only once");
        self.now = self.clock.for_timestamps(now);
        self.phase = Phase::Active;

        // The previous coordinator may have written some of the markers. The log does not show which, so all
        // are written again.
        let prepared =
            self.transactions.iter().filter(|(_, transaction)| transaction.metadata.state.is_prepared());
        for id in prepared.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.begin_completion(&id);
        }

        for transaction in self.transactions.values_mut() {
            transaction.update_timeout(now);
        }
        self.schedule_scans();
    }

    /// Fails all pending requests with NOT_COORDINATOR after the broker has lost leadership of the partition.
    /// Drain the effects once more afterwards; they are only responses.
    pub fn unload(&mut self) {
        self.phase = Phase::Unloaded;
        self.effects.retain(|effect| matches!(effect, Effect::Respond { .. }));

        for mut done in self.journal.drain() {
            self.fail_requests(&mut done, ErrorCode::NOT_COORDINATOR);
        }
        for (_, transaction) in std::mem::take(&mut self.transactions) {
            self.release(transaction, ErrorCode::NOT_COORDINATOR);
        }

        self.marker_requests = BTreeMap::new();
        self.timers = Timers::default();
    }

    /// Handles one input. The resulting effects are returned by [`Self::poll_effect`].
    pub fn handle(&mut self, input: Input, now: Now, producer_ids: &mut dyn ProducerIds) {
        self.now = self.clock.for_timestamps(now);
        match input {
            Input::Request { token, api_version, request } => {
                self.request(token, api_version, request, producer_ids);
            }
            Input::TransactionVersion(level) => self.transaction_version = level,
            _ if self.phase != Phase::Active => {}
            Input::Appended { batch, result: Ok(base_offset) } => self.journal.appended(batch, base_offset),
            Input::Appended { batch, result: Err(error) } => self.rejected(batch, error),
            Input::Committed { end_offset } => {
                while let Some(batch) = self.journal.pop_committed(end_offset) {
                    self.committed(batch);
                }
            }
            Input::MarkersWritten { markers, outcomes } => self.markers_written(markers, outcomes),
            Input::TopicRestored(topic) => self.abort_transactions_of(&topic, producer_ids),
            Input::Timer => self.timer(producer_ids),
        }
    }

    /// Returns the next effect that the host must perform, if any.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if let Some(effect) = self.effects.pop_front() {
            return Some(effect);
        }
        let (batch, _, records) =
            self.journal.poll(|(id, _)| record::transaction(id, None, self.transaction_version))?;
        Some(Effect::Append { batch, timestamp: self.now.wall, records })
    }

    /// Returns the deadline for the next [`Input::Timer`], or [`Monotonic::NEVER`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        self.timers.next().min(self.journal.deadline())
    }

    fn request(
        &mut self,
        token: RequestToken,
        api_version: i16,
        request: TransactionRequest,
        producer_ids: &mut dyn ProducerIds,
    ) {
        // A transactional id that was loaded from the log has no owner, and is charged to the first tenant
        // that uses it.
        let id = match &request {
            TransactionRequest::InitProducerId(request) => request.transactional_id.as_deref(),
            TransactionRequest::EndTxn(request) => Some(&*request.transactional_id),
            TransactionRequest::AddPartitions { partitions, .. } => Some(&*partitions.transactional_id),
            _ => None,
        };
        if let Some(Transaction { memory, .. }) = id.and_then(|id| self.transactions.get_mut(id))
            && is_adopted(memory, &self.sender)
        {
            memory.transfer(&self.memory.usage.of(&self.sender));
        }

        match request {
            TransactionRequest::InitProducerId(request) => {
                self.init_producer_id(token, api_version, &request, producer_ids);
            }
            TransactionRequest::AddPartitions { partitions, client_transaction_version } => {
                self.add_partitions(token, api_version, partitions, client_transaction_version);
            }
            TransactionRequest::VerifyPartitions(partitions) => self.verify_partitions(token, &partitions),
            TransactionRequest::EndTxn(request) => self.end_txn(token, api_version, &request, producer_ids),
            TransactionRequest::DescribeTransactions { transactional_ids } => {
                let described = transactional_ids.iter().map(|id| self.describe(id)).collect();
                self.respond(token, TransactionResponse::DescribeTransactions(described));
            }
            TransactionRequest::ListTransactions(request) => {
                let response = self.list(&request);
                self.respond(token, TransactionResponse::ListTransactions(response));
            }
        }
    }

    /// Returns the error for all requests while the coordinator is loading or unloaded.
    pub(super) fn check_active(&self) -> Result<(), ErrorCode> {
        match self.phase {
            Phase::Active => Ok(()),
            Phase::Loading => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            Phase::Unloaded => Err(ErrorCode::NOT_COORDINATOR),
        }
    }

    /// Sends a response.
    pub(super) fn respond(&mut self, token: RequestToken, response: TransactionResponse) {
        self.effects.push_back(Effect::Respond { token, response });
    }

    /// Starts a transition by writing the new `metadata`. No other transition may start until it completes.
    pub(super) fn write(&mut self, id: &Arc<str>, metadata: Metadata, done: Done) {
        if let Some(transaction) = self.transactions.get_mut(id) {
            // A prepared transaction stays pending until its completion record, which this may be.
            debug_assert!(
                transaction.pending.is_none() || transaction.completion.is_some(),
                "a transactional id has at most one pending transition"
            );
            transaction.pending = Some(metadata.state);

            // The larger of the two sizes stays reserved until the record is committed or rejected.
            transaction.memory.resize(transaction.memory.amount().max(memory_size(id, &metadata)));
        }

        let record = record::transaction(id, Some(&metadata), self.transaction_version);
        self.push(id, (record, (Arc::clone(id), Some(metadata))), done);
    }

    /// Writes the tombstone of a transactional id.
    pub(super) fn write_tombstone(&mut self, id: &Arc<str>) {
        if let Some(transaction) = self.transactions.get_mut(id) {
            debug_assert!(transaction.pending.is_none(), "only an idle transactional id expires");
            transaction.pending = Some(TransactionState::Dead);
        }

        // The record type and the length of the id take 4 bytes.
        self.journal.push_tombstone((Arc::clone(id), None), 4 + id.len(), Some(Done::Removed), self.now);
    }

    fn push(&mut self, id: &Arc<str>, record: (crate::host::Record, Replay), done: Done) {
        debug_assert!(self.transactions.contains_key(id), "only a known transactional id has transitions");
        let decision = Decision { kind: BatchKind::Plain, records: vec![record], done };
        self.journal.push(decision, self.now);
    }

    /// Applies a committed record. This is the only writer of logged state.
    fn replay(&mut self, (id, metadata): Replay) {
        match (metadata, self.transactions.get_mut(&id)) {
            (None, _) => {
                if let Some(transaction) = self.transactions.remove(&id) {
                    self.release(transaction, ErrorCode::INVALID_PRODUCER_ID_MAPPING);
                }
            }
            (Some(metadata), None) => {
                let mut transaction = Transaction::new(&id, metadata, &self.memory);
                transaction.update_timeout(self.now);
                self.transactions.insert(id, transaction);
            }
            (Some(metadata), Some(transaction)) => {
                let is_same_phase = transaction.metadata.state == metadata.state
                    && transaction.metadata.start_timestamp == metadata.start_timestamp;

                transaction.memory.resize(memory_size(&id, &metadata));
                transaction.metadata = metadata;
                transaction.pending = None;

                // A record that only adds partitions leaves the deadline as it is. `spans_restore` ends with
                // its transaction, except that the log message of an abort still needs it.
                if !is_same_phase {
                    transaction.spans_restore &= transaction.metadata.state == TransactionState::PrepareAbort;
                    transaction.update_timeout(self.now);
                }
            }
        }
    }

    /// Replays the records of a committed batch, and then performs the actions that waited for them.
    fn committed(&mut self, batch: Batch<Replay, Done>) {
        let mut ids: Vec<Arc<str>> = Vec::with_capacity(batch.replays.len());
        for replay in batch.replays {
            ids.push(Arc::clone(&replay.0));
            self.replay(replay);
        }

        for mut done in batch.done {
            match &mut done {
                Done::Initialized { request, producer_id, producer_epoch } => {
                    if let Some(PendingRequest { token, .. }) = request.take() {
                        let response = InitProducerIdResponse {
                            producer_id: producer_id.0,
                            producer_epoch: producer_epoch.0,
                            ..InitProducerIdResponse::default()
                        };
                        self.respond(token, TransactionResponse::InitProducerId(response));
                    }
                }
                Done::Added { requests } => {
                    for PendingRequest { token, api_version } in requests.drain(..) {
                        self.respond(token, add_response(ErrorCode::NONE, api_version));
                    }
                }
                Done::Prepared { id, reply } => {
                    self.maybe_log_abort(id, *reply);
                    self.begin_completion(id);
                    if let Some(reply) = reply.take() {
                        self.respond_prepared(id, reply);
                    }
                }
                Done::Completed { id } => self.finish_completion(id),
                Done::Removed => {}
            }
        }

        // The queued requests come last, because an action above may have started the next transition.
        for id in ids {
            self.add_queued(&id);
        }
    }

    /// Handles a rejected batch, which cancels its transitions and those of all later batches.
    fn rejected(&mut self, batch: AppendToken, error: ErrorCode) {
        let (batches, errors) = self.journal.rejected(batch, error);
        for (at, batch) in batches.into_iter().enumerate() {
            for (id, _) in &batch.replays {
                self.undo(id);
            }

            for (index, mut done) in batch.done.into_iter().enumerate() {
                if let Done::Completed { id } = &done {
                    self.retry_later(id);
                }
                self.fail_requests(&mut done, from_append(errors.of(at, index)));
            }

            for (id, _) in &batch.replays {
                self.add_queued(id);
            }
        }
    }

    /// Cancels the pending transition of `id` after the log has rejected it.
    fn undo(&mut self, id: &Arc<str>) {
        let Some(transaction) = self.transactions.get_mut(id) else { return };
        if transaction.completion.is_some() {
            // The completion record is retried, so the transition stays pending.
            return;
        }

        transaction.pending = None;
        transaction.memory.resize(memory_size(id, &transaction.metadata));
        if transaction.metadata.producer_epoch == ProducerEpoch::NONE {
            // The id's first record was rejected, so the id does not exist.
            if let Some(transaction) = self.transactions.remove(id) {
                self.release(transaction, ErrorCode::INVALID_PRODUCER_ID_MAPPING);
            }
        }
    }

    /// Cancels the timers of a removed transactional id, and fails its queued requests with `error`.
    fn release(&mut self, mut transaction: Transaction, error: ErrorCode) {
        self.timers.cancel(&mut transaction.retry);
        self.timers.cancel(&mut transaction.queue_timer);
        for add in transaction.queued {
            self.respond(add.token, add_response(error, add.api_version));
        }
    }

    /// Responds with `error` to the requests that wait for `done`, and removes them from it.
    fn fail_requests(&mut self, done: &mut Done, error: ErrorCode) {
        match done {
            Done::Initialized { request, .. } => {
                if let Some(PendingRequest { token, api_version }) = request.take() {
                    self.respond(token, init_error(error, api_version));
                }
            }
            Done::Added { requests } => {
                for PendingRequest { token, api_version } in requests.drain(..) {
                    self.respond(token, add_response(error, api_version));
                }
            }
            Done::Prepared { reply, .. } => {
                if let Some(reply) = reply.take() {
                    self.fail_end_reply(reply, error);
                }
            }
            Done::Completed { .. } | Done::Removed => {}
        }
    }

    fn timer(&mut self, producer_ids: &mut dyn ProducerIds) {
        let now = self.now.mono;

        // The requests of a batch that has timed out get an error. Its actions stay, because the batch may
        // still be committed, and a prepared transaction must then get its markers.
        if let Some(error) = WriteResult::TimedOut.error() {
            for (batch, mut dones) in self.journal.take_expired(now) {
                for done in &mut dones {
                    self.fail_requests(done, from_append(error));
                }
                self.journal.put_back(batch, dones);
            }
        }

        while let Some((entry, key)) = self.timers.pop(now) {
            match key {
                TimerKey::TimedOut => self.on_timeout_scan_timer(&entry, producer_ids),
                TimerKey::Expired => self.on_expiry_scan_timer(&entry),
                TimerKey::Retry(id) => self.on_retry_timer(&entry, &id),
                TimerKey::QueuedAdds(id) => self.expire_queued_adds(&entry, &id),
            }
        }
    }
}
