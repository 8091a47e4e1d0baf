//! `ottla produce`: sends input from files or standard input as records.

mod input;
mod source;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use ottla_client::{AutoCreate, Client, Delivery, ProduceError, Producer, ProducerOptions, Record};
use ottla_protocol::error::ErrorCode;
use ottla_registry::framing::Part;
use ottla_registry::schema::{JsonStyle, SchemaType};
use ottla_registry::workers::{WorkError, Workers};
use ottla_registry::{Decoder, Encoder, Entry, Guessing, Registry, RequestPath};
use ottla_reports::format::counted;
use serde_json::json;
use tokio::sync::mpsc;

use self::input::{Parser, Splitter};
use self::source::Source;
use super::watchdog::{Needs, Watchdog};
use super::{lookup, output, schema};
use crate::cli::ProduceOptions;

/// Maximum number of chunks that are read ahead.
const READ_AHEAD: usize = 4;
/// Number of records between two checks of the delivery results.
const CHECK_INTERVAL: u64 = 1_024;
/// Maximum time between two checks of the delivery results.
const CHECK_PERIOD: Duration = Duration::from_millis(100);
/// Value of the producer's own timeouts, which disables them. They would expire for a record that waits in a
/// long queue even though the cluster makes progress, so the watchdog enforces `--timeout` instead.
const UNLIMITED: Duration = Duration::from_secs(u32::MAX as u64);

/// Runs `ottla produce`.
pub async fn run(mut options: ProduceOptions) -> anyhow::Result<ExitCode> {
    options.apply_properties()?;
    let linger = options.linger.duration();
    ensure!(linger < options.cluster.timeout.0, "--timeout must be longer than --linger");

    let client = super::connect(&options.cluster, super::CREATION_WAIT).await?;
    if !options.unchecked_headers {
        super::queue::check_headers(&client, &options.topic, &options.header).await?;
    }
    let result = produce(&client, &options).await;
    super::close(&client).await;

    // The remedy applies only if the exceeded limit is that of the option.
    result.map_err(|error| match error.chain().find_map(|cause| cause.downcast_ref()) {
        Some(ProduceError::TooLarge { size_max, .. }) if *size_max == options.request_size_max => anyhow!(
            "{error:#}\n  Raise the limit with --request-size-max. The topic's max.message.bytes must \
             also allow the size."
        ),
        _ => error,
    })
}

