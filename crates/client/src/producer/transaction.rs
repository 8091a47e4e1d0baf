//! The transactional producer, which atomically writes records to several partitions and commits consumed
//! offsets.
//!
//! ```text
//!   start ──> begin ──> send … send_offsets … ──> commit ──> begin …
//!               ^                                   │ a record was not delivered
//!               └───────────── aborted <────────────┘
//! ```
//! Source: KIP-98, KIP-360, KIP-447, KIP-890; Kafka `TransactionManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use ottla_protocol::messages::end_txn_request::EndTxnRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::record::Compression;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};

use super::batch::ProducerIdentity;
use super::delivery::{Delivery, ProduceError};
use super::options::ProducerOptions;
use super::{Acks, Producer};
use crate::BoxFuture;
use crate::admin::CommittedOffset;
use crate::client::{AutoCreate, Client};
use crate::error::{ApiError, Error};
use crate::partitioner::partition_for_key;
use crate::random::Random;
use crate::record::Record;

/// The `transaction.version` level from which brokers add partitions implicitly and every transaction bumps
/// the epoch.
const VERSION_2: i16 = 2;
/// Highest Produce version before transaction version 2. `OTHERS_BEFORE_2` is the same for EndTxn and
/// TxnOffsetCommit.
const PRODUCE_BEFORE_2: i16 = 11;
const OTHERS_BEFORE_2: i16 = 4;
/// Highest TxnOffsetCommit version that identifies topics by name.
const TXN_OFFSET_COMMIT_MAX: i16 = 5;
/// Highest AddPartitionsToTxn version for clients.
const ADD_PARTITIONS_MAX: i16 = 3;

/// An error returned by a transactional operation.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactionError {
    /// Another producer has taken over the transactional id, or the transaction timed out and was aborted.
    /// Only a new producer can use the id again.
    #[error("the producer is fenced: {0}")]
    Fenced(Box<Error>),
    /// A record of the transaction was not delivered, so the transaction was aborted.
    #[error("transaction aborted because a record was not delivered: {0}")]
    Aborted(ProduceError),
    /// A coordinator was unreachable or returned an error. The operation may still have taken effect.
    #[error(transparent)]
    Cluster(Box<Error>),
}

impl From<Error> for TransactionError {
    fn from(error: Error) -> Self {
        match error.code() {
            Some(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) => {
                Self::Fenced(Box::new(error))
            }
            _ => Self::Cluster(Box::new(error)),
        }
    }
}

/// A consumer's group identity, sent with transactional offset commits so that the coordinator can fence
/// members that are no longer in the group (KIP-447).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The group id.
    pub group_id: String,
    /// The generation of the member's assignment, or -1.
    pub generation_id: i32,
    /// The member id, or empty.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
}

impl GroupMetadata {
    /// Returns metadata for a commit from outside the group. The coordinator does not validate membership.
    pub fn of_group(group_id: impl Into<String>) -> Self {
        Self { group_id: group_id.into(), generation_id: -1, member_id: String::new(), instance_id: None }
    }
}

/// Transaction state shared with the sender task.
#[derive(Debug)]
pub(super) struct TransactionState {
    pub(super) transactional_id: String,
    /// Whether the open transaction uses `transaction.version` 2.
    is_version_2: AtomicBool,
    /// The first delivery error of the open transaction.
    failure: Mutex<Option<ProduceError>>,
}

impl TransactionState {
    /// Records a delivery error, unless an earlier one is recorded.
    pub(super) fn fail(&self, error: &ProduceError) {
        self.failure().get_or_insert_with(|| error.clone());
    }

    /// Returns the highest Produce version for the open transaction's protocol.
    pub(super) fn produce_version_max(&self) -> i16 {
        if self.is_version_2() { i16::MAX } else { PRODUCE_BEFORE_2 }
    }

    fn is_version_2(&self) -> bool {
        self.is_version_2.load(Ordering::Relaxed)
    }

