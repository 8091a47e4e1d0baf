//! The writes of each step. Files are durable before the znodes that refer to them are written.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::random::Random;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, DirectoryId};
use ottla_storage::StorageError;
use ottla_storage::io::Disk;

use super::logs::Logs;
use super::{Admission, Candidate, Write};
use crate::claim::{
    CLAIM_PATH, Claim, ClaimState, FENCE_BROKER_ID, NODES_PATH, NodeRegistration, Origin, ROOT_PATH,
};
use crate::directories::{Conversion, Directories, FirstSnapshot};
use crate::import::{Import, abbreviated};
use crate::listener_configs::ListenerConfigs;
use crate::node_state::{Membership, NodeState};
use crate::tree::Tree;
use crate::znodes::{self, ClusterIdZnode, Content, ControllerEpochZnode, ControllerZnode, paths};

/// The initial metadata of a cluster that empty nodes form.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The release that selects the feature levels.
    pub metadata_version: MetadataVersion,
    /// The users from the environment.
    pub scram_credentials: Vec<UserScramCredentialRecord>,
}

/// A node that has locked its directories, with the inputs from which its step was decided.
pub struct Actor<'a> {
    /// The disk of the directories.
    pub disk: &'a dyn Disk,
    /// The node's configuration.
    pub node: &'a Candidate,
    /// The node's directories.
    pub dirs: &'a Directories,
    /// The znodes.
    pub tree: &'a Tree,
    /// The import of `tree`.
    pub import: &'a Import,
    /// The source of new ids.
    pub random: &'a mut Random,
    /// The current time.
    pub now: Timestamp,
}

