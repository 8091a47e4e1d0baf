//! Generates the files that span all messages: the module list, the dispatch enums and the catalog.

use std::fmt::Write;

use super::message::{api_name, describe, error_code};
use super::names;
use super::schema::{Kind, Message, Versions};

fn of_kind(messages: &[Message], kind: Kind) -> Vec<&Message> {
    let mut chosen: Vec<_> = messages.iter().filter(|message| message.kind == kind).collect();
    chosen.sort_by_key(|message| message.number);
    chosen
}

/// Generates `messages.rs`, which declares one module per message.
pub fn index(messages: &[Message]) -> String {
    let mut names: Vec<String> = messages.iter().map(|message| names::snake(&message.name)).collect();
    names.extend(["metadata_record", "request", "response"].map(str::to_owned));
    names.sort();

    let mut text = "//! Every message and stored record of Kafka, a module each.

pub use crate::message::{Message, Request, Response, StoredRecord};

"
    .to_owned();
    for name in names {
        writeln!(text, "pub mod {name};").expect("writing to a String cannot fail");
    }
    text
}

/// Generates `messages/request.rs`, the enum of all requests.
pub fn requests(messages: &[Message]) -> String {
    let requests = of_kind(messages, Kind::Request);
    dispatch("request", "Request", &requests, "use crate::message::Message;", "")
}

/// Generates `messages/response.rs`, the enum of all responses.
pub fn responses(messages: &[Message]) -> String {
    let responses = of_kind(messages, Kind::Response);

    // The match arms of the two methods that only responses have.
    let mut errors = String::new();
    let mut throttles = String::new();
    for message in &responses {
        let api = api_name(message);
        let name = &message.name;
        if let Some(Versions { first, last }) = error_code(message).map(|field| field.versions) {
            let versions = if first == last { first.to_string() } else { format!("{first}..={last}") };
            writeln!(errors, "(ApiKey::{api}, {versions}) => Self::{api}({name}::from_error(error)),")
                .expect("writing to a String cannot fail");
        }
        writeln!(throttles, "Self::{api}(body) => body.set_throttle_time_ms(throttle_time_ms),")
            .expect("writing to a String cannot fail");
    }

    let methods = format!(
        "
    /// Creates the response that fails a whole request with `error`. Returns `None` if this version of the
    /// response has no top-level error code.
    #[must_use]
    pub fn from_error(api: ApiKey, version: i16, error: ErrorCode) -> Option<Self> {{
        Some(match (api, version) {{
            {errors}
            _ => return None,
        }})
    }}

    /// Calls [`Response::set_throttle_time_ms`] on the body.
    pub fn set_throttle_time_ms(&mut self, throttle_time_ms: i32) {{
        match self {{
            {throttles}
        }}
    }}
"
    );

    let uses = "use crate::error::ErrorCode;\nuse crate::message::{Message, Response};";
    dispatch("response", "Response", &responses, uses, &methods)
}

/// Generates the enum of `messages`, with the additional imports `uses` and the additional `methods`.
fn dispatch(word: &str, suffix: &str, messages: &[&Message], uses: &str, methods: &str) -> String {
    // `arms` joins one piece of code for each message, given the names of its API and of its type.
    let arms = |arm: &dyn Fn(&str, &str) -> String| -> String {
        messages.iter().map(|message| arm(api_name(message), &message.name)).collect()
    };

    let imports: String = messages
        .iter()
        .map(|message| format!("use super::{}::{};\n", names::snake(&message.name), message.name))
        .collect();
    let variants: String = messages
        .iter()
        .map(|message| format!("/// {}.\n{}({}),\n", describe(message), api_name(message), message.name))
        .collect();

    let keys = arms(&|api, _| format!("Self::{api}(_) => ApiKey::{api},\n"));
    let decodes =
        arms(&|api, name| format!("ApiKey::{api} => {name}::decode(reader, version).map(Self::{api}),\n"));
    let encodes = arms(&|api, _| format!("Self::{api}(body) => body.encode(writer, version),\n"));
    let froms = arms(&|api, name| {
        format!(
            "impl From<{name}> for {suffix}Kind {{
                fn from(body: {name}) -> Self {{ Self::{api}(body) }}
            }}\n\n"
        )
    });

    format!(
        "//! A {word} of any API.

{imports}
use crate::api::ApiKey;
{uses}
use crate::wire::{{DecodeError, Reader, Writer}};

/// The body of a {word}, by API.
#[derive(Clone, Debug, PartialEq)]
pub enum {suffix}Kind {{
{variants}}}

impl {suffix}Kind {{
    /// The API that the {word} belongs to.
    #[must_use]
    pub fn api_key(&self) -> ApiKey {{
        match self {{
            {keys}
        }}
    }}

    /// Reads the body of a {word} of `api` in `version`.
    pub fn decode(api: ApiKey, reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {{
        match api {{
            {decodes}
        }}
    }}

    /// Writes the body in `version`.
    pub fn encode(&self, writer: &mut Writer, version: i16) {{
        match self {{
            {encodes}
        }}
    }}
{methods}}}

{froms}"
    )
}

