//! The requests that produce, in versions 2 and 3.
//!
//! Unlike Confluent's proxy, this never returns the status 200 if a record failed, because log shippers check
//! nothing else. A request with a malformed record produces none. [Streams](super::stream) differ in both.

use std::sync::Arc;

use axum::http::header::USER_AGENT;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::{Header, Record, Timestamp, Topic};
use ottla_registry::api::{ApiError, Code, Response};
use ottla_registry::framing::{Part, SchemaId};
use ottla_registry::schema::{JsonStyle, SchemaType, compact_json};
use ottla_registry::workers::WorkError;
use ottla_registry::{EncodedFields, Encoder, Entry, RequestPath};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::delivery::{Batch, BatchMemory, Batches, Delivered, ENCODED_FACTOR};
use super::refusal::{InvalidRecords, Refusal, Search};
use super::{Call, FORMATS, Format, partition_index};
use crate::http::combined_status;

/// Maximum number of records in one request. Fluent Bit sends up to 2 MB of them at once, and drops them if
/// they are rejected. The largest request still fits the default `ottla.http.request.memory.max.bytes`.
const RECORD_COUNT_MAX: usize = 100_000;
/// Maximum number of different schemas in one request.
const SCHEMA_COUNT_MAX: usize = 16;
/// The id of a schema of the request that is not registered yet.
const UNREGISTERED: i32 = 0;
/// Estimated bytes of a record's state and response, without its data.
const RECORD_MEMORY: usize = 600;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `records`")]
struct BodyV2 {
    #[serde(deserialize_with = "bounded")]
    records: Vec<RecordV2>,
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a `key` or a `value`")]
struct RecordV2 {
    key: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Box<RawValue>>,
    partition: Option<i32>,
    #[serde(default, deserialize_with = "bounded")]
    headers: Vec<NewHeader>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a `key` or a `value`")]
struct RecordV3 {
    key: Option<FieldV3>,
    #[serde(default, deserialize_with = "present_field")]
    value: Option<FieldV3>,
    partition_id: Option<i32>,
    #[serde(default, deserialize_with = "bounded")]
    headers: Vec<NewHeader>,
    /// RFC 3339.
    timestamp: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the key or the value in `data`")]
struct FieldV3 {
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(default, deserialize_with = "present")]
    data: Option<Box<RawValue>>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
    schema_id: Option<i32>,
    schema_version: Option<i32>,
    schema: Option<String>,
}

#[derive(Clone, Deserialize)]
#[serde(expecting = "an object with a `name` and a `value`")]
struct NewHeader {
    #[serde(alias = "key")]
    name: String,
    /// Base64.
    value: Option<String>,
}

/// The encoding that a request names for a key or a value.
#[derive(Clone, PartialEq, Eq)]
struct Encoding {
    format: Format,
    /// `true` if the request names neither a format nor a schema. The subject then decides, if it exists.
    is_default: bool,
    subject: String,
    /// The subject that is named after the topic. Its rules apply, whichever `subject` has the schema.
    topic_subject: String,
    id: Option<i32>,
    version: Option<i32>,
    /// A schema to register.
    text: Option<String>,
}

/// A record of either version.
#[derive(Clone)]
struct Draft {
    /// The key and the value, each with the index of its [`Encoding`].
    fields: [Option<(usize, Box<RawValue>)>; 2],
    /// `true` if the value is absent, rather than an explicit null.
    omits_value: bool,
    partition: Option<i32>,
    headers: Vec<NewHeader>,
    timestamp: Option<Timestamp>,
}

/// The origin of a body of version 3.
pub(super) enum Origin {
    Request,
    /// The body joins objects of a stream, which have these sizes.
    Stream(Vec<usize>),
}

/// The keys or the values that have one [`Encoding`], in the order of their records.
enum Fields<'a> {
    Schemaless(Format),
    Encoded(EncodedFields<'a>),
    /// The schema is unusable.
    Failed(ApiError),
}

impl Call<'_> {
    pub(super) async fn produce_v2(
        &mut self,
        name: &str,
        partition: Option<&str>,
    ) -> Result<Response, ApiError> {
        let media_type = self.request.media_type("content-type");
        let format = FORMATS.into_iter().find(|(name, _)| *name == media_type).map(|(_, format)| format);
        let format = format.ok_or_else(|| unsupported(&FORMATS.map(|(name, _)| name).join(", ")))?;
        let topic = self.topic(name).await?;
        let partition = partition.map(|text| partition_index(&topic, text)).transpose()?;

        let bytes = self.request.body.clone();
        let body: BodyV2 = self.run_job(move || serde_json::from_slice(&bytes).map_err(malformed)).await?;
        let has_schema = body.key_schema_id.or(body.value_schema_id).is_some()
            || body.key_schema.as_ref().or(body.value_schema.as_ref()).is_some();
        if has_schema && !matches!(format, Format::Schema(_)) {
            return Err(malformed("it has a schema, but the Content-Type is of a format without one"));
        }
        if body
            .records
            .iter()
            .any(|record| record.partition.zip(partition).is_some_and(|(own, path)| own != path))
        {
            return Err(malformed("a record has another partition than the path"));
        }

        let parts = [
            (Part::Key, body.key_schema_id, body.key_schema),
            (Part::Value, body.value_schema_id, body.value_schema),
        ];
        let encodings = parts.map(|(part, id, text)| Encoding {
            format,
            is_default: false,
            subject: part.subject(name),
            topic_subject: part.subject(name),
            id,
            version: None,
            text,
        });
        let drafts = body.records.into_iter().map(|record| Draft {
            omits_value: record.value.is_none(),
            fields: [record.key.map(|raw| (0, raw)), unless_null(record.value).map(|raw| (1, raw))],
            partition: partition.or(record.partition),
            headers: record.headers,
            timestamp: None,
        });
        let (ids, results) = self.produce(topic, &encodings, drafts.collect(), Search::First).await?;

        // Fluent Bit reads no offsets. It takes a response above 4 KiB, which is about 60 records, for a
        // failure, and would send the written records again.
        let is_fluent_bit =
            self.request.head.headers.get(USER_AGENT).is_some_and(|agent| agent == "Fluent-Bit");
        let listed = if is_fluent_bit && results.iter().all(Result::is_ok) { &[][..] } else { &results[..] };

        let offsets = listed.iter().map(|result| match result {
            Ok(Delivered { partition, offset, .. }) => {
                format!(r#"{{"partition":{partition},"offset":{offset},"error_code":null,"error":null}}"#)
            }
            Err(error) => {
                let code = if error.status() == 503 { 2 } else { 1 };
                json!({ "partition": null, "offset": null, "error_code": code, "error": error.message })
                    .to_string()
            }
        });

        let offsets = offsets.collect::<Vec<_>>().join(",");
        let [key_id, value_id] = [0, 1].map(|index| json!(ids[index]));
        let body =
            format!(r#"{{"offsets":[{offsets}],"key_schema_id":{key_id},"value_schema_id":{value_id}}}"#);
        let statuses = results.iter().map(|result| result.as_ref().map_or_else(ApiError::status, |_| 200));
        Ok(Response { status: combined_status(statuses), body })
    }

    /// The body may have several JSON objects. The response has one line for each.
    pub(super) async fn produce_v3(&mut self, name: &str) -> Result<Response, ApiError> {
        let topic = self.topic_v3(name).await?;
        let receipts = self.produce_objects(&topic, Origin::Request).await?;
        let status = combined_status(receipts.iter().map(|receipt| receipt.status));
        Ok(Response { status, body: receipts.into_iter().map(|receipt| receipt.body + "\n").collect() })
    }

    /// Returns the topic of a request of version 3. No error depends on the body.
    pub(super) async fn topic_v3(&self, name: &str) -> Result<Arc<Topic>, ApiError> {
        if self.request.media_type("content-type") != "application/json" {
            return Err(unsupported("application/json"));
        }
        self.topic(name).await
    }

    /// Returns a receipt for each JSON object of the body. After an error, none has been written.
    pub(super) async fn produce_objects(
        &mut self,
        topic: &Arc<Topic>,
        origin: Origin,
    ) -> Result<Vec<Response>, Refusal> {
        let name: &str = &topic.name;
        let bytes = self.request.body.clone();
        let own_name = name.to_owned();
        let search = origin.search();
        let (mut encodings, drafts) = self.run_job(move || parse_v3(&own_name, &bytes, &origin)).await?;

        // The drafts can be far larger than the body, and a lookup may wait for the registry.
        self.service
            .memory
            .grow(self.reserved, 2 * self.request.body.len() + RECORD_MEMORY * drafts.len())?;

        // The lookup needs the right to describe the topic, which the right to write implies.
        for encoding in &mut encodings {
            if encoding.is_default
                && self
                    .registry()
                    .has_subject(&encoding.subject)
                    .await
                    .map_err(|error| encoding.explain(&error))?
            {
                encoding.format = Format::Schema(None);
            }
        }

        // The receipts need the encodings of each record's key and value, and `produce` consumes the drafts.
        let encoding_of = |field: &Option<(usize, Box<RawValue>)>| field.as_ref().map(|(index, _)| *index);
        let used: Vec<_> = drafts.iter().map(|draft| draft.fields.each_ref().map(encoding_of)).collect();
        let (ids, results) = self.produce(Arc::clone(topic), &encodings, drafts, search).await?;
        let receipts = results.iter().zip(used).map(|(result, used)| match result {
            Ok(delivered) => {
                let [key, value] = [0, 1].map(|part| {
                    used[part].map(|index| json!({ "size": delivered.sizes[part], "schema_id": ids[index] }))
                });
                let time = jiff::Timestamp::from_millisecond(delivered.timestamp.0).ok();
                let receipt = json!({
                    "error_code": 200,
                    "cluster_id": self.service.monitor.sources.cluster_id,
                    "topic_name": name,
                    "partition_id": delivered.partition,
                    "offset": delivered.offset,
                    "timestamp": time.map(|time| time.to_string()),
                    "key": key,
                    "value": value,
                });
                Response { status: 200, body: receipt.to_string() }
            }
            Err(error) => Response::from(error.clone()),
        });
        Ok(receipts.collect())
    }

    /// Returns the schema id of each encoding, and the result of each record.
    async fn produce(
        &mut self,
        topic: Arc<Topic>,
        encodings: &[Encoding],
        drafts: Vec<Draft>,
        search: Search,
    ) -> Result<(Vec<Option<i32>>, Vec<Result<Delivered, ApiError>>), Refusal> {
        if drafts.is_empty() {
            return Err(Code::Unprocessable.error("the request has no record").into());
        }

        let estimated_size = 2 * self.request.body.len() + 256 * drafts.len() + (16 << 10);
        self.service
            .memory
            .grow(self.reserved, ENCODED_FACTOR * estimated_size + RECORD_MEMORY * drafts.len())?;

        let mut encoders = Vec::new();
        for (index, encoding) in encodings.iter().enumerate() {
            let mut encoder = None;
            if drafts.iter().any(|draft| draft.has_encoding(index)) {
                let loaded = self.encoder(encoding).await;
                encoder = loaded.map_err(|error| refuse_encoding(&drafts, index, error, search))?;
            }
            encoders.push((encoding.format, encoder));
        }

        let is_new = |encoder: &Encoder| encoder.id == UNREGISTERED;
        if encoders.iter().filter_map(|(_, encoder)| encoder.as_ref()).any(is_new) {
            // The records are encoded once on trial, before their schema is registered. The schema of a
            // malformed request must not become the one that later schemas are compared with.
            self.encode(&topic, encoders.clone(), drafts.clone(), estimated_size, search).await?;

            for (index, (_, encoder)) in encoders.iter_mut().enumerate() {
                if let Some(encoder) = encoder.as_mut().filter(|encoder| is_new(encoder)) {
                    let registered = self.register(&encodings[index]).await;
                    encoder.id =
                        registered.map_err(|error| refuse_encoding(&drafts, index, error, search))?;
                }
            }
        }

        let ids = encoders.iter().map(|(_, encoder)| encoder.as_ref().map(|encoder| encoder.id)).collect();
        let (batches, _memory) = self.encode(&topic, encoders, drafts, estimated_size, search).await?;
        Ok((ids, self.deliver(&topic.name, batches).await))
    }

    /// Encodes `drafts` in a job. Returns the batches of each partition, and the memory that covers them.
    async fn encode(
        &self,
        topic: &Arc<Topic>,
        encoders: Vec<(Format, Option<Encoder>)>,
        drafts: Vec<Draft>,
        estimated_size: usize,
        search: Search,
    ) -> Result<(Vec<(i32, Vec<Batch>)>, BatchMemory), Refusal> {
        let now = self.service.monitor.sources.host.now().wall;
        let batch_size_max = self.batch_size_max(&topic.name);
        let is_compacted = self.is_compacted(&topic.name);
        let memory = BatchMemory::new(self, estimated_size);
        let topic = Arc::clone(topic);
        let workers = self.workers();

        let encoding = self.run_job(move || {
            let mut texts = vec![Vec::new(); encoders.len()];
            for (index, raw) in drafts.iter().flat_map(|draft| &draft.fields).flatten() {
                texts[*index].push(raw.get().as_bytes());
            }

            let mut fields = Vec::new();
            for ((format, encoder), texts) in encoders.iter().zip(texts) {
                fields.push(match encoder {
                    Some(encoder) => Fields::Encoded(encoder.encode(&workers, texts)),
                    None => Fields::Schemaless(*format),
                });
            }

            let mut batches = Batches::new(&topic, batch_size_max, now, memory);
            let mut invalid = InvalidRecords::new(search);
            for (index, draft) in drafts.iter().enumerate() {
                match draft.encode(&topic, is_compacted, &mut fields) {
                    Ok(record) if invalid.is_empty() => batches.add(&record)?,
                    // The batches will not be sent.
                    Ok(_) => {}
                    Err(error) => invalid.add(index, &error)?,
                }
            }

            invalid.finish()?;
            Ok(batches.finish())
        });
        encoding.await
    }

    /// Registers the schema text of `encoding`, and returns its id.
    async fn register(&self, encoding: &Encoding) -> Result<i32, ApiError> {
        let registered = self.send_schema(encoding, Some("versions")).await;
        let entry = registered.map_err(|error| encoding.explain(&error))?;

        // The new version may have inherited rules.
        entry.check_writable().map_err(|error| encoding.explain(&error))?;
        Ok(entry.id)
    }

    /// Looks up the schema text of `encoding`, or with the `suffix` `versions` registers it.
    async fn send_schema(&self, encoding: &Encoding, suffix: Option<&str>) -> Result<Entry, ApiError> {
        let mut path = RequestPath::new(&["subjects", &encoding.subject]);
        path.segments.extend(suffix.map(str::to_owned));
        let body =
            json!({ "schemaType": encoding.schema_type().unwrap_or_default(), "schema": encoding.text });
        self.registry().call("POST", &path, &body).await
    }

    /// Returns `None` for a format without a schema. It registers nothing.
    async fn encoder(&self, encoding: &Encoding) -> Result<Option<Encoder>, ApiError> {
        let Encoding { format: Format::Schema(schema_type), subject, id, version, text, .. } = encoding
        else {
            return Ok(None);
        };
        let registry = self.registry();

        let loading = async {
            let entry = match (id, text) {
                (Some(id), _) => registry.schema(SchemaId::Number(*id), subject).await?,
                (None, Some(text)) => match self.send_schema(encoding, None).await {
                    Err(error) if error.status() == 404 => Entry {
                        id: UNREGISTERED,
                        subject: subject.clone(),
                        schema_type: schema_type.unwrap_or_default(),
                        schema: text.clone(),
                        ..Entry::default()
                    },
                    found => found?,
                },
                (None, None) => {
                    registry
                        .version(subject, &version.map_or("latest".to_owned(), |number| number.to_string()))
                        .await?
                }
            };
            if schema_type.is_some_and(|wanted| wanted != entry.schema_type) {
                let actual = entry.schema_type.name();
                return Err(Code::Unprocessable.error(format!(
                    "it is {actual}, but the request names another format in its Content-Type or `type`"
                )));
            }

            registry.check_writable(subject).await?;
            if encoding.topic_subject != *subject {
                registry.check_writable(&encoding.topic_subject).await?;
            }

            // Only a request that names Avro has Avro's JSON encoding, in which a decimal's string is bytes.
            let style =
                if *schema_type == Some(SchemaType::Avro) { JsonStyle::Avro } else { JsonStyle::Plain };
            Encoder::new(&registry, &entry, style).await
        };
        loading.await.map(Some).map_err(|error| encoding.explain(&error))
    }
}

impl Encoding {
    fn schema_type(&self) -> Option<SchemaType> {
        if let Format::Schema(schema_type) = self.format { schema_type } else { None }
    }

    /// Converts an error of the registry.
    fn explain(&self, error: &ApiError) -> ApiError {
        let mut message = format!("the schema for {}: {error}", self.subject);
        if error.code == Code::SubjectNotFound as u32 && self.subject.ends_with("-key") {
            message += " Give the key a schema too, or send a plain key with the type STRING of version 3.";
        }

        match error.status() {
            403 | 409 | 429 => ApiError { message, code: error.code },
            500.. => super::unavailable(message),
            _ => Code::Unprocessable.error(message),
        }
    }
}

impl Origin {
    const fn search(&self) -> Search {
        match self {
            Self::Request => Search::First,
            Self::Stream(_) => Search::All,
        }
    }

    /// Parses the records of `body`. In a stream, a syntax error does not hide the later records.
    fn records<'a>(
        &'a self,
        mut body: &'a [u8],
    ) -> Box<dyn Iterator<Item = serde_json::Result<RecordV3>> + 'a> {
        match self {
            Self::Request => Box::new(serde_json::Deserializer::from_slice(body).into_iter()),
            Self::Stream(sizes) => Box::new(sizes.iter().map(move |size| {
                let (object, rest) = body.split_at(*size);
                body = rest;
                serde_json::from_slice(object)
            })),
        }
    }
}

impl Fields<'_> {
    /// Returns the bytes of the next field, whose JSON is `raw`. `what` names it in errors.
    fn next_field(&mut self, what: &str, raw: &RawValue) -> Result<Vec<u8>, ApiError> {
        let string =
            || serde_json::from_str::<String>(raw.get()).map_err(|_| invalid(what, "it is not a string"));

        match self {
            Self::Schemaless(Format::Binary) => base64(what, &string()?),
            Self::Schemaless(Format::Text) => Ok(string()?.into_bytes()),
            Self::Schemaless(_) => Ok(compact_json(raw.get()).into_bytes()),
            Self::Failed(error) => Err(error.clone()),
            Self::Encoded(fields) => {
                let error = match fields.next_field() {
                    Ok(bytes) => return Ok(bytes),
                    Err(WorkError::Input(fault)) => return Err(invalid(what, fault)),
                    Err(WorkError::Schema(fault)) => invalid(&format!("{what}'s schema"), fault),
                    Err(WorkError::Unavailable(reason)) => super::unavailable(reason),
                };
                *self = Self::Failed(error.clone());
                Err(error)
            }
        }
    }
}

