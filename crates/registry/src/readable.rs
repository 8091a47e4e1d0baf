//! Keys and values as JSON, and back.

mod internal;

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client::Client;
use ottla_metadata::config::schemas::SubjectStrategy;
use serde::Serialize;

use crate::client::{Entry, Registry, RegistryError};
use crate::framing::{Framed, Part, SchemaId};
use crate::schema::{JsonStyle, SchemaType, without_schema};
use crate::topic_subjects::TopicSubjects;
use crate::workers::{HashedSource, Outputs, WorkError, Workers};

/// Maximum number of schemas that a decoder holds.
const SCHEMA_COUNT_MAX: usize = 1_024;
/// Size in bytes of their texts above which a decoder forgets its schemas.
const SCHEMAS_SIZE_MAX: usize = 4 << 20;
/// Size in bytes of the payloads and their JSON texts at which a decoder stops decoding ahead.
const AHEAD_SIZE_MAX: usize = 2 << 20;
/// Number of unknown ids after which a decoder looks up no more. Any binary data may start with a zero.
const MISS_COUNT_MAX: usize = 32;

/// A key or a value as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Decoded {
    /// The name of its format, for people.
    pub format: &'static str,
    /// The id or the GUID of its schema, if it has one.
    pub schema_id: Option<String>,
    /// Compact JSON.
    pub text: String,
}

/// The treatment of binary data without a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guessing {
    /// It is not decoded.
    Off,
    /// A key of 4 or 8 bytes is an integer, and well-formed Protobuf is shown by field number.
    On,
}

/// The parts of a record that decide how its key or its value is decoded.
#[derive(Clone, Copy, Debug)]
pub struct RecordFields<'a> {
    /// The name of the topic from which the subject is derived. See [`Self::origin`].
    pub topic: &'a str,
    /// The bytes of the key, or `None` if it is null.
    pub key: Option<&'a [u8]>,
    /// The bytes of the value, or `None` if it is null.
    pub value: Option<&'a [u8]>,
    /// The last header named [`Part::header`], for the part to decode.
    pub header: Option<&'a [u8]>,
}

impl<'a> RecordFields<'a> {
    /// The header in which a dead letter names the topic of the record that it copies.
    pub const ORIGIN_HEADER: &'static str = "__dlq.errors.topic";

    /// Returns the topic to which a record of `topic` was first written. `header` is its last
    /// [`Self::ORIGIN_HEADER`].
    #[must_use]
    pub fn origin(topic: &'a str, header: Option<&'a [u8]>) -> &'a str {
        let named = header.and_then(|bytes| str::from_utf8(bytes).ok());
        named.filter(|name| ottla_metadata::topic_name::validate(name).is_ok()).unwrap_or(topic)
    }

    const fn field(&self, part: Part) -> Option<&'a [u8]> {
        match part {
            Part::Key => self.key,
            Part::Value => self.value,
        }
    }

    /// Returns the key or the value if it names a schema. No registry assigns an id below 1.
    fn framed(&self, part: Part) -> Option<Framed<'a>> {
        let framed = Framed::parse(self.field(part)?, self.header);
        framed.filter(|framed| !matches!(framed.id, SchemaId::Number(..=0)))
    }
}

/// A schema id, with the part and the topic that name it. For another subject, the id may be of another
/// context.
type SchemaKey = (SchemaId, Part, String);
/// A schema, and the indexes of a Protobuf message.
type MessageType = (SchemaKey, Vec<usize>);

/// A schema with its references.
#[derive(Clone)]
struct Fetched {
    source: HashedSource,
    /// The client that has read the texts, which keeps their memory reserved.
    _registry: Registry,
}

impl Fetched {
    async fn new(registry: &Registry, entry: &Entry) -> Result<Self, RegistryError> {
        let source = HashedSource::new(registry.source(entry).await?)?;
        Ok(Self { source, _registry: registry.clone() })
    }
}

