//! The decision whether a partition may append across a gap that the source's cleaner has left.
//!
//! A copy that is more than the source's `delete.retention.ms` behind fails. Any other needs an [`Audit`]
//! first. One audit covers all gaps until the copy has caught up, provided that it keeps reading the same
//! replica of the source, and keeps seeing the same `delete.retention.ms` there.

use std::time::Duration;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::LeaderEpoch;

use super::source::Step;
use super::{Fault, Partition};
use crate::audit::Audit;
use crate::state::FailureKind;

/// Time after a reading of the source's configs from which they are unknown again.
const READING_AGE_MAX: Duration = Duration::from_secs(30);

/// One reading of the source's configs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    at: Monotonic,
    /// `delete.retention.ms`, if the topic is compacted.
    tombstone_retention_ms: Option<i64>,
}

/// The treatment of a compaction gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GapRule {
    Append,
    Audit,
    /// The copy is this many milliseconds behind.
    Fail(i64),
}

impl Partition {
    /// Handles the source's `delete.retention.ms`, which is `None` unless its topic is compacted.
    pub fn on_source_configs(&mut self, tombstone_retention_ms: Option<i64>, now: Monotonic) {
        let is_unchanged =
            self.fresh_reading(now).is_some_and(|last| last.tombstone_retention_ms == tombstone_retention_ms);
        if self.reading.is_some() && !is_unchanged {
            self.audited_epoch = None;
            if matches!(self.step, Step::Auditing(_)) {
                self.start_over();
            }
        }

        self.reading = Some(Reading { at: now, tombstone_retention_ms });
    }

    /// Reports the error if the partition cannot continue without the source's configs.
    pub fn on_source_configs_failed(&mut self, reason: &str, now: Now) {
        if matches!(self.step, Step::Auditing(_)) && self.fresh_reading(now.mono).is_none() {
            self.on_source_failed(reason, now);
        }
    }

    /// Returns `true` if the partition waits for an audit, and all its records can be read for one.
    pub fn needs_audit(&self, now: Monotonic) -> bool {
        matches!(self.step, Step::Auditing(_))
            && self.is_settled()
            && self.position.is_some_and(|position| position.committed_end >= position.log_end)
            && self.fresh_reading(now).is_some()
    }

    /// Returns the audit that the partition [needs](Self::needs_audit). If both logs have no offset in
    /// common, the partition continues without one.
    pub fn begin_audit(&mut self) -> Option<Audit> {
        let (Step::Auditing(leader), Some(position)) = (&self.step, self.position) else { return None };

        let offsets = position.log_start.max(self.source_start)..position.log_end;
        if offsets.is_empty() {
            self.on_audited(Ok(()));
            return None;
        }
        Some(Audit::new(self.assignment.clone(), leader.clone(), offsets))
    }

    pub fn on_audited(&mut self, verdict: Result<(), Fault>) {
        let Step::Auditing(leader) = &self.step else { return };

        // An operator can accept a deleted key, but not an aborted record that would be committed.
        if let Err((kind, detail)) = verdict
            && (kind != FailureKind::Tombstones || self.waived_failure().is_none())
        {
            return self.fail(kind, &detail);
        }

        self.audited_epoch = Some(leader.epoch);
        self.start_over();
    }

    pub fn on_audit_failed(&mut self, reason: &str, now: Now) {
        // Retention may have raised the log start offset since the shard has reported it.
        self.position = None;
        self.on_source_failed(&format!("cannot compare the keys with the compacted source: {reason}"), now);
    }

    /// Returns the rule for a gap in a response from the source's leader of `epoch`.
    pub(super) fn gap_rule(&self, epoch: LeaderEpoch, now: Now) -> GapRule {
        let age_ms = self.complete_at.map_or(0, |at| now.wall.0.saturating_sub(at.0));
        let is_overdue =
            |limit: Option<i64>| limit.is_some_and(|ms| age_ms > ms) && self.waived_failure().is_none();
        if has_bug(Bug::TrustOwnConfigs) && !is_overdue(self.assignment.cleanup.tombstone_retention_ms()) {
            return GapRule::Append;
        }

        match self.fresh_reading(now.mono) {
            Some(reading) if is_overdue(reading.tombstone_retention_ms) => GapRule::Fail(age_ms),
            Some(_) if self.audited_epoch == Some(epoch) => GapRule::Append,
            _ => GapRule::Audit,
        }
    }

    /// Returns the source's last known `delete.retention.ms`, if its topic is compacted.
    pub(super) fn tombstone_retention_ms(&self) -> Option<i64> {
        self.reading?.tombstone_retention_ms
    }

    fn fresh_reading(&self, now: Monotonic) -> Option<Reading> {
        self.reading.filter(|reading| now.since(reading.at) < READING_AGE_MAX)
    }
}
