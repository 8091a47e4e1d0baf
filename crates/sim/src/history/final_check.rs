//! The final check of a run: compares every log with the history.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;

use super::{Audited, Guarantee, History, Logs, TopicPartition, TransactionOutcome, Value};
use crate::workload::{INVOICES, ORDERS, PIPELINE_GROUP};

impl History {
    /// Compares the logs that the auditor read with the clients' observations.
    pub fn final_check(&mut self) {
        let mut logs = std::mem::take(&mut self.logs);

        // Records below the audited start may have expired between two reads, so they are ignored.
        for (topic_partition, reads) in &mut logs {
            let start = self.audited_start(topic_partition);
            for records in reads {
                records.retain(|(offset, ..)| *offset >= start);
            }
        }

        for (topic_partition, [everything, committed]) in &logs {
            self.check_log(topic_partition, everything);
            self.check_committed(topic_partition, everything, committed);
        }

        self.check_lost_writes(&logs);
        self.check_witnessed(&logs);
        self.check_transactions(&logs);
        self.check_groups(&logs);
        self.check_deliveries(&logs);
        self.check_pipeline(&logs);
    }

    /// Checks a log for duplicates, reordering and records of other partitions.
    fn check_log(&mut self, topic_partition: &TopicPartition, records: &[Audited]) {
        // The number and the offset of the latest record of each producer.
        let mut last: BTreeMap<u32, (u32, i64)> = BTreeMap::new();
        for (offset, value, _) in records {
            if self.sent.get(value).is_none_or(|sent| sent.topic_partition != *topic_partition) {
                self.fail(
                    "records stay where they were sent",
                    format!("{value} in {topic_partition:?} {offset}"),
                );
            }

            // Only an idempotent producer is protected from duplicates and reordering.
            if self.producers.get(value.producer as usize) != Some(&Guarantee::ExactlyOnce) {
                continue;
            }
            let before = last.insert(value.producer, (value.number, *offset));
            if let Some((number, at)) = before.filter(|(number, _)| *number >= value.number) {
                let rule = if number == value.number { "duplicate" } else { "producer order" };
                let detail =
                    format!("{topic_partition:?}: p{}-{number} at {at}, {value} at {offset}", value.producer);
                self.fail(rule, detail);
            }
        }
    }

    /// Checks that `read_committed` returns a subset of `read_uncommitted` that includes all
    /// non-transactional records.
    fn check_committed(
        &mut self,
        topic_partition: &TopicPartition,
        everything: &[Audited],
        committed: &[Audited],
    ) {
        let committed: BTreeSet<(i64, Value)> =
            committed.iter().map(|(offset, value, _)| (*offset, *value)).collect_set();
        let everything: BTreeSet<(i64, Value)> =
            everything.iter().map(|(offset, value, _)| (*offset, *value)).collect_set();

        if let Some(extra) = committed.difference(&everything).next() {
            self.fail(
                "both isolation levels read one log",
                format!("{topic_partition:?}: only committed has {extra:?}"),
            );
        }

        let is_non_transactional =
            |value: &Value| self.sent.get(value).is_some_and(|sent| sent.transaction.is_none());
        let hidden =
            everything.difference(&committed).find(|(_, value)| is_non_transactional(value)).copied();
        if let Some(hidden) = hidden {
            self.fail(
                "non-transactional records are visible",
                format!("{topic_partition:?}: {hidden:?} is hidden"),
            );
        }
    }

    /// Checks that every acknowledged record is at its acknowledged offset.
    fn check_lost_writes(&mut self, logs: &Logs) {
        let mut lost = None;
        for (topic_partition, offsets) in &self.acknowledged {
            let Some([records, _]) = logs.get(topic_partition) else { continue };
            let found: BTreeMap<i64, Value> =
                records.iter().map(|(offset, value, _)| (*offset, *value)).collect_map();
            for (offset, value) in offsets.range(self.audited_start(topic_partition)..) {
                if found.get(offset) != Some(value) {
                    let there = found.get(offset).map_or_else(|| "nothing".to_owned(), Value::to_string);
                    lost = lost.or(Some(format!("{value} at {topic_partition:?} {offset}, found {there}")));
                }
            }
        }

        // An acknowledgement need not have an offset. Such a record must be somewhere in the logs.
        let present: BTreeSet<Value> =
            logs.values().flat_map(|[records, _]| records.iter().map(|(_, value, _)| *value)).collect_set();
        let mut missing = self.sent.iter().filter(|(value, sent)| {
            let is_audited = logs.contains_key(&sent.topic_partition) && !self.is_expired(sent);
            sent.is_acknowledged && is_audited && !present.contains(value)
        });
        let missing = missing.next().map(|(value, sent)| format!("{value} of {:?}", sent.topic_partition));

        if let Some(detail) = lost.or(missing) {
            self.fail("lost write", detail);
        }
    }

