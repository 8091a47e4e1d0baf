//! The audit events of the controller's decisions (docs/decisions/0085).

use ottla_metadata::audit::{Difference, Event, Origin, Receipt};
use ottla_metadata::config::AuditConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::time::Timestamp;

use super::QuorumController;
use crate::node::metadata_log::MetadataLog;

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

    fn is_auditing(&self, image: &MetadataImage) -> bool {
        AuditConfig::resolve(&self.layers(image)).is_enabled
    }
}

/// Logs the committed events of clients. The event log has the controller's own changes.
pub(super) fn log(events: &[Event]) {
    events.iter().filter(|event| event.author.address.is_some()).for_each(Event::log);
}
