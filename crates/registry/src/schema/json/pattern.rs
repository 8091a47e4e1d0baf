//! The regular expressions of `pattern` and `patternProperties`.
//!
//! A pattern has the meaning of ECMA-262, as JSON Schema specifies. It may also use what other languages add,
//! such as `(?i)` and `\p{Punct}`. It is compiled on first use, so registering costs nothing.

use std::cell::OnceCell;

use fancy_regex::{Expr, Regex, RegexBuilder};
use regex_syntax::ast::{self, AssertionKind, Ast, ClassAsciiKind, RepetitionKind, RepetitionRange};

use super::graph::Counts;
use crate::schema::Fault;

/// Maximum size in bytes of each compiled part of a pattern.
const COMPILED_SIZE_MAX: usize = 32 << 20;
/// The escapes of classes, with their meaning in ECMA-262. The engine would apply Unicode's.
const CLASSES: [(&str, &str); 6] = [
    (r"\d", "[0-9]"),
    (r"\D", "[^0-9]"),
    (r"\s", r"[\t-\r\p{Z}\uFEFF]"),
    (r"\S", r"[^\t-\r\p{Z}\uFEFF]"),
    (r"\w", "[A-Za-z0-9_]"),
    (r"\W", "[^A-Za-z0-9_]"),
];
/// The meaning of `\b`, with `\w` for ASCII.
const WORD_BOUNDARY: &str = "(?:(?<=[A-Za-z0-9_])(?![A-Za-z0-9_])|(?<![A-Za-z0-9_])(?=[A-Za-z0-9_]))";

pub(super) struct Pattern {
    pub text: String,
    compiled: OnceCell<Result<Compiled, Fault>>,
}

struct Compiled {
    regex: Regex,
    /// The numbers of characters that a text must have besides. See [`split_off_count`].
    lengths: Option<Counts>,
}

impl Pattern {
    pub fn new(text: &str) -> Self {
        Self { text: text.to_owned(), compiled: OnceCell::new() }
    }

    /// Returns `true` if the pattern occurs in `text`.
    ///
    /// Errors: the pattern is invalid or too large, or the search needs too much backtracking.
    pub fn occurs_in(&self, text: &str) -> Result<bool, Fault> {
        let compiled = self.compiled.get_or_init(|| compile(&self.text));
        let Compiled { regex, lengths } = compiled.as_ref().map_err(Fault::clone)?;

        if lengths.is_some_and(|Counts { min, max }| !(min..=max).contains(&text.chars().count())) {
            return Ok(false);
        }
        regex.is_match(text).map_err(|error| Fault::limit(format!("the pattern {:.200}: {error}", self.text)))
    }

    /// Like [`Self::occurs_in`], with `None` for an error.
    pub fn matches(&self, name: &str) -> Option<bool> {
        self.occurs_in(name).ok()
    }

    /// Returns `true` if no text matches both patterns, because they require different starts.
    pub fn excludes(&self, other: &Self) -> bool {
        self.prefix().bytes().zip(other.prefix().bytes()).any(|(own, other)| own != other)
    }