    /// Checks that each transaction is atomic and has the outcome that its client received.
    fn check_transactions(&mut self, logs: &Logs) {
        let visible: BTreeSet<Value> =
            logs.values().flat_map(|[_, records]| records.iter().map(|(_, value, _)| *value)).collect_set();

        // Divide the acknowledged records of each transaction into the visible ones and the others.
        let mut parts: BTreeMap<usize, (Vec<Value>, Vec<Value>)> = BTreeMap::new();
        for (value, sent) in &self.sent {
            if let Some(number) = sent.transaction
                && sent.is_acknowledged
                && !self.is_expired(sent)
            {
                let (there, gone) = parts.entry(number).or_default();
                if visible.contains(value) { there.push(*value) } else { gone.push(*value) }
            }
        }

        for (number, (there, gone)) in parts {
            let outcome = self.transactions[number];
            if outcome == TransactionOutcome::Committed && !gone.is_empty() {
                let detail = format!("transaction {number} is committed without {}", gone[0]);
                self.fail("committed transactions are complete", detail);
            }
            if outcome == TransactionOutcome::Aborted && !there.is_empty() {
                self.fail("aborted read", format!("{} of transaction {number}", there[0]));
            }
            if !there.is_empty() && !gone.is_empty() {
                let detail = format!("transaction {number}: {} is there, {} is not", there[0], gone[0]);
                self.fail("torn transaction", detail);
            }
        }
    }

    /// Checks that no group committed past a record that it did not process.
    fn check_groups(&mut self, logs: &Logs) {
        let mut skipped = None;
        for ((group, topic_partition), commits) in &self.committed {
            let end = commits.last().map_or(0, |(_, end)| *end);
            let Some([_, records]) = logs.get(topic_partition) else { continue };

            let key = (group.clone(), topic_partition.clone());
            let processed = self.processed.get(&key);
            for (offset, value, _) in records.iter().take_while(|(offset, ..)| *offset < end) {
                if !processed.is_some_and(|processed| processed.contains(offset)) {
                    let detail =
                        format!("{group} committed {end} of {topic_partition:?} without {value} at {offset}");
                    skipped.get_or_insert(detail);
                }
            }
        }

        if let Some(detail) = skipped {
            self.fail("poll skip", detail);
        }
    }

    /// Checks that every order below the committed offset has exactly one invoice, and that no other order
    /// has one.
    fn check_pipeline(&mut self, logs: &Logs) {
        // The key of an invoice is the value of its order.
        let mut invoices: BTreeMap<Value, u32> = BTreeMap::new();
        for (_, [_, records]) in logs.iter().filter(|((topic, _), _)| topic == INVOICES) {
            for key in records.iter().filter_map(|(_, _, key)| *key) {
                *invoices.entry(key).or_default() += 1;
            }
        }

        // Each order takes its invoices out of the map, so those that remain have no order.
        let mut wrong = None;
        for (topic_partition, [_, orders]) in logs.iter().filter(|((topic, _), _)| topic == ORDERS) {
            let key = (PIPELINE_GROUP.to_owned(), topic_partition.clone());
            let end = self.committed_before(&key.0, &key.1, u64::MAX);
            for (offset, order, _) in orders {
                let count = invoices.remove(order).unwrap_or(0);
                if count != u32::from(*offset < end) {
                    let detail = format!(
                        "{order} at {topic_partition:?} {offset} has {count} invoices, {end} is committed"
                    );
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
