//! The resources that the tests protect, and the requests that use them.

use std::time::Duration;

use ottla_broker::testkit::requests::batch;
use ottla_protocol::message::Request;
use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use ottla_protocol::types::Uuid;

use super::secured::{ADMIN, BROKER, ID, Secured, error_codes};

/// A topic with records, which every group and the transaction use.
pub const TOPIC: &str = "secret-topic";
/// A second topic with records.
pub const OTHER_TOPIC: &str = "other-topic";
/// A group without members that has offsets in both topics.
pub const GROUP: &str = "secret-group";
pub const CONSUMERS: &str = "secret-consumers";
pub const SHARE: &str = "secret-share";
pub const STREAMS: &str = "secret-streams";
/// The transactional id of an open transaction.
pub const TXN: &str = "secret-txn";
/// The owner of a delegation token.
pub const TOKEN_OWNER: &str = "User:secret-owner";
/// The partitions of each topic: one for each of three shards.
pub const PARTITIONS: [i32; 3] = [0, 1, 2];

/// Appends a default item to a list of a request, and returns it.
pub fn add<T: Default>(items: &mut Vec<T>) -> &mut T {
    items.push(T::default());
    items.last_mut().unwrap()
}

/// Appends a topic with all partitions to a list of a request. The arguments after the list are the topic's
/// fields with their values, its list of partitions, and the index field of a partition.
macro_rules! add_topic {
    ($topics:expr, { $($field:ident: $value:expr),* }, $partitions:ident . $index:ident) => {{
        let topic = $crate::authorization::secrets::add(&mut $topics);
        $(topic.$field = $value.into();)*
        for index in $crate::authorization::secrets::PARTITIONS {
            $crate::authorization::secrets::add(&mut topic.$partitions).$index = index;
        }
        topic
    }};
    ($topics:expr, { $($field:ident: $value:expr),* }, $partitions:ident) => {{
        let topic = $crate::authorization::secrets::add(&mut $topics);
        $(topic.$field = $value.into();)*
        topic.$partitions = $crate::authorization::secrets::PARTITIONS.to_vec();
    }};
}
pub(crate) use add_topic;

impl Secured {
    /// Starts a cluster that has all resources of this module.
    pub fn with_secrets(shard_count: u16) -> Self {
        Self::start(shard_count).add_secrets()
    }

