//! The opening of a session on the first server that accepts one.
//!
//! The client library reports only that all servers have failed. Each server therefore gets its own client,
//! so that the error states the cause.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_security::tls::ClientTls;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};
use zookeeper_client::{Client, Error};

use super::config::Server;
use super::login::Login;
use super::relay::Relay;
use super::{EnsembleConfig, EnsembleError};

/// Delay before the next server is tried too, and between two attempts on one server.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);
/// Number of failed logins after which the credentials count as wrong. zookeeper-client 0.11 pads one in 16
/// DIGEST-MD5 nonces with a NUL byte, and the server then rejects a correct password.
const LOGIN_COUNT_MAX: u32 = 8;

/// The contents of the JAAS file and of the stores.
pub(super) struct Credentials {
    login: Option<Login>,
    tls: Option<ClientTls>,
}

impl Credentials {
    pub(super) fn load(config: &EnsembleConfig) -> Result<Self, EnsembleError> {
        let login = config.login.load()?;
        if config.sets_acls()
            && login.is_none()
            && !config.tls.as_ref().is_some_and(|tls| tls.has_key_store())
        {
            return Err(EnsembleError::Credentials(
                "zookeeper.set.acl is true, but no identity is configured: use the JAAS file of the Kafka \
                 brokers, with its section Client (KAFKA_OPTS=-Djava.security.auth.login.config=FILE), or \
                 set zookeeper.ssl.keystore.location"
                    .to_owned(),
            ));
        }
        Ok(Self { login, tls: config.tls.as_ref().map(|tls| tls.load()).transpose()? })
    }
}

/// The cause of a failed attempt. `Tls` is not retried.
#[derive(Debug)]
enum Failure {
    Unreachable(String),
    Tls(String),
    Login(String),
}

/// Returns a client whose paths are relative to the chroot, which may not exist.
pub(super) async fn open(
    config: &EnsembleConfig,
    credentials: &Credentials,
) -> Result<Client, EnsembleError> {
    // The attempts run at the same time, but start one interval apart, so a healthy first server gets the
    // only connection.
    let deadline = Instant::now() + config.connection_timeout;
    let mut attempts = FuturesUnordered::new();
    for (index, server) in (0..).zip(&config.servers) {
        attempts.push(async move {
            sleep(ATTEMPT_INTERVAL * index).await;
            (server, open_until(server, config, credentials, deadline + ATTEMPT_INTERVAL * index).await)
        });
    }

    // The first session wins. A rejected login ends all attempts, and any other failure only that server's.
    let mut reasons = Vec::new();
    let mut is_tls_failure = false;
    while let Some((server, result)) = attempts.next().await {
        let reason = match result {
            Ok(client) if config.chroot().is_empty() => return Ok(client),
            Ok(client) => {
                let chroot = config.chroot().to_owned();
                return client.chroot(chroot.clone()).map_err(|_| EnsembleError::ChrootMissing { chroot });
            }
            Err(Failure::Login(reason)) => return Err(EnsembleError::Login(format!("{server}: {reason}"))),
            Err(Failure::Unreachable(reason)) => reason,
            Err(Failure::Tls(reason)) => {
                is_tls_failure = true;
                reason
            }
        };
        reasons.push(format!("{server}: {reason}"));
    }

    reasons.sort();
    let reasons = reasons.join("; ");
    Err(if is_tls_failure { EnsembleError::Tls(reasons) } else { EnsembleError::Unreachable(reasons) })
}

/// Tries one server until it accepts a session, fails in a way that is not retried, or `deadline` passes.
async fn open_until(
    server: &Server,
    config: &EnsembleConfig,
    credentials: &Credentials,
    deadline: Instant,
) -> Result<Client, Failure> {
    let mut reason = format!("no response within {} ms", config.connection_timeout.as_millis());
    let mut login_count = 1;
    while Instant::now() < deadline {
        match timeout_at(deadline, attempt(server, config, credentials)).await {
            Ok(Err(Failure::Unreachable(latest))) => {
                if latest != reason {
                    tracing::warn!(%server, cause = latest, "cannot connect to ZooKeeper; retrying");
                }
                reason = latest;
            }
            Ok(Err(Failure::Login(latest))) if login_count < LOGIN_COUNT_MAX => {
                reason = latest;
                login_count += 1;
                continue;
            }
            Ok(result) => return result,
            Err(_) => break,
        }
        sleep(ATTEMPT_INTERVAL).await;
    }
    Err(Failure::Unreachable(reason))
}

/// Opens a session on one server. If that fails, it finds the cause, which the client library does not
/// report.
async fn attempt(
    server: &Server,
    config: &EnsembleConfig,
    credentials: &Credentials,
) -> Result<Client, Failure> {
    let unreachable = |error: io::Error| Failure::Unreachable(error.to_string());
    let relay = Relay::start(server, credentials.tls.as_ref()).await.map_err(unreachable)?;
    let address = relay.address.to_string();

    // The library is limited to the operations of ZooKeeper 3.4, which every supported server has.
    let anonymous = Client::connector().with_session_timeout(config.session_timeout).with_fail_eagerly();
    let anonymous = anonymous.with_server_version(3, 4, 0);
    let connector = match credentials.login.as_ref().and_then(|login| login.options(&server.host)) {
        Some(options) => anonymous.clone().with_sasl(options),
        None => anonymous.clone(),
    };

    let error = match connector.connect(&address).await {
        Ok(client) => {
            keep_for_session(relay, &client);
            return Ok(client);
        }
        Err(error) => error,
    };

    // The relay knows the errors of the socket and of TLS. `InvalidData` is the kind of a TLS error.
    match (&credentials.login, relay.take_error()) {
        (Some(login), _) if error == Error::AuthFailed => Err(Failure::Login(login.remedy(&server.host))),
        (None, _) if error == Error::AuthFailed => Err(Failure::Login(
            "the server requires a login. Use the JAAS file of the Kafka brokers, with its section Client \
             (KAFKA_OPTS=-Djava.security.auth.login.config=FILE)"
                .to_owned(),
        )),
        (_, Some(error)) if error.kind() == io::ErrorKind::InvalidData => {
            Err(Failure::Tls(error.to_string()))
        }
        (_, Some(error)) => Err(unreachable(error)),
        (login, None) => {
            // Without an error from the relay, check whether the port is open at all.
            TcpStream::connect((server.host.as_str(), server.port)).await.map_err(unreachable)?;

            // A login can also fail in the client, for example without a Kerberos ticket. The login is the
            // cause if the server responds to a connection without one. The server may also have just become
            // available, so the login is tried once more.
            if let Some(login) = login
                && let Some(options) = login.options(&server.host)
                && matches!(anonymous.clone().connect(&address).await, Ok(_) | Err(Error::AuthFailed))
                && anonymous.with_sasl(options).connect(&address).await.is_err()
            {
                return Err(Failure::Login(login.remedy(&server.host)));
            }
            Err(Failure::Unreachable(
                "the port is open, but no session was established (the server has no quorum, requires TLS, \
                 or is not ZooKeeper)"
                    .to_owned(),
            ))
        }
    }
}

/// Keeps `relay` until the session of `client` has ended. Until then the client reconnects to the relay's
/// port, which another user must not be able to bind.
fn keep_for_session(relay: Relay, client: &Client) {
    let mut watcher = client.state_watcher();
    // Like the client's own task, this one ends after the last clone of the client is dropped.
    tokio::spawn(async move {
        while !watcher.state().is_terminated() {
            watcher.changed().await;
        }
        drop(relay);
    });
}
