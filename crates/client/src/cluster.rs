//! Immutable snapshots of cluster metadata. Each Metadata response produces a new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::types::{BrokerId, LeaderEpoch, TopicId};

use crate::address::Address;
use crate::error::ApiError;

/// A metadata snapshot: all live brokers, and the topics requested so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster id, if the broker reported one.
    pub cluster_id: Option<String>,
    /// A broker that accepts controller requests. With KRaft, this can be any broker.
    pub controller: Option<BrokerId>,
    /// Live brokers, by id.
    pub brokers: BTreeMap<BrokerId, Broker>,
    /// The topics known so far, by name.
    pub topics: BTreeMap<String, Arc<Topic>>,
}

/// Metadata of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// `node.id`.
    pub id: BrokerId,
    /// The address advertised to this client.
    pub address: Address,
    /// `broker.rack`, if set.
    pub rack: Option<String>,
}

/// Metadata of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Topic name.
    pub name: Arc<str>,
    /// Topic id, which changes when the topic is recreated. Zero from brokers older than Kafka 2.8.
    pub id: TopicId,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// The partitions by ascending index, from 0.
    pub partitions: Vec<Partition>,
}

/// Metadata of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Index in its topic, from 0.
    pub index: i32,
    /// The leader, if there is one.
    pub leader: Option<BrokerId>,
    /// The leader epoch. Old brokers do not report it.
    pub leader_epoch: LeaderEpoch,
    /// Brokers that hold a replica, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Replicas whose broker or disk is down.
    pub offline_replicas: Vec<BrokerId>,
}

impl Topic {
    /// Returns the partition with the given index.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index).ok()?).filter(|partition| partition.index == index)
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }
}

impl Cluster {
    /// Returns the leader of a partition, or `None` if the partition is unknown or leaderless.
    #[must_use]
    pub fn leader(&self, topic: &str, partition: i32) -> Option<&Broker> {
        let leader = self.topics.get(topic)?.partition(partition)?.leader?;
        self.brokers.get(&leader)
    }

    /// Returns the name of the topic with this id.
    #[must_use]
    pub fn topic_name(&self, id: TopicId) -> Option<&Arc<str>> {
        self.topics.values().find(|topic| topic.id == id).map(|topic| &topic.name)
    }

    /// Returns this snapshot merged with `response`, and the response's topic-level errors.
    ///
    /// Topics absent from the response are kept, and topics with an error are removed. A partition keeps its
    /// cached state if the response has an older leader epoch for the same topic id, which a lagging broker
    /// can return (KIP-320).
    pub(crate) fn updated(&self, response: &MetadataResponse) -> (Self, BTreeMap<String, ApiError>) {
        let mut topics = self.topics.clone();
        let mut errors = BTreeMap::new();
        for topic in &response.topics {
            let name = topic.name.clone().unwrap_or_default();
            if let Err(error) = ApiError::check(topic.error_code, None) {
                topics.remove(&name);
                errors.insert(name, error);
                continue;
            }
            let fresh = Arc::new(topic_of(topic, self.topics.get(&name)));
            topics.insert(name, fresh);
        }

        let brokers = response.brokers.iter().filter_map(|broker| {
            let id = BrokerId(broker.node_id);
            let address = Address::new(broker.host.clone(), u16::try_from(broker.port).ok()?);
            Some((id, Broker { id, address, rack: broker.rack.clone() }))
        });

        let cluster = Self {
            cluster_id: response.cluster_id.clone(),
            controller: some_broker(response.controller_id),
            brokers: brokers.collect_map(),
            topics,
        };
        (cluster, errors)
    }
}

fn topic_of(topic: &MetadataResponseTopic, cached: Option<&Arc<Topic>>) -> Topic {
    let id = TopicId(topic.topic_id);

    // Leader epochs are comparable only within one topic id, because a recreated topic starts again at 0.
    let cached = cached.filter(|cached| cached.id == id && id != TopicId::ZERO);
    let mut partitions: Vec<Partition> = topic
        .partitions
        .iter()
        .map(|partition| {
            partition_of(partition, cached.and_then(|cached| cached.partition(partition.partition_index)))
        })
        .collect();
    partitions.sort_by_key(|partition| partition.index);

    Topic {
        name: topic.name.as_deref().unwrap_or_default().into(),
        id,
        is_internal: topic.is_internal,
        partitions,
    }
}

fn partition_of(partition: &MetadataResponsePartition, cached: Option<&Partition>) -> Partition {
    let leader_epoch = LeaderEpoch(partition.leader_epoch);
    if let Some(cached) = cached.filter(|cached| cached.leader_epoch > leader_epoch) {
        return cached.clone();
    }

    // An error does not imply a missing leader: LEADER_NOT_AVAILABLE does, but REPLICA_NOT_AVAILABLE is
    // harmless.
    let has_leader = ErrorCode(partition.error_code) != ErrorCode::LEADER_NOT_AVAILABLE;
    Partition {
        index: partition.partition_index,
        leader: if has_leader { some_broker(partition.leader_id) } else { None },
        leader_epoch,
        replicas: partition.replica_nodes.iter().copied().map(BrokerId).collect(),
        isr: partition.isr_nodes.iter().copied().map(BrokerId).collect(),
        offline_replicas: partition.offline_replicas.iter().copied().map(BrokerId).collect(),
    }
}

fn some_broker(id: i32) -> Option<BrokerId> {
    Some(BrokerId(id)).filter(|&id| id != BrokerId::NONE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::messages::metadata_response::MetadataResponseBroker;
    use ottla_protocol::types::Uuid;

    fn response(topic_id: u128, leader_id: i32, leader_epoch: i32, error: ErrorCode) -> MetadataResponse {
        MetadataResponse {
            brokers: (1..=2)
                .map(|node_id| MetadataResponseBroker {
                    node_id,
                    host: "host".to_owned(),
                    port: 9091 + node_id,
                    ..Default::default()
                })
                .collect(),
            topics: vec![MetadataResponseTopic {
                error_code: error.into(),
                name: Some("t".to_owned()),
                topic_id: Uuid::from_u128(topic_id),
                partitions: vec![MetadataResponsePartition { leader_id, leader_epoch, ..Default::default() }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn leader_after(responses: &[MetadataResponse]) -> Option<i32> {
        let cluster =
            responses.iter().fold(Cluster::default(), |cluster, response| cluster.updated(response).0);
        cluster.leader("t", 0).map(|broker| broker.id.0)
    }

    #[test]
    fn higher_leader_epoch_wins_for_same_topic_id() {
        let none = ErrorCode::NONE;
        assert_eq!(leader_after(&[response(7, 1, 5, none), response(7, 2, 4, none)]), Some(1));
        assert_eq!(leader_after(&[response(7, 1, 5, none), response(7, 2, 6, none)]), Some(2));
        assert_eq!(leader_after(&[response(7, 1, 5, none), response(8, 2, 0, none)]), Some(2));
        assert_eq!(leader_after(&[response(0, 1, 5, none), response(0, 2, 4, none)]), Some(2));
    }

    #[test]
    fn topic_with_error_is_removed_and_reported() {
        let cached = Cluster::default().updated(&response(7, 1, 5, ErrorCode::NONE)).0;
        let (cluster, errors) = cached.updated(&response(0, -1, -1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        assert!(cluster.topics.is_empty());
        let error = ApiError { code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message: None };
        assert_eq!(errors, BTreeMap::from([("t".to_owned(), error)]));
    }

    #[test]
    fn leader_id_minus_one_means_no_leader() {
        assert_eq!(leader_after(&[response(7, -1, 5, ErrorCode::NONE)]), None);
    }
}
