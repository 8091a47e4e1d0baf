//! The history of a run: records sent, acknowledged and read, and the invariants that they must satisfy.
//!
//! Every record has a unique value, so it can be identified wherever it appears. Clients record each response
//! at the moment they receive it. After all faults have healed, the auditor reads every log and
//! [`History::final_check`] compares the logs with the history. Invariants are named after the anomalies of
//! Jepsen's Kafka workload where it has a name for them.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use crate::kernel::Sim;
use crate::workload::table::Table;

mod expiry;
mod final_check;
mod ownership;
mod share_group;
mod trash;
mod witness;

pub use ownership::Lease;
pub use share_group::{DeadLetter, DeadLetterQueue, Delivery, Exchange, ShareGroupOverrides};
pub use trash::{Generation, Partition as DraftPartition, Trash};

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the invariant.
    pub rule: &'static str,
    /// Description of the violation.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.rule, self.detail)
    }
}

/// A topic name and a partition index.
pub type TopicPartition = (String, i32);

/// The unique value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    /// Number of the producer that sent it.
    pub producer: u32,
    /// Position among that producer's records, from 0.
    pub number: u32,
}

impl Value {
    /// Parses a record's value, ignoring trailing padding.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let (producer, number) = text.split(' ').next()?.strip_prefix('p')?.split_once('-')?;
        Some(Self { producer: producer.parse().ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "p{}-{}", self.producer, self.number)
    }
}

/// The delivery guarantee of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Every acknowledged record is in the log at least once.
    AtLeastOnce,
    /// No guarantee: the producer uses `acks=1`.
    None,
    /// Every record is in the log exactly once, in order.
    ExactlyOnce,
}

/// The outcome of a transaction, as known to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// Still open, or the client never learned the outcome. The transaction must be atomic either way.
    Unknown,
    /// Committed.
    Committed,
    /// Aborted, or the client never requested a commit.
    Aborted,
}

/// A record read by the auditor: offset, value, and the key if it is also a [`Value`].
pub type Audited = (i64, Value, Option<Value>);
/// The auditor's records of each partition, read as `read_uncommitted` and as `read_committed`.
type Logs = BTreeMap<TopicPartition, [Vec<Audited>; 2]>;

/// Number of a transaction, unique across all producers.
pub type TransactionNumber = usize;

#[derive(Debug)]
struct Sent {
    topic_partition: TopicPartition,
    transaction: Option<TransactionNumber>,
    is_acknowledged: bool,
    /// Its offset, if the acknowledgement had one.
    offset: Option<i64>,
}

/// The combined observations of all clients.
#[derive(Default)]
pub struct History {
    /// The first violation.
    pub violation: Option<Violation>,
    /// The time at which the audit last found the oldest undelivered record of the share group delivered.
    pub drained_at: u64,
    /// Whether a clock has been so wrong that a broker may suspend the expiry of queued records.
    pub may_suspend_expiry: bool,
    /// Counters of completed operations, by kind.
    pub operations: BTreeMap<&'static str, u64>,
    /// The topics that go to the trash and come back.
    pub trash: Trash,
    /// The Iceberg table, from the start of its writers until its audit.
    pub(crate) table: Option<Rc<Table>>,
    producers: Vec<Guarantee>,
    /// Producer ids and epochs that have been issued.
    identities: BTreeSet<(i64, i16)>,
    sent: BTreeMap<Value, Sent>,
    transactions: Vec<TransactionOutcome>,
    /// One record of each transaction that a `read_committed` consumer has read.
    seen: BTreeMap<TransactionNumber, Value>,
    /// Acknowledged values, by offset.
    acknowledged: BTreeMap<TopicPartition, BTreeMap<i64, Value>>,
    /// Offset commits of each group and partition: the time of the response, and the highest offset committed
    /// so far.
    committed: BTreeMap<(String, TopicPartition), Vec<(u64, i64)>>,
    /// The offsets that the members of each group have processed in each partition.
    processed: BTreeMap<(String, TopicPartition), BTreeSet<i64>>,
    leases: ownership::Leases,
    coverage: BTreeMap<&'static str, ownership::Coverage>,
    sharing: share_group::Sharing,
    witnessed: witness::Witnessed,
    expiry: expiry::Expiry,
    /// The logs as the auditor read them.
    logs: Logs,
}

impl History {
    /// Records a violation. Only the first one is kept.
    pub fn fail(&mut self, rule: &'static str, detail: impl Into<String>) {
        self.violation.get_or_insert(Violation { rule, detail: detail.into() });
    }

