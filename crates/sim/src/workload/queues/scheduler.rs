//! The host of a delay topic's [`Scheduler`], with the steps of the server's. Two instances fence each other
//! at arbitrary points, and have slow clocks, tiny budgets and changing default delays.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_coordinator::delay::{Checkpoint, RecordCopy, Release, Scheduler, Settings, Target};
use ottla_metadata::config::queues::DELAY_ID_PREFIX;
use ottla_protocol::clock::{CheckedTime, ClockTrust};
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use ottla_protocol::record::queue_headers::DELAYED_BATCH_SIZE_MAX;
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::super::auditor::stable_commit;
use super::super::fetch::{Isolation, Source, fetch_batches};
use super::super::replay::{EARLIEST, list_offset};
use super::super::transactions::Transactional;
use super::{Outgoing, batch, wall_ms};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{MS, SECOND};
use crate::network::ADMIN_USER;

pub const SOURCE: &str = "reminders.later";
pub const TARGET: &str = "reminders";
pub const TARGET_PARTITIONS: i32 = 2;
/// The values of `ottla.delay.default.ms`, in ascending order.
pub const DEFAULTS_MS: [i64; 3] = [500, 3_000, 9_000];

struct Host {
    context: ClientContext,
    client: Client,
    partition: TopicPartition,
    id: String,
    /// The time by which its clock is slow, in milliseconds.
    clock_lag_ms: i64,
    /// `true` while the producer may retry a batch.
    is_sending: Rc<Cell<bool>>,
}

/// Runs one instance. The first continues until `is_drained` is set and no record is pending.
pub async fn run(
    context: ClientContext,
    instance: usize,
    is_drained: Rc<Cell<bool>>,
    is_sending: Rc<Cell<bool>>,
) {
    let sim = context.sim.clone();
    let client = Client::with_user(&context, format!("scheduler-{instance}"), ADMIN_USER);
    let partition = (SOURCE.to_owned(), 0);
    let id = format!("{DELAY_ID_PREFIX}{SOURCE}");
    let mut host = Host { context, client, partition, id, clock_lag_ms: 0, is_sending };
    sim.sleep(sim.range(0, 1 + instance as u64 * 20 * SECOND)).await;
    while sim.is_working() || instance == 0 {
        host.clock_lag_ms = [0, 0, 300, 4_000][sim.index(4)];
        if host.attempt(instance, &is_drained).await.is_some() {
            break;
        }
        host.client.refresh();
        sim.sleep(sim.range(100 * MS, if sim.is_working() { 10 * SECOND } else { SECOND })).await;
    }
    host.client.disconnect_all();
}

impl Host {
    fn now(&self) -> Timestamp {
        Timestamp(wall_ms(&self.client.sim) - self.clock_lag_ms)
    }

    fn trusted_now(&self) -> CheckedTime {
        let now = Now { wall: self.now(), ..Now::default() };
        ClockTrust::without_peers(now).shared().check(now)
    }

    /// Releases records from the committed checkpoint on. Returns `None` after a failure.
    async fn attempt(&mut self, instance: usize, is_drained: &Cell<bool>) -> Option<()> {
        let sim = self.context.sim.clone();
        let log_start = Offset(list_offset(&mut self.client, &self.partition, EARLIEST).await?);
        let mut producer = Transactional::init(&self.context, &mut self.client, &self.id).await;
        let commit = stable_commit(&mut self.client, &self.id, &self.partition).await;
        let offset = Offset(commit.committed_offset);
        let epoch = LeaderEpoch(commit.committed_leader_epoch);
        let checkpoint =
            Checkpoint::parse(TopicId::ZERO, offset, epoch, &commit.metadata.unwrap_or_default())
                .unwrap_or_default();
        sim.log(|| format!("{} starts from {checkpoint:?}", self.client.name));
        let epoch_end = self.end_of_epoch(checkpoint.leader_epoch).await?;
        let settings = Settings {
            partition: 0,
            default_ms: DEFAULTS_MS[sim.index(DEFAULTS_MS.len())],
            max_ms: i64::MAX,
            batch_size_max: 1 << 20,
            target: Target {
                partition_count: TARGET_PARTITIONS,
                has_same_partitions: false,
                batch_size_max: 1 << 20,
                needs_keys: false,
            },
            cache_size_max: [1, 2_000, 20_000, 1 << 20][sim.index(4)],
            block_size: [1_000, 8_000][sim.index(2)],
            slack_size: [0, 5_000][sim.index(2)],
            forward_after_ms: 2_000,
        };
        let mut scheduler = Scheduler::new(checkpoint, log_start, epoch_end, settings);
        let reader = RecordReader::standalone(DELAYED_BATCH_SIZE_MAX);
        let mut stable_end = scheduler.first_needed();
        while sim.is_working() || instance == 0 {
            let was_drained = is_drained.get();
            let wanted = scheduler.next_read(self.now());
            // Without a read to make, a long poll at the end waits for new records.
            let Some(data) = self.fetch(wanted.unwrap_or(stable_end)).await? else {
                sim.sleep(300 * MS).await;
                continue;
            };
            let is_at_end = wanted.is_none() && data.high_watermark <= stable_end.0;
            stable_end = stable_end.max(Offset(data.last_stable_offset));
            scheduler.set_stable_end(stable_end);
            // The server also takes releases while a read is in flight.
            let early = sim.chance(300).then(|| scheduler.take_release(self.trusted_now())).flatten();
            if let Some(offset) = wanted {
                scheduler
                    .on_read(offset, &data, &reader, self.now())
                    .unwrap_or_else(|error| panic!("{error}"));
            }
            let is_idle =
                early.is_none() && scheduler.backlog().count == 0 && scheduler.first_needed() >= stable_end;
            if was_drained && is_at_end && is_idle {
                break;
            }
            if let Some(release) = early.or_else(|| scheduler.take_release(self.trusted_now())) {
                self.commit(&mut producer, release).await?;
            }
        }
        Some(())
    }

