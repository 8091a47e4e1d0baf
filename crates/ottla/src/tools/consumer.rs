//! `kafka-console-consumer`. Source: Kafka `ConsoleConsumer` and `DefaultMessageFormatter`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use clap::{ArgGroup, Args};
use ottla_client::{
    AutoCreate, Client, ConsumeError, Consumer, ConsumerRecord, GroupOptions, IsolationLevel, Offset,
    OffsetReset, StartOffset, TimestampType, TopicPartition,
};
use ottla_metadata::topic_name;
use ottla_protocol::collect::CollectTree;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout};

use super::connection::{Brokers, connect};
use super::{java, topic_pattern};
use crate::cli::KeyValue;
use crate::commands::connection::properties::Properties;
use crate::commands::output::is_broken_pipe;
use crate::commands::terminal;

const POLL_WAIT: Duration = Duration::from_millis(50);
/// Interval between two searches for the topics of `--include`.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Args)]
#[command(group = ArgGroup::new("topics").required(true))]
pub struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// The topic to read
    #[arg(long, group = "topics")]
    topic: Option<String>,
    /// A regular expression for the topics to read
    #[arg(long, visible_alias = "whitelist", value_name = "REGEX", group = "topics")]
    include: Option<String>,
    /// Start at the earliest record, unless the group has an offset
    #[arg(long)]
    from_beginning: bool,
    /// The consumer group [default: a new one that commits nothing]
    #[arg(long)]
    group: Option<String>,
    /// The only partition to read, without a group
    #[arg(long, value_name = "N", conflicts_with_all = ["include", "group"])]
    partition: Option<i32>,
    /// The first offset in that partition: a number, earliest or latest
    #[arg(long, requires = "partition", conflicts_with = "from_beginning", value_parser = parse_offset)]
    offset: Option<StartOffset>,
    /// Exit after this number of records
    #[arg(long, value_name = "N")]
    max_messages: Option<i64>,
    /// Exit if no record arrives for this time
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<i64>,
    /// The config isolation.level
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// print.key, print.value, print.headers, print.offset, print.partition, print.timestamp, key.separator,
    /// line.separator, headers.separator, null.literal, key.deserializer or value.deserializer; repeatable
    #[arg(long, visible_alias = "property", value_name = "KEY=VALUE")]
    formatter_property: Vec<KeyValue>,
    /// A file with such properties
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Only Kafka's DefaultMessageFormatter
    #[arg(long, value_name = "CLASS")]
    formatter: Option<String>,
    /// The class of Kafka that decodes keys, such as org.apache.kafka.common.serialization.LongDeserializer
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// The same for values
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Skip a record that cannot be decoded
    #[arg(long)]
    skip_message_on_error: bool,
}

fn parse_offset(text: &str) -> Result<StartOffset, &'static str> {
    match (text.to_lowercase().as_str(), text.parse()) {
        ("earliest", _) => Ok(StartOffset::Earliest),
        ("latest", _) => Ok(StartOffset::Latest),
        (_, Ok(offset @ 0..)) => Ok(StartOffset::At(Offset(offset))),
        _ => Err("expected earliest, latest or a number"),
    }
}

/// Runs the tool. As in Kafka, it exits with 0 after `--timeout-ms`. Unlike there, it exits with 1 after a
/// failure, because its output is then incomplete.
pub async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let mut session = Session::new(&options)?;

    // After a signal, the exit code is 128 plus its number, as for a JVM.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let (result, code) = tokio::select! {
        result = session.consume() => (result, 0),
        _ = interrupt.recv() => (Ok(()), 130),
        _ = terminate.recv() => (Ok(()), 143),
    };

    if let Some(consumer) = session.consumer.take() {
        let _ = timeout(CLOSE_TIMEOUT, consumer.close()).await;
    }

    let has_failed = result.as_ref().is_err_and(|error| !error.is::<IdleTimeout>() && !is_broken_pipe(error));
    if let Err(error) = result {
        eprintln!("error: {error:#}");
    }
    eprintln!("Processed a total of {} messages", session.count);
    Ok(ExitCode::from(if has_failed { 1 } else { code }))
}

