//! The checks between a connection and the handlers of the console and the metrics
//! (docs/design/security.md#console).
//!
//! ```text
//! console   host ─► origin ─► started ─► TLS ─► login or local ─► read-only ─► slot ─► body ─► handler
//! metrics   host and origin, of browsers ─► TLS ─► login ─► ACLs ─► slot ─► handler
//! ```

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{LOCATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use ottla_broker::security::Principal;
use ottla_client::Impersonation;
use ottla_console::{HttpError, RecentFindings, Session, view};
use ottla_metadata::authorizer::{self, AclOperation, CLUSTER_NAME, Requester, ResourceType};
use ottla_metadata::config::{AuthorizerConfig, ReadOnlyConsole};
use ottla_metadata::image::AclsImage;
use ottla_monitor::{Clusters, Monitor, Sources};
use ottla_registry::workers::{WorkerPool, Workers};

use super::browser::{self, AllowedHosts};
use super::connections::Peer;
use super::limits::{Slots, read_body};
use super::listener::HttpEndpoint;
use super::login_pages::LOGIN_PATH;
use super::logins::{Logins, unauthorized};
use super::policy::{Access, LoginMethods, Policies, Policy};
use crate::security::{uses_sasl, uses_tls};

/// Maximum number of concurrent requests to the console.
const CONSOLE_SLOTS_MAX: usize = 64;
/// Maximum number of users and addresses with open connections.
const CLIENTS_MAX: usize = 32;
/// Maximum number of concurrent requests for metrics, each of which may take megabytes.
const METRICS_SLOTS_MAX: usize = 4;
/// Maximum size in bytes of a request's body. It fits a record of the default maximum size in base64.
const BODY_SIZE_MAX: usize = 2 << 20;

/// The state of the checks.
pub(super) struct Gate {
    pub monitor: Arc<Monitor>,
    pub policies: Arc<Policies>,
    pub logins: Logins,
    pub clusters: Clusters<RecentFindings>,
    workers: WorkerPool,
    hosts: AllowedHosts,
    /// `true` if only this machine can reach the listener.
    is_loopback: bool,
    console_slots: Slots,
    metrics_slots: Slots,
}

impl Gate {
    /// Errors: the system provides no random numbers.
    pub fn new(
        monitor: Arc<Monitor>,
        workers: WorkerPool,
        endpoint: &HttpEndpoint,
        connection_count_max: usize,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            logins: Logins::new(&monitor.sources, "http")?,
            hosts: AllowedHosts::new(&monitor.sources.config),
            clusters: Clusters::new("ottla-console", CLIENTS_MAX),
            // At least a quarter of the connections remain for the probes.
            console_slots: Slots::new(CONSOLE_SLOTS_MAX.min(connection_count_max / 2)),
            metrics_slots: Slots::new(METRICS_SLOTS_MAX.min(connection_count_max / 4)),
            monitor,
            workers,
            policies: Arc::clone(&endpoint.policies),
            is_loopback: endpoint.is_loopback,
        })
    }

    /// Errors: a browser has sent the request for another web site.
    fn check_browser(&self, request: &Request) -> Result<(), HttpError> {
        if browser::is_from_browser(request) {
            self.hosts.check(request)?;
            browser::check_origin(request)?;
        }
        Ok(())
    }

    /// Errors: the node is starting. Its credentials and ACLs may then be out of date.
    fn check_started(&self) -> Result<(), HttpError> {
        let has_started = self.monitor.sources.has_started.load(Ordering::Relaxed);
        if has_started { Ok(()) } else { Err(super::starting()) }
    }

    /// Returns the user of a request, or `None` if the console has no login.
    ///
    /// Errors: the request needs a login, and has none.
    async fn authenticate(&self, peer: &Peer, headers: &HeaderMap) -> Result<Option<Arc<str>>, HttpError> {
        authenticate(&self.logins, &self.monitor.sources, self.policies.current(), peer, headers).await
    }

    /// Errors: this node is only a controller and has no login, but the brokers may authenticate their
    /// clients. Its console would bypass that through a plaintext inter-broker listener.
    fn check_brokers_are_open(&self) -> Result<(), HttpError> {
        let sources = &self.monitor.sources;
        if sources.config.node.roles.broker {
            return Ok(());
        }

        let image = sources.image();
        let mut endpoints = image.cluster.brokers.values().flat_map(|broker| broker.endpoints.iter());
        if endpoints
            .any(|endpoint| uses_sasl(endpoint.security_protocol) || uses_tls(endpoint.security_protocol))
        {
            return Err(forbidden("this node is only a controller; use the HTTP port of a broker instead"));
        }
        Ok(())
    }
}

/// Returns the user of a request, or `None` if `policy` has no login.
///
/// Errors: the request needs a login, and has none.
pub(super) async fn authenticate(
    logins: &Logins,
    sources: &Sources,
    policy: Policy,
    peer: &Peer,
    headers: &HeaderMap,
) -> Result<Option<Arc<str>>, HttpError> {
    let Some(methods) = login_methods(policy, peer)? else { return Ok(None) };

    match logins.user(sources, &methods, peer, headers).await? {
        Some(user) => Ok(Some(user)),
        None if methods.has_certificates => Err(unauthorized("log in with a client certificate")),
        None => Err(unauthorized("log in, or send an Authorization header (curl --user NAME)")),
    }
}

