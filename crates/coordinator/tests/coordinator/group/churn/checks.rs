//! The properties of a group, judged by what its members own and by what the coordinator describes.

use std::collections::BTreeSet;

use ottla_coordinator::group::GroupResponse;

use super::catalog::{Metadata, Partition, TOPICS};
use super::member::Protocol;
use super::plan::Kind;
use super::process::Process;

/// Checks that no other process consumes a partition of `process`. The threads of one Streams process share a
/// state directory, so they may not even have a task in different roles.
pub fn single_owner<'a>(process: &Process, all: impl Iterator<Item = &'a Process>) -> Result<(), String> {
    let protocol = &process.settings.protocol;
    if process.may_be_expired || *protocol == Protocol::Share {
        return Ok(());
    }

    for other in all.filter(|other| other.name != process.name && !other.may_be_expired) {
        let mut shared = process.member.owned().intersection(other.member.owned()).next().copied();
        if matches!(protocol, Protocol::Streams { .. }) && *protocol == other.settings.protocol {
            shared = tasks(process).find(|task| tasks(other).any(|other| other == *task));
        }
        if let Some(partition) = shared {
            return Err(format!("two owners: {} and {} have {partition:?}", process.name, other.name));
        }
    }
    Ok(())
}

fn tasks(process: &Process) -> impl Iterator<Item = Partition> {
    process.member.owned().iter().chain(process.member.standby_tasks().into_iter().flatten()).copied()
}

/// Checks that the group is stable, has exactly these members, and has assigned all that they subscribe to.
pub fn settled(
    kind: Kind,
    processes: &[&Process],
    metadata: &Metadata,
    describe: impl FnOnce() -> Option<GroupResponse>,
) -> Result<(), String> {
    if let Some(busy) = processes.iter().find(|process| !process.member.is_stable() || process.may_be_expired)
    {
        return Err(format!("{} is still rebalancing", busy.name));
    }
    all_assigned(kind, processes, metadata)?;

    let described = describe().ok_or("the coordinator is still writing")?;
    let (state, member_count) = state_and_size(&described);
    if state != "Stable" || member_count != processes.len() {
        return Err(format!("it is {state} with {member_count} members, of which {} run", processes.len()));
    }

    if matches!(described, GroupResponse::ConsumerGroupDescribe(_)) {
        requested_assignor(processes, metadata)?;
    }
    Ok(())
}

fn all_assigned(kind: Kind, processes: &[&Process], metadata: &Metadata) -> Result<(), String> {
    let mut owned = BTreeSet::new();
    for process in processes {
        // Only these two protocols identify a topic by its id.
        let has_topic_ids = matches!(process.settings.protocol, Protocol::Consumer { .. } | Protocol::Share);
        for partition in process.member.owned() {
            let is_subscribed = process.settings.subscription.topics.contains(&partition.topic);
            let is_current =
                !has_topic_ids || *partition == metadata.partition(partition.topic, partition.index);
            if !is_subscribed || !is_current || partition.index >= metadata.counts[partition.topic] {
                return Err(format!(
                    "{} keeps {partition:?}, which is not in its subscription",
                    process.name
                ));
            }
            if !owned.insert(partition.name()) && kind != Kind::Share {
                return Err(format!("{partition:?} keeps two owners"));
            }
        }
    }

    let topics = processes.iter().flat_map(|process| process.settings.subscription.topics);
    let mut subscribed = topics.flat_map(|topic| metadata.partitions(*topic));
    match subscribed.find(|partition| !owned.contains(&partition.name())) {
        Some(partition) => Err(format!("{partition:?} has no owner")),
        None => Ok(()),
    }
}

/// Checks that the assignment is one of the assignor that most members request.
fn requested_assignor(processes: &[&Process], metadata: &Metadata) -> Result<(), String> {
    let votes = |name| {
        let requested = Protocol::Consumer { assignor: Some(name) };
        processes.iter().filter(|process| process.settings.protocol == requested).count()
    };

    if votes("range") > votes("uniform") {
        (0..TOPICS.len()).try_for_each(|topic| is_in_ranges(topic, processes, metadata))
    } else if votes("uniform") > votes("range") {
        is_uniform(processes)
    } else {
        Ok(())
    }
}

