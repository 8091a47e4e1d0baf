//! The decision which records to write, without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Monotonic;
use ottla_reports::report::{NodeUsage, UsageKey, UsageRow, UsageTimeline};

/// Time between two saves of all changed rows.
const FULL_SAVE_INTERVAL: Duration = Duration::from_secs(3600);

/// The cause of a save.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The broker keeps running.
    Periodic,
    /// The broker shuts down.
    Stop,
}

/// The rows of this broker that the topic is known to have.
#[derive(Default)]
pub(super) struct Saved {
    rows: BTreeMap<UsageKey, UsageRow>,
    /// The incarnation ids of the other brokers' runs in this run's latest save.
    seen: BTreeSet<String>,
    /// The time of this run's latest save of all changed rows.
    full_save_at: Option<Monotonic>,
}

/// The records of one save of one broker.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub rows: Vec<UsageRow>,
    pub removed: Vec<UsageKey>,
    /// The new timeline, or `None` to remove it.
    pub timeline: Option<UsageTimeline>,
    /// The time of the save, if it has all changed rows.
    full_save_at: Option<Monotonic>,
}

impl Saved {
    pub fn new(stored: &NodeUsage) -> Self {
        let rows = stored.rows.iter().map(|row| (row.key.clone(), row.clone())).collect_map();
        Self { rows, ..Self::default() }
    }

    /// Returns the records to write now, if any: always the new rows and runs, and the other changes in the
    /// first save, every hour and at a stop.
    pub fn changes(&self, current: NodeUsage, occasion: Occasion, now: Monotonic) -> Option<Changes> {
        let NodeUsage { mut timeline, mut rows } = current;
        let is_due = self.full_save_at.is_none_or(|saved_at| now.since(saved_at) >= FULL_SAVE_INTERVAL);

        // If this record remains the last one of a broker that keeps running, the broker has crashed.
        if occasion == Occasion::Periodic
            && let Some(run) = timeline.runs.last_mut()
        {
            run.is_complete = false;
        }
        let has_new_run = timeline.seen.keys().any(|id| !self.seen.contains(id));
        let timeline = Some(timeline);

        if occasion == Occasion::Periodic && !is_due {
            rows.retain(|row| !self.rows.contains_key(&row.key));
            if rows.is_empty() && !has_new_run {
                return None;
            }
            return Some(Changes { rows, timeline, ..Changes::default() });
        }

        // The monitor has received all stored rows, so it has expired those that it lacks.
        let kept = rows.iter().map(|row| &row.key).collect_set();
        let removed = self.rows.keys().filter(|key| !kept.contains(key)).cloned().collect();

        rows.retain(|row| self.rows.get(&row.key) != Some(row));
        Some(Changes { rows, removed, timeline, full_save_at: Some(now) })
    }

    /// Records that all of `changes` was written.
    pub fn apply(&mut self, changes: Changes) {
        for key in &changes.removed {
            self.rows.remove(key);
        }
        self.rows.extend(changes.rows.into_iter().map(|row| (row.key.clone(), row)));
        self.seen = changes.timeline.into_iter().flat_map(|timeline| timeline.seen.into_keys()).collect_set();
        self.full_save_at = changes.full_save_at.or(self.full_save_at);
    }
}

/// Returns the record that replaces only the timeline of a broker.
pub(super) fn replacement(timeline: UsageTimeline) -> Changes {
    Changes { timeline: Some(timeline), ..Changes::default() }
}

/// Returns the tombstones of a removed broker, if all its records are from before `expiry_ms`.
pub(super) fn removal(stored: &NodeUsage, expiry_ms: i64) -> Option<Changes> {
    let has_recent_run = stored.timeline.runs.iter().any(|run| run.end_ms >= expiry_ms);
    let has_recent_row = stored.rows.iter().any(|row| row.last_seen_ms >= expiry_ms);
    let has_recent_restart = stored.timeline.expired_before_ms >= expiry_ms;
    if has_recent_run || has_recent_row || has_recent_restart {
        return None;
    }

    let removed = stored.rows.iter().map(|row| row.key.clone()).collect();
    Some(Changes { removed, ..Changes::default() })
}

#[cfg(test)]
mod tests {
    use ottla_reports::report::{SeenRun, UsageSubject};

    use super::*;

    /// Returns rows with these clients and times of their last use.
    fn usage(rows: &[(&str, i64)]) -> NodeUsage {
        let row = |&(client, last_seen_ms): &(&str, i64)| UsageRow {
            key: UsageKey {
                subject: UsageSubject::Overflow,
                principal: String::new(),
                client: client.to_owned(),
            },
            first_seen_ms: 0,
            last_seen_ms,
            address: None,
            software: None,
            days: BTreeMap::new(),
        };
        NodeUsage { rows: rows.iter().map(row).collect(), ..NodeUsage::default() }
    }

    #[test]
    fn new_rows_are_saved_at_once_and_other_changes_every_hour_and_at_a_stop() {
        let mut saved = Saved::new(&usage(&[("a", 1), ("old", 1)]));
        let mut save = |minute: u64, occasion, rows: &[(&str, i64)]| {
            let changes = saved.changes(usage(rows), occasion, Monotonic(minute * 60_000_000_000))?;
            let mut words: Vec<_> = changes.rows.iter().map(|row| format!("+{}", row.key.client)).collect();
            words.extend(changes.removed.iter().map(|key| format!("-{}", key.client)));
            saved.apply(changes);
            Some(words.join(" "))
        };

        assert_eq!(save(1, Occasion::Periodic, &[("a", 1)]).unwrap(), "-old");
        assert_eq!(save(2, Occasion::Periodic, &[("a", 2)]), None);
        assert_eq!(save(3, Occasion::Periodic, &[("a", 3), ("b", 3)]).unwrap(), "+b");
        assert_eq!(save(61, Occasion::Periodic, &[("a", 3), ("b", 3)]).unwrap(), "+a");
        assert_eq!(save(62, Occasion::Stop, &[("a", 3), ("b", 4)]).unwrap(), "+b");
    }

    #[test]
    fn new_run_of_another_broker_is_saved_at_once() {
        let mut saved = Saved { full_save_at: Some(Monotonic(0)), ..Saved::default() };
        let mut current = NodeUsage::default();
        current.timeline.seen.insert("b".to_owned(), SeenRun { node: 2, is_ottla: true, last_seen_ms: 0 });

        saved.apply(saved.changes(current.clone(), Occasion::Periodic, Monotonic(1)).unwrap());
        assert_eq!(saved.changes(current, Occasion::Periodic, Monotonic(2)), None);
    }

    #[test]
    fn removed_broker_keeps_its_records_until_all_have_expired() {
        let stored = usage(&[("a", 1), ("b", 5)]);
        assert_eq!(removal(&stored, 5), None);
        assert_eq!(removal(&stored, 6).unwrap().removed.len(), 2);
    }
}
