//! `ottla serve`: one broker in one process.
//!
//! ```text
//! main thread     listeners, signals
//! node thread     control plane: metadata log, controller, image        
//! shard threads   data plane: connections, partitions, coordinators
//! job threads     syncs, cold reads, compaction: pools for each log directory, shared by all of the above
//! ```
//!
//! A node that is one of several has one shard more, without partitions: it serves the controller's listeners
//! from the first moment on, while the others wait for the cluster's state and recover their logs.

mod admission;
mod broker_listeners;
mod budget;
mod buffers;
mod clock;
mod config_providers;
mod connection;
mod descriptors;
mod job_pools;
mod join;
mod listener;
mod node_thread;
mod options;
mod output;
mod peer;
mod peer_transport;
mod shard_thread;
mod threads;
mod watchdog;

use std::io::Write;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ottla_broker::config::{
    BrokerConfig, ConfigLayers, Listener, StaticConfig, check_startup, support, validate,
};
use ottla_broker::image::ConfigResourceType;
use ottla_broker::node::{AutoFormat, Node, NodeInput, NodeSetup};
use ottla_client::Address;
use ottla_storage::io::Disk;
use ottla_storage::io::posix::PosixDisk;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::log_filter;
use admission::Admission;
use broker_listeners::BrokerListeners;
use clock::Clock;
use descriptors::Descriptors;
use listener::BoundListener;
use node_thread::NodeEvent;
pub use options::Options;
use peer::{Peers, ResponseHandler};
use shard_thread::ShardMessage;
use threads::{Inboxes, Threads};

/// Serves until the process is asked to stop, or cannot go on.
pub fn run(options: Options) -> anyhow::Result<()> {
    let clock = Clock::start();
    let is_auto = options.config.is_none();
    let disk: Arc<dyn Disk> = Arc::new(PosixDisk);
    let seeds = options.join.as_deref().map(Address::parse_list).transpose().context("invalid --join")?;
    let is_node_id_set = options.is_node_id_set();
    let mut static_config = options.into_config()?;
    check_config(&static_config)?;
    let mut config = BrokerConfig::resolve(&ConfigLayers::of_static(Arc::new(static_config.clone())))?;
    let listeners = Listeners::bind(&config)?;
    if let Some(seeds) = seeds {
        let local = join::LocalNode {
            node_id: is_node_id_set.then_some(config.node.id),
            sockets: listeners.clients.iter().flat_map(|listener| &listener.sockets).collect(),
            listeners: listeners.advertised(&config),
            controller_listeners: &listeners.controller,
            disk: &disk,
        };
        join::join(&seeds, &mut static_config, &local)?;
        config = BrokerConfig::resolve(&ConfigLayers::of_static(Arc::new(static_config.clone())))?;
    }
    let static_config = Arc::new(static_config);
    let shard_count = if config.node.roles.broker { threads::shard_count(&config) } else { 0 };
    let descriptors = Descriptors::of_process(&config, shard_count)?;
    disk.files().set_limit(descriptors.log_files);
    let setup = NodeSetup {
        static_config: Arc::clone(&static_config),
        advertised_listeners: listeners.advertised(&config),
        controller_listeners: listeners.controller.clone(),
        shard_count,
        process_memory: threads::process_memory(),
        auto_format: if is_auto { AutoFormat::Always { cluster_id: None } } else { AutoFormat::Never },
    };
    let booted = Node::boot(Arc::clone(&disk), &setup, clock.now(), random_seed()?)?;
    if let Some(level) = log_filter::level_at_start() {
        booted.log_levels.start_with(&level);
    }
    let (threads, inboxes) =
        Threads::start(booted, disk, static_config, config, clock, shard_count, descriptors)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // After a failure nobody can be waited for: the process ends, and the next start recovers the logs.
    let threads =
        tokio::task::LocalSet::new().block_on(&runtime, supervise(threads, inboxes, listeners, clock))?;
    threads.join()
}

/// Rejects configs that Ottla cannot honor before anything is created or bound, and warns about ignored ones.
fn check_config(config: &StaticConfig) -> anyhow::Result<()> {
    let layers = ConfigLayers::of_static(Arc::new(config.clone()));
    check_startup(&layers)?;
    // `Options::into_config` has already warned about unknown keys.
    let unknown = config.check()?;
    for (key, value) in config.iter().filter(|(key, _)| !unknown.contains(key)) {
        if let Some(reason) = support::why_ignored(ConfigResourceType::Broker, key, value) {
            tracing::warn!(key, reason, "configuration key has no effect");
        }
    }
    for rule in validate::broker_warnings(&layers) {
        tracing::warn!(rule, "Apache Kafka would reject this configuration");
    }
    Ok(())
}

