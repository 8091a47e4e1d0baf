//! Reader for Kafka's primitive types, with limits for untrusted input.
//!
//! Untrusted bytes decode to at most [`ARRAY_ELEMENTS_MAX`] array elements in total, and to at most 32 times
//! their size plus 1 MiB of memory: every allocation is charged to a budget before it is made, and every
//! length is checked against the bytes that are left.
//!
//! The generated messages have hundreds of string fields, so the methods for owned strings are not inlined.

use std::borrow::Cow;
use std::mem::size_of;

use bytes::Bytes;

use super::DecodeError;
use crate::types::Uuid;

/// Maximum number of array elements in an untrusted message, summed over all its arrays.
/// Source: Kafka 4.4, which has this limit for each array.
pub const ARRAY_ELEMENTS_MAX: usize = 1_000_000;
/// Maximum number of tagged fields in one struct. Source: Kafka 4.4, which rejects more.
pub const TAGGED_FIELDS_MAX: usize = 10_000;
/// Maximum string length in bytes, in both encodings. Source: Kafka's generated readers (0x7fff).
pub const STRING_BYTES_MAX: usize = 0x7fff;

/// Bytes of memory that each byte of untrusted input may decode to. Short names expand the most in valid
/// messages: an empty string takes 1 byte on the wire and 24 in memory.
const BUDGET_PER_BYTE: usize = 32;
/// Bytes of memory that a message of any size may use in addition.
const BUDGET_FLOOR: usize = 1 << 20;
/// Maximum number of elements that a trusted reader allocates before reading them: a count may be corrupt.
const PREALLOCATED_ELEMENTS_MAX: usize = 1024;

/// Decoder for one array element: the signature of every generated struct's `decode`.
type DecodeFn<T> = fn(&mut Reader<'_>, i16) -> Result<T, DecodeError>;

/// The size of a message in the units that determine the cost of handling it. See [`Reader::measure`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Number of elements in all arrays.
    pub elements: usize,
    /// Bytes of all strings.
    pub text_bytes: usize,
    /// Bytes of strings, counting each once for every array element nested in its struct. A handler that keys
    /// its partitions by topic name copies or compares this much.
    pub repeated_text_bytes: usize,
}

impl Footprint {
    /// Adds `size` bytes of the strings of a struct that contains `nested` array elements.
    pub(crate) fn add_text(&mut self, size: usize, nested: usize) {
        self.text_bytes += size;
        self.repeated_text_bytes = self.repeated_text_bytes.saturating_add(size.saturating_mul(nested));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Untrusted,
    Trusted,
    /// Untrusted, and strings, bytes and arrays decode as empty.
    Measuring,
}

/// Reader that decodes values from a byte slice, in the classic or the compact encoding.
///
/// Errors: every read returns a [`DecodeError`] if the input ends early, is malformed, or exceeds a limit.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    position: usize,
    /// Remaining memory budget for decoded values, in bytes.
    budget: usize,
    mode: Mode,
    /// Elements of all arrays so far. The sizes of strings are counted only while measuring.
    footprint: Footprint,
    /// Bytes of the strings that belong directly to the struct being measured.
    struct_text_bytes: usize,
    /// Whether strings, bytes and arrays use the compact encoding, and structs end with tagged fields.
    flexible: bool,
    /// The buffer that contains `bytes`, so that bytes fields can share it instead of being copied.
    backing: Option<&'a Bytes>,
}

