//! Avro schemas. Source: Apache Avro specification 1.12.
//!
//! `apache-avro` parses the structure. The result becomes a graph with numbered nodes, on which comparisons
//! and payloads can be bounded.

mod compatibility;
mod decode;
mod encode;
mod text;

use std::collections::BTreeMap;

use apache_avro::schema::{FixedSchema, InnerDecimalSchema, Schema};
use ottla_security::json;
use serde_json::{Value, json};

use self::text::{Extras, Walk};
use super::{Fault, Source};

/// The index of a [`Node`].
type NodeId = usize;

pub(super) struct Avro {
    /// The schema as Java prints it.
    pub text: String,
    nodes: Vec<Node>,
    root: NodeId,
}

enum Node {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    /// `scale` is set for a decimal.
    Bytes {
        scale: Option<usize>,
    },
    Fixed {
        name: Name,
        size: usize,
        scale: Option<usize>,
    },
    Enum {
        name: Name,
        symbols: Vec<String>,
        has_default: bool,
    },
    Array(NodeId),
    Map(NodeId),
    Union(Vec<NodeId>),
    Record {
        name: Name,
        fields: Vec<Field>,
    },
}

struct Name {
    full: String,
    /// Full names.
    aliases: Vec<String>,
}

struct Field {
    name: String,
    aliases: Vec<String>,
    default: Option<Value>,
    node: NodeId,
}

impl Avro {
    pub fn parse(source: &Source) -> Result<Self, Fault> {
        let mut walk = Walk::default();
        let mut fields = Vec::new();
        // As the fields of one record, each schema sees all names of those before it.
        for text in source.imports.iter().map(|(_, text)| text).chain([&source.text]) {
            walk.text.clear();
            let structure =
                walk.visit(&json::parse_unbounded(text.as_bytes()).map_err(Fault::new)?, "", 0)?;
            fields.push(json!({ "name": format!("f{}", fields.len()), "type": structure }));
        }
        let all = Schema::parse(json!({ "type": "record", "name": "_Ottla_", "fields": fields }));
        let Schema::Record(all) = all.map_err(Fault::new)? else { return Err(Fault::new("not a schema")) };
        let mut graph = Graph { extras: walk.extras, ..Graph::default() };
        let mut root = 0;
        for field in &all.fields {
            root = graph.add(&field.schema)?;
        }
        Ok(Self { text: walk.text, nodes: graph.nodes, root })
    }

    /// Returns the full name of the root, if it has one.
    pub fn name(&self) -> Option<&str> {
        self.nodes[self.root].name().map(|name| &*name.full)
    }

    /// Returns `true` if JSON in the plain style must name the branch of this union.
    fn is_ambiguous(&self, branches: &[NodeId]) -> bool {
        branches.iter().filter(|branch| !matches!(self.nodes[**branch], Node::Null)).nth(1).is_some()
    }
}

impl Node {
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
            Self::Bytes { .. } => "bytes",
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

#[derive(Default)]
struct Graph {
    nodes: Vec<Node>,
    named: BTreeMap<String, NodeId>,
    extras: BTreeMap<String, Extras>,
}

impl Graph {
    fn add(&mut self, schema: &Schema) -> Result<NodeId, Fault> {
        let id = self.nodes.len();
        if let Schema::Ref { name } = schema {
            let name = name.fullname(None);
            return self.named.get(&name).copied().ok_or_else(|| Fault::new(format!("unknown type {name}")));
        }
        // A record may refer to itself, so it has its number before its fields.
        self.nodes.push(Node::Null);
        self.nodes[id] = match schema {
            Schema::Null => Node::Null,
            Schema::Boolean => Node::Boolean,
            Schema::Int => Node::Int,
            Schema::Long => Node::Long,
            Schema::Float => Node::Float,
            Schema::Double => Node::Double,
            Schema::String => Node::String,
            Schema::Bytes => Node::Bytes { scale: None },
            Schema::Fixed(fixed) => self.fixed(id, fixed, None),
            Schema::Decimal(decimal) => match &decimal.inner {
                InnerDecimalSchema::Bytes => Node::Bytes { scale: Some(decimal.scale) },
                InnerDecimalSchema::Fixed(fixed) => self.fixed(id, fixed, Some(decimal.scale)),
            },
            Schema::Enum(it) => {
                let (name, _) = self.define(id, &it.name);
                Node::Enum { name, symbols: it.symbols.clone(), has_default: it.default.is_some() }
            }
            Schema::Array(array) => Node::Array(self.add(&array.items)?),
            Schema::Map(map) => Node::Map(self.add(&map.types)?),
            Schema::Union(union) => {
                Node::Union(union.variants().iter().map(|it| self.add(it)).collect::<Result<_, _>>()?)
            }
            Schema::Record(record) => {
                let (name, mut fields) = self.define(id, &record.name);
                for (field, parsed) in fields.iter_mut().zip(&record.fields) {
                    field.node = self.add(&parsed.schema)?;
                }
                Node::Record { name, fields }
            }
            // The structure has no other logical type.
            _ => return Err(Fault::new("unsupported type")),
        };
        Ok(id)
    }

    fn fixed(&mut self, id: NodeId, fixed: &FixedSchema, scale: Option<usize>) -> Node {
        Node::Fixed { name: self.define(id, &fixed.name).0, size: fixed.size, scale }
    }

    fn define(&mut self, id: NodeId, name: &apache_avro::schema::Name) -> (Name, Vec<Field>) {
        let full = name.fullname(None);
        let Extras { aliases, fields } = self.extras.remove(&full).unwrap_or_default();
        self.named.insert(full.clone(), id);
        (Name { full, aliases }, fields)
    }
}
