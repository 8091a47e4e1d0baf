//! A JSON schema and its references as one list of definitions, in which every `$ref` is an index.
//!
//! References are resolved only here, so the validator, the bound on its work and the comparison agree on
//! them, and nothing is fetched. A dynamic reference is treated like a `$ref`.

use std::collections::BTreeMap;
use std::sync::Arc;

use boon::Draft;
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
const UNEVALUATED: [&str; 2] = ["unevaluatedItems", "unevaluatedProperties"];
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
/// Maximum estimated bytes of the definitions, and of their compiled patterns.
const MEMORY_MAX: usize = 16 << 20;
/// Maximum number of schemas, including nested ones. The validator's compiler takes quadratic time.
const SCHEMA_COUNT_MAX: usize = 10_000;
/// Maximum size in bytes of a URL, and of the path to a nested schema.
const LOCATION_SIZE_MAX: usize = 2_000;
/// The sizes in bytes to which that of a compiled pattern is rounded up.
pub(super) const PATTERN_SIZES: [usize; 4] = [4 << 10, 16 << 10, 128 << 10, 2 << 20];
const PREFIX: &str = "#/definitions/";

pub(super) struct Bundle {
    /// The first one is the root.
    definitions: Vec<Value>,
    memory: usize,
    /// The compiled size of each pattern, or `None` if the validator cannot compile it.
    patterns: BTreeMap<String, Option<usize>>,
}

pub(super) fn reference_to(index: usize) -> Value {
    json!({ "$ref": format!("{PREFIX}{index}") })
}

impl Bundle {
    pub fn new(root: &Value, imports: &[(String, Arc<str>)], draft: Draft) -> Result<Self, Fault> {
        let parse = |(name, text): &(String, Arc<str>)| {
            serde_json::from_str(text)
                .map_err(|error| Fault::new(format!("in the reference `{name}`: {error}")))
        };
        let documents: Vec<Value> = imports.iter().map(parse).collect::<Result<_, _>>()?;
        let mut builder = Builder {
            draft,
            resources: BTreeMap::new(),
            bases: BTreeMap::new(),
            pending: Vec::new(),
            indexes: BTreeMap::new(),
            memory: 0,
            schema_count: 0,
        };
        let url = Url::parse(super::URL).map_err(Fault::new)?;
        let base = builder.index_document(root, &url)?;
        for ((name, _), document) in imports.iter().zip(&documents) {
            builder.index_document(
                document,
                &base.join(name).or_else(|_| url.join(name)).map_err(Fault::new)?,
            )?;
            builder.resources.insert(name.clone(), document);
        }
        builder.intern(root, &base);
        let mut definitions = Vec::new();
        while let Some((schema, base)) = builder.pending.get(definitions.len()).cloned() {
            definitions.push(builder.rewrite(schema, &base, (0, 0))?);
        }
        Ok(Self { definitions, memory: builder.memory, patterns: BTreeMap::new() })
    }

    pub fn root(&self) -> &Value {
        &self.definitions[0]
    }

    /// Returns the target of `schema` if it is a reference. A reference has no other keyword but `default`.
    pub fn target(&self, schema: &Value) -> Option<&Value> {
        self.definitions.get(schema.get("$ref")?.as_str()?.strip_prefix(PREFIX)?.parse::<usize>().ok()?)
    }

    /// Returns the size in bytes of a compiled pattern, or 0 if it is not enforced.
    pub fn pattern_size(&self, pattern: &str) -> usize {
        self.patterns.get(pattern).copied().flatten().unwrap_or(0)
    }