impl<'a> Reader<'a> {
    /// Creates a reader that applies the limits for untrusted input. Bytes fields are copied.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        let budget = bytes.len().saturating_mul(BUDGET_PER_BYTE).saturating_add(BUDGET_FLOOR);
        Self {
            bytes,
            position: 0,
            budget,
            mode: Mode::Untrusted,
            footprint: Footprint::default(),
            struct_text_bytes: 0,
            flexible: false,
            backing: None,
        }
    }

    /// Like [`Reader::new`], but bytes fields share the buffer `bytes`.
    #[must_use]
    #[inline]
    pub fn shared(bytes: &'a Bytes) -> Self {
        Self { backing: Some(bytes), ..Self::new(bytes) }
    }

    /// Removes the limits on elements and memory, for stored records and for responses. Anything that a
    /// broker has written must be readable, however large it is.
    #[must_use]
    #[inline]
    pub fn trusted(self) -> Self {
        Self { budget: usize::MAX, mode: Mode::Trusted, ..self }
    }

    /// Measures the message that `decode` reads from the untrusted `bytes`, without allocating its contents.
    ///
    /// Errors: those of `decode`, except `OverBudget`.
    pub fn measure<T>(
        bytes: &'a [u8],
        decode: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Footprint, DecodeError> {
        let mut reader = Self { mode: Mode::Measuring, ..Self::new(bytes) };
        reader.measure_struct(decode)?;
        Ok(reader.footprint)
    }

    /// Runs `decode` for one struct, and adds the strings that belong directly to it to the footprint. The
    /// count of the enclosing struct's strings is set aside meanwhile.
    fn measure_struct<T>(
        &mut self,
        decode: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<(), DecodeError> {
        let outer_text_bytes = std::mem::take(&mut self.struct_text_bytes);
        let elements_before = self.footprint.elements;
        decode(self)?;

        let text_bytes = std::mem::replace(&mut self.struct_text_bytes, outer_text_bytes);
        self.footprint.add_text(text_bytes, self.footprint.elements - elements_before);
        Ok(())
    }

    /// Returns the number of elements of all arrays so far.
    pub(crate) fn element_count(&self) -> usize {
        self.footprint.elements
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

    /// Returns the number of bytes read so far.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }

    /// Returns the number of unread bytes.
    #[must_use]
    #[inline]
    pub fn remaining(&self) -> usize {
        self.bytes.len() - self.position
    }

    /// Returns the unread bytes.
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[self.position..]
    }

    /// Errors with `TrailingBytes` unless everything has been read.
    #[inline]
    pub fn finish(&self) -> Result<(), DecodeError> {
        match self.remaining() {
            0 => Ok(()),
            remaining => Err(DecodeError::TrailingBytes { position: self.position, remaining }),
        }
    }

    /// Reads the next `size` bytes without copying them.
    pub fn raw(&mut self, size: usize) -> Result<&'a [u8], DecodeError> {
        match self.bytes[self.position..].get(..size) {
            Some(bytes) => {
                self.position += size;
                Ok(bytes)
            }
            None => Err(self.truncated(size)),
        }
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        match self.bytes[self.position..].first_chunk::<N>() {
            Some(bytes) => {
                self.position += N;
                Ok(*bytes)
            }
            None => Err(self.truncated(N)),
        }
    }

    #[cold]
    fn truncated(&self, needed: usize) -> DecodeError {
        DecodeError::Truncated { position: self.position, needed, remaining: self.remaining() }
    }

    /// Reads a boolean byte. Any value except 0 is `true`.
    #[inline]
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.i8()? != 0)
    }

    /// Reads an `i8`.
    #[inline]
    pub fn i8(&mut self) -> Result<i8, DecodeError> {
        self.fixed().map(i8::from_be_bytes)
    }

    /// Reads a big-endian `i16`.
    #[inline]
    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        self.fixed().map(i16::from_be_bytes)
    }

    /// Reads a big-endian `u16`.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.fixed().map(u16::from_be_bytes)
    }

    /// Reads a big-endian `i32`.
    #[inline]
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.fixed().map(i32::from_be_bytes)
    }

    /// Reads a big-endian `u32`.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.fixed().map(u32::from_be_bytes)
    }

    /// Reads a big-endian `i64`.
    #[inline]
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        self.fixed().map(i64::from_be_bytes)
    }

    /// Reads a big-endian IEEE 754 `f64`.
    #[inline]
    pub fn f64(&mut self) -> Result<f64, DecodeError> {
        self.fixed().map(f64::from_be_bytes)
    }

    /// Reads a 16-byte UUID.
    #[inline]
    pub fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        self.fixed().map(Uuid)
    }

    /// Reads an unsigned varint (LEB128) of at most 5 bytes and 32 bits.
    #[inline]
    pub fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        match self.bytes.get(self.position) {
            Some(&byte) if byte < 0x80 => {
                self.position += 1;
                Ok(byte.into())
            }
            _ => self.long_unsigned_varint(),
        }
    }

    fn long_unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let position = self.position;
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.fixed::<1>()?;

            // The fifth byte has room for only 4 more bits, and must be the last.
            if shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong { position })
    }

    /// Reads an unsigned varint (LEB128) of at most 10 bytes and 64 bits.
    pub fn unsigned_varlong(&mut self) -> Result<u64, DecodeError> {
        let position = self.position;
        let mut value = 0u64;
        for group in 0..10 {
            let [byte] = self.fixed::<1>()?;

            // The tenth byte has room for only 1 more bit, and must be the last.
            if group == 9 && byte > 0x01 {
                break;
            }
            value |= u64::from(byte & 0x7f) << (7 * group);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong { position })
    }

    /// Reads a zigzag varint of at most 5 bytes: 0, -1, 1, -2, ... are encoded as 0, 1, 2, 3, ...
    #[inline]
    pub fn varint(&mut self) -> Result<i32, DecodeError> {
        let raw = self.unsigned_varint()?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads a zigzag varint of at most 10 bytes.
    #[inline]
    pub fn varlong(&mut self) -> Result<i64, DecodeError> {
        let raw = self.unsigned_varlong()?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads a compact length or count. Returns `None` for null.
    fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        Ok(self.unsigned_varint()?.checked_sub(1).map(|length| length as usize))
    }

    fn string_length(&mut self) -> Result<Option<usize>, DecodeError> {
        if self.flexible { self.compact_length() } else { self.classic_string_length() }
    }

    /// Every negative length is null, as in Kafka's generated readers.
    fn classic_string_length(&mut self) -> Result<Option<usize>, DecodeError> {
        Ok(usize::try_from(self.i16()?).ok())
    }

    fn bytes_length(&mut self) -> Result<Option<usize>, DecodeError> {
        if self.flexible { self.compact_length() } else { Ok(usize::try_from(self.i32()?).ok()) }
    }

    fn text(&mut self, length_position: usize, length: usize) -> Result<Cow<'a, str>, DecodeError> {
        if length > STRING_BYTES_MAX {
            return Err(DecodeError::StringTooLong { position: length_position, length });
        }

        let bytes = self.raw(length)?;
        match std::str::from_utf8(bytes).map_err(|_| replace_malformed(bytes)) {
            Ok(text) => Ok(Cow::Borrowed(text)),
            // U+FFFD takes three bytes, and a longer name could not be stored.
            Err(text) if text.len() > STRING_BYTES_MAX => {
                Err(DecodeError::StringTooLong { position: length_position, length: text.len() })
            }
            Err(text) => Ok(Cow::Owned(text)),
        }
    }

    /// Reads a nullable string, borrowed unless it is malformed UTF-8.
    #[inline]
    pub fn nullable_str(&mut self) -> Result<Option<Cow<'a, str>>, DecodeError> {
        let position = self.position;
        self.string_length()?.map(|length| self.text(position, length)).transpose()
    }

    /// Reads a string, borrowed unless it is malformed UTF-8.
    #[inline]
    pub fn str(&mut self) -> Result<Cow<'a, str>, DecodeError> {
        let position = self.position;
        self.nullable_str()?.ok_or(DecodeError::UnexpectedNull { position })
    }

    /// Reads a nullable string in the classic encoding, even in a flexible version. It is borrowed unless it
    /// is malformed UTF-8.
    #[inline]
    pub fn classic_nullable_str(&mut self) -> Result<Option<Cow<'a, str>>, DecodeError> {
        let position = self.position;
        self.classic_string_length()?.map(|length| self.text(position, length)).transpose()
    }

    fn owned(&mut self, text: Cow<'_, str>) -> Result<String, DecodeError> {
        if self.mode == Mode::Measuring {
            self.struct_text_bytes += text.len();
            return Ok(String::new());
        }
        self.charge(text.len())?;
        Ok(text.into_owned())
    }

    /// Reads an owned string.
    #[inline(never)]
    pub fn string(&mut self) -> Result<String, DecodeError> {
        let text = self.str()?;
        self.owned(text)
    }

    /// Reads an owned nullable string.
    #[inline(never)]
    pub fn nullable_string(&mut self) -> Result<Option<String>, DecodeError> {
        self.nullable_str()?.map(|text| self.owned(text)).transpose()
    }

    /// Reads an owned nullable string in the classic encoding, even in a flexible version.
    pub fn classic_nullable_string(&mut self) -> Result<Option<String>, DecodeError> {
        self.classic_nullable_str()?.map(|text| self.owned(text)).transpose()
    }

    /// Reads a nullable bytes field without copying it.
    #[inline]
    pub fn nullable_slice(&mut self) -> Result<Option<&'a [u8]>, DecodeError> {
        self.bytes_length()?.map(|length| self.raw(length)).transpose()
    }

    /// Reads a nullable bytes field.
    pub fn nullable_bytes(&mut self) -> Result<Option<Bytes>, DecodeError> {
        let Some(slice) = self.nullable_slice()? else { return Ok(None) };
        if self.mode == Mode::Measuring {
            return Ok(Some(Bytes::new()));
        }
        if let Some(backing) = self.backing {
            return Ok(Some(backing.slice_ref(slice)));
        }
        self.charge(slice.len())?;
        Ok(Some(Bytes::copy_from_slice(slice)))
    }

    /// Reads a bytes field.
    #[inline]
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let position = self.position;
        self.nullable_bytes()?.ok_or(DecodeError::UnexpectedNull { position })
    }

    /// Reads the presence byte of a nullable struct, which is negative for null. Returns `true` if a struct
    /// follows.
    #[inline]
    pub fn is_present(&mut self) -> Result<bool, DecodeError> {
        Ok(self.i8()? >= 0)
    }

    /// Reads the presence varint of a nullable struct in a tagged field, which is 0 for null. Returns `true`
    /// if a struct follows.
    #[inline]
    pub fn is_tagged_present(&mut self) -> Result<bool, DecodeError> {
        Ok(self.unsigned_varint()? != 0)
    }

    /// Reads the length of a nullable array whose elements take at least `element_size` bytes each.
    pub fn nullable_array_length(&mut self, element_size: usize) -> Result<Option<usize>, DecodeError> {
        let position = self.position;
        let Some(count) = self.bytes_length()? else { return Ok(None) };

        self.footprint.elements = self.footprint.elements.saturating_add(count);
        if self.footprint.elements > ARRAY_ELEMENTS_MAX && self.mode != Mode::Trusted {
            return Err(DecodeError::TooManyElements { position, count: self.footprint.elements });
        }

        // The count is untrusted, and must not size an allocation unless the input can hold that many
        // elements.
        if count.saturating_mul(element_size) > self.remaining() {
            return Err(self.truncated(count.saturating_mul(element_size)));
        }
        Ok(Some(count))
    }

    /// Reads the length of an array whose elements take at least `element_size` bytes each.
    #[inline]
    pub fn array_length(&mut self, element_size: usize) -> Result<usize, DecodeError> {
        let position = self.position;
        self.nullable_array_length(element_size)?.ok_or(DecodeError::UnexpectedNull { position })
    }

    fn elements<T>(
        &mut self,
        count: usize,
        version: i16,
        decode: DecodeFn<T>,
    ) -> Result<Vec<T>, DecodeError> {
        let capacity = match self.mode {
            Mode::Untrusted => count,
            Mode::Trusted => count.min(PREALLOCATED_ELEMENTS_MAX),
            Mode::Measuring => {
                for _ in 0..count {
                    self.measure_struct(|reader| decode(reader, version))?;
                }
                return Ok(Vec::new());
            }
        };

        self.charge(capacity.saturating_mul(size_of::<T>()))?;
        let mut elements = Vec::with_capacity(capacity);
        for _ in 0..count {
            elements.push(decode(self, version)?);
        }
        Ok(elements)
    }

    /// Reads a nullable array of structs.
    pub fn nullable_array<T>(
        &mut self,
        version: i16,
        decode: DecodeFn<T>,
    ) -> Result<Option<Vec<T>>, DecodeError> {
        // A struct takes at least one byte in every version: the generator checks it.
        self.nullable_array_length(1)?.map(|count| self.elements(count, version, decode)).transpose()
    }

    /// Reads an array of structs.
    pub fn array<T>(&mut self, version: i16, decode: DecodeFn<T>) -> Result<Vec<T>, DecodeError> {
        let count = self.array_length(1)?;
        self.elements(count, version, decode)
    }

    /// Skips the tagged fields at the end of a struct, if there are any.
    #[inline]
    pub fn skip_tagged_fields(&mut self) -> Result<(), DecodeError> {
        for _ in 0..self.tagged_field_count()? {
            let field = self.tagged_field()?;
            self.position = field.end;
        }
        Ok(())
    }

    /// Reads the number of tagged fields that follow. Returns 0 in the classic encoding.
    pub fn tagged_field_count(&mut self) -> Result<usize, DecodeError> {
        if !self.flexible {
            return Ok(0);
        }

        let position = self.position;
        let count = self.unsigned_varint()? as usize;
        if count > TAGGED_FIELDS_MAX {
            return Err(DecodeError::TooManyTaggedFields { position, count });
        }
        Ok(count)
    }

    /// Reads the tag and size of the next tagged field. The caller then reads or skips the value, and calls
    /// [`Self::end_tagged_field`].
    pub fn tagged_field(&mut self) -> Result<TaggedField, DecodeError> {
        let tag = self.unsigned_varint()?;
        let size = self.unsigned_varint()? as usize;
        if size > self.remaining() {
            return Err(self.truncated(size));
        }
        Ok(TaggedField { tag, end: self.position + size })
    }

    /// Skips the value of an unknown tagged field.
    pub fn skip_tagged_field(&mut self, field: &TaggedField) {
        self.position = field.end;
    }

    /// Errors with `TaggedFieldSize` unless the value that was read has the field's declared size.
    #[inline]
    pub fn end_tagged_field(&self, field: &TaggedField) -> Result<(), DecodeError> {
        if self.position == field.end {
            return Ok(());
        }
        Err(DecodeError::TaggedFieldSize { position: self.position, tag: field.tag })
    }

    /// Charges one allocation of `size` bytes to the budget, rounded up to the allocator's size class.
    fn charge(&mut self, size: usize) -> Result<(), DecodeError> {
        let needed = allocation_size(size);
        match self.budget.checked_sub(needed) {
            Some(budget) => {
                self.budget = budget;
                Ok(())
            }
            None => Err(DecodeError::OverBudget { position: self.position, needed, budget: self.budget }),
        }
    }
}

