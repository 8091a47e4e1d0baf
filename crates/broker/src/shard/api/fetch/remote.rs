//! A Fetch's wait for records that only remote storage has.
//!
//! The partitions are read in parallel, for at most `remote.fetch.max.wait.ms`. A slower read is not
//! cancelled: it fills the cache for the next attempt. Source: Kafka `DelayedRemoteFetch`.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_storage::remote::RemoteRecords;

use crate::shard::api::Apis;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::purgatory::DelayedOperationId;

/// The state of one partition's read.
pub(super) enum RemoteResult {
    /// The read has started, and the fetch waits for it.
    InFlight,
    /// The read has not ended by the deadline, and the fetch no longer waits for it.
    Overdue,
    /// The read has ended.
    Read(Result<RemoteRecords, ErrorCode>),
}

/// The remote reads of one fetch.
#[derive(Default)]
pub(super) struct RemoteReads {
    /// The state of each read that has started, by the index of its partition in the request.
    pub results: BTreeMap<usize, RemoteResult>,
    /// The end of the wait, while a read is in flight.
    pub deadline: Option<Monotonic>,
}

impl RemoteReads {
    /// Ends the wait for the reads in flight.
    pub fn give_up(&mut self) {
        self.deadline = None;
        for result in self.results.values_mut() {
            if matches!(result, RemoteResult::InFlight) {
                *result = RemoteResult::Overdue;
            }
        }
    }
}

/// Stores the result for the partition at `index` of a delayed fetch, and retries the fetch after the last
/// one.
pub(crate) fn on_remote_read(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    index: usize,
    result: Result<RemoteRecords, ErrorCode>,
    now: Now,
) {
    let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let remote = &mut delayed.remote;
    remote.results.insert(index, RemoteResult::Read(result));

    if !remote.results.values().any(|result| matches!(result, RemoteResult::InFlight)) {
        remote.deadline = None;
        super::retry(apis, waiter, now);
    }
}
