//! One page of a topic's records: the offsets with which a scan starts, and the summary of its result.

use std::ops::Range;

use axum::http::StatusCode;
use ottla_protocol::types::BrokerId;
use serde::Serialize;

use super::budget::{Admission, Budget, Stop, Work};
use super::cursor::{CursorScope, Positions};
use super::decoding::Decoding;
use super::leaders::{ByPartition, EARLIEST, LATEST, Leaders, offset_of};
use super::params::{ScanParams, Start, Until};
use super::reader::{Problem, Reader, Selection};
use super::record::{Output, Record};
use super::scan::{Order, ROUND_SIZE_MAX, Scan, blocking};
use crate::topics::metadata;
use crate::{HttpError, Session};

/// Maximum `partition_max_bytes` of a partition's first fetch. Most pages need no more.
const FIRST_FETCH_SIZE_MAX: usize = 128 << 10;
/// Maximum number of problems in a page.
const PROBLEM_COUNT_MAX: usize = 20;

/// The topic, partition and offset of a record.
pub(super) type RecordPath = (String, u32, u64);

/// The result of one scan.
#[derive(Serialize)]
pub(super) struct RecordPage {
    pub records: Vec<Record>,
    /// The parameter with which the next scan continues.
    pub cursor: String,
    pub stop: Stop,
    pub scanned: Work,
    /// Number of offsets that the scan has left. A tail skips them; other scans continue with them.
    pub remaining: u64,
    /// The timestamp at which those offsets start, if it is known.
    pub reached_timestamp: Option<i64>,
    /// `false` if a bound ended the scan before it could rule out records that precede these.
    pub is_ordered: bool,
    pub first_partition: usize,
    pub last_partition: usize,
    /// Number of partitions of the topic.
    pub partition_count: usize,
    /// The first problems.
    pub problems: Vec<Problem>,
}

impl RecordPage {
    /// Returns `true` if `params` select all partitions, but the topic has too many for one scan.
    pub fn omits_partitions(&self, params: &ScanParams) -> bool {
        params.partition.is_empty() && self.last_partition + 1 < self.partition_count
    }
}

/// Runs the scan that `params` describe.
///
/// Errors: a parameter is invalid, the topic does not exist, the user may not read it, or too many scans are
/// running.
pub(super) async fn browse(
    session: &Session,
    admission: &Admission,
    name: &str,
    params: &ScanParams,
    output: Output,
) -> Result<RecordPage, HttpError> {
    let start = params.start()?;
    let limit = params.limit(output)?;
    let bounds = params.bounds()?;
    let until = params.until()?;
    let columns = params.columns()?;
    let is_read_committed = params.is_read_committed()?;
    let filter = params.filter(session, name).await?;

    let client = session.cluster.client();
    let permit = admission.admit().await?;
    let topic = metadata::describe(client, name).await?;
    let count = topic.partitions.len();

    // A key can be in any partition: producers have different hashes, and added partitions move keys.
    let range = params.partitions(count)?;

    let scope = CursorScope { topic_id: topic.topic_id, kind: start.kind(), first_partition: range.start };
    let cursor = if params.cursor.is_empty() { None } else { Some(scope.decode(&params.cursor)?) };

    let selected = topic.partitions.iter().take(range.end).skip(range.start);
    let partitions: Vec<_> = selected.map(|each| (each.partition_index, BrokerId(each.leader_id))).collect();
    let leaders = Leaders::new(client, name, topic.topic_id, is_read_committed);

    // A partition that was added after the cursor was made has only records that are newer than the cursor,
    // so its position is 0. Without a cursor, every position is unknown.
    let mut positions = cursor.clone().unwrap_or_default();
    positions.resize(partitions.len(), cursor.map(|_| 0));
    let readers = open_readers(&leaders, &partitions, &positions, start, until, limit).await;

    // The end of each partition before the scan, or `None` if its offsets could not be read.
    let opened: Vec<_> =
        readers.iter().map(|reader| (!reader.has_failed).then_some(reader.unread.end)).collect();

    let (budget, _cancel) = Budget::start(bounds, permit);
    let decoding = Decoding::new(session, name, budget.deadline().into());
    let topic = name.to_owned();
    let is_backward = start.is_backward();
    let selection = Selection { topic, is_backward, is_read_committed, filter, columns, output, decoding };
    let scan = Scan { readers, selection, budget, limit, page: Vec::new() };
    let (mut scan, stop) = scan.run(&leaders).await?;

    // The exact merge holds records back while another partition may have an earlier one. They are added in
    // an approximate order in three cases. If the page is empty, a scan that cannot reach all partitions
    // within its bounds would never return a record. A tail skips whatever it does not return. An export
    // would read most of its queued records again.
    let ordered_count = scan.page.len();
    if ordered_count == 0 || start == Start::Tail || output.is_line() {
        scan = blocking(move || {
            scan.merge(Order::Approximate);
            scan
        })
        .await?;
    }

    // The next scan continues with the offsets that are left. A tail instead continues at this scan's end. A
    // partition whose offsets could not be read keeps its position, so that the next scan retries it.
    let mut remaining: u64 = 0;
    for ((reader, end), position) in scan.readers.iter().zip(opened).zip(&mut positions) {
        let left = reader.remaining(&scan.selection);
        let Some(end) = end else { continue };
        remaining = remaining.saturating_add(left.end.abs_diff(left.start));
        *position = Some(match start {
            Start::Tail => end,
            Start::Newest => left.end,
            Start::Oldest | Start::Offset(_) | Start::Time(_) => left.start,
        });
    }

    let problems = scan.readers.iter().flat_map(|reader| &reader.problems);
    Ok(RecordPage {
        cursor: scope.encode(positions.into_iter()),
        stop,
        scanned: scan.budget.used(),
        remaining,
        reached_timestamp: scan.reached_timestamp(),
        is_ordered: scan.page.len() == ordered_count,
        first_partition: range.start,
        last_partition: range.end.saturating_sub(1),
        partition_count: count,
        problems: problems.take(PROBLEM_COUNT_MAX).cloned().collect(),
        records: scan.page,
    })
}

