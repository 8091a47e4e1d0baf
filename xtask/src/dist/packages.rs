//! The wheel and the npm package, which give tests a broker. Their sources are in `packages/`.
//!
//! Both take the binary and the licenses from the contents of the release archive.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, ensure};

use super::{DOC_DIR, copy, create_tarball, output_of, write};
use crate::{python, root};

/// The version in the manifests of the checkout, with its quotes.
const VERSION_PLACEHOLDER: &str = "\"0.0.0\"";

/// Writes `ottla-VERSION-py3-none-PLATFORM.whl` into `output`, and returns its path. `prefix` has the
/// contents of the release archive.
///
/// Errors: Python or `readelf` is missing, the build tools cannot be installed, or Python does not accept
/// `version`.
pub fn build_wheel(prefix: &Path, version: &str, output: &Path) -> anyhow::Result<PathBuf> {
    let staging = tempfile::tempdir()?;
    let project = staging.path();
    let binary = prefix.join("bin/ottla");

    copy(&root().join("packages/python"), project)?;
    copy(&root().join("packages/supervise"), &project.join("ottla/supervise"))?;
    copy(&binary, &project.join("ottla/ottla"))?;
    copy_licenses(prefix, project)?;
    set_version(&project.join("pyproject.toml"), version)?;

    let tools = python::install("wheel", &project.join("build-requirements.txt"))?;
    output_of(Command::new(tools.join("python")).args(["-m", "flit_core.wheel"]).current_dir(project))?;
    let built = fs::read_dir(project.join("dist"))?.next().context("Flit has built no wheel")??.path();

    // Flit marks every wheel as suitable for any platform. `wheel tags` writes a copy with another tag beside
    // it, and prints the name of that copy.
    let mut retag = Command::new(tools.join("wheel"));
    retag.args(["tags", "--platform-tag", &platform_tag(&binary)?]).arg(&built);
    let printed = output_of(&mut retag)?;
    let file_name = printed.trim();

    let wheel = output.join(file_name);
    copy(&built.with_file_name(file_name), &wheel)?;
    Ok(wheel)
}

/// Writes `ottla-npm-VERSION-ARCH.tgz` into `output`, and returns its path. `prefix` has the contents of the
/// release archive.
///
/// Errors: `tar` is missing, or a file cannot be written.
pub fn build_npm(prefix: &Path, version: &str, output: &Path) -> anyhow::Result<PathBuf> {
    // An npm package is a tarball of the directory `package`, so building it does not need Node.js.
    let staging = tempfile::tempdir()?;
    let package = staging.path().join("package");
    let architecture = env::consts::ARCH;

    copy(&root().join("packages/npm"), &package)?;
    copy(&root().join("packages/supervise"), &package.join("supervise"))?;
    copy(&prefix.join("bin/ottla"), &package.join(format!("bin/{architecture}/ottla")))?;
    copy_licenses(prefix, &package)?;
    set_version(&package.join("package.json"), version)?;

    let tarball = output.join(format!("ottla-npm-{version}-{architecture}.tgz"));
    create_tarball(staging.path(), "package", &tarball)?;
    Ok(tarball)
}

fn copy_licenses(prefix: &Path, package: &Path) -> anyhow::Result<()> {
    for name in ["LICENSE", "THIRD-PARTY-LICENSES"] {
        copy(&prefix.join(DOC_DIR).join(name), &package.join(name))?;
    }
    Ok(())
}

fn set_version(manifest: &Path, version: &str) -> anyhow::Result<()> {
    let text = fs::read_to_string(manifest)?;
    ensure!(text.contains(VERSION_PLACEHOLDER), "{} lacks {VERSION_PLACEHOLDER}", manifest.display());

    write(manifest, text.replacen(VERSION_PLACEHOLDER, &format!("\"{version}\""), 1))
}

/// Returns the tag of the systems that can run `binary`. For example, `manylinux_2_34_x86_64` stands for
/// Linux on x86-64 with glibc 2.34 or newer.
///
/// Source: PEP 600.
fn platform_tag(binary: &Path) -> anyhow::Result<String> {
    let symbol_versions = output_of(Command::new("readelf").arg("--version-info").arg(binary))?;
    let minor = required_glibc_minor(&symbol_versions).context("the binary is not linked with glibc")?;

    Ok(format!("manylinux_2_{minor}_{}", env::consts::ARCH))
}

/// Returns the highest `N` of the words `GLIBC_2.N` and `GLIBC_2.N.M` in the output of `readelf`.
fn required_glibc_minor(symbol_versions: &str) -> Option<u32> {
    let versions = symbol_versions.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_2."));
    versions.filter_map(|version| version.split('.').next()?.parse().ok()).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_glibc_is_the_numerically_highest_version() {
        let text = "Name: GLIBC_2.9  Name: GLIBC_2.34  Name: GLIBC_2.2.5  Name: GCC_4.2.0";
        assert_eq!(required_glibc_minor(text), Some(34));
        assert_eq!(required_glibc_minor("No version information found in this file."), None);
    }
}
