//! A mirror's import: its plans, applied to a registry.

use ottla_metadata::authorizer::ResourceType;
use ottla_metadata::inventory::Verdict;
use ottla_registry::Entry;
use ottla_registry::api::ApiError;
use ottla_registry::import::{Change, Contents, ID_GAP, Import, ListedVersion, Plan, identity_of};
use serde_json::{Value, json};

use super::{Registry, record};

fn contents(registry: &mut Registry) -> Contents {
    let settings = serde_json::from_value(registry.call("GET /ottla/settings")).unwrap();
    let mut contents = Contents { settings, ..Contents::default() };
    for item in registry.call("GET /schemas?deleted=true&owners=true").as_array().unwrap() {
        let entry: Entry = serde_json::from_value(item.clone()).unwrap();
        let key = (entry.subject.clone(), entry.version);
        contents.versions.insert(key, ListedVersion { entry, is_deleted: item["deleted"] == true });
    }
    contents
}

fn is_confirmed(source: &mut Registry, change: &Change) -> bool {
    let Some(path) = change.confirmation() else { return true };
    let response = source.call(&format!("GET {path}"));
    change.is_confirmed_by(&match response.as_u64() {
        Some(code) => Err(ApiError { code: code.try_into().unwrap(), message: String::new() }),
        None => Ok(response),
    })
}

/// Imports once, and restarts the copy. Returns the worst verdict; a change that fails is unknown.
fn import(source: &mut Registry, copy: &mut Registry) -> Verdict {
    let import: Import = serde_json::from_value(copy.call("GET /ottla/mirrors/prod")).unwrap();
    let plan = Plan::new(&import.owner("prod"), &contents(source), &contents(copy));
    let line = format!("POST /ottla/mirrors/prod?generation={}", import.generation);

    let remarks = plan.verdicts.remarks().iter();
    let mut worst = remarks.map(|remark| remark.verdict).max().unwrap_or(Verdict::Agrees);
    for change in &plan.changes {
        if !is_confirmed(source, change) || copy.send(&line, &json!(change)) != json!({}) {
            worst = worst.max(Verdict::Unknown);
        }
    }
    *copy = copy.after_compaction();
    worst
}

/// Returns a source with the subject `orders-value`, and its copy.
fn mirrored() -> (Registry, Registry) {
    let mut source = Registry::new();
    let mut copy = Registry::new();
    source.register("orders-value", &record("a"));
    assert_eq!(import(&mut source, &mut copy), Verdict::Agrees);
    (source, copy)
}

fn purge(registry: &mut Registry, subject: &str) {
    registry.call(&format!("DELETE /subjects/{subject}"));
    assert!(registry.call(&format!("DELETE /subjects/{subject}?permanent=true")).is_array());
}

