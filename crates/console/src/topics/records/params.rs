//! The query parameters of a scan, and their validation.

use std::ops::Range;
use std::str::FromStr;

use serde::Deserialize;

use super::budget::Work;
use super::filter::Filter;
use crate::HttpError;
use crate::topics::metadata::no_such_partition;

/// Maximum number of partitions in one scan. It bounds the scan's memory, and the length of its cursor.
pub(super) const PARTITION_COUNT_MAX: usize = 1_000;
const LIMIT_DEFAULT: u64 = 50;
const LIMIT_MAX: u64 = 500;
const BOUNDS_DEFAULT: Work = Work { records: 1_000_000, bytes: 256 << 20, milliseconds: 5_000 };
const BOUNDS_MAX: Work = Work { milliseconds: 20_000, ..BOUNDS_DEFAULT };
/// Maximum size of a filter's text, in bytes.
const FILTER_SIZE_MAX: usize = 1_000;

/// The parameters as they arrive. An empty one, which is what a form sends, has its default.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct ScanParams {
    pub from: String,
    pub offset: String,
    pub time: String,
    pub partition: String,
    pub key: String,
    pub header: String,
    pub text: String,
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
            "offset" => (self.offset.parse().ok().filter(|offset| *offset >= 0).map(Start::Offset))
                .ok_or_else(|| HttpError::bad_request("`offset` must be a number of at least 0")),
            "time" => (self.time.parse().ok())
                .or_else(|| jiff::Timestamp::from_str(&self.time).ok().map(jiff::Timestamp::as_millisecond))
                .filter(|time| *time >= 0)
                .map(Start::Time)
                .ok_or_else(|| {
                    HttpError::bad_request(
                        "`time` must be a Unix time in milliseconds, or a time such as 2026-01-31T12:00:00Z",
                    )
                }),
            _ => Err(HttpError::bad_request("`from` must be newest, oldest, offset, time or tail")),
        }
    }

    /// Returns the indexes of the selected partitions, in a topic with `count` partitions.
    pub fn partitions(&self, count: usize) -> Result<Range<usize>, HttpError> {
        if self.partition.is_empty() {
            return Ok(0..count.min(PARTITION_COUNT_MAX));
        }
        let (first, last) = self.partition.split_once('-').unwrap_or((&self.partition, &self.partition));
        let range = first.trim().parse::<usize>().ok().zip(last.trim().parse::<usize>().ok());
        match range.filter(|(first, last)| last.checked_sub(*first).is_some_and(|n| n < PARTITION_COUNT_MAX))
        {
            Some((first, _)) if first >= count => Err(no_such_partition(first, count)),
            Some((first, last)) => Ok(first..count.min(last.saturating_add(1))),
            None => Err(HttpError::bad_request(format!(
                "`partition` must be an index, or a range such as 0-9 with at most {PARTITION_COUNT_MAX}"
            ))),
        }
    }

    pub fn is_read_committed(&self) -> Result<bool, HttpError> {
        match self.isolation.as_str() {
            "" | "read_uncommitted" => Ok(false),
            "read_committed" => Ok(true),
            _ => Err(HttpError::bad_request("`isolation` must be read_uncommitted or read_committed")),
        }
    }

    pub fn filter(&self) -> Result<Filter, HttpError> {
        if [&self.key, &self.header, &self.text].iter().any(|text| text.len() > FILTER_SIZE_MAX) {
            return Err(HttpError::bad_request(format!("a filter may have at most {FILTER_SIZE_MAX} bytes")));
        }
        Ok(Filter::new(&self.key, &self.header, &self.text))
    }

    pub fn limit(&self) -> Result<usize, HttpError> {
        Ok(number("limit", &self.limit, LIMIT_DEFAULT, LIMIT_MAX)? as usize)
    }

    pub fn bounds(&self) -> Result<Work, HttpError> {
        let (default, max) = (BOUNDS_DEFAULT, BOUNDS_MAX);
        Ok(Work {
            records: number("scan_records", &self.scan_records, default.records, max.records)?,
            bytes: number("scan_bytes", &self.scan_bytes, default.bytes, max.bytes)?,
            milliseconds: number("scan_ms", &self.scan_ms, default.milliseconds, max.milliseconds)?,
        })
    }
}

fn number(name: &str, text: &str, default: u64, max: u64) -> Result<u64, HttpError> {
    let number = if text.is_empty() { Some(default) } else { text.parse().ok() };
    let invalid = || HttpError::bad_request(format!("`{name}` must be a number from 1 to {max}"));
    number.filter(|number| (1..=max).contains(number)).ok_or_else(invalid)
}
