//! Metadata and rules.

use ottla_metadata::authorizer::AclOperation;
use ottla_registry::Encoder;
use ottla_registry::schema::JsonStyle;
use serde_json::{Value, json};

use crate::{Registry, record};

fn rule(kind: &str, mode: &str) -> Value {
    json!({ "name": "r", "kind": kind, "mode": mode, "type": "ENCRYPT", "tags": ["A", "B"] })
}

#[test]
fn later_default_rule_reaches_the_producers_of_a_known_schema() {
    let mut registry = Registry::new();
    let rules = json!({ "domainRules": [rule("CONDITION", "WRITE")] });
    registry.register("a", &record("x"));
    registry.send("PUT /config/a", &json!({ "defaultRuleSet": rules }));
    assert_eq!(registry.send("POST /subjects/a", &record("x"))["version"], 1);

    for _ in 0..2 {
        let response = registry.send("POST /subjects/a/versions", &record("x"));
        assert_eq!(response, registry.call("GET /subjects/a/versions/2"));
        assert_eq!(response["ruleSet"], rules);
    }

    registry.send("PUT /config/a", &json!({ "defaultRuleSet": null }));
    assert_eq!(registry.call("GET /config/a"), json!({ "compatibilityLevel": "BACKWARD" }));
}

#[test]
fn spellings_of_attributes_have_one_version_and_confluents_guid() {
    let mut registry = Registry::new();
    let mut body = json!({ "schema": "\"int\"", "metadata": { "properties": { "a": "b" } } });
    body["ruleSet"] = json!({ "domainRules": [rule("TRANSFORM", "WRITEREAD")] });
    registry.adopt("a", 7, &body);

    let short = json!({ "name": "r", "type": "ENCRYPT", "tags": ["B", "A"], "disabled": false });
    body["ruleSet"] = json!({ "domainRules": [short], "migrationRules": [] });
    let response = registry.send("POST /subjects/a/versions", &body);

    assert_eq!(response["version"], 1);
    assert_eq!(response["guid"], "db63c052-ad71-d153-c68a-d8a719298a09");
}

#[test]
fn version_minus_one_makes_an_earlier_schema_the_latest() {
    let mut registry = Registry::new();
    registry.register("a", &record("x"));
    registry.register("a", &record("x y?"));

    let body = json!({ "schema": record("x")["schema"], "version": -1 });
    for _ in 0..2 {
        let response = registry.send("POST /subjects/a/versions", &body);
        assert_eq!(response["metadata"], json!({ "properties": { "confluent:version": "3" } }));
    }
}

#[tokio::test]
async fn transforms_prevent_encoding_and_those_of_payloads_also_validation() {
    for (list, kind, mode, is_writable, is_opaque) in [
        ("domainRules", "CONDITION", "WRITE", false, false),
        ("domainRules", "TRANSFORM", "READ", true, false),
        ("migrationRules", "TRANSFORM", "UPGRADE", true, false),
        ("domainRules", "TRANSFORM", "WRITE", false, false),
        ("encodingRules", "TRANSFORM", "WRITEREAD", false, true),
    ] {
        let mut registry = Registry::new();
        registry
            .register("t-value", &json!({ "schema": "\"int\"", "ruleSet": { list: [rule(kind, mode)] } }));
        let client = registry.client();
        let entry = client.version("t-value", "latest").await.unwrap();

        assert_eq!(
            Encoder::new(&client, &entry, JsonStyle::Plain).await.is_ok(),
            is_writable,
            "{list} {mode}"
        );
        assert_eq!(registry.accepts("t", b"\0\0\0\0\x01\xff"), is_opaque, "{list} {mode}");
    }
}

#[test]
fn producer_may_inherit_but_not_add_a_rule_that_prevents_validation() {
    let mut registry = Registry::new();
    let rules = json!({ "encodingRules": [rule("TRANSFORM", "WRITEREAD")] });
    let opaque = json!({ "schema": record("x")["schema"], "ruleSet": rules });
    registry.register("plain-value", &record("x"));
    registry.register("encrypted-value", &opaque);
    registry.send("PUT /config/default-value", &json!({ "defaultRuleSet": rules }));

    registry.rights = |operation, _, _| operation != AclOperation::AlterConfigs;
    for subject in ["plain-value", "new-value", ":.east:plain-value"] {
        assert_eq!(registry.register(subject, &opaque), 40301, "{subject}");
    }
    for subject in ["encrypted-value", "default-value"] {
        assert_eq!(registry.register(subject, &record("x y?")), 3, "{subject}");
    }
}

#[tokio::test]
async fn later_transform_prevents_writing_with_any_version_of_its_subject() {
    let rules = json!({ "domainRules": [rule("TRANSFORM", "WRITE")] });
    for (line, key) in [
        ("POST /subjects/a/versions", "ruleSet"),
        ("PUT /config/a", "defaultRuleSet"),
        ("PUT /config/a", "overrideRuleSet"),
    ] {
        let mut registry = Registry::new();
        registry.register("a", &record("x"));
        registry.register("other", &record("x"));
        registry.send("PUT /config/alias", &json!({ "alias": "a" }));
        registry.send(line, &json!({ key: rules }));

        let client = registry.client();
        for (subject, is_writable) in [("a", false), ("alias", false), ("other", true), ("new", true)] {
            assert_eq!(client.check_writable(subject).await.is_ok(), is_writable, "{key} {subject}");
        }
    }
}
