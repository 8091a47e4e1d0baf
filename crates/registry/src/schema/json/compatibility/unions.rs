//! The comparison of `anyOf` and `oneOf`.

use std::ptr;

use super::conjunction::{Conjunction, UnionId};
use super::{Comparison, Problems, Requirement, Rules, try_any};
use crate::schema::Fault;
use crate::schema::json::graph::{Graph, NodeId, Types, Union};

impl<'a> Comparison<'a> {
    /// Returns the reasons why a union of the reader may reject a document of `written`.
    pub(super) fn compare_union(&mut self, union: &'a Union, written: &Conjunction) -> Problems {
        // A `oneOf` rejects a value that matches several branches. If it replaces an `anyOf`, it is refused
        // unless its branches are proved to be disjoint.
        let written_unions = || written.nodes(self.writer).flat_map(|node| &node.unions);
        let was_inclusive = written_unions().any(|other| other.branches.len() > 1)
            && written_unions().all(|other| !other.is_exclusive);

        if union.is_exclusive && was_inclusive && may_overlap(self.reader, union, written.types) {
            return Ok(vec![Fault::new(
                "the writer's `anyOf` allows a value to match several alternatives, but the reader's `oneOf` \
                 does not",
            )]);
        }

        // If the writer has no union, an overlap must be proved instead, because the open objects of an
        // ordinary union overlap in theory too.
        let is_new = written_unions().next().is_none();
        if union.is_exclusive
            && is_new
            && self.limited_to(Rules::WithFormats, |this| this.overlaps(union, written))?
        {
            return Ok(vec![Fault::new(
                "the reader's new `oneOf` rejects values of the writer that match several alternatives; \
                 use `anyOf`",
            )]);
        }

        self.prove(Requirement::Union(union), written)
    }

