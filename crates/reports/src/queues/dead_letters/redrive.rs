//! The redrive: sends the records of dead letters back to their topics (docs/design/groups.md#redrive).
//!
//! The progress is one offset for each partition of the dead-letter topic, so the records that were sent must
//! be a prefix of it. Therefore only one batch is in flight, which the broker takes or rejects as a whole.
//! Its [`Intent`] is committed first, under a lock that excludes other redrives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{
    AutoCreate, CommittedOffset, Compression, Error, GroupLock, Header, Offset, ProduceError, Producer,
    ProducerOptions, Record, Timestamp, TopicPartition, partition_for_key,
};
use ottla_metadata::config::mirrors;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::dead_letter::{ends_with_record, names_origin};
use ottla_protocol::record::reader::HEADER_COUNT_MAX;
use ottla_protocol::types::LeaderEpoch;
use tokio::time::{Instant, sleep};

use super::intent::{self, Intent, STAMP};
use super::range_reader::size_of_copy;
use super::{DeadLetter, DeadLetterError, DeadLetters, progress_group, ranges};
use crate::format;
use crate::queues::readers_by_topic;

/// Maximum number of dead letters that are read at once.
const PAGE_LENGTH: usize = 500;
/// Maximum [`size_of_copy`] of several records in one batch.
const BATCH_SIZE_MAX: usize = 256 << 10;
/// Maximum time to wait for another redrive. The lock of one that was killed ends before that.
const LOCK_TIMEOUT: Duration = Duration::from_secs(20);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The options of [`DeadLetters::redrive`].
#[derive(Clone, Copy, Debug)]
pub struct RedriveOptions {
    /// Maximum number of dead letters.
    pub count_max: u64,
    /// `true` to give up the dead letters that cannot be sent back, instead of stopping at the first.
    pub may_skip: bool,
    /// `true` to send a record with a key to the partition of that key, instead of its former one.
    pub is_by_key: bool,
    /// The time after which no further batch is sent.
    pub deadline: Option<Instant>,
}

/// The result of [`DeadLetters::redrive`].
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Redriven {
    /// Number of records that were sent back.
    pub sent: u64,
    /// Number of dead letters that could not be sent back, and were skipped on request.
    pub skipped: u64,
}

impl DeadLetters {
    /// Appends the records of dead letters to their partitions again, without their expiry. `progress` is
    /// called after each page. A repetition sends a record twice only if the outcome of its batch was
    /// unknown, and the batch is not found in its partition.
    ///
    /// Errors: a dead letter cannot be sent back, and may not be skipped. It then stays the first of the
    /// remaining. Or another group reads its topic, or another redrive of the group does not end in time.
    pub async fn redrive(
        self,
        options: RedriveOptions,
        progress: &mut (dyn FnMut(Redriven) + Send),
    ) -> Result<Redriven, DeadLetterError> {
        self.check_not_mirrored().await?;

        let lock = self.lock().await?;
        let result = Box::pin(self.redrive_locked(&lock, options, progress)).await;
        lock.release().await;
        result
    }

    async fn lock(&self) -> Result<GroupLock, DeadLetterError> {
        let group = progress_group(&self.group);
        let started_at = Instant::now();
        while started_at.elapsed() < LOCK_TIMEOUT {
            if let Some(lock) = GroupLock::try_acquire(&self.client, &group).await? {
                return Ok(lock);
            }
            sleep(LOCK_RETRY_INTERVAL).await;
        }
        Err(DeadLetterError::Transfer(format!(
            "another redrive is running: try again once `ottla group describe {group}` shows no member"
        )))
    }

    /// Loads the progress again, which another redrive may have changed before the lock was acquired.
    async fn reload_progress(&mut self) -> Result<(), DeadLetterError> {
        let stored = ranges(&self.client, &self.topic).await?;
        let offsets = self.client.admin().list_group_offsets(&progress_group(&self.group)).await?;
        for (partition, committed) in offsets {
            let Some(range) = stored.get(&partition) else { continue };

            // The committed offset is the one before the last batch. If that batch has an intent and has
            // arrived, its dead letters were sent back already.
            let mut position = committed.offset;
            if let Some(intent) = committed.metadata.as_deref().and_then(Intent::parse)
                && intent.has_arrived(self).await?
            {
                position = intent.end;
            }

            if let Some(unread) = self.unread.get_mut(&partition) {
                unread.start = position.clamp(range.start, range.end);
                unread.end = unread.end.max(unread.start);
            }
        }
        Ok(())
    }

