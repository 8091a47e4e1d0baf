//! The scan of several partitions, merged by timestamp.
//!
//! A scan alternates between fetching for the readers whose queues are empty, and moving records from the
//! queues to the page. A record is moved only when no other partition can have one that precedes it. Each
//! partition's records stay in the order of their offsets, also if their timestamps are out of order, so the
//! position in each partition describes exactly what has been returned.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use futures_util::future::join_all;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::types::{BrokerId, Offset};

use super::budget::{Budget, Stop};
use super::leaders::{ByPartition, Leaders, PartitionRead, check, size_of_records};
use super::reader::{Reader, Selection};
use super::record::Record;
use crate::HttpError;
use crate::topics::metadata::rejection;

/// Maximum number of bytes that one round of fetches requests. A broker may exceed it by one batch.
pub(super) const ROUND_SIZE_MAX: usize = 8 << 20;
/// Maximum number of queued records, apart from one per partition, unless the page is larger.
const QUEUED_RECORDS_MAX: usize = 1_000;

/// A scan in progress.
pub(super) struct Scan {
    /// The readers, by ascending partition.
    pub readers: Vec<Reader>,
    pub selection: Selection,
    pub budget: Budget,
    /// Maximum number of records in `page`.
    pub limit: usize,
    pub page: Vec<Record>,
}

impl Scan {
    /// Reads until the page is full, the partitions end or the budget is exhausted.
    ///
    /// Errors: the user may not read the topic.
    pub async fn run(mut self, leaders: &Leaders) -> Result<(Self, Stop), HttpError> {
        loop {
            if let Some(stop) = self.stop() {
                return Ok((self, stop));
            }

            let deadline = self.budget.deadline();
            let fetches = self.next_fetches().into_iter();
            let responses = join_all(fetches.map(|(id, wanted)| leaders.fetch(id, wanted, deadline))).await;

            // A denial concerns the whole topic. Any other error excludes only its partition.
            let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            if responses.iter().flat_map(BTreeMap::values).flatten().any(|data| data.error_code == denied.0) {
                return Err(rejection(format!("read topic `{}`", leaders.topic), denied, None));
            }

            self = blocking(move || {
                self.on_responses(responses);
                self.merge(Order::Exact);
                self
            })
            .await?;
        }
    }

    /// Moves records from the queues to the page.
    pub fn merge(&mut self, order: Order) {
        while self.page.len() < self.limit {
            let heads = self.readers.iter().enumerate().filter_map(|(index, reader)| {
                Some((self.rank(Some(reader.queue.front()?.timestamp)), index))
            });
            let Some((rank, index)) = heads.min() else { return };

            // A reader that must fetch first may still have an earlier record, unless it has passed this
            // one's timestamp.
            let precedes = |other: &Reader| other.needs_fetch() && self.rank(other.reached_timestamp) < rank;
            if order == Order::Exact && self.readers.iter().any(precedes) {
                return;
            }
            self.page.extend(self.readers[index].queue.pop_front());
        }
    }

    /// Returns the timestamp up to which all partitions have been examined, if that is known.
    pub fn reached_timestamp(&self) -> Option<i64> {
        let unfinished =
            self.readers.iter().filter(|reader| reader.needs_fetch() || !reader.queue.is_empty());
        let next =
            |reader: &Reader| reader.queue.front().map(|next| next.timestamp).or(reader.reached_timestamp);
        unfinished.map(next).min_by_key(|timestamp| self.rank(*timestamp))?
    }

    /// Returns a key that sorts timestamps in the order of the scan, with an unknown one first. Unlike a
    /// negation, `!` reverses the order without an overflow.
    fn rank(&self, timestamp: Option<i64>) -> Option<i64> {
        timestamp.map(|timestamp| if self.selection.is_backward { !timestamp } else { timestamp })
    }

    fn stop(&self) -> Option<Stop> {
        if self.readers.iter().all(|reader| reader.queue.is_empty() && !reader.needs_fetch()) {
            Some(Stop::End)
        } else if self.page.len() >= self.limit {
            Some(Stop::Limit)
        } else {
            self.budget.exhausted()
        }
    }

    /// Selects the partitions for one round, starting with those that hold back the merge.
    fn next_fetches(&self) -> BTreeMap<BrokerId, Vec<PartitionRead>> {
        let mut readers: Vec<&Reader> = self.readers.iter().filter(|reader| reader.needs_fetch()).collect();
        readers.sort_by_key(|reader| self.rank(reader.reached_timestamp));

        let mut fetches: BTreeMap<BrokerId, Vec<PartitionRead>> = BTreeMap::new();
        let mut size = 0;
        for reader in readers {
            size += reader.fetch_size;
            if size > ROUND_SIZE_MAX {
                break;
            }
            fetches.entry(reader.leader).or_default().push(PartitionRead {
                partition: reader.partition,
                offset: Offset(reader.fetch_offset(&self.selection)),
                max_bytes: reader.fetch_size as i32,
            });
        }
        fetches
    }

    /// Passes the data of each partition to its reader.
    fn on_responses(&mut self, responses: Vec<ByPartition<PartitionData>>) {
        let queued: usize = self.readers.iter().map(|reader| reader.queue.len()).sum();
        let count: usize = responses.iter().map(BTreeMap::len).sum();
        // The capacity of each reader's queue in this round. Half of the free space is left for later rounds,
        // in which a busy partition can use it.
        let share = QUEUED_RECORDS_MAX.max(2 * self.limit).saturating_sub(queued) / 2 / count.max(1);
        let capacity = share.min(self.limit.saturating_sub(self.page.len())).max(1);

        let mut total_size = 0;
        for response in responses {
            // A partition can be empty because others have filled the response. Only a response without any
            // records shows that offsets are missing from the logs.
            let size: usize = response.values().flatten().map(size_of_records).sum();
            total_size += size;
            let is_empty = size == 0 && response.values().flatten().all(|data| data.error_code == 0);

            for (partition, data) in response {
                let found = self.readers.binary_search_by_key(&partition, |reader| reader.partition);
                let Some(reader) = found.ok().and_then(|index| self.readers.get_mut(index)) else { continue };
                match data.and_then(|data| check(data.error_code).map(|()| data)) {
                    Err(reason) => reader.fail(reason),

                    // The scan's end came from the leader. A leader that shows fewer offsets must be another
                    // one.
                    Ok(data) if visible_end(&data, &self.selection) < reader.unread.end => {
                        reader.fail("the partition's leader changed during the scan".to_owned());
                    }
                    Ok(_) if is_empty => reader.on_empty_response(&self.selection),
                    Ok(data) => reader.on_records(&data, capacity, &self.selection, &mut self.budget),
                }
            }
        }

        self.budget.charge(0, total_size);
    }
}

/// The guarantee of a merge.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// A record is returned after all that precede it.
    Exact,
    /// A record is returned even if an unread one may precede it.
    Approximate,
}

/// Runs CPU-bound work on the blocking pool, because the health probes share the async thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, HttpError> {
    let failed =
        |error| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("the scan failed: {error}"));
    tokio::task::spawn_blocking(work).await.map_err(failed)
}

fn visible_end(data: &PartitionData, selection: &Selection) -> i64 {
    if selection.is_read_committed { data.last_stable_offset } else { data.high_watermark }
}
