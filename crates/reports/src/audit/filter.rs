//! The selection of audit events.

use ottla_client::{PatternType, ResourceType};
use ottla_metadata::audit::{Action, Change, Event, Resource};
use ottla_metadata::image::StandardAcl;

/// Conditions on an event, all of which must hold. The default selects every event.
///
/// A gap may hide an event of any resource and author. So only `action` excludes gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// A topic's name. It also selects the ACLs that apply to the topic, and changes of offsets in it.
    pub topic: Option<String>,
    /// A group's id. It also selects the ACLs that apply to the group.
    pub group: Option<String>,
    /// The author, such as `User:alice`. The prefix `User:` is optional.
    pub principal: Option<String>,
    /// The name of an action, such as `topic.alter`, or its part before the period.
    pub action: Option<String>,
    /// Text in the author, the action, the resource, a key, a value or the detail, in any case.
    pub text: Option<String>,
}

impl Filter {
    /// Checks that `name` is valid for the field `action`, and returns it.
    ///
    /// Errors: a message with the valid names.
    pub fn parse_action(name: &str) -> Result<String, String> {
        if Action::ALL.iter().any(|action| is_named(*action, name)) {
            return Ok(name.to_owned());
        }

        let names: Vec<_> = Action::ALL.iter().map(|action| action.name()).collect();
        Err(format!("expected one of these actions, or its part before the period: {}", names.join(", ")))
    }

    /// Returns `true` if the filter selects `event`.
    #[must_use]
    pub fn matches(&self, event: &Event) -> bool {
        if self.action.as_ref().is_some_and(|name| !is_named(event.action, name)) {
            return false;
        }
        if event.action == Action::Gap {
            return true;
        }

        self.topic.as_ref().is_none_or(|topic| concerns_topic(event, topic))
            && self.group.as_ref().is_none_or(|group| concerns_group(event, group))
            && self.principal.as_ref().is_none_or(|principal| has_author(event, principal))
            && self.text.as_ref().is_none_or(|text| contains(event, &text.to_lowercase()))
    }
}

fn is_named(action: Action, name: &str) -> bool {
    action.name() == name || action.name().split('.').next() == Some(name)
}

fn concerns_topic(event: &Event, topic: &str) -> bool {
    match &event.resource {
        Resource::Topic { name, .. } => name == topic,
        Resource::Acl(acl) => applies_to(acl, ResourceType::TOPIC, topic),
        Resource::Group(_) => {
            event.changes.iter().filter_map(Change::partition).any(|(name, _)| name == topic)
        }
        _ => false,
    }
}

fn concerns_group(event: &Event, group: &str) -> bool {
    match &event.resource {
        Resource::Group(id) => id == group,
        Resource::Acl(acl) => applies_to(acl, ResourceType::GROUP, group),
        _ => false,
    }
}

fn applies_to(acl: &StandardAcl, resource_type: ResourceType, name: &str) -> bool {
    if acl.resource_type != resource_type.0 {
        return false;
    }

    if acl.pattern_type == PatternType::PREFIXED.0 {
        name.starts_with(&acl.resource_name)
    } else {
        acl.resource_name == name || acl.resource_name == "*"
    }
}

fn has_author(event: &Event, principal: &str) -> bool {
    let author = &event.author.principal;
    author == principal || author.strip_prefix("User:") == Some(principal)
}

fn contains(event: &Event, lowercase_text: &str) -> bool {
    let is_in = |field: &str| field.to_lowercase().contains(lowercase_text);
    let author = &event.author;

    is_in(&author.principal)
        || author.address.is_some_and(|address| is_in(&address.to_string()))
        || author.client_id.as_deref().is_some_and(is_in)
        || is_in(event.action.name())
        || is_in(&event.resource.to_string())
        || event.detail.as_deref().is_some_and(is_in)
        || event.changes.iter().any(|change| is_in(&change.to_string()))
}

#[cfg(test)]
mod tests {
    use ottla_metadata::audit::{Author, Value};

    use super::*;

    /// Returns the indexes of the example events that `filter` selects.
    fn selected(filter: &Filter) -> Vec<usize> {
        let event = |user: &str, action, resource| {
            let author = Author { principal: format!("User:{user}"), address: None, client_id: None };
            Event::new(0, author, action, resource)
        };
        let topic = |name: &str| Resource::Topic { name: name.to_owned(), id: None };
        let acl = |resource_type: ResourceType, pattern_type: PatternType, name: &str| {
            let acl = StandardAcl {
                resource_type: resource_type.0,
                resource_name: name.to_owned(),
                pattern_type: pattern_type.0,
                principal: "User:carol".to_owned(),
                host: "*".to_owned(),
                operation: 3,
                permission_type: 3,
            };
            event("bob", Action::AclCreate, Resource::Acl(acl))
        };
        let reset = event("bob", Action::OffsetsReset, Resource::Group("billing".to_owned()));
        let offsets = vec![Change::of_partition("orders", 0, Value::of(7), Value::of(0))];

        let events = [
            event("alice", Action::TopicAlter, topic("orders")),
            event("alice", Action::TopicCreate, topic("orders-0")),
            Event { changes: offsets, ..reset },
            acl(ResourceType::TOPIC, PatternType::PREFIXED, "ord"),
            acl(ResourceType::TOPIC, PatternType::LITERAL, "ord"),
            acl(ResourceType::GROUP, PatternType::LITERAL, "*"),
            Event::gap(0, 0, "a crash"),
        ];
        (0..events.len()).filter(|index| filter.matches(&events[*index])).collect()
    }

    #[test]
    fn filter_selects_related_events_and_gaps() {
        let some = |text: &str| Some(text.to_owned());
        let all = Filter::default;

        assert_eq!(selected(&all()), [0, 1, 2, 3, 4, 5, 6]);
        assert_eq!(selected(&Filter { topic: some("orders"), ..all() }), [0, 2, 3, 6]);
        assert_eq!(selected(&Filter { group: some("billing"), ..all() }), [2, 5, 6]);
        assert_eq!(selected(&Filter { principal: some("alice"), ..all() }), [0, 1, 6]);
        assert_eq!(selected(&Filter { principal: some("User:bob"), topic: some("ord"), ..all() }), [3, 4, 6]);
        assert_eq!(selected(&Filter { text: some("CAROL"), ..all() }), [3, 4, 5, 6]);
        assert_eq!(selected(&Filter { action: some("topic"), ..all() }), [0, 1]);
        assert_eq!(selected(&Filter { action: some("topic.alter"), ..all() }), [0]);
    }

    #[test]
    fn unknown_action_is_rejected() {
        assert_eq!(Filter::parse_action("acl"), Ok("acl".to_owned()));
        for name in ["", "top", "topic.", "alter"] {
            assert!(Filter::parse_action(name).is_err(), "{name}");
        }
    }
}
