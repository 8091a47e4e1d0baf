//! Avro's logical types as people write them. Source: Apache Avro specification 1.12, "Logical Types".
//!
//! A stored value without such a form, such as a time after the year 9999, is shown as its underlying type.

use num_bigint::{BigInt, Sign};

use super::Node;
use crate::decimal::Decimal;
use crate::schema::document::Document;
use crate::schema::{Fault, read_zigzag, take, write_zigzag};
use crate::time::{self, DAY, WrittenTime};

/// Maximum number of digits, and of bytes, of a decimal that is converted. The time for that is quadratic.
const DECIMAL_LENGTH_MAX: usize = 1_000;
/// The parts of a duration in their stored order. Each is a little-endian `u32`.
const DURATION_PARTS: [&str; 3] = ["months", "days", "milliseconds"];

/// A logical type that has its own JSON form.
#[derive(Clone, Copy)]
pub(super) enum Logical {
    Time(TimeType),
    Binary(BinaryType),
    /// A UUID that is stored as a string.
    UuidText,
}

/// A logical type of an int or a long. The number is the count of digits of a second's fraction.
#[derive(Clone, Copy)]
pub(super) enum TimeType {
    Date,
    TimeOfDay(u32),
    Timestamp(u32),
    LocalTimestamp(u32),
}

/// A logical type of bytes or a fixed.
#[derive(Clone, Copy)]
pub(super) enum BinaryType {
    /// `size` is that of the fixed, or 0 for bytes.
    Decimal {
        precision: usize,
        scale: usize,
        size: usize,
    },
    /// A decimal that is stored with its own scale.
    BigDecimal,
    Uuid,
    Duration,
}

impl Logical {
    /// Returns the logical type in the definition `object` of `node`. An unknown or invalid one is ignored,
    /// as the specification requires.
    pub fn parse(node: &Node, object: &Document) -> Option<Self> {
        let Document::String(name) = object.get("logicalType")? else { return None };

        Some(match (name.as_str(), node) {
            ("date", Node::Int) => Self::Time(TimeType::Date),
            ("time-millis", Node::Int) => Self::Time(TimeType::TimeOfDay(3)),
            ("time-micros", Node::Long) => Self::Time(TimeType::TimeOfDay(6)),
            ("timestamp-millis", Node::Long) => Self::Time(TimeType::Timestamp(3)),
            ("timestamp-micros", Node::Long) => Self::Time(TimeType::Timestamp(6)),
            ("timestamp-nanos", Node::Long) => Self::Time(TimeType::Timestamp(9)),
            ("local-timestamp-millis", Node::Long) => Self::Time(TimeType::LocalTimestamp(3)),
            ("local-timestamp-micros", Node::Long) => Self::Time(TimeType::LocalTimestamp(6)),
            ("local-timestamp-nanos", Node::Long) => Self::Time(TimeType::LocalTimestamp(9)),
            ("decimal", Node::Bytes) => Self::Binary(BinaryType::decimal(object, 0)?),
            ("decimal", Node::Fixed { size, .. }) => Self::Binary(BinaryType::decimal(object, *size)?),
            ("big-decimal", Node::Bytes) => Self::Binary(BinaryType::BigDecimal),
            ("uuid", Node::Fixed { size: 16, .. }) => Self::Binary(BinaryType::Uuid),
            ("uuid", Node::String) => Self::UuidText,
            ("duration", Node::Fixed { size: 12, .. }) => Self::Binary(BinaryType::Duration),
            _ => return None,
        })
    }
}

impl TimeType {
    /// Returns the text of a stored number, if it has one.
    pub fn format(self, number: i64) -> Option<String> {
        let nanoseconds = i128::from(number) * self.unit();
        match self {
            Self::Date => time::format_date(nanoseconds),
            Self::TimeOfDay(digit_count) => time::format_time_of_day(nanoseconds, digit_count),
            Self::Timestamp(digit_count) => Some(time::format_date_time(nanoseconds, digit_count)? + "Z"),
            Self::LocalTimestamp(digit_count) => time::format_date_time(nanoseconds, digit_count),
        }
    }

