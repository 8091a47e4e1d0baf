//! The comparison of JSON schemas: the reader must accept every document that the writer accepts.
//!
//! The reader is a conjunction of [`Requirement`]s. Each must follow from the writer's keywords, or else from
//! every branch of one of the writer's unions. A change is refused if no such proof is found.
//!
//! As in Confluent's registry, the rule has three exceptions: `format` is ignored, a property with a default
//! may become required, and the new or loosened branches of a `oneOf` may overlap. A `oneOf` that is entirely
//! new is refused if its branches are proved to overlap.

mod children;
mod conjunction;
mod keywords;
mod slot;
mod unevaluated;
mod unions;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use self::conjunction::Conjunction;
use super::graph::{ANYTHING, Graph, NodeId, Types, Union};
use crate::schema::{Fault, MESSAGE_COUNT_MAX, Policy, check_depth};

/// The problems of a comparison, or the limit that it has exceeded.
type Problems = Result<Vec<Fault>, Fault>;

/// Returns the reasons why `reader` may reject a document of `writer`.
///
/// Errors: the comparison is nested too deeply.
pub(super) fn read_problems(reader: &Graph, writer: &Graph, policy: Policy) -> Problems {
    let rules = match policy {
        Policy::Strict => Rules::Strict,
        Policy::Lenient => Rules::Lenient,
    };
    let mut comparison = Comparison {
        reader,
        writer,
        rules,
        depth: 0,
        proved: BTreeSet::new(),
        assumed: BTreeMap::new(),
        assumed_in_order: Vec::new(),
        oldest_used: usize::MAX,
        refuted: BTreeMap::new(),
        last_branches: BTreeMap::new(),
    };
    comparison.compare(reader.root, &Conjunction::of(writer, [writer.root]))
}

/// The exceptions that apply, from the fewest to the most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rules {
    /// No exception applies, not even that for `format`, which can tell the branches of a `oneOf` apart.
    WithFormats,
    /// `format` is ignored, but a property with a default may not become required. This is for the schemas of
    /// `not` and `if`, which only test a document.
    Exact,
    /// The exceptions that the module's comment lists.
    Strict,
    /// Also the exceptions of [`Policy::Lenient`].
    Lenient,
}

/// The statement that a node of the reader accepts all documents of a conjunction of the writer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    reader: NodeId,
    /// The graph of `reader`, because the two change places within `not`.
    graph: *const Graph,
    rules: Rules,
    written: Conjunction,
}

/// A part of the reader that is proved on its own.
#[derive(Clone, Copy)]
enum Requirement<'a> {
    /// The keywords of a node, except for `all_of` and `unions`.
    Keywords(NodeId),
    Union(&'a Union),
}

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    rules: Rules,
    depth: usize,
    /// The claims whose proofs are complete.
    proved: BTreeSet<Claim>,
    /// The claims that are being proved or rely on one that is, with their indexes in `assumed_in_order`.
    /// Assuming them ends the recursion of a schema.
    assumed: BTreeMap<Claim, usize>,
    /// The same claims. The proof of each may rely on those before it.
    assumed_in_order: Vec<Claim>,
    /// The lowest index of an assumed claim that the current proof has used.
    oldest_used: usize,
    /// The claims that are false, each with its first problem.
    refuted: BTreeMap<Claim, Fault>,
    /// The index of the branch that has matched last, for each union of the reader.
    last_branches: BTreeMap<*const Union, usize>,
}

