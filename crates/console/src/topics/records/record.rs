//! The copy of a record that a scan returns, with its fields truncated.

use ottla_protocol::record::records::RecordHeaders;
use ottla_registry::filter::Fields;
use ottla_reports::json::Bytes;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::decoding::Readable;
use super::reader::Selection;
use super::{lines, resend};

/// A record of any message format, borrowed from its decompressed batch.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The headers, or `None` in the formats before Kafka 0.11.
    pub headers: Option<RecordHeaders<'a>>,
}

impl Entry<'_> {
    /// Returns the record with its key and its value as JSON, where their format is known.
    pub fn decoded<'a>(&'a self, decoded: &'a [Readable; 2]) -> Entry<'a> {
        let [key, value] =
            decoded.each_ref().map(|field| Some(field.as_ref().ok()?.as_ref()?.text.as_bytes()));
        Entry { key: key.or(self.key), value: value.or(self.value), ..*self }
    }

    /// Passes the record to `read`, in the form for filters and columns.
    pub fn with_fields<T>(&self, partition: i32, read: impl FnOnce(&Fields<'_>) -> T) -> T {
        let Self { offset, timestamp, key, value, headers } = *self;
        let header = |name: &str| {
            headers.into_iter().flatten().filter(|header| header.key == name.as_bytes()).last()?.value
        };
        read(&Fields { partition, offset, timestamp, key, value, header: &header })
    }
}

/// The properties that the records of a batch share.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct BatchInfo {
    /// `CreateTime`, `LogAppendTime`, or `None` in the format without timestamps.
    pub timestamp_type: Option<&'static str>,
    pub compression: &'static str,
    pub producer_id: Option<i64>,
    pub is_transactional: bool,
    /// `commit` or `abort` for a transaction marker.
    pub marker: Option<&'static str>,
}

/// The form in which a scan copies its records. All but `Fields` fill [`Record::encoded`], and need a forward
/// scan.
#[derive(Clone, Copy)]
pub(super) enum Output {
    Fields(Truncation),
    JsonLine,
    CsvLine,
    /// A batch with only this record.
    Batch,
}

impl Output {
    pub fn is_line(self) -> bool {
        matches!(self, Self::JsonLine | Self::CsvLine)
    }
}

/// The maximum sizes of the fields of a [`Record`], in bytes.
#[derive(Clone, Copy)]
pub(super) struct Truncation {
    pub key: usize,
    pub value: usize,
    /// The limit of a header's name, and that of its value.
    pub header: usize,
    pub header_count: usize,
}

impl Truncation {
    /// The limits for lists, which keep a record below 15 KiB.
    pub const PREVIEW: Self = Self { key: 1 << 10, value: 4 << 10, header: 128, header_count: 16 };
    /// The limits for a single record.
    pub const DETAIL: Self = Self { key: 64 << 10, value: 1 << 20, header: 4 << 10, header_count: 256 };
    /// The limits for the download of a key or a value.
    pub const DOWNLOAD: Self = Self { key: usize::MAX, value: usize::MAX, header: 0, header_count: 0 };
    const NOTHING: Self = Self { key: 0, value: 0, header: 0, header_count: 0 };
}

/// One record. A key or value of `None` is null.
#[derive(Debug, Serialize)]
pub(super) struct Record {
    pub partition: i32,
    pub offset: i64,
    /// Unix time in milliseconds, or -1.
    pub timestamp: i64,
    pub key: Option<Field>,
    pub value: Option<Field>,
    /// The key and the value as JSON, if their format is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_decoded: Option<DecodedField>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_decoded: Option<DecodedField>,
    /// The first headers.
    pub headers: Vec<Header>,
    /// Number of all headers.
    pub header_count: usize,
    #[serde(flatten)]
    pub batch: BatchInfo,
    /// The fields that the scan's `columns` select.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<Option<Field>>,
    /// The whole record in the form of the scan's [`Output`], unless it does not fit that.
    #[serde(skip)]
    pub encoded: Option<Vec<u8>>,
}

/// A key or a value as JSON text, or the reason why its schema did not help.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum DecodedField {
    Json { format: &'static str, schema_id: Option<String>, text: Field },
    Failed { error: String },
}

impl DecodedField {
    fn new(readable: Readable, limit: usize) -> Option<Self> {
        match readable {
            Ok(decoded) => decoded.map(|decoded| Self::Json {
                format: decoded.format,
                schema_id: decoded.schema_id,
                text: Field::new(decoded.text.as_bytes(), limit),
            }),
            Err(error) => Some(Self::Failed { error }),
        }
    }
}

