//! What the controller does of its own accord: it fences brokers that have fallen silent, gives leaderships back to
//! preferred replicas, and elects leaders uncleanly where topics allow it.
//!
//! Source: Kafka `ReplicationControlManager.maybeFenceOneStaleBroker`, `maybeBalancePartitionLeaders`,
//! `maybeElectUncleanLeaders`; `QuorumController.registerElectPreferred`, `registerElectUnclean`.

use std::time::Duration;

use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::time::Monotonic;

use super::leadership::Election;
use super::{Controller, Outcome};
use crate::config::{ConfigValue, broker_def};
use crate::image::{PartitionRegistration, TopicImage};
use crate::topic_name::INTERNAL_TOPICS;

/// Most elections of one round, so that a round does not keep requests waiting. Source: Kafka
/// `QuorumController.DEFAULT_MAX_ELECTIONS_PER_IMBALANCE` (1000).
pub const ELECTIONS_PER_ROUND_MAX: usize = 1000;

/// Delay before a new controller grows internal topics. A controller is rebuilt after each write to a full
/// disk, and would otherwise retry in a busy loop.
const GROWTH_DELAY: Duration = Duration::from_secs(1);

/// Something that the controller looks at now and then, as long as there is something to look at.
#[derive(Clone, Copy, Debug)]
struct Round {
    is_needed: bool,
    not_before: Monotonic,
}

impl Round {
    const NONE: Self = Self { is_needed: false, not_before: Monotonic::NEVER };

    fn due(self) -> Monotonic {
        if self.is_needed { self.not_before } else { Monotonic::NEVER }
    }
}

/// When the controller looks after leaderships again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rounds {
    /// Partitions that another replica leads than the preferred one.
    preferred: Round,
    /// Partitions that nobody leads.
    unclean: Round,
    /// Partitions of internal topics that have too few replicas.
    growth: Round,
}

impl Rounds {
    /// Nothing is due before [`Controller::begin_rounds`].
    pub(super) const NONE: Self = Self { preferred: Round::NONE, unclean: Round::NONE, growth: Round::NONE };

    /// A partition has changed, or is new.
    pub(super) fn partition_changed(&mut self, partition: &PartitionRegistration) {
        self.preferred.is_needed |= partition.leader != partition.preferred_leader();
        self.unclean.is_needed |= !partition.has_leader();
    }

    /// A broker or an internal topic has changed.
    pub(super) fn check_internal_topics(&mut self) {
        self.growth.is_needed = true;
    }

    /// Unclean elections have just been allowed somewhere: leaderless partitions need not wait for the next round.
    pub(super) fn hasten_unclean(&mut self) {
        self.unclean.not_before = Monotonic(0);
    }
}

impl Controller {
    /// One step of what is due at `now`. Append its records and call it again as long as the response is `true`: each
    /// step builds on what the one before has changed.
    pub fn upkeep(&mut self, now: Monotonic) -> Outcome<bool> {
        let Outcome { records, response, .. } = self.fence_stale_broker(now);
        if response.is_some() {
            return Outcome::in_order(records, true);
        }
        if self.rounds.preferred.due() <= now {
            let records = self.elections(|_, partition| {
                (partition.leader != partition.preferred_leader()).then_some(Election::Preferred)
            });
            if records.len() < ELECTIONS_PER_ROUND_MAX {
                self.rounds.preferred.not_before = self.next_preferred_round(now);
                self.rounds.preferred.is_needed =
                    self.has_partition(|partition| partition.leader != partition.preferred_leader());
            }
            return Outcome::in_order(records, true);
        }
        if self.rounds.unclean.due() <= now {
            let layers = self.layers();
            let records = self.elections(|topic, partition| {
                let is_allowed = || self.automatic_election(topic, &layers) == Election::Unclean;
                (!partition.has_leader() && is_allowed()).then_some(Election::Unclean)
            });
            if records.len() < ELECTIONS_PER_ROUND_MAX {
                self.rounds.unclean.not_before = self.next_unclean_round(now);
                self.rounds.unclean.is_needed = self.has_partition(|partition| !partition.has_leader());
            }
            return Outcome::in_order(records, true);
        }
        if self.rounds.growth.due() <= now {
            self.rounds.growth.is_needed = false;
            return Outcome::in_order(self.grow_internal_topics(), true);
        }
        Outcome::unchanged(false)
    }

    /// When [`Self::upkeep`] may have something to do at the earliest.
    #[must_use]
    pub fn next_upkeep(&self) -> Monotonic {
        self.next_session_end().min(self.next_round())
    }

    /// When the controller looks after leaderships again.
    #[must_use]
    pub fn next_round(&self) -> Monotonic {
        self.rounds.preferred.due().min(self.rounds.unclean.due()).min(self.rounds.growth.due())
    }

    pub(super) fn begin_rounds(&mut self, now: Monotonic) {
        self.rounds = Rounds {
            preferred: Round { is_needed: false, not_before: self.next_preferred_round(now) },
            unclean: Round { is_needed: false, not_before: self.next_unclean_round(now) },
            growth: Round { is_needed: true, not_before: self.first_growth_round(now) },
        };
        for partition in self.latest.topics.iter().flat_map(|topic| topic.partitions.values()) {
            self.rounds.partition_changed(partition);
        }
    }

    fn has_partition(&self, predicate: impl Fn(&PartitionRegistration) -> bool) -> bool {
        self.latest.topics.iter().any(|topic| topic.partitions.values().any(|partition| predicate(partition)))
    }

    fn first_growth_round(&self, now: Monotonic) -> Monotonic {
        let layers = self.layers();
        let is_on =
            INTERNAL_TOPICS.iter().any(|name| layers.automatic_replication_factor_max(name).is_some());
        if is_on { now + GROWTH_DELAY } else { Monotonic::NEVER }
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

    /// The value of a key that counts in units of so many milliseconds.
    fn duration(&self, key: &str, unit_ms: u64) -> Duration {
        let units = match broker_def(key).and_then(|def| self.layers().value(def)) {
            Some(ConfigValue::Long(units)) => units.max(1).unsigned_abs(),
            _ => 300_000 / unit_ms,
        };
        Duration::from_millis(units.saturating_mul(unit_ms))
    }

    /// Elections in partitions for which `wanted` names one, as far as they change anything. O(partitions).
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
