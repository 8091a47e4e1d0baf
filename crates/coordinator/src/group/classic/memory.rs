//! Estimated memory of a classic group. Its members are not logged before SyncGroup, so no batch limit bounds
//! them.

use ottla_protocol::budget::Budget;

use super::super::interface::RequestContext;
use super::{ClassicGroup, Member};
use crate::journal::DECISION_SIZE_MAX;
use crate::memory::{EXHAUSTED, Growth, MemoryBudget, STRING_SIZE, strings_size};
use crate::messages::{ErrorCode, JoinGroupRequest, JoinGroupRequestProtocol};

/// Estimated bytes of a group, a member, a protocol and a pending member id, without their strings.
pub(super) const GROUP_SIZE: usize = 800;
const MEMBER_SIZE: usize = 2_500;
const PROTOCOL_SIZE: usize = 160;
const PENDING_SIZE: usize = 300;

/// Maximum estimated size of one group, in bytes. The leader's JoinGroup response copies the metadata of all
/// members, and the record of a larger group could not be written.
const GROUP_SIZE_MAX: usize = 4 * DECISION_SIZE_MAX;
/// Growth in bytes below which a JoinGroup is not checked against [`GROUP_SIZE_MAX`]: the check takes
/// O(members).
const UNCHECKED_GROWTH: usize = 16 << 10;

impl Member {
    /// Recomputes the member's reservation after a change of its protocols or assignment.
    pub(super) fn update_memory(&mut self) {
        let identity = identity_size(&self.client_id, self.group_instance_id.as_deref());
        self.memory.resize(identity + protocols_size(&self.protocols) + self.assignment.len());
    }
}

impl ClassicGroup {
    /// Estimated memory of the group, in bytes. O(members).
    pub(in super::super) fn memory_size(&self) -> usize {
        self.memory.amount() + self.members.values().map(|member| member.memory.amount()).sum::<usize>()
    }

    /// Charges the members to the tenant of `budget`. O(members).
    pub(in super::super) fn transfer_members(&mut self, budget: &Budget) {
        self.pending_memory.transfer(budget);
        self.members.values_mut().for_each(|member| member.memory.transfer(budget));
    }

    /// Recomputes the group's reservation after a change of its protocol or subscribed topics.
    pub(super) fn update_memory(&mut self) {
        let names = strings_size(self.protocol_type.iter().chain(&self.protocol_name));
        let topics = self.subscribed_topics.iter().flatten().map(|topic| 2 * STRING_SIZE + topic.len());
        self.memory.resize(GROUP_SIZE + self.id.len() + names + topics.sum::<usize>());
    }
}

/// Checks that `budget` admits the state that a JoinGroup adds to `group`, which is `None` if it is new.
pub(super) fn admit_join(
    group: Option<&ClassicGroup>,
    context: &RequestContext,
    request: &JoinGroupRequest,
    budget: &MemoryBudget,
) -> Result<(), ErrorCode> {
    let instance_id = request.group_instance_id.as_deref();
    let member = group.and_then(|group| {
        let by_instance = || group.members.get(group.static_members.get(instance_id?)?);
        group.members.get(request.member_id.as_str()).or_else(by_instance)
    });

    // A known member, or the one that a static member replaces, needs only the growth of its protocols.
    let protocols = protocols_size(&request.protocols);
    let (size, growth) = match member {
        Some(member) => (protocols.saturating_sub(protocols_size(&member.protocols)), Growth::Existing),
        None => (protocols + identity_size(&context.client_id, instance_id), Growth::New),
    };

    if size > UNCHECKED_GROWTH && size + group.map_or(0, ClassicGroup::memory_size) > GROUP_SIZE_MAX {
        return Err(ErrorCode::GROUP_MAX_SIZE_REACHED);
    }

    if budget.admits(size, growth) { Ok(()) } else { Err(EXHAUSTED) }
}

/// Estimated bytes of a member id that was issued and not yet used.
pub(super) fn pending_size(member_id: &str) -> usize {
    PENDING_SIZE + member_id.len()
}

/// Returns the estimated bytes of a member without its protocols and assignment. The ids count several times:
/// the member id begins with the client id or the instance id, and the session timer has a copy of the member
/// id.
fn identity_size(client_id: &str, instance_id: Option<&str>) -> usize {
    MEMBER_SIZE + 3 * client_id.len() + 4 * instance_id.map_or(0, str::len)
}

fn protocols_size(protocols: &[JoinGroupRequestProtocol]) -> usize {
    protocols.iter().map(|protocol| PROTOCOL_SIZE + 2 * protocol.name.len() + protocol.metadata.len()).sum()
}
