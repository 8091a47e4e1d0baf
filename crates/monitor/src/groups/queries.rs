//! The responses to the queries for groups. Totals count only the topics that the requester may describe.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_coordinator::group::RebalanceEvent;
use ottla_protocol::collect::CollectTree;
use ottla_reports::report::{
    GroupQuery, GroupReport, GroupSummary, GroupsQuery, Listing, PartitionLag, Rebalance,
};

use super::Groups;
use super::group::{Group, TotalLag};
use super::partition::Partition;
use crate::result_size;
use crate::viewer::Viewer;

/// Maximum number of groups in a listing, of topics in a summary, and of partitions in a report.
const GROUPS_MAX: usize = 100_000;
const TOPICS_MAX: usize = 10;
const PARTITIONS_MAX: usize = 10_000;
/// Maximum number of ids in the usage of a topic, and their maximum size in bytes. Other groups are counted.
const READERS_MAX: usize = 10;
const READER_ID_SIZE_MAX: usize = 255;

impl Groups {
    pub fn list(&self, viewer: &Viewer<'_>, query: &GroupsQuery) -> Listing<GroupSummary> {
        let sample = self.latest();
        let filter = query.filter.to_lowercase();
        let groups = sample.iter().flat_map(|sample| sample.coordinated(&viewer.image));
        let groups = groups.filter(|group| filter.is_empty() || group.id.to_lowercase().contains(&filter));

        // With a topic in the query, only the groups that read it match, and only its partitions count.
        let select = |group| match &query.topic {
            Some(topic) => {
                let partitions = of_topic(group, topic);
                if partitions.is_empty() || !viewer.sees_topic(topic) {
                    return None;
                }
                Some(partitions.iter().collect())
            }
            None => Some(visible_partitions(group, viewer)),
        };
        let mut matches: Vec<(&Group, Vec<&Partition>)> = groups
            .filter(|group| viewer.sees_group(&group.id))
            .filter_map(|group| Some((group, select(group)?)))
            .collect();

        if query.is_sorted_by_lag {
            matches.sort_by_cached_key(|(group, partitions)| {
                Reverse(TotalLag::of(partitions.iter().copied(), group.at).records)
            });
        }

        let first = matches.iter().take(query.limit.min(GROUPS_MAX));
        Listing {
            items: result_size::collect(
                first.map(|(group, partitions)| summary(group, partitions)),
                |item| item.id.len(),
            ),
            total: matches.len(),
        }
    }

    pub fn describe(&self, viewer: &Viewer<'_>, query: &GroupQuery) -> Option<GroupReport> {
        let sample = self.latest()?;
        if !viewer.sees_group(&query.id) {
            return None;
        }

        let index = sample.groups.binary_search_by(|group| (*group.id).cmp(&query.id)).ok()?;
        let group = sample.groups.get(index)?;
        if !sample.is_coordinator(&viewer.image, group) {
            return None;
        }

        let mut partitions = visible_partitions(group, viewer);
        let summary = summary(group, &partitions);
        let partition_count = partitions.len();

        // Of too many partitions, those with the largest lag are reported.
        if partition_count > PARTITIONS_MAX {
            partitions.sort_by_cached_key(|partition| Reverse(partition.lag()));
            partitions.truncate(PARTITIONS_MAX);
            partitions.sort_unstable_by_key(|partition| partition.key());
        }

        // The history is that of the whole group, so it would reveal the lag of a hidden topic.
        let is_complete = group.is_wholly_visible(partition_count);
        let events = group.rebalances.iter().flat_map(|history| history.events.iter().rev());
        Some(GroupReport {
            summary,
            partitions: partitions.iter().map(|partition| partition_lag(partition, group.at)).collect(),
            partition_count,
            history: if is_complete { group.history.samples(sample.interval) } else { Vec::new() },
            rebalances: events.map(|event| rebalance(event, viewer)).collect(),
            rebalance_count: group.rebalances.as_ref().map_or(0, |history| history.count),
        })
    }

