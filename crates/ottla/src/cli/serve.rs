//! The command-line definition of `ottla serve`.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::{Args, ValueEnum, ValueHint};
use ottla_config::{Environment, Options};

/// Options of `ottla serve`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = "\
Precedence, from lowest to highest (`ottla config check` shows the result):
  1. the defaults
  2. the config file
  3. the environment: KAFKA_LOG_RETENTION_HOURS (or KAFKA_CFG_...) sets
     log.retention.hours, OTTLA_LISTEN stands for --listen, and so on
  4. the options above
  5. --set

Examples:
  ottla serve
  ottla serve --data-dir /var/lib/ottla --listen 0.0.0.0:9092 --set log.retention.ms=2d
  ottla serve --listen 0.0.0.0:9092 --join node-1:9092,node-2:9092,node-3:9092
  ottla serve --listen 0.0.0.0:9092 --advertise kafka.example.com
  ottla serve --secure --listen node-1:9092
  ottla serve --secure --listen node-2:9092 --join node-1:9094 --join-file ottla-join.pem
  ottla serve --config server.properties
  ottla serve --ephemeral --topic orders:3")]
pub struct ServeOptions {
    /// Directory for the partition logs and the metadata log [default: ./ottla-data]
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// Address that clients connect to; port 0 selects a free port [default: localhost:9092]
    #[arg(long, short = 'l', value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Host name under which clients and other nodes reach this node, and optionally the port for clients
    /// [default: the host of --listen, or this machine's name if that is 0.0.0.0]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub advertise: Option<String>,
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
    /// Format empty directories with this cluster ID, and reject those of another cluster; also CLUSTER_ID
    #[arg(long, value_name = "ID")]
    pub cluster_id: Option<String>,
    /// Join the cluster of these seed nodes; if all of them are new, they form a cluster. The list may
    /// include this node. A secured seed is named by its inter-broker listener
    #[arg(long, short = 'j', value_name = "HOST:PORT,...")]
    pub join: Option<String>,
    /// Find the other nodes through this ZooKeeper ensemble instead of --join; only a node's first start
    /// needs it
    #[arg(long, value_name = "HOST:PORT,...[/CHROOT]")]
    pub zookeeper: Option<String>,
    /// On an empty directory: require TLS, a password and ACLs, and create a CA and an admin user. The node
    /// then stays secure. Other nodes connect to the two ports after the clients' port
    #[arg(long)]
    pub secure: bool,
    /// A copy of ottla-join.pem from a node of the secure cluster to join; implies --secure
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub join_file: Option<PathBuf>,
    /// Kafka release that selects the feature levels of a new cluster, such as 4.4; `ottla cluster upgrade`
    /// changes those of an existing one [default: 4.3]
    #[arg(long, short = 'r', value_name = "VERSION")]
    pub release_version: Option<String>,
    /// A server.properties file with Kafka's config keys. Unless it sets process.roles or zookeeper.connect,
    /// the defaults of `ottla serve` still apply
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// The same as --config, in the form of kafka-server-start.sh
    #[arg(hide = true, value_name = "FILE", conflicts_with = "config")]
    pub config_file: Option<PathBuf>,
    /// Set a config, such as log.retention.ms=2d; repeatable
    #[arg(long = "set", short = 's', value_name = "KEY=VALUE", value_parser = super::values::node_config)]
    pub set: Vec<String>,
    /// For a node that keeps crashing: run no background service, so no balancer, release of delayed records,
    /// mirror, schema registry or HTTP producer. Topics that validate schemas accept no records on this node
    #[arg(long)]
    pub safe_mode: bool,
    /// Run a broker for tests: free ports, a temporary directory that is removed on exit, no syncs and no
    /// rebalance delay. KAFKA_* variables and those of these options are ignored
    #[arg(long)]
    pub ephemeral: bool,
    /// With --ephemeral: create this topic before the broker is ready; repeatable
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]")]
    pub topics: Vec<String>,
    /// Create this file with HOST:PORT when the node is ready; - prints it instead of the console and ready
    /// lines
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub address_file: Option<PathBuf>,
    /// Lowest level of the lines on standard error; overrides the default level of OTTLA_LOG [default: info]
    #[arg(long, value_name = "LEVEL", ignore_case = true)]
    #[arg(value_parser = ["error", "warn", "info", "debug", "trace"])]
    pub log_level: Option<String>,
    /// Format of the lines on standard error [default: text]
    #[arg(long, value_name = "FORMAT", value_enum)]
    pub log_format: Option<LogFormat>,
}

impl ServeOptions {
    /// Returns the options of the node, with the environment of this process.
    pub fn into_options(self) -> Options {
        Options {
            config: self.config.or(self.config_file),
            data_dir: self.data_dir,
            listen: self.listen,
            advertise: self.advertise,
            controller_listen: self.controller_listen,
            http_listen: self.http_listen,
            node_id: self.node_id,
            cluster_id: self.cluster_id,
            join: self.join,
            zookeeper: self.zookeeper,
            secure: self.secure,
            join_file: self.join_file,
            release_version: self.release_version,
            set: self.set,
            safe_mode: self.safe_mode,
            ephemeral: self.ephemeral,
            topics: self.topics,
            address_file: self.address_file,
            environment: Environment::of_process(),
        }
    }

    /// Returns the variables that apply: those of this process, or none for an ephemeral broker.
    pub fn environment(&self) -> Environment {
        if self.ephemeral { Environment::default() } else { Environment::of_process() }
    }

    /// Returns the format of `--log-format` or `OTTLA_LOG_FORMAT`. Errors: the variable is invalid.
    pub fn log_format(&self, environment: &Environment) -> anyhow::Result<LogFormat> {
        match (self.log_format, environment.get("OTTLA_LOG_FORMAT")) {
            (None, Some(name)) => LogFormat::from_str(name, true)
                .map_err(|_| anyhow!("OTTLA_LOG_FORMAT must be text or json, not `{name}`")),
            (format, _) => Ok(format.unwrap_or_default()),
        }
    }

    /// Returns the level of `--log-level`. If neither that nor `OTTLA_LOG` is set, returns the level of
    /// `KAFKA_LOG4J_ROOT_LOGLEVEL`, the variable of Kafka's container images.
    pub fn log_level(&self, environment: &Environment) -> Option<String> {
        if self.log_level.is_some() {
            return self.log_level.clone();
        }
        if environment.get("OTTLA_LOG").is_some() {
            return None;
        }

        let log4j = environment.get("KAFKA_LOG4J_ROOT_LOGLEVEL")?.to_lowercase();
        match log4j.as_str() {
            "fatal" => Some("error".to_owned()),
            "all" => Some("trace".to_owned()),
            level @ ("off" | "error" | "warn" | "info" | "debug" | "trace") => Some(level.to_owned()),
            _ => None,
        }
    }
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
