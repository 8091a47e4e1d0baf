//! Lets the linker discard the remaining unwind tables of a release (docs/design/structure.md#build-time).

use std::env;
use std::path::Path;

/// The linker script, relative to this package.
const SCRIPT: &str = "discard-unwind-tables.ld";

fn main() {
    println!("cargo::rerun-if-changed={SCRIPT}");
    let variable = |name| env::var(name).unwrap_or_default();
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");

    // A build script cannot read the setting `panic`. The optimized profiles without debug information abort.
    let aborts = variable("PROFILE") == "release" && variable("DEBUG") == "false";
    // With this flag of `.cargo/config.toml`, the tables are too incomplete for a backtrace anyway.
    let are_incomplete = flags.contains("force-unwind-tables=no");
    // Other linkers, such as mold, reject the script.
    let has_default_linker = variable("RUSTC_LINKER").is_empty()
        && !["-fuse-ld", "--ld-path", "linker"].iter().any(|option| flags.contains(option));

    if aborts && are_incomplete && has_default_linker {
        let script = Path::new(&variable("CARGO_MANIFEST_DIR")).join(SCRIPT);
        println!("cargo::rustc-link-arg-bins=-T{}", script.display());
    }
}
