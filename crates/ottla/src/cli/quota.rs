//! The command-line definition of `ottla quota`.

use clap::{Args, Subcommand, ValueEnum};

use super::{ByteRate, ClusterOptions, Mode, OutputOptions};

/// Arguments of `ottla quota`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla quota set --user alice --produce 10MiB
  ottla quota list")]
pub struct QuotaArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: QuotaCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla quota`.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Set quotas, which apply on each broker separately.
    #[command(after_help = "\
The most specific quota applies: user and client ID, then user, then client ID. A client chooses its ID
freely, so only a user's quota limits a hostile client.

Examples:
  ottla quota set --user alice --produce 10MiB --fetch 50MiB
  ottla quota set --default-user --request-percentage 50
  ottla quota set --ip 10.0.0.7 --connections 20")]
    Set {
        /// The clients.
        #[command(flatten)]
        entity: EntityOptions,
        /// The limits.
        #[command(flatten)]
        limits: LimitOptions,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// List the quotas.
    #[command(after_help = "\
Examples:
  ottla quota list
  ottla quota list --json")]
    List,
    /// Delete quotas.
    #[command(after_help = "\
Examples:
  ottla quota delete --user alice
  ottla quota delete --user alice --client importer produce")]
    Delete {
        /// The clients.
        #[command(flatten)]
        entity: EntityOptions,
        /// The quotas to delete [default: all]
        #[arg(value_enum, value_name = "QUOTA")]
        kinds: Vec<QuotaKind>,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
}

/// Options that select the clients of a quota.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct EntityOptions {
    /// A user name, without `User:`
    #[arg(long, short, value_name = "NAME")]
    pub user: Option<String>,
    /// Each user without a quota of its own
    #[arg(long, conflicts_with = "user")]
    pub default_user: bool,
    /// A client ID
    #[arg(long, short, value_name = "ID")]
    pub client: Option<String>,
    /// Each client ID without a quota of its own
    #[arg(long, conflicts_with = "client")]
    pub default_client: bool,
    /// An IP address
    #[arg(long, value_name = "IP", conflicts_with_all = ["user", "default_user", "client", "default_client"])]
    pub ip: Option<String>,
    /// Each IP address without a quota of its own
    #[arg(long, conflicts_with_all = ["ip", "user", "default_user", "client", "default_client"])]
    pub default_ip: bool,
}

/// Options that set the values of quotas.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct LimitOptions {
    /// Produced bytes per second, such as 10MiB (producer_byte_rate)
    #[arg(long, value_name = "RATE")]
    pub produce: Option<ByteRate>,
    /// Fetched bytes per second (consumer_byte_rate)
    #[arg(long, value_name = "RATE")]
    pub fetch: Option<ByteRate>,
    /// Request handling time, where 100 is one thread (request_percentage)
    #[arg(long, value_name = "PERCENT")]
    pub request_percentage: Option<f64>,
    /// Created and deleted partitions per second (controller_mutation_rate)
    #[arg(long, value_name = "N")]
    pub mutations: Option<f64>,
    /// New connections per second of an IP address (connection_creation_rate)
    #[arg(long, value_name = "N")]
    pub connections: Option<u32>,
}

/// A kind of quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum QuotaKind {
    /// Produced bytes.
    Produce,
    /// Fetched bytes.
    Fetch,
    /// Request handling time.
    RequestPercentage,
    /// Created and deleted partitions.
    Mutations,
    /// New connections.
    Connections,
}

impl QuotaKind {
    /// Returns Kafka's key for the quota.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
        }
    }
}
