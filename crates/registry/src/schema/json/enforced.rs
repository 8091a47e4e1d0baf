//! The schema that the validator enforces: a [`Graph`], printed in draft 2020-12.
//!
//! A keyword that the validator would get wrong is *relaxed*, so that it accepts more. `not`, `if`, `oneOf`
//! and `maxContains` would turn that into a rejection, so they are relaxed too if they contain such a
//! keyword.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Map, Value, json};

use super::graph::{ANYTHING, Bound, Conditional, Counts, Graph, Node, NodeId, Types};
use super::pattern::{Dialect, Pattern};
use super::payload::{LARGE_INTEGER_MIN, Loss, NAN_STAND_IN, Payload};
use super::value::Number;

/// Maximum nesting of the printed schemas. A deeper one becomes a definition, which bounds the recursion.
const INLINE_DEPTH_MAX: usize = 8;
/// The validator would compile a `regex` from each record, and refuses the operators of a `uri-template`.
const UNSUPPORTED_FORMATS: [&str; 2] = ["regex", "uri-template"];

/// One way to read a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reading {
    pub asserts_formats: bool,
    pub dialect: Dialect,
    /// The loss in the payload's numbers that must not cause a rejection.
    pub loss: Loss,
}

/// Returns a schema that accepts at least the payloads that `graph` does.
pub(super) fn print(graph: &Graph, reading: Reading) -> Value {
    let mut parents = vec![Vec::new(); graph.nodes.len()];
    for (id, node) in graph.nodes.iter().enumerate() {
        for child in node.children() {
            parents[child].push(id);
        }
    }

    // A node is relaxed if it has a relaxed keyword, or contains a node that is relaxed.
    let mut relaxed = BTreeSet::new();
    let mut pending =
        Vec::from_iter((0..graph.nodes.len()).filter(|id| has_relaxed_keyword(&graph[*id], reading)));
    while let Some(id) = pending.pop() {
        if relaxed.insert(id) {
            pending.extend(&parents[id]);
        }
    }

    let mut printer = Printer {
        graph,
        reading,
        parents,
        relaxed,
        depth: 0,
        referenced: Vec::new(),
        pattern_indexes: BTreeMap::new(),
        definitions: Map::new(),
    };

    // Printing a definition can refer to further nodes, which then need definitions too.
    let mut document = printer.reference(graph.root);
    while let Some(id) = printer.referenced.pop() {
        if !printer.definitions.contains_key(&id.to_string()) {
            let definition = printer.node(&graph[id]);
            printer.definitions.insert(id.to_string(), definition);
        }
    }

    document["$defs"] = printer.definitions.into();
    document
}

/// Returns `true` if a keyword of `node` itself may accept a value that the schema does not.
fn has_relaxed_keyword(node: &Node, reading: Reading) -> bool {
    let may_confuse_values = |value| reading.loss.max(rounded(value).loss) >= Loss::Digits;
    let is_only_integer = node.types.intersection(Types::NUMBER) == Types::INTEGER;
    let is_format_unsupported =
        node.format.as_deref().is_some_and(|name| UNSUPPORTED_FORMATS.contains(&name));

    // The validator lacks the meta-schemas, some formats and some patterns.
    let is_unsupported = node.meta_schema.is_some()
        || (reading.asserts_formats && is_format_unsupported)
        || node.pattern.iter().any(|pattern| pattern.for_strings(reading.dialect).is_none())
        || node.pattern_properties.iter().any(|(pattern, _)| pattern.for_names(reading.dialect).is_none());
    if is_unsupported {
        return true;
    }

    // These keywords depend on numbers that may have been rounded, in the schema or in the payload.
    let mut non_strings = node.values.iter().flatten().filter(|value| Types::of(value) != Types::STRING);
    (is_only_integer && reading.loss >= Loss::Notation)
        || node.minimum.iter().chain(&node.maximum).any(|bound| !is_exact_bound(bound, reading))
        || node.multiple_of.iter().any(|factor| !is_small_factor(factor) || reading.loss >= Loss::Arithmetic)
        || (node.has_unique_items && reading.loss >= Loss::Digits)
        || non_strings.any(may_confuse_values)
}

/// Returns `true` if no other number is rounded to the limit.
fn is_exact_bound(bound: &Bound, reading: Reading) -> bool {
    rounded(&bound.limit).loss < Loss::Arithmetic && reading.loss < Loss::Digits
}

/// Returns `true` if the validator can check the factor, which takes a small integer. With a fraction, it
/// finds that 19.99 is no multiple of 0.01.
fn is_small_factor(factor: &Number) -> bool {
    factor.is_integer() && (1.0..LARGE_INTEGER_MIN).contains(&factor.to_f64().abs())
}

