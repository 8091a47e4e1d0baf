//! Keys and values as JSON, and back.

mod internal;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use crate::client::{Entry, Registry, RegistryError};
use crate::framing::{Framed, Part, SchemaId};
use crate::schema::{Fault, Fuel, JsonStyle, Parsed, SchemaType, without_schema};

/// Maximum number of schemas that a decoder holds.
const SCHEMA_COUNT_MAX: usize = 64;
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
    /// The topic.
    pub topic: &'a str,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// The last header named [`Part::header`], for the part to decode.
    pub header: Option<&'a [u8]>,
}

/// A decoder of records, which fetches each schema once.
pub struct Decoder {
    registry: Registry,
    guessing: Guessing,
    style: JsonStyle,
    schemas: BTreeMap<SchemaId, Arc<Parsed>>,
    misses: BTreeMap<SchemaId, String>,
    /// The last failure of the registry itself. No more schemas are fetched after it.
    outage: Option<RegistryError>,
}

impl Decoder {
    /// Creates a decoder without schemas.
    #[must_use]
    pub const fn new(registry: Registry, guessing: Guessing, style: JsonStyle) -> Self {
        Self { registry, guessing, style, schemas: BTreeMap::new(), misses: BTreeMap::new(), outage: None }
    }

    /// Returns the error with which the registry has failed, if it has.
    #[must_use]
    pub const fn outage(&self) -> Option<&RegistryError> {
        self.outage.as_ref()
    }

    /// Returns the key or the value as JSON, or `None` if it has no known format. It may parse a schema, so
    /// it must not run on a thread that serves others.
    ///
    /// Errors: it names a schema, which is unavailable or does not fit.
    pub async fn decode(&mut self, part: Part, record: RecordFields<'_>) -> Result<Option<Decoded>, String> {
        let Some(field) = (if part == Part::Key { record.key } else { record.value }) else {
            return Ok(None);
        };
        let plain = |format, text| Some(Decoded { format, schema_id: None, text });
        if let Some(text) = internal::decode(record.topic, record.key, (part == Part::Value).then_some(field))
        {
            return Ok(plain("Kafka record", text));
        }
        let is_guessing = self.guessing == Guessing::On && !is_text(field);
        let integer = match (<[u8; 4]>::try_from(field), <[u8; 8]>::try_from(field)) {
            _ if !is_guessing || part == Part::Value => None,
            (Ok(bytes), _) => plain("32-bit integer", i32::from_be_bytes(bytes).to_string()),
            (_, Ok(bytes)) => plain("64-bit integer", i64::from_be_bytes(bytes).to_string()),
            _ => None,
        };
        let framed =
            Framed::parse(field, record.header).filter(|it| !matches!(it.id, SchemaId::Number(..=0)));
        let Some(framed) = framed else {
            let guess = || plain("Protobuf without a schema", without_schema(field)?.to_string());
            return Ok(integer.or_else(|| is_guessing.then(guess).flatten()));
        };
        let decoded = self.schema(framed.id, record.topic, part).await.and_then(|schema| {
            let decode = |(indexes, payload): (Vec<usize>, _)| {
                schema.decode(&indexes, payload, self.style, &mut Fuel::for_payloads(field.len()))
            };
            let text = framed.payload(schema.schema_type()).and_then(decode).or_else(|fault| {
                // The serializer of KafkaJS omits the indexes of a Protobuf message.
                let is_protobuf = schema.schema_type() == SchemaType::Protobuf;
                let text = is_protobuf.then(|| decode((Vec::new(), framed.unindexed_payload())).ok());
                text.flatten().ok_or(fault)
            });
            let text =
                text.map_err(|fault| format!("it does not match the schema {}: {fault}", framed.id))?;
            Ok(Decoded { format: schema.schema_type().name(), schema_id: Some(framed.id.to_string()), text })
        });
        decoded.or_else(|reason| integer.ok_or(reason)).map(Some)
    }

    async fn schema(&mut self, id: SchemaId, topic: &str, part: Part) -> Result<Arc<Parsed>, String> {
        if let Some(schema) = self.schemas.get(&id) {
            return Ok(Arc::clone(schema));
        }
        if let Some(reason) = self.misses.get(&id).or(self.outage.as_ref().map(|it| &it.message)) {
            return Err(reason.clone());
        }
        if self.misses.len() >= MISS_COUNT_MAX {
            return Err(format!("the schema {id} was not looked up, because too many ids were unknown"));
        }
        let loading = async {
            let entry = self.registry.schema(id, &part.subject(topic)).await?;
            Ok::<_, RegistryError>(self.registry.source(&entry).await?.parse(&mut Fuel::for_request())?)
        };
        match loading.await {
            Ok(schema) => {
                if self.schemas.len() >= SCHEMA_COUNT_MAX {
                    self.schemas.pop_first();
                }
                Ok(Arc::clone(self.schemas.entry(id).or_insert(schema)))
            }
            Err(error) if error.status() >= 500 || matches!(error.status(), 401 | 429) => {
                Err(self.outage.insert(error).message.clone())
            }
            Err(error) => Err(self
                .misses
                .entry(id)
                .or_insert(format!("the schema {id} is unavailable: {error}"))
                .clone()),
        }
    }
}

/// An encoder of JSON for one registered schema.
#[derive(Clone)]
pub struct Encoder {
    /// The schema's id.
    pub id: i32,
    /// The Protobuf message to encode, by default the first.
    pub message: Option<String>,
    schema: Arc<Parsed>,
    style: JsonStyle,
}

impl Encoder {
    /// Fetches the references of `entry`, and parses it in a job.
    pub async fn new(registry: &Registry, entry: &Entry, style: JsonStyle) -> Result<Self, RegistryError> {
        let source = registry.source(entry).await?;
        let parsing = tokio::task::spawn_blocking(move || source.parse(&mut Fuel::for_request()));
        Ok(Self { id: entry.id, message: None, schema: parsing.await.map_err(Fault::new)??, style })
    }

    /// Returns the schema's format.
    #[must_use]
    pub fn schema_type(&self) -> SchemaType {
        self.schema.schema_type()
    }

    /// Returns the key or the value for a JSON text. Errors: the text does not fit the schema.
    pub fn encode(&self, text: &[u8], fuel: &mut Fuel) -> Result<Vec<u8>, Fault> {
        let mut out = [&[0][..], &self.id.to_be_bytes()].concat();
        self.schema.encode(text, self.message.as_deref(), self.style, &mut out, fuel)?;
        Ok(out)
    }
}

fn is_text(bytes: &[u8]) -> bool {
    // The first field of Protobuf often has the tag of a line feed.
    str::from_utf8(bytes).is_ok_and(|text| {
        !text.starts_with('\n') && !text.contains(|it: char| it.is_control() && !it.is_ascii_whitespace())
    })
}
