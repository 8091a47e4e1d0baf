//! The periodic backups from which `ottla restore` rebuilds topics, configs, ACLs and group offsets.
//!
//! The leader of the first metadata partition writes the cluster's, and each group coordinator its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::remote::RemoteError;
use ottla_storage::remote::backup::{ClusterBackup, OffsetsBackup};

use super::{RemoteLogManager, SETUP_INTERVAL, start_write};
use crate::config::internal_topics::CONSUMER_OFFSETS;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::Write;
use crate::shard::replica::ReplicaManager;

/// Maximum time between a change of the tiered topics, configs or ACLs and the next backup.
const CHANGE_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Backups {
    next_run: Monotonic,
    /// The last backup of the cluster that this shard wrote. An equal one is skipped.
    cluster: Option<Arc<ClusterBackup>>,
    is_cluster_in_flight: bool,
    /// `true` if the coordinators' offsets should be collected.
    are_offsets_due: bool,
    /// The end of the last backup of each partition of `__consumer_offsets`.
    offsets: BTreeMap<i32, Offset>,
    offsets_in_flight: BTreeSet<i32>,
}

impl Backups {
    pub fn new(next_run: Monotonic) -> Self {
        let (offsets, offsets_in_flight) = Default::default();
        Self {
            next_run,
            cluster: None,
            is_cluster_in_flight: false,
            are_offsets_due: false,
            offsets,
            offsets_in_flight,
        }
    }

    /// Advances the next backup. Until it is written, a restore omits a new tiered topic, and expects the
    /// objects of a deleted one.
    pub fn on_metadata_changed(&mut self, now: Now) {
        self.next_run = self.next_run.min(now.mono + CHANGE_DELAY);
    }

    /// Makes all backups due, because they have a new directory.
    pub fn forget_written(&mut self, now: Now) {
        (self.cluster, self.offsets, self.next_run) = (None, BTreeMap::new(), now.mono);
    }

    pub fn deadline(&self) -> Monotonic {
        if self.are_offsets_due { Monotonic(0) } else { self.next_run }
    }
}

impl RemoteLogManager {
    pub(super) fn run_cluster_backup(&mut self, cx: &mut ShardContext, now: Now) {
        if self.backups.next_run > now.mono {
            return;
        }
        let (owner, interval, backups) =
            (self.owner(cx, now), cx.config.remote_storage.backup_interval, &mut self.backups);
        backups.next_run = now.mono + if owner.is_some() { interval } else { interval.min(SETUP_INTERVAL) };
        let Some(owner) = owner else { return };
        backups.are_offsets_due = true;
        if cx.id.0 != 0 || !cx.led_partitions(REMOTE_LOG_METADATA).contains(&0) {
            backups.cluster = None;
        } else if !std::mem::replace(&mut backups.is_cluster_in_flight, true) {
            let (image, previous) = (Arc::clone(&cx.image), backups.cluster.clone());
            let defaults = Box::new(cx.config.topic_config.clone());
            start_write(cx, owner, Write::ClusterBackup { image, defaults, previous, now: now.wall });
        }
    }

    pub(super) fn on_cluster_backed_up(&mut self, result: Result<Arc<ClusterBackup>, RemoteError>, now: Now) {
        self.backups.is_cluster_in_flight = false;
        self.backups.cluster =
            result.inspect_err(|it| self.on_write_failed("back up the metadata", it, now)).ok();
    }

    /// Returns the partitions of `__consumer_offsets` whose backup is due.
    pub fn take_due_offsets(&mut self, cx: &ShardContext, replicas: &ReplicaManager) -> Vec<i32> {
        let backups = &mut self.backups;
        if !std::mem::take(&mut backups.are_offsets_due) {
            return Vec::new();
        }
        let Some(topic) = cx.image.topics.by_name(CONSUMER_OFFSETS) else { return Vec::new() };
        let local = topic
            .partitions
            .keys()
            .filter_map(|it| replicas.partition(PartitionId { topic_id: topic.id, partition: *it }));
        let led = local.filter(|it| it.is_leader() && it.is_high_watermark_current());
        let is_due = |(index, end): &(i32, Offset)| {
            *end > backups.offsets.get(index).copied().unwrap_or(Offset::ZERO)
                && !backups.offsets_in_flight.contains(index)
        };
        led.map(|partition| (partition.id().partition, partition.high_watermark()))
            .filter(is_due)
            .map(|it| it.0)
            .collect()
    }

    /// Writes the offsets of the coordinator of `partition`, which include all records below `end`.
    pub fn back_up_offsets(
        &mut self,
        cx: &mut ShardContext,
        (partition, end): (i32, Offset),
        backup: OffsetsBackup,
        now: Now,
    ) {
        if let Some(owner) = self.owner(cx, now) {
            self.backups.offsets_in_flight.insert(partition);
            let backup = OffsetsBackup { timestamp_ms: now.wall.0, ..backup };
            start_write(cx, owner, Write::OffsetsBackup { partition, end, backup });
        }
    }

    pub(super) fn on_offsets_backed_up(
        &mut self,
        partition: i32,
        end: Offset,
        result: Result<(), RemoteError>,
        now: Now,
    ) {
        self.backups.offsets_in_flight.remove(&partition);
        match result {
            Ok(()) => self.backups.offsets.extend([(partition, end)]),
            Err(error) => self.on_write_failed("back up group offsets", &error, now),
        }
    }
}
