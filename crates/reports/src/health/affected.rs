//! A bounded summary of the partitions that a problem affects.

use crate::format::{count, plural};

/// Maximum number of partitions that are named.
const EXAMPLES_MAX: usize = 5;

/// The number of affected partitions, and the names of the first ones.
#[derive(Clone, Debug, Default)]
pub struct Affected {
    /// Number of affected partitions, including those that are not named.
    pub count: usize,
    examples: Vec<String>,
}

impl Affected {
    /// Counts a partition. `topic` is `None` if its name must not be revealed.
    pub fn add(&mut self, topic: Option<&str>, index: i32) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX
            && let Some(topic) = topic
        {
            self.examples.push(format!("{topic}-{index}"));
        }
    }

    /// Returns `true` if no partition is affected.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the topic of the first named partition, or a placeholder for a command.
    pub fn first_topic(&self) -> &str {
        self.examples.first().and_then(|name| name.rsplit_once('-')).map_or("TOPIC", |(topic, _)| topic)
    }

    /// Returns `1 partition` or `7 partitions`.
    pub fn total(&self) -> String {
        plural(self.count, "partition")
    }

    /// Returns `a-0, a-1 and 5 more`, or `None` if no partition is named.
    pub fn names(&self) -> Option<String> {
        if self.examples.is_empty() {
            return None;
        }

        let names = self.examples.join(", ");
        match self.count - self.examples.len() {
            0 => Some(names),
            rest => Some(format!("{names} and {} more", count(rest))),
        }
    }

    /// Returns the names as a sentence for the evidence of a finding.
    pub fn evidence(&self) -> String {
        format!("Affected: {}.", self.names().unwrap_or_else(|| self.total()))
    }
}
