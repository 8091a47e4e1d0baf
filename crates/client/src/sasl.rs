//! The client side of the SASL mechanisms PLAIN, SCRAM, OAUTHBEARER and GSSAPI: credentials, and the messages
//! of one login. `connection::stream` carries the messages.

mod configs;
#[cfg(feature = "gssapi")]
mod gssapi;
mod oauth;
mod scram;
mod token_endpoint;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::scram::ScramMechanism;
use ottla_security::kerberos::EnvironmentError;

pub use self::configs::SecurityConfigError;
use self::oauth::{Bearer, TokenSource};
use self::scram::{Scram, ScramLogin};
use crate::error::AuthenticationError;

/// A SASL mechanism with its credentials; see [`ConnectionOptions::sasl`](crate::ConnectionOptions::sasl).
/// Clones share cached keys and tokens. `Debug` shows only the mechanism.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use ottla_client::{Client, Sasl, ScramMechanism};
///
/// let sasl = Sasl::scram(ScramMechanism::Sha512, "alice", std::env::var("PASSWORD")?);
/// let client = Client::builder("localhost:9092").sasl(sasl).connect().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Sasl(Arc<Credentials>);

enum Credentials {
    Plain {
        username: String,
        password: String,
    },
    Scram(Scram),
    Bearer(Bearer),
    #[cfg(feature = "gssapi")]
    Kerberos(Arc<gssapi::Kerberos>),
}

impl Sasl {
    /// Returns credentials for PLAIN, which sends the password as it is. Use it only with TLS.
    /// Source: RFC 4616.
    pub fn plain(username: impl Into<String>, password: impl Into<String>) -> Self {
        Self(Arc::new(Credentials::Plain { username: username.into(), password: password.into() }))
    }

    /// Returns credentials for SCRAM, in which the broker also proves that it has the user's credential.
    /// Source: RFC 5802; KIP-84.
    pub fn scram(
        mechanism: ScramMechanism,
        username: impl Into<String>,
        password: impl Into<String>,
    ) -> Self {
        Self(Arc::new(Credentials::Scram(Scram::new(mechanism, username.into(), password.into()))))
    }

    /// Returns credentials for a login with a delegation token, whose HMAC is given in base64.
    /// Source: KIP-48.
    pub fn delegation_token(
        mechanism: ScramMechanism,
        token_id: impl Into<String>,
        hmac_base64: impl Into<String>,
    ) -> Self {
        let scram = Scram::new(mechanism, token_id.into(), hmac_base64.into());
        Self(Arc::new(Credentials::Scram(scram.for_token())))
    }

    /// Returns credentials for OAUTHBEARER with the token in the file at `path`, which every login reads
    /// again. Source: RFC 7628; KIP-255.
    pub fn bearer_token_file(path: impl Into<PathBuf>) -> Self {
        Self::bearer(Bearer::new(TokenSource::File(path.into())))
    }

    /// Returns credentials for OAUTHBEARER with the token that `callback` returns. Every login calls it, so
    /// it should cache the token. A login whose callback fails is retried.
    pub fn bearer_token_callback<F>(callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = std::io::Result<String>> + Send + 'static,
    {
        Self::bearer(Bearer::new(TokenSource::Callback(Box::new(move || Box::pin(callback())))))
    }

    fn bearer(bearer: Bearer) -> Self {
        Self(Arc::new(Credentials::Bearer(bearer)))
    }

    /// Returns the name of the user, if the credentials are a user's name and password.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match &*self.0 {
            Credentials::Plain { username, .. } => Some(username.as_str()),
            Credentials::Scram(scram) => scram.user(),
            Credentials::Bearer(_) => None,
            #[cfg(feature = "gssapi")]
            Credentials::Kerberos(_) => None,
        }
    }

    /// Returns the name of the mechanism, such as `SCRAM-SHA-512`.
    #[must_use]
    pub fn mechanism(&self) -> &'static str {
        match &*self.0 {
            Credentials::Plain { .. } => "PLAIN",
            Credentials::Scram(scram) => scram.mechanism.name(),
            Credentials::Bearer(_) => "OAUTHBEARER",
            #[cfg(feature = "gssapi")]
            Credentials::Kerberos(_) => "GSSAPI",
        }
    }

    /// Checks that the process has the environment variables that these credentials need. Only GSSAPI needs
    /// any, because the Kerberos library finds its key table through them.
    ///
    /// Errors: a variable is not set, or names another file.
    pub fn check_environment(&self) -> Result<(), EnvironmentError> {
        #[cfg(feature = "gssapi")]
        if let Credentials::Kerberos(kerberos) = &*self.0 {
            return kerberos.check_environment();
        }
        Ok(())
    }

    /// Starts a login to the broker on `host`, and returns its first message.
    #[cfg_attr(not(feature = "gssapi"), expect(unused_variables))]
    pub(crate) async fn start(&self, host: &str) -> Result<(Login<'_>, Vec<u8>), AuthenticationError> {
        let (login, message) = match &*self.0 {
            Credentials::Plain { username, password } => (Login::Plain, format!("\0{username}\0{password}")),
            Credentials::Scram(scram) => {
                let (login, message) = scram.start()?;
                (Login::Scram(login), message)
            }
            Credentials::Bearer(bearer) => (Login::Bearer { rejection: None }, bearer.message().await?),
            #[cfg(feature = "gssapi")]
            Credentials::Kerberos(kerberos) => {
                let (login, message) = kerberos.start(host).await?;
                return Ok((Login::Kerberos(login), message));
            }
        };
        Ok((login, message.into_bytes()))
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sasl").field("mechanism", &self.mechanism()).finish_non_exhaustive()
    }
}

/// A login in progress.
pub(crate) enum Login<'a> {
    Plain,
    Scram(ScramLogin<'a>),
    Bearer {
        /// The broker's error report, once it has sent one.
        rejection: Option<String>,
    },
    #[cfg(feature = "gssapi")]
    Kerberos(gssapi::KerberosLogin),
}

impl Login<'_> {
    /// Handles the broker's message. Returns the next message to send, or `None` if the login has succeeded.
    pub(crate) async fn on_challenge(
        &mut self,
        challenge: &[u8],
    ) -> Result<Option<Vec<u8>>, AuthenticationError> {
        match self {
            Self::Plain => Ok(None),
            #[cfg(feature = "gssapi")]
            Self::Kerberos(login) => login.on_challenge(challenge),
            Self::Scram(login) => Ok(login.on_challenge(challenge).await?.map(String::into_bytes)),
            Self::Bearer { rejection: Some(reason) } => Err(AuthenticationError::Rejected(reason.clone())),
            Self::Bearer { .. } if challenge.is_empty() => Ok(None),
            // The challenge is an error report, which the client acknowledges with the byte 1. The broker
            // then fails the login.
            Self::Bearer { rejection } => {
                *rejection = Some(String::from_utf8_lossy(challenge).into_owned());
                Ok(Some(vec![1]))
            }
        }
    }
}
