//! The JSON shapes that `--json` and the console's API share (docs/design/structure.md#crates).
//!
//! Either may add fields with `#[serde(flatten)]`. The types of [`crate::report`] use the same names.
//! Times are Unix milliseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client as client;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::metadata_response::MetadataResponsePartition;
use ottla_protocol::types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize, Serializer};

use crate::health::ReplicaState;

/// Serializes each partition as `{"topic": "orders", "partition": 0}`.
fn serialize_partitions<S: Serializer>(
    partitions: &[TopicPartition],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let to_json =
        |name: &TopicPartition| serde_json::json!({ "topic": name.topic, "partition": name.partition });
    serializer.collect_seq(partitions.iter().map(to_json))
}

/// A topic that has just been created.
#[derive(Debug, Serialize)]
pub struct CreatedTopic {
    /// The name.
    pub topic: String,
    /// The id, in base64.
    pub topic_id: String,
    /// The number of partitions, if the user may see it.
    pub partitions: Option<i32>,
    /// The replication factor, if the user may see it.
    pub replication_factor: Option<i16>,
}

impl CreatedTopic {
    /// Describes the result of creating the topic `name`.
    #[must_use]
    pub fn new(name: &str, created: &client::CreatedTopic) -> Self {
        Self {
            topic: name.to_owned(),
            topic_id: created.id.to_string(),
            partitions: created.partitions,
            replication_factor: created.replication_factor,
        }
    }
}

/// The leader and the replicas of a partition.
#[derive(Debug, Serialize)]
pub struct Partition {
    /// The index.
    pub partition: i32,
    /// The leader, or `None` if the partition is offline.
    pub leader: Option<i32>,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// All replicas, starting with the preferred leader.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The replicas whose broker or log directory is down.
    pub offline_replicas: Vec<i32>,
}

impl From<&client::Partition> for Partition {
    fn from(partition: &client::Partition) -> Self {
        let raw = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
        Self {
            partition: partition.index,
            leader: partition.leader.map(|broker| broker.0),
            leader_epoch: partition.leader_epoch.0,
            replicas: raw(&partition.replicas),
            isr: raw(&partition.isr),
            offline_replicas: raw(&partition.offline_replicas),
        }
    }
}

impl From<&MetadataResponsePartition> for Partition {
    fn from(partition: &MetadataResponsePartition) -> Self {
        Self {
            partition: partition.partition_index,
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            leader_epoch: partition.leader_epoch,
            replicas: partition.replica_nodes.clone(),
            isr: partition.isr_nodes.clone(),
            offline_replicas: partition.offline_replicas.clone(),
        }
    }
}

/// One config of a topic or a broker.
#[derive(Debug, Serialize)]
pub struct Config {
    /// The key.
    pub name: String,
    /// The value, or `None` if it is null or sensitive.
    pub value: Option<String>,
    /// Kafka's name of the source.
    pub source: &'static str,
    /// `true` if the value cannot be changed while the broker runs.
    pub is_read_only: bool,
    /// `true` if the value is a secret.
    pub is_sensitive: bool,
}

impl From<&client::ConfigEntry> for Config {
    fn from(entry: &client::ConfigEntry) -> Self {
        Self {
            name: entry.name.clone(),
            value: if entry.is_sensitive { None } else { entry.value.clone() },
            source: entry.source.name(),
            is_read_only: entry.is_read_only,
            is_sensitive: entry.is_sensitive,
        }
    }
}

/// A record's key, its value, or the value of a header.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Bytes<'a> {
    /// Valid UTF-8, as a string.
    Text(&'a str),
    /// Any other bytes.
    Binary {
        /// The bytes, in padded base64.
        base64: String,
    },
}

impl<'a> Bytes<'a> {
    /// Chooses the form for `bytes`.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        str::from_utf8(bytes).map_or_else(|_| Self::binary(bytes), Self::Text)
    }

    /// Encodes `bytes` even if they are valid UTF-8, as the start of a binary value can be.
    #[must_use]
    pub fn binary(bytes: &[u8]) -> Self {
        Self::Binary { base64: STANDARD.encode(bytes) }
    }
}

/// A member of a group.
#[derive(Debug, Serialize)]
pub struct Member {
    /// The id that the coordinator has assigned.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// The client's address, as the coordinator reports it.
    pub host: String,
    /// The assigned partitions.
    #[serde(serialize_with = "serialize_partitions")]
    pub assignment: Vec<TopicPartition>,
}

impl Member {
    /// Describes `member` with at most its first `partitions_max` partitions.
    #[must_use]
    pub fn new(member: &client::GroupMember, partitions_max: usize) -> Self {
        Self {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            assignment: member.assignment.iter().take(partitions_max).cloned().collect(),
        }
    }
}

/// A transactional id in a list.
#[derive(Debug, Serialize)]
pub struct TransactionListing {
    /// `transactional.id`.
    pub transactional_id: String,
    /// Kafka's name of the state.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The broker that coordinates it.
    pub coordinator: i32,
}

impl From<&client::TransactionListing> for TransactionListing {
    fn from(listing: &client::TransactionListing) -> Self {
        Self {
            transactional_id: listing.transactional_id.clone(),
            state: listing.state.clone(),
            producer_id: listing.producer_id.0,
            coordinator: listing.coordinator.0,
        }
    }
}

/// A transactional id, with its latest transaction.
#[derive(Debug, Serialize)]
pub struct Transaction {
    /// The fields that a list has too.
    #[serde(flatten)]
    pub listing: TransactionListing,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// `transaction.timeout.ms`.
    pub timeout_ms: u64,
    /// The start of the latest transaction.
    pub started: Option<i64>,
    /// The partitions that have no marker yet.
    #[serde(serialize_with = "serialize_partitions")]
    pub partitions: Vec<TopicPartition>,
}

