//! Acquisition of records for a member: available in-flight records, and new records up to the in-flight
//! limit.

use std::sync::Arc;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;

use super::batch::{InFlightBatch, RecordState, Run};
use super::{SharePartition, count};

/// Minimum delivery count from which redelivered records are throttled into smaller acquisitions.
const THROTTLED_FROM_MIN: i16 = 2;

/// A record batch that was read from the log for the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchedBatch {
    /// The base offset of the batch.
    pub first: Offset,
    /// The last offset of the batch.
    pub last: Offset,
    /// The batch belongs to an aborted transaction, and the group's isolation level is `read_committed`.
    pub is_aborted: bool,
}

/// The parameters of an acquisition.
#[derive(Clone, Debug)]
pub struct Acquire<'a> {
    /// The member id.
    pub member: Arc<str>,
    /// `records_max` is a strict limit. Otherwise the last batch is acquired in full.
    pub is_record_limit_strict: bool,
    /// Approximate number of records per acquired range in the response.
    pub batch_size: i64,
    /// Maximum number of records to acquire.
    pub records_max: i64,
    /// The offset at which the log was read.
    pub fetch_offset: Offset,
    /// The batches that were read, in offset order.
    pub fetched: &'a [FetchedBatch],
    /// The current time, at which the acquisition locks start.
    pub now: Monotonic,
}

/// A range of records that a member has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The offset of the first record of the range.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// Number of deliveries of the records, including this one.
    pub delivery_count: i16,
}

impl Acquired {
    /// Returns the number of records.
    #[must_use]
    pub fn count(&self) -> i64 {
        count(self.first, self.last)
    }
}

/// An acquisition in progress.
struct Acquisition<'a> {
    request: &'a Acquire<'a>,
    /// The expiry of the new acquisition locks.
    until: Monotonic,
    /// The range that may be acquired: from the first fetched batch to `last`.
    first: Offset,
    last: Offset,
    /// Maximum total number of records to acquire.
    records_max: i64,
    /// Number of records in `acquired`.
    count: i64,
    acquired: Vec<Acquired>,
}

impl Acquisition<'_> {
    fn left(&self) -> i64 {
        self.records_max - self.count
    }

    fn push(&mut self, acquired: Acquired) {
        self.count += acquired.count();
        self.acquired.push(acquired);
    }
}

/// The decision after acquiring from one in-flight batch.
enum Flow {
    /// Continue with the next batch.
    Continue,
    /// Stop, because throttled records must not be delivered with others.
    Stop,
}

impl SharePartition {
    /// Acquires and locks records for a member. Returns the ranges in offset order, possibly none.
    /// Source: Kafka `SharePartition.acquire`.
    pub fn acquire(&mut self, request: &Acquire<'_>) -> Vec<Acquired> {
        let (Some(first_batch), Some(last_batch)) = (request.fetched.first(), request.fetched.last()) else {
            return Vec::new();
        };
        let (last, records_max) = self.bounds(request, last_batch.last);
        if last_batch.last < self.start_offset || records_max <= 0 {
            return Vec::new();
        }

        self.archive_lost(request.fetch_offset, first_batch.first);

        // The acquisition starts with the in-flight batch that contains the first fetched offset, if there is
        // one.
        let from = match self.floor(first_batch.first) {
            None => first_batch.first.max(self.start_offset),
            Some((first, batch)) if batch.last() >= first_batch.first => first,
            Some(_) => first_batch.first,
        };

        let mut acquisition = Acquisition {
            request,
            until: request.now + self.limits.lock_duration,
            first: first_batch.first,
            last,
            records_max,
            count: 0,
            acquired: Vec::new(),
        };

        let in_flight = self.keys(first_batch.first.min(from), last);
        if in_flight.is_empty() {
            self.acquire_new(&mut acquisition, from, last);
        } else {
            self.acquire_in_flight(&mut acquisition, from, &in_flight);
        }

        self.filter_aborted(request.fetched, acquisition.acquired)
    }

    /// Returns the last offset and the maximum number of records that may be acquired. At the in-flight
    /// limit, only records that are already in flight may be acquired.
    fn bounds(&self, request: &Acquire<'_>, last: Offset) -> (Offset, i64) {
        let capacity = request.records_max.min(self.limits.in_flight_max - self.in_flight());
        if capacity <= 0 && request.fetch_offset <= self.end_offset {
            let again = count(request.fetch_offset, self.end_offset);
            return (last.min(self.end_offset), request.records_max.min(again));
        }
        (last, capacity)
    }

