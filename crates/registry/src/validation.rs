//! The check of produced records against the registered schemas (`ottla.value.schema.validation`).
//!
//! Schema ids are checked here. Whatever needs a parsed schema is collected, and passed to the workers for
//! many records at once.

use std::collections::BTreeMap;

use ottla_metadata::config::schemas::{FieldRule, SchemaRules, SubjectStrategy, ValidationLevel, Verdict};
use ottla_protocol::record::RecordView;
use ottla_protocol::record::validate::RejectedRecord;

use crate::framing::{Framed, Part, SchemaId};
use crate::record::Version;
use crate::schema::Fault;
use crate::state::State;
use crate::workers::{self, WorkError, Workers};

/// Maximum number of records whose payloads are collected before they are checked.
const PENDING_COUNT_MAX: usize = 4_096;

/// Checks the records of one batch. Null keys and values always pass. The verdict names the first record that
/// fails.
///
/// If the rules need only ids, this neither calls `workers` nor blocks.
#[must_use]
pub fn check(
    state: &State,
    rules: &SchemaRules,
    records: &mut dyn Iterator<Item = RecordView<'_>>,
    workers: &dyn Fn() -> Workers,
) -> Verdict {
    let workers = if rules.needs_only_ids() { None } else { Some(workers().with_timeout(workers::TIMEOUT)) };
    let mut checkers = [(Part::Key, rules.key), (Part::Value, rules.value)].map(|(part, rule)| Checker {
        state,
        topic: &rules.topic,
        part,
        rule,
        last_id: None,
        pending: BTreeMap::new(),
    });

    let mut records = records.zip(0..).peekable();
    while records.peek().is_some() {
        // The ids of a group of records are checked first, up to the first failure.
        let mut first_failure = records.by_ref().take(PENDING_COUNT_MAX).find_map(|(record, index)| {
            checkers.iter_mut().find_map(|checker| checker.add(&record, index).err())
        });

        // The payload of an earlier record may fail too, and the verdict then names that record.
        if let Some(workers) = &workers {
            for checker in &mut checkers {
                checker.check_pending(workers, &mut first_failure);
            }
        }

        if let Some(failure) = first_failure {
            return failure.into_verdict();
        }
    }
    Verdict::Valid
}

/// A key or a value that has not passed.
struct Failure {
    /// The index of its record in the batch.
    index: i32,
    part: Part,
    rejection: Rejection,
}

/// The kind of a failure, with the end of a sentence about the key or the value.
enum Rejection {
    /// A later state may have the schema.
    Unknown(String),
    Invalid(String),
    /// No worker has checked it.
    Unchecked(String),
}

impl Failure {
    fn into_verdict(self) -> Verdict {
        let describe =
            |reason| format!("the {} of record {} in the batch {reason}", self.part.name(), self.index);
        let reject = |reason| RejectedRecord { batch_index: self.index, message: describe(reason) };

        match self.rejection {
            Rejection::Unknown(reason) => Verdict::Unknown(reject(reason)),
            Rejection::Invalid(reason) => Verdict::Invalid(reject(reason)),
            Rejection::Unchecked(reason) => Verdict::Unchecked(describe(reason)),
        }
    }
}

impl Rejection {
    fn of_error(id: SchemaId, error: WorkError) -> Self {
        match error {
            WorkError::Schema(fault) => Self::Invalid(format!("has the unusable schema {id}: {fault}")),
            WorkError::Input(fault) if fault.is_limit => {
                Self::Invalid(format!("is too costly to check with the schema {id}: {fault}"))
            }
            WorkError::Input(fault) => Self::Invalid(format!("does not match the schema {id}: {fault}")),
            WorkError::Unavailable(reason) => Self::Unchecked(format!("was not checked: {reason}")),
        }
    }
}

/// The check of the keys or of the values of one batch.
struct Checker<'a> {
    state: &'a State,
    topic: &'a str,
    part: Part,
    rule: FieldRule,
    /// The last id that was found, with its version.
    last_id: Option<(SchemaId, &'a Version)>,
    /// By schema id and the indexes of a Protobuf message.
    pending: BTreeMap<(SchemaId, Vec<usize>), Pending<'a>>,
}

/// The fields of one schema and message that a worker has yet to check. There is at least one.
struct Pending<'a> {
    version: &'a Version,
    /// The index in the batch of each payload's record, in ascending order.
    record_indexes: Vec<i32>,
    payloads: Vec<&'a [u8]>,
}

impl<'a> Checker<'a> {
    /// Checks the schema id of a record, and keeps its payload if the rule needs more.
    fn add(&mut self, record: &RecordView<'a>, index: i32) -> Result<(), Failure> {
        if self.rule.level == ValidationLevel::None {
            return Ok(());
        }
        let field = if self.part == Part::Key { record.key } else { record.value };
        let Some(field) = field else { return Ok(()) };

        // The record's last header of this name may have the schema id instead.
        let name = self.part.header().as_bytes();
        let header = record.headers.into_iter().filter(|header| header.key == name).last();
        let framed = Framed::parse(field, header.and_then(|header| header.value));

        self.add_framed(framed, index).map_err(|rejection| Failure { index, part: self.part, rejection })
    }

