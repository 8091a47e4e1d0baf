//! The metadata image: an immutable view of the cluster's state at one offset of the metadata log.
//!
//! All parts are persistent maps or `Arc`s, so a clone only increments a few reference counts, and two images
//! share their unchanged parts. Images only store state; [`crate::controller`] makes the decisions.

mod candidates;
mod cluster;
mod configs;
mod features;
mod quotas;
mod replay;
mod security;
mod topics;

pub use candidates::{Candidate, Candidates, LogCondition, LogReport};
pub use cluster::{
    BrokerEpoch, BrokerRegistration, ClusterImage, ControllerRegistration, Endpoint, SecurityProtocol,
};
pub use configs::{
    ACCEPTED_CLOCK, CORDONED_BROKERS, ConfigMap, ConfigResource, ConfigResourceType, ConfigsImage,
    MAINTENANCE_BROKERS, PINNED_PARTITIONS, SLOW_BROKERS, SUSPECT_CLOCK_BROKERS,
};
pub use features::FeaturesImage;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerId, TopicId};
pub use quotas::{ClientQuota, ClientQuotaEntity, ClientQuotaType, ClientQuotasImage, EntityMatch, QuotaMap};
pub use replay::ReplayError;
pub(crate) use replay::{merge_partition, partition_of_record};
pub use security::{
    AclsImage, DelegationToken, DelegationTokensImage, ScramCredential, ScramImage, ScramMechanism,
    StandardAcl,
};
pub use topics::{LeaderRecoveryState, PartitionRegistration, TopicImage, TopicsImage, UnbrokenSince};

use crate::trash::TrashImage;

/// The position in the metadata log of the last record that an image contains.
///
/// Source: Kafka `MetadataProvenance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// Offset of the last contained record, or -1 if the image is empty.
    pub last_contained_offset: Offset,
    /// Leader epoch of that record's batch.
    pub last_contained_epoch: LeaderEpoch,
    /// Append time of that record's batch.
    pub last_contained_log_timestamp: Timestamp,
}

impl Default for Provenance {
    fn default() -> Self {
        Self {
            last_contained_offset: Offset::UNKNOWN,
            last_contained_epoch: LeaderEpoch::UNKNOWN,
            last_contained_log_timestamp: Timestamp::NONE,
        }
    }
}

/// The state of producer id block allocation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerIdsImage {
    /// The first unallocated producer id, or `None` if no block has been allocated yet.
    pub next_producer_id: Option<ProducerId>,
}

/// The cluster's state at one offset of the metadata log. Source: Kafka `MetadataImage`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataImage {
    /// Position of the last record in the image.
    pub provenance: Provenance,
    /// Finalized feature levels.
    pub features: FeaturesImage,
    /// Registered brokers and controllers.
    pub cluster: ClusterImage,
    /// Topics and partitions.
    pub topics: TopicsImage,
    /// Dynamic configs.
    pub configs: ConfigsImage,
    /// Deleted topics that can be restored.
    pub trash: TrashImage,
    /// Client quotas.
    pub client_quotas: ClientQuotasImage,
    /// Producer id blocks.
    pub producer_ids: ProducerIdsImage,
    /// Access control entries.
    pub acls: AclsImage,
    /// SCRAM credentials.
    pub scram: ScramImage,
    /// Delegation tokens.
    pub delegation_tokens: DelegationTokensImage,
}

/// The cluster-wide config that is set from the takeover of a ZooKeeper-based cluster until the migration is
/// finalized (docs/design/membership.md#zookeeper-takeover).
pub const ZOOKEEPER_ROLLBACK_ENABLE: &str = "ottla.zookeeper.rollback.enable";

impl MetadataImage {
    /// Returns `true` if the topic with this id exists or is in the trash, so that its records and the state
    /// of its groups must be kept.
    #[must_use]
    pub fn keeps_topic(&self, id: TopicId) -> bool {
        self.topics.by_id(id).is_some() || self.trash.contains(id)
    }

    /// Returns `true` if the cluster can still be returned to ZooKeeper-mode Kafka.
    #[must_use]
    pub fn is_zookeeper_rollback_enabled(&self) -> bool {
        // Every offset commit calls this. The version is checked first, so that most clusters need no lookup
        // of the config.
        self.features.metadata_version == Some(crate::features::MetadataVersion::IBP_3_9_IV0)
            && (self.configs.get(&ConfigResource::cluster_default()))
                .is_some_and(|configs| configs.contains_key(ZOOKEEPER_ROLLBACK_ENABLE))
    }
}