    /// Archives available records from `fetch_offset` up to `first`, which compaction has removed from the
    /// log.
    pub(super) fn archive_lost(&mut self, fetch_offset: Offset, first: Offset) {
        if fetch_offset >= first {
            return;
        }
        let from = self.floor(fetch_offset).filter(|(_, batch)| batch.last() >= fetch_offset);
        let from = from.map_or(fetch_offset, |(key, _)| key);
        self.archive(from, fetch_offset, first.plus(-1), RecordState::Available);
    }

    /// Archives the records in `first..=last` that are in `state`, searching the batches from `key`. Returns
    /// `true` if there were any.
    fn archive(&mut self, key: Offset, first: Offset, last: Offset, state: RecordState) -> bool {
        let mut has_archived = false;
        for key in self.keys(key, last) {
            let Some(batch) = self.batches.get_mut(&key) else { continue };
            let is_whole = key >= first && batch.last() <= last;
            for run in batch.split_range(first, last).iter_mut().filter(|run| run.state == state) {
                run.archive();
                self.complete_count += count(run.first.max(self.start_offset), run.last);
                has_archived = true;
            }
            batch.is_divided = batch.is_divided || (!is_whole && has_archived);
            batch.coalesce();
        }
        has_archived
    }

    /// Acquires available in-flight records, undelivered records in gaps between them, and new records after
    /// them. `in_flight` has the first offsets of the in-flight batches that overlap the fetched ones.
    fn acquire_in_flight(&mut self, acquisition: &mut Acquisition<'_>, from: Offset, in_flight: &[Offset]) {
        let mut next_offset = from;
        for key in in_flight {
            if acquisition.left() <= 0 {
                break;
            }

            // After a load, the offsets before this batch may have records that were never delivered.
            if self.open_gap().is_some() && next_offset < *key {
                self.acquire_new(acquisition, next_offset, key.plus(-1));
                if acquisition.left() <= 0 {
                    break;
                }
            }

            let Some(batch) = self.batches.get_mut(key) else { continue };
            next_offset = batch.last().next();

            // After a stop, the lowered maximum ends this loop, and also prevents new records below.
            if let Flow::Stop = acquire_batch(acquisition, batch, self.limits.delivery_count_max) {
                acquisition.records_max = acquisition.count;
            }
            self.deadline = self.deadline.min(acquisition.until);
        }

        let last_in_flight = in_flight.last().and_then(|key| self.batches.get(key)).map(InFlightBatch::last);
        if let Some(last) = last_in_flight
            && acquisition.left() > 0
            && last < acquisition.last
        {
            self.acquire_new(acquisition, last.next(), acquisition.last);
        }

        if let Some(last) = acquisition.acquired.last() {
            self.narrow_gap(last.last.next());
        } else if acquisition.left() > 0 {
            // Nothing was acquired: the records were compacted away, or delivered to other members.
            self.narrow_gap(acquisition.last.next());
        }
    }

    /// Acquires records that were never delivered, and adds them as one or more in-flight batches.
    /// Source: Kafka `SharePartition.acquireNewBatchRecords`.
    fn acquire_new(&mut self, acquisition: &mut Acquisition<'_>, first: Offset, last: Offset) {
        let request = acquisition.request;

        // With nothing in flight, the end offset is the next one to deliver. The fetched batch may start
        // before it.
        let is_first = self.batches.is_empty();
        let first = if is_first { first.max(self.end_offset) } else { first };
        if first > last {
            return;
        }

        // If the limit is reached before `last`, the range is rounded up to the end of that log batch. In a
        // gap, it must not extend into the next in-flight batch.
        let left = acquisition.left();
        let gap = self.open_gap();
        let mut end = last;
        if left < count(first, last) {
            end = end_of_batch_at(request.fetched, first.plus(left - 1));
            if gap.is_some() {
                end = end.min(last);
            }
        }

        // With a strict limit the member gets only the start of the batch, and the rest stays available.
        let last_acquired = if request.is_record_limit_strict { end.min(first.plus(left - 1)) } else { end };
        let parts =
            if request.is_record_limit_strict { vec![(first, end)] } else { parts(request, first, end) };
        for (part_first, part_end) in parts {
            let mut batch = InFlightBatch::new(Run::new(part_first, part_end, RecordState::Available, 0));
            let part_last = part_end.min(last_acquired);
            for run in batch.split_range(part_first, part_last) {
                run.acquire(&request.member, acquisition.until);
            }

            batch.is_divided = batch.runs().len() > 1;
            self.may_have_available |= batch.is_divided;
            self.batches.insert(part_first, batch);
            acquisition.push(Acquired { first: part_first, last: part_last, delivery_count: 1 });
        }

        self.deadline = self.deadline.min(acquisition.until);
        if is_first {
            self.start_offset = first;
        }
        self.end_offset = self.end_offset.max(end);
        self.narrow_gap(last_acquired.next());
    }