impl Draft {
    /// Converts a record of version 3. It adds those of its encodings that `encodings` lacks.
    fn from_v3(record: RecordV3, topic: &str, encodings: &mut Vec<Encoding>) -> Result<Self, ApiError> {
        let timestamp = record.timestamp.as_deref().map(parse_timestamp).transpose()?;
        let omits_value = record.value.as_ref().is_none_or(|value| value.data.is_none());

        let mut fields = [None, None];
        for (slot, (part, field)) in
            fields.iter_mut().zip([(Part::Key, record.key), (Part::Value, record.value)])
        {
            let Some((encoding, Some(data))) = field.map(|field| field.split(part, topic)).transpose()?
            else {
                continue;
            };
            let index = encodings.iter().position(|known| *known == encoding).unwrap_or(encodings.len());
            if index == encodings.len() {
                encodings.push(encoding);
            }
            *slot = Some((index, data));
        }

        Ok(Self { fields, omits_value, partition: record.partition_id, headers: record.headers, timestamp })
    }

    fn has_encoding(&self, index: usize) -> bool {
        self.fields.iter().flatten().any(|(own, _)| *own == index)
    }

    /// `fields` has, for each [`Encoding`], the fields of this record and of the later ones.
    fn encode(
        &self,
        topic: &Topic,
        is_compacted: bool,
        fields: &mut [Fields<'_>],
    ) -> Result<Record, ApiError> {
        let mut take = |what, field: &Option<(usize, Box<RawValue>)>| {
            field.as_ref().map(|(index, raw)| fields[*index].next_field(what, raw)).transpose()
        };

        // Both are taken before an error is returned, or the next record would get this one's value.
        let key = take("key", &self.fields[0]);
        let value = take("value", &self.fields[1]);
        if is_compacted && self.omits_value {
            let reason = "it is missing, which would delete the key from this compacted topic: send a value, \
                          or `\"value\": null` to delete the key";
            return Err(invalid("value", reason));
        }

        let header = |header: &NewHeader| {
            Ok(Header {
                name: header.name.as_str().into(),
                value: header.value.as_ref().map(|text| base64("header", text)).transpose()?.map(Into::into),
            })
        };
        Ok(Record {
            topic: Arc::clone(&topic.name),
            partition: self.partition.map(|index| partition_index(topic, &index.to_string())).transpose()?,
            timestamp: self.timestamp,
            key: key?.map(Into::into),
            value: value?.map(Into::into),
            headers: self.headers.iter().map(header).collect::<Result<_, ApiError>>()?,
        })
    }
}

/// Returns the refusal of the records that have the encoding at `index`, whose schema failed with `error`.
fn refuse_encoding(drafts: &[Draft], index: usize, error: ApiError, search: Search) -> Refusal {
    let mut invalid = InvalidRecords::new(search);
    for (position, draft) in drafts.iter().enumerate() {
        if draft.has_encoding(index)
            && let Err(refusal) = invalid.add(position, &error)
        {
            return refusal;
        }
    }
    invalid.finish().err().unwrap_or(Refusal::Request(error))
}

fn parse_v3(topic: &str, body: &[u8], origin: &Origin) -> Result<(Vec<Encoding>, Vec<Draft>), Refusal> {
    let mut encodings = Vec::new();
    let mut drafts = Vec::new();
    let mut invalid = InvalidRecords::new(origin.search());

    for (index, record) in origin.records(body).enumerate() {
        match record.map_err(malformed).and_then(|record| Draft::from_v3(record, topic, &mut encodings)) {
            Ok(draft) => drafts.push(draft),
            Err(error) => invalid.add(index, &error)?,
        }

        if drafts.len() > RECORD_COUNT_MAX || encodings.len() > SCHEMA_COUNT_MAX {
            let reason = format!("it may have {RECORD_COUNT_MAX} records and {SCHEMA_COUNT_MAX} schemas");
            return Err(malformed(reason).into());
        }
    }

    invalid.finish()?;
    Ok((encodings, drafts))
}

fn parse_timestamp(text: &str) -> Result<Timestamp, ApiError> {
    let time: jiff::Timestamp = text.parse().map_err(malformed)?;
    if time < jiff::Timestamp::UNIX_EPOCH {
        return Err(invalid("timestamp", format!("{time} is before 1970")));
    }
    Ok(Timestamp(time.as_millisecond()))
}

impl FieldV3 {
    /// Separates the encoding that the field names from its data.
    fn split(self, part: Part, topic: &str) -> Result<(Encoding, Option<Box<RawValue>>), ApiError> {
        let has_schema = self.subject.is_some()
            || self.schema.is_some()
            || self.schema_id.or(self.schema_version).is_some();
        let is_default = self.kind.is_none() && !has_schema;

        let format = match self.kind.map(|kind| kind.to_uppercase()).as_deref() {
            None if has_schema => Format::Schema(None),
            None | Some("JSON") if !has_schema => Format::Json,
            Some("BINARY") if !has_schema => Format::Binary,
            Some("STRING") if !has_schema => Format::Text,
            Some("AVRO") => Format::Schema(Some(SchemaType::Avro)),
            Some("PROTOBUF") => Format::Schema(Some(SchemaType::Protobuf)),
            Some("JSONSCHEMA") => Format::Schema(Some(SchemaType::Json)),
            _ => {
                return Err(malformed(
                    "a type is BINARY, JSON or STRING without a schema, or AVRO, PROTOBUF or JSONSCHEMA",
                ));
            }
        };

        if self.subject_name_strategy.is_some_and(|strategy| strategy != "TOPIC_NAME") {
            return Err(malformed("the only subject_name_strategy is TOPIC_NAME; name the subject instead"));
        }
        let subject = self.subject.unwrap_or_else(|| part.subject(topic));
        let encoding = Encoding {
            format,
            is_default,
            subject,
            topic_subject: part.subject(topic),
            id: self.schema_id,
            version: self.schema_version,
            text: self.schema,
        };
        Ok((encoding, unless_null(self.data)))
    }
}

/// Reads a member that is present. Unlike the default for an option, this keeps a null.
fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(deserializer).map(Some)
}

