//! Who owns which partition of a group, as far as its members know: never two at once.
//!
//! A member that hears nothing from the coordinator believes in what it was last told, and the coordinator must let it be until its
//! session has ended: counted from the *sending* of its last heartbeat that was answered, no broker can have counted from earlier.

use std::collections::BTreeMap;

use super::{History, Place};

/// A member's belief in its partitions.
#[derive(Clone, Debug)]
pub struct Lease {
    /// Who it is.
    pub member: String,
    /// When nobody else may have its partitions before, in virtual nanoseconds.
    pub until: u64,
}

/// The leases of all groups.
#[derive(Default)]
pub(super) struct Leases(BTreeMap<(String, Place), Lease>);

/// How far a group is with giving every partition an owner after healing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Coverage {
    /// Leases count that last until then: those of the dead end before.
    Awaited(u64),
    Reached,
}

impl History {
    /// A member is told that a partition is its own.
    pub fn own(&mut self, group: &str, place: &Place, lease: &Lease, now: u64) {
        let key = (group.to_owned(), place.clone());
        let other = self.leases.0.insert(key, lease.clone()).filter(|other| other.member != lease.member);
        self.count("partitions assigned", 1);
        if let Some(other) = other.filter(|other| other.until > now) {
            let rest = (other.until - now) / 1_000_000;
            let detail = format!(
                "{group} {place:?} is given to {}, while {} has it for another {rest} ms",
                lease.member, other.member
            );
            self.fail("one owner at a time", detail);
        }
    }

    /// A member's session goes on: everything that it has is its own until then.
    pub fn renew(&mut self, group: &str, member: &str, until: u64) {
        for ((of, _), lease) in &mut self.leases.0 {
            if of == group && lease.member == member {
                lease.until = lease.until.max(until);
            }
        }
    }

    /// The same for a member of a classic group, whose heartbeat was sent at `since`. A coordinator that is being loaded answers all of
    /// them well, without knowing who is a member: that means nothing for a session that may have ended before.
    /// Source: Kafka `GroupCoordinatorService.heartbeat`.
    pub fn renew_classic(&mut self, group: &str, member: &str, (since, until): (u64, u64)) {
        let is_its = |of: &str, lease: &Lease| of == group && lease.member == member;
        if self.leases.0.iter().any(|((of, _), lease)| is_its(of, lease) && lease.until > since) {
            self.renew(group, member, until);
        }
    }

    /// Whether all `count` partitions of a group have had owners at once, whose leases last until the time that was first asked for.
    pub fn has_owned_all(&mut self, group: &'static str, count: usize, until: u64) -> bool {
        let coverage = self.coverage.entry(group).or_insert(Coverage::Awaited(until));
        if let Coverage::Awaited(until) = *coverage
            && self.leases.0.iter().filter(|((of, _), lease)| of == group && lease.until >= until).count()
                == count
        {
            *coverage = Coverage::Reached;
        }
        matches!(coverage, Coverage::Reached)
    }

    /// A member gives a partition up, or all of them.
    pub fn release(&mut self, group: &str, member: &str, place: Option<&Place>) {
        self.leases.0.retain(|(of, at), lease| {
            !(of == group && lease.member == member && place.is_none_or(|place| place == at))
        });
    }
}
