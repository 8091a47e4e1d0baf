//! Protobuf's messages as the rows of a table.

use ottla_table::row::{Field, Primitive, RowWriter, Type};
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

use super::link::{has_presence, value_name};
use super::well_known::Form;
use super::{Protobuf, to_json, wire};
use crate::schema::Fault;
use crate::schema::avro::format_decimal;
use crate::schema::rows::{Conversion, Walk, check_size, microseconds};
use crate::time::SECOND;

/// The type of an unsigned integer of 64 bits, which a long cannot hold.
const UNSIGNED_LONG: Primitive = Primitive::Decimal { precision: 20, scale: 0 };

/// The conversion of the payloads of one message.
pub(in crate::schema) struct ProtobufRows {
    message: MessageDescriptor,
    plan: Plan,
    value_type: Type,
}

/// The way in which a value is written. It mirrors the value's [`Type`].
enum Plan {
    Scalar(Kind),
    /// Any value as JSON text, with the kind of its field, and the types that an `Any` can have.
    Text(Kind, DescriptorPool),
    Timestamp,
    Decimal,
    /// A message whose only field, which has the number 1, stands for it.
    Wrapper(Kind),
    Message(Vec<FieldPlan>),
    List(Box<Self>),
    /// The kind of the keys, and the plan of the values.
    Map(Kind, Box<Self>),
}

struct FieldPlan {
    descriptor: FieldDescriptor,
    /// `true` if the field is null unless it is set.
    has_presence: bool,
    plan: Plan,
}

impl Protobuf {
    /// Returns the conversion of each message for which some client writes `indexes`.
    pub fn rows(&self, indexes: &[usize]) -> Vec<Result<ProtobufRows, Fault>> {
        let rows_of = |message: MessageDescriptor| {
            self.check_convertible()?;
            let (plan, value_type) = Walk::root(|walk| plan_message(&message, walk))?;
            Ok(ProtobufRows { message, plan, value_type })
        };
        self.messages.all_at(indexes).into_iter().map(rows_of).collect()
    }

    /// Returns the index of a payload's message in the result of [`Self::rows`].
    ///
    /// Errors: the payload fits none of several messages, or means different things in two.
    pub fn variant_of(&self, indexes: &[usize], payload: &[u8]) -> Result<usize, Fault> {
        let fitting = self.messages.resolve(indexes, payload)?;

        // If the payload fits two messages, decoding fails unless both give the same JSON.
        if fitting.len() > 1 {
            self.decode(indexes, payload)?;
        }

        let position = self.messages.all_at(indexes).iter().position(|message| *message == fitting[0]);
        Ok(position.expect("a message that fits is one of all"))
    }
}

/// Returns how to write a message, and the type of its column. A message that cannot be columns becomes JSON
/// text: one that may hold anything, has no fields, contains itself or is too deep.
fn plan_message(message: &MessageDescriptor, walk: &mut Walk<String>) -> Result<(Plan, Type), Fault> {
    let pool = message.parent_pool();
    let wrapped = message.get_field(1).filter(|field| !field.is_list() && !field.is_map());

    let nested = match (Form::of(message), wrapped) {
        (Form::Timestamp, _) => Some((Plan::Timestamp, walk.leaf(Primitive::TimestampTz)?)),
        (Form::Wrapper, Some(field)) => {
            Some((Plan::Wrapper(field.kind()), walk.leaf(primitive_of(&field.kind()))?))
        }
        (Form::Wrapper | Form::Value | Form::Any, _) => None,
        _ if is_decimal(message) => Some((Plan::Decimal, walk.leaf(Primitive::String)?)),
        _ if message.fields().len() == 0 => None,
        _ => walk.within(Some(message.full_name().to_owned()), |walk| {
            let mut plans = Vec::new();
            let mut fields = Vec::new();
            for descriptor in message.fields() {
                let (plan, field_type) = plan_field(&descriptor, walk)?;

                // The tag identifies the field by its number, which stays when the field is renamed.
                let tag = Some(format!("{}#{}", message.full_name(), descriptor.number()));
                fields.push(Field { tag, ..Field::new(descriptor.name(), field_type) });

                let is_single = !descriptor.is_list() && !descriptor.is_map();
                plans.push(FieldPlan {
                    has_presence: is_single && has_presence(&descriptor),
                    descriptor,
                    plan,
                });
            }
            Ok((Plan::Message(plans), Type::Struct(fields)))
        })?,
    };

    match nested {
        Some(planned) => Ok(planned),
        None => Ok((Plan::Text(Kind::Message(message.clone()), pool.clone()), walk.leaf(Primitive::String)?)),
    }
}

