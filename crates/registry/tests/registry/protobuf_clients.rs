//! The Protobuf texts and message indexes that clients send and expect.

use ottla_registry::schema::{JsonStyle, Parsed, SchemaType, Source};
use serde_json::{Value, json};

use crate::{Registry, parse};

const MAP: &str = "map<string, string> labels = 1;";
/// The same map, as Java's serializer registers it.
const WRITTEN_OUT: &str = "repeated .Events.LabelsEntry labels = 1;
    message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }";

fn events(map: &str) -> String {
    let nested = "message Created { int32 id = 1; } message Deleted { string reason = 1; }";
    format!("syntax = 'proto3'; message Events {{ {map} {nested} }}")
}

fn protobuf(text: &str) -> Parsed {
    parse(SchemaType::Protobuf, text).unwrap_or_else(|fault| panic!("{text}: {fault}"))
}

fn body(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

/// Returns a registry that accepts texts in which clients count the messages differently.
fn lenient_registry() -> Registry {
    let mut registry = Registry::new();
    registry.send("PUT /config", &json!({ "validateNewSchemas": false }));
    registry
}

/// Returns the names of the `message` declarations, which Java counts.
fn declarations(text: &str) -> String {
    let names = text.split("message ").skip(1).filter_map(|rest| rest.split(' ').next());
    Vec::from_iter(names).join(" ")
}

#[test]
fn text_and_descriptor_keep_the_registered_positions() {
    let compiled = "Events LabelsEntry Created Deleted";
    for (map, expected) in [(MAP, "Events Created Deleted"), (WRITTEN_OUT, compiled)] {
        let schema = protobuf(&events(map));
        let descriptor = protobuf(&schema.serialized().unwrap());

        assert_eq!(declarations(&schema.text().unwrap()), expected);
        assert_eq!(declarations(&descriptor.text().unwrap()), compiled);
        assert_eq!(declarations(&schema.normalized_text().unwrap()), "Events Created Deleted");
    }
}

#[test]
fn new_text_in_which_java_would_read_another_message_is_refused() {
    let mut registry = Registry::new();
    for (path, text) in [
        ("versions", events(MAP)),
        ("versions?normalize=true", events(WRITTEN_OUT)),
        ("versions", "message M { optional group G = 1 {} message A {} message B {} }".to_owned()),
    ] {
        let response = registry.decide(&format!("POST /subjects/s/{path}"), &body(&text)).response;
        assert_eq!(response.status, 422, "{text}");
        assert!(response.body.contains("declare nested messages before maps"), "{}", response.body);
    }

    assert_eq!(registry.register("ordered", &body(&events_with_map_last())), 1);
    assert_eq!(registry.register("java", &body(&events(WRITTEN_OUT))), 2);
    assert_eq!(registry.register("python", &body(&protobuf(&events(MAP)).serialized().unwrap())), 2);

    // A stored version keeps its producers.
    registry.adopt("adopted", 3, &body(&events(MAP)));
    assert_eq!(registry.register("adopted", &body(&events(MAP))), 3);
}

#[test]
fn producers_that_count_differently_get_different_ids() {
    let mut registry = lenient_registry();
    let java = body(&events(WRITTEN_OUT));
    assert_eq!(registry.register("s", &java), 1);
    assert_eq!(registry.send("POST /subjects/s/versions?normalize=true", &java)["id"], 2);
    assert_eq!(registry.register("s", &body(&events(MAP))), 2);

    // The producer does not know of this config, and still counts the entry.
    registry.send("PUT /config/s", &json!({ "normalize": true }));
    assert_eq!(registry.register("s", &java), 1);
}

#[test]
fn lookup_accepts_other_positions_only_with_the_config_and_for_an_adopted_version() {
    let mut registry = lenient_registry();
    let java = body(&events(WRITTEN_OUT));
    assert_eq!(registry.register("own", &body(&events(MAP))), 1);
    registry.adopt("adopted", 2, &body(&events(MAP)));
    assert_eq!(registry.send("POST /subjects/adopted", &java), 40403);

    registry.send("PUT /config", &json!({ "normalize": true }));
    assert_eq!(registry.send("POST /subjects/adopted", &java)["id"], 2);
    assert_eq!(registry.send("POST /subjects/own", &java), 40403);
}

#[test]
fn payload_decides_between_the_countings_of_clients() {
    let schema = protobuf(&events(MAP));
    let decode = |index, payload: &[u8]| schema.decode(&[0, index], payload, JsonStyle::Plain);

    for shift in [0, 1] {
        assert_eq!(decode(shift, b"\x08\x07").unwrap(), r#"{"id":7}"#);
        assert_eq!(decode(shift + 1, b"\x0a\x01x").unwrap(), r#"{"reason":"x"}"#);
    }
    assert!(schema.validate(&[0, 0], b"\x0a\x01x").is_err());

    // An empty payload fits both messages.
    assert_eq!(schema.validate(&[0, 1], b""), Ok(()));
    assert!(decode(1, b"").unwrap_err().to_string().contains("ambiguous"));
}

/// Returns a text whose nested messages have the same indexes for all clients.
fn events_with_map_last() -> String {
    events("").replace("} }", &format!("}} {MAP} }}"))
}

#[test]
fn message_is_written_only_if_clients_agree_on_its_indexes() {
    let encode = |text: &str, name| {
        let mut record = Vec::new();
        protobuf(text).encode(b"{}", Some(name), JsonStyle::Plain, &mut record).map(|()| record)
    };

    for name in ["Events.Created", "Events.Deleted"] {
        let fault = encode(&events(MAP), name).unwrap_err();
        assert!(fault.to_string().contains("declare nested messages before maps"), "{fault}");
    }
    assert_eq!(encode(&events(MAP), "Events"), Ok(vec![0]));
    assert_eq!(encode(&events_with_map_last(), "Events.Deleted"), Ok(vec![4, 0, 2]));
    assert_eq!(encode(&events(WRITTEN_OUT), "Events.Deleted"), Ok(vec![4, 0, 4]));
}

#[test]
fn refusal_of_a_class_with_other_indexes_has_advice_that_works() {
    let class_of = |text: &str| body(&protobuf(text).serialized().unwrap());
    let is_explained = |registry: &Registry, line: &str, class: &Value| {
        let response = registry.decide(line, class).response;
        assert_ne!(response.status, 200, "{line}");
        response.body.contains("Version 1 has the same messages")
    };

    for text in [events(MAP), "message M { optional group G = 1 {} message A {} message B {} }".to_owned()] {
        let mut registry = lenient_registry();
        assert_eq!(registry.register("s", &body(&text)), 1);
        registry.send("PUT /mode/s", &json!({ "mode": "READONLY" }));

        for line in ["POST /subjects/s", "POST /subjects/s?normalize=true", "POST /subjects/s/versions"] {
            assert!(is_explained(&registry, line, &class_of(&text)), "{line}: {text}");
            assert!(!is_explained(&registry, line, &class_of(&(text.clone() + "message Added {}"))));
        }
    }

    let mut registry = lenient_registry();
    assert_eq!(registry.register("s", &body(&events(MAP))), 1);
    assert_eq!(registry.register("s", &class_of(&events(MAP))), 2);
    assert_eq!(registry.send("POST /subjects/s", &class_of(&events(MAP)))["id"], 2);

    for _ in 0..2 {
        assert_eq!(registry.register("s", &body(&events_with_map_last())), 3);
    }
    assert_eq!(registry.send("POST /subjects/s", &class_of(&events_with_map_last()))["id"], 3);
}

#[test]
fn other_place_of_a_map_adds_no_version_that_is_ambiguous_or_forbidden() {
    let mut registry = lenient_registry();
    assert_eq!(registry.register("agreed", &body(&events_with_map_last())), 1);
    assert_eq!(registry.register("agreed", &body(&events(MAP))), 1);

    assert_eq!(registry.register("frozen", &body(&events(MAP))), 2);
    registry.send("PUT /mode/frozen", &json!({ "mode": "READONLY" }));
    assert_eq!(registry.register("frozen", &body(&events_with_map_last())), 2);

    registry.adopt("adopted", 3, &body(&events(MAP)));
    assert_eq!(registry.register("adopted", &body(&events_with_map_last())), 3);
}

#[test]
fn new_group_needs_a_text_that_wire_and_protoc_read() {
    // The columns are the form, the content of a message, and a part of the error.
    let table = "
        text       | optional group G = 1 { map<int32, int32> m = 2; } message N {} |
        descriptor | message N {} optional group G = 1 { optional int32 a = 2; }    |
        descriptor | optional group G = 1 {} message N {}                           | before it
        descriptor | optional group G = 1 [deprecated = true] {}                    | its options
        text       | optional group G = 1 { option deprecated = true; }             | its options
        text       | optional group G = 1 { optional group H = 2 {} }               | plain fields
        text       | optional M m = 1 [features = { message_encoding: DELIMITED }]; | DELIMITED";

    for line in table.trim().lines() {
        let [form, content, reason] = Vec::from_iter(line.split('|').map(str::trim)).try_into().unwrap();
        let text = format!("message M {{ {content} }}");
        let schema = body(&if form == "text" { text } else { protobuf(&text).serialized().unwrap() });

        let mut registry = Registry::new();
        let response = registry.decide("POST /subjects/s/versions", &schema).response;
        assert_eq!(response.status == 200, reason.is_empty(), "{line}: {}", response.body);
        assert!(response.body.contains(reason), "{line}: {}", response.body);

        // A version that is stored keeps its producers.
        registry.send("PUT /config/s", &json!({ "validateNewSchemas": false }));
        assert_eq!(registry.register("s", &schema), 1);
        registry.call("DELETE /config/s");
        assert_eq!(registry.register("s", &schema), 1);
    }
}

#[test]
fn only_a_string_of_proto2_may_be_invalid_utf8() {
    let is_valid = |text| protobuf(text).validate(&[], b"\x0a\x01\xff").is_ok();

    assert!(is_valid("syntax = 'proto2'; message M { optional string a = 1; }"));
    assert!(!is_valid("syntax = 'proto3'; message M { string a = 1; }"));
    assert!(!is_valid("syntax = 'proto3'; message M { repeated string a = 1; string _a = 2; }"));
}

#[test]
fn field_is_printed_as_wire_reads_it() {
    let table = r#"
        int32 a = 1 [(r) = { gte : - 90.0 [ p . x ] : 0x10 }] | [(r) = { gte: -90.0, [p.x]: 16 }]
        int32 a = 1 [(r) = { m < n: 1e+30f; o: 017 > }]       | [(r) = { m: { n: 1e30, o: 15 } }]
        int32 a = 1 [(r) = { s: "\xc3\xa9" '\u00e9\.' }]      | [(r) = { s: "éé." }]
        int32 a = 1 [(r).(p.x) = -inf, (l) = [1, 2,]]         | [(r).(p.x) = -inf, (l) = 1, (l) = 2]
        float a = 1 [default = 3.4e+38]                       | [default = 3.4e38]
        int32 a = 1 [default = "5"]                           | [default = 5]
        bytes a = 1 [default = 007]                           | [default = "007"]"#;

    for line in table.trim().lines() {
        let (field, expected) = line.split_once('|').unwrap();
        let text = protobuf(&format!("message M {{ optional {field}; }}")).text().unwrap();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn schemas_that_confluent_accepts_are_printed() {
    for content in [
        "message M { string user_id = 1; string userId = 2; optional int32 _id = 3; optional int32 id = 4; }",
        "message M { oneof a { int32 a = 1; } }",
        "import 'google/protobuf/descriptor.proto';
         extend google.protobuf.FieldOptions { int32 a = 50000; string b = 50000; }",
        "enum E { LOW = -1; NONE = 0; ZERO = 0; }",
        "message M { reserved 1, 'a'; int32 b = 1; oneof empty {} }",
        "package my-shop; import 'unused.proto'; message M {}",
        "package stream; message map {} message M { stream.map a = 1; repeated.stream.map b = 2; }",
        "import 'confluent/types/decimal.proto'; message M { confluent.type.Decimal a = 1; }",
    ] {
        let text = protobuf(&format!("syntax = 'proto3'; {content}")).text().unwrap();
        assert_eq!(protobuf(&text).text().unwrap(), text);
    }
}

#[test]
fn similar_field_names_keep_the_rules_of_proto3() {
    let schema = protobuf("syntax = 'proto3'; message M { int32 _id = 1; repeated int32 id = 2; }");
    let json = r#"{"_id":0,"id":[7]}"#;

    let mut record = Vec::new();
    schema.encode(json.as_bytes(), None, JsonStyle::Plain, &mut record).unwrap();
    assert_eq!(record, b"\0\x12\x01\x07");
    assert_eq!(schema.decode(&[], &record[1..], JsonStyle::Plain).unwrap(), json);
}

#[test]
fn texts_of_other_printers_are_the_same_schema() {
    let mut registry = Registry::new();
    for fields in [
        "oneof o { int32 a = 1; } int32 b = 2 [(r).min = -1, (r).tags = 'x', deprecated = true];",
        "int32 b = 2 [deprecated = true, (p.r) = { tags : [ 'x' ] min : - 1.0 }]; oneof o { int32 a = 1; }",
    ] {
        let text = format!("syntax = 'proto3'; package p; message M {{ {fields} }}");
        assert_eq!(registry.register("s", &body(&text)), 1);
    }
}

#[test]
fn group_that_is_declared_as_a_message_is_read() {
    let schema = protobuf("message M { optional G g = 1; message G { optional int32 a = 2; } }");
    let payload = b"\x0b\x10\x07\x0c";

    assert_eq!(schema.validate(&[], payload), Ok(()));
    assert_eq!(schema.decode(&[], payload, JsonStyle::Plain).unwrap(), r#"{"g":{"a":7}}"#);
}

#[test]
fn public_imports_pass_on_their_messages() {
    let imports = [("a", "message A {}"), ("b", "import public 'a';"), ("c", "import public 'b';")];

    for (text, name) in [("import 'c'; message M { optional A a = 1; }", "M"), ("import public 'a';", "A")] {
        let mut source = Source::new(SchemaType::Protobuf, text);
        source.imports = imports.map(|(file, text)| (file.to_owned(), text.into())).into();
        assert_eq!(source.parse().unwrap().record_names(&[]), [name]);
    }
}

#[test]
fn enums_may_have_values_with_the_same_name() {
    let text =
        "enum A { X = 1; } enum B { X = 2; } message M { optional A a = 1; optional B b = 2 [default = X]; }";
    let schema = protobuf(text);
    let json = r#"{"a":"X","b":"X"}"#;

    let mut record = Vec::new();
    schema.encode(json.as_bytes(), None, JsonStyle::Plain, &mut record).unwrap();
    assert_eq!(record, b"\0\x08\x01\x10\x02");
    assert_eq!(schema.decode(&[], &record[1..], JsonStyle::Plain).unwrap(), json);

    assert!(parse(SchemaType::Protobuf, &text.replace("= X", "= Y")).is_err());
}

#[test]
fn descriptor_has_the_order_of_the_registry_that_stored_the_text() {
    let mut registry = lenient_registry();
    assert_eq!(registry.register("own", &body(&events(MAP))), 1);
    registry.adopt("adopted", 2, &body(&events(MAP)));

    for (id, expected) in [(1, "Events LabelsEntry Created Deleted"), (2, "Events Created Deleted")] {
        let response = registry.call(&format!("GET /schemas/ids/{id}?format=serialized"));
        let descriptor = protobuf(response["schema"].as_str().unwrap());
        assert_eq!(declarations(&descriptor.text().unwrap()), expected);
    }
}

#[test]
fn class_gets_no_version_in_which_its_index_means_another_message() {
    let mut registry = lenient_registry();
    assert_eq!(registry.register("s", &body(&events(MAP))), 1);
    assert_eq!(registry.register("s", &body(&(events(MAP) + "message Added {}"))), 2);

    let java = events(WRITTEN_OUT);
    let python = protobuf(&java).serialized().unwrap();
    for class in [java, python] {
        assert_eq!(registry.send("POST /subjects/s", &body(&class)), 40403);
        assert_eq!(registry.send("POST /subjects/s/versions", &body(&class)), 409);
    }
}

#[test]
fn class_keeps_the_version_that_an_earlier_ottla_stored_for_it() {
    let events = |map: &str| events(map).replace(" message Deleted { string reason = 1; }", "");
    let mut registry = Registry::new();
    assert_eq!(registry.register("s", &body(&events(MAP))), 1);
    assert_eq!(registry.register("s", &body(&(events(MAP) + "message Added {}"))), 2);

    let python = body(&protobuf(&events(WRITTEN_OUT)).serialized().unwrap());
    assert_eq!(registry.send("POST /subjects/s", &python)["id"], 1);

    // A new version would be incompatible with the second one.
    assert_eq!(registry.register("s", &python), 1);
    let java = registry.send("POST /subjects/s/versions", &body(&events(WRITTEN_OUT)));
    assert_eq!(java["id"], 1);
    assert_eq!(declarations(java["schema"].as_str().unwrap()), "Events Created");

    // In this text, the entry has another position than in the class.
    let map_last = events("").replace("} }", &format!("}} {MAP} }}"));
    assert_eq!(registry.register("other", &body(&map_last)), 3);
    assert_eq!(registry.send("POST /subjects/other", &python), 40403);
}

#[test]
fn group_before_a_message_keeps_its_position_and_its_encoding() {
    let source = protobuf("message M { optional group G = 1 { optional int32 a = 2; } message N {} }");
    let descriptor = source.serialized().unwrap();
    let text = protobuf(&descriptor).text().unwrap();
    assert_eq!(declarations(&text), "M G N");

    let stored = protobuf(&text);
    assert_eq!(stored.serialized().unwrap(), descriptor);

    let mut record = Vec::new();
    stored.encode(br#"{"g":{"a":7}}"#, None, JsonStyle::Plain, &mut record).unwrap();
    assert_eq!(record, b"\0\x0b\x10\x07\x0c");
}

#[test]
fn delimited_encoding_of_an_edition_is_kept_or_refused() {
    // `protoc` made these of `edition = "2023"; message M { M m = 1; }`, with the option in either place.
    let on_field = "CgFlIhwKAU0SFwoBbRgBIAEoCzICLk1CBaoBAigCUgFtYghlZGl0aW9uc3DoBw==";
    let on_file = "CgFlIhUKAU0SEAoBbRgBIAEoCzICLk1SAW1CBZIDAigCYghlZGl0aW9uc3DoBw==";
    let from_java = "option features = { message_encoding: DELIMITED }; message M { optional M m = 1; }";

    let stored = protobuf(&protobuf(on_field).text().unwrap());
    let mut record = Vec::new();
    stored.encode(br#"{"m":{}}"#, None, JsonStyle::Plain, &mut record).unwrap();
    assert_eq!(record, b"\0\x0b\x0c");

    for text in [on_file, from_java] {
        assert!(parse(SchemaType::Protobuf, text).is_err(), "{text}");
    }
}
