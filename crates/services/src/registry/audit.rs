//! The audit events of the registry's requests (docs/design/security.md#audit-queue).

use ottla_metadata::audit::{Action, Author, Event, Outcome, Resource};
use ottla_monitor::Sources;
use ottla_protocol::budget::Tenant;
use ottla_registry::api::{self, Request};
use ottla_registry::record::Record;
use ottla_registry::state::State;

use crate::http::Requester;

/// The events of a write that is in flight. If it is dropped, as by the timeout of its request, the write may
/// still succeed, so the events are recorded with an unknown effect.
pub(super) struct PendingEvents<'a> {
    sources: &'a Sources,
    tenant: &'a Tenant,
    events: Vec<Event>,
}

impl<'a> PendingEvents<'a> {
    /// Derives the events of `records`, which `requester` is about to append to `state`.
    pub fn new(sources: &'a Sources, requester: &'a Requester, state: &State, records: &[Record]) -> Self {
        let events =
            ottla_registry::audit::events(state, records, &author_of(requester), sources.host.now().wall);
        Self { sources, tenant: &requester.tenant, events }
    }

    /// Records the events if the records were written, and discards them otherwise.
    pub fn finish(mut self, is_written: bool) {
        let events = std::mem::take(&mut self.events);
        if is_written {
            for event in events {
                self.record(event);
            }
        }
    }

    fn record(&self, event: Event) {
        self.sources.budgets.audit.record(event, self.tenant, self.sources.host.now().mono);
    }
}

impl Drop for PendingEvents<'_> {
    fn drop(&mut self) {
        for event in std::mem::take(&mut self.events) {
            self.record(event.with_unknown_effect());
        }
    }
}

/// Records that the ACLs have denied `request`.
pub(super) fn record_denial(sources: &Sources, request: &Request, requester: &Requester) {
    let now = sources.host.now();
    let resource = Resource::Subject(api::subject_of(request));
    let event = Event {
        outcome: Outcome::Denied,
        detail: Some(format!("{} in the schema registry", request.method)),
        ..Event::new(now.wall.0, author_of(requester), Action::Authorize, resource)
    };
    sources.budgets.audit.record(event, &requester.tenant, now.mono);
}

fn author_of(requester: &Requester) -> Author {
    Author {
        principal: format!("User:{}", requester.user),
        address: Some(requester.address.to_canonical()),
        client_id: None,
    }
}
