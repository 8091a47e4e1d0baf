//! Avro's binary encoding, read into the rows of a table.

use std::collections::BTreeSet;

use num_bigint::BigInt;
use ottla_table::row::{Field, PRECISION_MAX, Primitive, RowWriter, Type};

use super::decode::Decoder;
use super::logical::{BinaryType, Logical, TimeType};
use super::{Avro, Node, NodeId, split_name};
use crate::schema::rows::{Conversion, Walk, check_size, microseconds};
use crate::schema::{Fault, read_zigzag, take};
use crate::time;

/// Number of a field's aliases that can name its column. The broker compares each with every column.
const ALIAS_COUNT_MAX: usize = 16;

/// The conversion of one schema's payloads.
pub(in crate::schema) struct AvroRows<'a> {
    schema: &'a Avro,
    plan: Plan,
    value_type: Type,
}

/// The way in which a value is read. It mirrors the value's [`Type`].
enum Plan {
    /// A node without parts, and its logical type.
    Primitive(NodeId, Option<Logical>),
    /// Any node, as JSON text.
    Text(NodeId),
    /// The node of a record, and the plan of each field.
    Record(NodeId, Vec<Self>),
    Array(Box<Self>),
    Map(Box<Self>),
    /// A union with one branch besides null, which is `None`.
    Optional(Vec<Option<Self>>),
    /// A union with several branches besides null. Each is a field of a struct.
    Union(Vec<Option<Self>>),
}

impl Avro {
    /// Errors: the schema has too many columns.
    pub fn rows(&self) -> Result<AvroRows<'_>, Fault> {
        let (plan, value_type) = Walk::root(|walk| self.plan(self.root, walk))?;
        Ok(AvroRows { schema: self, plan, value_type })
    }

    /// Returns how to read the node `id`, and the type of its column. A value that cannot be nested columns
    /// becomes JSON text: an empty record, a record that contains itself, or one that is too deep.
    fn plan(&self, id: NodeId, walk: &mut Walk<NodeId>) -> Result<(Plan, Type), Fault> {
        let nested = match &self.nodes[id] {
            Node::Record { fields, .. } if fields.is_empty() => None,
            Node::Record { fields, .. } => walk.within(Some(id), |walk| {
                let mut plans = Vec::new();
                let mut types = Vec::new();
                for field in fields {
                    let (plan, field_type) = self.plan(field.node, walk)?;
                    plans.push(plan);
                    types.push(Field {
                        aliases: field.aliases.iter().take(ALIAS_COUNT_MAX).cloned().collect(),
                        ..Field::new(&field.name, field_type)
                    });
                }
                Ok((Plan::Record(id, plans), Type::Struct(types)))
            })?,
            Node::Array(item) => walk.within(None, |walk| {
                let (plan, item_type) = self.plan(*item, walk)?;
                Ok((Plan::Array(Box::new(plan)), Type::List(Box::new(item_type))))
            })?,
            Node::Map(value) => walk.within(None, |walk| {
                // The key counts as a column.
                walk.leaf(Primitive::String)?;
                let (plan, value_type) = self.plan(*value, walk)?;
                Ok((Plan::Map(Box::new(plan)), Type::Map(Primitive::String, Box::new(value_type))))
            })?,
            Node::Union(branches) if self.is_ambiguous(branches) => walk.within(None, |walk| {
                let (plans, fields) = self.plan_branches(branches, walk)?;
                Ok((Plan::Union(plans), Type::Struct(fields)))
            })?,

            // This union has at most one branch besides null, and has the type of that branch.
            Node::Union(branches) => {
                let (plans, mut fields) = self.plan_branches(branches, walk)?;
                let value_type =
                    fields.pop().map_or_else(|| walk.leaf(Primitive::String), |only| Ok(only.field_type))?;
                Some((Plan::Optional(plans), value_type))
            }
            node => {
                let logical = self.logical_types.get(&id).copied();
                Some((Plan::Primitive(id, logical), walk.leaf(primitive_of(node, logical))?))
            }
        };

        match nested {
            Some(planned) => Ok(planned),
            None => Ok((Plan::Text(id), walk.leaf(Primitive::String)?)),
        }
    }

    /// Returns the plan of each branch, and a field for each but null.
    fn plan_branches(
        &self,
        branches: &[NodeId],
        walk: &mut Walk<NodeId>,
    ) -> Result<(Vec<Option<Plan>>, Vec<Field>), Fault> {
        let mut plans = Vec::new();
        let mut fields = Vec::new();
        for &branch in branches {
            let node = &self.nodes[branch];
            if matches!(node, Node::Null) {
                plans.push(None);
                continue;
            }

            // A field has the simple name of its type. Two named types may differ only in their namespaces,
            // so the tag has the full name.
            let (plan, branch_type) = self.plan(branch, walk)?;
            let tag = node.name().map(|name| name.full.clone());
            plans.push(Some(plan));
            fields.push(Field { tag, ..Field::new(split_name(node.label()).1, branch_type) });
        }
        Ok((plans, fields))
    }
}

