//! Periodic tasks of the active controller: fencing brokers whose session has expired, preferred and unclean
//! leader elections, and adding replicas to internal topics.
//!
//! Source: Kafka `ReplicationControlManager.maybeFenceOneStaleBroker`, `maybeBalancePartitionLeaders`,
//! `maybeElectUncleanLeaders`; `QuorumController.registerElectPreferred`, `registerElectUnclean`.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, PartitionId};

use super::leadership::Election;
use super::{Controller, Outcome};
use crate::config::{ConfigValue, broker_def};
use crate::image::{PartitionRegistration, TopicImage};
use crate::node_topics::NODE_TOPICS;
use crate::topic_name::INTERNAL_TOPICS;

/// Maximum number of elections in one round, so that a round does not delay requests for long.
///
/// Source: Kafka `QuorumController.DEFAULT_MAX_ELECTIONS_PER_IMBALANCE` (1000).
pub const ELECTIONS_PER_ROUND_MAX: usize = 1000;

/// Delay before a new controller grows internal topics. A controller is rebuilt after each write to a full
/// disk, and would otherwise retry in a busy loop.
const GROWTH_DELAY: Duration = Duration::from_secs(1);

/// Minimum time between two rounds of elections for brokers in maintenance.
const MAINTENANCE_DELAY: Duration = Duration::from_millis(100);

/// Time for which an election by comparison waits for reports that it does not need, or may do without.
const COMPARISON_WAIT: Duration = Duration::from_secs(5);

/// The schedule of one periodic task. The task runs only while it has work to do.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    is_needed: bool,
    not_before: Monotonic,
}

impl Schedule {
    const NONE: Self = Self { is_needed: false, not_before: Monotonic::NEVER };

    fn due(self) -> Monotonic {
        if self.is_needed { self.not_before } else { Monotonic::NEVER }
    }
}

/// The schedules of the periodic tasks that scan partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeriodicTasks {
    /// Preferred leader election, for partitions that are not led by their preferred replica.
    preferred: Schedule,
    /// Unclean leader election, for partitions without a leader.
    unclean: Schedule,
    /// Elections in the partitions that have waited [`COMPARISON_WAIT`] for reports.
    comparison: Schedule,
    /// Adding replicas to partitions of internal topics that have too few.
    growth: Schedule,
    /// Elections for the partitions that a broker in maintenance leads.
    maintenance: Schedule,
}

impl PeriodicTasks {
    /// The state before [`Controller::schedule_periodic_tasks`], in which no task is due.
    pub(super) const NONE: Self = Self {
        preferred: Schedule::NONE,
        unclean: Schedule::NONE,
        comparison: Schedule::NONE,
        growth: Schedule::NONE,
        maintenance: Schedule::NONE,
    };

    /// Schedules the elections that a new or changed partition needs.
    pub(super) fn partition_changed(&mut self, partition: &PartitionRegistration) {
        self.preferred.is_needed |= partition.leader != partition.preferred_leader();
        self.unclean.is_needed |= !partition.has_leader();
        self.comparison.is_needed |= partition.compares_logs();
    }

    /// Schedules a check of the internal topics, after a broker or an internal topic has changed.
    pub(super) fn check_internal_topics(&mut self) {
        self.growth.is_needed = true;
    }

    /// Schedules the elections that move leaderships away from brokers in maintenance.
    pub(super) fn check_maintenance(&mut self, is_needed: bool) {
        self.maintenance.is_needed = is_needed;
    }

    /// Makes unclean elections due immediately. Called when `unclean.leader.election.enable` changes, so that
    /// leaderless partitions need not wait for the next round.
    pub(super) fn expedite_unclean_election(&mut self) {
        self.unclean.not_before = Monotonic(0);
    }
}

