//! `cargo xtask scripts`: lints all new Python and JavaScript, and checks the types of what is not a test.
//!
//! A file is new unless `xtask/scripts/older-files.txt` lists it. That directory also has the tools' configs.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{python, root, source};

const OLDER_FILES: &str = include_str!("../scripts/older-files.txt");
const PYTHON: &[&str] = &[".py"];
const JAVASCRIPT: &[&str] = &[".js", ".mjs", ".cjs"];

const MYPY: &str = "--config-file xtask/scripts/mypy.ini";
const ESLINT: &str = "--config xtask/scripts/eslint.config.mjs --max-warnings 0";
const TSC: &str = "--noEmit --pretty false --allowJs --checkJs --strict --skipLibCheck --module nodenext \
                   --target es2022 --typeRoots xtask/scripts/node_modules/@types --types node";

/// Runs ruff, mypy, ESLint and tsc. Errors: a tool cannot be installed, or has found a problem.
pub fn run() -> anyhow::Result<()> {
    let python_bin = python::install("pytest", &root().join("compat/requirements.txt"))?;
    let mut npm = Command::new("npm");
    npm.args(["ci", "--silent", "--no-audit", "--no-fund"]).current_dir(root().join("xtask/scripts"));
    ensure!(npm.status().context("cannot run npm")?.success(), "cannot install ESLint and TypeScript");
    let node_bin = root().join("xtask/scripts/node_modules/.bin");

    let python_files = new_files(PYTHON)?;
    let javascript_files = new_files(JAVASCRIPT)?;
    let results = [
        check(&python_bin.join("ruff"), "check --no-cache", &python_files)?,
        check(&python_bin.join("ruff"), "format --check --no-cache", &python_files)?,
        check(&python_bin.join("mypy"), MYPY, &without_tests(&python_files))?,
        check(&node_bin.join("eslint"), ESLINT, &javascript_files)?,
        check(&node_bin.join("tsc"), TSC, &without_tests(&javascript_files))?,
    ];

    ensure!(results.iter().all(|has_passed| *has_passed), "a check has failed: fix the lines above");
    Ok(())
}

/// Runs `program` on `files`, and prints its output. Returns `true` if it has found no problem in a new file.
fn check(program: &Path, options: &str, files: &[String]) -> anyhow::Result<bool> {
    // Without a file, each tool would check the whole directory.
    if files.is_empty() {
        return Ok(true);
    }

    let output = Command::new(program).args(options.split(' ')).args(files).current_dir(root()).output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let lines = without_older_files(&text);
    let has_passed = output.status.success() || (!text.is_empty() && lines.is_empty());

    let name = program.file_name().unwrap_or_default().display();
    if has_passed {
        println!("ok   {name}: {} files", files.len());
    } else {
        println!("{}\n{}FAIL {name}", lines.join("\n"), String::from_utf8_lossy(&output.stderr));
    }
    Ok(has_passed)
}

/// Removes tsc's errors in older files, which it checks whenever a new file imports them. An error starts
/// with `PATH(LINE,COLUMN)`, and its further lines are indented.
fn without_older_files(output: &str) -> Vec<&str> {
    let mut is_kept = true;
    let lines = output.lines().filter(|line| {
        if !line.starts_with(' ') {
            is_kept = !line.split_once('(').is_some_and(|(path, _)| is_older(path));
        }
        is_kept
    });
    lines.collect()
}

fn new_files(extensions: &[&str]) -> anyhow::Result<Vec<String>> {
    let files = source::read_ending_with(&root(), extensions)?;
    Ok(files.into_iter().map(|file| file.path).filter(|path| !is_older(path)).collect())
}

fn is_older(path: &str) -> bool {
    OLDER_FILES.lines().any(|line| line == path)
}

fn without_tests(files: &[String]) -> Vec<String> {
    let is_test = |part: &str| {
        ["test", "tests", "conftest.py"].contains(&part)
            || part.starts_with("test_")
            || part.contains(".test.")
    };
    files.iter().filter(|path| !path.split('/').any(is_test)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_older_file_exists() {
        // A new file could otherwise take the name of a deleted one, and escape the checks.
        let missing: Vec<_> =
            OLDER_FILES.lines().skip(1).filter(|path| !root().join(path).is_file()).collect();
        assert_eq!(missing, [""; 0], "remove these from xtask/scripts/older-files.txt");
    }

    #[test]
    fn helpers_of_tests_count_as_source() {
        let files = ["a/test_b.py", "a/conftest.py", "a/b.test.js", "tests/b.js", "kafka_tests/workers.py"];
        assert_eq!(without_tests(&files.map(String::from)), ["kafka_tests/workers.py"]);
    }

    #[test]
    fn only_errors_in_older_files_are_removed() {
        let old = "crates/console/assets/records.js(1,2): error\n  its detail\n";
        let output = format!("{old}new.js(1,2): error\n  more\n{old}error TS5023: unknown option\n");
        assert_eq!(
            without_older_files(&output),
            ["new.js(1,2): error", "  more", "error TS5023: unknown option"]
        );
    }
}
