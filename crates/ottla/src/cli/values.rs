//! Parsers for option values.

use std::str::FromStr;

use ottla_reports::format;

/// A position at which `ottla consume` starts or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the first record.
    Beginning,
    /// At the end.
    End,
    /// At this offset.
    Offset(i64),
    /// This number of records before the end.
    Last(i64),
    /// At this time, in milliseconds since the epoch.
    Time(i64),
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let error = || {
            format!(
                "`{text}` is not beginning, end, an offset, -N, an age such as 1h, or a time such as \
                 2026-11-24T08:00:00Z"
            )
        };

        // A word or a plain number is a position in the log.
        match (text, text.parse::<i64>()) {
            ("beginning" | "earliest" | "start", _) => return Ok(Self::Beginning),
            ("end" | "latest", _) => return Ok(Self::End),
            (_, Ok(last)) if text.starts_with('-') => {
                return last.checked_neg().map(Self::Last).ok_or_else(error);
            }
            // kcat and rpk read `+10` as a relative offset, so it must not be taken for the offset 10.
            (_, Ok(offset)) if !text.starts_with('+') => return Ok(Self::Offset(offset)),
            _ => {}
        }

        // Anything else is a time.
        let time = text.strip_prefix('@').unwrap_or(text);
        let relative = || {
            // `+10m` is in the future. `10m` and `-10m` are both in the past.
            let span = time.strip_prefix(['+', '-']).unwrap_or(time);
            let has_unit = span.ends_with(char::is_alphabetic);
            if !has_unit {
                return None;
            }

            let span_ms = i64::try_from(format::parse_duration(span).ok()?.as_millis()).ok()?;
            let shift_ms = if time.starts_with('+') { span_ms } else { -span_ms };
            Some(format::now().saturating_add(shift_ms).max(0))
        };
        let millis = match time {
            "now" => Some(format::now()),
            _ if time.bytes().all(|byte| byte.is_ascii_digit()) => time.parse().ok(),
            _ => crate::commands::time::parse_rfc3339(time).or_else(relative),
        };
        millis.filter(|&millis| millis >= 0).map(Self::Time).ok_or_else(error)
    }
}

/// A `key=value` pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The text before the first `=`.
    pub key: String,
    /// The text after the first `=`.
    pub value: String,
}

impl FromStr for KeyValue {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((key, value)) if !key.is_empty() => {
                Ok(Self { key: key.to_owned(), value: value.to_owned() })
            }
            _ => Err(format!("`{text}` is not KEY=VALUE")),
        }
    }
}

/// The replicas of each partition, indexed by partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaAssignment(pub Vec<Vec<i32>>);

impl FromStr for ReplicaAssignment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let brokers = |partition: &str| partition.split(':').map(|id| id.trim().parse::<i32>()).collect();
        let partitions: Result<Vec<Vec<i32>>, _> = text.split(',').map(brokers).collect();
        partitions.map(Self).map_err(|_| format!("`{text}` is not a list such as 1:2,2:3"))
    }
}

/// Parses `key=value`, and converts a value with a unit to the plain number that the config has.
pub fn config(text: &str) -> Result<KeyValue, String> {
    let KeyValue { key, value } = text.parse()?;
    Ok(KeyValue { value: format::parse_config(&key, &value)?, key })
}

/// Converts the `--set` of a node like [`config`]. The node reports an item that is not `key=value`.
pub fn node_config(text: &str) -> Result<String, String> {
    let Some((key, value)) = text.split_once('=') else { return Ok(text.to_owned()) };
    Ok(format!("{key}={}", format::parse_config(key, value)?))
}

/// Parses a number of bytes with an optional unit.
pub fn size<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    format::parse_bytes(text)?.try_into().map_err(|_| format!("`{text}` is too large"))
}

/// A number of bytes per second, such as 500000, 50MiB or 10MB/s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteRate(pub u64);

impl FromStr for ByteRate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        format::parse_byte_rate(text).map(Self)
    }
}

/// A number of seconds, which may have a fraction, or a duration with units, such as 500ms or 1m30s.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Seconds(pub std::time::Duration);

impl FromStr for Seconds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let with_units = |_| format::parse_duration(text).map(|duration| duration.as_secs_f64());
        let seconds = text.parse::<f64>().or_else(with_units)?;

        std::time::Duration::try_from_secs_f64(seconds)
            .ok()
            // A longer duration could overflow an `Instant`.
            .filter(|duration| duration.as_secs() <= u64::from(u32::MAX))
            .map(Self)
            .ok_or_else(|| format!("`{text}` is out of range for a number of seconds"))
    }
}

/// Bytes parsed from text with backslash escapes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Escaped(pub Vec<u8>);

impl FromStr for Escaped {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("the value is empty".to_owned());
        }

        let mut bytes = Vec::with_capacity(text.len());
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            if c != '\\' {
                bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                continue;
            }

            bytes.push(match chars.next() {
                Some('n') => b'\n',
                Some('r') => b'\r',
                Some('t') => b'\t',
                Some('0') => 0,
                Some('\\') => b'\\',
                other => {
                    return Err(format!(
                        "invalid escape `\\{}`",
                        other.map(String::from).unwrap_or_default()
                    ));
                }
            });
        }

        Ok(Self(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_positions_are_parsed() {
        let cases = [
            ("beginning", Start::Beginning),
            ("end", Start::End),
            ("0", Start::Offset(0)),
            ("17", Start::Offset(17)),
            ("-10", Start::Last(10)),
            ("@1700000000000", Start::Time(1_700_000_000_000)),
            ("@1970-01-01T00:00:01Z", Start::Time(1_000)),
            ("1970-01-01T00:00:02Z", Start::Time(2_000)),
        ];
        for (text, from) in cases {
            assert_eq!(text.parse(), Ok(from), "{text}");
        }
        for text in ["", "+10", "1x", "@", "@-5", "1.5", "-9223372036854775808"] {
            assert!(text.parse::<Start>().is_err(), "{text}");
        }
    }

    #[test]
    fn escapes_are_decoded_to_bytes() {
        assert_eq!("a\\n\\t\\\\ü\\0".parse(), Ok(Escaped(b"a\n\t\\\xc3\xbc\0".to_vec())));
        assert!("\\q".parse::<Escaped>().is_err());
        assert!("\\".parse::<Escaped>().is_err());
        assert!("".parse::<Escaped>().is_err());
    }

    #[test]
    fn replica_assignment_is_parsed_per_partition() {
        assert_eq!("1:2,2:3".parse(), Ok(ReplicaAssignment(vec![vec![1, 2], vec![2, 3]])));
        assert!("1:x".parse::<ReplicaAssignment>().is_err());
    }
}
