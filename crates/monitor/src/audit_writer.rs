//! The metrics and the diagnosis of the writer of a node's audit queue (docs/design/security.md#audit-queue).

use std::sync::{Mutex, PoisonError};

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::topic_name::AUDIT;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::metrics::{Metric, Writer};
use crate::sources::Sources;
use crate::viewer::Viewer;

/// The state of the service that writes the audit queue to the topic.
#[derive(Default)]
pub struct AuditWriterState {
    failure: Mutex<Option<String>>,
}

impl AuditWriterState {
    /// Sets or clears the lasting failure of the service.
    pub fn set_failure(&self, failure: Option<String>) {
        *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Returns the finding `audit_events_not_written` while the service fails.
    pub(crate) fn findings(&self, sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
        let failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(failure) = failure else { return Vec::new() };

        let waiting_count = sources.budgets.audit.ready_count();
        if waiting_count == 0 || viewer.check_cluster(AclOperation::Describe).is_err() {
            return Vec::new();
        }

        let node = sources.config.node.id;
        let listener = &sources.config.node.inter_broker_listener;
        let remedy = if sources.host.can_connect(listener) {
            format!("Start the brokers that `ottla topic describe {AUDIT}` lists.")
        } else {
            format!("Give node {node} the credentials of a broker for the listener {listener}.")
        };
        vec![Finding::new(
            "audit_events_not_written",
            Severity::Warning,
            Subject::Broker(node.0),
            format!("Node {node} cannot write its events to the audit log."),
            vec![
                format!("The last attempt failed: {failure}."),
                format!(
                    "{waiting_count} events wait in its memory. A restart or a full queue would leave a gap."
                ),
            ],
            remedy,
        )]
    }
}

pub(crate) fn write_metrics(out: &mut Writer, sources: &Sources) {
    let queue = &sources.budgets.audit;
    let counters = queue.counters();
    out.add(Metric::AuditQueueEvents, &[], queue.ready_count());
    out.add(Metric::AuditQueueWritten, &[], counters.written);
    out.add(Metric::AuditQueueDropped, &[], counters.dropped);
}
