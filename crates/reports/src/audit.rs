//! The audit log, as the clients of a cluster see it (docs/design/security.md#audit-receipts).
//!
//! The nodes write its records with [`encode`]. [`AuditLog`] reads them with the caller's rights, and
//! [`undo`] reverts the change of an event. The command line and the console share all of this.

mod filter;
mod reader;
mod record;
pub mod undo;

use std::fmt;
use std::str::FromStr;

use ottla_metadata::audit::{Action, Event, METADATA_PARTITION, OTHER_PARTITION, Outcome};
use ottla_protocol::types::Offset;
use serde_json::Value as Json;

pub use self::filter::Filter;
pub use self::reader::{AuditLog, BATCH_SIZE_MAX, Follower, Listing, ReadError, Search, check_access};
pub use self::record::{CONTENT_TYPE, DecodeError, RECORD_SIZE_MAX, decode, encode};
use crate::format::counted;

/// The partitions of the audit topic.
const PARTITIONS: [i32; 2] = [METADATA_PARTITION, OTHER_PARTITION];

/// Maximum number of changes in a [`summary`].
const SUMMARY_CHANGES_MAX: usize = 4;
/// Maximum number of characters of one part of a [`summary`].
const SUMMARY_PART_LENGTH_MAX: usize = 200;

/// The id of an event for users, which is the position of its record. Its text is `PARTITION-OFFSET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventId {
    /// A partition of the audit topic.
    pub partition: i32,
    /// The offset of the record.
    pub offset: Offset,
}

/// An event with its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The position of the event's record, by which a user selects the event.
    pub id: EventId,
    /// The event. A record that cannot be read is a gap of one event.
    pub event: Event,
}

impl Entry {
    /// Returns the fields of the record's `data`, with `id` and `time` (RFC 3339).
    #[must_use]
    pub fn to_json(&self) -> Json {
        let mut object = record::encode_data(&self.event);
        object["id"] = self.id.to_string().into();
        object["time"] = record::time_text(self.event.time_ms).into();
        object
    }
}

/// Returns the first changes of `event` and its other remarks, each a short phrase. Control characters are
/// not escaped.
#[must_use]
pub fn summary(event: &Event) -> Vec<String> {
    let mut parts = Vec::new();
    match (event.action, event.count) {
        (Action::Gap, 0) => parts.push("events may be missing".to_owned()),
        (Action::Gap, count) => parts.push(format!("{} missing", counted(count, "event"))),
        _ if event.outcome == Outcome::Denied => parts.push("denied".to_owned()),
        _ if event.outcome == Outcome::Failure => parts.push("failed".to_owned()),
        _ => {}
    }

    for change in event.changes.iter().take(SUMMARY_CHANGES_MAX) {
        parts.push(shortened(&change.to_string()));
    }
    if event.changes.len() > SUMMARY_CHANGES_MAX {
        parts.push(format!("and {} more", event.changes.len() - SUMMARY_CHANGES_MAX));
    }

    parts.extend(event.detail.as_deref().map(shortened));
    if event.count > 1 && event.action != Action::Gap {
        parts.push(format!("{} times", event.count));
    }
    if event.is_truncated {
        parts.push("truncated".to_owned());
    }
    parts
}

/// Returns the first [`SUMMARY_PART_LENGTH_MAX`] characters of `text`, followed by `...` if it has more.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(SUMMARY_PART_LENGTH_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.partition, self.offset.0)
    }
}

impl FromStr for EventId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (partition, offset) = text.split_once('-')?;
            Some(Self { partition: partition.parse().ok()?, offset: Offset(offset.parse().ok()?) })
        };

        match parse() {
            Some(id) if PARTITIONS.contains(&id.partition) && id.offset.0 >= 0 => Ok(id),
            _ => Err("expected the id of an event, such as 0-41".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::audit::{Author, Change, Resource, Value};

    use super::*;

    #[test]
    fn id_round_trips_and_invalid_ids_are_rejected() {
        for text in ["0-0", "1-9223372036854775807"] {
            assert_eq!(text.parse::<EventId>().unwrap().to_string(), text);
        }
        for text in ["", "41", "0-", "2-1", "0--1", "-1-1", "0-1-2", "0-9223372036854775808"] {
            assert!(text.parse::<EventId>().is_err(), "{text}");
        }
    }

    #[test]
    fn summary_is_bounded_and_states_what_is_incomplete() {
        let event = Event::new(0, Author::service("test"), Action::ConfigAlter, Resource::Cluster);
        let change = Change::new("k", Value::Absent, Value::of("€".repeat(1000)));
        let large = Event { changes: vec![change; 6], count: 3, is_truncated: true, ..event };

        let shown = format!("k: (none) -> {}...", "€".repeat(187));
        assert_eq!(summary(&large), [&shown, &shown, &shown, &shown, "and 2 more", "3 times", "truncated"]);
        assert_eq!(summary(&Event::gap(0, 0, "a crash")), ["events may be missing", "a crash"]);
        assert_eq!(summary(&Event::gap(0, 2, "a flood")), ["2 events missing", "a flood"]);
    }
}
