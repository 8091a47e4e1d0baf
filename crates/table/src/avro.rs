//! Avro's container files, which hold manifests and manifest lists.

use anyhow::{Context, anyhow};
use apache_avro::types::Value;
use apache_avro::{Codec, DeflateSettings, Reader, Schema, Writer};
use bytes::Bytes;

/// Maximum size in bytes of a file that is read, and of each allocation for its contents.
pub(crate) const FILE_SIZE_MAX: usize = 32 << 20;

/// Maximum size in bytes of all records of a file, as [`size_of_value`] counts them.
const DECODED_SIZE_MAX: usize = 128 << 20;

/// Returns a file with `records`, which have the JSON schema `schema_text`. `marker` separates its blocks.
///
/// Errors: one of `records` is an error, or does not fit the schema.
pub(crate) fn write(
    schema_text: &str,
    metadata: &[(&str, &str)],
    marker: u128,
    records: &mut dyn Iterator<Item = anyhow::Result<Value>>,
) -> anyhow::Result<Bytes> {
    // The library would print the schema without `"logicalType": "map"`, which Iceberg's readers need. So the
    // header is written here.
    let mut header = b"Obj\x01".to_vec();
    let own = [("avro.schema", schema_text), ("avro.codec", "deflate")];
    write_varint((own.len() + metadata.len()) as i64, &mut header);
    for text in own.iter().chain(metadata).flat_map(|(key, value)| [key, value]) {
        write_varint(text.len() as i64, &mut header);
        header.extend_from_slice(text.as_bytes());
    }
    write_varint(0, &mut header);
    header.extend(marker.to_le_bytes());

    let schema = Schema::parse_str(schema_text)?;
    let codec = Codec::Deflate(DeflateSettings::default());
    let mut writer = Writer::append_to_with_codec(&schema, header, codec, marker.to_le_bytes())?;
    for record in records {
        writer.unvalidated_append_value(record?)?;
    }
    Ok(writer.into_inner()?.into())
}

/// The records of a file, which another engine may have written.
///
/// The library bounds the recursion and the memory for one record. A few bytes can stand for many large
/// records, so this bounds their sum.
pub(crate) struct Records<'a> {
    pub reader: Reader<'static, &'a [u8]>,
    /// The sum of [`size_of_value`] so far.
    size: usize,
}

impl<'a> Records<'a> {
    /// Errors: the file has no valid header.
    pub fn open(file: &'a [u8]) -> anyhow::Result<Self> {
        apache_avro::util::max_allocation_bytes(FILE_SIZE_MAX);
        Ok(Self { reader: Reader::new(file).context("it is no Avro file")?, size: 0 })
    }
}

impl Iterator for Records<'_> {
    type Item = anyhow::Result<Value>;

    fn next(&mut self) -> Option<Self::Item> {
        let record = self.reader.next()?;
        self.size += record.as_ref().map_or(0, size_of_value);

        if self.size > DECODED_SIZE_MAX {
            return Some(Err(anyhow!("its records have more than {DECODED_SIZE_MAX} bytes")));
        }
        Some(record.map_err(anyhow::Error::from))
    }
}

/// Returns the bytes of a value's texts, and some for each of its parts.
fn size_of_value(value: &Value) -> usize {
    16 + match branch(value) {
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => bytes.len(),
        Value::String(text) | Value::Enum(_, text) => text.len(),
        Value::Array(items) => items.iter().map(size_of_value).sum(),
        Value::Map(entries) => entries.iter().map(|(key, value)| key.len() + size_of_value(value)).sum(),
        Value::Record(fields) => fields.iter().map(|(name, value)| name.len() + size_of_value(value)).sum(),
        _ => 0,
    }
}

/// Appends a number in the zigzag encoding of Avro, which Kafka's records have too.
pub(crate) fn write_varint(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Returns a record with these fields.
pub(crate) fn record<const COUNT: usize>(fields: [(&str, Value); COUNT]) -> Value {
    Value::Record(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Returns the value of a union of null and one other type, in that order.
pub(crate) fn optional(value: Option<Value>) -> Value {
    Value::Union(value.is_some().into(), Box::new(value.unwrap_or(Value::Null)))
}

/// Returns the branch of a union, or any other value as it is.
pub(crate) fn branch(value: &Value) -> &Value {
    if let Value::Union(_, branch) = value { branch } else { value }
}

/// Returns the field `name` of a record, without its union.
pub(crate) fn field<'a>(record: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Record(fields) = record else { return None };
    fields.iter().find(|(own, _)| own == name).map(|(_, value)| branch(value))
}
