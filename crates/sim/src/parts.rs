//! The parts of a run that can be disabled: each fault, and each kind of client.

use std::fmt;
use std::str::FromStr;

/// A kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// Plain and idempotent producers.
    Producers,
    /// The exactly-once pipeline that turns orders into invoices.
    Pipeline,
    /// Transactional producers.
    Transactions,
    /// Members of a classic group.
    Classic,
    /// Members of a consumer group (KIP-848).
    Consumer,
    /// Members of a share group (KIP-932).
    Share,
    /// Members of a streams group (KIP-1071).
    Streams,
    /// Consumers without a group.
    Readers,
    /// A client that creates and deletes topics.
    Churn,
    /// A client that reassigns replicas or changes configs.
    Admin,
    /// Clients whose rights an administrator grants and revokes, in a run with an authorizer.
    Guests,
    /// Producers and admin clients of a topic whose records expire, in a run with tiered storage.
    Archive,
    /// Consumers that read from the log start offset, in a run with tiered storage.
    Replay,
    /// The balancer, in a run with several nodes.
    Balancer,
    /// The producers and schedulers of a delay topic.
    Delays,
    /// A share group with per-key order, backoff and expiry, in a run with several nodes.
    Ordered,
    /// Writers that race with conditional appends.
    Conditions,
    /// The producer of a compacted topic, in a run with one node, with corruption or with a combination.
    Compacted,
    /// The copiers of the audit log, and a client that changes configs, in a run with the audit log.
    AuditLog,
    /// An operator who deletes, restores and purges topics, and their writers.
    Trash,
    /// The writers of an Iceberg table and their producers, in a run with a table.
    Table,
}

impl Clients {
    /// All kinds.
    pub const ALL: [Self; 21] = [
        Self::Producers,
        Self::Pipeline,
        Self::Transactions,
        Self::Classic,
        Self::Consumer,
        Self::Share,
        Self::Streams,
        Self::Readers,
        Self::Churn,
        Self::Admin,
        Self::Guests,
        Self::Archive,
        Self::Replay,
        Self::Balancer,
        Self::Delays,
        Self::Ordered,
        Self::Conditions,
        Self::Compacted,
        Self::AuditLog,
        Self::Trash,
        Self::Table,
    ];
}

/// A part of a run that can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// All clients of a kind.
    Clients(Clients),
    /// A fault, by its index among those of the seed.
    Fault(u32),
}

impl Part {
    /// Maximum number of faults per seed; later ones are not injected. A typical seed has a dozen.
    const FAULTS_MAX: u32 = u128::BITS - Clients::ALL.len() as u32;

    fn all() -> impl Iterator<Item = Self> {
        Clients::ALL.into_iter().map(Self::Clients).chain((0..Self::FAULTS_MAX).map(Self::Fault))
    }

    /// Returns the part's bit in [`Parts`], or 0 for a fault beyond the maximum.
    fn bit(self) -> u128 {
        Self::all().position(|part| part == self).map_or(0, |position| 1 << position)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clients(kind) => formatter.write_str(&format!("{kind:?}").to_lowercase()),
            Self::Fault(index) => write!(formatter, "{index}"),
        }
    }
}

/// A set of parts, written `producers,share,3,7`, `all` or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts(u128);

impl Parts {
    /// All parts.
    pub const ALL: Self = Self(u128::MAX);
    /// No part.
    pub const NONE: Self = Self(0);

    /// Returns the set without the clients other than `kinds`.
    #[must_use]
    pub fn with_clients(self, kinds: &[Clients]) -> Self {
        let is_kept = |part: &Part| !matches!(part, Part::Clients(kind) if !kinds.contains(kind));
        Part::all().filter(|part| self.has(*part) && is_kept(part)).collect()
    }

    /// Returns `true` if the set contains `part`.
    #[must_use]
    pub fn has(self, part: Part) -> bool {
        self.0 & part.bit() != 0
    }
}

impl FromIterator<Part> for Parts {
    fn from_iter<I: IntoIterator<Item = Part>>(parts: I) -> Self {
        Self(parts.into_iter().fold(0, |bits, part| bits | part.bit()))
    }
}

impl fmt::Display for Parts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::ALL => formatter.write_str("all"),
            Self::NONE => formatter.write_str("none"),
            _ => {
                let names = Part::all().filter(|part| self.has(*part)).map(|part| part.to_string());
                formatter.write_str(&names.collect::<Vec<_>>().join(","))
            }
        }
    }
}

impl FromStr for Parts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let part = |name: &str| {
            Part::all().find(|part| part.to_string() == name).ok_or_else(|| {
                let kinds: Self = Clients::ALL.into_iter().map(Part::Clients).collect();
                format!("{name} is neither the number of a fault nor one of {kinds}")
            })
        };
        match text {
            "all" => Ok(Self::ALL),
            "none" => Ok(Self::NONE),
            _ => text.split(',').map(part).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_round_trip_through_text() {
        for text in ["all", "none", "0", "producers,share,3,7"] {
            assert_eq!(text.parse::<Parts>().unwrap().to_string(), text);
        }
        for text in ["", "unknown", "3,", "1000"] {
            assert!(text.parse::<Parts>().is_err(), "{text}");
        }
    }
}
