//! Parsers of sizes, rates and durations with units, and the units of config keys. Each error is a message
//! for the user.

use std::time::Duration;

/// The units of sizes in lowercase, each with its number of bytes.
const SIZE_UNITS: [(&[&str], u64); 11] = [
    (&["", "b"], 1),
    (&["kib", "ki"], 1 << 10),
    (&["mib", "mi"], 1 << 20),
    (&["gib", "gi"], 1 << 30),
    (&["tib", "ti"], 1 << 40),
    (&["pib", "pi"], 1 << 50),
    (&["kb"], 1000),
    (&["mb"], 1000_u64.pow(2)),
    (&["gb"], 1000_u64.pow(3)),
    (&["tb"], 1000_u64.pow(4)),
    (&["pb"], 1000_u64.pow(5)),
];

/// One second in nanoseconds.
const SECOND: u64 = 1_000_000_000;
/// The units of durations in lowercase, each with its number of nanoseconds. Months and years have no fixed
/// length.
const TIME_UNITS: [(&[&str], u64); 7] = [
    (&["us"], SECOND / 1_000_000),
    (&["ms"], SECOND / 1000),
    (&["s", "sec", "second", "seconds"], SECOND),
    (&["m", "min", "minute", "minutes"], 60 * SECOND),
    (&["h", "hour", "hours"], 3600 * SECOND),
    (&["d", "day", "days"], 86_400 * SECOND),
    (&["w", "week", "weeks"], 7 * 86_400 * SECOND),
];
/// The longest duration, about 30,000 years. Sums of such durations and times do not overflow.
const DURATION_MAX: Duration = Duration::from_secs(1_000_000_000_000);

/// Parses a number of bytes: `4096`, `64KiB`, `1.5 GiB`, or with a decimal unit, `10MB` (10,000,000).
///
/// Errors: the unit is unknown or ambiguous (`10M`), or the size is negative or above `i64::MAX`.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let (number, unit) = split_number(text);
    if !number.is_empty() && ["k", "m", "g", "t"].contains(&unit.to_ascii_lowercase().as_str()) {
        let prefix = unit.to_ascii_uppercase();
        return Err(format!("`{text}` is ambiguous as a size: use {number}{prefix}iB or {number}{prefix}B"));
    }

    // A fraction needs a unit: `1.5` is not a number of bytes.
    let is_bare_fraction = unit.is_empty() && number.contains('.');
    let bytes = match scale(number, unit, &SIZE_UNITS) {
        Some(bytes) if !is_bare_fraction => bytes,
        _ => return Err(format!("`{text}` is not a size such as 4096, 64KiB, 10MiB or 2GB")),
    };
    i64::try_from(bytes).map(i64::unsigned_abs).map_err(|_| format!("`{text}` is too large"))
}

/// Parses bytes per second: a size as for [`parse_bytes`], with an optional `/s`.
///
/// Errors: those of [`parse_bytes`].
pub fn parse_byte_rate(text: &str) -> Result<u64, String> {
    parse_bytes(text.trim().strip_suffix("/s").unwrap_or(text))
}

/// Parses a duration: `500ms`, `90s`, `1h30m`, `5 min 3 s`, `1.5d`, `2w`, or in ISO 8601, `PT1H30M`.
///
/// Errors: a unit is missing, unknown or ambiguous (`6M`), or the duration is negative or too long.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let error = || format!("`{text}` is not a duration such as 500ms, 90s, 15m, 36h or 7d");

    // ISO 8601 is reduced to the ordinary form: `P1DT2H` becomes `1d2h`.
    let parts = match text.to_ascii_lowercase().strip_prefix('p') {
        Some(iso) => {
            // Before the `T`, an `M` means months, which have no fixed length.
            let (days, time) = iso.split_once('t').unwrap_or((iso, ""));
            if days.contains(['h', 'm', 's']) || time.contains(['d', 'w']) {
                return Err(error());
            }
            format!("{days}{time}")
        }
        None => text.to_owned(),
    };

    // Add up the pairs of a number and a unit.
    let mut rest = parts.as_str();
    let mut nanos = 0_u128;
    loop {
        let (number, after) = split_number(rest);
        let (unit, next) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        if unit == "M" {
            return Err("`M` could mean minutes or months: use `m` for minutes, or `d` for days".to_owned());
        }

        nanos = nanos.saturating_add(scale(number, unit, &TIME_UNITS).ok_or_else(error)?);
        rest = next.trim_start();
        if rest.is_empty() {
            break;
        }
    }

    if nanos > DURATION_MAX.as_nanos() {
        return Err(format!("`{text}` is too long"));
    }
    Ok(Duration::new((nanos / u128::from(SECOND)) as u64, (nanos % u128::from(SECOND)) as u32))
}