    /// Finds the version that a field names, and adds the payload to `pending` if a worker must check it.
    fn add_framed(&mut self, framed: Option<Framed<'a>>, index: i32) -> Result<(), Rejection> {
        let Some(framed) = framed else {
            return Err(Rejection::Invalid(format!(
                "has no schema id, which the topic {} requires: use a serializer, or `ottla produce --schema`",
                self.topic
            )));
        };

        // With the other strategies, the subject depends on the record's name, which only a worker can find.
        // So any subject passes here, and `check_record_names` checks the subject later.
        let id = framed.id;
        let version = match self.last_id {
            Some((last_id, version)) if last_id == id => version,
            _ if self.rule.strategy == SubjectStrategy::Topic => {
                self.find(id, &self.part.subject(self.topic))?
            }
            _ => self.find(id, "")?,
        };
        self.last_id = Some((id, version));

        if self.rule.needs_only_id() {
            return Ok(());
        }

        let malformed = |fault: Fault| Rejection::of_error(id, WorkError::Input(fault));
        let (message_indexes, payload) = framed.payload(version.schema.schema_type).map_err(malformed)?;
        let empty = Pending { version, record_indexes: Vec::new(), payloads: Vec::new() };
        let pending = self.pending.entry((id, message_indexes)).or_insert(empty);
        pending.record_indexes.push(index);
        pending.payloads.push(payload);
        Ok(())
    }

    /// Checks the pending fields that precede `first_failure`, and replaces that if one of them fails.
    fn check_pending(&mut self, workers: &Workers, first_failure: &mut Option<Failure>) {
        // In the order of their first records, so that a failure spares the work for most later ones.
        let mut groups = Vec::from_iter(std::mem::take(&mut self.pending));
        groups.sort_unstable_by_key(|(_, pending)| pending.record_indexes[0]);

        for ((id, message_indexes), mut pending) in groups {
            let end = first_failure.as_ref().map_or(i32::MAX, |failure| failure.index);
            let count = pending.record_indexes.partition_point(|index| *index < end);
            if count == 0 {
                return;
            }
            pending.record_indexes.truncate(count);
            pending.payloads.truncate(count);

            if let Err(failure) = self.check_group(workers, id, &message_indexes, pending) {
                *first_failure = Some(failure);
            }
        }
    }

    /// Has the workers check the fields of one schema and message. A failure of the schema or of its subject
    /// is reported for the group's first record.
    fn check_group(
        &self,
        workers: &Workers,
        id: SchemaId,
        message_indexes: &[usize],
        Pending { version, record_indexes, payloads }: Pending<'_>,
    ) -> Result<(), Failure> {
        let failure = |index, rejection| Failure { index, part: self.part, rejection };
        let work_failure = |index, error| failure(index, Rejection::of_error(id, error));
        let first = record_indexes[0];

        let schema = self.state.source(version.context(), &version.schema);
        let schema = schema.map_err(|fault| work_failure(first, WorkError::Schema(fault)))?;

        if self.rule.strategy != SubjectStrategy::Topic {
            let names =
                workers.record_names(&schema, message_indexes).map_err(|error| work_failure(first, error))?;
            self.check_record_names(id, names).map_err(|rejection| failure(first, rejection))?;
        }

        // A correct payload may not match its schema if a rule has changed it, for example by encrypting it.
        if self.rule.level == ValidationLevel::Payload && !version.schema.prevents_validation() {
            let mut outputs = workers.validate(&schema, message_indexes, payloads);
            for index in record_indexes {
                outputs.next_output().map_err(|error| work_failure(index, self.without_secrets(error)))?;
            }
        }
        Ok(())
    }

    /// Removes the fields and values that `error` quotes from the schema, unless its subject is the topic's.
    /// With subjects that are named after records, a producer can name any id, also one that it may not read.
    fn without_secrets(&self, error: WorkError) -> WorkError {
        match error {
            WorkError::Input(fault) if self.rule.strategy == SubjectStrategy::Record && !fault.is_limit => {
                WorkError::Input(Fault::new("the topic does not own that schema, so the field is not named"))
            }
            error => error,
        }
    }

    /// Errors: the schema is in no subject that the strategy derives from one of the record's possible names.
    fn check_record_names(&self, id: SchemaId, names: Vec<String>) -> Result<(), Rejection> {
        if names.is_empty() {
            return Err(Rejection::Invalid(format!("has the schema {id}, which names no record")));
        }

        let is_prefixed = self.rule.strategy == SubjectStrategy::TopicRecord;
        for name in names {
            let subject = if is_prefixed { format!("{}-{name}", self.topic) } else { name };
            if self.find(id, &subject).is_ok() {
                return Ok(());
            }
        }

        // The message omits the name, which may be a secret of another topic.
        Err(Rejection::Unknown(format!(
            "has the schema {id}, which is not in the subject of its record name"
        )))
    }

    /// Returns a live version of `subject`, or of any subject if that is empty.
    fn find(&self, id: SchemaId, subject: &str) -> Result<&'a Version, Rejection> {
        let found = match self.rule.strategy {
            SubjectStrategy::Topic => self.state.live_for_record(id, subject),
            // A deserializer does not know the subject yet, so it searches no other context.
            _ => self.state.live_with_schema(id, subject),
        };

        let subject = if subject.is_empty() { "any subject" } else { subject };
        found.ok_or_else(|| {
            Rejection::Unknown(format!("has the schema id {id}, which is not a version of {subject}"))
        })
    }
}
