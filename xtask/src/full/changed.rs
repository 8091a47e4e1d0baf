//! `cargo xtask full --changed REV`: selects the long suites that cover the files of a diff.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, ensure};

use super::SUITES;

/// The suites of the simulator, without those that only add seeds.
const SIMULATIONS: &str =
    "sim sim-small sim-tiering sim-operator sim-mirror sim-tables sim-combinations sim-load planted-bugs";

/// The suites that run Apache Kafka's own tests.
const KAFKA_TESTS: &str =
    "kafka-tests kafka-tests-security kafka-tests-server kafka-tests-tools kafka-tests-connect";

/// The beginning of a path, and the suites that cover such files. Every matching row applies. `SIMULATIONS`
/// and `KAFKA_TESTS` stand for those constants, and `PYTEST` for all suites of `compat/`.
///
/// A file in the directory of a suite of `compat/` also selects that suite. Such a directory has a row only
/// for the other suites that import from it.
const COVERAGE: &[(&str, &str)] = &[
    ("crates/protocol/", "oracle fuzz bad-input text-matrix instructions"),
    (
        "crates/storage/",
        "SIMULATIONS crashes kill9 power-loss compaction directories tiered instructions fuzz",
    ),
    ("crates/replication/", "SIMULATIONS quorum mixed cluster-faults"),
    ("crates/metadata/", "SIMULATIONS KAFKA_TESTS metadata quorum acls cluster"),
    ("crates/coordinator/", "KAFKA_TESTS sim churn groups transactions share streams connect planted-bugs"),
    (
        "crates/broker/",
        "SIMULATIONS KAFKA_TESTS fuzz isolation power-loss mixed cluster cluster-faults upgrade instructions soak",
    ),
    ("crates/broker/src/shard", "groups transactions share streams tiered usage"),
    ("crates/broker/src/node", "metadata quorum"),
    ("crates/balancer/", "sim sim-operator cluster remedies"),
    ("crates/mirror/", "sim-mirror sim-combinations planted-bugs mirror combinations"),
    ("crates/table/", "sim-tables planted-bugs"),
    ("crates/security/", "security kafka-tests-security kerberos fuzz"),
    ("crates/client/", "first-programs examples kerberos mirror"),
    ("crates/reports/", "remedies console helm roll usage audit"),
    ("crates/config/", "image helm zookeeper"),
    ("crates/migration/", "zookeeper"),
    ("crates/monitor/", "remedies console helm roll usage"),
    ("crates/operations/", "roll zookeeper cluster mirror"),
    ("crates/registry/", "isolation schemas table-schemas fuzz"),
    ("crates/table/", "tables table-schemas"),
    ("crates/console/", "console"),
    ("crates/services/", "isolation remedies console mirror combinations schemas cluster usage audit"),
    ("crates/services/src/tables", "tables"),
    ("crates/server/", "bad-input isolation security cluster-faults tiered dist instructions soak"),
    ("crates/server/src/runtime", "kill9 power-loss"),
    ("crates/server/src/remote_storage", "tables"),
    ("crates/server/src/security", "kafka-tests-security kerberos"),
    ("crates/ottla/", "remedies cluster guide zookeeper dist roll mirror kerberos usage audit"),
    ("crates/sim/", "SIMULATIONS"),
    ("fuzz/", "fuzz"),
    ("compat/conftest.py", "PYTEST"),
    ("compat/requirements.txt", "PYTEST"),
    ("compat/ottla_compat/lib/", "PYTEST"),
    ("compat/clients/", "PYTEST"),
    ("compat/kafka/", "PYTEST"),
    ("compat/pyproject.toml", "PYTEST"),
    ("compat/ottla_compat/tiers.py", "PYTEST"),
    ("compat/ottla_compat/bad_input/", "isolation"),
    ("compat/ottla_compat/cluster_faults/", "upgrade"),
    ("compat/ottla_compat/disk_faults/", "remedies"),
    ("compat/ottla_compat/packaging/", "guide"),
    ("compat/ottla_compat/schemas/generated.py", "table-schemas"),
    ("compat/oracle/", "oracle"),
    ("Cargo.", "instructions dist"),
    (".cargo/config.toml", "instructions dist"),
    ("rust-toolchain.toml", "instructions dist image"),
    ("bench/instructions.tsv", "instructions"),
    (".ci/optimize-core", "sim"),
    ("xtask/src/bench", "instructions"),
    ("xtask/src/churn.rs", "churn"),
    ("xtask/src/crashes.rs", "crashes"),
    ("xtask/src/fuzz.rs", "fuzz"),
    ("xtask/src/optimized.rs", "fuzz planted-bugs"),
    ("xtask/src/sim.rs", "planted-bugs"),
    ("xtask/src/dist", "dist"),
    ("packages/", "dist"),
    ("xtask/src/example", "examples engines"),
    ("Dockerfile", "image helm dist"),
    (".dockerignore", "image"),
    ("deploy/", "image helm dist"),
    (".ci/release", "image helm dist"),
    ("docs/guide/", "guide first-programs"),
    ("examples/", "guide first-programs examples engines"),
];

