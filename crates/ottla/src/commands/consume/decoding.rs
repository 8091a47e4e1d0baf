//! The decoding of keys and values for `ottla consume`.

use std::io::{self, IsTerminal};

use anyhow::bail;
use ottla_client::{Client, ConsumerRecord};
use ottla_registry::filter::{FieldFilter, Fields};
use ottla_registry::framing::Part;
use ottla_registry::schema::JsonStyle;
use ottla_registry::{Decoded, Decoder, Guessing, RecordFields};

use crate::cli::ConsumeOptions;
use crate::commands::schema;

/// The key and the value as JSON, where their format is known.
pub type Readable = [Option<Decoded>; 2];

/// A decoder that explains its first failure.
pub struct Decoding {
    /// `None` with `--raw`.
    decoder: Option<Decoder>,
    /// The action on bytes that cannot be decoded, as the warning names it: "printing" or "filtering".
    action: &'static str,
    /// The options that turn the decoding off, for the messages about a failure.
    raw_options: &'static str,
    has_warned: bool,
}

/// The `--filter` of a command. It has its own decoder, which guesses like the console's, so that the same
/// records match on a terminal, in a pipe and with `--raw`.
pub struct Selection {
    filter: FieldFilter,
    pub decoding: Decoding,
}

impl Selection {
    /// Returns `None` without `--filter`.
    pub fn new(client: &Client, options: &ConsumeOptions) -> anyhow::Result<Option<Self>> {
        let Some(filter) = options.filter.clone() else { return Ok(None) };
        let decoder = Some(decoder(client, options, Guessing::On)?);
        let decoding = Decoding {
            decoder,
            action: "filtering",
            raw_options: "--raw without --filter",
            has_warned: false,
        };
        Ok(Some(Self { filter, decoding }))
    }

    /// Returns `true` if `record` passes the filter. A key or value that is not decoded is matched as bytes.
    ///
    /// Errors: the registry has failed.
    pub async fn matches(&mut self, record: &ConsumerRecord) -> anyhow::Result<bool> {
        let decoded = self.decoding.decode(record).await?;
        let [key, value] =
            decoded.each_ref().map(|part| part.as_ref().map(|decoded| decoded.text.as_bytes()));
        let header = |name: &str| record.headers.last_value(name);
        Ok(self.filter.matches(&Fields {
            partition: record.partition,
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: key.or(record.key.as_deref()),
            value: value.or(record.value.as_deref()),
            header: &header,
        }))
    }
}

fn decoder(client: &Client, options: &ConsumeOptions, guessing: Guessing) -> anyhow::Result<Decoder> {
    let registry = schema::open(&options.registry, client)?;
    let decoder = Decoder::new(registry, schema::workers(), guessing, JsonStyle::Plain);
    Ok(if options.any_subject { decoder.with_any_subject() } else { decoder.with_topic_configs(client) })
}

impl Decoding {
    pub fn new(client: &Client, options: &ConsumeOptions) -> anyhow::Result<Self> {
        // A wrong guess would corrupt binary data in a pipe. JSON output also has the bytes.
        let is_guessing = options.guess || (io::stdout().is_terminal() && !options.output.json);
        let guessing = if is_guessing { Guessing::On } else { Guessing::Off };

        let mut decoder = decoder(client, options, guessing)?;
        if options.output.json {
            decoder = decoder.with_any_subject();
        }
        let decoder = if options.raw { None } else { Some(decoder) };
        Ok(Self { decoder, action: "printing", raw_options: "--raw", has_warned: false })
    }

    /// Decodes the first of `records` together, which makes [`Self::decode`] much faster for them.
    pub async fn decode_ahead(&mut self, records: &[ConsumerRecord]) {
        let Some(decoder) = &mut self.decoder else { return };
        let fields: Vec<_> = records.iter().take(Decoder::AHEAD_COUNT).flat_map(fields_of).collect();
        decoder.decode_ahead(&fields).await;
    }

    /// Decodes the key and the value of `record`. Only the first one that cannot be decoded causes a warning.
    ///
    /// Errors: the registry has failed. Printing the bytes instead would lose the record for a reader of
    /// JSON.
    pub async fn decode(&mut self, record: &ConsumerRecord) -> anyhow::Result<Readable> {
        let mut readable = Readable::default();
        let Self { action, raw_options, .. } = *self;
        let Some(decoder) = &mut self.decoder else { return Ok(readable) };

        for (slot, (part, fields)) in readable.iter_mut().zip(fields_of(record)) {
            let field = || {
                format!(
                    "the {} at offset {} of {}-{}",
                    part.name(),
                    record.offset,
                    record.topic,
                    record.partition
                )
            };
            match decoder.decode(part, fields).await {
                Ok(decoded) => *slot = decoded,
                Err(reason) if decoder.outage().is_some() => {
                    bail!("cannot decode {}: {reason}\n  {raw_options} prints the bytes.", field())
                }
                Err(_) if self.has_warned => {}
                Err(reason) => {
                    self.has_warned = true;
                    eprintln!(
                        "warning: {action} {} as bytes: {reason}\n  \
                         --registry names another registry; --any-subject uses all its subjects; {raw_options} decodes nothing.",
                        field()
                    );
                }
            }
        }
        Ok(readable)
    }
}

fn fields_of(record: &ConsumerRecord) -> [(Part, RecordFields<'_>); 2] {
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    let topic = RecordFields::origin(&record.topic, record.headers.last_value(RecordFields::ORIGIN_HEADER));

    [Part::Key, Part::Value].map(|part| {
        let header = record.headers.last_value(part.header());
        (part, RecordFields { topic, key, value, header })
    })
}
