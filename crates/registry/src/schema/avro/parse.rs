//! The parser of Avro schemas. Source: Java `Schema.Parser` 1.12.
//!
//! It fails only if a text does not determine the layout of the data. Any other rule, such as the syntax of
//! names, yields a *violation*. A new schema must have none, but a stored one can still be used.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;
use std::mem::discriminant;

use ottla_protocol::collect::CollectTree;

use super::logical::Logical;
use super::{Avro, Field, NESTING_MAX, Name, Node, NodeId, Order, json, qualify, split_name};
use crate::schema::document::{Document, Member};
use crate::schema::{Fault, Source};

/// Maximum size in bytes of a full name.
const NAME_SIZE_MAX: usize = 512;
/// Maximum size in bytes of a fixed. Source: Java `SystemLimitException`.
const FIXED_SIZE_MAX: usize = i32::MAX as usize - 8;
/// The keys that are not properties of a type. Java drops those that do not apply, such as an array's `name`.
const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
/// The keys that are not properties of a field.
const FIELD_KEYS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

impl Avro {
    /// Errors: a text does not define a type, or exceeds a limit.
    pub fn parse(source: &Source) -> Result<Self, Fault> {
        let mut parser = Parser::default();
        for (_, text) in &source.imports {
            parser.text(text)?;
        }

        // The imports are stored schemas, so their violations do not count.
        parser.schema.violation = None;
        parser.schema.imported_count = parser.schema.nodes.len();

        parser.schema.root = parser.text(&source.text)?;
        parser.schema.source = source.clone();
        Ok(parser.schema)
    }
}

/// The progress of a named type. Until it is `Defined`, its node is a placeholder with its name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The name was used before its definition.
    Referenced,
    /// The parser is within the definition.
    Open,
    Defined,
}

#[derive(Default)]
struct Parser {
    schema: Avro,
    /// The node and the stage of each named type, by its full name.
    named: BTreeMap<String, (NodeId, Stage)>,
}

impl Parser {
    /// Adds the types of one text, and returns its root.
    fn text(&mut self, text: &str) -> Result<NodeId, Fault> {
        let first_id = self.schema.nodes.len();
        let root = self.node(&json::parse(text)?, "", 0)?;

        // A name may be used before its definition, so an unknown one is found only at the end of the text.
        if let Some((name, _)) = self.named.iter().find(|(_, (_, stage))| *stage != Stage::Defined) {
            return Err(Fault::new(format!("unknown type `{name}`: define it, or add a reference")));
        }

        let nodes = &self.schema.nodes;
        if let Err(fault) = nodes[first_id..].iter().try_for_each(|node| check_node(node, nodes)) {
            self.violate(fault);
        }
        Ok(root)
    }

    fn node(&mut self, schema: &Document, namespace: &str, depth: usize) -> Result<NodeId, Fault> {
        if depth > NESTING_MAX {
            return Err(Fault::limit(format!("types may be nested {NESTING_MAX} levels deep")));
        }

        match schema {
            Document::String(name) => self.reference(name, namespace),
            Document::Array(branches) => {
                let branches = branches.iter().map(|branch| self.node(branch, namespace, depth + 1));
                let union = Node::Union(branches.collect::<Result<_, _>>()?);
                Ok(self.add(union))
            }
            Document::Object(_) => self.object(schema, namespace, depth),
            _ => Err(Fault::new("a type must be a name, an object or a list")),
        }
    }

    /// Parses a type that is written as an object. Its `type` may also be the name of another type.
    fn object(&mut self, object: &Document, namespace: &str, depth: usize) -> Result<NodeId, Fault> {
        let node = match required_string(object, "type")? {
            kind @ ("record" | "error" | "enum" | "fixed") => {
                return self.define(kind, object, namespace, depth);
            }
            "array" => Node::Array(self.node(required(object, "items")?, namespace, depth + 1)?),
            "map" => Node::Map(self.node(required(object, "values")?, namespace, depth + 1)?),
            name => match Node::primitive(name) {
                Some(primitive) => primitive,
                None => return self.reference(name, namespace),
            },
        };

        let id = self.add(node);
        self.annotate(id, object);
        Ok(id)
    }

