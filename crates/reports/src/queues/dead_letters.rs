//! The dead letters of a share group: reading them, and sending their records back to their topic.
//!
//! Nothing is deleted. The consumer group `GROUP.redrive` has the offsets up to which they were sent back.

mod range_reader;

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_client::{
    AutoCreate, Client, ConfigResource, ConsumeError, ConsumerRecord, Error, Header, Headers, IsolationLevel,
    Offset, OffsetSpec, Producer, Record, RecordReader, Timestamp, TimestampType, TopicPartition,
};
use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::config::flows::FLOW_USER;
use ottla_metadata::config::queues::REDRIVE_GROUP_SUFFIX;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::queue_headers::DeadLetterCause::{Exhausted, Expired, Rejected};
use ottla_protocol::record::queue_headers::{EXPIRES_AT, is_omitted_from_copy};
use ottla_protocol::types::LeaderEpoch;

use self::range_reader::{Found, RangeReader, size_of_copy};

/// The topic config that allows a topic's use as a dead-letter topic.
const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// Default maximum size in bytes of a decompressed batch, of a record, and of a page of dead letters.
const SIZE_MAX: usize = 128 << 20;
/// Number of dead letters that are sent back between two commits.
const PAGE_LENGTH: usize = 500;
/// Maximum distance between two offsets that are read without a seek.
const SKIP_MAX: i64 = 2_000;

/// The reason why dead letters cannot be configured, read or sent back.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterError {
    /// The request is wrong. The text has the remedy.
    #[error("{0}")]
    Invalid(String),
    /// Records could not be read or written.
    #[error("{0}")]
    Transfer(String),
    /// A request failed.
    #[error(transparent)]
    Client(#[from] Error),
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
    /// `true` if the user has no right at all on the source. Any member can add its own topics to a group.
    is_foreign: bool,
}

impl DeadLetter {
    /// Returns the original record, or else the dead letter if that has a copy of its key and value.
    #[must_use]
    pub fn contents(&self) -> Option<&ConsumerRecord> {
        if self.is_too_large {
            return None;
        }
        self.original.as_ref().or(Some(&self.letter).filter(|it| it.key.is_some() || it.value.is_some()))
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
    fn too_large(partition: &TopicPartition, offset: Offset) -> Self {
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
        }
    }

    fn parse(letter: &ConsumerRecord, group: &str) -> Option<Self> {
        let header =
            |name: &str| str::from_utf8(letter.headers.last_value(&format!("__dlq.errors.{name}"))?).ok();
        (header("group")? == group).then_some(())?;
        Some(Self {
            source: TopicPartition::new(header("topic")?, header("partition")?.parse().ok()?),
            offset: Offset(header("offset")?.parse().ok()?),
            delivery_count: header("delivery.count").and_then(|it| it.parse().ok()).unwrap_or(0),
            reason: header("message").unwrap_or_default().to_owned(),
            original: None,
            is_too_large: false,
            is_foreign: false,
            letter: letter.detached(),
        })
    }

    /// Returns `false` if `record` only has the same offset, in a topic that was created again.
    fn is_of(&self, record: &ConsumerRecord) -> bool {
        match self.contents() {
            Some(copy) => (&copy.key, &copy.value) == (&record.key, &record.value),
            // Producers' clocks may be ahead by an hour.
            None => record.timestamp.0 <= self.letter.timestamp.0.saturating_add(3_600_000),
        }
    }
}

/// The result of [`DeadLetters::redrive`].
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Redriven {
    /// Number of records that were sent back.
    pub sent: u64,
    /// Number of dead letters that could not be sent back, and were skipped on request, or because the user
    /// has no right on their topic.
    pub skipped: u64,
}

/// A reader of the dead letters that were not sent back yet, up to those that existed when it was opened.
pub struct DeadLetters {
    client: Client,
    group: String,
    /// The name of the dead-letter topic.
    pub topic: String,
    unread: BTreeMap<TopicPartition, Range<Offset>>,
    reader: RecordReader,
    /// `true` if a redrive may send a copy that no record of the source confirms.
    trusts_copies: bool,
}