    /// Returns `true` if two branches are proved to accept the same document of `written`: one accepts all
    /// documents of a type, and the other does so too, or accepts a part of them.
    fn overlaps(&mut self, union: &Union, written: &Conjunction) -> Result<bool, Fault> {
        // Schemas of objects often omit `type`. Each such branch accepts every string, but no producer
        // writes one.
        let omits_type = written.types == Types::ALL && !written.property_names(self.writer).is_empty();
        let types = if omits_type { Types::OBJECT } else { written.types };

        for single_type in types.each() {
            let documents = written.only(single_type);
            let mut accepting_count = 0;
            let mut others = Vec::new();
            for &branch in &union.branches {
                if self.accepts(branch, &documents)? {
                    accepting_count += 1;
                } else {
                    others.push(branch);
                }
            }

            let has_overlap = match accepting_count {
                0 => false,
                1 => try_any(others, |branch| self.accepts_part_of(branch, &documents))?,
                _ => true,
            };
            if has_overlap {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns `true` if `branch` has documents of the types of `written`, and all of them are in `written`.
    fn accepts_part_of(&mut self, branch: NodeId, written: &Conjunction) -> Result<bool, Fault> {
        // A nested union or test can exclude a type that `types` still has.
        let own = Conjunction::of(self.reader, [branch]).only(written.types);
        let has_test = own.nodes(self.reader).any(|node| node.not.is_some() || node.conditional.is_some());
        if own.types == Types::NONE || !own.open_unions.is_empty() || has_test {
            return Ok(false);
        }

        let is_rejected =
            self.reversed(|this| try_any(&written.parts, |part| Ok(!this.accepts(*part, &own)?)))?;
        Ok(!is_rejected)
    }

    /// Splits a union of the writer, and returns the problems of the first branch that has any.
    pub(super) fn prove_for_each_branch(
        &mut self,
        requirement: Requirement<'a>,
        written: &Conjunction,
        union_id: UnionId,
    ) -> Problems {
        let (node_id, index) = union_id;
        let branches = &self.writer[node_id].unions[index].branches;

        // If the reader has fewer branches, the strict rules apply. By the lenient ones, a branch that was
        // removed could pass for another one with other properties.
        let reader_branch_count = match requirement {
            Requirement::Keywords(id) => {
                self.reader[id].unions.iter().map(|union| union.branches.len()).max().unwrap_or(1)
            }
            Requirement::Union(union) => union.branches.len(),
        };
        let rules = if reader_branch_count < branches.len() { Rules::Strict } else { Rules::Lenient };

        for branch in branches {
            let narrowed = written.in_branch(self.writer, union_id, *branch);
            let problems = self.limited_to(rules, |this| this.prove(requirement, &narrowed))?;
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    /// Looks for a branch of the reader that accepts all documents, or for one branch for each type.
    pub(super) fn find_branch(&mut self, union: &'a Union, written: &Conjunction) -> Problems {
        // Branches mostly keep their order. Starting at the last match avoids comparing all pairs.
        let start = self.last_branches.get(&ptr::from_ref(union)).copied().unwrap_or(0);
        let mut candidates = Vec::new();

        for index in (start..union.branches.len()).chain(0..start) {
            let branch = union.branches[index];
            let own = Conjunction::of(self.reader, [branch]);
            if self.limited_to(Rules::Strict, |this| this.accepts(branch, written))? {
                self.last_branches.insert(union, index);
                return Ok(Vec::new());
            }

            // A branch that fails by the strict rules may pass by the lenient ones. Its similarity is the
            // number of property names that it shares with the writer.
            if !are_disjoint((self.reader, &own), (self.writer, written)) {
                let names = own.property_names(self.reader);
                let shared_count = names.intersection(&written.property_names(self.writer)).count();
                candidates.push((branch, shared_count));
            }
        }

        // The lenient rules apply only to the most similar branches. Otherwise any unrelated object would
        // hide that a property has changed its type.
        let shared_count_max = candidates.iter().map(|(_, count)| *count).max();
        candidates.retain(|(_, count)| Some(*count) == shared_count_max);

        let mut problems =
            vec![Fault::new(format!("no alternative of the reader accepts the writer's {}", written.types))];
        let similar = Vec::from_iter(candidates.into_iter().map(|(branch, _)| branch));
        for &branch in &similar {
            problems = self.compare(branch, written)?;
            if problems.is_empty() {
                problems = self.compare_lost_properties(branch, &similar, written)?;
            }
            if problems.is_empty() {
                return Ok(problems);
            }
        }

        // Different branches may accept the different types, as when `["string", "null"]` becomes an `anyOf`.
        if written.types.each().count() > 1 {
            for single_type in written.types.each() {
                problems = self.find_branch(union, &written.only(single_type))?;
                if !problems.is_empty() {
                    break;
                }
            }
        }
        Ok(problems)
    }

    /// Compares the writer's properties that the branch `chosen` lacks with those of the equally `similar`
    /// branches. For example, `{a, b}` may have become `{b, c}` and lost `a`, or it may have become `{a}`.
    /// Then `a` must keep its type there.
    fn compare_lost_properties(
        &mut self,
        chosen: NodeId,
        similar: &[NodeId],
        written: &Conjunction,
    ) -> Problems {
        let reader = self.reader;
        let kept = Conjunction::of(reader, [chosen]).property_names(reader);
        let branches = Conjunction::of(reader, similar.iter().copied());

        for &name in written.property_names(self.writer).difference(&kept) {
            let values = property((self.writer, written), name);
            for schema in branches.nodes(reader).filter_map(|node| node.properties.get(name)) {
                let problems = self.compare(*schema, &values)?;
                if !problems.is_empty() {
                    return Ok(problems.into_iter().map(|problem| problem.within(name)).collect());
                }
            }
        }
        Ok(Vec::new())
    }
}

/// A conjunction with the graph of its nodes.
type Documents<'a> = (&'a Graph, &'a Conjunction);

/// Returns `true` unless each value of the `types` is known to match at most one branch.
fn may_overlap(graph: &Graph, union: &Union, types: Types) -> bool {
    let branches = Vec::from_iter(union.branches.iter().map(|id| Conjunction::of(graph, [*id]).only(types)));

    branches.iter().enumerate().any(|(index, branch)| {
        branches[..index].iter().any(|earlier| !are_disjoint((graph, earlier), (graph, branch)))
    })
}

/// Returns `true` if two sets differ in their types, their values, or the values of a required property.
pub(super) fn are_disjoint(left: Documents<'_>, right: Documents<'_>) -> bool {
    let (left_graph, left_set) = left;
    let (right_graph, right_set) = right;
    if left_set.types.intersection(right_set.types) != Types::OBJECT {
        return have_no_common_value(left, right);
    }

    // The only common documents would be objects. None exists if one side requires a property for which the
    // two have no common value, such as a `kind` with different constants.
    let nodes = left_set.nodes(left_graph).chain(right_set.nodes(right_graph));
    nodes.flat_map(|node| &node.required).any(|name| {
        have_no_common_value((left_graph, &property(left, name)), (right_graph, &property(right, name)))
    })
}

fn property((graph, set): Documents<'_>, name: &str) -> Conjunction {
    Conjunction::of(graph, set.nodes(graph).filter_map(|node| node.properties.get(name).copied()))
}

fn have_no_common_value((left_graph, left): Documents<'_>, (right_graph, right): Documents<'_>) -> bool {
    match (left.values(left_graph), right.values(right_graph)) {
        (Some(own), Some(other)) => own.iter().all(|value| other.binary_search(value).is_err()),
        _ => !left.types.overlaps(right.types),
    }
}
