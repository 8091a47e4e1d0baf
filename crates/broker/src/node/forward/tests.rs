//! Tests of forwarding requests to the active controller.

use std::net::{IpAddr, Ipv4Addr};

use ottla_protocol::api::Listener;
use ottla_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use ottla_protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::envelope_request::EnvelopeRequest;

use super::*;
use crate::request::route::route;
use crate::request::{ConnectionId, RequestId, ShardId};

fn at(ms: u64) -> Monotonic {
    Monotonic(0) + Duration::from_millis(ms)
}

fn request<M: Message>(api_key: ApiKey, sequence: u64, connection: ConnectionId, body: &M) -> NodeRequest {
    let api_version = api_key.max_stable_version();
    let mut writer = Writer::new();
    body.encode(&mut writer, api_version);
    let context = RequestContext {
        api_key,
        api_version,
        correlation_id: i32::try_from(sequence).unwrap() + 100,
        client_id: Some("client".into()),
        client_address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7)),
        listener: "PLAINTEXT".into(),
        principal: crate::security::Principal::Anonymous,
        usage: None,
    };
    NodeRequest {
        shard: ShardId(0),
        request: RequestId { connection, sequence },
        context,
        body: writer.into_vec().into(),
        envelope: None,
    }
}

fn of_client(sequence: u64) -> NodeRequest {
    let connection = ConnectionId::new(ShardId(0), 3);
    request(ApiKey::DeleteTopics, sequence, connection, &DeleteTopicsRequest::default())
}

/// Acts as the controller: returns the context of the enveloped request, and an Envelope response with this
/// inner body.
fn controller_response(outgoing: &Outgoing, body: &[u8]) -> (RequestContext, Bytes) {
    let request = EnvelopeRequest::decode(&mut Reader::new(&outgoing.body), outgoing.api_version).unwrap();
    let (context, _) = envelope::open(&request, &"CONTROLLER".into()).unwrap();
    let mut inner = Writer::new();
    let start =
        frame::begin_response(&mut inner, context.api_key, context.api_version, context.correlation_id);
    inner.raw(body);
    frame::end_frame(&mut inner, start, 0).unwrap();
    let response = seal_response(Ok(inner.as_slice()));
    (context, response)
}

/// Returns the body of an Envelope response.
fn seal_response(response: Result<&[u8], ErrorCode>) -> Bytes {
    let context = of_client(0).context;
    let context = RequestContext { api_key: ApiKey::Envelope, api_version: 0, ..context };
    let frame = envelope::seal_response(&context, response).unwrap();
    let mut reader = Reader::new(&frame[frame::FRAME_LENGTH_SIZE..]);
    frame::decode_response_head(&mut reader, ApiKey::Envelope, 0).unwrap();
    let start = frame::FRAME_LENGTH_SIZE + reader.position();
    Bytes::from(frame).slice(start..)
}

#[test]
fn client_request_is_enveloped_and_response_is_unchanged() {
    let mut forwarder = Forwarder::new();
    assert!(forwarder.forward(of_client(5), at(1000)).is_none());
    let outgoing = forwarder.poll_outgoing(at(1)).unwrap();
    assert_eq!((outgoing.api_key, outgoing.deadline), (ApiKey::Envelope, at(1000)));
    assert!(forwarder.poll_outgoing(at(1)).is_none());
    let (inner, response) = controller_response(&outgoing, b"body");
    let original = of_client(5).context;
    assert_eq!(
        (inner.api_key, inner.api_version, inner.correlation_id, inner.client_id, inner.client_address),
        (
            original.api_key,
            original.api_version,
            original.correlation_id,
            original.client_id,
            original.client_address
        )
    );
    let forwarded = forwarder.on_response(outgoing.id, &response, at(2)).unwrap();
    let frame = forwarded.result.unwrap();
    let mut reader = Reader::new(&frame[4..]);
    let correlation_id =
        frame::decode_response_head(&mut reader, original.api_key, original.api_version).unwrap();
    assert_eq!(correlation_id, 105);
    assert_eq!(&frame[4 + reader.position()..], b"body");
    assert_eq!(i32::from_be_bytes(frame[..4].try_into().unwrap()), i32::try_from(frame.len() - 4).unwrap());
}

