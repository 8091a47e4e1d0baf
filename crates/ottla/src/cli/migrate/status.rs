//! The options of `ottla migrate status`.

use clap::Args;

use crate::cli::{ClusterOptions, OutputOptions};

/// Options of `ottla migrate status`.
#[derive(Debug, Args)]
pub struct StatusOptions {
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
}