/// Checks that the subscribers have even ranges of `topic`. Their order is the same for every topic, which
/// keeps topics co-partitioned: static members by instance id, and then the others by member id.
fn is_in_ranges(topic: usize, processes: &[&Process], metadata: &Metadata) -> Result<(), String> {
    let mut subscribers = processes.to_vec();
    subscribers.retain(|process| process.settings.subscription.topics.contains(&topic));
    subscribers.sort_by_key(|process| {
        let instance_id = &process.settings.instance_id;
        (instance_id.is_none(), instance_id, process.member.id())
    });

    let mut rest: Vec<i32> = (0..metadata.counts[topic]).collect();
    for (position, process) in subscribers.iter().enumerate() {
        let size = rest.len().div_ceil(subscribers.len() - position);
        let owned = process.member.owned().iter().filter(|partition| partition.topic == topic);
        if !owned.map(|partition| partition.index).eq(rest.drain(..size)) {
            return Err(format!("the range assignor is not applied to {}", TOPICS[topic]));
        }
    }
    Ok(())
}

/// Checks that members with the same topics have the same number of partitions, give or take one.
fn is_uniform(processes: &[&Process]) -> Result<(), String> {
    let topics = processes[0].settings.subscription.topics;
    if processes.iter().any(|process| process.settings.subscription.topics != topics) {
        return Ok(());
    }

    let counts = processes.iter().map(|process| process.member.owned().len());
    let least = counts.clone().min().unwrap_or(0);
    if counts.max() > Some(least + 1) {
        Err("the uniform assignor is not applied".to_owned())
    } else {
        Ok(())
    }
}

fn state_and_size(described: &GroupResponse) -> (&str, usize) {
    match described {
        GroupResponse::DescribeGroups(groups) => (&groups[0].group_state, groups[0].members.len()),
        GroupResponse::ConsumerGroupDescribe(groups) => (&groups[0].group_state, groups[0].members.len()),
        GroupResponse::StreamsGroupDescribe(groups) => (&groups[0].group_state, groups[0].members.len()),
        GroupResponse::ShareGroupDescribe(groups) => (&groups[0].group_state, groups[0].members.len()),
        other => panic!("{other:?} describes no group"),
    }
}

/// Checks that replaying the `whole` log and a `compacted` one gives the `live` state, if that is known.
pub fn same_state(
    live: Option<GroupResponse>,
    whole: GroupResponse,
    compacted: &GroupResponse,
) -> Result<(), String> {
    if whole != *compacted {
        return Err(format!("compaction changes the state:\n  whole: {whole:?}\n  compacted: {compacted:?}"));
    }

    let Some(live) = live.and_then(logged_part) else { return Ok(()) };
    let replayed = logged_part(whole);
    if replayed.as_ref() != Some(&live) {
        return Err(format!("replay changes the state:\n  live: {live:?}\n  replayed: {replayed:?}"));
    }
    Ok(())
}

/// Returns the part of a description that Kafka's records hold.
fn logged_part(mut described: GroupResponse) -> Option<GroupResponse> {
    match &mut described {
        // A classic group logs only the outcomes of rebalances.
        GroupResponse::DescribeGroups(groups) if groups[0].group_state != "Stable" => return None,
        // The size of a changelog is derived from the source topics in the first heartbeat after a load.
        GroupResponse::StreamsGroupDescribe(groups) => {
            let topology = groups[0].topology.iter_mut();
            for subtopology in topology.flat_map(|topology| topology.subtopologies.iter_mut().flatten()) {
                subtopology.state_changelog_topics.iter_mut().for_each(|topic| topic.partitions = 0);
            }
        }
        _ => {}
    }
    Some(described)
}
