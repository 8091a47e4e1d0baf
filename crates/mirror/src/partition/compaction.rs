//! The decision whether a partition may append across a gap that the source's cleaner has left.
//!
//! A copy that is more than the source's `delete.retention.ms` behind fails. Any other needs an [`Audit`]
//! first. One audit covers all gaps until the copy has caught up, provided that it keeps reading the same
//! replica of the source, and keeps seeing the same `delete.retention.ms` there.
//!
//! A tombstone can still expire between that audit and its fetch, under a value that the mirror never read.
//! So a *closing audit* follows once the copy has caught up. The partition keeps fetching meanwhile, because
//! it would otherwise fall behind the cleaner again.

use std::time::Duration;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::LeaderEpoch;

use super::source::{Fetching, Step};
use super::{Fault, Partition};
use crate::audit::{Aborts, Audit, unknown_outcome};
use crate::state::{FailureKind, bounded};

/// Time after a reading of the source's configs from which they are unknown again.
const READING_AGE_MAX: Duration = Duration::from_secs(30);
/// Minimum time between a failed call of an audit and the next closing audit.
const CLOSING_BACKOFF: Duration = Duration::from_secs(3);
/// Number of audits in a row that end with an error before that is reported.
const REPORTED_ERRORS_MIN: u32 = 3;

/// The audit that a partition needs, in the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AuditNeed {
    /// The partition fetches nothing until the verdict.
    Blocking,
    /// The partition keeps fetching, but does not count as caught up until the verdict.
    Closing,
}

/// The errors of audits since the last verdict. A successful fetch does not end this series.
#[derive(Debug)]
pub(super) struct AuditErrors {
    count: u32,
    retry_at: Monotonic,
    last_reason: String,
}

/// One reading of the source's configs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    at: Monotonic,
    /// `delete.retention.ms`, if the topic is compacted.
    tombstone_retention_ms: Option<i64>,
    /// `true` if the topic has a delay target.
    is_delay_topic: bool,
}

/// The treatment of a compaction gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GapRule {
    /// The last audit covers the gap, or the log is empty.
    Append,
    /// A blocking audit must pass first.
    Audit,
    /// The copy is this many milliseconds behind, which is more than the source's `delete.retention.ms`.
    Fail(i64),
}

impl Partition {
    /// Handles a reading of the source's configs. Its `delete.retention.ms` is `None` unless its topic is
    /// compacted.
    pub fn on_source_configs(
        &mut self,
        tombstone_retention_ms: Option<i64>,
        is_delay_topic: bool,
        now: Monotonic,
    ) {
        // An audit holds only while the value is seen to stay the same. After a stale reading, it may have
        // been different in between.
        let is_unchanged =
            self.fresh_reading(now).is_some_and(|last| last.tombstone_retention_ms == tombstone_retention_ms);
        if self.reading.is_some() && !is_unchanged {
            self.audited_epoch = None;
            if matches!(self.step, Step::Auditing(_)) {
                self.start_over();
            }
        }

        self.reading = Some(Reading { at: now, tombstone_retention_ms, is_delay_topic });
    }

    /// Reports the error if the partition cannot continue without the source's configs.
    pub fn on_source_configs_failed(&mut self, reason: &str, now: Now) {
        if matches!(self.step, Step::Auditing(_)) && self.fresh_reading(now.mono).is_none() {
            self.on_source_failed(reason, now);
        }
    }

    /// Returns the audit that is due, if all its records can be read.
    pub fn audit_need(&self, now: Monotonic) -> Option<AuditNeed> {
        let position = self.position?;
        match &self.step {
            Step::Auditing(_) => {
                let is_committed = self.is_settled() && position.committed_end >= position.log_end;
                (is_committed && self.fresh_reading(now).is_some()).then_some(AuditNeed::Blocking)
            }
            Step::Fetching(fetching) if self.has_unaudited_gap() => {
                let is_committed = position.committed_end >= fetching.reached_end?;
                let is_due = self.audit_errors.as_ref().is_none_or(|errors| errors.retry_at <= now);
                (is_committed && is_due).then_some(AuditNeed::Closing)
            }
            _ => None,
        }
    }

    /// Returns the audit that the partition [needs](Self::audit_need). If both logs have no offset in
    /// common, the partition continues without one.
    pub fn begin_audit(&mut self) -> Option<Audit> {
        let position = self.position?;
        let (Step::Auditing(leader) | Step::Fetching(Fetching { leader, .. })) = &self.step else {
            return None;
        };

        let offsets = position.log_start.max(self.source_start)..position.committed_end;
        if offsets.is_empty() {
            self.on_audited(Ok(()), None, &Aborts::default());
            return None;
        }
        Some(Audit::new(self.assignment.clone(), leader.clone(), offsets))
    }

