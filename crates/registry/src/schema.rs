//! Schemas of the three formats: parsing, comparing, and the payloads that they describe.
//!
//! Hostile input can make the libraries exhaust the memory, the stack or the CPU. So a node and a command
//! call [`Source::parse`] and the methods of [`Parsed`] only in a [worker](crate::workers). The limits here
//! are the cheap and exact ones, which give a clearer error.

mod avro;
mod document;
mod fault;
mod json;
mod protobuf;
mod rows;

use std::sync::Arc;

use ottla_table::row::Field;
use serde::{Deserialize, Serialize};

use self::document::Document;
pub use self::fault::Fault;
pub use self::json::compact_json;
pub(crate) use self::json::indent_json;
pub(crate) use self::protobuf::{is_descriptor, read_indexes, without_schema};
use self::rows::Conversion;

/// Maximum size in bytes of a schema's text.
pub const TEXT_SIZE_MAX: usize = 1_000_000;
/// Maximum number of schemas that one refers to, directly or not.
pub const IMPORT_COUNT_MAX: usize = 100;
/// Maximum size in bytes of a schema with all its imports.
pub(crate) const SOURCE_SIZE_MAX: usize = 4_000_000;
/// Maximum nesting of the definitions in a Protobuf or a JSON schema.
const NESTING_MAX: usize = 32;
/// Maximum depth of a comparison, and of a payload.
const DEPTH_MAX: usize = 128;
/// Maximum size in bytes of a payload that is held as a tree, and of the JSON text of any payload.
pub(crate) const PAYLOAD_SIZE_MAX: usize = 8 << 20;
/// Maximum number of messages of one comparison.
const MESSAGE_COUNT_MAX: usize = 20;

/// The format of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaType {
    /// Returns the name for people.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "Avro",
            Self::Protobuf => "Protobuf",
            Self::Json => "JSON Schema",
        }
    }
}

/// The form of Avro data as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JsonStyle {
    /// Logical types are as people write them. Only a union of several types besides null names its branch.
    Plain,
    /// The JSON encoding of Avro's specification: a decimal is bytes, and every union names its branch.
    Avro,
}

/// The order of the elements in a printed schema. Only Protobuf distinguishes the forms other than
/// `Declared`, because clients differ in whether the hidden types of maps and groups have a message index
/// (docs/design/schemas.md#protobuf).
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Form {
    /// The order of the source.
    Declared,
    /// A fixed order, wherever the order has no meaning. Every Protobuf message keeps its index.
    Sorted,
    /// Sorted, and the entries of Protobuf's maps have no index. That is how Java counts with
    /// `normalize.schemas`.
    Normalized,
    /// Sorted, and Protobuf's messages have the indexes that `protoc` gives them. If Java would read one of
    /// those as another message, the schema equals no class. It serves only to compare.
    Compiled,
    /// Sorted, and neither the entries of Protobuf's maps nor its groups have an index. It serves only to
    /// explain why a version does not match.
    Unpositioned,
}

/// The position of the types of `map<>` and `group` fields in a Protobuf descriptor.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ImplicitPosition {
    /// That of the field, as in `protoc`.
    AtField,
    /// After the declared messages, as in Confluent's registry.
    Last,
}

/// The text of a schema, with those of all schemas that it refers to.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Source {
    /// The format of the text, and of all imports.
    pub schema_type: SchemaType,
    /// The text. For Protobuf it may also be a `FileDescriptorProto` in base64.
    pub text: Arc<str>,
    /// The name and the text of each import. An import comes after those that it refers to.
    pub imports: Vec<(String, Arc<str>)>,
}

impl Source {
    /// Creates a source without imports.
    pub fn new(schema_type: SchemaType, text: impl Into<Arc<str>>) -> Self {
        Self { schema_type, text: text.into(), imports: Vec::new() }
    }

