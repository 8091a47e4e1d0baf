//! Tests of the control plane's authorization, for direct and forwarded requests.

mod delegation_tokens;

use std::collections::BTreeSet;

use ottla_metadata::authorizer::AclOperation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
};
use ottla_metadata::authorizer::{AclOperation, CLUSTER_NAME, ResourceType};
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::frame;
use ottla_protocol::messages::alter_configs_request::{self, AlterConfigsRequest};
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::*;
use ottla_protocol::types::Uuid;

use super::*;
use crate::node::forward::envelope;
use crate::request::route::is_served_by_node;
use crate::security::Principal;

/// The harness, and the nodes of a cluster, send their own requests as `User:ANONYMOUS`.
pub(super) const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                                     super.users=User:admin ; User:ANONYMOUS\n";
const CLIENT_ADDRESS: [u8; 4] = [10, 0, 0, 7];

/// The way by which a request reaches the active controller.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Via {
    Broker,
    Controller,
    Envelope,
}

const EVERY_WAY: [Via; 3] = [Via::Broker, Via::Controller, Via::Envelope];

fn start(extra: &str) -> Harness {
    Harness::start(&SimulatedDisk::new(0), &setup(&format!("{AUTHORIZER}{extra}")), 1)
}

pub(super) fn user(name: &str) -> Principal {
    Principal::User(name.into())
}

/// Returns a request in its newest version.
pub(super) fn request_of<R: Request>(principal: &Principal, listener: &str, body: &R) -> NodeRequest {
    let api_version = R::API_KEY.max_stable_version();
    NodeRequest {
        shard: ShardId(0),
        request: RequestId { connection: ConnectionId(1), sequence: 0 },
        context: RequestContext {
            api_key: R::API_KEY,
            api_version,
            correlation_id: testkit::wire::CORRELATION_ID,
            client_id: None,
            client_address: CLIENT_ADDRESS.into(),
            listener: listener.into(),
            principal: principal.clone(),
            usage: None,
        },
        body: body.to_vec(api_version).into(),
        envelope: None,
    }
}

pub(super) fn call<R: Request>(
    harness: &mut Harness,
    via: Via,
    principal: &Principal,
    body: &R,
) -> R::Response {
    let request =
        request_of(principal, if via == Via::Controller { "CONTROLLER" } else { "PLAINTEXT" }, body);
    let id = request.request;
    let version = request.context.api_version;
    if via == Via::Envelope {
        let response = call(harness, Via::Controller, &user("admin"), &envelope::seal(&request));
        let data = response.response_data.expect("the envelope is accepted");
        let mut reader = Reader::new(&data);
        frame::decode_response_head(&mut reader, R::API_KEY, version).unwrap();
        return R::Response::decode(&mut reader, version).unwrap();
    }
    harness.effects.clear();
    harness.handle(NodeInput::FromShard(NodeMessage::Request(request)));
    harness.run();
    harness.response::<R>(id, version).unwrap_or_else(|| panic!("no response to {}", R::API_KEY))
}

/// Returns a request that allows `User:alice` an operation from the network of [`CLIENT_ADDRESS`].
pub(super) fn allow_alice(operation: AclOperation, kind: ResourceType, name: &str) -> CreateAclsRequest {
    let creation = AclCreation {
        resource_type: kind as i8,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: "User:alice".into(),
        host: "10.0.0.7".into(),
        operation: operation as i8,
        permission_type: 3,
    };
    CreateAclsRequest { creations: vec![creation] }
}

fn grant(harness: &mut Harness, operation: AclOperation, kind: ResourceType, name: &str) {
    assert_eq!(harness.call(&allow_alice(operation, kind, name), 3).results[0].error_code, 0);
}

fn log_end(harness: &mut Harness) -> Offset {
    harness.node.control().metadata_log.next_offset()
}

