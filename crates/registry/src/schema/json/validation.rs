//! The check of a payload against a [`Graph`]. Source: JSON Schema Core and Validation 2020-12.
//!
//! No keyword is skipped, and numbers are compared exactly. If a keyword cannot be decided, the payload is
//! refused, whatever `not` or union surrounds that keyword. The worker bounds the time and the stack.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::formats::Formats;
use super::graph::{ANYTHING, Bound, Conditional, Counts, Graph, NOTHING, Node, NodeId, Types, Union};
use super::value::{Json, Members, Number};
use crate::schema::Fault;

/// Maximum number of the values of an `enum` that an error lists.
const LISTED_COUNT_MAX: usize = 10;

/// Errors: the first field of `value` that does not fit, or that cannot be checked.
pub(super) fn validate(graph: &Graph, formats: &Formats, value: &Json) -> Result<(), Fault> {
    Validator { graph, formats }.value(graph.root, value).map_err(|failure| failure.fault)
}

/// The reason why a value has not passed.
struct Failure {
    fault: Fault,
    /// Number of levels between the checked value and the offending one.
    depth: usize,
    /// `true` if it is unknown whether the value matches.
    is_undecided: bool,
}

type Outcome = Result<(), Failure>;

impl Failure {
    fn mismatch(reason: impl Display) -> Self {
        Self { fault: Fault::new(reason), depth: 0, is_undecided: false }
    }

    const fn undecided(fault: Fault) -> Self {
        Self { fault, depth: 0, is_undecided: true }
    }

    fn within(self, name: impl Display) -> Self {
        Self { fault: self.fault.within(name), depth: self.depth + 1, is_undecided: self.is_undecided }
    }
}

/// One value, while the schemas that apply to it are checked.
struct Place<'a> {
    value: &'a Json,
    /// The positions of the items or members that a matching schema has evaluated. They may repeat.
    evaluated: Vec<usize>,
    /// Number of the schemas in progress.
    schema_count: usize,
    /// `true` if one of those has `unevaluatedItems` or `unevaluatedProperties`.
    needs_evaluated: bool,
}

struct Validator<'a> {
    graph: &'a Graph,
    formats: &'a Formats,
}

