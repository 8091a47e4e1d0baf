//! The samples of the replicas on this node's shards.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker::shard::{
    LogManagerSnapshot, LogSnapshot, OpenTransaction, RemoteStorageSnapshot, ReplicaSnapshot, Shard, owner_of,
};
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, Offset, PartitionId};
use ottla_storage::log::KeptRange;

use super::tiering::Tiering;
use crate::sources::Sources;

/// Maximum number of replicas that a shard reads between two of its rounds.
const PAGE_REPLICAS_MAX: usize = 256;
/// Maximum time to wait for one page. A blocked shard keeps its previous sample.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of samples in one window of [`Replica::window_rates`].
const WINDOW_SAMPLES: u64 = 12;

/// The latest sample of every data shard.
#[derive(Default)]
pub(crate) struct Replicas {
    pub(super) shards: Vec<Arc<ShardSample>>,
}

/// One replica whose log is open.
#[derive(Debug, Default)]
pub(crate) struct Replica {
    pub log: LogSnapshot,
    /// Offsets appended per second since the previous sample.
    pub records_in_rate: f32,
    /// The same rate in the last two complete windows, newest first. A window has none unless the replica
    /// was the leader throughout, because a follower that catches up appends faster than the producers.
    pub window_rates: [Option<f32>; 2],
    /// The log end offset at the start of the current window, if the replica has been the leader since.
    window_start: Option<Offset>,
    /// The tiers, if the replica leads a tiered partition.
    pub(super) tiering: Option<Box<Tiering>>,
}

/// The oldest open transaction of a partition.
///
/// Its times are those of samples, and so lower bounds. Record timestamps would survive a restart, but
/// producers may set them to any value.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrackedTransaction {
    pub partition: PartitionId,
    pub state: OpenTransaction,
    /// The time of the first sample with this transaction.
    pub first_seen: Monotonic,
    /// Number of samples since its last record.
    pub idle_samples: u32,
}

/// The sample of one shard.
#[derive(Default)]
pub(super) struct ShardSample {
    /// The partitions with a replica on the shard, sorted.
    ids: Arc<[PartitionId]>,
    /// The replica of each of `ids`, if its log is open.
    replicas: Vec<Option<Replica>>,
    /// The transactions, sorted by partition.
    pub transactions: Vec<TrackedTransaction>,
    /// The corrupt ranges, sorted by partition. Those of a log that a job has are from the last sample.
    pub corrupt_ranges: Vec<(PartitionId, KeptRange)>,
    pub offline_count: usize,
    /// Number of existing logs that are yet to be opened.
    unopened_count: usize,
    /// Number of offline replicas of partitions that another broker leads.
    pub failed_follower_count: usize,
    pub log_manager: LogManagerSnapshot,
    pub remote_storage: RemoteStorageSnapshot,
    /// The totals of each directory of `log_manager`.
    pub dirs: Vec<DirUsage>,
    /// Time for which the longest page occupied the shard.
    pub page_time_max: Duration,
    /// Shared with each read that the shard has not run yet, so that reads do not pile up on a blocked shard.
    pending_reads: Arc<()>,
    number: u64,
    at: Monotonic,
    window_started_at: Monotonic,
}

/// The totals of the open logs in one log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DirUsage {
    pub size: u64,
    pub uncleanable_count: usize,
}

impl Replicas {
    /// Returns the replica of a partition, or `None` if this node has none or its log is not open.
    pub fn get(&self, topic: &TopicImage, partition: i32) -> Option<&Replica> {
        let shard = owner_of(&topic.name, partition, u16::try_from(self.shards.len()).ok()?);
        self.shards.get(usize::from(shard.0))?.get(PartitionId { topic_id: topic.id, partition })
    }

