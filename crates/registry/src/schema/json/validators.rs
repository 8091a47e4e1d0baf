//! The compiled validators of one schema. `boon` validates.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use boon::{Compiler, ErrorKind, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::enforced::{self, Reading};
use super::graph::Graph;
use super::resources::Draft;
use crate::schema::Fault;

/// The URL under which the validator knows the schema.
const URL: &str = "ottla://registry/schema";

/// The hash of an enforced schema.
type Hash = [u8; 32];

/// A validator for each reading, compiled on first use. Most readings give the same schema, and share one.
#[derive(Default)]
pub(super) struct Validators {
    hashes: BTreeMap<(Draft, Reading), Hash>,
    compiled: BTreeMap<Hash, Result<(Schemas, SchemaIndex), Fault>>,
}

impl Validators {
    /// Errors: the first field of `value` that does not fit.
    pub fn validate(&mut self, graph: &Graph, reading: Reading, value: &Value) -> Result<(), Fault> {
        let hash = self.hashes.entry((graph.draft, reading)).or_insert_with(|| {
            let schema = enforced::print(graph, reading);
            let hash: Hash = Sha256::digest(schema.to_string()).into();
            self.compiled.entry(hash).or_insert_with(|| compile(schema));
            hash
        });
        let (schemas, root) = self.compiled[&*hash].as_ref().map_err(Fault::clone)?;

        schemas.validate(value, *root).map_err(|error| {
            let cause = first_cause(&error);
            Fault::new(&cause.kind).at(cause.instance_location.to_string())
        })
    }
}

fn compile(schema: Value) -> Result<(Schemas, SchemaIndex), Fault> {
    let mut compiler = Compiler::new();
    compiler.set_default_draft(boon::Draft::V2020_12);
    compiler.enable_format_assertions();
    // The default loader reads files.
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));
    compiler.add_resource(URL, schema).map_err(Fault::new)?;

    let mut schemas = Schemas::new();
    let root = compiler.compile(URL, &mut schemas).map_err(Fault::new)?;
    Ok((schemas, root))
}

/// Returns the most specific cause of `error`: the first of those that lie deepest in the payload. A union is
/// reported itself if no branch got deeper, because no single branch is then to blame.
fn first_cause<'a, 's, 'v>(error: &'a ValidationError<'s, 'v>) -> &'a ValidationError<'s, 'v> {
    let deepest = |cause: &&ValidationError<'_, '_>| Reverse(cause.instance_location.tokens.len());
    match (&error.kind, error.causes.iter().map(first_cause).min_by_key(deepest)) {
        (ErrorKind::AnyOf | ErrorKind::OneOf(_), Some(cause)) if deepest(&cause) == deepest(&error) => error,
        (_, cause) => cause.unwrap_or(error),
    }
}
