//! The options of `ottla usage`.

use clap::{Args, ValueEnum};

use super::{ClusterOptions, OutputOptions, Span};

/// Options of `ottla usage`.
#[derive(Debug, Args)]
#[command(after_help = "\
IN and OUT are the bytes that clients have written and read, counted by whole days in UTC. STORED is the \
current size of all replicas and remote segments, divided among each topic's writers by their shares.
It needs DESCRIBE on the cluster, and counts the topics that you may describe.

Examples:
  ottla usage
  ottla usage --by topic --since 7d
  ottla usage --by principal --since 30d --json")]
pub struct UsageOptions {
    /// The key of the totals
    #[arg(long, value_enum, default_value = "principal", value_name = "KEY")]
    pub by: UsageGrouping,
    /// Length of the period, which ends now
    #[arg(long, default_value = "30d", value_name = "DURATION")]
    pub since: Span,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// The key by which `ottla usage` adds up bytes.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum UsageGrouping {
    /// One row for each user
    #[value(alias = "user")]
    Principal,
    /// One row for each topic
    Topic,
}
