//! The copies of the shards' counters.
//!
//! A shard that does not respond in time is represented by its previous copy, so sums never decrease.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::metrics::{ShardMetrics, TopicCounters};
use ottla_broker::shard::Shard;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{Offset, TopicId};

use crate::control_plane::ControlPlane;
use crate::sources::Sources;

/// Maximum wait for one read of a shard. Prometheus' default timeout for a whole scrape is 10 s.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of topics that a shard copies at once.
const PAGE_TOPICS: usize = 2048;

/// The latest copy of each shard's counters, by shard id.
pub(crate) struct Counters {
    slots: Vec<Slot>,
}

#[derive(Default)]
struct Slot {
    /// Held from the start of a read until its result is stored. Results are therefore stored in order, and
    /// reads do not pile up in the inbox of a blocked shard.
    reading: Arc<tokio::sync::Mutex<()>>,
    latest: Mutex<ShardReading>,
    topics: Mutex<BTreeMap<TopicId, TopicCounters>>,
}

/// The counters of one shard.
#[derive(Clone, Default)]
pub(crate) struct ShardReading {
    pub metrics: Arc<ShardMetrics>,
    /// Time in which the shard's thread was working.
    pub busy_time: Duration,
    /// Offset of the last metadata record that the shard has applied, or `None` before its first reading.
    pub metadata_offset: Option<Offset>,
    /// `true` if the shard is running and has not responded, so that the other fields are older.
    pub is_blocked: bool,
}

/// The counters of a node at one time.
#[derive(Default)]
pub(crate) struct Reading {
    pub at: Monotonic,
    /// All shards: first the data shards, then the controller shard if there is one.
    pub shards: Vec<ShardReading>,
    /// The sum of all shards.
    pub total: ShardMetrics,
    pub control_plane: ControlPlane,
}

impl Reading {
    /// Returns the offset of the last metadata record that the control plane and all shards have applied.
    /// `published` is the last image that the shards were sent, and must not be older than this reading.
    pub fn applied_metadata_offset(&self, published: &MetadataImage) -> Offset {
        let offsets = self.shards.iter().map(|shard| shard.metadata_offset.unwrap_or(Offset::UNKNOWN));
        let in_all_shards = offsets.min().unwrap_or(Offset::UNKNOWN);
        if in_all_shards < published.provenance.last_contained_offset {
            return in_all_shards;
        }

        // The shards get no image for records that change nothing, such as the quorum's control records.
        let in_control_plane = self.control_plane.status.last_applied_offset.unwrap_or(Offset::UNKNOWN);
        in_all_shards.max(in_control_plane)
    }
}

impl Counters {
    pub fn new(sources: &Sources) -> Self {
        Self { slots: (0..sources.total_shard_count).map(|_| Slot::default()).collect() }
    }

    /// Reads the current counters, except those of single topics.
    pub async fn read(&self, sources: &Sources) -> Reading {
        let reads = self.slots.iter().enumerate().map(async |(index, slot)| {
            let copy = |shard: &Shard| {
                // Tokio measures the time between the thread's waits anyway, so requests pay nothing for it.
                let busy_time = tokio::runtime::Handle::current().metrics().worker_total_busy_duration(0);
                ShardReading {
                    metrics: Arc::new(shard.metrics()),
                    busy_time,
                    metadata_offset: Some(shard.metadata_offset()),
                    is_blocked: false,
                }
            };

            let is_running = sources.data_shards().contains(&index) || index >= sources.shard_count;

            // A shard that does not respond keeps its previous copy.
            let store = |reading| *lock(&slot.latest) = reading;
            let is_blocked = is_running && slot.read(sources, index, copy, store).await.is_none();
            ShardReading { is_blocked, ..lock(&slot.latest).clone() }
        });
        let shards = join_all(reads).await;

        let mut total = ShardMetrics::default();
        shards.iter().for_each(|shard| total.add(&shard.metrics));

        let control_plane = sources.control_plane.borrow().clone();
        Reading { at: sources.host.now().mono, shards, total, control_plane }
    }

    /// Updates the counters that [`Self::topics`] returns.
    pub async fn read_topics(&self, sources: &Sources) {
        let reads = sources.data_shards().map(async |index| {
            let slot = &self.slots[index];
            let mut after = None;
            loop {
                let copy = move |shard: &Shard| shard.topic_metrics(after).take(PAGE_TOPICS).collect();
                let store = |page: Vec<(TopicId, TopicCounters)>| {
                    lock(&slot.topics).extend(page.iter().copied());

                    // Only a full page can be followed by another one. It continues after the page's last id.
                    page.get(PAGE_TOPICS - 1).map(|(id, _)| *id)
                };
                after = slot.read(sources, index, copy, store).await.flatten();
                if after.is_none() {
                    break;
                }
            }
        });
        join_all(reads).await;
    }

    /// Returns the counters of each topic by name, and drops those of topics that `image` lacks. It takes
    /// long with many topics.
    pub fn topics(&self, image: &MetadataImage) -> BTreeMap<Arc<str>, TopicCounters> {
        let mut by_name = BTreeMap::<_, TopicCounters>::new();
        for slot in &self.slots {
            lock(&slot.topics).retain(|id, counters| {
                let Some(topic) = image.topics.by_id(*id) else { return false };
                by_name.entry(Arc::clone(&topic.name)).or_default().add(counters);
                true
            });
        }
        by_name
    }
}

impl Slot {
    /// Runs `copy` on a shard and passes its result to `store`. Returns `None` if the shard does not respond.
    async fn read<T: Send + 'static, R>(
        &self,
        sources: &Sources,
        index: usize,
        copy: impl FnOnce(&Shard) -> T + Send + 'static,
        store: impl FnOnce(T) -> R,
    ) -> Option<R> {
        let reading = async {
            let guard = Arc::clone(&self.reading).lock_owned().await;

            // The guard travels to the shard and back. After a timeout, the lock thus stays held until the
            // shard has run the function.
            sources.read_shard(index, move |shard, _| (copy(shard), guard)).await
        };
        let (copied, _guard) = tokio::time::timeout(READ_TIMEOUT, reading).await.ok()??;
        Some(store(copied))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
