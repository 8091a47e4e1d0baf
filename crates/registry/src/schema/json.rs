//! JSON Schema, in the drafts 4, 6, 7 (the default), 2019-09 and 2020-12
//! (docs/design/schemas.md#json-schema).
//!
//! ```text
//! texts ── value ── resources ── compile ── graph ─┬─ validation
//!                                                  └─ compatibility
//! ```

mod compatibility;
mod compile;
mod formats;
mod graph;
mod pattern;
mod resources;
mod rows;
mod site;
mod validation;
mod value;

use std::cell::OnceCell;

use self::formats::Formats;
use self::graph::Graph;
use self::resources::Draft;
use self::value::Json;
use super::{Fault, Policy, Source};

pub(super) struct JsonSchema {
    /// The text without white space.
    pub text: String,
    pub title: Option<String>,
    source: Source,
    graph: Graph,
    /// The result of [`Self::compile_mixed`], which is needed for a comparison or a payload.
    mixed_graph: OnceCell<Option<Graph>>,
    formats: Formats,
}

impl JsonSchema {
    pub fn parse(source: &Source) -> Result<Self, Fault> {
        let text = value::quote_non_finite(&source.text);
        let root = Json::parse(text.as_bytes())?;
        let draft = Draft::declared_by(&root).unwrap_or(Draft::V7);

        Ok(Self {
            text: compact_json(&text),
            title: root.get_str("title").map(str::to_owned),
            source: source.clone(),
            graph: compile::compile(&root, &parse_imports(source)?, draft)?,
            mixed_graph: OnceCell::new(),
            formats: Formats::default(),
        })
    }

    /// Returns the text with the keys of each object in order.
    pub fn sorted_text(&self) -> Result<String, Fault> {
        Ok(Json::parse(self.text.as_bytes())?.to_string())
    }

    /// Returns the text that equal schemas share.
    pub fn identity(&self) -> Result<String, Fault> {
        identity_of(&self.text)
    }

    /// Returns the identity of the normalized text that an earlier Ottla stored, with its numbers rounded.
    pub fn former_identity(&self) -> Option<String> {
        let rounded = ottla_security::json::parse_unbounded(self.text.as_bytes()).ok()?;
        identity_of(&rounded.to_string()).ok()
    }

    pub fn read_problems(&self, writer: &Self, policy: Policy) -> Result<Vec<String>, Fault> {
        let mut problems = compatibility::read_problems(&self.graph, &writer.graph, policy)?;

        // A schema that names no draft is also compared as Python reads it, with the newest keywords.
        // Pydantic, for example, writes `prefixItems` but no `$schema`.
        let graphs = [self.python_graph(), writer.python_graph()];
        if problems.is_empty() && graphs.iter().any(|graph| graph.draft == Draft::Mixed) {
            problems = compatibility::read_problems(graphs[0], graphs[1], policy)?;
        }
        Ok(problems.iter().map(Fault::to_string).collect())
    }

    /// Errors: the payload is not JSON, does not match the schema, or cannot be checked.
    pub fn validate(&self, text: &[u8]) -> Result<(), Fault> {
        // By draft 7, a schema that names no draft would leave keywords such as `prefixItems` unchecked.
        validation::validate(self.python_graph(), &self.formats, &Json::parse_payload(text)?)
    }

    /// Errors: a pattern is invalid or too large.
    pub fn check_patterns(&self) -> Result<(), Fault> {
        for node in &self.python_graph().nodes {
            for pattern in node.pattern.iter().chain(node.pattern_properties.iter().map(|(name, _)| name)) {
                pattern.regex()?;
            }
        }
        Ok(())
    }

    /// Returns the schema as Python's serializer reads it.
    fn python_graph(&self) -> &Graph {
        self.mixed_graph.get_or_init(|| self.compile_mixed()).as_ref().unwrap_or(&self.graph)
    }

    /// Compiles a schema that names no draft with the newest keywords, if that makes a difference.
    fn compile_mixed(&self) -> Option<Graph> {
        let root = Json::parse(self.text.as_bytes()).ok()?;
        if root.get_str("$schema").is_some_and(|url| url.contains("draft")) {
            return None;
        }

        let mixed = compile::compile(&root, &parse_imports(&self.source).ok()?, Draft::Mixed).ok()?;
        if mixed.nodes == self.graph.nodes { None } else { Some(mixed) }
    }
}

