//! Conditional append: the conditions of a batch, and the recent writes that decide them
//! (docs/design/groups.md#queue-features).

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::key_hash::fingerprint;
use ottla_protocol::record::RecordView;
use ottla_protocol::record::queue_headers::{self, EXPECTED_OFFSET, KEY_UNCHANGED_SINCE};
use ottla_protocol::types::Offset;

use crate::validation::RejectedRecord;

/// Number of slots to which keys are mapped. Keys that share a slot can cause false conflicts.
pub const KEY_SLOTS: usize = 4096;

/// Returns `true` if `message` reports a condition that does not hold. In a response, only the message
/// distinguishes such a conflict from an invalid record.
#[must_use]
pub fn is_conflict_message(message: &str) -> bool {
    let Some((header, rest)) = message.split_once(" is ") else { return false };
    let Some((offset, _)) = rest.split_once(", but ") else { return false };
    [EXPECTED_OFFSET, KEY_UNCHANGED_SINCE].contains(&header) && offset.parse::<i64>().is_ok()
}

/// The value of a condition's header, which is an offset, and the index of its record in the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Condition {
    offset: i64,
    index: i32,
}

/// The conditions and the keys of one batch. Its size is bounded by [`KEY_SLOTS`], whatever the batch's.
#[derive(Debug, Default)]
pub struct Conditions {
    /// The first `ottla-expected-offset`. The others agree with it.
    expected: Option<Condition>,
    /// The lowest `ottla-key-unchanged-since` of each slot.
    unchanged_since: BTreeMap<usize, Condition>,
    /// The highest `ottla-key-unchanged-since` of the batch. It must not exceed the log end offset.
    highest: Option<Condition>,
    /// For each slot, the index of the batch's last record whose key maps to it.
    writes: BTreeMap<usize, i32>,
}

/// Builder of [`Conditions`], which visits the records of a batch in order.
#[derive(Debug, Default)]
pub(crate) struct ConditionsBuilder {
    conditions: Conditions,
    /// The fingerprints of the keys so far. They are compared instead of the slots: two different keys of one
    /// batch that share a slot would otherwise make every retry of that batch fail.
    keys: BTreeSet<u64>,
}

impl ConditionsBuilder {
    /// Adds the conditions and the key of the record at `index` in its batch.
    ///
    /// Errors: the reason why the record's conditions are malformed, or can never hold.
    pub fn add(&mut self, index: i32, record: &RecordView<'_>) -> Result<(), String> {
        let condition = |name| {
            let offset = queue_headers::number(record.headers, name).map_err(|error| error.to_string())?;
            Ok::<_, String>(offset.map(|offset| Condition { offset, index }))
        };
        let conditions = &mut self.conditions;
        let key = record.key.map(fingerprint);

        // The records of a batch get consecutive offsets. For example, if record 0 expects offset 10, record
        // 2 can only expect offset 12.
        if let Some(own) = condition(EXPECTED_OFFSET)? {
            let first = *conditions.expected.get_or_insert(own);
            if own.offset - first.offset != i64::from(own.index - first.index) {
                return Err(format!(
                    "{EXPECTED_OFFSET} is {}, but an earlier record of the same batch expects the offset {}",
                    own.offset, first.offset
                ));
            }
        }

        // If an earlier record of the batch has the same key, that record changes the key, and the condition
        // can never hold.
        let is_repeated = key.is_some_and(|key| !self.keys.insert(key));
        if let Some(own) = condition(KEY_UNCHANGED_SINCE)? {
            let key =
                key.ok_or_else(|| format!("a record with the header {KEY_UNCHANGED_SINCE} needs a key"))?;
            if is_repeated {
                return Err(format!(
                    "{KEY_UNCHANGED_SINCE} is {}, but an earlier record of the same batch has the key",
                    own.offset
                ));
            }

            // Of the conditions in one slot, the lowest offset is the first to fail.
            let lowest = conditions.unchanged_since.entry(slot_of(key)).or_insert(own);
            *lowest = own.min(*lowest);
            conditions.highest = conditions.highest.max(Some(own));
        }

        if let Some(key) = key {
            conditions.writes.insert(slot_of(key), index);
        }
        Ok(())
    }

    pub fn build(self) -> Conditions {
        self.conditions
    }
}

impl Conditions {
    /// Returns the index of a record with a condition, if the batch has any.
    #[must_use]
    pub fn any_index(&self) -> Option<i32> {
        self.expected.or(self.highest).map(|condition| condition.index)
    }
}

/// For each key, an offset from which no record of one log has that key.
#[derive(Debug)]
pub struct KeyWrites {
    /// The offset after the last write of each slot. With fewer than [`KEY_SLOTS`], slots are merged.
    ends: Box<[Offset]>,
}

impl KeyWrites {
    /// Creates the table of a log whose keys before `log_end_offset` are unknown. Any `slot_count` from 1 is
    /// safe; a smaller one causes more false conflicts.
    #[must_use]
    pub fn new(log_end_offset: Offset, slot_count: usize) -> Self {
        assert!(slot_count > 0, "a table of key writes has no slots");
        Self { ends: vec![log_end_offset; slot_count].into() }
    }

    /// Returns a record whose condition fails if its batch is appended at `log_end_offset`.
    #[must_use]
    pub fn find_conflict(&self, conditions: &Conditions, log_end_offset: Offset) -> Option<RejectedRecord> {
        let conflict = |condition: Condition, message: String| {
            debug_assert!(is_conflict_message(&message), "{message}");
            Some(RejectedRecord { batch_index: condition.index, message })
        };

        if let Some(expected) = conditions.expected {
            let wanted = expected.offset;
            let actual = log_end_offset.plus(expected.index.into());
            if wanted != actual.0 {
                return conflict(
                    expected,
                    format!("{EXPECTED_OFFSET} is {wanted}, but the record would get the offset {actual}"),
                );
            }
        }

        // No client can have read up to an offset that the log has not reached.
        if let Some(highest) = conditions.highest
            && highest.offset > log_end_offset.0
        {
            let offset = highest.offset;
            return conflict(
                highest,
                format!("{KEY_UNCHANGED_SINCE} is {offset}, but the partition ends at {log_end_offset}"),
            );
        }

        // A condition fails if any key of its slot has been written at or after its offset. That may have
        // been another key, so the message says "may have changed".
        let mut ends = conditions
            .unchanged_since
            .iter()
            .map(|(slot, condition)| (*condition, self.ends[slot % self.ends.len()]));
        let (failed, end) = ends.find(|(condition, end)| condition.offset < end.0)?;
        conflict(
            failed,
            format!(
                "{KEY_UNCHANGED_SINCE} is {}, but the key may have changed since: read up to the offset {end}, and \
                 try again",
                failed.offset
            ),
        )
    }

    /// Records the keys of a batch that was appended at `base_offset`.
    pub fn record(&mut self, conditions: &Conditions, base_offset: Offset) {
        for (slot, index) in &conditions.writes {
            let end = &mut self.ends[slot % self.ends.len()];
            *end = base_offset.plus(i64::from(*index) + 1).max(*end);
        }
    }
}

fn slot_of(fingerprint: u64) -> usize {
    (fingerprint % KEY_SLOTS as u64) as usize
}
