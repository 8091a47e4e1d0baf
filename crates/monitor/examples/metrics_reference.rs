//! Generates docs/reference/metrics.md from the metric table. `cargo xtask docs` runs it.

const PAGE: &str = "docs/reference/metrics.md";

fn main() -> Result<(), String> {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(PAGE);
    let written = std::fs::write(path, ottla_monitor::metrics::metrics_reference());
    written.map_err(|error| format!("cannot write {PAGE}: {error}"))?;
    println!("{PAGE}");
    Ok(())
}
