//! Cluster discovery for `--join`: a node finds its cluster through a list of seeds, or forms a new one with
//! them, without a configuration file.
//!
//! A broker of the cluster reports the cluster id, the controllers and the node ids in use. The new node
//! formats its directories with the next free id, and claims that id with an initial registration. If another
//! new node was faster, it retries with the next id. The directories then store the identity, so a restart
//! does not depend on a response from the cluster.
//!
//! Probes and their responses use the security of the inter-broker listener, and the registration that of the
//! controller listener. A seed that fails to authenticate counts as unreachable.

mod responder;
mod seeds;
mod takeover;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use ottla_broker::log_event::{ForeignNode, LogEvent};
use ottla_broker::log_throttle::LogThrottle;
use ottla_broker::node::format::{self, FormatOptions, Formatted, InitialQuorum, StoredIdentity};
use ottla_broker::node::{JoiningNode, claim};
use ottla_client::{Address, Connection, ConnectionOptions, Timestamp};
use ottla_config::Configuration;
use ottla_config::hosts::host_name;
use ottla_metadata::config::{BrokerConfig, ConfigLayers, Listener, StaticConfig};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::SecurityProtocol;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, DirectoryId, Uuid};
use ottla_storage::io::Disk;
use ottla_storage::layout::{BOOTSTRAP_CHECKPOINT, CLUSTER_METADATA_DIR, KNOWN_VOTERS, META_PROPERTIES};
use responder::{JoinIdentity, Responder};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::network::listener::BoundListener;
use crate::security::NodeSecurity;
use crate::seed::random_seed;
use crate::service_manager;
pub use seeds::is_joining;
use seeds::{Decision, Prober, RunningCluster, SeedState};
use takeover::Takeover;

/// Timeout of one probe of a new node. A probe that times out is repeated.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time to wait for a seed whose response is useful but not required.
const OPTIONAL_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Target number of voters. New nodes join as voters until it is reached, so that a majority survives one
/// failure.
const TARGET_VOTER_COUNT: usize = 3;
/// The `endpoint_type` with which a controller describes its cluster.
const CONTROLLER_ENDPOINTS: i8 = 2;
pub(super) const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";

/// The node that is started with `--join`, or with `zookeeper.connect`.
#[derive(Clone)]
pub(crate) struct LocalNode<'a> {
    /// `node.id`, if the operator has set it.
    pub(crate) node_id: Option<BrokerId>,
    /// The ids that a node without `node_id` must not take, although no registered broker has them.
    pub(crate) reserved_ids: BTreeSet<BrokerId>,
    /// The id that the cluster must have, if the operator has set one.
    pub(crate) cluster_id: Option<&'a str>,
    /// The bound client listeners.
    pub(crate) bound: &'a [BoundListener],
    pub(crate) security: &'a NodeSecurity,
    /// The client listeners, as they are advertised.
    pub(crate) listeners: Vec<Listener>,
    /// The controller listeners, as they are advertised.
    pub(crate) controller_listeners: &'a [Listener],
    pub(crate) disk: &'a Arc<dyn Disk>,
    /// Receives the reason for which the node waits, which the health probes report.
    pub(crate) wait_reason: watch::Sender<Option<String>>,
}

/// Completes the configuration of a node that belongs to the cluster at `seeds`.
///
/// A new node waits for that cluster and formats its directories. If the node forms the cluster itself,
/// `Node::boot` formats them later.
pub(crate) fn join(
    seeds: &[Address],
    config: &mut StaticConfig,
    local: &LocalNode<'_>,
) -> anyhow::Result<()> {
    let resolved = resolve(config)?;
    let stored = format::stored_identity(&**local.disk, Path::new(&resolved.node.metadata_log_dir))?;
    let bootstrap_seed = seeds.iter().min().expect("the seed list is not empty").clone();

    // Until the node has started, a responder serves the probes of the other seeds, and this node's own.
    let listener = &resolved.node.inter_broker_listener;
    let to_brokers = local.security.connection_options(listener);
    let is_open = to_brokers.tls.is_none() && to_brokers.sasl.is_none();
    // In a cluster without security, a seed may be the address of any plaintext listener.
    let is_probed = |bound: &&BoundListener| {
        *bound.name == **listener || is_open && bound.protocol == SecurityProtocol::PLAINTEXT
    };
    let sockets: Vec<_> = local.bound.iter().filter(is_probed).flat_map(|bound| &bound.sockets).collect();

    let responder = Rc::new(Responder {
        tls: local.security.tls.server(listener),
        sasl: local.security.sasl.listener(listener).cloned(),
        identity: JoinIdentity { token: random_seed()?, bootstrap_seed },
        cluster_id: RefCell::new(stored.as_ref().map(|stored| stored.cluster_id.clone()).unwrap_or_default()),
    });

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let _tasks = responder.serve(&sockets)?;
        let mut joiner = Joiner {
            seeds,
            local,
            responder: &responder,
            to_brokers,
            is_timeout_set: config.get("initial.broker.registration.timeout.ms").is_some(),
            auto_join: config.get(AUTO_JOIN).map(|_| resolved.quorum.auto_join),
            config: resolved,
            started_at: Instant::now(),
            log_origin: Instant::now(),
            wait_log: LogThrottle::default(),
        };

        match stored {
            Some(stored) => joiner.rejoin(&stored, config).await,
            None => joiner.join_as_new(config).await,
        }
    })
}

