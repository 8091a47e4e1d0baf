//! The replicas and disks of this node, and the replication state of the cluster.
//!
//! Offsets and sizes come from the latest sample. Leaders and ISRs come from the current metadata image,
//! which is scanned only when a query or a scrape needs it.

mod corruption;
mod disks;
mod findings;
mod forecast;
mod metrics;
mod queries;
pub(crate) mod replicas;
pub(crate) mod replication;
mod scrubber;
mod tiering;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::types::PartitionId;
use tokio::sync::oneshot;

use self::disks::Disks;
use self::replicas::{Replicas, ShardSample, assigned_partitions};
use crate::Monitor;
use crate::sources::Sources;

/// Maximum time for which a query waits for a sample of every replica.
const COMPLETION_TIME_MAX: Duration = Duration::from_secs(1);
/// Time between two checks of something that the start of a node completes.
pub(crate) const RESAMPLE_DELAY: Duration = Duration::from_millis(50);

/// The latest sample of the replicas and disks.
#[derive(Default)]
pub(crate) struct Partitions {
    latest: Mutex<Arc<Replicas>>,
    /// The latest periodic sample. Every sample follows it, because rates and windows count periods. Its lock
    /// allows one sample at a time.
    periodic: tokio::sync::Mutex<Arc<Replicas>>,
    /// The time at which a query first needed an extra sample.
    first_completion_at: OnceLock<Instant>,
    assignment: Mutex<Option<Assignment>>,
    disks: Disks,
}

/// The partitions of each shard according to an image.
#[derive(Clone)]
struct Assignment {
    image: Arc<MetadataImage>,
    shards: Vec<Arc<[PartitionId]>>,
}

impl Partitions {
    /// Takes the periodic sample of all data shards, and starts a measurement of each disk.
    pub async fn sample(&self, monitor: &Monitor) {
        let sources = &monitor.sources;
        let Some(assignment) = self.current_assignment(sources).await else { return };

        let mut periodic = self.periodic.lock().await;
        *periodic = self.sample_after(&periodic, sources, assignment).await;
        self.disks.measure(&periodic, &sources.host);
    }

    /// Takes extra samples if the latest one lacks a replica, as it does directly after a start. Blocks for
    /// at most [`COMPLETION_TIME_MAX`], while logs are being opened.
    pub fn complete_sample(monitor: &Arc<Monitor>) {
        let monitor = Arc::clone(monitor);
        let (sender, has_ended) = oneshot::channel();

        // `Handle::block_on` would panic if the runtime shuts down meanwhile.
        tokio::spawn(async move {
            let sampling = monitor.partitions.sample_until_opened(&monitor.sources);
            let _ = sender.send(tokio::time::timeout(COMPLETION_TIME_MAX, sampling).await);
        });
        let _ = has_ended.blocking_recv();
    }

    async fn sample_until_opened(&self, sources: &Sources) {
        while let Some(assignment) = self.current_assignment(sources).await
            && !self.latest().covers(&assignment.shards)
        {
            let replicas = self.sample_after(&*self.periodic.lock().await, sources, assignment).await;

            // Queries are served one at a time, so only the first ones may wait.
            let first_at = *self.first_completion_at.get_or_init(Instant::now);
            if replicas.unopened_count() == 0 || first_at.elapsed() > COMPLETION_TIME_MAX {
                return;
            }
            tokio::time::sleep(RESAMPLE_DELAY).await;
        }
    }

    /// Takes the sample that follows `previous`, and makes it the latest.
    async fn sample_after(
        &self,
        previous: &Replicas,
        sources: &Sources,
        assignment: Assignment,
    ) -> Arc<Replicas> {
        let started = Instant::now();

        // A shard that does not respond keeps its latest sample.
        let latest = self.latest();
        let shards = assignment.shards.into_iter().enumerate().map(|(shard, ids)| {
            let previous = previous.shards.get(shard).cloned().unwrap_or_default();
            let latest = latest.shards.get(shard).cloned().unwrap_or_default();
            async move {
                ShardSample::take(sources, shard, ids, &previous, &latest).await.map_or(latest, Arc::new)
            }
        });
        let replicas = Arc::new(Replicas { shards: join_all(shards).await });

        let page_time_max = replicas.shards.iter().map(|shard| shard.page_time_max).max().unwrap_or_default();
        tracing::trace!(elapsed = ?started.elapsed(), ?page_time_max, "sampled the replicas");
        *lock(&self.latest) = Arc::clone(&replicas);
        replicas
    }

    /// Returns the latest sample. It is empty until the node has started.
    pub fn latest(&self) -> Arc<Replicas> {
        Arc::clone(&lock(&self.latest))
    }

    /// Returns `None` while the node has no data shards.
    async fn current_assignment(&self, sources: &Sources) -> Option<Assignment> {
        if sources.data_shards().is_empty() {
            return None;
        }

        let image = sources.image();
        let cached = lock(&self.assignment).clone();
        if let Some(cached) = cached.as_ref().filter(|assignment| Arc::ptr_eq(&assignment.image, &image)) {
            return Some(cached.clone());
        }

        let node = sources.config.node.id;
        let shard_count = u16::try_from(sources.shard_count).ok()?;
        let update = move || {
            // The comparison skips what the images share, and most images differ only in their offset.
            let unchanged = cached
                .filter(|assignment| assignment.image.topics == image.topics)
                .map(|assignment| assignment.shards);
            let shards = unchanged.unwrap_or_else(|| assigned_partitions(&image, node, shard_count));
            Assignment { image, shards }
        };

        let assignment = tokio::task::spawn_blocking(update).await.ok()?;
        *lock(&self.assignment) = Some(assignment.clone());
        Some(assignment)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
