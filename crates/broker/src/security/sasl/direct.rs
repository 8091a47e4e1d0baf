//! Checks of a password or a token that arrives outside of a SASL exchange, as in an HTTP request.

use std::sync::Arc;

use ottla_metadata::image::{self, ScramCredential, ScramImage};
use ottla_protocol::scram::ScramMechanism;
use ottla_protocol::time::Timestamp;
use subtle::ConstantTimeEq;

use super::{JwtError, Mechanism, SaslListener, decoy};

/// A user whose credential has been verified.
#[derive(Clone, Debug)]
pub struct Login {
    /// The user name, without `User:`.
    pub user: Arc<str>,
    credential: Credential,
}

#[derive(Clone, Debug)]
enum Credential {
    /// A password of the static configuration.
    Plain,
    Scram(ScramMechanism, Arc<ScramCredential>),
    Token {
        expires_at: Timestamp,
    },
}

impl Login {
    /// Returns `false` once the credential has expired, or has been changed or removed.
    #[must_use]
    pub fn is_valid(&self, scram: &ScramImage, now: Timestamp) -> bool {
        match &self.credential {
            Credential::Plain => true,
            Credential::Scram(mechanism, verified) => stored(scram, *mechanism, &self.user) == Some(verified),
            Credential::Token { expires_at } => now < *expires_at,
        }
    }
}

impl SaslListener {
    /// Returns `true` if PLAIN or SCRAM is enabled.
    #[must_use]
    pub fn accepts_passwords(&self) -> bool {
        self.mechanisms
            .iter()
            .any(|enabled| matches!(enabled.mechanism, Mechanism::Plain(_) | Mechanism::Scram(_)))
    }

    /// Returns `true` if OAUTHBEARER is enabled.
    #[must_use]
    pub fn accepts_bearer_tokens(&self) -> bool {
        self.mechanisms.iter().any(|enabled| matches!(enabled.mechanism, Mechanism::OAuthBearer(_)))
    }

    /// Returns `true` if `user` has a password for an enabled mechanism.
    #[must_use]
    pub fn has_user(&self, scram: &ScramImage, user: &str) -> bool {
        self.mechanisms.iter().any(|enabled| match &enabled.mechanism {
            Mechanism::Plain(users) => users.contains(user),
            Mechanism::Scram(mechanism) => stored(scram, *mechanism, &user.into()).is_some(),
            Mechanism::OAuthBearer(_) | Mechanism::Gssapi(_) => false,
        })
    }

    /// Checks a password with each enabled mechanism that has passwords. For SCRAM, that takes milliseconds.
    ///
    /// Errors: no mechanism accepts it. The text is for the log.
    pub fn check_password(
        &self,
        scram: &ScramImage,
        user: &str,
        password: &str,
    ) -> Result<Login, &'static str> {
        let user = Arc::from(user);
        let credential = self.mechanisms.iter().find_map(|enabled| match &enabled.mechanism {
            Mechanism::Plain(users) => {
                let message = format!("\0{user}\0{password}");
                users.authenticate(message.as_bytes()).ok().map(|_| Credential::Plain)
            }
            Mechanism::Scram(mechanism) => {
                // An unknown user costs the same key derivation as a wrong password.
                let decoy = decoy::credential(&self.decoy_key, *mechanism, &user, scram);
                let credential = stored(scram, *mechanism, &user);
                if !is_password_of(credential.map_or(&decoy, |stored| &**stored), *mechanism, password) {
                    return None;
                }
                Some(Credential::Scram(*mechanism, Arc::clone(credential?)))
            }
            Mechanism::OAuthBearer(_) | Mechanism::Gssapi(_) => None,
        });

        Ok(Login { user, credential: credential.ok_or("unknown user or wrong password")? })
    }

    /// Validates an OAuth token, which may verify a signature and read files.
    ///
    /// Errors: the token is invalid, or OAUTHBEARER is not enabled. The text is for the log.
    pub fn check_bearer_token(&self, token: &str, now: Timestamp) -> Result<Login, &'static str> {
        let validator = self.mechanisms.iter().find_map(|enabled| match &enabled.mechanism {
            Mechanism::OAuthBearer(validator) => Some(validator),
            _ => None,
        });

        match validator.ok_or("OAUTHBEARER is not enabled")?.validate(token, now) {
            Ok(jwt) if now < jwt.expires_at => Ok(Login {
                user: jwt.subject.into(),
                credential: Credential::Token { expires_at: jwt.expires_at },
            }),
            Ok(_) => Err("the token has expired"),
            Err(JwtError::Invalid(reason)) => Err(reason),
            Err(JwtError::InsufficientScope(_)) => Err("insufficient scope"),
        }
    }
}

fn stored<'a>(
    scram: &'a ScramImage,
    mechanism: ScramMechanism,
    user: &Arc<str>,
) -> Option<&'a Arc<ScramCredential>> {
    scram.credentials.get(&(image::ScramMechanism(mechanism.wire_id()), Arc::clone(user)))
}

fn is_password_of(credential: &ScramCredential, mechanism: ScramMechanism, password: &str) -> bool {
    let iterations = u32::try_from(credential.iterations).unwrap_or(0);
    if !(ScramMechanism::ITERATIONS_MIN..=ScramMechanism::ITERATIONS_MAX).contains(&iterations) {
        return false;
    }

    let salted = mechanism.salted_password(password, &credential.salt, iterations);
    let derived = mechanism.credential("", &credential.salt, &salted, iterations);
    derived.stored_key.ct_eq(&credential.stored_key).into()
}