/// The bound listeners of a node.
struct Listeners {
    clients: Vec<BoundListener>,
    controllers: Vec<BoundListener>,
    /// The advertised endpoints of `controllers`.
    controller: Vec<Listener>,
}

impl Listeners {
    fn bind(config: &BrokerConfig) -> anyhow::Result<Self> {
        let is_controller =
            |listener: &&Listener| config.node.controller_listener_names.contains(&listener.name);
        let (controller, clients): (Vec<_>, Vec<_>) = config.node.listeners.iter().partition(is_controller);
        let clients = clients
            .into_iter()
            .map(|listener| listener::bind_configured(listener, &config.network))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut controllers = Vec::new();
        let mut advertised_controllers = Vec::new();
        for listener in controller {
            let bound = listener::bind_configured(listener, &config.network)?;
            let configured =
                config.node.advertised_controller_listeners.iter().find(|it| it.name == listener.name);
            let configured = configured.unwrap_or(listener);
            let port = if configured.port == 0 { bound.address.port() } else { configured.port };
            advertised_controllers.push(advertised(configured, port));
            controllers.push(bound);
        }
        Ok(Self { clients, controllers, controller: advertised_controllers })
    }

    /// Returns the advertised client listeners, with port 0 replaced by the bound port and wildcard addresses
    /// by the host name.
    fn advertised(&self, config: &BrokerConfig) -> Vec<Listener> {
        let listeners = config.node.advertised_listeners.iter().map(|listener| {
            let bound = self.clients.iter().find(|bound| *bound.name == *listener.name);
            let port = if listener.port == 0 {
                bound.map_or(0, |bound| bound.address.port())
            } else {
                listener.port
            };
            advertised(listener, port)
        });
        listeners.collect()
    }
}

fn advertised(listener: &Listener, port: u16) -> Listener {
    let host = if listener.is_wildcard() { host_name() } else { listener.host.clone() };
    Listener { host, port, ..listener.clone() }
}

/// Returns the host name that Kafka would advertise for a listener without a host: the canonical name if
/// `/etc/hosts` has one.
fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let hosts = std::fs::read("/etc/hosts").unwrap_or_default();
    match canonical_name(&name, &String::from_utf8_lossy(&hosts)) {
        _ if name.is_empty() => "localhost".to_owned(),
        Some(full) => full,
        None => name,
    }
}

/// Returns the canonical name of the host with the alias `name`. `hosts` is the text of `/etc/hosts`.
fn canonical_name(name: &str, hosts: &str) -> Option<String> {
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default());
    let mut names = lines.map(|line| line.split_whitespace().skip(1).collect::<Vec<_>>());
    let names = names.find(|names| names.contains(&name) && names[0] != "localhost")?;
    Some(names[0].to_owned())
}

/// Returns 64 random bits from the operating system, to seed one of the broker's generators.
fn random_seed() -> anyhow::Result<u64> {
    getrandom::u64().context("cannot get a random seed from the operating system")
}

/// Opens the listeners when the broker is ready, and stops everything when asked.
async fn supervise(
    mut threads: Threads,
    mut inboxes: Inboxes,
    listeners: Listeners,
    clock: Clock,
) -> anyhow::Result<Threads> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut acceptors = Acceptors::default();
    let Listeners { mut clients, mut controllers, controller: _ } = listeners;
    let mut broker_listeners =
        BrokerListeners::new(&threads.config, &mut clients, threads.client_shards(), &threads.admission);
    let mut clients = Some(clients);
    let mut is_stopping = false;
    let to_node = threads.to_node.clone();
    // If the control plane has exited, it has sent an event that ends the loop.
    let on_response: ResponseHandler =
        Rc::new(move |response| drop(to_node.send(NodeInput::PeerResponse(response))));
    let mut peers = Peers::new(threads.peers.clone(), Rc::clone(&on_response));
    if threads.has_controller_shard() {
        // The node needs the quorum's requests before it can learn the cluster metadata.
        for listener in &mut controllers {
            acceptors.open(listener, threads.controller_shards(), &threads.admission)?;
        }
    }
    let mut checks = tokio::time::interval(watchdog::CHECK_INTERVAL);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // The watchdog starts when the broker is ready, because log recovery can take arbitrarily long.
            _ = checks.tick(), if clients.is_none() => {
                if threads.watchdog.check() && is_stopping {
                    bail!("disk stalled during shutdown; exiting without closing the logs");
                }
            }
            event = inboxes.events.recv() => match event {
                Some(NodeEvent::StartShards(start)) => threads.start_shards(*start)?,
                Some(NodeEvent::Ready) => {
                    let clients = clients.take().unwrap_or_default();
                    print_ready_line(if clients.is_empty() { &controllers } else { &clients }, clock)?;
                    broker_listeners.start_accepting();
                    for listener in &mut controllers {
                        acceptors.open(listener, threads.controller_shards(), &threads.admission)?;
                    }
                }
                Some(NodeEvent::Stopping) => is_stopping = true,
                Some(NodeEvent::Configured(config)) => broker_listeners.configure(&config),
                Some(NodeEvent::Stopped) => return Ok(threads),
                Some(NodeEvent::Failed(reason)) => return Err(anyhow!(reason)),
                None => bail!("the control plane exited unexpectedly"),
            },
            Some(request) = inboxes.to_peers.recv() => peers.send(request).unwrap_or_else(&*on_response),
            _ = terminate.recv() => begin_shutdown(&threads, &mut acceptors, &mut broker_listeners),
            _ = interrupt.recv() => begin_shutdown(&threads, &mut acceptors, &mut broker_listeners),
        }
    }
}

