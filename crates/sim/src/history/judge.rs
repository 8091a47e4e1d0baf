//! The last word on a seed: every log against everything that was promised.

use std::collections::{BTreeMap, BTreeSet};

use super::{Audited, Ending, History, Logs, Place, Promise, Value};
use crate::workload::{INVOICES, ORDERS, PIPELINE_GROUP};

impl History {
    /// Compares what the auditor found with what the clients know.
    pub fn judge(&mut self) {
        let logs = std::mem::take(&mut self.logs);
        for (place, [everything, committed]) in &logs {
            self.judge_log(place, everything);
            self.judge_committed(place, everything, committed);
        }
        self.judge_lost(&logs);
        self.judge_witnessed(&logs);
        self.judge_transactions(&logs);
        self.judge_groups(&logs);
        self.judge_deliveries(&logs);
        self.judge_pipeline(&logs);
    }

    /// Nothing twice, nothing out of order, nothing from elsewhere.
    fn judge_log(&mut self, place: &Place, records: &[Audited]) {
        let mut last: BTreeMap<u32, (u32, i64)> = BTreeMap::new();
        for (offset, value, _) in records {
            if self.sent.get(value).is_none_or(|sent| sent.place != *place) {
                self.fail("records stay where they were sent", format!("{value} in {place:?} {offset}"));
            }
            if self.producers.get(value.producer as usize) != Some(&Promise::ExactlyOnce) {
                continue;
            }
            let before = last.insert(value.producer, (value.number, *offset));
            if let Some((number, at)) = before.filter(|(number, _)| *number >= value.number) {
                let rule = if number == value.number { "duplicate" } else { "order of a producer" };
                let detail = format!("{place:?}: p{}-{number} at {at}, {value} at {offset}", value.producer);
                self.fail(rule, detail);
            }
        }
    }

    /// A reader of what is committed sees nothing that others do not, and everything that is in no transaction.
    fn judge_committed(&mut self, place: &Place, everything: &[Audited], committed: &[Audited]) {
        let committed: BTreeSet<(i64, Value)> =
            committed.iter().map(|(offset, value, _)| (*offset, *value)).collect();
        let everything: BTreeSet<(i64, Value)> =
            everything.iter().map(|(offset, value, _)| (*offset, *value)).collect();
        if let Some(extra) = committed.difference(&everything).next() {
            self.fail(
                "both isolation levels read one log",
                format!("{place:?}: only committed has {extra:?}"),
            );
        }
        let is_free = |value: &Value| self.sent.get(value).is_some_and(|sent| sent.transaction.is_none());
        let hidden = everything.difference(&committed).find(|(_, value)| is_free(value)).copied();
        if let Some(hidden) = hidden {
            self.fail("records of no transaction are committed", format!("{place:?}: {hidden:?} is hidden"));
        }
    }

    /// Everything acknowledged is where it was said to be.
    fn judge_lost(&mut self, logs: &Logs) {
        let mut lost = None;
        for (place, offsets) in &self.acknowledged {
            let Some([records, _]) = logs.get(place) else { continue };
            let found: BTreeMap<i64, Value> =
                records.iter().map(|(offset, value, _)| (*offset, *value)).collect();
            for (offset, value) in offsets {
                if found.get(offset) != Some(value) {
                    let there = found.get(offset).map_or_else(|| "nothing".to_owned(), Value::to_string);
                    lost = lost.or(Some(format!("{value} at {place:?} {offset}, where {there} is")));
                }
            }
        }
        let present: BTreeSet<Value> =
            logs.values().flat_map(|[records, _]| records.iter().map(|(_, value, _)| *value)).collect();
        let mut missing = self.sent.iter().filter(|(value, sent)| {
            sent.is_acknowledged && logs.contains_key(&sent.place) && !present.contains(value)
        });
        let missing = missing.next().map(|(value, sent)| format!("{value} of {:?}", sent.place));
        if let Some(detail) = lost.or(missing) {
            self.fail("lost write", detail);
        }
    }

    /// All of a transaction or nothing, and what its client was told.
    fn judge_transactions(&mut self, logs: &Logs) {
        let visible: BTreeSet<Value> =
            logs.values().flat_map(|[_, records]| records.iter().map(|(_, value, _)| *value)).collect();
        let mut parts: BTreeMap<usize, (Vec<Value>, Vec<Value>)> = BTreeMap::new();
        for (value, sent) in &self.sent {
            if let Some(number) = sent.transaction.filter(|_| sent.is_acknowledged) {
                let (there, gone) = parts.entry(number).or_default();
                if visible.contains(value) { there.push(*value) } else { gone.push(*value) }
            }
        }
        for (number, (there, gone)) in parts {
            let ending = self.transactions[number];
            if ending == Ending::Committed && !gone.is_empty() {
                let detail = format!("transaction {number} is committed without {}", gone[0]);
                self.fail("committed transactions are whole", detail);
            }
            if ending == Ending::Aborted && !there.is_empty() {
                self.fail("aborted read", format!("{} of transaction {number}", there[0]));
            }
            if !there.is_empty() && !gone.is_empty() {
                let detail = format!("transaction {number}: {} is there, {} is not", there[0], gone[0]);
                self.fail("torn transaction", detail);
            }
        }
    }

    /// No group has passed over a record.
    fn judge_groups(&mut self, logs: &Logs) {
        let mut skipped = None;
        for ((group, place), commits) in &self.committed {
            let end = commits.last().map_or(0, |(_, end)| *end);
            let Some([_, records]) = logs.get(place) else { continue };
            let key = (group.clone(), place.clone());
            let processed = self.processed.get(&key);
            for (offset, value, _) in records.iter().take_while(|(offset, ..)| *offset < end) {
                if !processed.is_some_and(|processed| processed.contains(offset)) {
                    let detail = format!("{group} committed {end} of {place:?} without {value} at {offset}");
                    skipped.get_or_insert(detail);
                }
            }
        }
        if let Some(detail) = skipped {
            self.fail("poll skip", detail);
        }
    }

    /// Every order up to the committed offset has exactly one invoice, and no other has any.
    fn judge_pipeline(&mut self, logs: &Logs) {
        let mut invoices: BTreeMap<Value, u32> = BTreeMap::new();
        for (_, [_, records]) in logs.iter().filter(|((topic, _), _)| topic == INVOICES) {
            for key in records.iter().filter_map(|(_, _, key)| *key) {
                *invoices.entry(key).or_default() += 1;
            }
        }
        let mut wrong = None;
        for (place, [_, orders]) in logs.iter().filter(|((topic, _), _)| topic == ORDERS) {
            let key = (PIPELINE_GROUP.to_owned(), place.clone());
            let end = self.committed_before(&key.0, &key.1, u64::MAX);
            for (offset, order, _) in orders {
                let count = invoices.remove(order).unwrap_or(0);
                if count != u32::from(*offset < end) {
                    let detail =
                        format!("{order} at {place:?} {offset} has {count} invoices, {end} is committed");
                    wrong.get_or_insert(detail);
                }
            }
        }
        if let Some(detail) = wrong {
            self.fail("exactly-once sums", detail);
        }
        if let Some((order, _)) = invoices.first_key_value() {
            self.fail("exactly-once sums", format!("an invoice for {order}, which is no order"));
        }
    }
}