/// Sends the whole input, and prints a summary. An error states how many records were delivered.
async fn produce(client: &Client, options: &ProduceOptions) -> anyhow::Result<ExitCode> {
    let defaults = ProducerOptions::default();
    let encoders = encoders(client, options).await?;

    // A request may take at most half of `--timeout`. So if its leader is frozen, the other half remains for
    // a retry at the next leader.
    let request_timeout = defaults.request_timeout.min(options.cluster.timeout.0 / 2);
    let producer = Producer::builder(client)
        .options(ProducerOptions {
            request_timeout,
            max_block: UNLIMITED,
            delivery_timeout: UNLIMITED,
            ..defaults
        })
        .acks(options.acks.into())
        .compression(options.compression.into())
        .batch_size(options.batch_size)
        .linger(options.linger.duration())
        .request_size_max(options.request_size_max)
        .start();

    let progress = progress_bar(options);
    let needs = Needs {
        topics: vec![options.topic.clone()],
        partitions: options.partition.into_iter().collect(),
        producer: Some(producer.clone()),
        ..Needs::default()
    };
    let watchdog = Watchdog::new(client, needs);

    let sender = RecordSender {
        client,
        options,
        producer,
        encoders,
        workers: schema::workers(),
        totals: RefCell::default(),
    };

    let started = Instant::now();
    let send = async {
        let result = sender.send_all(&progress).await;
        // Even after an input error, the records that were read before it are delivered and counted.
        sender.producer.close().await;
        result.and(sender.totals.borrow_mut().check(true))
    };

    let result = tokio::select! {
        result = send => result,
        error = sender.track_deliveries(&watchdog) => Err(error),
        error = watchdog.timed_out() => Err(error),
    };

    progress.finish_and_clear();
    let Totals { deliveries, sent, delivered, bytes } = sender.totals.take();
    let seconds = started.elapsed().as_secs_f64();
    match result {
        Err(error) if sent > 0 => {
            // Records after the failed one may have been delivered all the same, such as to other partitions.
            let later = deliveries.into_iter().filter_map(|mut delivery| delivery.try_result()?.ok());
            let delivered = delivered + later.count() as u64;
            return Err(error.context(if delivered == sent {
                format!("stopped after delivering {}", counted(sent, "record"))
            } else {
                format!("{delivered} of {sent} records were delivered")
            }));
        }
        result => result?,
    }

    if options.output.json {
        let topic = &options.topic;
        output::print_json(
            &json!({ "topic": topic, "records": delivered, "bytes": bytes, "seconds": seconds }),
        )?;
    } else if !options.quiet {
        let size = output::bytes(bytes);
        let rate = output::bytes((bytes as f64 / seconds.max(1e-9)) as u64);
        let records = counted(delivered, "record");
        eprintln!("{records} ({size}) delivered to {} in {seconds:.2} s ({rate}/s)", options.topic);
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the encoders that `--key-schema` and `--schema` select, in this order.
async fn encoders(client: &Client, options: &ProduceOptions) -> anyhow::Result<[Option<Encoder>; 2]> {
    let registry = schema::open(&options.registry, client)?;
    let mut encoders = [None, None];
    for (slot, (part, option)) in
        encoders.iter_mut().zip([(Part::Key, &options.key_schema), (Part::Value, &options.schema)])
    {
        let Some(text) = option else { continue };

        // The option is `SUBJECT[:VERSION]`. A subject may contain a colon, so only a number counts as a
        // version. Without a subject, that of the topic is used, such as `orders-value`.
        let numbered = text.rsplit_once(':').filter(|(_, version)| version.parse::<i32>().is_ok());
        let (subject, version) = numbered.unwrap_or((text, "latest"));
        let topic_subject = part.subject(&options.topic);
        let subject = if subject.is_empty() { &topic_subject } else { subject };

        let mut entry = schema::find(&registry, subject, version).await?;
        let message = if part == Part::Value { options.message.clone() } else { None };
        ensure!(
            message.is_none() || entry.schema_type == SchemaType::Protobuf,
            "--message needs a Protobuf schema"
        );

        // The rules of the topic's own subject apply, whichever subject has the schema.
        registry.check_writable(subject).await?;
        if subject != topic_subject {
            registry.check_writable(&topic_subject).await?;
            entry.id = readable_id(client, &registry, options, part, &entry).await?;
        }

        slot.insert(Encoder::new(&registry, &entry, JsonStyle::Plain).await?).message = message;
    }
    Ok(encoders)
}

/// Returns the id under which the topic's readers decode `entry`, which is a version of another subject.
///
/// Readers use only the topic's subjects. So if the topic has none, this registers the schema there, as a
/// serializer does. An existing subject is left alone, because its latest version would change.
async fn readable_id(
    client: &Client,
    registry: &Registry,
    options: &ProduceOptions,
    part: Part,
    entry: &Entry,
) -> anyhow::Result<i32> {
    let decoder = Decoder::new(registry.clone(), schema::workers(), Guessing::Off, JsonStyle::Plain);
    if decoder.with_topic_configs(client).uses_schema(entry.id, &options.topic, part).await? {
        return Ok(entry.id);
    }

    let subject = part.subject(&options.topic);
    let refusal = format!(
        "readers would not decode the records, because the schema {} is no version of {subject}: register it \
         there with `ottla schema register`",
        entry.id
    );
    entry.check_writable()?;
    ensure!(!registry.has_subject(&subject).await?, refusal);

    let body = json!({
        "schemaType": entry.schema_type,
        "schema": entry.schema,
        "references": entry.references,
        "metadata": entry.metadata,
        "ruleSet": entry.rule_set,
    });
    let path = RequestPath::new(&["subjects", &subject, "versions"]);
    let registered: Entry = registry.call("POST", &path, &body).await.context(refusal)?;
    if !options.quiet {
        eprintln!("note: registered the schema under {subject}, where the topic's readers look for it");
    }
    Ok(registered.id)
}

/// Checks that the topic exists, or has the broker create it.
async fn prepare_topic(client: &Client, options: &ProduceOptions) -> anyhow::Result<()> {
    let name = &options.topic;

    // The first lookup must not create the topic, so that a creation can be reported: the name may be a typo.
    if !client.refresh(&[name], AutoCreate::Forbidden).await?.topics.contains_key(name) {
        let found = client.find_topic(name, AutoCreate::Allowed).await;
        let similar = async || {
            let suggestion = lookup::suggestion(name, lookup::topic_names(client).await);
            suggestion.map(|suggestion| format!("\n  {suggestion}")).unwrap_or_default()
        };
        match found {
            Ok(_) if options.quiet => {}
            Ok(_) => eprintln!("note: created topic `{name}`, which did not exist{}", similar().await),
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => bail!(
                "topic `{name}` does not exist, and the broker did not create it; use `ottla topic create`{}",
                similar().await
            ),
            Err(error) => return Err(super::explain_timeout(error.into())),
        }
    }

    lookup::partitions(client, name, options.partition.as_slice()).await.map(drop)
}

/// The sender of the input's records.
struct RecordSender<'a> {
    client: &'a Client,
    options: &'a ProduceOptions,
    producer: Producer,
    /// The encoder of the keys and that of the values. `None` sends the bytes as they are.
    encoders: [Option<Encoder>; 2],
    workers: Workers,
    totals: RefCell<Totals>,
}

/// The in-flight records and the totals of a run.
#[derive(Default)]
struct Totals {
    /// Pending results of the records that were sent, oldest first.
    deliveries: VecDeque<Delivery>,
    /// Number of records that were passed to the producer.
    sent: u64,
    /// Number of records, counted from the first, whose delivery has been confirmed.
    delivered: u64,
    /// Total size of the keys and values.
    bytes: u64,
}

impl RecordSender<'_> {
    /// Reads the input and passes its records to the producer, until its end, an error or Ctrl-C.
    async fn send_all(&self, progress: &ProgressBar) -> anyhow::Result<()> {
        let options = self.options;
        let (chunks, mut read) = mpsc::channel(READ_AHEAD);
        let source = Source::of(options);
        // Reading a terminal can block indefinitely, so the runtime does not wait for this task at shutdown.
        let _reader = tokio::task::spawn_blocking(move || source.read_all(&chunks));

        let parser = Parser::of(options);
        let mut splitter = Splitter::new(options);
        let interrupted = tokio::signal::ctrl_c();
        tokio::pin!(interrupted);

        loop {
            let chunk = tokio::select! {
                chunk = read.recv() => chunk.transpose()?,
                // A partially read record is discarded.
                _ = &mut interrupted => None,
            };

            let Some(chunk) = chunk else { return Ok(()) };
            progress.inc(chunk.len() as u64);

            // An empty chunk marks the end of a file, whose last record need not end with a delimiter.
            let texts = if chunk.is_empty() { splitter.finish() } else { splitter.add(&chunk) };

            let parsed = texts.into_iter().filter_map(|text| parser.parse(text).transpose());
            self.encode_and_send(parsed.collect()).await?;
        }
    }

    /// Sends the records up to the first that is malformed or does not match its schema.
    async fn encode_and_send(&self, records: Vec<anyhow::Result<Record>>) -> anyhow::Result<()> {
        // The keys of all records go to a schema worker together, and so do the values. `next_field` then
        // returns the results in the same order. A null is not encoded.
        let mut texts = [Vec::new(), Vec::new()];
        if self.encoders.iter().any(Option::is_some) {
            for record in records.iter().flatten() {
                texts[0].extend(record.key.clone());
                texts[1].extend(record.value.clone());
            }
        }
        let mut encoded = [0, 1].map(|part| {
            let encoder = self.encoders[part].as_ref()?;
            Some((
                encoder.id,
                encoder.encode(&self.workers, texts[part].iter().map(|text| &**text).collect()),
            ))
        });

        for record in records {
            let number = self.totals.borrow().sent + 1;
            let mut record = record.with_context(|| format!("record {number}"))?;

            let fields = [("key", &mut record.key), ("value", &mut record.value)];
            for ((name, field), encoded) in fields.into_iter().zip(&mut encoded) {
                let (Some(field), Some((id, encoded))) = (field, encoded) else { continue };
                *field = match encoded.next_field() {
                    Ok(bytes) => bytes.into(),
                    Err(WorkError::Input(fault)) if !fault.is_limit => {
                        bail!("record {number}: its {name} does not match the schema {id}: {fault}")
                    }
                    Err(error) => {
                        bail!("record {number}: cannot encode its {name} with the schema {id}: {error}")
                    }
                };
            }

            self.send(record, number).await?;
        }
        Ok(())
    }

    /// Passes one record to the producer. `number` counts the records from 1.
    async fn send(&self, record: Record, number: u64) -> anyhow::Result<()> {
        // The topic is prepared only now, so that an empty input does not create it.
        if number == 1 {
            prepare_topic(self.client, self.options).await?;
        }

        let size = size(&record);
        let delivery = self.producer.send(record).await.with_context(|| format!("record {number}"))?;

        let mut totals = self.totals.borrow_mut();
        totals.bytes += size;
        totals.sent = number;
        totals.deliveries.push_back(delivery);
        if number.is_multiple_of(CHECK_INTERVAL) {
            totals.check(false)?;
        }
        Ok(())
    }

    /// Reports deliveries to the watchdog, also while the input is idle. Returns the first failure.
    async fn track_deliveries(&self, watchdog: &Watchdog) -> anyhow::Error {
        let mut delivered = 0;
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;

            let mut totals = self.totals.borrow_mut();
            if let Err(error) = totals.check(false) {
                return error;
            }

            let expected =
                (!totals.deliveries.is_empty()).then_some("the replicas to acknowledge the records");
            if totals.delivered == delivered {
                watchdog.expect(expected);
            } else {
                delivered = totals.delivered;
                watchdog.record_progress(expected);
            }
        }
    }
}

