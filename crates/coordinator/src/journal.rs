//! Accumulator that batches a coordinator's decisions and tracks them until they are committed.
//!
//! ```text
//!   push           poll           appended(Ok)  committed
//!   ----> accumulating ----> appending ----> written ----> replayed, responses sent
//!                                |
//!                                | appended(Err): this batch and all later decisions are rolled back
//! ```
//!
//! At most one append is in flight. Later decisions accumulate meanwhile, so a rejected batch fails only
//! decisions that are not in the log either. Any number of appended batches may wait to be committed.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_metadata::config::TopicConfig;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, ProducerEpoch, ProducerId};

use crate::group::TxnMarker;
use crate::host::{AppendToken, Record};

/// The records of a decision, each with the action that replays it.
pub(crate) type Records<R> = Vec<(Record, R)>;

/// The type of a batch. Only decisions of the same type share a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchKind {
    /// Non-transactional records.
    Plain,
    /// Records of one producer's transaction.
    Transactional(ProducerId, ProducerEpoch),
    /// A transaction marker, which has a batch of its own.
    Marker(TxnMarker),
}

/// A set of records that is written atomically, and the action that completes it.
///
/// `R` describes how a record is replayed, and `D` the action on commit, timeout or rejection.
#[derive(Debug)]
pub(crate) struct Decision<R, D> {
    /// The type of batch that the records need.
    pub(crate) kind: BatchKind,
    /// The records, in log order.
    pub(crate) records: Records<R>,
    /// The completion action.
    pub(crate) done: D,
}

/// The result of writing a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteResult {
    /// The records are committed.
    Committed,
    /// The records were not committed within the timeout. The final result is reported later.
    TimedOut,
    /// The records are not in the log, and never will be.
    Rejected(ErrorCode),
}

impl WriteResult {
    /// Returns the error code, or `None` for a commit.
    pub(crate) fn error(self) -> Option<ErrorCode> {
        match self {
            Self::Committed => None,
            Self::TimedOut => Some(ErrorCode::REQUEST_TIMED_OUT),
            Self::Rejected(error) => Some(error),
        }
    }
}

/// A batch of decisions.
#[derive(Debug)]
pub(crate) struct Batch<R, D> {
    token: AppendToken,
    kind: BatchKind,
    /// The records to append. Empty once [`Journal::poll`] has returned them. `None` is a tombstone that is
    /// encoded only then.
    records: Vec<Option<Record>>,
    /// The replay action of each record, in order.
    pub(crate) replays: Vec<R>,
    /// The completion action of each decision, in order. Taken when the batch times out, to fail its
    /// requests.
    pub(crate) done: Vec<D>,
    /// The time at which the pending responses time out.
    deadline: Monotonic,
    /// Estimated size on the wire, in bytes.
    size: usize,
    /// Offset of the first record.
    pub(crate) base_offset: Offset,
    /// Offset after the last record.
    end_offset: Offset,
}

/// Size of a record batch header, in bytes.
const BATCH_OVERHEAD: usize = 61;
/// Maximum size in bytes of a record without its key and value: its length, attributes, two deltas, the
/// lengths of key and value, and the header count.
pub(crate) const RECORD_OVERHEAD: usize = 5 + 1 + 5 + 5 + 5 + 5 + 1;

/// Maximum uncompressed size of the records of one atomic decision, in bytes, whatever `max.message.bytes`
/// is.
pub(crate) const DECISION_SIZE_MAX: usize = 64 << 20;
/// Maximum compression ratio that a decision may need to fit one batch.
const COMPRESSION_RATIO_MAX: usize = 8;
/// Uncommitted bytes above which batches of tombstones wait, so that a large deletion does not occupy the
/// shard.
const UNCOMMITTED_SIZE_MAX: usize = 8 << 20;

