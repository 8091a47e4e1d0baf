//! `cargo xtask tidy`: checks the project's rules that rustfmt and clippy cannot check.

mod comments;
mod json_trees;
mod modules;
mod record_readers;
mod test_executables;
mod text_readers;
mod tuples;

use anyhow::ensure;

use crate::source::SourceFile;
use crate::{configs, dependencies, source};

/// Runs every check and prints all violations. Errors: there is a violation, or a file is unreadable.
pub fn run() -> anyhow::Result<()> {
    let files = source::read_all(&crate::root())?;
    let checks = [
        ("crate dependencies", dependencies::check()?),
        ("config table", configs::check()?),
        ("broker modules", modules::check_broker(&files)),
        ("server modules", modules::check_server(&files)),
        ("test executables", test_executables::check(&files)),
        ("record readers", record_readers::check(&files)),
        ("text readers", text_readers::check(&files)),
        ("JSON trees", json_trees::check(&files)),
        ("tuples", tuples::check(&files)),
        ("comment width", comments::check_width(&files)),
        ("guide", check_guide(&files)),
    ];

    for violation in checks.iter().flat_map(|(_, violations)| violations) {
        println!("{violation}");
    }

    for (name, violations) in &checks {
        match violations.len() {
            0 => println!("ok   {name}"),
            count => println!("FAIL {name}: {count} violations"),
        }
    }

    ensure!(checks.iter().all(|(_, violations)| violations.is_empty()), "tidy failed: fix the lines above");
    Ok(())
}

/// Returns one message for each citation or test command in the guide, whose readers are users.
fn check_guide(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for SourceFile { path, text } in files.iter().filter(|file| file.path.starts_with("docs/guide/")) {
        let found = ["docs/design/", "xtask full", "xtask compat"].into_iter();
        let found = found.filter(|phrase| text.contains(phrase));
        violations.extend(found.map(|phrase| format!("{path}: \"{phrase}\" is for contributors: remove it")));
    }
    violations
}