/// Generates `messages/metadata_record.rs`, the enum of all metadata records and their framing.
pub fn metadata_records(messages: &[Message]) -> String {
    let records = of_kind(messages, Kind::Metadata);

    // `arms` joins one piece of code for each record, given the names of its variant and of its type.
    let arms = |arm: &dyn Fn(&str, &str) -> String| -> String {
        records.iter().map(|message| arm(variant(message), &message.name)).collect()
    };

    let imports: String = records
        .iter()
        .map(|message| format!("use super::{}::{};\n", names::snake(&message.name), message.name))
        .collect();
    let variants: String = records
        .iter()
        .map(|message| format!("/// {}.\n{}({}),\n", describe(message), variant(message), message.name))
        .collect();

    let types = arms(&|variant, name| format!("Self::{variant}(_) => {name}::RECORD_TYPE,\n"));
    let decodes = arms(&|variant, name| {
        format!("{name}::RECORD_TYPE => {name}::decode(reader, version).map(Self::{variant})?,\n")
    });
    let encodes = arms(&|variant, _| format!("Self::{variant}(body) => body.encode(writer, version),\n"));
    let froms = arms(&|variant, name| {
        format!(
            "impl From<{name}> for MetadataRecord {{
                fn from(body: {name}) -> Self {{ Self::{variant}(body) }}
            }}\n\n"
        )
    });

    format!(
        "//! A metadata record of any type, in the frame that the metadata log and its snapshots hold.

{imports}
use crate::message::{{self, Message, StoredRecord}};
use crate::wire::{{DecodeError, Reader, Writer}};

/// A record of `__cluster_metadata`, by type.
#[derive(Clone, Debug, PartialEq)]
pub enum MetadataRecord {{
{variants}}}

impl MetadataRecord {{
    /// The record's type number.
    #[must_use]
    pub fn record_type(&self) -> i16 {{
        match self {{
            {types}
        }}
    }}

    /// Reads a record's whole value: frame version, type, version, body. Gives the record and its version.
    ///
    /// Errors: also `UnknownType` and `TrailingBytes`. Source: Kafka `AbstractApiMessageSerde`.
    pub fn decode(value: &[u8]) -> Result<(Self, i16), DecodeError> {{
        let reader = &mut Reader::new(value).trusted();
        let (record_type, version) = message::decode_frame(reader)?;
        let record = match record_type {{
            {decodes}
            _ => return Err(DecodeError::UnknownType {{ position: 0, number: record_type.into() }}),
        }};
        reader.finish()?;
        Ok((record, version))
    }}

    /// Writes the record's whole value, its body in `version`.
    pub fn encode(&self, writer: &mut Writer, version: i16) {{
        message::encode_frame(writer, self.record_type(), version);
        match self {{
            {encodes}
        }}
    }}
}}

{froms}"
    )
}

fn variant(message: &Message) -> &str {
    message.name.strip_suffix("Record").unwrap_or(&message.name)
}

/// Generates `fuzzing/catalog.rs`, the list of all messages for the fuzzers and oracles.
pub fn catalog(messages: &[Message]) -> String {
    let entries: String = messages
        .iter()
        .map(|message| {
            let module = names::snake(&message.name);
            let of = if message.kind == Kind::Metadata { "of_metadata" } else { "of" };
            format!("Entry::{of}::<messages::{module}::{}>(),\n", message.name)
        })
        .collect();

    format!(
        "//! Every message, to be chosen by name or number.

use super::Entry;
use crate::messages;

/// Every message and stored record, in the order of the schema files.
pub static CATALOG: [Entry; {}] = [
{entries}];
",
        messages.len()
    )
}