    async fn redrive_locked(
        mut self,
        lock: &GroupLock,
        options: RedriveOptions,
        progress: &mut (dyn FnMut(Redriven) + Send),
    ) -> Result<Redriven, DeadLetterError> {
        self.reload_progress().await?;
        let mut redrive = Redrive::new(self, lock, options).await?;

        // The batch of an intent may have been the last, so that no later commit follows.
        redrive.commit().await?;

        let result = redrive.run(progress).await;
        redrive.plain.close().await;
        redrive.compressing.close().await;

        result.map(|()| Redriven { skipped: redrive.done.skipped + redrive.passed_count, ..redrive.done })
    }

    /// Returns one group for each topic that any other than this group reads, unless such groups are allowed.
    async fn other_readers(&self) -> Result<BTreeMap<Arc<str>, String>, Error> {
        if self.may_reach_other_groups {
            return Ok(BTreeMap::new());
        }

        let admin = self.client.admin();
        let mut groups = admin.list_groups().await?;
        groups.retain(|group| group.id != self.group && group.id != progress_group(&self.group));
        let readers = readers_by_topic(&admin, &groups).await?;
        Ok(readers.into_iter().filter_map(|(topic, mut ids)| Some((topic, ids.pop_first()?))).collect_map())
    }

    /// Errors: the dead-letter topic is a mirror's copy, whose progress follows the source. That is not
    /// checked for a user who may not describe the topic's configs.
    async fn check_not_mirrored(&self) -> Result<(), DeadLetterError> {
        let names = self.client.admin().describe_topic_config(&[&self.topic], mirrors::NAME).await;
        match names.unwrap_or_default().remove(&self.topic) {
            Some(mirror) if !mirror.is_empty() => Err(DeadLetterError::Invalid(format!(
                "{} is a read-only copy: redrive at its source, or first run `ottla mirror promote {mirror}`",
                self.topic
            ))),
            _ => Ok(()),
        }
    }
}

/// The encoding of a batch.
#[derive(Clone, Copy)]
struct Encoding {
    compression: Compression,
    has_stamp: bool,
}

/// The encodings in the order in which a record that is too large tries them. A stamp must not be the reason
/// why a record is given up.
const ENCODINGS: [Encoding; 4] = [
    Encoding { compression: Compression::None, has_stamp: true },
    Encoding { compression: Compression::Zstd, has_stamp: true },
    Encoding { compression: Compression::None, has_stamp: false },
    Encoding { compression: Compression::Zstd, has_stamp: false },
];

/// The state of one redrive.
struct Redrive<'a> {
    letters: DeadLetters,
    lock: &'a GroupLock,
    options: RedriveOptions,
    /// The topics that the group reads, with their numbers of partitions. A forged dead letter must not make
    /// this user write to any other.
    topics: BTreeMap<Arc<str>, i32>,
    /// The `message.timestamp.type` of those whose configs the user may describe.
    timestamp_types: BTreeMap<String, String>,
    /// For each topic, another group that reads it. It is empty if such groups may get the records again.
    other_readers: BTreeMap<Arc<str>, String>,
    plain: Producer,
    /// The producer for a record that fits into its topic only with compression.
    compressing: Producer,
    /// The first offset that is not handled yet, by partition of the dead-letter topic.
    positions: BTreeMap<i32, Offset>,
    /// The first dead letter of each partition that was *passed*: skipped on request, because the user may
    /// not write to its topic. It remains for a user with more rights, unless a later one of its partition is
    /// sent.
    first_passed: BTreeMap<i32, Offset>,
    /// Number of dead letters that were passed. They do not count toward `count_max`.
    passed_count: u64,
    done: Redriven,
    /// The batch whose outcome is unknown, with its partition of the dead-letter topic.
    intent: Option<(i32, Intent)>,
    /// The timestamp of the last batch.
    timestamp: Timestamp,
    /// The offsets that this redrive has committed.
    committed: BTreeMap<TopicPartition, CommittedOffset>,
}

