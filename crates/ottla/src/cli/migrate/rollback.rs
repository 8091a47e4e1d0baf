//! The options of `ottla migrate rollback`.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use ottla_migration::export::KafkaVersion;

use crate::cli::{Confirmation, OutputOptions};

/// Options of `ottla migrate rollback`.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop all nodes, and keep ZooKeeper running. Run the command on every node, in any order, with the file and \
the environment with which the node runs. The last line of the output states what remains; start Kafka only \
when it reports that the rollback is complete. If the command is interrupted, run it again.

Examples:
  ottla migrate rollback --config server.properties --dry-run
  ottla migrate rollback --config server.properties
  ottla migrate rollback --config node-1.properties --config node-2.properties
  ottla migrate rollback --config server.properties --skip-node 3 --accept-warnings")]
pub struct RollbackOptions {
    /// The server.properties file with which the node runs; repeatable for several nodes on this host
    #[arg(long = "config", short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub configs: Vec<PathBuf>,
    /// The same as --config, in the form of kafka-server-start.sh
    #[arg(hide = true, value_name = "FILE")]
    pub config_files: Vec<PathBuf>,
    /// The ZooKeeper ensemble, if the node runs with --zookeeper
    #[arg(long, value_name = "HOST:PORT,...[/CHROOT]")]
    pub zookeeper: Option<String>,
    /// The directory, if the node runs with --data-dir
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// The node's ID, if it runs with --node-id
    #[arg(long, value_name = "N")]
    pub node_id: Option<i32>,
    /// A config with which the node runs; repeatable
    #[arg(long = "set", short = 's', value_name = "KEY=VALUE", value_parser = crate::cli::values::node_config)]
    pub set: Vec<String>,
    /// Complete the rollback without this node, whose disks are lost; repeatable
    #[arg(long = "skip-node", value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    pub skipped_nodes: Vec<i32>,
    /// The Kafka release that will run, such as 3.9; settings that it does not know are left out [default:
    /// 2.4, 2.7, 2.8 or 3.9, according to the znodes]
    #[arg(long, value_name = "VERSION")]
    pub kafka_version: Option<KafkaVersion>,
    /// Continue despite the warnings that --dry-run shows, such as configs that Kafka lacks
    #[arg(long)]
    pub accept_warnings: bool,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
