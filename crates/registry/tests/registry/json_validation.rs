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
fn patterns_have_the_meaning_of_ecmascript() {
    check(
        r#"
        {"pattern":"^(?!admin)[a-z]{3,12}$"} | "alice" | "administer"
        {"pattern":"^(?!admin)[a-z]{3,12}$"} | "alice" | "alice; DROP"
        {"pattern":"(?<!\\d)px"} | "apx" | "1px"
        {"pattern":"^(?<first>.)(.)\\2\\k<first>$"} | "abba" | "abab"
        {"pattern":"^[^[\\]]+$"} | "a" | "a["
        {"pattern":"^[a&&b~~+--]+$"} | "a&b~,-" | "c"
        {"pattern":"^[^]x[]?$"} | "\nx" | "x"
        {"pattern":"^a{1, 2}b{,2}$"} | "a{1, 2}b{,2}" | "ab"
        {"pattern":"^\\p{L}{1,500}@"} | "ë@" | "1@"
        {"pattern":"^\\w+$"} | "Zoe" | "Zoë"
        {"pattern":"^\\d\\s$"} | "3\u00a0" | "٣ "
        {"pattern":"\\ba\\B."} | "ëab" | "aë"
        {"pattern":"^[a-q]{17}$"} | "abcdefghijklmnopq" | "abcdefghijklmnopq\n"
        {"pattern":"^.+$"} | "a" | "a\r"
        {"pattern":"^[^\\0\\b]\\cA$"} | "b\u0001" | "\b\u0001"
        {"pattern":"(?i)^\\<a\\p{Punct}\\>$"} | "<A$>" | "<aa>"
        {"pattern":"(?x)^a b$"} | "ab" | "a b"
        {"pattern":"^a((?i)b|c)d$"} | "aCd" | "aCD"
        {"pattern":"\\A(?P<n>\\pL)[\\u{e9}-\\x{eb}]\\z"} | "aê" | "ae"
        {"pattern":"^[^\\u0000-\\u001F\\uD800-\\uDFFF]*$"} | "a😀" | "a\n"
        {"pattern":"^[\\000-\\177]*$"} | "a" | "é"
        {"pattern":"^[\\p{L} ]{1,1000}\\.$"} | "é ." | "1."
        {"pattern":"^[\\_+-\\p{Lu}-]+$"} | "_+-É" | ","
        {"pattern":"^(.|\\n){0,65535}$"} | "a\n" | "\r"
        {"pattern":"^([\"'])?abc\\1$"} | "abc" | "'abc"
        {"pattern":"^[--/]+$"} | "." | "a"
        {"pattern":"^[^--/]+$"} | "a" | "a."
        {"$ref":"http://json-schema.org/draft-07/schema#"} | {"items":{"pattern":"^(?!a)b"}} | {"pattern":"("}
        {"$ref":"http://json-schema.org/draft-07/schema#"} | {"patternProperties":{"(?!a)":{}}} | {"pattern":"(?!a)","type":1}
    "#,
    );
}

