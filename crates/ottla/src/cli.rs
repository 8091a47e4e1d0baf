//! The command-line definition: every command and option, with its help text.

mod acl;
mod cluster;
mod connection;
mod diagnose;
mod group;
mod health;
mod quota;
mod txn;
mod user;
mod values;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum, ValueHint};
use ottla_client::{AcknowledgeType, Acks, Compression, IsolationLevel};

pub use self::acl::{AccessOptions, AclArgs, AclCommand, AclOptions, ResourceOptions};
pub use self::cluster::{ClusterArgs, ClusterCommand, MoveOptions};
pub use self::connection::ClusterOptions;
pub use self::diagnose::DiagnoseOptions;
pub use self::group::{GroupArgs, GroupCommand, ResetOptions, ResetTarget, TopicPartitions};
pub use self::health::HealthOptions;
pub use self::quota::{EntityOptions, QuotaArgs, QuotaCommand, QuotaKind};
pub use self::txn::{TxnArgs, TxnCommand};
pub use self::user::{PasswordOptions, UserArgs, UserCommand};
pub use self::values::{ByteCount, Escaped, InitialController, KeyValue, ReplicaAssignment, Seconds, Start};

/// Apache Kafka's server side in one small binary.
///
/// Without a command it runs `ottla serve`: a broker on localhost:9092 with its data in ./ottla-data.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, propagate_version = true, max_term_width = 110)]
#[command(after_help = "\
Examples:
  ottla                                             start a broker on localhost:9092
  ottla topic create orders --partitions 6
  echo 'customer-7:3 apples' | ottla produce orders --key-separator :
  ottla consume orders --json")]
pub struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

impl Cli {
    /// Returns the selected command, which is `serve` by default.
    #[must_use]
    pub fn into_command(self) -> Command {
        self.command.unwrap_or_else(|| Command::Serve(ServeOptions::default()))
    }
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a broker until it receives SIGTERM or Ctrl-C.
    Serve(ServeOptions),
    /// Create, list, describe, alter and delete topics.
    Topic(TopicArgs),
    /// Send lines or JSON objects as records to a topic.
    Produce(ProduceOptions),
    /// Print the records of topics.
    Consume(ConsumeOptions),
    /// List, describe, alter and delete groups of any type, show their lag, and reset their offsets.
    Group(GroupArgs),
    /// List and describe transactions, and find and abort hanging ones.
    Txn(TxnArgs),
    /// Show the cluster status, rebalance replicas, drain or remove nodes, and upgrade features.
    Cluster(ClusterArgs),
    /// Find problems in a running cluster, such as stalled consumers or missing replicas, and their remedies.
    Diagnose(DiagnoseOptions),
    /// Check whether a node is live, ready or safe to stop, and set the exit code.
    Health(HealthOptions),
    /// Create, list and delete users, and change their passwords.
    User(UserArgs),
    /// Add, list and remove ACLs, and explain what they allow.
    Acl(AclArgs),
    /// Set, list and delete the quotas of users, client IDs and IP addresses.
    Quota(QuotaArgs),
    /// Inspect log files.
    Log(LogArgs),
    /// Check data directories for problems, and optionally repair them.
    Doctor(DoctorOptions),
    /// Generate load, and measure throughput and latency.
    Perf(PerfArgs),
    /// Format and inspect data directories.
    Storage(StorageArgs),
}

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

/// Options of `ottla doctor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Nothing is changed without --repair or --remove-strays. Exits with 1 if a problem is found.

Examples:
  ottla doctor /var/lib/ottla
  ottla doctor --repair /var/lib/ottla
  ottla doctor --quick --json /disk1/kafka-logs /disk2/kafka-logs")]
