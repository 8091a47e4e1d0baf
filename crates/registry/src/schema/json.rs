//! JSON Schema, in the drafts 4, 6, 7 (the default), 2019-09 and 2020-12. `boon` validates.

mod bundle;
mod compatibility;
mod enforced;

use std::cell::OnceCell;

use boon::{Compiler, Draft, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use ottla_security::json;
use serde_json::{Value, json};

use self::bundle::Bundle;
use super::{Fault, PAYLOAD_SIZE_MAX, Source};

/// The URL under which the validator knows the bundle.
const URL: &str = "ottla://registry/schema";

pub(super) struct JsonSchema {
    /// The text without white space.
    pub text: String,
    pub title: Option<String>,
    bundle: Bundle,
    draft: Draft,
    /// The validator, which is compiled for the first payload.
    validator: OnceCell<Result<(Schemas, SchemaIndex), Fault>>,
}

impl JsonSchema {
    pub fn parse(source: &Source) -> Result<Self, Fault> {
        let root = json::parse_unbounded(source.text.as_bytes()).map_err(Fault::new)?;
        let declared = root.get("$schema").and_then(Value::as_str).unwrap_or_default();
        let drafts = [
            ("draft-04", Draft::V4),
            ("draft-06", Draft::V6),
            ("2019-09", Draft::V2019_09),
            ("2020-12", Draft::V2020_12),
        ];
        let draft = drafts.into_iter().find(|(name, _)| declared.contains(name)).map_or(Draft::V7, |it| it.1);
        let title = root.get("title").and_then(Value::as_str).map(str::to_owned);

        let bundle = Bundle::new(&root, &source.imports, draft)?;
        compile(enforced::for_schema_check(bundle.definitions.clone()), draft)?;

        Ok(Self { text: compact_json(&source.text), title, bundle, draft, validator: OnceCell::new() })
    }

    /// Returns the text with the keys of each object in order.
    pub fn sorted_text(&self) -> String {
        json::parse_unbounded(self.text.as_bytes())
            .map_or_else(|_| self.text.clone(), |value| value.to_string())
    }

    pub fn validate(&self, document: &Value) -> Result<(), Fault> {
        let compile_validator =
            || compile(enforced::for_payloads(self.bundle.definitions.clone()), self.draft);
        let (schemas, root) = self.validator.get_or_init(compile_validator).as_ref().map_err(Fault::clone)?;

        schemas.validate(document, *root).map_err(|error| {
            let cause = first_cause(&error);
            Fault::new(&cause.kind).at(cause.instance_location.to_string())
        })
    }
}

/// Errors: the definitions are no valid schema of `draft`.
fn compile(definitions: Vec<Value>, draft: Draft) -> Result<(Schemas, SchemaIndex), Fault> {
    let mut compiler = Compiler::new();
    let mut schemas = Schemas::new();
    compiler.set_default_draft(draft);
    // The default loader reads files.
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));

    let named = definitions.into_iter().enumerate().map(|(index, schema)| (index.to_string(), schema));
    let definitions: Value = named.collect();
    let document = json!({ "definitions": definitions, "allOf": [bundle::reference_to(0)] });
    let index = match compiler.add_resource(URL, document) {
        Ok(()) => compiler.compile(URL, &mut schemas),
        Err(error) => Err(error),
    };

    let index = index.map_err(|error| match &error {
        boon::CompileError::ValidationError { src, .. } => {
            let cause = first_cause(src);
            let path = cause.instance_location.to_string();
            let path = path.splitn(4, '/').nth(3).unwrap_or_default();
            Fault::new(format!("`{path}` is invalid: {}", cause.kind))
        }
        _ => Fault::new(error),
    })?;
    Ok((schemas, index))
}

/// Returns the first error that is neither a mere container nor one of several alternatives.
fn first_cause<'a, 's, 'v>(error: &'a ValidationError<'s, 'v>) -> &'a ValidationError<'s, 'v> {
    let deepest = |it: &&ValidationError<'_, '_>| std::cmp::Reverse(it.instance_location.tokens.len());
    match (&error.kind, error.causes.iter().map(first_cause).min_by_key(deepest)) {
        (boon::ErrorKind::AnyOf | boon::ErrorKind::OneOf(_), Some(cause))
            if deepest(&cause) == deepest(&error) =>
        {
            error
        }
        (_, cause) => cause.unwrap_or(error),
    }
}

pub(super) fn parse_payload(bytes: &[u8]) -> Result<Value, Fault> {
    if bytes.len() > PAYLOAD_SIZE_MAX {
        return Err(Fault::limit(format!("it has more than {PAYLOAD_SIZE_MAX} bytes")));
    }
    json::parse_unbounded(bytes)
        .map_err(|error| Fault::new(format!("it is not JSON, in which a string has quotes: {error}")))
}

/// Removes the white space between the tokens of valid JSON. The order of keys and the digits of numbers
/// stay.
#[must_use]
pub fn compact_json(text: &str) -> String {
    if !text.bytes().any(|byte| byte.is_ascii_whitespace()) {
        return text.to_owned();
    }
    scan(text)
        .filter(|(_, it, is_syntax)| !(*is_syntax && it.is_ascii_whitespace()))
        .map(|(_, it, _)| it)
        .collect()
}

/// Spreads JSON over several lines. An object or a list that is short stays on one. So does the whole
/// text if the result would exceed 2 MiB, because deep nesting multiplies its size.
pub(crate) fn indent_json(text: &str) -> String {
    const LINE_SIZE_MAX: usize = 80;
    const INDENTED_SIZE_MAX: usize = 2 << 20;

    let text = compact_json(text);
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut inline_end = 0;
    for (at, character, is_syntax) in scan(&text) {
        if out.len() > INDENTED_SIZE_MAX {
            return format!("{text}\n");
        }

        let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(super::NESTING_MAX)));
        match character {
            _ if !is_syntax => out.push(character),
            ':' => out += ": ",
            ',' if at < inline_end => out += ", ",
            _ if at < inline_end => out.push(character),
            ',' => out.extend([",", &new_line(depth)]),
            '{' | '[' => {
                out.push(character);
                let mut open = 0;
                let end = scan(&text[at..]).take(LINE_SIZE_MAX).find(|&(_, it, is_syntax)| {
                    open +=
                        i32::from(is_syntax) * (i32::from("{[".contains(it)) - i32::from("}]".contains(it)));
                    open == 0
                });
                match end.filter(|_| at > 0) {
                    Some((end, ..)) => inline_end = at + end + 1,
                    None => {
                        depth += 1;
                        out += &new_line(depth);
                    }
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                out += &format!("{}{character}", new_line(depth));
            }
            _ => out.push(character),
        }
    }
    out + "\n"
}

/// Returns each character with its position, and `true` unless it is in a string.
fn scan(text: &str) -> impl Iterator<Item = (usize, char, bool)> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    text.char_indices().map(move |(at, character)| {
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        (at, character, !is_in_string)
    })
}
