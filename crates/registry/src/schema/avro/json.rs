//! The JSON of an Avro schema, as Java's Jackson library reads and writes it.

use std::fmt::{Debug, LowerExp, Write};

use ottla_protocol::collect::CollectTree;

use super::NESTING_MAX;
use crate::schema::Fault;
use crate::schema::document::Document;

/// Maximum nesting of the JSON. A record takes three levels, and the rest is for defaults and properties.
const JSON_DEPTH_MAX: usize = 4 * NESTING_MAX;

/// Parses JSON that may have `//` and `/* */` comments.
pub(super) fn parse(text: &str) -> Result<Document, Fault> {
    let mut json = without_comments(text)?;
    replace_lone_surrogates(&mut json);
    Document::parse_lenient_to_depth(&json, JSON_DEPTH_MAX)
}

/// Replaces each escape of half a surrogate pair with that of U+FFFD. Java accepts one, as in a `doc` that
/// was cut within an emoji, but UTF-8 cannot hold it.
fn replace_lone_surrogates(json: &mut [u8]) {
    const REPLACEMENT: &[u8] = br"\uFFFD";
    const ESCAPE_SIZE: usize = REPLACEMENT.len();

    let mut index = 0;
    while index < json.len() {
        match escaped_unit(json, index) {
            // A complete pair is skipped as a whole, so that its second half is not taken for a lone one.
            Some(0xD800..=0xDBFF)
                if matches!(escaped_unit(json, index + ESCAPE_SIZE), Some(0xDC00..=0xDFFF)) =>
            {
                index += 2 * ESCAPE_SIZE;
            }
            Some(0xD800..=0xDFFF) => {
                json[index..index + ESCAPE_SIZE].copy_from_slice(REPLACEMENT);
                index += ESCAPE_SIZE;
            }
            // The escaped character may be another backslash.
            _ if json[index] == b'\\' => index += 2,
            _ => index += 1,
        }
    }
}

/// Returns the UTF-16 code unit of the `\u` escape at `index`, if there is one.
fn escaped_unit(json: &[u8], index: usize) -> Option<u16> {
    let digits = json.get(index..)?.strip_prefix(br"\u")?.get(..4)?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

/// Replaces comments with spaces, so that an error still has the right line and column.
fn without_comments(text: &str) -> Result<Vec<u8>, Fault> {
    let mut out = Vec::with_capacity(text.len());
    let mut is_in_string = false;
    let mut is_escaped = false;

    // The output has one byte for each byte of the text, so its length is the position in the text.
    while let Some(byte) = text.as_bytes().get(out.len()) {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b'/' if !is_in_string => {
                let comment = leading_comment(&text[out.len()..])?;
                out.extend(comment.bytes().map(|byte| if byte == b'\n' { byte } else { b' ' }));
                continue;
            }
            _ => {}
        }
        out.push(*byte);
    }
    Ok(out)
}

/// Returns the comment at the start of `text`, without a line break that ends it.
fn leading_comment(text: &str) -> Result<&str, Fault> {
    if text.starts_with("//") {
        return Ok(&text[..text.find(['\n', '\r']).unwrap_or(text.len())]);
    }

    match text.strip_prefix("/*").and_then(|rest| rest.find("*/")) {
        Some(content_size) => Ok(&text[..content_size + "/**/".len()]),
        None => Err(Fault::new("a comment must start with `//`, or lie between `/*` and `*/`")),
    }
}

/// Converts a default that is written as a string. Source: Java `Double.parseDouble`, in decimal notation.
pub(super) fn parse_double(text: &str) -> Option<Document> {
    match text.trim() {
        "NaN" | "+NaN" | "-NaN" => Some(Document::String("NaN".to_owned())),
        "Infinity" | "+Infinity" => Some(double(f64::INFINITY)),
        "-Infinity" => Some(double(f64::NEG_INFINITY)),
        // Rust would also accept `inf` and `nan`.
        other if !other.bytes().any(|byte| byte.is_ascii_digit()) => None,
        number => number.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(number).parse().ok().map(double),
    }
}

fn double(number: f64) -> Document {
    match number {
        f64::INFINITY => Document::String("Infinity".to_owned()),
        f64::NEG_INFINITY => Document::String("-Infinity".to_owned()),
        _ => Document::Number(java_notation(number)),
    }
}

/// Formats a finite `f32` or `f64`. Source: Java 19 `Double.toString`.
pub(super) fn java_notation<T: Copy + Debug + LowerExp + Into<f64>>(number: T) -> String {
    let magnitude = number.into().abs();
    if magnitude == 0.0 || (1e-3..1e7).contains(&magnitude) {
        return format!("{number:?}");
    }

    // Java writes at least two digits, and the closest ones: `4.9E-324` for `5e-324`.
    let shortest = format!("{number:e}");
    let text = if shortest.contains('.') { shortest } else { format!("{number:.1e}") };
    text.to_ascii_uppercase()
}

/// Returns `true` if the text of a number has neither a fraction nor an exponent.
pub(super) fn is_integer(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
}

/// Returns a copy in which the members of every object are sorted.
pub(super) fn sorted(value: &Document) -> Document {
    match value {
        Document::Array(items) => Document::Array(items.iter().map(sorted).collect()),
        Document::Object(members) => {
            let by_key = members.iter().map(|(key, value)| (key.clone(), sorted(value))).collect_map();
            Document::Object(by_key.into_iter().collect())
        }
        _ => value.clone(),
    }
}

/// Returns compact JSON. An integer keeps all its digits, and any other number becomes the closest double.
pub(super) fn print(value: &Document) -> String {
    let mut out = String::new();
    write_value(value, &mut out);
    out
}

fn write_value(value: &Document, out: &mut String) {
    match value {
        Document::Null => out.push_str("null"),
        Document::Bool(flag) => out.push_str(if *flag { "true" } else { "false" }),
        Document::Number(text) => write_number(text, out),
        Document::String(text) | Document::EscapedNumber(text) => write_string(text, out),
        Document::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { "," });
                write_value(item, out);
            }
            out.push(']');
        }
        Document::Object(members) => {
            out.push('{');
            for (index, (key, member)) in members.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { "," });
                write_string(key, out);
                out.push(':');
                write_value(member, out);
            }
            out.push('}');
        }
    }
}

fn write_number(text: &str, out: &mut String) {
    match text.parse::<f64>() {
        Ok(number) if !is_integer(text) && number.is_finite() => out.push_str(&java_notation(number)),
        _ => out.push_str(text),
    }
}

fn write_string(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            ..' ' => {
                let _ = write!(out, "\\u{:04X}", u32::from(character));
            }
            _ => out.push(character),
        }
    }
    out.push('"');
}
