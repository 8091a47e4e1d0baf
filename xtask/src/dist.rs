//! `cargo xtask dist`: the release archive, and the packages for Python and Node.js.
//!
//! The archive has the layout of an installation prefix, so unpacking it into `/usr/local` installs it.

pub mod licenses;
mod packages;

use std::env;
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::optimized;

/// Files of the checkout, and their paths in the archive.
const FILES: &[(&str, &str)] = &[
    ("deploy/systemd/ottla.service", "lib/systemd/system/ottla.service"),
    ("deploy/systemd/ottla.sysusers", "lib/sysusers.d/ottla.conf"),
    ("deploy/systemd/server.properties", "share/ottla/server.properties"),
    ("deploy/systemd/ottla.env", "share/ottla/ottla.env"),
];

/// Files and directories of the checkout that go into [`DOC_DIR`]: the documents, and all that they link to.
const DOCUMENTS: &[&str] = &[
    "LICENSE",
    "README.md",
    "CHANGELOG.md",
    "COMPAT.md",
    "SECURITY.md",
    "docs",
    "deploy",
    "ARCHITECTURE.md",
    "HACKING.md",
    "STYLE.md",
    "Dockerfile",
    "bench/README.md",
    "bench/RESULTS.md",
    "bench/chart.svg",
    "bench/sustained.svg",
    "bench/instructions.tsv",
    "bench/iceberg-sink/order.avsc",
    "compat/README.md",
    "examples",
    "packages",
];
/// The directories that running an example leaves in the checkout.
const BUILD_OUTPUTS: &[&str] = &["target", "__pycache__", "node_modules", ".pytest_cache", ".venv"];
const DOC_DIR: &str = "share/doc/ottla";

/// Each shell, and the path from which it loads completions.
const COMPLETIONS: &[(&str, &str)] = &[
    ("bash", "share/bash-completion/completions/ottla"),
    ("zsh", "share/zsh/site-functions/_ottla"),
    ("fish", "share/fish/vendor_completions.d/ottla.fish"),
];

/// Options of `cargo xtask dist`.
#[derive(clap::Args)]
pub struct Options {
    /// Pack this binary, which must run on this machine (default: the release build).
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Directory for the archive, its checksum and the packages (default: target/dist).
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Build neither the npm package nor the wheel, which needs Python and downloads its build tools.
    #[arg(long)]
    archive_only: bool,
}

/// Writes `ottla-VERSION-ARCH-linux.tar.gz` with its `.sha256` file, the npm package and the wheel. Prints
/// the paths of the archive and the packages, one per line.
///
/// Errors: the build failed, the binary does not run, or `strip`, `readelf`, `tar`, `sha256sum` or Python is
/// missing.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let binary = match &options.binary {
        Some(path) => path::absolute(path).context("invalid --binary")?,
        None => optimized::build_broker("dist")?,
    };
    let version = output_of(Command::new(&binary).arg("--version"))?;
    let version = version.trim().strip_prefix("ottla ").context("the binary is not Ottla")?;

    let name = format!("ottla-{version}-{}-linux", env::consts::ARCH);
    let staging = tempfile::tempdir()?;
    let prefix = staging.path().join(&name);
    stage(&binary, &prefix)?;

    let output = options.output.clone().unwrap_or_else(|| optimized::target_dir().join("dist"));
    let output = path::absolute(output).context("invalid --output")?;
    fs::create_dir_all(&output).with_context(|| format!("cannot create {}", output.display()))?;

    let file_name = format!("{name}.tar.gz");
    let archive = output.join(&file_name);
    create_tarball(staging.path(), &name, &archive)?;
    let checksum = output_of(Command::new("sha256sum").arg(&file_name).current_dir(&output))?;
    write(&output.join(format!("{file_name}.sha256")), checksum)?;
    println!("{}", archive.display());

    if options.archive_only {
        return Ok(());
    }

    let npm_package = packages::build_npm(&prefix, version, &output)?;
    println!("{}", npm_package.display());

    let wheel = packages::build_wheel(&prefix, version, &output)
        .context("cannot build the wheel (--archive-only leaves it out)")?;
    println!("{}", wheel.display());
    Ok(())
}

/// Packs the directory `name` of `parent` into `tarball`, which is an absolute path.
fn create_tarball(parent: &Path, name: &str, tarball: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name"]);
    // The owners and modes must not depend on the builder, because `tar` restores them for root.
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"]);
    tar.arg("--file").arg(tarball).arg(name).current_dir(parent);

    output_of(&mut tar)?;
    Ok(())
}

/// Writes the contents of the archive into `prefix`.
fn stage(binary: &Path, prefix: &Path) -> anyhow::Result<()> {
    let root = crate::root();
    let packed = prefix.join("bin/ottla");
    copy(binary, &packed)?;

    // The release build is stripped already, but `--binary` may name any build.
    output_of(Command::new("strip").arg(&packed))?;

    output_of(Command::new(&packed).arg("man").arg(prefix.join("share/man/man1")))?;
    for (shell, path) in COMPLETIONS {
        write(&prefix.join(path), output_of(Command::new(&packed).args(["completion", shell]))?)?;
    }

    for (source, path) in FILES {
        copy(&root.join(source), &prefix.join(path))?;
    }
    for document in DOCUMENTS {
        copy(&root.join(document), &prefix.join(DOC_DIR).join(document))?;
    }
    write(&prefix.join(DOC_DIR).join("THIRD-PARTY-LICENSES"), licenses::collect()?)
}

/// Copies a file, or a directory with its contents except [`BUILD_OUTPUTS`].
fn copy(source: &Path, target: &Path) -> anyhow::Result<()> {
    if source.is_dir() {
        for entry in fs::read_dir(source)? {
            let name = entry?.file_name();
            if !BUILD_OUTPUTS.iter().any(|output| name == *output) {
                copy(&source.join(&name), &target.join(&name))?;
            }
        }
        return Ok(());
    }

    target.parent().map(fs::create_dir_all).transpose()?;
    fs::copy(source, target).map(drop).with_context(|| format!("cannot copy {}", source.display()))
}

fn write(path: &Path, text: String) -> anyhow::Result<()> {
    path.parent().map(fs::create_dir_all).transpose()?;
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Runs `command`, and returns its standard output. Errors: it is missing, or has failed.
fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output =
        command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program} failed ({})", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