    /// Returns `None` after a failure, and `Some(None)` if the caller should retry.
    async fn fetch(&mut self, offset: Offset) -> Option<Option<PartitionData>> {
        let (topic_id, node) = self.client.leader(SOURCE, 0).await;
        let source = Source { topic_id, node, leader_epoch: self.client.leader_epoch(topic_id, 0) };
        fetch_batches(&mut self.client, &self.partition, source, offset.0, Isolation::Committed).await.ok()
    }

    async fn end_of_epoch(&mut self, epoch: LeaderEpoch) -> Option<Offset> {
        if epoch == LeaderEpoch::UNKNOWN {
            return Some(Offset(i64::MAX));
        }
        let (topic_id, node) = self.client.leader(SOURCE, 0).await;
        let current_leader_epoch = self.client.leader_epoch(topic_id, 0);
        let partitions =
            vec![OffsetForLeaderPartition { partition: 0, current_leader_epoch, leader_epoch: epoch.0 }];
        let topics = vec![OffsetForLeaderTopic { topic: SOURCE.to_owned(), partitions }];
        let response =
            self.client.call(node, &OffsetForLeaderEpochRequest { replica_id: -1, topics }).await.ok()?;
        let found = response.topics.first()?.partitions.first()?;
        (found.error_code == 0 && found.end_offset >= 0).then_some(Offset(found.end_offset))
    }

    async fn commit(&mut self, producer: &mut Transactional, release: Release) -> Option<()> {
        let sim = self.context.sim.clone();
        let now = self.now().0;
        let Release { due, forwarded, checkpoint, .. } = release;
        sim.log(|| {
            format!(
                "{} releases {} and forwards {} up to {checkpoint:?}",
                self.client.name,
                due.len(),
                forwarded.len()
            )
        });
        let forwarded_count = forwarded.len() as u64;
        let copies = due
            .into_iter()
            .map(|(index, it)| ((TARGET, index), it))
            .chain(forwarded.into_iter().map(|it| ((SOURCE, 0), it)));
        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for (partition, RecordCopy { key, value, headers, .. }) in copies {
            batches.entry(partition).or_default().push(Outgoing { key, value, headers });
        }
        for ((topic, index), records) in batches {
            let build = |sender| batch(&sim, sender, now, &records);
            producer
                .send_batch(&mut self.client, &(topic.to_owned(), index), records.len(), build)
                .await
                .ok()?;
        }
        let offset = TxnOffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: checkpoint.start.0,
            committed_leader_epoch: checkpoint.leader_epoch.0,
            committed_metadata: Some(checkpoint.metadata(TopicId::ZERO)),
        };
        producer.commit_partition(&mut self.client, &self.id, &self.partition, offset).await.ok()?;
        producer.end(&mut self.client, true).await.ok()?;
        self.context.history().count("delayed records copied forward", forwarded_count);
        // The server waits for `ottla.delay.retention.ms`, which outlasts a producer's retries. Here they
        // have no timeout, so the shortest wait that does is until they have ended.
        if sim.chance(200) && !self.is_sending.get() {
            self.context.history().delete_records(&self.partition, checkpoint.start.0);
            let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: checkpoint.start.0 }];
            let topics = vec![DeleteRecordsTopic { name: SOURCE.to_owned(), partitions }];
            let (_, node) = self.client.leader(SOURCE, 0).await;
            let _ = self.client.call(node, &DeleteRecordsRequest { topics, timeout_ms: 500 }).await;
        }
        sim.sleep(sim.range(0, if sim.is_working() { SECOND } else { MS })).await;
        Some(())
    }
}
