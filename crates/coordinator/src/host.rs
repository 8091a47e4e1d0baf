//! Types that all coordinators exchange with their host: request and append tokens, and records.

use bytes::Bytes;

/// Identifier of a request, chosen by the host. Each request gets exactly one response, in any order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(pub u64);

/// Identifier of a batch that a coordinator passes to its host to append. Counts up from 0 for each
/// coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AppendToken(pub u64);

/// A coordinator record. It has no headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key, with its leading record type.
    pub key: Bytes,
    /// The value, with its leading version; `None` is a tombstone.
    pub value: Option<Bytes>,
}
