//! Tests of the requests that a transactional producer sends, in both transaction versions, against a mock
//! broker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use ottla_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnTopicResult,
};
use ottla_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse, FinalizedFeatureKey};
use ottla_protocol::messages::end_txn_response::EndTxnResponse;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use ottla_protocol::messages::init_producer_id_response::InitProducerIdResponse;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::produce_response::{
    PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
};
use ottla_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::record::BatchView;

use super::*;
use crate::connection::ConnectionOptions;
use crate::test_broker::{ReceivedRequest, Reply, TestBroker, metadata};

/// The mock broker's state: a log with one line per received request, and the `(API, code)` errors to inject
/// next.
#[derive(Default)]
struct Script {
    level: i16,
    epoch: i16,
    received: Vec<String>,
    errors: Vec<(ApiKey, ErrorCode)>,
}

impl Script {
    fn take_error(&mut self, key: ApiKey) -> i16 {
        match self.errors.first() {
            Some((api, code)) if *api == key => {
                let code = code.0;
                self.errors.remove(0);
                code
            }
            _ => 0,
        }
    }

    fn respond(&mut self, received: &ReceivedRequest<'_>) -> Option<Reply> {
        let error_code = if received.key == ApiKey::ApiVersions { 0 } else { self.take_error(received.key) };
        Some(match received.key {
            ApiKey::ApiVersions => Reply::with(&versions(self.level), received),
            ApiKey::Metadata => {
                let mut response = metadata();
                response
                    .topics
                    .push(MetadataResponseTopic { name: Some("empty".to_owned()), ..Default::default() });
                Reply::with(&response, received)
            }
            ApiKey::FindCoordinator => {
                let request: FindCoordinatorRequest = received.decode();
                let coordinators = request.coordinator_keys.into_iter();
                let found = coordinators.map(|key| Coordinator { key, node_id: 1, ..Default::default() });
                let response =
                    FindCoordinatorResponse { coordinators: found.collect(), ..Default::default() };
                Reply::with(&response, received)
            }
            ApiKey::InitProducerId => {
                let request: InitProducerIdRequest = received.decode();
                self.received
                    .push(format!("init {}/{} {error_code}", request.producer_id, request.producer_epoch));
                self.epoch += i16::from(error_code == 0);
                let producer_id = 7;
                let producer_epoch = self.epoch;
                let response =
                    InitProducerIdResponse { error_code, producer_id, producer_epoch, ..Default::default() };
                Reply::with(&response, received)
            }
            ApiKey::AddPartitionsToTxn => {
                let request: AddPartitionsToTxnRequest = received.decode();
                let topic = &request.v3_and_below_topics[0];
                self.received.push(format!("add {}-{:?}", topic.name, topic.partitions));
                let result = AddPartitionsToTxnPartitionResult {
                    partition_index: topic.partitions[0],
                    partition_error_code: error_code,
                };
                let topic = AddPartitionsToTxnTopicResult {
                    name: topic.name.clone(),
                    results_by_partition: vec![result],
                };
                let response = AddPartitionsToTxnResponse {
                    results_by_topic_v3_and_below: vec![topic],
                    ..Default::default()
                };
                Reply::with(&response, received)
            }
            ApiKey::AddOffsetsToTxn => {
                let request: AddOffsetsToTxnRequest = received.decode();
                self.received.push(format!("add offsets of {}", request.group_id));
                Reply::with(&AddOffsetsToTxnResponse { error_code, ..Default::default() }, received)
            }
            ApiKey::TxnOffsetCommit => self.offsets(received, error_code),
            ApiKey::Produce => self.produce(received, error_code),
            ApiKey::EndTxn => {
                let request: EndTxnRequest = received.decode();
                let end = if request.committed { "commit" } else { "abort" };
                self.received.push(format!("{end} epoch {} v{}", request.producer_epoch, received.version));
                if received.version >= 5 && error_code == 0 {
                    self.epoch += 1;
                }
                let producer_id = 7;
                let producer_epoch = self.epoch;
                let response =
                    EndTxnResponse { error_code, producer_id, producer_epoch, ..Default::default() };
                Reply::with(&response, received)
            }
            _ => return None,
        })
    }

