//! Conversion between RFC 3339 timestamps and milliseconds since the Unix epoch.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use ottla_registry::time::WrittenTime;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// Length of 400 years in milliseconds. The Gregorian calendar repeats with this period.
const CALENDAR_CYCLE_MS: i64 = 146_097 * 86_400_000;

/// Formats a time in UTC, as in `2026-11-24T08:00:00.123Z`. Years after 9999 get more digits.
pub fn format_rfc3339(millis: i64) -> String {
    // A record can have any timestamp, but `jiff` ends at the year 9999, so whole cycles are added
    // separately.
    let time = EPOCH.saturating_add(SignedDuration::from_millis(millis.rem_euclid(CALENDAR_CYCLE_MS)));
    let year = i64::from(time.year()) + 400 * millis.div_euclid(CALENDAR_CYCLE_MS);
    format!("{year:04}-{}Z", time.strftime("%m-%dT%H:%M:%S%.3f"))
}

/// Parses a date, or a date and time with an optional fraction and an optional offset (UTC by default).
/// Returns `None` if `text` is invalid. Digits below a millisecond are ignored.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    // The parser is for the fields of records, so it refuses what it would have to round. Here the digits
    // below a millisecond are cut off first, and a leap second counts as the start of the next minute.
    let mut text = text.to_owned();
    if let Some(start) = text.find('.').map(|point| point + 1) {
        let digit_count = text[start..].bytes().take_while(u8::is_ascii_digit).count();
        text.drain(start + digit_count.min(3)..start + digit_count);
    }

    let second = "2026-11-24T08:00".len().."2026-11-24T08:00:00".len();
    let is_leap_second = text.get(second.clone()) == Some(":60");
    if is_leap_second {
        text.replace_range(second, ":59");
    }

    let millis = i64::try_from(WrittenTime::parse(&text)?.instant() / 1_000_000).ok()?;
    Some(millis + 1_000 * i64::from(is_leap_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_instants_are_formatted() {
        assert_eq!(format_rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(format_rfc3339(951_782_400_123), "2000-02-29T00:00:00.123Z");
        assert_eq!(format_rfc3339(1_795_521_845_006), "2026-11-24T12:04:05.006Z");
        assert_eq!(format_rfc3339(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(format_rfc3339(i64::MAX), "292278994-08-17T07:12:55.807Z");
    }

    #[test]
    fn every_day_of_four_centuries_round_trips() {
        for day in 0..146_097 {
            let millis = day * 86_400_000 + 45_296_789;
            assert_eq!(parse_rfc3339(&format_rfc3339(millis)), Some(millis));
        }
    }

    #[test]
    fn offsets_and_short_forms_are_parsed() {
        for text in ["2000-02-29", "2000-02-29T00:00", "2000-02-29 00:00:00Z", "2000-02-29T02:30:00.0+02:30"]
        {
            assert_eq!(parse_rfc3339(text), Some(951_782_400_000), "{text}");
        }
        assert_eq!(parse_rfc3339("2000-02-28T23:00:00-01:00"), Some(951_782_400_000));
        assert_eq!(parse_rfc3339("2000-02-28t23:59:60.1239999999z"), Some(951_782_400_123));

        // Java's tools also accept these offsets.
        for text in ["2000-02-29T01:00:00.000+01", "2000-02-29T01:00:00.000+0100"] {
            assert_eq!(parse_rfc3339(text), Some(951_782_400_000), "{text}");
        }
    }

    #[test]
    fn invalid_time_is_rejected() {
        for text in [
            "",
            "2000",
            "2001-02-29",
            "2000-13-01",
            "2000-1-01",
            "2000-01-01T24:00",
            "2000-01-01T00:00:00.Z",
            "20000101",
            "2000-01-01T00:00[Europe/Paris]",
            "x",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }
}
