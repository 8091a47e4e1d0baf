//! Tests of this node's controller with other brokers.

use ottla_metadata::features::supported_features;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::{self, BrokerRegistrationRequest, Feature};
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::{BrokerId, Uuid};

use super::*;
use crate::node::forward::envelope;
use crate::peer::{PeerError, PeerResponse};

const OTHER: BrokerId = BrokerId(2);

fn registration() -> BrokerRegistrationRequest {
    let feature = |(name, range): (&str, ottla_metadata::features::VersionRange)| Feature {
        name: name.into(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    };
    BrokerRegistrationRequest {
        broker_id: OTHER.0,
        cluster_id: "MkU3OEVBNTcwNTJENDM2Qg".into(),
        incarnation_id: Uuid::from_u128(4711),
        listeners: vec![broker_registration_request::Listener {
            name: "PLAINTEXT".into(),
            host: "other".into(),
            port: 9092,
            security_protocol: 0,
        }],
        features: supported_features().into_iter().map(feature).collect(),
        log_dirs: vec![Uuid::from_u128(4712)],
        ..Default::default()
    }
}

/// Returns a node and the epoch of a second broker that is registered, unfenced and reachable.
fn cluster() -> (Harness, i64) {
    cluster_with_probe_results(&[PeerError::Disconnected; 2])
}

fn cluster_with_probe_results(results: &[PeerError]) -> (Harness, i64) {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    let response = harness.call(&registration(), 4);
    assert_eq!(response.error_code, 0);
    assert!(harness.node.image().cluster.broker(OTHER).unwrap().fenced);
    heartbeat(&mut harness, response.broker_epoch);
    assert!(!harness.node.image().cluster.broker(OTHER).unwrap().fenced);
    for result in results {
        let probes = take_probes(&mut harness);
        assert_eq!(probes.len(), 1);
        harness.handle(NodeInput::PeerResponse(PeerResponse::to(&probes[0], Err(*result))));
    }
    harness.effects.clear();
    (harness, response.broker_epoch)
}

fn heartbeat(harness: &mut Harness, broker_epoch: i64) {
    let current_metadata_offset = harness.node.image().provenance.last_contained_offset.0;
    let request = BrokerHeartbeatRequest {
        broker_id: OTHER.0,
        broker_epoch,
        current_metadata_offset,
        ..Default::default()
    };
    assert_eq!(harness.call(&request, 1).error_code, 0);
}

fn is_fenced(harness: &Harness) -> bool {
    harness.node.image().cluster.broker(OTHER).unwrap().fenced
}

/// Removes and returns the probes that the node has sent.
fn take_probes(harness: &mut Harness) -> Vec<crate::peer::PeerRequest> {
    harness.poll();
    let effects = std::mem::take(&mut harness.effects);
    let probe = |effect| match effect {
        NodeEffect::SendToPeer(request) if request.body.api_key() == ApiKey::ApiVersions => Some(request),
        _ => None,
    };
    effects.into_iter().filter_map(probe).collect()
}

#[test]
fn unresponsive_broker_is_fenced_on_session_expiry() {
    let (mut harness, broker_epoch) = cluster();
    harness.advance(Duration::from_secs(8));
    heartbeat(&mut harness, broker_epoch);
    harness.advance(Duration::from_millis(8_999));
    assert!(!is_fenced(&harness));
    harness.advance(Duration::from_secs(1));
    assert!(is_fenced(&harness));
    heartbeat(&mut harness, broker_epoch);
    assert!(!is_fenced(&harness));
}

#[test]
fn killed_broker_is_fenced_when_probe_is_refused() {
    let (mut harness, _) = cluster();
    harness.handle(NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection: ConnectionId(7) }));
    let probes = take_probes(&mut harness);
    assert_eq!((probes.len(), &*probes[0].to.host, probes[0].to.port), (1, "other", 9092));
    harness.handle(NodeInput::PeerResponse(PeerResponse::to(&probes[0], Err(PeerError::Refused))));
    harness.run();
    assert!(is_fenced(&harness));
}

#[test]
fn never_reached_broker_is_not_fenced_when_probe_is_refused() {
    for results in [
        // The broker advertises `localhost`, and the controller runs in another container.
        &[PeerError::Refused][..],
        // The probe used a connection to the broker's previous process, and the new one does not listen yet.
        &[PeerError::Disconnected, PeerError::Refused],
        &[PeerError::TimedOut, PeerError::Refused],
        &[PeerError::TimedOut, PeerError::TimedOut],
    ] {
        let (mut harness, _) = cluster_with_probe_results(results);
        harness.handle(NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection: ConnectionId(7) }));
        let probes = take_probes(&mut harness);
        harness.handle(NodeInput::PeerResponse(PeerResponse::to(&probes[0], Err(PeerError::Refused))));
        harness.run();
        assert!(!is_fenced(&harness), "{results:?}");
    }
}

