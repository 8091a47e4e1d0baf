//! The dead letters of a share group: reading them, and sending their records back to their topic.
//!
//! Nothing is deleted. The consumer group `GROUP.redrive` has the offsets up to which they were sent back.

mod intent;
mod letter;
mod range_reader;
mod redrive;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ottla_client::{
    AutoCreate, Client, ConfigEntry, ConfigResource, ConsumeError, Error, IsolationLevel, Offset, OffsetSpec,
    RecordReader, TopicPartition,
};
use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::config::flows::FLOW_USER;
use ottla_metadata::config::queues::REDRIVE_GROUP_SUFFIX;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::TopicId;
use tokio::time::timeout;

pub use self::letter::DeadLetter;
use self::letter::Identity;
use self::range_reader::{Found, RangeReader, size_of_copy};
pub use self::redrive::{RedriveOptions, Redriven};

/// The broker config with the prefix that the name of a dead-letter topic must have.
const TOPIC_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
/// The topic config that allows a topic's use as a dead-letter topic.
const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// Default maximum size in bytes of a decompressed batch, of a record, and of a page of dead letters.
const SIZE_MAX: usize = 128 << 20;
/// Maximum distance between two offsets that are read without a seek.
const SKIP_MAX: i64 = 2_000;
/// Maximum number of offsets that are read for an exact count.
pub(super) const EXACT_COUNT_MAX: u64 = 1_000;
/// Maximum time to read the offsets for an exact count.
pub(super) const EXACT_COUNT_TIMEOUT: Duration = Duration::from_secs(2);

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

/// A reader of the dead letters that were not sent back yet, up to those that existed when it was opened.
pub struct DeadLetters {
    client: Client,
    group: String,
    /// The name of the dead-letter topic.
    pub topic: String,
    /// The offsets that remain to be read, for each partition of the dead-letter topic.
    unread: BTreeMap<TopicPartition, Range<Offset>>,
    reader: RecordReader,
    /// `true` if a redrive may send a copy that no record of the source confirms.
    trusts_copies: bool,
    /// `true` if a record of [`Identity::Unknown`] counts as the original.
    trusts_offsets: bool,
    /// `true` if a redrive may append to a topic that other groups read too.
    may_reach_other_groups: bool,
}

impl DeadLetters {
    /// Opens the dead letters of `group`, at the offsets up to which they were sent back.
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