/// Checks that `body` is denied, without any effect, with every cluster operation that does not imply
/// `needed`, and is not denied with `needed`.
fn check_cluster_api<R: Request<Response: std::fmt::Debug>>(needed: AclOperation, body: &R) -> ApiKey {
    let api = R::API_KEY;
    let is_possible = |via: &Via| match via {
        Via::Broker => is_served_by_node(api, Listener::Broker),
        Via::Controller => is_served_by_node(api, Listener::Controller),
        Via::Envelope => api.is_forwardable() && is_served_by_node(api, Listener::Broker),
    };
    let harness = &mut start("");
    let implies = |other| [(Alter, Describe), (AlterConfigs, DescribeConfigs)].contains(&(other, needed));
    for other in ResourceType::Cluster.operations().iter().filter(|it| **it != needed && !implies(**it)) {
        grant(harness, *other, ResourceType::Cluster, CLUSTER_NAME);
    }
    let is_denied = |harness: &mut Harness, via| {
        format!("{:?}", call(harness, via, &user("alice"), body)).contains("error_code: 31")
    };
    let before = log_end(harness);
    for via in EVERY_WAY.into_iter().filter(is_possible) {
        assert!(is_denied(harness, via), "{api} {via:?}");
    }
    assert_eq!(log_end(harness), before, "{api}");
    grant(harness, needed, ResourceType::Cluster, CLUSTER_NAME);
    for via in EVERY_WAY.into_iter().filter(is_possible) {
        assert!(!is_denied(harness, via), "{api} {via:?}");
    }
    api
}

#[test]
fn every_cluster_api_needs_exactly_its_operation() {
    let resource_type_filter = 2;
    let pattern_type_filter = 1;
    let operation = 1;
    let permission_type = 1;
    let filter = DeleteAclsFilter {
        resource_type_filter,
        pattern_type_filter,
        operation,
        permission_type,
        ..Default::default()
    };
    let describe_acls = describe_acls_request::DescribeAclsRequest {
        resource_type_filter,
        pattern_type_filter,
        operation,
        permission_type,
        ..Default::default()
    };
    let quotas = alter_client_quotas_request::AlterClientQuotasRequest {
        entries: vec![Default::default()],
        ..Default::default()
    };
    let credentials = alter_user_scram_credentials_request::AlterUserScramCredentialsRequest {
        deletions: vec![Default::default()],
        ..Default::default()
    };
    let mut reassignment =
        alter_partition_reassignments_request::AlterPartitionReassignmentsRequest::default();
    reassignment.topics.push(Default::default());
    reassignment.topics[0].partitions.push(Default::default());
    macro_rules! with_default_requests {
        ($operation:ident: $($request:ty),+) => { [$(check_cluster_api($operation, &<$request>::default())),+] };
    }
    let mut checked = BTreeSet::from([
        check_cluster_api(Alter, &allow_alice(Alter, ResourceType::Topic, "orders")),
        check_cluster_api(Alter, &DeleteAclsRequest { filters: vec![filter] }),
        check_cluster_api(Describe, &describe_acls),
        check_cluster_api(AlterConfigs, &quotas),
        check_cluster_api(Alter, &credentials),
        check_cluster_api(Alter, &reassignment),
    ]);
    checked.extend(with_default_requests!(Alter:
        // Without partitions, only the top-level error code shows the denial.
        alter_partition_reassignments_request::AlterPartitionReassignmentsRequest,
        elect_leaders_request::ElectLeadersRequest,
        update_features_request::UpdateFeaturesRequest,
        describe_cluster_request::DescribeClusterRequest,
        unregister_broker_request::UnregisterBrokerRequest,
        unregister_controller_request::UnregisterControllerRequest,
        add_raft_voter_request::AddRaftVoterRequest,
        remove_raft_voter_request::RemoveRaftVoterRequest));
    checked.extend(with_default_requests!(Describe:
        list_partition_reassignments_request::ListPartitionReassignmentsRequest,
        describe_quorum_request::DescribeQuorumRequest));
    checked.extend(with_default_requests!(DescribeConfigs:
        describe_client_quotas_request::DescribeClientQuotasRequest));
    checked.extend(with_default_requests!(ClusterAction:
        fetch_request::FetchRequest,
        vote_request::VoteRequest,
        begin_quorum_epoch_request::BeginQuorumEpochRequest,
        end_quorum_epoch_request::EndQuorumEpochRequest,
        fetch_snapshot_request::FetchSnapshotRequest,
        update_raft_voter_request::UpdateRaftVoterRequest,
        alter_partition_request::AlterPartitionRequest,
        envelope_request::EnvelopeRequest,
        broker_registration_request::BrokerRegistrationRequest,
        broker_heartbeat_request::BrokerHeartbeatRequest,
        controller_registration_request::ControllerRegistrationRequest,
        allocate_producer_ids_request::AllocateProducerIdsRequest,
        assign_replicas_to_dirs_request::AssignReplicasToDirsRequest));
    let is_served =
        |api| is_served_by_node(api, Listener::Broker) || is_served_by_node(api, Listener::Controller);
    let others: Vec<_> =
        ApiKey::ALL.iter().copied().filter(|api| is_served(*api) && !checked.contains(api)).collect();
    // Each of these has its own test.
    assert_eq!(
        others,
        [
            ApiKey::CreateTopics,
            ApiKey::DeleteTopics,
            ApiKey::AlterConfigs,
            ApiKey::CreatePartitions,
            ApiKey::CreateDelegationToken,
            ApiKey::RenewDelegationToken,
            ApiKey::ExpireDelegationToken,
            ApiKey::DescribeDelegationToken,
            ApiKey::IncrementalAlterConfigs,
        ]
    );
}

