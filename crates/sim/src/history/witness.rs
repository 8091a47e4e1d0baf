//! Checks that records read below the high watermark are the same on every replica and never change.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;

use super::{History, Logs, TopicPartition, Value};

/// Values by their offsets.
pub(super) type Witnessed = BTreeMap<TopicPartition, BTreeMap<i64, Value>>;

impl History {
    /// Records a read from any replica, and checks it against earlier reads.
    pub fn record_replica_read(&mut self, topic_partition: &TopicPartition, offset: i64, value: Value) {
        self.count("records witnessed", 1);
        let known = self.witnessed.entry(topic_partition.clone()).or_default().insert(offset, value);
        if let Some(known) = known.filter(|known| *known != value) {
            let detail = format!("{topic_partition:?} {offset} was {known}, and is {value}");
            self.fail("no two committed values at one offset", detail);
        }
    }

    /// Checks that every record that was read is still in the log.
    pub(super) fn check_witnessed(&mut self, logs: &Logs) {
        let mut gone = None;
        for (topic_partition, values) in &self.witnessed {
            let Some([records, _]) = logs.get(topic_partition) else { continue };
            let found: BTreeMap<i64, Value> =
                records.iter().map(|(offset, value, _)| (*offset, *value)).collect_map();

            let mut kept = values.range(self.audited_start(topic_partition)..);
            let lost = kept.find(|(offset, value)| found.get(offset) != Some(value));
            gone = gone
                .or(lost.map(|(offset, value)| format!("{value} was read at {topic_partition:?} {offset}")));
        }

        if let Some(detail) = gone {
            self.fail("records that were read are not lost", detail);
        }
    }
}
