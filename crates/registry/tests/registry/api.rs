//! The REST API: ids, levels, deletion, modes, contexts, references and rights.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use serde_json::json;

use crate::{Registry, record};

#[test]
fn errors_name_what_is_missing() {
    let response =
        |line: &str, text: &str| Registry::new().decide(line, &json!({ "schema": text })).response.body;

    for text in [r#"{"type":"object"}"#, "message A {}"] {
        assert!(response("POST /subjects/a/versions", text).contains("set schemaType"), "{text}");
    }
    assert!(response("GET /dek-registry/v1/keks", "").contains("no DEK Registry"));
}

#[test]
fn equal_content_has_one_id_and_confluents_guid() {
    let mut registry = Registry::new();
    assert_eq!(registry.register("a", &json!({ "schema": "{ \"type\" : \"string\" }" })), 1);
    assert_eq!(registry.register("b", &record("x")), 2);
    assert_eq!(registry.register("c", &json!({ "schema": "\"string\"" })), 1);
    assert_eq!(registry.register("b", &record("x")), 2);
    assert_eq!(registry.log.len(), 3);
    let guid = "095d71cf-1255-6b9d-5e33-0ad575b3df5d";
    assert_eq!(
        registry.call(&format!("GET /schemas/guids/{guid}")),
        json!({ "schema": "\"string\"", "guid": guid })
    );
    assert_eq!(registry.call("GET /schemas/ids/1/subjects"), json!(["a", "c"]));
    assert_eq!(registry.log[0].key, r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#);
}

#[test]
fn errors_have_confluents_codes() {
    let mut registry = Registry::new();
    registry.register("a", &record("x"));
    for (line, body, code) in [
        ("GET /subjects/b/versions", json!(null), 40401),
        ("GET /subjects/a/versions/2", json!(null), 40402),
        ("GET /subjects/a/versions/0", json!(null), 42202),
        ("GET /schemas/ids/2", json!(null), 40403),
        ("POST /subjects/a", record("y"), 40403),
        ("POST /subjects/a/versions", record("x y"), 409),
        ("POST /subjects/b/versions", json!({ "schema": "{" }), 42201),
        ("POST /subjects/b/versions", json!({ "schema": "{}", "schemaType": "XML" }), 42201),
        ("POST /subjects/b%00/versions", record("x"), 42208),
        ("PUT /config", json!({ "compatibility": "SOME" }), 42203),
        ("PUT /config", json!({ "validateFields": true }), 422),
        ("PUT /mode", json!({ "mode": "SOME" }), 42204),
        ("PUT /config", json!({ "defaultRuleSet": { "domainRules": [{ "name": "r" }] } }), 42210),
        ("POST /subjects/:.__GLOBAL:a/versions", record("x"), 42208),
        ("POST /subjects/a/versions", json!({ "schemaTagsToAdd": [{}] }), 422),
        ("GET /schemas/ids/1?findTags=*", json!(null), 422),
        ("GET /config/a", json!(null), 40408),
        ("GET /mode/a", json!(null), 40409),
        ("DELETE /subjects/a?permanent=true", json!(null), 40405),
        ("DELETE /subjects/a/versions/1?permanent=True", json!(null), 40407),
    ] {
        assert_eq!(registry.send(line, &body), code, "{line}");
    }
    assert_eq!(registry.log.len(), 1);
}

#[test]
fn each_level_compares_its_versions_in_its_direction() {
    // The first version cannot be read by the third, nor read it; the second is fine with both.
    let candidates = ["a? b? c", "a?", "b", "b? d?"];
    for (level, expected) in [
        ("NONE", [true, true, true, true]),
        ("BACKWARD", [false, true, true, true]),
        ("BACKWARD_TRANSITIVE", [false, true, false, true]),
        ("FORWARD", [true, true, true, true]),
        ("FORWARD_TRANSITIVE", [true, true, false, false]),
        ("FULL", [false, true, true, true]),
        ("FULL_TRANSITIVE", [false, true, false, false]),
    ] {
        let mut registry = Registry::new();
        assert_eq!([registry.register("s", &record("a")), registry.register("s", &record("a? b?"))], [1, 2]);
        registry.send("PUT /config/s", &json!({ "compatibility": level }));
        assert_eq!(
            candidates.map(|it| registry.clone().register("s", &record(it)) == 3),
            expected,
            "{level}"
        );
    }
    let mut registry = Registry::new();
    registry.send("PUT /config", &json!({ "compatibility": "forward" }));
    registry.register("s", &record("a"));
    assert_eq!(
        registry.send("POST /compatibility/subjects/s/versions/latest?verbose=true", &record("b"))["messages"],
        json!([
            "version 1 cannot read data of the new schema: field /a: the writer lacks it, and the reader has no default for it"
        ])
    );
}

#[test]
fn soft_deleted_id_resolves_and_highest_id_survives_compaction() {
    let mut registry = Registry::new();
    registry.register("a", &record("x"));
    registry.register("a", &record("x y?"));
    registry.send("PUT /config/a", &json!({ "compatibility": "FULL" }));
    assert_eq!(registry.call("DELETE /subjects/a"), json!([1, 2]));
    assert_eq!(registry.call("DELETE /subjects/a"), 40404);
    let mut registry = registry.after_compaction();
    assert_eq!(
        [registry.call("GET /subjects"), registry.call("GET /subjects?deleted=true")],
        [json!([]), json!(["a"])]
    );
    assert_eq!(registry.call("GET /config/a"), 40408);
    assert!(registry.call("GET /schemas/ids/2")["schema"].is_string());
    assert_eq!(registry.clone().send("POST /subjects/a/versions", &record("x"))["version"], 3);
    assert_eq!(registry.call("DELETE /subjects/a?permanent=true"), json!([1, 2]));
    let mut registry = registry.after_compaction();
    assert_eq!(registry.call("GET /schemas/ids/2"), 40403);
    assert_eq!(registry.register("a", &record("z")), 3);
    assert_eq!(registry.after_compaction().call("GET /subjects/a/versions"), json!([1]));
}

#[test]
fn referenced_version_stays_while_any_id_needs_it() {
    let mut registry = Registry::new();
    registry.register("common%2Fr", &record("x"));
    let references = json!([{ "name": "R", "subject": "common/r", "version": -1 }]);
    assert_eq!(registry.register("a", &json!({ "schema": r#"["null","R"]"# })), 42201);
    assert_eq!(registry.register("a", &json!({ "schema": r#"["null","R"]"#, "references": references })), 2);
    assert_eq!(registry.call("GET /subjects/common%2Fr/versions/1/referencedby"), json!([2]));
    assert_eq!(registry.call("DELETE /subjects/common%2Fr"), 42206);
    registry.call("DELETE /subjects/a");
    assert_eq!(registry.call("DELETE /subjects/common%2Fr/versions/1"), 1);
    assert_eq!(registry.call("DELETE /subjects/common%2Fr?permanent=true"), 42206);
}

#[test]
fn import_keeps_ids_and_texts_but_never_overwrites() {
    let mut registry = Registry::new();
    registry.register("old", &record("x"));
    let import = |id, text| json!({ "schema": text, "id": id, "version": 5 });
    assert_eq!(registry.register("a", &import(70, "\"int\"")), 42205);
    assert_eq!(registry.send("PUT /mode", &json!({ "mode": "IMPORT" })), 42205);
    registry.send("PUT /mode?force=true", &json!({ "mode": "IMPORT" }));
    assert_eq!(registry.register("a", &import(70, r#"{"type": "int"}"#)), 70);
    assert_eq!(registry.call("GET /subjects/a/versions/5/schema"), json!({ "type": "int" }));
    assert_eq!(
        [registry.register("b", &import(70, "\"long\"")), registry.register("a", &import(71, "\"long\""))],
        [42205; 2]
    );
    registry.send("PUT /mode", &json!({ "mode": "READONLY" }));
    assert_eq!(
        [registry.register("a", &json!({ "schema": "\"int\"" })), registry.register("c", &record("y"))],
        [70, 42205]
    );
    registry.call("DELETE /mode");
    assert_eq!(
        [registry.register("c", &json!({ "schema": "\"int\"" })), registry.register("d", &record("y"))],
        [70, 71]
    );
}

#[test]
fn contexts_have_their_own_ids_and_configs() {
    let mut registry = Registry::new();
    registry.register("a", &record("x"));
    assert_eq!(registry.register(":.test:a", &record("y")), 1);
    assert_eq!(registry.send("POST /contexts/.test/subjects/b/versions", &record("z"))["id"], 2);
    assert_eq!(registry.call("GET /contexts"), json!([".", ".test"]));
    assert_eq!(registry.call("GET /subjects?subjectPrefix=:.test:"), json!([":.test:a", ":.test:b"]));
    assert_ne!(registry.call("GET /schemas/ids/1"), registry.call("GET /schemas/ids/1?subject=:.test:"));
    assert_eq!(
        [registry.call("GET /schemas/ids/2"), registry.call("GET /schemas/ids/2/subjects?subject=b")],
        [json!(40403), json!([":.test:b"])]
    );
    registry.send("PUT /config/:.test:", &json!({ "compatibility": "NONE" }));
    assert_eq!([registry.register(":.test:a", &record("w")), registry.register("a", &record("w"))], [3, 409]);
}

#[test]
fn metadata_and_rules_are_stored_inherited_and_merged() {
    let mut registry = Registry::new();
    registry.send(
        "PUT /config/a",
        &json!({ "overrideMetadata": { "properties": { "team": "x" } }, "compatibilityGroup": "major" }),
    );
    let mut first = record("x");
    let rules = json!({ "domainRules": [{ "name": "r", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true" }] });
    first["metadata"] = json!({ "properties": { "major": "1" } });
    first["ruleSet"] = rules.clone();
    assert_eq!(
        [
            registry.register("a", &first),
            registry.register("a", &first),
            registry.register("a", &record("x"))
        ],
        [1; 3]
    );
    registry.register("a", &record("x y?"));
    let mut registry = registry.after_compaction();
    let latest = registry.call("GET /subjects/a/metadata?key=major&value=1");
    let metadata = json!({ "properties": { "major": "1", "team": "x" } });
    assert_eq!([&latest["version"], &latest["metadata"], &latest["ruleSet"]], [&json!(2), &metadata, &rules]);
    let mut next = record("z");
    assert_eq!(registry.register("a", &next), 409);
    next["metadata"] = json!({ "properties": { "major": "2" } });
    assert_eq!(registry.register("a", &next), 3);
}

#[test]
fn normalization_and_serialized_descriptors_find_the_same_schema() {
    let mut registry = Registry::new();
    let proto = |fields| json!({ "schemaType": "PROTOBUF", "schema": format!("syntax = 'proto3'; message M {{ {fields} }}") });
    assert_eq!(registry.register("p", &proto("int32 a = 1; .M b = 2;")), 1);
    let serialized = registry.call("GET /schemas/ids/1?format=serialized");
    assert_eq!(registry.send("POST /subjects/p", &serialized)["id"], 1);
    assert_eq!(registry.send("POST /subjects/p", &proto("M b = 2; int32 a = 1;")), 40403);
    assert_eq!(registry.send("POST /subjects/p?normalize=true", &proto("M b = 2; int32 a = 1;"))["id"], 1);
}

#[test]
fn invalid_default_is_refused_only_with_normalization() {
    let mut registry = Registry::new();
    let fields = json!([{ "name": "a", "type": "string", "default": null }]);
    let body = json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() });
    assert_eq!(registry.send("POST /subjects/s/versions?normalize=true", &body), 42201);
    assert_eq!(registry.send("POST /compatibility/subjects/s/versions/1", &body), 40402);
    assert_eq!(registry.register("s", &body), 1);
}

#[test]
fn subjects_follow_the_acls_of_their_topic() {
    let mut registry = Registry::new();
    for (subject, fields) in
        [("secret-value", "x"), ("own-value", "y"), ("com.Shared", "z"), (":.c:secret-key", "w")]
    {
        registry.register(subject, &record(fields));
    }
    registry.send("PUT /config/own-key", &json!({ "alias": "secret-value" }));
    registry.rights = |operation, kind, name| {
        kind == ResourceType::Topic && name == "own" && operation != AclOperation::Delete
    };
    assert_eq!(
        [registry.call("GET /subjects"), registry.call("GET /contexts")],
        [json!(["own-value"]), json!(["."])]
    );
    assert_eq!(registry.call("GET /schemas/ids/1/versions"), json!([]));
    let referrer = json!({ "schema": "[\"R\"]", "references": [{ "name": "R", "subject": "secret-value", "version": 1 }] });
    for (line, body) in [
        ("GET /schemas/ids/1?subject=own-value", json!(null)),
        ("GET /subjects/secret-value/versions/1", json!(null)),
        ("GET /subjects/missing-value/versions/1", json!(null)),
        ("GET /subjects/own-key/versions/1", json!(null)),
        ("GET /subjects/secret-com.Record/versions", json!(null)),
        ("POST /subjects/com.Shared/versions", record("z v?")),
        ("POST /subjects/own-value/versions", referrer),
        ("DELETE /subjects/own-value", json!(null)),
        ("PUT /config", json!({ "compatibility": "NONE" })),
        ("PUT /config/:.c:", json!({ "compatibility": "NONE" })),
        ("PUT /mode/own-value?force=true", json!({ "mode": "IMPORT" })),
    ] {
        assert_eq!(registry.send(line, &body), 40301, "{line}");
    }
    assert_eq!(registry.register("own-value", &record("y v?")), 4);
}

#[test]
fn full_registry_refuses_its_largest_user_first() {
    let mut registry = Registry { user: "eve", memory_max: 20_000, ..Registry::new() };
    let count = (0..100)
        .take_while(|it| registry.register(&format!("eve{it}"), &record(&format!("f{it}"))) != 42205)
        .count();
    assert!((10..30).contains(&count), "{count}");
    assert_eq!(Registry { user: "bob", ..registry.clone() }.register("bob", &record("b")), count + 1);
    registry.call("DELETE /subjects/eve0");
    registry.call("DELETE /subjects/eve0?permanent=true");
    assert_eq!(registry.register("eve0", &record("g")), count + 1);
}

#[test]
fn read_only_node_returns_only_stored_versions() {
    let mut registry = Registry::new();
    let stored = json!({ "schema": "\"int\"" });
    let malformed = json!({ "schema": "{" });
    let check = "POST /compatibility/subjects/a/versions";
    assert_eq!(registry.register("a", &stored), 1);
    assert_eq!(registry.register("a", &malformed), 42201);

    registry.read_only_reason = Some("the registry is off");

    assert_eq!(registry.register("a", &malformed), 42205);
    assert_eq!(registry.send(check, &malformed), 42205);
    assert_eq!(registry.register("a", &stored), 1);
    assert_eq!(registry.register("a", &json!({ "schema": r#"{"type": "int"}"# })), 1);
    assert_eq!(registry.register("b", &stored), 42205);
}
