//! Protobuf payloads, written from JSON. Source: <https://protobuf.dev/programming-guides/json/>.
//!
//! Fields are written in the order of their numbers, and the entries of a map in the order of the text. So a
//! key always has the same bytes, which select its partition.

use std::collections::BTreeMap;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{
    DescriptorPool, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor,
    OneofDescriptor,
};

use super::link::{find_value, has_presence, value_name};
use super::well_known::{self, BYTES_MEMBER, Form, NULL_VALUE, TYPE_MEMBER, TimeFields};
use crate::decimal::Decimal;
use crate::schema::document::{Document, Member, parse_finite};
use crate::schema::{Fault, write_zigzag};

/// Returns the payload, without message indexes. The depth of `value` bounds the recursion.
///
/// Errors: the first value that does not fit its field. Required fields are not checked.
pub(super) fn from_json(descriptor: &MessageDescriptor, value: &Document) -> Result<Vec<u8>, Fault> {
    let mut writer = Writer { pool: descriptor.parent_pool(), out: Vec::new() };
    writer.message(descriptor, value)?;
    Ok(writer.out)
}

/// The properties of a field or an extension that decide its encoding.
struct Field {
    number: u32,
    kind: Kind,
    is_list: bool,
    is_map: bool,
    is_packed: bool,
    is_group: bool,
    has_presence: bool,
    oneof: Option<OneofDescriptor>,
}

impl Field {
    fn declared(field: &FieldDescriptor) -> Self {
        Self {
            number: field.number(),
            kind: field.kind(),
            is_list: field.is_list(),
            is_map: field.is_map(),
            is_packed: field.is_packed(),
            is_group: field.is_group(),
            has_presence: has_presence(field),
            oneof: field.containing_oneof(),
        }
    }

    fn extension(field: &ExtensionDescriptor) -> Self {
        Self {
            number: field.number(),
            kind: field.kind(),
            is_list: field.is_list(),
            is_map: field.is_map(),
            is_packed: field.is_packed(),
            is_group: field.is_group(),
            has_presence: field.supports_presence(),
            oneof: None,
        }
    }

    /// Finds a field. Declared names go first, because `fooBar` may be one, and also the JSON name of
    /// `foo_bar`.
    fn named(message: &MessageDescriptor, name: &str) -> Option<Self> {
        match message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name)) {
            Some(field) => Some(Self::declared(&field)),
            None => message.get_extension_by_json_name(name).as_ref().map(Self::extension),
        }
    }

    /// Returns `true` if null is a value of the field. Otherwise it means that the field is not set.
    fn has_null_value(&self) -> bool {
        match &self.kind {
            _ if self.is_list => false,
            Kind::Message(message) => Form::of(message) == Form::Value,
            Kind::Enum(values) => values.full_name() == NULL_VALUE,
            _ => false,
        }
    }
}

struct Writer<'a> {
    pool: &'a DescriptorPool,
    out: Vec<u8>,
}