    /// Returns a start of every matching text, which may be empty.
    fn prefix(&self) -> &str {
        let Some(anchored) = self.text.strip_prefix('^') else { return "" };
        if anchored.contains('|') {
            return "";
        }

        // A quantifier can make the last literal optional: `^ab?` only requires the start `a`.
        let is_literal = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        let size = anchored.bytes().take_while(is_literal).count();
        let is_last_optional = anchored[size..].starts_with(['?', '*', '{']);
        &anchored[..size.saturating_sub(usize::from(is_last_optional))]
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}

/// Returns `true` if `text` has the syntax of a pattern. It compiles nothing.
pub(super) fn is_well_formed(text: &str) -> bool {
    Expr::parse_tree(&translate(text)).is_ok()
}

fn compile(pattern: &str) -> Result<Compiled, Fault> {
    let translated = translate(pattern);
    let split = split_off_count(&translated);
    let text = split.as_ref().map_or(&translated, |(text, _)| text);

    // With `crlf`, a dot matches neither `\n` nor `\r`.
    let built = RegexBuilder::new(text).crlf(true).delegate_size_limit(COMPILED_SIZE_MAX).build();
    let regex = built.map_err(|error| {
        Fault::new(format!(
            "it cannot be checked, so register a schema without the pattern {pattern:.200}: {error}"
        ))
    })?;
    Ok(Compiled { regex, lengths: split.map(|(_, lengths)| lengths) })
}

/// Returns a pattern in the syntax of the engine. Source: ECMA-262, annex B.1.2.
fn translate(pattern: &str) -> String {
    let is_class =
        |token: &str| CLASSES.iter().any(|(escape, _)| *escape == token) || token.starts_with(r"\p");

    let mut out = String::new();
    let mut rest = pattern;
    let mut previous = "";
    let mut is_in_brackets = false;

    while !rest.is_empty() {
        let token = first_token(rest, is_in_brackets);
        rest = &rest[token.len()..];

        match token {
            "[]" => out += r"[^\s\S]",
            "[^]" => out += r"[\s\S]",
            // The engine has nested sets, and operators such as `&&` for them.
            "[" | "&" | "~" if is_in_brackets => out += &format!(r"\{token}"),
            "[" | "]" => {
                is_in_brackets = token == "[";
                out += token;
            }
            // These are literal in `[\w-.]`, `[+--]` and `^{[a-z]+}$`.
            "-" if is_class(previous) || is_class(first_token(rest, is_in_brackets)) => out += r"\-",
            "-" if previous == "-" || previous == "[" => out += r"\-",
            "{" if !starts_with_count(rest) => out += r"\{",
            r"\b" if is_in_brackets => out += r"\x08",
            r"\b" => out += WORD_BOUNDARY,
            r"\B" => out += &format!("(?!{WORD_BOUNDARY})"),
            _ => out += &translate_escape(token).unwrap_or_else(|| token.to_owned()),
        }
        previous = token;
    }
    out
}

/// Returns `true` if the text after a `{` completes a count, as in `a{2}`, `a{2,}` and `a{2,5}`.
fn starts_with_count(after_brace: &str) -> bool {
    let after_count = after_brace.trim_start_matches(|next: char| next.is_ascii_digit() || next == ',');
    after_brace.starts_with(|first: char| first.is_ascii_digit()) && after_count.starts_with('}')
}

/// Returns the first character of a pattern, its first escape, such as `\d` or `\p{L}`, or an empty set.
fn first_token(pattern: &str, is_in_brackets: bool) -> &str {
    let size = match pattern.as_bytes() {
        [b'\\', b'p' | b'P' | b'u' | b'x', b'{', ..] => {
            pattern.find('}').map_or(pattern.len(), |end| end + 1)
        }
        [b'\\', b'c', ..] => 3,
        [b'\\', ..] => 2,
        [b'[', b']', ..] if !is_in_brackets => 2,
        [b'[', b'^', b']', ..] if !is_in_brackets => 3,
        _ => 1,
    };
    &pattern[..pattern.ceil_char_boundary(size)]
}

/// Returns the replacement of an escape that the engine would read differently.
fn translate_escape(token: &str) -> Option<String> {
    match token.as_bytes() {
        [b'\\', b'<' | b'>'] => Some(token[1..].to_owned()),
        [b'\\', b'c', letter] => Some(format!(r"\x{:02x}", letter % 32)),
        [b'\\', b'0'] => Some(r"\x00".to_owned()),
        // Java has the classes of POSIX under names such as `\p{Punct}`.
        [b'\\', letter @ (b'p' | b'P'), b'{', name @ .., b'}'] => {
            let name = String::from_utf8_lossy(name).to_ascii_lowercase();
            let negation = if *letter == b'P' { "^" } else { "" };
            ClassAsciiKind::from_name(&name)?;
            Some(format!("[[:{negation}{name}:]]"))
        }
        _ => CLASSES.iter().find(|(escape, _)| *escape == token).map(|(_, class)| (*class).to_owned()),
    }
}

/// Splits a pattern that only repeats one class of characters, because a large count compiles to megabytes.
/// For example, `^[a-z]{1,500}$` becomes `^[a-z]*$` and the lengths 1 to 500.
fn split_off_count(pattern: &str) -> Option<(String, Counts)> {
    let tree = ast::parse::Parser::new().parse(pattern).ok()?;
    let Ast::Concat(concat) = &tree else { return None };
    let [Ast::Assertion(start), Ast::Repetition(repetition), Ast::Assertion(end)] = &*concat.asts else {
        return None;
    };

    let (count_min, count_max) = match repetition.op.kind {
        RepetitionKind::Range(RepetitionRange::Bounded(count_min, count_max)) => (count_min, count_max),
        RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, count),
        RepetitionKind::Range(RepetitionRange::AtLeast(count)) => (count, u32::MAX),
        _ => return None,
    };

    let is_anchored = start.kind == AssertionKind::StartLine && end.kind == AssertionKind::EndLine;
    let is_one_character = matches!(
        *repetition.ast,
        Ast::Dot(_) | Ast::ClassBracketed(_) | Ast::ClassPerl(_) | Ast::ClassUnicode(_)
    );
    if !is_anchored || !is_one_character {
        return None;
    }

    let before_count = &pattern[..repetition.op.span.start.offset];
    Some((format!("{before_count}*$"), Counts { min: count_min as usize, max: count_max as usize }))
}
