//! Pending acknowledgements, and their encoding as offset ranges. Source: Kafka `Acknowledgements`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ottla_protocol::messages::share_acknowledge_request::AcknowledgementBatch;
use ottla_protocol::types::{Offset, TopicId, TopicPartition};

use super::session::SessionId;

/// The wire type for offsets without a record: control batches, and records that compaction has removed.
const GAP: i8 = 0;

/// The result of processing a record of a share group. Source: Kafka `AcknowledgeType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The record was processed, and is not delivered again.
    Accept = 1,
    /// The record is delivered again, unless it has reached the group's `share.delivery.count.limit`.
    Release = 2,
    /// The record cannot be processed, and is not delivered again.
    Reject = 3,
}

/// The partition of a record, with the topic id for requests and the topic name for the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) topic_id: TopicId,
    pub(super) partition: TopicPartition,
}

/// Acknowledgements by the session that acquired the records, which is the only one that may send them.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements(pub(super) BTreeMap<SessionId, BTreeMap<Origin, Ranges>>);

/// The acknowledgements of one partition: the last offset and the wire type, by first offset.
#[derive(Debug, Default)]
pub(super) struct Ranges(BTreeMap<Offset, (Offset, i8)>);

impl Acknowledgements {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds an acknowledgement of `offsets`. `None` acknowledges them as a gap.
    pub(super) fn insert(
        &mut self,
        session: SessionId,
        origin: Origin,
        offsets: RangeInclusive<Offset>,
        acknowledge_type: Option<AcknowledgeType>,
    ) {
        let wire_type = acknowledge_type.map_or(GAP, |acknowledge_type| acknowledge_type as i8);
        self.ranges(session, origin).0.insert(*offsets.start(), (*offsets.end(), wire_type));
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (session, partitions) in other.0 {
            for (origin, ranges) in partitions {
                self.ranges(session, origin).0.extend(ranges.0);
            }
        }
    }

    fn ranges(&mut self, session: SessionId, origin: Origin) -> &mut Ranges {
        self.0.entry(session).or_default().entry(origin).or_default()
    }
}

impl Ranges {
    /// Returns the batches in offset order. Adjacent ranges of one type form one batch.
    pub(super) fn to_batches(&self) -> Vec<AcknowledgementBatch> {
        let mut batches = Vec::<AcknowledgementBatch>::new();
        for (first, &(last, wire_type)) in &self.0 {
            match batches.last_mut() {
                Some(batch) if batch.last_offset == first.0 - 1 && batch.acknowledge_types == [wire_type] => {
                    batch.last_offset = last.0;
                }
                _ => batches.push(AcknowledgementBatch {
                    first_offset: first.0,
                    last_offset: last.0,
                    acknowledge_types: vec![wire_type],
                }),
            }
        }
        batches
    }
}
