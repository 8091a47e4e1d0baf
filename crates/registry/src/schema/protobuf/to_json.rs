//! Protobuf payloads as JSON. Source: <https://protobuf.dev/programming-guides/json/>.
//!
//! Fields have their declared names, 64-bit integers have no quotes, and a field without presence is shown
//! even if it is zero. Every parser of the mapping accepts that. Where the mapping has no form for a value,
//! the value's fields or bytes are shown, so that it does not hide the rest of its record.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};

use super::link::{has_presence, value_name};
use super::well_known::{self, BYTES_MEMBER, Form, NULL_VALUE, TYPE_MEMBER, TimeFields};
use crate::schema::document::JsonText;
use crate::schema::{Fault, check_depth};

/// Errors: the payload is malformed, or exceeds a limit.
pub(super) fn to_json(descriptor: &MessageDescriptor, payload: &[u8]) -> Result<String, Fault> {
    let message = DynamicMessage::decode(descriptor.clone(), payload).map_err(Fault::new)?;

    let mut printer = Printer { pool: descriptor.parent_pool(), out: JsonText::default() };
    printer.message(&message, 0)?;
    printer.out.finish()
}

/// Returns the JSON of the value of a field that has this `kind`. Errors: it exceeds a limit.
pub(super) fn value_to_json(value: &Value, kind: &Kind, pool: &DescriptorPool) -> Result<String, Fault> {
    let mut printer = Printer { pool, out: JsonText::default() };
    printer.value(value, kind, 0)?;
    printer.out.finish()
}

struct Printer<'a> {
    pool: &'a DescriptorPool,
    out: JsonText,
}

impl Printer<'_> {
    /// Prints a message in the form of its type. A time or a field mask that has no text is printed as an
    /// object.
    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), Fault> {
        check_depth(depth)?;

        let descriptor = message.descriptor();
        let text = match Form::of(&descriptor) {
            Form::Wrapper => return self.only_field(message, descriptor.get_field(1), depth),
            Form::Value => {
                let chosen = descriptor.fields().find(|field| message.has_field(field));
                return self.only_field(message, chosen, depth);
            }
            Form::Any => return self.any(message, depth),
            Form::Timestamp => time_fields(message).and_then(TimeFields::format_timestamp),
            Form::Duration => time_fields(message).and_then(TimeFields::format_duration),
            Form::FieldMask => field_mask(message),
            Form::Object => None,
        };

        if let Some(text) = text {
            self.out.print(text);
        } else {
            self.out.push("{");
            self.members(message, depth)?;
            self.out.push("}");
        }
        Ok(())
    }

    fn only_field(
        &mut self,
        message: &DynamicMessage,
        field: Option<FieldDescriptor>,
        depth: usize,
    ) -> Result<(), Fault> {
        let Some(field) = field else {
            self.out.push("null");
            return Ok(());
        };
        self.value(&message.get_field(&field), &field.kind(), depth)
    }

    fn members(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), Fault> {
        for field in message.descriptor().fields() {
            if !has_presence(&field) || message.has_field(&field) {
                self.out.start_member(field.name());
                self.value(&message.get_field(&field), &field.kind(), depth)?;
            }
        }

        for (extension, value) in message.extensions() {
            self.out.start_member(extension.json_name());
            self.value(value, &extension.kind(), depth)?;
        }
        Ok(())
    }

    /// Prints an `Any`, whose field 1 has the URL of its type, and whose field 2 has the encoded content.
    fn any(&mut self, any: &DynamicMessage, depth: usize) -> Result<(), Fault> {
        let url_field = any.get_field_by_number(1);
        let url = url_field.as_deref().and_then(Value::as_str).unwrap_or_default();
        let bytes =
            any.get_field_by_number(2).and_then(|value| value.as_bytes().cloned()).unwrap_or_default();
        if url.is_empty() && bytes.is_empty() {
            self.out.push("{}");
            return Ok(());
        }

        self.out.push("{");
        self.out.start_member(TYPE_MEMBER);
        self.out.print(url);

        // The fields of an ordinary message lie beside the URL, and a type with a form of its own is in the
        // member `value`. Content that cannot be decoded is shown as its bytes.
        let content_type = well_known::content_type(self.pool, url);
        match content_type.and_then(|descriptor| DynamicMessage::decode(descriptor, bytes.clone()).ok()) {
            Some(content) if Form::of(&content.descriptor()) == Form::Object => {
                self.members(&content, depth)?
            }
            Some(content) => {
                self.out.start_member("value");
                self.message(&content, depth + 1)?;
            }
            None => {
                self.out.start_member(BYTES_MEMBER);
                self.out.print(STANDARD.encode(bytes));
            }
        }
        self.out.push("}");
        Ok(())
    }

    fn value(&mut self, value: &Value, kind: &Kind, depth: usize) -> Result<(), Fault> {
        self.out.check_size()?;

        match value {
            Value::Bool(flag) => self.out.print(flag),
            Value::I32(number) => self.out.print(number),
            Value::I64(number) => self.out.print(number),
            Value::U32(number) => self.out.print(number),
            Value::U64(number) => self.out.print(number),
            Value::F32(number) => self.out.print_float(*number),
            Value::F64(number) => self.out.print_float(*number),
            Value::String(text) => self.out.print(text),
            Value::Bytes(bytes) => self.out.print(STANDARD.encode(bytes)),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|values| values.get_value(*number)) {
                Some(known) if known.parent_enum().full_name() == NULL_VALUE => self.out.push("null"),
                Some(known) => self.out.print(value_name(&known)),
                None => self.out.print(number),
            },
            Value::Message(message) => self.message(message, depth + 1)?,
            Value::List(items) => {
                self.out.push("[");
                for item in items {
                    self.out.start_item();
                    self.value(item, kind, depth)?;
                }
                self.out.push("]");
            }
            Value::Map(entries) => self.map(entries.iter().collect(), kind, depth)?,
        }
        Ok(())
    }

    fn map(&mut self, mut entries: Vec<(&MapKey, &Value)>, kind: &Kind, depth: usize) -> Result<(), Fault> {
        let value_kind =
            kind.as_message().expect("the entries of a map are messages").map_entry_value_field().kind();

        // The library's order is random, but a record should always have the same text.
        entries.sort_unstable_by_key(|(key, _)| *key);

        self.out.push("{");
        for (key, value) in entries {
            self.out.start_member(&key_text(key));
            self.value(value, &value_kind, depth)?;
        }
        self.out.push("}");
        Ok(())
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(flag) => flag.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}

pub(super) fn time_fields(message: &DynamicMessage) -> Option<TimeFields> {
    let seconds = message.get_field_by_number(1)?.as_i64()?;
    let nanos = message.get_field_by_number(2)?.as_i32()?;
    Some(TimeFields { seconds, nanos })
}

fn field_mask(message: &DynamicMessage) -> Option<String> {
    let field = message.get_field_by_number(1)?;
    let paths: Vec<_> = field.as_list()?.iter().filter_map(Value::as_str).collect();
    well_known::format_field_mask(&paths)
}
