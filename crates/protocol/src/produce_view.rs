//! Zero-copy view of a Produce request. Only strings with malformed UTF-8 are copied.
//!
//! [`ProduceView::new`] validates the whole body once, so no part of a malformed request is ever appended.
//! The iterators then decode the same bytes again.

use std::borrow::Cow;

use crate::message::Message;
use crate::messages::produce_request::ProduceRequest;
use crate::types::Uuid;
use crate::wire::{DecodeError, Footprint, Reader};

/// First version that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 13;

/// The body of a Produce request of version 3 or later.
#[derive(Clone, Debug)]
pub struct ProduceView<'a> {
    /// Null unless the producer is transactional.
    pub transactional_id: Option<Cow<'a, str>>,
    /// Required acknowledgements: 0 for no response, 1 for the leader's append, -1 for all in-sync replicas.
    pub acks: i16,
    /// Maximum time that the leader waits for the in-sync replicas, in milliseconds.
    pub timeout_ms: i32,
    /// The size of the request. It equals the result of [`Reader::measure`], without another pass.
    pub footprint: Footprint,
    topics: ProduceTopics<'a>,
}

impl<'a> ProduceView<'a> {
    /// Decodes the request whose body starts at `body_start` in `frame`. Trailing bytes are ignored, as in
    /// Kafka.
    ///
    /// Errors: the version is unsupported, or the body is malformed.
    pub fn new(frame: &'a [u8], body_start: usize, version: i16) -> Result<Self, DecodeError> {
        if !ProduceRequest::VERSIONS.contains(&version) {
            return Err(DecodeError::UnsupportedVersion { message: ProduceRequest::NAME, version });
        }

        let mut reader = Reader::new(frame);
        reader.raw(body_start)?;
        reader.set_flexible(ProduceRequest::is_flexible(version));

        let transactional_id = reader.nullable_str()?;
        let acks = reader.i16()?;
        let timeout_ms = reader.i32()?;
        let count = reader.array_length(1)?;
        let topics =
            ProduceTopics { reader: reader.clone(), left: count, has_topic_ids: version >= TOPIC_ID_VERSION };

        // One pass over all topics validates and measures them.
        let mut walk = topics.clone();
        let mut footprint = Footprint::default();
        while walk.left > 0 {
            let topic = walk.read()?;
            footprint.add_text(topic.name.len(), topic.partitions.left);
        }
        walk.reader.skip_tagged_fields()?;

        // The transactional id belongs to the request itself, so all elements count as nested in its struct.
        footprint.elements = walk.reader.element_count();
        footprint.add_text(transactional_id.as_deref().map_or(0, str::len), footprint.elements);
        Ok(Self { transactional_id, acks, timeout_ms, footprint, topics })
    }

    /// Returns the `acks` of a request body without a transactional id, and reads nothing else. Returns
    /// `None` if it has such an id, or ends before `acks`.
    #[must_use]
    pub fn acks_without_transaction(body: &[u8], version: i16) -> Option<i16> {
        let mut reader = Reader::new(body);
        reader.set_flexible(ProduceRequest::is_flexible(version));

        if reader.nullable_str().ok()?.is_some() {
            return None;
        }
        reader.i16().ok()
    }

    /// Returns the topics in request order.
    #[must_use]
    pub fn topics(&self) -> ProduceTopics<'a> {
        self.topics.clone()
    }
}

/// Iterator over the topics of a Produce request.
#[derive(Clone, Debug)]
pub struct ProduceTopics<'a> {
    reader: Reader<'a>,
    left: usize,
    has_topic_ids: bool,
}

impl<'a> ProduceTopics<'a> {
    fn read(&mut self) -> Result<ProduceTopic<'a>, DecodeError> {
        self.left -= 1;
        let (name, topic_id) = if self.has_topic_ids {
            (Cow::Borrowed(""), self.reader.uuid()?)
        } else {
            (self.reader.str()?, Uuid::ZERO)
        };
        let count = self.reader.array_length(1)?;
        let partitions = ProducePartitions { reader: self.reader.clone(), left: count };

        // The array does not declare its size in bytes, so only a pass over the partitions finds the next
        // topic.
        let mut walk = partitions.clone();
        while walk.left > 0 {
            walk.read()?;
        }
        self.reader = walk.reader;
        self.reader.skip_tagged_fields()?;

