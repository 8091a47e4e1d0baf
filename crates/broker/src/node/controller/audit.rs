//! The audit events of the controller's decisions (docs/design/security.md#audit-receipts).

use ottla_metadata::audit::{Difference, Event, LOG_TARGET, Origin, Receipt};
use ottla_metadata::config::AuditConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::time::Timestamp;

use super::QuorumController;
use crate::node::metadata_log::MetadataLog;

/// Maximum number of lines in the node's log for the events of one batch.
const LOGGED_EVENTS_MAX: usize = 100;

impl QuorumController {
    /// Returns the events of `records`, which will be one batch. If auditing is on, adds their receipt.
    pub(super) fn audit(
        &self,
        records: &mut Vec<MetadataRecord>,
        origin: &Origin,
        now: Timestamp,
    ) -> Vec<Event> {
        if !origin.is_audited(records) {
            return Vec::new();
        }

        let before = self.controller.image();
        let difference = Difference::new(before, records, origin);
        let receipt = Receipt { record_count: records.len(), events: difference.events(now.0) };

        // The changes that turn auditing off and on have events too.
        if self.is_auditing(before) || self.is_auditing(difference.after()) {
            let size_max = MetadataLog::receipt_size_max(records, self.controller.metadata_version());
            records.extend(receipt.to_record(size_max));
        }
        receipt.events
    }

    pub(in crate::node) fn is_auditing(&self, image: &MetadataImage) -> bool {
        AuditConfig::resolve(&self.layers(image)).is_enabled
    }
}

/// Logs the committed events of clients. The event log has the controller's own changes.
pub(super) fn log(events: &[Event]) {
    let mut of_clients = events.iter().filter(|event| event.author.address.is_some());
    of_clients.by_ref().take(LOGGED_EVENTS_MAX).for_each(Event::log);

    if let Some(next) = of_clients.next() {
        tracing::info!(
            target: LOG_TARGET,
            principal = next.author.principal.as_str(),
            count = 1 + of_clients.count(),
            "further audit events of the same request are not logged"
        );
    }
}
