//! The comparison of JSON schemas: the reader must accept every document that the writer accepts.
//!
//! That is undecidable in practice, so this follows the rules of Confluent's registry, keyword by keyword. A
//! schema is the conjunction of its *parts*: its plain keywords, each schema of its `allOf`, its `anyOf` and
//! its `oneOf`. Each part of the reader must follow from some part of the writer.

mod keywords;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::JsonSchema;
use super::bundle::Bundle;
use crate::schema::{Fault, MESSAGE_COUNT_MAX, Policy, check_depth};

/// The schema that accepts everything.
static ANY: Value = Value::Bool(true);

/// The problems of a comparison, or the limit that it has exceeded.
type Problems = Result<Vec<Fault>, Fault>;
type Pair = (*const Value, *const Value);

impl JsonSchema {
    pub fn read_problems(&self, writer: &Self, policy: Policy) -> Result<Vec<String>, Fault> {
        let mut comparison = Comparison {
            bundles: [&self.bundle, &writer.bundle],
            policy,
            depth: 0,
            assumed: Default::default(),
            refuted: BTreeMap::new(),
            patterns: BTreeMap::new(),
        };
        Ok(comparison
            .compare(self.bundle.root(), writer.bundle.root())?
            .iter()
            .map(Fault::to_string)
            .collect())
    }
}

struct Comparison<'a> {
    /// Those of the reader and of the writer.
    bundles: [&'a Bundle; 2],
    policy: Policy,
    depth: usize,
    /// The pairs that are being compared or have no problem, in order and as a set. Each may rely on those
    /// before it.
    assumed: (Vec<Pair>, BTreeSet<Pair>),
    /// The first problem of the other pairs.
    refuted: BTreeMap<Pair, Fault>,
    patterns: BTreeMap<&'a str, Option<regex::Regex>>,
}

/// One part of the reader.
#[derive(Clone, Copy)]
enum Part<'a> {
    Keywords(&'a Value),
    Alternatives(&'a [Value]),
}

impl<'a> Comparison<'a> {
    fn compare(&mut self, reader: &'a Value, writer: &'a Value) -> Problems {
        let reader = self.resolve(0, reader)?;
        let writer = self.resolve(1, writer)?;
        let pair = (std::ptr::from_ref(reader), std::ptr::from_ref(writer));
        if reader == true || writer == false || self.assumed.1.contains(&pair) {
            return Ok(Vec::new());
        }
        if let Some(problem) = self.refuted.get(&pair) {
            return Ok(vec![problem.clone()]);
        }
        let assumed_count = self.assumed.0.len();
        self.assumed.0.push(pair);
        self.assumed.1.insert(pair);
        let problems = self.nested(|this| this.compare_parts(reader, writer, None))?;
        if let Some(problem) = problems.first() {
            for pair in self.assumed.0.drain(assumed_count..) {
                self.assumed.1.remove(&pair);
            }
            self.refuted.insert(pair, problem.clone());
        }
        Ok(problems)
    }

    /// `only` restricts the writer to one of its types.
    fn compare_parts(
        &mut self,
        reader: &'a Value,
        writer: &'a Value,
        only: Option<&'static str>,
    ) -> Problems {
        if reader == false {
            return Ok(vec![Fault::new("the reader does not allow it")]);
        }
        let mut problems = self.follows(Part::Keywords(reader), writer, only)?;
        for branches in alternatives(reader) {
            problems.extend(self.follows(Part::Alternatives(branches), writer, only)?);
        }
        for part in list(reader, "allOf") {
            problems.extend(self.compare_restricted(part, writer, only)?);
            problems.truncate(MESSAGE_COUNT_MAX);
        }
        Ok(problems)
    }

    fn compare_restricted(
        &mut self,
        reader: &'a Value,
        writer: &'a Value,
        only: Option<&'static str>,
    ) -> Problems {
        if only.is_none() {
            return self.compare(reader, writer);
        }
        let reader = self.resolve(0, reader)?;
        self.nested(|this| this.compare_parts(reader, writer, only))
    }

    /// Returns no problem if `part` follows from `writer`, and otherwise those of the closest attempt.
    fn follows(&mut self, part: Part<'a>, writer: &'a Value, only: Option<&'static str>) -> Problems {
        let writer = self.resolve(1, writer)?;
        let mut problems = match part {
            _ if writer == false => Vec::new(),
            Part::Keywords(reader) => self.compare_keywords(reader, writer, only)?,
            Part::Alternatives(branches) => self.find_branch(branches, writer, only)?,
        };
        for conjunct in list(writer, "allOf") {
            if !problems.is_empty() && self.nested(|this| this.follows(part, conjunct, only))?.is_empty() {
                problems.clear();
            }
        }
        for branches in alternatives(writer) {
            if problems.is_empty() {
                break;
            }
            problems.clear();
            for branch in branches {
                problems.extend(self.nested(|this| this.follows(part, branch, only))?);
                problems.truncate(MESSAGE_COUNT_MAX);
            }
        }
        Ok(problems)
    }

    fn find_branch(
        &mut self,
        branches: &'a [Value],
        writer: &'a Value,
        only: Option<&'static str>,
    ) -> Problems {
        let types = keywords::types(writer, only);
        let mut closest = None;
        for branch in branches {
            let problems = self.compare_restricted(branch, writer, only)?;
            if problems.is_empty() {
                return Ok(problems);
            }
            if keywords::types(self.resolve(0, branch)?, None) == types {
                closest.get_or_insert(problems);
            }
        }
        if only.is_none() && writer.get("type").is_some_and(Value::is_array) {
            let mut problems = Vec::new();
            for only in types {
                problems.extend(self.find_branch(branches, writer, Some(only))?);
            }
            return Ok(problems);
        }
        let missing = || {
            Fault::new(format!("no alternative of the reader accepts the writer's {}", types.join(" or ")))
        };
        Ok(closest.unwrap_or_else(|| vec![missing()]))
    }

    fn resolve(&mut self, side: usize, mut schema: &'a Value) -> Result<&'a Value, Fault> {
        for depth in 0.. {
            check_depth(depth)?;
            let Some(target) = self.bundles[side].target(schema) else { break };
            schema = target;
        }
        Ok(schema)
    }

    fn nested(&mut self, compare: impl FnOnce(&mut Self) -> Problems) -> Problems {
        self.depth += 1;
        check_depth(self.depth)?;
        let mut problems = compare(self)?;
        self.depth -= 1;
        problems.truncate(MESSAGE_COUNT_MAX);
        Ok(problems)
    }
}

fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    schema.get(keyword).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &[Value]> {
    ["anyOf", "oneOf"]
        .into_iter()
        .map(|keyword| list(schema, keyword))
        .filter(|branches| !branches.is_empty())
}
