//! Payloads in the form that the validator takes, in which a number has 64 bits.

use serde_json::{Map, Value};

use super::value::{parse_document, replace_non_finite};
use crate::decimal::Decimal;
use crate::schema::Fault;
use crate::schema::document::Document;

/// Magnitude from which the validator's division of doubles may be wrong for integers.
pub(super) const LARGE_INTEGER_MIN: f64 = (1_u64 << 52) as f64;
/// The number that stands for Python's `NaN`: a fraction that no real payload is likely to have.
pub(super) const NAN_STAND_IN: f64 = 1.234_567_890_123e-300;

/// The loss when the validator reads a number, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    None,
    /// Only the notation: `1.0` becomes an integer, which it is not for Java's validator.
    Notation,
    /// A large integer keeps its identity, but is rounded for bounds and for `multipleOf`.
    Arithmetic,
    /// The number becomes equal to others.
    Digits,
    /// `NaN` becomes [`NAN_STAND_IN`]. In Python it is within every bound.
    NotANumber,
}

pub(super) struct Payload {
    pub value: Value,
    /// The greatest loss among its numbers.
    pub loss: Loss,
    /// `true` if all strings and names are ASCII without control characters.
    pub is_printable_ascii: bool,
}

impl Payload {
    /// Errors: the text is not JSON, apart from Python's `NaN` and `Infinity`, or exceeds a limit.
    pub fn parse(text: &[u8]) -> Result<Self, Fault> {
        let document = parse_document(text).or_else(|fault| {
            let Ok(text) = str::from_utf8(text) else { return Err(fault) };
            parse_document(replace_non_finite(text, stand_in).as_bytes())
        })?;

        let mut payload = Self { value: Value::Null, loss: Loss::None, is_printable_ascii: true };
        payload.value = payload.convert(document);
        Ok(payload)
    }

    fn convert(&mut self, document: Document) -> Value {
        match document {
            Document::Null => Value::Null,
            Document::Bool(flag) => flag.into(),
            Document::Number(text) => {
                let (number, loss) = round(&text);
                self.loss = self.loss.max(loss);
                number
            }
            Document::String(text) => {
                self.is_printable_ascii &= is_printable_ascii(&text);
                text.into()
            }
            Document::Array(items) => items.into_iter().map(|item| self.convert(item)).collect(),
            Document::Object(members) => {
                let mut converted = Map::new();
                for (name, value) in members {
                    self.is_printable_ascii &= is_printable_ascii(&name);
                    converted.insert(name, self.convert(value));
                }
                converted.into()
            }
        }
    }
}

/// Returns a number of JSON for `NaN`, `Infinity` or `-Infinity`. It has spaces around it, so that a
/// malformed text such as `1NaN` does not become a number.
fn stand_in(token: &str) -> String {
    match token {
        "NaN" => format!(" {NAN_STAND_IN:e} "),
        "Infinity" => " 1e999 ".to_owned(),
        _ => " -1e999 ".to_owned(),
    }
}

fn is_printable_ascii(text: &str) -> bool {
    text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

/// Returns the nearest value of a JSON number. Unlike the rounding of `serde_json`, this never reverses the
/// order of two numbers, so a number that is within an inclusive bound stays within it.
fn round(text: &str) -> (Value, Loss) {
    let nearest: f64 = text.parse().expect("Rust parses every number of JSON");
    if nearest.to_bits() == NAN_STAND_IN.to_bits() {
        return (nearest.into(), Loss::NotANumber);
    }

    let double = nearest.clamp(f64::MIN, f64::MAX);
    let is_large = double.abs() >= LARGE_INTEGER_MIN;

    // An integer of 64 bits is kept exactly.
    if let Some(integer) = text.parse().ok().and_then(serde_json::Number::from_i128) {
        return (integer.into(), if is_large { Loss::Arithmetic } else { Loss::None });
    }

    // Any other number becomes a double, which keeps it only if its shortest text has the same value.
    let is_preserved = match (Decimal::parse(text), Decimal::parse(&format!("{double:e}"))) {
        (Some(written), Some(printed)) => written.compare(&printed).is_eq(),
        _ => false,
    };
    let loss = if is_large || !is_preserved {
        Loss::Digits
    } else if double.fract() == 0.0 {
        Loss::Notation
    } else {
        Loss::None
    };
    (double.into(), loss)
}