/// The queue of decisions that are not yet committed.
#[derive(Debug)]
pub(crate) struct Journal<R, D> {
    /// Batches that [`Self::poll`] has not returned yet, in order. Decisions are added to the last one.
    accumulating: VecDeque<Batch<R, D>>,
    /// The batch whose append is in flight.
    appending: Option<Batch<R, D>>,
    /// Appended batches in offset order. Batches that timed out stay, so that they are replayed on commit.
    written: VecDeque<Batch<R, D>>,
    /// Total size of `written`, in bytes.
    written_size: usize,
    /// Number of batches so far, which is the next [`AppendToken`].
    batch_count: u64,
    /// Size in bytes up to which decisions share a batch: `max.message.bytes`.
    batch_size_max: usize,
    /// Time from the start of a batch until its responses time out.
    timeout: Duration,
}

/// The errors for the decisions that fail with a rejected batch. The cause may be a single oversized record
/// or a stale marker. Only the decision known to be the cause gets that error; all others get a retriable
/// one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RejectionErrors {
    first: ErrorCode,
    others: ErrorCode,
}

impl RejectionErrors {
    /// Returns the error for decision number `done` of failed batch number `batch`.
    pub(crate) fn of(self, batch: usize, done: usize) -> ErrorCode {
        if (batch, done) == (0, 0) { self.first } else { self.others }
    }
}

impl<R, D> Journal<R, D> {
    pub(crate) fn new(batch_size_max: usize, timeout: Duration) -> Self {
        Self {
            accumulating: VecDeque::new(),
            appending: None,
            written: VecDeque::new(),
            written_size: 0,
            batch_count: 0,
            batch_size_max,
            timeout,
        }
    }

    /// Applies a change of `max.message.bytes` to batches that are started from now on.
    pub(crate) fn set_batch_size_max(&mut self, batch_size_max: usize) {
        self.batch_size_max = batch_size_max;
    }

    /// Returns the uncompressed size, in bytes, above which a decision is rejected before its records are
    /// built.
    pub(crate) fn decision_size_max(&self) -> usize {
        self.batch_size_max.saturating_mul(COMPRESSION_RATIO_MAX).min(DECISION_SIZE_MAX)
    }

    /// Adds a decision, to the last batch if it fits, and returns the token of its batch. A decision that
    /// exceeds the batch size gets a batch of its own, which the log may reject.
    pub(crate) fn push(&mut self, decision: Decision<R, D>, now: Now) -> AppendToken {
        let Decision { kind, records, done } = decision;
        let batch = self.reserve(kind, records.iter().map(|(record, _)| record_size(record)).sum(), now);

        batch.done.push(done);
        for (record, replay) in records {
            batch.records.push(Some(record));
            batch.replays.push(replay);
        }
        batch.token
    }

    /// Adds a tombstone that need not share a batch with any other record. [`Self::poll`] encodes it, because
    /// each of many keys may repeat a long id. `key_size` is an upper bound in bytes.
    pub(crate) fn push_tombstone(&mut self, replay: R, key_size: usize, done: Option<D>, now: Now) {
        let batch = self.reserve(BatchKind::Plain, RECORD_OVERHEAD + key_size, now);
        batch.done.extend(done);
        batch.records.push(None);
        batch.replays.push(replay);
    }

    /// Adds `size` bytes to the last batch, or to a new one if they do not fit, and returns that batch.
    fn reserve(&mut self, kind: BatchKind, size: usize, now: Now) -> &mut Batch<R, D> {
        let fits = |batch: &Batch<R, D>| {
            batch.kind == kind
                && !matches!(kind, BatchKind::Marker(_))
                && batch.size + size <= self.batch_size_max
        };
        if !self.accumulating.back().is_some_and(fits) {
            let token = AppendToken(self.batch_count);
            self.batch_count += 1;
            self.accumulating.push_back(Batch {
                token,
                kind,
                records: Vec::new(),
                replays: Vec::new(),
                done: Vec::new(),
                deadline: now.mono + self.timeout,
                size: BATCH_OVERHEAD,
                base_offset: Offset::UNKNOWN,
                end_offset: Offset::UNKNOWN,
            });
        }

        let batch = self.accumulating.back_mut().expect("a batch was just created if there was none");
        batch.size += size;
        batch
    }

