//! The changes of topics and partitions between two images.

use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{ConfigResource, LeaderRecoveryState, MetadataImage, PartitionRegistration};
use ottla_protocol::types::BrokerId;

use super::burst::Burst;
use super::change::{Change, Kind, list};
use super::settings::config_differences;

/// Adds the changes of topics and partitions from `before` to `after` to the burst.
pub(super) fn collect(
    burst: &mut Burst,
    before: &MetadataImage,
    after: &MetadataImage,
    changes: &MetadataChanges,
) {
    for topic in changes.deleted_topics.values() {
        burst.add(Kind::TopicDeleted, || Change::of(&topic.name).details(format_args!("id={}", topic.id)));
    }

    for (id, changed) in &changes.topics {
        let Some(topic) = after.topics.by_id(*id) else { continue };
        let count = topic.partitions.len();

        // A new topic gets one line, which includes its partitions and configs.
        let Some(old) = before.topics.by_id(*id) else {
            burst.add(Kind::TopicCreated, || {
                let factor = topic.partition(0).map_or(0, |partition| partition.replicas.len());
                let mut details = vec![format!("partitions={count}, replication.factor={factor}, id={id}")];
                let resource = ConfigResource::topic(&topic.name);
                details.extend(config_differences(&resource, None, after.configs.get(&resource)));
                Change::of(&topic.name).details(details.join(", "))
            });
            continue;
        };

        if count > old.partitions.len() {
            burst.add(Kind::PartitionsAdded, || Change::of(&topic.name).from(old.partitions.len()).to(count));
        }
        for &index in &changed.partitions {
            if let (Some(old), Some(new)) = (old.partition(index), topic.partition(index)) {
                collect_partition(burst, &topic.name, index, old, new);
            }
        }
    }
}

/// Adds the changes of one partition to the burst, in the order of cause and effect: the start of a
/// reassignment, the leader, the ISR, and the end of a reassignment.
fn collect_partition(
    burst: &mut Burst,
    topic: &Arc<str>,
    index: i32,
    old: &PartitionRegistration,
    new: &PartitionRegistration,
) {
    let mut add = |kind, describe: &dyn Fn(Change) -> Change| {
        burst.add_to_topic(kind, topic, || describe(Change::of(format_args!("{topic}-{index}"))));
    };

    let reassignment = reassignment_change(old, new);
    let source = without(&old.replicas, &old.adding_replicas);
    let replicas =
        |change: Change| change.from(list(&source)).to(list(without(&new.replicas, &new.removing_replicas)));
    if reassignment == Some(Kind::ReassignmentStarted) {
        add(Kind::ReassignmentStarted, &replicas);
    }

    if old.leader != new.leader {
        let leaders = |change: Change| change.from(old.leader).to(new.leader);
        if !new.has_leader() {
            add(Kind::Offline, &|change| change.from(old.leader));
        } else if !old.has_leader() {
            add(Kind::Online, &|change| change.to(new.leader));
        } else {
            add(Kind::LeaderChanged, &leaders);
        }

        // Only the winner of an unclean election is recovering.
        if new.has_leader() && new.leader_recovery_state == LeaderRecoveryState::Recovering {
            add(Kind::UncleanElection, &|change| change.to(new.leader));
        }
    }

    let isr = |change: Change| change.from(list(&old.isr)).to(list(&new.isr));
    if old.isr.iter().any(|id| !new.isr.contains(id)) {
        add(Kind::IsrShrank, &isr);
    }
    if new.isr.iter().any(|id| !old.isr.contains(id)) {
        add(Kind::IsrExpanded, &isr);
    }

    if let Some(kind) = reassignment
        && kind != Kind::ReassignmentStarted
    {
        add(kind, &replicas);
    }
}

/// Returns the step of a reassignment that leads from `old` to `new`, or `None` if the replicas are
/// unchanged.
fn reassignment_change(old: &PartitionRegistration, new: &PartitionRegistration) -> Option<Kind> {
    if (&old.replicas, &old.adding_replicas, &old.removing_replicas)
        == (&new.replicas, &new.adding_replicas, &new.removing_replicas)
    {
        return None;
    }

    // A canceled reassignment keeps the replicas that it would have removed, and drops those that it was
    // adding.
    let is_reverted = old.is_reassigning()
        && old.removing_replicas.iter().all(|id| new.replicas.contains(id))
        && old.adding_replicas.iter().all(|id| !new.replicas.contains(id));
    Some(match (new.is_reassigning(), is_reverted) {
        (true, _) => Kind::ReassignmentStarted,
        (false, true) => Kind::ReassignmentCanceled,
        // A reassignment that adds no replica can complete with its first record.
        (false, false) => Kind::ReassignmentCompleted,
    })
}

fn without(replicas: &[BrokerId], excluded: &[BrokerId]) -> Vec<BrokerId> {
    replicas.iter().copied().filter(|id| !excluded.contains(id)).collect()
}
