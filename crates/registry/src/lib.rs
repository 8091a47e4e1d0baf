//! The schema registry, compatible with Confluent's (docs/design/schemas.md#registry).
//!
//! ```text
//!  _schemas ──replay──► State ──► api::decide ──► a response, and records to append
//!                         └─────► validation  ──► the broker's verdict on produced records
//!
//!  Registry (a client) ──► Decoder, Encoder ──► the console, the command line, the HTTP producer
//!                      └─► RowDecoder ───────► tables
//! ```
//!
//! [`state`], [`api`] and [`validation`] do no I/O of their own. The service in `ottla-services` connects
//! them to the topic. Whatever needs a parsed schema goes through [`workers`].

pub mod api;
mod attributes;
pub mod audit;
mod client;
mod decimal;
pub mod filter;
pub mod framing;
pub mod import;
mod readable;
pub mod record;
mod response_body;
pub mod review;
mod row_decoder;
pub mod schema;
pub mod state;
pub mod subject;
pub mod time;
mod topic_subjects;
pub mod turns;
pub mod validation;
pub mod workers;

/// The registry's topic.
pub const SCHEMAS: &str = ottla_metadata::topic_name::SCHEMAS;

pub use ottla_security::http::RequestPath;

pub use self::client::{Entry, Registry, RegistryError, config_path};
pub use self::readable::{Decoded, Decoder, EncodedFields, Encoder, Guessing, RecordFields};
pub use self::response_body::ResponseBody;
pub use self::row_decoder::{Prepared, RowDecoder, SchemaLookup};
