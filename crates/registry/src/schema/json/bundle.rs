//! A JSON schema and its references as one list of definitions, in which every `$ref` is an index.
//!
//! References are resolved only here, so the validator and the comparison agree on them, and nothing is
//! fetched. A dynamic reference is treated like a `$ref`.

use std::collections::BTreeMap;
use std::sync::Arc;

use boon::Draft;
use ottla_security::json;
use serde_json::{Map, Value, json};
use url::Url;

use crate::schema::{Fault, NESTING_MAX};

/// The keywords whose value is a schema or a list of schemas.
const APPLICATORS: [&str; 15] = [
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// The keywords whose value has a schema for each name.
const MAPS: [&str; 4] = ["dependencies", "dependentSchemas", "patternProperties", "properties"];
/// The other keywords that matter to validation or comparison.
const ASSERTIONS: [&str; 23] = [
    "const",
    "default",
    "dependentRequired",
    "enum",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "format",
    "maxContains",
    "maxItems",
    "maxLength",
    "maxProperties",
    "maximum",
    "minContains",
    "minItems",
    "minLength",
    "minProperties",
    "minimum",
    "multipleOf",
    "pattern",
    "required",
    "title",
    "type",
    "uniqueItems",
];
/// Maximum number of schemas, including nested ones. The validator's compiler takes quadratic time.
const SCHEMA_COUNT_MAX: usize = 10_000;
const PREFIX: &str = "#/definitions/";

pub(super) struct Bundle {
    /// The first one is the root.
    pub definitions: Vec<Value>,
}

pub(super) fn reference_to(index: usize) -> Value {
    json!({ "$ref": format!("{PREFIX}{index}") })
}

impl Bundle {
    pub fn new(root: &Value, imports: &[(String, Arc<str>)], draft: Draft) -> Result<Self, Fault> {
        let parse = |(name, text): &(String, Arc<str>)| {
            json::parse_unbounded(text.as_bytes())
                .map_err(|error| Fault::new(format!("in the reference `{name}`: {error}")))
        };
        let documents: Vec<Value> = imports.iter().map(parse).collect::<Result<_, _>>()?;
        let mut builder = Builder {
            draft,
            resources: BTreeMap::new(),
            bases: BTreeMap::new(),
            pending: Vec::new(),
            indexes: BTreeMap::new(),
            schema_count: 0,
        };
        let url = Url::parse(super::URL).map_err(Fault::new)?;
        let base = builder.index_document(root, &url);
        for ((name, _), document) in imports.iter().zip(&documents) {
            builder
                .index_document(document, &base.join(name).or_else(|_| url.join(name)).map_err(Fault::new)?);
            builder.resources.insert(name.clone(), document);
        }
        builder.intern(root, &base);
        let mut definitions = Vec::new();
        while let Some((schema, base)) = builder.pending.get(definitions.len()).cloned() {
            definitions.push(builder.rewrite(schema, &base, 0)?);
        }
        Ok(Self { definitions })
    }

    pub fn root(&self) -> &Value {
        &self.definitions[0]
    }

    /// Returns the target of `schema` if it is a reference. A reference has no other keyword but `default`.
    pub fn target(&self, schema: &Value) -> Option<&Value> {
        self.definitions.get(schema.get("$ref")?.as_str()?.strip_prefix(PREFIX)?.parse::<usize>().ok()?)
    }
}

struct Builder<'a> {
    draft: Draft,
    /// The schemas with an id or an anchor by URL, and the imports also by name.
    resources: BTreeMap<String, &'a Value>,
    /// The base URL of each schema that has its own, by its address.
    bases: BTreeMap<*const Value, Arc<Url>>,
    /// The original of each definition, with its base URL.
    pending: Vec<(&'a Value, Arc<Url>)>,
    indexes: BTreeMap<*const Value, usize>,
    schema_count: usize,
}

impl<'a> Builder<'a> {
    /// Returns the document's base URL.
    fn index_document(&mut self, document: &'a Value, url: &Url) -> Arc<Url> {
        self.resources.entry(url.to_string()).or_insert(document);
        self.bases.insert(document, Arc::new(url.clone()));
        self.index(document, &Arc::new(url.clone()));
        Arc::clone(&self.bases[&std::ptr::from_ref(document)])
    }

    fn index(&mut self, schema: &'a Value, base: &Arc<Url>) {
        let Value::Object(keywords) = schema else { return };
        let mut base = Arc::clone(base);
        let text = |keyword| keywords.get(keyword).and_then(Value::as_str);
        let id = text(if self.draft == Draft::V4 { "id" } else { "$id" }).map(str::to_owned);
        let anchors = ["$anchor", "$dynamicAnchor"].into_iter().filter_map(text).map(|it| format!("#{it}"));
        for name in id.into_iter().chain(anchors) {
            let Ok(mut url) = base.join(&name) else { continue };
            if url.fragment().is_none_or(str::is_empty) {
                url.set_fragment(None);
                base = Arc::new(url.clone());
            }
            self.bases.insert(schema, Arc::clone(&base));
            self.resources.entry(url.into()).or_insert(schema);
        }
        for (keyword, value) in keywords {
            match value {
                Value::Object(named)
                    if MAPS.contains(&&**keyword) || keyword == "definitions" || keyword == "$defs" =>
                {
                    named.values().for_each(|nested| self.index(nested, &base));
                }
                _ if APPLICATORS.contains(&&**keyword) => {
                    each(value).iter().for_each(|nested| self.index(nested, &base));
                }
                _ => {}
            }
        }
    }

    /// `depth` is that of the schema in its definition.
    fn rewrite(&mut self, schema: &'a Value, base: &Arc<Url>, depth: usize) -> Result<Value, Fault> {
        self.schema_count += 1;
        if self.schema_count > SCHEMA_COUNT_MAX {
            return Err(Fault::limit(format!("a schema may contain {SCHEMA_COUNT_MAX} schemas")));
        }
        if depth > NESTING_MAX {
            return Err(Fault::limit(format!("schemas may be nested {NESTING_MAX} levels deep")));
        }

        let Value::Object(keywords) = schema else { return Ok(schema.clone()) };
        let base = &Arc::clone(self.bases.get(&std::ptr::from_ref(schema)).unwrap_or(base));
        let mut rewritten = Map::new();
        for (keyword, value) in keywords {
            let is_applicator = APPLICATORS.contains(&&**keyword);
            let value = match value {
                Value::Array(list) if is_applicator => {
                    list.iter().map(|it| self.rewrite(it, base, depth + 1)).collect::<Result<_, _>>()?
                }
                _ if is_applicator => self.rewrite(value, base, depth + 1)?,
                Value::Object(named) if MAPS.contains(&&**keyword) => {
                    let rewrite = |(name, it): (&String, &'a Value)| {
                        Ok((name.clone(), self.rewrite(it, base, depth + 1)?))
                    };
                    named.iter().map(rewrite).collect::<Result<_, Fault>>()?
                }
                // Checking this format would compile a pattern from each record.
                _ if keyword == "format" && value == "regex" => continue,
                _ if MAPS.contains(&&**keyword) || ASSERTIONS.contains(&&**keyword) => value.clone(),
                _ => continue,
            };
            rewritten.insert(keyword.clone(), value);
        }
        let mut references =
            ["$ref", "$dynamicRef", "$recursiveRef"].into_iter().filter_map(|it| keywords.get(it));
        let Some(reference) = references.next() else { return Ok(rewritten.into()) };
        let text = reference.as_str().ok_or_else(|| Fault::new("a `$ref` is not a string"))?;
        let mut reference = reference_to(self.resolve(text, base)?);
        let has_siblings = rewritten.keys().any(|keyword| keyword != "default" && keyword != "title");
        if has_siblings && matches!(self.draft, Draft::V2019_09 | Draft::V2020_12) {
            let parts = rewritten.entry("allOf").or_insert_with(|| json!([]));
            parts.as_array_mut().into_iter().for_each(|parts| parts.push(reference.clone()));
            return Ok(rewritten.into());
        }
        if let Some(default) = rewritten.remove("default") {
            reference["default"] = default;
        }
        Ok(reference)
    }

    fn resolve(&mut self, reference: &str, base: &Url) -> Result<usize, Fault> {
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let url = if name.is_empty() { Some(base.clone()) } else { base.join(name).ok() };
        let document =
            url.and_then(|url| self.resources.get(url.as_str())).or_else(|| self.resources.get(name));
        let found = document.and_then(|&document| {
            let base = self.bases.get(&std::ptr::from_ref(document))?;
            let target = match percent_encoding::percent_decode_str(fragment).decode_utf8().ok()? {
                pointer if pointer.is_empty() || pointer.starts_with('/') => document.pointer(&pointer)?,
                _ => self.resources.get(&format!("{base}#{fragment}"))?,
            };
            Some((target, Arc::clone(base)))
        });
        let unknown =
            || Fault::new(format!("the $ref `{reference}` is neither in the schema nor in a reference"));
        found.map(|(target, base)| self.intern(target, &base)).ok_or_else(unknown)
    }

    fn intern(&mut self, schema: &'a Value, base: &Arc<Url>) -> usize {
        *self.indexes.entry(schema).or_insert_with(|| {
            self.pending.push((schema, Arc::clone(base)));
            self.pending.len() - 1
        })
    }
}

/// Returns the schemas of an applicator.
fn each(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Calls `change` for each of `schemas`, and then for the schemas that remain within it.
pub(super) fn visit_mut(schemas: &mut [Value], change: &mut dyn FnMut(&mut Map<String, Value>)) {
    for keywords in schemas.iter_mut().filter_map(Value::as_object_mut) {
        change(keywords);

        for (keyword, value) in keywords {
            match value {
                Value::Object(named) if MAPS.contains(&&**keyword) => {
                    named.values_mut().for_each(|schema| visit_mut(std::slice::from_mut(schema), change));
                }
                _ if !APPLICATORS.contains(&&**keyword) => {}
                Value::Array(list) => visit_mut(list, change),
                schema => visit_mut(std::slice::from_mut(schema), change),
            }
        }
    }
}
