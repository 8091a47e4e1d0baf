//! Ottla's own objects: the owner of the prefix, and the state that a restore needs besides the segments.
//!
//! ```text
//! _ottla/owner.json                                  [`Owner`]
//! _ottla/probe-<owner>                               [`RemoteStorage::put_probe`]
//! _ottla/<owner>/cluster/<metadata offset>.json      [`ClusterBackup`]
//! _ottla/<owner>/offsets/<partition>/<offset>.json   [`OffsetsBackup`]
//! ```
//!
//! `<owner>` is the id of the metadata topic, followed by that of the operator's claim if there is one.
//!
//! A backup is named after the end of the log that it reflects, so a deposed writer never replaces a newer
//! one. Each partition's directory also has an object that is named after its log start offset, and holds
//! the leader epoch of its writer.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
use ottla_protocol::record::{BatchBuilder, BatchHeader, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, Uuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::manifest::IndexFiles;
use super::segment::LOG;
use super::{RemoteError, RemoteErrorKind, RemotePartition, RemoteSegment, RemoteStorage};
use crate::checkpoint::format_epochs;
use crate::leader_epochs::EpochEntry;
use crate::producer_state::{ProducerStates, snapshot};

/// The cluster-wide config that holds [`Owner::claim_id`].
pub const CLAIM_ID_CONFIG: &str = "ottla.remote.storage.claim.id";
/// Number of backups of each series that are kept.
const BACKUPS_KEPT: usize = 3;

/// The cluster that may write below a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// `cluster.id`.
    pub cluster_id: String,
    /// The id of `__remote_log_metadata`. It distinguishes clusters that were given the same id, and a
    /// cluster that has lost that topic, and with it the knowledge of which objects are in use.
    pub metadata_topic_id: String,
    /// `ottla.remote.storage.claim.id`. It distinguishes a cluster that an operator has confirmed from its
    /// copies.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub claim_id: String,
    /// `true` once two copies of the cluster have written. No cluster equals such an owner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_contested: bool,
}

impl Owner {
    /// Returns the owner's name in keys. A claim begins new backups, because those of a cluster that was
    /// restored from its disks have lower numbers than the existing ones.
    fn name(&self) -> String {
        let separator = if self.claim_id.is_empty() { "" } else { "." };
        format!("{}{separator}{}", self.metadata_topic_id, self.claim_id)
    }
}

/// A sequence of backups, of which the newest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Series {
    /// [`ClusterBackup`]s.
    Cluster,
    /// [`OffsetsBackup`]s of this partition of `__consumer_offsets`.
    Offsets(i32),
}

/// The cluster's metadata, without secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterBackup {
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// All topics but the internal ones, by name.
    pub topics: BTreeMap<String, TopicBackup>,
    /// The dynamic configs of all brokers.
    pub broker_configs: BTreeMap<String, String>,
    /// The effective defaults of the topic configs that delete records. They may come from static configs.
    #[serde(default)]
    pub retention_defaults: BTreeMap<String, String>,
    /// The configs of each group.
    pub group_configs: BTreeMap<String, BTreeMap<String, String>>,
    /// The ACLs.
    pub acls: Vec<AclBackup>,
    /// The lowest producer id that has not been allocated.
    pub next_producer_id: i64,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicBackup {
    /// The topic id.
    pub id: String,
    /// Number of partitions.
    pub partition_count: i32,
    /// Number of replicas of its first partition.
    pub replication_factor: i16,
    /// The highest leader epoch of its partitions.
    pub leader_epoch: i32,
    /// Its configs.
    pub configs: BTreeMap<String, String>,
}

/// An ACL, with the codes of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)] // The fields are those of Kafka's `AccessControlEntryRecord`.
pub struct AclBackup {
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

/// The committed offsets of the groups of one coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetsBackup {
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The offsets by group, topic and partition.
    pub groups: BTreeMap<String, BTreeMap<String, BTreeMap<i32, i64>>>,
}

impl RemoteStorage {
    /// Returns the owner of the prefix, or `None` if it has none.
    pub fn owner(&self) -> Result<Option<Owner>, RemoteError> {
        match self.get_json(&self.owner_key()) {
            Err(error) if error.kind == RemoteErrorKind::Missing => Ok(None),
            owner => owner.map(Some),
        }
    }

    /// Checks that the prefix belongs to `cluster`, and claims it if it has no owner.
    ///
    /// Errors: [`RemoteErrorKind::Foreign`] if it belongs to another cluster.
    pub fn claim(&self, cluster: &Owner) -> Result<(), RemoteError> {
        let key = self.owner_key();
        let owner = match self.owner()? {
            Some(owner) => owner,
            None if self.store.create(&key, to_json(cluster))? => return Ok(()),

            // Another broker has created the object in the meantime.
            None => self.get_json(&key)?,
        };
        self.check_same(owner, cluster)
    }

