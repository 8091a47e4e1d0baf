//! What the clients have sent, been promised and seen, and the rules that all of it must obey.
//!
//! Every record has a value of its own, so that a record is known wherever it turns up. Clients write down what they are told at the
//! moment at which they are told; when the world has healed, the auditor reads every log, and [`History::judge`] compares. Names of the
//! rules are those of the violations that Jepsen's Kafka workload knows, where it knows them.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use crate::kernel::Sim;

mod judge;
mod ownership;
mod sharing;
mod witness;

pub use ownership::Lease;
pub use sharing::{Delivery, Exchange, ShareTerms};

/// A rule that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub rule: &'static str,
    /// What broke it.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.rule, self.detail)
    }
}

/// A partition by its topic's name.
pub type Place = (String, i32);

/// What one record says: nobody else says the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    /// Who sent it.
    pub producer: u32,
    /// Counts the producer's records from 0.
    pub number: u32,
}

impl Value {
    /// The value in a record's bytes, which may go on with padding.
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

/// What a producer was promised by the protocol that it speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// What is acknowledged is there at least once.
    AtLeastOnce,
    /// Nothing is promised: it does not wait for the disk.
    Nothing,
    /// Everything is there exactly once, in order.
    ExactlyOnce,
}

/// How a transaction ended, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It has not, or the client was never told how: all of it or nothing.
    Unknown,
    /// Committed.
    Committed,
    /// Aborted, or never asked to be committed.
    Aborted,
}

/// A record as the auditor found it: offset, value, and key if that is a value, too.
pub type Audited = (i64, Value, Option<Value>);
/// What the auditor found in each partition: everything, and what is committed.
type Logs = BTreeMap<Place, [Vec<Audited>; 2]>;

/// Number of a transaction, over all producers.
pub type TransactionNumber = usize;

#[derive(Debug)]
struct Sent {
    place: Place,
    transaction: Option<TransactionNumber>,
    is_acknowledged: bool,
}

/// Everything that clients know.
#[derive(Default)]
pub struct History {
    /// The first rule that was broken.
    pub violation: Option<Violation>,
    /// What was done, by kind.
    pub achieved: BTreeMap<&'static str, u64>,
    producers: Vec<Promise>,
    /// Ids and epochs that producers were given.
    identities: BTreeSet<(i64, i16)>,
    sent: BTreeMap<Value, Sent>,
    transactions: Vec<Ending>,
    /// A record of each transaction that somebody has seen who reads what is committed.
    seen: BTreeMap<TransactionNumber, Value>,
    /// Values at the offsets that producers were told.
    acknowledged: BTreeMap<Place, BTreeMap<i64, Value>>,
    /// What was committed for groups: when the clients heard of it, and the highest offset by then.
    committed: BTreeMap<(String, Place), Vec<(u64, i64)>>,
    processed: BTreeMap<(String, Place), BTreeSet<i64>>,
    leases: ownership::Leases,
    coverage: BTreeMap<&'static str, ownership::Coverage>,
    sharing: sharing::Sharing,
    witnessed: witness::Witnessed,
    /// What the auditor found, with and without what is not committed.
    logs: Logs,
}

impl History {
    /// A rule was broken. The first one counts.
    pub fn fail(&mut self, rule: &'static str, detail: impl Into<String>) {
        self.violation.get_or_insert(Violation { rule, detail: detail.into() });
    }

    /// Something was achieved.
    pub fn count(&mut self, what: &'static str, number: u64) {
        *self.achieved.entry(what).or_default() += number;
    }

    /// The number of a new producer.
    pub fn new_producer(&mut self, promise: Promise) -> u32 {
        self.producers.push(promise);
        self.producers.len() as u32 - 1
    }

    /// A producer is given an id and an epoch: nobody else ever had them.
    pub fn identify(&mut self, producer_id: i64, producer_epoch: i16) {
        if !self.identities.insert((producer_id, producer_epoch)) {
            let detail = format!("{producer_id}/{producer_epoch} is given out twice");
            self.fail("producers have names of their own", detail);
        }
    }

    /// A record is about to be sent.
    pub fn send(&mut self, value: Value, place: &Place, transaction: Option<TransactionNumber>) {
        self.sent.insert(value, Sent { place: place.clone(), transaction, is_acknowledged: false });
    }

    /// Records that stand one behind the other are acknowledged, from this offset on if it was said.
    pub fn acknowledge(&mut self, place: &Place, base_offset: Option<i64>, values: &[Value]) {
        self.count("records acknowledged", values.len() as u64);
        for (value, delta) in values.iter().zip(0..) {
            let promise = self.producers[value.producer as usize];
            if promise == Promise::Nothing {
                continue;
            }
            if let Some(sent) = self.sent.get_mut(value) {
                sent.is_acknowledged = true;
            }
            let Some(offset) = base_offset.map(|base| base + delta) else { continue };
            let known = self.acknowledged.entry(place.clone()).or_default().insert(offset, *value);
            if let Some(known) = known.filter(|known| known != value) {
                self.fail("inconsistent offsets", format!("{place:?} {offset} is {known} and {value}"));
            }
        }
    }

