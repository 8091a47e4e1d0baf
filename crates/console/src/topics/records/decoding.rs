//! The decoding of a scan's keys and values. It runs on the scan's blocking thread, also to fetch schemas.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ottla_registry::framing::Part;
use ottla_registry::schema::JsonStyle;
use ottla_registry::{Decoded, Decoder, Guessing, RecordFields, Registry};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::record::Entry;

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
    pub fn new(registry: Registry, topic: &str, scan_deadline: Instant) -> Self {
        let deadline = scan_deadline + GRACE_TIME;
        let decoder = Decoder::new(registry.with_deadline(deadline), Guessing::On, JsonStyle::Plain).into();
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

    /// Returns the key and the value.
    pub fn decode(&self, entry: &Entry<'_>) -> [Readable; 2] {
        let mut decoder = self.decoder.lock().unwrap_or_else(PoisonError::into_inner);
        [Part::Key, Part::Value].map(|part| {
            let mut headers = entry.headers.into_iter().flatten();
            let header = headers.find(|it| it.key == part.header().as_bytes()).and_then(|it| it.value);
            let fields = RecordFields { topic: &self.topic, key: entry.key, value: entry.value, header };
            if Instant::now() > self.deadline {
                return Ok(None);
            }
            Handle::current().block_on(decoder.decode(part, fields))
        })
    }
}