/// A decoder of records, which fetches each schema once.
pub struct Decoder {
    registry: Registry,
    workers: Workers,
    guessing: Guessing,
    style: JsonStyle,
    /// The client that reads the configs with which a topic declares its subjects.
    client: Option<Client>,
    /// `true` if a schema need not be of one of the topic's subjects.
    accepts_any_subject: bool,
    schemas: BTreeMap<SchemaKey, Fetched>,
    /// The JSON texts of the last [`Self::decode_ahead`], by payload.
    ahead: BTreeMap<MessageType, BTreeMap<Vec<u8>, Bytes>>,
    /// The schemas that cannot be used, each with the reason.
    misses: BTreeMap<SchemaKey, String>,
    /// The last failure of the registry itself, or of the workers. No more schemas are fetched after it.
    outage: Option<RegistryError>,
}

impl Decoder {
    /// A suitable number of records for one call of [`Self::decode_ahead`].
    pub const AHEAD_COUNT: usize = 256;

    /// Creates a decoder that uses only the schemas of the subjects that are named after a record's topic.
    #[must_use]
    pub const fn new(registry: Registry, workers: Workers, guessing: Guessing, style: JsonStyle) -> Self {
        Self {
            registry,
            workers,
            guessing,
            style,
            client: None,
            accepts_any_subject: false,
            schemas: BTreeMap::new(),
            ahead: BTreeMap::new(),
            misses: BTreeMap::new(),
            outage: None,
        }
    }

    /// Also uses the subjects that the configs of a topic declare, if `client` may describe those.
    #[must_use]
    pub fn with_topic_configs(self, client: &Client) -> Self {
        Self { client: Some(client.clone()), ..self }
    }

    /// Uses the schemas of all subjects. The result may then be wrong, so the caller must keep the bytes too,
    /// unless its user has asked for this.
    #[must_use]
    pub fn with_any_subject(self) -> Self {
        Self { accepts_any_subject: true, ..self }
    }

    /// Returns the error with which the registry or the workers have failed, if they have.
    #[must_use]
    pub const fn outage(&self) -> Option<&RegistryError> {
        self.outage.as_ref()
    }

