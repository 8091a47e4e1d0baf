//! The hand-written source files of the checkout, and a small Rust lexer. `tidy` and `lines` share them.

use std::fs;
use std::path::Path;

use anyhow::Context;

/// A hand-written Rust, Python, Java or Markdown file.
pub struct SourceFile {
    /// Path relative to the root of the checkout.
    pub path: String,
    /// The file's contents.
    pub text: String,
}

impl SourceFile {
    /// Creates a file from its relative path and its contents.
    pub fn new(path: impl Into<String>, text: impl Into<String>) -> Self {
        Self { path: path.into(), text: text.into() }
    }

    /// Returns `true` for a Rust file.
    pub fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }
}

/// Reads all hand-written files below `root`, sorted by path. Errors: a directory or file is unreadable.
pub fn read_all(root: &Path) -> anyhow::Result<Vec<SourceFile>> {
    read_ending_with(root, &[".rs", ".py", ".java", ".md"])
}

/// Like [`read_all`], for the files with one of `extensions`.
pub fn read_ending_with(root: &Path, extensions: &[&str]) -> anyhow::Result<Vec<SourceFile>> {
    let mut files = Vec::new();
    read_dir(root, "", extensions, &mut files)?;
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

fn read_dir(
    dir: &Path,
    prefix: &str,
    extensions: &[&str],
    files: &mut Vec<SourceFile>,
) -> anyhow::Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{prefix}{name}");
        if name.starts_with('.') || ["target", "node_modules"].contains(&name.as_str()) {
            continue;
        }

        if entry.file_type()?.is_dir() {
            read_dir(&entry.path(), &format!("{path}/"), extensions, files)?;
        } else if extensions.iter().any(|extension| name.ends_with(extension)) {
            let text = fs::read_to_string(entry.path()).with_context(|| format!("cannot read {path}"))?;
            if !is_generated(&text) {
                files.push(SourceFile::new(path, text));
            }
        }
    }
    Ok(())
}

/// Returns `true` if the file starts with a generator's notice.
fn is_generated(text: &str) -> bool {
    text.lines().take(3).any(|line| line.to_lowercase().contains("do not edit"))
}

/// Lexical class of a [`Token`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A line or block comment, including doc comments.
    Comment,
    /// A string or character literal.
    Literal,
    /// An identifier, keyword or number.
    Word,
    /// `::`, or any other single character.
    Punctuation,
}

/// A token of Rust source.
#[derive(Clone, Copy, Debug)]
pub struct Token<'a> {
    /// The lexical class.
    pub kind: Kind,
    /// The source text, including quotes and comment markers.
    pub text: &'a str,
    /// The line on which the token starts, counted from 1.
    pub line: usize,
}

