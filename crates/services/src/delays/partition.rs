//! The host of one [`Releaser`]: it performs each effect in a task, and charges memory and quotas.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ottla_broker::quota::wait::QuotaWait;
use ottla_client::{
    Client, CommittedOffset, GroupMetadata, Header, IsolationLevel, OffsetSpec, Producer, Record, TopicFetch,
    TransactionalProducer,
};
use ottla_coordinator::delay::{
    Assignment, Conditions, Effect, Input, LogRange, ProducerLimits, RecordCopy, Releaser, Settings, Status,
    StoredOffset, Transaction,
};
use ottla_metadata::config::queues::DELAY_CLIENT_ID;
use ottla_monitor::{Deletion, Monitor};
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::queue_headers::DELAYED_BATCH_SIZE_MAX;
use ottla_protocol::record::reader::complete_batches;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{Offset, TopicPartition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

use crate::quota;

/// Timeout of each request, with its retries.
pub(super) const API_TIMEOUT: Duration = Duration::from_secs(20);
/// Time after which an abandoned transaction is aborted, if no successor does that.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(45);
/// Time for which the producer holds a batch that is not full. Each write ends with a flush.
const LINGER: Duration = Duration::from_secs(1);
/// Maximum size in bytes of uncompressed batches that are read without a job.
const INLINE_SIZE_MAX: usize = 2 << 20;

/// The state that a task shares with the service.
pub(super) struct Shared {
    /// The latest settings. They are set while the task runs.
    pub settings: RefCell<Option<Settings>>,
    /// The latest range, or `None` while this broker's leadership is in doubt.
    pub range: watch::Sender<Option<LogRange>>,
    pub status: RefCell<Status>,
}

impl Shared {
    /// Replaces the status, and logs the first of a series of failures.
    pub fn set_status(&self, partition: &TopicPartition, status: Status) {
        if let Some((_, error)) = &status.failure
            && self.status.borrow().failure.is_none()
        {
            tracing::info!(%partition, error, "failed to release delayed records; retrying");
        }
        self.status.replace(status);
    }
}

/// The connections of a task. A response on one does not wait for those on the others.
pub(super) struct Clients {
    pub reads: Client,
    pub writes: Client,
    /// Limits the topic's reads in flight, so that its many partitions cannot hold up another topic's.
    pub read_turns: Arc<Semaphore>,
}

struct Host {
    monitor: Arc<Monitor>,
    clients: Clients,
    assignment: Assignment,
    shared: Rc<Shared>,
    /// The producer of the last fence, except while it commits or after it has failed.
    producer: Cell<Option<TransactionalProducer>>,
}

/// The result of an effect.
enum Completion {
    Input(Input),
    /// A response, with the turn that lasts until its records are read.
    Read(Box<PartitionData>, OwnedSemaphorePermit),
}

/// Releases the records of one partition until the future is dropped, which cancels the effects in flight.
pub(super) async fn run(monitor: Arc<Monitor>, clients: Clients, assignment: Assignment, shared: Rc<Shared>) {
    let Some(settings) = shared.settings.borrow().clone() else { return };
    let mut releaser = Releaser::new(assignment.clone(), settings);
    let mut ranges = shared.range.subscribe();

    let host = Rc::new(Host { monitor, clients, assignment, shared, producer: Cell::new(None) });
    let mut excess = host.monitor.sources.budgets.queue_bytes.of(&host.tenant()).reserve(0);
    let mut in_flight = JoinSet::new();
    let mut quota_wait = QuotaWait::default();
    loop {
        if let Some(settings) = &*host.shared.settings.borrow() {
            releaser.set_settings(settings, host.now().wall);
        }
        host.charge_memory(&mut releaser, &mut excess);

        let range = *ranges.borrow_and_update();
        let wait = host.start_effects(&mut releaser, range, &mut quota_wait, &mut in_flight);
        host.shared.set_status(&host.assignment.name, releaser.status().clone());

        let joined = tokio::select! {
            Some(joined) = in_flight.join_next() => joined,
            _ = timeout(wait, ranges.changed()) => continue,
        };
        match output_of(joined) {
            Some(Completion::Input(input)) => releaser.handle(input, host.now()),
            Some(Completion::Read(data, _turn)) => match host.read_records(releaser, data).await {
                Some(returned) => releaser = returned,
                None => return,
            },
            None => return,
        }
    }
}

impl Host {
    fn now(&self) -> Now {
        self.monitor.sources.host.now()
    }

    fn tenant(&self) -> Tenant {
        Tenant::Topic(Arc::clone(&self.assignment.name.topic))
    }

    /// Charges the large records to their topic.
    fn charge_memory(&self, releaser: &mut Releaser, reserved: &mut Reservation) {
        // The limit may be passed once, so that a record of any size is released.
        let limit = self.monitor.sources.budgets.process_memory.for_queues();
        if releaser.excess_size() > reserved.amount() && !reserved.budget().admits(0, limit) {
            releaser.on_memory_shortage(self.now().mono);
        }
        reserved.resize(releaser.excess_size());
    }

    /// Starts the releaser's effects, and returns the time until its next poll. The function does not yield,
    /// so the user's other partitions see the charge of a commit before they check the quota.
    fn start_effects(
        self: &Rc<Self>,
        releaser: &mut Releaser,
        range: Option<LogRange>,
        quota_wait: &mut QuotaWait,
        in_flight: &mut JoinSet<Completion>,
    ) -> Duration {
        let sources = &self.monitor.sources;
        let now = self.now();
        let user = self.assignment.user.as_ref();
        let quota = user.and_then(|user| quota::find(sources, &user.name, DELAY_CLIENT_ID));
        let conditions = Conditions {
            mono: now.mono,
            wall: sources.clock.check(now),
            range,
            is_quota_exceeded: quota.as_ref().is_some_and(|quota| quota.must_wait(quota_wait, now.mono)),
        };

        while let Some(effect) = releaser.poll_effect(&conditions) {
            if let (Effect::Commit(transaction), Some(quota)) = (&effect, &quota) {
                let copies = transaction.writes.iter().flat_map(|write| &write.copies);
                quota.record(copies.map(|(_, copy)| size_in_log(copy)).sum(), now.mono);
            }
            in_flight.spawn_local(Rc::clone(self).perform(effect));
        }

        // Only a release that is due waits for the quota.
        if !releaser.status().is_throttled {
            quota_wait.end();
        }
        releaser.poll_timeout(&conditions)
    }

    async fn perform(self: Rc<Self>, effect: Effect) -> Completion {
        let text = |error: anyhow::Error| format!("{error:#}");
        Completion::Input(match effect {
            Effect::OpenLog => Input::Opened(self.open_log().await.map_err(text)),
            Effect::Fence(limits) => Input::Fenced(self.start_producer(limits).await.map_err(text)),
            Effect::Load => Input::Loaded(self.load().await.map_err(text)),
            Effect::Locate(request) => {
                let response =
                    self.clients.reads.send_to(self.monitor.sources.config.node.id, &request).await;
                Input::Located(response.map_err(|error| text(error.into())))
            }
            Effect::Read { offset, size } => match self.fetch(offset, size).await {
                Ok(read) => return read,
                Err(error) => Input::ReadFailed(text(error)),
            },
            Effect::SearchTarget { partition, since } => match self.search_target(partition, since).await {
                Ok(first) => Input::Searched(first),
                Err(error) => Input::ReadFailed(text(error)),
            },
            Effect::ReadTarget { partition, offset, size } => {
                match self.fetch_target(partition, offset, size).await {
                    Ok(read) => return read,
                    Err(error) => Input::ReadFailed(text(error)),
                }
            }
            Effect::Commit(transaction) => Input::Committed(self.commit(transaction).await.map_err(text)),
            Effect::Delete(before) => {
                self.delete(before).await;
                Input::Deleted
            }
        })
    }

    async fn open_log(&self) -> anyhow::Result<()> {
        let admin = self.clients.reads.admin();
        admin
            .list_offset(&self.assignment.name, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted)
            .await?;
        Ok(())
    }

    async fn start_producer(&self, limits: ProducerLimits) -> anyhow::Result<()> {
        let block_size = self.shared.settings.borrow().as_ref().context("the task was stopped")?.block_size;
        let builder = Producer::builder(&self.clients.writes)
            .linger(LINGER)
            .batch_size(block_size.min(limits.batch_size_max / 2))
            .request_size_max(limits.request_size_max.max(1 << 20))
            .buffer_memory(limits.request_size_max.saturating_mul(2).max(64 << 20))
            .delivery_timeout(API_TIMEOUT);

        let timeout_ms_max = self.monitor.sources.config.transactions.timeout_ms_max;
        let timeout = TRANSACTION_TIMEOUT.min(Duration::from_millis(timeout_ms_max.unsigned_abs().into()));
        let producer = builder.start_transactional(self.assignment.transactional_id(), timeout).await?;
        self.producer.set(Some(producer));
        Ok(())
    }

    async fn load(&self) -> anyhow::Result<Option<StoredOffset>> {
        let mut offsets =
            self.clients.writes.admin().list_stable_group_offsets(&self.assignment.group_id()).await?;
        Ok(offsets.remove(&self.assignment.name).map(|committed| StoredOffset {
            offset: committed.offset,
            leader_epoch: committed.leader_epoch,
            metadata: committed.metadata.unwrap_or_default(),
        }))
    }

    async fn fetch(&self, offset: Offset, size: usize) -> anyhow::Result<Completion> {
        let turn = Arc::clone(&self.clients.read_turns).acquire_owned().await?;

        let Assignment { id, name, leader_epoch, .. } = &self.assignment;
        let fetch = TopicFetch::new(&name.topic, id.topic_id)
            .partition(id.partition, offset, i32::try_from(size).unwrap_or(i32::MAX))
            .current_leader_epoch(*leader_epoch)
            .isolation(IsolationLevel::ReadCommitted);
        let fetched = self.clients.reads.fetch_partition(self.monitor.sources.config.node.id, fetch).await?;

        // The response to a client that exceeds its quota has no partition.
        Ok(Completion::Read(Box::new(fetched.unwrap_or_default()), turn))
    }

    async fn search_target(&self, partition: i32, since: Timestamp) -> anyhow::Result<Option<Offset>> {
        let partition = TopicPartition::new(Arc::clone(&self.assignment.target), partition);
        let admin = self.clients.writes.admin();
        let listing =
            admin.list_offset(&partition, OffsetSpec::AtTimestamp(since), IsolationLevel::ReadCommitted);
        Ok(listing.await?.offset)
    }

    async fn fetch_target(&self, partition: i32, offset: Offset, size: usize) -> anyhow::Result<Completion> {
        let turn = Arc::clone(&self.clients.read_turns).acquire_owned().await?;

        let image = self.monitor.sources.image();
        let target = image.topics.by_name(&self.assignment.target).context("the target was deleted")?;
        let state = target.partitions.get(&partition).filter(|state| state.has_leader());
        let leader = state.context("a partition of the target has no leader")?.leader;

        let fetch = TopicFetch::new(&target.name, target.id)
            .partition(partition, offset, i32::try_from(size).unwrap_or(i32::MAX))
            .isolation(IsolationLevel::ReadCommitted);
        let fetched = self.clients.writes.fetch_partition(leader, fetch).await?;
        Ok(Completion::Read(Box::new(fetched.context("the response lacks the target")?), turn))
    }

    /// Passes a response to the releaser, and returns that unless the runtime stops. Compressed or large
    /// batches are read in a job, so that they delay no other partition.
    async fn read_records(&self, mut releaser: Releaser, data: Box<PartitionData>) -> Option<Releaser> {
        let batches = data.records.as_deref().unwrap_or_default();
        let is_plain = |header: AnyHeader| match header {
            AnyHeader::Current(header) => !header.attributes.is_compressed(),
            AnyHeader::Legacy(_) => false,
        };
        let is_quick =
            batches.len() <= INLINE_SIZE_MAX && complete_batches(batches).all(|(header, _)| is_plain(header));

        // The response's memory is reserved, because the responses of many topics can wait for a job at once.
        let reader = self.monitor.sources.budgets.record_reader(&self.tenant(), DELAYED_BATCH_SIZE_MAX);
        let Ok(reservation) = reader.reserve(batches.len()) else {
            releaser.on_reader_busy(self.now().mono);
            return Some(releaser);
        };

        let monitor = Arc::clone(&self.monitor);
        let read = move || {
            let _reservation = reservation;
            releaser.on_read(&data, &reader, monitor.sources.host.now());
            releaser
        };
        if is_quick { Some(read()) } else { output_of(tokio::task::spawn_blocking(read).await) }
    }

    async fn commit(&self, contents: Transaction) -> anyhow::Result<()> {
        let mut producer = self.producer.take().expect("a commit follows a fence or a successful commit");
        let mut transaction = producer.begin().await?;
        transaction.compress_if_smaller(contents.compression);

        let StoredOffset { offset, leader_epoch, metadata } = contents.offset;
        let committed = CommittedOffset { offset, leader_epoch, metadata: Some(metadata) };
        let offsets = BTreeMap::from([(self.assignment.name.clone(), committed)]);
        let group = GroupMetadata::of_group(self.assignment.group_id());
        transaction.send_offsets_with_metadata(&group, &offsets).await?;

        for write in contents.writes {
            let now = self.now().wall;
            for (partition, copy) in write.copies {
                // The flush waits for the delivery, and fails if the delivery does.
                drop(transaction.send(record(&write.topic, partition, copy, now)).await?);
            }
            if let Err(error) = transaction.flush().await {
                // Until it ends, the transaction holds back the target's `read_committed` readers.
                let _ = transaction.abort().await;
                return Err(error.into());
            }
        }

        transaction.commit().await?;
        self.producer.set(Some(producer));
        Ok(())
    }

    /// Deletes on this node's shard, because a request could not detect another topic or leader epoch.
    async fn delete(&self, before: Offset) {
        let Assignment { id, name, leader_epoch, .. } = &self.assignment;
        let deletion = Deletion { partition: *id, leader_epoch: *leader_epoch, before };

        let sources = &self.monitor.sources;
        let shard = sources.shard(sources.shard_of(&name.topic, name.partition));
        if let Some(Err(error)) = shard.delete_records(deletion).await {
            tracing::debug!(partition = %name, %error, "failed to delete released records; retrying");
        }
    }
}

/// Returns the output of a task, or `None` if the runtime stops. A panic of the task continues here.
fn output_of<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined {
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        joined => joined.ok(),
    }
}

/// Returns the approximate size of a copy in an uncompressed batch, in bytes.
fn size_in_log(copy: &RecordCopy) -> usize {
    /// The bytes of the lengths, the attributes and the deltas of a record.
    const RECORD_FRAMING: usize = 10;
    /// The bytes of the two lengths of a header.
    const HEADER_FRAMING: usize = 2;

    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers =
        copy.headers.iter().map(|(name, value)| HEADER_FRAMING + name.len() + size(value.as_deref()));
    RECORD_FRAMING + size(copy.key.as_deref()) + size(copy.value.as_deref()) + headers.sum::<usize>()
}

fn record(topic: &Arc<str>, partition: i32, copy: RecordCopy, now: Timestamp) -> Record {
    let headers = copy.headers.into_iter().map(|(name, value)| Header { name: name.into(), value });
    Record {
        topic: Arc::clone(topic),
        partition: Some(partition),
        timestamp: Some(now),
        key: copy.key,
        value: copy.value,
        headers: headers.collect(),
    }
}
