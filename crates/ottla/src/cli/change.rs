//! The options that all commands which change something have in common.

use clap::Args;

/// The choice between acting, which is the default, and a dry run.
#[derive(Clone, Copy, Debug, Args)]
pub struct Mode {
    /// Print what the command would do, and change nothing
    #[arg(long = "dry-run", alias = "validate-only")]
    pub is_dry_run: bool,
}

/// The options of a command that can lose data or access, and so needs a confirmation on a terminal.
#[derive(Clone, Copy, Debug, Args)]
pub struct Confirmation {
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
    /// Skip the confirmation, which is only requested on a terminal
    #[arg(long = "yes", short = 'y', alias = "execute")]
    pub is_confirmed: bool,
}