    /// Returns the open replicas of a topic, by partition index.
    pub fn of_topic<'a>(&'a self, topic: &'a TopicImage) -> impl Iterator<Item = (i32, &'a Replica)> {
        topic.partitions.keys().filter_map(|index| Some((*index, self.get(topic, *index)?)))
    }

    /// Returns all open replicas, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &Replica> {
        self.shards.iter().flat_map(|shard| shard.replicas.iter().flatten())
    }

    /// Returns all open replicas, each with its partition and the time of its sample.
    pub fn sampled(&self) -> impl Iterator<Item = (PartitionId, &Replica, Monotonic)> {
        self.shards.iter().flat_map(|shard| {
            let replicas = shard.ids.iter().zip(&shard.replicas);
            replicas.filter_map(|(id, replica)| Some((*id, replica.as_ref()?, shard.at)))
        })
    }

    /// Returns the size in bytes of each open replica in the log directory at `path`.
    pub fn sizes_in<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = (PartitionId, u64)> {
        self.shards.iter().flat_map(move |shard| {
            let dir_index = shard.log_manager.dirs.iter().position(|dir| dir.path == path);
            shard.ids.iter().zip(&shard.replicas).filter_map(move |(id, replica)| {
                let log = &replica.as_ref()?.log;
                (Some(log.log_dir as usize) == dir_index).then_some((*id, log.size))
            })
        })
    }

    /// Returns the time of the least recent sample of a shard, or `None` before the first sample.
    pub fn oldest_sample_at(&self) -> Option<Monotonic> {
        self.shards.iter().map(|shard| shard.at).min()
    }

    /// Returns the number of logs that have not been opened yet after an unclean shutdown.
    pub fn unrecovered_count(&self) -> usize {
        self.shards.iter().map(|shard| shard.log_manager.unrecovered_count).sum()
    }

    /// Returns the number of existing logs that have not been opened, and may have unknown damage.
    pub fn unopened_count(&self) -> usize {
        self.shards.iter().map(|shard| shard.unopened_count).sum()
    }

    /// Returns `true` if each of the partitions of `assignment` was sampled with an open or offline log.
    pub(super) fn covers(&self, assignment: &[Arc<[PartitionId]>]) -> bool {
        let covers = |(shard, ids): (&Arc<ShardSample>, &Arc<[PartitionId]>)| {
            shard.ids == *ids && shard.replicas.iter().flatten().count() + shard.offline_count == ids.len()
        };
        self.shards.len() == assignment.len() && self.shards.iter().zip(assignment).all(covers)
    }

    /// Returns the tiered partitions that this node leads, in no particular order.
    pub(super) fn tiered(&self) -> impl Iterator<Item = (PartitionId, &Tiering)> {
        let all = self.shards.iter().flat_map(|shard| shard.ids.iter().zip(&shard.replicas));
        all.filter_map(|(id, replica)| Some((*id, replica.as_ref()?.tiering.as_deref()?)))
    }

    pub(super) fn corrupt_ranges(&self) -> impl Iterator<Item = &(PartitionId, KeptRange)> {
        self.shards.iter().flat_map(|shard| &shard.corrupt_ranges)
    }

    pub(super) fn transactions(&self) -> impl Iterator<Item = &TrackedTransaction> {
        self.shards.iter().flat_map(|shard| &shard.transactions)
    }
}

/// Returns, for each shard, the sorted partitions of which `image` assigns a replica to `node`.
pub(super) fn assigned_partitions(
    image: &MetadataImage,
    node: BrokerId,
    shard_count: u16,
) -> Vec<Arc<[PartitionId]>> {
    let mut shards = vec![Vec::new(); shard_count.into()];
    for topic in image.topics.iter() {
        for (index, _) in topic.partitions.iter().filter(|(_, partition)| partition.replicas.contains(&node))
        {
            if let Some(ids) = shards.get_mut(usize::from(owner_of(&topic.name, *index, shard_count).0)) {
                ids.push(PartitionId { topic_id: topic.id, partition: *index });
            }
        }
    }

    shards.iter_mut().for_each(|ids| ids.sort_unstable());
    shards.into_iter().map(Arc::from).collect()
}