    /// Returns the size of all texts in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.text.len() + self.imports.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>()
    }

    /// Errors: the texts exceed their maximum size.
    pub(crate) fn check_size(&self) -> Result<(), Fault> {
        if self.text.len() > TEXT_SIZE_MAX || self.size() > SOURCE_SIZE_MAX {
            return Err(Fault::limit(format!(
                "a schema may have {TEXT_SIZE_MAX} bytes, and {SOURCE_SIZE_MAX} with its references"
            )));
        }
        Ok(())
    }

    /// Parses the schema in this process, which hostile input can abort. Only a worker and tests call it.
    ///
    /// Errors: the schema is invalid or exceeds a limit.
    pub fn parse(&self) -> Result<Parsed, Fault> {
        self.check_size()?;

        Ok(Parsed(match self.schema_type {
            SchemaType::Avro => Format::Avro(avro::Avro::parse(self)?),
            SchemaType::Protobuf => Format::Protobuf(Box::new(protobuf::Protobuf::parse(self)?)),
            SchemaType::Json => Format::Json(json::JsonSchema::parse(self)?),
        }))
    }
}

/// A valid schema.
pub struct Parsed(Format);

enum Format {
    Avro(avro::Avro),
    Protobuf(Box<protobuf::Protobuf>),
    Json(json::JsonSchema),
}

/// The rules for properties in a comparison of JSON schemas (`compatibilityPolicy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    /// The reader must accept every document that the writer accepts.
    #[default]
    Strict,
    /// An open object may also gain optional properties, and a closed one may lose them.
    Lenient,
}

impl Parsed {
    /// Returns the format.
    #[must_use]
    pub const fn schema_type(&self) -> SchemaType {
        match self.0 {
            Format::Avro(_) => SchemaType::Avro,
            Format::Protobuf(_) => SchemaType::Protobuf,
            Format::Json(_) => SchemaType::Json,
        }
    }

    /// Returns the text to store. It parses to the same schema.
    ///
    /// Errors: a serialized Protobuf descriptor has no text form, or the text would exceed a limit.
    pub fn text(&self) -> Result<String, Fault> {
        self.print(Form::Declared)
    }

    /// Like [`Self::text`], with a fixed order wherever the order has no meaning.
    pub fn normalized_text(&self) -> Result<String, Fault> {
        self.print(Form::Normalized)
    }

    /// Like [`Self::text`], in any form.
    pub(crate) fn print(&self, form: Form) -> Result<String, Fault> {
        match (&self.0, form) {
            (Format::Avro(schema), Form::Declared) => schema.text(),
            (Format::Avro(schema), _) => schema.normalized_text(),
            (Format::Protobuf(schema), _) => schema.text(form),
            (Format::Json(schema), Form::Declared) => Ok(schema.text.clone()),
            (Format::Json(schema), _) => schema.sorted_text(),
        }
    }

    /// Returns an Avro schema with the definitions of its imports, and `None` for other formats.
    ///
    /// Errors: that text is nested too deeply.
    pub fn resolved_text(&self) -> Result<Option<String>, Fault> {
        if let Format::Avro(schema) = &self.0 { schema.resolved_text().map(Some) } else { Ok(None) }
    }

    /// Returns a text that two schemas share exactly if they are equal in `form`. Its hash is the
    /// fingerprint.
    pub(crate) fn identity(&self, form: Form) -> Result<String, Fault> {
        match &self.0 {
            Format::Avro(schema) => schema.identity(),
            Format::Protobuf(schema) => Ok(schema.identity(form)),
            Format::Json(schema) => schema.identity(),
        }
    }

    /// Returns the identity of the text that an earlier Ottla stored for an Avro or JSON schema.
    pub(crate) fn former_identity(&self) -> Option<String> {
        match &self.0 {
            Format::Avro(schema) => schema.former_identity(),
            Format::Protobuf(_) => None,
            Format::Json(schema) => schema.former_identity(),
        }
    }

