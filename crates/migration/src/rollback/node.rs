//! A stopped node on this host: its directories, its identity and its metadata log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use ottla_broker::node::read_stored;
use ottla_metadata::config::StaticConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, DirectoryId};
use ottla_storage::io::overlay::OverlayDisk;
use ottla_storage::io::{Disk, DiskLock};
use ottla_storage::layout::{CLUSTER_METADATA_DIR, LOCK, META_PROPERTIES};
use ottla_storage::log_dir::MetaProperties;

use super::set_aside::SetAside;
use crate::claim::{LogEnd, Origin};
use crate::node_state::NodeState;

pub(super) const FORMED_BY_OTTLA: &str =
    "the cluster was formed by Ottla, and not taken over from Kafka: there is nothing to return to";

/// The settings of a node that its rollback needs.
#[derive(Clone)]
pub struct NodeConfig {
    /// The configured node id, if there is one.
    pub id: Option<BrokerId>,
    /// `metadata.log.dir`, or the first of `log_dirs`.
    pub metadata_dir: PathBuf,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// The static configuration, including the keys that only ZooKeeper mode has.
    pub config: StaticConfig,
}

/// A metadata log that contains the import.
pub(super) struct Metadata {
    pub(super) image: MetadataImage,
    pub(super) end: LogEnd,
    pub(super) voters: Vec<BrokerId>,
}

/// A stopped node whose directories have been read. It holds the locks that existed.
pub struct LocalNode {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) id: BrokerId,
    pub(super) config: StaticConfig,
    /// The cluster id, which Kafka stores from 2.4 on.
    pub(super) cluster_id: Option<String>,
    pub(super) metadata_dir: PathBuf,
    /// The log directories that are in use.
    pub(super) log_dirs: Vec<PathBuf>,
    /// The log directories that are missing or unformatted.
    pub(super) absent_dirs: Vec<PathBuf>,
    pub(super) state: Option<NodeState>,
    pub(super) metadata: Option<Metadata>,
    pub(super) set_aside: SetAside,
    locks: Vec<(PathBuf, Box<dyn DiskLock>)>,
}

impl LocalNode {
    /// Reads a node's directories, and changes nothing. Blocks on disk I/O.
    ///
    /// Errors: the node is running, its directories are empty, unreadable or of several nodes, or its cluster
    /// cannot return to ZooKeeper.
    pub fn read(disk: Arc<dyn Disk>, settings: NodeConfig) -> anyhow::Result<Self> {
        let NodeConfig { id, metadata_dir, log_dirs, config } = settings;
        let mut node = Self {
            state: NodeState::read(&*disk, &metadata_dir)?,
            disk,
            id: BrokerId::NONE,
            config,
            cluster_id: None,
            metadata_dir,
            log_dirs,
            absent_dirs: Vec::new(),
            metadata: None,
            set_aside: SetAside::default(),
            locks: Vec::new(),
        };

        for dir in node.dirs() {
            // A running broker has the file, and a refusal must not create it.
            if node.disk.exists(&dir.join(LOCK))? {
                node.lock(&dir)?;
            }
        }

        node.identify()?;
        node.set_aside = SetAside::find(&*node.disk, &node.dirs())?;
        if let Some(id) = id.filter(|id| *id != node.id) {
            bail!("the configuration is that of node {id}, but its directories belong to node {}", node.id);
        }

        ensure!(node.state.as_ref().is_none_or(|state| state.origin == Origin::Takeover), FORMED_BY_OTTLA);
        node.metadata = node.read_metadata(&node.metadata_dir)?;
        Ok(node)
    }

    /// Returns the node's id.
    #[must_use]
    pub fn id(&self) -> BrokerId {
        self.id
    }

    /// Selects the takeover whose claim has `directory_id`, and finds the metadata log if an earlier run has
    /// set it aside.
    pub(super) fn select_takeover(&mut self, directory_id: DirectoryId) -> anyhow::Result<()> {
        self.set_aside.takeover = directory_id.to_string();
        if self.metadata.is_none() && self.dirs().contains(&self.metadata_dir) {
            self.metadata = self.read_metadata(&self.set_aside.dir(&self.metadata_dir))?;
        }
        Ok(())
    }

    /// Locks all directories, so that no broker starts on them.
    pub(super) fn lock_all(&mut self) -> anyhow::Result<()> {
        self.dirs().iter().try_for_each(|dir| self.lock(dir))
    }

