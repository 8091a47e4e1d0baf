//! The value of a record in the audit topic: one event, as a CloudEvents 1.0 object in JSON.
//!
//! ```json
//! {
//!   "specversion": "1.0", "id": "...", "source": "/ottla/CLUSTER_ID", "type": "ottla.audit.topic.alter",
//!   "subject": "topic orders", "time": "2027-01-03T09:12:03.250Z", "datacontenttype": "application/json",
//!   "data": {
//!     "principal": "User:alice", "address": "10.0.0.7", "client_id": "adminclient-1",
//!     "action": "topic.alter", "outcome": "success",
//!     "resource": { "type": "topic", "name": "orders", "id": "..." },
//!     "changes": [{ "key": "retention.ms", "before": null, "after": "60000" }],
//!     "detail": null, "count": 1, "is_truncated": false
//!   }
//! }
//! ```
//!
//! Other programs read these records, and they are kept for months. So add fields, but never rename one.

use std::str::FromStr;

use jiff::Timestamp;
use ottla_client::{AclOperation, AclPermission, PatternType, ResourceType};
use ottla_metadata::audit::{Action, Author, Change, Event, Outcome, Resource, Value};
use ottla_metadata::image::{ClientQuotaEntity, StandardAcl};
use serde_json::{Value as Json, json};

/// The media type of a record's value, for its header `content-type`. Source: CloudEvents' Kafka binding.
pub const CONTENT_TYPE: &str = "application/cloudevents+json";

/// Maximum size in bytes of the record of a bounded event. It is several times the event's size, because a
/// JSON escape turns one byte into six, such as `\u0001`.
pub const RECORD_SIZE_MAX: usize = 8 * ottla_metadata::audit::EVENT_SIZE_MAX;
/// Maximum number of JSON values in a record. Each one stands for several bytes of its event.
const VALUE_COUNT_MAX: usize = ottla_metadata::audit::EVENT_SIZE_MAX / 2;

/// The reason why a record is not an event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The record is above [`RECORD_SIZE_MAX`].
    #[error("it is too large")]
    TooLarge,
    /// The record is not JSON.
    #[error("it is not JSON")]
    NotJson,
    /// A field is missing or invalid. A later version may have written it.
    #[error("its field `{0}` is missing or has an unknown value")]
    Field(&'static str),
}

/// Returns the value of the record for `event`, which must be [bounded](Event::bounded).
///
/// `id` must be unique within the cluster `cluster_id`, because other programs discard duplicates by it. It
/// is not the id that users see, which is the position of the record.
#[must_use]
pub fn encode(event: &Event, cluster_id: &str, id: &str) -> Vec<u8> {
    let envelope = json!({
        "specversion": "1.0",
        "id": id,
        "source": format!("/ottla/{cluster_id}"),
        "type": format!("ottla.audit.{}", event.action.name()),
        // CloudEvents forbids control characters in an attribute.
        "subject": event.resource.to_string().replace(char::is_control, "\u{fffd}"),
        "time": time_text(event.time_ms),
        "datacontenttype": "application/json",
        "data": encode_data(event),
    });
    envelope.to_string().into_bytes()
}

/// Returns the bounded event in the value of a record. Unknown fields are ignored.
///
/// Errors: see [`DecodeError`].
pub fn decode(value: &[u8]) -> Result<Event, DecodeError> {
    if value.len() > RECORD_SIZE_MAX {
        return Err(DecodeError::TooLarge);
    }

    let envelope = ottla_security::json::parse(value, VALUE_COUNT_MAX).map_err(|_| DecodeError::NotJson)?;
    let data = &envelope["data"];

    let author = Author {
        principal: text(data, "principal")?.to_owned(),
        address: parse_optional(data, "address")?,
        client_id: optional_text(data, "client_id")?.map(str::to_owned),
    };
    let changes = data["changes"].as_array().ok_or(DecodeError::Field("changes"))?;

    let event = Event {
        time_ms: parse::<Timestamp>(&envelope, "time")?.as_millisecond(),
        author,
        action: Action::from_name(text(data, "action")?).ok_or(DecodeError::Field("action"))?,
        resource: decode_resource(&data["resource"])?,
        outcome: Outcome::from_name(text(data, "outcome")?).ok_or(DecodeError::Field("outcome"))?,
        changes: changes.iter().map(decode_change).collect::<Result<_, _>>()?,
        detail: optional_text(data, "detail")?.map(str::to_owned),
        count: data["count"].as_u64().ok_or(DecodeError::Field("count"))?,
        is_truncated: data["is_truncated"].as_bool().ok_or(DecodeError::Field("is_truncated"))?,
    };
    Ok(event.bounded())
}

/// Formats a Unix time in milliseconds as in RFC 3339. A time outside of its years becomes that of 1970.
pub(super) fn time_text(time_ms: i64) -> String {
    format!("{:.3}", Timestamp::from_millisecond(time_ms.max(0)).unwrap_or(Timestamp::UNIX_EPOCH))
}