/// Rounds a value of the schema in the same way as a payload.
fn rounded(value: &impl fmt::Display) -> Payload {
    Payload::parse(value.to_string().as_bytes()).expect("the value was parsed from a larger document")
}

struct Printer<'a> {
    graph: &'a Graph,
    reading: Reading,
    /// The nodes that use each node, once for each use.
    parents: Vec<Vec<NodeId>>,
    /// The nodes that contain a relaxed keyword at any depth.
    relaxed: BTreeSet<NodeId>,
    depth: usize,
    /// The nodes that need a definition.
    referenced: Vec<NodeId>,
    pattern_indexes: BTreeMap<&'a str, usize>,
    definitions: Map<String, Value>,
}

impl<'a> Printer<'a> {
    /// Prints a nested schema in place if possible, because compiling takes quadratic time in the number of
    /// schemas, and a reference is one more.
    fn child(&mut self, id: NodeId) -> Value {
        let node = &self.graph[id];
        if id == ANYTHING || node.types == Types::NONE {
            return Value::Bool(id == ANYTHING);
        }
        if self.parents[id].len() > 1 || id == self.graph.root || self.depth == INLINE_DEPTH_MAX {
            return self.reference(id);
        }

        self.depth += 1;
        let printed = self.node(node);
        self.depth -= 1;
        printed
    }

    fn children(&mut self, ids: &[NodeId]) -> Value {
        ids.iter().map(|id| self.child(*id)).collect()
    }

    fn reference(&mut self, id: NodeId) -> Value {
        self.referenced.push(id);
        json!({ "$ref": format!("#/$defs/{id}") })
    }

    /// Returns the schema of `node`, with its nested schemas in place or as references.
    fn node(&mut self, node: &'a Node) -> Value {
        let has_no_value = node.values.as_ref().is_some_and(BTreeSet::is_empty);
        let has_no_branch = node.unions.iter().any(|union| union.branches.is_empty());
        if node.types == Types::NONE || has_no_value || has_no_branch {
            return Value::Bool(false);
        }

        let mut out = json!({});
        if node.types != Types::ALL {
            out["type"] = node.types.names().into();
        }
        if let Some(values) = &node.values {
            out["enum"] = values.iter().map(|value| rounded(value).value).collect();
        }

        for (keyword, schema) in [
            ("items", node.items),
            ("unevaluatedItems", node.unevaluated_items),
            ("additionalProperties", node.additional_properties),
            ("propertyNames", node.property_names),
            ("unevaluatedProperties", node.unevaluated_properties),
        ] {
            if let Some(id) = schema {
                out[keyword] = self.child(id);
            }
        }

        self.add_number_keywords(node, &mut out);
        self.add_string_keywords(node, &mut out);
        self.add_array_keywords(node, &mut out);
        self.add_object_keywords(node, &mut out);
        self.add_combinations(node, &mut out);
        out
    }

    fn add_number_keywords(&self, node: &Node, out: &mut Value) {
        for (bound, inclusive, exclusive) in
            [(&node.minimum, "minimum", "exclusiveMinimum"), (&node.maximum, "maximum", "exclusiveMaximum")]
        {
            let Some(bound) = bound else { continue };

            // A number that is within an exclusive bound may be rounded to the limit, so the bound becomes
            // inclusive.
            let keyword =
                if bound.is_exclusive && is_exact_bound(bound, self.reading) { exclusive } else { inclusive };
            let limit = rounded(&bound.limit).value;

            // In Python, `NaN` is within every bound.
            if self.reading.loss == Loss::NotANumber {
                add_part(out, json!({ "if": { "const": NAN_STAND_IN }, "else": { keyword: limit } }));
            } else {
                out[keyword] = limit;
            }
        }

        let Some(factor) = node.multiple_of.as_ref().filter(|factor| is_small_factor(factor)) else { return };

        // If the payload has numbers that are too large to divide exactly, only the small ones are checked.
        let multiple = json!({ "multipleOf": factor.to_f64().abs() as u64 });
        if self.reading.loss < Loss::Arithmetic {
            add_part(out, multiple);
        } else {
            let small =
                json!({ "exclusiveMinimum": -LARGE_INTEGER_MIN, "exclusiveMaximum": LARGE_INTEGER_MIN });
            add_part(out, json!({ "if": small, "then": multiple }));
        }
    }

    fn add_string_keywords(&mut self, node: &'a Node, out: &mut Value) {
        add_counts(out, "minLength", "maxLength", node.length);

        if let Some(format) = node.format.as_deref()
            && self.reading.asserts_formats
            && !UNSUPPORTED_FORMATS.contains(&format)
        {
            out["format"] = format.into();
        }
        if let Some(pattern) = &node.pattern {
            self.add_pattern(pattern, out);
        }
    }

