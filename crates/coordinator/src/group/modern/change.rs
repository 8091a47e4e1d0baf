//! Decoded records of a modern group.

use std::sync::Arc;

use super::Records;

/// A change of one keyed value of a group; `None` is its tombstone.
#[derive(Debug)]
pub(in super::super) enum Change<G: Records> {
    /// The group epoch, with the inputs of that epoch's assignment. Its tombstone deletes the whole group.
    Group(Option<Arc<G::Metadata>>),
    /// A member's metadata.
    Member(Arc<str>, Option<Arc<G::MemberMetadata>>),
    /// The target assignment's epoch, and its time in milliseconds since 1970.
    TargetEpoch(Option<(i32, i64)>),
    /// A member's target assignment.
    Target(Arc<str>, Option<Arc<G::Target>>),
    /// A member's current assignment.
    Current(Arc<str>, Option<Arc<G::Current>>),
    /// A value that only this kind of group has.
    Own(G::OwnChange),
}

impl<G: Records> Change<G> {
    /// Returns `true` if the change deletes its key.
    pub(super) fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Own(change) => G::is_own_tombstone(change),
        }
    }

    /// Returns the changes that remove a member.
    pub(super) fn member_tombstones(id: &Arc<str>) -> [Self; 3] {
        [
            Self::Current(Arc::clone(id), None),
            Self::Target(Arc::clone(id), None),
            Self::Member(Arc::clone(id), None),
        ]
    }
}
