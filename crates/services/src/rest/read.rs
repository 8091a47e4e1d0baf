//! The requests that read: metadata, and the records of one partition without a group.

use std::time::Duration;

use axum::extract::Query;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::{
    AutoCreate, ConfigResource, IsolationLevel, OffsetSpec, Partition, TopicFetch, TopicPartition,
};
use ottla_protocol::budget::Reservation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::reader::{ReadError, StoredRecord, complete_batches};
use ottla_protocol::types::Offset;
use ottla_registry::api::{ApiError, Code, Response};
use ottla_registry::framing::Part;
use ottla_registry::schema::{JsonStyle, compact_json};
use ottla_registry::{Decoder, Guessing, RecordFields};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::{Call, FORMATS, Format, from_client, from_code, partition_index, unavailable};
use crate::http::RequestMemory;

/// Default and maximum of `max_bytes`.
const FETCH_SIZE_MAX: usize = 1 << 20;
/// Maximum size in bytes of a decompressed batch. A request that has a record to return also reads no further
/// batch once it has decompressed this much in total.
const DECOMPRESSED_SIZE_MAX: usize = 16 << 20;
/// Maximum size in bytes of a key that is returned as a string. Escapes can make it six times as long.
const TEXT_KEY_SIZE_MAX: usize = 256 << 10;
/// Maximum of the parameter `timeout`.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Time between two fetches while a request waits. A long poll would hold up the user's other requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
struct Parameters {
    offset: i64,
    /// Milliseconds to wait for the first record.
    #[serde(default)]
    timeout: u64,
    max_bytes: Option<usize>,
}

