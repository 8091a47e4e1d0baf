//! The listeners for programs: the schema registry and the HTTP producer (docs/design/schemas.md#registry).
//!
//! ```text
//! host and origin, of browsers ─► TLS ─► login ─► memory ─► body ─► handler
//! ```
//! They have the TLS and the logins of the console's port, but no cookies, and their own threads and limits.

mod json_objects;
mod stream;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use futures_util::future::LocalBoxFuture;
use ottla_broker::security::Principal;
use ottla_config::hosts::parse_listener;
use ottla_console::HttpError;
use ottla_metadata::config::BrokerConfig;
use ottla_monitor::Monitor;
use ottla_registry::api::{self, ApiError};
use ottla_services::http::{Api, ApiRequest, Listener, RequestMemory, Requester};

use self::stream::Stream;
use super::browser::{self, AllowedHosts};
use super::connections::{Connections, Peer};
use super::gate::authenticate;
use super::limits::{hold_until_sent, read_body};
use super::listener::bind_or_fall_back;
use super::logins::Logins;
use super::policy::{Access, Policies};
use crate::security::NodeSecurity;

/// The bound listener of an API.
pub(crate) struct ApiListener {
    /// `registry` or `rest`, as in its config.
    name: &'static str,
    address: SocketAddr,
    /// The default address, if another process had it.
    taken_address: Option<String>,
    sockets: Vec<TcpListener>,
    policies: Arc<Policies>,
    /// Number of responses by the first digit of their status.
    responses: Mutex<BTreeMap<u16, u64>>,
}

impl ApiListener {
    /// Binds `address`, which is the value of `ottla.NAME.listener`. If it `is_default` and its port is
    /// taken, the system selects another.
    ///
    /// Errors: the address is malformed or cannot be bound.
    pub fn bind(
        name: &'static str,
        address: &str,
        is_default: bool,
        config: &BrokerConfig,
        security: &Arc<NodeSecurity>,
    ) -> anyhow::Result<Arc<dyn Listener>> {
        let key = format!("ottla.{name}.listener");
        let (host, port) = parse_listener(&key, address)?;
        let (bound_address, sockets) = bind_or_fall_back(host, port, is_default)
            .with_context(|| format!("cannot listen on {address} (choose another with {key})"))?;

        let is_taken = port != 0 && port != bound_address.port();
        if is_taken {
            tracing::warn!(
                taken = address,
                actual = %bound_address,
                "default port of the {name} is taken, so its clients reach another process; set {key}"
            );
        }
        let taken_address = is_taken.then(|| address.to_owned());

        let policies = Arc::new(Policies::new(config, Arc::clone(security)));
        if matches!(policies.current().access, Access::Open) && !bound_address.ip().is_loopback() {
            tracing::warn!(address = %bound_address, "{key} is open to the network without a login");
        }
        // Without a sample of zero, a rate would miss the first error.
        let responses = Mutex::new([2, 4, 5].map(|class| (class, 0)).into());
        Ok(Arc::new(Self { name, address: bound_address, taken_address, sockets, policies, responses }))
    }
}

impl Listener for ApiListener {
    fn name(&self) -> &'static str {
        self.name
    }

    fn url(&self) -> String {
        format!("{}://{}", if self.policies.current().tls.is_some() { "https" } else { "http" }, self.address)
    }

    fn taken_address(&self) -> Option<&str> {
        self.taken_address.as_deref()
    }

    fn responses(&self) -> BTreeMap<u16, u64> {
        self.responses.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn serve(
        self: Arc<Self>,
        api: Arc<dyn Api>,
        monitor: Arc<Monitor>,
        connection_count_max: usize,
    ) -> LocalBoxFuture<'static, anyhow::Result<Infallible>> {
        Box::pin(async move {
            let sockets = self.sockets.iter().map(TcpListener::try_clone).collect::<Result<_, _>>()?;
            let mut connections = Connections::new(sockets, Arc::clone(&self.policies))?;
            let logins = Logins::new(&monitor.sources, self.name)?;
            let hosts = AllowedHosts::new(&monitor.sources.config);

            let router = Router::new().fallback(respond).with_state(Arc::new(Gate {
                listener: self,
                api,
                monitor,
                logins,
                hosts,
            }));
            Ok(connections.serve(&router, connection_count_max).await)
        })
    }
}

