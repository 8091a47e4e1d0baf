//! The command-line definition of `ottla config`.

use clap::{Args, Subcommand};

use super::{OutputOptions, ServeOptions};

/// Arguments of `ottla config`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla config check --config server.properties")]
pub struct ConfigArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ConfigCommand,
}

/// Subcommands of `ottla config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print each effective value with its source, and fail if `ottla serve` would not start.
    ///
    /// Takes the options and the environment variables of `ottla serve`. It opens no listener and changes
    /// nothing, so the node may be running. Secrets are hidden.
    #[command(after_help = "\
Examples:
  ottla config check --config server.properties
  KAFKA_LOG_RETENTION_HOURS=48 ottla config check --all")]
    Check(ConfigCheckOptions),
}

/// Options of `ottla config check`.
#[derive(Clone, Debug, Args)]
pub struct ConfigCheckOptions {
    /// Also print the keys that have Kafka's defaults
    #[arg(long, short = 'a')]
    pub all: bool,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// The options of the node.
    #[command(flatten)]
    pub serve: ServeOptions,
}
