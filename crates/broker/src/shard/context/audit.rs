//! The audit events of the changes that a shard makes (docs/design/security.md#audit-queue).

use ottla_metadata::audit::{Action, Change, Event, Resource};
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::mirrors::is_mirror_client;
use ottla_protocol::time::Now;

use super::ShardContext;
use crate::audit_queue::author_of;
use crate::request::RequestContext;

impl ShardContext {
    /// Records a change that the sender of a request has made.
    pub fn record_change(&self, context: &RequestContext, event: Event, now: Now) {
        self.budgets.audit.record(event, &self.tenant(context), now.mono);
    }

    /// Returns the event of a request's `changes` to a topic.
    pub fn topic_event(
        &self,
        context: &RequestContext,
        action: Action,
        topic: &str,
        changes: Vec<Change>,
        now: Now,
    ) -> Event {
        let id = self.image.topics.by_name(topic).map(|topic| topic.id.0);
        let resource = Resource::Topic { name: topic.to_owned(), id };
        Event { changes, ..Event::new(now.wall.0, author_of(context), action, resource) }
    }

    /// Returns `true` if a node's mirror service has sent the request. Such a request can change only the
    /// mirror's copies, and repeats what has happened in their source.
    pub fn is_mirror_service(&self, context: &RequestContext) -> bool {
        context.client_id.as_deref().is_some_and(is_mirror_client)
            && self.access(context).allows_on_cluster(AclOperation::ClusterAction)
    }
}