    /// Returns `true` if the last decision exceeds the batch size. The host should append it before further
    /// decisions come to depend on it.
    pub(crate) fn has_oversized(&self) -> bool {
        self.accumulating.back().is_some_and(|batch| batch.size > self.batch_size_max)
    }

    /// Adds `done` to the last uncommitted batch, so that it completes after all earlier decisions. Returns
    /// `Err(done)` if everything is committed.
    pub(crate) fn push_after_all(&mut self, done: D, now: Now) -> Result<(), D> {
        let last = self.accumulating.back_mut().or(self.appending.as_mut()).or(self.written.back_mut());
        match last {
            Some(batch) => {
                batch.done.push(done);
                // The batch may have timed out already, in which case it has no deadline.
                batch.deadline = batch.deadline.min(now.mono + self.timeout);
                Ok(())
            }
            None => Err(done),
        }
    }

    /// Returns the replay action of each uncommitted record in log order, with the kind of its batch.
    pub(crate) fn uncommitted(&self) -> impl Iterator<Item = (BatchKind, &R)> {
        let batches = self.written.iter().chain(&self.appending).chain(&self.accumulating);
        batches.flat_map(|batch| batch.replays.iter().map(|replay| (batch.kind, replay)))
    }

    /// Returns the next batch to append, unless an append is in flight. `tombstone` encodes the records of
    /// [`Self::push_tombstone`].
    pub(crate) fn poll(
        &mut self,
        tombstone: impl Fn(&R) -> Record,
    ) -> Option<(AppendToken, BatchKind, Vec<Record>)> {
        if self.appending.is_some() || self.is_throttled() {
            return None;
        }

        let mut batch = self.accumulating.pop_front()?;
        let records = std::mem::take(&mut batch.records).into_iter().zip(&batch.replays);
        let records = records.map(|(record, replay)| record.unwrap_or_else(|| tombstone(replay))).collect();

        let polled = (batch.token, batch.kind, records);
        self.appending = Some(batch);
        Some(polled)
    }

    /// Returns `true` if the next batch has to wait until earlier ones are committed. Transactional batches
    /// and markers never wait: transaction verification relies on their being in the log as soon as the
    /// effects are performed.
    fn is_throttled(&self) -> bool {
        self.written_size > UNCOMMITTED_SIZE_MAX
            && self.accumulating.front().is_some_and(|batch| batch.records.iter().any(Option::is_none))
            && self.accumulating.iter().all(|batch| batch.kind == BatchKind::Plain)
    }

    /// Handles the successful append of the in-flight batch.
    pub(crate) fn appended(&mut self, token: AppendToken, base_offset: Offset) {
        let mut batch = self.take_appending(token);

        // A marker is one record in the log, however many replay actions it has.
        let count = match batch.kind {
            BatchKind::Marker(_) => 1,
            BatchKind::Plain | BatchKind::Transactional(..) => batch.replays.len(),
        };

        batch.base_offset = base_offset;
        batch.end_offset =
            base_offset.plus(i64::try_from(count).expect("a batch has less than 2^31 records"));

        if let Some(last) = self.written.back() {
            assert!(
                last.end_offset <= base_offset,
                "append offset went backwards: {} -> {base_offset}",
                last.end_offset
            );
        }

        self.written_size += batch.size;
        self.written.push_back(batch);
    }

