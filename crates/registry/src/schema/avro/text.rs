//! The texts of an Avro schema. Source: Java `Schema.toString`, and the effect of `normalize` in Confluent's
//! registry.

use std::collections::BTreeSet;

use ottla_protocol::collect::CollectTree;

use super::logical::{BinaryType, Logical};
use super::{Avro, Field, NESTING_MAX, Name, Node, NodeId, Order, json, qualify, split_name};
use crate::schema::document::{Document, Member};
use crate::schema::{Fault, Source};

/// Maximum nesting of the types in a text that includes its imports.
const RESOLVED_NESTING_MAX: usize = 500;
/// The names that Java always writes with their namespace, besides those of the primitive types.
const COMPLEX_TYPES: [&str; 6] = ["record", "enum", "array", "map", "union", "fixed"];

/// The form of the parts that have no effect on the data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Declared,
    /// Properties and aliases are sorted, and a number in a default has the notation of its type.
    Normalized,
}

impl Avro {
    /// Returns the text to store, which only names the types of the imports.
    ///
    /// Errors: it is nested too deeply. That can happen because each definition moves to its first use.
    pub fn text(&self) -> Result<String, Fault> {
        self.stored_text(Style::Declared)
    }

    /// Like [`Self::text`], but normalized.
    pub fn normalized_text(&self) -> Result<String, Fault> {
        self.stored_text(Style::Normalized)
    }

    /// Like [`Self::text`], but it also defines the types of the imports.
    pub fn resolved_text(&self) -> Result<String, Fault> {
        Ok(json::print(&self.resolved(Style::Declared)?))
    }

    /// Returns the text that equal schemas share, with or without references.
    pub fn identity(&self) -> Result<String, Fault> {
        Ok(json::print(&self.resolved(Style::Normalized)?))
    }

    /// Returns the identity of the text that an earlier Ottla stored for this schema, if it could. It parsed
    /// numbers with `serde_json`, which changes the last digit of some doubles, and rounds large integers.
    pub fn former_identity(&self) -> Option<String> {
        let rounded = ottla_security::json::parse_unbounded(self.source.text.as_bytes()).ok()?;
        let source = Source { text: rounded.to_string().into(), ..self.source.clone() };
        Self::parse(&source).ok()?.identity().ok()
    }

    fn stored_text(&self, style: Style) -> Result<String, Fault> {
        let imported = self.nodes[..self.imported_count].iter().filter_map(Node::name);
        let defined = imported.map(|name| name.full.as_str()).collect_set();
        let mut printer =
            Printer { schema: self, style, defined, open: Vec::new(), nesting_max: NESTING_MAX };
        let text = json::print(&printer.node(self.root, "", 0)?);

        // A deep default moves with its record, and may then exceed the nesting of JSON.
        json::parse(&text)?;
        Ok(text)
    }

    fn resolved(&self, style: Style) -> Result<Document, Fault> {
        let mut printer = Printer {
            schema: self,
            style,
            defined: BTreeSet::new(),
            open: Vec::new(),
            nesting_max: RESOLVED_NESTING_MAX,
        };
        printer.node(self.root, "", 0)
    }

    /// Returns a default in which each float and double has one notation, such as `1.0` for `1`.
    fn normalized_default(&self, id: NodeId, value: &Document) -> Document {
        match (&self.nodes[id], value) {
            (Node::Float, Document::Number(text)) => match text.parse::<f32>() {
                Ok(number) if number.is_finite() => Document::Number(json::java_notation(number)),
                _ => value.clone(),
            },
            (Node::Double, Document::Number(text)) if json::is_integer(text) => {
                Document::Number(format!("{text}.0"))
            }

            // The default of a union is taken to be of its first branch.
            (Node::Union(branches), _) if !branches.is_empty() => self.normalized_default(branches[0], value),
            (Node::Array(item), Document::Array(items)) => {
                Document::Array(items.iter().map(|value| self.normalized_default(*item, value)).collect())
            }
            (Node::Map(item), Document::Object(members)) => {
                self.normalized_members(members, &|_| Some(*item))
            }
            (Node::Record { fields, .. }, Document::Object(members)) => self
                .normalized_members(members, &|key| {
                    Some(fields.iter().find(|field| field.name == key)?.node)
                }),
            _ => value.clone(),
        }
    }