/// Returns the methods with which `peer` must log in, or `None` if there is no login.
///
/// Errors: no login is possible, or the connection does not protect one.
pub(super) fn login_methods(policy: Policy, peer: &Peer) -> Result<Option<LoginMethods>, HttpError> {
    if policy.requires_tls(peer.address) && !peer.is_tls {
        return Err(HttpError::bad_request(
            "this port needs TLS for everything but the probes; use https://",
        ));
    }

    if policy.tls.as_ref().is_some_and(|tls| !tls.still_trusts(&peer.anchors)) {
        return Err(unauthorized(
            "the CA of this connection's certificate has left the trust store; connect again",
        ));
    }

    // Credentials are accepted only over TLS, or from this machine.
    match policy.access {
        Access::Open => Ok(None),
        Access::Closed(reason) => Err(forbidden(format!("the console is closed: {reason}"))),
        Access::Login(methods) if peer.is_tls || peer.address.is_loopback() => Ok(Some(methods)),
        Access::Login(_) => Err(forbidden(
            "this node has no certificate, so it accepts logins only from its own machine. Add a SASL_SSL \
             listener, or use an SSH tunnel or a reverse proxy with TLS on that machine",
        )),
    }
}

/// The middleware of all pages and of the JSON API, including the login.
pub(super) async fn check_request(
    State(gate): State<Arc<Gate>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    gate.hosts.check(&request).map_err(|mut error| {
        // Such a name is not local, so `add_session` would refuse the request next.
        let is_open = matches!(gate.policies.current().access, Access::Open);
        if is_open && !gate.monitor.sources.config.monitor.allows_open_console {
            error.message.push_str(
                ". This port has no login, so other machines and proxies also need \
                 ottla.http.open.console.enable=true, which lets all who reach this port read every record",
            );
        }
        error
    })?;
    browser::check_origin(&request)?;
    gate.check_started()?;

    // A page that needs TLS is redirected to `https://`. A request from a proxy that ends TLS is not, because
    // the proxy would forward it in plaintext again, in a loop.
    if !peer.is_tls
        && is_page(&request)
        && !request.headers().contains_key("x-forwarded-proto")
        && let Some(host) = browser::text(&request, "host")
        && gate.policies.current().requires_tls(peer.address)
    {
        let url = format!("https://{host}{}", path_and_query(&request));
        let text = "this port needs TLS; use https://\n";
        return Ok((StatusCode::TEMPORARY_REDIRECT, [(LOCATION, url)], text).into_response());
    }

    Ok(next.run(request).await)
}