impl Validator<'_> {
    /// Checks a payload, or one of its items or members.
    fn value(&self, id: NodeId, value: &Json) -> Outcome {
        self.schema(id, &mut Place { value, evaluated: Vec::new(), schema_count: 0, needs_evaluated: false })
    }

    /// Applies one more schema to a value.
    fn schema(&self, id: NodeId, place: &mut Place<'_>) -> Outcome {
        if id == ANYTHING {
            return Ok(());
        }
        if id == NOTHING {
            return Err(Failure::mismatch("the schema does not allow it"));
        }

        // If more schemas are in progress than the graph has, one of them applies itself without end.
        if place.schema_count == self.graph.nodes.len() {
            return Err(Failure::undecided(Fault::new("the references of its schema form a cycle")));
        }

        let node = &self.graph[id];
        let start = place.evaluated.len();
        let outer_needs_evaluated = place.needs_evaluated;
        place.needs_evaluated |= node.unevaluated_items.is_some() || node.unevaluated_properties.is_some();
        place.schema_count += 1;

        let outcome = self.keywords(node, place);

        place.schema_count -= 1;
        place.needs_evaluated = outer_needs_evaluated;
        if outcome.is_err() || !outer_needs_evaluated {
            place.evaluated.truncate(start);
        }
        outcome
    }

    fn keywords(&self, node: &Node, place: &mut Place<'_>) -> Outcome {
        let value = place.value;
        let start = place.evaluated.len();

        check_type_and_value(node, value)?;
        if let Some(location) = &node.meta_schema
            && !self.formats.matches_meta_schema(value, location).map_err(Failure::undecided)?
        {
            return Err(Failure::mismatch(format!("it does not match the meta-schema {location}")));
        }

        match value {
            Json::Null | Json::Bool(_) => {}
            Json::Number(number) => check_number(node, number)?,
            Json::String(text) => self.string(node, text)?,
            Json::Array(items) => self.array(node, items, &mut place.evaluated)?,
            Json::Object(members) => self.object(node, members, place)?,
        }

        self.combinations(node, place)?;
        self.unevaluated(node, place, start)
    }

    fn string(&self, node: &Node, text: &str) -> Outcome {
        if node.length != Counts::default() {
            check_count(text.chars().count(), node.length, "characters")?;
        }

        if let Some(pattern) = &node.pattern
            && !pattern.occurs_in(text).map_err(Failure::undecided)?
        {
            return Err(Failure::mismatch(format!(
                "'{text:.80}' does not match the pattern {}",
                pattern.text
            )));
        }

        if let Some(format) = &node.format
            && !self.formats.has_format(text, format).map_err(Failure::undecided)?
        {
            return Err(Failure::mismatch(format!("'{text:.80}' does not have the format {format}")));
        }
        Ok(())
    }

    fn array(&self, node: &Node, items: &[Json], evaluated: &mut Vec<usize>) -> Outcome {
        check_count(items.len(), node.item_count, "items")?;

        if node.has_unique_items {
            let mut seen = BTreeSet::new();
            if let Some(index) = items.iter().position(|item| !seen.insert(item)) {
                return Err(Failure::mismatch(format!("its item {index} repeats an earlier one")));
            }
        }

        for (index, item) in items.iter().enumerate() {
            let Some(schema) = node.prefix_items.get(index).copied().or(node.items) else { break };
            self.value(schema, item).map_err(|failure| failure.within(index))?;
            evaluated.push(index);
        }

        let Some((contained, counts)) = node.contains else { return Ok(()) };
        let mut match_count = 0;
        for (index, item) in items.iter().enumerate() {
            if is_match(self.value(contained, item))? {
                match_count += 1;
                evaluated.push(index);
            }
        }
        check_count(match_count, counts, "items that match `contains`")
    }

    fn object(&self, node: &Node, members: &Members, place: &mut Place<'_>) -> Outcome {
        check_count(members.len(), node.property_count, "properties")?;
        if let Some(missing) = node.required.iter().find(|name| !members.contains_key(*name)) {
            return Err(Failure::mismatch(format!("it lacks the required property '{missing}'")));
        }

        for (position, (name, member)) in members.iter().enumerate() {
            if self.member(node, name, member).map_err(|failure| failure.within(name))? {
                place.evaluated.push(position);
            }
        }

        for (name, dependency) in &node.dependencies {
            if members.contains_key(name) {
                self.schema(*dependency, place)?;
            }
        }
        Ok(())
    }

    /// Checks one member of an object. Returns `true` if `node` has a schema for its value.
    fn member(&self, node: &Node, name: &str, member: &Json) -> Result<bool, Failure> {
        if let Some(schema) = node.property_names {
            self.value(schema, &Json::String(name.to_owned()))?;
        }

        let mut is_declared = false;
        if let Some(schema) = node.properties.get(name) {
            self.value(*schema, member)?;
            is_declared = true;
        }
        for (pattern, schema) in &node.pattern_properties {
            if pattern.occurs_in(name).map_err(Failure::undecided)? {
                self.value(*schema, member)?;
                is_declared = true;
            }
        }

        match node.additional_properties {
            Some(schema) if !is_declared => self.value(schema, member).map(|()| true),
            _ => Ok(is_declared),
        }
    }

    /// Checks `allOf`, the references, the unions, `not` and the condition.
    fn combinations(&self, node: &Node, place: &mut Place<'_>) -> Outcome {
        for part in &node.all_of {
            self.schema(*part, place)?;
        }
        for union in &node.unions {
            self.union(union, place)?;
        }

        if let Some(excluded) = node.not
            && is_match(self.schema(excluded, place))?
        {
            return Err(Failure::mismatch("it matches the schema of `not`"));
        }

        let Some(Conditional { condition, then, otherwise }) = node.conditional else { return Ok(()) };
        let is_met = is_match(self.schema(condition, place))?;
        self.schema(if is_met { then } else { otherwise }, place)
    }

    fn union(&self, union: &Union, place: &mut Place<'_>) -> Outcome {
        let mut match_count = 0;
        let mut deepest: Option<Failure> = None;

        for branch in &union.branches {
            match self.schema(*branch, place) {
                // A later branch of `anyOf` matters only for the items and members that it evaluates.
                Ok(()) if !union.is_exclusive && !place.needs_evaluated => return Ok(()),
                Ok(()) => match_count += 1,
                Err(failure) if failure.is_undecided => return Err(failure),
                Err(failure) if failure.depth > deepest.as_ref().map_or(0, |known| known.depth) => {
                    deepest = Some(failure);
                }
                Err(_) => {}
            }
        }

        // The branch that has failed deepest within the value was probably meant. If all have failed at the
        // value itself, no single one is to blame.
        let keyword = if union.is_exclusive { "oneOf" } else { "anyOf" };
        if match_count == 0 {
            return Err(
                deepest.unwrap_or_else(|| Failure::mismatch(format!("it matches no branch of `{keyword}`")))
            );
        }
        if union.is_exclusive && match_count > 1 {
            return Err(Failure::mismatch(format!("it matches {match_count} branches of `oneOf`")));
        }
        Ok(())
    }

    /// Checks the items or members that `node` has not evaluated. Its own positions begin at the index
    /// `start` of `place.evaluated`.
    fn unevaluated(&self, node: &Node, place: &mut Place<'_>, start: usize) -> Outcome {
        let (schema, children): (_, Vec<_>) =
            match (place.value, node.unevaluated_items, node.unevaluated_properties) {
                (Json::Array(items), Some(schema), _) => (
                    schema,
                    items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect(),
                ),
                (Json::Object(members), _, Some(schema)) => {
                    (schema, members.iter().map(|(name, member)| (name.clone(), member)).collect())
                }
                _ => return Ok(()),
            };

        let mut is_evaluated = vec![false; children.len()];
        for position in &place.evaluated[start..] {
            is_evaluated[*position] = true;
        }

        for (position, (name, child)) in children.into_iter().enumerate() {
            if !is_evaluated[position] {
                self.value(schema, child).map_err(|failure| failure.within(name))?;
                place.evaluated.push(position);
            }
        }
        Ok(())
    }
}

