//! The metrics and the finding of the audit log's copier, which reports to the monitor of its node.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::topic_name::AUDIT;
use ottla_protocol::time::Monotonic;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::metrics::{Metric, Writer};
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Lag at which the finding appears. By default, the metadata log keeps its events for days.
const LAG_WARNING: Duration = Duration::from_secs(60);

/// The state of this node's copier.
#[derive(Default)]
pub struct CopierStatus(Mutex<State>);

#[derive(Default)]
struct State {
    /// The last time at which the copier had nothing to do, or has started. `None` while it does not run.
    caught_up_at: Option<Monotonic>,
    /// The last failure since then.
    failure: Option<String>,
    event_count: u64,
    gap_count: u64,
}

impl CopierStatus {
    /// Records that the copier has started, or has copied all committed events.
    pub fn on_caught_up(&self, now: Monotonic) {
        let mut state = self.state();
        state.caught_up_at = Some(now);
        state.failure = None;
    }

    /// Records the reason why the copier makes no progress.
    pub fn on_failure(&self, reason: String) {
        self.state().failure = Some(reason);
    }

    /// Counts appended events. `event_count` includes the `gap_count` gaps.
    pub fn on_appended(&self, event_count: usize, gap_count: usize) {
        let mut state = self.state();
        state.event_count += event_count as u64;
        state.gap_count += gap_count as u64;
    }

    /// Records that the node has lost the role.
    pub fn on_stopped(&self) {
        self.state().caught_up_at = None;
    }

    pub(crate) fn write_metrics(&self, sources: &Sources, out: &mut Writer) {
        let state = self.state();
        out.add(Metric::AuditCopiedEvents, &[], state.event_count);
        out.add(Metric::AuditCopiedGaps, &[], state.gap_count);
        out.add(Metric::AuditCopyLag, &[], state.lag(sources.host.now().mono).as_secs_f64());
    }

    pub(crate) fn findings(&self, sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
        if viewer.check_cluster(AclOperation::Describe).is_err() {
            return Vec::new();
        }
        self.state().finding(sources.config.node.id.0, sources.host.now().mono).into_iter().collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn lag(&self, now: Monotonic) -> Duration {
        self.caught_up_at.map_or(Duration::ZERO, |at| now.since(at))
    }

    fn finding(&self, node: i32, now: Monotonic) -> Option<Finding> {
        let lag = self.lag(now);
        if lag < LAG_WARNING {
            return None;
        }

        let cause = match &self.failure {
            Some(failure) => format!("The last attempt failed: {failure}."),
            None => "The metadata changes faster than its events are copied.".to_owned(),
        };
        Some(Finding::new(
            "audit_not_copied",
            Severity::Warning,
            Subject::Broker(node),
            format!("The audit log may lack the changes of the last {} s.", lag.as_secs()),
            vec![
                cause,
                "Their events wait in the metadata log. If metadata.max.retention.ms or \
                 metadata.max.retention.bytes deletes them first, the audit log gets a gap."
                    .to_owned(),
            ],
            format!("Start the brokers that `ottla topic describe {AUDIT}` lists."),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_appears_after_a_minute_and_ends_with_the_lag_or_the_role() {
        let status = CopierStatus::default();
        let start = Monotonic(0);
        let has_finding = |now| status.state().finding(1, now).is_some();

        status.on_caught_up(start);
        status.on_failure("no leader".to_owned());
        assert!(!has_finding(start + LAG_WARNING / 2));
        assert!(has_finding(start + LAG_WARNING));

        status.on_caught_up(start + LAG_WARNING);
        assert!(!has_finding(start + LAG_WARNING));

        status.on_stopped();
        assert!(!has_finding(start + LAG_WARNING * 9));
    }
}
