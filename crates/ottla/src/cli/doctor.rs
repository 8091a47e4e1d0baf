//! The command-line definition of `ottla doctor`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::{Mode, OutputOptions};

/// Options of `ottla doctor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Nothing is changed without --repair or --remove-strays. Exits with 1 if a problem is found.

Examples:
  ottla doctor /var/lib/ottla
  ottla doctor --repair /var/lib/ottla
  ottla doctor --quick --json /disk1/kafka-logs /disk2/kafka-logs")]
pub struct DoctorOptions {
    /// The log directories of one broker
    #[arg(default_value = "ottla-data", value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub paths: Vec<PathBuf>,
    /// Check only the data that a broker reads at startup, not every record
    #[arg(long)]
    pub quick: bool,
    /// Repair problems where possible; replaced files are kept under another name
    #[arg(long)]
    pub repair: bool,
    /// Delete the stray partition directories that earlier startups set aside, including their records
    #[arg(long)]
    pub remove_strays: bool,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
