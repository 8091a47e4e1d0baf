//! The share consumer, which takes records from a queue that the members of a share group have in common.
//!
//! ```text
//!   poll, commit ── commands ──> fetcher task ──> one share session per leader
//!        ^                         │     ^
//!        └──────── events ─────────┘     └── assignment ── heartbeat task ──> group coordinator
//! ```
//!
//! Every acquisition starts a lock and counts as a delivery attempt. The consumer therefore never prefetches,
//! and fetches from one leader at a time, so that it acquires at most the records that the caller requested.
//! Source: KIP-932, KIP-1206; Kafka `ShareConsumerImpl`.

mod acknowledgements;
mod acquired;
mod fetcher;
mod membership;
mod options;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ottla_protocol::types::TopicId;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

pub use self::acknowledgements::AcknowledgeType;
use self::acknowledgements::{Acknowledgements, Origin};
use self::acquired::{Fetched, Undecoded};
use self::fetcher::{Command, Event, Fetcher};
use self::membership::{Member, Membership};
pub use self::options::{ShareConsumerBuilder, ShareConsumerOptions};
use ottla_protocol::types::TopicPartition;

use self::session::SessionId;
use crate::client::Client;
use crate::consumer::ConsumeError;
use crate::error::Error;
use crate::record::ConsumerRecord;
use crate::task::Task;

/// A record that a [`ShareConsumer`] has acquired. No other member receives it until it is released or its
/// lock expires (group config `share.record.lock.duration.ms`).
#[derive(Debug)]
#[must_use = "a record that is not acknowledged is delivered again"]
pub struct ShareRecord {
    /// The record.
    pub record: ConsumerRecord,
    /// Number of deliveries of the record to the group, including this one.
    pub delivery_count: i16,
    topic_id: TopicId,
    session: SessionId,
}

/// A member of a share group. Delivery is at least once, and records are acknowledged individually. It needs
/// brokers that support ShareFetch version 2 (Kafka 4.2).
///
/// ```no_run
/// # async fn example(client: ottla_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use ottla_client::{AcknowledgeType, ShareConsumer};
///
/// let mut consumer = ShareConsumer::builder(&client, "workers").subscribe(["jobs"]);
/// loop {
///     for job in consumer.poll(Duration::from_secs(1)).await? {
///         println!("attempt {}: {:?}", job.delivery_count, job.record.value);
///         consumer.acknowledge(job, AcknowledgeType::Accept);
///     }
///     consumer.commit().await?;
/// }
/// # }
/// ```
///
/// A background task sends heartbeats, however rarely the application polls. [`Self::poll`] and
/// [`Self::commit`] are cancel safe: dropping their futures loses no records and no acknowledgements.
#[derive(Debug)]
pub struct ShareConsumer {
    poll_records_max: usize,
    /// Holds at most one fetch, and acknowledgements of acquired records, whose number the brokers limit.
    commands: mpsc::UnboundedSender<Command>,
    events: mpsc::UnboundedReceiver<Event>,
    fetcher: Task<()>,
    membership: Task<()>,
    leave: oneshot::Sender<()>,
    /// Records that are acquired but not yet returned.
    acquired: VecDeque<ShareRecord>,
    /// The acquired records after those, which are decoded once `acquired` is empty.
    undecoded: Vec<Undecoded>,
    /// Acknowledgements that are not yet sent.
    acknowledgements: Acknowledgements,
    /// Partitions with failed acknowledgements that are not yet reported, and the first cause.
    unacknowledged: Option<(BTreeSet<TopicPartition>, Error)>,
    /// Errors that the next polls return, oldest first.
    errors: VecDeque<ConsumeError>,
    /// Whether a fetch command has no event yet. It may be that of an earlier poll, which timed out or was
    /// canceled.
    is_fetching: bool,
    /// Number of acknowledge commands that have no event yet.
    commits_in_flight: usize,
}

impl ShareConsumer {
    /// Returns a builder for a member of the share group `group_id`.
    pub fn builder(client: &Client, group_id: impl Into<String>) -> ShareConsumerBuilder {
        ShareConsumerBuilder::new(client.clone(), group_id.into())
    }

    fn start(client: &Client, group_id: String, topics: Vec<String>, options: ShareConsumerOptions) -> Self {
        let member = Member::new(group_id, topics);
        let (assign, assignment) = watch::channel(Ok(BTreeSet::new()));
        let (commands, command_receiver) = mpsc::unbounded_channel();
        let (event_sender, events) = mpsc::unbounded_channel();
        let (leave, leave_receiver) = oneshot::channel();
        let poll_records_max = options.poll_records_max;

        let membership = Membership::new(client.with_own_connections(), member.clone(), assign);
        let fetcher = Fetcher::new(client.clone(), member, options, assignment);
        Self {
            poll_records_max,
            commands,
            events,
            fetcher: Task::spawn(fetcher.run(command_receiver, event_sender)),
            membership: Task::spawn(membership.run(leave_receiver)),
            leave,
            acquired: VecDeque::new(),
            undecoded: Vec::new(),
            acknowledgements: Acknowledgements::default(),
            unacknowledged: None,
            errors: VecDeque::new(),
            is_fetching: false,
            commits_in_flight: 0,
        }
    }