    /// Returns the number to store. Errors: the text is malformed, or the type cannot hold it exactly.
    pub fn parse(self, text: &str) -> Result<i64, Fault> {
        let (parsed, expected) = match self {
            Self::Date => (time::parse_date(text), "a date such as 2026-01-31"),
            Self::TimeOfDay(_) => (time::parse_time_of_day(text), "a time of day such as 08:00:00"),
            Self::Timestamp(_) => {
                (WrittenTime::parse(text).map(WrittenTime::instant), "a time such as 2026-01-31T08:00:00Z")
            }
            Self::LocalTimestamp(_) => {
                let local = WrittenTime::parse(text).filter(|written| written.offset.is_none());
                (local.map(WrittenTime::instant), "a time without an offset, such as 2026-01-31T08:00:00")
            }
        };
        let nanoseconds = parsed.ok_or_else(|| Fault::new(format!("`{text}` is not {expected}")))?;

        if nanoseconds % self.unit() != 0 {
            return Err(Fault::new(format!(
                "`{text}` has more digits after the point than its type: round it"
            )));
        }
        i64::try_from(nanoseconds / self.unit())
            .map_err(|_| Fault::new(format!("`{text}` is outside the range of its type")))
    }

    /// Returns the nanoseconds that a stored 1 stands for.
    pub const fn unit(self) -> i128 {
        match self {
            Self::Date => DAY,
            Self::TimeOfDay(count) | Self::Timestamp(count) | Self::LocalTimestamp(count) => {
                time::unit(count)
            }
        }
    }
}

impl BinaryType {
    /// Returns the decimal that `object` defines, or `None` if its precision, its scale or its size is
    /// invalid.
    fn decimal(object: &Document, size: usize) -> Option<Self> {
        let precision = integer::<usize>(object.get("precision")?)?.min(DECIMAL_LENGTH_MAX);
        let scale = object.get("scale").map_or(Some(0), integer)?;

        let is_valid = precision > 0 && scale <= precision && size <= DECIMAL_LENGTH_MAX;
        if is_valid { Some(Self::Decimal { precision, scale, size }) } else { None }
    }

    pub const fn is_decimal(self) -> bool {
        matches!(self, Self::Decimal { .. } | Self::BigDecimal)
    }

    /// Returns `true` if this is a decimal, and `bytes` have its size and are within its precision.
    pub fn is_valid_decimal(self, bytes: &[u8]) -> bool {
        match self {
            Self::Decimal { size, .. } if size != 0 && size != bytes.len() => false,
            Self::Decimal { precision, .. } => {
                format_decimal(bytes, 0).is_some_and(|text| text.trim_start_matches('-').len() <= precision)
            }
            Self::BigDecimal => format_big_decimal(bytes).is_some(),
            Self::Uuid | Self::Duration => false,
        }
    }

    /// Returns the JSON text of stored bytes, if they have one. A decimal has quotes, because most readers of
    /// JSON would round a number.
    pub fn format(self, bytes: &[u8]) -> Option<String> {
        let text = match self {
            Self::Decimal { scale, .. } => format_decimal(bytes, scale as i64)?,
            Self::BigDecimal => format_big_decimal(bytes)?,
            Self::Uuid => format_uuid(u128::from_be_bytes(bytes.try_into().ok()?)),
            Self::Duration => return Some(format_duration(bytes)),
        };
        Some(format!("\"{text}\""))
    }

    /// Returns the bytes to store. Errors: the value is malformed, or the type cannot hold it exactly.
    pub fn parse(self, value: &Document) -> Result<Vec<u8>, Fault> {
        match (self, value) {
            (Self::Decimal { precision, scale, size }, Document::Number(text) | Document::String(text)) => {
                parse_decimal(text, precision, scale, size).ok_or_else(|| {
                    let whole = precision - scale;
                    Fault::new(format!(
                        "`{text}` is not a decimal with at most {whole} digits before the point and {scale} after"
                    ))
                })
            }
            (Self::BigDecimal, Document::Number(text) | Document::String(text)) => parse_big_decimal(text)
                .ok_or_else(|| value.mismatch(&format!("a decimal of at most {DECIMAL_LENGTH_MAX} digits"))),
            (Self::Decimal { .. } | Self::BigDecimal, _) => Err(value.mismatch("a decimal")),
            (Self::Uuid, _) => parse_uuid(value).ok_or_else(|| value.mismatch("a UUID")),
            (Self::Duration, _) => parse_duration(value)
                .ok_or_else(|| value.mismatch("whole numbers of `months`, `days` and `milliseconds`")),
        }
    }
}

