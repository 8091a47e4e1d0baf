//! The trash: deleted topics that can still be restored (docs/design/storage.md#trash).
//!
//! Every deletion writes Kafka's RemoveTopicRecord. With the trash, its batch also stores a [`TrashEntry`] as
//! the configs of a group, whose name [`name_of`] derives from the topic's id. Apache Kafka keeps these
//! configs without reading them. The brokers then keep the topic's directories, and a restore creates the
//! topic again with its old id.
//!
//! ```text
//!            DeleteTopics               DeleteTopics of `name_of(id)`, expiry, or lack of room
//!   live ─────────────────► in trash ───────────────────────────────────────────────────────► erased
//!     ▲                        │
//!     └────────────────────────┘
//!      CreateTopics with `RESTORE_KEY`
//! ```

mod eviction;
mod format;

use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

pub use self::eviction::{Occupant, select_evictions};
use crate::image::{ConfigMap, ConfigResourceType, MetadataImage, TopicImage};

/// The cluster config with the time for which a deleted topic can be restored. 0 turns the trash off.
pub const RETENTION_MS: &str = "ottla.trash.retention.ms";
/// The cluster config with the capacity of the trash. See [`TrashEntry::weight`].
pub const PARTITIONS_MAX: &str = "ottla.trash.partitions.max";

/// The config of a CreateTopics request that restores the topic with this id.
pub const RESTORE_KEY: &str = "ottla.trash.restore";
/// The config of such a request with the id of the topic that has the name now. That one goes to the trash.
pub const REPLACE_KEY: &str = "ottla.trash.replace";

const NAME_PREFIX: &str = "__ottla.trash.";
const BYPASS_NAME_PREFIX: &str = "__ottla.purge.";

/// The key that stays while a restored topic exists. Its value is the leader epoch of the restore.
const RESTORED_EPOCH_KEY: &str = "ottla.trash.restored.epoch";
/// The key with the number of partitions that the restore has created. It also stays while the topic exists.
const RESTORED_PARTITIONS_KEY: &str = "ottla.trash.restored.partitions";

/// The id, which no topic has, under which the trash stores one value per broker: the epoch of the broker's
/// last registration after an unclean shutdown.
const UNCLEAN_BROKERS: TopicId = TopicId::ZERO;

/// Bytes of configs that weigh as much as one partition.
const CONFIG_BYTES_PER_PARTITION: usize = 1024;

/// Returns the name of a trash entry. A DeleteTopics request for it erases the entry, and never a live topic.
/// Groups keep their offsets in the deleted topic under this name.
#[must_use]
pub fn name_of(id: TopicId) -> String {
    format!("{NAME_PREFIX}{id}")
}

/// Returns the id in a name from [`name_of`], or `None` for any other name.
#[must_use]
pub fn parse_name(name: &str) -> Option<TopicId> {
    parse_id(name.strip_prefix(NAME_PREFIX)?)
}

/// Returns the name with which a DeleteTopics request deletes a live topic without the trash.
#[must_use]
pub fn bypass_name_of(id: TopicId) -> String {
    format!("{BYPASS_NAME_PREFIX}{id}")
}

/// Returns the id in a name from [`bypass_name_of`], or `None` for any other name.
#[must_use]
pub fn parse_bypass_name(name: &str) -> Option<TopicId> {
    parse_id(name.strip_prefix(BYPASS_NAME_PREFIX)?)
}

/// Parses a topic id in the one spelling in which it is displayed.
pub(crate) fn parse_id(text: &str) -> Option<TopicId> {
    let id = TopicId(text.parse().ok()?);
    if id.to_string() == text { Some(id) } else { None }
}

/// Returns the topic whose trash entry `record` writes or removes, or `None` for any other record.
#[must_use]
pub fn topic_of_record(record: &ConfigRecord) -> Option<TopicId> {
    if record.resource_type != ConfigResourceType::Group.id() {
        return None;
    }
    parse_name(&record.resource_name)
}

/// Returns the reason if deletions in this cluster are final, whatever [`RETENTION_MS`] is.
#[must_use]
pub fn why_unavailable(image: &MetadataImage) -> Option<String> {
    if let Some(broker) = image.cluster.brokers.values().find(|broker| !broker.is_ottla()) {
        return Some(format!("broker {} runs Apache Kafka, which would delete its replicas", broker.id));
    }
    if image.is_zookeeper_rollback_enabled() {
        return Some("the cluster can still return to ZooKeeper, which has no trash".to_owned());
    }
    None
}

/// A deleted topic that can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashEntry {
    /// The name, the id and the partitions at the time of the deletion.
    pub topic: Arc<TopicImage>,
    /// The topic's own configs.
    pub configs: ConfigMap,
    /// The principal that has deleted the topic, such as `User:alice`.
    pub principal: String,
    /// The time of the deletion.
    pub deleted_at: Timestamp,
    /// The time from which the controller erases the entry.
    pub expires_at: Timestamp,
    /// The end of the metadata log before the deletion. It orders the entries, whatever the clocks say.
    pub offset: Offset,
}

impl TrashEntry {
    /// Returns the share of [`PARTITIONS_MAX`] that the entry takes: its partitions, and one more for each
    /// KiB of its configs.
    #[must_use]
    pub fn weight(&self) -> usize {
        let config_bytes: usize = self.configs.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.topic.partitions.len() + config_bytes / CONFIG_BYTES_PER_PARTITION
    }

