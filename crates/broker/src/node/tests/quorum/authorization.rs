//! Tests of a cluster whose authorizer denies by default.

use ottla_metadata::authorizer::{AclOperation, CLUSTER_NAME, ResourceType};
use ottla_protocol::messages::describe_quorum_request::DescribeQuorumRequest;

use super::*;
use crate::node::tests::authorization::{AUTHORIZER, allow_alice, request_of, set_configs, user};
use crate::security::Principal;

fn secured_cluster() -> Cluster {
    let setup = |id| node_setup(id, "broker,controller", &format!("{STATIC_VOTERS}{AUTHORIZER}"));
    let mut cluster = start(&[1, 2, 3], setup);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster
}

impl Cluster {
    fn call_as<R: Request>(
        &mut self,
        to: i32,
        listener: &str,
        principal: &Principal,
        body: &R,
    ) -> R::Response {
        let request = NodeRequest { request: self.request_id(), ..request_of(principal, listener, body) };
        let id = request.request;
        let version = request.context.api_version;
        self.handle(to, NodeInput::FromShard(NodeMessage::Request(request)));
        self.wait_for_response::<R>(to, id, version)
    }
}

#[test]
fn broker_forwards_as_client_and_sends_own_requests_as_node() {
    let mut cluster = secured_cluster();
    let inactive = cluster.leader().unwrap() % 3 + 1;
    cluster.call(inactive, &allow_alice(AclOperation::Create, ResourceType::Topic, "a"), 3);
    for (principal, topic, code) in [
        (user("alice"), "b", 29),
        (user("bob"), "a", 29),
        (user("alice"), "a", 0),
        (Principal::Internal, "c", 0),
    ] {
        let response = cluster.call_as(inactive, "PLAINTEXT", &principal, &create_topics(&[(topic, 1)]));
        assert_eq!(response.topics[0].error_code, code, "{principal} {topic}");
    }
    cluster.run_until("all nodes have the topics", |cluster| cluster.knows_topics(&["a", "c"]));
}

#[test]
fn forwarding_broker_authorizes_its_configs_before_validating_them() {
    let mut cluster = secured_cluster();
    let inactive = cluster.leader().unwrap() % 3 + 1;
    let request = set_configs(&[(4, &inactive.to_string(), "log.retention.ms", "soon")]);
    for (name, code) in [("alice", 31), ("admin", 42)] {
        let response = cluster.call_as(inactive, "PLAINTEXT", &user(name), &request);
        assert_eq!(response.responses[0].error_code, code);
    }
}

#[test]
fn restarted_controller_serves_only_super_users_until_it_has_caught_up() {
    let mut cluster = secured_cluster();
    let inactive = cluster.leader().unwrap() % 3 + 1;
    cluster.kill(inactive, None);
    let leader = cluster.leader().unwrap();
    cluster.call(leader, &allow_alice(AclOperation::Describe, ResourceType::Cluster, CLUSTER_NAME), 3);
    cluster.boot(inactive);
    let codes = |cluster: &mut Cluster| {
        ["admin", "alice", "bob"].map(|name| {
            cluster.call_as(inactive, "CONTROLLER", &user(name), &DescribeQuorumRequest::default()).error_code
        })
    };
    // The request names no partition, so an authorized one fails later, with this error.
    let served =
        cluster.call_as(inactive, "CONTROLLER", &Principal::Internal, &DescribeQuorumRequest::default());
    assert!(![-1, 31].contains(&served.error_code));
    assert_eq!(codes(&mut cluster), [served.error_code, -1, -1]);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    assert_eq!(codes(&mut cluster), [served.error_code, served.error_code, 31]);
}
