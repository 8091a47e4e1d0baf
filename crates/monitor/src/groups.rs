//! The groups of this node's coordinators, and their lag.
//!
//! A sample reads the groups from the shards, then the end offsets from the partitions' leaders, and then the
//! timestamps of the first unread records that are not cached. Each step has a timeout, and whatever it does
//! not return is unknown in this sample. The result is immutable, so queries hold no lock.

mod collection;
mod findings;
mod group;
mod history;
mod leaders;
mod metrics;
mod partition;
mod peers;
mod queries;
mod share_states;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ottla_coordinator::partitioner::partition_for;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::CONSUMER_OFFSETS;
use ottla_protocol::types::BrokerId;

pub(crate) use self::findings::{group_word, quote};
use self::group::Group;
use self::leaders::Leaders;
use crate::Monitor;

/// Maximum time to wait for one call to a shard.
const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Time by which a sample may be late before the previous one is no longer served.
const SAMPLE_DELAY_MAX: Duration = Duration::from_secs(20);

/// The latest sample, and the means to take the next one.
#[derive(Default)]
pub(crate) struct Groups {
    latest: Mutex<Option<Arc<Sample>>>,
    leaders: Leaders,
}

/// The groups at one time.
struct Sample {
    /// The groups, by id.
    groups: Vec<Group>,
    node: BrokerId,
    interval: Duration,
    expires_at: Instant,
}

impl Groups {
    pub async fn sample(&self, monitor: &Monitor) {
        let sources = &monitor.sources;
        let started = Instant::now();
        let previous = self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone();

        // Without groups there is nothing to ask the leaders, so the connections to them are closed.
        let shards = collection::read_shards(sources).await;
        let is_empty = shards.iter().all(|shard| shard.as_ref().is_some_and(Vec::is_empty));
        let groups = if is_empty { Some(Vec::new()) } else { self.measure(monitor, shards, previous).await };
        if is_empty {
            self.leaders.peers.close_all();
        } else if let Some(groups) = &groups {
            tracing::debug!(groups = groups.len(), elapsed = ?started.elapsed(), "sampled groups");
        }

        let interval = sources.config.monitor.interval;
        let expires_at = Instant::now() + interval + SAMPLE_DELAY_MAX;
        let sample =
            groups.map(|groups| Sample { groups, node: sources.config.node.id, interval, expires_at });

        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let replaced = std::mem::replace(&mut *latest, sample.map(Arc::new));
        if let Some(replaced) = replaced.filter(|replaced| !replaced.groups.is_empty()) {
            // Freeing 10,000 groups takes milliseconds.
            tokio::task::spawn_blocking(move || drop(replaced));
        }
    }

    /// Returns the groups with their lag, or `None` if the runtime is shutting down.
    async fn measure(
        &self,
        monitor: &Monitor,
        shards: Vec<collection::ShardGroups>,
        previous: Option<Arc<Sample>>,
    ) -> Option<Vec<Group>> {
        let sources = &monitor.sources;
        let image = monitor.sources.image();

        let (mut groups, partitions, share_partitions) = blocking({
            let image = Arc::clone(&image);
            move || {
                let groups =
                    collection::merge(shards, previous.as_ref().map_or(&[], |sample| &sample.groups), &image);
                let partitions = group::partitions_of(&groups);
                let keys = share_states::keys(&groups, &image);
                (groups, partitions, keys)
            }
        })
        .await?;

        // The offsets are read before the ends, so that no offset is beyond its end.
        let states = share_states::read(sources, &self.leaders.peers, &image, share_partitions).await;
        let ranges = self.leaders.ranges(sources, &image, &partitions).await;

        // The ends show which partitions have unread records. A second query gets the timestamps of those
        // that are not cached.
        let (mut groups, lookups) = blocking(move || {
            share_states::apply(&mut groups, &states);
            group::apply_ranges(&mut groups, &partitions, ranges);
            let lookups = group::lookups_of(&groups);
            (groups, lookups)
        })
        .await?;
        let found = self.leaders.ranges(sources, &image, &lookups).await;

        let now = sources.host.now().wall.0;
        let interval = sources.config.monitor.interval;
        blocking(move || {
            group::apply_lookups(&mut groups, &lookups, &found);
            let limits = history::Limits::new(interval, groups.len());
            groups.iter_mut().for_each(|group| group.advance(now, limits));
            groups
        })
        .await
    }

    /// Returns `true` if the latest sample is too old to be served.
    pub fn is_overdue(&self) -> bool {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.as_ref().is_some_and(|sample| sample.expires_at <= Instant::now())
    }

    /// Returns the latest sample, unless it is too old.
    fn latest(&self) -> Option<Arc<Sample>> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone();
        latest.filter(|sample| Instant::now() < sample.expires_at)
    }
}

impl Sample {
    /// Returns the groups that this node still coordinates according to `image`.
    fn coordinated<'a>(&'a self, image: &'a MetadataImage) -> impl Iterator<Item = &'a Group> {
        self.groups.iter().filter(|group| self.is_coordinator(image, group))
    }

    fn is_coordinator(&self, image: &MetadataImage, group: &Group) -> bool {
        leader_for(image, CONSUMER_OFFSETS, &group.id).is_some_and(|(leader, _)| leader == self.node)
    }
}

/// Returns the leader and the index of the partition of an internal topic to which `key` belongs.
fn leader_for(image: &MetadataImage, topic: &str, key: &str) -> Option<(BrokerId, i32)> {
    let topic = image.topics.by_name(topic)?;
    let count = i32::try_from(topic.partitions.len()).ok().filter(|count| *count > 0)?;
    let index = partition_for(key, count);
    Some((topic.partition(index).filter(|partition| partition.has_leader())?.leader, index))
}

/// Runs work that grows with the number of groups on another thread, because the probes share this one.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::task::spawn_blocking(work).await.ok()
}
