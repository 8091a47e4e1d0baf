//! Members of modern groups.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Member epoch in a heartbeat that joins the group.
pub(in super::super) const JOIN_EPOCH: i32 = 0;

/// Member epoch in a heartbeat that leaves the group.
pub(in super::super) const LEAVE_EPOCH: i32 = -1;

/// Member epoch in the heartbeat of a static member that leaves temporarily.
pub(in super::super) const LEAVE_STATIC_EPOCH: i32 = -2;

/// The metadata `M` and current assignment `C` of one member. It exists as long as either record does.
#[derive(Clone, Debug)]
pub(in super::super) struct Member<M, C> {
    pub(in super::super) metadata: Option<Arc<M>>,
    pub(in super::super) current: Option<Arc<C>>,
}

impl<M, C> Default for Member<M, C> {
    fn default() -> Self {
        Self { metadata: None, current: None }
    }
}

/// The properties of a member that timers and offset validation depend on.
pub(in super::super) trait GroupMember {
    /// Returns the member epoch.
    fn epoch(&self) -> i32;

    /// Returns the rebalance timeout in milliseconds if the member has a revocation pending.
    fn revocation_timeout_ms(&self) -> Option<i32> {
        None
    }

    /// Returns the member's session timeout in milliseconds, if it has chosen one itself.
    fn session_timeout_ms(&self) -> Option<i32> {
        None
    }

    /// Returns `true` if the member uses the classic protocol.
    fn is_classic(&self) -> bool {
        false
    }
}

/// Calls `update` on the member `id`, creating it if needed, and removes it if neither record is left.
pub(super) fn update_member<M, C, T>(
    members: &mut BTreeMap<Arc<str>, Member<M, C>>,
    id: &Arc<str>,
    update: impl FnOnce(&mut Member<M, C>) -> T,
) -> T {
    let member = members.entry(Arc::clone(id)).or_default();
    let result = update(member);
    if member.metadata.is_none() && member.current.is_none() {
        members.remove(id);
    }
    result
}