    /// Creates all resources of this module.
    pub fn add_secrets(self) -> Self {
        let mut cluster = self;
        cluster.connect(BROKER, ADMIN);
        cluster.succeed(&create_topics(&[TOPIC, OTHER_TOPIC]));
        for key_type in 0..3 {
            let coordinator_keys = vec![format!("group:{}:0", cluster.id(TOPIC))];
            cluster.succeed(&FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() });
        }
        cluster.succeed(&cluster.produce(&[TOPIC, OTHER_TOPIC]));
        cluster.succeed(&cluster.commit(&[TOPIC, OTHER_TOPIC]));
        cluster.succeed(&consumer_join(CONSUMERS));
        cluster.succeed(&streams_join(STREAMS));
        let member_epoch = cluster.succeed(&share_join()).member_epoch;
        let assigned = cluster.succeed(&ShareGroupHeartbeatRequest { member_epoch, ..share_join() });
        assert!(!assigned.assignment.unwrap().topic_partitions.is_empty());
        let (owner_type, owner) = TOKEN_OWNER.split_once(':').unwrap();
        cluster.succeed(&CreateDelegationTokenRequest {
            owner_principal_type: Some(owner_type.into()),
            owner_principal_name: Some(owner.into()),
            ..Default::default()
        });
        let producer = cluster.succeed(&init_transaction());
        let mut request = AddPartitionsToTxnRequest::default();
        let transaction = add(&mut request.transactions);
        transaction.transactional_id = TXN.into();
        transaction.producer_id = producer.producer_id;
        transaction.producer_epoch = producer.producer_epoch;
        add_topic!(transaction.topics, { name: TOPIC }, partitions);
        cluster.succeed(&request);
        cluster
    }

    /// Repeats a request until its response has no error, for example while a coordinator loads.
    pub fn succeed<R: Request<Response: std::fmt::Debug>>(&mut self, request: &R) -> R::Response {
        for _ in 0..20 {
            let response = self.call(request);
            if error_codes(&response).is_empty() {
                return response;
            }
            self.advance(Duration::from_millis(100));
        }
        panic!("{:?}", self.call(request));
    }

    pub fn id(&self, topic: &str) -> Uuid {
        self.image().topics.by_name(topic).unwrap().id.0
    }

    /// Returns a value that changes with any write to a log, and with the state of any group or transaction.
    pub fn state(&mut self) -> String {
        let groups = [GROUP, CONSUMERS, SHARE, STREAMS].map(str::to_owned).to_vec();
        let described = self.call_as(ADMIN, &DescribeGroupsRequest { groups, ..Default::default() });
        let listed =
            (self.call(&ListGroupsRequest::default()), self.call(&ListTransactionsRequest::default()));
        let sizes = (self.cluster.disk(ID).space_used(), self.cluster.disks[&ID].space_used());
        format!("{sizes:?} {:?} {described:?} {listed:?}", self.image().provenance)
    }

    pub fn produce(&self, topics: &[&str]) -> ProduceRequest {
        let mut request = ProduceRequest { acks: -1, timeout_ms: 1000, ..Default::default() };
        for name in topics {
            let id = self.id(name);
            let topic = add_topic!(request.topic_data, { name: *name, topic_id: id }, partition_data.index);
            for partition in &mut topic.partition_data {
                partition.records = Some(batch(self.now(), &["secret-value"]));
            }
        }
        request
    }

    /// Returns a Fetch from offset 0, outside of any session.
    pub fn fetch(&self, topics: &[&str]) -> FetchRequest {
        let mut request = FetchRequest { min_bytes: 1, session_epoch: -1, ..Default::default() };
        for name in topics {
            let topic =
                add_topic!(request.topics, { topic: *name, topic_id: self.id(name) }, partitions.partition);
            topic.partitions.iter_mut().for_each(|partition| partition.partition_max_bytes = 1 << 20);
        }
        request
    }

    pub fn commit(&self, topics: &[&str]) -> OffsetCommitRequest {
        let mut request = OffsetCommitRequest { group_id: GROUP.into(), ..Default::default() };
        for name in topics {
            add_topic!(request.topics, { name: *name, topic_id: self.id(name) }, partitions.partition_index);
        }
        request
    }

    /// Returns a ShareFetch that opens a session.
    pub fn share_fetch(&self) -> ShareFetchRequest {
        let mut request = ShareFetchRequest {
            group_id: Some(SHARE.into()),
            member_id: Some("member".into()),
            min_bytes: 1,
            max_records: 100,
            batch_size: 100,
            ..Default::default()
        };
        add_topic!(request.topics, { topic_id: self.id(TOPIC) }, partitions.partition_index);
        request
    }
}

pub fn create_topics(names: &[&str]) -> CreateTopicsRequest {
    let mut request = CreateTopicsRequest::default();
    for name in names {
        let topic = add(&mut request.topics);
        topic.name = (*name).into();
        topic.num_partitions = 3;
        topic.replication_factor = 1;
    }
    request
}

pub fn consumer_join(group: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

pub fn share_join() -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: SHARE.into(),
        member_id: "member".into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..Default::default()
    }
}

pub fn streams_join(group: &str) -> StreamsGroupHeartbeatRequest {
    let mut request = StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".into()),
        ..Default::default()
    };
    let subtopology = add(&mut request.topology.get_or_insert_default().subtopologies);
    subtopology.subtopology_id = "0".into();
    subtopology.source_topics = vec![TOPIC.into()];
    request
}

pub fn init_transaction() -> InitProducerIdRequest {
    InitProducerIdRequest {
        transactional_id: Some(TXN.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    }
}
