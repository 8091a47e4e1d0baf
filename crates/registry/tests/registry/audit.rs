//! The audit events of the registry's writes.

use ottla_metadata::audit::{Author, Event};
use ottla_protocol::time::Timestamp;
use ottla_registry::api::{Request, subject_of};
use serde_json::{Value, json};

use super::Registry;

/// Sends a request, and returns one line for each of its events.
fn events(registry: &mut Registry, line: &str, body: &Value) -> Vec<String> {
    let records = registry.decide(line, body).records;
    let events =
        ottla_registry::audit::events(&registry.state, &records, &Author::service("test"), Timestamp(0));
    registry.replay(records);

    let describe = |event: &Event| {
        let changes: Vec<_> = event.changes.iter().map(ToString::to_string).collect();
        format!("{} {}; {}", event.action.name(), event.resource.name(), changes.join("; "))
    };
    events.iter().map(describe).collect()
}

#[test]
fn each_write_has_an_event_with_the_previous_values() {
    let registry = &mut Registry::new();
    let steps: [(&str, Value, &[&str]); 10] = [
        (
            "POST /subjects/s/versions",
            json!({ "schema": "\"int\"" }),
            &["schema.register s; version: (none) -> 1; id: (none) -> 1"],
        ),
        ("POST /subjects/s/versions", json!({ "schema": "\"int\"" }), &[]),
        (
            "PUT /config/s",
            json!({ "compatibility": "FULL" }),
            &["schema.configure s; compatibility: (none) -> FULL"],
        ),
        (
            "PUT /config/s",
            json!({ "compatibility": "NONE" }),
            &["schema.configure s; compatibility: FULL -> NONE"],
        ),
        (
            "POST /subjects/s/versions",
            json!({ "schema": "\"long\"" }),
            &["schema.register s; version: (none) -> 2; id: (none) -> 2"],
        ),
        ("DELETE /subjects/s/versions/1", Value::Null, &["schema.delete s; version: 1 -> (none)"]),
        (
            "DELETE /subjects/s/versions/1?permanent=true",
            Value::Null,
            &["schema.delete s; version: 1 -> (none)"],
        ),
        (
            "DELETE /subjects/s",
            Value::Null,
            &["schema.delete s; version: 2 -> (none)", "schema.configure s; compatibility: NONE -> (none)"],
        ),
        ("DELETE /subjects/s?permanent=true", Value::Null, &["schema.delete s; version: 2 -> (none)"]),
        ("PUT /mode", json!({ "mode": "READONLY" }), &["schema.configure ; mode: (none) -> READONLY"]),
    ];
    for (line, body, expected) in steps {
        assert_eq!(events(registry, line, &body), expected, "{line}");
    }
}

#[test]
fn metadata_of_a_config_is_hidden() {
    let config = json!({ "defaultMetadata": { "properties": { "password": "planted" } } });
    let expected = ["schema.configure s; defaultMetadata: (none) -> (hidden)"];
    assert_eq!(events(&mut Registry::new(), "PUT /config/s", &config), expected);
}

#[test]
fn subject_of_a_request_is_the_one_in_its_path() {
    let subject =
        |path: &str| subject_of(&Request { method: "PUT".into(), path: path.into(), body: String::new() });
    let paths =
        ["/subjects/a/versions", "/contexts/c/config/a", "/compatibility/subjects/a/versions", "/config"];
    assert_eq!(paths.map(subject), ["a", ":.c:a", "a", ""]);
}
