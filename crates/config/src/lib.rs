//! The startup options of a node, and the layers from which its static configuration is built
//! (docs/design/operations.md#configuration).
//!
//! | layer, lowest first | module |
//! |---|---|
//! | defaults | `configuration` |
//! | the file of `--config` or `OTTLA_CONFIG` | `settings` |
//! | `KAFKA_*`, then the variables of flags | `variables`, `confluent`, `bitnami`, `flags` |
//! | flags | `flags`, `listeners` |
//! | `--set` | `configuration` |
//! | the listeners' dynamic configs from ZooKeeper | `ottla_migration::configuration` |
//!
//! A configuration whose file or environment sets `process.roles` is a *Kafka configuration*: it gets Kafka's
//! defaults, and its directories are formatted only with a cluster id. Any other is *partial*: it keeps the
//! zero-configuration defaults. One that sets `zookeeper.connect` instead of `process.roles` is a *ZooKeeper
//! configuration* (`zookeeper`, `controller_listener`). It is a Kafka configuration too, with the defaults of
//! Kafka 3.9, unless only a flag or `--set` names the ensemble.
//!
//! A package, such as the container image, changes the defaults with these variables. Every layer overrides
//! them, and they never turn a partial configuration into a Kafka configuration:
//!
//! * `OTTLA_DEFAULTS`: a properties file with defaults for both kinds, such as `log.dirs`.
//! * `OTTLA_DEFAULT_LISTEN`: the address of the client listener of a partial configuration without listeners.
//! * `OTTLA_DEFAULT_ADVERTISE`: the `--advertise` of such a configuration, unless it has `--listen`,
//!   `--join` or `--zookeeper`.
//! * `OTTLA_DEFAULT_CLUSTER_ID`: the id with which a Kafka configuration formats empty directories. Unlike
//!   `CLUSTER_ID`, it accepts directories of any cluster.
//! * `OTTLA_DEFAULT_CONFIG_FILES` and `OTTLA_DEFAULT_DATA_DIRS`: candidates for `--config` and `--data-dir`,
//!   separated by colons (`discovery`). A file that is found counts as given by the operator.

mod bitnami;
mod check;
mod configuration;
mod confluent;
mod controller_listener;
mod declared_topics;
mod discovery;
mod environment;
mod ephemeral;
mod flags;
mod formatting;
pub mod hosts;
mod jvm_options;
mod listeners;
pub mod mounts;
pub mod problem;
mod providers;
pub mod remote_storage;
pub mod review;
mod secure_mode;
mod settings;
pub mod translation;
mod values;
mod variable_names;
mod variables;
mod zookeeper;

use std::path::PathBuf;

pub use self::check::check_addresses;
pub use self::configuration::Configuration;
pub use self::environment::Environment;
pub use self::ephemeral::TemporaryDirectory;
pub use self::formatting::{InitialController, directories, is_writable};
pub use self::review::Warning;
pub use self::secure_mode::SecureMode;
pub use self::settings::Source;
pub use self::values::EffectiveValue;
pub use self::zookeeper::ZooKeeperSettings;

/// The startup options of a broker, which correspond to the flags of `ottla serve`.
///
/// In order of increasing precedence, the configuration consists of the defaults, the file, `environment`,
/// the other fields and `set`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// A configuration file with Kafka's keys.
    pub config: Option<PathBuf>,
    /// The data directory (`log.dirs`).
    pub data_dir: Option<PathBuf>,
    /// The client listener, as `HOST:PORT`. Port 0 selects a free port.
    pub listen: Option<String>,
    /// The host, as `HOST` or `HOST:PORT`, under which the listeners are advertised. The port applies to the
    /// client listener.
    pub advertise: Option<String>,
    /// The controller listener, as `HOST:PORT`.
    pub controller_listen: Option<String>,
    /// The listener for the console, the metrics and the health probes, as `HOST:PORT`
    /// (`ottla.http.listener`). An empty string disables it.
    pub http_listen: Option<String>,
    /// The node id (`node.id`).
    pub node_id: Option<i32>,
    /// The cluster id with which empty directories are formatted. Directories of another cluster are
    /// rejected.
    pub cluster_id: Option<String>,
    /// The seeds through which the node finds or forms its cluster: a comma-separated list of `HOST:PORT`.
    pub join: Option<String>,
    /// The ZooKeeper ensemble through which the node finds or forms its cluster (`zookeeper.connect`).
    pub zookeeper: Option<String>,
    /// Whether a new node secures itself with TLS, SCRAM and ACLs. A node that forms a cluster writes the
    /// admin's `client.properties` into its data directory. Later starts are secure regardless.
    pub secure: bool,
    /// A copy of `ottla-join.pem` from a node of the secure cluster at `join`. It implies `secure`.
    pub join_file: Option<PathBuf>,
    /// The Kafka release, such as `4.4`, that selects the feature levels if the node forms a new cluster. The
    /// default is 4.3. An existing cluster keeps its levels, and the node logs a warning if they differ.
    pub release_version: Option<String>,
    /// Additional configs, as `key=value`.
    pub set: Vec<String>,
    /// Whether the node runs without its background services. It sets `ottla.safe.mode.enable`.
    pub safe_mode: bool,
    /// Whether the node is a broker for tests: it uses free ports and a temporary directory, never syncs, and
    /// ignores `environment`. It excludes `config`, `data_dir`, `join` and the secure mode.
    pub ephemeral: bool,
    /// The topics that an ephemeral broker creates before it is ready, as `NAME:PARTITIONS` or `NAME`.
    pub topics: Vec<String>,
    /// The file to which `ottla serve` writes the first listener's `HOST:PORT` when the node is ready.
    /// With `-`, that line replaces the `console` and `ready` lines on standard output.
    pub address_file: Option<PathBuf>,
    /// The environment variables to read. It is empty by default, so that an embedded broker does not depend
    /// on the variables of its process.
    pub environment: Environment,
}
