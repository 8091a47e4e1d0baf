//! The export of topics, assignments and partition states.
//!
//! The states are those of a cluster whose brokers have all stopped. Kafka's controller keeps a leader that
//! is running, and otherwise elects one from the ISR. An ISR is never widened.

use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::{ConfigResource, MetadataImage, PartitionRegistration, TopicImage};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, DirectoryId};

use super::{Draft, Target, Topics, topic_ids};
use crate::import::abbreviated;
use crate::znodes::{ControllerEpochZnode, PartitionStateZnode, TopicZnode, paths};

const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

pub(super) fn export(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    let cluster_id = topic_ids::cluster_id(&draft.tree);
    for name in draft.names(paths::TOPICS).iter().filter(|name| image.topics.by_name(name).is_none()) {
        topic_ids::record(draft, &cluster_id, name, None);
        draft.remove(&paths::topic(name));
    }

    // Pending deletions, reassignments and elections are removed. Kafka would apply them to whichever topic
    // has the name now.
    for marker in draft.descendants(paths::DELETE_TOPICS) {
        draft.remove(&marker);
    }
    draft.remove(paths::REASSIGN_PARTITIONS);
    draft.remove(paths::PREFERRED_REPLICA_ELECTION);

    // Kafka's controller does not change a state whose epoch is above its own. The next controller will have
    // the stored epoch plus 1, so it can change these.
    let controller_epoch = draft.read(paths::CONTROLLER_EPOCH).map_or(0, |ControllerEpochZnode(epoch)| epoch);
    for topic in image.topics.iter() {
        topic_ids::record(draft, &cluster_id, &topic.name, Some(topic.id));
        let path = paths::topic(&topic.name);
        draft.put(&path, &assignment(topic, target));

        let partitions = format!("{path}/partitions");
        for index in draft.names(&partitions) {
            if !index.parse().is_ok_and(|index| topic.partition(index).is_some()) {
                draft.remove(&format!("{partitions}/{index}"));
            }
        }

        for (index, partition) in &topic.partitions {
            draft.put(&paths::partition_state(&topic.name, *index), &state(partition, controller_epoch));
        }
    }

    warn_of_unclean_elections(draft, image, target);
}

/// Removes the replicas that have lost their logs from the ISRs that have other members. Such a replica could
/// otherwise return empty, and become leader. `is_lost` receives a topic, a partition index and a broker id.
///
/// Returns the partitions whose ISR has only such replicas, and is therefore unchanged.
pub fn remove_from_isrs(draft: &mut Draft, is_lost: impl Fn(&str, i32, i32) -> bool) -> Vec<String> {
    let mut stranded = Vec::new();
    for (name, topic) in Topics::read(&draft.tree).iter() {
        for &index in topic.replicas.keys() {
            let path = paths::partition_state(name, index);
            let Some(mut state) = draft.read::<PartitionStateZnode>(&path) else { continue };
            if state.isr.extract_if(.., |id| is_lost(name, index, *id)).count() == 0 {
                continue;
            }
            let Some(&first) = state.isr.first() else {
                stranded.push(format!("{name}-{index}"));
                continue;
            };

            if is_lost(name, index, state.leader) {
                state.leader = first;
            }
            draft.put(&path, &state);
        }
    }
    stranded
}

/// Returns the znode of a topic. It includes the replicas that are being added and removed, from which
/// Kafka's controller resumes a reassignment.
fn assignment(topic: &TopicImage, target: Target<'_>) -> TopicZnode {
    let by_partition = |select: fn(&PartitionRegistration) -> &[BrokerId]| {
        let lists = topic.partitions.iter().map(|(index, partition)| (*index, select(partition)));
        let lists = lists.filter(|(_, ids)| !ids.is_empty());
        lists.map(|(index, ids)| (index, ids.iter().map(|id| id.0).collect())).collect_map()
    };
    TopicZnode {
        topic_id: target.has_topic_ids.then_some(topic.id),
        partitions: by_partition(|partition| &partition.replicas),
        adding_replicas: by_partition(|partition| &partition.adding_replicas),
        removing_replicas: by_partition(|partition| &partition.removing_replicas),
    }
}

fn state(partition: &PartitionRegistration, controller_epoch: i32) -> PartitionStateZnode {
    // A replica in a lost directory has no log. It leaves the ISR, unless no other member would remain.
    let has_log = |id: &&BrokerId| partition.directory(**id) != Some(DirectoryId::LOST);
    let mut isr: Vec<i32> = partition.isr.iter().filter(has_log).map(|id| id.0).collect();
    if isr.is_empty() {
        isr = partition.isr.iter().map(|id| id.0).collect();
    }

    // An offline partition gets its first in-sync replica as leader. Without a leader, every broker would log
    // an error for each partition before the election.
    let mut candidates = [partition.leader].into_iter().chain(partition.replicas.iter().copied());
    PartitionStateZnode {
        controller_epoch,
        leader: candidates.find(|id| isr.contains(&id.0)).unwrap_or(BrokerId::NONE).0,
        // A broker writes a leader epoch to a log only after its metadata log has that epoch. So this one is
        // above the epochs in all logs.
        leader_epoch: partition.leader_epoch.0.saturating_add(1),
        isr,
        // Recovery involves no work in Kafka, and a leader below protocol version 3.2 cannot report its end.
        leader_recovery_state: 0,
    }
}

/// Kafka's first broker elects itself at once where unclean elections are enabled, even if the in-sync
/// replicas are about to start.
fn warn_of_unclean_elections(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    let value =
        |resource: &ConfigResource| Some(is_true(image.configs.get(resource)?.get(UNCLEAN_ELECTION)?));
    let default = value(&ConfigResource::cluster_default());
    let default = default.unwrap_or_else(|| target.config.get(UNCLEAN_ELECTION).is_some_and(is_true));

    let mut at_risk = Vec::new();
    for topic in
        image.topics.iter().filter(|topic| value(&ConfigResource::topic(&topic.name)).unwrap_or(default))
    {
        for (index, partition) in
            topic.partitions.iter().filter(|(_, state)| state.isr.len() < state.replicas.len())
        {
            let isr: Vec<String> = partition.isr.iter().map(ToString::to_string).collect();
            at_risk.push(format!("{}-{index} (in sync: {})", topic.name, isr.join(",")));
        }
    }

    if !at_risk.is_empty() {
        let reason = "these partitions lose records if another replica starts before one that is in sync";
        draft.warn(UNCLEAN_ELECTION, format!("{reason}: {}", abbreviated(&at_risk)));
    }
}
