//! The clients that write to a topic while the operator may delete it.
//!
//! Each one runs in short bursts. It keeps sending to the leaders from the start of its burst, as a client
//! with cached metadata does.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use ottla_metadata::image::TopicImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_commit_response::OffsetCommitResponse;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::types::PartitionId;

use super::{GROUP, NAME, leader, pause};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, Guarantee, TransactionNumber, TransactionOutcome, Value};
use crate::kernel::{MS, SECOND};
use crate::workload::producer::{Sender, batch, new_producer_id, produce, produced};
use crate::workload::transactions::Transactional;

const TRANSACTIONAL_ID: &str = "drafter";

/// A partition, and the node that led it at the start of a burst.
type Target = (PartitionId, usize);

/// The two writers. A writer is absent while it runs a burst.
pub struct Writers {
    context: ClientContext,
    idempotent: Rc<RefCell<Option<IdempotentWriter>>>,
    transactional: Rc<RefCell<Option<TransactionalWriter>>>,
}

impl Writers {
    pub fn new(context: &ClientContext) -> Self {
        let idempotent = IdempotentWriter {
            writer: Writer::new(context, "draft-writer"),
            identity: None,
            sequences: BTreeMap::new(),
            unacknowledged: BTreeMap::new(),
            commit_count: 0,
        };
        let transactional =
            TransactionalWriter { writer: Writer::new(context, TRANSACTIONAL_ID), session: None };
        Self {
            context: context.clone(),
            idempotent: Rc::new(RefCell::new(Some(idempotent))),
            transactional: Rc::new(RefCell::new(Some(transactional))),
        }
    }

    /// Starts a burst of the writers that are idle.
    pub fn start(&self, topic: &TopicImage) {
        let sim = &self.context.sim;
        let ids = topic.partitions.keys().map(|index| PartitionId { topic_id: topic.id, partition: *index });
        let targets: Vec<Target> = ids.filter_map(|id| Some((id, leader(sim, id)?.node))).collect();
        if targets.is_empty() {
            return;
        }

        if let Some(mut writer) = self.idempotent.take() {
            let slot = Rc::clone(&self.idempotent);
            let targets = targets.clone();
            sim.spawn("draft writer", async move {
                writer.run_burst(&targets).await;
                slot.replace(Some(writer));
            });
        }
        if sim.chance(400)
            && let Some(mut writer) = self.transactional.take()
        {
            let slot = Rc::clone(&self.transactional);
            sim.spawn("draft transaction", async move {
                writer.run_transaction(&targets).await;
                slot.replace(Some(writer));
            });
        }
    }

    /// Returns `true` while a burst runs.
    pub fn is_busy(&self) -> bool {
        self.idempotent.borrow().is_none() || self.transactional.borrow().is_none()
    }
}

/// A batch with its values.
#[derive(Clone)]
struct Batch {
    records: Bytes,
    values: Vec<Value>,
}

/// The part that both writers have.
struct Writer {
    client: Client,
    next_value: Value,
}

impl Writer {
    fn new(context: &ClientContext, name: &str) -> Self {
        let producer = context.history().new_producer(Guarantee::ExactlyOnce);
        Self { client: Client::new(context, name), next_value: Value { producer, number: 0 } }
    }

    /// Builds a batch of new records for a partition.
    fn new_batch(
        &mut self,
        id: PartitionId,
        sender: Sender,
        transaction: Option<TransactionNumber>,
    ) -> Batch {
        let mut values = Vec::new();
        for _ in 0..=self.client.sim.index(3) {
            self.client.context.history().trash.partition(id).sent.insert(self.next_value, transaction);
            values.push(self.next_value);
            self.next_value.number += 1;
        }

        let pairs: Vec<_> = values.iter().map(|value| (None, *value)).collect();
        Batch { records: batch(&self.client.sim, sender, &pairs), values }
    }

