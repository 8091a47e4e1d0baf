//! Brokers, disks, topics and replicas.

use serde::{Deserialize, Serialize};

use super::TieringReport;

/// A query for the totals of the cluster's metadata. Any node can respond.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterQuery {}

/// The totals of the cluster's metadata. They count only the topics that the requester may describe.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterReport {
    /// `cluster.id`.
    pub cluster_id: String,
    /// All registered brokers, including fenced ones.
    pub brokers: Vec<BrokerReport>,
    /// Number of topics, without internal ones.
    pub topic_count: usize,
    /// Number of partitions, including internal ones.
    pub partition_count: usize,
    /// Number of partitions whose ISR lacks a replica. This and the next two counts omit node-owned topics.
    pub under_replicated_count: usize,
    /// Number of partitions that reject writes with `acks=all`.
    pub under_min_isr_count: usize,
    /// Number of partitions without a leader.
    pub offline_count: usize,
    /// Number of partitions that are being reassigned.
    #[serde(rename = "moving")]
    pub reassigning_count: usize,
}

/// One registered broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BrokerReport {
    /// `node.id`.
    pub id: i32,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The advertised listeners, as `NAME://HOST:PORT`.
    pub listeners: Vec<String>,
    /// The state of its registration.
    pub state: RegistrationState,
    /// `true` during a controlled shutdown.
    pub is_shutting_down: bool,
    /// Number of partitions that it leads.
    #[serde(rename = "leaders")]
    pub leader_count: usize,
    /// Number of its replicas.
    #[serde(rename = "replicas")]
    pub replica_count: usize,
}

impl BrokerReport {
    /// Returns `true` if the controller has fenced the broker.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.state == RegistrationState::Fenced
    }
}

/// The state of a broker, as the controller has recorded it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegistrationState {
    /// The broker may lead partitions.
    #[default]
    Up,
    /// The broker is stopped, is starting, or has missed its heartbeats.
    Fenced,
}

/// A query for the node's log directories. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DisksQuery {}

/// One log directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The absolute path.
    pub path: String,
    /// The state of the directory.
    pub state: DiskState,
    /// Size of its logs.
    #[serde(rename = "size_bytes")]
    pub log_bytes: u64,
    /// Size of its file system.
    pub total_bytes: u64,
    /// Usable space on its file system.
    #[serde(rename = "usable_bytes")]
    pub free_bytes: u64,
    /// The time until the file system is full at the recent rate, or `None` if the free space is not
    /// shrinking.
    pub seconds_until_full: Option<f64>,
}

impl DiskReport {
    /// Returns `true` if the directory has failed.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.state == DiskState::Offline
    }
}

/// The state of a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// The broker serves the replicas in the directory.
    #[default]
    Online,
    /// The directory has failed.
    Offline,
}

/// A query for one page of the topics, by name. Any node can respond.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicsQuery {
    /// Text that the name must contain, in any case.
    pub filter: String,
    /// `true` to list the internal topics too.
    pub includes_internal: bool,
    /// Number of matching topics to skip.
    pub offset: usize,
    /// Maximum number of topics.
    pub limit: usize,
}

/// The metadata of one topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicSummary {
    /// The name.
    #[serde(rename = "topic")]
    pub name: String,
    /// `true` for Kafka's internal topics, and for `__remote_log_metadata`.
    pub is_internal: bool,
    /// Number of partitions.
    #[serde(rename = "partitions")]
    pub partition_count: usize,
    /// Number of replicas of the first partition.
    pub replication_factor: usize,
    /// Number of partitions whose ISR lacks a replica.
    pub under_replicated_count: usize,
    /// Number of partitions without a leader.
    pub offline_count: usize,
    /// The retention, or `None` if the requester lacks `DESCRIBE_CONFIGS` on the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
}

/// The effective rules by which a topic's records are removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Retention {
    /// `true` if `cleanup.policy` includes `compact`.
    pub compacts: bool,
    /// `true` if `cleanup.policy` includes `delete`.
    pub deletes: bool,
    /// `retention.ms`, or `None` if records are not deleted by age.
    pub ms: Option<u64>,
    /// `retention.bytes` of each partition, or `None` if records are not deleted by size.
    pub bytes: Option<u64>,
}

/// A query for the node's share of some topics. The sum over all nodes is the whole.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicUsageQuery {
    /// The names of the topics to report.
    pub topics: Vec<String>,
}

