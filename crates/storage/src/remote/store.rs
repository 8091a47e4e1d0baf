//! The object store abstraction, and its errors.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

/// The operations of an object store, such as Amazon S3. Keys are relative to the bucket.
///
/// Every call blocks, and has a deadline. A write that fails may still take effect, even much later.
pub trait ObjectStore: Send + Sync + fmt::Debug {
    /// Reads an object, or a byte range of it. The result is shorter than the range if the object ends in it.
    ///
    /// Errors: [`RemoteErrorKind::Missing`] if there is no such object.
    fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError>;
    /// Writes an object atomically and durably.
    fn put(&self, key: &str, bytes: Bytes) -> Result<(), RemoteError>;
    /// Like [`Self::put`], but returns `false` and changes nothing if the object exists.
    fn create(&self, key: &str, bytes: Bytes) -> Result<bool, RemoteError>;
    /// Like [`Self::put`], for an object of `size` bytes that need not fit into memory. `read` returns the
    /// bytes of a range of it, and may get them from this store; its error ends the upload.
    fn upload(
        &self,
        key: &str,
        size: u64,
        read: &dyn Fn(Range<u64>) -> Result<Bytes, RemoteError>,
    ) -> Result<(), RemoteError>;
    /// Removes the parts that an interrupted [`Self::upload`] of `key` has left, by any process.
    fn abort_upload(&self, key: &str) -> Result<(), RemoteError>;
    /// Lists all objects whose keys begin with `dir`, which is empty or ends with a slash, in any order.
    fn list(&self, dir: &str) -> Result<Vec<ObjectInfo>, RemoteError>;
    /// Deletes objects, in any order. Missing ones are ignored.
    fn delete(&self, keys: &[String]) -> Result<(), RemoteError>;
}

/// One entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectInfo {
    /// The whole key.
    pub key: String,
    /// Size in bytes.
    pub size: u64,
}

/// A failed operation on an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("object {key} {kind}: {reason}")]
pub struct RemoteError {
    /// The class of the failure.
    pub kind: RemoteErrorKind,
    /// The object's key.
    pub key: String,
    /// The description, without secrets.
    pub reason: String,
}

/// The class of a [`RemoteError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteErrorKind {
    /// The object does not exist.
    Missing,
    /// The object's content is invalid, or in a format that Ottla cannot read.
    Corrupt,
    /// The store has rejected the credentials, or the bucket does not exist.
    Denied,
    /// The store is unreachable, slow or overloaded. A retry may succeed.
    Unavailable,
    /// The prefix belongs to another cluster, or to another copy of this one.
    Foreign,
}

impl fmt::Display for RemoteErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "is missing",
            Self::Corrupt => "is corrupt",
            Self::Denied => "is not accessible",
            Self::Unavailable => "is unavailable",
            Self::Foreign => "shows another writer",
        })
    }
}

impl RemoteError {
    /// Creates an error for the object `key`.
    #[must_use]
    pub fn new(kind: RemoteErrorKind, key: &str, reason: impl fmt::Display) -> Self {
        Self { kind, key: key.to_owned(), reason: reason.to_string() }
    }

    pub(super) fn corrupt(key: &str, reason: impl fmt::Display) -> Self {
        Self::new(RemoteErrorKind::Corrupt, key, reason)
    }

    /// Returns `true` if the object is missing or corrupt, so that a retry fails again.
    #[must_use]
    pub const fn is_data_loss(&self) -> bool {
        matches!(self.kind, RemoteErrorKind::Missing | RemoteErrorKind::Corrupt)
    }
}
