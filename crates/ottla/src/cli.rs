//! The command-line definition: every command and option, with its help text.

mod acl;
mod audit;
mod broker;
mod change;
mod client;
mod cluster;
mod config;
mod connection;
mod console_properties;
mod consume;
mod diagnose;
mod doctor;
mod events;
mod group;
mod health;
mod log;
mod manual;
pub mod migrate;
mod mirror;
mod perf;
mod produce;
mod profile;
mod queue;
mod quota;
mod remote;
mod restore;
mod schema;
mod serve;
mod spellings;
mod standard_form;
mod storage;
mod support_bundle;
mod table;
#[cfg(test)]
mod tests;
mod topic;
mod trash;
mod txn;
mod usage;
mod user;
mod values;

use clap::{Args, Parser, Subcommand};

pub use self::acl::{
    AccessOptions, AclArgs, AclCommand, AclOptions, ApplyOptions, ResourceOptions, SuggestOptions,
};
pub use self::audit::{AuditOptions, UndoOptions};
pub use self::broker::{BrokerAlterOptions, BrokerArgs, BrokerCommand, BrokerDescribeOptions};
pub use self::change::{Confirmation, Mode};
pub use self::client::{ClientArgs, ClientCommand};
pub use self::cluster::{
    ClusterArgs, ClusterCommand, ElectionOptions, FeatureOptions, MoveOptions, MoveTarget, NodeOptions,
    QuorumCommand, ReassignmentsCommand,
};
pub use self::config::{ConfigArgs, ConfigCommand};
pub use self::connection::{ClusterOptions, ConnectionSettings};
pub use self::consume::{ConsumeOptions, Field};
pub use self::diagnose::DiagnoseOptions;
pub use self::doctor::DoctorOptions;
pub use self::events::{EventLevel, EventsOptions};
pub use self::group::{
    GroupArgs, GroupCommand, GroupOrder, Instant, ResetOptions, ResetTarget, Span, TopicPartitions,
};
pub use self::health::HealthOptions;
pub use self::log::{DumpOptions, LogArgs, LogCommand};
pub use self::manual::{CompletionOptions, ManOptions};
pub use self::mirror::{
    AcceptedState, DeletedRecords, MirrorArgs, MirrorCommand, MirrorTopics, PromoteOptions, SelectionOptions,
    StartOptions,
};
pub use self::perf::{LoadOptions, PerfArgs, PerfCommand, PerfConsumeOptions, PerfProduceOptions};
pub use self::produce::{AcksOption, Codec, InputFormat, ProduceOptions};
pub use self::profile::{ProfileArgs, ProfileCommand, ProfileOptions};
pub use self::queue::{DelayOptions, QueueArgs, QueueCommand, QueueCreateOptions};
pub use self::quota::{EntityOptions, QuotaArgs, QuotaCommand, QuotaKind};
pub use self::remote::{RemoteArgs, RemoteCommand};
pub use self::restore::RestoreOptions;
pub use self::schema::{RegistryOptions, SchemaArgs, SchemaCommand, SchemaFile, SchemaFormat};
pub use self::serve::{LogFormat, ServeOptions};
pub use self::standard_form::standard_form;
pub use self::storage::{
    FormatOptions, RecoverQuorumOptions, StorageArgs, StorageCommand, StorageInfoOptions,
};
pub use self::support_bundle::SupportBundleOptions;
pub use self::table::{TableArgs, TableCommand, TableStartOptions};
pub use self::topic::{
    DeleteRecordsOptions, PartitionFilter, RecordBound, TopicAlterOptions, TopicArgs, TopicCommand,
    TopicDeleteOptions, TopicOrder,
};
pub use self::trash::{TrashArgs, TrashCommand, TrashRestoreOptions};
pub use self::txn::{TxnArgs, TxnCommand};
pub use self::usage::{UsageGrouping, UsageOptions};
pub use self::user::{ClientConfigOptions, ClientLibrary, PasswordOptions, UserArgs, UserCommand};
pub use self::values::{ByteRate, Escaped, KeyValue, ReplicaAssignment, Seconds, Start};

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
    /// Create, list, describe, alter and delete topics, and delete records.
    Topic(TopicArgs),
    /// List, restore and erase deleted topics.
    Trash(TrashArgs),
    /// Send lines or JSON objects as records to a topic.
    Produce(ProduceOptions),
    /// Print the records of topics.
    Consume(ConsumeOptions),
    /// List, describe, alter and delete groups of any type, show their lag, and reset their offsets.
    Group(GroupArgs),
    /// Create and show queues, delay their records, and inspect and send back dead letters.
    Queue(QueueArgs),
    /// Copy the topics of another Kafka cluster with their offsets, and switch over to the copies.
    Mirror(MirrorArgs),
    /// Copy topics to Iceberg tables, and show their lag and queries that read them.
    Table(TableArgs),
    /// List, show, register, check and delete the schemas of the schema registry.
    Schema(SchemaArgs),
    /// List and describe transactions, end them, and find and abort hanging ones.
    Txn(TxnArgs),
    /// Show the cluster status, and manage replicas, leaders, nodes, the quorum and features.
    Cluster(ClusterArgs),
    /// List and describe brokers, and change their configs and log levels.
    Broker(BrokerArgs),
    /// List the connected clients, with their rates and their recent errors.
    Client(ClientArgs),
    /// Find problems in a running cluster, such as stalled consumers or missing replicas, and their remedies.
    Diagnose(DiagnoseOptions),
    /// Show the recent changes of the cluster and the log lines of all brokers.
    Events(EventsOptions),
    /// Show who changed what, with the values before and after, and the denials and failed logins.
    Audit(AuditOptions),
    /// Restore the configs, ACL, quotas or offsets from before an event of the audit log.
    Undo(UndoOptions),
    /// Check whether a node is live, ready or safe to stop, and set the exit code.
    Health(HealthOptions),
    /// Write the configs, findings, metrics and recent logs of all nodes to an archive, without secrets or
    /// records.
    SupportBundle(SupportBundleOptions),
    /// Create, list and delete users, and change their passwords.
    User(UserArgs),
    /// Add, list and remove ACLs, and explain what they allow.
    Acl(AclArgs),
    /// Set, list and delete the quotas of users, client IDs and IP addresses.
    Quota(QuotaArgs),
    /// Show the bytes that each user or topic has written, read and stored.
    Usage(UsageOptions),
    /// Save the connection options of clusters, and switch between them.
    Profile(ProfileArgs),
    /// Inspect log files.
    Log(LogArgs),
    /// Check data directories for problems, and optionally repair them.
    Doctor(DoctorOptions),
    /// Generate load, and measure throughput and latency.
    Perf(PerfArgs),
    /// Check the configuration of a node, and show the source of each value.
    Config(Box<ConfigArgs>),
    /// Format and inspect data directories.
    Storage(StorageArgs),
    /// Move a cluster from Apache Kafka to Ottla without copying its data, or back.
    Migrate(Box<migrate::MigrateArgs>),
    /// List, adopt and delete remote segments that no partition serves, and claim the remote storage.
    Remote(RemoteArgs),
    /// Rebuild a lost cluster from its remote storage: topics, records, configs, ACLs and group offsets.
    Restore(RestoreOptions),
    /// Print a script that completes commands and options in a shell.
    Completion(CompletionOptions),
    /// Write the man pages of all commands.
    #[command(hide = true)]
    Man(ManOptions),
    /// Print an index of all commands as Markdown.
    #[command(hide = true)]
    Reference {
        /// Add the options and examples of each command
        #[arg(long)]
        full: bool,
    },
}

/// Options that select the output format.
#[derive(Clone, Copy, Debug, Args)]
pub struct OutputOptions {
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// Options of the commands that list topics and groups.
#[derive(Debug, Args)]
pub struct ListOptions {
    /// Only names that contain a match of this regular expression, as with grep
    #[arg(value_name = "REGEX")]
    pub filter: Option<regex::Regex>,
    /// Print only the names, one per line
    #[arg(long, short = 'q', conflicts_with = "json")]
    pub names_only: bool,
}

impl ListOptions {
    /// Returns `true` if the filter selects `name`.
    #[must_use]
    pub fn is_selected(&self, name: &str) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.is_match(name))
    }
}
