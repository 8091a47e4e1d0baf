//! The rate limit of every log statement, so that no client, retry loop or mass failure can flood the log.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Maximum number of lines that one statement logs in an [`INTERVAL`], on all threads together.
const LINES_MAX: u64 = 50;
pub(super) const INTERVAL: Duration = Duration::from_secs(10);

/// The current interval of each statement that has logged recently.
#[derive(Default)]
pub(super) struct RateLimit(BTreeMap<&'static str, Window>);

struct Window {
    ends_at: Instant,
    /// Number of lines in this interval, including the suppressed ones.
    count: u64,
    /// The message of the first suppressed line.
    message: Option<String>,
}

impl RateLimit {
    /// Counts a line, and returns `true` if it is to be logged. `statement` is its position in the source.
    pub fn admit(&mut self, statement: &'static str, message: impl FnOnce() -> String, now: Instant) -> bool {
        let new = || Window { ends_at: now + INTERVAL, count: 0, message: None };
        let window = self.0.entry(statement).or_insert_with(new);

        // An interval with suppressed lines lasts until they are reported.
        if window.ends_at <= now && window.message.is_none() {
            *window = new();
        }

        window.count += 1;
        if window.count > LINES_MAX {
            window.message.get_or_insert_with(message);
        }
        window.count <= LINES_MAX
    }

    /// Removes the intervals that have ended. Returns the message and the number of their suppressed lines.
    pub fn take_ended(&mut self, now: Instant) -> Vec<(String, u64)> {
        let ended = self.0.extract_if(.., |_, window| window.ends_at <= now);
        ended.filter_map(|(_, window)| Some((window.message?, window.count - LINES_MAX))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_one_statement_is_limited_and_counted() {
        let mut limit = RateLimit::default();
        let start = Instant::now();
        assert_eq!((0..1_000).filter(|_| limit.admit("a.rs:1", || "flood".to_owned(), start)).count(), 50);
        assert!(limit.admit("a.rs:2", String::new, start));
        assert_eq!(limit.take_ended(start + INTERVAL / 2), []);
        assert_eq!(limit.take_ended(start + INTERVAL), [("flood".to_owned(), 950)]);
        assert!(limit.admit("a.rs:1", String::new, start + INTERVAL));
    }
}
