//! JSON payloads as the rows of a table.
//!
//! A JSON schema only constrains values, so the type of a column is the narrowest that holds all values
//! that it allows. If there is none, the column has their text.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use ottla_table::row::{Field, Primitive, RowWriter, Type};

use super::JsonSchema;
use super::graph::{ANYTHING, Graph, NOTHING, Node, NodeId, Types};
use super::value::{parse_document, quote_non_finite};
use crate::decimal::Decimal;
use crate::schema::document::{Document, JsonText, Member};
use crate::schema::rows::{Conversion, Walk, check_size, microseconds};
use crate::schema::{Fault, check_depth};
use crate::time::{self, DAY, WrittenTime};

/// The field with the members that an object's schema does not declare.
const ADDITIONAL_FIELD: &str = "additional_properties";

/// Maximum number of nodes that the walk over a schema visits. Unions of unions can need exponentially many.
const VISIT_COUNT_MAX: usize = 200_000;

/// The conversion of one schema's payloads.
pub(in crate::schema) struct JsonRows {
    plan: Plan,
    value_type: Type,
}

/// The way in which a value is written. It mirrors the value's [`Type`].
enum Plan {
    Primitive(Primitive),
    Text,
    Object {
        /// The declared members, sorted by name.
        members: Vec<(String, Self)>,
        /// `true` if the struct ends with [`ADDITIONAL_FIELD`].
        is_open: bool,
    },
    Array(Box<Self>),
    Map(Box<Self>),
}

impl JsonSchema {
    /// Errors: the schema has too many columns, or unions that contain themselves.
    pub fn rows(&self) -> Result<JsonRows, Fault> {
        let graph = self.python_graph();
        let schema = Schema { graph, visit_count: Cell::new(0) };
        let (plan, value_type) = Walk::root(|walk| plan(&schema, &[graph.root], walk))?;
        Ok(JsonRows { plan, value_type })
    }
}

/// A graph that is being walked.
struct Schema<'a> {
    graph: &'a Graph,
    visit_count: Cell<usize>,
}

impl Schema<'_> {
    /// Errors: the walk has visited too many nodes.
    fn count_visits(&self, count: usize) -> Result<(), Fault> {
        self.visit_count.update(|visited| visited + count);
        if self.visit_count.get() > VISIT_COUNT_MAX {
            return Err(Fault::limit("the schema has too many combinations of unions and references"));
        }
        Ok(())
    }
}

/// The schemas that all apply to one value, unless that is null.
struct Conjunction<'a> {
    schema: &'a Schema<'a>,
    ids: BTreeSet<NodeId>,
    /// The types that they allow.
    types: Types,
}

impl<'a> Conjunction<'a> {
    fn of(schema: &'a Schema<'a>, ids: &[NodeId], depth: usize) -> Result<Self, Fault> {
        let mut conjunction = Self { schema, ids: BTreeSet::new(), types: Types::NOT_NULL };
        ids.iter().try_for_each(|id| conjunction.add(*id, depth))?;
        Ok(conjunction)
    }

    /// Adds the node `id`, and the nodes that certainly apply with it.
    fn add(&mut self, id: NodeId, depth: usize) -> Result<(), Fault> {
        check_depth(depth)?;
        self.schema.count_visits(1)?;
        if !self.ids.insert(id) {
            return Ok(());
        }

        let node = &self.schema.graph[id];
        self.schema.count_visits(node.values.as_ref().map_or(0, BTreeSet::len) + node.properties.len())?;
        self.types = self.types.intersection(node.types);
        if let Some(values) = &node.values {
            self.types =
                self.types.intersection(values.iter().map(Types::of).fold(Types::NONE, Types::union));
        }
        node.all_of.iter().try_for_each(|part| self.add(*part, depth + 1))?;

        // A union allows the types of its branches. If only one branch allows more than null, as in an
        // optional value, that branch applies like any other node.
        for union in &node.unions {
            let mut possible = Vec::new();
            for branch in &union.branches {
                let branch = Self::of(self.schema, &[*branch], depth + 1)?;
                if branch.types != Types::NONE {
                    possible.push(branch);
                }
            }

            self.types = self
                .types
                .intersection(possible.iter().map(|branch| branch.types).fold(Types::NONE, Types::union));
            if let [only] = &possible[..] {
                self.schema.count_visits(only.ids.len())?;
                self.ids.extend(&only.ids);
            }
        }
        Ok(())
    }

