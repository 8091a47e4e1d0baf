//! Parses RE2 syntax into a program, in one pass and without recursion. Source: RE2/J 1.8.

use std::collections::{BTreeMap, BTreeSet};

use regex_syntax::hir::{self, HirKind};

use super::{Assertion, Class, ClassItem, Instruction, Pattern, Ranges, fold};

/// Maximum count of a repetition, as in RE2.
const REPEAT_MAX: usize = 1_000;
/// Maximum number of instructions that compiling may write, copies included. RE2/J has no limit.
const WORK_MAX: usize = 500_000;
/// The work that is charged for looking up a Unicode class.
const UNICODE_LOOKUP_WORK: usize = 2_000;

const TOO_LARGE: &str = "expression is too large";
const INVALID_ESCAPE: &str = "invalid escape sequence";
const INVALID_RANGE: &str = "invalid character class range";

/// POSIX classes, each as pairs of first and last character.
const ASCII_CLASSES: [(&str, &[u8]); 14] = [
    ("alnum", b"09AZaz"),
    ("alpha", b"AZaz"),
    ("ascii", b"\0\x7f"),
    ("blank", b"\t\t  "),
    ("cntrl", b"\0\x1f\x7f\x7f"),
    ("digit", b"09"),
    ("graph", b"!~"),
    ("lower", b"az"),
    ("print", b" ~"),
    ("punct", b"!/:@[`{~"),
    ("space", b"\t\r  "),
    ("upper", b"AZ"),
    ("word", b"09AZ__az"),
    ("xdigit", b"09AFaf"),
];

type Result<T> = std::result::Result<T, &'static str>;

/// The bounds of a repetition operator, such as `{2,5}`.
#[derive(Clone, Copy)]
struct Counts {
    min: usize,
    /// `None` if there is no upper bound.
    max: Option<usize>,
}

pub(super) fn compile(expression: &str) -> Result<Pattern> {
    let mut compiler = Compiler { rest: expression, ..Compiler::default() };
    let mut follows_repetition = false;
    while let Some(next) = compiler.next() {
        let counts = compiler.repetition_counts(next)?;
        match counts {
            Some(_) if follows_repetition => return Err("invalid nested repetition operator"),
            Some(counts) => compiler.repeat(counts)?,
            None => compiler.token(next)?,
        }

        // RE2/J also rejects a repetition of a literal `{`.
        follows_repetition = counts.is_some() || next == '{';
    }

    if !compiler.outer_groups.is_empty() {
        return Err("missing closing )");
    }
    Ok(Pattern { program: compiler.group.into_program(), classes: compiler.classes })
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_matches_newline: bool,
}

/// The part of the program inside one pair of parentheses.
#[derive(Default)]
struct Group {
    flags: Flags,
    /// Alternatives before the last `|`.
    alternatives: Vec<Vec<Instruction>>,
    sequence: Vec<Instruction>,
    /// Index in `sequence` of the operand of a following repetition operator.
    operand_start: Option<usize>,
}

impl Group {
    /// Joins the alternatives. Each but the last is preceded by a split to the next one, and followed by a
    /// jump to the end.
    fn into_program(mut self) -> Vec<Instruction> {
        let end = self.alternatives.iter().map(|alternative| alternative.len() + 2).sum::<usize>()
            + self.sequence.len();

        let mut program = Vec::with_capacity(end);
        for mut alternative in self.alternatives {
            program.push(Instruction::Split(distance(alternative.len() + 2)));
            program.append(&mut alternative);
            program.push(Instruction::Jump(distance(end - program.len())));
        }
        program.append(&mut self.sequence);
        program
    }
}

#[derive(Default)]
struct Compiler<'a> {
    rest: &'a str,
    group: Group,
    outer_groups: Vec<Group>,
    classes: Vec<Class>,
    capture_names: BTreeSet<&'a str>,
    unicode_classes: BTreeMap<&'a str, Ranges>,
    work: usize,
}

