//! Sets of documents, described by the nodes that they all match.

use std::collections::BTreeSet;

use ottla_protocol::collect::CollectTree;

use crate::schema::json::graph::{ANYTHING, Graph, Node, NodeId, Types};
use crate::schema::json::value::Json;

/// All values of the types that have only a few.
static SIMPLE_VALUES: [Json; 3] = [Json::Null, Json::Bool(false), Json::Bool(true)];

/// A node, and an index into its unions.
pub(super) type UnionId = (NodeId, usize);

/// The documents that match all `parts`, and have one of the `types`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Conjunction {
    /// The nodes in ascending order. With each node, it has those of its `all_of`.
    pub parts: Vec<NodeId>,
    pub types: Types,
    /// The unions of the parts that a proof may still split into their branches.
    pub open_unions: Vec<UnionId>,
    /// The unions of which one branch was added to the parts.
    split_unions: Vec<UnionId>,
}

/// The condition under which a nested schema applies to the same value as its parent.
#[derive(Clone, Copy)]
pub(super) enum Guard<'a> {
    /// The value matches the schema itself, which is a branch or an `if`.
    Matches,
    /// The value matches this `if`.
    Then(NodeId),
    /// The value does not match this `if`.
    Else(NodeId),
    /// The value has this property.
    Has(&'a str),
}

/// The treatment of the other branches of an `anyOf` that was split. A document may match them too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Siblings {
    Included,
    Excluded,
}

impl Conjunction {
    pub fn of(graph: &Graph, ids: impl IntoIterator<Item = NodeId>) -> Self {
        Self::default().and(graph, ids)
    }

    /// Returns the documents that also match the nodes `ids`.
    pub fn and(&self, graph: &Graph, ids: impl IntoIterator<Item = NodeId>) -> Self {
        let mut narrowed = self.clone();
        let mut pending = Vec::from_iter(ids);

        while let Some(id) = pending.pop() {
            if id == ANYTHING {
                continue;
            }

            // A node that is already a part is skipped, which also ends a cycle.
            let Err(position) = narrowed.parts.binary_search(&id) else { continue };
            let node = &graph[id];
            narrowed.parts.insert(position, id);
            narrowed.open_unions.extend((0..node.unions.len()).map(|index| (id, index)));
            pending.extend(&node.all_of);

            narrowed.types = narrowed.types.intersection(node.types);
            if let Some(values) = &node.values {
                let listed_types = values.iter().map(Types::of).fold(Types::NONE, Types::union);
                narrowed.types = narrowed.types.intersection(listed_types);
            }
        }
        narrowed
    }

    /// Returns the documents that have one of the `types`.
    pub fn only(&self, types: Types) -> Self {
        Self { types: self.types.intersection(types), ..self.clone() }
    }

    /// Returns the documents that match a branch of a union. Only the unions within that branch stay open,
    /// because the combinations of independent unions are exponentially many.
    pub fn in_branch(&self, graph: &Graph, union_id: UnionId, branch: NodeId) -> Self {
        let mut split = self.clone();
        split.open_unions.clear();
        split.split_unions.push(union_id);

        // The branch may refer to a schema that is a part already, whose unions `and` does not open again. So
        // the open unions are taken from the branch alone.
        let mut narrowed = split.and(graph, [branch]);
        narrowed.open_unions = Self::of(graph, [branch]).open_unions;
        narrowed.open_unions.retain(|open| !split.split_unions.contains(open));
        narrowed
    }

    pub fn nodes<'a>(&self, graph: &'a Graph) -> impl Iterator<Item = &'a Node> {
        self.parts.iter().map(|id| &graph[*id])
    }

    /// Returns a sorted list that contains all documents, if the keywords give one.
    pub fn values<'a>(&self, graph: &'a Graph) -> Option<Vec<&'a Json>> {
        let lists = Vec::from_iter(self.nodes(graph).filter_map(|node| node.values.as_ref()));
        let mut values = match lists.iter().min_by_key(|list| list.len()) {
            Some(shortest) => Vec::from_iter(*shortest),
            None if Types::NULL.union(Types::BOOLEAN).contains(self.types) => Vec::from_iter(&SIMPLE_VALUES),
            None => return None,
        };

        values.retain(|value| self.types.contains(Types::of(value)));
        values.retain(|value| lists.iter().all(|list| list.contains(value)));
        Some(values)
    }

    /// Returns the names under `properties` in all parts.
    pub fn property_names<'a>(&self, graph: &'a Graph) -> BTreeSet<&'a String> {
        self.nodes(graph).flat_map(|node| node.properties.keys()).collect_set()
    }

    /// Returns the schemas directly within the node `id` that apply to some of these documents.
    pub fn guarded<'a>(&self, graph: &'a Graph, id: NodeId, siblings: Siblings) -> Vec<(Guard<'a>, NodeId)> {
        let node = &graph[id];
        let mut guarded =
            Vec::from_iter(node.dependencies.iter().map(|(name, schema)| (Guard::Has(name), *schema)));

        // Once a union is split, only the chosen branch applies. But a document may also match the other
        // branches of an `anyOf`.
        for (index, union) in node.unions.iter().enumerate() {
            let is_split = self.split_unions.contains(&(id, index));
            let is_decided = is_split && (union.is_exclusive || siblings == Siblings::Excluded);
            let branches = union.branches.iter().filter(|branch| !is_decided || self.parts.contains(branch));
            guarded.extend(branches.map(|branch| (Guard::Matches, *branch)));
        }

        if let Some(conditional) = node.conditional {
            guarded.push((Guard::Matches, conditional.condition));
            guarded.push((Guard::Then(conditional.condition), conditional.then));
            guarded.push((Guard::Else(conditional.condition), conditional.otherwise));
        }
        guarded
    }

    /// Returns `roots`, and all schemas within them that may apply to one of these documents as a whole.
    pub fn reachable(&self, graph: &Graph, roots: &[NodeId], siblings: Siblings) -> BTreeSet<NodeId> {
        let mut reached = BTreeSet::new();
        let mut pending = roots.to_vec();

        while let Some(id) = pending.pop() {
            if reached.insert(id) {
                pending.extend(&graph[id].all_of);
                pending.extend(self.guarded(graph, id, siblings).into_iter().map(|(_, nested)| nested));
            }
        }
        reached
    }
}
