//! The comparison of the plain keywords of two schemas.

use ottla_protocol::collect::CollectTree;
use serde_json::{Map, Value};

use super::{ANY, Comparison, Problems, list};
use crate::schema::{Fault, MESSAGE_COUNT_MAX, Policy};

const TYPES: [&str; 7] = ["array", "boolean", "integer", "null", "number", "object", "string"];
/// The keywords for the least and the greatest size of each type.
const SIZES: [(&str, &str, &str); 4] = [
    ("string", "minLength", "maxLength"),
    ("array", "minItems", "maxItems"),
    ("array", "minContains", "maxContains"),
    ("object", "minProperties", "maxProperties"),
];
/// The keywords with a schema that may only be loosened or dropped, each with its type.
const CONSTRAINTS: [(&str, &str); 6] = [
    ("array", "contains"),
    ("array", "unevaluatedItems"),
    ("object", "propertyNames"),
    ("object", "unevaluatedProperties"),
    ("", "then"),
    ("", "else"),
];

/// Returns the types that the plain keywords allow, or only the type `only`.
pub(super) fn types(schema: &Value, only: Option<&'static str>) -> Vec<&'static str> {
    let is_allowed = |name: &&str| match (only, schema.get("type"), values(schema)) {
        (Some(only), ..) => only == *name,
        (_, Some(Value::Array(names)), _) => names.iter().any(|it| it == name),
        (_, Some(declared), _) => declared == name,
        (_, None, Some(values)) => values.iter().any(|value| type_of(value) == *name),
        (_, None, None) => true,
    };
    TYPES.into_iter().filter(is_allowed).collect()
}

impl<'a> Comparison<'a> {
    pub(super) fn compare_keywords(
        &mut self,
        reader: &'a Value,
        writer: &'a Value,
        only: Option<&'static str>,
    ) -> Problems {
        let own = types(reader, None);
        let written = types(writer, only);
        let has = |name: &str| name.is_empty() || written.contains(&name);
        let is_read = |name: &str| own.contains(&name) || (name == "integer" && own.contains(&"number"));
        if !written.iter().all(|name| is_read(name)) {
            let written =
                if written.len() == TYPES.len() { "any type".to_owned() } else { written.join(" or ") };
            return Ok(vec![Fault::new(format!(
                "the reader allows {}, but the writer {written}",
                own.join(" or ")
            ))]);
        }
        let mut stricter = Vec::new();
        for (_, min, max) in SIZES.into_iter().filter(|(name, ..)| has(name)) {
            let [own, other] = [reader, writer].map(|it| [min, max].map(|keyword| number(it, keyword)));
            stricter.extend((own[0].unwrap_or(0.0) > other[0].unwrap_or(0.0)).then_some(min));
            stricter.extend(own[1].is_some_and(|own| other[1].is_none_or(|it| own < it)).then_some(max));
        }
        if has("number") || has("integer") {
            for (keyword, exclusive, sign) in
                [("minimum", "exclusiveMinimum", 1.0), ("maximum", "exclusiveMaximum", -1.0)]
            {
                let [own, other] = [reader, writer].map(|it| bound(it, keyword, exclusive, sign));
                stricter.extend((own > other).then_some(keyword));
            }
            let step = number(writer, "multipleOf").or((!has("number")).then_some(1.0));
            let divides =
                |own: f64| step.is_some_and(|it| (it / own - (it / own).round()).abs() < 1e-9 && it >= own);
            stricter.extend(number(reader, "multipleOf").filter(|own| !divides(*own)).map(|_| "multipleOf"));
        }
        for (name, keyword) in [("string", "pattern"), ("array", "uniqueItems")] {
            let differs =
                reader.get(keyword).is_some_and(|own| own != false && Some(own) != writer.get(keyword));
            stricter.extend((has(name) && differs).then_some(keyword));
        }
        if !self.has_no_new_condition(reader, writer)? {
            stricter.push(if reader.get("not").is_some() { "not" } else { "if" });
        }
        let message = |keyword| Fault::new(format!("the reader's `{keyword}` is stricter than the writer's"));
        let mut problems: Vec<_> = stricter.into_iter().map(message).collect();
        problems.extend(missing_value(reader, writer, only));
        for (_, keyword) in CONSTRAINTS.into_iter().filter(|(name, _)| has(name)) {
            if !self.compare(or_any(reader, keyword), or_any(writer, keyword))?.is_empty() {
                problems.push(message(keyword));
            }
        }
        if has("object") {
            problems.extend(self.compare_properties(reader, writer)?);
            problems.extend(self.compare_requirements(reader, writer)?);
        }
        if has("array") {
            problems.extend(self.compare_items(reader, writer)?);
        }
        Ok(problems)
    }

    /// Returns `true` if the reader's `not` excludes no more than the writer's, and its `if` is the same.
    fn has_no_new_condition(&mut self, reader: &'a Value, writer: &'a Value) -> Result<bool, Fault> {
        for keyword in ["not", "if"] {
            let Some(own) = reader.get(keyword) else { continue };
            let Some(other) = writer.get(keyword) else { return Ok(false) };
            self.bundles.reverse();
            let is_within = self.compare(other, own)?.is_empty();
            self.bundles.reverse();
            if !is_within || (keyword == "if" && !self.compare(own, other)?.is_empty()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn compare_properties(&mut self, reader: &'a Value, writer: &'a Value) -> Problems {
        let mut problems = Vec::new();
        for keyword in ["properties", "patternProperties"] {
            let names =
                [reader, writer].into_iter().flat_map(|it| members(it, keyword)).map(|it| it.0).collect_set();
            for name in names {
                let listed = [reader, writer].map(|it| it.get(keyword).and_then(|it| it.get(name)));
                let [own, other] =
                    [(listed[0], reader), (listed[1], writer)].map(|(listed, object)| match listed {
                        Some(schema) => Ok(schema),
                        None => self.unlisted(object, Some(name).filter(|_| keyword == "properties")),
                    });
                let own = own?;
                let other = other?;
                let is_added = listed[1].is_none() && other == true;
                let is_removed = listed[0].is_none() && own == false;
                if self.policy == Policy::Lenient && (is_added || is_removed) {
                    continue;
                }
                let mut found = self.compare(own, other)?;
                if is_added && !found.is_empty() {
                    found = vec![Fault::new(
                        "it is new in the reader, but the writer allows any value under its name; \
                         register a version with `additionalProperties: false` once at the level NONE",
                    )];
                }
                problems.extend(found.into_iter().map(|problem| problem.within(name)));
                problems.truncate(MESSAGE_COUNT_MAX);
            }
        }
        let others =
            self.compare(or_any(reader, "additionalProperties"), or_any(writer, "additionalProperties"))?;
        problems.extend(others.into_iter().map(|problem| problem.within("(additional properties)")));
        Ok(problems)
    }

    /// Returns the schema for a property that `object` does not list.
    fn unlisted(&mut self, object: &'a Value, name: Option<&String>) -> Result<&'a Value, Fault> {
        for (pattern, schema) in members(object, "patternProperties") {
            let compile = || regex::RegexBuilder::new(pattern).size_limit(256 << 10).build().ok();
            let regex = self.patterns.entry(pattern).or_insert_with(compile);
            if regex.as_ref().zip(name).is_some_and(|(regex, name)| regex.is_match(name)) {
                return Ok(schema);
            }
        }
        Ok(or_any(object, "additionalProperties"))
    }

    fn compare_requirements(&mut self, reader: &'a Value, writer: &'a Value) -> Problems {
        let has_default = |name: &str| reader["properties"][name].get("default").is_some();
        let required =
            missing(list(reader, "required"), list(writer, "required")).filter(|name| !has_default(name));
        let problem = |name| {
            Fault::new("the reader requires it and has no default, but the writer does not").within(name)
        };
        let mut problems: Vec<_> = required.take(MESSAGE_COUNT_MAX).map(problem).collect();
        let keywords = ["dependencies", "dependentRequired", "dependentSchemas"];
        for (name, own) in keywords.into_iter().flat_map(|keyword| members(reader, keyword)) {
            let mut others = keywords.into_iter().filter_map(|keyword| writer.get(keyword)?.get(name));
            let is_kept = match (own, others.find(|other| other.is_array() == own.is_array())) {
                (Value::Array(own), other) => {
                    let other = other.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
                    missing(own, other).next().is_none()
                }
                (_, other) => self.compare(own, other.unwrap_or(&ANY))?.is_empty(),
            };
            if !is_kept {
                problems
                    .push(Fault::new("the reader has more dependencies of it than the writer").within(name));
            }
        }
        Ok(problems)
    }

    fn compare_items(&mut self, reader: &'a Value, writer: &'a Value) -> Problems {
        let [(own, own_rest), (other, other_rest)] =
            [reader, writer].map(|schema| match schema.get("items") {
                Some(Value::Array(tuple)) => (&**tuple, or_any(schema, "additionalItems")),
                _ => (list(schema, "prefixItems"), or_any(schema, "items")),
            });
        let mut problems = Vec::new();
        for index in 0..own.len().max(other.len()) {
            let found =
                self.compare(own.get(index).unwrap_or(own_rest), other.get(index).unwrap_or(other_rest))?;
            problems.extend(found.into_iter().map(|problem| problem.within(index)));
            problems.truncate(MESSAGE_COUNT_MAX);
        }
        problems
            .extend(self.compare(own_rest, other_rest)?.into_iter().map(|problem| problem.within("(items)")));
        Ok(problems)
    }
}

/// Returns the problem of a value that only the writer's `enum` or `const` allows.
fn missing_value(reader: &Value, writer: &Value, only: Option<&str>) -> Option<Fault> {
    let own = values(reader)?.iter().map(Value::to_string).collect_set();
    let Some(written) = values(writer) else {
        let is_null = types(writer, None) == ["null"] || only == Some("null");
        return (!is_null)
            .then(|| Fault::new("the reader allows only listed values, but the writer allows any"));
    };
    let written =
        written.iter().filter(|value| only.is_none_or(|only| only == type_of(value) || value.is_number()));
    let missing = written.map(Value::to_string).find(|value| !own.contains(value))?;
    Some(Fault::new(format!("the reader does not allow the writer's value {missing}")))
}

/// Returns the names in `own` that `other` lacks.
fn missing<'a>(own: &'a [Value], other: &'a [Value]) -> impl Iterator<Item = &'a str> {
    let other = other.iter().filter_map(Value::as_str).collect_set();
    own.iter().filter_map(Value::as_str).filter(move |name| !other.contains(name))
}

/// Returns a bound in a form in which the greater one is stricter. `sign` is -1 for a maximum.
fn bound(schema: &Value, keyword: &str, exclusive: &str, sign: f64) -> Option<(f64, bool)> {
    // Draft 4 has a flag where the later drafts have a number.
    let inclusive = number(schema, keyword).map(|it| (sign * it, schema[exclusive] == true));
    let exclusive = number(schema, exclusive).map(|it| (sign * it, true));
    if exclusive > inclusive { exclusive } else { inclusive }
}

fn values(schema: &Value) -> Option<&[Value]> {
    schema.get("const").map(std::slice::from_ref).or_else(|| Some(schema.get("enum")?.as_array()?))
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64().is_some_and(|it| it.fract() == 0.0) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn number(schema: &Value, keyword: &str) -> Option<f64> {
    schema.get(keyword)?.as_f64()
}

fn or_any<'a>(schema: &'a Value, keyword: &str) -> &'a Value {
    schema.get(keyword).unwrap_or(&ANY)
}

fn members<'a>(schema: &'a Value, keyword: &str) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    schema.get(keyword).and_then(Value::as_object).into_iter().flat_map(Map::iter)
}