fn plan_field(field: &FieldDescriptor, walk: &mut Walk<String>) -> Result<(Plan, Type), Fault> {
    let pool = field.parent_pool();
    let kind = field.kind();
    let nested = match &kind {
        Kind::Message(entry) if field.is_map() => walk.within(None, |walk| {
            let key = entry.map_entry_key_field().kind();
            let key_type = primitive_of(&key);
            walk.leaf(key_type)?;

            let (plan, value_type) = plan_single(entry.map_entry_value_field().kind(), walk)?;
            Ok((Plan::Map(key, Box::new(plan)), Type::Map(key_type, Box::new(value_type))))
        })?,
        _ if field.is_list() => walk.within(None, |walk| {
            let (plan, element_type) = plan_single(kind.clone(), walk)?;
            Ok((Plan::List(Box::new(plan)), Type::List(Box::new(element_type))))
        })?,
        _ => Some(plan_single(kind, walk)?),
    };

    match nested {
        Some(planned) => Ok(planned),
        None => Ok((Plan::Text(field.kind(), pool.clone()), walk.leaf(Primitive::String)?)),
    }
}

fn plan_single(kind: Kind, walk: &mut Walk<String>) -> Result<(Plan, Type), Fault> {
    if let Kind::Message(message) = &kind {
        return plan_message(message, walk);
    }

    let value_type = walk.leaf(primitive_of(&kind))?;
    Ok((Plan::Scalar(kind), value_type))
}

/// Returns the type of the values that [`write_scalar`] writes.
const fn primitive_of(kind: &Kind) -> Primitive {
    match kind {
        Kind::Bool => Primitive::Boolean,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Primitive::Int,
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => Primitive::Long,
        Kind::Uint64 | Kind::Fixed64 => UNSIGNED_LONG,
        Kind::Float => Primitive::Float,
        Kind::Double => Primitive::Double,
        Kind::Bytes => Primitive::Binary,
        Kind::String | Kind::Enum(_) | Kind::Message(_) => Primitive::String,
    }
}

/// Returns `true` for Confluent's decimal. The fields are checked too, because a schema may declare another
/// message under this name.
fn is_decimal(message: &MessageDescriptor) -> bool {
    let kinds = message.fields().map(|field| (field.number(), field.kind(), field.is_list()));
    message.full_name() == "confluent.type.Decimal"
        && kinds.eq([(1, Kind::Bytes, false), (2, Kind::Uint32, false), (3, Kind::Int32, false)])
}

impl Conversion for ProtobufRows {
    fn value_type(&self) -> &Type {
        &self.value_type
    }

    fn write(&self, payload: &[u8], row: &mut RowWriter) -> Result<(), Fault> {
        let decode = |bytes: &[u8]| DynamicMessage::decode(self.message.clone(), bytes).map_err(Fault::new);

        // A text that was printed from a descriptor may declare a group as a message. So a payload that does
        // not decode is tried again with the framing that the text declares.
        let message = decode(payload).or_else(|fault| {
            let reframed = wire::with_declared_framing(&self.message, &mut &*payload, None, 0);
            reframed.map_or(Err(fault), |reframed| decode(&reframed))
        })?;

        let value = Value::Message(message);
        check_declared(&value)?;
        write(&self.plan, &value, row)
    }
}