    /// Returns the records that store the entry.
    #[must_use]
    pub fn records(&self) -> Vec<MetadataRecord> {
        let chunks = format::encode(self).into_iter();
        chunks.map(|(key, value)| record(self.topic.id, &key, Some(&value))).collect()
    }
}

/// The trash, as a part of the metadata image.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TrashImage {
    /// The values of the ConfigRecords, by the topic's id.
    stored: OrdMap<TopicId, ConfigMap>,
    /// The entries that `stored` has completely.
    entries: OrdMap<TopicId, Arc<TrashEntry>>,
}

impl TrashImage {
    /// Returns the entry of the topic with this id.
    #[must_use]
    pub fn get(&self, id: TopicId) -> Option<&Arc<TrashEntry>> {
        self.entries.get(&id)
    }

    /// Returns `true` if the topic with this id is in the trash.
    #[must_use]
    pub fn contains(&self, id: TopicId) -> bool {
        self.entries.contains_key(&id)
    }

    /// Returns all entries, sorted by the topic's id.
    pub fn entries(&self) -> impl Iterator<Item = &Arc<TrashEntry>> {
        self.entries.values()
    }

    /// Returns `true` if no topic is in the trash.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the leader epoch with which a live topic came back from the trash, or `None` if it has never
    /// been there. All records from before the deletion have lower epochs.
    #[must_use]
    pub fn restored_epoch(&self, id: TopicId) -> Option<LeaderEpoch> {
        self.stored.get(&id)?.get(RESTORED_EPOCH_KEY)?.parse().ok().map(LeaderEpoch)
    }

    /// Like [`Self::restored_epoch`], but `None` for a partition that was added after the restore. Its epochs
    /// begin at 0, although none of its records is from before the deletion.
    #[must_use]
    pub fn restored_epoch_of(&self, id: PartitionId) -> Option<LeaderEpoch> {
        let count: i32 = self.stored.get(&id.topic_id)?.get(RESTORED_PARTITIONS_KEY)?.parse().ok()?;
        if id.partition >= count {
            return None;
        }
        self.restored_epoch(id.topic_id)
    }

    /// Returns `true` if a broker has registered after an unclean shutdown since the deletion of `entry`. Its
    /// disks may then have lost writes, or be those of an earlier time.
    #[must_use]
    pub fn was_unclean_since(&self, broker: BrokerId, entry: &TrashEntry) -> bool {
        // A broker epoch is the offset of the registration in the metadata log, so it compares with the
        // offset of the deletion.
        let stored = self.stored.get(&UNCLEAN_BROKERS).and_then(|epochs| epochs.get(&*unclean_key(broker)));
        stored.and_then(|epoch| epoch.parse::<i64>().ok()).is_some_and(|epoch| epoch >= entry.offset.0)
    }

    /// Returns the records that recreate the trash in a snapshot.
    pub(crate) fn records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for (id, values) in &self.stored {
            records.extend(values.iter().map(|(key, value)| record(*id, key, Some(value))));
        }
        records
    }

    /// Returns the records that remove everything that is stored about a topic.
    #[must_use]
    pub fn removal_records(&self, id: TopicId) -> Vec<MetadataRecord> {
        let keys = self.stored.get(&id).into_iter().flat_map(ConfigMap::keys);
        keys.map(|key| record(id, key, None)).collect()
    }

    /// Returns the ids that have stored values but no entry, such as those of restored topics.
    pub(crate) fn ids_without_entry(&self) -> impl Iterator<Item = TopicId> {
        self.stored.keys().copied().filter(|id| !self.contains(*id))
    }

    /// Sets or deletes a stored value. Returns the entry that this has removed.
    pub(crate) fn set(&mut self, id: TopicId, key: &str, value: Option<&str>) -> Option<Arc<TrashEntry>> {
        let mut values = self.stored.remove(&id).unwrap_or_default();
        match value {
            Some(value) => values.insert(key.into(), value.into()),
            None => values.remove(key),
        };

        let removed = match format::decode(id, &values) {
            Some(entry) => {
                self.entries.insert(id, Arc::new(entry));
                None
            }
            None => self.entries.remove(&id),
        };
        if !values.is_empty() {
            self.stored.insert(id, values);
        }
        removed
    }
}

/// Returns the records that store the leader epoch and the number of partitions of a restore.
#[must_use]
pub fn restore_records(id: TopicId, epoch: LeaderEpoch, partition_count: usize) -> [MetadataRecord; 2] {
    [
        record(id, RESTORED_EPOCH_KEY, Some(&epoch.0.to_string())),
        record(id, RESTORED_PARTITIONS_KEY, Some(&partition_count.to_string())),
    ]
}

/// Returns the record that stores the epoch of a broker's registration after an unclean shutdown.
pub(crate) fn unclean_broker_record(broker: BrokerId, epoch: BrokerEpoch) -> MetadataRecord {
    record(UNCLEAN_BROKERS, &unclean_key(broker), Some(&epoch.0.to_string()))
}

fn unclean_key(broker: BrokerId) -> String {
    format!("ottla.trash.unclean.{broker}")
}

fn record(id: TopicId, key: &str, value: Option<&str>) -> MetadataRecord {
    let record = ConfigRecord {
        resource_type: ConfigResourceType::Group.id(),
        resource_name: name_of(id),
        name: key.to_owned(),
        value: value.map(str::to_owned),
    };
    record.into()
}
