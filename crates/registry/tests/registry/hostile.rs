//! Schemas and payloads beyond the exact limits. The tests of the binary cover those of a worker.

use ottla_registry::schema::{JsonStyle, Policy, SchemaType, Source};
use serde_json::{Value, json};

use crate::parse;

#[test]
fn schemas_beyond_a_limit_are_refused() {
    let nested = |open: &str, inner: &str, close: &str, depth| {
        format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    for (schema_type, text) in [
        (SchemaType::Avro, format!(r#"{{"type":"string","doc":"{}"}}"#, "x".repeat(1_000_000))),
        (SchemaType::Avro, nested(r#"{"type":"array","items":"#, r#""int""#, "}", 129)),
        (
            SchemaType::Avro,
            format!(r#"{{"type":"fixed","size":1,"name":"a","namespace":"{}"}}"#, "x".repeat(600)),
        ),
        (SchemaType::Json, nested(r#"{"not":"#, "{}", "}", 50)),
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
    assert!(parse(SchemaType::Protobuf, &options).err().unwrap().is_limit);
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
    assert!(fake.unwrap().decode(&[], b"\x0a\x00", JsonStyle::Plain).is_err());
}

#[test]
fn avro_payloads_without_an_end_are_refused() {
    let nulls = (
        SchemaType::Avro,
        r#"{"type":"array","items":"null"}"#,
        b"\xfe\xff\xff\xff\xff\xff\xff\x7f".to_vec(),
    );
    let endless =
        (SchemaType::Avro, r#"{"type":"record","name":"A","fields":[{"name":"a","type":"A"}]}"#, Vec::new());
    for (schema_type, text, payload) in [nulls, endless] {
        let result = parse(schema_type, text).unwrap().validate(&[], &payload);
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
    assert!(source.parse().err().unwrap().to_string().contains("2000 paths"));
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
    let result =
        parse(SchemaType::Protobuf, schema).unwrap().decode(&[], &field(0x0a, &any), JsonStyle::Plain);
    assert!(result.unwrap_err().to_string().contains("nested more than 128 levels"));
}

#[test]
fn comparison_of_a_long_chain_is_a_clear_error() {
    let link = |index: usize| {
        (format!("d{index}"), json!({ "items": { "$ref": format!("#/definitions/d{}", (index + 1) % 500) } }))
    };
    let text = json!({ "$ref": "#/definitions/d0", "definitions": (0..500).map(link).collect::<Value>() })
        .to_string();
    let schema = parse(SchemaType::Json, &text).unwrap();
    assert!(schema.read_problems(&schema, Policy::Strict).unwrap_err().is_limit);
}
