//! The destination of a record that is due.
//!
//! A transaction that is bound to fail must not begin: each attempt would leave aborted copies of the other
//! records in the target, and readers with the default isolation level would get them all.

use ottla_protocol::key_hash::partition_for_key;
use ottla_protocol::record::queue_headers::batch_size;

use super::record::PendingRecord;
use super::settings::Settings;

/// The reason why a record that is due must wait, and the later ones with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Blocker {
    /// Its partition of the target accepts no writes.
    #[error("partition {0} of the target has no leader, or too few in-sync replicas")]
    Unavailable(i32),
    /// Neither topic accepts its copy, which needs a batch of this many bytes.
    #[error("the target would reject a record: raise the delay topic's segment.bytes to {0} to set it aside")]
    TooLarge(usize),
}

/// The destination of a copy.
#[derive(Clone, Copy, Debug)]
pub(super) enum Route {
    /// The partition of the target that its key, or its own partition, selects.
    Fixed(i32),
    /// The next available partition of the target, for a record that may go to any.
    RoundRobin(i32),
    /// The delay topic, because the target would reject it.
    Refused,
}

/// Returns the destination of `record`. `turn` is the next partition for a record that may go to any.
///
/// Errors: the record has no destination now. Whether it has one does not depend on `turn`.
pub(super) fn route(record: &PendingRecord, settings: &Settings, turn: i32) -> Result<Route, Blocker> {
    let target = &settings.target;
    let key = record.key();

    let size = batch_size(record.copy_size());
    if size > target.batch_size_max || (target.needs_keys && key.is_none()) {
        return if size <= settings.batch_size_max {
            Ok(Route::Refused)
        } else {
            Err(Blocker::TooLarge(size))
        };
    }

    let partition = match key {
        _ if target.has_same_partitions => settings.partition,
        Some(key) => partition_for_key(key, target.partition_count),
        None => {
            let first = turn % target.partition_count;
            let mut candidates = (first..target.partition_count).chain(0..first);
            let available = candidates.find(|partition| target.is_available(*partition));
            return available.map(Route::RoundRobin).ok_or(Blocker::Unavailable(first));
        }
    };

    // A record for an unavailable partition waits. It is not set aside like a refused one, because later
    // records of its key would overtake it.
    if target.is_available(partition) {
        Ok(Route::Fixed(partition))
    } else {
        Err(Blocker::Unavailable(partition))
    }
}