impl Writer<'_> {
    /// Writes the fields of `message`, from its JSON form. Some well-known types have a form of their own.
    fn message(&mut self, message: &MessageDescriptor, value: &Document) -> Result<(), Fault> {
        match (Form::of(message), value) {
            (Form::Wrapper, _) => self.numbered(message, 1, value),

            // A `Value` has one field for each type of JSON.
            (Form::Value, Document::Null) => self.numbered(message, 1, value),
            (Form::Value, Document::Number(_)) => self.numbered(message, 2, value),
            (Form::Value, Document::String(_)) => self.numbered(message, 3, value),
            (Form::Value, Document::Bool(_)) => self.numbered(message, 4, value),
            (Form::Value, Document::Object(_)) => self.numbered(message, 5, value),
            (Form::Value, Document::Array(_)) => self.numbered(message, 6, value),

            (Form::Timestamp, Document::String(text)) => {
                let fields = TimeFields::parse_timestamp(text);
                self.time(
                    message,
                    fields.ok_or_else(|| value.mismatch("a time such as 2026-01-31T08:00:00Z"))?,
                )
            }
            (Form::Duration, Document::String(text)) => {
                let fields = TimeFields::parse_duration(text);
                self.time(message, fields.ok_or_else(|| value.mismatch("a duration such as 1.5s"))?)
            }
            (Form::FieldMask, Document::String(text)) => {
                let paths = well_known::parse_field_mask(text).into_iter().map(Document::String);
                self.numbered(message, 1, &Document::Array(paths.collect()))
            }
            (Form::Any, Document::Object(members)) if !members.is_empty() => self.any(message, members),
            (_, Document::Object(members)) => self.members(message, &Vec::from_iter(members)),
            _ => Err(value.mismatch(message.full_name())),
        }
    }

    /// Writes the members of an object, in the order of their field numbers.
    fn members(&mut self, message: &MessageDescriptor, members: &[&Member]) -> Result<(), Fault> {
        let mut by_number = BTreeMap::new();
        let mut by_oneof = BTreeMap::new();
        for (name, value) in members {
            let field = Field::named(message, name);
            let field = field.ok_or_else(|| Fault::new("the schema has no such field").within(name))?;
            if matches!(value, Document::Null) && !field.has_null_value() {
                continue;
            }

            // One field can have two names, and a oneof several fields. Neither may be set twice.
            if let Some(oneof) = &field.oneof
                && let Some(other) = by_oneof.insert(oneof.name().to_owned(), name)
            {
                return Err(Fault::new(format!("`{other}` of the same oneof is also set")).within(name));
            }
            if let Some((other, ..)) = by_number.insert(field.number, (name, field, value)) {
                return Err(Fault::new(format!("`{other}` is the same field")).within(name));
            }
        }

        for (name, field, value) in by_number.values() {
            self.field(field, value).map_err(|fault| fault.within(name))?;
        }
        Ok(())
    }

    fn time(&mut self, message: &MessageDescriptor, fields: TimeFields) -> Result<(), Fault> {
        self.numbered(message, 1, &Document::Number(fields.seconds.to_string()))?;
        self.numbered(message, 2, &Document::Number(fields.nanos.to_string()))
    }

    /// Writes an `Any`: the URL of its type as field 1, and the encoded content as field 2.
    fn any(&mut self, any: &MessageDescriptor, members: &[Member]) -> Result<(), Fault> {
        let (types, content): (Vec<_>, Vec<_>) = members.iter().partition(|(name, _)| name == TYPE_MEMBER);
        let [(_, url_value @ Document::String(url))] = types[..] else {
            return Err(Fault::new(format!("an Any needs the URL of its type in `{TYPE_MEMBER}`")));
        };
        self.numbered(any, 1, url_value)?;

        // The content may be given as its bytes, which needs no type.
        if let [(name, bytes)] = content[..]
            && name == BYTES_MEMBER
        {
            return self.numbered(any, 2, bytes).map_err(|fault| fault.within(name));
        }

        let Some(content_type) = well_known::content_type(self.pool, url) else {
            return Err(Fault::new(format!(
                "the schema lacks the type {url}; import it, or give the message as base64 in `{BYTES_MEMBER}`"
            )));
        };

        // The fields of an ordinary message lie beside the URL. A type with a form of its own is in the
        // member `value`. Go writes an `Empty` with that member too, and Java and Python without.
        let is_object = Form::of(&content_type) == Form::Object;
        let may_have_value = !is_object || content_type.full_name() == "google.protobuf.Empty";
        let mut inner = self.nested();
        match content[..] {
            [(name, value)] if may_have_value && name == "value" => inner.message(&content_type, value)?,
            _ if is_object => inner.members(&content_type, &content)?,
            _ => return Err(Fault::new(format!("an Any of {url} has only `{TYPE_MEMBER}` and `value`"))),
        }

        if !inner.out.is_empty() {
            self.delimited(2, &inner.out);
        }
        Ok(())
    }

    /// Writes a field of a well-known type.
    fn numbered(&mut self, message: &MessageDescriptor, number: u32, value: &Document) -> Result<(), Fault> {
        let field = message.get_field(number).ok_or_else(|| value.mismatch(message.full_name()))?;
        self.field(&Field::declared(&field), value)
    }

    fn field(&mut self, field: &Field, value: &Document) -> Result<(), Fault> {
        if field.is_map {
            return self.map(field, value);
        }
        if field.is_list {
            return self.list(field, value);
        }

        // A field without presence is omitted if it has its default. The value is the default exactly if all
        // its bytes are zero: -0.0 has a sign bit, and a string that is not empty has a length.
        let start = self.out.len();
        let is_default = self.tagged(field, value)?.iter().all(|byte| *byte == 0);
        if is_default && !field.has_presence {
            self.out.truncate(start);
        }
        Ok(())
    }

    /// Writes a repeated field: packed after one tag, or with a tag for each item.
    fn list(&mut self, field: &Field, value: &Document) -> Result<(), Fault> {
        let Document::Array(items) = value else { return Err(value.mismatch("an array")) };

        let mut packed = self.nested();
        for (index, item) in items.iter().enumerate() {
            let written = if field.is_packed {
                packed.untagged(&field.kind, item)
            } else {
                self.tagged(field, item).map(drop)
            };
            written.map_err(|fault| fault.within(index))?;
        }

        if !packed.out.is_empty() {
            self.delimited(field.number, &packed.out);
        }
        Ok(())
    }

    fn map(&mut self, field: &Field, value: &Document) -> Result<(), Fault> {
        let (Kind::Message(entry_type), Document::Object(members)) = (&field.kind, value) else {
            return Err(value.mismatch("an object"));
        };
        let key_field = Field::declared(&entry_type.map_entry_key_field());
        let value_field = Field::declared(&entry_type.map_entry_value_field());

        for (name, member) in members {
            let mut entry = self.nested();
            entry.tagged(&key_field, &Document::String(name.clone())).map_err(|fault| fault.within(name))?;
            entry.tagged(&value_field, member).map_err(|fault| fault.within(name))?;
            self.delimited(field.number, &entry.out);
        }
        Ok(())
    }

    /// Writes a tag and one value. Returns the bytes after the tag.
    fn tagged(&mut self, field: &Field, value: &Document) -> Result<&[u8], Fault> {
        let wire_type = if field.is_group { WireType::StartGroup } else { field.kind.wire_type() };
        encode_key(field.number, wire_type, &mut self.out);

        let start = self.out.len();
        match &field.kind {
            Kind::Message(group) if field.is_group => {
                self.message(group, value)?;
                encode_key(field.number, WireType::EndGroup, &mut self.out);
            }
            kind => self.untagged(kind, value)?,
        }
        Ok(&self.out[start..])
    }

    fn untagged(&mut self, kind: &Kind, value: &Document) -> Result<(), Fault> {
        let Kind::Message(message) = kind else {
            return write_scalar(kind, value, &mut self.out).ok_or_else(|| match kind {
                Kind::Bytes => value.mismatch("base64"),
                Kind::Enum(values) => value.mismatch(&list_names(values)),
                _ => value.mismatch(&format!("{kind:?}")),
            });
        };

        let mut inner = self.nested();
        inner.message(message, value)?;
        write_sized(&inner.out, &mut self.out);
        Ok(())
    }

    fn delimited(&mut self, number: u32, bytes: &[u8]) {
        encode_key(number, WireType::LengthDelimited, &mut self.out);
        write_sized(bytes, &mut self.out);
    }

    /// Returns a writer for bytes that their length must precede.
    const fn nested(&self) -> Self {
        Self { pool: self.pool, out: Vec::new() }
    }
}