    fn normalized_members(&self, members: &[Member], type_of: &dyn Fn(&str) -> Option<NodeId>) -> Document {
        let mut object = Object::default();
        for (key, value) in members {
            match type_of(key) {
                Some(id) => object.add(key, self.normalized_default(id, value)),
                None => object.add(key, value.clone()),
            }
        }
        object.finish()
    }
}

struct Printer<'a> {
    schema: &'a Avro,
    style: Style,
    /// The full names that a parser knows at this point of the text.
    defined: BTreeSet<&'a str>,
    /// The full names of the records that enclose this point.
    open: Vec<&'a str>,
    nesting_max: usize,
}

impl Printer<'_> {
    /// Returns the JSON of the type `id`, as it is written within `namespace`.
    fn node(&mut self, id: NodeId, namespace: &str, depth: usize) -> Result<Document, Fault> {
        if depth > self.nesting_max {
            return Err(Fault::limit(format!("types may be nested {} levels deep", self.nesting_max)));
        }

        // A named type is defined at its first use, and is only named afterwards.
        let node = &self.schema.nodes[id];
        if let Some(name) = node.name() {
            let is_first_use = self.defined.insert(&name.full);
            if !is_first_use {
                return Ok(Document::String(self.reference(&name.full, namespace)));
            }
        }

        let mut object = Object::default();
        match node {
            Node::Union(branches) => {
                let branches = branches.iter().map(|branch| self.node(*branch, namespace, depth + 1));
                return branches.collect::<Result<_, _>>().map(Document::Array);
            }
            Node::Array(item) => {
                object.add_string("type", "array");
                object.add("items", self.node(*item, namespace, depth + 1)?);
            }
            Node::Map(item) => {
                object.add_string("type", "map");
                object.add("values", self.node(*item, namespace, depth + 1)?);
            }
            Node::Record { name, fields, is_error } => {
                let kind = if *is_error && self.style == Style::Declared { "error" } else { "record" };
                self.add_header(&mut object, kind, name, namespace);

                self.open.push(&name.full);
                let fields = fields.iter().map(|field| self.field(field, split_name(&name.full).0, depth));
                object.add("fields", Document::Array(fields.collect::<Result<_, _>>()?));
                self.open.pop();
            }
            Node::Enum { name, symbols, default } => {
                self.add_header(&mut object, "enum", name, namespace);
                object
                    .add("symbols", Document::Array(symbols.iter().cloned().map(Document::String).collect()));
                if let Some(default) = default {
                    object.add_string("default", default);
                }
            }
            Node::Fixed { name, size } => {
                self.add_header(&mut object, "fixed", name, namespace);
                object.add("size", Document::Number(size.to_string()));
            }

            // A primitive type needs an object only for its properties.
            _ if self.schema.properties_of(id).is_empty() => {
                return Ok(Document::String(node.label().to_owned()));
            }
            _ => object.add_string("type", node.label()),
        }

        let properties = self.schema.properties_of(id);
        self.add_properties(&mut object, properties, self.leading_keys(id));
        if let Some(name) = node.name() {
            let own_namespace = split_name(&name.full).0;
            self.add_aliases(&mut object, &name.aliases, &|alias| relative(alias, own_namespace));
        }
        Ok(object.finish())
    }

    /// Returns the JSON of a field, with its members in the order in which Java writes them.
    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Result<Document, Fault> {
        let mut object = Object::default();
        object.add_string("name", &field.name);
        object.add("type", self.node(field.node, namespace, depth + 1)?);
        if let Some(doc) = &field.doc {
            object.add_string("doc", doc);
        }

        if let Some(default) = &field.default {
            let value = match self.style {
                Style::Declared => default.clone(),
                Style::Normalized => json::sorted(&self.schema.normalized_default(field.node, default)),
            };
            object.add("default", value);
        }

        match field.order {
            Order::Ascending => {}
            Order::Descending => object.add_string("order", "descending"),
            Order::Ignore => object.add_string("order", "ignore"),
        }
        self.add_aliases(&mut object, &field.aliases, &str::to_owned);
        self.add_properties(&mut object, &field.properties, &[]);
        Ok(object.finish())
    }

    /// Returns the name under which a parser finds the type `full` from within `namespace`.
    fn reference(&self, full: &str, namespace: &str) -> String {
        // A type without a namespace could be written with a leading dot, but Java does not resolve that
        // here. So it gets the dot only if a type of the enclosing namespace has the same name, and hides it.
        if !full.contains('.') && !self.defined.contains(qualify(full, namespace).as_str()) {
            return full.to_owned();
        }

        // Within the record `a.Node`, Java takes `Node` for a type without a namespace, if it knows one.
        let (own_namespace, simple) = split_name(full);
        let is_recursive = !own_namespace.is_empty() && self.open.contains(&full);
        if is_recursive && self.defined.contains(simple) && !self.open.contains(&simple) {
            return full.to_owned();
        }

        relative(full, namespace)
    }

    fn add_header(&self, object: &mut Object, kind: &str, name: &Name, enclosing: &str) {
        let (namespace, simple) = split_name(&name.full);
        object.add_string("type", kind);
        object.add_string("name", simple);
        if namespace != enclosing {
            object.add_string("namespace", namespace);
        }

        match (name.doc.as_deref(), self.style) {
            (None, _) | (Some(""), Style::Normalized) => {}
            (Some(doc), _) => object.add_string("doc", doc),
        }
    }

    fn add_aliases(&self, object: &mut Object, aliases: &[String], spell: &dyn Fn(&str) -> String) {
        if aliases.is_empty() {
            return;
        }

        let mut aliases = aliases.to_vec();
        if self.style == Style::Normalized {
            aliases.sort();
        }
        object.add(
            "aliases",
            Document::Array(aliases.iter().map(|alias| Document::String(spell(alias))).collect()),
        );
    }

    /// Returns the properties of a type that precede the others in a normalized text.
    fn leading_keys(&self, id: NodeId) -> &'static [&'static str] {
        match self.schema.logical_types.get(&id) {
            Some(Logical::Binary(BinaryType::Decimal { scale: 0, .. })) => &["logicalType", "precision"],
            Some(Logical::Binary(BinaryType::Decimal { .. })) => &["logicalType", "precision", "scale"],
            _ => &["logicalType"],
        }
    }

    fn add_properties(&self, object: &mut Object, properties: &[Member], leading_keys: &[&str]) {
        if self.style == Style::Declared {
            object.0.extend_from_slice(properties);
            return;
        }

        let mut by_key = properties.iter().map(|(key, value)| (key.as_str(), value)).collect_map();
        for key in leading_keys {
            if let Some(value) = by_key.remove(*key) {
                object.add(key, json::sorted(value));
            }
        }
        for (key, value) in by_key {
            object.add(key, json::sorted(value));
        }
    }
}

/// A JSON object that is being built.
#[derive(Default)]
struct Object(Vec<Member>);

impl Object {
    fn add(&mut self, key: &str, value: Document) {
        self.0.push((key.to_owned(), value));
    }

    fn add_string(&mut self, key: &str, text: &str) {
        self.add(key, Document::String(text.to_owned()));
    }

    fn finish(self) -> Document {
        Document::Object(self.0)
    }
}

/// Returns the name that [`qualify`] turns into `full`.
fn relative(full: &str, namespace: &str) -> String {
    let (own_namespace, simple) = split_name(full);
    if own_namespace.is_empty() && !namespace.is_empty() {
        return format!(".{full}");
    }

    let is_keyword = Node::primitive(simple).is_some() || COMPLEX_TYPES.contains(&simple);
    if own_namespace == namespace && !is_keyword { simple.to_owned() } else { full.to_owned() }
}
