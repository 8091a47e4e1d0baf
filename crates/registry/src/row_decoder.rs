//! The values of a topic as the rows of its table (docs/design/copies.md#tables).
//!
//! A row is written once, so an outage must never be taken for a bad record. Every result here is final, and
//! every error means that the caller must wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_metadata::config::schemas::SubjectStrategy;
use ottla_metadata::config::tables::AWAIT_SCHEMAS;
use ottla_table::{Decoded, EncodedValue, RowType};

use crate::api::Code;
use crate::client::{Registry, RegistryError};
use crate::framing::{Framed, Part, SchemaId};
use crate::schema::{Fault, SchemaType};
use crate::topic_subjects::TopicSubjects;
use crate::workers::{HashedSource, WorkError, Workers};

/// Size in bytes of the known schemas and their types, above which they are forgotten.
const CACHE_SIZE_MAX: usize = 4 << 20;
/// Estimated bytes of a schema or a type, beyond its texts.
const ENTRY_SIZE: usize = 1 << 10;
/// Time for which the absence of the topic's subject is remembered.
const SUBJECT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a call takes no further value, so that the table's other work and other tables go on.
const CALL_TIME_MAX: Duration = Duration::from_millis(250);

/// A schema, and the indexes of a Protobuf message.
type MessageType = (SchemaId, Vec<usize>);

/// The decoder of one topic's values.
pub struct RowDecoder {
    /// The subjects whose schemas become columns.
    subjects: TopicSubjects,
    schemas: BTreeMap<SchemaId, HashedSource>,
    /// The types of rows, by message type and variant. A worker names the variant in the first byte of its
    /// output.
    row_types: BTreeMap<(MessageType, u8), Arc<RowType>>,
    /// Estimated bytes of `schemas` and `row_types`.
    cache_size: usize,
    /// Number of row types that were ever created.
    row_type_count: u64,
    /// The last check of whether `TOPIC-value` exists.
    subject_check: Option<SubjectCheck>,
    /// Maximum number of values that the next call decodes. See [`Self::adapt_window`].
    window: usize,
}

/// A check of whether the topic's subject has a live version.
#[derive(Clone, Copy)]
struct SubjectCheck {
    checked_at: Instant,
    exists: bool,
}

/// The registry as one table uses it.
pub struct SchemaLookup<'a> {
    /// The registry, with the rights of the table's user.
    pub registry: Registry,
    /// Returns the highest id that the node's own registry has read, or `None` for an external one.
    pub highest_id: &'a dyn Fn() -> Option<i32>,
    /// `true` if an unknown schema may still come, because a mirror can copy a record before its schema.
    pub awaits_schemas: bool,
}

impl SchemaLookup<'_> {
    /// Errors: the unknown schema `id` may still come from a mirror's source, however long that takes.
    fn check_not_awaited(&self, id: SchemaId) -> Result<(), RegistryError> {
        // No mirror copies schemas to an external registry.
        let is_external = (self.highest_id)().is_none();
        if !self.awaits_schemas || is_external {
            return Ok(());
        }

        Err(Code::Unavailable.error(format!(
            "the mirror has not copied the schema {id}: let it copy the schemas; if the source's topic lacks it too, set \
             the topic's {AWAIT_SCHEMAS}=false until the table has passed the record"
        )))
    }
}

/// The first values of a call, whose schemas were looked up.
pub struct Prepared<'a> {
    /// The framing of each value, or the reason why it is not decoded.
    values: Vec<Result<Framed<'a>, Rejection>>,
}

/// The reason why a value is not decoded.
#[derive(Clone)]
enum Rejection {
    /// It may have no schema at all. Any bytes can start like a value with a schema id.
    Mismatch(String),
    /// It has a schema, which cannot be used.
    Unusable(String),
}

impl RowDecoder {
    /// Creates a decoder without schemas.
    #[must_use]
    pub fn new(topic: &str) -> Self {
        Self {
            subjects: TopicSubjects {
                topic: topic.to_owned(),
                part: Part::Value,
                strategy: SubjectStrategy::Topic,
            },
            schemas: BTreeMap::new(),
            row_types: BTreeMap::new(),
            cache_size: 0,
            row_type_count: 0,
            subject_check: None,
            window: usize::MAX,
        }
    }

