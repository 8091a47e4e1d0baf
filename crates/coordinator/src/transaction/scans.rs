//! Periodic scans that abort timed-out transactions and remove expired transactional ids.
//!
//! Both scans run in slices, so that the host can do other work in between. The idle time of an id uses the
//! stored wall-clock time; the transaction timeout uses the monotonic clock. Source: Kafka
//! `TransactionStateManager.timedOutTransactions`, `removeExpiredTransactionalIds`.

use std::ops::Bound;
use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};

use super::coordinator::{TimerKey, Transaction, TransactionCoordinator};
use super::interface::ProducerIds;
use super::state::TransactionState;
use crate::timers::{Entry, Timer};

/// Number of transactional ids per slice.
const IDS_PER_SLICE: usize = 5_000;

/// The state of both scans.
#[derive(Debug, Default)]
pub(super) struct Scans {
    timed_out: Scan,
    expired: Scan,
}

#[derive(Debug, Default)]
struct Scan {
    timer: Timer,
    /// The last id scanned, while a scan is in progress.
    last: Option<Arc<str>>,
}

/// The result of scanning up to [`IDS_PER_SLICE`] transactional ids.
struct Slice {
    /// The ids that the scan looks for.
    found: Vec<Arc<str>>,
    /// The id after which the scan continues, or `None` if it has ended.
    last: Option<Arc<str>>,
}

impl TransactionCoordinator {
    /// Schedules the first scans.
    pub(super) fn schedule_scans(&mut self) {
        self.arm_timed_out(self.config.abort_timed_out_interval_ms);
        self.arm_expired(self.config.remove_expired_interval_ms);
    }

    fn arm_timed_out(&mut self, timeout_ms: i32) {
        let timer = &mut self.scans.timed_out.timer;
        self.timers.arm(timer, self.now.mono, timeout_ms.into(), || TimerKey::TimedOut);
    }

    fn arm_expired(&mut self, timeout_ms: i32) {
        let timer = &mut self.scans.expired.timer;
        self.timers.arm(timer, self.now.mono, timeout_ms.into(), || TimerKey::Expired);
    }

    /// Handles a popped entry of the timeout scan's timer, and scans the next slice if it is due.
    pub(super) fn on_timeout_scan_timer(&mut self, entry: &Entry, producer_ids: &mut dyn ProducerIds) {
        let timer = &mut self.scans.timed_out.timer;
        if !self.timers.is_due(timer, entry, TimerKey::TimedOut, self.now.mono) {
            return;
        }

        let after = self.scans.timed_out.last.take();
        let Slice { found, last } = self.scan_slice(after, Self::must_abort);
        if !has_bug(Bug::KeepAbandoned) {
            for id in found {
                self.fence_and_abort(&id, None, producer_ids);
            }
        }

        // The next slice follows after a millisecond, and the next scan after the interval.
        let next_ms = if last.is_some() { 1 } else { self.config.abort_timed_out_interval_ms };
        self.scans.timed_out.last = last;
        self.arm_timed_out(next_ms);
    }

    /// Aborts the open transactions that include a partition of the restored `topic`. Its leaders have
    /// aborted their records, so a commit would be acknowledged for only a part of such a transaction.
    pub(super) fn abort_transactions_of(&mut self, topic: &str, producer_ids: &mut dyn ProducerIds) {
        for transaction in self.transactions.values_mut() {
            let metadata = &transaction.metadata;
            if metadata.state == TransactionState::Ongoing
                && metadata.partitions.iter().any(|partition| *partition.topic == *topic)
            {
                transaction.spans_restore = true;
            }
        }

        // A transaction with a pending transition is left to the next scan, or to `end_txn` if its producer
        // tries to commit before that.
        let due = self
            .transactions
            .iter()
            .filter(|(_, transaction)| transaction.spans_restore && self.must_abort(transaction));
        for id in Vec::from_iter(due.map(|(id, _)| Arc::clone(id))) {
            self.fence_and_abort(&id, None, producer_ids);
        }
    }

    /// Handles a popped entry of the expiry scan's timer, and scans the next slice if it is due.
    pub(super) fn on_expiry_scan_timer(&mut self, entry: &Entry) {
        let timer = &mut self.scans.expired.timer;
        if !self.timers.is_due(timer, entry, TimerKey::Expired, self.now.mono) {
            return;
        }

        let after = self.scans.expired.last.take();

        // The idle time depends on the wall clock, so an untrusted clock ends this scan.
        if self.clock.check(self.now).trusted().is_none() {
            return self.arm_expired(self.config.remove_expired_interval_ms);
        }

        let Slice { found, last } = self.scan_slice(after, Self::is_expired);
        for id in found {
            self.write_tombstone(&id);
        }

        let next_ms = if last.is_some() { 1 } else { self.config.remove_expired_interval_ms };
        self.scans.expired.last = last;
        self.arm_expired(next_ms);
    }

    /// Returns the ids that satisfy `is_wanted`, in the slice that follows the id `after`.
    fn scan_slice(&self, after: Option<Arc<str>>, is_wanted: impl Fn(&Self, &Transaction) -> bool) -> Slice {
        let after = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut found = Vec::new();
        for (index, (id, transaction)) in self.transactions.range((after, Bound::Unbounded)).enumerate() {
            if is_wanted(self, transaction) {
                found.push(Arc::clone(id));
            }
            if index + 1 == IDS_PER_SLICE {
                return Slice { found, last: Some(Arc::clone(id)) };
            }
        }
        Slice { found, last: None }
    }

    /// Returns `true` if an open transaction has timed out or spans a restore, and can be aborted now.
    fn must_abort(&self, transaction: &Transaction) -> bool {
        let metadata = &transaction.metadata;
        transaction.pending.is_none()
            && metadata.state == TransactionState::Ongoing
            && !metadata.is_two_phase_commit()
            && (transaction.times_out_at < self.now.mono || transaction.spans_restore)
    }

    fn is_expired(&self, transaction: &Transaction) -> bool {
        let metadata = &transaction.metadata;
        let limit = self.now.wall.0.saturating_sub(self.config.transactional_id_expiration_ms.into());
        transaction.pending.is_none() && metadata.state.is_idle() && metadata.last_update_timestamp.0 <= limit
    }
}
