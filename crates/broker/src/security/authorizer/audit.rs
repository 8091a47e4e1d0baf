//! The authorizer's log: denials at INFO, grants at DEBUG, and the filtering of lists at TRACE. A denial is
//! also an event for the audit topic.
//!
//! Source: Kafka `StandardAuthorizerData.logAuditMessage`.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_metadata::audit::{self, Action, Outcome, Resource};
use ottla_metadata::authorizer::{AclOperation, ResourceType, Rule};
use ottla_protocol::budget::Tenant;
use ottla_protocol::time::{Monotonic, Now};
use tracing::Level;

use crate::audit_queue::{AuditQueue, author_of};
use crate::request::RequestContext;

/// The `tracing` target, which is also the name of Kafka's logger.
pub(crate) const TARGET: &str = "kafka.authorizer.logger";

/// Maximum number of denials that one shard, or the node, logs in an [`INTERVAL`].
const DENIALS_MAX: u32 = 200;
const INTERVAL: Duration = Duration::from_secs(10);

/// The subject of one decision.
pub(super) struct Event<'a> {
    pub context: &'a RequestContext,
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    /// `None` for any resource of the type.
    pub name: Option<&'a str>,
}

/// The receivers of the decisions of one shard, or of the control plane.
#[derive(Debug, Default)]
pub(super) struct AuditLog {
    /// The rate limit of the log. Only the jobs of its shard share it with the shard's thread.
    window: Mutex<Window>,
    queue: AuditQueue,
}

#[derive(Debug, Default)]
struct Window {
    /// The time of the last [`AuditLog::tick`].
    now: Now,
    ends_at: Monotonic,
    logged: u32,
    suppressed: u64,
}

/// Returns `true` if the log level includes allowed operations.
pub(super) fn includes_grants() -> bool {
    tracing::enabled!(target: TARGET, Level::DEBUG)
}

/// Logs a decision. The level of a `tracing` event must be a constant.
macro_rules! log {
    ($level:expr, $event:expr, $rule:expr) => {
        tracing::event!(
            target: TARGET,
            $level,
            principal = $event.context.principal.to_string(),
            operation = %$event.operation.name(),
            host = %$event.context.client_address.to_canonical(),
            resource = format!("{}:{}", $event.resource_type.name(), $event.name.unwrap_or("*")),
            api = %$event.context.api_key,
            client_id = $event.context.client_id.as_deref(),
            rule = $rule.to_string(),
            "operation {}",
            if $rule.is_allowed() { "allowed" } else { "denied" }
        )
    };
}

impl Event<'_> {
    /// Returns the resource in the terms of the audit topic.
    fn resource(&self) -> Resource {
        let name = self.name.unwrap_or("*");
        match self.resource_type {
            ResourceType::Topic => Resource::Topic { name: name.to_owned(), id: None },
            ResourceType::Group => Resource::Group(name.to_owned()),
            ResourceType::TransactionalId => Resource::TransactionalId(name.to_owned()),
            ResourceType::User => Resource::User(name.strip_prefix("User:").unwrap_or(name).to_owned()),
            ResourceType::Cluster | ResourceType::DelegationToken => Resource::Cluster,
        }
    }
}

impl AuditLog {
    pub fn new(queue: AuditQueue) -> Self {
        Self { window: Mutex::default(), queue }
    }

    /// Queues the audit event of a denied access. The rate limit of the log does not apply, because one
    /// tenant can use it up for all.
    pub fn record_denial(&self, event: &Event<'_>, tenant: &Tenant) {
        if !self.queue.includes_denials() {
            return;
        }

        let now = self.window().now;
        let denial = audit::Event {
            outcome: Outcome::Denied,
            detail: Some(format!("{} for {}", event.operation.name(), event.context.api_key)),
            ..audit::Event::new(now.wall.0, author_of(event.context), Action::Authorize, event.resource())
        };
        self.queue.record(denial, tenant, now.mono);
    }

    /// Logs the decision of an attempted access.
    pub fn access(&self, event: &Event<'_>, rule: Rule<'_>) {
        if rule.is_allowed() {
            log!(Level::DEBUG, event, rule);
        } else if self.admit_denial() {
            log!(Level::INFO, event, rule);
        }
    }

    /// Logs a decision that only selects the contents of a response.
    pub fn filter(&self, event: &Event<'_>, rule: Rule<'_>) {
        log!(Level::TRACE, event, rule);
    }

    /// Starts a new interval if the current one has ended, and logs the number of suppressed denials.
    pub fn tick(&self, now: Now) {
        if let suppressed @ 1.. = self.advance(now) {
            tracing::info!(target: TARGET, suppressed, "too many denied operations; some were not logged");
        }
    }

    /// Returns the number of denials suppressed in the interval that has ended, if one has.
    fn advance(&self, now: Now) -> u64 {
        let mut window = self.window();
        window.now = now;
        if now.mono < window.ends_at {
            return 0;
        }

        let next = Window { now, ends_at: now.mono + INTERVAL, ..Window::default() };
        std::mem::replace(&mut *window, next).suppressed
    }

    /// Counts a denial, and returns `true` if the rate limit allows logging it.
    fn admit_denial(&self) -> bool {
        let mut window = self.window();
        if window.logged >= DENIALS_MAX {
            window.suppressed += 1;
            return false;
        }

        window.logged += 1;
        true
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_denials_is_limited_and_counted() {
        let log = AuditLog::default();
        let after = |elapsed| Now { mono: Monotonic(0) + elapsed, ..Now::default() };
        log.tick(after(Duration::ZERO));
        assert_eq!((0..1_000).filter(|_| log.admit_denial()).count(), 200);
        assert_eq!([log.advance(after(INTERVAL / 2)), log.advance(after(INTERVAL))], [0, 800]);
        assert!(log.admit_denial());
    }
}
