//! The query parameters of a scan, and their validation.

use std::ops::Range;
use std::str::FromStr;

use ottla_registry::filter::FieldPath;
use ottla_registry::framing::Part;
use serde::Deserialize;

use super::budget::Work;
use super::filter::Filter;
use super::record::Output;
use crate::topics::metadata::no_such_partition;
use crate::topics::produce::Encoding;
use crate::{HttpError, Session};

/// Maximum number of partitions in one scan. It bounds the scan's memory, and the length of its cursor.
pub(super) const PARTITION_COUNT_MAX: usize = 1_000;
const LIMIT_DEFAULT: u64 = 50;
const LIMIT_MAX: u64 = 500;
const EXPORT_LIMIT: u64 = 5_000;
const COLUMN_COUNT_MAX: usize = 8;
const BOUNDS_DEFAULT: Work = Work { records: 1_000_000, bytes: 256 << 20, milliseconds: 5_000 };
const BOUNDS_MAX: Work = Work { milliseconds: 20_000, ..BOUNDS_DEFAULT };
/// Maximum size of a filter's text, in bytes.
pub(super) const FILTER_SIZE_MAX: usize = 1_000;

/// The parameters as they arrive. An empty one, which is what a form sends, has its default.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct ScanParams {
    pub from: String,
    pub offset: String,
    pub time: String,
    pub until_offset: String,
    pub until_time: String,
    pub partition: String,
    pub key: String,
    pub key_match: String,
    pub key_encoding: String,
    pub header: String,
    pub text: String,
    pub filter: String,
    pub columns: String,
    pub isolation: String,
    pub limit: String,
    pub cursor: String,
    pub scan_records: String,
    pub scan_bytes: String,
    pub scan_ms: String,
}

/// The point at which a scan starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// The end, reading backward.
    Newest,
    Oldest,
    Offset(i64),
    /// The first record with this timestamp or a later one.
    Time(i64),
    /// The end, reading backward to the end of the previous scan.
    Tail,
}

/// The exclusive end of a scan in each partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    End,
    Offset(i64),
    /// The first record with this timestamp or a later one.
    Time(i64),
}

impl Start {
    pub fn is_backward(self) -> bool {
        matches!(self, Self::Newest | Self::Tail)
    }

    /// Returns the number that identifies the variant in cursors.
    pub fn kind(self) -> u8 {
        match self {
            Self::Newest => 1,
            Self::Oldest => 2,
            Self::Offset(_) => 3,
            Self::Time(_) => 4,
            Self::Tail => 5,
        }
    }
}

impl ScanParams {
    pub fn start(&self) -> Result<Start, HttpError> {
        match self.from.as_str() {
            "" | "newest" => Ok(Start::Newest),
            "oldest" => Ok(Start::Oldest),
            "tail" => Ok(Start::Tail),
            "offset" => offset("offset", &self.offset).map(Start::Offset),
            "time" => time("time", &self.time).map(Start::Time),
            _ => Err(HttpError::bad_request("`from` must be newest, oldest, offset, time or tail")),
        }
    }

    pub fn until(&self) -> Result<Until, HttpError> {
        let until = match (self.until_offset.as_str(), self.until_time.as_str()) {
            ("", "") => return Ok(Until::End),
            (text, "") => Until::Offset(offset("until_offset", text)?),
            ("", text) => Until::Time(time("until_time", text)?),
            _ => return Err(HttpError::bad_request("set either `until_offset` or `until_time`")),
        };

        match (self.start()?, until) {
            (Start::Tail, _) => Err(HttpError::bad_request("a tail has no `until_offset` or `until_time`")),
            (Start::Offset(start), Until::Offset(end)) | (Start::Time(start), Until::Time(end))
                if end < start =>
            {
                Err(HttpError::bad_request("the range ends before it starts"))
            }
            _ => Ok(until),
        }
    }

    /// Returns the indexes of the selected partitions, in a topic with `count` partitions.
    pub fn partitions(&self, count: usize) -> Result<Range<usize>, HttpError> {
        if self.partition.is_empty() {
            return Ok(0..count.min(PARTITION_COUNT_MAX));
        }

        // A single index is the range from that index to itself.
        let (first, last) = self.partition.split_once('-').unwrap_or((&self.partition, &self.partition));
        let (first, last) = match (first.trim().parse::<usize>(), last.trim().parse::<usize>()) {
            (Ok(first), Ok(last)) if first <= last && last - first < PARTITION_COUNT_MAX => (first, last),
            _ => {
                return Err(HttpError::bad_request(format!(
                    "`partition` must be an index, or a range such as 0-9 with at most {PARTITION_COUNT_MAX}"
                )));
            }
        };

        if first >= count {
            return Err(no_such_partition(first, count));
        }
        Ok(first..count.min(last.saturating_add(1)))
    }

