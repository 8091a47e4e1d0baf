//! Faulty variants of the partition leader's rules, which the cluster simulation must detect.
//!
//! Each one returns `None` unless its bug is planted.

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::Offset;

use super::{Follower, Leader};

impl Follower {
    pub(super) fn faulty_is_eligible(&self) -> Option<bool> {
        has_bug(Bug::ForgetFence).then_some(self.fetch_broker_epoch.is_some())
    }
}

impl Leader {
    pub(super) fn faulty_commit(&mut self, committed: Offset) -> Option<()> {
        has_bug(Bug::HighWatermarkTooFar).then(|| {
            self.high_watermark = self.high_watermark.max(committed.next().min(self.log_end));
        })
    }
}
