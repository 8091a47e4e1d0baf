//! The simple assignor: it balances the number of members per partition and of partitions per member. Members
//! keep their partitions where the balance allows. Source: Kafka `SimpleAssignor`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;

use super::Partitions;

/// The name of the assignor on the wire.
pub(super) const SIMPLE: &str = "simple";

type Partition = (TopicId, i32);

/// A member, as input to the assignor.
#[derive(Clone, Debug)]
pub(super) struct AssignedMember<'a> {
    /// The subscribed topics.
    pub(super) topics: BTreeSet<TopicId>,
    /// The member's previous target assignment.
    pub(super) assigned: &'a Partitions,
}

/// Returns each member's share of `assignable`, in the order of `members`.
pub(super) fn assign(assignable: &Partitions, members: &[AssignedMember<'_>]) -> Vec<Partitions> {
    let is_homogeneous = members.windows(2).all(|pair| pair[0].topics == pair[1].topics);
    let partitions_of = |topic: &TopicId| {
        let partitions = assignable.get(topic).into_iter().flatten();
        partitions.map(|partition| (*topic, *partition)).collect::<Vec<_>>()
    };

    let mut assigned = vec![Partitions::new(); members.len()];
    if is_homogeneous {
        let topics = members.first().into_iter().flat_map(|member| &member.topics);
        let partitions: Vec<Partition> = topics.flat_map(partitions_of).collect();
        distribute(&partitions, &(0..members.len()).collect::<Vec<_>>(), members, &mut assigned);
        return assigned;
    }

    // With different subscriptions, each topic is distributed by itself among its subscribers.
    let topics: BTreeSet<TopicId> = members.iter().flat_map(|member| &member.topics).copied().collect_set();
    for topic in topics {
        let subscribed = members.iter().enumerate().filter(|(_, member)| member.topics.contains(&topic));
        let subscribed: Vec<usize> = subscribed.map(|(index, _)| index).collect();
        distribute(&partitions_of(&topic), &subscribed, members, &mut assigned);
    }

    assigned
}

/// Distributes `partitions` among the members with the indexes `readers`.
fn distribute(
    partitions: &[Partition],
    readers: &[usize],
    members: &[AssignedMember<'_>],
    assigned: &mut [Partitions],
) {
    if partitions.is_empty() || readers.is_empty() {
        return;
    }

    // Every partition gets the same number of members, `sharing`, which is just enough to give each member a
    // partition. The resulting `all` assignments are divided evenly. For example, 5 members and 2 partitions
    // have a `sharing` of 3, and the 6 assignments are divided as 2, 1, 1, 1, 1.
    let sharing = readers.len().div_ceil(partitions.len());
    let all = sharing * partitions.len();
    let share = |position: usize| {
        (all * (position + 1)).div_ceil(readers.len()) - (all * position).div_ceil(readers.len())
    };

    // Members first keep their previous partitions, within the limits of the member and of the partition.
    let mut read_by: BTreeMap<Partition, usize> =
        partitions.iter().map(|partition| (*partition, 0)).collect_map();
    let mut held: Vec<BTreeSet<Partition>> = Vec::with_capacity(readers.len());

    for (position, reader) in readers.iter().enumerate() {
        let mut kept = BTreeSet::new();
        for (topic, index) in members[*reader]
            .assigned
            .iter()
            .flat_map(|(topic, indexes)| indexes.iter().map(move |index| (*topic, *index)))
        {
            if let Some(count) = read_by.get_mut(&(topic, index))
                && *count < sharing
                && kept.len() < share(position)
            {
                *count += 1;
                kept.insert((topic, index));
            }
        }
        held.push(kept);
    }

    // Assign the remaining partitions round robin to members below their share.
    let mut next = 0;
    for (partition, count) in &mut read_by {
        while *count < sharing {
            let positions = (next..readers.len()).chain(0..next);
            let wants = |position: &usize| {
                held[*position].len() < share(*position) && !held[*position].contains(partition)
            };
            let Some(position) = positions.into_iter().find(wants) else { break };
            held[position].insert(*partition);
            *count += 1;
            next = (position + 1) % readers.len();
        }
    }

    for (reader, held) in readers.iter().zip(held) {
        for (topic, index) in held {
            assigned[*reader].entry(topic).or_default().insert(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::Uuid;

    use super::*;

    fn topic(id: u128) -> TopicId {
        TopicId(Uuid::from_u128(id))
    }

    fn partitions(topics: &[(u128, i32)]) -> Partitions {
        topics.iter().map(|(id, count)| (topic(*id), (0..*count).collect())).collect()
    }

    /// Returns the number of partitions of each member, and the distinct numbers of members per partition.
    fn shares(topics: &[(u128, i32)], subscriptions: &[&[u128]]) -> (Vec<usize>, BTreeSet<usize>) {
        let nothing = Partitions::new();
        let members: Vec<_> = subscriptions
            .iter()
            .map(|ids| AssignedMember {
                topics: ids.iter().map(|id| topic(*id)).collect(),
                assigned: &nothing,
            })
            .collect();
        let assigned = assign(&partitions(topics), &members);
        let mut readers = BTreeMap::<Partition, usize>::new();
        for (topic, indexes) in assigned.iter().flatten() {
            for index in indexes {
                *readers.entry((*topic, *index)).or_default() += 1;
            }
        }
        let counts = assigned.iter().map(|member| member.values().map(BTreeSet::len).sum()).collect();
        (counts, readers.into_values().collect())
    }

    #[test]
    fn assignment_balances_partitions_and_members() {
        assert_eq!(shares(&[(1, 4)], &[&[1], &[1]]), (vec![2, 2], BTreeSet::from([1])));
        assert_eq!(shares(&[(1, 2)], &[&[1], &[1], &[1]]), (vec![2, 1, 1], BTreeSet::from([2])));
        assert_eq!(shares(&[(1, 1)], &[&[1_u128][..]; 5]), (vec![1; 5], BTreeSet::from([5])));
        assert_eq!(shares(&[(1, 3), (2, 3)], &[&[1, 2], &[1, 2]]), (vec![3, 3], BTreeSet::from([1])));
        assert_eq!(shares(&[(1, 2), (2, 2)], &[&[1], &[1, 2]]), (vec![1, 3], BTreeSet::from([1])));
        assert_eq!(shares(&[], &[&[1]]), (vec![0], BTreeSet::new()));
    }

    #[test]
    fn members_keep_previous_partitions() {
        let before = BTreeMap::from([(topic(1), BTreeSet::from([3]))]);
        let nothing = Partitions::new();
        let topics = BTreeSet::from([topic(1)]);
        let members = [
            AssignedMember { topics: topics.clone(), assigned: &nothing },
            AssignedMember { topics, assigned: &before },
        ];
        let assigned = assign(&partitions(&[(1, 4)]), &members);
        assert!(assigned[1][&topic(1)].contains(&3), "{assigned:?}");
        assert_eq!(assigned[1][&topic(1)].len(), 2);
    }
}
