//! `cargo xtask lines`: counts the hand-written Rust lines that are not comments, blank lines or test code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::source::{self, SourceFile};

/// Options of `cargo xtask lines`.
#[derive(clap::Args)]
pub struct Options {
    /// Count another checkout, for example of an older commit.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
}

/// Prints the count of each crate and the total. Errors: a file is unreadable.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let files = source::read_all(&options.root.clone().unwrap_or_else(crate::root))?;
    let counts = count(&files);
    for (name, lines) in &counts {
        println!("{lines:>7} {name}");
    }
    println!("{:>7} total", counts.values().sum::<usize>());
    Ok(())
}

/// Returns the number of code lines, keyed by the crate's directory.
fn count(files: &[SourceFile]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for file in source::production_code(files) {
        let mut lines = BTreeSet::new();
        for token in &file.tokens {
            // A string literal can span several lines.
            let parts = token.text.lines().zip(token.line..);
            lines.extend(parts.filter(|(part, _)| !part.trim().is_empty()).map(|(_, line)| line));
        }

        let name = file.path.split_once("/src/").map_or(file.path, |(name, _)| name);
        *counts.entry(name).or_default() += lines.len();
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_blank_lines_and_tests_are_not_counted() {
        let text = "//! A.\n\nconst A: &str = \"\n// b\n\"; // c\n#[cfg(test)]\nmod tests {\n}\n";
        let paths = ["crates/a/src/lib.rs", "crates/a/src/b.rs", "crates/a/tests/c.rs", "xtask/src/main.rs"];
        let files = paths.map(|path| SourceFile::new(path, text));
        assert_eq!(count(&files), BTreeMap::from([("crates/a", 6), ("xtask", 3)]));
    }
}