    fn produce(&mut self, received: &ReceivedRequest<'_>, error_code: i16) -> Reply {
        let request: ProduceRequest = received.decode();
        let id = request.transactional_id.unwrap_or_default();
        let responses = request.topic_data.iter().map(|topic| {
            let partitions = topic.partition_data.iter().map(|partition| {
                let view = BatchView::first_of(partition.records.as_deref().unwrap()).unwrap();
                view.verify_crc().unwrap();
                let header = view.header();
                assert!(header.attributes.is_transactional());
                self.received.push(format!(
                    "produce {id} t-{} epoch {} sequence {} {}",
                    partition.index,
                    header.producer_epoch,
                    header.base_sequence,
                    if received.version > PRODUCE_BEFORE_2 { "adds" } else { "added" }
                ));
                PartitionProduceResponse { index: partition.index, error_code, ..Default::default() }
            });
            TopicProduceResponse {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partition_responses: partitions.collect(),
            }
        });
        let responses = responses.collect();
        Reply::with(&ProduceResponse { responses, ..Default::default() }, received)
    }

    fn offsets(&mut self, received: &ReceivedRequest<'_>, error_code: i16) -> Reply {
        let request: TxnOffsetCommitRequest = received.decode();
        let topic = &request.topics[0];
        let partition = &topic.partitions[0];
        self.received.push(format!(
            "offsets {} {}/{} {}-{} @{} v{}",
            request.group_id,
            request.member_id,
            request.generation_id_or_member_epoch,
            topic.name,
            partition.partition_index,
            partition.committed_offset,
            received.version
        ));
        let result =
            TxnOffsetCommitResponsePartition { partition_index: partition.partition_index, error_code };
        let topic = TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: vec![result],
            ..Default::default()
        };
        Reply::with(&TxnOffsetCommitResponse { topics: vec![topic], ..Default::default() }, received)
    }
}

fn versions(level: i16) -> ApiVersionsResponse {
    let api_keys = ApiKey::ALL.iter().map(|&key| ApiVersion {
        api_key: key.into(),
        min_version: key.min_version(),
        max_version: key.max_stable_version(),
    });
    let feature = FinalizedFeatureKey {
        name: "transaction.version".to_owned(),
        max_version_level: level,
        min_version_level: level,
    };
    ApiVersionsResponse {
        api_keys: api_keys.collect(),
        finalized_features: vec![feature],
        ..Default::default()
    }
}

struct Fixture {
    script: Arc<Mutex<Script>>,
    producer: TransactionalProducer,
}

impl Fixture {
    async fn start(level: i16) -> Self {
        let script = Arc::new(Mutex::new(Script { level, epoch: -1, ..Script::default() }));
        let shared = Arc::clone(&script);
        let broker = TestBroker::new(move |received| shared.lock().unwrap().respond(received));
        let mut options = crate::ClientOptions::default();
        options.connection = ConnectionOptions { transport: Some(Arc::new(broker)), ..options.connection };
        let client = Client::builder("b:1").options(options).connect().await.unwrap();
        let producer =
            Producer::builder(&client).start_transactional("tx", Duration::from_secs(60)).await.unwrap();
        assert_eq!(script.lock().unwrap().received.drain(..).collect::<Vec<_>>(), ["init -1/-1 0"]);
        Self { script, producer }
    }

    fn fail_next(&self, errors: &[(ApiKey, ErrorCode)]) {
        self.script.lock().unwrap().errors = errors.to_vec();
    }

    fn received(&self) -> Vec<String> {
        self.script.lock().unwrap().received.drain(..).collect()
    }
}

fn record(partition: i32) -> Record {
    Record::new("t").partition(partition).value("v")
}

