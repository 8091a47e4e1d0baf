//! The groups of this node's coordinators, and their lag.

use ottla_console::report::*;
use ottla_protocol::error::ErrorCode;

use super::Monitor;
use super::viewer::Viewer;

#[derive(Default)]
pub(crate) struct Groups {}

impl Groups {
    pub async fn sample(&self, _monitor: &Monitor) {}
    pub fn list(&self, _: &Viewer<'_>, _: &GroupsQuery) -> Result<Listing<GroupSummary>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn describe(&self, _: &Viewer<'_>, _: &GroupQuery) -> Result<Option<GroupReport>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    /// Returns the ids of the visible groups that have offsets or assignments for `topic`, in order.
    pub fn groups_of_topic(&self, _viewer: &Viewer<'_>, _topic: &str) -> Vec<String> {
        Vec::new()
    }

    pub fn write_metrics(&self, _: &Monitor, _: &mut crate::http::metrics::Writer) {}

    pub fn findings(&self, _: &Monitor, _: &Viewer<'_>) -> Vec<Finding> {
        Vec::new()
    }
}
