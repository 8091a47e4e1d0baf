//! The audit events of requests, on a node with real shards and a real control plane.
//!
//! The first test follows the route table: it sends every API, and compares its effect with its row of
//! [`auditing`].

use std::net::IpAddr;
use std::sync::mpsc;
use std::time::Duration;

use ottla_broker::is_served;
use ottla_broker::node::{MetadataRead, NodeInput};
use ottla_broker::request::route::{Auditing, auditing};
use ottla_broker::testkit::wire;
use ottla_metadata::audit::{Action, Author, Change, Event, Outcome, Receipt, Resource, Value};
use ottla_metadata::authorizer::AclOperation::{Alter, Delete};
use ottla_metadata::authorizer::ResourceType;
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::testkit::Scenario;
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use ottla_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::delete_records_request::DeleteRecordsRequest;
use ottla_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use ottla_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use ottla_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use ottla_protocol::messages::ottla_impersonate_request::OttlaImpersonateRequest;
use ottla_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use ottla_protocol::messages::request::RequestKind;
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use ottla_protocol::record::{batches, records};
use ottla_protocol::types::{BrokerId, Offset};
use ottla_protocol::wire::Writer;

use super::cases::cases;
use super::secrets::{
    CONSUMERS, GROUP, OTHER_TOPIC, PARTITIONS, SHARE, TOPIC, add, add_topic, consumer_join, create_topics,
    share_join,
};
use super::secured::{ADMIN, BROKER, ID, Right, Secured, error_codes};

/// The APIs that change nothing on one node with one log directory. Their events have tests of their own, in
/// `data_plane/moves.rs`, in `node/tests/quorum/voters.rs`, and in the crate `metadata`.
const NEEDS_LARGER_CLUSTER: [ApiKey; 5] = [
    ApiKey::AlterReplicaLogDirs,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::ElectLeaders,
    ApiKey::UnregisterController,
];

/// A cluster with the audit topic on, whose events a test takes.
struct Audited {
    cluster: Secured,
    /// The offset of the metadata log up to which the events are taken.
    metadata_offset: Offset,
}

impl Audited {
    fn start() -> Self {
        let cluster = Secured::start_with(3, &[("ottla.audit.enable", "true")]).add_secrets();
        let mut audited = Self { cluster, metadata_offset: Offset::ZERO };
        audited.take_events();
        audited
    }

    /// Returns the new events for both partitions, without their times. It ends all series of the queue.
    fn take_events(&mut self) -> Vec<Event> {
        let mut events = self.take_metadata_events();

        // In the test kit, the shards and the control plane have separate budgets.
        let of_shards = self.cluster.broker().options.budgets.audit.clone();
        let of_node = self.cluster.cluster.nodes[&ID].node.budgets().audit.clone();
        for queue in [of_shards, of_node] {
            queue.flush();
            events.extend(queue.peek(usize::MAX, self.cluster.now().mono));
            queue.discard();
        }
        events.into_iter().map(|event| Event { time_ms: 0, ..event }).collect()
    }

    fn take_metadata_events(&mut self) -> Vec<Event> {
        let (sender, receiver) = mpsc::channel();
        let reply = Box::new(move |committed| sender.send(committed).unwrap());
        self.cluster
            .cluster
            .handle(ID, NodeInput::ReadMetadata(MetadataRead { from: self.metadata_offset, reply }));
        let committed = receiver.try_recv().unwrap();

        let mut events = Vec::new();
        for batch in batches(&committed.batches).map(Result::unwrap) {
            self.metadata_offset = batch.header().next_offset();
            if batch.header().attributes.is_control() {
                continue;
            }

            let bytes = batch.uncompressed_records(usize::MAX).unwrap();
            for record in records(&bytes, batch.header().record_count) {
                let (record, _) = MetadataRecord::decode(record.unwrap().value.unwrap()).unwrap();
                events.extend(Receipt::from_record(&record).into_iter().flat_map(|receipt| receipt.events));
            }
        }
        assert_eq!(self.metadata_offset, committed.end_offset);
        events
    }

