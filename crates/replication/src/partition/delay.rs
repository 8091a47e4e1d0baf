//! The time that a follower needs to confirm new records. It serves monitoring, and decides nothing.

use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;

/// A leader's measurement of one follower. It times one offset at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationDelay {
    /// The log end offset that is being timed, and the start of that measurement.
    awaited: Option<(Offset, Monotonic)>,
    /// The start and the end of the last complete measurement.
    completed: Option<(Monotonic, Monotonic)>,
}

impl ReplicationDelay {
    /// Returns the longer of the current wait, and the last complete one if that ended within `age_max`.
    /// Returns `None` if there is neither, as in an idle partition.
    #[must_use]
    pub fn recent(&self, age_max: Duration, now: Monotonic) -> Option<Duration> {
        let current = self.awaited.map(|(_, start)| now.since(start));
        let completed = self.completed.filter(|(_, end)| now.since(*end) <= age_max);
        current.max(completed.map(|(start, end)| end.since(start)))
    }

    /// Starts to time `leader_end`, which the follower lacks, unless an earlier offset is being timed.
    pub(super) fn maybe_start(&mut self, leader_end: Offset, now: Monotonic) {
        self.awaited.get_or_insert((leader_end, now));
    }

    /// Handles a fetch that confirms all records below `offset`.
    pub(super) fn on_fetch(&mut self, offset: Offset, leader_end: Offset, now: Monotonic) {
        if let Some((_, start)) = self.awaited.take_if(|(awaited, _)| *awaited <= offset) {
            self.completed = Some((start, now));
        }
        if offset < leader_end {
            self.maybe_start(leader_end, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_until_the_follower_confirms_and_then_expires() {
        let at = |seconds| Monotonic(0) + Duration::from_secs(seconds);
        let age_max = Duration::from_secs(5);
        let mut delay = ReplicationDelay::default();

        delay.maybe_start(Offset(5), at(10));
        delay.maybe_start(Offset(9), at(11));
        delay.on_fetch(Offset(4), Offset(9), at(11));
        assert_eq!(delay.recent(age_max, at(12)), Some(Duration::from_secs(2)));

        delay.on_fetch(Offset(9), Offset(9), at(13));
        assert_eq!(delay.recent(age_max, at(18)), Some(Duration::from_secs(3)));
        assert_eq!(delay.recent(age_max, at(19)), None);
    }
}
