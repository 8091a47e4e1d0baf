//! One group in a sample, and the steps that complete its partitions.

use std::cmp::Reverse;
use std::sync::Arc;

use ottla_coordinator::group::{GroupSnapshot, MemberLabel, RebalanceHistory};
use ottla_protocol::collect::CollectTree;
use ottla_reports::report::LogRange;

use super::history::{History, Limits, Trend};
use super::leaders::RangeRequest;
use super::partition::{Membership, Partition, Position};

/// Maximum number of timestamps that one sample reads. Each takes a few reads of a segment and its index.
const LOOKUPS_MAX: usize = 2_000;

/// A group, with its lag and its history.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub id: Arc<str>,
    pub kind: &'static str,
    pub state: &'static str,
    /// Index of the shard of its coordinator.
    pub shard: usize,
    /// `true` if that shard did not respond, so that the group is a copy from an earlier sample.
    pub is_outdated: bool,
    pub members: Vec<MemberLabel>,
    /// Number of committed offsets, including those of deleted topics.
    pub offset_count: usize,
    /// The partitions, by topic name and index.
    pub partitions: Vec<Partition>,
    /// `true` if the leader of a classic group has assigned a partition that does not exist.
    pub has_unknown_partition: bool,
    pub rebalances: Option<Arc<RebalanceHistory>>,
    /// Number of consecutive samples in which the group had members, and was not stable.
    pub rebalancing_samples: u32,
    pub trend: Trend,
    pub history: History,
    /// The time of the sample, in milliseconds since the Unix epoch.
    pub at: i64,
}

/// The sum of the lags of some partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct TotalLag {
    /// Number of unread records, or `None` if it is unknown for a partition, or if none has an offset.
    pub records: Option<u64>,
    /// Age of the oldest unread record in milliseconds, or `None` if it is unknown for a partition.
    pub age_ms: Option<i64>,
}

impl TotalLag {
    /// Returns the total at the time `now`. A partition without an offset does not count unless it is empty.
    pub fn of<'a>(partitions: impl IntoIterator<Item = &'a Partition>, now: i64) -> Self {
        let mut has_offset = false;
        let mut has_uncounted = false;
        let mut total: Option<Self> = None;
        for partition in partitions {
            let records = partition.lag();
            if partition.position != Position::None {
                has_offset = true;
            } else if records.is_none() {
                has_uncounted = true;
                continue;
            }

            let lag = Self { records, age_ms: partition.age_ms(now) };
            total = Some(total.map_or(lag, |total| total.plus(lag)));
        }

        // Empty partitions alone must not make a group that has never committed look caught up.
        if has_uncounted && !has_offset {
            return Self::default();
        }
        total.unwrap_or_default()
    }

    /// Returns the sum of the records and the greater age. Each is unknown if it is unknown on either side.
    fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.zip(other.records).map(|(own, other)| own.saturating_add(other)),
            age_ms: self.age_ms.zip(other.age_ms).map(|(own, other)| own.max(other)),
        }
    }

    pub fn seconds(self) -> Option<f64> {
        self.age_ms.map(|age_ms| age_ms as f64 / 1e3)
    }
}

impl Group {
    /// Creates a group that continues `before`, its state in the previous sample.
    pub fn new(
        snapshot: GroupSnapshot,
        shard: usize,
        mut partitions: Vec<Partition>,
        before: Option<&Self>,
    ) -> Self {
        // Both lists are sorted by key, so one pass finds each partition's earlier state. The ids must match
        // too, because a topic that was created again under the same name starts without progress.
        let mut earlier = before.iter().flat_map(|group| &group.partitions).peekable();
        for partition in &mut partitions {
            while earlier.next_if(|candidate| candidate.key() < partition.key()).is_some() {}
            if let Some(earlier) = earlier.peek().filter(|candidate| candidate.id() == partition.id()) {
                partition.progress = earlier.progress;
            }
        }

        Self {
            id: snapshot.id,
            kind: snapshot.kind,
            state: snapshot.state,
            shard,
            is_outdated: false,
            members: snapshot.members.into_iter().map(|member| member.label).collect(),
            offset_count: snapshot.offsets.len(),
            partitions,
            has_unknown_partition: false,
            rebalances: snapshot.rebalances,
            rebalancing_samples: before.map_or(0, |group| group.rebalancing_samples),
            trend: before.map(|group| group.trend).unwrap_or_default(),
            history: before.map(|group| group.history.clone()).unwrap_or_default(),
            at: 0,
        }
    }

