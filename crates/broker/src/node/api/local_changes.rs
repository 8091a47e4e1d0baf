//! The audit events of those changes of the control plane that have no metadata record, such as logger levels
//! (docs/design/security.md#audit-queue).

use std::collections::BTreeMap;

use ottla_metadata::audit::{Action, Change, Event, Resource, Value};
use ottla_protocol::collect::CollectTree;

use crate::audit_queue::author_of;
use crate::config::log_levels::LogLevel;
use crate::node::Node;
use crate::request::RequestContext;

impl Node {
    /// Records a change that the sender of a request has made.
    pub(in crate::node) fn record_change(&self, event: Event, context: &RequestContext) {
        let tenant = self.authorizer.tenant(&context.principal, context.client_address);
        self.budgets.audit.record(event, &tenant, self.now.mono);
    }

    /// Records the loggers whose own level a request has changed from the one in `before`, if there are any.
    pub(super) fn record_logger_changes(&self, before: &BTreeMap<&str, LogLevel>, context: &RequestContext) {
        let after = self.log_levels.own_levels();
        let value = |level: Option<&LogLevel>| Value::of_option(level.map(|level| level.name()));

        let loggers = before.keys().chain(after.keys()).copied().collect_set();
        let changed = loggers.into_iter().filter(|logger| before.get(logger) != after.get(logger));
        let changes: Vec<_> = changed
            .map(|logger| Change::new(logger, value(before.get(logger)), value(after.get(logger))))
            .collect();
        if changes.is_empty() {
            return;
        }

        let resource = Resource::Node(self.identity.node_id);
        let event = Event::new(self.now.wall.0, author_of(context), Action::LoggerAlter, resource);
        self.record_change(Event { changes, ..event }, context);
    }
}
