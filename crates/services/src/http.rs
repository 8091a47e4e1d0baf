//! The interface between the services that have an HTTP API and their listeners, which the shell provides.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ottla_broker::security::Principal;
use ottla_client::BoxFuture;
use ottla_metadata::config::{AuthorizerConfig, BrokerConfig};
use ottla_monitor::Monitor;
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_registry::Registry;
use ottla_registry::api::{self, ApiError, Code};

/// The user on whose behalf a request runs.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The principal's name.
    pub user: Arc<str>,
    /// The client's address.
    pub address: IpAddr,
    /// The tenant that is charged for its memory. Only the node itself is [`Tenant::Cluster`], and has all
    /// rights.
    pub tenant: Tenant,
}

impl Requester {
    /// Creates the requester for a principal's name. Anonymous users are one tenant for each address.
    pub fn new(user: &str, address: IpAddr, config: &AuthorizerConfig) -> Self {
        let user = Arc::<str>::from(user);
        let tenant = match &*user {
            name if config.is_super_user(name) => Tenant::SuperUser(Arc::clone(&user)),
            Principal::ANONYMOUS_NAME => Tenant::Address(address),
            _ => Tenant::User(Arc::clone(&user)),
        };
        Self { user, address, tenant }
    }
}

/// The memory of the requests of one API. Its largest user is refused first.
#[derive(Clone)]
pub struct RequestMemory {
    budget: Budget,
    limit: usize,
}

impl RequestMemory {
    /// Estimated bytes of a request without its body.
    pub const BASE_SIZE: usize = 32 << 10;
    /// Estimated bytes for each byte of a request's body.
    pub const BODY_FACTOR: usize = 4;

    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self { budget: Budget::default(), limit: config.registry.request_memory_max }
    }

    /// Returns `ottla.http.request.memory.max.bytes`.
    pub(crate) const fn limit(&self) -> usize {
        self.limit
    }

    /// Reserves the memory of a request with a body of `size` bytes. Errors: the user must wait.
    pub fn admit(&self, requester: &Requester, size: usize) -> Result<Reservation, ApiError> {
        let mut reserved = self.budget.of(&requester.tenant).reserve(0);
        self.grow(&mut reserved, Self::BODY_FACTOR * size).map(|()| reserved)
    }

    /// Returns the same registry, which reserves what it reads for `requester`.
    pub(crate) fn charging(&self, registry: Registry, requester: &Requester) -> Registry {
        registry.with_budget(&self.budget.of(&requester.tenant), self.limit)
    }

    /// Makes room for `size` bytes in a request's reservation. Errors: the user must wait.
    pub fn grow(&self, reserved: &mut Reservation, size: usize) -> Result<(), ApiError> {
        if Self::BASE_SIZE + size <= reserved.amount()
            || reserved.try_resize(Self::BASE_SIZE + size, self.limit)
        {
            return Ok(());
        }
        Err(Code::TooManyRequests.error(
            "too many requests are in progress; try again, or raise ottla.http.request.memory.max.bytes",
        ))
    }
}

/// A request whose user is known, and whose body has arrived.
pub struct ApiRequest {
    /// The method, the URI and the headers.
    pub head: Parts,
    /// The complete body.
    pub body: Bytes,
    /// The authenticated user.
    pub requester: Requester,
}

impl ApiRequest {
    /// Returns the media type in a header, in lower case and without parameters. It is empty if there is
    /// none.
    pub(crate) fn media_type(&self, header: &str) -> String {
        let value = self.head.headers.get(header).and_then(|value| value.to_str().ok()).unwrap_or_default();
        value.split([';', ',']).next().unwrap_or_default().trim().to_ascii_lowercase()
    }
}

/// The handler of one API.
pub trait Api: Send + Sync + 'static {
    /// Returns the memory of its requests.
    fn memory(&self) -> &RequestMemory;

    /// Returns the maximum size in bytes of a request's body.
    fn body_size_max(&self) -> usize;

    /// Returns the response, and its media type.
    fn handle<'a>(
        self: Arc<Self>,
        request: ApiRequest,
        reserved: &'a mut Reservation,
    ) -> BoxFuture<'a, (api::Response, &'static str)>;

    /// Returns the handler of a request that is a stream, or `None` if [`Self::handle`] takes the request.
    fn open_stream(self: Arc<Self>, _head: &Parts, _requester: &Requester) -> Option<Box<dyn StreamHandler>> {
        None
    }
}

/// The handler of one *stream*: a request whose body is a sequence of JSON objects of any length. Each object
/// gets a *receipt* while the request is open.
pub trait StreamHandler: Send {
    /// Returns a receipt for each of the next `objects`, in their order. Its body is one line of JSON.
    fn handle<'a>(
        &'a mut self,
        objects: &'a [Vec<u8>],
        reserved: &'a mut Reservation,
    ) -> BoxFuture<'a, Vec<api::Response>>;
}

/// Returns the status of a request from those of its records: 503 if a retry can help any record, otherwise
/// that of the first failure, or 200. For example, `[200, 422, 503]` gives 503, and `[200, 422, 403]` gives
/// 422.
pub fn combined_status(statuses: impl Iterator<Item = u16> + Clone) -> u16 {
    let mut failures = statuses.filter(|status| *status != 200);
    failures.clone().find(|status| *status == 503).or_else(|| failures.next()).unwrap_or(200)
}

/// The bound listener of an API.
pub trait Listener: Send + Sync {
    /// Returns `registry` or `rest`, as in its config.
    fn name(&self) -> &'static str;

    /// Returns its URL, with the actual port.
    fn url(&self) -> String;

    /// Returns its default `HOST:PORT` if another process had that, so that it uses another port.
    fn taken_address(&self) -> Option<&str>;

    /// Returns the number of its responses by the first digit of their status.
    fn responses(&self) -> BTreeMap<u16, u64>;

    /// Serves `api` on the current thread, until the future is dropped.
    ///
    /// Errors: the system lacks descriptors or random numbers.
    fn serve(
        self: Arc<Self>,
        api: Arc<dyn Api>,
        monitor: Arc<Monitor>,
        connection_count_max: usize,
    ) -> LocalBoxFuture<'static, anyhow::Result<Infallible>>;
}
