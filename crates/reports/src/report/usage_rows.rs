//! The rows in which a node counts who uses each resource.

use std::collections::BTreeMap;

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use serde::{Deserialize, Serialize};

pub use ottla_metadata::config::usage::{NODE_PRINCIPAL, OTHER_USERS, client_pattern};

/// Length in milliseconds of the days by which bytes are counted.
pub const USAGE_DAY_MS: i64 = 86_400_000;

/// The use of one resource by the clients with one principal and one pattern of client ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRow {
    /// The identity of the row.
    pub key: UsageKey,
    /// The time of the first use. Like `last_seen_ms`, it is up to one monitor interval late.
    pub first_seen_ms: i64,
    /// The time of the latest use.
    pub last_seen_ms: i64,
    /// The IP address of the latest client, or `None` for the node itself and if it is unknown.
    pub address: Option<String>,
    /// The name and version of the latest client's library, if it has sent them.
    pub software: Option<String>,
    /// The bytes of each day that had any. A day is a Unix time divided by [`USAGE_DAY_MS`].
    pub days: BTreeMap<i64, UsageBytes>,
}

/// The identity of a [`UsageRow`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsageKey {
    /// The resource, and the way in which it was used.
    pub subject: UsageSubject,
    /// The principal, such as `User:alice`; [`NODE_PRINCIPAL`]; or [`OTHER_USERS`].
    pub principal: String,
    /// The client id with `*` for its generated parts, such as `checkout-*`; or [`OTHER_USERS`].
    pub client: String,
}

/// The use that a [`UsageRow`] counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsageSubject {
    /// Records that were written to a topic or read from it. Only these rows have bytes.
    Traffic {
        /// The topic's name.
        topic: String,
        /// The topic's id, in base64.
        topic_id: String,
        /// The direction of the records.
        role: UsageRole,
    },
    /// Any other operation that was allowed.
    Operation {
        /// The code of the [`ResourceType`].
        resource_type: i8,
        /// The name of the resource, which need not exist.
        name: String,
        /// The code of the [`AclOperation`].
        operation: i8,
    },
    /// Uses for which there was no room, so that the rows of the principal are incomplete. With the principal
    /// [`OTHER_USERS`], those of any principal may be.
    Overflow,
}

/// The role of a client for a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsageRole {
    /// A producer.
    Writer,
    /// A consumer, even if it has received no record.
    Reader,
}

/// Bytes of record batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageBytes {
    /// All bytes.
    pub total: u64,
    /// The part of `total` whose client was in another zone than the broker (`ottla.usage.zone.networks`).
    pub cross_zone: u64,
}

/// The right that a [`UsageSubject`] needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededRight<'a> {
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The name of the resource.
    pub name: &'a str,
    /// The operation.
    pub operation: AclOperation,
}

impl UsageRow {
    /// Adds the bytes and the times of `other`, whatever its key is.
    pub fn add(&mut self, other: &Self) {
        self.first_seen_ms = self.first_seen_ms.min(other.first_seen_ms);
        if other.last_seen_ms >= self.last_seen_ms {
            self.last_seen_ms = other.last_seen_ms;
            self.address.clone_from(&other.address);
            self.software.clone_from(&other.software);
        }

        for (day, bytes) in &other.days {
            self.days.entry(*day).or_default().add(*bytes);
        }
    }

    /// Returns the bytes of the day that contains `time_ms`, and of all later days.
    #[must_use]
    pub fn bytes_since(&self, time_ms: i64) -> UsageBytes {
        let mut sum = UsageBytes::default();
        for (_, bytes) in self.days.range(time_ms.div_euclid(USAGE_DAY_MS)..) {
            sum.add(*bytes);
        }
        sum
    }
}

impl UsageSubject {
    /// Returns the narrowest right that allows this use, or `None` for an overflow or an unknown code.
    #[must_use]
    pub fn needed_right(&self) -> Option<NeededRight<'_>> {
        match self {
            Self::Traffic { topic, role, .. } => {
                let operation = match role {
                    UsageRole::Writer => AclOperation::Write,
                    UsageRole::Reader => AclOperation::Read,
                };
                Some(NeededRight { resource_type: ResourceType::Topic, name: topic, operation })
            }
            Self::Operation { resource_type, name, operation } => Some(NeededRight {
                resource_type: ResourceType::from_code(*resource_type)?,
                name,
                operation: AclOperation::from_code(*operation)?,
            }),
            Self::Overflow => None,
        }
    }
}

impl UsageBytes {
    /// Adds `other`. The sums saturate, because a stored row may have any values.
    pub fn add(&mut self, other: Self) {
        self.total = self.total.saturating_add(other.total);
        self.cross_zone = self.cross_zone.saturating_add(other.cross_zone);
    }
}
