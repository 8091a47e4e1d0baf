//! Tests of the audit events in the metadata log.

use ottla_metadata::audit::copier::{Copier, GapCause, PartitionEnd, Step};
use ottla_metadata::audit::{Action, ENABLE, Event};
use ottla_metadata::config::AuditConfig;
use ottla_metadata::controller::RECORDS_PER_REQUEST_MAX;
use ottla_metadata::node_topics::AUDIT_TOPIC;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::create_topics_request::CreatableTopicConfig;
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::ProducerEpoch;

use super::*;
use crate::node::forward::envelope;
use crate::security::Principal;

const ON: &str = "ottla.audit.enable=true";

fn start(configs: &str) -> Harness {
    Harness::start(&SimulatedDisk::new(0), &setup(configs), 1)
}

/// Returns the events that a copier finds in the node's committed metadata.
fn events(harness: &mut Harness) -> Vec<Event> {
    let control = harness.node.control();
    let config = AuditConfig::resolve(&control.layers(&control.committed_image()));
    let now = start_time();

    let mut copier = Copier::default();
    let mut events = Vec::new();
    loop {
        match copier.next_step(&config, now) {
            Step::Load => copier.on_loaded(PartitionEnd::new(Offset::ZERO, &[]), now),
            Step::Read(from) => {
                copier.on_read(&control.metadata_log.read_committed(from).unwrap(), now).unwrap()
            }
            Step::InitProducerId => copier.on_producer_id(ProducerId(1), ProducerEpoch(0)),
            Step::Append(append) => {
                copier.on_appended(&append, now);
                events.extend(append.entries.into_iter().filter_map(|entry| entry.event));
            }
            Step::Idle | Step::Lagging => return events,
        }
    }
}

fn summaries(harness: &mut Harness) -> Vec<String> {
    let summary =
        |event: Event| event.detail.unwrap_or_else(|| format!("{} {}", event.action.name(), event.resource));
    events(harness).into_iter().map(summary).collect()
}

fn set_auditing(harness: &mut Harness, is_enabled: bool) {
    let config =
        AlterableConfig { name: ENABLE.into(), value: Some(is_enabled.to_string()), ..Default::default() };
    let resources =
        vec![AlterConfigsResource { resource_type: 4, resource_name: String::new(), configs: vec![config] }];
    let response = harness.call(&IncrementalAlterConfigsRequest { resources, validate_only: false }, 1);
    assert_eq!(response.responses[0].error_code, 0);
}

#[test]
fn forwarded_change_has_the_author_of_its_client() {
    let mut harness = start(ON);
    let request = RequestId { connection: ConnectionId(8), sequence: 0 };
    let input = |api, version, listener, body: Vec<u8>| {
        testkit::node::request_input(ShardId(0), request, (api, version), listener, body.into())
    };
    let inner = input(ApiKey::CreateTopics, 7, "PLAINTEXT", create_topics(&[("orders", 1)]).to_vec(7));
    let NodeInput::FromShard(NodeMessage::Request(mut inner)) = inner else { panic!("not a request") };
    inner.context.principal = Principal::User("alice".into());
    inner.context.client_address = [10, 0, 0, 7].into();
    inner.context.client_id = Some("shop".into());

    harness.handle(input(ApiKey::Envelope, 0, "CONTROLLER", envelope::seal(&inner).to_vec(0)));
    harness.poll();
    assert_eq!(events(&mut harness), [], "the change is not committed");
    harness.run();

    let [event] = &events(&mut harness)[..] else { panic!("not one event") };
    assert_eq!(event.action, Action::TopicCreate);
    assert_eq!(event.author.principal, "User:alice");
    assert_eq!(event.author.address, Some([10, 0, 0, 7].into()));
    assert_eq!(event.author.client_id.as_deref(), Some("shop"));
}

#[test]
fn turning_auditing_off_and_on_has_events_around_a_gap() {
    let mut harness = start(ON);
    set_auditing(&mut harness, false);
    harness.create_topic("unseen", 1);
    set_auditing(&mut harness, true);
    harness.create_topic("orders", 1);

    assert_eq!(
        summaries(&mut harness),
        [
            "config.alter cluster",
            GapCause::Unaudited.detail(),
            "config.alter cluster",
            "topic.create topic orders"
        ]
    );
}

#[test]
fn request_with_the_maximum_number_of_records_has_its_event() {
    let mut harness = start(ON);
    harness.create_topic("large", RECORDS_PER_REQUEST_MAX as i32 - 1);
    assert_eq!(summaries(&mut harness), ["topic.create topic large"]);
}

#[test]
fn audit_topic_has_only_its_definition_and_is_deleted_only_while_auditing_is_off() {
    let mut harness = start(ON);
    let name = AUDIT_TOPIC.name;
    let mut create = |partition_count| {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        };
        let mut request = create_topics(&[(name, partition_count)]);
        request.topics[0].configs = AUDIT_TOPIC.configs.iter().map(config).collect();
        ErrorCode(harness.call(&request, 7).topics[0].error_code)
    };
    assert_eq!(create(1), ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(create(2), ErrorCode::NONE);

    let delete =
        DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 1000, ..Default::default() };
    assert_eq!(harness.call(&delete, 5).responses[0].error_code, ErrorCode::POLICY_VIOLATION.0);
    set_auditing(&mut harness, false);
    assert_eq!(harness.call(&delete, 5).responses[0].error_code, 0);
}
