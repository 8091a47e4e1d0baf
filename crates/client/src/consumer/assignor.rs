//! The range assignor, which splits each topic's partitions into contiguous ranges (Kafka's `RangeAssignor`).

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicPartition;

/// A group member's subscription, as received by the group leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscriber {
    pub(super) member_id: String,
    /// `group.instance.id` of a static member.
    pub(super) instance_id: Option<String>,
    pub(super) topics: Vec<String>,
}

/// Returns the assignment of each member, by member id. `partition_counts` contains only existing topics.
///
/// The subscribers of each topic get equal ranges in member id order, and the first ones get one extra
/// partition if there is a remainder. Static members come first, in instance id order, so that a restart does
/// not change the assignment.
pub(super) fn assign_ranges(
    subscribers: &[Subscriber],
    partition_counts: &BTreeMap<Arc<str>, i32>,
) -> BTreeMap<String, Vec<TopicPartition>> {
    let mut assignments: BTreeMap<String, Vec<TopicPartition>> =
        subscribers.iter().map(|member| (member.member_id.clone(), Vec::new())).collect_map();

    let mut ordered: Vec<&Subscriber> = subscribers.iter().collect();
    ordered
        .sort_by_key(|member| (member.instance_id.is_none(), member.instance_id.as_ref(), &member.member_id));

    for (topic, &count) in partition_counts {
        let members: Vec<&&Subscriber> =
            ordered.iter().filter(|member| member.topics.iter().any(|name| **name == **topic)).collect();

        let mut next = 0;
        for (member, members_left) in members.iter().zip((1..=members.len()).rev()) {
            // Rounding up gives the remainder to the first members. For example, three members split 7
            // partitions into 3, 2 and 2.
            let remaining = usize::try_from(count - next).unwrap_or(0);
            let size = i32::try_from(remaining.div_ceil(members_left)).unwrap_or(0);
            let range =
                (next..next + size).map(|partition| TopicPartition::new(Arc::clone(topic), partition));
            assignments.entry(member.member_id.clone()).or_default().extend(range);
            next += size;
        }
    }
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks an assignment. Members are written `id:topic,topic` or `id/instance:topic`, and results `id:
    /// topic-0 ..`.
    fn check(members: &[&str], topics: &[(&str, i32)], expected: &[&str]) {
        let subscribers: Vec<Subscriber> = members
            .iter()
            .map(|text| {
                let (id, topics) = text.split_once(':').unwrap();
                let (id, instance) =
                    id.split_once('/').map_or((id, None), |(id, instance)| (id, Some(instance)));
                Subscriber {
                    member_id: id.to_owned(),
                    instance_id: instance.map(str::to_owned),
                    topics: topics.split(',').map(str::to_owned).collect(),
                }
            })
            .collect();
        let counts = topics.iter().map(|&(name, count)| (name.into(), count)).collect();
        let assigned: Vec<String> = assign_ranges(&subscribers, &counts)
            .into_iter()
            .map(|(id, partitions)| {
                let partitions: Vec<String> = partitions.iter().map(ToString::to_string).collect();
                format!("{id}: {}", partitions.join(" "))
            })
            .collect();
        assert_eq!(assigned, expected);
    }

    #[test]
    fn topics_are_split_into_ranges_with_remainder_to_first_members() {
        check(&["b:s,t", "a:s,t"], &[("s", 3), ("t", 4)], &["a: s-0 s-1 t-0 t-1", "b: s-2 t-2 t-3"]);
        check(&["a:t", "b:t", "c:t"], &[("t", 7)], &["a: t-0 t-1 t-2", "b: t-3 t-4", "c: t-5 t-6"]);
    }

    #[test]
    fn members_get_only_subscribed_existing_topics() {
        check(&["a:s", "b:t", "c:s,nope"], &[("s", 2), ("t", 1)], &["a: s-0", "b: t-0", "c: s-1"]);
    }

    #[test]
    fn surplus_members_get_no_partitions() {
        check(&["a:t", "b:t", "c:t"], &[("t", 2)], &["a: t-0", "b: t-1", "c: "]);
    }

    #[test]
    fn static_members_come_first_in_instance_id_order() {
        check(&["a:t", "z/1:t", "y/2:t"], &[("t", 3)], &["a: t-2", "y: t-1", "z: t-0"]);
    }
}
