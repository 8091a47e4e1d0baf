//! The topics of a scenario, as a metadata image. A topic's id is its name read as a big-endian number: `t`
//! is 116.

use std::sync::Arc;

use ottla_metadata::delta::{MetadataChanges, MetadataDelta};
use ottla_metadata::image::{ConfigMap, MetadataImage, Provenance, ZOOKEEPER_ROLLBACK_ENABLE};
use ottla_metadata::trash::{TrashEntry, restore_records};
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, Uuid};

/// The existing topics and group configs.
#[derive(Default)]
pub struct Topics {
    image: Arc<MetadataImage>,
}

fn id(name: &str) -> Uuid {
    Uuid::from_u128(name.bytes().fold(0, |id, byte| (id << 8) | u128::from(byte)))
}

impl Topics {
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image)
    }

    /// Creates topics, or gives them more partitions.
    pub fn set(&mut self, topics: &[(&str, &str)]) -> MetadataChanges {
        let mut records = Vec::new();
        for (name, count) in topics {
            let known = self.image.topics.by_name(name).map_or(0, |topic| topic.partitions.len());
            if known == 0 {
                records
                    .push(MetadataRecord::from(TopicRecord { name: (*name).to_owned(), topic_id: id(name) }));
            }
            for partition_id in known..count.parse().unwrap() {
                records.push(MetadataRecord::from(PartitionRecord {
                    partition_id: i32::try_from(partition_id).unwrap(),
                    topic_id: id(name),
                    replicas: vec![1],
                    isr: vec![1],
                    leader: 1,
                    ..PartitionRecord::default()
                }));
            }
        }
        self.replay(records)
    }

    /// Deletes a topic into the trash.
    pub fn move_to_trash(&mut self, name: &str) -> MetadataChanges {
        let entry = TrashEntry {
            topic: Arc::clone(self.image.topics.by_name(name).unwrap()),
            configs: ConfigMap::new(),
            principal: "User:alice".to_owned(),
            deleted_at: Timestamp(i64::MAX),
            expires_at: Timestamp(i64::MAX),
            offset: Offset::ZERO,
        };
        let mut records = vec![RemoveTopicRecord { topic_id: entry.topic.id.0 }.into()];
        records.extend(entry.records());
        self.replay(records)
    }

    /// Takes a topic out of the trash, without its partitions.
    pub fn restore(&mut self, id: TopicId) -> MetadataChanges {
        let name = self.image.trash.get(id).unwrap().topic.name.to_string();
        let mut records = self.image.trash.removal_records(id);
        records.extend(restore_records(id, LeaderEpoch(1), 0));
        records.push(TopicRecord { name, topic_id: id.0 }.into());
        self.replay(records)
    }

    /// Creates a topic without partitions whose id is not derived from its name.
    pub fn recreate(&mut self, name: &str, id: TopicId) -> MetadataChanges {
        self.replay(vec![TopicRecord { name: name.to_owned(), topic_id: id.0 }.into()])
    }

    /// Creates a topic with the given id, unless the topic exists.
    pub fn set_with_id(&mut self, name: &str, partitions: i32, topic_id: Uuid) {
        if self.image.topics.by_name(name).is_some() {
            return;
        }
        let mut records = vec![MetadataRecord::from(TopicRecord { name: name.to_owned(), topic_id })];
        records.extend((0..partitions).map(|partition_id| {
            let replicas = vec![1];
            let isr = vec![1];
            PartitionRecord { partition_id, topic_id, replicas, isr, leader: 1, ..PartitionRecord::default() }
                .into()
        }));
        self.replay(records);
    }

    /// Sets a config of a group by its full name.
    pub fn configure_group(&mut self, group: &str, name: &str, value: &str) {
        let record = ConfigRecord {
            resource_type: 32,
            resource_name: group.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        self.replay(vec![record.into()]);
    }

    pub fn delete(&mut self, name: &str) -> MetadataChanges {
        if self.image.topics.by_name(name).is_none() {
            return MetadataChanges::default();
        }
        self.replay(vec![RemoveTopicRecord { topic_id: id(name) }.into()])
    }

    /// Sets configs of a group: `session=50s`.
    pub fn configure(&mut self, group: &str, configs: &[(&str, &str)]) -> MetadataChanges {
        let records = configs.iter().map(|(key, value)| {
            let name = match *key {
                "session" => "consumer.session.timeout.ms",
                "dead-letters" => "errors.deadletterqueue.topic.name",
                "standby" => "streams.num.standby.replicas",
                "interval" => "consumer.assignment.interval.ms",
                _ => panic!("config: {key}"),
            };
            MetadataRecord::from(ConfigRecord {
                resource_type: 32,
                resource_name: group.to_owned(),
                name: name.to_owned(),
                value: Some((*value).to_owned()),
            })
        });
        self.replay(records.collect())
    }

    /// Sets `version=LEVEL` of `metadata.version`, and `rollback=true` or deletes it with `rollback=none`.
    pub fn configure_cluster(&mut self, settings: &[(&str, &str)]) -> MetadataChanges {
        let records = settings.iter().map(|(key, value)| match *key {
            "version" => {
                FeatureLevelRecord { name: "metadata.version".into(), feature_level: value.parse().unwrap() }
                    .into()
            }
            "rollback" => MetadataRecord::from(ConfigRecord {
                resource_type: 4,
                resource_name: String::new(),
                name: ZOOKEEPER_ROLLBACK_ENABLE.into(),
                value: (*value != "none").then(|| (*value).to_owned()),
            }),
            _ => panic!("cluster setting: {key}"),
        });
        self.replay(records.collect())
    }

    /// Applies `records` as one change of the image.
    pub fn replay(&mut self, records: Vec<MetadataRecord>) -> MetadataChanges {
        let offset = self.image.provenance.last_contained_offset.next();
        let mut delta = MetadataDelta::new(&self.image);
        let at = Provenance { last_contained_offset: offset, ..Provenance::default() };
        for record in records {
            delta.replay(at, &record).unwrap();
        }
        let changes = delta.changes().clone();
        self.image = Arc::new(delta.apply());
        changes
    }

    /// Parses `t:0,1+u:2`, or `none`.
    pub fn partitions(&self, text: &str) -> Vec<TopicPartitions> {
        let topics = text.split('+').filter(|topic| *topic != "none").map(|topic| {
            let (name, partitions) = topic.split_once(':').unwrap();
            let partitions = partitions.split(',').map(|index| index.parse().unwrap()).collect();
            TopicPartitions { topic_id: id(name), partitions }
        });
        topics.collect()
    }

    /// Renders partitions as `t:0,1+u:2`, or `nothing`.
    pub fn show<'a>(&self, topics: impl Iterator<Item = (Uuid, &'a [i32])>) -> String {
        let shown = topics.map(|(id, partitions)| {
            let bytes = id.as_u128().to_be_bytes();
            let name = String::from_utf8_lossy(&bytes).trim_start_matches('\0').to_owned();
            let partitions: Vec<String> = partitions.iter().map(i32::to_string).collect();
            format!("{name}:{}", partitions.join(","))
        });
        let shown = shown.collect::<Vec<_>>().join("+");
        if shown.is_empty() { "nothing".to_owned() } else { shown }
    }
}
