//! The decoding of a scan's keys and values. It runs on the scan's blocking thread, also to fetch schemas.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ottla_registry::framing::Part;
use ottla_registry::schema::JsonStyle;
use ottla_registry::{Decoded, Decoder, Guessing, RecordFields};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::record::Entry;
use crate::Session;

/// Time after a scan's deadline at which it stops decoding, which may be in the middle of a batch.
const GRACE_TIME: Duration = Duration::from_secs(3);

/// A field as JSON, `None` if it has no known format, or the reason why its schema did not help.
pub(super) type Readable = Result<Option<Decoded>, String>;

pub(super) struct Decoding {
    topic: String,
    decoder: Mutex<Decoder>,
    deadline: Instant,
}

impl Decoding {
    pub fn new(session: &Session, topic: &str, scan_deadline: Instant) -> Self {
        let deadline = scan_deadline + GRACE_TIME;
        let registry = session.registry().with_deadline(deadline);
        let workers = session.workers.with_timeout(deadline - Instant::now());

        let decoder = Decoder::new(registry, workers, Guessing::On, JsonStyle::Plain);
        let decoder = decoder.with_topic_configs(session.cluster.client()).into();
        Self { topic: topic.to_owned(), decoder, deadline }
    }

    /// Returns the reason why records that have a schema may no longer be decoded.
    pub fn failure(&self) -> Option<String> {
        if Instant::now() > self.deadline {
            return Some("decoding a batch took too long".to_owned());
        }
        let decoder = self.decoder.lock().unwrap_or_else(PoisonError::into_inner);
        decoder.outage().map(|error| format!("the schema registry has failed: {error}"))
    }

    /// Returns `entries` unchanged, but decodes them in chunks ahead of the caller, which makes
    /// [`Self::decode`] much faster.
    pub fn decode_ahead<'a>(
        &self,
        mut entries: impl Iterator<Item = Entry<'a>>,
    ) -> impl Iterator<Item = Entry<'a>> {
        let next_chunk = move || {
            let chunk: Vec<_> = entries.by_ref().take(Decoder::AHEAD_COUNT).collect();
            if chunk.is_empty() {
                return None;
            }

            let fields: Vec<_> = chunk.iter().flat_map(|entry| self.fields(entry)).collect();
            let mut decoder = self.decoder.lock().unwrap_or_else(PoisonError::into_inner);
            Handle::current().block_on(decoder.decode_ahead(&fields));
            Some(chunk)
        };
        std::iter::from_fn(next_chunk).flatten()
    }

    /// Returns the key and the value.
    pub fn decode(&self, entry: &Entry<'_>) -> [Readable; 2] {
        let mut decoder = self.decoder.lock().unwrap_or_else(PoisonError::into_inner);
        self.fields(entry).map(|(part, fields)| {
            if Instant::now() > self.deadline {
                return Ok(None);
            }
            Handle::current().block_on(decoder.decode(part, fields))
        })
    }

    fn fields<'a>(&'a self, entry: &Entry<'a>) -> [(Part, RecordFields<'a>); 2] {
        let last_header = |name: &str| {
            let headers = entry.headers.into_iter().flatten();
            headers.filter(|header| header.key == name.as_bytes()).last()?.value
        };
        let topic = RecordFields::origin(&self.topic, last_header(RecordFields::ORIGIN_HEADER));

        [Part::Key, Part::Value].map(|part| {
            let header = last_header(part.header());
            (part, RecordFields { topic, key: entry.key, value: entry.value, header })
        })
    }
}
