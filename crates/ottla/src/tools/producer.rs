//! `kafka-console-producer`. Source: Kafka `ConsoleProducer` and `LineMessageReader`.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_client::{Acks, AutoCreate, Compression, Header, ProduceError, Producer, ProducerOptions, Record};
use tokio::sync::mpsc;

use super::connection::{Brokers, connect};
use crate::cli::KeyValue;
use crate::commands::connection::properties::Properties;
use crate::commands::stdin;

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// The topic to write to
    #[arg(long)]
    topic: String,
    /// parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, headers.key.separator,
    /// null.marker or ignore.error; repeatable
    #[arg(long, visible_alias = "property", value_name = "KEY=VALUE")]
    reader_property: Vec<KeyValue>,
    /// A file with such properties
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Wait for each record, and fail if one is rejected
    #[arg(long)]
    sync: bool,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// The config acks
    #[arg(long, value_name = "ACKS")]
    request_required_acks: Option<String>,
    /// The config batch.size
    #[arg(long, visible_alias = "max-partition-memory-bytes", value_name = "BYTES")]
    batch_size: Option<String>,
    /// The config linger.ms
    #[arg(long, value_name = "MS")]
    timeout: Option<String>,
    /// The config max.block.ms
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<String>,
    /// The config request.timeout.ms
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<String>,
    /// The config metadata.max.age.ms
    #[arg(long, value_name = "MS")]
    metadata_expiry_ms: Option<String>,
    /// The config buffer.memory
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<String>,
    /// No effect: records are retried until delivery.timeout.ms
    #[arg(long, visible_alias = "retry-backoff-ms", value_name = "N")]
    message_send_max_retries: Vec<u32>,
}

/// Runs the tool. Without `--sync`, a record that cannot be sent is reported, and the others are still
/// sent. Unlike in Kafka, the exit code is then 1.
pub async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let reader =
        LineReader::new(&Properties::new(options.reader_config.as_deref(), &options.reader_property)?)?;
    let mut properties = options.brokers.properties()?;
    let settings = producer_options(&options, &mut properties)?;
    let is_round_robin = match properties.choose(None, "partitioner.class") {
        Some(class) if !class.ends_with(".RoundRobinPartitioner") => {
            bail!("only Kafka's RoundRobinPartitioner is supported, not {class}")
        }
        class => class.is_some(),
    };
    if !options.message_send_max_retries.is_empty() {
        eprintln!("warning: the options for retries have no effect; delivery.timeout.ms limits them");
    }

    let client = connect(&properties, Some(settings.max_block)).await?;
    let producer = Producer::builder(&client).options(settings).start();
    let mut has_failed = false;
    let mut report = |error: ProduceError| {
        eprintln!("error: cannot send a record to topic {}: {error}", options.topic);
        has_failed = true;
    };

    let mut lines = read_lines();
    let mut deliveries = FuturesUnordered::new();
    let mut number = 0_u64;
    let result = loop {
        let line = tokio::select! {
            biased;
            Some(result) = deliveries.next() => {
                if let Err(error) = result {
                    report(error);
                }
                continue;
            }
            _ = tokio::signal::ctrl_c() => break Ok(ExitCode::from(130)),
            line = lines.recv() => line,
        };

        number += 1;
        let parse = |line: io::Result<String>| {
            let line = line.with_context(|| format!("cannot read line {number} of standard input"))?;
            reader.parse(&options.topic, &line, number)
        };
        let mut record = match line.map(parse) {
            Some(Ok(record)) => record,
            Some(Err(error)) => break Err(error),
            None => break Ok(ExitCode::SUCCESS),
        };

        if is_round_robin && let Ok(topic) = client.find_topic(&options.topic, AutoCreate::Allowed).await {
            record.partition = number.checked_rem(topic.partitions.len() as u64).map(|index| index as i32);
        }

        match producer.send(record).await {
            delivery if options.sync => _ = delivery?.await?,
            Ok(delivery) => deliveries.push(delivery),
            Err(error) => report(error),
        }
    };

    // The records that were read are delivered also after Ctrl-C or a malformed line.
    producer.flush().await;
    deliveries.collect::<Vec<_>>().await.into_iter().filter_map(Result::err).for_each(report);
    let exit = result?;
    Ok(if has_failed { ExitCode::FAILURE } else { exit })
}

