//! The command-line definition of `ottla produce`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, ValueHint};
use ottla_client::{Acks, Compression};

use super::values::size;
use super::{ClusterOptions, Escaped, KeyValue, OutputOptions, RegistryOptions, Span};

/// Options of `ottla produce`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is a record, so a file of JSON Lines needs no --input.
Unless --acks is 0 or 1, the producer is idempotent: no duplicates, no reordering.
A broker with auto.create.topics.enable creates a missing topic, and a note reports that.

Examples:
  echo hello | ottla produce greetings
  ottla produce orders --file orders.txt --key-separator : --compression zstd
  ottla produce orders --header source=import --partition 0 < orders.txt
  echo '{\"id\": 7}' | ottla produce orders --schema
  ottla consume orders --json | ottla produce copy --input json")]
pub struct ProduceOptions {
    /// Topic to send to
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Never accepted; it exists for its error message
    #[arg(hide = true, value_name = "RECORD", value_parser = reject_record)]
    _records: Vec<String>,
    /// Read from a file instead of standard input; repeatable
    #[arg(long, short, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub file: Vec<PathBuf>,
    /// Input format [default: lines, or binary with a --delimiter other than \n]
    #[arg(long, short, value_enum)]
    pub input: Option<InputFormat>,
    /// Delimiter between records (escapes: \n \r \t \0 \\) [default: \n]
    #[arg(long, short = 'D', value_name = "TEXT")]
    pub delimiter: Option<Escaped>,
    /// Separator between key and value; a record without it has no key
    #[arg(long, short = 'K', value_name = "TEXT")]
    pub key_separator: Option<Escaped>,
    /// Separator after the headers, which start a record as `name=value,name=value`
    #[arg(long, value_name = "TEXT")]
    pub header_separator: Option<Escaped>,
    /// Key of every record
    #[arg(long, short, value_name = "TEXT", conflicts_with = "key_separator")]
    pub key: Option<String>,
    /// Read each value as JSON, and encode it with the latest schema of TOPIC-value, or of this subject
    #[arg(long, value_name = "SUBJECT[:VERSION]", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    #[arg(alias = "value-schema")]
    pub schema: Option<String>,
    /// The same for each key, with TOPIC-key
    #[arg(long, value_name = "SUBJECT[:VERSION]", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    pub key_schema: Option<String>,
    /// The Protobuf message of the values, such as Order or Order.Item [default: the first of the schema]
    #[arg(long, value_name = "NAME", requires = "schema")]
    pub message: Option<String>,
    /// Header to add to every record; repeatable
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    pub header: Vec<KeyValue>,
    /// Send a --header with a delay or a condition that the topic ignores, or with a time in seconds
    #[arg(long)]
    pub unchecked_headers: bool,
    /// Text that represents a null key or value
    #[arg(long, value_name = "TEXT")]
    pub null: Option<String>,
    /// A property of the reader of Kafka's console producer, such as parse.key=true
    #[arg(long, alias = "reader-property", hide = true, value_name = "KEY=VALUE")]
    #[arg(conflicts_with_all = ["key", "key_separator", "null"])]
    pub property: Vec<KeyValue>,
    /// Partition to send to [default: by key hash, or each partition in rotation]
    #[arg(long, short, value_name = "N")]
    pub partition: Option<i32>,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value = "none")]
    pub compression: Codec,
    /// Required acknowledgements: 0, 1 or all
    #[arg(long, short, value_enum, default_value = "all", allow_negative_numbers = true)]
    pub acks: AcksOption,
    /// Maximum batch size
    #[arg(long, default_value = "64KiB", value_name = "SIZE", value_parser = size::<usize>)]
    pub batch_size: usize,
    /// Maximum time to wait for a batch to fill
    #[arg(long, default_value = "5ms", value_name = "DURATION")]
    pub linger: Span,
    /// Maximum request size, which also limits the record size
    #[arg(long, default_value = "1MiB", value_name = "SIZE", value_parser = size::<usize>)]
    pub request_size_max: usize,
    /// Print only errors to standard error
    #[arg(long, short)]
    pub quiet: bool,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// The registry.
    #[command(flatten)]
    pub registry: RegistryOptions,
    /// Output options for the summary.
    #[command(flatten)]
    pub output: OutputOptions,
}

fn reject_record(_: &str) -> Result<String, &'static str> {
    Err("records are read from standard input, as in `echo hello | ottla produce greetings`; a subject is \
         given as --schema=SUBJECT")
}

/// The input format of `ottla produce`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// Text: a line may end with CR LF or CR, and a byte order mark selects UTF-8 or UTF-16.
    Lines,
    /// Records with every byte that is not part of a delimiter.
    Binary,
    /// Records with their keys and headers, as printed by `ottla consume --json`.
    Json,
}

impl ProduceOptions {
    /// Returns the format of `--input`, or its default.
    pub fn input_format(&self) -> InputFormat {
        let has_lines = self.delimiter.as_ref().is_none_or(|delimiter| delimiter.0 == b"\n");
        self.input.unwrap_or(if has_lines { InputFormat::Lines } else { InputFormat::Binary })
    }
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
