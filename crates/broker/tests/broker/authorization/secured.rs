//! A single-node cluster with an authorizer, and its users.

use std::time::Duration;

use bytes::Bytes;
use ottla_broker::request::RequestId;
use ottla_broker::security::Principal;
use ottla_broker::testkit::{BrokerHost, Cluster, Outcome, wire};
use ottla_metadata::authorizer::{AclOperation, CLUSTER_NAME, ResourceType, STANDARD_AUTHORIZER};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::message::Request;
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::time::Now;

/// The id of the node.
pub const ID: i32 = 1;
/// The super user.
pub const ADMIN: &str = "admin";
/// The name of the broker listener.
pub const BROKER: &str = "PLAINTEXT";

const CONFIGS: [(&str, &str); 16] = [
    ("authorizer.class.name", STANDARD_AUTHORIZER),
    ("super.users", "User:admin"),
    ("transaction.two.phase.commit.enable", "true"),
    ("delegation.token.secret.key", "test-key"),
    ("offsets.topic.num.partitions", "3"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.num.partitions", "2"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
];

/// `PatternType.LITERAL` and `AclPermissionType.ALLOW`.
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;

/// An operation on one resource, which a literal ALLOW grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Right(pub AclOperation, pub ResourceType, pub &'static str);

impl Right {
    pub const fn cluster(operation: AclOperation) -> Self {
        Self(operation, ResourceType::Cluster, CLUSTER_NAME)
    }
}

pub struct Secured {
    pub cluster: Cluster,
    user_count: usize,
}

impl Secured {
    pub fn start(shard_count: u16) -> Self {
        Self::start_with(shard_count, &[])
    }

    pub fn start_with(shard_count: u16, configs: &[(&'static str, &'static str)]) -> Self {
        Self { cluster: Cluster::single_node(shard_count, &[&CONFIGS, configs].concat()), user_count: 0 }
    }

    pub fn broker(&mut self) -> &mut BrokerHost {
        self.cluster.broker(ID)
    }

    pub fn image(&self) -> &MetadataImage {
        &self.cluster.brokers[&ID].image
    }

    pub fn now(&self) -> Now {
        self.cluster.now
    }

    pub fn has_responses(&self) -> bool {
        !self.cluster.responses.is_empty()
    }

    pub fn take_frame(&mut self, id: RequestId) -> Option<Vec<u8>> {
        self.cluster.responses.remove(&(ID, id)).flatten()
    }

    pub fn run_until_idle(&mut self) {
        self.advance(Duration::ZERO);
    }

    pub fn advance(&mut self, duration: Duration) {
        self.cluster.advance(duration);
    }

    /// Opens the connection that the following requests use.
    pub fn connect(&mut self, listener: &str, user: &str) {
        self.broker().connect_as(listener, Principal::User(user.into()));
    }

    /// Sends a frame. Returns the response frame, or `None` if the connection is closed instead.
    pub fn exchange(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        let id = match self.broker().send_frame(frame) {
            Outcome::Response(frame) => {
                self.run_until_idle();
                return Some(frame);
            }
            Outcome::NoResponse => panic!("the request has no response"),
            Outcome::Closed => return None,
            Outcome::Pending(id) => id,
        };
        self.run_until_idle();
        for _ in 0..100 {
            let response = self.take_frame(id);
            if response.is_some() || self.broker().closed.contains(&id.connection) {
                return response;
            }
            self.advance(Duration::from_millis(100));
        }
        panic!("the request gets no response");
    }

    /// Sends a request in its newest version on the current connection, and returns its response.
    pub fn call<R: Request>(&mut self, request: &R) -> R::Response {
        self.call_in(wire::newest(R::API_KEY), request)
    }

    pub fn call_in<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let frame = self.exchange(&wire::encode("test", version, request));
        wire::decode::<R>(&frame.expect("the connection stays open"), version)
    }

    /// Like [`Self::call`], on a new connection of `user`.
    pub fn call_as<R: Request>(&mut self, user: &str, request: &R) -> R::Response {
        self.connect(BROKER, user);
        self.call(request)
    }

    /// Sends a request that must wait, and returns its id.
    pub fn begin<R: Request<Response: std::fmt::Debug>>(&mut self, request: &R) -> RequestId {
        let id = self.broker().send(wire::newest(R::API_KEY), request).pending();
        self.run_until_idle();
        assert_eq!(self.take_frame(id).map(Bytes::from), None);
        id
    }

    /// Returns the name of a new user with exactly these rights.
    pub fn user_with(&mut self, rights: &[Right]) -> String {
        self.user_count += 1;
        let user = format!("user-{}", self.user_count);
        self.grant(&user, rights);
        user
    }

    pub fn grant(&mut self, user: &str, rights: &[Right]) {
        let creations = rights.iter().map(|Right(operation, resource_type, name)| AclCreation {
            resource_type: *resource_type as i8,
            resource_name: (*name).to_owned(),
            resource_pattern_type: LITERAL,
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: *operation as i8,
            permission_type: ALLOW,
        });
        if !rights.is_empty() {
            let response = self.call_as(ADMIN, &CreateAclsRequest { creations: creations.collect() });
            assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
        }
    }

    pub fn revoke(&mut self, user: &str, Right(operation, resource_type, name): Right) {
        let filter = DeleteAclsFilter {
            resource_type_filter: resource_type as i8,
            resource_name_filter: Some(name.to_owned()),
            pattern_type_filter: LITERAL,
            principal_filter: Some(format!("User:{user}")),
            host_filter: None,
            operation: operation as i8,
            permission_type: ALLOW,
        };
        let response = self.call_as(ADMIN, &DeleteAclsRequest { filters: vec![filter] });
        assert_eq!(response.filter_results[0].matching_acls.len(), 1, "{response:?}");
    }
}

/// Returns the nonzero error codes in a response, at any depth.
pub fn error_codes(response: &impl std::fmt::Debug) -> Vec<i16> {
    // This field of CreateTopics reports omitted configs, not a failed request.
    let text = format!("{response:?}").replace("topic_config_error_code", "");
    let values = text.split("error_code: ").skip(1).filter_map(|rest| rest.split([',', ' ']).next());
    values.map(|value| value.parse().unwrap()).filter(|code| *code != 0).collect()
}
