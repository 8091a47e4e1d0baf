//! The thread of the monitor and the HTTP listener.
//!
//! It starts as soon as the listener is bound, so that the probes respond while the node waits for its seeds
//! or reads its metadata log. It receives the monitor later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use anyhow::Context;
use ottla_broker::node::{MetadataRead, NodeInput};
use ottla_broker::request::RequestContext;
use ottla_client::{BoxFuture, ConnectionOptions};
use ottla_metadata::config::AuthorizerConfig;
use ottla_monitor::connections::ConnectionProblems;
use ottla_monitor::expiry::Certificate;
use ottla_monitor::queue::QueryReceiver;
use ottla_monitor::{Host, ShardRequest};
use ottla_protocol::time::Now;
use ottla_reports::report::{RegistryQuery, RegistryReport, RegistryResponse};
use ottla_services::SharedRegistry;
use ottla_services::http::Requester;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};

use super::node_thread::NodeEvent;
use super::shard_thread::ShardMessage;
use super::threads::watched;
use super::watchdog::Liveness;
use crate::clock::Clock;
use crate::http::metrics::SCRAPES_MAX;
use crate::http::{HttpListener, HttpServer};
use crate::network::admission::Admission;
use crate::security::NodeSecurity;

/// Number of users of one blocking thread each: queries, logins, `/in-sync`, `/safe-to-stop`, lookups of
/// records, the samplers, the release of the previous sample, and the registry's responses.
const SINGLE_THREAD_USERS: usize = 11;
/// Number of blocking threads for the short tasks of clients, such as name lookups and SCRAM.
const SPARE_THREADS: usize = 16;
/// Maximum number of blocking threads, which start on demand. It exceeds the sum of the limits of their
/// users, so that none of those can starve another.
const BLOCKING_THREADS: usize =
    ottla_console::BLOCKING_THREADS_MAX + SCRAPES_MAX + SINGLE_THREAD_USERS + SPARE_THREADS;
const NAME: &str = "monitor";

/// The state that the thread receives once the node has booted.
pub(crate) struct MonitorSetup {
    pub services: ottla_services::Context,
    pub queries: QueryReceiver,
    /// Maximum number of HTTP connections.
    pub connection_count_max: usize,
    /// The channel on which the thread reports its failure.
    pub events: mpsc::UnboundedSender<NodeEvent>,
    /// Ends the thread when its sender is dropped.
    pub stop: oneshot::Receiver<()>,
}

/// The thread before it has a monitor. Dropping it ends the thread, and waits until the port is free.
pub(crate) struct MonitorThread(Option<(oneshot::Sender<MonitorSetup>, JoinHandle<()>)>);

impl MonitorThread {
    /// Errors: the system lacks threads or descriptors.
    pub fn start(listener: Option<HttpListener>) -> anyhow::Result<Self> {
        let runtime =
            Builder::new_current_thread().enable_all().max_blocking_threads(BLOCKING_THREADS).build()?;
        let server = {
            let _context = runtime.enter();
            listener.map(HttpServer::new).transpose()?
        };

        let (sender, setup) = oneshot::channel();
        let thread = thread::Builder::new().name(NAME.to_owned()).spawn(move || {
            run(&runtime, server, setup);
            // A blocking task must not delay the shutdown.
            runtime.shutdown_background();
        })?;
        Ok(Self(Some((sender, thread))))
    }

    /// Starts the monitor, the metrics and the console. Errors: the thread has panicked.
    pub fn start_monitor(mut self, setup: MonitorSetup) -> anyhow::Result<JoinHandle<()>> {
        let thread = self.0.take().and_then(|(sender, thread)| sender.send(setup).ok().map(|()| thread));
        thread.context("the monitor's thread has exited")
    }
}

impl Drop for MonitorThread {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

fn run(runtime: &Runtime, mut server: Option<HttpServer>, setup: oneshot::Receiver<MonitorSetup>) {
    // Until the node has booted, only the probes are served. If its start fails, the channel closes.
    let starting = async {
        let Some(server) = &mut server else { return setup.await };

        // If this thread was delayed, the setup and a connection can both be waiting. The setup must come
        // first, or a client that has seen the line "ready" would get the response "starting".
        tokio::select! {
            biased;
            setup = setup => setup,
            never = server.serve_probes() => match never {},
        }
    };
    let Ok(setup) = runtime.block_on(starting) else { return };

    let MonitorSetup { services, queries, connection_count_max, events, stop } = setup;
    let monitor = Arc::clone(&services.monitor);
    let workers = services.registry.workers.clone();
    let serving = async {
        match server {
            Some(server) => server.serve(Arc::clone(&monitor), workers, connection_count_max).await,
            None => std::future::pending().await,
        }
    };

    let running = async {
        tokio::select! {
            () = Arc::clone(&monitor).run(queries) => Ok(()),
            () = ottla_services::run(&services) => Ok(()),
            result = serving => result,
            _ = stop => Ok(()),
        }
    };
    watched(NAME, &events, || runtime.block_on(running));
}

/// The shell, as the monitor sees it.
pub(crate) struct MonitorHost {
    pub clock: Clock,
    pub security: Arc<NodeSecurity>,
    pub admission: Arc<Admission>,
    pub liveness: Arc<Liveness>,
    pub registry: Arc<SharedRegistry>,
    pub authorizer: AuthorizerConfig,
    /// All shards: first the data shards, then the controller shard if there is one.
    pub shards: Vec<mpsc::UnboundedSender<ShardMessage>>,
    pub to_node: std::sync::mpsc::Sender<NodeInput>,
}

impl Host for MonitorHost {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn send(&self, index: usize, request: ShardRequest) {
        let _ = self.shards[index].send(ShardMessage::Monitor(request));
    }

    fn read_metadata(&self, read: MetadataRead) {
        let _ = self.to_node.send(NodeInput::ReadMetadata(read));
    }

    fn connection_options(&self, listener: &str) -> ConnectionOptions {
        self.security.connection_options(listener)
    }

    fn can_connect(&self, listener: &str) -> bool {
        self.security.can_connect(listener)
    }

    fn blocked_threads(&self) -> Vec<&'static str> {
        self.liveness.blocked_threads()
    }

    fn failed_handshakes(&self) -> BTreeMap<Arc<str>, u64> {
        self.admission.failed_handshakes()
    }

    fn connection_problems(&self) -> &ConnectionProblems {
        &self.admission.problems
    }

    fn certificates(&self) -> BTreeMap<String, Vec<Certificate>> {
        self.security.tls.certificates()
    }

    fn call_registry(
        &self,
        query: RegistryQuery,
        context: &RequestContext,
    ) -> BoxFuture<'static, RegistryResponse> {
        self.registry
            .call(query, Requester::new(context.principal.name(), context.client_address, &self.authorizer))
    }

    fn registry_report(&self) -> RegistryReport {
        self.registry.report()
    }
}