#[test]
fn subject_that_is_registered_again_follows_and_old_ids_keep_their_meaning() {
    let (mut source, mut copy) = mirrored();
    let reference = json!({ "name": "R", "subject": "orders-value", "version": 1 });
    let list = json!({ "schema": r#"{"type":"array","items":"R"}"#, "references": [reference] });
    assert_eq!(source.register("lists-value", &list), 2);
    import(&mut source, &mut copy);
    let old_order = copy.call("GET /schemas/ids/1");
    let old_list = copy.call("GET /schemas/ids/2");

    purge(&mut source, "lists-value");
    purge(&mut source, "orders-value");
    assert_eq!(source.register("orders-value", &record("b")), 3);
    assert_eq!(import(&mut source, &mut copy), Verdict::Agrees);

    assert_eq!(copy.call("GET /schemas"), source.call("GET /schemas"));
    assert_eq!(copy.call("GET /schemas/ids/1"), old_order);
    let list = copy.call("GET /schemas/ids/2");
    assert_eq!(list["guid"], old_list["guid"]);
    let moved = &list["references"][0];
    let path = format!("/subjects/{}/versions/{}", moved["subject"].as_str().unwrap(), moved["version"]);
    assert_eq!(copy.call(&format!("GET {path}?deleted=true"))["id"], 1);
}

#[test]
fn source_cannot_take_the_guid_of_another_text() {
    let (mut source, mut copy) = mirrored();
    copy.adopt("own", 9, &json!({ "schema": "\"int\"", "md5": "AAAAAAAAAAAAAAAAAAAAAA==" }));
    source.adopt("a", 2, &json!({ "schema": "\"long\"", "metadata": {}, "md5": "AAAAAAAAAAAAAAAAAAAAAA==" }));

    import(&mut source, &mut copy);

    assert_eq!(copy.call("GET /schemas/ids/2")["schema"], "\"long\"");
    assert_eq!(copy.call("GET /schemas/guids/00000000-0000-0000-0000-000000000000")["schema"], "\"int\"");
}

#[test]
fn default_level_follows_if_it_overrides_the_other_global_scope() {
    for [lax, strict] in [["/config", "/config/:.__GLOBAL:"], ["/config/:.__GLOBAL:", "/config"]] {
        let (mut source, mut copy) = mirrored();
        source.send(&format!("PUT {lax}"), &json!({ "compatibility": "NONE" }));
        source.send(&format!("PUT {strict}"), &json!({ "compatibility": "BACKWARD" }));

        assert_eq!(import(&mut source, &mut copy), Verdict::Agrees);

        for line in ["GET /config/a?defaultToGlobal=true", "GET /config/:.east:a?defaultToGlobal=true"] {
            assert_eq!(copy.call(line), source.call(line), "{lax} {line}");
        }
    }
}

#[test]
fn changes_and_removals_follow() {
    let (mut source, mut copy) = mirrored();
    let level = json!({ "compatibility": "NONE" });
    for (line, body, read) in [
        ("PUT /config", level.clone(), "GET /config"),
        ("PUT /config/orders-value", json!({ "normalize": true }), "GET /config/orders-value"),
        ("PUT /config/unused-value", level, "GET /config/unused-value"),
        ("PUT /mode/orders-value", json!({ "mode": "READONLY" }), "GET /mode/orders-value"),
        ("DELETE /mode/orders-value", Value::Null, "GET /mode/orders-value"),
        ("DELETE /config/orders-value", Value::Null, "GET /config/orders-value"),
        ("DELETE /config", Value::Null, "GET /config"),
        ("DELETE /subjects/orders-value", Value::Null, "GET /schemas?deleted=true"),
    ] {
        source.send(line, &body);
        assert_ne!(copy.call(read), source.call(read), "{line}");

        assert_eq!(import(&mut source, &mut copy), Verdict::Agrees, "{line}");
        assert_eq!(copy.call(read), source.call(read), "{line}");
    }
}

#[test]
fn local_subject_keeps_its_versions_and_its_level() {
    let mut copy = Registry::new();
    copy.register("payments-value", &record("own"));
    let before = copy.call("GET /schemas");

    let mut source = Registry::new();
    source.register("unused-value", &record("a"));
    source.register("payments-value", &record("b"));
    source.register("payments-value", &record("b c?"));
    source.call("DELETE /subjects/payments-value/versions/1");
    for line in ["PUT /config", "PUT /config/payments-value"] {
        source.send(line, &json!({ "compatibility": "NONE" }));
    }

    assert_eq!(import(&mut source, &mut copy), Verdict::Differs);
    assert_eq!(copy.call("GET /schemas"), before);
    assert_eq!(copy.call("GET /ottla/settings"), json!([]));
    assert_eq!(copy.call("GET /schemas/ids/3"), source.call("GET /schemas/ids/3"));

    let retire = Change::Retire { subject: "payments-value".to_owned(), number: 1, id: 1 };
    assert_eq!(copy.send("POST /ottla/mirrors/prod?generation=0", &json!(retire)), 42205);
}

#[test]
fn config_that_a_user_has_changed_stays() {
    let (mut source, mut copy) = mirrored();
    source.send("PUT /config/orders-value", &json!({ "compatibility": "NONE" }));
    import(&mut source, &mut copy);

    copy.send("PUT /config/orders-value", &json!({ "compatibility": "FULL" }));
    source.call("DELETE /config/orders-value");

    assert_eq!(import(&mut source, &mut copy), Verdict::StaysBehind);
    assert_eq!(copy.call("GET /config/orders-value"), json!({ "compatibilityLevel": "FULL" }));
}

#[test]
fn source_that_hides_its_subjects_or_was_replaced_removes_nothing() {
    let (mut source, mut copy) = mirrored();
    source.rights = |_, _, _| false;
    assert_eq!(import(&mut source, &mut copy), Verdict::Unknown);

    let mut other = Registry::new();
    other.register("other-value", &record("z"));
    assert_eq!(import(&mut other, &mut copy), Verdict::Differs);
    assert_eq!(copy.call("GET /subjects"), json!(["orders-value"]));
}

#[test]
fn ids_are_assigned_only_after_the_end_and_above_those_that_may_be_unseen() {
    for (query, next_id) in [("?complete=true", 2), ("", 2 + ID_GAP)] {
        let (_, mut copy) = mirrored();
        copy.send("PUT /mode/own-value", &json!({ "mode": "READWRITE" }));
        assert_eq!(copy.register("own-value", &record("z")), 42205);

        copy.call(&format!("DELETE /ottla/mirrors/prod{query}"));
        assert_eq!(copy.send("POST /ottla/mirrors/prod?generation=0", &json!({ "reserve": {} })), 42205);
        assert_eq!(copy.after_compaction().register("own-value", &record("z")), next_id);
    }
}

#[test]
fn later_mirror_with_the_same_name_owns_nothing_of_a_promoted_one() {
    let (_, mut copy) = mirrored();
    copy.call("DELETE /ottla/mirrors/prod");

    assert_eq!(import(&mut Registry::new(), &mut copy), Verdict::Agrees);
    assert_eq!(copy.call("GET /subjects"), json!(["orders-value"]));
}

#[test]
fn promoted_topic_skips_ids_unless_its_first_write_calls_it_complete() {
    for (first_request, next_id) in [
        ("GET /subjects", 2 + ID_GAP),
        ("DELETE /subjects/orders-value", 2 + ID_GAP),
        ("DELETE /ottla/mirrors/prod", 2 + ID_GAP),
        ("DELETE /ottla/mirrors/prod?complete=true", 2),
    ] {
        let mut copy = Registry::new();
        copy.register("orders-value", &record("a"));
        copy.state.replay_promotion();

        copy.call(first_request);
        assert_eq!(copy.register("own-value", &record("y")), next_id, "{first_request}");
        assert_eq!(copy.after_compaction().register("next-value", &record("z")), next_id + 1);
    }
}

#[test]
fn overriding_the_mode_of_an_import_skips_ids_once() {
    let (mut source, mut copy) = mirrored();
    for (name, id) in [("y", 2 + ID_GAP), ("z", 3 + ID_GAP)] {
        copy.send("PUT /mode", &json!({ "mode": "READWRITE" }));
        assert_eq!(copy.register(name, &record(name)), id);
        import(&mut source, &mut copy);
    }
}

#[test]
fn only_an_operator_skips_ids() {
    let mut registry = Registry::new();
    let mut tenant = Registry { rights: |_, kind, _| kind == ResourceType::Topic, ..Registry::new() };
    for line in
        ["POST /ottla/skip-ids", "DELETE /ottla/mirrors/prod", "POST /ottla/mirrors/prod?generation=0"]
    {
        tenant.send(line, &json!({ "reserve": { ".": 7 } }));
    }
    registry.call("POST /ottla/skip-ids");

    assert_eq!(tenant.register("own-value", &record("a")), 1);
    assert_eq!(registry.register("own-value", &record("a")), 1 + ID_GAP);
}

#[test]
fn import_remembers_its_source_until_it_ends() {
    let (mut source, mut copy) = mirrored();
    let identity = identity_of(&source.call("GET /v1/metadata/id"));
    let other = identity_of(&json!({ "scope": { "clusters": { "kafka-cluster": "other" } } }));
    let accepted = |copy: &mut Registry| {
        let import: Import = serde_json::from_value(copy.call("GET /ottla/mirrors/prod")).unwrap();
        [identity, other, None].map(|identity| import.is_from(identity))
    };

    let line = format!("POST /ottla/mirrors/prod?generation=0&source={}", identity.unwrap());
    copy.send(&line, &json!({ "reserve": {} }));
    assert_eq!(accepted(&mut copy.after_compaction()), [true, false, false]);

    copy.call("DELETE /ottla/mirrors/prod");
    assert_eq!(accepted(&mut copy), [true; 3]);
}

#[test]
fn deletion_follows_although_the_subject_has_become_an_alias() {
    for is_permanent in [false, true] {
        let (mut source, mut copy) = mirrored();
        source.register("sales-value", &record("a"));
        source.call("DELETE /subjects/orders-value");
        if is_permanent {
            purge(&mut source, "orders-value");
        }
        source.send("PUT /config/orders-value", &json!({ "alias": "sales-value" }));

        assert_eq!(import(&mut source, &mut copy), Verdict::Agrees);
        assert_eq!(copy.call("GET /subjects"), json!(["sales-value"]));
    }
}

#[test]
fn unparsable_version_follows_with_the_guid_of_its_source() {
    let (mut source, mut copy) = mirrored();
    source.adopt("old", 7, &json!({ "schema": "{}", "metadata": {}, "md5": "AAAAAAAAAAAAAAAAAAAAAA==" }));

    assert_eq!(import(&mut source, &mut copy), Verdict::Agrees);
    assert_eq!(copy.call("GET /schemas/ids/7"), source.call("GET /schemas/ids/7"));
}