    /// Decodes many keys and values with few calls to a worker, and keeps the results for [`Self::decode`].
    /// That is only faster: a field that fails here, or does not fit, is decoded again on its own.
    pub async fn decode_ahead(&mut self, fields: &[(Part, RecordFields<'_>)]) {
        self.ahead.clear();

        // One call to a worker takes the payloads of one schema and message.
        let mut groups = BTreeMap::<MessageType, Vec<&[u8]>>::new();
        for (part, record) in fields {
            let Some(framed) = record.framed(*part) else { continue };
            let key = (framed.id, *part, record.topic.to_owned());
            if let Ok(schema) = self.schema(&key).await
                && let Ok((indexes, payload)) = framed.payload(schema.schema_type())
            {
                groups.entry((key, indexes)).or_default().push(payload);
            }
        }

        // This stops at the first error, and at the limit on memory.
        let mut size = 0;
        for ((key, indexes), payloads) in groups {
            let Some(schema) = self.schemas.get(&key) else { continue };
            let mut outputs = self.workers.decode(&schema.source, &indexes, self.style, payloads.clone());
            let texts = self.ahead.entry((key, indexes)).or_default();

            for payload in payloads {
                let Ok(text) = outputs.next_output() else { return };
                size += payload.len() + text.len();
                if size > AHEAD_SIZE_MAX {
                    return;
                }
                texts.insert(payload.to_vec(), text);
            }
        }
    }

    /// Returns the key or the value as JSON, or `None` if it has no known format. It may block for a worker,
    /// so it must not run on a thread that serves others.
    ///
    /// Errors: it names a schema, which is unavailable, is not its topic's, or does not fit.
    pub async fn decode(&mut self, part: Part, record: RecordFields<'_>) -> Result<Option<Decoded>, String> {
        let Some(field) = record.field(part) else {
            return Ok(None);
        };
        let plain = |format, text| Decoded { format, schema_id: None, text };

        let value = if part == Part::Value { Some(field) } else { None };
        if let Some(text) = internal::decode(record.topic, record.key, value) {
            return Ok(Some(plain("Kafka record", text)));
        }

        let is_guessing = self.guessing == Guessing::On && !is_text(field);
        let mut integer = None;
        if is_guessing && part == Part::Key {
            if let Ok(bytes) = <[u8; 4]>::try_from(field) {
                integer = Some(plain("32-bit integer", i32::from_be_bytes(bytes).to_string()));
            } else if let Ok(bytes) = <[u8; 8]>::try_from(field) {
                integer = Some(plain("64-bit integer", i64::from_be_bytes(bytes).to_string()));
            }
        }

        let Some(framed) = record.framed(part) else {
            if integer.is_some() || !is_guessing {
                return Ok(integer);
            }
            let guess = without_schema(field);
            return Ok(guess.map(|fields| plain("Protobuf without a schema", fields.to_string())));
        };

        let key = (framed.id, part, record.topic.to_owned());
        let schema = self.schema(&key).await;
        let decoded = schema.and_then(|schema| self.decode_framed(&key, &schema, framed));

        // An integer key can start with a zero byte, like a schema id. So the guess replaces an error.
        decoded.or_else(|reason| integer.ok_or(reason)).map(Some)
    }

    /// Decodes a field with the schema that it names. Errors: the reason why it cannot be decoded, for
    /// people.
    fn decode_framed(
        &mut self,
        key: &SchemaKey,
        schema: &HashedSource,
        framed: Framed<'_>,
    ) -> Result<Decoded, String> {
        let id = framed.id;
        let parts = framed.payload(schema.schema_type()).map_err(WorkError::Input);
        let mut result = parts
            .and_then(|(indexes, payload)| self.decode_payload(schema, &(key.clone(), indexes), payload));

        // The serializer of KafkaJS omits the indexes of a Protobuf message, so a payload that does not match
        // is tried again without them. If that fails too, the first error is kept.
        let is_mismatch = matches!(&result, Err(WorkError::Input(fault)) if !fault.is_limit);
        if is_mismatch && schema.schema_type() == SchemaType::Protobuf {
            match self.decode_payload(schema, &(key.clone(), Vec::new()), framed.unindexed_payload()) {
                Err(WorkError::Input(_)) => {}
                unindexed => result = unindexed,
            }
        }

        match result {
            Ok(text) => Ok(Decoded {
                format: schema.schema_type().name(),
                schema_id: Some(id.to_string()),
                text: String::from_utf8_lossy(&text).into_owned(),
            }),
            Err(WorkError::Input(fault)) if fault.is_limit => {
                Err(format!("it is too costly to decode with the schema {id}: {fault}"))
            }
            Err(WorkError::Input(fault)) => Err(format!("it does not match the schema {id}: {fault}")),
            Err(error) => {
                // The schema is unusable or no worker is available, so this is not tried again for each
                // record.
                self.schemas.remove(key);
                Err(self.record_failure(key, error.into()))
            }
        }
    }

    fn decode_payload(
        &self,
        schema: &HashedSource,
        message_type: &MessageType,
        payload: &[u8],
    ) -> Result<Bytes, WorkError> {
        if let Some(text) = self.ahead.get(message_type).and_then(|texts| texts.get(payload)) {
            return Ok(text.clone());
        }

        let (_, indexes) = message_type;
        self.workers.decode(schema, indexes, self.style, vec![payload]).next_output()
    }

    /// Returns a schema, and fetches it on its first use. Errors: the reason why it is unavailable.
    async fn schema(&mut self, key: &SchemaKey) -> Result<HashedSource, String> {
        let (id, part, topic) = key;
        if let Some(schema) = self.schemas.get(key) {
            return Ok(schema.source.clone());
        }

        if let Some(reason) = self.misses.get(key).or(self.outage.as_ref().map(|outage| &outage.message)) {
            return Err(reason.clone());
        }
        if self.misses.len() >= MISS_COUNT_MAX {
            return Err(format!("the schema {id} was not looked up, because too many ids were unknown"));
        }

        // With a reservation of its own, the schema's memory is released when the decoder forgets it.
        let subjects =
            TopicSubjects { topic: topic.clone(), part: *part, strategy: SubjectStrategy::TopicRecord };
        let loading = async {
            let registry = self.registry.with_own_reservation();
            let entry = registry.schema(*id, &subjects.main()).await?;
            if !self.may_use(*id, &subjects).await? {
                return Ok(None);
            }
            entry.check_readable()?;
            Fetched::new(&registry, &entry).await.map(Some)
        };
        let loaded = loading.await;
        let Some(schema) = loaded.map_err(|error| self.record_failure(key, error))? else {
            let reason = subjects.refusal(*id);
            self.misses.insert(key.clone(), reason.clone());
            return Err(reason);
        };

        while self.schemas.len() >= SCHEMA_COUNT_MAX
            || self.schemas.values().map(|known| known.source.size()).sum::<usize>() > SCHEMAS_SIZE_MAX
        {
            self.schemas.pop_first();
        }
        self.schemas.insert(key.clone(), schema.clone());
        Ok(schema.source)
    }

    /// Returns `true` if this decoder uses the schema `id` for the `part` of the records of `topic`.
    ///
    /// Errors: the registry neither confirms nor denies that.
    pub async fn uses_schema(&self, id: i32, topic: &str, part: Part) -> Result<bool, RegistryError> {
        let subjects =
            TopicSubjects { topic: topic.to_owned(), part, strategy: SubjectStrategy::TopicRecord };
        self.may_use(SchemaId::Number(id), &subjects).await
    }

    /// Returns `true` if the schema `id` may decode the fields to which `subjects` apply by default.
    async fn may_use(&self, id: SchemaId, subjects: &TopicSubjects) -> Result<bool, RegistryError> {
        if self.accepts_any_subject || subjects.have_schema(id, &self.registry).await? {
            return Ok(true);
        }

        let Some(client) = &self.client else { return Ok(false) };
        let Some(configured) = subjects.configured(client).await else { return Ok(false) };
        configured.have_schema(id, &self.registry).await
    }

    /// Remembers why a schema cannot be used, and returns the message. A failure that would affect any schema
    /// is an outage.
    fn record_failure(&mut self, key: &SchemaKey, error: RegistryError) -> String {
        if error.status() >= 500 || matches!(error.status(), 401 | 429) {
            return self.outage.insert(error).message.clone();
        }

        let (id, ..) = key;
        let reason = format!("the schema {id} is unavailable: {error}");
        self.misses.insert(key.clone(), reason.clone());
        reason
    }
}

/// An encoder of JSON for one registered schema.
#[derive(Clone)]
pub struct Encoder {
    /// The schema's id.
    pub id: i32,
    /// The Protobuf message to encode, by default the first.
    pub message: Option<String>,
    schema: Fetched,
    style: JsonStyle,
}

impl Encoder {
    /// Fetches the references of `entry`. Errors: one is missing, they are too large, or a rule changes the
    /// data.
    pub async fn new(registry: &Registry, entry: &Entry, style: JsonStyle) -> Result<Self, RegistryError> {
        entry.check_writable()?;
        let schema = Fetched::new(registry, entry).await?;
        Ok(Self { id: entry.id, message: None, schema, style })
    }

    /// Returns the schema's format.
    #[must_use]
    pub fn schema_type(&self) -> SchemaType {
        self.schema.source.schema_type()
    }

    /// Starts converting JSON texts to keys or values. A worker gets many of them at once.
    pub fn encode<'a>(&'a self, workers: &'a Workers, texts: Vec<&'a [u8]>) -> EncodedFields<'a> {
        let payloads = workers.encode(&self.schema.source, self.message.clone(), self.style, texts);
        EncodedFields { id: self.id, payloads }
    }
}

/// The keys or values for the texts of [`Encoder::encode`], in their order.
#[must_use]
pub struct EncodedFields<'a> {
    id: i32,
    payloads: Outputs<'a>,
}

impl EncodedFields<'_> {
    /// Returns the next key or value, which starts with the schema id. It blocks, and may be called once for
    /// each text.
    ///
    /// Errors: the text does not fit the schema, the schema is unusable, or no worker is available.
    pub fn next_field(&mut self) -> Result<Vec<u8>, WorkError> {
        let payload = self.payloads.next_output()?;
        Ok([&[0][..], &self.id.to_be_bytes(), &payload].concat())
    }
}

fn is_text(bytes: &[u8]) -> bool {
    // A leading line feed does not count as text, because it is also the tag of field 1 of a Protobuf
    // message, if that is a string or a message.
    str::from_utf8(bytes).is_ok_and(|text| {
        !text.starts_with('\n')
            && !text.contains(|character: char| character.is_control() && !character.is_ascii_whitespace())
    })
}