impl DeadLetters {
    /// Errors: the group has no dead-letter topic, or it cannot be read.
    pub async fn open(client: &Client, group: &str) -> Result<Self, DeadLetterError> {
        let configs = client.admin().describe_configs(&ConfigResource::Group(group.to_owned())).await?;
        let value = |key: &str| {
            let config = configs.iter().find(|config| config.name == key)?;
            config.value.clone().filter(|value| !value.is_empty())
        };
        let topic = value(DEAD_LETTER_TOPIC).ok_or_else(|| {
            DeadLetterError::Invalid(format!(
                "group {group} has no dead-letter topic: set one with `ottla group alter {group} --set \
                 {DEAD_LETTER_TOPIC}=TOPIC`"
            ))
        })?;
        let letters = Self::of_topic(client, group, &topic).await.map_err(|error| match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => DeadLetterError::Invalid(missing_topic(&topic)),
            _ => error.into(),
        })?;

        // With ACLs, a user who may not write to the source may be able to produce a forged dead letter.
        Ok(Self { trusts_copies: value(FLOW_USER).is_none(), ..letters })
    }

    /// Lets [`Self::redrive`] send the copies of records that their topic does not have.
    pub fn trust_copies(&mut self) {
        self.trusts_copies = true;
    }

    pub(super) async fn of_topic(client: &Client, group: &str, topic: &str) -> Result<Self, Error> {
        let mut unread = ranges(client, topic).await?;
        for (partition, committed) in client.admin().list_group_offsets(&progress_group(group)).await? {
            if let Some(range) = unread.get_mut(&partition) {
                range.start = committed.offset.clamp(range.start, range.end);
            }
        }
        Ok(Self {
            client: client.clone(),
            group: group.to_owned(),
            topic: topic.to_owned(),
            unread,
            reader: RecordReader::standalone(SIZE_MAX),
            trusts_copies: false,
        })
    }

    /// Replaces the reader. Its bound on a batch also applies to a record, and to a page of [`Self::read`].
    #[must_use]
    pub fn with_reader(self, reader: RecordReader) -> Self {
        Self { reader, ..self }
    }

    /// Returns the number of unread offsets, including those of other groups that use the same topic.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.unread.values().map(|range| (range.end.0 - range.start.0).unsigned_abs()).sum()
    }

    /// Returns the next dead letters with their original records: `count_max`, unless fewer remain, or they
    /// are large. The result is empty only if none remains.
    pub async fn read(&mut self, count_max: usize) -> Result<Vec<DeadLetter>, DeadLetterError> {
        let mut records = RangeReader::new(&self.client, &self.reader);
        let mut letters = self.read_letters(&mut records, count_max).await?;

        // The originals are read in the order of their logs, so their sizes are not known in advance.
        while !self.attach_originals(&mut records, &mut letters).await? {
            for dropped in letters.split_off(letters.len() / 2) {
                self.rewind(dropped.letter.partition, dropped.letter.offset);
            }
        }

        records.close().await;
        Ok(letters)
    }

    async fn read_letters(
        &mut self,
        records: &mut RangeReader,
        count_max: usize,
    ) -> Result<Vec<DeadLetter>, DeadLetterError> {
        let size_max = self.reader.size_max();
        let mut letters = Vec::new();
        let mut size = 0;
        let mut has_space = count_max > 0;
        for (partition, range) in &mut self.unread {
            if !has_space {
                break;
            }

            let mut add = |found| {
                let letter = match found {
                    Found::Record(record) => DeadLetter::parse(&record, &self.group),
                    Found::TooLarge(offsets) => Some(DeadLetter::too_large(partition, offsets.start)),
                };
                size += letter.as_ref().map_or(0, |letter| size_of_copy(&letter.letter));
                letters.extend(letter);
                has_space = letters.len() < count_max && size < size_max;
                has_space
            };
            range.start = records.read(partition, range.clone(), &mut add).await?;
        }
        Ok(letters)
    }

    /// Reads the original records of `letters`. Returns `false` if they exceed the size of a page, which
    /// that of a single dead letter never does.
    async fn attach_originals(
        &self,
        records: &mut RangeReader,
        letters: &mut [DeadLetter],
    ) -> Result<bool, DeadLetterError> {
        let mut by_source = BTreeMap::<TopicPartition, BTreeMap<Offset, Vec<&mut DeadLetter>>>::new();
        for letter in letters {
            letter.original = None;
            if !letter.is_too_large {
                by_source
                    .entry(letter.source.clone())
                    .or_default()
                    .entry(letter.offset)
                    .or_default()
                    .push(letter);
            }
        }

        let size_max = self.reader.size_max();
        let mut size = 0;
        for (source, mut wanted) in by_source {
            let stored = match ranges(&self.client, &source.topic).await {
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    for letter in wanted.into_values().flatten() {
                        letter.is_foreign = true;
                    }
                    continue;
                }
                result => result?.remove(&source).unwrap_or_default(),
            };
            let offsets: Vec<Offset> =
                wanted.keys().copied().filter(|offset| stored.contains(offset)).collect();
            for run in offsets.chunk_by(|a, b| b.0 - a.0 <= SKIP_MAX) {
                let mut attach = |found| {
                    size += attach_original(found, &mut wanted);
                    size <= size_max
                };
                match records.read(&source, run[0]..run[run.len() - 1].next(), &mut attach).await {
                    Ok(_) => {}
                    // The user may describe the topic, and so has got its offsets, but may not read it.
                    Err(DeadLetterError::Client(error)) if error.code().is_some_and(is_missing_or_denied) => {
                        break;
                    }
                    Err(error) => return Err(error),
                }
                if size > size_max {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Makes the dead letters of `partition` unread from `offset` on.
    fn rewind(&mut self, partition: i32, offset: Offset) {
        let unread = self.unread.entry(TopicPartition::new(&*self.topic, partition));
        unread.and_modify(|range| range.start = range.start.min(offset));
    }

    /// Appends the records of up to `count_max` dead letters to their partitions again, without their expiry.
    /// `progress` is called after each commit. After a failure, a repetition may send some twice.
    ///
    /// Errors: a dead letter cannot be sent back, unless `may_skip`. It then stays the first of the
    /// remaining. One from a topic on which the user has no right is always skipped.
    pub async fn redrive(
        &mut self,
        count_max: u64,
        may_skip: bool,
        progress: &mut (dyn FnMut(Redriven) + Send),
    ) -> Result<Redriven, DeadLetterError> {
        // A producer to the dead-letter topic must not make this user write to any other topic.
        let read = self.client.admin().list_share_group_offsets(&self.group).await?;
        let topics = read.into_keys().map(|partition| partition.topic).collect_set();
        let producer =
            Producer::builder(&self.client).request_size_max(100 << 20).buffer_memory(128 << 20).start();
        let mut done = Redriven::default();
        // Foreign letters remain for a user with more rights, unless a later one of their partition is sent.
        let mut first_kept = BTreeMap::new();
        let mut foreign_count = 0;

        // A user who may not commit the progress finds out before anything is sent.
        self.commit(&first_kept).await?;
        while self.count() > 0 && done.sent + done.skipped < count_max {
            let left = usize::try_from(count_max - done.sent - done.skipped).unwrap_or(usize::MAX);
            let mut deliveries = Vec::new();
            let mut unsent = Vec::new();
            let mut obstacle = None;
            for letter in self.read(left.min(PAGE_LENGTH)).await? {
                if letter.is_foreign && !may_skip && obstacle.is_none() {
                    first_kept.entry(letter.letter.partition).or_insert(letter.letter.offset);
                    foreign_count += 1;
                    continue;
                }

                let may_send = self.trusts(&letter) && topics.contains(&letter.source.topic);
                let contents = if may_send { letter.contents() } else { None };
                if obstacle.is_some() || (contents.is_none() && !may_skip) {
                    obstacle.get_or_insert_with(|| self.obstacle(&letter));
                    unsent.push((letter.letter.partition, letter.letter.offset));
                    continue;
                }
                let Some(contents) = contents else {
                    done.skipped += 1;
                    continue;
                };
                first_kept.remove(&letter.letter.partition);

                let partition_count = self.client.topic(&letter.source.topic).await?.partition_count();
                let headers = letter.original.iter().flat_map(|original| original.headers.iter());
                let headers = headers.filter(|header| {
                    header.key != EXPIRES_AT.as_bytes() && !is_omitted_from_copy(header.key)
                });
                let record = Record {
                    key: contents.key.clone(),
                    value: contents.value.clone(),
                    headers: headers.map(Header::from).collect(),
                    partition: Some(letter.source.partition).filter(|it| (0..partition_count).contains(it)),
                    ..Record::new(letter.source.topic.clone())
                };
                deliveries.push(producer.send(record).await.map_err(transfer_error)?);
            }
            for delivery in deliveries {
                delivery.await.map_err(transfer_error)?;
                done.sent += 1;
            }
            for (partition, offset) in unsent {
                self.rewind(partition, offset);
            }
            self.commit(&first_kept).await?;
            if let Some(obstacle) = obstacle {
                return Err(DeadLetterError::Invalid(format!(
                    "stopped after {} records: {obstacle}",
                    done.sent
                )));
            }
            progress(done);
        }
        producer.close().await;
        done.skipped += foreign_count;
        Ok(done)
    }

    fn trusts(&self, letter: &DeadLetter) -> bool {
        letter.original.is_some() || self.trusts_copies
    }

    /// Returns the reason why `letter` cannot be sent back, with the remedy.
    fn obstacle(&self, letter: &DeadLetter) -> String {
        let reason = match letter.contents() {
            Some(_) if !self.trusts(letter) => {
                "it is deleted or not readable, and any producer to the dead-letter topic could have forged its \
                 copy (the command sends that with --trust-copies)"
            }
            Some(_) => "the group has no position in that topic",
            None if letter.is_too_large => {
                "it or its batch is too large (the command reads larger ones than the console)"
            }
            None => "it is deleted or not readable, and its dead letter has no copy",
        };
        format!(
            "the record at offset {} of {} cannot be sent back, because {reason}. To give up such dead letters, \
             run `ottla queue redrive {} --skip`",
            letter.offset, letter.source, self.group
        )
    }

    /// Commits the first unread offset of each partition, or the earlier one that `first_kept` has for it.
    async fn commit(&self, first_kept: &BTreeMap<i32, Offset>) -> Result<(), Error> {
        let offsets = self.unread.iter().map(|(partition, range)| {
            (partition.clone(), first_kept.get(&partition.partition).copied().unwrap_or(range.start))
        });
        let offsets: Vec<_> = offsets.collect();
        let results = self.client.admin().alter_group_offsets(&progress_group(&self.group), &offsets).await?;
        results.into_iter().try_for_each(|(_, result)| result)
    }
}

/// Checks that `topic` can receive dead letters. Kafka's protocol accepts any name, and a wrong one stops the
/// group at its first dead letter. What the user may not describe is not checked.
///
/// Errors: the reason why it cannot, with the remedy.
pub async fn check_dead_letter_topic(client: &Client, topic: &str) -> Result<(), DeadLetterError> {
    let admin = client.admin();
    let invalid = |reason| Err(DeadLetterError::Invalid(reason));
    let features = admin.describe_features().await?;
    if !features.iter().any(|feature| feature.name == "share.version" && feature.level >= 2) {
        return invalid(format!(
            "{DEAD_LETTER_TOPIC} has no effect before share.version 2: first run `ottla cluster upgrade \
             --release-version 4.4`"
        ));
    }
    let broker = client.cluster().brokers.keys().next().copied().map(ConfigResource::Broker);
    let broker_configs = match broker {
        Some(broker) => admin.describe_configs(&broker).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let broker_config = |name: &str| broker_configs.iter().find(|it| it.name == name)?.value.as_deref();
    if let Some(prefix) =
        broker_config("errors.deadletterqueue.topic.name.prefix").filter(|it| !topic.starts_with(it))
    {
        return invalid(format!(
            "the name of a dead-letter topic must start with `{prefix}`, as in {prefix}{topic}"
        ));
    }
    match admin.describe_configs(&ConfigResource::Topic(topic.to_owned())).await {
        Ok(configs)
            if configs.iter().any(|it| it.name == TOPIC_ENABLE && it.value.as_deref() == Some("true")) =>
        {
            Ok(())
        }
        Ok(_) => invalid(format!(
            "topic {topic} does not accept dead letters: run `ottla topic alter {topic} --set {TOPIC_ENABLE}=true`"
        )),
        Err(error) => match error.code() {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Ok(()),
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                match broker_config("errors.deadletterqueue.auto.create.topics.enable") {
                    Some("true") => Ok(()),
                    _ => invalid(missing_topic(topic)),
                }
            }
            _ => Err(error.into()),
        },
    }
}

fn missing_topic(topic: &str) -> String {
    format!(
        "the dead-letter topic {topic} does not exist: run `ottla topic create {topic} --config {TOPIC_ENABLE}=true`"
    )
}

fn progress_group(group: &str) -> String {
    format!("{group}{REDRIVE_GROUP_SUFFIX}")
}

fn is_missing_or_denied(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::TOPIC_AUTHORIZATION_FAILED)
}

/// Keeps the code of a denial, which the caller may expect.
fn read_error(error: ConsumeError) -> DeadLetterError {
    match error {
        ConsumeError::Partition { partition, error }
            if error.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED =>
        {
            DeadLetterError::Client(Error::Api { what: format!("read {partition}"), error })
        }
        error => transfer_error(error),
    }
}

fn transfer_error(error: impl std::fmt::Display) -> DeadLetterError {
    DeadLetterError::Transfer(format!("{error}"))
}

/// Returns the stored offsets of each partition of a topic.
async fn ranges(client: &Client, topic: &str) -> Result<BTreeMap<TopicPartition, Range<Offset>>, Error> {
    let topic = client.find_topic(topic, AutoCreate::Forbidden).await?;
    let admin = client.admin();
    let mut ranges = BTreeMap::<TopicPartition, Range<Offset>>::new();
    for spec in [OffsetSpec::Earliest, OffsetSpec::Latest] {
        let wanted: Vec<_> = topic
            .partitions
            .iter()
            .map(|it| (TopicPartition::new(topic.name.clone(), it.index), spec))
            .collect();
        for (partition, listed) in admin.list_offsets(&wanted, IsolationLevel::ReadUncommitted).await {
            let offset = listed?.offset.unwrap_or_default();
            let range = ranges.entry(partition).or_insert(offset..offset);
            range.end = offset.max(range.start);
        }
    }
    Ok(ranges)
}

/// Passes a record of a source partition to the dead letters that name its offset. Returns the size of their
/// copies in bytes.
fn attach_original(found: Found, wanted: &mut BTreeMap<Offset, Vec<&mut DeadLetter>>) -> usize {
    match found {
        Found::Record(record) => {
            let Some(letters) = wanted.remove(&record.offset) else { return 0 };
            let size = letters.len() * size_of_copy(&record);
            let original = record.detached();
            for letter in letters {
                letter.original = letter.is_of(&original).then(|| original.clone());
            }
            size
        }
        Found::TooLarge(offsets) => {
            for letter in wanted.range_mut(offsets).flat_map(|(_, letters)| letters) {
                letter.is_too_large = true;
            }
            0
        }
    }
}
