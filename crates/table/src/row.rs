//! Typed rows: the form in which a decoder passes a record's value to a table.
//!
//! A row has the value of each of its fields. Every value starts with a byte, which is 0 for null and 1
//! otherwise. The rest depends on its [`Type`], and is little-endian. Both ends run the same binary, and no
//! row is stored, so the format has no versions.
//!
//! ```text
//! boolean                1 byte          string, binary    size (u32), bytes
//! int, date, float       4 bytes         struct            each field's value
//! long, times, double    8 bytes         list              count (u32), each element
//! decimal                16 bytes        map               count (u32), each key and its value
//! ```

use serde::{Deserialize, Serialize};

/// Maximum number of columns of a table, counting structs, lists and maps, and each of their parts.
pub const COLUMN_COUNT_MAX: usize = 1_000;
/// Maximum number of structs, lists and maps around a value, including the row itself.
pub const NESTING_MAX: usize = 16;
/// Maximum number of digits of a decimal.
pub const PRECISION_MAX: u8 = 38;

/// A type without parts. Source: Iceberg's table specification, "Primitive Types".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Primitive {
    /// True or false.
    Boolean,
    /// A signed integer of 32 bits.
    Int,
    /// A signed integer of 64 bits.
    Long,
    /// A floating-point number of 32 bits.
    Float,
    /// A floating-point number of 64 bits.
    Double,
    /// An integer that is divided by 10^`scale`.
    Decimal {
        /// Maximum number of digits, from 1 to [`PRECISION_MAX`].
        precision: u8,
        /// Number of those digits that follow the point.
        scale: u8,
    },
    /// Days since 1970.
    Date,
    /// Microseconds since 1970, on a clock whose zone is unknown.
    Timestamp,
    /// Microseconds since 1970 in UTC.
    TimestampTz,
    /// UTF-8.
    String,
    /// Any bytes.
    Binary,
}

/// The type of a value. Any value but the key of a map may be null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Type {
    /// A value without parts.
    Primitive(Primitive),
    /// At least one field.
    Struct(Vec<Field>),
    /// Any number of elements of this type.
    List(Box<Self>),
    /// Any number of distinct keys, each with a value.
    Map(Primitive, Box<Self>),
}

/// A field of a struct, as the record's schema declares it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// The name, which may be any text.
    pub name: String,
    /// The names that the field had in earlier versions of an Avro schema.
    pub aliases: Vec<String>,
    /// An identity that survives a change of the name, such as `shop.Order#3` for a Protobuf field.
    pub tag: Option<String>,
    /// The type of its values.
    pub field_type: Type,
}

impl Field {
    /// Creates a field that is known only by its name.
    pub fn new(name: impl Into<String>, field_type: impl Into<Type>) -> Self {
        Self { name: name.into(), aliases: Vec::new(), tag: None, field_type: field_type.into() }
    }
}

impl From<Primitive> for Type {
    fn from(primitive: Primitive) -> Self {
        Self::Primitive(primitive)
    }
}

/// A row that is being encoded. The caller adds the values in the order of their type.
#[derive(Debug, Default)]
pub struct RowWriter(Vec<u8>);

/// The place of the count of a list or a map in its [`RowWriter`].
#[must_use]
pub struct CountPosition(usize);

impl RowWriter {
    /// A null of any type.
    pub const NULL: &[u8] = &[0];

    /// Continues after `prefix`, and uses its capacity.
    #[must_use]
    pub const fn new(prefix: Vec<u8>) -> Self {
        Self(prefix)
    }

    /// Returns the number of bytes so far.
    #[inline]
    #[must_use]
    pub const fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns the prefix and the row.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// Adds a null of any type.
    #[inline]
    pub fn null(&mut self) {
        self.0.push(0);
    }

    /// Adds a value of a fixed size, such as `7_i32.to_le_bytes()` for an int.
    #[inline]
    pub fn fixed<const SIZE: usize>(&mut self, little_endian: [u8; SIZE]) {
        self.0.push(1);
        self.0.extend_from_slice(&little_endian);
    }

    /// Adds a string or a binary. It is a part of a batch, so its size has 32 bits.
    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.fixed((bytes.len() as u32).to_le_bytes());
        self.0.extend_from_slice(bytes);
    }

    /// Adds a string or a binary that may be null.
    #[inline]
    pub fn nullable_bytes(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bytes(bytes),
            None => self.null(),
        }
    }

    /// Adds values that are in this format already.
    pub(crate) fn encoded(&mut self, values: &[u8]) {
        self.0.extend_from_slice(values);
    }

    /// Starts a struct. The values of its fields must follow.
    #[inline]
    pub fn start_struct(&mut self) {
        self.0.push(1);
    }

    /// Starts a list or a map. Its items must follow, and then [`Self::end_items`].
    #[inline]
    pub fn start_items(&mut self) -> CountPosition {
        self.fixed([0; size_of::<u32>()]);
        CountPosition(self.0.len() - size_of::<u32>())
    }

    /// Ends a list of `count` elements, or a map of `count` entries.
    #[inline]
    pub fn end_items(&mut self, CountPosition(position): CountPosition, count: usize) {
        self.0[position..position + size_of::<u32>()].copy_from_slice(&(count as u32).to_le_bytes());
    }
}

/// The error for a row that does not have its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the decoder has returned a malformed row")]
pub struct MalformedRow;

/// The rest of a row that is being read.
#[derive(Clone, Copy)]
pub(crate) struct RowReader<'a>(pub &'a [u8]);

impl<'a> RowReader<'a> {
    /// Reads the first byte of a value. Returns `false` for null.
    pub fn is_present(&mut self) -> Result<bool, MalformedRow> {
        Ok(self.fixed::<1>()? != [0])
    }

    pub fn fixed<const SIZE: usize>(&mut self) -> Result<[u8; SIZE], MalformedRow> {
        let (value, rest) = self.0.split_first_chunk().ok_or(MalformedRow)?;
        self.0 = rest;
        Ok(*value)
    }

    pub fn count(&mut self) -> Result<usize, MalformedRow> {
        Ok(u32::from_le_bytes(self.fixed()?) as usize)
    }

    /// Reads the bytes of a value that is present, without the size of a string or a binary.
    pub fn primitive(&mut self, primitive: Primitive) -> Result<&'a [u8], MalformedRow> {
        let size = match primitive {
            Primitive::Boolean => 1,
            Primitive::Int | Primitive::Date | Primitive::Float => 4,
            Primitive::Long | Primitive::Timestamp | Primitive::TimestampTz | Primitive::Double => 8,
            Primitive::Decimal { .. } => 16,
            Primitive::String | Primitive::Binary => self.count()?,
        };
        self.0.split_off(..size).ok_or(MalformedRow)
    }
}