/// Returns the type of the values that [`write_primitive`] writes.
fn primitive_of(node: &Node, logical: Option<Logical>) -> Primitive {
    match (logical, node) {
        (Some(Logical::Time(TimeType::Date)), _) => Primitive::Date,
        (Some(Logical::Time(TimeType::Timestamp(_))), _) => Primitive::TimestampTz,
        (Some(Logical::Time(TimeType::LocalTimestamp(_))), _) => Primitive::Timestamp,
        (Some(Logical::Binary(BinaryType::Decimal { precision, scale, .. })), _)
            if precision <= PRECISION_MAX.into() =>
        {
            Primitive::Decimal { precision: precision as u8, scale: scale as u8 }
        }
        (Some(Logical::Binary(BinaryType::Duration)), _) => Primitive::Binary,
        (Some(_), _) => Primitive::String,
        (None, Node::Boolean) => Primitive::Boolean,
        (None, Node::Int) => Primitive::Int,
        (None, Node::Long) => Primitive::Long,
        (None, Node::Float) => Primitive::Float,
        (None, Node::Double) => Primitive::Double,
        (None, Node::Bytes | Node::Fixed { .. }) => Primitive::Binary,
        (None, _) => Primitive::String,
    }
}

impl Conversion for AvroRows<'_> {
    fn value_type(&self) -> &Type {
        &self.value_type
    }

    fn write(&self, payload: &[u8], row: &mut RowWriter) -> Result<(), Fault> {
        // Confluent's serializers write no length if the whole schema is of the type bytes.
        if let Plan::Primitive(id, logical) = self.plan
            && matches!(self.schema.nodes[id], Node::Bytes)
        {
            return write_bytes(payload, logical, row);
        }

        let mut decoder = Decoder::new(self.schema, payload, None);
        write(&self.plan, &mut decoder, row)?;
        decoder.check_end()
    }
}

/// Reads one value by its `plan`, and appends it to `row`.
fn write(plan: &Plan, decoder: &mut Decoder<'_>, row: &mut RowWriter) -> Result<(), Fault> {
    check_size(row)?;

    match plan {
        Plan::Primitive(id, logical) => write_primitive(*id, *logical, decoder, row)?,
        Plan::Text(id) => match decoder.text_of(*id)?.as_str() {
            "null" => row.null(),
            text => row.bytes(text.as_bytes()),
        },
        Plan::Record(id, plans) => {
            let Node::Record { fields, .. } = &decoder.schema.nodes[*id] else {
                unreachable!("it is a record")
            };
            row.start_struct();
            for (field, plan) in fields.iter().zip(plans) {
                write(plan, decoder, row).map_err(|fault| fault.within(&field.name))?;
            }
        }
        Plan::Array(item) => {
            let count_position = row.start_items();
            let count = decoder
                .items(|decoder, index| write(item, decoder, row).map_err(|fault| fault.within(index)))?;
            row.end_items(count_position, count as usize);
        }
        Plan::Map(value) => {
            // Some engines fail a whole query on a map that has a key twice.
            let mut keys = BTreeSet::new();
            let count_position = row.start_items();
            decoder.items(|decoder, _| {
                let key = decoder.string()?;
                if !keys.insert(key) {
                    return Err(Fault::new("the map has this key twice").within(key));
                }
                row.bytes(key.as_bytes());
                write(value, decoder, row).map_err(|fault| fault.within(key))
            })?;
            row.end_items(count_position, keys.len());
        }
        Plan::Optional(branches) => match decoder.select(branches, "branch")? {
            Some(branch) => write(branch, decoder, row)?,
            None => row.null(),
        },
        Plan::Union(branches) => {
            let Some(selected) = decoder.select(branches, "branch")? else {
                row.null();
                return Ok(());
            };

            // The struct has a field for each branch besides null, and only the selected one has a value.
            row.start_struct();
            for branch in branches.iter().flatten() {
                if std::ptr::eq(branch, selected) { write(branch, decoder, row)? } else { row.null() }
            }
        }
    }
    Ok(())
}

