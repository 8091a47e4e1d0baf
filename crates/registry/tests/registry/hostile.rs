//! Schemas and payloads that would crash or stall a node without the limits.

use ottla_registry::schema::{Fuel, JsonStyle, Policy, SchemaType, Source};
use serde_json::{Value, json};

use crate::parse;

#[test]
fn schemas_beyond_a_limit_are_refused() {
    let nested = |open: &str, inner: &str, close: &str, depth| {
        format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    let patterns: Value = (0..200).map(|it| json!({ "pattern": format!("\\p{{L}}{{20}}{it}") })).collect();
    for (schema_type, text) in [
        (SchemaType::Avro, format!(r#"{{"type":"string","doc":"{}"}}"#, "x".repeat(1_000_000))),
        (SchemaType::Avro, nested(r#"{"type":"array","items":"#, r#""int""#, "}", 50)),
        (
            SchemaType::Avro,
            format!(r#"{{"type":"fixed","size":1,"name":"a","namespace":"{}"}}"#, "x".repeat(600)),
        ),
        (SchemaType::Json, nested(r#"{"not":"#, "{}", "}", 50)),
        (SchemaType::Json, json!({ "anyOf": patterns }).to_string()),
        (SchemaType::Protobuf, format!("message {} {{}}", "x".repeat(600))),
    ] {
        assert!(parse(schema_type, &text).err().unwrap().is_limit, "{}", &text[..50]);
    }
}

#[test]
fn references_are_never_fetched() {
    for url in ["file:///etc/passwd", "http://localhost:1/a.json"] {
        let fault = parse(SchemaType::Json, &json!({ "$ref": url }).to_string()).err().unwrap();
        assert!(fault.to_string().contains("neither in the schema nor in a reference"));
        assert!(parse(SchemaType::Json, &json!({ "$schema": url }).to_string()).is_ok());
    }
}

#[test]
fn protobuf_that_the_library_would_panic_on_is_refused() {
    let deep = format!("{}{}", "a { ".repeat(100_000), "}".repeat(100_000));
    let options = format!(
        "import 'google/protobuf/descriptor.proto'; message A {{ optional A a = 1; }}
         extend google.protobuf.FileOptions {{ optional A a = 5000; }} option (a) = {{ {deep} }};"
    );
    assert!(parse(SchemaType::Protobuf, &options).unwrap().serialized().is_some());
    let entry =
        "message A { message E { option map_entry = true; optional int32 key = 1; } repeated E e = 1; }";
    assert!(parse(SchemaType::Protobuf, entry).is_err());
    let twice = "message A { extensions 1 to 9; } extend A { optional int32 a = 1; optional string c = 1; }";
    assert!(parse(SchemaType::Protobuf, twice).is_err());
    // A descriptor with the syntax `x`.
    assert!(parse(SchemaType::Protobuf, "YgF4").is_err());
    let fake = parse(
        SchemaType::Protobuf,
        "package google.protobuf; message Timestamp { optional string seconds = 1; }",
    );
    assert!(fake.unwrap().decode(&[], b"\x0a\x00", JsonStyle::Plain, &mut Fuel::for_request()).is_err());
}

#[test]
fn payloads_with_unbounded_work_run_out_of_fuel() {
    let nulls = (
        SchemaType::Avro,
        r#"{"type":"array","items":"null"}"#,
        b"\xfe\xff\xff\xff\xff\xff\xff\x7f".to_vec(),
    );
    let endless =
        (SchemaType::Avro, r#"{"type":"record","name":"A","fields":[{"name":"a","type":"A"}]}"#, Vec::new());
    let doubling = r##"{"anyOf":[{"items":{"$ref":"#"},"minItems":2},{"items":{"$ref":"#"},"minItems":3}]}"##;
    let doubling = (SchemaType::Json, doubling, ["[".repeat(40), "]".repeat(40)].concat().into_bytes());
    let cycle = (SchemaType::Json, r##"{"allOf":[{"$ref":"#"}]}"##, b"1".to_vec());
    let json = |text, payload: Value| (SchemaType::Json, text, payload.to_string().into_bytes());
    let pattern = json(r#"{"pattern":"[ab]*a[ab]{9000}c"}"#, json!("ab".repeat(50_000)));
    let colliding = json(r#"{"uniqueItems":true}"#, (0..9_000).map(|it| json!([u64::MAX - it])).collect());
    let tree = json("{}", json!(vec![json!({ "": 0 }); 100_000]));
    for (schema_type, text, payload) in [nulls, endless, doubling, cycle, pattern, colliding, tree] {
        let result =
            parse(schema_type, text).unwrap().validate(&[], &payload, &mut Fuel::for_payloads(payload.len()));
        assert!(result.unwrap_err().is_limit, "{text}");
    }
}

#[test]
fn public_imports_with_exponentially_many_paths_are_refused() {
    let text = |index: usize| {
        (index.saturating_sub(2)..index).map(|it| format!("import public '{it}';")).collect::<String>()
    };
    let mut source = Source::new(SchemaType::Protobuf, text(60));
    source.imports = (0..60).map(|it| (it.to_string(), format!("package p; {}", text(it)).into())).collect();
    assert!(source.parse(&mut Fuel::for_request()).err().unwrap().to_string().contains("2000 paths"));
}

#[test]
fn keywords_that_are_not_enforced_reject_no_valid_record() {
    for (text, payload) in [
        (r#"{"multipleOf":0.01}"#, "19.99"),
        (r#"{"not":{"pattern":"^(?=a)"}}"#, r#""b""#),
        (r#"{"oneOf":[{"pattern":"^(?=a)"},{"pattern":"^b"}]}"#, r#""b""#),
        (r#"{"pattern":"^[\\w-.]+$"}"#, r#""a.b""#),
    ] {
        let schema = parse(SchemaType::Json, text).unwrap();
        assert_eq!(schema.validate(&[], payload.as_bytes(), &mut Fuel::for_request()), Ok(()), "{text}");
    }
}

#[test]
fn any_within_any_is_decoded_to_a_bounded_depth() {
    let schema =
        "syntax = 'proto3'; import 'google/protobuf/any.proto'; message A { google.protobuf.Any a = 1; }";
    let field = |tag: u8, bytes: &[u8]| {
        let size = bytes.len();
        [&[tag, size as u8 | 0x80, (size >> 7) as u8 | 0x80, (size >> 14) as u8], bytes].concat()
    };
    let url = field(0x0a, b"type.googleapis.com/google.protobuf.Any");
    let any = (0..5_000).fold(Vec::new(), |inner, _| [url.clone(), field(0x12, &inner)].concat());
    let result = parse(SchemaType::Protobuf, schema).unwrap().decode(
        &[],
        &field(0x0a, &any),
        JsonStyle::Plain,
        &mut Fuel::for_request(),
    );
    assert!(result.unwrap_err().to_string().contains("nested too deeply"));
}

#[test]
fn comparison_of_a_long_chain_is_a_clear_error() {
    let link = |index: usize| {
        (format!("d{index}"), json!({ "items": { "$ref": format!("#/definitions/d{}", (index + 1) % 500) } }))
    };
    let text = json!({ "$ref": "#/definitions/d0", "definitions": (0..500).map(link).collect::<Value>() })
        .to_string();
    let schema = parse(SchemaType::Json, &text).unwrap();
    assert!(schema.read_problems(&schema, Policy::Strict, &mut Fuel::for_request()).unwrap_err().is_limit);
}
