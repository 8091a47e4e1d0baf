//! Room on the disks: clients' records leave a reserve alone, so that a full disk stops them and not the broker.
//!
//! The metadata log, checkpoints, indexes, coordinators and the cleaner may use the reserve: they are few bytes, or they make
//! room. How much is left is asked for when half of what was left may have been written, and every second.

use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_storage::io::DiskSpace;

use super::LogManager;
use crate::shard::context::ShardContext;

/// The reserve is at most this part of the file system.
const RESERVE_PART: u64 = 20;
/// What is known of the room on a disk is true for so long at most: others write to it, too.
const KNOWN_FOR: Duration = Duration::from_secs(1);

/// What is known of the room for one log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Room {
    /// Bytes that may be written before looking again.
    left: u64,
    /// When to look again at the latest.
    due: Monotonic,
    /// Clients' records are refused.
    is_short: bool,
}

impl LogManager {
    /// Whether `size` bytes of a client's records may go to the log directory at `at`. O(1); now and then one `statvfs`.
    pub(crate) fn has_room(&mut self, cx: &mut ShardContext, at: usize, size: usize, now: Monotonic) -> bool {
        if self.log_dirs.get(at).is_stalled {
            // A write, and even `statvfs`, could hang the shard.
            return false;
        }
        let size = size as u64;
        let room = self.rooms.get(at).copied().unwrap_or_default();
        let is_known = room.left >= size && now < room.due;
        let known = if is_known { room } else { self.look_for_room(cx, at, room, size, now) };
        let left = known.left.saturating_sub(size);
        if self.rooms.len() <= at {
            self.rooms.resize(at + 1, Room::default());
        }
        self.rooms[at] = Room { left, ..known };
        !known.is_short
    }

    fn look_for_room(&self, cx: &ShardContext, at: usize, before: Room, size: u64, now: Monotonic) -> Room {
        // A disk that does not say is asked to write: that tells.
        let unknown = DiskSpace { total: 0, usable: u64::MAX };
        let space = self.log_dirs.space(&cx.disk, at).unwrap_or(unknown);
        let reserve = cx.config.log_manager.disk_reserve_bytes.min(space.total / RESERVE_PART);
        // A little more than the reserve must be free again, so that it does not come and go with every file.
        let needed = if before.is_short { reserve + reserve / 8 } else { reserve };
        let is_short = space.usable < needed.saturating_add(size.max(1));
        if is_short != before.is_short {
            let (path, usable) = (self.log_dirs.get(at).path.display(), space.usable);
            if is_short {
                tracing::error!(%path, usable, reserve, "the disk is full: produced records are refused until there is room");
            } else {
                tracing::info!(%path, usable, "there is room on the disk again: records are taken");
            }
        }
        // Every shard may write as much, and so may others, until the next look.
        let left = space.usable.saturating_sub(reserve) / 2 / u64::from(cx.shard_count);
        Room { left: if is_short { 0 } else { left }, due: now + KNOWN_FOR, is_short }
    }
}
