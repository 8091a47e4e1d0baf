//! The consumer, which reads records from its assigned partitions.

mod assignor;
pub(crate) mod chunk;
mod fetch;
mod lock;
mod membership;
#[cfg(test)]
mod membership_tests;
mod options;
mod session;
mod state;
mod subscription;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, Offset};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::chunk::BatchFault;
use self::fetch::{Event, Fetcher};
pub use self::lock::GroupLock;
pub use self::membership::GroupOptions;
pub use self::options::{ConsumerBuilder, ConsumerOptions, OffsetReset};
use ottla_protocol::types::TopicPartition;

use self::state::{PartitionState, Position};
use self::subscription::{Subscription, next_event};
use crate::admin::{Admin, OffsetSpec};
use crate::backoff::Backoff;
use crate::client::{AutoCreate, Client};
use crate::error::{ApiError, Error};
use crate::record::ConsumerRecord;

/// The position at which to start reading a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartOffset {
    /// The log start offset.
    Earliest,
    /// The end of the log, so that only new records are read.
    Latest,
    /// The given offset.
    At(Offset),
    /// The first record with this timestamp or a later one, or the end of the log if there is none.
    AtTimestamp(Timestamp),
}

/// An error returned by a [`Consumer`] or a [`ShareConsumer`](crate::ShareConsumer).
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConsumeError {
    /// The position is out of range, and the reset policy is [`OffsetReset::Fail`].
    #[error("offset {offset} of {partition} is out of range")]
    OffsetOutOfRange {
        /// The partition whose position is out of range.
        partition: TopicPartition,
        /// The consumer's position.
        offset: Offset,
    },
    /// A batch is corrupt or too large. The position stays before it; use [`Consumer::seek`] to skip it.
    /// A share consumer releases the records instead.
    #[error("cannot read the batch in {partition} at offset {offset}: {fault}")]
    Batch {
        /// The partition that contains the batch.
        partition: TopicPartition,
        /// The consumer's position.
        offset: Offset,
        /// The defect of the batch.
        fault: BatchFault,
    },
    /// The broker returned an error for a partition. A poll returns only those that a retry cannot fix.
    #[error("failed to fetch {partition}: {error}")]
    Partition {
        /// The partition whose fetch has failed.
        partition: TopicPartition,
        /// The broker's error.
        error: ApiError,
    },
    /// The partition is not assigned to this consumer.
    #[error("{0} is not assigned to this consumer")]
    NotAssigned(TopicPartition),
    /// The group has no committed offset for the partition, and the reset policy is [`OffsetReset::Fail`].
    #[error("no committed offset for {0}")]
    NoCommittedOffset(TopicPartition),
    /// The group is rebalancing, and partitions may have moved to other members.
    #[error("rebalance in progress: the partitions may be assigned to other members")]
    Rebalancing,
    /// The consumer has not subscribed to a group.
    #[error("the consumer is not subscribed to a group")]
    NotSubscribed,
    /// Acknowledgements of a share consumer failed, or their result is unknown.
    #[error("failed to acknowledge records, which may be delivered again: {error}")]
    NotAcknowledged {
        /// The partitions of the records.
        partitions: Vec<TopicPartition>,
        /// The cause of the first failure.
        error: Box<Error>,
    },
    /// A request to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] Error),
}

impl ConsumeError {
    /// Returns `true` if a commit failed because of a completed or ongoing rebalance. The new owners of the
    /// partitions will read the uncommitted records again.
    #[must_use]
    pub fn is_rebalance(&self) -> bool {
        match self {
            Self::Rebalancing => true,
            Self::Cluster(error) => matches!(
                error.code(),
                Some(
                    ErrorCode::REBALANCE_IN_PROGRESS
                        | ErrorCode::ILLEGAL_GENERATION
                        | ErrorCode::UNKNOWN_MEMBER_ID
                )
            ),
            _ => false,
        }
    }
}

