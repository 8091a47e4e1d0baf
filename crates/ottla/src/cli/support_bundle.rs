//! The options of `ottla support-bundle`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::{ClusterOptions, OutputOptions};

/// Options of `ottla support-bundle`.
#[derive(Debug, Args)]
#[command(after_help = "\
The archive has no records and no secrets, but it has the names of hosts, topics, groups and users. Only its
owner can read it. A complete one needs a super user.

If a part cannot be collected, the archive is written without it, its manifest.json states the reason, and the
exit code is 1. An existing file is never overwritten.

Examples:
  ottla support-bundle
  ottla support-bundle incident.tar.gz -b node-1:9092 --command-config admin.properties
  ottla support-bundle --timeout 5s            wait less for nodes that do not respond
  kubectl exec ottla-0 -- ottla support-bundle - > incident.tar.gz")]
pub struct SupportBundleOptions {
    /// The .tar.gz file to create, or - for standard output [default: ottla-support-DATE-TIME.tar.gz]
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
