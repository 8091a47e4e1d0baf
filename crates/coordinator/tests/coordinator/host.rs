//! The host of a coordinator in these tests: a simulated log and clock.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_coordinator::group::{
    self, AppendToken, BatchContents, GroupCoordinator, GroupRequest, GroupResponse, LoadedBatch, Record,
    RequestContext, RequestToken,
};
use ottla_coordinator::share_state::{self, ShareStateCoordinator};
use ottla_coordinator::transaction::{self, ProducerIds, TransactionCoordinator};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::clock::{ClockTrust, SharedClock};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{Offset, ProducerId};

/// Wall-clock time at the start, in milliseconds since the Unix epoch.
pub const EPOCH_MS: i64 = 1_800_000_000_000;

/// The part of the interface that all coordinators share.
pub trait Coordinator {
    type Input;
    type Effect;
    const TIMER: Self::Input;

    fn appended(batch: AppendToken, result: Result<Offset, ErrorCode>) -> Self::Input;
    fn committed(end_offset: Offset) -> Self::Input;
    fn handle(&mut self, input: Self::Input, now: Now);
    /// Returns the next effect, as `Err` unless it is an append.
    fn poll(&mut self) -> Option<Result<(AppendToken, Timestamp, BatchContents), Self::Effect>>;
    fn deadline(&self) -> Monotonic;
}

/// An effect, after the host has performed its part.
pub enum Output<E> {
    Append(BatchContents),
    Other(E),
}

/// The handling of a batch by the log.
#[derive(Clone, Copy, PartialEq)]
pub enum LogMode {
    /// It appends and commits the batch.
    Auto,
    /// It waits for [`Host::complete_append`] or [`Host::fail_append`].
    Hold,
    /// It appends the batch, and waits for [`Host::commit`].
    Slow,
    /// It rejects the batch.
    Fail(ErrorCode),
}

pub struct Host<C> {
    pub coordinator: C,
    pub now_ms: i64,
    /// Offset of the wall clock from the true time.
    pub wall_error_ms: i64,
    pub log_mode: LogMode,
    /// The batches, with their base offsets.
    pub log: Vec<(Offset, BatchContents)>,
    pub log_end: Offset,
    pub pending_appends: VecDeque<(AppendToken, BatchContents)>,
}

impl<C: Coordinator> Host<C> {
    pub fn new(coordinator: C) -> Self {
        Self {
            coordinator,
            now_ms: 0,
            wall_error_ms: 0,
            log_mode: LogMode::Auto,
            log: Vec::new(),
            log_end: Offset::ZERO,
            pending_appends: VecDeque::new(),
        }
    }

    pub fn now(&self) -> Now {
        Now {
            wall: Timestamp(EPOCH_MS + self.now_ms + self.wall_error_ms),
            mono: Monotonic(u64::try_from(self.now_ms).unwrap() * 1_000_000),
        }
    }

    /// Returns a decision that trusts only the true time.
    pub fn clock(&self) -> SharedClock {
        ClockTrust::without_peers(Now { wall: Timestamp(EPOCH_MS + self.now_ms), ..self.now() }).shared()
    }

    pub fn handle(&mut self, input: C::Input) {
        let now = self.now();
        self.coordinator.handle(input, now);
    }

    /// Returns the next effect. An append has been performed as far as the log's mode allows.
    pub fn poll(&mut self) -> Option<Output<C::Effect>> {
        let (batch, timestamp, contents) = match self.coordinator.poll()? {
            Ok(append) => append,
            Err(effect) => return Some(Output::Other(effect)),
        };
        // A clock that is behind is replaced with the true time.
        assert_eq!(timestamp.0, EPOCH_MS + self.now_ms + self.wall_error_ms.max(0));
        self.pending_appends.push_back((batch, contents.clone()));
        match self.log_mode {
            LogMode::Hold => {}
            LogMode::Slow => self.complete_append(),
            LogMode::Fail(error) => self.fail_append(error),
            LogMode::Auto => {
                self.complete_append();
                self.commit();
            }
        }
        Some(Output::Append(contents))
    }

    /// Appends the oldest pending batch, if there is one.
    pub fn complete_append(&mut self) {
        let Some((batch, contents)) = self.pending_appends.pop_front() else { return };
        let result = Ok(self.log_end);
        self.write(contents);
        self.handle(C::appended(batch, result));
    }

    /// Rejects the oldest pending batch, if there is one.
    pub fn fail_append(&mut self, error: ErrorCode) {
        if let Some((batch, _)) = self.pending_appends.pop_front() {
            self.handle(C::appended(batch, Err(error)));
        }
    }

    pub fn commit(&mut self) {
        self.handle(C::committed(self.log_end));
    }

    /// Adds a batch to the log, without the coordinator.
    pub fn write(&mut self, contents: BatchContents) {
        let base_offset = self.log_end;
        let count =
            if matches!(contents, BatchContents::Marker(_)) { 1 } else { records_of(&contents).len() };
        self.log_end = base_offset.plus(i64::try_from(count).unwrap());
        self.log.push((base_offset, contents));
    }

    /// Returns the records of the log, without markers.
    pub fn records(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.log.iter().flat_map(|(_, contents)| records_of(contents))
    }

