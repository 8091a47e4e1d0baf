//! Client options and their builder.

use std::time::Duration;

use ottla_security::tls::ClientTls;

use super::Client;
use crate::address::Address;
use crate::connection::ConnectionOptions;
use crate::error::Error;
use crate::sasl::Sasl;

/// Options of a [`Client`]. The defaults match Kafka's Java clients.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Options of each connection.
    pub connection: ConnectionOptions,
    /// Initial retry backoff (`retry.backoff.ms`, 100 ms). It doubles with each retry.
    pub retry_backoff: Duration,
    /// Maximum retry backoff (`retry.backoff.max.ms`, 1 s).
    pub retry_backoff_max: Duration,
    /// Timeout of a call, including all retries (`default.api.timeout.ms`, 60 s).
    pub api_timeout: Duration,
    /// Maximum time to wait for an unknown topic or partition to appear (5 s). It may have just been created,
    /// possibly by this client's own Metadata request.
    pub unknown_topic_wait: Duration,
    /// A function that receives the name and the latest error of each call that is still in progress after
    /// [`Self::SLOW_CALL`] (none).
    pub on_slow_call: Option<fn(&str, &Error)>,
}

impl ClientOptions {
    /// Duration after which a call is reported to [`Self::on_slow_call`].
    pub const SLOW_CALL: Duration = Duration::from_secs(3);
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connection: ConnectionOptions::default(),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            api_timeout: Duration::from_secs(60),
            unknown_topic_wait: Duration::from_secs(5),
            on_slow_call: None,
        }
    }
}

/// A builder that configures and connects a [`Client`].
///
/// ```no_run
/// # async fn example() -> Result<(), ottla_client::Error> {
/// use std::time::Duration;
/// use ottla_client::Client;
///
/// let client = Client::builder("kafka1:9092,kafka2:9092")
///     .client_id("billing")
///     .request_timeout(Duration::from_secs(5))
///     .connect()
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing happens before `connect`"]
pub struct ClientBuilder {
    bootstrap: String,
    options: ClientOptions,
}

impl ClientBuilder {
    pub(super) fn new(bootstrap: String) -> Self {
        Self { bootstrap, options: ClientOptions::default() }
    }

    /// Replaces all options.
    pub fn options(mut self, options: ClientOptions) -> Self {
        self.options = options;
        self
    }

    /// Sets the name that identifies this client to brokers (`client.id`).
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.options.connection.client_id = client_id.into();
        self
    }

    /// Encrypts every connection.
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.options.connection.tls = Some(tls);
        self
    }

    /// Sets the credentials with which every connection logs in.
    pub fn sasl(mut self, sasl: Sasl) -> Self {
        self.options.connection.sasl = Some(sasl);
        self
    }

    /// Sets the timeout for connecting and negotiating versions.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.options.connection.connect_timeout = timeout;
        self
    }

    /// Sets the maximum time to wait for a response (`request.timeout.ms`).
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.options.connection.request_timeout = timeout;
        self
    }

    /// Sets the timeout of a call, including all retries (`default.api.timeout.ms`).
    pub fn api_timeout(mut self, timeout: Duration) -> Self {
        self.options.api_timeout = timeout;
        self
    }

    /// Sets the maximum time to wait for an unknown topic to appear.
    pub fn unknown_topic_wait(mut self, wait: Duration) -> Self {
        self.options.unknown_topic_wait = wait;
        self
    }

    /// Connects to the first bootstrap address that responds and fetches the broker list from it.
    ///
    /// Errors: [`Error::Address`] if the list is malformed, [`Error::NoBroker`] if no address responds,
    /// [`Error::Connect`] if the authentication fails.
    pub async fn connect(self) -> Result<Client, Error> {
        Client::start(Address::parse_list(&self.bootstrap)?, self.options).await
    }
}
