//! The host of one [`Scheduler`]: it reads, commits and deletes at the same time.
//!
//! After any failure it starts again from the committed checkpoint. Its transactional id fences the task of
//! every other node, and aborts that task's open transaction.

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::queue_headers::DELAYED_BATCH_SIZE_MAX;
use ottla_protocol::record::reader::{ReadError, complete_batches};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use ottla_client::{
    Client, CommittedOffset, GroupMetadata, Header, IsolationLevel, OffsetSpec, Producer, Record, TopicFetch,
    TransactionalProducer,
};
use ottla_coordinator::delay::{Backlog, Checkpoint, RecordCopy, Release, Scheduler, Settings};
use ottla_metadata::config::queues::{DELAY_CLIENT_ID, DELAY_ID_PREFIX};
use ottla_monitor::{Deletion, Monitor};
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicPartition};
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Assignment;
use crate::quota;

/// Timeout of each request, with its retries.
pub(super) const API_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which a task fails before that is reported. A change of leaders causes a few failures.
pub(super) const FAILURE_TIME_MIN: Duration = Duration::from_secs(10);
/// Time for which a refusal is reported. The backlog has the record's copy before that.
pub(super) const REFUSAL_REPORT_TIME: Duration = Duration::from_secs(5);
/// Time after which an abandoned transaction is aborted, if no successor does that.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(45);
/// Time after a failure until the next start. It doubles up to [`BACKOFF_MAX`].
const BACKOFF: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Minimum time between two deletions of released records.
const DELETION_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two checks of a quota that is exceeded, or of a clock that is not trusted.
const HOLD_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum size in bytes of uncompressed batches that are read without a job.
const INLINE_SIZE_MAX: usize = 2 << 20;
/// Maximum time to sleep. The wall clock may jump meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The offsets of a partition that can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogRange {
    pub start: Offset,
    pub stable_end: Offset,
}

/// The state that a task shares with the service.
pub(super) struct Shared {
    /// The latest settings. They are set while the task runs.
    pub settings: Cell<Option<Settings>>,
    /// The latest range, or `None` while this broker's leadership is in doubt.
    pub range: watch::Sender<Option<LogRange>>,
    pub progress: RefCell<Progress>,
}

/// The input of a task's report.
#[derive(Default)]
pub(super) struct Progress {
    /// `None` until the checkpoint is loaded.
    pub backlog: Option<Backlog>,
    pub released_count: u64,
    pub refused_at: Option<Instant>,
    /// `true` while the user's quota allows no release.
    pub is_throttled: bool,
    /// `true` from the start of a transaction until one is committed.
    pub is_committing: bool,
    /// The start of the current series of failures, and its last error.
    pub failure: Option<(Instant, String)>,
}

impl Shared {
    /// Records a failure, and logs the first of a series.
    pub fn fail(&self, partition: &TopicPartition, error: &anyhow::Error) {
        let mut progress = self.progress.borrow_mut();
        let error = format!("{error:#}");
        if progress.failure.is_none() {
            tracing::info!(%partition, error, "failed to release delayed records; retrying");
        }
        progress.failure =
            Some((progress.failure.as_ref().map_or_else(Instant::now, |(since, _)| *since), error));
    }
}

/// The connections of a task. A response on one does not wait for those on the others.
pub(super) struct Clients {
    pub reads: Client,
    pub writes: Client,
    /// Limits the topic's reads in flight, so that its many partitions cannot hold up another topic's.
    pub read_turns: Rc<Semaphore>,
}

struct Task {
    monitor: Arc<Monitor>,
    clients: Clients,
    id: PartitionId,
    assignment: Assignment,
    shared: Rc<Shared>,
    group: GroupMetadata,
    /// The start of the last committed checkpoint. It outlasts a failure, because the log stays the same.
    committed_start: watch::Sender<Offset>,
}

