//! The failed requests of clients, by sender, API, error and resource.
//!
//! Clients choose most of these names, so the table is bounded, with a share for each tenant. The monitor
//! takes a shard's table with each sample.

mod class;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::error::ErrorCode;

pub use class::{ErrorClass, Fault};

/// The client id of the rows that combine the failures beyond a tenant's share.
pub const OTHER_CLIENTS: &str = "(other)";

/// The identity of a row of a [`FailureTable`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureKey {
    /// The tenant to which the row is charged.
    pub tenant: Tenant,
    /// The name of the principal, without `User:`.
    pub user: Arc<str>,
    /// The client id, which is empty if the client has sent none.
    pub client_id: Arc<str>,
    /// The client's IP address.
    pub address: IpAddr,
    /// The API of the requests.
    pub api: ApiKey,
    /// The error code in the responses.
    pub error: ErrorCode,
    /// The resource on which the requests have failed, if it is known.
    pub resource: Option<Resource>,
}

/// A resource that a request names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A topic, by name, or by id if no topic has the requested id.
    Topic(Arc<str>),
    /// A group.
    Group(Arc<str>),
    /// A transactional id.
    TransactionalId(Arc<str>),
}

/// A bounded map with a value for each kind of failure.
#[derive(Debug, Default)]
pub struct FailureTable<V> {
    rows: BTreeMap<FailureKey, (V, Reservation)>,
    named_rows: Budget,
    other_rows: Budget,
}

/// Numbers of clients' requests that had an error. A request with several counts once, in the first field
/// that applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailureCounters {
    /// Requests that the cluster could not serve.
    pub cluster: u64,
    /// Requests that were not authorized.
    pub denied: u64,
    /// Requests that were rejected for a mistake of their client.
    pub client: u64,
    /// Requests with only expected or transient errors.
    pub ordinary: u64,
}

impl FailureKey {
    /// Returns the class of the row's error.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        ErrorClass::of(self.api, self.error)
    }
}

impl<V: Default> FailureTable<V> {
    /// Returns the value of `key`, and adds its row if necessary.
    ///
    /// Beyond the tenant's share of `rows_max`, it returns that of a row for [`OTHER_CLIENTS`], without a
    /// resource. Those rows have a second budget of the same size, beyond which the result is `None`.
    pub fn value_mut(&mut self, mut key: FailureKey, rows_max: usize) -> Option<&mut V> {
        // The first pass tries the caller's key. If the tenant's share is used up, the key loses its client
        // id and resource, and the second pass tries that key.
        for budget in [&self.named_rows, &self.other_rows] {
            if self.rows.contains_key(&key) {
                break;
            }
            if let Some(reservation) = budget.of(&key.tenant).try_reserve(1, rows_max) {
                self.rows.insert(key.clone(), (V::default(), reservation));
                break;
            }

            key.client_id = OTHER_CLIENTS.into();
            key.resource = None;
        }

        self.rows.get_mut(&key).map(|(value, _)| value)
    }

    /// Returns the rows, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&FailureKey, &V)> {
        self.rows.iter().map(|(key, (value, _))| (key, value))
    }

    /// Removes the rows for which `keep` returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&FailureKey, &mut V) -> bool) {
        self.rows.retain(|key, (value, _)| keep(key, value));
    }
}

impl FailureCounters {
    /// Returns the number of failed requests, without those that had only ordinary errors.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.cluster + self.denied + self.client
    }

    /// Counts a request whose most serious error has this class.
    pub(crate) fn count(&mut self, class: ErrorClass) {
        match class {
            ErrorClass::Failure(Fault::Cluster) => self.cluster += 1,
            ErrorClass::Failure(Fault::Denied) => self.denied += 1,
            ErrorClass::Failure(Fault::Client) => self.client += 1,
            ErrorClass::Expected | ErrorClass::Transient(_) => self.ordinary += 1,
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.cluster += other.cluster;
        self.denied += other.denied;
        self.client += other.client;
        self.ordinary += other.ordinary;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(user: &str, client_id: &str) -> FailureKey {
        FailureKey {
            tenant: Tenant::User(user.into()),
            user: user.into(),
            client_id: client_id.into(),
            address: [127, 0, 0, 1].into(),
            api: ApiKey::Produce,
            error: ErrorCode::MESSAGE_TOO_LARGE,
            resource: None,
        }
    }

    #[test]
    fn tenant_with_many_client_ids_displaces_no_other() {
        let mut table = FailureTable::<u64>::default();
        for index in 0..10_000 {
            *table.value_mut(key("eve", &index.to_string()), 100).unwrap() += 1;
        }
        *table.value_mut(key("alice", "shop"), 100).unwrap() += 1;

        assert_eq!(table.iter().count(), 102);
        assert!(table.iter().any(|row| row == (&key("alice", "shop"), &1)));
        assert!(table.iter().any(|row| row == (&key("eve", OTHER_CLIENTS), &9_900)));
    }
}
