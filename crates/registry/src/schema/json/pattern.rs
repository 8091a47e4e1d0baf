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
/// The escapes of classes, with their meaning for ASCII and for Unicode.
const CLASSES: [(&str, [&str; 2]); 6] = [
    (r"\d", ["[0-9]", r"\p{Nd}"]),
    (r"\D", ["[^0-9]", r"\P{Nd}"]),
    (r"\s", ["[[:space:]]", r"[[:space:]\p{Z}\x1C-\x1F\x85\uFEFF]"]),
    (r"\S", ["[^[:space:]]", r"[^[:space:]\p{Z}\x85]"]),
    (r"\w", ["[A-Za-z0-9_]", r"[\p{L}\p{N}_]"]),
    (r"\W", ["[^A-Za-z0-9_]", r"[^\p{L}\p{N}_]"]),
];
/// The classes of POSIX whose names are also properties of Unicode.
const UNICODE_NAMES: [&str; 7] = ["alpha", "cntrl", "digit", "lower", "punct", "space", "upper"];

pub(super) struct Pattern {
    pub text: String,
    regex: OnceCell<Option<Regex>>,
    /// The result of [`Self::for_strings`] for each dialect.
    string_forms: [OnceCell<Option<Vec<Alternative>>>; 3],
    /// The result of [`Self::for_names`] for each dialect.
    name_forms: [OnceCell<Option<String>>; 3],
}

/// The engine that gives a pattern its meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Dialect {
    /// `\d`, `\s`, `\w` and `\b` refer to ASCII, and `$` matches only at the end.
    Go,
    /// The classes refer to ASCII, and `$` also matches before any final line break.
    Java,
    /// The classes refer to Unicode, and `$` also matches before a final `\n`. This holds for .NET too.
    Python,
}

impl Dialect {
    /// Returns the patterns of what may follow the position of `$`. The index of each is its length.
    const fn endings(self) -> &'static [&'static str] {
        match self {
            Self::Go => &[""],
            Self::Java => &["", r"[\n\r\x85\u2028\u2029]", r"\r\n"],
            Self::Python => &["", r"\n"],
        }
    }
}

/// A pattern for the validator, and the lengths that a string must have besides.
type Alternative = (String, Counts);

impl Pattern {
    pub fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            regex: OnceCell::new(),
            string_forms: Default::default(),
            name_forms: Default::default(),
        }
    }

    /// Returns the alternatives of which a string must match one, or `None` if this pattern is unsupported.
    pub fn for_strings(&self, dialect: Dialect) -> Option<&[Alternative]> {
        let form = self.string_forms[dialect as usize].get_or_init(|| {
            let translated = translate(&self.text, dialect)?;
            let alternatives = split_off_count(&translated, dialect)
                .unwrap_or_else(|| vec![(translated, Counts::default())]);

            let is_supported = alternatives.iter().all(|(text, _)| compile(text).is_some());
            if is_supported { Some(alternatives) } else { None }
        });
        form.as_deref()
    }

    /// Returns an equivalent key of `patternProperties`, or `None` if this pattern is unsupported.
    pub fn for_names(&self, dialect: Dialect) -> Option<&str> {
        let supported_form = || translate(&self.text, dialect).filter(|text| compile(text).is_some());
        self.name_forms[dialect as usize].get_or_init(supported_form).as_deref()
    }

    /// Returns whether the pattern occurs in `name`, or `None` if it is unsupported.
    pub fn matches(&self, name: &str) -> Option<bool> {
        let regex = self.regex.get_or_init(|| compile(&translate(&self.text, Dialect::Go)?));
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

fn compile(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(pattern).size_limit(COMPILED_SIZE_MAX).build().ok()
}

/// Returns a pattern in the syntax of `regex`, or `None` if the engines parse it differently.
///
/// Source: ECMA-262, annex B.1.2; `java.util.regex.Pattern`.
fn translate(pattern: &str, dialect: Dialect) -> Option<String> {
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
            // With the flag `x`, only some engines ignore the spaces within brackets.
            "(" if !is_in_brackets && sets_verbose_flag(rest) => return None,
            "$" if !is_in_brackets => out += &end_anchor(dialect),
            // These are literal in `[\w-.]` and `^{[a-z]+}$`.
            "-" if is_class(previous) || is_class(first_token(rest)) => out += r"\-",
            "{" if !is_in_brackets && is_disputed_count(rest) => return None,
            "{" if !rest.starts_with(|first: char| first.is_ascii_digit()) => out += r"\{",
            _ => out += &translate_escape(token, dialect).unwrap_or_else(|| token.to_owned()),
        }
        previous = token;
    }
    Some(out)
}