#[test]
fn requests_are_retried_in_order_until_controller_accepts_them() {
    let mut forwarder = Forwarder::new();
    for sequence in 0..3 {
        assert!(forwarder.forward(of_client(sequence), at(1000)).is_none());
    }
    let first = forwarder.poll_outgoing(at(1)).unwrap();
    let second = forwarder.poll_outgoing(at(1)).unwrap();
    forwarder.on_failure(first.id, at(2));
    let not_controller = seal_response(Err(ErrorCode::NOT_CONTROLLER));
    assert!(forwarder.on_response(second.id, &not_controller, at(3)).is_none());
    assert!(forwarder.poll_outgoing(at(4)).is_none());
    assert_eq!(forwarder.poll_deadline(), at(3) + RETRY_BACKOFF);
    forwarder.controller_changed();
    let order: Vec<_> =
        std::iter::from_fn(|| forwarder.poll_outgoing(at(4))).map(|outgoing| outgoing.id).collect();
    assert_eq!(order, [0, 1, 2]);
}

#[test]
fn expired_request_times_out_and_late_response_is_dropped() {
    let mut forwarder = Forwarder::new();
    assert!(forwarder.forward(of_client(0), at(10)).is_none());
    let outgoing = forwarder.poll_outgoing(at(1)).unwrap();
    assert!(forwarder.poll_expired(at(9)).is_none());
    assert_eq!(forwarder.poll_deadline(), at(10));
    let expired = forwarder.poll_expired(at(10)).unwrap();
    assert_eq!(expired.result.unwrap_err(), ErrorCode::REQUEST_TIMED_OUT);
    let (_, response) = controller_response(&outgoing, b"");
    assert!(forwarder.on_response(outgoing.id, &response, at(11)).is_none());
    assert_eq!(forwarder.poll_deadline(), Monotonic::NEVER);
}

#[test]
fn envelope_errors_reach_client_as_unknown_server_error() {
    let mut forwarder = Forwarder::new();
    for (id, body) in
        [seal_response(Err(ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE)), Bytes::from_static(b"?")]
            .into_iter()
            .enumerate()
    {
        assert!(forwarder.forward(of_client(0), at(10)).is_none());
        let outgoing = forwarder.poll_outgoing(at(1)).unwrap();
        assert_eq!(outgoing.id, id as u64);
        let forwarded = forwarder.on_response(outgoing.id, &body, at(2)).unwrap();
        assert_eq!(forwarded.result.unwrap_err(), ErrorCode::UNKNOWN_SERVER_ERROR);
    }
}

/// Without an envelope, the controller would authorize the request with the broker's principal.
#[test]
fn every_api_that_a_client_can_have_forwarded_is_enveloped() {
    let apis = ApiKey::ALL.iter().copied();
    let apis = apis.filter(|api| api.is_forwardable() && route(*api).handler(Listener::Broker).is_some());
    let apis: Vec<_> = apis.collect();
    assert!(apis.contains(&ApiKey::UpdateFeatures) && apis.contains(&ApiKey::DescribeQuorum));

    for api_key in apis {
        assert!(needs_envelope(&RequestContext { api_key, ..of_client(1).context }), "{api_key}");
    }
}

#[test]
fn inter_node_requests_are_sent_without_envelope() {
    let own = ConnectionId::internal(ShardId(0));
    let mut forwarder = Forwarder::new();
    let body = AllocateProducerIdsRequest { broker_id: 1, broker_epoch: 7 };
    assert!(forwarder.forward(request(ApiKey::AllocateProducerIds, 1, own, &body), at(1000)).is_none());
    let respond = |error_code: i16| {
        let response = AllocateProducerIdsResponse { error_code, ..Default::default() };
        let mut writer = Writer::new();
        response.encode(&mut writer, 0);
        Bytes::from(writer.into_vec())
    };
    let outgoing = forwarder.poll_outgoing(at(1)).unwrap();
    assert_eq!(outgoing.api_key, ApiKey::AllocateProducerIds);
    assert!(forwarder.on_response(outgoing.id, &respond(41), at(1)).is_none());
    let outgoing = forwarder.poll_outgoing(at(100)).unwrap();
    let forwarded = forwarder.on_response(outgoing.id, &respond(0), at(101)).unwrap();
    assert!(forwarded.result.is_ok());
    // A request that the broker makes for a client, as for automatic topic creation, has an envelope.
    let create = request(ApiKey::DeleteTopics, 2, own, &DeleteTopicsRequest::default());
    assert!(forwarder.forward(create, at(1000)).is_none());
    assert_eq!(forwarder.poll_outgoing(at(200)).unwrap().api_key, ApiKey::Envelope);
}

