//! Checks that no two members of a group own a partition at the same time.
//!
//! A member that cannot reach the coordinator keeps its last assignment, and the coordinator must respect
//! that until the session expires. The lease is counted from the *sending* of the last successful heartbeat,
//! because no broker can have started its timer earlier.

use std::collections::BTreeMap;

use super::{History, TopicPartition};

/// A member's claim to a partition.
#[derive(Clone, Debug)]
pub struct Lease {
    /// The member id.
    pub member: String,
    /// Virtual time, in nanoseconds, before which no other member may own the partition.
    pub until: u64,
}

/// The leases of all groups.
#[derive(Default)]
pub(super) struct Leases(BTreeMap<(String, TopicPartition), Lease>);

/// A group's progress toward assigning every partition after healing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Coverage {
    /// Only leases that last until this time count. Those of dead members expire earlier.
    Awaited(u64),
    Reached,
}

impl History {
    /// Records that a member was assigned a partition, and checks that no other lease on it is valid.
    pub fn own(&mut self, group: &str, topic_partition: &TopicPartition, lease: &Lease, now: u64) {
        let key = (group.to_owned(), topic_partition.clone());
        let other = self.leases.0.insert(key, lease.clone()).filter(|other| other.member != lease.member);
        self.count("partitions assigned", 1);

        if let Some(other) = other.filter(|other| other.until > now) {
            let rest = (other.until - now) / 1_000_000;
            let detail = format!(
                "{group} {topic_partition:?} is given to {}, while {} has it for another {rest} ms",
                lease.member, other.member
            );
            self.fail("one owner at a time", detail);
        }
    }

    /// Extends all leases of a member to `until`.
    pub fn renew(&mut self, group: &str, member: &str, until: u64) {
        for ((of, _), lease) in &mut self.leases.0 {
            if of == group && lease.member == member {
                lease.until = lease.until.max(until);
            }
        }
    }

    /// Extends the leases of a classic member whose heartbeat was sent at `since`. A loading coordinator
    /// accepts every heartbeat without knowing the members, so a session that may already have expired is not
    /// extended.
    /// Source: Kafka `GroupCoordinatorService.heartbeat`.
    pub fn renew_classic(&mut self, group: &str, member: &str, (since, until): (u64, u64)) {
        let is_of_member = |of: &str, lease: &Lease| of == group && lease.member == member;
        if self.leases.0.iter().any(|((of, _), lease)| is_of_member(of, lease) && lease.until > since) {
            self.renew(group, member, until);
        }
    }

    /// Returns `true` once all `count` partitions of a group have had leases at the same time that last until
    /// the `until` of the first call.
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

    /// Releases one partition of a member, or all of them.
    pub fn release(&mut self, group: &str, member: &str, topic_partition: Option<&TopicPartition>) {
        self.leases.0.retain(|(of, at), lease| {
            !(of == group
                && lease.member == member
                && topic_partition.is_none_or(|topic_partition| topic_partition == at))
        });
    }
}
