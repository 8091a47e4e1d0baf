//! The comparison of `unevaluatedProperties` and `unevaluatedItems`.
//!
//! Such a keyword applies to the places that no schema beside it has evaluated. With a union or a condition,
//! that depends on the document.

use super::conjunction::{Conjunction, Guard, Siblings};
use super::slot::Slot;
use super::{Comparison, try_any};
use crate::schema::json::graph::{Graph, NodeId};
use crate::schema::{Fault, check_depth};

/// The schemas within the node `owner`, which decide whether its keyword applies to `slot`.
#[derive(Clone, Copy)]
pub(super) struct Evaluator<'a> {
    pub graph: &'a Graph,
    pub owner: NodeId,
    pub slot: &'a Slot<'a>,
}

impl Evaluator<'_> {
    /// Returns `true` if the node `id` or a schema within it may evaluate the slot in one of `documents`.
    pub fn may_evaluate(self, id: NodeId, documents: &Conjunction) -> bool {
        let reachable = documents.reachable(self.graph, &[id], Siblings::Included);
        reachable.into_iter().any(|nested| {
            self.may_evaluate_directly(nested) || self.slot.contained(&self.graph[nested]).is_some()
        })
    }

    fn may_evaluate_directly(self, id: NodeId) -> bool {
        self.evaluates_directly(id) || self.slot.may_be_declared(&self.graph[id])
    }

    /// Returns `true` if a keyword of the node `id` itself evaluates the slot, whatever its value.
    fn evaluates_directly(self, id: NodeId) -> bool {
        let node = &self.graph[id];
        let evaluates_rest = id != self.owner && self.slot.unevaluated(node).is_some();
        evaluates_rest || self.slot.additional(node).is_some() || !self.slot.declared(node).is_empty()
    }
}

/// A node of the reader or the writer that applies to a document, within the owner of its evaluator.
type Applied<'a> = (Evaluator<'a>, NodeId);

impl Comparison<'_> {
    /// Returns `true` if in each document the reader's node `owner` either evaluates `slot`, or accepts its
    /// value with `schema`, which is that for the unevaluated places.
    pub(super) fn is_evaluated_or_accepted(
        &mut self,
        owner: NodeId,
        schema: NodeId,
        slot: &Slot<'_>,
        written: &Conjunction,
    ) -> Result<bool, Fault> {
        let own = Evaluator { graph: self.reader, owner, slot };
        if self.always_evaluates((own, owner), written, 0)? {
            return Ok(true);
        }

        // Otherwise the writer needs the same keyword. If the reader evaluates the slot whenever the writer
        // does, only the values that the writer leaves unevaluated remain, and `schema` must accept those.
        try_any(written.parts.iter().copied(), |id| {
            let Some(unevaluated) = slot.unevaluated(&self.writer[id]) else { return Ok(false) };
            let other = Evaluator { graph: self.writer, owner: id, slot };

            Ok(self.accepts(schema, &Conjunction::of(self.writer, [unevaluated]))?
                && self.evaluates_whenever((own, owner), (other, id), written, 0)?)
        })
    }

    /// Returns `true` if the reader's node evaluates the slot itself, or in a branch that all documents
    /// match.
    fn always_evaluates(
        &mut self,
        (own, id): Applied<'_>,
        written: &Conjunction,
        depth: usize,
    ) -> Result<bool, Fault> {
        check_depth(depth)?;
        let applied = Conjunction::of(own.graph, [id]);
        if applied.parts.iter().any(|part| own.evaluates_directly(*part)) {
            return Ok(true);
        }

        let unions = applied.nodes(own.graph).flat_map(|node| &node.unions);
        try_any(unions.flat_map(|union| &union.branches), |&branch| {
            Ok(self.always_evaluates((own, branch), written, depth + 1)? && self.accepts(branch, written)?)
        })
    }

    /// Returns `true` if the reader's node evaluates the slot in each document in which the writer's does.
    fn evaluates_whenever(
        &mut self,
        (own, own_id): Applied<'_>,
        (other, other_id): Applied<'_>,
        written: &Conjunction,
        depth: usize,
    ) -> Result<bool, Fault> {
        check_depth(depth)?;
        let applied = Conjunction::of(own.graph, [own_id]);
        if applied.parts.iter().any(|part| own.evaluates_directly(*part)) {
            return Ok(true);
        }

        let own_guarded = Vec::from_iter(
            applied.parts.iter().flat_map(|part| applied.guarded(own.graph, *part, Siblings::Included)),
        );

        for part in Conjunction::of(other.graph, [other_id]).parts {
            // The reader does not evaluate the slot unconditionally, so the writer must not either.
            if other.may_evaluate_directly(part) {
                return Ok(false);
            }

            // `contains` evaluates the items that match it, so the reader's must match at least the same.
            if let Some(contained) = other.slot.contained(&other.graph[part]) {
                let candidates = applied.nodes(own.graph).filter_map(|node| own.slot.contained(node));
                if !try_any(candidates, |candidate| self.is_superset(candidate, contained))? {
                    return Ok(false);
                }
            }

            // Each nested schema of the writer that evaluates the slot needs a counterpart in the reader.
            for (guard, nested) in written.guarded(other.graph, part, Siblings::Included) {
                if !other.may_evaluate(nested, written) {
                    continue;
                }

                let narrowed = written.and(other.graph, [nested]);
                let has_counterpart = try_any(&own_guarded, |&(own_guard, candidate)| {
                    Ok(self.evaluates_whenever((own, candidate), (other, nested), &narrowed, depth + 1)?
                        && self.applies((own_guard, candidate), guard, &narrowed)?)
                })?;
                if !has_counterpart {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns `true` if a nested schema of the reader applies to the documents that meet the writer's
    /// `guard`.
    fn applies(
        &mut self,
        (own_guard, nested): (Guard<'_>, NodeId),
        guard: Guard<'_>,
        written: &Conjunction,
    ) -> Result<bool, Fault> {
        match (own_guard, guard) {
            (Guard::Matches, _) => self.accepts(nested, written),
            (Guard::Then(own), Guard::Then(other)) => self.is_superset(own, other),
            (Guard::Else(own), Guard::Else(other)) => self.is_subset(own, other),
            (Guard::Has(own), Guard::Has(other)) => Ok(own == other),
            _ => Ok(false),
        }
    }
}
