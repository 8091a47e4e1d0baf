//! The regular expressions of `pattern` and `patternProperties`.
//!
//! A pattern has the meaning of ECMA-262 with its annex B, and matches code points. It may also use the most
//! common additions of other languages, such as `(?i)` and `\p{Punct}`. It is compiled on first use.

use std::cell::OnceCell;

use regex_syntax::ast::ClassAsciiKind;
use regex_syntax::hir::{Class, HirKind};
use regress::{BudgetedMatch, Regex};

use crate::schema::Fault;

/// Maximum size in bytes of a pattern whose classes are written out.
const TRANSLATED_SIZE_MAX: usize = 1 << 20;
/// Number of times that any search may backtrack.
const BACKTRACK_COUNT_BASE: u64 = 1_000_000;
/// Number of further times for each byte of the text, so that a search in linear time always ends.
const BACKTRACK_COUNT_PER_BYTE: u64 = 16;

pub(super) struct Pattern {
    pub text: String,
    compiled: OnceCell<Result<Regex, Fault>>,
}

impl Pattern {
    pub fn new(text: &str) -> Self {
        Self { text: text.to_owned(), compiled: OnceCell::new() }
    }

    /// Errors: the pattern is invalid or too large.
    pub fn regex(&self) -> Result<&Regex, Fault> {
        let text = &self.text;
        let unusable = |reason| {
            Fault::new(format!(
                "it cannot be checked, so register a schema without the pattern {text:.200}: {reason}"
            ))
        };
        self.compiled.get_or_init(|| compile(text).map_err(unusable)).as_ref().map_err(Fault::clone)
    }

    /// Returns `true` if the pattern occurs in `text`.
    ///
    /// Errors: the pattern is invalid or too large, or the search needs too much backtracking.
    pub fn occurs_in(&self, text: &str) -> Result<bool, Fault> {
        let budget = BACKTRACK_COUNT_BASE + BACKTRACK_COUNT_PER_BYTE * text.len() as u64;
        match self.regex()?.find_from_budgeted(text, 0, budget) {
            BudgetedMatch::Match(_) => Ok(true),
            BudgetedMatch::NoMatch => Ok(false),
            BudgetedMatch::BudgetExhausted => {
                Err(Fault::limit(format!("the pattern {:.200} needs too much backtracking", self.text)))
            }
        }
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

/// Returns `true` if `text` is a valid pattern.
pub(super) fn is_well_formed(text: &str) -> bool {
    compile(text).is_ok()
}

fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(&translate(pattern)?).map_err(|error| error.to_string())
}

/// Replaces what ECMA-262 lacks without the flag `u`. That flag would forbid common forms, such as `[\w-.]`.
fn translate(pattern: &str) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = pattern;
    let mut is_in_brackets = false;
    let mut is_verbose = false;
    // A flag such as `(?i)` applies up to the end of its group, so it becomes a group `(?i:` around each
    // later alternative. These are the starts of such groups, and those of the enclosing groups.
    let mut flag_groups: Vec<String> = Vec::new();
    let mut outer_flag_groups = Vec::new();

    while !rest.is_empty() {
        let token = first_token(rest, is_in_brackets);
        rest = &rest[token.len()..];

        match token.as_bytes() {
            [b'\\', b'p' | b'P', _, ..] | [b'\\', b'u' | b'x', b'{', ..] => {
                let members = members_of(token).ok_or_else(|| format!("{token:.80} is unknown"))?;
                out += &if is_in_brackets { members } else { format!("[{members}]") };
            }
            br"\a" => out += r"\x07",
            b"[" | b"]" => {
                is_in_brackets = token == "[";
                out += token;
            }
            // A class cannot end a range.
            b"-" if rest.starts_with(r"\p") || rest.starts_with(r"\P") => out += r"\-",
            _ if is_in_brackets => out += token,

            br"\A" => out += "(?-m:^)",
            br"\z" => out += "(?-m:$)",
            br"\Z" => out += r"(?=\n?(?-m:$))",
            b"#" if is_verbose => rest = rest.split_once('\n').map_or("", |(_, next_line)| next_line),
            [space] if is_verbose && space.is_ascii_whitespace() => {}

            [b'(', b'?', .., b')'] => {
                let flags = &token[2..token.len() - 1];
                is_verbose |= flags.contains('x');
                let start = format!("(?{}:", flags.replace(['u', 'x'], ""));
                out += &start;
                flag_groups.push(start);
            }
            b"(" => {
                outer_flag_groups.push(std::mem::take(&mut flag_groups));
                out += token;
                if let Some(name) = rest.strip_prefix("?P<") {
                    out += "?<";
                    rest = name;
                }
            }
            b"|" => out += &format!("{}|{}", ")".repeat(flag_groups.len()), flag_groups.concat()),
            b")" => {
                out += &")".repeat(flag_groups.len() + 1);
                flag_groups = outer_flag_groups.pop().ok_or("a parenthesis is not opened")?;
            }
            _ => out += token,
        }

        if out.len() > TRANSLATED_SIZE_MAX {
            return Err("it is too large".to_owned());
        }
    }
    Ok(out + &")".repeat(flag_groups.len()))
}

/// Returns the first character of a pattern, its first escape, such as `\d` or `\p{L}`, or its first flags.
fn first_token(pattern: &str, is_in_brackets: bool) -> &str {
    let size = match pattern.as_bytes() {
        [b'\\', b'p' | b'P' | b'u' | b'x', b'{', ..] => {
            pattern.find('}').map_or(pattern.len(), |end| end + 1)
        }
        [b'\\', b'p' | b'P', b'A'..=b'Z', ..] => 3,
        [b'\\', ..] => 2,
        [b'(', b'?', flags @ ..] if !is_in_brackets => {
            let count = flags.iter().take_while(|flag| b"imsux-".contains(flag)).count();
            if count > 0 && flags.get(count) == Some(&b')') { count + "(?)".len() } else { 1 }
        }
        _ => 1,
    };
    &pattern[..pattern.ceil_char_boundary(size)]
}

/// Returns the characters of an escape such as `\p{L}` or `\u{e9}`, as the content of brackets.
fn members_of(escape: &str) -> Option<String> {
    // Java has the classes of POSIX under names such as `\p{Punct}`.
    let name = escape[2..].trim_matches(['{', '}']).to_ascii_lowercase();
    let negation = if escape.starts_with(r"\P") { "^" } else { "" };
    let posix = ClassAsciiKind::from_name(&name).map(|_| format!("[[:{negation}{name}:]]"));

    let quoted = |member: char| {
        if member.is_ascii() { format!(r"\x{:02x}", u32::from(member)) } else { member.to_string() }
    };
    match regex_syntax::parse(posix.as_deref().unwrap_or(escape)).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => {
            Some(class.iter().map(|range| [range.start(), range.end()].map(quoted).join("-")).collect())
        }
        HirKind::Literal(literal) => Some(str::from_utf8(&literal.0).ok()?.chars().map(quoted).collect()),
        _ => None,
    }
}
