//! The configuration of a node, with the settings that come from its takeover
//! (docs/design/membership.md#zookeeper-takeover).
//!
//! A ZooKeeper configuration lacks the node's place in the quorum, and may lack the stores and SASL configs
//! of its listeners. The first start reads them from ZooKeeper, and later ones from the node state file. Any
//! other configuration is complete as `ottla_config` has parsed it.

use std::path::PathBuf;

use anyhow::{Error, anyhow, bail};
use ottla_broker::node::BootError;
use ottla_config::problem::Problem;
use ottla_config::review::Rejected;
use ottla_config::{Configuration, Options};
use ottla_metadata::config::{BrokerConfig, ConfigLayers, check_startup};
use ottla_protocol::types::BrokerId;
use ottla_storage::io::posix::PosixDisk;

use crate::claim::Origin;
use crate::directories::{Directories, DirectoryPaths, MetadataLogContent};
use crate::ensemble::{Ensemble, EnsembleConfig, EnsembleError};
use crate::listener_configs::ListenerConfigs;
use crate::node_state::NodeState;
use crate::tree::Tree;
use crate::znodes::paths;

/// A function that returns `true` if the key stores and trust stores of all listeners can be loaded.
pub type StoreCheck = fn(&ConfigLayers) -> bool;

/// Parses a node's configuration, and adds the settings of its state file. Nothing is written or logged.
///
/// Errors: those of [`Configuration::parse`], a `zookeeper.*` key is invalid, or an imported password cannot
/// be decrypted.
pub fn load(options: &Options) -> anyhow::Result<Configuration> {
    complete(Configuration::parse(options)?)
}

/// Like [`load`], but moves each setting that is invalid by itself to `rejected`.
pub fn load_without_rejected(
    options: &Options,
    rejected: &mut Vec<Rejected>,
) -> anyhow::Result<Configuration> {
    complete(Configuration::parse_without_rejected(options, rejected)?)
}

fn complete(mut configuration: Configuration) -> anyhow::Result<Configuration> {
    if ensemble_of(&configuration)?.is_some() {
        configuration.set_zookeeper_mode_defaults();
        adopt_node_state(&mut configuration);
        adopt_listener_configs(&mut configuration)?;
    }
    Ok(configuration)
}

/// Returns the settings of the connection to ZooKeeper, if this is a ZooKeeper configuration.
///
/// Errors: a `zookeeper.*` key or a JVM property is invalid.
pub fn ensemble_of(configuration: &Configuration) -> anyhow::Result<Option<EnsembleConfig>> {
    let Some(settings) = configuration.zookeeper() else { return Ok(None) };

    let parsed = EnsembleConfig::parse(&settings.values, &configuration.jvm_properties);
    let mut ensemble = parsed.map_err(|problem| configuration.explain_problem(&problem))?;
    if let Some((user, password)) = &settings.login {
        ensemble.set_password(user, password);
    }
    Ok(Some(ensemble))
}

/// Gives a ZooKeeper configuration the node's id and quorum from the state file. Call it again after the
/// node's first start. An invalid configuration or state file is left to the start, which reports it.
pub fn adopt_node_state(configuration: &mut Configuration) {
    let Some((paths, state)) = read_node_state(configuration) else { return };
    configuration.set_controller_port(state.controller_port);

    let Some(membership) = state.membership else { return };
    configuration.set_node_id(BrokerId(state.node_id));
    configuration.set_discovered("controller.quorum.auto.join.enable", membership.auto_join.to_string());

    // A metadata log with records has the current voters, which apply if no bootstrap servers are set. The
    // servers in the state file may be outdated, so they are set only until then.
    if paths.metadata_log(&PosixDisk) != Ok(MetadataLogContent::Records) {
        let servers = membership.bootstrap_servers.join(",");
        configuration.set_discovered("controller.quorum.bootstrap.servers", servers);
    }

    // Any node may become the active controller, so all need the same defaults, whichever kind of
    // configuration each has.
    match state.origin {
        Origin::New => configuration.set_replication_defaults(),
        Origin::Takeover => configuration.remove_replication_defaults(),
    }
}

