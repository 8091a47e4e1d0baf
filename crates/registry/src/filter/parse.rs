//! The syntax of filters.
//!
//! ```text
//! any        = all {"or" all}
//! all        = term {"and" term}
//! term       = "not" term | "(" any ")" | path [operator literal]
//! path       = name {"." name | "[" (quoted | digits) "]"}
//! literal    = quoted | word
//! ```

use std::cmp::Ordering::{self, Equal, Greater, Less};

use super::{Condition, FieldPath, Literal, Source};
use crate::decimal::Decimal;

/// Maximum size of a filter or a list of paths, in bytes.
const SIZE_MAX: usize = 1_000;
/// Maximum number of comparisons. Each may read a whole record.
const COMPARISON_COUNT_MAX: usize = 16;
/// Maximum nesting of conditions, and maximum number of steps of a path.
const DEPTH_MAX: usize = 16;
/// The operators other than `!=`, with the orders that each accepts. The first match is taken, so `<=` must
/// precede `<`.
const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("==", &[Equal]),
    ("=", &[Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];

/// A recursive descent parser.
pub(super) struct Parser<'a> {
    rest: &'a str,
    comparison_count: usize,
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str) -> Result<Self, String> {
        if text.len() > SIZE_MAX {
            return Err(format!("it has more than {SIZE_MAX} bytes"));
        }
        Ok(Self { rest: text.trim(), comparison_count: 0 })
    }

    pub fn filter(mut self) -> Result<Condition, String> {
        let condition = self.any(0)?;
        if !self.rest.is_empty() {
            return Err(self.expected("`and`, `or`, or one of = != < <= > >= contains")
                + "; text with spaces or symbols needs quotes");
        }
        Ok(condition)
    }

    pub fn paths(mut self) -> Result<Vec<FieldPath>, String> {
        let mut paths = Vec::new();
        while !self.rest.is_empty() {
            paths.push(self.path()?);
            if !self.symbol(",") && !self.rest.is_empty() {
                return Err(self.expected("a comma"));
            }
        }
        Ok(paths)
    }

    fn any(&mut self, depth: usize) -> Result<Condition, String> {
        let mut conditions = vec![self.all(depth)?];
        while self.keyword("or") {
            conditions.push(self.all(depth)?);
        }
        Ok(Condition::Any(conditions))
    }

    fn all(&mut self, depth: usize) -> Result<Condition, String> {
        let mut conditions = vec![self.term(depth)?];
        while self.keyword("and") {
            conditions.push(self.term(depth)?);
        }
        Ok(Condition::All(conditions))
    }

    /// Parses a negation, a condition in parentheses, or a comparison. A path without an operator tests that
    /// the field exists.
    fn term(&mut self, depth: usize) -> Result<Condition, String> {
        if depth > DEPTH_MAX {
            return Err(format!("it has more than {DEPTH_MAX} levels of `not` and parentheses"));
        }

        if self.keyword("not") {
            return Ok(Condition::Not(self.term(depth + 1)?.into()));
        }
        if self.symbol("(") {
            let condition = self.any(depth + 1)?;
            return if self.symbol(")") { Ok(condition) } else { Err(self.expected("`)`")) };
        }

        self.comparison_count += 1;
        if self.comparison_count > COMPARISON_COUNT_MAX {
            return Err(format!("it has more than {COMPARISON_COUNT_MAX} comparisons"));
        }

        let path = self.path()?;
        if self.keyword("contains") {
            let text = self.quoted()?.map_or_else(|| self.word().map(str::to_owned), Ok)?;
            return Ok(Condition::Contains(path, text.to_ascii_lowercase()));
        }

        // As a negation of `=`, this also holds for a field that is missing.
        if self.symbol("!=") {
            return Ok(Condition::Not(self.comparison(path, &[Equal])?.into()));
        }
        match OPERATORS.into_iter().find(|(symbol, _)| self.symbol(symbol)) {
            Some((_, accepted)) => self.comparison(path, accepted),
            None => Ok(Condition::Exists(path)),
        }
    }

    /// Parses the literal that `path` is compared with. `accepted` are the orders for which the comparison
    /// holds.
    fn comparison(&mut self, path: FieldPath, accepted: &'static [Ordering]) -> Result<Condition, String> {
        let literal = match self.quoted()? {
            Some(text) => Literal::from_text(text),
            None => match self.word()? {
                "null" if accepted == [Equal] => return Ok(Condition::Not(Condition::Exists(path).into())),
                "null" => return Err("`null` can only follow = or !=".to_owned()),
                word => unquoted_literal(word)?,
            },
        };

        // A key, a value or a header may hold anything. The other fields are numbers, so another literal is a
        // mistake.
        let expected = match (&path.source, &literal) {
            (Source::Key(_) | Source::Value(_) | Source::Header(_), _)
            | (_, Literal::Number(_))
            | (Source::Timestamp, Literal::Time(..)) => {
                return Ok(Condition::Compares(path, accepted, literal));
            }
            (Source::Timestamp, _) => "a time such as 2026-01-31T08:00:00Z, or milliseconds since 1970",
            (Source::Partition | Source::Offset, _) => "a number",
        };
        Err(format!("`{}` can only be compared with {expected}", path.text))
    }

    /// Parses a path such as `value.items[0].sku`.
    fn path(&mut self) -> Result<FieldPath, String> {
        self.rest = self.rest.trim_start();
        let start = self.rest;
        let root = self.take(is_in_name).ok_or_else(|| self.expected("a field such as `value.id`"))?;

        let mut steps = Vec::new();
        while let Some(step) = self.step()? {
            steps.push(step);
        }

        let text = &start[..start.len() - self.rest.len()];
        if steps.len() > DEPTH_MAX {
            return Err(format!("`{text}` has more than {DEPTH_MAX} levels"));
        }

        let source = match (root, steps.is_empty()) {
            ("key", _) => Source::Key(steps),
            ("value", _) => Source::Value(steps),
            ("headers", false) => Source::Header(steps.join(".")),
            ("headers", true) => return Err("a header is written as `headers.NAME`".to_owned()),
            ("partition", true) => Source::Partition,
            ("offset", true) => Source::Offset,
            ("timestamp", true) => Source::Timestamp,
            ("partition" | "offset" | "timestamp", false) => return Err(format!("`{root}` has no fields")),
            _ => {
                return Err(format!(
                    "a field starts with value, key, headers, partition, offset or timestamp, as in \
                     `value.{text}`"
                ));
            }
        };
        Ok(FieldPath { text: text.to_owned(), source })
    }

    /// Takes `.name`, `[0]` or `["name"]`. Returns `None` at the end of the path.
    fn step(&mut self) -> Result<Option<String>, String> {
        if let Some(rest) = self.rest.strip_prefix('.') {
            self.rest = rest;
            let name = self.take(is_in_name).ok_or_else(|| self.expected("the name of a field"))?;
            return Ok(Some(name.to_owned()));
        }

        let Some(rest) = self.rest.strip_prefix('[') else { return Ok(None) };
        self.rest = rest;
        let step =
            self.quoted()?.or_else(|| self.take(|character| character.is_ascii_digit()).map(str::to_owned));
        let step = step.ok_or_else(|| self.expected("an index or a quoted name"))?;
        if self.symbol("]") { Ok(Some(step)) } else { Err(self.expected("`]`")) }
    }

    /// Takes a JSON string, or text in single quotes, which has no escapes.
    fn quoted(&mut self) -> Result<Option<String>, String> {
        self.rest = self.rest.trim_start();
        let (text, rest) = if let Some(inner) = self.rest.strip_prefix('\'') {
            let (text, rest) = inner.split_once('\'').ok_or_else(|| self.expected("a closing quote"))?;
            (text.to_owned(), rest)
        } else if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let text = strings.next().and_then(Result::ok);
            let text = text.ok_or_else(|| self.expected("a closing quote, and only JSON's escapes"))?;
            (text, &self.rest[strings.byte_offset()..])
        } else {
            return Ok(None);
        };

        self.rest = rest;
        Ok(Some(text))
    }

    fn word(&mut self) -> Result<&'a str, String> {
        self.take(is_in_word).ok_or_else(|| self.expected("a number or text"))
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.rest = self.rest.trim_start();
        let start = self.rest;
        let is_found = self.take(is_in_name).is_some_and(|name| name.eq_ignore_ascii_case(keyword));
        if !is_found {
            self.rest = start;
        }
        is_found
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some(rest) = self.rest.strip_prefix(symbol) else { return false };
        self.rest = rest;
        true
    }

    /// Takes one or more characters that `accepts`.
    fn take(&mut self, accepts: fn(char) -> bool) -> Option<&'a str> {
        let (taken, rest) =
            self.rest.split_at(self.rest.find(|character| !accepts(character)).unwrap_or(self.rest.len()));
        self.rest = rest;
        if taken.is_empty() { None } else { Some(taken) }
    }

    fn expected(&self, what: &str) -> String {
        match self.rest {
            "" => format!("expected {what} at the end"),
            rest => format!("expected {what} at `{}`", &rest[..rest.floor_char_boundary(30)]),
        }
    }
}

