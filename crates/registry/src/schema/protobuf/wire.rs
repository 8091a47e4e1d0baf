//! Protobuf's binary encoding: the check of a payload, and its reading without a schema.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};

use super::link::allows_invalid_utf8;
use crate::schema::{Fault, NESTING_MAX, check_depth, read_varint, read_zigzag, take};

/// Maximum size in bytes and nesting of a payload that is read without a schema.
const GUESS_SIZE_MAX: usize = 256 << 10;
const GUESS_DEPTH_MAX: usize = 12;

/// Reads the position of a record's message in its schema. It is empty for the first message.
///
/// Errors: the indexes are malformed.
pub(crate) fn read_indexes(bytes: &mut &[u8]) -> Result<Vec<usize>, Fault> {
    let mut read = || usize::try_from(read_zigzag(bytes).ok()?).ok();
    let indexes =
        read().filter(|count| *count <= NESTING_MAX).and_then(|count| (0..count).map(|_| read()).collect());
    indexes.ok_or_else(|| Fault::new("the indexes of the Protobuf message are malformed"))
}

/// Checks the fields of a message, up to the end of `bytes` or of the `group` with that number. A field that
/// the message does not declare is an error, unless its number is in a range of extensions.
pub(super) fn check_message(
    message: &MessageDescriptor,
    bytes: &mut &[u8],
    group: Option<u32>,
    depth: usize,
) -> Result<(), Fault> {
    check_depth(depth)?;

    // The numbers of the required fields that have not been seen yet. Only proto2 has any.
    let mut required = BTreeSet::new();
    if message.parent_file().syntax() == prost_reflect::Syntax::Proto2 {
        let fields = message.fields().filter(|field| field.cardinality() == Cardinality::Required);
        required.extend(fields.map(|field| field.number()));
    }

    while !bytes.is_empty() || group.is_some() {
        let (number, wire_type) = read_tag(bytes)?;
        if wire_type == WireType::EndGroup && group == Some(number) {
            break;
        }

        required.remove(&number);
        match message.get_field(number) {
            Some(field) => {
                check_field(&field, wire_type, bytes, depth).map_err(|fault| fault.within(field.name()))?
            }
            None if message.extension_ranges().any(|range| range.contains(&number)) => {
                skip_value(number, wire_type, bytes, depth)?;
            }
            None => {
                return Err(Fault::new(format!(
                    "{} has no field with the number {number}",
                    message.full_name()
                )));
            }
        }
    }

    match required.first().and_then(|number| message.get_field(*number)) {
        Some(field) => Err(Fault::new("it is required, but missing").within(field.name())),
        None => Ok(()),
    }
}

/// Checks and consumes the value after the tag of `field`.
fn check_field(
    field: &FieldDescriptor,
    wire_type: WireType,
    bytes: &mut &[u8],
    depth: usize,
) -> Result<(), Fault> {
    let kind = field.kind();
    let expected = if field.is_group() { WireType::StartGroup } else { kind.wire_type() };

    // Repeated numbers may be packed, whatever the schema says.
    if field.is_list() && wire_type == WireType::LengthDelimited && expected != wire_type && !field.is_group()
    {
        let mut packed = read_sized(bytes)?;
        while !packed.is_empty() {
            read_value(expected, &mut packed)?;
        }
        return Ok(());
    }

    match &kind {
        // A text that was printed from a descriptor may declare a group as a message.
        Kind::Message(message) if wire_type == WireType::StartGroup && may_be_group(field) => {
            check_message(message, bytes, Some(field.number()), depth + 1)
        }
        _ if wire_type != expected => {
            Err(Fault::new(format!("the wire type {wire_type:?} does not fit {kind:?}")))
        }
        Kind::Message(message) => check_message(message, &mut read_sized(bytes)?, None, depth + 1),
        Kind::String if !allows_invalid_utf8(field) => {
            str::from_utf8(read_sized(bytes)?).map(drop).map_err(|_| Fault::new("a string is not UTF-8"))
        }
        _ => read_value(wire_type, bytes).map(drop),
    }
}

fn may_be_group(field: &FieldDescriptor) -> bool {
    field.is_group() || (field.parent_file().syntax() == prost_reflect::Syntax::Proto2 && !field.is_map())
}

