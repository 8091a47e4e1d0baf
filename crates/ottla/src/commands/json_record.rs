//! The JSON form of a record, which `ottla consume --json` prints and `ottla produce --input json` reads.
//!
//! Keys, values and header values are strings if they are valid UTF-8, `null` if they are null, and otherwise
//! `{"base64": ".."}`.

use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use ottla_client::{ConsumerRecord, Header, Headers, Record, Timestamp};
use ottla_protocol::record::reader::HEADER_COUNT_MAX;
use ottla_protocol::text::{Encoding, decode};
use ottla_registry::schema::compact_json;
use ottla_reports::json::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::base64;

/// Converts a consumed record to a JSON object.
pub fn to_json(record: &ConsumerRecord) -> Value {
    json!({
        "topic": &*record.topic,
        "partition": record.partition,
        "offset": record.offset.0,
        "timestamp": record.timestamp.0,
        "timestamp_type": record.timestamp_type.name(),
        "headers": headers_to_json(&record.headers),
        "key": bytes_to_json(record.key.as_deref()),
        "value": bytes_to_json(record.value.as_deref()),
    })
}

/// Returns a list of pairs, or only the number of headers if there are too many. [`from_json`] rejects the
/// latter, so a copy through a pipe loses no headers silently.
fn headers_to_json(headers: &Headers) -> Value {
    if headers.len() > HEADER_COUNT_MAX {
        return json!({ "too_many": headers.len() });
    }

    headers
        .iter()
        .map(|header| json!([String::from_utf8_lossy(header.key), bytes_to_json(header.value)]))
        .collect()
}

fn bytes_to_json(bytes: Option<&[u8]>) -> Value {
    json!(bytes.map(Bytes::new))
}

/// The members of a record's JSON object. Another member shows that the object is a user's own, whose content
/// would be dropped.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    /// It is required, because a null value deletes the key from a compacted topic.
    value: &'a RawValue,
    timestamp: Option<i64>,
    headers: Option<Vec<(String, &'a RawValue)>>,

    // These describe the record that was read. The command selects the destination.
    #[serde(rename = "topic")]
    _topic: Option<String>,
    #[serde(rename = "partition")]
    _partition: Option<i32>,
    #[serde(rename = "offset")]
    _offset: Option<i64>,
    #[serde(rename = "timestamp_type")]
    _timestamp_type: Option<IgnoredAny>,
    #[serde(rename = "delivery_count")]
    _delivery_count: Option<IgnoredAny>,
    #[serde(rename = "key_decoded")]
    _key_decoded: Option<IgnoredAny>,
    #[serde(rename = "value_decoded")]
    _value_decoded: Option<IgnoredAny>,
}

/// The form of bytes that are not UTF-8.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Encoded {
    base64: String,
}

/// Parses the JSON object in `line` as a record for `topic`.
///
/// A key or value that is neither a string nor null is sent as its JSON text, without white space. So numbers
/// keep their digits.
pub fn from_json(line: &[u8], topic: &Arc<str>) -> anyhow::Result<Record> {
    let line = decode(line, Encoding::Utf8)?;
    let envelope = parse_envelope(&line).map_err(|error| {
        anyhow!(
            "the line is not a record as `ottla consume --json` prints it: {error}\n  To send each line as a \
             value, omit `--input json`. A record is {{\"key\": ..., \"value\": ...}}, and a tombstone has \
             \"value\": null."
        )
    })?;

    let mut record = Record::new(Arc::clone(topic));
    if let Some(key) = envelope.key {
        record.key = bytes_from_json(key).context("key")?;
    }
    record.value = bytes_from_json(envelope.value).context("value")?;
    record.timestamp = envelope.timestamp.map(Timestamp);

    for (name, value) in envelope.headers.unwrap_or_default() {
        let value = bytes_from_json(value).context("header value")?;
        record.headers.push(Header { name: name.as_str().into(), value });
    }
    Ok(record)
}

fn parse_envelope(line: &str) -> anyhow::Result<Envelope<'_>> {
    // serde would also fill a struct from a list.
    ensure!(line.trim_start().starts_with('{'), "it is not a JSON object");
    Ok(serde_json::from_str::<Envelope<'_>>(line)?)
}

fn bytes_from_json(raw: &RawValue) -> anyhow::Result<Option<bytes::Bytes>> {
    let text = raw.get();
    let bytes = if text == "null" {
        return Ok(None);
    } else if text.starts_with('"') {
        serde_json::from_str::<String>(text)?.into_bytes()
    } else if text.starts_with('{')
        && let Ok(encoded) = serde_json::from_str::<Encoded>(text)
    {
        base64::decode(&encoded.base64).context("base64 cannot be decoded")?
    } else {
        compact_json(text).into_bytes()
    };
    Ok(Some(bytes.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ottla_client::{RecordHeader, TimestampType};
    use ottla_protocol::types::{LeaderEpoch, Offset};

    #[test]
    fn record_round_trips_through_json() {
        let read = ConsumerRecord {
            topic: "a".into(),
            partition: 1,
            offset: Offset(2),
            leader_epoch: LeaderEpoch(0),
            timestamp: Timestamp(3),
            timestamp_type: TimestampType::CreateTime,
            key: Some(Bytes::from_static(b"k\"\n")),
            value: Some(Bytes::from_static(b"\xff\x00")),
            headers: Headers::from_iter([
                RecordHeader { key: b"h", value: Some(b"v") },
                RecordHeader { key: b"n", value: None },
                RecordHeader { key: b"h", value: Some(b"\xfe") },
            ]),
        };
        let line = to_json(&read).to_string();
        let record = from_json(line.as_bytes(), &"b".into()).unwrap();
        let expected = Record {
            topic: "b".into(),
            partition: None,
            timestamp: Some(read.timestamp),
            key: read.key,
            value: read.value,
            headers: read.headers.iter().map(Header::from).collect(),
        };
        assert_eq!(record, expected);
    }

    #[test]
    fn object_is_sent_with_its_digits_and_its_order() {
        let line =
            br#"{"key": 1.10, "value": {"z": 1.234567890123456789, "a": [123456789012345678901234, "b c"]}}"#;
        let value = r#"{"z":1.234567890123456789,"a":[123456789012345678901234,"b c"]}"#;
        assert_eq!(from_json(line, &"t".into()).unwrap(), Record::new("t").key("1.10").value(value));
    }

    #[test]
    fn tombstone_needs_an_explicit_null() {
        assert_eq!(
            from_json(br#"{"key":"k","value":null}"#, &"t".into()).unwrap(),
            Record::new("t").key("k")
        );
        assert!(from_json(br#"{"key":"k"}"#, &"t".into()).is_err());
    }

    #[test]
    fn line_that_is_not_a_record_is_rejected_with_the_remedy() {
        for line in [
            "{}",
            "{",
            r#"["k","v",1,[],"t",0,0,0,0,0,0]"#,
            r#"{"item":"apples"}"#,
            r#"{"sensor":"a","value":3}"#,
            r#"{"key":"k","payload":"v"}"#,
            r#"{"value":1,"value":2}"#,
            r#"{"value":1,"timestamp":"x"}"#,
            r#"{"value":1,"headers":{}}"#,
            r#"{"value":1,"headers":[["a"]]}"#,
        ] {
            let error = from_json(line.as_bytes(), &"t".into()).unwrap_err().to_string();
            assert!(error.contains("omit `--input json`"), "{line}: {error}");
        }
        assert!(from_json(br#"{"value":{"base64":"*"}}"#, &"t".into()).is_err());
    }
}