    pub fn is_read_committed(&self) -> Result<bool, HttpError> {
        match self.isolation.as_str() {
            "" | "read_uncommitted" => Ok(false),
            "read_committed" => Ok(true),
            _ => Err(HttpError::bad_request("`isolation` must be read_uncommitted or read_committed")),
        }
    }

    /// Returns the filter. It may fetch the schema of the keys of `topic`.
    pub async fn filter(&self, session: &Session, topic: &str) -> Result<Filter, HttpError> {
        if [&self.key, &self.header, &self.text].iter().any(|text| text.len() > FILTER_SIZE_MAX) {
            return Err(HttpError::bad_request(format!("a filter may have at most {FILTER_SIZE_MAX} bytes")));
        }

        let is_exact = match self.key_match.as_str() {
            "" | "contains" => false,
            "exact" | "exact_anywhere" => true,
            _ => return Err(HttpError::bad_request("`key_match` must be contains, exact or exact_anywhere")),
        };

        let encoding = match self.key_encoding.as_str() {
            "" | "text" => Encoding::Text,
            "hex" if is_exact => Encoding::Hex,
            "base64" if is_exact => Encoding::Base64,
            "schema" if is_exact => Encoding::Schema,
            _ => {
                let message = "`key_encoding` must be text, or for an exact key hex, base64 or schema";
                return Err(HttpError::bad_request(message));
            }
        };

        let mut filter = Filter::new(if is_exact { "" } else { &self.key }, &self.header, &self.text);
        if !self.filter.trim().is_empty() {
            let invalid = |reason| HttpError::bad_request(format!("invalid `filter`: {reason}"));
            filter.fields = Some(self.filter.parse().map_err(invalid)?);
        }
        if is_exact && !self.key.is_empty() {
            filter.exact_key = encoding.decode_part(session, topic, Part::Key, Some(&self.key)).await?;
        }
        Ok(filter)
    }

    pub fn has_filter(&self) -> bool {
        [&*self.key, &self.header, &self.text, self.filter.trim()].iter().any(|text| !text.is_empty())
    }

    pub fn columns(&self) -> Result<Vec<FieldPath>, HttpError> {
        let invalid = |reason| HttpError::bad_request(format!("invalid `columns`: {reason}"));
        let columns = FieldPath::parse_list(&self.columns).map_err(invalid)?;
        if columns.len() > COLUMN_COUNT_MAX {
            return Err(invalid(format!("there are more than {COLUMN_COUNT_MAX}")));
        }
        Ok(columns)
    }

    pub fn limit(&self, output: Output) -> Result<usize, HttpError> {
        let (default, max) =
            if output.is_line() { (EXPORT_LIMIT, EXPORT_LIMIT) } else { (LIMIT_DEFAULT, LIMIT_MAX) };
        Ok(number("limit", &self.limit, default, max)? as usize)
    }

    pub fn bounds(&self) -> Result<Work, HttpError> {
        let default = BOUNDS_DEFAULT;
        let max = BOUNDS_MAX;
        Ok(Work {
            records: number("scan_records", &self.scan_records, default.records, max.records)?,
            bytes: number("scan_bytes", &self.scan_bytes, default.bytes, max.bytes)?,
            milliseconds: number("scan_ms", &self.scan_ms, default.milliseconds, max.milliseconds)?,
        })
    }
}

fn offset(name: &str, text: &str) -> Result<i64, HttpError> {
    let offset = text.parse().ok().filter(|offset| *offset >= 0);
    offset.ok_or_else(|| HttpError::bad_request(format!("`{name}` must be a number of at least 0")))
}

fn time(name: &str, text: &str) -> Result<i64, HttpError> {
    let time = text.parse().ok().or_else(|| Some(jiff::Timestamp::from_str(text).ok()?.as_millisecond()));
    time.filter(|time| *time >= 0).ok_or_else(|| {
        HttpError::bad_request(format!(
            "`{name}` must be a Unix time in milliseconds, or a time such as 2026-01-31T12:00:00Z"
        ))
    })
}

fn number(name: &str, text: &str, default: u64, max: u64) -> Result<u64, HttpError> {
    let number = if text.is_empty() { Some(default) } else { text.parse().ok() };
    let invalid = || HttpError::bad_request(format!("`{name}` must be a number from 1 to {max}"));
    number.filter(|number| (1..=max).contains(number)).ok_or_else(invalid)
}