/// Returns the record at one offset, whether or not its transaction has been committed.
///
/// Errors: as for [`browse`], and if the offset has no record or cannot be read.
pub(super) async fn find(
    session: &Session,
    admission: &Admission,
    (name, partition, offset): &RecordPath,
    output: Output,
) -> Result<Record, HttpError> {
    let params = ScanParams {
        from: "offset".to_owned(),
        offset: offset.to_string(),
        partition: partition.to_string(),
        limit: "1".to_owned(),
        ..ScanParams::default()
    };

    let page = browse(session, admission, name, &params, output).await?;

    // The scan returns the first record from `offset` on, which is a later one if `offset` was removed.
    let next = page.records.into_iter().next();
    let unavailable = |reason: &str| {
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, format!("failed to read the record: {reason}"))
    };
    match (next, page.problems.first()) {
        (Some(record), _) if u64::try_from(record.offset) == Ok(*offset) => Ok(record),
        (_, Some(problem)) => Err(unavailable(&problem.reason)),
        (None, None) if page.stop == Stop::Time => Err(unavailable("the leader did not respond in time")),
        _ => Err(HttpError::not_found(format!(
            "partition {partition} has no record at offset {offset}; retention or compaction may have \
             removed it"
        ))),
    }
}

/// Looks up the offsets to read, and returns one reader for each of `partitions`.
async fn open_readers(
    leaders: &Leaders,
    partitions: &[(i32, BrokerId)],
    positions: &Positions,
    start: Start,
    until: Until,
    limit: usize,
) -> Vec<Reader> {
    let (starts, ends) =
        tokio::join!(leaders.list_offsets(partitions, EARLIEST), leaders.list_offsets(partitions, LATEST));
    // The lookups by time come last, so that they cover every record below `ends`.
    let times = match start {
        Start::Time(time) if positions.contains(&None) => leaders.list_offsets(partitions, time).await,
        _ => ByPartition::new(),
    };
    let ends = leaders.limit_ends(partitions, ends, until).await;

    // The offsets to read in one partition: below the position for `Newest`, and otherwise from it on.
    let unread = |index: i32, position: Option<i64>| -> Result<Range<i64>, String> {
        let get = |offsets| offset_of(offsets, index);
        let first = get(&starts)?.max(0);
        let end = get(&ends)?.max(0);
        let position = match (position, start) {
            (Some(position), _) | (None, Start::Offset(position)) => position,
            (None, Start::Newest | Start::Tail) => end,
            (None, Start::Oldest) => first,
            (None, Start::Time(_)) => {
                // The offset is -1 if no record is that new.
                let offset = get(&times)?;
                if offset >= 0 { offset } else { end }
            }
        };

        // Retention may have deleted the records at the position.
        let position = position.max(first);
        Ok(if start == Start::Newest {
            first.min(end)..position.min(end)
        } else {
            position..end.max(position)
        })
    };
    let ranges: Vec<_> =
        partitions.iter().zip(positions).map(|((index, _), at)| unread(*index, *at)).collect();

    // The partitions that have records share the first round of fetches. Their windows together cover twice
    // the page, but no window exceeds one page.
    let count = ranges.iter().flatten().filter(|range| !range.is_empty()).count().max(1);
    let window = (2 * limit).div_ceil(count).min(limit) as i64;
    let fetch_size = (ROUND_SIZE_MAX / count).min(FIRST_FETCH_SIZE_MAX);

    let open = |(&(index, leader), range): (&(i32, BrokerId), Result<Range<i64>, String>)| {
        let mut reader = Reader::new(index, leader, range.clone().unwrap_or_default(), window, fetch_size);
        if let Err(reason) = range {
            reader.fail(reason);
        }
        reader
    };
    partitions.iter().zip(ranges).map(open).collect()
}
