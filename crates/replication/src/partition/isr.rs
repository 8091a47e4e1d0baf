//! The ISR that the controller has committed, and the leader's pending change to it, if any.
//!
//! Until the controller responds, either set may be the real one, so decisions use their union (Kafka's
//! maximal ISR). Source: KIP-497; Kafka `PartitionState`, `PendingExpandIsr`, `PendingShrinkIsr`.

use ottla_protocol::types::{BrokerEpoch, BrokerId};

/// The progress of a proposed ISR change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Not yet handed to the host.
    Unsent,
    /// The AlterPartition request is in flight.
    InFlight,
    /// The controller has a newer state, which the leader will receive through the metadata log.
    Outdated,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Proposal {
    /// The proposed ISR, with the broker epoch of the fetch that qualified each member.
    members: Vec<(BrokerId, BrokerEpoch)>,
    phase: Phase,
}

/// The leader's view of a partition's in-sync replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InSyncReplicas {
    committed: Vec<BrokerId>,
    proposal: Option<Proposal>,
}

impl InSyncReplicas {
    pub fn new(committed: Vec<BrokerId>) -> Self {
        Self { committed, proposal: None }
    }

    /// Returns the ISR that the controller has committed.
    pub fn committed(&self) -> &[BrokerId] {
        &self.committed
    }

    /// Returns `true` if `replica` is in the committed or the proposed ISR. A record is committed only once
    /// all such replicas have it.
    pub fn may_contain(&self, replica: BrokerId) -> bool {
        let proposed = self.proposal.iter().flat_map(|proposal| &proposal.members);
        self.committed.iter().chain(proposed.map(|(member, _)| member)).any(|member| *member == replica)
    }

    /// Returns `true` if a change is pending. Only one can be pending at a time.
    pub fn is_changing(&self) -> bool {
        self.proposal.is_some()
    }

    /// Proposes a new ISR, unless `members` equals the committed one. Panics if a change is pending.
    pub fn propose(&mut self, members: Vec<(BrokerId, BrokerEpoch)>) {
        assert!(self.proposal.is_none(), "an ISR change is already pending");

        // The leader adds one follower at a time, and never removes itself.
        let is_new = |(member, _): &&(BrokerId, BrokerEpoch)| !self.committed.contains(member);
        debug_assert!(members.iter().filter(is_new).count() <= 1, "a proposal adds at most one follower");
        debug_assert!(members.len() > members.iter().filter(is_new).count(), "a proposal keeps the leader");

        if !members.iter().map(|(member, _)| member).eq(&self.committed) {
            self.proposal = Some(Proposal { members, phase: Phase::Unsent });
        }
    }

    /// Returns the unsent proposal, if any, and marks it as in flight.
    pub fn take_unsent(&mut self) -> Option<&[(BrokerId, BrokerEpoch)]> {
        let proposal = self.proposal.as_mut().filter(|proposal| proposal.phase == Phase::Unsent)?;
        proposal.phase = Phase::InFlight;
        Some(&proposal.members)
    }

    /// Returns `true` if a proposal is waiting to be sent.
    pub fn has_unsent(&self) -> bool {
        self.proposal.as_ref().is_some_and(|proposal| proposal.phase == Phase::Unsent)
    }

    /// Marks the proposal to be sent again, because it is unknown whether the controller applied it.
    pub fn retry(&mut self) {
        if let Some(proposal) = &mut self.proposal {
            proposal.phase = Phase::Unsent;
        }
    }

    /// Marks the in-flight proposal as outdated, to be resolved by the next metadata update. If that update
    /// arrived first, any unsent proposal is a newer one and is not affected.
    pub fn mark_outdated(&mut self) {
        if let Some(proposal) = &mut self.proposal
            && proposal.phase == Phase::InFlight
        {
            proposal.phase = Phase::Outdated;
        }
    }

    /// Drops a proposal that the controller has rejected and will never apply.
    pub fn withdraw(&mut self) {
        self.proposal = None;
    }

    /// Replaces the ISR with the one that the controller has committed, and drops any proposal.
    pub fn commit(&mut self, members: Vec<BrokerId>) {
        *self = Self::new(members);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_rejection_does_not_block_next_change() {
        let mut isr = InSyncReplicas::new(vec![BrokerId(3)]);
        let members = |first: i32| vec![(BrokerId(first), BrokerEpoch(1)), (BrokerId(3), BrokerEpoch(1))];
        isr.propose(members(1));
        assert!(isr.take_unsent().is_some());
        isr.commit(vec![BrokerId(3)]);
        isr.propose(members(2));
        isr.mark_outdated();
        assert_eq!(isr.take_unsent(), Some(&members(2)[..]));
    }
}
