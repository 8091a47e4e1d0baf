//! The rejection of a batch that an unreplayed range may already hold
//! (docs/design/recovery.md#derived-state).
//!
//! The producer state lacks the batches of such a range, so it takes a retry of one of them for a new batch.
//! The repair of the range would then bring back the original, and the log would have its records twice.

use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::header::{PRODUCER_ID_OFFSET, RECORD_COUNT_OFFSET};
use ottla_protocol::time::Timestamp;

use super::patch::CRC;
use super::{KeptRange, Log};
use crate::append::{AppendError, LeaderBatch};

/// Time for which a client may retry a batch: librdkafka's default `message.timeout.ms`. Java's is shorter.
const RETRY_TIME_MAX_MS: u64 = 300_000;

/// The position of a batch's producer id, producer epoch and base sequence.
const PRODUCER: std::ops::Range<usize> = PRODUCER_ID_OFFSET..RECORD_COUNT_OFFSET;

impl Log {
    /// Returns the error for a client's `batch`, if it may repeat a batch of an unreplayed range.
    #[inline]
    pub(super) fn doubt(&self, batch: &LeaderBatch<'_>, now: Timestamp) -> Option<AppendError> {
        let derived_at = self.corrupt.derived_at();
        let may_be_retry =
            batch.header.max_timestamp <= derived_at && now.0.abs_diff(derived_at.0) < RETRY_TIME_MAX_MS;

        // A flipped bit changes either the CRC or the producer's fields, so the other still names the batch.
        let may_hold_batch = |range: &&KeptRange| {
            range.stored_header[CRC] == batch.head[CRC]
                || range.stored_header[PRODUCER] == batch.head[PRODUCER]
                || (may_be_retry && !range.is_described_by_header())
        };

        let range = self.corrupt.unreplayed().find(may_hold_batch)?;
        Some(AppendError::MayRepeatCorruptRange { offsets: range.offsets.clone() })
    }
}

impl KeptRange {
    /// Returns `true` if the range is one batch, whose header has survived apart from a flipped bit.
    ///
    /// The size precedes the producer's fields, and the record count follows them. A bad sector cannot
    /// destroy those fields and leave both.
    fn is_described_by_header(&self) -> bool {
        let describes_range = |header: BatchHeader| {
            header.size_bytes as u64 == self.bytes.to - self.bytes.from
                && i64::from(header.record_count) == self.offsets.end.0 - self.offsets.start.0
        };
        !self.is_hole && BatchHeader::parse(&self.stored_header).is_ok_and(describes_range)
    }
}