impl Totals {
    /// Collects the delivery results that are available, oldest first. Once the producer is closed, a missing
    /// result is an error.
    fn check(&mut self, is_closed: bool) -> anyhow::Result<()> {
        while let Some(delivery) = self.deliveries.front_mut() {
            match delivery.try_result() {
                Some(Ok(_)) => self.delivered += 1,
                Some(Err(error)) => {
                    let number = self.delivered + 1;
                    self.deliveries.pop_front();
                    return Err(anyhow::Error::from(error).context(format!("record {number}")));
                }
                None if is_closed => {
                    return Err(anyhow!("record {} has no delivery result", self.delivered + 1));
                }
                None => return Ok(()),
            }
            self.deliveries.pop_front();
        }
        Ok(())
    }
}

fn size(record: &Record) -> u64 {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
    length(&record.key) + length(&record.value)
}

/// Returns a progress bar. It is hidden unless standard error is a terminal and the input is not typed
/// interactively.
fn progress_bar(options: &ProduceOptions) -> ProgressBar {
    let types_input = options.file.is_empty() && io::stdin().is_terminal();
    if options.quiet || types_input || !io::stderr().is_terminal() {
        return ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
    }

    let sizes = options.file.iter().map(|path| path.metadata().ok().map(|metadata| metadata.len()));
    let total: Option<u64> = sizes.sum();
    let (bar, template) = match total {
        Some(total) if total > 0 => (
            ProgressBar::new(total),
            "{bar:30} {decimal_bytes} of {decimal_total_bytes}  {decimal_bytes_per_sec}  {eta} left",
        ),
        _ => (ProgressBar::new_spinner(), "{spinner} {decimal_bytes}  {decimal_bytes_per_sec}"),
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// Returns the topic name in the form that [`Record`] stores.
fn topic_of(options: &ProduceOptions) -> Arc<str> {
    options.topic.as_str().into()
}
