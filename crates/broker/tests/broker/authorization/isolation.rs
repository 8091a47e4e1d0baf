//! One user must not be able to hurt another (docs/design/limits.md#tenants).

use std::time::Duration;

use ottla_broker::budget::ProcessMemory;
use ottla_broker::security::Principal;
use ottla_broker::testkit::metadata::ORDERS;
use ottla_broker::testkit::requests::{idempotent, produce_to, produced};
use ottla_broker::testkit::{BrokerHost, Options, Outcome, wire};
use ottla_metadata::authorizer::AclOperation::{Delete, Read, Write};
use ottla_metadata::authorizer::ResourceType;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;

use super::secrets::{OTHER_TOPIC, TOPIC, add, consumer_join, init_transaction};
use super::secured::{ADMIN, BROKER, Right, Secured, error_codes};

const HOSTILE: &str = "hostile";
const GOOD: &str = "good";
/// A time in which every shard evicts at least once.
const EVICTION: Duration = Duration::from_secs(11);

/// Starts three shards. Both users may use one topic, and all groups and transactional ids.
fn start(configs: &[(&'static str, &'static str)]) -> Secured {
    let mut cluster = Secured::start_with(3, configs).add_secrets();
    let rights = [
        Right(Read, ResourceType::Topic, TOPIC),
        Right(Delete, ResourceType::Topic, "own"),
        Right(Read, ResourceType::Group, "*"),
        Right(Write, ResourceType::TransactionalId, "*"),
    ];
    [HOSTILE, GOOD].into_iter().for_each(|user| cluster.grant(user, &rights));
    cluster
}

fn join(group: &str, metadata_size: usize) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 1_800_000,
        protocol_type: "other".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "p".into(),
            metadata: vec![0; metadata_size].into(),
        }],
        ..Default::default()
    }
}

/// Returns the errors of a request that adds state to a coordinator, under a new `name`.
type Growth = fn(&mut Secured, &str) -> Vec<i16>;

const GROWTHS: [Growth; 4] = [
    |cluster, name| error_codes(&cluster.call_in(3, &join(name, 2_000))),
    |cluster, name| error_codes(&cluster.call(&consumer_join(name))),
    |cluster, name| {
        let request = OffsetCommitRequest { group_id: name.into(), ..cluster.commit(&[TOPIC]) };
        error_codes(&cluster.call(&request))
    },
    |cluster, name| {
        let request = InitProducerIdRequest { transactional_id: Some(name.into()), ..init_transaction() };
        error_codes(&cluster.call(&request))
    },
];

const COORDINATOR_MEMORY: [(&str, &str); 1] = [("ottla.coordinator.memory.max.bytes", "400000")];

/// Adds state as the hostile user until that is refused.
fn fill(cluster: &mut Secured, growth: Growth, prefix: &str) {
    cluster.connect(BROKER, HOSTILE);
    let errors =
        (0..1_000).map(|index| growth(cluster, &format!("{prefix}{index}"))).find(|it| !it.is_empty());
    assert_eq!(errors.map(|errors| errors[0]), Some(ErrorCode::COORDINATOR_NOT_AVAILABLE.0));
    assert!(cluster.broker().options.budgets.coordinator_state.used() > 390_000);
}

#[test]
fn user_that_fills_the_coordinators_leaves_room_for_others_also_after_a_reload() {
    for filling in GROWTHS {
        let mut cluster = start(&COORDINATOR_MEMORY);
        for round in 0..2 {
            fill(&mut cluster, filling, &format!("hostile-{round}-"));
            let unowned = cluster.broker().options.budgets.coordinator_state.own();
            assert!(round > 0 || unowned == 0, "{unowned} bytes have no owner");
            cluster.connect(BROKER, GOOD);
            let growths = GROWTHS.iter().enumerate().skip(2 * round).take(2);
            growths.for_each(|(index, growth)| {
                assert_eq!(growth(&mut cluster, &format!("good-{index}")), [0; 0])
            });
            cluster.broker().restart();
            cluster.advance(Duration::from_secs(1));
        }
    }
}

#[test]
fn disconnected_members_of_the_largest_user_are_evicted_only_for_others() {
    let mut cluster = start(&COORDINATOR_MEMORY);
    fill(&mut cluster, GROWTHS[0], "hostile");
    let budget = cluster.broker().options.budgets.coordinator_state.clone();
    let held = budget.largest().unwrap().own();
    cluster.advance(2 * EVICTION);
    assert_eq!(budget.largest().unwrap().own(), held);
    cluster.connect(BROKER, GOOD);
    for round in 0..8 {
        assert_eq!(cluster.call_in(3, &join(&format!("good-{round}"), 20_000)).error_code, 0);
        cluster.advance(EVICTION);
    }
    assert!(budget.used() <= 400_000 && budget.largest().unwrap().own() < held - 150_000, "{budget:?}");
}

#[test]
fn denied_partition_is_in_no_fetch_session() {
    let mut cluster = start(&[]);
    let budget = cluster.broker().options.budgets.session_bytes.clone();
    let open = |cluster: &Secured, topics| FetchRequest { session_epoch: 0, ..cluster.fetch(topics) };
    let response = cluster.call_as(HOSTILE, &open(&cluster, &[TOPIC, OTHER_TOPIC]));
    assert_eq!((response.session_id, error_codes(&response).len(), budget.used()), (0, 3, 0));

    let session_id = cluster.call(&open(&cluster, &[TOPIC])).session_id;
    assert!(budget.used() > 0);
    let response =
        cluster.call(&FetchRequest { session_id, session_epoch: 1, ..cluster.fetch(&[OTHER_TOPIC]) });
    assert_eq!((response.session_id, error_codes(&response).len(), budget.used()), (0, 3, 0));
}

