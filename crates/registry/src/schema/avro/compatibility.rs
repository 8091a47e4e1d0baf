//! Schema resolution of Avro. Source: Java `SchemaCompatibility`, whose verdicts this must equal.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;

use super::{Avro, Field, Name, Node, NodeId, split_name};
use crate::schema::{Fault, MESSAGE_COUNT_MAX, check_depth};

impl Avro {
    pub fn read_problems(&self, writer: &Self) -> Result<Vec<String>, Fault> {
        let mut comparison = Comparison { reader: self, writer, results: BTreeMap::new() };
        Ok(comparison.compare(self.root, writer.root, 0)?.iter().map(Fault::to_string).collect())
    }
}

struct Comparison<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    /// The first problem of each pair of a reader's and a writer's named type. A pair has none while it is
    /// being compared, which ends the recursion of a type that contains itself.
    results: BTreeMap<(NodeId, NodeId), Option<Fault>>,
}

impl Comparison<'_> {
    /// Returns the reasons why the reader's node cannot read data of the writer's. Errors: the comparison is
    /// nested too deeply.
    fn compare(&mut self, reader: NodeId, writer: NodeId, depth: usize) -> Result<Vec<Fault>, Fault> {
        // One level of nesting takes up to two steps: the writer's union, and the reader's.
        check_depth(depth / 2)?;

        let own_name = self.reader.nodes[reader].name();
        let other_name = self.writer.nodes[writer].name();
        if let (Some(own), Some(other)) = (own_name, other_name)
            && !has_name(own, other)
        {
            return Ok(vec![Fault::new(format!(
                "the reader's type is named {}, and has no alias for the writer's {}",
                own.full, other.full
            ))]);
        }

        // Only a named type can be used several times or contain itself, so only those pairs are remembered.
        let is_named = own_name.is_some() && other_name.is_some();
        if is_named {
            if let Some(result) = self.results.get(&(reader, writer)) {
                return Ok(Vec::from_iter(result.clone()));
            }
            self.results.insert((reader, writer), None);
        }

        let mut problems = self.compare_nodes(reader, writer, depth + 1)?;
        problems.truncate(MESSAGE_COUNT_MAX);
        if is_named {
            self.results.insert((reader, writer), problems.first().cloned());
        }
        Ok(problems)
    }

    /// Like [`Self::compare`], for the content of two nodes whose names match.
    fn compare_nodes(&mut self, reader: NodeId, writer: NodeId, depth: usize) -> Result<Vec<Fault>, Fault> {
        let own = &self.reader.nodes[reader];
        let other = &self.writer.nodes[writer];

        let reason = match (own, other) {
            // The writer may write any of its branches, so the reader must read each.
            (_, Node::Union(branches)) => {
                let mut problems = Vec::new();
                for branch in branches {
                    problems.extend(self.compare(reader, *branch, depth)?);
                    problems.truncate(MESSAGE_COUNT_MAX);
                }
                return Ok(problems);
            }

            // One branch of the reader must read the writer's type. If none does, the problems of the branch
            // with the same type or name are the most helpful.
            (Node::Union(branches), _) => {
                let mut closest = None;
                for branch in branches {
                    let problems = self.compare(*branch, writer, depth)?;
                    if problems.is_empty() {
                        return Ok(problems);
                    }
                    if self.reader.nodes[*branch].label() == other.label() {
                        closest = Some(problems);
                    }
                }

                let missing =
                    || Fault::new(format!("the reader's union lacks the writer's {}", other.label()));
                return Ok(closest.unwrap_or_else(|| vec![missing()]));
            }

            // These are the same type, or a promotion that Avro allows.
            (Node::Null, Node::Null)
            | (Node::Boolean, Node::Boolean)
            | (Node::Int, Node::Int)
            | (Node::Long, Node::Int | Node::Long)
            | (Node::Float, Node::Int | Node::Long | Node::Float)
            | (Node::Double, Node::Int | Node::Long | Node::Float | Node::Double)
            | (Node::String | Node::Bytes, Node::String | Node::Bytes) => None,

            (Node::Array(own), Node::Array(other)) | (Node::Map(own), Node::Map(other)) => {
                return self.compare(*own, *other, depth);
            }
            (Node::Record { fields, .. }, Node::Record { fields: written, .. }) => {
                return self.compare_fields(fields, written, depth);
            }
            (Node::Fixed { size, .. }, Node::Fixed { size: written, .. }) if size == written => None,
            (Node::Fixed { size, .. }, Node::Fixed { size: written, .. }) => {
                Some(format!("the reader's size is {size}, but the writer's is {written}"))
            }
            (Node::Enum { symbols, default, .. }, Node::Enum { symbols: written, .. }) => {
                // A reader with a default uses it for any symbol that it lacks.
                let known = symbols.iter().collect_set();
                let missing = written.iter().find(|symbol| default.is_none() && !known.contains(symbol));
                missing.map(|symbol| {
                    format!("the reader's enum has neither the writer's symbol {symbol} nor a default")
                })
            }
            _ => Some(format!("the reader's {} cannot read the writer's {}", own.label(), other.label())),
        };
        Ok(Vec::from_iter(reason.map(Fault::new)))
    }

    /// Checks that each field of the reader gets a value: from one field of the writer, or from its default.
    /// The writer's other fields are skipped when data is read.
    fn compare_fields(
        &mut self,
        fields: &[Field],
        written: &[Field],
        depth: usize,
    ) -> Result<Vec<Fault>, Fault> {
        let written = written.iter().map(|field| (&field.name, field.node)).collect_map();

        let mut problems = Vec::new();
        for field in fields {
            let mut matches = field.aliases.iter().chain([&field.name]).filter_map(|name| written.get(name));
            let found = match (matches.next(), matches.next()) {
                (Some(node), None) => self.compare(field.node, *node, depth)?,
                (Some(_), Some(_)) => {
                    vec![Fault::new("its name and aliases match several fields of the writer")]
                }
                (None, _) if field.default.is_some() => Vec::new(),
                (None, _) => vec![Fault::new("the writer lacks it, and the reader has no default for it")],
            };

            let room = MESSAGE_COUNT_MAX.saturating_sub(problems.len());
            problems.extend(found.into_iter().take(room).map(|problem| problem.within(&field.name)));
        }
        Ok(problems)
    }
}

/// Returns `true` if the names match without their namespaces, or the reader has an alias for the writer's.
fn has_name(reader: &Name, writer: &Name) -> bool {
    split_name(&reader.full).1 == split_name(&writer.full).1 || reader.aliases.contains(&writer.full)
}