impl<'a> Redrive<'a> {
    async fn new(letters: DeadLetters, lock: &'a GroupLock, options: RedriveOptions) -> Result<Self, Error> {
        let read = letters.client.admin().list_complete_share_group_offsets(&letters.group).await?;
        let names: Vec<&str> =
            read.keys().map(|partition| &*partition.topic).collect_set().into_iter().collect();
        let cluster = letters.client.refresh(&names, AutoCreate::Forbidden).await?;
        let timestamp_types =
            letters.client.admin().describe_topic_config(&names, "message.timestamp.type").await?;
        let other_readers = letters.other_readers().await?;
        let topics = names.iter().filter_map(|&name| cluster.topics.get(name));

        // Only a flush ends a batch: neither its size nor its age does.
        let start_producer = |compression| {
            let options = ProducerOptions {
                compression,
                batch_size: 4 * BATCH_SIZE_MAX,
                splits_batches: false,
                linger: Duration::from_secs(60),
                request_size_max: 100 << 20,
                buffer_memory: 128 << 20,
                ..ProducerOptions::default()
            };
            Producer::builder(&letters.client).options(options).start()
        };

        Ok(Self {
            options,
            lock,
            topics: topics.map(|topic| (Arc::clone(&topic.name), topic.partition_count())).collect_map(),
            timestamp_types,
            other_readers,
            plain: start_producer(Compression::None),
            compressing: start_producer(Compression::Zstd),
            positions: first_unread(&letters),
            first_passed: BTreeMap::new(),
            passed_count: 0,
            done: Redriven::default(),
            intent: None,
            timestamp: Timestamp::NONE,
            committed: BTreeMap::new(),
            letters,
        })
    }

    async fn run(&mut self, progress: &mut (dyn FnMut(Redriven) + Send)) -> Result<(), DeadLetterError> {
        loop {
            let left = self.options.count_max - self.done.sent - self.done.skipped;
            if left == 0 || self.letters.count() == 0 {
                return Ok(());
            }

            let page =
                self.letters.read(usize::try_from(left).unwrap_or(usize::MAX).min(PAGE_LENGTH)).await?;
            let result = self.send_page(&page).await;

            // The records before a failure are in their topic, and must not be sent again.
            self.commit().await?;
            result?;
            progress(self.done);
        }
    }

    /// Sends the records of `page` in order, in batches. After an error, `positions` is at the first dead
    /// letter that was not handled.
    async fn send_page(&mut self, mut page: &[DeadLetter]) -> Result<(), DeadLetterError> {
        let mut length_max = PAGE_LENGTH;
        while let Some(first) = page.first() {
            if self.options.deadline.is_some_and(|deadline| deadline < Instant::now()) {
                return Err(self.failure(&"the time is up; repeat the redrive to continue"));
            }

            if self.obstacle(first).is_none() {
                self.check_only_reader(&first.source.topic)?;
            }

            let length = self.batch_length(page).min(length_max);
            if length <= 1 {
                self.send_one(first).await?;
                page = &page[1..];
                continue;
            }

            let (batch, rest) = page.split_at(length);
            let encoding = self.encodings(first)[0];
            match self.send(batch, encoding).await? {
                Ok(()) => {
                    self.mark_sent(batch);
                    page = rest;
                }
                // Nothing was written. Ever smaller batches find the record that is the cause.
                Err(error) if Rejection::of(&error).is_some() => length_max = length / 2,
                Err(error) => return Err(self.failure(&error)),
            }
        }

        // The whole page is handled. The reader's position is also past the dead letters of other groups,
        // which are in no page.
        self.positions = first_unread(&self.letters);
        Ok(())
    }

    /// Errors: another group would get the records that are appended to `topic` a second time.
    fn check_only_reader(&self, topic: &str) -> Result<(), DeadLetterError> {
        let Some(other) = self.other_readers.get(topic) else { return Ok(()) };
        Err(DeadLetterError::Invalid(format!(
            "stopped after {} records: the group {other} also reads {topic}, and would get the records a second \
             time. To accept that, run `ottla queue redrive {} --to-all-groups`",
            self.done.sent, self.letters.group
        )))
    }

    /// Returns the number of the first `letters` whose records can be sent in one batch.
    fn batch_length(&self, letters: &[DeadLetter]) -> usize {
        let first = &letters[0];
        let target = self.target_of(first);

        let mut size = 0;
        let fits = |letter: &&DeadLetter| {
            size += letter.contents().map_or(0, size_of_copy);
            size <= BATCH_SIZE_MAX
                && letter.letter.partition == first.letter.partition
                && self.target_of(letter) == target
                && self.obstacle(letter).is_none()
        };
        letters.iter().take_while(fits).count()
    }

    /// Sends, passes or skips one dead letter.
    async fn send_one(&mut self, letter: &DeadLetter) -> Result<(), DeadLetterError> {
        if let Some(reason) = self.obstacle(letter) {
            return self.skip_or_stop(letter, reason);
        }

        // Only a rejection for its size is a reason to try the next encoding.
        let batch = std::slice::from_ref(letter);
        let mut result = Ok(());
        for encoding in self.encodings(letter) {
            result = self.send(batch, encoding).await?;
            if result.as_ref().err().and_then(Rejection::of) != Some(Rejection::TooLarge) {
                break;
            }
        }
        let Err(error) = result else {
            self.mark_sent(batch);
            return Ok(());
        };

        match Rejection::of(&error) {
            // A user who may write nothing must not give up all dead letters by mistake.
            Some(Rejection::Denied) if self.options.may_skip => {
                self.pass(letter);
                Ok(())
            }
            Some(_) => self.skip_or_stop(letter, &format!("its topic does not take it ({error})")),
            None => Err(self.failure(&error)),
        }
    }

