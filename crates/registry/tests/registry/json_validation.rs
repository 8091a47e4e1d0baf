//! The JSON schemas that are accepted, and their verdicts on payloads.

use ottla_registry::schema::{JsonStyle, SchemaType};
use serde_json::json;

use crate::{Registry, parse};

pub const DRAFT_2020: &str = r#""$schema":"https://json-schema.org/draft/2020-12/schema""#;

/// Each line is a schema, a valid payload and an invalid one. `NEW` declares draft 2020-12.
fn check(table: &str) {
    for line in table.trim().lines() {
        let [text, valid, invalid] = Vec::from_iter(line.split(" | ")).try_into().unwrap();
        let schema = parse(SchemaType::Json, &text.replace("NEW", DRAFT_2020)).expect(line);

        assert_eq!(schema.validate(&[], valid.as_bytes()), Ok(()), "{line}");
        assert!(schema.validate(&[], invalid.as_bytes()).is_err(), "{line}");
    }
}

#[test]
fn schemas_with_harmless_faults_are_enforced() {
    check(
        r##"
        {"enum":["a","a"],"type":["string","string"],"minLength":-1,"allOf":[]} | "a" | "b"
        {"required":["a","a"],"items":[],"multipleOf":0} | {"a":1} | {}
        {"$schema":"http://json-schema.org/draft-04/schema#","required":[],"items":false} | [] | [1]
        {"$schema":"http://json-schema.org/schema#","minimum":1,"exclusiveMinimum":true} | 2 | 1
        {"items":{"enum":[],"oneOf":[],"type":[]}} | [] | [1]
    "##,
    );
}

#[test]
fn references_resolve_as_in_confluents_parsers() {
    check(
        r##"
        {"$ref":"http://json-schema.org/draft-07/schema#"} | {"type":"string"} | 1
        {"$ref":"#/$defs/a+b","type":"unused","definitions":{"a b":{"const":1}}} | 1 | 2
        {"type":"array","items":{"$ref":"#/"}} | [[]] | [1]
        {"$ref":"urn:a","a":{"$id":"urn:a","const":2},"items":{"$id":"urn:a","const":1}} | 1 | 2
        {"$ref":"urn:a","components":{"a":{"$id":"urn:a","const":1}}} | 1 | 2
        {"items":{"$id":"b","items":{"$ref":"#/definitions/a"}},"definitions":{"a":{"const":1}}} | [[1]] | [[2]]
    "##,
    );
}

