//! The rule for samples that are late or incomplete. The other rules then find nothing, which is not health.

use std::time::Duration;

use ottla_reports::diagnosis::STALE_SAMPLES;
use ottla_reports::format::{duration, plural};
use ottla_reports::report::{Finding, Severity, Subject};

use crate::Monitor;

/// Time by which a sample of the replicas may be late.
const DELAY_MAX: Duration = Duration::from_secs(20);

/// Returns the findings about what this node has not checked. They need no rights, because every diagnosis is
/// then incomplete.
pub(crate) fn findings(monitor: &Monitor) -> Vec<Finding> {
    overdue(monitor).into_iter().chain(unopened(monitor)).collect()
}

/// Returns a finding if the broker has logs that it has not opened. Only the open finds their corrupt ranges.
fn unopened(monitor: &Monitor) -> Option<Finding> {
    let node = &monitor.sources.config.node;
    let replicas = monitor.partitions.latest();
    let evidence = match replicas.unopened_count() {
        _ if node.roles.broker && replicas.oldest_sample_at().is_none() => "It is still starting.".to_owned(),
        0 => return None,
        count => format!("It has {} to open.", plural(count, "log")),
    };

    Some(Finding::new(
        STALE_SAMPLES,
        Severity::Warning,
        Subject::Broker(node.id.0),
        format!("Broker {} has not opened all its logs, so it was not fully checked.", node.id),
        vec![evidence],
        "A broker opens its logs after a start. Run `ottla diagnose` again. If the number does not fall, \
         check the broker's log.",
    ))
}

/// Returns a finding if a sample is overdue.
fn overdue(monitor: &Monitor) -> Option<Finding> {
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
        return None;
    }

    let node = config.node.id;
    Some(Finding::new(
        STALE_SAMPLES,
        Severity::Warning,
        Subject::Broker(node.0),
        format!("The samples of broker {node} are out of date, so it was not fully checked."),
        evidence,
        "A shard is blocked or overloaded. Check the broker's log, its disks and its CPU limits, and restart it \
         if it does not recover.",
    ))
}
