//! The command-line definition of `ottla log`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

use super::OutputOptions;

/// Arguments of `ottla log`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla log dump ottla-data/orders-0")]
pub struct LogArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: LogCommand,
}

/// Subcommands of `ottla log`.
#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print and verify the files of a partition: .log, .index, .timeindex, .txnindex, .snapshot and
    /// checkpoints.
    #[command(after_help = "\
The output matches Kafka's DumpLogSegments. Exits with 1 if a problem is found.

Examples:
  ottla log dump ottla-data/orders-0
  ottla log dump --records ottla-data/orders-0/00000000000000000000.log
  ottla log dump --verify-only ottla-data/*-[0-9]*")]
    Dump(DumpOptions),
}

/// Options of `ottla log dump`.
#[derive(Clone, Debug, Args)]
pub struct DumpOptions {
    /// Files or partition directories
    #[arg(required = true, value_name = "FILE|DIR", value_hint = ValueHint::AnyPath)]
    pub paths: Vec<PathBuf>,
    /// Print every record, not only the batches
    #[arg(long, short)]
    pub records: bool,
    /// Print only problems
    #[arg(long, conflicts_with = "records")]
    pub verify_only: bool,
    /// Maximum number of bytes to read from each log file, such as 10MiB
    #[arg(long, value_name = "SIZE", value_parser = super::values::size::<u32>)]
    pub max_bytes: Option<u32>,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
