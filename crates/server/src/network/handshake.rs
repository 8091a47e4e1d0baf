//! TLS handshakes of inbound connections.
//!
//! A handshake costs up to a millisecond of CPU time, and its client is not authenticated yet. Each listening
//! socket therefore has threads of its own for them, so that a flood delays neither the shards nor the other
//! listeners. The number, duration and size of the handshakes are bounded.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use ottla_broker::log_throttle::LogThrottle;
use ottla_broker::security::Principal;
use ottla_monitor::expiry::Certificate;
use ottla_protocol::time::Monotonic;
use ottla_reports::format::utc_time;
use ottla_reports::report::ConnectionProblemKind;
use ottla_security::tls::{Rejection, ServerTls, TrustAnchors, hide_server_name, process_handshake};
use rustls::{InvalidMessage, ServerConnection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};

use super::acceptor::{ListenerEvent, ShardSender};
use super::admission::Admitted;
use crate::security::tls::monitored;

/// Maximum duration of a handshake. It is the default of the clients' `socket.connection.setup.timeout.ms`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes that a client may send in a handshake. A chain of five certificates has 8 KiB.
pub(crate) const HANDSHAKE_BYTES_MAX: u64 = 32 << 10;
/// Maximum number of concurrent handshakes on one listening socket.
const HANDSHAKES_MAX: usize = 512;
/// Age from which a handshake is aborted to admit a new one. Stalled handshakes then cannot block the
/// listener, and a burst of honest clients waits in the accept queue instead of aborting each other.
const EVICTION_AGE: Duration = Duration::from_secs(1);
/// Maximum time that a rejected connection stays open. Closing it at once could reset it before the client
/// has read the alert.
const LINGER_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of shards for which one handshake thread is started.
const SHARDS_PER_THREAD: usize = 4;

/// The result of a successful handshake.
pub(crate) struct Established {
    pub session: Box<ServerConnection>,
    pub principal: Principal,
    /// The certificate of the client's chain that expires first, if the client has sent one.
    pub certificate: Option<Arc<Certificate>>,
    /// The trusted certificates that have admitted the client, if it has sent a chain.
    pub anchors: Option<TrustAnchors>,
}

/// An accepted connection that awaits its handshake.
pub(super) struct Handshake {
    pub stream: std::net::TcpStream,
    pub remote_addr: SocketAddr,
    pub admitted: Admitted,
    pub tls: ServerTls,
    /// `false` on SASL_SSL, where the login decides the principal.
    pub maps_principal: bool,
    pub to_shard: ShardSender,
}

/// The handshakes of one listening socket. Dropping it aborts them and ends their threads.
pub(super) struct Handshakes {
    tasks: JoinSet<()>,
    /// The start time of each task, oldest first. Some may have finished.
    started: VecDeque<(Instant, AbortHandle)>,
    /// The runtime of each thread, and the sender whose drop ends the thread.
    threads: Vec<(Handle, oneshot::Sender<()>)>,
    next_thread: usize,
    failures: Arc<FailureLog>,
}

impl Handshakes {
    /// Starts the threads for a listener that serves `shard_count` shards.
    pub fn start(shard_count: usize) -> io::Result<Self> {
        let mut threads = Vec::new();
        for _ in 0..shard_count.div_ceil(SHARDS_PER_THREAD) {
            let (stop, stopped) = oneshot::channel::<()>();
            let (to_caller, started) = std::sync::mpsc::channel();
            // A runtime must not be dropped inside another one, so the thread creates its own.
            thread::Builder::new().name("tls-handshake".to_owned()).spawn(move || {
                match Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => {
                        let _ = to_caller.send(Ok(runtime.handle().clone()));
                        let _ = runtime.block_on(stopped);
                    }
                    Err(error) => drop(to_caller.send(Err(error))),
                }
            })?;
            threads.push((started.recv().map_err(io::Error::other)??, stop));
        }