#[test]
fn dynamic_reference_selects_the_outermost_anchor() {
    for (anchor, reference) in [
        (r#""$dynamicAnchor":"n""#, r##""$dynamicRef":"#n""##),
        (r#""$recursiveAnchor":true"#, r##""$recursiveRef":"#""##),
    ] {
        let base =
            format!(r#"{{"$id":"urn:b",{anchor},"items":{{{reference},"unevaluatedProperties":false}}}}"#);
        let extension = r#""$ref":"urn:b","properties":{"a":{"const":1}}"#;
        check(&format!(r#"{{NEW,{anchor},{extension},"$defs":{{"b":{base}}}}} | [{{"a":1}}] | [{{"a":2}}]"#));
    }
}

#[test]
fn payload_that_one_serializer_accepts_is_valid() {
    check(
        r#"
        {"type":"string","format":"date-time"} | "2026-01-01 10:00" | 1
        {"oneOf":[{"format":"date"},{"format":"email"}]} | "2026-01-01" | "x"
        {"oneOf":[{"type":"integer"},{"type":"number"}]} | 1.0 | 1
        {"prefixItems":[{"const":1}],"items":false} | [1] | [1,1]
        {NEW,"type":"object","dependencies":{"a":["b"]}} | {"a":1} | 1
        {"pattern":"^\\w+$"} | "Zoë" | "Zoë!"
        {"pattern":"^\\<\\p{Punct}\\>$"} | "<$>" | "<a>"
        {"pattern":"^\\p{digit}$"} | "٣" | "é"
        {"pattern":"^\\s$"} | "\u001c" | "\u001b"
        {"type":"string","pattern":"(?x)^[ a]$"} | " " | 1
        {"type":"string","pattern":"^a{1, 2}$"} | "a{1, 2}" | 1
        {"items":{"type":"number","minimum":1,"maximum":2}} | [NaN,1] | [NaN,0]
        {"minimum":0} | Infinity | -Infinity
        {"type":"number"} | NaN | 1NaN
        {"type":["number","string"],"enum":["NaN"]} | "NaN" | NaN
        {"maxLength":2} | "\ud83d\ude00\ud83d" | "ab\ud83d"
    "#,
    );
}

#[test]
fn end_of_a_pattern_matches_before_a_final_line_break() {
    check(
        r#"
        {"pattern":"^a$"} | "a\r\n" | "a\n\n"
        {"pattern":"^\\w[$]\\$$"} | "ë$$\n" | "ë$$\r"
        {"pattern":"^[a-q]{17}$"} | "abcdefghijklmnopq\n" | "abcdefghijklmnop\n"
        {"pattern":"^[a-q]{17}$"} | "abcdefghijklmnopq\r\n" | "abcdefghijklmnopqq\n"
        {"patternProperties":{"^a$":{}},"additionalProperties":false} | {"a\n":1} | {"b\n":1}
        {"not":{"pattern":"^a$"}} | "a\n" | "a"
    "#,
    );
}

#[test]
fn rounding_rejects_no_valid_number() {
    check(
        r#"
        {"exclusiveMaximum":9223372036854775808} | 9223372036854775807 | 1e19
        {"exclusiveMinimum":1} | 1.00000000000000000001 | 1.0
        {"minimum":0,"maximum":1e999} | 1e400 | -1e400
        {"items":{"multipleOf":1000}} | [1767225600000001000] | [1767225600000001000,1]
        {"uniqueItems":true} | [0.1,0.10000000000000000001] | [9007199254740993,9007199254740993]
        {"not":{"const":0.1}} | 0.10000000000000000001 | 0.10
    "#,
    );
}

#[test]
fn unsupported_keyword_relaxes_only_the_schemas_around_it() {
    check(
        r#"
        {"pattern":"(?=a)","not":{"const":"ab"}} | "a" | "ab"
        {"if":{"pattern":"(?=a)"},"then":{"const":"a"},"else":{"const":"b"}} | "b" | "c"
        {"patternProperties":{"(?=a)":{},"b":false},"additionalProperties":false} | {"a":1} | {"b":1}
    "#,
    );
}

#[test]
fn normalization_keeps_the_digits_of_numbers() {
    let schema = parse(SchemaType::Json, r#"{ "title": "a", "maximum": 99999999999999999.99 }"#).unwrap();
    assert_eq!(schema.normalized_text().unwrap(), r#"{"maximum":99999999999999999.99,"title":"a"}"#);
}

#[test]
fn versions_differ_by_the_exact_values_of_their_numbers() {
    let body = |limit: &str| json!({ "schemaType": "JSON", "schema": format!(r#"{{"maximum":{limit}}}"#) });
    let mut registry = Registry::new();

    assert_eq!(registry.register("a", &body("99999999999999999.98")), 1);
    assert_eq!(registry.register("a", &body("99999999999999999.99")), 2);
    assert_eq!(registry.register("a", &body("9.9999999999999999980E+16")), 1);

    registry.adopt("rounded", 7, &body("1.0"));
    assert_eq!(registry.register("rounded", &body("1.000000000000000001")), 7);
}

#[test]
fn non_finite_numbers_of_a_payload_are_shown_but_not_written() {
    let schema = parse(SchemaType::Json, "{}").unwrap();
    let payload = br#"{"a": NaN}"#;

    assert_eq!(schema.decode(&[], payload, JsonStyle::Plain).unwrap(), r#"{"a":"NaN"}"#);
    assert!(schema.encode(payload, None, JsonStyle::Plain, &mut Vec::new()).is_err());
}

#[test]
fn non_finite_numbers_of_a_schema_become_strings() {
    let schema = parse(SchemaType::Json, r#"{"title":"\"NaN","default":[NaN,-Infinity]}"#).unwrap();
    assert_eq!(schema.text().unwrap(), r#"{"title":"\"NaN","default":["NaN","-Infinity"]}"#);
}
