//! The settings that a ZooKeeper configuration gets from the node state file (docs/decisions/0050).

use std::path::PathBuf;

use anyhow::{Error, bail};
use ottla_broker::node::BootError;
use ottla_metadata::config::BrokerConfig;
use ottla_migration::claim::Origin;
use ottla_migration::directories::{Directories, DirectoryPaths, MetadataLogContent};
use ottla_migration::node_state::NodeState;
use ottla_protocol::types::BrokerId;
use ottla_storage::io::posix::PosixDisk;

use super::Configuration;
use super::configuration::{REPLICATION_DEFAULTS, inherit_min_isr};
use super::settings::Source;

impl Configuration {
    /// Completes a ZooKeeper configuration after it is loaded, and again after the node's first start. An
    /// invalid configuration or state file is left to the start, which reports it.
    pub fn adopt_node_state(&mut self) {
        if self.zookeeper().is_none() {
            return;
        }
        // A broker in ZooKeeper mode waits for a controller without a limit, so nodes may start days apart.
        let source = Source::Default("default with zookeeper.connect");
        self.settings.set("initial.broker.registration.timeout.ms", i32::MAX.to_string(), &source);
        // Such a broker also needs only ClusterAction, where a KRaft node must be a super user.
        self.settings.set("ottla.authorizer.node.acls.enable", "true", &source);
        let Ok(config) = self.resolve() else { return };
        let paths = directory_paths(&config);
        let Ok(Some(state)) = NodeState::read(&PosixDisk, paths.metadata_dir()) else { return };
        self.set_controller_port(state.controller_port);
        let Some(membership) = state.membership else { return };
        self.set_node_id(BrokerId(state.node_id));
        self.set_discovered("controller.quorum.auto.join.enable", membership.auto_join.to_string());
        // The voters in the metadata log follow later changes, and apply without bootstrap servers.
        if paths.metadata_log(&PosixDisk) != Ok(MetadataLogContent::Records) {
            self.set_discovered(
                "controller.quorum.bootstrap.servers",
                membership.bootstrap_servers.join(","),
            );
        }
        self.set_replication_defaults(state.origin);
    }

    /// Gives all nodes of a cluster the same defaults, whichever kind of configuration each has, because any
    /// of them may become the active controller.
    fn set_replication_defaults(&mut self, origin: Origin) {
        for (key, value) in REPLICATION_DEFAULTS {
            match origin {
                Origin::New => self.settings.set(key, value, &Source::Default("default of a new cluster")),
                Origin::Takeover if matches!(self.settings.source(key), Some(Source::Default(_))) => {
                    self.settings.remove(key);
                }
                Origin::Takeover => {}
            }
        }
        if origin == Origin::New {
            inherit_min_isr(&mut self.settings);
        }
    }

    /// Returns the first of a node's directories that Kafka uses in ZooKeeper mode, if there is one.
    #[must_use]
    pub fn directory_of_kafka(config: &BrokerConfig) -> Option<PathBuf> {
        directory_paths(config).first_of_kafka(&PosixDisk).map(|(path, _)| path.to_owned())
    }

    /// Returns `true` if the next start needs ZooKeeper, after the checks of the directories that it runs
    /// before it connects.
    ///
    /// Errors: that start would be refused.
    pub fn check_first_start(&self, config: &BrokerConfig) -> anyhow::Result<bool> {
        let paths = directory_paths(config);
        if self.zookeeper().is_none() || paths.completed_state(&PosixDisk).map_err(Error::msg)?.is_some() {
            return Ok(false);
        }
        let stored = Directories::read(&PosixDisk, &paths).map_err(Error::msg)?.node_id();
        if let Some(found) = stored.filter(|found| *found != config.node.id) {
            let (path, expected) = (paths.metadata_dir().to_owned(), config.node.id);
            bail!(BootError::OtherNode { path, expected, found });
        }
        Ok(true)
    }
}

/// Returns the directories of a node.
pub fn directory_paths(config: &BrokerConfig) -> DirectoryPaths {
    DirectoryPaths::new(&config.node.metadata_log_dir, &config.node.log_dirs)
}
