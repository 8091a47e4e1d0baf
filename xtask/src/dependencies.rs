//! The allowed dependencies between the project's crates, checked against `cargo metadata`.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::Context;
use serde_json::Value;

use crate::root;

/// Each crate of the architecture, and the crates that it may depend on, without the prefix `ottla-`.
const ALLOWED: &[(&str, &str)] = &[
    ("protocol", ""),
    ("storage", "protocol"),
    ("replication", "protocol"),
    ("metadata", "protocol"),
    ("coordinator", "protocol metadata"),
    ("balancer", "protocol metadata"),
    ("broker", "CORE"),
    ("mirror", "protocol metadata coordinator"),
    ("table", "protocol metadata"),
    ("security", "protocol"),
    ("migration", "protocol storage replication metadata broker security config"),
    ("client", "protocol security"),
    ("reports", "protocol metadata security client"),
    ("config", "protocol storage replication metadata broker security client"),
    ("monitor", "protocol storage metadata coordinator broker client reports"),
    ("operations", "protocol storage metadata coordinator mirror client reports"),
    ("registry", "protocol metadata table security client reports"),
    ("console", "protocol client reports registry"),
    (
        "services",
        "protocol metadata coordinator balancer broker mirror table security client reports monitor registry",
    ),
    (
        "server",
        "protocol storage replication metadata broker table security client reports config migration monitor registry console services",
    ),
    (
        "ottla",
        "protocol storage metadata balancer broker security client reports config migration registry operations server",
    ),
    ("sim", "CORE balancer broker mirror table"),
    ("event-sourcing", "client"),
    ("testing-example", ""),
];

/// The crates for which `CORE` stands in [`ALLOWED`].
const CORE: &str = "protocol storage replication metadata coordinator";

/// Crates, and the packages on which they must not depend, not even through another crate of the workspace.
/// This keeps an addition to [`ALLOWED`] from joining the two trunks of the architecture by accident.
const SEPARATE: &[(&str, &str)] = &[
    ("client reports registry mirror table balancer console operations", "broker"),
    ("broker sim", "client"),
    ("services", "console"),
    ("config", "migration object_store zookeeper-client"),
];

/// Development tools, which may depend on any crate.
const TOOLS: &[&str] = &["xtask", "ottla-fuzz", "ottla-oracle", "ottla-seaweedfs"];

/// The direct dependencies of each package of the workspace, without dev-dependencies.
type Graph = BTreeMap<String, Vec<String>>;

/// Returns one message for each forbidden dependency and each unknown crate. Errors: `cargo metadata` failed.
pub fn check() -> anyhow::Result<Vec<String>> {
    let graph = dependencies()?;
    let direct = graph.iter().flat_map(|(package, used)| violations(package, used));
    Ok(direct.chain(indirect_violations(&graph)).collect())
}

fn indirect_violations(graph: &Graph) -> Vec<String> {
    let mut violations = Vec::new();
    for (crates, forbidden) in SEPARATE {
        for name in crates.split(' ') {
            let package = format!("ottla-{name}");
            for path in forbidden.split(' ').filter_map(|target| path_to(graph, &package, target)) {
                violations.push(format!("{path} is not allowed: move the shared code below both ends"));
            }
        }
    }
    violations
}

/// Returns a chain of dependencies, such as `a -> b -> c`, from `package` to the one whose short name is
/// `target`. Cargo rejects cycles, so the search ends.
fn path_to(graph: &Graph, package: &str, target: &str) -> Option<String> {
    if short_name(package) == target {
        return Some(package.to_owned());
    }
    let rest = graph.get(package)?.iter().find_map(|dependency| path_to(graph, dependency, target))?;
    Some(format!("{package} -> {rest}"))
}

fn violations(package: &str, used: &[String]) -> Vec<String> {
    match ALLOWED.iter().find(|(name, _)| *name == short_name(package)) {
        None if TOOLS.contains(&package) => Vec::new(),
        None => {
            vec![format!("unknown crate {package}: add it to xtask/src/dependencies.rs and ARCHITECTURE.md")]
        }
        Some((_, allowed)) => used
            .iter()
            .filter(|dependency| dependency.starts_with("ottla"))
            .filter(|dependency| {
                !allowed.replace("CORE", CORE).split(' ').any(|name| name == short_name(dependency))
            })
            .map(|dependency| format!("{package} must not depend on {dependency}: move the shared code down"))
            .collect(),
    }
}

fn short_name(package: &str) -> &str {
    package.strip_prefix("ottla-").unwrap_or(package)
}

/// Reads the graph from `cargo metadata`, in which a normal dependency has no `kind`.
fn dependencies() -> anyhow::Result<Graph> {
    let output = Command::new("cargo")
        .args(["metadata", "--no-deps", "--format-version", "1"])
        .current_dir(root())
        .output()
        .context("cannot run cargo metadata")?;
    let metadata: Value = serde_json::from_slice(&output.stdout).context("cargo metadata is not JSON")?;

    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let packages = metadata["packages"].as_array().context("cargo metadata names no packages")?;
    Ok(packages
        .iter()
        .map(|package| {
            let used = package["dependencies"].as_array().into_iter().flatten();
            let used = used
                .filter(|dependency| dependency["kind"].is_null())
                .map(|dependency| text(&dependency["name"]));
            (text(&package["name"]), used.collect())
        })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upward_dependency_and_unknown_crate_are_rejected() {
        let used = ["ottla-protocol", "ottla-broker"].map(str::to_owned);
        assert_eq!(violations("ottla-server", &used), [""; 0]);
        assert_eq!(violations("xtask", &used), [""; 0]);
        assert!(violations("ottla-storage", &used)[0].contains("must not depend on ottla-broker"));
        assert!(violations("ottla-new", &[])[0].contains("unknown crate"));
    }

    #[test]
    fn dependency_through_another_crate_is_rejected() {
        let edges = [
            ("ottla-console", "ottla-monitor"),
            ("ottla-monitor", "ottla-broker"),
            ("ottla-config", "object_store"),
        ];
        let graph = Graph::from(edges.map(|(from, to)| (from.to_owned(), vec![to.to_owned()])));

        let violations = indirect_violations(&graph);
        let paths: Vec<_> = violations.iter().filter_map(|text| text.split(" is not").next()).collect();
        assert_eq!(paths, ["ottla-console -> ottla-monitor -> ottla-broker", "ottla-config -> object_store"]);
    }
}
