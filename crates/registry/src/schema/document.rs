//! The JSON form of a payload, in both directions (docs/design/schemas.md#values).
//!
//! `serde_json::Value` rounds a number to a double before its type is known, and not always to the nearest. A
//! [`Document`] keeps the text instead, which is converted once, to the type of its field.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use serde::Serialize;
use serde_json::value::RawValue;

use super::{DEPTH_MAX, Fault, PAYLOAD_SIZE_MAX};

/// A JSON value.
#[derive(Clone)]
pub(super) enum Document {
    Null,
    Bool(bool),
    /// The number as it was written.
    Number(String),
    String(String),
    /// A string that [reads as a number](reads_as_number), but was written only with `\u` escapes. That marks
    /// it as the bytes of a decimal. Only [`Self::parse_avro_data`] returns it.
    EscapedNumber(String),
    Array(Vec<Self>),
    /// The members in their written order. Their names differ.
    Object(Vec<Member>),
}

/// A name and its value.
pub(super) type Member = (String, Document);

impl Document {
    /// Errors: the text is not JSON, repeats a name within an object, or exceeds a limit.
    pub fn parse(text: &[u8]) -> Result<Self, Fault> {
        Self::read(text, Mode::Strict, DEPTH_MAX)
    }

    /// Like [`Self::parse`], and distinguishes an [escaped number](Self::EscapedNumber) from other strings.
    pub fn parse_avro_data(text: &[u8]) -> Result<Self, Fault> {
        Self::read(text, Mode::AvroData, DEPTH_MAX)
    }

    /// Like [`Self::parse`], but a repeated name has its last value at its first position, as in Java.
    pub fn parse_lenient(text: &[u8]) -> Result<Self, Fault> {
        Self::parse_lenient_to_depth(text, DEPTH_MAX)
    }

    /// Like [`Self::parse_lenient`], with another limit for the nesting.
    pub fn parse_lenient_to_depth(text: &[u8], depth_max: usize) -> Result<Self, Fault> {
        Self::read(text, Mode::Lenient, depth_max)
    }

    fn read(text: &[u8], mode: Mode, depth_max: usize) -> Result<Self, Fault> {
        if text.len() > PAYLOAD_SIZE_MAX {
            return Err(Fault::limit(format!("it has more than {PAYLOAD_SIZE_MAX} bytes")));
        }

        let checked = serde_json::from_slice::<&RawValue>(text)
            .map_err(|error| Fault::new(format!("it is not JSON, in which a string has quotes: {error}")))?;
        Reader { rest: checked.get(), mode, depth_max }.value(0)
    }

    /// Returns the content of a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// Returns the member `name` of an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// Returns the nearest `f32` or `f64` of a number, unless that overflows. A string can name the values
    /// that JSON lacks.
    pub fn to_float<T: FromStr + Into<f64> + Copy>(&self) -> Option<T> {
        match self {
            Self::Number(text) => parse_finite(text),
            Self::String(text) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => {
                text.parse().ok()
            }
            _ => None,
        }
    }

    /// Returns the fault that this value is not the `expected` one.
    pub fn mismatch(&self, expected: &str) -> Fault {
        let found = match self {
            Self::Null => "null".to_owned(),
            Self::Bool(flag) => flag.to_string(),
            Self::Number(text) => text.clone(),
            Self::String(text) | Self::EscapedNumber(text) => format!("{text:?}"),
            Self::Array(_) => "an array".to_owned(),
            Self::Object(_) => "an object".to_owned(),
        };
        Fault::new(format!("expected {expected}, but found {found}"))
    }
}

/// Returns the nearest `f32` or `f64`, if that is finite.
pub(super) fn parse_finite<T: FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    let number: T = text.parse().ok()?;
    if number.into().is_finite() { Some(number) } else { None }
}

/// Returns `true` if a person may have meant `text` as a number, such as `20.00`, `$1'000` or `NaN`.
pub(super) fn reads_as_number(text: &str) -> bool {
    // Arbitrary bytes usually include a control character, or a letter beyond ASCII.
    let is_typed = |character: char| {
        let is_sign = !character.is_control() && !character.is_alphabetic();
        is_sign || character.is_ascii_alphabetic() || character.is_ascii_whitespace()
    };
    let has_digit = text.bytes().any(|byte| byte.is_ascii_digit());
    (has_digit && text.chars().all(is_typed)) || text.trim().parse::<f64>().is_ok()
}

/// Returns the JSON of a string, with a `\u` escape for each character.
pub(super) fn escaped(text: &str) -> String {
    let escapes: Vec<_> = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
    format!("\"{}\"", escapes.concat())
}

/// Compact JSON text that is being written.
#[derive(Default)]
pub(super) struct JsonText(Vec<u8>);

impl JsonText {
    /// Appends text that is JSON already.
    pub fn push(&mut self, text: &str) {
        self.0.extend_from_slice(text.as_bytes());
    }

    /// Appends a string, an integer or a boolean.
    pub fn print(&mut self, value: impl Serialize) {
        serde_json::to_writer(&mut self.0, &value).expect("a scalar can be written to memory");
    }

