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

/// Returns `true` if a disk is so full that the trash may have to give way: less than 15 % and less than 50
/// GiB are free, or less than twice the reserve.
#[must_use]
pub fn is_short_for_trash(reserve: u64, total: u64, usable: u64) -> bool {
    usable < (total / 100 * 15).min(50 << 30).max(reserve.saturating_mul(2))
}

/// Returns the bytes that a trash of `trash_size` must free on a disk for which [`is_short_for_trash`] holds.
///
/// Afterwards the trash must be no larger than the free space, so a small one survives on a disk that is
/// nearly full for other reasons. For example, a trash of 200 bytes with 140 free gives up 30, which leaves
/// 170 of each. The trash must also leave twice the reserve free.
#[must_use]
pub fn excess_of_trash(reserve: u64, usable: u64, trash_size: u64) -> u64 {
    let above_free_space = trash_size.saturating_sub(usable).div_ceil(2);
    above_free_space.max(reserve.saturating_mul(2).saturating_sub(usable))
}

/// Returns the space that one stray copy may take. Several partitions may make theirs at once, and their
/// replicas must still be able to catch up.
#[must_use]
pub const fn room_for_stray(reserve: u64, usable: u64) -> u64 {
    usable.saturating_sub(reserve.saturating_mul(2)) / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trash_gives_way_only_if_that_helps_or_the_disk_is_full() {
        assert_eq!([140, 150].map(|usable| is_short_for_trash(10, 1000, usable)), [true, false]);
        assert_eq!([3, 140, 200].map(|size| excess_of_trash(10, 140, size)), [0, 0, 30]);
        assert_eq!(excess_of_trash(10, 15, 3), 5);
    }
}
