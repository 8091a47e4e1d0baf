//! Partition changes: leader election, ISR and ELR updates, and the completion of reassignments.
//!
//! Source: Kafka `PartitionChangeBuilder`, `ReplicationControlManager.generateLeaderAndIsrUpdates`, KIP-966.

mod comparison;

use std::sync::Arc;

use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::{BrokerId, DirectoryId, PartitionId, TopicId};

use super::Controller;
use crate::config::min_isr::MinIsr;
use crate::config::{ConfigLayers, ConfigValue, NumberSet};
use crate::features::MetadataVersion;
use crate::features::TWO_COPIES;
use crate::image::{Candidates, LeaderRecoveryState, LogCondition, PartitionRegistration, TopicImage};

/// The `leader` value of a `PartitionChangeRecord` that leaves the leader unchanged.
pub(super) const NO_LEADER_CHANGE: i32 = -2;

/// The type of a leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// Elect the preferred replica if it is a valid leader, otherwise as `Online`.
    Preferred,
    /// Keep the current leader if it is valid, otherwise elect any valid leader.
    Online,
    /// Like `Online`, after the candidates have had the time to report. One that is complete may lead alone.
    Overdue,
    /// Elect any online replica if there is no valid leader. Committed records may be lost.
    Unclean,
    /// Like `Unclean`, unless a candidate or several replicas are online. They then get time to report.
    UncleanAfterComparison,
}

/// A change of broker state that the cluster image does not reflect yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BrokerTransition {
    /// A broker that is being fenced or shut down. It leaves the ISRs and cannot lead.
    pub(super) removed: Option<BrokerId>,
    /// A broker that is being unfenced. It can lead.
    pub(super) added: Option<BrokerId>,
    /// A broker that restarted after an unclean shutdown, or is being unregistered. It leaves the ISRs and
    /// ELRs and cannot lead.
    pub(super) unclean_shutdown: Option<BrokerId>,
    /// `true` if that broker has started on a disk that an earlier incarnation had left.
    pub(super) is_rolled_back: bool,
    /// A broker that is being unregistered. No election waits for its logs.
    pub(super) unregistered: Option<BrokerId>,
    /// A broker whose new process registers. Its logs may have changed since it has reported them.
    pub(super) restarted: Option<BrokerId>,
}

/// Builder for the `PartitionChangeRecord` of one partition.
///
/// `partition` is the current state. The fields from `isr` on are the target state, which starts as a copy of
/// the current one. The record contains the differences.
pub(super) struct PartitionChange<'a> {
    partition: &'a PartitionRegistration,
    id: PartitionId,
    metadata_version: MetadataVersion,
    /// The topic's `min.insync.replicas`, which may exceed the number of replicas.
    min_isr: usize,
    elr_enabled: bool,
    election: Election,
    /// Whether a broker is active and its replica is online, regardless of the ISR.
    is_acceptable_leader: &'a dyn Fn(BrokerId) -> bool,
    /// The brokers that lead only if no other replica can.
    maintenance: &'a NumberSet,
    /// A broker whose replica may have lost data, and so is excluded from the ELR.
    unclean_shutdown: Option<BrokerId>,
    /// The condition with which that broker's replica becomes a candidate, or `None` if it becomes none.
    unclean_condition: Option<LogCondition>,
    /// Whether the brokers of all replicas can report their logs. Kafka's rule applies otherwise.
    can_compare: bool,
    /// Returns `true` if the present configs make every in-sync replica sync a record before it is committed.
    is_synced: Box<dyn Fn() -> bool + 'a>,
    candidates: Candidates,
    isr: Vec<BrokerId>,
    replicas: Vec<BrokerId>,
    removing: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    elr: Vec<BrokerId>,
    recovery_state: LeaderRecoveryState,
    /// The log directory of each of `replicas`, in the same order.
    directories: Vec<DirectoryId>,
}

/// The result of an election.
struct Elected {
    /// The leader, which may be the current one, or `BrokerId::NONE`.
    leader: BrokerId,
    /// Whether the leader is in neither the ISR nor the ELR.
    is_unclean: bool,
}