/// Returns the object `data` of the record for `event`.
pub(super) fn encode_data(event: &Event) -> Json {
    json!({
        "principal": event.author.principal,
        "address": event.author.address.map(|address| address.to_string()),
        "client_id": event.author.client_id,
        "action": event.action.name(),
        "resource": encode_resource(&event.resource),
        "outcome": event.outcome.name(),
        "changes": encode_changes(&event.changes),
        "detail": event.detail,
        "count": event.count,
        "is_truncated": event.is_truncated,
    })
}

/// Returns the array `changes` of a record.
pub(super) fn encode_changes(changes: &[Change]) -> Json {
    let encode_change = |change: &Change| {
        let mut object = json!({
            "key": change.key,
            "before": encode_value(&change.before),
            "after": encode_value(&change.after),
        });
        if let Some(topic_id) = change.topic_id {
            object["topic_id"] = topic_id.to_string().into();
        }
        object
    };
    Json::Array(changes.iter().map(encode_change).collect())
}

fn encode_value(value: &Value) -> Json {
    match value {
        Value::Absent => Json::Null,
        Value::Text(text) => text.as_str().into(),
        Value::Hidden => json!({ "hidden": true }),
    }
}

/// Returns the object `resource` of a record.
pub(super) fn encode_resource(resource: &Resource) -> Json {
    let mut object = json!({ "type": resource.kind(), "name": resource.name() });

    match resource {
        Resource::Topic { id: Some(id), .. } => object["id"] = id.to_string().into(),
        // These are the fields of `ottla acl list --json`.
        Resource::Acl(acl) => {
            object["acl"] = json!({
                "principal": acl.principal,
                "host": acl.host,
                "permission": AclPermission(acl.permission_type).to_string(),
                "operation": AclOperation(acl.operation).to_string(),
                "resource_type": ResourceType(acl.resource_type).to_string(),
                "pattern_type": PatternType(acl.pattern_type).to_string(),
                "resource_name": acl.resource_name,
            });
        }
        Resource::Quota(entity) => {
            object["entity"] = json!({});
            for (entity_type, name) in &entity.entries {
                object["entity"][entity_type] = json!(name);
            }
        }
        _ => {}
    }
    object
}

fn decode_resource(object: &Json) -> Result<Resource, DecodeError> {
    let name = text(object, "name")?;

    match text(object, "type")? {
        "topic" => Ok(Resource::Topic { name: name.to_owned(), id: parse_optional(object, "id")? }),
        "acl" => decode_acl(&object["acl"]).map(Resource::Acl),
        "quota" => decode_entity(&object["entity"]).map(Resource::Quota),
        kind => Resource::from_name(kind, name).ok_or(DecodeError::Field("resource")),
    }
}

fn decode_acl(object: &Json) -> Result<StandardAcl, DecodeError> {
    // `MATCH` is only for filters. With it, the undo of one ACL would delete several.
    let pattern_type: PatternType = parse(object, "pattern_type")?;
    if pattern_type == PatternType::MATCH {
        return Err(DecodeError::Field("pattern_type"));
    }

    Ok(StandardAcl {
        resource_type: parse::<ResourceType>(object, "resource_type")?.0,
        resource_name: text(object, "resource_name")?.to_owned(),
        pattern_type: pattern_type.0,
        principal: text(object, "principal")?.to_owned(),
        host: text(object, "host")?.to_owned(),
        operation: parse::<AclOperation>(object, "operation")?.0,
        permission_type: parse::<AclPermission>(object, "permission")?.0,
    })
}

fn decode_entity(object: &Json) -> Result<ClientQuotaEntity, DecodeError> {
    let invalid = DecodeError::Field("entity");
    let Some(parts) = object.as_object() else { return Err(invalid) };

    let mut entity = ClientQuotaEntity::default();
    for (entity_type, name) in parts {
        if !name.is_null() && !name.is_string() {
            return Err(invalid);
        }
        entity.entries.insert(entity_type.clone(), name.as_str().map(str::to_owned));
    }
    Ok(entity)
}

fn decode_change(object: &Json) -> Result<Change, DecodeError> {
    Ok(Change {
        key: text(object, "key")?.to_owned(),
        before: decode_value(object, "before")?,
        after: decode_value(object, "after")?,
        topic_id: parse_optional(object, "topic_id")?,
    })
}

fn decode_value(change: &Json, field: &'static str) -> Result<Value, DecodeError> {
    // A missing field is not taken for null, since an undo would then delete the value.
    match change.get(field) {
        Some(Json::Null) => Ok(Value::Absent),
        Some(Json::String(text)) => Ok(Value::Text(text.clone())),
        Some(Json::Object(_)) => Ok(Value::Hidden),
        _ => Err(DecodeError::Field(field)),
    }
}

fn text<'a>(object: &'a Json, field: &'static str) -> Result<&'a str, DecodeError> {
    object[field].as_str().ok_or(DecodeError::Field(field))
}

fn optional_text<'a>(object: &'a Json, field: &'static str) -> Result<Option<&'a str>, DecodeError> {
    if object[field].is_null() { Ok(None) } else { text(object, field).map(Some) }
}