struct Session<'a> {
    options: &'a Options,
    properties: Properties,
    formatter: Formatter,
    /// The group, if the user has named one.
    group: Option<String>,
    offset_reset: OffsetReset,
    isolation_level: IsolationLevel,
    /// `true` if the positions are committed. By default that is the case only for a group that the user has
    /// named.
    commits: bool,
    consumer: Option<Consumer>,
    /// Number of processed records.
    count: i64,
}

impl<'a> Session<'a> {
    fn new(options: &'a Options) -> anyhow::Result<Self> {
        let mut properties = options.brokers.properties()?;
        properties
            .set("client.id", &properties.choose(None, "client.id").unwrap_or("console-consumer".into()));

        let group = properties.choose(options.group.as_deref(), "group.id");
        let reset = options.from_beginning.then_some("earliest");
        Ok(Self {
            offset_reset: match properties.choose(reset, "auto.offset.reset").as_deref() {
                Some("earliest") => OffsetReset::Earliest,
                None | Some("latest") => OffsetReset::Latest,
                Some("none") => OffsetReset::Fail,
                Some(other) => bail!("auto.offset.reset must be earliest, latest or none, and not {other}"),
            },
            isolation_level: match properties
                .choose(options.isolation_level.as_deref(), "isolation.level")
                .as_deref()
            {
                Some("read_committed") => IsolationLevel::ReadCommitted,
                None | Some("read_uncommitted") => IsolationLevel::ReadUncommitted,
                Some(other) => {
                    bail!("the isolation level must be read_committed or read_uncommitted, not {other}")
                }
            },
            commits: properties.flag("enable.auto.commit", group.is_some()) && options.partition.is_none(),
            formatter: Formatter::new(options)?,
            options,
            properties,
            group,
            consumer: None,
            count: 0,
        })
    }

    /// Prints records until `--max-messages` is reached. Errors: among others, `--timeout-ms` has passed
    /// without a record.
    async fn consume(&mut self) -> anyhow::Result<()> {
        let Options { topic, partition, max_messages, timeout_ms, .. } = self.options;

        // A negative value of either limit means that there is none.
        let idle_max =
            timeout_ms.and_then(|ms| ms.try_into().ok()).map_or(Duration::MAX, Duration::from_millis);
        let count_max = max_messages.filter(|count| *count >= 0).unwrap_or(i64::MAX);
        topic.iter().try_for_each(|topic| topic_name::validate(topic).map_err(|reason| anyhow!(reason)))?;

        let client = connect(&self.properties, Some(idle_max)).await?;
        let builder = Consumer::builder(&client).isolation_level(self.isolation_level);
        let consumer = self.consumer.insert(builder.offset_reset(self.offset_reset).build());
        if let (Some(topic), Some(partition)) = (topic, partition) {
            let default =
                if self.options.from_beginning { StartOffset::Earliest } else { StartOffset::Latest };
            client.refresh(&[topic], AutoCreate::Allowed).await?;
            consumer.assign((topic.as_str(), *partition), self.options.offset.unwrap_or(default));
        }

        // The consumer's own automatic commits are off, because they could include records that were not
        // printed.
        let random = format!("console-consumer-{}", getrandom::u32().unwrap_or_default() % 100_000);
        let group =
            GroupOptions { auto_commit: None, ..GroupOptions::new(self.group.clone().unwrap_or(random)) };
        let mut subscribed = BTreeSet::new();
        let mut search_at = Instant::now();
        let mut active_at = Instant::now();
        let mut committed = BTreeMap::new();
        let mut has_commit_failed = false;
        let mut out = terminal::for_records(BufWriter::new(io::stdout().lock()));

        while self.count < count_max {
            // The subscription is renewed periodically, because new topics may match `--include`.
            if partition.is_none() && Instant::now() >= search_at {
                search_at = Instant::now() + SEARCH_INTERVAL;
                if let Some(topics) =
                    topics(&client, self.options).await?.filter(|found| *found != subscribed)
                {
                    consumer.subscribe(group.clone(), &topics).await;
                    subscribed = topics;
                }
            }

            let records = match consumer.poll(POLL_WAIT).await {
                Err(ConsumeError::Cluster(error)) if error.is_transient() => Vec::new(),
                records => records?,
            };

            // A poll may return more records than `--max-messages` allows. The position to commit is then
            // that of the first record which is not printed, in each partition.
            let positions = consumer
                .assignment()
                .filter_map(|assigned| Some((assigned.clone(), consumer.position(assigned)?)));
            let mut positions = positions.collect_map();
            let wanted_count =
                usize::try_from(count_max - self.count).unwrap_or(usize::MAX).min(records.len());
            let (wanted, surplus) = records.split_at(wanted_count);
            for record in surplus.iter().rev() {
                positions.insert(TopicPartition::new(&*record.topic, record.partition), record.offset);
            }

            for record in wanted {
                self.count += 1;
                match self.formatter.line(record) {
                    Ok(line) => out.write_all(&line)?,
                    Err(error) if self.options.skip_message_on_error => eprintln!("error: skipped {error}"),
                    Err(error) => return Err(anyhow!(error)),
                }
            }

            // A record is never committed before it is printed.
            out.flush()?;
            if self.commits && !positions.is_empty() && positions != committed {
                // A failed commit is repeated after each poll, so only the first in a row is reported.
                let result = consumer.commit_offsets(positions.clone()).await;
                match &result {
                    Ok(()) => committed = positions,
                    Err(_) if has_commit_failed => {}
                    Err(error) => eprintln!("warning: cannot commit the offsets: {error}"),
                }
                has_commit_failed = result.is_err();
            }

            if !records.is_empty() {
                active_at = Instant::now();
            }
            if records.is_empty() && active_at.elapsed() >= idle_max {
                return Err(IdleTimeout.into());
            }
        }
        Ok(())
    }
}

