//! JSON Schema, in the drafts 4, 6, 7 (the default), 2019-09 and 2020-12. `boon` validates.

mod bundle;
mod compatibility;
mod cost;

use boon::{Compiler, Draft, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use serde_json::{Value, json};

use self::bundle::Bundle;
use super::{Fault, Fuel, PAYLOAD_SIZE_MAX, Source};

/// The URL under which the validator knows the bundle.
const URL: &str = "ottla://registry/schema";
/// Maximum number of steps for one document. The validator may keep an error for each.
const STEPS_MAX: usize = 1_000_000;
/// Maximum estimated bytes of parsed JSON.
const TREE_MEMORY_MAX: usize = 64 << 20;

pub(super) struct JsonSchema {
    /// The text without white space.
    pub text: String,
    pub title: Option<String>,
    /// Estimated bytes of the bundle and the compiled patterns.
    pub memory: usize,
    bundle: Bundle,
    compiled: (Schemas, SchemaIndex),
}

impl JsonSchema {
    pub fn parse(source: &Source) -> Result<Self, Fault> {
        let root: Value = serde_json::from_str(&source.text).map_err(Fault::new)?;
        let declared = root.get("$schema").and_then(Value::as_str).unwrap_or_default();
        let drafts = [
            ("draft-04", Draft::V4),
            ("draft-06", Draft::V6),
            ("2019-09", Draft::V2019_09),
            ("2020-12", Draft::V2020_12),
        ];
        let draft = drafts.into_iter().find(|(name, _)| declared.contains(name)).map_or(Draft::V7, |it| it.1);
        let title = root.get("title").and_then(Value::as_str).map(str::to_owned);
        let mut bundle = Bundle::new(&root, &source.imports, draft)?;
        let (definitions, memory) = bundle.for_validator()?;
        let mut compiler = Compiler::new();
        let mut schemas = Schemas::new();
        compiler.set_default_draft(draft);
        // The default loader reads files.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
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
        Ok(Self { text: compact_json(&source.text), title, memory, bundle, compiled: (schemas, index) })
    }

    /// Returns the text with the keys of each object in order.
    pub fn sorted_text(&self) -> String {
        serde_json::from_str::<Value>(&self.text)
            .map_or_else(|_| self.text.clone(), |value| value.to_string())
    }

    pub fn validate(&self, document: &Value, fuel: &mut Fuel) -> Result<(), Fault> {
        fuel.with_at_most(STEPS_MAX, |fuel| {
            cost::spend(&self.bundle, self.bundle.root(), document, 0, fuel)
        })?;
        self.compiled.0.validate(document, self.compiled.1).map_err(|error| {
            let cause = first_cause(&error);
            Fault::new(&cause.kind).at(cause.instance_location.to_string())
        })
    }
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
    check_tree_size([bytes])?;
    serde_json::from_slice(bytes)
        .map_err(|error| Fault::new(format!("it is not JSON, in which a string has quotes: {error}")))
}

/// Errors: JSON texts would take too much memory as trees, which can have a hundred times their size.
pub(crate) fn check_tree_size<'a>(texts: impl IntoIterator<Item = &'a [u8]>) -> Result<(), Fault> {
    let size_of = |(_, character, is_syntax)| match character {
        '{' if is_syntax => 700,
        '[' | ',' if is_syntax => 100,
        _ => 0,
    };
    // A short text cannot matter, and an invalid one fails later.
    let long = texts.into_iter().filter(|it| it.len() > 1_000).filter_map(|it| it.utf8_chunks().next());
    if long.flat_map(|it| scan(it.valid())).map(size_of).sum::<usize>() > TREE_MEMORY_MAX {
        return Err(Fault::limit("it has too many objects and values"));
    }
    Ok(())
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

/// Spreads JSON over several lines. An object or a list that is short stays on one.
pub(crate) fn indent_json(text: &str) -> String {
    const LINE_SIZE_MAX: usize = 80;
    let text = compact_json(text);
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut inline_end = 0;
    for (at, character, is_syntax) in scan(&text) {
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