impl PartitionChange<'_> {
    /// Sets the election type. The default is [`Election::Online`].
    pub(super) fn set_election(&mut self, election: Election) {
        self.election = election;
    }

    /// Marks the replica on broker `id` as having lost data, which excludes it from the ELR.
    pub(super) fn set_unclean_shutdown(&mut self, id: BrokerId, condition: LogCondition) {
        self.unclean_shutdown = Some(id);
        self.unclean_condition = Some(condition);
    }

    /// Sets the target ISR.
    pub(super) fn set_isr(&mut self, isr: Vec<BrokerId>) {
        self.isr = isr;
    }

    /// Sets the target leader recovery state.
    pub(super) fn set_recovery_state(&mut self, state: LeaderRecoveryState) {
        self.recovery_state = state;
    }

    /// Sets the target replicas. `default` returns the directory for a new replica.
    pub(super) fn set_replicas(
        &mut self,
        replicas: Vec<BrokerId>,
        default: impl Fn(BrokerId) -> DirectoryId,
    ) {
        let directory = |id: &BrokerId| self.partition.directory(*id).unwrap_or_else(|| default(*id));
        self.directories = replicas.iter().map(directory).collect();
        self.replicas = replicas;
    }

    /// Sets the replicas to remove when the reassignment completes.
    pub(super) fn set_removing(&mut self, removing: Vec<BrokerId>) {
        self.removing = removing;
    }

    /// Sets the replicas that the reassignment adds.
    pub(super) fn set_adding(&mut self, adding: Vec<BrokerId>) {
        self.adding = adding;
    }

    /// Sets the directory of the replica at this index of the replica list.
    pub(super) fn set_directory(&mut self, replica: usize, directory: DirectoryId) {
        if let Some(slot) = self.directories.get_mut(replica) {
            *slot = directory;
        }
    }

    /// Returns the record for the change, or `None` if nothing changes.
    pub(super) fn build(mut self) -> Option<PartitionChangeRecord> {
        let mut record = PartitionChangeRecord {
            partition_id: self.id.partition,
            topic_id: self.id.topic_id.0,
            ..Default::default()
        };

        self.complete_reassignment();
        self.update_elr();
        self.update_candidates();
        self.elect(&mut record);
        self.bump_epoch_for_reassignment(&mut record);

        // `record_elr` must come before the ISR is recorded: it takes an ISR in the record as the sign of an
        // unclean election.
        self.record_elr(&mut record);

        // Without ELR, the last member stays in the ISR, because nothing else would record which replica can
        // lead.
        let is_isr_allowed = !self.isr.is_empty() || self.elr_enabled;
        if record.isr.is_none() && is_isr_allowed && self.isr != self.partition.isr {
            record.isr = Some(ids(&self.isr));
        }
        self.bump_epoch_for_isr_shrink(&mut record);

        self.record_last_known_leader(&mut record);
        self.record_assignment(&mut record);
        if self.recovery_state != self.partition.leader_recovery_state {
            record.leader_recovery_state = self.recovery_state.value();
        }

        let unchanged = PartitionChangeRecord {
            partition_id: record.partition_id,
            topic_id: record.topic_id,
            ..Default::default()
        };
        if record == unchanged && self.candidates == self.partition.candidates {
            return None;
        }

        let has_new_leader = record.leader >= 0;
        self.candidates.takes_reports |= self.may_take_reports() && !has_new_leader;
        Some(PartitionChangeRecord { ottla_candidates: self.candidates.to_field(), ..record })
    }

    /// Completes the reassignment if all adding replicas are in the ISR and the ISR would not become empty.
    /// If the replication factor decreases, all remaining replicas must be in the ISR, so that it does not
    /// shrink more than necessary.
    fn complete_reassignment(&mut self) {
        if self.removing.is_empty() && self.adding.is_empty() {
            return;
        }

        let without_removed = |ids: &[BrokerId]| -> Vec<BrokerId> {
            ids.iter().copied().filter(|id| !self.removing.contains(id)).collect()
        };
        let isr = without_removed(&self.isr);
        let replicas = without_removed(&self.replicas);

        let none_remain = !self.removing.is_empty() && (isr.is_empty() || replicas.is_empty());
        let all_added = self.adding.iter().all(|id| isr.contains(id));
        let shrinks = self.adding.len() < self.removing.len();
        if none_remain || !all_added || (shrinks && !replicas.iter().all(|id| isr.contains(id))) {
            return;
        }

        // The removed replicas delete their logs, so enough copies of the acknowledged records must stay.
        if !self.removing.is_empty() && isr.len() < self.min_isr.min(replicas.len()) {
            return;
        }

        let directory = |id: &BrokerId| {
            let index = self.replicas.iter().position(|replica| replica == id);
            index.and_then(|index| self.directories.get(index)).copied().unwrap_or(DirectoryId::UNASSIGNED)
        };
        self.directories = replicas.iter().map(directory).collect();
        self.isr = isr;
        self.replicas = replicas;
        self.removing.clear();
        self.adding.clear();
    }

    /// Updates the ELR. Replicas that leave the ISR while it is below `min.insync.replicas` stay eligible,
    /// because they have every committed record.
    fn update_elr(&mut self) {
        if !self.elr_enabled {
            return;
        }

        if self.isr.len() >= self.required_isr_size() {
            self.elr.clear();
            return;
        }

        let candidates = self.partition.elr.iter().chain(&self.partition.isr).copied();
        // A removed replica deletes its log, and starts empty if it is added again, so it must leave the ELR.
        // Apache Kafka keeps it there.
        let is_replica = |id: &BrokerId| self.replicas.contains(id) && self.partition.replicas.contains(id);
        let has_committed_records =
            |id: &BrokerId| !self.isr.contains(id) && self.unclean_shutdown != Some(*id) && is_replica(id);
        let mut elr: Vec<_> = candidates.filter(has_committed_records).collect();
        elr.sort_unstable();
        elr.dedup();
        self.elr = elr;
    }

    /// Returns the size of the ISR from which the leader commits records. As on the leader, adding replicas
    /// do not count.
    fn required_isr_size(&self) -> usize {
        self.min_isr.min(self.replicas.len().saturating_sub(self.adding.len()).max(1))
    }

    fn is_valid_leader(&self, id: BrokerId) -> bool {
        let eligible = self.isr.contains(&id) || (self.isr.is_empty() && self.elr.contains(&id));
        eligible && (self.is_acceptable_leader)(id)
    }

    /// Chooses the leader for the target state.
    fn elected(&self) -> Elected {
        let clean = |leader| Elected { leader, is_unclean: false };

        // The candidates in order of priority: the preferred replica if the election asks for it, the current
        // leader, and then all replicas. A broker in maintenance leads only if no other candidate is valid.
        let preferred =
            if self.election == Election::Preferred { self.replicas.first().copied() } else { None };
        let candidates =
            preferred.into_iter().chain([self.partition.leader]).chain(self.replicas.iter().copied());
        let mut valid = candidates.filter(|id| self.is_valid_leader(*id));
        let outside_maintenance = valid.clone().find(|id| !self.maintenance.contains(id.0));
        if let Some(leader) = outside_maintenance.or_else(|| valid.next()) {
            return clean(leader);
        }

        if let Some(leader) = self.elected_by_comparison() {
            return Elected { leader, is_unclean: true };
        }

        // The last known leader has more data than any other replica, but may still lack committed records.
        if let [last_known] = *self.partition.last_known_elr
            && !self.awaits_candidates()
            && self.elr_enabled
            && self.elr.is_empty()
            && self.isr.is_empty()
            && self.unclean_shutdown != Some(last_known)
            && (self.is_acceptable_leader)(last_known)
        {
            return Elected { leader: last_known, is_unclean: true };
        }

        let first_online = || self.replicas.iter().copied().find(|id| (self.is_acceptable_leader)(*id));
        if self.accepts_loss()
            && let Some(leader) =
                self.candidates.best_reported(self.is_acceptable_leader).or_else(first_online)
        {
            return Elected { leader, is_unclean: true };
        }

        clean(BrokerId::NONE)
    }

    /// Runs the election, and writes a change of the leader to `record`.
    fn elect(&mut self, record: &mut PartitionChangeRecord) {
        let Elected { leader, is_unclean } = self.elected();
        if leader == self.partition.leader {
            return;
        }

        let may_lose_records = is_unclean && !self.candidates.is_proven_complete(leader);
        self.end_comparison(leader, is_unclean);

        // A leader from the ELR becomes the only member of the ISR.
        if self.elr.contains(&leader) {
            self.isr = vec![leader];
            self.elr.retain(|id| *id != leader);
        }

        debug_assert!(
            leader == BrokerId::NONE || (self.is_acceptable_leader)(leader),
            "only an active broker is elected"
        );
        debug_assert!(
            is_unclean || leader == BrokerId::NONE || self.isr.contains(&leader),
            "a clean leader has all records"
        );

        record.leader = leader.0;
        if is_unclean {
            record.isr = Some(vec![leader.0]);
        }

        // This state is what makes the brokers count and log an election as unclean.
        if may_lose_records && self.partition.leader_recovery_state != LeaderRecoveryState::Recovering {
            record.leader_recovery_state = LeaderRecoveryState::Recovering.value();
        }
    }

    /// Bumps the leader epoch if replicas are removed, so that they notice even if the leader is unchanged. A
    /// record that names a leader bumps the epoch, even if it names the current one.
    fn bump_epoch_for_reassignment(&self, record: &mut PartitionChangeRecord) {
        let all_stay = self.partition.replicas.iter().all(|id| self.replicas.contains(id));
        if record.leader == NO_LEADER_CHANGE && !all_stay {
            record.leader = self.partition.leader.0;
        }
    }

    /// Bumps the leader epoch on an ISR shrink before 3.6, whose brokers miss the shrink otherwise
    /// (KAFKA-15021).
    fn bump_epoch_for_isr_shrink(&self, record: &mut PartitionChangeRecord) {
        if !self.metadata_version.is_leader_epoch_bump_required_on_isr_shrink()
            || record.leader != NO_LEADER_CHANGE
        {
            return;
        }

        let shrinks = record
            .isr
            .as_ref()
            .is_some_and(|isr| self.partition.isr.iter().any(|member| !isr.contains(&member.0)));
        if shrinks {
            record.leader = self.partition.leader.0;
        }
    }

    /// Writes a change of the ELR to `record`. An unclean election empties the ELR.
    fn record_elr(&mut self, record: &mut PartitionChangeRecord) {
        // At this point of `build`, only an unclean election has set the record's ISR.
        let is_unclean = record.isr.is_some();
        if is_unclean || !self.elr_enabled {
            self.elr.clear();
        }
        if self.elr != self.partition.elr {
            record.eligible_leader_replicas = Some(ids(&self.elr));
        }
    }

    /// Stores the last leader in `LastKnownElr` while the partition has no leader.
    fn record_last_known_leader(&self, record: &mut PartitionChangeRecord) {
        if !self.elr_enabled {
            return;
        }

        let is_known = !self.partition.last_known_elr.is_empty();
        if record.leader == BrokerId::NONE.0 && !is_known {
            record.last_known_elr = Some(vec![self.partition.leader.0]);
        } else if record.leader >= 0 && is_known {
            record.last_known_elr = Some(Vec::new());
        }
    }

    fn record_assignment(&self, record: &mut PartitionChangeRecord) {
        if !self.replicas.is_empty() {
            let with_directories = self.metadata_version.is_directory_assignment_supported();
            if with_directories && self.directories != self.partition.directories {
                record.directories = Some(self.directories.iter().map(|directory| directory.0).collect());
            }
            if self.replicas != self.partition.replicas {
                record.replicas = Some(ids(&self.replicas));
            }
        }

        if self.removing != self.partition.removing_replicas {
            record.removing_replicas = Some(ids(&self.removing));
        }
        if self.adding != self.partition.adding_replicas {
            record.adding_replicas = Some(ids(&self.adding));
        }
    }
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

