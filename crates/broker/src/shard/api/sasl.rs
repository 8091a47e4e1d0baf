//! SaslHandshake and SaslAuthenticate after the login, or on a listener without SASL. As in Kafka, both fail
//! with `ILLEGAL_SASL_STATE`.
//!
//! Source: Kafka `KafkaApis.handleSaslHandshakeRequest`, `handleSaslAuthenticateRequest`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use ottla_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use ottla_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use ottla_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;

pub(crate) fn reject_handshake(_: &SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse::from_error(ErrorCode::ILLEGAL_SASL_STATE)
}

pub(crate) fn reject_authenticate(_: &SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_message: Some("SaslAuthenticate request received after successful authentication".to_owned()),
        ..SaslAuthenticateResponse::from_error(ErrorCode::ILLEGAL_SASL_STATE)
    }
}
