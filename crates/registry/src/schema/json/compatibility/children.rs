//! The comparison of properties and items.
//!
//! For each [`Slot`], every schema that the reader may apply to it must accept the values that the writer
//! allows there.

use ottla_protocol::collect::CollectTree;

use super::conjunction::{Conjunction, Siblings};
use super::slot::{Key, Slot};
use super::unevaluated::Evaluator;
use super::{Comparison, Problems, Rules};
use crate::schema::json::graph::{ANYTHING, Graph, NOTHING, Node, NodeId};
use crate::schema::{Fault, MESSAGE_COUNT_MAX};

/// The writer's objects or arrays.
struct Parents<'a, 'w> {
    written: &'w Conjunction,
    /// The nodes that may apply to them.
    possible: Vec<&'a Node>,
    /// The same without the other branches of an `anyOf`. These declare what a producer means to write.
    intended: Vec<&'a Node>,
}

impl<'a, 'w> Parents<'a, 'w> {
    fn new(graph: &'a Graph, written: &'w Conjunction) -> Self {
        let nodes = |siblings| {
            Vec::from_iter(
                written.reachable(graph, &written.parts, siblings).into_iter().map(|id| &graph[id]),
            )
        };
        Self { written, possible: nodes(Siblings::Included), intended: nodes(Siblings::Excluded) }
    }

    fn declares(&self, slot: &Slot<'_>) -> bool {
        self.intended.iter().any(|node| !slot.declared(node).is_empty())
    }
}

impl<'a> Comparison<'a> {
    /// Compares the properties of the reader's node `id` with those of the writer's objects.
    pub(super) fn compare_properties(&mut self, id: NodeId, written: &Conjunction) -> Problems {
        let reader = &self.reader[id];
        let has_other_schemas = !reader.pattern_properties.is_empty()
            || reader.additional_properties.is_some()
            || reader.unevaluated_properties.is_some();
        if reader.properties.is_empty() && !has_other_schemas {
            return Ok(Vec::new());
        }

        // The writer's names need keys of their own only if the reader has a schema for names that it does
        // not list.
        let parents = Parents::new(self.writer, written);
        let mut names = reader.properties.keys().collect_set();
        if has_other_schemas {
            names.extend(parents.possible.iter().flat_map(|node| node.properties.keys()));
        }

        let keys = names.into_iter().map(|name| Key::Property(name)).chain([Key::OtherProperties]);
        self.compare_keys(id, keys.collect(), &parents)
    }

    /// Compares the items of the reader's node `id` with those of the writer's arrays.
    pub(super) fn compare_items(&mut self, id: NodeId, written: &Conjunction) -> Problems {
        let parents = Parents::new(self.writer, written);
        let tuple_lengths = parents.possible.iter().map(|node| node.prefix_items.len());
        let tuple_length = tuple_lengths.fold(self.reader[id].prefix_items.len(), usize::max);
        let item_count_max =
            written.nodes(self.writer).map(|node| node.item_count.max).fold(usize::MAX, usize::min);

        // An index at or above the writer's `maxItems` has no item, and needs no comparison.
        let keys = (0..tuple_length).map(Key::Item).chain([Key::OtherItems]);
        self.compare_keys(id, keys.take(item_count_max).collect(), &parents)
    }

    fn compare_keys(&mut self, id: NodeId, keys: Vec<Key<'a>>, parents: &Parents<'a, '_>) -> Problems {
        let mut problems = Vec::new();

        for key in keys {
            let slot = Slot::new(key);
            let mut found = self.compare_declared(&self.reader[id], &slot, parents)?;
            found.extend(self.compare_undeclared(id, &slot, parents)?);

            problems.extend(found.into_iter().map(|problem| problem.within(key)));
            if problems.len() >= MESSAGE_COUNT_MAX {
                break;
            }
        }
        Ok(problems)
    }

    /// Compares the schemas that the reader has for `slot` by name, index or pattern.
    fn compare_declared(&mut self, reader: &'a Node, slot: &Slot<'a>, parents: &Parents<'a, '_>) -> Problems {
        let mut declared = Vec::from_iter(slot.listed(reader).map(|schema| (schema, slot.clone())));
        for (pattern, schema) in &reader.pattern_properties {
            if slot.matches(pattern) != Some(false) {
                let [matching, _] = slot.split(pattern);
                declared.push((*schema, matching));
            }
        }

        let mut problems = Vec::new();
        for (schema, places) in declared {
            problems.extend(self.by_cases(&places, parents, &|this, case| {
                this.compare_declared_case(schema, case, parents)
            })?);
        }
        Ok(problems)
    }