    /// Returns the definitions without the keywords that the validator would get wrong, and its estimated
    /// memory. They accept at least what the schema does. Errors: the patterns are too large.
    pub fn for_validator(&mut self) -> Result<(Map<String, Value>, usize), Fault> {
        let mut definitions = self.definitions.clone();
        let mut memory = 0;
        let mut is_relaxed = false;
        for schema in &mut definitions {
            visit_mut(schema, &mut |keywords| {
                is_relaxed |= remove_unsupported(keywords, &mut self.patterns, &mut memory)?;
                Ok(())
            })?;
        }
        for schema in definitions.iter_mut().filter(|_| is_relaxed) {
            visit_mut(schema, &mut |keywords| {
                // These would reject a valid value if a schema within them accepted too much.
                for keyword in ["not", "if", "then", "else", "maxContains"].iter().chain(&UNEVALUATED) {
                    keywords.remove(*keyword);
                }
                if let Some(alternatives) = keywords.remove("oneOf") {
                    keywords.entry("anyOf").or_insert(alternatives);
                }
                Ok(())
            })?;
        }
        let named = definitions.into_iter().enumerate().map(|(index, schema)| (index.to_string(), schema));
        Ok((named.collect(), memory + 2 * self.memory))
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
    memory: usize,
    schema_count: usize,
}

impl<'a> Builder<'a> {
    /// Returns the document's base URL.
    fn index_document(&mut self, document: &'a Value, url: &Url) -> Result<Arc<Url>, Fault> {
        self.resources.entry(url.to_string()).or_insert(document);
        self.bases.insert(document, Arc::new(url.clone()));
        self.index(document, &Arc::new(url.clone()))?;
        Ok(Arc::clone(&self.bases[&std::ptr::from_ref(document)]))
    }

