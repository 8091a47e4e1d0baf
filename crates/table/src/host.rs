//! The effects of a table's writer.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::row::Field;

/// The result of an effect. An error means that the outcome is unknown: a write may still take effect later.
pub type Reply<'a, T> = LocalBoxFuture<'a, anyhow::Result<T>>;

/// The access of one [`Writer`](crate::Writer) to its topic, the schemas, the warehouse and the catalog.
///
/// Every effect has a deadline. A `key` is a path below [`Warehouse::location`](crate::Warehouse::location).
pub trait Host {
    /// Returns the time.
    fn now(&self) -> Now;

    /// Returns a number that no other writer gets.
    fn random(&self) -> u128;

    /// Fetches from the partitions' leaders with `read_committed`, about `size_max` bytes in all, without
    /// waiting for new records. Returns one result for each partition, in any order. A partition whose leader
    /// is unknown or unreachable has an error code.
    fn fetch(&self, partitions: Vec<PartitionFetch>, size_max: usize) -> Reply<'_, Vec<PartitionData>>;

    /// Returns the log start offset and the last stable offset of each partition, in the same order.
    fn offsets(&self, partitions: Vec<i32>) -> Reply<'_, Vec<Range<Offset>>>;

    /// Decodes the first `values` with the schemas that they name: at least one, and no more once the rows
    /// have `size_max` bytes, or that has taken long. Errors: the registry or the workers are unavailable,
    /// which says nothing about the values.
    fn decode<'a>(&'a self, values: &'a [EncodedValue<'a>], size_max: usize) -> Reply<'a, Vec<Decoded>>;

    /// Waits until the writer may convert batches that exceed its memory, which it then may until the end of
    /// its step. Only one table of a node should do that at a time.
    fn admit_large_batches(&self) -> LocalBoxFuture<'_, ()>;

    /// Reads an object. Returns `None` if it does not exist. Errors: also if it exceeds `size_max` bytes.
    fn get<'a>(&'a self, key: &'a str, size_max: usize) -> Reply<'a, Option<Bytes>>;

    /// Returns `true` if an object exists. It must not be an empty one.
    fn exists<'a>(&'a self, key: &'a str) -> Reply<'a, bool>;

    /// Writes an object atomically and durably.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> Reply<'a, ()>;

    /// Like [`Self::put`], unless the object exists. Of several callers, at most one writes it and gets
    /// `true`. A request that was repeated can get `false` because of its own first attempt.
    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> Reply<'a, bool>;

    /// Returns the keys that start with `directory`, which ends with a slash, in any order.
    fn list<'a>(&'a self, directory: &'a str) -> Reply<'a, Vec<String>>;

    /// Deletes objects, in any order. Missing ones are ignored.
    fn delete(&self, keys: Vec<String>) -> Reply<'_, ()>;

    /// Sends a request to the REST catalog, with the node's login.
    fn call_catalog(&self, request: CatalogRequest) -> Reply<'_, CatalogResponse>;
}

/// One partition of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFetch {
    /// The partition's index.
    pub partition: i32,
    /// The first offset to read.
    pub offset: Offset,
    /// The epoch with which the leader checks whether its log has diverged (KIP-595), if it is known.
    pub last_fetched_epoch: LeaderEpoch,
}

/// The value of a record, which may name a schema.
#[derive(Clone, Copy, Debug)]
pub struct EncodedValue<'a> {
    /// The value.
    pub bytes: &'a [u8],
    /// The value of the record's last header `__value_schema_id`.
    pub header: Option<&'a [u8]>,
}

/// The fields of the rows that one schema gives. For Protobuf, each message has its own.
#[derive(Debug, PartialEq, Eq)]
pub struct RowType {
    /// A number that no other type of the same host has.
    pub number: u64,
    /// The id or the GUID of the schema.
    pub schema_id: String,
    /// The fields.
    pub fields: Vec<Field>,
}

/// The result of decoding one value. No retry would change it.
#[derive(Clone, Debug)]
pub enum Decoded {
    /// The values of the type's fields, in the format of [`row`](crate::row).
    Row(Arc<RowType>, Bytes),
    /// The value does not fit its schema, or has none although the topic's subject exists.
    Failed(String),
    /// The value names no known schema, and the topic has no subject. The text is the reason, in case the
    /// table has decoded columns nevertheless.
    NoSchema(String),
}

/// An HTTP request to the REST catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogRequest {
    /// The escaped path below the catalog's URL, such as `/v1/config`.
    pub path: String,
    /// The names and the values of the query, without escapes.
    pub parameters: Vec<(&'static str, String)>,
    /// The JSON of a `POST` request, or `None` for a `GET` request.
    pub body: Option<String>,
}

/// The response to a [`CatalogRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}