    /// Returns the [`ENCODINGS`] for a batch that begins with `first`. There are at least two.
    fn encodings(&self, first: &DeadLetter) -> Vec<Encoding> {
        // A topic with `CreateTime` keeps the batch's timestamp, and needs no stamp. If the type is unknown,
        // the leader may replace the timestamp.
        let timestamp_type = self.timestamp_types.get(&*first.source.topic);
        let may_lose_timestamp = timestamp_type.is_none_or(|name| name != "CreateTime");
        let has_room = first.contents().is_some_and(|record| record.headers.len() < HEADER_COUNT_MAX);

        let may_stamp = may_lose_timestamp && has_room;
        ENCODINGS.into_iter().filter(|encoding| may_stamp || !encoding.has_stamp).collect()
    }

    /// Returns the partition for the record of `letter`.
    fn target_of(&self, letter: &DeadLetter) -> TopicPartition {
        let source = &letter.source;
        let count = self.topics.get(&source.topic).map_or(1, |count| (*count).max(1));

        // A topic that was created again may have fewer partitions.
        let is_by_key = self.options.is_by_key || source.partition >= count;
        let partition = match letter.contents().and_then(|record| record.key.as_deref()) {
            Some(key) if is_by_key => partition_for_key(key, count),
            _ => source.partition.rem_euclid(count),
        };
        TopicPartition::new(Arc::clone(&source.topic), partition)
    }

    /// Commits the intent of a batch of [`Self::batch_length`], appends its records, and returns the outcome.
    ///
    /// Errors: the intent could not be committed, and nothing was sent.
    async fn send(
        &mut self,
        letters: &[DeadLetter],
        encoding: Encoding,
    ) -> Result<Result<(), ProduceError>, DeadLetterError> {
        // Each batch needs a timestamp of its own. Otherwise, after a crash, an equal record of the previous
        // batch would count as the arrival of this one.
        let last_timestamp = self.timestamp;
        self.timestamp = Timestamp(format::now());
        while self.timestamp == last_timestamp {
            sleep(Duration::from_millis(1)).await;
            self.timestamp = Timestamp(format::now());
        }

        let timestamp = self.timestamp;
        let target = self.target_of(&letters[0]);
        let mut records: Vec<_> =
            letters.iter().filter_map(|letter| record_of(letter, &target, timestamp)).collect();
        if encoding.has_stamp {
            records[0].headers.push(Header::new(STAMP, timestamp.0.to_string()));
        }

        let checksum = intent::checksum(timestamp, records[0].key.as_deref(), records[0].value.as_deref());
        let last = &letters[letters.len() - 1].letter;
        self.intent = Some((last.partition, Intent { end: last.offset.next(), target, timestamp, checksum }));
        self.commit().await?;

        let producer =
            if encoding.compression == Compression::None { &self.plain } else { &self.compressing };
        let outcome = produce(producer, records).await;

        // After a success or a rejection, the outcome is known. After any other error, such as a timeout, the
        // intent stays, so that the next redrive searches for the batch.
        let is_unknown = outcome.as_ref().is_err_and(|error| Rejection::of(error).is_none());
        if !is_unknown {
            self.intent = None;
        }
        Ok(outcome)
    }