impl ShardSample {
    /// Reads the replicas `ids` of a shard page by page. Returns `None` if the shard has stopped or is
    /// blocked. `previous` is the last periodic sample, and `latest` the last of any kind.
    pub async fn take(
        sources: &Sources,
        shard: usize,
        ids: Arc<[PartitionId]>,
        previous: &Self,
        latest: &Self,
    ) -> Option<Self> {
        // A read of an earlier sample still waits in the shard's inbox.
        if Arc::strong_count(&previous.pending_reads) > 1 {
            return None;
        }

        let read = |shard: &Shard, now: Now| {
            (shard.log_manager_snapshot(), shard.remote_storage_snapshot(), now.mono)
        };
        let (log_manager, remote_storage, at) = previous.read(sources, shard, read).await?;
        let mut sample = previous.successor(ids, log_manager, at);
        let image = sources.image();
        sample.remote_storage = remote_storage;

        while sample.replicas.len() < sample.ids.len() {
            let ids = Arc::clone(&sample.ids);
            let first = sample.replicas.len();
            let (page, time) =
                previous.read(sources, shard, move |shard, _| read_page(shard, &ids[first..])).await?;
            sample.page_time_max = sample.page_time_max.max(time);
            for snapshot in page {
                let is_failed_follower = snapshot == ReplicaSnapshot::Offline
                    && (image.topics.partition(sample.ids[sample.replicas.len()])).is_some_and(|partition| {
                        partition.has_leader() && partition.leader != sources.config.node.id
                    });
                sample.failed_follower_count += usize::from(is_failed_follower);
                if matches!(snapshot, ReplicaSnapshot::Unknown | ReplicaSnapshot::Unopened) {
                    let id = sample.ids[sample.replicas.len()];
                    let known = latest.corrupt_ranges.iter().filter(|(partition, _)| *partition == id);
                    sample.corrupt_ranges.extend(known.cloned());
                }
                sample.push(snapshot, previous);
            }
        }
        Some(sample)
    }

    async fn read<T: Send + 'static>(
        &self,
        sources: &Sources,
        shard: usize,
        read: impl FnOnce(&Shard, Now) -> T + Send + 'static,
    ) -> Option<T> {
        let pending = Arc::clone(&self.pending_reads);
        let reading = sources.read_shard(shard, move |shard, now| {
            drop(pending);
            read(shard, now)
        });
        tokio::time::timeout(READ_TIMEOUT, reading).await.ok()?
    }

    fn get(&self, id: PartitionId) -> Option<&Replica> {
        self.replicas.get(self.ids.binary_search(&id).ok()?)?.as_ref()
    }

    /// Returns the next sample, without replicas.
    fn successor(&self, ids: Arc<[PartitionId]>, log_manager: LogManagerSnapshot, at: Monotonic) -> Self {
        let mut next = Self {
            replicas: Vec::with_capacity(ids.len()),
            ids,
            dirs: vec![DirUsage::default(); log_manager.dirs.len()],
            log_manager,
            number: self.number + 1,
            at,
            ..Self::default()
        };
        next.window_started_at = if next.starts_window() { at } else { self.window_started_at };
        next
    }

    fn starts_window(&self) -> bool {
        self.number % WINDOW_SAMPLES == 1
    }

    /// Adds the snapshot of the next one of `ids`.
    fn push(&mut self, snapshot: ReplicaSnapshot, previous: &Self) {
        let position = self.replicas.len();
        let id = self.ids[position];
        self.offline_count += usize::from(snapshot == ReplicaSnapshot::Offline);
        self.unopened_count += usize::from(snapshot == ReplicaSnapshot::Unopened);

        let ReplicaSnapshot::Open(mut log) = snapshot else { return self.replicas.push(None) };
        self.corrupt_ranges
            .extend(std::mem::take(&mut log.corrupt_ranges).into_iter().map(|range| (id, range)));

        if let Some(dir) = self.dirs.get_mut(log.log_dir as usize) {
            dir.size = dir.size.saturating_add(log.size);
            dir.uncleanable_count += usize::from(log.is_uncleanable);
        }
        if let Some(state) = log.oldest_transaction.as_deref() {
            self.transactions.push(previous.track(id, *state, self.at));
        }

        // The assignment rarely changes, so the replica is usually at the same position as in the previous
        // sample.
        let before = match previous.ids.get(position) {
            Some(same) if *same == id => previous.replicas[position].as_ref(),
            _ => previous.get(id),
        };

        let rate = |start: Offset, since: Monotonic| {
            let count = log.log_end_offset.0.saturating_sub(start.0).max(0);
            count as f32 / self.at.since(since).as_secs_f32().max(0.001)
        };
        let records_in_rate = before.map_or(0.0, |earlier| rate(earlier.log.log_end_offset, previous.at));

        // Only a replica that is still the leader keeps its windows (see `Replica::window_rates`).
        let mut window_rates = [None; 2];
        let mut window_start = None;
        if log.is_leader
            && let Some(earlier) = before
        {
            window_rates = earlier.window_rates;
            window_start = earlier.window_start;
        }
        if log.is_leader && self.starts_window() {
            window_rates =
                [window_start.map(|start| rate(start, previous.window_started_at)), window_rates[0]];
            window_start = Some(log.log_end_offset);
        }

        let tiering =
            Tiering::of(&log, before.and_then(|earlier| earlier.tiering.as_deref()), self.at).map(Box::new);
        self.replicas.push(Some(Replica { log, records_in_rate, window_rates, window_start, tiering }));
    }

    /// Returns a transaction of the next sample, with the history that this sample has of it.
    fn track(&self, partition: PartitionId, state: OpenTransaction, at: Monotonic) -> TrackedTransaction {
        let found = self.transactions.binary_search_by_key(&partition, |tracked| tracked.partition).ok();
        let same = found.map(|index| &self.transactions[index]).filter(|tracked| {
            (tracked.state.producer_id, tracked.state.first_offset) == (state.producer_id, state.first_offset)
        });

        // A new record changes the state, and so ends the idle time.
        let idle = same.filter(|tracked| tracked.state == state);
        TrackedTransaction {
            partition,
            state,
            first_seen: same.map_or(at, |tracked| tracked.first_seen),
            idle_samples: idle.map_or(0, |tracked| tracked.idle_samples.saturating_add(1)),
        }
    }
}