impl Call<'_> {
    pub(super) async fn brokers(&self) -> Result<Value, ApiError> {
        let cluster =
            self.client.refresh(&[], AutoCreate::Forbidden).await.map_err(|error| from_client(&error))?;
        Ok(json!({ "brokers": cluster.brokers.keys().map(|id| id.0).collect::<Vec<_>>() }))
    }

    pub(super) async fn topics(&self) -> Result<Value, ApiError> {
        let topics = self.client.admin().list_topics().await.map_err(|error| from_client(&error))?;
        Ok(topics.iter().filter(|topic| !topic.is_internal).map(|topic| &*topic.name).collect())
    }

    /// Describes a topic or its partitions. `path` is the part of the request's path after the topic's name.
    pub(super) async fn describe(&self, name: &str, path: &[&str]) -> Result<Value, ApiError> {
        // The first lookup rejects an invalid or unknown name with the proxy's own error. It may use cached
        // metadata, whose leaders and ISRs can be outdated, so the topic is looked up again after a refresh.
        self.topic(name).await?;
        self.client.refresh(&[name], AutoCreate::Forbidden).await.map_err(|error| from_client(&error))?;
        let topic = self.topic(name).await?;

        let admin = self.client.admin();
        let partitions = || topic.partitions.iter().map(partition_json).collect::<Value>();
        match path {
            [] => {
                // A user may be allowed to describe the topic, but not its configs.
                let configs =
                    admin.describe_configs(&ConfigResource::Topic(name.to_owned())).await.unwrap_or_default();
                let configs: Value = configs.into_iter().map(|config| (config.name, config.value)).collect();
                Ok(json!({ "name": name, "configs": configs, "partitions": partitions() }))
            }
            ["partitions"] => Ok(partitions()),
            ["partitions", index] => {
                Ok(topic.partition(partition_index(&topic, index)?).map(partition_json).into())
            }
            ["partitions", index, "offsets"] => {
                let partition = TopicPartition::new(name, partition_index(&topic, index)?);
                let mut offsets = json!({});
                for (key, spec) in
                    [("beginning_offset", OffsetSpec::Earliest), ("end_offset", OffsetSpec::Latest)]
                {
                    let listed = admin.list_offset(&partition, spec, IsolationLevel::ReadUncommitted).await;
                    offsets[key] =
                        listed.map_err(|error| from_client(&error))?.offset.map(|offset| offset.0).into();
                }
                Ok(offsets)
            }
            _ => Err(Code::NotFound.error("HTTP 404 Not Found")),
        }
    }

    /// Returns records in the format that `Accept` names, by default as base64.
    pub(super) async fn read_records(&mut self, name: &str, index: &str) -> Result<Response, ApiError> {
        let Query(Parameters { offset, timeout, max_bytes }) = Query::try_from_uri(&self.request.head.uri)
            .map_err(|error| Code::BadRequest.error(error.body_text()))?;
        let accepted = self.request.media_type("accept");
        let format = FORMATS
            .into_iter()
            .find(|(name, _)| *name == accepted)
            .map_or(Format::Binary, |(_, format)| format);
        let index = partition_index(&*self.topic(name).await?, index)?;
        let size = max_bytes.unwrap_or(usize::MAX).min(FETCH_SIZE_MAX);

        self.service.memory.grow(self.reserved, 2 * FETCH_SIZE_MAX)?;
        let deadline = Instant::now() + Duration::from_millis(timeout).min(WAIT_MAX);
        let batches = loop {
            let batches = self.fetch(name, index, offset, size).await?;
            if !batches.is_empty() || Instant::now() >= deadline {
                break batches;
            }
            sleep(POLL_INTERVAL).await;
        };

        // The first batch is returned whole, whatever its size, and then waits for a job.
        self.service.memory.grow(self.reserved, 2 * batches.len())?;
        let budgets = &self.service.monitor.sources.budgets;
        let reader = budgets.record_reader(&self.request.requester.tenant, DECOMPRESSED_SIZE_MAX);

        let decoder = Decoder::new(self.registry(), self.workers(), Guessing::Off, JsonStyle::Avro);
        let decoder = decoder.with_topic_configs(&self.client);
        let memory = self.service.memory.clone();
        let reserved = self.reserved.budget().reserve(0);
        let mut page =
            Page { topic: name.to_owned(), index, format, decoder, text: String::new(), memory, reserved };

        let body = self.run_job(move || {
            let mut result = Ok(());
            let mut work_size = 0;
            for (header, batch) in complete_batches(&batches) {
                let is_full = |page: &Page| !page.text.is_empty() && page.text.len() >= size;
                let mut visit = |record: StoredRecord<'_>| {
                    if record.offset.0 >= offset && result.is_ok() && !is_full(&page) {
                        result = page.add(&record);
                    }
                };
                match reader.visit(batch, &mut visit) {
                    Ok(decompressed_size) => work_size += decompressed_size,
                    Err(error @ ReadError::Busy) if page.text.is_empty() => {
                        return Err(unavailable(error.to_string()));
                    }
                    Err(error) => {
                        let reason =
                            format!("cannot read the batch at offset {}: {error}", header.last_offset());
                        result = Err(Code::Unprocessable.error(reason));
                    }
                }

                let has_read_enough = work_size >= DECOMPRESSED_SIZE_MAX && !page.text.is_empty();
                if result.is_err() || is_full(&page) || has_read_enough {
                    break;
                }
            }

            // An error is returned only if no record precedes it. Otherwise the next request starts at the
            // record that has failed, and gets the error.
            if page.text.is_empty() {
                result?;
            }
            page.text.insert(0, '[');
            page.text.push(']');
            Ok((page.text, page.reserved))
        });
        let (body, reserved) = body.await?;

        // The request's reservation takes over, because it lasts until the response has been sent.
        drop(reserved);
        self.service.memory.grow(self.reserved, body.len())?;
        Ok(Response { status: 200, body })
    }

    async fn fetch(
        &self,
        name: &str,
        index: i32,
        offset: i64,
        size: usize,
    ) -> Result<bytes::Bytes, ApiError> {
        let topic = self.topic(name).await?;
        let size = size as i32;
        let leader = self.client.leader(name, index).await.map_err(|error| from_client(&error))?;

        let fetch = TopicFetch::new(name, topic.id).partition(index, Offset(offset), size.max(64 << 10));
        let fetched = self.client.fetch_partition(leader.id, fetch).await;
        let result = fetched.map_err(|error| from_client(&error)).and_then(|data| {
            let data = data.unwrap_or_default();
            match ErrorCode(data.error_code) {
                ErrorCode::NONE => Ok(data.records.unwrap_or_default()),
                code => Err(from_code(Some(code), format!("{}: {}", code.name(), code.message()))),
            }
        });

        if result.as_ref().is_err_and(|error| error.status() == 503) {
            let _ = self.client.refresh(&[name], AutoCreate::Forbidden).await;
        }
        result
    }
}

