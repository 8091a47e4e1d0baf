//! The corrupt ranges of this node's logs: their query and their finding.

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::plural;
use ottla_reports::health::SUBJECTS_MAX;
use ottla_reports::report::{CorruptRangeReport, Finding, Severity, Subject};

use super::Partitions;
use crate::viewer::Viewer;

/// Maximum number of ranges in a result.
const RANGES_MAX: usize = 1000;

impl Partitions {
    /// Returns the ranges in the topics that the viewer may describe.
    pub fn corrupt_ranges(&self, viewer: &Viewer<'_>) -> Vec<CorruptRangeReport> {
        let replicas = self.latest();
        let reports = replicas.corrupt_ranges().filter_map(|(id, range)| {
            let topic =
                viewer.image.topics.by_id(id.topic_id).filter(|topic| viewer.sees_topic(&topic.name))?;
            Some(CorruptRangeReport {
                topic: topic.name.to_string(),
                partition: id.partition,
                offset: range.offsets.start.0,
                end_offset: range.offsets.end.0,
                size_bytes: range.lost_size,
                reason: range.bytes.reason.clone(),
                may_hold_marker: range.may_hold_marker,
            })
        });
        reports.take(RANGES_MAX).collect()
    }

    pub(super) fn corruption_finding(&self, node: BrokerId, viewer: &Viewer<'_>) -> Option<Finding> {
        let ranges = self.corrupt_ranges(viewer);
        if ranges.is_empty() {
            return None;
        }

        let partitions =
            ranges.iter().map(|range| format!("{}:{}", range.topic, range.partition)).collect_set();
        let named: Vec<_> = partitions.iter().map(String::as_str).take(SUBJECTS_MAX).collect();
        let summary = format!(
            "Broker {node} cannot read corrupt records in {}.",
            plural(partitions.len(), "partition")
        );
        let evidence =
            ranges.iter().take(SUBJECTS_MAX).map(|range| format!("{range}: {}.", range.reason)).collect();
        let remedy = format!(
            "The other records are served. If another replica is down, start it: the broker copies the \
             records from it. A compacted partition may need free space for a second copy, and a \
             tiered one its bucket. If you still have a removed file, stop the broker and put it \
             back. Otherwise give the records up with `ottla topic skip-corrupt {}`. Then check the \
             disk.",
            named.join(" ")
        );
        Some(Finding::new(
            "corrupt_log",
            Severity::Critical,
            Subject::Broker(node.0),
            summary,
            evidence,
            remedy,
        ))
    }
}
