//! The messages of the package `google.protobuf` that have a JSON form of their own.
//!
//! Source: <https://protobuf.dev/programming-guides/json/>.

use prost_reflect::{DescriptorPool, MessageDescriptor};

use crate::decimal::Decimal;
use crate::time::{self, SECOND, WrittenTime};

/// The enum whose only value is JSON's null.
pub(super) const NULL_VALUE: &str = "google.protobuf.NullValue";
/// The member of an `Any` that has its type's URL.
pub(super) const TYPE_MEMBER: &str = "@type";
/// The member of an `Any` that has its content in base64, if that cannot be decoded. It is Ottla's own.
pub(super) const BYTES_MEMBER: &str = "@bytes";
/// Maximum length of a `Duration`, which is 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

/// The JSON form of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// An object with the message's fields.
    Object,
    /// The value of the only field, which has the number 1.
    Wrapper,
    /// Any JSON value.
    Value,
    Any,
    Timestamp,
    Duration,
    FieldMask,
}

impl Form {
    pub fn of(message: &MessageDescriptor) -> Self {
        match message.full_name().strip_prefix("google.protobuf.").unwrap_or_default() {
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
            | "BoolValue" | "StringValue" | "BytesValue" | "Struct" | "ListValue" => Self::Wrapper,
            "Value" => Self::Value,
            "Any" => Self::Any,
            "Timestamp" => Self::Timestamp,
            "Duration" => Self::Duration,
            "FieldMask" => Self::FieldMask,
            _ => Self::Object,
        }
    }
}

/// Returns the type that the `url` of an `Any` names, from the schema's `pool` or the well-known types.
pub(super) fn content_type(pool: &DescriptorPool, url: &str) -> Option<MessageDescriptor> {
    let name = url.rsplit('/').next()?;
    pool.get_message_by_name(name).or_else(|| DescriptorPool::global().get_message_by_name(name))
}

/// The fields 1 and 2 of a `Timestamp` or a `Duration`.
#[derive(Clone, Copy)]
pub(super) struct TimeFields {
    pub seconds: i64,
    pub nanos: i32,
}

impl TimeFields {
    pub fn parse_timestamp(text: &str) -> Option<Self> {
        let instant = WrittenTime::parse(text)?.instant();
        let seconds = i64::try_from(instant.div_euclid(SECOND)).ok()?;

        let fields = Self { seconds, nanos: instant.rem_euclid(SECOND) as i32 };
        if fields.format_timestamp().is_some() { Some(fields) } else { None }
    }

    pub fn parse_duration(text: &str) -> Option<Self> {
        let length: i128 = Decimal::parse(text.strip_suffix('s')?)?.to_integer(9)?;
        let seconds = i64::try_from(length / SECOND).ok()?;

        let fields = Self { seconds, nanos: (length % SECOND) as i32 };
        if fields.is_duration() { Some(fields) } else { None }
    }

    /// Returns `None` if a field is out of range.
    pub fn format_timestamp(self) -> Option<String> {
        if !(0..SECOND).contains(&i128::from(self.nanos)) {
            return None;
        }
        Some(time::format_date_time(self.total_nanos(), self.digit_count())? + "Z")
    }

    /// Returns `None` if a field is out of range, or their signs differ.
    pub fn format_duration(self) -> Option<String> {
        if !self.is_duration() {
            return None;
        }

        let sign = if self.total_nanos() < 0 { "-" } else { "" };
        let fraction = time::format_fraction(self.total_nanos().abs(), self.digit_count());
        Some(format!("{sign}{}{fraction}s", self.seconds.abs()))
    }

    fn is_duration(self) -> bool {
        self.seconds.unsigned_abs() <= DURATION_SECONDS_MAX
            && self.total_nanos() % SECOND == i128::from(self.nanos)
    }

    fn total_nanos(self) -> i128 {
        i128::from(self.seconds) * SECOND + i128::from(self.nanos)
    }

    /// Returns the fewest of 0, 3, 6 or 9 digits after the point that keep the time exact.
    fn digit_count(self) -> u32 {
        [0, 3, 6].into_iter().find(|count| i128::from(self.nanos) % time::unit(*count) == 0).unwrap_or(9)
    }
}

/// Returns the paths of a `FieldMask` such as `user.displayName,photo`, in snake case.
pub(super) fn parse_field_mask(text: &str) -> Vec<String> {
    let mut snake_case = String::new();
    for character in text.chars() {
        if character.is_ascii_uppercase() {
            snake_case.push('_');
        }
        snake_case.push(character.to_ascii_lowercase());
    }
    snake_case.split_terminator(',').map(str::to_owned).collect()
}

/// Returns the text of a `FieldMask`, or `None` if that would stand for other paths, as for `line_1`.
pub(super) fn format_field_mask(paths: &[&str]) -> Option<String> {
    let snake_case = paths.join(",");
    let mut characters = snake_case.chars();
    let mut text = String::new();
    while let Some(character) = characters.next() {
        text.push(if character == '_' { characters.next()?.to_ascii_uppercase() } else { character });
    }

    if parse_field_mask(&text) == paths { Some(text) } else { None }
}
