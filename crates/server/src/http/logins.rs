//! The authentication of HTTP requests: by `Authorization` header, session cookie or client certificate.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::header::{AUTHORIZATION, COOKIE, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_broker::audit_queue::AuditedLogin;
use ottla_broker::security::sasl::{Login, SaslListener};
use ottla_console::HttpError;
use ottla_monitor::usage::reported_client_id;
use ottla_monitor::{Sources, connections};
use ottla_reports::report::ConnectionProblemKind;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::connections::Peer;
use super::failed_logins::FailedLogins;
use super::login_table::LoginTable;
use super::policy::LoginMethods;
use super::throttle::Throttle;
use crate::seed::secret_seed;

/// Maximum duration of a browser session.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Time without a request after which a browser session ends.
const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Time after which the credentials of an `Authorization` header are verified again.
const CACHE_LIFETIME: Duration = Duration::from_secs(300);
/// Maximum time that a login waits for the verifications before it.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// A secret that a client presents. It does not implement `Debug`.
pub(super) enum Credentials {
    Password { user: String, password: String },
    Token(String),
}

/// The logins of a node's HTTP listener. Other nodes do not know them.
pub(super) struct Logins {
    /// `http`, `registry` or `rest`, as in the listener's config.
    listener: Arc<str>,
    /// Browser sessions, by the value of their cookie.
    sessions: LoginTable,
    /// Verified `Authorization` headers.
    verified: LoginTable,
    /// The name of the session cookie. Cookies ignore ports, so each node on a host needs a name of its own.
    cookie_name: String,
    /// Allows one verification at a time, so that a flood of logins delays only other logins.
    verifier: Arc<Semaphore>,
    failed: Arc<FailedLogins>,
    successes: Throttle,
    failures: Throttle,
}

impl Logins {
    /// Errors: the system provides no random numbers.
    pub fn new(sources: &Sources, listener: &str) -> anyhow::Result<Self> {
        let node = Sha256::digest(format!("{} {}", sources.cluster_id, sources.config.node.id.0));
        Ok(Self {
            listener: listener.into(),
            sessions: LoginTable::new(secret_seed()?, SESSION_LIFETIME, SESSION_IDLE_TIMEOUT),
            verified: LoginTable::new(secret_seed()?, CACHE_LIFETIME, CACHE_LIFETIME),
            cookie_name: format!("ottla-{}", URL_SAFE_NO_PAD.encode(&node[..9])),
            verifier: Arc::new(Semaphore::new(1)),
            failed: Arc::default(),
            successes: Throttle::default(),
            failures: Throttle::default(),
        })
    }

    /// Returns the user of a request, or `None` if it has no credentials or its session has ended.
    ///
    /// Errors: the credentials in its `Authorization` header are rejected.
    pub async fn user(
        &self,
        sources: &Sources,
        methods: &LoginMethods,
        peer: &Peer,
        headers: &HeaderMap,
    ) -> Result<Option<Arc<str>>, HttpError> {
        let Some(sasl) = &methods.sasl else { return Ok(peer.certificate_user.clone()) };

        // A stored login is checked again for each request, because the user's credentials may have changed
        // or expired since.
        let valid = |table: &LoginTable, secret: &str| {
            let login = table.get(secret, Instant::now())?;
            login.is_valid(&sources.image().scram, sources.host.now().wall).then_some(login.user)
        };

        let Some(header) = headers.get(AUTHORIZATION) else {
            return Ok(self.cookies(peer, headers).find_map(|cookie| valid(&self.sessions, cookie)));
        };
        let header = header.to_str().unwrap_or_default();

        // A blocked address is rejected before the cache is consulted. Otherwise it could keep guessing, and
        // a hit in the cache would confirm a correct guess.
        self.check_attempts(peer)?;
        if let Some(user) = valid(&self.verified, header) {
            return Ok(Some(user));
        }

        let malformed = "the Authorization header must be `Basic BASE64(USER:PASSWORD)` or `Bearer TOKEN`";
        let Some(credentials) = parse_authorization(header) else {
            self.report_failure(sources, peer, headers, None, "malformed Authorization header");
            return Err(unauthorized(malformed));
        };

        let login = self.verify(sources, sasl, peer, headers, credentials).await?;
        self.verified.insert(header, login.clone(), Instant::now());
        Ok(Some(login.user))
    }