impl Controller {
    /// Returns the records that elect leaders and shrink ISRs for `transition`, in all partitions selected by
    /// `is_affected`. O(partitions).
    pub(super) fn leader_and_isr_updates(
        &self,
        transition: BrokerTransition,
        is_affected: impl Fn(PartitionId, &PartitionRegistration) -> bool,
    ) -> Vec<MetadataRecord> {
        let layers = self.layers();
        let is_lost = |id: BrokerId| [transition.removed, transition.unclean_shutdown].contains(&Some(id));
        let is_up = |id: BrokerId| {
            !is_lost(id) && (transition.added == Some(id) || self.latest.cluster.is_active(id))
        };

        let mut records = Vec::new();
        for topic in self.latest.topics.iter() {
            let is_selected = |(index, partition): &(&i32, &Arc<PartitionRegistration>)| {
                is_affected(PartitionId { topic_id: topic.id, partition: **index }, partition)
            };
            let mut affected = topic.partitions.iter().filter(is_selected).peekable();
            if affected.peek().is_none() {
                continue;
            }

            let min_isr = self.configured_min_isr(topic, &layers);
            let election = match self.automatic_election(topic, &layers) {
                Election::Unclean => Election::UncleanAfterComparison,
                other => other,
            };
            for (index, partition) in affected {
                let is_acceptable = |id: BrokerId| is_up(id) && self.has_online_replica(partition, id);
                let mut change = self.partition_change(topic.id, *index, partition, min_isr, &is_acceptable);
                change.election = election;
                if let Some(id) = transition.unclean_shutdown {
                    let condition =
                        if transition.is_rolled_back { LogCondition::Unknown } else { LogCondition::Intact };
                    change.set_unclean_shutdown(id, condition);
                }
                change.isr.retain(|id| !is_lost(*id));
                if let Some(id) = transition.unregistered {
                    change.forget_candidate(id);
                }
                if let Some(id) = transition.restarted {
                    change.forget_report(id);
                }
                records.extend(change.build().map(MetadataRecord::from));
            }
        }
        records
    }