    /// Handles the verdict of an audit of this pass, its [`Audit::digest`] and its [`Audit::aborts`].
    pub fn on_audited(&mut self, verdict: Result<(), Fault>, digest: Option<u64>, aborts: &Aborts) {
        // The series of errors continues if a blocking audit must follow, which may be unable to begin.
        let errors = self.audit_errors.take();

        let is_incomparable = digest.is_none() && matches!(verdict, Err((FailureKind::Tombstones, _)));
        let verdict = self.check_transactions_audited(is_incomparable).and(verdict);
        match verdict {
            Ok(()) => {}
            // An operator can accept a deleted key, but not an aborted record that would be committed.
            Err((FailureKind::Tombstones, _)) if self.is_accepted(digest) => {
                self.change_state(|state| state.accepted_digest = digest);
            }
            // The copy may have got the tombstone during a closing audit, so a blocking one decides.
            Err(_) if matches!(self.step, Step::Fetching(_)) => {
                self.audit_errors = errors;
                return self.await_audit();
            }
            Err((kind, detail)) => return self.fail(kind, &detail),
        }

        if self.has_unaudited_gap() {
            self.change_state(|state| state.has_unaudited_gap = false);
        }
        if let Step::Auditing(leader) = &self.step {
            self.audited_epoch = Some(leader.epoch);
            self.aborts.clone_from(aborts);
            self.start_over();
        }
    }

    /// Checks that a blocking audit has covered the records of the copy's open transactions.
    fn check_transactions_audited(&self, is_incomparable: bool) -> Result<(), Fault> {
        let (Step::Auditing(_), Some(position)) = (&self.step, self.position) else { return Ok(()) };
        let Some(first) = position.first_open_offset else { return Ok(()) };

        // The append after a skipped gap aborts the open transactions.
        if self.source_start > position.log_end {
            return Ok(());
        }
        if first.max(position.log_start) < self.source_start {
            return Err(unknown_outcome(first, "the source has deleted its first records"));
        }
        if is_incomparable {
            return Err(unknown_outcome(first, "the logs cannot be compared"));
        }
        Ok(())
    }

    /// Returns `true` if the operator accepts any deleted keys now, or has accepted exactly these before.
    fn is_accepted(&self, digest: Option<u64>) -> bool {
        let accepted = self.stored.as_ref().and_then(|stored| stored.state.accepted_digest);
        self.waived_failure().is_some() || (digest.is_some() && digest == accepted)
    }

    pub fn on_audit_failed(&mut self, reason: &str, now: Now) {
        let reason = bounded(&format!("cannot compare the keys with the compacted source: {reason}"));
        // Retention may have raised the log start offset since the shard has reported it.
        self.position = None;
        self.on_source_failed(&reason, now);

        let count = self.audit_errors.as_ref().map_or(1, |errors| errors.count.saturating_add(1));
        self.audit_errors =
            Some(AuditErrors { count, retry_at: now.mono + CLOSING_BACKOFF, last_reason: reason });
    }

    pub(super) fn lasting_audit_error(&self) -> Option<String> {
        let errors = self.audit_errors.as_ref()?;
        (self.has_unaudited_gap() && errors.count >= REPORTED_ERRORS_MIN).then(|| errors.last_reason.clone())
    }

    /// Stops fetching until a blocking audit has ended.
    pub(super) fn await_audit(&mut self) {
        let Step::Fetching(fetching) = &self.step else { return };
        let leader = fetching.leader.clone();
        let source_start = self.source_start;

        // A new pass drops a running closing audit, whose verdict would not cover the whole log.
        self.start_over();
        self.source_start = source_start;
        self.step = Step::FindingEnd(leader, false);
    }

    /// Records that a pending chunk crosses a gap. Its append waits until that is saved, so that the next
    /// leader also knows that an audit is due.
    pub(super) fn require_closing_audit(&mut self) {
        if !self.has_unaudited_gap() && !has_bug(Bug::TrustOwnConfigs) {
            self.change_state(|state| state.has_unaudited_gap = true);
            self.await_save();
        }
    }

    pub(super) fn has_unaudited_gap(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.state.has_unaudited_gap)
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

    /// Returns whether the partition belongs to a delay topic, or `None` until the source's configs are read.
    /// The copy's configs do not suffice: it is created without its link, and is fetched before that follows.
    pub(super) fn is_delay_topic(&self, now: Monotonic) -> Option<bool> {
        if self.assignment.is_delay_topic {
            return Some(true);
        }
        Some(self.fresh_reading(now)?.is_delay_topic)
    }

    fn fresh_reading(&self, now: Monotonic) -> Option<Reading> {
        self.reading.filter(|reading| now.since(reading.at) < READING_AGE_MAX)
    }
}
