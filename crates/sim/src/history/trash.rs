//! The history of the topics that go to the trash and come back.
//!
//! They all have one name, so they are known by their ids, and the rest of the history does not cover them.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::types::{PartitionId, TopicId};

use super::{History, TransactionNumber, TransactionOutcome, Value};

/// The observations of all topics of that name.
#[derive(Default)]
pub struct Trash {
    /// The topics, including the erased ones.
    pub topics: BTreeMap<TopicId, Generation>,
    /// The topics for which a client has sent a request that erases them.
    pub purges: BTreeSet<TopicId>,
    /// The offset of the metadata that each node has applied.
    pub applied_offsets: BTreeMap<usize, i64>,
    /// The partition index and the offset of each DeleteRecords request that may have reached any of the
    /// topics, because the request names no id.
    pub stray_deletions: Vec<(i32, i64)>,
    /// The time of the last report of lost records, by partition index.
    pub reported_at: BTreeMap<i32, u64>,
    partitions: BTreeMap<PartitionId, Partition>,
}

/// One of the topics that have had the name.
#[derive(Debug, Default)]
pub struct Generation {
    /// The time at which it last left the metadata, if it ever has.
    pub deleted_at: Option<u64>,
    /// Number of its deletions and restores.
    pub moves: u32,
    /// The nodes that have lost data since all of its replicas were last in sync.
    pub damaged_nodes: BTreeSet<usize>,
    /// Whether the faults may have destroyed every copy of a record. A replica in the trash cannot catch up,
    /// so losses add up that a live topic survives one after the other.
    pub is_beyond_budget: bool,
}

/// The observations of one partition.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The records that were sent, each with its transaction.
    pub sent: BTreeMap<Value, Option<TransactionNumber>>,
    /// The acknowledged records by offset, each with the time at which it was last sent.
    pub acknowledged: BTreeMap<i64, (Value, u64)>,
    /// The highest offset of an acknowledged DeleteRecords request.
    pub deleted_end: i64,
    /// The group's last acknowledged commit.
    pub committed: Option<i64>,
    /// The group's commits that were not acknowledged. Each may take effect at any time.
    pub unconfirmed_commits: BTreeSet<i64>,
}

impl Partition {
    /// Returns the offset after the last acknowledged record.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.acknowledged.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }
}

impl Trash {
    /// Returns the observations of a partition.
    pub fn partition(&mut self, id: PartitionId) -> &mut Partition {
        self.partitions.entry(id).or_default()
    }

    /// Returns the number of deletions and restores of a topic.
    #[must_use]
    pub fn moves(&self, id: TopicId) -> u32 {
        self.topics.get(&id).map_or(0, |topic| topic.moves)
    }

    /// Returns `true` if the faults may have destroyed every copy of a record of this topic.
    #[must_use]
    pub fn is_beyond_budget(&self, id: TopicId) -> bool {
        self.topics.get(&id).is_some_and(|topic| topic.is_beyond_budget)
    }

    /// Returns `true` if the topic was deleted after `time`, and a broker has reported lost records in the
    /// partition after `time`.
    fn has_reported_loss(&self, id: PartitionId, time: u64) -> bool {
        let deleted_at = self.topics.get(&id.topic_id).and_then(|topic| topic.deleted_at);
        deleted_at.is_some() && self.reported_at.get(&id.partition).is_some_and(|at| *at >= time)
    }
}

impl History {
    /// Records the acknowledgement of a record that was sent at `sent_at`.
    pub fn acknowledge_draft(&mut self, id: PartitionId, offset: i64, value: Value, sent_at: u64) {
        self.count("records acknowledged for the trash", 1);

        let known = self.trash.partition(id).acknowledged.insert(offset, (value, sent_at));
        if let Some((known, known_at)) = known.filter(|(known, _)| *known != value) {
            self.lose_draft(id, known_at, &format!("offset {offset} was {known}, and is {value}"));
        }
    }

    /// Checks that the loss of a record that was sent at `sent_at` is justified by the faults, and reported.
    pub fn lose_draft(&mut self, id: PartitionId, sent_at: u64, detail: &str) {
        if !self.trash.is_beyond_budget(id.topic_id) {
            self.fail("a restored topic has every acknowledged record", format!("{id}: {detail}"));
        } else if !self.trash.has_reported_loss(id, sent_at) {
            self.fail("a restore reports the records that it lacks", format!("{id}: {detail}"));
        } else {
            self.count("reported losses in the trash", 1);
        }
    }

    /// Checks a record that a consumer has read from a partition.
    pub fn read_draft(&mut self, id: PartitionId, offset: i64, value: Value, is_read_committed: bool) {
        let Some(transaction) = self.trash.partition(id).sent.get(&value).copied() else {
            let detail = format!("{value} at {offset} of {id} was not sent there");
            return self.fail("a topic has only its own records", detail);
        };

        let outcome = transaction.map(|number| self.transactions[number]);
        if is_read_committed && outcome == Some(TransactionOutcome::Aborted) {
            self.fail("aborted read", format!("{value} at {offset} of {id}"));
        }
    }

    /// Checks an acknowledged record that a `read_committed` consumer has skipped. A restore aborts the
    /// transactions whose markers are missing, also committed ones, and must report that.
    pub fn skip_draft(&mut self, id: PartitionId, offset: i64, value: Value, sent_at: u64) {
        let detail = format!("{value} at {offset} of {id} is hidden");
        let Some(number) = self.trash.partition(id).sent.get(&value).copied().flatten() else {
            return self.lose_draft(id, sent_at, &detail);
        };
        if self.transactions[number] != TransactionOutcome::Committed {
            return;
        }

        if self.trash.has_reported_loss(id, sent_at) {
            self.count("commits aborted by a restore", 1);
        } else {
            self.fail("a restore reports the transactions that it aborts", detail);
        }
    }

    /// Records the outcome of a transaction so far, without counting the transaction.
    pub fn set_outcome(&mut self, number: TransactionNumber, outcome: TransactionOutcome) {
        self.transactions[number] = outcome;
    }
}
