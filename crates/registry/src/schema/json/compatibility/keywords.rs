//! The comparison of the keywords that restrict a value as a whole.

use super::conjunction::Conjunction;
use super::unions::are_disjoint;
use super::{Comparison, Problems, Rules, try_any};
use crate::schema::json::graph::{Conditional, Counts, Node, NodeId, Types};
use crate::schema::json::value::Number;
use crate::schema::{Fault, MESSAGE_COUNT_MAX};

impl Comparison<'_> {
    /// Returns the reasons why the keywords of the reader's node `id` may reject a document of `written`. The
    /// node's `all_of` and its unions are compared separately.
    pub(super) fn compare_keywords(&mut self, id: NodeId, written: &Conjunction) -> Problems {
        let reader = &self.reader[id];
        if reader.types == Types::NONE {
            return Ok(vec![Fault::new("the reader does not allow it")]);
        }
        if !reader.types.contains(written.types) {
            let reason = format!("the reader allows {}, but the writer {}", reader.types, written.types);
            return Ok(vec![Fault::new(reason)]);
        }

        // Each keyword of the reader must follow from at least one part of the writer.
        let parts = Vec::from_iter(written.nodes(self.writer));
        let mut stricter = stricter_counts(reader, &parts, written.types);
        stricter.extend(stricter_assertions(reader, &parts, written.types));
        stricter.extend(self.stricter_tests(reader, written)?);

        let has_new_format = reader.format.is_some() && parts.iter().all(|part| part.format != reader.format);
        if self.rules == Rules::WithFormats && has_new_format && written.types.contains(Types::STRING) {
            stricter.push("format");
        }

        let message = |keyword| Fault::new(format!("the reader's `{keyword}` is stricter than the writer's"));
        let mut problems = Vec::from_iter(stricter.into_iter().map(message));
        problems.extend(self.missing_value(reader, written));

        if let Some(conditional) = reader.conditional {
            problems.extend(self.compare_conditional(conditional, written)?);
        }

        // The keywords of objects and of arrays apply only to the documents of that type.
        if written.types.contains(Types::OBJECT) {
            let objects = written.only(Types::OBJECT);
            problems.extend(self.compare_properties(id, &objects)?);
            problems.extend(self.compare_required(reader, &parts));
            problems.extend(self.compare_dependencies(reader, &objects)?);
        }
        if written.types.contains(Types::ARRAY) {
            problems.extend(self.compare_items(id, &written.only(Types::ARRAY))?);
        }
        Ok(problems)
    }

    /// Returns the problem of a value that the reader's `enum` or `const` lacks.
    fn missing_value(&self, reader: &Node, written: &Conjunction) -> Option<Fault> {
        let allowed = reader.values.as_ref()?;
        let Some(values) = written.values(self.writer) else {
            return Some(Fault::new("the reader allows only listed values, but the writer allows any"));
        };

        let missing = values.into_iter().find(|value| !allowed.contains(value))?;
        Some(Fault::new(format!("the reader does not allow the writer's value {missing}")))
    }

    /// Returns those of `not`, `contains` and `propertyNames` that do not follow from the writer.
    fn stricter_tests(&mut self, reader: &Node, written: &Conjunction) -> Result<Vec<&'static str>, Fault> {
        let graph = self.writer;
        let mut stricter = Vec::new();

        // What the reader excludes must never be written, or be excluded by a `not` of the writer too.
        if let Some(excluded) = reader.not {
            let is_never_written =
                are_disjoint((self.reader, &Conjunction::of(self.reader, [excluded])), (graph, written));
            let others = written.nodes(graph).filter_map(|node| node.not);
            if !is_never_written && !try_any(others, |other| self.is_subset(excluded, other))? {
                stricter.push("not");
            }
        }

        if let Some(contains) = reader.contains
            && written.types.contains(Types::ARRAY)
        {
            let others = written.nodes(graph).filter_map(|node| node.contains);
            if !try_any(others, |other| self.is_looser_contains(contains, other))? {
                stricter.push("contains");
            }
        }

        if let Some(names) = reader.property_names
            && written.types.contains(Types::OBJECT)
        {
            let others = Conjunction::of(graph, written.nodes(graph).filter_map(|node| node.property_names));
            if !self.accepts(names, &others.only(Types::STRING))? {
                stricter.push("propertyNames");
            }
        }
        Ok(stricter)
    }

    /// Returns `true` if the reader's `contains`, with its counts, accepts every array that the writer's
    /// does.
    fn is_looser_contains(
        &mut self,
        (own, own_counts): (NodeId, Counts),
        (other, other_counts): (NodeId, Counts),
    ) -> Result<bool, Fault> {
        if own_counts.min > other_counts.min || own_counts.max < other_counts.max {
            return Ok(false);
        }

        // A looser schema matches more items, which may then exceed the maximum.
        if own_counts.max == usize::MAX {
            self.is_superset(own, other)
        } else {
            self.is_equivalent(own, other)
        }
    }

    /// Compares the reader's `then` and `else`, each with the writer's documents to which it may apply.
    fn compare_conditional(&mut self, own: Conditional, written: &Conjunction) -> Problems {
        let graph = self.writer;
        let mut if_met = written.clone();
        let mut if_not_met = written.clone();

        // If the writer has the same condition, more is known about its documents in each case.
        for other in written.nodes(graph).filter_map(|node| node.conditional) {
            if self.is_equivalent(own.condition, other.condition)? {
                if_met = if_met.and(graph, [other.condition, other.then]);
                if_not_met = if_not_met.and(graph, [other.otherwise]);
            }
        }

        // `then` does not matter if no document of the writer meets the condition. That is common, because a
        // new condition often tests for a new kind of event.
        let condition = Conjunction::of(self.reader, [own.condition]);
        let mut problems = self.compare(own.otherwise, &if_not_met)?;
        if !are_disjoint((self.reader, &condition), (graph, written)) {
            problems.extend(self.compare(own.then, &if_met)?);
        }
        Ok(problems)
    }

    fn compare_required(&self, reader: &Node, parts: &[&Node]) -> Vec<Fault> {
        let is_written = |name: &str| parts.iter().any(|part| part.required.contains(name));
        let has_default = |name: &str| {
            self.rules > Rules::Exact
                && reader.properties.get(name).is_some_and(|id| self.reader[*id].has_default)
        };

        let missing = reader.required.iter().filter(|name| !is_written(name) && !has_default(name));
        let reason = "the reader requires it and has no default, but the writer does not";
        missing.take(MESSAGE_COUNT_MAX).map(|name| Fault::new(reason).within(name)).collect()
    }

    /// Checks that each schema that the reader applies to an object with some property follows from the
    /// writer's schemas for such an object.
    fn compare_dependencies(&mut self, reader: &Node, written: &Conjunction) -> Problems {
        let mut problems = Vec::new();

        for (name, own) in &reader.dependencies {
            let all = written.nodes(self.writer).flat_map(|node| &node.dependencies);
            let others = all.filter(|(other_name, _)| other_name == name).map(|(_, schema)| *schema);
            if !self.accepts(*own, &written.and(self.writer, others))? {
                problems
                    .push(Fault::new("the reader has more dependencies of it than the writer").within(name));
            }
        }
        Ok(problems)
    }
}

