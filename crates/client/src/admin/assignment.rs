//! The expansion of assignments into partitions. Members choose their content, so its size is bounded.

use std::sync::Arc;

use ottla_protocol::types::TopicPartition;

/// Maximum length in bytes of a topic's name. Source: Kafka `Topic.MAX_NAME_LENGTH`.
const NAME_LENGTH_MAX: usize = 249;
/// Maximum number of partitions in the assignments of one group's description.
pub(super) const ASSIGNED_MAX: usize = 1_000_000;

/// Returns partitions that share one copy of `topic`, or none if the name is too long for a topic.
pub(super) fn partitions_of<'a>(
    topic: &str,
    indexes: &'a [i32],
) -> impl Iterator<Item = TopicPartition> + use<'a> {
    let topic = (topic.len() <= NAME_LENGTH_MAX).then(|| Arc::<str>::from(topic));
    indexes.iter().map_while(move |&index| Some(TopicPartition::new(topic.clone()?, index)))
}

/// Collects at most `budget` partitions, and subtracts their number from it.
pub(super) fn collect_within(
    budget: &mut usize,
    partitions: impl Iterator<Item = TopicPartition>,
) -> Vec<TopicPartition> {
    let collected: Vec<_> = partitions.take(*budget).collect();
    *budget -= collected.len();
    collected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_share_names_omit_impossible_ones_and_end_with_the_budget() {
        let mut budget = 3;
        assert_eq!(collect_within(&mut budget, partitions_of(&"a".repeat(250), &[0, 1])), []);
        let first = collect_within(&mut budget, partitions_of(&"a".repeat(249), &[0, 1]));
        assert!(Arc::ptr_eq(&first[0].topic, &first[1].topic));
        assert_eq!(collect_within(&mut budget, partitions_of("b", &[0, 1])), [TopicPartition::new("b", 0)]);
    }
}
