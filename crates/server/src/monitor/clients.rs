//! The clients of this node.

use ottla_console::report::*;
use ottla_protocol::error::ErrorCode;

use super::Monitor;
use super::viewer::Viewer;

#[derive(Default)]
pub(crate) struct Clients {}

impl Clients {
    pub async fn sample(&self, _monitor: &Monitor) {}
    pub fn list(&self, _: &Viewer<'_>, _: &ClientsQuery) -> Result<Listing<ClientReport>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn write_metrics(&self, _: &Monitor, _: &mut crate::http::metrics::Writer) {}

    pub fn findings(&self, _: &Viewer<'_>) -> Vec<Finding> {
        Vec::new()
    }
}
