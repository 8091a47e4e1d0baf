//! The replicas and disks of this node.

use ottla_console::report::*;
use ottla_protocol::error::ErrorCode;

use super::Monitor;
use super::viewer::Viewer;

#[derive(Default)]
pub(crate) struct Partitions {}

impl Partitions {
    pub async fn sample(&self, _monitor: &Monitor) {}
    pub fn cluster(&self, _: &Monitor, _: &Viewer<'_>) -> Result<ClusterReport, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn disks(&self, _: &Viewer<'_>) -> Result<Vec<DiskReport>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn topics(
        &self,
        _: &Monitor,
        _: &Viewer<'_>,
        _: &TopicsQuery,
    ) -> Result<Listing<TopicSummary>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn usage(
        &self,
        _: &Monitor,
        _: &Viewer<'_>,
        _: &TopicUsageQuery,
    ) -> Result<Vec<TopicUsage>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn replicas(
        &self,
        _: &Monitor,
        _: &Viewer<'_>,
        _: &ReplicasQuery,
    ) -> Result<Vec<ReplicaReport>, ErrorCode> {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub fn write_metrics(&self, _: &Monitor, _: &mut crate::http::metrics::Writer) {}

    pub fn findings(&self, _: &Monitor, _: &Viewer<'_>) -> Vec<Finding> {
        Vec::new()
    }
}
