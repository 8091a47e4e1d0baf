//! The part of a partition change that maintains the candidates, and elects one of them
//! (docs/design/durability.md#election-by-comparison).

use ottla_protocol::marks::reach;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::BrokerId;

use super::{Election, PartitionChange};
use crate::config::min_isr::TWO_COPIES_REPLICA_COUNT_MIN;
use crate::config::topic_def;
use crate::controller::Controller;
use crate::features::{OTTLA_VERSION, OTTLA_VERSION_LOG_REPORTS, SYNCED_COPIES};
use crate::image::{
    Candidate, Candidates, ConfigMap, ConfigResource, LogCondition, LogReport, PartitionRegistration,
};

const ACK_DURABILITY: &str = "ack.durability";

impl PartitionChange<'_> {
    /// Stores the report of the replica `id`.
    pub(in crate::controller) fn set_report(
        &mut self,
        id: BrokerId,
        condition: LogCondition,
        report: LogReport,
    ) {
        let Candidates { members, others, .. } = &mut self.candidates;
        match members.iter_mut().chain(others.iter_mut()).find(|replica| replica.id == id) {
            Some(replica) => {
                replica.condition = replica.condition.max(condition);
                replica.report = Some(report);
            }
            None => others.push(Candidate { id, condition, report: Some(report) }),
        }
    }

    /// Voids the report of the replica `id`, whose broker has restarted.
    pub(super) fn forget_report(&mut self, id: BrokerId) {
        self.forget_report_of_other(id);
        for candidate in self.candidates.members.iter_mut().filter(|candidate| candidate.id == id) {
            // Only the previous process knew whether it had found the log missing, and had begun to refill
            // it.
            if candidate.report.take().is_none() {
                candidate.condition = candidate.condition.max(LogCondition::Unverified);
            }
        }
    }

    /// Voids the report of `id` if that is no candidate. If it may refute one, the election waits for its
    /// next report.
    fn forget_report_of_other(&mut self, id: BrokerId) {
        // A candidate that was refuted has no report either, if it has restarted since.
        let members = &self.candidates.members;
        let has_no_report = !members.is_empty() && members.iter().all(|candidate| candidate.report.is_none());
        let may_refute = has_no_report || self.candidates.refuters().any(|other| other.id == id);
        self.candidates.others.retain(|other| other.id != id || may_refute);
        self.candidates.others.iter_mut().filter(|other| other.id == id).for_each(|it| it.report = None);
    }

    /// Removes the candidate `id`, and does not let an unclean shutdown make it one.
    pub(super) fn forget_candidate(&mut self, id: BrokerId) {
        self.candidates.members.retain(|candidate| candidate.id != id);
        self.candidates.others.retain(|other| other.id != id);
        self.unclean_condition = None;
    }

    /// Updates the candidates for the target ISR and ELR. Like the ELR, they last only while the ISR is too
    /// small to commit a record.
    pub(super) fn update_candidates(&mut self) {
        let required = self.required_isr_size();
        if !self.elr_enabled || !self.can_compare || self.isr.len() >= required {
            self.candidates = Candidates::default();
            return;
        }

        // The commits end with this change, so a later change of the configs says nothing about them.
        if self.partition.isr.len() >= required {
            self.candidates.was_synced = (self.is_synced)();
        }

        if let Some(id) = self.unclean_shutdown {
            self.forget_report_of_other(id);
        }

        let was_eligible =
            |id: BrokerId| self.partition.isr.contains(&id) || self.partition.elr.contains(&id);
        let candidate = |&id: &BrokerId| {
            if self.isr.contains(&id) || self.elr.contains(&id) || !self.partition.replicas.contains(&id) {
                return None;
            }

            let known = self.candidates.get(id).copied();
            if self.unclean_shutdown != Some(id) {
                return known;
            }
            let Some(condition) = self.unclean_condition else { return known };
            match known {
                Some(known) => {
                    Some(Candidate { id, condition: known.condition.max(condition), report: None })
                }
                None => was_eligible(id).then_some(Candidate { id, condition, report: None }),
            }
        };
        let mut members: Vec<_> = self.replicas.iter().filter_map(candidate).collect();

        // The election needs the last leader's report, even if it became ineligible before there were
        // candidates.
        if let [id] = *self.partition.last_known_elr
            && !members.is_empty()
            && self.isr.is_empty()
            && self.replicas.contains(&id)
            && !self.elr.contains(&id)
            && members.iter().all(|candidate| candidate.id != id)
        {
            members.push(Candidate { id, condition: LogCondition::Intact, report: None });
        }

        let is_other =
            |id: BrokerId| self.replicas.contains(&id) && members.iter().all(|candidate| candidate.id != id);
        self.candidates.others.retain(|other| is_other(other.id));
        self.candidates.members = members;
    }

    /// Returns `true` if the target state has an empty ISR, and replicas that can report their logs.
    pub(super) fn may_take_reports(&self) -> bool {
        self.isr.is_empty() && self.elr_enabled && self.can_compare
    }

    /// Returns `true` if the target state has an empty ISR and candidates.
    pub(super) fn awaits_candidates(&self) -> bool {
        self.isr.is_empty() && !self.candidates.members.is_empty()
    }

    /// Returns the candidate that the reports allow to lead, if there is one.
    pub(super) fn elected_by_comparison(&self) -> Option<BrokerId> {
        if !self.awaits_candidates() {
            return None;
        }

        // A member of the ELR has every committed record, so it may have more than all candidates.
        let mut leader = None;
        if self.elr.is_empty() {
            leader = self.candidates.best_of_all(self.is_acceptable_leader);
        }

        // A disk that was rolled back to a snapshot looks intact. So a log that no second one confirms leads
        // only after all replicas have reported, or have had the time for it.
        if matches!(self.election, Election::Overdue | Election::Unclean) {
            leader = leader.or_else(|| self.candidates.best_complete(self.is_acceptable_leader));
        } else if !self.replicas.iter().all(|id| self.candidates.lists(*id)) {
            leader = leader.filter(|id| self.candidates.is_proven_complete(*id));
        }

        let leader = leader?;
        if self.partition.last_known_elr != [leader] {
            reach("another log is elected instead of the last leader");
        }
        Some(leader)
    }

    /// Returns `true` if this election may choose a leader although another replica may have more records.
    pub(super) fn accepts_loss(&self) -> bool {
        match self.election {
            Election::Unclean => true,
            Election::UncleanAfterComparison => !self.is_comparison_useful(),
            Election::Preferred | Election::Online | Election::Overdue => false,
        }
    }

    /// Returns `true` if the reports of the online replicas may prove one complete, or choose among them.
    fn is_comparison_useful(&self) -> bool {
        // The record that empties the ISR also asks for the reports.
        let asks_for_reports = self.candidates.takes_reports || !self.partition.isr.is_empty();
        let mut online = self.replicas.iter().filter(|id| (self.is_acceptable_leader)(**id));
        let has_choice = asks_for_reports && online.clone().count() > 1;

        self.may_take_reports() && (has_choice || online.any(|id| self.candidates.get(*id).is_some()))
    }

    /// Updates the candidates for the new `leader`, which may be none.
    pub(super) fn end_comparison(&mut self, leader: BrokerId, is_unclean: bool) {
        if leader == BrokerId::NONE || !self.isr.is_empty() {
            return;
        }

        // After a loss has been accepted, the next election must not wait for the missing candidates again.
        let has_accepted_loss = is_unclean && self.elected_by_comparison() != Some(leader);
        let commits_alone = self.required_isr_size() <= 1;
        if commits_alone || has_accepted_loss {
            self.candidates = Candidates::default();
        } else if is_unclean {
            // The election empties the ELR, but its members still have every committed record.
            let candidate = |&id: &BrokerId| Candidate { id, condition: LogCondition::Intact, report: None };
            self.candidates.members.extend(self.elr.iter().map(candidate));
            self.candidates
                .members
                .sort_by_key(|member| self.replicas.iter().position(|id| *id == member.id));
        }

        // The other candidates stay, because the new leader may lose power before they have joined the ISR.
        self.candidates.members.retain(|candidate| candidate.id != leader);
        self.candidates.members.iter_mut().for_each(|candidate| candidate.report = None);
        self.candidates.others.clear();
    }
}

