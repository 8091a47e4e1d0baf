//! JSON values with the equality of JSON Schema: numbers by their exact value, and objects in any order.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use regex::bytes::{Captures, Regex};

use crate::decimal::Decimal;
use crate::schema::Fault;
use crate::schema::document::Document;

/// The numbers that stand for Python's `NaN`, `Infinity` and `-Infinity` in a payload, with those names.
const NON_FINITE: [(&str, &str); 3] =
    [("1e-2147483647", "NaN"), ("1e2147483647", "Infinity"), ("-1e2147483647", "-Infinity")];

/// The members of an object.
pub(super) type Members = BTreeMap<String, Json>;

/// A JSON value. It is displayed as compact JSON with sorted names. With `{:#}`, equal numbers have the same
/// notation, because clients and registries change that when they print a schema again.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Json {
    Null,
    Bool(bool),
    Number(Number),
    String(String),
    Array(Vec<Self>),
    Object(Members),
}

impl Json {
    /// Errors: the text is not JSON, or exceeds a limit.
    pub fn parse(text: &[u8]) -> Result<Self, Fault> {
        Self::from_document(parse_document(text)?)
    }

    /// Parses a payload that is to be validated, which may have Python's `NaN` and `Infinity`.
    ///
    /// Errors: as for [`Self::parse`], or an object repeats a name. Consumers differ in which value they
    /// read.
    pub fn parse_payload(text: &[u8]) -> Result<Self, Fault> {
        let document = Document::parse(text).or_else(|fault| {
            let Ok(text) = str::from_utf8(text) else { return Err(fault) };
            Document::parse(&replace_lone_surrogates(replace_non_finite(text, stand_in).as_bytes()))
        })?;
        Self::from_document(document)
    }

    fn from_document(document: Document) -> Result<Self, Fault> {
        Ok(match document {
            Document::Null => Self::Null,
            Document::Bool(flag) => Self::Bool(flag),
            Document::Number(text) => Self::Number(Number::new(text)?),
            Document::String(text) | Document::EscapedNumber(text) => Self::String(text),
            Document::Array(items) => {
                Self::Array(items.into_iter().map(Self::from_document).collect::<Result<_, _>>()?)
            }
            Document::Object(written) => {
                let mut members = Members::new();
                for (name, value) in written {
                    members.insert(name, Self::from_document(value)?);
                }
                Self::Object(members)
            }
        })
    }

    /// Returns the member `name` of an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        if let Self::Object(members) = self { members.get(name) } else { None }
    }

    /// Returns the member `name` of an object, if it is a string.
    pub fn get_str(&self, name: &str) -> Option<&str> {
        if let Some(Self::String(text)) = self.get(name) { Some(text) } else { None }
    }

    /// Returns a short form for a message.
    pub fn summary(&self) -> String {
        match self {
            Self::Array(_) => "an array".to_owned(),
            Self::Object(_) => "an object".to_owned(),
            Self::Number(number) => number.to_string(),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::Value::from(text);
        let separator = |index: usize| if index == 0 { "" } else { "," };

        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(flag) => write!(f, "{flag}"),
            Self::Number(number) if f.alternate() => f.write_str(&number.decimal().canonical_text()),
            Self::Number(number) => f.write_str(&number.0),
            Self::String(text) => write!(f, "{}", quoted(text)),
            Self::Array(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    f.write_str(separator(index))?;
                    fmt::Display::fmt(item, f)?;
                }
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:", separator(index), quoted(name))?;
                    fmt::Display::fmt(value, f)?;
                }
                f.write_str("}")
            }
        }
    }
}

/// A number as it was written. [`Decimal::parse`] accepts the text.
#[derive(Clone)]
pub(super) struct Number(String);

impl Number {
    fn new(text: String) -> Result<Self, Fault> {
        if Decimal::parse(&text).is_none() {
            return Err(Fault::limit("the exponent of a number has more than 32 bits"));
        }
        Ok(Self(text))
    }

    pub fn one() -> Self {
        Self("1".to_owned())
    }

    pub fn is_nan(&self) -> bool {
        self.non_finite_name() == Some("NaN")
    }

    pub fn is_integer(&self) -> bool {
        self.non_finite_name().is_none() && self.decimal().is_integer()
    }

    /// See [`Decimal::is_multiple_of`].
    pub fn is_multiple_of(&self, factor: &Self) -> Option<bool> {
        if self.non_finite_name().is_some() {
            return Some(false);
        }
        self.decimal().is_multiple_of(&factor.decimal())
    }

    /// Returns the nearest double, which may be infinite.
    pub fn to_f64(&self) -> f64 {
        self.0.parse().expect("Rust parses every number of JSON")
    }

    fn non_finite_name(&self) -> Option<&'static str> {
        NON_FINITE.into_iter().find(|(stand_in, _)| *stand_in == self.0).map(|(_, name)| name)
    }

    fn decimal(&self) -> Decimal {
        Decimal::parse(&self.0).expect("the constructor has checked the text")
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.non_finite_name().unwrap_or(&self.0))
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        self.decimal().compare(&other.decimal())
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Number {}

/// Turns `NaN` and `Infinity`, which Python writes, into strings, as Confluent's registry does in a schema.
pub(super) fn quote_non_finite(text: &str) -> Cow<'_, str> {
    replace_non_finite(text, |token| format!("\"{token}\""))
}

/// Returns the number for `NaN`, `Infinity` or `-Infinity`. It has spaces around it, so that a malformed text
/// such as `1NaN` does not become a number.
fn stand_in(token: &str) -> String {
    let found = NON_FINITE.into_iter().find(|(_, name)| *name == token);
    format!(" {} ", found.expect("the table has each token").0)
}

/// Replaces each `NaN`, `Infinity` and `-Infinity` that is not within a string.
fn replace_non_finite(text: &str, replacement: fn(&str) -> String) -> Cow<'_, str> {
    static TOKEN: LazyLock<regex::Regex> = LazyLock::new(|| {
        regex::Regex::new(r#""(?:[^"\\]|\\.)*"|NaN|-?Infinity"#).expect("the pattern is valid")
    });

    if !text.contains("NaN") && !text.contains("Infinity") {
        return Cow::Borrowed(text);
    }

    TOKEN.replace_all(text, |found: &regex::Captures<'_>| {
        let token = &found[0];
        if token.starts_with('"') { token.to_owned() } else { replacement(token) }
    })
}

/// Parses a text as the clients do. Errors: it is not JSON, or exceeds a limit.
pub(super) fn parse_document(text: &[u8]) -> Result<Document, Fault> {
    Document::parse_lenient(text).or_else(|_| Document::parse_lenient(&replace_lone_surrogates(text)))
}

/// Replaces each escape of half a surrogate pair with that of U+FFFD. Java and JavaScript write one for a
/// string that was cut within an emoji. That is valid JSON, but no `String` can hold it.
fn replace_lone_surrogates(text: &[u8]) -> Cow<'_, [u8]> {
    static ESCAPE: LazyLock<Regex> = LazyLock::new(|| {
        let pair = r"\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}";
        let half = r"\\(?-i:u)d[89a-f][0-9a-f]{2}";
        Regex::new(&format!(r"(?i-u){pair}|(?<half>{half})|\\\\")).expect("the pattern is valid")
    });

    ESCAPE.replace_all(text, |escape: &Captures<'_>| match escape.name("half") {
        Some(_) => br"\ufffd".to_vec(),
        None => escape[0].to_vec(),
    })
}