/// The records of a response, separated by commas.
struct Page {
    topic: String,
    index: i32,
    format: Format,
    decoder: Decoder,
    text: String,
    memory: RequestMemory,
    /// Covers `text` and the record that is being added.
    reserved: Reservation,
}

impl Page {
    /// Errors: the record does not have the requested format, or the user's memory is used up.
    fn add(&mut self, record: &StoredRecord<'_>) -> Result<(), ApiError> {
        // Base64 adds a third. The size of a decoded field is not known yet, but the workers bound it.
        let size: usize = [record.key, record.value].into_iter().flatten().map(<[u8]>::len).sum();
        self.memory.grow(&mut self.reserved, self.text.len() + size + size / 3)?;

        let [key, value] = [Part::Key, Part::Value].map(|part| {
            self.field(part, record).map_err(|reason| {
                let reason = format!("the {} at offset {}: {reason}", part.name(), record.offset);
                if self.decoder.outage().is_some() {
                    unavailable(reason)
                } else {
                    Code::Unprocessable.error(reason)
                }
            })
        });
        let key = key?;
        let value = value?;

        let separator = if self.text.is_empty() { "" } else { "," };
        let topic = &self.topic;
        let index = self.index;
        let offset = record.offset;
        let start = format!(r#"{separator}{{"topic":"{topic}","key":"#);
        let end = format!(r#","partition":{index},"offset":{offset}}}"#);
        let pieces = [start.as_str(), &key, r#","value":"#, &value, &end];

        let added = pieces.iter().map(|piece| piece.len()).sum::<usize>() + "[]".len();
        self.memory.grow(&mut self.reserved, self.text.len() + added)?;
        self.text.reserve(added);
        self.text.extend(pieces);
        Ok(())
    }

    fn field(&mut self, part: Part, record: &StoredRecord<'_>) -> Result<String, String> {
        let Some(bytes) = (if part == Part::Key { record.key } else { record.value }) else {
            return Ok("null".to_owned());
        };

        match self.format {
            Format::Schema(_) => {
                let last_header = |name: &str| {
                    record.headers.into_iter().filter(|header| header.key == name.as_bytes()).last()?.value
                };
                let topic = RecordFields::origin(&self.topic, last_header(RecordFields::ORIGIN_HEADER));
                let header = last_header(part.header());
                let fields = RecordFields { topic, key: record.key, value: record.value, header };
                #[expect(clippy::disallowed_methods, reason = "the decoder waits only for spawned tasks")]
                let decoded = Handle::current().block_on(self.decoder.decode(part, fields))?;
                match decoded {
                    Some(decoded) => Ok(decoded.text),
                    None if part == Part::Key => text_key(bytes),
                    None => Err("it has no schema id".to_owned()),
                }
            }
            Format::Json => match serde_json::from_slice::<&serde_json::value::RawValue>(bytes) {
                Ok(raw) => Ok(compact_json(raw.get())),
                Err(_) => Err("it is not JSON".to_owned()),
            },
            Format::Binary | Format::Text => Ok(format!("\"{}\"", STANDARD.encode(bytes))),
        }
    }
}

/// Returns a key without a schema as a JSON string. Errors: it exceeds [`TEXT_KEY_SIZE_MAX`].
fn text_key(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > TEXT_KEY_SIZE_MAX {
        return Err(format!("it has no schema id and exceeds {TEXT_KEY_SIZE_MAX} bytes; read it as binary"));
    }
    Ok(json!(String::from_utf8_lossy(bytes)).to_string())
}

fn partition_json(partition: &Partition) -> Value {
    let replicas = partition.replicas.iter().map(|id| {
        json!({ "broker": id.0, "leader": partition.leader == Some(*id), "in_sync": partition.isr.contains(id) })
    });
    json!({ "partition": partition.index, "leader": partition.leader.map_or(-1, |id| id.0), "replicas": replicas.collect::<Value>() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_key_is_escaped() {
        assert_eq!(text_key(&[1]).unwrap(), r#""\u0001""#);
        text_key(&vec![1; TEXT_KEY_SIZE_MAX + 1]).unwrap_err();
    }
}
