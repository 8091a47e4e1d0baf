//! The audit events of the registry's writes (docs/design/security.md#audit-queue).
//!
//! They are derived from the records, so no request can change the registry without one. No event has the
//! text of a schema, metadata or rules, which may contain secrets.

use ottla_metadata::audit::{Action, Author, Change, Event, Resource, Value};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Timestamp;
use ottla_security::json;
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use crate::record::{Key, OWNER_FIELD, Record, Setting};
use crate::state::State;

/// The fields of a record's value that an event needs.
#[derive(Deserialize)]
struct Fields {
    id: Option<i32>,
    deleted: Option<bool>,
}

/// An event without its author and its time.
struct Operation {
    action: Action,
    subject: String,
    changes: Vec<Change>,
    detail: Option<String>,
}

/// Returns the bounded events of `records`, which a request appends to `state`.
#[must_use]
pub fn events(state: &State, records: &[Record], author: &Author, now: Timestamp) -> Vec<Event> {
    let mut operations = Vec::new();
    let mut skipped_ids = Vec::new();
    for record in records {
        let Ok(Some(key)) = Key::parse(&record.key) else { continue };
        let value = record.value.as_deref();
        match key {
            Key::Schema(subject, number) => operations.extend(of_version(state, &subject, number, value)),
            Key::DeleteSubject(subject) if value.is_some() => operations.push(of_subject(state, &subject)),
            Key::Setting(kind, scope) => operations.extend(of_setting(state, kind, &scope, value)),
            Key::HighestId(context) => skipped_ids.extend(of_highest_id(state, &context, value)),
            // These are the registry's own bookkeeping, or only other registries write them.
            Key::DeleteSubject(_)
            | Key::ClearSubject(_)
            | Key::Import(_)
            | Key::Recoveries(_)
            | Key::Association(..) => {}
        }
    }

    // A deletion or a registration can store the highest id as a side effect. So that is an event only if the
    // request does nothing else.
    if operations.is_empty() {
        operations = skipped_ids;
    }

    let event = |Operation { action, subject, changes, detail }| {
        Event { changes, detail, ..Event::new(now.0, author.clone(), action, Resource::Subject(subject)) }
            .bounded()
    };
    operations.into_iter().map(event).collect()
}

/// Returns the operation of a version's record. A tombstone is a permanent deletion.
fn of_version(state: &State, subject: &str, number: i32, value: Option<&[u8]>) -> Option<Operation> {
    let operation =
        |action, changes, detail| Operation { action, subject: subject.to_owned(), changes, detail };
    let deletion = |kind: &str| {
        let change = Change::new("version", Value::of(number), Value::Absent);
        operation(Action::SchemaDelete, vec![change], Some(format!("{kind} deletion of version {number}")))
    };

    let Some(value) = value else { return Some(deletion("permanent")) };
    let fields = serde_json::from_slice::<Fields>(value).ok()?;
    if fields.deleted == Some(true) {
        return Some(deletion("soft"));
    }

    let previous = state.version(subject, number).filter(|version| !version.is_deleted);
    let changes = vec![
        Change::new("version", Value::of_option(previous.map(|version| version.number)), Value::of(number)),
        Change::new("id", Value::of_option(previous.map(|version| version.id)), Value::of_option(fields.id)),
    ];
    Some(operation(Action::SchemaRegister, changes, Some(format!("version {number}"))))
}

fn of_subject(state: &State, subject: &str) -> Operation {
    let live = state.versions(subject).filter(|version| !version.is_deleted);
    let numbers: Vec<_> = live.map(|version| version.number.to_string()).collect();
    Operation {
        action: Action::SchemaDelete,
        subject: subject.to_owned(),
        changes: vec![Change::new("version", Value::of(numbers.join(",")), Value::Absent)],
        detail: Some("soft deletion of the subject".to_owned()),
    }
}

/// Returns the operation of a setting's record, or `None` if it changes no field.
fn of_setting(state: &State, kind: Setting, scope: &str, value: Option<&[u8]>) -> Option<Operation> {
    let none = Map::new();
    let before = state.setting(kind, scope).and_then(Json::as_object).unwrap_or(&none);
    let stored = value.and_then(|value| json::parse_unbounded(value).ok());
    let after = stored.as_ref().and_then(Json::as_object).unwrap_or(&none);

    let mut changes = Vec::new();
    for name in before.keys().chain(after.keys()).map(String::as_str).collect_set() {
        // The fields `subject` and `OWNER_FIELD` only describe the record. The level is reported under the
        // name that requests use.
        if name != "subject" && name != OWNER_FIELD && before.get(name) != after.get(name) {
            let key = if name == "compatibilityLevel" { "compatibility" } else { name };
            changes.push(Change::new(key, setting_value(before.get(name)), setting_value(after.get(name))));
        }
    }

    if changes.is_empty() {
        return None;
    }
    Some(Operation { action: Action::SchemaConfigure, subject: scope.to_owned(), changes, detail: None })
}

fn setting_value(value: Option<&Json>) -> Value {
    match value {
        None | Some(Json::Null) => Value::Absent,
        Some(Json::String(text)) => Value::of(text),
        Some(scalar @ (Json::Bool(_) | Json::Number(_))) => Value::of(scalar),
        Some(Json::Array(_) | Json::Object(_)) => Value::Hidden,
    }
}

fn of_highest_id(state: &State, context: &str, value: Option<&[u8]>) -> Option<Operation> {
    let after = serde_json::from_slice::<Fields>(value?).ok()?.id?;
    let before = state.highest_stored_id(context);
    if after <= before {
        return None;
    }

    Some(Operation {
        action: Action::SchemaConfigure,
        subject: String::new(),
        changes: vec![Change::new("highest.id", Value::of(before), Value::of(after))],
        detail: Some(format!("skipped ids in the context {context}")),
    })
}
