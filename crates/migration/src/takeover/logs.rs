//! The comparison of a node's replica directories with the partitions that ZooKeeper assigns to it.

use ottla_config::problem::Problem;
use ottla_protocol::types::{BrokerId, TopicId, TopicPartition};

use crate::directories::{Directories, Replica};
use crate::import::Import;
use crate::tree::Tree;
use crate::znodes::paths;

/// The inputs of the comparison.
#[derive(Clone, Copy)]
pub(super) struct Logs<'a> {
    pub node_id: BrokerId,
    pub dirs: &'a Directories,
    pub tree: &'a Tree,
    pub import: &'a Import,
}

/// A partition whose ISR has the node, but whose log is not in its directories.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MissingLog {
    pub partition: TopicPartition,
    /// `true` if the partition has other replicas.
    pub is_replicated: bool,
    /// `true` if the partition has a directory, but with another topic id.
    pub has_other_id: bool,
}

impl Logs<'_> {
    /// Returns the id to write into one of Kafka's replica directories, or `None` if it stays as it is.
    pub(super) fn new_topic_id(&self, replica: &Replica) -> Option<TopicId> {
        // Only the claimant's `delete.topic.enable` decides whether a topic is imported. If it is not, its
        // directories become stray with or without an id.
        let partition = &replica.name.topic_partition;
        let topic = self.import.topics.get(&*partition.topic)?;
        let is_assigned =
            topic.replicas.get(usize::try_from(partition.partition).ok()?)?.contains(&self.node_id);

        let is_due = replica.topic_id.is_none_or(|id| id != topic.id && self.is_id_obsolete(partition));
        (is_assigned && is_due).then_some(topic.id)
    }

    /// Returns the missing logs, sorted by partition.
    pub(super) fn missing(&self) -> Vec<MissingLog> {
        let replicas = self.dirs.current_replicas();
        let mut missing = Vec::new();

        // A directory is the partition's log if it has no id yet, the right id, or an id that the conversion
        // will replace.
        let is_of_kafka = self.dirs.first_of_version(0).is_some();
        for topic in self.import.image.topics.iter() {
            for (index, state) in topic.partitions.iter() {
                let partition = TopicPartition::new(&*topic.name, *index);
                let stored = replicas.get(&partition);
                let is_own = |id| id == topic.id || is_of_kafka && self.is_id_obsolete(&partition);
                if !stored.is_some_and(|id| id.is_none_or(is_own)) && self.is_in_sync(&partition) {
                    let is_replicated = state.replicas.len() > 1;
                    let has_other_id = stored.is_some();
                    missing.push(MissingLog { partition, is_replicated, has_other_id });
                }
            }
        }

        missing.sort();
        missing
    }

    /// Checks the partitions that have no other replica. If one starts empty, its offsets are reused.
    ///
    /// Errors: the log of such a partition is missing, but its records probably still exist.
    pub(super) fn check_unreplicated(&self) -> Result<(), Problem> {
        let empty_dir = self.dirs.all.iter().find(|dir| dir.properties.is_none());
        for MissingLog { partition, has_other_id, .. } in
            self.missing().iter().filter(|log| !log.is_replicated)
        {
            if *has_other_id {
                let reason = "the only replica has another topic id than ZooKeeper. If a tool from before \
                              Kafka 2.8 has changed the topic (KAFKA-14190), delete its partition.metadata \
                              to keep the records. Otherwise move the partition's directory away";
                return Err(Problem::blocker(partition, reason));
            }
            if let Some(dir) = empty_dir {
                let reason = format!(
                    "the directory is empty, and the only replica of {partition} is missing: mount the disk. \
                     If it is lost, remove the directory from log.dirs for this start"
                );
                return Err(Problem::blocker(dir.path.display(), reason));
            }
        }
        Ok(())
    }

    /// Returns `true` if Kafka used the node's directory of `partition` whatever its id. A tool from before
    /// Kafka 2.8 drops the id when it rewrites a topic's znode (KAFKA-14190), and so does a downgrade.
    fn is_id_obsolete(&self, partition: &TopicPartition) -> bool {
        self.import.topics.get(&*partition.topic).is_some_and(|topic| !topic.is_id_stored)
            && self.is_in_sync(partition)
    }

    /// Returns `true` if the node is in the imported ISR, and must therefore have a log. A partition without
    /// a state has never had a leader, and so has no log on any broker.
    fn is_in_sync(&self, TopicPartition { topic, partition }: &TopicPartition) -> bool {
        let imported =
            self.import.topics.get(&**topic).and_then(|found| self.import.image.topics.by_id(found.id));
        let state = imported.and_then(|imported| imported.partition(*partition));
        state.is_some_and(|state| state.isr.contains(&self.node_id))
            && self.tree.get(&paths::partition_state(topic, *partition)).is_some()
    }
}
