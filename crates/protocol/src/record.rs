//! Record batches: the unit in which records are produced, stored, replicated and fetched.
//!
//! ```text
//! batch (magic 2)  = 61-byte header | records, as one compressed stream if the header names a codec
//! record           = varint size | attributes | timestamp delta | offset delta | key | value | headers
//! ```
//!
//! This module copies a batch only when it has to modify it, and checks every length against the available
//! bytes.

pub mod batch;
pub mod builder;
pub mod checksum;
pub mod compression;
pub mod control;
pub mod dead_letter;
pub mod header;
pub mod legacy;
pub mod queue_headers;
pub mod reader;
pub mod records;
pub mod scan;
pub mod validate;
pub mod varint;

pub use batch::{BatchError, BatchMut, BatchView, batches};
pub use builder::{BatchBuilder, BatchOptions};
pub use compression::{Compression, CompressionError};
pub use header::{Attributes, BatchHeader, BatchPeek, TimestampType};
pub use records::{RecordHeader, RecordView, records};