    /// Sends `request` as the super user, and returns its events.
    fn events_of(&mut self, request: &RequestKind, client_id: &str, listener: &str) -> Vec<Event> {
        let api = request.api_key();
        let mut body = Writer::new();
        request.encode(&mut body, api.max_version());

        self.cluster.connect(listener, ADMIN);
        self.cluster.exchange(&wire::request_frame(client_id, api, api.max_version(), &body.into_vec()));
        self.take_events()
    }

    /// Commits `offset` for all partitions of [`TOPIC`] without a member, and returns the events.
    fn commit(&mut self, group: &str, offset: i64, client_id: &str) -> Vec<Event> {
        self.events_of(&RequestKind::OffsetCommit(self.commit_request(group, offset)), client_id, BROKER)
    }

    fn commit_request(&self, group: &str, offset: i64) -> OffsetCommitRequest {
        let mut request = OffsetCommitRequest { group_id: group.into(), ..self.cluster.commit(&[TOPIC]) };
        request.topics[0].partitions.iter_mut().for_each(|partition| partition.committed_offset = offset);
        request
    }

    /// Returns the changes of all partitions of `topic` in a group.
    fn offsets(&self, topic: &str, before: Option<i64>, after: Option<i64>) -> Vec<Change> {
        let change = |index| Change {
            topic_id: Some(self.cluster.id(topic)),
            ..Change::of_partition(topic, index, Value::of_option(before), Value::of_option(after))
        };
        PARTITIONS.map(change).to_vec()
    }

    fn topic(&self) -> Resource {
        Resource::Topic { name: TOPIC.into(), id: Some(self.cluster.id(TOPIC)) }
    }

    /// Prepares the cluster so that a request of `api` changes it, and returns that request, if the cases of
    /// the authorization have none.
    fn effective_request(&mut self, api: ApiKey) -> Option<RequestKind> {
        self.cluster.connect(BROKER, ADMIN);
        let request = match api {
            ApiKey::OffsetCommit => {
                self.commit(GROUP, 1, "test");
                RequestKind::OffsetCommit(self.commit_request(GROUP, 0))
            }
            ApiKey::DeleteShareGroupOffsets => {
                self.cluster.succeed(&ShareGroupHeartbeatRequest { member_epoch: -1, ..share_join() });
                RequestKind::DeleteShareGroupOffsets(delete_share_offsets())
            }
            ApiKey::RenewDelegationToken => {
                let hmac = self.cluster.succeed(&CreateDelegationTokenRequest::default()).hmac;
                RequestKind::RenewDelegationToken(RenewDelegationTokenRequest {
                    hmac,
                    renew_period_ms: 60_000,
                })
            }
            ApiKey::ExpireDelegationToken => {
                let hmac = self.cluster.succeed(&CreateDelegationTokenRequest::default()).hmac;
                RequestKind::ExpireDelegationToken(ExpireDelegationTokenRequest {
                    hmac,
                    expiry_time_period_ms: -1,
                })
            }
            ApiKey::AlterPartitionReassignments => {
                self.register_second_broker();
                let mut request = AlterPartitionReassignmentsRequest::default();
                let topic = add_topic!(request.topics, { name: TOPIC }, partitions.partition_index);
                topic.partitions.iter_mut().for_each(|partition| partition.replicas = Some(vec![ID, 2]));
                RequestKind::AlterPartitionReassignments(request)
            }
            ApiKey::DeleteAcls => {
                self.cluster.grant("alice", &[Right::cluster(Alter)]);
                cases(&self.cluster, api, api.max_version(), Listener::Broker).remove(0).request
            }
            ApiKey::UnregisterBroker => {
                self.register_second_broker();
                cases(&self.cluster, api, api.max_version(), Listener::Broker).remove(0).request
            }
            _ => return None,
        };
        self.take_events();
        Some(request)
    }

    fn register_second_broker(&mut self) {
        let cluster_id = self.cluster.cluster.nodes[&ID].booted.cluster_id.clone();
        self.cluster.connect("CONTROLLER", ADMIN);
        self.cluster.succeed(&BrokerRegistrationRequest { cluster_id, ..Scenario::registration(2) });
    }
}

fn author(user: &str, client_id: &str) -> Author {
    let address = Some(IpAddr::from([127, 0, 0, 1]));
    Author { principal: format!("User:{user}"), address, client_id: Some(client_id.into()) }
}

