//! The writer that copies a topic to an Iceberg table, exactly once (docs/design/copies.md#tables).
//!
//! ```text
//! source ──► chunk ──► rows ──► files ──► commit ──► catalog
//! fetches,   copied    decoded  Parquet   manifests,  a directory,
//! positions  records   values             expiry      or REST
//! ```
//!
//! The crate does no I/O. [`Writer`] states the order of its requests in `async fn`s whose only effects are
//! the methods of its [`Host`], which `services` and the simulator implement
//! (docs/design/structure.md#services).
//!
//! Source: Apache Iceberg's table specification, format version 2, and its REST catalog API.

mod avro;
mod catalog;
mod checkpoint;
mod chunk;
mod columns;
mod commit;
mod expiry;
mod files;
mod host;
mod manifest;
mod manifest_list;
mod metadata;
pub mod row;
mod rows;
mod source;
mod warehouse;
mod writer;

pub use self::host::{
    CatalogRequest, CatalogResponse, Decoded, EncodedValue, Host, PartitionFetch, Reply, RowType,
};
pub use self::warehouse::{RestCatalog, Warehouse};
pub use self::writer::status::{Contents, ErrorRow, ResumeOption, Status, Stop};
pub use self::writer::{Settings, Topic, Writer};

/// Maximum size in bytes to which a batch is decompressed. A larger one becomes a single row.
pub const BATCH_SIZE_MAX: usize = 64 << 20;
/// Size in bytes up to which the memory of any table covers a record or a batch.
pub const LARGE_SIZE: usize = 2 << 20;
