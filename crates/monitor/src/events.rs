//! The query for the recent log lines of this process.
//!
//! Log lines name topics, groups, users and addresses in many forms. For a viewer that ACLs restrict, an
//! allow-list selects the lines and their fields, so that a new log statement cannot reveal a hidden name.

use ottla_broker::log_event::LogEvent;
use ottla_broker::node::CLUSTER_EVENT_TARGET;
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::error::ErrorCode;
use ottla_reports::report::{Event, EventsQuery};

use crate::recent_lines::{self, Entry};
use crate::viewer::Viewer;

/// The fields that a restricted viewer receives. They hold only numbers, node ids and feature names.
const PUBLIC_FIELDS: [&str; 8] =
    ["broker", "controller", "count", "epoch", "feature", "from", "pause_ms", "to"];

pub(crate) fn recent(viewer: &Viewer<'_>, query: &EventsQuery) -> Result<Vec<Event>, ErrorCode> {
    viewer.check_cluster(AclOperation::Describe)?;

    let filter = query.filter.to_lowercase();
    let matches = |text: &String| text.to_lowercase().contains(&filter);
    let visible = recent_lines::entries().into_iter().filter_map(|entry| {
        if viewer.sees_all() {
            return Some(event_of(&entry));
        }
        restrict(event_of(&entry), entry.line.event.as_ref(), |topic| viewer.sees_topic(topic))
    });

    // The filter applies to the restricted event. Otherwise a match would reveal the hidden text.
    let matching =
        visible.filter(|event| matches(&event.message) || event.fields.iter().any(|(_, text)| matches(text)));
    Ok(matching.take(query.limit).collect())
}

fn event_of(entry: &Entry) -> Event {
    let line = &entry.line;
    Event {
        at: line.at.as_millisecond(),
        level: line.level.to_string(),
        message: line.message.clone(),
        fields: line.fields.iter().map(|(name, value)| ((*name).to_owned(), value.text.clone())).collect(),
        is_cluster_wide: line.target == CLUSTER_EVENT_TARGET,
        repeat_count: entry.repeat_count,
    }
}

/// Returns the part of `event` that a restricted viewer may see, if any.
fn restrict(
    mut event: Event,
    meaning: Option<&LogEvent>,
    sees_topic: impl Fn(&str) -> bool,
) -> Option<Event> {
    let field = |name: &str| {
        event.fields.iter().find(|(field_name, _)| field_name == name).map(|(_, value)| value.as_str())
    };

    // A partition is logged as `TOPIC-INDEX`.
    let topic = field("topic").or_else(|| Some(field("partition")?.rsplit_once('-')?.0));

    let is_visible = match topic {
        _ if !event.is_cluster_wide => meaning == Some(&LogEvent::NodeStatus),
        Some(topic) => sees_topic(topic),
        // Changes of nodes, and the counts of bursts, but no change of a config, an ACL, a quota or a user.
        None => ["broker", "controller", "count", "to"].into_iter().any(|name| field(name).is_some()),
    };

    let is_public = |name: &str| {
        PUBLIC_FIELDS.contains(&name) || (event.is_cluster_wide && ["topic", "partition"].contains(&name))
    };
    event.fields.retain(|(name, _)| is_public(name));
    is_visible.then_some(event)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names of the fields that a viewer of only the topic `public` receives.
    fn check(is_cluster_wide: bool, message: &str, fields: &[(&str, &str)]) -> Option<String> {
        let fields = fields.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let event = Event { message: message.to_owned(), fields, is_cluster_wide, ..Event::default() };
        let event = restrict(event, None, |topic| topic == "public")?;
        Some(event.fields.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn restricted_viewer_gets_only_allowed_lines_and_fields() {
        let leader = |partition| check(true, "leader changed", &[("partition", partition), ("to", "2")]);
        assert_eq!([leader("public-0"), leader("public-1-0")], [Some("partition to".to_owned()), None]);
        assert_eq!(
            check(true, "topic created", &[("topic", "public"), ("details", "a=b")]).unwrap(),
            "topic"
        );
        assert_eq!(check(true, "topic created", &[("count", "20"), ("first", "hidden")]).unwrap(), "count");
        assert_eq!(check(true, "ACL created", &[("acl", "hidden")]), None);
        assert_eq!(check(false, "request rejected", &[("partition", "public-0"), ("client_id", "a")]), None);
        assert_eq!(check(false, "node started", &[]), None, "the wording makes no line public");
        let status =
            Event { fields: vec![("listeners".to_owned(), "hidden".to_owned())], ..Event::default() };
        assert_eq!(restrict(status, Some(&LogEvent::NodeStatus), |_| false).unwrap().fields, []);
    }
}