    /// Adds to a counter of completed operations.
    pub fn count(&mut self, what: &'static str, number: u64) {
        *self.operations.entry(what).or_default() += number;
    }

    /// Registers a producer and returns its number.
    pub fn new_producer(&mut self, guarantee: Guarantee) -> u32 {
        self.producers.push(guarantee);
        self.producers.len() as u32 - 1
    }

    /// Records an issued producer id and epoch, and checks that the pair is unique.
    pub fn identify(&mut self, producer_id: i64, producer_epoch: i16) {
        if !self.identities.insert((producer_id, producer_epoch)) {
            let detail = format!("{producer_id}/{producer_epoch} was issued twice");
            self.fail("producer ids are unique", detail);
        }
    }

    /// Records a value just before it is sent.
    pub fn send(
        &mut self,
        value: Value,
        topic_partition: &TopicPartition,
        transaction: Option<TransactionNumber>,
    ) {
        self.sent.insert(
            value,
            Sent {
                topic_partition: topic_partition.clone(),
                transaction,
                is_acknowledged: false,
                offset: None,
            },
        );
    }

    /// Records the acknowledgement of consecutive records. `base_offset` is `None` if the response had no
    /// offset.
    pub fn acknowledge(
        &mut self,
        topic_partition: &TopicPartition,
        base_offset: Option<i64>,
        values: &[Value],
    ) {
        self.count("records acknowledged", values.len() as u64);

        for (value, delta) in values.iter().zip(0..) {
            let guarantee = self.producers[value.producer as usize];
            if guarantee == Guarantee::None {
                continue;
            }

            if let Some(sent) = self.sent.get_mut(value) {
                sent.is_acknowledged = true;
                sent.offset = base_offset.map(|base| base + delta);
            }

            let Some(offset) = base_offset.map(|base| base + delta) else { continue };
            let known = self.acknowledged.entry(topic_partition.clone()).or_default().insert(offset, *value);
            if let Some(known) = known
                && known != *value
            {
                self.fail(
                    "inconsistent offsets",
                    format!("{topic_partition:?} {offset} is {known} and {value}"),
                );
            }
        }
    }

    /// Returns the offset after the last acknowledged record; all records below it survive any crash.
    /// Consumers can receive records that are not yet synced (docs/design/durability.md#acknowledgements), so
    /// the simulated ones ignore records from this offset on.
    #[must_use]
    pub fn durable_end(&self, topic_partition: &TopicPartition) -> i64 {
        let acknowledged =
            self.acknowledged.get(topic_partition).and_then(|offsets| offsets.last_key_value());
        acknowledged.map_or(0, |(offset, _)| offset + 1)
    }

    /// Returns the acknowledged records of a partition whose offsets are known.
    pub fn acknowledged(&self, topic_partition: &TopicPartition) -> impl Iterator<Item = (i64, Value)> {
        self.acknowledged.get(topic_partition).into_iter().flatten().map(|(offset, value)| (*offset, *value))
    }

    /// Registers a transaction and returns its number.
    pub fn begin_transaction(&mut self) -> TransactionNumber {
        self.transactions.push(TransactionOutcome::Unknown);
        self.transactions.len() - 1
    }

    /// Records the outcome of a transaction.
    pub fn end_transaction(&mut self, number: TransactionNumber, outcome: TransactionOutcome) {
        self.transactions[number] = outcome;

        if outcome == TransactionOutcome::Aborted
            && let Some(value) = self.seen.get(&number).copied()
        {
            self.fail(
                "aborted read",
                format!("{value} was read before its transaction {number} was aborted"),
            );
        }

        let counter = match outcome {
            TransactionOutcome::Committed => "transactions committed",
            TransactionOutcome::Aborted => "transactions aborted",
            TransactionOutcome::Unknown => "transactions with unknown outcome",
        };
        self.count(counter, 1);
    }

