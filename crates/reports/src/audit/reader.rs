//! Reading the audit topic in bounded memory.
//!
//! The latest events matter most, but a partition can only be read forward. So a search reads ranges of
//! offsets, each before the previous one, until it has enough events.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use ottla_client::{
    AutoCreate, BatchFault, BoxFuture, Client, ConsumeError, Consumer, ConsumerOptions, ConsumerRecord,
    IsolationLevel, Offset, OffsetReset, OffsetSpec, RecordReader, StartOffset, Timestamp, TopicPartition,
};
use ottla_metadata::audit::{self, Event};
use ottla_metadata::topic_name::AUDIT;
use ottla_protocol::error::ErrorCode;
use tokio::time::{Instant, sleep};

use super::{Entry, EventId, PARTITIONS, decode};
use crate::Cluster;
use crate::report::InternalTopicsQuery;

/// A bound in bytes for the decompressed size of a batch, which no batch of a node exceeds.
pub const BATCH_SIZE_MAX: usize = 16 << 20;

/// Number of offsets in the first range of a search. Each further range has twice as many.
const FIRST_RANGE_LENGTH: i64 = 256;
/// Maximum number of bytes that the consumer fetches at once, and buffers for each broker.
const FETCH_SIZE_MAX: i32 = 512 << 10;
/// Maximum time to wait for records that are known to exist.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time of one poll, and the pause while the reader's memory is in use.
const POLL_WAIT: Duration = Duration::from_millis(200);
/// Maximum time for which a broker holds a search's fetch. It is short, because a fetch that waits at the
/// log's end delays the fetch of the next range.
const SEARCH_FETCH_WAIT: Duration = Duration::from_millis(20);

/// The reason why the audit log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The cluster has no audit topic.
    #[error(
        "the cluster has no audit log; to start one, run `ottla broker alter --all --set {}=true`",
        audit::ENABLE
    )]
    NoTopic,
    /// The caller lacks a right.
    #[error("reading the audit log needs READ on the topic `{AUDIT}` and DESCRIBE on the cluster")]
    Denied,
    /// The topic has no record with this id.
    #[error("there is no event {0}; it may have expired")]
    NoEvent(EventId),
    /// A partition is unavailable, or a request has failed.
    #[error("cannot read the audit log: {0}")]
    Unavailable(String),
}

/// The parameters of [`AuditLog::search`].
#[derive(Clone, Copy)]
pub struct Search<'a> {
    /// The condition on an event.
    pub is_selected: &'a (dyn Fn(&Event) -> bool + Sync),
    /// The earliest time of an event, as a Unix time in milliseconds.
    pub since_ms: Option<i64>,
    /// Maximum number of events in the result. A search holds at most three times as many.
    pub limit: usize,
    /// Maximum number of records to read in each partition.
    pub record_count_max: i64,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The selected events, latest first.
    pub entries: Vec<Entry>,
    /// `true` if there are earlier selected events, beyond [`Search::limit`].
    pub has_more: bool,
    /// `true` if the search of a partition ended at [`Search::record_count_max`], so events may be missing.
    pub is_partial: bool,
}

/// The audit log up to the time at which it was opened. It reads with the rights of its client.
pub struct AuditLog {
    client: Client,
    reader: RecordReader,
    /// The offsets of each partition, by index.
    offsets: [Range<Offset>; 2],
}

/// A reader of new events, which [`AuditLog::follow`] creates.
pub struct Follower(Consumer);

/// Checks that the audit topic exists, and that the user may read it. Unlike an attempt to read it, this
/// causes no denial, which would be an event in turn.
///
/// Errors: all of [`ReadError`] except `NoEvent`.
pub async fn check_access(cluster: &Cluster) -> Result<(), ReadError> {
    match cluster.query_any(&InternalTopicsQuery {}).await {
        Ok(topics) if !topics.has_audit_log => Err(ReadError::NoTopic),
        Ok(topics) if !topics.may_read_audit_log => Err(ReadError::Denied),
        Ok(_) => Ok(()),
        Err(error) => Err(ReadError::Unavailable(error.to_string())),
    }
}