/// Appends a scalar without its tag. Returns `None` if `value` is not of that kind.
fn write_scalar(kind: &Kind, value: &Document, out: &mut Vec<u8>) -> Option<()> {
    match (kind, value) {
        (Kind::Double, _) => out.extend(float::<f64>(value)?.to_le_bytes()),
        (Kind::Float, _) => out.extend(float::<f32>(value)?.to_le_bytes()),

        // A negative number is extended to 64 bits.
        (Kind::Int32, _) => encode_varint(i64::from(integer::<i32>(value)?).cast_unsigned(), out),
        (Kind::Int64, _) => encode_varint(integer::<i64>(value)?.cast_unsigned(), out),
        (Kind::Uint32, _) => encode_varint(integer::<u32>(value)?.into(), out),
        (Kind::Uint64, _) => encode_varint(integer::<u64>(value)?, out),
        (Kind::Sint32, _) => write_zigzag(integer::<i32>(value)?.into(), out),
        (Kind::Sint64, _) => write_zigzag(integer::<i64>(value)?, out),
        (Kind::Fixed32, _) => out.extend(integer::<u32>(value)?.to_le_bytes()),
        (Kind::Fixed64, _) => out.extend(integer::<u64>(value)?.to_le_bytes()),
        (Kind::Sfixed32, _) => out.extend(integer::<i32>(value)?.to_le_bytes()),
        (Kind::Sfixed64, _) => out.extend(integer::<i64>(value)?.to_le_bytes()),
        (Kind::Bool, Document::Bool(flag)) => out.push(u8::from(*flag)),
        (Kind::Bool, Document::String(text)) => out.push(u8::from(text.parse::<bool>().ok()?)),
        (Kind::String, Document::String(text)) => write_sized(text.as_bytes(), out),
        (Kind::Bytes, Document::String(text)) => {
            let engine = if text.contains(['-', '_']) { &URL_SAFE_NO_PAD } else { &STANDARD_NO_PAD };
            write_sized(&engine.decode(text.trim_end_matches('=')).ok()?, out);
        }
        (Kind::Enum(values), _) => encode_varint(i64::from(enum_number(values, value)?).cast_unsigned(), out),
        _ => return None,
    }
    Some(())
}

fn write_sized(bytes: &[u8], out: &mut Vec<u8>) {
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn integer<T: TryFrom<i128>>(value: &Document) -> Option<T> {
    let (Document::Number(text) | Document::String(text)) = value else { return None };
    Decimal::parse(text)?.to_integer(0)
}

fn float<T: FromStr + Into<f64> + Copy>(value: &Document) -> Option<T> {
    match value {
        Document::String(text) => parse_finite(text).or_else(|| value.to_float()),
        _ => value.to_float(),
    }
}

/// Returns the first names of an enum, for an error.
fn list_names(values: &EnumDescriptor) -> String {
    const NAME_COUNT_MAX: usize = 10;

    let names: Vec<_> =
        values.values().take(NAME_COUNT_MAX).map(|value| value_name(&value).to_owned()).collect();
    let rest = if values.values().len() > NAME_COUNT_MAX { ", ..." } else { "" };
    format!("{} ({}{rest})", values.full_name(), names.join(", "))
}

fn enum_number(values: &EnumDescriptor, value: &Document) -> Option<i32> {
    match value {
        Document::Null if values.full_name() == NULL_VALUE => Some(0),
        Document::String(name) => {
            find_value(values, name).map(|known| known.number()).or_else(|| integer(value))
        }
        _ => integer(value),
    }
}
