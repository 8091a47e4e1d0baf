//! Filters on the fields of records, for the console and `ottla consume`.
//!
//! ```text
//! value.customer.country = DE and (value.total > 100 or not headers.retry)
//! ```
//!
//! Any user of the console can send a filter. Its size is therefore bounded, and each condition reads a key
//! or a value once, without building a tree.

pub(crate) mod lookup;
mod parse;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::str::FromStr;

use self::parse::Parser;
use crate::decimal::Decimal;
use crate::time::{self, WrittenTime};

/// Number of bytes of a field that `contains` copies at a time.
const WINDOW_SIZE: usize = 64 << 10;
/// Maximum size in bytes of a field that counts as a number. No decoded decimal is longer.
const NUMBER_SIZE_MAX: usize = 4 << 10;

/// The parts of a record that a [`FieldPath`] can select.
#[derive(Clone, Copy)]
pub struct Fields<'a> {
    /// The partition's index.
    pub partition: i32,
    /// The record's offset in its partition.
    pub offset: i64,
    /// Unix time in milliseconds.
    pub timestamp: i64,
    /// The key as JSON if it has been decoded, and otherwise its bytes.
    pub key: Option<&'a [u8]>,
    /// The value, in the same form.
    pub value: Option<&'a [u8]>,
    /// Returns the value of the last header with a name.
    pub header: &'a dyn Fn(&str) -> Option<&'a [u8]>,
}

/// A condition on the fields of a record. It is parsed from at most 1,000 bytes with 16 comparisons.
#[derive(Clone, Debug)]
pub struct FieldFilter(Condition);

/// The name of a field, such as `value.items[0].sku` or `headers.trace-id`.
#[derive(Clone, Debug)]
pub struct FieldPath {
    text: String,
    source: Source,
}

#[derive(Clone, Debug)]
enum Source {
    Partition,
    Offset,
    Timestamp,
    /// The key, and the names or indexes that lead into its JSON.
    Key(Vec<String>),
    Value(Vec<String>),
    Header(String),
}

#[derive(Clone, Debug)]
enum Condition {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    /// The field exists, and is not null.
    Exists(FieldPath),
    /// The field contains the text, which is in lower case.
    Contains(FieldPath, String),
    /// The order of the field and the literal is one of those listed.
    Compares(FieldPath, &'static [Ordering], Literal),
}

#[derive(Clone, Debug)]
enum Literal {
    /// A number without quotes.
    Number(Decimal),
    /// A date or a time as Unix time in milliseconds, and its text.
    Time(Decimal, String),
    /// Nanoseconds since midnight, and their text.
    TimeOfDay(i128, String),
    Text(String),
}

impl FieldFilter {
    /// Returns `true` if `record` meets the condition.
    #[must_use]
    pub fn matches(&self, record: &Fields<'_>) -> bool {
        self.0.holds(record)
    }
}

impl FromStr for FieldFilter {
    /// The mistake, and its position.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Parser::new(text)?.filter().map(Self)
    }
}

impl FieldPath {
    /// Parses a comma-separated list of at most 1,000 bytes, which may be empty.
    ///
    /// Errors: the mistake, and its position.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        Parser::new(text)?.paths()
    }

    /// Returns the path as it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the field, or `None` if it is missing or null. A JSON string loses its quotes and escapes, and
    /// other JSON is returned as it is.
    #[must_use]
    pub fn get<'a>(&self, record: &Fields<'a>) -> Option<Cow<'a, [u8]>> {
        let digits = |number: i64| Some(number.to_string().into_bytes().into());
        match &self.source {
            Source::Partition => digits(record.partition.into()),
            Source::Offset => digits(record.offset),
            Source::Timestamp => digits(record.timestamp),
            Source::Key(steps) => lookup::find(record.key?, steps),
            Source::Value(steps) => lookup::find(record.value?, steps),
            Source::Header(name) => (record.header)(name).map(Cow::Borrowed),
        }
    }
}

impl Condition {
    fn holds(&self, record: &Fields<'_>) -> bool {
        match self {
            Self::Any(conditions) => conditions.iter().any(|condition| condition.holds(record)),
            Self::All(conditions) => conditions.iter().all(|condition| condition.holds(record)),
            Self::Not(condition) => !condition.holds(record),
            Self::Exists(path) => path.get(record).is_some(),
            Self::Contains(path, text) => path.get(record).is_some_and(|field| contains(&field, text)),
            Self::Compares(path, accepted, literal) => {
                let order = path.get(record).and_then(|field| literal.order_of(&field));
                order.is_some_and(|order| accepted.contains(&order))
            }
        }
    }
}

