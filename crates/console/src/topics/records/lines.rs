//! One record as a line of an export.

use ottla_registry::filter::FieldPath;
use ottla_reports::json::Bytes;
use serde::Serialize;

use super::decoding::Readable;
use super::record::{BatchInfo, Entry};

/// Maximum size of an exported record, in bytes. Escapes can make its line six times as long.
pub(super) const RECORD_SIZE_MAX: usize = 4 << 20;
/// Size that a header counts for, besides its name and its value.
const HEADER_OVERHEAD: usize = 64;

/// The object that `ottla consume --json` prints and `ottla produce --input json` reads.
#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    timestamp_type: Option<&'static str>,
    headers: Vec<(String, Option<Bytes<'a>>)>,
    key: Option<Bytes<'a>>,
    value: Option<Bytes<'a>>,
}

/// Returns a line of JSON, or `None` if the record exceeds [`RECORD_SIZE_MAX`].
pub(super) fn json(
    topic: &str,
    partition: i32,
    entry: &Entry<'_>,
    batch: BatchInfo,
    decoded: &[Readable; 2],
) -> Option<Vec<u8>> {
    if !fits(entry) {
        return None;
    }

    let Entry { offset, timestamp, key, value, .. } = *entry;
    let key = key.map(Bytes::new);
    let value = value.map(Bytes::new);
    let timestamp_type = batch.timestamp_type;
    let headers = headers(entry);
    let record = JsonRecord { topic, partition, offset, timestamp, timestamp_type, headers, key, value };
    let mut line = serde_json::to_vec(&record).ok()?;

    // The decoded fields are JSON text already, so they are spliced in before the closing brace.
    line.pop();
    for (name, decoded) in ["key", "value"].into_iter().zip(decoded) {
        if let Ok(Some(decoded)) = decoded {
            line.extend(format!(r#","{name}_decoded":{}"#, decoded.text.replace(['\n', '\r'], " ")).bytes());
        }
    }
    line.extend(b"}\n");
    Some(line)
}

/// Returns the first line of a CSV file.
pub(super) fn csv_heading(columns: &[FieldPath]) -> Vec<u8> {
    let names: Vec<_> = columns.iter().map(|path| cell(Some(path.as_str().as_bytes()))).collect();
    let rest = if columns.is_empty() { "value,headers".to_owned() } else { names.join(",") };
    format!("time,partition,offset,key,{rest}\r\n").into_bytes()
}

/// Returns a line of CSV (RFC 4180) for a decoded record, or `None` if it or the sum of its columns exceeds
/// [`RECORD_SIZE_MAX`].
pub(super) fn csv(partition: i32, entry: &Entry<'_>, columns: &[FieldPath]) -> Option<Vec<u8>> {
    if !fits(entry) {
        return None;
    }

    let time = match jiff::Timestamp::from_millisecond(entry.timestamp) {
        Ok(time) if entry.timestamp >= 0 => format!("{time:.3}"),
        _ => String::new(),
    };
    let mut cells = vec![time, partition.to_string(), entry.offset.to_string(), cell(entry.key)];
    if columns.is_empty() {
        cells.extend([cell(entry.value), cell(Some(&serde_json::to_vec(&headers(entry)).ok()?))]);
    }

    // Several columns can select the same bytes, so their sum is limited separately from the record's size.
    let mut size_left = RECORD_SIZE_MAX;
    entry.with_fields(partition, |fields| {
        for path in columns {
            let field = path.get(fields);
            size_left = size_left.checked_sub(field.as_deref().map_or(0, <[u8]>::len))?;
            cells.push(cell(field.as_deref()));
        }
        Some(())
    })?;
    Some((cells.join(",") + "\r\n").into_bytes())
}

fn fits(entry: &Entry<'_>) -> bool {
    let size = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
    let headers = entry
        .headers
        .into_iter()
        .flatten()
        .map(|header| HEADER_OVERHEAD + header.key.len() + size(header.value));
    size(entry.key) + size(entry.value) + headers.sum::<usize>() <= RECORD_SIZE_MAX
}

fn headers<'a>(entry: &Entry<'a>) -> Vec<(String, Option<Bytes<'a>>)> {
    let headers = entry.headers.into_iter().flatten();
    headers
        .map(|header| (String::from_utf8_lossy(header.key).into_owned(), header.value.map(Bytes::new)))
        .collect()
}

/// Returns a quoted cell, or an empty one for null. Any producer can write a formula into a record, so text
/// that a spreadsheet would evaluate gets a leading apostrophe.
fn cell(field: Option<&[u8]>) -> String {
    let text = match field.map(Bytes::new) {
        None => return String::new(),
        Some(Bytes::Text(text)) => text.to_owned(),
        Some(binary) => serde_json::to_string(&binary).unwrap_or_default(),
    };

    // A plain number such as `-5` is no formula.
    let start = text.trim_start_matches(|letter: char| letter.is_whitespace() || letter.is_control());
    let is_formula = start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
        && !text.parse::<f64>().is_ok_and(f64::is_finite);
    format!("\"{}{}\"", if is_formula { "'" } else { "" }, text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_share_the_limit_of_a_record() {
        let value = vec![b'x'; RECORD_SIZE_MAX / 2 + 1];
        let entry = Entry { offset: 0, timestamp: 0, key: None, value: Some(&value), headers: None };
        let line = |columns| csv(0, &entry, &FieldPath::parse_list(columns).unwrap());

        assert!(line("value,offset").is_some());
        assert!(line("value,value").is_none());
    }
}