/// Returns a JSON number whose value is an integer in the range of `T`.
pub(super) fn integer<T: TryFrom<i128>>(value: &Document) -> Option<T> {
    let Document::Number(text) = value else { return None };
    Decimal::parse(text)?.to_integer(0)
}

/// Returns the text of a big-endian number in two's complement × 10^-`scale`, unless it is too long.
pub(in crate::schema) fn format_decimal(bytes: &[u8], scale: i64) -> Option<String> {
    if bytes.len() > DECIMAL_LENGTH_MAX {
        return None;
    }

    // A negative or a huge scale is written as an exponent.
    let unscaled = BigInt::from_signed_bytes_be(bytes);
    let Ok(fraction_length @ ..=DECIMAL_LENGTH_MAX) = usize::try_from(scale) else {
        return Some(format!("{unscaled}e{}", -scale));
    };

    // Leading zeros make sure that a digit precedes the point, as in `0.05`.
    let digits = format!("{:01$}", unscaled.magnitude(), fraction_length + 1);
    let (whole, fraction) = digits.split_at(digits.len() - fraction_length);
    let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
    let point = if fraction.is_empty() { "" } else { "." };
    Some([sign, whole, point, fraction].concat())
}

/// Returns the unscaled number in big-endian two's complement, extended to at least `size` bytes.
fn parse_decimal(text: &str, precision: usize, scale: usize, size: usize) -> Option<Vec<u8>> {
    let unscaled: BigInt = Decimal::parse(text)?.unscaled(scale as i64, precision)?.parse().ok()?;
    let bytes = unscaled.to_signed_bytes_be();

    let sign = if unscaled.sign() == Sign::Minus { 0xff } else { 0 };
    Some([vec![sign; size.saturating_sub(bytes.len())], bytes].concat())
}

/// Reads the unscaled number as Avro's bytes, and then the scale as an int.
fn format_big_decimal(mut bytes: &[u8]) -> Option<String> {
    let size = usize::try_from(read_zigzag(&mut bytes).ok()?).ok()?;
    let unscaled = take(&mut bytes, size).ok()?;
    let scale = i32::try_from(read_zigzag(&mut bytes).ok()?).ok()?;

    if bytes.is_empty() { format_decimal(unscaled, scale.into()) } else { None }
}

fn parse_big_decimal(text: &str) -> Option<Vec<u8>> {
    let decimal = Decimal::parse(text)?;
    let scale = i32::try_from(decimal.scale()).ok()?;
    let unscaled: BigInt = decimal.unscaled(scale.into(), DECIMAL_LENGTH_MAX)?.parse().ok()?;
    let bytes = unscaled.to_signed_bytes_be();

    let mut out = Vec::new();
    write_zigzag(bytes.len() as i64, &mut out);
    out.extend(bytes);
    write_zigzag(scale.into(), &mut out);
    Some(out)
}

fn format_uuid(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn parse_uuid(value: &Document) -> Option<Vec<u8>> {
    let Document::String(text) = value else { return None };
    let uuid = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;

    // The parser above also accepts other lengths and places of the hyphens.
    if format_uuid(uuid).eq_ignore_ascii_case(text) { Some(uuid.to_be_bytes().to_vec()) } else { None }
}

fn format_duration(bytes: &[u8]) -> String {
    let (parts, _) = bytes.as_chunks();
    let members = DURATION_PARTS
        .iter()
        .zip(parts)
        .map(|(name, part)| format!("\"{name}\":{}", u32::from_le_bytes(*part)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

/// Returns the bytes of an object with some of the parts. The others are zero.
fn parse_duration(value: &Document) -> Option<Vec<u8>> {
    let Document::Object(members) = value else { return None };

    let mut parts = [0_u32; DURATION_PARTS.len()];
    for (name, member) in members {
        let index = DURATION_PARTS.iter().position(|part| part == name)?;
        parts[index] = integer(member)?;
    }
    Some(parts.map(u32::to_le_bytes).concat())
}
