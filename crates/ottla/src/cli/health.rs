//! The command-line definition of `ottla health`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::{OutputOptions, Seconds};

/// Options of `ottla health`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Exits with 0 if the check passes, and with 1 if it fails or the node does not respond. No login is needed.

Examples:
  ottla health                                 is the local node ready?
  ottla health --wait 1m                       wait until it has started
  ottla health --safe-to-stop --wait 10m && systemctl restart ottla
  ottla health --live --url https://node-1:9404 --tls-ca ottla-ca.pem")]
pub struct HealthOptions {
    /// The node's HTTP listener, as a URL or HOST[:PORT]; --tls-ca and --insecure imply https
    #[arg(long, short, env = "OTTLA_HTTP_URL", default_value = "localhost:9404", value_name = "URL")]
    pub url: String,
    /// Check that no thread is blocked; this also passes during startup and recovery
    #[arg(long, group = "probe")]
    pub live: bool,
    /// Check that the node serves clients [default]
    #[arg(long, group = "probe")]
    pub ready: bool,
    /// Check that the node is ready, and has caught up since its start: it is in its ISRs and in the quorum
    #[arg(long, group = "probe")]
    pub in_sync: bool,
    /// Check that stopping the node keeps all partitions writable and the quorum's majority intact
    #[arg(long, group = "probe")]
    pub safe_to_stop: bool,
    /// Repeat the check until it passes, for at most this time, such as 90s
    #[arg(long, short, value_name = "DURATION")]
    pub wait: Option<Seconds>,
    /// PEM file with the trusted CA certificates [default: those of the system]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_ca: Option<PathBuf>,
    /// Accept any certificate. The check sends no credentials, but its result could be forged
    #[arg(long, short = 'k', conflicts_with = "tls_ca")]
    pub insecure: bool,
    /// Never accepted; it exists for its error message
    #[arg(long = "bootstrap-server", short = 'b', aliases = ["command-config", "profile"], hide = true)]
    #[arg(value_name = "CLUSTER", value_parser = reject_cluster)]
    _cluster: Option<String>,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// A probe must reach one certain node, also while that node serves no clients. A bootstrap list or a profile
/// names any node of a cluster.
fn reject_cluster(_: &str) -> Result<String, &'static str> {
    Err("`ottla health` checks one node through its HTTP port, as in `--url node-1:9404`; `ottla diagnose` \
         checks a cluster, and takes the connection options")
}
