//! The requests of every API, with the rights that they need. Source: Kafka `KafkaApis`, `ControllerApis`.

use ottla_broker::testkit::requests::transactional;
use ottla_metadata::authorizer::AclOperation::{
    self, Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
    DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
};
use ottla_metadata::authorizer::ResourceType::{Group, Topic, TransactionalId, User};
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::request::RequestKind;

use super::secrets::{
    CONSUMERS, GROUP, SHARE, STREAMS, TOKEN_OWNER, TOPIC, TXN, add, add_topic, consumer_join, create_topics,
    init_transaction, share_join, streams_join,
};
use super::secured::{Right, Secured};

/// A request, and the rights that it needs in the order in which they are checked.
pub struct Case {
    pub request: RequestKind,
    pub needs: Vec<Need>,
}

/// A right, and the effect of its absence.
#[derive(Clone, Copy, Debug)]
pub struct Need {
    pub right: Right,
    /// `None` if the response has no error, and omits the resource instead.
    pub error: Option<ErrorCode>,
}

impl Need {
    fn new(right: Right) -> Self {
        Self { right, error: Some(right.1.denied_error()) }
    }

    fn or(self, error: ErrorCode) -> Self {
        Self { error: Some(error), ..self }
    }

    fn or_hidden(self) -> Self {
        Self { error: None, ..self }
    }
}

fn cluster(operation: AclOperation) -> Need {
    Need::new(Right::cluster(operation))
}

fn topic(operation: AclOperation) -> Need {
    Need::new(Right(operation, Topic, TOPIC))
}

fn group(operation: AclOperation, id: &'static str) -> Need {
    Need::new(Right(operation, Group, id))
}

fn txn(operation: AclOperation) -> Need {
    Need::new(Right(operation, TransactionalId, TXN))
}

/// Expands to a `match` without a catch-all arm, so this test does not compile until a new API has a case. A
/// case has an optional condition, its needs, and the statements that fill in the default request `$r`.
macro_rules! cases {
    ($api:expr, $r:ident, $($name:ident: $($(if $when:expr =>)? [$($need:expr),*] $fill:block)+;)*) => {
        match $api {$(
            ApiKey::$name => [$(
                ([$($when)?].iter().all(|is_met: &bool| *is_met)).then(|| {
                    let mut request = RequestKind::$name(Default::default());
                    #[allow(unused_variables, reason = "the default request suffices for some cases")]
                    if let RequestKind::$name($r) = &mut request $fill
                    Case { request, needs: vec![$($need),*] }
                })
            ),+].into_iter().flatten().collect(),
        )*}
    };
}

/// `ConfigResource.Type` of topics, brokers, broker loggers, client metrics and groups.
const TOPIC_CONFIG: i8 = 2;
const BROKER_CONFIG: i8 = 4;
const LOGGER_CONFIG: i8 = 8;
const METRICS_CONFIG: i8 = 16;
const GROUP_CONFIG: i8 = 32;

/// Names a resource in DescribeConfigs, AlterConfigs or IncrementalAlterConfigs.
macro_rules! resource {
    ($request:ident, $type:expr, $name:expr) => {{
        let resource = add(&mut $request.resources);
        resource.resource_type = $type;
        resource.resource_name = $name.into();
        resource
    }};
}

