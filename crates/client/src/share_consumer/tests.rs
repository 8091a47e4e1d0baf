//! Tests of [`ShareConsumer`] against a scripted broker, for the responses that a real one sends too rarely.

use std::sync::{Arc, Mutex};

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use ottla_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use ottla_protocol::messages::share_acknowledge_response::{
    self, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;
use ottla_protocol::messages::share_fetch_response::{
    AcquiredRecords, PartitionData, ShareFetchResponse, ShareFetchableTopicResponse,
};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::share_group_heartbeat_response::{
    Assignment, ShareGroupHeartbeatResponse, TopicPartitions,
};
use ottla_protocol::record::control::ControlRecordType;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerEpoch, ProducerId};

use super::*;
use crate::test_broker::{ReceivedRequest, Reply, TestBroker, metadata, topic_id};

const WAIT: Duration = Duration::from_secs(10);

/// The scripted responses for partition 0 of topic `t`, and a log of the requests.
#[derive(Default)]
struct Script {
    fetches: VecDeque<ShareFetchResponse>,
    heartbeat_errors: VecDeque<ErrorCode>,
    /// Set if broker 2 is the leader.
    has_leader_moved: bool,
    /// The epoch of each heartbeat, and whether it included the subscription.
    heartbeats: Vec<(i32, bool)>,
    /// The ShareFetch and ShareAcknowledge requests.
    received: Vec<String>,
}

impl Script {
    fn respond(&mut self, received: &ReceivedRequest<'_>) -> Option<Reply> {
        Some(match received.key {
            ApiKey::Metadata if self.has_leader_moved => {
                let mut response = metadata();
                let mut broker = response.brokers[0].clone();
                broker.node_id = 2;
                broker.port = 2;
                response.brokers.push(broker);
                response.topics[0].partitions[0].leader_id = 2;
                response.topics[0].partitions[0].leader_epoch += 1;
                Reply::with(&response, received)
            }
            ApiKey::FindCoordinator => {
                let coordinators = vec![Coordinator { node_id: 1, ..Default::default() }];
                Reply::with(&FindCoordinatorResponse { coordinators, ..Default::default() }, received)
            }
            ApiKey::ShareGroupHeartbeat => Reply::with(&self.heartbeat(&received.decode()), received),
            ApiKey::ShareFetch => {
                let request: ShareFetchRequest = received.decode();
                let epoch = request.share_session_epoch;
                let added = request.topics.len();
                self.received.push(format!("fetch {epoch} adds {added}"));
                let Some(response) = self.fetches.pop_front() else {
                    let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap());
                    return Some(Reply::Later(wait, ShareFetchResponse::default().to_vec(received.version)));
                };
                self.has_leader_moved |= response == not_leader();
                Reply::with(&response, received)
            }
            ApiKey::ShareAcknowledge => Reply::with(&self.acknowledge(&received.decode()), received),
            _ => return None,
        })
    }

    fn heartbeat(&mut self, request: &ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
        let is_full = request.subscribed_topic_names.is_some();
        self.heartbeats.push((request.member_epoch, is_full));
        let topic_partitions = vec![TopicPartitions { topic_id: topic_id(), partitions: vec![0] }];
        ShareGroupHeartbeatResponse {
            error_code: self.heartbeat_errors.pop_front().unwrap_or(ErrorCode::NONE).0,
            member_epoch: 7,
            heartbeat_interval_ms: 5_000,
            assignment: is_full.then_some(Assignment { topic_partitions }),
            ..Default::default()
        }
    }

    fn acknowledge(&mut self, request: &ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
        let mut line = format!("acknowledge {}", request.share_session_epoch);
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        for batch in partitions.flat_map(|partition| &partition.acknowledgement_batches) {
            let name = ["gap", "accept", "release", "reject"][batch.acknowledge_types[0] as usize];
            line += &format!(" {name}={}-{}", batch.first_offset, batch.last_offset);
        }
        self.received.push(line);
        let partitions = vec![share_acknowledge_response::PartitionData::default()];
        let responses = vec![ShareAcknowledgeTopicResponse { topic_id: topic_id(), partitions }];
        ShareAcknowledgeResponse { responses, ..Default::default() }
    }
}

