//! The check of produced records against the registered schemas (`ottla.value.schema.validation`).

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::schemas::{FieldRule, SchemaRules, SubjectStrategy, ValidationLevel, Verdict};
use ottla_protocol::record::RecordView;
use ottla_protocol::record::validate::RejectedRecord;

use crate::framing::{Framed, Part, SchemaId};
use crate::record::Version;
use crate::schema::{Fault, Fuel, Parsed};
use crate::state::State;
use crate::subject::DEFAULT_CONTEXT;

/// Checks the records of one batch, which have `size` bytes. Null keys and values always pass.
#[must_use]
pub fn check(
    state: &State,
    rules: &SchemaRules,
    records: &mut dyn Iterator<Item = RecordView<'_>>,
    size: usize,
) -> Verdict {
    let checker =
        |part, rule| Checker { state, topic: &rules.topic, part, rule, last: None, parsed: BTreeMap::new() };
    let mut key = checker(Part::Key, rules.key);
    let mut value = checker(Part::Value, rules.value);
    let mut fuel = [Fuel::for_request(), Fuel::for_payloads(size)];
    for (record, batch_index) in records.zip(0..) {
        for (checker, field) in [(&mut key, record.key), (&mut value, record.value)] {
            let Some(field) = field.filter(|_| checker.rule.level != ValidationLevel::None) else { continue };
            let mut headers =
                record.headers.into_iter().filter(|it| it.key == checker.part.header().as_bytes());
            let header = headers.next().map(|first| headers.last().unwrap_or(first)).and_then(|it| it.value);
            let framed = Framed::parse(field, header);
            if framed.is_some_and(|it| Some(it.id) == checker.last) {
                continue;
            }
            let Err(rejection) = checker.check(framed, &mut fuel) else { continue };
            let reject = |reason| RejectedRecord {
                batch_index,
                message: format!("the {} of record {batch_index} in the batch {reason}", checker.part.name()),
            };
            return match rejection {
                Rejection::Unknown(reason) => Verdict::Unknown(reject(reason)),
                Rejection::Invalid(reason) => Verdict::Invalid(reject(reason)),
            };
        }
    }
    Verdict::Valid
}

enum Rejection {
    /// A later state may have the schema.
    Unknown(String),
    Invalid(String),
}

/// The check of the keys or of the values of one batch.
struct Checker<'a> {
    state: &'a State,
    topic: &'a str,
    part: Part,
    rule: FieldRule,
    /// The last accepted id, if the id alone decides.
    last: Option<SchemaId>,
    parsed: BTreeMap<SchemaId, Arc<Parsed>>,
}

impl<'a> Checker<'a> {
    /// `fuel` is that for parsing, and that for the payloads.
    fn check(
        &mut self,
        framed: Option<Framed<'_>>,
        [parsing, fuel]: &mut [Fuel; 2],
    ) -> Result<(), Rejection> {
        let framed = framed.ok_or_else(|| {
            Rejection::Invalid(format!(
                "has no schema id, which the topic {} requires: use a serializer, or `ottla produce --schema`",
                self.topic
            ))
        })?;
        let id = framed.id;
        let by_topic = self.rule.strategy == SubjectStrategy::Topic;
        if self.rule.needs_only_id() {
            self.find(id, &self.part.subject(self.topic))?;
            self.last = Some(id);
            return Ok(());
        }
        let mismatch = |fault: Fault| Rejection::Invalid(format!("does not match the schema {id}: {fault}"));
        if !self.parsed.contains_key(&id) {
            let version =
                self.find(id, &if by_topic { self.part.subject(self.topic) } else { String::new() })?;
            let parsed = self.state.source(DEFAULT_CONTEXT, &version.schema).and_then(|it| it.parse(parsing));
            let parsed =
                parsed.map_err(|it| Rejection::Invalid(format!("has the unusable schema {id}: {it}")))?;
            self.parsed.insert(id, parsed);
        }
        let parsed = &self.parsed[&id];
        let (indexes, payload) = framed.payload(parsed.schema_type()).map_err(mismatch)?;
        if !by_topic {
            let name = parsed.record_name(&indexes).filter(|name| !name.is_empty());
            let name = name
                .ok_or_else(|| Rejection::Invalid(format!("has the schema {id}, which names no record")))?;
            let is_prefixed = self.rule.strategy == SubjectStrategy::TopicRecord;
            let subject = if is_prefixed { format!("{}-{name}", self.topic) } else { name };
            // The name may be a secret of another topic.
            self.find(id, &subject).map_err(|_| {
                Rejection::Unknown(format!(
                    "has the schema {id}, which is not in the subject of its record name"
                ))
            })?;
        }
        if self.rule.level == ValidationLevel::Payload {
            parsed.validate(&indexes, payload, fuel).map_err(mismatch)?;
        }
        Ok(())
    }

    /// Returns a live version of `subject`, or of any subject if that is empty.
    fn find(&self, id: SchemaId, subject: &str) -> Result<&'a Version, Rejection> {
        let found =
            self.state.with_schema(id, subject).find(|it| !it.is_deleted && it.context() == DEFAULT_CONTEXT);
        let subject = if subject.is_empty() { "any subject" } else { subject };
        found.ok_or_else(|| {
            Rejection::Unknown(format!("has the schema id {id}, which is not a version of {subject}"))
        })
    }
}
