//! The bound on a validation's work.
//!
//! The validator cannot be interrupted, and alternatives that refer to each other take exponential time. So
//! this first visits every pair of a schema and a value that the validator could visit, and spends fuel.

use serde_json::{Map, Value};

use super::bundle::{Bundle, PATTERN_SIZES, each, weight};
use crate::schema::{Fault, Fuel};

pub(super) fn spend(
    bundle: &Bundle,
    schema: &Value,
    value: &Value,
    depth: usize,
    fuel: &mut Fuel,
) -> Result<(), Fault> {
    fuel.enter(depth)?;
    fuel.spend(depth / 8)?;
    if let Some(target) = bundle.target(schema) {
        return spend(bundle, target, value, depth + 1, fuel);
    }
    let Value::Object(keywords) = schema else { return Ok(()) };
    let visit =
        |schema: &Value, value: &Value, fuel: &mut Fuel| spend(bundle, schema, value, depth + 1, fuel);
    // The validator copies the names or indexes for each schema, to track which are evaluated.
    fuel.spend(value.as_object().map_or(0, Map::len).max(value.as_array().map_or(0, Vec::len)) / 2)?;
    for (keyword, argument) in keywords {
        let named = || argument.as_object().into_iter().flatten();
        match (keyword.as_str(), value) {
            ("allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else", _) => {
                each(argument).iter().try_for_each(|schema| visit(schema, value, fuel))?;
            }
            ("dependencies" | "dependentSchemas" | "dependentRequired", Value::Object(_)) => {
                for (_, dependency) in named() {
                    fuel.spend(dependency.as_array().map_or(0, Vec::len))?;
                    visit(dependency, value, fuel)?;
                }
            }
            ("properties", Value::Object(members)) => {
                for (name, member) in members {
                    argument.get(name).map_or(Ok(()), |schema| visit(schema, member, fuel))?;
                }
            }
            ("patternProperties", Value::Object(members)) => {
                for ((name, member), (pattern, schema)) in
                    members.iter().flat_map(|it| named().map(move |schema| (it, schema)))
                {
                    fuel.spend(matching_steps(bundle.pattern_size(pattern), name.len()))?;
                    visit(schema, member, fuel)?;
                }
            }
            ("additionalProperties" | "unevaluatedProperties", Value::Object(members)) => {
                // A `properties` that fails leaves its members unevaluated.
                let listed = keywords.get("properties").filter(|_| keyword == "additionalProperties");
                let mut others =
                    members.iter().filter(|(name, _)| listed.is_none_or(|it| it.get(name).is_none()));
                others.try_for_each(|(_, member)| visit(argument, member, fuel))?;
            }
            ("propertyNames", Value::Object(members)) => {
                for name in members.keys() {
                    // Each error has a copy of the name.
                    fuel.spend(name.len() / 8)?;
                    visit(argument, &name.as_str().into(), fuel)?;
                }
            }
            ("items" | "prefixItems", Value::Array(items)) if argument.is_array() => {
                each(argument).iter().zip(items).try_for_each(|(schema, item)| visit(schema, item, fuel))?;
            }
            ("items" | "additionalItems" | "unevaluatedItems" | "contains", Value::Array(items)) => {
                items.iter().try_for_each(|item| visit(argument, item, fuel))?;
            }
            ("uniqueItems", Value::Array(items)) => {
                let comparisons = if has_large_number(value) { 1 + items.len() / 8 } else { 1 };
                fuel.spend(weight(value) * comparisons)?;
            }
            ("enum" | "const", _) | ("required", Value::Object(_)) => fuel.spend(weight(argument) / 4)?,
            ("pattern", Value::String(text)) => {
                let size = bundle.pattern_size(argument.as_str().unwrap_or_default());
                fuel.spend(matching_steps(size, text.len()))?;
            }
            ("format" | "minLength" | "maxLength", Value::String(text)) => fuel.spend(text.len() / 8)?,
            _ => {}
        }
    }
    Ok(())
}

/// Returns the steps for matching `length` bytes against a pattern that compiles to `size` bytes.
fn matching_steps(size: usize, length: usize) -> usize {
    if size <= PATTERN_SIZES[0] {
        return length / 4;
    }
    // In the worst case, each byte advances every state that the earlier bytes have reached.
    let state_count = size / 24;
    length * (1 + length.min(state_count) / 20 + size / (64 << 10))
}

/// The validator hashes numbers as `f64`, so larger integers collide.
fn has_large_number(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.as_f64().is_some_and(|it| it.abs() >= 2_f64.powi(53)),
        Value::Array(items) => items.iter().any(has_large_number),
        Value::Object(members) => members.values().any(has_large_number),
        _ => false,
    }
}