    /// Errors: the schema breaks a rule that applies only to new input, such as the syntax of Avro's names.
    pub fn check_new(&self) -> Result<(), Fault> {
        match &self.0 {
            Format::Avro(schema) => schema.check_new(),
            Format::Protobuf(schema) => schema.check_new(),
            Format::Json(_) => Ok(()),
        }
    }

    /// Returns a Protobuf schema as a `FileDescriptorProto` in base64, and `None` for other formats.
    #[must_use]
    pub fn serialized(&self) -> Option<String> {
        self.serialized_with(ImplicitPosition::AtField)
    }

    /// Like [`Self::serialized`], in either order.
    pub(crate) fn serialized_with(&self, position: ImplicitPosition) -> Option<String> {
        if let Format::Protobuf(schema) = &self.0 { Some(schema.serialized(position)) } else { None }
    }

    /// Errors: a pattern of a JSON schema is invalid or too large.
    pub(crate) fn check_patterns(&self) -> Result<(), Fault> {
        if let Format::Json(schema) = &self.0 { schema.check_patterns() } else { Ok(()) }
    }

    /// Errors: a default of Avro does not fit its field.
    pub fn check_defaults(&self) -> Result<(), Fault> {
        if let Format::Avro(schema) = &self.0 { schema.check_defaults() } else { Ok(()) }
    }

    /// Returns the reasons why this schema cannot read all data of `writer`; none if it can.
    ///
    /// Errors: the comparison exceeds a limit.
    pub fn read_problems(&self, writer: &Self, policy: Policy) -> Result<Vec<String>, Fault> {
        let mut problems = match (&self.0, &writer.0) {
            (Format::Avro(reader), Format::Avro(writer)) => reader.read_problems(writer)?,
            (Format::Protobuf(reader), Format::Protobuf(writer)) => reader.read_problems(writer)?,
            (Format::Json(reader), Format::Json(writer)) => reader.read_problems(writer, policy)?,
            _ => vec![format!(
                "the reader is {}, but the writer is {}",
                self.schema_type().name(),
                writer.schema_type().name()
            )],
        };

        problems.truncate(MESSAGE_COUNT_MAX);
        Ok(problems)
    }

    /// Returns the full name of the record, or of each Protobuf message that `indexes` can mean; for JSON the
    /// title.
    #[must_use]
    pub fn record_names(&self, indexes: &[usize]) -> Vec<String> {
        match &self.0 {
            Format::Avro(schema) => Vec::from_iter(schema.name().map(str::to_owned)),
            Format::Protobuf(schema) => schema.message_names(indexes),
            Format::Json(schema) => Vec::from_iter(schema.title.clone()),
        }
    }

    /// Checks a payload. `indexes` select the message of a Protobuf schema.
    ///
    /// Errors: the first field that does not fit, or a limit.
    pub fn validate(&self, indexes: &[usize], payload: &[u8]) -> Result<(), Fault> {
        match &self.0 {
            Format::Avro(schema) => schema.validate(payload),
            Format::Protobuf(schema) => schema.validate(indexes, payload),
            Format::Json(schema) => schema.validate(payload),
        }
    }

    /// Returns a payload as compact JSON. Errors: as for [`Self::validate`], but JSON need only be
    /// well-formed.
    pub fn decode(&self, indexes: &[usize], payload: &[u8], style: JsonStyle) -> Result<String, Fault> {
        match &self.0 {
            Format::Avro(schema) => schema.decode(payload, style),
            Format::Protobuf(schema) => schema.decode(indexes, payload),
            Format::Json(_) => json::decode(payload),
        }
    }

