//! The workers, in which the schema libraries run on a tenant's input (docs/design/schemas.md#workers).
//!
//! ```text
//! Workers ──► Outputs ──► WorkerPool ──► Worker ══ pipes ══► serve ──► Parsed
//! a tenant's  slices,     scheduler,     one process         in the worker
//! handle      retries     refusals
//! ```
//! A node never calls [`Source::parse`] itself. Every method of [`Workers`] that returns a result blocks, so
//! it belongs in a job.

mod outputs;
mod pool;
mod refusals;
mod scheduler;
mod serve;
mod wire;
mod worker;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_protocol::budget::Tenant;
use ottla_table::row::Field;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

pub use self::outputs::Outputs;
pub use self::pool::{Isolation, PoolSize, WorkerPool};
pub use self::serve::run_if_worker;
use self::wire::Operation;
pub(crate) use self::wire::Printed;
use crate::schema::{Fault, Form, ImplicitPosition, JsonStyle, Policy, SchemaType, Source};

/// Time for which a request should wait for workers. It is below the default `request.timeout.ms` of Kafka's
/// clients. Without a deadline, it applies to each slice of an operation.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A SHA-256 hash.
type Hash = [u8; 32];

/// The reason why an operation has no output.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WorkError {
    /// A schema is invalid, or parsing it exceeds a limit.
    #[error(transparent)]
    Schema(Fault),
    /// The payload does not fit its schema, or the operation exceeds a limit.
    #[error(transparent)]
    Input(Fault),
    /// No worker has completed the operation. That says nothing about the input, and a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// A [`Source`] with the hash under which workers keep it. Clones share the texts.
#[derive(Clone, Debug)]
pub struct HashedSource {
    source: Arc<Source>,
    hash: Hash,
}

impl HashedSource {
    /// Errors: the texts exceed their maximum size.
    pub fn new(source: Source) -> Result<Self, Fault> {
        source.check_size()?;

        // Each text is preceded by its length, so that different divisions of the same bytes have different
        // hashes.
        let mut hash = Sha256::new_with_prefix([source.schema_type as u8]);
        let imports = source.imports.iter().flat_map(|(name, text)| [&**name, text]);
        for text in imports.chain([&*source.text]) {
            hash.update(text.len().to_le_bytes());
            hash.update(text);
        }

        Ok(Self { source: Arc::new(source), hash: hash.finalize().into() })
    }

    /// Returns the format.
    #[must_use]
    pub fn schema_type(&self) -> SchemaType {
        self.source.schema_type
    }

    /// Returns the size of all texts in bytes.
    pub(crate) fn size(&self) -> usize {
        self.source.size()
    }
}

/// The access of one request to a [`WorkerPool`], on behalf of a tenant.
///
/// It keeps the results of the operations on schemas alone, such as comparisons, and clones share them. So a
/// registration that is decided again on a newer state needs a worker only for what has changed.
#[derive(Clone)]
pub struct Workers {
    pool: WorkerPool,
    tenant: Tenant,
    /// The time after which no call to a worker starts.
    deadline: Option<Instant>,
    /// The outputs of the operations without a payload, by [`Outputs::operation_hash`].
    results: Arc<Mutex<BTreeMap<Hash, Bytes>>>,
}

impl Workers {
    /// Creates the handle for one request.
    #[must_use]
    pub fn new(pool: &WorkerPool, tenant: Tenant) -> Self {
        Self { pool: pool.clone(), tenant, deadline: None, results: Arc::default() }
    }

