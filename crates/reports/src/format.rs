//! Numbers and times as text. A value that is unknown or not finite becomes a dash.
//!
//! All output has sizes in binary units (KiB, MiB), in which Kafka's defaults are round numbers. The parsers
//! accept the sizes, rates and durations that the formatters print.

mod units;

use jiff::Timestamp;
use ottla_protocol::types::BrokerId;

pub use self::units::{
    config_in_units, config_with_unit, parse_byte_rate, parse_bytes, parse_config, parse_duration,
};

/// The text for an unknown value.
pub const UNKNOWN: &str = "–";

/// Maximum number of partitions that are listed in one line.
const LISTED_PARTITIONS_MAX: usize = 10;

/// Formats an integer exactly: `1,234,567`.
pub fn count(value: impl TryInto<i128>) -> String {
    let Ok(value) = value.try_into() else { return UNKNOWN.into() };
    let digits = value.unsigned_abs().to_string();

    let mut text = String::from(if value < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with a noun whose plural ends in `s`: `1 broker`, `3 brokers`.
pub fn plural(value: impl TryInto<i128>, noun: &str) -> String {
    let value = count(value);
    format!("{value} {noun}{}", if value == "1" { "" } else { "s" })
}

/// Formats a number with three significant digits: `0.25`, `12.3k`, `4M`.
#[must_use]
pub fn compact(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "B", "T"])
}

/// Formats a number of events per second: `12.3k/s`.
#[must_use]
pub fn rate(value: f64) -> String {
    scaled(value, 1000.0, &["/s", "k/s", "M/s", "B/s", "T/s"])
}

/// Formats a size: `1.5 MiB`.
#[must_use]
pub fn bytes(value: u64) -> String {
    scaled(value as f64, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"])
}

/// Formats bytes per second: `1.5 MiB/s`.
#[must_use]
pub fn byte_rate(value: f64) -> String {
    scaled(value, 1024.0, &[" B/s", " KiB/s", " MiB/s", " GiB/s", " TiB/s"])
}

/// Formats a ratio from 0 to 1: `42%`.
#[must_use]
pub fn percent(ratio: f64) -> String {
    let percent = ratio * 100.0;
    scaled(if percent < 10.0 { (percent * 10.0).round() / 10.0 } else { percent.round() }, 1e6, &["%"])
}

/// Formats a duration in seconds: `0.25 ms`, `12 s`, `5 min 3 s`, `2 d 4 h`.
#[must_use]
pub fn duration(seconds: f64) -> String {
    if !seconds.is_finite() || seconds < 0.0 {
        return UNKNOWN.into();
    }
    if seconds == 0.0 {
        return "0 s".into();
    }

    // From 59.95 s on, three digits would round to `60 s`, which is shown as `1 min` instead.
    if seconds < 59.95 {
        return scaled(seconds * 1000.0, 1000.0, &[" ms", " s"]);
    }

    let whole = seconds.round() as u64;
    let (large, large_unit, small, small_unit) = match whole {
        0..3600 => (whole / 60, "min", whole % 60, "s"),
        3600..86_400 => (whole / 3600, "h", whole % 3600 / 60, "min"),
        _ => (whole / 86_400, "d", whole % 86_400 / 3600, "h"),
    };

    if small == 0 || large >= 10 {
        format!("{} {large_unit}", count(large))
    } else {
        format!("{large} {large_unit} {small} {small_unit}")
    }
}

/// Formats a duration in milliseconds, like [`duration`].
#[must_use]
pub fn millis(milliseconds: f64) -> String {
    duration(milliseconds / 1000.0)
}

/// Formats a value that may be unknown: `optional(lag, count)`.
pub fn optional<T>(value: Option<T>, format: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| UNKNOWN.into(), format)
}

/// Returns the current Unix time in milliseconds.
#[must_use]
pub fn now() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Formats a Unix time in seconds, as in `2026-01-31T08:00:00Z`.
#[must_use]
pub fn utc_time(seconds: i64) -> String {
    optional(Timestamp::from_second(seconds).ok(), |time| time.to_string())
}

