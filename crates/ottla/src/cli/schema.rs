//! The command-line definition of `ottla schema`, and the options that select a registry.

use std::path::PathBuf;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, Subcommand, ValueEnum, ValueHint};

use super::{ClusterOptions, Confirmation, KeyValue, OutputOptions};

/// Options that select a registry other than the cluster's.
#[derive(Clone, Args)]
pub struct RegistryOptions {
    /// URL of a schema registry, such as https://USER:PASSWORD@HOST [default: that of the cluster, through
    /// its brokers]
    #[arg(
        long = "registry",
        global = true,
        env = "OTTLA_REGISTRY",
        hide_env_values = true,
        value_name = "URL"
    )]
    #[arg(alias = "schema-registry-url", help_heading = "Schema registry")]
    pub url: Option<String>,
    /// PEM file with the CA certificates to trust for --registry [default: those of the system]
    #[arg(long = "registry-ca", global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = "Schema registry")]
    pub ca_file: Option<PathBuf>,
}

impl std::fmt::Debug for RegistryOptions {
    /// Omits the URL, which may hold a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryOptions").finish_non_exhaustive()
    }
}

/// Arguments of `ottla schema`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla schema register orders-value order.avsc
  ottla schema list
  ottla schema show orders-value")]
pub struct SchemaArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: SchemaCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// The registry.
    #[command(flatten)]
    pub registry: RegistryOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla schema`.
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// List the subjects with their latest versions, or all versions of one.
    #[command(after_help = "\
Examples:
  ottla schema list
  ottla schema list orders-value")]
    List {
        /// The subject whose versions to list
        subject: Option<String>,
    },
    /// Print a schema.
    #[command(
        alias = "describe",
        disable_version_flag = true,
        after_help = "\
Examples:
  ottla schema show orders-value
  ottla schema show orders-value --version 1 > order.avsc
  ottla schema show --id 7 --json"
    )]
    Show {
        /// The subject, such as TOPIC-value
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version
        #[arg(long, default_value = "latest", conflicts_with = "id")]
        version: String,
        /// The id that a record names
        #[arg(long)]
        id: Option<i32>,
    },
    /// Add a version to a subject, if it is compatible with the earlier ones.
    ///
    /// Registering a schema that the subject already has changes nothing.
    #[command(after_help = "\
Examples:
  ottla schema register orders-value order.avsc
  ottla schema register common/money.proto money.proto
  ottla schema register payments-value payment.proto --reference common/money.proto=common/money.proto:1")]
    Register(SchemaFile),
    /// Test whether a schema could be registered. The exit code is 1 if not.
    #[command(after_help = "\
Examples:
  ottla schema check orders-value order.avsc
  ottla schema check orders-value order.avsc --registry https://ci:secret@registry.example.com")]
    Check {
        /// The schema.
        #[command(flatten)]
        file: SchemaFile,
        /// Accept a subject that has no version yet. Without this, a misspelled name fails
        #[arg(long)]
        new: bool,
    },
    /// Show or set the compatibility level of a subject, or the default of all.
    #[command(after_help = "\
Examples:
  ottla schema compatibility
  ottla schema compatibility orders-value --set full-transitive")]
    Compatibility {
        /// The subject [default: the level of all subjects without their own]
        subject: Option<String>,
        /// The new level. With `backward` a new version must read the data of the latest, and with `forward`
        /// the latest must read its data. `full` is both, and `-transitive` means all versions
        #[arg(long, value_name = "LEVEL", ignore_case = true, value_parser = levels())]
        set: Option<String>,
        /// Set the level of a subject that has no version yet. Without this, a misspelled name fails
        #[arg(long, requires_all = ["set", "subject"])]
        new: bool,
    },
    /// Delete a subject, or one version.
    ///
    /// Without --permanent the schemas are only hidden, and existing records can still be read.
    #[command(
        disable_version_flag = true,
        after_help = "\
Examples:
  ottla schema delete orders-value --version 3
  ottla schema delete orders-value --permanent"
    )]
    Delete {
        /// The subject
        subject: String,
        /// The version [default: all]
        #[arg(long)]
        version: Option<i32>,
        /// Remove the schemas for good. Records that name them can no longer be decoded
        #[arg(long)]
        permanent: bool,
        /// The confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Returns a parser of the compatibility levels. It also accepts the underscores of the registry's API, as in
/// `FULL_TRANSITIVE`.
fn levels() -> PossibleValuesParser {
    let transitive = |name, alias| PossibleValue::new(name).alias(alias);
    PossibleValuesParser::new([
        "backward".into(),
        transitive("backward-transitive", "backward_transitive"),
        "forward".into(),
        transitive("forward-transitive", "forward_transitive"),
        "full".into(),
        transitive("full-transitive", "full_transitive"),
        "none".into(),
    ])
}

/// A schema in a file, for a subject.
#[derive(Debug, Args)]
pub struct SchemaFile {
    /// The subject: TOPIC-value or TOPIC-key for the records of a topic
    pub subject: String,
    /// The schema, or - for standard input
    #[arg(value_hint = ValueHint::FilePath)]
    pub file: PathBuf,
    /// The format [default: by the file's extension: .avsc, .proto or .json]
    #[arg(long = "type", value_enum, ignore_case = true)]
    pub format: Option<SchemaFormat>,
    /// A schema that this one uses. NAME is its full name in Avro, its import path in Protobuf, or its $ref
    /// in JSON Schema; repeatable
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]")]
    pub reference: Vec<KeyValue>,
    /// Ignore the order of fields, imports and keys where it has no meaning
    #[arg(long)]
    pub normalize: bool,
}

/// The format of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SchemaFormat {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}
