//! The *attributes* of a schema: its `metadata` and its `ruleSet`. Only clients execute rules.
//!
//! They are kept as JSON, because those of another registry may have any shape.
//! Source: the data contracts of Confluent's registry.

use md5::{Digest, Md5};
use ottla_protocol::collect::CollectTree;
use serde_json::{Map, Value};

use crate::schema::SchemaType;

/// The metadata and the rule set of a schema.
#[derive(Default)]
pub(crate) struct Attributes {
    pub metadata: Option<Box<Value>>,
    pub rule_set: Option<Box<Value>>,
}

impl Attributes {
    /// Returns those that are present, with the metadata first.
    pub fn values(&self) -> impl Iterator<Item = &Value> {
        [self.metadata.as_deref(), self.rule_set.as_deref()].into_iter().flatten()
    }
}

/// The property of the metadata that repeats the number of its version.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

const MIGRATION_RULES: &str = "migrationRules";
const DOMAIN_RULES: &str = "domainRules";
const ENCODING_RULES: &str = "encodingRules";
const RULE_LISTS: [&str; 3] = [MIGRATION_RULES, DOMAIN_RULES, ENCODING_RULES];
/// The fields of a rule, in the order in which a GUID covers them.
const RULE_FIELDS: [&str; 11] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];
const DEFAULT_KIND: &str = "TRANSFORM";
const DEFAULT_MODE: &str = "WRITEREAD";

/// Returns all rules of a rule set.
pub(crate) fn rules(rule_set: &Value) -> impl Iterator<Item = &Value> {
    RULE_LISTS.into_iter().flat_map(move |list| items(&rule_set[list]))
}

/// Returns a rule with which a serializer changes or checks the data that it writes.
pub(crate) fn write_rule(rule_set: &Value) -> Option<&Value> {
    write_rules(&rule_set[DOMAIN_RULES]).chain(write_rules(&rule_set[ENCODING_RULES])).next()
}

/// Returns a rule with which a serializer changes the encoded payload, for example by encrypting it.
pub(crate) fn payload_transform(rule_set: &Value) -> Option<&Value> {
    transforms(&rule_set[ENCODING_RULES]).next()
}

/// Returns `true` if a correct payload may not match its schema. An encrypted field keeps its type, but not
/// the pattern or the length that a JSON Schema requires.
pub(crate) fn prevents_validation(rule_set: &Value, schema_type: SchemaType) -> bool {
    let encrypts_fields = transforms(&rule_set[DOMAIN_RULES]).any(|rule| rule["type"] == "ENCRYPT");
    payload_transform(rule_set).is_some() || (encrypts_fields && schema_type == SchemaType::Json)
}

/// Checks new metadata or a new rule set. Errors: clients would fail to parse it, or would skip a rule.
pub(crate) fn check(attribute: &Value) -> Result<(), String> {
    let attribute = canonical(attribute);
    let is_list = |value: &Value| value.as_array().is_some_and(|list| list.iter().all(Value::is_string));
    let is_map = |value: &Value| value.as_object().is_some_and(|map| map.values().all(Value::is_string));

    // Clients parse these fields into fixed types.
    for (key, value) in attribute.as_object().into_iter().flatten() {
        let is_valid = match key.as_str() {
            "properties" => is_map(value),
            "sensitive" => is_list(value),
            "tags" => value.as_object().is_some_and(|paths| paths.values().all(is_list)),
            MIGRATION_RULES | DOMAIN_RULES | ENCODING_RULES => value.is_array(),
            _ => true,
        };
        if !is_valid {
            return Err(format!("`{key}` has a value of the wrong type"));
        }
    }

    // A client runs a rule only in the modes that belong to its list.
    for list in RULE_LISTS {
        let modes = match list {
            MIGRATION_RULES => ["UPGRADE", "DOWNGRADE", "UPDOWN"],
            _ => ["WRITE", "READ", "WRITEREAD"],
        };
        for rule in items(&attribute[list]) {
            if !rule["name"].is_string() || !rule["type"].is_string() {
                return Err("Each rule needs a `name` and a `type`".to_owned());
            }
            if rule["kind"] != "TRANSFORM" && rule["kind"] != "CONDITION" {
                return Err("The `kind` of a rule must be TRANSFORM or CONDITION".to_owned());
            }
            if !modes.iter().any(|mode| rule["mode"] == *mode) {
                return Err(format!("The `mode` of a rule in `{list}` must be one of {}", modes.join(", ")));
            }
            if !rule.get("tags").is_none_or(is_list) || !rule.get("params").is_none_or(is_map) {
                return Err("A rule's `tags` must be a list of strings, and its `params` a map".to_owned());
            }
        }
    }

    if rules(&attribute).map(|rule| rule["name"].as_str()).collect_set().len() < rules(&attribute).count() {
        return Err("Two rules have the same name".to_owned());
    }
    Ok(())
}

