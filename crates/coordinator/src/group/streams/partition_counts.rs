//! Computation of the partition counts of a topology's internal topics.
//!
//! A repartition topic has the count that the application specifies, or else that of the largest input of the
//! subtopology that writes it. Co-partitioned topics must have equal counts. A changelog topic has one
//! partition per task.
//!
//! An application keeps its internal topics when it moves between Kafka and Ottla, so the counts must be
//! identical. That includes cases that depend on the order in which Kafka visits subtopologies, which is that
//! of a Java `HashMap`.
//! Source: Kafka `RepartitionTopics`, `CopartitionedTopicsEnforcer`, `ChangelogTopics`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;

use super::topology::sources;
use crate::messages::StreamsSubtopology;
use crate::partitioner::java_string_hash;

/// The reason why the partition counts cannot be computed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CountError {
    /// Existing topics do not match the topology.
    Mismatch(String),
    /// The topology is inconsistent.
    Invalid(String),
    /// The topology has a dangling reference or a duplicate subtopology id.
    Malformed,
}

type Counts<'a> = BTreeMap<&'a str, i32>;

/// Computes the partition count of every internal topic. `existing` returns the count of an existing topic;
/// all source topics must exist.
pub(super) fn decide<'a>(
    subtopologies: &'a [StreamsSubtopology],
    existing: &impl Fn(&str) -> Option<i32>,
) -> Result<Counts<'a>, CountError> {
    let ordered = in_java_order(subtopologies)?;
    let mut counts = repartition(&ordered, existing)?;
    copartition(&ordered, existing, &mut counts)?;

    // A changelog topic has one partition for each task, and so as many as the subtopology's largest input.
    for subtopology in &ordered {
        let input =
            |topic| existing(topic).or_else(|| counts.get(topic).copied()).ok_or(CountError::Malformed);
        let inputs = sources(subtopology).map(input).collect::<Result<Vec<i32>, _>>()?;
        let Some(largest) = inputs.into_iter().max() else {
            let id = &subtopology.subtopology_id;
            return Err(CountError::Invalid(format!("No source topics found for subtopology {id}")));
        };
        let changelogs =
            subtopology.state_changelog_topics.iter().map(|topic| (topic.name.as_str(), largest));
        counts.extend(changelogs);
    }
    Ok(counts)
}

/// Returns the subtopologies in the iteration order of a Java `HashMap` keyed by their ids.
fn in_java_order(subtopologies: &[StreamsSubtopology]) -> Result<Vec<&StreamsSubtopology>, CountError> {
    const CAPACITY_MIN: usize = 16;
    // The table doubles when it is more than three quarters full.
    let mut capacity = CAPACITY_MIN;
    while subtopologies.len() > capacity / 4 * 3 {
        capacity *= 2;
    }

    // Java mixes the high half of the hash into the low one. Entries of one bucket keep their order.
    let bucket = |subtopology: &StreamsSubtopology| {
        let hash = java_string_hash(&subtopology.subtopology_id).cast_unsigned();
        (hash ^ (hash >> 16)) as usize & (capacity - 1)
    };

    let ids: BTreeSet<&str> =
        subtopologies.iter().map(|subtopology| subtopology.subtopology_id.as_str()).collect_set();
    if ids.len() < subtopologies.len() {
        return Err(CountError::Malformed);
    }

    let mut ordered: Vec<&StreamsSubtopology> = subtopologies.iter().collect();
    ordered.sort_by_key(|subtopology| bucket(subtopology));
    Ok(ordered)
}

/// Computes the partition counts of the repartition topics.
///
/// Kafka iterates over the subtopologies in rounds until every output has a count, and resolves a subtopology
/// as soon as one of its inputs has a count. This function visits each subtopology once, in the round and at
/// the index at which Kafka resolves it.
fn repartition<'a>(
    ordered: &[&'a StreamsSubtopology],
    existing: &impl Fn(&str) -> Option<i32>,
) -> Result<Counts<'a>, CountError> {
    // Start with the counts that the application specifies, and note which subtopologies read each topic.
    let mut counts = Counts::new();
    let mut readers = BTreeMap::<&str, Vec<usize>>::new();
    for (index, subtopology) in ordered.iter().enumerate() {
        for topic in &subtopology.repartition_source_topics {
            readers.entry(&topic.name).or_default().push(index);
            if topic.partitions != 0 {
                counts.insert(&topic.name, topic.partitions);
            }
        }
    }

    // `schedule` holds the round and the index of each visit. The first round has the subtopologies with an
    // input whose count is known.
    let has_input = |subtopology: &StreamsSubtopology, counts: &Counts<'_>| {
        !subtopology.source_topics.is_empty()
            || subtopology.repartition_source_topics.iter().any(|topic| counts.contains_key(&*topic.name))
    };
    let mut schedule: BTreeSet<(usize, usize)> = BTreeSet::new();
    let mut is_scheduled = vec![false; ordered.len()];
    for (index, subtopology) in ordered.iter().enumerate() {
        if has_input(subtopology, &counts) {
            schedule.insert((0, index));
            is_scheduled[index] = true;
        }
    }

    // A subtopology gives the count of its largest known input to its outputs that have none yet.
    while let Some((round, index)) = schedule.pop_first() {
        let subtopology = ordered[index];
        let repartitioned = subtopology
            .repartition_source_topics
            .iter()
            .filter_map(|topic| counts.get(&*topic.name).copied());
        let external = subtopology.source_topics.iter().filter_map(|topic| existing(topic));
        let Some(largest) = repartitioned.chain(external).max() else { continue };
        for sink in &subtopology.repartition_sink_topics {
            if counts.contains_key(sink.as_str()) {
                continue;
            }
            counts.insert(sink, largest);
            for &reader in readers.get(sink.as_str()).into_iter().flatten() {
                if !is_scheduled[reader] {
                    is_scheduled[reader] = true;

                    // Kafka reaches a later subtopology in the same round, and an earlier one in the next.
                    let round = if reader > index { round } else { round + 1 };
                    schedule.insert((round, reader));
                }
            }
        }
    }

    let lacks_number = |topic: &str| !counts.contains_key(topic);
    if ordered
        .iter()
        .flat_map(|subtopology| &subtopology.repartition_sink_topics)
        .any(|sink| lacks_number(sink))
    {
        return Err(CountError::Invalid(
            "Failed to compute number of partitions for all repartition topics. There may be loops in the topology \
             that cannot be resolved."
                .to_owned(),
        ));
    }
    if ordered
        .iter()
        .flat_map(|subtopology| &subtopology.repartition_source_topics)
        .any(|topic| lacks_number(&topic.name))
    {
        return Err(CountError::Invalid(
            "Failed to compute number of partitions for all repartition topics, because a repartition source topic is \
             never used as a sink topic."
                .to_owned(),
        ));
    }
    Ok(counts)
}