    /// Runs an election in one partition. Returns its record, or `None` if nothing changes.
    pub(super) fn elect_leader(
        &self,
        topic: &TopicImage,
        index: i32,
        election: Election,
    ) -> Option<MetadataRecord> {
        let partition = topic.partition(index)?;
        let min_isr = self.configured_min_isr(topic, &self.layers());
        let is_acceptable =
            |id: BrokerId| self.latest.cluster.is_active(id) && self.has_online_replica(partition, id);

        let mut change = self.partition_change(topic.id, index, partition, min_isr, &is_acceptable);
        change.election = election;
        change.build().map(MetadataRecord::from)
    }

    /// Returns `true` if the broker's replica of the partition is in an online directory.
    pub(super) fn has_online_replica(&self, partition: &PartitionRegistration, id: BrokerId) -> bool {
        let broker = self.latest.cluster.broker(id);
        let directory = partition.directory(id);
        broker.zip(directory).is_some_and(|(broker, directory)| broker.has_online_dir(directory))
    }

    /// Returns a builder whose target state is the current state of `partition`.
    pub(super) fn partition_change<'a>(
        &'a self,
        topic_id: TopicId,
        index: i32,
        partition: &'a PartitionRegistration,
        min_isr: MinIsr,
        is_acceptable_leader: &'a dyn Fn(BrokerId) -> bool,
    ) -> PartitionChange<'a> {
        // A partition that depends on its ELR keeps it after the feature is disabled, until its ISR has
        // recovered: nothing else records which replicas have the acknowledged records.
        let depends_on_elr = !partition.elr.is_empty() || partition.isr.is_empty();
        PartitionChange {
            partition,
            id: PartitionId { topic_id, partition: index },
            metadata_version: self.metadata_version(),
            min_isr: self.enforced_min_isr(min_isr, partition),
            elr_enabled: self.latest.features.is_elr_enabled()
                || (depends_on_elr && !has_bug(Bug::AbandonElr)),
            election: Election::Online,
            is_acceptable_leader,
            maintenance: &self.maintenance,
            unclean_shutdown: None,
            unclean_condition: Some(LogCondition::Intact),
            can_compare: self.can_compare_logs(partition),
            is_synced: Box::new(move || {
                let topic = self.latest.topics.by_id(topic_id);
                topic.is_some_and(|topic| {
                    self.commits_only_synced(&self.topic_overrides(&topic.name), partition)
                })
            }),
            candidates: partition.candidates.clone(),
            isr: partition.isr.clone(),
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.clone(),
            adding: partition.adding_replicas.clone(),
            elr: partition.elr.clone(),
            recovery_state: partition.leader_recovery_state,
            directories: partition.directories.clone(),
        }
    }

    /// Returns the topic's `min.insync.replicas`.
    pub(super) fn configured_min_isr(&self, topic: &TopicImage, layers: &ConfigLayers) -> MinIsr {
        MinIsr::default_in(layers).of_topic(&topic.name, &self.topic_overrides(&topic.name))
    }

    /// Returns the ISR size below which no leader of `partition` commits a record. A partition with fewer
    /// replicas requires all of them instead.
    pub(super) fn enforced_min_isr(&self, min_isr: MinIsr, partition: &PartitionRegistration) -> usize {
        // The ELR relies on this bound. A broker that runs Kafka, or has Kafka's defaults, commits with the
        // configured minimum, and a member of the ELR would then lack those records.
        let raises_minimum = |id: &BrokerId| {
            self.latest.cluster.broker(*id).is_some_and(|broker| broker.features.contains_key(TWO_COPIES))
        };
        if min_isr.needs_two_copies() && partition.replicas.iter().all(raises_minimum) {
            return min_isr.of_partition(partition);
        }
        min_isr.configured()
    }

    /// Returns the type of the elections that the controller starts by itself, which depends on the topic's
    /// `unclean.leader.election.enable`.
    pub(super) fn automatic_election(&self, topic: &TopicImage, layers: &ConfigLayers) -> Election {
        match self.topic_config(layers, &topic.name, "unclean.leader.election.enable") {
            Some(ConfigValue::Boolean(true)) => Election::Unclean,
            _ => Election::Online,
        }
    }
}