/// Returns the names of the suites that cover the changes since `revision`, each with the first changed file
/// that selects it. Uncommitted and untracked files count as changes.
///
/// Errors: Git is missing, or does not know `revision`.
pub fn suites_since(revision: &str) -> anyhow::Result<BTreeMap<&'static str, String>> {
    ensure!(!revision.contains(".."), "--changed takes one revision, such as `main`, and not a range");

    // The merge base leaves out what others have added to `revision` since this branch began. Without the
    // detection of renames, a file that has moved counts at both of its paths.
    let diff =
        ["diff", "--name-only", "-z", "--no-renames", "--merge-base", "--end-of-options", revision, "--"];
    let changed = git(&diff).with_context(|| format!("cannot compare the checkout with `{revision}`"))?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;

    let mut selected = BTreeMap::new();
    for path in changed.split_terminator('\0').chain(untracked.split_terminator('\0')) {
        for suite in suites_of(path) {
            selected.entry(suite).or_insert_with(|| path.to_owned());
        }
    }
    Ok(selected)
}

/// Returns the suites that cover a file, whose path is relative to the root of the checkout.
fn suites_of(path: &str) -> Vec<&'static str> {
    let rows = COVERAGE.iter().filter(|(prefix, _)| path.starts_with(prefix));
    let mut names: Vec<_> = rows.flat_map(|(_, words)| words.split(' ')).flat_map(expand).collect();

    for (name, directory) in pytest_directories() {
        if path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/')) {
            names.push(name);
        }
    }
    names
}

/// Returns the suites for which a word of [`COVERAGE`] stands.
fn expand(word: &'static str) -> Vec<&'static str> {
    match word {
        "SIMULATIONS" => SIMULATIONS.split(' ').collect(),
        "KAFKA_TESTS" => KAFKA_TESTS.split(' ').collect(),
        "PYTEST" => pytest_directories().into_iter().map(|(name, _)| name).collect(),
        name => vec![name],
    }
}

/// Returns the name of each suite that runs pytest, with the directory of its tests.
fn pytest_directories() -> Vec<(&'static str, &'static str)> {
    let mut found = Vec::new();
    for suite in SUITES {
        for arguments in suite.commands.iter().filter_map(|command| command.strip_prefix("pytest ")) {
            let directory = arguments.split(' ').next().unwrap_or_default();
            found.push((suite.name, directory));
        }
    }
    found
}

fn git(arguments: &[&str]) -> anyhow::Result<String> {
    let output =
        Command::new("git").args(arguments).current_dir(crate::root()).output().context("cannot run git")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    #[test]
    fn file_selects_the_suites_of_its_row_or_of_its_directory() {
        assert_eq!(suites_of("crates/migration/src/lib.rs"), ["zookeeper"]);
        assert_eq!(suites_of("compat/ottla_compat/cluster_faults/a.py"), ["upgrade", "cluster-faults"]);
        assert_eq!(suites_of("STYLE.md"), [""; 0]);
        assert!(suites_of("crates/storage/src/log.rs").contains(&"sim-operator"));
        assert!(suites_of("compat/ottla_compat/lib/wire.py").contains(&"kill9"));
    }

    #[test]
    fn every_crate_has_a_row() {
        for entry in fs::read_dir(crate::root().join("crates")).unwrap() {
            let path = format!("crates/{}/src/lib.rs", entry.unwrap().file_name().display());
            assert!(!suites_of(&path).is_empty(), "add a row for {path} to COVERAGE");
        }
    }

    /// The suites `sim-long-N` only add seeds to `sim`, and run before a release.
    #[test]
    fn rows_name_exactly_the_existing_suites() {
        let words = COVERAGE.iter().flat_map(|(_, words)| words.split(' '));
        let named: BTreeSet<_> = words.filter(|word| *word != "PYTEST").flat_map(expand).collect();

        let existing = SUITES.iter().map(|suite| suite.name).filter(|name| !name.starts_with("sim-long-"));
        assert_eq!(named, existing.collect());
    }
}
