//! The definition of a full disk, which the brokers, the planner and the diagnosis share.
//!
//! All sizes are in bytes, and are of the file system of one log directory. The limits are ordered, so that a
//! planned move can complete, and no move takes the last space from producers:
//!
//! | free space | below it |
//! |---|---|
//! | twice the largest reserve | no move is planned ([`room_for_moves`]) |
//! | 1.5 times the reserve | a new replica stops copying ([`has_space_for_copy`]) |
//! | the [`reserve`] | produced records are rejected |

use ottla_protocol::planted::{Bug, has_bug};

/// Returns the largest reserve that a file system of size `total` can have.
#[must_use]
pub const fn reserve_max(total: u64) -> u64 {
    total / 20
}

/// Returns the space that producers must leave free. `configured` is `ottla.disk.reserve.bytes`.
#[must_use]
pub fn reserve(configured: u64, total: u64) -> u64 {
    configured.min(reserve_max(total))
}

/// Returns `true` if a replica that is being added may take `size` of the `usable` bytes.
#[must_use]
pub fn has_space_for_copy(reserve: u64, usable: u64, size: u64) -> bool {
    if has_bug(Bug::FillDisks) {
        return usable > 0;
    }
    usable.saturating_sub(size) > reserve.saturating_add(reserve / 2)
}

/// Returns the space that plans may fill. It holds for any reserve, which each broker configures for itself.
#[must_use]
pub fn room_for_moves(total: u64, usable: u64) -> u64 {
    if has_bug(Bug::FillDisks) {
        return usable;
    }
    usable.saturating_sub(2 * reserve_max(total))
}

/// Returns the free space below which the trash gives way: 15 % of the file system, but at most 50 GiB, since
/// a large disk that is 85 % full is far from its end.
#[must_use]
pub fn kept_free_of_trash(reserve: u64, total: u64) -> u64 {
    (total / 100 * 15).min(50 << 30).max(reserve.saturating_mul(2))
}

/// Returns the space that one stray copy may take. Several partitions may make theirs at once, and their
/// replicas must still be able to catch up.
#[must_use]
pub const fn room_for_stray(reserve: u64, usable: u64) -> u64 {
    usable.saturating_sub(reserve.saturating_mul(2)) / 4
}
