//! The license texts of the third-party code in the binary. `deny.toml` lists the permitted licenses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, ensure};
use serde_json::Value;

use super::output_of;

const INTRODUCTION: &str = "\
Ottla's binary contains the Rust standard library (MIT OR Apache-2.0) and the crates below. Their source code
is unmodified, and available at https://crates.io/crates/NAME/VERSION. The license files of the crates, and of
the C libraries in them, follow the list. Where there is a choice, Ottla uses the permissive license: for
example, it uses zstd under BSD-3-Clause, and not under the GPL.
";

/// Prefixes of the names of license files, in upper case.
const FILE_PREFIXES: &[&str] = &["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE"];

/// Returns the list of the binary's dependencies, followed by each distinct license file in them.
///
/// Errors: Cargo failed, or a crate declares no license.
pub fn collect() -> anyhow::Result<String> {
    // `cargo metadata` unifies the features of the whole workspace, so it would list too many crates.
    let tree = cargo("tree --locked --package ottla --edges normal,no-proc-macro --prefix none")?;
    let linked: BTreeSet<_> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let metadata = cargo("metadata --locked --format-version 1 --filter-platform host-tuple")?;
    let metadata: Value = serde_json::from_str(&metadata).context("cargo metadata is not JSON")?;

    let mut report = format!("{INTRODUCTION}\n");

    // Many crates have the same license text, which is printed once, below the names of all its files.
    let mut files_by_text = BTreeMap::<String, Vec<String>>::new();
    for package in metadata["packages"].as_array().context("cargo metadata names no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        // `cargo tree` adds the path to a crate of the workspace, so those do not match.
        let name = format!("{} v{}", field("name"), field("version"));
        if !linked.contains(name.as_str()) {
            continue;
        }

        ensure!(!field("license").is_empty(), "{name} declares no license");
        let dir = Path::new(field("manifest_path")).parent().context("a manifest has no directory")?;
        let files = license_files(dir)?;
        writeln!(report, "{name}: {}", field("license"))?;
        if files.is_empty() {
            writeln!(report, "    has no license file; authors: {}", package["authors"])?;
        }

        for path in files {
            let text = String::from_utf8_lossy(&fs::read(&path)?).trim_end().replace("\r\n", "\n");
            let source = format!("{name}: {}", path.strip_prefix(dir)?.display());
            files_by_text.entry(text).or_default().push(source);
        }
    }

    let mut texts: Vec<_> = files_by_text.iter().map(|(text, sources)| (sources.join("\n"), text)).collect();
    texts.sort();
    let rule = "=".repeat(80);
    for (sources, text) in texts {
        writeln!(report, "\n{rule}\n{sources}\n{rule}\n\n{text}")?;
    }
    Ok(report)
}

/// Returns the license files at any depth, because a `-sys` crate has those of its C library in a
/// subdirectory.
fn license_files(dir: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            files.extend(license_files(&entry.path())?);
        } else if FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS") {
            files.insert(entry.path());
        }
    }
    Ok(files)
}

fn cargo(arguments: &str) -> anyhow::Result<String> {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    output_of(cargo.args(arguments.split(' ')).args(["--color", "never"]).current_dir(crate::root()))
}
