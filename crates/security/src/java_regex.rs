//! Java's replacement of a pattern on the `regex` crate, whose matching time is linear in the client's
//! subject.

use regex::bytes::{Captures, Regex, RegexBuilder};

/// Maximum size of a compiled pattern in bytes.
const COMPILED_SIZE_MAX: usize = 1 << 20;

/// Java's names of the ASCII classes, which are the POSIX names except for case.
const POSIX_CLASSES: [&str; 13] = [
    "Alnum", "Alpha", "ASCII", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
    "Upper", "XDigit",
];

/// A pattern and its replacement.
#[derive(Debug)]
pub(crate) struct Substitution {
    pattern: Regex,
    /// `pattern`, anchored at both ends.
    whole: Regex,
    replacement: Vec<Piece>,
}

#[derive(Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl Substitution {
    pub fn new(pattern: &str, replacement: &str) -> Result<Self, String> {
        let invalid = |reason: &str| format!("pattern `{pattern}` is invalid or not supported: {reason}");
        let translated = translate(pattern).map_err(invalid)?;

        let compile = |text: &str| {
            let mut builder = RegexBuilder::new(text);
            // Java's `(?i)` folds only ASCII, which the crate does only when it matches bytes.
            let result = builder.unicode(!ignores_case(pattern)).size_limit(COMPILED_SIZE_MAX).build();
            result.map_err(|error| invalid(error.to_string().lines().last().unwrap_or_default()))
        };
        let pattern = compile(&translated)?;
        let whole = compile(&format!(r"\A(?:{translated})\z"))?;

        let replacement = parse_replacement(replacement, &pattern).ok_or_else(|| {
            format!(
                "replacement `{replacement}` has a `$` that names no group; write `\\$` for a dollar sign"
            )
        })?;
        Ok(Self { pattern, whole, replacement })
    }

    pub fn matches_whole(&self, text: &str) -> bool {
        self.whole.is_match(text.as_bytes())
    }

    /// Returns the replacement for the match of the whole `text`, or `None` if there is no such match, or if
    /// a group has split a character.
    pub fn replace_whole(&self, text: &str) -> Option<String> {
        let mut result = Vec::new();
        self.expand(&self.whole.captures(text.as_bytes())?, &mut result);
        String::from_utf8(result).ok()
    }

    /// Replaces every match. Returns `None` if a group has split a character.
    pub fn replace_all(&self, text: &str) -> Option<String> {
        self.replace(text, usize::MAX)
    }

    /// Like [`Self::replace_all`], for only the first `count` matches.
    pub fn replace(&self, text: &str, mut count: usize) -> Option<String> {
        let bytes = text.as_bytes();
        let mut result = Vec::new();
        let mut copied = 0;
        let mut start = 0;

        // Unlike the crate's iterator, Java reports an empty match directly after another match.
        while count > 0
            && start <= bytes.len()
            && let Some(groups) = self.pattern.captures_at(bytes, start)
        {
            let found = groups.get(0)?;
            result.extend_from_slice(&bytes[copied..found.start()]);
            self.expand(&groups, &mut result);

            // After an empty match, the search continues at the next character, or it would find that match
            // again.
            count -= 1;
            copied = found.end();
            start = copied + usize::from(found.is_empty());
            while start < bytes.len() && !text.is_char_boundary(start) {
                start += 1;
            }
        }

        result.extend_from_slice(&bytes[copied..]);
        String::from_utf8(result).ok()
    }

    /// Appends the replacement for one match to `result`.
    fn expand(&self, groups: &Captures<'_>, result: &mut Vec<u8>) {
        for piece in &self.replacement {
            match *piece {
                Piece::Literal(character) => result.extend(character.encode_utf8(&mut [0; 4]).bytes()),
                Piece::Group(index) => {
                    result.extend(groups.get(index).iter().flat_map(|group| group.as_bytes()));
                }
            }
        }
    }
}