    /// Sends a batch once. Returns the error code, or `None` without a response.
    async fn send(
        &mut self,
        (id, node): Target,
        batch: &Batch,
        transactional_id: Option<&str>,
    ) -> Option<ErrorCode> {
        let request = ProduceRequest {
            transactional_id: transactional_id.map(str::to_owned),
            ..produce(&(NAME.to_owned(), id.partition), id.topic_id.0, -1, batch.records.clone())
        };
        let sent_at = self.client.sim.now();
        let (error, base_offset) = produced(&self.client.call(node, &request).await.ok()?);

        let Client { sim, context, name, .. } = &self.client;
        sim.log(|| {
            format!(
                "{name}: {} to {id} on node {}: {} at {base_offset}",
                batch.values[0],
                node + 1,
                error.name()
            )
        });
        if error == ErrorCode::NONE {
            for (offset, value) in (base_offset..).zip(&batch.values) {
                context.history().acknowledge_draft(id, offset, *value, sent_at);
            }
        }
        Some(error)
    }
}

/// An idempotent producer that also deletes records and commits offsets.
struct IdempotentWriter {
    writer: Writer,
    /// The producer id and epoch.
    identity: Option<(i64, i16)>,
    /// The sequence number of the next new batch.
    sequences: BTreeMap<PartitionId, i32>,
    /// The batch that must be sent again, if need be after a restore.
    unacknowledged: BTreeMap<PartitionId, Batch>,
    /// Number of offset commits so far. Each commits that number, so that an offset identifies its commit.
    commit_count: i64,
}

impl IdempotentWriter {
    async fn run_burst(&mut self, targets: &[Target]) {
        let sim = self.writer.client.sim.clone();
        for _ in 0..=sim.index(5) {
            let target = targets[sim.index(targets.len())];
            if !self.write(target).await {
                return;
            }

            match sim.index(12) {
                0 => self.delete_records(target).await,
                1..4 => self.commit_offset(target.0).await,
                _ => sim.sleep(sim.range(0, 5 * MS)).await,
            }
        }
    }

    /// Sends a batch once. Returns `true` if it is acknowledged.
    async fn write(&mut self, target: Target) -> bool {
        let id = target.0;
        let context = self.writer.client.context.clone();
        let (producer_id, producer_epoch) = match self.identity {
            Some(identity) => identity,
            None => *self.identity.insert(new_producer_id(&context, &mut self.writer.client).await),
        };

        let batch = self.unacknowledged.remove(&id).unwrap_or_else(|| {
            let sequence = self.sequences.entry(id).or_default();
            let sender =
                Sender { producer_id, producer_epoch, base_sequence: *sequence, is_transactional: false };
            let batch = self.writer.new_batch(id, sender, None);
            *sequence += batch.values.len() as i32;
            batch
        });

        let error = self.writer.send(target, &batch, None).await;
        if error == Some(ErrorCode::NONE) {
            return true;
        }

        let mut history = context.history();
        if let Some(error) = error.filter(|error| !error.is_retriable())
            && !history.trash.is_beyond_budget(id.topic_id)
        {
            history.fail(
                "producers get no fatal error",
                format!("{} for {} to {id}", error.name(), batch.values[0]),
            );
        }
        self.unacknowledged.insert(id, batch);
        false
    }

    /// Deletes some records. The node must just have acknowledged a write, which shows that it knows the
    /// topic.
    async fn delete_records(&mut self, (id, node): Target) {
        let client = &mut self.writer.client;
        let context = client.context.clone();
        let is_live = client.sim.image.borrow().topics.by_id(id.topic_id).is_some();
        let moves = context.history().trash.moves(id.topic_id);

        let end = context.history().trash.partition(id).end();
        let offset = client.sim.range(0, end as u64 + 1) as i64;
        context.history().delete_records(&(NAME.to_owned(), id.partition), offset);
        context.history().trash.stray_deletions.push((id.partition, offset));

        let partitions = vec![DeleteRecordsPartition { partition_index: id.partition, offset }];
        let topics = vec![DeleteRecordsTopic { name: NAME.to_owned(), partitions }];
        let response = client.call(node, &DeleteRecordsRequest { topics, timeout_ms: 3_000 }).await.ok();
        let code =
            response.and_then(|response| Some(response.topics.first()?.partitions.first()?.error_code));
        client.sim.log(|| format!("{}: deletion below {offset} of {id}: {code:?}", client.name));

        // Only if the topic has had the name all the time, the request is known to have reached it.
        let mut history = context.history();
        if code == Some(0) && is_live && history.trash.moves(id.topic_id) == moves {
            history.trash.stray_deletions.pop();
            let partition = history.trash.partition(id);
            partition.deleted_end = partition.deleted_end.max(offset);
            history.count("record deletions for the trash", 1);
        }
    }

