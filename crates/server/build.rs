//! Rejects unsupported targets with one message. Otherwise the build would fail much later, with errors about
//! missing system calls in `ottla-storage`.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    let has = |name: &str, value: &str| env::var(name).is_ok_and(|actual| actual == value);
    if !has("CARGO_CFG_TARGET_OS", "linux") || !has("CARGO_CFG_TARGET_POINTER_WIDTH", "64") {
        println!(
            "cargo::error=Ottla runs only on 64-bit Linux. On macOS or Windows, use a container, a virtual \
             machine or WSL 2: see docs/guide/install.md"
        );
    }
}