/// Returns the topics to subscribe to, or `None` if they are unknown now.
async fn topics(client: &Client, options: &Options) -> anyhow::Result<Option<BTreeSet<String>>> {
    let Some(pattern) = options.include.as_deref().map(topic_pattern).transpose()? else {
        return Ok(Some(options.topic.iter().cloned().collect_set()));
    };
    let Ok(all) = client.admin().list_topics().await else { return Ok(None) };
    let matching = all.iter().filter(|topic| !topic.is_internal && pattern.is_match(&topic.name));
    Ok(Some(matching.map(|topic| topic.name.to_string()).collect_set()))
}

/// Converts a key, a value or the value of a header to text. Returns `None` if it has the wrong size.
type Deserializer = fn(&[u8]) -> Option<Cow<'_, [u8]>>;

fn deserializer(class: Option<&str>) -> anyhow::Result<Deserializer> {
    fn text<const N: usize>(bytes: &[u8], format: fn([u8; N]) -> String) -> Option<Cow<'_, [u8]>> {
        Some(format(bytes.try_into().ok()?).into_bytes().into())
    }
    let name = class.map(|class| class.trim_start_matches("org.apache.kafka.common.serialization."));
    Ok(match name {
        None | Some("StringDeserializer" | "UUIDDeserializer") => |bytes| Some(bytes.into()),
        Some("ShortDeserializer") => |bytes| text(bytes, |raw| i16::from_be_bytes(raw).to_string()),
        Some("IntegerDeserializer") => |bytes| text(bytes, |raw| i32::from_be_bytes(raw).to_string()),
        Some("LongDeserializer") => |bytes| text(bytes, |raw| i64::from_be_bytes(raw).to_string()),
        Some("FloatDeserializer") => |bytes| text(bytes, |raw| java::decimal(f32::from_be_bytes(raw))),
        Some("DoubleDeserializer") => |bytes| text(bytes, |raw| java::decimal(f64::from_be_bytes(raw))),
        Some(class) => bail!(
            "only Kafka's deserializers for strings and numbers are supported, not {class}; see `ottla consume`"
        ),
    })
}

