//! The layer of a ZooKeeper configuration that comes from the broker's znode: the stores and the SASL configs
//! of its listeners (docs/decisions/0050). The first start reads it from ZooKeeper, and later ones from the
//! node state file.

use anyhow::{Error, anyhow};
use ottla_metadata::config::{BrokerConfig, ConfigLayers, check_startup};
use ottla_migration::ensemble::{Ensemble, EnsembleError};
use ottla_migration::listener_configs::ListenerConfigs;
use ottla_migration::node_state::NodeState;
use ottla_migration::problem::Problem;
use ottla_migration::tree::Tree;
use ottla_migration::znodes::paths;
use ottla_protocol::types::BrokerId;
use ottla_security::kerberos::EnvironmentError;
use ottla_storage::io::posix::PosixDisk;

use super::settings::Source;
use super::{Configuration, controller_listener, directory_paths};

/// A function that returns `true` if the key stores and trust stores of all listeners can be loaded.
pub type StoreCheck = fn(&ConfigLayers) -> bool;

impl Configuration {
    /// Reads this broker's listener configs from ZooKeeper, and applies them. Returns them for the state
    /// file. It blocks, and writes nothing.
    ///
    /// Errors: the znode cannot be read, a password cannot be decrypted, or a value is unsupported.
    pub fn import_listener_configs(
        &mut self,
        id: BrokerId,
        can_load_stores: StoreCheck,
    ) -> anyhow::Result<ListenerConfigs> {
        let Some(ensemble) = self.zookeeper().filter(|_| self.is_node_id_known()) else {
            return Ok(ListenerConfigs::default());
        };
        let path = paths::broker_config(Some(id));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let read = async { Ensemble::connect(ensemble).await?.read_subtrees(&[&path]).await };
        match runtime.block_on(read) {
            // The first start creates the chroot, or refuses.
            Err(EnsembleError::ChrootMissing { .. }) => Ok(ListenerConfigs::default()),
            tree => self.adopt_znodes(&tree?, id, can_load_stores).map_err(Error::msg),
        }
    }

    /// Like [`Self::import_listener_configs`], for znodes that have been read.
    pub fn adopt_znodes(
        &mut self,
        tree: &Tree,
        id: BrokerId,
        can_load_stores: StoreCheck,
    ) -> Result<ListenerConfigs, Problem> {
        let mut configs = ListenerConfigs::read(tree, id, &self.static_config())?;
        if can_load_stores(&self.layers()) {
            // The stores then stay purely dynamic, so that deleting one restores the file's, as in Kafka.
            configs.remove_stores();
        }
        let was_valid = check_startup(&self.layers()).is_ok();
        self.apply(&configs, id)?;
        match check_startup(&self.layers()) {
            Err(error) if was_valid => Err(Problem::blocker(
                paths::broker_config(Some(id)),
                format!("{error}. Correct it with kafka-configs.sh"),
            )),
            _ => Ok(configs),
        }
    }

    /// Applies the listener configs in the state file, if the first start is complete. An invalid
    /// configuration or state file is left to the start, which reports it.
    ///
    /// Errors: a password cannot be decrypted.
    pub(super) fn adopt_listener_configs(&mut self) -> anyhow::Result<()> {
        let read =
            |config: BrokerConfig| NodeState::read(&PosixDisk, directory_paths(&config).metadata_dir());
        let state = self.zookeeper().and_then(|_| read(self.resolve().ok()?).ok()?);
        let Some(NodeState { node_id, listener_configs, .. }) = state else { return Ok(()) };
        self.apply(&listener_configs, BrokerId(node_id)).map_err(|problem| {
            anyhow!(
                "{}. The node has imported this config from ZooKeeper: restore the secret, or set the \
                 config in the configuration file",
                problem.reason
            )
        })
    }

    /// Adds the imported keys to an error of the listeners' security, because the file does not show them.
    pub fn explain_security_error(&self, error: Error) -> Error {
        let imported = self.settings.iter().filter(|(_, setting)| setting.source == Source::Imported);
        let keys = imported.map(|(key, _)| key).collect::<Vec<_>>().join(", ");
        // The callers execute the process again for this type.
        if keys.is_empty() || error.is::<EnvironmentError>() {
            return error;
        }
        anyhow!(
            "{error:#}. These configs are imported from ZooKeeper, and override the file: {keys}. After the \
             takeover, a new value of such a key in the configuration file replaces the imported one"
        )
    }

    fn apply(&mut self, configs: &ListenerConfigs, id: BrokerId) -> Result<(), Problem> {
        for (key, value) in configs.overrides(id, &self.static_config())? {
            self.settings.set(key, value, &Source::Imported);
            controller_listener::inherit(&mut self.settings, self.controller_model.as_deref(), key);
        }
        Ok(())
    }
}