#[test]
fn pattern_is_found_in_a_long_text() {
    let words = "a ".repeat(300_000);
    check(&format!(r#"{{"pattern":"\\bfoo\\b"}} | "{words}foo" | "{words}food""#));
}

#[test]
fn invalid_pattern_is_refused_for_a_topic_that_validates_payloads() {
    let mut registry = Registry::new();
    for text in [r#"{"items":{"pattern":"("}}"#, r#"{"patternProperties":{"\\p{Unknown name}":{}}}"#] {
        let body = json!({ "schemaType": "JSON", "schema": text });
        assert_eq!(registry.register("validated-value", &body), 42201, "{text}");
    }

    let body = json!({ "schemaType": "JSON", "schema": r#"{"pattern":"a*+"}"# });
    assert_eq!(registry.register("other-value", &body), 1);
    assert_eq!(registry.register("validated-value", &body), 42201);
}

#[test]
fn keywords_around_a_lookahead_are_enforced() {
    check(
        r#"
        {"not":{"pattern":"^(?=a)"}} | "b" | "a"
        {"oneOf":[{"pattern":"(?=a)"},{"pattern":"^b"}]} | "b" | "ba"
        {"if":{"pattern":"(?=a)"},"then":{"const":"a"},"else":{"minLength":2}} | "bc" | "ab"
        {"patternProperties":{"^(?=a)":{"const":1}},"additionalProperties":false} | {"a":1} | {"b":1}
        {"patternProperties":{"^(?=a)":{"const":1}}} | {"a":1,"b":2} | {"a":2}
        {NEW,"contains":{"pattern":"(?=a)"},"maxContains":1} | ["a","b"] | ["a","ba"]
    "#,
    );
}

#[test]
fn numbers_are_compared_and_divided_exactly() {
    check(
        r#"
        {"multipleOf":0.01} | 19.99 | 19.999
        {"multipleOf":1000} | 1767225600000001000 | 1767225600000001001
        {"multipleOf":123456789012345678901234567890} | 246913578024691357802469135780e9 | 1e40
        {"multipleOf":0.125} | 1e2000000000 | Infinity
        {"exclusiveMaximum":9223372036854775808} | 9223372036854775807 | 9223372036854775808
        {"exclusiveMinimum":1} | 1.00000000000000000001 | 1.0
        {"maximum":0.1} | 0.10 | 0.10000000000000000001
        {"minimum":0,"maximum":1e999} | 1e400 | 1e1000
        {"uniqueItems":true} | [0.1,0.10000000000000000001] | [0.10000000000000000001,1,1.0]
        {"not":{"const":0.1}} | 0.10000000000000000001 | 0.10
        {"type":"integer"} | 1.0 | 1.00000000000000000001
        {"minimum":0} | Infinity | NaN
        {"maximum":1} | -Infinity | NaN
        {"type":"number"} | NaN | 1NaN
        {"type":["number","string"],"enum":["NaN"]} | "NaN" | NaN
    "#,
    );
}

#[test]
fn formats_and_meta_schemas_are_enforced() {
    check(
        r#"
        {"format":"date-time"} | "2026-01-01T10:00:00Z" | "2026-01-01 10:00"
        {NEW,"format":"email"} | "a@example.com" | "a"
        {"format":"email"} | "a@example.com" | "@example.com"
        {"format":"regex"} | "(?=a)" | "("
        {"format":"uri-template"} | "/a{/b*}{?c,d:2}" | "/a{b"
        {"type":"string","format":"unknown"} | "a" | 1
        {"oneOf":[{"format":"date"},{"format":"email"}]} | "2026-01-01" | "x"
        {"$ref":"http://json-schema.org/draft-07/schema#"} | {"minLength":1} | {"minLength":"a"}
        {"$ref":"https://json-schema.org/draft/2020-12/schema"} | {"type":"string"} | {"type":"text"}
        {"$ref":"http://json-schema.org/draft-04/schema#/definitions/positiveInteger"} | 1 | -1
    "#,
    );
}

#[test]
fn schema_without_a_draft_has_the_keywords_of_all() {
    check(
        r##"
        {"prefixItems":[{"const":1}]} | [1,2] | [2]
        {"prefixItems":[{"const":1}],"items":false} | [1] | [1,1]
        {"dependentRequired":{"a":["b"]},"dependencies":{"c":["b"]}} | {"a":1,"b":1} | {"a":1}
        {"$ref":"#/definitions/a","maximum":1,"definitions":{"a":{"type":"integer"}}} | 1 | 2
        {NEW,"type":"object","dependencies":{"a":["b"]}} | {"a":1} | 1
    "##,
    );
}

#[test]
fn only_matching_schemas_evaluate_items_and_properties() {
    check(
        r#"
        {"anyOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":{}}}],"unevaluatedProperties":false} | {"a":1,"b":1} | {"a":2,"b":1}
        {"if":{"properties":{"a":{"const":1}}},"unevaluatedProperties":false} | {"a":1} | {"a":2}
        {"properties":{"a":{}},"allOf":[{"unevaluatedProperties":false}]} | {} | {"a":1}
        {"allOf":[{"unevaluatedProperties":{"const":1}}],"unevaluatedProperties":false} | {"a":1} | {"a":2}
        {"not":{"not":{"properties":{"a":{}}}},"unevaluatedProperties":false} | {} | {"a":1}
        {"prefixItems":[{}],"contains":{"const":2},"unevaluatedItems":false} | [1,2] | [1,2,3]
    "#,
    );
}

#[test]
fn every_name_and_value_of_an_object_is_checked() {
    check(
        r#"
        {"properties":{"a":{"const":1}}} | {"a":1} | {"a":2,"a":1}
        {"propertyNames":{"maxLength":1},"maxProperties":2} | {"a":1} | {"ab":1}
        {"maxLength":2} | "\ud83d\ude00\ud83d" | "ab\ud83d"
    "#,
    );
}

#[test]
fn keyword_that_cannot_be_decided_rejects_the_record_even_within_a_negation() {
    let backtracking = format!("\"{}b\"", "a".repeat(10_000));
    for (keyword, payload, reason) in [
        (r#"{"pattern":"("}"#, r#""a""#, "register a schema without the pattern"),
        (r#"{"pattern":"^(?=(a+)+\\1$)"}"#, &backtracking, "the pattern"),
        (r#"{"multipleOf":0}"#, "1", "`multipleOf` of zero"),
        (r##"{"$ref":"#"}"##, "1", "form a cycle"),
        (r#"{"$ref":"http://json-schema.org/draft-03/schema"}"#, "{}", "draft-03"),
    ] {
        for text in [format!(r#"{{"not":{keyword}}}"#), format!(r#"{{"oneOf":[{{}},{keyword}]}}"#)] {
            let fault =
                parse(SchemaType::Json, &text).unwrap().validate(&[], payload.as_bytes()).unwrap_err();
            assert!(fault.to_string().contains(reason), "{text}: {fault}");
        }
    }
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
