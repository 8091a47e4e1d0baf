//! Builders for metadata records and images of a cluster with one broker.

use std::sync::Arc;

use ottla_metadata::delta::{MetadataChanges, MetadataDelta};
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::*;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, TopicId, Uuid};

/// A topic to create.
#[derive(Clone, Copy, Debug)]
pub struct Topic {
    /// The topic name.
    pub name: &'static str,
    /// The topic id.
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
    /// Index of the log directory that holds its partitions.
    pub log_dir: u128,
}

/// The topic that most tests use.
pub const ORDERS: Topic = Topic {
    name: "orders",
    id: TopicId(Uuid::from_u128(0x0123_4567_89ab_4def_8123_4567_89ab_cdef)),
    partitions: 2,
    log_dir: 0,
};

/// `orders`, recreated with another topic id.
pub const ORDERS_AGAIN: Topic =
    Topic { id: TopicId(Uuid::from_u128(0x1123_4567_89ab_4def_8123_4567_89ab_cdef)), ..ORDERS };

/// A second topic.
pub const PAYMENTS: Topic = Topic {
    name: "payments",
    id: TopicId(Uuid::from_u128(0x2123_4567_89ab_4def_8123_4567_89ab_cdef)),
    partitions: 1,
    log_dir: 0,
};

/// The group coordinator's topic.
pub const OFFSETS: Topic = Topic {
    name: "__consumer_offsets",
    id: TopicId(Uuid::from_u128(0x3123_4567_89ab_4def_8123_4567_89ab_cdef)),
    partitions: 1,
    log_dir: 0,
};

/// The transaction coordinator's topic.
pub const TRANSACTIONS: Topic = Topic {
    name: "__transaction_state",
    id: TopicId(Uuid::from_u128(0x4123_4567_89ab_4def_8123_4567_89ab_cdef)),
    partitions: 1,
    log_dir: 0,
};

/// The share coordinator's topic.
pub const SHARE_STATES: Topic = Topic {
    name: "__share_group_state",
    id: TopicId(Uuid::from_u128(0x5123_4567_89ab_4def_8123_4567_89ab_cdef)),
    partitions: 2,
    log_dir: 0,
};

/// Returns the record that sets a feature's level.
pub fn feature(name: &str, feature_level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(feature_level_record::FeatureLevelRecord {
        name: name.to_owned(),
        feature_level,
    })
}

/// Returns the records of broker 1 and of `topics`. `configs` apply to the first topic.
pub fn records(topics: &[Topic], configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let mut records = vec![
        feature("metadata.version", 30),
        MetadataRecord::RegisterBroker(register_broker_record::RegisterBrokerRecord {
            broker_id: 1,
            end_points: vec![register_broker_record::BrokerEndpoint {
                name: "PLAINTEXT".to_owned(),
                host: "localhost".to_owned(),
                port: 9092,
                security_protocol: 0,
            }],
            fenced: false,
            log_dirs: vec![Uuid::from_u128(1000), Uuid::from_u128(1001)],
            ..Default::default()
        }),
    ];
    records.extend(topics.iter().flat_map(|topic| create(*topic)));
    records.extend(configs.iter().map(|(name, value)| topic_config(topics[0].name, name, Some(value))));
    records
}

/// Returns the records of a new topic that broker 1 leads.
pub fn create(topic: Topic) -> Vec<MetadataRecord> {
    let created = topic_record::TopicRecord { name: topic.name.to_owned(), topic_id: topic.id.0 };
    let partitions = (0..topic.partitions).map(|partition_id| {
        MetadataRecord::Partition(partition_record::PartitionRecord {
            partition_id,
            topic_id: topic.id.0,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![Uuid::from_u128(1000 + topic.log_dir)],
            ..Default::default()
        })
    });
    let compact = (topic.name == OFFSETS.name || topic.name == TRANSACTIONS.name)
        .then(|| topic_config(topic.name, "cleanup.policy", Some("compact")));
    std::iter::once(MetadataRecord::Topic(created)).chain(partitions).chain(compact).collect()
}

/// Returns the record that sets a group's config.
pub fn group_config(group: &str, name: &str, value: &str) -> MetadataRecord {
    config(32, group, name, Some(value))
}

/// Returns the record that sets, or with `None` deletes, a config of a client metrics subscription.
pub fn client_metrics_config(subscription: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    config(16, subscription, name, value)
}

/// Returns the record that deletes a topic.
pub fn delete(topic: Topic) -> MetadataRecord {
    MetadataRecord::RemoveTopic(remove_topic_record::RemoveTopicRecord { topic_id: topic.id.0 })
}

/// Returns the record that sets, or with `None` deletes, a topic's config.
pub fn topic_config(topic: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    config(2, topic, name, value)
}

/// Returns the record that sets, or with `None` deletes, a cluster-wide broker config.
pub fn broker_config(name: &str, value: Option<&str>) -> MetadataRecord {
    config(4, "", name, value)
}

fn config(resource_type: i8, resource_name: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(config_record::ConfigRecord {
        resource_type,
        resource_name: resource_name.to_owned(),
        name: name.to_owned(),
        value: value.map(str::to_owned),
    })
}

/// Returns the record that sets a quota, or deletes it if `value` is 0. `entity` holds entity types and
/// names, where `None` is the default.
pub fn quota(entity: &[(&str, Option<&str>)], key: &str, value: f64) -> MetadataRecord {
    let entity = entity.iter().map(|(entity_type, name)| client_quota_record::EntityData {
        entity_type: (*entity_type).to_owned(),
        entity_name: name.map(str::to_owned),
    });
    let entity = entity.collect();
    let key = key.to_owned();
    client_quota_record::ClientQuotaRecord { entity, key, value, remove: value == 0.0 }.into()
}

/// Returns the record that gives a partition another leader; -1 for none.
pub fn leader(topic: Topic, partition_id: i32, leader: i32) -> MetadataRecord {
    MetadataRecord::PartitionChange(partition_change_record::PartitionChangeRecord {
        partition_id,
        topic_id: topic.id.0,
        leader,
        ..Default::default()
    })
}

/// Applies `records` to `image`. Returns the new image and the changes.
pub fn replay(
    image: &MetadataImage,
    records: &[MetadataRecord],
) -> (Arc<MetadataImage>, Arc<MetadataChanges>) {
    let mut delta = MetadataDelta::new(image);
    let mut offset = image.provenance.last_contained_offset;
    for record in records {
        offset = offset.next();
        let at = Provenance {
            last_contained_offset: offset,
            last_contained_epoch: LeaderEpoch(1),
            last_contained_log_timestamp: Timestamp(0),
        };
        delta.replay(at, record).unwrap();
    }
    let mut applied = delta.apply();
    applied.provenance.last_contained_offset = offset;
    (Arc::new(applied), Arc::new(delta.changes().clone()))
}
