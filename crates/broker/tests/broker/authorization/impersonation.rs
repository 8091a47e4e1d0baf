//! OttlaImpersonate: a node's connection takes on the rights of a user.

use std::time::Duration;

use ottla_broker::testkit::requests::batch;
use ottla_broker::testkit::{BrokerHost, Options, sasl};
use ottla_metadata::authorizer::AclOperation::{ClusterAction, Describe, Write};
use ottla_metadata::authorizer::ResourceType::Topic;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::ottla_impersonate_request::OttlaImpersonateRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;

use super::secrets::{OTHER_TOPIC, TOPIC, add};
use super::secured::{ADMIN, BROKER, Right, Secured, error_codes};

fn request(user: &str, address: &str) -> OttlaImpersonateRequest {
    OttlaImpersonateRequest { user: user.into(), address: address.into() }
}

fn impersonate(cluster: &mut Secured, user: &str, address: &str) -> ErrorCode {
    ErrorCode(cluster.call(&request(user, address)).error_code)
}

/// Opens a connection of the super user that impersonates `user`.
fn connect_for(cluster: &mut Secured, user: &str, address: &str) {
    cluster.connect(BROKER, ADMIN);
    assert_eq!(impersonate(cluster, user, address), ErrorCode::NONE);
}

fn visible_topics(cluster: &mut Secured) -> Vec<String> {
    let response = cluster.call(&MetadataRequest { topics: None, ..Default::default() });
    response.topics.into_iter().filter_map(|topic| topic.name).collect()
}

#[test]
fn impersonation_applies_the_acls_of_the_user_and_its_address_on_both_planes() {
    let mut cluster = Secured::with_secrets(3);
    let acl = AclCreation {
        resource_type: Topic as i8,
        resource_name: OTHER_TOPIC.into(),
        resource_pattern_type: 3,
        principal: "User:alice".into(),
        host: "10.1.2.3".into(),
        operation: Describe as i8,
        permission_type: 3,
    };
    assert_eq!(error_codes(&cluster.call_as(ADMIN, &CreateAclsRequest { creations: vec![acl] })), [0_i16; 0]);
    connect_for(&mut cluster, "alice", "10.9.9.9");
    assert_eq!(visible_topics(&mut cluster), [""; 0]);
    connect_for(&mut cluster, "alice", "10.1.2.3");
    assert_eq!(visible_topics(&mut cluster), [OTHER_TOPIC]);
    let mut create = CreateTopicsRequest::default();
    add(&mut create.topics).name = "new".into();
    assert_eq!(error_codes(&cluster.call(&create)), [ErrorCode::TOPIC_AUTHORIZATION_FAILED.0]);
}

#[test]
fn impersonation_applies_the_quotas_of_the_user() {
    let mut cluster = Secured::with_secrets(1);
    cluster.grant("alice", &[Right(Write, Topic, TOPIC)]);
    let mut quotas = AlterClientQuotasRequest::default();
    let entry = add(&mut quotas.entries);
    let entity = add(&mut entry.entity);
    entity.entity_type = "user".into();
    entity.entity_name = Some("alice".into());
    let change = add(&mut entry.ops);
    change.key = "producer_byte_rate".into();
    change.value = 10.0;
    assert_eq!(error_codes(&cluster.call_as(ADMIN, &quotas)), [0_i16; 0]);
    let mut produce = ProduceRequest { acks: 1, ..Default::default() };
    let topic = add(&mut produce.topic_data);
    topic.name = TOPIC.into();
    add(&mut topic.partition_data).records = Some(batch(cluster.now(), &[&"x".repeat(2000)]));
    assert_eq!(cluster.call_in(12, &produce).throttle_time_ms, 0);
    connect_for(&mut cluster, "alice", "::1");
    assert!(cluster.call_in(12, &produce).throttle_time_ms > 0);
}

#[test]
fn impersonation_is_irreversible_and_cannot_create_tokens() {
    let mut cluster = Secured::with_secrets(1);
    for user in [ADMIN, "ANONYMOUS"] {
        connect_for(&mut cluster, user, "::1");
        assert_eq!(impersonate(&mut cluster, ADMIN, "::1"), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        let response = cluster.call(&CreateDelegationTokenRequest::default());
        assert_eq!(ErrorCode(response.error_code), ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
}

#[test]
fn impersonation_survives_reauthentication() {
    let mut cluster = Secured::with_secrets(1);
    cluster.grant("alice", &[Right::cluster(ClusterAction), Right(Describe, Topic, TOPIC)]);
    cluster.grant("bob", &[Right(Describe, Topic, OTHER_TOPIC)]);
    cluster.broker().connect_with_sasl(BROKER, &sasl::listener(Some(Duration::from_secs(60))));
    let log_in = |cluster: &mut Secured| {
        assert_eq!(cluster.call(&sasl::handshake("PLAIN")).error_code, 0);
        assert_eq!(cluster.call(&sasl::authenticate("\0alice\0alice-secret")).error_code, 0);
    };
    log_in(&mut cluster);
    assert_eq!(visible_topics(&mut cluster), [TOPIC]);
    assert_eq!(impersonate(&mut cluster, "bob", "::1"), ErrorCode::NONE);
    assert_eq!(visible_topics(&mut cluster), [OTHER_TOPIC]);
    cluster.advance(Duration::from_secs(2));
    log_in(&mut cluster);
    assert_eq!(visible_topics(&mut cluster), [OTHER_TOPIC]);
}

#[test]
fn impersonation_is_denied_on_a_listener_for_clients() {
    let mut cluster = Secured::with_secrets(1);
    cluster.grant("mallory", &[Right::cluster(ClusterAction)]);
    cluster.connect("CLIENT", "mallory");
    assert_eq!(impersonate(&mut cluster, ADMIN, "::1"), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    assert_eq!(visible_topics(&mut cluster), [""; 0]);
    cluster.connect(BROKER, "mallory");
    assert_eq!(impersonate(&mut cluster, ADMIN, "::1"), ErrorCode::NONE);
}

#[test]
fn denied_or_invalid_impersonation_changes_nothing() {
    let mut cluster = Secured::with_secrets(1);
    cluster.connect(BROKER, "mallory");
    assert_eq!(impersonate(&mut cluster, ADMIN, "::1"), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    assert_eq!(visible_topics(&mut cluster), [""; 0]);
    cluster.connect(BROKER, ADMIN);
    // The empty name is that of the internal principal.
    for (user, address) in [("", "::1"), ("alice", "localhost"), (&"a".repeat(9000), "::1")] {
        assert_eq!(impersonate(&mut cluster, user, address), ErrorCode::INVALID_REQUEST);
    }
    assert!(visible_topics(&mut cluster).contains(&TOPIC.to_owned()));

    let mut without_authorizer = BrokerHost::start(Options::default());
    without_authorizer.connect();
    let response = without_authorizer.call(&request("alice", "::1"));
    assert_eq!(ErrorCode(response.error_code), ErrorCode::SECURITY_DISABLED);
}