/// Returns `true` if `field` in lower case contains `text`. To bound the memory, it copies one window of
/// `field` at a time. The windows overlap by the length of `text`, so that no match is divided.
fn contains(field: &[u8], text: &str) -> bool {
    if text.is_empty() {
        return true;
    }

    (0..field.len()).step_by(WINDOW_SIZE).any(|start| {
        let end = field.len().min(start + WINDOW_SIZE + text.len());
        let window = field[start..end].to_ascii_lowercase();
        window.utf8_chunks().any(|chunk| chunk.valid().contains(text))
    })
}

impl Literal {
    fn from_text(text: String) -> Self {
        if let Some(milliseconds) = unix_milliseconds(&text) {
            return Self::Time(milliseconds, text);
        }
        match time::parse_time_of_day(&text) {
            Some(time) => Self::TimeOfDay(time, text),
            None => Self::Text(text),
        }
    }

    /// Returns the order of `field` relative to the literal, or `None` if they cannot be compared.
    fn order_of(&self, field: &[u8]) -> Option<Ordering> {
        let as_text = |literal: &str| field.cmp(literal.as_bytes());

        match self {
            Self::Number(_) if field == b"Infinity" => Some(Ordering::Greater),
            Self::Number(_) if field == b"-Infinity" => Some(Ordering::Less),
            // A field that does not start like a time or a number has no order. If it were compared as text,
            // every object and every word would be later than any time.
            Self::Time(..) | Self::TimeOfDay(..) if !matches!(field.first(), Some(b'0'..=b'9' | b'-')) => {
                None
            }
            Self::Number(literal) => Some(number_of(field)?.compare(literal)),
            Self::Time(literal, text) => {
                Some(number_of(field).map_or_else(|| as_text(text), |number| number.compare(literal)))
            }
            Self::TimeOfDay(literal, text) => {
                let time = str::from_utf8(field).ok().and_then(time::parse_time_of_day);
                Some(time.map_or_else(|| as_text(text), |time| time.cmp(literal)))
            }
            Self::Text(text) => Some(as_text(text)),
        }
    }
}

/// Returns the value of a number, or the Unix time in milliseconds of a date or a time. Strings count too:
/// headers are text, and decimals have quotes.
fn number_of(field: &[u8]) -> Option<Decimal> {
    if field.len() > NUMBER_SIZE_MAX {
        return None;
    }

    let text = str::from_utf8(field).ok()?;
    Decimal::parse(text).or_else(|| unix_milliseconds(text))
}

