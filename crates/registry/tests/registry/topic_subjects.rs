//! A value is decoded only with a schema of its topic's subjects.

use ottla_metadata::config::schemas::SubjectStrategy::{self, Record, Topic, TopicRecord};
use ottla_protocol::budget::Tenant;
use ottla_registry::framing::{Guid, Part};
use ottla_registry::schema::JsonStyle;
use ottla_registry::workers::Workers;
use ottla_registry::{Decoder, Guessing, RecordFields, RowDecoder, SchemaLookup};
use ottla_table::{Decoded, EncodedValue};
use serde_json::json;

use crate::{POOL, Registry, record};

/// The long 25264385, which is also a value with the schema 1.
const AMBIGUOUS: EncodedValue<'static> = EncodedValue { bytes: &25_264_385_i64.to_be_bytes(), header: None };

async fn is_row(registry: &Registry, strategy: SubjectStrategy, value: EncodedValue<'_>) -> bool {
    let mut decoder = RowDecoder::new("t");
    decoder.set_strategy(strategy);

    let lookup = SchemaLookup { registry: registry.client(), highest_id: &|| None, awaits_schemas: false };
    let prepared = decoder.prepare(&[value], &lookup).await.unwrap();
    let decoded = decoder.decode(&prepared, &Workers::new(&POOL, Tenant::Unknown), usize::MAX).unwrap();
    matches!(decoded[..], [Decoded::Row(..)])
}

async fn is_shown(registry: &Registry, value: EncodedValue<'_>) -> bool {
    let workers = Workers::new(&POOL, Tenant::Unknown);
    let mut decoder = Decoder::new(registry.client(), workers, Guessing::On, JsonStyle::Plain);

    let fields = RecordFields { topic: "t", key: None, value: Some(value.bytes), header: value.header };
    decoder.decode(Part::Value, fields).await.is_ok()
}

#[tokio::test]
async fn schema_applies_only_through_a_subject_of_the_topic() {
    let cases: [(&str, &[SubjectStrategy]); 7] = [
        ("t-value", &[Topic, TopicRecord, Record]),
        (":.east:t-value", &[Topic, TopicRecord, Record]),
        ("t-shop.R", &[TopicRecord]),
        ("shop.R", &[Record]),
        ("t-key", &[]),
        ("t-eu-value", &[]),
        ("orders-value", &[]),
    ];
    for (subject, strategies) in cases {
        let mut registry = Registry::new();
        assert_eq!(registry.register(subject, &record("x")), 1);

        let version = registry.call(&format!("GET /subjects/{subject}/versions/1"));
        let guid: Guid = version["guid"].as_str().unwrap().parse().unwrap();
        let header = [&[1][..], &guid.0].concat();

        for value in [AMBIGUOUS, EncodedValue { bytes: b"\x0e", header: Some(&header) }] {
            for strategy in [Topic, TopicRecord, Record] {
                let expected = strategies.contains(&strategy);
                assert_eq!(is_row(&registry, strategy, value).await, expected, "{subject}: {strategy:?}");
            }
            assert_eq!(is_shown(&registry, value).await, strategies.contains(&TopicRecord), "{subject}");
        }
    }
}

#[tokio::test]
async fn alias_and_soft_deleted_version_count_as_the_subject() {
    let mut aliased = Registry::new();
    aliased.register("orders-value", &record("x"));
    aliased.send("PUT /config/t-value", &json!({ "alias": "orders-value" }));
    assert!(is_row(&aliased, Topic, AMBIGUOUS).await);

    let mut deleted = Registry::new();
    deleted.register("t-value", &record("x"));
    deleted.call("DELETE /subjects/t-value");
    assert!(is_row(&deleted, Topic, AMBIGUOUS).await);
}

#[tokio::test]
async fn time_without_an_offset_is_not_taken_for_utc() {
    let mut registry = Registry::new();
    let schema = r#"{"type":"string","format":"date-time"}"#;
    registry.register("t-value", &json!({ "schemaType": "JSON", "schema": schema }));

    for (time, expected) in [("2026-01-31T08:00:00+01:00", true), ("2026-01-31T08:00:00", false)] {
        let bytes = format!("\0\0\0\0\x01\"{time}\"");
        let value = EncodedValue { bytes: bytes.as_bytes(), header: None };
        assert_eq!(is_row(&registry, Topic, value).await, expected, "{time}");
    }
}