/// Returns `true` if the text after a `{` is a count for some engines and literal for others, as in `a{,2}`
/// and `a{1, 2}`.
fn is_disputed_count(after_brace: &str) -> bool {
    let after_digits = after_brace.trim_start_matches(|next: char| next.is_ascii_digit() || next == ',');
    let has_space = after_digits.len() < after_brace.len() && after_digits.starts_with(char::is_whitespace);
    after_brace.starts_with(',') || has_space
}

/// Returns `true` if the text after a `(` has flags that include `x`, as in `(?ix)` and `(?x:a)`.
fn sets_verbose_flag(after_parenthesis: &str) -> bool {
    let Some(flags) = after_parenthesis.strip_prefix('?') else { return false };
    flags.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'x')
}

/// Returns the translation of `$`.
fn end_anchor(dialect: Dialect) -> String {
    match dialect {
        Dialect::Go => "$".to_owned(),
        Dialect::Java | Dialect::Python => format!("(?:(?:{})$)", dialect.endings().join("|")),
    }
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
fn translate_escape(token: &str, dialect: Dialect) -> Option<String> {
    match token.as_bytes() {
        [b'\\', b'<' | b'>'] => Some(token[1..].to_owned()),
        [b'\\', b'c', letter] => Some(format!(r"\x{:02x}", letter % 32)),
        [b'\\', b'a'] => Some(r"\x07".to_owned()),
        [b'\\', b'b' | b'B'] if dialect != Dialect::Python => Some(format!("(?-u:{token})")),
        [b'\\', b'v'] if dialect == Dialect::Java => Some(r"[\n-\r\x85\u2028\u2029]".to_owned()),
        // Java has the classes of POSIX under names such as `\p{Punct}`.
        [b'\\', letter @ (b'p' | b'P'), b'{', name @ .., b'}'] => {
            let name = String::from_utf8_lossy(name).to_ascii_lowercase();
            if dialect == Dialect::Python && UNICODE_NAMES.contains(&name.as_str()) {
                return None;
            }

            let negation = if *letter == b'P' { "^" } else { "" };
            ClassAsciiKind::from_name(&name)?;
            Some(format!("[[:{negation}{name}:]]"))
        }
        _ => CLASSES
            .iter()
            .find(|(escape, _)| *escape == token)
            .map(|(_, forms)| forms[usize::from(dialect == Dialect::Python)].to_owned()),
    }
}

/// Splits a pattern that only repeats one class of characters, because a large count compiles to megabytes.
/// For example, `^[a-z]{1,500}$` becomes `^[a-z]*$` and the lengths 1 to 500.
fn split_off_count(pattern: &str, dialect: Dialect) -> Option<Vec<Alternative>> {
    // The pattern must be `^`, one repetition with a count, and the dialect's translation of `$`.
    let before_end = pattern.strip_suffix(end_anchor(dialect).as_str())?;
    let tree = ast::parse::Parser::new().parse(before_end).ok()?;
    let Ast::Concat(concat) = &tree else { return None };
    let [Ast::Assertion(start), Ast::Repetition(repetition)] = &*concat.asts else {
        return None;
    };

    let (count_min, count_max) = match repetition.op.kind {
        RepetitionKind::Range(RepetitionRange::Bounded(count_min, count_max)) => (count_min, count_max),
        RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, count),
        RepetitionKind::Range(RepetitionRange::AtLeast(count)) => (count, u32::MAX),
        _ => return None,
    };

    let is_anchored = start.kind == AssertionKind::StartLine;
    let is_one_character = matches!(
        *repetition.ast,
        Ast::Dot(_) | Ast::ClassBracketed(_) | Ast::ClassPerl(_) | Ast::ClassUnicode(_)
    );
    if !is_anchored || !is_one_character || count_max <= SMALL_COUNT_MAX {
        return None;
    }

    // `$` may be followed by a line break, which adds to the string's length. So each ending of the dialect
    // gets its own lengths.
    let before_count = &pattern[..repetition.op.span.start.offset];
    let alternatives = dialect.endings().iter().enumerate().map(|(length, ending)| {
        let lengths = Counts { min: count_min as usize + length, max: count_max as usize + length };
        (format!("{before_count}*{ending}$"), lengths)
    });
    Some(alternatives.collect())
}