    /// Compares one `schema` that the reader declares for `slot` with the values that the writer allows
    /// there.
    fn compare_declared_case(
        &mut self,
        schema: NodeId,
        slot: &Slot<'a>,
        parents: &Parents<'a, '_>,
    ) -> Problems {
        let problems = self.compare(schema, &self.written_values(slot, parents.written))?;

        // The exception below is only for the properties of objects, and not for the items of arrays.
        if problems.is_empty() || slot.is_item() {
            return Ok(problems);
        }

        // The property may be new: the writer neither declares it nor restricts its other properties. Such a
        // writer allows any value under that name, so the comparison has failed. But gaining a property is
        // what the setting `compatibilityPolicy=LENIENT` allows an open object. The strict rules give a
        // message with the remedy.
        let is_open = |node: &&Node| {
            let rest = slot.additional(node).or_else(|| slot.unevaluated(node));
            !slot.may_be_declared(node) && rest.is_none_or(|rest| rest == ANYTHING)
        };
        if !parents.intended.iter().all(is_open) {
            return Ok(problems);
        }

        if self.rules == Rules::Lenient {
            return Ok(Vec::new());
        }
        Ok(vec![Fault::new(
            "it is new in the reader, but the writer allows any value under its name; \
             register a version with `additionalProperties: false` once at the level NONE",
        )])
    }

    /// Compares the reader's schema for additional or unevaluated places, as far as it applies to `slot`.
    fn compare_undeclared(&mut self, id: NodeId, slot: &Slot<'a>, parents: &Parents<'a, '_>) -> Problems {
        let reader = &self.reader[id];
        if let Some(schema) = slot.additional(reader) {
            let Some(rest) = slot.undeclared_by(&[reader]) else { return Ok(Vec::new()) };
            return self
                .by_cases(&rest, parents, &|this, case| this.compare_undeclared_case(schema, case, parents));
        }

        let Some(schema) = slot.unevaluated(reader) else { return Ok(Vec::new()) };
        let nodes = Vec::from_iter(Conjunction::of(self.reader, [id]).nodes(self.reader));
        let Some(rest) = slot.undeclared_by(&nodes) else { return Ok(Vec::new()) };

        self.by_cases(&rest, parents, &|this, case| {
            if this.is_evaluated_or_accepted(id, schema, case, parents.written)? {
                return Ok(Vec::new());
            }
            this.compare_undeclared_case(schema, case, parents)
        })
    }

    /// Compares the reader's `schema` for undeclared places with the values that the writer allows in `slot`.
    fn compare_undeclared_case(
        &mut self,
        schema: NodeId,
        slot: &Slot<'a>,
        parents: &Parents<'a, '_>,
    ) -> Problems {
        // The lenient rules let a closed object lose an optional property.
        let is_optional_property = match slot.key {
            Key::Property(name) => !parents.intended.iter().any(|node| node.required.contains(name)),
            Key::OtherProperties => true,
            Key::Item(_) | Key::OtherItems => false,
        };
        let is_removed = schema == NOTHING && parents.declares(slot);
        if self.rules == Rules::Lenient && is_removed && is_optional_property {
            return Ok(Vec::new());
        }

        self.compare(schema, &self.written_values(slot, parents.written))
    }

    /// Runs `compare` for `slot`. If that fails, runs it for the names that match a pattern of the writer and
    /// for those that do not, because more is known about each of these cases.
    fn by_cases(
        &mut self,
        slot: &Slot<'a>,
        parents: &Parents<'a, '_>,
        compare: &dyn Fn(&mut Self, &Slot<'a>) -> Problems,
    ) -> Problems {
        let problems = compare(self, slot)?;
        if problems.is_empty() {
            return Ok(problems);
        }

        let Some(pattern) = parents.possible.iter().find_map(|node| slot.undecided_pattern(node)) else {
            return Ok(problems);
        };
        for case in slot.split(pattern) {
            let case_problems = self.by_cases(&case, parents, compare)?;
            if !case_problems.is_empty() {
                return Ok(case_problems);
            }
        }
        Ok(Vec::new())
    }

    /// Returns the values that the writer allows in `slot`, by the schemas that certainly apply there.
    fn written_values(&self, slot: &Slot<'_>, written: &Conjunction) -> Conjunction {
        let graph = self.writer;
        let mut schemas = Vec::new();

        for &id in &written.parts {
            let node = &graph[id];
            if slot.may_be_declared(node) {
                schemas.extend(slot.declared(node));
            } else if let Some(additional) = slot.additional(node) {
                schemas.push(additional);
            } else if let Some(unevaluated) = slot.unevaluated(node)
                && !(Evaluator { graph, owner: id, slot }).may_evaluate(id, written)
            {
                schemas.push(unevaluated);
            }
        }
        Conjunction::of(graph, schemas)
    }
}
