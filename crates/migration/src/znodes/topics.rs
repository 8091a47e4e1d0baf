//! The znodes about topics and partitions.

use std::collections::BTreeMap;

use ottla_protocol::types::{TopicId, Uuid};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Content;

/// The assignment of a topic, in `/brokers/topics/T`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicZnode {
    /// The topic id. It is absent below `inter.broker.protocol.version` 2.8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "serialize_id", deserialize_with = "deserialize_id")]
    pub topic_id: Option<TopicId>,
    /// The replicas by partition index.
    pub partitions: BTreeMap<i32, Vec<i32>>,
    /// The replicas that a reassignment adds, by partition index.
    #[serde(default)]
    pub adding_replicas: BTreeMap<i32, Vec<i32>>,
    /// The replicas that a reassignment removes, by partition index.
    #[serde(default)]
    pub removing_replicas: BTreeMap<i32, Vec<i32>>,
}

impl Content for TopicZnode {
    const VERSION_MAX: i64 = 3;

    fn version(&self) -> i64 {
        if self.topic_id.is_some() { 3 } else { 2 }
    }
}

/// The leader and ISR of a partition, in `/brokers/topics/T/partitions/P/state`. The znode's version is the
/// partition epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStateZnode {
    /// Epoch of the controller that last changed the leader.
    #[serde(default)]
    pub controller_epoch: i32,
    /// Id of the leader, or -1.
    pub leader: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// 1 while the leader recovers from an unclean election (KIP-704), otherwise 0.
    #[serde(default, skip_serializing_if = "is_recovered")]
    pub leader_recovery_state: i8,
}

impl Content for PartitionStateZnode {
    const VERSION_MAX: i64 = 1;
}

/// A request of an old tool, in `/admin/reassign_partitions` or `/admin/preferred_replica_election`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRequestsZnode {
    /// The partitions that the controller has not finished.
    #[serde(default)]
    pub partitions: Vec<PartitionRequest>,
}

/// One partition of a [`PartitionRequestsZnode`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRequest {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The target replicas of a reassignment. An election has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<i32>,
}

impl Content for PartitionRequestsZnode {
    const VERSION_MAX: i64 = 1;
}

fn is_recovered(state: &i8) -> bool {
    *state == 0
}

fn serialize_id<S: Serializer>(id: &Option<TopicId>, serializer: S) -> Result<S::Ok, S::Error> {
    id.map(|id| id.to_string()).serialize(serializer)
}

fn deserialize_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<TopicId>, D::Error> {
    let id = Option::<String>::deserialize(deserializer)?.map(|text| text.parse::<Uuid>());
    Ok(id.transpose().map_err(serde::de::Error::custom)?.filter(|id| !id.is_zero()).map(TopicId))
}