/// The checks between a connection and the handler of one API.
struct Gate {
    listener: Arc<ApiListener>,
    api: Arc<dyn Api>,
    monitor: Arc<Monitor>,
    logins: Logins,
    hosts: AllowedHosts,
}

/// Handles a request, adds the headers that its status calls for, and counts the response.
async fn respond(
    State(gate): State<Arc<Gate>>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    let mut response =
        gate.handle(&peer, request).await.unwrap_or_else(|error| to_http(error.into(), "application/json"));
    let status = response.status();

    let added = match status {
        StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, "Basic realm=\"Ottla\", charset=\"UTF-8\"")),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => Some((RETRY_AFTER, "1")),
        _ => None,
    };
    response.headers_mut().extend(added.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));

    let mut responses = gate.listener.responses.lock().unwrap_or_else(PoisonError::into_inner);
    *responses.entry(status.as_u16() / 100).or_default() += 1;
    response
}

impl Gate {
    /// Runs the steps in the module's diagram. The request's memory stays reserved until a large response has
    /// been sent.
    async fn handle(self: &Arc<Self>, peer: &Peer, request: Request) -> Result<Response, ApiError> {
        let sources = &self.monitor.sources;
        let memory = self.api.memory();
        let policy = self.listener.policies.current();

        // A page of another site must not use the API through a user's browser. Without a login, only the
        // `Host` header reveals a page whose name resolves to this node (DNS rebinding).
        if browser::is_from_browser(&request) {
            if matches!(policy.access, Access::Open) {
                self.hosts.check(&request).map_err(to_api)?;
            }
            browser::check_site(&request).map_err(to_api)?;
        }

        let (head, body) = request.into_parts();
        let user = authenticate(&self.logins, sources, policy, peer, &head.headers).await.map_err(to_api)?;
        let user = user.as_deref().unwrap_or(Principal::ANONYMOUS_NAME);
        let requester = Requester::new(user, peer.address, &sources.config.authorizer);
        let mut reserved = memory.admit(&requester, 0)?;

        if let Some(handler) = Arc::clone(&self.api).open_stream(&head, &requester) {
            let stream = Stream::new(Arc::clone(self), peer.clone(), head.headers, body, handler, reserved);
            return Ok(stream.respond().await);
        }

        let admit = |size| memory.grow(&mut reserved, RequestMemory::BODY_FACTOR * size).map_err(to_console);
        let body = read_body(body, self.api.body_size_max(), admit).await.map_err(to_api)?;

        // A busy connection is not evicted. It becomes busy only after its body has arrived, because slow
        // senders could otherwise hold all connections.
        let busy = peer.activity.busy();

        let is_read = head.method == "GET";
        let (response, media_type) =
            Arc::clone(&self.api).handle(ApiRequest { head, body, requester }, &mut reserved).await;
        drop(busy);

        // The reservation of every request already covers a small response.
        if response.body.len() <= RequestMemory::BASE_SIZE {
            return Ok(to_http(response, media_type));
        }

        // A read fails if there is no memory for its response. A change has already taken effect, so its
        // result is sent even if it exceeds the budget.
        if is_read {
            memory.grow(&mut reserved, response.body.len())?
        } else {
            reserved.resize(response.body.len())
        }
        Ok(hold_until_sent(to_http(response, media_type), reserved))
    }
}

fn to_http(response: api::Response, media_type: &'static str) -> Response {
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(CONTENT_TYPE, media_type)], response.body).into_response()
}

fn to_console(error: ApiError) -> HttpError {
    HttpError::new(StatusCode::TOO_MANY_REQUESTS, error.message)
}

/// Converts an error of the console to one of the APIs, with the HTTP status as its code.
fn to_api(error: HttpError) -> ApiError {
    ApiError { code: error.status.as_u16().into(), message: error.message }
}