    /// Returns the reason why `letter` has no record that may be sent, if so.
    fn obstacle(&self, letter: &DeadLetter) -> Option<&'static str> {
        Some(match letter.contents() {
            _ if letter.is_foreign => "you have no right on its topic (a user with that right can send it)",
            None if letter.is_too_large => {
                "it or its batch is too large (the command reads larger ones than the console)"
            }
            None if letter.is_unverified => {
                "the topic may have been created again, with another record at that offset (if not, the command \
                 sends it with --trust-offsets)"
            }
            None => "it is deleted or not readable, and its dead letter has no copy",
            Some(_) if letter.original.is_none() && !self.letters.trusts_copies => {
                "it is deleted or not readable, and any producer to the dead-letter topic could have forged its \
                 copy (the command sends that with --trust-copies)"
            }
            Some(_) if !self.topics.contains_key(&letter.source.topic) => {
                "the group has no position in that topic"
            }
            Some(_) => return None,
        })
    }

    fn mark_sent(&mut self, letters: &[DeadLetter]) {
        for letter in letters {
            // The committed offset must move past this dead letter, and so past those passed before it.
            self.first_passed.remove(&letter.letter.partition);
            self.done.sent += 1;
            self.advance(letter);
        }
    }

    /// Continues after `letter` without giving it up: the committed offset stays before it (see
    /// `first_passed`).
    fn pass(&mut self, letter: &DeadLetter) {
        self.first_passed.entry(letter.letter.partition).or_insert(letter.letter.offset);
        self.passed_count += 1;
        self.advance(letter);
    }

    /// Gives `letter` up if the options allow that, and otherwise returns the error that stops the redrive.
    fn skip_or_stop(&mut self, letter: &DeadLetter, reason: &str) -> Result<(), DeadLetterError> {
        if !self.options.may_skip {
            return Err(DeadLetterError::Invalid(format!(
                "stopped after {} records: the record at offset {} of {} cannot be sent back, because {reason}. \
                 To give up such dead letters, run `ottla queue redrive {} --skip`",
                self.done.sent, letter.offset, letter.source, self.letters.group
            )));
        }

        self.done.skipped += 1;
        self.advance(letter);
        Ok(())
    }

    fn advance(&mut self, letter: &DeadLetter) {
        self.positions.insert(letter.letter.partition, letter.letter.offset.next());
    }

    /// Returns the error for a failure that no record has caused, and which is therefore never skipped.
    fn failure(&self, cause: &dyn std::fmt::Display) -> DeadLetterError {
        DeadLetterError::Transfer(format!("stopped after {} records: {cause}", self.done.sent))
    }

    /// Commits the positions and the intent, as far as they have changed.
    async fn commit(&mut self) -> Result<(), DeadLetterError> {
        let mut changed = Vec::new();
        for (index, position) in &self.positions {
            let intent = self.intent.as_ref().filter(|(partition, _)| partition == index);
            let offset = CommittedOffset {
                offset: *self.first_passed.get(index).unwrap_or(position),
                leader_epoch: LeaderEpoch::UNKNOWN,
                metadata: intent.map(|(_, intent)| intent.to_metadata()),
            };

            let partition = TopicPartition::new(self.letters.topic.as_str(), *index);
            if self.committed.get(&partition) != Some(&offset) {
                changed.push((partition, offset));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }

        // The coordinator rejects the commit of a redrive that has lost the lock, so that one sends no
        // further batch.
        match self.lock.commit(&changed).await {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
                return Err(self.failure(&"the session has expired; repeat the redrive to continue"));
            }
            result => result?,
        }
        self.committed.extend(changed);
        Ok(())
    }
}

/// Appends `records`, which have the same partition, as one batch.
async fn produce(producer: &Producer, records: Vec<Record>) -> Result<(), ProduceError> {
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.send(record).await?);
    }

    producer.flush().await;
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// The reason why a batch was not written, and would not be by a retry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rejection {
    TooLarge,
    /// For example, a record does not match the topic's schema, or lacks a key.
    Invalid,
    Denied,
}

impl Rejection {
    fn of(error: &ProduceError) -> Option<Self> {
        match error {
            ProduceError::TooLarge { .. } => Some(Self::TooLarge),
            ProduceError::Rejected(error) => match error.code {
                ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => Some(Self::TooLarge),
                ErrorCode::INVALID_RECORD => Some(Self::Invalid),
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => Some(Self::Denied),
                _ => None,
            },
            _ => None,
        }
    }
}

fn first_unread(letters: &DeadLetters) -> BTreeMap<i32, Offset> {
    letters.unread.iter().map(|(partition, range)| (partition.partition, range.start)).collect_map()
}

/// Returns the record to send for `letter`.
fn record_of(letter: &DeadLetter, target: &TopicPartition, timestamp: Timestamp) -> Option<Record> {
    let contents = letter.contents()?;

    // The record loses an earlier stamp, and headers such as its expiry, which would apply again. A copy
    // also loses the headers that its dead letter has added to name the original.
    let is_copy = letter.original.is_none();
    let is_omitted =
        |name: &[u8]| name == STAMP.as_bytes() || ends_with_record(name) || (is_copy && names_origin(name));

    Some(Record {
        topic: Arc::clone(&target.topic),
        partition: Some(target.partition),
        timestamp: Some(timestamp),
        key: contents.key.clone(),
        value: contents.value.clone(),
        headers: contents.headers.iter().filter(|header| !is_omitted(header.key)).map(Header::from).collect(),
    })
}