fn begin_shutdown(threads: &Threads, acceptors: &mut Acceptors, broker_listeners: &mut BrokerListeners) {
    tracing::info!("shutting down");
    // In a cluster the listeners stay open until the end, because this node may be the quorum leader.
    if !threads.has_controller_shard() {
        acceptors.tasks.abort_all();
        broker_listeners.stop();
    }
    // If the control plane has exited, it has already sent its final event.
    let _ = threads.to_node.send(NodeInput::Stop);
}

/// Prints the `ready` line, which scripts wait for.
fn print_ready_line(clients: &[BoundListener], clock: Clock) -> std::io::Result<()> {
    let addresses: Vec<String> = clients.iter().map(|l| format!("{}://{}", l.name, l.address)).collect();
    let ms = clock.now().mono.0 / 1_000_000;
    let mut out = std::io::stdout().lock();
    writeln!(out, "ready {} after {ms} ms", addresses.join(","))?;
    out.flush()
}

/// The tasks that accept connections on the controller listeners.
#[derive(Default)]
struct Acceptors {
    tasks: JoinSet<()>,
}

impl Acceptors {
    /// Starts to accept the connections of `listener` for `shards`. Does nothing if it is already open.
    fn open(
        &mut self,
        listener: &mut BoundListener,
        shards: &[mpsc::UnboundedSender<ShardMessage>],
        admission: &Arc<Admission>,
    ) -> anyhow::Result<()> {
        for socket in std::mem::take(&mut listener.sockets) {
            socket.set_nonblocking(true)?;
            let socket = tokio::net::TcpListener::from_std(socket)?;
            let acceptor = Acceptor {
                listener: Arc::clone(&listener.name),
                to_shards: shards.to_vec(),
                admission: Arc::clone(admission),
            };
            self.tasks.spawn(acceptor.run(socket));
        }
        Ok(())
    }
}

/// The accept loop of one listening socket. It distributes connections over the shards round-robin.
#[derive(Clone)]
struct Acceptor {
    listener: Arc<str>,
    to_shards: Vec<mpsc::UnboundedSender<ShardMessage>>,
    admission: Arc<Admission>,
}

impl Acceptor {
    async fn run(self, socket: tokio::net::TcpListener) {
        let mut next = 0;
        loop {
            match socket.accept().await {
                Ok((stream, peer)) => {
                    let Some(admitted) = self.admission.admit(&self.listener, peer.ip()).await else {
                        continue;
                    };
                    let Ok(stream) = stream.into_std() else { continue };
                    next = (next + 1) % self.to_shards.len();
                    // The send fails only if the shard has exited, which ends the whole broker.
                    let _ = self.to_shards[next].send(ShardMessage::Connection(stream, admitted));
                }
                Err(error) => {
                    // The likely cause is that file descriptors ran out. Back off until some are released.
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_resolves_to_canonical_name_in_etc_hosts() {
        let hosts = "127.0.0.1 localhost\n# 10.0.0.9 kafka-0\n10.0.0.5\tkafka-0.kafka.ns.svc.cluster.local kafka-0 # a pod\n";
        assert_eq!(canonical_name("kafka-0", hosts).as_deref(), Some("kafka-0.kafka.ns.svc.cluster.local"));
        assert_eq!(canonical_name("other", hosts), None);
        assert_eq!(canonical_name("me", "127.0.0.1 localhost me"), None);
    }
}