    /// Records and checks a read by a `read_committed` consumer.
    pub fn read(&mut self, topic_partition: &TopicPartition, offset: i64, value: Value) {
        self.count("records read", 1);

        let Some(sent) = self.sent.get(&value) else {
            return self.fail("every record read was sent", format!("{value} in {topic_partition:?}"));
        };
        if sent.topic_partition != *topic_partition {
            let detail = format!(
                "{value} was sent to {:?} and read from {topic_partition:?} {offset}",
                sent.topic_partition
            );
            return self.fail("records stay where they were sent", detail);
        }

        if let Some(number) = sent.transaction {
            if self.transactions[number] == TransactionOutcome::Aborted {
                return self.fail("aborted read", format!("{value} in {topic_partition:?} {offset}"));
            }

            // The transaction may still be open. `end_transaction` fails if it is aborted later.
            self.seen.insert(number, value);
        }

        // If a producer got an acknowledgement for this offset, it must be for the same record.
        let known = self.acknowledged.get(topic_partition).and_then(|offsets| offsets.get(&offset)).copied();
        if let Some(known) = known.filter(|known| *known != value) {
            self.fail(
                "inconsistent offsets",
                format!("{topic_partition:?} {offset} is {known}, and {value} was read"),
            );
        }
    }

    /// Records that a group member has processed a record.
    pub fn process(&mut self, group: &str, topic_partition: &TopicPartition, offset: i64) {
        self.processed.entry((group.to_owned(), topic_partition.clone())).or_default().insert(offset);
    }

    /// Records an offset commit whose request was sent at `sent_at` and whose response arrived at `now`.
    pub fn commit(
        &mut self,
        group: &str,
        topic_partition: &TopicPartition,
        offset: i64,
        (sent_at, now): (u64, u64),
    ) {
        self.count("offsets committed", 1);

        // Concurrent commits may take effect in any order, so compare only with those that were acknowledged
        // before this one was sent.
        let before = self.committed_before(group, topic_partition, sent_at);
        if offset < before {
            let detail = format!("{group} {topic_partition:?}: {offset} was accepted after {before}");
            self.fail("committed offsets are monotonic", detail);
        }

        let commits = self.committed.entry((group.to_owned(), topic_partition.clone())).or_default();
        let highest = commits.last().map_or(-1, |(_, highest)| *highest);
        commits.push((now, highest.max(offset)));
    }

    /// Checks a committed offset (-1 for none) that was fetched by a request sent at `sent_at`.
    pub fn fetch_committed(
        &mut self,
        group: &str,
        topic_partition: &TopicPartition,
        offset: i64,
        sent_at: u64,
    ) {
        let committed = self.committed_before(group, topic_partition, sent_at);
        if offset < committed {
            let detail =
                format!("{group} {topic_partition:?}: {offset} was fetched, {committed} was committed");
            self.fail("committed offsets are monotonic", detail);
        }
    }

    /// Returns the highest offset whose commit was acknowledged before `time`, or -1.
    fn committed_before(&self, group: &str, topic_partition: &TopicPartition, time: u64) -> i64 {
        let commits = self.committed.get(&(group.to_owned(), topic_partition.clone()));
        let commits = commits.map_or(&[][..], Vec::as_slice);
        let count = commits.partition_point(|(at, _)| *at < time);
        count.checked_sub(1).map_or(-1, |last| commits[last].1)
    }

    /// Stores the records that the auditor read from a partition.
    pub fn audit(&mut self, topic_partition: &TopicPartition, is_committed: bool, records: Vec<Audited>) {
        self.logs.entry(topic_partition.clone()).or_default()[usize::from(is_committed)] = records;
    }

    /// Returns the offsets and the values of the records that the auditor read from a partition with
    /// `read_committed`, and of those that were acknowledged as committed, which may have expired.
    #[must_use]
    pub fn committed_records(&self, topic_partition: &TopicPartition) -> Vec<(i64, Value)> {
        let is_committed = |(_, value): &(i64, Value)| {
            let transaction = self.sent[value].transaction;
            transaction.is_none_or(|number| self.transactions[number] == TransactionOutcome::Committed)
        };
        let [_, audited] = &self.logs[topic_partition];
        let audited = audited.iter().map(|&(offset, value, _)| (offset, value));
        audited.chain(self.acknowledged(topic_partition).filter(is_committed)).collect()
    }
}

/// Handles that every client holds: the kernel and the shared history.
#[derive(Clone)]
pub struct ClientContext {
    /// The simulation kernel.
    pub sim: Sim,
    history: Rc<RefCell<History>>,
}

impl ClientContext {
    /// Creates a context with an empty history.
    #[must_use]
    pub fn new(sim: &Sim) -> Self {
        Self { sim: Rc::clone(sim), history: Rc::default() }
    }

    /// Borrows the history. The borrow must not be held across an `await`.
    #[must_use]
    pub fn history(&self) -> RefMut<'_, History> {
        self.history.borrow_mut()
    }
}