fn unix_milliseconds(text: &str) -> Option<Decimal> {
    let nanoseconds = WrittenTime::parse(text)?.instant();
    Decimal::parse(&format!("{nanoseconds}e-6"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDER: &str = r#"{"id": 9007199254740993, "total": 12.50, "long": "70", "paid": true, "note": null,
        "customer": {"name": "Zo\u00eb O'Neil"}, "items": [{"sku": "a"}, {"sku": "b"}],
        "a b": 1, "day": "2026-02-01"}"#;

    fn matches(filter: &str, value: &str) -> bool {
        let header = |name: &str| (name == "trace.id").then_some(&b"7"[..]);
        let key = Some(&b"k-1"[..]);
        let value = Some(value.as_bytes());
        let record = Fields { partition: 2, offset: 17, timestamp: 1_000, key, value, header: &header };
        filter.parse::<FieldFilter>().unwrap().matches(&record)
    }

    #[test]
    fn conditions_select_fields_and_compare_numbers_and_text() {
        for (filter, expected) in [
            ("value.id=9007199254740993", true),
            ("value.id == 9007199254740992", false),
            ("value.total = 12.5 and value.total > 9 and value.total <= 12.5", true),
            ("value.total > '9'", false),
            ("value.long < 100 AND value.paid = true", true),
            (r#"value.customer.name = "Zo\u00eb O'Neil""#, true),
            ("value.customer.name contains NEIL", true),
            ("value.customer.name > 1 or value.customer.name <= 1", false),
            ("value.items[1].sku = b and value.items.0.sku = a and not value.items[2]", true),
            ("value['a b'] = 1 and value.day >= 2026-01-31", true),
            ("value.note = null and value.absent = null and value.id != null", true),
            ("value.note or value.absent or value.id.deeper", false),
            ("value.absent != 1", true),
            ("key = k-1 and headers.trace.id >= 7 and not headers.other", true),
            ("partition = 2 and offset < 18 and timestamp = 1000", true),
            ("key or key.a and key.b", true),
            ("(key or key.a) and key.b", false),
        ] {
            assert_eq!(matches(filter, ORDER), expected, "{filter}");
        }
    }

    #[test]
    fn decimals_and_times_are_compared_by_their_exact_values() {
        for (filter, value) in [
            ("value > 1.234567890123456788", "1.234567890123456789"),
            ("value = 2026-01-01", "2026-01-01T00:00:00.000Z"),
            ("value = '2026-01-01 01:00+01:00'", "2026-01-01T00:00:00.000Z"),
            ("value > 2026-01-01T00:00:00Z", "2026-01-01T00:00:00.000000001Z"),
            ("value = 1767225600000", "2026-01-01T00:00:00.000Z"),
            ("value = 2026-01-01", "1767225600000"),
            ("value > 2026-01-01", "2026-01-02, at noon"),
            ("value = 08:30", "08:30:00.000"),
            ("timestamp = 1970-01-01T00:00:01Z", ""),
        ] {
            assert!(matches(filter, value), "{filter} for {value}");
        }
    }

    #[test]
    fn only_numbers_and_times_are_ordered_as_such() {
        assert!(matches("value > 1e308", "Infinity") && matches("value < -1e308", "-Infinity"));

        assert!(!matches("value > 2026-01-01", r#"{"long":"2020-01-01T00:00:00.000Z"}"#));
        assert!(!matches("value > 2026-01-01", "null"));
        assert!(!matches("value > 1", &"9".repeat(NUMBER_SIZE_MAX + 1)));
    }

    #[test]
    fn mistyped_time_is_refused_unless_it_has_quotes() {
        for word in
            ["2026-1-1", "2026-02-30", "2026-01-01T25:00", "2026/01/31", "1/31/2026", "8:30", "24:00:00"]
        {
            let error = format!("value > {word}").parse::<FieldFilter>().unwrap_err();
            assert!(error.contains("not a valid date or time"), "{word}: {error}");
            assert!(matches(&format!("value = '{word}'"), word), "{word}");
        }

        for word in ["2026-01", "2026-01-31-a", "1234-5678-90", "10.0.0.1:80", "12:34:56:78:90:12"] {
            assert!(matches(&format!("value = {word}"), word), "{word}");
        }
    }

    #[test]
    fn only_valid_json_has_fields_at_any_depth() {
        assert!(!matches("value.a", r#"{"a":1} x"#));
        assert!(matches("value = text", "text") && matches("value = text", r#""text""#));
        let deep = format!(r#"{{"deep":{}{},"a":1}}"#, "[".repeat(100_000), "]".repeat(100_000));
        assert!(matches("value.a = 1 and value.deep[0]", &deep));
    }

    #[test]
    fn invalid_and_oversized_filters_are_explained() {
        for (filter, expected) in [
            ("", "expected a field"),
            ("total > 1", "`value.total`"),
            ("value.", "expected the name of a field at the end"),
            ("value.a =", "expected a number or text"),
            ("value.a =~ b", "at `~ b`"),
            ("value.a = 1&&key", "at `&&key`"),
            ("value.a = two words", "at `words`"),
            ("value.a = 'é", "closing quote"),
            ("value.a < null", "`null`"),
            ("(key", "expected `)`"),
            ("offset.a", "has no fields"),
            ("timestamp > yesterday", "milliseconds"),
            ("offset > 2026-01-01", "with a number"),
            ("headers", "headers.NAME"),
            (&"(".repeat(900), "levels"),
            (&"not ".repeat(200), "levels"),
            (&["key"; 17].join(" or "), "comparisons"),
            (&format!("value{}", ".a".repeat(17)), "levels"),
            (&"x".repeat(1_001), "1000 bytes"),
        ] {
            let error = filter.parse::<FieldFilter>().unwrap_err();
            assert!(error.contains(expected), "{filter}: {error}");
        }
    }

    #[test]
    fn text_is_found_across_windows() {
        for start in WINDOW_SIZE - 4..=WINDOW_SIZE {
            assert!(contains(("x".repeat(start) + "ZOë").as_bytes(), "zoë"), "{start}");
        }
    }
}