    /// Appends the shortest text from which [`Document::to_float`] returns `number`.
    pub fn print_float(&mut self, number: impl Serialize + Into<f64> + Copy) {
        match number.into() {
            f64::INFINITY => self.print("Infinity"),
            f64::NEG_INFINITY => self.print("-Infinity"),
            wide if wide.is_nan() => self.print("NaN"),
            _ => self.print(number),
        }
    }

    /// Returns the size of the text in bytes.
    pub const fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns the text from the byte `start` on.
    pub fn since(&self, start: usize) -> &[u8] {
        &self.0[start..]
    }

    /// Makes the value that begins at the byte `start` the member `name` of an object.
    pub fn wrap(&mut self, start: usize, name: &str) {
        let value = self.0.split_off(start);
        self.push("{");
        self.start_member(name);
        self.0.extend(value);
        self.push("}");
    }

    /// Appends a comma, unless an array or an object has just been opened.
    pub fn start_item(&mut self) {
        if !matches!(self.0.last(), Some(b'[' | b'{')) {
            self.push(",");
        }
    }

    /// Appends everything that precedes the value of a member.
    pub fn start_member(&mut self, name: &str) {
        self.start_item();
        self.print(name);
        self.push(":");
    }

    /// Errors: the text exceeds [`PAYLOAD_SIZE_MAX`].
    pub fn check_size(&self) -> Result<(), Fault> {
        if self.0.len() > PAYLOAD_SIZE_MAX {
            return Err(Fault::limit(format!("as JSON it has more than {PAYLOAD_SIZE_MAX} bytes")));
        }
        Ok(())
    }

    /// Errors: as for [`Self::check_size`].
    pub fn finish(self) -> Result<String, Fault> {
        self.check_size()?;
        String::from_utf8(self.0).map_err(Fault::new)
    }
}

/// The way in which a text is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// See [`Document::parse`].
    Strict,
    /// See [`Document::parse_avro_data`].
    AvroData,
    /// See [`Document::parse_lenient`].
    Lenient,
}

/// Keeps one member for each name: at the position of the first, with the value of the last.
fn keep_last_values(members: Vec<Member>) -> Vec<Member> {
    let names: Vec<String> = members.iter().map(|(name, _)| name.clone()).collect();
    let mut last_values = BTreeMap::new();
    last_values.extend(members);
    names.iter().filter_map(|name| last_values.remove_entry(name)).collect()
}

/// A reader of text whose syntax `serde_json` has checked.
struct Reader<'a> {
    rest: &'a str,
    mode: Mode,
    depth_max: usize,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Document, Fault> {
        if depth > self.depth_max {
            return Err(Fault::limit(format!("it is nested more than {} levels deep", self.depth_max)));
        }

        if self.skip('[') {
            return self.items(depth + 1).map(Document::Array);
        }
        if self.skip('{') {
            return self.members(depth + 1).map(Document::Object);
        }
        if self.rest.starts_with('"') {
            return self.string_value();
        }

        // The syntax is valid, so anything else is a word or a number, which ends before the next
        // punctuation.
        let (word, rest) = self.rest.split_at(self.rest.find([',', ']', '}']).unwrap_or(self.rest.len()));
        self.rest = rest;
        Ok(match word.trim_ascii_end() {
            "null" => Document::Null,
            "true" => Document::Bool(true),
            "false" => Document::Bool(false),
            number => Document::Number(number.to_owned()),
        })
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Document>, Fault> {
        let mut items = Vec::new();
        while !self.skip(']') {
            items.push(self.value(depth)?);
            self.skip(',');
        }
        Ok(items)
    }

    fn members(&mut self, depth: usize) -> Result<Vec<Member>, Fault> {
        let mut members = Vec::new();
        while !self.skip('}') {
            let name = self.string()?;
            self.skip(':');
            members.push((name, self.value(depth)?));
            self.skip(',');
        }

        let mut names = BTreeSet::new();
        let repeated = members.iter().map(|(name, _)| name).find(|name| !names.insert(*name)).cloned();
        match (repeated, self.mode) {
            (None, _) => Ok(members),
            (Some(_), Mode::Lenient) => Ok(keep_last_values(members)),
            (Some(name), Mode::Strict | Mode::AvroData) => {
                Err(Fault::new(format!("an object has two values for {name:?}")))
            }
        }
    }

    fn string_value(&mut self) -> Result<Document, Fault> {
        let size_before = self.rest.len();
        let text = self.string()?;

        // No other spelling of a character is as long as its `\u` escape.
        let escaped_size = r#""""#.len() + r"\u0000".len() * text.encode_utf16().count();
        let is_escaped = size_before - self.rest.len() == escaped_size;

        if self.mode == Mode::AvroData && is_escaped && reads_as_number(&text) {
            return Ok(Document::EscapedNumber(text));
        }
        Ok(Document::String(text))
    }

    /// Errors: the string has half of a surrogate pair, which the check of the syntax allows.
    fn string(&mut self) -> Result<String, Fault> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let Some(Ok(string)) = strings.next() else {
            return Err(Fault::new("a string is not valid Unicode"));
        };

        self.rest = &self.rest[strings.byte_offset()..];
        Ok(string)
    }

    /// Skips white space, and then `symbol`. Returns `false` if something else follows.
    fn skip(&mut self, symbol: char) -> bool {
        self.rest = self.rest.trim_ascii_start();
        let Some(rest) = self.rest.strip_prefix(symbol) else { return false };

        self.rest = rest;
        true
    }
}
