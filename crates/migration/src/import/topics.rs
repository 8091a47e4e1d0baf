//! The import of topics, assignments and partition states.
//!
//! An ISR is never widened: a replica outside it may lack acknowledged records, and must not become leader.

use std::collections::BTreeMap;

use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::LeaderRecoveryState;
use ottla_metadata::topic_name;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::types::{BrokerId, DirectoryId, TopicId};

use super::cluster::FINISH_REASSIGNMENT;
use super::{ImportedTopic, Importer, abbreviated, hashed_id};
use crate::tree::Znode;
use crate::znodes::{self, Content, PartitionStateZnode, TopicZnode, paths};

/// Maximum number of replicas of a partition. It bounds the comparisons of replica lists.
const REPLICA_COUNT_MAX: usize = 1024;
/// Maximum leader epoch and partition epoch. It leaves room for later changes.
const EPOCH_MAX: i32 = i32::MAX - (1 << 20);

/// Returns the id of a topic that has none in ZooKeeper. `created_zxid` is that of the topic's znode, so a
/// topic that is recreated under the same name gets another id.
#[must_use]
pub fn derived_topic_id(cluster_id: &str, name: &str, created_zxid: i64) -> TopicId {
    TopicId(hashed_id(&[cluster_id.as_bytes(), name.as_bytes(), &created_zxid.to_be_bytes()]))
}

impl Importer<'_> {
    pub(super) fn import_topics(&mut self) {
        let tree = self.tree;

        // With `delete.topic.enable=false`, Kafka's controller removes the marker and keeps the topic.
        let can_delete = self.node.config.get("delete.topic.enable").is_none_or(is_true);

        let mut deleted = Vec::new();
        let mut kept = Vec::new();
        let mut without_isr = Vec::new();
        for (name, znode) in tree.children(paths::TOPICS) {
            let is_marked = tree.get(&paths::delete_topic(name)).is_some();
            let is_deleted = is_marked && can_delete;
            if is_deleted {
                deleted.push(name);
            } else if is_marked {
                kept.push(name);
            }

            // A topic that is being deleted gets no records, so it may be invalid. Its id and its replicas
            // are still noted, because a node with another `delete.topic.enable` may have imported it.
            match self.assignment(name, znode, is_deleted) {
                Ok(topic) => {
                    if !is_deleted {
                        self.import_topic(name, &topic, &mut without_isr);
                    }
                    self.result.topics.insert(name.to_owned(), topic);
                }
                Err(_) if is_deleted => {}
                Err(reason) => self.block(paths::topic(name), reason),
            }
        }

        self.check_unique_ids();

        // One warning for each kind of topic, however many there are.
        let mut warn = |subject: &str, reason: &str, names: String| {
            if !names.is_empty() {
                self.warn(subject, format!("{reason}: {names}"));
            }
        };
        let reason = "topics whose deletion is pending are not imported, and `ottla doctor --remove-strays` \
                      frees their space";
        warn(paths::DELETE_TOPICS, reason, abbreviated(&deleted));
        let reason = "topics that are marked for deletion are imported, because delete.topic.enable is false";
        warn(paths::DELETE_TOPICS, reason, abbreviated(&kept));
        let reason = "partitions without an in-sync replica have no leader until an unclean election";
        warn(paths::TOPICS, reason, abbreviated(&without_isr));
    }

    /// Returns the validated assignment of a topic, or the reason why it cannot be imported.
    fn assignment(&self, name: &str, znode: &Znode, is_deleted: bool) -> Result<ImportedTopic, String> {
        topic_name::validate(name).map_err(|reason| format!("{reason}: delete the znode"))?;
        if name == topic_name::CLUSTER_METADATA {
            return Err("the name is that of the metadata log: delete the topic with Kafka".into());
        }

        let topic = TopicZnode::decode(&znode.data).map_err(|error| error.to_string())?;
        let mut changes = topic.adding_replicas.iter().chain(&topic.removing_replicas);
        if let Some((index, _)) = changes.find(|(_, replicas)| !replicas.is_empty()) {
            return Err(format!("a reassignment of partition {index} is in progress: {FINISH_REASSIGNMENT}"));
        }

        let cluster_id = &self.result.cluster_id;
        let id = topic.topic_id.unwrap_or_else(|| derived_topic_id(cluster_id, name, znode.created_zxid));
        if id == TopicId::METADATA {
            return Err("the topic id is that of the metadata log: delete the topic with Kafka".into());
        }
        if topic.partitions.is_empty() {
            return Err("the topic has no partitions: delete the znode".into());
        }

        let mut replicas = Vec::with_capacity(topic.partitions.len());
        for (expected, (index, ids)) in (0..).zip(topic.partitions) {
            if index != expected {
                return Err(format!(
                    "partitions must be numbered from 0 without gaps, but there is partition {index} in \
                     place of {expected}: repair the znode, or delete the topic with Kafka"
                ));
            }

            let is_valid = |(position, id): (usize, &i32)| *id >= 0 && !ids[..position].contains(id);
            if !(1..=REPLICA_COUNT_MAX).contains(&ids.len()) || !ids.iter().enumerate().all(is_valid) {
                return Err(format!(
                    "the replicas of partition {index} are not 1 to {REPLICA_COUNT_MAX} different broker \
                     ids: reassign it with Kafka"
                ));
            }
            replicas.push(ids.into_iter().map(BrokerId).collect());
        }
        Ok(ImportedTopic { id, is_id_stored: topic.topic_id.is_some(), replicas, is_deleted })
    }

    /// Adds the records of a topic, and the names of its partitions with an empty ISR to `without_isr`.
    fn import_topic(&mut self, name: &str, topic: &ImportedTopic, without_isr: &mut Vec<String>) {
        self.push(TopicRecord { name: name.to_owned(), topic_id: topic.id.0 });
        for (index, replicas) in (0..).zip(&topic.replicas) {
            let path = paths::partition_state(name, index);
            match partition_record(topic.id, index, replicas, self.tree.get(&path)) {
                Ok(record) => {
                    if record.isr.is_empty() {
                        without_isr.push(format!("{name}-{index}"));
                    }
                    self.push(record);
                }
                Err(reason) => self.block(path, reason),
            }
        }
    }

    fn check_unique_ids(&mut self) {
        let mut names = BTreeMap::new();
        let mut duplicates = Vec::new();
        for (name, topic) in self.result.topics.iter().filter(|(_, topic)| !topic.is_deleted) {
            duplicates.extend(names.insert(topic.id, name).map(|other| (paths::topic(name), other.clone())));
        }
        for (path, other) in duplicates {
            self.block(path, format!("the topic has the same id as {other}: delete one of them with Kafka"));
        }
    }
}

