//! The host of the [`Releaser`] of each partition of a delay topic. Two instances fence each other at
//! arbitrary points, have slow clocks and tiny budgets, and complete their effects in any order.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;

use ottla_coordinator::delay::{
    Assignment, Conditions, Effect, Input, LogRange, RecordCopy, Releaser, Settings, StoredOffset, Target,
    Transaction,
};
use ottla_metadata::config::TopicConfig;
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::clock::ClockTrust;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use ottla_protocol::record::queue_headers::DELAYED_BATCH_SIZE_MAX;
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::super::auditor::stable_commit;
use super::super::fetch::{Isolation, Source, fetch_batches};
use super::super::replay::{EARLIEST, LATEST, list_offset};
use super::super::transactions::Transactional;
use super::{Outgoing, batch, wall_ms};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{Kernel, MS, SECOND};
use crate::network::ADMIN_USER;

pub const SOURCE: &str = "reminders.later";
pub const TARGET: &str = "reminders";
pub const TARGET_PARTITIONS: i32 = 2;
/// The values of `ottla.delay.default.ms`, in ascending order.
pub const DEFAULTS_MS: [i64; 3] = [500, 3_000, 9_000];

/// Time between two looks at the image, in nanoseconds.
const POLL_INTERVAL: u64 = 300 * MS;

/// A partition that an instance serves. Its task ends when the instance drops it.
struct Served {
    assignment: Assignment,
    /// Settings that the task has not taken yet.
    new_settings: Cell<Option<Settings>>,
    /// The start of the last fetch that found nothing pending and no open transaction, in nanoseconds.
    empty_at: Cell<u64>,
}

/// Runs one instance for all delay topics. The first continues until `is_drained` is set, and no record is
/// pending that may be released. `is_sending` is `true` while a producer may retry a batch.
pub async fn run(
    context: ClientContext,
    instance: usize,
    is_drained: Rc<Cell<bool>>,
    is_sending: Rc<Cell<bool>>,
) {
    let sim = context.sim.clone();
    sim.sleep(sim.range(0, 1 + instance as u64 * 20 * SECOND)).await;

    let mut partitions = BTreeMap::<PartitionId, Rc<Served>>::new();
    let mut applied = Arc::<MetadataImage>::default();
    let mut drained_at = None;
    while sim.is_working() || instance == 0 {
        let image = sim.image.borrow().clone();

        // Keep the tasks whose assignments are the same, and start the others. Dropping `previous` ends the
        // rest.
        if !Arc::ptr_eq(&image, &applied) {
            let mut previous = std::mem::take(&mut partitions);
            for (assignment, settings) in assignments(&image) {
                let kept = previous.remove(&assignment.id).filter(|served| served.assignment == assignment);
                let served =
                    kept.unwrap_or_else(|| start(&context, instance, assignment, &settings, &is_sending));
                served.new_settings.set(Some(settings));
                partitions.insert(served.assignment.id, served);
            }
            applied = image;
        }

        // Only a fetch that has started after the last record was sent shows that nothing is pending.
        if is_drained.get() {
            let since = *drained_at.get_or_insert(sim.now());
            if partitions.values().all(|served| served.empty_at.get() >= since) {
                return;
            }
        }
        sim.sleep(POLL_INTERVAL).await;
    }
}

/// Returns the partitions of `image` that may release records.
fn assignments(image: &MetadataImage) -> Vec<(Assignment, Settings)> {
    let defaults = TopicConfig::default();
    let config_of =
        |name: &str| defaults.with_overrides(&image.configs.get_or_empty(&ConfigResource::topic(name)));

    let mut found = Vec::new();
    for (name, _) in image.configs.active_delay_targets() {
        let Some(topic) = image.topics.by_name(name) else { continue };
        let Ok(target) = Target::find(topic, image, &config_of) else { continue };

        let config = config_of(name);
        for (index, state) in topic.partitions.iter() {
            let assignment = Assignment::new(topic, *index, state.leader_epoch, &config);
            found.push((assignment, Settings::new(*index, &config, target.clone(), 1 << 20)));
        }
    }
    found
}

fn with_random_budgets(sim: &Kernel, settings: Settings) -> Settings {
    Settings {
        cache_size_max: [1, 2_000, 20_000, 1 << 20][sim.index(4)],
        block_size: [1_000, 8_000][sim.index(2)],
        slack_size: [0, 5_000][sim.index(2)],
        forward_after_ms: 2_000,
        ..settings
    }
}

