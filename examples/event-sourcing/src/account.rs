//! The domain model: the events of an account, and the state that they add up to. It does not use Kafka.

use std::fmt;
use std::str::FromStr;

use anyhow::{bail, ensure};

/// A change to one account. Amounts are in cents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The account was opened with this balance.
    Opened(u64),
    /// This amount was added.
    Deposited(u64),
    /// This amount was removed.
    Withdrawn(u64),
}

/// An entry in the history of one account. Its text form is, for example, `7 withdrawn 250`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// The position in the account's history, from 1. It exposes a lost or repeated event.
    pub version: u64,
    /// The change.
    pub change: Change,
}

/// The state of one account. Its text form is the version and the balance, such as `7 1200`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// Number of events that were applied.
    pub version: u64,
    /// The balance in cents.
    pub balance: u64,
}

impl Account {
    /// Returns the event that records `change` as the next one of this account.
    pub fn next_event(self, change: Change) -> Event {
        Event { version: self.version + 1, change }
    }

    /// Applies the next event. Both live updates and replays use this function, so they cannot differ.
    pub fn apply(&mut self, event: Event) -> anyhow::Result<()> {
        ensure!(
            event.version == self.version + 1,
            "event `{event}` does not follow version {}",
            self.version
        );
        let balance = match event.change {
            Change::Opened(amount) => Some(amount),
            Change::Deposited(amount) => self.balance.checked_add(amount),
            Change::Withdrawn(amount) => self.balance.checked_sub(amount),
        };
        let Some(balance) = balance else { bail!("event `{event}` is invalid for balance {}", self.balance) };
        *self = Self { version: event.version, balance };
        Ok(())
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.change {
            Change::Opened(amount) => write!(f, "{} opened {amount}", self.version),
            Change::Deposited(amount) => write!(f, "{} deposited {amount}", self.version),
            Change::Withdrawn(amount) => write!(f, "{} withdrawn {amount}", self.version),
        }
    }
}

impl FromStr for Event {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (version, change) = match text.split(' ').collect::<Vec<_>>()[..] {
            [version, "opened", amount] => (version, Change::Opened(amount.parse()?)),
            [version, "deposited", amount] => (version, Change::Deposited(amount.parse()?)),
            [version, "withdrawn", amount] => (version, Change::Withdrawn(amount.parse()?)),
            _ => bail!("invalid event `{text}`"),
        };
        Ok(Self { version: version.parse()?, change })
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.version, self.balance)
    }
}

impl FromStr for Account {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let Some((version, balance)) = text.split_once(' ') else { bail!("invalid snapshot `{text}`") };
        Ok(Self { version: version.parse()?, balance: balance.parse()? })
    }
}