/// Returns the plain number that Kafka expects for a `value` with a unit: `604800000` for `retention.ms` and
/// `7d`. A value that is plain already, or does not start with a digit, is returned as it is, and so is any
/// value of a key without a unit. The broker validates those.
///
/// Errors: the unit does not suit the key, or the value is not a whole number of the key's unit.
pub fn parse_config(key: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    let has_unit = text.starts_with(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_err();
    if !has_unit {
        return Ok(value.to_owned());
    }
    let Some(unit) = ConfigUnit::of(key.trim()) else { return Ok(value.to_owned()) };

    let number = match unit {
        ConfigUnit::Bytes => parse_bytes(text).map(u128::from),
        ConfigUnit::ByteRate => parse_byte_rate(text).map(u128::from),
        ConfigUnit::Time(name, length) => parse_duration(text).and_then(|duration| {
            let nanos = duration.as_nanos();
            let length = u128::from(length);
            if !nanos.is_multiple_of(length) {
                return Err(format!("`{text}` is not a whole number of {name}"));
            }
            Ok(nanos / length)
        }),
    };
    number.map(|number| number.to_string()).map_err(|error| format!("{key}: {error}"))
}

/// Formats the plain `value` of a config with a unit: `7 d` for `retention.ms` and `604800000`. Returns
/// `None` if the key has no unit, or if that would add nothing to the number.
#[must_use]
pub fn config_in_units(key: &str, value: &str) -> Option<String> {
    config_with_unit(key, value).filter(|text| !text.starts_with(&format!("{} ", value.trim())))
}

/// Like [`config_in_units`], but also if the number stays the same: `7 ms` for `retention.ms` and `7`.
#[must_use]
pub fn config_with_unit(key: &str, value: &str) -> Option<String> {
    let unit = ConfigUnit::of(key)?;
    let number = value.trim().parse::<i64>().ok()?;
    if number == -1 && key.rsplit('.').nth(1) == Some("retention") {
        return Some("unlimited".to_owned());
    }

    // Negative numbers and the largest one are sentinels.
    if number == i64::MAX {
        return None;
    }
    let number = u64::try_from(number).ok()?;

    let text = match unit {
        ConfigUnit::Bytes => super::bytes(number),
        ConfigUnit::ByteRate => super::byte_rate(number as f64),
        ConfigUnit::Time(_, length) => super::duration(number as f64 * length as f64 / SECOND as f64),
    };
    Some(text)
}

/// The unit of a config's number.
#[derive(Clone, Copy)]
enum ConfigUnit {
    Bytes,
    ByteRate,
    /// A unit of time, with its name and its length in nanoseconds.
    Time(&'static str, u64),
}

impl ConfigUnit {
    /// Returns the unit of a config or quota. Kafka defines it only by the key's name.
    fn of(key: &str) -> Option<Self> {
        let ends = |suffixes: &[&str]| suffixes.iter().any(|suffix| key.ends_with(suffix));
        Some(match key.rsplit('.').next()? {
            "ms" | "millis" | "relogin" => Self::Time("milliseconds", SECOND / 1000),
            "seconds" | "secs" => Self::Time("seconds", SECOND),
            "minutes" => Self::Time("minutes", 60 * SECOND),
            "hours" => Self::Time("hours", 3600 * SECOND),
            "bytes" => Self::Bytes,
            _ if ends(&[".buffer.size", ".receive.size", ".bytes.between.snapshots"]) => Self::Bytes,
            _ if ends(&[".bytes.per.second", ".throttled.rate", "_byte_rate"]) => Self::ByteRate,
            _ => return None,
        })
    }
}

/// Splits `text` after its leading digits and points, and removes the spaces after them.
fn split_number(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

/// Multiplies a decimal `number` by its `unit`, and rounds down. An `f64` would make `1.1s` inexact.
fn scale(number: &str, unit: &str, units: &[(&[&str], u64)]) -> Option<u128> {
    let (_, factor) =
        units.iter().find(|(names, _)| names.iter().any(|name| name.eq_ignore_ascii_case(unit)))?;

    // For example, `1.25` is 125 divided by 10 to the power of 2.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some(digits.checked_mul(u128::from(*factor))? / divisor)
}

#[cfg(test)]
mod tests {
    use ottla_metadata::config::{ConfigType, all_defs};

    use super::*;
    use crate::format::{byte_rate, bytes, duration};

    #[test]
    fn sizes_have_binary_or_decimal_units() {
        let sizes = ["0", "4096", "64KiB", "1.5 gib", "2Mi", "10MB", "200KB", "7 B"].map(parse_bytes);
        assert_eq!(sizes, [0, 4096, 64 << 10, 3 << 29, 2 << 20, 10_000_000, 200_000, 7].map(Ok));
        for text in ["", "MB", "10M", "1.5", "-1", "1.2.3MB", "1,5MB", "7d", "5MB/s", "8192PiB", "1é"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_require_units() {
        let cases = [
            ("500ms", 500),
            ("1.1s", 1100),
            ("15m", 900_000),
            ("1h30m", 5_400_000),
            ("7D", 604_800_000),
            ("2 weeks", 1_209_600_000),
            ("PT1H30M", 5_400_000),
            ("P1DT0.5S", 86_400_500),
            ("p2d", 172_800_000),
        ];
        for (text, millis) in cases {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ",5,1h5,P,PT,P1M,P1M1D,6M,1M2d,PT1D,1x,-5s,h,1.2.3s,1s-,99999999w,10MB".split(',') {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn output_is_valid_input() {
        for size in [0, 999, 1536, 10 << 20, 3 << 40] {
            assert_eq!(parse_bytes(&bytes(size)), Ok(size));
            assert_eq!(parse_byte_rate(&byte_rate(size as f64)), Ok(size));
        }
        for length in [0, 250, 1500, 303_000, 187_200_000].map(Duration::from_millis) {
            assert_eq!(parse_duration(&duration(length.as_secs_f64())), Ok(length));
        }
    }

    #[test]
    fn config_values_are_converted_to_the_unit_of_their_key() {
        for (key, value, plain, shown) in [
            ("retention.ms", "7d", "604800000", Some("7 d")),
            ("log.retention.hours", "2d", "48", Some("2 d")),
            ("segment.bytes", "10MiB", "10485760", Some("10 MiB")),
            ("leader.replication.throttled.rate", "1MiB/s", "1048576", Some("1 MiB/s")),
            ("retention.bytes", "-1", "-1", Some("unlimited")),
            ("local.retention.ms", "-2", "-2", None),
            ("flush.ms", "500", "500", None),
            ("log.cleaner.io.max.bytes.per.second", "1.7E308", "1.7E308", None),
            ("segment.ms", "${env:ROLL}", "${env:ROLL}", None),
            ("group.max.size", "1MB", "1MB", None),
        ] {
            assert_eq!(parse_config(key, value).as_deref(), Ok(plain));
            assert_eq!(config_in_units(key, plain).as_deref(), shown, "{key}");
        }
        for (key, value) in [("retention.ms", "10MB"), ("segment.bytes", "7d"), ("log.roll.hours", "90m")] {
            assert!(parse_config(key, value).unwrap_err().starts_with(key));
        }
    }

    #[test]
    fn only_numeric_configs_have_units() {
        for def in all_defs().filter(|def| ConfigUnit::of(def.name).is_some()) {
            let numbers = [ConfigType::Short, ConfigType::Int, ConfigType::Long, ConfigType::Double];
            assert!(numbers.contains(&def.value_type), "{}", def.name);
        }
    }
}
