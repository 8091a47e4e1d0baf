//! A short run of every target. `cargo xtask fuzz` runs them for longer.

use std::process::Command;

#[test]
fn decoders_survive_mutated_input() {
    // An execution of `amplification` takes far longer. Its unit test is its short run.
    let arguments = ["--executions", "5000", "--skip", "amplification"];
    let fuzz = Command::new(env!("CARGO_BIN_EXE_ottla-fuzz")).args(arguments).output().unwrap();
    assert!(fuzz.status.success(), "{}", String::from_utf8_lossy(&fuzz.stdout));
}