    fn failure(&self) -> std::sync::MutexGuard<'_, Option<ProduceError>> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A producer that writes records and consumed offsets in transactions. Consumers with `read_committed` see
/// either all of a transaction or none of it.
///
/// ```no_run
/// # async fn example(client: ottla_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use ottla_client::{Producer, Record};
///
/// let mut producer =
///     Producer::builder(&client).start_transactional("billing-1", Duration::from_secs(60)).await?;
/// let mut transaction = producer.begin().await?;
/// transaction.send(Record::new("invoices").key("customer-7").value("3 apples")).await?;
/// transaction.send(Record::new("ledger").key("customer-7").value("-3")).await?;
/// transaction.commit().await?;
/// producer.close().await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
    client: Client,
    /// The transaction timeout (`transaction.timeout.ms`).
    timeout: Duration,
    /// `None` if InitProducerId is needed: at the start, and when the outcome of the last transaction is
    /// unknown.
    identity: Option<ProducerIdentity>,
    /// The error with which the coordinator has fenced this producer at the end of a transaction.
    fenced: Option<TransactionError>,
    /// The cached transaction coordinator. It is looked up again after any error.
    coordinator: Mutex<Option<BrokerId>>,
    /// Whether the coordinator reported `transaction.version` 2 or higher.
    supports_version_2: AtomicBool,
    /// Whether a transaction has begun and not ended.
    is_open: bool,
    /// Whether the coordinator may know the open transaction, so that ending it requires EndTxn.
    needs_end_txn: bool,
}

impl TransactionalProducer {
    pub(super) async fn start(
        client: Client,
        options: ProducerOptions,
        transactional_id: String,
        timeout: Duration,
    ) -> Result<Self, TransactionError> {
        debug_assert_eq!(options.acks, Acks::All, "transactions require acks=all");
        let state = TransactionState {
            transactional_id,
            is_version_2: AtomicBool::new(false),
            failure: Mutex::default(),
        };

        let mut producer = Self {
            producer: Producer::start(client.clone(), options, Some(state)),
            client,
            timeout,
            identity: None,
            fenced: None,
            coordinator: Mutex::default(),
            supports_version_2: AtomicBool::new(false),
            is_open: false,
            needs_end_txn: false,
        };

        producer.init(None).await?;
        Ok(producer)
    }

    /// Begins a transaction. A previous transaction that was dropped without a commit or abort is aborted
    /// first.
    ///
    /// If the outcome of the previous transaction is unknown, this takes the transactional id again, as a
    /// restart would. That fences any producer that has taken the id in the meantime.
    ///
    /// Errors: the producer is fenced, or the coordinator cannot be reached.
    pub fn begin(&mut self) -> BoxFuture<'_, Result<Transaction<'_>, TransactionError>> {
        Box::pin(async move {
            // A new epoch would fence the successor, and abort its transaction.
            if let Some(error) = &self.fenced {
                return Err(error.clone());
            }

            if self.is_open {
                self.abort().await?;
            }
            if self.identity.is_none() {
                self.init(None).await?;
            }

            // The protocol is chosen once for each transaction, so that a change of the feature level does
            // not mix the requests of both.
            let is_version_2 = self.supports_version_2.load(Ordering::Relaxed);
            self.state().is_version_2.store(is_version_2, Ordering::Relaxed);
            *self.state().failure() = None;
            self.is_open = true;
            self.needs_end_txn = false;
            Ok(Transaction { producer: self, added: BTreeSet::new(), sticky_partitions: BTreeMap::new() })
        })
    }

    /// Stops the sender task. The coordinator aborts an open transaction when it times out.
    pub async fn close(self) {
        self.producer.close().await;
    }

    fn state(&self) -> &TransactionState {
        self.producer.shared.transactions.as_ref().expect("a transactional producer has transaction state")
    }

    fn transactional_id(&self) -> String {
        self.state().transactional_id.clone()
    }

    fn identity(&self) -> ProducerIdentity {
        self.identity.expect("an open transaction has a producer id")
    }

