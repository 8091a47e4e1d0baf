//! Checks that each crate has at most one test executable, because each is compiled and linked separately.

use std::collections::BTreeMap;

use crate::source::SourceFile;

/// Returns one message for each test executable of a crate after its first.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut first = BTreeMap::new();
    let mut violations = Vec::new();
    for path in files.iter().map(|file| file.path.as_str()).filter(|path| path.ends_with(".rs")) {
        let parts: Vec<_> = path.split('/').collect();
        if let ["crates", name, "tests", _] | ["crates", name, "tests", _, "main.rs"] = parts[..] {
            let other = *first.entry(name).or_insert(path);
            if other != path {
                violations
                    .push(format!("{path}:1: a crate has one test executable: merge this with {other}"));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_executable_of_a_crate_is_reported() {
        let paths = ["a/tests/a/main.rs", "a/tests/a/module.rs", "a/tests/other.rs", "b/tests/b.rs"];
        let files = paths.map(|path| SourceFile::new(format!("crates/{path}"), ""));
        let expected = "crates/a/tests/other.rs:1: a crate has one test executable: merge this with \
                        crates/a/tests/a/main.rs";
        assert_eq!(check(&files), [expected]);
    }
}
