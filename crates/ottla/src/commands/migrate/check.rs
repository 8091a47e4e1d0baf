//! `ottla migrate check`: the report on whether a Kafka cluster can move to Ottla.

use std::process::ExitCode;

use ottla_server::Configuration;

use crate::cli::migrate::check::CheckOptions;

/// Runs `ottla migrate check`.
pub fn run(options: CheckOptions) -> anyhow::Result<ExitCode> {
    Configuration::load(&options.serve.into_options())?.check()?;
    Ok(ExitCode::SUCCESS)
}