#[test]
fn broker_with_inconclusive_probe_is_not_fenced() {
    let (mut harness, broker_epoch) = cluster();
    harness.handle(NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection: ConnectionId(7) }));
    let probes = take_probes(&mut harness);
    harness.handle(NodeInput::PeerResponse(PeerResponse::to(&probes[0], Err(PeerError::TimedOut))));
    // A heartbeat arrives before the next probe.
    heartbeat(&mut harness, broker_epoch);
    harness.advance(Duration::from_secs(1));
    assert!(take_probes(&mut harness).is_empty());
    assert!(!is_fenced(&harness));
}

#[test]
fn restarted_broker_does_not_wait_for_previous_session() {
    let (mut harness, previous_epoch) = cluster();
    let next_incarnation =
        BrokerRegistrationRequest { incarnation_id: Uuid::from_u128(4713), ..registration() };
    let rejected = ErrorCode::DUPLICATE_BROKER_REGISTRATION;
    assert_eq!(ErrorCode::from(harness.call(&next_incarnation, 4).error_code), rejected);
    harness.handle(NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection: ConnectionId(7) }));
    // A registration with other directories may come from a different broker.
    let other =
        BrokerRegistrationRequest { log_dirs: vec![Uuid::from_u128(4714)], ..next_incarnation.clone() };
    assert_eq!(ErrorCode::from(harness.call(&other, 4).error_code), rejected);
    let response = harness.call(&next_incarnation, 4);
    assert_eq!(response.error_code, 0);
    assert!(response.broker_epoch > previous_epoch && is_fenced(&harness));
}

#[test]
fn registration_with_id_of_only_node_is_always_rejected() {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    let duplicate = BrokerRegistrationRequest { broker_id: 1, ..registration() };
    for _ in 0..3 {
        let error = ErrorCode::from(harness.call(&duplicate, 4).error_code);
        assert_eq!(error, ErrorCode::DUPLICATE_BROKER_REGISTRATION);
        harness.advance(Duration::from_secs(20));
    }
}

#[test]
fn configs_of_another_broker_are_accepted_only_when_forwarded() {
    let (mut harness, _) = cluster();
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 4,
            resource_name: OTHER.to_string(),
            configs: vec![AlterableConfig {
                name: "leader.replication.throttled.rate".into(),
                config_operation: 0,
                value: Some("1000".into()),
            }],
        }],
        validate_only: false,
    };
    let rejected = harness.call(&request, 1).responses.remove(0);
    assert_eq!(ErrorCode::from(rejected.error_code), ErrorCode::INVALID_REQUEST);
    let forwarded = NodeRequest {
        shard: ShardId(0),
        request: RequestId { connection: ConnectionId(1), sequence: 0 },
        context: RequestContext {
            api_key: IncrementalAlterConfigsRequest::API_KEY,
            api_version: 1,
            correlation_id: 1,
            client_id: None,
            client_address: [10, 0, 0, 1].into(),
            listener: "PLAINTEXT".into(),
            principal: crate::security::Principal::Anonymous,
            usage: None,
        },
        body: request.to_vec(1).into(),
        envelope: None,
    };
    let response = harness.call(&envelope::seal(&forwarded), 0);
    let data = response.response_data.unwrap();
    let mut reader = Reader::new(&data);
    ottla_protocol::frame::decode_response_head(&mut reader, forwarded.context.api_key, 1).unwrap();
    let accepted = <IncrementalAlterConfigsRequest as Request>::Response::decode(&mut reader, 1).unwrap();
    assert_eq!(accepted.responses[0].error_code, 0);
}

#[test]
fn forwarded_request_gets_envelope_response() {
    let (mut harness, _) = cluster();
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name: Some("a".into()), ..Default::default() }],
        timeout_ms: 1000,
        ..Default::default()
    };
    let context = RequestContext {
        api_key: DeleteTopicsRequest::API_KEY,
        api_version: 6,
        correlation_id: 1234,
        client_id: Some("client".into()),
        client_address: [10, 0, 0, 1].into(),
        listener: "PLAINTEXT".into(),
        principal: crate::security::Principal::Anonymous,
        usage: None,
    };
    let forwarded = NodeRequest {
        shard: ShardId(0),
        request: RequestId { connection: ConnectionId(1), sequence: 0 },
        context: context.clone(),
        body: request.to_vec(6).into(),
        envelope: None,
    };
    let response = harness.call(&envelope::seal(&forwarded), 0);
    assert_eq!(response.error_code, 0);
    let data = response.response_data.unwrap();
    let mut reader = Reader::new(&data);
    let correlation_id =
        ottla_protocol::frame::decode_response_head(&mut reader, context.api_key, 6).unwrap();
    let inner = <DeleteTopicsRequest as Request>::Response::decode(&mut reader, 6).unwrap();
    assert_eq!((correlation_id, inner.responses[0].error_code), (1234, 3));
    // An API that clients may not call is rejected inside an envelope too.
    let heartbeat = NodeRequest {
        context: RequestContext { api_key: BrokerHeartbeatRequest::API_KEY, api_version: 1, ..context },
        body: BrokerHeartbeatRequest::default().to_vec(1).into(),
        ..forwarded
    };
    assert_eq!(harness.call(&envelope::seal(&heartbeat), 0).error_code, 42);
}
