//! The review of another registry's contents, for `ottla migrate check` and `ottla mirror check`.

use std::error::Error;
use std::time::Duration;

use ottla_client::{
    Client, Consumer, ConsumerOptions, IsolationLevel, OffsetSpec, StartOffset, TopicPartition,
};
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::types::Offset;
use ottla_reports::format::counted;
use serde_json::json;

use crate::api::is_importable;
use crate::record::{Key, OWNER_FIELD, Setting};
use crate::state::State;
use crate::workers::{WorkError, Workers};
use crate::{Entry, SCHEMAS};

/// Maximum size in bytes of the records that are read, and of their state. The topic is not trusted.
const SIZE_MAX: usize = 256 << 20;
/// Maximum number of remarks that name a version or a config.
const REMARK_COUNT_MAX: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The contents of a registry, as Ottla would hold them.
#[derive(Debug, Default)]
pub struct Review {
    state: State,
    skipped_count: usize,
}

impl Review {
    /// Reads `_schemas` to its end. The caller must limit the time.
    ///
    /// Errors: the topic cannot be read, or is too large.
    pub async fn of_topic(
        client: &Client,
        reader: RecordReader,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let partition = TopicPartition::new(SCHEMAS, 0);
        let end = client
            .admin()
            .list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted)
            .await?;
        let end = end.offset.ok_or("the leader returned no offset")?;

        let options = ConsumerOptions { reader, uses_sessions: false, ..ConsumerOptions::default() };
        let mut consumer = Consumer::builder(client).options(options).build();
        consumer.assign(partition.clone(), StartOffset::Earliest);

        // The state is bounded separately from the records, because parsed JSON can be much larger than its
        // text.
        let mut review = Self::default();
        let mut size = 0;
        while consumer.position(&partition).unwrap_or(Offset::ZERO) < end {
            for record in consumer.poll(POLL_INTERVAL).await? {
                let key = record.key.as_deref().unwrap_or_default();
                let value = record.value.as_deref();
                review.add(key, value);

                size += key.len() + value.map_or(0, <[u8]>::len);
                if size.max(review.state.memory()) > SIZE_MAX {
                    return Err(format!("the topic has more than {} MiB", SIZE_MAX >> 20).into());
                }
            }
        }

        consumer.close().await;
        Ok(review)
    }

    /// Collects the versions that a registry has listed.
    #[must_use]
    pub fn of_entries(entries: Vec<Entry>) -> Self {
        let mut review = Self::default();
        for entry in entries {
            let key = Key::Schema(entry.subject.as_str().into(), entry.version);
            review.add(&key.to_bytes(), Some(json!(entry).to_string().as_bytes()));
        }
        review
    }

    /// Returns one line for each version that Ottla cannot decode, for each config or association that it
    /// ignores, and for what it has not checked. It blocks until the deadline of `workers` at most.
    #[must_use]
    pub fn remarks(&self, workers: &Workers) -> Vec<String> {
        let mut remarks: Vec<_> =
            self.ignored_configs().chain(self.ignored_associations()).take(REMARK_COUNT_MAX).collect();

        for (index, version) in self.state.all().enumerate() {
            let rest = || counted(self.state.version_count() - index, "schema version");
            if remarks.len() >= REMARK_COUNT_MAX {
                remarks.push(format!("not checked, because this list is full: {}", rest()));
                break;
            }

            // Only the parsing matters, and this is the cheapest operation that parses the schema. So an
            // error of its input is none of the schema.
            let source = self.state.source(version.context(), &version.schema).map_err(WorkError::Schema);
            match source.and_then(|source| workers.record_names(&source, &[0])) {
                Ok(_) | Err(WorkError::Input(_)) => {}
                Err(WorkError::Schema(fault)) => remarks.push(format!(
                    "version {} of {:.200} (id {}) can be served, but not decoded, validated or compared: {fault}",
                    version.number, version.subject, version.id
                )),
                Err(WorkError::Unavailable(reason)) => {
                    remarks.push(format!("not checked: {} ({reason})", rest()));
                    break;
                }
            }
        }

        if self.skipped_count > 0 {
            let count = counted(self.skipped_count, "invalid record");
            remarks.push(format!("Ottla's registry would skip {count}"));
        }

        // The lines quote other users' texts, and are printed in a terminal.
        remarks.iter().map(|line| line.replace(char::is_control, " ")).collect()
    }

    fn add(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.state.replay(key, value, "").is_err() {
            self.skipped_count += 1;
        }
    }

    /// Returns a remark for each association that Ottla itself does not follow. It omits those that only name
    /// the topic's usual subject.
    fn ignored_associations(&self) -> impl Iterator<Item = String> {
        self.state.associations_from("").filter_map(|(topic, association)| {
            let subject = association["subject"].as_str()?;
            let usual = format!("{topic}-{}", association["associationType"].as_str()?);
            if subject == usual && association["frozen"] != true {
                return None;
            }

            Some(format!(
                "the association of the topic {topic:.200} with {subject:.200} is only served: Ottla itself \
                 uses the subject {usual:.200} or its alias, and freezes none"
            ))
        })
    }

    /// Returns a remark for each field of a config that has no effect in Ottla.
    fn ignored_configs(&self) -> impl Iterator<Item = String> {
        let configs = self.state.all_settings().filter(|(kind, ..)| *kind == Setting::Config);
        configs.flat_map(|(kind, scope, config)| {
            let ignored = config.as_object().into_iter().flatten().filter(move |(key, value)| {
                let describes_record =
                    ["subject", "offset", "ts", "createTs", OWNER_FIELD].contains(&key.as_str());
                !describes_record && !value.is_null() && !is_importable(kind, scope, key, value)
            });

            let name = if scope.is_empty() { "the registry" } else { scope };
            ignored
                .map(move |(key, _)| format!("the config {key:.200} of {name:.200} has no effect in Ottla"))
        })
    }
}
