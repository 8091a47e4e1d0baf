//! Avro schemas. Source: Apache Avro specification 1.12.
//!
//! A schema is a graph with numbered nodes, on which comparisons and payloads can be bounded. Where Java's
//! library differs from the specification, this follows Java (docs/design/schemas.md#avro).

mod compatibility;
mod decode;
mod encode;
mod json;
mod logical;
mod parse;
mod rows;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use self::logical::Logical;
pub(super) use self::logical::format_decimal;
use super::document::{Document, Member};
use super::{DEPTH_MAX, Fault, Source};

/// Maximum nesting of types, where a union counts too. No payload could reach a deeper one.
const NESTING_MAX: usize = DEPTH_MAX;

/// The index of a [`Node`].
type NodeId = usize;

#[derive(Default)]
pub(super) struct Avro {
    /// All uses of a named type share one node. Every other node has one use.
    nodes: Vec<Node>,
    /// Number of the first nodes that come from imports.
    imported_count: usize,
    root: NodeId,
    /// The members of a type's object that the specification does not reserve, in their written order.
    properties: BTreeMap<NodeId, Vec<Member>>,
    logical_types: BTreeMap<NodeId, Logical>,
    /// The nodes that are declared as decimals, even with an invalid precision or scale.
    decimals: BTreeSet<NodeId>,
    /// The first reason why this is not valid as a new schema.
    violation: Option<Fault>,
    /// The texts that were parsed.
    source: Source,
}

enum Node {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes,
    Fixed { name: Name, size: usize },
    Enum { name: Name, symbols: Vec<String>, default: Option<String> },
    Array(NodeId),
    Map(NodeId),
    Union(Vec<NodeId>),
    Record { name: Name, fields: Vec<Field>, is_error: bool },
}

struct Name {
    full: String,
    /// The other full names under which a reader accepts this type.
    aliases: Vec<String>,
    doc: Option<String>,
}

struct Field {
    name: String,
    aliases: Vec<String>,
    doc: Option<String>,
    /// The default as it was written. It need not fit the type, because not every registry checks that.
    default: Option<Document>,
    order: Order,
    properties: Vec<Member>,
    node: NodeId,
}

/// The effect of a field on the sort order of its record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Ascending,
    Descending,
    Ignore,
}

impl Avro {
    /// Errors: the schema breaks a rule that does not prevent decoding, such as the syntax of names.
    pub fn check_new(&self) -> Result<(), Fault> {
        self.violation.clone().map_or(Ok(()), Err)
    }

    /// Returns the full name of the root, if it has one.
    pub fn name(&self) -> Option<&str> {
        self.nodes[self.root].name().map(|name| &*name.full)
    }

    /// Returns `true` if this union has several branches besides null, so that JSON in the plain style must
    /// name the branch.
    fn is_ambiguous(&self, branches: &[NodeId]) -> bool {
        branches.iter().filter(|branch| !matches!(self.nodes[**branch], Node::Null)).nth(1).is_some()
    }

    /// Returns the index of the branch and the inner value, if `value` has the form `{"branch": inner}`.
    fn named_branch<'v>(&self, branches: &[NodeId], value: &'v Document) -> Option<(usize, &'v Document)> {
        let Document::Object(members) = value else { return None };
        let [(name, inner)] = members.as_slice() else { return None };

        let labels = || branches.iter().map(|branch| self.nodes[*branch].label());
        let by_full_name = labels().position(|label| label == name);
        let index = by_full_name.or_else(|| labels().position(|label| split_name(label).1 == name))?;
        Some((index, inner))
    }

    fn properties_of(&self, id: NodeId) -> &[Member] {
        self.properties.get(&id).map_or(&[], Vec::as_slice)
    }
}

impl Node {
    fn primitive(name: &str) -> Option<Self> {
        let all = [
            Self::Null,
            Self::Boolean,
            Self::Int,
            Self::Long,
            Self::Float,
            Self::Double,
            Self::String,
            Self::Bytes,
        ];
        all.into_iter().find(|node| node.label() == name)
    }

    const fn name(&self) -> Option<&Name> {
        match self {
            Self::Fixed { name, .. } | Self::Enum { name, .. } | Self::Record { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Returns the name of the type as a branch of a union.
    fn label(&self) -> &str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Fixed { name, .. } | Self::Enum { name, .. } | Self::Record { name, .. } => &name.full,
        }
    }
}

/// Splits a full name into its namespace and the rest.
fn split_name(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}

/// Returns the full name of `name` within `namespace`. A leading dot stands for no namespace.
fn qualify(name: &str, namespace: &str) -> String {
    let full = if name.contains('.') { name.to_owned() } else { format!("{namespace}.{name}") };
    full.trim_start_matches('.').to_owned()
}