/// Errors: a message has a field for which no column exists, so that its row would lose it.
fn check_declared(value: &Value) -> Result<(), Fault> {
    match value {
        Value::Message(message) => {
            let unknown = message.unknown_fields().map(|field| field.number());
            if let Some(number) =
                unknown.chain(message.extensions().map(|(extension, _)| extension.number())).next()
            {
                return Err(Fault::new(format!("the message declares no field with the number {number}")));
            }
            message.fields().try_for_each(|(field, value)| {
                check_declared(value).map_err(|fault| fault.within(field.name()))
            })
        }
        Value::List(items) => items.iter().try_for_each(check_declared),
        Value::Map(entries) => entries.values().try_for_each(check_declared),
        _ => Ok(()),
    }
}

/// Appends a decoded value to `row`, by the `plan` that was made for its type.
fn write(plan: &Plan, value: &Value, row: &mut RowWriter) -> Result<(), Fault> {
    check_size(row)?;

    match (plan, value) {
        (Plan::Scalar(kind), value) => write_scalar(kind, value, row),
        (Plan::Text(kind, pool), value) => match to_json::value_to_json(value, kind, pool)?.as_str() {
            "null" => row.null(),
            text => row.bytes(text.as_bytes()),
        },
        (Plan::Timestamp, Value::Message(message)) => {
            let time = to_json::time_fields(message).expect("a timestamp has these fields");
            row.fixed(
                microseconds(i128::from(time.seconds) * SECOND + i128::from(time.nanos))?.to_le_bytes(),
            );
        }
        (Plan::Decimal, Value::Message(message)) => {
            // Field 1 has the unscaled number, and field 3 the scale.
            let field = |number| message.get_field_by_number(number).expect("a decimal has this field");
            let unscaled = field(1).as_bytes().cloned().unwrap_or_default();
            let text = format_decimal(&unscaled, field(3).as_i32().unwrap_or_default().into());
            row.bytes(text.ok_or_else(|| Fault::limit("a decimal is too long"))?.as_bytes());
        }
        (Plan::Wrapper(kind), Value::Message(message)) => {
            write_scalar(kind, &message.get_field_by_number(1).expect("a wrapper has this field"), row);
        }
        (Plan::Message(fields), Value::Message(message)) => {
            row.start_struct();
            for FieldPlan { descriptor, has_presence, plan } in fields {
                if *has_presence && !message.has_field(descriptor) {
                    row.null();
                    continue;
                }
                let written = write(plan, &message.get_field(descriptor), row);
                written.map_err(|fault| fault.within(descriptor.name()))?;
            }
        }
        (Plan::List(element), Value::List(items)) => {
            let count_position = row.start_items();
            items.iter().try_for_each(|item| write(element, item, row))?;
            row.end_items(count_position, items.len());
        }
        (Plan::Map(key_kind, plan), Value::Map(entries)) => {
            // The library's order is random, but a record should always have the same row.
            let mut entries = Vec::from_iter(entries);
            entries.sort_unstable_by_key(|(key, _)| *key);

            let count_position = row.start_items();
            for (key, value) in &entries {
                write_scalar(key_kind, &Value::from((*key).clone()), row);
                write(plan, value, row)?;
            }
            row.end_items(count_position, entries.len());
        }
        _ => unreachable!("the value has the type for which the plan was made"),
    }
    Ok(())
}

fn write_scalar(kind: &Kind, value: &Value, row: &mut RowWriter) {
    match value {
        Value::Bool(flag) => row.fixed([u8::from(*flag)]),
        Value::I32(number) => row.fixed(number.to_le_bytes()),
        Value::I64(number) => row.fixed(number.to_le_bytes()),
        Value::U32(number) => row.fixed(i64::from(*number).to_le_bytes()),
        Value::U64(number) => row.fixed(i128::from(*number).to_le_bytes()),
        Value::F32(number) => row.fixed(number.to_le_bytes()),
        Value::F64(number) => row.fixed(number.to_le_bytes()),
        Value::String(text) => row.bytes(text.as_bytes()),
        Value::Bytes(bytes) => row.bytes(bytes),
        Value::EnumNumber(number) => match kind.as_enum().and_then(|values| values.get_value(*number)) {
            Some(known) => row.bytes(value_name(&known).as_bytes()),
            None => row.bytes(number.to_string().as_bytes()),
        },
        Value::Message(_) | Value::List(_) | Value::Map(_) => unreachable!("the kind is scalar"),
    }
}
