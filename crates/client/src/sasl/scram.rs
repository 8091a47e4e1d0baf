//! The client's messages of a SCRAM login. Source: RFC 5802; Kafka `ScramSaslClient`.

use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_protocol::scram::ScramMechanism;
use subtle::ConstantTimeEq;

use crate::error::AuthenticationError;

/// Base64 of the GS2 header `n,,`: no channel binding and no authorization id.
const CHANNEL_BINDING: &str = "biws";

/// A user's password or a delegation token.
pub(super) struct Scram {
    pub(super) mechanism: ScramMechanism,
    username: String,
    password: Arc<str>,
    is_token: bool,
    /// The latest derivation, which takes milliseconds. All brokers send the same salt for one user.
    cache: Mutex<Option<SaltedPassword>>,
}

struct SaltedPassword {
    salt: Vec<u8>,
    iterations: u32,
    value: Vec<u8>,
}

impl Scram {
    pub(super) fn new(mechanism: ScramMechanism, username: String, password: String) -> Self {
        Self { mechanism, username, password: password.into(), is_token: false, cache: Mutex::default() }
    }

    /// Marks the user name as the id of a delegation token.
    pub(super) fn for_token(self) -> Self {
        Self { is_token: true, ..self }
    }

    /// Returns the name of the user, or `None` for a delegation token.
    pub(super) fn user(&self) -> Option<&str> {
        (!self.is_token).then_some(self.username.as_str())
    }

    /// Starts a login, and returns the client-first message.
    pub(super) fn start(&self) -> Result<(ScramLogin<'_>, String), AuthenticationError> {
        let mut nonce = [0; 24];
        getrandom::fill(&mut nonce).map_err(|error| AuthenticationError::Unavailable(error.to_string()))?;
        Ok(self.start_with_nonce(URL_SAFE_NO_PAD.encode(nonce)))
    }

    fn start_with_nonce(&self, nonce: String) -> (ScramLogin<'_>, String) {
        let name = self.username.replace('=', "=3D").replace(',', "=2C");
        let extension = if self.is_token { ",tokenauth=true" } else { "" };
        let first_bare = format!("n={name},r={nonce}{extension}");
        let message = format!("n,,{first_bare}");
        (ScramLogin { scram: self, nonce, first_bare, server_signature: None }, message)
    }

    async fn salted_password(&self, salt: Vec<u8>, iterations: u32) -> Result<Vec<u8>, AuthenticationError> {
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) =
            cache().as_ref().filter(|cached| cached.salt == salt && cached.iterations == iterations)
        {
            return Ok(cached.value.clone());
        }

        // Derive the key on the blocking pool, because the caller may be a shard of a broker, which must not
        // stall.
        let mechanism = self.mechanism;
        let password = Arc::clone(&self.password);
        let derived = tokio::task::spawn_blocking(move || {
            let value = mechanism.salted_password(&password, &salt, iterations);
            SaltedPassword { salt, iterations, value }
        });
        let derived = derived.await.map_err(|error| AuthenticationError::Unavailable(error.to_string()))?;
        Ok(cache().insert(derived).value.clone())
    }
}

/// A SCRAM login in progress.
pub(crate) struct ScramLogin<'a> {
    scram: &'a Scram,
    nonce: String,
    first_bare: String,
    /// The signature that the broker must return, once the client-final message has been built.
    server_signature: Option<Vec<u8>>,
}

