//! The comparison of `anyOf` and `oneOf`.

use std::ptr;

use super::conjunction::{Conjunction, UnionId};
use super::{Comparison, Problems, Requirement, Rules};
use crate::schema::Fault;
use crate::schema::json::graph::{Graph, Types, Union};

impl<'a> Comparison<'a> {
    pub(super) fn compare_union(&mut self, union: &'a Union, written: &Conjunction) -> Problems {
        let written_unions = || written.nodes(self.writer).flat_map(|node| &node.unions);
        let was_inclusive = written_unions().any(|other| other.branches.len() > 1)
            && written_unions().all(|other| !other.is_exclusive);

        if union.is_exclusive && was_inclusive && may_overlap(self.reader, union, written.types) {
            return Ok(vec![Fault::new(
                "the writer's `anyOf` allows a value to match several alternatives, but the reader's `oneOf` \
                 does not",
            )]);
        }
        self.prove(Requirement::Union(union), written)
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

        // By the lenient rules, a branch that was removed could pass for another one with other properties.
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
        for (branch, _) in candidates {
            problems = self.compare(branch, written)?;
            if problems.is_empty() {
                return Ok(problems);
            }
        }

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
