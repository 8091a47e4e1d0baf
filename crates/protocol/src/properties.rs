//! The syntax of Java properties files, such as `server.properties` and `meta.properties`.
//!
//! Source: `java.util.Properties.load`. Comments start with `#` or `!`; the separator is `=`, `:` or
//! whitespace; a trailing backslash continues the line; the escapes are `\t`, `\r`, `\f`, `\uXXXX` and
//! `\n`.

use std::iter::Peekable;
use std::str::Chars;

use crate::text::{self, Encoding, TextError};

/// A syntax error in a properties file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct PropertiesError {
    /// Line number, starting at 1.
    pub line: usize,
    /// Description of the error.
    pub reason: &'static str,
}

/// The reason that the bytes of a properties file are not accepted as its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The bytes are not text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The property that starts on this line means something else to Kafka than an editor shows.
    #[error(
        "line {0} has characters in UTF-8 or another encoding, but Kafka reads this file as ISO 8859-1 \
         (Latin-1); write each as an escape, such as \\u00fc for ü. If only Ottla reads the file, you can \
         instead save it as UTF-8 with a byte order mark"
    )]
    Ambiguous(usize),
    /// The file has another encoding from this line on.
    #[error(
        "line {0} does not start with a key, as if text in another encoding had been appended; save the \
         whole file in one encoding, with a byte order mark at most at its start"
    )]
    Mixed(usize),
}

/// Escapes a value, so that the parser returns it unchanged. The result has only printable ASCII.
#[must_use]
pub fn escape_value(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for (index, unit) in value.encode_utf16().enumerate() {
        match u8::try_from(unit) {
            Ok(b' ') if index == 0 => escaped.push_str("\\ "),
            Ok(b'\\') => escaped.push_str("\\\\"),
            Ok(b'\n') => escaped.push_str("\\n"),
            Ok(byte @ b' '..=b'~') => escaped.push(char::from(byte)),
            _ => escaped += &format!("\\u{unit:04x}"),
        }
    }
    escaped
}

/// Decodes the bytes of a properties file. Without a byte order mark they are ISO 8859-1, as in Kafka's
/// `Utils.loadProps`.
///
/// Errors: [`EncodingError`].
pub fn properties_text(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = text::decode(bytes, Encoding::Latin1)?;
    let has_mark = text::has_byte_order_mark(bytes);

    for (number, line) in logical_lines(&text) {
        // Keys are ASCII. A mark that is read as ISO 8859-1 is not, and neither is ASCII read as UTF-16.
        let has_key = line.starts_with(|first: char| first.is_ascii());
        if !has_key && (has_mark || is_ambiguous(&line)) {
            return Err(EncodingError::Mixed(number));
        }
        if !has_mark && is_ambiguous(&line) {
            return Err(EncodingError::Ambiguous(number));
        }
    }
    Ok(text)
}

/// Returns `true` if the bytes of `line` were probably not saved as ISO 8859-1. For example, Kafka reads a
/// password `ü` in UTF-8 as `Ã¼`. Either reading would be another password than some clients have.
fn is_ambiguous(line: &str) -> bool {
    // Only the additions of Windows, such as `€`, are above U+00FF. Kafka reads them as control characters.
    let Ok(bytes) = line.chars().map(u8::try_from).collect::<Result<Vec<_>, _>>() else { return true };

    !bytes.is_ascii() && str::from_utf8(&bytes).is_ok()
}

/// Parses properties text into key-value pairs, in file order. A duplicate key yields several pairs; as in
/// Java, the last one should win.
///
/// Errors: a `\u` escape without four hexadecimal digits.
pub fn parse_properties(text: &str) -> Result<Vec<(String, String)>, PropertiesError> {
    let mut entries = Vec::new();
    for (line, logical) in logical_lines(text) {
        let error = |reason| PropertiesError { line, reason };
        let mut chars = logical.chars().peekable();
        let key = unescape(&mut chars, true).map_err(error)?;
        skip_separator(&mut chars);
        let value = unescape(&mut chars, false).map_err(error)?;
        entries.push((key, value));
    }
    Ok(entries)
}

/// Returns the text of each property, after the number of its first line, which starts at 1. Comments are
/// dropped, and continued lines are joined.
#[must_use]
pub fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut logical_lines = Vec::new();

    // A carriage return alone also ends a line in Java.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.lines().enumerate();

    while let Some((index, first)) = lines.next() {
        let mut logical = first.trim_start_matches(is_blank).to_string();
        if logical.is_empty() || logical.starts_with(['#', '!']) {
            continue;
        }

        // The backslash is dropped, and so are the blanks at the start of the next line.
        while ends_in_continuation(&logical) {
            logical.pop();
            match lines.next() {
                Some((_, next)) => logical.push_str(next.trim_start_matches(is_blank)),
                None => break,
            }
        }

        logical_lines.push((index + 1, logical));
    }

    logical_lines
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\x0c')
}