fn event(action: Action, resource: Resource, changes: Vec<Change>) -> Event {
    Event { changes, ..Event::new(0, author(ADMIN, "test"), action, resource) }
}

fn group_event(action: Action, group: &str, changes: Vec<Change>) -> Event {
    event(action, Resource::Group(group.into()), changes)
}

fn delete_share_offsets() -> DeleteShareGroupOffsetsRequest {
    let mut request = DeleteShareGroupOffsetsRequest { group_id: SHARE.into(), ..Default::default() };
    add(&mut request.topics).topic_name = TOPIC.into();
    request
}

#[test]
fn every_api_that_changes_the_cluster_has_an_event_with_its_author() {
    let mut audited = Audited::start();
    let mut failures = Vec::new();
    for api in ApiKey::ALL.iter().copied() {
        let listener = if is_served(api, Listener::Broker) { Listener::Broker } else { Listener::Controller };
        let listener_name = if listener == Listener::Broker { BROKER } else { "CONTROLLER" };
        let row = auditing(api);

        let mut has_event = false;
        for index in 0..cases(&audited.cluster, api, api.max_version(), listener).len() {
            let prepared = audited.effective_request(api);
            let is_prepared = prepared.is_some();
            let request = prepared.unwrap_or_else(|| {
                cases(&audited.cluster, api, api.max_version(), listener).remove(index).request
            });

            let before = audited.cluster.state();
            let events = audited.events_of(&request, "test", listener_name);
            let has_changed = audited.cluster.state() != before;

            let own: Vec<_> = events.iter().filter(|event| event.author == author(ADMIN, "test")).collect();
            let is_expected = match row {
                Auditing::Events(actions) => {
                    own.iter().all(|event| actions.contains(&event.action))
                        && (!own.is_empty() || !has_changed)
                }
                Auditing::ReadOnly | Auditing::Wrapper => events.is_empty() && !has_changed,
                Auditing::Traffic | Auditing::Cluster => {
                    own.iter().all(|event| event.action == Action::TopicCreate)
                }
            };
            if !is_expected {
                failures.push(format!(
                    "{api}, case {index}: {row:?}, but has_changed={has_changed} with {events:?}"
                ));
            }

            has_event |= !own.is_empty();
            if has_changed || is_prepared {
                audited = Audited::start();
            }
        }

        if matches!(row, Auditing::Events(_)) && has_event == NEEDS_LARGER_CLUSTER.contains(&api) {
            failures.push(format!("{api}: has_event={has_event}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn commit_without_a_member_is_a_reset_only_if_it_moves_back_or_comes_from_a_tool() {
    let mut audited = Audited::start();
    assert_eq!(audited.commit("new", 5, "test"), []);
    assert_eq!(audited.commit("new", 9, "test"), []);

    let moved_back = group_event(Action::OffsetsReset, "new", audited.offsets(TOPIC, Some(9), Some(2)));
    assert_eq!(audited.commit("new", 2, "test"), [moved_back]);

    for tool in ["adminclient-1", "ottla-cli", "ottla-console"] {
        let first = group_event(Action::OffsetsReset, tool, audited.offsets(TOPIC, None, Some(3)));
        assert_eq!(audited.commit(tool, 3, tool), [Event { author: author(ADMIN, tool), ..first }]);
        assert_eq!(audited.commit(tool, 3, tool), [], "nothing has changed");
    }
}

#[test]
fn commit_to_a_group_with_members_is_a_reset_only_after_they_have_left() {
    let mut audited = Audited::start();
    audited.cluster.connect(BROKER, ADMIN);
    let member_epoch = audited.cluster.succeed(&consumer_join(CONSUMERS)).member_epoch;
    for offset in [7, 4] {
        let request = OffsetCommitRequest {
            member_id: "member".into(),
            generation_id_or_member_epoch: member_epoch,
            ..audited.commit_request(CONSUMERS, offset)
        };
        audited.cluster.succeed(&request);
    }
    assert_eq!(audited.commit(CONSUMERS, 9, "test"), [], "the coordinator rejects it");

    audited.cluster.succeed(&ConsumerGroupHeartbeatRequest { member_epoch: -1, ..consumer_join(CONSUMERS) });
    let reset = group_event(Action::OffsetsReset, CONSUMERS, audited.offsets(TOPIC, Some(4), Some(9)));
    assert_eq!(audited.commit(CONSUMERS, 9, "test"), [reset]);
}

#[test]
fn reset_omits_the_partitions_that_the_coordinator_rejects() {
    let mut audited = Audited::start();
    audited.commit(GROUP, 5, "test");

    let mut request = audited.commit_request(GROUP, 1);
    request.topics[0].partitions[2].committed_metadata = Some("x".repeat(5000));
    let changes = audited.offsets(TOPIC, Some(5), Some(1))[..2].to_vec();
    let events = audited.events_of(&RequestKind::OffsetCommit(request), "test", BROKER);
    assert_eq!(events, [group_event(Action::OffsetsReset, GROUP, changes)]);
}

#[test]
fn reset_that_times_out_is_a_failure_with_the_previous_offsets() {
    let mut audited = Audited::start();
    audited.commit(GROUP, 5, "test");

    audited.cluster.cluster.held_flushes = Some(Vec::new());
    let reset = group_event(Action::OffsetsReset, GROUP, audited.offsets(TOPIC, Some(5), Some(1)));
    assert_eq!(audited.commit(GROUP, 1, "test"), [reset.with_unknown_effect()]);
}

#[test]
fn deletions_of_offsets_and_groups_have_the_previous_offsets() {
    let mut audited = Audited::start();
    audited.commit(GROUP, 5, "test");

    let mut request = OffsetDeleteRequest { group_id: GROUP.into(), ..Default::default() };
    add_topic!(request.topics, { name: TOPIC }, partitions.partition_index);
    let request = RequestKind::OffsetDelete(request);
    let deleted = group_event(Action::OffsetsDelete, GROUP, audited.offsets(TOPIC, Some(5), None));
    assert_eq!(audited.events_of(&request, "test", BROKER), [deleted]);
    assert_eq!(audited.events_of(&request, "test", BROKER), []);

    let groups_names = [CONSUMERS, "unknown", GROUP].map(str::to_owned).to_vec();
    let request = RequestKind::DeleteGroups(DeleteGroupsRequest { groups_names });
    let deleted = group_event(Action::GroupDelete, GROUP, audited.offsets(OTHER_TOPIC, Some(0), None));
    assert_eq!(audited.events_of(&request, "test", BROKER), [deleted]);
}

#[test]
fn changes_of_a_share_group_have_the_previous_start_offsets() {
    let mut audited = Audited::start();
    let reset = |start_offset| {
        let mut request = AlterShareGroupOffsetsRequest { group_id: SHARE.into(), ..Default::default() };
        let topic = add_topic!(request.topics, { topic_name: TOPIC }, partitions.partition_index);
        topic.partitions.iter_mut().for_each(|partition| partition.start_offset = start_offset);
        RequestKind::AlterShareGroupOffsets(request)
    };
    assert_eq!(audited.events_of(&reset(1), "test", BROKER), [], "the group has a member");

    audited.cluster.succeed(&ShareGroupHeartbeatRequest { member_epoch: -1, ..share_join() });
    for (before, after) in [(None, 1), (Some(1), 0)] {
        let expected =
            group_event(Action::ShareOffsetsReset, SHARE, audited.offsets(TOPIC, before, Some(after)));
        assert_eq!(audited.events_of(&reset(after), "test", BROKER), [expected]);
    }

    let deleted = group_event(Action::ShareOffsetsDelete, SHARE, audited.offsets(TOPIC, Some(0), None));
    let request = RequestKind::DeleteShareGroupOffsets(delete_share_offsets());
    assert_eq!(audited.events_of(&request, "test", BROKER), [deleted]);
}

#[test]
fn deletion_of_records_on_several_shards_is_one_event() {
    let mut audited = Audited::start();
    let mut request = DeleteRecordsRequest::default();
    let topic = add_topic!(request.topics, { name: TOPIC }, partitions.partition_index);
    topic.partitions.iter_mut().for_each(|partition| partition.offset = -1);
    let request = RequestKind::DeleteRecords(request);

    let mut events = audited.events_of(&request, "test", BROKER);
    events[0].changes.sort_by(|one, other| one.key.cmp(&other.key));
    let changes = PARTITIONS.map(|index| Change::of_partition(TOPIC, index, Value::of(0), Value::of(1)));
    assert_eq!(events, [event(Action::RecordsDelete, audited.topic(), changes.to_vec())]);
    assert_eq!(audited.events_of(&request, "test", BROKER), [], "no record is left");
}

#[test]
fn marker_is_an_event_unless_a_broker_sends_it() {
    let mut audited = Audited::start();
    let operator = audited.cluster.user_with(&[Right::cluster(Alter)]);
    audited.take_events();

    let mut request = WriteTxnMarkersRequest::default();
    let marker = add(&mut request.markers);
    marker.producer_id = 77;
    let topic = add(&mut marker.topics);
    topic.name = TOPIC.into();
    topic.partition_indexes = vec![1, 9];
    for client_id in ["ottla-2", "broker-2-txn-marker-sender"] {
        assert_eq!(audited.events_of(&RequestKind::WriteTxnMarkers(request.clone()), client_id, BROKER), []);
    }

    // An operator cannot hide behind the client id of a broker.
    audited.cluster.connect(BROKER, &operator);
    audited.cluster.exchange(&wire::encode("ottla-2", 1, &request));
    let changes = vec![Change::of_partition(TOPIC, 1, Value::of(77), Value::Absent)];
    let expected = Event {
        author: author(&operator, "ottla-2"),
        detail: Some("abort marker for producer 77".into()),
        ..event(Action::TransactionAbort, audited.topic(), changes)
    };
    assert_eq!(audited.take_events(), [expected]);
}

#[test]
fn change_of_a_logger_has_its_previous_level() {
    let mut audited = Audited::start();
    let mut request = IncrementalAlterConfigsRequest::default();
    let resource = add(&mut request.resources);
    resource.resource_type = 8;
    resource.resource_name = ID.to_string();
    for logger in ["ottla.storage", "root"] {
        let config = add(&mut resource.configs);
        config.name = logger.into();
        config.value = Some("ERROR".into());
    }

    let changes = vec![
        Change::new("ottla.storage", Value::Absent, Value::of("ERROR")),
        Change::new("root", Value::of("INFO"), Value::of("ERROR")),
    ];
    let events = audited.events_of(&RequestKind::IncrementalAlterConfigs(request), "test", BROKER);
    assert_eq!(events, [event(Action::LoggerAlter, Resource::Node(BrokerId(ID)), changes)]);
}

#[test]
fn denials_of_both_planes_are_events_with_a_count() {
    let mut audited = Audited::start();
    let delete_group = DeleteGroupsRequest { groups_names: vec![GROUP.into()] };
    for _ in 0..3 {
        assert!(!error_codes(&audited.cluster.call_as("mallory", &delete_group)).is_empty());
    }
    audited.cluster.advance(Duration::from_secs(1));
    let request = create_topics(&["new"]);
    assert!(!error_codes(&audited.cluster.call_as("mallory", &request)).is_empty());

    let denial = |resource, detail: &str, count| Event {
        outcome: Outcome::Denied,
        detail: Some(detail.into()),
        count,
        ..Event::new(0, author("mallory", "test"), Action::Authorize, resource)
    };
    let expected = [
        denial(Resource::Group(GROUP.into()), "DELETE for DeleteGroups", 3),
        denial(Resource::Topic { name: "new".into(), id: None }, "CREATE for CreateTopics", 1),
    ];
    assert_eq!(audited.take_events(), expected);
}

#[test]
fn event_of_an_impersonating_connection_has_its_user_and_address() {
    let mut audited = Audited::start();
    audited.cluster.grant("alice", &[Right(Delete, ResourceType::Group, GROUP)]);
    audited.take_events();

    audited.cluster.succeed(&OttlaImpersonateRequest { user: "alice".into(), address: "10.1.2.3".into() });
    audited.cluster.succeed(&DeleteGroupsRequest { groups_names: vec![GROUP.into()] });

    let authors: Vec<_> = audited.take_events().into_iter().map(|event| event.author).collect();
    assert_eq!(authors, [Author { address: Some([10, 1, 2, 3].into()), ..author("alice", "test") }]);
}