/// Returns `true` if a group of `pattern` sets the flag `i`, as in `(?i)` or `(?si:...)`.
fn ignores_case(pattern: &str) -> bool {
    let mut groups = pattern.split("(?").skip(1);
    groups.any(|group| group.chars().take_while(char::is_ascii_lowercase).any(|flag| flag == 'i'))
}

/// Rewrites the syntax that the crate reads differently from Java.
fn translate(pattern: &str) -> Result<String, &'static str> {
    let mut output = String::new();
    let mut class_depth = 0_usize;
    let mut follows_quantifier = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        let is_quantifier = class_depth == 0 && "*+?}".contains(character);
        match character {
            // The crate would read `a*+` as `(a*)+`, which matches more.
            '+' if follows_quantifier => return Err("possessive quantifiers are not supported"),
            '\\' => characters = translate_escape(characters.as_str(), &mut output)?.chars(),

            // In a class, the crate reads `--` and `~~` as operations on sets, so the second character is
            // escaped.
            '-' | '~' if class_depth > 0 && output.ends_with(character) => output.extend(['\\', character]),
            _ => output.push(character),
        }

        class_depth = match character {
            '[' => class_depth + 1,
            ']' => class_depth.saturating_sub(1),
            _ => class_depth,
        };
        follows_quantifier = is_quantifier;
    }
    Ok(output)
}

/// Translates the escape whose backslash precedes `text`, and returns the text after it.
fn translate_escape<'a>(text: &'a str, output: &mut String) -> Result<&'a str, &'static str> {
    let mut characters = text.chars();
    let letter = characters.next().ok_or("it ends with a backslash")?;
    let mut rest = characters.as_str();

    let mut push_class = |name: &str| {
        let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
        output.push_str(&format!("[[:{negation}{name}:]]"));
    };

    match letter {
        // In Java these classes have only ASCII characters, and in the crate they would have all of Unicode.
        'd' | 'D' => push_class("digit"),
        's' | 'S' => push_class("space"),
        'w' | 'W' => push_class("word"),
        'p' | 'P' | 'x' if rest.starts_with('{') => {
            let name;
            (name, rest) = rest[1..].split_once('}').ok_or("a brace is not closed")?;
            if letter != 'x' && POSIX_CLASSES.contains(&name) {
                push_class(&name.to_lowercase());
            } else {
                output.push_str(&format!("\\{letter}{{{name}}}"));
            }
        }
        'b' | 'B' => output.push_str(&format!("(?-u:\\{letter})")),
        'Q' => {
            let quoted;
            (quoted, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            output.push_str(&regex::escape(quoted));
        }
        _ if letter.is_ascii_alphanumeric() || letter == ' ' => output.extend(['\\', letter]),
        // The crate reads `\<` and `\>` as word boundaries.
        _ => output.push_str(&regex::escape(letter.encode_utf8(&mut [0; 4]))),
    }
    Ok(rest)
}

/// Parses `$1`, `${name}` and backslash escapes. As in Kafka, the number of a missing group stays literal.
fn parse_replacement(text: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let rest = characters.as_str();
        pieces.push(match character {
            '\\' => Piece::Literal(characters.next()?),
            '$' if rest.starts_with('{') => {
                let (name, after) = rest[1..].split_once('}')?;
                characters = after.chars();
                Piece::Group(pattern.capture_names().position(|group| group == Some(name))?)
            }
            '$' => {
                let digit_count = rest.bytes().take_while(u8::is_ascii_digit).count();
                if digit_count == 0 {
                    return None;
                }
                // The longest prefix of the digits that numbers a group is the reference. For example, with
                // two groups, `$12` is group 1 followed by `2`.
                let group =
                    |count: usize| rest[..count].parse().ok().filter(|&index| index < pattern.captures_len());
                match (1..=digit_count.min(4)).rev().find_map(|count| Some((count, group(count)?))) {
                    Some((count, index)) => {
                        characters = rest[count..].chars();
                        Piece::Group(index)
                    }
                    None => Piece::Literal('$'),
                }
            }
            _ => Piece::Literal(character),
        });
    }
    Some(pieces)
}