/// Returns `true` if the line ends in an odd number of backslashes, which joins the next line to it.
fn ends_in_continuation(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

fn skip_separator(chars: &mut Peekable<Chars<'_>>) {
    while chars.next_if(|c| is_blank(*c)).is_some() {}
    if chars.next_if(|c| matches!(c, '=' | ':')).is_some() {
        while chars.next_if(|c| is_blank(*c)).is_some() {}
    }
}

/// Reads and unescapes characters up to the end of the line or, with `until_separator`, up to the separator.
fn unescape(chars: &mut Peekable<Chars<'_>>, until_separator: bool) -> Result<String, &'static str> {
    let mut text = String::new();
    // `\u` escapes are UTF-16 code units, so a surrogate pair forms one character.
    let mut high_surrogate = None;

    while let Some(c) = chars.next_if(|c| !(until_separator && (is_blank(*c) || matches!(c, '=' | ':')))) {
        if c != '\\' {
            text.push(c);
            continue;
        }

        match chars.next() {
            Some('t') => text.push('\t'),
            Some('n') => text.push('\n'),
            Some('r') => text.push('\r'),
            Some('f') => text.push('\x0c'),
            Some('u') => {
                let unit = hex_unit(chars).ok_or("\\u needs four hexadecimal digits")?;
                match (high_surrogate.take(), unit) {
                    (None, 0xd800..=0xdbff) => high_surrogate = Some(unit),
                    (Some(high), low) => {
                        text.extend(char::decode_utf16([high, low]).map(|c| c.unwrap_or('\u{fffd}')))
                    }
                    (None, unit) => text.extend(char::decode_utf16([unit]).map(|c| c.unwrap_or('\u{fffd}'))),
                }
            }
            Some(other) => text.push(other),
            None => {}
        }
    }

    Ok(text)
}

fn hex_unit(chars: &mut Peekable<Chars<'_>>) -> Option<u16> {
    let mut unit = 0u16;
    for _ in 0..4 {
        let digit = chars.next()?.to_digit(16)?;
        unit = (unit << 4) | u16::try_from(digit).ok()?;
    }
    Some(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Vec<(String, String)> {
        parse_properties(text).unwrap()
    }

    fn pair(key: &str, value: &str) -> (String, String) {
        (key.to_string(), value.to_string())
    }

    #[test]
    fn separators_whitespace_and_comments_are_parsed() {
        assert_eq!(
            parsed("# comment\n! comment\n\n  a=1\nb : 2\nc 3\nd\n e = x = y \nf="),
            [
                pair("a", "1"),
                pair("b", "2"),
                pair("c", "3"),
                pair("d", ""),
                pair("e", "x = y "),
                pair("f", "")
            ]
        );
    }

    #[test]
    fn continued_lines_and_escapes_are_parsed() {
        assert_eq!(parsed("list=a,\\\n    b,\\\n    c"), [pair("list", "a,b,c")]);
        assert_eq!(parsed(r"path=C\:\\dir\\"), [pair("path", r"C:\dir\")]);
        assert_eq!(parsed(r"a\ b\=c=\u00e4\t\uD83D\uDE00"), [pair("a b=c", "ä\t😀")]);
        assert_eq!(parsed("end=1\\"), [pair("end", "1")]);
        assert_eq!(parsed("windows=1\r\nlines=2\r\n"), [pair("windows", "1"), pair("lines", "2")]);
    }

    #[test]
    fn malformed_escape_reports_line_number() {
        let error = parse_properties("a=1\nb=\\u12x4\n").unwrap_err();
        assert_eq!(error.to_string(), "line 2: \\u needs four hexadecimal digits");
    }

    #[test]
    fn file_is_latin_1_unless_it_has_a_byte_order_mark() {
        for bytes in [
            &b"# r\xe9seau\rrack=Z\xfcrich\r\n"[..],
            "\u{feff}rack=Zürich".as_bytes(),
            "# réseau – €\nrack=Z\\u00fcrich".as_bytes(),
        ] {
            assert_eq!(parsed(&properties_text(bytes).unwrap()), [pair("rack", "Zürich")]);
        }
    }

    #[test]
    fn joined_files_are_read_whole_or_rejected() {
        let text = properties_text("\u{feff}a=1\r\n\u{feff}b=2".as_bytes()).unwrap();
        assert_eq!(parsed(&text), [pair("a", "1"), pair("b", "2")]);

        for bytes in ["a=1\n\u{feff}b=2".as_bytes(), b"\xff\xfea\0\n\0b=2\n"] {
            assert_eq!(properties_text(bytes), Err(EncodingError::Mixed(2)));
        }
    }

    #[test]
    fn property_that_kafka_would_misread_is_rejected() {
        for bytes in
            ["a=1\nrack=Zürich".as_bytes(), "a=1\nusers=a,\\\n  Öz".as_bytes(), b"a=1\npassword=5\x80"]
        {
            assert_eq!(properties_text(bytes), Err(EncodingError::Ambiguous(2)));
        }
    }
}
