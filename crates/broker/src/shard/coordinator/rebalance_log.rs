//! The log lines of rebalances, with a rate limit for each group and one for the shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{RebalanceEvent, shorten};
use ottla_protocol::time::Monotonic;

/// The period of the limits.
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of lines of the shard in one window.
const LINES_MAX: usize = 30;
/// Maximum number of lines of one group in one window.
const GROUP_LINES_MAX: usize = 10;
/// Maximum size of a group id in a line, in bytes.
const GROUP_ID_SIZE_MAX: usize = 255;

/// The lines of the current window.
#[derive(Default)]
pub(super) struct RebalanceLog {
    window_ends_at: Monotonic,
    /// Number of lines by group.
    counts: BTreeMap<Arc<str>, usize>,
    /// Number of events without a line, since the last line.
    suppressed: u64,
}

impl RebalanceLog {
    pub fn log(&mut self, group: &Arc<str>, event: &RebalanceEvent, now: Monotonic) {
        let Some(suppressed) = self.allow(group, now) else { return };

        let member = event.member.as_ref();
        tracing::info!(
            group = &*shorten(group, GROUP_ID_SIZE_MAX),
            cause = event.cause.text(),
            member = member.map(|member| &*member.id),
            instance_id = member.and_then(|member| member.instance_id.as_deref()),
            client_id = member.map(|member| &*member.client_id),
            host = member.map(|member| &*member.host),
            epoch = event.epoch,
            reason = event.reason.as_deref(),
            suppressed = (suppressed > 0).then_some(suppressed),
            "{}",
            if event.has_new_epoch { "group rebalance" } else { "group member replaced without a rebalance" }
        );
    }

    /// Counts an event. If it is to be logged, returns the number of events suppressed since the last line.
    fn allow(&mut self, group: &Arc<str>, now: Monotonic) -> Option<u64> {
        if self.window_ends_at <= now {
            self.window_ends_at = now + WINDOW;
            self.counts.clear();
        }

        let is_group_full = self.counts.get(group).is_some_and(|count| *count >= GROUP_LINES_MAX);
        if is_group_full || self.counts.values().sum::<usize>() >= LINES_MAX {
            self.suppressed += 1;
            return None;
        }

        *self.counts.entry(Arc::clone(group)).or_default() += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_group_cannot_use_up_the_lines_of_the_shard() {
        let mut log = RebalanceLog::default();
        let mut lines = |group: &str| (0..100).filter_map(|_| log.allow(&group.into(), Monotonic(0))).count();
        assert_eq!(["a", "b", "c", "d"].map(&mut lines), [10, 10, 10, 0]);
        assert_eq!(log.allow(&"d".into(), Monotonic(0) + WINDOW), Some(190));
    }
}
