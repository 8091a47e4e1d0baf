//! The changes that make the definitions of a JSON schema fit for the validator.
//!
//! Keywords that the validator would get wrong are removed, so the result accepts at least what the schema
//! does. Patterns with a counted repetition, which compile to megabytes, get an equivalent cheaper form.

use std::collections::BTreeMap;

use regex_syntax::ast::{self, AssertionKind, Ast, RepetitionKind, RepetitionRange};
use serde_json::{Map, Value, json};

use super::bundle::{reference_to, visit_mut};

/// Maximum size in bytes of a compiled pattern. The validator refuses 10 MiB, and translates a pattern
/// slightly differently from [`is_supported`].
const PATTERN_SIZE_MAX: usize = 8 << 20;
/// Highest count of a repetition that is left as it is, because a failed pattern gives the clearer message.
const SMALL_COUNT_MAX: u32 = 16;
/// The keywords that would reject a valid value if a schema within them accepted too much.
const NEGATING: [&str; 7] =
    ["not", "if", "then", "else", "maxContains", "unevaluatedItems", "unevaluatedProperties"];

/// Returns the definitions that payloads are validated with.
pub(super) fn for_payloads(mut definitions: Vec<Value>) -> Vec<Value> {
    visit_mut(&mut definitions, &mut |keywords| {
        if let Some(Value::String(pattern)) = keywords.get_mut("pattern")
            && regex_syntax::parse(pattern).is_err()
        {
            *pattern = escape_literals(pattern);
        }
    });
    share_counted_patterns(&mut definitions);

    let mut is_relaxed = false;
    visit_mut(&mut definitions, &mut |keywords| is_relaxed |= remove_unsupported(keywords));

    if is_relaxed {
        visit_mut(&mut definitions, &mut |keywords| {
            keywords.retain(|keyword, _| !NEGATING.contains(&&**keyword));
            if let Some(alternatives) = keywords.remove("oneOf") {
                keywords.entry("anyOf").or_insert(alternatives);
            }
        });
    }
    definitions
}

/// Returns the definitions with which the schema itself is checked. They have no `pattern`, so a schema can
/// be registered, compared and used for decoding whatever its patterns cost.
pub(super) fn for_schema_check(mut definitions: Vec<Value>) -> Vec<Value> {
    visit_mut(&mut definitions, &mut |keywords| {
        if keywords.get("pattern").is_some_and(Value::is_string) {
            keywords.remove("pattern");
        }
        remove_unsupported(keywords);
    });
    definitions
}

/// Escapes the characters that JavaScript takes literally, but the validator rejects: a hyphen after a class,
/// as in `[\w-.]`, and a brace that starts no count, as in `^{[a-z]+}$`. Source: ECMA-262, annex B.1.2.
fn escape_literals(pattern: &str) -> String {
    let is_count = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_digit())
            && text.chars().all(|character| character.is_ascii_digit() || character == ',')
    };

    let mut out = String::new();
    let mut characters = pattern.chars();
    // The previous character, if a backslash preceded it.
    let mut escaped = None;

    while let Some(character) = characters.next() {
        let is_literal = match (escaped.take(), character) {
            (Some('w' | 'W' | 'd' | 'D' | 's' | 'S'), '-') => true,
            (Some('p' | 'P' | 'u' | 'x'), '{') => false,
            (_, '{') => !characters.as_str().split_once('}').is_some_and(|(inside, _)| is_count(inside)),
            _ => false,
        };
        if is_literal {
            out.push('\\');
        }

        out.push(character);
        if character == '\\' {
            escaped = characters.next();
            out.extend(escaped);
        }
    }
    out
}

