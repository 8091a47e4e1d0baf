//! The reading of a text file that a user has written, such as one with a password.

use std::io;
use std::path::Path;

use ottla_protocol::properties::properties_text;
use ottla_protocol::text::{self, Encoding};

/// Reads a file in UTF-8, or in the encoding of its byte order mark.
///
/// Errors: the file is unreadable, or is not text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(text::decode(&std::fs::read(path)?, Encoding::Utf8)?)
}

/// Reads a file in the format of `server.properties`.
///
/// Errors: the file is unreadable, or [`properties_text`] rejects it.
pub fn read_properties(path: impl AsRef<Path>) -> io::Result<String> {
    properties_text(&std::fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads a JAAS file. As in Java, it is UTF-8, and invalid bytes, such as those of Latin-1, become U+FFFD.
///
/// Errors: the file is unreadable, or is not text.
pub fn read_jaas(path: impl AsRef<Path>) -> io::Result<String> {
    let text = text::decode_lossy(&std::fs::read(path)?, Encoding::Utf8);
    if text.contains('\0') {
        return Err(text::TextError::ZeroBytes.into());
    }
    Ok(text)
}
