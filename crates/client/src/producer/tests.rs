//! Tests of [`Producer`] against a mock broker that validates sequences as a Kafka leader does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::metadata_response::MetadataResponsePartition;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::produce_response::{
    PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
};
use ottla_protocol::record::{BatchView, Compression, records};
use ottla_protocol::types::Offset;

use super::*;
use crate::connection::ConnectionOptions;
use crate::random::Random;
use crate::test_broker::{ReceivedRequest, Reply, TestBroker};

/// The mock leader's log of one partition.
#[derive(Debug, Default)]
struct Log {
    values: Vec<String>,
    /// The last five batches: producer id, epoch, first sequence, last sequence and base offset.
    recent: VecDeque<(i64, i16, i32, i32, i64)>,
}

impl Log {
    fn append(&mut self, batch: &[u8]) -> (ErrorCode, i64) {
        let view = BatchView::first_of(batch).unwrap();
        view.verify_crc().unwrap();
        let header = view.header();
        let id = header.producer_id.0;
        let epoch = header.producer_epoch.0;
        let first = header.base_sequence;
        let last = header.last_sequence();
        if id >= 0 {
            let known = self
                .recent
                .iter()
                .find(|known| (known.0, known.1, known.2, known.3) == (id, epoch, first, last));
            if let Some(known) = known {
                return (ErrorCode::NONE, known.4);
            }
            let expected = match self.recent.iter().rfind(|known| known.0 == id) {
                Some(&(_, known, ..)) if epoch > known => Some(0),
                Some(&(_, known, ..)) if epoch < known => return (ErrorCode::INVALID_PRODUCER_EPOCH, -1),
                Some(&(_, _, _, last, _)) => Some(last + 1),
                None => None,
            };
            if expected.is_some_and(|expected| expected != first) {
                return (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, -1);
            }
        }
        let base_offset = i64::try_from(self.values.len()).unwrap();
        let bytes = view.uncompressed_records(1 << 20).unwrap();
        for record in records(&bytes, header.record_count) {
            self.values.push(String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap());
        }
        self.recent.push_back((id, epoch, first, last, base_offset));
        if self.recent.len() > 5 {
            self.recent.pop_front();
        }
        (ErrorCode::NONE, base_offset)
    }
}

type Logs = Arc<Mutex<BTreeMap<i32, Log>>>;

/// Appends the request's batches, except for partitions for which `reject` returns an error code.
fn produce(
    received: &ReceivedRequest<'_>,
    logs: &Logs,
    mut reject: impl FnMut(i32) -> Option<ErrorCode>,
) -> Reply {
    let request: ProduceRequest = received.decode();
    let mut logs = logs.lock().unwrap();
    let responses = request.topic_data.iter().map(|topic| TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: topic
            .partition_data
            .iter()
            .map(|partition| {
                let log = logs.entry(partition.index).or_default();
                let rejected = reject(partition.index).map(|code| (code, -1));
                let (code, base_offset) =
                    rejected.unwrap_or_else(|| log.append(partition.records.as_ref().unwrap()));
                PartitionProduceResponse {
                    index: partition.index,
                    error_code: code.into(),
                    base_offset,
                    ..Default::default()
                }
            })
            .collect(),
    });
    let response = ProduceResponse { responses: responses.collect(), ..Default::default() };
    Reply::with(&response, received)
}

async fn client(broker: TestBroker) -> Client {
    let mut options = crate::ClientOptions::default();
    options.connection = ConnectionOptions { transport: Some(Arc::new(broker)), ..options.connection };
    Client::builder("b:1").options(options).connect().await.unwrap()
}