    /// Advances the clock to the next deadline and fires the timer, or advances it to `end_ms` and returns
    /// `false`.
    pub fn advance_toward(&mut self, end_ms: i64) -> bool {
        let deadline_ms =
            i64::try_from(self.coordinator.deadline().0.div_ceil(1_000_000)).unwrap_or(i64::MAX);
        let is_due = deadline_ms <= end_ms;
        self.now_ms = if is_due { self.now_ms.max(deadline_ms) } else { end_ms };
        if is_due {
            self.handle(C::TIMER);
        }
        is_due
    }
}

pub fn records_of(contents: &BatchContents) -> &[Record] {
    match contents {
        BatchContents::Records(records) | BatchContents::Transactional { records, .. } => records,
        BatchContents::Marker(_) => &[],
    }
}

impl Host<GroupCoordinator> {
    /// Returns a host whose coordinator has loaded an empty log.
    pub fn started(coordinator: GroupCoordinator, image: Arc<MetadataImage>) -> Self {
        let mut host = Self::new(coordinator);
        host.load(image);
        host
    }

    /// Loads the log into a new `coordinator`, as after a failover.
    pub fn load(&mut self, image: Arc<MetadataImage>) {
        self.pending_appends.clear();
        self.handle(group::Input::Metadata { image, changes: None });
        for (base_offset, contents) in &self.log {
            let producer_id = match contents {
                BatchContents::Records(_) => ProducerId::NONE,
                BatchContents::Transactional { producer_id, .. } => *producer_id,
                BatchContents::Marker(marker) => {
                    self.coordinator.load_marker(marker.producer_id, marker.result);
                    continue;
                }
            };
            for (index, Record { key, value }) in (0..).zip(records_of(contents)) {
                let batch = LoadedBatch { producer_id };
                self.coordinator.load(base_offset.plus(index), batch, key, value.as_deref()).unwrap();
            }
        }
        let now = self.now();
        self.coordinator.set_clock(self.clock());
        self.coordinator.loaded(now);
    }

    pub fn send(&mut self, api_version: i16, request: GroupRequest) {
        let context = RequestContext {
            client_id: String::new(),
            client_host: String::new(),
            api_version,
            requester: None,
            may_add_topics: true,
        };
        self.handle(group::Input::Request { token: RequestToken(0), context, request });
    }

    /// Performs the effects up to the next response, and returns it.
    pub fn response(&mut self) -> Option<GroupResponse> {
        loop {
            match self.poll()? {
                Output::Append(_) => {}
                Output::Other(group::Effect::Respond { response, .. }) => return Some(response),
                Output::Other(other) => panic!("{other:?}"),
            }
        }
    }

    pub fn call(&mut self, api_version: i16, request: GroupRequest) -> GroupResponse {
        self.send(api_version, request);
        self.response().expect("a response")
    }
}

/// A transaction coordinator, with the source of its producer ids.
pub struct Transactions {
    pub inner: TransactionCoordinator,
    pub ids: Ids,
}

pub struct Ids {
    pub next: i64,
    pub is_empty: bool,
}

impl ProducerIds for Ids {
    fn next_producer_id(&mut self) -> Result<ProducerId, ErrorCode> {
        if self.is_empty {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        self.next += 1;
        Ok(ProducerId(self.next - 1))
    }
}

/// The items of [`Coordinator`] that are the same in each `$module`.
macro_rules! inputs {
    ($module:ident) => {
        type Input = $module::Input;
        type Effect = $module::Effect;
        const TIMER: Self::Input = $module::Input::Timer;

        fn appended(batch: AppendToken, result: Result<Offset, ErrorCode>) -> Self::Input {
            $module::Input::Appended { batch, result }
        }

        fn committed(end_offset: Offset) -> Self::Input {
            $module::Input::Committed { end_offset }
        }
    };
}

impl Coordinator for GroupCoordinator {
    inputs!(group);

    fn handle(&mut self, input: Self::Input, now: Now) {
        self.handle(input, now);
    }

    fn poll(&mut self) -> Option<Result<(AppendToken, Timestamp, BatchContents), Self::Effect>> {
        Some(match self.poll_effect()? {
            group::Effect::Append { batch, timestamp, contents } => Ok((batch, timestamp, contents)),
            other => Err(other),
        })
    }

    fn deadline(&self) -> Monotonic {
        self.poll_deadline()
    }
}

impl Coordinator for Transactions {
    inputs!(transaction);

    fn handle(&mut self, input: Self::Input, now: Now) {
        self.inner.handle(input, now, &mut self.ids);
    }

    fn poll(&mut self) -> Option<Result<(AppendToken, Timestamp, BatchContents), Self::Effect>> {
        Some(match self.inner.poll_effect()? {
            transaction::Effect::Append { batch, timestamp, records } => {
                Ok((batch, timestamp, BatchContents::Records(records)))
            }
            other => Err(other),
        })
    }

    fn deadline(&self) -> Monotonic {
        self.inner.poll_deadline()
    }
}

impl Coordinator for ShareStateCoordinator {
    inputs!(share_state);

    fn handle(&mut self, input: Self::Input, now: Now) {
        self.handle(input, now);
    }

    fn poll(&mut self) -> Option<Result<(AppendToken, Timestamp, BatchContents), Self::Effect>> {
        Some(match self.poll_effect()? {
            share_state::Effect::Append { batch, timestamp, records } => {
                Ok((batch, timestamp, BatchContents::Records(records)))
            }
            other => Err(other),
        })
    }

    fn deadline(&self) -> Monotonic {
        self.poll_deadline()
    }
}
