//! A JSON schema and its references as a graph, in one form for all drafts.
//!
//! Validation and comparison both read this graph, so they agree on what a schema means.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Index;
use std::rc::Rc;

use super::pattern::Pattern;
use super::resources::Draft;
use super::value::{Json, Number};

/// The index of a node in its graph.
pub(super) type NodeId = usize;

/// The node that accepts everything, in every graph.
pub(super) const ANYTHING: NodeId = 0;
/// The node that accepts nothing, in every graph.
pub(super) const NOTHING: NodeId = 1;

/// The schemas that are reachable from a root. References may form cycles.
pub(super) struct Graph {
    pub nodes: Vec<Node>,
    pub root: NodeId,
    /// The draft in which the root was read.
    pub draft: Draft,
}

impl Index<NodeId> for Graph {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id]
    }
}

/// The keywords of one schema, named as in draft 2020-12. The default accepts everything.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Node {
    pub types: Types,
    /// The values that both `enum` and `const` allow.
    pub values: Option<BTreeSet<Json>>,
    pub has_default: bool,
    /// The URL of a meta-schema that the value must match, without its scheme.
    pub meta_schema: Option<String>,

    pub minimum: Option<Bound>,
    pub maximum: Option<Bound>,
    pub multiple_of: Option<Number>,

    pub length: Counts,
    pub pattern: Option<Rc<Pattern>>,
    pub format: Option<String>,

    pub item_count: Counts,
    pub has_unique_items: bool,
    pub prefix_items: Vec<NodeId>,
    /// The schema of the items after `prefix_items`.
    pub items: Option<NodeId>,
    pub contains: Option<(NodeId, Counts)>,
    pub unevaluated_items: Option<NodeId>,

    pub property_count: Counts,
    pub required: BTreeSet<String>,
    pub properties: BTreeMap<String, NodeId>,
    pub pattern_properties: Vec<(Rc<Pattern>, NodeId)>,
    pub additional_properties: Option<NodeId>,
    pub property_names: Option<NodeId>,
    pub unevaluated_properties: Option<NodeId>,
    /// The schemas of an object that has a certain property. A list of names is a node with `required`.
    pub dependencies: Vec<(String, NodeId)>,

    /// The schemas of `allOf`, and the targets of references.
    pub all_of: Vec<NodeId>,
    pub unions: Vec<Union>,
    pub not: Option<NodeId>,
    pub conditional: Option<Conditional>,
}

/// An `anyOf` or a `oneOf`.
#[derive(PartialEq, Eq)]
pub(super) struct Union {
    pub branches: Vec<NodeId>,
    /// `true` for `oneOf`.
    pub is_exclusive: bool,
}

/// The schemas of `if`, `then` and `else`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Conditional {
    pub condition: NodeId,
    pub then: NodeId,
    pub otherwise: NodeId,
}

/// A minimum or a maximum.
#[derive(PartialEq, Eq)]
pub(super) struct Bound {
    pub limit: Number,
    pub is_exclusive: bool,
}

impl Bound {
    /// Returns `true` if this minimum allows every number that the minimum `other` allows.
    pub fn is_minimum_of(&self, other: &Self) -> bool {
        self.limit < other.limit || self.includes_same_limit(other)
    }

    /// Returns `true` if this maximum allows every number that the maximum `other` allows.
    pub fn is_maximum_of(&self, other: &Self) -> bool {
        self.limit > other.limit || self.includes_same_limit(other)
    }

    fn includes_same_limit(&self, other: &Self) -> bool {
        self.limit == other.limit && (other.is_exclusive || !self.is_exclusive)
    }
}

/// The allowed numbers of characters, items or properties. Both ends are inclusive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Counts {
    pub min: usize,
    pub max: usize,
}

impl Default for Counts {
    fn default() -> Self {
        Self { min: 0, max: usize::MAX }
    }
}

/// A set of types. Each value has exactly one, because `number` consists of integers and fractions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types(u8);

impl Types {
    pub const NONE: Self = Self(0);
    pub const ARRAY: Self = Self(1);
    pub const BOOLEAN: Self = Self(1 << 1);
    pub const NULL: Self = Self(1 << 2);
    pub const INTEGER: Self = Self(1 << 3);
    pub const FRACTION: Self = Self(1 << 4);
    pub const OBJECT: Self = Self(1 << 5);
    pub const STRING: Self = Self(1 << 6);
    pub const NUMBER: Self = Self::INTEGER.union(Self::FRACTION);
    pub const ALL: Self = Self((1 << 7) - 1);
    pub const NOT_NULL: Self = Self(Self::ALL.0 & !Self::NULL.0);

    const NAMES: [(&str, Self); 7] = [
        ("array", Self::ARRAY),
        ("boolean", Self::BOOLEAN),
        ("null", Self::NULL),
        ("integer", Self::INTEGER),
        ("number", Self::NUMBER),
        ("object", Self::OBJECT),
        ("string", Self::STRING),
    ];

    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(known, _)| *known == name).map(|(_, types)| types)
    }

    /// Returns the names of the types for the keyword `type`. `number` includes `integer`, so only one of the
    /// two is returned.
    pub fn names(self) -> Vec<&'static str> {
        let omitted = if self.contains(Self::FRACTION) { Self::INTEGER } else { Self::NUMBER };
        let shown = Self::NAMES.into_iter().filter(|(_, types)| self.overlaps(*types) && *types != omitted);
        shown.map(|(name, _)| name).collect()
    }

    pub fn of(value: &Json) -> Self {
        match value {
            Json::Null => Self::NULL,
            Json::Bool(_) => Self::BOOLEAN,
            Json::Number(number) if number.is_integer() => Self::INTEGER,
            Json::Number(_) => Self::FRACTION,
            Json::String(_) => Self::STRING,
            Json::Array(_) => Self::ARRAY,
            Json::Object(_) => Self::OBJECT,
        }
    }

    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn contains(self, other: Self) -> bool {
        self.intersection(other) == other
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.intersection(other) != Self::NONE
    }

    /// Returns each single type of the set.
    pub fn each(self) -> impl Iterator<Item = Self> {
        (0..u8::BITS).map(|bit| Self(1 << bit)).filter(move |single| self.contains(*single))
    }
}

impl Default for Types {
    fn default() -> Self {
        Self::ALL
    }
}

impl fmt::Display for Types {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::ALL {
            return f.write_str("any type");
        }

        f.write_str(&self.names().join(" or "))
    }
}
