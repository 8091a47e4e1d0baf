//! The defenses against other web sites that are open in a user's browser (docs/design/security.md#console).

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use ottla_config::hosts::{configured_hosts, host_name, host_of};
use ottla_console::HttpError;
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::collect::CollectTree;

use super::login_pages::LOGIN_PATH;

/// The header of a request that changes something. A page of another origin cannot send it, because the
/// browser would first need a permission that no response gives (CORS).
const CHANGE_HEADER: &str = "x-ottla-console";

/// Headers of every response that does not set them itself.
const RESPONSE_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The host names under which the listener may be reached.
///
/// A web site can resolve its own name to this node's address, and then has the same origin as the console
/// (DNS rebinding). Only the `Host` header reveals that.
pub(super) struct AllowedHosts(BTreeSet<String>);

impl AllowedHosts {
    pub fn new(config: &BrokerConfig) -> Self {
        let node = &config.node;
        let listeners = [&node.listeners, &node.advertised_listeners, &node.advertised_controller_listeners];
        let machine = [host_name(), rustix::system::uname().nodename().to_string_lossy().into_owned()];
        let own = listeners.into_iter().flatten().map(|listener| &listener.host).chain(&machine);
        Self(own.map(|name| name.to_lowercase()).chain(configured_hosts(config)).collect_set())
    }

    /// Errors: the request names another host.
    pub fn check(&self, request: &Request) -> Result<(), HttpError> {
        // Every browser sends the header.
        let Some(value) = request.headers().get(header::HOST) else { return Ok(()) };

        // DNS rebinding needs a name that the attacker resolves, so addresses and `localhost` are safe.
        let host = host_of(&String::from_utf8_lossy(value.as_bytes()));
        let is_local = host.parse::<IpAddr>().is_ok() || is_localhost(&host);
        if is_local || self.0.contains(&host) || self.0.contains("*") {
            return Ok(());
        }

        let message = format!(
            "`{host}` is not a name of this node; use its IP address, or add the name to \
             ottla.http.allowed.hosts"
        );
        Err(HttpError::new(StatusCode::FORBIDDEN, message))
    }
}

/// Returns `true` if the request has one of the headers that only browsers send. Several are checked, because
/// browsers send `Sec-Fetch-Site` only with TLS, and a script can hide most of the others. It cannot remove
/// `Accept-Language`.
pub(super) fn is_from_browser(request: &Request) -> bool {
    let names = ["sec-fetch-site", "origin", "referer", "accept-language"];
    names.into_iter().any(|name| request.headers().contains_key(name))
        || text(request, "user-agent").is_some_and(|agent| agent.starts_with("Mozilla/"))
}

/// Returns `true` if a request has signs of a proxy, or of a client on another machine: a header that
/// proxies add, or a `Host` that is neither `localhost` nor a loopback address.
pub(super) fn is_relayed(request: &Request) -> bool {
    let is_of_proxy =
        |name: &str| matches!(name, "forwarded" | "via" | "x-real-ip") || name.starts_with("x-forwarded-");
    if request.headers().keys().any(|name| is_of_proxy(name.as_str())) {
        return true;
    }

    let Some(host) = text(request, "host").map(host_of) else { return false };
    match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        // A node that listens on all addresses prints its URL with the unspecified one.
        Ok(address) => !address.is_loopback() && !address.is_unspecified(),
        Err(_) => !is_localhost(&host),
    }
}

fn is_localhost(host: &str) -> bool {
    host == "localhost" || host.ends_with(".localhost")
}

/// Returns `true` unless the request's method only reads.
pub(super) fn is_change(request: &Request) -> bool {
    !matches!(*request.method(), Method::GET | Method::HEAD)
}

/// Rejects cross-site request forgery against the console.
///
/// Errors: the request comes from another origin, or is a change without [`CHANGE_HEADER`].
pub(super) fn check_origin(request: &Request) -> Result<(), HttpError> {
    check_site(request)?;

    // The login page is a form, which cannot send the header. `Origin` takes its place there: browsers send
    // it with every POST, and `check_site` has accepted it.
    let is_marked = request.headers().contains_key(CHANGE_HEADER)
        || (request.uri().path() == LOGIN_PATH && request.headers().contains_key(header::ORIGIN));
    if is_change(request) && !is_marked {
        let message = "a request that changes something needs the header `X-Ottla-Console: 1`";
        return Err(HttpError::new(StatusCode::FORBIDDEN, message));
    }

    Ok(())
}

/// Allows another site to link to a page, and nothing else. Another port of the same host counts as another
/// site, although browsers send it the same cookies.
///
/// Errors: the request comes from another origin.
pub(super) fn check_site(request: &Request) -> Result<(), HttpError> {
    // `Sec-Fetch-Site` is the browser's own verdict; `none` means that the user has entered the URL. Without
    // it, the authority of `Origin`, such as `node:8080` in `http://node:8080`, must equal `Host`.
    let is_foreign = match (text(request, "sec-fetch-site"), text(request, "origin")) {
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            let authorities = origin.split_once("://").zip(text(request, "host"));
            !authorities.is_some_and(|((_, authority), host)| authority.eq_ignore_ascii_case(host))
        }
        (None, None) => false,
    };

    let is_link = !is_change(request) && text(request, "sec-fetch-dest") == Some("document");
    if is_foreign && !is_link {
        let message = "requests from other web sites are not allowed; a reverse proxy must pass the Host header unchanged";
        return Err(HttpError::new(StatusCode::FORBIDDEN, message));
    }
    Ok(())
}

/// Adds the content security policy and the other protective headers.
pub(super) async fn add_headers(mut response: Response) -> Response {
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Returns the value of a header. It is empty if it is not ASCII.
pub(super) fn text<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}
