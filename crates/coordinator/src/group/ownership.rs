//! The tenant to which each group is charged, and the eviction of its members
//! (docs/design/limits.md#tenants).

use ottla_protocol::budget::{Budget, Tenant};
use ottla_protocol::time::Now;

use super::classic::ClassicGroup;
use super::coordinator::{Done, GroupCoordinator, Phase};
use super::groups::Group;
use super::interface::GroupRequest;
use crate::memory;

/// Maximum number of groups that lose members in one call of [`GroupCoordinator::evict_members`].
const EVICTED_GROUPS_MAX: usize = 1_000;

impl GroupCoordinator {
    /// Sets the sender of the following requests.
    pub fn set_sender(&mut self, sender: Tenant) {
        self.sender = sender;
    }

    /// Removes silent members from the classic groups of `tenant`, while the budget is above its limit. Only
    /// a classic member chooses its session timeout, which may be half an hour.
    pub fn evict_members(&mut self, tenant: &Tenant, now: Now) {
        if self.phase != Phase::Active {
            return;
        }

        let Self { groups, shared, clock, .. } = self;
        shared.now = clock.for_timestamps(now);

        let mut count = 0;
        for group in
            groups.values_mut::<ClassicGroup>().filter(|group| group.memory.budget().tenant() == tenant)
        {
            if count == EVICTED_GROUPS_MAX || shared.memory.usage.used() <= shared.memory.limit {
                break;
            }

            let size = group.memory_size();
            for record in group.evict_silent_members(shared) {
                shared.write_group(record, Done::Nothing);
            }
            count += usize::from(group.memory_size() < size);
        }
    }

    /// Returns the budget of the owner of the group that `request` may enlarge, if there is such a group. A
    /// group that is new, or has no owner, becomes the sender's.
    pub(super) fn owner_for(&mut self, request: &GroupRequest) -> Option<Budget> {
        let id = match request {
            GroupRequest::JoinGroup(request) => &request.group_id,
            GroupRequest::SyncGroup(request) => &request.group_id,
            GroupRequest::Heartbeat(request) => &request.group_id,
            GroupRequest::ConsumerGroupHeartbeat(request) => &request.group_id,
            GroupRequest::StreamsGroupHeartbeat(request) => &request.group_id,
            GroupRequest::StreamsGroupTopologyDescriptionUpdate(request) => &request.group_id,
            GroupRequest::ShareGroupHeartbeat(request) => &request.group_id,
            GroupRequest::AlterShareGroupOffsets(request) => &request.group_id,
            GroupRequest::OffsetCommit(request) => &request.group_id,
            GroupRequest::TxnOffsetCommit(request) => &request.group_id,
            _ => return None,
        };

        let of_sender = || self.shared.memory.usage.of(&self.sender);
        let Some(group) = self.groups.get_any_mut(id) else { return Some(of_sender()) };
        if memory::is_adopted(group.memory(), &self.sender) {
            let budget = of_sender();
            group.memory().transfer(&budget);
            if let Group::Classic(group) = group {
                group.transfer_members(&budget);
            }
            self.offsets.transfer(id, &budget);
        }

        Some(group.memory().budget().clone())
    }
}
