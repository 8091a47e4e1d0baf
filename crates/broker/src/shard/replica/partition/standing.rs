//! The inputs of a replica's standing: its evidence and its role (docs/design/replicas.md).
//!
//! Only this module changes them, and it decides the standing again after every change.

use ottla_metadata::image::{LogCondition, LogReport, PartitionRegistration};
use ottla_protocol::role::{Directory, Leadership, Membership, Role, Successor};
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch, Offset};
use ottla_replication::standing::{Evidence, Reason, Standing, standing};
use ottla_storage::log::OpenContext;
use ottla_storage::recovery::RecoveryReport;

use super::{LogState, Partition};

/// A replica's standing, with the inputs from which it was decided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decision {
    standing: Standing,
    evidence: Evidence,
    role: Role,
    /// The checkpointed recovery point, if it was above the high watermark. After a clean stop it is the log
    /// end.
    recovery_point_at_stop: Offset,
    /// The worst state in which this process has found the log. Unlike the evidence, it outlasts the log's
    /// use.
    condition: LogCondition,
}

impl Decision {
    /// Returns the decision for a replica whose registration has not been applied yet.
    pub(super) fn new(log: &LogState) -> Self {
        let evidence = match log {
            LogState::Closed { .. } => Evidence::Unopened,
            LogState::Open(_) | LogState::Busy { .. } => Evidence::Intact,
            LogState::Offline(_) => Evidence::Inaccessible(Reason::DiskFailed),
        };
        let role = Role::default();

        Self {
            standing: standing(Standing::Serve, evidence, role),
            evidence,
            role,
            recovery_point_at_stop: Offset::ZERO,
            condition: LogCondition::Intact,
        }
    }

    fn decide(&mut self) {
        self.standing = standing(self.standing, self.evidence, self.role);
    }
}

impl Partition {
    /// Returns the use that may be made of the log.
    pub fn standing(&self) -> Standing {
        self.decision.standing
    }

    /// Returns the role in the last applied registration.
    pub fn role(&self) -> Role {
        self.decision.role
    }

    /// Applies a change of the partition's registration.
    pub fn set_role(&mut self, role: Role) {
        self.decision.role = role;
        self.decision.decide();
        self.report_incomplete_restore();
    }

    /// Applies new facts about the log, which replace the earlier ones.
    pub fn set_evidence(&mut self, evidence: Evidence) {
        self.decision.evidence = evidence;
        self.decision.decide();
    }

    /// Begins the check of the log from before this start, if the controller trusts that log.
    /// `recovery_point` is the checkpointed one, from before the start lowered it.
    pub fn begin_log_check(&mut self, recovery_point: Offset) {
        let LogState::Closed { is_new, .. } = self.log else { return };

        self.decision.recovery_point_at_stop = recovery_point;

        // `Standing::at_start` would take a restored partition for a new one, which has no log to check,
        // because the restore puts the replica in the ISR of a partition that has a leader. But this log has
        // records from before the deletion.
        let role = self.decision.role;
        self.decision.standing = if self.is_restored() && role.is_trusted() {
            Standing::Unchecked
        } else {
            Standing::at_start(role)
        };

        if !is_new {
            return;
        }

        if recovery_point > Offset::ZERO {
            self.set_evidence(Evidence::LacksSynced);
            self.note_condition(LogCondition::Lost);
        } else {
            self.set_evidence(Evidence::Missing);
            self.note_condition(LogCondition::Unknown);
        }
    }

    /// Returns the offset that a log must reach to lead instead of another replica, without a comparison.
    ///
    /// Such a log was synced as a whole, by a clean stop or for the trash.
    pub(super) fn synced_end(&self, open: &OpenContext) -> Offset {
        let role = self.role();
        if self.standing() != Standing::Unchecked || !role.is_electable() || !role.is_replaceable() {
            return Offset::ZERO;
        }

        // A follower learns the high watermark late, so it may have stopped with committed records above its
        // own.
        let end_at_stop =
            if open.had_clean_shutdown { self.decision.recovery_point_at_stop } else { Offset::ZERO };
        self.high_watermark.max(end_at_stop)
    }

    /// Returns the worst state in which this process has found the log.
    pub(super) fn condition(&self) -> LogCondition {
        self.decision.condition
    }

    /// Records a sign that the log may lack synced records.
    pub(super) fn note_condition(&mut self, condition: LogCondition) {
        self.decision.condition = self.decision.condition.max(condition);
    }

    /// Returns the condition that the opening of a log shows. A torn tail and a replay of the journal are
    /// normal after a power loss, and lose nothing that was synced.
    pub(super) fn condition_in(report: &RecoveryReport) -> LogCondition {
        if report.lacks_synced_records {
            LogCondition::Lost
        } else if report.lacks_newest_segments || report.started_over || report.corruption.is_some() {
            LogCondition::Unknown
        } else {
            LogCondition::Intact
        }
    }

    /// Returns the evidence in the report of opening the log.
    pub(super) fn evidence_in(report: &RecoveryReport) -> Evidence {
        if report.lacks_synced_records {
            Evidence::LacksSynced
        } else if report.lacks_newest_segments {
            Evidence::Missing
        } else {
            Evidence::Intact
        }
    }

    /// Returns the log's condition and extent for an election by comparison, or `None` until it is open.
    pub fn describe_for_election(&self) -> Option<(LogCondition, LogReport)> {
        let condition = if self.has_lost_log() { LogCondition::Lost } else { self.decision.condition };
        let empty = LogReport {
            last_epoch: LeaderEpoch::UNKNOWN,
            end_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            has_holes: false,
        };

        let log = match &self.log {
            LogState::Open(log) => log,
            LogState::Closed { is_new: true, .. } => return Some((condition, empty)),
            _ => return None,
        };

        // A leader's epoch is in the cache before its first batch, but counts only for a log without batches.
        let end_offset = log.replicable_end(self.high_watermark);
        let is_empty = log.log_end_offset() <= log.local_log_start_offset();
        let last_epoch = if is_empty { log.latest_epoch() } else { log.epoch_at(end_offset.plus(-1)) };
        let report = LogReport {
            last_epoch: last_epoch.unwrap_or(LeaderEpoch::UNKNOWN),
            end_offset,
            high_watermark: self.high_watermark,
            has_holes: !log.corrupt_ranges().is_empty(),
        };
        Some((condition, report))
    }
}

/// Returns the role of the replica on the broker `local`.
pub(crate) fn role_of(registration: &PartitionRegistration, local: BrokerId) -> Role {
    let leadership = if registration.leader == local {
        Leadership::Local
    } else if registration.has_leader() {
        Leadership::Other
    } else {
        Leadership::None
    };

    let membership = if registration.isr.contains(&local) {
        Membership::Isr
    } else if registration.elr.contains(&local) {
        Membership::Elr
    } else if registration.last_known_elr.contains(&local) || registration.candidates.get(local).is_some() {
        Membership::LastKnownElr
    } else {
        Membership::None
    };

    let directory = match registration.directory(local) {
        Some(DirectoryId::LOST) => Directory::Lost,
        Some(DirectoryId::UNASSIGNED | DirectoryId::MIGRATING) | None => Directory::Unknown,
        Some(_) => Directory::Known,
    };

    let candidates = registration.candidates.members.iter().map(|candidate| &candidate.id);
    let successor = if registration.successor_of(local).is_some() {
        Successor::Electable
    } else if registration.last_known_elr.iter().chain(candidates).any(|id| *id != local) {
        Successor::LastKnown
    } else {
        Successor::None
    };

    Role { is_sole: registration.replicas.len() < 2, leadership, membership, directory, successor }
}
