//! The reports of logs for an election by comparison (docs/design/durability.md#election-by-comparison).
//!
//! The shards report each log once. The control plane sends the reports in batches, because a broker may have
//! 100,000 of them. It repeats each until the metadata has it, because a controller may fail meanwhile.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::assign_replicas_to_dirs_request::PartitionData;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, PartitionId};

use crate::message::ReportedLog;
use crate::node::Node;

/// Maximum number of reports that one step examines, and so of those in one request.
const STEP_SIZE: usize = 1000;
/// Minimum time between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(20);
/// Time after which a report that the metadata lacks is sent again, and between two such requests.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The reports that the metadata does not have yet.
#[derive(Debug, Default)]
pub(in crate::node) struct LogReports {
    /// The latest report of each partition. Its id is in exactly one of the queues.
    reports: BTreeMap<PartitionId, ReportedLog>,
    unsent: VecDeque<PartitionId>,
    /// The others, with the time of their retry, earliest first.
    sent: VecDeque<(Monotonic, PartitionId)>,
    next_step: Monotonic,
}

impl LogReports {
    /// Adds reports, which replace earlier ones of their partitions.
    pub fn add(&mut self, logs: Vec<ReportedLog>) {
        for log in logs {
            if self.reports.insert(log.partition, log).is_none() {
                self.unsent.push_back(log.partition);
            }
        }
    }

    /// Returns the time at which [`Self::take_due`] has work.
    pub fn deadline(&self) -> Monotonic {
        if !self.unsent.is_empty() {
            return self.next_step;
        }
        self.sent.front().map_or(Monotonic::NEVER, |(retry_at, _)| self.next_step.max(*retry_at))
    }

    /// Returns the reports to send now, and forgets the due ones for which `is_wanted` is false.
    fn take_due(&mut self, now: Monotonic, is_wanted: impl Fn(&ReportedLog) -> bool) -> Vec<ReportedLog> {
        let mut due = Vec::new();
        if self.deadline() > now {
            return due;
        }

        // Repeated requests must not fill the queue to a controller that is slow or absent.
        let is_retry = self.unsent.is_empty();
        for _ in 0..STEP_SIZE {
            let retried = || self.sent.pop_front_if(|(retry_at, _)| *retry_at <= now).map(|(_, id)| id);
            let Some(id) = self.unsent.pop_front().or_else(retried) else { break };

            let log = self.reports[&id];
            if is_wanted(&log) {
                self.sent.push_back((now + RETRY_INTERVAL, id));
                due.push(log);
            } else {
                self.reports.remove(&id);
            }
        }

        self.next_step = now + if is_retry && !due.is_empty() { RETRY_INTERVAL } else { STEP_INTERVAL };
        due
    }
}

impl ReportedLog {
    /// Returns the report as an entry of AssignReplicasToDirs.
    #[must_use]
    pub fn to_entry(&self) -> PartitionData {
        PartitionData {
            partition_index: self.partition.partition,
            ottla_leader_epoch: self.leader_epoch.0,
            ottla_condition: self.condition.value(),
            ottla_last_epoch: self.report.last_epoch.0,
            ottla_end_offset: self.report.end_offset.0,
            ottla_high_watermark: self.report.high_watermark.0,
            ottla_has_holes: self.report.has_holes,
        }
    }

    /// Returns `true` if `image` waits for this report of the broker `id`. A controller of Apache Kafka would
    /// take the report for an assignment, so its directory must still be the current one.
    fn is_awaited_in(&self, image: &MetadataImage, id: BrokerId) -> bool {
        image.topics.partition(self.partition).is_some_and(|partition| {
            partition.awaits_report_of(id)
                && partition.leader_epoch == self.leader_epoch
                && partition.directory(id) == Some(self.directory)
        })
    }
}

impl Node {
    /// Sends the reports that are due to the controller.
    pub(in crate::node) fn send_log_reports(&mut self) {
        let id = self.identity.node_id;
        let due = self.log_reports.take_due(self.now.mono, |log| log.is_awaited_in(&self.published, id));
        if !due.is_empty() {
            self.send_assignments(
                due.iter().map(|log| (log.directory, log.partition.topic_id, log.to_entry())),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::{LogCondition, LogReport};
    use ottla_protocol::types::{DirectoryId, LeaderEpoch, Offset, TopicId, Uuid};

    use super::*;

    fn log(partition: i32) -> ReportedLog {
        ReportedLog {
            partition: PartitionId { topic_id: TopicId(Uuid::ZERO), partition },
            directory: DirectoryId::UNASSIGNED,
            leader_epoch: LeaderEpoch(1),
            condition: LogCondition::Intact,
            report: LogReport {
                last_epoch: LeaderEpoch(0),
                end_offset: Offset(1),
                high_watermark: Offset(1),
                has_holes: false,
            },
        }
    }

    #[test]
    fn many_reports_are_sent_in_batches_and_repeated_until_the_metadata_has_them() {
        let mut reports = LogReports::default();
        reports.add((0..100_000).map(log).collect());

        let mut now = Monotonic(0);
        let mut step = |is_wanted: fn(&ReportedLog) -> bool| {
            now = now.max(reports.deadline());
            (now != Monotonic::NEVER).then(|| reports.take_due(now, is_wanted).len())
        };
        assert!((0..100).all(|_| step(|_| true) == Some(STEP_SIZE)));

        // The controller has lost one report.
        assert_eq!(step(|log| log.partition.partition == 7), Some(1));
        assert!((0..100).all(|_| step(|_| false) == Some(0)));
        assert_eq!(step(|_| true), None);
    }
}
