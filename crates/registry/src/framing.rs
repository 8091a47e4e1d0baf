//! The way in which a record names its schema. Source: the wire format of Confluent's serializers.
//!
//! ```text
//! key or value   0, id (i32), payload
//! or a header    1, GUID (16 bytes)       named __key_schema_id or __value_schema_id
//! ```
//! With Protobuf, the indexes of the message follow the id or the GUID.

use std::fmt;
use std::str::FromStr;

use crate::schema::{Fault, SchemaType, read_indexes};

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The record's key, whose subject is `TOPIC-key`.
    Key,
    /// The record's value, whose subject is `TOPIC-value`.
    Value,
}

impl Part {
    /// Returns `key` or `value`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the name of the header that may name this part's schema.
    #[must_use]
    pub const fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// Returns the subject of this part in `topic`.
    #[must_use]
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// The MD5 hash of a schema, which is the same in every registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guid(pub [u8; 16]);

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl FromStr for Guid {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(&text.replace('-', ""), 16).map(|number| Self(number.to_be_bytes()))
    }
}

/// The name of a schema in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// An id within a context.
    Number(i32),
    /// A GUID.
    Guid(Guid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A key or a value that names a schema.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    /// The id or the GUID of the schema.
    pub id: SchemaId,
    /// The bytes after the id, in the header or in the field.
    rest: &'a [u8],
    /// The field, if the id is in a header.
    bare: Option<&'a [u8]>,
}

impl<'a> Framed<'a> {
    /// Returns `None` if `field` names no schema. `header` is the value of the record's last header named
    /// [`Part::header`]. If there is one, it names the schema, and `field` is only the payload.
    #[inline]
    #[must_use]
    pub fn parse(field: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (id, rest) = match header.unwrap_or(field).split_first()? {
            (0, rest) => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest))?,
            (1, rest) if header.is_some() => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(Guid(*id)), rest))?
            }
            _ => return None,
        };

        let bare = if header.is_some() { Some(field) } else { None };
        Some(Self { id, rest, bare })
    }

    /// Returns the payload, if no indexes precede it.
    pub(crate) fn unindexed_payload(self) -> &'a [u8] {
        self.bare.unwrap_or(self.rest)
    }

    /// Returns the indexes of a Protobuf message, and the payload. Errors: the indexes are malformed.
    pub fn payload(mut self, schema_type: SchemaType) -> Result<(Vec<usize>, &'a [u8]), Fault> {
        let indexes =
            if schema_type == SchemaType::Protobuf { read_indexes(&mut self.rest)? } else { Vec::new() };
        Ok((indexes, self.unindexed_payload()))
    }
}
