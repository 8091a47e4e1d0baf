//! Places within an object or an array, and the schemas that apply to them.

use std::fmt;

use crate::schema::json::graph::{Node, NodeId};
use crate::schema::json::pattern::Pattern;

/// The name or the index of a place, or a group of such places.
#[derive(Clone, Copy)]
pub(super) enum Key<'a> {
    Property(&'a str),
    /// Every property that neither side lists.
    OtherProperties,
    Item(usize),
    /// Every item after the tuples of both sides.
    OtherItems,
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Property(name) => f.write_str(name),
            Self::OtherProperties => f.write_str("(additional properties)"),
            Self::Item(index) => write!(f, "{index}"),
            Self::OtherItems => f.write_str("(items)"),
        }
    }
}

/// The places of a key whose names match some patterns, and do not match others.
#[derive(Clone)]
pub(super) struct Slot<'a> {
    pub key: Key<'a>,
    /// Each pattern, and whether the names match it.
    assumptions: Vec<(&'a Pattern, bool)>,
}

impl<'a> Slot<'a> {
    pub const fn new(key: Key<'a>) -> Self {
        Self { key, assumptions: Vec::new() }
    }

    pub const fn is_item(&self) -> bool {
        matches!(self.key, Key::Item(_) | Key::OtherItems)
    }

    /// Returns the places that match `pattern`, and those that do not.
    pub fn split(&self, pattern: &'a Pattern) -> [Self; 2] {
        [true, false].map(|is_match| {
            let mut narrowed = self.clone();
            narrowed.assumptions.push((pattern, is_match));
            narrowed
        })
    }

    /// Returns whether the names match `pattern`, or `None` if that is unknown or differs among them.
    pub fn matches(&self, pattern: &Pattern) -> Option<bool> {
        for &(assumed, is_match) in &self.assumptions {
            if assumed.text == pattern.text {
                return Some(is_match);
            }
            if is_match && assumed.excludes(pattern) {
                return Some(false);
            }
        }

        match self.key {
            Key::Property(name) => pattern.matches(name),
            Key::OtherProperties => None,
            Key::Item(_) | Key::OtherItems => Some(false),
        }
    }

    /// Returns a pattern of `node` for which [`Self::matches`] has no result.
    pub fn undecided_pattern<'n>(&self, node: &'n Node) -> Option<&'n Pattern> {
        let mut patterns = node.pattern_properties.iter().map(|(pattern, _)| &**pattern);
        patterns.find(|pattern| self.matches(pattern).is_none())
    }

    /// Returns the schema that `node` has for exactly this name or index.
    pub fn listed(&self, node: &Node) -> Option<NodeId> {
        match self.key {
            Key::Property(name) => node.properties.get(name).copied(),
            Key::Item(index) => node.prefix_items.get(index).copied(),
            Key::OtherProperties | Key::OtherItems => None,
        }
    }

    /// Returns the schemas that `node` certainly has for these places by name, index or pattern.
    pub fn declared(&self, node: &Node) -> Vec<NodeId> {
        let matching =
            node.pattern_properties.iter().filter(|(pattern, _)| self.matches(pattern) == Some(true));
        matching.map(|(_, schema)| *schema).chain(self.listed(node)).collect()
    }

    pub fn may_be_declared(&self, node: &Node) -> bool {
        !self.declared(node).is_empty() || self.undecided_pattern(node).is_some()
    }

    /// Returns the places that none of `nodes` declares, if there may be any.
    pub fn undeclared_by(&self, nodes: &[&'a Node]) -> Option<Self> {
        let mut rest = self.clone();
        for node in nodes {
            if !self.declared(node).is_empty() {
                return None;
            }
            rest.assumptions.extend(node.pattern_properties.iter().map(|(pattern, _)| (&**pattern, false)));
        }
        Some(rest)
    }

    /// Returns the schema for the places that `node` itself does not declare.
    pub const fn additional(&self, node: &Node) -> Option<NodeId> {
        if self.is_item() { node.items } else { node.additional_properties }
    }

    /// Returns the schema for the places that neither `node` nor a schema within it evaluates.
    pub const fn unevaluated(&self, node: &Node) -> Option<NodeId> {
        if self.is_item() { node.unevaluated_items } else { node.unevaluated_properties }
    }

    /// Returns the schema of `contains`, which evaluates the items that match it.
    pub fn contained(&self, node: &Node) -> Option<NodeId> {
        if self.is_item() { node.contains.map(|(schema, _)| schema) } else { None }
    }
}
