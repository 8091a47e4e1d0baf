//! The command-line definition of `ottla broker`.

use clap::{Args, Subcommand};

use super::{ClusterOptions, Confirmation, KeyValue, OutputOptions};

/// Arguments of `ottla broker`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla broker list
  ottla broker describe 1
  ottla broker alter --all --set log.retention.ms=1d")]
pub struct BrokerArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: BrokerCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla broker`.
#[derive(Debug, Subcommand)]
pub enum BrokerCommand {
    /// List the brokers with their state, size and free space.
    #[command(after_help = "\
Examples:
  ottla broker list
  ottla broker list --json")]
    List,
    /// Show the log directories, configs or log levels of brokers.
    #[command(after_help = "\
The source of a value is, from the highest precedence to the lowest: `broker` (set with `alter ID`), `cluster`
(set with `alter --all`), `static` (set at startup) or `default`. Passwords are never shown.

Examples:
  ottla broker describe 1
  ottla broker describe --config log.retention.ms    one config on every broker, with its documentation
  ottla broker describe --all                        the cluster-wide defaults
  ottla broker describe 1 --log-levels
  ottla broker describe 1 --partitions               the size of each replica")]
    Describe(BrokerDescribeOptions),
    /// Change configs or log levels while the brokers run.
    #[command(after_help = "\
Configs are stored in the cluster's metadata. Log levels last until the broker restarts.

Examples:
  ottla broker alter --all --set log.retention.ms=1d
  ottla broker alter 1 --set log.cleaner.backoff.ms=5s --delete message.max.bytes
  ottla broker alter 1 --log-level debug
  ottla broker alter --all --log-level ottla.storage=trace")]
    Alter(BrokerAlterOptions),
    /// Show how far the running brokers have checked their logs for corruption.
    #[command(after_help = "\
The configs that start with `ottla.scrubber.` turn the scrubber on, and set its interval and its rate.
The last pass is unknown until one has ended. `ottla diagnose` reports the corruption that a pass has found.

Examples:
  ottla broker scrubber
  ottla broker scrubber --json")]
    Scrubber,
}

/// Options of `ottla broker describe`.
#[derive(Debug, Args)]
pub struct BrokerDescribeOptions {
    /// IDs of the brokers [default: every broker]
    #[arg(value_name = "ID")]
    pub ids: Vec<i32>,
    /// Show the cluster-wide defaults, which `alter --all` sets
    #[arg(long, alias = "entity-default")]
    #[arg(conflicts_with_all = ["ids", "all_configs", "config", "log_levels", "partitions"])]
    pub all: bool,
    /// Show all configs, not only those that are set
    #[arg(long)]
    pub all_configs: bool,
    /// Show only this config, with its documentation; repeatable
    #[arg(long, short, value_name = "KEY", conflicts_with = "all_configs")]
    pub config: Vec<String>,
    /// Show the level of each logger instead of the configs
    #[arg(long, conflicts_with_all = ["all_configs", "config"])]
    pub log_levels: bool,
    /// Show the size of each replica instead of the configs
    #[arg(long, conflicts_with_all = ["all_configs", "config", "log_levels"])]
    pub partitions: bool,
}

/// Options of `ottla broker alter`.
#[derive(Debug, Args)]
pub struct BrokerAlterOptions {
    /// ID of the broker
    #[arg(value_name = "ID", required_unless_present = "all")]
    pub id: Option<i32>,
    /// Change the cluster-wide default of a config, or the log level of every running broker
    #[arg(long, alias = "entity-default", conflicts_with = "id")]
    pub all: bool,
    /// Set a config, such as message.max.bytes=8MiB; repeatable
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = super::values::config)]
    pub set: Vec<KeyValue>,
    /// Delete a config that --set has set; repeatable
    #[arg(long, short, value_name = "KEY")]
    pub delete: Vec<String>,
    /// Set the level of a logger, or of the root logger: trace, debug, info, warn, error or fatal; repeatable
    #[arg(long, value_name = "[LOGGER=]LEVEL")]
    pub log_level: Vec<String>,
    /// Let a logger inherit its level again; repeatable
    #[arg(long, value_name = "LOGGER")]
    pub delete_log_level: Vec<String>,
    /// Accept keys that the broker does not know, such as those of a plug-in of Apache Kafka
    #[arg(long)]
    pub allow_unknown: bool,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}