        let failures = Arc::new(FailureLog { origin: Instant::now(), throttle: Mutex::default() });
        Ok(Self { tasks: JoinSet::new(), started: VecDeque::new(), threads, next_thread: 0, failures })
    }

    /// Starts `handshake`, which passes the connection to its shard if it succeeds. Waits while the maximum
    /// number of handshakes is in progress.
    pub async fn spawn(&mut self, handshake: Handshake) {
        // Remove the handshakes that have ended.
        while self.tasks.try_join_next().is_some() {}
        self.started.retain(|(_, task)| !task.is_finished());

        // At the limit, wait for any handshake to end. If none ends before the oldest has reached
        // `EVICTION_AGE`, that one is aborted.
        if let Some((since, oldest)) = self.started.front()
            && self.tasks.len() >= HANDSHAKES_MAX
            && timeout_at(*since + EVICTION_AGE, self.tasks.join_next()).await.is_err()
        {
            oldest.abort();
            self.tasks.join_next().await;
        }

        self.next_thread = (self.next_thread + 1) % self.threads.len();
        let running = handshake.run(Arc::clone(&self.failures));
        let task = self.tasks.spawn_on(running, &self.threads[self.next_thread].0);
        self.started.push_back((Instant::now(), task));
    }
}

impl Handshake {
    async fn run(self, failures: Arc<FailureLog>) {
        let Self { stream, remote_addr, admitted, tls, maps_principal, to_shard } = self;
        let Ok(mut stream) = stream.set_nodelay(true).and_then(|()| TcpStream::from_std(stream)) else {
            return;
        };

        // A connection in its handshake has not shown that it is inter-broker, so it gives up a reserved
        // descriptor that another connection waits for.
        let result = tokio::select! {
            result = timeout(HANDSHAKE_TIMEOUT, establish(&mut stream, &tls, maps_principal)) => result,
            () = admitted.descriptor.contended() => return,
        };

        match result.unwrap_or_else(|_| Err(io::Error::other("the handshake timed out"))) {
            Ok(established) => {
                if let Principal::User(user) = &established.principal {
                    admitted.record_login(Ok(user));
                }
                if let Ok(stream) = stream.into_std() {
                    to_shard(ListenerEvent::Accepted(stream, admitted, Some(established)));
                }
            }
            // Health checks connect and disconnect without a handshake.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => {
                admitted.count_failed_handshake();

                let mut peer = admitted.peer();
                if let Some(Rejection { expired: Some(certificate), .. }) = rejection(&error) {
                    peer.expired_certificate = Some(certificate.subject.as_str().into());
                }
                let reason = explain(&error);
                admitted.record_problem(ConnectionProblemKind::FailedHandshakes, peer, &reason);
                failures.log(&admitted.listener, remote_addr, &reason);
                if is_failed_login(&error) {
                    admitted.record_login(Err(&reason));
                }

                // Discard the remaining input, so that the client can read the alert (`LINGER_TIMEOUT`).
                let _ = stream.shutdown().await;
                let mut rest = stream.take(HANDSHAKE_BYTES_MAX);
                let mut sink = tokio::io::sink();
                let _ = timeout(LINGER_TIMEOUT, tokio::io::copy(&mut rest, &mut sink)).await;
            }
        }
    }
}

/// Runs a handshake of at most [`HANDSHAKE_BYTES_MAX`], and derives the client's principal.
async fn establish(stream: &mut TcpStream, tls: &ServerTls, maps_principal: bool) -> io::Result<Established> {
    let (reader, mut writer) = stream.split();
    let mut limited = reader.take(HANDSHAKE_BYTES_MAX);
    let session = match accept(&mut limited, &mut writer, tls).await {
        Err(_) if limited.limit() == 0 => {
            return Err(io::Error::other("the handshake is too large"));
        }
        result => result?,
    };

    let principal = match session.peer_certificates().and_then(<[_]>::first) {
        Some(leaf) if maps_principal => {
            Principal::User(tls.principal_name(leaf).map_err(io::Error::other)?.into())
        }
        _ => Principal::Anonymous,
    };

    let expiry = session.peer_certificates().and_then(|chain| tls.first_expiry(chain));
    let certificate = expiry.map(monitored).map(Arc::new);
    let anchors = session.peer_certificates().map(|chain| tls.anchors_of(chain));
    Ok(Established { session: Box::new(session), principal, certificate, anchors })
}

