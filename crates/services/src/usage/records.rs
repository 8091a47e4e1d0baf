//! The records of `__ottla.usage`. Keys and values are JSON.
//!
//! | key | value |
//! |---|---|
//! | `{"node":1,"row":{...}}` | a [`UsageRow`] |
//! | `{"node":1,"row":null}` | the broker's [`UsageTimeline`] |

use std::collections::BTreeMap;

use anyhow::ensure;
use ottla_client::Record;
use ottla_metadata::topic_name::USAGE;
use ottla_reports::report::{NodeUsage, UsageKey, UsageRow, UsageTimeline};
use serde::{Deserialize, Serialize};

/// Maximum size in bytes of the keys and values that a replay keeps.
const REPLAY_SIZE_MAX: usize = 256 << 20;

/// The key of a record.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RecordKey {
    pub node: i32,
    /// The row, or `None` for the timeline.
    pub row: Option<UsageKey>,
}

/// The latest values of the records that were read.
#[derive(Default)]
pub(super) struct Replay {
    values: BTreeMap<RecordKey, StoredValue>,
    /// The sum of `record_size` in `values`.
    size: usize,
    /// The time up to which records may be missing, or 0 if none are.
    skipped_until_ms: i64,
}

struct StoredValue {
    json: Vec<u8>,
    record_size: usize,
}

impl RecordKey {
    /// Returns a record with this key, which is a tombstone until it gets a value.
    pub fn record(&self) -> serde_json::Result<Record> {
        Ok(Record::new(USAGE).partition(0).key(serde_json::to_vec(self)?))
    }
}

impl Replay {
    /// Applies a record if `includes` accepts its broker. It skips a key of an unknown form, which a later
    /// version may have written.
    ///
    /// Errors: the records exceed [`REPLAY_SIZE_MAX`].
    pub fn add(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        includes: &dyn Fn(i32) -> bool,
    ) -> anyhow::Result<()> {
        let Ok(parsed) = serde_json::from_slice::<RecordKey>(key) else { return Ok(()) };
        if !includes(parsed.node) {
            return Ok(());
        }

        if let Some(replaced) = self.values.remove(&parsed) {
            self.size -= replaced.record_size;
        }
        if let Some(value) = value {
            let record_size = key.len() + value.len();
            self.size += record_size;
            self.values.insert(parsed, StoredValue { json: value.to_vec(), record_size });
        }

        ensure!(self.size <= REPLAY_SIZE_MAX, "{USAGE} has more than {} MiB to load", REPLAY_SIZE_MAX >> 20);
        Ok(())
    }

    /// Notes an unreadable batch that was written at `written_ms`. It may have had any broker's rows, so
    /// each history starts after it. A later replay thus finds the same start.
    pub fn skip(&mut self, written_ms: i64) {
        self.skipped_until_ms = self.skipped_until_ms.max(written_ms);
    }

    /// Returns the usage by broker id.
    pub fn finish(self) -> BTreeMap<i32, NodeUsage> {
        let mut nodes: BTreeMap<i32, NodeUsage> = BTreeMap::new();
        for (key, value) in self.values {
            let usage = nodes.entry(key.node).or_default();
            let Some(row_key) = key.row else {
                usage.timeline = serde_json::from_slice::<UsageTimeline>(&value.json)
                    .unwrap_or_else(|_| UsageTimeline::unreadable());
                continue;
            };

            match serde_json::from_slice::<UsageRow>(&value.json) {
                Ok(row) if row.key == row_key => usage.rows.push(row),
                // Without its runs, the broker's history is a gap. The timeline sorts before the rows.
                _ => usage.timeline.runs.clear(),
            }
        }

        for NodeUsage { timeline, .. } in nodes.values_mut() {
            timeline.expired_before_ms = timeline.expired_before_ms.max(self.skipped_until_ms);
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_or_future_timeline_restarts_the_history_once() {
        let future = r#"{"runs":[],"expired_before_ms":0,
            "seen":{"a":{"node":2,"is_ottla":true,"last_seen_ms":900000000}}}"#;
        for value in ["garbage", future] {
            let mut replay = Replay::default();
            replay.add(br#"{"node":1,"row":null}"#, Some(value.as_bytes()), &|_| true).unwrap();
            let mut timeline = replay.finish().remove(&1).unwrap().timeline;

            assert!(timeline.restart_if_in_future(5));
            assert!(!timeline.restart_if_in_future(6));
            assert_eq!(timeline, UsageTimeline { expired_before_ms: 5, ..UsageTimeline::default() });
        }
    }
}
