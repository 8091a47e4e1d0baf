//! Conversions from JSON to a payload and back. `compat` compares random ones with other libraries.

use ottla_registry::schema::{JsonStyle, Parsed, SchemaType};

use crate::parse;

const PROTOBUF: &str = "syntax = 'proto2';
    import 'google/protobuf/any.proto'; import 'google/protobuf/duration.proto';
    import 'google/protobuf/field_mask.proto'; import 'google/protobuf/timestamp.proto';
    message A {
        optional google.protobuf.Any any = 1;
        optional google.protobuf.Timestamp at = 2;
        optional google.protobuf.Duration span = 3;
        optional google.protobuf.FieldMask mask = 4;
        optional uint64 big_id = 5;
        oneof choice { float left = 6; bytes right = 7; }
        optional group Part = 8 { required int32 n = 1; }
        extensions 100 to 200;
    }
    extend A { repeated sint32 extra = 100; }";

fn encode(schema: &Parsed, text: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    schema.encode(text.as_bytes(), None, JsonStyle::Plain, &mut out).map_err(|fault| fault.to_string())?;
    Ok(out)
}

/// Checks lines of the form `written => shown`, `written => error: part of the message`, or only `written` if
/// it is shown unchanged. The shown text must give the same bytes again.
fn check(schema: &Parsed, table: &str) {
    let indexes_size = usize::from(schema.schema_type() == SchemaType::Protobuf);

    for line in table.trim().lines().map(str::trim) {
        let (written, expected) = line.split_once(" => ").unwrap_or((line, line));
        let encoded = encode(schema, written);
        if let Some(reason) = expected.strip_prefix("error: ") {
            assert!(encoded.as_ref().is_err_and(|error| error.contains(reason)), "{line}: {encoded:?}");
            continue;
        }

        let bytes = encoded.expect(line);
        assert_eq!(schema.decode(&[], &bytes[indexes_size..], JsonStyle::Plain).expect(line), expected);
        assert_eq!(encode(schema, expected), Ok(bytes), "{line}");
    }
}

fn avro(text: &str) -> Parsed {
    parse(SchemaType::Avro, text).unwrap()
}

