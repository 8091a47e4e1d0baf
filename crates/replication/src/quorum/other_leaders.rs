//! A replica's memory of other leaders, which outlasts its roles: the leader that it last fetched from, and
//! another process that leads with its own id.

use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, LeaderEpoch};

/// The leader that this replica last fetched from, and the one that it has succeeded. A new controller needs
/// them to fence the broker on its predecessor's node early (docs/design/membership.md#leases).
///
/// Invariant: the epochs of the contacts never decrease, and no contact outlasts a leadership of this
/// replica.
#[derive(Debug, Default)]
pub(super) struct LeaderContacts {
    last: Option<Contact>,
    predecessor: Option<BrokerId>,
}

/// A successful fetch response.
#[derive(Clone, Copy, Debug)]
struct Contact {
    leader: BrokerId,
    epoch: LeaderEpoch,
    at: Monotonic,
}

impl LeaderContacts {
    /// See [`Quorum::last_leader_contact`](super::Quorum::last_leader_contact).
    pub(super) fn last(&self) -> Option<(BrokerId, Monotonic)> {
        self.last.map(|contact| (contact.leader, contact.at))
    }

    /// See [`Quorum::predecessor`](super::Quorum::predecessor).
    pub(super) fn predecessor(&self) -> Option<BrokerId> {
        self.predecessor
    }

    /// Records a successful fetch response from the `leader` of `epoch`.
    pub(super) fn on_fetch_response(&mut self, leader: BrokerId, epoch: LeaderEpoch, at: Monotonic) {
        debug_assert!(self.last.is_none_or(|last| last.epoch <= epoch), "the epoch never decreases");
        self.last = Some(Contact { leader, epoch, at });
    }

    /// Determines the predecessor of this replica's new leadership. `log_epoch` is the epoch of its last
    /// record.
    pub(super) fn on_elected(&mut self, log_epoch: LeaderEpoch) {
        // If the log has records of a later epoch than the last contact, another leader came in between.
        self.predecessor = match self.last {
            Some(contact) if log_epoch <= contact.epoch => Some(contact.leader),
            _ => None,
        };
    }

    /// Forgets the last contact, because this replica has led since then.
    pub(super) fn on_leadership_ended(&mut self) {
        self.last = None;
    }
}

/// The last epoch that peers have reported as led by this replica's id, although this replica did not lead
/// it. Such a report shows that a second process has the same id.
///
/// Invariant: `since` is the first of the consecutive reports of that epoch.
#[derive(Debug, Default)]
pub(super) struct ForeignEpoch {
    report: Option<Report>,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    epoch: LeaderEpoch,
    since: Monotonic,
}

impl ForeignEpoch {
    /// Records a report that the other process leads `epoch`. Returns the time since the first such report.
    pub(super) fn on_report(&mut self, epoch: LeaderEpoch, now: Monotonic) -> Duration {
        let since = match self.report {
            Some(report) if report.epoch == epoch => report.since,
            _ => now,
        };

        self.report = Some(Report { epoch, since });
        now.since(since)
    }

    /// Returns `true` if the other process was last reported to lead an epoch above `epoch`.
    pub(super) fn is_above(&self, epoch: LeaderEpoch) -> bool {
        self.report.is_some_and(|report| report.epoch > epoch)
    }
}