/// One node's share of a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicUsage {
    /// The name.
    pub topic: String,
    /// Size of the partitions that the node leads.
    pub leader_bytes: u64,
    /// Size of all its replicas.
    pub replica_bytes: u64,
    /// Number of offsets in the partitions that it leads.
    pub record_count: u64,
    /// Records per second that are appended to the partitions that it leads.
    pub records_in_rate: f64,
    /// Number of groups of this coordinator that have offsets or assignments for the topic.
    #[serde(default)]
    pub group_count: usize,
    /// The first ten of them whose ids have at most 255 bytes.
    pub groups: Vec<String>,
    /// The tiers of the partitions that the node leads, if the topic is tiered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiering: Option<TieringReport>,
}

/// A query for the node's share of a topic's recent traffic. It needs `DESCRIBE` on the topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicHistoryQuery {
    /// The name.
    pub topic: String,
}

/// The traffic of a topic since the previous sample.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicSample {
    /// The end of the period. It is the same on all nodes that have the same interval.
    pub at: i64,
    /// Bytes per second that producers append.
    pub bytes_in_rate: f64,
    /// Bytes per second that are sent to consumers.
    pub bytes_out_rate: f64,
    /// Records per second that are appended.
    pub records_in_rate: f64,
}

/// A query for the existence of the coordinators' topics and the audit topic. It needs no rights.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct InternalTopicsQuery {}

/// The existence of the coordinators' topics and the audit topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct InternalTopics {
    /// `true` if `__consumer_offsets` exists.
    pub has_consumer_offsets: bool,
    /// `true` if `__transaction_state` exists.
    pub has_transaction_state: bool,
    /// `true` if `__ottla.audit` exists.
    #[serde(default)]
    pub has_audit_log: bool,
    /// `true` if the sender has the rights to read `__ottla.audit`.
    #[serde(default)]
    pub may_read_audit_log: bool,
}

/// A query for the node's replicas of a range of partitions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplicasQuery {
    /// The topic's name.
    pub topic: String,
    /// The first index.
    pub first_partition: i32,
    /// Number of indexes in the range.
    pub limit: usize,
}

/// One replica.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The partition's index.
    pub partition: i32,
    /// `true` if this node leads the partition.
    pub is_leader: bool,
    /// Size of the log.
    pub size_bytes: u64,
    /// The first offset.
    #[serde(rename = "earliest_offset")]
    pub log_start_offset: i64,
    /// The offset of the next record.
    pub log_end_offset: i64,
    /// The end of the committed records.
    #[serde(rename = "latest_offset")]
    pub high_watermark: i64,
    /// The end of the records that `read_committed` may read.
    pub last_stable_offset: i64,
    /// Records per second that are appended.
    pub records_in_rate: f64,
    /// The tiers, if this node leads the partition and the topic is tiered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiering: Option<TieringReport>,
}

/// A query for the recent appends to the partitions that the node leads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicLoadQuery {
    /// The names. An empty list selects the topics with the node's busiest partitions, except internal ones.
    pub topics: Vec<String>,
}

/// The records appended to one node's partitions of a topic, in the last two windows of 12 samples.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicLoad {
    /// The name.
    pub topic: String,
    /// Number of partitions of the whole topic.
    pub partition_count: usize,
    /// Number of partitions that the node has led throughout both windows. The rates count only these.
    pub measured_count: usize,
    /// The sum of their mean rates.
    pub total_rate: f64,
    /// The index of the partition with the highest `busiest_rate`.
    pub busiest_partition: i32,
    /// The records per second of that partition, in the window in which they were fewer, so that a burst does
    /// not count.
    pub busiest_rate: f64,
    /// The mean records per second of that partition in both windows, which is its part of `total_rate`.
    pub busiest_mean_rate: f64,
}

/// A query for the known corrupt ranges of the node's logs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CorruptRangesQuery {}

/// Records of one replica that cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CorruptRangeReport {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The first offset.
    pub offset: i64,
    /// The offset of the next valid batch.
    pub end_offset: i64,
    /// Size of the range.
    pub size_bytes: u64,
    /// The fault of its first batch.
    pub reason: String,
    /// `true` unless the range is known to hold no transaction marker.
    pub may_hold_marker: bool,
}

impl std::fmt::Display for CorruptRangeReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { topic, partition, offset, .. } = self;
        match self.end_offset - 1 {
            last if last > *offset => {
                write!(f, "{topic}-{partition} is corrupt at offsets {offset} to {last}")
            }
            _ => write!(f, "{topic}-{partition} is corrupt at offset {offset}"),
        }
    }
}
