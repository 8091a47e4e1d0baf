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
  ottla health --wait 60                       wait until it has started
  ottla health --safe-to-stop --wait 600 && systemctl restart ottla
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
    /// Repeat the check until it passes, for at most this number of seconds
    #[arg(long, short, value_name = "SECONDS")]
    pub wait: Option<Seconds>,
    /// PEM file with the trusted CA certificates [default: those of the system]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub tls_ca: Option<PathBuf>,
    /// Accept any certificate. The check sends no credentials, but its result could be forged
    #[arg(long, short = 'k', conflicts_with = "tls_ca")]
    pub insecure: bool,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