    /// Returns a clone that starts no call to a worker after `timeout`, nor after its present deadline. With
    /// a timeout of zero, it returns only the results that it already has.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let requested = Instant::now() + timeout;
        let deadline = self.deadline.map_or(requested, |present| present.min(requested));
        Self { deadline: Some(deadline), ..self.clone() }
    }

    /// Returns the text to store, and its fingerprint.
    pub(crate) fn print(&self, schema: &HashedSource, form: Form) -> Result<Printed, WorkError> {
        self.run_on_schemas(Operation::Print(form), &[schema])
    }

    /// Returns only the fingerprint.
    pub(crate) fn fingerprint(&self, schema: &HashedSource, form: Form) -> Result<Hash, WorkError> {
        self.run_on_schemas(Operation::Fingerprint(form), &[schema])
    }

    /// Returns the fingerprint of the text that an earlier Ottla stored for an Avro or JSON schema.
    pub(crate) fn former_fingerprint(&self, schema: &HashedSource) -> Result<Option<Hash>, WorkError> {
        self.run_on_schemas(Operation::FormerFingerprint, &[schema])
    }

    /// Returns a Protobuf schema as a `FileDescriptorProto` in base64, and `None` for other formats.
    pub(crate) fn serialized(
        &self,
        schema: &HashedSource,
        position: ImplicitPosition,
    ) -> Result<Option<String>, WorkError> {
        self.run_on_schemas(Operation::Serialize(position), &[schema])
    }

    /// Returns an Avro schema with the definitions of its imports, and `None` for other formats.
    pub(crate) fn resolved(&self, schema: &HashedSource) -> Result<Option<String>, WorkError> {
        self.run_on_schemas(Operation::Resolve, &[schema])
    }

    /// Errors: the schema breaks a rule that applies only to new input.
    pub(crate) fn check_new(&self, schema: &HashedSource) -> Result<(), WorkError> {
        self.run_on_schemas(Operation::CheckNew, &[schema])
    }

    /// Errors: a pattern of a JSON schema is invalid or too large.
    pub fn check_patterns(&self, schema: &HashedSource) -> Result<(), WorkError> {
        self.run_on_schemas(Operation::CheckPatterns, &[schema])
    }

    /// Errors: a default of Avro does not fit its field.
    pub(crate) fn check_defaults(&self, schema: &HashedSource) -> Result<(), WorkError> {
        self.run_on_schemas(Operation::CheckDefaults, &[schema])
    }

    /// Returns the reasons why `reader` cannot read all data of `writer`; none if it can.
    pub(crate) fn read_problems(
        &self,
        reader: &HashedSource,
        writer: &HashedSource,
        policy: Policy,
    ) -> Result<Vec<String>, WorkError> {
        self.run_on_schemas(Operation::Compare(policy), &[reader, writer])
    }

    /// Returns the full name of the record, or of each Protobuf message that `indexes` can mean; for JSON the
    /// title.
    pub(crate) fn record_names(
        &self,
        schema: &HashedSource,
        indexes: &[usize],
    ) -> Result<Vec<String>, WorkError> {
        self.run_on_schemas(Operation::RecordNames { indexes: indexes.to_vec() }, &[schema])
    }

    /// Checks payloads. The output for a valid one is empty. `indexes` select a Protobuf message.
    pub fn validate<'a>(
        &'a self,
        schema: &'a HashedSource,
        indexes: &[usize],
        payloads: Vec<&'a [u8]>,
    ) -> Outputs<'a> {
        Outputs::new(self, Operation::Validate { indexes: indexes.to_vec() }, &[schema], payloads)
    }

    /// Converts payloads to compact JSON.
    pub(crate) fn decode<'a>(
        &'a self,
        schema: &'a HashedSource,
        indexes: &[usize],
        style: JsonStyle,
        payloads: Vec<&'a [u8]>,
    ) -> Outputs<'a> {
        Outputs::new(self, Operation::Decode { indexes: indexes.to_vec(), style }, &[schema], payloads)
    }

    /// Converts JSON texts to payloads. `message` selects a Protobuf message, by default the first.
    pub(crate) fn encode<'a>(
        &'a self,
        schema: &'a HashedSource,
        message: Option<String>,
        style: JsonStyle,
        texts: Vec<&'a [u8]>,
    ) -> Outputs<'a> {
        Outputs::new(self, Operation::Encode { message, style }, &[schema], texts)
    }

    /// Converts payloads to the rows of a table. Each output starts with a byte for [`Self::row_fields`].
    pub(crate) fn rows<'a>(
        &'a self,
        schema: &'a HashedSource,
        indexes: &[usize],
        payloads: Vec<&'a [u8]>,
    ) -> Outputs<'a> {
        Outputs::new(self, Operation::Rows { indexes: indexes.to_vec() }, &[schema], payloads)
    }

    /// Returns the fields of the rows that start with the byte `variant`, and their approximate size in
    /// bytes.
    pub(crate) fn row_fields(
        &self,
        schema: &HashedSource,
        indexes: &[usize],
        variant: u8,
    ) -> Result<(Vec<Field>, usize), WorkError> {
        let operation = Operation::RowFields { indexes: indexes.to_vec(), variant };
        let output = Outputs::new(self, operation, &[schema], vec![&[]]).next_output()?;
        Ok((parse_output(&output)?, output.len()))
    }

    /// Runs an operation that takes no payload. It has one empty input, and its output is JSON.
    fn run_on_schemas<T: DeserializeOwned>(
        &self,
        operation: Operation,
        schemas: &[&HashedSource],
    ) -> Result<T, WorkError> {
        let lock_results = || self.results.lock().unwrap_or_else(PoisonError::into_inner);
        let mut outputs = Outputs::new(self, operation, schemas, vec![&[]]);
        let key = outputs.operation_hash;

        let known = lock_results().get(&key).cloned();
        let output = match known {
            Some(output) => output,
            None => outputs.next_output()?,
        };
        lock_results().insert(key, output.clone());

        parse_output(&output)
    }
}

fn parse_output<T: DeserializeOwned>(output: &[u8]) -> Result<T, WorkError> {
    serde_json::from_slice(output)
        .map_err(|error| WorkError::Unavailable(format!("a schema worker sent an invalid result: {error}")))
}
