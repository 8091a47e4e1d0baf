//! The recent log lines of this process.

use ottla_console::report::{Event, EventsQuery};
use ottla_protocol::error::ErrorCode;

use super::viewer::Viewer;

pub(super) fn recent(_: &Viewer<'_>, _: &EventsQuery) -> Result<Vec<Event>, ErrorCode> {
    Err(ErrorCode::UNSUPPORTED_VERSION)
}
