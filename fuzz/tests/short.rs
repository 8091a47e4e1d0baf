//! A short run of every target. `cargo xtask fuzz` runs them for longer.

use std::process::Command;

/// The targets whose executions parse whole schemas, which takes milliseconds in a debug build.
const SCHEMA_TARGETS: [&str; 5] =
    ["schema-avro", "schema-json", "schema-protobuf", "schema-descriptor", "schema-api"];

fn fuzz(arguments: &[&str], option: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla-fuzz"));
    let fuzz =
        command.args(arguments).args(SCHEMA_TARGETS.iter().flat_map(|name| [option, name])).output().unwrap();
    assert!(fuzz.status.success(), "{}", String::from_utf8_lossy(&fuzz.stdout));
}

#[test]
fn decoders_survive_mutated_input() {
    // An execution of `amplification` takes far longer. Its unit test is its short run.
    fuzz(&["--executions", "1000", "--skip", "amplification"], "--skip");
}

#[test]
fn schema_parsers_survive_mutated_input() {
    fuzz(&["--executions", "500"], "--target");
}
