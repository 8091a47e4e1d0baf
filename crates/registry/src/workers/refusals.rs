//! The inputs that have exceeded a limit alone in a new worker. They are refused without a worker for a
//! while.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::Hash;
use super::worker::Limit;

/// Time for which a refusal is remembered.
const RETENTION: Duration = Duration::from_secs(600);
/// Maximum number of refusals. Beyond it, the oldest is forgotten early.
const COUNT_MAX: usize = 10_000;

/// The input that has exceeded a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Culprit {
    /// A schema, when it was parsed.
    Schema(Hash),
    /// An input of an operation. The hash of the operation covers its schemas.
    Input { operation: Hash, input: Hash },
}

#[derive(Default)]
pub(super) struct Refusals {
    limits: BTreeMap<Culprit, Limit>,
    /// The keys of `limits`, each with the time at which it expires, in that order.
    expiries: VecDeque<(Instant, Culprit)>,
}

impl Refusals {
    pub fn insert(&mut self, culprit: Culprit, limit: Limit, now: Instant) {
        if self.limits.insert(culprit, limit).is_none() {
            self.expiries.push_back((now + RETENTION, culprit));
        }
        self.expire(now);
    }

    /// Forgets the refusals that have expired, and the oldest ones beyond [`COUNT_MAX`].
    pub fn expire(&mut self, now: Instant) {
        while let Some(&(expiry, culprit)) = self.expiries.front()
            && (expiry <= now || self.expiries.len() > COUNT_MAX)
        {
            self.expiries.pop_front();
            self.limits.remove(&culprit);
        }
        debug_assert_eq!(self.limits.len(), self.expiries.len());
    }

    pub fn get(&self, culprit: Culprit) -> Option<Limit> {
        self.limits.get(&culprit).copied()
    }

    /// Returns `true` if any input of `operation` is refused. Otherwise its inputs need not be hashed.
    pub fn has_input_of(&self, operation: Hash) -> bool {
        let first = Culprit::Input { operation, input: [0; 32] };
        let last = Culprit::Input { operation, input: [u8::MAX; 32] };
        self.limits.range(first..=last).next().is_some()
    }

    pub fn count(&self) -> usize {
        self.limits.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_covers_one_input_for_ten_minutes() {
        let now = Instant::now();
        let culprit = Culprit::Input { operation: [1; 32], input: [2; 32] };
        let mut refusals = Refusals::default();
        refusals.insert(culprit, Limit::Stack, now);

        refusals.expire(now + Duration::from_secs(599));
        assert_eq!(refusals.get(culprit), Some(Limit::Stack));
        assert_eq!(refusals.get(Culprit::Input { operation: [1; 32], input: [3; 32] }), None);
        assert!(refusals.has_input_of([1; 32]));
        assert!(!refusals.has_input_of([2; 32]));

        refusals.expire(now + Duration::from_secs(600));
        assert_eq!(refusals.get(culprit), None);
    }
}