/// Detects that this controller's directory is a copy of a running voter's. The copy would vote, and
/// acknowledge records, in the original's name. Returns the address at which the other voters reach this
/// controller, if a node of its cluster already responds there. Call it before the listeners are bound, so
/// that the response cannot be this process's own.
pub(crate) fn find_running_original(
    config: &BrokerConfig,
    security: &NodeSecurity,
    disk: &dyn Disk,
) -> Option<Address> {
    let endpoint = Configuration::controller_endpoint(config)?;
    if !config.node.roles.controller {
        return None;
    }

    let address = match config.quorum.voters.iter().find(|voter| voter.id == config.node.id) {
        Some(voter) => Address::new(&*voter.host, voter.port),
        None if config.quorum.bootstrap_servers.is_empty() => return None,
        None => Address::new(&*endpoint.host, endpoint.port),
    };
    let stored = format::stored_identity(disk, Path::new(&config.node.metadata_log_dir)).ok()??;

    let describe = async {
        let connection =
            Connection::connect(&address, security.connection_options(&endpoint.listener)).await.ok()?;
        connection
            .send(&DescribeClusterRequest { endpoint_type: CONTROLLER_ENDPOINTS, ..Default::default() })
            .await
            .ok()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let response = runtime.block_on(async { tokio::time::timeout(OPTIONAL_PROBE_TIMEOUT, describe).await });

    // Dropping the runtime would wait for a name lookup that is still running.
    runtime.shutdown_background();

    let response = response.ok()??;
    if response.cluster_id == stored.cluster_id { Some(address) } else { None }
}

/// The state of one start with `--join`.
struct Joiner<'a> {
    seeds: &'a [Address],
    local: &'a LocalNode<'a>,
    responder: &'a Responder,
    /// The options of connections to the seeds, with this node's credentials.
    to_brokers: ConnectionOptions,
    /// The configuration before the join has completed it.
    config: BrokerConfig,
    /// `true` if the operator has set `initial.broker.registration.timeout.ms`. Only then does it limit the
    /// waits for the other seeds, and for the partitions of a predecessor.
    is_timeout_set: bool,
    /// [`AUTO_JOIN`], if the configuration sets it. Otherwise the number of voters decides.
    auto_join: Option<bool>,
    /// Start of the interval that `initial.broker.registration.timeout.ms` limits.
    started_at: Instant,
    /// Start of the join. Unlike `started_at`, it is never reset.
    log_origin: Instant,
    wait_log: LogThrottle,
}