    /// Returns the converter of payloads to the rows of a table. `indexes` select a Protobuf message.
    #[must_use]
    pub fn rows<'a>(&'a self, indexes: &'a [usize]) -> RowConverter<'a> {
        fn boxed<'a>(conversion: impl Conversion + 'a) -> Box<dyn Conversion + 'a> {
            Box::new(conversion)
        }

        let variants = match &self.0 {
            Format::Avro(schema) => vec![schema.rows().map(boxed)],
            Format::Protobuf(schema) => {
                schema.rows(indexes).into_iter().map(|rows| rows.map(boxed)).collect()
            }
            Format::Json(schema) => vec![schema.rows().map(boxed)],
        };
        RowConverter { schema: self, indexes, variants }
    }

    /// Appends the payload for a JSON text to `out`. For Protobuf it starts with the indexes of the message
    /// named `message`, or of the first one.
    ///
    /// Errors: the text is not JSON, or does not fit the schema.
    pub fn encode(
        &self,
        text: &[u8],
        message: Option<&str>,
        style: JsonStyle,
        out: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        match &self.0 {
            Format::Avro(schema) => schema.encode(&Document::parse_avro_data(text)?, style, out),
            Format::Protobuf(schema) => schema.encode(message, &Document::parse(text)?, out),
            Format::Json(schema) => {
                // Validation accepts Python's `NaN`, which most consumers cannot read. So the syntax is
                // checked first, and strictly.
                json::check_syntax(text)?;
                schema.validate(text)?;
                out.extend(compact_json(&String::from_utf8_lossy(text)).bytes());
                Ok(())
            }
        }
    }
}

/// The converter of one schema's payloads to the rows of a table.
pub struct RowConverter<'a> {
    schema: &'a Parsed,
    indexes: &'a [usize],
    /// One, unless clients differ in the Protobuf message that they mean by `indexes`.
    variants: Vec<Result<Box<dyn Conversion + 'a>, Fault>>,
}

impl RowConverter<'_> {
    /// Returns a byte with the payload's variant, followed by its row.
    ///
    /// Errors: the payload does not fit the schema, or either exceeds a limit.
    pub fn convert(&self, payload: &[u8]) -> Result<Vec<u8>, Fault> {
        let variant = match &self.schema.0 {
            Format::Protobuf(schema) if self.variants.len() != 1 => {
                schema.variant_of(self.indexes, payload)? as u8
            }
            _ => 0,
        };
        rows::convert(self.conversion(variant)?, variant, payload)
    }

    /// Returns the fields of the rows of a variant. Errors: there is no such variant, or it exceeds a limit.
    pub fn fields(&self, variant: u8) -> Result<Vec<Field>, Fault> {
        self.conversion(variant).map(rows::fields)
    }

    fn conversion(&self, variant: u8) -> Result<&dyn Conversion, Fault> {
        let conversion =
            self.variants.get(usize::from(variant)).ok_or_else(|| Fault::new("no such message"))?;
        conversion.as_deref().map_err(Fault::clone)
    }
}

/// Errors: a payload or a comparison at the nesting `depth` is too deep.
fn check_depth(depth: usize) -> Result<(), Fault> {
    if depth > DEPTH_MAX {
        return Err(Fault::limit(format!("it is nested more than {DEPTH_MAX} levels deep")));
    }
    Ok(())
}

/// Reads a variable-length integer of at most 64 bits, as Avro and Protobuf write it.
fn read_varint(bytes: &mut &[u8]) -> Result<u64, Fault> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(bytes, 1)?[0];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Fault::new("a number has more than 10 bytes"))
}

/// Reads a signed integer in the zigzag encoding, in which 0, 1, 2 and 3 stand for 0, -1, 1 and -2.
fn read_zigzag(bytes: &mut &[u8]) -> Result<i64, Fault> {
    read_varint(bytes).map(|value| (value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

fn write_zigzag(value: i64, out: &mut Vec<u8>) {
    prost_reflect::prost::encoding::encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), out);
}

fn take<'a>(bytes: &mut &'a [u8], size: usize) -> Result<&'a [u8], Fault> {
    bytes.split_off(..size).ok_or_else(|| Fault::new("the payload ends too early"))
}
