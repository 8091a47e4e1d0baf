//! Versions that another registry has accepted.

use ottla_registry::record::Record;
use serde_json::{Value, json};

use crate::{Registry, record};

fn unparsable() -> Value {
    json!({ "schema": r#"{"type":"unknown"}"# })
}

#[test]
fn unparsable_version_is_found_and_can_be_registered_again() {
    let mut registry = Registry::new();
    assert_eq!(registry.register("a", &unparsable()), 42201);
    registry.adopt("a", 7, &unparsable());

    let spaced = json!({ "schema": r#"{ "type": "unknown" }"# });
    for line in ["POST /subjects/a", "POST /subjects/a/versions?normalize=true", "POST /subjects/b/versions"]
    {
        assert_eq!(registry.send(line, &spaced)["id"], 7, "{line}");
    }
    assert_eq!(registry.send("POST /compatibility/subjects/a/versions/1", &spaced)["is_compatible"], true);

    registry.call("DELETE /subjects/a");
    assert_eq!(registry.register("a", &unparsable()), 7);
    assert_eq!(registry.register("a", &json!({ "metadata": { "properties": { "team": "x" } } })), 8);
    assert_eq!(registry.register("a", &record("x")), 42201, "its compatibility is unknown");
    assert_eq!(registry.send("POST /subjects/a/versions?force=true", &record("x"))["id"], 9);
}

#[test]
fn unparsable_version_can_be_imported() {
    let mut registry = Registry::new();
    registry.send("PUT /mode", &json!({ "mode": "IMPORT" }));

    assert_eq!(registry.register("a", &json!({ "schema": unparsable()["schema"], "id": 7 })), 7);
}

#[test]
fn resolved_schema_finds_its_version_and_needs_rights_on_the_references() {
    let mut registry = Registry::new();
    registry.adopt("secret-value", 1, &record("x"));
    let references = json!([{ "name": "R", "subject": "secret-value", "version": 1 }]);
    registry.adopt("a", 2, &json!({ "schema": r#"["null","R"]"#, "references": references }));

    let resolved = registry.call("GET /schemas/ids/2?format=resolved");
    assert_eq!(registry.register("a", &json!({ "schema": resolved["schema"] })), 2);

    registry.rights = |_, _, name| name != "secret";
    assert_eq!(registry.call("GET /schemas/ids/2?format=resolved"), 40301);
}

#[test]
fn serializer_gets_the_association_of_its_topic_until_that_is_deleted() {
    let mut registry = Registry::new();
    let association = json!({ "resourceNamespace": "c", "associationType": "value", "subject": "shared" });
    let key = r#"{"keytype":"ASSOC","resourceName":"orders"}"#;
    let stored = Record { key: key.into(), value: Some(association.to_string().into()), user: "".into() };
    registry.replay([stored.clone()]);
    let ask =
        |registry: &mut Registry, rest: &str| registry.call(&format!("GET /associations/resources/{rest}"));

    for rest in ["-/orders", "c/orders?associationType=value"] {
        assert_eq!(ask(&mut registry, rest), json!([association]), "{rest}");
    }
    for rest in ["-/order", "other/orders", "-/orders?associationType=key"] {
        assert_eq!(ask(&mut registry, rest), json!([]), "{rest}");
    }
    let mut stranger = Registry { rights: |_, _, _| false, ..registry.clone() };
    assert_eq!(ask(&mut stranger, "-/orders"), json!([]));

    registry.replay([Record { value: None, ..stored }]);
    assert_eq!(ask(&mut registry, "-/orders"), json!([]));
    assert_eq!(registry.state.memory(), 0);
}