    /// Refers to a definition, so that a pattern is compiled once however many properties use it.
    fn add_pattern(&mut self, pattern: &'a Pattern, out: &mut Value) {
        let Some(alternatives) = pattern.for_strings(self.reading.dialect) else { return };
        let mut branches = Vec::new();
        for (text, lengths) in alternatives {
            let mut branch = json!({ "pattern": text });
            add_counts(&mut branch, "minLength", "maxLength", *lengths);
            branches.push(branch);
        }
        let definition = if branches.len() == 1 { branches.remove(0) } else { json!({ "anyOf": branches }) };

        let next_index = self.pattern_indexes.len();
        let name = format!("pattern{}", self.pattern_indexes.entry(&pattern.text).or_insert(next_index));
        out["$ref"] = format!("#/$defs/{name}").into();
        self.definitions.insert(name, definition);
    }

    fn add_array_keywords(&mut self, node: &Node, out: &mut Value) {
        add_counts(out, "minItems", "maxItems", node.item_count);

        if node.has_unique_items && self.reading.loss < Loss::Digits {
            out["uniqueItems"] = true.into();
        }
        if !node.prefix_items.is_empty() {
            out["prefixItems"] = self.children(&node.prefix_items);
        }

        if let Some((contained, counts)) = node.contains {
            out["contains"] = self.child(contained);
            out["minContains"] = counts.min.into();
            if counts.max < usize::MAX && !self.relaxed.contains(&contained) {
                out["maxContains"] = counts.max.into();
            }
        }
    }

    fn add_object_keywords(&mut self, node: &Node, out: &mut Value) {
        add_counts(out, "minProperties", "maxProperties", node.property_count);

        if !node.required.is_empty() {
            out["required"] = json!(node.required);
        }
        for (name, schema) in &node.properties {
            out["properties"][name] = self.child(*schema);
        }
        for (name, schema) in &node.dependencies {
            add_part(out, json!({ "dependentSchemas": { name: self.child(*schema) } }));
        }

        for (pattern, schema) in &node.pattern_properties {
            match pattern.for_names(self.reading.dialect) {
                Some(text) => out["patternProperties"][text] = self.child(*schema),
                // Any property may match the pattern.
                None => out["additionalProperties"] = true.into(),
            }
        }
    }

    /// Adds `allOf`, the unions, `not` and the condition. A relaxed schema accepts too much, which must not
    /// make the schema around it reject more.
    fn add_combinations(&mut self, node: &Node, out: &mut Value) {
        for part in &node.all_of {
            add_part(out, self.child(*part));
        }

        // A value could wrongly match a second, relaxed branch, so such a `oneOf` becomes an `anyOf`.
        for union in &node.unions {
            let is_relaxed = union.branches.iter().any(|branch| self.relaxed.contains(branch));
            let keyword = if union.is_exclusive && !is_relaxed { "oneOf" } else { "anyOf" };
            add_part(out, json!({ keyword: self.children(&union.branches) }));
        }

        if let Some(excluded) = node.not.filter(|excluded| !self.relaxed.contains(excluded)) {
            out["not"] = self.child(excluded);
        }

        // A value could wrongly meet a relaxed condition. So it passes with `if` and `then`, or with `else`.
        let Some(Conditional { condition, then, otherwise }) = node.conditional else { return };
        if self.relaxed.contains(&condition) {
            let if_met = json!({ "allOf": self.children(&[condition, then]) });
            add_part(out, json!({ "anyOf": [if_met, self.child(otherwise)] }));
        } else {
            out["if"] = self.child(condition);
            out["then"] = self.child(then);
            out["else"] = self.child(otherwise);
        }
    }
}

fn add_counts(out: &mut Value, min_keyword: &str, max_keyword: &str, counts: Counts) {
    if counts.min > 0 {
        out[min_keyword] = counts.min.into();
    }
    if counts.max < usize::MAX {
        out[max_keyword] = counts.max.into();
    }
}

/// Adds a schema that a value must match too.
fn add_part(out: &mut Value, part: Value) {
    // A mere reference needs no schema of its own.
    let is_reference = part.as_object().is_some_and(|keywords| keywords.keys().eq(["$ref"]));
    if is_reference && out.get("$ref").is_none() {
        out["$ref"] = part["$ref"].clone();
        return;
    }

    match &mut out["allOf"] {
        Value::Array(parts) => parts.push(part),
        absent => *absent = Value::Array(vec![part]),
    }
}
