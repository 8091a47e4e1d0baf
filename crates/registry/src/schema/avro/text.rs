//! The first pass over an Avro schema. It checks the limits, prints the schema as Java's `Schema.toString`
//! does, and reduces it to its structure.
//!
//! The parser gets only that structure, because it copies a named type for each alias and each enclosing
//! record, and because its own printer drops the properties of primitive types.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::{Map, Value, json};

use super::{Field, split_name};
use crate::schema::{Fault, NESTING_MAX};

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
/// Maximum size in bytes of a name or symbol.
const NAME_SIZE_MAX: usize = 512;

/// The parts of a named type that its structure lacks.
#[derive(Default)]
pub(super) struct Extras {
    pub aliases: Vec<String>,
    /// Their nodes are not set.
    pub fields: Vec<Field>,
}

#[derive(Default)]
pub(super) struct Walk {
    pub text: String,
    /// By full name.
    pub extras: BTreeMap<String, Extras>,
}

impl Walk {
    /// Appends `schema` to the text, and returns its structure, in which all names are full names.
    pub fn visit(&mut self, schema: &Value, namespace: &str, depth: usize) -> Result<Value, Fault> {
        if depth > NESTING_MAX {
            return Err(Fault::limit(format!("types may be nested {NESTING_MAX} levels deep")));
        }

        let object = match schema {
            Value::String(name) => return self.reference(name, namespace),
            Value::Array(branches) => {
                let mut structure = Vec::new();
                self.text.push('[');
                for branch in branches {
                    self.text.push_str(if structure.is_empty() { "" } else { "," });
                    structure.push(self.visit(branch, namespace, depth + 1)?);
                }
                self.text.push(']');
                return Ok(structure.into());
            }
            Value::Object(object) => object,
            other => return Err(Fault::new(format!("{other} is not a type"))),
        };
        let kind = string(object, "type")?;
        let mut structure = match kind {
            "record" | "error" | "enum" | "fixed" => self.named(kind, object, namespace, depth)?,
            "array" | "map" => {
                let key = if kind == "array" { "items" } else { "values" };
                let inner =
                    object.get(key).ok_or_else(|| Fault::new(format!("the {kind} has no `{key}`")))?;
                let _ = write!(self.text, r#"{{"type":"{kind}","{key}":"#);
                let inner = self.visit(inner, namespace, depth + 1)?;
                self.print_others(object, &["type", key]);
                json!({ "type": kind, key: inner })
            }
            _ if PRIMITIVES.contains(&kind) && object.len() > 1 => {
                let _ = write!(self.text, r#"{{"type":"{kind}""#);
                self.print_others(object, &["type"]);
                json!({ "type": kind })
            }
            _ => return self.reference(kind, namespace),
        };
        self.text.push('}');
        if matches!(kind, "bytes" | "fixed") && object.get("logicalType").is_some_and(|it| it == "decimal") {
            structure["logicalType"] = "decimal".into();
            for key in ["precision", "scale"] {
                structure[key] = object.get(key).and_then(Value::as_u64).unwrap_or(0).into();
            }
        }
        Ok(structure)
    }

    fn reference(&mut self, name: &str, namespace: &str) -> Result<Value, Fault> {
        if PRIMITIVES.contains(&name) {
            let _ = write!(self.text, r#""{name}""#);
            return Ok(name.into());
        }
        let candidates = [qualify(name, namespace), name.to_owned()];
        let Some(full) = candidates.into_iter().find(|it| self.extras.contains_key(it)) else {
            return Err(Fault::new(format!("unknown type `{name}`: define it first, or add a reference")));
        };
        let _ = write!(self.text, "{}", json!(relative(&full, namespace)));
        Ok(absolute(&full))
    }

    fn named(
        &mut self,
        kind: &str,
        object: &Map<String, Value>,
        enclosing: &str,
        depth: usize,
    ) -> Result<Value, Fault> {
        let own_namespace = object.get("namespace").and_then(Value::as_str);
        let full = qualify(string(object, "name")?, own_namespace.unwrap_or(enclosing));
        let (namespace, name) = split_name(&full);
        if full.len() > NAME_SIZE_MAX {
            return Err(Fault::limit(format!("a full name may have {NAME_SIZE_MAX} bytes")));
        }
        if PRIMITIVES.contains(&&*full) || self.extras.insert(full.clone(), Extras::default()).is_some() {
            return Err(Fault::new(format!("the type `{full}` is defined twice")));
        }
        let _ = write!(self.text, r#"{{"type":"{kind}","name":{}"#, json!(name));
        if namespace != enclosing {
            let _ = write!(self.text, r#","namespace":{}"#, json!(namespace));
        }
        self.print(object, "doc");
        let mut structure = json!({ "type": if kind == "error" { "record" } else { kind } });
        structure["name"] = absolute(&full);
        let mut extras = Extras::default();
        let mut printed = vec!["type", "name", "namespace", "doc", "aliases"];
        match kind {
            "enum" => {
                let symbols =
                    strings(object, "symbols")?.ok_or_else(|| Fault::new("the enum has no `symbols`"))?;
                structure["symbols"] = symbols.into();
                if let Some(default) = object.get("default").and_then(Value::as_str) {
                    structure["default"] = default.into();
                }
                printed.extend(["symbols", "default"]);
                self.print(object, "symbols");
                self.print(object, "default");
            }
            "fixed" => {
                structure["size"] = object.get("size").and_then(Value::as_u64).into();
                printed.push("size");
                self.print(object, "size");
            }
            _ => {
                printed.push("fields");
                structure["fields"] = self.fields(object, namespace, depth, &mut extras.fields)?.into();
            }
        }
        self.print_others(object, &printed);
        let aliases = strings(object, "aliases")?.unwrap_or_default();
        extras.aliases = aliases.iter().map(|alias| qualify(alias, namespace)).collect();
        if !aliases.is_empty() {
            let _ = write!(self.text, r#","aliases":{}"#, json!(aliases));
        }
        self.extras.insert(full, extras);
        Ok(structure)
    }

    fn fields(
        &mut self,
        record: &Map<String, Value>,
        namespace: &str,
        depth: usize,
        extras: &mut Vec<Field>,
    ) -> Result<Vec<Value>, Fault> {
        let fields = record.get("fields").and_then(Value::as_array);
        let mut structure = Vec::new();
        self.text.push_str(r#","fields":["#);
        for field in fields.ok_or_else(|| Fault::new("the record has no list of `fields`"))? {
            let field = field.as_object().ok_or_else(|| Fault::new("a field is not an object"))?;
            let name = string(field, "name")?;
            let separator = if structure.is_empty() { "" } else { "," };
            let _ = write!(self.text, r#"{separator}{{"name":{},"type":"#, json!(name));
            let schema = field.get("type").ok_or_else(|| Fault::new("it has no `type`").within(name))?;
            let schema = self.visit(schema, namespace, depth + 1).map_err(|fault| fault.within(name))?;
            structure.push(json!({ "name": name, "type": schema }));
            self.print(field, "doc");
            if let Some(default) = field.get("default") {
                let _ = write!(self.text, r#","default":{default}"#);
            }
            if field.get("order").is_some_and(|order| order != "ascending") {
                self.print(field, "order");
            }
            let aliases = strings(field, "aliases")?.unwrap_or_default();
            if !aliases.is_empty() {
                self.print(field, "aliases");
            }
            self.print_others(field, &["name", "type", "doc", "default", "order", "aliases"]);
            self.text.push('}');
            extras.push(Field {
                name: name.to_owned(),
                aliases,
                default: field.get("default").cloned(),
                node: 0,
            });
        }
        self.text.push(']');
        Ok(structure)
    }

    fn print(&mut self, object: &Map<String, Value>, key: &str) {
        if let Some(value) = object.get(key).filter(|value| !value.is_null()) {
            let _ = write!(self.text, r#","{key}":{value}"#);
        }
    }

    fn print_others(&mut self, object: &Map<String, Value>, printed: &[&str]) {
        for (key, value) in object.iter().filter(|(key, _)| !printed.contains(&key.as_str())) {
            let _ = write!(self.text, ",{}:{value}", json!(key));
        }
    }
}

fn string<'a>(object: &'a Map<String, Value>, key: &str) -> Result<&'a str, Fault> {
    object.get(key).and_then(Value::as_str).ok_or_else(|| Fault::new(format!("`{key}` must be a string")))
}

fn strings(object: &Map<String, Value>, key: &str) -> Result<Option<Vec<String>>, Fault> {
    serde::Deserialize::deserialize(object.get(key).unwrap_or(&Value::Null))
        .map_err(|_| Fault::new(format!("`{key}` must be a list of strings")))
}

fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.strip_prefix('.').unwrap_or(name).to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

fn relative<'a>(full: &'a str, namespace: &str) -> &'a str {
    match split_name(full) {
        (own, name) if own == namespace && !PRIMITIVES.contains(&name) => name,
        _ => full,
    }
}

/// Returns a name that the parser does not put into the enclosing namespace.
fn absolute(full: &str) -> Value {
    if full.contains('.') { full.into() } else { format!(".{full}").into() }
}