impl AuditLog {
    /// Looks up the offsets of the audit topic. `reader` bounds the memory for decompressed batches.
    ///
    /// Errors: all of [`ReadError`] except `NoEvent`.
    pub fn open(client: &Client, reader: RecordReader) -> BoxFuture<'_, Result<Self, ReadError>> {
        Box::pin(async move {
            client.find_topic(AUDIT, AutoCreate::Forbidden).await?;

            let [first_start, second_start] = list_offsets(client, OffsetSpec::Earliest).await?;
            let [first_end, second_end] = list_offsets(client, OffsetSpec::Latest).await?;
            let range = |start: Option<Offset>, end: Option<Offset>| match (start, end) {
                (Some(start), Some(end)) => Ok(start..end),
                _ => Err(ReadError::Unavailable("the offsets of a partition are unknown".to_owned())),
            };

            let offsets = [range(first_start, first_end)?, range(second_start, second_end)?];
            Ok(Self { client: client.clone(), reader, offsets })
        })
    }

    /// Returns the latest events that `search` selects.
    ///
    /// Errors: [`ReadError::Denied`] or [`ReadError::Unavailable`].
    pub fn search<'a>(&'a self, search: Search<'a>) -> BoxFuture<'a, Result<Listing, ReadError>> {
        Box::pin(async move {
            // A record's timestamp is never earlier than the time of its event. So the records before the
            // first one of `since_ms` contain only earlier events, and need not be read.
            let starts = match search.since_ms {
                Some(since_ms) => {
                    list_offsets(&self.client, OffsetSpec::AtTimestamp(Timestamp(since_ms.max(0)))).await?
                }
                None => self.offsets.clone().map(|offsets| Some(offsets.start)),
            };

            let mut consumer = self.consumer(SEARCH_FETCH_WAIT);
            let mut listing = Listing::default();
            for ((partition, offsets), start) in PARTITIONS.into_iter().zip(&self.offsets).zip(starts) {
                let Some(start) = start else { continue };
                let found = search_partition(&mut consumer, partition, start..offsets.end, search).await?;
                listing = listing.merge(found, search.limit);
            }
            Ok(listing)
        })
    }

    /// Returns the event with the id `id`.
    ///
    /// Errors: all of [`ReadError`] except `NoTopic`.
    pub fn get(&self, id: EventId) -> BoxFuture<'_, Result<Entry, ReadError>> {
        Box::pin(async move {
            let offsets = usize::try_from(id.partition).ok().and_then(|index| self.offsets.get(index));
            if !offsets.is_some_and(|offsets| offsets.contains(&id.offset)) {
                return Err(ReadError::NoEvent(id));
            }

            let mut consumer = self.consumer(SEARCH_FETCH_WAIT);
            let mut found = None;
            let range = id.offset..id.offset.next();
            read_range(&mut consumer, id.partition, range, &mut |entry| found = Some(entry)).await?;
            found.ok_or(ReadError::NoEvent(id))
        })
    }

    /// Returns a reader of the events after those that a search finds.
    #[must_use]
    pub fn follow(&self) -> Follower {
        let mut consumer = self.consumer(ConsumerOptions::default().fetch_wait_max);
        for (partition, offsets) in PARTITIONS.into_iter().zip(&self.offsets) {
            consumer.assign(TopicPartition::new(AUDIT, partition), StartOffset::At(offsets.end));
        }
        Follower(consumer)
    }

    fn consumer(&self, fetch_wait_max: Duration) -> Consumer {
        let options = ConsumerOptions {
            // Records may expire while they are read.
            offset_reset: OffsetReset::Earliest,
            fetch_wait_max,
            fetch_partition_bytes_max: FETCH_SIZE_MAX,
            buffer_bytes_max: FETCH_SIZE_MAX as usize,
            uses_sessions: false,
            reader: self.reader.clone(),
            ..ConsumerOptions::default()
        };
        Consumer::builder(&self.client).options(options).build()
    }
}

