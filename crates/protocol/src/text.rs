//! The conversion of bytes that a user has written to text (docs/design/operations.md#text-input).
//!
//! A byte order mark selects UTF-8 or UTF-16. Without one, the input's format determines the encoding, so
//! nothing is guessed. `cargo xtask tidy` rejects other ways to read a file as text.

use std::io;

use bytes::Bytes;
use encoding_rs::CoderResult;

/// The byte order mark, as a character.
pub const MARK: &str = "\u{feff}";

/// The encoding that a format has if the input starts without a byte order mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8.
    Utf8,
    /// ISO 8859-1, with the characters that Windows has for the bytes 0x80 to 0x9F.
    Latin1,
}

/// The reason that bytes are not text. It never quotes them, because they may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The bytes are invalid in the encoding with this name.
    #[error("the text is not valid {0}; save it as UTF-8")]
    Malformed(&'static str),
    /// The text has the character U+0000.
    #[error("the text has zero bytes, as UTF-16 without a byte order mark does; save it as UTF-8")]
    ZeroBytes,
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes a whole input.
///
/// Errors: [`TextError`].
pub fn decode(bytes: &[u8], encoding: Encoding) -> Result<String, TextError> {
    Decoder::new(encoding).decode(bytes, Position::End)
}

/// Decodes a whole input, with U+FFFD for invalid bytes. It is for formats that allow any bytes in comments.
/// The caller must not accept a login with a password that has this character.
#[must_use]
pub fn decode_lossy(bytes: &[u8], encoding: Encoding) -> String {
    Decoder::new(encoding).convert(bytes, Position::End).0
}

/// Returns `true` if `bytes` start with a byte order mark.
#[must_use]
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    encoding_rs::Encoding::for_bom(bytes).is_some()
}

/// The position of a chunk in its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// More chunks may follow, so this one may end within a character.
    Middle,
    /// The last chunk, which may be empty.
    End,
}

/// A decoder of an input that arrives in chunks. The input may consist of joined files, so a byte order mark
/// at the start of any line is not part of the text.
pub struct Decoder {
    decoder: encoding_rs::Decoder,
    /// `true` if the next character is the first of a line.
    is_line_start: bool,
}

impl Decoder {
    /// Creates a decoder for the start of an input.
    #[must_use]
    pub fn new(encoding: Encoding) -> Self {
        let decoder = match encoding {
            Encoding::Utf8 => encoding_rs::UTF_8.new_decoder(),
            Encoding::Latin1 => encoding_rs::WINDOWS_1252.new_decoder(),
        };
        Self { decoder, is_line_start: true }
    }

    /// Returns the text of the next chunk. It must not be called again after [`Position::End`].
    ///
    /// Errors: [`TextError`].
    pub fn decode(&mut self, chunk: &[u8], position: Position) -> Result<String, TextError> {
        let (text, is_malformed) = self.convert(chunk, position);
        if text.contains('\0') {
            return Err(TextError::ZeroBytes);
        }
        if is_malformed {
            return Err(TextError::Malformed(self.decoder.encoding().name()));
        }
        Ok(text)
    }

    /// Returns the text of the next chunk, and `true` if it has U+FFFD for invalid bytes.
    fn convert(&mut self, chunk: &[u8], position: Position) -> (String, bool) {
        let size_max =
            self.decoder.max_utf8_buffer_length(chunk.len()).expect("a chunk is far below `usize::MAX`");
        let mut text = String::with_capacity(size_max);

        let (result, _, is_malformed) =
            self.decoder.decode_to_string(chunk, &mut text, position == Position::End);
        assert_eq!(result, CoderResult::InputEmpty);

        text.retain(|character| {
            if self.is_line_start && MARK.starts_with(character) {
                return false;
            }
            self.is_line_start = matches!(character, '\n' | '\r');
            true
        });
        (text, is_malformed)
    }
}