#[test]
fn envelope_that_claims_super_user_needs_cluster_action() {
    let harness = &mut start("");
    let forged = envelope::seal(&request_of(&user("admin"), "PLAINTEXT", &create_topics(&[("a", 1)])));
    let response = call(harness, Via::Controller, &user("alice"), &forged);
    assert_eq!((response.error_code, response.response_data), (31, None));
    assert!(topic_names(harness.node.image()).is_empty());
}

#[test]
fn host_of_forwarded_request_is_that_of_client() {
    let harness = &mut start("");
    grant(harness, Create, ResourceType::Topic, "a");
    let mut request = request_of(&user("alice"), "PLAINTEXT", &create_topics(&[("a", 1)]));
    request.context.client_address = [10, 0, 0, 8].into();
    // The envelope itself comes from the allowed address.
    assert_eq!(call(harness, Via::Controller, &user("admin"), &envelope::seal(&request)).error_code, 0);
    assert!(topic_names(harness.node.image()).is_empty());
}

#[test]
fn topics_are_created_and_extended_per_item() {
    for via in EVERY_WAY {
        let harness = &mut start("");
        let alice = user("alice");
        harness.create_topic("hidden", 1);
        for (operation, topic) in [(Create, "a"), (Create, "b"), (DescribeConfigs, "b"), (Alter, "b")] {
            grant(harness, operation, ResourceType::Topic, topic);
        }
        let request = create_topics(&[("a", 1), ("b", 1), ("hidden", 1), ("in valid", 0)]);
        let results = call(harness, via, &alice, &request).topics;
        let results: Vec<_> = results
            .iter()
            .map(|it| (&*it.name, it.error_code, it.topic_config_error_code, it.num_partitions))
            .collect();
        assert_eq!(
            results,
            [("a", 0, 29, -1), ("b", 0, 0, 1), ("hidden", 29, 0, -1), ("in valid", 29, 0, -1)]
        );

        let topic = |name: &str| CreatePartitionsTopic { name: name.into(), count: 2, assignments: None };
        let topics = ["a", "b", "missing"].map(topic).into();
        let request = CreatePartitionsRequest { topics, timeout_ms: 1000, validate_only: false };
        let results = call(harness, via, &alice, &request).results;
        assert_eq!(results.iter().map(|result| result.error_code).collect::<Vec<_>>(), [29, 0, 29]);

        grant(harness, Create, ResourceType::Cluster, CLUSTER_NAME);
        assert_eq!(call(harness, via, &alice, &create_topics(&[("c", 1)])).topics[0].error_code, 0);
        let topics = harness.node.image().topics.iter();
        let topics: Vec<_> = topics.map(|topic| (&*topic.name, topic.partitions.len())).collect();
        assert_eq!(topics, [("a", 1), ("b", 2), ("c", 1), ("hidden", 1)]);
    }
}

