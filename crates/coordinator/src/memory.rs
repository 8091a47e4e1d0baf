//! Memory accounting for the state of all coordinators of a broker
//! (docs/design/limits.md#coordinator-limits).
//!
//! Every group, member, offset, transaction and share partition holds a reservation for its estimated size.
//! Replay always succeeds, because a log must load whatever its size. Requests that would add state check the
//! limit first.
//!
//! A group or a transactional id is charged to the tenant that created it. Records name no owner, so after a
//! load it is charged to the first tenant that uses it (docs/design/limits.md#tenants).

use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::error::ErrorCode;

/// The error for a request that would exceed the budget. Clients retry it.
pub(crate) const EXHAUSTED: ErrorCode = ErrorCode::COORDINATOR_NOT_AVAILABLE;
/// The error message for [`EXHAUSTED`], in responses that have a message field.
pub(crate) const EXHAUSTED_MESSAGE: &str =
    "The coordinators of this broker have reached ottla.coordinator.memory.max.bytes.";

/// Estimated bytes of a `String` in a collection, without its text.
pub(crate) const STRING_SIZE: usize = 40;

/// The broker-wide budget for coordinator state. The default is a separate, unlimited budget.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    /// Estimated bytes in use.
    pub usage: Budget,
    /// `ottla.coordinator.memory.max.bytes`, in bytes.
    pub limit: usize,
}

/// The reason why state grows, which determines the limit that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    /// A new group, member, subscription or transactional id.
    New,
    /// Assignments, offsets and partitions of admitted clients. They may exceed the limit by an eighth, so
    /// that a flood of new groups does not stop running ones.
    Existing,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self { usage: Budget::default(), limit: usize::MAX }
    }
}

impl MemoryBudget {
    /// Reserves `size` bytes regardless of the limit.
    pub(crate) fn charge(&self, size: usize) -> Reservation {
        self.usage.reserve(size)
    }

    /// Returns `true` if state may grow by `size` bytes. State that does not grow is always admitted.
    pub(crate) fn admits(&self, size: usize, growth: Growth) -> bool {
        size == 0 || self.usage.admits(size, self.limit_of(growth))
    }

    /// Returns `true` if the owner of `reservation` has reached its limit for `growth`.
    pub(crate) fn is_full_for(&self, reservation: &Reservation, growth: Growth) -> bool {
        !reservation.budget().admits(1, self.limit_of(growth))
    }

    fn limit_of(&self, growth: Growth) -> usize {
        match growth {
            Growth::New => self.limit,
            Growth::Existing => self.limit.saturating_add(self.limit / 8),
        }
    }

    /// Returns `true` if the tenant has reached its limit for `growth`.
    pub(crate) fn is_full(&self, growth: Growth) -> bool {
        !self.admits(1, growth)
    }
}

/// Returns `true` if `sender` becomes the owner of the state that has `reservation`.
pub(crate) fn is_adopted(reservation: &Reservation, sender: &Tenant) -> bool {
    *reservation.budget().tenant() == Tenant::Unknown && !matches!(sender, Tenant::Unknown | Tenant::Cluster)
}

/// Grows `reservation` by `added` bytes and shrinks it by `removed` bytes.
pub(crate) fn adjust(reservation: &mut Reservation, added: usize, removed: usize) {
    let size = reservation.amount() + added;
    debug_assert!(removed <= size, "{removed} bytes are released, but only {size} are reserved");
    reservation.resize(size.saturating_sub(removed));
}

/// Estimated bytes of a collection of strings.
pub(crate) fn strings_size<'a>(strings: impl IntoIterator<Item = &'a String>) -> usize {
    strings.into_iter().map(|string| STRING_SIZE + string.len()).sum()
}