async fn start(script: Script) -> (ShareConsumer, Arc<Mutex<Script>>) {
    let script = Arc::new(Mutex::new(script));
    let shared = Arc::clone(&script);
    let mut options = crate::ClientOptions::default();
    options.connection.transport =
        Some(Arc::new(TestBroker::new(move |received| shared.lock().unwrap().respond(received))));
    let client = Client::builder("b:1").options(options).connect().await.unwrap();
    (ShareConsumer::builder(&client, "g").subscribe(["t"]), script)
}

fn batch(base_offset: i64, count: usize) -> Vec<u8> {
    let mut builder =
        BatchBuilder::new(BatchOptions { base_offset: Offset(base_offset), ..Default::default() });
    for _ in 0..count {
        builder.append(Timestamp(1), None, Some(b"v"), &[]).unwrap();
    }
    builder.build()
}

fn commit_marker(offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: Offset(offset),
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch(0),
        is_transactional: true,
        is_control: true,
        ..Default::default()
    });
    builder.append(Timestamp(1), Some(&ControlRecordType::Commit.key()), Some(&[0; 6]), &[]).unwrap();
    builder.build()
}

fn response(data: PartitionData) -> ShareFetchResponse {
    let responses = vec![ShareFetchableTopicResponse { topic_id: topic_id(), partitions: vec![data] }];
    ShareFetchResponse { responses, ..Default::default() }
}

fn not_leader() -> ShareFetchResponse {
    response(PartitionData { error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER.0, ..Default::default() })
}

/// Returns a response with `batches`. Each range has a first offset, a last offset and a delivery count.
fn acquired(batches: &[Vec<u8>], ranges: &[(i64, i64, i16)]) -> ShareFetchResponse {
    let range = |&(first_offset, last_offset, delivery_count)| AcquiredRecords {
        first_offset,
        last_offset,
        delivery_count,
    };
    let acquired_records = ranges.iter().map(range).collect();
    response(PartitionData { records: batches.concat().into(), acquired_records, ..Default::default() })
}

fn deliveries(records: &[ShareRecord]) -> Vec<(i64, i16)> {
    records.iter().map(|it| (it.record.offset.0, it.delivery_count)).collect()
}

#[tokio::test(start_paused = true)]
async fn only_acquired_records_are_returned_and_other_acquired_offsets_are_gaps() {
    let batches = [batch(0, 5), commit_marker(5), batch(8, 2), commit_marker(10)];
    let fetches = [acquired(&batches, &[(1, 2, 3), (4, 10, 1)])].into();
    let (mut consumer, script) = start(Script { fetches, ..Script::default() }).await;
    let records = consumer.poll(WAIT).await.unwrap();
    assert_eq!(deliveries(&records), [(1, 3), (2, 3), (4, 1), (8, 1), (9, 1)]);
    use AcknowledgeType::{Accept, Reject, Release};
    for (record, acknowledge_type) in records.into_iter().zip([Accept, Accept, Accept, Release, Reject]) {
        consumer.acknowledge(record, acknowledge_type);
    }
    consumer.close().await.unwrap();
    let script = script.lock().unwrap();
    let expected = [
        "fetch 0 adds 1",
        "acknowledge 1 gap=5-7 gap=10-10",
        "acknowledge 2 accept=1-2 accept=4-4 release=8-8 reject=9-9",
        "acknowledge -1",
    ];
    assert_eq!(script.received, expected);
    assert_eq!(script.heartbeats, [(0, true), (-1, false)]);
}

#[tokio::test(start_paused = true)]
async fn large_batches_of_one_fetch_are_decompressed_one_at_a_time() {
    let batches = [0, 1].map(|offset| {
        let compression = crate::Compression::Zstd;
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset(offset),
            compression,
            ..Default::default()
        });
        builder.append(Timestamp(1), None, Some(&vec![0; 16 << 20]), &[]).unwrap();
        builder.build()
    });
    let fetches = [acquired(&batches, &[(0, 1, 1)])].into();
    let (mut consumer, script) = start(Script { fetches, ..Script::default() }).await;

    assert_eq!(deliveries(&consumer.poll(WAIT).await.unwrap()), [(0, 1)]);
    assert_eq!(deliveries(&consumer.poll(WAIT).await.unwrap()), [(1, 1)]);
    assert_eq!(script.lock().unwrap().received, ["fetch 0 adds 1"]);
}

