//! The allowed dependencies between the project's crates, checked against `cargo metadata`.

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
    ("mirror", "protocol metadata"),
    ("security", ""),
    ("migration", "protocol storage replication metadata broker security config"),
    ("client", "protocol security"),
    ("reports", "protocol metadata client"),
    ("config", "protocol storage replication metadata broker security client"),
    ("monitor", "protocol storage metadata coordinator broker client reports"),
    ("operations", "protocol storage metadata coordinator mirror client reports"),
    ("registry", "protocol metadata security client reports"),
    ("console", "protocol client reports registry"),
    (
        "services",
        "protocol metadata coordinator balancer broker mirror security client reports monitor registry",
    ),
    (
        "server",
        "protocol storage replication metadata broker security client reports config migration monitor registry console services",
    ),
    (
        "ottla",
        "protocol storage metadata balancer broker security client reports config migration registry operations server",
    ),
    ("sim", "CORE balancer broker mirror"),
    ("event-sourcing", "client"),
    ("testing-example", ""),
];

/// The crates for which `CORE` stands in [`ALLOWED`].
const CORE: &str = "protocol storage replication metadata coordinator";

/// Development tools, which may depend on any crate.
const TOOLS: &[&str] = &["xtask", "ottla-fuzz", "ottla-oracle", "ottla-seaweedfs"];

/// Returns one message for each forbidden dependency and each unknown crate. Errors: `cargo metadata` failed.
pub fn check() -> anyhow::Result<Vec<String>> {
    Ok(dependencies()?.iter().flat_map(|(package, used)| violations(package, used)).collect())
}

fn violations(package: &str, used: &[String]) -> Vec<String> {
    match ALLOWED.iter().find(|(name, _)| *name == short_name(package)) {
        None if TOOLS.contains(&package) => Vec::new(),
        None => {
            vec![format!("unknown crate {package}: add it to xtask/src/dependencies.rs and ARCHITECTURE.md")]
        }
        Some((_, allowed)) => used
            .iter()
            .filter(|dependency| {
                !allowed.replace("CORE", CORE).split(' ').any(|it| it == short_name(dependency))
            })
            .map(|dependency| format!("{package} must not depend on {dependency}: move the shared code down"))
            .collect(),
    }
}

fn short_name(package: &str) -> &str {
    package.strip_prefix("ottla-").unwrap_or(package)
}

/// Returns each workspace package with the project's crates that it depends on, without dev-dependencies.
fn dependencies() -> anyhow::Result<Vec<(String, Vec<String>)>> {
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
            (text(&package["name"]), used.filter(|name| name.starts_with("ottla")).collect())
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
}
