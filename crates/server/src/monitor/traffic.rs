//! The traffic of the last hour.

use ottla_console::report::*;
use ottla_protocol::error::ErrorCode;

use super::Monitor;
use super::viewer::Viewer;

#[derive(Default)]
pub(crate) struct Traffic {}

impl Traffic {
    pub async fn sample(&self, _monitor: &Monitor) {}
    pub fn node(&self, _: &Monitor, _: &Viewer<'_>) -> Result<NodeReport, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn history(&self, _: &Viewer<'_>, _: &HistoryQuery) -> Result<Vec<Sample>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }
}