/// Formats `value` in the first of `units` that needs at most three digits. Each unit is `base` times the
/// previous one.
fn scaled(mut value: f64, base: f64, units: &[&str]) -> String {
    if !value.is_finite() {
        return UNKNOWN.into();
    }

    let mut unit = "";
    for (index, next) in units.iter().enumerate() {
        if index > 0 {
            if value.abs() < 999.5 {
                break;
            }
            value /= base;
        }
        unit = next;
    }

    // Each bound is the value from which rounding adds a digit: 9.995 becomes `10.0`. Trailing zeros are
    // removed only from a number with a decimal point.
    let digits = match value.abs() {
        1e6.. => return format!("{value:.1e}{unit}"),
        99.95.. => return format!("{value:.0}{unit}"),
        9.995.. => format!("{value:.1}"),
        0.005.. => format!("{value:.2}"),
        _ => return format!("0{unit}"),
    };
    format!("{}{unit}", digits.trim_end_matches('0').trim_end_matches('.'))
}

/// Formats a count with its noun, without separators that scripts would have to remove: `1 record`,
/// `2000 records`.
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Formats a count and at most ten names, as in `3 (a-0, a-1, b-0)`.
pub fn list_partitions(partitions: &[String]) -> String {
    if partitions.is_empty() {
        return "0".to_owned();
    }

    let shown = partitions[..partitions.len().min(LISTED_PARTITIONS_MAX)].join(", ");
    let more = if partitions.len() > LISTED_PARTITIONS_MAX { ", ..." } else { "" };
    format!("{} ({shown}{more})", partitions.len())
}

/// Formats ids as in `1,2,3`.
pub fn ids(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Returns `text` as one word for sh, bash, zsh or fish. Control characters are kept, so the caller must
/// escape them for a terminal.
#[must_use]
pub fn shell_quote(text: &str) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(text).expect("only a NUL can be refused, and it is allowed").into_owned()
}

/// Returns `name` as one word of a shell, or `None` if it is not safe to paste. Clients choose their ids.
#[must_use]
pub fn shell_word(name: &str) -> Option<String> {
    // A program would take a leading dash for an option, even in quotes.
    if name.is_empty() || name.starts_with('-') {
        return None;
    }

    let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-@ ,=:/#".contains(character);
    name.chars().all(is_plain).then(|| shell_quote(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_reads_each_quoted_word_as_its_text() {
        let texts =
            ["a", "prüfung", "a|b+c", "$(id) `id`", "a'b", r"a\';id;'", "\\", "#x", "=x", "~", "a*", ""];
        let script = format!("printf '%s\\n' {}", texts.map(shell_quote).join(" "));

        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap().lines().collect::<Vec<_>>(), texts);
    }

    #[test]
    fn long_partition_lists_are_truncated() {
        let names: Vec<String> = (0..12).map(|index| format!("a-{index}")).collect();
        assert_eq!(list_partitions(&[]), "0");
        assert_eq!(list_partitions(&names[..2]), "2 (a-0, a-1)");
        assert!(list_partitions(&names).ends_with("a-9, ...)"));
    }

    #[test]
    fn numbers_are_rounded_into_the_next_unit() {
        let numbers = [0.0, -0.001, 0.25, 10.0, 100.0, 999.6, -12_345.0, 1e300].map(compact);
        assert_eq!(numbers, ["0", "0", "0.25", "10", "100", "1k", "-12.3k", "1.0e288T"]);
        assert_eq!([0, 1536, 1 << 20, u64::MAX].map(bytes), ["0 B", "1.5 KiB", "1 MiB", "16 EiB"]);
        assert_eq!(
            [0, 999, -1000, i64::MIN].map(count),
            ["0", "999", "-1,000", "-9,223,372,036,854,775,808"]
        );
        assert_eq!([0.0, 0.0123, 0.426, 1.0].map(percent), ["0%", "1.2%", "43%", "100%"]);
    }

    #[test]
    fn durations_have_at_most_two_units() {
        let texts = [0.0, 0.00025, 1.5, 59.99, 303.0, 3599.9, 187_200.0, 1e9].map(duration);
        assert_eq!(texts, ["0 s", "0.25 ms", "1.5 s", "1 min", "5 min 3 s", "1 h", "2 d 4 h", "11,574 d"]);
    }

    #[test]
    fn invalid_values_become_a_dash() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert_eq!(
                [compact, rate, byte_rate, percent, duration].map(|format| format(value)),
                [UNKNOWN; 5]
            );
        }
    }
}