/// Returns the fields of a message, with a size before each group that the schema declares as a message.
/// It reads as far as [`check_message`].
pub(super) fn with_declared_framing(
    message: &MessageDescriptor,
    bytes: &mut &[u8],
    group: Option<u32>,
    depth: usize,
) -> Result<Vec<u8>, Fault> {
    check_depth(depth)?;

    let mut out = Vec::new();
    while !bytes.is_empty() || group.is_some() {
        let start = *bytes;
        let (number, wire_type) = read_tag(bytes)?;
        if wire_type == WireType::EndGroup && group == Some(number) {
            break;
        }

        let kind = message.get_field(number).filter(|field| !field.is_group()).map(|field| field.kind());
        let content = match (kind, wire_type) {
            (Some(Kind::Message(inner)), WireType::StartGroup) => {
                with_declared_framing(&inner, bytes, Some(number), depth + 1)?
            }
            (Some(Kind::Message(inner)), WireType::LengthDelimited) => {
                with_declared_framing(&inner, &mut read_sized(bytes)?, None, depth + 1)?
            }
            _ => {
                skip_value(number, wire_type, bytes, depth)?;
                out.extend(&start[..start.len() - bytes.len()]);
                continue;
            }
        };

        encode_key(number, WireType::LengthDelimited, &mut out);
        encode_varint(content.len() as u64, &mut out);
        out.extend(content);
    }
    Ok(out)
}

/// Consumes the value after a tag, which may be a group.
fn skip_value(number: u32, wire_type: WireType, bytes: &mut &[u8], depth: usize) -> Result<(), Fault> {
    check_depth(depth)?;
    if wire_type != WireType::StartGroup {
        return read_value(wire_type, bytes).map(drop);
    }

    loop {
        match read_tag(bytes)? {
            (inner, WireType::EndGroup) if inner == number => return Ok(()),
            (inner, inner_type) => skip_value(inner, inner_type, bytes, depth + 1)?,
        }
    }
}

/// Returns the fields by number, if all of `bytes` is a well-formed message.
pub(crate) fn without_schema(bytes: &[u8]) -> Option<Value> {
    if bytes.is_empty() || bytes.len() > GUESS_SIZE_MAX { None } else { guess(bytes, 0) }
}

/// Reads `bytes` as a message without a schema. A field with a length is shown as text, else as a nested
/// message, else as base64.
fn guess(mut bytes: &[u8], depth: usize) -> Option<Value> {
    let mut fields = BTreeMap::<u32, Vec<Value>>::new();
    while !bytes.is_empty() {
        // Real schemas have small numbers, and random bytes mostly do not.
        let (number, wire_type) = read_tag(&mut bytes).ok().filter(|(number, _)| *number < 2_000)?;
        let value = match read_value(wire_type, &mut bytes).ok()? {
            Raw::Number(number) => number.cast_signed().into(),
            Raw::Bytes(inner) => guess_delimited(inner, depth),
        };
        fields.entry(number).or_default().push(value);
    }

    // A field that occurs several times becomes an array.
    let single = |mut values: Vec<Value>| if values.len() == 1 { values.remove(0) } else { values.into() };
    Some(fields.into_iter().map(|(number, values)| (number.to_string(), single(values))).collect())
}

fn guess_delimited(bytes: &[u8], depth: usize) -> Value {
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(char::is_control)
    {
        return text.into();
    }

    if depth < GUESS_DEPTH_MAX
        && let Some(message) = guess(bytes, depth + 1)
    {
        return message;
    }

    json!({ "base64": STANDARD.encode(bytes) })
}

enum Raw<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

fn read_tag(bytes: &mut &[u8]) -> Result<(u32, WireType), Fault> {
    let tag = read_varint(bytes)?;
    let number = u32::try_from(tag >> 3).ok().filter(|number| *number > 0);
    number
        .zip(WireType::try_from(tag & 7).ok())
        .ok_or_else(|| Fault::new(format!("{tag} is not a valid tag")))
}

fn read_value<'a>(wire_type: WireType, bytes: &mut &'a [u8]) -> Result<Raw<'a>, Fault> {
    let little_endian =
        |bytes: &[u8]| Raw::Number(bytes.iter().rfold(0, |sum, byte| sum << 8 | u64::from(*byte)));
    match wire_type {
        WireType::Varint => read_varint(bytes).map(Raw::Number),
        WireType::ThirtyTwoBit => take(bytes, 4).map(little_endian),
        WireType::SixtyFourBit => take(bytes, 8).map(little_endian),
        WireType::LengthDelimited => read_sized(bytes).map(Raw::Bytes),
        WireType::StartGroup | WireType::EndGroup => Err(Fault::new("a group is not expected here")),
    }
}

fn read_sized<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], Fault> {
    let size = usize::try_from(read_varint(bytes)?).unwrap_or(usize::MAX);
    take(bytes, size)
}