impl Joiner<'_> {
    /// Starts a node whose directories are formatted. Its metadata log names the voters, so the seeds need
    /// not respond.
    async fn rejoin(&mut self, stored: &StoredIdentity, config: &mut StaticConfig) -> anyhow::Result<()> {
        let StoredIdentity { cluster_id, node_id } = stored;
        // Booting rejects an explicit id that differs from the stored one.
        let node_id = self.local.node_id.unwrap_or(*node_id);
        config.set("node.id", node_id.to_string());

        // Look for the node's cluster until a seed reports it, every seed has been probed, or the time is up.
        let has_metadata = has_metadata(Path::new(&self.config.node.metadata_log_dir));
        let timeout = if has_metadata { OPTIONAL_PROBE_TIMEOUT } else { PROBE_TIMEOUT };
        let mut prober = Prober::start(self.seeds, &self.to_brokers, self.responder.identity.token, timeout);
        let own_cluster = |prober: &Prober| {
            prober.states.values().find_map(|state| match state {
                Some(SeedState::Running(running)) if running.cluster_id == *cluster_id => {
                    Some(running.clone())
                }
                _ => None,
            })
        };
        let lookup_timeout = self.config.inter_node.connection_setup_timeout;
        while !prober.is_complete()
            && own_cluster(&prober).is_none()
            && self.started_at.elapsed() < lookup_timeout
        {
            prober.update(Instant::now() + RETRY_INTERVAL).await;
        }
        self.check_cluster_ids(&prober, cluster_id, node_id).await?;

        // A node that stopped before its first fetch of the metadata log can only learn the voters from a
        // seed. This never applies to the node that formed the cluster, whose directory has a bootstrap
        // snapshot.
        while !has_metadata && own_cluster(&prober).is_none() {
            self.keep_waiting("no seed reports the controllers of this node's cluster")?;
            prober.update(Instant::now() + RETRY_INTERVAL).await;
        }

        if let Some(running) = own_cluster(&prober) {
            self.check_id_is_free(&running, node_id).await?;
            self.configure(config, &running, node_id);
        }
        Ok(())
    }

    /// Errors: another process runs with this node's id, so that the directory is a copy or was replaced.
    async fn check_id_is_free(&self, running: &RunningCluster, node_id: BrokerId) -> anyhow::Result<()> {
        let address_of = |broker: &DescribeClusterBroker| {
            Address::new(&*broker.host, u16::try_from(broker.port).unwrap_or(0))
        };
        let unfenced = running.brokers.iter().filter(|broker| !broker.is_fenced);
        let (own, others): (Vec<_>, Vec<_>) = unfenced.partition(|broker| broker.broker_id == node_id.0);
        let Some(address) = own.first().map(|broker| address_of(broker)) else { return Ok(()) };

        // The registration of a killed process outlives it, and another broker may have got its address. A
        // response from there would then prove nothing.
        if others.iter().any(|other| address_of(other) == address) {
            return Ok(());
        }

        // The registration may also be that of this node's last run, so the address is probed.
        let addresses = [address.clone()];
        let token = self.responder.identity.token;
        let mut prober = Prober::start(&addresses, &self.to_brokers, token, OPTIONAL_PROBE_TIMEOUT);
        prober.update(Instant::now() + PROBE_TIMEOUT).await;

        if let Some(Some(SeedState::Running(other))) = prober.states.get(&address)
            && other.cluster_id == running.cluster_id
        {
            let dir = &self.config.node.metadata_log_dir;
            bail!(
                "{dir} belongs to node {node_id}, which is running at {address}: the directory is a copy, or its \
                 node was replaced. To add a node, start it with an empty --data-dir (docs/guide/backups.md)"
            );
        }
        Ok(())
    }

    /// Logs each seed that belongs to another cluster, both locally and on that cluster's controller.
    ///
    /// Errors: all seeds belong to another cluster.
    async fn check_cluster_ids(
        &self,
        prober: &Prober,
        cluster_id: &str,
        node_id: BrokerId,
    ) -> anyhow::Result<()> {
        let mut foreign = Vec::new();
        for (seed, state) in &prober.states {
            let Some(other) = state.as_ref().and_then(SeedState::cluster_id) else { continue };
            if other == cluster_id {
                continue;
            }

            let node = ForeignNode::Seed(seed.to_string());
            tracing::error!(
                event = LogEvent::ClusterIdMismatch { node, cluster_id: Some(other.to_owned()) }.as_field(),
                %seed,
                cluster_id,
                other_cluster_id = other,
                "cluster id mismatch: a seed belongs to another cluster"
            );

            if let Some(SeedState::Running(running)) = state {
                // The controller rejects this registration, and logs the mismatch on its side.
                let registration = self.register(running, cluster_id, node_id, Vec::new());
                let _ =
                    tokio::time::timeout(self.config.inter_node.connection_setup_timeout, registration).await;
            }
            foreign.push((seed, other));
        }

        if let Some((seed, other)) = foreign.first()
            && foreign.len() == prober.states.len()
        {
            let dir = &self.config.node.metadata_log_dir;
            bail!("{dir} belongs to the cluster {cluster_id}, and {seed} to {other}: use another --data-dir");
        }
        Ok(())
    }

    /// Assigns a node id to a new node and formats its directories, unless the node is to form the cluster.
    async fn join_as_new(&mut self, config: &mut StaticConfig) -> anyhow::Result<()> {
        loop {
            // The responder reports this node as new while it looks for the cluster, and as a member
            // afterwards.
            self.responder.cluster_id.take();
            let Some(running) = self.find_cluster(config).await? else { return Ok(()) };
            if let Some(id) = self.local.cluster_id.filter(|id| *id != running.cluster_id) {
                let RunningCluster { source, cluster_id, .. } = running;
                bail!("{source} belongs to the cluster {cluster_id}, but the configured cluster id is {id}");
            }

            self.responder.cluster_id.replace(running.cluster_id.clone());
            check_reachable(self.local, &self.config.node.inter_broker_listener, &running)?;

            match self.try_join(&running, config).await? {
                Ok(()) => return Ok(()),
                Err(reason) => self.keep_waiting(&reason)?,
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Probes the seeds until one belongs to a running cluster. Returns `None` if this node is to form the
    /// cluster.
    async fn find_cluster(&mut self, config: &mut StaticConfig) -> anyhow::Result<Option<RunningCluster>> {
        let mut prober =
            Prober::start(self.seeds, &self.to_brokers, self.responder.identity.token, PROBE_TIMEOUT);
        let mut found_at = None;
        loop {
            prober.update(Instant::now() + RETRY_INTERVAL).await;
            match seeds::decide(&prober.states) {
                Decision::Bootstrap(node_count) => {
                    tracing::info!(node_count, "all seeds are new: forming a new cluster");
                    if config.get("ottla.initial.broker.count").is_none() {
                        config.set("ottla.initial.broker.count", node_count.to_string());
                    }
                    return Ok(None);
                }
                // Wait briefly for the other seeds, which may belong to a second cluster.
                Decision::Join(running) => {
                    if prober.is_complete()
                        || found_at.get_or_insert_with(Instant::now).elapsed() >= OPTIONAL_PROBE_TIMEOUT
                    {
                        return Ok(Some(running.clone()));
                    }
                }
                Decision::Conflict(members) => bail!("cluster id mismatch among the seeds: {members}"),
                // By default seeds wait for each other indefinitely, so that they can be started in any order
                // and at any time.
                Decision::Wait(reason) if prober.includes_local() && !self.is_timeout_set => {
                    // The registration timeout counts from the end of this wait.
                    self.log_wait(&reason);
                    self.started_at = Instant::now();
                }
                Decision::Wait(reason) => self.keep_waiting(&reason)?,
            }
        }
    }

    /// Chooses a node id, formats the directories, and claims the id. The inner error is the reason for
    /// another attempt, and the outer one ends the start.
    async fn try_join(
        &mut self,
        running: &RunningCluster,
        config: &mut StaticConfig,
    ) -> anyhow::Result<Result<(), String>> {
        // A predecessor is a registered broker at this node's address, such as this machine before it lost
        // its disk. Its id cannot be judged until the controller has fenced it.
        let is_at_own_address = |host: &str, port: i32| {
            self.local
                .listeners
                .iter()
                .any(|listener| listener.host == host && i32::from(listener.port) == port)
        };
        let predecessors =
            running.brokers.iter().filter(|broker| is_at_own_address(&broker.host, broker.port));
        if let Some(broker) = predecessors.clone().find(|broker| !broker.is_fenced) {
            return Ok(Err(format!(
                "the session of node {} at this address has not expired",
                broker.broker_id
            )));
        }

        // Without a configured id, the node takes over its predecessor's, unless that could lose records.
        let predecessor = predecessors.map(|broker| BrokerId(broker.broker_id)).max();
        let node_id = match (self.local.node_id, predecessor) {
            (Some(id), _) => Ok(id),
            (None, None) => self.next_id(running).await,
            (None, Some(id)) => match takeover::check(running, &self.to_brokers, id).await {
                Ok(Takeover::Safe) => Ok(id),
                Ok(Takeover::Wait(reason)) => {
                    // Like the wait for the seeds, this one has no limit by default.
                    if !self.is_timeout_set {
                        self.started_at = Instant::now();
                    }
                    return Ok(Err(reason));
                }
                Ok(Takeover::Unsafe) => {
                    tracing::warn!(
                        previous_node_id = %id,
                        "the previous node at this address has the only current replica of some partitions: joining with \
                         a new node id, so that they stay offline and do not restart empty"
                    );
                    self.next_id(running).await
                }
                Err(error) => Err(error),
            },
        };
        let node_id = match node_id {
            Ok(id) => id,
            Err(error) => return Ok(Err(format!("{error:#}"))),
        };

        // The registration names the ids of the directories, so they are formatted first.
        self.configure(config, running, node_id);
        let options = format_options(&resolve(config)?, &running.cluster_id);
        let formatted = format::format(self.local.disk, &options, now(), random_seed()?)?;
        let directories = formatted.directories.iter().map(|(_, _, id)| *id).collect();
        let registered = self.register(running, &running.cluster_id, node_id, directories).await;
        if matches!(registered, Ok(ErrorCode::NONE)) {
            tracing::info!(cluster_id = running.cluster_id, %node_id, "joined a cluster");
            return Ok(Ok(()));
        }

        // The id was not claimed, so the directories must not keep it.
        unformat(&**self.local.disk, &formatted)?;

        // A configured id that another node has is an error. The predecessor's id may still become free.
        let is_id_fixed = self.local.node_id.is_some() && predecessor != Some(node_id);
        match registered {
            Ok(ErrorCode::DUPLICATE_BROKER_REGISTRATION) if is_id_fixed => {
                bail!("another node of the cluster at {} is running with the id {node_id}", running.source)
            }
            // Another node was faster, or the active controller has changed. Probe the seeds again.
            Ok(
                code @ (ErrorCode::DUPLICATE_BROKER_REGISTRATION
                | ErrorCode::NOT_CONTROLLER
                | ErrorCode::REQUEST_TIMED_OUT),
            ) => Ok(Err(format!("the registration as node {node_id} failed with {code}"))),
            Ok(code) => {
                bail!("the cluster at {} rejected this node: {}", running.source, code.message())
            }
            Err(error) => Ok(Err(format!("{error:#}"))),
        }
    }

    /// Returns the first unused id, counting from the default of `node.id`.
    ///
    /// Errors: the seed is unreachable.
    async fn next_id(&self, running: &RunningCluster) -> anyhow::Result<BrokerId> {
        // An id in an ISR is taken even if it is not registered: an empty node with that id could be elected.
        let in_sync = takeover::in_sync_ids(running, &self.to_brokers).await?;
        let taken = [&running.used_ids, &self.local.reserved_ids, &in_sync];
        let mut ids = (self.config.node.id.0..=i32::MAX).chain(0..).map(BrokerId);
        let is_taken = |id: &BrokerId| taken.iter().any(|set| set.contains(id));
        Ok(ids.find(|id| !is_taken(id)).expect("an unused node id exists"))
    }

    /// Sets the node's id and the cluster's controllers in `config`. Unless configured otherwise, the node
    /// joins the quorum if it was a voter, or if there are too few.
    fn configure(&self, config: &mut StaticConfig, running: &RunningCluster, node_id: BrokerId) {
        let is_needed = running.voters.contains(&node_id) || running.voters.len() < TARGET_VOTER_COUNT;
        config.set("node.id", node_id.to_string());
        config.set("controller.quorum.bootstrap.servers", running.controllers.join(","));
        config.set(AUTO_JOIN, self.auto_join.unwrap_or(is_needed).to_string());
    }

    /// Registers `node_id` for these directories, so that no other node gets the id while this one starts.
    async fn register(
        &self,
        running: &RunningCluster,
        cluster_id: &str,
        node_id: BrokerId,
        directories: Vec<DirectoryId>,
    ) -> anyhow::Result<ErrorCode> {
        let incarnation = Uuid::from_u128(u128::from(random_seed()?) << 64 | u128::from(random_seed()?));
        let listeners = &self.local.listeners;
        let request = claim(&JoiningNode { cluster_id, node_id, incarnation, directories, listeners });

        let options = ConnectionOptions {
            connect_timeout: self.config.inter_node.connection_setup_timeout,
            request_timeout: self.config.inter_node.controller_request_timeout,
            ..self.local.security.connection_options(&self.config.node.controller_listener_names[0])
        };

        let connection = Connection::connect(&running.active_controller, options).await?;
        let response = connection.send(&request).await?;
        connection.close().await;
        Ok(ErrorCode::from(response.error_code))
    }

    /// Logs the reason for waiting.
    ///
    /// Errors: `initial.broker.registration.timeout.ms` has expired.
    fn keep_waiting(&mut self, reason: &str) -> anyhow::Result<()> {
        let timeout_ms = self.config.node.registration_timeout_ms;
        if self.started_at.elapsed() >= Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)) {
            bail!(
                "no cluster to join within {timeout_ms} ms (initial.broker.registration.timeout.ms): {reason}"
            );
        }
        self.log_wait(reason);
        Ok(())
    }

    fn log_wait(&mut self, reason: &str) {
        // The first probes of a healthy start complete within a moment, and are not worth a message.
        let waited = self.log_origin.elapsed();
        if waited < RETRY_INTERVAL {
            return;
        }

        let status = format!("waiting for the cluster: {reason}");
        service_manager::report_status(&status);
        self.local.wait_reason.send_replace(Some(status));

        // Seeds rarely start at the same moment, so only a repeated message is a warning.
        match self.wait_log.allow(Monotonic(0) + waited) {
            Some(0) => tracing::info!(reason, "waiting for the cluster"),
            Some(_) => tracing::warn!(reason, "waiting for the cluster"),
            None => {}
        }
    }
}