impl Follower {
    /// Waits for new events, and returns some of one partition, earliest first. It outlasts any outage.
    ///
    /// Errors: a retry cannot help, such as after [`ReadError::Denied`].
    pub fn next_entries(&mut self) -> BoxFuture<'_, Result<Vec<Entry>, ReadError>> {
        Box::pin(async move {
            loop {
                let entries = poll(&mut self.0).await?;
                if !entries.is_empty() {
                    return Ok(entries);
                }
            }
        })
    }
}

impl Listing {
    /// Merges the listings of two partitions by time. Each keeps its own order, even if a clock was wrong.
    fn merge(self, other: Self, limit: usize) -> Self {
        let mut merged = Self {
            entries: Vec::new(),
            has_more: self.has_more || other.has_more || self.entries.len() + other.entries.len() > limit,
            is_partial: self.is_partial || other.is_partial,
        };

        let mut others = other.entries.into_iter().peekable();
        for entry in self.entries {
            while let Some(later) = others.next_if(|other| other.event.time_ms >= entry.event.time_ms) {
                merged.entries.push(later);
            }
            merged.entries.push(entry);
        }
        merged.entries.extend(others);

        merged.entries.truncate(limit);
        merged
    }
}

impl From<ottla_client::Error> for ReadError {
    fn from(error: ottla_client::Error) -> Self {
        match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Self::NoTopic,
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Self::Denied,
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<ConsumeError> for ReadError {
    fn from(error: ConsumeError) -> Self {
        match error {
            ConsumeError::Cluster(error) => error.into(),
            ConsumeError::Partition { error, .. } if error.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                Self::Denied
            }
            error => Self::Unavailable(error.to_string()),
        }
    }
}

/// Returns the offset that `spec` selects in each partition, by index.
async fn list_offsets(client: &Client, spec: OffsetSpec) -> Result<[Option<Offset>; 2], ReadError> {
    let queries = PARTITIONS.map(|partition| (TopicPartition::new(AUDIT, partition), spec));
    let results = client.admin().list_offsets(&queries, IsolationLevel::ReadUncommitted).await;

    let mut offsets = [None; 2];
    for (offset, (_, result)) in offsets.iter_mut().zip(results) {
        *offset = result?.offset;
    }
    Ok(offsets)
}

/// Returns the latest events in `offsets` that `search` selects, latest first.
async fn search_partition(
    consumer: &mut Consumer,
    partition: i32,
    offsets: Range<Offset>,
    search: Search<'_>,
) -> Result<Listing, ReadError> {
    let start = offsets.start.max(Offset(offsets.end.0.saturating_sub(search.record_count_max)));
    let mut listing = Listing::default();

    for range in ranges_backward(start..offsets.end) {
        // A range is read forward, but only its last `missing_count` selected events are needed. Each new
        // event enters at the front of `latest`, and pushes the earliest one out at the back.
        let missing_count = search.limit - listing.entries.len();
        let mut latest = VecDeque::new();
        let mut keep_if_selected = |entry: Entry| {
            let is_in_period = search.since_ms.is_none_or(|since_ms| entry.event.time_ms >= since_ms);
            if is_in_period && (search.is_selected)(&entry.event) {
                latest.push_front(entry);
                listing.has_more |= latest.len() > missing_count;
                latest.truncate(missing_count);
            }
        };
        read_range(consumer, partition, range, &mut keep_if_selected).await?;

        listing.entries.extend(latest);
        if listing.has_more {
            return Ok(listing);
        }
    }

    listing.is_partial = start > offsets.start;
    Ok(listing)
}

/// Divides `offsets` into ranges of growing length, latest first.
fn ranges_backward(offsets: Range<Offset>) -> Vec<Range<Offset>> {
    let mut ranges = Vec::new();
    let mut end = offsets.end;
    let mut length = FIRST_RANGE_LENGTH;

    while end > offsets.start {
        let start = offsets.start.max(Offset(end.0.saturating_sub(length)));
        ranges.push(start..end);
        end = start;
        length = length.saturating_mul(2);
    }
    ranges
}

/// Passes the events in `range` to `visit`, earliest first.
async fn read_range(
    consumer: &mut Consumer,
    partition: i32,
    range: Range<Offset>,
    visit: &mut (dyn FnMut(Entry) + Send),
) -> Result<(), ReadError> {
    let partition = TopicPartition::new(AUDIT, partition);
    consumer.assign(partition.clone(), StartOffset::At(range.start));
    let mut progressed_at = Instant::now();

    while consumer.position(&partition).is_none_or(|position| position < range.end) {
        if progressed_at.elapsed() > READ_TIMEOUT {
            let cause = format!("{partition} has returned no records within {READ_TIMEOUT:?}");
            return Err(ReadError::Unavailable(cause));
        }

        for entry in poll(consumer).await? {
            progressed_at = Instant::now();
            if range.contains(&entry.id.offset) {
                visit(entry);
            }
        }

        // A poll of buffered batches never waits, and the console shares its thread with the probes.
        tokio::task::yield_now().await;
    }

    consumer.unassign(&partition);
    Ok(())
}

/// Returns the next events, if any arrive within [`POLL_WAIT`].
async fn poll(consumer: &mut Consumer) -> Result<Vec<Entry>, ReadError> {
    use ottla_client::ReadError::{Busy, TooLarge};

    match consumer.poll(POLL_WAIT).await {
        Ok(records) => Ok(records.iter().filter_map(entry_of).collect()),
        Err(ConsumeError::Batch { fault: BatchFault::Read(Busy), .. }) => {
            sleep(POLL_WAIT).await;
            Ok(Vec::new())
        }
        // One foreign batch must not hide the events around it.
        Err(ConsumeError::Batch {
            partition,
            offset,
            fault: BatchFault::Read(TooLarge { next_offset, .. }),
        }) if offset < next_offset => {
            let time_ms = consumer.unreadable_header(&partition).map_or(0, |header| header.max_timestamp.0);
            consumer.seek(&partition, StartOffset::At(next_offset))?;

            let event = Event::gap(time_ms, 0, "a batch is too large to read");
            Ok(vec![Entry { id: EventId { partition: partition.partition, offset }, event }])
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns `None` for a record without a value, which is a checkpoint of the copier.
fn entry_of(record: &ConsumerRecord) -> Option<Entry> {
    let event = decode(record.value.as_deref()?).unwrap_or_else(|error| {
        Event::gap(record.timestamp.0, 1, format!("cannot read this record: {error}"))
    });
    Some(Entry { id: EventId { partition: record.partition, offset: record.offset }, event })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_the_offsets_once_latest_first() {
        let ranges = |start, end| -> Vec<_> {
            let ranges = ranges_backward(Offset(start)..Offset(end));
            ranges.into_iter().map(|range| (range.start.0, range.end.0)).collect()
        };

        assert_eq!(ranges(7, 7), []);
        assert_eq!(ranges(9, 7), []);
        assert_eq!(ranges(0, 256), [(0, 256)]);
        assert_eq!(ranges(5, 1000), [(744, 1000), (232, 744), (5, 232)]);
        assert_eq!(ranges(0, i64::MAX).len(), 56);
    }

    #[test]
    fn merge_orders_by_time_and_keeps_the_order_of_each_partition() {
        let listing = |partition, times: &[i64]| {
            let entry = |time_ms: &i64| Entry {
                id: EventId { partition, offset: Offset(*time_ms) },
                event: Event::gap(*time_ms, 0, ""),
            };
            Listing { entries: times.iter().map(entry).collect(), ..Listing::default() }
        };
        let merge = |limit| {
            let merged = listing(0, &[50, 20, 25]).merge(listing(1, &[60, 30, 10]), limit);
            let ids: Vec<_> = merged.entries.iter().map(|entry| entry.id.to_string()).collect();
            (ids.join(" "), merged.has_more)
        };

        assert_eq!(merge(6), ("1-60 0-50 1-30 0-20 0-25 1-10".to_owned(), false));
        assert_eq!(merge(2), ("1-60 0-50".to_owned(), true));
    }
}