/// The state of one attempt, from a checkpoint until a failure.
struct Attempt {
    /// A job holds the lock while it decompresses batches.
    scheduler: Arc<Mutex<Scheduler>>,
    /// Notified after a read, and after a release.
    has_read: Notify,
    has_released: Notify,
    /// The size of the release that is being committed.
    release_size: Cell<usize>,
    /// The memory of large records, beyond the partition's share of the cache.
    excess: RefCell<Reservation>,
}

/// Releases the records of one partition until the future is dropped.
pub(super) async fn run(
    monitor: Arc<Monitor>,
    clients: Clients,
    id: PartitionId,
    assignment: Assignment,
    shared: Rc<Shared>,
) {
    let group = GroupMetadata::of_group(format!("{DELAY_ID_PREFIX}{}", assignment.name.topic));
    let committed_start = watch::Sender::new(Offset(0));
    let task = Task { monitor, clients, id, assignment, shared, group, committed_start };
    tokio::join!(task.repeat_attempts(), task.delete());
}

impl Task {
    async fn repeat_attempts(&self) {
        let mut backoff = BACKOFF;
        loop {
            let Err(error) = self.attempt().await;
            let has_failed = self.shared.progress.borrow().failure.is_some();
            backoff = if has_failed { BACKOFF_MAX.min(backoff * 2) } else { BACKOFF };
            self.shared.fail(&self.assignment.name, &error);
            sleep(backoff).await;
        }
    }

    async fn attempt(&self) -> anyhow::Result<Infallible> {
        let name = &self.assignment.name;
        // This opens the log. An empty one needs no transactional id.
        self.clients
            .reads
            .admin()
            .list_offset(name, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted)
            .await?;
        let is_known_empty = |range: &Option<LogRange>| range.is_some_and(|it| it.start >= it.stable_end);
        let mut ranges = self.shared.range.subscribe();
        if is_known_empty(&*ranges.wait_for(Option::is_some).await?) {
            let mut progress = self.shared.progress.borrow_mut();
            progress.backlog = Some(Backlog::default());
            progress.failure = None;
        }
        let range = *ranges.wait_for(|range| range.is_some() && !is_known_empty(range)).await?;
        let (range, settings) = range.zip(self.shared.settings.get()).context("the task was stopped")?;
        let mut producer = self.start_producer(&settings).await?;
        let offsets = self.clients.writes.admin().list_stable_group_offsets(&self.group.group_id).await?;
        let parse = |it: &CommittedOffset| {
            Checkpoint::parse(self.id.topic_id, it.offset, it.leader_epoch, it.metadata.as_deref()?)
        };
        let checkpoint = offsets.get(name).and_then(parse).unwrap_or_default();
        let epoch_end = self.end_of_epoch(checkpoint.leader_epoch).await?;
        let scheduler = Scheduler::new(checkpoint, range.start, epoch_end, settings);
        let budget = self.monitor.sources.budgets.queue_bytes.of(&Tenant::Topic(Arc::clone(&name.topic)));
        self.committed_start.send_replace(scheduler.first_needed());
        let attempt = Attempt {
            scheduler: Arc::new(Mutex::new(scheduler)),
            has_read: Notify::new(),
            has_released: Notify::new(),
            release_size: Cell::new(0),
            excess: RefCell::new(budget.reserve(0)),
        };
        tokio::select! {
            result = self.read(&attempt) => result,
            result = self.release(&attempt, &mut producer, &settings) => result,
        }
    }

    fn now(&self) -> Timestamp {
        self.monitor.sources.host.now().wall
    }

    fn is_clock_trusted(&self) -> bool {
        let sources = &self.monitor.sources;
        sources.clock.check(sources.host.now()).trusted().is_some()
    }

    async fn start_producer(&self, settings: &Settings) -> anyhow::Result<TransactionalProducer> {
        let size_max = settings.batch_size_max.max(settings.target.batch_size_max);
        let builder = Producer::builder(&self.clients.writes)
            // The commit flushes the batches.
            .linger(SLEEP_MAX)
            .batch_size(
                settings.block_size.min(settings.batch_size_max.min(settings.target.batch_size_max) / 2),
            )
            .request_size_max(size_max.max(1 << 20))
            .buffer_memory(size_max.saturating_mul(2).max(64 << 20))
            .delivery_timeout(API_TIMEOUT);
        let timeout_ms_max = self.monitor.sources.config.transactions.timeout_ms_max;
        let timeout = TRANSACTION_TIMEOUT.min(Duration::from_millis(timeout_ms_max.unsigned_abs().into()));
        Ok(builder.start_transactional(format!("{DELAY_ID_PREFIX}{}", self.assignment.name), timeout).await?)
    }