impl ScramLogin<'_> {
    /// Handles the server-first message and returns the client-final message, or verifies the server-final
    /// message and returns `None`.
    pub(super) async fn on_challenge(
        &mut self,
        challenge: &[u8],
    ) -> Result<Option<String>, AuthenticationError> {
        let challenge = str::from_utf8(challenge).map_err(|_| invalid("a SCRAM message is not UTF-8"))?;
        match &self.server_signature {
            Some(expected) => verify(challenge, expected).map(|()| None),
            None => self.final_message(challenge).await.map(Some),
        }
    }

    /// Checks the server-first message, and returns the client-final message with the client's proof.
    async fn final_message(&mut self, server_first: &str) -> Result<String, AuthenticationError> {
        let (nonce, salt, iterations) = parse_server_first(server_first)
            .ok_or_else(|| invalid("its first SCRAM message is malformed"))?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(invalid("its SCRAM nonce does not extend the client's"));
        }

        // Too few iterations make the proof cheap to crack, and too many exhaust the client's CPU.
        let min = ScramMechanism::ITERATIONS_MIN;
        let max = ScramMechanism::ITERATIONS_MAX;
        if !(min..=max).contains(&iterations) {
            return Err(invalid(&format!("it requires {iterations} SCRAM iterations, not {min} to {max}")));
        }

        let mechanism = self.scram.mechanism;
        let salted = self.scram.salted_password(salt, iterations).await?;
        let without_proof = format!("c={CHANNEL_BINDING},r={nonce}");
        let signed = format!("{},{server_first},{without_proof}", self.first_bare);

        // The proof is the client key, masked with a signature of all messages so far.
        let client_key = mechanism.hmac(&salted, b"Client Key");
        let signature = mechanism.hmac(&mechanism.hash(&client_key), signed.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, mask)| key ^ mask).collect();

        // Only a broker that has the user's credential can return this signature.
        let server_key = mechanism.hmac(&salted, b"Server Key");
        self.server_signature = Some(mechanism.hmac(&server_key, signed.as_bytes()));
        Ok(format!("{without_proof},p={}", STANDARD.encode(proof)))
    }
}

/// Returns the nonce, the salt and the iteration count.
fn parse_server_first(message: &str) -> Option<(&str, Vec<u8>, u32)> {
    let mut attributes = message.split(',');
    let mut next = |prefix: &str| attributes.next()?.strip_prefix(prefix);
    Some((next("r=")?, STANDARD.decode(next("s=")?).ok()?, next("i=")?.parse().ok()?))
}

fn verify(server_final: &str, expected: &[u8]) -> Result<(), AuthenticationError> {
    let first = server_final.split(',').next().unwrap_or_default();
    if let Some(error) = first.strip_prefix("e=") {
        return Err(AuthenticationError::Rejected(error.to_owned()));
    }

    let signature = first.strip_prefix("v=").and_then(|text| STANDARD.decode(text).ok());
    match signature {
        Some(signature) if bool::from(signature.ct_eq(expected)) => Ok(()),
        _ => Err(invalid("its SCRAM signature is wrong, so it does not have this user's credential")),
    }
}

fn invalid(reason: &str) -> AuthenticationError {
    AuthenticationError::UntrustedBroker(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    // The exchange of RFC 7677, section 3.
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const SERVER_FIRST: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const CLIENT_FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn scram(username: &str) -> Scram {
        Scram::new(ScramMechanism::Sha256, username.into(), "pencil".into())
    }

    #[tokio::test]
    async fn login_matches_rfc_7677_with_fresh_and_cached_key() {
        let scram = scram("user");
        for _ in 0..2 {
            let (mut login, first) = scram.start_with_nonce(NONCE.into());
            assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
            assert_eq!(login.on_challenge(SERVER_FIRST.as_bytes()).await.unwrap().unwrap(), CLIENT_FINAL);
            assert_eq!(login.on_challenge(SERVER_FINAL.as_bytes()).await.unwrap(), None);
        }
    }

    #[test]
    fn name_is_escaped_and_token_is_marked() {
        assert_eq!(
            scram("a=b,c").for_token().start_with_nonce("x".into()).1,
            "n,,n=a=3Db=2Cc,r=x,tokenauth=true"
        );
    }

    #[tokio::test]
    async fn hostile_server_messages_are_rejected() {
        let scram = scram("user");
        for first in [
            SERVER_FIRST.replace("i=4096", "i=1"),
            SERVER_FIRST.replace("i=4096", "i=2000000000"),
            SERVER_FIRST.replace("r=rOpr", "r=xOpr"),
            format!("r={NONCE},s=AAAA,i=4096"),
            format!("m=required,{SERVER_FIRST}"),
            String::new(),
        ] {
            let result = scram.start_with_nonce(NONCE.into()).0.on_challenge(first.as_bytes()).await;
            assert!(matches!(result, Err(AuthenticationError::UntrustedBroker(_))), "{first}");
        }
        for last in [&SERVER_FINAL.replace("6rri", "7rri"), "v=", ""] {
            let mut login = scram.start_with_nonce(NONCE.into()).0;
            login.on_challenge(SERVER_FIRST.as_bytes()).await.unwrap();
            let result = login.on_challenge(last.as_bytes()).await;
            assert!(matches!(result, Err(AuthenticationError::UntrustedBroker(_))), "{last}");
        }
    }
}
