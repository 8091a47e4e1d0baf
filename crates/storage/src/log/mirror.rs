//! The parts of a log that the leader of a mirror topic needs (docs/design/copies.md#mirrors). It appends the
//! source's batches, and those built here, with [`Log::append_as_follower`].

use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::record::control::{
    EndTransactionMarker, TransactionResult, may_reset_producers, producer_reset_batch, resets_producers,
};
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::{BatchHeader, BatchMut, BatchView};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch};

use super::Log;
use crate::batch_scanner::{Access, ReadFault, read_batch};
use crate::error::StorageError;

impl Log {
    /// Returns the header of the last batch, and `true` if that batch resets the producers. Returns `None` if
    /// no local segment has it, or if it is corrupt. It reads the whole batch.
    pub fn last_batch(&mut self) -> Result<Option<(BatchHeader, bool)>, StorageError> {
        let offset = self.log_end_offset.plus(-1);
        if offset < self.local_log_start_offset() {
            return Ok(None);
        }

        let index = self.segment_of(offset);
        let found = self.find_batch(index, offset, Access::Wait).map_err(ReadFault::into_storage)?;
        let Some(location) = found else { return Ok(None) };

        if self.corrupt.check_readable(&self.dir, offset).is_err() {
            return Ok(None);
        }

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let file = self.segments[index].file(&*disk, &dir)?;
        let bytes = read_batch(&file, location.position, location.size as usize)?;
        let Ok(batch) = BatchView::first_of(&bytes) else { return Ok(None) };

        // A flipped bit in the header would look like a difference between the copy and its source, and the
        // scrubber may not have found it yet. The checksum does not cover the base offset.
        let header = *batch.header();
        let base_offset = offset.plus(-i64::from(header.last_offset_delta));
        if batch.verify_crc().is_err() || header.base_offset != base_offset {
            return Ok(None);
        }

        let is_reset =
            may_reset_producers(&header) && resets_producers(&header, &bytes[RECORD_BATCH_OVERHEAD..]);
        Ok(Some((header, is_reset)))
    }

    /// Returns the number of open transactions.
    #[must_use]
    pub fn open_transaction_count(&self) -> usize {
        self.producers.open_transactions().len()
    }

    /// Builds the markers that abort the open transactions, at the offsets from the log end offset up to at
    /// most `end`.
    fn abort_markers(&self, end: Offset, leader_epoch: LeaderEpoch, now: Timestamp) -> Vec<u8> {
        let marker = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch: 0 };
        let open = self.producers.open_transactions().zip(self.log_end_offset.0..end.0);
        let batches = open.map(|((id, epoch), offset)| {
            placed(marker.batch(id, epoch.max(ProducerEpoch(0)), now), Offset(offset), leader_epoch)
        });
        batches.collect::<Vec<_>>().concat()
    }

    /// Builds the markers that abort all open transactions, and bump the epochs of their producers. None of
    /// these can then append the rest of its transaction, which it could commit without the first part.
    #[must_use]
    pub fn fencing_abort_markers(&self, leader_epoch: LeaderEpoch, now: Timestamp) -> Vec<u8> {
        let marker = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch: 0 };
        let open = self.producers.open_transactions().zip(self.log_end_offset.0..);
        let batches = open.map(|((id, epoch), offset)| {
            let bumped = ProducerEpoch(epoch.0.saturating_add(1));
            placed(marker.batch(id, bumped, now), Offset(offset), leader_epoch)
        });
        batches.collect::<Vec<_>>().concat()
    }

    /// Returns `true` if a gap precedes `first`, and has too few offsets to abort all open transactions.
    #[must_use]
    pub fn is_gap_too_small(&self, first: &BatchHeader) -> bool {
        let offset_count = gap_end(first).0 - self.log_end_offset.0;
        0 < offset_count && offset_count < self.open_transaction_count() as i64
    }

    /// Builds the batches that precede `first` after a gap in the source's offsets. With `is_lost`, the gap
    /// may have had the markers of the open transactions, which are therefore aborted.
    ///
    /// If `first` is a placeholder, the last marker may take its offset, and then replaces it.
    #[must_use]
    pub fn gap_batches(&self, first: &BatchHeader, is_lost: bool, now: Timestamp) -> Vec<u8> {
        reach("a mirror appends after a gap");
        let end = self.log_end_offset;
        let epoch = first.leader_epoch;
        if is_lost && self.open_transaction_count() > 0 {
            return self.abort_markers(gap_end(first), epoch, now);
        }

        // Followers start an epoch at its first batch, so a gap before that batch gets a placeholder. All
        // replicas must agree on the epoch's first offset, or they disagree about which remote segments
        // belong to their log.
        let starts_epoch =
            self.epochs.latest().is_none_or(|latest| latest.epoch != epoch || latest.start_offset == end);
        if !starts_epoch || first.base_offset <= end {
            return Vec::new();
        }

        placed(BatchHeader::placeholder(end, first.max_timestamp).to_bytes().into(), end, epoch)
    }

    /// Builds the batches that end a mirror: abort markers for the open transactions, and the reset batch.
    #[must_use]
    pub fn closing_batches(&self, leader_epoch: LeaderEpoch, now: Timestamp) -> Vec<u8> {
        let offset = self.log_end_offset.plus(self.open_transaction_count() as i64);
        [
            self.abort_markers(offset, leader_epoch, now),
            placed(producer_reset_batch(now), offset, leader_epoch),
        ]
        .concat()
    }
}

