//! Output formats of `ottla consume`.

use std::io::{self, Write};

use anyhow::{Context, bail};
use ottla_client::{ConsumerRecord, ShareRecord};

use super::decoding::Readable;
use crate::cli::{ConsumeOptions, Field};
use crate::commands::json_record::to_json;
use crate::commands::time::format_rfc3339;

/// An output format for records.
#[derive(Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON object per line.
    Json,
    /// A template of literal text and record fields.
    Template {
        /// The parts, in output order.
        parts: Vec<Part>,
        /// The text that is printed for null.
        null: String,
    },
}

/// A part of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Literal text.
    Text(Vec<u8>),
    /// A field of the record.
    Field(Item),
}

/// A record field that a template can print.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Time,
    Key,
    Value,
    Headers,
    KeySize,
    ValueSize,
}

impl Item {
    const NAMES: [(&'static str, Self); 10] = [
        ("topic", Self::Topic),
        ("partition", Self::Partition),
        ("offset", Self::Offset),
        ("timestamp", Self::Timestamp),
        ("time", Self::Time),
        ("key", Self::Key),
        ("value", Self::Value),
        ("headers", Self::Headers),
        ("key_size", Self::KeySize),
        ("value_size", Self::ValueSize),
    ];
}

impl Format {
    /// Returns the format that the options select.
    pub fn of(options: &ConsumeOptions) -> anyhow::Result<Self> {
        if options.output.json {
            return Ok(Self::Json);
        }

        let parts = match &options.format {
            Some(template) if options.property.is_empty() => {
                parse_with_fields(template).with_context(|| format!("--format `{template}`"))?
            }
            Some(template) => parse(template)?,
            None => fields_then_value(&options.print),
        };
        Ok(Self::Template { parts, null: options.null.clone() })
    }

    /// Prints one record of a share group. JSON includes its delivery count.
    pub fn write_acquired(
        &self,
        acquired: &ShareRecord,
        readable: &Readable,
        out: &mut impl Write,
    ) -> io::Result<()> {
        if *self != Self::Json {
            return self.write(&acquired.record, readable, out);
        }

        let mut json = to_json(&acquired.record);
        json["delivery_count"] = acquired.delivery_count.into();
        write_json(&json, readable, out)
    }

