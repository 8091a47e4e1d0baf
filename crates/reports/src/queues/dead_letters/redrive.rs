//! The redrive: sends the records of dead letters back to their topics (docs/decisions/0078).
//!
//! The progress is one offset for each partition of the dead-letter topic, so the records that were sent must
//! be a prefix of it. Therefore only one batch is in flight, which the broker takes or rejects as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{
    Compression, Error, Header, Offset, ProduceError, Producer, ProducerOptions, Record, TopicPartition,
};
use ottla_metadata::config::mirrors;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::dead_letter::{ends_with_record, names_origin};
use tokio::time::Instant;

use super::range_reader::size_of_copy;
use super::{DeadLetter, DeadLetterError, DeadLetters, progress_group};

/// Maximum number of dead letters that are read at once.
const PAGE_LENGTH: usize = 500;
/// Maximum [`size_of_copy`] of several records in one batch.
const BATCH_SIZE_MAX: usize = 256 << 10;
/// Time after which the progress within a page is committed. It limits the repeats after a kill.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// The options of [`DeadLetters::redrive`].
#[derive(Clone, Copy, Debug)]
pub struct RedriveOptions {
    /// Maximum number of dead letters.
    pub count_max: u64,
    /// `true` to give up the dead letters that cannot be sent back, instead of stopping at the first.
    pub may_skip: bool,
    /// The time after which no further batch is sent.
    pub deadline: Option<Instant>,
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

impl DeadLetters {
    /// Appends the records of dead letters to their partitions again, without their expiry. `progress` is
    /// called after each page. A repetition sends a record twice only if the outcome of its batch was
    /// unknown, or if the progress could not be committed.
    ///
    /// Errors: a dead letter cannot be sent back, and may not be skipped. It then stays the first of the
    /// remaining. One from a topic on which the user has no right is always skipped.
    pub async fn redrive(
        self,
        options: RedriveOptions,
        progress: &mut (dyn FnMut(Redriven) + Send),
    ) -> Result<Redriven, DeadLetterError> {
        self.check_not_mirrored().await?;
        let mut redrive = Redrive::new(self, options).await?;

        // A user who may not commit the progress finds out before anything is sent.
        redrive.commit().await?;

        let result = redrive.run(progress).await;
        redrive.plain.close().await;
        redrive.compressing.close().await;
        result.map(|()| Redriven { skipped: redrive.done.skipped + redrive.passed_count, ..redrive.done })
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

/// The state of one redrive.
struct Redrive {
    letters: DeadLetters,
    options: RedriveOptions,
    /// The topics that the group reads. A forged dead letter must not make this user write to any other.
    topics: BTreeSet<Arc<str>>,
    plain: Producer,
    /// The producer for a record that fits into its topic only with compression.
    compressing: Producer,
    /// The first offset that is not handled yet, by partition of the dead-letter topic.
    positions: BTreeMap<i32, Offset>,
    /// The first dead letter of each partition that was *passed* for a lack of rights. It remains for a user
    /// with more rights, unless a later one of its partition is sent.
    first_passed: BTreeMap<i32, Offset>,
    passed_count: u64,
    done: Redriven,
    committed_at: Instant,
}

impl Redrive {
    async fn new(letters: DeadLetters, options: RedriveOptions) -> Result<Self, Error> {
        let read = letters.client.admin().list_complete_share_group_offsets(&letters.group).await?;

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
            topics: read.into_keys().map(|partition| partition.topic).collect_set(),
            plain: start_producer(Compression::None),
            compressing: start_producer(Compression::Zstd),
            positions: first_unread(&letters),
            first_passed: BTreeMap::new(),
            passed_count: 0,
            done: Redriven::default(),
            committed_at: Instant::now(),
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

    async fn send_page(&mut self, mut page: &[DeadLetter]) -> Result<(), DeadLetterError> {
        let mut length_max = PAGE_LENGTH;
        while let Some(first) = page.first() {
            if self.options.deadline.is_some_and(|deadline| deadline < Instant::now()) {
                return Err(self.failure(&"the time is up; repeat the redrive to continue"));
            }
            if self.committed_at.elapsed() > COMMIT_INTERVAL {
                self.commit().await?;
            }

            let length = self.batch_length(page).min(length_max);
            if length <= 1 {
                self.send_one(first).await?;
                page = &page[1..];
                continue;
            }

            let (batch, rest) = page.split_at(length);
            match self.produce(&self.plain, batch).await {
                Ok(()) => {
                    self.mark_sent(batch);
                    page = rest;
                }
                // Nothing was written. Ever smaller batches find the record that is the cause.
                Err(error) if Rejection::of(&error).is_some() => length_max = length / 2,
                Err(error) => return Err(self.failure(&error)),
            }
        }

        // This also passes the dead letters of other groups.
        self.positions = first_unread(&self.letters);
        Ok(())
    }

    /// Returns the number of the first `letters` whose records can be sent in one batch.
    fn batch_length(&self, letters: &[DeadLetter]) -> usize {
        let mut size = 0;
        let fits = |letter: &&DeadLetter| {
            size += letter.contents().map_or(0, size_of_copy);
            size <= BATCH_SIZE_MAX && letter.source == letters[0].source && self.obstacle(letter).is_none()
        };
        letters.iter().take_while(fits).count()
    }

    /// Sends, passes or skips one dead letter.
    async fn send_one(&mut self, letter: &DeadLetter) -> Result<(), DeadLetterError> {
        if letter.is_foreign && !self.options.may_skip {
            self.pass(letter);
            return Ok(());
        }
        if let Some(reason) = self.obstacle(letter) {
            return self.skip_or_stop(letter, reason);
        }

        let batch = std::slice::from_ref(letter);
        let mut result = self.produce(&self.plain, batch).await;
        if result.as_ref().is_err_and(|error| Rejection::of(error) == Some(Rejection::TooLarge)) {
            result = self.produce(&self.compressing, batch).await;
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

    /// Appends the records of `letters`, which have the same source, as one batch.
    async fn produce(&self, producer: &Producer, letters: &[DeadLetter]) -> Result<(), ProduceError> {
        let source = &letters[0].source;
        let topic = self.letters.client.topic(&source.topic).await;
        let topic = topic.map_err(|error| ProduceError::Metadata(Box::new(error)))?;

        // A topic that was created again may have fewer partitions. A single record then goes by its key.
        // Several could end up in different batches, so they keep the partition, and the producer rejects
        // them.
        let has_partition = (0..topic.partition_count()).contains(&source.partition);
        let partition = (has_partition || letters.len() > 1).then_some(source.partition);

        let mut deliveries = Vec::new();
        for record in letters.iter().filter_map(record_of) {
            deliveries.push(producer.send(Record { partition, ..record }).await?);
        }
        producer.flush().await;
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }

    /// Returns the reason why `letter` has no record that may be sent, if so.
    fn obstacle(&self, letter: &DeadLetter) -> Option<&'static str> {
        Some(match letter.contents() {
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
            Some(_) if letter.is_foreign || !self.topics.contains(&letter.source.topic) => {
                "the group has no position in that topic"
            }
            Some(_) => return None,
        })
    }

    fn mark_sent(&mut self, letters: &[DeadLetter]) {
        for letter in letters {
            self.first_passed.remove(&letter.letter.partition);
            self.done.sent += 1;
            self.advance(letter);
        }
    }

    fn pass(&mut self, letter: &DeadLetter) {
        self.first_passed.entry(letter.letter.partition).or_insert(letter.letter.offset);
        self.passed_count += 1;
        self.advance(letter);
    }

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

    async fn commit(&mut self) -> Result<(), Error> {
        let DeadLetters { client, group, topic, .. } = &self.letters;
        let mut offsets = Vec::new();
        for (partition, position) in &self.positions {
            let offset = self.first_passed.get(partition).unwrap_or(position);
            offsets.push((TopicPartition::new(topic.as_str(), *partition), *offset));
        }

        let results = client.admin().alter_group_offsets(&progress_group(group), &offsets).await?;
        self.committed_at = Instant::now();
        results.into_iter().try_for_each(|(_, result)| result)
    }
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
            ProduceError::UnknownPartition { .. } => Some(Self::Invalid),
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

/// Returns the record to send for `letter`, without a partition.
fn record_of(letter: &DeadLetter) -> Option<Record> {
    let contents = letter.contents()?;
    let is_copy = letter.original.is_none();
    let is_omitted = |name: &[u8]| ends_with_record(name) || (is_copy && names_origin(name));

    Some(Record {
        key: contents.key.clone(),
        value: contents.value.clone(),
        headers: contents.headers.iter().filter(|header| !is_omitted(header.key)).map(Header::from).collect(),
        ..Record::new(Arc::clone(&letter.source.topic))
    })
}