/// A Kafka consumer. It prefetches while the application processes the previous records.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use ottla_client::{Client, Consumer, StartOffset};
///
/// let client = Client::connect("localhost:9092").await?;
/// let mut consumer = Consumer::builder(&client).build();
/// consumer.assign_topic("orders", StartOffset::Earliest).await?;
/// loop {
///     for record in consumer.poll(Duration::from_secs(1)).await? {
///         println!("{}-{}@{}: {:?}", record.topic, record.partition, record.offset, record.value);
///     }
/// }
/// # }
/// ```
///
/// All methods are cancel safe: dropping their futures loses no records.
#[derive(Debug)]
pub struct Consumer {
    options: Arc<ConsumerOptions>,
    admin: Admin,
    fetcher: Fetcher,
    partitions: BTreeMap<TopicPartition, PartitionState>,
    /// Partitions with buffered batches, in round-robin order.
    ready_partitions: VecDeque<TopicPartition>,
    /// Records that are decoded but not yet returned.
    decoded: VecDeque<ConsumerRecord>,
    /// Background requests in flight. They are aborted when the consumer is dropped.
    events: JoinSet<Event>,
    /// Errors that the next polls return, oldest first.
    errors: VecDeque<ConsumeError>,
    subscription: Option<Subscription>,
    /// Whether a ListOffsets request for unresolved positions is in flight.
    is_resolving: bool,
    /// Whether a metadata refresh is in flight.
    is_refreshing: bool,
    /// End of the backoff after a failure. No request is sent before it.
    not_before: Option<Instant>,
    /// Time from which the next call of `fetch` refreshes the metadata.
    metadata_due: Instant,
    backoff: Backoff,
    /// Incremented on every assignment and seek, to detect stale responses.
    generation: u64,
}

impl Consumer {
    /// Returns a builder for setting options.
    pub fn builder(client: &Client) -> ConsumerBuilder {
        ConsumerBuilder::new(client.clone())
    }

    fn new(client: &Client, options: ConsumerOptions) -> Self {
        let options = Arc::new(options);
        Self {
            admin: client.admin(),
            fetcher: Fetcher::new(client.with_own_connections(), Arc::clone(&options)),
            partitions: BTreeMap::new(),
            ready_partitions: VecDeque::new(),
            decoded: VecDeque::new(),
            events: JoinSet::new(),
            errors: VecDeque::new(),
            subscription: None,
            is_resolving: false,
            is_refreshing: false,
            not_before: None,
            metadata_due: Instant::now() + options.metadata_age_max,
            backoff: client.backoff(),
            generation: 0,
            options,
        }
    }

    /// Adds `partition` to the assignment, starting at `start`. If it is already assigned, this is a seek.
    pub fn assign(&mut self, partition: impl Into<TopicPartition>, start: StartOffset) {
        self.generation += 1;
        let partition = partition.into();
        self.drop_fetched(&partition);
        self.partitions.insert(partition, PartitionState::new(start, self.generation));
    }

    /// Assigns all current partitions of `topic`, starting at `start`.
    ///
    /// Errors: [`Error::Api`] with `UNKNOWN_TOPIC_OR_PARTITION` if there is no such topic.
    pub async fn assign_topic(&mut self, topic: &str, start: StartOffset) -> Result<(), Error> {
        let topic = self.admin.client().topic(topic).await?;
        for partition in &topic.partitions {
            self.assign((Arc::clone(&topic.name), partition.index), start);
        }
        Ok(())
    }

    /// Removes `partition` from the assignment.
    pub fn unassign(&mut self, partition: &TopicPartition) {
        self.drop_fetched(partition);
        self.partitions.remove(partition);
    }