#[tokio::test(start_paused = true)]
async fn version_2_adds_partitions_implicitly_and_bumps_epoch_per_transaction() {
    let mut fixture = Fixture::start(2).await;
    let mut transaction = fixture.producer.begin().await.unwrap();
    let delivery = transaction.send(record(0)).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(delivery.await.unwrap().partition, 0, "a commit waits for the records");
    let mut transaction = fixture.producer.begin().await.unwrap();
    drop(transaction.send(record(0)).await.unwrap());
    let group = GroupMetadata { generation_id: 3, member_id: "m".to_owned(), ..GroupMetadata::of_group("g") };
    let offsets = BTreeMap::from([(TopicPartition::new("t", 1), Offset(42))]);
    transaction.send_offsets(&group, &offsets).await.unwrap();
    transaction.commit().await.unwrap();
    let mut received = fixture.received();
    received[2..4].sort();
    assert_eq!(
        received,
        [
            "produce tx t-0 epoch 0 sequence 0 adds",
            "commit epoch 0 v5",
            "offsets g m/3 t-1 @42 v5",
            "produce tx t-0 epoch 1 sequence 0 adds",
            "commit epoch 1 v5",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn version_1_adds_partitions_explicitly_and_continues_sequences() {
    let mut fixture = Fixture::start(1).await;
    for _ in 0..2 {
        let mut transaction = fixture.producer.begin().await.unwrap();
        let delivery = transaction.send(record(0)).await.unwrap();
        delivery.await.unwrap();
        let delivery = transaction.send(record(0)).await.unwrap();
        delivery.await.unwrap();
        transaction.commit().await.unwrap();
    }
    let mut transaction = fixture.producer.begin().await.unwrap();
    let offsets = BTreeMap::from([(TopicPartition::new("t", 0), Offset(1))]);
    transaction.send_offsets(&GroupMetadata::of_group("g"), &offsets).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(
        fixture.received(),
        [
            "add t-[0]",
            "produce tx t-0 epoch 0 sequence 0 added",
            "produce tx t-0 epoch 0 sequence 1 added",
            "commit epoch 0 v4",
            "add t-[0]",
            "produce tx t-0 epoch 0 sequence 2 added",
            "produce tx t-0 epoch 0 sequence 3 added",
            "commit epoch 0 v4",
            "add offsets of g",
            "offsets g /-1 t-0 @1 v4",
            "commit epoch 0 v4",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn failed_record_aborts_transaction_and_resets_sequences() {
    for (level, abort, next) in [
        (2, vec!["abort epoch 0 v5"], "produce tx t-0 epoch 1 sequence 0 adds"),
        (1, vec!["abort epoch 0 v4", "init 7/0 0", "add t-[0]"], "produce tx t-0 epoch 1 sequence 0 added"),
    ] {
        let mut fixture = Fixture::start(level).await;
        fixture.fail_next(&[(ApiKey::Produce, ErrorCode::INVALID_RECORD)]);
        let mut transaction = fixture.producer.begin().await.unwrap();
        let delivery = transaction.send(record(0)).await.unwrap();
        assert!(matches!(delivery.await, Err(ProduceError::Rejected(_))));
        assert!(matches!(
            transaction.commit().await,
            Err(TransactionError::Aborted(ProduceError::Rejected(_)))
        ));
        let mut transaction = fixture.producer.begin().await.unwrap();
        drop(transaction.send(record(0)).await.unwrap());
        transaction.commit().await.unwrap();
        let received = fixture.received();
        let at = received.iter().position(|line| line.starts_with("abort")).unwrap();
        assert_eq!(received[at..at + abort.len()], abort, "version {level}");
        assert_eq!(received[at + abort.len()], next);
    }
}

#[tokio::test(start_paused = true)]
async fn abort_fails_unsent_records() {
    let mut fixture = Fixture::start(2).await;
    let mut transaction = fixture.producer.begin().await.unwrap();
    let first = transaction.send(record(0)).await.unwrap();
    first.await.unwrap();
    let second = transaction.send(record(0)).await.unwrap();
    transaction.abort().await.unwrap();
    assert!(matches!(second.await, Err(ProduceError::Aborted)));
    assert_eq!(fixture.received(), ["produce tx t-0 epoch 0 sequence 0 adds", "abort epoch 0 v5"]);
}

#[tokio::test(start_paused = true)]
async fn empty_transaction_sends_nothing_and_dropped_one_is_aborted_by_begin() {
    let mut fixture = Fixture::start(2).await;
    fixture.producer.begin().await.unwrap().commit().await.unwrap();
    fixture.producer.begin().await.unwrap().abort().await.unwrap();
    assert_eq!(fixture.received(), Vec::<String>::new());
    let mut transaction = fixture.producer.begin().await.unwrap();
    transaction.send(record(1)).await.unwrap().await.unwrap();
    drop(transaction);
    drop(fixture.producer.begin().await.unwrap());
    assert_eq!(fixture.received(), ["produce tx t-1 epoch 0 sequence 0 adds", "abort epoch 0 v5"]);
}

#[tokio::test(start_paused = true)]
async fn fenced_producer_does_not_take_its_id_back() {
    let mut fixture = Fixture::start(2).await;
    fixture.fail_next(&[(ApiKey::EndTxn, ErrorCode::PRODUCER_FENCED)]);
    let mut transaction = fixture.producer.begin().await.unwrap();
    transaction.send(record(0)).await.unwrap().await.unwrap();
    assert!(matches!(transaction.commit().await, Err(TransactionError::Fenced(_))));

    for _ in 0..2 {
        assert!(matches!(fixture.producer.begin().await, Err(TransactionError::Fenced(_))));
    }
    assert_eq!(fixture.received(), ["produce tx t-0 epoch 0 sequence 0 adds", "commit epoch 0 v5"]);
}

#[tokio::test(start_paused = true)]
async fn fenced_batch_is_rejected() {
    let mut fixture = Fixture::start(2).await;
    fixture.fail_next(&[(ApiKey::Produce, ErrorCode::INVALID_PRODUCER_EPOCH)]);
    let mut transaction = fixture.producer.begin().await.unwrap();
    let delivery = transaction.send(record(0)).await.unwrap();
    assert!(matches!(delivery.await, Err(ProduceError::Rejected(_))), "a fenced batch must not be retried");
}

#[tokio::test(start_paused = true)]
async fn retriable_errors_are_retried() {
    let mut fixture = Fixture::start(2).await;
    fixture.fail_next(&[
        (ApiKey::Produce, ErrorCode::CONCURRENT_TRANSACTIONS),
        (ApiKey::Produce, ErrorCode::NOT_ENOUGH_REPLICAS),
        (ApiKey::EndTxn, ErrorCode::CONCURRENT_TRANSACTIONS),
        (ApiKey::EndTxn, ErrorCode::NOT_COORDINATOR),
    ]);
    let mut transaction = fixture.producer.begin().await.unwrap();
    drop(transaction.send(record(0)).await.unwrap());
    transaction.commit().await.unwrap();
    let produce = "produce tx t-0 epoch 0 sequence 0 adds";
    let commit = "commit epoch 0 v5";
    assert_eq!(fixture.received(), [produce, produce, produce, commit, commit, commit]);
}

#[tokio::test(start_paused = true)]
async fn record_for_missing_topic_or_topic_without_partitions_aborts_transaction() {
    for (level, topic) in [(1, "missing"), (2, "missing"), (1, "empty"), (2, "empty")] {
        let mut fixture = Fixture::start(level).await;
        let mut transaction = fixture.producer.begin().await.unwrap();
        transaction.send(record(0)).await.unwrap().await.unwrap();
        let error = transaction.send(Record::new(topic).key("k")).await.unwrap_err();
        let Err(TransactionError::Aborted(cause)) = transaction.commit().await else {
            panic!("version {level} committed without the record for `{topic}`");
        };
        assert_eq!(cause.to_string(), error.to_string());
        assert!(fixture.received().iter().any(|line| line.starts_with("abort")));
    }
}
