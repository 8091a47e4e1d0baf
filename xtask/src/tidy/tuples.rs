//! The rule against tuples that only join unrelated values, as in `let (a, b) = (x, y)` (STYLE.md).
//!
//! Two forms need their tuple, and are accepted:
//!
//! * a swap, in which values use each other's targets: `(a, b) = (b, a + b)`;
//! * a match on several values, in which each part can fail: `let (Some(a), Ok(b)) = (x, y) else { .. }`.

use crate::source::{Kind, SourceFile, Token, group_length, starts_with, tokenize};

/// Returns one message for each tuple that is built only to be taken apart. Tests are checked too.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files.iter().filter(|file| file.is_rust()) {
        let mut tokens = tokenize(&file.text);
        tokens.retain(|token| token.kind != Kind::Comment);

        for start in 0..tokens.len() {
            let Some(binding) = Binding::parse(&tokens[start..]) else { continue };
            if !binding.is_swap() && !binding.is_match() {
                violations.push(format!(
                    "{}:{}: this tuple only joins values: give each its own statement. If a value uses a name \
                     that an earlier part binds, compute that value first",
                    file.path,
                    tokens[start + 1].line
                ));
            }
        }
    }
    violations
}

/// A `let` or an assignment with a tuple on both sides.
struct Binding<'a> {
    /// The patterns or places on the left.
    targets: Vec<&'a [Token<'a>]>,
    /// The expressions on the right.
    values: Vec<&'a [Token<'a>]>,
    /// `true` for `let .. else`, `if let` and `while let`.
    may_fail: bool,
}

impl<'a> Binding<'a> {
    /// Parses the binding whose left tuple follows `tokens[0]`, if there is one.
    fn parse(tokens: &'a [Token<'a>]) -> Option<Self> {
        // After a name, a parenthesis opens a tuple struct or a call. `>` is the end of `=>`.
        let (before, rest) = tokens.split_first()?;
        if !matches!(before.text, "let" | ";" | "{" | "}" | ">" | "|") {
            return None;
        }

        let (targets, mut rest) = tuple(rest)?;
        if starts_with(rest, &[":"]) {
            rest = &rest[1 + group_length(&rest[1..])..];
        }
        if !starts_with(rest, &["="]) {
            return None;
        }

        // In `(x, y).max(other)`, the tuple is a value of its own.
        let (values, rest) = tuple(&rest[1..])?;
        let after = rest.first()?.text;
        if after == "." {
            return None;
        }
        Some(Self { targets, values, may_fail: matches!(after, "else" | "{" | "&") })
    }

    /// Returns `true` if every target is used by the value of another one, so that none can be set first.
    fn is_swap(&self) -> bool {
        self.targets.iter().enumerate().all(|(index, target)| {
            let place = without_modifiers(target);
            let mut others = self.values.iter().enumerate().filter(|(other, _)| *other != index);
            others.any(|(_, value)| uses(value, &place))
        })
    }

    /// Returns `true` if the pattern can fail, and no part of it merely names a value.
    fn is_match(&self) -> bool {
        self.may_fail && !self.targets.iter().any(|target| is_variable(target))
    }
}

/// Returns the elements of the tuple at the start of `tokens`, and the tokens after it.
fn tuple<'a>(tokens: &'a [Token<'a>]) -> Option<(Vec<&'a [Token<'a>]>, &'a [Token<'a>])> {
    if !starts_with(tokens, &["("]) {
        return None;
    }
    let (group, rest) = tokens.split_at(group_length(tokens));
    let mut inner = group.get(1..group.len() - 1)?;

    let mut elements = Vec::new();
    while !inner.is_empty() {
        let mut length = 0;
        while inner.get(length).is_some_and(|token| token.text != ",") {
            length += group_length(&inner[length..]);
        }
        elements.push(&inner[..length]);
        inner = inner.get(length + 1..).unwrap_or_default();
    }
    (elements.len() >= 2).then_some((elements, rest))
}

fn without_modifiers<'a>(target: &[Token<'a>]) -> Vec<&'a str> {
    target.iter().map(|token| token.text).skip_while(|text| matches!(*text, "ref" | "mut" | "*")).collect()
}

/// Returns `true` if `value` contains the tokens of `place`, other than as the field of something else.
fn uses(value: &[Token<'_>], place: &[&str]) -> bool {
    (0..value.len()).any(|start| {
        let is_field = start > 0 && value[start - 1].text == ".";
        !is_field && starts_with(&value[start..], place)
    })
}

fn is_variable(target: &[Token<'_>]) -> bool {
    match without_modifiers(target)[..] {
        ["true" | "false"] => false,
        [name] => name.starts_with(|first: char| first.is_lowercase() || first == '_'),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(statement: &str) -> Vec<String> {
        check(&[SourceFile::new("a.rs", format!("fn f() {{\n{statement}\n}}"))])
    }

    #[test]
    fn tuple_of_unrelated_values_is_rejected() {
        for statement in [
            "let (a, mut b) = (f(x, y), 2);",
            "let (a, b): (u8, Vec<_>) =\n(1, g(),);",
            "let (a, b) = (1, a);",
            "let (a, b) = (x.b, x.a);",
            "let (Point { x, .. }, [y]) = (p, q);",
            "let (Some(a), b) = (x, y) else { return };",
            "if ready && let (a, b) = (x, y) && a < b {}",
            "(self.a, self.b) = (self.a + 1, None);",
            "match x { 1 => (a, b) = (1, 2), _ => {} }",
        ] {
            let found = violations(statement);
            assert!(found.len() == 1 && found[0].starts_with("a.rs:2: "), "{statement}: {found:?}");
        }
    }

    #[test]
    fn swaps_matches_and_real_tuples_are_accepted() {
        for statement in [
            "(self.a, self.b) = (self.b, self.a + self.b);",
            "let (low, high) = (low.min(high), high.max(low));",
            "let (Some(a), true) = (x, y) else { return };",
            "if let (Ok(a), None) = (x, y) {}",
            "match (x, y) { (a, b) => (b, a) }",
            "let (a, b) = text.split_at(1);",
            "let (a, b) = (x, y).max(other);",
            "let (a, b) = (self.pair)(x, y);",
            "(a, b) == (x, y)",
            "// let (a, b) = (x, y);",
        ] {
            assert_eq!(violations(statement), [""; 0], "{statement}");
        }
    }
}