    /// Checks that the prefix still belongs to `cluster`, which has claimed it.
    ///
    /// Errors: as [`Self::claim`], and [`RemoteErrorKind::Missing`] without an owner. A directory may have
    /// lost its mount, so that new objects would go to the local disk.
    pub fn check_claimed(&self, cluster: &Owner) -> Result<(), RemoteError> {
        let reason = "the store was emptied or is not mounted; bring its objects back, or restart the broker \
                      to continue without them";
        let missing = || RemoteError::new(RemoteErrorKind::Missing, &self.owner_key(), reason);
        self.check_same(self.owner()?.ok_or_else(missing)?, cluster)
    }

    /// Checks that `cluster` owns the prefix, and that this broker is [confirmed](Self::renew). Call it
    /// before every change.
    pub fn check_may_write(&self, cluster: &Owner) -> Result<(), RemoteError> {
        self.check_claimed(cluster).and_then(|()| self.check_confirmed(cluster))
    }

    /// Stops the writes of all copies of `cluster`, if it still owns the prefix.
    pub fn contest(&self, cluster: &Owner) -> Result<(), RemoteError> {
        self.check_claimed(cluster)?;
        self.take_over(&Owner { is_contested: true, ..cluster.clone() })
    }

    fn check_same(&self, owner: Owner, cluster: &Owner) -> Result<(), RemoteError> {
        let reason = match owner {
            owner if owner == *cluster => return Ok(()),
            Owner { cluster_id, .. } if cluster_id != cluster.cluster_id => {
                format!("the prefix belongs to cluster {cluster_id}")
            }
            owner if owner.metadata_topic_id != cluster.metadata_topic_id => {
                "the prefix belongs to another cluster with the same id, or __remote_log_metadata was deleted"
                    .to_owned()
            }
            Owner { is_contested: true, .. } => {
                "two copies of this cluster have written to the prefix".to_owned()
            }
            _ => "an operator has given the prefix to another copy of this cluster".to_owned(),
        };

        let reason = format!("{reason}; use another prefix, or take this one with `ottla remote claim`");
        Err(RemoteError::new(RemoteErrorKind::Foreign, &self.owner_key(), reason))
    }

    /// Like [`Self::claim`], but leaves a prefix without an owner unclaimed. It may hold the segments of
    /// Apache Kafka, which a restore has yet to read.
    pub fn check_restored(&self, cluster: &Owner) -> Result<(), RemoteError> {
        if let Some(owner) = self.owner()? {
            return self.check_same(owner, cluster);
        }
        let reason =
            "the prefix has no owner; run `ottla restore`, or remove ottla.remote.storage.restore.enable";
        Err(RemoteError::new(RemoteErrorKind::Foreign, &self.owner_key(), reason))
    }

    /// Writes a probe: an empty object that `cluster` deletes while it cannot write to this store. Equal
    /// URLs do not prove that it uses the store, and different ones do not exclude it: mounts and endpoints
    /// vary by machine.
    pub fn put_probe(&self, cluster: &Owner) -> Result<(), RemoteError> {
        self.store.put(&self.probe_key(cluster), Bytes::new())
    }

    /// Returns `true` if the [probe](Self::put_probe) for `cluster` exists.
    pub fn has_probe(&self, cluster: &Owner) -> Result<bool, RemoteError> {
        match self.store.get(&self.probe_key(cluster), None) {
            Err(error) if error.kind == RemoteErrorKind::Missing => Ok(false),
            probe => probe.map(|_| true),
        }
    }

    /// Deletes the [probe](Self::put_probe) for `cluster`, if it exists.
    pub fn delete_probe(&self, cluster: &Owner) -> Result<(), RemoteError> {
        self.store.delete(&[self.probe_key(cluster)])
    }

    /// Makes `cluster` the owner, whatever cluster is now.
    pub fn take_over(&self, cluster: &Owner) -> Result<(), RemoteError> {
        reach("a cluster takes over a bucket");
        self.store.put(&self.owner_key(), to_json(cluster))
    }

    /// Writes the backup with this number, and deletes old ones of its series.
    pub fn put_backup(
        &self,
        owner: &Owner,
        (series, number): (Series, i64),
        backup: &impl Serialize,
    ) -> Result<(), RemoteError> {
        let dir = self.series_dir(owner, series);
        self.store.put(&format!("{dir}{number:020}.json"), to_json(backup))?;

        let mut keys: Vec<_> = self.store.list(&dir)?.into_iter().map(|object| object.key).collect();
        keys.sort_unstable();
        self.store.delete(&keys[..keys.len().saturating_sub(BACKUPS_KEPT)])
    }