/// Returns the producer's settings. The tool's options are first written to `properties`, so that they
/// override those of the file.
fn producer_options(options: &Options, properties: &mut Properties) -> anyhow::Result<ProducerOptions> {
    for (key, value) in [
        ("compression.type", &options.compression_codec),
        ("acks", &options.request_required_acks),
        ("batch.size", &options.batch_size),
        ("linger.ms", &options.timeout),
        ("metadata.max.age.ms", &options.metadata_expiry_ms),
        ("buffer.memory", &options.max_memory_bytes),
        ("max.block.ms", &options.max_block_ms),
        ("request.timeout.ms", &options.request_timeout_ms),
    ] {
        if let Some(value) = value {
            properties.set(key, value);
        }
    }

    properties.set("client.id", &properties.choose(None, "client.id").unwrap_or("console-producer".into()));
    let acks = match properties.choose(None, "acks").as_deref() {
        None | Some("all" | "-1") => Acks::All,
        Some("1") => Acks::Leader,
        Some("0") => Acks::None,
        Some(other) => bail!("acks must be all, -1, 1 or 0, and not {other}"),
    };

    let codec = properties.choose(None, "compression.type");
    let default = ProducerOptions::default();
    Ok(ProducerOptions {
        acks,
        is_idempotent: properties.flag("enable.idempotence", true) && acks == Acks::All,
        compression: Compression::from_name(codec.as_deref().unwrap_or("none"))
            .context("the compression must be none, gzip, snappy, lz4 or zstd")?,
        batch_size: properties.parse("batch.size")?.unwrap_or(default.batch_size),
        linger: properties.millis("linger.ms")?.unwrap_or(default.linger),
        buffer_memory: properties.parse("buffer.memory")?.unwrap_or(default.buffer_memory),
        max_block: properties.millis("max.block.ms")?.unwrap_or(default.max_block),
        request_size_max: properties.parse("max.request.size")?.unwrap_or(default.request_size_max),
        request_timeout: properties.millis("request.timeout.ms")?.unwrap_or(default.request_timeout),
        delivery_timeout: properties.millis("delivery.timeout.ms")?.unwrap_or(default.delivery_timeout),
        metadata_age_max: properties.millis("metadata.max.age.ms")?.unwrap_or(default.metadata_age_max),
        ..default
    })
}

/// Reads standard input on a thread of its own, with a prompt on a terminal.
fn read_lines() -> mpsc::Receiver<io::Result<String>> {
    let (sender, lines) = mpsc::channel(1024);
    std::thread::spawn(move || {
        let has_prompt = io::stdin().is_terminal() && io::stdout().is_terminal();
        let mut input = stdin::lines();
        loop {
            if has_prompt {
                let _ = io::stdout().write_all(b">").and_then(|()| io::stdout().flush());
            }

            // As in Java, a carriage return alone also ends a line.
            let text = match input.next() {
                Some(Ok(text)) => text.replace("\r\n", "\n").replace('\r', "\n"),
                Some(Err(error)) => return drop(sender.blocking_send(Err(error))),
                None => return,
            };
            if text.lines().any(|line| sender.blocking_send(Ok(line.to_owned())).is_err()) {
                return;
            }
        }
    });
    lines
}

/// The syntax of a line: `[HEADERS DELIMITER][KEY SEPARATOR]VALUE`.
struct LineReader {
    headers_delimiter: Option<String>,
    key_separator: Option<String>,
    headers_separator: String,
    header_key_separator: String,
    null_marker: Option<String>,
    /// `true` if a missing separator means that the field is missing.
    ignores_errors: bool,
}

impl LineReader {
    fn new(properties: &Properties) -> anyhow::Result<Self> {
        let text = |key, default: &str| properties.raw(key).unwrap_or_else(|| default.to_owned());
        let reader = Self {
            headers_delimiter: properties
                .flag("parse.headers", false)
                .then_some(text("headers.delimiter", "\t")),
            key_separator: properties.flag("parse.key", false).then_some(text("key.separator", "\t")),
            headers_separator: text("headers.separator", ","),
            header_key_separator: text("headers.key.separator", ":"),
            null_marker: properties.raw("null.marker"),
            ignores_errors: properties.flag("ignore.error", false),
        };

        ensure!(!reader.headers_separator.is_empty(), "headers.separator must not be empty");
        for key in properties.unused_keys() {
            eprintln!("warning: {key} has no effect");
        }
        Ok(reader)
    }

    /// Parses a line. `number` counts the lines from 1, for the error messages.
    fn parse(&self, topic: &str, line: &str, number: u64) -> anyhow::Result<Record> {
        // Each call of `field` takes the text before a separator from `rest`, which in the end is the value.
        let mut rest = line;
        let mut field = |separator: &Option<String>, name| match separator
            .as_ref()
            .map(|separator| rest.split_once(separator))
        {
            Some(Some((field, after))) => {
                rest = after;
                Ok(Some(field))
            }
            Some(None) if !self.ignores_errors => bail!("No {name} found on line number {number}: '{line}'"),
            _ => Ok(None),
        };

        let headers = field(&self.headers_delimiter, "headers delimiter")?;
        let key = field(&self.key_separator, "key separator")?;

        // A key, a value or the headers that equal `null.marker` are null.
        let is_present = |text: &&str| Some(*text) != self.null_marker.as_deref();
        let bytes = |text: Option<&str>| text.filter(is_present).map(|text| text.to_owned().into());
        let mut record = Record { key: bytes(key), value: bytes(Some(rest)), ..Record::new(topic) };
        for pair in headers.filter(is_present).iter().flat_map(|all| all.split(&self.headers_separator)) {
            let (name, value) = match pair.split_once(&self.header_key_separator) {
                Some((name, value)) => (name, Some(value)),
                None if self.ignores_errors => (pair, None),
                None => bail!("No header key separator found in pair '{pair}' on line number {number}"),
            };
            record.headers.push(Header { name: name.into(), value: bytes(value) });
        }
        Ok(record)
    }
}
