//! Dates and times as RFC 3339 text, in records and in commands. All numbers are nanoseconds.
//!
//! Nothing is rounded: a leap second and a digit below a nanosecond make a text invalid.

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;

pub(crate) const SECOND: i128 = 1_000_000_000;
pub(crate) const DAY: i128 = 86_400 * SECOND;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// A date and a time, as they were written.
#[derive(Clone, Copy)]
pub struct WrittenTime {
    /// Time since 1970-01-01T00:00 on the same clock.
    pub local: i128,
    /// Offset of that clock from UTC, if the text has one.
    pub offset: Option<i128>,
}

impl WrittenTime {
    /// Parses `2026-01-31T08:00:00.5+01:00`, in which the time, its seconds and its offset are optional.
    pub fn parse(text: &str) -> Option<Self> {
        // The parser also reads forms of ISO 8601 that RFC 3339 lacks: those without hyphens or colons, with
        // a decimal comma, or with an annotation such as `[Europe/Paris]`.
        let clock = text.get("2026-01-31T".len()..).unwrap_or("00:00");
        let is_extended = text.as_bytes().get(4) == Some(&b'-') && clock.as_bytes().get(2) == Some(&b':');
        if !is_extended || text.contains([',', '[']) || is_leap_second(clock) {
            return None;
        }

        let pieces = Pieces::parse(text).ok()?;
        let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
        let offset = pieces.to_numeric_offset().map(|offset| i128::from(offset.seconds()) * SECOND);
        if offset.is_some_and(|offset| offset.abs() >= DAY || offset % (60 * SECOND) != 0) {
            return None;
        }

        Some(Self { local: local.duration_since(EPOCH).as_nanos(), offset })
    }

    /// Returns the Unix time. A text without an offset is in UTC.
    pub fn instant(self) -> i128 {
        self.local - self.offset.unwrap_or(0)
    }
}

/// Parses `2026-01-31` into the time from 1970 to its start.
pub(crate) fn parse_date(text: &str) -> Option<i128> {
    WrittenTime::parse(text).filter(|_| text.len() == "2026-01-31".len()).map(|time| time.local)
}

/// Parses `08:00`, `08:00:00` or `08:00:00.5` into the time since midnight.
pub(crate) fn parse_time_of_day(text: &str) -> Option<i128> {
    // The parser would ignore a date and an offset, and read a number as a time without colons.
    let is_time_alone = text.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte));
    if !is_time_alone || !text.contains(':') || is_leap_second(text) {
        return None;
    }
    Some(text.parse::<Time>().ok()?.duration_since(Time::midnight()).as_nanos())
}

/// Returns `true` if a time of day has the second 60, which the parser would turn into 59.
fn is_leap_second(time: &str) -> bool {
    time.get("08:00".len().."08:00:00".len()) == Some(":60")
}

/// Returns the date at a time since 1970, or `None` outside the years 1 to 9999.
pub(crate) fn format_date(time: i128) -> Option<String> {
    let date = EPOCH.checked_add(SignedDuration::try_from_nanos_i128(time)?).ok()?.date();
    if date.year() >= 1 { Some(date.to_string()) } else { None }
}

/// Returns a time since midnight with `digit_count` digits after the point, or `None` outside a day.
pub(crate) fn format_time_of_day(time: i128, digit_count: u32) -> Option<String> {
    if !(0..DAY).contains(&time) {
        return None;
    }

    let seconds = time / SECOND;
    let fraction = format_fraction(time, digit_count);
    Some(format!("{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60))
}

/// Joins [`format_date`] and [`format_time_of_day`], without an offset.
pub(crate) fn format_date_time(time: i128, digit_count: u32) -> Option<String> {
    Some(format!("{}T{}", format_date(time)?, format_time_of_day(time.rem_euclid(DAY), digit_count)?))
}

/// Returns a point and `digit_count` digits of the fraction of a second, or nothing for no digits.
pub(crate) fn format_fraction(time: i128, digit_count: u32) -> String {
    if digit_count == 0 {
        return String::new();
    }
    format!(".{:01$}", time.rem_euclid(SECOND) / unit(digit_count), digit_count as usize)
}

/// Returns the time that the last of `digit_count` digits after the point stands for. There are at most 9.
pub(crate) const fn unit(digit_count: u32) -> i128 {
    10_i128.pow(9 - digit_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_outside_rfc_3339_are_rejected() {
        let rests = ["T235960Z", "T23:59:60Z", "T08:00+24:00", "T08:00+01:00:30", " 2030", "T08", "T", "Z"];
        for rest in rests.into_iter().chain(["T08:00:00,5", "T08:00Z[u-ca=hebrew]", "[UTC]"]) {
            assert!(WrittenTime::parse(&format!("2016-12-31{rest}")).is_none(), "{rest}");
        }
        for text in ["0800", "08", "T08:00", "08:00+01:00", "23:59:60", "2016-12-31T08:00"] {
            assert_eq!(parse_time_of_day(text), None, "{text}");
        }
        assert_eq!(parse_date("2016-12-31T08:00"), None);
    }
}
