//! The progress of a group in one partition, in a form in which both clusters can be compared.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::share_state::{StateBatch, combine};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicPartition};

use crate::sync::cluster::Committed;

/// Maximum size of an offset's metadata, which is the default of `offset.metadata.max.bytes`.
const METADATA_SIZE_MAX: usize = 4_096;

/// The stored delivery states of a record. Source: Kafka `RecordState`.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
pub(super) const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

pub(super) type ByPartition = BTreeMap<TopicPartition, Progress>;

/// The progress of a group in one cluster.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// The progress in the confirmed copies, or in their sources.
    pub progress: ByPartition,
    /// The other partitions in which the group has progress, or may have.
    pub others: BTreeSet<TopicPartition>,
    /// The highest start offset that the lag allows, in each partition whose `progress` is an estimate.
    pub starts_max: BTreeMap<TopicPartition, Offset>,
    /// The reason why `progress` may lack finished work, as a clause that follows the group's name.
    pub caveat: Option<&'static str>,
}

impl Reading {
    /// Returns `true` if the group is known to have no progress in a confirmed copy.
    pub fn is_empty(&self) -> bool {
        self.progress.is_empty() && self.caveat.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Committed(Committed),
    Share(Deliveries),
}

impl Progress {
    /// Returns the offset of the first record that the group still needs.
    pub fn offset(&self) -> Offset {
        match self {
            Self::Committed(committed) => committed.offset,
            Self::Share(deliveries) => deliveries.start,
        }
    }

    /// Returns the end of the records that the group has received.
    pub fn end(&self) -> Offset {
        match self {
            Self::Committed(committed) => committed.offset,
            Self::Share(Deliveries { start, batches }) => {
                batches.last().map_or(*start, |batch| batch.last_offset.next())
            }
        }
    }

    /// Returns the source's progress for a copy whose high watermark is `end`. Progress beyond that would
    /// skip the records that are produced after a failover.
    pub fn for_copy(&self, end: Offset) -> Self {
        match self {
            Self::Committed(Committed { offset, metadata, .. }) => Self::Committed(Committed {
                offset: end.min(*offset),
                // Consumers would wait forever for a leader with the source's epoch.
                leader_epoch: LeaderEpoch::UNKNOWN,
                metadata: if metadata.len() <= METADATA_SIZE_MAX { metadata.clone() } else { String::new() },
            }),
            Self::Share(Deliveries { start, batches }) => {
                // The copy must not write a dead letter that the source is about to write.
                let settled =
                    batches.iter().filter(|batch| batch.delivery_state == AVAILABLE || is_finished(batch));
                let cut = settled
                    .map(|batch| StateBatch { last_offset: batch.last_offset.min(end.plus(-1)), ..*batch });
                Self::Share(Deliveries::new(end.min(*start), cut.collect()))
            }
        }
    }

    /// Returns `true` if replacing this progress by `other` would undo the work of a consumer.
    pub fn is_beyond(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Committed(own), Self::Committed(other)) => {
                (own.offset, own.leader_epoch) > (other.offset, other.leader_epoch)
            }
            (Self::Share(own), Self::Share(other)) => !own.finished().leads_to(&other.finished()),
            _ => unreachable!("a group has one kind of progress"),
        }
    }
}

/// The state of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Deliveries {
    /// The first record that is not finished.
    pub start: Offset,
    /// The records from `start` on that were delivered, in order.
    pub batches: Vec<StateBatch>,
}

impl Deliveries {
    /// Normalizes a stored state, whose start offset trails the last acknowledgments.
    pub fn new(mut start: Offset, batches: Vec<StateBatch>) -> Self {
        let mut batches = combine(batches, start);
        for batch in &batches {
            if batch.first_offset != start || !is_finished(batch) {
                break;
            }
            start = batch.last_offset.next();
        }

        batches.retain(|batch| batch.first_offset >= start);
        Self { start, batches }
    }

    /// Returns the state after a reset to `start`.
    pub fn at(start: Offset) -> Self {
        Self { start, batches: Vec::new() }
    }

    /// Returns `true` if writing `next` to a share coordinator that has this state results in exactly `next`.
    /// The coordinator merges a write into its state, so a write cannot rewind it.
    pub fn leads_to(&self, next: &Self) -> bool {
        self.start <= next.start
            && Self::new(next.start, [&self.batches[..], &next.batches].concat()) == *next
    }

    /// Returns the number of finished records after the start offset.
    pub fn finished_count(&self) -> i64 {
        self.finished().batches.iter().map(|batch| batch.last_offset.0 - batch.first_offset.0 + 1).sum()
    }

    /// Returns only the finished records, without the way in which they have ended.
    fn finished(&self) -> Self {
        let finished = self.batches.iter().filter(|batch| is_finished(batch));
        let plain =
            finished.map(|batch| StateBatch { delivery_state: ARCHIVED, delivery_count: 0, ..*batch });
        Self::new(self.start, plain.collect())
    }
}

fn is_finished(batch: &StateBatch) -> bool {
    matches!(batch.delivery_state, ACKNOWLEDGED | ARCHIVED)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a state with one digit for the delivery state of each record. `-` was never delivered.
    fn state(start: i64, records: &str) -> Deliveries {
        let delivered = (start..).zip(records.bytes()).filter(|(_, digit)| *digit != b'-');
        let batches = delivered.map(|(offset, digit)| StateBatch {
            first_offset: Offset(offset),
            last_offset: Offset(offset),
            delivery_state: (digit - b'0').cast_signed(),
            delivery_count: 1,
        });
        Deliveries::new(Offset(start), batches.collect())
    }

    #[test]
    fn start_passes_finished_records_but_no_gap() {
        assert_eq!(state(5, "2242"), Deliveries::at(Offset(9)));
        assert_eq!(state(5, "2-22").start, Offset(6));
        assert_eq!(state(5, "2024").finished_count(), 2);
    }

    #[test]
    fn copy_gets_no_state_beyond_its_end_and_no_pending_dead_letter() {
        let source = Progress::Share(state(5, "03222"));
        assert_eq!(source.for_copy(Offset(8)), Progress::Share(state(5, "0-2")));
        assert_eq!(source.for_copy(Offset(3)), Progress::Share(state(3, "")));
    }

    #[test]
    fn rewind_cannot_be_merged() {
        assert!(state(5, "002").leads_to(&state(6, "022")));
        assert!(!state(5, "002").leads_to(&state(5, "")));
        assert!(!state(5, "").leads_to(&state(4, "")));
    }
}
