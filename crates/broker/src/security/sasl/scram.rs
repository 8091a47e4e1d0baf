//! The SCRAM mechanisms, for users and for delegation tokens.
//!
//! Source: RFC 5802; KIP-84, KIP-48; Kafka `ScramSaslServer`, `ScramMessages`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_metadata::image::{self, ScramCredential};
use ottla_protocol::random::SecretRandom;
use ottla_protocol::scram::ScramMechanism;
use ottla_protocol::time::Timestamp;
use subtle::ConstantTimeEq;

use super::{
    Exchange, Failure, LoginContext, Step, StoredCredential, Success, decode_sasl_name, decoy, is_extension,
    split_gs2_header,
};
use crate::security::{Principal, delegation_token};

/// Number of iterations for a delegation token, as in Kafka.
const TOKEN_ITERATIONS: u32 = ScramMechanism::ITERATIONS_MIN;

/// An exchange that waits for the client's final message.
pub(super) struct Challenged {
    mechanism: ScramMechanism,
    account: Account,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The start of the signed text: both first messages, exactly as they were sent.
    transcript: String,
}

/// The identity that a client claims, with the secret that it must prove.
struct Account {
    principal: Principal,
    secret: Secret,
    expires_at: Option<Timestamp>,
    credential: StoredCredential,
}

enum Secret {
    Stored(Arc<ScramCredential>),
    /// The stand-in for an unknown user, whose login fails only at the proof.
    Decoy(Arc<ScramCredential>),
    /// A delegation token's password, whose keys are derived for each login.
    Token {
        password: String,
        salt: [u8; 16],
    },
}

struct ClientFirst<'a> {
    authorization_id: Option<String>,
    /// The message without its GS2 header.
    bare: &'a str,
    name: String,
    nonce: &'a str,
    is_token: bool,
}

struct ClientFinal<'a> {
    /// The message up to the proof. It is the last part of the signed text.
    without_proof: &'a str,
    nonce: &'a str,
    proof: Vec<u8>,
}

/// Handles the client's first message, and returns the challenge with the nonce, the salt and the number of
/// iterations.
pub(super) fn first(
    mechanism: ScramMechanism,
    message: &[u8],
    decoy_key: &[u8; 32],
    cx: &mut LoginContext<'_>,
) -> Result<Step, Failure> {
    let first = parse_first(message).ok_or_else(|| Failure::general("malformed first message"))?;
    let account = if first.is_token {
        token_account(&first.name, cx)?
    } else {
        // The decoy is made for every user, so that the time of the response does not depend on the name.
        let decoy = decoy::credential(decoy_key, mechanism, &first.name, cx.scram);
        user_account(mechanism, &first.name, decoy, cx)
    };
    if first.authorization_id.is_some_and(|id| id != first.name) {
        return Err(Failure::other_authorization_id());
    }

    let (salt, iterations) = match &account.secret {
        Secret::Stored(credential) | Secret::Decoy(credential) => {
            (&credential.salt[..], i64::from(credential.iterations))
        }
        Secret::Token { salt, .. } => (&salt[..], i64::from(TOKEN_ITERATIONS)),
    };
    if iterations < ScramMechanism::ITERATIONS_MIN.into() {
        return Err(Failure::general("the stored credential has too few iterations"));
    }

    let nonce = format!("{}{}", first.nonce, server_nonce(cx.secrets));
    let challenge = format!("r={nonce},s={},i={iterations}", BASE64.encode(salt));
    let transcript = format!("{},{challenge},", first.bare);
    let next = Challenged { mechanism, account, nonce, transcript };
    Ok(Step::Challenge(challenge.into_bytes(), Exchange::ScramFinal(Box::new(next))))
}

/// Returns the owner of the token that a first message names, or its user if that one has a credential for
/// any SCRAM mechanism.
pub(super) fn claimed_user(message: &[u8], cx: &LoginContext<'_>) -> Option<Arc<str>> {
    let first = parse_first(message)?;
    if first.is_token {
        let owner = &cx.tokens.by_id.get(first.name.as_str())?.owner;
        return Some(owner.strip_prefix("User:").unwrap_or(owner).into());
    }

    let mechanisms = [ScramMechanism::Sha256, ScramMechanism::Sha512];
    let mut keys = mechanisms.into_iter().map(|mechanism| credential_key(mechanism, &first.name));
    let exists = keys.any(|key| cx.scram.credentials.contains_key(&key));
    exists.then(|| first.name.into())
}

impl Challenged {
    /// Handles the client's final message.
    pub(super) fn finish(mut self, message: &[u8]) -> Result<Step, Failure> {
        let ClientFinal { without_proof, nonce, proof } =
            parse_final(message).ok_or_else(|| Failure::general("malformed final message"))?;

        // The whole nonce must be equal. Accepting one that merely ends with it would allow a replay
        // (CVE-2024-56128).
        if nonce != self.nonce {
            return Err(Failure::general(super::WRONG_NONCE));
        }

        self.transcript.push_str(without_proof);

        // The keys of a delegation token must first be derived, which is too slow for the shard's thread.
        let is_slow = matches!(self.account.secret, Secret::Token { .. });
        let check = move || self.check(&proof).map_or_else(Step::Failure, Step::Success);
        Ok(if is_slow { Step::verify(check) } else { check() })
    }

