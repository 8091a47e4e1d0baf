//! The audit of a compaction gap: the comparison of keys before and after the appends across such gaps.
//!
//! The source's cleaner may have removed a tombstone or a marker that the copy never got. The source's
//! configs cannot exclude that, because they may have been lowered and raised again while the mirror did not
//! read them. So an audit reads both logs in the order of their offsets, and looks for the consequence: a
//! record of the copy that the source lacks, and that no later record of its key replaces.
//!
//! ```text
//! copy      alice=1  bob=1 │
//! source                   │  (gap)  bob=2      bob=1 is replaced; alice=1 is not, so its tombstone is gone
//! ```

mod aborts;
mod keys;

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::reader::{ReadError, RecordReader};
use ottla_protocol::types::{Offset, TopicId};

pub(crate) use self::aborts::{Aborts, unknown_outcome};
use self::keys::Keys;
use crate::assignment::Assignment;
use crate::batches::first_header;
use crate::fetcher::FETCH_BY_NAME_MAX;
use crate::fetcher::call::StreamId;
use crate::partition::{Fault, Leader};
use crate::state::FailureKind;

/// Size of a fetch in bytes.
const FETCH_SIZE: i32 = 4 << 20;
/// Maximum time for which a broker holds a fetch, in milliseconds.
const WAIT_MS: i32 = 5_000;
/// Decompressed bytes after which a step ends.
const STEP_SIZE_MAX: usize = 256 << 20;
/// The [`StreamId::index`] of an audit's connection, which no other stream has.
const STREAM_INDEX: u8 = u8::MAX;

/// An audit in progress. For each step, the host sends [`Self::request`], and then runs
/// [`Self::on_response`] as a job.
pub struct Audit {
    assignment: Assignment,
    leader: Leader,
    /// The offsets of the copy that are compared. They end at its high watermark.
    offsets: Range<Offset>,
    copy: Cursor,
    source: Cursor,
    keys: Keys,
    /// Bytes that the last step has fetched from the source.
    pub(crate) fetched_size: usize,
    /// The result, once the audit has ended.
    pub(crate) verdict: Option<Result<(), Fault>>,
    /// A hash of the set of unexplained records, once all scans have ended. It lets a later audit recognize a
    /// loss that the operator has already accepted.
    pub(crate) digest: Option<u64>,
}

/// The fetch of one step of an [`Audit`].
#[derive(Debug)]
pub struct AuditRequest {
    /// The stream to the source, as for [`Call::Fetch`](crate::Call::Fetch), or `None` for this broker.
    pub stream: Option<StreamId>,
    /// A fetch of the one partition, without a session.
    pub request: FetchRequest,
    /// The highest version to use.
    pub version_max: i16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Copy,
    Source,
}

/// A position in one of the two logs.
struct Cursor {
    /// The offsets that are left.
    offsets: Range<Offset>,
    /// The fetched batches from the first of them on.
    bytes: Bytes,
}

impl Audit {
    /// Maximum size in bytes of a response, and of a decompressed batch, that the host must accept.
    pub const SIZE_MAX: usize = 128 << 20;

    /// Begins the audit of the copy's `offsets`, which the source must not have deleted.
    pub(crate) fn new(assignment: Assignment, mut leader: Leader, offsets: Range<Offset>) -> Self {
        assert!(!offsets.is_empty(), "an audit has records to compare");
        leader.stream.index = STREAM_INDEX;

        Self {
            assignment,
            leader,
            copy: Cursor::new(offsets.clone()),
            source: Cursor::new(offsets.clone()),
            keys: Keys::new(offsets.clone()),
            offsets,
            fetched_size: 0,
            verdict: None,
            digest: None,
        }
    }

    /// Returns the replica that is audited.
    #[must_use]
    pub const fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    pub(crate) const fn stream(&self) -> &StreamId {
        &self.leader.stream
    }

    /// Returns the markers that the copy needs, once all scans have ended.
    pub(crate) const fn aborts(&self) -> &Aborts {
        &self.keys.gaps.aborts
    }

    /// Returns the fetch of the next step.
    #[must_use]
    pub fn request(&self) -> AuditRequest {
        let assignment = &self.assignment;
        let is_local = self.copy.needs_fetch();
        let cursor = if is_local { &self.copy } else { &self.source };
        let topic_id = if is_local { assignment.id.topic_id } else { assignment.source.topic_id };
        let leader_epoch = if is_local { assignment.leader_epoch } else { self.leader.epoch };

        let partition = FetchPartition {
            partition: assignment.id.partition,
            current_leader_epoch: leader_epoch.0,
            fetch_offset: cursor.offsets.start.0,
            partition_max_bytes: FETCH_SIZE,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: assignment.topic.to_string(),
            topic_id: topic_id.0,
            partitions: vec![partition],
        };
        let request = FetchRequest {
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_SIZE,
            topics: vec![topic],
            ..Default::default()
        };

        AuditRequest {
            stream: (!is_local).then(|| self.leader.stream.clone()),
            request,
            version_max: if topic_id == TopicId::ZERO { FETCH_BY_NAME_MAX } else { i16::MAX },
        }
    }

