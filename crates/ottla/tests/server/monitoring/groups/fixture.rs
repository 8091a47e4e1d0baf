//! A client that writes records, moves groups by raw requests, and waits for the monitor's results.

use std::time::{Duration, SystemTime};

use ottla_client::{
    Client, Connection, ConnectionOptions, NewTopic, Offset, Producer, Record, Timestamp, Topic,
    TopicPartition,
};
use ottla_protocol::message::Request;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_reports::Cluster;
use ottla_reports::report::{Finding, FindingsQuery, GroupQuery, GroupReport, Subject};

use crate::harness::{Server, eventually};

pub struct Fixture {
    pub client: Client,
    pub cluster: Cluster,
    producer: Producer,
}

/// A member of a consumer group. It needs no heartbeats, because sessions outlast the test.
pub struct Member {
    group: String,
    id: String,
    epoch: i32,
}

/// A node with several shards that takes a sample every 200 ms.
pub fn node() -> Server {
    Server::new(3)
        .set("ottla.monitor.interval.ms", "200")
        .set("offsets.topic.num.partitions", "3")
        .set("transaction.state.log.num.partitions", "1")
        .set("share.coordinator.state.topic.num.partitions", "3")
        .set("group.initial.rebalance.delay.ms", "0")
        .set("group.consumer.max.session.timeout.ms", "600000")
        .set("group.consumer.session.timeout.ms", "600000")
}

pub fn now_ms() -> i64 {
    i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap()
}

/// Builds the commit of a client that is not a member.
pub fn commit_request(group: &str, topic: &Topic, offsets: &[(i32, i64)]) -> OffsetCommitRequest {
    let partitions = offsets.iter().map(|&(partition_index, committed_offset)| {
        OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }
    });
    let name = topic.name.to_string();
    let topic_id = topic.id.0;
    let partitions = partitions.collect();
    let topics = vec![OffsetCommitRequestTopic { name, topic_id, partitions }];
    OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() }
}

impl Fixture {
    /// Starts `server`, and creates the topic `orders`.
    pub async fn start(mut server: Server, partition_count: i32) -> (Server, Self) {
        server.start().await;
        let fixture = Self::connect(&server).await;
        fixture
            .client
            .admin()
            .create_topic(&NewTopic::new("orders").partitions(partition_count))
            .await
            .unwrap();
        (server, fixture)
    }

    pub async fn connect(server: &Server) -> Self {
        let client = server.client().await;
        let producer = Producer::builder(&client).linger(Duration::ZERO).start();
        Self { cluster: Cluster::new(client.with_own_connections()), client, producer }
    }

    pub async fn produce(&self, topic: &str, partition: i32, count: usize) {
        self.produce_at(topic, partition, count, now_ms()).await;
    }