    /// Returns the node of a type that is written as a name. An unknown name gets a placeholder.
    fn reference(&mut self, name: &str, namespace: &str) -> Result<NodeId, Fault> {
        if let Some(primitive) = Node::primitive(name) {
            return Ok(self.add(primitive));
        }

        // A simple name is in the enclosing namespace, or else in none.
        let full = full_name(name, namespace)?;
        for candidate in [full.as_str(), name] {
            if let Some((id, Stage::Open | Stage::Defined)) = self.named.get(candidate) {
                return Ok(*id);
            }
        }
        Ok(self.declare(&full).0)
    }

    /// Returns the node and the stage of a named type, and adds a placeholder if the name is new.
    fn declare(&mut self, full: &str) -> (NodeId, Stage) {
        if let Some(known) = self.named.get(full) {
            return *known;
        }

        let name = Name { full: full.to_owned(), aliases: Vec::new(), doc: None };
        let declared = (self.add(Node::Fixed { name, size: 0 }), Stage::Referenced);
        self.named.insert(full.to_owned(), declared);
        declared
    }

    /// Parses the definition of a record, an error, an enum or a fixed. `enclosing` is the namespace around
    /// it.
    fn define(
        &mut self,
        kind: &str,
        object: &Document,
        enclosing: &str,
        depth: usize,
    ) -> Result<NodeId, Fault> {
        let name = parse_name(object, enclosing)?;
        let full = name.full.clone();

        // A repeated definition gets a node of its own, which is only compared with the first one.
        let (id, stage) = self.declare(&full);
        let parsed_id = match stage {
            Stage::Referenced => id,
            Stage::Open => {
                return Err(Fault::new(format!("the type `{full}` is defined again within itself")));
            }
            Stage::Defined => self.add(Node::Null),
        };

        // The name is known while its fields are parsed, so that a record can contain itself.
        self.named.insert(full.clone(), (id, Stage::Open));
        self.schema.nodes[parsed_id] = match kind {
            "enum" => self.enumeration(name, object)?,
            "fixed" => Node::Fixed { name, size: parse_size(object)? },
            _ => {
                let fields = self.fields(object, split_name(&full).0, depth)?;
                Node::Record { name, fields, is_error: kind == "error" }
            }
        };
        self.annotate(parsed_id, object);

        if stage == Stage::Defined && !self.has_same_definition(id, parsed_id) {
            return Err(Fault::new(format!("the type `{full}` has two definitions that differ")));
        }
        self.named.insert(full, (id, Stage::Defined));
        Ok(id)
    }

    fn enumeration(&mut self, name: Name, object: &Document) -> Result<Node, Fault> {
        let symbols = strings(required(object, "symbols")?, "symbols")?;

        let mut default = string(object, "default").map(str::to_owned);
        if let Some(unknown) = default.take_if(|symbol| !symbols.contains(symbol)) {
            self.violate(Fault::new(format!("the default `{unknown}` is not a symbol of `{}`", name.full)));
        }
        Ok(Node::Enum { name, symbols, default })
    }

    fn fields(&mut self, record: &Document, namespace: &str, depth: usize) -> Result<Vec<Field>, Fault> {
        let Document::Array(objects) = required(record, "fields")? else {
            return Err(Fault::new("`fields` must be a list"));
        };

        let mut fields = Vec::new();
        for object in objects {
            let name = required_string(object, "name")?;
            fields.push(self.field(name, object, namespace, depth).map_err(|fault| fault.within(name))?);
        }
        Ok(fields)
    }

    fn field(
        &mut self,
        name: &str,
        object: &Document,
        namespace: &str,
        depth: usize,
    ) -> Result<Field, Fault> {
        let node = self.node(required(object, "type")?, namespace, depth + 1)?;

        // The default of a float or a double may be a string, such as `"NaN"`. Java converts that while it
        // parses, even if it does not validate defaults.
        let mut default = object.get("default").cloned();
        if let (Node::Float | Node::Double, Some(text)) =
            (&self.schema.nodes[node], string(object, "default"))
        {
            match json::parse_double(text) {
                Some(number) => default = Some(number),
                None => {
                    self.violate(Fault::new(format!("the default `{text}` is not a number")).within(name))
                }
            }
        }

        let order = match string(object, "order").map(str::to_ascii_lowercase).as_deref() {
            None | Some("ascending") => Order::Ascending,
            Some("descending") => Order::Descending,
            Some("ignore") => Order::Ignore,
            Some(_) => {
                self.violate(Fault::new("`order` must be ascending, descending or ignore").within(name));
                Order::Ascending
            }
        };

        Ok(Field {
            name: name.to_owned(),
            aliases: distinct(parse_aliases(object)?),
            doc: string(object, "doc").map(str::to_owned),
            default,
            order,
            properties: properties(object, &FIELD_KEYS),
            node,
        })
    }

