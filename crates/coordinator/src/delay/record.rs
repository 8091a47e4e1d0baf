//! A delayed record in memory, and its copies.

use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;
use ottla_protocol::record::queue_headers::{self, DELAY_FORWARDED};
use ottla_protocol::record::reader::{HEADER_OVERHEAD, StoredRecord};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::refusals::Refusals;

/// Estimated bytes of a cached record beyond its contents: its entry in the tree, and the allocator's.
const OVERHEAD: usize = 112;
/// The length of a null field in [`PendingRecord`].
const NULL: u32 = u32::MAX;
/// Maximum size of a `PARTITION:OFFSET`, in bytes.
const ORIGIN_SIZE_MAX: usize = 31;

/// A record to produce. It gets the current time as its timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordCopy {
    /// The time at which it is due.
    pub due: Timestamp,
    /// The key, or null.
    pub key: Option<Bytes>,
    /// The value, or null.
    pub value: Option<Bytes>,
    /// The names and values of the headers.
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// The hashes of a record's origin and of its contents, which all its copies share. A producer can forge the
/// origin of another record, but the identities are equal only if the contents are too. Its record then has
/// the same effect as a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity([u64; 2]);

/// The position of a record in its delay topic. It is written as `PARTITION:OFFSET`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub partition: i32,
    pub offset: Offset,
}

impl Origin {
    fn text(self) -> String {
        format!("{}:{}", self.partition, self.offset)
    }
}

/// A record that is not released yet.
#[derive(Debug)]
pub(super) struct PendingRecord {
    /// The origin of a forwarded record, the key, the value, and the name and value of each header that a
    /// copy keeps. Each follows its length, so that a record takes one allocation.
    fields: Box<[u8]>,
    /// The result of [`queue_headers::delayed_size`].
    copy_size: usize,
    /// The result of [`size_of_stored`].
    size: usize,
    pub refusals: Refusals,
}

/// Returns the 64-bit FNV-1a hash of a delay topic's name, in hexadecimal. The name itself may not fit into
/// [`queue_headers::batch_size`], and a mirror's copy has another id. It is stored, and must not change.
pub(super) fn source_tag(topic: &str) -> Bytes {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in topic.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    format!("{hash:016x}").into()
}

/// Returns the [`PendingRecord::size`] that `record` would have. It includes the memory that each header
/// takes in a copy, because an empty header has only two bytes in the log.
pub(super) fn size_of_stored(record: &StoredRecord<'_>) -> usize {
    let overhead = OVERHEAD + HEADER_OVERHEAD * queue_headers::copied_header_count(record.headers);
    overhead + queue_headers::delayed_size(record.key, record.value, record.headers)
}

impl PendingRecord {
    pub fn new(record: &StoredRecord<'_>) -> Self {
        let copy_size = queue_headers::delayed_size(record.key, record.value, record.headers);

        // A record that was copied forward keeps the origin of its first append.
        let forwarded = record.headers.filter(|header| header.key == DELAY_FORWARDED.as_bytes()).last();
        let origin =
            forwarded.and_then(|header| header.value).filter(|origin| origin.len() <= ORIGIN_SIZE_MAX);

        let kept = record.headers.filter(|header| !queue_headers::is_omitted_from_copy(header.key));
        let header_fields = kept.flat_map(|header| [Some(header.key), header.value]);

        // `copy_size` has room for the lengths of the headers. The 12 bytes are those of the other fields.
        let mut fields = Vec::with_capacity(copy_size + 12 + origin.map_or(0, <[u8]>::len));
        for field in [origin, record.key, record.value].into_iter().chain(header_fields) {
            fields.extend(field.map_or(NULL, |bytes| bytes.len() as u32).to_le_bytes());
            fields.extend_from_slice(field.unwrap_or_default());
        }

        Self {
            fields: fields.into(),
            copy_size,
            size: size_of_stored(record),
            refusals: Refusals::of(record),
        }
    }

    /// Returns the estimated memory in bytes.
    pub const fn size(&self) -> usize {
        self.size
    }

    pub const fn copy_size(&self) -> usize {
        self.copy_size
    }

    pub fn key(&self) -> Option<&[u8]> {
        let (_, contents) = split_field(&self.fields);
        split_field(contents).0
    }

    /// Returns the identity of the record at `position` in the delay topic.
    pub fn identity(&self, position: Origin) -> Identity {
        match split_field(&self.fields).0 {
            Some(origin) => self.identity_with(origin),
            None => self.identity_with(position.text().as_bytes()),
        }
    }

    /// Returns the identity that the record has with this text as its origin.
    pub fn identity_with(&self, origin: &[u8]) -> Identity {
        let (_, contents) = split_field(&self.fields);
        Identity([origin, contents].map(|bytes| {
            let mut hasher = DefaultHasher::new();
            hasher.write(bytes);
            hasher.finish()
        }))
    }

    /// Returns a copy with the additional header `origin_name`. Its value is `position`, unless the record
    /// was copied forward and so has an earlier origin.
    pub fn copy(&self, origin_name: &str, position: Origin, due: Timestamp) -> RecordCopy {
        // All fields of the copy share one buffer. `next` returns `None` at its end, and `Some(None)` for a
        // null field.
        let mut rest = Bytes::copy_from_slice(&self.fields);
        let mut next = || {
            let length = u32::from_le_bytes(*rest.first_chunk()?);
            let mut field = rest.split_to(4 + if length == NULL { 0 } else { length as usize });
            Some((length != NULL).then(|| field.split_off(4)))
        };

        let origin = next().flatten();
        let key = next().flatten();
        let value = next().flatten();

        let mut headers = Vec::new();
        while let Some(name) = next().flatten() {
            headers.push((String::from_utf8_lossy(&name).into_owned(), next().flatten()));
        }

        let origin = origin.unwrap_or_else(|| position.text().into());
        headers.push((origin_name.to_owned(), Some(origin)));
        RecordCopy { due, key, value, headers }
    }
}

/// Returns the first of `fields`, and the others.
fn split_field(fields: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let (length, rest) = fields.split_first_chunk().expect("a record has an origin, a key and a value");
    match u32::from_le_bytes(*length) {
        NULL => (None, rest),
        length => (Some(&rest[..length as usize]), &rest[length as usize..]),
    }
}
