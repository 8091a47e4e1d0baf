//! The decision whether a replica's log may be used. docs/design/replicas.md has it as a table.
//!
//! A broker that stopped cleanly stays in the ELR. If its partition directory or its segments were removed
//! meanwhile, it would be elected, and the intact replicas would truncate their logs to match. So such a log
//! is quarantined: it stays closed, and serves neither clients nor followers, until the metadata shows that
//! the controller has been notified with AssignReplicasToDirs (docs/design/durability.md#log-check).
//!
//! ```text
//!   the disk ─────► Evidence ──┐
//!                              ├──► standing() ──► Standing ──► open, serve, report
//!   the metadata ─► Role ──────┘        ▲              │
//!                                       └── previous ──┘
//! ```

#[cfg(test)]
mod tests;

use ottla_protocol::role::{Leadership, Membership, Role};

/// The facts that the disk has last shown about a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The log has not been opened since the broker started.
    Unopened,
    /// The log shows no loss, or it has been put to use despite one.
    Intact,
    /// The log or its newest segment is missing, and no checkpoint shows whether it had records.
    Missing,
    /// The log ends below an offset up to which it was synced, or it is missing and had synced records.
    LacksSynced,
    /// The log cannot be accessed at all.
    Inaccessible(Reason),
}

/// The reason for which a log cannot be accessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The log exists, but has failed to open.
    Unreadable,
    /// The log could not be created.
    CreationFailed,
    /// The log directory has failed.
    DiskFailed,
    /// The log directory is missing, and may return with the only copy of committed records.
    DiskMissing,
    /// The log was closed permanently, because the replica is deleted or the broker stops.
    Stopped,
}

/// The use that a broker may make of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The controller trusts the log from before this start, so opening it includes a check for losses.
    Unchecked,
    /// The log may be opened, read and written. An open log has no other standing.
    Serve,
    /// The log is missing, and stays closed until the controller has made the replica a candidate.
    ReportMissing,
    /// The log lacks synced records, and stays closed even if the partition is offline as a result.
    ReportLost,
    /// The replica is offline.
    AwaitOperator(Reason),
}

impl Standing {
    /// Returns the first standing of a replica of a broker that is starting.
    #[must_use]
    pub fn at_start(role: Role) -> Self {
        // A starting broker is in the ISR of a partition with a leader only if the partition is new.
        let is_new = role.leadership != Leadership::None && role.membership == Membership::Isr;

        if role.is_trusted() && !is_new { Self::Unchecked } else { Self::Serve }
    }

    /// Returns `true` if the log lacks records and stays closed until the controller no longer relies on it.
    #[must_use]
    pub const fn is_quarantined(self) -> bool {
        matches!(self, Self::ReportMissing | Self::ReportLost)
    }
}

/// Returns the standing of a replica after its evidence or its role has changed.
#[must_use]
pub fn standing(previous: Standing, evidence: Evidence, role: Role) -> Standing {
    if let Evidence::Inaccessible(reason) = evidence {
        return Standing::AwaitOperator(reason);
    }

    // A check that has ended never resumes. A replica that becomes electable again has either caught up with
    // a leader, or was chosen by a controller that knew of the loss.
    let is_in_check = previous == Standing::Unchecked || previous.is_quarantined();
    if is_in_check && let Some(standing) = continue_check(evidence, role) {
        return standing;
    }

    Standing::Serve
}

/// Returns the standing of a log that the controller trusted at the start, or `None` if its check ends.
fn continue_check(evidence: Evidence, role: Role) -> Option<Standing> {
    match evidence {
        Evidence::Unopened => role.is_trusted().then_some(Standing::Unchecked),
        Evidence::Missing => {
            let leads_uncompared = role.is_trusted() && role.is_electable();
            (leads_uncompared && role.is_replaceable()).then_some(Standing::ReportMissing)
        }
        Evidence::LacksSynced => {
            let is_leaving_isr = role.membership == Membership::Isr && role.is_replaceable();

            // While a stranded replica is reported as lost, an unclean election picks one of the others.
            (role.is_trusted() || role.is_stranded() || is_leaving_isr).then_some(Standing::ReportLost)
        }
        Evidence::Intact | Evidence::Inaccessible(_) => None,
    }
}
