//! The options of `ottla diagnose`.

use clap::Args;

use super::{ClusterOptions, OutputOptions};

/// Options of `ottla diagnose`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each finding has its evidence and a remedy. Exits with 1 if a finding is a warning or critical.
Tiered topics are listed with their local size, remote size and upload lag.

Examples:
  ottla diagnose
  ottla diagnose --bootstrap-server node-1:9092 --command-config admin.properties
  ottla diagnose --json | jq -r '.findings[].summary'")]
pub struct DiagnoseOptions {
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
