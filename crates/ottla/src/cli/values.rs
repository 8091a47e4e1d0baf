//! Parsers for option values.

use std::str::FromStr;

/// The start position of `ottla consume`.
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
        let error = || format!("`{text}` is neither beginning, end, an offset, -N, nor @TIME");
        match text {
            "beginning" | "earliest" | "start" => return Ok(Self::Beginning),
            "end" | "latest" => return Ok(Self::End),
            _ => {}
        }
        if let Some(time) = text.strip_prefix('@') {
            let millis = time.parse().ok().or_else(|| crate::commands::time::parse_rfc3339(time));
            return millis.filter(|&millis| millis >= 0).map(Self::Time).ok_or_else(error);
        }
        match text.parse::<i64>().map_err(|_| error())? {
            offset if offset >= 0 && !text.starts_with('-') => Ok(Self::Offset(offset)),
            last => Ok(Self::Last(last.checked_neg().ok_or_else(error)?)),
        }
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

/// A number of bytes, such as 500000, 50MB or 64MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteCount(pub u64);

impl FromStr for ByteCount {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const UNITS: [(&str, u64); 7] = [
            ("kib", 1 << 10),
            ("mib", 1 << 20),
            ("gib", 1 << 30),
            ("kb", 1000),
            ("mb", 1_000_000),
            ("gb", 1_000_000_000),
            ("", 1),
        ];
        let lower = text.trim().to_lowercase();
        let found = UNITS.iter().find_map(|(unit, size)| Some((lower.strip_suffix(unit)?, size)));
        let count = found.and_then(|(number, size)| number.trim().parse::<u64>().ok()?.checked_mul(*size));
        count.map(Self).ok_or_else(|| format!("`{text}` is not a number of bytes such as 50MB"))
    }
}

/// A number of seconds, which may have a fraction, or a duration with units, such as 500ms or 1m30s.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Seconds(pub std::time::Duration);

impl FromStr for Seconds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let with_units = || Some(text.parse::<jiff::SignedDuration>().ok()?.as_secs_f64());
        let seconds = text.parse::<f64>().ok().or_else(with_units);
        let seconds = seconds.ok_or_else(|| format!("`{text}` is not a duration such as 30, 5s or 500ms"))?;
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
        ];
        for (text, from) in cases {
            assert_eq!(text.parse(), Ok(from), "{text}");
        }
        for text in ["", "now", "@", "@-5", "1.5", "-9223372036854775808"] {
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
