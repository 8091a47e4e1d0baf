//! The Envelope API, in which a broker forwards a client's request to the active controller and receives the
//! response (KIP-590).
//!
//! Source: Kafka `ForwardingManager`, `EnvelopeUtils`, `RequestContext.buildResponseEnvelopePayload`.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::{self, FRAME_LENGTH_SIZE};
use ottla_protocol::messages::Message;
use ottla_protocol::messages::default_principal_data::DefaultPrincipalData;
use ottla_protocol::messages::envelope_request::EnvelopeRequest;
use ottla_protocol::messages::envelope_response::EnvelopeResponse;
use ottla_protocol::wire::{Reader, Writer};

use crate::message::{NodeRequest, NodeResponse};
use crate::request::RequestContext;
use crate::security::Principal;

/// The only version of the serialized principal.
const PRINCIPAL_VERSION: i16 = 0;
/// The type of every principal that Ottla creates.
const USER_TYPE: &str = "User";

/// Wraps a request in an envelope, exactly as its client sent it.
#[must_use]
pub fn seal(request: &NodeRequest) -> EnvelopeRequest {
    let context = &request.context;
    let mut data = Writer::new();
    let key = context.api_key;
    let version = context.api_version;
    let _ =
        frame::begin_request(&mut data, key, version, context.correlation_id, context.client_id.as_deref());
    data.raw(&request.body);

    let client_host_address = match context.client_address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    };
    EnvelopeRequest {
        request_data: Bytes::from(data.into_vec()).slice(FRAME_LENGTH_SIZE..),
        request_principal: encode_principal(&context.principal),
        client_host_address,
    }
}

/// Serializes a client's principal. The internal principal has no serialized form, so that an envelope can
/// never give a request the rights of the node, or those of another user.
fn encode_principal(principal: &Principal) -> Option<Bytes> {
    let token_authenticated = match principal {
        Principal::Anonymous | Principal::User(_) => false,
        Principal::Token(_) => true,
        Principal::Internal => return None,
    };

    let data =
        DefaultPrincipalData { r#type: USER_TYPE.into(), name: principal.name().into(), token_authenticated };
    let mut writer = Writer::new();
    writer.i16(PRINCIPAL_VERSION);
    data.encode(&mut writer, PRINCIPAL_VERSION);
    Some(Bytes::from(writer.into_vec()))
}

/// Deserializes a principal, or returns `None` if it is malformed or not a user. Only a custom principal
/// builder creates other types.
fn decode_principal(bytes: &[u8]) -> Option<Principal> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().ok().filter(|version| *version == PRINCIPAL_VERSION)?;
    let data = DefaultPrincipalData::decode(&mut reader, version).ok()?;
    (data.r#type == USER_TYPE).then(|| match data.name.as_str() {
        name if data.token_authenticated => Principal::Token(name.into()),
        Principal::ANONYMOUS_NAME => Principal::Anonymous,
        name => Principal::User(name.into()),
    })
}

/// Unwraps an envelope that arrived on `listener`. Returns the inner request's context and body.
///
/// Errors: `PRINCIPAL_DESERIALIZATION_FAILURE`; `UNSUPPORTED_VERSION` if the inner header cannot be decoded;
/// `INVALID_REQUEST` for a malformed address, or an API that is not forwardable.
pub fn open(envelope: &EnvelopeRequest, listener: &Arc<str>) -> Result<(RequestContext, Bytes), ErrorCode> {
    let principal = envelope.request_principal.as_deref().and_then(decode_principal);
    let principal = principal.ok_or(ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE)?;

    let client_address = match *envelope.client_host_address {
        [a, b, c, d] => IpAddr::from([a, b, c, d]),
        _ => {
            let octets = <[u8; 16]>::try_from(&*envelope.client_host_address);
            IpAddr::from(octets.map_err(|_| ErrorCode::INVALID_REQUEST)?)
        }
    };

    let head =
        frame::decode_request_head(&envelope.request_data).map_err(|_| ErrorCode::UNSUPPORTED_VERSION)?;
    if !head.api_key.is_forwardable() || !head.is_version_known() {
        return Err(ErrorCode::INVALID_REQUEST);
    }

    let context = RequestContext {
        api_key: head.api_key,
        api_version: head.api_version,
        correlation_id: head.correlation_id,
        client_id: head.client_id.map(Into::into),
        client_address,
        listener: Arc::clone(listener),
        principal,
        usage: None,
    };
    Ok((context, envelope.request_data.slice(head.body_start..)))
}

/// Builds the response to a request, in an envelope if the request came in one. `None` closes the client's
/// connection.
pub(crate) fn respond(request: &NodeRequest, frame: Option<Vec<u8>>) -> NodeResponse {
    let frame = match &request.envelope {
        None => frame,
        // On `UNSUPPORTED_VERSION` the forwarding broker closes its client's connection.
        Some(outer) => seal_response(outer, frame.as_deref().ok_or(ErrorCode::UNSUPPORTED_VERSION)),
    };
    NodeResponse { shard: request.shard, request: request.request, frame }
}

/// Wraps a response frame, or an error, in the response frame of the Envelope request with this `context`.
#[must_use]
pub fn seal_response(context: &RequestContext, response: Result<&[u8], ErrorCode>) -> Option<Vec<u8>> {
    let envelope = match response {
        Ok(frame) => EnvelopeResponse {
            response_data: frame.get(FRAME_LENGTH_SIZE..).map(Bytes::copy_from_slice),
            error_code: ErrorCode::NONE.into(),
        },
        Err(code) => EnvelopeResponse { response_data: None, error_code: code.into() },
    };

    let mut writer = Writer::new();
    let version = context.api_version;
    let start = frame::begin_response(&mut writer, ApiKey::Envelope, version, context.correlation_id);
    envelope.encode(&mut writer, version);
    frame::end_frame(&mut writer, start, 0).ok()?;
    Some(writer.into_vec())
}

/// Extracts the client's response frame from the body of an Envelope response.
///
/// Errors: the envelope's error code, or `UNKNOWN_SERVER_ERROR` if it cannot be decoded.
pub fn open_response(body: &Bytes, version: i16) -> Result<Vec<u8>, ErrorCode> {
    let envelope = EnvelopeResponse::decode(&mut Reader::shared(body).trusted(), version)
        .map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    let code = ErrorCode::from(envelope.error_code);
    if code != ErrorCode::NONE {
        return Err(code);
    }

    let data = envelope.response_data.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
    let length = i32::try_from(data.len()).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    let mut response = Vec::with_capacity(FRAME_LENGTH_SIZE + data.len());
    response.extend_from_slice(&length.to_be_bytes());
    response.extend_from_slice(&data);
    Ok(response)
}
