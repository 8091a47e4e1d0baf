//! The options of `ottla migrate check`.

use clap::Args;

use crate::cli::{ClusterOptions, OutputOptions, ServeOptions};

/// Options of `ottla migrate check`.
#[derive(Debug, Args)]
pub struct CheckOptions {
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// The options with which the node will run.
    #[command(flatten)]
    pub serve: ServeOptions,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
}