fn write_primitive(
    id: NodeId,
    logical: Option<Logical>,
    decoder: &mut Decoder<'_>,
    row: &mut RowWriter,
) -> Result<(), Fault> {
    match (&decoder.schema.nodes[id], logical) {
        (Node::Null, _) => row.null(),
        (Node::Boolean, _) => row.fixed([u8::from(decoder.boolean()?)]),
        (Node::Int, None) => row.fixed(decoder.int()?.to_le_bytes()),
        (Node::Long, None) => row.fixed(read_zigzag(&mut decoder.bytes)?.to_le_bytes()),
        (Node::Int | Node::Long, Some(Logical::Time(time_type))) => {
            write_time(read_zigzag(&mut decoder.bytes)?, time_type, row)?;
        }
        (Node::Float, _) => row.fixed(decoder.array::<4>()?),
        (Node::Double, _) => row.fixed(decoder.array::<8>()?),
        (Node::String, _) => row.bytes(decoder.string()?.as_bytes()),
        (Node::Enum { symbols, .. }, _) => row.bytes(decoder.select(symbols, "symbol")?.as_bytes()),
        (Node::Bytes, _) => write_bytes(decoder.sized()?, logical, row)?,
        (Node::Fixed { size, .. }, _) => write_bytes(take(&mut decoder.bytes, *size)?, logical, row)?,
        _ => unreachable!("the node has no parts, and its logical type fits it"),
    }
    Ok(())
}

fn write_time(number: i64, time_type: TimeType, row: &mut RowWriter) -> Result<(), Fault> {
    let nanoseconds = i128::from(number) * time_type.unit();
    let microseconds = microseconds(nanoseconds)?;

    match time_type {
        TimeType::Date => row.fixed((number as i32).to_le_bytes()),
        TimeType::Timestamp(_) | TimeType::LocalTimestamp(_) => row.fixed(microseconds.to_le_bytes()),
        TimeType::TimeOfDay(_) => {
            let text = time::format_time_of_day(nanoseconds, 6);
            row.bytes(text.ok_or_else(|| Fault::new("the time is not within a day"))?.as_bytes());
        }
    }
    Ok(())
}

/// Appends bytes or a fixed as the type that [`primitive_of`] gives it.
fn write_bytes(bytes: &[u8], logical: Option<Logical>, row: &mut RowWriter) -> Result<(), Fault> {
    match logical {
        Some(Logical::Binary(BinaryType::Decimal { precision, .. })) if precision <= PRECISION_MAX.into() => {
            let unscaled =
                unscaled_of(bytes).filter(|number| number.unsigned_abs() < 10_u128.pow(precision as u32));
            let unscaled =
                unscaled.ok_or_else(|| Fault::new(format!("a decimal has more than {precision} digits")))?;
            row.fixed(unscaled.to_le_bytes());
        }
        None | Some(Logical::Binary(BinaryType::Duration)) => row.bytes(bytes),
        Some(Logical::Binary(binary_type)) => {
            let json =
                binary_type.format(bytes).ok_or_else(|| Fault::new("a decimal is malformed or too long"))?;
            row.bytes(json.trim_matches('"').as_bytes());
        }
        Some(_) => unreachable!("the logical type fits its node"),
    }
    Ok(())
}

/// Returns a big-endian number in two's complement, if it has at most 128 bits.
fn unscaled_of(bytes: &[u8]) -> Option<i128> {
    if bytes.len() > size_of::<i128>() {
        return BigInt::from_signed_bytes_be(bytes).try_into().ok();
    }

    let sign = if bytes.first().is_some_and(|first| first.cast_signed() < 0) { -1 } else { 0 };
    Some(bytes.iter().fold(sign, |number, byte| number << 8 | i128::from(*byte)))
}