impl Controller {
    /// Returns `true` if the partition has several replicas, and none is on a broker that cannot report its
    /// log.
    pub(in crate::controller) fn can_compare_logs(&self, partition: &PartitionRegistration) -> bool {
        let mut brokers = partition.replicas.iter().filter_map(|id| self.latest.cluster.broker(*id));
        partition.replicas.len() > 1
            && !has_bug(Bug::ElectLastLeader)
            && brokers.all(|broker| {
                broker
                    .features
                    .get(OTTLA_VERSION)
                    .is_some_and(|levels| levels.max >= OTTLA_VERSION_LOG_REPORTS)
            })
    }

    /// Returns `true` if every replica of the partition is known to sync a record before it is committed.
    pub(in crate::controller) fn commits_only_synced(
        &self,
        overrides: &ConfigMap,
        partition: &PartitionRegistration,
    ) -> bool {
        let cluster_default = self.latest.configs.get_or_empty(&ConfigResource::cluster_default());
        let is_set_to_sync = |id: &BrokerId| {
            let own = self.latest.configs.get_or_empty(&ConfigResource::broker(*id));
            let value =
                [overrides, &own, &cluster_default].into_iter().find_map(|map| map.get(ACK_DURABILITY));
            value.is_some_and(|value| &**value == "synced")
        };
        if partition.replicas.iter().all(is_set_to_sync) {
            return true;
        }

        // A broker's own value may differ from the controller's. It registers that of its static config.
        let syncs = |id: &BrokerId| {
            let own = self.latest.configs.get_or_empty(&ConfigResource::broker(*id));
            own.get(ACK_DURABILITY).is_none_or(|value| &**value != "replicated")
                && self
                    .latest
                    .cluster
                    .broker(*id)
                    .is_some_and(|broker| broker.features.contains_key(SYNCED_COPIES))
        };
        let durability =
            topic_def(ACK_DURABILITY).and_then(|def| self.layers().topic_value(def, overrides).value);

        partition.established_replica_count() >= TWO_COPIES_REPLICA_COUNT_MIN
            && durability.is_none_or(|value| value.trim() != "replicated")
            && partition.replicas.iter().all(syncs)
    }
}