impl Actor<'_> {
    /// Writes the state file. Returns the transaction that fences Kafka, and creates the claim and this
    /// node's registration. It fails if a Kafka controller was elected since the tree was read.
    ///
    /// Errors: the disk failed, or `/controller_epoch` is malformed.
    pub fn claim(&mut self, origin: Origin) -> anyhow::Result<Vec<Write>> {
        // As in an election, the controller epoch is raised.
        let epoch = znodes::read::<ControllerEpochZnode>(self.tree, paths::CONTROLLER_EPOCH);
        let epoch = epoch.map_err(anyhow::Error::msg)?.map_or(0, |epoch| epoch.0).saturating_add(1);

        // The transaction of an earlier attempt may still arrive, so its directory id is kept.
        let directory_id = self.dirs.state.as_ref().map(|state| state.directory_id);
        let cluster_id = match origin {
            Origin::Takeover => self.import.cluster_id.clone(),
            Origin::New => self.node.cluster_id.clone().unwrap_or_else(|| self.random.uuid().to_string()),
        };
        let node_id = self.dirs.node_id().or(self.node.id).unwrap_or(self.node.default_id);
        let state = self.write_state(node_id, cluster_id, origin, directory_id)?;

        let claim = Claim {
            node_id: node_id.0,
            directory_id: state.directory_id,
            controller: self.node.controller_address(),
            origin,
            state: ClaimState::Running,
            has_metadata_log: false,
            brokers_without_passwords: Vec::new(),
        };

        // The highest quorum epoch also keeps the controller of a KIP-866 migration from replacing the fence.
        let fence = ControllerZnode {
            broker_id: FENCE_BROKER_ID,
            timestamp: self.now.0,
            kraft_controller_epoch: Some(i32::MAX),
        };

        let create = |path: &str, data| Write::Create(path.to_owned(), data);
        let mut writes = vec![
            Write::put(self.tree, paths::CONTROLLER_EPOCH, ControllerEpochZnode(epoch).encode()),
            create(paths::CONTROLLER, fence.encode()),
            create(ROOT_PATH, Vec::new()),
            create(CLAIM_PATH, claim.encode()),
            create(NODES_PATH, Vec::new()),
            create(&NodeRegistration::path(node_id), self.node.registration(state.directory_id).encode()),
        ];

        if origin == Origin::New {
            if self.tree.get("/cluster").is_none() {
                writes.push(create("/cluster", Vec::new()));
            }
            let id = ClusterIdZnode { id: state.cluster_id };
            writes.push(Write::put(self.tree, paths::CLUSTER_ID, id.encode()));
        }
        Ok(writes)
    }

    /// Writes the first snapshot and converts the directories. Returns the transaction that records this in
    /// the claim.
    ///
    /// Errors: the disk failed, or the import has blockers.
    pub fn create_metadata_log(&mut self, claim: Claim, new: &NewCluster) -> anyhow::Result<Vec<Write>> {
        // The claim may be from an earlier attempt than the state file, whose ids may then differ. Those in
        // ZooKeeper win.
        let cluster_id = znodes::read::<ClusterIdZnode>(self.tree, paths::CLUSTER_ID).ok().flatten();
        let cluster_id = cluster_id.context("the znode /cluster/id was deleted")?.id;
        let state = &NodeState { node_id: claim.node_id, cluster_id, ..self.state().clone() };
        if state != self.state() {
            state.write(self.disk, &self.dirs.metadata().path)?;
        }

        let bootstrap = match (claim.origin, self.import.problems.iter().find(|problem| problem.is_blocker()))
        {
            (Origin::Takeover, None) => self.import.bootstrap.clone(),
            (Origin::Takeover, Some(blocker)) => bail!("{blocker}"),
            (Origin::New, _) => self.new_metadata(new)?,
        };

        let record_count = bootstrap.records.len();
        let first = FirstSnapshot { endpoint: self.node.controller.clone(), bootstrap, timestamp: self.now };
        Conversion { directories: self.dirs, state }.write_first_snapshot(self.disk, first)?;
        tracing::info!(record_count, "wrote the first snapshot of the metadata log");

        self.convert_to(state)?;

        // The claim records the metadata log last. Until then, a crash only repeats this step.
        let brokers_without_passwords = self.import.undecrypted_passwords.keys().map(|id| id.0).collect();
        let claim = Claim { has_metadata_log: true, brokers_without_passwords, ..claim };
        Ok(vec![Write::put(self.tree, CLAIM_PATH, claim.encode())])
    }

    /// Writes the state file. Returns the transaction that registers the node, unless a rollback has begun.
    ///
    /// Errors: the disk failed.
    pub fn register(&mut self, admission: Admission) -> Result<Vec<Write>, StorageError> {
        let Admission { node_id, cluster_id, origin, directory_id, .. } = admission;
        let node_id = node_id.expect("a formatted node has an id");
        let state = self.write_state(node_id, cluster_id, origin, directory_id)?;

        let registration = self.node.registration(state.directory_id).encode();
        let version = self.tree.get(CLAIM_PATH).expect("a node registers under a claim").version;
        Ok(vec![
            Write::Check(CLAIM_PATH.to_owned(), version),
            Write::put(self.tree, &NodeRegistration::path(node_id), registration),
        ])
    }

    /// Converts the directories of a registered node. Returns their ids, the metadata directory's first.
    ///
    /// Errors: the disk failed.
    pub fn convert(&mut self, claim: &Claim) -> Result<Vec<DirectoryId>, StorageError> {
        let state = &self.state().clone();

        // A first snapshot that was not written under the current claim is from a claim that was deleted.
        if state.directory_id != claim.directory_id {
            Conversion { directories: self.dirs, state }.remove_first_snapshot(self.disk)?;
        }
        self.convert_to(state)
    }

    /// Records that the node no longer needs ZooKeeper, and returns its state.
    ///
    /// Errors: the disk failed.
    pub fn complete(
        &self,
        membership: Membership,
        listener_configs: ListenerConfigs,
    ) -> Result<NodeState, StorageError> {
        let controller_port = self.node.controller_port;
        let membership = Some(membership);
        let state = NodeState { controller_port, membership, listener_configs, ..self.state().clone() };
        state.write(self.disk, &self.dirs.metadata().path)?;
        Ok(state)
    }

    fn state(&self) -> &NodeState {
        self.dirs.state.as_ref().expect("the state file is written before the claim or the registration")
    }

    fn write_state(
        &mut self,
        node_id: BrokerId,
        cluster_id: String,
        origin: Origin,
        directory_id: Option<DirectoryId>,
    ) -> Result<NodeState, StorageError> {
        let state = NodeState {
            node_id: node_id.0,
            cluster_id,
            directory_id: directory_id.unwrap_or_else(|| DirectoryId(self.random.uuid())),
            origin,
            controller_port: self.node.controller_port,
            membership: None,
            listener_configs: ListenerConfigs::default(),
        };
        state.write(self.disk, &self.dirs.metadata().path)?;
        tracing::info!(%node_id, directory_id = %state.directory_id, "wrote the node state file");
        Ok(state)
    }

    /// Writes the missing topic ids into Kafka's directories, and then `meta.properties` into all. Returns
    /// the ids of the directories.
    fn convert_to(&mut self, state: &NodeState) -> Result<Vec<DirectoryId>, StorageError> {
        let conversion = Conversion { directories: self.dirs, state };
        let is_of_kafka = self.dirs.first_of_version(0).is_some();
        if is_of_kafka {
            let Self { dirs, tree, import, .. } = *self;
            let logs = Logs { node_id: BrokerId(state.node_id), dirs, tree, import };
            let lost = logs.missing().into_iter().filter(|log| !log.is_replicated);
            let lost: Vec<_> = lost.map(|log| log.partition.to_string()).collect();
            if !lost.is_empty() {
                let partitions = abbreviated(&lost);
                tracing::warn!(partitions, "the only replicas of partitions are missing, and start empty");
            }

            let file_count = conversion.write_topic_ids(self.disk, |replica| logs.new_topic_id(replica))?;
            tracing::info!(file_count, "wrote the missing topic ids");
        }

        let ids = conversion.write_meta_properties(self.disk, self.random)?;
        if is_of_kafka {
            tracing::info!("rewrote meta.properties; ZooKeeper-mode Kafka cannot start on these directories");
        }
        Ok(ids)
    }

    /// Returns the first records of a new cluster. Kafka's tools can write users, quotas and ACLs to
    /// ZooKeeper before the first start, which is how the brokers' own SCRAM user is created.
    fn new_metadata(&self, new: &NewCluster) -> anyhow::Result<BootstrapMetadata> {
        let mut bootstrap = BootstrapMetadata::new(new.metadata_version, &BTreeMap::new())?;

        let prepared = self.import.bootstrap.records.iter().filter(|record| {
            matches!(
                record,
                MetadataRecord::UserScramCredential(_)
                    | MetadataRecord::ClientQuota(_)
                    | MetadataRecord::AccessControlEntry(_)
            )
        });

        bootstrap.records.extend(prepared.cloned());
        bootstrap.records.extend(new.scram_credentials.iter().cloned().map(MetadataRecord::from));
        Ok(bootstrap)
    }
}
