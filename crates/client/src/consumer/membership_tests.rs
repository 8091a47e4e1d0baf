//! Tests of group membership against a mock coordinator.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use ottla_protocol::messages::heartbeat_response::HeartbeatResponse;
use ottla_protocol::messages::join_group_request::JoinGroupRequest;
use ottla_protocol::messages::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};
use ottla_protocol::messages::leave_group_response::LeaveGroupResponse;
use ottla_protocol::messages::metadata_response::MetadataResponsePartition;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use ottla_protocol::messages::sync_group_request::SyncGroupRequest;
use ottla_protocol::messages::sync_group_response::SyncGroupResponse;
use ottla_protocol::record::TimestampType;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::{Consumer, GroupOptions, OffsetReset, StartOffset};
use crate::client::Client;
use crate::connection::ConnectionOptions;
use crate::record::ConsumerRecord;
use crate::test_broker::{ReceivedRequest, Reply, TestBroker, metadata};

/// A mock coordinator of a single-member group. It logs the requests that it receives.
#[derive(Default)]
struct Group {
    log: Vec<String>,
    generation: i32,
    /// Error codes for the next heartbeats, popped from the end.
    heartbeats: Vec<ErrorCode>,
    /// Error codes for the next commits, popped from the end.
    commits: Vec<ErrorCode>,
    /// Number of partitions added to the topic's initial two.
    new_partitions: i32,
}

impl Group {
    fn respond(&mut self, received: &ReceivedRequest<'_>) -> Option<Reply> {
        Some(match received.key {
            ApiKey::FindCoordinator => {
                let coordinator =
                    Coordinator { node_id: 1, host: "b".to_owned(), port: 1, ..Default::default() };
                let response =
                    FindCoordinatorResponse { coordinators: vec![coordinator], ..Default::default() };
                Reply::with(&response, received)
            }
            ApiKey::Metadata => {
                let mut response = metadata();
                let partitions = &mut response.topics[0].partitions;
                for index in 2..2 + self.new_partitions {
                    let partition = partitions[0].clone();
                    partitions.push(MetadataResponsePartition { partition_index: index, ..partition });
                }
                Reply::with(&response, received)
            }
            ApiKey::JoinGroup => self.join(received),
            ApiKey::SyncGroup => {
                let request: SyncGroupRequest = received.decode();
                self.log.push(format!("sync {}", request.generation_id));
                let assignment = request.assignments[0].assignment.clone();
                Reply::with(&SyncGroupResponse { assignment, ..Default::default() }, received)
            }
            ApiKey::OffsetFetch => Reply::with(&committed(), received),
            ApiKey::OffsetCommit => self.commit(received),
            ApiKey::Heartbeat => {
                let error_code = self.heartbeats.pop().unwrap_or_default().into();
                Reply::with(&HeartbeatResponse { error_code, ..Default::default() }, received)
            }
            ApiKey::LeaveGroup => {
                self.log.push("leave".to_owned());
                Reply::with(&LeaveGroupResponse::default(), received)
            }
            ApiKey::Fetch => Reply::Later(
                Duration::from_millis(500),
                ottla_protocol::messages::Message::to_vec(&FetchResponse::default(), received.version),
            ),
            _ => return None,
        })
    }

    fn join(&mut self, received: &ReceivedRequest<'_>) -> Reply {
        let request: JoinGroupRequest = received.decode();
        self.log.push(format!("join as `{}`", request.member_id));
        let mut response = JoinGroupResponse { member_id: "m".to_owned(), ..Default::default() };
        if request.member_id.is_empty() {
            response.error_code = ErrorCode::MEMBER_ID_REQUIRED.into();
        } else {
            self.generation += 1;
            response.generation_id = self.generation;
            response.leader = "m".to_owned();
            response.protocol_name = Some("range".to_owned());
            response.members = vec![JoinGroupResponseMember {
                member_id: "m".to_owned(),
                metadata: request.protocols[0].metadata.clone(),
                ..Default::default()
            }];
        }
        Reply::with(&response, received)
    }

    fn commit(&mut self, received: &ReceivedRequest<'_>) -> Reply {
        let request: OffsetCommitRequest = received.decode();
        let topic = &request.topics[0];
        let offsets: Vec<String> = topic
            .partitions
            .iter()
            .map(|p| format!("{}-{}@{}", topic.name, p.partition_index, p.committed_offset))
            .collect();
        self.log.push(format!("commit {}", offsets.join(" ")));
        let error_code = self.commits.pop().unwrap_or_default().into();
        let partition =
            |p: &ottla_protocol::messages::offset_commit_request::OffsetCommitRequestPartition| {
                OffsetCommitResponsePartition { partition_index: p.partition_index, error_code }
            };
        let topics = vec![OffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        }];
        Reply::with(&OffsetCommitResponse { topics, ..Default::default() }, received)
    }
}

/// Returns committed offset 5 for partition 0, and none for partition 1.
fn committed() -> OffsetFetchResponse {
    let partitions = vec![
        OffsetFetchResponsePartitions { partition_index: 0, committed_offset: 5, ..Default::default() },
        OffsetFetchResponsePartitions { partition_index: 1, committed_offset: -1, ..Default::default() },
    ];
    let topics = vec![OffsetFetchResponseTopics { name: "t".to_owned(), partitions, ..Default::default() }];
    OffsetFetchResponse {
        groups: vec![OffsetFetchResponseGroup { group_id: "g".to_owned(), topics, ..Default::default() }],
        ..Default::default()
    }
}