impl Controller {
    /// Runs one step of the periodic tasks that are due at `now`. While the response is `true`, append and
    /// replay the records and call this again: each step builds on the previous one.
    pub fn run_periodic_tasks(&mut self, now: Monotonic) -> Outcome<bool> {
        let Outcome { records, response, .. } = self.fence_stale_broker(now);
        if response.is_some() {
            return Outcome::in_order(records, true);
        }

        if self.tasks.preferred.due() <= now {
            let records = self.elections(|_, partition| {
                (partition.leader != partition.preferred_leader()).then_some(Election::Preferred)
            });

            // After a full round the task stays due, so that the next step continues with the other
            // partitions.
            if records.len() < ELECTIONS_PER_ROUND_MAX {
                self.tasks.preferred.not_before = self.next_preferred_round(now);
                self.tasks.preferred.is_needed =
                    self.has_partition(|partition| partition.leader != partition.preferred_leader());
            }
            return Outcome::in_order(records, true);
        }

        if self.tasks.unclean.due() <= now {
            let layers = self.layers();
            let records = self.elections(|topic, partition| {
                let is_allowed = || self.automatic_election(topic, &layers) == Election::Unclean;
                (!partition.has_leader() && is_allowed()).then_some(Election::UncleanAfterComparison)
            });

            if records.len() < ELECTIONS_PER_ROUND_MAX {
                self.tasks.unclean.not_before = self.next_unclean_round(now);
                self.tasks.unclean.is_needed = self.has_partition(|partition| !partition.has_leader());
                self.tasks.comparison.is_needed |= self.tasks.unclean.is_needed;
            }
            return Outcome::in_order(records, true);
        }

        if self.tasks.comparison.due() <= now {
            return Outcome::in_order(self.end_overdue_comparisons(now), true);
        }

        if self.tasks.maintenance.due() <= now {
            let records = self.elections(|_, partition| {
                self.maintenance.contains(partition.leader.0).then_some(Election::Online)
            });

            // A controller whose disk is full must not retry in a busy loop.
            self.tasks.maintenance =
                Schedule { is_needed: !records.is_empty(), not_before: now + MAINTENANCE_DELAY };
            return Outcome::in_order(records, true);
        }

        if self.tasks.growth.due() <= now {
            self.tasks.growth.is_needed = false;
            return Outcome::in_order(self.grow_internal_topics(), true);
        }

        Outcome::unchanged(false)
    }

    /// Returns elections for the partitions whose [`COMPARISON_WAIT`] has passed. Once there are none, it
    /// starts the wait of all others that have a winner or allow an unclean election. O(partitions).
    fn end_overdue_comparisons(&mut self, now: Monotonic) -> Vec<MetadataRecord> {
        let layers = self.layers();
        let allows_loss =
            |topic: &Arc<TopicImage>| self.automatic_election(topic, &layers) == Election::Unclean;

        if !self.overdue_comparisons.is_empty() {
            let rest = self.overdue_comparisons.len().saturating_sub(ELECTIONS_PER_ROUND_MAX);
            let elect = |id: &PartitionId| {
                let topic = self.latest.topics.by_id(id.topic_id)?;
                topic.partition(id.partition).filter(|partition| partition.compares_logs())?;
                let election = if allows_loss(topic) { Election::Unclean } else { Election::Overdue };
                self.elect_leader(topic, id.partition, election)
            };
            let records = self.overdue_comparisons[rest..].iter().filter_map(elect).collect();
            self.overdue_comparisons.truncate(rest);
            return records;
        }

        // Without an online replica there is nothing to elect. The return of one starts a new wait.
        let is_waiting = |topic: &Arc<TopicImage>, partition: &PartitionRegistration| {
            let is_online =
                |id: BrokerId| self.latest.cluster.is_active(id) && self.has_online_replica(partition, id);
            if !partition.compares_logs() || !partition.replicas.iter().copied().any(is_online) {
                return false;
            }
            let has_best = partition.elr.is_empty() && partition.candidates.best_of_all(&is_online).is_some();
            has_best || partition.candidates.best_complete(&is_online).is_some() || allows_loss(topic)
        };
        let mut waiting = Vec::new();
        for topic in self.latest.topics.iter() {
            for (index, partition) in &topic.partitions {
                if is_waiting(topic, partition) {
                    waiting.push(PartitionId { topic_id: topic.id, partition: *index });
                }
            }
        }

        // The fencing of a candidate that has not reported changes no partition, but can end a wait.
        let is_needed = self.has_partition(PartitionRegistration::compares_logs);
        self.tasks.comparison = Schedule { is_needed, not_before: now + COMPARISON_WAIT };
        self.overdue_comparisons = waiting;
        Vec::new()
    }

