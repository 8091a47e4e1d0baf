//! Fuzz targets for the schema registry: the parsers of the three formats, their decoders, and the API.
//!
//! Half of the mutations of a text are syntax errors that reach no further. So the seeds are also assembled
//! from random pieces, which need not fit each other.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::budget::Tenant;
use ottla_protocol::fuzzing::{Random, Target};
use ottla_protocol::time::Timestamp;
use ottla_registry::api::{self, Caller, Request};
use ottla_registry::schema::{JsonStyle, Parsed, Policy, SchemaType, Source};
use ottla_registry::state::State;
use ottla_registry::workers::{Isolation, PoolSize, WorkerPool, Workers};

/// The parsers allocate for their built-in schemas, whatever the input.
const MEMORY_MAX: fn(usize) -> u64 = |size| (64 << 20) + 4_096 * size as u64;

pub const TARGETS: &[Target] = &[
    Target {
        name: "schema-avro",
        run: |input| run(SchemaType::Avro, input),
        seed: |random| with_payload(&avro(random, 3), random),
        memory_max: MEMORY_MAX,
    },
    Target {
        name: "schema-json",
        run: |input| run(SchemaType::Json, input),
        seed: |random| with_payload(&json(random, 3), random),
        memory_max: MEMORY_MAX,
    },
    Target {
        name: "schema-protobuf",
        run: |input| run(SchemaType::Protobuf, input),
        seed: |random| with_payload(&protobuf(random), random),
        memory_max: MEMORY_MAX,
    },
    Target { name: "schema-descriptor", run: run_descriptor, seed: descriptor, memory_max: MEMORY_MAX },
    Target { name: "schema-api", run: run_api, seed: api_seed, memory_max: MEMORY_MAX },
];

static POOL: LazyLock<WorkerPool> = LazyLock::new(|| WorkerPool::new(Isolation::Threads, PoolSize::SMALL));

const DOCUMENTS: [&str; 8] = [
    "{}",
    r#"{"a":1,"b":"x"}"#,
    r#"{"a":{"k":1},"b":[1,2]}"#,
    r#"{"a":"1970-01-01T00:00:00Z","b":null,"c":{"a":[]}}"#,
    r#"{"a":{"@type":"type.googleapis.com/M","a":1}}"#,
    "[[],[1.5],null]",
    r#""-1.5""#,
    "7",
];

/// `input` is a schema, a zero byte and a payload.
fn run(schema_type: SchemaType, input: &[u8]) -> bool {
    let input = &input[..input.len().min(4_096)];
    let (text, payload) = input.split_at(input.iter().position(|byte| *byte == 0).unwrap_or(input.len()));
    exercise(&Source::new(schema_type, String::from_utf8_lossy(text)), payload.get(1..).unwrap_or_default())
}

fn run_descriptor(input: &[u8]) -> bool {
    exercise(
        &Source::new(SchemaType::Protobuf, STANDARD.encode(&input[..input.len().min(4_096)])),
        b"\x0a\x02\x08\x01\x10\x01",
    )
}

/// Runs every operation on a schema and a payload. Returns `true` if the schema parses.
fn exercise(source: &Source, payload: &[u8]) -> bool {
    let Ok(schema) = source.parse() else { return false };
    let _ = (schema.check_defaults(), schema.serialized(), schema.normalized_text(), schema.resolved_text());

    if let Ok(text) = schema.text() {
        let stored = Source::new(source.schema_type, &*text).parse().expect("a stored text parses");
        assert_eq!(stored.text().as_ref(), Ok(&text), "printing is idempotent");
        let _ = stored.read_problems(&schema, Policy::Strict);
    }

    convert(&schema, payload);
    for document in DOCUMENTS.map(str::as_bytes).into_iter().chain([payload]) {
        let mut encoded = Vec::new();
        if schema.encode(document, None, JsonStyle::Plain, &mut encoded).is_ok() {
            // An encoded Protobuf payload starts with one byte for the index of its message, which is
            // skipped.
            convert(&schema, &encoded[usize::from(source.schema_type == SchemaType::Protobuf)..]);
        }
    }
    true
}

fn convert(schema: &Parsed, payload: &[u8]) {
    let _ = schema.validate(&[], payload);
    if let Ok(text) = schema.decode(&[], payload, JsonStyle::Plain) {
        serde_json::from_str::<&serde_json::value::RawValue>(&text).expect("a decoded payload is JSON");
    }
}

