//! The finding and the metrics of a wall clock that this node does not trust.

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::image::{MetadataImage, SUSPECT_CLOCK_BROKERS};
use ottla_protocol::clock::{Cause, CheckedTime, Suspension};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::duration;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::Sources;
use crate::metrics::{Metric, Writer};
use crate::viewer::Viewer;

pub(crate) fn findings(sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
    if viewer.check_cluster(AclOperation::Describe).is_err() {
        return Vec::new();
    }
    let Some(suspension) = sources.node_status().clock_suspension else { return Vec::new() };
    vec![finding(sources.config.node.id, suspension, sources.clock.check(sources.host.now()))]
}

/// Removes the findings about the choice of leaders while a running broker does not trust its clock. That
/// broker cannot be elected, so their remedies would fail.
pub(crate) fn omit_leader_findings(findings: &mut Vec<Finding>, image: &MetadataImage) {
    let suspects = image.configs.listed_brokers(SUSPECT_CLOCK_BROKERS);
    if image.cluster.brokers.values().any(|broker| !broker.fenced && suspects.contains(broker.id.0)) {
        findings.retain(|finding| !matches!(finding.kind.as_str(), "not_preferred" | "unbalanced_leaders"));
    }
}

pub(crate) fn write_metrics(out: &mut Writer, sources: &Sources) {
    let is_trusted = sources.clock.check(sources.host.now()).trusted().is_some();
    out.add(Metric::ClockTrusted, &[], u8::from(is_trusted));

    let lead_ms = sources.node_status().clock_suspension.map_or(0, |suspension| suspension.lead_ms);
    out.add(Metric::ClockErrorSeconds, &[], lead_ms as f64 / 1000.0);
}

fn finding(id: BrokerId, suspension: Suspension, time: CheckedTime) -> Finding {
    const CORRECT: &str = "Correct the clock, and check the machine's time synchronization with \
        `timedatectl`. The node then resumes by itself.";
    const CORRECT_OR_ACCEPT: &str = "Check the time of each machine with `timedatectl`, and correct a \
        wrong one. If this node's time is right, run `ottla cluster accept-clock`.";

    let size = duration(suspension.lead_ms.unsigned_abs() as f64 / 1000.0);
    let is_ahead = suspension.lead_ms >= 0;
    let releases = if time.for_release().is_some() { "goes on forwarding" } else { "forwards no" };
    let mut evidence = vec![format!(
        "The node has suspended retention by time, and the expiry of offsets and of queued records. Its disks \
         may fill meanwhile. It {releases} delayed records, and leads only what no other replica can."
    )];

    let (kind, problem, remedy) = match suspension.cause {
        Cause::Majority => {
            let direction = if is_ahead { "ahead of" } else { "behind" };
            ("wrong_clock", format!("is {size} {direction} most others"), CORRECT)
        }
        Cause::Dispute => {
            evidence.push("No majority of nodes agrees on the time.".to_owned());
            ("unconfirmed_clock", format!("is {size} ahead of another node's"), CORRECT_OR_ACCEPT)
        }
        Cause::Jump | Cause::Pause => {
            let now = time.unchecked();
            let remaining = duration(suspension.ends_at().0.saturating_sub(now.0).max(0) as f64 / 1000.0);
            evidence.push(format!(
                "No majority of nodes confirms the new time. The node will trust it in {remaining}."
            ));
            let direction = if is_ahead { "forward" } else { "back" };
            ("unconfirmed_clock", format!("has jumped {direction} by {size}"), CORRECT_OR_ACCEPT)
        }
    };
    let summary = format!("The clock of node {id} {problem}.");
    Finding::new(kind, Severity::Warning, Subject::Broker(id.0), summary, evidence, remedy)
}