/// The middleware that gives a handler of the console its [`Session`].
pub(super) async fn add_session(
    State(gate): State<Arc<Gate>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let sources = &gate.monitor.sources;
    let user = match gate.authenticate(&peer, request.headers()).await {
        Ok(user) => user,
        Err(error) => return Ok(challenge(&gate, &request, error)),
    };
    let is_local = is_local(&peer, &request);
    if user.is_none() {
        gate.check_brokers_are_open()?;
        if !is_local && !sources.config.monitor.allows_open_console {
            return Err(forbidden(
                "this port has no login, so other machines and proxies get only the metrics and the probes. \
                 Use localhost on the node's machine, or set ottla.http.open.console.enable=true, which lets \
                 all who reach this port read every record",
            ));
        }
    }

    let is_read_only = match sources.config.monitor.read_only {
        ReadOnlyConsole::Always => true,
        ReadOnlyConsole::WithoutLogin => user.is_none(),
        ReadOnlyConsole::IfOpenToNetwork => user.is_none() && !(is_local && gate.is_loopback),
        ReadOnlyConsole::Never => false,
    };
    let is_change = browser::is_change(&request);
    if is_change && is_read_only {
        return Err(forbidden("this console is read-only; ottla.http.read.only=false allows changes"));
    }
    let size_max = if is_change { BODY_SIZE_MAX } else { 0 };

    // The console is a client of the cluster. It sends its requests in the name of the user, so that the
    // brokers apply that user's ACLs.
    let impersonation = sources.config.authorizer.is_enabled.then(|| Impersonation {
        user: user.clone().unwrap_or_else(|| Principal::ANONYMOUS_NAME.into()),
        address: peer.address,
    });

    let handler = async {
        let (mut parts, body) = request.into_parts();
        let body = read_body(body, size_max, |_| Ok(())).await?;

        let connected = gate.clusters.get(sources, impersonation.clone()).await;
        let cluster =
            connected.map_err(|error| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        let findings = gate.clusters.state(impersonation.as_ref());

        let name = user.as_deref().unwrap_or(Principal::ANONYMOUS_NAME);
        let tenant =
            ottla_services::http::Requester::new(name, peer.address, &sources.config.authorizer).tenant;
        let workers = Workers::new(&gate.workers, tenant.clone());

        parts.extensions.insert(Session { cluster, user, is_read_only, findings, workers, tenant });
        Ok(next.run(Request::from_parts(parts, body.into())).await)
    };
    gate.console_slots.run(&peer, handler).await
}

/// The middleware of the probes. Only the reasons of `/safe-to-stop` may name topics.
pub(super) async fn check_probe(
    State(gate): State<Arc<Gate>>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    if request.uri().path() == "/safe-to-stop" {
        gate.check_browser(&request)?;
    }
    Ok(next.run(request).await)
}

/// The middleware of the metrics. Prometheus scrapes them under any DNS name of the node.
pub(super) async fn check_scrape(
    State(gate): State<Arc<Gate>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    gate.check_browser(&request)?;

    let sources = &gate.monitor.sources;
    let config = &sources.config.authorizer;
    let is_open = !config.is_enabled && matches!(gate.policies.current().access, Access::Open);
    let needs_login = sources.config.monitor.metrics_need_login;
    let mut user = None;

    if needs_login && !is_open {
        gate.check_started()?;
        user = match gate.authenticate(&peer, request.headers()).await {
            Ok(user) => user,
            Err(error) => return Ok(challenge(&gate, &request, error)),
        };
        let user = user.as_deref().unwrap_or(Principal::ANONYMOUS_NAME);

        let requester = Requester { user, address: peer.address };
        if config.is_enabled && !may_scrape(config, &sources.image().acls, requester) {
            return Err(forbidden(format!(
                "the metrics name all topics and groups, so User:{user} needs DESCRIBE on the cluster and on \
                 all of those, without a DENY: `ottla acl add {user} --operation describe --cluster --topic \
                 '*' --group '*'`"
            )));
        }
    }

    // The series of `/metrics/cluster` come from the brokers, which the node queries with its own rights. So
    // a request without a user gets them only if the brokers have no login either.
    if needs_login && user.is_none() && request.uri().path() == "/metrics/cluster" {
        gate.check_brokers_are_open()?;
    }

    gate.metrics_slots.run(&peer, async { Ok(next.run(request).await) }).await
}

/// Returns `true` if a request comes from a program on this machine, and not through a proxy.
pub(super) fn is_local(peer: &Peer, request: &Request) -> bool {
    // A program connects to any loopback address from one of these two. The sidecars of service meshes use
    // others, such as 127.0.0.6, for the traffic that they pass on.
    let own = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    own.contains(&peer.address) && !browser::is_relayed(request)
}

/// Returns `true` if the metrics reveal no name that the ACLs hide from `requester`. Omitting the hidden
/// series instead would make sums and alerts wrong.
fn may_scrape(config: &AuthorizerConfig, acls: &AclsImage, requester: Requester<'_>) -> bool {
    let on_cluster = |operation| {
        authorizer::decide(config, acls, requester, operation, ResourceType::Cluster, CLUSTER_NAME)
            .is_allowed()
    };
    let sees_every = |resource_type| {
        authorizer::allows_every(config, acls, requester, AclOperation::Describe, resource_type)
    };

    // A trusted user can gain every other right.
    let is_trusted = authorizer::TRUSTED_OPERATIONS.into_iter().any(on_cluster);
    let sees_all_names = sees_every(ResourceType::Topic) && sees_every(ResourceType::Group);
    on_cluster(AclOperation::Describe) && (is_trusted || sees_all_names)
}

/// Returns the response to a request that has failed to authenticate: the login page for a page, and
/// otherwise the error with the schemes that the client can use.
fn challenge(gate: &Gate, request: &Request, error: HttpError) -> Response {
    let sasl = match gate.policies.current().access {
        Access::Login(methods) if error.status == StatusCode::UNAUTHORIZED => methods.sasl,
        _ => None,
    };
    let Some(sasl) = sasl else { return error.into_response() };

    let is_browser = browser::is_from_browser(request);
    if is_browser && is_page(request) && !request.headers().contains_key("authorization") {
        let next = view::encode(path_and_query(request));
        return Redirect::to(&format!("{LOGIN_PATH}?next={next}")).into_response();
    }

    // A browser is not offered `Basic`. It would show a dialog of its own, and resend the password after a
    // logout.
    let scheme = if sasl.accepts_passwords() && !is_browser {
        "Basic realm=\"Ottla\", charset=\"UTF-8\""
    } else {
        "Bearer realm=\"Ottla\""
    };

    ([(WWW_AUTHENTICATE, HeaderValue::from_static(scheme))], error).into_response()
}

fn is_page(request: &Request) -> bool {
    !browser::is_change(request) && !request.uri().path().starts_with("/api/")
}

fn path_and_query(request: &Request) -> &str {
    request.uri().path_and_query().map_or("/", |path| path.as_str())
}

fn forbidden(message: impl Into<String>) -> HttpError {
    HttpError::new(StatusCode::FORBIDDEN, message)
}
