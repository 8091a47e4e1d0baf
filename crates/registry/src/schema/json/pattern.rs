//! The regular expressions of `pattern` and `patternProperties`.
//!
//! Each serializer uses the engine of its language. A pattern is unsupported if those parse it differently,
//! or if `regex` cannot compile it, as with lookahead. It is compiled on first use, so registering costs
//! nothing.

use std::cell::OnceCell;

use regex::{Regex, RegexBuilder};
use regex_syntax::ast::{self, AssertionKind, Ast, ClassAsciiKind, RepetitionKind, RepetitionRange};

use super::graph::Counts;

/// Maximum size in bytes of a compiled pattern. The validator refuses 10 MiB.
const COMPILED_SIZE_MAX: usize = 8 << 20;
/// Highest count of a repetition that is left as it is, because a failed pattern gives the clearer message.
const SMALL_COUNT_MAX: u32 = 16;
/// The escapes of classes, with their meaning in each [`Alphabet`].
const CLASSES: [(&str, [&str; 2]); 6] = [
    (r"\d", ["[0-9]", r"\p{Nd}"]),
    (r"\D", ["[^0-9]", r"\P{Nd}"]),
    (r"\s", ["[[:space:]]", r"[[:space:]\p{Z}\x85\uFEFF]"]),
    (r"\S", ["[^[:space:]]", r"[^[:space:]\p{Z}\x85]"]),
    (r"\w", ["[A-Za-z0-9_]", r"[\p{L}\p{N}_]"]),
    (r"\W", ["[^A-Za-z0-9_]", r"[^\p{L}\p{N}_]"]),
];

pub(super) struct Pattern {
    pub text: String,
    regex: OnceCell<Option<Regex>>,
    /// The result of [`Self::for_strings`] for each alphabet.
    string_forms: [OnceCell<Option<(String, Counts)>>; 2],
    /// The result of [`Self::for_names`] for each alphabet.
    name_forms: [OnceCell<Option<String>>; 2],
}

/// The characters that `\d`, `\s`, `\w` and `\b` refer to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Alphabet {
    /// As in Java and Go.
    Ascii,
    /// As in Python and .NET.
    Unicode,
}

impl Pattern {
    pub fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            regex: OnceCell::new(),
            string_forms: Default::default(),
            name_forms: Default::default(),
        }
    }

    /// Returns an equivalent `pattern` and lengths for the validator, or `None` if this one is unsupported.
    pub fn for_strings(&self, alphabet: Alphabet) -> Option<&(String, Counts)> {
        let form = self.string_forms[alphabet as usize].get_or_init(|| {
            let translated = translate(&self.text, alphabet)?;
            let (text, lengths) = split_off_count(&translated).unwrap_or((translated, Counts::default()));
            compile(&text).is_some().then_some((text, lengths))
        });
        form.as_ref()
    }

    /// Returns an equivalent key of `patternProperties`, or `None` if this pattern is unsupported.
    pub fn for_names(&self, alphabet: Alphabet) -> Option<&str> {
        let supported_form = || translate(&self.text, alphabet).filter(|text| compile(text).is_some());
        self.name_forms[alphabet as usize].get_or_init(supported_form).as_deref()
    }

    /// Returns whether the pattern occurs in `name`, or `None` if it is unsupported.
    pub fn matches(&self, name: &str) -> Option<bool> {
        let regex = self.regex.get_or_init(|| compile(&translate(&self.text, Alphabet::Ascii)?));
        Some(regex.as_ref()?.is_match(name))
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

        let is_literal = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        let size = anchored.bytes().take_while(is_literal).count();
        let is_last_optional = anchored[size..].starts_with(['?', '*', '{']);
        &anchored[..size.saturating_sub(usize::from(is_last_optional))]
    }
}

fn compile(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(pattern).size_limit(COMPILED_SIZE_MAX).build().ok()
}

/// Returns a pattern in the syntax of `regex`, or `None` if the engines parse it differently.
///
/// Source: ECMA-262, annex B.1.2; `java.util.regex.Pattern`.
fn translate(pattern: &str, alphabet: Alphabet) -> Option<String> {
    let is_class =
        |token: &str| CLASSES.iter().any(|(escape, _)| *escape == token) || token.starts_with(r"\p");

    let mut out = String::new();
    let mut rest = pattern;
    let mut previous = "";
    let mut is_in_brackets = false;

    while !rest.is_empty() {
        let token = first_token(rest);
        rest = &rest[token.len()..];

        match token {
            // Some engines have nested, empty or intersected sets, where others see literal characters.
            "[" if is_in_brackets || rest.starts_with(']') || rest.starts_with("^]") => return None,
            "&" | "-" | "~" if is_in_brackets && previous == token => return None,
            "[" | "]" => {
                is_in_brackets = token == "[";
                out += token;
            }
            // These are literal in `[\w-.]` and `^{[a-z]+}$`.
            "-" if is_class(previous) || is_class(first_token(rest)) => out += r"\-",
            "{" if rest.starts_with(',') && !is_in_brackets => return None,
            "{" if !rest.starts_with(|first: char| first.is_ascii_digit()) => out += r"\{",
            _ => out += &translate_escape(token, alphabet).unwrap_or_else(|| token.to_owned()),
        }
        previous = token;
    }
    Some(out)
}

/// Returns the first character of a pattern, or its first escape, such as `\d` or `\p{L}`.
fn first_token(pattern: &str) -> &str {
    let size = match pattern.as_bytes() {
        [b'\\', b'p' | b'P' | b'u' | b'x', b'{', ..] => {
            pattern.find('}').map_or(pattern.len(), |end| end + 1)
        }
        [b'\\', b'c', ..] => 3,
        [b'\\', ..] => 2,
        _ => 1,
    };
    &pattern[..pattern.ceil_char_boundary(size)]
}

/// Returns the replacement of an escape that `regex` would read differently.
fn translate_escape(token: &str, alphabet: Alphabet) -> Option<String> {
    match token.as_bytes() {
        [b'\\', b'<' | b'>'] => Some(token[1..].to_owned()),
        [b'\\', b'c', letter] => Some(format!(r"\x{:02x}", letter % 32)),
        [b'\\', b'a'] => Some(r"\x07".to_owned()),
        [b'\\', b'b' | b'B'] if alphabet == Alphabet::Ascii => Some(format!("(?-u:{token})")),
        // Java has the classes of POSIX under names such as `\p{Punct}`.
        [b'\\', letter @ (b'p' | b'P'), b'{', name @ .., b'}'] => {
            let name = String::from_utf8_lossy(name).to_ascii_lowercase();
            let negation = if *letter == b'P' { "^" } else { "" };
            ClassAsciiKind::from_name(&name).is_some().then(|| format!("[[:{negation}{name}:]]"))
        }
        _ => CLASSES
            .iter()
            .find(|(escape, _)| *escape == token)
            .map(|(_, forms)| forms[alphabet as usize].to_owned()),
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
    if !is_anchored || !is_one_character || count_max <= SMALL_COUNT_MAX {
        return None;
    }

    let before_count = &pattern[..repetition.op.span.start.offset];
    Some((format!("{before_count}*$"), Counts { min: count_min as usize, max: count_max as usize }))
}