/// Moves each pattern with a counted repetition to a definition of its own. The validator then compiles it
/// once, and not once for each property that uses it.
fn share_counted_patterns(definitions: &mut Vec<Value>) {
    let first_index = definitions.len();
    let mut indexes = BTreeMap::new();
    let mut shared = Vec::new();

    visit_mut(definitions, &mut |keywords| {
        let Some(Value::String(pattern)) = keywords.get("pattern") else { return };
        if !pattern.contains('{') {
            return;
        }

        let index = *indexes.entry(pattern.clone()).or_insert_with(|| {
            shared.push(as_length_limits(pattern).unwrap_or_else(|| json!({ "pattern": pattern })));
            first_index + shared.len() - 1
        });

        if let Value::Array(parts) = keywords.entry("allOf").or_insert_with(|| json!([])) {
            parts.push(reference_to(index));
            keywords.remove("pattern");
        }
    });

    definitions.extend(shared);
}

/// Returns the equivalent schema for a pattern that only repeats one class of characters many times. For
/// example, `^[a-z]{1,500}$` becomes `^[a-z]*$` with a `minLength` of 1 and a `maxLength` of 500.
fn as_length_limits(pattern: &str) -> Option<Value> {
    let tree = ast::parse::Parser::new().parse(pattern).ok()?;
    let Ast::Concat(concat) = &tree else { return None };
    let [Ast::Assertion(start), Ast::Repetition(repetition), Ast::Assertion(end)] = &*concat.asts else {
        return None;
    };
    let (count_min, count_max) = match repetition.op.kind {
        RepetitionKind::Range(RepetitionRange::Bounded(count_min, count_max)) => (count_min, count_max),
        RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, count),
        RepetitionKind::Range(RepetitionRange::AtLeast(count)) if count > SMALL_COUNT_MAX => {
            (count, u32::MAX)
        }
        _ => return None,
    };

    let is_anchored = start.kind == AssertionKind::StartLine && end.kind == AssertionKind::EndLine;
    let is_one_character = matches!(
        *repetition.ast,
        Ast::Dot(_) | Ast::ClassBracketed(_) | Ast::ClassPerl(_) | Ast::ClassUnicode(_)
    );
    if !is_anchored || !is_one_character || count_max <= SMALL_COUNT_MAX {
        return None;
    }

    let before_count = &pattern[..repetition.op.span.start.offset];
    Some(json!({ "pattern": format!("{before_count}*$"), "minLength": count_min, "maxLength": count_max }))
}

/// Removes patterns that the validator cannot compile, such as those with lookahead, and a `multipleOf` with
/// a fraction, which it checks in floating point. Returns `true` if there was any.
fn remove_unsupported(keywords: &mut Map<String, Value>) -> bool {
    let count_before = keywords.len();

    if let Some(Value::String(pattern)) = keywords.get("pattern")
        && !is_supported(pattern)
    {
        keywords.remove("pattern");
    }

    if let Some(Value::Object(by_pattern)) = keywords.get("patternProperties")
        && !by_pattern.keys().all(|pattern| is_supported(pattern))
    {
        keywords.remove("patternProperties");
        keywords.remove("additionalProperties");
    }

    if keywords.get("multipleOf").and_then(Value::as_f64).is_some_and(|factor| factor.fract() > 0.0) {
        keywords.remove("multipleOf");
    }

    keywords.len() < count_before
}

/// Returns `true` if the validator can compile `pattern`.
fn is_supported(pattern: &str) -> bool {
    // The replacements below would hide an invalid range, such as that in `[\w-.]`.
    if regex_syntax::parse(pattern).is_err() {
        return false;
    }

    // In JSON Schema these classes are defined by ASCII characters, which makes them much smaller.
    let mut translated = pattern.to_owned();
    for (class, ascii) in [(r"\w", "[[:word:]]"), (r"\d", "[0-9]"), (r"\W", "[[:^word:]]"), (r"\D", "[^0-9]")]
    {
        translated = translated.replace(class, ascii);
    }

    regex::RegexBuilder::new(&translated).size_limit(PATTERN_SIZE_MAX).build().is_ok()
}
