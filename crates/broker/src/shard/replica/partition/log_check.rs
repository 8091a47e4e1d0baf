//! The check that a replica still has the log for which the controller considers it eligible to lead.
//!
//! A broker that stopped cleanly, or was only killed, stays in the ELR. If its partition directory or its
//! segments were removed meanwhile, it would be elected, and the intact replicas would truncate their logs to
//! match. So such a log is quarantined: it stays closed, and serves neither clients nor followers, until the
//! metadata shows that the controller has been notified with AssignReplicasToDirs (docs/decisions/0019).

use ottla_metadata::image::PartitionRegistration;
use ottla_protocol::types::{BrokerId, DirectoryId, Offset};
use ottla_storage::log::OpenContext;
use ottla_storage::recovery::RecoveryReport;

/// The strength of the evidence that a log lacks records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// A crash, or a partition that is new, can leave the same state. The replica gives way to other eligible
    /// ones, and leads if there is none.
    Possible,
    /// Records that were synced are gone. The replica does not lead, even if the partition stays offline.
    Certain,
}

/// The state of the check for one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogCheck {
    /// `None` until the log is found to lack records.
    loss: Option<Loss>,
    /// Whether another replica is in the ISR or the ELR.
    has_alternative: bool,
    /// The checkpointed recovery point, if it was above the high watermark. After a clean stop it is the log
    /// end.
    recovery_point: Offset,
}

impl LogCheck {
    /// The check for a replica of a broker that is starting; `None` if the replica must catch up before it
    /// can lead.
    pub fn at_start(registration: &PartitionRegistration, local: BrokerId) -> Option<Self> {
        // A starting broker is in the ISR of a partition with a leader only if the partition is new.
        let is_new = registration.has_leader() && registration.isr.contains(&local);
        (is_trusted(registration, local) && !is_new).then(|| Self {
            loss: None,
            recovery_point: Offset::ZERO,
            has_alternative: registration.other_electable_replica(local).is_some(),
        })
    }

    /// Records that the partition directory does not exist, though the checkpoint had this recovery point for
    /// it.
    pub fn missing(self, recovery_point: Offset) -> Option<Self> {
        self.with_loss(if recovery_point > Offset::ZERO { Loss::Certain } else { Loss::Possible })
    }

    /// Records that the partition directory exists, and that the start has lowered this recovery point.
    pub fn found(self, recovery_point: Offset) -> Self {
        Self { recovery_point, ..self }
    }

    /// Returns the offset that the log must reach, or `None` if it has no other replica to give way to.
    pub fn end_min(self, open: &OpenContext, high_watermark: Offset) -> Option<Offset> {
        // A follower learns the high watermark late, so it may have stopped with committed records above its
        // own.
        let end_at_stop = if open.had_clean_shutdown { self.recovery_point } else { Offset::ZERO };
        self.has_alternative.then(|| high_watermark.max(end_at_stop))
    }

    /// Applies the result of opening the log. Returns `None` if the log may be used.
    pub fn opened(self, report: &RecoveryReport) -> Option<Self> {
        if report.lacks_synced_records {
            self.with_loss(Loss::Certain)
        } else if report.may_lack_records {
            self.with_loss(Loss::Possible)
        } else {
            None
        }
    }

    /// Applies a change of the partition. Returns `None` once the log may be used whatever it holds.
    pub fn updated(self, registration: &PartitionRegistration, local: BrokerId) -> Option<Self> {
        let has_alternative = registration.other_electable_replica(local).is_some();
        let is_trusted = is_trusted(registration, local);
        let continues = match self.loss {
            None => is_trusted,
            Some(Loss::Possible) => is_trusted && has_alternative,
            // While the replica is reported as lost, an unclean election picks one of the others.
            Some(Loss::Certain) => {
                let has_fallback = registration.last_known_elr.iter().any(|id| *id != local);
                let is_stranded = !has_alternative && !has_fallback && registration.replicas.len() > 1;
                is_trusted || is_stranded || (has_alternative && registration.isr.contains(&local))
            }
        };
        continues.then_some(Self { has_alternative, ..self })
    }

    /// Returns `true` if the log must stay closed.
    pub const fn is_quarantined(self) -> bool {
        self.loss.is_some()
    }

    /// The directory to assign a quarantined replica to, which reports the loss to the controller.
    pub fn directory_to_report(self) -> Option<DirectoryId> {
        self.loss.map(|loss| match loss {
            Loss::Possible => DirectoryId::UNASSIGNED,
            Loss::Certain => DirectoryId::LOST,
        })
    }

    fn with_loss(self, loss: Loss) -> Option<Self> {
        (loss == Loss::Certain || self.has_alternative).then_some(Self { loss: Some(loss), ..self })
    }
}

/// Returns `true` if the controller may elect the replica for a log that it believes to be in a known
/// directory.
fn is_trusted(registration: &PartitionRegistration, local: BrokerId) -> bool {
    let unnamed = [DirectoryId::UNASSIGNED, DirectoryId::LOST, DirectoryId::MIGRATING];
    let sets = [&registration.isr, &registration.elr, &registration.last_known_elr];
    registration.replicas.len() > 1
        && sets.iter().any(|set| set.contains(&local))
        && registration.directory(local).is_some_and(|directory| !unnamed.contains(&directory))
}