fn parse<T: FromStr>(object: &Json, field: &'static str) -> Result<T, DecodeError> {
    text(object, field)?.parse().map_err(|_| DecodeError::Field(field))
}

fn parse_optional<T: FromStr>(object: &Json, field: &'static str) -> Result<Option<T>, DecodeError> {
    if object[field].is_null() { Ok(None) } else { parse(object, field).map(Some) }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::audit::NAME_SIZE_MAX;
    use ottla_protocol::types::{BrokerId, Uuid};

    use super::*;

    const TOPIC_ID: &str = "bGZ3Y2hhbmdlZHRvcGljMQ";

    fn topic_id() -> Option<Uuid> {
        Some(TOPIC_ID.parse().unwrap())
    }

    fn event(resource: Resource) -> Event {
        let author = Author {
            principal: "User:alice".to_owned(),
            address: Some([10, 0, 0, 7].into()),
            client_id: Some("admin".to_owned()),
        };
        let changes = vec![
            Change::new("retention.ms", Value::Absent, Value::of(60_000)),
            Change { topic_id: topic_id(), ..Change::new("secret", Value::Hidden, Value::of("")) },
        ];
        Event { changes, ..Event::new(1_795_521_845_006, author, Action::TopicAlter, resource) }
    }

    fn record(event: &Event) -> Json {
        serde_json::from_slice(&encode(event, "cluster", "7")).unwrap()
    }

    #[test]
    fn record_has_the_documented_fields() {
        let expected = json!({
            "specversion": "1.0",
            "id": "7",
            "source": "/ottla/cluster",
            "type": "ottla.audit.topic.alter",
            "subject": "topic orders",
            "time": "2026-11-24T12:04:05.006Z",
            "datacontenttype": "application/json",
            "data": {
                "principal": "User:alice",
                "address": "10.0.0.7",
                "client_id": "admin",
                "action": "topic.alter",
                "resource": { "type": "topic", "name": "orders", "id": TOPIC_ID },
                "outcome": "success",
                "changes": [
                    { "key": "retention.ms", "before": null, "after": "60000" },
                    { "key": "secret", "before": { "hidden": true }, "after": "", "topic_id": TOPIC_ID },
                ],
                "detail": null,
                "count": 1,
                "is_truncated": false,
            },
        });
        assert_eq!(record(&event(Resource::Topic { name: "orders".to_owned(), id: topic_id() })), expected);
    }

    #[test]
    fn every_kind_of_resource_round_trips() {
        let name = || "a \"b\"\n\u{0}€".to_owned();
        let acl = StandardAcl {
            resource_type: 5,
            resource_name: name(),
            pattern_type: 4,
            principal: "User:*".to_owned(),
            host: "*".to_owned(),
            operation: 10,
            permission_type: 2,
        };
        let entries = [("user".to_owned(), Some(name())), ("client-id".to_owned(), None)].into();
        let resources = [
            Resource::Cluster,
            Resource::Node(BrokerId(3)),
            Resource::Topic { name: name(), id: None },
            Resource::Topic { name: name(), id: topic_id() },
            Resource::Group(name()),
            Resource::TransactionalId(name()),
            Resource::User(name()),
            Resource::ClientMetrics(name()),
            Resource::Mirror(name()),
            Resource::Subject(name()),
            Resource::Acl(acl),
            Resource::Quota(ClientQuotaEntity { entries }),
        ];

        for event in resources.map(event).into_iter().chain([Event::gap(5, 0, "a crash")]) {
            assert_eq!(decode(&encode(&event, "cluster", "7")), Ok(event));
        }
    }

    #[test]
    fn largest_bounded_event_fits_into_a_record() {
        for size in [0, 1, NAME_SIZE_MAX] {
            let text = || "\u{1}".repeat(size);
            let change = Change { topic_id: topic_id(), ..Change::new(text(), Value::Hidden, Value::Hidden) };
            let event = Event { changes: vec![change; 3000], ..event(Resource::Group(text())) }.bounded();

            assert!(event.is_truncated);
            assert_eq!(decode(&encode(&event, "cluster", "7")), Ok(event));
        }
    }

    #[test]
    fn foreign_record_is_rejected() {
        assert_eq!(decode(b"\xff"), Err(DecodeError::NotJson));
        assert_eq!(decode(&vec![b'['; RECORD_SIZE_MAX]), Err(DecodeError::NotJson));
        assert_eq!(decode(&vec![b' '; RECORD_SIZE_MAX + 1]), Err(DecodeError::TooLarge));
        assert_eq!(decode(b"[1]"), Err(DecodeError::Field("principal")));

        let mut unknown_action = record(&event(Resource::Cluster));
        unknown_action["data"]["action"] = "cluster.paint".into();
        assert_eq!(decode(unknown_action.to_string().as_bytes()), Err(DecodeError::Field("action")));

        let mut incomplete = record(&event(Resource::Cluster));
        incomplete["data"]["changes"] = json!([{ "key": "retention.ms", "after": "1" }]);
        assert_eq!(decode(incomplete.to_string().as_bytes()), Err(DecodeError::Field("before")));
    }
}
