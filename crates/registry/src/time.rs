//! Dates and times in the fields of records, as RFC 3339 text. All numbers are nanoseconds.
//!
//! Nothing is rounded: a leap second and a digit below a nanosecond make a text invalid.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};

pub(crate) const SECOND: i128 = 1_000_000_000;
pub(crate) const DAY: i128 = 86_400 * SECOND;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// A date and a time, as they were written.
#[derive(Clone, Copy)]
pub(crate) struct WrittenTime {
    /// Time since 1970-01-01T00:00 on the same clock.
    pub local: i128,
    /// Offset of that clock from UTC, if the text has one.
    pub offset: Option<i128>,
}

impl WrittenTime {
    /// Parses `2026-01-31T08:00:00.5+01:00`, in which the time, its seconds and its offset are optional.
    pub fn parse(text: &str) -> Option<Self> {
        let (date, rest) = text.split_at_checked("2026-01-31".len())?;
        let midnight = parse_date(date)?;
        if rest.is_empty() {
            return Some(Self { local: midnight, offset: None });
        }

        let clock = rest.strip_prefix(['T', 't', ' '])?;
        let (time, zone) = clock.split_at(clock.find(['Z', 'z', '+', '-']).unwrap_or(clock.len()));
        let offset = match zone.split_at_checked(1) {
            None => None,
            Some(("Z" | "z", "")) => Some(0),
            Some(("+", amount)) => Some(parse_offset(amount)?),
            Some(("-", amount)) => Some(-parse_offset(amount)?),
            Some(_) => return None,
        };
        Some(Self { local: midnight + parse_time_of_day(time)?, offset })
    }

    /// Returns the Unix time. A text without an offset is in UTC.
    pub fn instant(self) -> i128 {
        self.local - self.offset.unwrap_or(0)
    }
}

/// Parses `2026-01-31` into the time from 1970 to its start.
pub(crate) fn parse_date(text: &str) -> Option<i128> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;

    let date = Date::new(digits(year, 4)? as i16, digits(month, 2)? as i8, digits(day, 2)? as i8).ok()?;
    Some(date.to_datetime(Time::midnight()).duration_since(EPOCH).as_nanos())
}

/// Parses `08:00`, `08:00:00` or `08:00:00.5` into the time since midnight.
pub(crate) fn parse_time_of_day(text: &str) -> Option<i128> {
    let (hour, rest) = text.split_once(':')?;
    let (minute, seconds) = rest.split_once(':').unwrap_or((rest, "00"));
    let (second, fraction) = seconds.split_once('.').unwrap_or((seconds, "0"));
    if fraction.len() > 9 {
        return None;
    }

    let nanoseconds = digits(fraction, fraction.len())? * 10_i32.pow(9 - fraction.len() as u32);
    let time =
        Time::new(digits(hour, 2)? as i8, digits(minute, 2)? as i8, digits(second, 2)? as i8, nanoseconds);
    Some(time.ok()?.duration_since(Time::midnight()).as_nanos())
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

/// Parses `01:00`, `0100` or `01`.
fn parse_offset(text: &str) -> Option<i128> {
    let (hours, rest) = text.split_at_checked(2)?;
    let hours = digits(hours, 2)?;
    let minutes = if rest.is_empty() { 0 } else { digits(rest.strip_prefix(':').unwrap_or(rest), 2)? };
    if hours >= 24 || minutes >= 60 {
        return None;
    }

    Some(i128::from(hours * 60 + minutes) * 60 * SECOND)
}

/// Parses exactly `count` digits.
fn digits(text: &str, count: usize) -> Option<i32> {
    if text.len() != count || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}
