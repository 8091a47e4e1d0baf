//! The dead letters of a share group: reading them, and sending their records back to their topic.
//!
//! Nothing is deleted. The consumer group `GROUP.redrive` has the offsets up to which they were sent back.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ottla_client::{
    AutoCreate, Client, ConfigResource, ConsumeError, Consumer, ConsumerRecord, Error, IsolationLevel,
    Offset, OffsetSpec, Producer, Record, StartOffset, TopicPartition,
};
use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::queue_headers::DeadLetterCause::{Exhausted, Expired, Rejected};
use ottla_protocol::record::queue_headers::{EXPIRES_AT, is_omitted_from_copy};

/// The topic config that allows a topic's use as a dead-letter topic.
const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// Maximum time to wait for records that are known to exist.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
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
}

impl DeadLetter {
    /// Returns the original record, or else the dead letter if that has a copy of its key and value.
    #[must_use]
    pub fn contents(&self) -> Option<&ConsumerRecord> {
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

    fn parse(letter: ConsumerRecord, group: &str) -> Option<Self> {
        let header = |name: &str| {
            let header =
                letter.headers.iter().rfind(|it| it.name.strip_prefix("__dlq.errors.") == Some(name))?;
            std::str::from_utf8(header.value.as_deref()?).ok()
        };
        (header("group")? == group).then_some(())?;
        Some(Self {
            source: TopicPartition::new(header("topic")?, header("partition")?.parse().ok()?),
            offset: Offset(header("offset")?.parse().ok()?),
            delivery_count: header("delivery.count").and_then(|it| it.parse().ok()).unwrap_or(0),
            reason: header("message").unwrap_or_default().to_owned(),
            original: None,
            letter,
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
    /// Number of dead letters that could not be sent back, and were skipped on request.
    pub skipped: u64,
}

/// A reader of the dead letters that were not sent back yet, up to those that existed when it was opened.
pub struct DeadLetters {
    client: Client,
    group: String,
    /// The name of the dead-letter topic.
    pub topic: String,
    unread: BTreeMap<TopicPartition, Range<Offset>>,
}

impl DeadLetters {
    /// Errors: the group has no dead-letter topic, or it cannot be read.
    pub async fn open(client: &Client, group: &str) -> Result<Self, DeadLetterError> {
        let configs = client.admin().describe_configs(&ConfigResource::Group(group.to_owned())).await?;
        let topic = configs.into_iter().find(|it| it.name == DEAD_LETTER_TOPIC).and_then(|it| it.value);
        let topic = topic.filter(|topic| !topic.is_empty()).ok_or_else(|| {
            DeadLetterError::Invalid(format!(
                "group {group} has no dead-letter topic: set one with `ottla group alter {group} --set \
                 {DEAD_LETTER_TOPIC}=TOPIC`"
            ))
        })?;
        Self::of_topic(client, group, &topic).await.map_err(|error| match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => DeadLetterError::Invalid(missing_topic(&topic)),
            _ => error.into(),
        })
    }

    pub(super) async fn of_topic(client: &Client, group: &str, topic: &str) -> Result<Self, Error> {
        let mut unread = ranges(client, topic).await?;
        for (partition, committed) in client.admin().list_group_offsets(&progress_group(group)).await? {
            if let Some(range) = unread.get_mut(&partition) {
                range.start = committed.offset.clamp(range.start, range.end);
            }
        }
        Ok(Self { client: client.clone(), group: group.to_owned(), topic: topic.to_owned(), unread })
    }

    /// Returns the number of unread offsets, including those of other groups that use the same topic.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.unread.values().map(|range| (range.end.0 - range.start.0).unsigned_abs()).sum()
    }

    /// Returns the next dead letters with their original records: `count_max`, unless fewer remain.
    pub async fn read(&mut self, count_max: usize) -> Result<Vec<DeadLetter>, DeadLetterError> {
        let mut consumer = Consumer::builder(&self.client).without_sessions().build();
        let mut letters = Vec::new();
        for (partition, range) in &mut self.unread {
            if letters.len() < count_max {
                let mut add = |record| {
                    letters.extend(DeadLetter::parse(record, &self.group));
                    letters.len() < count_max
                };
                range.start = read_range(&mut consumer, partition, range.clone(), &mut add).await?;
            }
        }
        let mut by_source = BTreeMap::<TopicPartition, BTreeMap<Offset, Vec<&mut DeadLetter>>>::new();
        for letter in &mut letters {
            by_source
                .entry(letter.source.clone())
                .or_default()
                .entry(letter.offset)
                .or_default()
                .push(letter);
        }
        for (source, mut wanted) in by_source {
            let stored = match ranges(&self.client, &source.topic).await {
                Err(error) if error.code().is_some_and(is_missing_or_denied) => continue,
                result => result?.remove(&source).unwrap_or_default(),
            };
            let offsets: Vec<Offset> =
                wanted.keys().copied().filter(|offset| stored.contains(offset)).collect();
            for run in offsets.chunk_by(|a, b| b.0 - a.0 <= SKIP_MAX) {
                let mut attach = |record: ConsumerRecord| {
                    for letter in wanted.get_mut(&record.offset).into_iter().flatten() {
                        letter.original = letter.is_of(&record).then(|| record.clone());
                    }
                    true
                };
                let range = run[0]..run[run.len() - 1].next();
                match read_range(&mut consumer, &source, range, &mut attach).await {
                    Ok(_) => {}
                    // The user may describe the topic, and so has got its offsets, but may not read it.
                    Err(DeadLetterError::Client(error)) if error.code().is_some_and(is_missing_or_denied) => {
                        consumer.unassign(&source);
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        consumer.close().await;
        Ok(letters)
    }

    /// Appends the records of up to `count_max` dead letters to their partitions again, without their expiry.
    /// `progress` is called after each commit. After a failure, a repetition may send some twice.
    ///
    /// Errors: a dead letter cannot be sent back, unless `may_skip`. It then stays the first of the
    /// remaining.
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
        // A user who may not commit the progress finds out before anything is sent.
        self.commit().await?;
        while self.count() > 0 && done.sent + done.skipped < count_max {
            let left = usize::try_from(count_max - done.sent - done.skipped).unwrap_or(usize::MAX);
            let mut deliveries = Vec::new();
            let mut unsent = Vec::new();
            let mut obstacle = None;
            for letter in self.read(left.min(PAGE_LENGTH)).await? {
                let contents = letter.contents().filter(|_| topics.contains(&letter.source.topic));
                if obstacle.is_some() || (contents.is_none() && !may_skip) {
                    obstacle.get_or_insert_with(|| self.obstacle(&letter));
                    unsent.push((letter.letter.partition, letter.letter.offset));
                    continue;
                }
                let Some(contents) = contents else {
                    done.skipped += 1;
                    continue;
                };
                let partition_count = self.client.topic(&letter.source.topic).await?.partition_count();
                let headers = letter.original.iter().flat_map(|original| &original.headers);
                let headers =
                    headers.filter(|it| *it.name != *EXPIRES_AT && !is_omitted_from_copy(it.name.as_bytes()));
                let record = Record {
                    key: contents.key.clone(),
                    value: contents.value.clone(),
                    headers: headers.cloned().collect(),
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
                let unread = self.unread.entry(TopicPartition::new(&*self.topic, partition));
                unread.and_modify(|range| range.start = range.start.min(offset));
            }
            self.commit().await?;
            if let Some(obstacle) = obstacle {
                return Err(DeadLetterError::Invalid(format!(
                    "stopped after {} records: {obstacle}",
                    done.sent
                )));
            }
            progress(done);
        }
        producer.close().await;
        Ok(done)
    }

    /// Returns the reason why `letter` cannot be sent back, with the remedy.
    fn obstacle(&self, letter: &DeadLetter) -> String {
        let reason = match letter.contents() {
            Some(_) => "the group has no position in that topic",
            None => "it is deleted or not readable, and its dead letter has no copy",
        };
        format!(
            "the record at offset {} of {} cannot be sent back, because {reason}. To give up such dead letters, \
             run `ottla queue redrive {} --skip`",
            letter.offset, letter.source, self.group
        )
    }

    async fn commit(&self) -> Result<(), Error> {
        let offsets: Vec<_> =
            self.unread.iter().map(|(partition, range)| (partition.clone(), range.start)).collect();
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
    format!("{group}.redrive")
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

/// Passes the records in `range` to `visit`, until that returns `false`. Returns the first offset not passed.
async fn read_range(
    consumer: &mut Consumer,
    partition: &TopicPartition,
    range: Range<Offset>,
    visit: &mut (dyn FnMut(ConsumerRecord) -> bool + Send),
) -> Result<Offset, DeadLetterError> {
    if range.is_empty() {
        return Ok(range.start);
    }
    consumer.assign(partition.clone(), StartOffset::At(range.start));
    let mut end = None;
    let mut moved_at = tokio::time::Instant::now();
    while end.is_none() {
        for record in consumer.poll(Duration::from_millis(200)).await.map_err(read_error)? {
            let next = record.offset.next();
            moved_at = tokio::time::Instant::now();
            if end.is_none() && record.offset < range.end && !visit(record) {
                end = Some(next);
            }
        }
        end =
            end.or(consumer.position(partition).filter(|position| *position >= range.end).map(|_| range.end));
        if moved_at.elapsed() > READ_TIMEOUT {
            return Err(transfer_error(format!(
                "cannot read {partition}: no records within {READ_TIMEOUT:?}"
            )));
        }
    }
    consumer.unassign(partition);
    Ok(end.unwrap_or(range.end))
}