    /// Applies the topic's `confluent.value.subject.name.strategy`.
    pub fn set_strategy(&mut self, strategy: SubjectStrategy) {
        if self.subjects.strategy != strategy {
            self.subjects.strategy = strategy;
            self.forget_schemas();
        }
    }

    /// Makes the next call look up its schemas again.
    pub fn forget_schemas(&mut self) {
        self.schemas.clear();
        self.row_types.clear();
        self.cache_size = 0;
    }

    /// Looks up the schemas of the first `values`, and at least one.
    ///
    /// Errors: the registry is unavailable, or a mirror has yet to import a schema.
    pub async fn prepare<'a>(
        &mut self,
        values: &[EncodedValue<'a>],
        lookup: &SchemaLookup<'_>,
    ) -> Result<Prepared<'a>, RegistryError> {
        if self.cache_size > CACHE_SIZE_MAX {
            self.forget_schemas();
        }

        // An id that is unknown now may be registered for a later record, so a miss counts only for this
        // call.
        let mut misses = BTreeMap::<SchemaId, Rejection>::new();

        // Once an id was unknown, this is the highest id that the registry has read. Any higher id is unknown
        // without a request.
        let mut highest_id = i32::MAX;

        let registry = &lookup.registry;
        let deadline = Instant::now() + CALL_TIME_MAX;
        let mut prepared = Vec::new();
        for value in values.iter().take(self.window) {
            // No registry assigns an id below 1.
            let framed = Framed::parse(value.bytes, value.header);
            let Some(framed) = framed.filter(|framed| !matches!(framed.id, SchemaId::Number(..=0))) else {
                prepared.push(Err(Rejection::Mismatch("it has no schema id".to_owned())));
                continue;
            };

            if !self.schemas.contains_key(&framed.id) && !misses.contains_key(&framed.id) {
                // The remaining values are left to the next call.
                if self.cache_size > CACHE_SIZE_MAX || (!prepared.is_empty() && Instant::now() > deadline) {
                    break;
                }

                if matches!(framed.id, SchemaId::Number(id) if id > highest_id) {
                    lookup.check_not_awaited(framed.id)?;
                    misses.insert(framed.id, Rejection::unknown(framed.id));
                } else if let Err(rejection) = self.load(framed.id, registry).await? {
                    // The registry reads all its records before it reports an id as unknown, or as that of
                    // other subjects. So it then has the schemas of all these values, and random bytes need
                    // no request each.
                    if matches!(rejection, Rejection::Mismatch(_)) {
                        lookup.check_not_awaited(framed.id)?;
                        highest_id = (lookup.highest_id)().unwrap_or(i32::MAX);
                    }
                    misses.insert(framed.id, rejection);
                }
            }

            match misses.get(&framed.id) {
                Some(rejection) => prepared.push(Err(rejection.clone())),
                None => prepared.push(Ok(framed)),
            }
        }

        // `classify` needs to know whether the subject exists. Only its absence is checked again.
        let is_fresh =
            |check: SubjectCheck| check.exists || check.checked_at.elapsed() < SUBJECT_CHECK_INTERVAL;
        if !self.subject_check.is_some_and(is_fresh) {
            let checked_at = Instant::now();
            let exists = registry.has_subject(&self.subjects.main()).await?;
            self.subject_check = Some(SubjectCheck { checked_at, exists });
        }