    /// Returns `true` if a viewer that sees `visible_count` of the partitions may see the values of the whole
    /// group, such as its history.
    ///
    /// A partition that does not exist counts as hidden. Otherwise a user could assign any name in a group of
    /// its own, and learn from these values whether that topic exists.
    pub fn is_wholly_visible(&self, visible_count: usize) -> bool {
        visible_count == self.partitions.len() && !self.has_unknown_partition
    }

    /// Returns a copy for a sample in which the group could not be read.
    pub fn unknown(&self) -> Self {
        let mut group = Self { is_outdated: true, ..self.clone() };
        group.partitions.iter_mut().for_each(|partition| partition.position = Position::Unknown);
        group
    }

    /// Returns the names of the topics, each with its partitions.
    pub fn topics(&self) -> impl Iterator<Item = (&str, &[Partition])> {
        let topics = self.partitions.chunk_by(|a, b| a.topic.id == b.topic.id);
        topics.filter_map(|partitions| Some((&*partitions.first()?.topic.name, partitions)))
    }

    /// Returns the member to which `partition` is assigned. In a share group it is one of several.
    pub fn owner(&self, partition: &Partition) -> Option<&MemberLabel> {
        self.members.get(usize::try_from(partition.owner?).ok()?)
    }

    /// Updates the progress of the partitions, the trend and the history, once the sample is complete.
    pub fn advance(&mut self, now: i64, limits: Limits) {
        let membership = if self.members.is_empty() {
            Membership::Empty
        } else if self.state == "Stable" {
            Membership::Stable
        } else {
            Membership::Rebalancing
        };
        let is_rebalancing = membership == Membership::Rebalancing;
        self.rebalancing_samples =
            if is_rebalancing { self.rebalancing_samples.saturating_add(1) } else { 0 };

        let mut consumed = 0_u64;
        let mut produced = 0_u64;
        for partition in &mut self.partitions {
            let movement = partition.advance(now, membership);
            consumed = consumed.saturating_add(movement.consumed);
            produced = produced.saturating_add(movement.produced);
        }

        let total = TotalLag::of(&self.partitions, now);
        self.trend.add(now, total.records, consumed, produced);
        self.history.add(now, total, limits);
        self.at = now;
    }
}

/// Returns the requests for the ranges of all partitions of `groups`, sorted and without duplicates.
pub(super) fn partitions_of(groups: &[Group]) -> Vec<RangeRequest> {
    let ids = groups.iter().flat_map(|group| &group.partitions).map(Partition::id).collect_set();
    ids.into_iter().map(|id| (id, None)).collect()
}

/// Stores the results of the requests from [`partitions_of`].
pub(super) fn apply_ranges(groups: &mut [Group], requests: &[RangeRequest], ranges: Vec<Option<LogRange>>) {
    debug_assert!(requests.is_sorted());
    debug_assert_eq!(ranges.len(), requests.len());

    let ranges: Vec<_> = ranges.into_iter().map(|range| range.map(Arc::new)).collect();
    for partition in groups.iter_mut().flat_map(|group| &mut group.partitions) {
        let index = requests.binary_search(&(partition.id(), None)).ok();
        partition.range = index.and_then(|index| ranges.get(index)?.clone());
    }
}

/// Returns the requests for the first unread records that are not cached, sorted and without duplicates. The
/// partitions that have waited longest come within the limit.
pub(super) fn lookups_of(groups: &[Group]) -> Vec<RangeRequest> {
    let partitions = groups.iter().flat_map(|group| &group.partitions);
    let mut needed: Vec<_> = partitions
        .filter_map(|partition| {
            Some((
                Reverse(partition.progress.lookup_wait),
                (partition.id(), Some(partition.needed_lookup()?)),
            ))
        })
        .collect();
    needed.sort_unstable();
    needed.dedup_by_key(|(_, request)| *request);

    let requests = needed.into_iter().take(LOOKUPS_MAX).map(|(_, request)| request).collect_set();
    requests.into_iter().collect()
}

/// Stores the results of the requests from [`lookups_of`].
pub(super) fn apply_lookups(groups: &mut [Group], requests: &[RangeRequest], found: &[Option<LogRange>]) {
    debug_assert!(requests.is_sorted());
    debug_assert_eq!(found.len(), requests.len());

    for partition in groups.iter_mut().flat_map(|group| &mut group.partitions) {
        let Some(offset) = partition.needed_lookup() else { continue };
        let index = requests.binary_search(&(partition.id(), Some(offset))).ok();
        partition.set_lookup(offset, index.map(|index| found.get(index).and_then(Option::as_ref)));
    }
}