    /// Prints one record.
    pub fn write(
        &self,
        record: &ConsumerRecord,
        readable: &Readable,
        out: &mut impl Write,
    ) -> io::Result<()> {
        match self {
            Self::Json => write_json(&to_json(record), readable, out),
            Self::Template { parts, null } => parts.iter().try_for_each(|part| match (part, readable) {
                (Part::Text(text), _) => out.write_all(text),
                (Part::Field(Item::Key), [Some(decoded), _])
                | (Part::Field(Item::Value), [_, Some(decoded)]) => out.write_all(decoded.text.as_bytes()),
                (Part::Field(item), _) => write_item(*item, record, null, out),
            }),
        }
    }
}

/// Prints the object `record` with its decoded fields. Their text is copied, which keeps its order and
/// digits.
fn write_json(record: &serde_json::Value, readable: &Readable, out: &mut impl Write) -> io::Result<()> {
    // Omit the closing brace, so that the decoded fields can follow.
    let text = serde_json::to_vec(record)?;
    out.write_all(&text[..text.len() - 1])?;
    for (name, decoded) in ["key", "value"].into_iter().zip(readable) {
        if let Some(decoded) = decoded {
            write!(out, r#","{name}_decoded":{}"#, decoded.text)?;
        }
    }
    out.write_all(b"}\n")
}

fn fields_then_value(fields: &[Field]) -> Vec<Part> {
    let items = fields.iter().map(|field| match field {
        Field::Topic => Item::Topic,
        Field::Partition => Item::Partition,
        Field::Offset => Item::Offset,
        Field::Timestamp => Item::Timestamp,
        Field::Time => Item::Time,
        Field::Headers => Item::Headers,
        Field::Key => Item::Key,
    });
    let before = items.flat_map(|item| [Part::Field(item), Part::Text(b"\t".to_vec())]);
    before.chain([Part::Field(Item::Value), Part::Text(b"\n".to_vec())]).collect()
}

/// Parses a user's template, which is a mistake if it prints the same for every record.
fn parse_with_fields(template: &str) -> anyhow::Result<Vec<Part>> {
    /// The placeholders of kcat and rpk, apart from `%T`, on which they disagree.
    const FOREIGN: [(&str, &str); 11] = [
        ("%s", "{value}"),
        ("%v", "{value}"),
        ("%k", "{key}"),
        ("%t", "{topic}"),
        ("%p", "{partition}"),
        ("%o", "{offset}"),
        ("%d", "{timestamp}"),
        ("%h", "{headers}"),
        ("%K", "{key_size}"),
        ("%S", "{value_size}"),
        ("%V", "{value_size}"),
    ];

    let parts = parse(template);
    if parts.as_ref().is_ok_and(|parts| parts.iter().any(|part| matches!(part, Part::Field(_)))) {
        return parts;
    }

    if FOREIGN.iter().any(|(placeholder, _)| template.contains(placeholder)) {
        let own =
            FOREIGN.iter().fold(template.replace('{', "\\{"), |text, (from, to)| text.replace(from, to));
        bail!(
            "the % placeholders of kcat and rpk are not supported\n  Write --format '{own}'. \
             `ottla consume --help` lists the fields."
        );
    }

    parts?;
    bail!("it has no field\n  Use --format json, or a template such as '{{key}} {{value}}\\n'.")
}

/// Parses a template such as `{offset}\t{value}\n`.
fn parse(template: &str) -> anyhow::Result<Vec<Part>> {
    let mut parts = Vec::new();
    let mut text = Vec::new();
    let mut rest = template;

    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        match c {
            '{' => {
                let Some((name, after)) = rest.split_once('}') else { bail!("unclosed `{{`") };
                let Some((_, item)) = Item::NAMES.iter().find(|(known, _)| *known == name) else {
                    let known = Item::NAMES.map(|(name, _)| name).join(", ");
                    bail!("unknown field {name}; the fields are {known}");
                };

                if !text.is_empty() {
                    parts.push(Part::Text(std::mem::take(&mut text)));
                }
                parts.push(Part::Field(*item));
                rest = after;
            }
            '\\' => {
                let escaped = rest.chars().next().context("the template ends with a single \\")?;
                rest = &rest[escaped.len_utf8()..];
                text.push(match escaped {
                    'n' => b'\n',
                    'r' => b'\r',
                    't' => b'\t',
                    '0' => 0,
                    '\\' => b'\\',
                    '{' => b'{',
                    other => bail!("invalid escape `\\{other}`"),
                });
            }
            c => text.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }

    if !text.is_empty() {
        parts.push(Part::Text(text));
    }
    Ok(parts)
}

fn write_item(item: Item, record: &ConsumerRecord, null: &str, out: &mut impl Write) -> io::Result<()> {
    let size = |bytes: Option<usize>| bytes.map_or(-1, |size| i64::try_from(size).unwrap_or(i64::MAX));
    match item {
        Item::Topic => out.write_all(record.topic.as_bytes()),
        Item::Partition => write!(out, "{}", record.partition),
        Item::Offset => write!(out, "{}", record.offset),
        Item::Timestamp => write!(out, "{}", record.timestamp),
        Item::Time => out.write_all(format_rfc3339(record.timestamp.0).as_bytes()),
        Item::Key => out.write_all(record.key.as_deref().unwrap_or(null.as_bytes())),
        Item::Value => out.write_all(record.value.as_deref().unwrap_or(null.as_bytes())),
        Item::KeySize => write!(out, "{}", size(record.key.as_ref().map(bytes::Bytes::len))),
        Item::ValueSize => write!(out, "{}", size(record.value.as_ref().map(bytes::Bytes::len))),
        Item::Headers => {
            for (index, header) in record.headers.iter().enumerate() {
                if index > 0 {
                    out.write_all(b",")?;
                }
                write!(out, "{}=", String::from_utf8_lossy(header.key))?;
                out.write_all(header.value.unwrap_or(null.as_bytes()))?;
            }
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ottla_client::{Headers, RecordHeader, Timestamp, TimestampType};
    use ottla_protocol::types::{LeaderEpoch, Offset};

    fn record() -> ConsumerRecord {
        ConsumerRecord {
            topic: "orders".into(),
            partition: 2,
            offset: Offset(17),
            leader_epoch: LeaderEpoch(0),
            timestamp: Timestamp(1_000),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(Bytes::from_static(b"\xff apples")),
            headers: Headers::from_iter([
                RecordHeader { key: b"a", value: Some(b"1") },
                RecordHeader { key: b"b", value: None },
            ]),
        }
    }

    fn printed(format: &Format) -> Vec<u8> {
        let mut out = Vec::new();
        format.write(&record(), &Readable::default(), &mut out).unwrap();
        out
    }

    #[test]
    fn template_prints_fields_and_escapes() {
        let parts =
            parse("{topic}-{partition}@{offset}\\t{key}\\{{headers}} {key_size} {value_size} {time}\\n")
                .unwrap();
        let format = Format::Template { parts, null: "NULL".to_owned() };
        let text = "orders-2@17\tNULL{a=1,b=NULL} -1 8 1970-01-01T00:00:01.000Z\n";
        assert_eq!(String::from_utf8(printed(&format)).unwrap(), text);
    }

    #[test]
    fn values_are_printed_verbatim() {
        let format = Format::Template { parts: fields_then_value(&[Field::Offset]), null: String::new() };
        assert_eq!(printed(&format), b"17\t\xff apples\n");
    }

    #[test]
    fn invalid_template_is_rejected() {
        for template in ["{", "{nope}", "\\", "\\q", "{value"] {
            assert!(parse(template).is_err(), "{template}");
        }
    }
}