/// Returns the cause of a failed handshake, with the side that has ended it.
fn explain(error: &io::Error) -> String {
    let Some(rejection) = rejection(error) else { return error.to_string() };
    if let Some(certificate) = &rejection.expired {
        let noun = if certificate.is_issuer { "CA certificate" } else { "certificate" };
        let time = utc_time(certificate.not_after);
        return format!("the client's {noun} {} expired at {time}", certificate.subject);
    }

    match &rejection.error {
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the client does not use TLS".to_owned()
        }
        rustls::Error::AlertReceived(alert) => {
            format!("the client has rejected the broker with {alert:?}")
        }
        rustls::Error::InvalidCertificate(cause) => {
            format!("the client's certificate is invalid: {cause}")
        }
        _ => error.to_string(),
    }
}

/// Returns `true` if the handshake has failed because the client's certificate is missing or invalid.
fn is_failed_login(error: &io::Error) -> bool {
    rejection(error).is_some_and(|rejection| {
        matches!(
            rejection.error,
            rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented
        )
    })
}

fn rejection(error: &io::Error) -> Option<&Rejection> {
    error.get_ref()?.downcast_ref()
}

/// Runs the handshake record by record, so that each `ClientHello` can be adapted before rustls reads it.
async fn accept(
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
    tls: &ServerTls,
) -> io::Result<ServerConnection> {
    let mut record = read_record(reader).await?;
    let config = hide_server_name(&mut record).map_or_else(|| tls.config(), |name| tls.config_for(name));
    let mut session = ServerConnection::new(config).map_err(io::Error::other)?;

    loop {
        let mut unread = &record[..];
        let mut result = Ok(());
        while result.is_ok() && !unread.is_empty() && session.read_tls(&mut unread)? > 0 {
            result = process_handshake(&mut session);
        }

        // After an error the output is an alert, which is sent before the error is returned.
        let mut output = Vec::new();
        while session.wants_write() {
            session.write_tls(&mut output)?;
        }
        let written = writer.write_all(&output).await;
        result.map_err(io::Error::other).and(written)?;

        if !session.is_handshaking() {
            return Ok(session);
        }
        record = read_record(reader).await?;
        hide_server_name(&mut record);
    }
}

/// Reads one TLS record. Of anything else it reads only the header, which rustls rejects.
async fn read_record(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut header = [0; 5];
    reader.read_exact(&mut header).await?;

    // The header has the content type (20 to 23), the version (3.x), and the size of the rest.
    let size = match header {
        [20..=23, 3, _, high, low] => usize::from(u16::from_be_bytes([high, low])),
        _ => 0,
    };

    let mut record = header.to_vec();
    match reader.take(size as u64).read_to_end(&mut record).await? {
        read if read == size => Ok(record),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// The rate-limited log of failed handshakes.
struct FailureLog {
    origin: Instant,
    throttle: Mutex<LogThrottle>,
}

impl FailureLog {
    fn log(&self, listener: &str, remote_addr: SocketAddr, error: &str) {
        let now = Monotonic(0) + self.origin.elapsed();
        let allowed = self.throttle.lock().unwrap_or_else(PoisonError::into_inner).allow(now);
        match allowed {
            Some(suppressed) => {
                tracing::info!(listener, %remote_addr, %error, suppressed, "TLS authentication failed");
            }
            None => tracing::debug!(listener, %remote_addr, %error, "TLS authentication failed"),
        }
    }
}