/// Like [`present`], for version 3. A null becomes a field whose data is null.
fn present_field<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<FieldV3>, D::Error> {
    let null = || FieldV3 { data: Some(RawValue::NULL.to_owned()), ..FieldV3::default() };
    Ok(Some(Option::<FieldV3>::deserialize(deserializer)?.unwrap_or_else(null)))
}

fn unless_null(data: Option<Box<RawValue>>) -> Option<Box<RawValue>> {
    data.filter(|raw| raw.get() != "null")
}

/// Reads a list of at most [`RECORD_COUNT_MAX`] items, or null.
fn bounded<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let items = Option::<Vec<&RawValue>>::deserialize(deserializer)?.unwrap_or_default();
    if items.len() > RECORD_COUNT_MAX {
        return Err(serde::de::Error::custom(format!("a list may have {RECORD_COUNT_MAX} items")));
    }
    items.into_iter().map(|item| serde_json::from_str(item.get()).map_err(serde::de::Error::custom)).collect()
}

fn base64(what: &str, text: &str) -> Result<Vec<u8>, ApiError> {
    STANDARD.decode(text).map_err(|_| invalid(what, "it is not base64"))
}

/// Returns the error for the part `what` of a record.
fn invalid(what: &str, reason: impl std::fmt::Display) -> ApiError {
    Code::Unprocessable.error(format!("its {what} is invalid: {reason}"))
}

fn malformed(reason: impl std::fmt::Display) -> ApiError {
    let reason = reason.to_string();
    Code::Unprocessable.error(format!("the body is invalid: {}", &reason[..reason.floor_char_boundary(300)]))
}

fn unsupported(expected: &str) -> ApiError {
    ApiError { code: 415, message: format!("the Content-Type must be one of: {expected}") }
}
