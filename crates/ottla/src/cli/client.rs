//! The command-line definition of `ottla client`.

use clap::{Args, Subcommand};

use super::{ClusterOptions, OutputOptions};

/// Arguments of `ottla client`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla client list")]
pub struct ClientArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ClientCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla client`.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// List the clients of all brokers, and their failed requests and logins of the last minutes.
    #[command(after_help = "\
A client is the set of connections with one client ID, principal and host. Exits with 1 if a broker does not \
respond.

Examples:
  ottla client list
  ottla client list checkout
  ottla client list --json | jq .errors")]
    List {
        /// Only clients whose ID, principal, host or library contains this text
        #[arg(value_name = "TEXT")]
        filter: Option<String>,
        /// Also list the connections of nodes and consoles
        #[arg(long)]
        internal: bool,
    },
}