    async fn commit_offset(&mut self, id: PartitionId) {
        let client = &mut self.writer.client;
        self.commit_count += 1;
        let offset = self.commit_count;
        client.context.history().trash.partition(id).unconfirmed_commits.insert(offset);

        let partition = OffsetCommitRequestPartition {
            partition_index: id.partition,
            committed_offset: offset,
            committed_leader_epoch: -1,
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: NAME.to_owned(),
            topic_id: id.topic_id.0,
            partitions: vec![partition],
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: -1,
            retention_time_ms: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let code = |response: &OffsetCommitResponse| {
            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            partition.map_or(-1, |partition| partition.error_code)
        };
        let result = client.call_coordinator(CoordinatorType::Group, GROUP, &request, code).await;
        let error = result.map(|(_, error)| error);
        client.sim.log(|| {
            format!(
                "{}: commit of {offset} in {id}: {:?}",
                client.name,
                error.as_ref().map(|code| code.name())
            )
        });

        if matches!(error, Ok(ErrorCode::NONE)) {
            let mut history = client.context.history();
            let partition = history.trash.partition(id);
            partition.unconfirmed_commits.remove(&offset);
            partition.committed = Some(offset);
            history.count("offsets committed for the trash", 1);
        }
    }
}

/// A producer whose transactions often outlast a deletion, and sometimes the restore too.
struct TransactionalWriter {
    writer: Writer,
    /// The initialized producer, unless it was abandoned or has failed.
    session: Option<Transactional>,
}

impl TransactionalWriter {
    async fn run_transaction(&mut self, targets: &[Target]) {
        let context = self.writer.client.context.clone();
        let sim = &context.sim;
        let mut session = match self.session.take() {
            Some(session) => session,
            None => Transactional::init(&context, &mut self.writer.client, TRANSACTIONAL_ID).await,
        };
        let number = context.history().begin_transaction();

        // Until a commit is requested, the transaction can only be aborted.
        context.history().set_outcome(number, TransactionOutcome::Aborted);

        let mut sequences = BTreeMap::new();
        let mut is_complete = true;
        for _ in 0..=sim.index(3) {
            let target = targets[sim.index(targets.len())];
            let sequence = sequences.entry(target.0).or_insert(0);
            let batch = self.writer.new_batch(target.0, session.sender(*sequence), Some(number));
            *sequence += batch.values.len() as i32;

            let mut error = self.writer.send(target, &batch, Some(TRANSACTIONAL_ID)).await;
            if error == Some(ErrorCode::CONCURRENT_TRANSACTIONS) {
                pause(sim).await;
                error = self.writer.send(target, &batch, Some(TRANSACTIONAL_ID)).await;
            }
            if error != Some(ErrorCode::NONE) {
                is_complete = false;
                break;
            }
            sim.sleep(sim.range(0, [10 * MS, 4 * SECOND][sim.index(2)])).await;
        }

        // The timeout or the next initialization aborts an abandoned transaction.
        if !is_complete || sim.chance(100) {
            return;
        }

        let commits = sim.chance(600);
        if commits {
            context.history().set_outcome(number, TransactionOutcome::Unknown);
        }
        if session.end(&mut self.writer.client, commits).await.is_ok() {
            let outcome = if commits { TransactionOutcome::Committed } else { TransactionOutcome::Aborted };
            context.history().end_transaction(number, outcome);
            self.session = Some(session);
        }
    }
}
