//! The write side: it validates commands against the current state, and appends their events atomically.
//!
//! Several banks may write at once. Each event has the header `ottla-key-unchanged-since`, so the broker
//! rejects it if its account has an event that this bank has not seen. The bank then catches up, and decides
//! again.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use ottla_client::{
    Client, NewTopic, Offset, ProduceError, Producer, Record, TransactionalProducer, partition_for_key,
};

use crate::account::{Account, Change};
use crate::state::{State, Topics};

/// Time after which the broker aborts the open transaction of a crashed bank.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

const EVENT_PARTITIONS: i32 = 3;
/// Kafka's error code INVALID_RECORD, which a failed condition has.
const INVALID_RECORD: i16 = 87;

/// A command to move money between two accounts.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    /// The account to debit.
    pub from: &'static str,
    /// The account to credit.
    pub to: &'static str,
    /// The amount in cents.
    pub amount: u64,
}

/// The result of a [`Transfer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Both events are part of the history.
    Committed,
    /// Both events were written, but their transaction was aborted.
    Aborted,
    /// No event was written.
    InsufficientFunds,
}

/// A writer of the accounts. After an error, drop it and open a new one: the outcome of its last
/// transaction may be unknown, and only the topics have it.
pub struct Bank {
    client: Client,
    producer: TransactionalProducer,
    topics: Topics,
    state: State,
    /// The accounts that this bank has written since it has read the topic, each with the offset after that.
    own: BTreeMap<String, (Account, Offset)>,
    /// Number of decisions that were made on an outdated state.
    pub conflict_count: usize,
    /// Number of events that were written before such a conflict, and then aborted.
    pub discarded_count: usize,
}

impl Bank {
    /// Creates the topics.
    pub async fn create_topics(client: &Client, topics: &Topics) -> anyhow::Result<()> {
        let events = NewTopic::new(&topics.events).partitions(EVENT_PARTITIONS).config("retention.ms", "-1");
        let snapshots = NewTopic::new(&topics.snapshots).partitions(1).config("cleanup.policy", "compact");
        for topic in [events.config("ottla.conditional.append.enable", "true"), snapshots] {
            client.admin().create_topic(&topic).await?;
        }
        Ok(())
    }

    /// Starts the writer `name`, and restores the state from the latest snapshot and the events after it.
    pub async fn open(client: &Client, topics: &Topics, name: &str) -> anyhow::Result<Self> {
        // Taking the transactional id aborts the open transaction of a crashed bank with this name.
        let builder = Producer::builder(client).linger(Duration::ZERO);
        let producer =
            builder.start_transactional(format!("{}-{name}", topics.events), TRANSACTION_TIMEOUT).await?;
        let state = State::from_snapshot(client, topics).await?;
        let client = client.clone();
        let topics = topics.clone();
        let mut bank = Self {
            client,
            producer,
            topics,
            state,
            own: BTreeMap::new(),
            conflict_count: 0,
            discarded_count: 0,
        };
        bank.catch_up().await?;
        Ok(bank)
    }

    /// Opens the account `name` with `balance` cents.
    pub async fn open_account(&mut self, name: &str, balance: u64) -> anyhow::Result<()> {
        ensure!(self.account(name).0.version == 0, "account {name} already exists");
        self.append(&[(name, Change::Opened(balance))], true).await?.context("another bank has opened it")?;
        Ok(())
    }

    /// Moves money. `is_confirmed` stands for a last check, such as the customer's approval, that runs while
    /// the transaction is open. If it is `false`, the transaction is aborted.
    pub async fn transfer(
        &mut self,
        Transfer { from, to, amount }: Transfer,
        is_confirmed: bool,
    ) -> anyhow::Result<Outcome> {
        ensure!(from != to, "a transfer needs two different accounts");
        // A refusal writes nothing, so no condition would reveal that another bank has added funds.
        if self.account(from).0.balance < amount || self.account(to).0.version == 0 {
            self.catch_up().await?;
        }
        loop {
            ensure!(self.account(to).0.version > 0, "unknown account {to}");
            if self.account(from).0.balance < amount {
                return Ok(Outcome::InsufficientFunds);
            }
            let changes = [(from, Change::Withdrawn(amount)), (to, Change::Deposited(amount))];
            if let Some(outcome) = self.append(&changes, is_confirmed).await? {
                return Ok(outcome);
            }
            self.conflict_count += 1;
            self.catch_up().await?;
        }
    }

    /// Writes a snapshot of all accounts, together with the position that it reflects.
    pub async fn snapshot(&mut self) -> anyhow::Result<()> {
        self.catch_up().await?;
        let mut transaction = self.producer.begin().await?;
        for record in self.state.to_snapshot(&self.topics) {
            // The commit waits for the delivery, and fails if the delivery does.
            drop(transaction.send(record).await?);
        }
        Ok(transaction.commit().await?)
    }

    /// Reads the events that were committed since the last read.
    pub async fn catch_up(&mut self) -> anyhow::Result<()> {
        self.state.catch_up(&self.client, &self.topics).await?;
        self.own.clear();
        Ok(())
    }

    /// Stops the producer.
    pub async fn close(self) {
        self.producer.close().await;
    }

    /// Returns an account, and the offset from which this bank knows none of its events.
    fn account(&self, name: &str) -> (Account, Offset) {
        let position = self.state.position(partition_for_key(name.as_bytes(), EVENT_PARTITIONS));
        self.own
            .get(name)
            .copied()
            .unwrap_or((self.state.accounts.get(name).copied().unwrap_or_default(), position))
    }

    /// Writes `changes` in one transaction. Returns `None` if another bank has changed one of the accounts.
    async fn append(
        &mut self,
        changes: &[(&str, Change)],
        is_confirmed: bool,
    ) -> anyhow::Result<Option<Outcome>> {
        let known: Vec<_> = changes.iter().map(|(name, _)| self.account(name)).collect();
        let mut transaction = self.producer.begin().await?;
        let mut written = Vec::new();
        for (&(name, change), (account, since)) in changes.iter().zip(known) {
            let event = account.next_event(change);
            let record =
                Record::new(self.topics.events.as_str()).key(name.to_owned()).value(event.to_string());
            match transaction.send(record.header("ottla-key-unchanged-since", since.to_string())).await?.await
            {
                Ok(metadata) => written.push((name, account, event, metadata.offset.context("no offset")?)),
                Err(ProduceError::Rejected(error)) if error.code.0 == INVALID_RECORD => {
                    transaction.abort().await?;
                    self.discarded_count += written.len();
                    return Ok(None);
                }
                Err(error) => return Err(error.into()),
            }
        }
        if is_confirmed { transaction.commit().await } else { transaction.abort().await }?;
        for (name, mut account, event, offset) in written {
            if is_confirmed {
                account.apply(event)?;
            }
            // An aborted event counts as a change of its key too.
            self.own.insert(name.to_owned(), (account, offset.next()));
        }
        Ok(Some(if is_confirmed { Outcome::Committed } else { Outcome::Aborted }))
    }
}
