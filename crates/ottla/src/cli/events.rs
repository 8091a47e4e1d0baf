//! The options of `ottla events`.

use clap::{Args, ValueEnum};

use super::{ClusterOptions, OutputOptions, Seconds};

/// Options of `ottla events`.
#[derive(Debug, Args)]
#[command(after_help = "\
Prints the newest event last. A line that has repeated appears once, with its count. Each broker keeps a few
hundred lines in memory. Exits with 1 if a broker does not respond.

Examples:
  ottla events
  ottla events --level warn --since 10m
  ottla events orders --json")]
pub struct EventsOptions {
    /// Only events whose message or fields contain this text
    #[arg(value_name = "TEXT")]
    pub filter: Option<String>,
    /// The lowest level to show
    #[arg(long, value_name = "LEVEL", default_value = "info", ignore_case = true)]
    pub level: EventLevel,
    /// Only events that are at most this old
    #[arg(long, value_name = "DURATION")]
    pub since: Option<Seconds>,
    /// Maximum number of events
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub limit: usize,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// The level of an event.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum EventLevel {
    /// All events
    Info,
    /// Warnings and errors
    Warn,
    /// Only errors
    Error,
}
