//! The installation of SeaweedFS from conda-forge.
//!
//! The package holds one static executable. On x86-64 it is downloaded directly, so that `cargo xtask check`
//! needs no package manager. On other CPUs, micromamba selects the build.

use std::env;
use std::fmt::Write;
use std::fs::{self, File};
use std::io::{self, Cursor};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};

const VERSION: &str = "4.18";
const X86_64_BUILD: &str = "hfc2019e_0";
const X86_64_SHA256: &str = "9267bfd6eaa3b3c0fd8278f28cca98b8f63c8593b1ab02b309aad26043445288";

/// Returns the path of the server's executable, and installs it if necessary.
pub(crate) fn executable() -> anyhow::Result<PathBuf> {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(".cache");
    let cache = std::path::absolute(env::var_os("OTTLA_CACHE").map_or_else(default, PathBuf::from))?;
    fs::create_dir_all(&cache)?;
    let lock = File::create(cache.join("seaweedfs.lock"))?;
    lock.lock()?;
    let prefix = cache.join(format!("seaweedfs-{VERSION}"));
    if !prefix.join(".complete").exists() {
        // An interrupted installation leaves a directory that micromamba does not accept.
        let _ = fs::remove_dir_all(&prefix);
        let installed =
            if cfg!(target_arch = "x86_64") { download(&prefix) } else { run_micromamba(&prefix) };
        installed.context("cannot install SeaweedFS, the S3 server of the tests")?;
        File::create(prefix.join(".complete"))?;
    }
    Ok(prefix.join("bin/weed"))
}

fn download(prefix: &Path) -> anyhow::Result<()> {
    let name = format!("seaweedfs-{VERSION}-{X86_64_BUILD}");
    let url = format!("https://conda.anaconda.org/conda-forge/linux-64/{name}.conda");
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--silent", "--show-error", "--location", "--retry", "3", &url]);
    let output = curl.stderr(Stdio::inherit()).output().context("cannot run curl: install it")?;
    ensure!(output.status.success(), "cannot download {url}");
    let mut digest = String::new();
    Sha256::digest(&output.stdout).iter().try_for_each(|byte| write!(digest, "{byte:02x}"))?;
    ensure!(digest == X86_64_SHA256, "{url} has the SHA-256 {digest}, and not {X86_64_SHA256}");
    let mut package = zip::ZipArchive::new(Cursor::new(output.stdout))?;
    let files = zstd::Decoder::new(package.by_name(&format!("pkg-{name}.tar.zst"))?)?;
    Ok(tar::Archive::new(files).unpack(prefix)?)
}

fn run_micromamba(prefix: &Path) -> anyhow::Result<()> {
    let mut command = Command::new("micromamba");
    command.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    command.arg("--prefix").arg(prefix).arg(format!("seaweedfs={VERSION}")).stdout(io::stderr());
    let status =
        command.status().context("cannot run micromamba: install it (https://mamba.readthedocs.io)")?;
    ensure!(status.success(), "micromamba failed");
    Ok(())
}
