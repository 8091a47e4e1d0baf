//! The abort markers that a copy adds for transactions whose outcome the source's log does not show.
//!
//! The source has no record left of a transaction that is open in the copy, and a gap precedes the producer's
//! next batch. The gap may have had an abort marker, or only further records:
//!
//! ```text
//! copy      alice=1 │
//! source            │  (gap)  alice=2  commit      alice=1 was either aborted, or committed and replaced
//! ```
//!
//! In both cases, a consumer of the source gets none of these records. An abort marker in the gap gives the
//! copy's consumers the same view. The audit passes only if a later record replaces each of them.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
use ottla_protocol::record::{BatchHeader, BatchMut};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerEpoch};

use crate::batches::{Chunk, first_header};
use crate::partition::Fault;
use crate::state::FailureKind;

/// The markers by their offsets. They are valid only for the replica of the source that the audit has read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Aborts(BTreeMap<Offset, Vec<u8>>);

/// The gaps between the source's batches after the end of the copy.
pub(super) struct Gaps {
    /// The end of the batches so far.
    end: Offset,
    /// The first offsets that have neither a batch nor one of the `aborts`.
    free: VecDeque<Offset>,
    pub aborts: Aborts,
}

impl Aborts {
    /// Returns `chunk` with the markers that belong into its gaps. The batch before it ends at `end`.
    pub fn insert_into(&self, mut chunk: Chunk, mut end: Offset) -> Chunk {
        if self.0.range(end..).next().is_none() {
            return chunk;
        }

        let mut bytes = Vec::with_capacity(chunk.bytes.len());
        while let Ok(Some(header)) = first_header(&chunk.bytes) {
            for (offset, marker) in self.0.range(end..header.base_offset.max(end)) {
                chunk.start = chunk.start.min(*offset);
                bytes.extend_from_slice(marker);
            }
            bytes.extend_from_slice(&chunk.bytes.split_to(header.size_bytes));
            end = header.next_offset();
        }

        Chunk { bytes: bytes.into(), ..chunk }
    }
}

impl Gaps {
    pub const fn new(copy_end: Offset) -> Self {
        Self { end: copy_end, free: VecDeque::new(), aborts: Aborts(BTreeMap::new()) }
    }

    /// Adds the next batch, and keeps enough free offsets for `transaction_count` markers.
    pub fn add_batch(&mut self, header: &BatchHeader, transaction_count: usize) {
        let missing_count = transaction_count.saturating_sub(self.free.len());
        self.free.extend((self.end.0..header.base_offset.0).take(missing_count).map(Offset));
        self.end = self.end.max(header.next_offset());
    }

    /// Aborts the transaction that begins with the batch `first`, if there has been a gap.
    ///
    /// Errors: the markers of other transactions have filled the gaps.
    pub fn maybe_abort(&mut self, first: &BatchHeader) -> Result<(), Fault> {
        // The source is not trusted. Such a batch opens no transaction, and no marker can be built for it.
        if !first.has_producer_id() {
            return Ok(());
        }

        let Some(offset) = self.free.pop_front() else {
            // Without a free offset or an earlier marker, there has been no gap that could have had a marker.
            if self.aborts.0.is_empty() {
                return Ok(());
            }
            return Err(unknown_outcome(first.base_offset, "the gap is too small to abort it in the copy"));
        };

        // The marker reuses a timestamp that the log already has, so that it changes no lookup by timestamp.
        let timestamp = first.max_timestamp.max(Timestamp(0));
        let epoch = first.producer_epoch.max(ProducerEpoch(0));
        let marker = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch: 0 };
        let mut bytes = marker.batch(first.producer_id, epoch, timestamp);
        BatchMut::first_of(&mut bytes).expect("the batch was just built").set_base_offset(offset);

        self.aborts.0.insert(offset, bytes);
        Ok(())
    }
}

/// Returns the verdict on an open transaction of the copy that can be neither continued nor aborted.
pub(crate) fn unknown_outcome(first_offset: Offset, reason: &str) -> Fault {
    let detail = format!(
        "the marker of the transaction at offset {first_offset} may have been compacted away, and {reason}"
    );
    (FailureKind::MissedMarker, detail)
}
