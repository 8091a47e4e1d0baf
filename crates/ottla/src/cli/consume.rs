//! The command-line definition of `ottla consume`.

use clap::{Args, ValueEnum};
use ottla_client::{AcknowledgeType, IsolationLevel};
use ottla_registry::filter::FieldFilter;

use super::{ClusterOptions, KeyValue, OutputOptions, RegistryOptions, Seconds, Start};

/// Options of `ottla consume`.
#[derive(Debug, Args)]
#[command(after_help = "\
Without --follow, prints the existing records and exits. With --follow, waits for new records, and starts at
the end unless --from is given. --until ends the command before an offset or a time.

--filter compares fields with = != < <= > >= and contains, and joins conditions with and, or, not and
parentheses. Fields: value, key, their JSON fields such as value.items[0].sku, headers.NAME, partition, offset
and timestamp. A field alone must exist and not be null. Text with spaces or symbols needs quotes.
Numbers, dates and times are compared by value, as in value.paid_at >= 2026-11-24T08:00+01:00.

With --share-group, the topics are a queue: each record goes to one member of the group, and is acknowledged
after it was written to standard output. A pipe buffers what its reader has not read, so take a few records
with --count, not with `head`. A new share group starts at the end unless --from beginning is given.
`ottla group alter` sets its delivery limit, lock duration and isolation level.

Keys and values with a schema (Avro, Protobuf or JSON Schema), and the records of the internal topics, are
printed as JSON. With --json they are in key_decoded and value_decoded, beside the bytes.

Fields of --format: {topic} {partition} {offset} {timestamp} {time} {key} {value} {headers} {key_size}
{value_size}; escapes: \\n \\r \\t \\0 \\\\ \\{

Examples:
  ottla consume orders
  ottla consume orders --follow --print key,offset
  ottla consume orders --from -10                       the last 10 records of each partition
  ottla consume orders --from 1h                        the records of the last hour
  ottla consume orders --from 2026-11-24T08:00:00Z --until 2026-11-24T09:00:00Z --json
  ottla consume orders --partition 2 --from 100 --until 200               offsets 100 to 199
  ottla consume orders --follow --until +10m            new records, for ten minutes
  ottla consume orders --filter 'value.total > 100 and headers.source = web'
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
    /// Start position: beginning, end, an offset, -N for the last N records, an age such as 1h, a time in
    /// RFC 3339, or @MILLISECONDS
    #[arg(long, short = 'o', value_name = "WHERE", allow_hyphen_values = true)]
    pub from: Option<Start>,
    /// Exit before this offset or time, in the forms of --from. With --follow, +10m is ten minutes from now
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["group", "share_group"])]
    pub until: Option<Start>,
    /// Print only the records that meet a condition, such as 'value.status = failed'
    // A member of a group would consume the other records without printing them.
    #[arg(long, alias = "where", value_name = "CONDITION", conflicts_with_all = ["group", "share_group"])]
    pub filter: Option<FieldFilter>,
    /// Wait for new records instead of exiting at the end of the log
    #[arg(long, short)]
    pub follow: bool,
    /// Exit after this number of records
    #[arg(long, short = 'n', value_name = "N")]
    pub count: Option<u64>,
    /// Wait for new records, and exit once none has arrived for this time
    #[arg(long, value_name = "DURATION")]
    pub idle_timeout: Option<Seconds>,
    /// Comma-separated list of fields to print before the value
    #[arg(long, value_enum, value_delimiter = ',', value_name = "FIELD,..", conflicts_with = "format")]
    pub print: Vec<Field>,
    /// Output template for each record, or `json` for one JSON object per line
    #[arg(long, value_name = "TEXT", conflicts_with = "json")]
    pub format: Option<String>,
    /// Text to print for a null key or value
    #[arg(long, default_value = "", value_name = "TEXT")]
    pub null: String,
    /// Print the bytes of keys and values, also if they have a schema
    #[arg(long)]
    pub raw: bool,
    /// Also decode integer keys, and Protobuf without a schema. This is the default on a terminal
    #[arg(long, conflicts_with = "raw")]
    pub guess: bool,
    /// Also decode with the schemas of subjects that are not the topic's. This is the default with --json
    #[arg(long)]
    pub any_subject: bool,
    /// A property of the formatter of Kafka's console consumer, such as print.key=true
    #[arg(long, alias = "formatter-property", hide = true, value_name = "KEY=VALUE")]
    #[arg(conflicts_with_all = ["print", "format", "null", "json"])]
    pub property: Vec<KeyValue>,
    /// Skip records of open and aborted transactions
    #[arg(long)]
    read_committed: bool,
    /// Kafka's spelling of --read-committed
    #[arg(long, hide = true, conflicts_with = "read_committed", ignore_case = true)]
    #[arg(value_parser = ["read_committed", "read_uncommitted"])]
    pub isolation_level: Option<String>,
    /// Consume as a member of this consumer group, starting at its committed offsets, and commit. Without
    /// an offset it starts at --from, or the beginning. Runs until Ctrl-C, --count or --idle-timeout
    #[arg(long, short, value_name = "GROUP", conflicts_with_all = ["partition", "follow"])]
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
    /// The registry.
    #[command(flatten)]
    pub registry: RegistryOptions,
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
        let named = self.isolation_level.as_deref().unwrap_or_default();
        let is_committed = self.read_committed || named.eq_ignore_ascii_case("read_committed");
        if is_committed { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted }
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
