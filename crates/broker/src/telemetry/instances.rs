//! The client instances of a broker, which limit the rate of each client's telemetry requests.
//!
//! All shards share the table, because a client keeps its instance id when it uses another connection.
//!
//! Source: KIP-714; Kafka `ClientMetricsInstance`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Uuid;

use super::subscriptions::ClientSubscription;
use crate::request::ConnectionId;

/// Maximum number of instances, as in Kafka. Beyond it, the one that would expire next is dropped.
const INSTANCES_MAX: usize = 16_384;

/// The table of client instances. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientInstances(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    entries: BTreeMap<Uuid, Entry>,
    /// Invariant: it has one element for each of `entries`.
    by_expiry: BTreeSet<(Monotonic, Uuid)>,
}

#[derive(Debug)]
struct Entry {
    /// The connection of the latest request.
    connection: ConnectionId,
    subscription_id: i32,
    expires_at: Monotonic,
    instance: ClientInstance,
}

/// The requests that one client instance has sent under its current subscription.
#[derive(Debug, Default)]
pub(crate) struct ClientInstance {
    /// Time of the latest request that was not throttled.
    accepted_at: Option<Monotonic>,
    /// `true` if that request was a push.
    has_pushed: bool,
    /// `true` after an error to which a client reacts by requesting its subscription.
    needs_subscription: bool,
    is_terminating: bool,
}

impl ClientInstances {
    /// Passes an instance to `change`. The instance is new if it was unknown, has expired, or had another
    /// subscription.
    pub fn update<T>(
        &self,
        id: Uuid,
        connection: ConnectionId,
        subscription: &ClientSubscription<'_>,
        now: Monotonic,
        change: impl FnOnce(&mut ClientInstance) -> T,
    ) -> T {
        let mut table = self.lock();
        let known = table
            .remove(id)
            .filter(|entry| entry.subscription_id == subscription.id && entry.expires_at > now);
        let mut instance = known.map(|entry| entry.instance).unwrap_or_default();
        let result = change(&mut instance);

        // Each request adds at most one entry, so removing one keeps the table bounded.
        if let Some(&(expires_at, oldest)) = table.by_expiry.first()
            && (expires_at <= now || table.entries.len() >= INSTANCES_MAX)
        {
            table.remove(oldest);
        }

        let expires_at = now + subscription.expiry();
        table.by_expiry.insert((expires_at, id));
        table
            .entries
            .insert(id, Entry { connection, subscription_id: subscription.id, expires_at, instance });
        debug_assert_eq!(table.by_expiry.len(), table.entries.len(), "each instance has one expiry");
        debug_assert!(table.entries.len() <= INSTANCES_MAX);

        result
    }

    /// Drops an instance, unless it has moved from `connection` to another one.
    pub fn release(&self, id: Uuid, connection: ConnectionId) {
        let mut table = self.lock();
        if table.entries.get(&id).is_some_and(|entry| entry.connection == connection) {
            table.remove(id);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn remove(&mut self, id: Uuid) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        self.by_expiry.remove(&(entry.expires_at, id));
        Some(entry)
    }
}

impl ClientInstance {
    /// Records a GetTelemetrySubscriptions request.
    ///
    /// Errors: `THROTTLING_QUOTA_EXCEEDED` within `interval` of the previous request.
    pub fn on_get(&mut self, interval: Duration, now: Monotonic) -> Result<(), ErrorCode> {
        if !std::mem::take(&mut self.needs_subscription) && self.is_early(interval, now) {
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        self.accepted_at = Some(now);
        self.has_pushed = false;
        Ok(())
    }

    /// Records a PushTelemetry request. `validity` is the result of the checks that need no instance.
    ///
    /// Errors, in this order: `INVALID_REQUEST` after a terminating push; `THROTTLING_QUOTA_EXCEEDED` within
    /// `interval` of the previous push, unless this one is terminating; the error of `validity`.
    pub fn on_push<T>(
        &mut self,
        is_terminating: bool,
        validity: Result<T, ErrorCode>,
        interval: Duration,
        now: Monotonic,
    ) -> Result<T, ErrorCode> {
        // Clients delay their first push by a random part of the interval, so it is never early.
        let result = if self.is_terminating {
            Err(ErrorCode::INVALID_REQUEST)
        } else if self.has_pushed && self.is_early(interval, now) && !is_terminating {
            Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED)
        } else {
            self.accepted_at = Some(now);
            self.has_pushed = true;
            validity
        };

        // A client retries a failed push, also its last one (KAFKA-20898).
        self.is_terminating |= is_terminating && result.is_ok();
        self.needs_subscription = matches!(
            result,
            Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID | ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)
        );
        result
    }

    fn is_early(&self, interval: Duration, now: Monotonic) -> bool {
        self.accepted_at.is_some_and(|at| now.since(at) < interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_drops_instance_that_expires_next() {
        let instances = ClientInstances::default();
        let subscription = ClientSubscription { id: 0, metrics: BTreeSet::new(), interval_ms: 300_000 };
        let get = |number: u64| {
            let id = Uuid::from_u128(number.into());
            let now = Monotonic(number);
            let on_get = |instance: &mut ClientInstance| instance.on_get(subscription.interval(), now);
            instances.update(id, ConnectionId(number), &subscription, now, on_get).is_ok()
        };
        assert!((0..=INSTANCES_MAX as u64).all(get));
        assert_eq!((get(1), get(0)), (false, true), "only the first instance was dropped");
        let table = instances.lock();
        assert_eq!((table.entries.len(), table.by_expiry.len()), (INSTANCES_MAX, INSTANCES_MAX));
    }
}
