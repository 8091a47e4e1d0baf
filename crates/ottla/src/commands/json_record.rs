//! The JSON form of a record, which `ottla consume --json` prints and `ottla produce --input json` reads.
//!
//! Keys, values and header values are strings if they are valid UTF-8, `null` if they are null, and otherwise
//! `{"base64": ".."}`.

use std::sync::Arc;

use anyhow::{Context, bail};
use ottla_client::{ConsumerRecord, Header, Headers, Record, Timestamp};
use ottla_protocol::record::reader::HEADER_COUNT_MAX;
use ottla_reports::json::Bytes;
use ottla_security::json;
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

/// Parses the JSON object in `line` as a record for `topic`.
///
/// The object's topic, partition and offset are ignored, because the command selects the destination. A value
/// that is a JSON object or number is sent as its JSON text.
pub fn from_json(line: &[u8], topic: &Arc<str>) -> anyhow::Result<Record> {
    let object = json::parse_unbounded(line).context("not a JSON object")?;
    let Value::Object(fields) = object else { bail!("not a JSON object") };

    let mut record = Record::new(Arc::clone(topic));
    record.key = bytes_from_json(fields.get("key")).context("key")?.map(Into::into);
    record.value = bytes_from_json(fields.get("value")).context("value")?.map(Into::into);
    record.timestamp = match fields.get("timestamp") {
        None | Some(Value::Null) => None,
        Some(time) => Some(Timestamp(time.as_i64().context("timestamp is not an integer")?)),
    };

    if let Some(headers) = fields.get("headers").filter(|headers| !headers.is_null()) {
        for header in headers.as_array().context("headers is not a list")? {
            let Some([Value::String(name), value]) = header.as_array().map(Vec::as_slice) else {
                bail!("a header is not [\"name\", value]");
            };
            let value = bytes_from_json(Some(value)).context("header value")?.map(Into::into);
            record.headers.push(Header { name: name.as_str().into(), value });
        }
    }
    Ok(record)
}

fn bytes_from_json(value: Option<&Value>) -> anyhow::Result<Option<Vec<u8>>> {
    match value {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone().into_bytes())),
        Some(Value::Object(fields)) if fields.len() == 1 && fields.contains_key("base64") => {
            let text = fields["base64"].as_str().context("base64 is not a string")?;
            base64::decode(text).context("base64 cannot be decoded").map(Some)
        }
        Some(other) => Ok(Some(other.to_string().into_bytes())),
    }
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
    fn objects_are_sent_as_their_text_and_missing_fields_are_null() {
        let record = from_json(br#"{"value":{"a":1}}"#, &"t".into()).unwrap();
        assert_eq!(record, Record::new("t").value(r#"{"a":1}"#));
    }

    #[test]
    fn invalid_record_is_rejected() {
        for line in [
            "",
            "[]",
            "{",
            r#"{"timestamp":"x"}"#,
            r#"{"headers":{}}"#,
            r#"{"headers":[["a"]]}"#,
            r#"{"key":{"base64":"*"}}"#,
        ] {
            assert!(from_json(line.as_bytes(), &"t".into()).is_err(), "{line}");
        }
    }
}
