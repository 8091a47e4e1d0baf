//! The dry run of a takeover: the decision of `ottla serve` on the current znodes, as if Kafka had stopped.

use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::Context;
use ottla_client::Address;
use ottla_config::problem::Problem;
use ottla_config::{Configuration, Source};
use ottla_metadata::config::BrokerConfig;
use ottla_migration::claim::{Claim, ClaimState, Origin};
use ottla_migration::configuration::{adopt_znodes, directory_paths, ensemble_of};
use ottla_migration::directories::Directories;
use ottla_migration::ensemble::{Ensemble, EnsembleConfig, EnsembleError};
use ottla_migration::import::{self, Import, Summary};
use ottla_migration::passwords::PasswordEncoder;
use ottla_migration::takeover::{Candidate, Step, next_step};
use ottla_migration::tree::Tree;
use ottla_migration::znodes::{self, BrokerZnode, paths};
use ottla_security::kerberos::EnvironmentError;
use ottla_storage::io::posix::PosixDisk;

use super::blocker;
use crate::security::NodeTls;

/// Maximum time to wait for the result of a connection to a port of this machine.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of a node with a ZooKeeper configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The znodes could not be read.
    Unknown,
    /// No node has claimed the cluster.
    Unclaimed,
    /// The cluster is claimed, and this node's first start is incomplete.
    Claimed,
    /// A rollback is in progress.
    RollingBack,
    /// The node no longer needs ZooKeeper, which is therefore not read.
    Complete,
}

/// The state of a node with a ZooKeeper configuration.
#[derive(Clone, Debug)]
pub struct ZooKeeperState {
    /// `zookeeper.connect`.
    pub connect: String,
    /// The advertised address of the controller listener.
    pub controller: Option<Address>,
    /// The node's progress.
    pub progress: Progress,
    /// The inter-broker listeners of the Kafka brokers in `/brokers/ids`.
    pub kafka_brokers: Vec<Address>,
    /// The addresses that this node's Kafka has registered there, for the listeners that Ottla advertises.
    pub registered: Vec<Address>,
    /// The cluster id in ZooKeeper.
    pub cluster_id: Option<String>,
    /// The objects that would be imported, if the cluster is unclaimed.
    pub summary: Option<Summary>,
}

/// Returns the znodes if the next start needs them and they are readable, and applies the node's listener
/// configs from them.
///
/// Errors: the configuration is invalid.
pub(super) fn read_znodes(
    configuration: &mut Configuration,
    problems: &mut Vec<Problem>,
) -> anyhow::Result<Option<Tree>> {
    let config = configuration.resolve()?;
    let ensemble = if is_complete(&config) { None } else { ensemble_of(configuration)? };
    let Some(ensemble) = ensemble else { return Ok(None) };

    let tree = match read_tree(&ensemble) {
        Ok(tree) => tree,
        Err(error) => {
            problems.push(blocker("ZooKeeper", &error));
            return Ok(None);
        }
    };

    if configuration.is_node_id_known() {
        problems.extend(adopt_znodes(configuration, &tree, config.node.id, NodeTls::is_loadable).err());
    }
    Ok(Some(tree))
}

fn is_complete(config: &BrokerConfig) -> bool {
    directory_paths(config).completed_state(&PosixDisk).is_ok_and(|state| state.is_some())
}

/// Returns the node's state, and adds the problems that its takeover would have. Returns `None` unless this
/// is a ZooKeeper configuration. `tree` is the result of [`read_znodes`].
pub(super) fn inspect(
    configuration: &Configuration,
    config: &BrokerConfig,
    tree: Option<Tree>,
    inter_broker: Option<&Address>,
    problems: &mut Vec<Problem>,
) -> Option<ZooKeeperState> {
    // Invalid settings have already failed the loading of the configuration.
    let ensemble = ensemble_of(configuration).ok()??;

    let controller = Configuration::controller_endpoint(config);
    let mut state = ZooKeeperState {
        connect: ensemble.to_string(),
        controller: controller.as_ref().map(|endpoint| Address::new(endpoint.host.clone(), endpoint.port)),
        progress: Progress::Unknown,
        kafka_brokers: Vec::new(),
        registered: Vec::new(),
        cluster_id: None,
        summary: None,
    };

    if is_complete(config) {
        return Some(ZooKeeperState { progress: Progress::Complete, ..state });
    }

    // An error is not reported here, because `check_storage` has done so. A node with a state file has begun
    // its first start, and may hold the controller's port itself.
    let dirs = Directories::read(&PosixDisk, &directory_paths(config)).ok();
    if dirs.as_ref().is_none_or(|dirs| dirs.state.is_none()) {
        problems.extend(check_controller_port(configuration, config));
    }

    // The import is made as if Kafka had stopped, so its ephemeral znodes are removed first.
    let Some(mut tree) = tree else { return Some(state) };
    state.registered = registered_addresses(&tree, config);
    state.kafka_brokers = remove_running_kafka(&mut tree, &config.node.inter_broker_listener, problems);
    let file = configuration.static_config();
    let id = configuration.is_node_id_known().then_some(config.node.id);
    let encoder = PasswordEncoder::from_config(&file);
    let import = import::import(&tree, import::LocalNode { id, config: &file, encoder: &encoder });
    state.cluster_id = Some(import.cluster_id.clone()).filter(|id| !id.is_empty());

    state.progress = match Claim::read(&tree).ok().flatten() {
        None => Progress::Unclaimed,
        Some(claim) if claim.state == ClaimState::Running => Progress::Claimed,
        Some(_) => Progress::RollingBack,
    };

    // The import matters only until a node has claimed the cluster.
    if state.progress == Progress::Unclaimed {
        problems.extend(import.problems.iter().cloned());
        state.summary = Some(import.summary.clone());
    }

    // Decide the first step, as `ottla serve` would.
    if let (Some(dirs), Some(controller), Some(inter_broker)) = (dirs, controller, inter_broker) {
        let candidate = Candidate {
            id: configuration.is_node_id_set().then_some(config.node.id),
            default_id: config.node.id,
            cluster_id: configuration.cluster_id().map(str::to_owned),
            controller_port: controller.port,
            controller,
            inter_broker: inter_broker.to_string(),
        };
        problems.extend(judge(next_step(&candidate, &dirs, &tree, &import), config, &import));
    }
    Some(state)
}

