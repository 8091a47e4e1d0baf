//! Accept loops, which admit new connections and distribute them over the shards.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::quota::connection_rate::ConnectionThrottle;
use ottla_metadata::image::SecurityProtocol;
use ottla_monitor::connections::Peer;
use ottla_reports::report::ConnectionProblemKind;
use tokio::task::JoinSet;

use super::admission::{Admission, Admitted};
use super::handshake::{Established, Handshake, Handshakes};
use super::listener::BoundListener;
use crate::security::{NodeSecurity, uses_tls};

/// Maximum number of rejected connections that one listening socket holds open. Further ones are closed at
/// once.
const HELD_MAX: usize = 64;
/// Interval at which a connection that waits for a slot is reported to the monitor.
const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A notification from the listeners to a shard.
pub(crate) enum ListenerEvent {
    /// A newly accepted connection for the shard to serve, with its TLS session if the listener has one.
    Accepted(std::net::TcpStream, Admitted, Option<Established>),
    /// The listener of this name was removed. Its connections close after their in-flight requests complete.
    Closed(String),
}

/// A function that sends a [`ListenerEvent`] to one shard without blocking.
pub(crate) type ShardSender = Arc<dyn Fn(ListenerEvent) + Send + Sync>;

/// The tasks that accept connections on the controller listeners, one for each listening socket.
pub(crate) struct Acceptors {
    tasks: JoinSet<()>,
    security: Arc<NodeSecurity>,
}

impl Acceptors {
    pub(crate) fn new(security: &Arc<NodeSecurity>) -> Self {
        Self { tasks: JoinSet::new(), security: Arc::clone(security) }
    }

    /// Starts to accept the connections of `listener` for `shards`. Does nothing if it is already open.
    pub(crate) fn open(
        &mut self,
        listener: &mut BoundListener,
        shards: &[ShardSender],
        admission: &Arc<Admission>,
    ) -> anyhow::Result<()> {
        for socket in std::mem::take(&mut listener.sockets) {
            socket.set_nonblocking(true)?;
            let socket = tokio::net::TcpListener::from_std(socket)?;
            let acceptor = Acceptor {
                listener: Arc::clone(&listener.name),
                protocol: listener.protocol,
                security: Arc::clone(&self.security),
                to_shards: shards.to_vec(),
                admission: Arc::clone(admission),
            };
            self.tasks.spawn(acceptor.run(socket));
        }

        Ok(())
    }

    /// Closes all listening sockets. Established connections stay open.
    pub(crate) fn stop(&mut self) {
        self.tasks.abort_all();
    }
}

/// The accept loop of one listening socket. It distributes connections over the shards round-robin.
#[derive(Clone)]
pub(super) struct Acceptor {
    pub listener: Arc<str>,
    pub protocol: SecurityProtocol,
    pub security: Arc<NodeSecurity>,
    /// One sender for each shard that serves the listener.
    pub to_shards: Vec<ShardSender>,
    pub admission: Arc<Admission>,
}

impl Acceptor {
    /// Starts the handshake threads when the first client connects. Returns `None` if that fails.
    fn start_threads<'a>(&self, handshakes: &'a mut Option<Handshakes>) -> Option<&'a mut Handshakes> {
        if handshakes.is_none() {
            *handshakes = Handshakes::start(self.to_shards.len())
                .inspect_err(|error| tracing::warn!(%error, "failed to start the TLS handshake threads"))
                .ok();
        }
        handshakes.as_mut()
    }

    /// Accepts connections on `socket`, and passes each admitted one to the next shard, until the task is
    /// aborted. On a TLS listener, the handshake comes first, on another thread.
    pub(super) async fn run(self, socket: tokio::net::TcpListener) {
        let mut handshakes = None;
        let mut shard_index = 0;
        let mut held = JoinSet::new();

        loop {
            let (stream, remote_addr) = match socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    // The likely cause is that file descriptors ran out. Back off until some are released.
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };

            match self.admission.throttle(&self.listener, remote_addr.ip()) {
                ConnectionThrottle::Delay(Duration::ZERO) => {}
                ConnectionThrottle::Delay(delay) => {
                    self.record_limit(remote_addr.ip(), "delayed by `max.connection.creation.rate`");
                    tokio::time::sleep(delay).await;
                }
                ConnectionThrottle::Reject(time) => {
                    tracing::debug!(%remote_addr, "connection_creation_rate exceeded; closing");
                    self.record_limit(remote_addr.ip(), "rejected by `connection_creation_rate`");
                    self.hold(stream, time, &mut held);
                    continue;
                }
            }

            let Some(admitted) = self.admit(remote_addr.ip()).await else {
                continue;
            };

            // Each shard has its own runtime, so the socket must leave the runtime of this task.
            let Ok(stream) = stream.into_std() else { continue };
            shard_index = (shard_index + 1) % self.to_shards.len();
            let to_shard = &self.to_shards[shard_index];

            if !uses_tls(self.protocol) {
                to_shard(ListenerEvent::Accepted(stream, admitted, None));
            } else if let Some(tls) = self.security.tls.server(&self.listener)
                && let Some(handshakes) = self.start_threads(&mut handshakes)
            {
                let maps_principal = self.protocol == SecurityProtocol::SSL;
                let to_shard = Arc::clone(to_shard);
                let handshake = Handshake { stream, remote_addr, admitted, tls, maps_principal, to_shard };
                handshakes.spawn(handshake).await;
            }
        }
    }

    /// Calls [`Admission::admit`]. While that waits for a slot, this socket accepts no other connection, so
    /// the wait is reported to the monitor every [`WAIT_REPORT_INTERVAL`].
    async fn admit(&self, ip: IpAddr) -> Option<Admitted> {
        let mut admitting = pin!(self.admission.admit(&self.listener, ip));
        loop {
            if let Ok(admitted) = tokio::time::timeout(WAIT_REPORT_INTERVAL, &mut admitting).await {
                return admitted;
            }

            let peer = Peer::unnamed(&self.listener, ip);
            let reason = "waited a second, because `max.connections` or the limit on open files is reached";
            self.admission.record_problem(ConnectionProblemKind::ListenerFull, peer, reason);
        }
    }

    /// Reports to the monitor that a limit on the rate of new connections has delayed or rejected `ip`.
    fn record_limit(&self, ip: IpAddr, reason: &str) {
        let peer = Peer::unnamed(&self.listener, ip);
        self.admission.record_problem(ConnectionProblemKind::LimitedConnections, peer, reason);
    }

    /// Closes a rejected connection after `time`, so that its client does not reconnect at once.
    fn hold(&self, stream: tokio::net::TcpStream, time: Duration, held: &mut JoinSet<()>) {
        // Remove the finished tasks, so that `held` counts only the connections that are still open.
        while held.try_join_next().is_some() {}

        if held.len() < HELD_MAX
            && let Some(descriptor) = self.admission.spare_descriptor()
        {
            held.spawn(async move {
                tokio::time::sleep(time).await;
                drop((stream, descriptor));
            });
        }
    }
}
