//! The views that a loading coordinator can get of a compacted log.

use std::collections::BTreeMap;

use ottla_coordinator::group::{BatchContents, Record};
use ottla_protocol::types::Offset;

use super::dice::Dice;
use crate::host::records_of;

pub type Log = Vec<(Offset, BatchContents)>;

/// Returns the records of `log` that remain after a cleaning, each in a batch of its own.
///
/// The cleaner maps the keys up to some record, which may lie within a batch. It then replaces the segments
/// one by one. So a load that runs at the same time can read old segments before and after cleaned ones.
pub fn compact(log: &Log, dice: &mut Dice) -> Log {
    let records = log.iter().flat_map(|(base_offset, contents)| {
        (0..).zip(records_of(contents)).map(|(index, record)| (base_offset.plus(index), record))
    });
    let records: Vec<(Offset, &Record)> = records.collect();

    let mut up_to = |end: usize| if dice.chance(50) { end } else { dice.below(end + 1) };
    let mapped_end = up_to(records.len());
    let cleaned_end = up_to(mapped_end);
    let cleaned_start = cleaned_end - up_to(cleaned_end);
    let expired_end = up_to(cleaned_end);

    let mut first = BTreeMap::new();
    let mut last = BTreeMap::new();
    for (position, (_, record)) in records[..mapped_end].iter().enumerate() {
        first.entry(&record.key).or_insert(position);
        last.insert(&record.key, position);
    }

    let mut compacted = Log::new();
    for (position, (offset, record)) in records.iter().enumerate() {
        if (cleaned_start..cleaned_end).contains(&position) {
            let is_superseded = last[&record.key] > position;
            // A tombstone expires long after the cleaning that removed the earlier values of its key.
            let is_expired =
                record.value.is_none() && position < expired_end && first[&record.key] >= cleaned_start;
            if is_superseded || is_expired {
                continue;
            }
        }
        compacted.push((*offset, BatchContents::Records(vec![(*record).clone()])));
    }
    compacted
}