impl<'a> Comparison<'a> {
    /// Returns the reasons why the reader's node may reject a document of `written`. Each result is
    /// remembered.
    fn compare(&mut self, reader: NodeId, written: &Conjunction) -> Problems {
        if reader == ANYTHING || written.types == Types::NONE {
            return Ok(Vec::new());
        }

        let claim = Claim { reader, graph: self.reader, rules: self.rules, written: written.clone() };
        if self.proved.contains(&claim) {
            return Ok(Vec::new());
        }
        if let Some(&index) = self.assumed.get(&claim) {
            self.oldest_used = self.oldest_used.min(index);
            return Ok(Vec::new());
        }
        if let Some(problem) = self.refuted.get(&claim) {
            return Ok(vec![problem.clone()]);
        }

        // A recursive schema leads back to this claim. So the claim is assumed while it is being proved, as
        // in an induction over the depth of a document.
        let assumed_count = self.assumed_in_order.len();
        self.assumed_in_order.push(claim.clone());
        self.assumed.insert(claim.clone(), assumed_count);
        let outer_oldest_used = mem::replace(&mut self.oldest_used, usize::MAX);

        self.depth += 1;
        check_depth(self.depth)?;
        let problems = self.compare_requirements(reader, written)?;
        self.depth -= 1;

        // A proof that has used an outer claim stays an assumption until that claim is decided. For example,
        // if A contains B and B contains A, the proof of B within that of A is void if A fails.
        let oldest_used = mem::replace(&mut self.oldest_used, outer_oldest_used);
        if problems.is_empty() && oldest_used < assumed_count {
            self.oldest_used = outer_oldest_used.min(oldest_used);
            return Ok(problems);
        }

        // This claim is decided. If it holds, so do the inner ones that relied on it. Otherwise those are
        // forgotten, and are proved again if they are needed.
        let decided = self.assumed_in_order.split_off(assumed_count);
        for dependent in &decided {
            self.assumed.remove(dependent);
        }
        if let Some(problem) = problems.first() {
            self.refuted.insert(claim, problem.clone());
        } else {
            self.proved.extend(decided);
        }
        Ok(problems)
    }

    /// Proves each requirement of the reader's node, and of the nodes in its `all_of`.
    fn compare_requirements(&mut self, reader: NodeId, written: &Conjunction) -> Problems {
        let mut problems = Vec::new();

        for id in Conjunction::of(self.reader, [reader]).parts {
            problems.extend(self.prove(Requirement::Keywords(id), written)?);
            for union in &self.reader[id].unions {
                problems.extend(self.compare_union(union, written)?);
            }
            problems.truncate(MESSAGE_COUNT_MAX);
        }
        Ok(problems)
    }

    /// Returns no problem if `requirement` follows from `written`, and otherwise those of the last attempt.
    fn prove(&mut self, requirement: Requirement<'a>, written: &Conjunction) -> Problems {
        let mut problems = match requirement {
            _ if written.types == Types::NONE => Vec::new(),
            Requirement::Keywords(id) => self.compare_keywords(id, written)?,
            Requirement::Union(union) => self.find_branch(union, written)?,
        };

        // A requirement that does not follow from the writer's keywords may follow from each branch of one of
        // its unions.
        for union_id in &written.open_unions {
            if problems.is_empty() {
                break;
            }
            problems = self.prove_for_each_branch(requirement, written, *union_id)?;
        }
        Ok(problems)
    }

    fn accepts(&mut self, reader: NodeId, written: &Conjunction) -> Result<bool, Fault> {
        Ok(self.compare(reader, written)?.is_empty())
    }

    /// Returns `true` if every document of the writer's node passes the test of the reader's node.
    fn is_superset(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Fault> {
        self.limited_to(Rules::Exact, |this| this.accepts(reader, &Conjunction::of(this.writer, [writer])))
    }

    /// Returns `true` if every document of the reader's node passes the test of the writer's node.
    fn is_subset(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Fault> {
        self.reversed(|this| this.is_superset(writer, reader))
    }

    /// Runs `compare` with the reader and the writer in each other's place.
    fn reversed<T>(&mut self, compare: impl FnOnce(&mut Self) -> T) -> T {
        mem::swap(&mut self.reader, &mut self.writer);
        let result = compare(self);
        mem::swap(&mut self.reader, &mut self.writer);
        result
    }

    fn is_equivalent(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Fault> {
        Ok(self.is_superset(reader, writer)? && self.is_subset(reader, writer)?)
    }

    /// Runs `compare` with no more exceptions than `rules` has.
    fn limited_to<T>(&mut self, rules: Rules, compare: impl FnOnce(&mut Self) -> T) -> T {
        let outer_rules = self.rules;
        self.rules = outer_rules.min(rules);
        let result = compare(self);
        self.rules = outer_rules;
        result
    }
}

/// Like [`Iterator::any`], for a test that can exceed a limit.
fn try_any<T>(
    items: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> Result<bool, Fault>,
) -> Result<bool, Fault> {
    for item in items {
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