    /// Archives the records of aborted transactions, and removes them from `acquired`.
    /// Source: Kafka `SharePartition.filterAbortedTransactionalAcquiredRecords`.
    fn filter_aborted(&mut self, fetched: &[FetchedBatch], acquired: Vec<Acquired>) -> Vec<Acquired> {
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else { return acquired };
        let first = first.first;
        let last = last.last;

        let aborted: Vec<(Offset, Offset)> = fetched
            .iter()
            .filter(|batch| batch.is_aborted && batch.last >= first && batch.first <= last)
            .map(|batch| (batch.first, batch.last))
            .collect();
        if aborted.is_empty() {
            return acquired;
        }

        for (first, last) in &aborted {
            let key = self.floor(*first).map_or(*first, |(key, _)| key);
            self.archive(key, *first, *last, RecordState::Acquired);
        }

        // If only aborted records were read, no acknowledgement will follow to advance the start offset.
        self.advance_start();
        without(acquired, &aborted)
    }
}

/// Splits new records into ranges of about `batch_size` records, at the boundaries of the log's batches. Each
/// range has a first and a last offset.
fn parts(request: &Acquire<'_>, first: Offset, last: Offset) -> Vec<(Offset, Offset)> {
    let mut parts = Vec::new();
    let mut from = first;
    if count(first, last) > request.batch_size {
        for batch in request.fetched.iter().take_while(|batch| batch.first <= last) {
            if batch.first.0 - from.0 >= request.batch_size.max(1) {
                parts.push((from, batch.first.plus(-1)));
                from = batch.first;
            }
        }
    }
    parts.push((from, last));
    parts
}

/// Returns the last offset of the batch that contains `offset`, or `offset` if none does.
fn end_of_batch_at(fetched: &[FetchedBatch], offset: Offset) -> Offset {
    let at = fetched.partition_point(|batch| batch.first <= offset);
    let batch = at.checked_sub(1).and_then(|at| fetched.get(at));
    batch.map_or(offset, |batch| batch.last.max(offset))
}

/// Acquires the available records of one in-flight batch.
fn acquire_batch(
    acquisition: &mut Acquisition<'_>,
    batch: &mut InFlightBatch,
    delivery_count_max: i16,
) -> Flow {
    let first = acquisition.first;
    let last = acquisition.last;
    let throttled_from = throttled_from(delivery_count_max);

    let wanted = batch.runs().iter().filter(|run| run.first <= last && run.last >= first);
    let Some(delivered) = wanted.filter(|run| run.is_available()).map(|run| run.delivery_count).max() else {
        return Flow::Continue;
    };

    // Records that have been delivered often are *throttled*: they may be crashing their consumers, so they
    // are not added to records that this acquisition already has.
    let is_throttled = delivered >= throttled_from;
    if is_throttled && acquisition.count > 0 {
        return Flow::Stop;
    }

    // The common case is a batch that is delivered again as a whole.
    let is_inside = batch.first() >= first && batch.last() <= last;
    let exceeds_limit = acquisition.request.is_record_limit_strict && batch.len() > acquisition.left();
    let is_whole = is_inside && !batch.is_divided && batch.runs().iter().all(Run::is_available);
    if is_whole && !exceeds_limit && !is_throttled {
        for run in batch.runs_mut() {
            run.acquire(&acquisition.request.member, acquisition.until);
            acquisition.push(Acquired {
                first: run.first,
                last: run.last,
                delivery_count: run.delivery_count,
            });
        }
        return Flow::Continue;
    }

    batch.is_divided = true;
    let count_before = acquisition.count;
    acquire_subset(acquisition, batch, delivery_count_max);
    batch.coalesce();

    if is_throttled && acquisition.count > count_before { Flow::Stop } else { Flow::Continue }
}