/// Returns the problems of the step that the node would take.
fn judge(step: Result<Step, Vec<Problem>>, config: &BrokerConfig, import: &Import) -> Vec<Problem> {
    let id = config.node.id;
    let subject = format!("node {}", config.node.id);
    let lacks_logs = "the directories lack logs that ZooKeeper lists as in sync, so the node would wait \
                      until other brokers lead those partitions. Are all disks of log.dirs mounted?";

    match step {
        Err(problems) => problems,

        // A wait blocks the takeover only if this node is one of Kafka's brokers.
        Ok(Step::Wait(reason)) if import.summary.brokers.contains_key(&id.0) => {
            vec![Problem::blocker(subject, format!("the node would wait: {reason}"))]
        }
        Ok(Step::Wait(reason)) => vec![Problem::warning(subject, format!("the node would wait: {reason}"))],
        Ok(Step::Format(admission) | Step::Register(admission))
            if admission.origin == Origin::Takeover && admission.needs_other_leaders() =>
        {
            vec![Problem::warning(subject, lacks_logs)]
        }
        Ok(_) => Vec::new(),
    }
}

fn read_tree(config: &EnsembleConfig) -> anyhow::Result<Tree> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match runtime.block_on(async { Ensemble::connect(config).await?.read_tree().await }) {
        Err(EnsembleError::KerberosEnvironment(EnvironmentError::Missing(missing))) => {
            Err(missing.restart_process().into())
        }
        result => Ok(result?),
    }
}

/// Returns the addresses in the local broker's znode. [`remove_running_kafka`] reports a malformed one.
fn registered_addresses(tree: &Tree, config: &BrokerConfig) -> Vec<Address> {
    let path = format!("{}/{}", paths::BROKER_IDS, config.node.id);
    let broker = znodes::read::<BrokerZnode>(tree, &path).ok().flatten().unwrap_or_default();
    let is_advertised = |name: &str| {
        config.node.advertised_listeners.iter().any(|listener| listener.name.eq_ignore_ascii_case(name))
    };
    let endpoints = broker.endpoints.iter().filter_map(|endpoint| endpoint.split_once("://"));
    endpoints
        .filter(|(name, _)| is_advertised(name))
        .filter_map(|(_, address)| address.parse().ok())
        .collect()
}

/// Removes the znodes that disappear when Kafka stops. Returns the address of `listener` on each of its
/// brokers.
fn remove_running_kafka(tree: &mut Tree, listener: &str, problems: &mut Vec<Problem>) -> Vec<Address> {
    let mut addresses = Vec::new();
    for (name, _) in tree.children(paths::BROKER_IDS) {
        let path = format!("{}/{name}", paths::BROKER_IDS);
        let address = || {
            let broker =
                znodes::read::<BrokerZnode>(tree, &path).map_err(anyhow::Error::msg)?.unwrap_or_default();
            let mut endpoints = broker.endpoints.iter().filter_map(|endpoint| endpoint.split_once("://"));
            let found = endpoints.find(|(name, _)| name.eq_ignore_ascii_case(listener));
            anyhow::Ok(found.with_context(|| format!("the broker has no listener {listener}"))?.1.parse()?)
        };
        match address() {
            Ok(address) => addresses.push(address),
            Err(error) => problems.push(blocker(&path, &error)),
        }
    }

    tree.znodes.retain(|_, znode| !znode.is_ephemeral);
    addresses
}

/// Returns a blocker if a program listens on the port of the added controller listener. It connects instead
/// of binding, so that it never takes the port from a node that is starting.
fn check_controller_port(configuration: &Configuration, config: &BrokerConfig) -> Option<Problem> {
    let name = config.node.controller_listener_names.first()?;
    let listener =
        config.node.listeners.iter().find(|listener| listener.name == *name && listener.port != 0)?;

    // Kafka itself listens on its control plane listener, which becomes the controller listener.
    if matches!(configuration.source("controller.listener.names"), Some(Source::Translated(..))) {
        return None;
    }

    let hosts = if listener.is_wildcard() {
        vec!["localhost".to_owned(), Configuration::controller_endpoint(config)?.host]
    } else {
        vec![listener.host.clone()]
    };
    let mut addresses =
        hosts.iter().flat_map(|host| (host.as_str(), listener.port).to_socket_addrs()).flatten();
    let used = addresses.find(|address| TcpStream::connect_timeout(address, PROBE_TIMEOUT).is_ok())?;

    let reason = format!("{used} is in use: select another port with --controller-listen PORT");
    Some(Problem::blocker("controller listener", reason))
}