    fn nodes(&self) -> impl Iterator<Item = &'a Node> {
        self.ids.iter().map(|id| &self.schema.graph[*id])
    }

    /// Returns the nodes that describe members or items. They identify a type, whichever references lead to
    /// it, so the walk can detect a type that contains itself.
    fn identity(&self) -> Vec<NodeId> {
        let has_parts =
            |node: &Node| !node.properties.is_empty() || node.items.or(node.additional_properties).is_some();
        self.ids.iter().copied().filter(|id| has_parts(&self.schema.graph[*id])).collect()
    }

    /// Returns the schemas of one keyword, without those that allow everything.
    fn parts(&self, keyword: fn(&Node) -> Option<NodeId>) -> Vec<NodeId> {
        self.nodes().filter_map(keyword).filter(|id| *id != ANYTHING).collect()
    }

    fn primitive(&self) -> Option<Primitive> {
        let has_format = |name| self.nodes().any(|node| node.format.as_deref() == Some(name));
        match self.types {
            Types::BOOLEAN => Some(Primitive::Boolean),
            Types::INTEGER => Some(Primitive::Long),
            Types::NUMBER | Types::FRACTION => Some(Primitive::Double),
            Types::STRING if has_format("date-time") => Some(Primitive::TimestampTz),
            Types::STRING if has_format("date") => Some(Primitive::Date),
            Types::STRING => Some(Primitive::String),
            _ => None,
        }
    }
}

/// Returns the plan and the type of a value to which all `ids` apply.
fn plan(schema: &Schema<'_>, ids: &[NodeId], walk: &mut Walk<Vec<NodeId>>) -> Result<(Plan, Type), Fault> {
    let schemas = Conjunction::of(schema, ids, 0)?;
    if let Some(primitive) = schemas.primitive() {
        return Ok((Plan::Primitive(primitive), walk.leaf(primitive)?));
    }

    let mut properties = BTreeMap::<&str, Vec<NodeId>>::new();
    for (name, id) in schemas.nodes().flat_map(|node| &node.properties) {
        properties.entry(name).or_default().push(*id);
    }
    let items = schemas.parts(|node| node.items);
    let additional = schemas.parts(|node| node.additional_properties);
    let has_patterns = schemas.nodes().any(|node| !node.pattern_properties.is_empty());
    let is_tuple = schemas.nodes().any(|node| !node.prefix_items.is_empty());
    let is_closed = additional.contains(&NOTHING) && !has_patterns;

    // Many schemas of objects omit their type.
    let is_object =
        schemas.types == Types::OBJECT || (schemas.types == Types::NOT_NULL && !properties.is_empty());
    let id = Some(schemas.identity());

    // An object with declared members is a struct, and one with only a schema for all members is a map. An
    // array needs one schema for all items. Anything else is text.
    let nested = if is_object && !properties.is_empty() {
        walk.within(id, |walk| plan_object(schema, &properties, is_closed, walk))?
    } else if is_object && !additional.is_empty() && !is_closed && !has_patterns {
        walk.within(id, |walk| {
            walk.leaf(Primitive::String)?;
            let (plan, value_type) = plan(schema, &additional, walk)?;
            Ok((Plan::Map(Box::new(plan)), Type::Map(Primitive::String, Box::new(value_type))))
        })?
    } else if schemas.types == Types::ARRAY && !items.is_empty() && !is_tuple {
        walk.within(id, |walk| {
            let (plan, item_type) = plan(schema, &items, walk)?;
            Ok((Plan::Array(Box::new(plan)), Type::List(Box::new(item_type))))
        })?
    } else {
        None
    };

    match nested {
        Some(planned) => Ok(planned),
        None => Ok((Plan::Text, walk.leaf(Primitive::String)?)),
    }
}

fn plan_object(
    schema: &Schema<'_>,
    properties: &BTreeMap<&str, Vec<NodeId>>,
    is_closed: bool,
    walk: &mut Walk<Vec<NodeId>>,
) -> Result<(Plan, Type), Fault> {
    let mut members = Vec::new();
    let mut fields = Vec::new();
    for (name, ids) in properties {
        let (plan, field_type) = plan(schema, ids, walk)?;
        members.push(((*name).to_owned(), plan));
        fields.push(Field::new(*name, field_type));
    }

    if !is_closed {
        fields.push(Field::new(ADDITIONAL_FIELD, walk.leaf(Primitive::String)?));
    }
    Ok((Plan::Object { members, is_open: !is_closed }, Type::Struct(fields)))
}

impl Conversion for JsonRows {
    fn value_type(&self) -> &Type {
        &self.value_type
    }

    fn write(&self, payload: &[u8], row: &mut RowWriter) -> Result<(), Fault> {
        let text = str::from_utf8(payload).map_err(|error| Fault::new(format!("it is not JSON: {error}")))?;
        write(&self.plan, &parse_document(quote_non_finite(text).as_bytes())?, row)
    }
}