/// Acquires a subset of a batch. The higher a record's delivery count, the fewer records are delivered with
/// it, and its last delivery is alone. A record that crashes its consumer thus cannot exhaust the deliveries
/// of others.
/// Source: KIP-1222; Kafka `SharePartition.acquireSubsetBatchRecords`.
fn acquire_subset(acquisition: &mut Acquisition<'_>, batch: &mut InFlightBatch, delivery_count_max: i16) {
    let size = batch.len();
    let left = acquisition.left();
    let throttled_from = throttled_from(delivery_count_max);
    let isolates_last_delivery = delivery_count_max > 2;

    let mut taken = 0_i64;
    let mut throttled_max = None;
    let mut acquired = Vec::<Acquired>::new();
    let mut at = acquisition.first.max(batch.first());
    while at <= acquisition.last.min(batch.last()) {
        let index = batch.runs().partition_point(|run| run.last < at);
        let Some(run) = batch.runs().get(index) else { break };
        let end = run.last.min(acquisition.last);
        let delivered = run.delivery_count;
        if !run.is_available() {
            at = run.last.next();
            continue;
        }

        // A record's last delivery is alone, so it waits for the next acquisition if this one has records.
        let is_last_delivery = isolates_last_delivery && delivered >= delivery_count_max - 1;
        if is_last_delivery && taken > 0 {
            break;
        }

        // The first throttled record sets the limit: half of the batch, and half again for each further
        // delivery. For example, with a limit of 5 deliveries, a batch of 100 records is delivered 50 at a
        // time after the third delivery.
        if delivered >= throttled_from && throttled_max.is_none() {
            let halvings = (delivered - throttled_from + 1).clamp(0, 62);
            throttled_max = Some((size >> halvings).max(1));
        }

        // `take_count` is the number of records to take from this run.
        let mut take_count = count(at, end);
        if is_last_delivery {
            take_count = 1;
        }
        if acquisition.request.is_record_limit_strict {
            take_count = take_count.min(left - taken);
        }

        // Earlier records with a lower delivery count may already exceed the throttle, which then does not
        // apply.
        if let Some(max) = throttled_max.filter(|max| *max > taken) {
            take_count = take_count.min(max - taken);
        }

        let last = at.plus(take_count - 1);
        for run in batch.split_range(at, last) {
            run.acquire(&acquisition.request.member, acquisition.until);
        }
        taken += take_count;

        let delivery_count = delivered.saturating_add(1);
        // The response has one range for adjacent records with the same delivery count.
        match acquired.last_mut() {
            Some(before) if before.last.next() == at && before.delivery_count == delivery_count => {
                before.last = last;
            }
            _ => acquired.push(Acquired { first: at, last, delivery_count }),
        }

        let is_full = acquisition.request.is_record_limit_strict && taken == left;
        if is_last_delivery || is_full || throttled_max == Some(taken) {
            break;
        }
        at = last.next();
    }

    for range in acquired {
        acquisition.push(range);
    }
}

/// Returns the delivery count from which records are throttled. Source: Kafka `throttleRecordsDeliveryLimit`.
pub(super) fn throttled_from(delivery_count_max: i16) -> i16 {
    (delivery_count_max / 2 + delivery_count_max % 2).max(THROTTLED_FROM_MIN)
}

/// Returns `acquired` without the ranges in `excluded`, which must be sorted.
fn without(acquired: Vec<Acquired>, excluded: &[(Offset, Offset)]) -> Vec<Acquired> {
    let mut kept = Vec::with_capacity(acquired.len());
    for mut rest in acquired {
        for (first, last) in excluded {
            if *last < rest.first {
                continue;
            }
            if *first > rest.last {
                break;
            }
            if *first > rest.first {
                kept.push(Acquired { last: first.plus(-1), ..rest });
            }
            rest.first = last.next();
        }
        if rest.first <= rest.last {
            kept.push(rest);
        }
    }
    kept
}