/// Returns the cases of an API in one version, on one kind of listener.
#[rustfmt::skip]
#[allow(clippy::too_many_lines, clippy::cognitive_complexity, reason = "a table")]
pub fn cases(on: &Secured, api: ApiKey, version: i16, listener: Listener) -> Vec<Case> {
    let id = on.id(TOPIC);
    let is_broker = listener == Listener::Broker;
    let create = || create_topics(&["new"]);
    macro_rules! share_state {
        ($r:ident) => {{
            $r.group_id = SHARE.into();
            add_topic!($r.topics, { topic_id: id }, partitions.partition);
        }};
    }
    cases! { api, r,
        Produce:
            [topic(Write)] { *r = on.produce(&[TOPIC]) }
            [txn(Write), topic(Write)] {
                *r = on.produce(&[TOPIC]);
                r.transactional_id = Some(TXN.into());
                let records = transactional(on.now(), (7, 0), 0, &["a"]);
                r.topic_data[0].partition_data[0].records = Some(records);
            };
        Fetch:
            if is_broker => [topic(Read)] { *r = on.fetch(&[TOPIC]) }
            if is_broker => [cluster(ClusterAction).or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)] {
                *r = on.fetch(&[TOPIC]);
                r.replica_id = 2;
                r.replica_state.replica_id = 2;
            }
            if !is_broker => [cluster(ClusterAction)] { *r = on.fetch(&[TOPIC]) };
        ListOffsets:
            [topic(Describe)] {
                r.replica_id = -1;
                add_topic!(r.topics, { name: TOPIC }, partitions.partition_index);
            }
            [cluster(ClusterAction).or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)] {
                r.replica_id = 2;
                add_topic!(r.topics, { name: TOPIC }, partitions.partition_index);
            }
            [cluster(ClusterAction).or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)] {
                r.replica_id = -2;
                add_topic!(r.topics, { name: TOPIC }, partitions.partition_index);
            };
        Metadata:
            [topic(Describe)] { add(r.topics.get_or_insert_default()).name = Some(TOPIC.into()) }
            if version >= 12 => [topic(Describe)] {
                let topic = add(r.topics.get_or_insert_default());
                topic.name = None;
                topic.topic_id = id;
            }
            [topic(Describe).or_hidden()] { r.topics = (version == 0).then(Vec::new) }
            [Need::new(Right(Describe, Topic, "new")), Need::new(Right(Create, Topic, "new"))] {
                add(r.topics.get_or_insert_default()).name = Some("new".into());
            };
        OffsetCommit: [group(Read, GROUP), topic(Read)] { *r = on.commit(&[TOPIC]) };
        OffsetFetch:
            [group(Describe, GROUP), topic(Describe)] {
                r.group_id = GROUP.into();
                add_topic!(*r.topics.get_or_insert_default(), { name: TOPIC }, partition_indexes);
                let group = add(&mut r.groups);
                group.group_id = GROUP.into();
                let topics = group.topics.get_or_insert_default();
                add_topic!(*topics, { name: TOPIC, topic_id: id }, partition_indexes);
            }
            if version >= 2 => [group(Describe, GROUP), topic(Describe).or_hidden()] {
                r.group_id = GROUP.into();
                r.topics = None;
                let group = add(&mut r.groups);
                group.group_id = GROUP.into();
                group.topics = None;
            };
        FindCoordinator:
            [group(Describe, GROUP)] { r.key = GROUP.into();
            r.coordinator_keys = vec![GROUP.into()]; }
            if version >= 1 => [txn(Describe)] {
                r.key_type = 1;
                r.key = TXN.into();
                r.coordinator_keys = vec![TXN.into()];
            }
            if version >= 6 => [cluster(ClusterAction)] {
                r.key_type = 2;
                r.coordinator_keys = vec![format!("group:{id}:0")];
            };
        JoinGroup: [group(Read, GROUP)] {
            r.group_id = GROUP.into();
            r.protocol_type = "test".into();
            r.session_timeout_ms = 30_000;
            add(&mut r.protocols).name = "test".into();
        };
        Heartbeat: [group(Read, GROUP)] { r.group_id = GROUP.into() };
        LeaveGroup: [group(Read, CONSUMERS)] {
            r.group_id = CONSUMERS.into();
            r.member_id = "member".into();
            add(&mut r.members).member_id = "member".into();
        };
        SyncGroup: [group(Read, GROUP)] {
            r.group_id = GROUP.into();
            r.protocol_type = Some("test".into());
            r.protocol_name = Some("test".into());
        };
        DescribeGroups: [group(Describe, GROUP)] { r.groups = vec![GROUP.into()] };
        ListGroups:
            [group(Describe, GROUP).or_hidden()] {}
            [cluster(Describe).or_hidden()] {};
        SaslHandshake: [] {};
        ApiVersions: [] {};
        CreateTopics:
            [Need::new(Right(Create, Topic, "new"))] { *r = create() }
            [cluster(Create).or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)] { *r = create() };
        DeleteTopics:
            [topic(Delete)] {
                r.topic_names = vec![TOPIC.into()];
                r.timeout_ms = 1000;
                add(&mut r.topics).name = Some(TOPIC.into());
            }
            if version >= 6 => [topic(Delete)] { add(&mut r.topics).topic_id = id;
            r.timeout_ms = 1000; };
        DeleteRecords: [topic(Delete)] {
            let topic = add_topic!(r.topics, { name: TOPIC }, partitions.partition_index);
            topic.partitions[0].offset = 1;
        };
        InitProducerId:
            [cluster(IdempotentWrite)] { r.transactional_id = None }
            [topic(Write).or(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)] { r.transactional_id = None }
            [txn(Write)] { *r = init_transaction() }
            if version >= 6 => [txn(Write), txn(TwoPhaseCommit)] {
                *r = init_transaction();
                r.enable_2pc = true;
            };
        OffsetForLeaderEpoch:
            [topic(Describe)] { add_topic!(r.topics, { topic: TOPIC }, partitions.partition); }
            [cluster(ClusterAction).or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)] {
                add_topic!(r.topics, { topic: TOPIC }, partitions.partition);
            };
        AddPartitionsToTxn:
            if version < 4 => [txn(Write), topic(Write)] {
                r.v3_and_below_transactional_id = TXN.into();
                add_topic!(r.v3_and_below_topics, { name: TOPIC }, partitions);
            }
            if version >= 4 => [cluster(ClusterAction)] {
                let transaction = add(&mut r.transactions);
                transaction.transactional_id = TXN.into();
                add_topic!(transaction.topics, { name: TOPIC }, partitions);
            };
        AddOffsetsToTxn: [txn(Write), group(Read, GROUP)] {
            r.transactional_id = TXN.into();
            r.group_id = GROUP.into();
        };
        EndTxn: [txn(Write)] { r.transactional_id = TXN.into() };
        WriteTxnMarkers:
            [cluster(ClusterAction)] {
                add_topic!(add(&mut r.markers).topics, { name: TOPIC }, partition_indexes);
            }
            [cluster(Alter)] { add_topic!(add(&mut r.markers).topics, { name: TOPIC }, partition_indexes); };
        TxnOffsetCommit: [txn(Write), group(Read, GROUP), topic(Read)] {
            r.transactional_id = TXN.into();
            r.group_id = GROUP.into();
            add_topic!(r.topics, { name: TOPIC, topic_id: id }, partitions.partition_index);
        };
        DescribeAcls: [cluster(Describe)] {
            r.resource_type_filter = 1;
            r.pattern_type_filter = 1;
            r.operation = 1;
            r.permission_type = 1;
            r.resource_name_filter = None;
            r.principal_filter = None;
            r.host_filter = None;
        };
        CreateAcls: [cluster(Alter)] {
            let acl = add(&mut r.creations);
            acl.resource_type = 2;
            acl.resource_pattern_type = 3;
            acl.operation = 2;
            acl.permission_type = 3;
            acl.resource_name = "*".into();
            acl.principal = "User:*".into();
            acl.host = "*".into();
        };
        DeleteAcls: [cluster(Alter)] {
            let all = add(&mut r.filters);
            all.resource_type_filter = 1;
            all.pattern_type_filter = 1;
            all.operation = 1;
            all.permission_type = 1;
            all.resource_name_filter = None;
            all.principal_filter = None;
            all.host_filter = None;
        };
        DescribeConfigs:
            [topic(DescribeConfigs)] { resource!(r, TOPIC_CONFIG, TOPIC); }
            [group(DescribeConfigs, GROUP)] { resource!(r, GROUP_CONFIG, GROUP); }
            [cluster(DescribeConfigs)] { resource!(r, BROKER_CONFIG, "1"); }
            [cluster(DescribeConfigs)] { resource!(r, LOGGER_CONFIG, "1"); }
            [cluster(DescribeConfigs)] { resource!(r, METRICS_CONFIG, "metrics"); };
        AlterConfigs:
            [topic(AlterConfigs)] {
                let config = add(&mut resource!(r, TOPIC_CONFIG, TOPIC).configs);
                config.name = "retention.ms".into();
                config.value = Some("100000000".into());
            }
            [group(AlterConfigs, GROUP)] { resource!(r, GROUP_CONFIG, GROUP); }
            [cluster(AlterConfigs)] { resource!(r, BROKER_CONFIG, "1"); }
            [cluster(AlterConfigs)] { resource!(r, METRICS_CONFIG, "metrics"); };
        AlterReplicaLogDirs: [cluster(Alter)] {
            add_topic!(add(&mut r.dirs).topics, { name: TOPIC }, partitions);
        };
        DescribeLogDirs:
            if version >= 3 => [cluster(Describe)] { r.topics = None }
            if version < 3 => [cluster(Describe).or_hidden()] { r.topics = None };
        SaslAuthenticate: [] {};
        CreatePartitions: [topic(Alter)] {
            let topic = add(&mut r.topics);
            topic.name = TOPIC.into();
            topic.count = 4;
            topic.assignments = None;
            r.timeout_ms = 1000;
        };
        CreateDelegationToken:
            if version < 3 => [] {}
            if version >= 3 => [Need::new(Right(CreateTokens, User, "User:owner"))] {
                r.owner_principal_type = Some("User".into());
                r.owner_principal_name = Some("owner".into());
            };
        RenewDelegationToken: [] {};
        ExpireDelegationToken: [] {};
        DescribeDelegationToken: [Need::new(Right(DescribeTokens, User, TOKEN_OWNER)).or_hidden()] {
            r.owners = None;
        };
        DeleteGroups: [group(Delete, GROUP)] { r.groups_names = vec![GROUP.into()] };
        ElectLeaders: [cluster(Alter)] {
            add_topic!(*r.topic_partitions.get_or_insert_default(), { topic: TOPIC }, partitions);
        };
        IncrementalAlterConfigs:
            [topic(AlterConfigs)] {
                let config = add(&mut resource!(r, TOPIC_CONFIG, TOPIC).configs);
                config.name = "retention.ms".into();
                config.value = Some("100000000".into());
            }
            [group(AlterConfigs, GROUP)] { resource!(r, GROUP_CONFIG, GROUP); }
            [cluster(AlterConfigs)] { resource!(r, BROKER_CONFIG, "1"); }
            if is_broker => [cluster(AlterConfigs)] { resource!(r, LOGGER_CONFIG, "1"); }
            if !is_broker => [cluster(ClusterAction)] { resource!(r, LOGGER_CONFIG, "1"); }
            [cluster(AlterConfigs)] { resource!(r, METRICS_CONFIG, "metrics"); };
        AlterPartitionReassignments: [cluster(Alter)] {
            add_topic!(r.topics, { name: TOPIC }, partitions.partition_index);
        };
        ListPartitionReassignments: [cluster(Describe)] {};
        OffsetDelete: [group(Delete, GROUP), topic(Read)] {
            r.group_id = GROUP.into();
            add_topic!(r.topics, { name: TOPIC }, partitions.partition_index);
        };
        DescribeClientQuotas: [cluster(DescribeConfigs)] {};
        AlterClientQuotas: [cluster(AlterConfigs)] {
            let entry = add(&mut r.entries);
            let entity = add(&mut entry.entity);
            let op = add(&mut entry.ops);
            entity.entity_type = "user".into();
            entity.entity_name = Some("other".into());
            op.key = "producer_byte_rate".into();
            op.value = 1.0;
        };
        DescribeUserScramCredentials: [cluster(Describe)] {};
        AlterUserScramCredentials: [cluster(Alter)] {
            let user = add(&mut r.upsertions);
            user.name = "other".into();
            user.mechanism = 1;
            user.iterations = 4096;
            user.salt = vec![1; 16].into();
            user.salted_password = vec![1; 32].into();
        };
        Vote: [cluster(ClusterAction)] {};
        BeginQuorumEpoch: [cluster(ClusterAction)] {};
        EndQuorumEpoch: [cluster(ClusterAction)] {};
        DescribeQuorum: [cluster(Describe)] {};
        AlterPartition: [cluster(ClusterAction)] {};
        UpdateFeatures: [cluster(Alter)] {
            let update = add(&mut r.feature_updates);
            update.feature = "share.version".into();
            update.allow_downgrade = true;
            update.upgrade_type = 2;
        };
        Envelope: [cluster(ClusterAction)] {};
        FetchSnapshot: [cluster(ClusterAction)] {};
        DescribeCluster:
            if is_broker => [] {}
            if !is_broker => [cluster(Alter)] { r.endpoint_type = 2 };
        DescribeProducers: [topic(Read)] { add_topic!(r.topics, { name: TOPIC }, partition_indexes); };
        BrokerRegistration: [cluster(ClusterAction)] { r.broker_id = 2 };
        BrokerHeartbeat: [cluster(ClusterAction)] { r.broker_id = 2 };
        UnregisterBroker: [cluster(Alter)] { r.broker_id = 2 };
        DescribeTransactions: [txn(Describe), topic(Describe).or_hidden()] {
            r.transactional_ids = vec![TXN.into()];
        };
        ListTransactions: [txn(Describe).or_hidden()] {};
        AllocateProducerIds: [cluster(ClusterAction)] {};
        ConsumerGroupHeartbeat: [group(Read, "new"), topic(Describe)] { *r = consumer_join("new") };
        ConsumerGroupDescribe: [group(Describe, CONSUMERS), topic(Describe)] {
            r.group_ids = vec![CONSUMERS.into()];
        };
        ControllerRegistration: [cluster(ClusterAction)] { r.controller_id = 2 };
        GetTelemetrySubscriptions: [] {};
        PushTelemetry: [] {};
        OttlaQuery: [] {};
        OttlaImpersonate: [cluster(ClusterAction)] {};
        AssignReplicasToDirs: [cluster(ClusterAction)] {};
        ListConfigResources: [cluster(DescribeConfigs)] {};
        DescribeTopicPartitions:
            [topic(Describe)] { add(&mut r.topics).name = TOPIC.into() }
            [topic(Describe).or_hidden()] {};
        ShareGroupHeartbeat: [group(Read, SHARE), topic(Describe)] {
            *r = share_join();
            r.member_id = "new".into();
        };
        ShareGroupDescribe: [group(Describe, SHARE), topic(Describe)] { r.group_ids = vec![SHARE.into()] };
        ShareFetch: [group(Read, SHARE), topic(Read)] { *r = on.share_fetch() };
        ShareAcknowledge: [group(Read, SHARE)] {
            // A topic is checked only in a session: `scenarios` has that case.
            r.group_id = Some(SHARE.into());
            r.member_id = Some("member".into());
            r.share_session_epoch = 1;
        };
        AddRaftVoter: [cluster(Alter)] {};
        RemoveRaftVoter: [cluster(Alter)] {};
        UpdateRaftVoter: [cluster(ClusterAction)] {};
        InitializeShareGroupState: [cluster(ClusterAction)] { share_state!(r) };
        ReadShareGroupState: [cluster(ClusterAction)] { share_state!(r) };
        WriteShareGroupState: [cluster(ClusterAction)] { share_state!(r) };
        DeleteShareGroupState: [cluster(ClusterAction)] { share_state!(r) };
        ReadShareGroupStateSummary: [cluster(ClusterAction)] { share_state!(r) };
        StreamsGroupHeartbeat: [group(Read, "new"), topic(Describe)] { *r = streams_join("new") };
        StreamsGroupDescribe: [group(Describe, STREAMS), topic(Describe)] {
            r.group_ids = vec![STREAMS.into()];
        };
        DescribeShareGroupOffsets:
            [group(Describe, SHARE), topic(Describe)] {
                let group = add(&mut r.groups);
                group.group_id = SHARE.into();
                add_topic!(*group.topics.get_or_insert_default(), { topic_name: TOPIC }, partitions);
            }
            [group(Describe, SHARE), topic(Describe).or_hidden()] {
                let group = add(&mut r.groups);
                group.group_id = SHARE.into();
                group.topics = None;
            };
        AlterShareGroupOffsets: [group(Read, "new"), topic(Read)] {
            r.group_id = "new".into();
            add_topic!(r.topics, { topic_name: TOPIC }, partitions.partition_index);
        };
        DeleteShareGroupOffsets: [group(Delete, SHARE), topic(Read)] {
            r.group_id = SHARE.into();
            add(&mut r.topics).topic_name = TOPIC.into();
        };
        StreamsGroupTopologyDescriptionUpdate: [group(Read, STREAMS)] { r.group_id = STREAMS.into() };
        UnregisterController: [cluster(Alter)] {};
    }
}
