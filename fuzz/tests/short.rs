//! A short look at every target; `cargo xtask fuzz` takes longer ones.

use std::process::Command;

#[test]
fn no_bytes_break_a_decoder() {
    // An execution of `amplification` takes far longer. Its unit test is its short run.
    let arguments = ["--executions", "5000", "--skip", "amplification"];
    let fuzz = Command::new(env!("CARGO_BIN_EXE_ottla-fuzz")).args(arguments).output().unwrap();
    assert!(fuzz.status.success(), "{}", String::from_utf8_lossy(&fuzz.stdout));
}
