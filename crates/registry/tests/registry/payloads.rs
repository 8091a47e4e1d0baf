//! JSON to payloads and back, and the messages for those that do not fit.

use ottla_registry::schema::{JsonStyle, Parsed, SchemaType, Source};

use crate::parse;

const AVRO: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
    {"name":"id","type":"int"},
    {"name":"note","type":["null","string"],"default":null},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"default":"\u0000"},
    {"name":"tags","type":{"type":"map","values":["long",{"type":"enum","name":"Tag","symbols":["A","B"]}]},"default":{}},
    {"name":"lines","type":{"type":"array","items":"Order"},"default":[]}]}"#;
const PROTOBUF: &str = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto';
    message First {} message Order { message Line { string sku = 1; int64 count = 2; google.protobuf.Timestamp at = 3; } }";

fn encode(schema: &Parsed, text: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    let result = schema.encode(text.as_bytes(), message, JsonStyle::Plain, &mut out);
    result.map(|()| out).map_err(|fault| fault.to_string())
}

fn problem(schema: &Parsed, indexes: &[usize], payload: &[u8]) -> String {
    schema.validate(indexes, payload).unwrap_err().to_string()
}

#[test]
fn avro_round_trips_in_both_styles() {
    let schema = parse(SchemaType::Avro, AVRO).unwrap();
    let plain = r#"{"id":-1,"note":"é","price":"-1.50","tags":{"k":{"shop.Tag":"B"}},"lines":[]}"#;
    let bytes = encode(&schema, plain, None).unwrap();
    assert_eq!(bytes, b"\x01\x02\x04\xc3\xa9\x04\xff\x6a\x02\x02k\x02\x02\x00\x00");
    assert_eq!(
        encode(&schema, r#"{"id":-1,"note":{"string":"é"},"price":-1.5,"tags":{"k":"B"}}"#, None).unwrap(),
        bytes
    );
    let decode = |style| schema.decode(&[], &bytes, style).unwrap();
    assert_eq!(decode(JsonStyle::Plain), plain);
    assert!(decode(JsonStyle::Avro).contains(r#""note":{"string":"é"},"price":"ÿj""#));
}

#[test]
fn avro_errors_name_the_field() {
    let schema = parse(SchemaType::Avro, AVRO).unwrap();
    for (text, expected) in [
        ("{}", "field /id: it is missing, and has no default"),
        (r#"{"id":1,"nte":"x"}"#, "field /nte: the schema has no such field"),
        (r#"{"id":1,"lines":[{"id":3000000000}]}"#, "field /lines/0/id: expected int, but found 3000000000"),
        (r#"{"id":1,"note":5}"#, "field /note: expected string, but found 5"),
        (
            r#"{"id":1,"price":"1.234"}"#,
            "field /price: `1.234` is not a decimal with at most 7 digits before the point and 2 after",
        ),
    ] {
        assert_eq!(encode(&schema, text, None).unwrap_err(), expected);
    }
    assert_eq!(problem(&schema, &[], b"\x01\x04"), "field /note: there is no branch with the index 2");
    assert_eq!(problem(&schema, &[], b"\x01\0\0\0\0\0"), "1 bytes follow the end of the data");
}

#[test]
fn avro_text_keeps_properties_and_names_in_no_namespace() {
    let text = r#"{"type":"record","name":"A","fields":[{"name":"b","type":{"type":"record","name":"B","namespace":"x","doc":"d","fields":[{"name":"a","type":["null","A"],"default":null,"aliases":["old"],"tag":1},{"name":"s","type":{"type":"string","avro.java.string":"String"}}],"connect.name":"x.B","aliases":["y.C"]}}]}"#;
    assert_eq!(parse(SchemaType::Avro, text).unwrap().text().unwrap(), text);
}

#[test]
fn protobuf_round_trips_a_nested_message() {
    let schema = parse(SchemaType::Protobuf, PROTOBUF).unwrap();
    let text = r#"{"sku":"a","count":0,"at":"1970-01-01T00:00:05Z"}"#;
    let bytes = encode(&schema, text, Some("Order.Line")).unwrap();
    assert_eq!(bytes, b"\x04\x02\x00\x0a\x01a\x1a\x02\x08\x05");
    assert_eq!(schema.decode(&[1, 0], &bytes[3..], JsonStyle::Plain).unwrap(), text);
    assert_eq!(encode(&schema, "{}", None).unwrap(), [0]);
    assert!(
        encode(&schema, r#"{"sku":"a","count":"x"}"#, Some("Order.Line"))
            .unwrap_err()
            .starts_with("field /count: ")
    );
    assert_eq!(
        problem(&schema, &[1, 0], b"\x1a\x02\x0a\x00"),
        "field /at/seconds: the wire type LengthDelimited does not fit int64"
    );
    assert_eq!(problem(&schema, &[1, 0], b"\x20\x01"), "Order.Line has no field with the number 4");
    assert_eq!(problem(&schema, &[2], b""), "the schema has no message at the indexes [2]");
}

#[test]
fn json_follows_references() {
    let root = r#"{"$id":"https://example.com/a/order.json","properties":{"who":{"$ref":"../user.json#/definitions/user"}}}"#;
    let user = r#"{"definitions":{"user":{"properties":{"name":{"pattern":"^\\w{1,200}$"},"pin":{"pattern":"(?=1)"}}}}}"#;
    let source = Source {
        imports: vec![("https://example.com/user.json".into(), user.into())],
        ..Source::new(SchemaType::Json, root)
    };
    let schema = source.parse().unwrap();
    assert_eq!(
        encode(&schema, r#"{ "z": 1.50, "who": { "pin": "a 1" } }"#, None).unwrap(),
        br#"{"z":1.50,"who":{"pin":"a 1"}}"#
    );
    assert!(
        problem(&schema, &[], br#"{"who":{"name":"a b"}}"#)
            .starts_with("field /who/name: 'a b' does not match")
    );
    assert!(
        parse(SchemaType::Json, r#"{"properties":{"a":{"type":"text"}}}"#)
            .err()
            .unwrap()
            .to_string()
            .starts_with("`properties/a/type` is invalid")
    );
}

#[test]
fn json_patterns_with_large_counts_are_enforced() {
    for (pattern, longest) in
        [(r"^[\p{L} .'-]{2,500}$", 500), ("^.{2,65535}$", 65_535), ("^é[^\n]{1,254}$", 255)]
    {
        let text =
            serde_json::json!({ "properties": { "a": { "pattern": pattern }, "b": { "pattern": pattern } } });
        let schema = parse(SchemaType::Json, &text.to_string()).unwrap();
        let accepts = |value: &str| schema.validate(&[], format!(r#"{{"b":"{value}"}}"#).as_bytes()).is_ok();

        let verdicts = [1, 2, longest, longest + 1].map(|length| accepts(&"é".repeat(length)));
        assert_eq!(verdicts, [false, true, true, false], "{pattern}");
        assert!(!accepts(r"é\né"), "{pattern}");
    }
}

#[test]
fn json_patterns_in_other_common_forms_are_enforced() {
    let letters = "é".repeat(500);
    for (pattern, valid, invalid) in [
        (r"^[\w-.]+$", "a-b.c", "a b"),
        (r"^{\p{L}{2}}$", "{ab}", "{a}"),
        (r"^\p{L}{500}$", &letters, "é"),
        (r"^\p{L}{500,}$", &letters, "é"),
    ] {
        let schema = parse(SchemaType::Json, &serde_json::json!({ "pattern": pattern }).to_string()).unwrap();
        let accepts = |value: &str| schema.validate(&[], format!("\"{value}\"").as_bytes()).is_ok();
        assert_eq!([valid, invalid].map(accepts), [true, false], "{pattern}");
    }
}
