//! One dead letter, and the identity of its record (docs/design/groups.md#redrive).

use ottla_client::{ConsumerRecord, Headers, Offset, Timestamp, TimestampType, TopicPartition};
use ottla_protocol::record::dead_letter::{
    self, KAFKA_PREFIX, ORIGIN_CHECKSUM, ORIGIN_TIMESTAMP, ORIGIN_TOPIC_ID,
};
use ottla_protocol::record::queue_headers::DeadLetterCause::{Exhausted, Expired, Rejected};
use ottla_protocol::record::reader::StoredRecord;
use ottla_protocol::types::{LeaderEpoch, TopicId};

/// The relation between a dead letter's original, and the record that its topic has at that offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Identity {
    Same,
    /// The topic was created again, or has lost its end and reused the offset.
    Other,
    /// The dead letter has no evidence for either.
    Unknown,
}

/// One dead letter. Source: KIP-1191.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// The record in the dead-letter topic.
    pub letter: ConsumerRecord,
    /// The partition of the original record.
    pub source: TopicPartition,
    /// Its offset there.
    pub offset: Offset,
    /// Number of its deliveries.
    pub delivery_count: i64,
    /// The reason why it is dead.
    pub reason: String,
    /// The original record, unless it was deleted, or the user may not read it.
    pub original: Option<ConsumerRecord>,
    /// `true` if the dead letter or the original record is beyond the bounds of the reader.
    pub is_too_large: bool,
    /// `true` if the user has no right at all on the source.
    pub(super) is_foreign: bool,
    /// `true` if the source has a record at the offset, but it is unknown whether that is the original.
    pub is_unverified: bool,
}

impl DeadLetter {
    /// Returns the original record, or else the dead letter if that has a copy of its key and value.
    #[must_use]
    pub fn contents(&self) -> Option<&ConsumerRecord> {
        if self.is_too_large {
            return None;
        }

        let has_copy = self.letter.key.is_some() || self.letter.value.is_some();
        match &self.original {
            Some(original) => Some(original),
            None if has_copy => Some(&self.letter),
            None => None,
        }
    }

    /// Returns `rejected`, `exhausted` or `expired`, or else the dead letter's own message.
    #[must_use]
    pub fn short_reason(&self) -> &str {
        let causes = [(Rejected, "rejected"), (Exhausted, "exhausted"), (Expired, "expired")];
        causes
            .into_iter()
            .find(|(cause, _)| cause.message() == self.reason)
            .map_or(&self.reason, |(_, name)| name)
    }

    /// Returns a placeholder for offsets of the dead-letter topic that cannot be read. Their group and their
    /// source are unknown, so it names its own position.
    pub(super) fn too_large(partition: &TopicPartition, offset: Offset) -> Self {
        let letter = ConsumerRecord {
            topic: partition.topic.clone(),
            partition: partition.partition,
            offset,
            leader_epoch: LeaderEpoch::UNKNOWN,
            timestamp: Timestamp::NONE,
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: None,
            headers: Headers::default(),
        };
        Self {
            letter,
            source: partition.clone(),
            offset,
            delivery_count: 0,
            reason: "unknown".to_owned(),
            original: None,
            is_too_large: true,
            is_foreign: false,
            is_unverified: false,
        }
    }

    /// Returns `None` if `letter` is a dead letter of another group, or lacks the headers that name its
    /// original.
    pub(super) fn parse(letter: &ConsumerRecord, group: &str) -> Option<Self> {
        let header =
            |name: &str| str::from_utf8(letter.headers.last_value(&format!("{KAFKA_PREFIX}{name}"))?).ok();
        if header("group")? != group {
            return None;
        }

        Some(Self {
            source: TopicPartition::new(header("topic")?, header("partition")?.parse().ok()?),
            offset: Offset(header("offset")?.parse().ok()?),
            delivery_count: header("delivery.count").and_then(|count| count.parse().ok()).unwrap_or(0),
            reason: header("message").unwrap_or_default().to_owned(),
            original: None,
            is_too_large: false,
            is_foreign: false,
            is_unverified: false,
            letter: letter.detached(),
        })
    }

    /// Compares the original with `record`, which the topic `topic_id` has at the same position.
    pub(super) fn identify(&self, record: &ConsumerRecord, topic_id: TopicId) -> Identity {
        // The contents come first. A mirror or a restore has the same records under another id, and a topic
        // that has lost its end has other records under the same id.
        if let Some(stored) = self.letter.headers.last_value(ORIGIN_CHECKSUM) {
            return if stored == checksum(record).as_bytes() { Identity::Same } else { Identity::Other };
        }
        if let Some(copy) = self.contents() {
            let is_equal = copy.key == record.key && copy.value == record.value;
            return if is_equal { Identity::Same } else { Identity::Other };
        }

        // Many records can have the same timestamp, so it only rules a record out.
        if let Some(stored) = self.letter.headers.last_value(ORIGIN_TIMESTAMP)
            && stored != record.timestamp.0.to_string().as_bytes()
        {
            return Identity::Other;
        }

        let is_same = match self.letter.headers.last_value(ORIGIN_TOPIC_ID) {
            Some(stored) => stored == topic_id.to_string().as_bytes(),
            // Apache Kafka writes no id. A record that is newer than its dead letter is either another one,
            // or from a producer whose clock is ahead.
            None => record.timestamp <= self.letter.timestamp,
        };
        if is_same { Identity::Same } else { Identity::Unknown }
    }
}

fn checksum(record: &ConsumerRecord) -> String {
    dead_letter::checksum(&StoredRecord {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: record.headers.iter(),
    })
}

#[cfg(test)]
mod tests {
    use ottla_client::RecordHeader;
    use ottla_protocol::types::Uuid;

    use super::Identity::{Other, Same, Unknown};
    use super::*;

    #[test]
    fn record_is_identified_by_the_best_evidence_of_its_dead_letter() {
        let mut dead = DeadLetter::too_large(&TopicPartition::new("jobs", 0), Offset(0));
        dead.is_too_large = false;
        dead.letter.timestamp = Timestamp(10);

        let original =
            ConsumerRecord { timestamp: Timestamp(9), value: Some("job".into()), ..dead.letter.clone() };
        let later = ConsumerRecord { timestamp: Timestamp(11), ..original.clone() };
        let [own_id, other_id] = [7, 8].map(|id| TopicId(Uuid::from_u128(id)));
        let origin = [(ORIGIN_TOPIC_ID, own_id.to_string()), (ORIGIN_CHECKSUM, checksum(&original))];

        // The candidates are in the same topic, in its mirror, and in a topic that was created again.
        let candidates = [(&original, own_id), (&original, other_id), (&later, other_id)];
        for (header_count, expected) in
            [(0, [Same, Same, Unknown]), (1, [Same, Unknown, Unknown]), (2, [Same, Same, Other])]
        {
            let headers = origin[..header_count].iter();
            dead.letter.headers = headers
                .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) })
                .collect();
            assert_eq!(candidates.map(|(record, id)| dead.identify(record, id)), expected);
        }
        assert_eq!(dead.identify(&later, own_id), Other, "the offset was reused");

        // A dead letter without a copy has the record's timestamp instead of the checksum.
        let origin = [(ORIGIN_TOPIC_ID, own_id.to_string()), (ORIGIN_TIMESTAMP, "9".to_owned())];
        dead.letter.headers = origin
            .iter()
            .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) })
            .collect();
        assert_eq!(candidates.map(|(record, id)| dead.identify(record, id)), [Same, Unknown, Other]);
        assert_eq!(dead.identify(&later, own_id), Other, "the offset was reused");
    }
}
