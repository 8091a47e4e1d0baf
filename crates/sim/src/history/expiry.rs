//! The records that clients have deleted, or have found to be deleted.

use std::collections::BTreeMap;

use super::{History, Sent, TopicPartition};

/// The deletions in a run with tiered storage.
#[derive(Default)]
pub(super) struct Expiry {
    /// The highest offset of any DeleteRecords request.
    requested: BTreeMap<TopicPartition, i64>,
    /// The highest log start offset that the auditor has found.
    audited: BTreeMap<TopicPartition, i64>,
    /// Whether any broker may have tiered storage disabled.
    is_tiering_disabled: bool,
    /// Whether tiered storage was disabled at any time since the checker last read this flag.
    was_tiering_disabled: bool,
}

impl History {
    /// Records a DeleteRecords request just before it is sent.
    pub fn delete_records(&mut self, topic_partition: &TopicPartition, end: i64) {
        let highest = self.expiry.requested.entry(topic_partition.clone()).or_default();
        *highest = end.max(*highest);
    }

    /// Returns the offset below which clients have requested the deletion of records.
    #[must_use]
    pub fn deletion_end(&self, topic_partition: &TopicPartition) -> i64 {
        self.expiry.requested.get(topic_partition).copied().unwrap_or(0)
    }

    /// Records whether any broker may have the tiered storage of the topic `archive` disabled.
    pub const fn set_tiering_disabled(&mut self, is_disabled: bool) {
        self.expiry.is_tiering_disabled = is_disabled;
        self.expiry.was_tiering_disabled |= is_disabled;
    }

    /// Records that the committed metadata has the tiered storage of the topic `archive` disabled.
    pub const fn observe_tiering_disabled(&mut self) {
        self.expiry.was_tiering_disabled = true;
    }

    /// Returns `true` if tiered storage may have been disabled at any time since the previous call.
    pub const fn take_tiering_disabled(&mut self) -> bool {
        std::mem::replace(&mut self.expiry.was_tiering_disabled, self.expiry.is_tiering_disabled)
    }

    /// Exempts the records below `offset` from the final check. The tiering checker verifies that their
    /// deletion was allowed.
    pub fn audit_log_start(&mut self, topic_partition: &TopicPartition, offset: i64) {
        let highest = self.expiry.audited.entry(topic_partition.clone()).or_default();
        *highest = offset.max(*highest);
    }

    /// Returns the first offset of a partition that the final check covers.
    #[must_use]
    pub fn audited_start(&self, topic_partition: &TopicPartition) -> i64 {
        self.expiry.audited.get(topic_partition).copied().unwrap_or(0)
    }

    /// Returns `true` if a record is, or may be, below the audited part of its log.
    pub(super) fn is_expired(&self, sent: &Sent) -> bool {
        sent.offset.unwrap_or(0) < self.audited_start(&sent.topic_partition)
    }
}