/// Splits Rust source into tokens. Whitespace is dropped.
pub fn tokenize(text: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut rest = text;
    let mut line = 1;
    while let Some(first) = rest.chars().next() {
        let (kind, length) = next_token(rest, first);
        let (text, after) = rest.split_at(length);
        if !first.is_whitespace() {
            tokens.push(Token { kind, text, line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    tokens
}

/// Returns the class and the length in bytes of the token at the start of `rest`.
fn next_token(rest: &str, first: char) -> (Kind, usize) {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';

    // Returns the position after the first `end` at or after `from`.
    let through =
        |from: usize, end: &str| rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len());

    match first {
        '/' if rest.starts_with("//") => (Kind::Comment, rest.find('\n').unwrap_or(rest.len())),
        '/' if rest.starts_with("/*") => (Kind::Comment, through(2, "*/")),
        ':' if rest.starts_with("::") => (Kind::Punctuation, 2),
        '"' => (Kind::Literal, quoted_length(rest)),
        // A character literal starts with an escape, or has its closing quote after one character. Anything
        // else is a lifetime.
        '\'' if rest.starts_with("'\\") || rest.chars().nth(2) == Some('\'') => {
            (Kind::Literal, quoted_length(rest))
        }
        _ if is_word(first) => {
            let end = rest.find(|character| !is_word(character)).unwrap_or(rest.len());

            // The word may be the prefix of a raw string, such as `r#"..."#`, which ends with a quote and as
            // many `#` as it starts with.
            let quote = rest.len() - rest[end..].trim_start_matches('#').len();
            if matches!(&rest[..end], "r" | "br" | "cr") && rest[quote..].starts_with('"') {
                (Kind::Literal, through(quote + 1, &format!("\"{}", &rest[end..quote])))
            } else {
                (Kind::Word, end)
            }
        }
        _ => (Kind::Punctuation, first.len_utf8()),
    }
}

fn quoted_length(rest: &str) -> usize {
    let bytes = rest.as_bytes();
    let mut at = 1;
    while at < bytes.len() && bytes[at] != bytes[0] {
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    bytes.len().min(at + 1)
}

/// Returns `true` if `tokens` starts with tokens of these texts.
pub fn starts_with(tokens: &[Token<'_>], texts: &[&str]) -> bool {
    tokens.len() >= texts.len() && tokens.iter().zip(texts).all(|(token, text)| token.text == *text)
}

/// Returns the number of tokens up to and including the bracket that closes `tokens[0]`, or 1 if that token
/// opens nothing.
pub fn group_length(tokens: &[Token<'_>]) -> usize {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        if depth <= 0 {
            return index + 1;
        }
    }
    tokens.len()
}

/// A Rust file without its comments and its `#[cfg(test)]` items.
pub struct Code<'a> {
    /// Path relative to the root of the checkout.
    pub path: &'a str,
    /// The remaining tokens.
    pub tokens: Vec<Token<'a>>,
}

/// Returns the Rust code that is not test code. It excludes `tests/` and `examples/` directories, `tests.rs`
/// files, `#[cfg(test)]` items, and the files of `#[cfg(test)]` modules.
pub fn production_code(files: &[SourceFile]) -> Vec<Code<'_>> {
    let is_test_path =
        |path: &str| path.split('/').any(|part| matches!(part, "tests" | "tests.rs" | "examples"));

    let mut code = Vec::new();
    let mut test_modules = Vec::new();
    for file in files.iter().filter(|file| file.is_rust() && !is_test_path(&file.path)) {
        let mut all = tokenize(&file.text);
        all.retain(|token| token.kind != Kind::Comment);

        // Keep the tokens one by one, but skip a test item as a whole. `#[cfg(test)] mod NAME;` also makes
        // the files of that module test code.
        let mut tokens = Vec::new();
        let mut rest = &all[..];
        while let Some(first) = rest.first() {
            let is_test = starts_with(rest, &["#", "[", "cfg", "(", "test"])
                || starts_with(rest, &["#", "[", "cfg", "(", "all", "(", "test"]);
            let (item, after) = rest.split_at(if is_test { item_length(rest) } else { 1 });
            match item {
                _ if !is_test => tokens.push(*first),
                [.., keyword, name, _] if keyword.text == "mod" => {
                    test_modules.push(format!("{}/{}", module_dir(&file.path), name.text));
                }
                _ => {}
            }
            rest = after;
        }

        code.push(Code { path: &file.path, tokens });
    }

    let is_in =
        |path: &str, module: &str| path.strip_prefix(module).is_some_and(|rest| rest.starts_with(['/', '.']));
    code.retain(|file| !test_modules.iter().any(|module| is_in(file.path, module)));
    code
}

/// Returns the directory that holds the files of the modules that `path` declares.
pub fn module_dir(path: &str) -> &str {
    ["/lib.rs", "/main.rs", "/mod.rs", ".rs"].iter().find_map(|end| path.strip_suffix(end)).unwrap_or(path)
}

/// Returns the number of tokens of the item, statement or field that starts at `tokens[0]`.
fn item_length(tokens: &[Token<'_>]) -> usize {
    let mut at = 0;
    let mut angle_depth = 0;

    // Brackets are skipped as a whole. A comma ends a field, but not within generics or a `where` clause. The
    // `>` of `->` closes nothing.
    while let Some(token) = tokens.get(at) {
        let next = at + group_length(&tokens[at..]);
        match token.text {
            ")" | "]" | "}" => return at,
            "{" if tokens.get(next).is_some_and(|token| matches!(token.text, ";" | ",")) => return next + 1,
            "{" | ";" => return next,
            "," if angle_depth == 0 => return next,
            "<" | "where" => angle_depth += 1,
            ">" if angle_depth > 0 && tokens[at - 1].text != "-" => angle_depth -= 1,
            _ => {}
        }
        at = next;
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_markers_in_literals_are_not_comments() {
        let tokens = tokenize("f::<'a>(\"\\\"// a\", '\"', r#\"\"\n// b\"#); // c");
        let of = |kind| tokens.iter().filter(move |token| token.kind == kind);
        assert_eq!(
            of(Kind::Comment).map(|token| (token.text, token.line)).collect::<Vec<_>>(),
            [("// c", 2)]
        );
        assert_eq!(of(Kind::Literal).count(), 3);
    }

    #[test]
    fn test_items_and_test_files_are_not_production_code() {
        let root = "#[cfg(test)] mod kit; #[cfg(test)] use a::{b, c}; #[cfg(test)] fn f<A, B>() {}
            struct S { #[cfg(test)] x: Map<A, B>, y: u8 } #[cfg(test)] mod tests { fn g() {} } mod kitchen;";
        let mut files = vec![SourceFile::new("c/src/lib.rs", root), SourceFile::new("c/src/kitchen.rs", "")];
        for path in ["c/src/kit.rs", "c/src/kit/a.rs", "c/src/a/tests.rs", "c/tests/a.rs", "c/examples/a.rs"]
        {
            files.push(SourceFile::new(path, ""));
        }
        let code = production_code(&files);
        assert_eq!(
            code.iter().map(|file| file.path).collect::<Vec<_>>(),
            ["c/src/lib.rs", "c/src/kitchen.rs"]
        );
        let texts: Vec<&str> = code[0].tokens.iter().map(|token| token.text).collect();
        assert_eq!(texts.join(" "), "struct S { y : u8 } mod kitchen ;");
    }

    #[test]
    fn generated_file_is_recognized_by_its_notice() {
        assert!(is_generated("// Generated by `cargo xtask codegen`: do not edit.\n"));
        assert!(!is_generated("//! The code generator.\n"));
    }
}