        Ok(Prepared { values: prepared })
    }

    /// Fetches the schema `id` into `schemas`. The inner error is a final result for the values with this id,
    /// and the outer one means that the caller must wait.
    async fn load(
        &mut self,
        id: SchemaId,
        registry: &Registry,
    ) -> Result<Result<(), Rejection>, RegistryError> {
        let registry = registry.with_own_reservation();
        let loading = async {
            let entry = registry.schema(id, &self.subjects.main()).await?;
            if !self.subjects.have_schema(id, &registry).await? {
                return Ok(None);
            }
            entry.check_readable()?;
            Ok::<_, RegistryError>(Some(HashedSource::new(registry.source(&entry).await?)?))
        };

        let error = match loading.await {
            Ok(None) => return Ok(Err(Rejection::Mismatch(self.subjects.refusal(id)))),
            Ok(Some(schema)) => {
                self.cache_size += ENTRY_SIZE + schema.size();
                self.schemas.insert(id, schema);
                return Ok(Ok(()));
            }
            Err(error) => error,
        };

        // Only these codes say that the schema is missing. Any other 404 may come from a wrong URL.
        let missing = [Code::SchemaNotFound, Code::SubjectNotFound, Code::VersionNotFound];
        if missing.into_iter().any(|code| error.code == code as u32) {
            return Ok(Err(Rejection::unknown(id)));
        }

        // The user may read the topic's own subject, so this tests whether only this schema is denied. If the
        // subject is denied too, an external registry denies the node itself. That is an outage, and says
        // nothing about this record.
        if error.status() == 403 {
            registry.has_subject(&self.subjects.main()).await?;
        }
        match error.status() {
            403 | 422 => Ok(Err(Rejection::Unusable(format!("the schema {id} cannot be used: {error}")))),
            _ => Err(error),
        }
    }

    /// Decodes the first values of the last call of [`Self::prepare`]: at least one, and no more once their
    /// rows have `size_max` bytes, or that has taken long. It blocks.
    ///
    /// Errors: no worker is available.
    pub fn decode(
        &mut self,
        prepared: &Prepared<'_>,
        workers: &Workers,
        size_max: usize,
    ) -> Result<Vec<Decoded>, String> {
        // One call to a worker takes the payloads of one schema and message.
        let mut results = vec![None; prepared.values.len()];
        let mut groups = BTreeMap::<MessageType, Vec<(usize, &[u8])>>::new();
        for (index, value) in prepared.values.iter().enumerate() {
            match value.clone().and_then(|framed| self.payload_of(framed)) {
                Ok((message_type, payload)) => groups.entry(message_type).or_default().push((index, payload)),
                Err(rejection) => results[index] = Some(Err(rejection)),
            }
        }

        // The group of the first value goes first, so that the result is never empty.
        let mut groups = Vec::from_iter(groups);
        groups.sort_unstable_by_key(|(_, members)| members[0].0);

        let deadline = Instant::now() + CALL_TIME_MAX;
        let mut size = 0;
        for (message_type, members) in groups {
            let schema = self.schemas[&message_type.0].clone();
            let mut outputs =
                workers.rows(&schema, &message_type.1, members.iter().map(|(_, payload)| *payload).collect());

            let mut schema_error = None;
            for (index, _) in members {
                if index > 0 && (size > size_max || Instant::now() > deadline) {
                    break;
                }

                // After an error of the schema, no further output may be taken.
                let output = match &schema_error {
                    Some(error) => Err(WorkError::clone(error)),
                    None => outputs.next_output(),
                };
                if let Err(error @ WorkError::Schema(_)) = &output {
                    schema_error = Some(error.clone());
                }

                // A new type of rows counts against `size_max` too.
                let cache_size_before = self.cache_size;
                let result = self.finish(&message_type, output, workers)?;
                size +=
                    result.as_ref().map_or(0, |(_, row)| row.len()) + (self.cache_size - cache_size_before);
                results[index] = Some(result);
            }
        }

        self.adapt_window(&results);

        // Only the values before the first one without a result are returned. A value that does not match its
        // schema is tried again without its message indexes, within limits of its own.
        let mut decoded = Vec::new();
        let deadline = Instant::now() + CALL_TIME_MAX;
        let mut unindexed_size = 0;
        for (mut result, value) in results.into_iter().map_while(|result| result).zip(&prepared.values) {
            if let (Err(Rejection::Mismatch(_)), Ok(framed)) = (&result, value)
                && let Some((row_type, row)) = self.decode_unindexed(*framed, workers)?
            {
                unindexed_size += row.len();
                result = Ok((row_type, row));
            }

            decoded.push(self.classify(result));
            if unindexed_size > size_max || Instant::now() > deadline {
                break;
            }
        }
        Ok(decoded)
    }

    /// Sizes the next call, from the `results` of this one.
    ///
    /// The values are decoded by schema, but only an unbroken prefix can be returned. If two schemas
    /// alternate, and the first alone reaches a limit, that prefix is a single row. So the calls shrink until
    /// they fit the limits.
    fn adapt_window<T>(&mut self, results: &[Option<T>]) {
        let result_count = results.iter().flatten().count();
        let prefix_count = results.iter().take_while(|result| result.is_some()).count();

        if prefix_count < result_count {
            self.window = result_count / 2;
        } else if prefix_count == self.window {
            self.window += self.window / 8 + 1;
        }
        assert!(self.window > 0, "the first value always has a result");
    }

    fn payload_of<'a>(&self, framed: Framed<'a>) -> Result<(MessageType, &'a [u8]), Rejection> {
        let parts = framed.payload(self.schemas[&framed.id].schema_type());
        let (indexes, payload) = parts.map_err(|fault| Rejection::of_input(framed.id, &fault))?;
        Ok(((framed.id, indexes), payload))
    }

    /// Decodes a Protobuf value as if it had no message indexes, which the serializer of KafkaJS omits.
    /// Returns `None` for other formats, and if that fails too.
    fn decode_unindexed(&mut self, framed: Framed<'_>, workers: &Workers) -> Result<Option<Row>, String> {
        let schema = self.schemas[&framed.id].clone();
        if schema.schema_type() != SchemaType::Protobuf {
            return Ok(None);
        }

        let output = workers.rows(&schema, &[], vec![framed.unindexed_payload()]).next_output();
        Ok(self.finish(&(framed.id, Vec::new()), output, workers)?.ok())
    }

    /// Returns the row of a worker's output, with its type. Errors: no worker is available.
    fn finish(
        &mut self,
        message_type: &MessageType,
        output: Result<Bytes, WorkError>,
        workers: &Workers,
    ) -> Result<Result<Row, Rejection>, String> {
        let id = message_type.0;
        let row = output
            .and_then(|output| Ok((self.row_type(message_type, output[0], workers)?, output.slice(1..))));

        match row {
            Ok(row) => Ok(Ok(row)),
            Err(WorkError::Input(fault)) => Ok(Err(Rejection::of_input(id, &fault))),
            Err(WorkError::Schema(fault)) => {
                Ok(Err(Rejection::Unusable(format!("the schema {id} cannot be used: {fault}"))))
            }
            Err(WorkError::Unavailable(reason)) => Err(reason),
        }
    }

    /// Returns the type of the rows of one `variant`, and asks a worker for it on its first use.
    fn row_type(
        &mut self,
        message_type: &MessageType,
        variant: u8,
        workers: &Workers,
    ) -> Result<Arc<RowType>, WorkError> {
        let key = (message_type.clone(), variant);
        if let Some(known) = self.row_types.get(&key) {
            return Ok(Arc::clone(known));
        }

        let (id, indexes) = message_type;
        let (fields, size) = workers.row_fields(&self.schemas[id], indexes, variant)?;
        self.row_type_count += 1;
        self.cache_size += ENTRY_SIZE + size;

        let row_type = Arc::new(RowType { number: self.row_type_count, schema_id: id.to_string(), fields });
        self.row_types.insert(key, Arc::clone(&row_type));
        Ok(row_type)
    }

    /// Returns the result for the table. A mismatch is a failure only in a topic that has a subject, because
    /// other topics need not use schemas at all.
    fn classify(&self, result: Result<Row, Rejection>) -> Decoded {
        let has_subject = self.subject_check.is_some_and(|check| check.exists);
        match result {
            Ok((row_type, row)) => Decoded::Row(row_type, row),
            Err(Rejection::Mismatch(reason)) if !has_subject => Decoded::NoSchema(reason),
            Err(Rejection::Mismatch(reason) | Rejection::Unusable(reason)) => Decoded::Failed(reason),
        }
    }
}

/// The values of a row, with their type.
type Row = (Arc<RowType>, Bytes);

impl Rejection {
    fn unknown(id: SchemaId) -> Self {
        Self::Mismatch(format!("the registry lacks the schema {id}, or one that it refers to"))
    }

    fn of_input(id: SchemaId, fault: &Fault) -> Self {
        if fault.is_limit {
            return Self::Unusable(format!("it exceeds a limit with the schema {id}: {fault}"));
        }
        Self::Mismatch(format!("it does not match the schema {id}: {fault}"))
    }
}
