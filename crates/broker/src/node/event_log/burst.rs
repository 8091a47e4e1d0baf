//! Bursts of metadata changes, which are logged as one line for each kind.
//!
//! The changes of the first image after a quiet period are logged at once. Those of the following images are
//! collected until the next quiet period.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::time::Monotonic;

use super::CLUSTER_EVENT_TARGET;
use super::change::{Change, Kind, log_as};

/// Time without changes that ends a burst.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// Maximum delay of a line.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Maximum number of changes of one kind that get their own lines, and of the names in a summary.
const NAMES_MAX: usize = 10;

/// The changes that are not logged yet.
#[derive(Debug, Default)]
pub(super) struct Burst {
    kinds: BTreeMap<Kind, Changes>,
    /// Number of changes so far, which orders the lines.
    sequence: u64,
    /// `true` if the current image has added a change.
    has_new_changes: bool,
    /// The time at which the burst ends, unless another change comes first.
    quiet_at: Monotonic,
    /// The time of the oldest change.
    started_at: Option<Monotonic>,
}

/// The changes of one kind.
#[derive(Debug, Default)]
struct Changes {
    count: usize,
    last_sequence: u64,
    /// The first changes, each with its sequence number.
    first: Vec<(u64, Change)>,
    /// The first topics, each with the number of changes of its partitions.
    topics: Vec<(Arc<str>, usize)>,
}

/// One line of the log.
#[derive(Debug, PartialEq)]
pub(super) enum Line {
    Single(Kind, Change),
    Summary { kind: Kind, count: usize, topics: Option<String>, first: String },
}

impl Burst {
    /// Adds a change. `change` is called only if its values can appear in the log.
    pub fn add(&mut self, kind: Kind, change: impl FnOnce() -> Change) {
        self.sequence += 1;
        self.has_new_changes = true;

        let changes = self.kinds.entry(kind).or_default();
        changes.count += 1;
        changes.last_sequence = self.sequence;
        if changes.first.len() < NAMES_MAX {
            changes.first.push((self.sequence, change()));
        }
    }

    /// Like [`Self::add`], for a partition of `topic`.
    pub fn add_to_topic(&mut self, kind: Kind, topic: &Arc<str>, change: impl FnOnce() -> Change) {
        self.add(kind, change);
        let topics = &mut self.kinds.entry(kind).or_default().topics;
        if let Some((_, count)) = topics.iter_mut().find(|(name, _)| name == topic) {
            *count += 1;
        } else if topics.len() < NAMES_MAX {
            topics.push((Arc::clone(topic), 1));
        }
    }

    /// Ends the changes of one image. Returns `true` if they follow a quiet period, and are to be logged now.
    pub fn end_image(&mut self, now: Monotonic) -> bool {
        if !std::mem::take(&mut self.has_new_changes) {
            return false;
        }

        self.started_at.get_or_insert(now);
        let was_quiet = self.quiet_at <= now;
        self.quiet_at = now + QUIET_PERIOD;
        was_quiet
    }

    /// Returns the time at which the collected changes are to be logged.
    pub fn deadline(&self) -> Monotonic {
        self.started_at.map_or(Monotonic::NEVER, |started_at| self.quiet_at.min(started_at + DELAY_MAX))
    }

    /// Removes the collected changes, and returns their lines. A summary has the position of its last change.
    pub fn take_lines(&mut self) -> Vec<Line> {
        self.started_at = None;

        let mut lines = BTreeMap::new();
        for (kind, changes) in std::mem::take(&mut self.kinds) {
            if changes.count > NAMES_MAX {
                lines.insert(changes.last_sequence, changes.summary(kind));
            } else {
                lines.extend(changes.first.into_iter().map(|(at, change)| (at, Line::Single(kind, change))));
            }
        }
        lines.into_values().collect()
    }
}

impl Changes {
    /// Returns the one line for too many changes: their number, their topics, and the first few as examples.
    fn summary(&self, kind: Kind) -> Line {
        let mut topics: Vec<_> =
            self.topics.iter().map(|(name, count)| format!("{name} ({count})")).collect();
        let other_count = self.count - self.topics.iter().map(|(_, count)| count).sum::<usize>();
        if other_count > 0 {
            topics.push(format!("others ({other_count})"));
        }

        let first = self.first.iter().map(|(_, Change { subject, from, to, .. })| match (from, to) {
            (Some(from), Some(to)) => format!("{subject} {from}->{to}"),
            _ => subject.clone(),
        });

        // The topics already name what has changed, so a few partitions suffice as examples.
        let first: Vec<_> = first.take(if self.topics.is_empty() { NAMES_MAX } else { 3 }).collect();
        let topics = (!self.topics.is_empty()).then(|| topics.join(", "));
        Line::Summary { kind, count: self.count, topics, first: first.join(", ") }
    }
}

impl Line {
    pub fn log(&self) {
        match self {
            Self::Single(kind, change) => change.log(*kind),
            Self::Summary { kind, count, topics, first } => {
                log_as!(kind, count, topics = topics.as_deref(), first = first.as_str());
            }
        }
    }
}
