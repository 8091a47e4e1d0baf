//! Free space of the log directories. Produced records must leave a reserve, so that a full disk stops
//! producers and not the broker.
//!
//! The metadata log, checkpoints, indexes, coordinators and the cleaner may use the reserve: they write
//! little, or they free space. The free space is measured every second, and whenever half of it may have been
//! used.

use std::time::Duration;

use ottla_metadata::disk_space;
use ottla_protocol::time::Monotonic;
use ottla_storage::io::DiskSpace;

use super::LogManager;
use crate::shard::context::ShardContext;

/// Maximum age of a measurement: other processes write to the disk too.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// Cached free space of one log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FreeSpace {
    /// Bytes that may be written before the next measurement.
    left: u64,
    /// The latest time of the next measurement.
    due: Monotonic,
    /// `true` if produced records are rejected.
    is_full: bool,
    /// The size in bytes of the write for which the space was measured.
    size: u64,
}

impl LogManager {
    /// Returns `true` if `size` bytes of a client's records may be appended in the log directory at
    /// `dir_index`. O(1), with an occasional `statvfs`.
    pub(crate) fn has_free_space(
        &mut self,
        cx: &ShardContext,
        dir_index: usize,
        size: usize,
        now: Monotonic,
    ) -> bool {
        if self.log_dirs.get(dir_index).is_stalled {
            // A write, and even `statvfs`, could hang the shard.
            return false;
        }

        // Measure again if the last measurement is too old, or if this write exceeds the bytes that it has
        // left.
        let size = size as u64;
        let cached = self.free_space.get(dir_index).copied().unwrap_or_default();
        let is_fresh = cached.left >= size && now < cached.due;
        let current =
            if is_fresh { cached } else { self.measure_free_space(cx, dir_index, cached, size, now) };

        let left = current.left.saturating_sub(size);
        if self.free_space.len() <= dir_index {
            self.free_space.resize(dir_index + 1, FreeSpace::default());
        }
        self.free_space[dir_index] = FreeSpace { left, ..current };

        // A directory that has just become full starts to free space at once.
        if current.is_full && !cached.is_full {
            self.next_reclaim = now;
        }
        !current.is_full
    }

    /// Returns `true` if a replica that is being added may append `size` bytes in the log directory at
    /// `dir_index`. That leaves space for producers. Costs one `statvfs`.
    pub(crate) fn has_space_for_copy(&self, cx: &ShardContext, dir_index: usize, size: usize) -> bool {
        if self.log_dirs.get(dir_index).is_stalled {
            return false;
        }

        // If the free space is unknown, attempt the write, which fails on a full disk.
        let Ok(space) = self.log_dirs.space(&cx.disk, dir_index) else { return true };
        let reserve = disk_space::reserve(cx.config.log_manager.disk_reserve_bytes, space.total);
        disk_space::has_space_for_copy(reserve, space.usable, size as u64)
    }

    /// Returns `true` if the log directory at `dir_index` works, and rejects produced records.
    pub(super) fn is_full(&mut self, cx: &ShardContext, dir_index: usize, now: Monotonic) -> bool {
        let dir = self.log_dirs.get(dir_index);
        // The producer of a rejected batch tries it again, so the directory stays full until that batch fits.
        let size = match self.free_space.get(dir_index) {
            Some(cached) if cached.is_full => cached.size as usize,
            _ => 0,
        };
        !dir.is_offline && !dir.is_stalled && !self.has_free_space(cx, dir_index, size, now)
    }

    /// Measures a directory's free space for a write of `size` bytes, and logs if the directory has become
    /// full or has space again. `before` is the previous measurement.
    fn measure_free_space(
        &mut self,
        cx: &ShardContext,
        dir_index: usize,
        before: FreeSpace,
        size: u64,
        now: Monotonic,
    ) -> FreeSpace {
        // If the free space is unknown, attempt the write, which fails on a full disk.
        let unknown = DiskSpace { total: 0, usable: u64::MAX };
        let space = self.log_dirs.space(&cx.disk, dir_index).unwrap_or(unknown);
        self.log_dirs.set_space(dir_index, space);

        let reserve = disk_space::reserve(cx.config.log_manager.disk_reserve_bytes, space.total);
        // Hysteresis: a little more than the reserve must be free again, so that the state does not flap with
        // every file.
        let needed = if before.is_full { reserve + reserve / 8 } else { reserve };
        let is_full = space.usable < needed.saturating_add(size.max(1));

        if is_full != before.is_full {
            let path = self.log_dirs.get(dir_index).path.display();
            let usable = space.usable;
            if is_full {
                tracing::error!(%path, usable, reserve, "disk is full; rejecting produced records until space is freed");
            } else {
                tracing::info!(%path, usable, "disk has free space again; accepting produced records");
            }
        }

        // All shards together may use half of the space above the reserve before they measure again. The
        // other half is a margin for other processes.
        let left = space.usable.saturating_sub(reserve) / 2 / u64::from(cx.shard_count);
        FreeSpace { left: if is_full { 0 } else { left }, due: now + CACHE_TTL, is_full, size }
    }
}
