//! The write side: it validates commands against the current state, and appends their events atomically.

use std::time::Duration;

use anyhow::{Context, ensure};
use ottla_client::{Client, NewTopic, Producer, Record, TransactionalProducer};

use crate::account::{Account, Change, Event};
use crate::state::{State, Topics};

/// Time after which the broker aborts the open transaction of a crashed bank.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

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

/// The only writer of the accounts. After an error, drop it and open a new one: the outcome of its last
/// transaction may be unknown, and only the topics have it.
pub struct Bank {
    producer: TransactionalProducer,
    topics: Topics,
    state: State,
}

impl Bank {
    /// Creates the topics.
    pub async fn create_topics(client: &Client, topics: &Topics) -> anyhow::Result<()> {
        let events = NewTopic::new(&topics.events).partitions(3).config("retention.ms", "-1");
        let snapshots = NewTopic::new(&topics.snapshots).partitions(1).config("cleanup.policy", "compact");
        for topic in [events, snapshots] {
            client.admin().create_topic(&topic).await?;
        }
        Ok(())
    }

    /// Becomes the writer, and restores the state from the latest snapshot and the events after it.
    pub async fn open(client: &Client, topics: &Topics) -> anyhow::Result<Self> {
        // Taking the transactional id fences the previous writer and aborts its open transaction. This comes
        // first, so that no event can be committed after the state was read.
        let transactional_id = format!("{}-writer", topics.events);
        let builder = Producer::builder(client).linger(Duration::ZERO);
        let producer = builder.start_transactional(transactional_id, TRANSACTION_TIMEOUT).await?;
        let mut state = State::from_snapshot(client, topics).await?;
        state.catch_up(client, topics).await?;
        Ok(Self { producer, topics: topics.clone(), state })
    }

    /// Opens the account `name` with `balance` cents.
    pub async fn open_account(&mut self, name: &str, balance: u64) -> anyhow::Result<()> {
        ensure!(!self.state.accounts.contains_key(name), "account {name} already exists");
        self.append(&[(name, Account::default().next_event(Change::Opened(balance)))], || true).await?;
        Ok(())
    }

    /// Moves money. `confirm` is a last check, such as the customer's approval, that runs while the
    /// transaction is open. If it returns `false`, the transaction is aborted.
    pub async fn transfer(
        &mut self,
        Transfer { from, to, amount }: Transfer,
        confirm: impl FnOnce() -> bool,
    ) -> anyhow::Result<Outcome> {
        ensure!(from != to, "a transfer needs two different accounts");
        let account = |name| self.state.accounts.get(name).with_context(|| format!("unknown account {name}"));
        let (source, target) = (account(from)?, account(to)?);
        if source.balance < amount {
            return Ok(Outcome::InsufficientFunds);
        }
        let events = [
            (from, source.next_event(Change::Withdrawn(amount))),
            (to, target.next_event(Change::Deposited(amount))),
        ];
        self.append(&events, confirm).await
    }

    /// Writes a snapshot of all accounts, together with the position that it reflects.
    pub async fn snapshot(&mut self) -> anyhow::Result<()> {
        let mut transaction = self.producer.begin().await?;
        for record in self.state.to_snapshot(&self.topics) {
            // The commit waits for the delivery, and fails if the delivery does.
            drop(transaction.send(record).await?);
        }
        Ok(transaction.commit().await?)
    }

    /// Stops the producer.
    pub async fn close(self) {
        self.producer.close().await;
    }

    /// Writes `events` in one transaction, and applies them to the state only after the commit.
    async fn append(
        &mut self,
        events: &[(&str, Event)],
        confirm: impl FnOnce() -> bool,
    ) -> anyhow::Result<Outcome> {
        let mut transaction = self.producer.begin().await?;
        let mut written = Vec::new();
        for &(name, event) in events {
            let record =
                Record::new(self.topics.events.as_str()).key(name.to_owned()).value(event.to_string());
            written.push(transaction.send(record).await?.await?);
        }
        if !confirm() {
            transaction.abort().await?;
            return Ok(Outcome::Aborted);
        }
        transaction.commit().await?;
        for (&(name, event), metadata) in events.iter().zip(written) {
            let offset = metadata.offset.context("the broker returned no offset")?;
            self.state.apply(name, event, metadata.partition, offset)?;
        }
        Ok(Outcome::Committed)
    }
}
