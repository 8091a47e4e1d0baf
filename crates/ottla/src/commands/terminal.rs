//! The writers for standard output and standard error.
//!
//! They escape control characters. Clients choose their ids and their records, and must not be able to clear
//! the operator's screen, forge lines, or set the clipboard.

use std::borrow::Cow;
use std::io::{self, ErrorKind, IsTerminal, Write};

/// A writer that escapes control characters other than line breaks and tabs, and bytes that are not UTF-8.
pub struct Escaping<W> {
    inner: W,
    is_enabled: bool,
}

/// Returns standard output, for text. It discards the text once the reader has exited, so that a command
/// still runs to its true result. For example, `ottla cluster drain 3 | head -1` empties the broker.
pub fn stdout() -> impl Write {
    Escaping { inner: IgnoreBrokenPipe(io::stdout()), is_enabled: true }
}

/// Returns standard error, for text. Like [`stdout`], it discards the text once the reader has exited.
pub fn stderr() -> impl Write {
    Escaping { inner: IgnoreBrokenPipe(io::stderr()), is_enabled: true }
}

/// Returns standard output, for text without an end. A write fails once the reader has exited.
pub fn for_stream() -> impl Write {
    Escaping { inner: io::stdout(), is_enabled: true }
}

/// Wraps a writer of records to standard output. A pipe or a file gets their bytes unchanged. A write fails
/// once the reader has exited, so that a consumer stops, and does not commit records that it has discarded.
pub fn for_records<W: Write>(inner: W) -> Escaping<W> {
    Escaping { inner, is_enabled: io::stdout().is_terminal() }
}

/// Escapes all control characters of a name, including line breaks.
pub fn printable(name: &str) -> Cow<'_, str> {
    escape(name, |_| false)
}

/// Escapes the control characters for which `is_kept` is false. It uses JSON's notation, so that JSON stays
/// valid.
fn escape(text: &str, is_kept: fn(char) -> bool) -> Cow<'_, str> {
    // These reverse the direction of the text that follows.
    let is_directional = |character| matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_escaped =
        |character: char| (character.is_control() || is_directional(character)) && !is_kept(character);
    if !text.contains(is_escaped) {
        return text.into();
    }

    text.chars()
        .map(|character| {
            if is_escaped(character) { format!("\\u{:04x}", u32::from(character)) } else { character.into() }
        })
        .collect()
}

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_enabled {
            return self.inner.write(bytes);
        }

        for chunk in bytes.utf8_chunks() {
            self.inner
                .write_all(escape(chunk.valid(), |character| matches!(character, '\n' | '\t')).as_bytes())?;
            chunk.invalid().iter().try_for_each(|byte| write!(self.inner, "\\x{byte:02x}"))?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// A writer that reports success if the reader of its pipe has exited.
struct IgnoreBrokenPipe<W>(W);

impl<W: Write> Write for IgnoreBrokenPipe<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(bytes.len()),
            result => result,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.0.flush() {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_malformed_bytes_are_escaped() {
        let mut out = Escaping { inner: Vec::new(), is_enabled: true };
        out.write_all("\x1b[2J\r\u{9b}\u{202e}ä\t\n".as_bytes()).unwrap();
        out.write_all(b"\x9b").unwrap();
        assert_eq!(String::from_utf8(out.inner).unwrap(), "\\u001b[2J\\u000d\\u009b\\u202eä\t\n\\x9b");
        assert_eq!(printable("a\nb"), "a\\u000ab");
    }
}