#[test]
fn malformed_envelopes_are_rejected() {
    let good = envelope::seal(&of_client(0));
    let code = |corrupt: fn(&mut EnvelopeRequest)| {
        let mut corrupted = good.clone();
        corrupt(&mut corrupted);
        envelope::open(&corrupted, &"CONTROLLER".into()).map(|_| ()).map_err(|code| code.0)
    };
    assert_eq!(code(|_| {}), Ok(()));
    assert_eq!(code(|envelope| envelope.request_principal = None), Err(97));
    assert_eq!(code(|envelope| envelope.request_principal = Some(Bytes::from_static(&[0, 9]))), Err(97));
    assert_eq!(code(|envelope| envelope.client_host_address = Bytes::from_static(&[1, 2, 3])), Err(42));
    assert_eq!(code(|envelope| envelope.request_data = Bytes::from_static(&[0, 20])), Err(35));
    // Fetch is not forwardable.
    let fetch = || {
        let mut writer = Writer::new();
        let start = frame::begin_request(&mut writer, ApiKey::Fetch, 12, 1, None);
        frame::end_frame(&mut writer, start, 0).unwrap();
        Bytes::from(writer.into_vec()).slice(4..)
    };
    let mut corrupted = good.clone();
    corrupted.request_data = fetch();
    assert_eq!(envelope::open(&corrupted, &"CONTROLLER".into()).unwrap_err().0, 42);
}

#[test]
fn own_topic_creation_has_no_envelope_and_is_retried_at_next_controller() {
    use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
    use ottla_protocol::messages::create_topics_response::CreatableTopicResult;

    let own = ConnectionId::internal(ShardId(0));
    let mut create = request(ApiKey::CreateTopics, 1, own, &CreateTopicsRequest::default());
    create.context.principal = Principal::Internal;
    assert_eq!(envelope::seal(&create).request_principal, None);
    let mut forwarder = Forwarder::new();
    assert!(forwarder.forward(create, at(1000)).is_none());
    for (now, error_code, is_done) in [(at(1), 41, false), (at(100), 0, true)] {
        let outgoing = forwarder.poll_outgoing(now).unwrap();
        assert_eq!(outgoing.api_key, ApiKey::CreateTopics);
        let topics = vec![CreatableTopicResult { error_code, ..Default::default() }];
        let body = CreateTopicsResponse { topics, ..Default::default() }.to_vec(outgoing.api_version);
        assert_eq!(forwarder.on_response(outgoing.id, &body.into(), now).is_some(), is_done);
    }
}

#[test]
fn envelope_carries_principal_in_kafka_format() {
    for (principal, bytes) in [
        (Principal::User("admin".into()), &b"\0\0\x05User\x06admin\0\0"[..]),
        (Principal::Token("admin".into()), b"\0\0\x05User\x06admin\x01\0"),
        (Principal::Anonymous, b"\0\0\x05User\x0aANONYMOUS\0\0"),
    ] {
        let mut request = of_client(0);
        request.context.principal = principal.clone();
        let sealed = envelope::seal(&request);
        assert_eq!(sealed.request_principal.as_deref(), Some(bytes));
        assert_eq!(envelope::open(&sealed, &"CONTROLLER".into()).unwrap().0.principal, principal);
    }
    let request_principal = Some(Bytes::from_static(b"\0\0\x05Role\x06admin\0\0"));
    let sealed = EnvelopeRequest { request_principal, ..envelope::seal(&of_client(0)) };
    assert_eq!(envelope::open(&sealed, &"CONTROLLER".into()).unwrap_err().0, 97);
}