        // With ACLs, a user who may not write to the source may be able to produce a forged dead letter, so
        // copies are not trusted by default. A stored user is a sign of ACLs, which saves the request.
        let trusts_copies = value(FLOW_USER).is_none() && !may_have_authorizer(client).await;
        Ok(Self { trusts_copies, ..letters })
    }

    /// Lets [`Self::redrive`] send the copies of records that their topic does not have.
    pub fn trust_copies(&mut self) {
        self.trusts_copies = true;
    }

    /// Takes the record at a dead letter's offset for its original, unless the dead letter shows that it is
    /// not.
    pub fn trust_offsets(&mut self) {
        self.trusts_offsets = true;
    }

    /// Lets [`Self::redrive`] append to a topic that other groups read too, although they then get each
    /// record a second time.
    pub fn allow_other_groups(&mut self) {
        self.may_reach_other_groups = true;
    }

    pub(super) async fn of_topic(client: &Client, group: &str, topic: &str) -> Result<Self, Error> {
        let mut unread = ranges(client, topic).await?;

        // The progress may lie outside the stored offsets, for example after retention has deleted dead
        // letters.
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
            trusts_offsets: false,
            may_reach_other_groups: false,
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

    /// Returns [`Self::count`] without the offsets that have no record, such as the marker of a promotion.
    /// Only a read shows those, so they stay included if the offsets are many, or cannot be read in time.
    pub async fn record_count(&self) -> u64 {
        let offset_count = self.count();
        if offset_count > EXACT_COUNT_MAX {
            return offset_count;
        }

        match timeout(EXACT_COUNT_TIMEOUT, Box::pin(self.read_record_count())).await {
            Ok(Ok(record_count)) => record_count.min(offset_count),
            Ok(Err(_)) | Err(_) => offset_count,
        }
    }

    async fn read_record_count(&self) -> Result<u64, DeadLetterError> {
        let mut count = 0_u64;
        let mut add = |found: Found| {
            count += match found {
                Found::Record(_) => 1,
                Found::TooLarge(offsets) => offsets.end.0.abs_diff(offsets.start.0),
            };
            true
        };

        for (partition, range) in &self.unread {
            // A shared consumer would first wait for its long poll at the end of the previous partition.
            let mut records = RangeReader::new(&self.client, &self.reader);
            records.read(partition, range.clone(), &mut add).await?;
            records.close().await;
        }
        Ok(count)
    }

    /// Returns the next dead letters with their original records: `count_max`, unless fewer remain, or they
    /// are large. The result is empty only if none remains.
    pub async fn read(&mut self, count_max: usize) -> Result<Vec<DeadLetter>, DeadLetterError> {
        let mut records = RangeReader::new(&self.client, &self.reader);
        let mut letters = self.read_letters(&mut records, count_max).await?;

        // The originals are read in the order of their logs, so their sizes are not known in advance. If they
        // exceed a page, the second half of the dead letters is left for the next call.
        while !self.attach_originals(&mut records, &mut letters).await? {
            for dropped in letters.split_off(letters.len() / 2) {
                self.rewind(dropped.letter.partition, dropped.letter.offset);
            }
        }

        records.close().await;
        Ok(letters)
    }

    /// Reads the group's next dead letters without their originals, until there are `count_max` or they fill
    /// a page, and advances `unread` past them.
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
        // Sort the dead letters by the position of their originals, so that each source is read once,
        // forward. Several dead letters can name the same offset. An earlier call may have attached an
        // original already.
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
            // A source that is deleted, or whose name is invalid, has no originals. One that the user may not
            // even describe makes its dead letters foreign.
            let topic_id = match current_topic_id(&self.client, &source.topic).await {
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
                Err(error) if error.code() == Some(ErrorCode::INVALID_TOPIC_EXCEPTION) => continue,
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    for letter in wanted.into_values().flatten() {
                        letter.is_foreign = true;
                    }
                    continue;
                }
                result => result?,
            };

            // Offsets that are close together form a run, which is read in one pass instead of with a seek
            // for each.
            let stored = ranges(&self.client, &source.topic).await?.remove(&source).unwrap_or_default();
            let offsets: Vec<Offset> =
                wanted.keys().copied().filter(|offset| stored.contains(offset)).collect();
            for run in offsets.chunk_by(|a, b| b.0 - a.0 <= SKIP_MAX) {
                let mut attach = |found| {
                    size += self.attach_original(found, topic_id, &mut wanted);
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

    /// Passes a record of a source partition to the dead letters that name its offset. Returns the size of
    /// their copies in bytes.
    fn attach_original(
        &self,
        found: Found,
        topic_id: TopicId,
        wanted: &mut BTreeMap<Offset, Vec<&mut DeadLetter>>,
    ) -> usize {
        match found {
            Found::Record(record) => {
                let Some(letters) = wanted.remove(&record.offset) else { return 0 };
                let size = letters.len() * size_of_copy(&record);
                let original = record.detached();
                for letter in letters {
                    match letter.identify(&original, topic_id) {
                        Identity::Unknown if !self.trusts_offsets => letter.is_unverified = true,
                        Identity::Same | Identity::Unknown => letter.original = Some(original.clone()),
                        Identity::Other => {}
                    }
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

    /// Makes the dead letters of `partition` unread from `offset` on.
    fn rewind(&mut self, partition: i32, offset: Offset) {
        let unread = self.unread.entry(TopicPartition::new(&*self.topic, partition));
        unread.and_modify(|range| range.start = range.start.min(offset));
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
             --feature share.version=2`"
        ));
    }

    let broker_configs = broker_configs(client).await;
    let broker_config =
        |name: &str| broker_configs.iter().find(|config| config.name == name)?.value.as_deref();
    if let Some(prefix) = broker_config(TOPIC_PREFIX)
        && !topic.starts_with(prefix)
    {
        return invalid(format!(
            "the name of a dead-letter topic must start with `{prefix}`, as in {prefix}{topic}"
        ));
    }

    match admin.describe_configs(&ConfigResource::Topic(topic.to_owned())).await {
        Ok(configs)
            if configs
                .iter()
                .any(|config| config.name == TOPIC_ENABLE && config.value.as_deref() == Some("true")) =>
        {
            Ok(())
        }
        Ok(_) => invalid(format!(
            "topic {topic} does not accept dead letters: run `ottla topic alter {topic} --set {TOPIC_ENABLE}=true`"
        )),
        Err(error) => match error.code() {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Ok(()),

            // A missing topic is acceptable if the broker creates it with the first dead letter.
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

/// Returns the prefix that the name of a dead-letter topic must have, or an empty one if the user may not
/// describe the brokers.
pub async fn dead_letter_prefix(client: &Client) -> String {
    let config = broker_configs(client).await.into_iter().find(|config| config.name == TOPIC_PREFIX);
    config.and_then(|config| config.value).unwrap_or_default()
}

/// Returns the configs of any broker, or none if they cannot be described.
pub async fn broker_configs(client: &Client) -> Vec<ConfigEntry> {
    let broker = client.cluster().brokers.keys().next().copied().map(ConfigResource::Broker);
    match broker {
        Some(broker) => client.admin().describe_configs(&broker).await.unwrap_or_default(),
        None => Vec::new(),
    }
}

/// Returns `false` only if the brokers are known to have no authorizer.
async fn may_have_authorizer(client: &Client) -> bool {
    let configs = broker_configs(client).await;
    let authorizer = configs.iter().find(|config| config.name == "authorizer.class.name");
    authorizer.is_none_or(|config| config.value.as_deref().is_some_and(|name| !name.trim().is_empty()))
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

/// Converts the error of a read. A denial keeps its error code, so that callers can recognize it.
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

    // The first pass sets both ends of a range to the log start offset, and the second one moves its end.
    let mut ranges = BTreeMap::<TopicPartition, Range<Offset>>::new();
    for spec in [OffsetSpec::Earliest, OffsetSpec::Latest] {
        let wanted: Vec<_> = topic
            .partitions
            .iter()
            .map(|partition| (TopicPartition::new(topic.name.clone(), partition.index), spec))
            .collect();
        for (partition, listed) in admin.list_offsets(&wanted, IsolationLevel::ReadUncommitted).await {
            let offset = listed?.offset.unwrap_or_default();
            let range = ranges.entry(partition).or_insert(offset..offset);
            range.end = offset.max(range.start);
        }
    }
    Ok(ranges)
}

/// Returns the id of a topic. The client's cache may have that of a deleted topic with the same name.
async fn current_topic_id(client: &Client, topic: &str) -> Result<TopicId, Error> {
    client.refresh(&[topic], AutoCreate::Forbidden).await?;
    Ok(client.find_topic(topic, AutoCreate::Forbidden).await?.id)
}