    /// Returns the earliest time at which [`Self::run_periodic_tasks`] may have work to do.
    #[must_use]
    pub fn periodic_tasks_deadline(&self) -> Monotonic {
        self.next_session_expiration().min(self.partition_tasks_deadline())
    }

    /// Returns the earliest time at which an election round or the growth of internal topics is due. Unlike
    /// [`Self::periodic_tasks_deadline`], this ignores broker sessions.
    #[must_use]
    pub fn partition_tasks_deadline(&self) -> Monotonic {
        let PeriodicTasks { preferred, unclean, comparison, growth, maintenance } = self.tasks;
        preferred.due().min(unclean.due()).min(comparison.due()).min(growth.due()).min(maintenance.due())
    }

    /// Schedules the first round of each task, for a controller that becomes active at `now`. O(partitions).
    pub(super) fn schedule_periodic_tasks(&mut self, now: Monotonic) {
        self.tasks = PeriodicTasks {
            preferred: Schedule { is_needed: false, not_before: self.next_preferred_round(now) },
            unclean: Schedule { is_needed: false, not_before: self.next_unclean_round(now) },
            comparison: Schedule { is_needed: false, not_before: now },
            growth: Schedule { is_needed: self.has_growing_topics(), not_before: now + GROWTH_DELAY },
            maintenance: Schedule { is_needed: false, not_before: now + MAINTENANCE_DELAY },
        };

        self.update_maintenance();
        for partition in self.latest.topics.iter().flat_map(|topic| topic.partitions.values()) {
            self.tasks.partition_changed(partition);
        }
    }

    fn has_partition(&self, predicate: impl Fn(&PartitionRegistration) -> bool) -> bool {
        self.latest.topics.iter().any(|topic| topic.partitions.values().any(|partition| predicate(partition)))
    }

    /// Returns `true` if the replication factor of any internal topic follows the number of brokers.
    pub(super) fn has_growing_topics(&self) -> bool {
        let layers = self.layers();
        let is_on =
            INTERNAL_TOPICS.iter().any(|name| layers.automatic_replication_factor_max(name).is_some());
        is_on || NODE_TOPICS.iter().any(|topic| self.latest.topics.by_name(topic.name).is_some())
    }

    fn next_unclean_round(&self, now: Monotonic) -> Monotonic {
        now + self.duration("unclean.leader.election.interval.ms", 1)
    }

    fn next_preferred_round(&self, now: Monotonic) -> Monotonic {
        let enabled = broker_def("auto.leader.rebalance.enable").and_then(|def| self.layers().value(def));
        if enabled == Some(ConfigValue::Boolean(false)) {
            return Monotonic::NEVER;
        }
        now + self.duration("leader.imbalance.check.interval.seconds", 1000)
    }

    /// Returns the value of a duration key whose unit is `unit_ms` milliseconds, or five minutes if it has
    /// none.
    fn duration(&self, key: &str, unit_ms: u64) -> Duration {
        let units = match broker_def(key).and_then(|def| self.layers().value(def)) {
            Some(ConfigValue::Long(units)) => units.max(1).unsigned_abs(),
            _ => 300_000 / unit_ms,
        };
        Duration::from_millis(units.saturating_mul(unit_ms))
    }

    /// Runs the election that `wanted` selects for each partition, and returns up to
    /// [`ELECTIONS_PER_ROUND_MAX`] records. O(partitions).
    fn elections(
        &self,
        wanted: impl Fn(&TopicImage, &PartitionRegistration) -> Option<Election>,
    ) -> Vec<MetadataRecord> {
        let partitions = self.latest.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |(index, partition)| (topic, *index, partition))
        });
        partitions
            .filter_map(|(topic, index, partition)| {
                self.elect_leader(topic, index, wanted(topic, partition)?)
            })
            .take(ELECTIONS_PER_ROUND_MAX)
            .collect()
    }
}
