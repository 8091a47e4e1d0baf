//! The rights on shared subjects, which have no topic.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::schemas::{SubjectStrategy, Verdict};
use ottla_protocol::record::records::Headers;
use serde_json::{Value, json};

use crate::{Registry, record};

/// Returns the body of a Protobuf file with the message `name`, which imports the subject `import`, if any.
fn file(name: &str, import: Option<&str>) -> Value {
    let statement = import.map(|import| format!("import '{import}';")).unwrap_or_default();
    let reference = import.map(|import| json!({ "name": import, "subject": import, "version": 1 }));
    let text = format!("{statement} message {name} {{}}");
    json!({ "schemaType": "PROTOBUF", "schema": text, "references": Vec::from_iter(reference) })
}

/// Returns a registry with the ids 1 to 6, in this order.
pub fn with_shared_subjects() -> Registry {
    let mut registry = Registry::new();
    registry.register("money.proto", &file("Money", None));
    registry.register("shop%2Fline.proto", &file("Line", Some("money.proto")));
    registry.register("orders-value", &file("Order", Some("shop/line.proto")));
    registry.register("salary.proto", &file("Salary", Some("money.proto")));
    registry.register("staff-value", &file("Staff", Some("salary.proto")));
    assert_eq!(registry.register("R", &record("bonus")), 6);
    registry
}

fn readable_ids(registry: &Registry) -> Vec<i32> {
    let status = |id: &i32| registry.decide(&format!("GET /schemas/ids/{id}"), &Value::Null).response.status;
    (1..=6).filter(|id| status(id) == 200).collect()
}

#[test]
fn user_without_acls_reads_no_schema() {
    let mut registry = with_shared_subjects();
    let guid = registry.call("GET /schemas/ids/6")["guid"].as_str().unwrap().to_owned();
    registry.send("PUT /config/R", &json!({ "compatibility": "FULL" }));
    registry.rights = |_, _, _| false;

    assert_eq!(readable_ids(&registry), [0; 0]);
    for list in ["/subjects", "/schemas", "/schemas/ids/6/subjects", "/ottla/settings"] {
        assert_eq!(registry.call(&format!("GET {list}")), json!([]), "{list}");
    }
    for line in [
        &format!("GET /schemas/guids/{guid}"),
        "GET /subjects/money.proto/versions/1",
        "GET /subjects/missing.proto/versions",
        "GET /config/R",
        "POST /subjects/R",
        "POST /compatibility/subjects/R/versions",
    ] {
        assert_eq!(registry.send(line, &record("bonus")), 40301, "{line}");
    }
    assert_eq!(registry.call("GET /config")["compatibilityLevel"], "BACKWARD");
}

#[test]
fn user_of_a_topic_reads_what_its_subject_refers_to_and_cannot_widen_that() {
    let mut registry = with_shared_subjects();
    registry.rights = |_, kind, name| kind == ResourceType::Topic && name == "orders";

    assert_eq!(readable_ids(&registry), [1, 2, 3]);
    assert_eq!(registry.call("GET /subjects"), json!(["money.proto", "orders-value", "shop/line.proto"]));
    assert_eq!(registry.send("POST /subjects/money.proto", &file("Money", None))["id"], 1);
    assert_eq!(registry.register("orders-key", &file("Key", Some("money.proto"))), 7);

    assert_eq!(registry.register("money.proto", &file("Other", None)), 40301);
    assert_eq!(registry.register("orders-Spy", &file("Spy", Some("salary.proto"))), 40301);
    assert_eq!(registry.send("PUT /config/orders-key", &json!({ "alias": "salary.proto" })), 40301);

    // The records of a soft-deleted version stay readable.
    registry.call("DELETE /subjects/orders-value");
    assert_eq!(readable_ids(&registry), [1, 2, 3]);
}

#[test]
fn subject_of_a_record_name_is_read_with_a_right_on_that_name_or_by_an_id_of_a_topic() {
    let mut registry = with_shared_subjects();
    assert_eq!(registry.register("events-R", &record("bonus")), 6);
    registry.adopt("R.ottla_retired", 7, &record("old"));

    registry.rights = |operation, _, name| operation == AclOperation::Describe && name == "R";
    assert_eq!(registry.call("GET /subjects"), json!(["R", "R.ottla_retired"]));

    registry.rights = |operation, _, name| operation == AclOperation::Describe && name == "events";
    assert_eq!(readable_ids(&registry), [6]);
}

#[test]
fn rejection_quotes_no_schema_that_the_topic_does_not_own() {
    let mut registry = with_shared_subjects();
    registry.register("events-R", &record("bonus"));
    let rejection =
        |strategy| match registry.verdict("events", b"\0\0\0\0\x06", &Headers::default(), strategy) {
            Verdict::Invalid(rejected) => rejected.message,
            _ => panic!("an empty payload lacks the field"),
        };

    assert!(rejection(SubjectStrategy::TopicRecord).contains("bonus"));
    assert!(!rejection(SubjectStrategy::Record).contains("bonus"));
}