/// Returns a client of a mock broker that handles Produce requests with `respond`.
async fn client_of(mut respond: impl FnMut(&ReceivedRequest<'_>) -> Reply + Send + 'static) -> Client {
    client(TestBroker::new(move |received| (received.key == ApiKey::Produce).then(|| respond(received))))
        .await
}

fn values(logs: &Logs, partition: i32) -> Vec<String> {
    logs.lock().unwrap().get(&partition).map(|log| log.values.clone()).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn records_are_batched_and_delivered_with_their_offsets() {
    let logs = Logs::default();
    let log = Arc::clone(&logs);
    let requests = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&requests);
    let client = client_of(move |received| {
        *counted.lock().unwrap() += 1;
        produce(received, &log, |_| None)
    })
    .await;
    for compression in Compression::ALL {
        let producer = Producer::builder(&client).compression(compression).start();
        let before = values(&logs, 1).len();
        let mut deliveries = Vec::new();
        for i in 0..100 {
            deliveries
                .push(producer.send(Record::new("t").partition(1).value(format!("v{i}"))).await.unwrap());
        }
        producer.flush().await;
        for (delivery, index) in deliveries.into_iter().zip(before..) {
            let metadata = delivery.await.unwrap();
            assert_eq!(metadata.offset, Some(Offset(i64::try_from(index).unwrap())));
            assert_eq!(values(&logs, 1)[index], format!("v{}", index - before));
        }
        producer.close().await;
    }
    assert_eq!(*requests.lock().unwrap(), Compression::ALL.len(), "one batch each");
}

#[tokio::test(start_paused = true)]
async fn partitions_take_turns_if_a_request_has_room_for_only_some() {
    let logs = Logs::default();
    let order = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&order);
    let mut metadata = crate::test_broker::metadata();
    let first = metadata.topics[0].partitions[0].clone();
    let partition = |partition_index| MetadataResponsePartition { partition_index, ..first.clone() };
    metadata.topics[0].partitions = (0..4).map(partition).collect();

    let broker = TestBroker::new(move |received| match received.key {
        ApiKey::Metadata => Some(Reply::with(&metadata, received)),
        ApiKey::Produce => {
            let reply = produce(received, &logs, |partition| {
                recorded.lock().unwrap().push(partition);
                None
            });
            let Reply::Body(body) = reply else { unreachable!("the mock leader responds") };
            Some(Reply::Later(Duration::from_millis(100), body))
        }
        _ => None,
    });
    let client = client(broker).await;

    // Records keep arriving while a request is in flight, and two of them fill a request.
    let producer = Producer::builder(&client).request_size_max(300).in_flight_max(1).start();
    for _ in 0..40 {
        for partition in 0..4 {
            let record = Record::new("t").partition(partition).value("x".repeat(130));
            drop(producer.send(record).await.unwrap());
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    producer.flush().await;
    assert_eq!(*order.lock().unwrap(), [0, 1, 2, 3].repeat(40));
}

/// Sends 400 records under random faults, and checks that each is in its log exactly once and in order.
async fn survive_faults(seed: u64) {
    let logs = Logs::default();
    let log = Arc::clone(&logs);
    let mut random = Random::seeded(seed);
    let mut faulty_requests_left = 150;
    let client = client_of(move |received| {
        faulty_requests_left -= 1;
        if faulty_requests_left < 0 {
            return produce(received, &log, |_| None);
        }
        match random.below(10) {
            0 => Reply::Close,
            1 => {
                produce(received, &log, |_| None);
                Reply::Close
            }
            2 => produce(received, &log, |_| Some(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
            3 => produce(received, &log, |partition| {
                (partition == 0).then_some(ErrorCode::NOT_ENOUGH_REPLICAS)
            }),
            4 => Reply::Silence,
            _ => produce(received, &log, |_| None),
        }
    })
    .await;
    // Long enough that no record expires, however many consecutive requests time out.
    let delivery_timeout = Duration::from_secs(24 * 3600);
    let producer = Producer::builder(&client)
        .batch_size(300)
        .linger(Duration::from_millis(2))
        .delivery_timeout(delivery_timeout)
        .start();
    let mut deliveries = Vec::new();
    for i in 0..400 {
        let record = Record::new("t").partition(i % 2).value(format!("{i:04}"));
        deliveries.push(producer.send(record).await.unwrap());
        if i % 20 == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    producer.close().await;
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    for partition in 0..2 {
        let expected: Vec<String> =
            (0..400).filter(|i| i % 2 == partition).map(|i| format!("{i:04}")).collect();
        assert_eq!(values(&logs, partition), expected, "seed {seed}, partition {partition}");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_after_faults_neither_duplicate_nor_reorder_records() {
    for seed in 0..40 {
        survive_faults(seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_record_fails_without_affecting_later_records() {
    let logs = Logs::default();
    let log = Arc::clone(&logs);
    let mut request_count = 0;
    let client = client_of(move |received| {
        request_count += 1;
        produce(received, &log, |_| (request_count == 2).then_some(ErrorCode::INVALID_RECORD))
    })
    .await;
    let producer = Producer::builder(&client).linger(Duration::ZERO).start();
    let mut outcomes = Vec::new();
    for value in ["a", "b", "c"] {
        let delivery = producer.send(Record::new("t").partition(0).value(value)).await.unwrap();
        outcomes.push(delivery.await.map(|metadata| metadata.offset));
    }
    assert!(
        matches!(&outcomes[1], Err(ProduceError::Rejected(error)) if error.code == ErrorCode::INVALID_RECORD)
    );
    assert_eq!(values(&logs, 0), ["a", "c"]);
    producer.close().await;
}

/// If `c` reused the sequence of `b`, the broker would acknowledge it as a duplicate without writing it.
#[tokio::test(start_paused = true)]
async fn record_after_undecodable_response_is_written() {
    let logs = Logs::default();
    let log = Arc::clone(&logs);
    let mut request_count = 0;
    let client = client_of(move |received| {
        request_count += 1;
        let reply = produce(received, &log, |_| None);
        if request_count == 2 { Reply::Body(Vec::new()) } else { reply }
    })
    .await;
    let producer = Producer::builder(&client).linger(Duration::ZERO).start();

    let mut are_delivered = Vec::new();
    for value in ["a", "b", "c"] {
        let delivery = producer.send(Record::new("t").partition(0).value(value)).await.unwrap();
        are_delivered.push(delivery.await.is_ok());
    }

    assert_eq!(are_delivered, [true, false, true]);
    assert_eq!(values(&logs, 0), ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn oversized_batch_is_split_until_it_fits() {
    let logs = Logs::default();
    let log = Arc::clone(&logs);
    let client = client_of(move |received| {
        let request: ProduceRequest = received.decode();
        let size = request.topic_data[0].partition_data[0].records.as_ref().unwrap().len();
        produce(received, &log, |_| (size > 400).then_some(ErrorCode::MESSAGE_TOO_LARGE))
    })
    .await;
    let producer = Producer::builder(&client).start();
    let mut deliveries = Vec::new();
    for i in 0..50 {
        deliveries
            .push(producer.send(Record::new("t").partition(0).value(format!("{i:050}"))).await.unwrap());
    }
    let large = producer.send(Record::new("t").partition(0).value(vec![b'x'; 500])).await.unwrap();
    producer.close().await;
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    assert!(
        matches!(large.await, Err(ProduceError::Rejected(error)) if error.code == ErrorCode::MESSAGE_TOO_LARGE)
    );
    assert_eq!(values(&logs, 0), (0..50).map(|i| format!("{i:050}")).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn records_expire_after_delivery_timeout() {
    let client = client_of(|_| Reply::Close).await;
    let producer = Producer::builder(&client).delivery_timeout(Duration::from_secs(10)).start();
    let delivery = producer.send(Record::new("t").value("v")).await.unwrap();
    let error = delivery.await.unwrap_err();
    assert!(matches!(error, ProduceError::Expired { last: Some(_), .. }), "{error}");
    producer.close().await;
}

/// Both `b` and `c` may have been written. When `b` expires, the repair of the sequence fails `c`.
#[tokio::test(start_paused = true)]
async fn close_returns_once_sequence_repair_has_failed_the_last_record() {
    let logs = Logs::default();
    let mut request_count = 0;
    let client = client_of(move |received| {
        request_count += 1;
        let error = ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND;
        produce(received, &logs, |_| (request_count > 1).then_some(error))
    })
    .await;
    let producer = Producer::builder(&client).delivery_timeout(Duration::from_secs(10)).start();
    let record = |value| Record::new("t").partition(0).value(value);

    producer.send(record("a")).await.unwrap().await.unwrap();
    let started = tokio::time::Instant::now();
    drop(producer.send(record("b")).await.unwrap());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let last = producer.send(record("c")).await.unwrap();
    producer.close().await;

    assert!(matches!(last.await, Err(ProduceError::OutcomeUnknown { .. })));
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn send_blocks_then_fails_when_buffer_is_full() {
    let client = client_of(|_| Reply::Silence).await;
    let producer = Producer::builder(&client).buffer_memory(1_000).start();
    let _waiting = producer.send(Record::new("t").value(vec![0; 800])).await.unwrap();
    let error = producer.send(Record::new("t").value(vec![0; 800])).await.unwrap_err();
    assert!(matches!(error, ProduceError::BufferFull { .. }), "{error}");
    let error = producer.send(Record::new("t").value(vec![0; 1_000])).await.unwrap_err();
    assert!(matches!(error, ProduceError::TooLarge { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn acks_zero_record_is_delivered_once_written() {
    let logs = Logs::default();
    let log = Arc::clone(&logs);
    let client = client_of(move |received| {
        produce(received, &log, |_| None);
        Reply::Silence
    })
    .await;
    let producer = Producer::builder(&client).acks(Acks::None).start();
    let delivery = producer.send(Record::new("t").partition(0).value("v")).await.unwrap();
    assert_eq!(delivery.await.unwrap().offset, None);
    producer.close().await;
    client.close().await;
    assert_eq!(values(&logs, 0), ["v"]);
}

#[tokio::test(start_paused = true)]
async fn acks_zero_reconnects_when_broker_stops_reading() {
    let hour = Duration::from_secs(3_600);
    let client = client_of(move |_| Reply::Later(hour, Vec::new())).await;
    let producer = Producer::builder(&client).acks(Acks::None).start();
    producer.send(Record::new("t").partition(0).value("taken")).await.unwrap().await.unwrap();
    // Larger than the pipe's buffer.
    let delivery = producer.send(Record::new("t").partition(0).value(vec![7; 200 << 10])).await.unwrap();
    // The write succeeds immediately on a new connection.
    assert!(tokio::time::timeout(hour / 2, delivery).await.is_ok());
    assert!(tokio::time::timeout(hour, producer.close()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn send_fails_for_unknown_partition_or_closed_producer() {
    let client = client_of(|_| Reply::Close).await;
    let producer = Producer::builder(&client).start();
    let error = producer.send(Record::new("t").partition(2)).await.unwrap_err();
    assert!(matches!(error, ProduceError::UnknownPartition { partition: 2, count: 2, .. }), "{error}");
    producer.close().await;
    assert!(matches!(producer.send(Record::new("t")).await, Err(ProduceError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn dropped_producer_fails_undelivered_records() {
    let client = client_of(|_| Reply::Silence).await;
    let producer = Producer::builder(&client).start();
    let delivery = producer.send(Record::new("t").value("v")).await.unwrap();
    drop(producer);
    assert!(matches!(delivery.await, Err(ProduceError::Closed)));
}

/// A lagging broker may report a recreated topic as unknown.
#[tokio::test(start_paused = true)]
async fn briefly_missing_topic_is_requested_again() {
    let logs = Logs::default();
    let log = Arc::clone(&logs);
    let mut is_rejected = false;
    let mut is_missing = false;
    let broker = TestBroker::new(move |received| match received.key {
        ApiKey::Produce => Some(produce(received, &log, |_| {
            let first = !std::mem::replace(&mut is_rejected, true);
            is_missing |= first;
            first.then_some(ErrorCode::UNKNOWN_TOPIC_ID)
        })),
        ApiKey::Metadata => {
            let request: MetadataRequest = received.decode();
            let mut response = crate::test_broker::metadata();
            if std::mem::take(&mut is_missing) {
                response.topics[0].error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into();
            }
            if request.topics.is_some_and(|topics| topics.is_empty()) {
                response.topics.clear();
            }
            Some(Reply::with(&response, received))
        }
        _ => None,
    });
    let client = client(broker).await;
    let producer = Producer::builder(&client).start();
    let started = tokio::time::Instant::now();
    let delivery = producer.send(Record::new("t").partition(0).value("a")).await.unwrap();
    delivery.await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    assert_eq!(values(&logs, 0), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn batches_linger_again_after_canceled_flush() {
    let logs = Logs::default();
    let client = client_of(move |received| produce(received, &logs, |_| None)).await;
    let linger = Duration::from_secs(5);
    let producer = Producer::builder(&client).linger(linger).start();
    let first = producer.send(Record::new("t").value("a")).await.unwrap();
    tokio::select! {
        biased;
        () = producer.flush() => panic!("the flush finished before its record was sent"),
        () = std::future::ready(()) => {}
    }
    first.await.unwrap();
    let started = tokio::time::Instant::now();
    producer.send(Record::new("t").value("b")).await.unwrap().await.unwrap();
    assert!(started.elapsed() >= linger);
}