impl From<&client::TransactionDescription> for Transaction {
    fn from(described: &client::TransactionDescription) -> Self {
        Self {
            listing: TransactionListing {
                transactional_id: described.transactional_id.clone(),
                state: described.state.clone(),
                producer_id: described.producer_id.0,
                coordinator: described.coordinator.0,
            },
            producer_epoch: described.producer_epoch.0,
            timeout_ms: millis(described.timeout),
            started: described.started.map(|at| at.0),
            partitions: described.partitions.clone(),
        }
    }
}

/// A transaction that is open in a partition. Source: KIP-664.
#[derive(Debug, Serialize)]
pub struct OpenTransaction {
    /// The name of the topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The offset of its first record.
    pub start_offset: i64,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The epoch of the coordinator that wrote the producer's last marker.
    pub coordinator_epoch: Option<i32>,
    /// The timestamp of the producer's last record.
    pub last_timestamp: i64,
}

impl From<&client::HangingTransaction> for OpenTransaction {
    fn from(transaction: &client::HangingTransaction) -> Self {
        let client::HangingTransaction { partition, producer, start_offset } = transaction;
        Self {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            start_offset: start_offset.0,
            producer_id: producer.producer_id.0,
            producer_epoch: producer.producer_epoch.0,
            coordinator_epoch: producer.coordinator_epoch,
            last_timestamp: producer.last_timestamp.0,
        }
    }
}

/// One ACL, with Kafka's names for its codes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acl {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    /// `ALLOW` or `DENY`.
    pub permission: String,
    /// The operation, such as `READ`.
    pub operation: String,
    /// The type of the resource, such as `TOPIC`.
    pub resource_type: String,
    /// `LITERAL` or `PREFIXED`.
    pub pattern_type: String,
    /// The name of the resource, or its prefix.
    pub resource_name: String,
}

impl From<&client::Acl> for Acl {
    fn from(acl: &client::Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource_type: acl.resource_type.to_string(),
            pattern_type: acl.pattern_type.to_string(),
            resource_name: acl.resource_name.clone(),
        }
    }
}

/// A user's SCRAM credential for one mechanism.
#[derive(Debug, Serialize)]
pub struct Credential {
    /// The user name.
    pub user: String,
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: &'static str,
    /// The number of iterations of the hash.
    pub iterations: u32,
}

impl From<&client::ScramCredential> for Credential {
    fn from(credential: &client::ScramCredential) -> Self {
        let client::ScramCredential { user, mechanism, iterations } = credential;
        Self { user: user.clone(), mechanism: mechanism.name(), iterations: *iterations }
    }
}

/// The quotas of one entity.
#[derive(Debug, Serialize)]
pub struct Quotas {
    /// The name for each of `user`, `client-id` and `ip` that the entity has; `None` is the default entity.
    pub entity: client::QuotaEntity,
    /// The limits by key; `None` for one that was deleted.
    pub quotas: BTreeMap<String, Option<f64>>,
}

impl Quotas {
    /// Describes the current limits of `entity`.
    #[must_use]
    pub fn new(entity: client::QuotaEntity, limits: BTreeMap<String, f64>) -> Self {
        Self { entity, quotas: limits.into_iter().map(|(key, limit)| (key, Some(limit))).collect_map() }
    }
}

/// The controller quorum.
#[derive(Debug, Serialize)]
pub struct Quorum {
    /// The leader.
    pub leader: Option<i32>,
    /// The leader's epoch.
    pub epoch: i32,
    /// The high watermark of the metadata log.
    pub high_watermark: i64,
    /// The voters.
    pub voters: Vec<QuorumReplica>,
    /// The other replicas of the metadata log.
    pub observers: Vec<QuorumReplica>,
}

/// A replica of the metadata log.
#[derive(Debug, Serialize)]
pub struct QuorumReplica {
    /// The node id.
    pub id: i32,
    /// The id of its metadata directory, in a dynamic quorum.
    pub directory_id: Option<String>,
    /// Whether it fetches from the leader and keeps up.
    pub state: ReplicaState,
    /// Its log end offset, if the leader knows it.
    pub log_end_offset: Option<i64>,
    /// The number of offsets by which it is behind the leader.
    pub lag: Option<i64>,
    /// The time since its last fetch.
    pub since_fetch_ms: Option<u64>,
    /// The time since it last had the whole log.
    pub since_caught_up_ms: Option<u64>,
}

impl From<&client::QuorumDescription> for Quorum {
    fn from(quorum: &client::QuorumDescription) -> Self {
        let leader = quorum.voters.iter().find(|voter| Some(voter.id) == quorum.leader);
        let leader_end = leader.and_then(|leader| leader.log_end_offset);

        let replica = |replica: &client::QuorumReplica| QuorumReplica {
            id: replica.id.0,
            directory_id: replica.directory_id.map(|id| id.to_string()),
            state: ReplicaState::of(quorum, replica),
            log_end_offset: replica.log_end_offset.map(|offset| offset.0),
            lag: leader_end.zip(replica.log_end_offset).map(|(end, own)| end.0.saturating_sub(own.0).max(0)),
            since_fetch_ms: replica.since_fetch.map(millis),
            since_caught_up_ms: replica.since_caught_up.map(millis),
        };

        Self {
            leader: quorum.leader.map(|leader| leader.0),
            epoch: quorum.leader_epoch.0,
            high_watermark: quorum.high_watermark.0,
            voters: quorum.voters.iter().map(replica).collect(),
            observers: quorum.observers.iter().map(replica).collect(),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