    fn index(&mut self, schema: &'a Value, base: &Arc<Url>) -> Result<(), Fault> {
        let Value::Object(keywords) = schema else { return Ok(()) };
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
            self.charge(3 * url.as_str().len(), (0, url.as_str().len()))?;
            self.bases.insert(schema, Arc::clone(&base));
            self.resources.entry(url.into()).or_insert(schema);
        }
        for (keyword, value) in keywords {
            match value {
                Value::Object(named)
                    if MAPS.contains(&&**keyword) || keyword == "definitions" || keyword == "$defs" =>
                {
                    named.values().try_for_each(|it| self.index(it, &base))?;
                }
                _ if APPLICATORS.contains(&&**keyword) => {
                    each(value).iter().try_for_each(|it| self.index(it, &base))?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// `position` is the depth of the schema in its definition, and the size of the names on the way.
    fn rewrite(
        &mut self,
        schema: &'a Value,
        base: &Arc<Url>,
        position: (usize, usize),
    ) -> Result<Value, Fault> {
        self.schema_count += 1;
        self.charge(600 + position.1, position)?;
        let Value::Object(keywords) = schema else { return self.copy(schema) };
        let base = &Arc::clone(self.bases.get(&std::ptr::from_ref(schema)).unwrap_or(base));
        let mut rewritten = Map::new();
        let inner = |name: &str| (position.0 + 1, position.1 + name.len());
        for (keyword, value) in keywords {
            let is_applicator = APPLICATORS.contains(&&**keyword);
            let value = match value {
                Value::Array(list) if is_applicator => {
                    list.iter().map(|it| self.rewrite(it, base, inner(""))).collect::<Result<_, _>>()?
                }
                _ if is_applicator => self.rewrite(value, base, inner(""))?,
                Value::Object(named) if MAPS.contains(&&**keyword) => {
                    let rewrite = |(name, it): (&String, &'a Value)| {
                        Ok((name.clone(), self.rewrite(it, base, inner(name))?))
                    };
                    named.iter().map(rewrite).collect::<Result<_, Fault>>()?
                }
                // Checking this format would compile a pattern from each record.
                _ if keyword == "format" && value == "regex" => continue,
                _ if MAPS.contains(&&**keyword) || ASSERTIONS.contains(&&**keyword) => self.copy(value)?,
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

    fn copy(&mut self, value: &Value) -> Result<Value, Fault> {
        self.charge(32 * weight(value), (0, 0)).map(|()| value.clone())
    }

    fn charge(&mut self, size: usize, (depth, location_size): (usize, usize)) -> Result<(), Fault> {
        self.memory += size;
        if depth > NESTING_MAX || location_size > LOCATION_SIZE_MAX {
            return Err(Fault::limit(format!(
                "schemas may be nested {NESTING_MAX} levels deep, and a path or an id may have {LOCATION_SIZE_MAX} bytes"
            )));
        }
        if self.memory > MEMORY_MAX || self.schema_count > SCHEMA_COUNT_MAX {
            return Err(Fault::limit("the schema has too many definitions or values"));
        }
        Ok(())
    }
}

/// Returns the schemas of an applicator.
pub(super) fn each(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the number of values within `value`, where long strings count more.
pub(super) fn weight(value: &Value) -> usize {
    1 + match value {
        Value::String(text) => text.len() / 32,
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(members) => members.iter().map(|(name, it)| 1 + name.len() / 32 + weight(it)).sum(),
        _ => 0,
    }
}

/// Removes patterns that the validator cannot compile, such as those with lookahead, and a `multipleOf` with
/// a fraction, which it checks in floating point. Returns `true` if there was any.
fn remove_unsupported(
    keywords: &mut Map<String, Value>,
    sizes: &mut BTreeMap<String, Option<usize>>,
    memory: &mut usize,
) -> Result<bool, Fault> {
    let mut is_supported = |pattern: &str| {
        let size = compiled_size(pattern, memory)?;
        sizes.insert(pattern.to_owned(), size);
        Ok::<_, Fault>(size.is_some())
    };
    let count = keywords.len();
    if let Some(Value::String(pattern)) = keywords.get("pattern")
        && !is_supported(pattern)?
    {
        keywords.remove("pattern");
    }
    let patterns =
        keywords.get("patternProperties").and_then(Value::as_object).into_iter().flat_map(Map::keys);
    if patterns.map(|it| is_supported(it)).collect::<Result<Vec<_>, _>>()?.contains(&false) {
        keywords.remove("patternProperties");
        keywords.remove("additionalProperties");
    }
    if keywords.get("multipleOf").and_then(Value::as_f64).is_some_and(|it| it.fract() > 0.0) {
        keywords.remove("multipleOf");
    }
    Ok(keywords.len() < count)
}

/// Calls `change` for a schema, and then for those that remain within it.
fn visit_mut(
    schema: &mut Value,
    change: &mut impl FnMut(&mut Map<String, Value>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let Value::Object(keywords) = schema else { return Ok(()) };
    change(keywords)?;
    for (keyword, value) in keywords {
        let nested: Vec<&mut Value> = match (value, MAPS.contains(&&**keyword)) {
            (Value::Object(named), true) => named.values_mut().collect(),
            _ if !APPLICATORS.contains(&&**keyword) => continue,
            (Value::Array(list), _) => list.iter_mut().collect(),
            (value, _) => vec![value],
        };
        nested.into_iter().try_for_each(|schema| visit_mut(schema, change))?;
    }
    Ok(())
}

/// Returns `None` if the validator cannot compile `pattern`. Adds its cost to `memory`.
fn compiled_size(pattern: &str, memory: &mut usize) -> Result<Option<usize>, Fault> {
    let too_large = || Fault::limit("the schema's patterns are too large");
    // The validator parses a pattern again for each escape that it translates.
    *memory += pattern.len() * (1 + pattern.matches('\\').count()) * 8;
    // In JSON Schema these classes have only ASCII characters.
    let ascii = ["\\w", "\\d", "\\s"]
        .iter()
        .fold(pattern.to_owned(), |text, class| text.replace(class, "[[:word:]]"));
    for size in PATTERN_SIZES {
        *memory += size;
        if *memory > MEMORY_MAX {
            break;
        }
        match regex::RegexBuilder::new(&ascii).size_limit(size).build() {
            Err(regex::Error::CompiledTooBig(_)) => {}
            result => {
                // The replacement hides an invalid range, such as that in `[\w-.]`.
                let original = regex::RegexBuilder::new(pattern).size_limit(0).build();
                let is_valid = result.is_ok() && !matches!(original, Err(regex::Error::Syntax(_)));
                return Ok(is_valid.then_some(size));
            }
        }
    }
    Err(too_large())
}
