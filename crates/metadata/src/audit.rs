//! The events of the audit log: the author, the resource and the values of each change
//! (docs/design/security.md#audit-receipts).
//!
//! The topic `__ottla.audit` has two partitions. [`METADATA_PARTITION`] has the changes of the metadata,
//! whose events the controller commits together with the change. [`OTHER_PARTITION`] has all other events.
//!
//! ```text
//! decision ─► Difference ─► events ─► Receipt, in the decision's batch ─► commit ─► copier ─► partition 0
//! ```
//!
//! An event never contains a secret: such a value is [`Value::Hidden`]. Clients choose most of an event's
//! strings, so call [`Event::bounded`] before an event is queued, stored or logged.

mod action;
mod bounds;
pub mod copier;
mod derive;
mod receipt;
mod resource;

use std::fmt;
use std::net::IpAddr;

use ottla_protocol::types::Uuid;

pub use self::action::Action;
pub use self::bounds::{EVENT_SIZE_MAX, NAME_SIZE_MAX, VALUE_SIZE_MAX};
pub use self::derive::{Difference, Operation, Origin};
pub use self::receipt::Receipt;
pub use self::resource::Resource;

/// The partition with the changes of the metadata, each exactly once.
pub const METADATA_PARTITION: i32 = 0;
/// The partition with the events that do not pass through the metadata log.
pub const OTHER_PARTITION: i32 = 1;

/// The cluster config that turns the audit topic on.
pub const ENABLE: &str = "ottla.audit.enable";

/// The `tracing` target of [`Event::log`].
pub const LOG_TARGET: &str = "ottla_metadata::audit";

/// Maximum number of changes in a line of the node's log.
const LOGGED_CHANGES_MAX: usize = 10;
/// Maximum number of characters of one change in a line of the node's log.
const LOGGED_CHANGE_LENGTH_MAX: usize = 200;

/// One entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Unix time in milliseconds. A merged event has the time of its first occurrence.
    pub time_ms: i64,
    /// The sender of the request.
    pub author: Author,
    /// The operation. It defines the keys of `changes`.
    pub action: Action,
    /// The object of the operation.
    pub resource: Resource,
    /// The result of the operation.
    pub outcome: Outcome,
    /// The values before and after, each key at most once.
    pub changes: Vec<Change>,
    /// A description for people, such as the denied operation or the cause of a gap.
    pub detail: Option<String>,
    /// Number of occurrences that were merged into this event, at least 1. For [`Action::Gap`] it is the
    /// number of lost events, or 0 if that is unknown.
    pub count: u64,
    /// `true` if the resource or the changes are incomplete. Such an event cannot be undone.
    pub is_truncated: bool,
}

/// The sender of a request, or the part of a node that has acted by itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Author {
    /// The principal, such as `User:alice`, or `Service:` and a name.
    pub principal: String,
    /// The client's address, or `None` for a part of a node.
    pub address: Option<IpAddr>,
    /// The client id of the request, if it has one.
    pub client_id: Option<String>,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The operation took effect.
    Success,
    /// The authorizer has denied the operation.
    Denied,
    /// The operation has failed, such as a login with a wrong password.
    Failure,
}

/// One value of a resource, before and after an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The name of the value, such as a config key. See [`Action`] for the keys of each action.
    pub key: String,
    /// The value before the operation.
    pub before: Value,
    /// The value after the operation.
    pub after: Value,
    /// The id of the topic that `key` names, for a group's offset.
    pub topic_id: Option<Uuid>,
}

/// A value in a [`Change`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// No value, such as a config that is not set.
    Absent,
    /// The exact value. Numbers are decimal, and parse to the original.
    Text(String),
    /// A value that is not recorded, because it is a secret, too large or unknown. It cannot be restored.
    Hidden,
}

impl Event {
    /// Creates a single, successful event without changes.
    #[must_use]
    pub fn new(time_ms: i64, author: Author, action: Action, resource: Resource) -> Self {
        Self {
            time_ms,
            author,
            action,
            resource,
            outcome: Outcome::Success,
            changes: Vec::new(),
            detail: None,
            count: 1,
            is_truncated: false,
        }
    }