/// Returns the end of the gap that `first` follows. A placeholder is a part of the gap: if the source has
/// deleted all its records, the mirror puts one at the last deleted offset.
fn gap_end(first: &BatchHeader) -> Offset {
    let is_placeholder = first.record_count == 0 && first.last_offset_delta == 0 && !first.has_producer_id();
    if is_placeholder { first.next_offset() } else { first.base_offset }
}

/// Sets the base offset and the leader epoch of the batch in `bytes`, and returns it.
fn placed(mut bytes: Vec<u8>, offset: Offset, leader_epoch: LeaderEpoch) -> Vec<u8> {
    let mut batch = BatchMut::first_of(&mut bytes).expect("the batch was just built");
    batch.set_base_offset(offset);
    batch.set_leader_epoch(leader_epoch);
    bytes
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::batches;

    use super::*;
    use crate::testing::{Fixture, small_segments, transactional};

    const NOW: Timestamp = Timestamp(1);

    /// Returns a log with open transactions at the offsets 0 and 1.
    fn log_with_two_open_transactions() -> Fixture {
        let mut log = Fixture::new(small_segments(1000));
        log.append(&transactional(1, 0, 0, 1));
        log.append(&transactional(2, 0, 0, 1));
        log
    }

    #[test]
    fn abort_marker_takes_the_offset_of_a_placeholder_only_if_it_needs_it() {
        let mut log = log_with_two_open_transactions();

        for placeholder_offset in [3, 4] {
            let placeholder = BatchHeader::placeholder(Offset(placeholder_offset), NOW);
            let markers = log.log().gap_batches(&placeholder, true, NOW);

            let offsets: Vec<_> =
                batches(&markers).map(|batch| batch.unwrap().header().base_offset).collect();
            assert_eq!(offsets, [Offset(2), Offset(3)]);
            assert!(!log.log().is_gap_too_small(&placeholder));
        }
    }

    #[test]
    fn gap_needs_an_offset_for_each_open_transaction() {
        let mut log = log_with_two_open_transactions();
        assert!(log.log().is_gap_too_small(&BatchHeader::placeholder(Offset(2), NOW)));

        let header = BatchHeader::parse(&transactional(1, 0, 1, 1)).unwrap();
        for (offset, is_too_small) in [(2, false), (3, true), (4, false)] {
            let first = BatchHeader { base_offset: Offset(offset), ..header };
            assert_eq!(log.log().is_gap_too_small(&first), is_too_small, "{offset}");
        }
    }
}
