//! `cargo xtask codegen`: generates the Rust code of every message from the schema files.
//!
//! Reads `crates/protocol/schema/*.txt`, and writes `crates/protocol/src/messages/` and the generators of
//! random values. The output is committed, and a test checks that it is up to date.

mod arbitrary;
mod kinds;
mod message;
mod names;
mod schema;
mod types;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};

use schema::Message;

/// Options of `cargo xtask codegen`.
#[derive(clap::Args)]
pub struct Options {
    /// Change nothing; fail if a generated file is out of date.
    #[arg(long)]
    check: bool,
}

const HEADER: &str = "// Generated from crates/protocol/schema by `cargo xtask codegen`: do not edit.\n\n";

/// Writes the generated files, or only compares them with `--check`.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let expected = generate()?;
    let stale = stale_files(&expected)?;
    if options.check {
        ensure!(stale.is_empty(), "generated files are out of date (run `cargo xtask codegen`): {stale:?}");
        return Ok(());
    }

    for path in &stale {
        match expected.get(path) {
            Some(text) => {
                fs::create_dir_all(path.parent().context("a generated file has no parent directory")?)?;
                fs::write(path, text).with_context(|| format!("writing {}", path.display()))?;
            }

            // A stale file that is not expected belongs to a message that no schema has any more.
            None => fs::remove_file(path)?,
        }
    }

    println!("{} files generated, {} changed", expected.len(), stale.len());
    Ok(())
}

fn source_dir() -> PathBuf {
    crate::root().join("crates/protocol/src")
}

/// Parses all schema files, in alphabetical order.
fn read_schemas() -> anyhow::Result<Vec<Message>> {
    let dir = crate::root().join("crates/protocol/schema");
    let mut files = Vec::new();
    for entry in fs::read_dir(&dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "txt") {
            files.push(path);
        }
    }
    files.sort();

    let mut messages = Vec::new();
    for file in files {
        let text = fs::read_to_string(&file)?;
        messages.extend(schema::parse(&text).with_context(|| format!("in {}", file.display()))?);
    }
    Ok(messages)
}

/// Returns the path and formatted text of every generated file.
fn generate() -> anyhow::Result<BTreeMap<PathBuf, String>> {
    let messages = read_schemas()?;
    let mut files = BTreeMap::new();
    for message in &messages {
        files.insert(format!("messages/{}.rs", names::snake(&message.name)), message::module(message)?);
    }

    files.insert("messages.rs".to_owned(), kinds::index(&messages));
    files.insert("messages/request.rs".to_owned(), kinds::requests(&messages));
    files.insert("messages/response.rs".to_owned(), kinds::responses(&messages));
    files.insert("messages/metadata_record.rs".to_owned(), kinds::metadata_records(&messages));
    files.insert("fuzzing/catalog.rs".to_owned(), kinds::catalog(&messages));
    files.insert("fuzzing/arbitrary.rs".to_owned(), arbitrary::module(&messages));

    format_all(&files)
}

/// Runs rustfmt on the files in a temporary directory.
fn format_all(files: &BTreeMap<String, String>) -> anyhow::Result<BTreeMap<PathBuf, String>> {
    let dir = tempfile::tempdir()?;
    let mut paths = Vec::new();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().context("a generated file has no parent directory")?)?;
        fs::write(&path, format!("{HEADER}{text}"))?;
        paths.push(path);
    }

    let output = Command::new("rustfmt")
        .args(["--edition", "2024", "--config-path"])
        .arg(crate::root())
        .args(&paths)
        .output()
        .context("running rustfmt")?;
    ensure!(output.status.success(), "rustfmt: {}", String::from_utf8_lossy(&output.stderr));

    let mut formatted = BTreeMap::new();
    for (name, path) in files.keys().zip(&paths) {
        formatted.insert(source_dir().join(name), fs::read_to_string(path)?);
    }
    Ok(formatted)
}

/// Returns the generated files that are out of date or obsolete.
fn stale_files(expected: &BTreeMap<PathBuf, String>) -> anyhow::Result<Vec<PathBuf>> {
    let mut stale = Vec::new();
    for (path, text) in expected {
        if fs::read_to_string(path).ok().as_ref() != Some(text) {
            stale.push(path.clone());
        }
    }

    for dir in ["messages", "fuzzing"] {
        let Ok(entries) = fs::read_dir(source_dir().join(dir)) else { continue };
        for entry in entries {
            let path = entry?.path();
            let is_generated = fs::read_to_string(&path).is_ok_and(|text| text.starts_with(HEADER));
            if is_generated && !expected.contains_key(&path) {
                stale.push(path);
            }
        }
    }
    Ok(stale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_code_is_up_to_date() {
        let stale = stale_files(&generate().unwrap()).unwrap();
        assert!(stale.is_empty(), "run `cargo xtask codegen`: {stale:?}");
    }
}
