//! JSON with too many values, or with the key that `serde_json` takes for JSON in a string.

use ottla_registry::schema::SchemaType;
use ottla_registry::{Entry, ResponseBody};
use serde_json::{Value, json};

use crate::{Registry, parse, record};

const SCHEMA_KEY: &[u8] = br#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;

fn disguised(text: &str) -> Value {
    json!({ "$serde_json::private::RawValue": text })
}

#[test]
fn private_key_survives_request_replay_and_response() {
    let mut registry = Registry::new();
    let tree = disguised("{}");
    assert_eq!(registry.register("a", &json!({ "schema": "\"int\"", "metadata": tree, "ruleSet": tree })), 1);
    registry.send("PUT /config", &json!({ "defaultMetadata": tree }));

    let get = |line| registry.decide(line, &Value::Null).response.body;
    let entry = Entry::parse(&get("GET /subjects/a/versions/1")).unwrap();
    assert_eq!(entry.metadata, tree);
    assert_eq!(entry.rule_set, tree);
    assert_eq!(Value::parse(&get("GET /config")).unwrap()["defaultMetadata"], tree);
}

#[test]
fn private_key_does_not_disguise_a_payload_or_a_schema() {
    let is_valid = |schema, payload| {
        let parsed = parse(SchemaType::Json, schema).unwrap();
        parsed.validate(&[], disguised(payload).to_string().as_bytes()).is_ok()
    };
    assert!(!is_valid(r#"{"required":["id"]}"#, r#"{"id":1}"#));
    assert!(is_valid(r#"{"type":"object"}"#, "x"));

    assert!(parse(SchemaType::Avro, &disguised("\"int\"").to_string()).is_err());
    assert!(parse(SchemaType::Json, &disguised("x").to_string()).is_ok());
}

#[test]
fn record_with_too_many_values_is_skipped_and_keeps_its_id() {
    let mut registry = Registry::new();
    let value = json!({ "id": 7, "schema": "\"int\"", "metadata": { "a": vec![0; 50_000] } }).to_string();
    for key in [SCHEMA_KEY, br#"{"keytype":"CONFIG"}"#] {
        assert!(registry.state.replay(key, Some(value.as_bytes()), "").is_err());
    }

    assert_eq!(registry.register("b", &record("x")), 8);
}

#[test]
fn change_that_the_replay_would_skip_is_refused() {
    let mut registry = Registry::new();
    let stored = json!({ "defaultMetadata": { "a": vec![0; 49_990] } }).to_string();
    registry.state.replay(br#"{"keytype":"CONFIG"}"#, Some(stored.as_bytes()), "").unwrap();

    let decision = registry.decide("PUT /config", &json!({ "overrideMetadata": { "a": vec![0; 20] } }));
    assert!(decision.response.body.contains("more than 50000 JSON values"));
    assert!(decision.records.is_empty());
}

#[test]
fn response_with_too_many_values_is_refused() {
    let entry = |count| json!({ "metadata": vec![json!({}); count] }).to_string();
    assert!(Value::parse(&entry(30_000)).is_err());
    assert!(Entry::parse(&entry(30_000)).is_err());

    let list = |count| format!("[{}]", vec![entry(20_000); count].join(","));
    assert!(Vec::<Entry>::parse(&list(2)).is_ok());
    assert!(Vec::<Entry>::parse(&list(6)).is_err());
}