/// Returns `true` for a success. Errors: the outcome is undecided.
fn is_match(outcome: Outcome) -> Result<bool, Failure> {
    match outcome {
        Ok(()) => Ok(true),
        Err(failure) if failure.is_undecided => Err(failure),
        Err(_) => Ok(false),
    }
}

fn check_type_and_value(node: &Node, value: &Json) -> Outcome {
    if node.types != Types::ALL && !node.types.contains(Types::of(value)) {
        return Err(Failure::mismatch(format!("expected {}, but found {}", node.types, value.summary())));
    }

    let Some(allowed) = &node.values else { return Ok(()) };
    if allowed.contains(value) {
        return Ok(());
    }

    let listed: Vec<_> = allowed.iter().take(LISTED_COUNT_MAX).map(Json::summary).collect();
    let rest = if allowed.len() > LISTED_COUNT_MAX { ", ..." } else { "" };
    Err(Failure::mismatch(format!("{:.80} is not one of {}{rest}", value.summary(), listed.join(", "))))
}

fn check_number(node: &Node, number: &Number) -> Outcome {
    let mismatch =
        |requirement, limit| Err(Failure::mismatch(format!("{number} is not {requirement} {limit}")));

    // `NaN` is within no bound.
    if let Some(Bound { limit, is_exclusive }) = &node.minimum {
        let is_within = if *is_exclusive { number > limit } else { number >= limit };
        if !is_within || number.is_nan() {
            return mismatch(if *is_exclusive { "above" } else { "at least" }, limit);
        }
    }
    if let Some(Bound { limit, is_exclusive }) = &node.maximum {
        let is_within = if *is_exclusive { number < limit } else { number <= limit };
        if !is_within || number.is_nan() {
            return mismatch(if *is_exclusive { "below" } else { "at most" }, limit);
        }
    }

    let Some(factor) = &node.multiple_of else { return Ok(()) };
    match number.is_multiple_of(factor) {
        Some(true) => Ok(()),
        Some(false) => mismatch("a multiple of", factor),
        None => Err(Failure::undecided(Fault::new("its schema has a `multipleOf` of zero: remove that"))),
    }
}

/// Errors: `count` is outside of `counts`. `what` names the things that are counted.
fn check_count(count: usize, counts: Counts, what: &str) -> Outcome {
    if count < counts.min {
        return Err(Failure::mismatch(format!("it has {count} {what}, but needs at least {}", counts.min)));
    }
    if count > counts.max {
        return Err(Failure::mismatch(format!("it has {count} {what}, but may have at most {}", counts.max)));
    }
    Ok(())
}
