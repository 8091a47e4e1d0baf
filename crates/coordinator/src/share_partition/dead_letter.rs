//! The ARCHIVING state: records that wait for their write to the group's dead-letter topic.
//!
//! Such records hold back the start offset, so their state survives in the share coordinator until the caller
//! reports the write. Source: KIP-1191; Kafka `SharePartition.initiateDLQAndArchive`.

use ottla_protocol::record::queue_headers::DeadLetterCause;
use ottla_protocol::types::Offset;

use super::batch::{InFlightBatch, RecordState};
use super::{SharePartition, Write, count};

/// Adjacent records whose dead letters are to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterRange {
    /// The offset of the first record of the range.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// Number of deliveries of each record.
    pub delivery_count: i16,
    /// The reason, which the dead letter names in a header.
    pub cause: DeadLetterCause,
}

impl SharePartition {
    /// Returns the records whose dead letters are to be written, in offset order. It omits those whose state
    /// change may still be rolled back.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetterRange> {
        self.batches.values().flat_map(InFlightBatch::runs).filter_map(|run| match run.state {
            RecordState::Archiving(cause) if run.transition.is_none() => Some(DeadLetterRange {
                first: run.first,
                last: run.last,
                delivery_count: run.delivery_count,
                cause,
            }),
            _ => None,
        })
    }

    /// Archives the records of `ranges`, whose dead letters are committed. The change takes effect at once:
    /// if the returned write is lost, a later leader only writes the dead letters again.
    pub fn archive_dead_letters(&mut self, ranges: &[DeadLetterRange]) -> Option<Write> {
        let mut changed = Vec::new();
        for range in ranges {
            let from = self.floor(range.first).map_or(range.first, |(key, _)| key);
            for key in self.keys(from, range.last) {
                let Some(batch) = self.batches.get_mut(&key) else { continue };
                for run in batch.split_range(range.first, range.last) {
                    if matches!(run.state, RecordState::Archiving(_)) && run.transition.is_none() {
                        run.archive();
                        self.complete_count += count(run.first, run.last);
                        changed.push(run.to_state());
                    }
                }
                batch.coalesce();
            }
        }
        self.write(changed)
    }

    /// Returns the first offset that waits for its dead letter, or whose current delivery may still end in
    /// one. A state change that is in flight may be rolled back to such a delivery.
    pub(super) fn first_possible_dead_letter(&self) -> Option<Offset> {
        let has_queue = self.limits.has_dead_letter_queue;
        let mut runs = self.batches.values().flat_map(InFlightBatch::runs);
        let first = runs.find(|run| match run.state {
            RecordState::Archiving(_) => true,
            _ => has_queue && (run.state == RecordState::Acquired || run.transition.is_some()),
        });
        first.map(|run| run.first)
    }
}
