//! The queue of a node's audit events that do not pass through the metadata log
//! (docs/design/security.md#audit-queue).
//!
//! ```text
//! shards, control plane, services ──record──► series ──release──► ready ──peek, remove──► the writer
//!                                               └──► the node's log
//! ```
//!
//! Recording never waits for the audit topic. A *series* merges the events that repeat each other, and a
//! budget bounds the rest. Changes have their own budget, so no flood of denials or logins displaces one.

mod series;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_metadata::audit::{Action, Author, Event, Outcome, Resource};
use ottla_metadata::config::{AuditConfig, BrokerConfig};
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::BrokerId;

use self::series::{Admission, SeriesTable};
use crate::budget::ProcessMemory;
use crate::request::RequestContext;
use crate::security::Principal;

/// The name of the file in the metadata log's directory that exists while a queue may have unwritten events.
pub const PENDING_MARKER: &str = ".ottla_audit_pending";

/// Limit in bytes of the denials and logins that are queued, or were recorded in the last minute.
const ACCESS_BYTES_MAX: usize = 2 << 20;
/// The part of [`ACCESS_BYTES_MAX`] that one tenant may use. It bounds the rate at which a tenant can fill
/// the audit topic.
const TENANT_ACCESS_BYTES_MAX: usize = 64 << 10;
/// Minimum time between two gap events for dropped events.
const GAP_INTERVAL: Duration = Duration::from_secs(60);

/// The audit queue of one node. Clones share their state.
#[derive(Clone, Debug)]
pub struct AuditQueue {
    change_bytes: Budget,
    change_bytes_max: usize,
    access_bytes: Budget,
    state: Arc<Mutex<State>>,
}

/// An attempt to log in.
#[derive(Clone, Copy, Debug)]
pub struct AuditedLogin<'a> {
    /// The user's name. Pass `None` unless that user exists: another name may be a password in the wrong
    /// field.
    pub user: Option<&'a str>,
    /// The client's address.
    pub address: IpAddr,
    /// The client id, or the product of an HTTP client.
    pub client_id: Option<&'a str>,
    /// The name of the listener.
    pub listener: &'a str,
    /// The reason for the failure, or `None` if the login has succeeded.
    pub failure: Option<&'a str>,
}

/// The counters of an [`AuditQueue`], since the start of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditCounters {
    /// Number of events that have left the queue for the topic.
    pub written: u64,
    /// Number of events that were dropped because the queue was full.
    pub dropped: u64,
}

#[derive(Debug, Default)]
struct State {
    /// The node's id and its config, or `None` until its first shard has started.
    settings: Option<(BrokerId, AuditConfig)>,
    series: SeriesTable,
    /// The events for the writer, oldest first.
    ready: VecDeque<Queued>,
    /// The dropped events that no gap event counts yet.
    losses: Option<Losses>,
    /// The earliest time of the next gap event for dropped events.
    next_gap_at: Monotonic,
    /// The Unix time in milliseconds of the first change since the topic was turned off.
    first_unaudited_ms: Option<i64>,
    counters: AuditCounters,
}

/// An event with the memory that its tenant is charged for it.
#[derive(Debug)]
struct Queued {
    event: Event,
    memory: Reservation,
}

/// The events that were dropped since the last gap event.
#[derive(Debug)]
struct Losses {
    /// The Unix time in milliseconds of the first dropped event.
    first_time_ms: i64,
    change_count: u64,
    /// Number of dropped denials and logins.
    access_count: u64,
    last_tenant: Tenant,
}

impl Default for AuditQueue {
    fn default() -> Self {
        Self::new(ProcessMemory::default().for_audit())
    }
}

impl AuditQueue {
    /// Creates an empty queue that holds about `change_bytes_max` bytes of changes.
    #[must_use]
    pub fn new(change_bytes_max: usize) -> Self {
        Self {
            change_bytes: Budget::default(),
            change_bytes_max,
            access_bytes: Budget::default(),
            state: Arc::default(),
        }
    }

    /// Returns the budget of the changes, and its limit in bytes.
    pub(crate) fn change_budget(&self) -> (&Budget, usize) {
        (&self.change_bytes, self.change_bytes_max)
    }

