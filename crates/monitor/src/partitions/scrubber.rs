//! The progress of this broker's scrubber: its query, its metrics and its findings.

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{byte_rate, bytes, duration, plural};
use ottla_reports::report::{Finding, ScrubPassReport, ScrubberReport, Severity, Subject};
use ottla_storage::scrub_progress::{Pass, ScrubProgress};

use super::Partitions;
use crate::metrics::{Metric, Writer};
use crate::sources::Sources;
use crate::viewer::Viewer;

impl Partitions {
    /// Returns the state of the scrubber. Errors: the viewer may not describe the cluster.
    pub fn scrubber(&self, sources: &Sources, viewer: &Viewer<'_>) -> Result<ScrubberReport, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;
        Ok(self.scrubber_report(sources))
    }

    pub(super) fn write_scrubber_metrics(&self, sources: &Sources, out: &mut Writer) {
        let report = self.scrubber_report(sources);
        out.add(Metric::ScrubberLastPass, &[], report.last_pass.map_or(0, |pass| pass.started_at / 1000));
        out.add(Metric::ScrubberOverdue, &[], u8::from(report.is_overdue()));
        out.add(Metric::ScrubberFailedSegments, &[], report.failed_segment_count());
    }

    pub(super) fn scrubber_findings(&self, sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
        let Ok(report) = self.scrubber(sources, viewer) else { return Vec::new() };
        let node = sources.config.node.id;
        overdue(node, &report).into_iter().chain(failed(node, &report)).collect()
    }

    fn scrubber_report(&self, sources: &Sources) -> ScrubberReport {
        let dynamic = sources.config_resolver.broker(&sources.image());
        let config = dynamic.as_ref().unwrap_or(&sources.config).scrubber;
        let replicas = self.latest();
        let now = sources.host.now().mono;
        let schedules = replicas.shards.iter().map(|shard| shard.log_manager.scrubber.as_ref());
        let shards: Vec<_> =
            schedules.map(|schedule| schedule.map(|known| known.progress(now)).unwrap_or_default()).collect();

        ScrubberReport {
            is_enabled: config.is_enabled,
            interval_ms: config.interval_ms.unsigned_abs(),
            bytes_per_second_max: config.bytes_per_second_max,
            log_bytes: replicas.shards.iter().flat_map(|shard| &shard.dirs).map(|dir| dir.size).sum(),
            current_pass: current_pass(&shards),
            last_pass: last_pass(&shards),
        }
    }
}

fn current_pass(shards: &[ScrubProgress]) -> Option<ScrubPassReport> {
    let running: Vec<Pass> = shards.iter().filter_map(|shard| Some(shard.current.as_ref()?.0)).collect();
    let mut report = total(&running)?;

    // A shard that has already finished the pass adds its results too.
    for complete in shards.iter().filter(|shard| shard.current.is_none()).filter_map(|shard| shard.last) {
        report.verified_bytes += complete.verified_size;
        report.skipped_log_count += complete.skipped_count;
        report.failed_segment_count += complete.failed_count;
    }
    Some(report)
}

fn last_pass(shards: &[ScrubProgress]) -> Option<ScrubPassReport> {
    let passes: Vec<Pass> = shards.iter().map(|shard| shard.last).collect::<Option<_>>()?;
    total(&passes)
}

/// Combines passes of different shards. Returns `None` if there are none.
fn total(passes: &[Pass]) -> Option<ScrubPassReport> {
    let longest = passes.iter().map(|pass| pass.duration).max()?;
    Some(ScrubPassReport {
        started_at: passes.iter().map(|pass| pass.started_at.0).min()?,
        duration_ms: u64::try_from(longest.as_millis()).unwrap_or(u64::MAX),
        verified_bytes: passes.iter().map(|pass| pass.verified_size).sum(),
        skipped_log_count: passes.iter().map(|pass| pass.skipped_count).sum(),
        failed_segment_count: passes.iter().map(|pass| pass.failed_count).sum(),
    })
}

fn overdue(node: BrokerId, report: &ScrubberReport) -> Option<Finding> {
    let pass = report.current_pass?;
    if !report.is_overdue() {
        return None;
    }

    let needed_rate = report.log_bytes.saturating_mul(1000) / report.interval_ms.max(1);
    let advised_rate = needed_rate.max(report.bytes_per_second_max).saturating_mul(2);
    let interval = duration(report.interval_ms as f64 / 1000.0);
    Some(Finding::new(
        "scrub_overdue",
        Severity::Warning,
        Subject::Broker(node.0),
        format!("Broker {node} has not checked all its logs for corruption within {interval}."),
        vec![format!(
            "The scrubber has read {} of {}, with a limit of {}.",
            bytes(pass.verified_bytes),
            bytes(report.log_bytes),
            byte_rate(report.bytes_per_second_max as f64)
        )],
        format!(
            "Let it read faster with `ottla broker alter {node} --set \
             ottla.scrubber.io.max.bytes.per.second={advised_rate}`. If the disks have no bandwidth to spare, \
             raise `ottla.scrubber.interval.ms` instead."
        ),
    ))
}

fn failed(node: BrokerId, report: &ScrubberReport) -> Option<Finding> {
    let count = report.failed_segment_count();
    if count == 0 {
        return None;
    }

    Some(Finding::new(
        "scrub_failed",
        Severity::Warning,
        Subject::Broker(node.0),
        format!("The scrubber of broker {node} failed to read {}.", plural(count, "segment")),
        vec!["The broker's log names the files and the errors.".to_owned()],
        "Check the permissions of these files, and the kernel's log. Replace a failing disk while the other \
         replicas are intact. The finding ends after a pass without errors."
            .to_owned(),
    ))
}