/// Appends `value` to `row` by its `plan`. Any value may be null.
fn write(plan: &Plan, value: &Document, row: &mut RowWriter) -> Result<(), Fault> {
    check_size(row)?;

    match (plan, value) {
        (_, Document::Null) => row.null(),
        (Plan::Primitive(primitive), value) => write_primitive(*primitive, value, row)?,
        (Plan::Text, value) => {
            let mut text = JsonText::default();
            print(value, &mut text);
            row.bytes(text.finish()?.as_bytes());
        }
        (Plan::Object { members, is_open }, Document::Object(values)) => {
            write_object(members, *is_open, values, row)?
        }
        (Plan::Array(item), Document::Array(items)) => {
            let count_position = row.start_items();
            for (index, value) in items.iter().enumerate() {
                write(item, value, row).map_err(|fault| fault.within(index))?;
            }
            row.end_items(count_position, items.len());
        }
        (Plan::Map(plan), Document::Object(members)) => {
            let count_position = row.start_items();
            for (name, value) in members {
                row.bytes(name.as_bytes());
                write(plan, value, row).map_err(|fault| fault.within(name))?;
            }
            row.end_items(count_position, members.len());
        }
        (Plan::Array(_), value) => return Err(value.mismatch("an array")),
        (Plan::Object { .. } | Plan::Map(_), value) => return Err(value.mismatch("an object")),
    }
    Ok(())
}

/// Appends an object as a struct: its declared `members` in their order, and if it `is_open`, the others as
/// one JSON text.
fn write_object(
    members: &[(String, Plan)],
    is_open: bool,
    values: &[Member],
    row: &mut RowWriter,
) -> Result<(), Fault> {
    let mut declared = vec![&Document::Null; members.len()];
    let mut additional = Vec::new();
    for member @ (name, value) in values {
        match members.binary_search_by(|(declared, _)| declared.cmp(name)) {
            Ok(index) => declared[index] = value,
            Err(_) if is_open => additional.push(member),
            Err(_) => return Err(Fault::new("the schema allows no such member").within(name)),
        }
    }

    row.start_struct();
    for ((name, plan), value) in members.iter().zip(declared) {
        write(plan, value, row).map_err(|fault| fault.within(name))?;
    }

    if !additional.is_empty() {
        let mut text = JsonText::default();
        print_object(additional, &mut text);
        row.bytes(text.finish()?.as_bytes());
    } else if is_open {
        row.null();
    }
    Ok(())
}

fn write_primitive(primitive: Primitive, value: &Document, row: &mut RowWriter) -> Result<(), Fault> {
    match (primitive, value) {
        (Primitive::Boolean, Document::Bool(flag)) => row.fixed([u8::from(*flag)]),
        (Primitive::Boolean, _) => return Err(value.mismatch("a boolean")),
        (Primitive::Long, _) => {
            let number = integer_of(value).ok_or_else(|| value.mismatch("an integer of 64 bits"))?;
            row.fixed(number.to_le_bytes());
        }
        (Primitive::Double, _) => {
            let number = value.to_float::<f64>().ok_or_else(|| value.mismatch("a number of 64 bits"))?;
            row.fixed(number.to_le_bytes());
        }
        (Primitive::TimestampTz, _) => {
            // A text without an offset may be in any zone, and the row would not show that.
            let time = value.as_str().and_then(WrittenTime::parse).filter(|time| time.offset.is_some());
            let time = time.ok_or_else(|| value.mismatch("a time such as 2026-01-31T08:00:00Z"))?;
            row.fixed(microseconds(time.instant())?.to_le_bytes());
        }
        (Primitive::Date, _) => {
            let date = value.as_str().and_then(time::parse_date);
            let midnight = date.ok_or_else(|| value.mismatch("a date such as 2026-01-31"))?;
            row.fixed(((midnight / DAY) as i32).to_le_bytes());
        }
        _ => row.bytes(value.as_str().ok_or_else(|| value.mismatch("a string"))?.as_bytes()),
    }
    Ok(())
}

/// Returns the value of an integer. In JSON Schema, `1.0` and `1e3` are integers too.
fn integer_of(value: &Document) -> Option<i64> {
    let Document::Number(text) = value else { return None };
    text.parse().ok().or_else(|| Decimal::parse(text)?.to_integer(0))
}

/// Appends compact JSON, with the digits of each number as they were written.
fn print(value: &Document, text: &mut JsonText) {
    match value {
        Document::Null => text.push("null"),
        Document::Bool(flag) => text.print(flag),
        Document::Number(digits) => text.push(digits),
        Document::String(string) | Document::EscapedNumber(string) => text.print(string),
        Document::Array(items) => {
            text.push("[");
            for item in items {
                text.start_item();
                print(item, text);
            }
            text.push("]");
        }
        Document::Object(members) => print_object(members.iter().collect(), text),
    }
}

fn print_object(members: Vec<&Member>, text: &mut JsonText) {
    text.push("{");
    for (name, value) in members {
        text.start_member(name);
        print(value, text);
    }
    text.push("}");
}
