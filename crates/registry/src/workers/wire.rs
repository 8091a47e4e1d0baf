//! The messages between a node and a worker. Both run the same binary, so the format has no versions.
//!
//! ```text
//! message    size (u32), entries
//! entry      size (u32), bytes
//! request    a Command as JSON, then the inputs
//! response   for each of the first inputs: 0 and the output, or 1 and a Fault as JSON
//! ```

use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};

use super::Hash;
use crate::schema::{Fault, Form, ImplicitPosition, JsonStyle, PAYLOAD_SIZE_MAX, Policy, Source};

/// Maximum size in bytes of the entries of a message that has more than one input or output.
pub(super) const SLICE_SIZE_MAX: usize = 256 << 10;
/// Maximum size in bytes of one output.
pub(super) const OUTPUT_SIZE_MAX: usize = PAYLOAD_SIZE_MAX;
/// Maximum size in bytes of a response.
pub(super) const RESPONSE_SIZE_MAX: usize = OUTPUT_SIZE_MAX + SLICE_SIZE_MAX;
/// Size in bytes of the prefix of a message and of an entry.
pub(super) const PREFIX_SIZE: usize = size_of::<u32>();

const TAG_OUTPUT: u8 = 0;
const TAG_FAULT: u8 = 1;

/// The first entry of a request.
#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    /// Parses a schema and keeps it. The response has one empty output, or the fault.
    Load { hash: Hash, source: Arc<Source> },
    /// Applies an operation to each input, with schemas that the worker has loaded.
    Run { operation: Operation, schemas: Vec<Hash> },
}

/// An operation of a worker. The methods of `Workers` describe them.
#[derive(Serialize, Deserialize)]
pub(super) enum Operation {
    Print(Form),
    Fingerprint(Form),
    FormerFingerprint,
    Serialize(ImplicitPosition),
    Resolve,
    CheckNew,
    CheckDefaults,
    CheckPatterns,
    Compare(Policy),
    RecordNames { indexes: Vec<usize> },
    Validate { indexes: Vec<usize> },
    Decode { indexes: Vec<usize>, style: JsonStyle },
    Encode { message: Option<String>, style: JsonStyle },
    Rows { indexes: Vec<usize> },
    RowFields { indexes: Vec<usize>, variant: u8 },
}

/// A schema as Ottla prints it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Printed {
    pub text: String,
    /// The hash that equal schemas share. For JSON Schema it ignores the order of keys. For Avro it is that
    /// of the normalized schema with the definitions of its imports.
    pub fingerprint: Hash,
}

/// A message that is being built.
pub(super) struct Message(Vec<u8>);

impl Message {
    pub fn new() -> Self {
        Self(vec![0; PREFIX_SIZE])
    }

    /// Returns the size of the entries in bytes.
    pub fn size(&self) -> usize {
        self.0.len() - PREFIX_SIZE
    }

    pub fn push(&mut self, entry: &[u8]) {
        self.0.extend(prefix(entry.len()));
        self.0.extend_from_slice(entry);
    }

    pub fn push_result(&mut self, result: Result<Vec<u8>, Fault>) {
        let (tag, bytes) = match result {
            Ok(output) => (TAG_OUTPUT, output),
            Err(fault) => (TAG_FAULT, to_json(&fault)),
        };

        self.0.extend(prefix(1 + bytes.len()));
        self.0.push(tag);
        self.0.extend(bytes);
    }

    pub fn into_bytes(mut self) -> Vec<u8> {
        let size = prefix(self.size());
        self.0[..PREFIX_SIZE].copy_from_slice(&size);
        self.0
    }
}

/// Reads one message, and returns its entries.
///
/// Errors: the pipe has failed or ended, or the message is malformed or has more than `size_max` bytes.
pub(super) fn read_message(pipe: &mut dyn Read, size_max: usize) -> io::Result<Vec<Bytes>> {
    let mut size = [0; PREFIX_SIZE];
    pipe.read_exact(&mut size)?;
    let size = u32::from_be_bytes(size) as usize;
    if size > size_max {
        return Err(malformed());
    }

    let mut body = vec![0; size];
    pipe.read_exact(&mut body)?;

    let mut rest = Bytes::from(body);
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let entry_size = rest.try_get_u32().map_err(|_| malformed())? as usize;
        if entry_size > rest.len() {
            return Err(malformed());
        }
        entries.push(rest.split_to(entry_size));
    }
    Ok(entries)
}

/// Parses an entry of a response. Errors: it is malformed.
pub(super) fn parse_result(mut entry: Bytes) -> io::Result<Result<Bytes, Fault>> {
    match entry.try_get_u8() {
        Ok(TAG_OUTPUT) => Ok(Ok(entry)),
        Ok(TAG_FAULT) => Ok(Err(serde_json::from_slice(&entry)?)),
        _ => Err(malformed()),
    }
}

pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the types of a message have a JSON form")
}

pub(super) fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed message")
}

/// Returns the prefix for `size` bytes. An input is a part of one record batch or one line of input, so its
/// size fits into 32 bits.
fn prefix(size: usize) -> [u8; PREFIX_SIZE] {
    (size as u32).to_be_bytes()
}