#[test]
fn denied_deletion_reveals_neither_name_nor_existence() {
    for via in EVERY_WAY {
        let harness = &mut start("");
        let [hidden, visible, _] =
            ["hidden", "visible", "own"].map(|name| harness.create_topic(name, 1).topics[0].topic_id);
        grant(harness, Describe, ResourceType::Topic, "visible");
        grant(harness, Delete, ResourceType::Topic, "own");
        let delete = |harness: &mut Harness, name: Option<&str>, topic_id| {
            let topics = vec![DeleteTopicState { name: name.map(Into::into), topic_id }];
            let request = DeleteTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
            let result = call(harness, via, &user("alice"), &request).responses.remove(0);
            (result.error_code, result.name, result.topic_id)
        };
        for name in ["hidden", "missing", "visible"] {
            assert_eq!(delete(harness, Some(name), Uuid::ZERO), (29, Some(name.into()), Uuid::ZERO));
        }
        assert_eq!(delete(harness, None, hidden), (29, None, hidden));
        assert_eq!(delete(harness, None, visible), (29, Some("visible".into()), visible));
        assert_eq!(delete(harness, Some("own"), Uuid::ZERO).0, 0);
        assert_eq!(topic_names(harness.node.image()), ["hidden", "visible"]);
        grant(harness, Delete, ResourceType::Cluster, CLUSTER_NAME);
        assert_eq!(delete(harness, Some("hidden"), Uuid::ZERO).0, 0);
    }
}

pub(super) fn set_configs(changes: &[(i8, &str, &str, &str)]) -> IncrementalAlterConfigsRequest {
    let resource = |&(resource_type, name, key, value): &(i8, &str, &str, &str)| AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![AlterableConfig { name: key.into(), config_operation: 0, value: Some(value.into()) }],
    };
    IncrementalAlterConfigsRequest { resources: changes.iter().map(resource).collect(), validate_only: false }
}

#[test]
fn cluster_action_allows_the_changes_of_a_node_only_on_a_controller_listener() {
    fn allowed<R: Request<Response: std::fmt::Debug>>(harness: &mut Harness, body: &R) -> Vec<Via> {
        let is_allowed = |via: &Via| {
            !format!("{:?}", call(harness, *via, &user("alice"), body)).contains("error_code: 31")
        };
        EVERY_WAY.into_iter().filter(is_allowed).collect()
    }
    let harness = &mut start("ottla.authorizer.node.acls.enable=true");
    let configs = set_configs(&[(4, "", "log.retention.ms", "1000")]);
    assert_eq!(allowed(harness, &configs), []);
    grant(harness, ClusterAction, ResourceType::Cluster, CLUSTER_NAME);
    assert_eq!(allowed(harness, &configs), [Via::Controller]);
    let (add, remove) = Default::default();
    assert_eq!(allowed::<add_raft_voter_request::AddRaftVoterRequest>(harness, &add), [Via::Controller]);
    assert_eq!(
        allowed::<remove_raft_voter_request::RemoveRaftVoterRequest>(harness, &remove),
        [Via::Controller]
    );
    assert_eq!(allowed(harness, &describe_quorum_request::DescribeQuorumRequest::default()), EVERY_WAY);
}