    /// Applies the current `ottla.audit.enable` and `ottla.audit.events`. Until the first call, the queue
    /// accepts all events.
    pub fn configure(&self, config: &BrokerConfig) {
        let mut state = self.state();

        // Turning the topic off must not erase the events that were recorded while it was on.
        if state.is_enabled() && !config.audit.is_enabled {
            state.release(Monotonic::NEVER);
        }
        state.settings = Some((config.node.id, config.audit.clone()));

        // The topic lacks the changes that were made while it was off. A gap event shows that to its readers.
        if config.audit.is_enabled
            && let Some(time_ms) = state.first_unaudited_ms.take()
        {
            let cause = format!("node {} has made changes while auditing was off", config.node.id);
            let event = Event::gap(time_ms, 0, cause);
            state.ready.push_back(Queued { event, memory: self.change_bytes.reserve(0) });
        }
    }

    /// Returns the configured `ottla.audit.enable`, or `false` before the first [`Self::configure`].
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.state().settings.as_ref().is_some_and(|(_, config)| config.is_enabled)
    }

    /// Queues `event` for the audit topic at the expense of `tenant`, or counts it as dropped. A change is
    /// also written to the node's log, even if the topic is off. The callers log denials and logins
    /// themselves.
    pub fn record(&self, event: Event, tenant: &Tenant, now: Monotonic) {
        for part in event.split() {
            self.record_part(part.bounded(), tenant, now);
        }
    }

    /// Records one part of an event. The caller has split the event and bounded the part.
    fn record_part(&self, event: Event, tenant: &Tenant, now: Monotonic) {
        let is_change = event.action.is_change();

        // The series takes the event, so the node's log needs a copy. It is logged after the lock is
        // released.
        let logged = is_change.then(|| event.clone());

        let mut state = self.state();
        if !is_change && !state.includes(event.action, event.outcome) {
            return;
        }

        // Only a change gets here while the topic is off. `configure` reports the gap when it is turned on.
        if !state.is_enabled() {
            state.first_unaudited_ms.get_or_insert(event.time_ms);
        }

        state.release(now);
        let admission = if is_change {
            state.series.add(event, &self.change_bytes.of(tenant), self.change_bytes_max, now)
        } else {
            let budget = self.access_bytes.of(tenant);

            // A tenant that has used up its part gets a limit of 0, so its event can at most raise the count
            // of a pending one.
            let limit = if budget.own() < TENANT_ACCESS_BYTES_MAX { ACCESS_BYTES_MAX } else { 0 };
            state.series.add(event, &budget, limit, now)
        };
        if let Admission::Dropped(event) = &admission {
            state.count_loss(event, tenant);
        }
        drop(state);

        // A deferred event is logged when its series releases it.
        if let Some(event) = logged
            && admission != Admission::Deferred
        {
            event.log();
        }
    }

    /// Records a login or its failure.
    pub fn record_login(&self, attempt: AuditedLogin<'_>, now: Now) {
        let AuditedLogin { user, address, client_id, listener, failure } = attempt;

        // Any client can claim a name, so a failure is neither attributed nor charged to that user.
        let verified_user = if failure.is_none() { user } else { None };
        let tenant = verified_user.map_or(Tenant::Address(address), |name| Tenant::User(name.into()));
        let author = Author {
            principal: format!("User:{}", verified_user.unwrap_or(Principal::ANONYMOUS_NAME)),
            address: Some(address.to_canonical()),
            client_id: client_id.map(str::to_owned),
        };

        let resource = Resource::User(user.unwrap_or_default().to_owned());
        let mut event = Event::new(now.wall.0, author, Action::Login, resource);
        event.detail = Some(format!("listener {listener}"));
        if let Some(reason) = failure {
            event.outcome = Outcome::Failure;
            event.detail = Some(format!("listener {listener}: {reason}"));
        }

        self.record(event, &tenant, now.mono);
    }

    /// Queues a gap event for an unknown number of events, regardless of any limit.
    pub fn record_gap(&self, cause: &str, now: Now) {
        let event = Event::gap(now.wall.0, 0, cause);
        self.state().ready.push_back(Queued { event, memory: self.change_bytes.reserve(0) });
    }

    /// Returns `true` if denials are recorded, so that a caller need not build their events otherwise.
    pub(crate) fn includes_denials(&self) -> bool {
        self.state().includes(Action::Authorize, Outcome::Denied)
    }

    /// Releases the merged events that are due. Call it periodically, because that also logs them.
    pub fn tick(&self, now: Monotonic) {
        self.state().release(now);
    }

    /// Releases all events, including the gap for dropped ones, because the node stops.
    pub fn flush(&self) {
        let mut state = self.state();
        state.release(Monotonic::NEVER);
        state.next_gap_at = Monotonic(0);
    }

    /// Returns copies of the oldest events that are ready, at most `count_max`. They stay in the queue until
    /// [`Self::remove`]. Only one writer may use these two methods.
    #[must_use]
    pub fn peek(&self, count_max: usize, now: Monotonic) -> Vec<Event> {
        let mut state = self.state();
        state.release(now);

        if let Some(event) = state.take_gap(now) {
            state.ready.push_back(Queued { event, memory: self.change_bytes.reserve(0) });
        }
        state.ready.iter().take(count_max).map(|queued| queued.event.clone()).collect()
    }

    /// Removes the oldest event, which the writer has written.
    pub fn remove(&self) {
        let mut state = self.state();
        if state.ready.pop_front().is_some() {
            state.counters.written += 1;
        }
    }

    /// Removes the events that are ready without writing them, because the topic is off and does not exist.
    pub fn discard(&self) {
        let mut state = self.state();
        state.ready.clear();
        state.losses = None;
    }

    /// Returns `true` if the audit topic lacks an event that this queue has accepted or dropped.
    #[must_use]
    pub fn has_unwritten(&self) -> bool {
        let state = self.state();
        !state.ready.is_empty()
            || state.losses.is_some()
            || (state.is_enabled() && state.series.has_pending())
    }

    /// Returns the number of events that are ready for the writer.
    #[must_use]
    pub fn ready_count(&self) -> usize {
        self.state().ready.len()
    }

    /// Returns the numbers of events that were written and dropped since the start of the node.
    #[must_use]
    pub fn counters(&self) -> AuditCounters {
        self.state().counters
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn is_enabled(&self) -> bool {
        self.settings.as_ref().is_none_or(|(_, config)| config.is_enabled)
    }

    /// Returns `true` if `ottla.audit.events` selects a denial or a login.
    fn includes(&self, action: Action, outcome: Outcome) -> bool {
        let Some((_, config)) = &self.settings else { return true };
        let is_selected = match (action, outcome) {
            (Action::Login, Outcome::Success) => config.events.has_logins,
            (Action::Login, _) => config.events.has_failed_logins,
            _ => config.events.has_denials,
        };
        config.is_enabled && is_selected
    }

    /// Moves the events that are due at `now` from their series to the writer.
    fn release(&mut self, now: Monotonic) {
        while let Some(released) = self.series.pop_due(now) {
            // `record_part` has already logged the changes that were not deferred.
            if released.was_deferred && released.queued.event.action.is_change() {
                released.queued.event.log();
            }

            if self.is_enabled() {
                self.ready.push_back(released.queued);
            }
        }
    }

    /// Counts a dropped event for the next gap event, unless the topic is off.
    fn count_loss(&mut self, event: &Event, tenant: &Tenant) {
        if !self.is_enabled() {
            return;
        }

        self.counters.dropped += 1;
        let losses = self.losses.get_or_insert(Losses {
            first_time_ms: event.time_ms,
            change_count: 0,
            access_count: 0,
            last_tenant: Tenant::Unknown,
        });
        losses.last_tenant.clone_from(tenant);

        if event.action.is_change() {
            losses.change_count += 1;
        } else {
            losses.access_count += 1;
        }
    }

    /// Returns the gap event for the dropped events, if one is due.
    fn take_gap(&mut self, now: Monotonic) -> Option<Event> {
        if self.losses.is_none() || now < self.next_gap_at {
            return None;
        }

        // Gap events have no budget, so they must not accumulate while the topic is unavailable.
        if self.ready.iter().any(|queued| queued.event.action == Action::Gap) {
            return None;
        }

        let Losses { first_time_ms, change_count, access_count, last_tenant } = self.losses.take()?;
        self.next_gap_at = now + GAP_INTERVAL;

        let node = self.settings.as_ref().map_or_else(|| "a node".to_owned(), |(id, _)| format!("node {id}"));
        let cause = format!(
            "the audit queue of {node} has dropped {change_count} changes and {access_count} denials or logins; \
             the last one was of {last_tenant}"
        );
        Some(Event::gap(first_time_ms, change_count + access_count, cause).bounded())
    }
}

/// Returns the author of a request. On a connection that impersonates a user, that is the user.
#[must_use]
pub fn author_of(context: &RequestContext) -> Author {
    if context.principal == Principal::Internal {
        return Author::service("broker");
    }

    Author {
        principal: context.principal.to_string(),
        address: Some(context.client_address.to_canonical()),
        client_id: context.client_id.as_deref().map(str::to_owned),
    }
}
