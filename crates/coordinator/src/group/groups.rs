//! The map of all groups of a coordinator. A group id belongs to one group type at a time.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_metadata::config::is_service_id;
use ottla_protocol::budget::Reservation;

use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::coordinator::Shared;
use super::records;
use super::share::ShareGroup;
use super::snapshot::Observable;
use super::streams::StreamsGroup;
use crate::host::Record;
use crate::messages::ListedGroup;

/// A group of any type.
#[derive(Debug)]
pub(super) enum Group {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Streams(StreamsGroup),
    Share(ShareGroup),
}

/// Evaluates `$body` with `$inner` bound to the contents of whichever variant `$group` is.
macro_rules! each_type {
    ($group:expr, $inner:ident => $body:expr) => {
        match $group {
            Group::Classic($inner) => $body,
            Group::Consumer($inner) => $body,
            Group::Streams($inner) => $body,
            Group::Share($inner) => $body,
        }
    };
}

impl Group {
    pub(super) fn id(&self) -> &Arc<str> {
        each_type!(self, group => &group.id)
    }

    /// Returns `true` if the group is in the `Empty` state.
    pub(super) fn is_empty(&self) -> bool {
        each_type!(self, group => group.is_empty())
    }

    /// Returns the reservation whose tenant owns the group.
    pub(super) fn memory(&mut self) -> &mut Reservation {
        each_type!(self, group => &mut group.memory)
    }

    /// Returns the view of the group for snapshots and rebalance events.
    pub(super) fn observable(&self) -> &dyn Observable {
        each_type!(self, group => group)
    }

    /// Returns the group's entry in a ListGroups response.
    pub(super) fn list(&self) -> ListedGroup {
        each_type!(self, group => group.list())
    }

    /// Returns `false` for the group of a mirror or a delay topic. Its offsets hold that service's own state,
    /// and not the positions of consumers, so tools would report a lag that does not exist.
    pub(super) fn is_listed(&self) -> bool {
        !is_service_id(self.id())
    }

    /// Cancels all timers of the group, which is being removed from the map.
    pub(super) fn cancel_timers(&mut self, shared: &mut Shared) {
        each_type!(self, group => group.cancel_timers(shared));
    }

    /// Returns `true` if a member may be using the group's committed offsets of `topic`.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed_to(topic),
            Self::Consumer(group) => group.is_subscribed_to(topic),
            Self::Streams(group) => group.is_subscribed_to(topic),
            Self::Share(_) => false,
        }
    }

    /// Returns the tombstones that delete the group's records, except its offsets.
    pub(super) fn tombstones(&self) -> Vec<Record> {
        match self {
            Self::Classic(group) => vec![records::group_metadata(&group.id, None)],
            Self::Consumer(group) => group.tombstones(),
            Self::Streams(group) => group.tombstones(),
            Self::Share(group) => group.tombstones(),
        }
    }
}

/// The contents of one variant of [`Group`], for typed access to [`Groups`].
pub(super) trait GroupKind: Sized {
    fn id(&self) -> &Arc<str>;
    fn into_group(self) -> Group;
    fn from_group(group: Group) -> Option<Self>;
    fn from_ref(group: &Group) -> Option<&Self>;
    fn from_mut(group: &mut Group) -> Option<&mut Self>;
}

macro_rules! group_kinds {
    ($($variant:ident($kind:ty)),*) => {$(
        impl GroupKind for $kind {
            fn id(&self) -> &Arc<str> {
                &self.id
            }

            fn into_group(self) -> Group {
                Group::$variant(self)
            }

            fn from_group(group: Group) -> Option<Self> {
                if let Group::$variant(group) = group { Some(group) } else { None }
            }

            fn from_ref(group: &Group) -> Option<&Self> {
                if let Group::$variant(group) = group { Some(group) } else { None }
            }

            fn from_mut(group: &mut Group) -> Option<&mut Self> {
                if let Group::$variant(group) = group { Some(group) } else { None }
            }
        }
    )*};
}

group_kinds!(Classic(ClassicGroup), Consumer(ConsumerGroup), Streams(StreamsGroup), Share(ShareGroup));

/// All groups of a coordinator, ordered by id. Methods with a type parameter ignore groups of other types.
#[derive(Debug, Default)]
pub(super) struct Groups(BTreeMap<Arc<str>, Group>);

impl Groups {
    pub(super) fn get_any(&self, id: &str) -> Option<&Group> {
        self.0.get(id)
    }

    pub(super) fn get_any_mut(&mut self, id: &str) -> Option<&mut Group> {
        self.0.get_mut(id)
    }

    pub(super) fn contains_any(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }

    pub(super) fn remove_any(&mut self, id: &str) -> Option<Group> {
        self.0.remove(id)
    }

    /// Inserts `group`, and returns the group that had its id before.
    pub(super) fn insert_any(&mut self, group: Group) -> Option<Group> {
        self.0.insert(Arc::clone(group.id()), group)
    }

    /// Iterates over the groups whose id is greater than `after`, or over all groups for `None`.
    pub(super) fn iter_after(&self, after: Option<&str>) -> impl Iterator<Item = &Group> + use<'_> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.0.range::<str, _>((start, Bound::Unbounded)).map(|(_, group)| group)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.0.values()
    }

    pub(super) fn get<G: GroupKind>(&self, id: &str) -> Option<&G> {
        G::from_ref(self.0.get(id)?)
    }

    pub(super) fn get_mut<G: GroupKind>(&mut self, id: &str) -> Option<&mut G> {
        G::from_mut(self.0.get_mut(id)?)
    }

    pub(super) fn contains<G: GroupKind>(&self, id: &str) -> bool {
        self.get::<G>(id).is_some()
    }

    pub(super) fn remove<G: GroupKind>(&mut self, id: &str) -> Option<G> {
        self.get::<G>(id)?;
        G::from_group(self.0.remove(id)?)
    }

    /// Inserts `group`, replacing a group of any type with the same id.
    pub(super) fn insert(&mut self, group: impl GroupKind) {
        self.insert_any(group.into_group());
    }

    pub(super) fn values<'a, G: GroupKind + 'a>(&'a self) -> impl Iterator<Item = &'a G> {
        self.0.values().filter_map(G::from_ref)
    }

    pub(super) fn values_mut<'a, G: GroupKind + 'a>(&'a mut self) -> impl Iterator<Item = &'a mut G> {
        self.0.values_mut().filter_map(G::from_mut)
    }

    /// Returns `id` as an `Arc`, which shares the allocation of the group's id if the group exists.
    pub(super) fn intern(&self, id: &str) -> Arc<str> {
        self.0.get(id).map_or_else(|| id.into(), |group| Arc::clone(group.id()))
    }

    /// Returns the error for a request that needs a group of type `group_type`, when `id` is not one.
    pub(super) fn not_found(&self, id: &str, group_type: &str) -> ApiError {
        super::error::not_found(if self.contains_any(id) {
            format!("Group {id} is not a {group_type} group.")
        } else {
            format!("Group {id} not found.")
        })
    }
}