    /// Creates the event that stands for `lost_count` missing events; 0 means an unknown number.
    #[must_use]
    pub fn gap(time_ms: i64, lost_count: u64, cause: impl Into<String>) -> Self {
        let event = Self::new(time_ms, Author::service("audit"), Action::Gap, Resource::Cluster);
        Self { outcome: Outcome::Failure, detail: Some(cause.into()), count: lost_count, ..event }
    }

    /// Returns the event of a change whose request has failed after its write began, such as by a timeout.
    #[must_use]
    pub fn with_unknown_effect(self) -> Self {
        let detail = Some("the request has failed, but may have taken effect".to_owned());
        Self { outcome: Outcome::Failure, detail, ..self }
    }

    /// Writes the event to the node's log, at the level INFO. The line has only the first changes.
    pub fn log(&self) {
        let changes = self.changes.iter().take(LOGGED_CHANGES_MAX);
        let mut changes: Vec<String> = changes
            .map(|change| change.to_string().chars().take(LOGGED_CHANGE_LENGTH_MAX).collect())
            .collect();
        if self.changes.len() > LOGGED_CHANGES_MAX {
            changes.push(format!("and {} more", self.changes.len() - LOGGED_CHANGES_MAX));
        }
        let changes = changes.join(", ");

        // Clients choose these strings. As `&str` fields they are quoted and escaped.
        macro_rules! log_line {
            () => {
                tracing::info!(
                    target: LOG_TARGET,
                    action = %self.action.name(),
                    resource = self.resource.to_string().as_str(),
                    principal = self.author.principal.as_str(),
                    address = self.author.address.map(tracing::field::display),
                    client_id = self.author.client_id.as_deref(),
                    changes = (!changes.is_empty()).then_some(changes.as_str()),
                    detail = self.detail.as_deref(),
                    count = (self.count > 1).then_some(self.count),
                    "audit event"
                )
            };
        }

        // The two branches are the same on purpose. The log limits the rate of each statement in the source,
        // so with one statement a flood of denials would suppress the lines of changes.
        if self.action.is_change() {
            log_line!();
        } else {
            log_line!();
        }
    }
}

impl Author {
    /// Returns the author for a part of a node, such as `controller`.
    #[must_use]
    pub fn service(name: &str) -> Self {
        Self { principal: format!("Service:{name}"), address: None, client_id: None }
    }
}

impl Outcome {
    /// Every outcome.
    pub const ALL: [Self; 3] = [Self::Success, Self::Denied, Self::Failure];

    /// Returns the name in the audit topic.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Denied => "denied",
            Self::Failure => "failure",
        }
    }

    /// Returns the outcome with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|outcome| outcome.name() == name)
    }
}

impl Change {
    /// Creates the change of the value `key`.
    #[must_use]
    pub fn new(key: impl Into<String>, before: Value, after: Value) -> Self {
        Self { key: key.into(), before, after, topic_id: None }
    }

    /// Creates the change of a partition's value, with the key `TOPIC-PARTITION`.
    #[must_use]
    pub fn of_partition(topic: &str, partition: i32, before: Value, after: Value) -> Self {
        Self::new(format!("{topic}-{partition}"), before, after)
    }

    /// Returns the topic and the partition of a change from [`Self::of_partition`].
    #[must_use]
    pub fn partition(&self) -> Option<(&str, i32)> {
        let (topic, partition) = self.key.rsplit_once('-')?;
        Some((topic, partition.parse().ok()?))
    }
}

impl Value {
    /// Returns `value` as text.
    #[must_use]
    pub fn of(value: impl fmt::Display) -> Self {
        Self::Text(value.to_string())
    }

    /// Returns `value` as text, or [`Self::Absent`] for `None`.
    #[must_use]
    pub fn of_option(value: Option<impl fmt::Display>) -> Self {
        value.map_or(Self::Absent, Self::of)
    }

    /// Returns the text of an exact value.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Absent | Self::Hidden => None,
        }
    }
}

/// Formats as `retention.ms: 604800000 -> 60000`. Control characters are not escaped.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.before, &self.after) {
            (Value::Hidden, Value::Hidden) => write!(f, "{}: changed", self.key),
            (before, after) => write!(f, "{}: {before} -> {after}", self.key),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("(none)"),
            Self::Text(text) => f.write_str(text),
            Self::Hidden => f.write_str("(hidden)"),
        }
    }
}