fn identity_of(text: &str) -> Result<String, Fault> {
    Ok(format!("{:#}", Json::parse(text.as_bytes())?))
}

fn parse_imports(source: &Source) -> Result<Vec<(&str, Json)>, Fault> {
    let mut imports = Vec::new();
    for (name, text) in &source.imports {
        let in_import = |fault| Fault::new(format!("in the reference `{name}`: {fault}"));
        imports.push((name.as_str(), Json::parse(text.as_bytes()).map_err(in_import)?));
    }
    Ok(imports)
}

/// Errors: the payload is not JSON, or exceeds a limit.
pub(super) fn check_syntax(payload: &[u8]) -> Result<(), Fault> {
    value::parse_document(payload).map(drop)
}

/// Returns a payload as compact JSON, with Python's `NaN` and `Infinity` as strings.
///
/// Errors: the payload is otherwise not JSON, or exceeds a limit.
pub(super) fn decode(payload: &[u8]) -> Result<String, Fault> {
    let text = str::from_utf8(payload).map_err(|error| Fault::new(format!("it is not JSON: {error}")))?;
    let quoted = value::quote_non_finite(text);

    check_syntax(quoted.as_bytes())?;
    Ok(compact_json(&quoted))
}

/// Removes the white space between the tokens of valid JSON. The order of keys and the digits of numbers
/// stay.
#[must_use]
pub fn compact_json(text: &str) -> String {
    if !text.bytes().any(|byte| byte.is_ascii_whitespace()) {
        return text.to_owned();
    }

    let is_kept = |scanned: &Scanned| !(scanned.is_syntax && scanned.character.is_ascii_whitespace());
    scan(text).filter(is_kept).map(|scanned| scanned.character).collect()
}

/// Spreads JSON over several lines. An object or a list that is short stays on one. So does the whole
/// text if the result would exceed 2 MiB, because deep nesting multiplies its size.
pub(crate) fn indent_json(text: &str) -> String {
    const INDENTED_SIZE_MAX: usize = 2 << 20;

    let text = compact_json(text);
    let mut out = String::new();
    let mut depth = 0_usize;
    // The end of the object or list that is being written on one line, if the position is before it.
    let mut inline_end = 0;

    for Scanned { position, character, is_syntax } in scan(&text) {
        if out.len() > INDENTED_SIZE_MAX {
            return format!("{text}\n");
        }

        let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(super::NESTING_MAX)));
        match character {
            _ if !is_syntax => out.push(character),
            ':' => out += ": ",
            ',' if position < inline_end => out += ", ",
            _ if position < inline_end => out.push(character),
            ',' => out.extend([",", &new_line(depth)]),
            '{' | '[' => {
                out.push(character);

                // The outermost value is always spread.
                if position > 0
                    && let Some(size) = short_value_size(&text[position..])
                {
                    inline_end = position + size;
                } else {
                    depth += 1;
                    out += &new_line(depth);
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

/// Returns the size in bytes of the object or list at the start of `text`, if it is short enough for a line.
fn short_value_size(text: &str) -> Option<usize> {
    const LINE_SIZE_MAX: usize = 80;

    let mut open_count = 0;
    for Scanned { position, character, is_syntax } in scan(text).take(LINE_SIZE_MAX) {
        match character {
            '{' | '[' if is_syntax => open_count += 1,
            '}' | ']' if is_syntax => open_count -= 1,
            _ => {}
        }
        if open_count == 0 {
            return Some(position + 1);
        }
    }
    None
}

/// One character of a JSON text.
struct Scanned {
    /// Its offset in bytes.
    position: usize,
    character: char,
    /// `false` for the opening quote of a string and for its content.
    is_syntax: bool,
}

fn scan(text: &str) -> impl Iterator<Item = Scanned> {
    let mut is_in_string = false;
    let mut is_escaped = false;

    text.char_indices().map(move |(position, character)| {
        if character == '"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = character == '\\' && !is_escaped;
        Scanned { position, character, is_syntax: !is_in_string }
    })
}
