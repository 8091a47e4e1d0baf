//! The schedule of the deletions of released records.

use std::time::Duration;

use ottla_protocol::key_hash::murmur2;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{Offset, TopicId};

/// Minimum time between two deletions.
const INTERVAL: Duration = Duration::from_secs(2);

/// Returns the `timeout_ms` with which a mirror must delete records of its copy `topic_id`.
///
/// DeleteRecords has no topic id, and a late request must not hit a new copy of the same name. Every negative
/// timeout means not to wait, so its other bits can carry a hash of the id.
#[must_use]
pub fn deletion_fence(topic_id: TopicId) -> i32 {
    i32::from_be_bytes(murmur2(&topic_id.0.0).to_be_bytes()) | i32::MIN
}

/// The deletions of one partition in one leader epoch. They outlast a failed release, because the log stays
/// the same.
#[derive(Debug)]
pub(super) struct Deletions {
    /// The start of the last checkpoint that is known to be committed.
    pub committed_start: Offset,
    /// `ottla.delay.retention.ms`
    retention: Duration,
    step: Step,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// No deletion is planned. The next one may start at `not_before`.
    Idle { not_before: Monotonic },
    /// The records before `before` are to be deleted at `until`.
    Waiting { before: Offset, until: Monotonic },
    /// The host has not reported the end of the deletion yet.
    InFlight,
}

impl Deletions {
    pub const fn new(retention: Duration) -> Self {
        Self { committed_start: Offset::ZERO, retention, step: Step::Idle { not_before: Monotonic(0) } }
    }

    /// Returns the offset before which the records must be deleted now.
    pub fn poll(&mut self, log_start: Offset, now: Monotonic) -> Option<Offset> {
        // Released records stay for the retention. A replica that begins at the new log start knows no
        // producer of the deleted records, and as a leader it would append a producer's late retry again. The
        // offset is chosen before the wait, so that every deleted record was released at least that long ago.
        if let Step::Idle { not_before } = self.step
            && log_start < self.committed_start
        {
            self.step =
                Step::Waiting { before: self.committed_start, until: not_before.max(now + self.retention) };
        }

        match self.step {
            // The last deletion took effect only after it had returned.
            Step::Waiting { before, .. } if before <= log_start => {
                self.on_finished(now);
                None
            }
            Step::Waiting { before, until } if until <= now => {
                self.step = Step::InFlight;
                Some(before)
            }
            _ => None,
        }
    }

    /// Ends a deletion. If it has failed, the log start shows that another is needed.
    pub fn on_finished(&mut self, now: Monotonic) {
        self.step = Step::Idle { not_before: now + INTERVAL };
    }
}
