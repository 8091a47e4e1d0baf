//! The division of concatenated JSON objects, which arrive in arbitrary chunks.
//!
//! It reads each byte once, and only matches braces. The handler checks the rest of the syntax.

use axum::body::Bytes;
use ottla_registry::api::{ApiError, Code};

/// The state between two chunks.
#[derive(Default)]
pub(super) struct JsonObjects {
    /// The part of the last chunk that has not been read.
    unread: Bytes,
    /// The start of the next object.
    partial: Vec<u8>,
    /// Number of open braces in `partial`. It is 0 only if `partial` is empty.
    depth: usize,
    position: Position,
}

#[derive(Clone, Copy, Default)]
enum Position {
    #[default]
    OutsideString,
    InString,
    AfterBackslash,
}

impl JsonObjects {
    /// Adds a chunk, after [`Self::pop`] has returned `None`.
    pub fn push(&mut self, chunk: Bytes) {
        assert!(self.unread.is_empty());
        self.unread = chunk;
    }

    /// Returns the number of bytes that were added, and neither returned nor skipped as white space.
    pub fn size(&self) -> usize {
        self.partial.len() + self.unread.len()
    }

    /// Returns the next object, or `None` if it needs another chunk.
    ///
    /// Errors: the next value is not an object, or has more than `size_max` bytes.
    pub fn pop(&mut self, size_max: usize) -> Result<Option<Vec<u8>>, ApiError> {
        let mut unread = std::mem::take(&mut self.unread);

        // Between two objects, only white space is allowed.
        if self.depth == 0 {
            unread = unread.slice_ref(unread.trim_ascii_start());
            if unread.first().is_some_and(|byte| *byte != b'{') {
                return Err(
                    Code::Unprocessable.error("a stream must have JSON objects, without commas between them")
                );
            }
        }

        let last = unread.iter().position(|byte| self.advance(*byte));
        let size = last.map_or(unread.len(), |index| index + 1);
        if self.partial.len() + size > size_max {
            let message = format!("a record of a stream may have at most {size_max} bytes");
            return Err(ApiError { code: 413, message });
        }

        self.partial.extend_from_slice(&unread[..size]);
        self.unread = unread.slice(size..);
        Ok(last.is_some().then(|| std::mem::take(&mut self.partial)))
    }

    /// Reads a byte of an object. Returns `true` if it is the last.
    fn advance(&mut self, byte: u8) -> bool {
        match (self.position, byte) {
            (Position::OutsideString, b'{') => self.depth += 1,
            (Position::OutsideString, b'}') => self.depth -= 1,
            (Position::OutsideString, b'"') | (Position::AfterBackslash, _) => {
                self.position = Position::InString
            }
            (Position::InString, b'"') => self.position = Position::OutsideString,
            (Position::InString, b'\\') => self.position = Position::AfterBackslash,
            _ => {}
        }
        self.depth == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the objects, or the status of the error, for every size of the chunks.
    #[track_caller]
    fn check(text: &'static str, expected: Result<&[&str], u16>) {
        let divide = |chunk_size| {
            let mut objects = JsonObjects::default();
            let mut found = Vec::new();
            for chunk in text.as_bytes().chunks(chunk_size) {
                objects.push(chunk.into());
                while let Some(object) = objects.pop(20).map_err(|error| error.status())? {
                    found.push(String::from_utf8(object).unwrap());
                }
            }
            Ok(found.join("|"))
        };

        for chunk_size in 1..=text.len() {
            assert_eq!(divide(chunk_size), expected.map(|objects| objects.join("|")), "{chunk_size}");
        }
    }

    #[test]
    fn objects_do_not_depend_on_the_chunks() {
        check("{}{ }\r\n                     {\"a\":[{}]} {", Ok(&["{}", "{ }", r#"{"a":[{}]}"#]));
        check(r#"{"}":"\"}"}{"{":"\\"}"#, Ok(&[r#"{"}":"\"}"}"#, r#"{"{":"\\"}"#]));
    }

    #[test]
    fn other_values_and_large_objects_are_rejected() {
        check("{},{}", Err(422));
        check("{}}", Err(422));
        check("[{}]", Err(422));
        check(r#"{"a":"01234567890123456789"#, Err(413));
    }
}