/// A filter for a stream of records, which need not be text. It converts the stream to UTF-8 if its first
/// chunk starts with a byte order mark, and otherwise leaves every byte as it is.
#[derive(Default)]
pub struct Transcoder {
    has_started: bool,
    /// `None` unless the stream has a byte order mark.
    decoder: Option<Decoder>,
}

impl Transcoder {
    /// Returns the bytes for the next chunk. They may be empty, as for a chunk with only the mark.
    ///
    /// Errors: the stream has a byte order mark, but is not text.
    pub fn transcode(&mut self, chunk: Bytes, position: Position) -> Result<Bytes, TextError> {
        if !self.has_started && has_byte_order_mark(&chunk) {
            self.decoder = Some(Decoder::new(Encoding::Utf8));
        }
        self.has_started |= !chunk.is_empty();

        match &mut self.decoder {
            Some(decoder) => decoder.decode(&chunk, position).map(Bytes::from),
            None => Ok(chunk),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "Zürich 🎈\r\n";

    /// Returns `TEXT` in UTF-8, UTF-16LE and UTF-16BE, each with its byte order mark.
    fn marked() -> [Vec<u8>; 3] {
        let text = format!("\u{feff}{TEXT}");
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect();
        [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
    }

    fn transcode(chunks: &[&[u8]]) -> Result<Vec<u8>, TextError> {
        let mut transcoder = Transcoder::default();
        let mut bytes = Vec::new();
        for chunk in chunks {
            bytes.extend(transcoder.transcode(Bytes::copy_from_slice(chunk), Position::Middle)?);
        }
        bytes.extend(transcoder.transcode(Bytes::new(), Position::End)?);
        Ok(bytes)
    }

    #[test]
    fn byte_order_mark_overrides_the_encoding_of_the_format() {
        for bytes in marked() {
            assert_eq!(decode(&bytes, Encoding::Utf8).unwrap(), TEXT);
            assert_eq!(decode(&bytes, Encoding::Latin1).unwrap(), TEXT);
        }
        assert_eq!(decode(TEXT.as_bytes(), Encoding::Utf8).unwrap(), TEXT);
        assert_eq!(decode(b"Z\xfcrich", Encoding::Latin1).unwrap(), "Zürich");
    }

    #[test]
    fn joined_files_are_decoded_without_their_marks() {
        for bytes in marked() {
            assert_eq!(decode(&bytes.repeat(2), Encoding::Utf8).unwrap(), TEXT.repeat(2));
            assert_eq!(transcode(&[&bytes, &bytes]).unwrap(), TEXT.repeat(2).as_bytes());
        }
        assert_eq!(decode("a\n\u{feff}b\u{feff}".as_bytes(), Encoding::Utf8).unwrap(), "a\nb\u{feff}");
    }

    #[test]
    fn bytes_that_are_not_text_are_rejected_with_the_cause() {
        let [_, utf16, _] = marked();
        assert_eq!(decode(b"Z\xfcrich", Encoding::Utf8), Err(TextError::Malformed("UTF-8")));
        assert_eq!(decode(&utf16[..5], Encoding::Utf8), Err(TextError::Malformed("UTF-16LE")));
        assert_eq!(decode(&utf16[2..], Encoding::Utf8), Err(TextError::ZeroBytes));
        assert_eq!(decode(&utf16[2..], Encoding::Latin1), Err(TextError::ZeroBytes));
    }

    #[test]
    fn stream_is_converted_only_if_it_starts_with_a_mark() {
        for bytes in marked() {
            for position in 3..bytes.len() {
                assert_eq!(transcode(&[&bytes[..position], &bytes[position..]]).unwrap(), TEXT.as_bytes());
            }
        }
        assert_eq!(transcode(&[b"\0\xff", b"\xff\xfe\r"]).unwrap(), b"\0\xff\xff\xfe\r");
        assert_eq!(transcode(&[b"\xff\xfe", b"a"]), Err(TextError::Malformed("UTF-16LE")));
    }
}