#[tokio::test(start_paused = true)]
async fn corrupt_batch_is_reported_and_released() {
    let mut corrupt = batch(2, 2);
    *corrupt.last_mut().unwrap() ^= 1;
    let fetches = [acquired(&[batch(0, 2), corrupt, batch(4, 1)], &[(0, 4, 1)])].into();
    let (mut consumer, script) = start(Script { fetches, ..Script::default() }).await;
    assert_eq!(deliveries(&consumer.poll(WAIT).await.unwrap()), [(0, 1), (1, 1)]);
    assert!(matches!(consumer.poll(WAIT).await, Err(ConsumeError::Batch { offset: Offset(2), .. })));
    consumer.commit().await.unwrap();
    assert_eq!(script.lock().unwrap().received, ["fetch 0 adds 1", "acknowledge 1 release=2-4"]);
}

#[tokio::test(start_paused = true)]
async fn lost_session_is_reopened_and_its_acknowledgements_fail() {
    let delivery = |count| acquired(&[batch(0, 1)], &[(0, 0, count)]);
    let lost = ShareFetchResponse::from_error(ErrorCode::SHARE_SESSION_NOT_FOUND);
    let fetches = [delivery(1), lost, delivery(2)].into();
    let (mut consumer, script) = start(Script { fetches, ..Script::default() }).await;
    let stale = consumer.poll(WAIT).await.unwrap().remove(0);
    assert_eq!(deliveries(&consumer.poll(WAIT).await.unwrap()), [(0, 2)]);
    consumer.acknowledge(stale, AcknowledgeType::Accept);
    let Err(ConsumeError::NotAcknowledged { partitions, .. }) = consumer.commit().await else {
        panic!("the acknowledgement of a lost session succeeded");
    };
    assert_eq!(partitions, [TopicPartition::new("t", 0)]);
    assert_eq!(script.lock().unwrap().received, ["fetch 0 adds 1", "fetch 1 adds 0", "fetch 0 adds 1"]);
}

#[tokio::test(start_paused = true)]
async fn leader_change_opens_session_with_new_leader() {
    let fetches = [not_leader(), acquired(&[batch(0, 1)], &[(0, 0, 1)])].into();
    let (mut consumer, script) = start(Script { fetches, ..Script::default() }).await;
    assert_eq!(deliveries(&consumer.poll(WAIT).await.unwrap()), [(0, 1)]);
    assert_eq!(script.lock().unwrap().received, ["fetch 0 adds 1", "fetch 0 adds 1"]);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_continue_without_polls_and_rejoin_after_fencing() {
    let heartbeat_errors =
        [ErrorCode::NONE, ErrorCode::NOT_COORDINATOR, ErrorCode::FENCED_MEMBER_EPOCH].into();
    let (_consumer, script) = start(Script { heartbeat_errors, ..Script::default() }).await;
    tokio::time::sleep(Duration::from_secs(12)).await;
    let script = script.lock().unwrap();
    assert_eq!(script.heartbeats, [(0, true), (7, false), (7, true), (0, true), (7, false)]);
    assert_eq!(script.received, [""; 0], "nothing is acquired without a poll");
}

#[tokio::test(start_paused = true)]
async fn rejected_join_fails_every_poll() {
    let heartbeat_errors = [ErrorCode::GROUP_ID_NOT_FOUND].into();
    let (mut consumer, _) = start(Script { heartbeat_errors, ..Script::default() }).await;
    for _ in 0..2 {
        let Err(ConsumeError::Cluster(error)) = consumer.poll(WAIT).await else { panic!("no error") };
        assert_eq!(error.code(), Some(ErrorCode::GROUP_ID_NOT_FOUND));
    }
}
