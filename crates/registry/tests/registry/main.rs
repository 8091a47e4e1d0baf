//! Tests of the registry's state machine and formats.

mod access;
mod adopted;
mod api;
mod attributes;
mod audit;
mod avro_texts;
mod contexts;
mod external;
mod hostile;
mod import;
mod java_serializers;
mod json_rules;
mod json_trees;
mod json_validation;
mod log;
mod lost_ids;
mod memory;
mod payloads;
mod protobuf_clients;
mod protobuf_rules;
mod topic_subjects;
mod values;

use std::sync::LazyLock;

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::schemas::{FieldRule, SchemaRules, SubjectStrategy, ValidationLevel, Verdict};
use ottla_protocol::budget::Tenant;
use ottla_protocol::record::RecordView;
use ottla_protocol::record::records::Headers;
use ottla_protocol::time::Timestamp;
use ottla_registry::api::{Caller, Decision, Request, StartOnCopy, decide};
use ottla_registry::record::Record;
use ottla_registry::schema::{Fault, Parsed, SchemaType, Source};
use ottla_registry::state::State;
use ottla_registry::workers::{Isolation, PoolSize, WorkerPool, Workers};
use serde_json::{Value, json};

static POOL: LazyLock<WorkerPool> = LazyLock::new(|| WorkerPool::new(Isolation::Threads, PoolSize::SMALL));

type Rights = fn(AclOperation, ResourceType, &str) -> bool;

/// A registry on a log in memory.
#[derive(Clone)]
struct Registry {
    state: State,
    log: Vec<Record>,
    user: &'static str,
    rights: Rights,
    cluster_id: &'static str,
    recovery_count: i64,
    start_on_copy: Option<StartOnCopy>,
    now: Timestamp,
    memory_max: usize,
    read_only_reason: Option<&'static str>,
}

impl Registry {
    fn new() -> Self {
        Self {
            state: State::default(),
            log: Vec::new(),
            user: "admin",
            rights: |_, _, _| true,
            cluster_id: "c",
            recovery_count: 0,
            start_on_copy: None,
            now: Timestamp(0),
            memory_max: 1 << 30,
            read_only_reason: None,
        }
    }

    /// `line` is a method and a path.
    fn decide(&self, line: &str, body: &Value) -> Decision {
        let (method, path) = line.split_once(' ').unwrap();
        let caller = Caller {
            user: self.user.into(),
            is_allowed: &self.rights,
            cluster_id: self.cluster_id,
            recovery_count: self.recovery_count,
            start_on_copy: self.start_on_copy,
            now: self.now,
            memory_max: self.memory_max,
            read_only_reason: &|| self.read_only_reason.map(str::to_owned),
            validates_payloads: &|topic| topic == "validated",
        };
        decide(
            &self.state,
            &Request { method: method.into(), path: path.into(), body: body.to_string() },
            &caller,
            &Workers::new(&POOL, Tenant::Unknown),
        )
    }

    fn replay(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.state.replay(&record.key, record.value.as_deref(), &record.user).unwrap();
            self.log.push(record);
        }
    }

    /// Returns the response, or only its `error_code`.
    fn send(&mut self, line: &str, body: &Value) -> Value {
        let Decision { response, records, .. } = self.decide(line, body);
        self.replay(records);
        let mut value: Value = serde_json::from_str(&response.body).unwrap_or(response.body.into());
        if response.status == 200 { value } else { value["error_code"].take() }
    }

    fn call(&mut self, line: &str) -> Value {
        self.send(line, &Value::Null)
    }

    /// Returns the id, or the `error_code`.
    fn register(&mut self, subject: &str, body: &Value) -> Value {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), body);
        response.get("id").cloned().unwrap_or(response)
    }

    /// Adds the first version of a subject as another registry writes it.
    fn adopt(&mut self, subject: &str, id: i32, body: &Value) {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1 });
        let mut value = body.clone();
        value["id"] = id.into();
        self.replay([Record {
            key: key.to_string().into(),
            value: Some(value.to_string().into()),
            user: "".into(),
        }]);
    }

    /// Returns `true` if `value` passes the validation of payloads.
    fn accepts(&self, topic: &str, value: &[u8]) -> bool {
        self.accepts_with_headers(topic, value, &Headers::default())
    }

    fn accepts_with_headers(&self, topic: &str, value: &[u8], headers: &Headers) -> bool {
        matches!(self.verdict(topic, value, headers, SubjectStrategy::Topic), Verdict::Valid)
    }

    fn verdict(&self, topic: &str, value: &[u8], headers: &Headers, strategy: SubjectStrategy) -> Verdict {
        let rule = FieldRule { level: ValidationLevel::Payload, strategy };
        let rules = SchemaRules { topic: topic.into(), key: rule, value: rule };
        let record = RecordView {
            size_bytes: 0,
            attributes: 0,
            timestamp_delta: 0,
            offset_delta: 0,
            key: None,
            value: Some(value),
            headers: headers.iter(),
        };

        let workers = || Workers::new(&POOL, Tenant::Unknown);
        ottla_registry::validation::check(&self.state, &rules, &mut std::iter::once(record), &workers)
    }

    /// Returns a client that reads the present state.
    fn client(&self) -> ottla_registry::Registry {
        let registry = self.clone();
        ottla_registry::Registry::new(move |request| {
            let decision = registry.decide(&format!("GET {}", request.path), &Value::Null);
            Box::pin(std::future::ready(decision.response))
        })
    }

    /// Returns a registry that has replayed this one's log after its compaction.
    fn after_compaction(&self) -> Self {
        let is_last =
            |(index, record): &(usize, &Record)| self.log[index + 1..].iter().all(|it| it.key != record.key);
        let kept = self.log.iter().enumerate().filter(is_last).filter(|(_, it)| it.value.is_some());
        let mut registry = Self { state: State::default(), log: Vec::new(), ..*self };
        registry.replay(kept.map(|(_, record)| record.clone()));
        registry
    }
}

/// Returns the body for an Avro record with these fields: `name`, or `name?` for one with a default.
fn record(fields: &str) -> Value {
    let field = |name: &str| match name.strip_suffix('?') {
        Some(name) => json!({ "name": name, "type": "int", "default": 0 }),
        None => json!({ "name": name, "type": "int" }),
    };
    let fields: Value = fields.split_whitespace().map(field).collect();
    json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() })
}

fn parse(schema_type: SchemaType, text: &str) -> Result<Parsed, Fault> {
    Source::new(schema_type, text).parse()
}