pub struct DoctorOptions {
    /// The log directories of one broker
    #[arg(default_value = "ottla-data", value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub paths: Vec<PathBuf>,
    /// Check only the data that a broker reads at startup, not every record
    #[arg(long)]
    pub quick: bool,
    /// Repair problems where possible; replaced files are kept under another name
    #[arg(long)]
    pub repair: bool,
    /// Delete the stray partition directories that earlier startups set aside, including their records
    #[arg(long)]
    pub remove_strays: bool,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Options that select the output format.
#[derive(Clone, Copy, Debug, Args)]
pub struct OutputOptions {
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// Arguments of `ottla topic`.
#[derive(Debug, Args)]
pub struct TopicArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: TopicCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla topic`.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create topics.
    #[command(after_help = "\
Examples:
  ottla topic create orders
  ottla topic create orders returns --partitions 6 --replication-factor 3
  ottla topic create accounts --config cleanup.policy=compact --if-not-exists")]
    Create {
        /// Names of the topics
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// Number of partitions [default: the broker's num.partitions]
        #[arg(long, short, value_name = "N", conflicts_with = "replica_assignment")]
        partitions: Option<i32>,
        /// Number of replicas per partition [default: the broker's default.replication.factor]
        #[arg(long, short, value_name = "N", conflicts_with = "replica_assignment")]
        replication_factor: Option<i16>,
        /// Broker IDs for each partition: `1:2,2:3` assigns partition 0 to brokers 1 and 2, and partition 1
        /// to 2 and 3
        #[arg(long, value_name = "LIST")]
        replica_assignment: Option<ReplicaAssignment>,
        /// A topic config, such as retention.ms=86400000; repeatable
        #[arg(long, short, value_name = "KEY=VALUE")]
        config: Vec<KeyValue>,
        /// Succeed without changes if the topic already exists
        #[arg(long)]
        if_not_exists: bool,
        /// Validate the request without creating the topics
        #[arg(long)]
        validate_only: bool,
    },
    /// List the topics.
    List {
        /// Include internal topics
        #[arg(long)]
        internal: bool,
    },
    /// Show the partitions, offsets and configs of topics.
    #[command(after_help = "\
Examples:
  ottla topic describe orders
  ottla topic describe --json orders returns")]
    Describe {
        /// Names of the topics [default: all]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// Show all configs, not only the topic's overrides
        #[arg(long)]
        all_configs: bool,
    },
    /// Change configs, or add partitions.
    #[command(after_help = "\
Examples:
  ottla topic alter orders --set retention.ms=3600000 --delete max.message.bytes
  ottla topic alter orders --partitions 12")]
    Alter {
        /// Name of the topic
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// New number of partitions; must be greater than the current number
        #[arg(long, short, value_name = "N")]
        partitions: Option<i32>,
        /// Set a config; repeatable
        #[arg(long, short, value_name = "KEY=VALUE")]
        set: Vec<KeyValue>,
        /// Reset a config to its default; repeatable
        #[arg(long, short, value_name = "KEY")]
        delete: Vec<String>,
    },
    /// Delete topics with all their records.
    Delete {
        /// Names of the topics
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// Succeed without changes if a topic does not exist
        #[arg(long)]
        if_exists: bool,
    },
}

/// Options of `ottla produce`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is a record. Unless --acks is 0 or 1, the producer is idempotent: no duplicates, no reordering.

Examples:
  echo hello | ottla produce greetings
  ottla produce orders --file orders.txt --key-separator : --compression zstd
  ottla produce orders --header source=import --partition 0 < orders.txt
  ottla consume orders --json | ottla produce copy --input json")]
pub struct ProduceOptions {
    /// Topic to send to
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Read from a file instead of standard input; repeatable
    #[arg(long, short, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub file: Vec<PathBuf>,
    /// Input format
    #[arg(long, short, value_enum, default_value = "lines")]
    pub input: InputFormat,
    /// Delimiter between records (escapes: \n \r \t \0 \\)
    #[arg(long, short = 'D', default_value = "\\n", value_name = "TEXT")]
    pub delimiter: Escaped,
    /// Separator between key and value; a record without it has no key
    #[arg(long, short = 'K', value_name = "TEXT")]
    pub key_separator: Option<Escaped>,
    /// Separator after the headers, which start a record as `name=value,name=value`
    #[arg(long, value_name = "TEXT")]
    pub header_separator: Option<Escaped>,
    /// Key of every record
    #[arg(long, short, value_name = "TEXT", conflicts_with = "key_separator")]
    pub key: Option<String>,
    /// Header to add to every record; repeatable
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    pub header: Vec<KeyValue>,
    /// Text that represents a null key or value
    #[arg(long, value_name = "TEXT")]
    pub null: Option<String>,
    /// Partition to send to [default: by key hash, or each partition in rotation]
    #[arg(long, short, value_name = "N")]
    pub partition: Option<i32>,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value = "none")]
    pub compression: Codec,
    /// Required acknowledgements: 0, 1 or all
    #[arg(long, short, value_enum, default_value = "all")]
    pub acks: AcksOption,
    /// Maximum batch size in bytes
    #[arg(long, default_value_t = 64 << 10, value_name = "BYTES")]
    pub batch_size: usize,
    /// Maximum time to wait for a batch to fill, in milliseconds
    #[arg(long, default_value_t = 5, value_name = "MS")]
    pub linger_ms: u64,
    /// Maximum request size in bytes, which also limits the record size
    #[arg(long, default_value_t = 1 << 20, value_name = "BYTES")]
    pub request_size_max: usize,
    /// Print only errors to standard error
    #[arg(long, short)]
    pub quiet: bool,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options for the summary.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Options of `ottla consume`.
#[derive(Debug, Args)]
#[command(after_help = "\
Without --follow, prints the existing records and exits. With --follow, waits for new records, and starts at
the end unless --from is given.

With --share-group, the topics are a queue: each record goes to one member of the group, and is acknowledged
after it was written to standard output. A pipe buffers what its reader has not read, so take a few records
with --count, not with `head`. A new share group starts at the end unless --from beginning is given.
`ottla group alter` sets its delivery limit, lock duration and isolation level.

Fields of --format: {topic} {partition} {offset} {timestamp} {time} {key} {value} {headers} {key_size}
{value_size}; escapes: \\n \\r \\t \\0 \\\\ \\{

Examples:
  ottla consume orders
  ottla consume orders --follow --print key,offset
  ottla consume orders --from -10                       the last 10 records of each partition
  ottla consume orders --from @2026-11-24T08:00:00Z --count 100 --json
  ottla consume orders --group billing --json
  ottla consume jobs --share-group workers --from beginning
  ottla consume jobs --share-group workers --count 1 --release --json     shows the delivery_count
  ottla consume jobs --share-group workers --count 1 --reject
  ottla consume orders --partition 0,2 --format '{offset}\\t{key}={value}\\n'")]
pub struct ConsumeOptions {
    /// Topics to read
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Comma-separated list of partitions to read [default: all]
    #[arg(long, short, value_delimiter = ',', value_name = "N,..")]
    pub partition: Vec<i32>,
    /// Start position: beginning, end, an offset, -N for the last N records, or @TIME (milliseconds or RFC
    /// 3339)
    #[arg(long, short = 'o', value_name = "WHERE", allow_hyphen_values = true)]
    pub from: Option<Start>,
    /// Wait for new records instead of exiting at the end of the log
    #[arg(long, short)]
    pub follow: bool,
    /// Exit after this number of records
    #[arg(long, short = 'n', value_name = "N")]
    pub count: Option<u64>,
    /// Comma-separated list of fields to print before the value
    #[arg(long, value_enum, value_delimiter = ',', value_name = "FIELD,..", conflicts_with = "format")]
    pub print: Vec<Field>,
    /// Output template for each record
    #[arg(long, value_name = "TEXT", conflicts_with = "json")]
    pub format: Option<String>,
    /// Text to print for a null key or value
    #[arg(long, default_value = "", value_name = "TEXT")]
    pub null: String,
    /// Skip records of open and aborted transactions
    #[arg(long)]
    pub read_committed: bool,
    /// Consume as a member of this consumer group, starting at its committed offsets, and commit. Runs until
    /// Ctrl-C or --count
    #[arg(long, short, value_name = "GROUP", conflicts_with_all = ["partition", "from", "follow"])]
    pub group: Option<String>,
    /// Consume as a member of this share group, and accept each printed record. Runs until Ctrl-C or --count
    #[arg(long, value_name = "GROUP", conflicts_with = "group")]
    pub share_group: Option<String>,
    /// Release each printed record, so that the share group delivers it again, up to its delivery limit
    #[arg(long, requires = "share_group", conflicts_with_all = ["group", "reject"])]
    pub release: bool,
    /// Reject each printed record as unprocessable, so that the share group does not deliver it again
    #[arg(long, requires = "share_group", conflicts_with = "group")]
    pub reject: bool,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options for the records.
    #[command(flatten)]
    pub output: OutputOptions,
}

impl ConsumeOptions {
    /// Returns the acknowledgement that `--release` or `--reject` selects for printed records.
    #[must_use]
    pub fn acknowledge_type(&self) -> AcknowledgeType {
        match (self.release, self.reject) {
            (true, _) => AcknowledgeType::Release,
            (_, true) => AcknowledgeType::Reject,
            _ => AcknowledgeType::Accept,
        }
    }

    /// Returns the isolation level that `--read-committed` selects.
    #[must_use]
    pub fn isolation_level(&self) -> IsolationLevel {
        if self.read_committed { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted }
    }
}

/// Arguments of `ottla log`.
#[derive(Debug, Args)]
pub struct LogArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: LogCommand,
}

/// Subcommands of `ottla log`.
#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print and verify the files of a partition: .log, .index, .timeindex, .txnindex, .snapshot and
    /// checkpoints.
    #[command(after_help = "\
The output matches Kafka's DumpLogSegments. Exits with 1 if a problem is found.

Examples:
  ottla log dump ottla-data/orders-0
  ottla log dump --records ottla-data/orders-0/00000000000000000000.log
  ottla log dump --verify-only ottla-data/*-[0-9]*")]
    Dump(DumpOptions),
}

/// Options of `ottla log dump`.
#[derive(Clone, Debug, Args)]
pub struct DumpOptions {
    /// Files or partition directories
    #[arg(required = true, value_name = "FILE|DIR", value_hint = ValueHint::AnyPath)]
    pub paths: Vec<PathBuf>,
    /// Print every record, not only the batches
    #[arg(long, short)]
    pub records: bool,
    /// Print only problems
    #[arg(long, conflicts_with = "records")]
    pub verify_only: bool,
    /// Maximum number of bytes to read from each log file
    #[arg(long, value_name = "BYTES")]
    pub max_bytes: Option<u32>,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Arguments of `ottla perf`.
#[derive(Debug, Args)]
pub struct PerfArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: PerfCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// Do not print progress
    #[arg(long, short, global = true)]
    pub quiet: bool,
    /// Process ID of a local broker whose CPU time and memory to report
    #[arg(long, global = true, value_name = "PID")]
    pub pid: Option<u32>,
}

/// Subcommands of `ottla perf`.
#[derive(Debug, Subcommand)]
pub enum PerfCommand {
    /// Send pre-encoded batches, as fast as the broker responds or at a constant rate.
    #[command(after_help = "\
Latency is measured from the scheduled send time of a request, which avoids coordinated omission.

Examples:
  ottla perf produce load --create --partitions 4 --connections 4 --batch-records 600 --record-size 100
  ottla perf produce load --connections 10 --batch-records 1 --depth 1 --rate 5000 --duration 10")]
    Produce(PerfProduceOptions),
    /// Fetch a topic from beginning to end. Records are counted but not decoded.
    #[command(after_help = "\
Examples:
  ottla perf consume load
  ottla perf consume load --max-bytes 65536 --connections 4 --json")]
    Consume(PerfConsumeOptions),
    /// Run many consumer groups and one large group, and measure the impact on other clients.
    ///
    /// Creates the topics perf-groups-*. The members heartbeat and commit like consumers, but do not fetch.
    /// In each phase, the latency of a separate producer and consumer is measured.
    #[command(after_help = "\
Examples:
  ottla perf groups
  ottla perf groups --members 1000 --groups 0 --duration 20 --pid $(pidof ottla)")]
    Groups(PerfGroupsOptions),
    /// Send ApiVersions requests, the cheapest possible round trip.
    Ping(PerfPingOptions),
}

/// Options for the intensity and duration of the load.
#[derive(Clone, Debug, Args)]
pub struct LoadOptions {
    /// Number of TCP connections
    #[arg(long, short, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub connections: u32,
    /// Maximum number of in-flight requests per connection
    #[arg(long, short, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub depth: u32,
    /// Total number of requests [default: limited only by --duration]
    #[arg(long, short = 'n', value_name = "N")]
    pub requests: Option<u64>,
    /// Duration in seconds [default: 10, or until --requests is reached]
    #[arg(long, short = 't', value_name = "SECONDS")]
    pub duration: Option<Seconds>,
    /// Requests per second over all connections [default: unlimited]
    #[arg(long, value_name = "N")]
    pub rate: Option<f64>,
    /// Warm-up time in seconds, which is excluded from the results
    #[arg(long, default_value = "0", value_name = "SECONDS")]
    pub warmup: Seconds,
}

/// Options of `ottla perf groups`.
#[derive(Clone, Debug, Args)]
pub struct PerfGroupsOptions {
    /// Number of members in the large group
    #[arg(long, default_value_t = 5_000, value_name = "N")]
    pub members: usize,
    /// Number of partitions of the large group's topic
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    pub partitions: i32,
    /// Number of single-member groups
    #[arg(long, default_value_t = 10_000, value_name = "N")]
    pub groups: usize,
    /// Number of connections, shared by all members
    #[arg(long, default_value_t = 500, value_name = "N")]
    pub connections: usize,
    /// Duration of each steady-state phase, in seconds
    #[arg(long, default_value = "15", value_name = "SECONDS")]
    pub duration: Seconds,
}

/// Options of `ottla perf produce`.
#[derive(Clone, Debug, Args)]
pub struct PerfProduceOptions {
    /// Topic to send to
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Load options.
    #[command(flatten)]
    pub load: LoadOptions,
    /// Create the topic if it does not exist
    #[arg(long)]
    pub create: bool,
    /// Number of partitions for --create [default: one per connection]
    #[arg(long, short, value_name = "N", requires = "create")]
    pub partitions: Option<i32>,
    /// Replication factor for --create
    #[arg(long, value_name = "N", requires = "create")]
    pub replication_factor: Option<i16>,
    /// Number of partitions per request, with one batch each
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub partitions_per_request: usize,
    /// Number of records per batch
    #[arg(long, short = 'r', default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub batch_records: u32,
    /// Size of a record's value in bytes
    #[arg(long, short = 's', default_value_t = 100, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(0..=1 << 30))]
    pub record_size: u32,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value = "none")]
    pub compression: Codec,
    /// Required acknowledgements: 0, 1 or all
    #[arg(long, short, value_enum, default_value = "all")]
    pub acks: AcksOption,
}

/// Options of `ottla perf consume`.
#[derive(Clone, Debug, Args)]
pub struct PerfConsumeOptions {
    /// Topic to fetch
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Number of TCP connections, over which the partitions are spread [default: one per partition]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub connections: Option<u32>,
    /// Maximum number of bytes per fetch
    #[arg(long, short, default_value_t = 1 << 20, value_name = "BYTES")]
    pub max_bytes: i32,
    /// Minimum number of bytes that the broker waits for
    #[arg(long, default_value_t = 1, value_name = "BYTES")]
    pub min_bytes: i32,
    /// Number of times to read the topic
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub passes: u32,
    /// Maximum duration in seconds
    #[arg(long, short = 't', value_name = "SECONDS")]
    pub duration: Option<Seconds>,
}

/// Options of `ottla perf ping`.
#[derive(Clone, Debug, Args)]
pub struct PerfPingOptions {
    /// Load options.
    #[command(flatten)]
    pub load: LoadOptions,
}

/// Arguments of `ottla storage`.
#[derive(Debug, Args)]
pub struct StorageArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: StorageCommand,
}

/// Subcommands of `ottla storage`.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Format the data directories of a new node.
    #[command(after_help = "\
Examples:
  ottla storage format --cluster-id $(ottla storage random-uuid) --standalone --data-dir /var/lib/ottla
  ottla storage format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties --standalone")]
    Format(FormatOptions),
    /// Show the metadata of the data directories.
    Info(StorageInfoOptions),
    /// Print a random UUID for use as --cluster-id.
    RandomUuid,
}

/// Options of `ottla storage format`, which match those of `kafka-storage format`.
#[derive(Clone, Debug, Args)]
pub struct FormatOptions {
    /// Cluster ID, the same on all nodes
    #[arg(long, short = 't', value_name = "UUID")]
    pub cluster_id: String,
    /// A server.properties file with Kafka's config keys
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Directory to format; overrides log.dirs
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// ID of this node; overrides node.id
    #[arg(long, value_name = "N")]
    pub node_id: Option<i32>,
    /// Release that determines the initial feature levels, such as 4.4 or 4.4-IV0 [default: 4.3]
    #[arg(long, short = 'r', value_name = "VERSION")]
    pub release_version: Option<String>,
    /// Level of one feature, such as transaction.version=2; repeatable
    #[arg(long, short = 'f', value_name = "NAME=LEVEL")]
    pub feature: Vec<KeyValue>,
    /// An initial SCRAM credential, such as 'SCRAM-SHA-256=[name=alice]'; repeatable. Without `password=`,
    /// the password is read from the terminal or from standard input
    #[arg(long, short = 'S', value_name = "CREDENTIAL")]
    pub add_scram: Vec<String>,
    /// Make this node the only voter of a new dynamic quorum
    #[arg(long, short = 's', conflicts_with_all = ["no_initial_controllers", "initial_controllers"])]
    pub standalone: bool,
    /// Make this node a controller or broker that joins an existing quorum
    #[arg(long, short = 'N', conflicts_with = "initial_controllers")]
    pub no_initial_controllers: bool,
    /// Comma-separated list of the initial controllers as ID@HOST:PORT:DIRECTORY-ID, the same on all of them
    #[arg(long, short = 'I', value_name = "LIST", value_delimiter = ',')]
    pub initial_controllers: Vec<InitialController>,
    /// Skip directories that are already formatted
    #[arg(long, short = 'g')]
    pub ignore_formatted: bool,
    /// Set a config; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

/// Options of `ottla storage info`.
#[derive(Clone, Debug, Args)]
pub struct StorageInfoOptions {
    /// A server.properties file with Kafka's config keys
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Directory to inspect; overrides log.dirs
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// The input format of `ottla produce`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// Records separated by a delimiter.
    Lines,
    /// JSON objects, as printed by `ottla consume --json`.
    Json,
}

/// A compression codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Codec {
    /// No compression.
    None,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

/// The acknowledgements that a producer requires (`acks`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AcksOption {
    /// No acknowledgement: the broker does not respond.
    #[value(name = "0")]
    None,
    /// The leader.
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas.
    #[value(name = "all", alias = "-1")]
    All,
}

impl From<AcksOption> for Acks {
    fn from(acks: AcksOption) -> Self {
        match acks {
            AcksOption::None => Self::None,
            AcksOption::Leader => Self::Leader,
            AcksOption::All => Self::All,
        }
    }
}

/// A field that `ottla consume --print` prints before the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Field {
    /// The topic.
    Topic,
    /// The partition.
    Partition,
    /// The offset.
    Offset,
    /// The timestamp in milliseconds.
    Timestamp,
    /// The timestamp as RFC 3339.
    Time,
    /// The headers.
    Headers,
    /// The key.
    Key,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn command_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn missing_command_defaults_to_serve() {
        let Command::Serve(options) = Cli::parse_from(["ottla"]).into_command() else {
            panic!("expected the serve command")
        };
        assert!(options.data_dir.is_none() && options.set.is_empty());
    }
}