    /// Verifies the client's proof, and returns the login with the server's signature.
    fn check(self, proof: &[u8]) -> Result<Success, Failure> {
        let Self { mechanism, account, transcript, .. } = self;
        let (stored_key, server_key) = match &account.secret {
            Secret::Stored(credential) | Secret::Decoy(credential) => {
                (credential.stored_key.clone(), credential.server_key.clone())
            }
            Secret::Token { password, salt } => {
                let salted = mechanism.salted_password(password, salt, TOKEN_ITERATIONS);
                let record = mechanism.credential("", salt, &salted, TOKEN_ITERATIONS);
                (record.stored_key, record.server_key)
            }
        };

        // The proof is the client's key XOR the signature of the transcript. So the XOR with that signature
        // gives the key, whose hash must be the stored key.
        let signature = mechanism.hmac(&stored_key, transcript.as_bytes());
        let client_key: Vec<u8> = signature.iter().zip(proof).map(|(left, right)| left ^ right).collect();
        let is_proved = bool::from(mechanism.hash(&client_key).ct_eq(&stored_key));
        if matches!(account.secret, Secret::Decoy(_)) {
            return Err(Failure::general("unknown user"));
        }
        if proof.len() != signature.len() || !is_proved {
            return Err(Failure::general("wrong password"));
        }

        // The server proves in turn that it has the credential.
        let verifier = format!("v={}", BASE64.encode(mechanism.hmac(&server_key, transcript.as_bytes())));
        let Account { principal, expires_at, credential, .. } = account;
        Ok(Success {
            principal,
            token: Some(verifier.into_bytes()),
            expires_at,
            credential: Some(credential),
        })
    }
}

fn credential_key(mechanism: ScramMechanism, name: &str) -> (image::ScramMechanism, Arc<str>) {
    (image::ScramMechanism(mechanism.wire_id()), Arc::from(name))
}

/// Returns the account of the user `name`, which has the `decoy` if the user has no credential.
fn user_account(
    mechanism: ScramMechanism,
    name: &str,
    decoy: ScramCredential,
    cx: &LoginContext<'_>,
) -> Account {
    let key = credential_key(mechanism, name);
    let stored = cx.scram.credentials.get(&key);
    let credential = stored.map_or_else(|| Arc::new(decoy), Arc::clone);
    let secret = if stored.is_some() { Secret::Stored } else { Secret::Decoy };
    Account {
        principal: Principal::User(Arc::clone(&key.1)),
        secret: secret(Arc::clone(&credential)),
        expires_at: None,
        credential: StoredCredential::Password { key, credential },
    }
}

fn token_account(id: &str, cx: &mut LoginContext<'_>) -> Result<Account, Failure> {
    let secret = cx.token_secret.ok_or_else(|| Failure::general("delegation.token.secret.key is not set"))?;
    let token = cx.tokens.by_id.get(id).ok_or_else(|| Failure::general("unknown delegation token"))?;
    let owner = token.owner.split_once(':').map_or(token.owner.as_str(), |(_, name)| name);
    let password = BASE64.encode(delegation_token::hmac(secret, id));
    Ok(Account {
        principal: Principal::Token(owner.into()),
        secret: Secret::Token { password, salt: cx.secrets.bytes() },
        expires_at: Some(Timestamp(token.expiration_timestamp)),
        credential: StoredCredential::DelegationToken {
            id: id.into(),
            expiration_timestamp: token.expiration_timestamp,
        },
    })
}

/// Returns 128 random bits in base 36.
fn server_nonce(secrets: &mut SecretRandom) -> String {
    let bits = u128::from_be_bytes(secrets.bytes());
    (0..25).filter_map(|place| char::from_digit((bits / 36u128.pow(place) % 36) as u32, 36)).collect()
}

/// Parses `n,[a=name],n=name,r=nonce[,key=value...]`.
fn parse_first(message: &[u8]) -> Option<ClientFirst<'_>> {
    let (authorization_id, bare) = split_gs2_header(str::from_utf8(message).ok()?)?;
    let mut attributes = bare.split(',');
    let name = decode_sasl_name(attributes.next()?.strip_prefix("n=")?)?;
    let nonce = attributes.next()?.strip_prefix("r=")?;
    let is_printable = !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_printable || !attributes.clone().all(is_extension) {
        return None;
    }

    let token_flag = attributes.filter_map(|attribute| attribute.strip_prefix("tokenauth=")).next_back();
    let is_token = token_flag.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    Some(ClientFirst { authorization_id, bare, name, nonce, is_token })
}

/// Parses `c=binding,r=nonce[,key=value...],p=proof`.
/// As in Kafka, the binding is signed but not compared with the GS2 header.
fn parse_final(message: &[u8]) -> Option<ClientFinal<'_>> {
    let (without_proof, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
    let mut attributes = without_proof.split(',');
    BASE64.decode(attributes.next()?.strip_prefix("c=")?).ok()?;
    let nonce = attributes.next()?.strip_prefix("r=")?;
    if !attributes.all(is_extension) {
        return None;
    }

    Some(ClientFinal { without_proof, nonce, proof: BASE64.decode(proof).ok()? })
}