/// Reads this broker's listener configs from ZooKeeper, and applies them. Returns them for the state file. It
/// blocks, and writes nothing.
///
/// Errors: the znode cannot be read, a password cannot be decrypted, or a value is unsupported.
pub fn import_listener_configs(
    configuration: &mut Configuration,
    id: BrokerId,
    can_load_stores: StoreCheck,
) -> anyhow::Result<ListenerConfigs> {
    let Some(ensemble) = ensemble_of(configuration)? else { return Ok(ListenerConfigs::default()) };
    if !configuration.is_node_id_known() {
        return Ok(ListenerConfigs::default());
    }

    let path = paths::broker_config(Some(id));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let read = async { Ensemble::connect(&ensemble).await?.read_subtrees(&[&path]).await };
    match runtime.block_on(read) {
        // The first start creates the chroot, or refuses.
        Err(EnsembleError::ChrootMissing { .. }) => Ok(ListenerConfigs::default()),
        tree => adopt_znodes(configuration, &tree?, id, can_load_stores).map_err(Error::msg),
    }
}

/// Like [`import_listener_configs`], for znodes that have been read.
pub fn adopt_znodes(
    configuration: &mut Configuration,
    tree: &Tree,
    id: BrokerId,
    can_load_stores: StoreCheck,
) -> Result<ListenerConfigs, Problem> {
    let mut configs = ListenerConfigs::read(tree, id, &configuration.static_config())?;
    if can_load_stores(&configuration.layers()) {
        // The stores then stay purely dynamic, so that deleting one restores the file's, as in Kafka.
        configs.remove_stores();
    }

    // Only an error that the imported configs have caused is reported here. The start reports any other.
    let was_valid = check_startup(&configuration.layers()).is_ok();
    apply(configuration, &configs, id)?;
    match check_startup(&configuration.layers()) {
        Err(error) if was_valid => Err(Problem::blocker(
            paths::broker_config(Some(id)),
            format!("{error}. Correct it with kafka-configs.sh"),
        )),
        _ => Ok(configs),
    }
}

/// Returns `true` if the next start needs ZooKeeper, after the checks of the directories that it runs before
/// it connects.
///
/// Errors: that start would be refused.
pub fn check_first_start(configuration: &Configuration, config: &BrokerConfig) -> anyhow::Result<bool> {
    let paths = directory_paths(config);
    if configuration.zookeeper().is_none() || paths.completed_state(&PosixDisk).map_err(Error::msg)?.is_some()
    {
        return Ok(false);
    }

    let stored = Directories::read(&PosixDisk, &paths).map_err(Error::msg)?.node_id();
    if let Some(found) = stored.filter(|found| *found != config.node.id) {
        let path = paths.metadata_dir().to_owned();
        bail!(BootError::OtherNode { path, expected: config.node.id, found });
    }
    Ok(true)
}

/// Returns the first of a node's directories that Kafka uses in ZooKeeper mode, if there is one.
#[must_use]
pub fn directory_of_kafka(config: &BrokerConfig) -> Option<PathBuf> {
    directory_paths(config).first_of_kafka(&PosixDisk).map(|(path, _)| path.to_owned())
}

/// Returns the directories of a node.
#[must_use]
pub fn directory_paths(config: &BrokerConfig) -> DirectoryPaths {
    DirectoryPaths::new(&config.node.metadata_log_dir, &config.node.log_dirs)
}

/// Returns the directories and the state file of a ZooKeeper configuration, if both are valid.
fn read_node_state(configuration: &Configuration) -> Option<(DirectoryPaths, NodeState)> {
    configuration.zookeeper()?;
    let paths = directory_paths(&configuration.resolve().ok()?);
    let state = NodeState::read(&PosixDisk, paths.metadata_dir()).ok()??;
    Some((paths, state))
}

/// Applies the listener configs in the state file. Errors: a password cannot be decrypted.
fn adopt_listener_configs(configuration: &mut Configuration) -> anyhow::Result<()> {
    let Some((_, state)) = read_node_state(configuration) else { return Ok(()) };
    apply(configuration, &state.listener_configs, BrokerId(state.node_id)).map_err(|problem| {
        anyhow!(
            "{}. The node has imported this config from ZooKeeper: restore the secret, or set the config in \
             the configuration file",
            problem.reason
        )
    })
}

fn apply(configuration: &mut Configuration, configs: &ListenerConfigs, id: BrokerId) -> Result<(), Problem> {
    for (key, value) in configs.overrides(id, &configuration.static_config())? {
        configuration.set_imported(key, value);
    }
    Ok(())
}