    /// Obtains a producer id and epoch. With `current`, it bumps that epoch, and fails if another producer
    /// has taken over.
    async fn init(&mut self, current: Option<ProducerIdentity>) -> Result<(), TransactionError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.transactional_id()),
            transaction_timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            producer_id: current.map_or(ProducerId::NONE, |current| current.id).0,
            producer_epoch: current.map_or(ProducerEpoch::NONE, |current| current.epoch).0,
            ..Default::default()
        };

        // Versions before 3 have no fields for the current id and epoch.
        let min = if current.is_some() { 3 } else { 0 };

        let response = self
            .send_to_coordinator(
                "get a producer id for transactional id",
                &request,
                (min, i16::MAX),
                |response| response.error_code,
            )
            .await?;
        self.restart(response.producer_id, response.producer_epoch);
        Ok(())
    }

    /// Adopts the id and epoch that the coordinator has returned, for all later batches.
    fn restart(&mut self, producer_id: i64, producer_epoch: i16) {
        let id = ProducerId(producer_id);
        let epoch = ProducerEpoch(producer_epoch);
        let identity = ProducerIdentity { id, epoch, is_transactional: true };
        self.identity = Some(identity);
        self.producer.shared.accumulator.restart(identity);
    }

    /// Flushes and commits, or aborts if a record was not delivered.
    async fn commit(&mut self) -> Result<(), TransactionError> {
        self.producer.flush().await;
        let failure = self.state().failure().clone();
        if let Some(error) = failure {
            self.abort().await?;
            return Err(TransactionError::Aborted(error));
        }
        self.end(true).await
    }

    /// Fails the unsent records and aborts the transaction.
    async fn abort(&mut self) -> Result<(), TransactionError> {
        self.producer.abort_unsent();
        self.producer.flush().await;
        self.end(false).await
    }

    /// Commits or aborts the open transaction at its coordinator, and prepares the id and epoch for the next
    /// one.
    async fn end(&mut self, committed: bool) -> Result<(), TransactionError> {
        if !self.needs_end_txn {
            self.is_open = false;
            return Ok(());
        }

        let is_version_2 = self.state().is_version_2();
        let identity = self.identity();
        let request = EndTxnRequest {
            transactional_id: self.transactional_id(),
            producer_id: identity.id.0,
            producer_epoch: identity.epoch.0,
            committed,
        };
        let versions = if is_version_2 { (OTHERS_BEFORE_2 + 1, i16::MAX) } else { (0, OTHERS_BEFORE_2) };
        let what = if committed { "commit the transaction of" } else { "abort the transaction of" };
        let result = self.send_to_coordinator(what, &request, versions, |response| response.error_code).await;

        self.is_open = false;
        let had_failed = self.state().failure().is_some() || !committed;
        match result {
            Err(error @ TransactionError::Fenced(_)) => {
                self.fenced = Some(error.clone());
                Err(error)
            }
            Err(error) => {
                // The outcome is unknown. The next InitProducerId resolves it and bumps the epoch.
                self.identity = None;
                Err(error)
            }

            // With version 2, every transaction bumps the epoch, and the response has the new one.
            Ok(response) if is_version_2 => {
                self.restart(response.producer_id, response.producer_epoch);
                Ok(())
            }
            // Failed batches left gaps in the sequences. Bump the epoch to restart them at 0.
            Ok(_) if had_failed => self.init(Some(identity)).await,
            Ok(_) => Ok(()),
        }
    }

    /// Sends `request` to the transaction coordinator in a version within `min..=max`, with retries.
    async fn send_to_coordinator<R: Request>(
        &self,
        what: &str,
        request: &R,
        (min, max): (i16, i16),
        error_code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, TransactionError> {
        let transactional_id = self.transactional_id();
        let what = format!("{what} `{transactional_id}`");

        let result = self.client.retry(&what, || async {
            let result = async {
                let coordinator = self.coordinator(&transactional_id).await?;
                let connection = self.client.connection(coordinator).await?;
                let versions = connection.versions();

                // `begin` uses this to choose the protocol of the next transaction.
                let level = versions.feature("transaction.version").unwrap_or(0);
                self.supports_version_2.store(level >= VERSION_2, Ordering::Relaxed);

                let version = versions.pick_within::<R>(min, max)?;
                let timeout = connection.options().request_timeout;
                let response = connection.enqueue(request, version, timeout).await?.response().await?;
                let checked = ApiError::check(error_code(&response), None);
                checked.map_err(|error| Error::api(what.clone(), error))?;
                Ok(response)
            };
            let result: Result<R::Response, Error> = result.await;

            // The coordinator may have moved, so the next attempt looks it up again.
            if result.is_err() {
                *self.cached_coordinator() = None;
            }
            result
        });
        Ok(result.await?)
    }

    async fn coordinator(&self, transactional_id: &str) -> Result<BrokerId, Error> {
        let current = *self.cached_coordinator();
        if let Some(current) = current {
            return Ok(current);
        }
        let found = self.client.transaction_coordinator(transactional_id).await?;
        *self.cached_coordinator() = Some(found);
        Ok(found)
    }

    fn cached_coordinator(&self) -> std::sync::MutexGuard<'_, Option<BrokerId>> {
        self.coordinator.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open transaction of a [`TransactionalProducer`]. If it is dropped without a commit or abort, the next
/// [`TransactionalProducer::begin`] or the transaction timeout aborts it.
#[derive(Debug)]
#[must_use = "a transaction has no effect until it is committed"]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
    /// Partitions added with AddPartitionsToTxn. Used only before `transaction.version` 2.
    added: BTreeSet<TopicPartition>,
    /// The partition for keyless records, by topic. Used only before `transaction.version` 2.
    sticky_partitions: BTreeMap<String, i32>,
}

