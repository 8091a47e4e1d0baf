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
    InFlight,
    Overdue,
    Read(Result<RemoteRecords, ErrorCode>),
}

/// The remote reads of one fetch.
#[derive(Default)]
pub(super) struct RemoteReads {
    /// By index in the request.
    pub results: BTreeMap<usize, RemoteResult>,
    /// The end of the wait, while a read is in flight.
    pub deadline: Option<Monotonic>,
}

impl RemoteReads {
    /// Ends the wait for the reads in flight.
    pub fn give_up(&mut self) {
        self.deadline = None;
        let in_flight = self.results.values_mut().filter(|result| matches!(result, RemoteResult::InFlight));
        in_flight.for_each(|result| *result = RemoteResult::Overdue);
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
