//! The trash gives way when a disk fills. The first shard measures the directories of all shards, and asks
//! the controller to erase whole entries, so that the trash never lists a topic that cannot be restored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::disk_space;
use ottla_metadata::trash::{self, Occupant, select_evictions};
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::TopicId;
use ottla_storage::StorageError;
use ottla_storage::io::DiskSpace;
use ottla_storage::trash::TrashSizes;

use crate::request::ShardId;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::log_manager::dirs::LogDirs;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// Time between two checks of the free space, while the trash is not empty.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time after a measurement that the controller gets to erase the entries. An earlier check would find the
/// disk still full, and would erase more of them.
const REMOVAL_TIME: Duration = Duration::from_secs(5);
/// Maximum number of entries that one request erases.
const PURGES_MAX: usize = 1_000;

/// The schedule of the checks.
///
/// Invariant: no check begins while a measurement of the previous one is in flight.
#[derive(Default)]
pub(crate) struct SpaceCheck {
    /// The earliest time of the next check.
    next_check: Monotonic,
    /// Number of measurements in flight.
    jobs_in_flight: usize,
}

impl SpaceCheck {
    /// Returns the time of the next check. Only the first shard checks, and only while the trash has entries.
    pub fn deadline(&self, cx: &ShardContext) -> Monotonic {
        if cx.id != ShardId(0) || cx.is_stopping || cx.image.trash.is_empty() || self.jobs_in_flight > 0 {
            return Monotonic::NEVER;
        }
        self.next_check
    }

    /// Starts to measure the trash of each log directory that is short of space, if a check is due.
    pub fn tick(&mut self, cx: &mut ShardContext, dirs: &LogDirs, now: Now) {
        if self.deadline(cx) > now.mono {
            return;
        }
        self.next_check = now.mono + CHECK_INTERVAL;

        for (dir_index, dir) in dirs.iter().enumerate() {
            if short_space(cx, dirs, dir_index).is_some() {
                self.jobs_in_flight += 1;
                let disk = Arc::clone(&cx.disk);
                cx.rpc.push(ShardEffect::Run(Job::MeasureTrash { disk, dir_index, path: dir.path.clone() }));
            }
        }
    }

    /// Handles the sizes in bytes of the directories in the trash of a log directory.
    fn on_measured(
        &mut self,
        cx: &mut ShardContext,
        dirs: &LogDirs,
        dir_index: usize,
        result: Result<TrashSizes, StorageError>,
        now: Now,
    ) {
        debug_assert!(self.jobs_in_flight > 0, "no measurement is in flight");
        self.jobs_in_flight -= 1;
        self.next_check = now.mono + REMOVAL_TIME;
        let measured = match result {
            Ok(measured) => measured,
            Err(error) => return tracing::warn!(%error, "failed to measure the trash; will retry"),
        };

        // An entry is a whole topic, so add up the sizes of its replicas in this log directory.
        let mut sizes: BTreeMap<TopicId, u64> = BTreeMap::new();
        for (id, size) in measured.replicas {
            *sizes.entry(id).or_default() += size;
        }
        let image = Arc::clone(&cx.image);
        let occupants =
            sizes.into_iter().filter_map(|(id, size)| Some(Occupant { entry: image.trash.get(id)?, size }));
        let occupants: Vec<_> = occupants.collect();
        let trash_size = occupants.iter().map(|occupant| occupant.size).sum();

        // Space may have been freed during the measurement.
        let Some(space) = short_space(cx, dirs, dir_index) else { return };

        // Removing what an earlier check has erased can take minutes. Its space must not be demanded again.
        let usable = space.usable + measured.erased_size;
        if !disk_space::is_short_for_trash(reserve(cx, space), space.total, usable) {
            return;
        }

        let excess = disk_space::excess_of_trash(reserve(cx, space), usable, trash_size);
        let mut evicted = select_evictions(occupants, excess);
        evicted.truncate(PURGES_MAX);
        if evicted.is_empty() || cx.is_stopping {
            return;
        }

        tracing::warn!(
            path = %dirs.get(dir_index).path.display(),
            topics = evicted.len(),
            "disk is nearly full; erasing topics from the trash"
        );

        // Deleting the name of an entry erases it. If the request fails, the next check repeats it.
        let names: Vec<String> = evicted.into_iter().map(trash::name_of).collect();
        let request = DeleteTopicsRequest {
            topics: Vec::from_iter(
                names.into_iter().map(|name| DeleteTopicState { name: Some(name), ..Default::default() }),
            ),
            timeout_ms: i32::try_from(cx.config.inter_node.request_timeout.as_millis()).unwrap_or(i32::MAX),
            ..DeleteTopicsRequest::default()
        };
        cx.rpc.send_to_controller(&request, OutboundRequestKind::PurgeTrash);
    }
}

impl ReplicaManager {
    /// Handles the sizes in bytes of the directories in the trash of a log directory.
    pub(crate) fn on_trash_measured(
        &mut self,
        cx: &mut ShardContext,
        dir_index: usize,
        result: Result<TrashSizes, StorageError>,
        now: Now,
    ) {
        self.trash_space.on_measured(cx, self.logs.dirs(), dir_index, result, now);
    }
}

/// Returns the space of a log directory if that is short, and otherwise `None`.
fn short_space(cx: &ShardContext, dirs: &LogDirs, dir_index: usize) -> Option<DiskSpace> {
    // Even `statvfs` could hang on such a disk.
    let dir = dirs.get(dir_index);
    if dir.is_offline || dir.is_stalled {
        return None;
    }

    let space = dirs.space(&cx.disk, dir_index).ok()?;
    disk_space::is_short_for_trash(reserve(cx, space), space.total, space.usable).then_some(space)
}

/// Returns the number of bytes that the broker keeps free on a disk of this size.
fn reserve(cx: &ShardContext, space: DiskSpace) -> u64 {
    disk_space::reserve(cx.config.log_manager.disk_reserve_bytes, space.total)
}