/// Returns the one form that all spellings of an attribute share. Clients differ in which defaults and empty
/// fields they omit: for example, a rule without a `kind` equals one with the kind TRANSFORM.
pub(crate) fn canonical(attribute: &Value) -> Value {
    let mut fields = canonical_fields(attribute);
    for list in RULE_LISTS {
        for rule in fields.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let mut own = canonical_fields(rule);
            own.entry("kind").or_insert_with(|| DEFAULT_KIND.into());
            own.entry("mode").or_insert_with(|| DEFAULT_MODE.into());
            *rule = own.into();
        }
    }
    fields.into()
}

/// Returns `true` if both have the same meaning, apart from [`VERSION_PROPERTY`].
pub(crate) fn is_equivalent(one: Option<&Value>, other: Option<&Value>) -> bool {
    let comparable = |attribute: Option<&Value>| {
        let mut value = attribute.cloned().unwrap_or_default();
        if let Some(Value::Object(properties)) = value.get_mut("properties") {
            properties.remove(VERSION_PROPERTY);
        }
        canonical(&value)
    };
    one == other || comparable(one) == comparable(other)
}

/// Returns the canonical union of two attributes. `over` replaces the properties, the tags of a path and the
/// rules that it names.
pub(crate) fn merge(base: &Value, over: &Value) -> Value {
    // A rule is identified by its name, and a string in a list by itself.
    let name = |item: &Value| item.get("name").unwrap_or(item).to_string();

    let mut fields = canonical_fields(base);
    for (key, value) in canonical_fields(over) {
        match (fields.entry(key).or_insert(Value::Null), value) {
            (Value::Object(old), Value::Object(new)) => old.extend(new),
            (Value::Array(old), Value::Array(new)) => {
                let replaced = new.iter().map(name).collect_set();
                old.retain(|item| !replaced.contains(&name(item)));
                old.extend(new);
            }
            (old, new) => *old = new,
        }
    }
    canonical(&fields.into())
}

/// Adds an attribute to the hash that is a schema's GUID. Confluent's registry rarely stores a GUID, so
/// records that name one can be read only if this gives the same result.
pub(crate) fn add_to_guid(attribute: &Value, hash: &mut Md5) {
    let attribute = canonical(attribute);
    hash.update([1]);

    for key in ["tags", "properties", "sensitive"] {
        add_texts(&attribute[key], hash);
    }
    for rule in rules(&attribute) {
        for key in RULE_FIELDS {
            add_texts(&rule[key], hash);
        }
    }
    add_texts(&attribute["enableAt"], hash);
}

fn add_texts(value: &Value, hash: &mut Md5) {
    match value {
        Value::String(text) => hash.update(text),
        Value::Bool(true) => hash.update([1]),
        Value::Array(list) => list.iter().for_each(|item| add_texts(item, hash)),
        Value::Object(members) => {
            for (key, member) in members {
                hash.update(key);
                add_texts(member, hash);
            }
        }
        Value::Null | Value::Bool(false) | Value::Number(_) => {}
    }
}

/// Returns the fields of an attribute or a rule that are not empty. Sets are sorted, and the numbers and
/// booleans in a map become strings.
fn canonical_fields(object: &Value) -> Map<String, Value> {
    let mut fields = object.as_object().cloned().unwrap_or_default();
    fields.retain(|_, value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(members) => !members.is_empty(),
        Value::Bool(true) | Value::Number(_) => true,
    });

    for (key, value) in &mut fields {
        match (key.as_str(), value) {
            ("tags", Value::Object(paths)) => paths.values_mut().for_each(sort_set),
            ("tags" | "sensitive", set) => sort_set(set),
            ("properties" | "params", Value::Object(members)) => {
                for member in members.values_mut().filter(|member| member.is_number() || member.is_boolean())
                {
                    *member = member.to_string().into();
                }
            }
            _ => {}
        }
    }
    fields
}

fn sort_set(set: &mut Value) {
    if set.as_array().is_some_and(|list| list.iter().all(Value::is_string)) {
        let sorted: Value = items(set).filter_map(Value::as_str).collect_set().into_iter().collect();
        *set = sorted;
    }
}

/// Returns the rules of `list` that change data when it is written.
fn transforms(list: &Value) -> impl Iterator<Item = &Value> {
    write_rules(list).filter(|rule| rule["kind"] != "CONDITION")
}

/// Returns the rules of `list` that a serializer runs.
fn write_rules(list: &Value) -> impl Iterator<Item = &Value> {
    items(list).filter(|rule| rule["mode"] != "READ" && rule["disabled"] != true)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