    fn add(&mut self, node: Node) -> NodeId {
        self.schema.nodes.push(node);
        self.schema.nodes.len() - 1
    }

    /// Sets the properties and the logical type of a node.
    fn annotate(&mut self, id: NodeId, object: &Document) {
        let node = &self.schema.nodes[id];
        if let Some(logical) = Logical::parse(node, object) {
            self.schema.logical_types.insert(id, logical);
        }
        if matches!(object.get("logicalType").and_then(Document::as_str), Some("decimal" | "big-decimal")) {
            self.schema.decimals.insert(id);
        }

        let mut properties = properties(object, &TYPE_KEYS);
        if matches!(node, Node::Enum { .. }) {
            properties.retain(|(key, _)| key != "default");
        }
        if !properties.is_empty() {
            self.schema.properties.insert(id, properties);
        }
    }

    /// Records a violation, unless there is an earlier one.
    fn violate(&mut self, fault: Fault) {
        self.schema.violation.get_or_insert(fault);
    }

    /// Returns `true` if two nodes are equal as in Java, which ignores docs, aliases and an enum's default.
    fn has_same_definition(&self, first: NodeId, second: NodeId) -> bool {
        if !are_same_properties(self.schema.properties_of(first), self.schema.properties_of(second)) {
            return false;
        }

        match (&self.schema.nodes[first], &self.schema.nodes[second]) {
            (Node::Array(own), Node::Array(other)) | (Node::Map(own), Node::Map(other)) => {
                self.is_same_type(*own, *other)
            }
            (Node::Union(own), Node::Union(other)) => {
                own.len() == other.len()
                    && zip(own, other)
                        .all(|(own_branch, other_branch)| self.is_same_type(*own_branch, *other_branch))
            }
            (Node::Record { fields: own, .. }, Node::Record { fields: other, .. }) => {
                own.len() == other.len()
                    && zip(own, other)
                        .all(|(own_field, other_field)| self.is_same_field(own_field, other_field))
            }
            (Node::Enum { symbols: own, .. }, Node::Enum { symbols: other, .. }) => own == other,
            (Node::Fixed { size: own, .. }, Node::Fixed { size: other, .. }) => own == other,
            (own, other) => discriminant(own) == discriminant(other),
        }
    }

    fn is_same_type(&self, first: NodeId, second: NodeId) -> bool {
        // All uses of a name share one node. This also ends the recursion.
        if self.schema.nodes[first].name().is_some() {
            return first == second;
        }
        self.has_same_definition(first, second)
    }

    fn is_same_field(&self, first: &Field, second: &Field) -> bool {
        first.name == second.name
            && first.order == second.order
            && first.default.as_ref().map(sorted_text) == second.default.as_ref().map(sorted_text)
            && are_same_properties(&first.properties, &second.properties)
            && self.is_same_type(first.node, second.node)
    }
}

fn are_same_properties(first: &[Member], second: &[Member]) -> bool {
    let by_key =
        |list: &[Member]| list.iter().map(|(key, value)| (key.clone(), sorted_text(value))).collect_map();
    by_key(first) == by_key(second)
}

fn sorted_text(value: &Document) -> String {
    json::print(&json::sorted(value))
}

