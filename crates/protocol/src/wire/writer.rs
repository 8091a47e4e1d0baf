//! Writer for Kafka's primitive types.

use super::STRING_BYTES_MAX;
use crate::types::Uuid;

/// Writer that appends values to a `Vec<u8>`, in the classic or the compact encoding.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
    /// Whether strings, bytes and arrays use the compact encoding, and structs end with tagged fields.
    flexible: bool,
}

/// Encoder for one array element: the signature of every generated struct's `encode`.
type EncodeFn<T> = fn(&T, &mut Writer, i16);

impl Writer {
    /// Creates an empty writer.
    #[must_use]
    #[inline]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty writer with capacity for `size` bytes.
    #[must_use]
    #[inline]
    pub fn with_capacity(size: usize) -> Self {
        Self::from(Vec::with_capacity(size))
    }

    /// Returns `true` if lengths are compact and structs end with tagged fields.
    #[must_use]
    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Selects the compact encoding with tagged fields (`true`) or the classic encoding. Generated messages
    /// call this.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// Returns the length of the buffer in bytes, including any initial contents.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns `true` if the buffer is empty.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the bytes written.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the bytes written, for patching a length or checksum.
    #[must_use]
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// Returns the buffer without copying it.
    #[must_use]
    pub fn into_vec(self) -> Vec<u8> {
        self.bytes
    }

    /// Writes `bytes` without a length prefix.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes a boolean as the byte 0 or 1.
    #[inline]
    pub fn bool(&mut self, value: bool) {
        self.bytes.push(u8::from(value));
    }

    /// Writes an `i8`.
    #[inline]
    pub fn i8(&mut self, value: i8) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian `i16`.
    #[inline]
    pub fn i16(&mut self, value: i16) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian `u16`.
    #[inline]
    pub fn u16(&mut self, value: u16) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian `i32`.
    #[inline]
    pub fn i32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian `u32`.
    #[inline]
    pub fn u32(&mut self, value: u32) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian `i64`.
    #[inline]
    pub fn i64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a big-endian IEEE 754 `f64`.
    #[inline]
    pub fn f64(&mut self, value: f64) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a 16-byte UUID.
    #[inline]
    pub fn uuid(&mut self, value: Uuid) {
        self.raw(&value.0);
    }

    /// Writes an unsigned varint (LEB128) of at most 5 bytes.
    #[inline]
    pub fn unsigned_varint(&mut self, value: u32) {
        if value < 0x80 { self.bytes.push(value as u8) } else { self.long_unsigned_varint(value) }
    }

    /// Keeps the unrolled loop out of the many callers whose lengths and tags mostly take one byte.
    #[inline(never)]
    fn long_unsigned_varint(&mut self, value: u32) {
        self.unsigned_varlong(value.into());
    }

