//! A SASL listener with known users, and builders for the messages of a login.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use ottla_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use ottla_protocol::scram::ScramMechanism;
use ottla_protocol::time::Timestamp;

use crate::security::sasl::{
    EnabledMechanism, Jwt, JwtError, JwtValidator, Mechanism, SMALL_FRAME_SIZE_MAX, SaslListener,
};

/// The delay of a failed login.
pub const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// `sasl.server.max.receive.size`.
pub const RECEIVE_SIZE_MAX: usize = 512 << 10;

/// Returns a listener with PLAIN, both SCRAM mechanisms and OAUTHBEARER.
///
/// PLAIN has the users `alice` and `bob`, with the passwords `alice-secret` and `bob-secret`. A valid bearer
/// token has the form `<subject>.<expiry in milliseconds>`. The nodes log in as the SCRAM user `node`.
pub fn listener(session_lifetime_max: Option<Duration>) -> Arc<SaslListener> {
    let mechanisms = [
        Mechanism::Plain([("alice", "alice-secret"), ("bob", "bob-secret")].into_iter().collect()),
        Mechanism::Scram(ScramMechanism::Sha256),
        Mechanism::Scram(ScramMechanism::Sha512),
        Mechanism::OAuthBearer(Arc::new(TextTokens)),
    ];
    let enable = |mechanism| EnabledMechanism {
        mechanism,
        session_lifetime_max,
        frame_size_max: SMALL_FRAME_SIZE_MAX,
    };
    let mechanisms = mechanisms.map(enable).into();
    Arc::new(SaslListener {
        mechanisms,
        receive_size_max: RECEIVE_SIZE_MAX,
        failure_delay: FAILURE_DELAY,
        node_user: Some("node".to_owned()),
        decoy_key: [7; 32],
    })
}

struct TextTokens;

impl JwtValidator for TextTokens {
    fn validate(&self, token: &str, _: Timestamp) -> Result<Jwt, JwtError> {
        let parsed =
            token.split_once('.').and_then(|(subject, expiry)| Some((subject, expiry.parse().ok()?)));
        let (subject, expiry) = parsed.ok_or(JwtError::Invalid("malformed token"))?;
        Ok(Jwt { subject: subject.to_owned(), expires_at: Timestamp(expiry) })
    }
}

/// Returns the handshake for a mechanism.
pub fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest { mechanism: mechanism.to_owned() }
}

/// Returns the request that carries a token.
pub fn authenticate(token: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(token.as_bytes()) }
}

/// Returns OAUTHBEARER's first message.
pub fn bearer(token: &str) -> String {
    format!("n,,\x01auth=Bearer {token}\x01\x01")
}

/// Returns the record of a SCRAM user.
pub fn scram_user(mechanism: ScramMechanism, name: &str, password: &str) -> MetadataRecord {
    let salted = mechanism.salted_password(password, b"salt", ScramMechanism::ITERATIONS_MIN);
    mechanism.credential(name, b"salt", &salted, ScramMechanism::ITERATIONS_MIN).into()
}

/// Returns the client's final SCRAM message, and the server's final message that the client expects. The
/// final nonce is `nonce_prefix` followed by the nonce in `server_first`.
pub fn scram_final(
    mechanism: ScramMechanism,
    password: &str,
    client_first: &str,
    server_first: &str,
    nonce_prefix: &str,
) -> (String, String) {
    let attribute = |name| server_first.split(',').find_map(|it| it.strip_prefix(name)).unwrap();
    let salt = BASE64.decode(attribute("s=")).unwrap();
    let salted = mechanism.salted_password(password, &salt, attribute("i=").parse().unwrap());
    let without_proof = format!("c=biws,r={nonce_prefix}{}", attribute("r="));
    let signed = format!("{},{server_first},{without_proof}", client_first.splitn(3, ',').last().unwrap());
    let client_key = mechanism.hmac(&salted, b"Client Key");
    let signature = mechanism.hmac(&mechanism.hash(&client_key), signed.as_bytes());
    let proof: Vec<u8> = client_key.iter().zip(signature).map(|(left, right)| left ^ right).collect();
    let verifier = mechanism.hmac(&mechanism.hmac(&salted, b"Server Key"), signed.as_bytes());
    (format!("{without_proof},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(verifier)))
}
