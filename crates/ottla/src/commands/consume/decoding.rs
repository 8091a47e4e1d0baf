//! The decoding of keys and values for `ottla consume`.

use std::io::{self, IsTerminal};

use anyhow::bail;
use ottla_client::{Client, ConsumerRecord};
use ottla_registry::framing::Part;
use ottla_registry::schema::JsonStyle;
use ottla_registry::{Decoded, Decoder, Guessing, RecordFields};

use crate::cli::ConsumeOptions;

/// The key and the value as JSON, where their format is known.
pub type Readable = [Option<Decoded>; 2];

/// A decoder that explains its first failure.
pub struct Decoding {
    /// `None` with `--raw`.
    decoder: Option<Decoder>,
    has_warned: bool,
}

impl Decoding {
    pub fn new(client: &Client, options: &ConsumeOptions) -> anyhow::Result<Self> {
        // A wrong guess would corrupt binary data in a pipe. JSON output also has the bytes.
        let is_guessing = options.guess || (io::stdout().is_terminal() && !options.output.json);
        let guessing = if is_guessing { Guessing::On } else { Guessing::Off };
        let decoder = Decoder::new(
            crate::commands::schema::open(&options.registry, client)?,
            guessing,
            JsonStyle::Plain,
        );
        Ok(Self { decoder: Some(decoder).filter(|_| !options.raw), has_warned: false })
    }

    /// Errors: the registry has failed. Printing the bytes instead would lose the record for a reader of
    /// JSON.
    pub async fn decode(&mut self, record: &ConsumerRecord) -> anyhow::Result<Readable> {
        let mut readable = Readable::default();
        let Some(decoder) = &mut self.decoder else { return Ok(readable) };
        for (slot, part) in readable.iter_mut().zip([Part::Key, Part::Value]) {
            let header = record
                .headers
                .iter()
                .rfind(|it| &*it.name == part.header())
                .and_then(|it| it.value.as_deref());
            let fields = RecordFields {
                topic: &record.topic,
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                header,
            };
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
                    bail!("cannot decode {}: {reason}\n  --raw prints the bytes.", field())
                }
                Err(_) if self.has_warned => {}
                Err(reason) => {
                    self.has_warned = true;
                    eprintln!(
                        "warning: printing {} as bytes: {reason}\n  --registry names another registry; --raw decodes nothing.",
                        field()
                    );
                }
            }
        }
        Ok(readable)
    }
}