    /// Changes the maximum number of records that later polls acquire and return.
    ///
    /// Panics if `count` is 0.
    pub fn set_poll_records_max(&mut self, count: usize) {
        assert!(count > 0, "a poll must be allowed to return a record");
        self.poll_records_max = count;
    }

    /// Sends the pending acknowledgements, and returns the next records as soon as any are acquired, or an
    /// empty vector after `wait`. Lost connections, leader changes and fencing are handled internally.
    ///
    /// Errors: [`ConsumeError::NotAcknowledged`], [`ConsumeError::Batch`] and [`ConsumeError::Partition`],
    /// after which the consumer stays usable. [`ConsumeError::Cluster`] if a broker rejects the member; if
    /// that broker is the group coordinator, every later poll fails too.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<ShareRecord>, ConsumeError> {
        let deadline = Instant::now() + wait;
        let mut is_first_round = true;
        loop {
            if self.acquired.is_empty() {
                self.decode_more();
            }
            self.send_acknowledgements();
            if !self.acquired.is_empty() {
                let count = self.acquired.len().min(self.poll_records_max);
                return Ok(self.acquired.drain(..count).collect());
            }

            self.check_acknowledged()?;
            if let Some(error) = self.errors.pop_front() {
                return Err(error);
            }

            // The first round starts a fetch even if `wait` is zero, so that a later poll finds its records.
            if !is_first_round && Instant::now() >= deadline {
                return Ok(Vec::new());
            }
            is_first_round = false;

            if !self.is_fetching {
                self.is_fetching = true;
                self.send(Command::Fetch { records_max: self.poll_records_max, deadline });
            }
            match timeout_at(deadline, self.receive_event()).await {
                Ok(result) => result?,
                Err(_) => return Ok(Vec::new()),
            }
        }
    }

    /// Records the result of processing `record`. The next poll, commit or close sends it.
    pub fn acknowledge(&mut self, record: ShareRecord, acknowledge_type: AcknowledgeType) {
        let ShareRecord { record, topic_id, session, .. } = record;
        let origin = Origin { topic_id, partition: TopicPartition::new(record.topic, record.partition) };
        self.acknowledgements.insert(session, origin, record.offset..=record.offset, Some(acknowledge_type));
    }

    /// Sends the pending acknowledgements, and waits until the brokers have stored all that were sent.
    ///
    /// Errors: [`ConsumeError::NotAcknowledged`] if a lock expired, a leader changed or a session was lost.
    pub async fn commit(&mut self) -> Result<(), ConsumeError> {
        self.send_acknowledgements();
        while self.commits_in_flight > 0 {
            self.receive_event().await?;
        }
        self.check_acknowledged()
    }

    /// Commits, releases every record that was not acknowledged, and leaves the group.
    ///
    /// Errors: as for [`Self::commit`]. The consumer is closed in either case.
    pub async fn close(mut self) -> Result<(), ConsumeError> {
        let committed = self.commit().await;

        // Closing its channel stops each task. The sessions close first, while the consumer is still a
        // member.
        drop(self.commands);
        self.fetcher.join().await;
        drop(self.leave);
        self.membership.join().await;
        committed
    }

    fn decode_more(&mut self) {
        let mut fetched = Fetched::default();
        for partition in std::mem::take(&mut self.undecoded) {
            fetched.decode(partition);
        }
        self.add_fetched(fetched);
    }

    fn add_fetched(&mut self, fetched: Fetched) {
        self.acquired.extend(fetched.records);
        self.acknowledgements.merge(fetched.acknowledgements);
        self.errors.extend(fetched.errors);
        self.undecoded.extend(fetched.undecoded);
    }

    fn send_acknowledgements(&mut self) {
        if !self.acknowledgements.is_empty() {
            self.commits_in_flight += 1;
            let acknowledgements = std::mem::take(&mut self.acknowledgements);
            self.send(Command::Acknowledge(acknowledgements));
        }
    }

    fn send(&self, command: Command) {
        // If the fetcher task has ended, `receive_event` reports that.
        let _ = self.commands.send(command);
    }

    /// Waits for the result of the oldest command, and applies it.
    async fn receive_event(&mut self) -> Result<(), Error> {
        match self.events.recv().await {
            Some(Event::Fetched(fetched)) => {
                self.is_fetching = false;
                self.add_fetched(fetched);
            }
            Some(Event::Acknowledged(failures)) => {
                self.commits_in_flight -= 1;
                for (partition, error) in failures {
                    self.unacknowledged.get_or_insert((BTreeSet::new(), error)).0.insert(partition);
                }
            }
            None => {
                // The task has ended. If it has panicked, joining it propagates the panic.
                self.fetcher.join().await;
                return Err(Error::Closed);
            }
        }
        Ok(())
    }

    /// Returns the failed acknowledgements as an error, once.
    fn check_acknowledged(&mut self) -> Result<(), ConsumeError> {
        let Some((partitions, error)) = self.unacknowledged.take() else { return Ok(()) };
        let partitions = partitions.into_iter().collect();
        Err(ConsumeError::NotAcknowledged { partitions, error: Box::new(error) })
    }
}
