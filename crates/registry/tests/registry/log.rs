//! The topic: records of other registries, and nodes that write to it concurrently.

use std::collections::BTreeMap;

use ottla_protocol::random::Random;
use ottla_registry::record::Record;
use serde_json::{Value, json};

use crate::{Registry, record};

fn foreign(key: &str, value: Option<&str>) -> Record {
    Record { key: key.to_owned().into(), value: value.map(|it| it.to_owned().into()), user: "".into() }
}

/// The fixture has one record on each line: its key, a tab, and its value.
#[test]
fn topic_of_karapace_keeps_its_ids() {
    let mut registry = Registry::new();
    let lines = include_str!("karapace.tsv").lines().map(|line| line.split_once('\t').unwrap());
    registry.replay(lines.map(|(key, value)| foreign(key, Some(value).filter(|it| *it != "null"))));
    assert_eq!(
        registry.call("GET /subjects"),
        json!(["address", "events-value", "money.proto", "payments-value", "users-value"])
    );
    assert_eq!(registry.call("GET /config/users-value")["compatibilityLevel"], "FULL");
    let log_length = registry.log.len();
    for stored in registry.call("GET /schemas").as_array().unwrap() {
        let mut body = json!({ "schemaType": stored["schemaType"], "references": stored["references"] });
        // Karapace prints differently, so only the parsed forms are equal.
        body["schema"] = format!("\n{}", stored["schema"].as_str().unwrap()).into();
        let subject = stored["subject"].as_str().unwrap();
        assert_eq!(registry.register(subject, &body), stored["id"], "{subject}");
        assert_eq!(registry.clone().register("other", &body), stored["id"], "{subject}");
    }
    assert_eq!(registry.log.len(), log_length);
    // Karapace has deleted the id 8 permanently.
    assert_eq!(registry.register("new", &record("x")), 9);
}

#[test]
fn keys_in_another_order_get_their_own_tombstones() {
    let mut registry = Registry::new();
    registry.replay([
        foreign(
            r#"{"subject":"a","version":1,"magic":1,"keytype":"SCHEMA","seq":4}"#,
            Some(r#"{"id":7,"schema":"\"int\"","x":1}"#),
        ),
        foreign(r#"{"keytype":"CONFIG","magic":0}"#, Some(r#"{"compatibilityLevel":"FULL"}"#)),
        foreign(r#"{"keytype":"ASSOC","magic":0}"#, Some("{}")),
    ]);
    assert!(
        registry
            .state
            .replay(
                br#"{"keytype":"SCHEMA","subject":"b","version":1}"#,
                Some(br#"{"id":7,"schema":"\"long\""}"#),
                ""
            )
            .is_err()
    );
    assert_eq!(registry.call("GET /config")["compatibilityLevel"], "FULL");
    for line in
        ["DELETE /config", "DELETE /subjects/a/versions/1", "DELETE /subjects/a/versions/1?permanent=true"]
    {
        registry.call(line);
    }
    let mut registry = registry.after_compaction();
    assert_eq!(
        [
            registry.call("GET /schemas?deleted=true"),
            registry.call("GET /config")["compatibilityLevel"].take()
        ],
        [json!([]), json!("BACKWARD")]
    );
}

/// Each node decides on a prefix of the log, and its append succeeds only at the end of that prefix.
#[test]
fn no_id_gets_two_schemas_among_lagging_nodes_deletions_and_compactions() {
    for seed in 0..30 {
        let mut random = Random::new(seed);
        let mut leader = Registry::new();
        leader.send("PUT /config", &json!({ "compatibility": "NONE" }));
        let mut nodes = vec![(leader.clone(), 0); 3];
        let mut end = 0;
        let mut schemas = BTreeMap::<String, Value>::new();
        for _ in 0..150 {
            let (node, position) = &mut nodes[random.below(3)];
            if random.below(3) > 0 {
                *node = if random.below(2) == 0 { leader.after_compaction() } else { leader.clone() };
                *position = end;
            }
            let subject = random.below(3);
            let version = 1 + random.below(4);
            let body = record(&format!("f{}", random.below(12)));
            let line = match random.below(6) {
                0 => format!("DELETE /subjects/s{subject}?permanent={}", random.below(2) == 0),
                1 => format!(
                    "DELETE /subjects/s{subject}/versions/{version}?permanent={}",
                    random.below(2) == 0
                ),
                _ => format!("POST /subjects/s{subject}/versions"),
            };
            let decision = node.decide(&line, &body);
            if *position != end && !decision.records.is_empty() {
                continue;
            }
            end += decision.records.len();
            leader.replay(decision.records);
            if let Some(id) = serde_json::from_str::<Value>(&decision.response.body).unwrap().get("id") {
                assert_eq!(
                    *schemas.entry(id.to_string()).or_insert(body.clone()),
                    body,
                    "seed {seed}, id {id}"
                );
            }
        }
        let everything = "GET /schemas?deleted=true";
        assert_eq!(leader.after_compaction().call(everything), leader.call(everything), "seed {seed}");
        assert!(schemas.len() > 8, "seed {seed}");
    }
}
