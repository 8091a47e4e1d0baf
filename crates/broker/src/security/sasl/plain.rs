//! The PLAIN mechanism. Source: RFC 4616; Kafka `PlainSaslServer`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::{Failure, Success};
use crate::security::Principal;

/// The users of a listener's PLAIN mechanism. Collect it from pairs of name and password.
///
/// It keeps hashes, so that the time of a comparison does not depend on the length of the right password.
pub struct PlainUsers(BTreeMap<String, [u8; 32]>);

impl<'a> FromIterator<(&'a str, &'a str)> for PlainUsers {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(users: I) -> Self {
        Self(
            users
                .into_iter()
                .map(|(name, password)| (name.to_owned(), hash(password.as_bytes())))
                .collect_map(),
        )
    }
}

impl PlainUsers {
    /// Returns `true` if `user` has a password.
    pub(super) fn contains(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    /// Returns the user that `message` names, if that user exists.
    pub(super) fn claimed_user(&self, message: &[u8]) -> Option<Arc<str>> {
        let name = message.split(|byte| *byte == 0).nth(1)?;
        let name = str::from_utf8(name).ok()?;
        self.contains(name).then(|| name.into())
    }

    /// Checks the message `authzid NUL name NUL password`.
    pub(super) fn authenticate(&self, message: &[u8]) -> Result<Success, Failure> {
        let parts: Vec<_> = message.splitn(4, |byte| *byte == 0).collect();
        let [authorization_id, name, password] = parts[..] else {
            let text = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", parts.len());
            return Err(Failure::with_text("malformed message", text));
        };
        if name.is_empty() {
            return Err(Failure::revealed("username not specified"));
        }
        if password.is_empty() {
            return Err(Failure::revealed("password not specified"));
        }

        // An unknown user costs the same hash and comparison as a wrong password.
        let user = str::from_utf8(name).ok().and_then(|name| self.0.get_key_value(name));
        let is_match = hash(password).ct_eq(user.map_or(&[0; 32], |(_, expected)| expected));
        let (Some((name, _)), true) = (user, bool::from(is_match)) else {
            return Err(Failure::revealed("Invalid username or password"));
        };

        if !authorization_id.is_empty() && authorization_id != name.as_bytes() {
            return Err(Failure::other_authorization_id());
        }

        let principal = Principal::User(name.as_str().into());
        Ok(Success { principal, token: Some(Vec::new()), expires_at: None, credential: None })
    }
}

fn hash(password: &[u8]) -> [u8; 32] {
    Sha256::digest(password).into()
}
