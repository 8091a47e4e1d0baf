//! The periodic backups from which `ottla restore` rebuilds topics, configs, ACLs and group offsets.
//!
//! The leader of the first metadata partition writes the cluster's, and each group coordinator its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::topic_name::{CONSUMER_OFFSETS, REMOTE_LOG_METADATA};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::remote::RemoteError;
use ottla_storage::remote::backup::{ClusterBackup, OffsetsBackup, Owner};

use super::{RemoteLogManager, SETUP_INTERVAL, start_write};
use crate::shard::context::ShardContext;
use crate::shard::job::remote::Write;
use crate::shard::replica::ReplicaManager;

/// Maximum time between a change of the tiered topics, configs or ACLs and the next backup.
const CHANGE_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Backups {
    next_run: Monotonic,
    /// The last backup of the cluster that this shard wrote. An equal one is skipped.
    cluster: Option<Arc<ClusterBackup>>,
    /// The owner under which a backup of the cluster is being written.
    cluster_in_flight: Option<Owner>,
    /// `true` if the coordinators' offsets should be collected.
    are_offsets_due: bool,
    /// The end of the last backup of each partition of `__consumer_offsets`.
    offsets: BTreeMap<i32, Offset>,
    /// The owner under which each partition's backup is being written.
    offsets_in_flight: BTreeMap<i32, Owner>,
}

impl Backups {
    pub fn new(next_run: Monotonic) -> Self {
        Self {
            next_run,
            cluster: None,
            cluster_in_flight: None,
            are_offsets_due: false,
            offsets: BTreeMap::new(),
            offsets_in_flight: BTreeMap::new(),
        }
    }

    /// Brings the next backup forward. Until it is written, a restore omits a new tiered topic, and expects
    /// the objects of a deleted one.
    pub fn on_metadata_changed(&mut self, now: Now) {
        self.next_run = self.next_run.min(now.mono + CHANGE_DELAY);
    }

    /// Makes all backups due, because they have a new directory.
    pub fn forget_written(&mut self, now: Now) {
        self.cluster = None;
        self.offsets = BTreeMap::new();
        self.next_run = now.mono;
    }

    pub fn deadline(&self) -> Monotonic {
        if self.are_offsets_due { Monotonic(0) } else { self.next_run }
    }
}

impl RemoteLogManager {
    /// Starts the backup of the cluster, and makes those of the offsets due, if the interval has passed.
    pub(super) fn run_cluster_backup(&mut self, cx: &mut ShardContext, now: Now) {
        if self.backups.next_run > now.mono {
            return;
        }

        // Without the right to write, try again soon.
        let owner = self.owner(cx, now);
        let interval = cx.config.remote_storage.backup_interval;
        let backups = &mut self.backups;
        backups.next_run = now.mono + if owner.is_some() { interval } else { interval.min(SETUP_INTERVAL) };
        let Some(owner) = owner else { return };
        backups.are_offsets_due = true;

        // Only shard 0 of the broker that leads the first metadata partition writes the cluster's backup. The
        // others forget their last one, which may not be the newest when they lead again.
        if cx.id.0 != 0 || !cx.led_partitions(REMOTE_LOG_METADATA).contains(&0) {
            backups.cluster = None;
        } else if backups.cluster_in_flight.is_none() {
            backups.cluster_in_flight = Some(owner.clone());
            let image = Arc::clone(&cx.image);
            let previous = backups.cluster.clone();
            let defaults = Box::new(cx.config.topic_config.clone());
            start_write(cx, owner, Write::ClusterBackup { image, defaults, previous, now: now.wall });
        }
    }

    pub(super) fn on_cluster_backed_up(&mut self, result: Result<Arc<ClusterBackup>, RemoteError>, now: Now) {
        // A backup under the previous owner is not in the directory of the current one.
        let is_current = self.backups.cluster_in_flight.take().is_some_and(|owner| self.claim.is_of(&owner));
        let written = result.inspect_err(|error| self.on_write_failed("back up the metadata", error, now));
        self.backups.cluster = if is_current { written.ok() } else { None };
    }

    /// Returns the partitions of `__consumer_offsets` whose backup is due.
    pub fn take_due_offsets(&mut self, cx: &ShardContext, replicas: &ReplicaManager) -> Vec<i32> {
        let backups = &mut self.backups;
        if !std::mem::take(&mut backups.are_offsets_due) {
            return Vec::new();
        }
        let Some(topic) = cx.image.topics.by_name(CONSUMER_OFFSETS) else { return Vec::new() };

        let mut due = Vec::new();
        for &index in topic.partitions.keys() {
            let id = PartitionId { topic_id: topic.id, partition: index };
            let Some(partition) = replicas.partition(id) else { continue };
            if !partition.is_leader() || !partition.is_high_watermark_current() {
                continue;
            }

            // A partition needs a backup only if it has committed records since its last one.
            let written_end = backups.offsets.get(&index).copied().unwrap_or(Offset::ZERO);
            if partition.high_watermark() > written_end && !backups.offsets_in_flight.contains_key(&index) {
                due.push(index);
            }
        }
        due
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
            self.backups.offsets_in_flight.insert(partition, owner.clone());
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
        // A backup under the previous owner is not in the directory of the current one.
        let is_current =
            self.backups.offsets_in_flight.remove(&partition).is_some_and(|owner| self.claim.is_of(&owner));
        match result {
            Ok(()) if is_current => {
                self.backups.offsets.insert(partition, end);
            }
            Ok(()) => {}
            Err(error) => self.on_write_failed("back up group offsets", &error, now),
        }
    }
}
