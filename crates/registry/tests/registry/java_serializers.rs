//! A replay of the requests and records of Confluent's Java serializers 8.3.1, for schemas of our own. The
//! serializers are not on Maven Central, so `compat` cannot run them.
//!
//! Each paragraph of `java_serializers.tsv` is a title and the steps of one producer of the topic `t`:
//!
//! | step | columns | expectation |
//! |---|---|---|
//! | `setup` | method and path, body | This request of an administrator succeeds. |
//! | `request` | the same | This request of the serializer succeeds. |
//! | `version` | number | The last response names this version. |
//! | `rule` | name | The last response has this rule, and the schema, without which Java ignores rules. |
//! | `record` | header, value, Protobuf message, JSON | It is valid, and is read as this message and JSON. |
//!
//! Bytes are in hexadecimal, where `<id>` and `<guid>` stand for those of the last response. An absent column
//! is `-`. A record without JSON must not be decoded, because it is encrypted or ambiguous
//! (docs/design/schemas.md#protobuf).

use ottla_protocol::budget::Tenant;
use ottla_protocol::record::RecordHeader;
use ottla_protocol::record::records::Headers;
use ottla_registry::framing::{Framed, Part};
use ottla_registry::schema::{JsonStyle, SchemaType};
use ottla_registry::workers::Workers;
use ottla_registry::{Decoder, Guessing, RecordFields};
use serde_json::Value;

use crate::{POOL, Registry};

#[tokio::test]
async fn java_avro_serializer_is_understood() {
    replay_all("Avro:").await;
}

#[tokio::test]
async fn java_protobuf_serializer_is_understood() {
    replay_all("Protobuf:").await;
}

#[tokio::test]
async fn java_json_schema_serializer_is_understood() {
    replay_all("JSON Schema:").await;
}

async fn replay_all(title_prefix: &str) {
    let mut paragraphs = Vec::from_iter(include_str!("java_serializers.tsv").split("\n\n"));
    paragraphs.retain(|paragraph| paragraph.starts_with(title_prefix));
    assert!(!paragraphs.is_empty(), "no title starts with {title_prefix}");

    for paragraph in paragraphs {
        let (title, steps) = paragraph.split_once('\n').unwrap();
        let mut replay = Replay { title, registry: Registry::new(), response: Value::Null };
        for step in steps.lines() {
            replay.step(step).await;
        }
    }
}

/// The state of one paragraph.
struct Replay {
    title: &'static str,
    registry: Registry,
    /// The body of the last response.
    response: Value,
}

impl Replay {
    async fn step(&mut self, step: &str) {
        let title = self.title;
        let columns = Vec::from_iter(step.split('\t').map(|column| (column != "-").then_some(column)));

        match columns[..] {
            [Some("setup" | "request"), Some(line), Some(body)] => {
                let decision = self.registry.decide(line, &json(body));
                assert_eq!(decision.response.status, 200, "{title}: {line}: {}", decision.response.body);
                self.response = json(&decision.response.body);
                self.registry.replay(decision.records);
            }
            [Some("version"), Some(number)] => assert_eq!(self.response["version"], json(number), "{title}"),
            [Some("rule"), Some(name)] => {
                assert_eq!(self.response["ruleSet"]["domainRules"][0]["name"], name, "{title}");
                assert!(self.response["schema"].is_string(), "{title}");
            }
            [Some("record"), header, Some(value), message, text] => {
                let header = header.map(|column| self.bytes(column));
                let header = header.as_deref();
                let value = self.bytes(value);

                assert!(self.is_valid(header, &value), "{title}: {step}");
                assert_eq!(self.decode(header, &value).await, text.map(json), "{title}: {step}");
                if let Some(message) = message {
                    assert_eq!(self.message_in_java(header, &value), message, "{title}");
                }
            }
            _ => panic!("{title}: malformed step: {step}"),
        }
    }

    fn bytes(&self, column: &str) -> Vec<u8> {
        let id = format!("{:08x}", self.response["id"].as_u64().unwrap());
        let guid = self.response["guid"].as_str().unwrap().replace('-', "");
        let hex = column.replace("<id>", &id).replace("<guid>", &guid);

        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    fn is_valid(&self, header: Option<&[u8]>, value: &[u8]) -> bool {
        let key = Part::Value.header().as_bytes();
        let headers = Headers::from_iter(header.map(|bytes| RecordHeader { key, value: Some(bytes) }));
        self.registry.accepts_with_headers("t", value, &headers)
    }

    async fn decode(&self, header: Option<&[u8]>, value: &[u8]) -> Option<Value> {
        let workers = Workers::new(&POOL, Tenant::Unknown);
        let mut decoder = Decoder::new(self.registry.client(), workers, Guessing::Off, JsonStyle::Plain);

        let fields = RecordFields { topic: "t", key: None, value: Some(value), header };
        let shown = decoder.decode(Part::Value, fields).await.ok()??;
        Some(json(&shown.text))
    }

    /// Returns the message that Java's deserializer takes a record for. It counts the `message` declarations
    /// of the returned text. This relies on the text's indentation, to be independent of Ottla's parser.
    fn message_in_java(&mut self, header: Option<&[u8]>, value: &[u8]) -> String {
        let (mut indexes, _) = Framed::parse(value, header).unwrap().payload(SchemaType::Protobuf).unwrap();
        if indexes.is_empty() {
            indexes.push(0);
        }

        let schema = self.registry.call(&format!("GET /schemas/ids/{}?subject=t-value", self.response["id"]));
        let mut lines = schema["schema"].as_str().unwrap().lines();

        let mut names = vec!["shop"];
        for (depth, index) in indexes.into_iter().enumerate() {
            let indent = "  ".repeat(depth);
            let scope = lines.by_ref().take_while(|line| line.is_empty() || line.starts_with(&indent));
            let mut declarations =
                scope.filter_map(|line| line.strip_prefix(&indent)?.strip_prefix("message "));
            names.push(declarations.nth(index).unwrap_or("(none)").trim_end_matches(" {"));
        }
        names.join(".")
    }
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}
