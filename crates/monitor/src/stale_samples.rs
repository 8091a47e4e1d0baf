//! The rule for samples that are out of date. The other rules then find nothing, which is not health.

use std::time::Duration;

use ottla_reports::diagnosis::STALE_SAMPLES;
use ottla_reports::format::duration;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::Monitor;

/// Time by which a sample of the replicas may be late.
const DELAY_MAX: Duration = Duration::from_secs(20);

/// Returns a finding if a sample is overdue. It needs no rights, because every diagnosis is then incomplete.
pub(crate) fn findings(monitor: &Monitor) -> Vec<Finding> {
    let config = &monitor.sources.config;
    let now = monitor.sources.host.now().mono;
    let mut evidence = Vec::new();

    if let Some(sampled_at) = monitor.partitions.latest().oldest_sample_at() {
        let age = now.since(sampled_at);
        if age > config.monitor.interval + DELAY_MAX {
            evidence
                .push(format!("A shard has not reported its replicas for {}.", duration(age.as_secs_f64())));
        }
    }
    if monitor.groups.is_overdue() {
        evidence.push("The sample of the groups is overdue.".to_owned());
    }
    if evidence.is_empty() {
        return Vec::new();
    }

    let node = config.node.id;
    vec![Finding::new(
        STALE_SAMPLES,
        Severity::Warning,
        Subject::Broker(node.0),
        format!("The samples of broker {node} are out of date, so it was not fully checked."),
        evidence,
        "A shard is blocked or overloaded. Check the broker's log, its disks and its CPU limits, and restart it \
         if it does not recover.",
    )]
}
