//! The audit log: denials at INFO, grants at DEBUG, and the filtering of lists at TRACE.
//!
//! Source: Kafka `StandardAuthorizerData.logAuditMessage`.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_metadata::authorizer::{AclOperation, ResourceType, Rule};
use ottla_protocol::time::Monotonic;
use tracing::Level;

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

/// The rate limit of the audit log. Only the jobs of its shard share it with the shard's thread.
#[derive(Debug, Default)]
pub(super) struct AuditLog(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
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

impl AuditLog {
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
    pub fn tick(&self, now: Monotonic) {
        if let suppressed @ 1.. = self.advance(now) {
            tracing::info!(target: TARGET, suppressed, "too many denied operations; some were not logged");
        }
    }

    /// Returns the number of denials suppressed in the interval that has ended, if one has.
    fn advance(&self, now: Monotonic) -> u64 {
        let mut window = self.window();
        if now < window.ends_at {
            return 0;
        }
        std::mem::replace(&mut *window, Window { ends_at: now + INTERVAL, ..Window::default() }).suppressed
    }

    fn admit_denial(&self) -> bool {
        let mut window = self.window();
        let is_admitted = window.logged < DENIALS_MAX;
        window.logged += u32::from(is_admitted);
        window.suppressed += u64::from(!is_admitted);
        is_admitted
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_denials_is_limited_and_counted() {
        let log = AuditLog::default();
        let start = Monotonic(0);
        log.tick(start);
        assert_eq!((0..1_000).filter(|_| log.admit_denial()).count(), 200);
        assert_eq!([log.advance(start + INTERVAL / 2), log.advance(start + INTERVAL)], [0, 800]);
        assert!(log.admit_denial());
    }
}