    /// Returns the number of visible groups that have offsets or assignments for each of `topics`, and the
    /// first of their ids. The viewer must see the topics.
    pub fn readers<'a>(
        &self,
        viewer: &Viewer<'_>,
        topics: impl Iterator<Item = &'a str>,
    ) -> BTreeMap<&'a str, (usize, Vec<String>)> {
        let mut readers = topics.map(|topic| (topic, (0, Vec::new()))).collect_map();
        let Some(sample) = self.latest() else { return readers };

        for group in &sample.groups {
            // The visibility of a group is checked only if it reads one of the topics, and only once.
            let is_visible = || sample.is_coordinator(&viewer.image, group) && viewer.sees_group(&group.id);
            let mut cached_visibility = None;
            for (topic, _) in group.topics() {
                let Some((count, ids)) = readers.get_mut(topic) else { continue };
                if !*cached_visibility.get_or_insert_with(is_visible) {
                    break;
                }
                *count += 1;
                if ids.len() < READERS_MAX && group.id.len() <= READER_ID_SIZE_MAX {
                    ids.push(group.id.to_string());
                }
            }
        }
        readers
    }
}

/// Returns the partitions of the topics that the viewer may describe.
pub(super) fn visible_partitions<'a>(group: &'a Group, viewer: &Viewer<'_>) -> Vec<&'a Partition> {
    group
        .topics()
        .filter(|(topic, _)| viewer.sees_topic(topic))
        .flat_map(|(_, partitions)| partitions)
        .collect()
}

fn of_topic<'a>(group: &'a Group, topic: &str) -> &'a [Partition] {
    let from_topic =
        &group.partitions[group.partitions.partition_point(|partition| *partition.topic.name < *topic)..];
    &from_topic[..from_topic.partition_point(|partition| *partition.topic.name == *topic)]
}

/// Summarizes some partitions of a group. The rates exist only for all of them.
fn summary(group: &Group, partitions: &[&Partition]) -> GroupSummary {
    let total = TotalLag::of(partitions.iter().copied(), group.at);
    let has_rates = group.is_wholly_visible(partitions.len()) && total.records.is_some();
    let rates = if has_rates { group.trend.rates(1) } else { None };
    let topics = partitions.chunk_by(|a, b| a.topic.id == b.topic.id).filter_map(<[_]>::first);
    GroupSummary {
        id: group.id.to_string(),
        kind: group.kind.to_owned(),
        state: group.state.to_owned(),
        member_count: group.members.len(),
        topics: topics.take(TOPICS_MAX).map(|partition| partition.topic.name.to_string()).collect(),
        lag: total.records,
        lag_seconds: total.seconds(),
        lag_rate: rates.map(|rates| rates.lag),
        consume_rate: rates.map(|rates| rates.consumed),
        produce_rate: rates.map(|rates| rates.produced),
    }
}

fn partition_lag(partition: &Partition, now: i64) -> PartitionLag {
    let lag = TotalLag::of([partition], now);
    PartitionLag {
        topic: partition.topic.name.to_string(),
        partition: partition.index,
        offset: partition.position.offset(),
        log_start_offset: partition.range.as_ref().map(|range| range.start),
        end_offset: partition.range.as_ref().map(|range| range.end),
        lag: lag.records,
        lag_seconds: lag.seconds(),
    }
}

fn rebalance(event: &RebalanceEvent, viewer: &Viewer<'_>) -> Rebalance {
    let member = event.member.as_ref();

    // A client's reason can name any topic.
    let reason = event.reason.as_deref();
    let reason = if reason.is_some() && viewer.sees_all() { reason } else { None };

    Rebalance {
        at: event.at.0,
        epoch: event.epoch,
        cause: event.cause.text().to_owned(),
        member_id: member.map(|member| member.id.to_string()),
        client_id: member.map(|member| member.client_id.to_string()),
        host: member.map(|member| member.host.to_string()),
        reason: reason.map(str::to_owned),
    }
}
