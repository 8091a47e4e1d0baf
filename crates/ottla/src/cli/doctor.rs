//! The command-line definition of `ottla doctor`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::{Confirmation, OutputOptions};

/// Options of `ottla doctor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Checks the records, and runs the startup of `ottla serve` with all writes kept in memory. Run it as the
broker's user. It reads the same environment variables as `ottla serve`.

Nothing is changed without --repair or --remove-strays. Exits with 1 if a problem is found.
--repair gives corrupt records up. If another replica has them, start the broker instead, which copies them.
The node may be running; a lock or a port that another program holds is a problem.

Examples:
  ottla doctor /var/lib/ottla
  ottla doctor --config server.properties
  ottla doctor --repair /var/lib/ottla
  ottla doctor --quick --json /disk1/kafka-logs /disk2/kafka-logs")]
pub struct DoctorOptions {
    /// All directories of one node [default: those of the configuration, or ./ottla-data]
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub paths: Vec<PathBuf>,
    /// The server.properties file with which the node runs
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// The ID with which the node runs [default: that of the configuration, or of the directories]
    #[arg(long, value_name = "N")]
    pub node_id: Option<i32>,
    /// The cluster to which the directories must belong
    #[arg(long, value_name = "ID")]
    pub cluster_id: Option<String>,
    /// A config with which the node runs; repeatable
    #[arg(long = "set", short = 's', value_name = "KEY=VALUE", value_parser = super::values::node_config)]
    pub set: Vec<String>,
    /// Check only the data that a broker reads at startup, not every record
    #[arg(long)]
    pub quick: bool,
    /// Repair problems where possible; replaced files are kept under another name
    #[arg(long)]
    pub repair: bool,
    /// Delete the stray partition directories that the broker has set aside, including their records
    #[arg(long)]
    pub remove_strays: bool,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