impl Transaction<'_> {
    /// Replaces the producer's codec for the batches that are not sent yet, also those of later transactions.
    /// A batch that `compression` does not shrink is sent uncompressed, so the codec cannot make it too
    /// large.
    pub fn compress_if_smaller(&mut self, compression: Compression) {
        let codec = &self.producer.producer.shared.optional_codec;
        *codec.lock().unwrap_or_else(PoisonError::into_inner) = Some(compression);
    }

    /// Sends a record as part of the transaction, like [`Producer::send`].
    ///
    /// Errors: as for [`Producer::send`]. The transaction can then only be aborted, and a commit aborts it.
    pub fn send<'a>(&'a mut self, record: Record) -> BoxFuture<'a, Result<Delivery, ProduceError>> {
        Box::pin(async move {
            // Before version 2, a partition must be added to the transaction before it is written.
            let record = if self.producer.state().is_version_2() {
                record
            } else {
                self.add(record).await.inspect_err(|error| self.producer.state().fail(error))?
            };

            self.producer.needs_end_txn = true;
            let sent = self.producer.producer.send(record).await;
            sent.inspect_err(|error| self.producer.state().fail(error))
        })
    }

    /// Chooses the record's partition, and adds that to the transaction with AddPartitionsToTxn. Returns the
    /// record with its partition set, so that the producer does not choose another one.
    async fn add(&mut self, mut record: Record) -> Result<Record, ProduceError> {
        let topic = self.producer.client.find_topic(&record.topic, AutoCreate::Allowed).await;
        let topic = topic.map_err(|error| ProduceError::Metadata(Box::new(error)))?;
        let count = topic.partition_count();

        // Records without a key stay in one partition for the whole transaction. Each further partition would
        // cost a request to the coordinator.
        let partition = match (record.partition, &record.key) {
            (Some(partition), _) => partition,
            (None, _) if count == 0 => return Err(ProduceError::NoLeader(topic.name.to_string())),
            (None, Some(key)) => partition_for_key(key, count),
            (None, None) => *self.sticky_partitions.entry(topic.name.to_string()).or_insert_with(|| {
                let random = Random::from_entropy().below(usize::try_from(count).unwrap_or(0));
                i32::try_from(random).unwrap_or(0)
            }),
        };

        record.partition = Some(partition);
        let key = TopicPartition { topic: topic.name.clone(), partition };
        if self.added.contains(&key) {
            return Ok(record);
        }

        let identity = self.producer.identity();
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.producer.transactional_id(),
            v3_and_below_producer_id: identity.id.0,
            v3_and_below_producer_epoch: identity.epoch.0,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.name.to_string(),
                partitions: vec![partition],
            }],
            ..Default::default()
        };

        let added = self.producer.send_to_coordinator(
            "add a partition to the transaction of",
            &request,
            (0, ADD_PARTITIONS_MAX),
            |response| {
                let topics = &response.results_by_topic_v3_and_below;
                let mut partitions = topics.iter().flat_map(|topic| &topic.results_by_partition);
                partitions
                    .next()
                    .map_or(ErrorCode::UNKNOWN_SERVER_ERROR.0, |partition| partition.partition_error_code)
            },
        );

        match added.await {
            Ok(_) => {
                self.producer.needs_end_txn = true;
                self.added.insert(key);
                Ok(record)
            }
            Err(TransactionError::Fenced(error) | TransactionError::Cluster(error)) => {
                Err(ProduceError::Cluster(error))
            }
            Err(TransactionError::Aborted(error)) => Err(error),
        }
    }

    /// Adds a group's offsets to the transaction. They take effect if the transaction commits.
    ///
    /// Errors: the member is no longer in the group, or a coordinator cannot be reached. The transaction
    /// should be aborted then.
    pub fn send_offsets<'a>(
        &'a mut self,
        group: &'a GroupMetadata,
        offsets: &'a BTreeMap<TopicPartition, Offset>,
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        let commit = |offset| CommittedOffset { offset, leader_epoch: LeaderEpoch::UNKNOWN, metadata: None };
        let offsets =
            offsets.iter().map(|(partition, offset)| (partition.clone(), commit(*offset))).collect_map();
        Box::pin(async move { self.send_offsets_with_metadata(group, &offsets).await })
    }

    /// Like [`Self::send_offsets`], with a leader epoch and metadata for each offset.
    pub fn send_offsets_with_metadata<'a>(
        &'a mut self,
        group: &'a GroupMetadata,
        offsets: &'a BTreeMap<TopicPartition, CommittedOffset>,
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            if offsets.is_empty() {
                return Ok(());
            }

            let is_version_2 = self.producer.state().is_version_2();
            let identity = self.producer.identity();
            let transactional_id = self.producer.transactional_id();

            // Before version 2, the group must first be added to the transaction at the transaction
            // coordinator.
            if !is_version_2 {
                let request = AddOffsetsToTxnRequest {
                    transactional_id: transactional_id.clone(),
                    producer_id: identity.id.0,
                    producer_epoch: identity.epoch.0,
                    group_id: group.group_id.clone(),
                };
                let what = "add offsets to the transaction of";
                self.producer
                    .send_to_coordinator(what, &request, (0, i16::MAX), |response| response.error_code)
                    .await?;
            }

            self.producer.needs_end_txn = true;
            let request = TxnOffsetCommitRequest {
                transactional_id,
                group_id: group.group_id.clone(),
                producer_id: identity.id.0,
                producer_epoch: identity.epoch.0,
                generation_id_or_member_epoch: group.generation_id,
                member_id: group.member_id.clone(),
                group_instance_id: group.instance_id.clone(),
                topics: topics(offsets),
            };

            let versions = if is_version_2 {
                (OTHERS_BEFORE_2 + 1, TXN_OFFSET_COMMIT_MAX)
            } else if group.generation_id >= 0 {
                // Versions before 3 have no member id and generation.
                (3, OTHERS_BEFORE_2)
            } else {
                (0, OTHERS_BEFORE_2)
            };
            self.commit_offsets(&request, versions).await
        })
    }

    /// Sends `request` to the group's coordinator in a version within `min..=max`, with retries.
    async fn commit_offsets(
        &self,
        request: &TxnOffsetCommitRequest,
        (min, max): (i16, i16),
    ) -> Result<(), TransactionError> {
        let client = &self.producer.client;
        let what = || format!("commit offsets of group `{}` in a transaction", request.group_id);
        let retried = what();

        let committed = client.retry(&retried, || async {
            let coordinator = client.group_coordinator(&request.group_id).await?;
            let connection = client.connection(coordinator).await?;
            let version = connection.versions().pick_within::<TxnOffsetCommitRequest>(min, max)?;
            let timeout = connection.options().request_timeout;
            let response = connection.enqueue(request, version, timeout).await?.response().await?;
            for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
                let checked = ApiError::check(partition.error_code, None);
                checked.map_err(|error| Error::api(what(), error))?;
            }
            Ok(())
        });
        Ok(committed.await?)
    }

    /// Waits for the records so far to be delivered.
    ///
    /// Errors: one was not. The transaction can then only be aborted.
    pub async fn flush(&mut self) -> Result<(), ProduceError> {
        self.producer.producer.flush().await;
        self.producer.state().failure().clone().map_or(Ok(()), Err)
    }

    /// Waits for all records to be delivered, and commits the transaction.
    ///
    /// Errors: [`TransactionError::Aborted`] if a record was not delivered and the transaction was aborted.
    /// After [`TransactionError::Cluster`], the outcome is unknown.
    pub async fn commit(self) -> Result<(), TransactionError> {
        self.producer.commit().await
    }

    /// Aborts the transaction.
    pub async fn abort(self) -> Result<(), TransactionError> {
        self.producer.abort().await
    }
}

fn topics(offsets: &BTreeMap<TopicPartition, CommittedOffset>) -> Vec<TxnOffsetCommitRequestTopic> {
    let mut topics = BTreeMap::<&str, Vec<TxnOffsetCommitRequestPartition>>::new();
    for (partition, offset) in offsets {
        topics.entry(&partition.topic).or_default().push(TxnOffsetCommitRequestPartition {
            partition_index: partition.partition,
            committed_offset: offset.offset.0,
            committed_leader_epoch: offset.leader_epoch.0,
            committed_metadata: Some(offset.metadata.clone().unwrap_or_default()),
        });
    }

    let topics = topics.into_iter().map(|(name, partitions)| TxnOffsetCommitRequestTopic {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    });
    topics.collect()
}

#[cfg(test)]
mod tests;