/// Returns the snapshots of the first of `ids`, and the time that taking them took.
fn read_page(shard: &Shard, ids: &[PartitionId]) -> (Vec<ReplicaSnapshot>, Duration) {
    let started = Instant::now();
    let page = ids.iter().take(PAGE_REPLICAS_MAX).map(|id| shard.replica_snapshot(*id)).collect();
    (page, started.elapsed())
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::{ProducerId, TopicId};

    use super::*;

    const ID: PartitionId = PartitionId { topic_id: TopicId::ZERO, partition: 0 };

    /// Returns the sample one second after `previous`.
    fn next(previous: &ShardSample, log: LogSnapshot) -> ShardSample {
        let at = previous.at + Duration::from_secs(1);
        let mut sample = previous.successor(Arc::new([ID]), LogManagerSnapshot::default(), at);
        sample.push(ReplicaSnapshot::Open(log), previous);
        sample
    }

    #[test]
    fn window_rates_count_only_windows_of_unbroken_leadership() {
        let mut sample = ShardSample::default();
        let mut advance = |count, is_leader| {
            for _ in 0..count {
                let log_end_offset = Offset(sample.number.cast_signed() * 10);
                sample = next(&sample, LogSnapshot { is_leader, log_end_offset, ..LogSnapshot::default() });
            }
            sample.get(ID).map(|it| (it.records_in_rate, it.window_rates)).unwrap()
        };
        assert_eq!(advance(1, true), (0.0, [None, None]));
        assert_eq!(advance(12, true), (10.0, [Some(10.0), None]));
        assert_eq!(advance(12, true), (10.0, [Some(10.0), Some(10.0)]));
        assert_eq!(advance(1, false), (10.0, [None, None]));
        assert_eq!(advance(23, true), (10.0, [Some(10.0), None]));
    }

    #[test]
    fn transaction_is_idle_until_it_gets_a_record_and_ages_until_it_ends() {
        let mut sample = ShardSample::default();
        let mut observe = |first_offset, last_sequence| {
            let producer_id = ProducerId(7);
            let first_offset = Offset(first_offset);
            let state = OpenTransaction { producer_id, first_offset, last_sequence };
            sample =
                next(&sample, LogSnapshot { oldest_transaction: Some(state.into()), ..Default::default() });
            (
                sample.at.since(sample.transactions[0].first_seen).as_secs(),
                sample.transactions[0].idle_samples,
            )
        };
        let observed = [observe(5, 0), observe(5, 0), observe(5, 0), observe(5, 1), observe(9, 1)];
        assert_eq!(observed, [(0, 0), (1, 1), (2, 2), (3, 0), (0, 0)]);
    }
}