    /// Compares the batches of the response to [`Self::request`]. That can take seconds.
    ///
    /// Errors: the reason why the response is unusable, as a lowercase clause. The call has failed then.
    pub fn on_response(&mut self, response: &FetchResponse, reader: &RecordReader) -> Result<(), String> {
        let data = response.responses.first().and_then(|topic| topic.partitions.first());
        let code = ErrorCode(data.map_or(response.error_code, |data| data.error_code));
        if code != ErrorCode::NONE {
            return Err(format!("a fetch has failed with {}", code.name()));
        }
        if data.is_none() && response.throttle_time_ms > 0 {
            // A broker responds in this way to a client over its quota, and delays the next request.
            self.fetched_size = 0;
            return Ok(());
        }

        let data = data.ok_or("a response lacks the partition")?;
        let bytes = data.records.clone().unwrap_or_default();

        if self.copy.needs_fetch() {
            self.fetched_size = 0;
            self.copy.refill(bytes)?;
        } else {
            // The cleaner keeps running, so the record that replaces another may be newer than the audit.
            self.source.offsets.end = self.source.offsets.end.max(Offset(data.high_watermark));
            self.fetched_size = bytes.len();
            self.source.refill(bytes)?;
        }

        self.compare(reader)
    }

    /// Passes batches to `keys`, until a log needs a fetch or the audit has ended.
    fn compare(&mut self, reader: &RecordReader) -> Result<(), String> {
        let mut decompressed_size = 0;
        while self.verdict.is_none() && !self.copy.needs_fetch() && !self.source.needs_fetch() {
            let Some((side, header)) = self.next_batch() else {
                self.end_scan();
                break;
            };
            let cursor = if side == Side::Copy { &mut self.copy } else { &mut self.source };
            if decompressed_size > STEP_SIZE_MAX {
                // The next step fetches these batches again.
                cursor.bytes.clear();
                break;
            }

            let batch = cursor.bytes.split_to(header.size_bytes);
            cursor.offsets.start = header.next_offset();
            let added = match reader.open(&batch) {
                Ok(open) => {
                    decompressed_size += open.decompressed_size();
                    self.keys.add_batch(side, &header, &open)
                }
                Err(error @ ReadError::Busy) => return Err(error.to_string()),
                Err(error) => Err(incomparable(&error.to_string())),
            };
            if added.is_err() {
                self.verdict = Some(added);
            }
        }
        Ok(())
    }

    /// Returns the batch with the lowest offset, or `None` if no further one can change the verdict. Of two
    /// versions of a batch, the copy's comes first.
    fn next_batch(&self) -> Option<(Side, BatchHeader)> {
        match (self.copy.peek(), self.source.peek()) {
            (Some(own), Some(other)) if other.base_offset < own.base_offset => Some((Side::Source, other)),
            (Some(own), _) => Some((Side::Copy, own)),
            (None, Some(other)) if self.keys.has_doubts() => Some((Side::Source, other)),
            (None, _) => None,
        }
    }

    /// Gives the verdict, or scans the logs again for the keys that did not fit into memory.
    fn end_scan(&mut self) {
        self.verdict = self.keys.end_scan();
        self.digest = if self.verdict.is_some() { Some(self.keys.digest) } else { None };
        self.copy = Cursor::new(self.offsets.clone());
        self.source = Cursor::new(self.offsets.clone());
    }
}

impl std::fmt::Debug for Audit {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let topic = &self.assignment.topic;
        write!(formatter, "audit of {topic} at {:?}: {:?}", self.source.offsets, self.verdict)
    }
}

impl Cursor {
    const fn new(offsets: Range<Offset>) -> Self {
        Self { offsets, bytes: Bytes::new() }
    }

    /// Returns the header of the next batch, if it is fetched and advances the cursor.
    fn peek(&self) -> Option<BatchHeader> {
        let header = first_header(&self.bytes).ok()??;
        (!self.offsets.is_empty() && header.last_offset() >= self.offsets.start).then_some(header)
    }

    fn needs_fetch(&self) -> bool {
        !self.offsets.is_empty() && self.peek().is_none()
    }

    fn refill(&mut self, bytes: Bytes) -> Result<(), String> {
        self.bytes = bytes;
        if self.needs_fetch() {
            return Err(format!("a response has no valid batch at offset {}", self.offsets.start));
        }
        Ok(())
    }
}

/// Returns the verdict on logs that no further attempt could compare.
fn incomparable(reason: &str) -> Fault {
    let detail = format!(
        "the source has compacted records before they were copied, and the keys cannot be compared: {reason}"
    );
    (FailureKind::Tombstones, detail)
}