/// Errors: `node` has a violation.
fn check_node(node: &Node, nodes: &[Node]) -> Result<(), Fault> {
    if let Some(name) = node.name() {
        name.full.split('.').try_for_each(check_name)?;
        name.aliases.iter().try_for_each(|alias| check_name(split_name(alias).1))?;
    }

    // The fields of a record and the symbols of an enum must be valid names, and differ.
    let members: Vec<&str> = match node {
        Node::Record { fields, .. } => fields.iter().map(|field| field.name.as_str()).collect(),
        Node::Enum { symbols, .. } => symbols.iter().map(String::as_str).collect(),
        Node::Union(branches) => return check_union(branches, nodes),
        Node::Fixed { size, .. } if *size > FIXED_SIZE_MAX => {
            return Err(Fault::new(format!("a fixed may have {FIXED_SIZE_MAX} bytes")));
        }
        _ => return Ok(()),
    };

    let mut seen = BTreeSet::new();
    for member in members {
        check_name(member)?;
        if !seen.insert(member) {
            return Err(Fault::new(format!("`{}` has `{member}` twice", node.label())));
        }
    }
    Ok(())
}

fn check_union(branches: &[NodeId], nodes: &[Node]) -> Result<(), Fault> {
    let mut seen = BTreeSet::new();
    for branch in branches.iter().map(|id| &nodes[*id]) {
        if matches!(branch, Node::Union(_)) {
            return Err(Fault::new("a branch of a union must not be a union"));
        }
        if !seen.insert(branch.label()) {
            return Err(Fault::new(format!("a union has the branch `{}` twice", branch.label())));
        }
    }
    Ok(())
}

/// Source: Java `NameValidator.UTF_VALIDATOR`, the default. Confluent's registry 8 allows only ASCII.
fn check_name(name: &str) -> Result<(), Fault> {
    let has_valid_start = name.starts_with(|first: char| !first.is_numeric());
    if has_valid_start && name.chars().all(|character| character.is_alphanumeric() || character == '_') {
        return Ok(());
    }
    Err(Fault::new(format!(
        "the name `{name}` must consist of letters, digits and _, and not start with a digit, unless the \
         config `validateNewSchemas` is false"
    )))
}

/// Parses the name, the aliases and the doc of a definition. `enclosing` is the namespace around it.
fn parse_name(object: &Document, enclosing: &str) -> Result<Name, Fault> {
    let full = full_name(required_string(object, "name")?, string(object, "namespace").unwrap_or(enclosing))?;
    if Node::primitive(&full).is_some() {
        return Err(Fault::new(format!("`{full}` is a primitive type, and cannot be defined")));
    }

    let namespace = split_name(&full).0;
    let aliases = parse_aliases(object)?.iter().map(|alias| qualify(alias, namespace)).collect();
    Ok(Name { full, aliases: distinct(aliases), doc: string(object, "doc").map(str::to_owned) })
}

fn full_name(name: &str, namespace: &str) -> Result<String, Fault> {
    let full = qualify(name, namespace);
    if full.len() > NAME_SIZE_MAX {
        return Err(Fault::limit(format!("a full name may have {NAME_SIZE_MAX} bytes")));
    }
    Ok(full)
}

fn parse_aliases(object: &Document) -> Result<Vec<String>, Fault> {
    match object.get("aliases") {
        None | Some(Document::Null) => Ok(Vec::new()),
        Some(list) => strings(list, "aliases"),
    }
}

fn parse_size(fixed: &Document) -> Result<usize, Fault> {
    let size = json::print(required(fixed, "size")?);
    size.parse().map_err(|_| Fault::new(format!("`size` must be a number of bytes, but is {size}")))
}

fn properties(object: &Document, reserved: &[&str]) -> Vec<Member> {
    let Document::Object(members) = object else { return Vec::new() };
    members.iter().filter(|(key, _)| !reserved.contains(&key.as_str())).cloned().collect()
}

/// Removes repetitions, and keeps the order.
fn distinct(mut names: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

fn required<'a>(object: &'a Document, key: &str) -> Result<&'a Document, Fault> {
    object.get(key).ok_or_else(|| Fault::new(format!("`{key}` is missing")))
}

/// Returns a member if it is a string. Java treats any other value as absent.
fn string<'a>(object: &'a Document, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}

fn required_string<'a>(object: &'a Document, key: &str) -> Result<&'a str, Fault> {
    string(object, key).ok_or_else(|| Fault::new(format!("`{key}` must be a string")))
}

fn strings(list: &Document, key: &str) -> Result<Vec<String>, Fault> {
    let invalid = || Fault::new(format!("`{key}` must be a list of strings"));
    let Document::Array(items) = list else { return Err(invalid()) };
    items.iter().map(|item| item.as_str().map(str::to_owned).ok_or_else(invalid)).collect()
}