type OpenSession = fn(&mut Secured, &str, usize) -> bool;

#[test]
fn largest_user_of_the_sessions_yields_them_on_every_shard() {
    let keys = ["max.incremental.fetch.session.cache.slots", "group.share.max.share.sessions"];
    let mut cluster = start(&[(keys[0], "20"), (keys[1], "200")]);
    let budgets = cluster.broker().options.budgets.clone();
    let fetch = |cluster: &mut Secured, user: &str, _: usize| {
        cluster.call_as(user, &FetchRequest { session_epoch: 0, ..cluster.fetch(&[TOPIC]) }).session_id != 0
    };
    let share_fetch = |cluster: &mut Secured, user: &str, index: usize| {
        let request =
            ShareFetchRequest { member_id: Some(format!("{user}{index}")), ..cluster.share_fetch() };
        cluster.call_as(user, &request).error_code == 0
    };
    let kinds: [(OpenSession, usize); 2] = [(fetch, 20), (share_fetch, 200)];
    for (open, limit) in kinds {
        assert_eq!((0..limit + 5).filter(|index| open(&mut cluster, HOSTILE, *index)).count(), limit);
        for index in 0..limit / 10 {
            assert!(open(&mut cluster, GOOD, index));
        }
        cluster.advance(EVICTION);
    }
    let usage =
        [budgets.fetch_sessions, budgets.share_sessions].map(|it| (it.used(), it.largest().unwrap().own()));
    assert_eq!(usage, [(20, 18), (200, 180)]);
}

fn delete_topics(count: usize) -> DeleteTopicsRequest {
    let topic_names = (0..count).map(|index| index.to_string()).collect();
    DeleteTopicsRequest { topic_names, timeout_ms: 1_000, ..Default::default() }
}

#[test]
fn large_requests_of_a_restricted_user_are_paced_and_those_without_any_right_refused() {
    let mut cluster = start(&[]);
    let mut request = MetadataRequest::default();
    let topics = request.topics.insert(Vec::new());
    (0..20_000).for_each(|index| add(topics).name = Some(format!("t{index}")));
    let mut send = |user| {
        cluster.connect(BROKER, user);
        cluster.broker().send(9, &MetadataRequest { allow_auto_topic_creation: false, ..request.clone() })
    };
    assert!(matches!(send("guest"), Outcome::Closed));
    assert!([HOSTILE, GOOD, ADMIN, ADMIN].into_iter().all(|user| send(user).is_response()));
    let paced = send(HOSTILE).pending();
    cluster.advance(Duration::from_secs(2));
    assert!(cluster.take_frame(paced).is_some());
    assert!(matches!(cluster.broker().send(1, &delete_topics(100_001)), Outcome::Closed));
}

fn host_as(host: &mut BrokerHost, user: &str) {
    host.connect_as(BROKER, Principal::User(user.into()));
}

#[test]
fn oversized_request_is_not_forwarded_and_each_user_has_few_at_the_controller() {
    let mut host = BrokerHost::start(Options { shard_count: 3, ..Options::default() });
    host.run_until_idle();
    host_as(&mut host, HOSTILE);
    let response = host.send(1, &delete_topics(100_001)).response();
    assert_eq!(response.responses[0].error_code, ErrorCode::POLICY_VIOLATION.0);
    for user in [HOSTILE; 20].into_iter().chain([GOOD]) {
        host_as(&mut host, user);
        let connection = host.send(1, &delete_topics(1)).pending().connection;
        host.disconnect(connection);
    }
    let requests = host.take_node_requests();
    let count = |user| requests.iter().filter(|it| it.context.principal.name() == user).count();
    assert_eq!([HOSTILE, GOOD].map(count), [16, 1]);
}

#[test]
fn new_producers_of_the_largest_user_are_refused_and_no_producer_is_forgotten() {
    let budgets = ottla_broker::budget::BrokerBudgets::new(ProcessMemory(8 * 320 * 100));
    let mut host = BrokerHost::start(Options { budgets, shard_count: 3, ..Options::default() });
    host.run_until_idle();
    let mut produce = |user, id, sequence| {
        host_as(&mut host, user);
        let request = produce_to(ORDERS, 0, 1, idempotent(host.now, id, 0, sequence, &["v"]));
        let response = match host.send(9, &request) {
            Outcome::Pending(id) => host.take_response::<ProduceRequest>(id, 9).unwrap(),
            outcome => outcome.response(),
        };
        host.advance(Duration::from_secs(1));
        produced(&response)
    };
    assert_eq!(produce(GOOD, 0, 0), (0, 0));
    let refusal = (1..200).map(|id| (id, produce(HOSTILE, id, 0).0)).find(|(_, error)| *error != 0);
    assert_eq!(refusal, Some((100, ErrorCode::THROTTLING_QUOTA_EXCEEDED.0)));
    assert_eq!(
        [produce(GOOD, 0, 0), produce(GOOD, 500, 0), produce(HOSTILE, 1, 1)],
        [(0, 0), (0, 100), (0, 101)]
    );
}

#[test]
fn writer_cannot_produce_to_a_coordinator_topic_even_with_its_exact_name() {
    let mut cluster = start(&[]);
    for topic in ottla_metadata::topic_name::INTERNAL_TOPICS {
        cluster.grant(HOSTILE, &[Right(Write, ResourceType::Topic, topic)]);
        cluster.connect(BROKER, HOSTILE);
        let frame = cluster.exchange(&wire::encode("__admin_client", 9, &cluster.produce(&[topic]))).unwrap();
        let errors = error_codes(&wire::decode::<ProduceRequest>(&frame, 9));
        assert_eq!(errors, [ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0; 3], "{topic}");
    }
}