    /// Returns the log directories that are in use, and the metadata directory if it exists.
    pub(super) fn dirs(&self) -> Vec<PathBuf> {
        let mut dirs = self.log_dirs.clone();
        if !dirs.contains(&self.metadata_dir) && self.disk.list(&self.metadata_dir).is_ok() {
            dirs.push(self.metadata_dir.clone());
        }
        dirs
    }

    /// Returns the node's metadata if it has registered as a broker, which it does after its takeover.
    pub(super) fn served_image(&self) -> Option<&MetadataImage> {
        let image = &self.metadata.as_ref()?.image;
        image.cluster.broker(self.id).map(|_| image)
    }

    fn lock(&mut self, dir: &Path) -> anyhow::Result<()> {
        if self.locks.iter().all(|(locked, _)| locked != dir) {
            let running = || format!("a broker is running on {}\n  Stop all nodes first.", dir.display());
            self.locks.push((dir.to_owned(), self.disk.lock(&dir.join(LOCK))?.with_context(running)?));
        }
        Ok(())
    }

    /// Reads the ids, and separates the directories that are not in use.
    fn identify(&mut self) -> anyhow::Result<()> {
        let mut is_converted = false;
        let mut id = self.state.as_ref().map(|state| BrokerId(state.node_id));
        self.cluster_id = self.state.as_ref().map(|state| state.cluster_id.clone());
        for dir in self.dirs() {
            let Some(properties) = MetaProperties::read(&*self.disk, &dir.join(META_PROPERTIES))? else {
                // An unformatted directory is not in use, unless it is the metadata directory with the state
                // file.
                if dir != self.metadata_dir || self.state.is_none() {
                    self.absent_dirs.extend(self.log_dirs.extract_if(.., |path| *path == dir));
                }
                continue;
            };

            is_converted |= properties.version == 1;
            id = id.or(properties.node_id);
            self.cluster_id = self.cluster_id.take().or_else(|| properties.cluster_id.clone());
            ensure!(
                properties.node_id.is_none_or(|own| Some(own) == id)
                    && properties.cluster_id.is_none_or(|own| Some(own) == self.cluster_id),
                "{} belongs to another node or cluster than the other directories",
                dir.display()
            );
        }

        // A converted node without its metadata directory may have lost the longest metadata log, so its
        // other directories do not identify it.
        let has_metadata_dir =
            self.state.is_some() || self.disk.exists(&self.metadata_dir.join(META_PROPERTIES))?;
        let id = if is_converted && !has_metadata_dir { None } else { id };
        self.id = id.with_context(|| {
            format!(
                "{} is not the directory of a node\n  Check log.dirs, and that the disk is mounted. If the \
                 disk is lost, pass --skip-node on another node.",
                self.metadata_dir.display()
            )
        })?;
        Ok(())
    }

    /// Reads the metadata log in `parent`. Returns `None` if there is none, or if it ends before the import.
    fn read_metadata(&self, parent: &Path) -> anyhow::Result<Option<Metadata>> {
        let dir = parent.join(CLUSTER_METADATA_DIR);
        if self.disk.list(&dir).is_err_and(|error| error.is_not_found()) {
            return Ok(None);
        }

        // Opening a log may repair it. The overlay keeps those writes in memory.
        let overlay = OverlayDisk::new(Arc::clone(&self.disk)).shared();
        let stored = read_stored(&overlay, &dir, Now::default()).with_context(|| {
            format!(
                "cannot read {}. If other nodes have the metadata, move this directory away",
                dir.display()
            )
        })?;

        ensure!(
            !stored.has_lost_records,
            "{} is corrupt or incomplete. If other nodes have the metadata, move this directory away",
            dir.display()
        );

        if stored.image.features.metadata_version.is_none() {
            return Ok(None);
        }
        ensure!(
            stored.image.is_zookeeper_rollback_enabled(),
            "the migration was finalized, or the cluster was never taken over from ZooKeeper: it cannot \
             return"
        );

        let end = LogEnd { epoch: stored.end.epoch.0, offset: stored.end.offset.0 };
        let voters = stored.voters.iter().flat_map(|voters| voters.ids()).collect();
        Ok(Some(Metadata { image: stored.image, end, voters }))
    }
}
