//! The handling of a client's batch whose predecessor or original may be in an unreplayed range
//! (docs/design/recovery.md#derived-state).
//!
//! The producer state lacks the batches of such a range, so it takes a retry of one of them for a new batch.
//! The repair of the range would then bring back the original, and the log would have its records twice.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::header::{
    LENGTH_OFFSET, LOG_OVERHEAD, MAGIC_OFFSET, MAGIC_V2, RECORD_COUNT_OFFSET, increment_sequence,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::patch::CRC;
use super::{KeptRange, Log};

/// Time for which a client may retry a batch: librdkafka's default `message.timeout.ms`. Java's is shorter.
const RETRY_TIME_MAX_MS: u64 = 300_000;

/// The relation of a batch to an unreplayed range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// The range with these offsets may hold the batch, which must wait for the repair.
    MayRepeat(Range<Offset>),
    /// The batch directly follows the one in the range, although the producer state shows a gap.
    Continues,
}

/// The state of a log's checks of doubtful batches.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// The time of the last open or truncation. Only these make a range unreplayed.
    pub derived_at: Timestamp,
    /// `true` if the log has other replicas, from which a repair usually takes seconds.
    is_replicated: bool,
    /// The first offsets of the ranges whose batch was sent again.
    retried: BTreeSet<Offset>,
}

impl Doubts {
    pub(super) const fn new(now: Timestamp, is_replicated: bool) -> Self {
        Self { derived_at: now, is_replicated, retried: BTreeSet::new() }
    }
}

impl Log {
    /// Returns the relation of a client's batch to the unreplayed ranges, if it has any.
    #[inline]
    pub(super) fn doubt(&mut self, batch: &BatchHeader, now: Timestamp) -> Option<Doubt> {
        let rejection = self.corrupt.unreplayed().find(|range| self.may_repeat(range, batch, now));
        if let Some(offsets) = rejection.map(|range| range.offsets.clone()) {
            self.corrupt.doubts.retried.insert(offsets.start);
            return Some(Doubt::MayRepeat(offsets));
        }

        let range = self.corrupt.unreplayed().find(|range| self.continues(range, batch))?;

        // The producer still waits for the batch of the range, which this one must not overtake.
        if self.corrupt.doubts.retried.contains(&range.offsets.start) {
            return Some(Doubt::MayRepeat(range.offsets.clone()));
        }
        Some(Doubt::Continues)
    }

    fn may_repeat(&self, range: &KeptRange, batch: &BatchHeader, now: Timestamp) -> bool {
        if range.stored_header[CRC] == batch.crc.to_be_bytes() {
            return true;
        }

        if let Some(lost) = range.only_batch() {
            // `LogAppendTime` gives a retry another CRC, and the flipped bit may be in the producer's fields.
            let is_alike = lost.base_timestamp == batch.base_timestamp
                && lost.size_bytes == batch.size_bytes
                && !self.continues(range, batch)
                && !self.has_batch_after(range, batch);
            return differing_bits(&lost, batch) <= u32::from(is_alike);
        }

        // The range may hold any batch. A sole replica would reject its producers until an operator acts,
        // and a suspected hole is most often a gap.
        let doubts = &self.corrupt.doubts;
        doubts.is_replicated
            && range.suspicion.is_none()
            && now.0.abs_diff(doubts.derived_at.0) < RETRY_TIME_MAX_MS
            && !self.has_batch_after(range, batch)
    }

    /// Returns `true` if the range is the last batch of the producer of `batch`, and directly precedes it.
    fn continues(&self, range: &KeptRange, batch: &BatchHeader) -> bool {
        let precedes = |lost: BatchHeader| {
            lost.producer_id == batch.producer_id
                && lost.producer_epoch == batch.producer_epoch
                && lost.base_sequence >= 0
                && increment_sequence(lost.base_sequence, lost.record_count) == batch.base_sequence
        };
        range.only_batch().is_some_and(precedes) && !self.has_batch_after(range, batch)
    }

    /// Returns `true` if the producer of `batch` has a batch after the range, so that its state is exact.
    fn has_batch_after(&self, range: &KeptRange, batch: &BatchHeader) -> bool {
        self.producers.last_offset_of(batch.producer_id) >= Some(range.offsets.end)
    }
}

impl KeptRange {
    /// Returns the header of the range, if that is one batch whose header has survived apart from a bit.
    ///
    /// The size precedes the producer's fields, and the record count follows them. A bad sector cannot
    /// destroy those fields and leave both.
    fn only_batch(&self) -> Option<BatchHeader> {
        let length = (self.end() - self.start()).checked_sub(LOG_OVERHEAD as u32)?;
        let record_count = i32::try_from(self.offsets.end.0 - self.offsets.start.0).ok()?;

        // Zeros differ from many a record count in only one bit.
        if self.is_hole || self.stored_header.ends_with(&[0; 4]) {
            return None;
        }

        let mut header = self.stored_header;
        header[LENGTH_OFFSET..LOG_OVERHEAD].copy_from_slice(&length.to_be_bytes());
        header[MAGIC_OFFSET] = MAGIC_V2 as u8;
        header[RECORD_COUNT_OFFSET..].copy_from_slice(&record_count.to_be_bytes());

        let flipped: u32 = header.iter().zip(self.stored_header).map(|(a, b)| (a ^ b).count_ones()).sum();
        if flipped > 1 { None } else { BatchHeader::parse(&header).ok() }
    }
}

/// Returns the number of bits in which the producer ids, producer epochs and base sequences differ.
const fn differing_bits(a: &BatchHeader, b: &BatchHeader) -> u32 {
    (a.producer_id.0 ^ b.producer_id.0).count_ones()
        + (a.producer_epoch.0 ^ b.producer_epoch.0).count_ones()
        + (a.base_sequence ^ b.base_sequence).count_ones()
}
