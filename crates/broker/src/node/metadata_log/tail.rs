//! The uncommitted batches of the metadata log, in memory.
//!
//! A repair replaces corrupt batches with a snapshot, which can hold only committed records. So an
//! uncommitted batch that is corrupt on the leader's disk must be committed first. The leader sends this copy
//! to its followers for that.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_metadata::image::Provenance;
use ottla_protocol::record::{BatchHeader, batches};
use ottla_protocol::types::Offset;

/// The batches from the high watermark on, or from the newest snapshot on while that is unknown.
#[derive(Debug, Default)]
pub(super) struct Tail {
    batches: VecDeque<(BatchHeader, Bytes)>,
    /// The last record that was committed since the start, or since a fetched snapshot.
    pub(super) last_committed: Option<Provenance>,
}

impl Tail {
    /// Adds the batches in `bytes`, which were appended to the log.
    pub(super) fn append(&mut self, bytes: &Bytes) {
        let appended = batches(bytes).map_while(Result::ok);
        self.batches.extend(appended.map(|batch| (*batch.header(), bytes.slice_ref(batch.bytes()))));
    }

    /// Drops the batches from `offset` on.
    pub(super) fn truncate(&mut self, offset: Offset) {
        self.batches.retain(|(header, _)| header.next_offset() <= offset);
    }

    /// Drops the batches below `high_watermark`.
    pub(super) fn commit(&mut self, high_watermark: Offset) {
        while let Some((header, _)) =
            self.batches.pop_front_if(|(header, _)| header.next_offset() <= high_watermark)
        {
            self.last_committed = Some(Provenance {
                last_contained_offset: header.last_offset(),
                last_contained_epoch: header.leader_epoch,
                last_contained_log_timestamp: header.max_timestamp,
            });
        }
    }

    /// Returns the base offset of the first batch.
    pub(super) fn start_offset(&self) -> Option<Offset> {
        self.batches.front().map(|(header, _)| header.base_offset)
    }

    /// Returns the index of the batch that starts at `offset`.
    pub(super) fn index_of(&self, offset: Offset) -> Option<usize> {
        self.batches.binary_search_by_key(&offset, |(header, _)| header.base_offset).ok()
    }

    /// Returns the batch that starts at `from`, and those up to `up_to` that fit into `size_max` bytes.
    pub(super) fn read(&self, from: Offset, up_to: Offset, size_max: usize) -> Option<Vec<u8>> {
        let first = self.index_of(from)?;
        let mut bytes = self.batches[first].1.to_vec();
        for (header, batch) in self.batches.range(first + 1..) {
            if header.next_offset() > up_to || bytes.len() + batch.len() > size_max {
                break;
            }
            bytes.extend_from_slice(batch);
        }
        Some(bytes)
    }
}