    /// Returns the offset up to which this log has the records that a checkpoint of `epoch` covers.
    async fn end_of_epoch(&self, epoch: LeaderEpoch) -> anyhow::Result<Offset> {
        if epoch == LeaderEpoch::UNKNOWN {
            return Ok(Offset(i64::MAX));
        }
        let partition = OffsetForLeaderPartition {
            partition: self.id.partition,
            current_leader_epoch: self.assignment.leader_epoch.0,
            leader_epoch: epoch.0,
        };
        let topic = OffsetForLeaderTopic {
            topic: self.assignment.name.topic.to_string(),
            partitions: vec![partition],
        };
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics: vec![topic] };
        let response = self.clients.reads.send_to(self.monitor.sources.config.node.id, &request).await?;
        let found =
            response.topics.first().and_then(|topic| topic.partitions.first()).context("empty response")?;
        check(found.error_code, "look up the checkpoint")?;
        ensure!(
            found.end_offset >= 0,
            "the checkpoint is from the leader epoch {epoch}, which this log has not reached"
        );
        Ok(Offset(found.end_offset))
    }

    async fn read(&self, attempt: &Attempt) -> anyhow::Result<Infallible> {
        let mut ranges = self.shared.range.subscribe();
        loop {
            let range = *ranges.borrow_and_update();
            let settings = self.shared.settings.get().context("the task was stopped")?;
            let (next, backlog) = {
                let mut scheduler = attempt.scheduler.lock().await;
                scheduler.set_settings(settings, self.now());
                if let Some(range) = range {
                    ensure!(
                        range.start <= scheduler.first_needed(),
                        "a command has deleted records before {}",
                        range.start
                    );
                    scheduler.set_stable_end(range.stable_end);
                }
                (range.and(scheduler.next_read(self.now())), scheduler.backlog())
            };
            self.set_backlog(backlog, next.is_none() && range.is_some());
            if let Some(offset) = next {
                let turn = self.clients.read_turns.acquire().await?;
                let data = self.fetch(offset, settings.block_size).await?;
                let has_batches = data.records.as_ref().is_some_and(|batches| !batches.is_empty());
                let has_read = self.on_read(attempt, offset, data).await?;
                if has_batches && !has_read {
                    // The attempt continues, because a new one would have to read everything again.
                    self.shared.fail(&self.assignment.name, &ReadError::Busy.into());
                }
                drop(turn);
                self.charge(attempt, &settings).await?;
                attempt.has_read.notify_one();
                if has_read {
                    continue;
                }
            }
            let due = backlog.next_due.filter(|due| *due > self.now());
            tokio::select! {
                changed = ranges.changed() => changed?,
                _ = timeout(self.time_until(due), attempt.has_released.notified()) => {}
            }
        }
    }

    /// Passes a response to the scheduler. Compressed or large batches are read in a job, so that they delay
    /// no other partition. Returns `false` if it has no batch, or the memory to read it is in use.
    async fn on_read(&self, attempt: &Attempt, offset: Offset, data: PartitionData) -> anyhow::Result<bool> {
        let batches = data.records.as_deref().unwrap_or_default();
        let is_plain = |header: AnyHeader| matches!(header, AnyHeader::Current(header) if !header.attributes.is_compressed());
        let is_quick =
            batches.len() <= INLINE_SIZE_MAX && complete_batches(batches).all(|(header, _)| is_plain(header));

        let tenant = Tenant::Topic(Arc::clone(&self.assignment.name.topic));
        let reader = self.monitor.sources.budgets.record_reader(&tenant, DELAYED_BATCH_SIZE_MAX);
        // The responses of many topics can wait for a job at once.
        let Ok(reservation) = reader.reserve(batches.len()) else { return Ok(false) };

        let mut scheduler = Arc::clone(&attempt.scheduler).lock_owned().await;
        let monitor = Arc::clone(&self.monitor);
        let read = move || {
            let _reservation = reservation;
            scheduler.on_read(offset, &data, &reader, monitor.sources.host.now().wall)
        };
        Ok(if is_quick { read()? } else { tokio::task::spawn_blocking(read).await?? })
    }

    /// Charges the attempt's large records to its topic. Errors: the budget is used up, so they must be
    /// dropped.
    async fn charge(&self, attempt: &Attempt, settings: &Settings) -> anyhow::Result<()> {
        let size = attempt.scheduler.lock().await.size() + attempt.release_size.get();
        let excess = size.saturating_sub(settings.cache_size_max + 4 * settings.block_size);
        let mut reserved = attempt.excess.borrow_mut();
        let memory = self.monitor.sources.budgets.process_memory;
        // The limit may be passed once, so that a record of any size is released.
        ensure!(
            excess <= reserved.amount() || reserved.budget().admits(0, memory.for_queues()),
            "too many large records are due at once: raise ottla.delay.cache.bytes"
        );
        reserved.resize(excess);
        Ok(())
    }

    /// Reports the backlog. A task that has read everything and has nothing overdue no longer fails.
    fn set_backlog(&self, backlog: Backlog, is_complete: bool) {
        let mut progress = self.shared.progress.borrow_mut();
        progress.backlog = Some(backlog);
        let is_idle =
            is_complete && backlog.next_due.is_none_or(|due| due > self.now()) && !progress.is_committing;
        progress.failure.take_if(|_| is_idle);
    }

    async fn fetch(&self, offset: Offset, size: usize) -> anyhow::Result<PartitionData> {
        let size = i32::try_from(size).unwrap_or(i32::MAX);
        let fetch = TopicFetch::new(&self.assignment.name.topic, self.id.topic_id)
            .partition(self.id.partition, offset, size)
            .current_leader_epoch(self.assignment.leader_epoch)
            .isolation(IsolationLevel::ReadCommitted);
        let fetched = self.clients.reads.fetch_partition(self.monitor.sources.config.node.id, fetch).await?;

        // The response to a client that exceeds its quota has no partition.
        let data = fetched.unwrap_or_default();
        check(data.error_code, "read the delay topic")?;
        Ok(data)
    }

    async fn release(
        &self,
        attempt: &Attempt,
        producer: &mut TransactionalProducer,
        started_with: &Settings,
    ) -> anyhow::Result<Infallible> {
        loop {
            let limits = |it: &Settings| (it.batch_size_max, it.target.batch_size_max);
            let is_current = self.shared.settings.get().is_some_and(|it| limits(&it) == limits(started_with));
            ensure!(is_current, "the max.message.bytes of a topic has changed");
            let release = self.take_release(&mut *attempt.scheduler.lock().await);
            let is_suspended = release.is_none() && !self.is_clock_trusted();
            if is_suspended || self.shared.progress.borrow().is_throttled {
                sleep(HOLD_INTERVAL).await;
                continue;
            }
            let Some(release) = release else {
                let next = attempt.scheduler.lock().await.next_release();
                let _ = timeout(self.time_until(next), attempt.has_read.notified()).await;
                continue;
            };
            self.shared.progress.borrow_mut().is_committing = true;
            attempt.has_released.notify_one();
            let count = release.due.len();
            let is_refused = release.refused_count > 0;
            let start = release.checkpoint.start;
            attempt.release_size.set(release.size);
            self.commit(producer, release).await?;
            attempt.release_size.set(0);
            self.charge(attempt, &self.shared.settings.get().unwrap_or(*started_with)).await?;
            self.committed_start.send_replace(start);
            let mut progress = self.shared.progress.borrow_mut();
            progress.failure = None;
            progress.is_committing = false;
            progress.released_count += count as u64;
            progress.refused_at = is_refused.then(Instant::now).or(progress.refused_at);
        }
    }

    /// Returns the next release, and charges it to the user's quota. While that is exceeded, the records stay
    /// in the scheduler. The function does not yield, so the user's other partitions see the charge.
    fn take_release(&self, scheduler: &mut Scheduler) -> Option<Release> {
        let sources = &self.monitor.sources;
        let now = sources.host.now();
        let user = self.assignment.user.as_ref();
        let quota = user.and_then(|user| quota::find(sources, &user.name, DELAY_CLIENT_ID));

        let is_due = scheduler.next_release().is_some_and(|at| at <= now.wall);
        let is_throttled = is_due && quota.as_ref().is_some_and(|quota| quota.is_exceeded(now.mono));
        self.shared.progress.borrow_mut().is_throttled = is_throttled;
        if is_throttled {
            return None;
        }

        let release = scheduler.take_release(sources.clock.check(now))?;
        if let Some(quota) = quota {
            let copies = release.due.iter().map(|(_, copy)| copy).chain(&release.forwarded);
            quota.record(copies.map(size_in_log).sum(), now.mono);
        }
        Some(release)
    }

    async fn commit(&self, producer: &mut TransactionalProducer, release: Release) -> anyhow::Result<()> {
        let name = &self.assignment.name;
        let now = self.now();
        let due =
            release.due.into_iter().map(|(index, copy)| record(&self.assignment.target, index, copy, now));
        let forwarded =
            release.forwarded.into_iter().map(|copy| record(&name.topic, name.partition, copy, now));
        let mut transaction = producer.begin().await?;
        for record in due.chain(forwarded) {
            // The commit waits for the delivery, and fails if the delivery does.
            drop(transaction.send(record).await?);
        }
        let checkpoint = &release.checkpoint;
        let offset = CommittedOffset {
            offset: checkpoint.start,
            leader_epoch: checkpoint.leader_epoch,
            metadata: Some(checkpoint.metadata(self.id.topic_id)),
        };
        transaction
            .send_offsets_with_metadata(&self.group, &BTreeMap::from([(name.clone(), offset)]))
            .await?;
        Ok(transaction.commit().await?)
    }

    /// Deletes the records before a committed checkpoint, once `ottla.delay.retention.ms` has passed.
    async fn delete(&self) {
        let sources = &self.monitor.sources;
        let mut starts = self.committed_start.subscribe();
        let id = self.id;
        let Assignment { name, leader_epoch, retention, .. } = self.assignment.clone();
        loop {
            let start = *starts.borrow_and_update();
            if start <= self.shared.range.borrow().map_or(Offset(0), |range| range.start) {
                let _ = starts.changed().await;
                continue;
            }
            // A replica that begins at the new log start knows no producer of the deleted records. As a
            // leader, it would append a producer's retry again.
            sleep(retention).await;
            // The topic or its leader may have changed meanwhile, which a request could not detect.
            let deletion = Deletion { partition: id, leader_epoch, before: start };
            let shard = sources.shard(sources.shard_of(&name.topic, name.partition));
            if let Some(Err(error)) = shard.delete_records(deletion).await {
                tracing::debug!(partition = %name, %error, "failed to delete released records; retrying");
            }
            sleep(DELETION_INTERVAL).await;
        }
    }

    fn time_until(&self, at: Option<Timestamp>) -> Duration {
        let millis = at.map(|at| at.0.saturating_sub(self.now().0).max(1).unsigned_abs());
        millis.map_or(SLEEP_MAX, Duration::from_millis).min(SLEEP_MAX)
    }
}

/// Returns the approximate size of a copy in an uncompressed batch, in bytes.
fn size_in_log(copy: &RecordCopy) -> usize {
    /// The bytes of the lengths, the attributes and the deltas of a record, and of the lengths of a header.
    const RECORD_FRAMING: usize = 10;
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

fn check(code: i16, what: &str) -> anyhow::Result<()> {
    ensure!(code == 0, "cannot {what}: {}", ErrorCode(code).message().trim_end_matches('.'));
    Ok(())
}