#[test]
fn config_resources_are_authorized_before_validation() {
    let incremental = set_configs(&[
        (2, "orders", "retention.ms", "1000"),
        (2, "missing", "retention.ms", "soon"),
        (4, "1", "log.retention.ms", "${file:/etc/passwd:root}"),
        (16, "metrics", "interval.ms", "1000"),
        (32, "group", "consumer.session.timeout.ms", "50000"),
    ]);
    let resources = incremental.resources.iter().cloned().map(|resource| {
        let configs = resource.configs.into_iter();
        let configs =
            configs.map(|it| alter_configs_request::AlterableConfig { name: it.name, value: it.value });
        let AlterConfigsResource { resource_type, resource_name, .. } = resource;
        alter_configs_request::AlterConfigsResource {
            resource_type,
            resource_name,
            configs: configs.collect(),
        }
    });
    let legacy = AlterConfigsRequest { resources: resources.collect(), validate_only: false };
    for via in EVERY_WAY {
        let harness = &mut start("");
        let alice = user("alice");
        harness.create_topic("orders", 1);
        let check = |harness: &mut Harness, expected: [i16; 5]| {
            let results = call(harness, via, &alice, &incremental).responses;
            assert_eq!(results.iter().map(|result| result.error_code).collect::<Vec<_>>(), expected);
            let results = call(harness, via, &alice, &legacy).responses;
            assert_eq!(results.iter().map(|result| result.error_code).collect::<Vec<_>>(), expected);
        };
        let before = log_end(harness);
        check(harness, [29, 29, 31, 31, 30]);
        assert_eq!(log_end(harness), before);
        grant(harness, AlterConfigs, ResourceType::Topic, "orders");
        grant(harness, AlterConfigs, ResourceType::Group, "group");
        check(harness, [0, 29, 31, 31, 0]);
        grant(harness, AlterConfigs, ResourceType::Cluster, CLUSTER_NAME);
        check(harness, [0, 29, 42, 0, 0]);
    }
}

#[test]
fn logger_needs_alter_configs_on_broker_and_cluster_action_on_controller() {
    let request = set_configs(&[(8, "1", "kafka.authorizer.logger", "DEBUG")]);
    for (operation, allowed) in [(AlterConfigs, Via::Broker), (ClusterAction, Via::Controller)] {
        let harness = &mut start("");
        grant(harness, operation, ResourceType::Cluster, CLUSTER_NAME);
        for via in [Via::Broker, Via::Controller] {
            let code = call(harness, via, &user("alice"), &request).responses[0].error_code;
            let has_changed =
                harness.effects.iter().any(|effect| matches!(effect, NodeEffect::SetLogFilter(_)));
            assert_eq!((code, has_changed), if via == allowed { (0, true) } else { (31, false) });
        }
    }
}

#[test]
fn malformed_super_user_fails_startup() {
    let error = boot_error(&SimulatedDisk::new(0), &setup(&format!("{AUTHORIZER}super.users=admin")));
    assert!(error.to_string().contains("Invalid value admin for configuration super.users"), "{error}");
}

#[test]
fn restricted_user_has_a_default_mutation_quota() {
    let harness = &mut start("");
    let alice = user("alice");
    grant(harness, Create, ResourceType::Topic, "*");
    let throttled = |harness: &mut Harness, prefix: &str, count: usize, partitions: i32| {
        let names: Vec<_> = (0..count).map(|index| format!("{prefix}{index}")).collect();
        let topics: Vec<_> = names.iter().map(|name| (name.as_str(), partitions)).collect();
        let response = call(harness, Via::Broker, &alice, &create_topics(&topics));
        let is_throttled = |code: &i16| *code == ErrorCode::THROTTLING_QUOTA_EXCEEDED.0;
        (
            response.topics.iter().map(|it| it.error_code).filter(is_throttled).count(),
            response.throttle_time_ms,
        )
    };
    assert_eq!(throttled(harness, "a", 1_001, 1), (1, 100));
    assert_eq!(throttled(harness, "b", 1, 9_500), (1, 10_000));
    assert_eq!(throttled(harness, "c", 1, 10), (0, 0));
    grant(harness, Alter, ResourceType::Cluster, CLUSTER_NAME);
    assert_eq!(throttled(harness, "d", 1_001, 1), (0, 0));
}