/// Starts the task of a partition.
fn start(
    context: &ClientContext,
    instance: usize,
    assignment: Assignment,
    settings: &Settings,
    is_sending: &Rc<Cell<bool>>,
) -> Rc<Served> {
    let name = format!("scheduler-{instance}-{}", assignment.name);
    let mut host = Host {
        context: context.clone(),
        client: Client::with_user(context, name.clone(), ADMIN_USER),
        partition: (assignment.name.topic.to_string(), assignment.name.partition),
        assignment: assignment.clone(),
        releaser: Releaser::new(assignment.clone(), settings.clone()),
        producer: None,
        range: None,
        clock_lag_ms: 0,
        is_sending: Rc::clone(is_sending),
    };

    let served = Rc::new(Served { assignment, new_settings: Cell::new(None), empty_at: Cell::new(0) });
    let weak = Rc::downgrade(&served);
    context.sim.spawn(name, async move {
        // As in the server, the task is canceled in the middle of any effect.
        {
            let mut serving = pin!(host.serve(&weak));
            poll_fn(|cx| if weak.strong_count() == 0 { Poll::Ready(()) } else { serving.as_mut().poll(cx) })
                .await;
        }
        host.client.disconnect_all();
    });
    served
}

struct Host {
    context: ClientContext,
    client: Client,
    partition: TopicPartition,
    assignment: Assignment,
    releaser: Releaser,
    producer: Option<Transactional>,
    /// The range that the fetches of this attempt have shown.
    range: Option<LogRange>,
    /// The time by which its clock is slow, in milliseconds.
    clock_lag_ms: i64,
    is_sending: Rc<Cell<bool>>,
}

impl Host {
    fn now(&self) -> Now {
        let sim = &self.context.sim;
        Now { wall: Timestamp(wall_ms(sim) - self.clock_lag_ms), mono: Monotonic(sim.now()) }
    }

    /// Performs the releaser's effects in random order, and waits for records when it has none. It never
    /// returns.
    async fn serve(&mut self, served: &Weak<Served>) {
        let sim = self.context.sim.clone();
        let mut effects = Vec::new();
        loop {
            let now = self.now();
            if let Some(settings) = served.upgrade().and_then(|served| served.new_settings.take()) {
                self.releaser.set_settings(&with_random_budgets(&sim, settings), now.wall);
            }

            let conditions = Conditions {
                mono: now.mono,
                wall: ClockTrust::without_peers(now).shared().check(now),
                range: self.range,
                is_quota_exceeded: sim.is_working() && sim.chance(100),
            };
            effects.extend(std::iter::from_fn(|| self.releaser.poll_effect(&conditions)));

            if !effects.is_empty() {
                self.perform(effects.swap_remove(sim.index(effects.len()))).await;
                continue;
            }

            let is_empty = self.range.is_some_and(|range| self.releaser.has_released_all(range));
            let has_no_more = self.await_records().await;
            if is_empty
                && has_no_more
                && let Some(served) = served.upgrade()
            {
                served.empty_at.set(now.mono.0);
            }
        }
    }

    /// Updates the range with a long poll at its end. Returns `true` if the log has nothing after that end.
    async fn await_records(&mut self) -> bool {
        let end = match self.range {
            Some(range) => Some(range.stable_end),
            None => list_offset(&mut self.client, &self.partition, EARLIEST).await.map(Offset),
        };
        if let Some(end) = end
            && let Ok(Some(data)) = self.fetch(end).await
        {
            if data.high_watermark > end.0 {
                return false;
            }

            // A new leader's fetches can show an old high watermark. ListOffsets fails until it is current.
            let latest = list_offset(&mut self.client, &self.partition, LATEST).await;
            return latest.is_some_and(|latest| latest <= end.0);
        }

        self.context.sim.sleep(POLL_INTERVAL).await;
        false
    }

    /// Performs one effect, and passes its result to the releaser.
    async fn perform(&mut self, effect: Effect) {
        let input = match effect {
            Effect::OpenLog => {
                self.begin_attempt().await;
                Input::Opened(Ok(()))
            }
            Effect::Fence(_) => {
                let id = self.assignment.transactional_id();
                self.producer = Some(Transactional::init(&self.context, &mut self.client, &id).await);
                Input::Fenced(Ok(()))
            }
            Effect::Load => Input::Loaded(Ok(self.load().await)),
            Effect::Locate(request) => {
                let (_, node) = self.client.leader(&self.partition.0, self.partition.1).await;
                Input::Located(self.client.call(node, &request).await.map_err(|error| error.to_string()))
            }
            Effect::Read { offset, .. } => match self.fetch(offset).await {
                Ok(data) => {
                    let reader = RecordReader::standalone(DELAYED_BATCH_SIZE_MAX);
                    let now = self.now();
                    let unreadable = self.releaser.on_read(&data.unwrap_or_default(), &reader, now);
                    assert_eq!(unreadable, None);
                    return;
                }
                Err(error) => Input::ReadFailed(error.name().to_owned()),
            },
            // A failed lookup only makes the releaser repeat some of the source's releases.
            Effect::SearchTarget { partition, since } => {
                let partition = (self.assignment.target.to_string(), partition);
                Input::Searched(list_offset(&mut self.client, &partition, since.0).await.map(Offset))
            }
            Effect::ReadTarget { partition, offset, .. } => {
                match self.fetch_target(partition, offset).await {
                    Some(data) => {
                        let now = self.now();
                        self.releaser.on_read(&data, &RecordReader::standalone(DELAYED_BATCH_SIZE_MAX), now);
                        return;
                    }
                    None => Input::ReadFailed("cannot read the target".to_owned()),
                }
            }
            Effect::Commit(transaction) => {
                Input::Committed(self.commit(transaction).await.map_err(|error| error.name().to_owned()))
            }
            Effect::Delete(before) => {
                self.delete(before).await;
                Input::Deleted
            }
        };

        let now = self.now();
        self.releaser.handle(input, now);
    }