/// Returns `true` if the metadata directory has a snapshot, a segment with data, or a copy of the voters.
fn has_metadata(metadata_log_dir: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(metadata_log_dir.join(CLUSTER_METADATA_DIR)) else { return false };
    entries.flatten().any(|entry| {
        let has_records =
            entry.path().extension().is_some_and(|extension| extension == "log" || extension == "checkpoint");
        (has_records || entry.file_name() == KNOWN_VOTERS)
            && entry.metadata().is_ok_and(|file| file.len() > 0)
    })
}

/// Checks that the other nodes can reach this node. They use only the listeners for brokers and controllers,
/// so another one may advertise `localhost`, as for a port that a container publishes.
///
/// Errors: this node advertises a loopback address, and the active controller is on another machine.
fn check_reachable(
    local: &LocalNode<'_>,
    inter_broker: &str,
    running: &RunningCluster,
) -> anyhow::Result<()> {
    let own = local
        .listeners
        .iter()
        .filter(|listener| listener.name == inter_broker)
        .chain(local.controller_listeners);
    let controller_host = &running.active_controller.host;
    match find_unreachable_host(own.map(|listener| &*listener.host), controller_host, &host_name()) {
        Some(host) => bail!(
            "the cluster's nodes are on other machines ({controller_host}), and cannot reach this one as {host}: use --listen HOST:PORT, or --advertise HOST"
        ),
        None => Ok(()),
    }
}