        Ok(ProduceTopic { name, topic_id, partitions })
    }
}

impl<'a> Iterator for ProduceTopics<'a> {
    type Item = ProduceTopic<'a>;

    fn next(&mut self) -> Option<ProduceTopic<'a>> {
        if self.left == 0 {
            return None;
        }
        // `ProduceView::new` has validated the body, so this cannot fail.
        self.read().ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for ProduceTopics<'_> {}

/// One topic of a Produce request.
#[derive(Clone, Debug)]
pub struct ProduceTopic<'a> {
    /// The topic's name up to version 12, else empty.
    pub name: Cow<'a, str>,
    /// The topic's id from version 13, else zero.
    pub topic_id: Uuid,
    partitions: ProducePartitions<'a>,
}

impl<'a> ProduceTopic<'a> {
    /// Returns the topic's partitions in request order.
    #[must_use]
    pub fn partitions(&self) -> ProducePartitions<'a> {
        self.partitions.clone()
    }
}

/// Iterator over one topic's partitions in a Produce request.
#[derive(Clone, Debug)]
pub struct ProducePartitions<'a> {
    reader: Reader<'a>,
    left: usize,
}

impl<'a> ProducePartitions<'a> {
    #[inline]
    fn read(&mut self) -> Result<ProducePartition<'a>, DecodeError> {
        self.left -= 1;
        let index = self.reader.i32()?;
        let records = self.reader.nullable_slice()?;
        self.reader.skip_tagged_fields()?;
        Ok(ProducePartition { index, records })
    }
}

impl<'a> Iterator for ProducePartitions<'a> {
    type Item = ProducePartition<'a>;

    #[inline]
    fn next(&mut self) -> Option<ProducePartition<'a>> {
        if self.left == 0 {
            return None;
        }
        // `ProduceView::new` has validated the body, so this cannot fail.
        self.read().ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for ProducePartitions<'_> {}

/// The records for one partition in a Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartition<'a> {
    /// Index of the partition in its topic.
    pub index: i32,
    /// The record batches, not yet validated.
    pub records: Option<&'a [u8]>,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::fuzzing::{Arbitrary, Random};
    use crate::messages::produce_request::{PartitionProduceData, TopicProduceData};

    /// Converts the view to the owned message.
    fn owned(view: &ProduceView<'_>) -> ProduceRequest {
        let topic = |topic: ProduceTopic<'_>| TopicProduceData {
            name: topic.name.to_string(),
            topic_id: topic.topic_id,
            partition_data: topic
                .partitions()
                .map(|partition| PartitionProduceData {
                    index: partition.index,
                    records: partition.records.map(Bytes::copy_from_slice),
                })
                .collect(),
        };
        ProduceRequest {
            transactional_id: view.transactional_id.as_deref().map(str::to_owned),
            acks: view.acks,
            timeout_ms: view.timeout_ms,
            topic_data: view.topics().map(topic).collect(),
        }
    }

    #[test]
    fn view_matches_owned_message() {
        let mut random = Random::new(1);
        for version in ProduceRequest::VERSIONS {
            for _ in 0..200 {
                let request = ProduceRequest::arbitrary(&mut random, version);
                let frame = [b"head".to_vec(), request.to_vec(version)].concat();
                let view = ProduceView::new(&frame, 4, version).unwrap();
                assert_eq!(owned(&view), request);
                let measured = Reader::measure(&frame[4..], |reader| ProduceRequest::decode(reader, version));
                assert_eq!(Ok(view.footprint), measured);
                let acks = request.transactional_id.is_none().then_some(request.acks);
                assert_eq!(ProduceView::acks_without_transaction(&frame[4..], version), acks);
            }
        }
    }

    #[test]
    fn view_rejects_same_input_as_owned_message() {
        let mut random = Random::new(2);
        for version in ProduceRequest::VERSIONS {
            for _ in 0..300 {
                let bytes = ProduceRequest::arbitrary(&mut random, version).to_vec(version);
                let frame = random.mutated(bytes);
                let view = ProduceView::new(&frame, 0, version);
                let message = ProduceRequest::decode(&mut Reader::new(&frame), version);
                if matches!(message, Err(DecodeError::OverBudget { .. })) {
                    continue; // The view does not allocate, so it has no budget.
                }
                assert_eq!(view.map(|view| owned(&view)), message, "version {version}: {frame:?}");
            }
        }
    }
}