    /// Writes `count` records of 100 bytes with one timestamp.
    pub async fn produce_at(&self, topic: &str, partition: i32, count: usize, timestamp: i64) {
        let record =
            Record::new(topic).partition(partition).value(vec![0; 100]).timestamp(Timestamp(timestamp));
        let mut deliveries = Vec::new();
        for _ in 0..count {
            deliveries.push(self.producer.send(record.clone()).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    /// Commits offsets for a group without members.
    pub async fn commit(&self, group: &str, topic: &str, offsets: &[(i32, i64)]) {
        let offsets: Vec<_> =
            offsets.iter().map(|&(index, it)| (TopicPartition::new(topic, index), Offset(it))).collect();
        eventually("the offsets are committed", async || {
            let results = self.client.admin().alter_group_offsets(group, &offsets).await.ok()?;
            results.iter().all(|(_, result)| result.is_ok()).then_some(())
        })
        .await;
    }

    /// Commits offsets of `orders` as a member.
    pub async fn commit_as(&self, member: &Member, offsets: &[(i32, i64)]) {
        let request = OffsetCommitRequest {
            member_id: member.id.clone(),
            generation_id_or_member_epoch: member.epoch,
            ..commit_request(&member.group, &self.client.topic("orders").await.unwrap(), offsets)
        };
        let coordinator = self.client.group_coordinator(&member.group).await.unwrap();
        let response = self.client.send_to(coordinator, &request).await.unwrap();
        assert!(response.topics[0].partitions.iter().all(|it| it.error_code == 0), "{response:?}");
    }

    /// Sends a request to a group's coordinator, with a client id of its own.
    pub async fn send<R: Request>(&self, group: &str, client_id: &str, request: &R) -> R::Response {
        let coordinator = self.client.group_coordinator(group).await.unwrap();
        let address = self.client.cluster().brokers[&coordinator].address.clone();
        let options = ConnectionOptions { client_id: client_id.into(), ..ConnectionOptions::default() };
        Connection::connect(&address, options).await.unwrap().send(request).await.unwrap()
    }

    /// Joins a consumer group with a subscription to `orders`. The first member gets all partitions.
    pub async fn join(&self, group: &str, client_id: &str, member_id: &str) -> Member {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: member_id.into(),
            rebalance_timeout_ms: 600_000,
            subscribed_topic_names: Some(vec!["orders".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let response = self.send(group, client_id, &request).await;
        assert_eq!(response.error_code, 0);
        Member { group: group.into(), id: member_id.into(), epoch: response.member_epoch }
    }

    pub async fn leave(&self, Member { group, id, .. }: Member) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group,
            member_id: id,
            member_epoch: -1,
            ..Default::default()
        };
        assert_eq!(self.send(&request.group_id, "any", &request).await.error_code, 0);
    }

    /// Joins an empty classic group, and returns the member id.
    pub async fn join_classic(&self, group: &str, client_id: &str) -> String {
        self.join_classic_for(group, client_id, 600_000).await
    }

    /// Joins a classic group with a session timeout. It waits until the other members' sessions have ended.
    pub async fn join_classic_for(&self, group: &str, client_id: &str, session_timeout_ms: i32) -> String {
        let mut request = JoinGroupRequest {
            group_id: group.into(),
            session_timeout_ms,
            rebalance_timeout_ms: 600_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
            ..Default::default()
        };
        request.member_id = self.send(group, client_id, &request).await.member_id;
        assert_eq!(self.send(group, client_id, &request).await.error_code, 0);
        request.member_id
    }

    /// Lets the only member of a new classic group assign partition 0 of `topic` to itself.
    pub async fn assign_classic(&self, group: &str, member_id: &str, topic: &str) {
        // The version, one topic with one partition, and no user data.
        let name = [&(topic.len() as i16).to_be_bytes(), topic.as_bytes()].concat();
        let encoded = [&[0, 0, 0, 0, 0, 1][..], &name, &[0, 0, 0, 1, 0, 0, 0, 0], &[0xff; 4]].concat();
        let request = SyncGroupRequest {
            group_id: group.into(),
            generation_id: 1,
            member_id: member_id.into(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: member_id.into(),
                assignment: encoded.into(),
            }],
            ..Default::default()
        };
        assert_eq!(self.send(group, "any", &request).await.error_code, 0);
    }

    pub async fn leave_classic(&self, group: &str, member_id: &str, reason: &str) {
        let member =
            MemberIdentity { member_id: member_id.into(), reason: Some(reason.into()), ..Default::default() };
        let request =
            LeaveGroupRequest { group_id: group.into(), members: vec![member], ..Default::default() };
        assert_eq!(self.send(group, "any", &request).await.members[0].error_code, 0);
    }

    /// Waits for a report of the group that satisfies `is_expected`.
    pub async fn report(&self, group: &str, is_expected: impl Fn(&GroupReport) -> bool) -> GroupReport {
        eventually(&format!("the group {group} has the expected report"), async || {
            let reports = self.cluster.query_all(&GroupQuery { id: group.into() }).await.ok()?;
            reports.results.into_iter().find_map(|(_, report)| report).filter(&is_expected)
        })
        .await
    }

    /// Returns the findings about groups.
    pub async fn findings(&self) -> Vec<Finding> {
        let query = FindingsQuery {};
        let findings =
            eventually("the node responds", async || self.cluster.query_any(&query).await.ok()).await;
        findings.into_iter().filter(|finding| matches!(finding.subject, Subject::Group(_))).collect()
    }

    pub async fn find(&self, kind: &str, group: &str) -> Option<Finding> {
        self.findings()
            .await
            .into_iter()
            .find(|it| it.kind == kind && it.subject == Subject::Group(group.into()))
    }

    /// Waits for a finding.
    pub async fn finding(&self, kind: &str, group: &str) -> Finding {
        eventually(&format!("{group} has the finding {kind}"), async || self.find(kind, group).await).await
    }

    /// Waits until a finding is gone.
    pub async fn cleared(&self, kind: &str, group: &str) {
        eventually(&format!("{kind} is cleared"), async || {
            self.find(kind, group).await.is_none().then_some(())
        })
        .await;
    }
}