    /// Returns the assigned partitions.
    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    /// Moves the position of an assigned partition to `start`.
    pub fn seek(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<(), ConsumeError> {
        if !self.partitions.contains_key(partition) {
            return Err(ConsumeError::NotAssigned(partition.clone()));
        }

        // `assign` replaces the partition's state, but a paused partition must stay paused.
        let is_paused = self.partitions.get(partition).is_some_and(|state| state.is_paused);
        self.assign(partition.clone(), start);
        if is_paused {
            self.pause(partition)?;
        }
        Ok(())
    }

    /// Stops returning records of `partition` until [`Consumer::resume`].
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<(), ConsumeError> {
        let state = self.partitions.get_mut(partition);
        state.ok_or_else(|| ConsumeError::NotAssigned(partition.clone()))?.is_paused = true;

        // Discard buffered records and invalidate any in-flight fetch. Fetching again later is simpler than
        // keeping them.
        let position = self.position(partition);
        self.drop_fetched(partition);
        if let Some((state, offset)) = self.partitions.get_mut(partition).zip(position) {
            self.generation += 1;
            state.rewind(offset, self.generation);
        }
        Ok(())
    }

    /// Resumes a partition that was paused by [`Consumer::pause`].
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<(), ConsumeError> {
        let state = self.partitions.get_mut(partition);
        state.ok_or_else(|| ConsumeError::NotAssigned(partition.clone()))?.is_paused = false;
        Ok(())
    }

    /// Returns the offset of the next record that [`Consumer::poll`] will return for `partition`. Returns
    /// `None` while a [`StartOffset`] other than [`StartOffset::At`] is still unresolved.
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        // The partition's state counts records as consumed once they are decoded, but `poll` may not have
        // returned them all.
        let pending = self
            .decoded
            .iter()
            .find(|record| record.topic == partition.topic && record.partition == partition.partition);
        pending.map(|record| record.offset).or_else(|| self.partitions.get(partition)?.consumed())
    }

    /// Returns the header of the batch that has just caused [`ConsumeError::Batch`], unless it is invalid.
    #[must_use]
    pub fn unreadable_header(&self, partition: &TopicPartition) -> Option<BatchHeader> {
        self.partitions.get(partition)?.next_header()
    }

    /// Returns the end offset of `partition` from the last fetch response: the high watermark, or the last
    /// stable offset with `read_committed`.
    #[must_use]
    pub fn end_offset(&self, partition: &TopicPartition) -> Option<Offset> {
        self.partitions.get(partition)?.end_offset
    }

    /// Returns the retriable error of a partition whose latest fetch has failed. [`Consumer::poll`] retries
    /// without returning it.
    #[must_use]
    pub fn last_error(&self) -> Option<ConsumeError> {
        self.partitions.iter().find_map(|(partition, state)| {
            let error = state.retried_error.clone()?;
            Some(ConsumeError::Partition { partition: partition.clone(), error })
        })
    }

    /// Returns the next records as soon as any are available, or an empty vector after `wait`. All records of
    /// one call belong to one partition and are in offset order.
    ///
    /// Errors: see [`ConsumeError`]. The consumer stays usable and continues to read the other partitions.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        let deadline = Instant::now() + wait;
        self.begin_poll(Instant::now());

        // Handle group events before buffered records, because a rebalance waits for every member.
        while let Some(event) = self.subscription.as_mut().and_then(|group| group.events.try_recv().ok()) {
            self.group_event(event);
        }

        loop {
            self.fetch();
            if let Some(error) = self.errors.pop_front() {
                return Err(error);
            }

            self.decode()?;
            if !self.decoded.is_empty() {
                // Decoding freed buffer space, so another fetch may be possible.
                self.fetch();
                return Ok(self.take_decoded());
            }

            // Nothing can be returned yet. Wait for an event, the end of a backoff, or the deadline.
            let wake_at = self.not_before.map_or(deadline, |at| at.min(deadline));
            tokio::select! {
                event = next_event(self.subscription.as_mut()) => self.group_event(event),
                Some(event) = self.events.join_next() => match event {
                    Ok(event) => self.handle(event),
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_) => {}
                },
                () = tokio::time::sleep_until(wake_at) => {}
            }