/// Returns the record of a partition without a leader. The controller elects one from the ISR when a broker
/// is unfenced, which raises the leader epoch above every epoch in the logs.
fn partition_record(
    topic_id: TopicId,
    index: i32,
    replicas: &[BrokerId],
    state: Option<&Znode>,
) -> Result<PartitionRecord, String> {
    let replicas: Vec<i32> = replicas.iter().map(|id| id.0).collect();

    // The version of the state's znode is the partition epoch.
    let (state, partition_epoch) = match state {
        Some(znode) => {
            // Unlike other znodes, this one must not be deleted: every replica would then count as in sync.
            let state = PartitionStateZnode::decode(&znode.data).map_err(|error| match error {
                znodes::ZnodeError::Malformed(cause) => {
                    format!("the content is malformed ({cause}): repair it")
                }
                other => other.to_string(),
            })?;
            (state, znode.version)
        }
        // The partition has never had a leader, so all of its replicas are empty.
        None => (PartitionStateZnode { isr: replicas.clone(), ..PartitionStateZnode::default() }, 0),
    };

    if ![state.leader_epoch, partition_epoch].iter().all(|epoch| (0..=EPOCH_MAX).contains(epoch)) {
        return Err(format!(
            "the leader epoch {} or the znode's version {partition_epoch} is out of range: repair the znode",
            state.leader_epoch
        ));
    }
    if LeaderRecoveryState::from_value(state.leader_recovery_state).is_none() {
        return Err(format!(
            "unknown leader_recovery_state {}: repair the znode",
            state.leader_recovery_state
        ));
    }

    // A completed reassignment can leave a removed replica in the ISR. It has deleted its log.
    let mut isr = Vec::with_capacity(replicas.len());
    for id in state.isr {
        if replicas.contains(&id) && !isr.contains(&id) {
            isr.push(id);
        }
    }

    // The znodes do not say which log directory holds a replica. `MIGRATING` stands for such an unknown
    // directory, which counts as online.
    Ok(PartitionRecord {
        partition_id: index,
        topic_id: topic_id.0,
        directories: vec![DirectoryId::MIGRATING.0; replicas.len()],
        replicas,
        isr,
        leader: BrokerId::NONE.0,
        leader_recovery_state: state.leader_recovery_state,
        leader_epoch: state.leader_epoch,
        partition_epoch,
        ..PartitionRecord::default()
    })
}