    async fn begin_attempt(&mut self) {
        let sim = self.context.sim.clone();
        self.client.refresh();
        self.range = None;
        self.clock_lag_ms = [0, 0, 300, 4_000][sim.index(4)];

        // The pause lets the other instance work before this one fences it.
        if let Some((_, error)) = &self.releaser.status().failure {
            sim.log(|| format!("{} has failed: {error}", self.client.name));
            sim.sleep(sim.range(0, if sim.is_working() { 10 * SECOND } else { MS })).await;
        }
    }

    async fn load(&mut self) -> Option<StoredOffset> {
        let commit = stable_commit(&mut self.client, &self.assignment.group_id(), &self.partition).await;
        let stored = StoredOffset {
            offset: Offset(commit.committed_offset),
            leader_epoch: LeaderEpoch(commit.committed_leader_epoch),
            metadata: commit.metadata.unwrap_or_default(),
        };
        self.context.sim.log(|| format!("{} starts from {stored:?}", self.client.name));
        (stored.offset >= Offset::ZERO).then_some(stored)
    }

    /// Fetches, and updates the range. Returns `None` after a retriable error.
    async fn fetch(&mut self, offset: Offset) -> Result<Option<PartitionData>, ErrorCode> {
        let (topic_id, node) = self.client.leader(&self.partition.0, self.partition.1).await;
        let source = Source { topic_id, node, leader_epoch: self.assignment.leader_epoch.0 };
        let fetched =
            fetch_batches(&mut self.client, &self.partition, source, offset.0, Isolation::Committed).await;

        match &fetched {
            Ok(Some(data)) => {
                let start = Offset(data.log_start_offset);
                self.range = Some(LogRange { start, stable_end: start.max(Offset(data.last_stable_offset)) });
            }
            Ok(None) => {}
            Err(_) => self.range = None,
        }
        fetched
    }

    async fn fetch_target(&mut self, index: i32, offset: Offset) -> Option<PartitionData> {
        let partition = (self.assignment.target.to_string(), index);
        let (topic_id, node) = self.client.leader(&partition.0, index).await;
        let source = Source { topic_id, node, leader_epoch: self.client.leader_epoch(topic_id, index) };
        fetch_batches(&mut self.client, &partition, source, offset.0, Isolation::Committed).await.ok()?
    }

    /// Commits the checkpoint and writes the copies in one transaction. Errors: the transaction has failed.
    async fn commit(&mut self, Transaction { offset, writes, .. }: Transaction) -> Result<(), ErrorCode> {
        let sim = self.context.sim.clone();
        let now = self.now().wall.0;
        let [forwarded_count, due_count] = writes.each_ref().map(|write| write.copies.len());
        sim.log(|| {
            format!("{} releases {due_count} and forwards {forwarded_count}: {offset:?}", self.client.name)
        });

        let producer = self.producer.as_mut().expect("a commit follows a fence");
        let checkpoint = TxnOffsetCommitRequestPartition {
            partition_index: self.partition.1,
            committed_offset: offset.offset.0,
            committed_leader_epoch: offset.leader_epoch.0,
            committed_metadata: Some(offset.metadata),
        };
        producer
            .commit_partition(&mut self.client, &self.assignment.group_id(), &self.partition, checkpoint)
            .await?;

        for write in writes {
            let mut batches = BTreeMap::<_, Vec<_>>::new();
            for (index, RecordCopy { key, value, headers, .. }) in write.copies {
                batches.entry(index).or_default().push(Outgoing { key, value, headers });
            }
            for (index, records) in batches {
                let partition = (write.topic.to_string(), index);
                let build = |sender| batch(&sim, sender, now, &records);
                producer.send_batch(&mut self.client, &partition, records.len(), build).await?;
            }
        }

        producer.end(&mut self.client, true).await?;
        self.context.history().count("delayed records copied forward", forwarded_count as u64);
        sim.sleep(sim.range(0, if sim.is_working() { SECOND } else { MS })).await;
        Ok(())
    }

    async fn delete(&mut self, before: Offset) {
        // A real `ottla.delay.retention.ms` outlasts a producer's retries. Here they have no timeout, so the
        // deletion fails until they have ended.
        if self.is_sending.get() {
            return;
        }

        self.context.history().delete_records(&self.partition, before.0);
        let partitions = vec![DeleteRecordsPartition { partition_index: self.partition.1, offset: before.0 }];
        let topics = vec![DeleteRecordsTopic { name: self.partition.0.clone(), partitions }];
        let (_, node) = self.client.leader(&self.partition.0, self.partition.1).await;
        let _ = self.client.call(node, &DeleteRecordsRequest { topics, timeout_ms: 500 }).await;
    }
}