fn logical(underlying: &str, name: &str) -> Parsed {
    avro(&format!(r#"{{"type":"{underlying}","logicalType":"{name}"}}"#))
}

#[test]
fn avro_decimal_is_exact_or_refused() {
    let table = r#"
        1.234567890123456789 => "1.234567890123456789"
        -1e-6 => "-0.000001000000000000"
        "123456789012345678901234.000000000000000001"
        1e-19 => error: 24 digits before the point and 18 after
        1e24 => error: 24 digits before the point and 18 after"#;
    check(&avro(r#"{"type":"bytes","logicalType":"decimal","precision":42,"scale":18}"#), table);

    let big = logical("bytes", "big-decimal");
    check(&big, "1.50 => \"1.50\"\n-1.2e9 => \"-12e8\"");
    assert_eq!(encode(&big, "1.50").unwrap(), [4, 0, 150, 4]);
}

const DECIMAL: &str = r#"{"type":"bytes","logicalType":"decimal","precision":18,"scale":2}"#;

fn encode_as_avro(schema: &Parsed, text: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    schema.encode(text.as_bytes(), None, JsonStyle::Avro, &mut out).map_err(|fault| fault.to_string())?;
    Ok(out)
}

#[test]
fn quoted_decimal_in_avro_style_is_refused() {
    let fixed = r#"{"type":"fixed","name":"F","size":5,"logicalType":"decimal","precision":11,"scale":2}"#;
    for (schema, text) in [
        (DECIMAL, r#""20.00""#),
        (DECIMAL, r#""2""#),
        (DECIMAL, r#""\t20.00\n""#),
        (DECIMAL, r#""1.234.567""#),
        (DECIMAL, r#""$1'000\u00a0000 USD""#),
        (DECIMAL, r#"" -1,000.5""#),
        (DECIMAL, r#""1e\u002B5""#),
        (r#"{"type":"bytes","logicalType":"big-decimal"}"#, r#""20""#),
        (fixed, r#""20.00""#),
        (&format!(r#"["null",{fixed}]"#), r#""20.00""#),
        (&format!(r#"[{fixed},"bytes"]"#), r#""20.00""#),
        (&format!(r#"[{{"type":"map","values":"string"}},{DECIMAL}]"#), r#"{"bytes":"20.00"}"#),
    ] {
        let error = encode_as_avro(&avro(schema), text).expect_err(text);
        assert!(error.contains("without quotes") && error.contains(r"\u003"), "{schema} {text}: {error}");
    }
}

#[test]
fn number_is_never_stored_as_the_bytes_of_a_decimal() {
    assert!(encode_as_avro(&avro(DECIMAL), r#""NaN""#).is_err());

    let field = format!(r#"{{"name":"fee","type":{DECIMAL},"default":"0.00"}}"#);
    let record = avro(&format!(r#"{{"type":"record","name":"R","fields":[{field}]}}"#));
    assert_eq!(record.check_defaults(), Ok(()));
    check(&record, "{} => error: give the field a value\n{\"fee\":\"0.00\"}");

    let without_precision = logical("bytes", "decimal");
    check(&without_precision, r#""20.00" => error: a valid `precision`"#);
    check(&without_precision, r#""\u0032\u00a0""#);
}

#[test]
fn decimal_whose_bytes_are_digits_is_escaped_and_keeps_its_value_in_both_styles() {
    let schema = avro(&format!(r#"["null",{DECIMAL}]"#));
    let stored = encode_as_avro(&schema, "128.48").unwrap();
    let shown = schema.decode(&[], &stored, JsonStyle::Avro).unwrap();

    assert_eq!(shown, r#"{"bytes":"\u0032\u0030"}"#);
    assert_eq!(encode_as_avro(&schema, &shown).unwrap(), stored);
    assert_eq!(encode(&schema, &shown).unwrap(), stored);
    check(&avro(r#"["int","string"]"#), r#""\u0032" => {"string":"2"}"#);
}

#[test]
fn optional_map_whose_key_looks_like_its_branch_keeps_its_value_in_both_styles() {
    let schema = avro(r#"["null",{"type":"map","values":{"type":"map","values":"int"}}]"#);
    check(&schema, "{\"map\":{}} => {}\n{\"map\":{\"a\":1}} => {\"map\":{\"map\":{\"a\":1}}}");

    for text in ["{}", r#"{"map":{"map":{}}}"#, r#"{"map":{},"b":{}}"#] {
        check(&schema, text);
        assert_eq!(encode_as_avro(&schema, text), encode(&schema, text));
    }
}

#[test]
fn avro_time_is_exact_or_refused() {
    let table = r#"
        -1 => "1969-12-31T23:59:59.999Z"
        "2026-01-01 01:30+01:30" => "2026-01-01T00:00:00.000Z"
        "9999-12-31T23:59:59.999Z"
        9223372036854775807
        "2026-01-01T00:00:00.0001Z" => error: more digits
        "2016-12-31T23:59:60Z" => error: is not a time
        "2026-02-30" => error: is not a time"#;
    check(&logical("long", "timestamp-millis"), table);

    check(&logical("long", "timestamp-nanos"), r#""2300-01-01" => error: outside the range"#);
    check(&logical("long", "local-timestamp-micros"), r#""2026-01-01T00:00Z" => error: without an offset"#);
    check(&logical("int", "time-millis"), "86400000");
    check(&logical("long", "date"), "1");
}

#[test]
fn avro_uuid_and_duration_have_the_specified_bytes() {
    let uuid = avro(r#"{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}"#);
    let text = r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#;
    check(&uuid, text);
    check(&uuid, r#""0001020304050607" => error: expected a UUID"#);
    assert_eq!(encode(&uuid, text).unwrap(), Vec::from_iter(0..16_u8));

    let duration = avro(r#"{"type":"fixed","name":"D","size":12,"logicalType":"duration"}"#);
    check(&duration, r#"{"days":2} => {"months":0,"days":2,"milliseconds":0}"#);
    check(&duration, r#""P1Y2M3DT4H5M" => error: expected whole numbers"#);
    assert_eq!(encode(&duration, r#"{"days":2}"#).unwrap(), [0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn avro_string_that_is_no_uuid_is_not_written() {
    let schema = logical("string", "uuid");

    check(&schema, r#""123E4567-e89b-12d3-a456-426614174000""#);
    check(&schema, r#""abc" => error: expected a UUID"#);
}

#[test]
fn avro_value_that_its_logical_type_forbids_is_invalid_but_shown() {
    for (schema, payload) in [
        (logical("string", "uuid"), &b"\x06abc"[..]),
        (logical("int", "time-millis"), b"\x01"),
        (logical("bytes", "big-decimal"), b"12"),
        (avro(DECIMAL), b"123456789"),
    ] {
        assert!(schema.validate(&[], payload).is_err(), "{payload:?}");
        assert!(schema.decode(&[], payload, JsonStyle::Plain).is_ok(), "{payload:?}");
    }
}

#[test]
fn avro_union_prefers_the_branch_that_keeps_the_value() {
    let table = r#"
        9007199254740993 => {"long":9007199254740993}
        0.123456789012 => {"double":0.123456789012}
        "NaN" => {"string":"NaN"}
        {"float":1.00000005960464477539062501} => {"float":1.0000001}
        {"float":1e39} => error: expected float
        {"long":1,"long":2} => error: two values"#;
    check(&avro(r#"["float","double","long","string"]"#), table);
}

#[test]
fn avro_union_of_records_prefers_the_branch_that_rounds_least() {
    let record = |name, field| {
        format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"x","type":{field}}}]}}"#)
    };
    let branches = [record("F", r#"["null","float"]"#), record("D", r#""double""#), record("L", r#""long""#)];
    let table = r#"
        {"x":1.5} => {"F":{"x":1.5}}
        {"x":16777217} => {"D":{"x":16777217.0}}
        {"x":9007199254740993} => {"L":{"x":9007199254740993}}
        {"x":3.3879237439845463e+18} => {"D":{"x":3.3879237439845463e+18}}
        {"x":0.10000000000000000001} => {"D":{"x":0.1}}
        {"F":{"x":16777217}} => {"F":{"x":16777216.0}}"#;
    check(&avro(&format!("[{}]", branches.join(","))), table);
}

#[test]
fn avro_schema_may_have_half_of_a_surrogate_pair() {
    let field = r#"{"name":"f","type":"string","doc":"\ud83d","default":"\ude00 \ud83d\ude00 \\ud83d"}"#;
    let schema = avro(&format!(r#"{{"type":"record","name":"R","fields":[{field}]}}"#));

    check(&schema, "{} => {\"f\":\"\u{fffd} \u{1f600} \\\\ud83d\"}");
}

#[test]
fn avro_schema_bytes_has_no_length() {
    let schema = avro(r#""bytes""#);

    assert_eq!(encode(&schema, r#""hello""#).unwrap(), b"hello");
    assert_eq!(schema.validate(&[], b"hello"), Ok(()));
}

#[test]
fn avro_default_of_the_wrong_size_is_registered_but_not_written() {
    let field = r#"{"name":"f","type":{"type":"fixed","name":"F","size":2},"default":""}"#;
    let schema = avro(&format!(r#"{{"type":"record","name":"R","fields":[{field}]}}"#));

    assert_eq!(schema.check_defaults(), Ok(()));
    check(&schema, "{} => error: field /f: expected 2 bytes");
}

#[test]
fn protobuf_value_without_a_standard_form_does_not_hide_its_record() {
    let table = r#"
        {"any":{"@type":"x/Unknown","@bytes":"CAE="},"big_id":1}
        {"any":{"@type":"x/A","@bytes":"/w=="},"big_id":1}
        {"any":{"@type":"x/A","@bytes":"KAE="}} => {"any":{"@type":"x/A","big_id":1}}
        {"any":{"@type":"x/google.protobuf.DoubleValue","value":-0.0}}
        {"any":{}}
        {"any":{"@type":"x/Unknown","a":1}} => error: the schema lacks the type x/Unknown
        {"at":{"seconds":1767225600000,"nanos":0}}
        {"span":{"seconds":1,"nanos":-1}}
        {"mask":{"paths":["line_1"]}}"#;
    check(&parse(SchemaType::Protobuf, PROTOBUF).unwrap(), table);
}

#[test]
fn protobuf_error_lists_the_names_of_an_enum() {
    let text = "syntax = 'proto3'; message A { Size size = 1; } enum Size { SMALL = 0; LARGE = 1; }";
    check(&parse(SchemaType::Protobuf, text).unwrap(), r#"{"size":"BIG"} => error: Size (SMALL, LARGE)"#);
}

#[test]
fn protobuf_value_is_exact_or_refused() {
    let table = r#"
        {"bigId":1.8446744073709551615e19} => {"big_id":18446744073709551615}
        {"big_id":9007199254740992.5} => error: field /big_id: expected uint64
        {"big_id":1,"bigId":2} => error: is the same field
        {"left":1,"right":""} => error: of the same oneof
        {"left":null,"right":"_w"} => {"right":"/w=="}
        {"span":"-0.5s"} => {"span":"-0.500s"}
        {"part":{"n":0},"[extra]":[-1,0]}
        {"part":{}} => error: it is required"#;
    check(&parse(SchemaType::Protobuf, PROTOBUF).unwrap(), table);
}
