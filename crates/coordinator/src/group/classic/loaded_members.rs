//! The protocols of members that were loaded from the log, which has only the selected one.
//!
//! For example, the members may list `range` and then `cooperative-sticky`, while a joining member has only
//! the latter. It fits the group, and INCONSISTENT_GROUP_PROTOCOL would be fatal for its client.

use super::super::coordinator::Shared;
use super::super::rebalances::RebalanceCause;
use super::join::Join;
use super::rebalance::EmptyGroupRecord;
use super::{ClassicGroup, ClassicState};
use crate::messages::{ErrorCode, JoinGroupRequest};

impl ClassicGroup {
    /// Returns `true` if a member has not joined since the load.
    pub(in super::super) fn has_loaded_member(&self) -> bool {
        self.members.values().any(|member| member.loaded_generation.is_some())
    }

    /// Returns `true` if `request` replaces a loaded static member, and has a protocol in common with all
    /// others. The replaced process is gone, and can never name its other protocols.
    pub(super) fn fits_by_replacing(&self, request: &JoinGroupRequest) -> bool {
        let replaced_id = request.group_instance_id.as_ref().and_then(|id| self.static_members.get(id));
        let replaced = replaced_id.and_then(|id| self.members.get(id));
        let Some(replaced) = replaced.filter(|member| member.loaded_generation.is_some()) else {
            return false;
        };

        let fits_others = |name: &str| {
            let other_count =
                self.supporter_count(name) - usize::from(replaced.protocol_names().contains(name));
            other_count == self.members.len() - 1
        };
        self.has_protocol_that(request, fits_others)
    }

    /// Rejects a JoinGroup without a protocol that all members are known to support. If loaded members may
    /// support one, a rebalance makes them send their lists, and the joining member retries meanwhile.
    pub(super) fn reject_protocols(
        &mut self,
        shared: &mut Shared,
        join: &Join<'_>,
        member_id: &str,
    ) -> EmptyGroupRecord {
        let rejoined_count =
            self.members.values().filter(|member| member.loaded_generation.is_none()).count();
        let may_fit = |name: &str| self.supporter_count(name) >= rejoined_count;
        if !self.has_loaded_member() || !self.has_protocol_that(&join.request, may_fit) {
            join.reject(shared, member_id, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
            return None;
        }
        join.reject(shared, member_id, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);

        // One rebalance is enough. Each further one would renew the session of a static member that is gone.
        let has_rebalanced =
            self.members.values().all(|member| member.loaded_generation != Some(self.generation));
        if has_rebalanced || self.state == ClassicState::PreparingRebalance {
            return None;
        }
        self.record_rebalance(shared, RebalanceCause::MemberJoined, None, join.request.reason.as_deref());
        self.prepare_rebalance(shared)
    }

    /// Returns `true` if `request` has the group's protocol type, and a protocol whose name `fits`.
    fn has_protocol_that(&self, request: &JoinGroupRequest, fits: impl Fn(&str) -> bool) -> bool {
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && request.protocols.iter().any(|protocol| fits(&protocol.name))
    }

    fn supporter_count(&self, protocol_name: &str) -> usize {
        self.protocol_counts.get(protocol_name).copied().unwrap_or(0)
    }
}
