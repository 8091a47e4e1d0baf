//! Settings and ids across contexts.

use ottla_protocol::budget::Tenant;
use ottla_registry::framing::Part;
use ottla_registry::schema::JsonStyle;
use ottla_registry::workers::Workers;
use ottla_registry::{Decoder, Guessing, RecordFields};
use serde_json::{Value, json};

use crate::{POOL, Registry, record};

#[test]
fn global_context_applies_where_a_context_has_no_setting() {
    let mut registry = Registry::new();
    registry.send("PUT /mode/:.__GLOBAL:", &json!({ "mode": "READONLY" }));
    registry.send("PUT /mode/:.open:", &json!({ "mode": "READWRITE" }));
    registry.send("PUT /mode/:.open:a", &json!({ "mode": "READWRITE" }));

    let results = ["a", ":.east:a", ":.open:b"].map(|subject| registry.register(subject, &record("x")));
    assert_eq!(results, [42205, 42205, 1]);

    registry.call("DELETE /mode/:.open:?recursive=true");
    assert_eq!(registry.register(":.open:a", &record("x")), 42205);
}

#[tokio::test]
async fn id_and_references_are_from_the_context_that_has_the_subject() {
    let mut registry = Registry::new();
    let references = json!([{ "name": "R", "subject": "r", "version": 1 }]);
    let list = json!({ "schema": r#"{"type":"array","items":"R"}"#, "references": references });
    for (context, topic) in [("", "local"), (":.east:", "linked")] {
        registry.register(&format!("{context}r"), &record(topic));
        assert_eq!(registry.register(&format!("{context}{topic}-value"), &list), 2);
    }

    let workers = Workers::new(&POOL, Tenant::Unknown);
    let mut decoder = Decoder::new(registry.client(), workers, Guessing::Off, JsonStyle::Plain);
    for topic in ["local", "linked"] {
        let fields = RecordFields { topic, key: None, value: Some(b"\0\0\0\0\x02\x02\x0e\0"), header: None };
        let text = decoder.decode(Part::Value, fields).await.unwrap().unwrap().text;
        assert_eq!(text, format!(r#"[{{"{topic}":7}}]"#));

        let decision = registry.decide(&format!("GET /schemas/ids/2?subject={topic}-value"), &Value::Null);
        assert_eq!(decision.is_fallback, topic == "linked");
    }
    assert_eq!(registry.call("GET /subjects/linked-value/versions/latest")["id"], 2);
}

#[test]
fn validation_follows_aliases_and_uses_other_contexts_only_for_a_missing_subject() {
    let mut registry = Registry::new();
    let accepted =
        |registry: &Registry| ["a", "b", "c"].map(|topic| registry.accepts(topic, b"\0\0\0\0\x01\x0e"));
    registry.register(":.east:a-value", &record("x"));
    registry.send("PUT /config/b-value", &json!({ "alias": ":.east:a-value" }));
    assert_eq!(accepted(&registry), [true, true, false]);

    registry.adopt("a-value", 5, &record("y"));
    assert_eq!(accepted(&registry), [false, true, false]);

    registry.call("DELETE /subjects/:.east:a-value");
    assert_eq!(accepted(&registry), [false; 3]);
}
