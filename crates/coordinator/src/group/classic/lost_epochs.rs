//! The member epochs of a downgraded group that was loaded during its first rebalance.
//!
//! The record has only the group epoch. A member sends its own epoch as its generation, or a later generation
//! whose assignments were never logged. So any generation may be a member's current one. That is safe to
//! accept, because no member has received a partition since the record, which shows the owner of each.

use std::collections::BTreeMap;

use super::super::consumer::read_assignment;
use super::super::modern::Admission;
use super::super::offsets::Committer;
use super::super::topics::TopicsView;
use super::ClassicGroup;
use crate::messages::ErrorCode;

impl ClassicGroup {
    /// Returns `true` if the generations that the members send are unknown.
    pub(in super::super) fn has_lost_epochs(&self) -> bool {
        self.has_lost_epochs
    }

    /// Returns `true` if `generation` is not that of the group, but may be the current one of a member.
    pub(super) fn may_be_lost_epoch(&self, generation: i32) -> bool {
        self.has_lost_epochs && generation >= 0 && generation != self.generation
    }

    /// Returns the partitions that an admitted `committer` may commit.
    pub(in super::super) fn admission(&self, committer: &Committer<'_>, topics: &TopicsView) -> Admission {
        let epoch = committer.generation;
        if !self.may_be_lost_epoch(epoch) {
            return Admission::All;
        }

        // The commit may also be a late one, for a partition that has since moved to another member.
        let member = self.members.get(committer.member_id);
        let assignment = member.and_then(|member| read_assignment(&member.assignment)).unwrap_or_default();

        let mut held = BTreeMap::new();
        for entry in &assignment.assigned_partitions {
            let topic_id = topics.topic_id(&entry.topic);
            held.extend(entry.partitions.iter().map(|partition| ((topic_id, *partition), epoch)));
        }
        Admission::Held { held, epoch, error: ErrorCode::ILLEGAL_GENERATION }
    }
}
