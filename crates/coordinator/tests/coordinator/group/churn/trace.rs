//! The events of a run, as text.

use std::cell::RefCell;
use std::fmt::{self, Arguments, Display, Write};

use ottla_coordinator::group::GroupRequest;

pub struct Trace(Option<RefCell<String>>);

impl Trace {
    pub fn enabled() -> Self {
        Self(Some(RefCell::default()))
    }

    pub fn disabled() -> Self {
        Self(None)
    }

    /// Adds a line. A disabled trace does not format `event`.
    pub fn add(&self, now_ms: i64, event: Arguments<'_>) {
        if let Some(text) = &self.0 {
            writeln!(text.borrow_mut(), "{now_ms:>7} {event}").unwrap();
        }
    }
}

impl Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|text| f.write_str(&text.borrow()))
    }
}

/// The fields of a request that the member's own state does not show.
pub struct Sent<'a>(pub &'a GroupRequest);

impl Display for Sent<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut heartbeat = |epoch: i32, has_report: bool| {
            write!(f, "heartbeat at epoch {epoch}{}", if has_report { " with what it owns" } else { "" })
        };
        match self.0 {
            GroupRequest::ConsumerGroupHeartbeat(request) => {
                heartbeat(request.member_epoch, request.topic_partitions.is_some())
            }
            GroupRequest::StreamsGroupHeartbeat(request) => {
                heartbeat(request.member_epoch, request.active_tasks.is_some())
            }
            GroupRequest::ShareGroupHeartbeat(request) => heartbeat(request.member_epoch, false),
            GroupRequest::JoinGroup(request) => write!(f, "JoinGroup as {:?}", request.member_id),
            GroupRequest::SyncGroup(request) => {
                write!(f, "SyncGroup with {} assignments", request.assignments.len())
            }
            GroupRequest::Heartbeat(_) => f.write_str("Heartbeat"),
            GroupRequest::LeaveGroup(_) => f.write_str("LeaveGroup"),
            other => write!(f, "{other:?}"),
        }
    }
}