/// The end of `--timeout-ms`, with which scripts read a topic to its end.
#[derive(Debug)]
struct IdleTimeout;

impl std::fmt::Display for IdleTimeout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("no record has arrived within --timeout-ms (TimeoutException)")
    }
}

impl std::error::Error for IdleTimeout {}

/// A record that a deserializer rejects.
#[derive(Debug)]
struct Undecodable(TopicPartition, Offset);

impl std::fmt::Display for Undecodable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "offset {} of {}: the data has the wrong size for the deserializer", self.1, self.0)
    }
}

struct Formatter {
    /// The selected names of `print.*`, in the order of the output.
    fields: Vec<&'static str>,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    /// For keys, values and headers.
    deserializers: [Deserializer; 3],
}

impl Formatter {
    fn new(options: &Options) -> anyhow::Result<Self> {
        if let Some(class) =
            options.formatter.as_ref().filter(|class| !class.ends_with(".DefaultMessageFormatter"))
        {
            bail!(
                "the formatter {class} is not supported; see `ottla consume`, and `ottla log dump` for internal topics"
            );
        }

        let properties = Properties::new(options.formatter_config.as_deref(), &options.formatter_property)?;
        let text = |key, default: &str| properties.raw(key).unwrap_or_else(|| default.to_owned());
        let named = |key, option: &Option<String>| {
            deserializer(properties.choose(None, key).as_deref().or(option.as_deref()))
                .with_context(|| format!("invalid {key}"))
        };

        let fields = ["timestamp", "partition", "offset", "epoch", "headers", "key", "value"].into_iter();
        let formatter = Self {
            fields: fields
                .filter(|name| properties.flag(&format!("print.{name}"), *name == "value"))
                .collect(),
            key_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null_literal: text("null.literal", "null"),
            deserializers: [
                named("key.deserializer", &options.key_deserializer)?,
                named("value.deserializer", &options.value_deserializer)?,
                named("headers.deserializer", &None)?,
            ],
        };

        for key in properties.unused_keys() {
            eprintln!("warning: {key} has no effect");
        }
        Ok(formatter)
    }

    /// Returns the selected fields of `record`, with their separators and the line's end.
    fn line(&self, record: &ConsumerRecord) -> Result<Vec<u8>, Undecodable> {
        let [key, value, header] = self.deserializers;
        let decode = |deserializer: Deserializer, bytes: &Option<Bytes>| match bytes {
            Some(bytes) => deserializer(bytes).map(Cow::into_owned),
            None => Some(self.null_literal.clone().into()),
        };

        let field = |name: &&str| match *name {
            "timestamp" if record.timestamp_type == TimestampType::LogAppendTime => {
                Some(format!("LogAppendTime:{}", record.timestamp.0).into())
            }
            "timestamp" => Some(format!("CreateTime:{}", record.timestamp.0).into()),
            "partition" => Some(format!("Partition:{}", record.partition).into()),
            "offset" => Some(format!("Offset:{}", record.offset).into()),
            // Kafka's tool loses the epoch before it formats the record.
            "epoch" => Some("Epoch:NOT_PRESENT".into()),
            "headers" if record.headers.is_empty() => Some("NO_HEADERS".into()),
            "headers" => {
                let mut text = Vec::new();
                for pair in record.headers.iter().map(ottla_client::Header::from) {
                    if !text.is_empty() {
                        text.extend_from_slice(self.headers_separator.as_bytes());
                    }
                    text.extend([pair.name.as_bytes(), b":", &decode(header, &pair.value)?].concat());
                }
                Some(text)
            }
            "key" => decode(key, &record.key),
            _ => decode(value, &record.value),
        };

        let fields: Option<Vec<Vec<u8>>> = self.fields.iter().map(field).collect();
        let fields = fields.ok_or_else(|| {
            Undecodable(TopicPartition::new(&*record.topic, record.partition), record.offset)
        })?;
        Ok([&fields.join(self.key_separator.as_bytes()), self.line_separator.as_bytes()].concat())
    }
}
