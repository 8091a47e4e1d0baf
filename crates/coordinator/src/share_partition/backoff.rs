//! The wait between a failed delivery and the next. It is not persisted, so a new leader delivers at once.
//!
//! Source: KIP-1395.

use std::time::Duration;

use ottla_protocol::key_hash::fingerprint;
use ottla_protocol::time::Monotonic;

use super::batch::{InFlightBatch, RecordState, Run};
use super::{SharePartition, count};

/// A group's `share.release.backoff.*` configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The wait after the first delivery.
    pub first: Duration,
    /// The longest wait.
    pub max: Duration,
    /// `true` if the wait doubles with each delivery.
    pub is_exponential: bool,
}

impl Backoff {
    /// Returns the wait of `run`. It varies by up to 20 %, so that records that fail together are not
    /// delivered again together.
    fn wait(self, run: &Run) -> Duration {
        let doublings = if self.is_exponential { (run.delivery_count - 1).clamp(0, 31) } else { 0 };

        // The variation is a hash of the offset and the delivery count, so it needs no random source.
        let seed = run.first.0.wrapping_mul(64).wrapping_add(run.delivery_count.into());
        let permille = 800 + (fingerprint(&seed.to_le_bytes()) % 401) as u32;
        (self.first.saturating_mul(1 << doublings).min(self.max) * permille / 1000).min(self.max)
    }
}

impl Run {
    /// Starts the backoff of records that have just become available after a failed delivery. Returns their
    /// number, or 0 if they need none.
    pub(super) fn back_off(&mut self, backoff: Option<Backoff>, now: Monotonic) -> u64 {
        let Some(backoff) = backoff else { return 0 };
        if self.state != RecordState::Available {
            return 0;
        }

        self.backoff_until = Some(now + backoff.wait(self));
        count(self.first, self.last).unsigned_abs()
    }

    /// Returns the time at which the lock or the backoff ends.
    pub(super) fn deadline(&self) -> Monotonic {
        self.backoff_until.unwrap_or(self.locked_until)
    }
}

impl SharePartition {
    /// Continues the backoffs of `previous`, the same share partition before it was loaded again. They end if
    /// the group's offsets were reset meanwhile.
    pub fn inherit_backoffs(&mut self, previous: &Self) {
        if previous.state_epoch != self.state_epoch {
            return;
        }

        let runs = previous.batches.values().flat_map(InFlightBatch::runs);
        for old in runs.filter(|run| run.backoff_until.is_some()) {
            let from = self.floor(old.first).map_or(old.first, |(key, _)| key);
            for batch in self.batches.range_mut(from..=old.last).map(|(_, batch)| batch) {
                for run in batch.split_range(old.first, old.last).iter_mut().filter(|run| run.is_available())
                {
                    run.backoff_until = old.backoff_until;
                }
                batch.is_divided |= batch.runs().len() > 1;
            }
            self.deadline = self.deadline.min(old.deadline());
        }
    }

    /// Ends the backoffs that are due. Returns `true` if a delayed fetch may now be able to acquire records.
    /// Call it before [`expire`](Self::expire), which moves the deadline.
    pub fn end_backoffs(&mut self, now: Monotonic) -> bool {
        if self.deadline > now {
            return false;
        }

        let mut has_ended = false;
        for run in self.batches.values_mut().flat_map(InFlightBatch::runs_mut) {
            has_ended |= run.backoff_until.take_if(|until| *until <= now).is_some();
        }
        self.may_have_available |= has_ended;
        has_ended
    }
}