/// One header of a record.
#[derive(Debug)]
pub(super) struct Header {
    /// The name, with U+FFFD for invalid UTF-8.
    pub name: String,
    pub value: Option<Field>,
}

/// The start of a key, a value or a header's value.
#[derive(Debug)]
pub(super) struct Field {
    /// Size of the whole field.
    pub size: usize,
    /// The first bytes. They end at a character boundary if `is_utf8` is set.
    pub bytes: Vec<u8>,
    /// `true` if the whole field is valid UTF-8.
    pub is_utf8: bool,
}

impl Record {
    /// Copies `entry`. A marker's key and value are part of the protocol and not data, so they are omitted.
    pub fn new(partition: i32, entry: &Entry<'_>, batch: BatchInfo, selection: &Selection) -> Self {
        let needs_decoding = batch.marker.is_none() && !matches!(selection.output, Output::Batch);
        let decoded = if needs_decoding { selection.decoding.decode(entry) } else { [Ok(None), Ok(None)] };

        let mut columns = Vec::new();
        let (limits, encoded) = match selection.output {
            Output::Fields(limits) => {
                if batch.marker.is_none() {
                    entry.decoded(&decoded).with_fields(partition, |fields| {
                        let paths = selection.columns.iter();
                        columns.extend(paths.map(|path| Some(Field::new(&path.get(fields)?, limits.key))));
                    });
                }
                (limits, None)
            }
            Output::JsonLine => {
                (Truncation::NOTHING, lines::json(&selection.topic, partition, entry, batch, &decoded))
            }
            Output::CsvLine => {
                (Truncation::NOTHING, lines::csv(partition, &entry.decoded(&decoded), &selection.columns))
            }
            // The whole key is kept, because it selects the partition to which the record is sent again.
            Output::Batch => {
                (Truncation { key: usize::MAX, ..Truncation::NOTHING }, resend::batch(entry, batch))
            }
        };

        let [key, value] = decoded;
        let field = |bytes: Option<&[u8]>, limit| {
            if batch.marker.is_some() { None } else { bytes.map(|bytes| Field::new(bytes, limit)) }
        };
        let headers = entry.headers.into_iter().flatten().take(limits.header_count).map(|header| Header {
            name: String::from_utf8_lossy(&Field::new(header.key, limits.header).bytes).into_owned(),
            value: field(header.value, limits.header),
        });

        Self {
            partition,
            offset: entry.offset,
            timestamp: entry.timestamp,
            key: field(entry.key, limits.key),
            value: field(entry.value, limits.value),
            key_decoded: DecodedField::new(key, limits.key),
            value_decoded: DecodedField::new(value, limits.value),
            headers: headers.collect(),
            header_count: entry.headers.map_or(0, |headers| headers.len()),
            batch,
            columns,
            encoded,
        }
    }

    pub fn encoded_size(&self) -> usize {
        self.encoded.as_ref().map_or(0, Vec::len)
    }

    /// Returns the key and the value in their most readable form.
    pub fn readable(&self) -> [Option<&Field>; 2] {
        [(&self.key_decoded, &self.key), (&self.value_decoded, &self.value)].map(|forms| match forms {
            (Some(DecodedField::Json { text, .. }), _) => Some(text),
            (_, field) => field.as_ref(),
        })
    }
}

impl Field {
    fn new(bytes: &[u8], limit: usize) -> Self {
        let text = str::from_utf8(bytes).ok();
        let end = text.map_or(limit, |text| text.floor_char_boundary(limit));
        Self { size: bytes.len(), bytes: bytes.get(..end).unwrap_or(bytes).to_vec(), is_utf8: text.is_some() }
    }

    /// Returns the copied part as text, or `None` if the field is not valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        if self.is_utf8 { str::from_utf8(&self.bytes).ok() } else { None }
    }

    pub fn is_truncated(&self) -> bool {
        self.bytes.len() < self.size
    }
}

impl Serialize for Field {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let bytes = self.text().map_or_else(|| Bytes::binary(&self.bytes), Bytes::Text);
        if !self.is_truncated() {
            return bytes.serialize(serializer);
        }
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("prefix", &bytes)?;
        map.serialize_entry("size", &self.size)?;
        map.end()
    }
}

impl Serialize for Header {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.name, &self.value).serialize(serializer)
    }
}
