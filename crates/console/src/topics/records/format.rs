//! The text, JSON and hex forms of a field.

use std::fmt::Write;

use maud::{Markup, html};
use serde::de::IgnoredAny;

/// Maximum size of a document that is shown as JSON. Each of its tokens becomes an element of the page.
const JSON_SIZE_MAX: usize = 256 << 10;
/// Maximum number of levels that are indented. Without it, nested arrays would need quadratic space.
const JSON_DEPTH_MAX: usize = 20;

/// Returns `true` if `text` has no control characters other than white space.
pub(super) fn is_printable(text: &str) -> bool {
    !text.chars().any(|character| character.is_control() && !matches!(character, '\n' | '\r' | '\t'))
}

/// Replaces the characters that a browser would hide, or that reorder the text around them, with escapes.
pub(super) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        let is_bidi_control = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if is_bidi_control || (character.is_control() && !matches!(character, '\n' | '\t')) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Returns the bytes as pairs of hex digits, separated by spaces.
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.chunks(1).map(hex::encode).collect::<Vec<_>>().join(" ")
}

/// Returns lines with a position, 16 bytes in hex, and those bytes as ASCII.
pub(super) fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (index, line) in bytes.chunks(16).enumerate() {
        let ascii = |&byte: &u8| if byte == b' ' || byte.is_ascii_graphic() { char::from(byte) } else { '.' };
        let text: String = line.iter().map(ascii).collect();
        let _ = writeln!(dump, "{:06x}  {:47}  {text}", index * 16, hex(line));
    }
    dump
}

/// Returns `true` if `text` is a JSON object or array that [`json`] can format.
pub(super) fn is_json(text: &str) -> bool {
    text.len() <= JSON_SIZE_MAX
        && text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Indents and highlights a valid document. It changes only white space: parsing the document into values
/// would round numbers, and drop repeated keys.
pub(super) fn json(text: &str) -> Markup {
    html! {
        @for (class, token) in layout(text) {
            @if let Some(class) = class { span class=(class) { (visible(&token)) } } @else { (token) }
        }
    }
}

/// Returns the parts of the indented document, each with its CSS class.
fn layout(text: &str) -> Vec<(Option<&'static str>, String)> {
    let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(JSON_DEPTH_MAX)));
    let mut parts = Vec::new();
    let mut depth = 0_usize;
    let mut previous = "";
    let mut tokens = tokens(text).peekable();

    while let Some(token) = tokens.next() {
        // Each element starts a line, and so does a closing bracket, unless it closes an empty `{}` or `[]`.
        let is_opened = matches!(previous, "{" | "[");
        if matches!(token, "}" | "]") {
            depth = depth.saturating_sub(1);
            if !is_opened {
                parts.push((None, new_line(depth)));
            }
        } else if is_opened || previous == "," {
            parts.push((None, new_line(depth)));
        }
        if matches!(token, "{" | "[") {
            depth += 1;
        }

        parts.push(match token {
            ":" => (None, ": ".to_owned()),
            "{" | "}" | "[" | "]" | "," => (None, token.to_owned()),
            _ if tokens.peek() == Some(&":") => (Some("json-key"), token.to_owned()),
            _ if token.starts_with('"') => (Some("json-string"), token.to_owned()),
            _ => (Some("json-literal"), token.to_owned()),
        });
        previous = token;
    }
    parts
}

/// Splits a valid JSON object or array into strings, punctuation and literals, without white space.
fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];
    std::iter::from_fn(move || {
        text = text.trim_start();
        let size = if text.starts_with('"') {
            // The opening quote counts as escaped, so that it does not end the string.
            let mut is_escaped = true;
            let ends_string = |byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            };
            text.bytes().position(ends_string)? + 1
        } else {
            text.find(|character: char| character.is_whitespace() || PUNCTUATION.contains(&character))?.max(1)
        };

        let (token, rest) = text.split_at_checked(size)?;
        text = rest;
        Some(token)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indented(text: &str) -> String {
        assert!(is_json(text));
        layout(text).into_iter().map(|(_, token)| token).collect()
    }

    #[test]
    fn json_keeps_numbers_escapes_and_the_order_of_keys() {
        let text = r#" {"z":12345678901234567890123,"a":[1.10, -0, 1E400],"z":"\"\\","e":{},"é":[{ }]} "#;
        let expected = r#"{
  "z": 12345678901234567890123,
  "a": [
    1.10,
    -0,
    1E400
  ],
  "z": "\"\\",
  "e": {},
  "é": [
    {}
  ]
}"#;
        assert_eq!(indented(text), expected);
    }

    #[test]
    fn deeply_nested_json_needs_linear_space() {
        let text = "[".repeat(10_000) + &"]".repeat(10_000);
        assert!(indented(&text).len() < 50 * text.len());
    }

    #[test]
    fn hidden_characters_are_escaped() {
        assert_eq!(visible("a\0\r\n\u{202e}é"), "a\\u{0}\\r\n\\u{202e}é");
    }

    #[test]
    fn hex_dump_aligns_a_short_last_line() {
        let expected =
            format!("000000  {}  0123456789abcdef\n000010  {:47}  .A\n", hex(b"0123456789abcdef"), "ff 41");
        assert_eq!(hex_dump(b"0123456789abcdef\xffA"), expected);
    }
}