/// Returns the reader's limits on sizes that none of the writer's `parts` implies.
fn stricter_counts(reader: &Node, parts: &[&Node], types: Types) -> Vec<&'static str> {
    let mut stricter = Vec::new();
    let mut compare = |counted_type, min_keyword, max_keyword, counts: fn(&Node) -> Counts| {
        if !types.contains(counted_type) {
            return;
        }

        if counts(reader).min > parts.iter().map(|part| counts(part).min).max().unwrap_or(0) {
            stricter.push(min_keyword);
        }
        if counts(reader).max < parts.iter().map(|part| counts(part).max).min().unwrap_or(usize::MAX) {
            stricter.push(max_keyword);
        }
    };

    compare(Types::STRING, "minLength", "maxLength", |node| node.length);
    compare(Types::ARRAY, "minItems", "maxItems", |node| node.item_count);
    compare(Types::OBJECT, "minProperties", "maxProperties", |node| node.property_count);
    stricter
}

/// Returns the reader's other keywords without a schema that none of the writer's `parts` implies.
fn stricter_assertions(reader: &Node, parts: &[&Node], types: Types) -> Vec<&'static str> {
    let mut stricter = Vec::new();
    let mut require = |keyword, restricted_types, is_implied_by: &dyn Fn(&Node) -> bool| {
        if types.overlaps(restricted_types) && !parts.iter().any(|part| is_implied_by(part)) {
            stricter.push(keyword);
        }
    };

    if let Some(own) = &reader.minimum {
        require("minimum", Types::NUMBER, &|part| part.minimum.iter().any(|other| own.is_minimum_of(other)));
    }
    if let Some(own) = &reader.maximum {
        require("maximum", Types::NUMBER, &|part| part.maximum.iter().any(|other| own.is_maximum_of(other)));
    }
    if let Some(own) = &reader.multiple_of {
        // If 1 is a multiple of the factor, as of 0.5, every integer is, and only fractions are restricted.
        let divides = |other: &Number| other == own || other.is_multiple_of(own) == Some(true);
        let restricted_types = if divides(&Number::one()) { Types::FRACTION } else { Types::NUMBER };
        require("multipleOf", restricted_types, &|part| part.multiple_of.iter().any(divides));
    }

    if let Some(own) = &reader.pattern {
        require("pattern", Types::STRING, &|part| part.pattern.iter().any(|other| other.text == own.text));
    }
    if reader.has_unique_items {
        require("uniqueItems", Types::ARRAY, &|part| part.has_unique_items);
    }
    if reader.meta_schema.is_some() {
        require("$ref", Types::ALL, &|part| part.meta_schema == reader.meta_schema);
    }
    stricter
}
