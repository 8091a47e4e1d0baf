//! The description of a batch that a redrive commits before it sends the batch. After a kill or an outage,
//! the next redrive uses it to find out whether the batch has arrived (docs/design/groups.md#redrive).

use ottla_client::{
    ConsumerRecord, Headers, IsolationLevel, Offset, OffsetSpec, Timestamp, TimestampType, TopicPartition,
};
use ottla_protocol::record::reader::StoredRecord;
use ottla_protocol::record::{dead_letter, queue_headers};

use super::range_reader::{Found, RangeReader};
use super::{DeadLetterError, DeadLetters, is_missing_or_denied};

/// The *stamp*: a header of a batch's first record, which keeps [`Intent::timestamp`] in a topic with
/// `LogAppendTime`. The contents alone prove nothing, because another job may have the same.
pub(super) const STAMP: &str = "ottla-redriven-at";

/// The first word of the metadata.
const VERSION: &str = "redrive1";
/// The search for a batch covers this many milliseconds on both sides of its timestamp, because the leader
/// may have replaced that with the time of its own clock.
const SEARCH_TIME_MS: i64 = 600_000;

/// A batch that may have been sent. It is stored as the metadata of the offset before its dead letters.
#[derive(Clone, Debug)]
pub(super) struct Intent {
    /// The offset after its last dead letter.
    pub end: Offset,
    /// The partition to which the batch is sent.
    pub target: TopicPartition,
    /// The timestamp of its records, which no other batch of the redrive has.
    pub timestamp: Timestamp,
    /// The [`checksum`] of its first record.
    pub checksum: String,
}

impl Intent {
    /// Returns `None` for any other metadata, such as that of a reset of the group.
    pub fn parse(metadata: &str) -> Option<Self> {
        let words: Vec<_> = metadata.split(' ').collect();
        let [VERSION, end, topic, partition, timestamp, checksum] = words[..] else { return None };
        Some(Self {
            end: Offset(end.parse().ok()?),
            target: TopicPartition::new(topic, partition.parse().ok()?),
            timestamp: Timestamp(timestamp.parse().ok()?),
            checksum: checksum.to_owned(),
        })
    }

    pub fn to_metadata(&self) -> String {
        let Self { end, target, timestamp, checksum } = self;
        format!("{VERSION} {end} {} {} {} {checksum}", target.topic, target.partition, timestamp.0)
    }

    /// Returns `true` if the batch is found in its partition. Without that evidence it must be sent again,
    /// because a repeated job is better than a lost one.
    pub async fn has_arrived(&self, letters: &DeadLetters) -> Result<bool, DeadLetterError> {
        match self.search(letters).await {
            Err(DeadLetterError::Client(error)) if error.code().is_some_and(is_missing_or_denied) => {
                Ok(false)
            }
            result => result,
        }
    }

    /// Searches the target for a record with the timestamp and the checksum of the batch's first one. The
    /// broker appends a batch as a whole, so that record proves the arrival of all.
    async fn search(&self, letters: &DeadLetters) -> Result<bool, DeadLetterError> {
        let admin = letters.client.admin();
        let isolation = IsolationLevel::ReadUncommitted;
        let since = Timestamp(self.timestamp.0.saturating_sub(SEARCH_TIME_MS).max(0));
        let start = admin.list_offset(&self.target, OffsetSpec::AtTimestamp(since), isolation).await?;
        let end = admin.list_offset(&self.target, OffsetSpec::Latest, isolation).await?;
        let Some((start, end)) = start.offset.zip(end.offset) else { return Ok(false) };

        // The read ends at the record, or at the first one that is too late to precede it.
        let mut is_found = false;
        let mut visit = |found| {
            let Found::Record(record) = found else { return true };
            is_found = sent_at(&record) == Some(self.timestamp)
                && checksum(self.timestamp, record.key.as_deref(), record.value.as_deref()) == self.checksum;
            !is_found && record.timestamp.0.saturating_sub(self.timestamp.0) < SEARCH_TIME_MS
        };

        let mut records = RangeReader::new(&letters.client, &letters.reader);
        records.read(&self.target, start..end, &mut visit).await?;
        records.close().await;
        Ok(is_found)
    }
}

/// Returns the checksum of a record without its headers, to which the leader can add one.
pub(super) fn checksum(timestamp: Timestamp, key: Option<&[u8]>, value: Option<&[u8]>) -> String {
    let headers = Headers::default();
    dead_letter::checksum(&StoredRecord {
        offset: Offset::ZERO,
        timestamp,
        key,
        value,
        headers: headers.iter(),
    })
}

/// Returns the timestamp with which `record` was sent, if that is known.
fn sent_at(record: &ConsumerRecord) -> Option<Timestamp> {
    match record.timestamp_type {
        TimestampType::CreateTime => Some(record.timestamp),
        TimestampType::LogAppendTime => {
            queue_headers::number(record.headers.iter(), STAMP).ok()?.map(Timestamp)
        }
    }
}