    /// Handles the rejection of the in-flight batch. Removes and returns that batch and all batches
    /// accumulated after it, in order, with the errors for their decisions.
    pub(crate) fn rejected(
        &mut self,
        token: AppendToken,
        error: ErrorCode,
    ) -> (Vec<Batch<R, D>>, RejectionErrors) {
        let batch = self.take_appending(token);

        // An error of the log as a whole applies to every decision. Any other error may be caused by the
        // contents of one decision, so the others get an error that their clients retry.
        let is_log_error = matches!(
            error,
            ErrorCode::NETWORK_EXCEPTION
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::NOT_ENOUGH_REPLICAS
                | ErrorCode::REQUEST_TIMED_OUT
                | ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::KAFKA_STORAGE_ERROR
        );
        let others = if is_log_error { error } else { ErrorCode::NOT_ENOUGH_REPLICAS };

        // A plain batch may hold decisions of several groups, any of which may be the cause.
        let is_certain = batch.kind != BatchKind::Plain || batch.done.len() == 1;
        let errors = RejectionErrors { first: if is_certain { error } else { others }, others };

        (std::iter::once(batch).chain(self.accumulating.drain(..)).collect(), errors)
    }

    fn take_appending(&mut self, token: AppendToken) -> Batch<R, D> {
        let batch = self.appending.take().expect("an append result arrives only for the batch in flight");
        assert_eq!(batch.token, token, "append results arrive in order");
        batch
    }

    /// Removes and returns the next batch that ends at or below `end_offset`.
    pub(crate) fn pop_committed(&mut self, end_offset: Offset) -> Option<Batch<R, D>> {
        let batch = self.written.pop_front_if(|first| first.end_offset <= end_offset)?;
        self.written_size -= batch.size;
        debug_assert!(!self.written.is_empty() || self.written_size == 0, "the size of no batches is 0");
        Some(batch)
    }

    /// Takes the completion actions of each batch that has timed out, in order, with the token for
    /// [`Self::put_back`]. The batches stay, because they may still be committed or rejected.
    pub(crate) fn take_expired(&mut self, now: Monotonic) -> Vec<(AppendToken, Vec<D>)> {
        let mut expired = Vec::new();
        for batch in self.written.iter_mut().chain(&mut self.appending).chain(&mut self.accumulating) {
            if batch.deadline <= now {
                batch.deadline = Monotonic::NEVER;
                expired.push((batch.token, std::mem::take(&mut batch.done)));
            }
        }
        expired
    }

    /// Returns completion actions to a batch, in front of any that were added meanwhile.
    pub(crate) fn put_back(&mut self, token: AppendToken, mut done: Vec<D>) {
        let mut batches = self.written.iter_mut().chain(&mut self.appending).chain(&mut self.accumulating);
        if let Some(batch) = batches.find(|batch| batch.token == token) {
            done.append(&mut batch.done);
            batch.done = done;
        }
    }

    /// Discards all batches and returns their completion actions in order. Used when the coordinator unloads.
    pub(crate) fn drain(&mut self) -> Vec<D> {
        self.written_size = 0;
        let written = self.written.drain(..);
        written
            .chain(self.appending.take())
            .chain(self.accumulating.drain(..))
            .flat_map(|batch| batch.done)
            .collect()
    }

    /// Returns the earliest timeout of a pending response, or [`Monotonic::NEVER`].
    pub(crate) fn deadline(&self) -> Monotonic {
        let batches = self.written.iter().chain(&self.appending).chain(&self.accumulating);
        batches.map(|batch| batch.deadline).min().unwrap_or(Monotonic::NEVER)
    }
}

impl<R, D> Batch<R, D> {
    /// Returns the token that identifies the batch.
    pub(crate) fn token(&self) -> AppendToken {
        self.token
    }

    /// Returns the type of the batch.
    pub(crate) fn kind(&self) -> BatchKind {
        self.kind
    }
}

/// Returns an upper bound for the size of `record` in an uncompressed batch, in bytes.
pub(crate) fn record_size(record: &Record) -> usize {
    RECORD_OVERHEAD + record.key.len() + record.value.as_ref().map_or(0, |value| value.len())
}

/// Returns the config table's default of `max.message.bytes`, in bytes.
pub(crate) fn default_batch_size_max() -> usize {
    usize::try_from(TopicConfig::default().max_message_bytes).unwrap_or(0)
}