/// Errors: `word` is a mistyped date or time, which as text would silently match the wrong records.
fn unquoted_literal(word: &str) -> Result<Literal, String> {
    if let Some(number) = Decimal::parse(word) {
        return Ok(Literal::Number(number));
    }

    match Literal::from_text(word.to_owned()) {
        Literal::Text(_) if resembles_time(word) => Err(format!(
            "`{word}` is not a valid date or time, such as 2026-01-31, 2026-01-31T08:00:00Z or 08:00; to \
             compare it as text, put it in quotes"
        )),
        literal => Ok(literal),
    }
}

/// Returns `true` if `word` has the groups of digits of a date, which a time may follow, or of a time of day.
fn resembles_time(word: &str) -> bool {
    let lengths = |text: &str, separators: &[char]| -> Option<Vec<usize>> {
        let length = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit()).then_some(group.len());
        text.split(separators).map(length).collect()
    };
    let date = &word[..word.find(['T', 't', 'Z', 'z', '+']).unwrap_or(word.len())];

    let is_date =
        matches!(lengths(date, &['-', '/']).as_deref(), Some([4, 1..=2, 1..=2] | [1..=2, 1..=2, 4]));
    let is_time_of_day = matches!(lengths(word, &[':']).as_deref(), Some([1..=2, 2] | [1..=2, 2, 2]));
    is_date || is_time_of_day
}

/// Returns `true` if `character` needs no quotes. The symbols of other languages' operators need them. So
/// `value.a = 1&&b` is rejected, instead of comparing the field with the text `1&&b`.
fn is_in_word(character: char) -> bool {
    !character.is_whitespace() && !"()=!<>~&|,'\"".contains(character)
}

fn is_in_name(character: char) -> bool {
    is_in_word(character) && !".[]".contains(character)
}
