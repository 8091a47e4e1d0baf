//! The broker's listeners, which follow the dynamic config `listeners`
//! (docs/design/structure.md#request-order).
//!
//! Controller listeners are not managed here, because they never change while the node runs.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ottla_metadata::config::{BrokerConfig, Listener, NetworkConfig};
use ottla_metadata::image::SecurityProtocol;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::acceptor::{Acceptor, ListenerEvent, ShardSender};
use super::admission::Admission;
use super::listener::{self, BoundListener};
use crate::security::{NodeSecurity, uses_sasl};

/// Time between attempts to bind a listener that was added dynamically.
const BIND_RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// One task for each broker listener, which binds it if necessary and accepts its connections.
pub(crate) struct BrokerListeners {
    running: Vec<(Listener, AbortHandle)>,
    /// The listeners that the broker registered with. Clients and other brokers depend on them.
    advertised: Vec<Listener>,
    tasks: JoinSet<()>,
    is_ready: watch::Sender<bool>,
    is_stopped: bool,
    network: NetworkConfig,
    to_shards: Vec<ShardSender>,
    admission: Arc<Admission>,
    security: Arc<NodeSecurity>,
}

impl BrokerListeners {
    /// Takes the sockets of `bound`, the listeners of the static configuration. No connection is accepted
    /// before [`start_accepting`](Self::start_accepting).
    pub(crate) fn new(
        config: &BrokerConfig,
        bound: &mut [BoundListener],
        to_shards: &[ShardSender],
        admission: &Arc<Admission>,
        security: &Arc<NodeSecurity>,
    ) -> Self {
        let is_advertised = |listener: &&Listener| {
            config.node.advertised_listeners.iter().any(|advertised| advertised.name == listener.name)
        };
        let mut listeners = Self {
            running: Vec::new(),
            advertised: config.node.listeners.iter().filter(is_advertised).cloned().collect(),
            tasks: JoinSet::new(),
            is_ready: watch::Sender::new(false),
            is_stopped: false,
            network: config.network,
            to_shards: to_shards.to_vec(),
            admission: Arc::clone(admission),
            security: Arc::clone(security),
        };

        for listener in &config.node.listeners {
            if let Some(bound) = bound.iter_mut().find(|bound| *bound.name == *listener.name) {
                listeners.open(listener.clone(), std::mem::take(&mut bound.sockets));
            }
        }
        listeners
    }

    /// Lets all listeners accept connections.
    pub(crate) fn start_accepting(&self) {
        self.is_ready.send_replace(true);
    }

    /// Closes all listening sockets permanently. Established connections stay open.
    pub(crate) fn stop(&mut self) {
        self.is_stopped = true;
        self.tasks.abort_all();
    }

    /// Opens the listeners that `config` adds, and closes those that it removes, with their connections.
    pub(crate) fn configure(&mut self, config: &BrokerConfig) {
        if self.is_stopped || !config.node.roles.broker {
            return;
        }

        // Remove the tasks that have ended.
        while self.tasks.try_join_next().is_some() {}

        let mut desired = config.node.listeners.clone();
        desired.retain(|listener| !config.node.controller_listener_names.contains(&listener.name));

        // An advertised listener stays as it is, because clients and other brokers depend on it. The
        // exception is a change from PLAINTEXT to a secured protocol. This is checked here, because a change
        // that was sent directly to a controller has not been validated by this broker.
        for listener in &self.advertised {
            let is_secured = |changed: &Listener| {
                changed.name == listener.name
                    && listener.security_protocol == SecurityProtocol::PLAINTEXT
                    && changed.security_protocol != SecurityProtocol::PLAINTEXT
            };
            if !desired.contains(listener) && !desired.iter().any(is_secured) {
                tracing::error!(
                    listener = listener.name,
                    "an advertised listener cannot be changed; it stays open"
                );
                desired.retain(|other| other.name != listener.name);
                desired.push(listener.clone());
            }
        }

        // The SASL settings are loaded only at the start, so a SASL listener must have existed then.
        let lacks_sasl_settings = |listener: &mut Listener| {
            let is_static = self.security.sasl.listener(&listener.name).is_some()
                && self.security.protocol(&listener.name) == Some(listener.security_protocol);
            uses_sasl(listener.security_protocol) && !is_static
        };
        for listener in desired.extract_if(.., lacks_sasl_settings) {
            let protocol = listener.security_protocol.name();
            tracing::error!(
                listener = listener.name,
                protocol,
                "a SASL listener must be in the configuration file: the listener is closed"
            );
        }

        // A listener that has changed is closed here, and opened again below.
        for (listener, task) in self.running.extract_if(.., |(listener, _)| !desired.contains(listener)) {
            tracing::info!(listener = listener.name, port = listener.port, "closing listener");
            task.abort();
            for send in &self.to_shards {
                send(ListenerEvent::Closed(listener.name.clone()));
            }
        }

        desired.retain(|listener| self.running.iter().all(|(running, _)| running != listener));
        for listener in desired {
            self.open(listener, Vec::new());
        }
    }

    /// Starts the task of a listener. It binds the listener if `sockets` is empty.
    fn open(&mut self, listener: Listener, mut sockets: Vec<std::net::TcpListener>) {
        let acceptor = Acceptor {
            listener: listener.name.as_str().into(),
            protocol: listener.security_protocol,
            security: Arc::clone(&self.security),
            to_shards: self.to_shards.clone(),
            admission: Arc::clone(&self.admission),
        };

        let config = listener.clone();
        let network = self.network;
        let mut is_ready = self.is_ready.subscribe();
        let task = self.tasks.spawn(async move {
            if sockets.is_empty() {
                sockets = bind_with_retries(&config, network).await;
            }
            if is_ready.wait_for(|is_ready| *is_ready).await.is_ok()
                && let Err(error) = accept(acceptor, sockets).await
            {
                tracing::error!(listener = config.name, %error, "cannot accept connections");
            }
        });

        self.running.push((listener, task));
    }
}

/// Binds `listener`, and retries until that succeeds. Only the first failure is logged.
async fn bind_with_retries(listener: &Listener, network: NetworkConfig) -> Vec<std::net::TcpListener> {
    let mut has_failed = false;
    loop {
        // Binding resolves the host name, which must not block the thread that sends the heartbeats.
        let config = listener.clone();
        let bound = tokio::task::spawn_blocking(move || listener::bind_configured(&config, &network)).await;
        match bound.unwrap_or_else(|error| Err(error.into())) {
            Ok(bound) => {
                tracing::info!(listener = listener.name, address = %bound.address, "opened listener");
                return bound.sockets;
            }
            Err(_) if has_failed => {}
            Err(error) => {
                has_failed = true;
                let error = format!("{error:#}");
                tracing::error!(listener = listener.name, error, "cannot open listener; retrying");
            }
        }

        tokio::time::sleep(BIND_RETRY_BACKOFF).await;
    }
}

/// Accepts on all sockets in the calling task, so that aborting it stops all of them at once.
async fn accept(acceptor: Acceptor, sockets: Vec<std::net::TcpListener>) -> std::io::Result<()> {
    let mut loops = Vec::new();
    for socket in sockets {
        socket.set_nonblocking(true)?;
        loops.push(Box::pin(acceptor.clone().run(TcpListener::from_std(socket)?)));
    }

    poll_fn(|cx| {
        let has_ended = loops.iter_mut().any(|accepting| accepting.as_mut().poll(cx).is_ready());
        if has_ended { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}
