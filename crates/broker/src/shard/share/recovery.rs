//! Recovery of the dead letters that a previous leader has left unwritten.
//!
//! A share partition is normally loaded by its first fetch, so in Kafka such dead letters wait until a member
//! fetches again. Here a new leader loads the share partitions of every group that has a dead-letter topic.
//! It does not know the groups' subscriptions, so it first reads state summaries, one group at a time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_state::{Operation, SharePartitionKey, ShareStateRequest, ShareStateResponse};
use ottla_metadata::image::ConfigResourceType;
use ottla_metadata::topic_name::{INTERNAL_TOPICS, SHARE_GROUP_STATE};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::persister::{self, Purpose};
use super::{SharePartitionManager, partitions};
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;

/// Time from a metadata change or a failure to the next scan. It merges a burst of leader changes.
const SCAN_DELAY: Duration = Duration::from_secs(2);

/// The recovery state of one shard.
pub(super) struct Recovery {
    /// The time of the next scan, or [`Monotonic::NEVER`].
    pub scan_at: Monotonic,
    /// The led partitions at the last scan.
    scanned: BTreeMap<PartitionId, LeaderEpoch>,
    /// The share partitions whose summary, load or state write failed, by group. The next scan repeats them.
    failed: BTreeMap<Arc<str>, Vec<PartitionId>>,
    /// The summaries to read. The first element is in flight.
    queue: VecDeque<(Arc<str>, Arc<[PartitionId]>)>,
}

impl Default for Recovery {
    fn default() -> Self {
        Self {
            scan_at: Monotonic::NEVER,
            scanned: BTreeMap::new(),
            failed: BTreeMap::new(),
            queue: VecDeque::new(),
        }
    }
}

impl Recovery {
    /// Schedules a scan for partitions with a new leader epoch.
    pub fn schedule_scan(&mut self, now: Now) {
        self.scan_at = self.scan_at.min(now.mono + SCAN_DELAY);
    }

    /// Schedules another load of a share partition, if its group has a dead-letter topic.
    pub fn retry(&mut self, cx: &ShardContext, group: &Arc<str>, id: PartitionId, now: Now) {
        if cx.dead_letter_topic(group).is_some() {
            self.failed.entry(Arc::clone(group)).or_default().push(id);
            self.schedule_scan(now);
        }
    }
}

/// Queues the share partitions that may have unwritten dead letters, if a scan is due.
pub(super) fn scan(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    now: Now,
) {
    let recovery = &mut share.recovery;
    if recovery.scan_at > now.mono {
        return;
    }

    // The summaries of the previous scan must all be read first.
    recovery.scan_at = Monotonic::NEVER;
    if !recovery.queue.is_empty() {
        return recovery.schedule_scan(now);
    }

    // Repeat the share partitions that have failed.
    recovery
        .queue
        .extend(std::mem::take(&mut recovery.failed).into_iter().map(|(group, ids)| (group, ids.into())));

    // Add the partitions with a new leader epoch, for each group that has a dead-letter topic.
    let groups = cx.image.configs.iter().map(|(resource, _)| resource);
    let groups = groups.filter(|resource| {
        resource.kind == ConfigResourceType::Group && cx.dead_letter_topic(&resource.name).is_some()
    });
    let groups: Vec<Arc<str>> = groups.map(|resource| Arc::from(&*resource.name)).collect();
    if !groups.is_empty() && cx.image.topics.by_name(SHARE_GROUP_STATE).is_some() {
        let led = replicas
            .partitions()
            .filter(|partition| partition.is_leader() && !INTERNAL_TOPICS.contains(&&**partition.topic()));
        let led = led.map(|partition| (partition.id(), partition.leader_epoch())).collect_map();
        let new = led.iter().filter(|(id, epoch)| recovery.scanned.get(id) != Some(epoch));
        let new: Arc<[PartitionId]> = new.map(|(id, _)| *id).collect();
        recovery.scanned = led;
        if !new.is_empty() {
            recovery.queue.extend(groups.into_iter().map(|group| (group, Arc::clone(&new))));
        }
    }

    read_summaries(share, cx);
}

/// Reads the summaries of the first group in the queue.
fn read_summaries(share: &mut SharePartitionManager, cx: &mut ShardContext) {
    if cx.is_stopping {
        return;
    }
    let Some((group, ids)) = share.recovery.queue.front() else { return };

    let requests = ids.iter().map(|id| ShareStateRequest {
        key: SharePartitionKey { group: Arc::clone(group), topic_id: id.topic_id, partition: id.partition },
        operation: Operation::ReadSummary,
    });
    let requests = requests.collect();
    persister::call(share, cx, Purpose::Recovery, requests);
}

/// Loads the share partitions that have a state, and continues with the next group.
pub(super) fn on_summaries(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &ReplicaManager,
    summaries: impl Iterator<Item = (ShareStateRequest, ShareStateResponse)>,
    now: Now,
) {
    for (ShareStateRequest { key, .. }, response) in summaries {
        let id = PartitionId { topic_id: key.topic_id, partition: key.partition };
        let is_led = replicas.partition(id).is_some_and(|partition| partition.is_leader());
        if !is_led || cx.is_stopping || cx.dead_letter_topic(&key.group).is_none() {
            continue;
        }

        // A share partition without a start offset was never used, so it has no dead letters.
        match response {
            ShareStateResponse::Summary(summary) if summary.start_offset == Offset::UNKNOWN => {}
            ShareStateResponse::Summary(_) => partitions::recover(share, cx, replicas, id, &key.group),
            _ => share.recovery.retry(cx, &key.group, id, now),
        }
    }

    share.recovery.queue.pop_front();
    read_summaries(share, cx);
}