async fn consumer(heartbeats: &[ErrorCode]) -> (Arc<Mutex<Group>>, Consumer) {
    let heartbeats = heartbeats.iter().rev().copied().collect();
    let group = Arc::new(Mutex::new(Group { heartbeats, ..Default::default() }));
    let shared = Arc::clone(&group);
    let broker = TestBroker::new(move |received| shared.lock().unwrap().respond(received));
    let mut options = crate::ClientOptions::default();
    options.connection = ConnectionOptions { transport: Some(Arc::new(broker)), ..options.connection };
    let client = Client::builder("b:1").options(options).connect().await.unwrap();
    let mut consumer = Consumer::builder(&client).offset_reset(OffsetReset::Fail).build();
    consumer.subscribe(GroupOptions::new("g"), ["t"]).await;
    // Partition 1 has no committed offset and the reset policy is `Fail`, so only partition 0 is assigned.
    let error = consumer.poll(Duration::from_secs(1)).await.unwrap_err();
    assert_eq!(error.to_string(), "no committed offset for t-1");
    (group, consumer)
}

fn log(group: &Arc<Mutex<Group>>) -> Vec<String> {
    group.lock().unwrap().log.clone()
}

#[tokio::test(start_paused = true)]
async fn member_joins_resumes_at_committed_offset_commits_and_leaves() {
    let (group, mut consumer) = consumer(&[]).await;
    assert_eq!(consumer.assignment().map(ToString::to_string).collect::<Vec<_>>(), ["t-0"]);
    assert_eq!(consumer.position(&("t", 0).into()), Some(Offset(5)));
    consumer.commit().await.unwrap();
    consumer.close().await;
    let expected = ["join as ``", "join as `m`", "sync 1", "commit t-0@5", "commit t-0@5", "leave"];
    assert_eq!(log(&group), expected);
}

#[tokio::test(start_paused = true)]
async fn subscription_replaces_manual_assignment() {
    let (_, mut consumer) = consumer(&[]).await;
    consumer.leave_group().await;
    consumer.assign(("t", 1), StartOffset::At(Offset(9)));

    consumer.subscribe(GroupOptions::new("g"), ["t"]).await;
    consumer.poll(Duration::from_secs(1)).await.unwrap_err();
    assert_eq!(consumer.assignment().map(ToString::to_string).collect::<Vec<_>>(), ["t-0"]);
}

#[tokio::test(start_paused = true)]
async fn rebalance_commits_positions_before_rejoining() {
    let (group, mut consumer) = consumer(&[ErrorCode::NONE, ErrorCode::REBALANCE_IN_PROGRESS]).await;
    let error = consumer.poll(Duration::from_secs(10)).await.unwrap_err();
    assert_eq!(error.to_string(), "no committed offset for t-1");
    assert_eq!(log(&group)[3..], ["commit t-0@5", "join as `m`", "sync 2"]);
}

#[tokio::test(start_paused = true)]
async fn member_with_buffered_records_rejoins_at_next_poll() {
    let (group, mut consumer) = consumer(&[ErrorCode::NONE, ErrorCode::REBALANCE_IN_PROGRESS]).await;
    let record = |offset| ConsumerRecord {
        topic: "t".into(),
        partition: 0,
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        timestamp: Timestamp(0),
        timestamp_type: TimestampType::CreateTime,
        key: None,
        value: None,
        headers: crate::Headers::default(),
    };
    consumer.decoded.extend((5..10).map(record));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let error = consumer.poll(Duration::from_secs(10)).await.unwrap_err();
    assert_eq!(error.to_string(), "no committed offset for t-1");
    assert_eq!(log(&group)[3..], ["commit t-0@5", "join as `m`", "sync 2"]);
}

#[tokio::test(start_paused = true)]
async fn unknown_member_rejoins_with_new_id_without_commit() {
    let (group, mut consumer) = consumer(&[ErrorCode::UNKNOWN_MEMBER_ID]).await;
    consumer.poll(Duration::from_secs(10)).await.unwrap_err();
    assert_eq!(log(&group)[3..], ["join as ``", "join as `m`", "sync 2"]);
}

#[tokio::test(start_paused = true)]
async fn poll_timeout_leaves_group_until_next_poll() {
    let (group, mut consumer) = consumer(&[]).await;
    tokio::time::sleep(Duration::from_secs(400)).await;
    assert_eq!(log(&group)[3..], ["leave"]);
    consumer.poll(Duration::from_secs(10)).await.unwrap_err();
    assert_eq!(log(&group)[4..], ["join as ``", "join as `m`", "sync 2"]);
}

#[tokio::test(start_paused = true)]
async fn auto_commit_commits_positions() {
    let (group, mut consumer) = consumer(&[]).await;
    for _ in 0..3 {
        consumer.poll(Duration::from_secs(2)).await.unwrap();
    }
    consumer.poll(Duration::from_secs(2)).await.unwrap();
    assert_eq!(log(&group)[3..], ["commit t-0@5"]);
}

#[tokio::test(start_paused = true)]
async fn commit_is_retried_while_coordinator_moves() {
    let (group, mut consumer) = consumer(&[]).await;
    group.lock().unwrap().commits = vec![ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, ErrorCode::NOT_COORDINATOR];
    consumer.commit().await.unwrap();
    assert_eq!(log(&group)[3..], ["commit t-0@5"; 3]);
}

/// Only the group leader detects new partitions. Without a rebalance they would never be consumed.
#[tokio::test(start_paused = true)]
async fn leader_triggers_rebalance_when_partitions_are_added() {
    let (group, mut consumer) = consumer(&[]).await;
    group.lock().unwrap().new_partitions = 1;
    let error = consumer.poll(Duration::from_secs(60)).await.unwrap_err();
    assert_eq!(error.to_string(), "no committed offset for t-1");
    let log = log(&group);
    assert_eq!(log[log.len() - 2..], ["join as `m`", "sync 2"]);
}