    /// Returns the newest backup of the owner's metadata, if there is one.
    pub fn cluster_backup(&self, owner: &Owner) -> Result<Option<ClusterBackup>, RemoteError> {
        let objects = self.store.list(&self.series_dir(owner, Series::Cluster))?;
        objects.into_iter().max().map(|newest| self.get_json(&newest.key)).transpose()
    }

    /// Returns the cluster that has written the newest backup, without its `cluster_id`, for a prefix that
    /// has lost its owner. The backups of a restore, which have the number 0, do not count.
    pub fn last_backup_writer(&self) -> Result<Option<Owner>, RemoteError> {
        let dir = format!("{}_ottla/", self.prefix);
        let objects = self.store.list(&dir)?;
        let ids = objects.iter().filter_map(|object| {
            let (id, name) = object.key.strip_prefix(&dir)?.split_once("/cluster/")?;
            (name.strip_suffix(".json")?.parse::<i64>().ok()? > 0).then_some(id)
        });

        // An id may include a claim. It still names the same directory when it is used as
        // `metadata_topic_id`.
        let mut writers = BTreeMap::new();
        for id in ids.collect_set() {
            let writer = Owner { metadata_topic_id: id.to_owned(), ..Owner::default() };
            writers.insert(self.cluster_backup(&writer)?.map(|backup| backup.timestamp_ms), writer);
        }
        Ok(writers.into_values().next_back())
    }

    /// Returns the newest backup of each of the owner's group coordinators, by partition.
    pub fn offsets_backups(&self, owner: &Owner) -> Result<BTreeMap<i32, OffsetsBackup>, RemoteError> {
        let dir = format!("{}offsets/", self.owner_dir(owner));
        let mut objects = self.store.list(&dir)?;
        objects.sort_unstable();

        // The keys ascend by their number, and the map keeps the last one of each partition.
        let partition = |key: &str| key.strip_prefix(&dir)?.split_once('/')?.0.parse().ok();
        let newest = objects.into_iter().filter_map(|object| Some((partition(&object.key)?, object.key)));
        let newest: BTreeMap<i32, String> = newest.collect_map();
        newest.into_iter().map(|(partition, key)| Ok((partition, self.get_json(&key)?))).collect()
    }

    /// Writes a segment without records that ends at `end`, which must be positive. A restored partition
    /// whose records have all expired continues after it.
    pub fn put_empty_segment(
        &self,
        partition: &RemotePartition,
        id: Uuid,
        (epoch, end): (LeaderEpoch, Offset),
        now: Timestamp,
    ) -> Result<RemoteSegment, RemoteError> {
        // The segment has one batch that covers the offset before `end`. It is built with a record, and then
        // reduced to its header.
        let start_offset = end.plus(-1);
        let options =
            BatchOptions { base_offset: start_offset, leader_epoch: epoch, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        batch.append(now, None, None, &[]).expect("an empty record fits into a batch");
        let batch =
            BatchHeader::parse(&batch.build()).expect("the batch was just built").emptied().to_bytes();

        let segment = RemoteSegment {
            partition: partition.clone(),
            id,
            start_offset,
            end_offset: end,
            max_timestamp: now,
            size: batch.len() as u32,
            epochs: [EpochEntry { epoch, start_offset }].into(),
            may_have_aborts: false,
            custom_metadata: None,
        };

        self.store.put(&segment.key(&self.prefix, LOG), Bytes::copy_from_slice(&batch))?;
        let files = IndexFiles {
            producer_snapshot: snapshot::encode(&ProducerStates::default()),
            leader_epochs: format_epochs(&segment.epochs).into_bytes(),
            ..IndexFiles::default()
        };

        self.put_indexes(&segment, &files, BrokerId(-1), now).map(|()| segment)
    }

    pub(super) fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<T, RemoteError> {
        serde_json::from_slice(&self.store.get(key, None)?).map_err(|error| RemoteError::corrupt(key, error))
    }

    fn owner_key(&self) -> String {
        format!("{}_ottla/owner.json", self.prefix)
    }

    fn probe_key(&self, cluster: &Owner) -> String {
        format!("{}_ottla/probe-{}", self.prefix, cluster.name())
    }

    pub(super) fn owner_dir(&self, owner: &Owner) -> String {
        format!("{}_ottla/{}/", self.prefix, owner.name())
    }

    fn series_dir(&self, owner: &Owner, series: Series) -> String {
        match series {
            Series::Cluster => format!("{}cluster/", self.owner_dir(owner)),
            Series::Offsets(partition) => format!("{}offsets/{partition}/", self.owner_dir(owner)),
        }
    }
}

pub(super) fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("all keys are strings or numbers").into()
}