    /// Starts a browser session, and returns the value of its `Set-Cookie` header.
    ///
    /// Errors: the credentials are rejected.
    pub async fn log_in(
        &self,
        sources: &Sources,
        sasl: &Arc<SaslListener>,
        peer: &Peer,
        headers: &HeaderMap,
        credentials: Credentials,
    ) -> Result<String, HttpError> {
        let login = self.verify(sources, sasl, peer, headers, credentials).await?;
        let secret = URL_SAFE_NO_PAD.encode(secret_seed().map_err(internal_error)?);
        if let Some(suppressed) = self.successes.allow() {
            tracing::info!(user = ?login.user, peer = %peer.address, suppressed, "console login");
        }
        self.sessions.insert(&secret, login, Instant::now());
        Ok(self.set_cookie(peer, &secret, SESSION_LIFETIME))
    }

    /// Ends the request's session, and returns the value of the `Set-Cookie` header that removes its cookie.
    pub fn log_out(&self, peer: &Peer, headers: &HeaderMap) -> String {
        self.cookies(peer, headers).for_each(|cookie| self.sessions.remove(cookie));
        self.set_cookie(peer, "", Duration::ZERO)
    }

    /// Verifies `credentials` on a blocking thread, and audits the result. A failure uses one of the attempts
    /// of the peer's address, and is reported only after the listener's failure delay.
    ///
    /// Errors: the address has no attempt left, the wait is too long, or the credentials are wrong.
    async fn verify(
        &self,
        sources: &Sources,
        sasl: &Arc<SaslListener>,
        peer: &Peer,
        headers: &HeaderMap,
        credentials: Credentials,
    ) -> Result<Login, HttpError> {
        self.check_attempts(peer)?;
        let Ok(Ok(permit)) = timeout(QUEUE_TIMEOUT, Arc::clone(&self.verifier).acquire_owned()).await else {
            return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "too many logins; try again later"));
        };

        // The logins that were queued before this one may have used the last attempt.
        self.check_attempts(peer)?;

        let failed = Arc::clone(&self.failed);
        let address = peer.address;
        let message = match credentials {
            Credentials::Password { .. } => "the user name or the password is wrong",
            Credentials::Token(_) => "the token is invalid or has expired",
        };
        let image = sources.image();

        // A failure names the user only if it exists. An unknown name may be a password in the wrong field,
        // which must not reach the log.
        let known_user = match &credentials {
            Credentials::Password { user, .. } if sasl.has_user(&image.scram, user) => Some(user.clone()),
            _ => None,
        };

        let listener = Arc::clone(sasl);
        let now = sources.host.now().wall;
        let checking = tokio::task::spawn_blocking(move || {
            // The check continues if the client disconnects, so it holds the permit, and counts the failure.
            let _permit = permit;
            let result = match credentials {
                Credentials::Password { user, password } => {
                    listener.check_password(&image.scram, &user, &password)
                }
                Credentials::Token(token) => listener.check_bearer_token(&token, now),
            };
            result.inspect_err(|_| failed.record(address, Instant::now()))
        });

        let reason = match checking.await.map_err(internal_error)? {
            Ok(login) => {
                self.record_login(sources, peer, headers, Some(&login.user), None);
                return Ok(login);
            }
            Err(reason) => reason,
        };

        self.report_failure(sources, peer, headers, known_user.as_deref(), reason);
        sleep(sasl.failure_delay).await;
        Err(unauthorized(message))
    }

    /// Records the audit event of a login, with the reason for its `failure` if it has failed.
    fn record_login(
        &self,
        sources: &Sources,
        peer: &Peer,
        headers: &HeaderMap,
        user: Option<&str>,
        failure: Option<&str>,
    ) {
        let client_id = client_id(headers);
        let login = AuditedLogin {
            user,
            address: peer.address,
            client_id: (!client_id.is_empty()).then_some(&*client_id),
            listener: &self.listener,
            failure,
        };
        sources.budgets.audit.record_login(login, sources.host.now());
    }

    /// Logs and audits a failed login, and counts it among the problems of connections.
    fn report_failure(
        &self,
        sources: &Sources,
        peer: &Peer,
        headers: &HeaderMap,
        user: Option<&str>,
        reason: &str,
    ) {
        self.record_login(sources, peer, headers, user, Some(reason));

        let client_id = client_id(headers);
        if let Some(suppressed) = self.failures.allow() {
            let address = peer.address;
            let listener = &*self.listener;
            let client_id = &*client_id;
            tracing::warn!(user, client_id, %address, listener, reason, suppressed, "authentication failed");
        }

        let unnamed = connections::Peer::unnamed(&self.listener, peer.address);
        let client = connections::Peer { client_id, user: user.unwrap_or_default().into(), ..unnamed };
        let now = sources.host.now().wall;
        sources.host.connection_problems().record(ConnectionProblemKind::FailedLogins, client, reason, now);
    }

    /// Errors: too many logins from the peer's address have failed.
    fn check_attempts(&self, peer: &Peer) -> Result<(), HttpError> {
        if self.failed.is_blocked(peer.address, Instant::now()) {
            let message = "too many logins from this address have failed; try again in a few seconds";
            return Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        Ok(())
    }

    /// Returns the name of the session cookie. With the prefix, a browser accepts it only from this host, and
    /// only over TLS.
    fn cookie_name(&self, peer: &Peer) -> String {
        format!("{}{}", if peer.is_tls { "__Host-" } else { "" }, self.cookie_name)
    }

    fn set_cookie(&self, peer: &Peer, value: &str, lifetime: Duration) -> String {
        let name = self.cookie_name(peer);
        let secure = if peer.is_tls { "; Secure" } else { "" };
        // With `SameSite=Strict`, a browser would not send the cookie after a link from elsewhere, such as
        // one in an alert, and the user would see the login page.
        format!("{name}={value}; Path=/; Max-Age={}; HttpOnly; SameSite=Lax{secure}", lifetime.as_secs())
    }

    /// Returns the values of the session cookie. Other programs' cookies need not be ASCII.
    fn cookies<'a>(&self, peer: &Peer, headers: &'a HeaderMap) -> impl Iterator<Item = &'a str> {
        let prefix = self.cookie_name(peer) + "=";
        let cookies =
            headers.get_all(COOKIE).iter().flat_map(|all| all.as_bytes().split(|byte| *byte == b';'));
        cookies.filter_map(move |cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(&prefix))
    }
}

/// Returns the first product of the `User-Agent`, such as `curl/8.5.0`, because HTTP has no client id.
fn client_id(headers: &HeaderMap) -> Arc<str> {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    let product = agent.and_then(|agent| agent.split_whitespace().next());
    reported_client_id(product.map(Arc::from).as_ref())
}

/// Parses the value of an `Authorization` header with the scheme `Basic` (RFC 7617) or `Bearer` (RFC 6750).
/// Returns `None` if it is malformed or has another scheme.
fn parse_authorization(header: &str) -> Option<Credentials> {
    let (scheme, value) = header.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "basic" => {
            let decoded = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
            let (user, password) = decoded.split_once(':')?;
            Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() })
        }
        "bearer" => Some(Credentials::Token(value.trim().to_owned())),
        _ => None,
    }
}

pub(super) fn unauthorized(message: &str) -> HttpError {
    HttpError::new(StatusCode::UNAUTHORIZED, message)
}

fn internal_error(error: impl std::fmt::Display) -> HttpError {
    HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}"))
}