            // Past the deadline, the loop still runs again if the last event has brought records or an error.
            let now = Instant::now();
            self.not_before = self.not_before.filter(|&at| at > now);
            if now >= deadline && self.ready_partitions.is_empty() && self.errors.is_empty() {
                return Ok(Vec::new());
            }
        }
    }

    /// Commits the positions if auto-commit is enabled, leaves the group and closes the consumer's
    /// connections.
    pub async fn close(mut self) {
        self.leave_group().await;
        self.events.shutdown().await;
        self.fetcher.close().await;
    }

    /// Decodes the next records, in round-robin order of partitions, unless decoded records remain.
    fn decode(&mut self) -> Result<(), ConsumeError> {
        while self.decoded.is_empty() {
            let Some(partition) = self.ready_partitions.pop_front() else { return Ok(()) };
            let Some(state) = self.partitions.get_mut(&partition) else { continue };
            match state.next_records(&partition, &self.options) {
                Some(Ok(records)) => {
                    self.decoded.extend(records);
                    // A batch is finished first, so that only one at a time is decompressed.
                    if state.has_open_batch() {
                        self.ready_partitions.push_front(partition);
                    } else {
                        self.ready_partitions.push_back(partition);
                    }
                }

                // The unreadable batch is not consumed. Its partition goes to the back, so that the others
                // are still read.
                Some(Err((offset, fault))) => {
                    self.ready_partitions.push_back(partition.clone());
                    return Err(ConsumeError::Batch { partition, offset, fault });
                }
                None => {}
            }
        }
        Ok(())
    }

    fn take_decoded(&mut self) -> Vec<ConsumerRecord> {
        if self.decoded.len() <= self.options.poll_records_max {
            return std::mem::take(&mut self.decoded).into();
        }
        self.decoded.drain(..self.options.poll_records_max.max(1)).collect()
    }

    /// Discards the fetched records of `partition` that were not yet returned.
    fn drop_fetched(&mut self, partition: &TopicPartition) {
        self.decoded
            .retain(|record| record.topic != partition.topic || record.partition != partition.partition);
        self.ready_partitions.retain(|ready| ready != partition);
        if let Some(state) = self.partitions.get_mut(partition) {
            state.drop_chunks();
        }
    }

    /// Starts all requests that are due: offset lookups, fetches and a metadata refresh.
    fn fetch(&mut self) {
        let now = Instant::now();
        if self.not_before.is_some_and(|at| now < at) {
            return;
        }

        self.resolve_positions();
        let is_stale = now >= self.metadata_due;
        let lacks_leader = self.fetcher.fetch(&self.partitions, &mut self.events);
        if (is_stale || lacks_leader) && !self.is_refreshing {
            self.is_refreshing = true;
            let client = self.admin.client().clone();
            let topics: Vec<String> = self.partitions.keys().map(|key| key.topic.to_string()).collect();
            self.events.spawn(async move {
                let mut names: Vec<&str> = topics.iter().map(String::as_str).collect();
                names.dedup();
                Event::Refreshed(client.refresh(&names, AutoCreate::Forbidden).await.map(|_| ()))
            });
        }
    }

    /// Sends ListOffsets for the partitions whose position is unresolved.
    fn resolve_positions(&mut self) {
        if self.is_resolving {
            return;
        }

        let mut specs = Vec::new();
        let mut generations = BTreeMap::new();
        for (partition, state) in &mut self.partitions {
            if let Position::Unresolved(start) = state.position {
                let spec = match start {
                    StartOffset::Earliest => OffsetSpec::Earliest,
                    StartOffset::AtTimestamp(timestamp) => OffsetSpec::AtTimestamp(timestamp),
                    StartOffset::Latest | StartOffset::At(_) => OffsetSpec::Latest,
                };
                specs.push((partition.clone(), spec));
                generations.insert(partition.clone(), state.generation);
            }
        }

        if specs.is_empty() {
            return;
        }

        self.is_resolving = true;
        let admin = self.admin.clone();
        let isolation_level = self.options.isolation_level;
        self.events.spawn(async move {
            let results = admin.list_offsets(&specs, isolation_level).await;
            Event::Resolved(generations, results)
        });
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Refreshed(result) => {
                self.is_refreshing = false;
                match result {
                    Ok(()) => self.metadata_due = Instant::now() + self.options.metadata_age_max,
                    Err(error) => self.fail_or_back_off(error),
                }

                if self.fetcher.lacks_leader(&self.partitions) {
                    self.back_off();
                }
            }
            Event::Resolved(generations, results) => {
                self.is_resolving = false;
                for (partition, listed_result) in results {
                    let generation = generations.get(&partition).copied();
                    let Some(state) = self.partitions.get_mut(&partition) else { continue };

                    // The partition was assigned again, or moved by a seek, after the request was sent.
                    if Some(state.generation) != generation {
                        continue;
                    }
                    match listed_result {
                        Ok(listed) => state.resolve(listed.offset),
                        Err(error) => self.fail_or_back_off(error),
                    }
                }
            }
            Event::Fetched(broker, generations, result) => {
                self.on_fetch_response(broker, &generations, result)
            }
        }
    }

    /// Buffers the fetched batches, and handles each partition's error. `generations` has the generation that
    /// each requested partition had when the request was sent.
    fn on_fetch_response(
        &mut self,
        broker: BrokerId,
        generations: &BTreeMap<TopicPartition, u64>,
        result: fetch::FetchResult,
    ) {
        // If the whole request has failed, the broker may no longer be the leader.
        let Some(results) = self.fetcher.on_response(broker, result) else {
            self.metadata_due = Instant::now();
            return self.back_off();
        };

        // An incremental response omits a partition without news, but never one that has failed. So clear the
        // errors of all requested partitions; the loop below sets those that persist.
        for partition in generations.keys() {
            if let Some(state) = self.partitions.get_mut(partition) {
                state.retried_error = None;
            }
        }

        let mut needs_backoff = false;
        for (partition, data) in results {
            let generation = generations.get(&partition).copied();
            let Some(state) = self.partitions.get_mut(&partition) else { continue };

            // The partition was assigned again, paused, or moved by a seek, after the request was sent.
            if Some(state.generation) != generation {
                continue;
            }

            match state.on_partition_data(data, &self.options) {
                Ok(true) => self.ready_partitions.push_back(partition),
                Ok(false) => {}
                Err(state::FetchError::OutOfRange(offset)) => match self.options.offset_reset {
                    OffsetReset::Fail => {
                        needs_backoff = true;
                        self.errors.push_back(ConsumeError::OffsetOutOfRange { partition, offset });
                    }
                    OffsetReset::Earliest => state.position = Position::Unresolved(StartOffset::Earliest),
                    OffsetReset::Latest => state.position = Position::Unresolved(StartOffset::Latest),
                },
                Err(state::FetchError::Retry) => {
                    needs_backoff = true;
                    self.metadata_due = Instant::now();
                }
                Err(state::FetchError::Fatal(error)) => {
                    needs_backoff = true;
                    self.errors.push_back(ConsumeError::Partition { partition, error });
                }
                Err(state::FetchError::Batch(offset, fault)) => {
                    needs_backoff = true;
                    self.errors.push_back(ConsumeError::Batch { partition, offset, fault });
                }
            }
        }

        if needs_backoff {
            self.back_off();
        } else {
            self.backoff = self.admin.client().backoff();
        }
    }

    fn fail_or_back_off(&mut self, error: Error) {
        if !error.is_retriable() {
            self.errors.push_back(error.into());
        }
        self.back_off();
    }

    fn back_off(&mut self) {
        self.not_before = Some(Instant::now() + self.backoff.next_wait());
    }
}