    /// Offset below which everything in a partition outlives any crash: something behind it was acknowledged. Consumers may be shown
    /// records before they are on the disk (docs/decisions/0003); those here act on none of these.
    #[must_use]
    pub fn settled_end(&self, place: &Place) -> i64 {
        let acknowledged = self.acknowledged.get(place).and_then(|offsets| offsets.last_key_value());
        acknowledged.map_or(0, |(offset, _)| offset + 1)
    }

    /// A transaction begins.
    pub fn begin_transaction(&mut self) -> TransactionNumber {
        self.transactions.push(Ending::Unknown);
        self.transactions.len() - 1
    }

    /// A transaction has ended.
    pub fn end_transaction(&mut self, number: TransactionNumber, ending: Ending) {
        self.transactions[number] = ending;
        if let Some(value) = self.seen.get(&number).copied().filter(|_| ending == Ending::Aborted) {
            self.fail(
                "aborted read",
                format!("{value} was read before its transaction {number} was aborted"),
            );
        }
        self.count(
            match ending {
                Ending::Committed => "transactions committed",
                Ending::Aborted => "transactions aborted",
                Ending::Unknown => "transactions of unknown end",
            },
            1,
        );
    }

    /// A consumer that reads what is committed has read a record.
    pub fn read(&mut self, place: &Place, offset: i64, value: Value) {
        self.count("records read", 1);
        let Some(sent) = self.sent.get(&value) else {
            return self.fail("nothing comes from nowhere", format!("{value} in {place:?}"));
        };
        if sent.place != *place {
            let detail = format!("{value} was sent to {:?} and read from {place:?} {offset}", sent.place);
            return self.fail("records stay where they were sent", detail);
        }
        if let Some(number) = sent.transaction {
            if self.transactions[number] == Ending::Aborted {
                return self.fail("aborted read", format!("{value} in {place:?} {offset}"));
            }
            self.seen.insert(number, value);
        }
        let known = self.acknowledged.get(place).and_then(|offsets| offsets.get(&offset)).copied();
        if let Some(known) = known.filter(|known| *known != value) {
            self.fail("inconsistent offsets", format!("{place:?} {offset} is {known}, and {value} was read"));
        }
    }

    /// A member of a group has done what there is to do about a record.
    pub fn process(&mut self, group: &str, place: &Place, offset: i64) {
        self.processed.entry((group.to_owned(), place.clone())).or_default().insert(offset);
    }

    /// A group's offset was committed by a request sent at `asked_at`; the answer is here at `now`.
    pub fn commit(&mut self, group: &str, place: &Place, offset: i64, (asked_at, now): (u64, u64)) {
        self.count("offsets committed", 1);
        let before = self.committed_before(group, place, asked_at);
        if offset < before {
            let detail = format!("{group} {place:?}: {offset} was accepted after {before}");
            self.fail("committed offsets never go back", detail);
        }
        let commits = self.committed.entry((group.to_owned(), place.clone())).or_default();
        let highest = commits.last().map_or(-1, |(_, highest)| *highest);
        commits.push((now, highest.max(offset)));
    }

    /// A group's offset was fetched by a request sent at `asked_at`; -1 if there is none.
    pub fn fetch_committed(&mut self, group: &str, place: &Place, offset: i64, asked_at: u64) {
        let committed = self.committed_before(group, place, asked_at);
        if offset < committed {
            let detail = format!("{group} {place:?}: {offset} was fetched, {committed} was committed");
            self.fail("committed offsets never go back", detail);
        }
    }

    /// The highest offset that somebody knew to be committed at that time; -1 if nobody did.
    fn committed_before(&self, group: &str, place: &Place, time: u64) -> i64 {
        let commits = self.committed.get(&(group.to_owned(), place.clone()));
        let commits = commits.map_or(&[][..], Vec::as_slice);
        let count = commits.partition_point(|(at, _)| *at < time);
        count.checked_sub(1).map_or(-1, |last| commits[last].1)
    }

    /// What the auditor found in a partition.
    pub fn audit(&mut self, place: &Place, is_committed: bool, records: Vec<Audited>) {
        self.logs.entry(place.clone()).or_default()[usize::from(is_committed)] = records;
    }
}

/// What every client holds: the world, and its memory.
#[derive(Clone)]
pub struct Scene {
    /// The world.
    pub sim: Sim,
    history: Rc<RefCell<History>>,
}

impl Scene {
    /// A scene without a past.
    #[must_use]
    pub fn new(sim: &Sim) -> Self {
        Self { sim: Rc::clone(sim), history: Rc::default() }
    }

    /// What has happened. Not to be held while waiting.
    #[must_use]
    pub fn history(&self) -> RefMut<'_, History> {
        self.history.borrow_mut()
    }
}
