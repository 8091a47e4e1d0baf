//! The command-line definition of `ottla serve`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, ValueHint};

/// Options of `ottla serve`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = "\
Precedence, from lowest to highest: Kafka's defaults, the config file, the options above, --set.

Examples:
  ottla serve
  ottla serve --data-dir /var/lib/ottla --listen 0.0.0.0:9092 --set log.retention.hours=48
  ottla serve --listen 0.0.0.0:9092 --join node-1:9092,node-2:9092,node-3:9092
  ottla serve --secure --listen node-1:9092
  ottla serve --secure --listen node-2:9092 --join node-1:9094 --join-file ottla-join.pem
  ottla serve --config server.properties")]
pub struct ServeOptions {
    /// Directory for the partition logs and the metadata log [default: ./ottla-data]
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// Address that clients connect to; port 0 selects a free port [default: localhost:9092]
    #[arg(long, short = 'l', value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Address that other controllers and brokers connect to
    #[arg(long, value_name = "HOST:PORT")]
    pub controller_listen: Option<String>,
    /// Address of the console, the metrics and the health probes; empty disables them [default:
    /// localhost:9404, or a free port if that one is taken]
    #[arg(long, value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// ID of this node in its cluster [default: 1, or the next free ID with --join]
    #[arg(long, value_name = "N")]
    pub node_id: Option<i32>,
    /// Join the cluster of these seed nodes; if all of them are new, they form a cluster. The list may
    /// include this node. A secured seed is named by its inter-broker listener
    #[arg(long, short = 'j', value_name = "HOST:PORT,...", conflicts_with = "config")]
    pub join: Option<String>,
    /// On an empty directory: require TLS, a password and ACLs, and create a CA and an admin user. The node
    /// then stays secure. Other nodes connect to the two ports after the clients' port
    #[arg(long, conflicts_with = "config")]
    pub secure: bool,
    /// A copy of ottla-join.pem from a node of the secure cluster to join; implies --secure
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, requires = "join")]
    pub join_file: Option<PathBuf>,
    /// Kafka release that selects the feature levels of a new cluster, such as 4.4; `ottla cluster upgrade`
    /// changes those of an existing one [default: 4.3]
    #[arg(long, short = 'r', value_name = "VERSION")]
    pub release_version: Option<String>,
    /// A server.properties file with Kafka's config keys
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Set a config, such as log.retention.hours=48; repeatable
    #[arg(long = "set", short = 's', value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Lowest level of the lines on standard error; overrides the default level of OTTLA_LOG [default: info]
    #[arg(long, value_name = "LEVEL", ignore_case = true)]
    #[arg(value_parser = ["error", "warn", "info", "debug", "trace"])]
    pub log_level: Option<String>,
    /// Format of the lines on standard error
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

/// The format of a node's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// The message, followed by name=value fields.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}