/// Returns the first of `own` that is a loopback address, if `controller_host` is a different machine than
/// `local_host`.
fn find_unreachable_host<'a>(
    mut own: impl Iterator<Item = &'a str>,
    controller_host: &str,
    local_host: &str,
) -> Option<&'a str> {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_other_machine = !is_loopback(controller_host) && controller_host != local_host;
    own.find(|host| is_other_machine && is_loopback(host))
}

fn resolve(config: &StaticConfig) -> anyhow::Result<BrokerConfig> {
    Ok(BrokerConfig::resolve(&ConfigLayers::of_static(Arc::new(config.clone())))?)
}

fn format_options(config: &BrokerConfig, cluster_id: &str) -> FormatOptions {
    FormatOptions {
        cluster_id: Some(cluster_id.to_owned()),
        node_id: config.node.id,
        log_dirs: config.node.log_dirs.iter().map(PathBuf::from).collect(),
        metadata_log_dir: PathBuf::from(&config.node.metadata_log_dir),
        // A joining node gets the feature levels from its cluster.
        metadata_version: MetadataVersion::DEFAULT,
        features: std::collections::BTreeMap::new(),
        quorum: InitialQuorum::Unknown,
        scram_credentials: Vec::new(),
        ignore_formatted: false,
    }
}

/// Reverts the formatting of directories after a failed registration.
fn unformat(disk: &dyn Disk, formatted: &Formatted) -> anyhow::Result<()> {
    for (directory, ..) in &formatted.directories {
        disk.remove_file(&directory.join(META_PROPERTIES))?;
        disk.remove_file(&directory.join(BOOTSTRAP_CHECKPOINT))?;
    }
    Ok(())
}

pub(super) fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_address_is_rejected_only_if_controller_is_on_another_machine() {
        for (own, controller_host, expected) in [
            ("localhost", "node1", Some("localhost")),
            ("127.0.0.1", "10.0.0.1", Some("127.0.0.1")),
            ("node2", "node1", None),
            ("10.0.0.2", "10.0.0.1", None),
            ("localhost", "localhost", None),
            ("localhost", "node2", None),
            ("127.0.0.1", "127.0.0.1", None),
        ] {
            assert_eq!(
                find_unreachable_host([own].into_iter(), controller_host, "node2"),
                expected,
                "{own} {controller_host}"
            );
        }
    }
}
