//! Decoding errors.

/// Error for a malformed message. `position` is a zero-based byte position in the reader's input.
///
/// A broker sends no response for these errors. It closes the connection, as Kafka does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input ends before the next value does.
    #[error("{needed} bytes needed at byte {position}, {remaining} left")]
    Truncated {
        /// Position of the value.
        position: usize,
        /// Size of the value in bytes.
        needed: usize,
        /// Number of bytes remaining.
        remaining: usize,
    },
    /// A varint is longer than 5 (or 10) bytes, or has more than 32 (or 64) bits.
    #[error("varint at byte {position} is too long")]
    VarintTooLong {
        /// Position of the varint.
        position: usize,
    },
    /// A field is null but is not nullable in this version.
    #[error("null at byte {position} in a non-nullable field")]
    UnexpectedNull {
        /// Position of the length prefix.
        position: usize,
    },
    /// A string is longer than [`STRING_BYTES_MAX`](super::STRING_BYTES_MAX) bytes.
    #[error("string of {length} bytes at byte {position} is too long")]
    StringTooLong {
        /// Position of the length prefix.
        position: usize,
        /// Declared size in bytes.
        length: usize,
    },
    /// More than [`ARRAY_ELEMENTS_MAX`](super::ARRAY_ELEMENTS_MAX) array elements in one message.
    #[error("{count} array elements up to byte {position} exceed the limit of {}", super::ARRAY_ELEMENTS_MAX)]
    TooManyElements {
        /// Position of the element count.
        position: usize,
        /// Number of elements in this array and all earlier ones.
        count: usize,
    },
    /// More than [`TAGGED_FIELDS_MAX`](super::TAGGED_FIELDS_MAX) tagged fields in one struct.
    #[error("too many tagged fields ({count}) at byte {position}")]
    TooManyTaggedFields {
        /// Position of the field count.
        position: usize,
        /// Declared number of fields.
        count: usize,
    },
    /// The value of a tagged field is longer or shorter than its declared size.
    #[error("tagged field {tag} that ends at byte {position} does not match its declared size")]
    TaggedFieldSize {
        /// Position at which the value ended.
        position: usize,
        /// The field's tag.
        tag: u32,
    },
    /// Decoding the value would exceed the reader's memory budget.
    #[error("{needed} bytes of memory needed at byte {position}, {budget} left")]
    OverBudget {
        /// Position of the value.
        position: usize,
        /// Memory needed for the value, in bytes.
        needed: usize,
        /// Remaining budget in bytes.
        budget: usize,
    },
    /// The message does not have this version.
    #[error("version {version} of {message} does not exist")]
    UnsupportedVersion {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// The API key or record type is unknown.
    #[error("type {number} at byte {position} is unknown")]
    UnknownType {
        /// Position of the type.
        position: usize,
        /// The type as read.
        number: i32,
    },
    /// There are trailing bytes after the message.
    #[error("message ends at byte {position}, {remaining} bytes follow")]
    TrailingBytes {
        /// Position at which the message ended.
        position: usize,
        /// Number of trailing bytes.
        remaining: usize,
    },
}
