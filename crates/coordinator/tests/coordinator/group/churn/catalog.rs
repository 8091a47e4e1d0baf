//! The topics of a run, which grow, and are deleted and created again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};
use std::sync::Arc;

use ottla_coordinator::group::Input;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::types::{TopicId, Uuid};

use super::super::topics::Topics;

/// The topics that members subscribe to. Elsewhere a topic is its index in this list.
pub const TOPICS: [&str; 3] = ["ta", "tb", "u"];
/// The changelog of the streams application. It changes together with the first topic, which is its source.
pub const CHANGELOG: &str = "changelog";

/// A partition, or the task that reads it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: usize,
    /// Number of times that the topic was deleted before. A topic that is created again has other partitions:
    /// the coordinator assigns them by the new topic id, without a revocation of the old ones.
    pub incarnation: usize,
    pub index: i32,
}

pub type Partitions = BTreeSet<Partition>;

impl Partition {
    pub fn from_id(topic_id: Uuid, index: i32) -> Self {
        let number = usize::try_from(topic_id.as_u128()).unwrap();
        Self { topic: number % 10, incarnation: number / 10 - 1, index }
    }

    pub fn topic_id(self) -> Uuid {
        topic_id(self.topic, self.incarnation)
    }

    /// Returns the topic and the index, by which the classic protocol identifies a partition.
    pub fn name(self) -> (usize, i32) {
        (self.topic, self.index)
    }
}

impl Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{}", TOPICS[self.topic], "'".repeat(self.incarnation), self.index)
    }
}

fn topic_id(topic: usize, incarnation: usize) -> Uuid {
    Uuid::from_u128(u128::try_from(10 * (incarnation + 1) + topic).unwrap())
}

pub fn topic_index(name: &str) -> usize {
    TOPICS.iter().position(|topic| *topic == name).expect("a topic of the catalog")
}

/// Groups the indexes of `partitions` by `key`, as requests list them.
pub fn indexes_by<K: Ord>(partitions: &Partitions, key: impl Fn(Partition) -> K) -> BTreeMap<K, Vec<i32>> {
    let mut indexes: BTreeMap<K, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        indexes.entry(key(*partition)).or_default().push(partition.index);
    }
    indexes
}

/// The topics as a client sees them.
#[derive(Clone, Copy, Default)]
pub struct Metadata {
    /// Number of partitions of each topic; 0 if it does not exist.
    pub counts: [i32; TOPICS.len()],
    incarnations: [usize; TOPICS.len()],
}

impl Metadata {
    pub fn partition(&self, topic: usize, index: i32) -> Partition {
        Partition { topic, incarnation: self.incarnations[topic], index }
    }

    pub fn partitions(&self, topic: usize) -> impl Iterator<Item = Partition> {
        (0..self.counts[topic]).map(move |index| self.partition(topic, index))
    }
}

#[derive(Default)]
pub struct Catalog {
    pub metadata: Metadata,
    topics: Topics,
}

impl Catalog {
    pub fn image(&self) -> Arc<MetadataImage> {
        self.topics.image()
    }

    /// Adds `count` partitions to a topic, which is created if needed. Returns the coordinator's input.
    pub fn grow(&mut self, topic: usize, count: i32) -> Input {
        let known = self.metadata.counts[topic];
        self.metadata.counts[topic] += count;

        let mut records: Vec<MetadataRecord> = Vec::new();
        for (name, TopicId(topic_id)) in self.with_changelog(topic) {
            if known == 0 {
                records.push(TopicRecord { name, topic_id }.into());
            }
            for partition_id in known..known + count {
                let replicas = vec![1];
                let isr = vec![1];
                let record = PartitionRecord {
                    partition_id,
                    topic_id,
                    replicas,
                    isr,
                    leader: 1,
                    ..Default::default()
                };
                records.push(record.into());
            }
        }
        self.apply(records)
    }

    /// Deletes a topic that exists. Returns the coordinator's inputs.
    pub fn delete(&mut self, topic: usize) -> [Input; 2] {
        let topics = self.with_changelog(topic);
        self.metadata.counts[topic] = 0;
        self.metadata.incarnations[topic] += 1;

        let records = topics.iter().map(|(_, id)| RemoveTopicRecord { topic_id: id.0 }.into()).collect();
        [self.apply(records), Input::TopicsDeleted { topics }]
    }

    fn with_changelog(&self, topic: usize) -> Vec<(String, TopicId)> {
        let incarnation = self.metadata.incarnations[topic];
        let mut topics = vec![(TOPICS[topic].to_owned(), TopicId(topic_id(topic, incarnation)))];
        if topic == 0 {
            topics.push((CHANGELOG.to_owned(), TopicId(topic_id(TOPICS.len(), incarnation))));
        }
        topics
    }

    fn apply(&mut self, records: Vec<MetadataRecord>) -> Input {
        let changes = self.topics.replay(records);
        Input::Metadata { image: self.topics.image(), changes: Some(Arc::new(changes)) }
    }
}