impl<'a> Compiler<'a> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Consumes `prefix` and returns `true` if the input begins with it.
    fn eat(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    /// Consumes the input up to and including `end`, and returns the part before `end`.
    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    fn spend(&mut self, work: usize) -> Result<()> {
        self.work += work;
        if self.work > WORK_MAX { Err(TOO_LARGE) } else { Ok(()) }
    }

    fn push_operand(&mut self, instructions: &[Instruction]) -> Result<()> {
        self.spend(instructions.len())?;
        self.group.operand_start = Some(self.group.sequence.len());
        self.group.sequence.extend_from_slice(instructions);
        Ok(())
    }

    fn push_literal(&mut self, code: u32) -> Result<()> {
        let instruction = match char::from_u32(code) {
            Some(character) if self.group.flags.ignores_case => Instruction::FoldedChar(fold(character)),
            _ => Instruction::Char(code),
        };
        self.push_operand(&[instruction])
    }

    fn push_assertion(&mut self, assertion: Assertion) -> Result<()> {
        self.push_operand(&[Instruction::Assert(assertion)])
    }

    fn push_class(&mut self, class: Class) -> Result<()> {
        let index = u32::try_from(self.classes.len()).map_err(|_| TOO_LARGE)?;
        self.classes.push(Class { ignores_case: self.group.flags.ignores_case, ..class });
        self.push_operand(&[Instruction::Class(index)])
    }

    /// Compiles the token that begins with `first`, which is not a repetition operator.
    fn token(&mut self, first: char) -> Result<()> {
        let flags = self.group.flags;
        match first {
            '(' => self.open_group(),
            ')' => {
                let outer = self.outer_groups.pop().ok_or("unexpected )")?;
                let inner = std::mem::replace(&mut self.group, outer);
                self.push_operand(&inner.into_program())
            }
            '|' => {
                self.group.alternatives.push(std::mem::take(&mut self.group.sequence));
                self.group.operand_start = None;
                self.spend(2)
            }
            '^' if flags.is_multi_line => self.push_assertion(Assertion::LineStart),
            '^' => self.push_assertion(Assertion::TextStart),
            '$' if flags.is_multi_line => self.push_assertion(Assertion::LineEnd),
            '$' => self.push_assertion(Assertion::TextEnd),
            '.' => {
                let excluded = ascii(if flags.dot_matches_newline { b"" } else { b"\n\n" });
                self.push_class(class_of(ClassItem { ranges: excluded, is_negated: true }))
            }
            '[' => self.bracketed_class(),
            '\\' => self.escape(),
            literal => self.push_literal(literal.into()),
        }
    }

    /// Reads the repetition operator that begins with `first`. A `{` that does not begin one is a literal.
    fn repetition_counts(&mut self, first: char) -> Result<Option<Counts>> {
        let Counts { min, max } = match first {
            '*' => Counts { min: 0, max: None },
            '+' => Counts { min: 1, max: None },
            '?' => Counts { min: 0, max: Some(1) },
            '{' => {
                let Some((counts, rest)) = braced_counts(self.rest) else { return Ok(None) };
                self.rest = rest;
                counts
            }
            _ => return Ok(None),
        };
        if !(min..=REPEAT_MAX).contains(&max.unwrap_or(min)) {
            return Err("invalid repeat count");
        }

        // A lazy repetition matches the same whole strings as a greedy one.
        self.eat("?");
        Ok(Some(Counts { min, max }))
    }

    /// Replaces the last operand with its repetition. For example, `a{2,4}` becomes the program of
    /// `aa(a(a)?)?`.
    fn repeat(&mut self, Counts { min, max }: Counts) -> Result<()> {
        let start = self.group.operand_start.ok_or("missing argument to repetition operator")?;
        let operand = self.group.sequence.split_off(start);
        let size = operand.len();

        // Charge for the copies before making them, because nested repetitions multiply. Each copy needs at
        // most two more instructions.
        self.spend((size + 2) * max.unwrap_or(min).max(1))?;

        let sequence = &mut self.group.sequence;
        for _ in 0..min {
            sequence.extend_from_slice(&operand);
        }

        match max {
            // The last copy may repeat.
            None if min > 0 => sequence.push(Instruction::Split(-distance(size))),
            // A loop that may be skipped.
            None => {
                sequence.push(Instruction::Split(distance(size + 2)));
                sequence.extend_from_slice(&operand);
                sequence.push(Instruction::Jump(-distance(size + 1)));
            }
            // Optional copies, each of which may skip to the end of all.
            Some(max) => {
                for remaining in (1..=max - min).rev() {
                    sequence.push(Instruction::Split(distance(remaining * (size + 1))));
                    sequence.extend_from_slice(&operand);
                }
            }
        }
        Ok(())
    }

    /// Compiles the input after `(`: the start of a group, or a change of flags.
    fn open_group(&mut self) -> Result<()> {
        let mut flags = self.group.flags;
        if self.eat("?P<") || self.eat("?<") {
            let is_name = |name: &&str| {
                !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
            };
            let name = self.take_until(">").filter(is_name).ok_or("invalid named capture")?;
            if !self.capture_names.insert(name) {
                return Err("duplicate capture group name");
            }
        } else if self.eat("?") && self.read_flags(&mut flags)? == ')' {
            self.group.flags = flags;
            return Ok(());
        }

        self.outer_groups.push(std::mem::replace(&mut self.group, Group { flags, ..Group::default() }));
        Ok(())
    }

    /// Reads flags such as `i-s`, and returns the `:` or `)` that ends them.
    fn read_flags(&mut self, flags: &mut Flags) -> Result<char> {
        let mut value = true;
        let mut previous = None;
        loop {
            let next = self.next();
            match next {
                Some('i') => flags.ignores_case = value,
                Some('m') => flags.is_multi_line = value,
                Some('s') => flags.dot_matches_newline = value,
                Some('U') => {}
                Some('-') if value => value = false,
                Some(end @ (':' | ')')) if previous != Some('-') => return Ok(end),
                _ => return Err("invalid or unsupported Perl syntax"),
            }
            previous = next;
        }
    }

    /// Compiles the input after a backslash outside brackets.
    fn escape(&mut self) -> Result<()> {
        let assertions = [
            ("A", Assertion::TextStart),
            ("z", Assertion::TextEnd),
            ("b", Assertion::WordBoundary),
            ("B", Assertion::NoWordBoundary),
        ];
        for (name, assertion) in assertions {
            if self.eat(name) {
                return self.push_assertion(assertion);
            }
        }

        if self.eat("Q") {
            let quoted = self.take_until("\\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            return quoted.chars().try_for_each(|literal| self.push_literal(literal.into()));
        }

        match self.escaped_class()? {
            Some(item) => self.push_class(class_of(item)),
            None => self.escaped_char().and_then(|code| self.push_literal(code)),
        }
    }

    /// Reads a Perl or Unicode class after a backslash, if one follows.
    fn escaped_class(&mut self) -> Result<Option<ClassItem>> {
        let Some(letter) = self.rest.bytes().next().filter(|byte| b"dDsSwWpP".contains(byte)) else {
            return Ok(None);
        };
        self.next();

        let mut is_negated = letter.is_ascii_uppercase();
        let ranges = match letter.to_ascii_lowercase() {
            b'd' => ascii(b"09"),
            b's' => ascii(b"\t\n\x0c\r  "),
            b'w' => ascii(b"09AZ__az"),
            _ if self.eat("{") => {
                is_negated ^= self.eat("^");
                let name = self.take_until("}").ok_or(INVALID_RANGE)?;
                self.unicode_class(name)?
            }
            _ => {
                let name = self.rest.get(..1).ok_or(INVALID_RANGE)?;
                self.next();
                self.unicode_class(name)?
            }
        };
        Ok(Some(ClassItem { ranges, is_negated }))
    }

    fn unicode_class(&mut self, name: &'a str) -> Result<Ranges> {
        if let Some(ranges) = self.unicode_classes.get(name) {
            return Ok(Ranges::clone(ranges));
        }
        self.spend(UNICODE_LOOKUP_WORK)?;
        let ranges = unicode_ranges(name).ok_or(INVALID_RANGE)?;
        self.unicode_classes.insert(name, Ranges::clone(&ranges));
        Ok(ranges)
    }

    /// Reads a character after a backslash, and returns its code point.
    fn escaped_char(&mut self) -> Result<u32> {
        let octal_size = self.rest.bytes().take(3).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
        // A single digit other than 0 would be a backreference.
        if octal_size > 1 || self.rest.starts_with('0') {
            let (digits, rest) = self.rest.split_at(octal_size);
            self.rest = rest;
            return u32::from_str_radix(digits, 8).map_err(|_| INVALID_ESCAPE);
        }

        match self.next().ok_or("trailing backslash at end of expression")? {
            'x' => self.hexadecimal().ok_or(INVALID_ESCAPE),
            'a' => Ok(0x07),
            't' => Ok(0x09),
            'n' => Ok(0x0a),
            'v' => Ok(0x0b),
            'f' => Ok(0x0c),
            'r' => Ok(0x0d),
            other if other.is_ascii_alphanumeric() => Err(INVALID_ESCAPE),
            other => Ok(other.into()),
        }
    }

    fn hexadecimal(&mut self) -> Option<u32> {
        let digits = if self.eat("{") {
            self.take_until("}")?
        } else {
            let (digits, rest) = self.rest.split_at_checked(2)?;
            self.rest = rest;
            digits
        };

        // `from_str_radix` would accept a sign.
        if digits.starts_with('+') {
            return None;
        }
        u32::from_str_radix(digits, 16).ok().filter(|code| *code <= u32::from(char::MAX))
    }

    /// Compiles the input after `[`.
    fn bracketed_class(&mut self) -> Result<()> {
        let is_negated = self.eat("^");
        let mut items = Vec::new();
        let mut ranges = Vec::new();

        // A `]` in first position is a literal.
        while (items.is_empty() && ranges.is_empty()) || !self.eat("]") {
            if let Some(item) = self.nested_class()? {
                items.push(item);
                continue;
            }

            let first = self.class_char()?;
            let is_range = !self.rest.starts_with("-]") && self.eat("-");
            let last = if is_range { self.class_char()? } else { first };
            if last < first {
                return Err(INVALID_RANGE);
            }
            ranges.push((first, last));
        }

        items.push(ClassItem { ranges: ranges.into(), is_negated: false });
        self.push_class(Class { items, is_negated, ignores_case: false })
    }

    /// Reads a POSIX, Perl or Unicode class inside brackets, if one follows.
    fn nested_class(&mut self) -> Result<Option<ClassItem>> {
        let start = self.rest;
        if start.starts_with("[:]") {
            return Err(INVALID_RANGE);
        } else if self.eat("[:") {
            // The search for `:]` may scan the rest of the expression.
            self.spend(self.rest.len() / 64)?;
            let is_negated = self.eat("^");
            if let Some(name) = self.take_until(":]") {
                let (_, pairs) =
                    ASCII_CLASSES.iter().find(|(known, _)| *known == name).ok_or(INVALID_RANGE)?;
                return Ok(Some(ClassItem { ranges: ascii(pairs), is_negated }));
            }
        } else if self.eat("\\")
            && let Some(item) = self.escaped_class()?
        {
            return Ok(Some(item));
        }

        self.rest = start;
        Ok(None)
    }

    fn class_char(&mut self) -> Result<u32> {
        match self.next().ok_or("missing closing ]")? {
            '\\' => self.escaped_char(),
            literal => Ok(literal.into()),
        }
    }
}

fn distance(instruction_count: usize) -> i32 {
    i32::try_from(instruction_count).expect("the work limit keeps programs small")
}

fn class_of(item: ClassItem) -> Class {
    Class { items: vec![item], is_negated: false, ignores_case: false }
}

fn ascii(pairs: &[u8]) -> Ranges {
    pairs.chunks_exact(2).map(|pair| (pair[0].into(), pair[1].into())).collect()
}

/// Parses `n}`, `n,}` or `n,m}`, and returns the counts and the remaining text.
fn braced_counts(text: &str) -> Option<(Counts, &str)> {
    fn number(text: &str) -> Option<(usize, &str)> {
        let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        let is_number = digits == "0" || !(digits.is_empty() || digits.starts_with('0'));
        if !is_number {
            return None;
        }
        Some((digits.parse().unwrap_or(usize::MAX), rest))
    }

    let (min, rest) = number(text)?;
    let (max, rest) = match rest.strip_prefix(',') {
        None => (Some(min), rest),
        Some(rest) if rest.starts_with('}') => (None, rest),
        Some(rest) => number(rest).map(|(max, rest)| (Some(max), rest))?,
    };
    Some((Counts { min, max }, rest.strip_prefix('}')?))
}

/// Returns the code points of a general category (`Lu`), of a script (`Greek`), or of `Any`.
fn unicode_ranges(name: &str) -> Option<Ranges> {
    let is_capitalized = name.starts_with(|first: char| first.is_ascii_uppercase());
    if !is_capitalized || !name.chars().all(|letter| letter.is_ascii_alphabetic() || letter == '_') {
        return None;
    }

    let property = match name {
        "Any" => return Some([(0, char::MAX.into())].into()),
        // RE2/J does not have these categories.
        "Cn" | "LC" | "Lc" => return None,
        // Surrogates do not occur in UTF-8.
        "Cs" => return Some([].into()),
        _ if name.len() <= 2 && name != "Yi" => "gc",
        _ => "sc",
    };

    match regex_syntax::parse(&format!("\\p{{{property}={name}}}")).ok()?.into_kind() {
        HirKind::Class(hir::Class::Unicode(class)) => {
            Some(class.iter().map(|range| (range.start().into(), range.end().into())).collect())
        }
        // The categories `Zl` and `Zp` have one character each.
        HirKind::Literal(hir::Literal(bytes)) => {
            let characters = std::str::from_utf8(&bytes).ok()?.chars();
            Some(characters.map(|character| (character.into(), character.into())).collect())
        }
        _ => None,
    }
}