/// The tag of a tagged field, and the position at which its value ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaggedField {
    /// The field's tag.
    pub tag: u32,
    end: usize,
}

/// Decodes malformed UTF-8 as Java does, so that such a group id hashes to the same partition as in Kafka.
#[cold]
fn replace_malformed(mut bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    while let Some(chunk) = bytes.utf8_chunks().next() {
        let valid = chunk.valid();
        text.push_str(valid);
        if chunk.invalid().is_empty() {
            break;
        }

        text.push(char::REPLACEMENT_CHARACTER);
        bytes = match &bytes[valid.len()..] {
            // Java replaces an encoded surrogate as a whole; Rust replaces each of its bytes.
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, rest @ ..] | [0xed, 0xa0..=0xbf, rest @ ..] => rest,
            malformed => &malformed[chunk.invalid().len()..],
        };
    }
    text
}

/// Rounds `size` up to an allocator size class (jemalloc has four per doubling).
fn allocation_size(size: usize) -> usize {
    match size {
        0 => 0,
        1..=128 => size.next_multiple_of(16),
        _ => size.checked_next_multiple_of(size.next_power_of_two() / 8).unwrap_or(usize::MAX),
    }
}

macro_rules! primitive_arrays {
    ($($array:ident $nullable_array:ident $read:ident $type:ty, $size:expr;)*) => {
        /// Arrays of primitives.
        impl Reader<'_> {$(
            #[doc = concat!("Array of `", stringify!($type), "` or null.")]
            pub fn $nullable_array(&mut self) -> Result<Option<Vec<$type>>, DecodeError> {
                let Some(count) = self.nullable_array_length($size)? else { return Ok(None) };
                self.elements(count, 0, |reader, _| reader.$read()).map(Some)
            }

            #[doc = concat!("Array of `", stringify!($type), "`.")]
            pub fn $array(&mut self) -> Result<Vec<$type>, DecodeError> {
                let position = self.position;
                self.$nullable_array()?.ok_or(DecodeError::UnexpectedNull { position })
            }
        )*}
    };
}

primitive_arrays! {
    i8_array nullable_i8_array i8 i8, 1;
    i16_array nullable_i16_array i16 i16, 2;
    i32_array nullable_i32_array i32 i32, 4;
    i64_array nullable_i64_array i64 i64, 8;
    uuid_array nullable_uuid_array uuid Uuid, 16;
    string_array nullable_string_array string String, 1;
}