    /// Writes an unsigned varint (LEB128) of at most 10 bytes.
    #[inline]
    pub fn unsigned_varlong(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.push((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    /// Writes a zigzag varint of at most 5 bytes: 0, -1, 1, -2, ... are encoded as 0, 1, 2, 3, ...
    #[inline]
    pub fn varint(&mut self, value: i32) {
        self.unsigned_varint(((value << 1) ^ (value >> 31)).cast_unsigned());
    }

    /// Writes a zigzag varint of at most 10 bytes.
    #[inline]
    pub fn varlong(&mut self, value: i64) {
        self.unsigned_varlong(((value << 1) ^ (value >> 63)).cast_unsigned());
    }

    fn compact_length(&mut self, length: Option<usize>) {
        let length = length.map_or(0, |length| u32::try_from(length + 1).expect("lengths fit 31 bits"));
        self.unsigned_varint(length);
    }

    /// Writes the length prefix of a bytes field or an array. `None` is null.
    #[inline]
    pub fn length(&mut self, length: Option<usize>) {
        if self.flexible {
            self.compact_length(length);
        } else {
            self.i32(length.map_or(-1, |length| i32::try_from(length).expect("lengths fit 31 bits")));
        }
    }

    /// Writes a string, truncated to 32,767 bytes, the maximum that a reader accepts.
    #[inline]
    pub fn string(&mut self, text: &str) {
        self.nullable_string(Some(text));
    }

    /// Writes a nullable string, truncated to 32,767 bytes, the maximum that a reader accepts.
    // Inlined into each generated field, it would add much code and save little time.
    #[inline(never)]
    pub fn nullable_string(&mut self, text: Option<&str>) {
        if !self.flexible {
            return self.classic_nullable_string(text);
        }

        let text = text.map(truncate);
        self.compact_length(text.map(str::len));
        self.raw(text.unwrap_or_default().as_bytes());
    }

    /// Writes a nullable string in the classic encoding, even in a flexible version. It is truncated to
    /// 32,767 bytes.
    #[inline]
    pub fn classic_nullable_string(&mut self, text: Option<&str>) {
        let text = text.map(truncate);
        self.i16(text.map_or(-1, |text| i16::try_from(text.len()).expect("truncated length fits 15 bits")));
        self.raw(text.unwrap_or_default().as_bytes());
    }

    /// Writes a bytes field.
    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.nullable_bytes(Some(bytes));
    }

    /// Writes a nullable bytes field.
    #[inline]
    pub fn nullable_bytes(&mut self, bytes: Option<&[u8]>) {
        self.length(bytes.map(<[u8]>::len));
        self.raw(bytes.unwrap_or_default());
    }

    /// Writes the presence byte of a nullable struct.
    #[inline]
    pub fn present(&mut self, present: bool) {
        self.i8(if present { 1 } else { -1 });
    }

    /// Writes the presence varint of a nullable struct in a tagged field.
    #[inline]
    pub fn tagged_present(&mut self, present: bool) {
        self.unsigned_varint(present.into());
    }

    /// Writes an array of structs.
    pub fn array<T>(&mut self, version: i16, elements: &[T], encode: EncodeFn<T>) {
        self.nullable_array(version, Some(elements), encode);
    }

    /// Writes a nullable array of structs.
    pub fn nullable_array<T>(&mut self, version: i16, elements: Option<&[T]>, encode: EncodeFn<T>) {
        self.length(elements.map(<[T]>::len));
        for element in elements.unwrap_or_default() {
            encode(element, self, version);
        }
    }

    /// Ends a struct without tagged fields. Writes nothing in the classic encoding.
    #[inline]
    pub fn no_tagged_fields(&mut self) {
        if self.flexible {
            self.bytes.push(0);
        }
    }

    /// Starts a tagged field, and reserves one byte for its size. The caller writes its value next.
    #[must_use]
    #[inline]
    pub fn begin_tagged_field(&mut self, tag: u32) -> TaggedFieldStart {
        self.unsigned_varint(tag);
        self.bytes.push(0);
        TaggedFieldStart(self.bytes.len())
    }

    /// Ends a tagged field by filling in the size before its value.
    pub fn end_tagged_field(&mut self, start: TaggedFieldStart) {
        let TaggedFieldStart(start) = start;
        let size = u32::try_from(self.bytes.len() - start).expect("lengths fit 31 bits");
        if size < 0x80 {
            self.bytes[start - 1] = size as u8;
            return;
        }

        // The size needs more than the one reserved byte, so the value has to move.
        let mut prefix = Self::new();
        prefix.unsigned_varint(size);
        self.bytes.splice(start - 1..start, prefix.bytes);
    }
}

impl From<Vec<u8>> for Writer {
    /// Creates a writer that appends to `bytes`.
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, flexible: false }
    }
}

/// Position of the value of a tagged field that is being written.
#[derive(Clone, Copy, Debug)]
pub struct TaggedFieldStart(usize);

/// Truncates `text` to at most [`STRING_BYTES_MAX`] bytes, at a character boundary.
fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(STRING_BYTES_MAX)]
}

macro_rules! primitive_arrays {
    ($($array:ident $nullable_array:ident $type:ty, $write:expr;)*) => {
        /// Arrays of primitives.
        impl Writer {$(
            #[doc = concat!("Array of `", stringify!($type), "`.")]
            pub fn $array(&mut self, elements: &[$type]) {
                self.$nullable_array(Some(elements));
            }

            #[doc = concat!("Array of `", stringify!($type), "` or null.")]
            pub fn $nullable_array(&mut self, elements: Option<&[$type]>) {
                self.nullable_array(0, elements, $write);
            }
        )*}
    };
}

primitive_arrays! {
    i8_array nullable_i8_array i8, |value, writer, _| writer.i8(*value);
    i16_array nullable_i16_array i16, |value, writer, _| writer.i16(*value);
    i32_array nullable_i32_array i32, |value, writer, _| writer.i32(*value);
    i64_array nullable_i64_array i64, |value, writer, _| writer.i64(*value);
    uuid_array nullable_uuid_array Uuid, |value, writer, _| writer.uuid(*value);
    string_array nullable_string_array String, |value, writer, _| writer.string(value);
}