fn with_payload(schema: &str, random: &mut Random) -> Vec<u8> {
    let bytes = (0..random.below(24)).map(|_| [0, 1, 2, 4, 8, 10, 16, 18, 0x7f, 0xff][random.below(10)]);
    schema.bytes().chain([0]).chain(bytes).collect()
}

fn pick<'a>(random: &mut Random, choices: &'a str) -> &'a str {
    let choices = Vec::from_iter(choices.split('|'));
    choices[random.below(choices.len())]
}

fn avro(random: &mut Random, depth: usize) -> String {
    let name = format!(r#""name":"{}{}""#, pick(random, "|n.|"), pick(random, "A|B|C|D"));
    match random.below(if depth == 0 { 3 } else { 8 }) {
        0 => format!(r#""{}""#, pick(random, "null|boolean|int|long|float|double|bytes|string|A")),
        1 => format!(r#"{{"type":"enum",{name},"symbols":["X","Y"],"default":"X","aliases":["E"]}}"#),
        2 => format!(
            r#"{{"type":"{}",{name},"size":2,"logicalType":"decimal","precision":40,"scale":{}}}"#,
            pick(random, "fixed|bytes"),
            random.below(41)
        ),
        3 => format!(r#"{{"type":"array","items":{}}}"#, avro(random, depth - 1)),
        4 => format!(r#"{{"type":"map","values":{}}}"#, avro(random, depth - 1)),
        5 => format!(r#"["null",{}]"#, avro(random, depth - 1)),
        _ => {
            let [a, b, default] =
                [avro(random, depth - 1), avro(random, depth - 1), DOCUMENTS[random.below(8)].to_owned()];
            format!(
                r#"{{"type":"record",{name},"fields":[{{"name":"a","type":{a}}},{{"name":"b","type":{b},"default":{default}}}]}}"#
            )
        }
    }
}

fn json(random: &mut Random, depth: usize) -> String {
    let keyword = |random: &mut Random| {
        match random.below(if depth == 0 { 2 } else { 5 }) {
        0 => pick(random, r#""type":"object"|"type":["array","null"]|"enum":[1,"x"]|"multipleOf":0.5|"required":["a"]|"uniqueItems":true"#).to_owned(),
        1 => pick(random, r##""$ref":"#"|"$id":"a.json"|"$anchor":"x"|"$ref":"#/not"|"pattern":"^\\d+\\cA[\\w-]"|"format":"uri"|"format":"date-time"|"$schema":"2020-12"|"$schema":"draft-04""##).to_owned(),
        2 => format!(r#""{}":{}"#, pick(random, "not|if|then|items|contains|additionalProperties|unevaluatedItems|propertyNames"), json(random, depth - 1)),
        3 => format!(r#""{}":[{},{}]"#, pick(random, "allOf|anyOf|oneOf|prefixItems"), json(random, depth - 1), json(random, 0)),
        _ => format!(r#""{}":{{"a":{}}}"#, pick(random, "properties|patternProperties|dependencies"), json(random, depth - 1)),
    }
    };
    format!("{{{}}}", Vec::from_iter((0..random.below(4)).map(|_| keyword(random))).join(","))
}

/// Generates a Protobuf file whose message `M` has three random fields. It need not be valid.
fn protobuf(random: &mut Random) -> String {
    let (syntax, label) = [("proto3", ""), ("proto2", "optional")][random.below(2)];
    let mut fields = String::new();
    for (name, number) in [("a", 1), ("b", 2), ("c", 3)] {
        let kind = pick(
            random,
            "int32|sint64|fixed32|double|bool|string|bytes|M|E|M.N|google.protobuf.Any|google.protobuf.Value|google.protobuf.Timestamp",
        );
        let option = pick(
            random,
            "||||||| [packed = true]| [default = 1]| [json_name = 'b']| [(confluent.field_meta) = { params: { key: 'a' value: '\\u00e9' } }]",
        );
        fields += &match random.below(8) {
            0 => format!("map<{}, {kind}> {name} = {number};", pick(random, "string|bool|sint32")),
            1 => format!("repeated {kind} {name} = {number}{option};"),
            2 => format!("oneof o{name} {{ {kind} {name} = {number}; }}"),
            3 if !label.is_empty() => {
                format!("optional group G{name} = {number} {{ required {kind} a = 1; }}")
            }
            _ => format!("{label} {kind} {name} = {number}{option};"),
        };
    }

    let imports =
        ["any", "struct", "timestamp"].map(|name| format!("import 'google/protobuf/{name}.proto';")).concat();
    let rest = pick(
        random,
        "||service S { rpc R (M) returns (stream M); }|extend M { optional E x = 100; }|option java_package = 'x';",
    );
    let ranges = if label.is_empty() { "reserved 9, 10 to 20;" } else { "extensions 100 to max;" };
    format!(
        "syntax = '{syntax}'; {imports} message M {{ {fields} {ranges} message N {{}} }} enum E {{ X = 0; Y = 1; }} {rest}"
    )
}

fn descriptor(random: &mut Random) -> Vec<u8> {
    loop {
        if let Ok(schema) = Source::new(SchemaType::Protobuf, protobuf(random)).parse() {
            return schema.serialized().and_then(|text| STANDARD.decode(text).ok()).unwrap_or_default();
        }
    }
}

/// Each line of `input` is a request. The state must accept every record that the API writes.
fn run_api(input: &[u8]) -> bool {
    let mut state = State::default();
    let text = String::from_utf8_lossy(&input[..input.len().min(4_096)]);
    let caller = Caller {
        user: "u".into(),
        is_allowed: &|_, _, _| true,
        cluster_id: "c",
        recovery_count: 0,
        start_on_copy: None,
        now: Timestamp(0),
        memory_max: 1 << 20,
        read_only_reason: &|| None,
        validates_payloads: &|_| true,
    };
    let workers = Workers::new(&POOL, Tenant::Unknown);

    for line in text.lines() {
        let mut parts = line.splitn(3, ' ').map(str::to_owned);
        let [method, path, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
        for record in api::decide(&state, &Request { method, path, body }, &caller, &workers).records {
            state.replay(&record.key, record.value.as_deref(), &record.user).expect("the record is valid");
        }

        // The line is also replayed as a stored record, with a tab between its key and its value.
        let _ = state.replay(
            line.split('\t').next().unwrap_or_default().as_bytes(),
            line.split('\t').nth(1).map(str::as_bytes),
            "",
        );
    }
    state.version_count() > 0
}

/// Generates eight lines for [`run_api`]: mostly requests, and some stored records.
fn api_seed(random: &mut Random) -> Vec<u8> {
    let line = |random: &mut Random| {
        let subject = pick(random, "a|b|:.c:a|:.:a|:.c:");
        let schema = serde_json::json!(avro(random, 1));
        let more = pick(
            random,
            r#"||,"id":3,"version":2|,"metadata":{"properties":{"a":"b"}}|,"references":[{"name":"A","subject":"a","version":1}]"#,
        );
        match random.below(9) {
            0 => format!(
                "DELETE /subjects/{subject}{}",
                pick(random, "|?permanent=true|/versions/1|/versions/1?permanent=true")
            ),
            1 => {
                format!(r#"PUT /mode/{subject}?force=true {{"mode":"{}"}}"#, pick(random, "IMPORT|READWRITE"))
            }
            2 => format!(
                "PUT /config/{subject} {}",
                pick(
                    random,
                    r#"{"alias":"b"}|{"compatibility":"FULL_TRANSITIVE"}|{"compatibilityGroup":"a"}"#
                )
            ),
            3 => format!(
                "GET {}",
                pick(
                    random,
                    "/schemas?latestOnly=true|/schemas/ids/1/versions|/subjects/a/metadata?key=a&value=b|/contexts"
                )
            ),
            4 => format!(
                "{{\"keytype\":\"{}\",\"subject\":\"{subject}\",\"version\":1}}\t{{\"id\":2,\"version\":1,\"schema\":{schema}}}",
                pick(random, "SCHEMA|DELETE_SUBJECT|CLEAR_SUBJECT|CONFIG|NOOP")
            ),
            _ => format!(r#"POST /subjects/{subject}/versions {{"schema":{schema}{more}}}"#),
        }
    };
    Vec::from_iter((0..8).map(|_| line(random))).join("\n").into_bytes()
}