/// Enforces equal partition counts within each co-partition group.
fn copartition<'a>(
    ordered: &[&'a StreamsSubtopology],
    existing: &impl Fn(&str) -> Option<i32>,
    counts: &mut Counts<'a>,
) -> Result<(), CountError> {
    // A fixed topic is a repartition topic whose count the application specifies.
    let repartition = || ordered.iter().flat_map(|subtopology| &subtopology.repartition_source_topics);
    let fixed: BTreeSet<&str> =
        repartition().filter(|topic| topic.partitions != 0).map(|topic| topic.name.as_str()).collect_set();
    let internal: BTreeSet<&str> = repartition().map(|topic| topic.name.as_str()).collect_set();

    for subtopology in ordered {
        for group in &subtopology.copartition_groups {
            // A group names its topics by their indexes in the subtopology's lists.
            let at = |index: i16| usize::try_from(index).ok();
            let external =
                group.source_topics.iter().map(|&i| Some(subtopology.source_topics.get(at(i)?)?.as_str()));
            let own = group
                .repartition_source_topics
                .iter()
                .map(|&i| Some(subtopology.repartition_source_topics.get(at(i)?)?.name.as_str()));

            let topics: Option<BTreeSet<&'a str>> = external.chain(own).collect();
            let topics = topics.ok_or(CountError::Malformed)?;
            equalize(&topics, &fixed, &internal, existing, counts)?;
        }
    }
    Ok(())
}

/// Sets the repartition topics of one co-partition group to the same partition count. `internal` are all
/// repartition topics of the topology, and `fixed` those with a specified count.
fn equalize<'a>(
    topics: &BTreeSet<&'a str>,
    fixed: &BTreeSet<&str>,
    internal: &BTreeSet<&str>,
    existing: &impl Fn(&str) -> Option<i32>,
    counts: &mut Counts<'a>,
) -> Result<(), CountError> {
    let count =
        |topic: &str| existing(topic).or_else(|| counts.get(topic).copied()).ok_or(CountError::Malformed);
    let with_counts = |is_internal: bool| -> Result<BTreeMap<&'a str, i32>, CountError> {
        let topics = topics.iter().filter(|topic| internal.contains(**topic) == is_internal);
        topics.map(|topic| Ok((*topic, count(topic)?))).collect()
    };
    let repartition = with_counts(true)?;
    let external = with_counts(false)?;

    let fixed_counts = repartition.iter().filter(|(topic, _)| fixed.contains(*topic));
    let fixed_counts: Vec<i32> = fixed_counts.map(|(_, partitions)| *partitions).collect();

    // The application's own topics cannot change, so they determine the count. Without any, the group's fixed
    // topics do, and without those its largest repartition topic.
    let common = if !external.is_empty() {
        common_count(&external, external.values().copied())?
    } else if fixed_counts.is_empty() {
        repartition.values().copied().max()
    } else {
        common_count(&repartition, fixed_counts.into_iter())?
    };
    // A group without topics imposes no constraint.
    let Some(common) = common else { return Ok(()) };

    for (topic, partitions) in &repartition {
        if fixed.contains(topic) && *partitions != common {
            return Err(CountError::Mismatch(format!(
                "Number of partitions [{partitions}] of repartition topic [{topic}] doesn't match number of partitions \
                 [{common}] of the source topic."
            )));
        }
    }

    counts.extend(repartition.keys().map(|topic| (*topic, common)));
    Ok(())
}

/// Returns the common value of `numbers`. If they differ, the error message lists `shown`.
fn common_count(
    shown: &BTreeMap<&str, i32>,
    mut numbers: impl Iterator<Item = i32>,
) -> Result<Option<i32>, CountError> {
    let Some(first) = numbers.next() else { return Ok(None) };
    if numbers.all(|number| number == first) {
        return Ok(Some(first));
    }

    let shown: Vec<String> =
        shown.iter().map(|(topic, partitions)| format!("{topic}={partitions}")).collect();
    let shown = shown.join(", ");
    Err(CountError::Mismatch(format!(
        "Following topics do not have the same number of partitions: [{{{shown}}}]"
    )))
}
